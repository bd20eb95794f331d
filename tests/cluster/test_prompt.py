#!/usr/bin/python3
"""`flotilla sql` as people use it: the prompt, files and pipes, and the commands.

The sqlite3 shell is the oracle for .import and .schema. A transaction is there as a whole or not at
all, however its statements reach the node and whatever ends it."""
import contextlib
import csv
import http.server
import json
import os
import pathlib
import pty
import random
import select
import shlex
import signal
import sqlite3
import subprocess
import tempfile
import termios
import threading
import time
import urllib.error
import urllib.request

import harness
import suite
from harness import wait_for
from test_sql import OK, REFUSED, UNKNOWN, USAGE, SqlTest, kill_workers

LIMIT = 20 * harness.SLOWNESS
UP, CTRL_D, CTRL_U = "\x10", "\x04", "\x15"
HAS_EDITOR = b"libedit.so" in harness.CLI.read_bytes()


# ---- Fixture ------------------------------------------------------------------


class Prompt:
    """The command on a terminal."""

    def __init__(self, test, *arguments, env=None):
        self.main, other = pty.openpty()
        termios.tcsetwinsize(other, (24, 200))
        env = {"TERM": "xterm", "XDG_STATE_HOME": str(test.files / "state"), **(env or {})}
        self.process = subprocess.Popen(test.command(*arguments), stdin=other, stdout=other,
                                        stderr=other, env=harness.child_environment(env),
                                        start_new_session=True)
        harness.started_processes.append(self.process)
        test.addCleanup(os.close, self.main)
        test.addCleanup(harness.end_process, self.process)
        os.close(other)
        self.first = f"{test.database}> "
        self.text = ""

    def wait(self, text):
        """Until that is shown; what was shown up to there."""
        deadline = time.monotonic() + LIMIT
        while text not in self.text:
            more = b""
            if select.select([self.main], [], [], max(0, deadline - time.monotonic()))[0]:
                with contextlib.suppress(OSError):  # the command has ended
                    more = os.read(self.main, 65536)
            if not more:
                raise AssertionError(f"waited for {text!r}, and got {self.text!r}")
            self.text += more.decode(errors="replace").replace("\r", "")
        before, self.text = self.text.split(text, 1)
        return before

    def type(self, text):
        os.write(self.main, text.encode())

    def enter(self, line, prompt=None):
        """What is shown between that line and the next prompt."""
        self.type(line + "\n")
        self.wait("\n")
        return self.wait(prompt or self.first).rstrip(" ")


class Relay(http.server.BaseHTTPRequestHandler):
    """Stands before a node and keeps the requests. It refuses the next server.overloaded ones itself,
    and sends a script twice if it has the step server.doubled. One with the step server.unanswered is
    done, and then its connection is closed."""
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.server.overloaded > 0:
            self.server.overloaded -= 1
            self.reply(503, b'{"error": {"code": "%s", "message": "not now"}}' % self.server.code)
            return
        if self.server.doubled in body.get("script", []):
            self.forward(body)
        answer = self.forward(body)
        self.server.ports.append(self.client_address[1])
        self.close_connection = self.server.unanswered in body.get("script", [])
        if not self.close_connection:
            self.reply(*answer)

    def forward(self, body):
        try:
            answer = urllib.request.urlopen(self.server.node + self.path, json.dumps(body).encode(),
                                            timeout=LIMIT)
        except urllib.error.HTTPError as e:
            answer = e
        with answer:
            text = answer.read()
        self.server.bodies.append(body)
        return answer.status, text

    def reply(self, status, text):
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, *_):
        pass


class PromptTest(SqlTest):
    nodes = 1

    def setUp(self):
        super().setUp()
        self.where = ["--dir", str(self.cluster.dir)]
        self.files = pathlib.Path(tempfile.mkdtemp(dir=self.cluster.base))
        self.make()

    def command(self, *arguments):
        return [str(harness.CLI), "sql", self.database, *self.where, *arguments]

    def relay(self):
        """Commands go through it from now on."""
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Relay)
        server.node = f"http://127.0.0.1:{self.cluster[1].http_port}"
        server.overloaded, server.code, server.bodies = 0, b"overloaded", []
        server.doubled, server.unanswered, server.ports = None, None, []
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        self.where = ["--nodes", f"http://127.0.0.1:{server.server_port}"]
        return server

    def prompt(self, *arguments, env=None):
        p = Prompt(self, *arguments, env=env)
        p.wait(p.first)
        return p

    def pipe(self):
        """The command, with a standard input that stays open."""
        process = subprocess.Popen(self.command(), stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                   stderr=subprocess.PIPE, bufsize=0,
                                   env=harness.child_environment())
        harness.started_processes.append(process)
        for stream in (process.stdin, process.stdout, process.stderr):
            self.addCleanup(stream.close)
        self.addCleanup(harness.end_process, process)
        return process

    def answer(self, pipe, text):
        pipe.stdin.write(text.encode())
        self.assertTrue(select.select([pipe.stdout], [], [], LIMIT)[0], f"no answer to {text}")
        return pipe.stdout.read(65536).decode()

    def file(self, name, content):
        (self.files / name).write_bytes(content if isinstance(content, bytes) else content.encode())
        return str(self.files / name)

    def rows(self, sql, path=None):
        """What a file has, by default the node's; texts are bytes."""
        path = path or self.cluster[1].db(self.database)
        with contextlib.closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as db:
            db.text_factory = bytes
            return db.execute(sql).fetchall()

    def ids(self):
        return [row[0] for row in self.rows("SELECT id FROM t ORDER BY id")]

    def end_streams(self):
        kill_workers(self.cluster[1])

    def assert_unlocked(self):
        """Sooner than a stream expires."""
        self.run_sql("--timeout", "4", "DELETE FROM t WHERE 0")


def shell(*arguments):
    return subprocess.run(["sqlite3", "-init", os.devnull, *map(str, arguments)],
                          capture_output=True, text=True, check=True).stdout


def inserts(first, n, size):
    return "".join(f"INSERT INTO t VALUES ({first + i}, '{'x' * size}');\n" for i in range(n))


# ---- Tests --------------------------------------------------------------------


class TestInput(PromptTest):
    def test_a_file_is_done_until_the_first_error(self):
        out = self.run_sql(text="INSERT INTO t VALUES (1, 'a;b'); -- a comment;\n"
                                "BEGIN;\nINSERT INTO t VALUES (2, 2);\n"
                                "INSERT INTO t VALUES (3, 3);\nEND;\n"
                                "CREATE TRIGGER r AFTER DELETE ON t BEGIN\n  SELECT 1;\nEND;\n"
                                "BEGIN; DELETE FROM t; ROLLBACK;\n"
                                "SELECT count(*) AS n\n  FROM t")
        self.assertEqual(out, "n\n3\n")
        self.assertIn("UNIQUE", self.run_sql(code=REFUSED, text=(
            "INSERT INTO t VALUES (4, 4); INSERT INTO t VALUES (4, 5); "
            "INSERT INTO t VALUES (6, 6);")))
        self.assertIn("COMMIT", self.run_sql(code=REFUSED,
                                             text="BEGIN; INSERT INTO t VALUES (7, 7);"))
        self.assertEqual(self.run_sql("SELECT max(id) AS n FROM t"), "n\n4\n")

    def test_a_dump_of_the_sqlite3_shell(self):
        self.run_sql("CREATE TABLE u(x TEXT, y BLOB); "
                     "INSERT INTO u VALUES ('it''s; \"x\"', x'00'), (NULL, 1.5)")
        self.cluster.wait_converged(self.database)
        def dump():
            file = f"file:{self.cluster[1].db(self.database)}?mode=ro"
            return subprocess.run(["sqlite3", file, ".dump u"], capture_output=True, text=True,
                                  check=True).stdout
        before = dump()
        self.run_sql("--node", "1", "DROP TABLE u")
        self.run_sql("--node", "1", text=before)
        self.assertEqual(dump(), before)

    def test_wrong_words(self):
        self.run_sql("--timeout", "0", "SELECT 1", code=USAGE)
        self.run_sql("--timeout", "3601", "SELECT 1", code=USAGE)
        self.run_sql("-o", "xml", "SELECT 1", code=USAGE)
        self.run_sql("--node", "9", "SELECT 1", code=USAGE)
        self.database = "none"
        self.assertIn("no such database", self.run_sql("SELECT 1", code=REFUSED))

    def test_a_small_transaction_is_one_request(self):
        relay = self.relay()
        self.run_sql(".read " + self.file("a.sql", f"BEGIN;\n{inserts(1, 100, 10)}COMMIT;\n"))
        self.assertEqual(len(relay.bodies), 1)
        self.assertEqual(len(self.ids()), 100)

    def test_a_transaction_beyond_a_request_is_whole_or_not_there(self):
        large = "BEGIN;\n" + inserts(1, 50, 100000)
        for end in ("", "INSERT INTO t VALUES (1, 1);\nCOMMIT;\n", ".nonsense\nCOMMIT;\n"):
            self.run_sql(text=large + end, code=REFUSED)
            self.assert_unlocked()
        self.run_sql(text=large + "ROLLBACK;\n")
        self.assertEqual(self.ids(), [])
        self.assertEqual(self.run_sql(text=large + "SELECT count(*) AS n FROM t; COMMIT;"),
                         "n\n50\n")
        self.assertEqual(len(self.ids()), 50)

    def test_settings_and_savepoints_last(self):
        self.run_sql(text="CREATE TEMP TABLE m(x); INSERT INTO m VALUES (1);\n"
                          "SAVEPOINT a; INSERT INTO t SELECT x, x FROM m; SAVEPOINT b;\n"
                          "DELETE FROM t; ROLLBACK TRANSACTION TO b; RELEASE a;")
        self.assertEqual(self.ids(), [1])
        self.assertIn("FOREIGN KEY", self.run_sql(code=REFUSED, text=(
            "PRAGMA foreign_keys = on; CREATE TABLE c(p REFERENCES t);\n"
            "BEGIN; INSERT INTO c VALUES (2); COMMIT;")))

    def test_a_script_gives_its_stream_back(self):
        relay = self.relay()
        self.run_sql(text="PRAGMA foreign_keys = on;")
        status, answer = self.ask(1, {"baton": relay.bodies[-1]["baton"], "sql": ""})
        self.assertEqual((relay.bodies[-1]["close"], status, answer["error"]["code"]),
                         (True, 400, "baton_reused"))

    def test_a_pipe_whose_stream_ends_runs_nothing_more(self):
        pipe = self.pipe()
        self.assertEqual(self.answer(pipe, f"BEGIN; {inserts(1, 1, 1)} SELECT id FROM t;\n"),
                         "id\n1\n")
        self.end_streams()
        told = pipe.communicate(inserts(2, 1, 1).encode() + b"COMMIT;\n", LIMIT)[1]
        self.assertIn(b"rolled back", told)
        self.assertEqual((pipe.returncode, self.ids()), (REFUSED, []))

    def test_a_commit_that_a_proxy_sends_twice_is_not_denied(self):
        relay, pipe = self.relay(), self.pipe()
        relay.doubled = "COMMIT;"
        self.answer(pipe, f"BEGIN; {inserts(1, 1, 1)} SELECT id FROM t;\n")
        self.assertNotIn(b"rolled back", pipe.communicate(b"COMMIT;\n", LIMIT)[1])
        self.assertEqual((pipe.returncode, self.ids()), (UNKNOWN, [1]))

    def test_a_write_whose_kept_connection_ends_is_unknown_and_not_repeated(self):
        relay = self.relay()
        relay.unanswered = "INSERT INTO t(x) VALUES (1);"

        def was_on_a_kept_connection():  # a command that has paused makes a new one
            self.run_sql("DELETE FROM t")
            told = self.run_sql(text=f"SELECT 1;\n{relay.unanswered}\nINSERT INTO t(x) VALUES (2);", code=UNKNOWN)
            self.assertRegex(told, "line 2: .*the outcome is unknown")
            self.assertEqual(self.rows("SELECT x FROM t"), [(1,)])
            return relay.ports[-1] == relay.ports[-2]
        wait_for("a connection to be used twice", was_on_a_kept_connection)

    def test_a_write_after_a_pause_has_a_new_connection(self):
        relay, pipe = self.relay(), self.pipe()
        self.answer(pipe, "SELECT 1;\n")
        time.sleep(0.05)
        self.answer(pipe, "INSERT INTO t VALUES (1, 1) RETURNING x;\n")
        self.assertNotEqual(*relay.ports)

    def test_a_release_that_may_have_committed_is_not_denied(self):
        relay, p = self.relay(), self.prompt()
        relay.doubled = "RELEASE a;"
        p.enter("SAVEPOINT a; INSERT INTO t VALUES (1, 1);", "BEGIN> ")
        p.type("RELEASE a;\nDELETE FROM t;\nCOMMIT;\nSELECT 'the ' || 'end';\n")
        self.assertNotIn("rolled back", p.wait("\nthe end\n"))
        self.assertEqual(self.ids(), [1])

    def test_a_transaction_outlasts_a_node_that_is_overloaded(self):
        relay, pipe = self.relay(), self.pipe()
        self.answer(pipe, f"BEGIN; {inserts(1, 1, 1)} SELECT id FROM t;\n")
        relay.overloaded = 2
        self.assertEqual(pipe.communicate(inserts(2, 1, 1).encode() + b"COMMIT;\n", LIMIT)[1], b"")
        self.assertEqual((relay.overloaded, self.ids()), (0, [1, 2]))

    def test_a_load_balancer_is_asked_again_when_its_node_stops(self):
        relay = self.relay()
        relay.overloaded, relay.code = 2, b"shutting_down"
        self.run_sql(text=inserts(1, 1, 1))
        self.assertEqual((relay.overloaded, self.ids()), (0, [1]))

    # ---- Commands

    def test_commands_are_the_same_as_an_argument_in_a_pipe_and_in_a_file(self):
        self.run_sql("CREATE INDEX i ON t(x); CREATE VIEW v AS SELECT 1; CREATE TABLE \"a 'b\"(y)")
        tables = "name  type\na 'b  table\nt     table\nv     view\n"
        manual = self.run_sql(".help")
        cases = {
                ".tables": tables, "\\d": tables, "\\dt;": tables,
                ".tab v%": "name  type\nv     view\n",
                ".indexes": "name  table\ni     t\n", "\\di v": "name  table\n",
                ".schema \"a 'b\"": "CREATE TABLE \"a 'b\"(y);\n",
                ".mode json\n\\d t": '[{"column":"id","type":"INTEGER","nullable":"","default":"",'
                '"key":"primary"},\n{"column":"x","type":"","nullable":"","default":"","key":""}]\n'
                '[{"index":"i","kind":"","columns":"x"}]\n',
                "help": manual, "\\?": manual}
        for command, shown in cases.items():
            self.assertEqual(self.run_sql(command), shown)
        script, shown = "\n".join(cases), "".join(cases.values())
        self.assertEqual(self.run_sql(text=script), shown)
        self.assertEqual(self.run_sql(f".read {self.file('c.sql', script)}"), shown)
        self.assertRegex(self.run_sql(text=".timer on\nSELECT 1;\n.timer off\nSELECT 2;"),
                         r"\A1\n1\nRun Time: real \d+\.\d{3}\n2\n2\n\Z")

    def test_the_schema_is_that_of_the_sqlite3_shell(self):
        self.run_sql("CREATE TABLE sqlitefan(a,\n\tb UNIQUE); CREATE INDEX i ON t(x);"
                     "CREATE TRIGGER r AFTER DELETE ON t BEGIN SELECT 1; END")
        for command in (".schema", ".schema t", ".schema T", ".schema %fan", ".schema none"):
            self.assertEqual(self.run_sql(command),
                             shell("-readonly", self.cluster[1].db(self.database), command))

    def test_a_command_that_fails_says_what_to_type_and_ends_the_input(self):
        endless = self.files / "endless.sql"
        endless.write_text("SELECT 'a line without an end" + "." * 100000)
        os.truncate(endless, 100 << 20)
        for command, told in {
                ".nonsense": ".help", "\\z": ".help", "\\timing": ".timer on",
                "\\i f": ".read FILE",
                ".t": ".help", ".mode xml": "csv", ".timer 2": "on|off", ".read": "usage",
                ".read 'a": "quote", f".read {self.files}/none": "No such file",
                "\\d none": ".tables",
                f".read {self.files}": "directory", ".import --skip x a t": "usage",
                ".read /dev/zero": "NUL byte", f".read {endless}": "96 MiB",
                ".tables" + " a" * 100: "too many arguments"}.items():
            self.assertIn(told, self.run_sql(command, code=REFUSED))
        self.run_sql(text=f".nonsense\n{inserts(1, 1, 1)}", code=REFUSED)
        for command in ("exit", "QUIT;", "\\q", ".quit", ".exit"):
            self.run_sql(text=f"{command}\n{inserts(1, 1, 1)}")
        self.assertEqual(self.ids(), [])

    def test_a_line_inside_a_statement_or_a_comment_is_no_command(self):
        self.assertEqual(self.run_sql(text="/*\n.quit\n*/\nSELECT\n.5\nexit\n;"), "exit\n0.5\n")

    def test_files_read_files_but_not_for_ever(self):
        inner = self.file("inner.sql", inserts(1, 1, 1) + "\nSELECT nonsense;\n" + inserts(2, 1, 1))
        told = self.run_sql(f".read {self.file('outer.sql', f'.read {inner}')}", code=REFUSED)
        self.assertRegex(told, r"inner.sql:3: no such column.*\n.*outer.sql:1: ")
        self.assertEqual(self.ids(), [1])
        loop = f".read {self.files}/loop.sql"
        self.file("loop.sql", loop)
        self.assertIn("read itself", self.run_sql(loop, code=REFUSED))

    # ---- .import

    def test_import_gives_what_the_sqlite3_shell_gives(self):
        rng = random.Random(suite.SEED)
        values = ["1", "-2.50", "1000.0", " 7 ", "a,b", 'say "x"', '"', "it's", "two\nlines\r\n",
                  "日本", "\x1b[1m", "\udcff\udcfe", "NULL", "%s", "x" * 30000]
        oracle, path = self.files / "oracle.db", self.files / "a b.csv"
        for i in range(8):
            with open(path, "w", newline="", errors="surrogateescape",
                      encoding=rng.choice(["utf-8", "utf-8-sig"])) as f:
                csv.writer(f, lineterminator=rng.choice(["\n", "\r\n"]),
                           quoting=rng.choice([csv.QUOTE_ALL, csv.QUOTE_MINIMAL])).writerows(
                    [["a", 'b "c', ""], ["select", "é", "d\ne"]] +
                    [rng.sample(values, 3) for _ in range(30)])
            if i % 2:
                table = f"CREATE TABLE u{i}(a DATE, b BOOLEAN, c TEXT)"
                self.run_sql(table)
                shell(oracle, table)
            command = f".import --csv --skip {i // 4} {shlex.quote(str(path))} u{i}"
            self.assertEqual(self.run_sql(command + " --encoding binary --by-position"), "")
            shell(oracle, command)
            for sql in (f"SELECT * FROM u{i}", f"PRAGMA table_info(u{i})"):
                self.assertEqual(self.rows(sql), self.rows(sql, oracle))

    def test_an_import_that_fails_names_the_line_and_leaves_nothing(self):
        for table, content, told in (
                ("t", '1,"a\nb"\n\n2\n', ":4: expected 2"),
                ("new", "a,b\n1,2,3\n", ":2: expected 2"),
                ("t", '1,2\n3,"4\n5,6\n', ":2: a quote is not closed"),
                ("t", '1,"a"b', ":1: a quote"),
                ("t", "1,a\n2,b\n3,c\n2,d\n1,e\n", ":4: UNIQUE"), ("t", "1.5,a", ":1: datatype"),
                ("new", "", ":1: a new table"),
                ("t", "1,2\n3," + "x" * 2 ** 20, ":2: a row may"),
                ("new", "," * 2000, "2000 fields")):
            self.assertIn(told, self.run_sql(f".import {self.file('a.csv', content)} {table}",
                                             code=REFUSED))
        self.assertEqual((self.ids(), self.rows("SELECT name FROM sqlite_schema")), ([], [(b"t",)]))
        p = self.prompt()
        p.enter("BEGIN; INSERT INTO t VALUES (2, 2);", "BEGIN> ")
        twice = self.file("a.csv", "".join(f"{i},\n" for i in (*range(10, 10020), 2)))
        self.assertIn(":10011: UNIQUE", p.enter(f".import {twice} t", "BEGIN> "))
        self.assertEqual(p.enter(f".import {self.file('a.csv', '3,c')} t", "BEGIN> "),
                         "1 row imported\n")
        p.enter("COMMIT;")
        self.assertEqual(self.ids(), [2, 3])

    def test_an_import_beyond_a_request_is_whole_or_not_there(self):
        large = "".join(f"{i},{'x' * (i < 50) * 100000}\n" for i in range(12000))
        self.assertIn("a.csv:12001: UNIQUE",
                      self.run_sql(f".import {self.file('a.csv', large + '5,')} t", code=REFUSED))
        self.assertEqual(self.ids(), [])
        self.run_sql(f".import {self.file('a.csv', large)} t")
        self.assertEqual(self.ids(), list(range(12000)))


class TestPrompt(PromptTest):
    def test_a_session(self):
        p = self.prompt()
        p.enter("INSERT INTO t(x)", "...> ")
        self.assertIn("semicolon", p.enter("exit", "...> "))
        os.kill(p.process.pid, signal.SIGINT)
        p.wait(p.first)
        self.assertEqual(p.enter("INSERT INTO t(x) VALUES ('a'), ('b');"), "2 rows changed\n")
        self.assertEqual(p.enter("CREATE TABLE u(y);"), "")
        self.assertEqual(p.enter(".tables t"), "name  type\nt     table\n")
        p.enter(".mode csv")
        self.assertEqual(p.enter("SELECT count(*) AS n FROM t;"), "n\n2\n")
        self.assertIn("no such column", p.enter("SELECT nonsense;"))
        p.type("exit\n")
        self.assertEqual(p.process.wait(LIMIT), OK)
        Prompt(self, ";CREATE TABLE w(y); DELETE FROM t WHERE id = 1").wait("1 row changed\n")
        self.assertEqual(self.run_sql("DELETE FROM t"), "")

    def test_ctrl_d_as_soon_as_the_prompt_shows(self):
        for _ in range(20):
            p = self.prompt()
            p.type(CTRL_D)
            self.assertEqual(p.process.wait(LIMIT), OK)

    def test_a_transaction_shows_its_rows_at_once_and_to_nobody_else(self):
        p = self.prompt()
        p.enter("BEGIN;", "BEGIN> ")
        self.assertEqual(p.enter("INSERT INTO t VALUES (1, 1);", "BEGIN> "), "1 row changed\n")
        self.assertIn("UNIQUE", p.enter("INSERT INTO t VALUES (1, 2);", "BEGIN> "))
        self.assertEqual(p.enter("SELECT id FROM t;", "BEGIN> "), "id\n1\n")
        self.assertEqual(self.ids(), [])
        p.enter("COMMIT;")
        p.enter("BEGIN; DELETE FROM t;", "BEGIN> ")
        p.enter("ROLLBACK;")
        p.enter("BEGIN; DELETE FROM t;", "BEGIN> ")
        p.type(CTRL_D)
        p.wait("rolled back")
        self.assert_unlocked()
        self.assertEqual((p.process.wait(LIMIT), self.ids()), (OK, [1]))

    def test_the_rest_of_a_lost_transaction_is_not_run(self):
        p = self.prompt()
        rest = (f"INSERT INTO t VALUES (2, 2);\n.read {self.file('a.sql', inserts(3, 1, 1))}\n"
                f".import {self.file('a.csv', '4,4')} t\nINSERT INTO t VALUES (5, 5);\nCOMMIT;\n"
                "SELECT 'the ' || 'end';\n")
        p.enter("BEGIN; INSERT INTO t VALUES (1, 1);", "BEGIN> ")
        self.end_streams()
        for start in ("", "BEGIN nonsense nonsense;\n", "SELECT nonsense; BEGIN;\n",
                      "BEGIN; INSERT INTO t VALUES (1, 1);\n"
                      "INSERT OR ROLLBACK INTO t VALUES (1, 1);\n"):
            p.type(start + rest)
            self.assertRegex(p.wait("\nthe end\n"), "rolled (this transaction )?back")
            p.wait(p.first)
            self.assertEqual(self.ids(), [], start)
        failing = self.file("b.sql", f"BEGIN;\n{inserts(6, 1, 1)}.tables\nSELECT no;\n.tables")
        self.assertIn("rolled back", p.enter(f".read {failing}"))
        p.enter("INSERT INTO t VALUES (7, 7);")
        self.assertEqual(self.ids(), [7])

    def test_a_prompt_is_one_connection_and_ends_with_it(self):
        p = self.prompt()
        p.enter("INSERT INTO t VALUES (41, 0);")
        p.enter("INSERT INTO t VALUES (last_insert_rowid() + 1, 0);")
        p.enter("CREATE TEMP TABLE t(id);")
        self.end_streams()
        p.type("SELECT 1;\nROLLBACK;\nDELETE FROM t;\n")
        p.wait("lost with its temporary tables")
        self.assertEqual((p.process.wait(LIMIT), self.ids()), (REFUSED, [41, 42]))

    def test_time_passes(self):
        """All that needs seconds, side by side: streams outlive the node's 5 s while a prompt and a
        pipe wait; a stream that ends is told without a key; a slow answer gets a word, but only on
        a terminal."""
        database, direct = self.database, self.where
        relay = self.relay()
        typed = self.prompt()
        typed.enter("BEGIN; INSERT INTO t VALUES (1, 1);", "BEGIN> ")
        typed.type("COMM")
        self.database, self.where = "piped", direct
        self.make()
        pipe = self.pipe()
        self.answer(pipe, f"BEGIN; {inserts(2, 1, 1)} SELECT 1;\n")
        unseen = self.start_sql("--timeout", "3", "DELETE FROM t WHERE 0")
        slow, stopped = self.prompt(), self.prompt()
        stopped.enter("BEGIN;", "BEGIN> ")
        os.kill(stopped.process.pid, signal.SIGSTOP)
        begun = time.monotonic()
        slow.type("DELETE FROM t WHERE 0;\n")
        slow.wait("no answer from")
        self.assertGreater(time.monotonic() - begun, 1.9)
        os.kill(slow.process.pid, signal.SIGINT)
        slow.wait("interrupted")
        self.assertEqual(slow.wait(slow.first).count("no answer"), 0)
        self.assertEqual(slow.enter("SELECT 1 AS n;"), "n\n1\n")
        self.assertNotIn("no answer", unseen.communicate(timeout=LIMIT)[1])
        wait_for("signs of life", lambda: [b.get("script") for b in relay.bodies].count([]) >= 3, 20)
        self.assertEqual(pipe.communicate(b"COMMIT;", LIMIT)[1], b"")
        self.assertEqual(self.ids(), [2])
        self.database = database
        typed.enter("IT;")
        self.assertEqual(self.ids(), [1])
        self.end_streams()
        os.kill(stopped.process.pid, signal.SIGCONT)
        stopped.wait("the transaction was rolled back")
        stopped.wait("rolled back> ")

    def test_names_do_nothing_to_a_terminal(self):
        evil = "ev\x1b]0;x\x07\u009b"
        self.run_sql(f'CREATE TABLE "{evil}"("{evil}1" UNIQUE, "{evil}2" DEFAULT \'{evil}\')')
        p = self.prompt()
        shown = "".join(p.enter(line) for line in (".tables", ".schema", ".indexes"))
        if HAS_EDITOR:
            p.type("SELECT ev\t")
            shown += p.wait("\a")
        self.assertIn("\\x1b]0;x", shown)
        self.assertNotRegex(shown, "\x1b]|\x07|\u009b")

    def test_tab_completes(self):
        if not HAS_EDITOR:
            self.skipTest("built without libedit")
        self.run_sql('CREATE TABLE "größe m"(grün_a, grün_b, "order");'
                     'CREATE VIEW v AS SELECT * FROM no;'
                     'INSERT INTO "größe m" VALUES (1, 2, 3)')
        p = self.prompt()
        for keys, shown in ((".sch\t", "ema "), (CTRL_U + "SELECT grü\t", "n_"),
                            ("\t", "\ngrün_a  grün_b\n"), ("b, OR\t", 'order"'),
                            (" FROM größ\t", 'e m"')):
            p.type(keys)
            p.wait(shown)
        self.assertEqual(p.enter(";"), "grün_b  order\n2       3\n")
        self.assertEqual(p.enter("SELECT\t'or\t' AS\tn;"), "n\nor\\t\n")
        os.write(p.main, b"SELECT 'caf\xe9' AS n;\n")
        p.wait("\nn\ncaf\ufffd\n")

    def test_the_history_has_whole_statements_and_lasts(self):
        if not HAS_EDITOR:
            self.skipTest("built without libedit")
        path = self.files / ".local/state/flotilla/sql_history"
        path.parent.mkdir(parents=True)
        path.write_text('"SELECT 0;"\n' * 3000 + "cut short\n")
        env = {"XDG_STATE_HOME": "", "HOME": str(self.files)}
        lines = ["SELECT 'é' AS a, -- why", *[f"/*{'.' * 150}*/"] * 8, "2 AS b;"]
        p = self.prompt(env=env)
        for line in lines[:-1]:
            p.enter(line, "...> ")
        p.enter(lines[-1])
        p.enter(".mode")
        p.process.kill()
        self.assertEqual(path.stat().st_mode & 0o777, 0o600)
        entries = [json.loads(line) for line in path.read_text().splitlines()]
        self.assertEqual(entries, ["SELECT 0;"] * 1000 + ["\n".join(lines), ".mode"])
        p = self.prompt(env=env)
        p.type(UP + UP + "\n")
        p.wait("\na  b\né  2\n")
        self.prompt().enter(".mode")
        self.assertEqual((self.files / "state/flotilla/sql_history").stat().st_mode & 0o777, 0o600)
        Prompt(self, env={"XDG_STATE_HOME": str(path)}).wait("history is not saved")


if __name__ == "__main__":
    harness.main()
