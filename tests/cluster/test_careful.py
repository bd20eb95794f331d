#!/usr/bin/python3
"""By default, an explicit transaction begins behind pending ones, and every answer is true of what is committed
(doc/reference/sql.md)."""
import contextlib
import signal
import sqlite3
import tempfile

import harness
from harness import SqlError, wait_for
from test_pipeline import BUSY_SNAPSHOT, RETURNING, PipelineTest

ERROR, INTERRUPT = 1, 9
SCHEMA = """CREATE TABLE bill(id INTEGER PRIMARY KEY, paid);
CREATE TABLE log(id INTEGER PRIMARY KEY, what TEXT NOT NULL, size CHECK (size >= 0));
CREATE INDEX log_what ON log(what);
CREATE TABLE shop(id INTEGER PRIMARY KEY AUTOINCREMENT, bill REFERENCES bill DEFERRABLE INITIALLY DEFERRED, v);
CREATE TABLE item(shop REFERENCES shop DEFERRABLE INITIALLY DEFERRED);
CREATE TABLE only_one(id INTEGER PRIMARY KEY CHECK (id = 1), v);
CREATE TABLE part(bill REFERENCES bill);
CREATE TABLE copied(v);
CREATE TRIGGER copies BEFORE INSERT ON copied WHEN EXISTS (SELECT 1 FROM copied) BEGIN SELECT RAISE(ABORT, 'no'); END;
CREATE TABLE quiet(v);
CREATE TABLE counter(id INTEGER PRIMARY KEY, n INT NOT NULL, maybe, stock CHECK (stock >= 0), name UNIQUE);
CREATE TABLE strict(id INTEGER PRIMARY KEY, n INT) STRICT;
INSERT INTO counter VALUES (1, 0, 0, 5, 'a'), (2, 0, 0, 5, 'b');
INSERT INTO strict VALUES (1, 0);
INSERT INTO bill VALUES (1, 0);
INSERT INTO quiet VALUES (5);
WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c WHERE x < 3000)
INSERT INTO log(what, size) SELECT printf('%099d', x), 1 FROM c"""
PENDING = ("UPDATE bill SET paid = paid + 1", "INSERT INTO bill(paid) VALUES (7)", "INSERT INTO t VALUES (1)",
           "INSERT INTO log(what, size) VALUES ('pending', 1)", "INSERT INTO shop(bill) VALUES (1)",
           "INSERT INTO only_one(v) VALUES (1)", "INSERT INTO copied VALUES (1)", "INSERT INTO item VALUES (1)",
           "UPDATE counter SET n = n + 1 WHERE id = 1", "UPDATE strict SET n = n + 1")
COUNT = "UPDATE counter SET n = n + 10, maybe = maybe - 1 WHERE id = 1"
UNDO = ("DELETE FROM t", "DELETE FROM only_one", "DELETE FROM copied", "DELETE FROM bill WHERE id > 1")
APPEND = "INSERT INTO log(what, size) VALUES ('own', 1)"
SPLIT = "INSERT INTO log(what, size) VALUES " + ", ".join(["(printf('own%0900d', 0), 1)"] * 6)


class CarefulTest(PipelineTest):
    def setUp(self):
        super().setUp()
        with self.client(self.leader) as c:
            c.sql("BEGIN")
            for sql in SCHEMA.split(";\n"):
                c.sql(sql)
            c.sql("COMMIT")
        self.cluster.wait_converged(self.database)

    def writers(self, n, node=None, pipeline=None):
        clients = [self.client(node or self.leader, timeout=20.0) for _ in range(n)]
        for c in clients:
            c.sql("PRAGMA foreign_keys = on")
            c.sql("INSERT INTO t VALUES (-1)")
            c.sql("DELETE FROM t WHERE n = -1")
        return clients

    def begin_behind_pending(self, first, second, halt=None, pending=PENDING):
        """The second client has begun, and no majority has the first one's transaction."""
        wait_for("the end of the other nodes' interest", lambda: all(first.sql(sql) == [] for sql in UNDO))
        followers = self.cluster.followers()
        commit = self.behind(first, second, *pending)
        (halt or self.stop)(followers)
        commit()
        self.assertTrue(second.has_answer(5), "it waits for the commit before it")
        second.receive()
        return followers

    def count(self, what, node=None):
        return self.client(node or self.leader).one("SELECT count(*) FROM log WHERE what = ?", what)


def kill(nodes):
    for n in nodes:
        n.kill()


class TestAnswers(CarefulTest):
    def test_other_pages_and_new_rows_need_no_wait(self):
        a, b = self.writers(2)
        followers = self.begin_behind_pending(a, b)
        for sql in ("SELECT v FROM quiet", "UPDATE account SET n = 3", APPEND, APPEND + " RETURNING id",
                    "INSERT INTO log(what, size) SELECT 'own', v FROM quiet", "INSERT INTO shop(v) VALUES (1) RETURNING id",
                    COUNT, COUNT, "UPDATE counter SET maybe = 'none' WHERE id = 3"):
            b.send("sql", "main", sql, ())
            self.assertTrue(b.has_answer(5), sql)
            b.receive()
        b.send("sql", "main", "COMMIT", ())
        self.assertFalse(b.has_answer(0.1) or a.has_answer(0), "no majority has them")
        self.go_on(followers)
        a.receive()
        b.receive()
        self.assertEqual((self.count("pending"), self.count("own")), (1, 3))
        self.assertEqual(b.sql("SELECT n, maybe FROM counter"), [(21, -2), (0, 0)])
        self.assertEqual(b.one("PRAGMA integrity_check"), "ok")

    def test_whatever_could_show_a_pending_row_waits_for_it(self):
        cases = (["SELECT paid FROM bill"], ["UPDATE bill SET paid = 0 WHERE paid > 99"],
                 ["INSERT INTO t VALUES (1)"], ["INSERT OR IGNORE INTO t VALUES (1)"],
                 ["INSERT INTO part VALUES (2)"], ["INSERT INTO only_one(v) VALUES (2)"],
                 ["INSERT INTO copied VALUES (2)"], ["INSERT INTO log(id, what) VALUES (9000000, 'own')"],
                 ["INSERT INTO log(what, size) VALUES ('own', (SELECT count(*) FROM log))"],
                 [APPEND, "SELECT max(id) FROM log"], [SPLIT, "SELECT count(*) FROM log WHERE what = 'pending'"],
                 ["INSERT INTO shop(v) VALUES (1)", "SELECT seq FROM sqlite_sequence"],
                 ["PRAGMA mmap_size = 1000000", "SELECT paid FROM bill"], ["PRAGMA freelist_count"],
                 [COUNT + " RETURNING n"], [COUNT + " AND n > 0"], [COUNT + " AND maybe IS NULL"],
                 [COUNT, "SELECT n FROM counter WHERE id = 1"], ["UPDATE counter SET n = maybe + 1 WHERE id = 1"],
                 ["UPDATE counter SET stock = stock - n WHERE id = 1"], ["UPDATE counter SET name = n WHERE id = 1"],
                 ["UPDATE OR IGNORE counter SET n = maybe WHERE id = 1"], ["UPDATE strict SET n = n + 1 WHERE id = 1"],
                 ["UPDATE bill SET paid = 0 WHERE id = 2"])
        a, = self.writers(1)
        for *before, last in cases:
            with self.subTest(last), self.writers(1)[0] as b:
                followers = self.begin_behind_pending(a, b)
                for sql in before:
                    b.sql(sql)
                b.send("sql", "main", last, ())
                has_answered = b.has_answer(0.1)
                self.go_on(followers)
                a.receive()
                try:
                    b.receive()
                except SqlError as e:
                    self.assertEqual(e.code & 0xff, 19, e)
                b.sql("ROLLBACK")
                self.assertFalse(has_answered)
            self.cluster.wait_converged(self.database)
            self.leader = self.cluster.leader()

    def test_a_row_that_has_moved_to_a_new_page_is_still_pending(self):
        """A full root is split: all its rows go to new pages."""
        a, b = self.writers(2)
        followers = self.begin_behind_pending(a, b)
        b.sql("INSERT INTO shop(v) VALUES (zeroblob(3000)), (zeroblob(3000))")
        b.send("sql", "main", "SELECT bill FROM shop WHERE id = 1", ())
        self.assertFalse(b.has_answer(0.1))
        self.go_on(followers)
        self.assertEqual(b.receive(), [(1,)])

    def test_an_update_that_changes_nothing_in_a_pending_row_commits_behind_it(self):
        a, b = self.writers(2)
        followers = self.begin_behind_pending(a, b)
        b.sql("UPDATE counter SET n = 1 WHERE id = 1")
        b.send("sql", "main", "COMMIT", ())
        self.assertFalse(b.has_answer(0.1))
        self.go_on(followers)
        a.receive()
        b.receive()
        self.cluster.wait_converged(self.database)
        self.assertEqual(self.plain(followers[0]).sql("SELECT sum(n), (SELECT * FROM pragma_quick_check) FROM counter"), [(1, "ok")])
        self.cluster.assert_same_bytes(self, self.database)

    def test_a_new_table_does_not_pass_for_the_old_owner_of_its_page(self):
        """Its root is a free page that still points to what is now another table's leaf."""
        fill = "INSERT INTO %s SELECT id, 0, zeroblob(3000) FROM log LIMIT %d"
        c = self.client(self.leader)
        for sql in ("PRAGMA secure_delete = off", "CREATE TABLE src(id INTEGER PRIMARY KEY, v, b)",
                    "CREATE TABLE old(id INTEGER PRIMARY KEY, v, b)", fill % ("old", 600)):
            c.sql(sql)
        inner = c.sql("SELECT pageno FROM dbstat WHERE name = 'old' AND pagetype = 'internal' AND path != '/'")
        for sql in "DROP TABLE old", fill % ("src", 10), "BEGIN":
            c.sql(sql)
        for i in range(700):
            c.sql(f"CREATE TABLE p{i}(v)")
            if c.sql(f"SELECT rootpage FROM sqlite_schema WHERE name = 'p{i}'")[0] in inner:
                break
        for sql in "ROLLBACK", "BEGIN", *(f"CREATE TABLE p{k}(v)" for k in range(i)), "COMMIT":
            c.sql(sql)
        a, b = self.writers(2)
        followers = self.begin_behind_pending(a, b, pending=["UPDATE src SET v = 1 WHERE id = 2"])
        b.sql("CREATE TABLE copy(id, v)")
        self.assertIn(b.sql("SELECT rootpage FROM sqlite_schema WHERE name = 'copy'")[0], inner)
        b.send("sql", "main", "INSERT INTO copy SELECT id, v FROM src", ())
        self.assertFalse(b.has_answer(0.1))
        self.go_on(followers)
        b.receive()

    def test_the_applications_progress_handler_keeps_working(self):
        a, b = self.writers(2)
        followers = self.begin_behind_pending(a, b)
        b.sql(APPEND)
        self.assertGreater(b.call("count_progress", "main", "SELECT sum(n) FROM account"), 0)
        b.send("count_progress", "main", "SELECT max(id) FROM log")
        self.assertFalse(b.has_answer(0.1))
        self.go_on(followers)
        self.assertGreater(b.receive(), 0)

    def test_a_single_statement_returns_only_committed_rows(self):
        b, = self.writers(1)
        self.assert_waits(b, "INSERT INTO t VALUES (1)", RETURNING)
        self.assertEqual(b.call("read_on"), [(101,)])

    def test_other_files_can_join_in_the_middle(self):
        other = self.leader.db(self.database + "-other")
        a, = self.writers(1)
        a.sql(f"ATTACH '{other}' AS o")
        a.sql("CREATE TABLE o.u(v)")
        a.sql("DETACH o")
        for n, statements in enumerate(([f"ATTACH '{other}' AS o", "INSERT INTO o.u VALUES (1)"],
                                        ["CREATE TEMP TABLE u AS SELECT 1"]), 1):
            b, = self.writers(1)
            followers = self.begin_behind_pending(a, b)
            for sql in APPEND, *statements:
                b.sql(sql) if sql == APPEND else (self.go_on(followers), b.sql(sql))
            a.receive()
            b.sql("COMMIT")
            self.assertEqual((b.one("SELECT count(*) FROM u"), self.count("own")), (1, n))
        self.cluster.wait_converged(self.database)
        self.cluster.assert_same_bytes(self, self.database)


class TestFailures(CarefulTest):
    def test_a_statement_that_waited_for_a_lost_transaction_fails_and_so_does_commit(self):
        a, b = self.writers(2)
        others = self.begin_behind_pending(a, b, kill)
        b.sql(APPEND)
        b.send("sql", "main", "SELECT paid FROM bill", ())
        self.overtake_leader(others)
        self.assert_sql_fails([BUSY_SNAPSHOT], b.receive)
        self.assert_sql_fails([BUSY_SNAPSHOT], a.receive)
        self.assert_sql_fails([BUSY_SNAPSHOT], lambda: b.sql("SELECT v FROM quiet"))
        self.assert_sql_fails([BUSY_SNAPSHOT], lambda: b.sql("COMMIT"))
        self.assertEqual(b.sql("SELECT paid, (SELECT count(*) FROM log) FROM bill"), [(0, 3000)])
        self.assertEqual(b.call("transactions", "main", ["BEGIN IMMEDIATE", APPEND, "COMMIT"], 1), 0)

    def test_an_update_that_changes_nothing_in_a_lost_row_is_lost_with_it(self):
        other = self.leader.db(self.database + "-other")
        with self.client(self.leader, self.database + "-other") as c:
            c.sql("CREATE TABLE u(v)")
        local = self.enterContext(tempfile.TemporaryDirectory()) + "/local.db"
        with contextlib.closing(sqlite3.connect(local)) as c:
            c.executescript("PRAGMA journal_mode = wal; CREATE TABLE u(v)")
        for path in None, other, local:
            self.cluster.wait_converged(self.database)
            self.leader = self.cluster.leader()
            a, b = self.writers(2)
            a.sql("DELETE FROM t")
            others = self.begin_behind_pending(a, b, kill)
            b.sql("UPDATE counter SET n = 1 WHERE id = 1")
            self.overtake_leader(others)
            self.assert_sql_fails([BUSY_SNAPSHOT], a.receive)
            b.sql(f"ATTACH '{path}' AS o" if path else "SELECT 1")
            b.sql("INSERT INTO o.u VALUES (1)" if path else "SELECT 1")
            self.assert_sql_fails([BUSY_SNAPSHOT], lambda c=b: c.sql("COMMIT"))
            self.assertEqual(b.one("SELECT sum(n) FROM counter"), 0)
            self.assertEqual(b.one("SELECT count(*) FROM o.u" if path else "SELECT 0"), 0)

    def test_a_rollback_behind_a_lost_transaction_succeeds(self):
        a, b = self.writers(2)
        others = self.begin_behind_pending(a, b, kill)
        b.sql(APPEND)
        self.overtake_leader(others)
        b.sql("ROLLBACK")
        self.assert_sql_fails([BUSY_SNAPSHOT], a.receive)
        self.assertEqual((self.count("pending"), self.count("own")), (0, 0))

    def test_an_interrupt_ends_the_wait_and_the_transaction(self):
        a, = self.writers(1)
        for n, (sql, has_daemon) in enumerate((("SELECT paid FROM bill", True), ("DELETE FROM bill", True),
                                               ("SELECT paid FROM bill", False)), 1):
            b, = self.writers(1)
            b.call("obey_interrupts")
            followers = self.begin_behind_pending(a, b)
            b.sql(APPEND)
            b.send("sql", "main", sql, ())
            self.assertFalse(b.has_answer(0.1))
            if not has_daemon:
                self.leader.kill()
            b.kill(signal.SIGUSR2)
            self.assert_sql_fails([INTERRUPT], b.receive)
            self.assert_sql_fails([BUSY_SNAPSHOT, ERROR], lambda c=b: c.sql("COMMIT"))
            self.assertFalse(a.has_answer(0), "no majority has it")
            self.go_on(followers)
            a.receive()
            self.assertEqual((self.count("pending", followers[0]), self.count("own", followers[0])), (n, 0))
            self.assertEqual(b.call("transactions", "main", ["BEGIN IMMEDIATE", COUNT, "COMMIT"], 1), 0)
            if has_daemon:
                self.cluster.wait_converged(self.database)
                self.leader = self.cluster.leader()

    def test_a_statement_that_waits_outlasts_its_daemon(self):
        a, b = self.writers(2)
        followers = self.begin_behind_pending(a, b)
        b.sql(APPEND)
        b.send("sql", "main", "SELECT paid FROM bill WHERE id = 1", ())
        self.assertFalse(b.has_answer(0.1))
        self.leader.kill()
        self.go_on(followers)
        self.assertEqual(b.receive(), [(1,)])
        b.sql("COMMIT")
        a.receive()
        self.assertEqual((self.count("pending", followers[0]), self.count("own", followers[0])), (1, 1))
        self.leader.start()
        self.cluster.wait_converged(self.database)
        self.cluster.assert_same_bytes(self, self.database)

    def test_spilled_rows_stay_while_their_transaction_finishes_the_earlier_ones(self):
        with self.client(self.leader) as c:
            c.sql("CREATE TABLE big AS SELECT 0 AS v, zeroblob(3000) FROM log LIMIT 200")
        for n, waits in enumerate(("SELECT paid FROM bill", "CREATE TEMP TABLE u AS SELECT 1"), 1):
            self.cluster.wait_converged(self.database)
            self.leader = self.cluster.leader()
            a, b = self.writers(2)
            b.sql("PRAGMA cache_size = 10")
            followers = self.begin_behind_pending(a, b)
            b.sql("UPDATE big SET v = v + 1")
            self.leader.kill()
            self.go_on(followers)
            b.sql(waits)
            self.assertEqual(b.one("SELECT sum(v) FROM big"), 200 * n)
            b.sql("COMMIT")
            a.receive()
            self.leader.start()
            self.cluster.wait_converged(self.database)
            self.assertEqual([self.plain(node).one("SELECT sum(v) FROM big") for node in self.cluster], [200 * n] * 3)
            self.cluster.assert_same_bytes(self, self.database)

    def test_no_part_of_a_statement_that_waited_in_vain_stays_in_another_file(self):
        a, b = self.writers(2)
        b.sql("CREATE TEMP TABLE u(v)")
        self.overtake_leader(self.begin_behind_pending(a, b, kill))
        with self.assertRaisesRegex(SqlError, "database is locked") as caught:
            b.sql("INSERT INTO u SELECT id FROM log NOT INDEXED")
        self.assertEqual(caught.exception.code, BUSY_SNAPSHOT)
        self.assert_sql_fails([BUSY_SNAPSHOT, ERROR], lambda: b.sql("COMMIT"))
        self.assertEqual(b.one("SELECT count(*) FROM u"), 0)

    def test_a_check_behind_a_lost_transaction_reports_no_damage(self):
        a, b = self.writers(2)
        self.overtake_leader(self.begin_behind_pending(a, b, kill))
        for sql in "PRAGMA integrity_check", "PRAGMA quick_check", "SELECT * FROM pragma_quick_check":
            self.assert_sql_fails([BUSY_SNAPSHOT, INTERRUPT], lambda s=sql: b.sql(s))

    def test_transactions_from_all_nodes_outlast_a_daemon(self):
        transfer = ["BEGIN IMMEDIATE", APPEND, "UPDATE account SET n = n + 1 WHERE id = 1", "COMMIT"]
        node = self.cluster.followers()[0]
        clients = [c for n in self.cluster for c in self.writers(3, n)]
        for i, c in enumerate(clients):
            c.send("transactions", "main", transfer if i % 3 == 0 else transfer[:2] + transfer[3:], 200)
        wait_for("transactions", lambda: self.plain(node).one("SELECT count(*) FROM log") > 3200)
        node.kill(signal.SIGKILL)
        self.assertEqual([c.receive(120) for c in clients], [0] * 9)
        node.start()
        self.cluster.wait_converged(self.database)
        self.assertEqual((self.count("own"), self.plain(node).one("SELECT sum(n) FROM account")), (1800, 600))
        self.cluster.assert_same_bytes(self, self.database)


if __name__ == "__main__":
    harness.main()
