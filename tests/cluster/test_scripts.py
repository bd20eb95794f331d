#!/usr/bin/python3
"""Scripts and dumps through `flotilla sql` leave the same rows as in the sqlite3 shell.

TEST_SHELLS names more sqlite3 programs whose dumps are tried, with colons between them."""
import contextlib
import math
import os
import random
import re
import resource
import signal
import sqlite3
import subprocess

import harness
import suite
from harness import wait_for
from test_prompt import LIMIT, PromptTest
from test_sql import OK, REFUSED, UNREACHABLE, USAGE

SHELLS = ["sqlite3", *filter(None, os.environ.get("TEST_SHELLS", "").split(":"))]
SCRIPTS = int(os.environ.get("TEST_SCRIPTS", "6"))
DUMP = "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n{}\nCOMMIT;\n"
VIRTUAL = ("PRAGMA writable_schema=ON;\nINSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)"
           "VALUES('table','{0}','{0}',0,'CREATE VIRTUAL TABLE {0} USING {1}');")
VARIED = """
    CREATE TABLE a(id INTEGER PRIMARY KEY AUTOINCREMENT, v, g AS (id + 1));
    INSERT INTO a(v) VALUES (NULL), (''), (x''), (x'00ff'), (-9e999), (2.0), (-9223372036854775808),
        ('it''s \\u0041;' || char(13, 10, 9, 1, 128512)), (CAST(x'41ff' AS TEXT)), ('gone');
    DELETE FROM a WHERE v = 'gone';
    CREATE INDEX i ON a(v);
    CREATE TABLE "odd ""name"(k PRIMARY KEY, "select") WITHOUT ROWID;
    INSERT INTO "odd ""name" VALUES (1, ' VALUES(1.10,Inf)');
    CREATE VIRTUAL TABLE "f's" USING fts5(body, tokenize = 'porter');
    CREATE TABLE posts(id INTEGER PRIMARY KEY, body);
    CREATE VIRTUAL TABLE outside USING fts5(body, content = posts, content_rowid = id);
    CREATE VIRTUAL TABLE bare USING fts5(body, content = '');
    CREATE VIRTUAL TABLE four USING fts4(body);
    CREATE VIRTUAL TABLE words USING fts5vocab(bare, row);
    CREATE VIRTUAL TABLE x USING rtree(id, low, high, +note);
    CREATE VIEW found AS SELECT * FROM four;
    CREATE TRIGGER feeds AFTER INSERT ON posts BEGIN
        INSERT INTO outside(rowid, body) VALUES (new.id, new.body);
        INSERT INTO bare(rowid, body) VALUES (new.id, new.body);
        INSERT INTO "f's" VALUES (new.body);
        INSERT INTO four VALUES (new.body);
        INSERT INTO x VALUES (new.id, new.id, new.id + 2, 'n');
    END;
    WITH c(n) AS (VALUES (1) UNION ALL SELECT n + 1 FROM c LIMIT 300)
    INSERT INTO posts SELECT n, 'running w' || (n % 7) FROM c;
    ANALYZE;"""
SEARCHES = """INSERT INTO posts(body) VALUES ('runs w3');
    SELECT count(*) FROM "f's"('run w3'); SELECT count(*) FROM outside('w3'); SELECT count(*) FROM bare('w3');
    SELECT count(*) FROM four WHERE four MATCH 'w3'; SELECT * FROM words; SELECT * FROM x WHERE low > 298;"""
# In the form of sqlite3's .recover, which many builds of the shell cannot run.
RECOVERED = """{}BEGIN;
PRAGMA writable_schema = on;
{}PRAGMA encoding = 'UTF-16le';
PRAGMA page_size = '1024';
PRAGMA auto_vacuum = '1';
PRAGMA user_version = '7';
PRAGMA application_id = '-5';
CREATE TABLE sqlite_sequence(name,seq);
CREATE TABLE a(id INTEGER PRIMARY KEY AUTOINCREMENT, x);
CREATE TABLE 'f_content'(docid INTEGER PRIMARY KEY, 'c0body');
INSERT INTO sqlite_schema VALUES('table', 'f', 'f', 0, 'CREATE VIRTUAL TABLE f USING fts3(body)');
CREATE TABLE 'f_segments'(blockid INTEGER PRIMARY KEY, block BLOB);
CREATE TABLE 'f_segdir'(level INTEGER,idx INTEGER,start_block INTEGER,leaves_end_block INTEGER,end_block INTEGER,\
root BLOB,PRIMARY KEY(level, idx));
CREATE TABLE sqlite_stat1(tbl,idx,stat);
CREATE TABLE sqlite_stat4(tbl,idx,neq,nlt,ndlt,sample);
INSERT OR IGNORE INTO 'a'('id', 'x') VALUES (1, replace('a\\nb','\\n', char(10)));
INSERT OR IGNORE INTO 'a'('id', 'x') VALUES (2, -Inf);
INSERT OR IGNORE INTO 'a'('id', 'x') VALUES (3, 1.6814159785044312e-307);
INSERT OR IGNORE INTO 'a'('id', 'x') VALUES (4, '\udcff');
INSERT OR IGNORE INTO 'f_content'('docid', 'c0body') VALUES (5, 'w');
INSERT OR IGNORE INTO 'f_segdir'(_rowid_, 'level', 'idx', 'start_block', 'leaves_end_block', 'end_block', 'root') \
VALUES (1, 0, 0, 0, 0, '0 7', X'00017703050200');
INSERT OR IGNORE INTO 'sqlite_stat1'(_rowid_, 'tbl', 'idx', 'stat') VALUES (1, 'a', 'i', '4 1');
INSERT OR IGNORE INTO 'sqlite_stat4'(_rowid_, 'tbl', 'idx', 'neq', 'nlt', 'ndlt', 'sample') \
VALUES (1, 'a', 'i', '1 1', '0 0', '0 0', X'030009');
DELETE FROM sqlite_sequence;
INSERT OR IGNORE INTO 'sqlite_sequence'(_rowid_, 'name', 'seq') VALUES (1, 'a', 9);
CREATE INDEX i ON a(x);
CREATE VIEW v AS SELECT * FROM f;
PRAGMA writable_schema = off;
COMMIT;
"""


# ---- Fixture ------------------------------------------------------------------


def in_shell(path, script, program="sqlite3"):
    return subprocess.run([program, "-init", os.devnull, path], capture_output=True, timeout=LIMIT,
                          input=script if isinstance(script, bytes) else script.encode())


def content(path):
    """Each object, and the rows of each real table with their types."""
    with contextlib.closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as db:
        db.text_factory = lambda b: b.decode(errors="surrogateescape")
        objects = db.execute("SELECT name, sql, type = 'table' AND rootpage, printf('\"%w\"', name) "
                             "FROM sqlite_schema WHERE name <> 'sqlite_stat4'").fetchall()
        return {name: (sql, is_table and sorted(map(repr, db.execute(f"SELECT * FROM {quoted}"))))
                for name, sql, is_table, quoted in objects}


class ScriptTest(PromptTest):
    def fresh(self):
        """An empty database from now on; returns the path for the shell's."""
        self.made = getattr(self, "made", 0) + 1
        self.database = f"{self.files.name}-{self.made}"
        self.make("PRAGMA user_version = 1")
        return self.files / f"{self.made}.db"

    def feed(self, script, *arguments, code=OK, env=None):
        done = subprocess.run(self.command(*arguments), capture_output=True, timeout=6 * LIMIT,
                              input=script if isinstance(script, bytes) else script.encode(),
                              env=harness.child_environment(env))
        self.assertEqual(done.returncode, code, f"{done.stderr}\n{script[:5000]}")
        return done

    def assert_same(self, oracle):
        ours, theirs = content(self.cluster[1].db(self.database)), content(oracle)
        self.assertEqual(sorted(ours), sorted(theirs))
        for name in ours:
            self.assertTrue(ours[name] == theirs[name], f"{str(ours[name])[:900]}\n{str(theirs[name])[:900]}")


def random_statement(rng):
    n, table, onoff = rng.randrange(30), rng.choice(["p", "c", "main.c"]), rng.choice(["ON", "OFF"])
    value = rng.choice(["last_insert_rowid()", "changes()", "total_changes()", str(n), "'a;\n--b'", "NULL"])
    return rng.choice([
        *[f"INSERT INTO {table}(v) VALUES ({value})"] * 4,
        f"INSERT OR {rng.choice(['IGNORE', 'REPLACE', 'FAIL', 'ABORT'])} INTO {table} VALUES (NULL, 1), ({n}, {value})",
        f"UPDATE {table} SET v = {value} /* ; */\n  WHERE id % 7 = {n % 9} RETURNING id",
        f"DELETE FROM {table} WHERE id % 9 = {n}", f"SELECT * FROM {table}",
        "SELECT last_insert_rowid(), changes(), total_changes()", "nonsense",
        f"CREATE TABLE u{n}(x)", f"DROP TABLE IF EXISTS u{n}",
        f"CREATE TRIGGER r{n} AFTER DELETE ON main.p BEGIN\n  INSERT INTO c(v) VALUES (NULL); SELECT 'END;';\nEND",
        rng.choice(["BEGIN", "BEGIN IMMEDIATE", "SAVEPOINT s"]), "COMMIT",
        rng.choice(["ROLLBACK", "ROLLBACK TO s", "RELEASE s"]),
        rng.choice(["CREATE TEMP TABLE c(id INTEGER PRIMARY KEY, v)", "DROP TABLE temp.c",
                    f"PRAGMA foreign_keys = {onoff}", f"PRAGMA recursive_triggers = {onoff}",
                    "PRAGMA defer_foreign_keys = ON", f"PRAGMA user_version = {n}"])])


def random_script(rng, bails):
    """One that bails has errors only near its end."""
    statements = ["CREATE TABLE p(id INTEGER PRIMARY KEY, v)", "CREATE TABLE c(id INTEGER PRIMARY KEY, v REFERENCES p)"]
    while len(statements) < 60:
        statement = random_statement(rng)
        with contextlib.closing(sqlite3.connect(":memory:")) as db, contextlib.suppress(sqlite3.Error):
            if bails and len(statements) < 56:
                db.executescript(";".join([*statements, statement]))
            statements.append(statement)
    # After an error, the shell skips the rest of the line.
    ends = [";\n", "; -- it's\n", ";\r\n\n"] + ["; "] * bails
    return (f".mode list\n.bail {int(bails)}\n" + "".join(s + rng.choice(ends) for s in statements) +
            "SAVEPOINT last;\nCOMMIT;\n")


# ---- Tests --------------------------------------------------------------------


class TestScripts(ScriptTest):
    def compare(self, script):
        oracle = self.fresh()
        theirs = in_shell(oracle, script)
        ours = self.feed(script, code=min(theirs.returncode, REFUSED))
        self.assertEqual(ours.stdout.decode(), theirs.stdout.decode(), script)
        self.assert_same(oracle)

    def test_random_scripts(self):
        rng = random.Random(suite.SEED)
        for i in range(SCRIPTS):
            self.compare(random_script(rng, i % 2 == 0))

    def test_what_a_connection_remembers(self):
        start = ".mode list\n.bail on\nCREATE TABLE p(id INTEGER PRIMARY KEY); CREATE TABLE c(p REFERENCES p CHECK (p > 0));\n"
        for script in (
                "INSERT INTO p VALUES (7), (41); CREATE TABLE u(x);"
                "INSERT INTO c VALUES (last_insert_rowid()), (changes()), (total_changes());",
                "INSERT INTO p VALUES (1); BEGIN; CREATE TEMP TABLE p(x); COMMIT; DELETE FROM p;",
                "BEGIN; nonsense; ROLLBACK;",
                "BEGIN; PRAGMA legacy_alter_table = ON; COMMIT; ALTER TABLE p RENAME TO q;",
                "PRAGMA synchronous = OFF; PRAGMA ignore_check_constraints = ON; INSERT INTO c VALUES (0); PRAGMA optimize;",
                "PRAGMA foreign_keys = ON; PRAGMA defer_foreign_keys = ON;"
                "BEGIN; INSERT INTO c VALUES (1); INSERT INTO p VALUES (1); COMMIT;"):
            self.compare(start + script)

    def test_an_error_names_its_line_and_follows_the_rows_before_it(self):
        done = self.feed("BEGIN;\nSELECT 7;\n/* a\nb */ -- c\n\nSELECT\nno;\nSELECT 8;\nCOMMIT;\n", "-o", "list", code=REFUSED)
        self.assertEqual(done.stdout, b"7\n")
        self.assertRegex(done.stderr, rb"\Aflotilla: line 6: no such column: no\n.*rolled back")

    def test_a_lost_temporary_table_stops_even_a_script_that_does_not_bail(self):
        pipe = self.pipe()
        self.answer(pipe, ".bail off\nINSERT INTO t VALUES (1, 1); CREATE TEMP TABLE t(x); SELECT 1;\n")
        self.end_streams()
        self.assertIn(b"temporary tables", pipe.communicate(b"SELECT 1;\nDELETE FROM t;\n", LIMIT)[1])
        self.assertEqual((pipe.returncode != OK, self.ids()), (True, [1]))

    def test_a_script_stops_when_its_database_is_replaced(self):
        pipes = self.pipe(), self.pipe()
        for pipe, start in zip(pipes, ("", "PRAGMA foreign_keys = ON;")):
            self.answer(pipe, start + "SELECT 1;\n")
        for method in "DELETE", "PUT":
            self.assertLess(self.cluster[1].http(f"/_db/{self.database}", method, limit=60)[0], 300)
        for pipe in pipes:
            self.assertRegex(pipe.communicate(b"CREATE TABLE u(x);", LIMIT)[1], b"was dropped|no such database")
            self.assertEqual(pipe.returncode, REFUSED)

    def test_a_script_as_editors_save_it(self):
        script = ".mode list\n-- it's\nSELECT hex('é\n');\n"
        for saved in (script.encode("utf-8-sig"), script.encode("utf-16"), ("\ufeff" + script).encode("utf-16-be"),
                      script.replace("\n", "\r\n"), script.replace("\n", "\r"),
                      ".mode list\rSELECT hex('é\n'\r-- a\r);\r"):
            self.assertEqual(self.feed(saved).stdout, b"C3A90A\n")
        self.assertRegex(self.feed(script.encode("cp1252"), code=USAGE).stderr, b"line 3: .*Windows-1252")
        for broken in "DELETE FROM t \0WHERE 0\n;", "DELETE\nFROM t \0WHERE 0\n;", script.encode("utf-16-be"):
            self.assertIn(b"NUL", self.feed(broken, code=REFUSED).stderr)

    def test_cr_lf_in_a_string_is_data_unless_the_lines_end_so(self):
        select = "SELECT hex('a\r\nb\r\r\n');"
        for script, wanted in ((f"{select}\n", ["610D0A620D0D0A"]), (f"SELECT 1;\n{select}", ["1", "610D0A620D0D0A"]),
                               (f"SELECT 1;\n{select} {select}\n", ["1", "610D0A620D0D0A", "610D0A620D0D0A"]),
                               (f"SELECT 1;\n{select}\r\n", ["1", "610A620D0A"])):
            self.assertEqual(self.feed(script, "-o", "list").stdout.decode().split(), wanted, script)
            if "\r\n" not in script.replace(select, ""):
                self.assertEqual(self.feed(script.replace("\n", "\r\n"), "-o", "list").stdout.decode().split(), wanted)

    def test_the_commands_of_the_shell_s_scripts(self):
        self.compare(".timeout 5000\n.mode list\n.headers on\n.print\n.print it's 'a  b' \"c\\td\" 1 2 3 4 5 6 7 8;\n"
                     "CREATE TABLE p(x);\nVACUUM;\nvacuum main;\nBEGIN;\n.echo on\nSELECT 1;\nSELECT\n2;\n.echo off\n"
                     "INSERT INTO p VALUES (3);\nCOMMIT;\n")
        self.feed(".time off\n.e\nnonsense;\n")
        self.assertEqual(self.feed(".mode column\nSELECT 1 AS a, 2 AS b;", "-o", "csv").stdout, b"a  b\n1  2\n")
        for script in ("VACUUM INTO 'copy.db';", "BEGIN; VACUUM; COMMIT;", ".mode insert", ".timeout soon",
                       ".dbconfig enable_trigger off"):
            self.feed(script, code=REFUSED)

    def test_an_argument_may_begin_with_a_comment(self):
        for comment in "-- a\n", "--\n", "--node=2\n", "-- a\n.mode list\n":
            self.assertEqual(self.feed("", comment + "SELECT 7", "-o", "list").stdout, b"7\n")
        self.feed("", "-- an empty migration")
        self.feed("", "--nonsense", code=USAGE)

    def test_every_role_may_ask_every_pragma_that_only_reads(self):
        names = {name.decode() for name, in self.rows("PRAGMA pragma_list")}
        acting, token = {"optimize", "incremental_vacuum", "wal_checkpoint"}, self.token("read")
        self.assertEqual({n for n in names if self.ask(1, {"sql": f"PRAGMA {n}"}, token=token)[0] != 200}, acting)

    def test_time_is_linear(self):
        def cpu_used(lines):
            before = resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime
            self.feed("INSERT INTO t(x) VALUES\n" + "('Mozilla/5.0 (X11; Linux)'),\n" * lines + "('');")
            return resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime - before
        self.assertLess(cpu_used(40000), 20 * cpu_used(4000) + 0.3)


class TestQueriesTogether(ScriptTest):
    """Queries outside a transaction share requests, and fare as if they did not."""

    def requests(self, relay):
        return [body["script"] for body in relay.bodies if "script" in body]

    def test_they_share_requests_but_not_with_a_write(self):
        relay, queries = self.relay(), "".join(f"SELECT {i} + count(*) FROM t;\n" for i in range(100))
        done = self.feed(queries + "INSERT INTO t VALUES (1, 1);\n" + queries, "-o", "list")
        self.assertEqual(list(map(int, done.stdout.split())), [*range(100), *range(1, 101)])
        self.assertIn(["INSERT INTO t VALUES (1, 1);"], self.requests(relay))
        self.assertGreater(max(map(len, self.requests(relay))), 1)

    def test_output_and_errors_keep_their_order_and_their_lines(self):
        rows = "SELECT printf('%.*c', 100, 'x') FROM (WITH n(i) AS (VALUES (1) UNION SELECT i + 1 FROM n LIMIT 12000) SELECT i FROM n);"
        for middle in ("SELECT no;", "SELECT abs(-9223372036854775808);", "SELECT '\xff';", "SELECT '\0';", "VACUUM;", ".print a", ".nonsense",
                       "BEGIN; SELECT 7; nonsense;", "PRAGMA foreign_keys = ON;", "SELECT 'open;", rows):
            script = f"SELECT 1;\nSELECT 2;\nSELECT 3;\n{middle}\nSELECT 4;\nSELECT 5;\n".encode("latin-1")
            together, singly = (subprocess.run(self.command(), input=first + script, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                                               timeout=LIMIT, env=harness.child_environment()) for first in (b"\n", b".timer on\n"))
            self.assertEqual((together.returncode, together.stdout),
                             (singly.returncode, re.sub(rb"Run Time: .*\n", b"", singly.stdout)), middle)

    def test_a_request_that_is_lost_is_blamed_on_its_query(self):
        self.relay().unanswered = "SELECT 4;"
        done = self.feed("".join(f"SELECT {i};\n" for i in range(1, 6)), "-o", "list", code=UNREACHABLE)
        self.assertEqual(done.stdout, b"1\n2\n3\n")
        self.assertIn(b"line 4: ", done.stderr)

    def test_none_waits_behind_a_slow_or_large_one(self):
        slow = "WITH n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n LIMIT 2000000) SELECT count(*) FROM n"
        for first in slow, "SELECT zeroblob(40000)":
            self.assertEqual(len(self.ask(1, {"baton": None, "script": [first, "SELECT 1"]})[1]["results"]), 1)
        self.assertEqual(len(self.ask(1, {"baton": None, "script": ["BEGIN", first, "COMMIT"]})[1]["results"]), 3)


class TestDumps(ScriptTest):
    def test_dumps_of_each_shell_and_our_own(self):
        rng, writer = random.Random(suite.SEED), {"FLOTILLA_TOKEN": self.token("write")}
        for program in SHELLS:
            for end in ("", "VACUUM;"):  # that puts shadow tables before their virtual table
                oracle = self.fresh()
                self.assertEqual(in_shell(oracle, VARIED + end, program).stderr, b"")
                with contextlib.closing(sqlite3.connect(oracle)) as db, db:
                    db.executemany("INSERT INTO a(v) VALUES (?)",
                                   [(math.ldexp(rng.random(), rng.randint(-60, 60)),) for _ in range(2000)])
                self.feed(in_shell(oracle, ".dump", program).stdout, env=writer)
                self.assert_same(oracle)
            ours = self.feed(".dump").stdout
            copy = self.fresh()
            self.assertEqual(in_shell(copy, ours, program).stderr, b"")
            self.feed(ours)
            self.assert_same(oracle)
            self.assert_same(copy)
            self.assertEqual(self.feed(SEARCHES, "-o", "list").stdout, in_shell(oracle, SEARCHES).stdout)

    def test_schemas_of_each_shell_and_our_own(self):
        renamed = "CREATE VIRTUAL TABLE old USING fts5(a); ALTER TABLE old RENAME TO new;"
        alike = 'CREATE TABLE "my_data"(id INTEGER PRIMARY KEY, block BLOB); CREATE VIEW c AS SELECT 1 -- one\n;'
        for program in SHELLS:
            for end in renamed, "VACUUM;":
                oracle = self.fresh()
                in_shell(oracle, alike + VARIED + end, program)
                wanted = sorted(set(content(oracle)) - {"sqlite_stat1"})
                schema = in_shell(oracle, ".schema", program).stdout
                for _ in "theirs", "ours":
                    self.feed(schema)
                    self.assertEqual(sorted(set(content(self.cluster[1].db(self.database))) - {"sqlite_stat1"}), wanted)
                    self.feed(SEARCHES)
                    schema = self.feed(".schema").stdout
                    self.assertEqual(in_shell(self.fresh(), schema, program).stderr, b"")

    def test_what_recover_writes(self):
        for first, keys in ("", ""), (".dbconfig defensive off\n", "PRAGMA foreign_keys = off;\n"):
            self.fresh()
            self.feed(RECOVERED.format(first, keys).encode(errors="surrogateescape"))
            self.assertEqual(self.rows("SELECT x FROM a"), [(b"a\nb",), (-math.inf,), (1.6814159785044312e-307,), (b"\xff",)])
            self.assertEqual(self.rows("SELECT f.rowid, * FROM f, pragma_user_version, pragma_application_id, "
                                       "(SELECT seq FROM sqlite_sequence), (SELECT stat FROM sqlite_stat1) "
                                       "WHERE f MATCH 'w'"),
                             [(5, b"w", 7, -5, 9, b"4 1")])

    def test_a_dump_by_python(self):
        oracle = self.fresh()
        with contextlib.closing(sqlite3.connect(oracle)) as db:
            db.executescript("CREATE TABLE a(x,\r\ny DEFAULT '\r\n'); INSERT INTO a(x) VALUES ('one\r\ntwo\r\r\n\r')")
            self.feed("\n".join(db.iterdump()))
        self.assert_same(oracle)

    def test_the_forms_of_new_shells(self):
        self.feed(DUMP.format(r"""INSERT INTO t VALUES(1,unistr('\u000a\\\00e9\+0020ac\U0001f600'));
            INSERT INTO t VALUES(2,-Inf); INSERT INTO t VALUES(3,1.6814159785044312e-307); ANALYZE sqlite_schema;
            INSERT INTO sqlite_stat4 VALUES('t','i','1 1','0 0','0 0',x'030909');
            INSERT INTO sqlite_stat4(rowid,tbl,idx,neq,nlt,ndlt,sample) VALUES(2,'t','i','1 1','0 0','0 0',x'030909');
            PRAGMA writable_schema=ON; CREATE TABLE IF NOT EXISTS sqlite_sequence(name,seq);
            DELETE FROM sqlite_sequence; PRAGMA writable_schema=OFF;"""))
        self.assertEqual(self.rows("SELECT x FROM t"), [("\n\\é€😀".encode(),), (-math.inf,), (1.6814159785044312e-307,)])
        self.assertIn(b"escape", self.feed(r"SELECT unistr('\u12');", code=REFUSED).stderr)

    def test_large_values_go_in_and_out(self):
        oracle = self.fresh()
        in_shell(oracle, "CREATE TABLE b(n, x, y); INSERT INTO b VALUES (1, randomblob(5000000), "
                         "replace(hex(zeroblob(300000)), '0', '€')), (2, NULL, 'z')")
        self.feed(in_shell(oracle, ".dump").stdout)
        self.assert_same(oracle)
        self.feed("INSERT INTO b VALUES (3, CAST(x'410042' AS TEXT), 1); CREATE VIEW v AS SELECT 1")
        self.feed(f"CREATE TABLE widest({', '.join(f'c{i}' for i in range(2000))}); INSERT INTO widest(c7) VALUES (1)")
        self.ask(1, {"sql": "CREATE TABLE d(a DEFAULT 'x\r\ny')"})
        in_shell(self.files / "copy.db", self.feed(".dump").stdout)
        self.assert_same(self.files / "copy.db")

    def test_a_forged_or_broken_dump_changes_nothing(self):
        oracle = self.files / "oracle.db"
        in_shell(oracle, "CREATE VIRTUAL TABLE g USING fts5(a); INSERT INTO g VALUES ('b');"
                         "CREATE VIRTUAL TABLE r USING rtree(i, a, b); INSERT INTO r VALUES (1, 2, 3)")
        sound = in_shell(oracle, ".dump").stdout.decode()
        self.feed("CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES ('b');")
        before, off = content(self.cluster[1].db(self.database)), "PRAGMA writable_schema=OFF;"
        forged = [DUMP.format("PRAGMA writable_schema=ON;\n" + sql) for sql in (
            "UPDATE sqlite_schema SET sql = 'x';", "DELETE FROM sqlite_schema;", "DELETE FROM f_data;",
            "DROP TABLE f_config;", "PRAGMA writable_schema = 1;", "PRAGMA schema_version = 1;",
            "INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES('table','u','u',2,'CREATE TABLE u(a)');",
            VIRTUAL.format("t", "fts5(a)"), VIRTUAL.format("f", "fts5(b)"), VIRTUAL.format("u", "nothing(a)"),
            VIRTUAL.format("u", "fts5(a); DROP TABLE t"), VIRTUAL.format("u", "fts5("),
            VIRTUAL.format("u", "fts5(a)") + off + "DELETE FROM u_data;")]
        damaged = [sound.replace(off, f"{sql}; {off}") for sql in (
            "UPDATE g_config SET v = 99", "UPDATE g_data SET block = x'ffff'", "ALTER TABLE g_idx ADD c",
            "DELETE FROM r_node", "DELETE FROM r_rowid")]
        for dump in (*forged, *damaged, sound.split(off)[0], sound.replace("COMMIT;", "ROLLBACK; -- due to errors")):
            self.feed(dump, code=REFUSED)
        self.assertEqual(content(self.cluster[1].db(self.database)), before)

    def test_the_schema_never_needs_a_function_that_applications_lack(self):
        for sql in ("CREATE INDEX i ON t(unistr(x))", "CREATE TABLE u(a CHECK (unistr(a)))",
                    "CREATE TABLE v(a, b AS (unistr(a)))", "ALTER TABLE t ADD y CHECK (unistr(y))"):
            self.ask(1, {"sql": sql})
            self.assertEqual(self.rows("PRAGMA integrity_check"), [(b"ok",)], sql)
            self.feed("INSERT INTO t(x) VALUES (1)")


class TestNodes(ScriptTest):
    nodes = 3

    def test_between_transactions_a_script_outlives_its_node(self):
        pipe = self.pipe()
        node = self.answer(pipe, ".mode list\nINSERT INTO t VALUES (41, 0); SELECT node_id FROM flotilla_status;\n")
        self.cluster[int(node)].kill()
        self.assertEqual(pipe.communicate(b"SELECT id, last_insert_rowid(), total_changes() FROM t;", 3 * LIMIT),
                         (b"41|41|1\n", b""))
        self.cluster[int(node)].start()

    def test_a_script_of_commits_outlives_a_restart_and_writes_each_row_once(self):
        pipe, sent = self.pipe(), 0
        for _ in range(3):
            node = self.cluster[int(self.answer(pipe, ".mode list\nSELECT node_id FROM flotilla_status;\n"))]
            pipe.stdin.write("".join(f"INSERT INTO t(x) VALUES ({i});\n" for i in range(sent, sent + 1000)).encode())
            wait_for("the first of them", lambda: len(self.ids()) > sent)
            sent += 1000
            node.kill(signal.SIGTERM)
            node.start()
            while (had := len(self.ids())) < sent:  # the limit of an answer is for one commit, not for a thousand
                wait_for("the next of them", lambda: len(self.ids()) > had)
            self.assertEqual(self.answer(pipe, "SELECT count(*), count(DISTINCT x) FROM t;\n"), f"{sent}|{sent}\n")
            self.cluster.wait_converged(self.database)


if __name__ == "__main__":
    harness.main()
