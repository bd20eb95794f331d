#!/usr/bin/python3
"""Leaders die or stop, majorities vanish; what was acknowledged stays.

FLOTILLA_LEADER_KILLS: how many leaders are killed (default 7)."""
import collections
import os
import signal
import statistics
import threading
import time

import harness
import suite
from harness import BUSY, UNKNOWN, wait_for


KILLS = int(os.environ.get("FLOTILLA_LEADER_KILLS", 7))
WRITES_AGAIN = 1.5  # seconds after a leader's death, at default settings
ELECTION = 1.0  # the longest that a candidate waits after a split vote
LONGEST_HANDOVER = 1.0


class FailoverTest(harness.ClusterTest):

    def start_writers(self, nodes):
        """A client on each of these nodes that writes all the time."""
        self.client(nodes[0]).sql("CREATE TABLE IF NOT EXISTS t(node, n, PRIMARY KEY (node, n))")
        self.cluster.wait_converged(self.database)
        writers = {n.id: self.client(n, timeout=10.0) for n in nodes}
        for number, w in writers.items():
            w.send("write_loop", "main", f"INSERT INTO t VALUES ({number}, ?)", 1 << 20)
        return writers

    def stop_writers(self, writers):
        """(number, outcome, begun, ended) of all writes, by node."""
        for w in writers.values():
            w.kill(signal.SIGUSR1)
        return {number: w.receive(60) for number, w in writers.items()}

    def wait_rows_from(self, nodes, more):
        """So many more rows written on each of these nodes, as one of them sees."""
        reader = self.plain(nodes[0])

        def rows():
            counted = dict(reader.sql("SELECT node, count(*) FROM t GROUP BY node"))
            return [counted.get(n.id, 0) for n in nodes]
        before = rows()
        wait_for(f"{more} more writes on {[n.id for n in nodes]}",
                 lambda: all(b >= a + more for a, b in zip(before, rows())), 30)

    def assert_kept(self, done):
        """What was acknowledged is on every node, and nothing that was refused."""
        told = {(node, number): outcome for node, writes in done.items()
                for number, outcome, _, _ in writes}
        self.cluster.wait_converged(self.database)
        for node in self.cluster:
            found = set(self.plain(node).sql("SELECT node, n FROM t"))
            for outcome, wrong in (("ok", lambda row: row not in found),
                                   ("refused", lambda row: row in found)):
                self.assertEqual([row for row, o in told.items() if o == outcome and wrong(row)],
                                 [], f"{outcome}, node {node.id}")
        self.cluster.assert_same_bytes(self, self.database)


class TestLeaderDies(FailoverTest):

    def elections(self, nodes):
        """That the one saw which saw most of them, since it began."""
        return max(n.http("/status")[1]["counters"]["elections"] for n in nodes)

    @suite.alone
    def test_writes_succeed_again_soon_and_nothing_acknowledged_is_lost(self):
        """From SIGKILL until a write that began after it succeeds on a survivor;
        each write is committed, certainly not, or unknown until it is asked for."""
        writers = self.start_writers(list(self.cluster))
        kills, elections = [], []
        for _ in range(KILLS):
            leader = self.cluster.leader()
            survivors = [n for n in self.cluster if n is not leader]
            self.wait_rows_from(survivors, 20)
            pid, before = leader.pid(), self.elections(survivors)  # looked for before the clock starts
            os.kill(pid, signal.SIGKILL)
            kills.append((time.monotonic(), survivors))
            wait_for("the leader to be gone", lambda: not leader.alive(pid))
            self.wait_rows_from(survivors, 5)
            elections.append(self.elections(survivors) - before)
            leader.start()
            self.cluster.wait_caught_up(self.database)
        done = self.stop_writers(writers)
        seconds = [self.until_a_write(done, *kill) for kill in kills]
        outcomes = collections.Counter(o for writes in done.values() for _, o, _, _ in writes)
        harness.figure(f"leader killed {KILLS} times: a write succeeds again after "
                       f"{statistics.median(seconds):.2f} s (median), {max(seconds):.2f} s (worst); "
                       f"all: {[round(s, 2) for s in seconds]}; elections: {elections}; "
                       f"{dict(outcomes)}")
        for took, n in zip(seconds, elections):
            suite.assert_deadline(took, (WRITES_AGAIN + max(0, n - 1) * ELECTION) * harness.SLOWNESS)
        self.assertEqual(outcomes["unknown"], 0, "asked for, and nobody could tell")
        self.assert_kept(done)

    def until_a_write(self, done, killed, survivors):
        """What began within 10 ms may have met the leader on its last legs."""
        return min(ended for n in survivors for _, outcome, begun, ended in done[n.id]
                   if outcome == "ok" and begun > killed + 0.01) - killed


class TestLeaderStops(FailoverTest):
    """By SIGTERM, as for an upgrade."""
    by_hand = True

    def end(self, leader):
        """SIGTERM; it hands over and exits with 0. Returns how long it took."""
        self.cluster.make_lead(leader)
        before = len(leader.log())
        with harness.Timed() as t:
            leader.process.send_signal(signal.SIGTERM)
            self.assertEqual(leader.process.wait(30 * harness.SLOWNESS), 0)
        said = leader.log()[before:]
        self.assertRegex(said, r"event=leadership_transfer to=\d reason=stopping")
        return t.seconds

    @suite.alone
    def test_clients_on_other_nodes_notice_one_short_wait_at_most(self):
        gaps, next_gaps, seconds = [], [], []
        for _ in range(3):
            leader = self.cluster.leader()
            others = [n for n in self.cluster if n is not leader]
            writers = self.start_writers(others)
            self.wait_rows_from(others, 50)
            signalled = time.monotonic()
            seconds.append(self.end(leader))
            self.wait_rows_from(others, 50)
            done = self.stop_writers(writers)
            leader.start()
            self.assertEqual([w for writes in done.values() for w in writes if w[1] != "ok"], [])
            for writes in done.values():
                waits = [(b[3] - a[3], b[3] < signalled) for a, b in zip(writes, writes[1:])]
                usual = max(seconds for seconds, before in waits if before)
                longest, second, *_ = sorted((s for s, before in waits if not before), reverse=True)
                gaps.append(longest)
                next_gaps.append(second - usual)
            self.assert_kept(done)
            self.client(leader).sql("DELETE FROM t")
        harness.figure(f"leader stopped 3 times under load: it exits after at most {max(seconds):.2f} s; "
                       f"the longest gap between two commits on another node was "
                       f"{max(gaps) * 1000:.0f} ms")
        suite.assert_deadline(max(gaps), LONGEST_HANDOVER * harness.SLOWNESS)
        # A second wait that belongs to the handover comes each time; a busy machine's does not.
        suite.assert_deadline(statistics.median(next_gaps), 0.3 * harness.SLOWNESS, "a second wait")

    def test_an_open_transaction_is_waited_for_and_commits(self):
        leader = self.cluster.leader()
        other = next(n for n in self.cluster if n is not leader)
        c = self.client(leader)
        c.sql("CREATE TABLE t(x)")
        c.sql("BEGIN IMMEDIATE")
        c.sql("INSERT INTO t VALUES (1)")
        before = len(leader.log())
        leader.process.send_signal(signal.SIGTERM)
        wait_for("the leader to begin to stop", lambda: "event=stopping" in leader.log()[before:])
        c.sql("INSERT INTO t VALUES (2)")
        # Not a wait for an event: the time in which it must not leave.
        time.sleep(0.7)
        self.assertIsNone(leader.process.poll(), "it did not wait for the transaction")
        c.sql("COMMIT")
        self.assertEqual(leader.process.wait(30 * harness.SLOWNESS), 0)
        self.assertIn("event=leadership_transfer", leader.log()[before:])
        self.wait_rows(other, 2)
        leader.start()
        self.cluster.assert_same_bytes(self, self.database)


class TestHandover(harness.ClusterTest):
    env = harness.PATIENT

    @suite.alone
    def test_a_successor_that_is_behind_leads_once_it_has_caught_up(self):
        leader, successor = self.cluster.leader(), self.cluster.followers()[0]
        writer = self.client(leader)
        writer.sql("CREATE TABLE t(v)")
        successor.kill(signal.SIGSTOP)
        writer.call("transactions", "main", ["INSERT INTO t VALUES (1)"], 150)
        threading.Timer(0.1, successor.kill, [signal.SIGCONT]).start()
        leader.http(f"/_raft/transfer?to={successor.id}", "POST")
        self.assertIs(self.cluster.leader(), successor)


class TestUnknown(harness.ClusterTest):
    """COMMIT got no answer in time. The truth comes out, the same everywhere."""
    env = {"FLOTILLA_COMMIT_TIMEOUT": "500"}

    def commit_without_a_majority(self):
        """A row whose COMMIT ended as unknown, and its token."""
        leader, followers = self.cluster.leader(), self.cluster.followers()
        c = self.client(leader, timeout=2.0)
        wait_for("a table", lambda: c.sql("CREATE TABLE IF NOT EXISTS t(x)") == [])
        self.cluster.wait_converged(self.database)
        c.sql("BEGIN IMMEDIATE")
        c.sql("INSERT INTO t VALUES (1)")
        for node in followers:
            node.kill(signal.SIGSTOP)
        self.assert_sql_fails([UNKNOWN], lambda: c.sql("COMMIT"))
        token = c.one("SELECT flotilla_last_commit()")
        self.assertIsNone(c.one("SELECT flotilla_committed(?)", token))
        return leader, followers, token

    def assert_resolved(self, token):
        self.cluster.leader(20)
        answers = {n.id: wait_for("an answer", lambda n=n: self.ask(n, token), 20)[0]
                   for n in self.cluster}
        self.assertEqual(len(set(answers.values())), 1, answers)
        self.cluster.assert_same_bytes(self, self.database)
        for node in self.cluster:
            self.assertEqual(self.plain(node).one("SELECT count(*) FROM t"), answers[node.id])
        return answers[1]

    def ask(self, node, token):
        with node.client(self.database) as c:
            answer = c.one("SELECT flotilla_committed(?)", token)
            return None if answer is None else (answer,)

    def test_when_the_majority_comes_back_all_say_the_same(self):
        """Which, depends on who is elected with what is on its way to it."""
        _, followers, token = self.commit_without_a_majority()
        for node in followers:
            node.kill(signal.SIGCONT)
        self.assertIn(self.assert_resolved(token), (0, 1))

    def test_when_the_leader_died_before_anybody_had_it_it_is_not(self):
        """Killed with its followers, so that nothing is on its way to them."""
        leader, followers, token = self.commit_without_a_majority()
        self.cluster.kill_all()
        for node in followers:
            node.start(wait=False)
        with followers[0].client(self.database, timeout=20.0) as c:
            wait_for("the others to go on without it",
                     lambda: c.sql("CREATE TABLE IF NOT EXISTS u(x)") == [], 20)
        leader.start(wait=False)
        self.assertEqual(self.assert_resolved(token), 0)


class TestNoMajority(harness.ClusterTest):

    @suite.alone
    def test_a_write_waits_its_timeout_and_reads_go_on(self):
        survivor = self.cluster[1]
        c = self.client(survivor, timeout=1.0)
        c.sql("CREATE TABLE t AS SELECT 1 AS x")
        c.sql("INSERT INTO t VALUES (2)")
        self.cluster[2].kill(signal.SIGKILL)
        self.cluster[3].kill(signal.SIGKILL)
        codes = []
        for _ in range(3):
            with harness.Timed() as t:
                e = self.assert_sql_fails([BUSY, UNKNOWN], lambda: c.sql("INSERT INTO t VALUES (3)"))
            codes.append(e.code)
            self.assertEqual(self.plain(survivor).one("SELECT count(*) FROM t"), 2)
            if e.code == BUSY and len(codes) > 1:  # the first may have been given the lock
                self.assertGreater(t.seconds, 0.5)
                suite.assert_deadline(t.seconds, 2.5 * harness.SLOWNESS)
            c.sql("PRAGMA flotilla_read=local")
            self.assertEqual(c.one("SELECT count(*) FROM t"), 2)
        # Only a proposal that was already under way may be unknown.
        self.assertEqual(codes[1:], [BUSY, BUSY])
        self.assertEqual(survivor.http("/readyz")[0], 503)
        self.assertEqual(survivor.http("/livez")[0], 200)
        self.cluster[2].start()
        self.cluster.leader(20)
        wait_for("writes again", lambda: c.sql("INSERT INTO t VALUES (4) RETURNING 1"), 20)
        self.cluster[3].start()
        self.cluster.assert_same_bytes(self, self.database)

    def test_a_stopped_majority_is_the_same_and_service_returns(self):
        others = [self.cluster[2], self.cluster[3]]
        c = self.client(1, timeout=1.0, read="local")
        c.sql("CREATE TABLE t(x)")
        for node in others:
            node.kill(signal.SIGSTOP)
        wait_for("node 1 to see that it has no majority",
                 lambda: self.cluster[1].http("/readyz")[0] == 503)
        self.assert_sql_fails([BUSY], lambda: c.sql("INSERT INTO t VALUES (1)"))
        self.assertEqual(c.one("SELECT count(*) FROM t"), 0)
        for node in others:
            node.kill(signal.SIGCONT)
        self.cluster.leader(20)
        wait_for("writes again", lambda: c.sql("INSERT INTO t VALUES (2) RETURNING 1"), 20)
        self.cluster.assert_same_bytes(self, self.database)

    def test_a_commit_is_neither_acknowledged_nor_seen_before_a_majority_has_it(self):
        leader = self.cluster.leader()
        others = self.cluster.followers()
        c = self.client(leader)
        c.sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)
        c.sql("BEGIN IMMEDIATE")
        c.sql("INSERT INTO t VALUES (1)")
        for node in others:
            node.kill(signal.SIGSTOP)
        c.send("sql", "main", "COMMIT", ())
        # Not a wait for an event: the time in which it must not come.
        self.assertFalse(c.has_answer(0.4), "COMMIT was answered without a majority")
        self.assertEqual(self.plain(leader).one("SELECT count(*) FROM t"), 0)
        for node in others:
            node.kill(signal.SIGCONT)
        try:
            c.receive(30)
            rows = 1
        except harness.SqlError as e:
            self.assertIn(e.code, [BUSY, UNKNOWN])
            rows = {1: 1, 0: 0}[c.one("SELECT flotilla_committed(flotilla_last_commit())")]
        self.cluster.assert_same_bytes(self, self.database)
        self.assertEqual(self.plain(others[0]).one("SELECT count(*) FROM t"), rows)

    @suite.benchmark
    @suite.alone
    def test_a_hung_follower_does_not_hold_the_others_up(self):
        """And catches up when it wakes."""
        hung = self.cluster.followers()[0]
        c = self.client(self.cluster.leader())
        c.sql("CREATE TABLE t(x)")
        hung.kill(signal.SIGSTOP)
        with harness.Timed() as t:
            for i in range(50):
                c.sql("INSERT INTO t VALUES (randomblob(2000))")
        suite.speed("50 commits beside a follower that hangs", t.seconds, 10)
        hung.kill(signal.SIGCONT)
        self.wait_rows(hung, 50, seconds=20)
        self.cluster.assert_same_bytes(self, self.database)


if __name__ == "__main__":
    harness.main()
