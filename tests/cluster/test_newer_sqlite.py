#!/usr/bin/python3
"""The application has the newest SQLite and functions of its own. Every command works or says why it cannot,
and none harms the database. With the application's SQLite in the node's settings, all of them work.

Skipped without npm (sqlitebuild.py), but for the tests of libraries that are unfit."""
import json
import os
import pathlib
import sqlite3
import subprocess
from unittest import mock

import harness
import sqlitebuild
from harness import SLOWNESS, wait_for
from test_sql import SqlTest, kill_workers

OWN_FUNCTIONS = str(harness.BUILD / "tests/cluster/own_functions.so")
TIME, WORDS, DOCUMENT = "('2026-03-04 05:06:07.25')", "('Öl'), ('ähre'), ('Übung'), ('été')", """('{"a":1}')"""
TABLE = "CREATE TABLE {t}(id INTEGER PRIMARY KEY, x"


def beside(*statements, rows="('a')"):
    return [TABLE + ")", *statements], rows


def view(query):
    return beside("CREATE VIEW {t}v AS " + query)


def index(expression, rows):
    return beside("CREATE INDEX {t}i ON {t}(" + expression + ")", rows=rows)


def columns(rest, rows="('a')"):
    return [TABLE + rest], rows


def full_text(options, *more):
    return beside("CREATE VIRTUAL TABLE {t}f USING fts5(x" + options + ")", *more,
                  "CREATE TRIGGER {t}a AFTER INSERT ON {t} BEGIN INSERT INTO {t}f(rowid, x) VALUES (new.id, new.x); END",
                  "CREATE TRIGGER {t}d AFTER DELETE ON {t} BEGIN DELETE FROM {t}f WHERE rowid = old.id; END")


# What a schema can hold, by the version that added or changed it. Each is a database, and each element a table.
FEATURES = {
    "3.37": [columns(" ANY) STRICT")],
    "3.38": [index("x ->> 'a', x -> 'a'", DOCUMENT), index("unixepoch(x), format('%s', x), date(x, 'auto')", TIME)],
    "3.39": [view("SELECT a.x FROM {t} a FULL JOIN {t} b ON a.x IS NOT DISTINCT FROM b.x"),
             view("SELECT count(*) FROM {t} a RIGHT JOIN {t} b HAVING 1")],
    "3.41": [index("unhex(x)", "('00ff')")],
    "3.42": [index("unixepoch(x, 'subsec')", TIME), index("x ->> 'a', json_error_position(x)", "('{a:1}')"),
             columns(" CHECK (datetime(x, 'subsec') NOT NULL))", TIME),
             full_text("", "INSERT INTO {t}f({t}f, rank) VALUES ('secure-delete', 1)")],
    "3.43": [index("octet_length(x), timediff(x, '2020-01-01')", TIME), index("date(x, '+0001-02-03')", TIME),
             index("round(x, 2)", "(1.005), (2.675)"), full_text(", content='', contentless_delete=1")],
    "3.44": [view("SELECT group_concat(x ORDER BY id), string_agg(x, '') FROM {t}"),
             index("concat(x, 1), concat_ws('-', x, x)", "('a')"), columns(", y AS (strftime('%F', x)) STORED)", TIME),
             columns(", y AS (strftime('%T', x)) NOT NULL UNIQUE)", TIME)],
    "3.45": [index("x ->> 'a'", f"(jsonb{DOCUMENT})"), columns(" CHECK (json_valid(x, 6)))", DOCUMENT),
             full_text(", tokendata=1, tokenize='trigram remove_diacritics 1'")],
    "3.46": [columns(", y DEFAULT 1_000)"), beside("CREATE INDEX {t}i ON {t}(x) WHERE id < 1_000"),
             index("date(x, '+1 month', 'floor'), strftime('%G-%V', x)", TIME), index("json_pretty(x)", DOCUMENT)],
    "3.47": [beside("CREATE TRIGGER {t}r UPDATE ON {t} BEGIN SELECT RAISE(ABORT, 'no ' || old.x); END"),
             index("x ->> -1", "('[1,2]')"), full_text(", locale=1"),
             full_text(", y UNINDEXED, content='', contentless_delete=1, contentless_unindexed=1")],
    "3.49": [index("iif(x, 1), if(x, 1, id, 2, 3)", "(1)")],
    "3.50": [index("unistr(x), unistr_quote(x)", "('a')")],
    "3.51": [view("SELECT median(value) FROM jsonb_each('[1]')")],
    "3.53": [index("x || ''", "(0.1 + 0.2)"), index("json_array_insert(x, '$[0]', 1)", "('[]')"),
             beside("ALTER TABLE {t} ALTER x SET NOT NULL", "ALTER TABLE {t} ADD CONSTRAINT c CHECK (x <> '')")],
    "own": [index("lower(x)", WORDS), index("fold(x)", WORDS), columns(", y AS (lower(x)) STORED)", WORDS),
            columns(" COLLATE NOCASE UNIQUE)", WORDS),
            ([TABLE + " COLLATE NOCASE, y DEFAULT 'öl')", "CREATE INDEX {t}i ON {t}(id) WHERE x = y"], WORDS),
            beside("CREATE INDEX {t}i ON {t}(x) WHERE lower(x) <> x", rows=WORDS)],
}


class NewerTest(harness.ClusterTest):
    nodes = 1

    @classmethod
    def setUpClass(cls):
        cls.host = sqlitebuild.host(sqlitebuild.FULL)
        cls.library = cls.host["LD_LIBRARY_PATH"] + "/libsqlite3.so.0"
        cls.archive = f"file://{harness.make_directory()}/archive"
        cls.env = {**harness.PATIENT, "FLOTILLA_ARCHIVE": cls.archive, "FLOTILLA_ARCHIVE_INTERVAL": "100ms"}
        if cls.has_settings:
            cls.env.update(FLOTILLA_SQLITE_LIBRARY=cls.library, FLOTILLA_SQLITE_EXTENSIONS=OWN_FUNCTIONS)
        super().setUpClass()

    def application(self, database=None, node=1):
        c = self.client(node, database, timeout=30.0, env=self.host)
        c.call("load", "main", OWN_FUNCTIONS)
        c.sql("PRAGMA flotilla_read = linearizable")
        return c

    def write(self, c, *statements):
        for sql in statements:
            c.sql(sql)
        return c.one("SELECT CAST(flotilla_last_commit() AS INTEGER)")

    def create(self, c, feature, table="t"):
        statements, rows = feature
        return self.write(c, *(sql.format(t=table) for sql in statements), f"INSERT INTO {table}(x) VALUES {rows}")

    def content(self, c):
        self.assertEqual(c.sql("PRAGMA integrity_check"), [("ok",)])
        return {name: c.sql(f"SELECT * FROM {name}") for name, in
                c.sql("SELECT name FROM pragma_table_list WHERE type IN ('table', 'view') AND name GLOB 't*'")}

    def cli(self, *words, codes=(0,)):
        done = self.cluster.cli(*map(str, words))
        self.assertIn(done.returncode, codes, f"{words}: {done.stdout}{done.stderr}")
        return done

    def check_undo(self, c, name, table, is_supported):
        before = self.content(c)
        txid = self.write(c, f"DELETE FROM {table}")
        after = self.content(c)
        self.assertIn(f"{table}: deleted", self.cli("changes", name, "--table", table).stdout)
        done = self.cli("undo", name, txid, "--yes", codes=[0] if self.has_settings and is_supported else [0, 1])
        self.assertEqual(self.content(c), after if done.returncode else before)
        if done.returncode and is_supported:
            self.assertRegex(done.stderr, "--sql|FLOTILLA_SQLITE_LIBRARY")

    def check_commands(self, name, features):
        c = self.application(name)
        txid = max(self.create(c, feature, f"t{i}") for i, feature in enumerate(features))
        whole = self.content(c)
        self.cli("backup", name, f"{name}.copy")
        self.cli("verify", "--integrity", "--database", name, codes=[0] if self.has_settings else [0, 4])
        self.cli("verify", "--db", f"{name}.copy,{name}.copy", codes=[0] if self.has_settings else [0, 4])
        asked = self.cli("sql", name, "SELECT count(*) FROM t0", codes=[0] if self.has_settings else [0, 1])
        self.assertTrue(asked.returncode == 0 or "sqlite_library" in asked.stderr, asked.stderr)
        for i, feature in enumerate(features):
            self.check_undo(c, name, f"t{i}", "content=''" not in str(feature) and "locale" not in str(feature))
        self.assertIn("deleted", self.cli("history", name, "--table", "t0").stdout)
        for words in [name, "--at", txid], [f"{name}.copy", name]:
            self.write(c, "DROP TABLE t0")
            self.cli("restore", *words, "--yes")
            self.assertEqual(self.content(c), whole)
        self.cli("import", f"{name}.copy", f"{name}-imported")
        self.cli("run", "--", "mv", self.cluster[1].db(f"{name}-imported"), self.cluster[1].db(f"{name}-moved"))
        self.assertEqual(self.content(self.application(f"{name}-moved")), whole)
        return whole

    def check_every_feature(self):
        contents = {}
        for name, features in FEATURES.items():
            with self.subTest(name):
                contents[f"{name}-moved"] = self.check_commands(name, features)
        wait_for("the archive", lambda: "up to date" in self.cli("status", codes=[0, 1]).stdout, 60)
        self.cli("history", "--verify")
        new = harness.Cluster(1, harness.PATIENT)
        self.addCleanup(new.stop)
        done = new.cli("restore", "--from", self.archive)
        self.assertEqual(done.returncode, 0, done.stderr)
        for name, whole in contents.items():
            self.assertEqual(self.content(self.application(name, new[1])), whole)

    def unreadable(self):
        return [entry["database"] for entry in self.cluster[1].http("/status")[1]["sqlite"]["unreadable"]]


class TestWithoutSettings(NewerTest):
    has_settings = False

    def test_every_feature_through_every_command(self):
        self.check_every_feature()

    def test_status_lists_a_schema_while_the_node_cannot_parse_it(self):
        c = self.application("0")
        self.create(c, beside())
        self.write(c, "PRAGMA writable_schema = ON",
                   "INSERT INTO sqlite_schema VALUES ('view', 'v', 'v', 0, 'CREATE VIEW v AS FROM THE FUTURE')")
        wait_for("the node to notice", lambda: "0" in self.unreadable(), 30)
        self.assertIn(f'node 1: 0: SQLite {sqlite3.sqlite_version} cannot parse "v"', self.cli("status").stdout)
        self.assertRegex(self.cli("backup", "0", "0.copy").stderr, 'incomplete: .* cannot parse "v"')
        os.truncate(self.cluster.base / "0.copy", 4096)
        self.cli("import", "--no-check", "0.copy", "short", codes=[1])
        self.write(c, "DELETE FROM sqlite_schema WHERE name = 'v'")
        wait_for("the node to notice", lambda: "0" not in self.unreadable(), 30)

    def test_the_script_runs_only_with_the_application_s_functions(self):
        c = self.application()
        for i, feature in enumerate(FEATURES["own"]):
            self.create(c, feature, f"t{i}")
            before = self.content(c)
            script = self.cli("undo", self.database, self.write(c, f"DELETE FROM t{i}"), "--sql").stdout
            for load in "", f".load {OWN_FUNCTIONS}\n":
                done = subprocess.run(["sqlite3", "-cmd", f".load {harness.EXTENSION}", "-cmd", ".timeout 30000",
                                       self.cluster[1].db(self.database)], input=load + script, text=True,
                                      capture_output=True, timeout=60 * SLOWNESS,
                                      env=harness.child_environment(sanitized_extension=True))
                self.assertEqual((done.returncode == 0, self.content(c) == before), (bool(load),) * 2, done.stderr)

    def test_entries_that_no_index_has_held_are_not_guessed(self):
        c = self.application()
        cases = [(columns(" COLLATE NOCASE UNIQUE)", f"('{old}')"), f"INSERT INTO t VALUES (2, '{new}')")
                 for old, new in ("Жд", "éh", "_h")]
        for feature, later in *cases, (beside(rows=WORDS), "CREATE INDEX i ON t(lower(x))"):
            c.sql("DROP TABLE IF EXISTS t")
            self.create(c, feature)
            txid = self.write(c, "DELETE FROM t")
            self.write(c, later)
            self.assertIn("--sql", self.cli("undo", self.database, txid, "--yes", codes=[1]).stderr)

    def test_a_partial_index_that_this_sqlite_would_fill_differently_is_refused(self):
        c = self.application()
        own = beside("CREATE INDEX i ON t(id) WHERE lower(x) = 'évry'", rows="('Évry'), ('Paris')")
        real = [TABLE + " TEXT, price REAL DEFAULT 1)", "CREATE INDEX i ON t(id) WHERE x = price / 3"], "(1.0 / 3)"
        for feature, env, later in [(own, {}, []), (own, self.host, []), (real, {}, []),
                                    ((real[0][:1], real[1]), {}, real[0][1:])]:
            c.sql("DROP TABLE IF EXISTS t")
            self.create(c, feature)
            txid = self.write(c, "DELETE FROM t WHERE id = 1")
            self.write(c, *later)
            with mock.patch.dict(self.cluster.env, env):
                self.assertIn("might damage an index", self.cli("undo", self.database, txid, "--yes", codes=[1]).stderr)

    def test_the_dump_of_a_virtual_table_has_the_tables_that_its_module_does_not_declare(self):
        self.write(self.application(), "CREATE TABLE v_chunks00 AS SELECT 'vector'", "CREATE TABLE value(x)",
                   "PRAGMA writable_schema = ON",
                   "INSERT INTO sqlite_schema VALUES ('table', 'v', 'v', 0, 'CREATE VIRTUAL TABLE v USING vec0(x)')")
        dump = self.cli("sql", self.database, ".dump v").stdout
        self.assertEqual(("v_chunks00" in dump, "TABLE value" in dump), (True, False))

    def test_commands_load_what_a_trusted_file_names(self):
        self.create(self.application(), index("fold(x), concat(x, 1_000)", WORDS))
        settings = self.cluster.base / "settings"
        settings.write_text(f'sqlite_library = "{self.library}"; sqlite_extensions = "{OWN_FUNCTIONS}";')
        with mock.patch.dict(self.cluster.env, FLOTILLA_CONFIG=str(settings)):
            for mode, code in (0o644, 0), (0o646, 4):
                settings.chmod(mode)
                done = self.cli("verify", "--integrity", "--database", self.database, "--dir", "run", codes=[code])
                self.assertEqual("another user can change" in done.stderr, code != 0)

    def test_a_file_that_cannot_be_loaded_is_named_at_the_start(self):
        for flag, value, reason in [("library", "libsqlite3.so.0", "absolute"), ("library", "/nosuch.so", "No such file"),
                                    ("library", OWN_FUNCTIONS, "not a libsqlite3"), ("extensions", "x.so", "absolute"),
                                    ("extensions", f"{OWN_FUNCTIONS}, {OWN_FUNCTIONS}:nosuch", "nosuch"),
                                    ("extensions", harness.EXTENSION, "built in")]:
            done = subprocess.run([*self.cluster[1].argv, "--check", f"--sqlite-{flag}={value}"], capture_output=True,
                                  text=True, timeout=60 * SLOWNESS, env=harness.child_environment())
            self.assertRegex(f"{done.returncode} {done.stderr}", f"^2 .*sqlite_{flag}: .*{reason}")


class TestWithSettings(NewerTest):
    has_settings = True

    def test_every_feature_through_every_command(self):
        self.check_every_feature()
        self.assertEqual(self.unreadable(), [])

    def test_sql_over_http_writes_as_the_application_does_and_loads_nothing(self):
        c = self.application()
        txid = self.create(c, index("lower(x), strftime('%F', 0)", "('a')"))
        self.cli("sql", self.database, f"INSERT INTO t(x) VALUES {WORDS}")
        self.assertEqual(len(self.content(c)["t"]), 5)
        answer = self.cli("sql", self.database, "--at", txid, "-o", "json", "SELECT sqlite_version() v, fold('Ä') f")
        self.assertEqual(json.loads(answer.stdout), [{"v": c.one("SELECT sqlite_version()"), "f": "ä"}])
        for call in f"load_extension('{OWN_FUNCTIONS}')", "icu_load_collation('de', 'NOCASE', 'PRIMARY')":
            self.assertIn("not allowed", self.cli("sql", self.database, f"SELECT {call}", codes=[1]).stderr)


class TestUnfitLibrary(SqlTest):
    """The libraries are the system's libsqlite3.a, with a function hidden or some code that runs first."""

    nodes = 1
    NO_COUNT = "sqlite3_config(SQLITE_CONFIG_MEMSTATUS, 0);"

    @classmethod
    def setUpClass(cls):
        cls.library = cls.build(cls.NO_COUNT)
        cls.env = {**harness.PATIENT, "FLOTILLA_SQLITE_LIBRARY": str(cls.library)}
        super().setUpClass()

    @staticmethod
    def build(first="", hides="none", soname="libsqlite3.so.0"):
        folder = pathlib.Path(harness.make_directory())
        (folder / "first.c").write_text(
            f"#include <sqlite3.h>\n__attribute__((constructor)) static void first(void) {{ {first} }}\n")
        (folder / "exports").write_text(f"{{ global: sqlite3*; local: {hides}; *; }};")
        subprocess.run(["cc", "-shared", "-fPIC", "-o", "own.so", "first.c",
                        f"-Wl,-Bsymbolic,--version-script=exports,-soname,{soname}", "-Wl,--whole-archive",
                        "-l:libsqlite3.a", "-Wl,--no-whole-archive", "-lm"], cwd=folder, check=True, timeout=60 * SLOWNESS)
        return folder / "own.so"

    def test_the_daemon_and_commands_refuse_it_at_their_start(self):
        self.make()
        lacking = [(self.build(hides="sqlite3_progress_handler", soname=soname), "without sqlite3_progress_handler")
                   for soname in ("libsqlite3.so.0", "libother.so")]
        for library, reason in *lacking, (self.build(self.NO_COUNT + "sqlite3_initialize();"), "count its memory"):
            done = subprocess.run([*self.cluster[1].argv, "--check", f"--sqlite-library={library}"], capture_output=True,
                                  text=True, timeout=60 * SLOWNESS, env=harness.child_environment())
            self.assertRegex(f"{done.returncode} {done.stderr}", f"^2 .*sqlite_library: .*{reason}")
        with mock.patch.dict(self.cluster.env, FLOTILLA_SQLITE_LIBRARY=str(self.build(hides="sqlite3_step"))):
            self.assertIn("without sqlite3_step", self.cluster.cli("backup", self.database, "copy").stderr)

    def test_memory_is_limited_although_the_library_would_not_count_it(self):
        self.make()
        large = " + ".join(f"length(hex(zeroblob({20_000_000 + i})))" for i in range(10))
        status, answer = self.ask(1, {"sql": f"SELECT {large}"})
        self.assertEqual(status, 500)
        self.assertIn("MiB of memory", answer["error"]["message"])

    def test_no_worker_runs_while_the_file_is_gone_or_unfit(self):
        node, aside = self.cluster[1], self.library.with_name("aside")
        insert = {"sql": "INSERT INTO t(x) VALUES (1)"}
        self.make()
        self.make("INSERT INTO t(x) VALUES (0)")
        for other, reason in (None, "No such file"), (self.build(hides="sqlite3_step"), "without sqlite3_step"):
            self.library.rename(aside)
            try:
                if other is not None:
                    other.rename(self.library)
                kill_workers(node)
                status, answer = self.ask(1, insert)
                self.assertEqual((status, answer.get("error", {}).get("code")), (503, "worker_down"))
                self.assertRegex(answer["error"]["message"], f"sqlite_library: .*{reason}")
                self.assertIn(reason, self.cluster.cli("changes", self.database, "--from", "1").stderr)
            finally:
                aside.rename(self.library)
            wait_for("a worker with the library", lambda: self.ask(1, insert)[0] == 200, 30)
        self.assertEqual(self.ask(1, {"sql": "SELECT sum(x) FROM t"})[1]["results"][0]["rows"], [[2]])


if __name__ == "__main__":
    harness.main()
