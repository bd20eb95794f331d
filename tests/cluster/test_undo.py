#!/usr/bin/python3
"""`flotilla undo` restores exactly one transaction's rows, or refuses and changes nothing. So does the
script of --sql."""
import contextlib
import ctypes
import json
import math
import os
import random
import select
import shlex
import struct
import subprocess

import harness
from harness import SLOWNESS
from suite import SEED
from test_changes_command import line, stand_in

NOTES = ["CREATE TABLE note(id INTEGER PRIMARY KEY, text)",
         "INSERT INTO note VALUES (1, 'green tea'), (2, 'milk'), (3, 'black tea')"]


# ---- Helpers ------------------------------------------------------------------


def quoted(name):
    return '"' + name.replace('"', '""') + '"'


def index_triggers(remove, add):
    return [f"CREATE TRIGGER ai AFTER INSERT ON note BEGIN {add}; END",
            f"CREATE TRIGGER ad AFTER DELETE ON note BEGIN {remove}; END",
            f"CREATE TRIGGER au AFTER UPDATE ON note BEGIN {remove}; {add}; END"]


class Reference:
    """A database in memory that undoes with SQLite's session extension."""

    def __init__(self):
        self.lib, self.db = ctypes.CDLL("libsqlite3.so.0"), ctypes.c_void_p()
        assert self.lib.sqlite3_open(b":memory:", ctypes.byref(self.db)) == 0

    def sql(self, sql):
        rows = []

        @ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_void_p, ctypes.c_int, ctypes.POINTER(ctypes.c_char_p))
        def add(_, n, cells):
            rows.append(tuple(cell.decode() for cell in cells[:n]))
            return 0
        assert self.lib.sqlite3_exec(self.db, sql.encode(), add, None, None) == 0, sql
        return rows

    def inverse_of(self, statements):
        session, n, changes = ctypes.c_void_p(), ctypes.c_int(), ctypes.c_void_p()
        assert self.lib.sqlite3session_create(self.db, b"main", ctypes.byref(session)) == 0
        assert self.lib.sqlite3session_attach(session, None) == 0
        self.sql(";".join(statements))
        assert self.lib.sqlite3session_changeset(session, ctypes.byref(n), ctypes.byref(changes)) == 0
        self.lib.sqlite3session_delete(session)
        assert self.lib.sqlite3changeset_invert(n, changes, ctypes.byref(n), ctypes.byref(changes)) == 0
        return ctypes.string_at(changes, n.value)

    def apply(self, changes):
        """False after a conflict, and then nothing has changed."""
        abort = ctypes.CFUNCTYPE(ctypes.c_int)(lambda: 2)
        self.enable_triggers_and_cascades(0)
        rc = self.lib.sqlite3changeset_apply(self.db, len(changes), changes, None, abort, None)
        self.enable_triggers_and_cascades(1)
        return rc == 0

    def enable_triggers_and_cascades(self, on):
        for option in 1002, 1003:
            assert self.lib.sqlite3_db_config(self.db, option, on, None) == 0


class UndoTest(harness.ClusterTest):
    env = {**harness.PATIENT, "FLOTILLA_DRAIN_GRACE": "0", "FLOTILLA_DRAIN_DURATION": "0"}

    def setUp(self):
        super().setUp()
        self.c = self.client(1, timeout=30.0)

    def commit(self, *statements):
        for sql in "BEGIN IMMEDIATE", *statements, "COMMIT":
            self.c.sql(sql, limit=120)
        return int(self.c.one("SELECT flotilla_last_commit()").split(":")[0])

    def position(self):
        """Once this client sees all that is committed."""
        self.c.sql("PRAGMA flotilla_read = linearizable")
        return int(self.c.one("SELECT flotilla_position(), count(*) FROM sqlite_schema").split(":")[0])

    def content(self):
        """Every row with its rowid, types and bytes."""
        self.position()
        tables = {}
        for name, no_rowid in self.c.sql("SELECT name, wr FROM pragma_table_list "
                                         "WHERE type IN ('table', 'virtual') AND name NOT LIKE 'sqlite%'"):
            columns = [quoted(c) for c, in self.c.sql("SELECT name FROM pragma_table_info(?)", name)]
            cells = [f"typeof({c}), iif(typeof({c}) = 'text', hex({c}), {c})"
                     for c in columns + ["_rowid_"] * (not no_rowid)]
            tables[name] = sorted(map(repr, self.c.sql(f"SELECT {', '.join(cells)} FROM {quoted(name)}")))
        return tables

    def cli(self, *words, code=0):
        done = self.cluster.cli("undo", self.database, *map(str, words), limit=120)
        self.assertEqual(done.returncode, code, done.stdout[-2000:] + done.stderr)
        return done

    def undo(self, txid, *flags):
        new = int(json.loads(self.cli(txid, *flags, "--yes", "-o", "json").stdout)["txid"])
        self.assertEqual(new, self.position())
        return new

    def shell(self, script):
        return subprocess.run(["sqlite3", "-cmd", f".load {harness.EXTENSION}", "-cmd", ".timeout 30000",
                               self.cluster[1].db(self.database)], input=script, text=True,
                              capture_output=True, timeout=60 * SLOWNESS,
                              env=harness.child_environment(sanitized_extension=True))

    def assert_undoes(self, *statements):
        """The command undoes them, then its own undo, and the script undoes that."""
        before = self.content()
        txid = self.commit(*statements)
        after = self.content()
        self.assertNotEqual(before, after)
        self.assertEqual((self.undo(txid), self.content()), (txid + 1, before))
        self.assertEqual((self.undo(txid + 1), self.content()), (txid + 2, after))
        done = self.shell(self.cli(txid + 2, "--sql").stdout)
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        self.assertEqual((self.position(), self.content()), (txid + 3, before))
        self.assertEqual(self.c.one("PRAGMA integrity_check"), "ok")

    def assert_refuses(self, txid, *reasons):
        position = self.position()
        said = self.cli(txid, "--yes", code=1).stderr
        for reason in reasons:
            self.assertIn(reason, said)
        script = self.cluster.cli("undo", self.database, str(txid), "--sql")
        if script.returncode == 0:
            self.assertNotEqual(self.shell(script.stdout).returncode, 0)
        else:
            self.assertEqual(script.stdout, "")
        self.assertEqual(self.position(), position)
        return said

    @contextlib.contextmanager
    def asking(self, txid, answer, code, reason, *flags):
        """The body runs while the command waits for the answer."""
        keyboard, terminal = os.openpty()
        self.addCleanup(os.close, keyboard)
        self.addCleanup(os.close, terminal)
        with subprocess.Popen([harness.CLI, "undo", self.database, str(txid), *flags], cwd=self.cluster.base,
                              stdin=terminal, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              env=harness.child_environment(self.env)) as process:
            try:
                said = b""
                while not said.endswith(b"[y/N] "):
                    self.assertTrue(select.select([process.stdout], [], [], 60 * SLOWNESS)[0], said)
                    said += os.read(process.stdout.fileno(), 4096) or self.fail(said)
                yield
                os.write(keyboard, answer)
                self.assertIn(reason, process.communicate(timeout=60 * SLOWNESS)[0].decode())
                self.assertEqual(process.returncode, code)
            finally:
                process.kill()

    def assert_finds(self, word, ids):
        self.c.sql("INSERT INTO search(search, rank) VALUES ('integrity-check', 1)")
        self.assertEqual([id for id, in self.c.sql("SELECT rowid FROM search(?) ORDER BY 1", word)], ids)


class TestUndo(UndoTest):

    # ---- The command ----------------------------------------------------------

    def test_later_writes_stay_and_the_printed_command_undoes_the_undo(self):
        self.commit(*NOTES)
        txid = self.commit("DELETE FROM note WHERE id < 3")
        self.commit("INSERT INTO note VALUES (4, 'later')")
        said = self.cli(txid, code=1).stderr
        for text in "note: created id=2: text='milk'", "note: 2 created", "add --yes":
            self.assertIn(text, said)
        command = shlex.split(self.cli(txid, "--yes", "--node", 2).stdout.split("To undo that:")[1])
        self.assertEqual(len(self.content()["note"]), 4)
        self.assert_refuses(txid, "note (id=1) cannot come back")
        self.assertEqual(self.cluster.cli(*command[1:], "--yes").returncode, 0)
        self.assertEqual(len(self.content()["note"]), 2)

    def test_the_total_names_only_changed_tables_and_stays_short(self):
        self.commit(*(f"CREATE TABLE t{i} AS SELECT 0 AS x" for i in range(13)))
        said = self.cli(self.commit(*(f"UPDATE t{i} SET x = {i}" for i in range(13))), code=1).stderr
        self.assertRegex(said, r"In all: t1: 1 updated; .* t10: 1 updated; and 2 more tables\n")

    def test_wrong_arguments(self):
        self.commit(*NOTES)
        for words in [], ["0"], ["1x"], ["9" * 30], ["3..2"], ["0..2"], ["2.."], ["1...2"], [1, "--sql", "-o", "json"]:
            self.cli(*words, code=2)
        self.assert_refuses(99, "has no transaction 99")
        self.database = "nosuch"
        self.assertIn("no database nosuch", self.cli(1, "--yes", code=1).stderr)
        self.assertFalse(self.cluster[1].db("nosuch").exists())

    def test_others_write_while_it_asks_and_it_checks_again(self):
        self.commit(*NOTES)
        txid = self.commit("UPDATE note SET text = 'oops' WHERE id = 1")
        script = self.cli(txid, "--sql").stdout
        with self.asking(txid, b"\n", 1, "nothing was changed"):
            pass
        for change, back, reason in [
                ("UPDATE note SET text = 'x'", None, "(id=1) has changed"),
                ("ALTER TABLE note ADD more", "ALTER TABLE note DROP more", "schema has changed")]:
            with self.asking(txid, b"y\n", 1, reason):
                last = self.commit(change)
            self.assertIn(reason, self.shell(script).stdout)
            self.assertEqual(self.commit(back) if back else self.undo(last), last + 1)
        with self.asking(txid, b"y\n", 0, "Undid"):
            self.commit("DELETE FROM note WHERE id = 2")

    def test_a_new_database_of_the_same_name_is_left_alone(self):
        self.commit(*NOTES)
        with self.asking(self.commit("DELETE FROM note"), b"y\n", 1, "dropped"):
            self.c.close()
            self.assertEqual(self.cluster.cli("drop", self.database, "--yes").returncode, 0)
            self.c = self.client(1, timeout=30.0)
            self.commit(*NOTES)
            self.commit("DELETE FROM note")
        self.assertEqual(self.content(), {"note": []})

    # ---- Rows -----------------------------------------------------------------

    def test_random_transactions_are_undone_as_by_inverted_changesets(self):
        print(f"TEST_SEED={SEED}")
        rng, reference = random.Random(SEED), Reference()
        tables = {"a": "k INTEGER PRIMARY KEY, x, y REAL)", "b": "k INT PRIMARY KEY, x TEXT, y)",
                  "c": "k, x, y DEFAULT 0, PRIMARY KEY(k DESC)) WITHOUT ROWID",
                  "child": "k INTEGER PRIMARY KEY REFERENCES a ON DELETE CASCADE ON UPDATE CASCADE, x, y)"}

        def value():
            return rng.choice(["NULL", "1", "1.0", "'1'", "X''", rng.getrandbits(63), rng.random(),
                               f"X'{rng.randbytes(rng.choice([3, 5000])).hex()}'", "'it''s ü'"])

        def statement(low):
            table, k = rng.choice("abc"), low + rng.randrange(20)
            return rng.choice([f"REPLACE INTO {table} VALUES ({k}, {value()}, {value()})"] * 3 + [
                f"UPDATE {table} SET {rng.choice('xy')} = {value()} WHERE k BETWEEN {k} AND {k + 4}",
                f"UPDATE OR IGNORE {table} SET k = {low + rng.randrange(20)} WHERE k = {k}",
                f"DELETE FROM {table} WHERE k BETWEEN {k} AND {k + 2}"])

        def both(*statements):
            return self.commit(*statements), reference.inverse_of(statements)

        for db in self.c, reference:
            db.sql("PRAGMA foreign_keys = ON")
        both(*(f"CREATE TABLE {name}({rest}" for name, rest in tables.items()),
             "CREATE TRIGGER t AFTER INSERT ON a BEGIN REPLACE INTO child VALUES (new.k, new.y, 0); END")
        for i in range(30):
            both(*(statement(0) for _ in range(8)))
            txid, inverse = both(f"INSERT INTO c VALUES ({1000 + i}, 0, 0)",
                                 *(statement(0) for _ in range(rng.randrange(25))))
            both(f"UPDATE c SET x = 1 WHERE k = {1000 + i}" if i % 6 == 5 else statement(100), statement(100))
            if not reference.apply(inverse):
                self.assertEqual(i % 6, 5)
                self.cli(txid, "--yes", code=1)
            elif i % 2:
                self.assertEqual(self.shell(self.cli(txid, "--sql").stdout).stderr, "")
            else:
                self.undo(txid)
            self.position()
            for table in tables:
                sql = f"SELECT quote(k), quote(x), quote(y) FROM {table} ORDER BY k"
                self.assertEqual(self.c.sql(sql), reference.sql(sql), f"round {i}, table {table}")

    def test_values_are_exact_in_every_encoding(self):
        rng = random.Random(SEED)
        reals = [x for x in struct.unpack("500d", rng.randbytes(4000)) if not math.isnan(x)]
        values = [None, 0, -2**63, 2**63 - 1, 0.0, -0.0, 5e-324, 1.7976931348623157e308, math.inf, -math.inf,
                  b"", b"\0", "", "a\0b", "\r\n", "';\n.quit\ngo\n", "\x1b[2J", "ü😀", "\ufeffx", *reals]
        for encoding in "UTF-8", "UTF-16le", "UTF-16be":
            with self.subTest(encoding):
                self.database = encoding
                self.c = self.client(1, timeout=30.0)
                self.c.sql(f"PRAGMA encoding = '{encoding}'")
                self.c.sql("CREATE TABLE t(x, r REAL, n)")
                self.c.sql("INSERT INTO t(x) VALUES " + ",".join(["(?)"] * len(values)), *values)
                self.commit("UPDATE t SET r = x", *(f"INSERT INTO t(x) VALUES (CAST(X'{text}' AS TEXT))"
                                                    for text in ("ffff", "fffe", "d8d84141", "dcdc")))
                self.assert_undoes("UPDATE t SET n = 1")

    def test_a_row_must_have_the_same_types_and_bytes(self):
        self.commit("CREATE TABLE t(id INTEGER PRIMARY KEY, x COLLATE NOCASE, n)",
                    "INSERT INTO t(x) VALUES (1), ('a'), ('b'), (NULL), (0.0), ('gone'), ('same')")
        txid = self.commit("UPDATE t SET n = 1")
        self.c.many("UPDATE t SET x = ?2 WHERE id = ?1", list(enumerate([1.0, "A", b"b", "", -0.0], 1)))
        self.commit("DELETE FROM t WHERE id = 6")
        said = self.assert_refuses(txid, "t (id=6) has been deleted",
                                   *(f"t (id={i}) has changed since, in x" for i in range(1, 6)))
        self.assertNotIn("id=7", said)

    def test_every_shape_of_table(self):
        shapes = {"plain": "(a, b UNIQUE)", "undo_1_before": "(a TEXT PRIMARY KEY, b, rowid, c0)",
                  "descending": "(b INTEGER PRIMARY KEY DESC, a)", "strict": "(a ANY, b ANY) STRICT",
                  "finer": "(a COLLATE NOCASE, b, PRIMARY KEY(a COLLATE BINARY)) WITHOUT ROWID",
                  "pair": "(a COLLATE NOCASE, b, n DEFAULT 0, PRIMARY KEY(n, a COLLATE BINARY)) WITHOUT ROWID",
                  "coarser": "(a, b, PRIMARY KEY(b, a COLLATE NOCASE)) WITHOUT ROWID",
                  "generated": "(v AS (b * 2) UNIQUE, a, s AS (b + 1) STORED, b)",
                  "null key": "(k PRIMARY KEY, a, b)",
                  "o'd\"d %s $n;\n.quit\n\x1b": "(a, b, [x.\"y' $s%d] PRIMARY KEY, [], name, fate)"}
        self.commit(*(f"CREATE TABLE {quoted(name)}{rest}" for name, rest in shapes.items()))

        def each(*statements):
            return [sql.format(quoted(name)) for name in shapes for sql in statements]
        self.commit(*each("INSERT INTO {}(a, b) VALUES ('x', 1), ('y', 2), ('z', 3), ('X', 4)"),
                    "ALTER TABLE plain ADD added REAL DEFAULT 5")
        self.assert_undoes(*each("UPDATE {} SET b = -b WHERE b < 3", "UPDATE {} SET b = 3 + b WHERE b < 0",
                                 "DELETE FROM {} WHERE b = 3", "INSERT INTO {}(a, b) VALUES ('new', 3)"))
        self.assertNotIn("\x1b", self.cli(self.position(), code=1).stderr)

    def test_a_row_that_is_older_than_its_column_keeps_the_default_or_is_refused(self):
        sure = ["DEFAULT 2.5", "REAL DEFAULT 2.0", "TEXT DEFAULT 2.0", "BOOLEAN DEFAULT FALSE", "DEFAULT -7", "DEFAULT 0x10",
                "DEFAULT '2.0'", "DEFAULT X'00'", "INT DEFAULT 4294967296", "TEXT DEFAULT 'false'"]
        unsure = ["TEXT DEFAULT FALSE", "VARCHAR(5) DEFAULT (TRUE)", "DEFAULT 2.0", "BLOB DEFAULT -1e3",
                  "INTEGER DEFAULT 0x100000000", "TEXT DEFAULT 04294967296"]
        for column in sure + unsure:
            with self.subTest(column):
                self.commit("DROP TABLE IF EXISTS t", "CREATE TABLE t(id INTEGER PRIMARY KEY)", "INSERT INTO t VALUES (1)")
                self.commit(f"ALTER TABLE t ADD c {column}", "INSERT INTO t(id) VALUES (2)")
                before, txid = self.content(), self.commit("DELETE FROM t")
                if column in sure:
                    self.undo(txid)
                    self.assertEqual(self.content(), before)
                else:
                    self.assertNotIn("id=2", self.assert_refuses(txid, "t (id=1) is older than its column c"))

    def test_a_write_over_an_unsure_default_is_in_the_stream_even_if_the_node_reads_the_same(self):
        self.commit("CREATE TABLE t(id INTEGER PRIMARY KEY)", "INSERT INTO t VALUES (1)")
        self.commit("ALTER TABLE t ADD c DEFAULT 2.0")
        txid = self.commit("UPDATE t SET c = c")
        stream = self.cluster.cli("changes", self.database, "--from", str(txid - 1), "-o", "json").stdout
        event = json.loads(stream.splitlines()[0])
        self.assertEqual([change["unsure"] for change in event["changes"]], ["c"])
        self.assert_refuses(txid, "t (id=1) is older than its column c")

    def test_a_reused_rowid_stays_with_the_later_row(self):
        self.commit("CREATE TABLE keyed(k PRIMARY KEY)", "CREATE TABLE bare(k)")
        for table in "keyed", "bare":
            self.commit(f"INSERT INTO {table} VALUES ('a'), ('b')")
            txid = self.commit(f"DELETE FROM {table}")
            self.commit(f"INSERT INTO {table} VALUES ('later')")
            script = self.cli(txid, "--sql").stdout
            self.undo(txid)
            self.assert_refuses(txid, "cannot come back")
            self.assertIn("cannot come back", self.shell(script).stdout)
            self.assertEqual(self.c.sql(f"SELECT rowid, k FROM {table} ORDER BY 1"), [(1, "later"), (2, "b"), (3, "a")])

    def test_counters_never_fall_and_statistics_are_ignored(self):
        self.commit("CREATE TABLE t(id INTEGER PRIMARY KEY AUTOINCREMENT)", "INSERT INTO t VALUES (1)")
        first = self.commit("INSERT INTO t VALUES (2)", "ANALYZE")
        second = self.commit("INSERT INTO t VALUES (3)")
        self.assert_refuses(self.commit("ANALYZE"), "changed no rows")
        self.undo(first)
        self.undo(second)
        self.undo(self.commit("DELETE FROM t", "DELETE FROM sqlite_sequence"))
        self.assertEqual(self.c.sql("SELECT id, seq FROM t, sqlite_sequence"), [(1, 3)])

    def test_a_transaction_of_many_parts_and_batches(self):
        self.commit("CREATE TABLE t(id INTEGER PRIMARY KEY, x UNIQUE)",
                    "WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 50001) "
                    "INSERT INTO t SELECT i, i FROM n")
        txid = self.commit("UPDATE t SET x = -x", "UPDATE t SET x = 50003 + x")
        self.undo(txid)
        self.assertEqual(self.c.one("SELECT sum(id = x) FROM t"), 50001)
        self.assertLess(self.cli(txid, "--yes", code=1).stderr.count("\n"), 16)

    # ---- Constraints and the schema -------------------------------------------

    def test_a_unique_value_that_is_taken_is_refused_whatever_the_schema_says(self):
        for action in "ABORT", "REPLACE", "IGNORE", "ROLLBACK":
            self.commit(f"CREATE TABLE t{action}(id INTEGER PRIMARY KEY, x UNIQUE ON CONFLICT {action})",
                        f"INSERT INTO t{action} VALUES (1, 'a'), (2, 'b'), (3, 'c')")
            txid = self.commit(f"DELETE FROM t{action}")
            self.commit(f"INSERT INTO t{action} VALUES (4, 'b')")
            self.assertNotIn("(id=1)", self.assert_refuses(txid, "(id=2): UNIQUE constraint failed"))

    def test_partial_indexes_are_kept_whole(self):
        self.commit(*NOTES, "CREATE UNIQUE INDEX a ON note(text) WHERE note.text > 'c' -- the rest",
                    "CREATE INDEX b ON note(id) WHERE text IS NULL",
                    "WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 500) "
                    "INSERT INTO note(text) SELECT i || hex(zeroblob(i * 3)) FROM n "
                    "UNION SELECT 'z' || hex(zeroblob(i * 3)) FROM n")
        self.assert_undoes("DELETE FROM note WHERE id % 2", "UPDATE note SET text = NULL WHERE id = 2")
        txid = self.commit("DELETE FROM note")
        self.commit("CREATE INDEX c ON note(text) WHERE id > 1")
        self.undo(txid)

    def test_it_works_through_a_drained_node(self):
        self.commit("CREATE TABLE t(x)")
        self.wait_rows(2, 0)
        drained = self.cluster.cli("drain", "--node", "2")
        self.addCleanup(self.cluster.cli, "drain", "--node", "2", "--off")
        self.assertEqual(drained.returncode, 0, drained.stderr)
        self.cli(self.commit("INSERT INTO t VALUES (1)"), "--yes", "--node", 2)
        self.assertEqual(self.content(), {"t": []})

    def test_the_script_takes_a_table_of_many_columns(self):
        self.commit(f"CREATE TABLE wide({', '.join(f'c{i}' for i in range(1500))})")
        done = self.shell(self.cli(self.commit("INSERT INTO wide(c7) VALUES ('x')"), "--sql").stdout +
                          "SELECT count(*) FROM wide;")
        self.assertEqual((done.returncode, done.stdout.split()[-1]), (0, "0"), done.stderr)

    def test_the_script_prints_no_control_characters(self):
        self.commit("CREATE TABLE odd(k TEXT PRIMARY KEY)", "INSERT INTO odd VALUES (char(27, 127, 155, 228))")
        mistake = self.commit("DELETE FROM odd")
        script = self.cli(mistake, "--sql").stdout
        self.undo(mistake)
        self.assertIn("k='???ä'", self.shell(script).stdout)

    def test_foreign_keys_refuse_only_new_orphans(self):
        self.commit("CREATE TABLE p(a TEXT COLLATE NOCASE, b TEXT, PRIMARY KEY(a, b))",
                    "CREATE TABLE c(k PRIMARY KEY, x, y, n, FOREIGN KEY(x, y) REFERENCES P ON DELETE CASCADE) "
                    "WITHOUT ROWID", "INSERT INTO c VALUES ('old orphan', 'z', 0, 0), ('null', 'z', NULL, 0)")
        self.assert_undoes("INSERT INTO p VALUES ('q', 1)", "UPDATE c SET n = 1")
        parent = self.commit("INSERT INTO p VALUES ('a', 1)")
        self.commit("INSERT INTO c VALUES ('child', 'A', 1, 0)")
        self.assertNotIn("old orphan", self.assert_refuses(parent, "c (k='child'): FOREIGN KEY"))
        self.assert_undoes("DELETE FROM c WHERE k <> 'old orphan'")
        child = self.commit("DELETE FROM c WHERE k = 'child'")
        self.undo(parent)
        self.assert_refuses(child, "c (k='child'): FOREIGN KEY")
        self.cli(child, "--yes", "--allow-orphans")
        self.assert_refuses(child, "c (k='child') cannot come back")
        self.commit("DROP TABLE p")
        self.assert_refuses(child, "table p has been dropped")

    def test_only_the_schema_of_the_changed_tables_counts(self):
        self.commit(*NOTES)
        txid = self.commit("DELETE FROM note")
        for change, back, reason in [
                ("CREATE TRIGGER t INSERT ON NOTE BEGIN SELECT 1; END", "DROP TRIGGER t", "t has been created"),
                ("DROP TABLE note", NOTES[0], "table note has been dropped")]:
            other = self.commit(change)
            self.assert_refuses(other, "changed the schema", f"--at {other - 1} --as NEW")
            self.assert_refuses(txid, reason)
            self.commit(back)
        self.commit("ALTER TABLE note ADD more")
        self.commit("ALTER TABLE note DROP more")
        self.commit("CREATE TABLE other(x)", "CREATE INDEX i ON note(text)")
        self.undo(txid)

    def test_an_unknown_collation_or_function_is_left_to_a_shell_that_has_it(self):
        self.commit(*NOTES)
        for name, column in ("a", "x TEXT COLLATE uint UNIQUE"), ("b", "x CHECK (sha3(x) NOT NULL)"):
            self.shell(f"CREATE TABLE {name}({column}); INSERT INTO {name} VALUES (1); UPDATE {name} SET x = 2;")
            self.assertIn("use --sql", self.cli(self.position(), "--yes", code=1).stderr)
            done = self.shell(self.cli(self.position(), "--sql").stdout + f"SELECT x FROM {name};")
            self.assertEqual((done.stderr, done.stdout.split()[-1]), ("", "1"))
        self.shell("CREATE TABLE texts(k COLLATE uint PRIMARY KEY, x) WITHOUT ROWID;")  # note.text might refer to it
        self.undo(self.commit("DELETE FROM note"))

    # ---- Virtual tables -------------------------------------------------------

    def check_full_text(self, options, remove):
        self.commit(NOTES[0], f"CREATE VIRTUAL TABLE search USING FTS5(text{options})",
                    "CREATE TABLE search_log(x)",
                    *index_triggers(remove, "INSERT INTO search(rowid, text) VALUES (new.id, new.text)"), NOTES[1])
        mistake = ["DELETE FROM note WHERE id = 1", "UPDATE note SET text = 'tea' WHERE id = 2",
                   "INSERT INTO note VALUES (4, 'more tea')", "INSERT INTO search_log VALUES (1)"]
        self.assert_undoes(*mistake)
        self.assert_finds("tea", [1, 3])
        txid = self.commit(*mistake)
        self.commit("INSERT INTO note VALUES (5, 'later tea')")
        self.assert_refuses(self.commit("INSERT INTO search(search) VALUES ('optimize')"))
        self.undo(txid)
        self.assert_finds("tea", [1, 3, 5])

    def test_full_text_with_its_own_content(self):
        self.check_full_text("", "DELETE FROM search WHERE rowid = old.id")
        self.commit("CREATE VIRTUAL TABLE four USING fts4(a, b)", "INSERT INTO four VALUES ('x', 'y')")
        self.assert_undoes("UPDATE four SET a = 'z'")
        self.c.sql("INSERT INTO four(four) VALUES ('integrity-check')")

    def test_full_text_with_external_content(self):
        self.check_full_text(", /* content='' */ content = 'note', content_rowid=[id]",
                             "INSERT INTO search(search, rowid, text) VALUES ('delete', old.id, old.text)")

    def test_an_index_of_other_values_is_refused(self):
        self.commit(NOTES[0], "CREATE VIRTUAL TABLE search USING fts5(text, content=note)", *index_triggers(
            "INSERT INTO search(search, rowid, text) VALUES ('delete', old.id, 'x' || old.text)",
            "INSERT INTO search(rowid, text) VALUES (new.id, 'x' || new.text)"), NOTES[1])
        self.assert_refuses(self.commit("UPDATE note SET text = 'oops' WHERE id = 1"), "would not match")

    def test_an_index_that_was_built_since_is_refused(self):
        self.commit(*NOTES)
        txid = self.commit("DELETE FROM note WHERE id = 1")
        self.commit("CREATE VIRTUAL TABLE search USING fts5(text, content=note)",
                    "INSERT INTO search(search) VALUES ('rebuild')")
        self.assert_refuses(txid, "would not match")

    def test_other_virtual_tables_are_refused(self):
        self.commit(*NOTES, "CREATE VIRTUAL TABLE box USING rtree(id, a, b)", "CREATE TABLE vec_chunks_0(x)",
                    "CREATE VIRTUAL TABLE bare USING fts5(x, content='')", "PRAGMA writable_schema = ON",
                    "INSERT INTO sqlite_schema VALUES ('table', 'vec', 'vec', 0, "
                    "'CREATE VIRTUAL TABLE vec USING unknown(x)')")
        for name, sql in [("box", "box VALUES (1, 2, 3)"), ("bare", "bare VALUES ('x')"),
                          ("vec", "vec_chunks_0 VALUES (1)")]:
            self.assert_refuses(self.commit(f"INSERT INTO {sql}"), f"virtual table {name} ")
        self.undo(self.commit("DELETE FROM note"))

    def test_a_group_of_an_older_release_is_refused(self):
        self.commit(*NOTES)
        txid = self.commit("DELETE FROM note")
        group = line(txid, first_txid=str(txid - 1))
        status = {**self.cluster[1].http("/status")[1], "last_applied": 1 << 60}
        node = stand_in(self, [(200, group)] * 4, status=status)
        self.assertIn("together", self.cli(txid, "--yes", "--nodes", node.url, code=1).stderr)


if __name__ == "__main__":
    harness.main()
