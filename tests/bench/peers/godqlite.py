"""go-dqlite's demo, Debian's: an HTTP key-value server with dqlite inside."""
import contextlib
import shutil

from machine import ask_text, free_ports, package_version, spawn, wait_for
from peer import NODES, START_S, Peer
from dqlite import Connection, leader_of


class GoDqlite(Peer):
    name, label, driver = "go-dqlite", "go-dqlite demo", "demo"
    many_rows = False
    local_reads = False
    recovers = False  # nobody can see how far a follower is
    read_path = "GET of a key, answered by the leader"
    linearizable = False
    form = "PUT and GET of one key over HTTP; refused with \"database is locked\", tried again"

    def __init__(self, tools, directory):
        super().__init__(tools, directory)
        self.program = shutil.which("dqlite-demo")

    def missing(self):
        return "" if self.program else "dqlite-demo is not installed (Debian: go-dqlite)"

    def version(self):
        return f"{package_version('go-dqlite') or 'unknown'} (Debian)"

    def settings(self):
        return "defaults"

    def start(self):
        self.ports = dict(zip(NODES, zip(*[iter(free_ports(2 * len(NODES)))] * 2)))
        self.dir.joinpath("data").mkdir()
        for node in NODES:
            self.start_node(node)
            self.wait_answers(node)

    def start_node(self, node):
        join = [] if node == 1 else ["--join", self.database(1)]
        self.processes[node] = spawn(
            [self.program, "--api", f"127.0.0.1:{self.ports[node][0]}",
             "--db", self.database(node), "--dir", self.dir / "data", *join], self.log(node))

    def database(self, node):
        return f"127.0.0.1:{self.ports[node][1]}"

    def target(self, node):
        return f"http://127.0.0.1:{self.ports[node][0]}"

    def wait_answers(self, node):
        def answers():
            ask_text(self.target(node) + "/nothing")
            return True
        wait_for(f"{self.name} {node}", answers, START_S)

    def leader(self):
        running = {self.database(node): node for node in self.pids()}
        return next((running[leader] for leader in map(leader_of, running) if leader in running), 0)

    def count(self):
        with contextlib.closing(Connection(self.database(self.wait_leader()))) as c:
            c.open("demo")
            return c.query_number("SELECT count(*) FROM model WHERE key LIKE 'load-%'")
