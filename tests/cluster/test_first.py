#!/usr/bin/python3
"""What a program does first with a new database: opening makes its file, the first transaction may
have any size and come from anywhere, and the connection that wrote it works on."""
import contextlib
import os
import signal
import sqlite3
import subprocess

import harness
import suite
from harness import BUSY, BUSY_SNAPSHOT, EXTENSION, PYTHON, wait_for

# The connection that writes the first transaction, by {first}, is used again when the daemon has
# copied the WAL into the file: it is empty then, and SQLite takes it for none.
PROGRAM = """
import os, sqlite3, sys, time
path, extension, seconds = sys.argv[1], sys.argv[2], float(sys.argv[3])
loader = sqlite3.connect(":memory:")
loader.enable_load_extension(True)
loader.load_extension(extension)
db = sqlite3.connect(path, isolation_level=None)
rows = "WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c WHERE i < 1500) " \\
       "SELECT i, zeroblob(3900) AS b FROM c"
{first}
deadline = time.monotonic() + seconds
while os.path.getsize(path + "-wal") > 0:
    assert time.monotonic() < deadline, "the WAL was not copied"
    time.sleep(0.01)
db.execute("INSERT INTO t(b) VALUES ('again')")
assert db.execute("PRAGMA journal_mode").fetchone() == ("wal",)
other = sqlite3.connect(path, isolation_level=None)
db.execute("BEGIN")
assert db.execute("SELECT count(*) FROM t").fetchone() == (1501,)
other.execute("DELETE FROM t")
assert db.execute("SELECT count(*) FROM t").fetchone() == (1501,), "no snapshot"
db.execute("COMMIT")
assert db.execute("SELECT count(*) FROM t").fetchone() == (0,)
"""
WAYS = {
    "a transaction": """
db.execute("BEGIN")
db.execute("CREATE TABLE t(i INTEGER PRIMARY KEY, b)")
db.execute("INSERT INTO t " + rows)
db.execute("COMMIT")
""",
    "executescript": """
db.executescript("BEGIN; CREATE TABLE t(i INTEGER PRIMARY KEY, b); INSERT INTO t " + rows + "; COMMIT")
""",
    "CREATE TABLE AS": """
db.execute("CREATE TABLE t AS " + rows)
""",
    "a backup into the connection": """
loader.execute("CREATE TABLE t AS " + rows)
loader.commit()
loader.backup(db)
""",
    "VACUUM INTO a new name": """
loader.execute("CREATE TABLE t AS " + rows)
loader.commit()
loader.execute("VACUUM INTO ?", (path,))
""",
}


class TestFirstTransaction(harness.ClusterTest):
    def test_the_connection_that_wrote_it_works_on(self):
        for number, (way, first) in enumerate(WAYS.items()):
            with self.subTest(way):
                path = self.cluster[1].db(f"{self.database}-{number}")
                done = subprocess.run(
                    [PYTHON, "-c", PROGRAM.replace("{first}", first), str(path), str(EXTENSION),
                     str(20 * harness.SLOWNESS)],
                    capture_output=True, text=True, timeout=60 * harness.SLOWNESS,
                    env=harness.child_environment(sanitized_extension=True))
                self.assertEqual((done.returncode, done.stderr), (0, ""))


class TestFirstLock(harness.ClusterTest):
    """A first transaction has the write lock from its beginning, and leaves nothing before COMMIT."""
    env = {**harness.PATIENT, "FLOTILLA_MAX_TRANSACTION_MS": "120000"}

    def cases(self, *cases):
        """Each with a database of its own."""
        name = self.database
        for number, case in enumerate(cases):
            self.database = f"{name}-{number}"
            yield case

    def begin(self, node):
        client = self.client(node)
        for sql in ("PRAGMA page_size=8192", "BEGIN IMMEDIATE", "CREATE TABLE t AS SELECT 1 AS n"):
            client.sql(sql)
        return client

    def test_a_rollback_fixes_nothing(self):
        spills = "CREATE TABLE u AS SELECT zeroblob(5000000)"
        wanted = {"page_size": 1024, "encoding": "UTF-16be", "auto_vacuum": 2}
        for sql, node in self.cases(("SELECT 1", 1), ("CREATE TABLE u(n)", 2), (spills, 3)):
            first = self.client(1)
            first.call("how_long", "main", ["BEGIN IMMEDIATE", sql, "ROLLBACK"])
            self.assertEqual(self.cluster[1].db(self.database).stat().st_size, 0)
            second = self.client(node)
            for name, value in wanted.items():
                second.sql(f"PRAGMA {name}='{value}'")
            second.sql("CREATE TABLE t(n)")
            self.cluster.assert_same_bytes(self, self.database)
            reader = self.plain(1)
            self.assertEqual({name: reader.one(f"PRAGMA {name}") for name in wanted}, wanted)

    def test_a_second_writer_waits_for_its_end(self):
        leader, (follower, other) = self.cluster.leader(), self.cluster.followers()
        pairs = [(leader, leader), (leader, follower), (follower, leader), (follower, other)]
        for here, there, end in self.cases(*[(*p, e) for p in pairs for e in ("COMMIT", "ROLLBACK")]):
            first, second = self.begin(here), self.client(there, timeout=60)
            second.send("sql", "main", "BEGIN IMMEDIATE")
            self.assertTrue(second.waiting(0.2))
            first.sql(end)
            second.receive()
            self.assertEqual(second.one("SELECT count(*) FROM sqlite_schema"), int(end == "COMMIT"))
            second.sql("CREATE TABLE u(n)")
            second.sql("COMMIT")
            self.assertEqual(second.one("PRAGMA page_size"), 8192 if end == "COMMIT" else 4096)

    def test_a_second_writer_that_has_read_does_not_wait(self):
        first = self.begin(1)
        for node in (1, 2):
            second = self.client(node, timeout=3600)
            second.sql("BEGIN")
            second.sql("SELECT * FROM sqlite_schema")
            self.assert_sql_fails([BUSY], lambda: second.sql("CREATE TABLE u(n)", limit=5))
        first.sql("COMMIT")

    def test_it_outlives_its_daemon_and_the_leader(self):
        def restart(node):
            node.kill()
            node.start(wait=False)
        for fault in self.cases(restart, lambda node: node.kill(), lambda _: self.cluster.leader().kill()):
            node = self.cluster.followers()[0]
            client = self.begin(node)
            fault(node)
            client.sql("COMMIT")
            client.sql("INSERT INTO t VALUES (2)")
            self.revive()
            self.cluster.assert_same_bytes(self, self.database)
            self.wait_rows(node, 2)
            self.assertEqual(list(node.dir.glob(f"{self.database}*kept*")), [])

    def test_a_daemon_that_stops_waits_for_it(self):
        node, other = self.cluster.followers()
        first, second = self.begin(node), self.client(other, timeout=60)
        second.send("sql", "main", "BEGIN IMMEDIATE")
        os.kill(node.pid(), signal.SIGTERM)
        wait_for("the drain", lambda: first.one("SELECT lame_duck FROM flotilla_status") == "finishing")
        first.sql("COMMIT")
        second.receive()
        self.assertEqual(second.sql("SELECT n FROM t"), [(1,)])
        wait_for("the daemon to end", lambda: not node.pid())

    def test_a_file_that_was_adopted_meanwhile_is_not_overwritten(self):
        """The files are small so that their transaction 1 looks like an empty first page."""
        for write, read in self.cases(("CREATE TABLE t AS SELECT 7", "SELECT * FROM t"),
                                      ("CREATE VIEW v AS SELECT 7", "SELECT * FROM v"),
                                      ("PRAGMA user_version=7", "PRAGMA user_version")):
            late = self.client(1)
            late.sql("BEGIN")
            late.sql("SELECT * FROM sqlite_schema")
            with contextlib.closing(sqlite3.connect(self.cluster[2].db(self.database))) as made:
                made.execute(write)
            self.wait_rows(1, 7, read)
            self.assert_sql_fails([BUSY_SNAPSHOT], lambda: late.sql("CREATE TABLE u(n)"))
            late.sql("ROLLBACK")
            late.sql("CREATE TABLE u(n)")
            self.assertEqual(late.one(read), 7)

    def test_one_that_has_read_keeps_its_busy_timeout_after_a_slow_grant(self):
        """It asks for the lock in short slices of time. What follows the grant has all the rest."""
        leader, node = self.cluster.leader(), self.cluster.followers()[0]
        self.addCleanup(leader.kill, signal.SIGCONT)
        for _ in self.cases(*range(3)):
            late = self.client(node, timeout=30)
            late.sql("BEGIN")
            late.sql("SELECT * FROM sqlite_schema")
            with contextlib.closing(sqlite3.connect(leader.db(self.database))) as made:
                made.execute("PRAGMA user_version=7")
            self.wait_rows(node, 7, "PRAGMA user_version")
            leader.kill(signal.SIGSTOP)
            late.send("sql", "main", "CREATE TABLE u(n)", ())
            self.assertTrue(late.waiting(0.3))
            leader.kill(signal.SIGCONT)
            self.assert_sql_fails([BUSY_SNAPSHOT], late.receive)


class TestOpening(harness.ClusterTest):
    """As SQLite does it: programs look for the file, and others open it without making it."""

    def test_it_makes_an_empty_file_on_this_node_only(self):
        opened = self.client(1)
        path = self.cluster[1].db(self.database)
        self.assertEqual(path.stat().st_size, 0)
        self.assertEqual(opened.sql("SELECT * FROM sqlite_schema"), [])
        reader = harness.Client()
        self.clients.append(reader)
        reader.open(f"file:{path}?mode=ro", uri=True)
        self.assertEqual(reader.sql("SELECT * FROM sqlite_schema"), [])
        self.assertFalse(self.cluster[2].db(self.database).exists())
        opened.sql("CREATE TABLE t(n)")
        self.assertEqual(reader.sql("SELECT * FROM t"), [])
        self.cluster.wait_converged(self.database)
        self.assertTrue(self.cluster[2].db(self.database).exists())

    def test_the_journal_mode_is_wal_after_the_first_write(self):
        client = self.client(1)
        client.sql("CREATE TABLE t(n)")
        self.assertEqual(client.one("PRAGMA journal_mode"), "wal")

    @suite.no_waiting
    def test_it_has_a_position_and_can_be_waited_for(self):
        waiter = self.client(2)
        self.assertEqual(waiter.sql("SELECT flotilla_position(), flotilla_wait(0), flotilla_wait(1, 50)"),
                         [("0:0000000000000000", 1, 0)])
        waiter.send("sql", "main", "SELECT flotilla_wait(2, 60000)")
        self.assertTrue(waiter.waiting(0.1))
        self.client(1).sql("CREATE TABLE t(n)")
        self.assertEqual(waiter.receive(), [(1,)])
        self.assertEqual(waiter.sql("SELECT * FROM t"), [])


@suite.no_waiting
class TestLinearizable(harness.ClusterTest):
    """A database that is empty on this node may have been written to elsewhere."""
    env = harness.PATIENT
    TABLES = "SELECT name FROM sqlite_schema"

    def setUp(self):
        super().setUp()
        self.node, self.other = self.cluster.followers()
        self.reader = self.client(self.node, timeout=30)
        self.reader.sql("PRAGMA flotilla_read=linearizable")
        self.assertEqual(self.reader.sql(self.TABLES), [])

    def assert_not_confirmed(self):
        self.reader.sql("PRAGMA busy_timeout=300")
        self.assert_sql_fails([sqlite3.SQLITE_LOCKED], lambda: self.reader.sql(self.TABLES))
        self.assertIn("could not be confirmed", self.reader.one("SELECT last_error FROM flotilla_client"))
        self.reader.sql("PRAGMA busy_timeout=30000")

    def test_without_its_daemon_it_is_never_stale(self):
        self.node.kill()
        self.assertEqual(self.reader.sql(self.TABLES), [])
        self.client(self.other).sql("CREATE TABLE t(n)")
        self.assert_not_confirmed()
        self.assertEqual(self.reader.one("SELECT flotilla_wait(2, 50)"), 0)
        self.node.start()
        self.assertEqual(self.reader.sql(self.TABLES), [("t",)])

    def test_pages_that_came_before_the_daemon_died_are_brought_up_to_date(self):
        writer = self.client(self.other)
        writer.sql("CREATE TABLE t(n)")
        self.cluster.wait_converged(self.database)
        self.node.kill()
        writer.sql("CREATE TABLE u(n)")
        self.assertEqual(self.reader.sql(self.TABLES), [("t",), ("u",)])

    def test_without_a_majority_it_is_refused(self):
        self.cluster.leader().kill()
        self.other.kill()
        self.assert_not_confirmed()


if __name__ == "__main__":
    harness.main()
