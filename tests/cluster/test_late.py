#!/usr/bin/python3
"""Late daemons (late.c) show a race, and the harness prevents it (last_write.py)."""
import itertools

import harness
import suite


class TestLate(harness.ClusterTest):
    env = {**harness.PATIENT, "FLOTILLAD": str(harness.BUILD / "late" / "flotillad")}

    def stale_reads(self):
        """For each pair of nodes, how many of five reads on one missed a write on the other."""
        self.client(1).sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)
        stale = []
        for here, there in itertools.permutations(self.cluster, 2):
            writer, reader = self.client(here, timeout=30), self.plain(there)
            stale.append(0)
            for _ in range(5):
                row = writer.one("INSERT INTO t VALUES (1) RETURNING rowid")
                stale[-1] += reader.one("SELECT max(rowid) FROM t") != row
        return stale

    @suite.alone  # on a busy machine the reader may be later still
    @suite.no_waiting
    def test_without_waiting_every_node_is_behind_and_the_leader_too(self):
        self.assertNotIn(0, self.stale_reads())

    def test_a_test_that_changes_node_finds_its_last_write(self):
        self.assertEqual(set(self.stale_reads()), {0})

    def test_a_writer_that_changes_node_finds_a_new_table(self):
        first, second = self.client(1, timeout=30), self.client(2, timeout=30)
        for i, (begin, commit) in enumerate([("SELECT 1", "SELECT 1"), ("BEGIN", "COMMIT")]):
            first.sql(begin)
            first.sql(f"CREATE TABLE t{i}(x)")
            second.sql("SELECT 1")
            first.sql(commit)
            second.sql(f"INSERT INTO t{i} VALUES (1)")
            self.assertEqual(first.sql(f"SELECT x FROM t{i}"), [(1,)])

    def test_a_new_leader_is_late(self):
        with harness.Timed() as t:
            self.cluster.make_lead(self.cluster.followers()[0])
        self.assertGreater(t.seconds, 0.19)


if __name__ == "__main__":
    harness.main()
