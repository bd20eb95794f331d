#!/usr/bin/python3
"""What a reader and a waiting writer may rely on, with leaders that die, hand over
or are paused, and with applications that are stuck."""
import signal
import time

import harness
import suite
from harness import wait_for

MAX_TRANSACTION_MS = 1000


class PromiseTest(harness.ClusterTest):
    env = {"FLOTILLA_MAX_TRANSACTION_MS": str(MAX_TRANSACTION_MS)}

    def database_of(self, node):
        documents = node.http("/status")[1]["databases"]
        return next(d for d in documents if d["name"] == self.database)

    def told_health(self):
        """Of the followers that are not healthy, as sync-status tells it."""
        return {f["id"]: f["health"] for f in self.cluster.sync_status()["followers"]
                if f["health"] != "healthy"}

    def linearizable(self, node):
        c = self.client(node, timeout=20.0)
        c.sql("PRAGMA flotilla_read = linearizable")
        return c


@suite.no_waiting
class TestLinearizableReads(PromiseTest):
    """On every node they see every write that was acknowledged before they began."""

    def write(self, node, number):
        """One acknowledged write; a refused one is tried again."""
        c = self.client(node, timeout=20.0)
        wait_for("a write", lambda: c.sql("INSERT INTO t VALUES (?) RETURNING 1", number), 20)
        return number

    def test_while_nodes_write_in_turn(self):
        self.client(1).sql("CREATE TABLE t(n)")
        self.cluster.wait_converged(self.database)
        readers = [self.linearizable(n) for n in self.cluster]
        writers = [self.client(n) for n in self.cluster]
        for number in range(1, 61):
            writers[number % 3].sql("INSERT INTO t VALUES (?)", number)
            for r in readers:
                self.assertEqual(r.one("SELECT max(n) FROM t"), number)

    def test_when_the_leader_was_killed(self):
        self.client(1).sql("CREATE TABLE t(n)")
        self.cluster.wait_converged(self.database)
        readers = {n.id: self.linearizable(n) for n in self.cluster}
        for number in range(1, 4):
            leader = self.cluster.leader()
            others = [n for n in self.cluster if n is not leader]
            self.write(leader, number * 10)
            leader.kill(signal.SIGKILL)
            for n in others:
                self.assertEqual(readers[n.id].one("SELECT max(n) FROM t", limit=40), number * 10)
            self.write(others[0], number * 10 + 1)
            leader.start(wait=False)  # and read there at once
            for n in self.cluster:
                self.assertEqual(self.read_patiently(readers[n.id]), number * 10 + 1)
            self.cluster.wait_healthy()

    def read_patiently(self, reader):
        """A read that cannot be confirmed may fail; it may not be wrong."""
        return wait_for("a confirmed read", lambda: reader.one("SELECT max(n) FROM t", limit=40), 20)

    def test_on_a_leader_that_was_paused_while_another_was_elected(self):
        """It still takes itself for the leader when it wakes."""
        self.client(1).sql("CREATE TABLE t(n)")
        self.cluster.wait_converged(self.database)
        stale, waits = 0, []
        for number in range(1, 6):
            old = self.cluster.leader()
            local, reader = self.client(old, read="local"), self.linearizable(old)
            other = next(n for n in self.cluster if n is not old)
            old.kill(signal.SIGSTOP)
            self.write(other, number)
            # What is injected: here, a local read does not know of it.
            stale += local.one("SELECT max(n) FROM t") != number
            reader.send("sql", "main", "SELECT max(n) FROM t", ())
            time.sleep(0.05 * (number % 2))  # asked before it wakes, or as it does
            old.kill(signal.SIGCONT)
            with harness.Timed() as t:
                try:
                    found = reader.receive(40)[0][0]
                except harness.SqlError:
                    found = self.read_patiently(reader)
            waits.append(t.seconds)
            self.assertEqual(found, number)
            self.cluster.wait_healthy()
        harness.figure(f"a paused leader was behind {stale} of 5 times; a linearizable read there "
                       f"took at most {max(waits) * 1000:.0f} ms from when it woke")
        self.assertEqual(stale, 5, "the fault was not injected each time")


@suite.no_waiting
class TestWait(PromiseTest):

    def test_flotilla_wait_makes_each_node_read_what_any_node_wrote(self):
        clients = [self.client(n) for n in self.cluster]
        clients[0].sql("CREATE TABLE t(n)")
        created = int(clients[0].one("SELECT flotilla_last_commit()").split(":")[0])
        for c in clients:       # a statement is prepared from what its node has
            self.assertEqual(c.one("SELECT flotilla_wait(?)", created), 1)
        for number in range(1, 61):
            writer = clients[number % 3]
            writer.sql("INSERT INTO t VALUES (?)", number)
            txid = int(writer.one("SELECT flotilla_last_commit()").split(":")[0])
            for c in clients:
                self.assertEqual(c.one("SELECT flotilla_wait(?)", txid), 1)
                self.assertEqual(c.one("SELECT max(n) FROM t"), number)

    def test_flotilla_wait_of_what_is_not_there_yet_ends_with_it_or_with_its_time(self):
        writer, waiter = self.client(1), self.client(2)
        writer.sql("CREATE TABLE t(n)")
        txid = int(writer.one("SELECT flotilla_last_commit()").split(":")[0])
        self.assertEqual(waiter.one("SELECT flotilla_wait(?)", txid), 1)
        with harness.Timed() as t:
            self.assertEqual(waiter.one("SELECT flotilla_wait(?, 300)", txid + 1), 0)
        self.assertGreater(t.seconds, 0.25)
        waiter.send("sql", "main", "SELECT flotilla_wait(?)", (txid + 1,))
        self.assertTrue(waiter.waiting(0.2))
        writer.sql("INSERT INTO t VALUES (1)")
        self.assertEqual(waiter.receive(), [(1,)])
        self.assertEqual(waiter.one("SELECT n FROM t"), 1)


@suite.no_waiting
class TestCommitted(PromiseTest):
    env = {**PromiseTest.env, **harness.PATIENT}

    def test_what_is_said_to_be_committed_can_be_read(self):
        """The cluster knows it before this node's replica, which somebody holds up."""
        self.client(1).sql("CREATE TABLE t(n)")
        self.cluster.wait_converged(self.database)
        home = self.cluster.followers()[0]
        other = self.client(next(n for n in self.cluster if n is not home), timeout=20.0)
        reader, holder = self.client(home), self.client(home)
        holder.sql("BEGIN IMMEDIATE")
        holder.kill(signal.SIGSTOP)
        other.sql("INSERT INTO t VALUES (1)")
        wait_for("its node to know of it", lambda: self.database_of(home)["health"] == "lagging")
        reader.send("sql", "main", "SELECT flotilla_committed(?)",
                    (other.one("SELECT flotilla_last_commit()"),))
        self.assertTrue(reader.waiting(0.3))
        holder.kill(signal.SIGCONT)
        holder.sql("ROLLBACK")
        self.assertEqual(reader.receive(20), [(1,)])
        self.assertEqual(reader.one("SELECT count(*) FROM t"), 1)


class TestStuckApplications(PromiseTest):
    env = {**PromiseTest.env, **harness.PATIENT}

    def writers(self, nodes):
        clients = [self.client(n, timeout=20.0) for n in nodes]
        for n, c in zip(nodes, clients):
            c.send("write_loop", "main", f"INSERT INTO t VALUES ({n.id}, ?)", 1 << 20)
        return clients

    def stop(self, writers):
        for w in writers:
            w.kill(signal.SIGUSR1)
        done = [w.receive(60) for w in writers]
        self.assertEqual([d for one in done for d in one if d[1] != "ok"], [])
        return [[ended - begun for _, _, begun, ended in one] for one in done]

    @suite.alone
    def test_one_in_a_write_transaction_delays_others_once_and_only_its_node_lags(self):
        """The node says who it is; when it goes on, all is as before."""
        self.client(1).sql("CREATE TABLE t(node, n)")
        self.cluster.wait_converged(self.database)
        home = self.cluster.followers()[0]
        others = [n for n in self.cluster if n is not home]
        holder = self.client(home)
        holder.sql("BEGIN IMMEDIATE")
        holder.sql("INSERT INTO t VALUES (0, 0)")
        holder.kill(signal.SIGSTOP)
        writers = self.writers(others)
        waiting = self.client(home, timeout=60.0)  # asks for the lock, too, and cannot use it
        waiting.send("sql", "main", "INSERT INTO t VALUES (0, 2)", ())
        reader = self.plain(others[0])
        wait_for("writes elsewhere", lambda: reader.one("SELECT count(*) FROM t") > 200, 120)
        status = wait_for("the node to name the stuck process", lambda: (
            (d := self.database_of(home))["stuck_pid"] and d))
        self.assertEqual(status["stuck_pid"], holder.process.pid)
        self.assertEqual(status["state"], "stuck")
        self.assertEqual(self.plain(home).one("SELECT count(*) FROM t"), 0)
        latencies = self.stop(writers)
        wait_for("sync-status to show that node lagging, and no other", lambda: (
            self.told_health() == {home.id: "lagging"}))
        holder.kill(signal.SIGCONT)
        self.assert_sql_fails([harness.BUSY_SNAPSHOT], lambda: holder.sql("COMMIT"))
        with harness.Timed() as t:
            wait_for("nobody to be stuck", lambda: self.database_of(home)["stuck_pid"] == 0)
            self.cluster.wait_converged(self.database)
        self.cluster.wait_healthy()
        longest = max(max(one) for one in latencies)
        harness.figure(f"an application stopped in a transaction, max-transaction-ms "
                       f"{MAX_TRANSACTION_MS}: the longest write elsewhere took {longest * 1000:.0f} ms; "
                       f"its node was level again {t.seconds:.2f} s after it went on")
        waiting.receive(60)
        suite.assert_deadline(longest, (MAX_TRANSACTION_MS / 1000 + 1) * harness.SLOWNESS)
        revoked = f"event=grant_revoked db={self.database} node={home.id} "
        self.assertEqual(sum(n.log().count(revoked) for n in self.cluster), 1)
        holder.sql("INSERT INTO t VALUES (0, 1)")
        self.cluster.assert_same_bytes(self, self.database)

    @suite.benchmark
    @suite.alone
    def test_a_reader_that_never_ends_keeps_its_own_nodes_wal_and_nothing_else(self):
        """Other readers of its node are fresh, other nodes start their WAL over,
        and so does its node when it ends."""
        w = self.client(1)
        w.sql("CREATE TABLE t(node, n)")
        self.cluster.wait_converged(self.database)
        home = self.cluster.followers()[0]
        others = [n for n in self.cluster if n is not home]
        endless = self.plain(home)
        endless.sql("BEGIN")
        self.assertEqual(endless.one("SELECT count(*) FROM t"), 0)
        writers = self.writers(others)
        w.sql("CREATE TABLE filler(id INTEGER PRIMARY KEY, b)")
        w.sql("INSERT INTO filler VALUES (1, NULL)")
        frames = {n.id: [] for n in self.cluster}

        def started_over():
            """Each of the others has had a shorter WAL than before."""
            w.sql("UPDATE filler SET b = randomblob(400000)", limit=60)
            for n in self.cluster:
                frames[n.id].append(self.database_of(n)["wal_frames"])
            return all(any(b < a for a, b in zip(f, f[1:]))
                       for f in (frames[n.id] for n in others))
        wait_for("the other nodes to start their WAL over", started_over, 120)
        latencies = self.stop(writers)
        self.cluster.wait_converged(self.database)
        self.assertEqual(frames[home.id], sorted(frames[home.id]))
        self.assertEqual(endless.one("SELECT count(*) FROM t"), 0)
        fresh = self.plain(home).one("SELECT count(*) FROM t")
        self.assertEqual(fresh, sum(len(one) for one in latencies))
        self.assertEqual(self.database_of(home)["stuck_pid"], 0)
        longest = max(max(one) for one in latencies)
        endless.sql("COMMIT")
        kept = self.database_of(home)["wal_frames"]

        def shorter():
            w.sql("UPDATE filler SET b = randomblob(400000)", limit=60)
            return self.database_of(home)["wal_frames"] < kept
        wait_for("its node to start its WAL over", shorter, 30)
        harness.figure(f"a reader that does not end: its node's WAL grew to {kept} frames, the longest "
                       f"write elsewhere took {longest * 1000:.0f} ms")
        # What a busy machine takes from all, each meets once; a reader in the way, again and again.
        slowest = sorted((s for one in latencies for s in one), reverse=True)
        suite.speed("slow writes beside an endless reader on another node", slowest[len(writers)], 1)
        self.cluster.assert_same_bytes(self, self.database)


@suite.no_waiting
class StuckForLong(PromiseTest):
    """While a client has a node's replica, raft's log cannot be compacted there. It
    is kept in memory: it must not grow with all that the others write."""

    def stick(self, *homes):
        """A stopped client of each of these nodes, and one of another that writes."""
        c = self.client(next(n for n in self.cluster if n not in homes), timeout=10.0)
        c.sql("CREATE TABLE t(n INTEGER PRIMARY KEY, b)")
        self.cluster.wait_converged(self.database)
        holders = [self.client(home, timeout=20.0) for home in homes]
        for holder in holders:
            holder.sql("BEGIN IMMEDIATE")
            holder.sql("INSERT INTO t VALUES (0, 0)")
            holder.kill(signal.SIGSTOP)
        return *holders, c

    def write(self, client, megabytes):
        for _ in range(2 * megabytes):
            client.sql("INSERT INTO t(b) VALUES (randomblob(500000))", limit=60)

    def write_in_step(self, client, megabytes, others):
        """Logs of 1 MB: the others' disks may be slow, and theirs must not be full."""
        def taken():
            return [n.http("/status")[1]["counters"]["snapshots"] for n in others]
        for _ in range(megabytes // 5):
            before = taken()
            self.write(client, 5)
            wait_for("the others to compact their logs",
                     lambda: all(a > b for a, b in zip(taken(), before)))

    def wake(self, holder):
        """It goes on, learns that its transaction is over, and lets its node go."""
        holder.kill(signal.SIGCONT)
        self.assert_sql_fails([harness.BUSY_SNAPSHOT], lambda: holder.sql("COMMIT"))

    def end(self, holder, rows):
        self.wake(holder)
        for node in self.cluster:
            self.wait_rows(node, rows, seconds=30)
        self.cluster.wait_healthy()
        self.cluster.assert_same_bytes(self, self.database)


class TestStuckForLong(StuckForLong):
    env = {**PromiseTest.env, **harness.PATIENT, "FLOTILLA_SNAPSHOT_BYTES": "1M",
           "FLOTILLA_MAX_TRANSACTION": "1M"}
    limit = 17 << 20     # LOG_FULL_SNAPSHOTS, and a transaction

    def test_its_nodes_log_ends_somewhere_and_nobody_else_notices(self):
        home = self.cluster.followers()[0]
        others = [n for n in self.cluster if n is not home]

        def full():
            return [n.log().count("event=log_full ") for n in others]
        before = full()
        holder, writer = self.stick(home)
        self.write_in_step(writer, 90, others)
        wait_for("its log to be full", lambda: "event=log_full " in home.log())
        size = sum(f.stat().st_size for f in (home.dir / "raft").iterdir())
        under_way = 32 * 500000         # what raft sends without an answer
        self.assertLess(size, self.limit + under_way + (24 << 20))  # and three segments
        self.assertEqual(full(), before)
        self.end(holder, 180)
        self.assertIn("event=log_full_over", home.log())
        harness.figure(f"90 MB written while a client was stopped: {size >> 20} MB of raft's log "
                       f"on its node (--snapshot-bytes 1M)")

    def test_a_leader_gives_leadership_away(self):
        home = self.cluster.leader()
        holder, writer = self.stick(home)
        others = [n for n in self.cluster if n is not home]
        self.write_in_step(writer, 20, others)
        wait_for("leadership to go away", lambda: self.cluster.leader() is not home, 15)
        self.assertIn('reason="log full here"', home.log())
        self.write_in_step(writer, 20, others)
        self.end(holder, 80)

    def test_a_leader_that_nobody_can_replace_refuses_writers(self):
        home = self.cluster.leader()
        away, drained = self.cluster.followers()
        holder, _ = self.stick(home)
        away.kill()
        drained.http("/_raft/lame-duck?grace_ms=0&duration_ms=0", "POST")
        writer = self.client(drained, timeout=10.0)
        before = home.rss_bytes()
        self.assert_sql_fails([harness.FULL], lambda: self.write(writer, 100))
        harness.figure(f"its memory grew by {(home.rss_bytes() - before) >> 20} MB")
        away.start()
        drained.http("/_raft/lame-duck?off", "POST")
        self.wake(holder)
        wait_for("writers to be welcome again", lambda: self.write(writer, 1) is None, 30)
        self.cluster.wait_healthy()

    def test_two_of_three_are_no_majority_until_one_goes_on(self):
        last = self.cluster.followers()[1]
        one, other, writer = self.stick(*[n for n in self.cluster if n is not last])
        refused = 0
        for _ in range(60):     # none of the two takes any more: no majority does
            try:
                self.write(writer, 1)
            except harness.SqlError as e:
                # Busy: the last one leads, and cannot begin its term.
                self.assertIn(e.code, (harness.FULL, harness.BUSY, harness.UNKNOWN), str(e))
                refused += 1
                break
        self.assertEqual(refused, 1, "two logs grew without end")
        one.kill(signal.SIGCONT)
        one.sql("ROLLBACK")     # its COMMIT would be busy: nobody leads
        wait_for("a majority with room", lambda: self.write(writer, 1) is None, 30)
        self.wake(other)
        self.cluster.wait_healthy()
        self.cluster.assert_same_bytes(self, self.database)


class TestStuckAndThenIdle(StuckForLong):
    env = {**PromiseTest.env, "FLOTILLA_SNAPSHOT_BYTES": "256M", "FLOTILLA_MAX_TRANSACTION": "1M"}

    def test_it_catches_up_though_nobody_writes_any_more(self):
        """From the leader's log, which has it all: no snapshot comes to its help."""
        home = self.cluster.followers()[0]
        home.kill(signal.SIGTERM)
        home.start(env={"FLOTILLA_SNAPSHOT_BYTES": "1M"})
        self.cluster.wait_healthy()
        holder, writer = self.stick(home)
        self.write(writer, 40)
        wait_for("its log to be full", lambda: "event=log_full " in home.log())
        self.end(holder, 80)


if __name__ == "__main__":
    harness.main()
