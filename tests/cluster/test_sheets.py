#!/usr/bin/python3
"""Files into `flotilla sql` and out of it. However a sheet was saved, it gives the rows of a clean
file, or a message that names the cause. The sqlite3 shell is the oracle for the modes."""
import csv
import io
import itertools
import json
import math
import random
import struct

import harness
import suite
from harness import wait_for
from test_prompt import LIMIT
from test_scripts import ScriptTest, in_shell
from test_sql import OK, REFUSED

SHEET = [["name", "price", "note"], ["Müller", "1,50", 'a "b"; c'], ["€", "2,00", "two\nlines"], ["x", "3,1", ""]]
FILL = ("WITH c(n) AS (VALUES (1) UNION ALL SELECT n + 1 FROM c LIMIT 9000) "
        "INSERT INTO t SELECT n, printf('%.1000c', 'x') FROM c")
FILLED = b"id,x\r\n" + b"".join(b"%d,%s\r\n" % (n + 1, b"x" * 1000) for n in range(9000))


def saved(rows, separator=",", end="\n"):
    def field(text):
        return '"' + text.replace('"', '""') + '"' if set(text) & {separator, '"', "\n"} else text
    return "".join(separator.join(map(field, row)) + end for row in rows)


class TestImport(ScriptTest):
    def imported(self, data, options="", before=""):
        """The header and the rows; and what was said."""
        done = self.feed(f"BEGIN;\n{before}\n.import {options} {self.file('a.csv', data)} n\n"
                         ".mode csv\nSELECT * FROM n; ROLLBACK;")
        return list(csv.reader(io.StringIO(done.stdout.decode(), newline=""))), done.stderr.decode()

    def test_separators_line_ends_and_encodings(self):
        encodings = itertools.cycle([("", "utf-8"), *(("\ufeff", e) for e in ("utf-8", "utf-16-le", "utf-16-be")), ("", "utf-8")])
        for separator, end in itertools.product(",;\t|", ["\n", "\r\n", "\r", "\r\r\n"]):
            mark, encoding = next(encodings)
            data = (mark + saved([[], *SHEET[:2], [], [" "], *SHEET[2:], []], separator, end)).encode(encoding)
            self.assertEqual(self.imported(data), (SHEET, ""), data)
        self.assertEqual(self.imported("sep=:\n" + saved(SHEET, ":")), (SHEET, ""))
        self.assertEqual(self.imported(saved(SHEET).encode("utf-8-sig"), "--encoding cp1252"), (SHEET, ""))
        long = [["a", "b"], *[["😀" * 999, "é"]] * 40]  # a read ends inside a character
        self.assertEqual(self.imported(saved(long).encode("utf-16")), (long, ""))
        self.assertEqual(self.imported(saved(SHEET).encode("utf-16"), "--encoding utf-16be"), (SHEET, ""))  # the mark wins

    def test_a_refusal_names_the_cause_and_the_cure(self):
        for data, cause, cure in (
                (saved(SHEET).encode("cp1252"), ":2: .*Windows-1252", "--encoding windows-1252"),
                (saved([["Prices"], [], *SHEET], ";"), ":1: .*title", "--skip 2"),
                (saved([["Prices", "", ""], *SHEET]), ":1: .*title", "--skip 1")):
            self.assertRegex(self.run_sql(f".import {self.file('a.csv', data)} n", code=REFUSED), f"{cause}.*{cure}")
            self.assertEqual(self.imported(data, cure), (SHEET, ""))
        for data, cause in ((b"PK\3\4\x14\0", "workbook"), (b"\xff\xfea\0b", "UTF-16"), ("May, 2026\n" + saved(SHEET), "title")):
            self.assertIn(cause, self.run_sql(f".import {self.file('a.csv', data)} n", code=REFUSED))

    def test_an_encoding_without_its_mark_is_refused_until_it_is_named(self):
        for rows, encoding in itertools.product((SHEET, [["имя"], ["да"]]), ("utf-16le", "utf-16be", "utf-32")):
            data = saved(rows).encode(encoding)
            self.assertRegex(self.run_sql(f".import {self.file('a.csv', data)} n", code=REFUSED),
                             "neither UTF-8 text nor UTF-16 with a byte-order mark; save it as")
            self.assertEqual(self.imported(data, f"--encoding {encoding}"), (rows, ""))

    def test_a_separator_is_not_chosen_to_fit_the_table(self):
        path = self.file("a.csv", "name;price;n\na;1,5;3\nb;2,5;4\n")
        self.assertIn(b"found 3", self.feed(f"CREATE TABLE n(x, y);\n.import --skip 1 {path} n", code=REFUSED).stderr)

    def test_a_doubt_is_mentioned(self):
        for data, before, rows, said in (
                (saved([*SHEET, [""] * 3]), "", SHEET, "1 blank row was left out"),
                ("a\tb,c,d\n", "", [["a\tb", "c", "d"]], "tabs would fit"),
                ("tags\na;b\nc;d\n", "", [["tags"], ["a;b"], ["c;d"]], "one column"),
                (",May\na,b\n", "", [["?", "May"], ["a", "b"]], "--skip 1")):
            got = self.imported(data, before=before)
            self.assertEqual(got[0], rows)
            self.assertIn(said, got[1])

    def test_as_in_the_shell(self):
        for before, data in ((".separator ;", "a,b;c\n1,2;3\n"), (".mode tabs", "a,b\tc\n1,2\t3\n"),
                             ('.separator "\\t" !', "a\tb!1\t2\n!"),
                             (".mode csv", "a,,A,,b\n1,2,3,4,5\n"), (".mode csv", "a,a,a_2,a_1\n1,2,3,4\n"),
                             (".mode csv", "note\nplain\na;b\n"), ("CREATE TABLE n(a);\n.mode csv", "a;b\nc;d\n")):
            script = f"BEGIN;\n{before}\n.import {self.file('a.csv', data)} n\n.mode json\nSELECT * FROM n;\nROLLBACK;"
            self.assertEqual(json.loads(self.feed(script).stdout), json.loads(in_shell(":memory:", script).stdout))


class TestMeaning(ScriptTest):
    """Into a table that exists."""

    def load(self, columns, data, options="", before="", code=OK):
        self.feed(f"DROP TABLE IF EXISTS n; CREATE TABLE n({columns});")
        said = self.feed(f"{before}\n.import {options} {self.file('a.csv', data)} n", code=code).stderr.decode()
        return self.rows("SELECT * FROM n"), said

    def assert_stores(self, rows, *how):
        self.assertEqual(repr(self.load(*how)[0]), repr(rows), how)  # since 1 == 1.0

    def assert_stops(self, cause, *how):
        rows, said = self.load(*how, code=REFUSED)
        self.assertRegex(said, cause)
        self.assertEqual(rows, [])

    def test_a_header_says_where_the_fields_go(self):
        table = "id INTEGER PRIMARY KEY, name TEXT, cost REAL, twice AS (2 * cost), price REAL DEFAULT 9"
        for data, options in (("price,name,cost\n9,tea,3", ""), ("price,name,cost\n9,tea,3", "--skip 1"),
                              (" Cost ;NAME\n3;tea", ""), ("cost, name\n3, tea", ""), ("twice,cost,name\nany,3,tea", ""),
                              ("Prices\n\ncost,name\n3,tea", "--skip 2"), ("Price\n\ncost,name\n3,tea", "--skip 3"),
                              ("cost,name\nEUR,\n3,tea", "--skip 2"), ("1,tea,3,9", ""),
                              ("Nr,Ware,Kosten,Preis\n1,tea,3,9", "--skip 1"),
                              ("id,Ware,price,cost\n1,tea,3,9", "--by-position --skip 1")):
            self.assert_stores([(1, b"tea", 3.0, 6.0, 9.0)], table, data, options)
        self.assert_stores([(b"Jane", b"Doe")], "first_name TEXT, lastName TEXT", "Last Name,First-Name\nDoe,Jane")
        self.assert_stores([(b"2", b"1")], '"a " TEXT, a TEXT', "a,a \n1,2")

    def test_data_may_look_like_names(self):
        self.assert_stores([(1, b"x")], "id INT, x TEXT", "1,x")
        self.assert_stores([(b"a", b"b")], "a TEXT, b TEXT", "a,b\na,b")
        self.assert_stores([(b"a", b"b")], "a TEXT, b TEXT", "a,b", "--by-position")
        self.assert_stores([(b"x", b"y"), (b"z", b"1"), (b"z", b"y")], "a TEXT, b TEXT", "x,y\nz,1\nz,y")

    def test_a_header_that_does_not_fit_is_neither_a_row_nor_ignored(self):
        for options, (data, cause) in itertools.product(("", "--skip 1"), (
                ("b,c\nx,y", ':1: field 2 .*"c", is not a column'), ("b,B\nx,y", ':1: field 2 .*"B", repeats'),
                (",a,b\n0,x,y", ":1: field 1 "), ("b,2026\nx,y", ":1: field 2 "), ("b\nx,y", ":2: expected 1 "))):
            self.assert_stops(cause, "a TEXT, b TEXT", data, options)
        self.assert_stops(":2: .*header.*--skip 1", "a TEXT, b TEXT", "Title,\nb,a\nx,y")
        self.assert_stops(":1: .*header.*--skip", "a TEXT, b REAL", "Ware,Preis\ntea,3")
        self.assert_stops("header.* column b .*--skip 1", "a TEXT, b DATE", "Ware,Tag\ntea,2026-01-02\nrum,")

    def test_what_is_no_number_stops_the_import(self):
        types = itertools.cycle(["REAL", "int", "DECIMAL(10,2)", "BIGINT UNSIGNED", "double precision", "NUMERIC", "INT8"])
        for value, options, cure in (
                ("12,50", "", "--decimal-comma reads"), ("1.234,50", "", "--decimal-comma reads"),
                ("1,234.50", "", "--decimal-point reads"), ("1,234", "", "--decimal-comma or --decimal-point"),
                ("1.234", "", "--decimal-comma or --decimal-point"), ("12.50", "--decimal-comma", "other decimal mark"),
                ("0.125", "--decimal-comma", "other decimal mark"), ("12,50", "--decimal-point", "other decimal mark"),
                *((v, "--decimal-point", ".nullvalue") for v in ("$12.50", "N/A", "nan", "0x10", "1e", "-", "1,23,456", "1,234 567", "1\0"))):
            self.assert_stops(f"a.csv:3: column p .*{cure}", f"a, p {next(types)}", f"a;p\nx;1\nx;{value}\n", options)
        self.assert_stops(":1: column p .*64 bits", "p INTEGER", str(2 ** 63))
        self.assert_stops(":60001: column p", "p INTEGER", "1\n" * 60000 + "x")  # after a request has gone

    def test_numbers_as_people_write_them(self):
        for options, values in (("", {" 12.50 ": 12.5, "+7": 7, "1.25E+01": 12.5, ".5": 0.5, '"3"': 3, '""': None, "": None}),
                                ("--decimal-comma", {"12,50": 12.5, "-1.234,50": -1234.5, "1.234": 1234, "1 234 567,5": 1234567.5}),
                                ("--decimal-point", {"1,234.50": 1234.5, "1.234": 1.234, "1,234": 1234, "1'234.5": 1234.5})):
            self.assert_stores([(b"1,5", v) for v in values.values()], "a TEXT, p NUMERIC",
                               "a;p\n" + "".join(f"1,5;{v}\n" for v in values), options)
        self.assert_stores([(2.0 ** 70,), (1.234,), (float("-inf"),)], "p REAL", f"{2 ** 70}\n1.234\n-Infinity")
        self.assert_stores([(1234567.5,)], "p REAL", "1\u00a0234\u202f567,5", "--decimal-comma")

    def test_a_decimal_comma_is_not_taken_for_the_separator(self):
        self.assert_stops("semicolons would fit.*--decimal-comma", "a TEXT, p REAL", "tea;12,50\n")
        self.assert_stores([(b"tea", 12.5)], "a TEXT, p REAL", "tea;12,50\n", "--decimal-comma")

    def test_a_code_does_not_become_a_number(self):
        for declared, code in ("STRING", '"007"'), ("UUID", "1234e567"):
            self.assert_stops(":1: column c .*declare it as TEXT", f"c {declared}", code)

    def test_other_types_take_text(self):
        types = "DATE", "DATETIME", "BOOLEAN", "UUID", "JSON", "STRING", "POINT", "INTERVAL", "BLOB", ""
        self.assert_stores([(b"2026-01-02",) * len(types), (1,) * len(types)],
                           ",".join(f"c{i} {t}" for i, t in enumerate(types)), saved([["2026-01-02"] * len(types), "1" * len(types)]))
        self.assert_stores([(b"007", b"1.10", b"7", 7)], "a, b, c, d", '007,1.10,"7",7')

    def test_empty_fields_and_blank_rows(self):
        self.assert_stores([(None, b"", b"")], "a TEXT, b TEXT, c TEXT NOT NULL", ',"",')
        self.assert_stores([(None, b"N", b"", None)], "a TEXT, b TEXT, c TEXT, d INT", 'N,"N",,N', "", ".nullvalue N")
        for columns, data in (("a, b", "1,2\n,\n"), ("a, b", "1;2\r\n;\r\n"), ("a INTEGER PRIMARY KEY, b", "1,2\r\n,\r\n")):
            rows, said = self.load(columns, data)
            self.assertEqual(rows, [(1, 2)])
            self.assertIn("1 blank row was left out", said)

    def test_an_export_and_an_import_give_the_same_table(self):
        rng = random.Random(suite.SEED)
        pieces = ["", " ", "\t", "1", "-2.5", "007", "1.0e+300", "Inf", ",", ";", "|", '"', "'", "\r", "\n", "\r\n", "\0", "é😀",
                  "X'41'", "CAST(X'41' AS TEXT)", "\\N", "c0", "=1"]

        def number():
            real = struct.unpack("d", rng.randbytes(8))[0]
            return rng.choice([None if math.isnan(real) else real, rng.random(), rng.randrange(-2 ** 63, 2 ** 63), rng.randrange(9),
                               rng.choice([math.inf, -math.inf, 5e-324, 0.1 + 0.2, 2.0 ** 53, 2.0 ** 55, 1e15, 2.0, -2 ** 63])])

        def value(declared):
            text = "".join(rng.choices(pieces, k=rng.choice([1, 1, 3])))
            numeric = declared in ("INTEGER", "REAL", "NUMERIC")
            return rng.choice([None, number(), *([number()] if numeric else [text, text, text.encode(), rng.randbytes(3)])])

        for i in range(12):
            self.fresh()
            types = rng.choices(["INTEGER", "REAL", "NUMERIC", "TEXT", "TEXT", "BLOB", "DATE", ""], k=i % 4 + 1)
            names = [f"c{j}" for j in range(len(types))]
            columns = [f"{name} {declared}" for name, declared in zip(names, types)]
            client = self.client(1)
            client.sql(f"CREATE TABLE a({','.join(columns)})")
            client.sql(f"CREATE TABLE b({','.join(reversed(columns))})")
            client.many(f"INSERT INTO a VALUES ({','.join('?' * len(types))})",
                        [(None,) * len(types), *(tuple(map(value, types)) for _ in range(60)), (None,) * len(types)])
            if types[0] in ("TEXT", "BLOB", ""):
                client.sql("INSERT INTO a(c0) VALUES (CAST(x'41ff' AS TEXT))")
            before = ".nullvalue '\\N'\n" * (i % 3 == 2)
            self.feed(f"{before}.import {self.file('a.csv', self.feed(before + 'SELECT * FROM a', '-o', 'csv').stdout)} b")
            query = "SELECT " + ",".join(f"typeof({name}), {name}" for name in names) + " FROM "
            self.assertEqual(self.rows(query + "b"), self.rows(query + "a"), types)

    def test_a_text_may_have_thousands_of_nuls(self):
        self.feed("CREATE TABLE a(x TEXT); CREATE TABLE b(x TEXT);"
                  f"INSERT INTO a VALUES (CAST(X'{'00' * 3000 + 'c3a900' * 3000}' AS TEXT)), (char(0));")
        self.feed(f".import {self.file('a.csv', self.feed('SELECT * FROM a', '-o', 'csv').stdout)} b")
        self.assertEqual(self.rows("SELECT hex(x) FROM b"), self.rows("SELECT hex(x) FROM a"))

    def test_a_nul_survives_in_a_database_of_utf16(self):
        self.database = f"{self.files.name}-utf16"
        in_shell(self.files / "16.db", "PRAGMA encoding = 'UTF-16le'; CREATE TABLE a(x TEXT); CREATE TABLE b(x TEXT);")
        self.assertEqual(self.cluster.cli("import", str(self.files / "16.db"), self.database).returncode, OK)
        self.feed("INSERT INTO a VALUES ('é' || char(0) || 'b')")
        self.feed(f".import {self.file('a.csv', self.feed('SELECT * FROM a', '-o', 'csv').stdout)} b")
        self.assertEqual(self.rows("SELECT hex(x) FROM b"), [(b"E90000006200",)])


class TestExport(ScriptTest):
    def test_modes_are_those_of_the_shell(self):
        query = "SELECT 1 AS n, 'été' AS longer, NULL AS z UNION ALL SELECT 2345.5, 'a,b', ''; SELECT 1 WHERE 0;"
        script = "".join(f"{command}\n{query}\n" for command in (
            ".mode line", ".mode box", ".mode tabs", ".mode list", ".headers on", ".nullvalue '\\N'",
            '.separator ; "\\041\\n"', ".mode box", ".mode line"))
        self.assertEqual(self.feed(script).stdout.decode(), in_shell(":memory:", script).stdout.decode())
        self.assertEqual(self.feed(".headers off\n.separator ;\nSELECT 'a;', 'b,';", "-o", "csv").stdout, b'"a;";b,\r\n')
        self.assertIn(self.database, self.run_sql(".databases").split())

    def test_no_text_becomes_a_formula(self):
        query = "SELECT '=1+1' AS \"@a\", -1 AS b, ' -2' AS c, 'x;=1' AS d, NULL AS e"
        self.assertEqual(self.feed(query, "-o", "spreadsheet").stdout.decode(),
                         '\ufeff"\'@a","b","c","d","e"\r\n"\'=1+1",-1,"\' -2","x;=1",\r\n')
        self.assertEqual(self.feed(query, "-o", "csv").stdout, b"@a,b,c,d,e\r\n=1+1,-1, -2,x;=1,\r\n")

    def test_a_result_beyond_one_answer(self):
        txid = self.ask(1, {"sql": FILL})[1]["commit"].split(":")[0]
        reader = {"FLOTILLA_TOKEN": self.token("read")}
        self.assertTrue(self.feed("", "SELECT * FROM t", "-o", "csv", env=reader).stdout == FILLED)
        self.assertEqual(len(json.loads(self.feed("SELECT * FROM t LIMIT 2500", "-o", "json").stdout)), 2500)
        self.assertEqual({len(line) for line in self.feed("SELECT * FROM t LIMIT 2500").stdout.splitlines()[1:]}, {1006})
        self.assertTrue(self.feed("", "SELECT * FROM t; DELETE FROM t", "-o", "csv").stdout == FILLED)
        self.assertEqual(self.ids(), [])
        self.assertTrue(self.feed("SELECT * FROM t", "--at", txid, "-o", "csv").stdout == FILLED)
        self.assertIn(b"past moment is read-only", self.feed("BEGIN;\n.tables\nDELETE FROM t;", "--at", txid, code=REFUSED).stderr)

    def test_a_slow_reader_gets_one_snapshot_and_a_cut_result_is_an_error(self):
        self.feed(FILL)
        relay, slow, cut = self.relay(), self.pipe(), self.pipe()
        first = self.answer(slow, ".mode csv\nSELECT * FROM t;\n").encode()
        self.answer(cut, ".mode csv\nSELECT * FROM t;\n")
        self.feed("DELETE FROM t")
        wait_for("a sign of life", lambda: any(body.get("pending") == "hold" for body in relay.bodies), 20)
        self.assertTrue(first + slow.communicate(b"", 3 * LIMIT)[0] == FILLED)
        self.end_streams()
        self.assertIn(b"connection is lost", cut.communicate(b"", LIMIT)[1])
        self.assertEqual((slow.returncode, cut.returncode), (0, REFUSED))


if __name__ == "__main__":
    harness.main()
