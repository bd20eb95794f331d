#!/usr/bin/python3
"""SIGKILL to clients and daemons at random points under load, for a bounded
time; then every acknowledged row is on every node, no refused one is, unknown
outcomes are what flotilla_committed() said, checksums are equal, and SQLite finds
all replicas sound.

FLOTILLA_KILL_SECONDS: how long (default 20, sanitized 40). TEST_SEED: the
order of the faults and their times (not what the scheduler makes of them)."""
import collections
import os
import random
import signal
import time

import harness
import load
import suite
from harness import BUSY, wait_for

# Longer by as much as the pauses between the faults are.
SECONDS = float(os.environ.get("FLOTILLA_KILL_SECONDS", 20 * harness.SLOWNESS ** 0.5))
CLIENTS_PER_NODE = 2


class Nemesis:
    """One fault after the other from a shuffled deck, so that each kind comes
    up; daemons come back after a while."""

    def __init__(self, cluster, clients, rng):
        self.cluster, self.clients, self.rng = cluster, clients, rng
        self.fired = collections.Counter()
        self.deck = []
        self.kinds = {
            "kill a client": self.kill_client,
            "kill a follower": self.kill_follower,
            "kill the leader": self.kill_leader,
            "stop the leader for a while": self.stop_leader,
            "kill a majority": self.kill_majority,
            "kill all nodes": self.kill_all,
        }

    def run(self, end):
        """Until then, and until each kind has come once."""
        while time.monotonic() < end or (len(self.fired) < len(self.kinds) and
                                         time.monotonic() < end + 60):
            if not self.deck:
                # Clients die more often: there are more places to die in.
                self.deck = [*self.kinds, *["kill a client"] * 6]
                self.rng.shuffle(self.deck)
            if len(self.fired) < len(self.kinds):  # what never fired goes first
                self.deck.sort(key=lambda kind: self.fired[kind] == 0)
            self.pause(0.05, 0.6)
            kind = self.deck.pop()
            if self.kinds[kind]():
                self.fired[kind] += 1

    def pause(self, least, most):
        # Not a wait for an event: the random time is what is injected.
        time.sleep(self.rng.uniform(least, most) * harness.SLOWNESS ** 0.5)

    def kill_client(self):
        return self.rng.choice(self.clients).kill()

    def kill_nodes(self, nodes):
        pids = [(n, n.pid()) for n in nodes]
        for _, pid in pids:
            os.kill(pid, signal.SIGKILL)
        for n, pid in pids:
            wait_for("the killed daemon to be gone", lambda n=n, pid=pid: not n.alive(pid))
        self.pause(0, 1.2)
        for n in nodes:
            n.start(wait=False)
        for n in nodes:
            n.wait_ready(30)
        return True

    def leader(self):
        return wait_for("a leader", self.cluster.find_leader, 20)

    def kill_leader(self):
        return self.kill_nodes([self.leader()])

    def kill_follower(self):
        leader = self.leader()
        return self.kill_nodes([self.rng.choice([n for n in self.cluster if n is not leader])])

    def kill_majority(self):
        return self.kill_nodes(self.rng.sample(list(self.cluster), 2))

    def kill_all(self):
        return self.kill_nodes(list(self.cluster))

    def stop_leader(self):
        leader = self.leader()
        leader.kill(signal.SIGSTOP)
        self.pause(0.5, 2)
        leader.kill(signal.SIGCONT)
        return True


@suite.extra
class TestKillLoop(harness.ClusterTest):

    def test_every_acknowledged_row_survives_on_every_node(self):
        replay = f"TEST_SEED={suite.SEED} FLOTILLA_KILL_SECONDS={SECONDS:g} {__file__}"
        print(f"seed {suite.SEED}; again: {replay}", flush=True)
        try:
            self.kill_loop()
        finally:
            print(f"seed {suite.SEED}; again: {replay}", flush=True)

    def kill_loop(self):
        load.make_tables(self.client(1, database="app"))
        self.cluster.wait_converged()
        ledger, end = load.Ledger(), time.monotonic() + SECONDS
        clients = [load.LoadClient(n, ledger, end) for n in self.cluster for _ in range(CLIENTS_PER_NODE)]
        nemesis = Nemesis(self.cluster, clients, random.Random(suite.SEED))
        for t in clients:
            t.start()
        nemesis.run(end)
        for t in clients:
            t.join(60 * harness.SLOWNESS)
        self.report(ledger, nemesis)
        self.assertEqual([t.error for t in clients if t.error or t.is_alive()], [])
        self.check_outcomes(ledger)
        self.check_nodes(ledger)
        for kind in nemesis.kinds:
            self.assertGreater(nemesis.fired[kind], 0, f"never fired: {kind}")

    def report(self, ledger, nemesis):
        print(f"{len(ledger.committed)} committed, {len(ledger.refused)} refused, "
              f"{ledger.resolved} unknown and resolved, {len(ledger.unknown)} unknown")
        for kind, n in nemesis.fired.most_common():
            print(f"  {n:4} × {kind}")
        for code, n in ledger.codes.most_common():
            print(f"  {n:4} × {code}")

    def check_outcomes(self, ledger):
        """A write is committed, certainly not (BUSY), or unknown."""
        other = [c for c in ledger.codes if c != "unknown" and c[0] & 0xFF != BUSY]
        self.assertEqual(other, [])
        self.assertGreater(len(ledger.committed), SECONDS, "hardly anything was written")

    def check_nodes(self, ledger):
        self.cluster.leader(20)
        self.cluster.wait_converged(seconds=30)
        self.cluster.wait_healthy()
        load.assert_kept(self, self.cluster, ledger)
        self.cluster.assert_same_bytes(self, "app")


if __name__ == "__main__":
    harness.main()
