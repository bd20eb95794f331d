#!/usr/bin/python3
"""A cluster that starts: nodes may come in any order and at any time, nothing is
served before there is a leader, and each node says what it waits for.

TEST_SEED: the random orders and pauses."""
import random
import re
import shutil
import signal
import subprocess
import threading
import time
import unittest

import harness
import suite
from harness import BUSY, wait_for

READY_SECONDS = 5
LOCKED = 6
CANTOPEN = 14
# All that /readyz may say while a healthy cluster starts. A node that answers
# nothing yet is not listening yet.
STAGES = (r"leader unknown: waiting for a majority of members",
          r"replaying the log: \d+ applied",
          r"database app: (opening|suspect)",
          r"leader \d+ is not ready yet",
          r"catching up: its history is being completed")


class StartTest(unittest.TestCase):

    def setUp(self):
        self.clusters = []

    def tearDown(self):
        for cluster in self.clusters:
            harness.end_daemons(cluster.base)
            self.assertEqual(cluster.crash_reports(), [])

    def plan(self, nodes=3):
        cluster = harness.Cluster(nodes, by_hand=True)
        self.clusters.append(cluster)
        return cluster


class TestCleanStart(StartTest):
    """From the start of the last node until /readyz of every node is 200."""

    def start(self, cluster, order, pauses):
        for number, pause in zip(order, pauses):
            # Not a wait for an event: the pause is what is tried.
            time.sleep(pause)
            cluster[number].start(wait=False)
            if number == order[0]:
                self.check_members(cluster, cluster[number])
        with harness.Timed() as t:
            for node in cluster:
                node.wait_ready(20)
        return t.seconds

    def check_members(self, cluster, node):
        """Known from the configuration at once, whoever runs already."""
        wait_for("the first answer", lambda: node.http("/status"))
        members = {m["id"]: m["address"] for m in node.http("/status")[1]["members"]}
        self.assertEqual(members, {n.id: f"127.0.0.1:{n.port}" for n in cluster})

    def check(self, nodes, how, order, pauses):
        cluster = self.plan(nodes)
        try:
            seconds = self.start(cluster, order, pauses)
            print(f"{nodes} nodes {how} {order}")
            suite.speed("a new cluster is ready after its last node's start", seconds, READY_SECONDS)
            for node in cluster:
                with node.client(timeout=10.0) as c:
                    c.sql("CREATE TABLE IF NOT EXISTS t(node)")
                    c.sql("INSERT INTO t VALUES (?)", node.id)
            cluster.assert_same_bytes(self)
            cluster.stop()
        except BaseException:
            print(cluster.logs())
            raise

    @suite.benchmark
    def test_together(self):
        for nodes in (3, 5):
            self.check(nodes, "together", list(range(1, nodes + 1)), [0] * nodes)

    @suite.benchmark
    def test_one_after_another(self):
        """The first nodes must not form the cluster without the last, and then refuse it."""
        for nodes in (3, 5):
            self.check(nodes, "one after another", list(range(1, nodes + 1)),
                       [0] + [0.6] * (nodes - 1))

    @suite.benchmark
    def test_in_any_order_with_any_pauses(self):
        print(f"seed {suite.SEED}; again: TEST_SEED={suite.SEED} {__file__}", flush=True)
        rng = random.Random(suite.SEED)
        for nodes in (3, 5, 3, 5):
            order = rng.sample(range(1, nodes + 1), nodes)
            self.check(nodes, "in order", order, [rng.uniform(0, 1.2) for _ in order])


class TestLowMemory(StartTest):

    @unittest.skipIf(harness.PRELOAD, "the sanitizers need more memory than that")
    def test_systemd_is_told_to_try_again(self):
        """test_names.py has the other errors that may pass."""
        no_room_for_threads = ["prlimit", f"--as={512 << 20}", f"--stack={1 << 30}"]
        done = subprocess.run([*no_room_for_threads, *self.plan(1)[1].argv], text=True, timeout=60,
                              capture_output=True,
                              env=harness.child_environment({"NOTIFY_SOCKET": "@flotilla-test"}))
        self.assertEqual(done.returncode, 75, done.stderr)
        self.assertIn("too little memory", done.stderr)


class TestFounding(StartTest):
    """A new cluster begins when all its members are there: else some that lost their
    directories would begin one without those that have the data."""

    def plan(self, nodes=3):
        cluster = super().plan(nodes)
        for n in cluster:
            n.log_path = cluster.dir / f"node{n.id}.log"
        return cluster

    def test_it_waits_for_all_and_says_who_is_missing(self):
        cluster = self.plan()
        for number in 1, 2:
            cluster[number].start(wait=False)
        missing = f"missing: 3=127.0.0.1:{cluster[3].port}"
        for number in 1, 2:
            node = cluster[number]
            wait_for("the log to name it", lambda n=node: "event=members_missing" in n.log())
            self.assertIn(missing, node.http("/readyz")[1])
            status = cluster.cli("status", "--nodes", f"127.0.0.1:{node.http_port}")
            self.assertIn(missing, status.stdout)
        cluster[3].start()
        for node in cluster:
            node.wait_ready()

    def test_the_operator_begins_without_one(self):
        cluster = self.plan()
        for number in 1, 2:
            cluster[number].start(wait=False, more_flags=["--new-cluster"])
        for number in 1, 2:
            cluster[number].wait_ready()
        cluster[3].start()

    def test_two_of_three_that_lost_their_directories_found_nothing(self):
        cluster = self.plan()
        cluster.start_all()
        with cluster[1].client() as c:
            c.sql("CREATE TABLE t AS SELECT 'all there is' AS x")
        cluster.wait_converged()
        cluster.kill_all()
        survivor = cluster[3]
        for number in 1, 2:
            shutil.rmtree(cluster[number].dir)
            cluster[number].dir.mkdir()
            cluster[number].start(wait=False)
        time.sleep(1)  # in which they would have found each other
        survivor.start(wait=False)
        for number in 1, 2:
            wait_for("the survivor to refuse them", lambda n=cluster[number]:
                     "refuse this directory" in n.http("/readyz")[1])
        time.sleep(1)
        self.assertEqual([n.ready() for n in cluster], [False] * 3)
        survivor.kill()
        self.take_back(cluster, survivor)

    def take_back(self, cluster, survivor):
        """As the manual says: from the one that has the data."""
        for what in "show", None:
            what = what or re.search(r"--recover (\S+)", done.stdout)[1]
            done = subprocess.run([*survivor.argv, "--recover", what], text=True, timeout=60,
                                  capture_output=True, env=harness.child_environment())
            self.assertEqual(done.returncode, 0, done.stderr)
        survivor.start()
        for number in 1, 2:
            done = cluster.cli("member", "add", f"{number}=127.0.0.1:{cluster[number].port}",
                               "--nodes", f"127.0.0.1:{survivor.http_port}")
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        cluster.wait_converged()
        with cluster[1].client() as c:
            self.assertEqual(c.sql("SELECT x FROM t"), [("all there is",)])


class TestBeforeThereIsALeader(StartTest):

    def alone(self, cluster):
        """Only node 1 runs."""
        cluster[1].start(wait=False)
        wait_for("node 1 to answer", lambda: cluster[1].http("/status"))

    def code(self, run):
        try:
            run()
        except harness.SqlError as e:
            return e.code
        return 0

    def test_a_new_database_cannot_be_made(self):
        cluster = self.plan()
        self.alone(cluster)
        with harness.Client() as c:
            code = self.code(lambda: c.open(cluster[1].db()) or c.sql("CREATE TABLE t(x)"))
            self.assertIn(code, (BUSY, CANTOPEN))
        self.assertEqual(cluster[1].db().stat().st_size, 0)
        cluster[2].start(wait=False)
        cluster[3].start(wait=False)
        with harness.Client() as c:  # the same, once there is a leader
            wait_for("a database to be made", lambda: c.open(cluster[1].db()) or True)
            c.sql("CREATE TABLE t(x)")

    def test_a_write_and_a_linearizable_read_fail_with_the_reason(self):
        cluster = self.plan()
        cluster.start_all()
        with cluster[1].client() as c:
            c.sql("CREATE TABLE t AS SELECT 1 AS x")
        cluster.wait_converged()
        cluster.kill_all()
        self.alone(cluster)
        with cluster[1].client(timeout=0.5) as c:
            def refused():  # if the daemon does not even answer in time, that is the reason
                self.assertEqual(self.code(lambda: c.sql("INSERT INTO t VALUES (2)")), BUSY)
                why = c.one("SELECT last_error FROM flotilla_client")
                return "no leader" in why and why
            reason = wait_for("the reason", refused)
            c.sql("PRAGMA flotilla_read = linearizable")
            with self.assertRaises(harness.SqlError) as caught:
                c.sql("SELECT x FROM t")
            self.assertEqual(caught.exception.primary, LOCKED)
            c.sql("PRAGMA flotilla_read = local")
            read_reason = c.one("SELECT last_error FROM flotilla_client")
            self.assertIn("linearizable read could not be confirmed", read_reason)
            print(f"a write: {reason}; a linearizable read: {read_reason}")
            self.assertEqual(c.sql("SELECT x FROM t"), [(1,)])
            # A write that may wait longer is served as soon as a leader is there.
            c.sql("PRAGMA busy_timeout = 15000")
            c.send("sql", "main", "INSERT INTO t VALUES (2)", ())
            self.assertTrue(c.waiting(0.3))
            cluster[3].start(wait=False)
            c.receive(20)
            self.assertEqual(c.one("SELECT count(*) FROM t"), 2)


class TestReadyz(StartTest):

    def watch(self, cluster, said, stop):
        while not stop.is_set():
            for node in cluster:
                try:
                    status, text = node.http("/readyz")
                except OSError:
                    continue
                said[node.id].append((status, text))

    def reasons(self, answers):
        found = []
        for status, text in answers:
            line = re.search(r"^\[.\]node waits: (.*)$", text, re.M)
            reason = "ready" if status == 200 else line[1] if line else f"nothing: {text!r}"
            if not found or found[-1] != reason:
                found.append(reason)
        return found

    def test_it_says_what_it_waits_for_at_each_stage_of_a_start(self):
        cluster = self.plan()
        cluster.start_all()
        with cluster[1].client() as c:  # something to replay
            c.sql("CREATE TABLE t(x)")
            for _ in range(200):
                c.sql("INSERT INTO t VALUES (randomblob(5000))")
        cluster.wait_converged()
        cluster.kill_all()
        said, stop = {n.id: [] for n in cluster}, threading.Event()
        watcher = threading.Thread(target=self.watch, args=(cluster, said, stop))
        watcher.start()
        try:
            for node in cluster:
                node.start(wait=False)
                wait_for("the node to say something", lambda n=node: said[n.id])
            for node in cluster:
                node.wait_ready()
            wait_for("the watcher to see it", lambda: all(a[-1][0] == 200 for a in said.values()))
        finally:
            stop.set()
            watcher.join(20)
        for number, answers in said.items():
            reasons = self.reasons(answers)
            print(f"node {number}: {' -> '.join(reasons)}")
            self.assertEqual(reasons[-1], "ready")
            for reason in set(reasons) - {"ready"}:  # it may lose its leader again
                self.assertTrue(any(re.fullmatch(s, reason) for s in STAGES), reason)
        # Nobody leads while one node of three runs.
        self.assertRegex(self.reasons(said[1])[0], STAGES[0])

    def test_a_node_that_is_stopping_says_so(self):
        cluster = self.plan()
        cluster.start_all()
        node = cluster[2]
        with node.client() as c:
            c.sql("CREATE TABLE t(x)")
            c.sql("BEGIN IMMEDIATE")  # what it waits for
            node.process.send_signal(signal.SIGTERM)
            status, text = wait_for("the node to say that it stops", lambda: (
                (a := node.http("/readyz"))[0] == 503 and a))
            self.assertIn("[-]node waits: lame duck (finishing, then it stops)", text)
            c.sql("COMMIT")
        self.assertEqual(node.process.wait(30), 0)


if __name__ == "__main__":
    harness.main()
