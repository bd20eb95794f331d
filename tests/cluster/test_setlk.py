#!/usr/bin/python3
"""Applications whose SQLite was built with SQLITE_ENABLE_SETLK_TIMEOUT. It asks for
the write lock before the read lock, and lets the VFS do the waiting.

Skipped without npm: sqlitebuild.py. What is expected is what the same library does on a
plain file.
"""
import harness
import sqlitebuild
import suite
from harness import BUSY, Timed


class TestSetlk(harness.ClusterTest):
    options = sqlitebuild.SETLK

    @classmethod
    def setUpClass(cls):
        cls.host = sqlitebuild.host(cls.options)
        super().setUpClass()

    def setUp(self):
        super().setUp()
        self.plain_db = self.cluster.base / f"{self.database}.db"

    def hosts(self, *nodes, **options):
        return [self.client(n, env=self.host, **options) for n in nodes]

    def seconds_until_busy(self, path, timeout, setlk_ms=None):
        """How long a writer waits for another one, on a replicated or a plain database."""
        with harness.Client(path, env=self.host) as first, \
                harness.Client(path, timeout=timeout, env=self.host) as second:
            first.sql("CREATE TABLE IF NOT EXISTS t(x)")
            if setlk_ms is not None:
                self.assertEqual(second.call("setlk_timeout", "main", setlk_ms), 0)
            first.sql("BEGIN IMMEDIATE")
            with Timed() as waited:
                self.assert_sql_fails({BUSY}, lambda: second.sql("INSERT INTO t VALUES (1)"))
            first.sql("COMMIT")
            second.sql("INSERT INTO t VALUES (2)")
            return waited.seconds

    def test_it_is_such_a_build(self):
        host, = self.hosts(1)
        options = [o for o, in host.sql("PRAGMA compile_options")]
        self.assertTrue([o for o in options if o.startswith("ENABLE_SETLK_TIMEOUT")], options)

    def test_writes_on_all_nodes(self):
        hosts = self.hosts(1, 2, 3)
        hosts[0].sql("CREATE TABLE t(x)")
        for i in range(30):
            hosts[i % 3].sql("INSERT INTO t VALUES (?)", i)
            hosts[i % 3].sql("BEGIN IMMEDIATE")
            hosts[i % 3].sql("UPDATE t SET x = x + 1")
            hosts[i % 3].sql("COMMIT")
        for node in self.cluster:
            self.wait_rows(node, 30)
        self.cluster.assert_same_bytes(self, self.database)

    @suite.alone
    def test_waits_for_its_busy_timeout(self):
        for path in self.plain_db, self.cluster[1].db(self.database):
            waited = self.seconds_until_busy(path, 1.0)
            self.assertGreater(waited, 0.9, path)
            suite.assert_deadline(waited, 3 * harness.SLOWNESS, path)

    @suite.alone
    def test_setlk_timeout(self):
        """SQLite's own VFS for Unix has no blocking locks: alone, the timeout is none."""
        for path in self.plain_db, self.cluster[1].db(self.database):
            waited = self.seconds_until_busy(path, 0, setlk_ms=4000)
            suite.assert_deadline(waited, 2 * harness.SLOWNESS, path)
            waited = self.seconds_until_busy(path, 1.0, setlk_ms=1)
            self.assertGreater(waited, 0.9, path)
            suite.assert_deadline(waited, 3 * harness.SLOWNESS, path)

    def test_writes_while_the_daemon_is_away(self):
        node = self.cluster.followers()[0]
        host, = self.hosts(node, timeout=10.0)
        host.sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)
        node.kill()
        host.sql("INSERT INTO t VALUES (1)")
        host.sql("BEGIN IMMEDIATE")
        host.sql("INSERT INTO t VALUES (2)")
        host.sql("COMMIT")
        self.assertEqual(host.call("setlk_timeout", "main", 2000), 0)
        host.sql("INSERT INTO t VALUES (3)")
        self.assertEqual(host.one("SELECT count(*) FROM t"), 3)
        node.start()
        host.sql("INSERT INTO t VALUES (4)")
        self.cluster.assert_same_bytes(self, self.database)


class TestSetlkForever(TestSetlk):
    """Built with 2, which waits for a lock however long it takes, where it can."""
    options = sqlitebuild.SETLK_FOREVER


if __name__ == "__main__":
    harness.main()
