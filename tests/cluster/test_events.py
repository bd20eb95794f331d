#!/usr/bin/python3
"""/events: what a node has kept for somebody who looks later."""
import datetime
import time

import harness
from harness import BUSY, wait_for


def events(node, kind):
    return [e for e in node.http("/events")[1]["events"] if e["kind"] == kind]


class TestEvents(harness.ClusterTest):
    def fill(self, node):
        client = self.client(node, timeout=30)
        client.sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)
        return client

    def test_a_flood_of_refused_writes_leaves_the_leaders(self):
        old, node, other = self.cluster.leader(), *self.cluster.followers()
        client = self.fill(node)
        begun = time.time()
        old.kill()
        new = self.cluster.leader(30)
        wait_for("the event", lambda: events(node, "leader")[0]["text"] == f"node {new.id} leads", 30)
        at = datetime.datetime.fromisoformat(events(node, "leader")[0]["at"]).timestamp()
        self.assertTrue(begun - 1 <= at <= time.time() + 1)
        other.kill()
        wait_for("no leader", lambda: not node.http("/status")[1]["leader"], 30)
        leaders = events(node, "leader")
        client.sql("PRAGMA busy_timeout = 1")
        for _ in range(100):
            self.assert_sql_fails([BUSY], lambda: client.sql("INSERT INTO t VALUES (1)"))
        refused = [e for e in events(node, "write_refused") if e["database"] == self.database]
        self.assertEqual([e["text"] for e in refused], ["write refused: no leader"])
        self.assertGreaterEqual(refused[0]["count"], 100)
        self.assertEqual(events(node, "leader"), leaders)
        self.assertTrue(events(node, "leader_lost"))

    def test_a_resync(self):
        node = self.cluster.followers()[0]
        self.fill(node)
        done = self.cluster.cli("resync", "--node", str(node.id))
        self.assertEqual(done.returncode, 0, done.stderr)
        found = wait_for("the event", lambda: events(node, "resync"), 30)
        self.assertRegex(found[0]["text"], rf"^resync of node {node.id} from node \d \(forced\)")
        self.assertTrue(found[0]["database"])


class TestOneNode(harness.ClusterTest):
    nodes = 1

    def test_writers_that_take_turns_are_no_event(self):
        clients = [self.client(1, timeout=60) for _ in range(3)]
        clients[0].sql("CREATE TABLE t(x)")
        for client in clients:
            client.send("repeat", "main", "INSERT INTO t VALUES (1)", 200)
        for client in clients:
            client.receive(120)
        self.assertEqual(events(self.cluster[1], "write_refused"), [])


if __name__ == "__main__":
    harness.main()
