#!/usr/bin/python3
"""The setting prefer-leader: leadership goes to a named node that is well, and stays there."""
import signal
import subprocess

import harness
import suite
from harness import wait_for


class TestPreferredLeader(harness.ClusterTest):
    env = {"FLOTILLA_PREFER_LEADER": "3", "FLOTILLA_ELECTION": "2000"}

    def test_it_takes_over_again_after_a_crash_and_no_write_fails(self):
        preferred, writer = self.cluster[3], self.client(1, timeout=30)
        writer.sql("CREATE TABLE t(n)")
        writer.send("transactions", "main", ["INSERT INTO t VALUES (1)"], 10 ** 6, 20)
        preferred.kill()
        wait_for("the reason", lambda: "names node 3, which does not lead: it is not connected"
                 in self.cluster.cli("status").stdout, 30)
        preferred.start()
        wait_for("node 3 to lead", lambda: self.cluster.find_leader() is preferred, 90)
        writer.process.send_signal(signal.SIGUSR1)
        self.assertEqual(writer.receive(40), 0)
        self.assertIsNone(preferred.http("/status")[1]["preferred_leader"])

    def test_a_leader_that_stops_chooses_it(self):
        self.cluster.make_lead(self.cluster[1])
        wait_for("node 3 to be well", lambda: self.cluster.find_leader() is self.cluster[3] or
                 "takes over" in str(self.cluster[1].http("/status")[1]["preferred_leader"]), 30)
        self.cluster[1].kill(signal.SIGTERM)
        self.assertRegex(self.cluster[1].log().rpartition("leadership_transfer")[2], "^ to=3")

    def test_only_numbers_of_nodes_are_taken(self):
        def read(value):
            return subprocess.run([*self.cluster[1].argv, f"--prefer-leader={value}", "--print-config"],
                                  capture_output=True, text=True, env=harness.child_environment())
        self.assertIn('prefer_leader = "2,1";', read("2, 1").stdout)
        for value in "0", "1,", ",1", "1 2", "node1", "65536", "1," * 9 + "1":
            self.assertIn("prefer-leader must be", read(value).stderr, value)


class TestSettingsThatDisagree(harness.ClusterTest):
    by_hand = True
    env = {"FLOTILLA_ELECTION": "2000"}

    def test_nodes_that_name_each_other_hand_nothing_over(self):
        for node in self.cluster:
            node.kill()
            node.start(more_flags=[f"--prefer-leader={node.id % 3 + 1}"])
        wait_for("the reason", lambda: "its own prefer-leader does not name it"
                 in str(self.cluster.leader().http("/status")[1]["preferred_leader"]), 30)
        self.assertNotIn("prefer-leader names", self.cluster.logs())


if __name__ == "__main__":
    suite.main()
