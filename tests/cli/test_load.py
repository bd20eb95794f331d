#!/usr/bin/python3
"""The bombarder: flood, burst, mixed, storm and chaos on a real cluster, each in a
short form. What a report says is compared with what SQLite finds on each node,
and each verdict is made to come out in both directions.

Where a run fails, its seed is in what it printed; --seed N repeats it.
"""
import collections
import itertools
import json
import os
import pathlib
import re
import shlex
import signal
import statistics
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "cluster"))
import harness  # noqa: E402
import rot  # noqa: E402
import suite  # noqa: E402
from harness import wait_for  # noqa: E402

OK, REFUSED, USAGE, UNREACHABLE, TIMEOUT = range(5)
SMALL = ["--concurrency", "8"]
ENDLESS = ["--count", "100000", "--rate", "300", *SMALL]


# ---- Fixture ------------------------------------------------------------------


class ProxiedCluster(harness.Cluster):
    """As a user starts one that can be cut apart."""

    def cli(self, *arguments, limit=60):
        if arguments[:2] == ("cluster", "start"):
            arguments += ("--proxied",)
        return super().cli(*arguments, limit=limit)


def stat_of(pid):
    """(state, parent) of a process; ("X", 0) when it has ended."""
    try:
        fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
        return fields[0], int(fields[1])
    except (OSError, IndexError):
        return "X", 0


def children_of(parent):
    return [int(e.name) for e in pathlib.Path("/proc").iterdir()
            if e.name.isdigit() and stat_of(e.name)[1] == parent]


class LoadTest(harness.ClusterTest):
    cluster_type = ProxiedCluster

    def begin(self, *arguments, env=None):
        """A command that runs meanwhile; finish() is its end."""
        process = subprocess.Popen(
            [str(harness.CLI), *arguments, "--dir", str(self.cluster.dir), "--db", self.database,
             "-o", "json"], cwd=self.cluster.base, text=True, stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=harness.child_environment(env))
        harness.started_processes.append(process)
        return process

    def finish(self, process, code=OK, seconds=100):
        """Its report."""
        out, err = process.communicate(timeout=seconds * harness.SLOWNESS)
        self.assertEqual(process.returncode, code, f"{process.args}\n{out}\n{err}")
        return json.loads(out)

    def end(self, process):
        """What was to happen meanwhile has happened: the load may end now."""
        process.send_signal(signal.SIGINT)
        return self.finish(process, REFUSED)

    def load(self, *arguments, code=OK, **more):
        return self.finish(self.begin(*arguments, **more), code)

    def verdict(self, report, checker):
        found = [v for v in report["verdicts"] if v["checker"] == checker]
        self.assertEqual(len(found), 1, report["verdicts"])
        return found[0]

    def assert_valid(self, report, *checkers):
        self.assertEqual({v["checker"]: v["verdict"] for v in report["verdicts"]},
                         dict.fromkeys(checkers, "valid"))

    def assert_invalid(self, report, checker, *words):
        """Which one, and the words that must be in what it says."""
        v = self.verdict(report, checker)
        self.assertEqual(v["verdict"], "invalid")
        text = " ".join(f["anomaly"] + " " + f["text"] for f in v["findings"])
        for word in words:
            self.assertIn(word, text)

    def assert_all_done(self, report, count):
        n = report["operations"]
        self.assertEqual((n["total"], n["ok"], n["failed"], n["unknown"]), (count, count, 0, 0), n)
        latency = n["latency_ms"]
        self.assertLessEqual(0, latency["p50"])
        self.assertEqual(sorted(latency, key=lambda k: latency[k]), ["p50", "p95", "p99", "max"])

    def rows(self, node, run):
        """{key: value} as plain SQLite finds it there."""
        reader = self.plain(node)
        return dict(reader.sql("SELECT key, value FROM load_item WHERE run = ?", run))

    def wait_row(self, process, node):
        """One row of the run that is going on, as soon as that node has it."""
        path = f"file:{self.cluster[node].db(self.database)}?mode=ro"
        with harness.Client(extension=False) as reader:
            def find():
                if process.poll() is not None:
                    raise AssertionError(f"it has ended already: {process.communicate()}")
                reader.open(path, uri=True)
                return reader.sql("SELECT run, key, value, body FROM load_item LIMIT 1")
            return wait_for("the first row", find, 20)[0]

    def history(self, name="h"):
        path = self.cluster.base / name
        return [json.loads(line) for line in path.read_text().splitlines()]


# ---- Load without faults --------------------------------------------------------


class TestLoad(LoadTest):

    def test_flood_makes_the_rows_that_it_counts_on_every_node(self):
        led = {self.cluster.leader().id}
        report = self.load("flood", "--count", "300", "--history", "h", *SMALL)
        led.add(self.cluster.leader().id)
        self.assert_all_done(report, 300)
        node, = {o["node"] for o in self.history() if o["f"] == "write"}
        self.assertIn(node, led, "not on the leader's node")
        self.assert_valid(report, "operations", "positions", "pages", "register")
        self.assertEqual(report["by_operation"].keys(), {"create"})
        self.assertEqual(report["clients"], 8)
        self.assertEqual(report["rows"], [300] * 3)
        self.assertEqual(report["faults"], [])
        self.assertGreater(report["longest_without_write_ms"], 0)
        self.assertLess(report["longest_without_write_ms"] / 1000, report["seconds"])
        self.assertAlmostEqual(report["per_second"], 300 / report["seconds"], places=3)
        for node in self.cluster:
            self.assertEqual(len(self.rows(node, report["run"])), 300)

    def test_the_default_is_fifty_clients_that_are_processes(self):
        process = self.begin("flood", "--count", "3000", "--rate", "1000")
        wait_for("the clients", lambda: len(children_of(process.pid)) == 50, 20)
        report = self.finish(process)
        self.assert_all_done(report, 3000)
        self.assertEqual(report["clients"], 50)

    def test_a_run_that_cannot_begin_says_why(self):
        self.client(self.cluster.leader()).sql("CREATE TABLE load_run(other)")
        done = self.cluster.cli("flood", "--dir", str(self.cluster.dir), "--db", self.database)
        self.assertEqual(done.returncode, 1)
        self.assertIn("has no column named command", done.stderr)

    def test_bursts_have_their_size_and_pauses_between_them(self):
        report = self.load("burst", "--size", "30", "--bursts", "4", "--pause", "300", "--history", "h",
                           *SMALL)
        self.assert_all_done(report, 120)
        writes = sorted((o["start_ns"], o["end_ns"]) for o in self.history() if o["f"] == "write")
        ends = itertools.accumulate((end for _, end in writes), max)
        idle = [start - end for end, (start, _) in zip(ends, writes[1:])]
        self.assertGreater(min(idle[i - 1] for i in (30, 60, 90)), 290e6)
        for client in range(1, 9):  # 30 are 4 for each of 6, and 3 for each of 2
            own = [o for o in self.history() if o["process"] == client]
            pauses = [i for i, (a, b) in enumerate(zip(own, own[1:]), 1)
                      if b["start_ns"] - a["end_ns"] > 290e6]
            n = 4 if client <= 6 else 3
            self.assertEqual(pauses, [n, 2 * n, 3 * n])
        self.assertLessEqual(report["longest_without_write_ms"], report["operations"]["latency_ms"]["max"],
                             "pauses are nobody's fault")

    def test_a_burst_smaller_than_the_clients_is_done_by_fewer(self):
        report = self.load("burst", "--size", "3", "--bursts", "5", "--pause", "0")
        self.assert_all_done(report, 15)
        self.assertEqual(report["clients"], 3)

    def test_mixed_does_all_four_and_leaves_what_its_history_says(self):
        report = self.load("mixed", "--count", "600", "--history", "h", *SMALL)
        self.assert_all_done(report, 600)
        self.assertEqual(report["by_operation"].keys(), {"create", "read", "update", "delete"})
        self.assertEqual(sum(n["total"] for n in report["by_operation"].values()), 600)
        left = {}
        for o in sorted(self.history(), key=lambda o: o["start_ns"]):
            if o["f"] == "write":  # each client's rows are its own
                left[o["key"]] = o["value"]
        left = {k: v for k, v in left.items() if v is not None}
        for node in self.cluster:
            self.assertEqual(self.rows(node, report["run"]), left)

    def test_a_storm_reads_as_much_as_it_is_told_and_counts_what_it_adds(self):
        report = self.load("storm", "--count", "800", "--read-pct", "25", "--history", "h", *SMALL)
        nodes = collections.defaultdict(set)
        for o in self.history():
            nodes[o["process"]].add(o["node"])
        reads = [o for o in self.history() if o["f"] == "read" and o["process"] <= 8]
        self.assertTrue(all(o.get("fresh") and "local" not in o for o in reads))
        self.assertEqual([len(nodes[client]) for client in range(1, 9)], [1] * 3 + [3] * 5)
        self.assert_all_done(report, 800)
        self.assert_valid(report, "operations", "positions", "pages", "register", "counter")
        reads = report["by_operation"]["read"]["total"]
        self.assertTrue(0.15 * 800 < reads < 0.35 * 800, reads)
        for node in self.cluster:
            adds = self.plain(node).one("SELECT adds FROM load_run WHERE run = ?", report["run"])
            self.assertEqual(adds, report["by_operation"]["count"]["ok"])
        only = self.load("storm", "--count", "100", "--read-pct", "100", *SMALL)
        self.assertEqual(only["by_operation"].keys(), {"read"})

    @suite.alone
    def test_a_storm_of_seconds_lasts_as_long_and_keeps_to_its_rate(self):
        report = self.load("storm", "--seconds", "2", "--rate", "100", "--history", "h", *SMALL)
        self.assertGreater(report["seconds"], 1.5)
        suite.assert_deadline(report["seconds"], 12)  # the last ones may wait
        self.assertLessEqual(report["operations"]["total"], 100 * report["seconds"] + 8)
        begun = collections.defaultdict(list)
        for o in self.history():
            if o["process"] <= 8:
                begun[o["process"]].append(o["start_ns"])
        gaps = [b - a for own in begun.values() for a, b in zip(own, own[1:])]
        if harness.SLOWNESS == 1:
            suite.assert_deadline(statistics.median(gaps) / 1e9, 0.1)  # each has its turn every 80 ms

    def test_the_seed_repeats_the_operations_and_another_one_does_not(self):
        asked = []
        for seed in (7, 7, 8):
            report = self.load("storm", "--count", "200", "--seed", str(seed), "--history", "h", *SMALL)
            self.assertEqual(report["seed"], str(seed))
            asked.append(sorted(
                (o["process"], o["op"], o["node"], o["kind"], o.get("key"),
                 "read" if o["value"] is None or o["f"] == "read" else o["value"])
                for o in self.history() if o["process"] < 1000))
        self.assertEqual(asked[0], asked[1])
        self.assertNotEqual(asked[0], asked[2])

    def test_the_text_says_the_same_as_the_json(self):
        done = self.cluster.cli("storm", "--dir", str(self.cluster.dir), "--db", self.database,
                                "--count", "200", *SMALL)
        self.assertEqual(done.returncode, OK, done.stdout + done.stderr)
        self.assertRegex(done.stderr, r"^storm: run 1, seed \d+: 8 clients in ")
        self.assertRegex(done.stdout, r"(?m)^OPERATION +OK +FAILED +UNKNOWN +P50 +P95 +P99 +MAX$")
        self.assertRegex(done.stdout, r"(?m)^all +200 +0 +0 ")
        self.assertRegex(done.stdout, r"200 operations in .* by 8 clients: \d+/s, 100% succeeded")
        self.assertRegex(done.stdout, r"(?m)^longest time without a successful write: \d+ ms$")
        self.assertRegex(done.stdout, r"(?m)^register +valid +\d+ +0 ")

    def test_a_history_is_judged_again_and_a_changed_line_is_found(self):
        self.load("flood", "--count", "100", "--history", "h", *SMALL)
        self.assertEqual(self.cluster.cli("verify", "--history", "h").returncode, OK)
        path = self.cluster.base / "h"
        lines = path.read_text().splitlines()
        at = next(i for i, line in enumerate(lines) if '"f": "read"' in line)
        o = json.loads(lines[at])
        lines[at] = json.dumps({**o, "value": o["value"] + 1})
        path.write_text("\n".join(lines) + "\n")
        done = self.cluster.cli("verify", "--history", "h")
        self.assertEqual(done.returncode, REFUSED, done.stdout)
        self.assertIn(str(o["key"]), done.stdout)


# ---- What must make it fail -------------------------------------------------------


class TestVerdicts(LoadTest):
    """What is done to a run has to come while it goes on: it has no end before."""

    def test_a_row_that_somebody_deletes_is_an_acknowledged_write_lost(self):
        other = self.client(2)
        process = self.begin("flood", *ENDLESS)
        run, key, *_ = self.wait_row(process, 2)
        other.sql("DELETE FROM load_item WHERE run = ? AND key = ?", run, key)
        report = self.end(process)
        self.assert_invalid(report, "register", f'"key": {key}')
        self.assertEqual(self.verdict(report, "register")["found"], 1)
        self.assertEqual(self.verdict(report, "positions")["verdict"], "valid")

    def test_a_row_from_nowhere_is_found(self):
        other = self.client(1)
        process = self.begin("flood", *ENDLESS)
        run, *_ = self.wait_row(process, 1)
        other.sql("INSERT INTO load_item VALUES (?, 77, 78, x'00')", run)
        self.assert_invalid(self.end(process), "register", '"key": 77')

    def test_a_row_changed_on_one_node_behind_its_back_names_node_and_page(self):
        # On a follower: where one writes, it would be noticed and repaired. Not
        # on node 1, whose rows are the ones that others are compared with.
        node = self.cluster.followers()[-1]
        process = self.begin("flood", *ENDLESS)
        self.wait_row(process, node.id)
        reader = self.plain(node)
        # A page has some thirty rows; its neighbours' splits may still change it.
        wait_for("the first pages to be full", lambda: reader.one(
            "SELECT count(*) FROM load_item WHERE key < 2000000") > 130, 20)
        key, body = reader.sql("SELECT key, body FROM load_item ORDER BY key LIMIT 1")[0]
        files = [node.db(self.database), pathlib.Path(f"{node.db(self.database)}-wal")]
        with rot.at_once(node.dir):
            places = [(f, found.start()) for f in files for found in re.finditer(re.escape(body), f.read_bytes())]
            self.assertTrue(places, "not in the files")
            for file, at in places:
                rot.flip(file, at + 10)
        report = self.end(process)
        self.assert_invalid(report, "pages", f"node{node.id}", "pages ")
        self.assert_invalid(report, "register", f"on node {node.id}", f'"key": {key}')

    def test_an_addition_that_nobody_counted_is_too_much(self):
        other = self.client(3)
        process = self.begin("storm", "--read-pct", "0", *ENDLESS)
        run, *_ = self.wait_row(process, 1)
        other.sql("UPDATE load_run SET adds = adds + 1000 WHERE run = ?", run)
        self.assert_invalid(self.end(process), "counter", "too high")

    def test_operations_that_wait_longer_than_they_may_are_failed(self):
        process = self.begin("flood", "--busy-timeout", "300", *ENDLESS)
        self.wait_row(process, 1)
        # Else all may be in one shared COMMIT, which the busy timeout does not end.
        holder = self.client(self.cluster.leader(), timeout=30.0)
        holder.sql("BEGIN IMMEDIATE")
        for n in self.cluster.followers():  # no majority
            os.kill(n.pid(), signal.SIGSTOP)
        time.sleep(1.2)  # not a wait: how long the majority is away
        for n in self.cluster:
            os.kill(n.pid(), signal.SIGCONT)
        holder.sql("ROLLBACK")
        reader = self.plain(1)
        rows = "SELECT count(*) FROM load_item"
        before = reader.one(rows)
        wait_for("writes again", lambda: reader.one(rows) > before + 10, 20)
        report = self.end(process)
        self.assert_invalid(report, "operations", "failed")
        n = report["operations"]
        self.assertGreater(n["failed"] + n["unknown"], 0)
        self.assertEqual(n["ok"] + n["failed"] + n["unknown"], n["total"])
        self.assertIn(5, {e["code"] & 0xff for e in report["errors"]})
        self.assertGreater(report["longest_without_write_ms"], 900)
        # None that was failed is there, and all that were done are.
        self.assertEqual(self.verdict(report, "register")["verdict"], "valid")

    def test_a_time_in_which_every_write_fails_is_one_without_a_write(self):
        """Though no single write waits that long, and none succeeds afterwards."""
        process = self.begin("flood", "--busy-timeout", "100", "--history", "h", *ENDLESS)
        self.wait_row(process, 1)
        holder = self.client(self.cluster.leader(), timeout=30.0)
        holder.sql("BEGIN IMMEDIATE")
        time.sleep(1.2)  # not a wait: how long nobody can write
        report = self.end(process)
        writes = [o for o in self.history() if o["f"] == "write"]
        last_done = max(o["end_ns"] for o in writes if o["outcome"] == "ok")
        later = [o for o in writes if o["start_ns"] > last_done]
        failing_ms = (max(o["end_ns"] for o in later) - min(o["start_ns"] for o in later)) / 1e6
        self.assertGreater(len(later), 8, "some client has failed twice")
        self.assertGreaterEqual(report["longest_without_write_ms"], failing_ms - 0.001)

    def test_a_node_that_does_not_catch_up_is_named(self):
        follower = self.cluster.followers()[0]
        process = self.begin("flood", "--timeout", "2", *ENDLESS)
        self.wait_row(process, 1)
        os.kill(follower.pid(), signal.SIGSTOP)
        reader = self.plain(next(n for n in self.cluster if n is not follower))
        rows = "SELECT count(*) FROM load_item"
        before = reader.one(rows)
        wait_for("writes without it", lambda: reader.one(rows) > before + 10, 20)
        report = self.end(process)
        self.assert_invalid(report, "positions", f"node {follower.id} ")

    def test_a_client_that_dies_is_told_and_what_it_did_is_unknown(self):
        process = self.begin("flood", *ENDLESS)
        self.wait_row(process, 1)
        os.kill(children_of(process.pid)[0], signal.SIGKILL)
        report = self.finish(process, REFUSED)
        self.assert_invalid(report, "operations", "client died")
        self.assertEqual(self.verdict(report, "register")["verdict"], "valid")

    def test_an_interrupted_run_reports_what_was_done_and_leaves_nobody(self):
        process = self.begin("flood", *ENDLESS)
        self.wait_row(process, 1)
        clients = children_of(process.pid)
        self.assertEqual(len(clients), 8)
        report = self.end(process)
        self.assert_invalid(report, "operations", "interrupted")
        self.assertEqual(report["operations"]["total"], report["operations"]["ok"])
        self.assertEqual(report["rows"], [report["operations"]["ok"]] * 3)
        self.assertEqual({stat_of(pid)[0] for pid in clients}, {"X"})

    def test_a_cluster_that_is_not_well_is_not_attacked(self):
        os.kill(self.cluster.followers()[0].pid(), signal.SIGKILL)
        done = self.cluster.cli("flood", "--dir", str(self.cluster.dir), "--db", self.database)
        self.assertEqual(done.returncode, REFUSED)
        self.assertIn("not every node is healthy", done.stderr)


# ---- Load under faults ----------------------------------------------------------------


class TestLoss(LoadTest):

    def test_the_survivors_have_every_commit_and_the_printed_command_brings_the_node_back(self):
        done = self.cluster.cli("chaos", "lose-leader", "--db", self.database, "--kill-interval", "1",
                                "--busy-timeout", "60000", "-o", "json", *SMALL, limit=300)
        self.assertEqual(done.returncode, OK, done.stdout + done.stderr)
        report = json.loads(done.stdout)
        self.assert_valid(report, "operations", "faults", "positions", "pages", "register", "counter")
        fault, = report["faults"]
        lost = self.cluster[fault["node"]]
        self.assertEqual([n for n in self.cluster if not n.pid()], [lost])
        self.assertIsNone(report["rows"][lost.id - 1])
        for node in self.cluster:
            large = self.plain(node).one("SELECT count(*) FROM load_ballast WHERE length(body) > 4 << 20")
            self.assertIn(large, (11, 12) if node is lost else (12,))  # a last guest may have caught up
        _, *command = shlex.split(done.stderr.split("To bring it back: ")[1])
        self.assertEqual(self.cluster.cli(*command).returncode, OK)
        self.cluster.wait_converged(self.database, 60)


@suite.extra
class TestChaos(LoadTest):

    def assert_kept(self, report, *kinds):
        self.assertEqual({f["kind"] for f in report["faults"] if f["fired"]}, set(kinds))
        n = report["operations"]
        self.assertEqual((n["failed"], n["ok"] + n["unknown"]), (0, n["total"]), n)
        self.assert_valid(report, "operations", "faults", "positions", "pages", "register", "counter")
        for node in self.cluster:
            self.assertTrue(node.ready(), node.id)

    def pids(self):
        return {n.id: n.pid() for n in self.cluster}

    def test_a_storm_under_all_faults_keeps_every_promise(self):
        before = self.pids()
        process = self.begin("storm", "--chaos", "--kill-interval", "1", "--count", "1000", *SMALL)
        report = self.finish(process)
        self.assert_kept(report, "kill", "stop", "partition", "disk")
        self.assertGreaterEqual(report["operations"]["total"], 1000)
        self.assertNotEqual(before, self.pids())
        self.assertIn(13, {e["code"] for e in report["errors"]}, "nobody met the full disk")

    def test_the_seed_repeats_the_faults(self):
        steps = []
        for _ in range(2):
            report = self.load("storm", "--chaos", "--kill-interval", "1", "--faults", "kill,stop",
                               "--count", "1", "--seed", "5", *SMALL)
            steps.append([(f["kind"], f["target"], f["for_ms"]) for f in report["faults"]])
        n = min(map(len, steps))
        self.assertGreaterEqual(n, 2)
        self.assertEqual(steps[0][:n], steps[1][:n])

    def test_a_run_in_which_a_fault_never_fires_fails(self):
        report = self.load("storm", "--chaos", "--seconds", "2", "--kill-interval", "100", *SMALL,
                           code=REFUSED)
        self.assert_invalid(report, "faults", "never fired")

    def test_a_node_that_cannot_be_started_again_is_named(self):
        broken = self.cluster.base / "broken"
        wrapper = self.cluster.base / "flotillad"
        wrapper.write_text(f'#!/bin/sh\n[ ! -e {broken} ] || exit 1\nexec {harness.DAEMON} "$@"\n')
        wrapper.chmod(0o755)
        broken.touch()
        try:
            report = self.load("storm", "--chaos", "--faults", "kill", "--kill-interval", "1",
                               "--timeout", "2", *SMALL, code=REFUSED,
                               env={"FLOTILLAD": str(wrapper)})
        finally:
            broken.unlink()
        node = report["faults"][0]["node"]
        self.assert_invalid(report, "faults", "no recovery", f"kill of node {node}")
        self.assert_invalid(report, "positions", f"node {node}")

    @suite.benchmark
    def test_kill_one(self):
        before = self.pids()
        report = self.load("chaos", "kill-one", "--kill-interval", "1", *SMALL)
        self.assert_kept(report, "kill")
        fault, = report["faults"]
        self.assertFalse(fault["led"])
        self.assertEqual([n for n, pid in self.pids().items() if pid != before[n]], [fault["node"]])
        suite.speed("longest pause of writes while a follower is killed",
                    report["longest_without_write_ms"] / 1000, 2.5)

    def test_kill_leader(self):
        report = self.load("chaos", "kill-leader", "--kill-interval", "1", *SMALL)
        self.assert_kept(report, "kill")
        fault, = report["faults"]
        self.assertTrue(fault["led"])
        self.assertNotEqual(self.cluster.leader().id, fault["node"])

    def test_rolling(self):
        before = self.pids()
        leader = self.cluster.leader().id
        report = self.load("chaos", "rolling", "--kill-interval", "1", *SMALL)
        self.assert_kept(report, "restart")
        nodes = [f["node"] for f in report["faults"]]
        self.assertEqual(sorted(nodes), [1, 2, 3])
        self.assertEqual(nodes[-1], leader)
        self.assertEqual([n for n, pid in self.pids().items() if pid == before[n]], [])

    def test_resync(self):
        report = self.load("chaos", "resync", "--kill-interval", "1", *SMALL)
        self.assert_kept(report, "kill", "resync")
        kill, resync = report["faults"]
        self.assertEqual(kill["node"], resync["node"])
        self.assertRegex(resync["note"], r"^\d+ of \d+ pages sent: .*; the database has ")
        stats = self.cluster[resync["node"]].http("/_raft/resync_stats")[1]
        mine = [r for r in stats["last"] if r["database"] == self.database]
        self.assertIn((resync["node"], "finished"), {(r["target"], r["result"]) for r in mine})

    def test_what_was_stopped_goes_on_when_the_command_is_killed(self):
        process = self.begin("storm", "--chaos", "--faults", "stop", "--kill-interval", "1", *SMALL)
        pids = self.pids().values()
        stopped = wait_for("a stopped node", lambda: [p for p in pids if stat_of(p)[0] == "T"], 20)
        children = children_of(process.pid)
        self.assertEqual(len(children), 9, "eight clients and the faults")
        process.kill()
        process.wait()
        wait_for("it to go on", lambda: stat_of(stopped[0])[0] in "RS", 10)
        wait_for("no further faults", lambda: {stat_of(c)[0] for c in children} <= {"X", "Z"}, 20)


# ---- Over HTTP -----------------------------------------------------------------------


class TestHttp(harness.unittest.TestCase):
    """Against fake_kv.py: what answers mean, and what is made of them."""

    def load(self, command, *arguments, faults=(), code=OK):
        fake = subprocess.Popen([sys.executable, str(pathlib.Path(__file__).with_name("fake_kv.py")),
                                 *faults], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        harness.started_processes.append(fake)
        with fake:
            done = subprocess.run(
                [str(harness.CLI), command, "--http", "--nodes", fake.stdout.readline().strip(),
                 "-o", "json", *SMALL, *arguments], text=True, capture_output=True,
                timeout=60 * harness.SLOWNESS, cwd=harness.make_directory(),
                env=harness.child_environment())
            fake.stdin.close()
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return json.loads(done.stdout)

    def verdicts(self, report):
        return {v["checker"]: v["verdict"] for v in report["verdicts"]}

    def test_every_command_is_done_and_judged(self):
        for command, count in (("flood", 1100), ("mixed", 300), ("storm", 300)):
            report = self.load(command, "--count", str(count))
            n = report["operations"]
            self.assertEqual((n["total"], n["ok"]), (count, count))
            self.assertEqual(self.verdicts(report), dict.fromkeys(
                ("operations", "positions", "register"), "valid"))
        report = self.load("burst", "--size", "20", "--bursts", "3", "--pause", "10")
        self.assertEqual(report["rows"], [60] * 3)

    def test_refusals_are_tried_again_and_counted(self):
        report = self.load("mixed", "--count", "400", faults=["refuse=7"])
        n = report["operations"]
        self.assertEqual(n["ok"], 400)
        self.assertGreater(n["retried"], 20)
        self.assertEqual(n["resolved"], 0)
        self.assertEqual([e["code"] for e in report["errors"]], [503])

    def test_what_nobody_could_say_is_done_once_whatever_became_of_it(self):
        report = self.load("mixed", "--count", "400", "--history", "h",
                           faults=["timeout=7", "drop=11"])
        n = report["operations"]
        self.assertEqual((n["ok"], n["failed"]), (400, 0))
        self.assertGreater(n["resolved"], 20)
        self.assertEqual({e["code"] for e in report["errors"]}, {504, -1})
        self.assertEqual(set(self.verdicts(report).values()), {"valid"})

    def test_without_time_to_ask_it_is_unknown(self):
        report = self.load("flood", "--count", "50", "--busy-timeout", "1", faults=["timeout=5"],
                           code=REFUSED)
        n = report["operations"]
        self.assertEqual((n["ok"], n["unknown"], n["failed"]), (40, 10, 0))
        self.assertEqual(self.verdicts(report)["register"], "valid")

    def test_an_acknowledged_write_that_is_lost_is_found(self):
        report = self.load("flood", "--count", "70", faults=["lose=7"], code=REFUSED)
        self.assertEqual(report["rows"], [60] * 3)
        v, = [v for v in report["verdicts"] if v["checker"] == "register"]
        self.assertEqual((v["verdict"], v["found"]), ("invalid", 10))

    def test_a_node_that_shows_something_else_is_named(self):
        report = self.load("mixed", "--count", "200", faults=["double=1"], code=REFUSED)
        v, = [v for v in report["verdicts"] if v["checker"] == "register"]
        self.assertEqual(v["verdict"], "invalid")
        self.assertIn("on node 2", v["findings"][0]["text"])


class TestUnproxied(harness.ClusterTest):
    """A cluster that was started as usual."""

    nodes = 1

    def test_a_partition_is_refused_with_what_to_do(self):
        done = self.cluster.cli("storm", "--chaos", "--faults", "kill,partition", "--dir",
                                str(self.cluster.dir))
        self.assertEqual((done.returncode, done.stdout), (USAGE, ""))
        self.assertIn("cluster start --proxied", done.stderr)
        done = self.cluster.cli("cluster", "start", "--proxied", "--dir", str(self.cluster.dir))
        self.assertEqual(done.returncode, USAGE)
        self.assertIn("without --proxied", done.stderr)

    def test_one_node_has_nobody_to_agree_with_and_takes_load(self):
        done = self.cluster.cli("flood", "--count", "50", "-o", "json", "--dir", str(self.cluster.dir))
        self.assertEqual(done.returncode, OK, done.stdout)
        self.assertEqual(json.loads(done.stdout)["rows"], [50])

    def test_http_needs_nodes_that_serve_it(self):
        done = self.cluster.cli("flood", "--http", "--dir", str(self.cluster.dir))
        self.assertEqual((done.returncode, done.stdout), (REFUSED, ""))
        self.assertIn("serves no /api/kv", done.stderr)

    def test_chaos_needs_somebody_to_take_over(self):
        done = self.cluster.cli("chaos", "kill-one", "--dir", str(self.cluster.dir))
        self.assertEqual((done.returncode, done.stdout), (USAGE, ""))


class TestUsage(harness.unittest.TestCase):

    def cli(self, *arguments):
        return subprocess.run([str(harness.CLI), *arguments], text=True, capture_output=True,
                              timeout=20, stdin=subprocess.DEVNULL, cwd="/",
                              env=harness.child_environment())

    def test_help_goes_to_stdout(self):
        for command in ("flood", "burst", "mixed", "storm", "chaos", "chaos rolling"):
            done = self.cli(*command.split(), "--help")
            self.assertEqual((done.returncode, done.stderr), (OK, ""))
            self.assertIn("usage: flotilla " + command.split()[0], done.stdout)
            self.assertIn("Exit code", done.stdout)

    def test_wrong_words_are_one_line_that_names_them(self):
        for words, named in [("flood --frobnicate", "--frobnicate"), ("flood extra", "extra"),
                             ("flood --count", "--count"), ("flood --count 0", "--count"),
                             ("flood --count 400001", "400000"), ("flood --count 5x", "--count"),
                             ("flood --concurrency 129", "--concurrency"),
                             ("flood --read-pct 5", "--read-pct"), ("flood --chaos", "--chaos"),
                             ("flood --db a/b", "a/b"), ("flood --db .a", ".a"),
                             ("flood --seed -1", "-1"), ("flood -o xml", "xml"),
                             ("flood --nodes a:1", "--http"),
                             ("flood --http --nodes a:1 --dir b", "not both"),
                             ("storm --chaos --http --nodes a:1", "--dir"),
                             ("chaos rolling --http --nodes a:1", "--dir"), ("flood", "no cluster in ./run"),
                             ("burst --size 100000 --bursts 5 --dir {run}", "400000"),
                             ("storm --read-pct 101", "--read-pct"),
                             ("storm --count 5 --seconds 5 --dir {run}", "not both"),
                             ("storm --faults kill --dir {run}", "--chaos"),
                             ("storm --kill-interval 5 --dir {run}", "--chaos"),
                             ("storm --chaos --faults rain --dir {run}", "--faults"),
                             ("storm --chaos --faults kill,,stop --dir {run}", "--faults"),
                             ("chaos", "kill-leader"), ("chaos --seed 4", "kill-leader"),
                             ("chaos havoc --dir {run}", "havoc"),
                             ("chaos lose-leader --http --dir {run}", "--http"),
                             ("chaos rolling --faults kill", "--faults")]:
            with self.subTest(words):
                done = self.cli(*words.format(run=self.run_dir()).split())
                self.assertEqual((done.returncode, done.stdout), (USAGE, ""), done.stderr)
                self.assertEqual(len(done.stderr.splitlines()), 1, done.stderr)
                self.assertIn(named, done.stderr)

    def run_dir(self):
        """A cluster that has never been started: enough to be told apart."""
        base = pathlib.Path(harness.make_directory())
        (base / "cluster.json").write_text('{"nodes": 3, "base_port": 9}')
        return base


class TestLocalReads(LoadTest):
    env = {"FLOTILLA_READ": "local"}

    def test_old_data_is_no_violation_where_the_nodes_allow_it(self):
        self.load("storm", "--count", "800", "--history", "h", *SMALL)
        self.assertEqual({key for o in self.history() for key in o} & {"local", "fresh"}, {"local"})


if __name__ == "__main__":
    harness.main()
