#!/usr/bin/python3
"""Files into `flotilla sql` and out of it. However a sheet was saved, it gives the rows of a clean
file, or a message that names the cause. The sqlite3 shell is the oracle for the modes."""
import csv
import io
import itertools
import json

import harness
from harness import wait_for
from test_prompt import LIMIT
from test_scripts import ScriptTest, in_shell
from test_sql import REFUSED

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
        self.assertIn(b"found 3", self.feed(f"CREATE TABLE n(a, b);\n.import --skip 1 {path} n", code=REFUSED).stderr)

    def test_a_doubt_is_mentioned(self):
        for data, before, rows, said in (
                (saved([*SHEET, [""] * 3]), "", SHEET, "1 blank row was left out"),
                ("x;1,5\n", "CREATE TABLE n(a, b);", [["a", "b"], ["x;1", "5"]], "semicolons would fit"),
                ("a\tb,c,d\n", "", [["a\tb", "c", "d"]], "tabs would fit"),
                ("tags\na;b\nc;d\n", "", [["tags"], ["a;b"], ["c;d"]], "one column"),
                (",May\na,b\n", "", [["?", "May"], ["a", "b"]], "--skip 1"),
                ("A,B\n", "CREATE TABLE n(a, b);", [["a", "b"], ["A", "B"]], "--skip 1")):
            got = self.imported(data, before=before)
            self.assertEqual(got[0], rows)
            self.assertIn(said, got[1])

    def test_as_in_the_shell(self):
        for before, data in ((".separator ;", "a,b;c\n1,2;3\n"), (".mode tabs", "a,b\tc\n1,2\t\n"),
                             ('.separator "\\t" !', "a\tb!1\t2\n!"), (".mode csv\n.nullvalue N", "a,b\nN,\n"),
                             (".mode csv", "a,,A,,b\n1,2,3,4,5\n"), (".mode csv", "a,a,a_2,a_1\n1,2,3,4\n"),
                             (".mode csv", "note\nplain\na;b\n"), ("CREATE TABLE n(a);\n.mode csv", "a;b\nc;d\n")):
            script = f"BEGIN;\n{before}\n.import {self.file('a.csv', data)} n\n.mode json\nSELECT * FROM n;\nROLLBACK;"
            self.assertEqual(json.loads(self.feed(script).stdout), json.loads(in_shell(":memory:", script).stdout))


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
