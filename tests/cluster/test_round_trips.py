#!/usr/bin/python3
"""How many round trips a commit takes, and that no client notices the shortcuts otherwise."""
import concurrent.futures
import itertools
import signal
import statistics
import time
import uuid
from unittest import mock

import releases
import suite
from distant import DistantTest, counter, has_read_lease
from harness import wait_for
from test_kv import Connection

INSERT = "INSERT INTO t VALUES (1)"
FULL = 13


class RoundTripTest(DistantTest):

    def renewing(self, node=2):
        """A client whose last commit has renewed its node's lease, and waits for no reader."""
        wait_for("the end of the reads", lambda: not any(map(has_read_lease, self.cluster)))
        client, before = self.client(node), counter(self.cluster[node], "lease_renewals")
        wait_for("a renewal", lambda: client.sql(INSERT) or
                 counter(self.cluster[node], "lease_renewals") > before)
        return client

    def write_together(self, nodes, times):
        clients = [self.client(node, timeout=30) for node in nodes]
        for client in clients:
            client.send("repeat", "main", INSERT, times)
        for client in clients:
            self.assertEqual(client.receive(60), times)

    def assert_trips(self, seconds, trips, what):
        """Half a round trip is for the processors and disks."""
        suite.assert_deadline(seconds, (trips + 0.5) * self.trip_ms / 1000, what)

    def median_write(self, client, pause):
        def write():
            time.sleep(pause)
            return client.call("how_long", "main", ["BEGIN IMMEDIATE", INSERT, "COMMIT"])
        return statistics.median(write() for _ in range(7))


@suite.alone
class TestThreeVoters(RoundTripTest):

    def test_a_follower_that_writes_alone_takes_one(self):
        client = self.renewing()
        self.assert_trips(self.median_write(client, 0), 1, "a write")
        self.assert_trips(self.median_write(client, 0.1), 1, "a write after a pause")
        self.assert_trips(self.median_write(client, 0.3), 2, "a write after a long pause")

    def test_the_lock_goes_round_in_three(self):
        """Either shortcut alone makes it four or more."""
        clients = [self.client(node, timeout=30) for node in (1, 2, 3)]
        for client in clients[1:]:
            client.send("repeat", "main", INSERT, 14)
        self.median_write(clients[0], 0)
        self.assert_trips(self.median_write(clients[0], 0), 3.4, "a round")
        for client in clients[1:]:
            client.receive(30)

    def test_clients_of_one_node_do_not_split_into_groups(self):
        before = counter(self.cluster[1], "proposals_committed")
        self.write_together([2] * 4, 30)
        if suite.JUDGES_TIME:
            self.assertLess(counter(self.cluster[1], "proposals_committed") - before, 45)

    def await_overlap(self):
        """Returns a client that keeps writing on the leader."""
        busy, other = self.client(1, timeout=30), self.client(1, timeout=30)
        before = counter(self.cluster[1], "overlapping_commits")
        busy.send("transactions", "main", [INSERT], 10000)
        wait_for("an overlap", lambda: other.sql(INSERT) or counter(self.cluster[1], "overlapping_commits") > before)
        return busy

    def test_on_the_leader_not_even_a_new_connection_waits_for_the_commit_under_way(self):
        busy = self.await_overlap()
        before = counter(self.cluster[1], "overlapping_commits")
        wait_for("a first write that overlaps", lambda: self.client(1).sql(INSERT) or
                 counter(self.cluster[1], "overlapping_commits") > before, 3)
        busy.process.send_signal(signal.SIGUSR1)
        self.assertEqual(busy.receive(), 0)

    def test_no_busy_timeout_is_too_short_for_an_idle_lease(self):
        for node, timeout in itertools.product((1, 3), (0, 0.02, 0.09)):
            self.client(node).sql(INSERT)
            impatient = self.client(node, timeout=timeout)
            self.renewing().sql(INSERT)
            impatient.sql(INSERT)

    def test_no_busy_timeout_is_too_short_for_a_guest_that_writes_alone(self):
        guests = {timeout: self.client(3, timeout=timeout) for timeout in (30, 0, 0.02, 0.09)}
        for guest in guests.values():
            guest.sql("SELECT * FROM t")
        self.cluster[3].kill()
        for timeout, guest in guests.items():
            with self.subTest(timeout=timeout, lock="free"):
                guest.sql(INSERT)
                guest.sql(INSERT)
            with self.subTest(timeout=timeout, lock="in an idle lease"):
                self.renewing().sql(INSERT)
                guest.sql(INSERT)
        self.revive()

    def test_a_lease_that_keeps_renewing_gives_way(self):
        busy = self.renewing()
        busy.send("transactions", "main", [INSERT], 10000)
        self.client(3).sql(INSERT)
        busy.process.send_signal(signal.SIGUSR1)
        self.assertEqual(busy.receive(), 0)

    def test_guests_write_in_the_order_of_their_coming(self):
        guests = [self.client(3, timeout=30) for _ in range(5)]
        for guest in guests:
            guest.sql("SELECT * FROM t")
        self.cluster[3].kill()
        for i, guest in enumerate(guests):
            guest.send("repeat", "main", f"INSERT INTO t VALUES ({i})", 8)
        for guest in guests:
            self.assertEqual(guest.receive(60), 8)
        self.revive()
        order = [n for n, in self.client(1).sql("SELECT n FROM t ORDER BY rowid")]
        in_turn = sum(a == b for a, b in zip(order, order[len(guests):]))
        self.assertGreater(in_turn, len(order) / 2, order)


@suite.alone
class TestFullLeader(RoundTripTest):

    def test_a_renewed_lease_ends_when_the_other_disks_are_full(self):
        config = self.cluster.base / "full.conf"
        config.write_text("")
        others = self.cluster[1], self.cluster[3]
        for node in others:
            node.kill()
            node.start(more_flags=[f"--config={config}"])
        self.cluster.make_lead(self.cluster[1])
        config.write_text('min_free = "1024G";\n')
        self.cluster[3].kill(signal.SIGHUP)
        wait_for("the leader to know", lambda: self.cluster[1].http("/status")[1]["writes"]["may_fail"] == 0)
        client = self.renewing()
        client.send("repeat", "main", INSERT, 200)
        self.cluster[1].kill(signal.SIGHUP)
        try:
            self.assert_sql_fails([FULL], lambda: client.receive(60))
            self.assertIs(self.cluster.leader(), self.cluster[1])
        finally:
            config.write_text("")
            for node in others:
                node.kill(signal.SIGHUP)


@suite.alone
class TestKeyValue(RoundTripTest):
    env = {**RoundTripTest.env, "FLOTILLA_KV": "kv"}

    def test_writes_share_commits_and_one_of_two_rivals_wins(self):
        ids = [str(uuid.uuid4()) for _ in range(64)]

        def post(n):
            c = Connection(self.cluster[2])
            self.addCleanup(c.close)
            return c.ask("POST", "/api/kv", {"key": "k", "value": str(n)}, {"Idempotency-Key": ids[n % 64]}).status

        with concurrent.futures.ThreadPoolExecutor(16) as pool:
            self.assertEqual(sorted(pool.map(post, (0, 64))), [201, 409])
            before = counter(self.cluster[1], "proposals_committed")
            self.assertEqual(set(pool.map(post, range(1, 64))), {201})
        self.assertLess(counter(self.cluster[1], "proposals_committed") - before, 48)


class TestVeryFar(RoundTripTest):
    trip_ms = 160

    def test_linearizable_reads_are_answered(self):
        client = self.client(2, timeout=30)
        client.sql("PRAGMA flotilla_read=linearizable")
        self.assertEqual(client.one("SELECT count(*) FROM t", limit=40), 0)


@suite.alone
class TestBeyondAClaim(RoundTripTest):
    """A commit's own answer comes too late to prove the next grant fresh."""
    trip_ms = 300

    def test_the_leaders_mandate_costs_no_round_trip(self):
        self.assert_trips(self.median_write(self.client(1), 0.2), 1, "a write")
        self.assert_trips(self.client(1).call("how_long", "main", ["BEGIN IMMEDIATE", "COMMIT"]), 0, "no change")


class TestFiveVoters(RoundTripTest):
    nodes = 5
    trip_ms = 10

    def test_nothing_is_early(self):
        self.write_together([1, 2, 3, 4, 5], 10)
        self.wait_rows(self.cluster[5], 50)
        for node in self.cluster:
            self.assertEqual(counter(node, "early_commits") + counter(node, "early_grants"), 0)


@suite.release
class TestOlderRelease(RoundTripTest):
    trip_ms = 10

    @classmethod
    def setUpClass(cls):
        with mock.patch("harness.DAEMON", releases.released() / "daemon" / "flotillad"):
            super().setUpClass()
        releases.upgrade(cls.cluster[1], cls.cluster[2])

    def test_it_follows_and_leads(self):
        old = self.cluster[3]
        for leader in 1, 3:
            self.cluster.make_lead(self.cluster[leader])
            self.write_together([1, 2, 3], 10)
            self.write_together([2], 10)
        self.wait_rows(old, 80)
        self.assertNotIn("peer_protocol", self.cluster.logs())


if __name__ == "__main__":
    suite.main()
