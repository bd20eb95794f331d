#!/usr/bin/python3
"""With flotilla_pipeline, explicit transactions and RETURNING follow each other before a majority
has the last one (doc/reference/sql.md). No COMMIT succeeds that rests on a lost one."""
import json
import signal
import time
import urllib.request

import harness
from harness import SqlError, wait_for

BUSY_SNAPSHOT, INTERRUPT = 517, 9
BATON_SHARED = 132  # its offset in the fence
TRANSFER = ["BEGIN IMMEDIATE", "UPDATE account SET n = n - 1 WHERE id = 1",
            "SELECT sum(n) FROM account", "UPDATE account SET n = n + 1 WHERE id = 2", "COMMIT"]
BEGIN = ("sql", "main", "BEGIN IMMEDIATE", ())
RETURNING = ("begin_reading", "main", "INSERT INTO t SELECT n + 100 FROM t RETURNING n")


class PipelineTest(harness.ClusterTest):
    def setUp(self):
        super().setUp()
        self.leader = self.cluster.leader()
        with self.client(self.leader) as c:
            c.sql("CREATE TABLE t(n UNIQUE)")
            c.sql("CREATE TABLE account(id INTEGER PRIMARY KEY, n)")
            c.sql("INSERT INTO account VALUES (1, 0), (2, 0)")
        self.cluster.wait_converged(self.database)

    def writers(self, n, node=None, pipeline="on"):
        """Clients that have shared the lock already."""
        clients = [self.client(node or self.leader, timeout=20.0) for _ in range(n)]
        for c in clients:
            self.assertEqual(c.one(f"PRAGMA flotilla_pipeline = {pipeline}"), pipeline)
            c.sql("INSERT INTO t VALUES (-1)")
            c.sql("DELETE FROM t WHERE n = -1")
        time.sleep(0.2)  # that other nodes wanted the lock is forgotten
        return clients

    def stop(self, nodes):
        for n in nodes:
            n.kill(signal.SIGSTOP)
            self.addCleanup(n.kill, signal.SIGCONT)

    def go_on(self, nodes):
        for n in nodes:
            n.kill(signal.SIGCONT)

    def behind(self, first, second, *statements, asks=BEGIN):
        """The second client asks for the lock while the first has it for these; then the first
        sends COMMIT. The second is stopped meanwhile, and keeps its turn on a busy machine."""
        holder = self.client(self.leader)
        holder.sql("BEGIN IMMEDIATE")
        for i, c in enumerate((first, second)):
            c.send(*(BEGIN if c is first else asks))
            wait_for(f"{i + 1} to wait",
                     lambda n=i + 1: self.leader.http("/status")[1]["buffer"]["waiting"] == n)
        second.kill(signal.SIGSTOP)
        holder.sql("ROLLBACK")
        first.receive()
        for sql in statements:
            first.sql(sql)
        return lambda: (first.send("sql", "main", "COMMIT", ()), second.kill(signal.SIGCONT))

    def rows(self, node):
        return self.plain(node).one("SELECT group_concat(n) FROM t")

    def assert_waits(self, second, sql, asks=BEGIN):
        followers = self.cluster.followers()
        first, = self.writers(1)
        commit = self.behind(first, second, sql, asks=asks)
        self.stop(followers)
        commit()
        self.assertFalse(second.has_answer(0.2))
        self.go_on(followers)
        first.receive()
        second.receive()

    def begin_behind(self, second, sql, asks=BEGIN):
        """The client begins while no majority has this statement. Returns the stopped followers."""
        followers = self.cluster.followers()
        commit = self.behind(self.writers(1)[0], second, sql, asks=asks)
        self.stop(followers)
        commit()
        self.assertTrue(second.has_answer(5), "it waits for the commit before it")
        second.receive()
        return followers

    def overtake_leader(self, dead):
        """These nodes commit the row 7 in place of what only the leader has."""
        self.stop([self.leader])
        for n in dead:
            n.start(wait=False)
        self.client(dead[0], timeout=30.0).sql("INSERT INTO t VALUES (7)")
        self.go_on([self.leader])


class TestPipeline(PipelineTest):
    def test_it_reads_what_is_being_committed_and_waits_for_it(self):
        for end, rows in ("ROLLBACK", "1"), ("COMMIT", "1,2,102"):
            a, b = self.writers(2)
            n = 1 if end == "ROLLBACK" else 2
            commit = self.behind(a, b, f"INSERT INTO t VALUES ({n})")
            followers = self.cluster.followers()
            self.stop(followers)
            commit()
            b.receive()
            self.assertEqual(b.one("SELECT max(n) FROM t"), n)
            b.sql("INSERT INTO t SELECT max(n) + 100 FROM t")
            b.send("sql", "main", end, ())
            self.assertFalse(b.has_answer(0.1) or a.has_answer(0), "no majority has the row")
            self.assertEqual(self.rows(self.leader), None if n == 1 else "1")
            self.go_on(followers)
            a.receive()
            b.receive()
            self.assertEqual(self.rows(self.leader), rows)
            self.cluster.wait_converged(self.database)

    def test_a_comment_before_begin_changes_nothing(self):
        b, = self.writers(1)
        self.go_on(self.begin_behind(b, "INSERT INTO t VALUES (1)", ("sql", "main", "\ufeff-- a\n/* b */ BEGIN IMMEDIATE", ())))
        b.sql("COMMIT")

    def test_a_plain_begin_that_always_reserves_fails_if_what_it_read_is_lost(self):
        a, b = self.writers(2)
        others = self.cluster.followers()
        b.call("how_long", "main", ["PRAGMA flotilla_reserve = always", "BEGIN"])
        commit = self.behind(a, b, "INSERT INTO t VALUES (1)", asks=("sql", "main", "SELECT n FROM t", ()))
        for n in others:
            n.kill()
        commit()
        self.assertEqual(b.receive(), [(1,)])
        self.overtake_leader(others)
        self.assert_sql_fails([BUSY_SNAPSHOT], lambda: b.sql("COMMIT"))

    def test_without_the_pragma_it_waits_before_it_begins(self):
        b, = self.writers(1, pipeline="off")
        self.assert_waits(b, "INSERT INTO t VALUES (1)")
        self.assertEqual(b.one("SELECT n FROM t"), 1)

    def test_nobody_begins_behind_a_new_schema(self):
        b, = self.writers(1)
        self.assert_waits(b, "CREATE TABLE u(a)")
        b.sql("INSERT INTO u VALUES (1)")
        b.sql("COMMIT")

    def test_what_rests_on_a_lost_transaction_fails(self):
        """The leader has it alone, and is stopped: the others go on without it."""
        a, b = self.writers(2)
        others = self.cluster.followers()
        commit = self.behind(a, b, "INSERT INTO t VALUES (1), (2), (3)")
        for n in others:
            n.kill()
        commit()
        b.receive()
        b.sql("INSERT INTO t VALUES (4)")
        b.call("begin_reading", "main", "SELECT n FROM t")
        self.overtake_leader(others)
        self.assert_sql_fails([BUSY_SNAPSHOT], lambda: b.sql("COMMIT"))
        self.assert_sql_fails([BUSY_SNAPSHOT], a.receive)
        self.assert_sql_fails([INTERRUPT], lambda: b.call("read_on"))
        for i, c in enumerate((a, b)):  # both were rolled back
            self.assertEqual(c.call("transactions", "main", [
                "BEGIN IMMEDIATE", f"INSERT INTO t SELECT count(*) + {i * 100} + 10 FROM t",
                "COMMIT"], 1), 0)
        for n in self.cluster:
            self.assertEqual(self.rows(n), "7,11,112")

    def test_transfers_from_all_nodes_outlast_a_daemon(self):
        node = self.cluster.followers()[0]
        clients = [c for n in self.cluster for c in self.writers(3, n)]
        for c in clients:
            c.send("transactions", "main", TRANSFER, 300)
        wait_for("transfers", lambda: self.plain(node).one("SELECT max(n) FROM account") > 100)
        node.kill()
        for c in clients:
            c.receive(120)
        node.start()
        self.cluster.wait_converged(self.database)
        for n in self.cluster:
            self.assertEqual(self.plain(n).sql("SELECT n FROM account"), [(-2700,), (2700,)])
        self.cluster.assert_same_bytes(self, self.database)

    def test_savepoints_and_spills_leave_a_wal_that_can_be_recovered(self):
        """After a ROLLBACK TO, SQLite leaves out checksums that the next writer would continue."""
        fill = ("INSERT INTO account(n) SELECT randomblob(900) FROM (WITH RECURSIVE c(x) AS "
                "(SELECT 1 UNION ALL SELECT x + 1 FROM c WHERE x < 80) SELECT x FROM c)")
        rewrite = "UPDATE account SET n = randomblob(900) WHERE id > 40"
        a, b = self.writers(2)
        a.sql("PRAGMA cache_size = 5")
        commit = self.behind(a, b, "SAVEPOINT s", fill, rewrite, "ROLLBACK TO s",
                             "INSERT INTO account(n) VALUES (1)")
        followers = self.cluster.followers()
        self.stop(followers)
        commit()
        b.receive()
        time.sleep(0.05)  # in one batch with the first, it would be mended along with that
        b.sql("INSERT INTO account(n) VALUES (1)")
        b.send("sql", "main", "COMMIT", ())
        self.go_on(followers)
        a.receive()
        b.receive()
        self.stop([self.leader])
        for suffix in "", "-wal":
            name = f"{self.database}.db{suffix}"
            (self.cluster.base / name).write_bytes((self.leader.dir / name).read_bytes())
        copy = harness.Client(self.cluster.base / f"{self.database}.db", extension=False)
        self.addCleanup(copy.close)
        self.assertEqual(copy.one("SELECT count(*) FROM account"), 4)
        self.assertEqual(copy.one("PRAGMA integrity_check"), "ok")

    def test_a_database_that_is_attached_in_the_middle_is_refused(self):
        a, = self.writers(1)
        a.sql("BEGIN IMMEDIATE")
        a.sql("INSERT INTO t VALUES (1)")
        a.sql("ATTACH ':memory:' AS m")
        self.assert_sql_fails([BUSY_SNAPSHOT], lambda: a.sql("COMMIT"))
        self.assertIn("ATTACH", a.one("SELECT last_error FROM flotilla_client"))
        self.assertEqual(a.call("transactions", "main",
                                ["BEGIN IMMEDIATE", "INSERT INTO t VALUES (2)", "COMMIT"], 1), 0)
        self.assertEqual(self.rows(self.leader), "2")

    def test_a_wrong_value_is_an_error(self):
        c = self.client(self.leader)
        self.assertEqual(c.one("PRAGMA flotilla_pipeline"), "off")
        with self.assertRaisesRegex(SqlError, '"on" or "off", not "fast"'):
            c.sql("PRAGMA flotilla_pipeline = fast")
        self.assertEqual(c.one("PRAGMA flotilla_pipeline = 1"), "on")


class TestReturning(PipelineTest):
    def begin(self):
        """A client that is at the first of the rows 101 and 102, made from pending ones."""
        b, = self.writers(1)
        return b, self.begin_behind(b, "INSERT INTO t VALUES (1), (2)", RETURNING)

    def assert_commits(self, client, followers, *request):
        client.send(*request)
        self.assertFalse(client.has_answer(0.1), "no majority has the rows")
        self.go_on(followers)
        answer = client.receive()
        self.assertEqual(self.rows(self.leader), "1,2,101,102")
        return answer

    def test_the_last_fetch_waits_for_a_majority(self):
        self.assertEqual(self.assert_commits(*self.begin(), "read_on"), [(101,), (102,)])

    def test_an_early_reset_commits_all_rows(self):
        """Python resets the statement when another cursor replaces its own."""
        self.assert_commits(*self.begin(), "begin_reading", "main", "SELECT 1 WHERE 0")

    def test_slow_fetching_holds_up_only_later_writers(self):
        b, followers = self.begin()
        self.go_on(followers)
        reader = self.plain(self.leader)
        wait_for("the earlier commit", lambda: reader.one("SELECT count(*) FROM t") == 2)
        later = self.client(followers[0], timeout=20.0)
        later.send("sql", "main", "INSERT INTO t SELECT max(n) + 1 FROM t", ())
        self.assertFalse(later.has_answer(0.3))  # longer than a lease
        self.assertEqual(b.call("read_on"), [(101,), (102,)])
        later.receive()
        self.assertEqual(self.rows(self.leader), "1,2,101,102,103")

    def test_statements_between_rows_are_committed_with_it(self):
        b, followers = self.begin()
        self.go_on(followers)
        self.assertEqual(b.one("SELECT count(*) FROM t"), 4)
        b.sql("UPDATE account SET n = 5")
        b.sql("CREATE TABLE u AS SELECT n FROM account")
        self.assertEqual(self.plain(self.leader).one("SELECT sum(n) FROM account"), 0)
        self.assertEqual(b.call("read_on"), [(101,), (102,)])
        self.cluster.wait_converged(self.database)
        for n in self.cluster:
            self.assertEqual(self.rows(n), "1,2,101,102")
            self.assertEqual(self.plain(n).one("SELECT sum(n) FROM u"), 10)

    def test_a_lost_one_fails_and_is_not_rerun(self):
        a, b = self.writers(2)
        others = self.cluster.followers()
        commit = self.behind(a, b, "INSERT INTO t VALUES (1), (2)", asks=RETURNING)
        for n in others:
            n.kill()
        commit()
        b.receive()
        b.sql("INSERT INTO t VALUES (3)")
        self.overtake_leader(others)
        self.assert_sql_fails([BUSY_SNAPSHOT], lambda: b.call("read_on"))
        self.assert_sql_fails([BUSY_SNAPSHOT], a.receive)
        self.assertEqual(b.sql(RETURNING[2]), [(107,)])
        for n in self.cluster:
            self.assertEqual(self.rows(n), "7,107")

    def test_without_the_pragma_it_returns_only_committed_data(self):
        b, = self.writers(1, pipeline="off")
        self.assert_waits(b, "INSERT INTO t VALUES (1)", RETURNING)
        self.assertEqual(b.call("read_on"), [(101,)])


class TestSetting(PipelineTest):
    by_hand = True

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.file = cls.cluster.base / "flotillad.conf"
        cls.file.write_text("")
        for n in cls.cluster:
            n.kill()
            n.argv.append(f"--config={cls.file}")
            n.start(wait=False)
        for n in cls.cluster:
            n.wait_ready()

    def status(self, node):
        return node.http("/status")[1]["pipeline"]

    def set(self, value):
        self.file.write_text(f'pipeline = "{value}";\n')
        for n in self.cluster:
            n.kill(signal.SIGHUP)
            wait_for("the reload", lambda n=n: self.status(n)["on"] == (value == "yes"))

    def test_open_connections_follow_it(self):
        self.set("no")
        b = self.client(self.leader, timeout=20.0)
        self.assertEqual(b.one("PRAGMA flotilla_pipeline"), "off")
        self.set("yes")
        b.sql("INSERT INTO t VALUES (1)")
        self.go_on(self.begin_behind(b, "INSERT INTO t VALUES (2)"))
        b.sql("COMMIT")
        self.set("no")  # the client hears of it only when it has asked to share the lock
        self.assert_waits(b, "INSERT INTO t VALUES (3)", RETURNING)

    def test_pragma_and_uri_override_it(self):
        self.set("yes")
        c = self.client(self.leader)
        wait_for("the node's default", lambda: c.one("PRAGMA flotilla_pipeline") == "on")
        by_uri = harness.Client(f"file:{self.leader.db(self.database)}?flotilla_pipeline=off",
                                timeout=20.0, uri=True)
        self.addCleanup(by_uri.close)
        by_uri.sql("INSERT INTO t VALUES (0)")
        for b in by_uri, *self.writers(1, pipeline="off"):
            self.assert_waits(b, "INSERT INTO t SELECT max(n) + 1 FROM t")
            b.sql("ROLLBACK")

    def stream(self, baton, *statements):
        body = {"baton": baton,
                "requests": [{"type": "execute", "stmt": {"sql": s}} for s in statements]}
        url = f"http://{self.leader.host}:{self.leader.http_port}/_db/{self.database}/v2/pipeline"
        request = urllib.request.Request(url, json.dumps(body).encode(),
                                         {"Content-Type": "application/json"})
        with urllib.request.urlopen(request, timeout=60) as answer:
            answer = json.load(answer)
        self.assertEqual({r["type"] for r in answer["results"]}, {"ok"}, answer)
        return answer["baton"]

    def test_a_transaction_over_http_has_the_lock_alone(self):
        """Under a shared lock, the fence would say so (lib/replica/fence.h)."""
        self.set("yes")
        baton = self.stream(None, "BEGIN IMMEDIATE", "INSERT INTO t VALUES (1)", "COMMIT",
                            "BEGIN IMMEDIATE")
        fence = (self.leader.dir / f"{self.database}.db-fence").read_bytes()
        self.stream(baton, "ROLLBACK")
        self.assertEqual(fence[BATON_SHARED:BATON_SHARED + 4], bytes(4))

    def test_status_advises_it_while_transactions_queue(self):
        self.set("no")
        node = self.cluster.followers()[0]
        clients = [self.client(node, timeout=20.0) for _ in range(4)]
        clients[0].call("transactions", "main", TRANSFER, 40)
        self.assertFalse(self.status(node)["advised"], "a lone writer waits for nobody")
        for c in clients:
            c.send("transactions", "main", TRANSFER, 10 ** 9)
        wait_for("the advice", lambda: self.status(node)["advised"], 60)
        command = "status", "--nodes", f"{node.host}:{node.http_port}"
        done = self.cluster.cli(*command)
        self.assertIn(f"Advice: transactions on node {node.id} mostly wait", done.stdout)
        self.assertEqual(done.returncode, 0, done.stdout)
        for value in "yes", "no", "yes":
            self.set(value)
        self.assertNotIn("Advice", self.cluster.cli(*command).stdout)
        for c in clients:
            c.kill(signal.SIGUSR1)
            c.receive(60)
        self.assertEqual(self.plain(node).one("SELECT sum(n) FROM account"), 0)


if __name__ == "__main__":
    harness.main()
