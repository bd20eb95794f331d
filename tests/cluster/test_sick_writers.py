#!/usr/bin/python3
"""The write lock beside a sick node: it keeps the lock only while it makes progress."""
import contextlib
import time

import harness
import lab
import suite

MAX_TRANSACTION = 10  # seconds, by default


def rows(megabytes):
    return (f"WITH c(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM c WHERE i < {megabytes * 10}) "
            "INSERT INTO t SELECT randomblob(100000) FROM c")


@contextlib.contextmanager
def stuttering(disk, seconds):
    disk.slow_down(seconds, answers_for=0.01)
    yield
    disk.release()


class SickTest(lab.LabTest):
    disks = {1: lab.NO_JOURNAL, 2: lab.NO_JOURNAL, 3: lab.NO_JOURNAL}

    def setUp(self):
        super().setUp()
        self.sick = self.cluster[3]

    def fill_and_evict(self):
        """Reading the table `cold` needs the sick node's disk."""
        with self.sick.client(timeout=30) as client:
            client.sql("CREATE TABLE cold AS SELECT randomblob(2000000) AS v")
            client.sql("PRAGMA wal_checkpoint(TRUNCATE)")
        self.cluster.wait_converged()
        client = self.client(3, timeout=30)
        client.sql("INSERT INTO t VALUES (1)")
        return client


class TestInTransaction(SickTest):

    def assert_others_commit(self, what, client, sql):
        lab.evict(self.sick.db("app"))
        writers = [self.writer(n, wait=False) for n in (1, 2)]
        self.sick.disk.hang()
        with harness.Timed() as t:
            client.send("transactions", "main", [sql], 1)
            writers[0].wait_commit()
        suite.speed(f"a follower's disk hangs {what}", t.seconds, MAX_TRANSACTION + 2)
        writers[1].wait_commit()

    @suite.benchmark
    @suite.quickest
    def test_a_statement(self):
        client = self.fill_and_evict()
        client.sql("BEGIN IMMEDIATE")
        self.assert_others_commit("in a statement", client, "SELECT length(hex(v)) FROM cold")

    @suite.benchmark
    def test_a_large_commit(self):
        client = self.client(3, timeout=30)
        client.sql("PRAGMA cache_size = 10")
        client.sql("BEGIN IMMEDIATE")
        client.sql(rows(20))
        self.assert_others_commit("in a large COMMIT", client, "COMMIT")

    @suite.benchmark
    def test_a_guest(self):
        client = self.fill_and_evict()
        self.sick.kill()
        client.sql("BEGIN IMMEDIATE")
        self.assert_others_commit("under a guest", client, "SELECT length(hex(v)) FROM cold")

    def test_a_migration_on_a_slow_disk_keeps_its_lock(self):
        client = self.client(3, timeout=30)
        client.sql("BEGIN IMMEDIATE")
        other = self.writer(1, wait=False)
        start = time.monotonic()
        with stuttering(self.sick.disk, 0.5):
            while time.monotonic() - start < MAX_TRANSACTION + 4:
                client.sql(rows(1), limit=120)
                time.sleep(0.5)
            self.assertEqual(other.since(start).commits, 0)
            client.sql("COMMIT", limit=120)
        other.wait_commit()


class TestBehind(SickTest):

    def assert_rate_is_kept(self, what, writers, fault):
        before = sum(seen.commits for seen in lab.watch(writers, 5)) / 5
        fault()
        after = lab.watch(writers, 15)
        share = sum(seen.commits for seen in after) / 15 / before
        suite.speed(f"time lost of each second while a follower {what}", max(0, 1 - share), 0.2)
        for seen in after:
            self.assertEqual(seen.errors, {})
            suite.assert_deadline(seen.longest_gap, 3)

    @suite.benchmark
    def test_a_disk_that_hangs_while_applying(self):
        client = self.fill_and_evict()

        def fault():
            lab.evict(self.sick.db("app"))
            client.sql("SELECT count(*) FROM t")
            self.sick.disk.hang()
            self.client(1, timeout=30).sql("UPDATE cold SET v = CAST('x' || substr(v, 2) AS BLOB)")
            client.send("transactions", "main", ["BEGIN IMMEDIATE", "COMMIT"], 1e9)
        self.assert_rate_is_kept("cannot apply", [self.writer(1), self.writer(2)], fault)

    @suite.benchmark
    def test_a_node_far_behind_on_a_thin_link(self):
        self.sick.throttle(2)
        writers = [self.writer(n, "INSERT INTO t VALUES (randomblob(20000))") for n in (1, 2)]
        self.assert_rate_is_kept("is far behind", writers, lambda: self.writer(3, wait=False))

    def assert_gets_turns(self, what, megabytes):
        self.client(1, timeout=30).sql("CREATE TABLE large AS SELECT 1 AS v")
        slow = self.writer(3)
        large = self.writer(1, f"UPDATE large SET v = randomblob({megabytes}000000)", pause=0)
        seen, other = lab.watch([slow, large], 20)
        harness.figure(f"{seen} beside {other}")
        suite.speed(f"a writer's turn on {what}, beside transactions of {megabytes} MB", seen.longest_gap, 5)
        self.assertGreater(seen.commits, 2)
        self.assertGreater(other.commits, 2)

    @suite.benchmark
    def test_a_slow_link_beside_parcels(self):
        self.sick.throttle(50)
        self.assert_gets_turns("a slow link", 8)

    @suite.benchmark
    def test_a_slow_link_beside_large_entries(self):
        self.sick.throttle(20)
        self.assert_gets_turns("a slow link", 3)

    @suite.benchmark
    def test_a_slow_disk_beside_parcels(self):
        with stuttering(self.sick.disk, 0.1):
            self.assert_gets_turns("a slow disk", 8)


class TestAlone(SickTest):
    env = harness.PATIENT  # a short busy timeout does not wait for a leader

    def write(self, client, sql):
        try:
            client.sql(sql, limit=120)
        except harness.SqlError as e:
            self.fail(f"{sql}: {e}: {client.one('SELECT last_error FROM flotilla_client')}")

    def test_a_migration_on_a_busy_disk_is_never_refused(self):
        for timeout in 0, 0.1:
            client = self.client(3, timeout=timeout)
            with stuttering(self.sick.disk, 0.1):
                for sql in rows(20), "UPDATE t SET v = randomblob(100000)", "VACUUM", "DELETE FROM t":
                    self.write(client, sql)
                    for _ in range(10):
                        self.write(client, "INSERT INTO t VALUES (1)")
                        time.sleep(0.1)


if __name__ == "__main__":
    lab.main()
