#!/usr/bin/python3
"""A name means the same database in every command, function and hint, even beside a similar one."""
import re
import subprocess
import urllib.parse

import directories
import harness
from harness import wait_for
from test_any_name import Files, listed, make_plain, read


def route(name, rest=""):
    return f"/_db/{urllib.parse.quote(name, safe='')}{rest}"


class TestSimilarNames(Files, harness.ClusterTest):
    nodes = 1
    env = {"FLOTILLA_SNAPSHOT_BYTES": "1M"}

    def setUp(self):
        super().setUp()
        self.node = self.cluster[1]

    def fill(self, *files):
        """The first has the row 0, the second 1, … Each is then at transaction 2."""
        for x, file in enumerate(files):
            self.make(self.node, file, x)

    def rows(self, *files):
        return [read(self.node.dir / file) for file in files]

    def assert_position(self, file):
        c = self.open(self.node, file)
        c.sql("SELECT flotilla_wait(2)")
        d, = listed(self.node, name=f"./{file}")
        self.assertEqual(c.one("SELECT flotilla_position()"), f"{d['txid']}:{d['checksum']}", file)

    def wait_in_history(self, file):
        wait_for(f"{file} in the history",
                 lambda: self.node.http(route(f"./{file}", "/history?at=2"))[0] == 200)

    def paste(self, command):
        done = subprocess.run(f"{command} --yes", shell=True, cwd="/", text=True, capture_output=True,
                              env=harness.child_environment(), timeout=60)
        self.assertEqual(done.returncode, 0, f"{command}: {done.stderr}")

    def test_the_position_is_that_of_the_open_file(self):
        for first, second in ("db.sqlite3", "db.sqlite3.db"), ("p.db", "p"), ("q.db.db", "q.db"):
            self.make(self.node, first, 1)
            self.assert_position(first)
            self.assertEqual(self.open(self.node, second).one("SELECT flotilla_position()"),
                             "0:0000000000000000")
            self.make(self.node, second, 2)
            self.assert_position(first)
            self.assert_position(second)

    def test_a_drop_is_remembered_without_history_or_log(self):
        self.fill("twin", "twin.db", "log[1].x", "log1.x")
        self.assertEqual(self.node.http(route("twin"), "DELETE")[0], 200)
        self.cli("drop", "log[1].x", "--yes")
        directories.compact(self.node)
        self.node.kill()
        self.node.start(env={"FLOTILLA_HISTORY": "0"})
        self.assertEqual(self.node.http(route("twin"), "DELETE")[0], 404)
        self.assertRaisesRegex(harness.SqlError, "dropped already", self.client(1, "pad").sql, "SELECT flotilla_drop('twin')")
        for typed in "twin", "log[1].x":
            self.assertIn("dropped already", self.cli("drop", typed, "--yes", code=1))
        self.assertEqual(self.rows("twin", "twin.db", "log1.x"), [[0], None, [3]])
        self.cli("drop", "./twin", "--yes")
        self.assertIn("event=database_removed db=./twin\n", self.node.log())
        self.node.kill()

    def test_a_repeated_drop_leaves_the_other_database_of_that_name(self):
        self.fill("orders.db")
        c = self.open(self.node, "orders.db")
        for name in "data", "d.sqlite3", "d.db":
            files = name, f"{name}.db"
            self.fill(*files)
            self.cli("drop", name, "--yes")
            self.assertIn("dropped already", self.cli("drop", name, "--yes", code=1))

            exact = f"./{name}.db"
            self.cli("drop", exact, "--yes", code=1)
            self.assertEqual(self.node.http(route(exact), "DELETE")[0], 404)
            self.assertRaisesRegex(harness.SqlError, "no such", c.sql, "SELECT flotilla_drop(?)", exact)
            self.assertEqual(self.rows(*files), [[0], None])
            self.cli("drop", f"./{name}", "--yes")

    def test_functions_take_the_longest_name_and_cut_none_short(self):
        file = "l" * 200
        self.fill("long.db", file)
        c = self.open(self.node, "long.db")
        self.wait_in_history(file)
        self.assertEqual(read(c.one("SELECT flotilla_at(2, ?)", f"./{file}")), [1])
        self.assertRaises(harness.SqlError, c.sql, "SELECT flotilla_drop('long' || char(0) || 'er')")
        c.sql("SELECT flotilla_drop(?)", f"./{file}")
        self.assertEqual(self.rows("long.db", file), [[0], None])

    def test_a_name_does_not_turn_into_a_pattern(self):
        for name, other in ("t/shop[1].db", "t/shop1.db"), ("who?", "whom.db"), ("s/*", "s/x"):
            self.fill(name, other)
            self.wait_in_history(name)
            self.cli("drop", name, "--yes")
            self.cli("drop", f"./{name}", "--yes", code=1)
            self.assertIn("dropped already", self.cli("drop", name, "--yes", code=1))
            self.assertEqual(self.rows(name, other), [None, [1]])
            self.assertIn("1 of 1", self.cli("drop", name, "--match", "--yes"))
            self.fill(name)
            self.assertIn("was removed", self.cli("drop", name, "--yes"))

    def test_a_dropped_database_keeps_its_name(self):
        self.fill("past.db")
        c = self.open(self.node, "past.db")
        for name, file in (("h.sqlite3", "h.sqlite3"), ("h.v2", "h.v2.db"), ("bare", "bare"),
                           ("h.db", "h.db"), ("i.db", "i.db.db"), ("h h", "h h.db")):
            with self.subTest(file):
                self.make(self.node, file, 77)
                self.wait_in_history(file)
                self.cli("drop", name, "--yes")
                self.cli("history", name)
                self.assertIn("77", self.cli("sql", name, "--at", "2", "SELECT x FROM t"))
                self.assertEqual(read(c.one("SELECT flotilla_at(2, ?)", name)), [77])
                self.cli("restore", name, "--at", "2")
                self.everywhere(file, [77])

    def test_a_dropped_database_is_not_restored_from_or_over_a_similar_one(self):
        self.fill("r", "r.db")
        self.wait_in_history("r.db")
        self.cli("drop", "./r.db", "--yes")
        self.assertIn("./r.db or ./r", self.cli("restore", "r", "--at", "2", "--yes", code=1))
        self.cli("restore", "./r.db", "--at", "2")
        self.assertEqual(self.rows("r", "r.db"), [[0], [1]])

    def test_a_file_is_imported_into_the_database_that_was_named(self):
        make_plain(self.cluster.base / "source", 5)
        self.fill("m.db", "m.db.db")
        self.cli("restore", "source", "m.db", "--yes")
        self.make(self.node, "n.db", "zeroblob(50000)")
        self.assertIn("./n ", self.cli("import", "source", "./n"))
        self.assertEqual(self.rows("m.db", "m.db.db", "n"), [[5], [1], [5]])

    def test_printed_commands_can_be_pasted(self):
        self.fill("u.db")
        for file in "u", "u.db.db", "-u", "it's \"$HOME\" [u]*.db":
            self.fill(file)
            self.wait_in_history(file)
            self.open(self.node, file).sql("UPDATE t SET x = 9")
            restore = "restore", f"./{file}", "--dir", self.node.dir, "--yes", "--at", "2"
            self.paste(re.search("To undo that: (.*)", self.cli(*restore))[1])
            self.assertEqual(self.rows(file, "u.db"), [[9], [0]])


if __name__ == "__main__":
    harness.main()
