"""dqlite, Debian's libdqlite, with a server of our own: dqlite_node.c."""
import contextlib
import shutil
import socket
import struct

from machine import Failed, free_ports, package_version, spawn, wait_for
from peer import NODES, START_S, Peer
from sqlite import SCHEMA

# client_dqlite.c draws the messages.
VERSION = struct.pack("<Q", 1)
LEADER, CLIENT, OPEN, EXEC_SQL, QUERY_SQL, ADD, ASSIGN, REMOVE, DUMP = \
    0, 1, 3, 8, 9, 12, 13, 14, 15
FAILURE = 0
VOTER = 0
ROW_MARK = b"row %010d"


def text(s):
    raw = s.encode() + b"\0"
    return raw + bytes(-len(raw) % 8)


def number(n):
    return struct.pack("<Q", n)


class Refused(Failed):
    """The server answered, and not with what was asked for."""


class Connection:
    """What the benchmark itself asks of a node; the load is the client's."""

    def __init__(self, address, seconds=60):
        host, _, port = address.rpartition(":")
        self.socket = socket.create_connection((host, int(port)), seconds)
        self.socket.sendall(VERSION)

    def close(self):
        self.socket.close()

    def receive(self, n):
        parts = []
        while n > 0:
            part = self.socket.recv(min(n, 1 << 20))
            if not part:
                raise OSError("the node has closed the connection")
            parts.append(part)
            n -= len(part)
        return b"".join(parts)

    def ask(self, kind, body):
        self.socket.sendall(struct.pack("<IBBH", len(body) // 8, kind, 0, 0) + body)
        words, kind = struct.unpack("<IB", self.receive(8)[:5])
        answer = self.receive(words * 8)
        if kind == FAILURE:
            raise Refused(f"dqlite: {answer[8:].rstrip(bytes(1)).decode(errors='replace')}")
        return answer

    def open(self, name):
        self.ask(CLIENT, number(1))
        self.ask(OPEN, text(name) + number(0) + text(""))

    def execute(self, sql):
        self.ask(EXEC_SQL, number(0) + text(sql))

    def query_number(self, sql):
        """Of a query of one row and one column: past the number of columns, the
        name of one, and the types."""
        answer = self.ask(QUERY_SQL, number(0) + text(sql))
        name_ends = answer.index(b"\0", 8) // 8 * 8 + 8
        return struct.unpack_from("<q", answer, name_ends + 8)[0]


def leader_of(address):
    """The address of the leader as this node knows it; "" if it does not."""
    try:
        with contextlib.closing(Connection(address)) as c:
            return c.ask(LEADER, number(0))[8:].rstrip(b"\0").decode()
    except (OSError, Refused):
        return ""  # it is being started


class Dqlite(Peer):
    name, label, driver = "dqlite", "dqlite", "dqlite"
    spreads = False  # a client goes to the leader, wherever it is itself
    local_reads = False
    read_path = "a query to the leader"
    linearizable = False  # which answers without asking the others whether it still leads
    form = ("EXEC of a prepared INSERT over its wire protocol, to the leader; of one INSERT of 100 "
            "rows; refused with SQLITE_BUSY, tried again after a pause")

    def __init__(self, tools, directory):
        super().__init__(tools, directory)
        self.program = tools.build / "tests/bench" / "peers" / "dqlite-node"

    def missing(self):
        return "" if self.program.exists() else \
            "dqlite-node is not built (Debian: libdqlite-dev, then configure, make clean, make)"

    def version(self):
        return f"{package_version('libdqlite0') or 'unknown'} (Debian), libraft " \
            f"{package_version('libraft2') or 'unknown'}"

    def settings(self):
        return "defaults (snapshot each 1024 entries, 8192 kept)"

    def start(self):
        self.ports = dict(zip(NODES, free_ports(len(NODES))))
        for node in NODES:
            self.start_node(node)
        self.wait_leader()
        for node in NODES[1:]:
            self.add(node)
        for name in ("bench", "mark"):
            with self.leader_connection(name) as c:
                for statement in SCHEMA:
                    c.execute(statement)

    def start_node(self, node):
        self.node_dir(node).mkdir(exist_ok=True)
        self.processes[node] = spawn([self.program, node, self.target(node), self.node_dir(node)],
                                     self.log(node))

    def target(self, node):
        return f"127.0.0.1:{self.ports[node]}"

    def connection(self, node):
        return contextlib.closing(Connection(self.target(node)))

    def leader(self):
        running = {self.target(node): node for node in self.pids()}
        return next((running[leader] for leader in map(leader_of, running) if leader in running), 0)

    @contextlib.contextmanager
    def leader_connection(self, database=""):
        with self.connection(self.wait_leader()) as c:
            if database:
                c.open(database)
            yield c

    def add(self, node):
        def added():
            with self.leader_connection() as c:
                try:
                    c.ask(ADD, number(node) + text(self.target(node)))
                except Refused as e:
                    if "duplicate" not in str(e).lower():
                        raise
                c.ask(ASSIGN, number(node) + number(VOTER))
            return True
        wait_for(f"dqlite node {node} to be a voter", self.again(added), START_S)

    @staticmethod
    def again(work):
        """A change of members is refused while another is under way."""
        def tried():
            try:
                return work()
            except Refused as e:
                raise OSError(str(e)) from e
        return tried

    def mark(self, row):
        """All databases are in one log, so a node that has this row of a small
        one has all that was committed before it; and the small one can be read
        on a follower, as a dump of its files."""
        with self.leader_connection("mark") as c:
            c.execute(f"REPLACE INTO point(id, body) VALUES (1, '{(ROW_MARK % row).decode()}')")

    def has(self, node, row):
        with self.connection(node) as c:
            try:
                return ROW_MARK % row in c.ask(DUMP, text("mark"))
            except Refused:
                return False  # it has no such database yet

    def count(self):
        with self.leader_connection("bench") as c:
            return c.query_number("SELECT count(*) FROM load")

    def rejoin(self, node):
        """Take it out, start it empty, add it and give it its vote."""
        shutil.rmtree(self.node_dir(node))

        def removed():
            with self.leader_connection() as c:
                c.ask(REMOVE, number(node))
            return True
        wait_for(f"dqlite to remove node {node}", self.again(removed), START_S)
        self.start_node(node)
        self.add(node)
