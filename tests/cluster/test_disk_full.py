#!/usr/bin/python3
"""Disk full: writes fail with SQLITE_FULL, local reads go on, nothing acknowledged is
lost, and service returns by itself when there is room.

The nodes live in a tmpfs of their own, so this needs the right to mount; whoever
has not got it gets it in a user namespace."""
import os
import pathlib
import subprocess
import sys
import unittest

import harness
import suite
from harness import BUSY, FULL, UNKNOWN, wait_for

MB = 1 << 20
MIN_FREE = 16 * MB


def mount_tmpfs(mount, size_mb):
    done = subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size_mb}m", "flotilla-test",
                           mount], capture_output=True, text=True)
    if done.returncode != 0:
        raise unittest.SkipTest(f"cannot mount a tmpfs here: {done.stderr.strip()}")


def fill(mount, free):
    """Fill the disk until about that many bytes are left."""
    s = os.statvfs(mount)
    with open(pathlib.Path(mount) / "filler", "ab") as f:
        left = s.f_bavail * s.f_frsize - free
        while left > 0:
            try:
                left -= os.write(f.fileno(), b"\0" * min(left, MB))
            except OSError:
                return


@suite.no_waiting
class FullDisk(harness.ClusterTest):
    env = {"FLOTILLA_MIN_FREE": str(MIN_FREE)}
    size_mb = 400

    @classmethod
    def make_base(cls):
        """Where the cluster is, and where the small file system."""
        cls.mount = harness.make_directory()
        return cls.mount

    @classmethod
    def setUpClass(cls):
        base = cls.make_base()
        mount_tmpfs(cls.mount, cls.size_mb)
        try:
            cls.cluster = harness.Cluster(cls.nodes, cls.env, directory=base)
        except BaseException:
            cls.unmount()
            raise

    @classmethod
    def tearDownClass(cls):
        try:
            super().tearDownClass()
        finally:
            cls.unmount()

    @classmethod
    def unmount(cls):
        harness.end_daemons(cls.mount)
        subprocess.run(["umount", "-l", cls.mount], check=True)

    def tearDown(self):
        super().tearDown()
        self.filler().unlink(missing_ok=True)

    def filler(self):
        return pathlib.Path(self.mount) / "filler"


class TestDiskFull(FullDisk):

    def test_writes_are_refused_before_it_is_full_and_come_back_with_room(self):
        self.check_refusal_and_return(MIN_FREE // 2)

    def test_the_same_when_not_a_byte_is_left(self):
        self.check_refusal_and_return(0)

    def check_refusal_and_return(self, free):
        clients = [self.client(i, timeout=2.0) for i in (1, 2, 3)]
        clients[0].sql("CREATE TABLE t(n)")
        self.cluster.wait_converged(self.database)
        for i in range(30):
            clients[i % 3].sql("INSERT INTO t VALUES (?)", i)
        self.cluster.wait_converged(self.database)
        before = {n.id: n.pid() for n in self.cluster}
        fill(self.mount, free)
        acknowledged, unknown = 30, []
        def refused(c):  # each node looks at its free space once a second
            nonlocal acknowledged
            fill(self.mount, free)  # the nodes may still free what another test left
            try:
                c.sql("INSERT INTO t VALUES (100)")
                acknowledged += 1
            except harness.SqlError as e:
                if e.code == UNKNOWN:  # proposed when the followers took no more
                    unknown.append(c.one("SELECT flotilla_last_commit()"))
                return e if e.code == FULL else None
            return None
        for c in clients:
            e = wait_for("SQLITE_FULL", lambda c=c: refused(c), 25)
            self.assertIn("full", e.message)
        for node, c in zip(self.cluster, clients):
            most = acknowledged + len(unknown)
            self.assertIn(self.client(node, read="local").one("SELECT count(*) FROM t"), range(30, most + 1))
            try:
                self.assertIn(c.one("SELECT count(*) FROM t"), range(acknowledged, most + 1))
            except harness.SqlError as e:  # a node that is very short of space lags behind
                self.assertIn("a fresh read could not be confirmed", e.message)
        self.filler().unlink()
        for i, c in enumerate(clients):
            wait_for("writes to be taken again",
                     lambda c=c, i=i: c.sql("INSERT INTO t VALUES (?) RETURNING 1", 300 + i), 15)
        self.assertEqual({n.id: n.pid() for n in self.cluster}, before, "a daemon ended")
        def outcome(token):
            return clients[0].one("SELECT flotilla_committed(?)", token)
        for token in unknown:  # one of this node may have the pages, and not raft's log yet
            wait_for("the outcome to be known", lambda token=token: outcome(token) is not None)
        acknowledged += sum(map(outcome, unknown))
        self.wait_rows(2, acknowledged + 3)
        self.cluster.assert_same_bytes(self, self.database)

    def test_a_transaction_larger_than_the_disk_gives_its_space_back(self):
        c = self.client(1)
        c.sql("CREATE TABLE t(b)")
        self.cluster.wait_converged(self.database)
        before = {n.id: n.pid() for n in self.cluster}
        fill(self.mount, 100 * MB)
        self.assert_sql_fails([FULL], lambda: c.sql(
            "WITH RECURSIVE i(n) AS (VALUES (1) UNION ALL SELECT n + 1 FROM i WHERE n < 200) "
            "INSERT INTO t SELECT zeroblob(1000000) FROM i", limit=60))
        wait_for("writes to be taken again", lambda: c.sql("INSERT INTO t VALUES (1) RETURNING 1"), 15)
        self.assertEqual(c.one("SELECT count(*) FROM t"), 1)
        self.assertEqual({n.id: n.pid() for n in self.cluster}, before, "a daemon ended")
        self.cluster.assert_same_bytes(self, self.database)

    def test_running_full_under_load_loses_nothing(self):
        c = self.client(1, timeout=2.0)
        c.sql("CREATE TABLE t(n INTEGER PRIMARY KEY, b)")
        fill(self.mount, MIN_FREE + 40 * MB)
        acknowledged, unknown, full = set(), set(), 0
        for i in range(400):
            try:
                c.sql("INSERT INTO t VALUES (?, randomblob(500000))", i, limit=30)
                acknowledged.add(i)
            except harness.SqlError as e:
                self.assertIn(e.code, (FULL, BUSY, UNKNOWN), str(e))
                full += e.code == FULL
                unknown |= {i} if e.code == UNKNOWN else set()
            if full >= 10:
                break
        self.assertGreater(full, 0, "the disk never became full")
        self.filler().unlink()
        wait_for("writes to be taken again",
                 lambda: c.sql("INSERT INTO t VALUES (1000, 1) RETURNING 1"), 20)
        for node in self.cluster:
            self.wait_rows(node, 1, "SELECT count(*) FROM t WHERE n = 1000")
            found = {n for n, in self.plain(node).sql("SELECT n FROM t WHERE n < 1000")}
            self.assertEqual(acknowledged - found, set(), f"lost on node {node.id}")
            self.assertEqual(found - acknowledged - unknown, set(), f"refused, but on node {node.id}")
        self.cluster.assert_same_bytes(self, self.database)


class OneDisk(FullDisk):
    """Only node 3's, and the others go on."""
    folder = "node3"

    @classmethod
    def make_base(cls):
        base = pathlib.Path(harness.make_directory())
        cls.mount = base / "run" / cls.folder
        cls.mount.mkdir(parents=True)
        return base


class TestReusedWal(OneDisk):
    def test_a_low_disk_gets_its_room_back_while_writes_go_on(self):
        node = self.cluster[3]
        self.cluster.make_lead(self.cluster[1])
        c, wal = self.client(1), pathlib.Path(f"{node.db(self.database)}-wal")
        c.sql("CREATE TABLE t(b)")
        c.sql("INSERT INTO t VALUES (1), (zeroblob(20000000))")

        def after_a_write(condition):
            c.sql("UPDATE t SET b = random() WHERE rowid = 1")
            return condition(harness.own_database(node, self.database)["wal_frames"], wal.stat().st_size)
        wait_for("a new WAL in the old file", lambda: after_a_write(lambda n, size: n < 1000 and size > 16 * MB))
        fill(self.mount, MIN_FREE * 7 // 8)
        wait_for("the file to shrink", lambda: after_a_write(lambda _, size: size < 8 * MB))
        self.cluster.assert_same_bytes(self, self.database)


class TestWithoutMinFree(OneDisk):
    env = {"FLOTILLA_MIN_FREE": "0"}
    size_mb = 100

    def test_a_replica_that_waits_for_room_is_full_and_not_busy(self):
        node = self.cluster[3]
        self.cluster.make_lead(self.cluster[1])
        other = self.client(1)
        other.sql("CREATE TABLE t(b)")
        self.cluster.wait_converged(self.database)
        clients = [self.client(node, timeout=seconds) for seconds in (0.5, 0)]
        for c in clients:
            c.sql("SELECT * FROM t")
        def has_noticed():
            fill(self.mount, 0)
            other.sql("INSERT INTO t VALUES (randomblob(100000))")
            return "disk full" in str(node.http("/status")[1]["problems"])
        wait_for("its replica to find no room", has_noticed, 30)
        for c in clients:
            self.assert_sql_fails([FULL], lambda c=c: c.sql("BEGIN IMMEDIATE"))
        self.filler().unlink()
        wait_for("writes to be taken again", lambda: clients[0].sql("INSERT INTO t VALUES (1) RETURNING 1"), 15)
        self.cluster.assert_same_bytes(self, self.database)


class TestLogWithoutMinFree(OneDisk):
    """The WAL must not be the first to find no room, so only raft's log is on the small disk."""
    nodes = 1
    folder = "node1/raft"
    env = {"FLOTILLA_MIN_FREE": "0"}
    size_mb = 100

    def test_a_log_that_waits_for_room_is_full_and_not_busy(self):
        c, other = self.client(1, timeout=0.5), self.client(1, timeout=0.5)
        c.sql("CREATE TABLE t AS SELECT 0 AS b")
        c.sql("PRAGMA flotilla_commit_timeout = 1000")
        other.sql("SELECT count(*) FROM t")
        def is_stuck():
            fill(self.mount, 0)
            try:
                c.sql("UPDATE t SET b = randomblob(500000)")
            except harness.SqlError as e:
                if e.code != UNKNOWN:
                    raise
                return True
            return False
        wait_for("a COMMIT that cannot be stored", is_stuck, 30)
        self.assert_sql_fails([FULL], lambda: other.sql("BEGIN IMMEDIATE"))
        self.filler().unlink()
        wait_for("writes to be taken again", lambda: other.sql("UPDATE t SET b = 1 RETURNING 1"), 15)


class TestOneDisk(OneDisk):
    env = {"FLOTILLA_MIN_FREE": "64M", "FLOTILLA_SNAPSHOT_BYTES": "8M"}
    size_mb = 220

    def free(self):
        s = os.statvfs(self.mount)
        return s.f_bavail * s.f_frsize

    def test_what_does_not_fit_is_left_out_and_fetched_when_there_is_room(self):
        """It stops with room to spare, stays a member in good order meanwhile, and
        needs nobody's hand when it has a larger disk."""
        home, node = self.cluster[1], self.cluster[3]
        before = {n.id: n.pid() for n in self.cluster}
        c = self.client(home, timeout=20.0)
        c.sql("CREATE TABLE t(n INTEGER PRIMARY KEY, b)")
        least = self.free()
        for i in range(2400):
            c.sql("INSERT INTO t VALUES (?, randomblob(100000))", i, limit=30)
            least = min(least, self.free())
        self.assertIn("event=disk_tight", node.log())
        self.assertGreater(least, 4 * MB, "it ran full")
        for name in ("replica_disk_full", "raft_disk_retry", "checkpoint_failed"):
            self.assertNotIn(f"event={name}", node.log())
        self.assertLess(self.plain(node).one("SELECT count(*) FROM t"), 2400)
        terms = {n.http("/status")[1]["term"] for n in self.cluster}
        self.assertEqual(len(terms), 1, "it stood for election")
        subprocess.run(["mount", "--options-mode=ignore", "-o", "remount,size=900m", self.mount], check=True)
        self.wait_rows(node, 2400)
        self.cluster.assert_same_bytes(self, self.database)
        self.assertEqual({n.id: n.pid() for n in self.cluster}, before, "a daemon ended")
        harness.figure(f"a disk of {self.size_mb} MB for a database of 240 MB: "
                       f"{least // MB} MB stayed free")


class TestTwoDisks(harness.ClusterTest):
    """Nodes 1 and 3 have a small disk each, and node 2 leads."""
    env = {"FLOTILLA_MIN_FREE": "16M"}

    @classmethod
    def setUpClass(cls):
        base = pathlib.Path(harness.make_directory())
        cls.base = base
        cls.mounts = [base / "run" / f"node{i}" for i in (1, 3)]
        for mount in cls.mounts:
            mount.mkdir(parents=True)
            mount_tmpfs(mount, 100)
        cls.addClassCleanup(cls.unmount)
        cls.cluster = harness.Cluster(cls.nodes, cls.env, directory=base)

    @classmethod
    def unmount(cls):
        harness.end_daemons(cls.base)
        for mount in cls.mounts:
            subprocess.run(["umount", "-l", mount], check=True)

    def lead(self, node):
        def leads():
            leader = self.cluster.leader()
            if leader is not node:
                leader.http(f"/_raft/transfer?to={node.id}", "POST")
            return leader is node
        wait_for("leadership", leads)

    def tearDown(self):
        super().tearDown()
        for mount in self.mounts:
            (mount / "filler").unlink(missing_ok=True)

    def test_what_a_client_here_committed_is_known_here_before_the_log_is(self):
        """The node takes no more of raft's log; the leader said that it is committed."""
        home, lead = self.cluster[1], self.cluster[2]
        writer, asker = self.client(home), self.client(home)
        writer.sql("CREATE TABLE t(n)")
        self.cluster.wait_converged(self.database)
        self.lead(lead)
        writer.sql("BEGIN IMMEDIATE")
        writer.sql("INSERT INTO t VALUES (1)")
        fill(self.mounts[0], 2 * MB)
        wait_for("the node to notice", lambda: self.is_tight(home))
        writer.sql("COMMIT")
        token = writer.one("SELECT flotilla_last_commit()")
        self.assertEqual(asker.one("SELECT flotilla_committed(?)", token), 1)
        self.assertEqual(asker.one("SELECT count(*) FROM t"), 1)
        (self.mounts[0] / "filler").unlink()
        self.cluster.wait_converged(self.database)
        self.cluster.assert_same_bytes(self, self.database)

    def test_a_node_without_room_refuses_reads_once_it_lacks_a_commit(self):
        home, lead = self.cluster[1], self.cluster[2]
        writer, reader = self.client(lead), self.client(home, timeout=2.0)
        writer.sql("CREATE TABLE t(n)")
        self.cluster.wait_converged(self.database)
        self.lead(lead)
        fill(self.mounts[0], 2 * MB)
        wait_for("the node to notice", lambda: self.is_tight(home))
        writer.sql("INSERT INTO t VALUES (1)")
        with self.assertRaisesRegex(harness.SqlError, "no room"):
            reader.sql("SELECT count(*) FROM t")
        self.assertEqual(self.client(home, read="local").one("SELECT count(*) FROM t"), 0)
        (self.mounts[0] / "filler").unlink()
        self.cluster.wait_converged(self.database)
        self.assertEqual(reader.one("SELECT count(*) FROM t"), 1)

    @suite.alone
    def test_writes_are_refused_at_once_on_all_nodes_and_taken_again_with_room(self):
        """Also on the one that has room and leads: COMMIT would wait there."""
        clients = [self.client(n, timeout=10.0) for n in self.cluster]
        clients[0].sql("CREATE TABLE t(n)")
        self.cluster.wait_converged(self.database)
        self.lead(self.cluster[2])
        for mount in self.mounts:
            fill(mount, 2 * MB)
        for n in (1, 3):
            wait_for("the node to notice", lambda n=n: self.is_tight(self.cluster[n]))
        for c in clients:
            with harness.Timed() as t:
                wait_for("SQLITE_FULL", lambda c=c: self.is_full(c))
            suite.assert_deadline(t.seconds, 2 * harness.SLOWNESS)
            self.assertEqual(c.one("SELECT count(*) FROM t"), 0)
        for mount in self.mounts:
            (mount / "filler").unlink()
        for i, c in enumerate(clients):
            wait_for("writes to be taken again",
                     lambda c=c, i=i: c.sql("INSERT INTO t VALUES (?) RETURNING 1", i), 15)
        self.wait_rows(2, 3)
        self.cluster.assert_same_bytes(self, self.database)

    @staticmethod
    def is_tight(node):
        return node.log().count("event=disk_tight ") > node.log().count("event=disk_tight_over")

    def is_full(self, client):
        try:
            client.sql("INSERT INTO t VALUES (100)")
        except harness.SqlError as e:
            return e.code == FULL
        self.fail("it was committed")


def have_mount_right():
    return subprocess.run(["unshare", "--mount", "true"], capture_output=True).returncode == 0


def main():
    """For every file with tests that mount."""
    if not have_mount_right() and "TEST_IN_NAMESPACE" not in os.environ:
        os.environ["TEST_IN_NAMESPACE"] = "1"
        trial = subprocess.run(["unshare", "-rm", "true"], capture_output=True)
        if trial.returncode == 0:
            os.execvp("unshare", ["unshare", "-rm", sys.executable, *sys.argv])
    harness.main()


class TestTemporaryDirectory(harness.ClusterTest):
    """Where SQLite writes the first transaction of a database, before it is anywhere else."""

    def setUp(self):
        super().setUp()
        self.mount = pathlib.Path(harness.make_directory())
        mount_tmpfs(self.mount, 1)
        self.addCleanup(subprocess.run, ["umount", "-l", self.mount], check=True)

    def begin(self, name, rows):
        """A transaction that has to write to the disk soon."""
        c = self.client(1, database=f"{self.database}_{name}", timeout=10.0)
        for pragma in (f"temp_store_directory='{self.mount}'", "cache_size=5", "cache_spill=2"):
            c.sql(f"PRAGMA {pragma}")
        c.sql("BEGIN")
        c.sql("CREATE TABLE t(b)")
        self.insert(c, rows)
        return c

    def insert(self, c, n):
        for _ in range(n):
            c.sql("INSERT INTO t VALUES (randomblob(3000))")

    def check_taken_back(self, c, what):
        """By SQLite, whole; and with room it works."""
        self.assert_sql_fails([FULL], what)
        (self.mount / "filler").unlink()
        self.assertEqual(c.one("SELECT count(*) FROM sqlite_schema"), 0)
        c.sql("CREATE TABLE t(b)")
        self.insert(c, 30)
        self.assertEqual(c.one("PRAGMA integrity_check"), "ok")
        self.assertEqual(c.one("SELECT count(*) FROM t"), 30)

    def test_it_is_full_while_rows_are_inserted(self):
        for free in range(200, 440, 40):  # KB; it is written 64 KB at a time
            with self.subTest(free=free):
                c = self.begin(free, 0)
                fill(self.mount, free << 10)
                self.check_taken_back(c, lambda c=c: self.insert(c, 1000))

    def test_it_is_full_when_rows_are_read_back(self):
        for rows in range(20, 60, 7):
            with self.subTest(rows=rows):
                c = self.begin(rows, rows)
                fill(self.mount, 0)
                self.check_taken_back(c, lambda c=c: c.sql("SELECT sum(length(b)) FROM t"))


if __name__ == "__main__":
    main()
