#!/usr/bin/python3
"""`flotilla run` when nodes are cut off, hang or die: a COMMIT that may have succeeded is never
reported as failed, and with --where-leads a program never runs twice (doc/reference/programs.md)."""
import ctypes
import os
import pathlib
import signal
import time
import unittest

import faultproxy
import harness
import suite
from harness import ClientDied, SqlError, Timed, has_ended, wait_for
from leases import INSERT, Runners, freeze, stop_clock
from running import SHARED, STATIC, children

TIMEOUT_S = 1


class FaultTest(Runners, faultproxy.PartitionTest):
    env = harness.PATIENT

    def cut_off(self, node):
        for other in self.cluster:
            if other is not node:
                self.proxy.command("cut", node.id, other.id)

    def others(self, node):
        return [n for n in self.cluster if n is not node]


class TestSlowNetwork(FaultTest):
    def test_a_program_gets_its_turn_in_a_long_queue(self):
        self.make_table()
        leader = self.cluster.leader()
        for node in self.others(leader):
            self.proxy.command("latency", leader.id, node.id, 20)
        writers = [self.client(leader, timeout=30.0) for _ in range(8)]
        for w in writers:
            w.send("transactions", "main", ["BEGIN IMMEDIATE", INSERT, "COMMIT"], 1 << 30)
        p = self.program(leader, timeout_ms=2000)
        wait_for("them to write", lambda: int(p.one("SELECT count(*) FROM t")) > 16)
        for _ in range(3):
            p.do(INSERT)


class TestHeld(FaultTest):
    env = {**harness.PATIENT, "FLOTILLA_COMMIT_TIMEOUT": str(1000 * TIMEOUT_S),
           "FLOTILLA_SNAPSHOT_BYTES": "1M"}

    def commit_in_doubt(self, kind):
        """On a leader that has just been cut off."""
        node = self.cluster.leader()
        p = self.program(node, kind)
        p.do("PRAGMA flotilla_commit_timeout = 500")
        p.do(f"BEGIN; {INSERT}")
        self.cut_off(node)
        p.send("COMMIT")
        self.assertFalse(p.has_answer(2.5 * TIMEOUT_S), p.stderr())
        return node, p

    def outcome(self, p):
        try:
            p.receive()
            return 1
        except SqlError:
            return 0

    def test_it_is_held_and_shown_until_it_is_known(self):
        self.make_table()
        rows = 0
        for kind, overtaken in (STATIC, False), (STATIC, True), (SHARED, False), (SHARED, True):
            node, p = self.commit_in_doubt(kind)
            self.assertRegex(self.cluster.cli("status", "--dir", str(node.dir)).stdout,
                             r"waited \d+ s for the outcome of")
            self.assertRegex(node.log(), f"commit_held db={self.database} ")
            self.assertIn("is held", p.stderr())
            if overtaken:
                self.client(self.others(node)[0], timeout=30.0).sql(INSERT)
            self.proxy.command("heal")
            outcome = self.outcome(p)
            self.assertEqual(outcome, not overtaken)
            self.assertIn("has succeeded" if outcome else "has failed", p.stderr())
            rows += outcome + overtaken
            p.close()
            self.cluster.assert_same_bytes(self, self.database)
            self.wait_rows(node, rows)
            self.assertIsNone(harness.own_database(node, self.database)["held_commit"])

    def test_it_gives_way_if_the_only_majority_needs_its_files(self):
        self.make_table()
        node = self.cluster.leader()
        behind, lost = self.others(node)
        behind.kill()
        writer = self.client(node, timeout=30)
        writer.sql("CREATE TABLE large AS SELECT 0 AS v")
        writer.call("transactions", "main", ["UPDATE large SET v = randomblob(300000)"], 100)  # compacts the log
        p = self.program(node, STATIC)
        p.do(f"BEGIN; {INSERT}")
        self.stop([lost])
        p.send("COMMIT")
        self.assertFalse(p.has_answer(0.5))
        for n in lost, node:
            n.kill()
        for n in node, behind:
            n.start(wait=False)
        wait_for("the program's end", lambda: "so it is killed" in p.stderr(), 60)
        writer.sql(INSERT)
        self.revive()
        self.cluster.assert_same_bytes(self, self.database)

    def test_its_node_comes_to_count_while_it_has_the_files(self):
        """The daemon returns to a manifest, which has moved this database too."""
        self.make_table()
        leader = self.cluster.leader()
        node, lost = self.others(leader)
        self.cluster.wait_converged(self.database)
        node.kill()
        self.client(leader).sql(INSERT)
        other = self.client(leader, "other", timeout=30)
        other.sql("CREATE TABLE large AS SELECT 0 AS v")
        other.call("transactions", "main", ["UPDATE large SET v = randomblob(200000)"], 70)
        p = self.program(node, STATIC)
        p.do(f"BEGIN; {INSERT}")
        lost.kill()
        p.send("COMMIT")
        self.assertFalse(p.has_answer(0.3))
        restored = node.log().count("manifest_restored")
        node.start(wait=False)
        p.receive()
        other.sql("UPDATE large SET v = 0")
        self.assertIn("event=resync_finished db=other", node.log())
        self.assertGreater(node.log().count("manifest_restored"), restored)
        self.revive()
        self.wait_rows(node, 2)
        self.cluster.assert_same_bytes(self, self.database)

    def test_it_is_held_when_the_daemon_dies_or_restarts_meanwhile(self):
        self.make_table()
        rows = 0
        for kind, restarts in (STATIC, False), (STATIC, True), (SHARED, True):
            node = self.cluster.leader()
            p = self.program(node, kind)
            p.do("PRAGMA flotilla_commit_timeout = 500")
            p.do(f"{INSERT}; {INSERT}; " + ("BEGIN; " + INSERT if kind is STATIC else ""))
            self.stop(self.others(node))
            p.send("COMMIT" if kind is STATIC else INSERT)  # the second is a pending one
            self.assertFalse(p.has_answer(0.5))
            node.kill()
            if restarts:
                node.start(wait=False)
            self.assertFalse(p.has_answer(3), p.stderr())
            for other in self.others(node):
                other.kill(signal.SIGCONT)
            rows += 2 + self.outcome(p)
            p.close()
            self.revive()
            self.cluster.assert_same_bytes(self, self.database)
            self.wait_rows(node, rows)
            self.cluster.wait_healthy()

    def test_the_wait_ends_when_the_database_is_dropped(self):
        """With the new leader's refusal, if that comes before the drop does."""
        self.make_table()
        node, p = self.commit_in_doubt(STATIC)
        other = self.others(node)[0]
        wait_for("the drop", lambda: other.http(f"/_db/{self.database}", "DELETE", 20)[0] == 200, 30)
        self.proxy.command("heal")
        with self.assertRaisesRegex((ClientDied, SqlError), "may have succeeded|has failed"):
            p.receive()

    @unittest.skipUnless(os.environ.get("FLOTILLA_FORGET"), "75,000 commits: FLOTILLA_FORGET=1")
    def test_the_program_is_killed_when_nobody_can_tell_any_more(self):
        self.make_table()
        node, p = self.commit_in_doubt(STATIC)
        writers = [self.client(self.others(node)[0], timeout=30.0) for _ in range(30)]
        for w in writers:
            w.send("repeat", "main", "INSERT INTO t VALUES (randomblob(500))", 2500)
        for w in writers:
            w.receive(300)
        node.kill()  # nothing that was on its way to it is to arrive
        node.start(wait=False)
        self.proxy.command("heal")
        with self.assertRaisesRegex(ClientDied, "may have succeeded"):
            p.receive()
        self.assertEqual(p.process.wait(10), -signal.SIGKILL)
        self.cluster.assert_same_bytes(self, self.database)


class TestKilledInCommit(FaultTest):
    """The program is not the supervisor's child, and its commit waits for a majority."""

    def hold_commit(self, p, sql):
        node = self.cluster.leader()
        p.open(node.db(self.database)).do(f"BEGIN; {sql}")
        self.cut_off(node)
        p.send("COMMIT")

    def test_a_program_behind_a_script_hears_no_error_though_no_runner_can_kill_it(self):
        self.make_table()
        p = self.start(before=[harness.CLI, "run", "--", "sh", "-c", '"$0"; true'])
        self.hold_commit(p, INSERT)
        wait_for("the commit to be held", lambda: "is held" in p.stderr())
        p.process.send_signal(signal.SIGSTOP)
        (program,) = children(*children(p.supervisor()))
        os.kill(p.supervisor(), signal.SIGKILL)
        wait_for("its end or an answer", lambda: has_ended(program) or p.has_answer(0))
        self.assertFalse(p.has_answer(0))

    def test_process_1_of_a_namespace_hears_no_error_when_the_supervisor_dies(self):
        self.make_table()
        p = self.start_as_process_1(STATIC)
        self.hold_commit(p, INSERT)
        wait_for("the commit to be held", lambda: "is held" in p.stderr())
        p.process.send_signal(signal.SIGSTOP)
        os.kill(p.supervisor(), signal.SIGKILL)
        self.assertFalse(p.has_answer(0.5))
        p.process.send_signal(signal.SIGCONT)
        with self.assertRaises(ClientDied):
            p.receive()

    def start_in_background(self):
        p = self.start()
        p.pid()
        supervisor = p.supervisor()
        p.do(".daemon 0")
        p.process.wait(10)
        return p, supervisor

    def test_no_call_fails_before_the_kill_however_late_that_comes(self):
        """A copy of the tether's anchor (cli/run/supervisor/tether.h) delays the kill."""
        self.make_table()
        p, supervisor = self.start_in_background()
        p.open(self.cluster[1].db(self.database)).do(f"BEGIN; {INSERT}")
        (anchor,) = (int(f.name) for f in pathlib.Path(f"/proc/{supervisor}/fdinfo").iterdir()
                     if "scm_fds: 2" in f.read_text())
        pidfd, pidfd_getfd = os.pidfd_open(supervisor), 438
        copy = ctypes.CDLL(None).syscall(pidfd_getfd, pidfd, anchor, 0)
        os.close(pidfd)
        if copy < 0:
            self.skipTest("pidfd_getfd() is not permitted")
        with open(copy, "rb"):
            os.kill(supervisor, signal.SIGKILL)
            wait_for("the supervisor to end", lambda: has_ended(supervisor))
            p.send(f".file unlink|{self.cluster.base}/none")  # SQLite would retry a failed lock
            self.assertFalse(p.has_answer(0.3))
        with self.assertRaises(ClientDied):
            p.receive()

    def test_a_program_in_the_background_hears_no_error_of_its_first_transaction(self):
        p, supervisor = self.start_in_background()
        status = pathlib.Path(f"/proc/{p.pid()}/status")
        self.hold_commit(p, "CREATE TABLE t(x)")
        wait_for("a sleep that no signal handler interrupts", lambda: "State:\tD" in status.read_text())
        os.kill(supervisor, signal.SIGKILL)
        with self.assertRaises(ClientDied):
            p.receive()


class TestWhereLeads(FaultTest):
    def start_all(self, kind=STATIC, table=True):
        if table:
            self.make_table()
        self.start_runners(["--where-leads", "--grace", "1"], kind)

    def test_it_moves_with_the_lead_and_is_asked_to_end_first(self):
        self.start_all()
        node, p = self.running(ignores=False)
        self.assertIs(node, self.cluster.leader())
        self.assertEqual([n for n, other in self.runs.items() if other.has_answer(0.3)], [])
        for rows in 1, 2:
            p.do(INSERT)
            old, pid = node, p.program
            with Timed() as t:
                self.cluster.make_lead(self.others(old)[0])
                wait_for("the old one to end", lambda pid=pid: has_ended(pid))
            p.send(".pid")
            node, p = self.running(ignores=False)
            self.assertGreater(time.monotonic() - t.start, 0.7 + 1, "the old one has this long to end")
            self.assertIsNot(node, old)
            self.assertEqual(p.one("SELECT count(*) FROM t"), str(rows))
            harness.figure(f"ended {t.seconds:.2f} s after the lead moved")
        p.send(".exec exit 9")
        self.assertEqual(p.process.wait(10), 9)
        self.runs[old].process.terminate()
        self.assertEqual(self.runs[old].process.wait(10), 0)

    @suite.benchmark
    @suite.alone
    def test_a_dead_machines_program_runs_elsewhere_soon(self):
        """How long the election takes is test_failover.py's to judge."""
        self.make_table()
        self.start_runners(["--where-leads"])
        node, p = self.running()
        p.send(f".repeat 1 0.5 {INSERT}")
        rows = p.repeated()[0][0]
        del self.runs[node]
        self.cut_off(node)
        node.kill()
        p.close()
        self.cluster.leader(20)
        with Timed() as t:
            _, p = self.running()
        self.assertEqual(p.one("SELECT count(*) FROM t"), str(rows))
        suite.speed("a dead machine's program runs again after the election", t.seconds, 4)
        self.proxy.command("heal")
        node.start()

    def test_it_is_killed_before_another_starts(self):
        """When its node is cut off, when the daemon hangs, and when all but the program does."""
        def hang(node, p):
            node.kill(signal.SIGSTOP)
            for pid in p.supervisor(), p.process.pid:
                os.kill(pid, signal.SIGSTOP)

        self.start_all()
        node, p = self.running()
        for fault in (lambda node, p: self.cut_off(node),
                      lambda node, p: node.kill(signal.SIGSTOP), hang):
            old, old_p = node, p
            p.do(".spawn trap '' TERM; setsid sleep 60 & echo $! >" + str(self.cluster.base / "pid"))
            pids = p.program, int((self.cluster.base / "pid").read_text())
            fault(node, p)
            node, p = self.running()
            self.assertEqual([has_ended(pid) for pid in pids], [True, True])
            old_p.send(".pid")
            old.kill(signal.SIGCONT)
            self.proxy.command("heal")
            self.cluster.wait_healthy()

    def test_what_it_writes_after_its_time_is_refused(self):
        """The whole machine stood still, and the program is the first to go on. The permit refuses it, or
        the leader if the clock stood still, too."""
        for kind, has_clock in (STATIC, True), (SHARED, True), (STATIC, False):
            self.start_all(kind, table=kind is STATIC and has_clock)
            node, p = self.running()
            p.do(f"{INSERT}; DELETE FROM t")
            thaws = [freeze(p.process.pid), freeze(p.supervisor())] if has_clock else [stop_clock(p)]
            self.cluster.make_lead(self.others(node)[0])
            self.running()
            for sql in INSERT, f"BEGIN; {INSERT}; COMMIT":
                with self.assertRaises(SqlError) as caught:
                    p.do(sql)
                self.assertRegex(str(caught.exception), "lease has ended|readonly")
            for thaw in reversed(thaws):
                thaw()
            wait_for("it to be killed", lambda p=p: has_ended(p.program))
            self.cluster.assert_same_bytes(self, self.database)
            self.wait_rows(node, 0)
            self.close_runners()

    def test_the_same_command_may_be_started_twice(self):
        runs = [self.start(STATIC, ["--where-leads", "--grace=1", "--dir", self.cluster.leader().dir]) for _ in "ab"]
        self.assertEqual(len({p.pid() for p in runs}), 2)

    def test_a_commit_that_was_cut_off_does_not_arrive_later(self):
        self.start_all()
        node, p = self.running()
        p.do(f"BEGIN; {INSERT}")
        self.cut_off(node)
        p.send("COMMIT")
        del self.runs[node]
        self.running()
        self.proxy.command("heal")
        self.cluster.wait_healthy()
        time.sleep(1)
        self.cluster.assert_same_bytes(self, self.database)
        self.wait_rows(node, 0)


if __name__ == "__main__":
    harness.main()
