#!/usr/bin/python3
"""flotilla_reserve: when a plain BEGIN gets the write lock before it reads, and what a wrong guess costs."""
import itertools
import json
import signal
import time
import urllib.request

import harness
import suite
from harness import BUSY, BUSY_SNAPSHOT, wait_for

LOCKED = 6
READ, WRITE = "SELECT n FROM t WHERE n > -1", "UPDATE t SET n = n + 1"
INCREMENT, LOOK = ["BEGIN", READ, WRITE, "COMMIT"], ["BEGIN", READ, "COMMIT"]


def run(client, statements, times=1, pause_ms=0):
    return client.call("transactions", "main", statements, times, pause_ms)


def grants(client):
    return client.one("SELECT sum(grants) FROM flotilla_client")


class ReserveTest(harness.ClusterTest):
    env = harness.PATIENT

    def setUp(self):
        super().setUp()
        self.client(1).sql("CREATE TABLE t AS SELECT 0 AS n")
        self.cluster.wait_converged(self.database)

    def taught(self, node, **options):
        """A new process on a node that has learnt from another one."""
        self.cluster.wait_converged(self.database)
        run(self.client(node), INCREMENT, 20)
        return self.client(node, **options)

    def with_mode(self, node, mode, **options):
        client = self.client(node, **options)
        self.assertEqual(client.one(f"PRAGMA flotilla_reserve = {mode}"), mode)
        return client

    def holder(self, node):
        client = self.client(node)
        run(client, ["BEGIN IMMEDIATE", WRITE])
        return client

    def refusals_together(self, clients):
        before = self.client(1).one(READ)
        for client in clients:
            client.send("transactions", "main", INCREMENT, 20, 1)
        refused = sum(client.receive(60) for client in clients)
        self.wait_rows(1, before + 20 * len(clients), READ)
        return refused


class TestAuto(ReserveTest):

    @suite.alone
    def test_only_first_transactions_are_refused(self):
        self.assertGreater(self.refusals_together([self.with_mode(n, "off") for n in (1, 2, 3) * 2]), 20)
        self.assertLessEqual(self.refusals_together([self.client(n) for n in (1, 2, 3) * 2]), 6)

    def test_a_new_process_waits_for_a_long_transaction_and_reads_its_result(self):
        client, holder = self.taught(2, timeout=30), self.holder(3)
        client.sql("BEGIN")
        client.send("sql", "main", "/* another */ " + READ.replace("-1", "-2"), ())
        self.assertTrue(client.waiting(1))
        holder.sql("COMMIT")
        self.assertEqual(client.receive(), [(21,)])

    def test_a_kind_that_never_wrote_asks_nobody(self):
        client = self.taught(2, read="local")
        run(client, ["BEGIN", "SELECT count(*) FROM t", READ, "COMMIT"], 10)
        self.assertEqual(client.one("SELECT connected FROM flotilla_client"), 0)

    def test_a_connection_that_may_not_write_asks_nobody(self):
        client = self.taught(2)
        run(client, ["PRAGMA query_only = on", *LOOK, "PRAGMA flotilla_reserve = always", *LOOK])
        self.assertEqual(grants(client), 0)

    def test_a_first_statement_that_writes_counts_only_if_it_writes_elsewhere(self):
        for first, guesses in (WRITE, 0), ("INSERT INTO copy " + READ, 4):
            client = self.client(2)
            client.sql("CREATE TEMP TABLE copy(n)")
            run(client, ["BEGIN", first, WRITE, "COMMIT"], 5)
            self.assertEqual(grants(client), 5 + guesses)

    def test_a_kind_that_rarely_writes_queues_only_for_a_retry(self):
        client = self.client(2)
        run(client, INCREMENT + LOOK * 30)
        before = grants(client)
        run(client, INCREMENT + LOOK * 30, 3)
        self.assertEqual(grants(client) - before, 3)
        run(client, ["BEGIN", READ])
        self.client(2).sql(WRITE)
        self.assert_sql_fails([BUSY_SNAPSHOT], lambda: client.sql(WRITE))
        run(client, ["ROLLBACK"] + LOOK * 5)
        self.assertEqual(grants(client) - before, 4)

    @suite.alone
    def test_the_lock_is_kept_for_as_long_as_the_kind_thinks(self):
        client, other = self.client(2), self.client(3)
        run(client, INCREMENT, pause_ms=300)
        run(client, ["BEGIN", READ])
        other.send("sql", "main", WRITE, ())
        time.sleep(0.25)
        client.sql(WRITE)
        client.sql("COMMIT")
        other.receive()


@suite.alone
class TestWrongGuess(ReserveTest):
    env = {**harness.PATIENT, "FLOTILLA_BUFFER_SIZE": "2"}

    def slow_guesses(self, node, n):
        """Each keeps the lock for 750 ms."""
        readers = [self.taught(node) for _ in range(n)]
        run(readers[0], INCREMENT, pause_ms=400)
        run(readers[0], ["BEGIN", READ])
        for reader in readers[1:]:
            reader.send("transactions", "main", ["BEGIN", READ], 1, 0)
            self.assertTrue(reader.waiting(0.02))
        return readers[-1]

    def test_readers_do_not_queue_behind_each_other_for_long(self):
        self.assertTrue(self.slow_guesses(2, 5).has_answer(1.5))

    def test_a_daemon_that_hangs(self):
        node = self.cluster.followers()[0]
        for first in [], INCREMENT:
            client = self.taught(node, timeout=30, read="local")
            run(client, first)
            node.kill(signal.SIGSTOP)
            suite.assert_deadline(client.call("how_long", "main", LOOK), 1.5, "a read")
            node.kill(signal.SIGCONT)

    def test_a_read_over_http_has_time_left(self):
        self.taught(2)
        self.holder(3)
        url = f"http://{self.cluster[2].host}:{self.cluster[2].http_port}/_db/{self.database}/sql?timeout=1"
        began = time.monotonic()
        with urllib.request.urlopen(url, json.dumps({"baton": None, "sql": f"BEGIN; {READ}"}).encode(), 30) as answer:
            self.assertIn(b"[[20]]", answer.read())
        suite.assert_deadline(time.monotonic() - began, 0.9, "the request")

    def test_guesses_use_up_neither_timeouts_nor_the_buffer(self):
        for node, timeouts, guesses in (2, [0], 3), (2, [0.25, 0.25], 2), (3, [0.25, 0.25], 1):
            writers = [self.client(node, timeout=timeout) for timeout in timeouts]
            self.slow_guesses(2, guesses)
            for writer in writers:
                writer.send("sql", "main", WRITE, ())
            self.assertEqual([writer.receive() for writer in writers], [[]] * len(writers))

    def test_a_guest_waits_it_out(self):
        one, two = self.cluster.followers()
        for timeout in 0, 0.02, 0.25:
            writer = self.client(two, timeout=timeout)
            self.slow_guesses(one, 1)
            two.kill()
            self.assertEqual(writer.sql(WRITE), [])
            self.revive()

    def test_a_reader_that_is_stopped_in_the_queue(self):
        reader, holder = self.taught(2), self.holder(3)
        reader.send("transactions", "main", LOOK, 1, 0)
        self.assertTrue(reader.waiting(0.2))
        reader.kill(signal.SIGSTOP)
        holder.sql("COMMIT")
        seconds = self.client(3).call("how_long", "main", [WRITE])
        reader.kill(signal.SIGCONT)
        self.assertEqual(reader.receive(), 0)
        suite.assert_deadline(seconds, 1.5, "a write behind a stopped reader")

    def test_no_deadlock_with_an_attached_database(self):
        self.client(2, "other").sql("CREATE TABLE u(v)")
        reader, writer = self.taught(2, timeout=30), self.client(2, timeout=2)
        for client in reader, writer:
            client.sql("ATTACH ? AS other", str(self.cluster[2].db("other")))
        run(reader, ["BEGIN", "INSERT INTO u VALUES (1)"])
        writer.send("sql", "main", "BEGIN IMMEDIATE", ())
        self.assertTrue(writer.waiting(0.2))
        run(reader, [READ, "COMMIT"])
        self.assertEqual(writer.receive(), [])

    def test_no_writer_fails_however_impatient(self):
        leader, (one, two) = self.cluster.leader(), self.cluster.followers()
        for (here, there), timeout in itertools.product(((one, one), (one, two), (one, leader), (leader, one)), (0, 0.02)):
            with self.subTest(reader=here.id, writer=there.id, timeout=timeout):
                reader, writer = self.taught(here), self.client(there, timeout=timeout)
                writer.sql(READ)
                run(reader, ["BEGIN", READ])
                suite.assert_deadline(writer.call("how_long", "main", [WRITE]), 0.5, "a write behind a reader")
                reader.sql("COMMIT")
                self.assertEqual(grants(reader), 1)

    def test_two_connections_in_one_thread(self):
        client = self.taught(2, timeout=30)
        client.open(self.cluster[2].db(self.database), 30, "other")
        run(client, ["BEGIN IMMEDIATE", WRITE])
        suite.assert_deadline(client.call("how_long", "other", LOOK), 0.6, "a read beside the thread's own write")
        run(client, ["COMMIT", "BEGIN", READ])
        suite.assert_deadline(client.call("how_long", "other", [WRITE]), 0.5, "a write beside the thread's own read")
        self.assertEqual(client.one("SELECT total(busy) || total(length(last_error)) FROM flotilla_client"), "0.00.0")

    def test_without_a_majority_and_without_the_daemon(self):
        for node, dead in (1, (2, 3)), (2, (1, 3)), (3, (1, 2, 3)):
            self.cluster.make_lead(self.cluster[1])
            client = self.taught(node, timeout=30, read="local")
            for n in dead:
                self.cluster[n].kill()
            time.sleep(1)  # the leader's mandate ends
            suite.assert_deadline(client.call("how_long", "main", LOOK * 50), 3, "50 reads")
            self.revive()


class TestElection(ReserveTest):
    env = {"FLOTILLA_ELECTION": "500"}

    @suite.alone
    def test_a_transaction_that_always_writes_waits_for_an_election(self):
        leader = self.cluster.leader()
        clients = [self.taught(node.id, timeout=30) for node in self.cluster.followers() * 2]
        for client in clients:
            run(client, INCREMENT)
        leader.kill(signal.SIGSTOP)
        try:
            for client in clients:
                client.send("transactions", "main", INCREMENT, 1, 0)
            self.assertEqual([client.receive(60) for client in clients], [0] * 4)
        finally:
            leader.kill(signal.SIGCONT)

    def test_refused_reads_do_not_teach_that_a_kind_only_reads(self):
        client = self.taught(1, timeout=0.2)
        run(client, INCREMENT)
        for n in 2, 3:
            self.cluster[n].kill()
        time.sleep(1.5)  # the read lease ends
        for _ in range(8):
            client.sql("BEGIN")
            self.assert_sql_fails([LOCKED], lambda: client.sql(READ))
            client.sql("ROLLBACK")
        self.revive()
        client, holder = self.client(1, timeout=30), self.holder(2)
        client.sql("BEGIN")
        client.send("sql", "main", READ, ())
        self.assertTrue(client.waiting(1))
        holder.sql("COMMIT")
        self.assertEqual(client.receive(), [(22,)])


class TestAlways(ReserveTest):
    by_hand = True

    def test_none_is_refused(self):
        for pipeline in "off", "on":
            clients = [self.with_mode(n, "always", timeout=30) for n in (1, 2, 3) * 2]
            for client in clients:
                client.sql(f"PRAGMA flotilla_pipeline = {pipeline}")
            self.assertEqual(self.refusals_together(clients), 0)

    def test_the_first_statement_fails_as_begin_immediate_would(self):
        for node, timeout in itertools.product((1, 2), (0, 0.3)):
            client, holder = self.with_mode(node, "always", timeout=timeout), self.holder(1)
            before = client.one(READ)
            client.sql("BEGIN")
            self.assert_sql_fails([BUSY], lambda c=client: c.sql(READ))
            holder.sql("COMMIT")
            client.sql("PRAGMA busy_timeout = 10000")
            self.assertEqual(client.one(READ), before + 1)
            client.sql("ROLLBACK")

    def test_a_reader_has_the_lock_until_it_ends(self):
        other = self.client(3, timeout=30)
        for end in ("sql", "main", "COMMIT", ()), ("sql", "main", "ROLLBACK", ()), ("close", "main"):
            client = self.with_mode(2, "always")
            run(client, ["BEGIN", READ])
            other.send("sql", "main", WRITE, ())
            self.assertTrue(other.waiting(0.3))
            client.call(*end)
            other.receive()
        self.assertNotIn("grant_revoked", self.cluster.leader().log())

    def test_an_open_cursor_does_not_keep_it(self):
        client = self.with_mode(2, "always")
        run(client, ["INSERT INTO t VALUES (1), (2), (3)", "PRAGMA wal_checkpoint", "PRAGMA mmap_size = 1000000"])
        for end in "COMMIT", "ROLLBACK":
            run(client, [READ, "BEGIN"])
            client.call("begin_reading", "main", READ)
            client.sql(end)
            self.assertEqual(self.client(3).sql(WRITE), [])
            client.call("read_on")

    def test_a_cursor_that_reads_only_after_commit_begins_no_transaction(self):
        client = self.with_mode(2, "always")
        run(client, [READ, "BEGIN"])
        client.call("begin_reading", "main", "VALUES (1), (2), (3) UNION ALL " + READ)
        client.sql("COMMIT")
        client.call("read_on")
        client.sql(WRITE)
        self.wait_rows(3, 1, READ)

    def test_our_own_tables_go_without_it_only_after_a_failure(self):
        client, holder = self.with_mode(2, "always", timeout=0), self.holder(2)
        client.sql("BEGIN")
        self.assert_sql_fails([BUSY], lambda: client.sql("SELECT role FROM flotilla_status"))
        self.assertIn(f"process {holder.process.pid}", client.one("SELECT last_error FROM flotilla_client"))

    def test_it_outlasts_its_daemon(self):
        node = self.cluster.followers()[0]
        client = self.with_mode(node, "always", timeout=30)
        run(client, ["BEGIN", READ])
        node.kill()
        self.assertEqual(run(client, [WRITE, "COMMIT", *LOOK, *INCREMENT]), 0)
        self.wait_rows(self.cluster.leader(), 2, READ)

    def test_setting_uri_and_pragma(self):
        node, file = self.cluster[2], self.cluster.base / "flotillad.conf"
        file.write_text('reserve = "always";\n')
        node.kill()
        node.argv.append(f"--config={file}")
        node.start()
        client, other = self.client(node), self.client(node)
        run(client, LOOK)
        self.assertEqual(grants(client), 1)
        for uri in "flotilla_reserve=off", "mode=ro":
            other.open(f"file:{node.db(self.database)}?{uri}", uri=True)
            run(other, LOOK)
            self.assertEqual(grants(other), 0)
        for mode in "off", "auto":
            file.write_text(f'reserve = "{mode}";\n')
            node.kill(signal.SIGHUP)
            wait_for("the reload", lambda m=mode: client.one("PRAGMA flotilla_reserve") == m)
        self.assertIn('must be "auto"', str(self.assert_sql_fails([1], lambda: client.sql("PRAGMA flotilla_reserve = on"))))


if __name__ == "__main__":
    harness.main()
