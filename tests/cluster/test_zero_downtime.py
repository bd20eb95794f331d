#!/usr/bin/python3
"""Rollouts under load: every node in turn is restarted, killed, stopped, replaced or
upgraded, and no application notices. No operation fails, none is lost, none is done
twice (rollout.py). FLOTILLA_ROLLOUTS says how often; 1 by default."""
import os
import signal
import time

import harness
import rollout
import suite
from harness import wait_for

ROLLOUTS = int(os.environ.get("FLOTILLA_ROLLOUTS", "1"))
BETWEEN_S = 0.7 * harness.SLOWNESS  # load on the whole cluster, before the next
STOPPED_S = 2.0
NEXT = harness.BUILD / "tests" / "cluster" / "next" / "flotillad"


class ZeroDowntime(harness.ClusterTest):
    # A drain that takes its time: the defaults are 2 and 10 s.
    env = {} if suite.SHIPPED else {"FLOTILLA_DRAIN_GRACE": "200", "FLOTILLA_DRAIN_DURATION": "1000",
                                    "FLOTILLA_WATCHDOG": "5000"}

    def roll(self, kind, one, without=()):
        """`one` is done to every node; `without` are nodes on which nobody writes."""
        load = rollout.Rollout(self, self.cluster, self.database, without)
        load.start()
        time.sleep(BETWEEN_S)
        for _ in range(ROLLOUTS):
            for node in self.cluster:
                one(node)
                self.cluster.wait_caught_up(self.database)
                time.sleep(BETWEEN_S)
        load.stop()
        harness.figure(f"{ROLLOUTS} rollouts by {kind}: {load.figures()}")
        load.assert_nobody_noticed()
        return load

    def test_sigterm(self):
        def one(node):
            node.kill(signal.SIGTERM)
            node.start()
        load = self.roll("SIGTERM", one)
        self.assertGreater(load.swaps(), 0, "nobody had to write through another node")

    def test_kill_9(self):
        def one(node):
            node.kill(signal.SIGKILL)
            # Back before the next leader is elected, and after. An early return must not end
            # the time in which clients of the killed daemon can claim their lock.
            time.sleep(2.0 if node is self.cluster[1] else 0.3)
            node.start()
        load = self.roll("kill -9", one)
        self.assertGreater(load.swaps(), 0, "nobody had to write through another node")

    def test_sigstop(self):
        """What was begun is finished beside it, and those who wait for it have time
        enough."""
        def one(node):
            node.kill(signal.SIGSTOP)
            time.sleep(STOPPED_S)
            node.kill(signal.SIGCONT)
        self.roll("SIGSTOP", one)

    def test_hangs_for_good(self):
        """Its watchdog ends it, and its clients write without it."""
        def one(node):
            pid = node.pid()
            node.kill(signal.SIGSTOP)
            wait_for("the watchdog", lambda: not node.alive(pid))
            time.sleep(0.3)
            node.start()
        load = self.roll("a hang", one)
        self.assertGreater(load.swaps(), 0, "nobody had to write through another node")

    def test_machine_replaced(self):
        """A node's directory is lost, and it comes back empty: nobody on the other
        nodes notices."""
        lost = self.cluster.followers()[0]

        def one(node):
            if node is not lost:
                return
            node.kill(signal.SIGKILL)
            node.wipe()
            node.start(wait=False)
            others = [n for n in self.cluster if n is not node]
            for n in others:
                wait_for("the wiped node to be refused", lambda n=n: "event=member_wiped" in n.log())
            self.cluster.cli("member", "replace", str(node.id))
        self.roll("replacement", one, without=[lost])

    def test_upgrade(self):
        def one(node):
            node.kill(signal.SIGTERM)
            node.argv[0] = str(NEXT)
            node.start()
        for node in self.cluster:
            node.pid()  # remembers its command line
        load = self.roll("upgrade", one)
        self.assertGreater(load.swaps(), 0, "nobody had to write through another node")


if __name__ == "__main__":
    harness.main()
