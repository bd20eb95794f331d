#!/usr/bin/python3
"""What rests on SQLite's private memory (doc/reference/sqlite.md) holds, whether or not its offsets are proved.

TEST_SQLITES names folders with another libsqlite3.so.0, separated by colons. All tests then run with each.
"""
import json
import os
import signal
import threading
import time
import urllib.error
import urllib.request
from unittest import mock

import harness
import sqlitebuild
from harness import SqlError, wait_for
from test_pipeline import BATON_SHARED, BUSY_SNAPSHOT, PipelineTest

SCHEMA = """
    CREATE TABLE plain(v UNIQUE COLLATE NOCASE)
    CREATE TABLE tree(id INTEGER PRIMARY KEY, parent REFERENCES tree ON DELETE CASCADE)
    CREATE TABLE checked(v CHECK (mine(v)))
    CREATE TABLE filled(v, w DEFAULT (mine(1)))
    CREATE TABLE computed(v, w AS (mine(v)) STORED)
    CREATE TABLE indexed(v)
    CREATE INDEX by_mine ON indexed(mine(v))
    CREATE TABLE sorted(v UNIQUE COLLATE mine)
    CREATE VIEW seen AS SELECT mine(v) FROM plain
    CREATE TABLE near(v)
    CREATE TABLE far(v)
    CREATE TRIGGER one INSERT ON near BEGIN INSERT INTO far VALUES (1); END
    CREATE TRIGGER two INSERT ON far BEGIN SELECT mine(1); END
    CREATE TABLE parent(id INTEGER PRIMARY KEY)
    CREATE TABLE child(id REFERENCES parent ON DELETE SET NULL CHECK (mine(id)))
    CREATE VIRTUAL TABLE words USING fts5(v)
    PRAGMA foreign_keys = on"""
ORDINARY = """
    INSERT INTO plain VALUES (hex(randomblob(9)) || date())
    INSERT INTO plain SELECT max(v) || count(*) FROM plain WHERE v LIKE '%' ORDER BY v
    REPLACE INTO plain SELECT row_number() OVER (ORDER BY value) FROM json_each('[1, 2]')
    DELETE FROM tree WHERE id = 1"""
CALLING = """
    REPLACE INTO plain VALUES (mine(1))
    REPLACE INTO plain VALUES (upper(1))
    DELETE FROM plain WHERE v REGEXP ''
    REPLACE INTO plain SELECT my_sum(v) FROM plain
    REPLACE INTO plain SELECT my_sum(v) OVER () FROM plain
    DELETE FROM plain WHERE v < '' COLLATE mine
    DELETE FROM plain WHERE v < '' COLLATE RTRIM
    REPLACE INTO plain SELECT * FROM seen
    INSERT INTO checked VALUES (1)
    INSERT INTO filled(v) VALUES (1)
    INSERT INTO computed VALUES (1)
    INSERT INTO indexed VALUES (1)
    REPLACE INTO sorted VALUES (1)
    INSERT INTO near VALUES (1)
    DELETE FROM parent WHERE id = 1
    INSERT INTO words VALUES (1)"""


def lines(text):
    return text.strip().split("\n")


class PrivateTest(PipelineTest):
    host = {}
    is_proved = True

    def setUp(self):
        super().setUp()
        self.shares = self.is_proved and self.client(1).one("SELECT sqlite_version()") >= "3.39"

    def client(self, node, database=None, **options):
        """That of the class's SQLite, in which the proof succeeds or fails."""
        options["env"] = {**self.host, "TEST_EXTENSION": str(harness.EXTENSION)}
        with mock.patch.object(harness, "EXTENSION", self.extension()):
            return super().client(node, database, **options)

    def extension(self):
        return harness.EXTENSION if self.is_proved else harness.BUILD / "tests/cluster/unproved.so"

    def stop_with_lock(self, client, sql):
        client.send("stop_with_lock", "main", sql)
        wait_for("the client to stop", lambda: harness.process_state(client.process.pid) == "T", 30)

    def is_shared(self, client, sql):
        self.stop_with_lock(client, sql)
        fence = (self.leader.dir / f"{self.database}.db-fence").read_bytes()
        client.kill(signal.SIGCONT)
        client.receive()
        return fence[BATON_SHARED:BATON_SHARED + 4] != bytes(4)

    def wait_queue(self, n):
        wait_for(f"{n} to wait", lambda: self.leader.http("/status")[1]["buffer"]["waiting"] == n)

    def ask_behind(self, clients, statements):
        """They ask for the lock while the row 1 is written, which the leader alone gets. Returns the killed nodes."""
        first, = self.writers(1, pipeline="off")
        holder, others = self.client(self.leader), self.cluster.followers()
        if self.is_proved:
            holder.sql("BEGIN IMMEDIATE")
            first.send("stop_with_lock", "main", "INSERT INTO t VALUES (1)")
            self.wait_queue(1)
        else:  # they poll, and are in no queue
            self.stop_with_lock(first, "INSERT INTO t VALUES (1)")
        for n, (client, sql) in enumerate(zip(clients, statements), 2):
            client.send("sql", "main", sql, ())
            if self.is_proved:
                self.wait_queue(n)
        if self.is_proved:
            self.stop(clients)
            holder.sql("ROLLBACK")
            wait_for("the first to stop", lambda: harness.process_state(first.process.pid) == "T", 30)
        for node in others:
            node.kill()
        self.go_on([first, *clients])
        wait_for("the row", lambda: self.leader.http("/status")[1]["last_index"] >
                 self.leader.http("/status")[1]["commit_index"])
        first.kill()  # or it would write the row again
        self.clients.remove(first)
        first.close()
        return others


class TestProved(PrivateTest):

    def test_only_a_statement_that_calls_the_application_has_the_lock_alone(self):
        c, = self.writers(1, pipeline="off")
        c.call("register", "main")
        for sql in lines(SCHEMA):
            c.sql(sql)
        self.assertEqual([sql for sql in lines(ORDINARY) if self.is_shared(c, sql) != self.shares], [])
        self.assertEqual([sql for sql in lines(CALLING) if self.is_shared(c, sql)], [])

    def test_a_prepared_statement_notices_a_new_trigger(self):
        c, = self.writers(1, pipeline="off")
        c.call("register", "main")
        self.assertEqual(self.is_shared(c, "INSERT INTO t VALUES (NULL)"), self.shares)
        self.client(self.leader).sql("CREATE TRIGGER later INSERT ON t BEGIN SELECT mine(1); END")
        self.assertFalse(self.is_shared(c, "INSERT INTO t VALUES (NULL)"))

    def test_a_prepared_statement_outlives_its_virtual_table(self):
        c, = self.writers(1, pipeline="off")
        for sql in "CREATE VIRTUAL TABLE words USING fts5(v)", "INSERT INTO words VALUES ('a')", "DROP TABLE words":
            c.sql(sql)
        self.assertIn("no such table", str(self.assert_sql_fails([1], lambda: c.sql("INSERT INTO words VALUES ('a')"))))

    def test_a_statement_that_defers_foreign_keys_has_the_lock_alone(self):
        """The rollback before a rerun would end that PRAGMA."""
        c, = self.writers(1, pipeline="off")
        c.sql("PRAGMA defer_foreign_keys = on")
        self.assertEqual([self.is_shared(c, "INSERT INTO t VALUES (NULL)") for _ in "ab"], [False, self.shares])

    def test_a_connection_with_a_hook_has_the_lock_alone(self):
        for pipeline in "off", "on":
            c, = self.writers(1, pipeline=pipeline)
            for kind in "update", "preupdate", "commit", "rollback":
                if c.call("hook", "main", kind, True):
                    self.assertFalse(self.is_shared(c, "INSERT INTO t VALUES (NULL)"), kind)
                c.call("hook", "main", kind, False)
                self.assertEqual(self.is_shared(c, "INSERT INTO t VALUES (NULL)"), self.shares, kind)

    def test_no_answer_rests_on_a_lost_row(self):
        """An error reruns its statement, or is replaced if that has no time left or is pipelined."""
        clients = rerun, kept, late, calling = self.writers(4, pipeline="off")
        clients += self.writers(1)
        for c in rerun, kept:
            c.sql("PRAGMA busy_timeout = 60000")
        calling.call("register", "main")
        late.sql("PRAGMA busy_timeout = 1000")
        others = self.ask_behind([rerun, kept, clients[4], late, calling], [
            "INSERT INTO t SELECT n FROM t WHERE n = 1",
            "INSERT OR FAIL INTO t SELECT NULL FROM t WHERE n = 1 UNION ALL SELECT n FROM t WHERE n = 1",
            "INSERT INTO t SELECT n FROM t WHERE n = 1 RETURNING n",
            "INSERT INTO t SELECT n FROM t WHERE n = 1",
            "DELETE FROM t WHERE n = 1 AND mine(n)"])
        late.has_answer(1)  # its time passes
        self.overtake_leader(others)
        for c in clients:
            try:
                c.receive(60)
            except SqlError as e:
                self.assertEqual(e.primary, harness.BUSY, str(e))
                self.assertIn("database is locked", str(e))
                self.assertNotIn(c, (rerun, kept))
        self.assertEqual(calling.call("calls"), 0)
        self.assertEqual(self.rows(self.leader), "7")
        self.assert_sql_fails([2067], lambda: rerun.sql("INSERT INTO t VALUES (7)"))

    def test_an_interrupted_read_leaves_a_reserved_transaction_open(self):
        c, = self.writers(1, pipeline="off")
        c.sql("PRAGMA flotilla_reserve = always")
        c.sql("CREATE TEMP TABLE mine(v)")
        for step in range(100):
            c.call("how_long", "main", ["BEGIN", "SAVEPOINT s", "INSERT INTO mine VALUES (1)"])
            ended, is_open = c.call("interrupt_at", "main", "SELECT sum(n) FROM account", step)
            self.assertTrue(is_open, step)
            self.assertEqual(c.one("SELECT count(*) FROM mine"), 1)
            c.call("how_long", "main", ["INSERT INTO t VALUES (1)", "ROLLBACK TO s", "ROLLBACK"])
            if ended == "ok":
                break
        self.assertEqual((ended, step > 0, self.rows(self.leader)), ("ok", True, None))

    def test_writers_on_all_nodes_lose_no_count(self):
        clients = [self.client(n, timeout=30.0) for n in (1, 1, 2, 3)]
        for c in clients:
            c.send("repeat", "main", "UPDATE account SET n = n + 1", 25)
        for c in clients:
            c.receive(60)
        self.wait_rows(1, 200, "SELECT sum(n) FROM account")

    def test_a_late_loader_waits_for_its_busy_timeout_once(self):
        late = harness.Client(self.leader.db(self.database), timeout=0.5, extension=False,
                              env={**harness.child_environment(sanitized_extension=True), **self.host,
                                   "TEST_EXTENSION": str(harness.EXTENSION)})
        self.addCleanup(late.close)
        late.call("load", "main", str(self.extension()))
        self.client(self.leader).sql("BEGIN IMMEDIATE")
        began = time.monotonic()
        self.assert_sql_fails([harness.BUSY], lambda: late.sql("INSERT INTO t VALUES (1)"))
        self.assertGreater(time.monotonic() - began, 0.45)
        self.assertLess(late.one("SELECT wait_ms FROM flotilla_client"), 4 * 500 * harness.SLOWNESS)

    def test_an_exclusive_locking_mode_locks_nobody_out(self):
        c = self.client(self.leader, timeout=0.1)
        c.open(":memory:", 0.1, name="other")
        c.sql(f"ATTACH '{self.leader.db(self.database)}' AS r", connection="other")
        c.sql("PRAGMA locking_mode = exclusive", connection="other")
        try:
            c.sql("INSERT INTO r.t VALUES (1)", connection="other")
        except SqlError as e:
            self.assertEqual((e.primary, self.is_proved), (harness.BUSY, False))
        self.client(self.leader).sql("INSERT INTO t VALUES (2)")
        self.cluster.assert_same_bytes(self, self.database)


class TestUnproved(TestProved):
    is_proved = False


class TestNewSqlite(TestProved):
    @classmethod
    def setUpClass(cls):
        cls.host = sqlitebuild.host(sqlitebuild.FULL)
        super().setUpClass()


class TestLoss(PrivateTest):

    def test_a_pipelined_rollback_reports_it(self):
        for has_cursor in False, True:
            a, b = self.writers(2)
            others = self.cluster.followers()
            commit = self.behind(a, b, "INSERT INTO t VALUES (1), (2), (3)")
            for n in others:
                n.kill()
            commit()
            b.receive()
            self.assertEqual(b.one("SELECT count(*) FROM t"), 3)
            if has_cursor:
                b.call("begin_reading", "main", "SELECT n FROM t")
            self.overtake_leader(others)
            self.assert_sql_fails([BUSY_SNAPSHOT], lambda: b.sql("ROLLBACK"))
            self.leader = self.cluster.leader()
            self.client(self.leader, timeout=20.0).sql("DELETE FROM t")

    def test_it_causes_no_error_over_http(self):
        def post():
            url = f"http://{self.leader.host}:{self.leader.http_port}/_db/{self.database}/sql"
            body = json.dumps({"sql": "INSERT INTO t SELECT n FROM t WHERE n = 1"}).encode()
            try:
                with urllib.request.urlopen(urllib.request.Request(url, body, {"Content-Type": "application/json"}),
                                            timeout=60) as answer:
                    answers.append(answer.status)
            except urllib.error.HTTPError as e:
                answers.append(e.code)

        answers, thread = [], threading.Thread(target=post)
        post()
        others = self.ask_behind([mock.Mock(send=lambda *_: thread.start())], [None])
        self.overtake_leader(others)
        thread.join()
        self.assertIn(answers, ([200, 200], [200, 503]))


for i, folder in enumerate(filter(None, os.environ.get("TEST_SQLITES", "").split(":"))):
    for base in TestProved, TestUnproved:
        globals()[f"{base.__name__}{i}"] = type(f"{base.__name__}{i}", (base,), {"host": {"LD_LIBRARY_PATH": folder}})
    del base

if __name__ == "__main__":
    harness.main()
