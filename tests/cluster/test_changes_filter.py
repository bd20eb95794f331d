#!/usr/bin/python3
"""The stream of changes through migrations, with a filter, and when it is cut."""
import json
import signal
import socket

import consumer
import harness
from harness import SLOWNESS

ROW = {"id": 1, "name": "shop", "email": "shop@example.org", "city": "Oslo"}


class TestStream(harness.ClusterTest):
    nodes = 1
    env = harness.PATIENT

    def setUp(self):
        super().setUp()
        self.c = self.client(1, timeout=30.0)
        self.start = self.write("CREATE TABLE t(id INTEGER PRIMARY KEY, name TEXT, email TEXT, city TEXT);"
                                f"CREATE TABLE other(x); INSERT INTO t VALUES {tuple(ROW.values())}")

    def write(self, script):
        for sql in script.split(";"):
            self.c.sql(sql)
        return self.c.one("SELECT CAST(flotilla_last_commit() AS INTEGER)")

    def events(self, query):
        return list(consumer.events(self.cluster[1], self.database, f"{query}&to=now"))

    def changes(self, query):
        return [change for event in self.events(query) for change in event["changes"]]

    def rebuild(self):
        return self.write(f"CREATE TABLE n(id INTEGER PRIMARY KEY, name NOT NULL); {consumer.series(3000)} "
                          "INSERT INTO n SELECT i, i FROM series; DROP TABLE t; ALTER TABLE n RENAME TO t")

    def open_old_stream(self, path):
        """In HTTP/1.0, as nginx asks by default. Returns the body."""
        token = self.cluster.cli("token", "admin", "proxy").stdout.strip()
        with socket.create_connection(("127.0.0.1", self.cluster[1].http_port), 60 * SLOWNESS) as s:
            s.sendall(f"GET {path} HTTP/1.0\r\nAuthorization: Bearer {token}\r\n\r\n".encode())
            body = self.enterContext(s.makefile("rb"))
        self.assertIn(b" 200 ", body.readline())
        while body.readline().strip():
            pass
        return body

    # ---- Migrations -----------------------------------------------------------

    def test_no_value_appears_under_another_column_s_name(self):
        for migration in ("CREATE TABLE n(id INTEGER PRIMARY KEY, email TEXT, city TEXT, name TEXT);"
                          "INSERT INTO n SELECT id, email, city, name FROM t; DROP TABLE t; ALTER TABLE n RENAME TO t",
                          "ALTER TABLE t DROP name; ALTER TABLE t ADD phone TEXT",
                          "ALTER TABLE t DROP email; ALTER TABLE t ADD fax TEXT"):
            altered, row = self.changes(f"from={self.write(f'BEGIN; {migration}; COMMIT') - 1}")
            self.assertEqual((altered.get("reset"), row["before"]), (True, None))
            self.assertEqual(row["after"], {name: ROW.get(name) for name in row["after"]})

    def test_renaming_a_column_lists_no_rows(self):
        altered, = self.changes(f"from={self.write('ALTER TABLE t RENAME city TO town') - 1}")
        self.assertNotIn("reset", altered)

    def test_a_table_that_is_renamed_into_the_filter_brings_its_rows(self):
        last = self.rebuild()
        dropped, renamed, *rows = self.changes(f"from={self.start}&table=t")
        self.assertEqual((dropped["after"], renamed["old_name"], renamed.get("reset")), (None, "n", True))
        self.assertEqual([row["after"]["id"] for row in rows], list(range(1, 3001)))
        self.assertEqual(len(self.changes(f"from={last - 1}&table=t&table=n")), 1)
        self.assertEqual(self.c.sql("SELECT op FROM flotilla_changes(?) WHERE table_name = 't'", last - 1), [("schema",)])

    def test_a_cursor_among_those_rows_resumes_unless_an_older_release_counted_them(self):
        first, *rest = self.events(f"from={self.rebuild() - 1}&table=t")
        self.assertEqual(self.events(f"from={first['cursor']}&table=t"), rest)
        parts = first["cursor"].split("-")
        parts[3] = f"t{len(first['changes']):x}"
        with self.assertRaisesRegex(AssertionError, "gone"):
            self.events(f"from={'-'.join(parts)}&table=t")

    # ---- Names ----------------------------------------------------------------

    def test_a_virtual_table_brings_its_shadow_tables_and_no_others(self):
        self.write("CREATE VIRTUAL TABLE search USING fts5(x); CREATE VIRTUAL TABLE search_2 USING fts5(x);"
                   "CREATE TABLE search_log AS SELECT 1; INSERT INTO search VALUES ('tea'); DELETE FROM search")
        changes = self.changes(f"from={self.start}&table=SEARCH")
        self.assertEqual({change["table"].removeprefix("search") for change in changes},
                         {"", "_config", "_content", "_data", "_docsize", "_idx"})
        self.assertIn({"id": 1, "c0": "tea"}, [change["before"] for change in changes])
        self.assertIn("search_content: 1 deleted", self.cluster.cli("history", self.database, "--table", "search").stdout)

    def test_only_a_name_that_no_table_has_had_is_pointed_out(self):
        self.write("CREATE TABLE later(x); DROP TABLE other")
        names = "T", "later", "other", "nosuch"
        events = self.events(f"from={self.start}" + "".join(f"&table={name}" for name in names))
        self.assertEqual([event.get("unknown_tables") for event in events], [None, None, ["nosuch"]])
        for words in ["history"], ["changes", f"--from={self.start}"]:
            said = self.cluster.cli(*words, self.database, *(f"--table={name}" for name in names)).stderr
            self.assertEqual((said.count("no such table"), said.count("nosuch")), (1, 1), said)

    def test_an_endless_stream_points_it_out_and_still_gets_the_table(self):
        self.write("INSERT INTO other VALUES (1)")  # so that a heartbeat ends the wait at the latest
        stream = consumer.events(self.cluster[1], self.database, f"from={self.start}&table=soon")
        self.addCleanup(stream.close)
        self.assertEqual(next(stream)["unknown_tables"], ["soon"])
        self.write("CREATE TABLE soon(x)")
        self.assertEqual(next(stream)["changes"][0]["name"], "soon")

    # ---- The end --------------------------------------------------------------

    def test_the_end_is_confirmed_on_request(self):
        last = str(self.write("INSERT INTO other VALUES (1)"))
        self.assertEqual(self.events(f"from={self.start}&table=t"), [])
        with consumer.request(self.cluster[1], f"/_db/{self.database}/changes?from={self.start}&to=now&table=t",
                              headers={"X-Flotilla-Confirm-End": "yes"}) as answer:
            self.assertEqual((answer.headers["X-Flotilla-To"], json.load(answer)["txid"]), (last, last))

    def test_without_chunks_only_a_whole_stream_ends_without_a_reset(self):
        node, path = self.cluster[1], f"/_db/{self.database}/changes"
        self.c.close()
        self.assertIn(b"Oslo", self.open_old_stream(f"{path}?snapshot&to=now").read())
        for cut in node.kill, lambda: node.kill(signal.SIGTERM), lambda: self.cluster.cli("drop", self.database, "--yes"):
            body = self.open_old_stream(path)
            cut()
            self.assertRaises(ConnectionResetError, body.read)
            self.revive()


if __name__ == "__main__":
    harness.main()
