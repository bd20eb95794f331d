#!/usr/bin/python3
"""Each transaction of a group is a moment of its own, unless an older release committed the group."""
import re
import signal
from unittest import mock

import harness
from harness import wait_for
from releases import THIRD, released
from test_rewind import RewindTest, sql_at
from test_upgrade import UpgradeTest

# The nth of these transactions writes row n.
INSERT = "INSERT INTO t SELECT count(*) + 1, randomblob(300) FROM t"
ENTRIES = "SELECT commit_index FROM flotilla_status"


# ---- Helpers ------------------------------------------------------------------


class GroupsTest(RewindTest, UpgradeTest):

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
        while reader.one("SELECT count(*) FROM t") < begun and not clients[0].has_answer(0):
            pass
        leader.kill(signal.SIGSTOP)
        self.addCleanup(leader.kill, signal.SIGCONT)
        clients[0].has_answer(0.05)
        node.kill()
        leader.kill(signal.SIGCONT)
        for c in clients:
            c.receive(90)
        node.start()

    def ranges(self, node):
        """Checks every txid, and returns (first, last) of the groups that have no moments inside."""
        self.cluster.assert_same_bytes(self, self.database)
        self.assertEqual(self.plain(node).one("SELECT count(*) FROM t"), self.rows)
        for other in self.cluster:
            self.assertNotIn("diverged", other.log())
        found = set()
        for n in range(1, self.rows + 1):
            status, answer = sql_at(node, self.database, self.created + n, "SELECT count(*), max(n) FROM t")
            if group := re.search(r"transactions (\d+) to (\d+) were committed together", str(answer)):
                found.add((int(group[1]), int(group[2])))
            else:
                self.assertEqual(status, 200, answer)
                self.assertEqual(answer["results"][0]["rows"], [[n, n]])
        return sorted(found)


# ---- Tests --------------------------------------------------------------------


class TestGroups(GroupsTest):

    def test_every_txid_is_a_moment_with_its_own_row(self):
        self.write_in_groups(self.writers(self.cluster.leader()))
        for node in self.cluster:
            self.assertEqual(self.ranges(node), [])

    def test_guests_keep_the_transactions_apart(self):
        node, other = self.cluster.followers()
        self.lose_daemon(node, self.writers(node, 8))
        self.assertEqual(self.ranges(other), [])

    def test_old_guests_finish_what_a_new_daemon_began(self):
        node, other = self.cluster.followers()
        self.lose_daemon(node, self.writers(node, 8, THIRD))
        self.ranges(other)


class TestBesideTheThird(GroupsTest):
    """Only node 1 is upgraded."""

    def setUp(self):
        super().setUp()
        if self.cluster[1].argv[0] != str(harness.DAEMON):
            self.change(self.cluster[1], harness.DAEMON)

    @classmethod
    def setUpClass(cls):
        cls.env = {**cls.env, "FLOTILLAD": str(released(THIRD) / "daemon" / "flotillad")}
        super().setUpClass()

    def test_an_old_group_is_a_range(self):
        self.write_in_groups(self.writers(2))
        ranges = self.ranges(self.cluster[1])
        self.assertNotEqual(ranges, [])
        self.assertEqual(ranges, self.ranges(self.cluster[2]))

    def test_an_old_history_reads_a_new_group_as_a_whole(self):
        self.write_in_groups(self.writers(1))
        self.assertEqual(self.ranges(self.cluster[1]), [])
        self.assertNotEqual(self.ranges(self.cluster[2]), [])

    def test_new_guests_finish_what_an_old_daemon_began(self):
        node = next(n for n in self.cluster.followers() if n.id != 1)
        self.lose_daemon(node, self.writers(node, 8))
        self.ranges(self.cluster[1])


if __name__ == "__main__":
    harness.main()
