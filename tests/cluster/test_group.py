#!/usr/bin/python3
"""Statements that commit by themselves follow each other before a majority has the
last one (ext/commit/group_commit.c). Nobody sees anything of it before it is committed."""
import signal
import threading
import time

import harness
import load
import suite
from harness import SqlError, wait_for

LONG = ("INSERT INTO t SELECT -count(*) FROM (WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL "
        "SELECT x + 1 FROM c WHERE x < {}) SELECT x FROM c)")


def begin_insert(client, n):
    """The client stops with the write lock, which a leader without a majority would not grant."""
    client.send("stop_with_lock", "main", f"INSERT INTO t VALUES ({n})")
    wait_for("the client to stop", lambda: harness.process_state(client.process.pid) == "T", 30)


class TestGroup(harness.ClusterTest):
    env = {"FLOTILLA_MAX_TRANSACTION": "4M"}

    def setUp(self):
        super().setUp()
        self.leader = self.cluster.leader()
        with self.client(self.leader) as c:
            c.sql("CREATE TABLE t(n UNIQUE)")
            c.sql("INSERT INTO t VALUES (0)")
        self.cluster.wait_converged(self.database)

    def writers(self, n, node=None):
        """Clients that have shared the lock already."""
        clients = [self.client(node or self.leader, timeout=20.0) for _ in range(n)]
        for i, c in enumerate(clients):
            c.sql("INSERT INTO t VALUES (?)", -1 - i)
            c.sql("DELETE FROM t WHERE n = ?", -1 - i)
        time.sleep(0.2)  # a first write does not share the lock, and keeps it from being kept
        return clients

    def without_majority(self):
        """Until the end of the test, or go_on()."""
        self.stopped = self.cluster.followers()
        for n in self.stopped:
            n.kill(signal.SIGSTOP)
        self.addCleanup(self.go_on)

    def go_on(self):
        for n in self.stopped:
            n.kill(signal.SIGCONT)
        self.stopped = []

    def test_nobody_sees_what_is_not_committed(self):
        """Neither plain SQLite nor another client, nor one that is about to write."""
        clients = self.writers(4)
        readers = [self.plain(self.leader), self.client(self.leader), clients.pop()]
        for r in readers[1:]:
            r.sql("PRAGMA flotilla_read=local")
        self.without_majority()
        for i, c in enumerate(clients):
            c.send("sql", "main", "INSERT INTO t VALUES (?)", (i + 1,))
        end = time.monotonic() + 0.4
        while time.monotonic() < end:
            for r in readers:
                self.assertEqual(r.one("SELECT max(n) FROM t"), 0)
        self.assertFalse(any(c.has_answer(0) for c in clients), "it is committed nowhere else")
        self.go_on()
        for c in clients:
            c.receive(30)
        for r in readers:
            self.assertEqual(r.one("SELECT max(n) FROM t"), 3)

    def test_an_error_waits_for_the_row_that_it_is_about(self):
        a, b = self.writers(2)
        self.without_majority()
        a.send("sql", "main", "INSERT INTO t VALUES (7)", ())
        time.sleep(0.05)
        b.send("sql", "main", "INSERT INTO t VALUES (7)", ())
        self.assertFalse(b.has_answer(0.4), "the row may never have been")
        self.go_on()
        answers = []
        for c in (a, b):
            try:
                answers.append(c.receive(30))
            except SqlError as e:
                answers.append(e.primary)
        self.assertEqual(answers.count(19), 1, answers)  # SQLITE_CONSTRAINT
        self.assertEqual(self.client(self.leader).one("SELECT count(*) FROM t WHERE n = 7"), 1)

    def test_what_is_lost_is_written_again(self):
        """The leader has it alone, and is stopped: the others go on without it. Its clients
        were told nothing yet, so their statements run again, on what is there then."""
        a, b, c = self.writers(3)
        others = self.cluster.followers()
        begin_insert(a, 7)
        b.send("sql", "main", "INSERT OR IGNORE INTO t VALUES (7)", ())
        c.send("sql", "main", "INSERT INTO t VALUES (8)", ())
        for n in others:
            n.kill()
        a.kill(signal.SIGCONT)
        time.sleep(0.1)  # until all wait for the others, who are away
        self.leader.kill(signal.SIGSTOP)
        self.addCleanup(self.leader.kill, signal.SIGCONT)
        for n in others:
            n.start(wait=False)
        wait_for("the others to write", lambda: self.writes(others[0], "INSERT INTO t VALUES (7)"), 30)
        self.leader.kill(signal.SIGCONT)
        with self.assertRaises(SqlError) as e:
            a.receive(30)
        self.assertEqual(e.exception.primary, 19)  # SQLITE_CONSTRAINT
        b.receive(30)
        c.receive(30)
        lost = [client.one("SELECT busy FROM flotilla_client") for client in (a, c)]
        self.assertGreater(sum(lost), 0, "both were committed, or never begun")
        for n in self.cluster:
            self.assertEqual(self.plain(n).one("SELECT group_concat(n) FROM t WHERE n > 0"), "7,8")

    def test_they_are_finished_without_their_daemon(self):
        """It is killed while they wait for a majority: the first of them has all committed."""
        node, other = self.cluster.followers()
        clients = self.writers(4, node)
        insert = "INSERT INTO t SELECT max(n) + 1 FROM t"
        for c in clients:
            c.send("repeat", "main", insert, 1 << 30)
        time.sleep(0.1)
        for n in (self.leader, other):
            n.kill(signal.SIGSTOP)
            self.addCleanup(n.kill, signal.SIGCONT)
        time.sleep(0.05)  # for each to have left something
        node.kill()
        for n in (self.leader, other):
            n.kill(signal.SIGCONT)
        for c in clients:
            c.kill(signal.SIGUSR1)  # a count that outlasts the kill on a fast machine takes guests minutes on a busy one
        done = sum(c.receive(60) for c in clients)
        for c in clients:
            c.send("repeat", "main", insert, 20)
        done += sum(c.receive(60) for c in clients)
        node.start()
        self.cluster.wait_converged(self.database)
        for n in self.cluster:
            self.assertEqual(self.plain(n).one("SELECT max(n) FROM t"), done)

    def test_a_member_that_was_never_met_turns_nothing_off(self):
        """A node restarts while another is away. Its commits still share entries of the log."""
        node, away = self.cluster.followers()
        away.kill()
        node.kill()
        node.start()
        self.cluster.make_lead(node)
        clients = self.writers(6, node)
        before = node.http("/status")[1]["last_index"]
        for c in clients:
            c.send("repeat", "main", "INSERT INTO t SELECT max(n) + 1 FROM t", 50)
        for c in clients:
            c.receive(60)
        self.assertEqual(clients[0].one("SELECT max(n) FROM t"), 300)
        self.assertLess(node.http("/status")[1]["last_index"] - before, 300)

    def writes(self, node, sql):
        try:
            self.client(node, timeout=1.0).sql(sql)
            return True
        except SqlError:
            return False

    def at_once(self, clients, work):
        """work(client, number) in a thread each; all have to end without an error."""
        errors = []

        def run(c, i):
            try:
                work(c, i)
            except Exception as e:
                errors.append(e)

        threads = [threading.Thread(target=run, args=(c, i), daemon=True)
                   for i, c in enumerate(clients)]
        for t in threads:
            t.start()
        wait_for("all clients to finish", lambda: not any(t.is_alive() for t in threads), 120)
        self.assertEqual(errors, [])

    def test_they_come_one_after_the_other_on_all_nodes(self):
        """Each reads what the one before has written: nothing is counted twice or not,
        explicit transactions in between included."""
        def count(c, i):
            for _ in range(40):
                if i % 4 == 0:
                    c.sql("BEGIN IMMEDIATE")
                c.sql("UPDATE counter SET n = n + 1")
                if i % 4 == 0:
                    c.sql("COMMIT")

        self.client(self.leader).sql("CREATE TABLE counter(n)")
        self.client(self.leader).sql("INSERT INTO counter VALUES (0)")
        clients = [c for n in self.cluster for c in self.writers(3, n)]
        self.at_once(clients, count)
        for n in self.cluster:
            self.assertEqual(self.plain(n).one("SELECT n FROM counter"), 40 * len(clients))
        self.cluster.assert_same_bytes(self, self.database)

    def test_a_stopped_client_costs_the_others_no_answer(self):
        """It has the lock, in the middle of its statement. Who wrote before it is told that
        this is committed; who waits for the lock is told that it is busy."""
        def write(c, i):
            if c is stuck:
                wait_for("the others to write", lambda: min(done[1:]) > 0, 20)
                c.send("stop_with_lock", "main", "INSERT INTO t VALUES (NULL)")
                wait_for("it to stop", lambda: harness.process_state(c.process.pid) == "T", 20)
                wait_for("the status to name it", lambda: self.lock_pid() == c.process.pid)
                return
            while True:
                try:
                    c.sql("INSERT INTO t VALUES (?)", 1000000 * i + done[i])
                except SqlError as e:
                    self.assertEqual(e.primary, harness.BUSY, str(e))
                    return
                done[i] += 1

        done = [0] * 6
        stuck, = self.writers(1)
        self.at_once([stuck, *(self.client(self.leader, timeout=1.0) for _ in range(5))], write)
        stuck.kill()
        self.writers(1)
        self.assertEqual(self.plain(self.leader).one("SELECT count(*) FROM t"), 1 + sum(done))

    def lock_pid(self):
        for db in self.leader.http("/status")[1]["databases"]:
            if db["name"] == self.database:
                return db["lock_pid"]

    def test_one_that_is_late_keeps_its_turn(self):
        """The lock comes while the machine is busy with others: whoever asked later is later."""
        holder = self.writers(1)[0]
        late, later = (self.writers(1, n)[0] for n in self.cluster.followers())
        holder.sql("BEGIN IMMEDIATE")
        for i, c in enumerate((late, later)):
            c.send("sql", "main", "INSERT INTO t VALUES (?)", (i + 1,))
            wait_for(f"{i + 1} in the queue", lambda n=i + 1: self.lock_waiters() == n)
        late.kill(signal.SIGSTOP)
        holder.sql("COMMIT")
        time.sleep(0.1)  # so late it is
        late.kill(signal.SIGCONT)
        late.receive(30)
        later.receive(30)
        self.assertEqual(holder.sql("SELECT n FROM t WHERE n > 0 ORDER BY rowid"), [(1,), (2,)])

    def lock_waiters(self):
        return next(db["lock_waiters"] for db in self.leader.http("/status")[1]["databases"]
                    if db["name"] == self.database)

    def test_one_that_gets_no_turn_is_told_why(self):
        a, b = self.writers(2)
        b.sql("PRAGMA busy_timeout = 200")
        a.send("sql", "main", LONG.format(10 ** 9), ())
        time.sleep(0.1)
        with self.assertRaises(SqlError) as e:
            b.sql("INSERT INTO t VALUES (1)")
        self.assertEqual(e.exception.primary, harness.BUSY)
        self.assertRegex(b.one("SELECT last_error FROM flotilla_client"), r"holds the write lock|others were writing")
        a.kill()

    def test_one_that_is_too_large_takes_nobody_along(self):
        large, *others = self.writers(4)
        for c in others:
            c.send("repeat", "main", "UPDATE t SET n = n WHERE n = 0", 300)
        with self.assertRaises(SqlError) as e:
            large.sql("INSERT INTO t VALUES (randomblob(5000000))")
        self.assertEqual(e.exception.primary, 18)  # SQLITE_TOOBIG
        for c in others:
            c.receive(60)

    def test_killed_clients(self):
        """What one had begun is written over by the next; what he had left is there, or
        not. Nobody else is told anything but the truth."""
        ledger, end = load.Ledger(), time.monotonic() + 4
        load.make_tables(self.client(self.leader, database="app"))
        self.cluster.wait_converged("app")
        clients = [load.LoadClient(self.leader, ledger, end) for _ in range(6)]
        for c in clients:
            c.start()
        for i in range(60):
            time.sleep(0.05)  # not a wait: this is when they die
            clients[i * 5 % 6].kill()
        for c in clients:
            c.join(60)
        self.assertEqual([c.error for c in clients if c.error], [])
        self.assertEqual(ledger.codes, {})
        self.cluster.wait_converged("app")
        load.assert_kept(self, self.cluster, ledger)


class TestUnknownOutcome(harness.ClusterTest):
    env = {"FLOTILLA_COMMIT_TIMEOUT": "500"}  # the daemon gives up before its clients do

    @suite.alone  # the second commit has only those 500 ms, too
    def test_it_costs_the_next_one_nothing(self):
        """What was written behind it is written again, at once."""
        leader, others = self.cluster.leader(), self.cluster.followers()
        first, second = clients = [self.client(leader, timeout=20.0) for _ in range(2)]
        first.sql("CREATE TABLE t(n)")
        for c in clients * 2:  # the first write of a connection does not share the lock
            c.sql("INSERT INTO t VALUES (0)")
        time.sleep(0.2)  # that it was wanted is forgotten
        begin_insert(first, 1)
        for n in others:
            n.kill(signal.SIGSTOP)
            self.addCleanup(n.kill, signal.SIGCONT)
        before = leader.http("/status")[1]["last_index"]
        first.kill(signal.SIGCONT)
        harness.wait_for("the first to be in the log", lambda: leader.http("/status")[1]["last_index"] > before)
        second.send("sql", "main", "INSERT INTO t VALUES (2)", ())
        self.assert_sql_fails([harness.UNKNOWN], lambda: first.receive(30))
        for n in others:
            n.kill(signal.SIGCONT)
        second.receive(5)
        self.assertEqual(second.one("SELECT group_concat(n) FROM t WHERE n > 0"), "1,2")


if __name__ == "__main__":
    harness.main()
