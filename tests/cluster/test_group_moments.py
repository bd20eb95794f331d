#!/usr/bin/python3
"""Each transaction of a group is a moment of its own."""
import itertools
import signal
from unittest import mock

import harness
import suite
from harness import wait_for
from releases import LAST, released
from test_changes import ChangesTest
from test_upgrade import UpgradeTest

# The nth of these transactions writes row n.
INSERT = "INSERT INTO t SELECT count(*) + 1, randomblob(300) FROM t"
ENTRIES = "SELECT commit_index FROM flotilla_status"


# ---- Helpers ------------------------------------------------------------------


class GroupsTest(ChangesTest, UpgradeTest):

    def writers(self, node, n=16, release=None):
        extension = released(release) / "ext" / "flotilla.so" if release else harness.EXTENSION
        with mock.patch.object(harness, "EXTENSION", extension):
            clients = [self.client(node, timeout=60.0) for _ in range(n)]
        self.created = self.write(clients[0], "CREATE TABLE t(n INTEGER PRIMARY KEY, filler)")
        self.rows = 0
        return clients

    def start_writing(self, clients, times):
        for c in clients:
            c.send("repeat", "main", INSERT, times)
        self.rows += times * len(clients)

    def write_in_groups(self, clients):
        def some_share_an_entry():
            before = clients[0].one(ENTRIES)
            self.start_writing(clients, 5)
            for c in clients:
                c.receive(90)
            self.cluster.wait_converged(self.database)
            return clients[0].one(ENTRIES) - before < 5 * len(clients)
        wait_for("a group", some_share_an_entry, 120)

    def lose_daemon(self, node, clients):
        """The node dies while its clients write and it cannot commit."""
        reader, leader = self.plain(node), self.cluster.leader()
        self.write_in_groups(clients)
        begun = self.rows + len(clients)
        self.start_writing(clients, 20)
        while reader.one("SELECT count(*) FROM t") < begun and not clients[0].has_answer(0.001):
            pass
        leader.kill(signal.SIGSTOP)
        self.addCleanup(leader.kill, signal.SIGCONT)
        clients[0].has_answer(0.05)  # time for each to leave a pending transaction
        node.kill()
        leader.kill(signal.SIGCONT)
        for c in clients:
            c.receive(90)
        node.start()

    def ranges(self, node):
        """Checks every txid's row, and returns (first, last) of the groups that have no moments inside."""
        self.cluster.assert_same_bytes(self, self.database)
        self.assertEqual(self.plain(node).one("SELECT count(*) FROM t"), self.rows)
        for other in self.cluster:
            self.assertNotIn("diverged", other.log())
        found, last = [], self.created
        for event in self.events(node.id, f"from={self.created}"):
            first, last = last + 1, int(event["txid"])
            self.assertEqual(int(event.get("first_txid", last)), first)
            self.assertEqual([self.created + c["after"]["n"] for c in event["changes"]], list(range(first, last + 1)))
            if first < last:
                found.append((first, last))
        self.assertEqual(last, self.created + self.rows)
        return found

    def a_group(self, node):
        """The longest run of txids with the same time."""
        by_time = itertools.groupby(self.events(node.id, f"from={self.created}"), lambda e: e["time"])
        return max(([int(e["txid"]) for e in events] for _, events in by_time), key=len)


# ---- Tests --------------------------------------------------------------------


class TestGroups(GroupsTest):

    def test_every_txid_is_a_moment_with_its_own_row(self):
        self.write_in_groups(self.writers(self.cluster.leader()))
        for node in self.cluster:
            self.assertEqual(self.ranges(node), [])
        for txid in self.a_group(node):
            self.assertEqual(self.count_at(node, txid), txid - self.created)

    def test_guests_keep_the_transactions_apart(self):
        node, other = self.cluster.followers()
        self.lose_daemon(node, self.writers(node, 8))
        self.assertEqual(self.ranges(other), [])

    @suite.release
    def test_old_guests_finish_what_a_new_daemon_began(self):
        node, other = self.cluster.followers()
        self.lose_daemon(node, self.writers(node, 8, LAST))
        self.assertEqual(self.ranges(other), [])


@suite.release
class TestBesideTheRelease(GroupsTest):
    """Only node 1 is upgraded."""

    def setUp(self):
        super().setUp()
        if self.cluster[1].argv[0] != str(harness.DAEMON):
            self.change(self.cluster[1], harness.DAEMON)

    @classmethod
    def setUpClass(cls):
        cls.env = {**cls.env, "FLOTILLAD": str(released() / "daemon" / "flotillad")}
        super().setUpClass()

    def test_an_old_history_reads_new_groups(self):
        self.write_in_groups(self.writers(1))
        self.assertEqual(self.ranges(self.cluster[1]), [])
        self.assertEqual(self.count_at(self.cluster[2], self.created + self.rows), self.rows)

    def test_new_guests_finish_what_an_old_daemon_began(self):
        node = next(n for n in self.cluster.followers() if n.id != 1)
        self.lose_daemon(node, self.writers(node, 8))
        self.assertEqual(self.ranges(self.cluster[1]), [])


if __name__ == "__main__":
    harness.main()
