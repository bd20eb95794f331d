#!/usr/bin/python3
"""What administrators and load balancers see of the programs that run on one node at a time, and
`flotilla program`."""
import http.server
import json
import os
import signal
import subprocess
import tempfile
import threading
import time
import unittest

import harness
from harness import wait_for
from running import children
from test_security import ask

RUNS = "exec sleep 1000"
FAILS = "exit 1"


# ---- Real nodes and runners ---------------------------------------------------


def timeless(programs):
    return [{**p, "served_ms": None} for p in programs]


class ProgramTest(harness.ClusterTest):
    env = {**harness.PATIENT, "FLOTILLA_DRAIN_GRACE": "0", "FLOTILLA_DRAIN_DURATION": "0"}

    def setUp(self):
        super().setUp()
        self.name, self.runners = self.database, []
        self.cluster.wait_healthy()

    def tearDown(self):
        self.stop_runners()
        wait_for("an empty list", lambda: not self.listed() or
                 self.cluster.cli("program", "forget", self.name).returncode == 0, 30)

    def cli(self, *arguments, code=0):
        done = self.cluster.cli(*arguments, limit=120)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stdout + done.stderr

    def start(self, node, script=RUNS, grace=2, options=(), stderr=None, before=()):
        how = ["--where-leads"] if self.name.endswith("@leader") else ["--singleton", self.name]
        runner = subprocess.Popen(
            [*before, harness.CLI, "run", "--quiet", *how, *options, f"--grace={grace}",
             "--dir", self.cluster[node].dir, "--", "sh", "-c", script],
            stdin=subprocess.DEVNULL, stderr=stderr, env=harness.child_environment())
        harness.started_processes.append(runner)
        self.runners.append(runner)

    def start_on_1(self, standbys=None):
        """standbys: {node: script}"""
        self.start(1)
        self.wait_program(state="running", node=1)
        for node, script in (standbys or {}).items():
            self.start(node, script)
        self.wait_program(standby=list(standbys or {}))

    def stop_runners(self):
        for runner in reversed(self.runners):
            runner.terminate()
            runner.wait(30 * harness.SLOWNESS)

    def listed(self):
        return [p for p in self.cluster.leader().http("/status")[1]["programs"] if p["name"] == self.name]

    def wait_program(self, **expected):
        wait_for(str(expected), lambda: expected.items() <= self.listed()[0].items(), 30)

    def wait_status(self, text, code):
        def says():
            done = self.cluster.cli("status")
            if f"\nProgram {self.name} {text}" not in done.stdout or done.returncode != code:
                raise ValueError(done)
            return done.stdout
        return wait_for(text, says, 30)

    def readyz(self, node):
        return self.cluster[node].http(f"/readyz?program={self.name}")

    def wait_traffic(self, node):
        wait_for(f"200 from node {node} only",
                 lambda: all(self.readyz(n)[0] == (200 if n == node else 503) for n in (1, 2, 3)), 30)


class TestPrograms(ProgramTest):
    def test_every_view_says_where_it_runs(self):
        self.start_on_1({2: RUNS, 3: RUNS})
        self.wait_traffic(1)
        shown = self.wait_status("runs on node 1; nodes 2, 3 stand by\n", 0)
        self.assertEqual([line.split()[2:3] for line in shown.splitlines()].count(["leader"]), 1)
        for node in self.cluster:
            for metric, value in ("running", 1), ("node", 1), ("standbys", 2), ("failed_standbys", 0):
                line = f'flotilla_program_{metric}{{program="{self.name}"}} {value}\n'
                wait_for(line, lambda: line in node.http("/metrics")[1], 30)
        wait_for("the list", lambda: self.cli("program", "list").split()[5:] ==
                 [self.name, "running", "1", "2,3", "-"], 30)
        for command in ["status"], ["program", "list"], ["watch", "--count", "1"]:
            wait_for(str(command), lambda: timeless(self.listed()) ==
                     timeless(json.loads(self.cluster.cli(*command, "-o", "json").stdout)["programs"]), 30)

    def test_a_drained_node_keeps_the_traffic(self):
        self.start_on_1()
        self.wait_status("runs on node 1; no node stands by", 0)
        self.cli("drain", "--node", "1")
        self.addCleanup(self.cli, "drain", "--node", "1", "--off")
        self.assertFalse(self.cluster[1].ready())
        self.wait_traffic(1)

    def test_strangers_get_only_yes_or_no(self):
        self.start_on_1()
        self.wait_traffic(1)
        wait_for("the reason", lambda: "runs on node 1" in self.readyz(2)[1], 30)
        self.assertIn("knows no program", self.cluster[2].http("/readyz?program=other")[1])
        limited = self.cluster.cli("token", "write", "test", "--database", self.name).stdout.strip()
        self.assertTrue(limited)
        for token in None, limited:
            self.assertEqual(ask(self.cluster[1], f"/readyz?program={self.name}", token=token), (200, "ok\n"))
            for name in self.name, "other":
                self.assertEqual(ask(self.cluster[2], f"/readyz?program={name}", token=token),
                                 (503, f"[-]program {name} does not run on this node\nreadyz failed\n"))

    def test_bad_requests(self):
        leader = self.cluster.leader()
        for rest in "", "=", "=a/b", "=a%00b", "=a&program=b", "=" + "a" * 64:
            self.assertEqual(leader.http(f"/readyz?program{rest}")[0], 400, rest)
        for order in "move", "stop", "start?name=a&node=1", "forget?name=-", "move?name=a&to=0", "move?name=a&to", "move?name=a&node=2":
            self.assertEqual(leader.http(f"/_raft/programs/{order}", "POST")[0], 400, order)
        for words in [], ["move"], ["move", "a&to=2"], ["move", "a", "--to", "x"], ["forget", "a", "--to", "1"]:
            self.cli("program", *words, code=2)
        for verb in "move", "stop", "start", "forget":
            self.assertIn("no such program", self.cli("program", verb, "other", code=1))

    def test_traffic_follows_a_move(self):
        self.start_on_1({3: RUNS})
        self.assertIn("node 2", self.cli("program", "move", self.name, "--to", "2", code=1))
        self.assertIn("runs on node 3", self.cli("program", "move", self.name))
        self.wait_traffic(3)
        self.assertIn("runs on node 1", self.cli("program", "move", self.name, "--to", "1"))
        self.wait_traffic(1)
        lease = self.listed()[0]["lease"]
        self.assertEqual(json.loads(self.cli("program", "move", self.name, "--to", "1", "-o", "json"))["lease"], lease)

    def test_a_move_survives_a_change_of_leader(self):
        """The program ignores SIGTERM, so the move takes its whole grace."""
        self.start(1, f"trap '' TERM; {RUNS}")
        self.wait_program(state="running")
        self.start(2)
        self.start(3)
        self.wait_program(standby=[2, 3])
        with subprocess.Popen([harness.CLI, "program", "move", self.name, "--to", "3"], cwd=self.cluster.base,
                              stderr=subprocess.PIPE, text=True, env=harness.child_environment()) as move:
            self.assertIn("moving", move.stderr.readline())
            self.cluster.make_lead(self.cluster.followers()[0])
            self.assertEqual((move.stderr.read(), move.wait()), ("", 0))
        self.wait_traffic(3)

    def test_a_move_to_a_node_where_it_fails(self):
        self.start_on_1({2: FAILS})
        self.assertRegex(self.cli("program", "move", self.name, code=1), "failed on node 2.*Now it .* node 1")

    def test_a_program_that_fails_everywhere(self):
        self.start(2, FAILS)
        self.wait_status("runs nowhere: it has failed on node 2\n", 1)

    def test_a_runner_that_hangs(self):
        """The long grace keeps the lease from running out."""
        self.start(1, grace=600)
        self.wait_traffic(1)
        pids = [self.runners[0].pid, *children(self.runners[0].pid)]
        try:
            for pid in pids:
                os.kill(pid, signal.SIGSTOP)
            self.wait_status("has stopped reporting from node 1", 1)
            self.wait_traffic(None)
        finally:
            for pid in reversed(pids):
                os.kill(pid, signal.SIGCONT)
        self.wait_traffic(1)

    def test_no_runner_is_only_the_programs_problem(self):
        self.start_on_1()
        self.cli("program", "forget", self.name, code=1)
        self.stop_runners()
        self.assertIn("flotilla program forget", self.wait_status("runs nowhere: no node has a runner", 1))
        self.assertFalse(json.loads(self.cli("status", "-o", "json", code=1))["healthy"])
        self.wait_traffic(None)
        node = self.cluster.followers()[0]
        for order in f"drain --node {node.id}", f"drain --node {node.id} --off", \
                f"member demote {node.id}", f"member promote {node.id}":
            self.cli(*order.split())
        node.kill(signal.SIGTERM)
        wait_for("the node to stop", lambda: not node.pid(), 30)
        self.cli("cluster", "start")
        wait_for("sync-status", lambda: self.cluster.cli("sync-status").returncode == 0, 30)
        self.cli("program", "forget", self.name)
        self.assertEqual(self.listed(), [])
        wait_for("status", lambda: self.cluster.cli("status").returncode == 0, 30)

    def test_the_leader_has_no_runner(self):
        self.name = "sh@leader"
        leader, other = self.cluster.leader(), self.cluster.followers()[0]
        self.start(other.id)
        self.wait_status(f"runs nowhere: node {leader.id} leads, and has no runner", 1)
        (problem,) = [p for p in leader.http("/status")[1]["problems"] if p["check"] == "program sh@leader"]
        self.cli(*problem["commands"][0]["command"].split()[1:])
        self.wait_traffic(other.id)


# ---- A leader that follows a script -------------------------------------------


def view(node, lease, term=1, failed=(), state="running", **more):
    return {"is_leader": True, "term": term, "programs": [
        {"name": "wiki", "state": state, "node": node, "lease": lease, "failed": failed, **more,
         "standby": [n for n in (1, 2, 3) if n != node], "summary": f"is {state} on node {node}"}]}


class ScriptedLeader(http.server.BaseHTTPRequestHandler):
    """server.scenes[n] lists the answers to /status after n orders; the last one repeats."""

    def do_GET(self):
        scenes = self.server.scenes
        views = scenes[min(len(self.server.orders), len(scenes) - 1)]
        status = views.pop(0) if len(views) > 1 else views[0]
        programs = [{"served_ms": int(time.monotonic() * 1000), **p} for p in status.get("programs", [])]
        self.answer(200, {**status, "programs": programs})

    def do_POST(self):
        self.server.orders.append(self.path.partition("?")[2])
        self.answer(202, {"to": 2} if "move" in self.path else {})

    def answer(self, code, document):
        self.send_response(code)
        self.end_headers()
        self.wfile.write(json.dumps(document).encode())

    def log_message(self, *_):
        pass


class TestRareSequences(unittest.TestCase):
    def play(self, scenes, code, text, command="move wiki"):
        """Returns the queries of the orders that the command has given."""
        with http.server.HTTPServer(("127.0.0.1", 0), ScriptedLeader) as server, \
                tempfile.TemporaryDirectory() as empty:
            server.scenes, server.orders = scenes, []
            threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
            done = subprocess.run(
                [harness.CLI, "program", *command.split(), "--nodes", f"http://127.0.0.1:{server.server_port}"],
                cwd=empty, text=True, capture_output=True, timeout=120, env=harness.child_environment())
            server.shutdown()
        self.assertEqual(done.returncode, code, done.stderr)
        self.assertIn(text, done.stdout + done.stderr)
        return server.orders

    def test_a_lost_order_is_repeated_with_the_same_target(self):
        for lost in [{"is_leader": False}] * 3 + [view(3, 2, term=2)], [view(1, 1)]:
            orders = self.play([[view(1, 1)], lost, [view(2, 3, term=2)]], 0, "runs on node 2")
            self.assertEqual(orders, ["name=wiki", "name=wiki&to=2"])

    def test_a_failed_move_is_not_repeated(self):
        scenes = [[view(1, 1)], [view(2, 2), view(3, 3, term=2, failed=[2])]]
        self.assertEqual(self.play(scenes, 1, "failed on node 2"), ["name=wiki"])

    def test_an_earlier_failure_is_not_this_moves(self):
        before = view(1, 1, failed=[2])
        self.play([[before], [before, view(2, 2)]], 0, "runs on node 2")
        self.play([[before], [before, view(1, 3, failed=[2])]], 1, "failed on node 2")

    def test_a_stop_that_was_undone_is_not_repeated(self):
        runs, stops = view(1, 1, stop_ordered=False), view(1, 1, state="stopping", stop_ordered=True)
        self.assertEqual(self.play([[runs], [stops, runs]], 1, "undone", "stop wiki"), ["name=wiki"])

    def test_runs_of_less_than_a_second_do_not_add_up(self):
        runs = [view(2, 2, served_ms=ms) for ms in (100, 400, 700) * 10]
        self.play([[view(1, 1)], [*runs, view(1, 3, failed=[2])]], 1, "failed on node 2")

    def test_the_deadline(self):
        self.play([[view(2, 2, state="starting")]], 4, "is starting on node 2", "move wiki --timeout 1")


if __name__ == "__main__":
    harness.main()
