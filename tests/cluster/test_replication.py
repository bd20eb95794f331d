#!/usr/bin/python3
"""What one node commits, all nodes apply, in its order; one node that dies is
missed by nobody, and gets what it missed from the log."""
import bisect
import signal
import time

import harness
import suite
from harness import wait_for

TRANSACTIONS = 1000


class TestReplication(harness.ClusterTest):

    @suite.benchmark
    def test_all_transactions_of_one_node_arrive_everywhere_in_order(self):
        """On every node, at any moment, the rows are the first ones of all."""
        writer = self.client(self.cluster.leader(), timeout=20.0)
        writer.sql("CREATE TABLE t(n)")
        watchers = [self.plain(n) for n in self.cluster]
        for w in watchers:
            w.send("watch_prefix", "main", "t", TRANSACTIONS)
        begun = time.monotonic()
        done = writer.call("write_loop", "main", "INSERT INTO t VALUES (?)", TRANSACTIONS, limit=120)
        seconds = done[-1][3] - begun
        seen = [w.receive(60) for w in watchers]
        self.assertEqual([d for d in done if d[1] != "ok"], [])
        lag = max(self.longest_lag(done, s) for s in seen)
        harness.figure(f"{TRANSACTIONS} transactions of one client: {TRANSACTIONS / seconds:.0f} per second")
        suite.speed("longest lag of a node", lag, 2)
        self.cluster.assert_same_bytes(self, self.database)
        self.assertEqual(len(set(self.cluster.positions(self.database).values())), 1)
        for node in self.cluster:
            self.assertEqual(self.plain(node).one("SELECT count(*) FROM t WHERE n = rowid"),
                             TRANSACTIONS)

    def longest_lag(self, done, seen):
        """From the acknowledgement of a row until a reader saw it."""
        counts = [count for count, _ in seen]
        return max(seen[bisect.bisect_left(counts, number)][1] - ended
                   for number, _, _, ended in done)


class TestOneNodeKilled(harness.ClusterTest):

    def test_writes_go_on_and_the_node_gets_the_rest_from_the_log(self):
        victim = self.cluster.followers()[0]
        others = [n for n in self.cluster if n is not victim]
        self.client(others[0]).sql("CREATE TABLE t(node, n)")
        self.cluster.wait_converged(self.database)
        writers = [self.client(n, timeout=10.0) for n in others]
        for n, w in zip(others, writers):
            w.send("write_loop", "main", f"INSERT INTO t VALUES ({n.id}, ?)", 1 << 20)
        reader = self.plain(others[0])

        def rows():
            return reader.one("SELECT count(*) FROM t")
        wait_for("some writes", lambda: rows() >= 50)
        victim.kill(signal.SIGKILL)
        killed, before = time.monotonic(), rows()
        wait_for("writes while the node is down", lambda: rows() >= before + 200, 120)
        missed, started = rows(), time.monotonic()
        victim.start(wait=False)
        victim.wait_ready()
        ready = time.monotonic()
        self.wait_rows(victim, True, f"SELECT count(*) >= {missed} FROM t", 20)
        caught_up = time.monotonic()
        for w in writers:
            w.kill(signal.SIGUSR1)
        done = [d for w in writers for d in w.receive(60)]
        self.cluster.wait_healthy()
        longest = max(ended - begun for _, _, begun, ended in done)
        harness.figure(
            f"a follower killed under load: {len(done)} writes elsewhere, the longest took "
            f"{longest * 1000:.0f} ms; restarted, it was ready after {ready - started:.2f} s and had "
            f"what it missed after {caught_up - started:.2f} s")
        self.assertGreater(sum(begun > killed for _, _, begun, _ in done), 200)
        self.assertEqual([d for d in done if d[1] != "ok"], [])
        # From the log, also if its replica had been sent what that did not have yet.
        self.assertEqual(victim.http("/_raft/resync_stats")[1]["last"], [])
        self.cluster.assert_same_bytes(self, self.database)


class TestWhatWasMissed(harness.ClusterTest):
    env = harness.PATIENT

    def test_it_is_sent_once(self):
        """libraft keeps the last three messages for a node that is down."""
        victim = self.cluster.followers()[0]
        others = [n for n in self.cluster if n is not victim]
        writer = self.client(self.cluster.leader(), timeout=20.0)
        writer.sql("CREATE TABLE t(b)")
        self.cluster.wait_converged(self.database)
        victim.kill()
        wait_for("the end of the node", lambda: victim.pid() is None)
        for _ in range(10):
            writer.sql("INSERT INTO t VALUES (randomblob(1000000))")
        time.sleep(2.5)  # more than an election timeout: time for copies

        written = sum(n.written_bytes() for n in others)
        victim.start()
        self.cluster.wait_converged(self.database)
        sent = (sum(n.written_bytes() for n in others) - written) / 10e6
        harness.figure(f"sent to a node that comes back: {sent:.2f} bytes per byte that it missed")
        self.assertGreater(sent, 1)
        self.assertLess(sent, 1.5)


if __name__ == "__main__":
    harness.main()
