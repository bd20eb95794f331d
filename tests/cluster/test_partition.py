#!/usr/bin/python3
"""The network between nodes breaks: cuts of every shape, half-open connections,
latency. What was acknowledged stays, what was refused never appears, and healed
nodes are one cluster again. Lines "figure: …" are what was measured.

TEST_SEED: the order of the moving partition and its times (not what
the scheduler makes of them). FLOTILLA_PARTITION_SECONDS: how long it moves
(default 20)."""
import collections
import os
import random
import re
import signal
import socket
import statistics
import struct
import time
import unittest

import faultproxy
import harness
import suite
from harness import BUSY, BUSY_SNAPSHOT, UNKNOWN, SqlError, Timed, wait_for
from load import LoadClient, Ledger

SECONDS = float(os.environ.get("FLOTILLA_PARTITION_SECONDS", 12))

LOCKED = 6
PEER_SILENCE_S = 3  # daemon/members/peers.h


def figure(text):
    print(f"figure: {text}", flush=True)


# ---- The proxy itself ----------------------------------------------------------


def receive(s, n):
    """All n bytes; a socket with a timeout knows no MSG_WAITALL."""
    data = b""
    while len(data) < n and (more := s.recv(n - len(data))):
        data += more
    return data


class TestLeaderOfThePast(faultproxy.PartitionTest):

    def test_it_gives_nobody_the_lock_when_it_wakes(self):
        """It stood still while another was elected, and hears of nobody: a lock from it
        would be for a transaction that can only be lost."""
        self.client(1).sql("CREATE TABLE t(n)")
        self.cluster.wait_converged(self.database)
        for i in range(3):
            past = self.cluster.leader()
            others = [n for n in self.cluster if n is not past]
            c = self.client(past, timeout=20.0)
            self.assertEqual(c.one("SELECT count(*) FROM t"), i)
            past.kill(signal.SIGSTOP)
            for n in others:
                self.proxy.command("cut", past.id, n.id)
            c.send("sql", "main", "BEGIN IMMEDIATE", ())
            self.client(others[0], timeout=20.0).sql("INSERT INTO t VALUES (?)", i)
            past.kill(signal.SIGCONT)
            self.assertFalse(c.has_answer(0.4), "the lock was given")
            self.proxy.command("heal")
            c.receive(30)
            c.sql("COMMIT")
            self.cluster.wait_healthy()
            self.cluster.wait_converged(self.database)


class TestForgottenCommit(faultproxy.PartitionTest):

    def answered(self, node):
        """How many COMMITs."""
        return sum(map(int, re.findall(r"^flotilla_txn_total\{.*\} (\d+)$",
                                       node.http("/metrics")[1], re.M)))

    def test_it_is_not_refused(self):
        """The answer to a COMMIT is lost, and many transactions follow before the daemon
        can ask again: it is committed or unknown, but not refused. The client is stopped
        meanwhile, or it would ask the other nodes itself."""
        leader = self.cluster.leader()
        other = self.client(leader)
        other.sql("CREATE TABLE t(n)")
        node = self.cluster.followers()[0]
        c = self.client(node, timeout=20)
        for i in range(8):
            c.sql("BEGIN IMMEDIATE")
            c.sql("INSERT INTO t VALUES (?)", i)
            before = self.answered(node)
            self.proxy.command("cut-one-way", leader.id, node.id)
            c.send("sql", "main", "COMMIT", ())
            self.wait_rows(leader, 1, f"SELECT count(*) FROM t WHERE n = {i}")
            c.process.send_signal(signal.SIGSTOP)
            # Much, so that the daemon may ask before raft tells it the outcome.
            other.call("repeat", "main", "INSERT INTO t VALUES (randomblob(10000))", 300,
                       limit=120)
            self.proxy.command("heal")
            try:
                wait_for("the daemon's answer", lambda: self.answered(node) > before, 30)
            finally:
                c.process.send_signal(signal.SIGCONT)
            try:
                c.receive(30)
            except harness.SqlError as e:
                self.assertEqual(e.code, harness.UNKNOWN, str(e))
                wait_for("an end of the transaction", lambda: c.sql("SELECT 1"))
        self.assert_hit("dropped_bytes")


class TestProxy(unittest.TestCase):
    """Two nodes that are sockets of this test: 1 connects, 2 listens."""

    def setUp(self):
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.listener.settimeout(10)
        base = harness.free_base_port(1, 2)
        self.ports = {1: (base, base), 2: (base + 1, self.listener.getsockname()[1])}
        self.proxy = faultproxy.FaultProxy(harness.make_directory(), self.ports)
        self.sockets = [self.listener]

    def tearDown(self):
        for s in self.sockets:
            s.close()
        self.proxy.stop()

    def dial(self):
        s = socket.create_connection(("127.0.0.1", self.ports[2][0]), timeout=10)
        self.sockets.append(s)
        return s

    def connect(self):
        """(the connecting end, the accepted end), the handshake being through."""
        a = self.dial()
        a.sendall(struct.pack("<4sHBBII", b"FLOH", 1, 1, 0, 1, 2).ljust(128, b"\0"))
        b, _ = self.listener.accept()
        b.settimeout(10)
        self.sockets.append(b)
        self.assertEqual(len(receive(b, 128)), 128)
        return a, b

    def wait_hit(self, what, least):
        wait_for(f"{least} {what}", lambda: self.proxy.hits(what) >= least)

    def test_a_held_stream_goes_on_after_heal_without_a_gap(self):
        a, b = self.connect()
        data = random.Random(1).randbytes(100000)
        a.sendall(data[:1000])
        self.assertEqual(receive(b, 1000), data[:1000])
        self.proxy.command("cut", 1, 2)
        a.sendall(data[1000:])
        a.shutdown(socket.SHUT_WR)
        self.wait_hit("held_bytes", len(data) - 1000)
        b.settimeout(0.2)
        self.assertRaises(TimeoutError, b.recv, 1)
        self.proxy.command("heal")
        b.settimeout(10)
        self.assertEqual(receive(b, len(data)), data[1000:])
        self.assertEqual(b.recv(1), b"")

    def test_a_stream_that_lost_bytes_is_reset_by_heal_and_never_goes_on(self):
        """And meanwhile the other direction flows."""
        a, b = self.connect()
        self.proxy.command("cut-one-way", 1, 2)
        a.sendall(b"lost")
        self.wait_hit("dropped_bytes", 4)
        b.sendall(b"back")
        self.assertEqual(receive(a, 4), b"back")
        self.proxy.command("heal", 1, 2)
        a.settimeout(10)
        for s in (a, b):
            self.assertRaises(ConnectionResetError, s.recv, 1)
        self.assertEqual(self.proxy.hits("reset_by_heal"), 1)

    def test_half_open_resets_one_end_and_leaves_the_other_in_silence(self):
        a, b = self.connect()
        self.proxy.command("half-open", 1, 2)
        self.assertRaises(ConnectionResetError, a.recv, 1)
        b.sendall(b"anybody there?")
        self.wait_hit("half_open_bytes", 14)
        b.settimeout(0.2)
        self.assertRaises(TimeoutError, b.recv, 1)
        self.proxy.command("heal")
        b.settimeout(10)
        self.assertRaises(ConnectionResetError, b.recv, 1)

    def test_a_sender_is_not_read_while_the_receiver_does_not_take_it(self):
        """What the proxy holds is bounded; the rest is the kernel's."""
        a, b = self.connect()
        self.proxy.command("cut", 1, 2)
        a.settimeout(1)
        with self.assertRaises(TimeoutError):
            for _ in range(100):
                a.sendall(bytes(1 << 20))
        self.wait_hit("held_bytes", 200 << 10)
        held = self.proxy.hits("held_bytes")
        self.assertLess(held, 300 << 10)

    def test_latency_delays_and_slow_slows_in_order(self):
        a, b = self.connect()
        self.proxy.command("latency", 1, 2, 100, 50)
        data = bytes(range(200))
        with Timed() as t:
            for i in data:
                a.sendall(data[i:i + 1])
            self.assertEqual(receive(b, 200), data)
        self.assertGreater(t.seconds, 0.05)
        self.proxy.command("heal")
        self.proxy.command("slow", 1, 2, 100000)
        with Timed() as t:
            b.sendall(bytes(50000))
            receive(a, 50000)
        self.assertGreater(t.seconds, 0.4)
        for what, least in (("delayed_bytes", 200), ("slowed_bytes", 50000)):
            self.assertGreaterEqual(self.proxy.hits(what), least)

    def test_reset_and_refuse_hit_old_and_new_connections(self):
        a, b = self.connect()
        self.proxy.command("reset", 2, 1)
        for s in (a, b):
            self.assertRaises(ConnectionResetError, s.recv, 1)
        self.proxy.command("refuse", 1, 2)
        c = self.dial()
        c.sendall(struct.pack("<4sHBBII", b"FLOH", 1, 1, 0, 1, 2).ljust(128, b"\0"))
        self.assertRaises(ConnectionResetError, c.recv, 1)
        self.assertEqual((self.proxy.hits("reset_connections"),
                          self.proxy.hits("refused_connections")), (1, 1))

    def test_nothing_is_forwarded_before_a_whole_handshake(self):
        """Garbage is closed at once, a slow one after 5 s."""
        with Timed() as t:
            slow, garbage = self.dial(), self.dial()
            slow.sendall(b"FLOH")
            garbage.sendall(b"GET / HTTP/1.0\r\n".ljust(128))
            self.assertRaises(ConnectionResetError, garbage.recv, 1)
            self.assertRaises(ConnectionResetError, slow.recv, 1)
        self.assertGreater(t.seconds, 4)
        self.listener.settimeout(0.1)
        self.assertRaises(TimeoutError, self.listener.accept)
        self.assertEqual(self.proxy.stats()["strangers"], 2)

    def test_a_wrong_command_is_an_error_and_changes_nothing(self):
        for words in (["cut"], ["cut", 1], ["cut", 1, 1], ["cut", 1, 3], ["cut", 1, "x"],
                      ["bend", 1, 2], ["latency", 1, 2], ["cut", 1, 2, 3, 4, 5, 6]):
            with self.assertRaisesRegex(AssertionError, "error: "):
                self.proxy.command(*words)
        self.connect()
        self.assertEqual(self.proxy.hits("held_connections"), 0)


# ---- Helpers ---------------------------------------------------------------------


class PartitionTest(faultproxy.PartitionTest):

    def setUp(self):
        super().setUp()
        self.acked = set()
        self.refused = set()
        self.unknown = set()

    def create_table(self):
        """Without a unique index: a row that comes twice must be seen."""
        self.client(1).sql("CREATE TABLE t(v)")
        self.cluster.wait_converged(self.database)

    def write(self, client, value):
        client.sql("INSERT INTO t VALUES (?)", value)
        self.acked.add(value)

    def write_soon(self, client, value, seconds=10):
        """Try until one is acknowledged; how long that took. Attempts have
        values of their own, so that one of unknown outcome counts for itself."""
        attempts = iter(range(1 << 30))

        def attempt():
            row = f"{value}.{next(attempts)}"
            try:
                self.write(client, row)
                return True
            except SqlError as e:
                (self.unknown if e.code == UNKNOWN else self.refused).add(row)
                raise
        with Timed() as t:
            wait_for(f"a write of {value} to succeed", attempt, seconds)
        return t.seconds

    def refuse(self, client, value, timeout):
        """A write that must fail, certainly, and in time."""
        with Timed() as t:
            self.assert_sql_fails([BUSY], lambda: self.write(client, value))
        self.refused.add(value)
        suite.assert_deadline(t.seconds, timeout + 1 * harness.SLOWNESS)

    def check_rows(self):
        """All nodes equal; acknowledged rows once, refused ones never, nothing
        from nowhere."""
        self.cluster.assert_same_bytes(self, self.database)
        for node in self.cluster:
            found = collections.Counter(v for v, in self.plain(node).sql("SELECT v FROM t"))
            lost = self.acked - set(found)
            self.assertEqual(lost, set(), f"acknowledged, but not on node {node.id}")
            self.assertEqual(self.refused & set(found), set(), f"refused, but on node {node.id}")
            self.assertEqual([v for v, n in found.items() if n > 1], [], f"twice, node {node.id}")
            self.assertEqual(set(found) - self.acked - self.unknown, set(),
                             f"from nowhere, on node {node.id}")

    def wait_alone(self, node):
        wait_for(f"node {node.id} to see that it has no majority",
                 lambda: node.http("/readyz")[0] == 503)

    def ids(self, nodes):
        return [n.id for n in nodes]

    def heal(self):
        """Heal; how long until all nodes have what was committed meanwhile."""
        self.proxy.command("heal")
        with Timed() as t:
            self.cluster.wait_converged(self.database)
        self.cluster.wait_healthy()
        return t.seconds


# ---- 1: symmetric cuts -------------------------------------------------------------


class SymmetricCut(PartitionTest):

    def split(self, minority, watch=lambda: None):
        """Cut the minority off, and look at both sides, then at the whole."""
        majority = [n for n in self.cluster if n not in minority]
        name = f"{len(majority)}-{len(minority)}"
        self.create_table()
        clients = {n.id: self.client(n, timeout=10.0) for n in self.cluster}
        for i, c in clients.items():
            self.write_soon(c, f"before {i}")
        self.cluster.wait_converged(self.database)
        rows = len(self.acked)
        self.proxy.cut(self.ids(majority), self.ids(minority))
        seconds = self.write_soon(clients[majority[0].id], "majority")
        figure(f"{name}: first write on the majority after the cut: {seconds:.2f} s")
        suite.assert_deadline(seconds, 3 * harness.SLOWNESS)
        self.check_majority(majority, clients)
        for node in minority:
            self.check_minority(node, rows)
        watch()
        self.reunite(name, minority)

    def check_majority(self, majority, clients):
        for node in majority:
            self.write(clients[node.id], f"majority {node.id}")
        self.txid = int(clients[majority[-1].id].one("SELECT flotilla_position()").split(":")[0])
        for node in majority:
            self.assertEqual(clients[node.id].one("SELECT flotilla_wait(?, 2000)", self.txid), 1)

    def check_minority(self, node, rows):
        self.check_linearizable(node)
        self.wait_alone(node)
        c = self.client(node, timeout=0.5)
        self.refuse(c, f"minority {node.id}", 0.5)
        self.assert_sql_fails([LOCKED], lambda: c.one("SELECT count(*) FROM t"))
        c.sql("PRAGMA flotilla_read=local")
        self.assertEqual(c.one("SELECT count(*) FROM t"), rows)
        with Timed() as t:
            self.assertEqual(c.one("SELECT flotilla_wait(?, 300)", self.txid), 0)
        self.assertGreater(t.seconds, 0.25)
        suite.assert_deadline(t.seconds, 1 * harness.SLOWNESS)

    def check_linearizable(self, node):
        """It would miss what the majority has acknowledged by now."""
        reader = self.client(node, timeout=0.5)
        reader.sql("PRAGMA flotilla_read=linearizable")
        with Timed() as t:
            self.assert_sql_fails([BUSY, LOCKED], lambda: reader.one("SELECT count(*) FROM t"))
        figure(f"linearizable read on the minority: failed after {t.seconds:.2f} s of 0.5 s")
        suite.assert_deadline(t.seconds, 1.5 * harness.SLOWNESS)

    def reunite(self, name, minority):
        self.assert_hit("held_bytes", "held_connections")
        figure(f"{name}: all nodes equal {self.heal():.2f} s after healing")
        for node in minority:
            c = self.client(node)
            self.assertEqual(c.one("SELECT flotilla_wait(?, 5000)", self.txid), 1)
            self.write_soon(c, f"after {node.id}")
        self.check_rows()


class CutOff:

    @suite.alone
    def test_a_follower_is_cut_off(self):
        """And its leader says so within the silence that peers allow."""
        lost = self.cluster.followers()[0]
        def told_healthy(expected):
            return [f["health"] == "healthy" for f in self.cluster.sync_status()["followers"]
                    if f["id"] == lost.id] == [expected]
        def watch():
            with Timed() as t:
                wait_for("the leader to miss the follower", lambda: told_healthy(False))
            suite.assert_deadline(t.seconds, PEER_SILENCE_S + 1 * harness.SLOWNESS)
        wait_for("the follower to be healthy", lambda: told_healthy(True))
        self.split([lost], watch)

    @suite.alone
    def test_the_leader_is_cut_off(self):
        self.split([self.cluster.leader()])


class TestFiveNodes(SymmetricCut):

    nodes = 5

    @suite.alone
    def test_two_with_the_leader_are_cut_off(self):
        self.split([self.cluster.leader(), self.cluster.followers()[0]])


# ---- 2: a COMMIT under way on the wrong side ------------------------------------------


@suite.alone
class TestCommitUnderWay(PartitionTest):

    env = {"FLOTILLA_COMMIT_TIMEOUT": "2000"}

    def setUp(self):
        super().setUp()
        self.create_table()
        self.leader, self.others = self.cluster.leader(), self.cluster.followers()
        self.writer = self.client(self.leader, timeout=1.0)
        self.write_soon(self.writer, "before")

    def commit_into(self, fault):
        """COMMIT on the leader, the fault while it is under way; its answer
        must not be OK. Returns its token."""
        self.writer.sql("BEGIN IMMEDIATE")
        self.writer.sql("INSERT INTO t VALUES ('under way')")
        fault()
        with Timed() as t:
            e = self.assert_sql_fails([BUSY, BUSY_SNAPSHOT, UNKNOWN],
                                      lambda: self.writer.receive(30))
        figure(f"COMMIT under way: code {e.code} after {t.seconds:.2f} s")
        suite.assert_deadline(t.seconds, 3 * harness.SLOWNESS)
        return e.code, self.writer.one("SELECT flotilla_last_commit()")

    def resolve_everywhere(self, token, expected):
        for node in self.cluster:
            c = self.client(node)
            def known(c=c):
                return c.one("SELECT flotilla_committed(?)", token) is not None
            wait_for(f"node {node.id} to know the outcome", known)
            self.assertEqual(c.one("SELECT flotilla_committed(?)", token), expected)

    def test_nobody_else_has_it_and_the_majority_goes_on(self):
        """It ends as unknown, and is resolved as not committed."""
        def cut_while_its_records_are_on_the_wire():
            self.proxy.between("latency", [self.leader.id], self.ids(self.others), 3000)
            self.writer.send("sql", "main", "COMMIT", ())
            delayed = self.hits("delayed_bytes")
            wait_for("its records to be on the wire",
                     lambda: self.hits("delayed_bytes") > delayed + 200)
            self.proxy.cut([self.leader.id], self.ids(self.others))
        code, token = self.commit_into(cut_while_its_records_are_on_the_wire)
        self.assertEqual(code, UNKNOWN)
        self.assertIsNone(self.writer.one("SELECT flotilla_committed(?)", token))
        self.write_soon(self.client(self.others[0], timeout=1.0), "majority")
        self.assert_hit("held_bytes", "delayed_bytes")
        self.refused.add("under way")
        self.heal()
        self.resolve_everywhere(token, 0)
        self.check_rows()

    def test_healed_in_time_it_is_refused_if_the_majority_went_on(self):
        """The proposal is sent again, and does not extend the chain any more;
        unknown, if that was too late."""
        def cut_and_heal():
            self.proxy.between("latency", [self.leader.id], self.ids(self.others), 3000)
            self.writer.send("sql", "main", "COMMIT", ())
            self.proxy.cut([self.leader.id], self.ids(self.others))
            self.write_soon(self.client(self.others[0], timeout=1.0), "majority")
            self.proxy.command("heal")
        _, token = self.commit_into(cut_and_heal)
        self.assert_hit("held_bytes")
        self.refused.add("under way")
        self.resolve_everywhere(token, 0)
        self.check_rows()

    def test_the_majority_has_it_and_the_leader_does_not_hear(self):
        """It ends as unknown, and is resolved as committed."""
        def deafen():
            self.proxy.between("cut-one-way", self.ids(self.others), [self.leader.id])
            self.writer.send("sql", "main", "COMMIT", ())
        code, token = self.commit_into(deafen)
        self.assertEqual(code, UNKNOWN)
        self.cluster.leader_among(self.ids(self.others))
        self.assert_hit("dropped_bytes")
        self.acked.add("under way")
        self.heal()
        self.resolve_everywhere(token, 1)
        self.check_rows()


# ---- 3 and 4: one way, and half-open -----------------------------------------------


class OneWay:

    lasts = PEER_SILENCE_S + 0.4  # so that links are given up and made anew, too

    def one_way(self, choose):
        """choose(leader, followers) → (from, to, nodes that must go on)."""
        self.create_table()
        leader = self.cluster.leader()
        followers = [n for n in self.cluster if n is not leader]
        clients = {n.id: self.client(n, timeout=1.0) for n in self.cluster}
        self.write_soon(clients[1], "before")
        source, target, working = choose(leader, followers)
        self.proxy.between("cut-one-way", self.ids(source), self.ids(target))
        longest, end = 0, time.monotonic() + self.lasts
        while time.monotonic() < end:
            for node in working:
                seconds = self.write_soon(clients[node.id], f"{time.monotonic()} {node.id}")
                longest = max(longest, seconds)
            time.sleep(0.02)  # the pace of the writers, nothing is waited for
        figure(f"{self.database}: longest wait for a write {longest:.2f} s")
        self.assert_hit("dropped_bytes", "dropped_connections")
        figure(f"{self.database}: all nodes equal {self.heal():.2f} s after healing")
        for node in self.cluster:
            self.write_soon(clients[node.id], f"after {node.id}")
        self.check_rows()

    def test_a_follower_does_not_hear_the_leader(self):
        self.one_way(lambda l, f: ([l], [f[0]], [l, f[1]]))

    def test_the_leader_does_not_hear_a_follower(self):
        self.one_way(lambda l, f: ([f[0]], [l], [l, f[1]]))

    def test_the_node_that_reaches_both_takes_over(self):
        self.create_table()
        leader, (cut, third) = self.cluster.leader(), self.cluster.followers()
        client = self.client(cut, timeout=1.0)
        self.proxy.between("cut-one-way", [leader.id], [cut.id])
        seconds = self.write_soon(client, "during", 30)
        figure(f"{self.database}: the node without a link wrote after {seconds:.2f} s")
        self.assertIs(self.cluster.leader(), third)
        self.heal()
        self.check_rows()

    def test_the_leader_hears_but_is_not_heard(self):
        self.one_way(lambda l, f: ([l], f, f))

    def test_the_leader_is_heard_but_does_not_hear(self):
        self.one_way(lambda l, f: (f, [l], f))


class HalfOpen:

    def vanish(self, gone, left, working):
        """gone loses its connections with left, which is not told."""
        self.create_table()
        clients = {n.id: self.client(n, timeout=1.0) for n in self.cluster}
        self.write_soon(clients[1], "before")
        heard = len(left.log())
        self.proxy.command("half-open", gone.id, left.id)
        with Timed() as t:
            wait_for("the silence to be noticed",
                     lambda: f"peer_lost peer={gone.id} " in left.log()[heard:])
        figure(f"{self.database}: node {left.id} noticed after {t.seconds:.2f} s")
        self.assertGreater(t.seconds, PEER_SILENCE_S - 0.5)
        suite.assert_deadline(t.seconds, PEER_SILENCE_S + 1 * harness.SLOWNESS)
        for node in working:
            self.write_soon(clients[node.id], f"during {node.id}")
        self.assert_hit("half_open_connections", "half_open_bytes", "held_connections")
        heard = len(left.log())
        self.proxy.command("heal")
        wait_for("the link to be made anew",
                 lambda: f"peer_connected peer={gone.id} " in left.log()[heard:])
        figure(f"{self.database}: all nodes equal {self.heal():.2f} s after the link")
        for node in self.cluster:
            self.write_soon(clients[node.id], f"after {node.id}")
        self.check_rows()

    @suite.alone
    def test_a_follower_vanishes_from_its_leader(self):
        leader, (gone, third) = self.cluster.leader(), self.cluster.followers()
        self.vanish(gone, leader, [leader, third])

    @suite.alone
    def test_a_leader_vanishes_from_a_follower(self):
        leader, (left, third) = self.cluster.leader(), self.cluster.followers()
        self.vanish(leader, left, [third])


# ---- 5: far away, and thin ---------------------------------------------------------


class TestSlowLinks(PartitionTest):
    env = {"FLOTILLA_ELECTION": "1000", "FLOTILLA_HEARTBEAT": "100"}

    def measure(self, rule, *numbers, size):
        """Writes under the rule; the leader stays the leader. Returns their
        times in ms."""
        self.create_table()
        clients = {n.id: self.client(n) for n in self.cluster}
        self.write_soon(clients[1], "before")
        leader, term = self.cluster.leader(), self.cluster.term()
        all_ids = self.ids(self.cluster)
        for a in all_ids:
            self.proxy.between(rule, [a], [b for b in all_ids if b > a], *numbers)
        all_times = []
        for node in (leader, self.cluster.followers()[0]):
            times = [self.time_write(clients[node.id], size) for _ in range(4)]
            figure(f"{rule} {numbers}, {size} bytes on a "
                   f"{'leader' if node is leader else 'follower'}: "
                   f"p50 {statistics.median(times):.0f} ms, max {max(times):.0f} ms")
            all_times += times
        self.assertEqual((self.cluster.leader(), self.cluster.term()), (leader, term))
        return all_times

    def time_write(self, client, size):
        with Timed() as t:
            self.write(client, os.urandom(size))
        return t.seconds * 1000

    def test_latency_of_a_tenth_of_an_election_changes_no_leader(self):
        times = self.measure("latency", 100, 40, size=100)
        self.assert_hit("delayed_bytes")
        self.assertGreater(min(times), 120)  # at least one way there and back
        self.heal()
        self.check_rows()

    def test_a_slow_link_carries_an_entry_once(self):
        """One takes 400 ms, four heartbeats: sent again with each of them, it
        would fill the link with copies until nothing is committed any more."""
        times = self.measure("slow", 1000000, size=400000)
        sent = self.hits("slowed_bytes")
        # To two followers; those of a follower to the leader before.
        payload = 400000 * (4 * 2 + 4 * 3)
        figure(f"slow: {sent / payload:.2f} bytes sent per byte that was needed")
        self.assertGreater(min(times), 360)
        self.assertLess(sent, 1.5 * payload)
        self.heal()
        self.check_rows()

    def test_a_full_link_puts_no_log_in_doubt(self):
        """Raft's own connections overtake what the leader says of itself behind a large
        transaction: a follower seems to have more than was ever committed."""
        self.create_table()
        leader, (follower, _) = self.cluster.leader(), self.cluster.followers()
        client = self.client(leader)
        large = self.client(leader, f"{self.database}-2")
        large.sql("CREATE TABLE t(v)")
        self.proxy.between("slow", [leader.id], [follower.id], 1000000)
        large.sql("""INSERT INTO t WITH i(n) AS (
            VALUES (1) UNION ALL SELECT n + 1 FROM i LIMIT 2500) SELECT randomblob(4000) FROM i""")
        for n in range(100):  # it is still on its way
            self.write(client, n)
            time.sleep(0.03)
        self.heal()
        self.assertNotIn("log_disowned", follower.log())
        self.check_rows()


class TestThreeNodes(CutOff, OneWay, HalfOpen, SymmetricCut):
    """All of these on one cluster, which has to be as new after each."""


# ---- 6: a partition that moves -----------------------------------------------------


class Mover:
    """One fault after the other, healed in between; a shuffled deck, so that each
    kind comes up."""

    def __init__(self, proxy, ids, rng):
        self.proxy, self.ids, self.rng = proxy, ids, rng
        self.kinds = {
            "isolate": self.isolate, "one way": self.one_way, "half-open": self.half_open,
            "one link": self.one_link, "reset": self.reset, "latency": self.latency}
        self.deck = []
        self.fired = collections.Counter()

    def run(self, end):
        while time.monotonic() < end:
            if not self.deck:
                self.deck = [*self.kinds, "isolate", "isolate"]
                self.rng.shuffle(self.deck)
            kind = self.deck.pop()
            self.kinds[kind]()
            self.fired[kind] += 1
            # Not a wait for an event: the random time is what is injected.
            time.sleep(self.rng.uniform(0.3, 0.8))
            if self.rng.random() < 0.6:  # else the faults add up
                self.proxy.command("heal")
        self.proxy.command("heal")

    def one_and_others(self):
        one = self.rng.choice(self.ids)
        return [one], [i for i in self.ids if i != one]

    def isolate(self):
        self.proxy.cut(*self.one_and_others())

    def one_way(self):
        sides = list(self.one_and_others())
        self.rng.shuffle(sides)
        self.proxy.between("cut-one-way", *sides)

    def half_open(self):
        self.proxy.command("half-open", *self.rng.sample(self.ids, 2))

    def one_link(self):
        self.proxy.command("cut", *self.rng.sample(self.ids, 2))

    def reset(self):
        self.proxy.between("reset", *self.one_and_others())

    def latency(self):
        self.proxy.between("latency", *self.one_and_others(), 100, 80)


class ImpatientClient(LoadClient):
    """Gives up so soon that faults show as refused and unknown."""

    timeout = 0.4


@suite.extra
class TestMovingPartition(faultproxy.PartitionTest):

    env = {"FLOTILLA_COMMIT_TIMEOUT": "300"}

    def test_every_acknowledged_row_survives_exactly_once(self):
        replay = (f"TEST_SEED={suite.SEED} FLOTILLA_PARTITION_SECONDS={SECONDS:g} "
                  f"{__file__} TestMovingPartition")
        print(f"seed {suite.SEED}; again: {replay}", flush=True)
        try:
            self.move()
        finally:
            print(f"seed {suite.SEED}; again: {replay}", flush=True)

    def move(self):
        c = self.client(1, database="app")
        # No unique index: a row that comes twice must be seen. Repeated, for a slow
        # disk alone may outlast the commit timeout.
        for sql in ("CREATE TABLE IF NOT EXISTS load(client, number, b)",
                    "CREATE TABLE IF NOT EXISTS counter AS SELECT 0 AS n"):
            wait_for("a table", lambda sql=sql: c.sql(sql) == [])
        self.cluster.wait_converged()
        ledger, end = Ledger(), time.monotonic() + SECONDS
        clients = [ImpatientClient(n, ledger, end) for n in self.cluster]
        mover = Mover(self.proxy, sorted(self.cluster.nodes), random.Random(suite.SEED))
        for t in clients:
            t.start()
        mover.run(end)
        for t in clients:
            t.join(60 * harness.SLOWNESS)
        figure(f"moving: {len(ledger.committed)} committed, {len(ledger.refused)} refused, "
               f"{len(ledger.unknown)} unknown, {ledger.resolved} resolved; {dict(ledger.codes)}")
        figure(f"moving: {dict(mover.fired)}")
        self.assertEqual([t.error for t in clients if t.error or t.is_alive()], [])
        self.cluster.wait_healthy()
        self.check(ledger, mover)

    def check(self, ledger, mover):
        self.assertEqual(set(mover.kinds) - set(mover.fired), set(), "never fired")
        self.assert_hit("held_bytes", "dropped_bytes", "half_open_connections",
                        "reset_connections", "delayed_bytes", "reset_by_heal")
        self.assertGreater(len(ledger.committed), 20)
        self.cluster.assert_same_bytes(self, "app")
        for node in self.cluster:
            reader = self.plain(node, "app")
            found = collections.Counter(reader.sql("SELECT client, number FROM load"))
            self.assertEqual([r for r, n in found.items() if n > 1], [], f"twice, {node.id}")
            found = set(found)
            self.assertEqual(ledger.committed - found, set(), f"lost on node {node.id}")
            self.assertEqual(ledger.refused & found, set(), f"refused, but on node {node.id}")
            self.assertEqual(found - ledger.committed - ledger.unknown, set(),
                             f"from nowhere, on node {node.id}")
            # Transactions are whole, and not repeated.
            self.assertEqual(reader.one("SELECT count(*) FROM load WHERE number % 3 = 0"),
                             reader.one("SELECT n FROM counter"), f"node {node.id}")


if __name__ == "__main__":
    harness.main()
