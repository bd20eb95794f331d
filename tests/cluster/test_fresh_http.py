#!/usr/bin/python3
"""Reads over HTTP, and by `flotilla sql` and `backup`, see every commit that has returned, or are refused."""
import concurrent.futures
import contextlib
import http.client
import json
import sqlite3
import struct
import time

import suite
from distant import DistantTest
from harness import Timed, parse, wait_for

READ = "SELECT max(n) FROM t"
LINGER_S = 2  # more than READ_LINGER_MS


class FreshTest(DistantTest):
    """Node 1 is the first to know of a commit, so a local read on node 3 would miss it."""

    env = {**DistantTest.env, "FLOTILLA_KV": "kv", "FLOTILLA_COMMIT_TIMEOUT": "6s"}

    def ask(self, node, method, path, body=None):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.cluster[node].http_port, timeout=60)) as c:
            c.request(method, path, body and json.dumps(body))
            answer = c.getresponse()
            data = answer.read()
            return answer.status, data if data.startswith(b"SQLite") else parse(data)

    def sql(self, node, sql, query="", database=None, **more):
        return self.ask(node, "POST", f"/_db/{database or self.database}/sql{query}", {"sql": sql, **more})

    def pipeline(self, node, base, *statements):
        requests = [{"type": "execute", "stmt": {"sql": sql}} for sql in statements] + [{"type": "close"}]
        return self.ask(node, "POST", base.format(self.database) + "/v2/pipeline", {"requests": requests})

    def command(self, node, *words):
        return self.cluster.cli(*words, "--nodes", f"127.0.0.1:{self.cluster[node].http_port}")

    def ok(self, answer):
        self.assertIn(answer[0], (200, 201), answer)
        return answer[1]

    def value(self, answer):
        return self.ok(answer)["results"][0]["rows"][0][0]

    def libsql_value(self, answer):
        return int(self.ok(answer)["results"][0]["response"]["result"]["rows"][0][0]["value"])

    def value_in(self, path):
        with contextlib.closing(sqlite3.connect(path)) as copy:
            return copy.execute(READ).fetchone()[0]

    def has_lease(self, node):
        return struct.unpack_from("q", (self.cluster[node].dir / "flotilla.id.reads").read_bytes(), 8)[0] != 0

    def outlast_readers(self, node):
        """A lease may still be on its way to an earlier reader."""
        time.sleep(LINGER_S)
        wait_for("the lease's end", lambda: not self.has_lease(node))

    def cut_off(self, node):
        self.ok(self.sql(1, "INSERT INTO t VALUES (1)"))
        self.cluster.wait_converged(self.database)
        self.proxy.cut([node], [1, 2])
        self.ok(self.sql(1, "INSERT INTO t VALUES (2)"))


class TestWithMajority(FreshTest):
    def setUp(self):
        super().setUp()
        self.proxy.between("latency", [3], [1, 2], 120)

    def test_each_way_sees_the_last_commit(self):
        ways = {
            "sql": lambda: self.value(self.sql(3, READ)),
            "stream": lambda: self.value(self.sql(3, READ, baton=None)),
            "libsql": lambda: self.libsql_value(self.pipeline(3, "/_libsql/{}/fresh/db", READ)),
            "released": lambda: self.libsql_value(self.pipeline(3, "/_db/{}", READ)),
            "command": lambda: int(self.command(3, "sql", self.database, "-o", "list", READ).stdout.split()[-1]),
        }
        for n, (way, read) in enumerate(list(ways.items()) * 2):
            self.ok(self.sql(1, f"INSERT INTO t VALUES ({n})"))
            self.assertEqual(read(), n, way)

    def test_a_key_is_found(self):
        for n in range(3):
            entry = self.ok(self.ask(1, "POST", "/api/kv", {"key": f"k{n}", "value": "v"}))
            self.assertEqual(self.ok(self.ask(3, "GET", f"/api/kv?key=k{n}"))["entries"], [entry])

    def test_a_new_database_is_found(self):
        copy = self.cluster.base / "new.copy"
        ways = [
            lambda name: self.assertEqual(self.value(self.sql(3, READ, database=name)), 7),
            lambda name: self.ok(self.sql(3, "INSERT INTO t VALUES (8)", database=name)),
            lambda name: self.assertEqual(len(self.ok(self.ask(3, "GET", f"/_db?name={name}"))["databases"]), 1),
            lambda name: self.ok(self.ask(3, "GET", f"/_db/{name}/backup")),
            lambda name: self.assertEqual((self.command(3, "backup", name, copy).stderr, self.value_in(copy)), ("", 7)),
        ]
        self.proxy.set_round_trip(0)
        self.proxy.between("latency", [3], [1, 2], 300)
        for n, check in enumerate(ways):
            wait_for("the lease's end", lambda: not self.has_lease(3))
            self.ok(self.ask(1, "PUT", f"/_db/new{n}"))
            self.ok(self.sql(1, "CREATE TABLE t AS SELECT 7 AS n", database=f"new{n}"))
            check(f"new{n}")
        self.assertEqual(self.sql(3, READ, database="never")[0], 404)

    def test_a_relayed_request_keeps_its_level(self):
        self.outlast_readers(3)
        baton = self.ok(self.sql(3, "PRAGMA foreign_keys = ON", "?level=local", baton=None))["baton"]
        baton = self.ok(self.sql(2, READ, "?level=local", baton=baton))["baton"]
        self.assertFalse(self.has_lease(3))
        self.ok(self.sql(2, READ, baton=baton, close=True))
        wait_for("a lease on the stream's node", lambda: self.has_lease(3))

    def test_writers_and_local_readers_take_no_lease(self):
        self.outlast_readers(2)
        requests = {
            "sql": lambda n: self.sql(2, f"INSERT INTO t VALUES ({n})"),
            "stream": lambda n: self.sql(2, f"BEGIN IMMEDIATE; INSERT INTO t VALUES ({n}); COMMIT", baton=None),
            "libsql": lambda n: self.pipeline(2, "/_libsql/{}/fresh/db", f"INSERT INTO t VALUES ({n})"),
            "batch": lambda n: self.pipeline(2, "/_db/{}", "BEGIN IMMEDIATE", f"DELETE FROM t WHERE n={n}", "COMMIT"),
            "kv": lambda n: self.ask(2, "POST", "/api/kv", {"key": "k", "value": str(n)}),
            "local": lambda n: self.sql(2, READ, "?level=local"),
            "local kv": lambda n: self.ask(2, "GET", "/api/kv?level=local"),
        }
        for way, request in requests.items():
            for n in range(3):
                self.ok(request(n))
                self.assertFalse(self.has_lease(2), way)
        self.ok(self.sql(2, READ))
        wait_for("a reader's lease", lambda: self.has_lease(2))


class TestElection(FreshTest):
    env = {}  # a read waits 5 s, and an election with a timeout of 2 s can take longer

    def test_an_election_fails_no_read(self):
        self.ok(self.sql(1, "INSERT INTO t VALUES (1)"))
        self.cluster[1].kill()
        end = time.monotonic() + 2
        while time.monotonic() < end:
            self.assertEqual(self.value(self.sql(2, READ)), 1)
        self.revive()


class TestCutOff(FreshTest):
    @suite.benchmark
    def test_reads_are_refused_and_local_ones_do_not_wait_behind_them(self):
        baton = self.ok(self.sql(3, "PRAGMA foreign_keys = ON", baton=None))["baton"]
        self.cut_off(3)
        requests = [
            lambda: self.sql(3, READ, baton=baton),
            lambda: self.sql(3, READ, database="never"),
            lambda: self.pipeline(3, "/_libsql/{}/fresh/db", READ),
            lambda: self.ask(3, "GET", "/_db"),
            lambda: self.ask(3, "GET", f"/_db/{self.database}/backup"),
        ] + [lambda: self.sql(3, READ), lambda: self.ask(3, "GET", "/api/kv")] * 10
        with concurrent.futures.ThreadPoolExecutor(len(requests)) as pool, Timed() as all_of_them:
            refused = [pool.submit(request) for request in requests]
            status, answer = self.sql(3, READ, "?timeout=1")
            self.assertEqual((status, answer["error"]["code"]), (503, "no_leader"))
            self.assertEqual(self.value(self.sql(3, READ, "?level=local")), 1)
            self.assertEqual(self.libsql_value(self.pipeline(3, "/_libsql/{}/local/db", READ)), 1)
            self.ok(self.ask(3, "GET", "/api/kv?level=local"))
            self.assertEqual(self.sql(3, READ, "?level=local", database="never")[0], 404)
            self.assertEqual([r.result() for r in refused if r.done()], [])
        suite.speed("25 refusals at once", all_of_them.seconds, 9)
        for status, answer in (r.result() for r in refused):
            self.assertEqual(status, 503, answer)
            self.assertRegex(json.dumps(answer), "majority.*level=local")

    def test_a_write_that_fails_to_compile_leaves_no_old_snapshot(self):
        """FTS5 reads its settings while the statement is compiled."""
        self.ok(self.sql(1, "CREATE VIRTUAL TABLE f USING fts5(x)"))
        self.cluster.wait_converged(self.database)
        path, baton = f"/_libsql/{self.database}/fresh/db/v2/pipeline?timeout=1", None
        for sql in "BEGIN", "INSERT INTO f(missing) VALUES (1)", READ:
            requests = [{"type": "execute", "stmt": {"sql": sql}}]
            status, answer = self.ask(3, "POST", path, {"baton": baton, "requests": requests})
            if sql == "BEGIN":
                self.cut_off(3)
            baton = answer.get("baton", baton)
        self.assertNotIn("rows", json.dumps(answer), status)

    def test_commands_refuse_and_name_their_option(self):
        self.cut_off(3)
        one, folder = self.cluster.base / "one.copy", self.cluster.base / "all"
        commands = [("sql", self.database, "-o", "list", READ), ("sql", self.database, ".databases"),
                    ("sql", self.database, ".dump", "--timeout", "2"),
                    ("backup", self.database, one), ("backup", "--all", folder)]
        with concurrent.futures.ThreadPoolExecutor(len(commands)) as pool:
            for done in pool.map(lambda words: self.command(3, *words), commands):
                self.assertEqual(done.returncode, 1, done)
                self.assertEqual(done.stderr.count("--local"), 1, done)
            self.assertFalse(one.exists())
            local = list(pool.map(lambda words: self.command(3, *words, "--local"), commands))
        self.assertEqual([done.returncode for done in local], [0, 0, 0, 4, 4], local)
        self.assertEqual(local[0].stdout.split()[-1], "1")
        self.assertEqual([self.value_in(one), self.value_in(folder / f"{self.database}.db")], [1, 1])

    @suite.benchmark
    def test_a_survivor_does_not_wait_for_a_majority_anew_for_each_database(self):
        for n in range(8):
            self.ok(self.ask(1, "PUT", f"/_db/many{n}"))
            self.ok(self.sql(1, "CREATE TABLE t(n)", database=f"many{n}"))
        self.cut_off(3)
        with Timed() as t:
            done = self.command(3, "backup", "--all", self.cluster.base / "many", "--local")
        self.assertEqual((done.returncode, len(list((self.cluster.base / "many").glob("many*.db")))), (4, 8), done)
        suite.speed("a survivor's backup of eight databases", t.seconds, 15)

    def test_a_node_that_starts_alone_serves_local_reads(self):
        entry = self.ok(self.ask(3, "POST", "/api/kv", {"key": "k", "value": "v"}))
        self.cut_off(3)
        self.cluster[3].kill()
        self.cluster[3].start(wait=False)
        wait_for("the node's port", lambda: self.cluster[3].http("/livez")[0] == 200)
        self.assertEqual(self.ok(self.ask(3, "GET", f"/api/kv/{entry['id']}?level=local")), entry)


class TestSettingLocal(FreshTest):
    env = {**FreshTest.env, "FLOTILLA_READ": "local"}

    def test_only_a_request_for_a_fresh_read_is_refused(self):
        self.cut_off(3)
        self.assertEqual(self.value(self.sql(3, READ)), 1)
        self.ok(self.ask(3, "GET", "/api/kv"))
        self.ok(self.ask(3, "GET", "/_db"))
        self.assertEqual(self.command(3, "sql", self.database, READ).returncode, 0)
        self.assertEqual(self.command(3, "backup", self.database, "one.copy").returncode, 4)
        self.assertEqual(self.sql(3, READ, "?level=fresh&timeout=1")[0], 503)
        self.proxy.command("heal")
        self.assertEqual(self.value(self.sql(3, READ, "?level=fresh")), 2)


if __name__ == "__main__":
    suite.main()
