#!/usr/bin/python3
"""A token reads nothing that was erased before it was made, unless it has access to the history."""
import contextlib
import json
import random
import shutil
import sqlite3

import harness
import suite
import test_rewind
import test_tokens
from harness import wait_for


class ErasedTest(test_tokens.TokenTest):
    def fetch(self, token, rest, sql=None, node=1, **more):
        """The status and the very bytes."""
        with self.connect(node) as c:
            c.request("POST" if sql else "GET", f"/_db/{self.database}/{rest}", sql and json.dumps({"sql": sql, **more}),
                      {"Authorization": f"Bearer {token}", "X-Forwarded-For": "192.0.2.1"})
            reply = c.getresponse()
            return reply.status, reply.read()

    def known_token(self, role, *more):
        token = self.cli("token", role, "test", *more).strip()
        for node in self.cluster.running():
            wait_for("the token", lambda node=node: self.fetch(token, "history", node=node.id)[0] == 200, 30)
        return token

    def erase(self):
        """Transaction 3 writes the row, and 4 deletes it."""
        c = self.client(1)
        for sql in "PRAGMA secure_delete = OFF", "CREATE TABLE t(x)", "INSERT INTO t VALUES ('ERASED')", "DELETE FROM t":
            c.sql(sql)
        return c

    def assert_refused(self, answer):
        self.assertEqual(answer[0], 403, answer)
        self.assertRegex(answer[1].decode(), "(?s)before_token.*transaction 4 or later.*--with-history")


class TestPast(ErasedTest):
    nodes = 2

    def test_every_way_into_the_past_begins_where_the_token_was_made(self):
        def ways(txid):
            return [(f"changes?from={txid}&to=now",), (f"changes?snapshot&from={txid}&to=now",), (f"backup?at={txid}",),
                    (f"sql?at={txid}", "SELECT * FROM t"), ("sql", f"SELECT * FROM flotilla_changes({txid})")]

        c = self.erase()
        late, full = self.known_token("read"), self.known_token("read", "--with-history")
        for more_writes in False, True:
            for way in ways(3):
                self.assertIn(b"ERASED", self.fetch(full, *way)[1], way)  # its stream is now there to be shared
                self.assert_refused(self.fetch(late, *way))
            for way in ways(4):
                status, body = self.fetch(late, *way, node=1 + more_writes)
                self.assertEqual((status, b"ERASED" in body), (200, False), (way, body[:300]))
            c.sql("INSERT INTO t VALUES ('later')")
            c.sql("DELETE FROM t")
        self.assertIn(b"later", self.fetch(late, "sql?at=5", "SELECT * FROM t")[1])
        event = json.loads(self.fetch(full, "changes?from=2&to=3")[1])
        self.assert_refused(self.fetch(late, f"changes?from={event['cursor']}"))
        self.assert_refused(self.fetch(late, f"sql?at={event['time']}", "SELECT 1"))
        self.assertEqual([self.fetch(token, "pages")[0] for token in (late, full)], [403, 200])

        self.assertRegex(self.cli("history", self.database, "--table", "t", token=late), r"(?m)^5 .*1 created")
        self.assertIn("--with-history", self.cli("changes", self.database, "--from", "3", token=late, code=1))

    def test_a_stream_has_the_same_bound_through_another_node(self):
        self.erase()
        late = self.known_token("write")
        for txid, status in (3, 403), (4, 200):
            baton = json.loads(self.fetch(late, "sql", "BEGIN", baton=None)[1])["baton"]
            answer = self.fetch(late, "sql", f"SELECT * FROM flotilla_changes({txid})", 2, baton=baton, close=True)
            self.assertEqual(answer[0], status, answer)

    def test_the_statements_of_earlier_callers_are_not_shown(self):
        self.erase()
        self.assertIn(b"no such table", self.fetch(self.known_token("write"), "sql", "SELECT sql FROM sqlite_stmt")[1])


class TestGap(ErasedTest):
    nodes = 2

    def test_a_node_that_lacks_that_part_of_the_history_asks_another(self):
        c = self.erase()
        late, folder = self.known_token("read"), test_rewind.track(self.cluster[2], self.database)
        c.sql("INSERT INTO t VALUES ('later')")
        self.assertEqual(self.fetch(late, "sql?at=5", "SELECT 1", 2)[0], 200)
        (folder.parent.parent / "mend.part").mkdir()  # so that it cannot fetch what it loses
        shutil.move(folder.parent, self.cluster.base / "lost")
        wait_for("a new copy", lambda: self.fetch(late, "history", node=2) and list(folder.glob("*.ltx")), 60)
        self.assertIn(b"later", self.fetch(late, "changes?from=4&to=now", node=2)[1])
        self.assert_refused(self.fetch(late, "changes?from=3&to=now", node=2))


class TestFreeSpace(ErasedTest):
    nodes = 1

    def make_file(self, path, page_size, vacuum):
        """Returns the bytes that the deleted rowids end with."""
        rng = random.Random(suite.SEED)
        with contextlib.closing(sqlite3.connect(path)) as c:
            c.create_collation("own", lambda a, b: (a < b) - (a > b))
            c.executescript(f"""PRAGMA page_size = {page_size}; PRAGMA auto_vacuum = {vacuum};
                PRAGMA secure_delete = OFF; PRAGMA user_version = 7;
                CREATE TABLE t(x); CREATE INDEX i ON t(x COLLATE own); CREATE TABLE w(x PRIMARY KEY) WITHOUT ROWID;
                CREATE TABLE numbers(x); CREATE TABLE {'long' * 200}(x UNIQUE); CREATE TABLE gone(ERASED)""")
            for word in "ERASED", "kept":
                for i in range(600):
                    text = f"{rng.choice([word, 'kept'])}{word[0]}{i}" * rng.choice([1, 1, 9, 200, 1500])
                    for table in "t", "w", rng.choice(["t", "gone"]):
                        c.execute(f"INSERT INTO {table} VALUES (?)", (text,))
                    if word == "kept" and i == 0:
                        c.executescript("DELETE FROM t WHERE x GLOB 'E*'; DELETE FROM w WHERE x GLOB 'E*';"
                                        "DELETE FROM gone")
            rowids = [(i << 21) + rng.choice([0, 0x15555]) for i in range(-2000, 2000)]
            c.executemany("INSERT INTO numbers(rowid, x) VALUES (?, zeroblob(60))", zip(rowids))
            c.executescript("DELETE FROM numbers WHERE rowid & 1; DROP TABLE gone")
        return b"\x85\xaa\x55"

    def read(self, path, change=""):
        with contextlib.closing(sqlite3.connect(path)) as c:
            c.create_collation("own", lambda a, b: (a < b) - (a > b))
            c.executescript(change)
            return [c.execute(sql).fetchall() for sql in (
                "PRAGMA integrity_check", "PRAGMA user_version", "SELECT * FROM sqlite_schema", "SELECT rowid, x FROM t",
                "SELECT * FROM w", "SELECT rowid FROM numbers a WHERE (SELECT 1 FROM numbers WHERE rowid = a.rowid)")]

    def test_a_backup_has_all_rows_and_nothing_that_was_deleted(self):
        name = self.database
        change = """INSERT INTO numbers(rowid, x) SELECT rowid + 1, x FROM numbers; DELETE FROM numbers WHERE rowid % 3;
                    INSERT INTO t SELECT x FROM w; DELETE FROM w; PRAGMA incremental_vacuum"""
        for page_size, vacuum in (512, "INCREMENTAL"), (4096, "NONE"), (65536, "FULL"):
            self.database = f"{name}-{page_size}"
            original, copy = self.cluster.base / f"{page_size}.db", self.cluster.base / "copy.db"
            traces = b"ERASED", self.make_file(original, page_size, vacuum)
            wanted = self.read(original)
            self.assertEqual(wanted[0], [("ok",)])
            self.cli("import", str(original), self.database, "--no-check")
            late, full = self.known_token("read"), self.known_token("read", "--with-history")
            for rest in "backup", "backup?at=now":
                raw, (status, wiped) = self.fetch(full, rest)[1], self.fetch(late, rest)
                self.assertEqual(status, 200, wiped[:300])
                self.assertEqual([(trace in raw, trace in wiped) for trace in traces], [(True, False)] * 2, page_size)
                copy.write_bytes(wiped)
                self.assertTrue(self.read(copy) == wanted, (page_size, rest))
            self.assertTrue(self.read(copy, change) == self.read(original, change), page_size)


if __name__ == "__main__":
    harness.main()
