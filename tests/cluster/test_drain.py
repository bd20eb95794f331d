#!/usr/bin/python3
"""Lame duck mode: a node goes out of service and comes back, and nobody who
uses the others notices; and the write buffer, for when nobody can write."""
import json
import os
import re
import signal
import socket
import statistics
import struct
import threading
import time

import harness
import suite
from harness import BUSY, SLOWNESS, wait_for

LOCKED = 6
BUFFER_FULL = 5 | 200 << 8  # FLOTILLA_SQLITE_BUFFER_FULL
SHUTDOWN, BUFFER_FULL_CODE, BUSY_CODE = 18, 23, 7  # lib/base/error.h

GRACE, DURATION = 1.0, 1.5
WAITS = 10  # seconds: of a wait that must not happen
PHASES = ["grace", "finishing", "letting go", "drained", "returning", "off"]


# ---- The wire, by hand ----------------------------------------------------------

RESULT, HELLO, WELCOME, LOCK, GRANT, RELEASE, LAME_DUCK = 1, 2, 3, 6, 7, 10, 18


def text(s):
    return struct.pack("<H", len(s)) + s.encode()


class RawClient:
    """A session without SQLite: cheap enough to have a thousand of."""

    def __init__(self, node):
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.connect(str(node.dir / "flotilla.sock"))
        self.received = b""
        self.request = 0
        self.send(HELLO, struct.pack("<I", os.getpid()) + text("raw"))
        assert self.next()[0] == WELCOME
        assert self.next()[:2] == (RESULT, 0)  # what else this node understands

    def send(self, kind, body):
        self.request += 1
        self.socket.sendall(struct.pack("<IHHQ", len(body), kind, 1, self.request) + body)
        return self.request

    def lock(self, database, timeout_ms):
        return self.send(LOCK, text(database) + struct.pack("<IB", timeout_ms, 0))

    def release(self, grant):
        self.send(RELEASE, struct.pack("<QI", grant, 0))

    def next(self, limit=30):
        """(type, request, body) of the next message; None: the node has closed."""
        self.socket.settimeout(limit * SLOWNESS)
        while (message := self.take()) is None:
            data = self.socket.recv(1 << 16)
            if not data:
                return None
            self.received += data
        return message

    def take(self):
        if len(self.received) < 16:
            return None
        n, kind, _, request = struct.unpack_from("<IHHQ", self.received)
        if len(self.received) < 16 + n:
            return None
        body, self.received = self.received[16:16 + n], self.received[16 + n:]
        return kind, request, body

    def close(self):
        self.socket.close()


def code_of(message):
    """Of a RESULT; None: it is something else."""
    return struct.unpack_from("<I", message[2])[0] if message[0] == RESULT else None


# ---- Helpers ----------------------------------------------------------------------

class DrainTest(harness.ClusterTest):
    by_hand = True
    env = {"FLOTILLA_DRAIN_GRACE": f"{GRACE}s".replace(".0", ""),
           "FLOTILLA_DRAIN_DURATION": "1500"}

    def setUp(self):
        super().setUp()
        self.raw = []
        for node in self.cluster:
            node.wait_ready()
        self.cluster.leader()

    def tearDown(self):
        for c in self.raw:
            c.close()
        super().tearDown()
        for node in self.cluster:  # whatever the test left
            if pid := node.pid():
                os.kill(pid, signal.SIGCONT)
        for node in self.cluster:
            if node.pid() and node.http("/status")[1]["lame_duck"]:
                node.http("/_raft/lame-duck?off", "POST")

    def raw_clients(self, node, count):
        made = [RawClient(node) for _ in range(count)]
        self.raw += made
        return made

    def drain(self, node, arguments=""):
        status, document = node.http(f"/_raft/lame-duck{arguments}", "POST")
        self.assertEqual(status, 202, document)

    def phase(self, node):
        duck = node.http("/status")[1]["lame_duck"]
        return duck["phase"] if duck else "off"

    def wait_phase(self, node, phase, seconds=20):
        wait_for(f"node {node.id} to be {phase}", lambda: self.phase(node) == phase, seconds)

    def said(self, node, before, event):
        return [line for line in node.log()[before:].splitlines() if f"event={event}" in line]

    def table(self, node, columns="*"):
        return self.client(node).sql(f"SELECT {columns} FROM flotilla_nodes ORDER BY id")

    def follower(self):
        return self.cluster.followers()[0]


class TestPhases(DrainTest):

    def test_it_is_announced_everywhere_at_once(self):
        """Before its first phase is over: /status, /readyz, /metrics, sync-status,
        both virtual tables, the peers' too, and the clients that are attached."""
        node = self.follower()
        leader = self.cluster.leader()
        c = self.client(node)
        c.sql("CREATE TABLE t(x)")
        raw, = self.raw_clients(node, 1)
        self.assertEqual(c.sql("SELECT lame_duck FROM flotilla_client"), [(0,)])
        self.drain(node, "?grace_ms=60000")
        kind, request, body = raw.next()
        self.assertEqual((kind, request, body), (LAME_DUCK, 0, b"\x01"))
        self.assertEqual(c.one("SELECT lame_duck FROM flotilla_client"), 1)
        self.assertEqual(c.one("SELECT lame_duck FROM flotilla_status"), "grace")
        duck = node.http("/status")[1]["lame_duck"]
        self.assertEqual((duck["phase"], duck["exits"]), ("grace", False))
        self.assertRegex(duck["since"], r"^\d{4}-.*Z$")
        status, text = node.http("/readyz")
        self.assertEqual(status, 503)
        self.assertIn("lame duck (grace)", text)
        metrics = node.http("/metrics")[1]
        self.assertIn("\nflotilla_lame_duck 1\n", metrics)
        self.assertIn("\nflotilla_drain_phase 1\n", metrics)
        for other in self.cluster:
            wait_for(f"node {other.id} to know it", lambda: [
                row[0] for row in self.table(other, "id, lame_duck") if row[1]] == [node.id])
        followers = leader.http("/_raft/sync-status")[1]["followers"]
        self.assertEqual([f["id"] for f in followers if f["lame_duck"]], [node.id])
        # One that comes later hears it behind its WELCOME.
        late, = self.raw_clients(node, 1)
        self.assertEqual(late.next(), (LAME_DUCK, 0, b"\x01"))
        self.assertEqual(self.phase(node), "grace")
        self.drain(node, "?off")
        self.assertEqual(raw.next(10), (LAME_DUCK, 0, b"\x00"))
        wait_for("the client to hear it",
                 lambda: c.one("SELECT lame_duck FROM flotilla_client") == 0)
        wait_for("node to be ready", node.ready)

    @suite.alone
    def test_each_phase_is_one_line_in_the_log_and_takes_its_time(self):
        node = self.follower()
        c = self.client(node)
        c.sql("CREATE TABLE t(x)")
        before = len(node.log())
        began = time.monotonic()
        self.drain(node)
        self.wait_phase(node, "drained")
        took = time.monotonic() - began
        self.drain(node, "?off")
        self.wait_phase(node, "off")
        lines = self.said(node, before, "lame_duck")
        self.assertEqual([re.search(r'phase="?([a-z ]+?)"? clients', x)[1] for x in lines], PHASES)
        self.assertGreater(took, GRACE + DURATION - 0.1)
        suite.assert_deadline(took, WAITS)  # max-transaction-ms; nobody writes

    def test_a_leader_hands_leadership_over_first_and_does_not_get_it_back(self):
        """Node 1, which the next leader would choose before the third, were it not a
        lame duck."""
        leader = self.cluster[1]
        self.cluster.make_lead(leader)
        self.client(leader).sql("CREATE TABLE t(x)")
        self.drain(leader, "?grace_ms=60000")
        new = wait_for("another leader", lambda: (
            n := self.cluster.find_leader()) and n is not leader and n)
        self.assertEqual(self.phase(leader), "grace", "it is the first thing to be done")
        # Nobody gives it back: neither by order nor when others drain, too.
        status, answer = new.http(f"/_raft/transfer?to={leader.id}", "POST")
        self.assertEqual((status, answer["error"]["code"]), (409, "not_connected"))
        third = next(n for n in self.cluster if n not in (leader, new))
        before = len(new.log())
        self.drain(new, "?grace_ms=60000")
        wait_for("the last one to lead", lambda: self.cluster.find_leader() is third)
        # It may have been ordered twice.
        self.assertEqual({re.search(r"to=(\d)", x)[1] for x in
                          self.said(new, before, "leadership_transfer")}, {str(third.id)})
        self.drain(new, "?off")
        self.drain(leader, "?off")

    def test_a_leader_that_nobody_succeeds_leads_on_and_gives_locks_to_others(self):
        """Two are drained; the third has a long grace: it is a lame duck, too, and
        its clients still write."""
        leader, (one, two) = self.cluster.leader(), self.cluster.followers()
        c = self.client(one, timeout=5.0)
        c.sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)
        before = len(leader.log())
        self.drain(one, "?grace_ms=60000")
        for node in (two, leader):
            self.drain(node, "?grace_ms=0&duration_ms=0")
            self.wait_phase(node, "drained")
        c.sql("INSERT INTO t VALUES (1)")
        self.assertEqual(self.phase(one), "grace")
        self.assertEqual(len(self.said(leader, before, "leadership_kept")), 1)
        for node in self.cluster:
            self.drain(node, "?off")
        for node in self.cluster:
            self.wait_phase(node, "off")
        self.cluster.assert_same_bytes(self, self.database)

    def test_an_open_transaction_is_waited_for_and_commits(self):
        """Also when it lasts longer than the grace; and it may be a leader's."""
        for node in (self.follower(), self.cluster.leader()):
            c = self.client(node)
            c.sql("CREATE TABLE IF NOT EXISTS t(x)")
            c.sql("BEGIN IMMEDIATE")
            c.sql("INSERT INTO t VALUES (1)")
            self.drain(node, "?grace_ms=100&duration_ms=0")
            self.wait_phase(node, "finishing")
            # Not a wait for an event: the time in which it must not go on.
            time.sleep(0.5)
            self.assertEqual(self.phase(node), "finishing")
            c.sql("INSERT INTO t VALUES (2)")
            c.sql("COMMIT")
            self.wait_phase(node, "drained")
            self.drain(node, "?off")
            self.wait_phase(node, "off")
        self.cluster.assert_same_bytes(self, self.database)
        self.assertEqual(self.client(1).one("SELECT sum(x) FROM t"), 6)

    def test_a_lock_is_given_in_the_grace_and_refused_after_it_until_off(self):
        node = self.follower()
        c, holder = self.client(node, timeout=15.0), self.client(self.cluster.leader())
        c.sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)
        self.drain(node, "?grace_ms=3000&duration_ms=3000")
        c.sql("INSERT INTO t VALUES (1)")
        self.assertEqual(self.phase(node), "grace")
        # One that waits when the grace ends is refused then, not when its time is over:
        # that would be BUSY.
        holder.sql("BEGIN IMMEDIATE")
        waiter, = self.raw_clients(node, 1)
        self.assertEqual(waiter.next()[0], LAME_DUCK)
        waiter.lock(self.database, 10000)
        self.assertEqual(code_of(waiter.next()), SHUTDOWN)
        # One that asks afterwards does not wait: next() would give up first.
        waiter.lock(self.database, 600000)
        self.assertEqual(code_of(waiter.next(5)), SHUTDOWN)
        holder.sql("COMMIT")
        # An application's write goes through another node until this one is back.
        c.sql("INSERT INTO t VALUES (2)")
        self.assertEqual(c.one("SELECT swapped FROM flotilla_client"), 1)
        self.wait_phase(node, "drained")
        self.drain(node, "?off")
        self.wait_phase(node, "off")
        self.assertEqual(c.one("SELECT sum(x) FROM t"), 3)
        c.sql("INSERT INTO t VALUES (3)")
        self.assertEqual(c.one("SELECT swapped FROM flotilla_client"), 0)
        self.cluster.assert_same_bytes(self, self.database)

    @suite.no_waiting
    def test_replicas_are_closed_and_reads_go_on(self):
        node = self.follower()
        c = self.client(node)
        c.sql("CREATE TABLE t(x)")
        c.sql("INSERT INTO t VALUES (1)")
        self.cluster.wait_converged(self.database)
        held = lambda: any("/app-lock" in p or f"{self.database}.db-fence" in p
                           for p in open_files(node))
        self.assertTrue(held())
        self.drain(node, "?grace_ms=0&duration_ms=300")
        self.wait_phase(node, "drained")
        self.assertFalse(held(), "fence and WAL lock are free for others")
        states = {d["name"]: d["state"] for d in node.http("/status")[1]["databases"]}
        self.assertEqual(set(states.values()), {"closed"})
        self.assertEqual(c.one("SELECT x FROM t"), 1)
        # What the daemon does not have any more, the client fetches itself.
        position = int(c.one("SELECT flotilla_position()").split(":")[0])
        self.assertEqual(c.one(f"SELECT flotilla_wait({position})"), 1)
        c.sql("PRAGMA flotilla_read = linearizable")
        self.client(self.cluster.leader()).sql("INSERT INTO t VALUES (2)")
        self.assertEqual(c.one("SELECT count(*) FROM t"), 2)
        self.drain(node, "?off")
        self.wait_phase(node, "off")
        self.assertEqual(c.one("SELECT count(*) FROM t"), 2)
        c.sql("INSERT INTO t VALUES (2)")
        self.cluster.assert_same_bytes(self, self.database)

    def test_clients_are_let_go_evenly(self):
        """Of 20 sessions one is closed every twentieth of the duration."""
        node = self.follower()
        self.client(node).sql("CREATE TABLE t(x)")
        clients = self.raw_clients(node, 19)
        closed = []

        def watch(c):
            while c.next(30) is not None:
                pass
            closed.append(time.monotonic())
        threads = [threading.Thread(target=watch, args=(c,)) for c in clients]
        for t in threads:
            t.start()
        began = time.monotonic()
        self.drain(node, "?grace_ms=0&duration_ms=2000")
        for t in threads:
            t.join(30)
        closed.sort()
        self.assertEqual(len(closed), len(clients))
        gaps = [b - a for a, b in zip(closed, closed[1:])]
        harness.figure(f"20 clients let go over 2 s: {closed[-1] - closed[0]:.2f} s from first to "
                       f"last, one every {statistics.mean(gaps) * 1000:.0f} ms, "
                       f"{min(gaps) * 1000:.0f} to {max(gaps) * 1000:.0f}")
        self.assertGreater(closed[-1] - began, 1.8)
        # Those that are due after the node stood still are closed together.
        self.assertTrue(0.05 < statistics.median(gaps) < 0.2, gaps)
        self.wait_phase(node, "drained")
        self.drain(node, "?off")


def open_files(node):
    pid = node.pid()
    found = []
    for fd in os.listdir(f"/proc/{pid}/fd"):
        try:
            found.append(os.readlink(f"/proc/{pid}/fd/{fd}"))
        except OSError:
            pass
    return found


class TestUnderLoad(DrainTest):
    env = {**DrainTest.env, "FLOTILLA_SNAPSHOT_BYTES": "1M"}

    def load(self, nodes, seconds_limit=60):
        writers = {n.id: self.client(n, timeout=10.0) for n in nodes}
        for number, w in writers.items():
            w.send("write_loop", "main",
                   f"INSERT INTO t VALUES ({number}, ?, randomblob(2000))", 1000000)
        return writers

    def stop(self, writers):
        for w in writers.values():
            w.kill(signal.SIGUSR1)
        return {number: w.receive(60) for number, w in writers.items()}

    def test_the_others_fail_nothing_and_the_drained_node_comes_back_equal(self):
        """Drained, each in its turn, the leader too, while clients of the other two
        write. Raft's log is compacted meanwhile: the closed replica is opened for
        it, and nothing is resynced."""
        self.client(1).sql("CREATE TABLE t(node, n, b)")
        self.cluster.wait_converged(self.database)
        done, gaps = {}, []
        for node in self.cluster:
            others = [n for n in self.cluster if n is not node]
            c = self.client(node)
            c.sql("INSERT INTO t VALUES (0, 0, NULL)")
            before = node.http("/status")[1]
            mark = len(node.log())
            writers = self.load(others)
            self.drain(node, "?grace_ms=300&duration_ms=300")
            self.wait_phase(node, "drained")

            def snapshots():
                now = node.http("/status")[1]["counters"]["snapshots"]
                return now >= before["counters"]["snapshots"] + 3
            wait_for("the drained node's log to be compacted", snapshots, 120)
            self.drain(node, "?off")
            self.wait_phase(node, "off")
            results = self.stop(writers)
            failed = [w for writes in results.values() for w in writes if w[1] != "ok"]
            self.assertEqual(failed, [], f"while node {node.id} was drained")
            for writes in results.values():
                self.assertGreater(len(writes), 20)
                gaps.append(max(b[3] - a[3] for a, b in zip(writes, writes[1:])))
            done[node.id] = {k: len(v) for k, v in results.items()}
            self.cluster.wait_healthy()
            self.assertEqual(node.http("/status")[1]["resync"]["started"],
                             before["resync"]["started"], "a resync was needed")
            breaths = [x for x in self.said(node, mark, "replica_state") if "state=opening" in x]
            self.assertGreaterEqual(len(breaths), 3, "opened to make its log shorter")
        harness.figure(f"drained one after the other under load: writes ok {done}, none failed; "
                       f"longest gap of a client elsewhere {max(gaps) * 1000:.0f} ms")
        self.cluster.assert_same_bytes(self, self.database)

    def test_a_drained_node_that_is_killed_comes_back_equal(self):
        node = self.follower()
        self.client(node).sql("CREATE TABLE t(node, n, b)")
        self.cluster.wait_converged(self.database)
        writers = self.load([n for n in self.cluster if n is not node])
        self.drain(node, "?grace_ms=0&duration_ms=0")
        self.wait_phase(node, "drained")
        time.sleep(0.3)
        node.kill()
        node.start()
        self.assertEqual(self.phase(node), "off", "it does not outlive the process")
        self.assertTrue(all(w[1] == "ok" for r in self.stop(writers).values() for w in r))
        self.cluster.assert_same_bytes(self, self.database)


class StopTest(DrainTest):

    def end(self, node, sig=signal.SIGTERM):
        with harness.Timed() as t:
            node.process.send_signal(sig)
            self.assertEqual(node.process.wait(30 * SLOWNESS), 0)
        self.assertFalse((node.dir / "flotilla.sock").exists())
        return t.seconds


class TestStops(StopTest):
    env = {"FLOTILLA_DRAIN_GRACE": "700", "FLOTILLA_DRAIN_DURATION": "1s"}

    @suite.alone
    def test_with_clients_that_wrote_it_takes_grace_and_duration(self):
        node = self.follower()
        c = self.client(node)
        c.sql("CREATE TABLE t(x)")
        seconds = self.end(node)
        self.assertGreater(seconds, 1.6)
        suite.assert_deadline(seconds, WAITS)  # max-transaction-ms; nobody writes
        node.start()
        c.sql("INSERT INTO t VALUES (1)")

    def test_all_nodes_that_stop_together_wait_for_an_open_transaction(self):
        node = self.follower()
        c = self.client(node)
        c.sql("CREATE TABLE t(x)")
        c.sql("BEGIN IMMEDIATE")
        for n in self.cluster:
            n.process.send_signal(signal.SIGTERM)
        # Not a wait for an event: the time in which none that it needs must go.
        time.sleep(0.5)
        c.sql("INSERT INTO t VALUES (1)")
        c.sql("COMMIT")
        for n in self.cluster:
            self.assertEqual(n.process.wait(30 * SLOWNESS), 0)
        self.cluster.start_all()
        self.cluster.assert_same_bytes(self, self.database)
        self.assertEqual(c.one("SELECT count(*) FROM t"), 1)


@suite.alone
class TestStopsAtOnce(StopTest):
    """Where it would help nobody to wait: neither for the grace nor for the duration."""
    env = {"FLOTILLA_DRAIN_GRACE": f"{WAITS}s", "FLOTILLA_DRAIN_DURATION": f"{WAITS}s"}

    def test_without_clients_that_wrote_it_is_gone_at_once(self):
        """Neither a reader, nor who has closed its connection, is waited for."""
        seconds = []
        for node in (self.follower(), self.cluster.leader()):
            c = self.client(node)
            c.sql("CREATE TABLE IF NOT EXISTS t(x)")
            c.close()
            self.cluster.wait_converged(self.database)
            reader = self.client(node)
            reader.sql("SELECT * FROM t")
            reader.sql("SELECT * FROM flotilla_status")
            wait_for("the writer's session to end",
                     lambda: node.http("/status")[1]["clients"] <= 1)
            seconds.append(self.end(node))
            node.start()
            self.cluster.wait_healthy()
        harness.figure(f"a node without writers stops in {seconds[0]:.2f} s, "
                       f"the leader in {seconds[1]:.2f} s")
        suite.assert_deadline(max(seconds), WAITS)

    def test_it_goes_as_soon_as_its_last_writer_has_gone(self):
        node = self.follower()
        c = self.client(node)
        c.sql("CREATE TABLE t(x)")
        with harness.Timed() as t:
            node.process.send_signal(signal.SIGTERM)
            self.wait_phase(node, "grace")
            c.close()
            self.assertEqual(node.process.wait(30 * SLOWNESS), 0)
        suite.assert_deadline(t.seconds, WAITS)
        node.start()

    def test_a_second_signal_ends_it_at_once_and_nothing_is_lost(self):
        node = self.follower()
        c = self.client(node)
        c.sql("CREATE TABLE t(x)")
        c.sql("INSERT INTO t VALUES (1)")
        node.process.send_signal(signal.SIGTERM)
        self.wait_phase(node, "grace")
        suite.assert_deadline(self.end(node), WAITS)
        node.start()
        c.sql("INSERT INTO t VALUES (2)")
        self.cluster.assert_same_bytes(self, self.database)
        self.assertEqual(c.one("SELECT count(*) FROM t"), 2)

    def test_all_nodes_stop_together_without_waiting_for_each_other(self):
        for node in self.cluster:
            self.client(node).sql("CREATE TABLE IF NOT EXISTS t(x)")
        for node in self.cluster:
            self.client(node).sql("INSERT INTO t VALUES (1)")
        self.stop_all()

    def stop_all(self):
        with harness.Timed() as t:
            for node in self.cluster:
                node.process.send_signal(signal.SIGTERM)
            for node in self.cluster:
                self.assertEqual(node.process.wait(30 * SLOWNESS), 0)
        harness.figure(f"three nodes with writers stop together in {t.seconds:.2f} s")
        suite.assert_deadline(t.seconds, WAITS)
        self.cluster.start_all()

    def test_a_drained_node_stops_at_once(self):
        node = self.follower()
        self.client(node).sql("CREATE TABLE t(x)")
        self.drain(node, "?grace_ms=0&duration_ms=0")
        self.wait_phase(node, "drained")
        suite.assert_deadline(self.end(node), WAITS)
        node.start()


class TestCommand(DrainTest):
    by_hand = False

    def test_drain_and_off_wait_and_tell(self):
        node = self.follower()
        self.client(node).sql("CREATE TABLE t(x)")
        where = ("--dir", str(self.cluster.dir), "--node", str(node.id))
        done = self.cluster.cli("drain", *where)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertIn(f"node {node.id} is drained", done.stdout)
        self.assertIn("letting go", done.stderr)
        status = self.cluster.cli("status", "--dir", str(self.cluster.dir))
        self.assertRegex(status.stdout, r"lame duck \(drained\)")
        sync = self.cluster.cli("sync-status", "--dir", str(self.cluster.dir))
        self.assertIn("lame duck", sync.stdout)
        again = self.cluster.cli("drain", "--nodes", f"127.0.0.1:{node.http_port}", "-o", "json")
        self.assertEqual((again.returncode, json.loads(again.stdout)["phase"]), (0, "drained"))
        done = self.cluster.cli("drain", *where, "--off")
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertIn("is in service", done.stdout)
        self.assertEqual(self.cluster.cli("drain", "--dir", str(self.cluster.dir)).returncode, 2)
        self.assertEqual(self.cluster.cli("drain", *where[:3], "77").returncode, 3)


WAITERS = 1000


@suite.alone
class TestBuffer(DrainTest):
    env = {"FLOTILLA_MAX_CLIENTS": "3000", "FLOTILLA_BUFFER_SIZE": str(WAITERS)}

    def serve(self, clients, order):
        """Take each grant and give it back at once: when each came."""
        import selectors
        times = []
        with selectors.DefaultSelector() as s:
            for i, c in enumerate(clients):
                s.register(c.socket, selectors.EVENT_READ, i)
            deadline = time.monotonic() + 60 * SLOWNESS
            while len(times) < len(clients):
                self.assertLess(time.monotonic(), deadline, f"{len(times)} of {len(clients)} served")
                for key, _ in s.select(1):
                    c = clients[key.data]
                    c.received += c.socket.recv(65536)
                    while (m := c.take()) is not None:
                        self.assertEqual(m[0], GRANT, code_of(m))
                        c.release(struct.unpack_from("<Q", m[2])[0])
                        times.append(time.monotonic())
                        order.append(key.data)
        return times

    def waiting(self, node):
        return node.http("/status")[1]["buffer"]["waiting"]

    @suite.benchmark
    def test_a_thousand_wait_without_a_leader_in_order_and_are_served(self):
        """Two of three nodes are stopped for a while. Served within 50 ms more than
        it takes a thousand who wait for each other's locks; in the order in which
        they came; and the 1001st is refused at once."""
        node, leader = self.follower(), self.cluster.leader()
        others = [n for n in self.cluster if n is not node]
        c = self.client(node)
        c.sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)
        clients = self.raw_clients(node, WAITERS)
        usual, each = [], None
        rss = node.rss_bytes()  # they are connected, and have not asked yet
        for _ in range(3):
            holder, = self.raw_clients(node, 1)
            holder.lock(self.database, 5000)
            grant = holder.next()
            for x in clients:
                x.lock(self.database, 60000)
            wait_for("all to wait", lambda: self.waiting(node) == WAITERS)
            each = each or (node.rss_bytes() - rss) / WAITERS
            holder.release(struct.unpack_from("<Q", grant[2])[0])
            usual.append(spread(self.serve(clients, [])))
        stopped = [(n, n.pid()) for n in others]
        for _, pid in stopped:
            os.kill(pid, signal.SIGSTOP)
        wait_for("the leader to be missed", lambda: not node.ready() or
                 node.http("/status")[1]["leader"] is None, 15)
        for x in clients:
            x.lock(self.database, 60000)
        wait_for("all to wait", lambda: self.waiting(node) == WAITERS)
        one_more, = self.raw_clients(node, 1)
        with harness.Timed() as t:
            one_more.lock(self.database, 5000)
            refused = one_more.next()
        self.assertEqual(code_of(refused), BUFFER_FULL_CODE)
        self.assertIn(b"write buffer full", refused[2])
        suite.assert_deadline(t.seconds, 5)
        with harness.Timed() as t:
            self.assert_sql_fails([BUFFER_FULL], lambda: c.sql("INSERT INTO t VALUES (1)"))
        suite.assert_deadline(t.seconds, 4)  # of 5
        metrics = node.http("/metrics")[1]
        self.assertIn(f"\nflotilla_waiting {WAITERS}\n", metrics)
        self.assertGreaterEqual(int(re.search(r"\nflotilla_buffer_refused_total (\d+)", metrics)[1]), 2)
        self.assertRegex(metrics, r"\nflotilla_waited_longest_seconds \d+\.\d+\n")
        for _, pid in stopped:
            os.kill(pid, signal.SIGCONT)
        order = []
        times = self.serve(clients, order)
        self.assertEqual(order, sorted(order), "first come, first served")
        more = spread(times) - statistics.median(usual)
        harness.figure(f"{WAITERS} waiting requests served in {spread(times) * 1000:.0f} ms after "
                       f"an election-less period, {statistics.median(usual) * 1000:.0f} ms without "
                       f"({[round(u * 1000) for u in usual]}): {more * 1000:+.0f} ms; memory of "
                       f"the node {each:.0f} bytes each")
        self.assertEqual(self.waiting(node), 0)
        self.assertLess(each, 1280 * SLOWNESS)  # RSS comes in pages
        suite.speed(f"serving {WAITERS} waiters, more after an election than without", more, 5.0)
        c.sql("INSERT INTO t VALUES (1)")

    def test_deadlines_are_kept(self):
        """Waiting for a lock that does not come, and without a leader."""
        node = self.follower()
        self.client(node).sql("CREATE TABLE t(x)")
        holder, = self.raw_clients(self.cluster.leader(), 1)
        self.cluster.wait_converged(self.database)
        holder.lock(self.database, 5000)
        grant = holder.next()
        late = self.lateness(node)
        holder.release(struct.unpack_from("<Q", grant[2])[0])
        others = [n for n in self.cluster if n is not node]
        for n in others:
            os.kill(n.pid(), signal.SIGSTOP)
        wait_for("the leader to be missed", lambda: not node.ready(), 15)
        alone = self.lateness(node)
        for n in others:
            os.kill(n.pid(), signal.SIGCONT)
        for what, values in (("waiting for the lock", late), ("without a leader", alone)):
            values.sort()
            p99 = values[int(len(values) * 0.99) - 1]
            harness.figure(f"deadline {what}: {len(values)} waits end {values[0] * 1000:.1f} to "
                           f"{values[-1] * 1000:.1f} ms late, p99 {p99 * 1000:.1f} ms")
            self.assertGreaterEqual(values[0], -0.0015, "too early")
            # They are 10 ms apart: one that stands still for 300 ms makes 30 late.
            suite.assert_deadline(statistics.median(values), 0.25 * SLOWNESS)

    def lateness(self, node):
        clients = self.raw_clients(node, 100)
        late, lock = [], threading.Lock()

        def one(c, ms):
            began = time.monotonic()
            c.lock(self.database, ms)
            assert code_of(c.next(30)) == BUSY_CODE
            ended = time.monotonic()
            with lock:
                late.append(ended - began - ms / 1000)
        threads = [threading.Thread(target=one, args=(c, 300 + 10 * i))
                   for i, c in enumerate(clients)]
        for t in threads:
            t.start()
            time.sleep(0.002)
        for t in threads:
            t.join(60)
        self.assertEqual(len(late), len(clients))
        return late


def spread(times):
    """From the first to the last."""
    return max(times) - min(times)


if __name__ == "__main__":
    harness.main()
