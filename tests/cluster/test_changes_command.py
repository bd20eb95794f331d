#!/usr/bin/python3
"""`flotilla changes` and `flotilla history --table`."""
import http.server
import json
import re
import subprocess
import threading
import urllib.parse
import urllib.request

import harness
import suite
from harness import SLOWNESS, wait_for
from test_rewind import RewindTest


# ---- Helpers ------------------------------------------------------------------


class StandIn(http.server.BaseHTTPRequestHandler):
    """Answers each request for changes with the next (status, body). After a body that is None it stays
    silent until the client leaves."""

    def do_GET(self):
        url = urllib.parse.urlsplit(self.path)
        route = url.path.rsplit("/")[-1]
        if route == "changes":
            self.server.asked.append(dict(urllib.parse.parse_qsl(url.query)))
            status, body = self.server.streams.pop(0) if self.server.streams else (503, error("no_leader"))
        else:
            status, body = 200, json.dumps(self.server.documents[route])
        self.send_response(status)
        if route == "changes":
            to = self.server.asked[-1].get("to", "")
            for txid in [to] if to.isdigit() else re.findall(r'"txid": "(\d+)"', body or "")[-1:]:
                self.send_header("X-Flotilla-To", txid)
        self.end_headers()
        self.wfile.write(self.rfile.read() if body is None else body.encode())

    def log_message(self, *_):
        pass


def stand_in(test, streams, **documents):
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), StandIn)
    server.streams, server.documents, server.asked = streams, documents, []
    server.url = f"http://127.0.0.1:{server.server_port}"
    threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
    test.addCleanup(server.server_close)
    test.addCleanup(server.shutdown)
    return server


def line(txid, **more):
    return json.dumps({"txid": str(txid), "changes": [], "cursor": f"{txid}-c", **more}) + "\n"


def error(code):
    return json.dumps({"error": {"code": code, "message": f"it is {code}"}}) + "\n"


# ---- Tests --------------------------------------------------------------------


class TestCommands(RewindTest):

    def changes(self, *words, code=0):
        return self.run_cli("changes", self.database, *words, code=code)

    def found(self, *words):
        answer = json.loads(self.run_cli("history", self.database, "-o", "json", *words))
        return [int(event["txid"]) for event in answer["transactions"]]

    def test_rows_are_readable_and_do_nothing_to_a_terminal(self):
        c = self.client(1, timeout=20.0)
        first = self.write(c, "CREATE TABLE [t\x1b](id INTEGER PRIMARY KEY, [x\n], y)")
        c.sql("INSERT INTO [t\x1b] VALUES (7, ?, X'00ff')", "it's\n\x1b[2J\u202e")
        c.sql("UPDATE [t\x1b] SET y = 0.1 + 0.2")
        last = self.write(c, "DELETE FROM [t\x1b]")
        lines = self.changes("--from", first).splitlines()
        self.assertEqual(lines[1::2], ["  t?: created id=7: x?='it''s\\n?[2J?', y=X'00ff'",
                                       "  t?: updated id=7: y=X'00ff' -> 0.30000000000000004",
                                       "  t?: deleted id=7: x?='it''s\\n?[2J?', y=0.30000000000000004"])
        self.assertEqual(self.changes().splitlines()[1:], lines[5:])
        self.assertIn("schema: table t? created", self.changes("--to", first))
        self.assertRegex(self.changes("--snapshot", "--to", last - 1), r"snapshot\n  schema.*\n  t\?: created")
        self.assertRegex(self.changes("--from", first, "--table", "other"), r"^.*no such table: other.*\n.*no changes")
        self.assertIn("has no transaction", self.changes("--to", last + 1, code=1))
        for words in ["--from", "10 minutes ago"], ["--to", "x"], ["--from", 3, "--to", 2], ["--table=t"] * 17:
            self.changes(*words, code=2)
        self.run_cli("changes", "nosuch", code=1)

    def test_json_is_the_stream_also_when_nodes_die(self):
        c, txids = self.fill(node=3)
        path = self.cluster.base / "followed"
        with path.open("w") as out:
            process = subprocess.Popen([harness.CLI, "changes", self.database, "--follow", "-o", "json",
                                        "--from", str(txids[0]), "--to", str(txids[-1] + 2)], stdout=out,
                                       cwd=self.cluster.base, env=harness.child_environment(self.env))
        self.addCleanup(harness.end_process, process)
        for number in 1, 2:
            wait_for("the last event", lambda: f'"txid":"{txids[-1]}"' in path.read_text(), 60)
            self.cluster[number].kill()
            self.cluster[number].start()
            txids.append(self.write(c, "INSERT INTO t VALUES ('ü')"))
        self.assertEqual(process.wait(60 * SLOWNESS), 0)
        with urllib.request.urlopen(f"http://127.0.0.1:{self.cluster[3].http_port}/_db/{self.database}"
                                    f"/changes?from={txids[0]}&to={txids[-1]}", timeout=60) as stream:
            self.assertEqual(path.read_bytes(), b"".join(text.lstrip(b" ") for text in stream))

    def test_it_resumes_after_the_last_whole_line(self):
        part = line(2, more=True, cursor="2-part")
        node = stand_in(self, [(200, " " + part + line(2)[:-1]), (503, error("starting")),
                               (200, line(2) + "  " + error("shutting_down")), (200, line(3))])
        self.assertEqual(self.changes("--nodes", node.url, "--follow", "--from", 1, "--to", 3, "-o", "json"),
                         part + line(2) + line(3))
        self.assertEqual([query["from"] for query in node.asked], ["1", "2-part", "2-part", "2-c"])

    def test_a_body_that_ends_before_the_last_transaction_is_not_the_end(self):
        part = line(3, more=True, cursor="3-c-1-t1-0")
        node = stand_in(self, [(200, text) for text in ("", line(3), "", line(2), part, line(3))])
        self.assertEqual(self.changes("--nodes", node.url, "--from", 1, "-o", "json"), line(2) + part + line(3))

    def test_with_a_filter_the_node_has_to_confirm_the_end(self):
        node = stand_in(self, [(200, line(2)), (200, line(3))])
        self.assertEqual(self.changes("--nodes", node.url, "--follow", "--from", 1, "--to", 3, "--table", "t",
                                      "-o", "json"), line(2))
        self.assertEqual([query["from"] for query in node.asked], ["1", "2-c"])

    @suite.extra  # it takes 25 s
    def test_it_leaves_a_silent_node(self):
        nodes = stand_in(self, [(200, None)]).url + "," + stand_in(self, [(200, line(2))]).url
        self.assertEqual(self.changes("--nodes", nodes, "--follow", "--from", 1, "--to", 2, "-o", "json"),
                         line(2))

    def test_it_says_why_it_gives_up(self):
        for stream, code, text in [((410, error("gone")), 1, "it is gone"), ((200, "<html>\n"), 1, "not a stream"),
                                   ((200, line(2)), 3, "--from 2-c")]:
            node = stand_in(self, [stream])
            self.assertIn(text, self.changes("--nodes", node.url, "--follow", "--timeout", 1, code=code))

    def test_history_finds_a_table_far_back_and_around_a_moment(self):
        c, _ = self.fill(n=0)
        txids = [self.write(c, "CREATE TABLE note AS WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n "
                               "LIMIT 8217) SELECT i FROM n")]
        for condition in "> 3", "= 1", "= 2", "= 3":
            txids.append(self.write(c, f"DELETE FROM note WHERE i {condition}"))
            c.call("repeat", "main", "INSERT INTO t VALUES (0)", 31, limit=60)
        self.assertRegex(self.run_cli("history", self.database, "--table", "note"),
                         rf"(?m)^{txids[1]} .* \d\d:\d\d:\d\d +note: 8,214 deleted +node 1, \S+, pid {c.process.pid}$")
        self.assertEqual(self.found("--table", "note"), txids)
        self.assertEqual(self.found("--table", "note", "--count", 3), txids[-3:])
        self.assertEqual(self.found("--table", "note", "--count", 3, "--at", txids[2]), txids[1:4])
        self.assertEqual(self.found("--table", "note", "--table", "t", "--count", 1000),
                         list(range(txids[0] - 1, txids[-1] + 32)))
        self.assertIn("No transaction", self.run_cli("history", self.database, "--table", "nosuch"))
        self.assertIn("--table", self.run_cli("history", self.database))
        self.run_cli("history", "--table", "note", code=2)

    def test_history_searches_all_nodes_stretches_of_this_database(self):
        def node(*stretches):
            return stand_in(self, [], history={"stretches": [
                {"from": {"txid": str(a)}, "to": {"txid": str(b)}, "dropped_at": dropped}
                for a, b, dropped in stretches]})
        one, two = node((0, 5, "then"), (10, 20, None), (100, 200, None)), node((50, 120, None))
        one.streams = [(200, line(203)), (200, line(203)), (200, line(200)), (410, error("gone")), (200, line(20))]
        two.streams = [(200, line(100)), (410, error("gone"))]
        self.assertIn("21 to 50 are missing",
                      self.run_cli("history", "app", "--table", "t", "--nodes", f"{one.url},{two.url}"))
        self.assertEqual([[(int(q["from"]), int(q["to"])) for q in n.asked if "from" in q] for n in (one, two)],
                         [[(200, 203), (100, 200), (20, 50), (10, 20)], [(50, 100), (20, 50)]])


if __name__ == "__main__":
    harness.main()
