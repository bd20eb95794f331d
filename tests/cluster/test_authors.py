#!/usr/bin/python3
"""The history names the writer and the label of each transaction, by whichever way it was committed."""
import json
import signal
import subprocess

import harness
from harness import wait_for
from test_tokens import TokenTest

LABELLED = "SELECT flotilla_label(?)"


class TestAuthors(TokenTest):
    def setUp(self):
        super().setUp()
        self.client(1).sql("CREATE TABLE t(v)")
        self.cluster.wait_converged(self.database)

    def authors(self, database=None):
        """(value, by, label) for each row that was inserted."""
        text = self.cli("changes", database or self.database, "--from", "2", "-o", "json")
        return [(change["after"]["v"], event.get("by"), event.get("label"))
                for event in map(json.loads, text.splitlines()) for change in event["changes"] if change["op"] == "c"]

    @staticmethod
    def name(node, client):
        return f"node {node}, python3, pid {client.process.pid}"

    def test_history_changes_and_sql_agree(self):
        c, label = self.client(2), 'req "7"\\é'
        c.sql(LABELLED, label)
        c.sql("INSERT INTO t VALUES (1)")
        by = self.name(2, c)
        self.assertEqual(self.authors(), [(1, by, label)])
        for node in self.cluster:
            last = node.http(f"/_db/{self.database}/history")[1]["transactions"][-1]
            self.assertEqual((last["by"], last["label"]), (by, label))
        self.assertEqual(c.sql("SELECT by, label FROM flotilla_changes(2)"), [(by, label)])
        self.assertEqual(len(c.sql("SELECT * FROM flotilla_changes(2)")[0]), 9)
        for command in ("history",), ("history", "--table", "t"), ("changes",):
            line = next(line for line in reversed(self.cli(*command, self.database).splitlines()) if line.startswith("3 "))
            self.assertTrue(by in line and label in line, line)
        self.assertNotIn("pid", self.cli("changes", self.database, "--snapshot", "-o", "json"))

    def test_a_label_lasts_until_it_is_changed_and_only_on_its_connection(self):
        c = self.client(1)
        c.open(self.cluster[1].db(self.database), name="other")
        for sql in ("SELECT flotilla_label('a')", "INSERT INTO t VALUES (1)", "INSERT INTO t VALUES (2)", "BEGIN",
                    "INSERT INTO t VALUES (3)", "SELECT flotilla_label(12)", "COMMIT"):
            c.sql(sql)
        c.sql("INSERT INTO t VALUES (4)", connection="other")
        for wrong in "x" * 128, "a\0b":
            with self.assertRaisesRegex(harness.SqlError, "at most 127 bytes"):
                c.sql(LABELLED, wrong)
        for v, label in (5, "é" * 63 + "x"), (6, None), (7, "a\tb\n"):
            c.sql(LABELLED, label)
            c.sql("INSERT INTO t VALUES (?)", v)
        self.assertEqual([label for *_, label in self.authors()], ["a", "a", "12", None, "é" * 63 + "x", None, "a?b?"])
        plain = harness.Client(":memory:")
        self.addCleanup(plain.close)
        plain.sql(LABELLED, "a")

    def test_a_label_after_the_lock_was_taken_ahead_of_the_first_write(self):
        c = self.client(1)
        for sql in ("PRAGMA flotilla_reserve = always", "ATTACH ':memory:' AS m", "SELECT flotilla_label('earlier')", "BEGIN",
                    "SELECT count(*) FROM t", "SELECT flotilla_label('mine')", "INSERT INTO t VALUES (1)", "COMMIT"):
            c.sql(sql)
        self.assertEqual([label for *_, label in self.authors()], ["mine"])

    def test_connections_that_share_a_cache_keep_their_labels(self):
        c = harness.Client()
        self.addCleanup(c.close)
        for name in "main", "other":
            c.open(f"file:{self.cluster[1].db(self.database)}?cache=shared", name=name, uri=True)
        for name, sql in (("main", "BEGIN"), ("main", "INSERT INTO t VALUES (1)"), ("main", "SELECT flotilla_label('mine')"),
                          ("other", "SELECT flotilla_label('other')"), ("main", "COMMIT")):
            c.sql(sql, connection=name)
        self.assertEqual([label for *_, label in self.authors()], ["mine"])

    def test_each_of_many_writers_that_share_groups(self):
        writers = [(node, self.client(node, timeout=60)) for node in [1] * 30 + [2, 3] * 2]
        for i, (_, c) in enumerate(writers):
            c.sql(LABELLED, f"w{i}")
        for i, (_, c) in enumerate(writers):
            c.send("repeat", "main", f"INSERT INTO t VALUES ({i})", 30)
        for _, c in writers:
            c.receive()
        expected = [(i, self.name(node, c), f"w{i}") for i, (node, c) in enumerate(writers)] * 30
        self.assertEqual(sorted(self.authors(), key=str), sorted(expected, key=str))

    def test_pending_transactions_that_another_client_commits(self):
        node = self.cluster.followers()[0]
        writers = [self.client(node, timeout=60) for _ in range(6)]
        for i, c in enumerate(writers):
            c.sql(LABELLED, f"w{i}")
            c.send("repeat", "main", f"INSERT INTO t VALUES ({i})", 150)
        watcher = self.client(self.cluster.leader())
        wait_for("some rows", lambda: watcher.one("SELECT count(*) FROM t") > 30)
        node.kill(signal.SIGKILL)
        for c in writers:
            c.receive()
        writers[0].sql("INSERT INTO t VALUES (0)")  # certainly as a guest
        self.assertEqual(set(self.authors()), {(i, self.name(node.id, c), f"w{i}") for i, c in enumerate(writers)})

    def test_large_and_joint_transactions_and_moments_after_them(self):
        c = self.client(2, timeout=30)
        c.sql("CREATE TABLE big(b)")
        c.sql("ATTACH ? AS second", str(self.cluster[2].db("second")))
        c.sql("CREATE TABLE second.t(v)")
        c.sql(LABELLED, "both")
        for v, mib in enumerate((0, 2, 6)):
            for sql in ("BEGIN", f"INSERT INTO t VALUES ({v})", f"INSERT INTO big VALUES (randomblob({mib} << 20))",
                        *([f"INSERT INTO second.t VALUES ({v})"] if mib == 0 else []), "COMMIT"):
                c.sql(sql)
        self.assertEqual(c.sql("SELECT by, label FROM flotilla_changes(3) WHERE table_name = 't'"), [(self.name(2, c), "both")] * 3)
        self.assertEqual(self.authors("second"), [(0, self.name(2, c), "both")])
        past = self.cluster[1].http(f"/_db/{self.database}/history")[1]["transactions"][-2]["txid"]
        self.assertIn(str(2 << 20), self.cli("sql", self.database, "--at", past, "SELECT max(length(b)) FROM big"))

    def test_requests_over_http_and_their_labels_stay_apart(self):
        shop, jobs = self.token("write", name="shop"), self.token("write", name="jobs")
        pipeline = f"/_db/{self.database}/v2/pipeline"

        def execute(*statements):
            return [{"type": "execute", "stmt": {"sql": sql}} for sql in statements]

        baton = self.ok(self.ask(shop, pipeline, "POST", {"requests": execute("SELECT flotilla_label('a')")}))["baton"]
        self.ok(self.ask(shop, pipeline, "POST", {"baton": baton, "requests": [*execute("INSERT INTO t VALUES (1)"), {"type": "close"}]},
                         node=2))
        self.ok(self.ask(jobs, pipeline, "POST", {"requests": [*execute("INSERT INTO t VALUES (2)"), {"type": "close"}]}))
        self.ok(self.ask(jobs, f"/_db/{self.database}/sql", "POST",
                         {"sql": "SELECT flotilla_label(?1); INSERT INTO t VALUES (3)", "params": ["b"]}))
        self.ok(self.ask(shop, f"/_db/{self.database}/sql", "POST", {"sql": "INSERT INTO t VALUES (4)"}))
        self.assertEqual(self.authors(), [(1, "node 1, token shop", "a"), (2, "node 1, token jobs", None),
                                          (3, "node 1, token jobs", "b"), (4, "node 1, token shop", None)])

    def test_a_script_keeps_its_label(self):
        script = self.cluster.base / "script.sql"
        script.write_text("SELECT flotilla_label('a');\n.print\nINSERT INTO t VALUES (1);\n.print\nINSERT INTO t VALUES (2);\n")
        self.cli("sql", self.database, f".read {script}")
        self.assertEqual([label for *_, label in self.authors()], ["a", "a"])

    def test_a_program_under_flotilla_run(self):
        with subprocess.Popen([harness.CLI, "run", "--", "/bin/sh", "-c", 'echo $$; exec sqlite3 "$0" "INSERT INTO t VALUES (1)"',
                               self.cluster[3].db(self.database)], stdout=subprocess.PIPE, text=True,
                              env=harness.child_environment()) as run:
            pid = run.communicate(timeout=60)[0].strip()
        self.assertEqual(self.authors(), [(1, f"node 3, sqlite3, pid {pid}", None)])


if __name__ == "__main__":
    harness.main()
