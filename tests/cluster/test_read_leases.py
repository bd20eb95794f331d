#!/usr/bin/python3
"""By default a read sees every COMMIT that has returned, on any node; what that costs, and who waits for whom."""
import contextlib
import itertools
import os
import signal
import sqlite3
import statistics
import subprocess
import time

import harness
import suite
from distant import DistantTest, has_read_lease
from harness import Timed, wait_for

INSERT, COUNT = "INSERT INTO t VALUES (1)", "SELECT count(*) FROM t"
LOCKED, CANTOPEN = 6, 14
TWO_THREADS = """
import sqlite3, sys, threading
extension, main, other, elsewhere = sys.argv[1:]
loader = sqlite3.connect(":memory:")
loader.enable_load_extension(True)
loader.load_extension(extension)
writer, neighbour = (
    sqlite3.connect(f"file:{main}?cache=shared", uri=True, isolation_level=None, check_same_thread=False) for _ in "ab")
reader, is_over, stale = sqlite3.connect(elsewhere), threading.Event(), 0
writer.execute("ATTACH ? AS other", (other,))
def disturb():
    n = 0
    while not is_over.is_set():
        neighbour.execute(f"SELECT {(n := n + 1)}")
thread = threading.Thread(target=disturb)
thread.start()
for n in range(1, 41):
    writer.executescript("BEGIN IMMEDIATE; INSERT INTO t VALUES (1); COMMIT")
    stale += reader.execute("SELECT count(*) FROM t").fetchall() != [(n,)]
is_over.set()
thread.join()
print(stale)
"""


class LeaseTest(DistantTest):

    def read_steadily(self, *nodes):
        readers = [self.client(node) for node in nodes]
        for reader in readers:
            reader.send("read_loop", "main", COUNT, 10)
        wait_for("leases", lambda: all(has_read_lease(self.cluster[node]) for node in nodes), 30)
        return readers

    def stop_reading(self, readers):
        for reader in readers:
            reader.process.send_signal(signal.SIGUSR1)
            self.assertEqual(reader.receive()[1], [])

    def opened(self, node, options, database=None, **more):
        client = harness.Client(f"file:{self.cluster[node].db(database or self.database)}?{options}", uri=True, **more)
        self.clients.append(client)
        return client

    def assert_sees_each(self, writer, reader, statements=(INSERT,), times=3):
        for _ in range(times):
            before = reader.one(COUNT)
            writer.call("how_long", "main", list(statements), limit=60)
            self.assertEqual(reader.one(COUNT), before + 1, statements)

    def write_times(self, node, times):
        client = self.client(node)
        return [client.call("how_long", "main", [INSERT]) for _ in range(times)]


@suite.no_waiting
class TestFresh(LeaseTest):
    """The leader learns of a follower's commit half a round trip after that follower."""

    def test_from_any_node_to_any_other(self):
        for a, b in itertools.permutations((1, 2, 3), 2):
            writer, reader = self.client(a), self.client(b)
            self.assert_sees_each(writer, reader, times=2)
            self.assert_sees_each(writer, reader, ["BEGIN", INSERT, "COMMIT"], 2)

    def test_any_kind_of_connection(self):
        writer = self.client(2)
        for options in "mode=ro", "cache=shared", "flotilla_reserve=always":
            self.assert_sees_each(writer, self.opened(1, options))
        self.assert_sees_each(self.opened(2, "cache=shared"), self.client(1))
        self.assert_sees_each(self.opened(2, "flotilla_pipeline=on"), self.client(1),
                              ["BEGIN IMMEDIATE", INSERT, "COMMIT"])

    def test_the_uri_counts_also_if_the_extension_is_loaded_later(self):
        def level_of(option):
            client = self.opened(1, f"flotilla_read={option}", extension=False)
            client.call("load", "main", str(harness.EXTENSION))
            return client.one("PRAGMA flotilla_read")
        self.assertEqual([level_of(level) for level in ("local", "linearizable")], ["local", "linearizable"])
        self.assertRaisesRegex(harness.SqlError, "wrong value", level_of, "fast")

    def test_a_large_transaction(self):
        self.assert_sees_each(self.client(2), self.client(1), ["INSERT INTO t VALUES (randomblob(6000000))"], 2)

    def test_both_parts_of_a_joint_commit(self):
        writer, other = self.client(2), f"{self.database}_other"
        self.client(2, other).sql("CREATE TABLE t(n)")
        writer.sql("ATTACH ? AS other", str(self.cluster[2].db(other)))
        for database in self.database, other:
            self.assert_sees_each(writer, self.client(1, database),
                                  ["BEGIN", INSERT, "INSERT INTO other.t VALUES (1)", "COMMIT"])

    def test_a_shared_cache_that_another_thread_uses_during_the_commit(self):
        other = self.cluster[2].db(f"{self.database}_other")
        self.client(2, other.stem).sql("CREATE TABLE u(n)")
        files = self.cluster[2].db(self.database), other, self.cluster[1].db(self.database)
        done = subprocess.run([harness.PYTHON, "-c", TWO_THREADS, harness.EXTENSION, *files],
                              capture_output=True, text=True, timeout=120,
                              env=harness.child_environment(sanitized_extension=True))
        self.assertEqual((done.stdout, done.stderr), ("0\n", ""))

    def test_a_file_that_was_put_in_its_place_is_not_read_instead(self):
        name = f"{self.database}_seeded"
        self.cluster[3].kill()
        self.client(2, name).sql("CREATE TABLE t AS SELECT 1")
        with contextlib.closing(sqlite3.connect(self.cluster[3].db(name))) as seed:
            seed.execute("CREATE TABLE t(n)")
        for options in "mode=ro", "mode=rw":
            self.assert_sql_fails([LOCKED], lambda o=options: self.opened(3, o, name, timeout=0.3).sql(COUNT))
        self.cluster[3].db(name).unlink()
        self.revive()

    def test_a_write_that_reads_another_database(self):
        writer, copier = self.client(2), self.client(1, f"{self.database}_copy")
        copier.sql("CREATE TABLE counts(n)")
        copier.sql("ATTACH ? AS source", str(self.cluster[1].db(self.database)))
        for n in range(1, 4):
            writer.sql(INSERT)
            self.assertEqual(copier.one("INSERT INTO counts SELECT count(*) FROM source.t RETURNING n"), n)

    def test_a_new_table_and_a_new_database(self):
        writer, reader = self.client(2), self.client(1)
        for n in range(3):
            reader.sql(COUNT)
            writer.sql(f"CREATE TABLE t{n}(v)")
            self.assertEqual(reader.sql(f"SELECT * FROM t{n}"), [])
            self.client(2, f"{self.database}_{n}").sql("CREATE TABLE t AS SELECT 1")
            self.assertEqual(self.opened(1, "mode=ro", f"{self.database}_{n}").one(COUNT), 1)

    def test_a_database_that_was_dropped_and_made_again(self):
        reader, name = self.client(1, f"{self.database}_again"), f"{self.database}_again"
        reader.sql("CREATE TABLE t(n)")
        reader.sql(COUNT)
        self.client(2).sql("SELECT flotilla_drop(?)", name)
        self.assert_sql_fails([CANTOPEN], lambda: reader.sql(COUNT))

    def test_while_the_daemon_is_down_even_beside_an_open_write(self):
        writer, readers = self.client(2), [self.client(3), self.opened(3, "mode=ro")]
        readers[0].sql(COUNT)
        self.cluster[3].kill()
        for reader in readers:
            self.assert_sees_each(writer, reader)
        self.assert_sees_each(self.client(3), self.client(1))
        guest = self.client(3)
        guest.call("how_long", "main", ["BEGIN", INSERT])
        self.assertEqual(readers[0].one(COUNT), 9)
        self.cluster[3].start(wait=False)
        wait_for("the daemon", lambda: "replayed" in self.cluster[3].log().rsplit("started", 1)[-1])
        self.assertEqual(readers[0].one(COUNT), 9)
        guest.sql("COMMIT")
        self.revive()

    def test_a_replica_that_a_stopped_writer_blocks_makes_its_readers_wait(self):
        reader, stopped = self.client(3, timeout=0.5), self.client(3)
        reader.sql(COUNT)
        stopped.sql("BEGIN IMMEDIATE")
        self.client(1, timeout=30).sql(INSERT)
        self.assertIn("a transaction on this node", str(self.assert_sql_fails([LOCKED], lambda: reader.sql(COUNT))))
        stopped.sql("ROLLBACK")
        self.assertEqual(self.client(3).one(COUNT), 1)


@suite.no_waiting
class TestCutOff(LeaseTest):

    def cut_off(self, node=3):
        self.proxy.cut([node], {1, 2, 3} - {node})
        self.client(1 if node != 1 else 2, timeout=30).sql(INSERT)

    def test_it_refuses_and_says_why_and_what_to_do(self):
        reader = self.client(3, timeout=0.4)
        reader.sql(COUNT)
        self.cut_off()
        for client in reader, self.client(3, timeout=0.4):
            with Timed() as t:
                error = str(self.assert_sql_fails([LOCKED], lambda c=client: c.sql(COUNT)))
            self.assertGreaterEqual(t.seconds, 0.39)
            self.assertRegex(error, "no majority.*flotilla_read=local")
            self.assertEqual(client.one("PRAGMA flotilla_read"), "fresh")
        self.assertEqual(self.client(3).one("SELECT node_id FROM flotilla_status"), 3)
        reader.sql("PRAGMA flotilla_read=local")
        for client in reader, self.opened(3, "flotilla_read=local"), self.plain(3):
            self.assertEqual(client.one(COUNT), 0)

    def test_so_do_an_attached_database_and_vacuum_into(self):
        self.client(3, f"{self.database}_main").sql("CREATE TABLE u(n)")
        copier, copy = self.client(3, timeout=0.3), str(self.cluster.base / "vacuumed")
        copier.sql(COUNT)
        self.cut_off()
        reader = self.client(3, f"{self.database}_main", timeout=0.3, read="local")
        reader.sql("ATTACH ? AS a", str(self.cluster[3].db(self.database)))
        self.assertIn("PRAGMA a.flotilla_read=local", str(self.assert_sql_fails([LOCKED], lambda: reader.sql(COUNT))))
        reader.sql("PRAGMA a.flotilla_read=local")
        self.assertEqual(reader.one(COUNT), 0)
        self.assertRaisesRegex(harness.SqlError, "flotilla_read=local", copier.sql, "VACUUM INTO ?", copy)

    def test_a_leader_that_does_not_know_of_its_successor(self):
        reader = self.client(1, timeout=0.4)
        reader.sql(COUNT)
        self.cut_off(1)
        self.assert_sql_fails([LOCKED], lambda: reader.sql(COUNT))

    def test_a_backup_is_refused_even_as_the_first_read(self):
        def backup_errors(command):
            return subprocess.run(command, capture_output=True, text=True, timeout=30,
                                  env=harness.child_environment(sanitized_extension=True)).stderr
        self.cut_off()
        self.client(1, f"{self.database}_new").sql("CREATE TABLE t(n)")
        backup = f".backup {self.cluster[3].dir.parent / 'backup'}"
        for name in self.database, f"{self.database}_new":
            shell = ["sqlite3", "-cmd", f".load {harness.EXTENSION}", "-cmd", ".timeout 300", self.cluster[3].db(name)]
            self.assertIn("locked", backup_errors([*shell, backup]))
            self.assertEqual(backup_errors([*shell, "PRAGMA flotilla_read=local", backup]), "")
            self.assertEqual(self.client(3, name).one("SELECT node_id FROM flotilla_status"), 3)

    def test_the_setting_is_the_default_of_every_connection(self):
        def set_level(level):
            done = self.cluster.cli("config", "set", "read", level, "--dir", str(self.cluster[1].dir))
            self.assertEqual(done.returncode, 0, done.stderr)
            wait_for("the setting", lambda: self.client(3).one("PRAGMA flotilla_read") == level)
        set_level("local")
        self.cut_off()
        self.assertEqual(self.client(3).one(COUNT), 0)
        self.assert_sql_fails([LOCKED], lambda: self.opened(3, "flotilla_read=fresh", timeout=0.3).sql(COUNT))
        self.proxy.command("heal")
        self.cluster.wait_healthy()
        set_level("fresh")


@suite.no_waiting
class TestElection(LeaseTest):
    env = {}  # a read waits 5 s, and an election with a timeout of 2 s can take longer

    def test_restarts_and_a_change_of_leader_fail_no_read(self):
        readers = self.read_steadily(1, 2, 3)
        for node, how in (2, signal.SIGKILL), (3, signal.SIGTERM), (1, signal.SIGKILL):
            self.cluster[node].kill(how)
            self.assert_sees_each(self.client(node % 3 + 1), self.client(node), times=1)
            self.cluster[node].start()
        self.stop_reading(readers)


@suite.alone
@suite.no_waiting
class TestCosts(LeaseTest):

    def assert_trips(self, seconds, trips, what):
        """Half a round trip is for the processors and disks."""
        suite.assert_deadline(seconds, (trips + 0.5) * self.trip_ms / 1000, what)

    def test_a_steady_reader_talks_to_nobody(self):
        first, = self.read_steadily(2)
        reader = self.client(2)
        reader.send("read_loop", "main", COUNT, 10)
        self.stop_reading([first])
        time.sleep(3)  # longer than a lease lingers
        self.stop_reading([reader])
        if suite.JUDGES_TIME:
            self.assertEqual(reader.one("SELECT connected FROM flotilla_client"), 0)
        wait_for("the lease to end", lambda: not has_read_lease(self.cluster[2]))

    def test_a_writer_is_no_reader(self):
        writer = self.client(2)
        writer.sql(INSERT)
        wait_for("the leases to end", lambda: not writer.call("transactions", "main", [
            INSERT, "BEGIN", INSERT, "COMMIT", "BEGIN IMMEDIATE", COUNT, "COMMIT"], 1)
            and not any(map(has_read_lease, self.cluster)))

    def test_a_commit_takes_one_round_trip_on_the_leader_and_two_on_a_follower(self):
        readers = self.read_steadily(1, 2, 3)
        for node, trips in (1, 1), (2, 2):
            self.assert_trips(statistics.median(self.write_times(node, 25)), trips, f"a commit on node {node}")
        self.stop_reading(readers)

    def assert_one_delay(self):
        times = sorted(self.write_times(1, 20))
        suite.assert_deadline(times[-1], 1, "the commit that waits for it")
        self.assert_trips(times[-3], 1, "the others")

    def test_a_daemon_that_hangs_delays_writers_once(self):
        readers = self.read_steadily(3)
        os.kill(self.cluster[3].pid(), signal.SIGSTOP)
        self.assert_one_delay()
        self.revive()
        self.stop_reading(readers)

    def test_a_node_that_lags_delays_writers_once_and_gets_a_lease_again(self):
        readers = self.read_steadily(3)
        self.proxy.between("latency", [3], [1, 2], 300)
        self.assert_one_delay()
        self.assert_sees_each(self.client(1), self.client(3), times=1)
        self.proxy.command("heal")
        wait_for("a lease", lambda: has_read_lease(self.cluster[3]), 30)
        self.stop_reading(readers)


if __name__ == "__main__":
    harness.main()
