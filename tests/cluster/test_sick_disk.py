#!/usr/bin/python3
"""Disks hang or are slow: who leads, and what every form of the status says."""
import contextlib
import datetime
import json
import time

import lab
import suite
from backups import CLOCKSHIFT
from harness import wait_for


def causes(problems):
    return [(p["cause"], *p["nodes"]) for p in problems if "cause" in p]


class SickTest(lab.LabTest):

    def assert_all_name(self, nodes, cause, words, may_fail=0):
        """Every form of the status has this one cause: (name, node, …)."""
        for node in (self.cluster[n] for n in nodes):
            def named():
                status = node.status()
                return causes(status["problems"]) == [cause] and status["writes"]["state"] == "work" and status
            status = wait_for(f"node {node.id} to name {cause}", named, 15)
            self.assertEqual((status["writes"]["may_fail"], status["status"]), (may_fail, "degraded"))
            self.assertIn(words, status["writes"]["why"])
            self.assertEqual(causes(node.http("/_raft/sync-status")[1]["problems"]), [cause])
            self.assertEqual(node.http("/readyz")[0], 200)
            self.assertIn(words, node.http("/readyz?verbose")[1])
            metrics = node.http("/metrics")[1]
            self.assertIn(f'flotilla_sick{{cause="{cause[0]}",id="{cause[1]}"', metrics)
            self.assertIn(f"flotilla_nodes_may_fail {may_fail}\n", metrics)
        for command in ("status", "sync-status"):
            done = self.cluster.cli(command)
            self.assertEqual((done.returncode, done.stdout.count(words)), (1, 1), done.stdout + done.stderr)
        self.assertEqual(causes(json.loads(self.cluster.cli("status", "-o", "json").stdout)["sick"]), [cause])

    def wait_well(self):
        wait_for("all to be well", lambda: self.cluster.cli("status").returncode == 0, 30)

    def wait_other_leader(self):
        wait_for("another leader", lambda: any(self.cluster[n].status()["is_leader"] for n in (2, 3)), 30)


class TestOneDisk(SickTest):
    """Without ext4's journal, only writes that must reach the device wait. So the event loop goes on."""
    disks = {1: lab.NO_JOURNAL}

    def hang_the_leader(self, what):
        start = time.monotonic()
        self.cluster[1].disk.hang()
        self.wait_other_leader()
        code, text = self.cluster[1].http("/readyz")
        seconds = time.monotonic() - start
        suite.speed(f"{what} leader's disk hangs, until it has handed over", seconds, 5)
        self.assertEqual(code, 503)
        self.assertIn("disk hangs", text)
        self.assertEqual(self.cluster[1].status()["writes"]["state"], "fail_here")
        self.assert_all_name((2, 3), ("disk_hangs", 1), "its disk hangs")

    @suite.benchmark
    @suite.quickest
    def test_a_busy_leader_hands_over(self):
        writers = [self.writer(2), self.writer(3)]
        self.hang_the_leader("a busy")
        self.assertEqual([dict(w.since(0).errors) for w in writers], [{}, {}])
        self.cluster[1].disk.release()
        self.wait_well()
        self.writer(1)

    @suite.benchmark
    def test_an_idle_leader_hands_over(self):
        time.sleep(3)  # until the journal is sealed, and nothing else writes
        self.hang_the_leader("an idle")

    def test_orders_do_not_count_on_a_hung_node(self):
        self.cluster.make_lead(self.cluster[2])
        self.cluster[1].disk.hang()
        self.assert_all_name((2, 3), ("disk_hangs", 1), "its disk hangs")
        self.assertIn("does not store", self.cluster.cli("transfer", "--node", "1").stderr)
        self.assertIn("no majority", self.cluster.cli("member", "demote", "3").stderr)
        self.assertIn("no more nodes may fail", self.cluster.order("drain", "--node", "3"))
        self.cluster.order("sql", "app", "INSERT INTO t VALUES (1)")
        self.cluster.order("backup", "app", "copy.db")
        self.assertIn("disk does not answer", self.cluster.cli("history", "app").stderr)
        self.cluster[3].kill()
        wait_for("the verdict", lambda: self.cluster[2].status()["writes"]["state"].startswith("fail"))


class TestRequests(SickTest):
    disks = {3: lab.NO_JOURNAL}
    env = {"FLOTILLA_KV": "kv"}

    def test_what_needs_the_hung_disk_is_refused_and_not_done(self):
        sick, well = self.cluster[3], self.cluster[1]
        sick.disk.hang()
        wait_for("node 3 to be unready", lambda: not sick.ready())
        for method, path in [("GET", "/api/kv"), ("DELETE", "/api/kv/x"), ("PUT", "/_db/new"),
                             ("DELETE", "/_db/app"), ("GET", "/_db/app/backup")]:
            with self.subTest(f"{method} {path}"):
                code, answer = sick.http(path, method)
                self.assertEqual((code, "disk_hangs" in str(answer)), (503, True), answer)
        sick.disk.release()
        self.wait_well()
        self.assertEqual((well.db("app").exists(), well.db("new").exists()), (True, False))


class TestFrozenFileSystem(SickTest):
    """Even a write to the kernel's cache waits, and so may the event loop."""
    disks = {1: lab.JOURNAL}

    @contextlib.contextmanager
    def frozen(self):
        self.cluster[1].disk.freeze()
        yield
        self.cluster[1].disk.release()

    def test_the_others_go_on_and_suspect_the_disk(self):
        writer = self.writer(2, pause=0)
        self.writer(1, pause=0)
        with self.frozen():
            seen, = lab.watch([writer], 6)
            suite.assert_deadline(seen.longest_gap, 5)
            self.wait_other_leader()
            cause, = causes(self.cluster[2].status()["problems"])
            self.assertIn(cause, [("daemon_silent", 1), ("disk_hangs", 1)])
            self.assert_all_name((2, 3), cause, "its disk")
            self.assertRegex(self.cluster[1].log(), "event=(daemon_waits_for_disk|disk_hangs)")
        self.wait_well()

    @suite.quickest
    def test_a_log_on_that_disk_does_not_stop_the_loop(self):
        node = self.cluster[1]
        node.kill()
        self.addCleanup(setattr, node, "log_path", node.log_path)
        node.log_path = node.disk.mount_point / "log"
        node.start()
        self.cluster.make_lead(self.cluster[2])
        self.wait_well()
        time.sleep(1)  # for the node to store the new term's entries
        with self.frozen():
            self.assert_all_name((2, 3), ("disk_hangs", 1), "its disk hangs")
            self.assertEqual(node.http("/readyz")[0], 503)
        wait_for("the line that had to wait", lambda: "event=disk_hangs" in node.log())


class TestAllDisks(SickTest):
    disks = dict.fromkeys((1, 2, 3), lab.NO_JOURNAL)

    def elections(self):
        return self.cluster[2].status()["counters"]["elections"]

    def test_the_same_stall_causes_no_election(self):
        writer, before = self.writer(2), self.elections()
        for node in self.cluster:
            node.disk.hang()
        wait_for("the verdict", lambda: all(n.status()["writes"]["state"] == "fail" for n in self.cluster))
        for number in (3, 2, 1):  # the worst order for the leader
            time.sleep(1)
            self.cluster[number].disk.release()
        writer.wait_commit()
        self.wait_well()
        self.assertEqual(self.elections(), before)

    def test_slow_disks_keep_their_leader_and_can_elect_another(self):
        writer, before = self.writer(2, timeout=30), self.elections()
        for node in self.cluster:
            node.disk.slow_down(0.5 + node.id / 10)
        seen, = lab.watch([writer], 20)
        self.assertTrue(0 < seen.commits < 100, seen)
        self.assertEqual(self.elections(), before)
        self.cluster[1].kill()
        self.wait_other_leader()
        writer.wait_commit(60)

    @suite.quickest
    def test_a_fast_candidate_waits_for_a_slow_voter(self):
        writer = self.writer(2, timeout=30)
        self.cluster[3].disk.slow_down(1.1)
        time.sleep(4)  # only node 2 has the whole log now
        self.cluster[1].kill()
        self.wait_other_leader()
        writer.wait_commit(60)


class TestOtherCauses(SickTest):

    @suite.quickest
    def test_the_link_between_the_followers(self):
        self.cluster[2].ignore(self.cluster[3])
        self.assert_all_name((1, 2, 3), ("link_down", 2, 3), "no link with node 3")
        self.cluster.heal()
        self.wait_well()

    def test_a_link_that_is_too_slow(self):
        self.cluster[3].throttle(1)
        self.writer(1, "INSERT INTO t VALUES (randomblob(50000))")
        self.assert_all_name((1, 2), ("link_slow", 3, 1), "its link with the leader, node 1")
        wait_for("node 3 to be unready", lambda: self.cluster[3].http("/readyz")[0] == 503, 30)

    def test_a_certificate_that_expired_a_minute_ago(self):
        node, clock = self.cluster[3], self.cluster.base / "clock"
        node.kill()
        node.start(env={"LD_PRELOAD": str(CLOCKSHIFT), "CLOCKSHIFT": str(clock)})
        self.wait_well()
        end = datetime.datetime.fromisoformat(node.status()["encryption"]["expires_at"]).timestamp()
        clock.symlink_to(str(int(end - time.time()) + 60))
        self.assert_all_name((1, 2, 3), ("certificate_expired", 3), "has expired")
        self.assertEqual([p["serious"] for p in node.status()["problems"] if "cause" in p], [True])

    @suite.quickest
    def test_a_node_that_is_cut_off_is_not_taken_for_a_hung_one(self):
        self.cluster.cut(self.cluster[3])
        end = time.monotonic() + 8
        while time.monotonic() < end:
            problems = self.cluster[1].status()["problems"]
            self.assertLessEqual(set(causes(problems)), {("link_slow", 3, 1)})
            time.sleep(0.2)
        self.assertEqual([(p["check"], p["why"]) for p in problems], [("node 3", "does not answer")])
        self.cluster.order("sql", "app", "INSERT INTO t VALUES (1)", "--nodes",
                           ",".join(f"{self.cluster[n].host}:{self.cluster[n].http_port}" for n in (3, 1)))


if __name__ == "__main__":
    lab.main()
