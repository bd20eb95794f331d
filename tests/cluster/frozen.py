"""Clusters in the place and at the time of the fixtures in frozen/, for freeze.py and test_stored.py.

A fixture has the nodes' directories, their archive, and facts.json: what the release had acknowledged.
Nodes store their addresses, so all fixtures have the same ports, and take turns. Certificates expire and
history ages out, so the clocks of daemons and commands are set back to the day of the fixtures.
"""
import json
import pathlib
import time

import harness
import ports
from backups import CLOCKSHIFT, PATIENCE_S, Site

FOLDER = harness.SOURCE / "tests" / "cluster" / "frozen"
# 2015-01-01: whatever depends on the true time has already expired, so it fails today, not in ten years.
MADE_AT = 1420070400
FIRST_PORT = ports.PORTS.stop  # no other test gets it, or the 60 above it
FOLDED = "tenants/ACME GmbH/Größe.db"


class FrozenSite(Site):
    """Three nodes that are not started yet. Their clocks show `now`."""

    def __init__(self, now):
        assert CLOCKSHIFT.exists(), f"{CLOCKSHIFT} is missing; run make cluster-programs first"
        base = pathlib.Path(harness.make_directory())
        self.shift_s = int(now - time.time())
        (base / "clock").symlink_to(str(self.shift_s))
        self.clock = {"LD_PRELOAD": str(CLOCKSHIFT), "CLOCKSHIFT": str(base / "clock"), "CLOCKSHIFT_TIME": "1"}
        self.url = f"file://{base}/archive"
        harness.Cluster.__init__(self, 3, {**harness.PATIENT, **self.clock}, base, by_hand=True)

    def plan_with_free_ports(self):
        self.turn = harness.wait_for("the fixtures' ports", lambda: ports.reserve_ports(FIRST_PORT), 600)
        self.nodes = {i: harness.Node(self, i, FIRST_PORT + 10 * (i - 1)) for i in (1, 2, 3)}
        members = ",".join(f"{n.id}=127.0.0.1:{n.port}" for n in self)
        for n in self:
            n.argv = [str(harness.DAEMON), "--dir", str(n.dir), "--id", str(n.id), "--members", members]
            n.log_path = self.dir / f"node{n.id}.log"

    def close(self):
        with self.turn:
            self.stop()

    def start(self, *nodes):
        for node in nodes:
            node.start(wait=False)
        for node in nodes:
            node.wait_ready(PATIENCE_S)

    def run(self, *words):
        done = self.cli(*map(str, words))
        assert done.returncode == 0, f"flotilla {words}: exit {done.returncode}\n{done.stdout}{done.stderr}"
        return done.stdout.strip()

    def install_certificates(self):
        for node in self:
            self.run("cert", "node", f"{node.id}=127.0.0.1")
            self.run("cert", "install", f"node{node.id}.pem", "--dir", node.dir)

    def require_certificates(self):
        """For a cluster that runs without."""
        self.install_certificates()
        harness.wait_for("the nodes to load them", lambda: all("event=certificate " in n.log() for n in self), 30)
        self.run("cert", "require", *self.addresses())

    def addresses(self):
        return "--nodes", ",".join(f"127.0.0.1:{n.http_port}" for n in self)

    def facts(self):
        return json.loads((self.base / "facts.json").read_text())


def file_of(database):
    return database if "/" in database else f"{database}.db"
