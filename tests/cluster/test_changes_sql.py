#!/usr/bin/python3
"""flotilla_changes() has the rows of the stream: with the extension, over HTTP and in `flotilla sql`.

TEST_SHELLS names more sqlite3 programs to try, with colons between them."""
import contextlib
import json
import os
import signal
import subprocess

import consumer
import harness
from harness import SLOWNESS, wait_for

SHELLS = ["sqlite3", *filter(None, os.environ.get("TEST_SHELLS", "").split(":"))]
ERROR, INTERRUPT = 1, 9
ODD = "o\td'd\né"


def rows_of(event):
    for change in event["changes"]:
        before, after, op, table = (change.pop(name) for name in ("before", "after", "op", "table"))
        yield (int(event["txid"]), int(event["txid"]), event["time"], op, table, change.get("rowid"),
               change.get("key", change), before, after)


class TestFunction(harness.ClusterTest):
    nodes = 2
    env = harness.PATIENT

    def setUp(self):
        """Transactions 2 to 5; the first one makes the database."""
        super().setUp()
        self.node = self.cluster.followers()[0]
        self.c = self.client(self.node, timeout=30)
        for sql in ("BEGIN", "CREATE TABLE note(id INTEGER PRIMARY KEY, text)", f'CREATE TABLE "{ODD}"(x)', "COMMIT",
                    "INSERT INTO note VALUES (1, 'tea'), (2, 'a\tb\n')", f'INSERT INTO "{ODD}" VALUES (1.0)',
                    "DELETE FROM note WHERE id = 1"):
            self.c.sql(sql)

    def assert_refused(self, sql, words, client=None):
        self.assertIn(words, self.assert_sql_fails([ERROR], lambda: (client or self.c).sql(sql)).message)

    def post(self, sql, query="", **headers):
        with consumer.request(self.node, f"/_db/{self.database}/sql{query}", json.dumps({"sql": sql}), headers) as answer:
            return json.load(answer)

    def begin_long_scan(self):
        """It has more rows than the daemon reads ahead."""
        self.c.sql(f"{consumer.series(400)} INSERT INTO note(text) SELECT zeroblob(20000) FROM series")
        self.c.call("begin_reading", "main", "SELECT txid FROM flotilla_changes(0)")

    @contextlib.contextmanager
    def stalled(self):
        """The process that reads the pages does not answer."""
        pids = consumer.reading_processes(self.node)
        self.assertTrue(pids)
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        try:
            yield
        finally:
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGCONT)

    def test_it_has_the_rows_of_the_stream(self):
        """Also rows and transactions that are larger than a message."""
        for sql in ("INSERT INTO note(text) VALUES (randomblob(3000000)), (1 << 62), (CAST(x'ff00' AS TEXT)), (NULL)",
                    f"{consumer.series(9000)} INSERT INTO note(text) SELECT i FROM series",
                    "UPDATE note SET text = 9e999 WHERE id = 2", "ALTER TABLE note RENAME TO memo", "PRAGMA user_version = 7"):
            self.c.sql(sql)
        for arguments, query in ("0", "from=0&to=now"), ("'2', 4.0", "from=2&to=4"), ("7, 1 << 62", "from=7&to=now"):
            wanted = [row for e in consumer.events(self.node, self.database, query) for row in rows_of(e)]
            found = self.c.sql(f"SELECT * FROM flotilla_changes({arguments})")
            self.assertEqual(len(found), len(wanted))
            for row, same in zip(found, wanted):
                self.assertEqual((*row[:6], *(text and json.loads(text) for text in row[6:])), same)
        self.assertEqual(self.c.sql("SELECT * FROM flotilla_changes(10)"), [])

    def test_conditions_select_what_they_do_in_a_table(self):
        self.c.sql("PRAGMA user_version = 7")
        self.c.sql(f"CREATE TABLE {'n' * 5000} AS SELECT 1")
        self.c.sql("CREATE TEMP TABLE copy AS SELECT * FROM flotilla_changes(0)")
        odd = ODD.replace("'", "''")
        conditions = ["= 'note'", "= 'NOTE'", "= 'NOTE' COLLATE NOCASE", "= 'note ' COLLATE RTRIM", "= ''", "= NULL", "= 5",
                      f"= '{odd}'", f"= '{'n' * 5000}'", f"IN ('note', 'NOTE', '{odd}')", "> 'note'",
                      f"= 'note' AND op = 'c' OR table_name = '{odd}'", "= 'note' AND after ->> 'id' = 2"]
        for condition in conditions:
            with self.subTest(condition[:70]):
                found, wanted = (self.c.sql(f"SELECT * FROM {table} WHERE table_name {condition} ORDER BY txid")
                                 for table in ("flotilla_changes(0)", "copy"))
                self.assertCountEqual(found, wanted)
                self.assertEqual([row[0] for row in found], [row[0] for row in wanted])
        self.assertEqual(self.c.sql("SELECT op FROM flotilla_changes(id + 2, id + 3), note"), [("d",)])

    def test_all_tables_of_a_list_end_at_the_same_transaction(self):
        """Else a program that goes on from the highest txid would miss rows."""
        self.c.call("begin_reading", "main", "SELECT txid FROM flotilla_changes(0) WHERE table_name IN ('note', 'z')")
        self.client(self.node).sql("CREATE TABLE z(x)")
        self.assertEqual(max(self.c.call("read_on")), (5,))

    def test_a_write_transaction_brings_a_row_back_in_each_shell(self):
        script = """BEGIN IMMEDIATE; DELETE FROM note;
            INSERT INTO note SELECT 1, json_extract(before, '$.text') FROM flotilla_changes(1)
            WHERE table_name = 'note' AND op = 'd' AND txid = 5; COMMIT; SELECT * FROM note"""
        for shell in SHELLS:
            self.assertEqual(subprocess.check_output(
                [shell, ":memory:", f".load {harness.EXTENSION}", f".open {self.node.db(self.database)}", script],
                env=harness.child_environment(sanitized_extension=True), text=True, timeout=60 * SLOWNESS), "1|tea\n")

    def test_mistakes_are_named(self):
        for arguments in "", "NULL", "-1", "1.5", "'10 minutes ago'", "1, 'x'", f"'{1 << 64}'":
            self.assert_refused(f"SELECT * FROM flotilla_changes({arguments})", "must be transaction numbers")
        self.assert_refused("SELECT * FROM flotilla_changes(99)", "no transaction 99")
        self.assert_refused("SELECT * FROM flotilla_changes(3, 2)", "less than from_txid")
        self.c.sql("CREATE VIEW v AS SELECT * FROM flotilla_changes(0)")
        self.assert_refused("SELECT * FROM v", "unsafe use")
        with harness.Client(":memory:") as c:
            self.assert_refused("SELECT * FROM flotilla_changes(0)", "is not replicated", c)
        self.assertEqual(self.client(1, "new").sql("SELECT * FROM flotilla_changes(0)"), [])

    def test_a_scan_fails_when_its_daemon_dies(self):
        self.begin_long_scan()
        self.node.kill()
        self.assertIn("flotillad", self.assert_sql_fails([ERROR], lambda: self.c.call("read_on")).message)

    def test_an_interrupt_or_a_timeout_ends_the_wait(self):
        sql = "SELECT max(txid) FROM flotilla_changes(0)"
        self.c.call("obey_interrupts")
        self.begin_long_scan()
        with self.stalled():
            self.assertEqual(self.post(sql, "?timeout=1")["error"]["code"], "timeout")
            self.c.send("read_on")
            self.assertFalse(self.c.has_answer(0.3))
            wait_for("the statement to end", lambda: self.c.kill(signal.SIGUSR2) or self.c.has_answer(0.1))
            self.assert_sql_fails([INTERRUPT], self.c.receive)
        self.assertEqual(self.c.one(sql), 6)
        self.assertEqual(self.post(sql)["results"][0]["rows"], [[6]])

    def test_a_limited_reader_gets_only_its_database(self):
        """Not another one, nor an earlier one of that name."""
        sql = "SELECT DISTINCT table_name FROM flotilla_changes(0)"
        self.assertIn("note", self.cluster.cli("sql", self.database, sql).stdout)
        self.assertIn("a past moment", self.post(sql, "?at=2")["error"]["message"])
        self.c.close()
        self.assertEqual(self.node.http(f"/_db/{self.database}", "DELETE", limit=60)[0], 200)
        wait_for("the drop", lambda: not self.node.db(self.database).exists())
        self.client(self.node).sql("CREATE TABLE own(x)")
        self.client(self.node, "other").sql("CREATE TABLE secret(x)")
        token = self.cluster.cli("token", "read", "test", "--with-history", f"--database={self.database}").stdout.strip()
        self.assertEqual(self.post(sql, Authorization=f"Bearer {token}")["results"][0]["rows"], [["own"]])
        self.database = "other"
        self.assertEqual(self.post(sql, Authorization=f"Bearer {token}")["error"]["code"], "token_limited")


if __name__ == "__main__":
    harness.main()
