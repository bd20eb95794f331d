"""The work: each row of the table, and how one value of it is measured.

A measurement is a dictionary with a "value"; what else is in it goes into the
JSON file and, as notes, into the table.
"""
import dataclasses
import time
from collections.abc import Iterator

from machine import Failed, MB, cpu_s
from peer import BODY_KB, NODES

ROW_BYTES = 100
MANY = 100  # rows of the larger transaction
FAILOVER_CLIENTS = 4
FAILOVER_TIMEOUT_MS = 500
KILL_AFTER_S = 2
FILL_ROWS = 100  # in a transaction
FIRST_MARK = 10 ** 9  # above all rows that are read


@dataclasses.dataclass
class Row:
    key: str
    title: str
    unit: str
    more_is_better: bool
    applies: object  # peer: bool
    measure: object  # work, peer: {"value": …}
    digits: int = 0
    note: str = ""
    guarantee: object = staticmethod(lambda peer: peer.replicated)
    over: tuple[tuple[str, str], ...] = ()  # rows that it is divided by: key, and in words


class Work:
    def __init__(self, tools, options):
        self.tools = tools
        self.options = options
        self.acknowledged = {}  # peer's name: rows of load
        self.unknown = {}
        self.marks = FIRST_MARK

    def client(self, peer, verb, *arguments, targets):
        return self.tools.client(verb, peer.driver, *peer.options(), *arguments, *targets)

    # -- commits

    def account(self, peer, result, rows):
        """What must be in the peer's table at the end."""
        for total, n in ((self.acknowledged, result["acknowledged"]),
                         (self.unknown, result["unknown"] * rows)):
            total[peer.name] = total.get(peer.name, 0) + n

    def write(self, peer, nodes, clients, rows=1, flags=()):
        before, cpu_before = peer.network.sent_bytes(), peer.cpu_s()
        result = self.client(peer, "write", "-p", clients, "-t", self.options.seconds, "-b",
                             ROW_BYTES, "-r", rows, *flags,
                             targets=[peer.target(n) for n in nodes])
        sent = peer.network.sent_bytes() - before
        self.account(peer, result, rows)
        if result["ops"] == 0:
            raise Failed(f"{peer.name} committed nothing: {result['first_error']}")
        result["wire_bytes_per_row"] = max(0, sent - result["traffic_bytes"]) / \
            result["acknowledged"]
        result["cpu_us_per_row"] = (peer.cpu_s() - cpu_before) * 1e6 / result["acknowledged"]
        result["value"] = result["per_second"]
        return result

    def on_leader(self, clients, rows=1, flags=()):
        return lambda peer: self.write(peer, [peer.wait_leader()], clients, rows, flags)

    def spread(self, clients, flags=()):
        """Process i goes to the i-th node, the leader last: one client is on a
        follower."""
        def measure(peer):
            return self.write(peer, [*peer.followers(), peer.leader()], clients, flags=flags)
        return measure

    # -- reads

    def read(self, clients, linearizable):
        """On a follower: a leader reads for itself without asking anybody."""
        def measure(peer):
            nodes = peer.followers()[:1] if peer.replicated and peer.spreads else \
                [peer.wait_leader()]
            result = self.client(peer, "read", "-p", clients, "-t", self.options.seconds, "-n",
                                 self.options.points, *(["-l"] if linearizable else []),
                                 targets=[peer.target(n) for n in nodes])
            if result["errors"] or result["ops"] == 0:
                raise Failed(f"{peer.name} cannot read: {result['first_error']}")
            result["value"] = result["per_second"]
            return result
        return measure

    def prepare_points(self, peer):
        rows = FILL_ROWS if peer.many_rows else 1
        self.client(peer, "fill", "-n", self.options.points, "-b", ROW_BYTES, "-r", rows,
                    targets=[peer.target(peer.wait_leader())])

    # -- a dead leader

    def failover(self, peer):
        leader = peer.wait_leader()
        others = [n for n in NODES if n != leader]
        arguments = ["-p", FAILOVER_CLIENTS, "-t", self.options.failover_seconds, "-b", ROW_BYTES,
                     "-T", FAILOVER_TIMEOUT_MS]
        running = self.tools.client_start("write", peer.driver, *peer.options(), *arguments,
                                          *(peer.target(n) for n in others))
        time.sleep(KILL_AFTER_S)
        peer.kill_node(leader)
        result = self.tools.client_result(running)
        self.account(peer, result, 1)
        new = peer.wait_leader(but=leader)
        if result["errors"] or result["ops"] == 0:
            raise Failed(f"{peer.name}, while its leader was dead: {result['first_error']}")
        if new == leader:
            raise Failed(f"{peer.name}: the leader was killed, and leads")
        peer.start_node(leader)
        self.wait_back(peer, leader)
        result["value"] = result["gap_ms"]
        return result

    # -- a node that comes back

    def fill(self, peer, first, rows):
        return self.client(peer, "fill", "-f", first, "-n", rows, "-b", BODY_KB, "-r", FILL_ROWS,
                           targets=[peer.target(peer.wait_leader())])

    def recovery_rows(self, megabytes):
        return megabytes * MB // BODY_KB

    def mark(self, peer):
        """A new row, the last thing that is committed: a node that has it has
        everything."""
        self.marks += 1
        self.fill(peer, self.marks, 1)
        peer.mark(self.marks)
        return self.marks

    def wait_back(self, peer, node):
        if peer.recovers:
            peer.wait_has(node, self.mark(peer))
        else:
            peer.wait_answers(node)

    def fill_database(self, peer, megabytes):
        filled = self.fill(peer, 1, self.recovery_rows(megabytes))
        row = self.mark(peer)
        for node in NODES:
            peer.wait_has(node, row)
        return filled

    def timed(self, peer, node, row, begin_it):
        sent = peer.network.sent_bytes()
        begin = time.monotonic()
        begin_it()
        peer.wait_has(node, row)
        return {"value": time.monotonic() - begin,
                "sent_bytes": peer.network.sent_bytes() - sent}

    def missed(self, peer, megabytes, turn):
        """A follower is stopped, 1 % of the rows are written anew, it is started."""
        node = peer.followers()[-1]
        peer.stop_node(node)
        rows = self.recovery_rows(megabytes)
        self.fill(peer, 1 + turn * (rows // 100), rows // 100)
        row = self.mark(peer)
        return self.timed(peer, node, row, lambda: peer.start_node(node))

    def wiped(self, peer):
        """A follower is killed, and its directory removed."""
        node = peer.followers()[-1]
        peer.kill_node(node)
        row = self.mark(peer)
        return self.timed(peer, node, row, lambda: peer.rejoin(node))

    # -- what it costs to be there

    def resident(self, peer):
        return {"value": peer.resident_bytes() / MB}

    def idle_cpu(self, peers):
        """All at once, as all are there: for each peer, % of a core of each node."""
        pids = {p.name: p.pids().values() for p in peers}
        begin, before = time.monotonic(), {n: cpu_s(n) for each in pids.values() for n in each}
        time.sleep(self.options.idle_seconds / self.options.rounds)
        passed = time.monotonic() - begin
        return {name: [(cpu_s(n) - before[n]) / passed * 100 for n in each]
                for name, each in pids.items() if each}

    # -- is it right?

    def verify(self, peer):
        """Each acknowledged row is there, and none that was not sent."""
        low = self.acknowledged.get(peer.name, 0)
        high = low + self.unknown.get(peer.name, 0)
        rows = peer.count()
        if not low <= rows <= high:
            raise Failed(f"{peer.name}: {rows} rows, {low} acknowledged, {high - low} unknown")
        return rows


def clients(n):
    return "1 client" if n == 1 else f"{n} clients"


def replicated(peer):
    return peer.replicated


def commit_rows(work):
    for n in work.options.clients:
        yield Row(f"leader {n}", f"commits per second, {clients(n)} on the leader", "/s", True,
                  lambda p: True, work.on_leader(n))
    for n in work.options.clients:
        yield Row(f"spread {n}", f"commits per second, {clients(n)} over all nodes", "/s", True,
                  lambda p: p.replicated and p.spreads, work.spread(n))
    yield Row("many 1", f"transactions of {MANY} rows per second, 1 client on the leader", "/s",
              True, lambda p: p.many_rows, work.on_leader(1, MANY))
    yield Row("many 4", f"transactions of {MANY} rows per second, 4 clients on the leader", "/s",
              True, lambda p: p.many_rows, work.on_leader(4, MANY))


def explicit_rows(work: Work) -> Iterator[Row]:
    """BEGIN IMMEDIATE, one INSERT, COMMIT: as it is by default, and pipelined."""
    for key, flags, applies in (("explicit", ["-x"], lambda p: p.explicit),
                                ("pipelined", ["-x", "-P"], lambda p: p.pipelines)):
        title = f"{key} transactions per second"
        one = (f"{key} 1", "1 client")
        yield Row(f"{key} 1", f"{title}, 1 client on the leader", "/s", True, applies,
                  work.on_leader(1, flags=flags), over=(("leader 1", "single statements"),))
        yield Row(f"{key} 16", f"{title}, 16 clients on the leader", "/s", True, applies,
                  work.on_leader(16, flags=flags), over=(("leader 16", "single statements"), one))
        yield Row(f"{key} spread 16", f"{title}, 16 clients over all nodes", "/s", True,
                  lambda p, applies=applies: applies(p) and p.spreads, work.spread(16, flags),
                  over=(("spread 16", "single statements"), one))


def read_rows(work):
    for n in (1, 16):
        yield Row(f"local {n}", f"point reads per second, {clients(n)}, local", "/s", True,
                  lambda p: p.local_reads, work.read(n, False),
                  note="On one follower, from what it has.")
    for n in (1, 16):
        yield Row(f"newest {n}", f"point reads per second, {clients(n)}, through the read path",
                  "/s", True, lambda p: p.read_path, work.read(n, True),
                  guarantee=lambda p: p.replicated and p.linearizable,
                  note="To one follower; dqlite's go to the leader, which does not ask whether it "
                  "still leads: not the same guarantee.")


def failover_row(work):
    return Row("failover", "longest time without a commit after SIGKILL of the leader", "ms",
               False, replicated, work.failover,
               note=f"{FAILOVER_CLIENTS} clients on the other two nodes; a request is given up "
               f"after {FAILOVER_TIMEOUT_MS} ms.")


def derived_rows():
    """Of what other rows have measured: (row, of which row, of which of its
    figures)."""
    for key, title in (("p50", "median"), ("p99", "99th percentile")):
        yield Row(key, f"{title} of a commit, 1 client on the leader", "µs", False,
                  lambda p: True, None), "leader 1", f"{key}_us"
    yield Row("cpu", "CPU of three nodes per commit, 1 client on the leader", "µs", False,
              replicated, None), "leader 1", "cpu_us_per_row"
    yield Row("wire 1", "bytes between the nodes per committed 100-byte row, 1 a transaction",
              "B", False, replicated, None), "leader 1", "wire_bytes_per_row"
    yield Row(f"wire {MANY}", f"bytes between the nodes per committed 100-byte row, {MANY} a "
              "transaction", "B", False, lambda p: p.replicated and p.many_rows, None), "many 1", \
        "wire_bytes_per_row"


def recovery_rows(megabytes):
    for key, title in (("missed", "that missed 1 % of"), ("wiped", "that lost its")):
        yield Row(f"{key} {megabytes}", f"time until a node {title} {megabytes} MB is back", "s",
                  False, lambda p: p.recovers, None, digits=2)
        yield Row(f"{key} bytes {megabytes}", f"bytes sent until a node {title} {megabytes} MB "
                  "is back", "MB", False, lambda p: p.recovers, None, digits=2)


    yield Row(f"resident {megabytes}", f"resident memory with {megabytes} MB, of the node with the "
              "most", "MB", False, lambda p: p.recovers, None, digits=1)


def cost_rows():
    yield Row("resident", "resident memory after this, of the node with the most", "MB", False,
              replicated, None, digits=1)
    yield Row("idle", "CPU of three idle nodes", "% of a core", False, replicated, None, digits=2)
    yield Row("idle node", "CPU of the busiest idle node", "% of a core", False, replicated, None,
              digits=2)
