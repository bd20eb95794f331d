#!/usr/bin/python3
"""What the extension says of a write or a linearizable read is true, also in rare schedules."""
import ctypes
import itertools
import json
import signal
import sys
import urllib.request

import faultproxy
import harness
import suite
from harness import SqlError, wait_for

BUSY, LOCKED, CANTOPEN, UNKNOWN = 5, 6, 14, 51210


class OutcomeTest(faultproxy.PartitionTest):
    """Node 1 leads, and all have the table t."""

    def setUp(self):
        super().setUp()
        self.cluster.make_lead(self.cluster[1])
        self.make(self.database)

    def make(self, database, rows=0):
        with self.client(1, database, timeout=30) as client:
            client.sql("CREATE TABLE t(n)")
            for _ in range(rows):
                client.sql("INSERT INTO t VALUES (0)")
        wait_for("equal replicas", lambda: harness.converged(self.cluster.running(), database), 20)

    def drop(self, database=None):
        done = self.cluster.cli("drop", database or self.database, "--yes",
                                "--leader", f"127.0.0.1:{self.cluster[1].http_port}")
        self.assertEqual(done.returncode, 0, done.stderr)

    def sharing(self, node):
        """A client whose next statement shares the lock."""
        client = self.client(node, timeout=30)
        for _ in range(2):
            client.sql("INSERT INTO t VALUES (0)")
        return client

    def stop_within(self, client, sql):
        client.send("stop_within" if "stop()" in sql else "stop_with_lock", "main", sql)
        wait_for("the client to stop", lambda: harness.process_state(client.process.pid) == "T", 30)

    def lose(self, client, sql, database=None):
        """Node 2 is cut off during this statement of its client, and node 1 writes in its place."""
        self.stop_within(client, sql)
        self.proxy.cut([2], [1, 3])
        self.client(1, database, timeout=30).sql("INSERT INTO t VALUES ('in its place')")
        client.kill(signal.SIGCONT)


class TestFreshWrites(OutcomeTest):

    def assert_sees_or_fails(self, client, sql):
        try:
            client.sql(sql)
            self.assertEqual(client.one("SELECT changes()"), 1)
        except SqlError as e:
            self.assertEqual(e.primary, BUSY)

    def delete_under_grant_left_open(self, sig):
        client = self.sharing(2)
        self.sharing(1)  # so that the client gets a new grant, which stays open during its first statement
        self.stop_within(client, "DELETE FROM t WHERE rowid = 0")
        self.cluster[2].kill(sig)
        client.kill(signal.SIGCONT)
        client.receive()
        client.sql("PRAGMA busy_timeout=1000")
        self.client(1, timeout=30).sql("INSERT INTO t VALUES (7)")
        self.assert_sees_or_fails(client, "DELETE FROM t WHERE n = 7")
        self.revive()

    def test_a_dead_daemons_grant_ends(self):
        self.delete_under_grant_left_open(signal.SIGKILL)

    def test_a_paused_daemons_grant_ends(self):
        self.delete_under_grant_left_open(signal.SIGSTOP)


class TestSkippedDdl(OutcomeTest):
    """Without its daemon, node 2's replica moves only when a client asks the leader."""

    def setUp(self):
        super().setUp()
        self.guest, self.other = self.sharing(2), self.sharing(1)
        self.cluster[2].kill()

    def tearDown(self):
        self.proxy.command("heal")
        self.revive()
        super().tearDown()

    def test_it_sees_the_latest_schema(self):
        count = "SELECT count(*) FROM sqlite_schema WHERE name LIKE 'x%'"
        for kind, rest in ("TABLE", "(n)"), ("INDEX", "ON t(n)"), ("TRIGGER", "DELETE ON t BEGIN SELECT 1; END"):
            self.other.sql(f"CREATE {kind} x{kind} {rest}")
            self.guest.sql(f"/* a */ -- b\n drop {kind} if exists x{kind}")
            self.wait_rows(1, 0, count)

    def test_a_cached_statement_whose_table_has_gone(self):
        """Listing its program makes SQLite look at the schema."""
        create = "CREATE INDEX IF NOT EXISTS x ON t(n)"
        for _ in range(2):
            self.guest.sql(create)
        self.other.sql("ALTER TABLE t RENAME TO u")
        self.guest.sql("CREATE TABLE v(n)")
        self.assertRaisesRegex(SqlError, "no such table", self.guest.sql, create)
        self.assertEqual(self.guest.one("PRAGMA integrity_check"), "ok")

    @suite.alone
    def test_a_dropped_table_is_made_again(self):
        self.other.sql("DROP TABLE t")
        self.guest.sql("CREATE TABLE IF NOT EXISTS t(n)")
        self.wait_rows(1, 0)

    def test_without_a_majority_only_a_drop_fails(self):
        self.guest.sql("PRAGMA flotilla_read=local")
        self.proxy.cut([2], [1, 3])
        self.guest.sql("PRAGMA busy_timeout=300")
        self.guest.sql("CREATE TABLE IF NOT EXISTS t(n)")
        self.assert_sql_fails([LOCKED], lambda: self.guest.sql("DROP TABLE IF EXISTS x"))
        self.assert_sql_fails([BUSY], lambda: self.guest.sql("DROP TABLE IF EXISTS t"))


@suite.alone
class TestDeposedLeader(OutcomeTest):
    env = {"FLOTILLA_ELECTION": "3000"}  # so long it takes itself for the leader

    @suite.no_waiting
    def test_it_grants_nothing_after_its_successors_commit(self):
        new, old = self.sharing(2), self.sharing(1)
        old.sql("PRAGMA busy_timeout=100")
        self.proxy.between("half-open", [2, 3], [1])
        new.sql("INSERT INTO t VALUES (7)")
        for sql in "BEGIN IMMEDIATE", "DELETE FROM t WHERE n = 7":
            self.assert_sql_fails([BUSY], lambda: old.sql(sql))
            self.assertIn("majority", old.one("SELECT last_error FROM flotilla_client"))


class TestReruns(OutcomeTest):
    COUNTERS = "last_insert_rowid() || ' ' || changes() || ' ' || total_changes()"

    def test_a_lost_statement_finds_the_counters_as_they_were(self):
        client = self.sharing(2)
        client.sql("CREATE TABLE log(n)")
        client.sql("CREATE TRIGGER logs AFTER INSERT ON t BEGIN INSERT INTO log VALUES (new.n); END")
        client.sql("INSERT INTO t VALUES (1), (2), (3)")
        before = client.one(f"SELECT {self.COUNTERS}")
        self.lose(client, f"INSERT INTO t SELECT {self.COUNTERS}")
        self.proxy.command("heal")
        client.receive()
        self.assertEqual(client.sql("SELECT n FROM t WHERE typeof(n) = 'text'"), [("in its place",), (before,)])


class TestLinearizable(OutcomeTest):

    def reader(self):
        client = self.client(3, timeout=30)
        client.sql("PRAGMA flotilla_read=linearizable")
        self.assertEqual(client.one("SELECT count(*) FROM t"), 0)
        return client

    def write_unseen_by(self, reader):
        reader.sql("PRAGMA busy_timeout=300")
        self.proxy.cut([3], [1, 2])
        self.client(1, timeout=30).sql("INSERT INTO t VALUES (1)")

    def test_no_first_statement_excuses_a_transaction(self):
        reader = self.reader()
        self.write_unseen_by(reader)
        for first in "SELECT node_id FROM flotilla_status", "PRAGMA flotilla_read=linearizable":
            for second in "SELECT n FROM t", "PRAGMA user_version":
                reader.sql("BEGIN")
                self.assert_sql_fails([LOCKED], lambda: [reader.sql(first), reader.sql(second)])
                reader.sql("ROLLBACK")

    def test_an_open_statement_on_our_tables_excuses_no_other(self):
        reader = self.reader()
        self.write_unseen_by(reader)
        reader.call("begin_reading", "main", "SELECT id FROM flotilla_nodes")
        self.assert_sql_fails([LOCKED], lambda: reader.sql("SELECT count(*) FROM t"))
        self.assertEqual(len(reader.call("read_on")), 3)
        self.proxy.command("heal")
        reader.sql("PRAGMA busy_timeout=30000")
        self.assertEqual(reader.one("SELECT count(*) FROM t"), 1)

    def test_a_guest_knows_that_its_database_is_gone(self):
        """The new one has the same txid, then a higher one."""
        guest = self.reader()
        self.cluster[3].kill()
        for change in self.drop, lambda: self.make(self.database), lambda: self.sharing(1):
            change()
            for sql in "SELECT count(*) FROM t", "DELETE FROM t WHERE n = 7":
                self.assert_sql_fails([CANTOPEN], lambda: guest.sql(sql))
        guest.close()
        self.revive()


class TestTokens(OutcomeTest):
    env = {"FLOTILLA_MAX_TRANSACTION": "1M"}

    def setUp(self):
        super().setUp()
        self.other = f"{self.database}-2"
        self.make(self.other, rows=5)
        self.writer = self.sharing(2)
        self.kept = self.writer.one("SELECT flotilla_last_commit()")

    def attach(self, client, node):
        client.sql("ATTACH ? AS other", str(self.cluster[node].db(self.other)))

    def test_a_lost_write_in_an_attached_database(self):
        self.attach(self.writer, 2)
        self.writer.sql("PRAGMA other.flotilla_commit_timeout=300")
        self.lose(self.writer, "INSERT INTO other.t VALUES (stop())", self.other)
        self.assert_sql_fails([UNKNOWN], self.writer.receive)
        self.writer.sql("DETACH other")
        token, asker = self.writer.one("SELECT flotilla_last_commit()"), self.client(1)
        self.assertIsNone(asker.one("SELECT flotilla_committed(?)", token))
        self.attach(asker, 1)
        self.assertEqual(asker.sql("SELECT flotilla_committed(?), flotilla_committed(?)", token, self.kept), [(0, 1)])

    def test_another_database_does_not_call_it_lost(self):
        self.assertIsNone(self.client(1, self.other).one("SELECT flotilla_committed(?)", self.kept))

    def test_nor_does_a_later_one_of_the_same_name(self):
        self.writer.close()
        self.drop()
        self.make(self.database, rows=5)
        self.assertIsNone(self.client(1).one("SELECT flotilla_committed(?)", self.kept))

    def test_a_token_without_an_origin_may_be_any_databases(self):
        self.attach(self.writer, 2)
        ask = "SELECT flotilla_committed(? || ':0f78116b9fbeec5f')"
        txid = int(self.kept.split(":")[0])
        self.assertEqual([self.writer.one(ask, n) for n in (txid, txid + 1)], [None, None])

    def test_connections_that_share_a_cache_have_their_own(self):
        client = self.client(2)
        for name in "ab":
            client.open(f"file:{self.cluster[2].db(self.database)}?cache=shared", 30, name, uri=True)
        client.sql("INSERT INTO t VALUES (1)", connection="a")
        self.assertEqual([client.one("SELECT flotilla_last_commit() IS NULL", connection=c) for c in "ab"], [0, 1])

    def test_half_a_commit_is_not_called_unwritten(self):
        """Databases below different node directories are committed one by one."""
        self.attach(self.writer, 3)
        for sql in "BEGIN", "INSERT INTO t VALUES (7)", "INSERT INTO other.t VALUES (randomblob(1500000))":
            self.writer.sql(sql)
        self.assert_sql_fails([UNKNOWN], lambda: self.writer.sql("COMMIT"))
        self.assertEqual(self.writer.one("SELECT count(*) FROM t WHERE n = 7"), 1)
        self.writer.sql("INSERT INTO t VALUES (8)")
        self.assert_sql_fails([18], lambda: self.writer.sql("INSERT INTO other.t VALUES (randomblob(1500000))"))


class TestSharedOrigin(OutcomeTest):
    """Tokens that node 1 makes for the database `twin` look as if they were for the test's own."""

    def setUp(self):
        super().setUp()
        self.twin = wait_for("a database with the same origin", self.try_twin, 60)
        self.writer = self.client(1, self.twin, timeout=30)
        self.writer.sql("INSERT INTO t VALUES (1)")
        self.token = self.writer.one("SELECT flotilla_last_commit()")
        for _ in range(3):
            self.sharing(1)
        self.cluster.wait_converged(self.database)

    def try_twin(self):
        """None if another entry has taken the index that the name was computed for."""
        xxh3 = ctypes.CDLL("libxxhash.so.0").XXH3_64bits
        xxh3.restype = ctypes.c_uint64

        def mix(x):
            x = (x ^ x >> 30) * 0xbf58476d1ce4e5b9 % 2 ** 64
            x = (x ^ x >> 27) * 0x94d049bb133111eb % 2 ** 64
            return x ^ x >> 31

        def origin(name, life, identity):
            return mix((mix((xxh3(name.encode(), ctypes.c_size_t(len(name))) | 1) ^ identity) + life) % 2 ** 64) >> 44

        def life_of(name):
            return int.from_bytes((self.cluster[1].dir / f"{name}.db-pos").read_bytes()[264:272], sys.byteorder)

        identities = [int((n.dir / "flotilla.id").read_text().split("identity ")[1][:16], 16) for n in self.cluster]
        own = {origin(self.database, life_of(self.database), identity) for identity in identities}
        life = self.client(1).one("SELECT commit_index + 1 FROM flotilla_status")
        name = next(n for i in itertools.count() if origin(n := f"twin{life}-{i}", life, identities[0]) in own)
        self.make(name)
        return name if life_of(name) == life else None

    def answer(self, client, token=None):
        return client.one("SELECT flotilla_committed(?)", token or self.token)

    def answer_over_http(self, database):
        body = json.dumps({"sql": f"SELECT flotilla_committed('{self.token}')"}).encode()
        with urllib.request.urlopen(f"http://127.0.0.1:{self.cluster[2].http_port}/_db/{database}/sql", body, 30) as answer:
            return json.load(answer)["results"][0]["rows"][0][0]

    def test_a_commit_is_never_called_lost(self):
        asker = self.client(2, timeout=30)
        self.assertIsNone(self.answer(asker))
        self.assertEqual([self.answer_over_http(name) for name in (self.database, self.twin)], [None, 1])
        asker.sql("ATTACH ? AS twin", str(self.cluster[2].db(self.twin)))
        self.assertEqual(self.answer(asker), 1)

        guest = self.client(3, timeout=30)
        self.cluster[3].kill()
        self.assertIsNone(self.answer(guest))
        self.revive()

        for client in asker, self.writer:
            client.close()
        self.drop(self.twin)
        self.assertIsNone(self.answer(self.client(1)))

    def test_it_is_lost_once_both_have_another_at_its_txid(self):
        txid, commit_id = self.token.split(":")
        lost = f"{int(txid) + 1}:{commit_id}"
        guest = self.client(3, self.twin, timeout=30)
        self.assertIsNone(self.answer(self.client(1), lost))
        self.writer.sql("INSERT INTO t VALUES (2)")
        self.cluster[3].kill()
        self.assertEqual([self.answer(c, lost) for c in (self.client(1), self.client(1, self.twin), guest)], [0, 0, 0])
        self.revive()


class TestFunctionsOfGuests(OutcomeTest):
    POSITION = "SELECT flotilla_position()"

    def tearDown(self):
        self.proxy.command("heal")
        self.revive()
        self.cluster[2].http("/_raft/lame-duck?off", "POST")
        super().tearDown()

    def position_at(self, node):
        self.client(node, timeout=30).sql("SELECT flotilla_sync()")
        return "{}:{}".format(*self.client(node).sql("SELECT txid, checksum FROM flotilla_databases WHERE name = ?",
                                                     self.database)[0])

    def fresh_reader(self):
        client = self.client(2)
        client.open(f"file:{self.cluster[2].db(self.database)}?mode=ro", 30, "ro", uri=True)
        return lambda sql, *params: client.one(sql, *params, connection="ro")

    def test_they_answer_without_the_daemon(self):
        writer = self.sharing(2)
        self.cluster[2].kill()
        writer.sql("INSERT INTO t VALUES (1)")
        position = self.position_at(1)
        txid, leader = int(position.split(":")[0]), self.client(1).one("SELECT flotilla_leader()")
        for sql, right in (self.POSITION, position), (f"SELECT flotilla_wait({txid})", 1), ("SELECT flotilla_leader()", leader):
            self.assertEqual([writer.one(sql), self.client(2).one(sql), self.fresh_reader()(sql)], [right] * 3, sql)
            writer.sql("BEGIN")
            writer.sql("INSERT INTO t VALUES (2)")
            self.assertEqual(writer.one(sql), right, sql)
            writer.sql("ROLLBACK")

        self.proxy.cut([2], [1, 3])
        self.assertEqual(writer.sql(f"SELECT flotilla_position(), flotilla_wait({txid}, 100), "
                                    f"flotilla_wait({txid + 1}, 100), flotilla_leader()"), [(position, 1, 0, None)])

    def test_a_drained_daemons_position_is_not_used(self):
        writer, node = self.sharing(2), self.cluster[2]
        node.http("/_raft/lame-duck?grace_ms=0&duration_ms=100", "POST")
        wait_for("the drain", lambda: node.http("/status")[1]["lame_duck"]["phase"] == "drained", 20)
        writer.sql("INSERT INTO t VALUES (1)")
        self.assertEqual([c.one(self.POSITION) for c in (writer, self.client(2))], [self.position_at(1)] * 2)

    def test_the_position_has_a_commit_that_nobody_has_noted(self):
        writer = self.client(1, timeout=30)
        writer.sql("BEGIN IMMEDIATE")
        writer.sql("INSERT INTO t VALUES (1)")
        self.cluster[1].kill(signal.SIGSTOP)
        writer.sql("COMMIT")
        self.cluster[1].kill()
        self.assertEqual(writer.one(self.POSITION), self.position_at(2))


if __name__ == "__main__":
    suite.main()
