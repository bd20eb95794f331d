#!/usr/bin/python3
"""The verdict in /status, held against what a write really does; and the commands of its problems, typed
into a shell as they are."""
import contextlib
import os
import shutil
import signal
import sqlite3
import subprocess

import faultproxy
import harness
import test_membership
from harness import BUSY, FULL, UNKNOWN, wait_for


def wait_verdict(node, state, may_fail, words=""):
    last = None

    def holds():
        nonlocal last
        last = node.http("/status")[1]["writes"]
        return (last["state"], last["may_fail"]) == (state, may_fail) and words in last["why"]
    try:
        wait_for(f"node {node.id} to say {state}, {may_fail}, {words!r}", holds, 60)
    except AssertionError as e:
        raise AssertionError(f"{e}; it says {last}") from None


class Verdicts:
    def assert_writes(self, node):
        client = self.client(node, timeout=30)
        wait_for(f"a write on node {node.id}", lambda: client.sql("CREATE TABLE IF NOT EXISTS t(x)") or
                 client.sql("INSERT INTO t VALUES (1) RETURNING 1"), 60)
        return client

    def assert_refused(self, client, *codes):
        client.sql("PRAGMA busy_timeout = 300")
        self.assert_sql_fails(codes, lambda: client.sql("INSERT INTO t VALUES (2)", limit=60))

    def type_commands(self, node, check, label=""):
        """Those of that problem that have these words in their label. Returns what they have printed."""
        def find():
            return [p for p in node.http("/status")[1]["problems"] if p["check"] == check]
        commands = wait_for(f"the problem '{check}'", find, 30)[0]["commands"]
        commands = [c for c in commands if label in c["label"]]
        self.assertTrue(commands)
        env = harness.child_environment({"PATH": f"{harness.CLI.parent}:{os.environ['PATH']}"})
        printed = ""
        for c in commands:
            done = subprocess.run(c["command"], shell=True, cwd="/", env=env, text=True,
                                  capture_output=True, timeout=120 * harness.SLOWNESS)
            self.assertEqual(done.returncode, 0, f"{c}: {done.stdout}{done.stderr}")
            printed += done.stdout
        return printed


class TestThree(Verdicts, harness.ClusterTest):
    def test_nodes_die_and_the_command_brings_them_back(self):
        for node in self.cluster:
            wait_verdict(node, "work", 1)
        first, second, last = self.cluster.leader(), *self.cluster.followers()
        first.kill()
        for node in (second, last):
            wait_verdict(node, "work", 0)
        client = self.assert_writes(last)
        second.kill()
        wait_verdict(last, "fail_here", None, "reaches 1 of 3")
        self.assert_refused(client, BUSY)
        self.assertIn("event=", self.type_commands(last, f"node {first.id}"))
        wait_verdict(last, "work", 1)

    def test_lame_ducks_vote_and_lead(self):
        one, two, three = self.cluster
        for node in self.cluster:
            self.assert_writes(node).close()
        self.clients.clear()
        for node in (one, two):
            self.assertEqual(self.cluster.cli("drain", "--node", str(node.id)).returncode, 0)
        wait_verdict(one, "work", 1, "out of service")
        self.assert_writes(one)
        three.kill()
        wait_verdict(one, "work", 0)
        self.assert_writes(one)
        self.type_commands(one, "node 2")
        self.type_commands(one, "node")
        one.wait_ready(60)
        two.wait_ready(60)


class TestOne(Verdicts, harness.ClusterTest):
    nodes = 1

    def test_it_works_and_must_not_fail(self):
        wait_verdict(self.cluster[1], "work", 0, "only voter")
        self.assert_writes(self.cluster[1])


class TestDisks(Verdicts, harness.ClusterTest):
    env = harness.PATIENT

    def restart(self, node, share=None):
        """With that share of its min-free free: below 1 its disk is low, below 0.5 it takes nothing."""
        node.kill(signal.SIGTERM)
        env = share and {"FLOTILLA_MIN_FREE": str(int(shutil.disk_usage(node.dir).free / share))}
        node.start(wait=False, env=env)

    def wait_no_room(self, node, leader):
        """Until then the node may still be down, which gives the same verdict. And without it the leader
        would lose its majority at the next restart."""
        def is_told():
            return any(p["check"] == f"node {node.id}" and "no room" in p["why"]
                       for p in leader.http("/status")[1]["problems"])
        wait_for(f"node {node.id} to report that it has no room", is_told, 60)
        wait_for(f"node {node.id} to hear the leader", lambda: node.http("/status")[1]["leader"], 60)

    def test_one_is_low_and_then_a_majority_is_full(self):
        one, two, three = self.cluster
        if shutil.disk_usage(one.dir).free > 200 << 30:
            self.skipTest("the largest min-free is too small for this disk")
        for node in self.cluster:
            self.assert_writes(node).close()
        self.clients.clear()
        self.cluster.make_lead(three)
        self.restart(one, 0.7)
        wait_verdict(one, "fail_here", 1, "disk is full")
        self.assert_refused(self.client(one), FULL)
        wait_verdict(three, "work", 1)
        self.restart(one, 0.25)
        self.wait_no_room(one, three)
        wait_verdict(three, "work", 0)
        client = self.assert_writes(three)
        self.restart(two, 0.25)
        self.wait_no_room(two, three)
        wait_verdict(three, "fail", None, "Only 1 of 3")
        self.assert_refused(client, FULL)
        self.type_commands(three, "node 2")


class TestDecision(Verdicts, harness.ClusterTest):
    def test_a_name_that_a_shell_would_obey(self):
        """Each node's copy was changed in another way while all were down."""
        self.database = "it's $(false) & more"
        name = f"{self.database}.db"
        self.assert_writes(self.cluster[1]).close()
        self.clients.clear()
        self.cluster.wait_converged(name)
        for node in self.cluster:
            node.kill(signal.SIGTERM)
        for node in self.cluster:
            with contextlib.closing(sqlite3.connect(node.db(self.database), isolation_level=None)) as db:
                db.execute("UPDATE t SET x = ?", (f"of {node.id}",))
        for node in self.cluster:
            node.start(wait=False)
        one = self.cluster[1]
        wait_for("all copies to be known", lambda: len(one.http("/status")[1]["problems"][0]["commands"]) == 4, 60)
        wait_verdict(one, "work_partly", 1)
        self.type_commands(one, f"database {name}", "node 2")
        self.wait_rows(one, "of 2", "SELECT x FROM t", 60)
        wait_verdict(one, "work", 1)


class TestStandby(Verdicts, test_membership.MembershipTest):
    def test_it_has_no_vote(self):
        self.fill().close()
        self.clients.clear()
        new = self.new_node(4)
        wait_verdict(new, "fail_here", None, "waiting to be added")
        self.member("add", f"4=127.0.0.1:{new.port}", "--standby")
        for node in self.everybody():
            wait_verdict(node, "work", 1, "3 of 3")
        self.cluster[3].kill()
        wait_verdict(new, "work", 0)
        self.client(new, timeout=30).sql("INSERT INTO t(v) VALUES (1)")
        self.cluster[2].kill()
        wait_verdict(new, "fail_here", None, "reaches 1 of 3")


class TestElection(Verdicts, harness.ClusterTest):
    def test_writes_wait(self):
        """The two that come back would not stand for election for ten minutes."""
        self.cluster.kill_all()
        for node in list(self.cluster)[:2]:
            node.start(wait=False, env={"FLOTILLA_ELECTION": "600000", "FLOTILLA_WATCHDOG": "0"})
        wait_verdict(self.cluster[1], "wait", None, "being elected")
        self.cluster.kill_all()


class TestCutOff(Verdicts, faultproxy.PartitionTest):
    def test_it_speaks_only_for_itself(self):
        alone, others = self.cluster.leader(), self.cluster.followers()
        client = self.assert_writes(alone)
        self.proxy.cut([alone.id], [n.id for n in others])
        wait_verdict(alone, "fail_here", None, "they may still write")
        self.assert_refused(client, BUSY, UNKNOWN)
        wait_verdict(others[0], "work", 0)
        self.assert_writes(others[0])


if __name__ == "__main__":
    harness.main()
