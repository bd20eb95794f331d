#!/usr/bin/python3
"""A daemon stands still for a moment while its clients write: a suspended machine, a debugger, a
disk that does not answer. What they finish without it is no damage, and nobody else's work."""
import random
import signal
import time

import harness
import suite
from harness import BUSY, UNKNOWN

ROWS = 300  # of 30 KB: too much for raft's log. All write the same ones anew
WRITE = (f"INSERT OR REPLACE INTO t WITH RECURSIVE r(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM r "
         f"WHERE i < iif(?1 % 10, 1, {ROWS})) SELECT i, ?1, randomblob(30000) FROM r")
FALSE_ALARMS = ("another program wrote", "event=page_corrupt", "event=settle_failed",
                "event=collect_failed", "event=file_kept")


@suite.extra
class TestStopped(harness.ClusterTest):
    rounds = 12

    def setUp(self):
        super().setUp()
        self.random = random.Random(suite.SEED)
        c = self.client(1, timeout=20.0)
        c.sql("CREATE TABLE t(i INTEGER PRIMARY KEY, n, b)")
        c.sql("CREATE TABLE done(n INTEGER PRIMARY KEY)")
        c.sql("CREATE TRIGGER d AFTER INSERT ON t WHEN new.i = 1 "
              "BEGIN INSERT INTO done VALUES (new.n); END")
        c.sql(WRITE, 0)
        self.cluster.wait_converged(self.database)

    def start_writing(self, node, first):
        c = self.client(node, timeout=20.0)
        c.send("write_loop", "main", WRITE, 1 << 20, first, 0, 50)
        return c

    def commit(self, node, n, seconds):
        """Write all rows, and stop the node's daemon so long after COMMIT was begun: for less
        than its watchdog waits, and longer than the cluster waits for it. Returns what the
        client was told, and whether it did without the daemon."""
        told = "ok"
        with node.client(self.database, timeout=20.0) as c:
            c.sql("BEGIN IMMEDIATE")
            c.sql(WRITE, 10 * n)
            c.send("sql", "main", "COMMIT", ())
            time.sleep(seconds)
            node.kill(signal.SIGSTOP)
            time.sleep(self.random.uniform(0.7, 2))
            node.kill(signal.SIGCONT)
            try:
                c.receive(60)
            except harness.SqlError as e:
                told = "unknown" if e.code == UNKNOWN else "refused"
                self.assertTrue(told == "unknown" or e.primary == BUSY, str(e))
            return (10 * n, told), c.one("SELECT swapped_writes FROM flotilla_client")

    def assert_no_false_alarm(self, node):
        self.assertEqual([line for line in node.log().splitlines()
                          if any(alarm in line for alarm in FALSE_ALARMS)], [])
        self.assertEqual(list(node.dir.glob("*.kept-*")), [])
        self.assertIn(f'flotilla_scrub_corrupt_total{{db="{self.database}"}} 0\n',
                      node.http("/metrics")[1])

    def check(self, victim):
        """victim() is stopped again and again. Whatever it was at, it says nothing of other
        programs or bad pages, and has all that was committed soon after it woke."""
        writers = [self.start_writing(node, k << 20) for k, node in enumerate(self.cluster, 1)]
        writes, beside = [], 0
        for n in range(1, 4 * self.rounds + 1):
            write, finished = self.commit(victim(), n, self.random.uniform(0, 0.3))
            writes.append(write)
            beside += finished
            if n >= self.rounds and beside > 0:  # whether a stop hits a commit is chance
                break
        for c in writers:
            c.kill(signal.SIGUSR1)
            writes += [w[:2] for w in c.receive(60)]
        harness.figure(f"{len(writes)} writes; {beside} of {n} large ones were finished "
                       "without the daemon, which was stopped")
        self.assertGreater(beside, 0, "it was never stopped in a commit")
        self.cluster.wait_healthy()
        self.cluster.assert_same_bytes(self, self.database)
        with self.cluster[1].plain(self.database) as reader:
            found = {n for n, in reader.sql("SELECT n FROM done")}
        self.assertEqual({n for n, told in writes if told == "ok"} - found, set(), "lost")
        self.assertEqual({n for n, told in writes if told == "refused"} & found, set())
        for node in self.cluster:
            self.assert_no_false_alarm(node)

    def test_a_follower(self):
        node = self.cluster.followers()[0]
        self.check(lambda: node)

    def test_whoever_leads(self):
        self.check(lambda: self.cluster.leader(20))


if __name__ == "__main__":
    harness.main()
