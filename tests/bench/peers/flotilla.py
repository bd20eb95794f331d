"""Flotilla: the same SQLite, with flotilla.so; three flotillad on this machine."""
import os
import pathlib
import random
import shutil
import subprocess

from machine import Failed, ask, first_line, has_ended, wait_for
from peer import NODES, START_S, Peer
from sqlite import SCHEMA

PORT_TAKEN = 2  # the command's exit code for it, when nothing was made yet
START_TRIES = 20


class Flotilla(Peer):
    name, label, driver = "flotilla", "Flotilla", "sqlite"
    explicit = pipelines = True
    read_path = "PRAGMA flotilla_read = linearizable"
    form = ("the same statements as plain SQLite, through flotilla.so, in a process on the node "
            "that it is spread to")

    def __init__(self, tools, directory):
        super().__init__(tools, directory)
        self.cli = self.build() / "cli" / "flotilla"
        self.daemon = self.build() / "daemon" / "flotillad"
        self.extension = self.build() / "ext" / "flotilla.so"
        self.cluster = self.dir / "cluster"
        self.env = {k: v for k, v in os.environ.items() if not k.startswith("FLOTILLA")}
        self.env["FLOTILLAD"] = str(self.daemon)
        self.base = 0
        self.token = ""
        self.starting = None  # a `cluster start` that waits until a node is ready

    def build(self) -> pathlib.Path:
        return pathlib.Path(self.tools.build)

    def missing(self):
        for f in (self.cli, self.daemon, self.extension):
            if not f.exists():
                return f"{f.name} is not built: make"
        return ""

    def version(self):
        return first_line([self.daemon, "--version"])

    def settings(self):
        return "defaults"

    def options(self):
        return ["-e", self.extension]

    def flotilla(self, *arguments, seconds=120):
        return subprocess.run([self.cli, *arguments, "--dir", self.cluster], env=self.env,
                              capture_output=True, text=True, check=False, timeout=seconds)

    def start(self):
        for _ in range(START_TRIES):
            self.base = random.randrange(20000, 30000, 10)
            p = self.flotilla("cluster", "start", "--nodes", str(len(NODES)), "--base-port",
                              str(self.base))
            if p.returncode == 0:
                break
            if p.returncode != PORT_TAKEN or self.cluster.exists():
                raise Failed(f"flotilla cluster start: {p.stderr.strip()}")
        self.token = self.flotilla("token", "admin", "bench").stdout.strip()
        self.wait_leader()
        self.tools.sql(self, *SCHEMA)

    def url(self, node: int) -> str:
        return f"http://:{self.token}@127.0.0.1:{self.base + 10 * (node - 1) + 1}"

    def get(self, node, path):
        return ask(self.url(node) + path)

    def leader(self):
        for node in self.pids():
            try:
                if self.get(node, "/status")["is_leader"]:
                    return node
            except OSError:
                pass  # it is being started
        return 0

    def file(self, node: int) -> pathlib.Path:
        return pathlib.Path(self.cluster, f"node{node}", "bench.db")

    def target(self, node):
        return self.file(node)

    def pid(self, node):
        """Of a process that runs, and is this node."""
        try:
            pid = int((self.cluster / f"node{node}" / "flotillad.pid").read_text())
            with open(f"/proc/{pid}/cmdline", "rb") as f:
                return pid if bytes(self.cluster) in f.read() else 0
        except (OSError, ValueError):
            return 0

    def pids(self):
        found = {node: self.pid(node) for node in NODES}
        return {node: pid for node, pid in found.items() if pid}

    def signal(self, node, number):
        pid = self.pid(node)
        os.kill(pid, number)
        wait_for(f"the end of node {node}", lambda: has_ended(pid), START_S)

    def kill_node(self, node):
        self.signal(node, 9)

    def stop_node(self, node):
        self.signal(node, 15)

    def start_node(self, node):
        self.starting = subprocess.Popen(
            [self.cli, "cluster", "start", "--dir", self.cluster, "--timeout", "600"], env=self.env,
            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def wait_has(self, node, row, seconds=600):
        super().wait_has(node, row, seconds)
        self.end_starting(START_S)

    def end_starting(self, seconds):
        if self.starting is not None:
            try:
                self.starting.wait(seconds)
            except subprocess.TimeoutExpired:
                self.starting.kill()
                self.starting.wait()
            self.starting = None

    def position(self, node):
        for d in self.get(node, "/status")["databases"]:
            if d["name"] == "bench":
                return d["txid"], d["checksum"], d["state"]
        return None

    def has(self, node, row):
        """As far as the leader, which has acknowledged the row, and not busy
        with a resync."""
        mine = self.position(node)
        return mine is not None and mine[2] == "good" and mine == self.position(self.leader())

    def count(self):
        return int(self.tools.sql(self, "SELECT count(*) FROM load")[0])

    def taken_back(self, node):
        if self.starting.poll() not in (None, 0):
            raise Failed(f"node {node} did not start with an empty directory")
        return self.flotilla("member", "replace", str(node), seconds=660).returncode == 0

    def rejoin(self, node):
        """Its node starts, is refused by the others, and is taken back."""
        shutil.rmtree(self.cluster / f"node{node}")
        self.start_node(node)
        wait_for(f"node {node} to be taken back", lambda: self.taken_back(node), 660)

    def stop(self):
        self.end_starting(0)
        if self.cluster.exists():
            with self.network:
                self.flotilla("cluster", "stop", seconds=60)
            for pid in self.pids().values():
                os.kill(pid, 9)
        self.network.close()


class Beside(Flotilla):
    """Another build's daemon, command and extension, with this build's client."""
    name, label = "beside", "other build"
    form = "as Flotilla"

    def build(self) -> pathlib.Path:
        return pathlib.Path(self.tools.options.beside).resolve()

    def settings(self) -> str:
        return f"defaults; {self.build()}"
