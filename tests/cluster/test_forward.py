#!/usr/bin/python3
"""Writes over HTTP that a follower passes to its distant leader (daemon/http/forward.h)."""
import collections
import concurrent.futures
import http.client
import itertools
import json
import os
import signal

import suite
from distant import DistantTest, counter
from harness import wait_for


@suite.alone
class TestForwarding(DistantTest):
    trip_ms = 20
    env = {**DistantTest.env, "FLOTILLA_DRAIN_GRACE": "0", "FLOTILLA_DRAIN_DURATION": "0"}

    def post(self, node, sql, *params):
        c = http.client.HTTPConnection("127.0.0.1", self.cluster[node].http_port, timeout=60)
        try:
            c.request("POST", f"/_db/{self.database}/sql", json.dumps({"sql": sql, "params": params}))
            answer = c.getresponse()
            return answer.status, json.load(answer)
        finally:
            c.close()

    def write(self, node):
        while not self.ending:
            n = next(self.numbers)
            self.statuses[n] = self.post(node, "INSERT INTO t VALUES (?)", n)[0]
            if self.statuses[n] == 200:
                answer = self.post(node, "SELECT count(*) FROM t WHERE n = ?", n)[1]
                self.assertEqual(answer["results"][0]["rows"], [[1]], "its own write, on the same node")

    def await_forwarding(self, nodes):
        before = {node: counter(self.cluster[node], "forwarded_writes") for node in nodes}
        wait_for("forwarded writes", lambda: all(
            counter(self.cluster[node], "forwarded_writes") > n + 60 for node, n in before.items()), 40)

    def under_load(self, fault):
        """Returns the statuses that occurred. Each must be true of its row."""
        self.numbers, self.statuses, self.ending = itertools.count(), {}, False
        with concurrent.futures.ThreadPoolExecutor(12) as pool:
            writers = [pool.submit(self.write, node) for node in (2, 3) * 6]
            try:
                self.await_forwarding([2, 3])
                fault()
                done = len(self.statuses)
                wait_for("more writes", lambda: len(self.statuses) > done + 60, 40)
            finally:
                self.ending = True
                for writer in writers:
                    writer.result()
        self.revive()
        self.cluster.wait_converged(self.database)
        rows = collections.Counter(n for n, in self.client(2).sql("SELECT n FROM t"))
        for n, status in self.statuses.items():
            self.assertIn(rows[n], {200: [1], 504: [0, 1]}.get(status, [0]), f"status {status}")
        return set(self.statuses.values())

    def test_a_leader_that_stops_fails_no_write(self):
        self.assertEqual(self.under_load(lambda: self.cluster[1].kill(signal.SIGTERM)), {200})

    def test_the_history_names_the_caller_of_a_forwarded_write(self):
        self.under_load(lambda: None)
        transactions = self.cluster[1].http(f"/_db/{self.database}/history?count=200")[1]["transactions"]
        self.assertEqual({t["by"].partition(", ")[2] for t in transactions if int(t["txid"]) > 3}, {f"HTTP, uid {os.geteuid()}"})

    def test_a_new_leader_fails_no_write(self):
        self.assertEqual(self.under_load(lambda: self.cluster.make_lead(self.cluster[2])), {200})

    def test_a_lost_leader_leaves_outcomes_unknown_and_nothing_is_written_twice(self):
        def lose_it():
            self.proxy.command("cut-one-way", 1, 2)
            done = len(self.statuses)
            wait_for("writes of node 3", lambda: len(self.statuses) > done + 30, 40)
            self.cluster[1].kill()
            self.proxy.command("heal")
        self.assertLessEqual(self.under_load(lose_it), {200, 504})

    def test_a_write_that_asks_about_its_node_stays_there(self):
        def ask():
            answer = self.post(2, "DELETE FROM t WHERE 0; SELECT node_id FROM Flotilla_status")[1]
            self.assertEqual(answer["results"][1]["rows"], [[2]])
        self.assertEqual(self.under_load(ask), {200})


if __name__ == "__main__":
    suite.main()
