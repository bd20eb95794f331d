#!/usr/bin/python3
"""Applications whose SQLite was built for one thread, and to lock each file for itself, or is the newest.
Of a build without a routine that the extension calls, see tests/unit/test_ext_loading.c.

Skipped without npm: sqlitebuild.py.
"""
import subprocess

import harness
import sqlitebuild

# How most hosts do it: connect first, then load.
LATE = """
import sqlite3, sys
db = sqlite3.connect(sys.argv[1], isolation_level=None)
db.enable_load_extension(True)
db.load_extension(sys.argv[2])
db.execute("INSERT INTO t VALUES (1)")
"""

# Commits of one frame, and of frames that were spilled, written over and rolled back.
SPILLS = """
import sqlite3, sys
assert sqlite3.sqlite_version_info >= (3, 55)
db = sqlite3.connect(sys.argv[1], isolation_level=None, timeout=60)
db.execute("PRAGMA cache_size = 5")
for _ in range(5):
    db.executescript('''
        INSERT INTO t VALUES (1);
        BEGIN IMMEDIATE;
        INSERT INTO t VALUES (randomblob(50000));
        SAVEPOINT s;
        UPDATE t SET x = randomblob(50000) WHERE length(x) > 1;
        INSERT INTO t VALUES (randomblob(50000));
        ROLLBACK TO s;
        INSERT INTO t VALUES (2);
        COMMIT''')
"""


class TestPageBeforeHeader(harness.ClusterTest):
    """SQLite 3.55 writes a frame's page first, and then its header."""

    def commits_reach_all_nodes(self, way):
        host = sqlitebuild.host(sqlitebuild.FULL)
        self.client(1).sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)
        for node in self.cluster:
            subprocess.run([harness.CLI, "run", "--quiet", f"--how={way}", "--", harness.PYTHON, "-c", SPILLS,
                            node.db(self.database)],
                           env=harness.child_environment(host, sanitized_extension=way == "extension"),
                           check=True, timeout=120 * harness.SLOWNESS)
        for node in self.cluster:
            self.wait_rows(node, 45)
        self.cluster.assert_same_bytes(self, self.database)

    def test_with_the_extension(self):
        self.commits_reach_all_nodes("extension")

    def test_under_seccomp(self):
        self.commits_reach_all_nodes("seccomp")


class TestBuild(harness.ClusterTest):
    @classmethod
    def setUpClass(cls):
        cls.host = sqlitebuild.host(sqlitebuild.ONE_THREAD)
        super().setUpClass()

    def hosts(self, *nodes, **options):
        return [self.client(n, env=self.host, **options) for n in nodes]

    def test_it_is_such_a_build(self):
        host, = self.hosts(1)
        options = {o for o, in host.sql("PRAGMA compile_options")}
        self.assertLessEqual(set(sqlitebuild.ONE_THREAD), options)

    def test_writes_on_all_nodes(self):
        hosts = self.hosts(1, 1, 2, 3)
        hosts[0].sql("CREATE TABLE t(x)")
        for i in range(30):
            host = hosts[i % len(hosts)]
            host.sql("INSERT INTO t VALUES (?)", i)
            host.sql("BEGIN IMMEDIATE")
            host.sql("UPDATE t SET x = x + 1")
            host.sql("COMMIT")
        for node in self.cluster:
            self.wait_rows(node, 30)
        self.cluster.assert_same_bytes(self, self.database)

    def test_attached_and_read_by_others(self):
        host = harness.Client(":memory:", env=self.host)
        self.clients.append(host)
        host.sql(f"ATTACH '{self.cluster[1].db(self.database)}' AS x")
        host.sql("CREATE TABLE x.t(n)")
        other = self.client(1)
        for i in range(1, 5):
            host.sql("INSERT INTO x.t VALUES (1)")
            other.sql("INSERT INTO t VALUES (1)")
            self.assertEqual(host.one("SELECT count(*) FROM x.t"), 2 * i)

    def test_writes_while_the_daemon_is_away(self):
        """A guest opens the files with its own SQLite, whose default locking mode would lock
        the node's other clients out."""
        node = self.cluster.followers()[0]
        host, other = self.hosts(node, node, timeout=10.0)
        host.sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)
        node.kill()
        for h in host, other, host:
            h.sql("INSERT INTO t VALUES (1)")
        self.assertEqual(other.one("SELECT count(*) FROM t"), 3)
        node.start()
        host.sql("INSERT INTO t VALUES (4)")
        self.cluster.assert_same_bytes(self, self.database)

    def test_loaded_on_an_open_connection(self):
        self.client(1).sql("CREATE TABLE t(x)")
        subprocess.run(
            [harness.PYTHON, "-c", LATE, self.cluster[1].db(self.database), harness.EXTENSION],
            env={**harness.child_environment(sanitized_extension=True), **self.host}, check=True,
            timeout=30 * harness.SLOWNESS)
        self.assertEqual(self.client(1).one("SELECT count(*) FROM t"), 1)


if __name__ == "__main__":
    harness.main()
