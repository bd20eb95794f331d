#!/usr/bin/python3
"""What `.dump` writes, `flotilla sql` and the sqlite3 shell read back exactly, from each encoding into each.

TEST_ROUNDS sets the number of random databases for each encoding."""
import contextlib
import math
import os
import random
import sqlite3
import struct

import harness
import suite
from test_scripts import ScriptTest, in_shell
from test_sql import REFUSED

ROUNDS = int(os.environ.get("TEST_ROUNDS", "1"))
ENCODINGS = ["UTF-8", "UTF-16le", "UTF-16be"]
PIECES = ["a", "word ", "é", "€", "😀", "'", '"', ";", "\r", "\n", "\r\n", "\r\r\n", "\0", "\\", "\\r", "\\b", "\t", "\x1a",
          "\ufeff", "\ufffe", "\uffff", "--", "/*", "\n.quit\n", " VALUES(1.10,Inf)", "12", "\nCOMMIT;\n"]
NAMES = ["a", "b c", "it's", 'q"q', "é€", "select", "x;y", "@", "%s", "l\nf", "c\rr", "rowid", "OID"]
REALS = [0.0, -0.0, 0.1, 1e22, 1e23, 5e-324, 2.2250738585072014e-308, 1.7976931348623157e308, math.inf, -math.inf]
INTEGERS = [0, 1, -1, 2**53, -2**53 - 1, 2**63 - 1, -2**63]


# ---- Fixture ------------------------------------------------------------------


def quoted(name):
    return '"' + name.replace('"', '""') + '"'


def random_text(rng, encoding, is_valid):
    """As SQL. SQLite would mend some texts that are bound."""
    text = "".join(rng.choices(PIECES, k=rng.randrange(6))).encode(encoding)
    if not is_valid:
        text += rng.choice([b"\xff", b"\xc3", b"\xed\xa0\x80", b"\xc0\x80"] if encoding == "UTF-8" else
                           [c.encode(encoding, "surrogatepass") for c in ("\ud800", "\ud800a", "\udc00\ud800")])
    return f"CAST(X'{text.hex()}' AS TEXT)"


def add_table(db, rng, name, text):
    columns = [quoted(c) for c in rng.sample(NAMES, rng.randint(1, 4))]
    key, end = rng.choice([("", ""), ("", ""), ("id INTEGER PRIMARY KEY,", ""), ("id INTEGER PRIMARY KEY DESC,", ""),
                           ("id INTEGER PRIMARY KEY AUTOINCREMENT,", ""), ("id TEXT PRIMARY KEY,", ""),
                           ("id PRIMARY KEY,", " WITHOUT ROWID")])
    parts = [f"{c} {rng.choice(['', '', 'TEXT', 'REAL', 'INTEGER', 'NUMERIC', 'BLOB'])}" for c in columns]
    parts.insert(rng.randint(0, len(parts)), f"g AS (typeof({columns[0]})) {rng.choice(['STORED', 'VIRTUAL'])}")
    parts.append("d DEFAULT 'x\r\ny'")
    db.execute(f"CREATE TABLE {quoted(name)}({key}" + rng.choice([", ", ",\n", ",\r\n"]).join(parts) + f"){end}")
    ids = {rng.choice([rng.randrange(-5, 40)] * 9 + [rng.choice(INTEGERS)]) for _ in range(rng.randrange(60))}
    for n in sorted(ids):
        values = [rng.choice([None, rng.choice(INTEGERS), rng.choice(REALS), struct.unpack("d", rng.randbytes(8))[0],
                              rng.random(), rng.randbytes(rng.randrange(4))]) for _ in columns]
        places = [rng.choice([f"?{i + 1}", f"iif(1, {text()}, ?{i + 1})"]) for i in range(len(columns))]
        db.execute(f"INSERT INTO {quoted(name)}({'id' if key else '_rowid_'}, {', '.join(columns)}) "
                   f"VALUES ({n}, {', '.join(places)})", values)
    db.execute(f"DELETE FROM {quoted(name)} WHERE {'id' if key else '_rowid_'} = 39")
    db.execute(rng.choice([
        f"CREATE INDEX {quoted('i' + name)} ON {quoted(name)}({columns[0]}) WHERE g <> 'null' -- a comment",
        f"CREATE VIEW {quoted('v' + name)} AS SELECT * FROM {quoted(name)} /* a comment",
        f"CREATE TRIGGER {quoted('r' + name)} AFTER INSERT ON {quoted(name)} BEGIN\r\nDELETE FROM post; END"]))


def make_random(path, rng, encoding, is_valid):
    def text():
        return random_text(rng, encoding, is_valid or rng.random() < 0.7)

    with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as db:
        db.executescript(f"""PRAGMA encoding = '{encoding}'; PRAGMA synchronous = OFF; BEGIN;
            PRAGMA user_version = {rng.randrange(-2**31, 2**31)}; PRAGMA application_id = {rng.randrange(-2**31, 2**31)};
            CREATE TABLE post(body); CREATE VIRTUAL TABLE outside USING fts5(body, content = post);
            CREATE VIRTUAL TABLE inside USING {rng.choice(['fts3', 'fts4', 'fts5'])}(body);
            CREATE VIRTUAL TABLE box USING rtree(id, low, high, +note);
            CREATE TABLE odd AS SELECT {random_text(rng, encoding, is_valid)} AS x;""")
        for n in rng.sample(range(1, 20), 12):
            db.execute(f"INSERT INTO post(rowid, body) VALUES ({n}, {text()})")
            db.execute(f"INSERT INTO box VALUES ({n}, ?, ?, {text()})", sorted([rng.random(), rng.random()]))
        db.execute("INSERT INTO outside(outside) VALUES ('rebuild')")
        db.execute("INSERT INTO inside SELECT 'w ' || body FROM post")  # in UTF-16, FTS4 misreads a leading U+FEFF
        for name in rng.sample(NAMES, 8):
            add_table(db, rng, name, text)
        db.commit()
        db.executescript(rng.choice(["", "ANALYZE;"]) + rng.choice(["", "VACUUM;"]))


def exact_content(path):
    """The same in each encoding: texts as code points, reals as bits. A dump has to close a last comment."""
    with contextlib.closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as db:
        (encoding,), = db.execute("PRAGMA encoding")
        found = {"header": db.execute("SELECT * FROM pragma_user_version, pragma_application_id").fetchall(),
                 "schema": sorted(db.execute("SELECT name, type, rtrim(sql, '\n*/') FROM sqlite_schema"))}

        def exact(v):
            if isinstance(v, str):
                return bytes.fromhex(v).decode(encoding, "surrogateescape" if encoding == "UTF-8" else "surrogatepass")
            return ("real", v.hex()) if isinstance(v, float) else v

        for name, no_rowid in db.execute("SELECT name, wr OR name GLOB 'sqlite_*' FROM pragma_table_list "
                                         "WHERE type IN ('table', 'shadow') AND name NOT GLOB 'sqlite_*schema'").fetchall():
            columns = [quoted(c) for c, in db.execute("SELECT name FROM pragma_table_xinfo(?)", (name,))]
            values = ", ".join(f"iif(typeof({c}) = 'text', hex({c}), {c})" for c in columns + ["_rowid_"] * (not no_rowid))
            found[name] = sorted(ascii([*map(exact, row)]) for row in db.execute(f"SELECT {values} FROM {quoted(name)}"))
        return found


# ---- Tests --------------------------------------------------------------------


class TestRoundTrip(ScriptTest):
    maxDiff = 4000

    def use(self, path):
        """A database with that file's pages from now on."""
        self.database = f"{self.files.name}-{path.stem}"
        done = self.cluster.cli("import", str(path), self.database, *self.where)
        self.assertEqual(done.returncode, 0, done.stderr)

    def empty(self, name, encoding):
        path = self.files / f"{name}.db"
        in_shell(path, f"PRAGMA encoding = '{encoding}'; CREATE TABLE t(x); DROP TABLE t")
        return path

    def assert_exact(self, path, wanted):
        found = exact_content(path)
        self.assertEqual(sorted(found), sorted(wanted))
        for name in wanted:
            self.assertEqual(found[name], wanted[name], name)

    def round_trip(self, rng, name, source, is_valid):
        path = self.files / f"{name}.db"
        make_random(path, rng, source, is_valid)
        wanted = exact_content(path)
        self.use(path)
        dump = self.feed(".dump").stdout
        for target in ENCODINGS:
            copy = self.empty(f"{name}-{target}", target)
            self.use(copy)
            if is_valid or (source == "UTF-8") == (target == "UTF-8"):
                self.feed(rng.choice([dump, dump.replace(b"\n", b"\r\n")]))
                self.assert_exact(self.cluster[1].db(self.database), wanted)
                self.assertEqual(in_shell(copy, dump).stderr, b"")
                self.assert_exact(copy, wanted)
            else:
                self.assertIn(f"needs a {source.upper()} database".encode(), self.feed(dump, code=REFUSED).stderr)
                self.assertEqual(self.rows("SELECT name FROM sqlite_schema"), [])

    def test_random_databases(self):
        rng = random.Random(suite.SEED)
        for i in range(ROUNDS):
            for source in ENCODINGS:
                self.round_trip(rng, f"valid{i}-{source}", source, True)

    def test_invalid_unicode_is_kept_or_refused(self):
        rng = random.Random(suite.SEED)
        for i in range(ROUNDS):
            for source in ENCODINGS:
                self.round_trip(rng, f"invalid{i}-{source}", source, False)


if __name__ == "__main__":
    harness.main()
