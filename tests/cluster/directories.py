"""What operators do to nodes' directories, and a test case whose cluster may be ruined by it."""
import json
import os
import shutil
import signal
import subprocess
import sys
import unittest

import harness
import rot
from harness import wait_for

NOBODY = 65534


def run(*argv):
    subprocess.run([*map(str, argv)], check=True)


def copy(node, name="copy"):
    """As from a snapshot. A second copy of that name goes over the first, as with rsync."""
    to = node.dir.with_suffix(f".{name}")
    with rot.at_once(*[node.dir] * bool(node.pid())):
        run("cp", "-a", f"{node.dir}/.", to)
    return to


def clone(node):
    """A copy that does not know that it is one, like that of a whole disk."""
    to = copy(node, "clone")
    (to / "flotilla.id.home").unlink()
    return to


def replace(node, directory):
    shutil.rmtree(node.dir)
    directory.rename(node.dir)


def stop(*nodes):
    for node in nodes:
        node.kill(signal.SIGTERM)


def start(*nodes):
    for node in nodes:
        node.start(wait=False)
    for node in nodes:
        node.wait_ready(30)


def status(node):
    return node.http("/status")[1]


def causes(node):
    return {(p["cause"], p["nodes"][0]) for p in status(node)["problems"] if p.get("cause")}


def insert(node, *values, database="app", **options):
    with node.client(database, **options) as c:
        c.sql("CREATE TABLE IF NOT EXISTS t(x)")
        for value in values:
            c.sql("INSERT INTO t VALUES (?)", value)


def rows(node, database="app"):
    with node.plain(database) as c:
        return [x for x, in c.sql("SELECT x FROM t")]


def compact(node, database="pad"):
    """Writes until the log has lost all that it has now, even if it is kept for a node that is away."""
    with node.client(database) as c:
        c.sql("CREATE TABLE IF NOT EXISTS pad(id INTEGER PRIMARY KEY, x)")
        for _ in range(150):
            c.sql("REPLACE INTO pad VALUES (1, randomblob(80000))")


class OwnCluster(unittest.TestCase):
    """Each test calls begin(). The nodes' output is not in their directories."""

    def begin(self, size=3, prepare=lambda node: None, **env):
        """Returns the nodes. The first one leads, and all have the row 1."""
        self.cluster = harness.Cluster(size, {"FLOTILLA_SNAPSHOT_BYTES": "1M", **env}, by_hand=True)
        for node in self.cluster:
            node.log_path = self.cluster.dir / f"node{node.id}.log"
            prepare(node)
        self.addCleanup(self.end)
        self.cluster.start_all()
        self.cluster.make_lead(self.cluster[1])
        insert(self.cluster[1], 1)
        self.cluster.wait_converged()
        return list(self.cluster)

    def end(self):
        harness.end_daemons(self.cluster.base)
        print(f"=== logs after {self.id()}\n{self.cluster.logs()}", file=sys.stderr)
        self.assertEqual(self.cluster.crash_reports(), [])

    def on_own_disk(self, node):
        """For begin(): a small file system, and a directory that is not root's."""
        if os.geteuid() != 0:
            self.skipTest("needs root")
        node.disk = node.dir
        run("mount", "-t", "tmpfs", "-o", "size=300m,nr_inodes=2000", "flotilla-test", node.disk)
        self.addCleanup(run, "umount", "--lazy", node.disk)
        node.dir = node.disk / "node"
        node.dir.mkdir()
        node.argv[2] = str(node.dir)
        node.argv += ["--min-free", "16M"]
        os.chown(node.dir, NOBODY, NOBODY)
        self.cluster.base.chmod(0o755)

    def node_in(self, directory, original, port=0, members=None):
        """A node on a copy of the original's directory; it is not started."""
        node = harness.Node(self.cluster, original.id, port)
        node.dir = directory
        node.argv = [str(harness.DAEMON), "--dir", str(directory), "--id", str(node.id), "--members",
                     ",".join(f"{i}=127.0.0.1:{p}" for i, p in (members or {node.id: port}).items())]
        return node

    def cli(self, *arguments, code=0):
        done = self.cluster.cli(*map(str, arguments))
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stdout + done.stderr

    def json(self, *arguments):
        return json.loads(self.cli(*arguments, "-o", "json"))

    def addresses(self):
        return "--nodes", ",".join(f"127.0.0.1:{n.http_port}" for n in self.cluster)

    def status_passes(self):
        return self.cluster.cli("status", *self.addresses()).returncode == 0

    def wait_well(self):
        try:
            wait_for("status to exit with 0", self.status_passes, 30)
        except AssertionError:
            self.cli("status", *self.addresses())

    def wait_rows(self, expected, nodes=None):
        for node in nodes or self.cluster:
            wait_for(f"{expected} on node {node.id}", lambda: rows(node) == expected, 20)
