#!/usr/bin/python3
"""Naming a moment, getting it from whichever node has it, and what `flotilla history` shows."""
import http.server
import json
import re
import shlex
import shutil
import signal
import threading
import urllib.parse
import urllib.request
from unittest import mock

import harness
from test_rewind import RewindTest, backup, file_at, track
from test_security import ask


# ---- Helpers ------------------------------------------------------------------


class StandIn(http.server.BaseHTTPRequestHandler):
    """A node with fixed answers, by the last part of the path: a document, or (status, headers, body)."""

    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        url = urllib.parse.urlsplit(self.path)
        self.server.moments += urllib.parse.parse_qs(url.query).get("at", [])
        answer = self.server.answers.get(url.path.rsplit("/")[-1], (404, {}, b"{}"))
        status, headers, body = answer if isinstance(answer, tuple) else (200, {}, json.dumps(answer).encode())
        self.send_response(status)
        for name, value in {**headers, "Content-Length": len(body)}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def log_message(self, *_):
        pass


def address(node):
    return f"127.0.0.1:{node.http_port}"


class MomentsTest(RewindTest):

    def stand_in(self, **answers):
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), StandIn)
        server.answers, server.moments, server.url = answers, [], f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return server

    def token(self, role):
        return self.run_cli("token", role, "test").split()[0]

    def dropped(self):
        return {d["file"]: d for d in json.loads(self.run_cli("history", "-o", "json"))["dropped"]}


# ---- Tests --------------------------------------------------------------------


class TestOtherNodes(MomentsTest):
    """Node 1 keeps no history, and restores go through it."""

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.cluster[1].kill(signal.SIGTERM)
        cls.cluster[1].start(env={"FLOTILLA_HISTORY": "0"})
        cls.cluster.wait_healthy()

    def test_the_time_shown_for_a_transaction_selects_it(self):
        c, txids = self.fill(n=3)
        shown = self.run_cli("history", self.database).split("TRANSACTION")[1]
        for rows, txid in enumerate(txids, 1):
            time = re.search(rf"(?m)^{txid} +(.* UTC)", shown)[1]
            done = self.cluster.cli("sql", self.database, "--at", time, "-o", "csv", "SELECT count(*) n FROM t")
            self.assertEqual(done.stdout.split(), ["n", str(rows)], done.stderr)
            self.assertIn(f"--at means {time}", done.stderr)
            self.assertIn(f"\n{txid} <", self.run_cli("history", self.database, "--at", time))
        self.assertIn(f"--at means {time}", self.run_cli("restore", self.database, "--at", time, "--yes"))
        self.assertNotIn("--at means", self.run_cli("sql", self.database, "--at", f" {txid}\n", "SELECT 1"))

    def test_all_nodes_are_asked_for_the_time_that_is_printed(self):
        full = 503, {}, b'{"error": {"code": "disk_full"}}'
        for command in ["sql", "app", "SELECT 1"], ["history", "app"]:
            one, two = self.stand_in(sql=full), self.stand_in(sql=full)
            said = self.run_cli(*command, "--at", "2 hrs ago", "--nodes", f"{one.url},{two.url}", code=1)
            time = re.search(r"--at means (\S+) (\S+) UTC \(2 h ago\)", said).expand(r"\1T\2Z")
            self.assertEqual(one.moments + two.moments, [time, time])

    def test_a_restore_finds_the_moment_however_the_cluster_is_named(self):
        c, txids = self.fill(2)
        txid = self.write(c, "INSERT INTO t VALUES (randomblob(1200000))")  # it is sent in two pieces
        c.sql("DELETE FROM t")
        for i, where in enumerate([(), ("--dir", self.cluster[1].dir), ("--nodes", address(self.cluster[1])),
                                   ("--nodes", "https://" + address(self.cluster[3]))]):
            self.assertIn("using the history of node",
                          self.run_cli("restore", self.database, "--at", txid, "--as", f"copy{i}", "--node", 1, *where))
            self.assertTrue(backup(self.cluster[3], f"copy{i}")[1] == file_at(c, txid))
        self.run_cli("restore", self.database, "--at", 0, "--as", "empty")
        self.assertIn("nothing was restored", self.run_cli("restore", self.database, "--at", 999, "--yes", code=1))
        with mock.patch.dict(self.cluster.env, TMPDIR=str(self.cluster.base / "nosuch")):
            self.assertIn("set TMPDIR", self.run_cli("restore", self.database, "--at", txid, "--yes", code=1))

    def test_only_the_right_moment_of_the_same_cluster_is_used(self):
        c, txids = self.fill(2)
        with urllib.request.urlopen(f"http://{address(self.cluster[2])}/_db/{self.database}/backup?at={txids[0]}") as r:
            headers, data = dict(r.headers), r.read()
        old_headers = {name: value for name, value in headers.items() if name != "X-Flotilla-Time"}
        status = {**self.cluster[2].http("/status")[1], "node_id": 9, "last_applied": 10 ** 9}
        for complaint, its_status, answer in [
                ("the present instead of that moment", status, (200, old_headers, data)),
                ("wrong checksum", status, (200, headers, data[:-1] + b"?")),
                ("not in the same cluster", {**status, "members": [{"identity": "0" * 16}]}, (200, headers, data))]:
            other = self.stand_in(status=its_status, backup=answer)
            said = self.run_cli("restore", self.database, "--at", txids[2], "--yes",
                                "--nodes", f"{address(self.cluster[1])},{other.url}")
            self.assertIn(complaint, said)
            self.assertIn(f"after transaction {txids[2]} ", said)

    def test_dropped_databases_are_listed_and_come_back(self):
        files = ["db.sqlite3", "shop/it's.db"]
        for file in files:
            self.run_cli("create", f"./{file}")
            self.run_cli("sql", f"./{file}", "CREATE TABLE t AS SELECT 'precious'")
            self.run_cli("drop", f"./{file}", "--yes")
        entry = self.dropped()[files[1]]
        self.assertRegex(self.run_cli("history"),
                         rf"\n{files[1]} +20.* UTC +{entry['last']['txid']} +{re.escape(entry['restore'])}\ndb.sqlite3 ")

        reader, node = self.token("read"), self.cluster[2]
        self.assertEqual(ask(node, "/_dropped", token=reader)[0], 403)
        self.assertEqual(ask(node, "/_db/db.sqlite3/backup?at=1", token=reader)[0], 404)
        self.assertEqual(ask(node, "/_db/db.sqlite3/backup?at=1", "HEAD", token=self.token("admin"))[0], 200)

        self.run_cli(*shlex.split(entry["restore"])[1:])
        self.run_cli("restore", files[0], "--at", self.dropped()[files[0]]["last"]["txid"])
        for file in files:
            self.assertIn("precious", self.run_cli("sql", f"./{file}", "SELECT * FROM t"))
            self.assertNotIn(file, self.dropped())


class TestWhatIsShown(MomentsTest):
    nodes = 1

    def test_of_very_many_dropped_databases_the_newest_are_listed(self):
        node = self.cluster[1]
        c, txids = self.fill(n=1)
        self.count_at(node, "now")
        for i in range(300):  # tracks without a drop, as if the node had missed it
            shutil.copytree(track(node, self.database), track(node, f"missed{i}"))
        c.close()
        self.run_cli("drop", self.database, "--yes")
        self.assertEqual(len(self.dropped()), 100)
        self.assertRegex(self.run_cli("history"),
                         rf"RESTORE IT\n{self.database} .*\n(missed\d+ +unknown .* --at {txids[0]}\n)+More were dropped")

    def test_gaps_a_short_history_and_the_archive(self):
        status = self.cluster[1].http("/status")[1]
        status["history"].update(since="2026-01-02T03:04:05Z", databases_with_gaps=3, with_gap="app",
                                 databases_shortened=1, shortened="big")
        good = {"url": "file:///a", "sender": True, "behind_ms": 0, "complete_until": "2026-01-02T03:04:05Z"}
        node = self.stand_in(status=status)
        for archive, expected in [
                ({"notes": ["One.", "Two."]}, "up to date (node 1 uploads)\n  One.\n  Two.\n"),
                ({"complete_until": None}, "not complete yet"),
                ({"error": "no mount"}, "failing (node 1 uploads)\n  no mount\n"),
                ({"sender": False, "behind_ms": 5000, "error": "no setting"}, "5 s behind, and no reachable node")]:
            status["archive"] = {**good, **archive}
            for command in "history", "status":
                said = self.run_cli(command, "--nodes", node.url)
                self.assertIn(f"Archive: file:///a, {expected}", said)
                self.assertIn("history of app and 2 more has a gap before 2026-01-02 03:04:05", said)
                self.assertIn("history of big is shorter than the configured 24 h", said)
        self.assertIsNone(json.loads(self.run_cli("history", "--nodes", node.url, "-o", "json"))["dropped"])

    def test_a_gap_names_the_missing_transactions(self):
        stretches = [{"from": {"txid": str(a)}, "to": {"txid": str(b)}} for a, b in [(0, 4), (9, 10), (12, 13), (2, 3)]]
        said = self.run_cli("history", "app", "--nodes", self.stand_in(history={"stretches": stretches}).url)
        self.assertEqual(re.findall("a gap follows: (.*) missing", said), ["5 to 8 are", "11 is", "any after 13 are"])


if __name__ == "__main__":
    harness.main()
