#!/usr/bin/python3
"""A client whose daemon is away writes through another node, on its own files: what it
may do there, what it leaves behind, and what it must not."""
import pathlib
import signal
import statistics
import time

import harness
import suite
from harness import BUSY, BUSY_SNAPSHOT, wait_for


class SwapTest(harness.ClusterTest):

    def setUp(self):
        super().setUp()
        self.node = self.cluster.followers()[0]
        self.others = [n for n in self.cluster if n is not self.node]
        self.c = self.client(self.node, timeout=10.0)
        self.c.sql("CREATE TABLE t(n INTEGER PRIMARY KEY, b)")
        self.cluster.wait_converged(self.database)

    def take_away(self):
        self.node.kill(signal.SIGKILL)

    def bring_back(self):
        """The daemon takes over where its clients left, without a resync."""
        self.node.start()
        self.cluster.wait_healthy()
        self.cluster.assert_same_bytes(self, self.database)
        resyncs = self.node.http("/_raft/resync_stats")[1]["last"]
        self.assertEqual([r["reason"] for r in resyncs if r["database"] == self.database], [])

    def write_much(self, c):
        """6000 rows, 6 MB: more than a few times is more than a leader remembers."""
        c.sql("WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE "
              "i < 6000) INSERT INTO t(b) SELECT randomblob(1000) FROM n", limit=60)

    def swapped(self, c=None):
        return (c or self.c).sql("SELECT swapped, swaps, swapped_writes FROM flotilla_client")[0]


class TestAlone(SwapTest):

    def test_ordinary_transactions(self):
        """What SQLite does, it does; nobody else is disturbed."""
        self.take_away()
        c = self.c
        c.sql("INSERT INTO t VALUES (1, 'one')")
        c.sql("BEGIN")
        c.sql("INSERT INTO t VALUES (2, 'two')")
        c.sql("SAVEPOINT s")
        c.sql("INSERT INTO t VALUES (3, 'three')")
        c.sql("ROLLBACK TO s")
        c.sql("COMMIT")
        c.sql("BEGIN")
        c.sql("DELETE FROM t")
        c.sql("ROLLBACK")
        c.sql("CREATE INDEX i ON t(b)")
        c.sql("VACUUM")
        self.assertEqual(c.sql("SELECT n, b FROM t"), [(1, "one"), (2, "two")])
        self.assertEqual(self.swapped(), (1, 1, 4))
        self.client(self.others[0]).sql("INSERT INTO t VALUES (4, 'four')")
        c.sql("INSERT INTO t VALUES (5, 'five')")
        self.assertEqual([n for n, in c.sql("SELECT n FROM t")], [1, 2, 4, 5])
        self.bring_back()
        c.sql("INSERT INTO t VALUES (6, 'six')")
        self.assertEqual(self.swapped()[0], 0)

    def test_reads_at_every_level(self):
        self.take_away()
        other = self.client(self.others[0])
        self.c.sql("PRAGMA flotilla_read = linearizable")
        for n in range(1, 20):
            other.sql("INSERT INTO t(b) VALUES (0)")
            self.assertEqual(self.c.one("SELECT count(*) FROM t"), n)
        self.c.sql("PRAGMA flotilla_read = local")
        other.sql("INSERT INTO t(b) VALUES (0)")
        token = other.one("SELECT flotilla_last_commit()")
        self.assertEqual(self.c.one("SELECT flotilla_wait(?)", int(token.split(":")[0])), 1)
        self.assertEqual(self.c.one("SELECT count(*) FROM t"), 20)
        self.assertEqual(self.c.one("SELECT flotilla_committed(?)", token), 1)
        self.assertEqual(self.c.one("SELECT flotilla_wait(?, 200)",
                                    int(token.split(":")[0]) + 1), 0)
        self.bring_back()

    def test_two_clients_of_a_directory_exclude_each_other(self):
        self.take_away()
        other = self.client(self.node, timeout=0.3)
        self.c.sql("BEGIN IMMEDIATE")
        self.c.sql("INSERT INTO t VALUES (1, 1)")
        self.assert_sql_fails([BUSY], lambda: other.sql("INSERT INTO t VALUES (2, 2)"))
        self.assertEqual(other.one("SELECT count(*) FROM t"), 0)
        self.c.sql("COMMIT")
        other.sql("PRAGMA busy_timeout = 10000")
        other.sql("INSERT INTO t VALUES (2, 2)")
        self.bring_back()

    def test_one_that_never_pauses_keeps_nobody_waiting(self):
        """Who waits for the files is next, or soon."""
        self.take_away()
        greedy, *patient = [self.client(self.node, timeout=10.0) for _ in range(3)]
        for c in (greedy, *patient):
            pause_ms = 0 if c is greedy else 20
            c.send("write_loop", "main", "INSERT INTO t(b) VALUES (?)", 1 << 20, 1,
                   pause_ms, pause_ms)
        time.sleep(3)  # of load
        for c in (greedy, *patient):
            c.kill(signal.SIGUSR1)
        done = greedy.receive(30)
        passed = [sum(begun < b and e < ended for _, _, b, e in done)
                  for c in patient for _, _, begun, ended in c.receive(30)]
        harness.figure(f"{len(done)} writes of one that never pauses; {len(passed)} of others, "
                       f"passed by {max(passed)} of its at most")
        # One that the machine lets wait is passed more often; one that is kept out, always.
        self.assertLess(statistics.mean(passed), 5)
        self.bring_back()

    def test_far_behind_it_is_brought_level_by_pages(self):
        """More than the leader remembers was written meanwhile."""
        self.take_away()
        other = self.client(self.others[0])
        for _ in range(5):
            self.write_much(other)
        self.c.sql("INSERT INTO t(b) VALUES ('mine')")
        self.assertEqual(self.c.one("SELECT count(*) FROM t"), 30001)
        self.bring_back()

    def test_far_behind_a_linearizable_read_is_still_confirmed(self):
        """The leader's pages may be behind what a majority has: they are not enough."""
        self.take_away()
        other = self.client(self.others[0])
        for i in range(6):
            self.write_much(other)
            other.sql("INSERT INTO t(b) VALUES ('last')")
            with harness.Client(self.node.db(self.database), timeout=20) as reader:
                reader.sql("PRAGMA flotilla_read = linearizable")
                self.assertEqual(reader.one("SELECT count(*) FROM t", limit=60), 6001 * (i + 1))
        self.bring_back()

    def test_what_another_program_wrote_is_undone(self):
        self.take_away()
        with harness.Client(self.node.db(self.database), extension=False) as plain:
            plain.sql("INSERT INTO t(b) VALUES ('foreign')")
        self.c.sql("INSERT INTO t(b) VALUES ('mine')")
        self.assertEqual(self.c.sql("SELECT b FROM t"), [("mine",)])
        self.node.start()
        self.cluster.wait_healthy()
        self.cluster.assert_same_bytes(self, self.database)

    def test_the_wal_stays_short(self):
        self.take_away()
        for _ in range(40):
            self.c.sql("INSERT INTO t(b) VALUES (zeroblob(1000000))")
            self.c.sql("DELETE FROM t")
        wal = pathlib.Path(str(self.node.db(self.database)) + "-wal")
        self.assertLess(wal.stat().st_size, 48 << 20)  # of 80 written
        self.bring_back()

    @suite.alone
    def test_a_client_that_dies_leaves_nothing_locked(self):
        self.take_away()
        victim = self.client(self.node)
        victim.sql("BEGIN IMMEDIATE")
        victim.sql("INSERT INTO t VALUES (1, 1)")
        victim.kill(signal.SIGKILL)
        with harness.Timed() as t:
            self.c.sql("INSERT INTO t VALUES (2, 2)")
        suite.assert_deadline(t.seconds, 8)  # max-transaction-ms is 10 s
        self.assertEqual(self.c.sql("SELECT n FROM t"), [(2,)])
        self.bring_back()


class TestInTheMiddle(SwapTest):

    def test_a_transaction_survives_its_daemon(self):
        """Begun with it, committed without it, though others wait for the lock."""
        for n in range(1, 6):
            self.c.sql("BEGIN IMMEDIATE")
            self.c.sql("INSERT INTO t VALUES (?, 'survives')", n)
            self.take_away()
            self.c.sql("COMMIT")
            self.assertEqual(self.c.one("SELECT count(*) FROM t"), n)
            self.bring_back()

    def test_a_transaction_that_others_overtook_is_refused(self):
        """Held longer than the leader keeps the lock for a claim, and somebody else has
        written since: certainly not committed."""
        self.c.sql("BEGIN IMMEDIATE")
        self.c.sql("INSERT INTO t VALUES (1, 'late')")
        self.take_away()
        self.client(self.others[0], timeout=10).sql("INSERT INTO t VALUES (2, 'first')")
        self.assert_sql_fails([BUSY_SNAPSHOT], lambda: self.c.sql("COMMIT"))
        self.c.sql("INSERT INTO t VALUES (3, 'again')")
        self.assertEqual(self.c.sql("SELECT n FROM t"), [(2,), (3,)])
        self.bring_back()

    def test_killed_during_commit(self):
        """Whatever the daemon had done when it died: once, and acknowledged."""
        c = self.client(self.node, timeout=10.0)
        for n in range(1, 16):
            c.send("sql", "main", f"INSERT INTO t VALUES ({n}, zeroblob(500000))", ())
            time.sleep(0.0007 * n)
            self.take_away()
            c.receive(30)
            self.assertEqual(c.one("SELECT count(*) FROM t"), n)
            self.node.start()
            self.cluster.wait_healthy()
        self.cluster.assert_same_bytes(self, self.database)


class TestHangingLeader(SwapTest):
    """The daemon does not answer, and keeps the files; it leads."""

    def setUp(self):
        super().setUp()
        self.node = self.cluster.leader()
        self.others = [n for n in self.cluster if n is not self.node]
        self.c = self.client(self.node, timeout=10.0)
        self.addCleanup(self.wake)

    def wake(self):
        self.node.kill(signal.SIGCONT)

    def assert_all_well(self, rows):
        self.wake()
        self.cluster.wait_healthy()
        for node in self.cluster:
            self.wait_rows(node, rows)
        self.cluster.assert_same_bytes(self, self.database)
        resyncs = self.node.http("/_raft/resync_stats")[1]["last"]
        self.assertEqual([r["reason"] for r in resyncs if r["database"] == self.database], [])

    def test_a_transaction_is_committed_beside_it(self):
        """Acknowledged, seen here and elsewhere, while it still hangs."""
        self.c.sql("PRAGMA flotilla_read=local")  # a fresh read waits for the daemon
        self.c.sql("BEGIN IMMEDIATE")
        self.c.sql("INSERT INTO t VALUES (1, zeroblob(300000))")
        self.node.kill(signal.SIGSTOP)
        with harness.Timed() as t:
            self.c.sql("COMMIT")
        harness.figure(f"committed beside a leader that hangs after {t.seconds:.2f} s")
        self.assertEqual(self.c.one("SELECT count(*) FROM t"), 1)
        other = self.client(self.others[0], timeout=10.0)
        other.sql("INSERT INTO t VALUES (2, 2)")
        self.assertEqual(other.sql("SELECT n FROM t"), [(1,), (2,)])
        self.assert_all_well(2)
        self.c.sql("INSERT INTO t VALUES (3, 3)")

    def test_it_dies_instead_of_waking(self):
        """Nobody has noted the position that was committed beside it: whoever opens the
        files next finds it, a client that stands in or the next daemon."""
        for n, stands_in in ((1, True), (3, False)):
            self.node = self.cluster.leader()
            c = self.client(self.node, timeout=10.0)
            c.sql("BEGIN IMMEDIATE")
            c.sql("INSERT INTO t VALUES (?, zeroblob(30000))", n)
            self.node.kill(signal.SIGSTOP)
            c.sql("COMMIT")
            self.node.kill(signal.SIGKILL)
            other = next(i for i in self.cluster if i is not self.node)
            self.client(other, timeout=10.0).sql("INSERT INTO t VALUES (?, 1)", n + 20)
            if stands_in:
                c.sql("INSERT INTO t VALUES (?, 2)", n + 1)
            self.node.start()
            c.sql("INSERT INTO t VALUES (?, 3)", n + 10)
            self.cluster.wait_healthy()
            self.cluster.assert_same_bytes(self, self.database)
            self.assertEqual(list(self.node.dir.glob("*.kept-*")), [], "taken for somebody else's")
        self.assertEqual(c.sql("SELECT n FROM t"), [(1,), (2,), (3,), (11,), (13,), (21,), (23,)])

    def test_stopped_anywhere_in_a_commit(self):
        """Whatever it had done: once, and acknowledged before it wakes."""
        for n in range(1, 7):
            self.node = self.cluster.leader()
            c = self.client(self.node, timeout=10.0, read="local")
            c.sql("BEGIN IMMEDIATE")
            c.sql("INSERT INTO t VALUES (?, zeroblob(400000))", n)
            c.send("sql", "main", "COMMIT", ())
            time.sleep(0.0005 * n)
            self.node.kill(signal.SIGSTOP)
            c.receive(30)
            self.assertEqual(c.one("SELECT count(*) FROM t"), n)
            self.assert_all_well(n)

    def test_who_asks_a_leader_of_the_past_is_not_refused(self):
        """When it wakes it finds requests before it hears that others have written."""
        for n in range(5):
            self.node = self.cluster.leader()
            others = [i for i in self.cluster if i is not self.node]
            local = [self.client(self.node, timeout=20.0) for _ in range(3)]
            for i, c in enumerate(local):
                c.sql("SELECT count(*) FROM t")  # connects
            self.node.kill(signal.SIGSTOP)
            for i, c in enumerate(local):
                c.send("sql", "main", f"INSERT INTO t VALUES ({100 * n + i}, 1)", ())
            self.client(others[0], timeout=20.0).sql("INSERT INTO t VALUES (?, 2)", 100 * n + 50)
            self.wake()
            for c in local:
                c.receive(30)
            self.assert_all_well(4 * (n + 1))


class TestLongHang(TestHangingLeader):
    """The same when the daemon gives up what it had proposed as soon as it wakes."""
    commit_timeout = 1.5  # longer than a slow disk makes an ordinary commit
    env = {"FLOTILLA_COMMIT_TIMEOUT": f"{commit_timeout * 1000:.0f}"}

    def wake(self):
        status = pathlib.Path(f"/proc/{self.node.pid()}/status").read_text()
        if "State:\tT" in status:
            # Not a wait for an event: the hang itself.
            time.sleep(self.commit_timeout)
        super().wake()

    def test_its_proposal_is_committed_by_the_next_leader(self):
        """The client hears so from that one, and publishes what its daemon, which wakes
        later, does not know to be committed."""
        for n in range(1, 5):
            self.node = self.cluster.leader()
            c = self.client(self.node, timeout=10.0)
            c.sql("BEGIN IMMEDIATE")
            c.sql("INSERT INTO t VALUES (?, zeroblob(30000))", n)
            others = [i for i in self.cluster if i is not self.node]
            for i in others:
                i.kill(signal.SIGSTOP)
            c.send("sql", "main", "COMMIT", ())
            time.sleep(0.05)
            self.node.kill(signal.SIGSTOP)
            for i in others:
                i.kill(signal.SIGCONT)
            c.receive(30)
            self.assert_all_well(n)


class TestHangingFollower(SwapTest):
    """Its daemon does not answer, and keeps files and connections."""

    def setUp(self):
        super().setUp()
        self.other = self.client(self.others[0], timeout=20.0)
        self.addCleanup(self.node.kill, signal.SIGCONT)

    def hang_in_a_transaction(self):
        self.c.sql("BEGIN IMMEDIATE")
        self.c.sql("INSERT INTO t VALUES (1, 1)")
        self.node.kill(signal.SIGSTOP)

    def wake(self):
        self.node.kill(signal.SIGCONT)
        self.cluster.wait_healthy()
        self.cluster.assert_same_bytes(self, self.database)

    def test_its_clients_transaction_is_committed_beside_it(self):
        self.hang_in_a_transaction()
        with harness.Timed() as t:
            self.c.sql("COMMIT")
        harness.figure(f"committed beside a follower that hangs after {t.seconds:.2f} s")
        self.other.sql("INSERT INTO t VALUES (2, 2)")
        self.assertEqual(self.other.sql("SELECT n FROM t"), [(1,), (2,)])
        self.wake()

    @suite.alone
    def test_who_waits_for_its_lock_does_not_wait_for_its_connections_to_end(self):
        """These are given up after 3 s."""
        self.hang_in_a_transaction()
        with harness.Timed() as t:
            self.other.sql("INSERT INTO t VALUES (2, 2)")
        harness.figure(f"a follower hung with the write lock: the next write took {t.seconds:.2f} s")
        suite.assert_deadline(t.seconds, 2.5 * harness.SLOWNESS)
        self.node.kill(signal.SIGCONT)
        self.assert_sql_fails([BUSY_SNAPSHOT], lambda: self.c.sql("COMMIT"))
        self.wake()


class TestComingBack(SwapTest):

    def test_a_daemon_that_has_just_started_denies_no_database(self):
        """It replays its log, and its snapshot or the log's beginning knows nothing of
        the newest ones."""
        for _ in range(400):
            self.c.sql("INSERT INTO t(b) VALUES (zeroblob(20000))")
        name = self.database + "_newer"
        self.client(self.others[0], name).sql("CREATE TABLE t(n)")
        self.cluster.wait_converged(name)
        c = self.client(self.node, name, timeout=10.0)
        c.send("write_loop", "main", "INSERT INTO t VALUES (?)", 1 << 20, 1, 0, 0)
        for _ in range(4):
            time.sleep(0.3)
            self.take_away()
            self.node.start()
        c.kill(signal.SIGUSR1)
        self.assertEqual([w for w in c.receive(30) if w[1] != "ok"], [])


class TestNot(SwapTest):

    @suite.alone
    def test_a_daemon_that_hangs_is_waited_for(self):
        self.node.kill(signal.SIGSTOP)
        try:
            c = self.client(self.node, timeout=1.0)
            with harness.Timed() as t:
                self.assert_sql_fails([BUSY], lambda: c.sql("INSERT INTO t VALUES (1, 1)"))
            suite.assert_deadline(t.seconds, 2.5 * harness.SLOWNESS)
            self.assertEqual(c.one("SELECT count(*) FROM t"), 0)
        finally:
            self.node.kill(signal.SIGCONT)
        self.cluster.wait_healthy()
        self.c.sql("INSERT INTO t VALUES (2, 2)")

    @suite.alone
    def test_without_a_majority_it_waits_its_timeout(self):
        self.take_away()
        other = next(n for n in self.others if n is not self.cluster.leader())
        other.kill(signal.SIGKILL)
        leader = next(n for n in self.others if n is not other)
        wait_for("the leader to see that it has no majority", lambda: not leader.ready())
        c = self.client(self.node, timeout=1.0)
        with harness.Timed() as t:
            self.assert_sql_fails([BUSY], lambda: c.sql("INSERT INTO t VALUES (1, 1)"))
        self.assertGreater(t.seconds, 0.9)
        suite.assert_deadline(t.seconds, 3 * harness.SLOWNESS)
        other.start()
        self.c.sql("INSERT INTO t VALUES (2, 2)")
        self.assertEqual(self.c.sql("SELECT n FROM t"), [(2,)])
        self.bring_back()


if __name__ == "__main__":
    harness.main()
