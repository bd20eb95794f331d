#!/usr/bin/python3
"""Whether a singleton serves: `run --check`, programs that keep ending, `program stop` and `start`, and
`member remove` (doc/reference/programs.md)."""
import json
import os
import signal
import unittest

import harness
from harness import has_ended, wait_for
from test_program_status import FAILS, RUNS, ProgramTest


class ServingTest(ProgramTest):
    def file(self, ending):
        return self.cluster.base / f"{self.name}.{ending}"

    def noted(self):
        """A script that notes its process for pids(), and runs on."""
        self.file("pids").touch()
        return f"echo $$ >>{self.file('pids')}; {RUNS}"

    def pids(self):
        return [int(word) for word in self.file("pids").read_text().split()]

    def wait_output(self, text):
        wait_for(text, lambda: text in self.file("log").read_text(), 30)

    def start(self, *arguments, **more):
        with open(self.file("log"), "a") as log:
            super().start(*arguments, **more, stderr=log)

    def wait_event(self, kind, text):
        for node in self.cluster:
            wait_for(f"{text} on node {node.id}", lambda: (kind, f"program {self.name} {text}") in
                     [(e["kind"], e["text"]) for e in node.http("/events")[1]["events"]], 30)


class TestServing(ServingTest):
    def test_traffic_follows_the_check(self):
        self.start(1, self.noted(), options=["--check", f'test -z "$FLOTILLA_RUN" && cat {self.file("ok")}'])
        self.wait_status("is starting on node 1, and has not passed its check yet", 0)
        self.wait_output("does not serve yet: its check exited with code 1: cat:")
        self.assertEqual(self.readyz(1)[0], 503)
        self.file("ok").touch()
        self.wait_traffic(1)
        self.file("ok").unlink()
        self.wait_status("fails its check on node 1", 1)
        self.assertEqual(self.readyz(1)[0], 503)
        self.file("ok").touch()
        self.wait_traffic(1)
        self.assertEqual(len(self.pids()), 1)

    def test_a_hung_program_is_restarted_and_then_moved(self):
        """Its check hangs too. The program answers SIGTERM with exit code 0, which must not end the runner."""
        self.start(1, "trap 'exit 0' TERM; sleep 1000 & wait", options=[
            "--check-timeout=1", "--check", f"rm {self.file('ok')} || sh -c '{self.noted()}'"])
        self.wait_program(node=1)
        self.start(2)
        for outcome in ": trying once more", ", and has failed 2 times":
            self.file("ok").touch()
            self.wait_output(f"did not pass its check for 3 s{outcome}")
        self.wait_program(state="running", node=2, failed=[1], problem=False)
        self.wait_output("its check did not end within 1 s")
        self.assertTrue(all(has_ended(pid) for pid in self.pids()))
        self.wait_event("program_failed", "ended or hung on node 1")
        self.wait_event("program_started", "starts on node 2")

    def test_a_check_ends_with_its_runner(self):
        self.start(1, options=["--check-timeout=1000", "--check", f"sh -c '{self.noted()}'; true"])
        (check,) = wait_for("the check", self.pids, 30)
        self.runners[0].kill()
        wait_for("its end", lambda: has_ended(check))

    def test_the_check_decides_a_move(self):
        """Node 3 starts for longer than a holder may wait for its replicas."""
        self.start_on_1()
        self.start(2, options=["--check=false", "--start-timeout=1"])
        self.start(3, f"sleep 3.5; touch {self.file('ok')}; {RUNS}", options=["--check", f"cat {self.file('ok')}"])
        self.wait_program(standby=[2, 3])
        self.cli("program", "move", self.name, "--to", "3")
        self.assertEqual(self.readyz(3)[0], 200)
        self.assertIn("failed on node 2", self.cli("program", "move", self.name, "--to", "2", code=1))
        self.wait_output("did not pass its check within 1 s")

    def test_bad_options(self):
        for options, text in ((["--where-leads", "--check=true"], "goes with --singleton"),
                              (["--singleton=a", "--start-timeout=1"], "go with --check"),
                              (["--singleton=a", "--check=true", "--check-timeout=0"], "whole seconds"),
                              (["--singleton=a", "--check= "], "shell command"),
                              (["--singleton=a", "--check"], "shell command"),
                              (["--singleton=a", "--check", "x" * 4097], "shell command")):
            self.assertIn(text, self.cli("run", *options, "--", "true", code=2))

    def test_a_program_that_keeps_ending_with_code_0_is_a_problem_while_it_runs(self):
        for node in 1, 2, 1, 2:
            self.start(node, "exit 0")
            self.assertEqual(self.runners[-1].wait(60), 0)
        self.start_on_1({2: RUNS})
        self.cluster.make_lead(self.cluster.followers()[0])
        wait_for("the new leader to hear of the standby",
                 lambda: "has failed on node 2" in self.wait_status("runs on node 1, but keeps ending", 1), 30)
        self.start(3)
        self.wait_program(standby=[2, 3], problem=False)

    def test_a_stopped_program_stays_stopped(self):
        self.start(2, f"trap '' TERM; {self.noted()}", grace=1)
        (pid,) = wait_for("the program", self.pids, 30)
        for _ in range(2):
            self.assertIn("is stopped", self.cli("program", "stop", self.name))
            self.assertTrue(has_ended(pid))
        self.wait_event("program_stopped", "was stopped by an administrator")
        self.wait_output("stays stopped until")
        self.stop_runners()
        self.cli("cluster", "stop")
        self.cli("cluster", "start")
        self.wait_status("is stopped", 0)
        for node in 1, 2:
            self.start(node, self.noted())
        self.wait_program(state="stopped", node=None, standby=[1, 2])
        self.assertIn("program start", self.cli("program", "move", self.name, code=1))
        self.assertIn(f'flotilla_program_stopped{{program="{self.name}"}} 1', self.cluster.leader().http("/metrics")[1])
        self.assertEqual(self.pids(), [pid])
        self.assertIn("runs on node 2", self.cli("program", "start", self.name))

    def test_a_start_that_does_not_work_says_so(self):
        self.start(1, FAILS, options=["--check=false"])
        self.wait_program(keeps_ending=True)
        self.cli("program", "stop", self.name)
        self.assertRegex(self.cli("program", "start", self.name, code=1), "failed on node 1|keeps ending")
        self.stop_runners()
        self.assertIn("no node has a runner", self.cli("program", "start", self.name, code=1))


class TestNoFalseSuccess(ServingTest):
    def test_a_restart_does_not_end_the_problem_before_the_check_passes(self):
        self.start(1, f"mkdir {self.file('tried')} || {RUNS}; exit 1", options=["--check", f"cat {self.file('ok')}"])
        self.wait_status("is starting on node 1 after a failure, and has not passed its check yet", 1)
        self.file("ok").touch()
        self.wait_status("runs on node 1", 0)

    def test_a_runner_that_has_just_fallen_silent(self):
        self.start(1, grace=600)
        self.wait_program(state="running")
        self.runners[0].send_signal(signal.SIGSTOP)
        try:
            self.cli("program", "start", self.name, "--timeout=5", code=4)
        finally:
            self.runners[0].send_signal(signal.SIGCONT)

    @unittest.skipUnless(os.geteuid() == 0, "other users take root")
    def test_a_process_that_the_runner_may_not_kill(self):
        self.file("pids").touch()
        self.start(1, f"echo $$ >>{self.file('pids')}; exec setpriv --reuid=54321 sleep 1000", grace=1,
                   before=["setpriv", "--bounding-set=-kill"])
        (pid,) = wait_for("the program", self.pids, 30)
        try:
            wait_for("its change of user", lambda: os.stat(f"/proc/{pid}").st_uid == 54321, 30)
            self.cli("program", "stop", self.name, "--timeout=6", code=4)
            self.wait_output(f"may not signal its process {pid}")
        finally:
            os.kill(pid, signal.SIGKILL)
        self.wait_program(state="stopped")
        self.stop_runners()
        self.assertIn("is forgotten too", self.cli("program", "forget", self.name))


class TestLeaving(ServingTest):
    env = {**ServingTest.env, "FLOTILLA_ELECTION": "5000"}  # the leader must outlast its followers' pause

    def test_a_runner_that_ends_before_its_lease_is_committed_does_not_keep_it(self):
        leader, followers = self.cluster.leader(), self.cluster.followers()
        self.start(leader.id)
        self.wait_program(state="running")
        self.stop_runners()
        self.wait_program(node=None)
        for node in followers:
            node.kill(signal.SIGSTOP)
        try:
            self.start(leader.id, grace=600)
            self.wait_program(standby=[leader.id])
            self.stop_runners()
        finally:
            for node in followers:
                node.kill(signal.SIGCONT)
        self.start(followers[0].id)
        self.wait_program(state="running", node=followers[0].id)


class TestFirstStop(ServingTest):
    env = {}

    def test_it_waits_for_an_election(self):
        leader, holder = self.cluster.leader(), self.cluster.followers()[0]
        self.start(holder.id)
        self.wait_program(state="running")
        self.cli("program", "stop", self.name)
        leader.kill()
        self.assertIn(f"runs on node {holder.id}", self.cli("program", "start", self.name))

    def tearDown(self):
        self.stop_runners()


class TestRemoval(ServingTest):
    def test_member_remove_moves_a_program_first_if_it_can(self):
        """The lease of a removed node would outlast this test."""
        self.start(1, grace=600)
        self.wait_program(state="running")
        self.start(2, grace=1)
        self.wait_program(standby=[2])
        done = self.cluster.cli("member", "remove", "1", "-o", "json", limit=120)
        self.assertIn(f"{self.name} runs on node 2", done.stderr)
        self.assertEqual([m["id"] for m in json.loads(done.stdout)["members"]], [2, 3])
        self.runners[0].terminate()
        self.wait_program(standby=[])
        self.assertIn("has not moved away from node 2", self.cli("member", "remove", "2"))

    def tearDown(self):
        self.stop_runners()


if __name__ == "__main__":
    harness.main()
