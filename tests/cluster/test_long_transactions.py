#!/usr/bin/python3
"""A transaction that works keeps the write lock, however long it takes; one whose
client does nothing loses it to those who wait, after max-transaction-ms."""
import contextlib
import os
import signal
import socket
import struct
import time

import harness
import suite
from harness import wait_for
from test_guest import Guest
from test_verdict import wait_verdict

MAX_MS = 800
MAX = MAX_MS / 1000
# A client is watched for an eighth of the time at once, and a busy machine is late.
LATE = MAX / 4 + 1 * harness.SLOWNESS


RESULT, HELLO, WELCOME, LOCK, GRANT, CANCEL = 1, 2, 3, 6, 7, 8


class RawClient:
    """Speaks to the daemon as the extension does (lib/wire/wire.h), and works elsewhere."""

    def __init__(self, path):
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.settimeout(10 * harness.SLOWNESS)
        self.socket.connect(str(path))
        self.close = self.socket.close
        self.ask(HELLO, struct.pack("<I", 0) + self.text("raw"), WELCOME)
        self.receive(RESULT)  # what else this node understands

    def text(self, s):
        return struct.pack("<H", len(s)) + s.encode()

    def send(self, kind, body):
        self.socket.sendall(struct.pack("<IHHQ", len(body), kind, 1, 1) + body)

    def ask(self, kind, body, answer):
        self.send(kind, body)
        self.receive(answer)

    def receive(self, answer):
        length, got, _, _ = struct.unpack("<IHHQ", self.socket.recv(16, socket.MSG_WAITALL))
        self.socket.recv(length, socket.MSG_WAITALL)
        assert got == answer, got

    def lock(self, database):
        self.ask(LOCK, self.text(database) + struct.pack("<IB", 5000, 0), GRANT)


class TestLongTransactions(harness.ClusterTest):
    env = {**harness.PATIENT, "FLOTILLA_MAX_TRANSACTION_MS": str(MAX_MS)}

    def setUp(self):
        super().setUp()
        self.client(1).sql("CREATE TABLE t(who, n)")
        self.cluster.wait_converged(self.database)

    def clients_for(self, node):
        """One on that node, and one on each of the others."""
        others = [n for n in self.cluster if n is not node]
        return self.client(node, timeout=30.0), [self.client(n, timeout=30.0) for n in others]

    def lock(self):
        """What the leader says of the lock."""
        documents = self.cluster.leader().http("/status")[1]["databases"]
        return next(d for d in documents if d["name"] == self.database)

    def begin(self, holder):
        self.idle_since = time.monotonic()  # at the earliest
        holder.sql("BEGIN IMMEDIATE")
        holder.sql("INSERT INTO t VALUES ('holder', 0)")

    def work(self, holder):
        """Until SIGUSR1. What it changes fits SQLite's cache, so no frame tells of it."""
        with contextlib.suppress(PermissionError):  # who gets no processor looks idle
            os.setpriority(os.PRIO_PROCESS, holder.process.pid, -20)
        holder.send("read_loop", "main", "UPDATE t SET n = n + 1 WHERE who = 'holder'", 0)

    def end_work(self, holder):
        self.idle_since = time.monotonic()
        holder.kill(signal.SIGUSR1)
        times, errors, _ = holder.receive()
        self.assertEqual(errors, [])
        return times

    def queue(self, others):
        for o in others:
            o.send("sql", "main", "INSERT INTO t VALUES ('other', 0)", ())

    # ---- Work ----

    def works_for_long(self, node):
        holder, others = self.clients_for(node)
        impatient = self.client(node, timeout=0.1)
        self.begin(holder)
        self.work(holder)
        self.queue(others)
        held = wait_for("several times max-transaction-ms",
                        lambda: (d := self.lock())["lock_held_ms"] > 3 * MAX_MS and d)
        self.assertEqual((held["lock_holder"], held["lock_waiters"]), (node.id, len(others)))
        self.assertIn(f"event=long_transaction db={self.database} pid={holder.process.pid} ", node.log())
        self.assert_sql_fails([harness.BUSY], lambda: impatient.sql("INSERT INTO t VALUES (0, 0)"))
        self.assertIn("another transaction holds the write lock",
                      impatient.one("SELECT group_concat(last_error) FROM flotilla_client"))
        self.assertTrue(others[0].waiting(0) and others[1].waiting(0))
        for n in self.cluster:
            wait_verdict(n, "work_partly", 1, f"its process {holder.process.pid} holds the write lock")
        times = self.end_work(holder)
        holder.sql("COMMIT")
        for o in others:
            o.receive()
        self.cluster.assert_same_bytes(self, self.database)
        self.assertEqual(holder.sql("SELECT * FROM t"), [("holder", times), ("other", 0), ("other", 0)])
        wait_verdict(self.cluster.leader(), "work", 1)

    @suite.alone
    def test_work_on_the_leader(self):
        self.works_for_long(self.cluster.leader())

    @suite.alone
    def test_work_on_a_follower(self):
        self.works_for_long(self.cluster.followers()[0])

    @suite.alone
    def test_a_guest_claims_what_it_has(self):
        """Nobody sees what a client does that stands in for its daemon: it says so."""
        node = self.cluster.followers()[0]
        _, others = self.clients_for(node)
        node.kill()
        guest = Guest(node.dir)
        self.addCleanup(guest.close)
        self.assertEqual(guest("connect", 10000)["rc"], 0)
        self.assertEqual(guest("lock", self.database, 5000, 5000)["rc"], 0)
        self.queue(others)
        end = time.monotonic() + 1.5 * MAX
        while time.monotonic() < end:
            self.idle_since = time.monotonic()
            self.assertEqual(guest("claim", self.database, 100)["rc"], 0)
            self.assertTrue(others[0].waiting(MAX / 5))
        self.others_have_it_in_time(others)

    @suite.alone
    def test_a_client_that_cannot_be_seen_says_so(self):
        """CANCEL of nothing, which every daemon takes, will do."""
        node = self.cluster.followers()[0]
        _, others = self.clients_for(node)
        client = RawClient(node.dir / "flotilla.sock")
        self.addCleanup(client.close)
        client.lock(self.database)
        self.queue(others)
        end = time.monotonic() + 1.5 * MAX
        while time.monotonic() < end:
            self.idle_since = time.monotonic()
            client.send(CANCEL, struct.pack("<Q", 0))
            self.assertTrue(others[0].waiting(MAX / 10))
        self.others_have_it_in_time(others)

    # ---- Idleness ----

    def others_have_it_in_time(self, others):
        """Counted from when it begins to idle; and not before."""
        for o in others:
            o.receive()
        seconds = time.monotonic() - self.idle_since
        harness.figure(f"{self.database}: the others wrote after {seconds * 1000:.0f} ms, "
                       f"max-transaction-ms {MAX_MS}")
        self.assertGreater(seconds, 0.98 * MAX)
        suite.assert_deadline(seconds, MAX + LATE)

    def loses_it(self, node, idle):
        holder, others = self.clients_for(node)
        self.begin(holder)
        idle(holder)
        self.queue(others)
        self.others_have_it_in_time(others)
        holder.kill(signal.SIGCONT)
        self.assert_sql_fails([harness.BUSY_SNAPSHOT], lambda: holder.sql("COMMIT"))

    @suite.alone
    def test_stopped(self):
        self.loses_it(self.cluster.leader(), lambda holder: holder.kill(signal.SIGSTOP))

    @suite.alone
    def test_waiting_for_its_user(self):
        self.loses_it(self.cluster.followers()[0], lambda holder: None)

    @suite.alone
    def test_idle_after_long_work(self):
        def idle(holder):
            self.work(holder)
            wait_for("some work", lambda: self.lock()["lock_held_ms"] > 1.5 * MAX_MS)
            self.end_work(holder)
        self.loses_it(self.cluster.followers()[0], idle)


if __name__ == "__main__":
    harness.main()
