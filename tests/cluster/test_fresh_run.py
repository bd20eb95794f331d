#!/usr/bin/python3
"""Under `flotilla run`, in both ways, a read sees every COMMIT that has returned (doc/reference/programs.md)."""
import os
import shutil
import signal
import time
import unittest

import faultproxy
import harness
import suite
from running import BUNDLED, SHARED, STATIC, Programs

INSERT, COUNT = "INSERT INTO t VALUES (1)", "SELECT count(*) FROM t"
KINDS = SHARED, BUNDLED, STATIC
PROTOCOL = 15  # what SQLite makes of a read lock that it never gets
LAPSE = 2.5  # seconds after which a node without readers has no lease


class TestFresh(Programs, faultproxy.PartitionTest):
    """Node 3 hears of a commit long after it is decided, so a read there that does not take care is stale."""

    lag_ms = 60
    env = {"FLOTILLA_ELECTION": "2000"}

    def setUp(self):
        super().setUp()
        self.cluster.make_lead(self.cluster[1])
        self.client(1).sql("CREATE TABLE t(n)")
        self.cluster.wait_converged(self.database)
        self.proxy.command("latency", 1, 3, self.lag_ms)

    def assert_fresh(self, writer, reader, times=4):
        first = int(writer.one(COUNT))
        for n in range(first + 1, first + 1 + times):
            writer.do(INSERT)
            self.assertEqual(reader.one(COUNT), str(n))

    def test_after_a_quiet_time_and_with_the_lease(self):
        writer = self.program(1)
        for kind in KINDS:
            reader = self.program(3, kind)
            reader.do(COUNT)
            time.sleep(LAPSE)
            self.assert_fresh(writer, reader)
            self.assertEqual(reader.stderr(), "")

    def test_every_kind_of_writer_waits_for_all_its_databases(self):
        other = f"{self.database}-other"
        self.client(1, other).sql("CREATE TABLE t(n)")
        readers = self.program(3), self.program(3, database=other)
        for i, kind in enumerate(KINDS):
            writer = self.program(1, kind)
            writer.do(f"ATTACH '{self.cluster[1].db(other)}' AS other")
            for n in range(3 * i + 1, 3 * i + 4):
                writer.do(f"BEGIN; {INSERT}; INSERT INTO other.t VALUES (1); COMMIT")
                self.assertEqual([reader.one(COUNT) for reader in reversed(readers)], [str(n)] * 2)

    def test_a_database_that_was_empty(self):
        for kind in KINDS:
            name = f"{self.database}-{kind.name}"
            reader, writer = self.program(3, kind, database=name), self.program(1, kind, database=name)
            reader.do("SELECT * FROM sqlite_schema")
            time.sleep(LAPSE)
            writer.do(f"BEGIN; CREATE TABLE t(n); {INSERT}; COMMIT")
            self.assertEqual(reader.one(COUNT), "1")

    def test_a_descriptor_that_is_reused_for_a_replica_without_a_lease(self):
        writer = self.client(1)
        for n, kind in enumerate((BUNDLED, STATIC), 1):
            reader = self.program(1, kind)
            time.sleep(LAPSE)
            reader.do(f".repeat 1 0.3 {COUNT}")
            writer.sql(INSERT)
            reader.do(f".open {self.cluster[3].db(self.database)}")
            self.assertEqual(reader.one(COUNT), str(n))

    def test_a_connection_that_shares_the_lock_of_an_old_transaction(self):
        writer = self.program(1)
        for kind in BUNDLED, STATIC:
            reader = self.program(3, kind)
            reader.do(f"BEGIN; {COUNT}")
            reader.do(".switch")
            reader.open(self.cluster[3].db(self.database)).do(COUNT)
            time.sleep(LAPSE)
            self.assert_fresh(writer, reader, 1)
            reader.close()

    @unittest.skipUnless(os.geteuid() == 0, "changes its user")
    def test_a_user_who_may_only_read(self):
        base, node, writer = self.cluster.base, self.cluster[3], self.program(1)
        for file in harness.CLI, harness.EXTENSION, BUNDLED, STATIC:
            (base / file.parent.name).mkdir(exist_ok=True)
            shutil.copy(file, base / file.parent.name)
        (base / "cli/run").mkdir(exist_ok=True)
        shutil.copy(harness.RUN_LIBRARY, base / "cli/run")
        for file in base, self.cluster.dir, node.dir:
            file.chmod(0o755)
        node.db(self.database).chmod(0o640)
        index = node.db(self.database).with_suffix(".db-shm")
        harness.wait_for("the other files to follow", lambda: index.stat().st_mode & 0o777 == 0o640)
        run = ["setpriv", "--reuid=61002", "--regid=0", "--clear-groups", base / "cli/flotilla", "run", "--quiet", "--"]
        for kind in BUNDLED, STATIC:
            reader = self.start(base / "cluster" / kind.name, before=run).open(node.db(self.database))
            self.assert_fresh(writer, reader)
            self.assertEqual(reader.stderr(), "")

    def test_a_thread_that_waits_for_a_read_does_not_keep_another_from_unlocking(self):
        """Without the file that shows the lease, every read is confirmed."""
        page = self.cluster[2].dir / "flotilla.id.reads"
        page.rename(page.with_suffix(".away"))
        self.addCleanup(page.with_suffix(".away").rename, page)
        p = self.program(2, STATIC, timeout_ms=30000)
        p.do(".pause 1")
        p.send(f".repeat 2 2 {INSERT}")
        p.repeated()
        self.assertEqual(p.stderr(), "")

    def test_steady_reads_take_no_round_trips(self):
        for kind in KINDS:
            reader = self.program(3, kind)
            reader.send(f".repeat 3 1.5 {COUNT}")
            self.assertGreater(min(done for done, _, _ in reader.repeated()), 10 * 1500 / self.lag_ms)

    def test_a_preloaded_reader_does_not_stop_for_the_supervisor(self):
        def switches():
            with open(f"/proc/{pid}/status", encoding="ascii") as status:
                return int(status.read().split("\nvoluntary_ctxt_switches:")[1].split()[0])
        reader = self.program(3, BUNDLED)
        pid = reader.pid()
        reader.do(f".repeat 1 0.5 {COUNT}")
        before = switches()
        reader.send(f".repeat 1 1 {COUNT}")
        ((done, _, _),) = reader.repeated()
        self.assertLess(switches() - before, done / 100)


class TestFaults(Programs, faultproxy.PartitionTest):

    def readers(self, node, kinds=KINDS):
        self.make_table()
        readers = [self.program(node, kind) for kind in kinds]
        for reader in readers:
            reader.do(COUNT)
        return readers

    def cut_off_node_3(self):
        self.cluster.make_lead(self.cluster[1])
        self.proxy.cut([3], [1, 2])
        self.client(1).sql(INSERT)

    @suite.benchmark
    def test_without_a_majority_a_read_fails_and_the_way_out_is_said_once(self):
        readers = self.readers(3, (BUNDLED, STATIC))
        self.cut_off_node_3()
        begun = time.monotonic()
        for reader in readers:
            reader.send(COUNT)
        for reader in readers:
            self.assert_sql_fails([PROTOCOL], reader.receive)
            self.assertEqual(reader.stderr().count("read = local"), 1, reader.stderr())
        suite.speed("a refusal under seccomp", time.monotonic() - begun, 22)  # SQLite itself sleeps for 10 s
        self.proxy.command("heal")
        self.assertEqual([reader.one(COUNT) for reader in readers], ["1", "1"])

    def test_restarts_and_elections_fail_no_read(self):
        readers = self.readers(3)
        self.cluster.make_lead(self.cluster[1])
        writer = self.program(2, SHARED)
        for program in readers:
            program.send(f".repeat 2 6 {COUNT}")
        writer.send(f".repeat 1 6 {INSERT}")
        for node, how in (3, signal.SIGKILL), (1, signal.SIGKILL):
            time.sleep(0.5)
            self.cluster[node].kill(how)
            time.sleep(1.5)
            self.cluster[node].start()
        for program in *readers, writer:
            program.repeated()
        self.assertEqual([reader.stderr() for reader in readers], [""] * 3)

    @suite.benchmark
    def test_reads_go_on_without_the_daemon_while_others_write(self):
        readers = self.readers(3, (BUNDLED, STATIC))
        self.cluster.make_lead(self.cluster[1])
        self.cluster[3].kill()
        writer = self.program(1, SHARED)
        writer.send(f".repeat 1 3 {INSERT}")
        for reader in readers:
            reader.send(f".repeat 3 1.5 {COUNT}")
            suite.speed("a thread's longest read", max(longest for _, _, longest in reader.repeated()), 0.3)
            self.assertEqual(reader.stderr(), "")
        ((done, _, _),) = writer.repeated()
        self.assertEqual([reader.one(COUNT) for reader in readers], [str(done)] * 2)
        self.revive()

    def test_the_old_files_of_a_dropped_database_are_not_read(self):
        readers = self.readers(3, (BUNDLED, STATIC))
        path = self.cluster[1].db(self.database)
        self.assertEqual(self.cluster.cli("run", "--", "rm", str(path)).returncode, 0)
        harness.wait_for("the drop", lambda: not self.cluster[3].db(self.database).exists())
        for reader in readers:
            reader.send(COUNT)
        for reader in readers:
            self.assert_sql_fails([PROTOCOL], reader.receive)
            self.assertIn("open it again", reader.stderr())


class TestLocal(Programs, faultproxy.PartitionTest):
    env = {"FLOTILLA_READ": "local"}

    def test_a_node_that_is_cut_off_answers_with_what_it_has(self):
        self.make_table()
        self.cluster.make_lead(self.cluster[1])
        self.proxy.cut([3], [1, 2])
        self.client(1).sql(INSERT)
        for kind in KINDS:
            reader = self.program(3, kind)
            self.assertEqual((reader.one(COUNT), reader.stderr()), ("0", ""))

    def test_reads_do_not_wait_for_the_supervisor(self):
        self.make_table()
        p = self.program(1, BUNDLED)
        p.do(f"{INSERT}; SELECT 1 FROM t")
        os.kill(p.supervisor(), signal.SIGSTOP)
        self.assertEqual(p.one(COUNT), "1")


if __name__ == "__main__":
    harness.main()
