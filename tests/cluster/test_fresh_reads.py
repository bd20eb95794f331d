#!/usr/bin/python3
"""flotilla_sync(), and how soon distant nodes can read what was acknowledged."""
import statistics

import harness
import suite
from distant import DistantTest

INSERT, COUNT, SYNC = "INSERT INTO t VALUES (1)", "SELECT count(*) FROM t", "SELECT flotilla_sync()"


class TestSync(DistantTest):

    @suite.no_waiting
    def test_every_database_of_the_connection_is_current(self):
        """The leader learns of a follower's commit half a round trip after that has returned."""
        writer, reader = self.client(2), self.client(1, "unwritten")
        reader.sql("ATTACH ? AS other", str(self.cluster[1].db(self.database)))
        for n in range(1, 6):
            writer.sql(INSERT)
            self.assertEqual((reader.one(SYNC), reader.one(COUNT)), (1, n))

    def test_inside_a_transaction_it_says_whether_that_sees_all(self):
        client = self.client(2)
        client.call("how_long", "main", ["BEGIN", COUNT])
        self.client(3).sql(INSERT)
        self.assertEqual(client.one(SYNC), 0)
        client.call("how_long", "main", ["ROLLBACK", "BEGIN IMMEDIATE", INSERT])
        self.assertEqual(client.one(SYNC), 1)
        client.sql("COMMIT")

    def test_old_snapshots_of_a_shared_cache_and_of_an_empty_database(self):
        client = self.client(2, "empty")
        for name in "ab":
            client.open(f"file:{self.cluster[2].db(self.database)}?cache=shared", name=name, uri=True)
        for name in "a", "main":
            client.call("how_long", name, ["BEGIN", "SELECT * FROM sqlite_schema"])
        self.client(3).sql(INSERT)
        self.client(3, "empty").sql("CREATE TABLE t(v)")
        self.assertEqual([client.one(SYNC, connection=name) for name in ("a", "b", "main")], [0, 0, 0])

    def test_a_lock_that_was_lost_proves_nothing(self):
        client = self.client(2)
        client.sql("BEGIN IMMEDIATE")
        self.cluster[2].kill()
        self.client(1, timeout=30).sql(INSERT)
        self.assertEqual(client.one(SYNC), 0)
        client.sql("ROLLBACK")
        self.revive()

    def test_it_needs_a_majority_but_not_the_daemon(self):
        reader = self.client(3)
        self.cluster[3].kill()
        self.client(1).sql(INSERT)
        self.assertEqual((reader.one(SYNC), reader.one(COUNT)), (1, 1))
        self.cluster[2].kill()
        for client in reader, self.client(1):
            self.assertIn("may be behind", str(self.assert_sql_fails([1], lambda c=client: c.sql("SELECT flotilla_sync(300)"))))
        self.revive()


@suite.alone
class TestTimes(DistantTest):

    def test_one_round_trip_on_any_node_beside_other_readers(self):
        for node in 1, 1, 2:
            self.client(node).send("transactions", "main", [SYNC], 10000, 7)
        for node in 1, 3:
            client = self.client(node)
            seconds = statistics.median(client.call("how_long", "main", [SYNC]) for _ in range(9))
            suite.assert_deadline(seconds, 1.4 * self.trip_ms / 1000, f"a confirmation on node {node}")

    @suite.no_waiting
    def test_followers_show_what_the_leader_has_just_acknowledged(self):
        """A follower has half a round trip to apply it, which is less than a late daemon takes."""
        if suite.LATE:
            self.proxy.set_round_trip(4 * self.trip_ms)
        writer, reader = self.client(1), self.client(2)
        harness.wait_for("ten fresh reads in a row", lambda: all(
            writer.sql(INSERT) or reader.one(COUNT) == writer.one(COUNT) for _ in range(10)))


if __name__ == "__main__":
    harness.main()
