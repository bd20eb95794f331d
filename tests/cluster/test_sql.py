#!/usr/bin/python3
"""`flotilla sql` and the route behind it: SQL over HTTP on any node's databases. The nodes run
without --kv.

The sqlite3 shell is the oracle for what is read. What a client was told about a write is what is
there: done, certainly not, or unknown."""
import contextlib
import csv
import http.client
import io
import json
import os
import pathlib
import random
import re
import signal
import sqlite3
import subprocess
import time
import urllib.error
import urllib.request

import harness
import suite
from harness import wait_for
from leases import stop_with_unkillable_child
from rot import is_stopped

OK, REFUSED, USAGE, UNREACHABLE, UNKNOWN = range(5)
QUERIES = 40
FOR_EVER = ("WITH RECURSIVE c(x) AS (VALUES(1) UNION ALL SELECT x + 1 FROM c) "
            "SELECT count(*) FROM c")


# ---- Fixture ------------------------------------------------------------------


def worker_pids(node):
    """Of the processes in which that node's SQL runs."""
    found = []
    for path in pathlib.Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            argv = path.read_bytes().split(b"\0")
            if argv[0] == b"flotilla-kv" and argv[2].decode() == f"{node.dir}/*.db":
                found.append(int(path.parent.name))
    return found


def has_input(pid):
    """Has that process a socket with bytes that it has not read?"""
    sockets = subprocess.run(["ss", "-Hxp"], capture_output=True, text=True, check=True).stdout
    return any(f"pid={pid}," in line and line.split()[2] != "0" for line in sockets.splitlines())


def kill_workers(node):
    """Waits until the node has reaped them: a request that arrives sooner has an unknown outcome."""
    pids = worker_pids(node)
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    wait_for("the node to notice", lambda: not any(os.path.exists(f"/proc/{pid}") for pid in pids))


class SqlTest(harness.ClusterTest):
    def command(self, *arguments):
        return [str(harness.CLI), "sql", self.database, "--dir", str(self.cluster.dir), *arguments]

    def run_sql(self, *arguments, code=OK, text="", env=None):
        """The command; its output, or what it complains about."""
        done = subprocess.run(self.command(*arguments), input=text, capture_output=True, text=True,
                              timeout=60 * harness.SLOWNESS, env=harness.child_environment(env))
        self.assertEqual(done.returncode, code, f"{arguments}\n{done.stdout}{done.stderr}")
        return done.stdout if code == OK else done.stderr

    def start_sql(self, *arguments):
        process = subprocess.Popen(self.command(*arguments), stdin=subprocess.DEVNULL,
                                   stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
                                   env=harness.child_environment())
        harness.started_processes.append(process)
        self.addCleanup(harness.end_process, process)
        self.addCleanup(process.stdout.close)
        self.addCleanup(process.stderr.close)
        return process

    def ask(self, node, body, query="", token=None, database=None):
        """The route alone: (status, document)."""
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        request = urllib.request.Request(
            f"http://127.0.0.1:{self.cluster[node].http_port}/_db/{database or self.database}/sql"
            f"{query}", json.dumps(body).encode(), {**headers, "X-Forwarded-For": "192.0.2.1"}
            if token else {})
        try:
            with urllib.request.urlopen(request, timeout=30 * harness.SLOWNESS) as answer:
                return answer.status, json.loads(answer.read())
        except urllib.error.HTTPError as e:
            with e:
                return e.code, json.loads(e.read())

    def cpu(self, node):
        """Seconds that the node's workers have used."""
        stats = [pathlib.Path(f"/proc/{pid}/stat").read_text() for pid in worker_pids(self.cluster[node])]
        return sum(int(s.rsplit(")", 1)[1].split()[11]) for s in stats) / os.sysconf("SC_CLK_TCK")

    def token(self, role):
        done = self.cluster.cli("token", role, "test")
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout.strip()

    def make(self, sql="CREATE TABLE t(id INTEGER PRIMARY KEY, x)"):
        """The test's database, on all nodes."""
        self.client(1).sql(sql)
        self.cluster.wait_converged(self.database)


# ---- Tests --------------------------------------------------------------------


class TestAnswers(SqlTest):
    def test_each_node_reads_and_writes_and_prints(self):
        self.make()
        for n in (1, 2, 3):
            self.run_sql("--node", str(n), f"INSERT INTO t VALUES ({n}, 'from {n}')")
            self.cluster.wait_converged(self.database)
        for n in ("1", "2", "3"):
            rows = "SELECT id, x FROM t WHERE id < 3 ORDER BY id"
            self.assertEqual(self.run_sql("--node", n, rows), "id  x\n1   from 1\n2   from 2\n")
            self.assertEqual(self.run_sql("--node", n, "-o", "json", rows),
                             '[{"id":1,"x":"from 1"},\n{"id":2,"x":"from 2"}]\n')
            self.assertEqual(self.run_sql("--node", n, "-o", "csv", rows),
                             "id,x\n1,from 1\n2,from 2\n")  # Python makes \n of \r\n
        for node in self.cluster:
            self.assertEqual(len(worker_pids(node)), 2)  # one has read, one has written
        self.cluster.assert_same_bytes(self, self.database)

    def test_the_same_as_the_sqlite3_shell(self):
        """Random queries over values of all types, as JSON and as CSV."""
        rng = random.Random(suite.SEED)
        client = self.client(1)
        client.sql("CREATE TABLE t(id INTEGER PRIMARY KEY, a, b, c)")
        values = [None, 0, 1, -7, 2 ** 53 + 1, -2 ** 63, 0.1, -2.5, 1e300, 5e-324, float("inf"), "",
                  "a,b", 'say "x"', "two\nlines\r\n", "Ünï çødé 日本", "\x1b[31m", " x ", b"bytes", b""]
        client.many("INSERT INTO t(a, b, c) VALUES (?, ?, ?)",
                    [tuple(rng.choice(values) for _ in "abc") for _ in range(60)])
        self.cluster.wait_converged(self.database)
        for _ in range(QUERIES):
            self.compare(self.random_query(rng), str(rng.randrange(1, 4)))

    def random_query(self, rng):
        def value(depth=0):
            if depth == 2 or rng.random() < 0.4:
                return rng.choice(["a", "b", "c", "id", "NULL", "3", "1.5", "'x'", "9007199254740993"])
            return rng.choice(["({0} + {1})", "({0} || {1})", "({0} < {1})", "coalesce({0}, {1})",
                               "typeof({0})", "({0} / {1})", "abs(CAST({0} AS REAL))", "quote({0})",
                               "CASE WHEN {0} THEN {1} END", "length({0})", "round({0}, 2)",
                               ]).format(value(depth + 1), value(depth + 1))
        columns = ", ".join(f"{value()} AS c{i}" for i in range(rng.randrange(1, 5)))
        where = f"WHERE {value()}" if rng.random() < 0.5 else ""
        return rng.choice([f"SELECT {columns} FROM t {where} ORDER BY id",
                           f"SELECT {columns} FROM t {where} ORDER BY id LIMIT 0",
                           f"SELECT count(*) AS n, max(a) AS m, total(b) AS s, typeof(c) AS k FROM t "
                           f"{where} GROUP BY typeof(c) ORDER BY 4"])

    def compare(self, query, node):
        file = f"file:{self.cluster[int(node)].db(self.database)}?mode=ro"
        def shell(*options):
            return subprocess.run(["sqlite3", *options, file, query], capture_output=True,
                                  check=True, timeout=30).stdout.decode()
        def mine(kind):
            done = subprocess.run(self.command("--node", node, "-o", kind, query), check=True,
                                  capture_output=True, timeout=30 * harness.SLOWNESS,
                                  env=harness.child_environment())
            return done.stdout.decode()
        def as_in_shell(field):
            """It writes a blob's bytes, and only 15 digits of a real."""
            if re.fullmatch(r"X'\w*'", field):
                return bytes.fromhex(field[2:-1]).decode()
            if re.fullmatch(r"-?\d+\.\d+(e[-+]\d+)?", field):
                return reals.execute("SELECT CAST(? AS TEXT)", (float(field),)).fetchone()[0]
            return field
        def rows(text):
            return [list(map(as_in_shell, row)) for row in csv.reader(io.StringIO(text, newline=""))]
        with self.subTest(query, node=node), contextlib.closing(sqlite3.connect(":memory:")) as reals:
            # The shell of SQLite 3.46 leaves out the backslash before a control character's code.
            expected = json.loads(re.sub(r"\\?u001b", r"\\u001b", shell("-json")) or "[]")
            self.assertEqual(json.loads(mine("json")), expected)
            expected = rows(shell("-csv", "-header"))
            self.assertEqual(rows(mine("csv"))[1 if not expected else 0:], expected)

    def test_a_table_is_aligned_and_harmless(self):
        self.make("CREATE TABLE t(x, n)")
        self.run_sql("INSERT INTO t VALUES ('日本', 1), ('é', 2), (char(27) || '[2J' || char(155), 3), "
                     "(x'00ff', 4), (NULL, 5)")
        self.assertEqual(self.run_sql("SELECT * FROM t"),
                         "x            n\n日本         1\né            2\n\\x1b[2J\\x9b  3\n"
                         "X'00FF'      4\nNULL         5\n".replace("FF", "ff"))

    def test_what_a_terminal_obeys_is_escaped_wherever_it_stands(self):
        self.make()
        for code, in_table in (27, "\\x1b"), (127, "\\x7f"), (0x9b, "\\x9b"), (0x202e, "\\u202e"), (34, '"'), (92, "\\"):
            texts = [("a" * at + "{}").ljust(40, "b") for at in range(36)]
            query = "VALUES " + ",".join(f"('{t.format(chr(code))}')" for t in texts)
            self.assertEqual(self.run_sql(query).split()[1:], [t.format(in_table) for t in texts])
            as_json = self.run_sql(query, "-o", "json")
            self.assertEqual([row["column1"] for row in json.loads(as_json)], [t.format(chr(code)) for t in texts])
            self.assertTrue(as_json.replace("\n", "").isprintable())

    def test_the_memory_of_a_parsed_body_is_given_back(self):
        self.make()
        token = self.token("read")
        for _ in range(6):  # each takes a third of the role's memory
            self.assertEqual(self.ask(1, {"sql": "SELECT 1", "unused": [{}] * 200000}, token=token)[0], 200)

    def test_a_result_that_is_too_large_is_an_error(self):
        self.make()
        status, answer = self.ask(1, {"sql": "DELETE FROM t; SELECT hex(zeroblob(4000000))"})
        self.assertEqual(status, 413)
        self.assertIn("7 MiB", answer["error"]["message"])

    def test_linearizable(self):
        """What one node has acknowledged, any other one shows."""
        self.make()
        for i in range(10):
            self.assertEqual(self.ask(i % 3 + 1, {"sql": f"INSERT INTO t(x) VALUES ({i})"})[0], 200)
            status, answer = self.ask((i + 1) % 3 + 1, {"sql": "SELECT count(*) FROM t"},
                                      "?level=linearizable")
            self.assertEqual((status, answer["results"][0]["rows"]), (200, [[i + 1]]))

    def test_roles(self):
        self.make()
        read, write, monitor = (self.token(r) for r in ("read", "write", "monitor"))
        insert = {"sql": "SELECT 1; INSERT INTO t VALUES (1, 2)"}
        self.assertEqual(self.ask(1, {"sql": "SELECT 1"}, token=monitor)[0], 403)
        self.assertEqual(self.ask(1, {"sql": "SELECT 1"}, token=read)[0], 200)
        status, answer = self.ask(1, insert, token=read)
        self.assertEqual((status, answer["error"]["code"]), (403, "role_too_low"))
        self.assertEqual(self.run_sql("SELECT count(*) AS n FROM t"), "n\n0\n")
        self.assertEqual(self.ask(1, insert, token=write)[0], 200)
        env = {"FLOTILLA_TOKEN": read, "FLOTILLA_CACERT": str(self.cluster.dir / "authority.pem")}
        self.assertEqual(self.run_sql("SELECT count(*) AS n FROM t", env=env), "n\n1\n")
        self.assertIn("may only read", self.run_sql("DELETE FROM t", code=REFUSED, env=env))

    def test_only_that_database_is_reached(self):
        """Not even for an administrator; and nothing appears in the node's directory."""
        self.make()
        self.run_sql("SELECT 1")  # the worker runs
        other = self.cluster[1].db("other")
        before = sorted(p.name for p in self.cluster[1].dir.iterdir())
        for sql in (f"ATTACH '{other}' AS o", f"VACUUM INTO '{other}'", "SELECT load_extension('x')",
                    f"SELECT writefile('{other}', 'x')", f"SELECT flotilla_drop('{self.database}')",
                    "SELECT flotilla_resync(2)", "PRAGMA journal_mode = delete", "VACUUM",
                    f"CREATE VIEW v AS SELECT flotilla_drop('{self.database}'); SELECT * FROM v"):
            with self.subTest(sql):
                self.assertNotEqual(self.run_sql("--node", "1", sql, code=REFUSED), "")
        for path in ("../app", "nosuch"):
            self.assertEqual(self.ask(1, {"sql": "SELECT 1"}, database=path)[0], 404)
        self.assertEqual(sorted(p.name for p in self.cluster[1].dir.iterdir()), before)
        self.assertEqual(self.run_sql("SELECT count(*) AS n FROM t"), "n\n0\n")

    def test_a_transaction_is_one_request(self):
        self.make()
        self.run_sql("INSERT INTO t VALUES (1, 1); INSERT INTO t VALUES (1, 2)", code=REFUSED)
        self.assertEqual(self.run_sql("SELECT count(*) AS n FROM t"), "n\n0\n")
        self.assertIn("into one request", self.run_sql("BEGIN", code=REFUSED))


class TestDropped(SqlTest):
    """The database is dropped after the node has accepted a request, and before a worker runs it."""

    def ask_across_drop(self, node, body):
        """Returns (status, code). The workers are node 1's."""
        home, pids = self.cluster[1], worker_pids(self.cluster[1])
        connection = http.client.HTTPConnection("127.0.0.1", self.cluster[node].http_port,
                                                timeout=30 * harness.SLOWNESS)
        self.addCleanup(connection.close)
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        try:
            wait_for("the workers to stop", lambda: all(map(is_stopped, pids)))
            connection.request("POST", f"/_db/{self.database}/sql", json.dumps(body))
            wait_for("a worker to be sent the request", lambda: any(map(has_input, pids)))
            self.assertEqual(home.http(f"/_db/{self.database}", "DELETE", 15)[0], 200)
        finally:
            for pid in pids:
                os.kill(pid, signal.SIGCONT)
        answer = connection.getresponse()
        return answer.status, json.loads(answer.read()).get("error", {}).get("code")

    def begin_stream(self):
        status, answer = self.ask(1, {"sql": "PRAGMA foreign_keys = on", "baton": None})
        self.assertEqual((status, bool(answer.get("baton"))), (200, True), answer)
        return answer["baton"]

    def assert_gone(self):
        self.assertEqual([list(n.dir.glob(f"{self.database}.db*")) for n in self.cluster], [[], [], []])

    def test_a_read_is_told_so(self):
        self.make()
        self.assertEqual(self.ask(1, {"sql": "SELECT * FROM t"})[0], 200)
        self.assertEqual(self.ask_across_drop(1, {"sql": "SELECT * FROM t"}), (404, "not_found"))
        self.assert_gone()

    def test_so_is_a_write_that_another_node_has_relayed(self):
        self.make()
        body = {"sql": "INSERT INTO t VALUES (1, 1)", "baton": self.begin_stream()}
        self.assertEqual(self.ask_across_drop(2, body), (404, "not_found"))
        self.assert_gone()

    def test_an_empty_database_does_not_come_back(self):
        for sql in "SELECT * FROM sqlite_schema", "CREATE TABLE t(x)":
            with self.subTest(sql):
                self.assertEqual(self.cluster[1].http(f"/_db/{self.database}", "PUT")[0], 201)
                body = {"sql": sql, "baton": self.begin_stream()}
                self.assertEqual(self.ask_across_drop(1, body), (404, "not_found"))
                self.assert_gone()


class TestOutcomes(SqlTest):
    def test_without_a_majority_one_reads_and_nobody_writes(self):
        self.make()
        for n in (2, 3):
            self.cluster[n].kill()
        self.assertEqual(self.run_sql("--local", "SELECT count(*) AS n FROM t"), "n\n0\n")
        self.assertIn("nothing was written",
                      self.run_sql("--timeout", "1", "INSERT INTO t VALUES (1, 1)", code=REFUSED))
        status, answer = self.ask(1, {"sql": "INSERT INTO t VALUES (1, 1)"}, "?timeout=1")
        self.assertEqual((status, answer["error"]["code"]), (503, "no_leader"))

    def test_the_next_node_answers_when_one_is_down(self):
        self.make()
        self.cluster[1].kill()
        self.cluster.leader(20)
        self.run_sql("INSERT INTO t VALUES (1, 1)")
        self.assertEqual(self.run_sql("SELECT count(*) AS n FROM t"), "n\n1\n")
        self.run_sql("--node", "1", "SELECT 1", code=UNREACHABLE)

    def test_a_write_whose_worker_dies_is_not_repeated(self):
        """It waits for the write lock when that happens. A read is told from it."""
        self.make()
        self.run_sql("--node", "1", "SELECT 1")
        holder = self.client(2)
        holder.sql("BEGIN IMMEDIATE")
        writer = self.start_sql("--node", "1", "INSERT INTO t VALUES (1, 1)")
        wait_for("it to wait", lambda: self.cluster[1].http("/status")[1]["buffer"]["waiting"])
        used = self.cpu(1)
        reader = self.start_sql("--node", "1", FOR_EVER)
        wait_for("the other one to run", lambda: self.cpu(1) > used + 0.2)
        kill_workers(self.cluster[1])
        self.assertIn("may or may not have been written",
                      writer.communicate(timeout=30 * harness.SLOWNESS)[1])
        self.assertEqual(writer.returncode, UNKNOWN)
        reader.communicate(timeout=30 * harness.SLOWNESS)
        self.assertEqual(reader.returncode, REFUSED)
        holder.sql("COMMIT")
        self.assertEqual(self.run_sql("--node", "1", "SELECT count(*) AS n FROM t"), "n\n0\n")

    @suite.alone
    def test_what_never_ends_is_ended(self):
        """At its time, or when its client goes: then others get its place."""
        self.make()
        begun = time.monotonic()
        self.assertIn("was ended", self.run_sql("--timeout", "1", FOR_EVER, code=REFUSED))
        suite.assert_deadline(time.monotonic() - begun, 10 * harness.SLOWNESS)
        clients = [self.start_sql("--node", "1", "--timeout", "600", FOR_EVER) for _ in range(5)]
        used = self.cpu(1)
        wait_for("them to run", lambda: self.cpu(1) > used + 0.3)
        for c in clients:
            c.kill()
        self.assertEqual(self.run_sql("--node", "1", "--timeout", "20", "SELECT 1 AS n"), "n\n1\n")

    def test_a_node_that_stops_ends_what_runs(self):
        self.make()
        client = self.start_sql("--node", "2", "--timeout", "600", FOR_EVER)
        wait_for("it to run", lambda: self.cpu(2) > 0.1)
        self.cluster[2].kill(signal.SIGTERM)
        self.assertIn("this node is stopping", client.communicate(timeout=30 * harness.SLOWNESS)[1])
        self.assertEqual(client.returncode, REFUSED)
        self.assertEqual(worker_pids(self.cluster[2]), [])

    def test_a_node_stops_cleanly_though_its_worker_cannot_be_killed(self):
        node = self.cluster[2]
        node.kill(signal.SIGTERM)
        node.start()  # as a child of this test, which needs its exit code
        self.make()
        self.run_sql("--node", "2", "SELECT 1")
        self.assertEqual(stop_with_unkillable_child(node, worker_pids(node)[0]), 0)


if __name__ == "__main__":
    harness.main()
