"""What a peer is to the work: three nodes that are started, measured, broken
and taken back, and a driver of tests/bench/peers/client that speaks to it."""
import pathlib
import shutil

from machine import Failed, Network, cpu_s, end, kill, resident_bytes, spawn, wait_for

NODES = [1, 2, 3]
BODY_KB = 4000  # bytes of a row of the recovery work
START_S = 60


class Peer:
    name = ""  # on the command line and in the results
    label = ""  # in the table
    driver = ""  # of the client
    replicated = True
    many_rows = True  # has transactions of more than one row
    explicit = False  # has BEGIN IMMEDIATE and COMMIT as calls of their own
    pipelines = False  # takes PRAGMA flotilla_pipeline
    spreads = True  # clients can go to any node
    local_reads = True  # a node can answer from what it has
    read_path = ""  # how it reads what is certainly the newest; "" if it cannot
    linearizable = True  # whether read_path is, whatever fails
    recovers = True  # can tell when a node is back
    form = ""  # what the same work is for this peer, in a sentence

    def __init__(self, tools, directory):
        self.tools = tools
        self.dir = directory / self.name
        self.network = None
        self.processes = {}  # node: Popen

    # -- to be written for each peer

    def missing(self):
        """What is not installed, or ""."""
        raise NotImplementedError

    def version(self):
        raise NotImplementedError

    def settings(self):
        """As one line."""
        raise NotImplementedError

    def start(self):
        """All nodes, the tables and a leader. Inside self.network."""
        raise NotImplementedError

    def start_node(self, node):
        """Its process; self.processes knows it."""
        raise NotImplementedError

    def leader(self):
        """A node's number; 0 when nobody says."""
        raise NotImplementedError

    def target(self, node):
        raise NotImplementedError

    def has(self, node, row):
        """This node, by itself, has row `row` of point."""
        raise NotImplementedError

    def count(self):
        """Rows of load."""
        raise NotImplementedError

    def options(self):
        """More options of the client."""
        return []

    def rejoin(self, node):
        """Start a node whose directory is gone, and do what its operator does."""
        raise NotImplementedError

    def mark(self, row):
        """More that has to be done, so that has() can find the row."""

    def wait_answers(self, node):
        """Serves again; for those that do not tell how far a node is."""
        raise NotImplementedError

    # -- the same for most

    def prepare(self, network=None):
        self.processes = {}
        self.dir.mkdir()
        self.network = network or Network()
        with self.network:
            self.start()

    def node_dir(self, node):
        return self.dir / f"node{node}"

    def log(self, node):
        return self.dir / f"node{node}.log"

    def spawn_node(self, node: int, command: list, **more: object) -> None:
        with self.network.on(node):
            self.processes[node] = spawn(command, self.log(node), **more)

    def pids(self):
        return {n: p.pid for n, p in self.processes.items() if p.poll() is None}

    def wait_leader(self, but=0):
        def found():
            node = self.leader()
            return node if node != but else 0
        return wait_for(f"a leader of {self.name}", found, START_S)

    def followers(self):
        leader = self.wait_leader()
        return [n for n in NODES if n != leader]

    def wait_has(self, node, row, seconds=600):
        wait_for(f"row {row} on node {node} of {self.name}", lambda: self.has(node, row), seconds)

    def kill_node(self, node):
        kill(self.processes[node])

    def stop_node(self, node):
        end(self.processes[node])

    def stop(self):
        for p in self.processes.values():
            end(p)
        if self.network is not None:
            self.network.close()

    def begin_anew(self):
        """Another cluster, with nothing in it."""
        self.stop()
        shutil.rmtree(self.dir)
        self.prepare()

    def cpu_s(self):
        return sum(cpu_s(pid) for pid in self.pids().values())

    def resident_bytes(self):
        """Of the node with the most."""
        return max(resident_bytes(pid) for pid in self.pids().values())

    def logs(self):
        """The last lines of each node's log."""
        for log in sorted(pathlib.Path(self.dir).glob("**/*.log")):
            lines = log.read_text(errors="replace").splitlines()
            if lines:
                yield f"--- {log.relative_to(self.dir.parent)}", lines[-6:]

    def check_running(self):
        dead = [n for n in NODES if n not in self.pids()] if self.replicated else []
        if dead:
            raise Failed(f"{self.name}: node {dead[0]} does not run any more")
