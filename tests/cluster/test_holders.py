#!/usr/bin/python3
"""A client that is refused the write lock learns who held it; so do its node's events and log."""
import os
import re
import time

import harness
import suite

SECRET = "INSERT INTO t VALUES ('secret')"
WAYS = {"a timeout": (0.5, [SECRET]), "no timeout": (0, [SECRET]), "read first": (5, ["BEGIN", "SELECT * FROM t", SECRET])}


@suite.alone
class TestHolders(harness.ClusterTest):
    env = {**harness.PATIENT, "FLOTILLA_MAX_TRANSACTION_MS": "60000"}

    def setUp(self):
        super().setUp()
        self.client(1).sql("CREATE TABLE t(v)")
        self.cluster.wait_converged(self.database)
        self.leader, (self.one, self.two) = self.cluster.leader(), self.cluster.followers()

    def hold(self, node, *first):
        """Returns a pattern for its description."""
        holder = self.client(node)
        self.since = time.monotonic()
        holder.call("how_long", "main", [*first, "BEGIN IMMEDIATE", SECRET])
        time.sleep(1.3)
        return rf"lock \(node {node.id}, process {holder.process.pid} python3\S*, user {os.geteuid()}\b.*?, for (\d+) ms\)"

    def assert_told(self, node, who, way):
        client = self.client(node, timeout=WAYS[way][0])
        self.assert_sql_fails([harness.BUSY], lambda: client.call("how_long", "main", WAYS[way][1]))
        error = client.one("SELECT last_error FROM flotilla_client")
        self.assertRegex(error, who)
        self.assertTrue(1000 <= int(re.search(who, error)[1]) <= (time.monotonic() - self.since) * 1000, error)

    def assert_recorded(self, node, who, times):
        events = node.http("/events")[1]["events"]
        self.assertEqual([e["count"] for e in events if re.search(who, e["text"])], [times], events)
        self.assertEqual(len(harness.wait_for("the line", lambda: re.findall(who, node.log()))), 1)
        self.assertNotIn("secret')", node.log() + str(events))

    def assert_all_learn(self, who, nodes):
        for node in nodes:
            for way in WAYS:
                with self.subTest(node=node.id, way=way):
                    self.assert_told(node, who, way)
            self.assert_recorded(node, who, len(WAYS))

    def test_on_a_follower(self):
        self.assert_all_learn(self.hold(self.one), self.cluster)

    def test_pipelined_on_the_leader(self):
        self.assert_all_learn(self.hold(self.leader, "PRAGMA flotilla_pipeline = on", SECRET), [self.leader, self.one])

    def test_a_guest_holds_it(self):
        self.one.kill()
        who = self.hold(self.one)
        self.assert_told(self.two, who, "a timeout")
        self.assert_recorded(self.two, who, 1)
        neighbour = self.client(self.one, timeout=0.5)
        self.assert_sql_fails([harness.BUSY], lambda: neighbour.sql(SECRET))
        self.assertIn(re.search(r"process \d+", who)[0], neighbour.one("SELECT last_error FROM flotilla_client"))

    def test_a_guest_is_refused(self):
        self.two.kill()
        self.assert_told(self.two, self.hold(self.one), "a timeout")


if __name__ == "__main__":
    harness.main()
