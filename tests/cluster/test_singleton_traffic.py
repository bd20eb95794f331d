#!/usr/bin/python3
"""Requests reach notes_server.py under `flotilla run --singleton` through doc/haproxy.cfg, while the
daemons restart, the program moves and its machine dies."""
import json
import unittest
import urllib.request

import harness
import suite
import traffic
from harness import figure, wait_for

SERVER = harness.SOURCE / "tests/cluster/notes_server.py"
NEXT = harness.BUILD / "tests/cluster/next/flotillad"


# ---- Fixture ------------------------------------------------------------------


class Notes:
    def __init__(self, port):
        self.url = f"http://127.0.0.1:{port}/"

    def store(self, name):
        with urllib.request.urlopen(self.url + name, b"", timeout=90) as answer:
            answer.read()

    def names(self):
        with urllib.request.urlopen(self.url, timeout=90) as answer:
            return json.load(answer)


@unittest.skipUnless(traffic.HAPROXY, traffic.NEEDS_HAPROXY)
class TrafficTest(harness.ClusterTest):
    env = {"FLOTILLA_DRAIN_GRACE": "200", "FLOTILLA_DRAIN_DURATION": "1000"}

    def serve(self, how):
        self.how, self.site = how, traffic.Site(self, self.cluster.base)
        self.site.start_proxy()
        for node, port in self.site.ports.items():
            self.site.start_runner(node, f"--how={how}", [harness.PYTHON, SERVER, node.db(self.database), str(port)],
                                   env=harness.child_environment())
        notes = Notes(self.site.port)
        wait_for("the first answer", lambda: notes.names() == [], 30)
        self.visitors = traffic.Visitors(self.site, notes)

    def assert_rollouts_unnoticed(self, daemons):
        starts = self.site.starts()
        with self.visitors:
            for i, daemon in enumerate(daemons):
                self.cluster.make_lead(self.cluster[i % self.nodes + 1])
                self.site.roll(self.visitors, daemon)
        figure(f"{len(daemons)} rollouts by {self.how}: {len(self.site.starts()) - len(starts)} restarts, "
               f"{self.visitors.figures()}")
        self.assertEqual(self.site.starts(), starts, self.site.log())
        self.assertEqual(self.visitors.failures, [], self.site.log())
        self.visitors.assert_nothing_lost()

    def assert_traffic_follows(self, event):
        """Only the requests that the old server had accepted may fail: one write and one read of each visitor."""
        with self.visitors:
            event()
            self.visitors.wait_served()
        figure(f"{event.__name__} by {self.how}: {self.visitors.figures()}")
        self.assertNotIn("Error 503", str(self.visitors.failures), self.site.log())
        self.assertLessEqual(len(self.visitors.failures), 2 * traffic.VISITORS,
                             f"{self.visitors.failures}{self.site.log()}")
        self.visitors.assert_nothing_lost()
        self.assertEqual([n for n in self.cluster.running() if n.http(f"/readyz?program={self.site.name}")[0] == 200],
                         [self.site.holder()])


# ---- Tests --------------------------------------------------------------------


class TestTraffic(TrafficTest):
    def move_roll_and_die(self, how):
        self.serve(how)
        self.assert_traffic_follows(self.site.move)
        self.assert_rollouts_unnoticed([harness.DAEMON])
        self.assert_traffic_follows(self.site.kill_machine)

    def test_extension(self):
        self.move_roll_and_die("extension")

    def test_seccomp(self):
        self.move_roll_and_die("seccomp")


@suite.extra
class TestManyRollouts(TrafficTest):
    method = "extension"

    def test_twenty_rollouts(self):
        """An upgrade cannot be undone, so each method has a cluster of its own."""
        self.serve(self.method)
        self.assert_traffic_follows(self.site.move)
        self.assert_rollouts_unnoticed([harness.DAEMON] * 15 + [NEXT] * 5)
        self.site.stop()
        self.cluster.assert_same_bytes(self, self.database)


class TestManyRolloutsBySeccomp(TestManyRollouts):
    method = "seccomp"


if __name__ == "__main__":
    harness.main()
