#!/usr/bin/python3
"""libSQL's protocol, request by request, and the streams behind it. test_libsql.py has the clients.

SQLite itself is the oracle for what statements do. Everything is aimed at nodes that the test
started, on 127.0.0.1."""
import base64
import concurrent.futures
import contextlib
import http.client
import json
import os
import random
import re
import signal
import sqlite3
import time

import harness
import suite
from harness import SLOWNESS, wait_for
from test_sql import FOR_EVER, SqlTest, kill_workers

CLOSE = {"type": "close"}
STREAM_SLOTS = 16
RECENT_BATONS = 256


# ---- Fixture ------------------------------------------------------------------


def encode(v):
    if isinstance(v, bytes):
        return {"type": "blob", "base64": base64.b64encode(v).decode().rstrip("=")}
    if isinstance(v, int):
        return {"type": "integer", "value": str(v)}
    return {"type": "null"} if v is None else {"type": "text" if isinstance(v, str) else "float",
                                               "value": v}


def decode(v):
    if v["type"] == "blob":
        return base64.b64decode(v["base64"])
    return None if v["type"] == "null" else {"integer": int, "float": float, "text": str}[v["type"]](v["value"])


def execute(sql, *args):
    return {"type": "execute", "stmt": {"sql": sql, "args": [encode(a) for a in args]}}


def batch(*statements):
    """As the clients send it: all or nothing."""
    steps = [{"stmt": {"sql": sql}, "condition": {"type": "ok", "step": i - 1} if i else None}
             for i, sql in enumerate((*statements, "COMMIT"))]
    failed = {"type": "not", "cond": {"type": "ok", "step": len(statements)}}
    return {"type": "batch",
            "batch": {"steps": [*steps, {"stmt": {"sql": "ROLLBACK"}, "condition": failed}]}}


class Refused(Exception):
    """A request of a pipeline has failed (status 200), or the pipeline as a whole."""

    def __init__(self, status, error):
        super().__init__(f"{status} {error}")
        self.status, self.code, self.message = status, error["code"], error["message"]
        self.extended, self.commit = error.get("extended_code"), error.get("commit")


class Stream:
    def __init__(self, test, node=1, token=None, base=None, query=""):
        self.test, self.node, self.query, self.baton = test, node, query, None
        self.base = base or f"/_db/{test.database}"
        self.headers = {"Authorization": f"Bearer {token}", "X-Forwarded-For": "192.0.2.1"} if token else {}

    def send(self, route, body):
        c = http.client.HTTPConnection("127.0.0.1", self.test.cluster[self.node].http_port,
                                       timeout=60 * SLOWNESS)
        c.request("POST", f"{self.base}/{route}{self.query}",
                  body if isinstance(body, bytes) else json.dumps({**body, "baton": self.baton}),
                  self.headers)
        return c

    def receive(self, c):
        with contextlib.closing(c), c.getresponse() as reply:
            text = reply.read().decode()
        self.test.assertEqual(reply.headers["Content-Type"], "application/json")
        if reply.status != 200:
            error = json.loads(text)
            self.test.assertEqual(error["error"], error["message"])
            raise Refused(reply.status, error)
        lines = [json.loads(line) for line in text.split("\n") if line]
        self.baton = lines[0]["baton"]
        return lines

    def pipeline(self, *requests):
        return self.receive(self.send("v2/pipeline", {"requests": requests}))[0]["results"]

    def cursor(self, *steps):
        return self.receive(self.send("v3/cursor", {"batch": {"steps": steps}}))[1:]

    def request(self, request, *more):
        first = self.pipeline(request, *more)[0]
        if first["type"] == "error":
            raise Refused(200, first["error"])
        self.test.assertEqual(first["response"]["type"], request["type"])
        return first["response"].get("result")

    def sql(self, sql, *args, close=False):
        result = self.request(execute(sql, *args), *[CLOSE] * close)
        return [tuple(map(decode, row)) for row in result["rows"]]

    def one(self, sql, *args, close=False):
        return self.sql(sql, *args, close=close)[0][0]

    def on(self, node):
        self.node = node
        return self


class HranaTest(SqlTest):
    def setUp(self):
        super().setUp()
        self.make("CREATE TABLE t(id INTEGER PRIMARY KEY, x UNIQUE)")

    def stream(self, node=1, **options):
        s = Stream(self, node, **options)
        self.addCleanup(self.close, s)
        return s

    def close(self, s):
        if s.baton is not None:
            with contextlib.suppress(Refused, OSError):  # it has expired, or its node is gone
                s.pipeline(CLOSE)

    def refused(self, code, run, status=200):
        with self.assertRaises(Refused) as caught:
            run()
        self.assertEqual((caught.exception.status, caught.exception.code), (status, code),
                         caught.exception)
        return caught.exception

    def rows(self, node=1):
        """All that is committed."""
        s = Stream(self, node, base=f"/_db/{self.database}/linearizable")
        return [x for x, in s.sql("SELECT x FROM t ORDER BY x", close=True)]

    def writing(self, node=1, **options):
        s = self.stream(node, **options)
        s.sql("BEGIN IMMEDIATE")
        s.sql("INSERT INTO t(x) VALUES ('open')")
        return s


# ---- Tests --------------------------------------------------------------------


class TestProtocol(HranaTest):
    def test_a_stream_over_all_nodes_is_one_connection_of_sqlite(self):
        """Random statements, each sent to a random node: rows, errors and what is left are the same."""
        rng = random.Random(suite.SEED)
        oracle = sqlite3.connect(":memory:", isolation_level=None)
        self.addCleanup(oracle.close)
        oracle.execute("PRAGMA foreign_keys = on")
        oracle.execute("CREATE TABLE t(id INTEGER PRIMARY KEY, x UNIQUE)")
        s = self.stream(base=f"/_db/{self.database}/linearizable")
        values = [None, 0, 1, 2, 3, -2 ** 63, 0.1, 1e20, 5e-324, "", "a\0b", 'é"\\\n', b"", b"\0\xff"]
        statements = [
            "BEGIN", "BEGIN IMMEDIATE", "COMMIT", "COMMIT", "ROLLBACK", "SAVEPOINT a", "RELEASE a",
            "ROLLBACK TO a", "INSERT INTO t(x) VALUES (?)", "INSERT INTO t(x) VALUES (?) RETURNING *",
            "INSERT OR FAIL INTO t(x) VALUES (?), (?), (?)", "INSERT INTO t(x) VALUES (?), (?)",
            "UPDATE t SET x = ? WHERE id % 3 = 0", "DELETE FROM t WHERE id % 4 = 1",
            "SELECT * FROM t", "SELECT ?, typeof(?), last_insert_rowid()", "SELECT * FROM c",
            "CREATE TABLE c(p REFERENCES t ON DELETE CASCADE)", "DROP TABLE c",
            "INSERT INTO c SELECT max(id) FROM t", "INSERT INTO c VALUES (-1)", "SELECT nonsense"]
        for sql in [*rng.choices(statements, k=300), "COMMIT", "SELECT * FROM t"]:
            args = [rng.choice(values) for _ in range(sql.count("?"))]
            try:
                expected = oracle.execute(sql, args).fetchall()
            except sqlite3.Error as e:
                expected = str(e)
            try:
                got = s.on(rng.randrange(1, 4)).sql(sql, *args)
            except Refused as e:
                got = e.message
            self.assertEqual(repr(got), repr(expected), f"{sql} {args}")
        self.cluster.assert_same_bytes(self, self.database)

    def test_errors_have_sqlites_words_and_codes(self):
        s = self.stream()
        s.request({"type": "sequence", "sql": "INSERT INTO t VALUES (1, 1); CREATE TABLE c("
                   "p NOT NULL REFERENCES t CHECK (p > 0)); CREATE TABLE d(p REFERENCES t "
                   "DEFERRABLE INITIALLY DEFERRED)"})
        for sql, extended, message in (
                ("INSERT INTO t VALUES (2, 1)", "CONSTRAINT_UNIQUE", "UNIQUE constraint failed: t.x"),
                ("INSERT INTO t VALUES (1, 2)", "CONSTRAINT_PRIMARYKEY", "UNIQUE constraint failed: t.id"),
                ("INSERT INTO c VALUES (NULL)", "CONSTRAINT_NOTNULL", "NOT NULL constraint failed: c.p"),
                ("INSERT INTO c VALUES (0)", "CONSTRAINT_CHECK", "CHECK constraint failed: p > 0"),
                ("INSERT INTO c VALUES (9)", "CONSTRAINT_FOREIGNKEY", "FOREIGN KEY constraint failed"),
                ("INSERT INTO d VALUES (9)", "CONSTRAINT_FOREIGNKEY", "FOREIGN KEY constraint failed"),
                ("INSERT INTO t VALUES ('a', 3)", "MISMATCH", "datatype mismatch"),
                ("DELETE FROM nosuch", "ERROR", "no such table: nosuch")):
            for close in False, True:
                e = self.refused("SQLITE_" + extended.split("_")[0], lambda: s.sql(sql, close=close))
                self.assertEqual((e.extended, e.message), ("SQLITE_" + extended, message))
        for code, request in (
                ("SQL_MANY_STATEMENTS", execute("DELETE FROM t; DELETE FROM t")),
                ("SQL_NO_STATEMENT", execute("-- none")), ("ARGS_INVALID", execute("SELECT ?")),
                ("ARGS_INVALID", execute("SELECT 1", 1)), ("SQLITE_AUTH", execute("ATTACH 'x' AS x")),
                ("SQLITE_AUTH", execute("SELECT flotilla_drop('x')")),
                ("SQL_NOT_STORED", {"type": "sequence", "sql_id": 7}),
                ("RESPONSE_TOO_LARGE", execute("DELETE FROM t RETURNING zeroblob(6000000)"))):
            self.refused(code, lambda: s.request(request))
        self.assertEqual(s.sql("SELECT x FROM t; /* only */ ; -- comments"), [(1,)])

    def test_what_is_no_pipeline_is_refused_before_anything_runs(self):
        s, insert = self.stream(), execute("INSERT INTO t(x) VALUES (1)")
        later = {"steps": [{"stmt": {"sql": "SELECT 1"}, "condition": {"type": "ok", "step": 0}}]}
        for requests in ([insert, CLOSE, CLOSE], [insert, {"type": "x"}],
                         [insert, {"type": "batch", "batch": later}]):
            self.refused("BAD_REQUEST", lambda: s.pipeline(*requests), 400)
        for body in b"", b"[]", b"{}", b'{"baton":1,"requests":[]}':
            self.refused("BAD_REQUEST", lambda: s.receive(s.send("v3/pipeline", body)), 400)
        self.refused("TOO_LARGE", lambda: s.sql("SELECT ?", "x" * (4 << 20)), 413)
        self.assertIn("flotilla create", self.refused(
            "NOT_FOUND", Stream(self, base="/_db/nosuch").pipeline, 404).message)
        self.assertIn("slash", self.refused("NOT_FOUND", Stream(self, base="/_db").pipeline, 404).message)
        self.assertEqual(self.rows(), [])

    def test_names_stored_texts_and_descriptions(self):
        s = self.stream(base=f"/_db/{self.database}/")  # and so a double slash
        self.assertEqual(self.cluster[1].http(f"/_db/{self.database}/v3")[0], 200)
        s.request({"type": "store_sql", "sql_id": 1, "sql": "SELECT :a AS a, @b, x FROM (SELECT 0) LEFT JOIN t"})
        named = [{"name": "@b", "value": encode(2)}, {"name": "a", "value": encode(1)}]
        result = s.on(2).request({"type": "execute", "stmt": {"sql_id": 1, "named_args": named}})
        self.assertEqual([decode(v) for v in result["rows"][0]], [1, 2, None])
        self.assertEqual(s.request({"type": "describe", "sql_id": 1}), {
            "params": [{"name": ":a"}, {"name": "@b"}], "is_explain": False, "is_readonly": True,
            "cols": [{"name": n, "decltype": None} for n in ("a", "@b", "x")]})
        s.request({"type": "close_sql", "sql_id": 1})
        self.assertRegex(s.baton, r"^0\.")
        self.assertEqual(s.sql("SELECT 1e999, -1e999, CAST(x'61ff62e0' AS TEXT)"),
                         [(float("inf"), float("-inf"), "a\ufffdb\ufffd")])

    def test_a_cursor_has_lines_for_the_steps_that_run(self):
        def step(sql, condition=None):
            return {"stmt": {"sql": sql}, "condition": condition}
        ok, failed, auto = {"type": "ok", "step": 0}, {"type": "error", "step": 1}, {"type": "is_autocommit"}
        lines = self.stream().cursor(
            step("INSERT INTO t VALUES (5, 1) RETURNING id"), step("SELECT nonsense"),
            step("BEGIN", {"type": "and", "conds": [ok, failed, auto]}), step("SELECT 1", auto),
            step("SELECT 2", {"type": "or", "conds": [auto, {"type": "not", "cond": auto}]}),
            step("SELECT 'a skipped step has no error'", {"type": "error", "step": 3}))
        self.assertEqual([(line["type"], line.get("step")) for line in lines], [
            ("step_begin", 0), ("row", None), ("step_end", None), ("step_error", 1), ("step_begin", 2),
            ("step_end", None), ("step_begin", 4), ("row", None), ("step_end", None),
            ("replication_index", None)])
        self.assertEqual((lines[2]["affected_row_count"], lines[2]["last_insert_rowid"]), (1, "5"))

    def test_a_batch_is_all_or_nothing_and_gets_its_turn(self):
        """Also one that reads before it writes, which SQLite refuses if another has written since."""
        def add(i):
            result = Stream(self, i % 3 + 1).request(batch(
                "BEGIN DEFERRED", "SELECT count(*) FROM t", "INSERT INTO t(x) SELECT count(*) FROM t",
                f"INSERT INTO t(x) SELECT 0 WHERE {i % 4 == 0}"), CLOSE)
            return [e and e["code"] for e in result["step_errors"]]
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            for i, errors in enumerate(pool.map(add, range(48))):
                self.assertEqual(errors, [None] * 3 + ["SQLITE_CONSTRAINT" if i % 4 == 0 else None] + [None] * 2)
        self.assertEqual(self.rows(), list(range(36)))

    def test_a_stream_leaves_nothing_to_the_next(self):
        """Although they have the same connection."""
        question = ("SELECT changes(), total_changes(), last_insert_rowid(), flotilla_last_commit(), "
                    "(SELECT count(*) FROM temp.sqlite_schema), * FROM pragma_foreign_keys, "
                    "pragma_defer_foreign_keys, pragma_recursive_triggers, pragma_legacy_alter_table")
        for sql in ("INSERT INTO t(x) VALUES (1); SELECT flotilla_last_commit()", "PRAGMA foreign_keys = off",
                    "PRAGMA defer_foreign_keys = on", "PRAGMA recursive_triggers = on",
                    "PRAGMA legacy_alter_table = on", "CREATE TEMP TABLE u(a)", "BEGIN; DELETE FROM t"):
            Stream(self).request({"type": "sequence", "sql": f"DELETE FROM t WHERE 0; {sql}; SELECT 1"}, CLOSE)
            results = Stream(self).pipeline(execute("BEGIN IMMEDIATE"), execute(question), CLOSE)
            self.assertEqual([decode(v) for v in results[1]["response"]["result"]["rows"][0]],
                             [0, 0, 0, None, 0, 1, 0, 0, 0], sql)
        self.assertEqual(self.rows(), [1])
        answer = self.ask(1, {"sql": "DELETE FROM t WHERE 0; PRAGMA foreign_keys"})[1]
        self.assertEqual((answer["results"][1]["rows"], "commit" in answer), ([[0]], False))

    def test_a_connection_that_is_kept_follows_its_database(self):
        s = self.stream()
        self.assertEqual(s.sql("SELECT * FROM t"), [])
        s.request({"type": "sequence", "sql": "ALTER TABLE t ADD y REFERENCES t; INSERT INTO t VALUES (1, 2, 1)"})
        self.assertEqual(len(s.sql("PRAGMA foreign_key_list(t)")), 1)
        self.assertEqual(len(s.request(execute("SELECT * FROM t"))["cols"]), 3)
        self.assertEqual(self.cluster.cli("drop", self.database, "--yes").returncode, 0)
        self.make("CREATE TABLE t AS SELECT 'new'")
        self.assertEqual(s.sql("SELECT * FROM t"), [("new",)])

    def test_a_write_finds_the_table_that_another_node_has_just_made(self):
        for i in range(30):
            Stream(self, i % 3 + 1).sql(f"CREATE TABLE t{i}(x)", close=True)
            Stream(self, (i + 1) % 3 + 1).sql(f"INSERT INTO t{i} VALUES (1)", close=True)

    def test_roles(self):
        read, write = self.token("read"), self.token("write")
        self.refused("SQLITE_AUTH", self.stream(token=self.token("monitor")).pipeline, 403)
        s = self.stream(token=read)
        self.refused("SQLITE_READONLY", lambda: s.sql("DELETE FROM t", close=True))
        self.refused("SQLITE_READONLY", lambda: s.sql("BEGIN IMMEDIATE"))
        s.sql("BEGIN")
        self.refused("SQLITE_READONLY", lambda: s.on(2).sql("DELETE FROM t"))
        self.assertIn("64 MiB", self.refused(
            "SQLITE_TOOBIG", lambda: s.sql("SELECT length(randomblob(70000000))")).message)
        writer = self.writing(token=write)
        for node in 1, 2:  # a baton lends no rights
            s.baton = writer.baton
            self.refused("STREAM_EXPIRED", lambda: s.on(node).sql("COMMIT"), 400)
        writer.on(3).sql("COMMIT")
        self.assertEqual(self.rows(), ["open"])

    def test_node_is_no_browser(self):
        """Its fetch() has some of a browser's headers, and may call a load balancer by any name."""
        s = self.stream()
        s.headers = {"Host": "db.example", "Accept-Language": "*", "Sec-Fetch-Mode": "cors"}
        self.assertEqual(s.one("SELECT 1"), 1)
        s.headers["Origin"] = "http://db.example"
        self.refused("SQLITE_AUTH", s.pipeline, 403)


class TestPreparations(HranaTest):
    """@libsql/client closes the stream after each execute(), so nothing lasts until its next one."""

    PREPARATIONS = ("PRAGMA legacy_alter_table = ON", "pragma Recursive_Triggers(1)", "PRAGMA case_sensitive_like = 'yes'",
                    "PRAGMA main.ignore_check_constraints = true", "SAVEPOINT a", "CREATE TEMP TABLE copy AS SELECT * FROM t",
                    "CREATE TABLE temp.t(x)", "CREATE TEMP TRIGGER keep DELETE ON t BEGIN SELECT RAISE(ABORT, 'no'); END")

    def setUp(self):
        super().setUp()
        self.make("INSERT INTO t VALUES (1, 1)")
        self.make("CREATE TABLE c(p REFERENCES t ON DELETE CASCADE)")
        self.make("INSERT INTO c VALUES (1)")

    def script(self, sql, **options):
        return self.stream(**options).request({"type": "sequence", "sql": sql}, CLOSE)

    def children(self):
        return self.stream(base=f"/_db/{self.database}/linearizable").one("SELECT count(*) FROM c", close=True)

    def test_what_would_be_lost_is_refused(self):
        keys_off = [f"PRAGMA foreign_keys = {off}" for off in ("OFF", "0", "no", "'false'", "nonsense")]
        for sql in *self.PREPARATIONS, *keys_off, "BEGIN", "BEGIN IMMEDIATE":
            for send in (lambda: self.stream().sql(sql, close=True),
                         lambda: self.script(f"SELECT 1; {sql}; PRAGMA busy_timeout = 1; PRAGMA foreign_keys")):
                with self.subTest(sql):
                    message = self.refused("SQLITE_AUTH", send, 400).message
                    self.assertIn("/migration/db" if sql in keys_off else "ends with the request", message)

    def test_one_transaction_is_refused_whole(self):
        for sql in self.PREPARATIONS:
            status, answer = self.ask(1, {"sql": f"DELETE FROM t; {sql}"})
            self.assertEqual((status, answer["error"]["code"]), (400, "not_allowed"), sql)
            self.assertIn("ends with the request", self.run_sql(sql, code=1))
        self.assertEqual(self.rows(), [1])

    def test_commits_before_the_refusal_are_reported(self):
        self.refused("PARTLY_WRITTEN", lambda: self.script("INSERT INTO t VALUES (2, 2); PRAGMA foreign_keys = OFF"), 409)

    def test_what_is_used_kept_or_harmless_is_accepted(self):
        for sql in *self.PREPARATIONS, "PRAGMA foreign_keys = OFF", "BEGIN":
            self.script(f"{sql}; SELECT 1")
            s = self.stream()
            s.sql(sql)
            s.pipeline(CLOSE)
        for sql in ("foreign_keys = ON", "foreign_keys", "journal_mode = WAL", "busy_timeout = 5000", "synchronous = OFF",
                    "defer_foreign_keys = ON", "legacy_alter_table = OFF", "trusted_schema = OFF",
                    "foreign_keys = OFF; BEGIN; COMMIT; PRAGMA foreign_keys = ON"):
            self.script(f"PRAGMA {sql}")
        self.assertEqual(self.ask(1, {"sql": "PRAGMA foreign_keys = OFF"})[0], 200)
        self.assertIn("nosuch", self.refused("SQLITE_ERROR", lambda: self.script("BEGIN; DROP TABLE nosuch")).message)

    def test_foreign_keys_cannot_be_turned_off_inside_a_transaction(self):
        steps = batch("BEGIN", "PRAGMA foreign_keys = OFF", "DROP TABLE t")
        self.assertEqual(self.stream().request(steps, CLOSE)["step_errors"][1]["code"], "SQLITE_AUTH")
        self.assertEqual((self.rows(), self.children()), ([1], 1))
        self.script("PRAGMA foreign_keys = OFF; BEGIN; PRAGMA foreign_keys = OFF; DROP TABLE t; COMMIT")
        self.assertEqual(self.children(), 1)

    def test_the_url_for_migrations_has_foreign_keys_off_for_its_own_requests(self):
        base = f"/_libsql/{self.database}/migration/db"
        for node in 1, 2, 3:
            self.script("PRAGMA foreign_keys = OFF", node=node, base=base)
            self.script("REPLACE INTO t VALUES (1, 1); PRAGMA foreign_keys = ON", node=node, base=base)
            self.assertEqual(self.stream(node, base=base).one("PRAGMA foreign_keys", close=True), 0)
            self.refused("SQLITE_CONSTRAINT", lambda: self.script("INSERT INTO c VALUES (9)", node=node))
        self.assertEqual(self.children(), 1)


class TestStreams(HranaTest):
    def test_a_baton_is_good_once(self):
        s = self.writing()
        first = s.baton
        s.sql("COMMIT")
        for node in 1, 2:
            for baton, code, status in ((first, "BATON_REUSED", 400), (first[:-1] + "x", "COMMIT_UNKNOWN", 504),
                                        ("9" + first[1:], "COMMIT_UNKNOWN", 504), ("nonsense", "STREAM_EXPIRED", 400)):
                s.baton = baton
                self.refused(code, lambda: s.on(node).sql("DELETE FROM t"), status)
        self.assertEqual(self.rows(), ["open"])

    def test_a_commit_that_is_sent_again_much_later_is_not_denied(self):
        s, other = self.writing(), self.stream()
        baton = s.baton
        s.sql("COMMIT")
        other.sql("BEGIN")
        for _ in range(RECENT_BATONS):
            other.pipeline()
        s.baton = baton
        self.refused("COMMIT_UNKNOWN", lambda: s.sql("COMMIT"), 504)

    def test_a_baton_is_not_good_for_another_database(self):
        self.client(1, "other").sql("CREATE TABLE t(x)")
        s, other = self.writing(), Stream(self, base="/_db/other")
        other.baton = s.baton
        self.refused("STREAM_EXPIRED", lambda: other.sql("COMMIT"), 400)

    def test_megabytes_go_through_another_node(self):
        s, data = self.writing(), random.randbytes(2 << 20)
        self.assertEqual(s.on(2).sql("SELECT ?1, ?1", data), [(data, data)])

    def test_a_transaction_that_only_reads_has_one_snapshot(self):
        s = self.stream()
        s.sql("BEGIN TRANSACTION READONLY")
        self.assertEqual(s.one("SELECT count(*) FROM t"), 0)
        self.refused("SQLITE_READONLY", lambda: s.sql("DELETE FROM t"))
        Stream(self).sql("INSERT INTO t(x) VALUES (1)", close=True)
        self.assertEqual(s.on(2).one("SELECT count(*) FROM t"), 0)
        s.sql("COMMIT")
        s.sql("INSERT INTO t(x) VALUES (2)")

    def test_after_an_error_that_rolls_back_nothing_is_committed_by_itself(self):
        for sql, code in (("INSERT OR ROLLBACK INTO t(x) VALUES ('open')", "SQLITE_CONSTRAINT"),
                          ("UPDATE t SET x = 1 RETURNING zeroblob(6000000)", "RESPONSE_TOO_LARGE"),
                          (FOR_EVER, "TRANSACTION_TIMEOUT")):
            s = self.writing()
            s.query = "?timeout=1" if sql == FOR_EVER else ""
            self.refused(code, lambda: s.sql(sql))
            self.refused("TRANSACTION_ABORTED", lambda: s.sql("INSERT INTO t(x) VALUES (2)"))
            self.refused("TRANSACTION_ABORTED", lambda: s.sql("COMMIT"))
            self.assertEqual(s.one("SELECT count(*) FROM t"), 0)

    def test_streams_that_are_kept_hold_up_no_other_request(self):
        kept = [self.stream() for _ in range(STREAM_SLOTS)]
        with concurrent.futures.ThreadPoolExecutor(STREAM_SLOTS) as pool:
            list(pool.map(lambda s: s.sql("BEGIN"), kept))
            more = pool.submit(self.stream().sql, "BEGIN")
            Stream(self).sql("INSERT INTO t(x) VALUES (1)", close=True)
            self.assertEqual(Stream(self).one("SELECT count(*) FROM t"), 1)
            kept[0].sql("COMMIT")
            more.result()

    def test_the_route_sql_has_streams_too(self):
        answer = self.ask(1, {"baton": None, "sql": "BEGIN; INSERT INTO t(x) VALUES (1)"})[1]
        status, failed = self.ask(2, {"baton": answer["baton"], "sql": "SELECT nonsense"})
        self.assertEqual((answer["transaction"], status, failed["error"]["transaction"]), (True, 500, True))
        self.assertEqual(self.rows(), [])
        answer = self.ask(3, {"sql": "SELECT x FROM t; COMMIT", "baton": failed["error"]["baton"]})[1]
        self.assertEqual((answer["results"][0]["rows"], answer["baton"]), ([[1]], None))
        self.assertEqual(self.client(1).one("SELECT flotilla_committed(?)", answer["commit"]), 1)
        self.assertIsNone(self.ask(1, {"baton": None, "sql": "BEGIN; DELETE FROM t", "close": True})[1]["baton"])
        self.assertEqual(self.ask(1, {"sql": "DELETE FROM t"}, "?timeout=4")[1]["results"][0]["changes"], 1)


class TestPartlyWritten(HranaTest):
    def test_the_route_sql_says_how_far_it_came(self):
        """Also through another node."""
        for x, (node, failing) in enumerate(((1, "SELECT nonsense"), (2, "SELECT zeroblob(8e6)"),
                                             (2, "ATTACH '' AS other"), (1, "SELECT ?"))):
            baton = self.ask(1, {"baton": None, "sql": "BEGIN IMMEDIATE"})[1]["baton"]
            status, answer = self.ask(node, {"baton": baton, "sql": f"INSERT INTO t(x) VALUES ({x}); END; {failing}"})
            error = answer["error"]
            self.assertEqual((status, error["code"], error.get("completed")), (409, "partly_written", 2), error)
            self.assertEqual(Stream(self).one("SELECT flotilla_committed(?)", error["commit"]), 1)
        self.assertEqual(self.rows(), [0, 1, 2, 3])

    def test_only_a_change_of_the_database_counts(self):
        for sql, status in (("INSERT OR FAIL INTO t(x) VALUES (1), (1)", 409),
                            ("INSERT INTO t(x) VALUES (2), (2)", 500),
                            ("CREATE TEMP TABLE failed(x); CREATE TEMP TRIGGER g AFTER INSERT ON t BEGIN "
                             "INSERT INTO failed VALUES (1); END; INSERT INTO t(x) VALUES (2), (2)", 500),
                            ("DELETE FROM t WHERE 0; SELECT nonsense", 500),
                            ("CREATE TEMP TABLE u(x); SELECT nonsense", 500)):
            got, answer = self.ask(1, {"baton": None, "sql": sql, "close": True})
            self.assertEqual((got, "commit" in answer["error"]), (status, status == 409), sql)
        self.assertEqual(self.rows(), [1])

    def test_a_sequence_gets_no_code_that_invites_a_retry(self):
        s = self.writing()
        s.query = "?timeout=2"
        self.refused("PARTLY_WRITTEN", lambda: s.request({"type": "sequence", "sql": f"COMMIT; {FOR_EVER}"}))
        self.assertEqual(self.rows(), ["open"])

    def test_a_pipeline_whose_worker_is_killed_at_the_timeout(self):
        stuck = "SELECT printf('%.*c', 9000000, 'a') LIKE '%' || printf('%.*c', 40000, 'a') || 'b'"
        s = self.writing()
        s.query = "?timeout=2"
        error = self.refused("PARTLY_WRITTEN", lambda: s.pipeline(execute("COMMIT"), execute(stuck)), 409)
        self.assertEqual(Stream(self).one("SELECT flotilla_committed(?)", error.commit), 1)
        self.assertEqual(self.rows(), ["open"])

    def test_a_step_whose_rows_just_fit_is_not_refused_after_its_commit(self):
        fits = (7 << 20) - len('{"results":[{"columns":["a"],"rows":[[""]')
        for n in fits, fits + 1:
            step = f"INSERT INTO t(x) VALUES ({n}) RETURNING printf('%.*c', x, 'a') AS a"
            self.assertEqual("error" in self.ask(1, {"baton": None, "script": [step]})[1], n > fits)
        self.assertEqual(self.rows(), [fits])


class TestLeaving(HranaTest):
    def until_another_node_writes(self):
        with harness.Timed() as t:
            Stream(self, 3).sql("INSERT INTO t(x) VALUES ('other')", close=True)
        harness.figure(f"another node had the lock after {t.seconds:.1f} s")
        self.assertEqual(self.rows(), ["other"])
        return t.seconds

    @suite.alone
    def test_a_client_that_is_silent(self):
        s = self.writing()
        suite.assert_deadline(self.until_another_node_writes(), 5 + 2 * SLOWNESS)
        self.refused("STREAM_EXPIRED", lambda: s.on(2).sql("COMMIT"), 400)

    @suite.alone
    def test_a_client_that_hangs_up_on_another_node(self):
        s, used = self.writing(), self.cpu(1)
        with contextlib.closing(s.on(2).send("v2/pipeline", {"requests": [execute(FOR_EVER)]})):
            wait_for("it to run", lambda: self.cpu(1) > used + 0.1)
        suite.assert_deadline(self.until_another_node_writes(), 2 + 2 * SLOWNESS)

    @suite.benchmark
    def test_a_writer_that_keeps_talking(self):
        """Its role may have the lock for 10 s in all."""
        s, begun = self.writing(token=self.token("write")), time.monotonic()
        with self.assertRaises(Refused) as caught:
            while time.monotonic() < begun + 12:
                s.sql("SELECT 1")
                time.sleep(0.2)
        self.assertIn(caught.exception.code, ("STREAM_EXPIRED", "TRANSACTION_TIMEOUT"))
        suite.speed("a write after a stream has lost the lock", self.until_another_node_writes(), 2)


class TestFaults(HranaTest):
    env = harness.PATIENT

    @contextlib.contextmanager
    def no_majority(self):
        """The leader does not know it yet."""
        followers = self.cluster.followers()
        for node in followers:
            os.kill(node.pid(), signal.SIGSTOP)
        try:
            yield
        finally:
            for node in followers:
                os.kill(node.pid(), signal.SIGCONT)

    def test_a_stream_whose_worker_dies_has_expired(self):
        node = self.cluster.followers()[0]
        s = self.writing(node.id)
        kill_workers(node)
        self.refused("STREAM_EXPIRED", lambda: s.sql("COMMIT"), 400)
        self.assertEqual(self.rows(), [])

    def test_a_commit_that_is_sent_again_after_its_node_died_is_not_denied(self):
        node, other = self.cluster.followers()[0], self.cluster.leader()
        reader, s = self.stream(node.id, token=self.token("read")), self.writing(node.id)
        reader.sql("BEGIN")
        baton = s.baton
        s.sql("COMMIT")
        s.baton = baton
        def send_again(to):
            self.refused("COMMIT_UNKNOWN", lambda: s.on(to.id).sql("COMMIT"), 504)
            self.refused("STREAM_EXPIRED", lambda: reader.on(to.id).sql("COMMIT"), 400)
        lost = other.log().count("event=peer_lost")
        node.kill()
        wait_for("the link to be lost", lambda: other.log().count("event=peer_lost") > lost)
        send_again(other)
        node.start()
        send_again(node)
        self.assertEqual(self.rows(), ["open"])

    def test_a_node_that_starts_does_not_deny_a_database(self):
        """The others may have made it while this one was away."""
        for node in self.cluster:
            node.kill()
        node = self.cluster[1]
        node.start(wait=False)
        wait_for("an answer", lambda: node.http("/livez"))
        self.refused("SQLITE_BUSY", lambda: Stream(self, base="/_db/unheard").sql("SELECT 1"), 503)
        self.refused("STARTING", lambda: Stream(self, base="/_libsql/unheard/local/db").sql("SELECT 1"), 503)
        for route in "backup?level=local", "pages", "history":
            status, answer = node.http(f"/_db/unheard/{route}")
            self.assertEqual((status, answer["error"]["code"]), (503, "starting"), route)
        self.assertEqual(node.http("/_raft/force-resync?from=1&db=unheard", "POST")[0], 503)
        self.cluster[2].start()
        node.wait_ready()
        self.refused("NOT_FOUND", lambda: Stream(self, base="/_db/unheard").sql("SELECT 1"), 404)
        for route in "backup", "pages":
            self.assertEqual(node.http(f"/_db/unheard/{route}")[0], 404, route)

    def test_nobody_is_told_to_begin_again_what_is_committed(self):
        """The stream's node dies after COMMIT, before its answer has left."""
        node, other = self.cluster.followers()
        s = self.writing(node.id).on(other.id)
        c = s.send("v2/pipeline", {"requests": [execute("COMMIT"), execute(FOR_EVER)]})
        wait_for("the commit", lambda: self.rows(other.id))
        node.kill()
        self.refused("COMMIT_UNKNOWN", lambda: s.receive(c), 504)

    def test_an_unknown_outcome_has_a_name(self):
        s = self.writing(self.cluster.leader().id)
        s.query = "?timeout=1"
        with self.no_majority():
            message = self.refused("COMMIT_UNKNOWN", lambda: s.sql("COMMIT", close=True)).message
        question = re.search(r"SELECT flotilla_committed\('\d+:\w+'\)", message)[0]
        outcome, = wait_for("the outcome", lambda: {Stream(self).one(question)} - {None}, 30)
        self.assertEqual(self.rows(), ["open"] * outcome)

    def test_a_repeat_with_a_unique_key_is_final_and_a_read_is_not(self):
        """The first request waits in a paused node, so it has no answer and no token."""
        node, other = self.cluster.followers()
        payment = batch("BEGIN IMMEDIATE", "INSERT INTO t(x) VALUES ('key')", "INSERT INTO t(x) VALUES (NULL)")
        first, pid = Stream(self, node.id), node.pid()
        os.kill(pid, signal.SIGSTOP)
        try:
            c = first.send("v2/pipeline", {"requests": [payment, CLOSE]})
            self.assertEqual(self.rows(other.id), [])
            self.assertFalse(any(Stream(self, other.id).request(payment, CLOSE)["step_errors"]))
        finally:
            os.kill(pid, signal.SIGCONT)
        errors = first.receive(c)[0]["results"][0]["response"]["result"]["step_errors"]
        self.assertEqual((errors[1]["code"], self.rows()), ("SQLITE_CONSTRAINT", [None, "key"]))

    def test_no_error_comes_from_a_row_that_is_not_committed(self):
        """Writers see what the one before them is still committing."""
        leader = self.cluster.leader().id
        def insert(x):
            try:
                return Stream(self, leader, query="?timeout=1").sql("INSERT INTO t(x) VALUES (?)", x, close=True)
            except Refused as e:
                return e.code
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(insert, range(1, 40)))  # the workers run
            with self.no_majority():
                codes = set(pool.map(insert, [0] * 4))
        self.assertLessEqual(codes, {"COMMIT_UNKNOWN", "SQLITE_BUSY", "TRANSACTION_TIMEOUT"})

    def test_a_node_that_stops_lets_transactions_end(self):
        node, other = self.cluster.followers()
        s, pid = self.writing(node.id), node.pid()
        os.kill(pid, signal.SIGTERM)
        wait_for("it to take nothing new", lambda: "phase=finishing" in node.log())
        s.on(other.id).sql("INSERT INTO t(x) VALUES ('more')")
        s.on(node.id).sql("COMMIT", close=True)
        wait_for("it to end", lambda: harness.has_ended(pid), 20)
        self.assertEqual(self.rows(other.id), ["more", "open"])


if __name__ == "__main__":
    harness.main()
