#!/usr/bin/python3
"""Thin links, and firewalls that forget connections."""
import time

import harness
import lab
import suite
from harness import wait_for

MBIT = 125000  # bytes a second


def txid(node):
    return int(harness.own_position(node, "app")[0])


@suite.benchmark
class TestThinLinks(lab.LabTest):

    def catch_up_after_a_cut(self, what, sql):
        """Each commit writes `size` bytes, which takes about half of the link."""
        size, rate, away = 65000, 10 * MBIT, 20
        leader, follower = self.cluster[1], self.cluster[3]
        self.client(1).sql("INSERT INTO t VALUES (0)")
        self.cluster.wait_converged()
        follower.throttle(rate / MBIT)
        writer = self.writer(1, sql.format(size), pause=0.1)
        self.cluster.cut(follower)
        missed = lab.watch([writer], away)[0].commits * size
        self.cluster.heal()
        start, received = time.monotonic(), follower.received_bytes()
        wait_for("node 3 to catch up", lambda: txid(leader) - txid(follower) < 3 and follower.ready(), 90)
        seconds, seen = time.monotonic() - start, writer.since(start)
        copies = (follower.received_bytes() - received) / (missed + seen.commits * size)
        least = missed / (rate - seen.commits * size / seconds)
        harness.figure(f"the spare bandwidth allows {least:.1f} s; each write was sent {copies:.2f} times")
        suite.speed(f"catching up on 20 s of {what} over 10 Mbit/s", seconds, 2 * away)
        suite.assert_deadline(seconds, 2 * least)
        self.assertLess(copies, 1.5)
        self.assertFalse(seen.errors)

    def test_a_follower_catches_up_on_updates(self):
        self.catch_up_after_a_cut("updates", "UPDATE t SET v = randomblob({})")

    def test_a_follower_catches_up_on_inserts(self):
        """The log is compacted meanwhile."""
        for _ in range(8):
            self.client(1).sql("INSERT INTO t VALUES (randomblob(900000))")
        self.catch_up_after_a_cut("inserts", "INSERT INTO t VALUES (randomblob({}))")

    def resync(self, mbit, size):
        node = self.cluster[3]
        self.client(1).sql("INSERT INTO t VALUES (randomblob(?))", size)
        self.cluster.wait_converged()
        node.throttle(mbit)
        with harness.Timed() as t:
            for file in node.db(), node.dir / "app.db-wal":
                with open(file, "r+b") as f:
                    f.write(bytes(file.stat().st_size))
            wait_for("the resync", lambda: "resync_finished" in node.log(), 150)
        suite.speed(f"a resync of {size // 1000} kB over {mbit} Mbit/s", t.seconds, 2 * size / (mbit * MBIT))
        self.assertGreater(t.seconds, size / (mbit * MBIT) / 2, "the pages did not cross the link")
        self.assertNotIn("resync_failed", node.log())
        self.cluster.assert_same_bytes(self)

    def test_a_resync_over_1_mbit(self):
        self.resync(1, 2500000)

    def test_a_resync_over_128_kbit(self):
        self.resync(0.128, 500000)

    def test_missed_parcels_leave_room_for_other_databases(self):
        node = self.cluster[3]
        node.kill()
        for name in "abcd":
            with self.cluster[1].client(name) as client:
                client.sql("CREATE TABLE t(v)")
                client.sql("INSERT INTO t VALUES (randomblob(9000000))")
        node.throttle(1)
        node.start(wait=False)
        wait_for("node 3 to receive parcels", lambda: node.received_bytes() > 300000, 30)
        with harness.Timed() as t:
            self.writer(3, timeout=40, wait=False).wait_commit(40)
        suite.speed("a write behind four missed parcels on 1 Mbit/s", t.seconds, 20)

    def test_entries_that_take_longer_than_an_election_cause_none(self):
        for node in self.cluster.followers():
            node.throttle(5)
        term, client = self.cluster[1].status()["term"], self.client(1)
        for _ in range(4):
            with harness.Timed() as t:
                client.sql("INSERT INTO t VALUES (randomblob(800000))")
            suite.speed("a commit of 800 kB over 5 Mbit/s", t.seconds, 2)
        self.assertEqual(self.cluster[1].status()["term"], term)

    @suite.quickest
    def test_a_leader_whose_own_link_is_too_thin_is_replaced(self):
        self.cluster[1].throttle(1)
        self.writer(1, "INSERT INTO t VALUES (randomblob(900000))", wait=False)
        with harness.Timed() as t:
            wait_for("another leader", lambda: self.cluster.leader().id != 1, 30)
        suite.speed("replacing a leader whose link is too thin", t.seconds, 5)

    def test_a_follower_that_cannot_keep_up_slows_nobody(self):
        writers = [self.writer(n, "INSERT INTO t VALUES (randomblob(50000))") for n in (1, 2)]
        writers.append(self.writer(2, "INSERT INTO t VALUES (randomblob(5000000))", pause=3))
        term = self.cluster[1].status()["term"]
        before = sum(s.commits for s in lab.watch(writers, 15))
        self.cluster[3].throttle(1)
        seen = lab.watch(writers, 15)
        self.assertGreater(txid(self.cluster[1]) - txid(self.cluster[3]), 20, "node 3 has kept up")
        suite.speed("time lost of each second beside a follower that cannot keep up",
                    max(0, 1 - sum(s.commits for s in seen) / before), 0.2)
        suite.speed("a write beside a follower that cannot keep up", max(s.longest_gap for s in seen[:2]), 1)
        self.assertFalse([s for s in seen if s.errors or not s.commits])
        self.assertEqual(self.cluster[1].status()["term"], term)

    def test_an_adoption_does_not_wait_for_it(self):
        file = self.cluster.base / "new.db"
        with harness.Client(file, extension=False) as client:
            client.sql("CREATE TABLE t AS SELECT randomblob(30000000)")
        self.cluster[3].throttle(1)
        with harness.Timed() as t:
            file.rename(self.cluster[1].db("new"))
            wait_for("the adoption", lambda: "file_adopted" in self.cluster[1].log(), 60)
        suite.speed("adopting 30 MB beside a follower on 1 Mbit/s", t.seconds, 10)
        self.cluster[3].throttle(1000)
        self.cluster.assert_same_bytes(self, "new")


@suite.benchmark
class TestFirewalls(lab.LabTest):

    def assert_writes_resume(self, what, nodes):
        writers = [self.writer(node.id) for node in self.cluster]
        self.cluster.forget_connections(nodes)
        seen = lab.watch(writers, 12)
        gap = max(s.longest_gap for s in seen)
        suite.speed(f"a firewall forgets {what} connections", gap, 4)
        self.assertFalse([s for s in seen if s.errors])

    def test_all_connections_are_forgotten(self):
        self.assert_writes_resume("all", list(self.cluster))

    def test_those_of_a_guest(self):
        self.cluster.order("drain", "--node", "3")
        self.assert_writes_resume("a guest's", list(self.cluster))

    @suite.quickest
    def test_that_of_a_guest_with_the_lock(self):
        self.cluster.order("drain", "--node", "3")
        other = self.writer(1)
        self.client(3, timeout=5).sql("BEGIN IMMEDIATE")
        self.cluster.forget_connections([self.cluster[3]])
        with harness.Timed() as t:
            other.wait_commit()
        suite.speed("a firewall forgets a guest that has the lock", t.seconds, 4)

    def test_those_of_the_leader(self):
        self.assert_writes_resume("the leader's", [self.cluster[1]])

    def test_those_of_a_follower(self):
        self.assert_writes_resume("a follower's", [self.cluster[3]])


if __name__ == "__main__":
    lab.main()
