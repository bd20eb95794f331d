#!/usr/bin/python3
"""GET /_db/NAME/changes: its events, its cursors, and what consumers cost each other."""
import contextlib
import http.client
import json
import os
import pathlib
import shutil
import signal
import socket

import harness
import test_rewind
import test_tokens
from harness import SLOWNESS, wait_for
from leases import stop_with_unkillable_child

SSE = {"Accept": "text/event-stream"}
MANY = "WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?) INSERT INTO t SELECT randomblob(?) FROM n"


# ---- Fixture ------------------------------------------------------------------


def workers(node):
    found = []
    for pid in pathlib.Path(f"/proc/{node.pid()}/task/{node.pid()}/children").read_text().split():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if pathlib.Path(f"/proc/{pid}/cmdline").read_bytes().startswith(b"flotilla-changes"):
                found.append(int(pid))
    return found


def open_stream(test, node, database, query, headers=None):
    """Its socket takes little, so that a consumer that does not read soon stalls."""
    c = http.client.HTTPConnection("127.0.0.1", test.cluster[node].http_port, timeout=60 * SLOWNESS)
    test.addCleanup(c.close)
    c.request("GET", f"/_db/{database}/changes?{query}", headers=headers or {})
    c.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 256 << 10)
    return c.getresponse()


def event(stream):
    return json.loads(stream.readline())


def rest(stream):
    return [json.loads(line) for line in stream.read().strip().splitlines()]


class ChangesTest(test_rewind.RewindTest):
    def open(self, node, query, headers=None):
        stream = open_stream(self, node, self.database, query, headers)
        if stream.status != 200:
            self.fail((stream.status, stream.read()))
        return stream

    def events(self, node, query):
        return rest(self.open(node, query + "&to=now"))

    def refusal(self, node, query):
        stream = open_stream(self, node, self.database, query)
        self.assertNotEqual(stream.status, 200, query)
        return stream.status, json.load(stream)["error"]["code"]

    def wait_workers(self, node, n):
        wait_for(f"{n} workers", lambda: len(workers(self.cluster[node])) == n, 40)

    def lose_history(self, node):
        """Returns once the node has a new copy to go on from."""
        folder = test_rewind.track(self.cluster[node], self.database)
        self.events(node, "from=now")
        self.doCleanups()
        self.wait_workers(node, 0)
        (folder.parent.parent / "mend.part").mkdir()  # so that it cannot fetch what it loses
        shutil.move(folder.parent, self.cluster.base / f"lost-{node}-{self.database}")
        wait_for("a new copy", lambda: self.cluster[node].http(f"/_db/{self.database}/history", limit=60) and
                 list(folder.glob("*.ltx")), 60)


# ---- Tests --------------------------------------------------------------------


class TestEvents(ChangesTest):
    def test_each_transaction_is_an_event_with_its_rows(self):
        c = self.client(1, timeout=20.0)
        create = 'CREATE TABLE "a\n""b"(k TEXT PRIMARY KEY, v)'
        first = self.write(c, create)
        for sql in "INSERT INTO {} VALUES ('x', 1)", "UPDATE {} SET v = 2", "DELETE FROM {}":
            self.write(c, sql.format('"a\n""b"'))
        events = self.events(2, f"from={first - 1}")
        row = {"table": 'a\n"b', "rowid": 1, "key": {"k": "x"}}
        one, two = {"k": "x", "v": 1}, {"k": "x", "v": 2}
        self.assertEqual([e["changes"] for e in events], [
            [{"op": "schema", "table": 'a\n"b', "type": "table", "name": 'a\n"b', "before": None, "after": create}],
            [{**row, "op": "c", "before": None, "after": one}],
            [{**row, "op": "u", "before": one, "after": two}],
            [{**row, "op": "d", "before": two, "after": None}]])
        self.assertEqual([e["txid"] for e in events], [str(first + i) for i in range(4)])
        self.assertEqual(rest(self.open(3, f"from={first}&to={first + 2}")), events[1:3])
        self.assertEqual(self.events(1, f"from={first + 2}&summary")[0]["tables"],
                         [{"table": 'a\n"b', "created": 0, "updated": 0, "deleted": 1, "schema": 0}])

    def test_values_are_those_of_sql_over_http(self):
        c, _ = self.fill(n=0)
        long = "replace(hex(zeroblob(50000)), '00', 'a€😀\"')"
        values = ["NULL", "1", "1.0", "-0.0", "0.1", "9e999", "-9e999", "9007199254740993", "-9223372036854775808",
                  "''", "x''", "'1'", "char(10, 92, 127, 8232)", "char(97, 0)", "CAST(x'ff' AS TEXT)",
                  "randomblob(300000)", long, f"{long} || x'e282'"]
        txid = self.write(c, "INSERT INTO t VALUES " + ",".join(f"({v})" for v in values))
        got = [[change["after"]["x"]] for e in self.events(2, f"from={txid - 1}") for change in e["changes"]]
        answer = test_rewind.sql_at(self.cluster[1], self.database, txid, "SELECT x FROM t")[1]
        self.assertTrue(repr(got) == repr(answer["results"][0]["rows"]))

    def test_every_cursor_resumes_on_every_node(self):
        c, _ = self.fill(n=1)
        large = self.write(c, MANY, 1000, 50)
        self.write(c, "INSERT INTO t VALUES (1)")
        for start, options in ("from=0", ""), (f"from={large}", "&snapshot&table=T"):
            events = self.events(1, start + options)
            self.assertGreaterEqual(sum("more" in e for e in events), 2)
            self.assertEqual(sum(change["op"] == "c" for e in events for change in e["changes"]), 1002)
            for i in reversed(range(len(events))):  # backwards, so that no backlog has the place
                self.assertEqual(self.events(2 + i % 2, f"from={events[i]['cursor']}{options}"), events[i + 1:])
        self.assertEqual(self.refusal(1, f"from={events[0]['cursor']}"), (400, "bad_request"))

    def test_a_filter_passes_only_its_tables_and_still_moves_the_cursor(self):
        c, _ = self.fill(n=0)
        stream = self.open(2, "table=t&table=u")
        self.assertEqual(event(stream)["changes"], [])
        txids = [self.write(c, sql) for sql in ("CREATE TABLE u(x)", "CREATE TABLE v(x)", "INSERT INTO t VALUES (1)",
                                                "INSERT INTO v VALUES (1)")]
        events = [event(stream)]
        while int(events[-1]["txid"]) < txids[-1]:
            events.append(event(stream))
        self.assertEqual([change["table"] for e in events for change in e["changes"]], ["u", "t"])

    def test_server_sent_events_resume_by_their_id_and_end_with_204(self):
        _, txids = self.fill()
        *_, before, last = self.events(1, "from=0")
        query = f"from=0&to={txids[-1]}"
        text = self.open(2, query, {**SSE, "Last-Event-ID": before["cursor"]}).read().decode()
        self.assertEqual(text, f"data: {json.dumps(last, separators=(',', ':'))}\nid: {last['cursor']}\n\n")
        self.assertEqual(open_stream(self, 3, self.database, query, {**SSE, "Last-Event-ID": last["cursor"]}).status, 204)

    def test_bad_requests_are_refused(self):
        self.assertEqual(self.refusal(1, "from=0"), (404, "not_found"))
        self.fill()
        for query in ("from=", "from=-1", "from=1x", "from=1-2-3", "from=" + "9" * 30, "from=3&to=2", "to=2", "form=1",
                      "from=1&from=2", "snapshot=no", "table", "table=" + "x" * 5000):
            self.assertEqual(self.refusal(1, query), (400, "bad_request"), query)
        self.assertEqual(self.refusal(1, "from=999"), (410, "gone"))
        txid, _, life = self.events(1, "from=0")[2]["cursor"].split("-")
        self.assertEqual(self.refusal(1, f"from={txid}-{'1' * 16}-{life}"), (410, "gone"))

    def test_a_cursor_of_another_life_is_gone_even_if_the_content_is_equal(self):
        c, _ = self.fill()
        c.close()
        stream = self.open(2, "")
        old = event(stream)["cursor"]
        self.run_cli("drop", self.database, "--yes")
        self.assertEqual(event(stream)["error"]["code"], "gone")
        self.assertRaises(http.client.IncompleteRead, stream.read)
        self.assertEqual(self.refusal(1, f"from={old}"), (410, "gone"))
        self.fill()
        self.assertEqual(self.events(1, "")[0]["cursor"].split("-")[:2], old.split("-")[:2])
        for node in self.cluster:
            self.assertEqual(self.refusal(node.id, f"from={old}"), (410, "gone"))

    def test_a_database_may_still_be_named_changes(self):
        self.assertEqual(self.cluster[1].http("/_db/shop/changes", "PUT", limit=60)[0], 201)
        self.assertEqual(open_stream(self, 1, "shop/changes", "from=0&to=now").status, 200)
        self.assertEqual(self.cluster[1].http("/_db/shop/changes", "DELETE", limit=60)[0], 200)


class TestConsumers(ChangesTest):
    def test_consumers_share_one_process_and_none_runs_without_them(self):
        c, txids = self.fill(n=10)
        streams = {txid: self.open(2, f"from={txid}") for txid in reversed(txids)}
        self.wait_workers(2, 1)
        last = self.write(c, "DELETE FROM t")
        for txid, stream in streams.items():
            self.assertEqual([int(event(stream)["txid"]) for _ in range(txid, last)], list(range(txid + 1, last + 1)))
        self.doCleanups()
        self.wait_workers(2, 0)

    def test_a_stalled_consumer_delays_nobody_and_misses_nothing(self):
        c, txids = self.fill()
        slow, fast = (self.open(2, f"from={txids[-1]}&to={txids[-1] + 1}") for _ in range(2))
        self.write(c, MANY, 3, 3_000_000)
        events = rest(fast)
        self.assertEqual(len(events), 3)
        self.assertTrue(rest(slow) == events)

    def test_a_stream_outlives_its_worker_in_the_middle_of_a_row(self):
        c, _ = self.fill()
        txid = self.write(c, MANY, 1, 8_000_000)
        self.wait_workers(1, 0)
        stream = self.open(1, f"from={txid - 1}&to={txid}")
        beginning = stream.read(1000)
        os.kill(*workers(self.cluster[1]), signal.SIGKILL)
        row = json.loads(beginning + stream.read())["changes"][0]["after"]
        self.assertTrue(row == {"x": {"blob": c.one("SELECT lower(hex(x)) FROM t ORDER BY rowid DESC LIMIT 1")}})

    def test_a_node_stops_cleanly_though_its_worker_cannot_be_killed(self):
        node = self.cluster[2]
        node.kill(signal.SIGTERM)
        node.start()  # as a child of this test, which needs its exit code
        self.fill()
        event(self.open(2, ""))
        self.wait_workers(2, 1)
        self.assertEqual(stop_with_unkillable_child(node, *workers(node)), 0)

    def test_other_nodes_fill_a_gap_until_none_has_it(self):
        c, _ = self.fill()
        events = self.events(1, "from=0")
        self.lose_history(1)
        self.lose_history(2)
        stream = self.open(1, f"from={events[0]['cursor']}")
        self.assertEqual([event(stream) for _ in events[1:]], events[1:])
        self.wait_workers(1, 1)
        self.assertEqual(self.write(c, "DELETE FROM t"), int(event(stream)["txid"]))
        self.lose_history(3)
        # With other arguments, because a backlog may still have these events.
        self.assertEqual(self.refusal(1, f"from={events[0]['cursor']}&summary"), (410, "gone"))

    def test_a_node_without_a_majority_says_so_instead_of_staying_silent(self):
        self.fill()
        stream = self.open(1, "")
        event(stream)
        self.cluster[2].kill()
        self.cluster[3].kill()
        self.assertIn(b'event: error\ndata: {"error":{"code":"no_leader"', self.open(1, "", SSE).read(48))
        self.assertEqual(event(stream)["error"]["code"], "no_leader")
        self.assertEqual(len(rest(self.open(1, "from=1&to=3"))), 2)
        self.open(1, "from=1")
        self.cluster[1].kill(signal.SIGTERM)


class TestTokens(test_tokens.TokenTest):
    nodes = 1

    def test_a_stream_needs_the_role_read_for_as_long_as_it_lasts(self):
        def open_with(token, database=test_tokens.OWN):
            return open_stream(self, 1, database, "", {"Authorization": f"Bearer {token}", "X-Forwarded-For": "192.0.2.1"})

        self.make_tenants()
        reader = self.token("read", test_tokens.OWN, name="reader")
        self.assertEqual(open_with(self.token("monitor")).status, 403)
        self.assertEqual(open_with(reader, test_tokens.OTHER).status, 403)
        stream = open_with(reader)
        self.assertEqual(event(stream)["changes"], [])
        self.revoke("reader")
        self.ok(self.sql(self.all, "INSERT INTO t VALUES ('secret')"))
        self.assertEqual(event(stream)["error"]["code"], "access_ended")


if __name__ == "__main__":
    harness.main()
