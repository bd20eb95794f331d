#!/usr/bin/python3
"""A daemon that hangs for good is ended by its watchdog, and its clients go on without
it; one that only stood still for a moment, or with the whole machine, is not."""
import os
import pathlib
import signal
import time

import harness
import test_swap
from harness import wait_for

LIMIT_S = 2.0 * harness.SLOWNESS ** 0.5


def watchdog_of(pid):
    """Its process: the only child of that name."""
    for entry in pathlib.Path("/proc").iterdir():
        if entry.name.isdigit():
            try:
                argv = (entry / "cmdline").read_bytes().split(b"\0")
            except OSError:
                continue
            if argv[:3] == [b"flotilla-watchdog", b"--watchdog-of", str(pid).encode()]:
                return int(entry.name)
    return None


class TestWatchdog(test_swap.SwapTest):
    env = {"FLOTILLA_WATCHDOG": f"{LIMIT_S * 1000:.0f}"}

    def assert_its_clients_go_on(self, node):
        """With one in a transaction, and one that has never asked."""
        inside, new = self.client(node, timeout=10.0), self.client(node, timeout=10.0)
        inside.sql("BEGIN IMMEDIATE")
        inside.sql("INSERT INTO t(b) VALUES ('inside')")
        pid = node.pid()
        node.kill(signal.SIGSTOP)
        with harness.Timed() as t:
            inside.sql("COMMIT")
            new.sql("INSERT INTO t(b) VALUES ('new')")
            self.assertEqual(new.sql("SELECT b FROM t ORDER BY n"), [("inside",), ("new",)])
        harness.figure(f"watchdog of {LIMIT_S:.0f} s: written without the daemon that hangs "
                       f"after {t.seconds:.2f} s")
        self.assertGreater(t.seconds, LIMIT_S / 2, "did it hang?")
        wait_for("it to be gone", lambda: not node.alive(pid))
        self.assertIn("event=daemon_hangs", node.log())
        self.node = node
        self.bring_back()
        self.c.sql("DELETE FROM t")
        self.cluster.wait_converged(self.database)

    def test_clients_of_one_that_hangs_go_on(self):
        self.assert_its_clients_go_on(self.node)
        self.assert_its_clients_go_on(self.cluster.leader())

    def test_a_moment_is_no_reason(self):
        pid = self.node.pid()
        for _ in range(5):
            self.node.kill(signal.SIGSTOP)
            time.sleep(LIMIT_S * 0.25)
            self.node.kill(signal.SIGCONT)
            time.sleep(LIMIT_S * 0.2)
        self.assertEqual(self.node.pid(), pid)
        self.assertNotIn("event=daemon_hangs", self.node.log())

    def test_nor_is_a_machine_that_was_suspended(self):
        """Both stood still; the watchdog wakes first."""
        pid = self.node.pid()
        watchdog = watchdog_of(pid)
        os.kill(watchdog, signal.SIGSTOP)
        self.node.kill(signal.SIGSTOP)
        time.sleep(LIMIT_S * 1.5)
        os.kill(watchdog, signal.SIGCONT)
        time.sleep(LIMIT_S * 0.1)
        self.node.kill(signal.SIGCONT)
        time.sleep(LIMIT_S * 0.5)
        self.assertEqual(self.node.pid(), pid)
        self.cluster.wait_healthy()

    def test_it_ends_with_the_daemon(self):
        pid = self.node.pid()
        watchdog = watchdog_of(pid)
        self.assertIsNotNone(watchdog)
        self.node.kill(signal.SIGTERM)
        wait_for("the watchdog to end", lambda: harness.has_ended(watchdog))
        self.bring_back()


if __name__ == "__main__":
    harness.main()
