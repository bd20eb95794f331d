#!/usr/bin/python3
"""`flotilla verify --integrity` finds replicas that are identically wrong, and never says "ok" of
what it could not check."""
import contextlib
import json
import os
import sqlite3
from unittest import mock

import harness

OK, DAMAGED, USAGE, UNREACHABLE, UNDECIDED = range(5)
ROWS = "CREATE TABLE t(a, b); CREATE INDEX i ON t(a); INSERT INTO t VALUES (1, 2), (3, 4);"
# Only a comparison of the index with its table finds this; quick_check does not.
WRONG_INDEX = """PRAGMA writable_schema = ON;
    UPDATE sqlite_schema SET sql = 'CREATE INDEX i ON t(b)' WHERE name = 'i';"""


class TestIntegrity(harness.ClusterTest):
    def make(self, script, spoil=lambda content: content):
        """Import what an application with a collation and a function of its own has made."""
        self.database += "x"
        path = self.cluster.base / self.database
        with contextlib.closing(sqlite3.connect(path)) as c:
            c.create_collation("mine", lambda a, b: (a < b) - (a > b))
            c.create_function("twice", 1, lambda x: 2 * x, deterministic=True)
            c.executescript(script)
        path.write_bytes(spoil(path.read_bytes()))
        done = self.cluster.cli("import", "--no-check", path, self.database)
        self.assertEqual(done.returncode, OK, done.stderr)
        self.cluster.wait_converged(self.database)

    def verify(self, code, *options):
        """By addresses alone, as from another machine."""
        nodes = ",".join(f"127.0.0.1:{n.http_port}" for n in self.cluster)
        done = self.cluster.cli("verify", "--nodes", nodes, *options)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done

    def expect(self, code, results, message=""):
        options = "--integrity", "--database", self.database
        replicas = json.loads(self.verify(code, *options, "-o", "json").stdout)["integrity"]
        self.assertEqual([r["result"] for r in replicas], results)
        self.assertIn(message, "\n".join(replicas[-1]["messages"]))
        self.assertRegex(self.verify(code, *options).stdout, f"{results[-1]} .*{message}")

    def test_sound_replicas_pass_and_no_copy_is_left(self):
        self.make(f"""PRAGMA page_size = 1024; {ROWS} INSERT INTO t VALUES (5, zeroblob(20000000));
            CREATE VIRTUAL TABLE "a ""b" USING fts5(x)""")
        folder = self.cluster.base / "temporary"
        with mock.patch.dict(os.environ, TMPDIR=str(folder)):
            self.assertIn("set TMPDIR", self.verify(UNDECIDED, "--integrity").stderr)
            folder.mkdir()
            self.expect(OK, ["ok"] * 3)
        self.assertEqual(os.listdir(folder), [])

    def test_an_empty_database_passes_and_an_unknown_one_does_not(self):
        self.verify(USAGE, "--integrity", "--database", self.database)
        self.cluster.cli("create", self.database)
        self.expect(OK, ["ok"] * 3)

    def test_identical_damage_is_found(self):
        self.make(ROWS + WRONG_INDEX)
        self.verify(OK, "--pages", "--database", self.database)
        self.expect(DAMAGED, ["damaged"] * 3, "missing from index i")
        self.assertRegex(self.verify(DAMAGED, "--integrity").stdout, f"{self.database} .* damaged")
        self.make(ROWS, lambda content: content[:4096] + b"\xff" * 4096 + content[8192:])
        self.expect(DAMAGED, ["damaged"] * 3)
        self.make("""CREATE TABLE t(a CHECK (a > 0)); PRAGMA ignore_check_constraints = ON;
            INSERT INTO t VALUES (0)""")
        self.expect(DAMAGED, ["damaged"] * 3, "CHECK constraint")

    def test_what_only_the_application_can_check_is_named_and_hides_no_other_damage(self):
        row = "INSERT INTO u VALUES ('a'), ('b');"
        for script, missing in (
                (f"CREATE TABLE u(x COLLATE mine UNIQUE); {row}", "mine"),
                (f"CREATE TABLE u(x COLLATE mine PRIMARY KEY) WITHOUT ROWID; {row}", "mine"),
                (f"CREATE TABLE u(x); CREATE INDEX k ON u(twice(x)); {row}", "twice"),
                (f"CREATE TABLE u(x CHECK (twice(x) <> '')); {row}", "twice"),
                ("""PRAGMA writable_schema = ON; INSERT INTO sqlite_schema VALUES
                    ('table', 'u', 'u', 0, 'CREATE VIRTUAL TABLE u USING vectors(x)');""", "vectors")):
            with self.subTest(script):
                self.make(ROWS + script)
                self.expect(UNDECIDED, ["incomplete"] * 3, missing)
                self.make(ROWS + script + WRONG_INDEX)
                self.expect(DAMAGED, ["damaged"] * 3, "missing from index i")

    def test_without_one_node_the_others_are_checked(self):
        self.make(ROWS)
        self.cluster.make_follow(self.cluster[3])
        self.cluster[3].kill()
        self.expect(UNREACHABLE, ["ok", "ok", "unchecked"], "no usable answer")


if __name__ == "__main__":
    harness.main()
