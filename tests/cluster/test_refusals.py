#!/usr/bin/python3
"""A refused write has its reason in last_error: SQLite has one text for all SQLITE_BUSY."""
import itertools
import signal
import statistics

import harness
import suite
from harness import BUSY, BUSY_SNAPSHOT, TOOBIG, wait_for


class TestRefusals(harness.ClusterTest):
    env = {"FLOTILLA_MAX_TRANSACTION": "1M"}

    def setUp(self):
        super().setUp()
        self.node = self.cluster.leader()
        self.writer = self.client(self.node)
        self.writer.sql("CREATE TABLE t(n)")
        self.cluster.wait_converged(self.database)

    def assert_refused(self, client, code, reason, sql="INSERT INTO t VALUES (1)"):
        self.assert_sql_fails([code], lambda: client.sql(sql))
        self.assertEqual(client.one("SELECT last_error FROM flotilla_client").partition(" (node ")[0], reason)

    def test_another_writer(self):
        other = self.cluster.followers()[0]
        self.writer.sql("BEGIN IMMEDIATE")
        for node in (self.node, other):
            for timeout in (0.0, 0.2):
                self.assert_refused(self.client(node, timeout=timeout), BUSY,
                                    "busy: another transaction holds the write lock")

    def test_a_snapshot_that_is_old(self):
        reader = self.client(self.node)
        reader.sql("BEGIN")
        reader.sql("SELECT * FROM t")
        self.writer.sql("INSERT INTO t VALUES (1)")
        self.assert_refused(reader, BUSY_SNAPSHOT, "the database has changed since this transaction read it: "
                                                   "roll it back and begin again")

    def test_a_large_transaction(self):
        self.assert_refused(self.writer, TOOBIG, "commit: over a configured limit: the transaction is larger "
                            "than max-transaction: write less at a time, or raise it",
                            "INSERT INTO t VALUES (randomblob(2000000))")

    def test_no_majority(self):
        patient, hasty = [self.client(self.node, timeout=t) for t in (0.2, 0.0)]
        for node in self.cluster.followers():
            node.kill()
        wait_for("the leader to step down", lambda: self.node.http("/status")[1]["leader"] is None)
        for client in (patient, hasty):
            self.assert_refused(client, BUSY, "busy: no leader: is there a majority of nodes?")


class TestOtherNodes(harness.ClusterTest):
    env = harness.PATIENT

    def setUp(self):
        super().setUp()
        self.client(1).sql("CREATE TABLE t(n)")

    @suite.alone
    def test_a_writer_is_not_waited_for(self):
        """Without a busy timeout, or after a read. A wait in the leader's queue takes 10 ms."""
        for here, there in itertools.permutations(self.cluster, 2):
            with there.client(self.database) as writer, here.client(self.database) as client:
                client.open(here.db(self.database), timeout=0, name="hasty")
                client.sql("BEGIN")
                client.sql("SELECT * FROM t")
                writer.sql("BEGIN IMMEDIATE")
                for name in ("hasty", "main"):
                    seconds = client.call("refusals", name, "INSERT INTO t VALUES (1)", 50)
                    harness.figure(f"node {here.id} beside a writer on {there.id}, {name}: "
                                   f"refused in {statistics.median(seconds) * 1e6:.0f} us")
                    self.assertEqual(len(seconds), 50)
                    suite.assert_deadline(min(seconds), 0.008)

    def test_a_writer_that_has_ended_refuses_nobody(self):
        """Its node may not have heard of the end yet."""
        client = self.client(1)
        for node in self.cluster:
            client.open(node.db(self.database), name=node.id)
        seconds = client.call("take_turns", [1, 2, 3, 2, 1, 3], "SELECT * FROM t", "DELETE FROM t", 100,
                              limit=60)
        self.assertEqual(seconds, [])

    def test_an_election_refuses_nobody(self):
        """Nobody has written, so the snapshot is still good."""
        leader, (node, other) = self.cluster.leader(), self.cluster.followers()
        client = self.client(node, timeout=60)
        client.sql("BEGIN")
        client.sql("SELECT * FROM t")
        other.kill()
        leader.kill()
        client.send("sql", "main", "INSERT INTO t VALUES (1)")
        self.assertTrue(client.waiting(0.5))
        other.start()
        client.receive()
        client.sql("COMMIT")


class TestReadsFirst(harness.ClusterTest):
    """Transactions that read before they write, as most ORMs begin them."""

    def test_the_wal_is_restarted_and_nobody_is_refused(self):
        """A writer that never pauses, alone at first, then beside readers that always overlap.
        Such readers can share an old read mark, which keeps checkpoints from finishing."""
        node = self.cluster.leader()
        writer = self.client(node)
        writer.sql("CREATE TABLE t(id INTEGER PRIMARY KEY, b)")
        writer.sql("INSERT INTO t VALUES (1, zeroblob(400000))")
        wal = node.db(self.database).with_suffix(".db-wal")
        readers, sizes = [], []
        for with_readers in (False, True):
            if with_readers:
                readers = [self.client(node) for _ in range(3)]
            for reader in readers:
                reader.send("transactions", "main", ["BEGIN", "SELECT count(*) FROM t",
                                                     "SELECT max(id) FROM t", "COMMIT"], 1e9, 1)
            for _ in range(12):  # of 4 MB
                self.assertEqual(writer.call("transactions", "main", [
                    "BEGIN", "SELECT id FROM t", "UPDATE t SET b = randomblob(400000)", "COMMIT"],
                    10, limit=60), 0)
                sizes.append(wal.stat().st_size >> 20)
        for reader in readers:
            reader.kill(signal.SIGUSR1)
            self.assertEqual(reader.receive(), 0)
        harness.figure(f"MB of the WAL, of 96 written: {sizes}")
        self.assertLess(max(sizes), 36)

    def test_clients_that_write_at_once_are_refused_less_often_than_by_plain_sqlite(self):
        node, times = self.cluster.leader(), 100
        plain = self.cluster.dir / "plain.db"
        places = {"plain SQLite": [harness.Client(plain, extension=False) for _ in range(3)],
                  "one node": [node.client(self.database) for _ in range(3)],
                  "three nodes": [n.client(self.database) for n in self.cluster]}
        shares = {}
        for where, clients in places.items():
            self.clients += clients
            clients[0].sql("PRAGMA journal_mode=WAL")
            clients[0].sql("CREATE TABLE IF NOT EXISTS t(n)")
            clients[0].sql("INSERT INTO t VALUES (0)")
            for client in clients:
                client.sql("PRAGMA synchronous=FULL")
                client.send("transactions", "main", ["BEGIN", "SELECT n FROM t",
                                                     "UPDATE t SET n = n + 1", "COMMIT"], times)
            refused = sum(client.receive(limit=60) for client in clients)
            shares[where] = refused / (refused + 3 * times)
            harness.figure(f"{where}: {100 * shares[where]:.1f} % of the transactions refused")
        self.assertLessEqual(max(shares.values()), shares["plain SQLite"])


if __name__ == "__main__":
    harness.main()
