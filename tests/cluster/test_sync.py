#!/usr/bin/python3
"""What must be on the disk before something else is: seen from the calls that
the daemons make (syncspy.c). And disks that lose something, say so once, and then work; or keep failing."""
import contextlib
import errno
import pathlib
import re
import sqlite3
import unittest

import harness
from harness import wait_for

SPY = harness.BUILD / "tests" / "cluster" / "syncspy.so"
JOURNAL = re.compile(r"/raft/journal-[0-9a-f]+$")


@unittest.skipIf(harness.PRELOAD, "a sanitizer wants to be loaded first")
class SpiedTest(harness.ClusterTest):

    @classmethod
    def setUpClass(cls):
        if not SPY.exists():
            raise AssertionError(f"{SPY} is missing; run make tests/cluster/syncspy.so first")
        cls.log = pathlib.Path(harness.make_directory()) / "synced"
        cls.env = {"LD_PRELOAD": str(SPY), "SYNCSPY": str(cls.log), "FLOTILLA_SNAPSHOT_BYTES": "1M"}
        super().setUpClass()


class TestSync(SpiedTest):
    def synced_by(self, node):
        """In order: True for the WAL, False for a snapshot."""
        wal = f"/node{node.id}/{self.database}.db-wal"
        for line in self.log.read_text().splitlines():
            if line.endswith(wal):
                yield True
            elif f"/node{node.id}/" in line and JOURNAL.search(line):
                yield False

    def test_replicas_are_synced_before_a_snapshot(self):
        """Between two snapshots of raft, each of which takes the place of a part of
        the log, the WAL into which that part was applied is synced."""
        c = self.client(1)
        c.sql("CREATE TABLE t(b)")
        def applied():
            return {n.http("/_raft/health")[1]["last_applied"] for n in self.cluster}
        def snapshots():
            # Less than a compacted log keeps: no node is sent a snapshot, which needs no sync.
            c.call("repeat", "main", "INSERT INTO t VALUES (randomblob(20000))", 20)
            wait_for("all nodes to have them", lambda: len(applied()) == 1)
            return min(list(self.synced_by(n)).count(False) for n in self.cluster) >= 20
        wait_for("20 snapshots on every node", snapshots, 60)
        for node in self.cluster:
            calls = list(self.synced_by(node))
            unsynced = sum(a is b is False for a, b in zip(calls, calls[1:]))
            self.assertEqual(unsynced, 0, f"snapshots of node {node.id} without a sync before")


class TestClosing(SpiedTest):
    def test_a_database_is_synced_before_it_is_closed(self):
        """No snapshot waits for it after that."""
        node = self.cluster[2]
        node.kill()
        node.start(more_flags=["--close-after", "50ms"])
        c = self.client(1)
        c.sql("CREATE TABLE t(b)")
        for _ in range(3):
            before = len(self.log.read_text())
            c.sql("INSERT INTO t VALUES (1)")
            self.cluster.wait_converged(self.database)
            wait_for("it to be closed", lambda: not harness.own_database(node, self.database)["open"])
            self.assertIn(f"/node2/{self.database}.db\n", self.log.read_text()[before:])


class TestDiskThatFailsOnce(SpiedTest):
    LARGE = """WITH RECURSIVE c(i) AS (VALUES(1) UNION ALL SELECT i + 1 FROM c WHERE i < 200)
               INSERT INTO t SELECT randomblob(50000) FROM c"""

    def lose(self, node, files, by=None):
        """The next sync of such a file there fails, by a daemon or by the process that writes
        this log. Returns whether it has."""
        order = pathlib.Path(f"{by or self.log}.lose")
        beside = order.with_suffix(".new")
        beside.write_text(f"*/node{node.id}/{files}")
        beside.rename(order)
        return lambda: not order.exists()

    def write(self, c):
        c.call("repeat", "main", "INSERT INTO t VALUES (randomblob(20000))", 20)

    def test_a_replica_is_written_again(self):
        """Nobody has to do anything: raft's log is compacted again, and all is there."""
        c, node = self.client(1), self.cluster[2]
        c.sql("CREATE TABLE t(b)")
        for file in ".db-wal", ".db-pos", ".db":
            def times(event):
                return node.log().count(f"event={event} ")
            failures = times("checkpoint_failed")
            has_failed = self.lose(node, self.database + file)
            wait_for(f"a sync of {file}", lambda: self.write(c) or has_failed(), 60)
            wait_for("it to be logged", lambda: times("checkpoint_failed") > failures)
            def snapshots():
                return sum(1 for line in self.log.read_text().splitlines()
                           if f"/node{node.id}/" in line and JOURNAL.search(line))
            before = snapshots()
            wait_for("snapshots", lambda: self.write(c) or snapshots() >= before + 3, 60)
            wait_for("it to be over", lambda: times("checkpoint_ok") > failures)
        self.cluster.wait_healthy()
        self.cluster.assert_same_bytes(self, self.database)

    def test_a_file_that_another_program_made(self):
        """It gets to the other nodes all the same."""
        name, node = self.database + "_made", self.cluster[2]
        has_failed = self.lose(node, name + ".db-wal")
        made = sqlite3.connect(node.db(name))
        made.executescript("CREATE TABLE t(a); INSERT INTO t VALUES (1), (2)")
        made.close()
        wait_for("a sync of its WAL", has_failed, 20)
        wait_for("it on another node", lambda: self.plain(1, name).one(
            "SELECT count(*) FROM t") == 2, 20)

    def test_a_client_hears_of_it(self):
        """The system need not tell a daemon that starts later: the client notes it."""
        node, log = self.cluster[1], self.log.with_name("synced_by_client")
        c = self.client(node, env={"LD_PRELOAD": str(SPY), "SYNCSPY": str(log)})
        c.sql("CREATE TABLE t(b)")
        has_failed = self.lose(node, self.database + ".db-wal", log)
        c.sql(self.LARGE, limit=60)
        self.assertTrue(has_failed())
        wait_for("its WAL to be written again", lambda: re.search(
            f"event=checkpoint_failed db={self.database} .*event=checkpoint_ok db={self.database} ",
            node.log(), re.DOTALL), 20)

    def test_a_large_transaction(self):
        """A node that has lost a part of it does not count for the majority, and gets it
        later. If it is the client's node, the client is told."""
        self.cluster.make_lead(self.cluster[2])  # it has to hand over, too
        c = self.client(1)
        c.sql("CREATE TABLE t(b)")
        has_failed = self.lose(self.cluster[2], f"parcels/*-{self.database}")
        c.sql(self.LARGE, limit=60)
        wait_for("the other node's disk to fail", has_failed)
        wait_for("it to be logged", lambda: "event=parcel_refused" in self.cluster[2].log())
        has_failed = self.lose(self.cluster[1], f"parcels/*-{self.database}")
        with self.assertRaisesRegex(harness.SqlError, "disk"):
            c.sql(self.LARGE, limit=60)
        self.assertTrue(has_failed())
        self.assertIn("the disk has lost part", self.cluster[1].log())
        self.assertEqual(c.one("SELECT count(*) FROM t"), 200)
        c.sql(self.LARGE, limit=60)
        self.assertEqual(c.one("SELECT count(*) FROM t"), 400)
        self.cluster.wait_healthy()
        self.cluster.assert_same_bytes(self, self.database)


class TestIdleDiskThatFails(SpiedTest):
    @contextlib.contextmanager
    def failing(self, node, error):
        """Yields the log of the writes that have failed on that node."""
        log = self.log.with_name(f"failed_with_{error}")
        order = log.with_suffix(".errno")
        node.kill()
        node.start(env={"SYNCSPY": str(log)})
        self.wait_well()
        order.write_text(str(error))
        try:
            yield lambda: log.read_text().count(" (deleted)\n")
        finally:
            order.unlink()
        self.wait_well()

    def wait_well(self):
        wait_for("all to be well", lambda: self.cluster.cli("status").returncode == 0, 30)

    def causes(self, node):
        return [(p["cause"], *p["nodes"]) for p in node.http("/status")[1]["problems"] if "cause" in p]

    def test_every_node_names_it_and_does_not_count_on_it(self):
        """Some file systems turn read-only after an error, and still call their folders writable."""
        sick = self.cluster[2]
        for error in errno.EIO, errno.EROFS:
            with self.failing(sick, error):
                for node in self.cluster:
                    wait_for("the cause", lambda n=node: self.causes(n) == [("disk_fails", 2)], 15)
                    self.assertEqual(node.http("/status")[1]["writes"]["may_fail"], 0)
                self.assertNotIn("[+]disk ok", sick.http("/readyz?verbose")[1])
                done = self.cluster.cli("status")
                self.assertEqual((done.returncode, "answers with errors" in done.stdout), (1, True), done.stdout)

    def test_a_full_disk_is_not_taken_for_a_broken_one(self):
        node = self.cluster[2]
        with self.failing(node, errno.ENOSPC) as n_failed:
            wait_for("a write after one that has been judged", lambda: n_failed() >= 2, 15)
            self.assertEqual(self.causes(node), [])


if __name__ == "__main__":
    harness.main()
