#!/usr/bin/python3
"""A transaction over several replicated databases commits whole or not at all."""
import collections
import itertools
import os
import random
import signal
import statistics
import threading

import consumer
import harness
import suite
from harness import BUSY, BUSY_SNAPSHOT, SqlError, wait_for

UNKNOWN = 10 | 200 << 8
TOOBIG = 18
FULL = 13
INTERRUPT = 9
IOERR = 10
IOERR_WRITE = 10 | 3 << 8
SCHEMAS = ("main", "b", "c")
TABLE = "CREATE TABLE {}.t(id INTEGER PRIMARY KEY, v)"
CONNECTIONS = ("fresh", "has read", "unproved", "shared cache")


class JointTest(harness.ClusterTest):

    def setUp(self):
        super().setUp()
        self.names = {schema: f"{self.database[:30]}-{schema}" for schema in SCHEMAS}

    def make(self):
        maker = self.connect(1)
        for schema in SCHEMAS:
            maker.sql(TABLE.format(schema))
        self.converge()

    def connect(self, node, kind="fresh", timeout=30):
        """One that "has read" before it loads the extension shares its wal-index with the readers. One that is
        "unproved" cannot ask SQLite's pager which databases have changed."""
        node = self.cluster[node] if isinstance(node, int) else node
        option = "?cache=shared" if kind == "shared cache" else ""
        client = harness.Client(extension=kind not in ("has read", "unproved"), env={"TEST_EXTENSION": str(harness.EXTENSION)})
        self.clients.append(client)
        client.open(f"file:{node.db(self.names['main'])}{option}", timeout, uri=True)
        if kind == "unproved":
            client.call("load", "main", str(harness.BUILD / "tests/cluster/unproved.so"))
        for schema in SCHEMAS[1:]:
            client.sql(f"ATTACH ? AS {schema}", f"file:{node.db(self.names[schema])}{option}")
        if kind == "has read":
            self.ids(client)
            client.call("load", "main", str(harness.EXTENSION))
        return client

    def converge(self):
        for name in self.names.values():
            self.cluster.wait_converged(name)

    def assert_equal_replicas(self):
        for name in self.names.values():
            self.cluster.assert_same_bytes(self, name)

    @staticmethod
    def ids(client):
        return [[row[0] for row in client.sql(f"SELECT id FROM {schema}.t ORDER BY id")] for schema in SCHEMAS]

    @staticmethod
    def statements(number, sizes, begin="BEGIN IMMEDIATE"):
        """sizes: bytes for each database; None leaves it unchanged. Without the COMMIT."""
        return [begin, *(f"INSERT INTO {schema}.t VALUES ({number}, randomblob({size}))"
                         for schema, size in zip(SCHEMAS, sizes) if size is not None)]

    def prepare(self, client, number, sizes, **more):
        for sql in self.statements(number, sizes, **more):
            client.sql(sql)

    def assert_everywhere(self, expected):
        self.revive()
        self.assert_equal_replicas()
        for node in self.cluster:
            reader = self.connect(node)
            self.assertEqual(self.ids(reader), expected)
            self.assertEqual(reader.sql("PRAGMA integrity_check"), [("ok",)])

    def transfer(self, client, numbers, is_over, outcomes):
        while not is_over.is_set():
            number = next(numbers)
            try:
                self.prepare(client, number, (9, 9, 9 if number % 2 else None))
                client.sql("COMMIT")
                outcomes[number] = 0
            except SqlError as e:
                outcomes[number] = e.code
                try:
                    client.sql("ROLLBACK")
                except SqlError as again:
                    assert "no transaction" in str(again), again

    def transfer_through(self, victims, sig):
        """Writers on all nodes, while each victim is ended and started. Returns each transaction's result code."""
        self.make()
        numbers, is_over, outcomes = itertools.count(), threading.Event(), {}
        threads = [threading.Thread(target=self.transfer, args=(self.connect(node), numbers, is_over, outcomes))
                   for node in self.cluster]
        for thread in threads:
            thread.start()
        try:
            for node in victims:
                for step in lambda n=node: n.kill(sig), node.start:
                    done = len(outcomes)
                    wait_for("more transactions", lambda d=done: len(outcomes) > d + 30, 60)
                    step()
            self.assertTrue(all(thread.is_alive() for thread in threads))
        finally:
            is_over.set()
            for thread in threads:
                thread.join()
        harness.figure(f"result codes: {dict(collections.Counter(outcomes.values()))}")
        self.converge()
        found = self.ids(self.connect(1))[0]
        self.assertEqual({n for n in found if outcomes[n] != UNKNOWN}, {n for n, code in outcomes.items() if code == 0})
        self.assert_everywhere([found, found, [n for n in found if n % 2]])
        return set(outcomes.values())


class Shapes:
    """Through the daemon, and as a guest."""

    env = {"FLOTILLA_MAX_TRANSACTION": "12M"}

    def begin(self, kinds=("fresh",)):
        """A writer of each kind, which has heard the daemon's limit."""
        self.make()
        self.cluster.make_follow(self.cluster[2])
        writers = [self.connect(self.cluster[2], kind) for kind in kinds]
        for writer, sql in itertools.product(writers, ("BEGIN IMMEDIATE", "ROLLBACK")):
            writer.sql(sql)
        return writers

    def test_each_subset_commits(self):
        expected, number = [[], [], []], 0
        for writer in self.begin(CONNECTIONS):
            for begin, sizes in itertools.product(("BEGIN", "BEGIN IMMEDIATE"), itertools.product((9, None), repeat=3)):
                number += 1
                self.prepare(writer, number, sizes, begin=begin)
                writer.sql("COMMIT")
                for ids, size in zip(expected, sizes):
                    ids += [number] if size else []
                self.assertEqual(self.ids(writer), expected)
        self.assert_everywhere(expected)

    def test_any_size_commits(self):
        """Of one record, of several, and of a parcel; spilled, and rewritten after a ROLLBACK TO."""
        writer, = self.begin()
        for schema in SCHEMAS:
            writer.sql(f"PRAGMA {schema}.cache_size = 10")
        shapes = (9, 6_000_000, 9), (6_000_000, 9, None), (2_000_000, 5_000_000, 2_000_000)
        for number, sizes in enumerate(shapes):
            self.prepare(writer, number, sizes)
            for sql in ("UPDATE main.t SET v = randomblob(length(v)) WHERE id = 1", "SAVEPOINT s",
                        "INSERT INTO main.t VALUES (99, zeroblob(200000))", "ROLLBACK TO s", "COMMIT"):
                writer.sql(sql)
        self.assert_everywhere([[0, 1, 2], [0, 1, 2], [0, 2]])

    def test_a_refused_part_fails_all(self):
        expected = []
        for number, writer in enumerate(self.begin(CONNECTIONS)):
            for sizes in (9, 9, 13_000_000), (13_000_000, 9, 9), (9, 13_000_000, None):
                self.prepare(writer, 50, sizes)
                writer.sql("CREATE TABLE main.lost(x)")
                self.assert_sql_fails([TOOBIG], lambda w=writer: w.sql("COMMIT"))
                self.assertEqual(self.ids(writer), [expected] * 3)
                self.assertEqual(writer.sql("SELECT name FROM main.sqlite_schema"), [("t",)])
            self.prepare(writer, number, (9, 9, 9))
            writer.sql("COMMIT")
            expected.append(number)
        self.assert_everywhere([expected] * 3)

    def prepare_failing_file(self, writer, later):
        """The COMMIT will fail in a local file that is attached before the `later` schemas."""
        for schema in later:
            writer.sql(f"DETACH {schema}")
        writer.sql("ATTACH ? AS local", str(self.cluster.base / f"{self.database}.sqlite"))
        for schema in later:
            writer.sql(f"ATTACH ? AS {schema}", str(self.cluster[2].db(self.names[schema])))
        writer.sql(TABLE.format("local"))
        self.prepare(writer, 1, (9, 9, 9))
        writer.sql("INSERT INTO local.t VALUES (1, zeroblob(1500000))")
        writer.call("limit_files", 1_000_000)

    def test_a_local_file_that_fails_between_parts_takes_all_back(self):
        writer, = self.begin()
        self.prepare_failing_file(writer, "bc")
        writer.call("begin_reading", "main", "SELECT (SELECT count(*) FROM main.t WHERE id > x) FROM "
                                             "(SELECT -1 x UNION ALL SELECT -2 UNION ALL SELECT -3)")
        self.assert_sql_fails([FULL, IOERR_WRITE], lambda: writer.sql("COMMIT"))
        self.connect(3, timeout=5).sql("INSERT INTO main.t VALUES (2, 2)")
        self.assert_sql_fails([INTERRUPT], lambda: writer.call("read_on"))
        self.prepare(writer, 3, (9, None, 9))
        writer.sql("COMMIT")
        self.assertEqual(self.ids(writer), [[2, 3], [], [3]])
        self.assert_everywhere([[2, 3], [], [3]])

    def test_a_local_file_that_fails_last_does_not_say_unwritten(self):
        writer, = self.begin()
        self.prepare_failing_file(writer, "")
        self.assert_sql_fails([UNKNOWN], lambda: writer.sql("COMMIT"))
        self.assertEqual(writer.one("SELECT flotilla_committed(flotilla_last_commit())"), 1)
        self.assert_everywhere([[1]] * 3)


class TestThroughTheDaemon(Shapes, JointTest):

    def test_a_refused_commit_takes_local_files_back(self):
        """With two of them, SQLite ignores errors in its second phase."""
        self.make()
        writer = harness.Client(self.cluster.base / "first.sqlite")
        self.clients.append(writer)
        writer.sql("ATTACH ? AS second", str(self.cluster.base / "second.sqlite"))
        for schema in "bc":
            writer.sql(f"ATTACH ? AS {schema}", str(self.cluster[2].db(self.names[schema])))
        for sql in (*self.statements(1, (None, 13_000_000)), TABLE.format("main"), TABLE.format("second")):
            writer.sql(sql)
        self.assert_sql_fails([TOOBIG], lambda: writer.sql("COMMIT"))
        self.assertEqual(writer.sql("SELECT * FROM main.sqlite_schema UNION SELECT * FROM second.sqlite_schema"), [])

    def test_without_the_pager_it_is_refused_rather_than_hidden(self):
        writer, = self.begin(["unproved"])
        for schema in "xy":
            writer.sql(f"ATTACH ? AS {schema}", str(self.cluster.base / f"{schema}.sqlite"))
        for sql in (*self.statements(1, (9, 13_000_000)), TABLE.format("x"), TABLE.format("y")):
            writer.sql(sql)
        self.assert_sql_fails([IOERR], lambda: writer.sql("COMMIT"))
        self.assert_everywhere([[], [], []])

    def test_first_transactions_take_part(self):
        for number, existing in enumerate(((), ("main",), ("b",), ("main", "c"))):
            self.names = {schema: f"first{number}-{schema}" for schema in SCHEMAS}
            writer = self.connect(2)
            for schema in existing:
                writer.sql(TABLE.format(schema))
            for sizes in (9, 9, 13_000_000), (13_000_000, 9, 9), (9, 9, 9):
                begin, *inserts = self.statements(max(sizes), sizes, "BEGIN")
                for sql in begin, *(TABLE.format(s) for s in SCHEMAS if s not in existing), *inserts:
                    writer.sql(sql)
                if max(sizes) > 9:
                    self.assert_sql_fails([TOOBIG], lambda w=writer: w.sql("COMMIT"))
            writer.sql("COMMIT")
            self.assertEqual(self.ids(writer), [[9]] * 3)
            self.assert_everywhere([[9]] * 3)

    def test_each_database_has_its_part_in_its_history(self):
        self.make()
        before = {schema: self.cluster.wait_converged(name)[0] for schema, name in self.names.items()}
        for name in self.names.values():
            wait_for("a history", lambda n=name: self.cluster[3].http(f"/_db/{n}/changes?from=now&to=now")[0] == 200)
        writer = self.connect(2)
        self.prepare(writer, 7, (9, 2_000_000, 9))
        writer.sql("COMMIT")
        self.converge()
        times = set()
        for schema, name in self.names.items():
            event, = (e for e in consumer.events(self.cluster[3], name, f"from={before[schema]}&to=now") if e.get("changes"))
            self.assertEqual([change["after"]["id"] for change in event["changes"]], [7])
            times.add(event["time"])
        self.assertEqual(len(times), 1)

    def test_nobody_reads_an_undecided_part(self):
        self.make()
        for number, (kind, sizes) in enumerate(itertools.product(CONNECTIONS[:3], ((9, 9, 9), (9, 9, None)))):
            leader, followers = self.cluster.leader(), self.cluster.followers()
            writer, reader = self.connect(leader, kind), self.connect(leader)
            for schema in self.names:
                reader.sql(f"PRAGMA {schema}.flotilla_read=local")
            before = self.ids(reader)
            self.prepare(writer, number, sizes)
            for node in followers:
                node.kill(signal.SIGSTOP)
            writer.send("sql", "main", "COMMIT", ())
            self.assertFalse(writer.has_answer(0.2))
            self.assertEqual(self.ids(reader), before)
            self.assertEqual(self.plain(leader, self.names["main"]).one("SELECT count(*) FROM t"), number)
            for node in followers:
                node.kill(signal.SIGCONT)
            writer.receive()
            self.assertEqual(self.ids(reader), [ids + [number] * bool(size) for ids, size in zip(before, sizes)])
            self.converge()


class TestAsGuest(Shapes, JointTest):

    def begin(self, kinds=("fresh",)):
        writers = super().begin(kinds)
        self.cluster[2].kill()
        return writers


class TestFaults(JointTest):

    def test_a_killed_client_leaves_all_or_nothing(self):
        self.make()
        rng = random.Random(suite.SEED)

        def transaction(number):
            return [*self.statements(number, (30_000, 30_000, rng.choice((9, None)))), "COMMIT"]
        whole = statistics.median(self.connect(i).call("how_long", "main", transaction(-i)) for i in (1, 2, 3))
        probe, n_died = self.connect(1), 0
        for number in range(30):
            victim = self.connect(number % 3 + 1, CONNECTIONS[number // 3 % 3])
            delay = rng.uniform(0, whole)
            try:
                victim.call("die_during", "main", transaction(number), delay)
                whole = delay
            except harness.ClientDied:
                n_died += 1
            victim.close()
            probe.sql("BEGIN IMMEDIATE")
            self.assertEqual(*self.ids(probe)[:2])
            probe.sql("ROLLBACK")
        self.assertGreater(n_died, 2, "too few faults were injected")
        self.assert_equal_replicas()

    def test_a_commit_outlives_its_daemon(self):
        self.make()
        for number, role in enumerate((self.cluster.leader, lambda: self.cluster.followers()[0])):
            node = role()
            writer = self.connect(node)
            self.prepare(writer, number, (9, 2_000_000, 9))
            node.kill()
            writer.sql("COMMIT")
            self.assert_everywhere([list(range(number + 1))] * 3)

    def test_a_guest_gives_way_to_the_writer_that_has_one_of_its_locks(self):
        self.make()
        self.cluster.make_follow(self.cluster[2])
        guest, rival = self.connect(2), self.connect(3, timeout=5)
        self.prepare(guest, 1, (9, 9))
        self.cluster[2].kill()
        self.prepare(rival, 2, (9,), begin="BEGIN")
        guest.send("sql", "main", "COMMIT", ())
        self.assertFalse(guest.has_answer(0.5))
        rival.sql("INSERT INTO b.t VALUES (2, 2)")
        rival.sql("COMMIT")
        self.assert_sql_fails([BUSY_SNAPSHOT], guest.receive)
        self.assert_everywhere([[2], [2], []])

    def test_a_node_that_was_away_gets_several_large_parts(self):
        self.make()
        away, other = self.cluster.followers()
        away.kill()
        writer = self.connect(other)
        self.prepare(writer, 1, (5_000_000, 9, 5_000_000))
        writer.sql("COMMIT")
        self.assert_everywhere([[1]] * 3)

    def test_every_answer_is_true_while_leaders_are_killed(self):
        leaders = (self.cluster.leader() for _ in range(int(os.environ.get("FLOTILLA_LEADER_KILLS", 4))))
        self.assertLessEqual(self.transfer_through(leaders, signal.SIGKILL), {0, BUSY, BUSY_SNAPSHOT, UNKNOWN})


class TestDrains(JointTest):
    env = {"FLOTILLA_DRAIN_GRACE": "200", "FLOTILLA_DRAIN_DURATION": "1000"}

    def test_a_rolling_restart_fails_none(self):
        self.assertEqual(self.transfer_through(self.cluster, signal.SIGTERM), {0})


class TestRevoked(JointTest):
    env = {"FLOTILLA_MAX_TRANSACTION_MS": "1000"}

    def test_a_part_that_waits_in_vain_gives_its_lock_back(self):
        self.make()
        idle, rival = self.connect(2), self.connect(3)
        self.prepare(idle, 1, (9, 9))
        self.prepare(rival, 2, (None, 9))
        rival.sql("COMMIT")
        logged = [len(node.log()) for node in self.cluster]
        self.assert_sql_fails([BUSY_SNAPSHOT], lambda: idle.sql("COMMIT"))
        rival.sql("INSERT INTO main.t VALUES (3, 3)")
        self.assertFalse([node.id for node, n in zip(self.cluster, logged) if "grant_revoked" in node.log()[n:]])
        self.assert_everywhere([[3], [2], []])


if __name__ == "__main__":
    suite.main()
