#!/usr/bin/python3
"""`flotilla run --singleton`: when the program stays, when it moves, and that it never writes from two
nodes (doc/reference/programs.md). test_program_status.py has what administrators see."""
import errno
import itertools
import os
import pathlib
import re
import signal
import subprocess
import time

import faultproxy
import harness
import suite
from harness import SqlError, Timed, has_ended, wait_for
from leases import INSERT, Runners, freeze, stop_clock
from running import SHARED, STATIC

numbers = itertools.count()


class SingletonTest(Runners, faultproxy.PartitionTest):
    def setUp(self):
        super().setUp()
        self.make_table()

    def start_on(self, first, kind=STATIC, grace=(), others_grace=(), ignores=True):
        """Returns the instance on that node, once the other nodes stand by."""
        self.name, self.runs = f"p{next(numbers)}", {}
        self.start_runner(first, ["--singleton", self.name, *grace], kind)
        _, p = self.running(ignores)
        for node in self.others(first):
            self.start_runner(node, ["--singleton", self.name, *others_grace], kind)
        wait_for("the others to stand by", lambda: all("standing by" in self.runs[n].stderr()
                                                       for n in self.others(first)))
        return p

    def others(self, node):
        return [n for n in self.cluster if n is not node]

    def cut_off(self, node):
        for other in self.others(node):
            self.proxy.command("cut", node.id, other.id)

    def assert_stayed(self, p):
        p.do(INSERT)
        self.assertEqual(p.pid(), p.program)
        self.assertEqual(sum(run.stderr().count("starting") for run in self.runs.values()), 1)


class TestStays(SingletonTest):
    env = {"FLOTILLA_SNAPSHOT_BYTES": "1M"}

    @suite.alone
    def test_through_a_new_leader_and_stalls_of_a_second(self):
        node = self.cluster.leader()
        p = self.start_on(node, ignores=False)
        other = self.others(node)[0]
        machine = [node.pid(), p.process.pid, p.supervisor(), p.program]
        for leader, pids in (node, machine), (other, [other.pid()]), (node, [node.pid()]):
            self.cluster.make_lead(leader)
            time.sleep(0.3)
            for number in signal.SIGSTOP, signal.SIGCONT:
                for pid in pids:
                    os.kill(pid, number)
                time.sleep(1)
        self.assert_stayed(p)

    @suite.alone
    def test_on_its_node_when_a_lost_majority_returns_before_it(self):
        node = self.cluster.followers()[0]
        p = self.start_on(node, grace=["--grace=1"], ignores=False)
        first, second = self.others(node)
        self.cut_off(node)
        self.proxy.command("cut", first.id, second.id)
        wait_for("it to end", lambda: has_ended(p.program))
        p.send(".pid")
        time.sleep(1.5)  # the rest of its lease
        ended = f"program_lease_ended program={self.name} "
        self.proxy.command("heal", first.id, second.id)
        wait_for("the lease to end", lambda: ended in first.log())
        time.sleep(0.2)
        self.proxy.command("heal")
        self.assertIs(self.running()[0], node)

    def test_while_its_daemon_is_down_for_longer_than_its_lease(self):
        node = self.cluster.followers()[0]
        p = self.start_on(node, grace=["--grace=1"], ignores=False)
        node.kill()
        time.sleep(4)
        self.assert_stayed(p)
        node.start()

    def test_under_a_leader_that_knows_the_lease_only_from_a_manifest(self):
        late = self.cluster.followers()[0]
        late.kill()
        self.runs = {}
        self.start_runner(self.cluster.leader(), ["--singleton", "compacted"])
        node, p = self.running(ignores=False)
        restored = late.log().count("manifest_restored")
        writer = self.client(node, "filler", timeout=30.0)
        writer.sql("CREATE TABLE t(b)")
        for _ in range(200):
            writer.sql("INSERT INTO t VALUES (randomblob(65000))")
        late.start()
        self.cluster.wait_healthy()
        self.assertGreater(late.log().count("manifest_restored"), restored)
        self.cluster.make_lead(late)
        self.start_runner(late, ["--singleton", "compacted"])
        wait_for("it to stand by", lambda: f"node {node.id} has the lease" in self.runs[late].stderr())
        self.assert_stayed(p)

    def test_its_lease_means_nothing_to_another_cluster(self):
        """That cluster's first lease has the same number as this one's, which has ended."""
        other = harness.Cluster(1)
        self.addCleanup(other.stop)
        self.assertEqual(self.cluster.cli("run", "--singleton=a", "--dir", self.cluster[1].dir, "true").returncode, 0)
        p = self.start(options=["--singleton=a", "--dir", other[1].dir])
        p.open(self.cluster[1].db(self.database)).do(INSERT)
        self.wait_rows(2, 1)

    def test_different_programs_on_different_nodes(self):
        for p in [self.start_on(node) for node in self.cluster]:
            p.do(INSERT)
            self.assertEqual(p.pid(), p.program)


class TestMoves(SingletonTest):
    env = {"FLOTILLA_MAX_TRANSACTION_MS": "2000"}

    @suite.alone
    def test_within_5_s_when_the_leaders_machine_dies_with_it(self):
        node = self.cluster.leader()
        p = self.start_on(node)
        p.do(INSERT)
        thaws = [freeze(pid) for pid in (p.process.pid, p.supervisor())]
        with Timed() as t:
            self.cut_off(node)
            _, successor = self.running()
        for thaw in reversed(thaws):
            thaw()
        harness.figure(f"started elsewhere after {t.seconds:.2f} s")
        suite.assert_deadline(t.seconds, 5)
        self.assertEqual(successor.one("SELECT count(*) FROM t"), "1")

    def test_without_waiting_for_the_lease_when_its_runner_is_stopped_or_killed(self):
        p = self.start_on(self.cluster[1], grace=["--grace=60"], others_grace=["--grace=60"], ignores=False)
        node = self.cluster[1]
        for number in signal.SIGTERM, signal.SIGKILL:
            old = self.runs.pop(node)
            with Timed() as t:
                old.process.send_signal(number)
                node, p = self.running(ignores=False)
            harness.figure(f"started elsewhere {t.seconds:.2f} s after {number.name}")
            self.assertTrue(has_ended(old.program))
            self.assertEqual(old.process.wait(10), -number)
        p.send(".exec exit 0")
        self.assertEqual(p.process.wait(10), 0)
        self.assertIn("must stay in the foreground", p.stderr())

    def test_a_program_that_ignores_its_runners_end_has_its_grace(self):
        p = self.start_on(self.cluster[1], grace=["--grace=3"])
        del self.runs[self.cluster[1]]
        with Timed() as t:
            p.process.terminate()
            p.do(INSERT)
            self.running()
        self.assertGreater(t.seconds, 3)
        self.assertEqual(p.process.wait(10), -signal.SIGKILL)
        self.assertIn("had not ended after 3 s", p.stderr())

    def test_sigterm_also_reaches_the_children_of_a_program_that_ignores_it(self):
        p = self.start_on(self.cluster[1], grace=["--grace=60"])
        file = self.cluster.base / "child"
        p.do(f".spawn env --default-signal sh -c 'echo $$ >{file}; exec sleep 60' &")
        child = int(wait_for("the child", lambda: file.exists() and file.read_text()))
        p.process.terminate()
        wait_for("the child to end", lambda: has_ended(child))
        p.do(INSERT)

    def test_after_a_second_failure_and_back_if_no_other_node_is_left(self):
        first = self.cluster[1]
        p = self.start_on(first, grace=["--grace=60"])
        for stays in True, False:
            os.kill(p.program, signal.SIGKILL)
            wait_for("it to end", lambda: has_ended(p.program))
            p.send(".pid")
            self.assertEqual(self.running()[0] is first, stays)
        self.assertIn("ended by signal 9 (Killed), and has failed 2 times", p.stderr())
        for node in self.others(first):
            self.runs.pop(node).close()
        self.assertIs(self.running()[0], first)

    def test_past_a_node_whose_replica_is_behind(self):
        """A stopped client keeps the replica from applying. The file's name is not its database's."""
        leader, behind = self.cluster.leader(), self.cluster.followers()[0]
        writer = self.start().open(leader.dir / "db.sqlite3")
        writer.do("CREATE TABLE t(x)")
        blocker = self.start(SHARED).open(behind.dir / "db.sqlite3")
        blocker.do(f"BEGIN IMMEDIATE; {INSERT}")
        writer.do(".timeout 30000")
        writer.do(INSERT)
        self.runs = {}
        self.start_runner(behind, ["--singleton", "behind"])
        wait_for("it to wait", lambda: "waiting for this node's replica of db.sqlite3" in self.runs[behind].stderr())
        self.start_runner(leader, ["--singleton", "behind"])
        self.assertIs(self.running()[0], leader)
        blocker.close()


class TestNeverTwo(SingletonTest):
    def test_the_successor_waits_for_the_holders_grace_not_its_own(self):
        node = self.cluster.followers()[0]
        p = self.start_on(node, grace=["--grace=3"], others_grace=["--grace=1"])
        for pid in p.process.pid, p.supervisor():
            os.kill(pid, signal.SIGSTOP)
        self.running()
        self.assertTrue(has_ended(p.program))

    def assert_refused(self, p):
        p.do(".timeout 300")
        for sql in INSERT, f"BEGIN; {INSERT}; COMMIT", "INSERT INTO t VALUES (randomblob(2000000))", \
                "INSERT INTO t VALUES (randomblob(5000000))":
            with self.assertRaises(SqlError) as caught:
                p.do(sql)
            self.assertNotIn("within a transaction", str(caught.exception))

    def test_the_cluster_refuses_a_holder_whose_clock_has_stopped(self):
        """Shared, held, cut into records and as a parcel; with its daemon and without; a delete; a first table."""
        for rows, kind in (2, STATIC), (4, SHARED):
            node = self.cluster.followers()[0]
            p = self.start_on(node, kind, grace=["--grace=1"])
            p.do(INSERT)
            thaw = stop_clock(p)
            _, successor = self.running()
            self.assert_refused(p)
            self.assertEqual(p.one(f".file unlink|{node.db(self.database)}"), str(errno.EROFS))
            node.kill()
            self.assert_refused(p)
            node.start()
            p.open(node.db(f"new{rows}"), 300)
            self.assertRaises(SqlError, p.do, "CREATE TABLE t(x)")
            successor.do(INSERT)
            thaw()
            wait_for("it to be killed", lambda p=p: has_ended(p.program))
            self.cluster.assert_same_bytes(self, self.database)
            self.wait_rows(node, rows)
            self.close_runners()
        self.assertTrue(any("late_commit" in n.log() for n in self.cluster))

    def test_stopping_it_takes_no_look_at_other_processes(self):
        """On an overloaded machine that would take longer than the successor waits."""
        def reads():
            return int(re.search(r"syscr: (\d+)", pathlib.Path(f"/proc/{p.process.pid}/io").read_text())[1])

        def cost_of_a_turn():
            before = reads()
            wait_for("the order to be taken",
                     lambda: self.cluster.leader().http(f"/_raft/programs/move?name={self.name}", "POST")[0] == 202)
            self.running()
            return reads() - before  # which includes its children's, now that they are gone

        if not os.path.exists("/proc/thread-self/children"):
            self.skipTest("this kernel does not list children")
        for _ in range(300):
            stranger = subprocess.Popen(["sleep", "60"])
            self.addCleanup(stranger.wait)
            self.addCleanup(stranger.kill)
        p = self.start_on(self.cluster[1], grace=["--grace=1"])
        self.assertLess(cost_of_a_turn(), 300)


if __name__ == "__main__":
    harness.main()
