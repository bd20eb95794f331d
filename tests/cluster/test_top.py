#!/usr/bin/python3
"""`flotilla top` names who has the write lock, who waits and who had it longest, to those who may read the database."""
import json
import os
import pty
import select
import signal
import subprocess
import time

import harness
from harness import wait_for
from test_tokens import OTHER, OWN, REFUSED, USAGE, TokenTest

SECRET = """UPDATE t SET v = 'secret' /* secret */ WHERE v IN (4711, x'4711', "secret")"""
SHAPE = "UPDATE t SET v = ? WHERE v IN (?, ?, ?)"
STEPS = ["lock_ms", "statements_ms", "queue_ms", "replication_ms", "readers_ms"]


class TopTest(TokenTest):
    env = {**TokenTest.env, "FLOTILLA_MAX_TRANSACTION_MS": "60000"}

    def top(self, *arguments, **more):
        return json.loads(self.cli("top", *arguments, "-o", "json", **more))

    def find(self, part, by, **wanted):
        """Waits for such a row."""
        return wait_for(f"{by} in {part}", lambda: next(
            (row for row in self.top(self.database)[part] if row["by"] == by and wanted.items() <= row.items()), None))

    @staticmethod
    def name(node, client):
        with open(f"/proc/{client.process.pid}/comm") as comm:
            return f"node {node.id}, {comm.read().strip()}, pid {client.process.pid}"


class TestTop(TopTest):
    def setUp(self):
        super().setUp()
        self.client(1).sql("CREATE TABLE t(v)")
        self.cluster.wait_converged(self.database)
        self.leader, (self.one, self.two) = self.cluster.leader(), self.cluster.followers()

    def test_the_holder_and_those_who_wait_on_all_nodes(self):
        holder = self.client(self.one)
        for sql in "BEGIN IMMEDIATE", SECRET, "INSERT INTO t VALUES (1)", "SELECT flotilla_label('order 7')":
            holder.sql(sql)
        waiters = [(node, self.client(node, timeout=60)) for node in self.cluster]
        for _, client in waiters:
            client.send("sql", "main", "INSERT INTO t VALUES (2)")
        for node, client in waiters:
            self.find("now", self.name(node, client), state="waits")
        first = self.top()["now"][0]
        self.assertEqual([first[k] for k in ("state", "by", "label", "statement", "database")],
                         ["holds", self.name(self.one, holder), "order 7", SHAPE, self.database])
        self.assertRegex(self.cli("top"), rf"holds .*pid {holder.process.pid} +order 7\n +UPDATE t SET v = \? ")
        holder.sql("COMMIT")
        for _, client in waiters:
            client.receive()
        wait_for("no writers", lambda: self.top(self.database)["now"] == [])
        self.assertGreaterEqual(self.find("longest", first["by"], statement=SHAPE)["ms"], first["ms"])

    def test_a_long_transaction_is_remembered_however_it_begins_and_ends(self):
        busy = self.client(self.leader, timeout=60)
        for begin, end in ([], "COMMIT"), (["PRAGMA flotilla_pipeline = on"], "ROLLBACK"), (["BEGIN IMMEDIATE"], None):
            with self.subTest(begin=begin, end=end):
                holder = self.client(self.leader)
                holder.sql("INSERT INTO t VALUES (1)")
                busy.send("repeat", "main", "INSERT INTO t VALUES (1)", 300)  # so that the lock is shared
                started = time.monotonic()
                for sql in *begin, *(["BEGIN"] if end else []), SECRET:
                    holder.sql(sql)
                by = self.name(self.leader, holder)
                wait_for("half a second", lambda by=by: self.find("now", by, state="holds")["ms"] >= 500)
                holder.sql(end) if end else holder.kill()
                busy.receive()
                self.assertTrue(500 <= self.find("longest", by, statement=SHAPE)["ms"] <= (time.monotonic() - started) * 1000)
        report = json.dumps(self.top())
        self.assertEqual(("secret" in report, "4711," in report), (False, False))

    def test_a_lock_that_is_reserved_for_a_reader_counts(self):
        c = self.client(self.one)
        for pause in 0, 0, 0, 0.08:
            c.sql("BEGIN")
            c.sql("SELECT count(*) FROM t WHERE v = 'secret'")
            time.sleep(pause)
            c.sql("INSERT INTO t VALUES (1)")
            c.sql("COMMIT")
        self.find("longest", self.name(self.one, c), statement="SELECT count(*) FROM t WHERE v = ?")

    def test_the_time_of_commits_is_in_the_step_that_took_it(self):
        slow, behind = self.client(self.one), self.client(self.two, timeout=60)
        slow.sql("BEGIN IMMEDIATE")
        behind.send("sql", "main", "INSERT INTO t VALUES (1)")
        self.find("now", self.name(self.two, behind), state="waits")
        time.sleep(1)
        slow.sql("INSERT INTO t VALUES (1)")
        slow.sql("COMMIT")
        behind.receive()
        rows = {row["node_id"]: row["hour"] for row in self.top(self.database)["commits"]}
        for node, step in (self.one, "statements_ms"), (self.two, "lock_ms"):
            self.assertGreaterEqual(rows[node.id][step] * rows[node.id]["commits"], 1000, rows)
            self.assertEqual(max(STEPS, key=rows[node.id].get), step)

    def test_a_slow_majority_shows_as_replication(self):
        self.cluster.make_lead(self.cluster[2])
        c = self.client(2, timeout=60)
        c.sql("BEGIN IMMEDIATE")
        c.sql("INSERT INTO t VALUES (1)")
        for node in self.cluster.followers():
            node.kill(signal.SIGSTOP)
        c.send("sql", "main", "COMMIT")
        time.sleep(1)
        self.revive()
        c.receive()
        row = next(row for row in self.top(self.database)["commits"] if row["node_id"] == 2)
        self.assertEqual((row["minute"]["commits"], row["hour"]["commits"]), (1, 1))
        self.assertGreater(row["hour"]["replication_ms"], 10 * row["hour"]["queue_ms"] + 100, row)

    def test_a_guest_is_seen_and_its_node_is_missed(self):
        guest = self.client(self.one)
        self.one.kill()
        guest.sql("BEGIN IMMEDIATE")
        self.find("now", self.name(self.one, guest), state="holds")
        time.sleep(0.1)
        guest.sql("ROLLBACK")
        self.find("longest", self.name(self.one, guest))
        self.assertIn({"node_id": self.one.id, "uptime_s": None}, self.top()["incomplete"])
        self.assertIn(f"Node {self.one.id} has not answered", self.cli("top"))

    def test_the_screen_shows_a_label_as_text_and_ends_with_q(self):
        c = self.client(1)
        c.sql("SELECT flotilla_label(char(27) || '[31m<b>é' || CAST(x'ff' AS TEXT))")
        c.sql("BEGIN IMMEDIATE")
        ours, theirs = pty.openpty()
        self.addCleanup(os.close, ours)
        with subprocess.Popen([harness.CLI, "top", self.database], cwd=self.cluster.base, stdin=theirs, stdout=theirs,
                              env=harness.child_environment({"TERM": "xterm", "NO_COLOR": "1"})) as top:
            os.close(theirs)
            seen = bytearray()
            try:
                wait_for("the screen", lambda: seen.extend(os.read(ours, 9999) if select.select([ours], [], [], 0)[0] else b"")
                         or b"time goes" in seen)
            finally:
                os.write(ours, b"q")
            self.assertEqual(top.wait(60), 0)
        self.assertNotIn(b"\x1b[31m", seen)
        self.assertEqual(self.top(self.database)["now"][0]["label"], "?[31m<b>é?")

    def test_a_database_may_be_called_like_the_route(self):
        self.assertEqual(self.cluster[1].http(f"/_db/{self.database}/top", "PUT", limit=60)[0], 201)

    def test_bad_input(self):
        self.assertIn("no such database", self.cli("top", "nothing", code=REFUSED))
        self.assertIn("--interval", self.cli("top", "--interval", "soon", code=USAGE))
        self.assertEqual(self.cluster[1].http("/top?db=x")[0], 400)


class TestRights(TopTest):
    def hold(self, database, label):
        c = self.client(1, database.removesuffix(".db"))
        c.sql("SELECT flotilla_label(?)", label)
        c.sql("BEGIN IMMEDIATE")
        c.sql("CREATE TABLE IF NOT EXISTS u(x)")
        time.sleep(0.05)
        return c

    def test_a_caller_sees_what_it_may_read(self):
        self.make_tenants()
        self.hold(OWN, "before the token").sql("COMMIT")
        self.ok(self.sql(self.all, "INSERT INTO t VALUES (1)"))
        reader = self.token("read", "tenants/acme/*", name="reader")
        self.hold(OTHER, "rival").sql("COMMIT")
        self.hold(OWN, "own").sql("COMMIT")
        holders = [self.hold(OTHER, "rival"), self.hold(OWN, "own")]
        self.assertEqual({row.get("label") for row in self.top()["longest"]} - {None}, {"before the token", "own", "rival"})
        seen = self.top(token=reader)
        self.assertEqual([[row.get("label") for row in seen[part]] for part in ("now", "longest")], [["own"], ["own"]])
        self.assertNotIn("rival", json.dumps(seen))
        self.assertEqual(self.ask(reader, f"/_db/{OTHER}/top")[0], 403)
        self.assertEqual(self.ask(self.token("monitor"), "/top")[0], 403)
        for c in holders:
            c.close()
        self.cli("purge", OWN, "--yes")
        self.assertEqual({row.get("label") for row in self.top()["longest"]} - {None}, {"rival"})
        self.assertNotIn(b"own", (self.cluster[1].dir / f"{OWN}-fence").read_bytes())

    def test_a_statement_does_not_name_an_attached_database(self):
        self.make_tenants()
        self.hold(OTHER, "").sql("COMMIT")
        c = self.client(1, OWN.removesuffix(".db"))
        c.sql("ATTACH ? AS rival", str(self.cluster[1].dir / OTHER))
        c.sql("BEGIN")
        c.sql("INSERT INTO t SELECT count(*) FROM rival.u")
        row = wait_for("the holder", lambda: next((r for r in self.top(token=self.acme)["now"] if "statement" in r), None))
        self.assertEqual(row["statement"], "INSERT...")

    def test_requests_over_http_go_by_their_token(self):
        self.client(1).sql("CREATE TABLE t(v)")
        self.cluster.wait_converged(self.database)
        tokens = [self.token("write", name=name) for name in ("shop", "jobs")]
        baton = self.ok(self.ask(tokens[0], f"/_db/{self.database}/v2/pipeline", "POST", {"requests": [
            {"type": "execute", "stmt": {"sql": sql}} for sql in ("BEGIN IMMEDIATE", SECRET.replace('"', "'"))]}))["baton"]
        with self.connect(2) as c:
            c.request("POST", f"/_db/{self.database}/sql", '{"sql": "INSERT INTO t VALUES (1)"}',
                      {"Authorization": f"Bearer {tokens[1]}"})
            self.find("now", "node 1, token shop", state="holds", statement=SHAPE)
            self.find("now", "node 2, token jobs", state="waits")
            self.ok(self.ask(tokens[0], f"/_db/{self.database}/v2/pipeline", "POST", {"baton": baton, "requests": [{"type": "close"}]}))
            self.assertEqual(c.getresponse().status, 200)


if __name__ == "__main__":
    harness.main()
