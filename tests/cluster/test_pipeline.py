#!/usr/bin/python3
"""Explicit transactions with PRAGMA flotilla_pipeline follow each other before a majority has the
last one (doc/sql.md). No COMMIT succeeds that rests on a lost one."""
import signal
import time

import harness
from harness import SqlError, wait_for

BUSY_SNAPSHOT, INTERRUPT = 517, 9
TRANSFER = ["BEGIN IMMEDIATE", "UPDATE account SET n = n - 1 WHERE id = 1",
            "SELECT sum(n) FROM account", "UPDATE account SET n = n + 1 WHERE id = 2", "COMMIT"]


class TestPipeline(harness.ClusterTest):
    def setUp(self):
        super().setUp()
        self.leader = self.cluster.leader()
        with self.client(self.leader) as c:
            c.sql("CREATE TABLE t(n UNIQUE)")
            c.sql("CREATE TABLE account(id INTEGER PRIMARY KEY, n)")
            c.sql("INSERT INTO account VALUES (1, 0), (2, 0)")
        self.cluster.wait_converged(self.database)

    def writers(self, n, node=None, pipeline="on"):
        """Clients that have shared the lock already."""
        clients = [self.client(node or self.leader, timeout=20.0) for _ in range(n)]
        for c in clients:
            self.assertEqual(c.one(f"PRAGMA flotilla_pipeline = {pipeline}"), pipeline)
            c.sql("INSERT INTO t VALUES (-1)")
            c.sql("DELETE FROM t WHERE n = -1")
        time.sleep(0.2)  # that other nodes wanted the lock is forgotten
        return clients

    def stop(self, nodes):
        for n in nodes:
            n.kill(signal.SIGSTOP)
            self.addCleanup(n.kill, signal.SIGCONT)

    def go_on(self, nodes):
        for n in nodes:
            n.kill(signal.SIGCONT)

    def behind(self, first, second, *statements):
        """The second client asks for the lock while the first has it for these; then the first
        sends COMMIT. The second is stopped meanwhile, and keeps its turn on a busy machine."""
        holder = self.client(self.leader)
        holder.sql("BEGIN IMMEDIATE")
        for i, c in enumerate((first, second)):
            c.send("sql", "main", "BEGIN IMMEDIATE", ())
            wait_for(f"{i + 1} to wait",
                     lambda n=i + 1: self.leader.http("/status")[1]["buffer"]["waiting"] == n)
        second.kill(signal.SIGSTOP)
        holder.sql("ROLLBACK")
        first.receive()
        for sql in statements:
            first.sql(sql)
        return lambda: (first.send("sql", "main", "COMMIT", ()), second.kill(signal.SIGCONT))

    def rows(self, node):
        return self.plain(node).one("SELECT group_concat(n) FROM t")

    def test_it_reads_what_is_being_committed_and_waits_for_it(self):
        for end, rows in ("ROLLBACK", "1"), ("COMMIT", "1,2,102"):
            a, b = self.writers(2)
            n = 1 if end == "ROLLBACK" else 2
            commit = self.behind(a, b, f"INSERT INTO t VALUES ({n})")
            followers = self.cluster.followers()
            self.stop(followers)
            commit()
            b.receive()
            self.assertEqual(b.one("SELECT max(n) FROM t"), n)
            b.sql("INSERT INTO t SELECT max(n) + 100 FROM t")
            b.send("sql", "main", end, ())
            self.assertFalse(b.has_answer(0.1) or a.has_answer(0), "no majority has the row")
            self.assertEqual(self.rows(self.leader), None if n == 1 else "1")
            self.go_on(followers)
            a.receive()
            b.receive()
            self.assertEqual(self.rows(self.leader), rows)
            self.cluster.wait_converged(self.database)

    def assert_waits(self, second, sql):
        followers = self.cluster.followers()
        commit = self.behind(self.writers(1)[0], second, sql)
        self.stop(followers)
        commit()
        self.assertFalse(second.has_answer(0.2))
        self.go_on(followers)
        second.receive()

    def test_without_the_pragma_it_waits_before_it_begins(self):
        b, = self.writers(1, pipeline="off")
        self.assert_waits(b, "INSERT INTO t VALUES (1)")
        self.assertEqual(b.one("SELECT n FROM t"), 1)

    def test_nobody_begins_behind_a_new_schema(self):
        b, = self.writers(1)
        self.assert_waits(b, "CREATE TABLE u(a)")
        b.sql("INSERT INTO u VALUES (1)")
        b.sql("COMMIT")

    def test_what_rests_on_a_lost_transaction_fails(self):
        """The leader has it alone, and is stopped: the others go on without it."""
        a, b = self.writers(2)
        others = self.cluster.followers()
        commit = self.behind(a, b, "INSERT INTO t VALUES (1), (2), (3)")
        for n in others:
            n.kill()
        commit()
        b.receive()
        b.sql("INSERT INTO t VALUES (4)")
        b.call("begin_reading", "main", "SELECT n FROM t")
        self.stop([self.leader])
        for n in others:
            n.start(wait=False)
        self.client(others[0], timeout=30.0).sql("INSERT INTO t VALUES (7)")
        self.go_on([self.leader])
        self.assert_sql_fails([BUSY_SNAPSHOT], lambda: b.sql("COMMIT"))
        self.assert_sql_fails([BUSY_SNAPSHOT], a.receive)
        self.assert_sql_fails([INTERRUPT], lambda: b.call("read_on"))
        for i, c in enumerate((a, b)):  # both were rolled back
            self.assertEqual(c.call("transactions", "main", [
                "BEGIN IMMEDIATE", f"INSERT INTO t SELECT count(*) + {i * 100} + 10 FROM t",
                "COMMIT"], 1), 0)
        for n in self.cluster:
            self.assertEqual(self.rows(n), "7,11,112")

    def test_transfers_from_all_nodes_outlast_a_daemon(self):
        node = self.cluster.followers()[0]
        clients = [c for n in self.cluster for c in self.writers(3, n)]
        for c in clients:
            c.send("transactions", "main", TRANSFER, 300)
        wait_for("transfers", lambda: self.plain(node).one("SELECT max(n) FROM account") > 100)
        node.kill()
        for c in clients:
            c.receive(120)
        node.start()
        self.cluster.wait_converged(self.database)
        for n in self.cluster:
            self.assertEqual(self.plain(n).sql("SELECT n FROM account"), [(-2700,), (2700,)])
        self.cluster.assert_same_bytes(self, self.database)

    def test_savepoints_and_spills_leave_a_wal_that_can_be_recovered(self):
        """After a ROLLBACK TO, SQLite leaves out checksums that the next writer would continue."""
        fill = ("INSERT INTO account(n) SELECT randomblob(900) FROM (WITH RECURSIVE c(x) AS "
                "(SELECT 1 UNION ALL SELECT x + 1 FROM c WHERE x < 80) SELECT x FROM c)")
        rewrite = "UPDATE account SET n = randomblob(900) WHERE id > 40"
        a, b = self.writers(2)
        a.sql("PRAGMA cache_size = 5")
        commit = self.behind(a, b, "SAVEPOINT s", fill, rewrite, "ROLLBACK TO s",
                             "INSERT INTO account(n) VALUES (1)")
        followers = self.cluster.followers()
        self.stop(followers)
        commit()
        b.receive()
        time.sleep(0.05)  # in one batch with the first, it would be mended along with that
        b.sql("INSERT INTO account(n) VALUES (1)")
        b.send("sql", "main", "COMMIT", ())
        self.go_on(followers)
        a.receive()
        b.receive()
        self.stop([self.leader])
        for suffix in "", "-wal":
            name = f"{self.database}.db{suffix}"
            (self.cluster.base / name).write_bytes((self.leader.dir / name).read_bytes())
        copy = harness.Client(self.cluster.base / f"{self.database}.db", extension=False)
        self.addCleanup(copy.close)
        self.assertEqual(copy.one("SELECT count(*) FROM account"), 4)
        self.assertEqual(copy.one("PRAGMA integrity_check"), "ok")

    def test_a_database_that_is_attached_in_the_middle_is_refused(self):
        a, = self.writers(1)
        a.sql("BEGIN IMMEDIATE")
        a.sql("INSERT INTO t VALUES (1)")
        a.sql("ATTACH ':memory:' AS m")
        self.assert_sql_fails([BUSY_SNAPSHOT], lambda: a.sql("COMMIT"))
        self.assertIn("ATTACH", a.one("SELECT last_error FROM flotilla_client"))
        self.assertEqual(a.call("transactions", "main",
                                ["BEGIN IMMEDIATE", "INSERT INTO t VALUES (2)", "COMMIT"], 1), 0)
        self.assertEqual(self.rows(self.leader), "2")

    def test_a_wrong_value_is_an_error(self):
        c = self.client(self.leader)
        self.assertEqual(c.one("PRAGMA flotilla_pipeline"), "off")
        with self.assertRaisesRegex(SqlError, '"on" or "off", not "fast"'):
            c.sql("PRAGMA flotilla_pipeline = fast")
        self.assertEqual(c.one("PRAGMA flotilla_pipeline = 1"), "on")


if __name__ == "__main__":
    harness.main()
