#!/usr/bin/python3
"""Late daemons (late.c) show a race, and the harness prevents it (last_write.py)."""
import itertools
import signal

import harness
import suite


class TestLate(harness.ClusterTest):
    env = {**harness.PATIENT, "FLOTILLAD": str(harness.BUILD / "late" / "flotillad")}

    def pairs(self):
        """A writer on one node and a reader on another, for each two nodes."""
        self.client(1).sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)
        return [(self.client(here, timeout=30), self.plain(there))
                for here, there in itertools.permutations(self.cluster, 2)]

    @suite.no_waiting
    def test_every_node_applies_late_and_the_leader_too(self):
        for rows, (writer, reader) in enumerate(self.pairs(), 1):
            self.cluster.wait_converged(self.database)
            with harness.Timed() as t:
                writer.sql("INSERT INTO t VALUES (1)")
                harness.wait_for("the row", lambda: reader.one("SELECT count(*) FROM t") == rows)
            self.assertGreater(t.seconds, 0.04)

    def test_a_reader_that_changes_node_finds_the_last_write(self):
        for rows, (writer, reader) in enumerate(self.pairs(), 1):
            writer.sql("INSERT INTO t VALUES (1)")
            self.assertEqual(reader.one("SELECT count(*) FROM t"), rows)

    def test_so_does_another_connection_of_the_same_client(self):
        client = self.client(1, timeout=30)
        client.sql("CREATE TABLE t(x)")
        for name in "second", 2:
            client.open(self.cluster[2].db(self.database), name=name)
        for rows, name in enumerate(("second", 2), 1):
            client.sql("INSERT INTO t VALUES (1)")
            self.assertEqual(client.one("SELECT count(*) FROM t", connection=name), rows)

    def test_a_writer_that_changes_node_finds_a_new_table(self):
        first, second = self.client(1, timeout=30), self.client(2, timeout=30)
        for i, (begin, commit) in enumerate([("SELECT 1", "SELECT 1"), ("BEGIN", "COMMIT")]):
            first.sql(begin)
            first.sql(f"CREATE TABLE t{i}(x)")
            second.sql("SELECT 1")
            first.sql(commit)
            second.sql(f"INSERT INTO t{i} VALUES (1)")
            self.assertEqual(first.sql(f"SELECT x FROM t{i}"), [(1,)])

    def test_the_wait_ends_although_the_writes_go_on(self):
        writer = self.client(1, timeout=30)
        writer.sql("CREATE TABLE t AS SELECT 1 AS x")
        writer.send("transactions", "main", ["UPDATE t SET x = x + 1"], 1 << 30)
        self.assertEqual(self.plain(2).one("SELECT count(*) FROM t"), 1)
        writer.kill(signal.SIGUSR1)
        writer.receive()

    def test_a_new_leader_is_late(self):
        with harness.Timed() as t:
            self.cluster.make_lead(self.cluster.followers()[0])
        self.assertGreater(t.seconds, 0.19)


if __name__ == "__main__":
    harness.main()
