#!/usr/bin/python3
"""A state that lasts is an event when it begins and when it ends, and not all the time."""
import collections
import contextlib
import os
import pathlib
import re
import signal
import sqlite3
import subprocess
import time
import unittest

import harness
from harness import wait_for

SECONDS = 10


class TestQuiet(harness.ClusterTest):

    def events(self):
        """(node, event): lines."""
        return collections.Counter(
            (n.id, event) for n in self.cluster
            for event in re.findall(r"level=(?:error|warn|info) .*?event=(\w+)", n.log()))

    def assert_quiet(self, most):
        """The state has begun a moment ago."""
        before = self.events()
        time.sleep(SECONDS)
        self.assertLessEqual(max([0, *(self.events() - before).values()]), most,
                             self.events() - before)

    def test_a_file_that_a_program_keeps_writing_to(self):
        with contextlib.closing(sqlite3.connect(self.cluster[1].db(self.database),
                                                isolation_level=None)) as c:
            c.execute("CREATE TABLE t(x)")
            c.execute("BEGIN IMMEDIATE")
            c.execute("INSERT INTO t VALUES (1)")
            self.assert_quiet(1)
            c.execute("COMMIT")
        wait_for("the database on another node", self.cluster[2].db(self.database).exists)

    def test_a_database_that_cannot_be_repaired(self):
        """Nothing can write to its file, not even root."""
        trial = self.cluster.base / "trial"  # first, or the next test would meet the repair
        trial.touch()
        if subprocess.run(["chattr", "+i", str(trial)], capture_output=True, check=False).returncode:
            raise unittest.SkipTest("needs root, and a file system with chattr +i")
        subprocess.run(["chattr", "-i", str(trial)], check=True)
        self.client(1).sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)
        node = self.cluster.followers()[0]
        node.kill(signal.SIGTERM)
        path = node.db(self.database)
        path.write_bytes(b"x" * 50_000)
        for suffix in ".db-wal", ".db-pos":
            path.with_suffix(suffix).unlink(missing_ok=True)
        subprocess.run(["chattr", "+i", str(path)], check=True)
        self.addCleanup(subprocess.run, ["chattr", "-i", str(path)], check=False)
        node.start(wait=False)
        wait_for("an attempt", lambda: "event=resync_failed" in node.log())
        self.assert_quiet(3)
        wait_for("further attempts", lambda: "failures=4" in node.log(), 30)
        subprocess.run(["chattr", "-i", str(path)], check=True)
        node.kill(signal.SIGTERM)  # or wait a minute at most
        node.start()
        wait_for("the repair", lambda: not path.read_bytes().startswith(b"x"))
        self.assertEqual(len(list(node.dir.glob(f"{path.name}.kept-*Z"))), 1)
        self.cluster.assert_same_bytes(self, self.database)


class TestIdle(harness.ClusterTest):
    """With the default timeouts."""

    def wake_ups(self, node):
        """Of its loop, per second."""
        def count():
            status = pathlib.Path(f"/proc/{node.pid()}/status").read_text()
            return int(re.search(r"^voluntary_ctxt_switches:\s*(\d+)", status, re.M)[1])

        before, start = count(), time.monotonic()
        time.sleep(0.5)
        return (count() - before) / (time.monotonic() - start)

    def wait_idle(self):
        """A busy node's tick alone wakes it 50 times a second."""
        for node in self.cluster:
            wait_for(f"node {node.id} to be idle", lambda n=node: self.wake_ups(n) < 45, 20)

    def test_an_idle_node_ticks_promptly_again_when_a_transaction_begins(self):
        c = self.client(1)
        c.sql("CREATE TABLE t(x)")
        self.wait_idle()
        c.sql("BEGIN IMMEDIATE")
        wait_for("the short tick", lambda: self.wake_ups(self.cluster[1]) > 55)
        c.sql("COMMIT")

    def test_an_idle_leader_that_hangs_or_dies_is_replaced(self):
        self.client(1).sql("CREATE TABLE t(x)")
        for sig in signal.SIGSTOP, signal.SIGKILL:
            self.wait_idle()
            leader, c = self.cluster.leader(), self.client(self.cluster.followers()[0])
            pid, start = leader.pid(), time.monotonic()
            os.kill(pid, sig)
            try:
                c.sql("INSERT INTO t VALUES (1)")
                harness.figure(f"a write {time.monotonic() - start:.2f} s after {sig.name}")
            finally:
                if sig == signal.SIGSTOP:
                    os.kill(pid, signal.SIGCONT)


if __name__ == "__main__":
    harness.main()
