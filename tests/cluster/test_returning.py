#!/usr/bin/python3
"""A short absence needs no resync: the other nodes keep more of Raft's log meanwhile."""
import faultproxy
import harness
import suite
from harness import wait_for


def snapshots(node):
    return node.http("/status")[1]["counters"]["snapshots"]


class TestReach(harness.ClusterTest):
    env = {**harness.PATIENT, "FLOTILLA_SNAPSHOT_BYTES": "1M"}

    def write(self, node, megabytes):
        c = self.client(node, timeout=30)
        c.sql("CREATE TABLE IF NOT EXISTS t(v)")
        c.call("repeat", "main", "INSERT INTO t VALUES (randomblob(50000))", int(20 * megabytes), limit=60)

    def test_the_next_leader_has_what_was_missed_and_then_gives_it_back(self):
        """It was a follower meanwhile, and has restarted."""
        leader, (heir, away) = self.cluster.leader(), self.cluster.followers()
        self.write(leader, 0.1)
        self.cluster.wait_converged(self.database)
        away.kill()
        self.write(leader, 4)
        heir.kill()
        heir.start()
        self.write(leader, 2.5)
        wait_for("a compaction", lambda: snapshots(heir) > 0)
        self.cluster.make_lead(heir)
        self.write(heir, 0.1)
        before, resyncs = snapshots(heir), away.log().count("resync_started")
        away.start()
        self.cluster.wait_converged(self.database)
        self.assertEqual(away.log().count("resync_started"), resyncs)
        wait_for("a compaction without a write", lambda: snapshots(heir) > before)

    def test_the_log_has_a_bound(self):
        leader, away = self.cluster.leader(), self.cluster.followers()[0]
        away.kill()
        self.write(leader, 13)
        away.start()
        self.cluster.wait_converged(self.database)
        self.assertIn("event=resync_finished", away.log())


class TestAsAnotherDies(faultproxy.PartitionTest):
    """At this delay the proxy carries about 12 MB a second, so more megabytes would only measure that."""

    DATABASES, WRITERS, SMALL_COMMITS, MEGABYTES, ROUND_TRIP_MS = 300, 4, 20_000, 5, 20

    def write_to_all(self, node, sql):
        with harness.Client() as c:
            for i in range(self.DATABASES):
                c.open(node.db(f"db{i}"), 30)
                c.sql(sql)
                c.call("close", "main")

    @suite.benchmark
    def test_writes_wait_only_for_the_log(self):
        one, two, three = self.cluster
        self.cluster.make_lead(one)
        self.write_to_all(one, "CREATE TABLE t(v)")
        self.cluster.wait_converged(f"db{self.DATABASES - 1}", 60)
        three.kill()
        self.write_to_all(one, "INSERT INTO t VALUES (1)")
        writers = [self.client(one, f"db{i}", timeout=60) for i in range(self.WRITERS)]
        for size, count in (8, self.SMALL_COMMITS), (50_000, 20 * self.MEGABYTES):
            for w in writers:
                w.send("repeat", "main", f"UPDATE t SET v = randomblob({size})", count // self.WRITERS)
            for w in writers:
                w.receive(300)
        self.proxy.between("latency", [3], [1, 2], self.ROUND_TRIP_MS // 2)
        self.cluster.behind.clear()
        two.kill()
        with harness.Timed() as t:
            three.start(wait=False)
            writers[0].sql("INSERT INTO t VALUES (2)", limit=60)
        suite.speed("a node returns to 300 databases as another dies, 20 ms apart", t.seconds, 2)
        three.wait_ready(60)
        self.assertNotIn("resync_started", three.log())
        self.revive()


if __name__ == "__main__":
    suite.main()
