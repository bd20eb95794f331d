#!/usr/bin/python3
"""`flotilla run` never acknowledges a write that the cluster does not have, whichever system calls
the program makes (program_calls.h), and whatever happens to its files."""
import contextlib
import itertools
import os
import signal

import harness
from harness import BUSY, ClientDied, SqlError, wait_for
from running import BUNDLED, STATIC, Programs
from test_any_name import read

INSERT = "INSERT INTO t VALUES (1)"
ADD = f"BEGIN IMMEDIATE; CREATE TABLE IF NOT EXISTS t(x); {INSERT}; COMMIT"
FILL = ("CREATE TABLE big AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n "
        "WHERE i < {}) SELECT randomblob(900) AS x FROM n")


class CallsTest(Programs, harness.ClusterTest):
    env = {**harness.PATIENT, "FLOTILLA_MAX_TRANSACTION": "1048576"}
    numbers = itertools.count()

    def new_database(self):
        self.database = f"calls{next(self.numbers)}"

    def path(self):
        return self.cluster[1].db(self.database)

    def calling(self, how, kind=STATIC, timeout_ms=30000):
        p = self.start(kind)
        p.do(f".calls {how}")
        return p.open(self.path(), timeout_ms)

    def assert_rows(self, n):
        for node in self.cluster:
            self.wait_rows(node, n)
        self.assertEqual(self.plain(2).one("PRAGMA integrity_check"), "ok")


class TestCalls(CallsTest):
    def test_each_way_to_write_and_lock_is_served_even_if_repeated(self):
        for how in itertools.product(("write", "writev", "pwritev", "pwritev2", "frames", "ofd"),
                                     ("", "twice")):
            with self.subTest(how):
                self.new_database()
                p = self.calling(" ".join(how))
                p.do(f"{ADD}; {ADD}; {ADD}")
                self.assertEqual(p.stderr(), "")
                self.assert_rows(3)

    def test_a_write_that_is_not_seen_fails(self):
        for how in "dup", "mmap", "sendfile":
            with self.subTest(how):
                self.new_database()
                for rows in 1, 2:
                    self.assertRaises(SqlError, self.calling(how).do, ADD)
                    self.calling("").do(ADD)
                    self.assert_rows(rows)

    def test_a_refused_commit_is_refused_again(self):
        for settings in "", "PRAGMA synchronous = 0", "PRAGMA journal_mode = memory":
            with self.subTest(settings):
                self.new_database()
                p = self.calling("twice")
                p.do(settings)
                for rows in 1, 2:
                    self.assertRaises(SqlError, p.do, FILL.format(1500))
                    p.do(ADD)
                    self.assertEqual(p.do("SELECT name FROM sqlite_master"), ["t"])
                    self.assert_rows(rows)

    def test_connections_with_locks_of_their_own_exclude_each_other(self):
        p = self.calling("ofd")
        for rows in 1, 2:
            p.do(ADD.replace("COMMIT", ""))
            p.do(".switch")
            self.assert_sql_fails([BUSY], lambda: p.open(self.path(), 0).do(ADD))
            p.do(".open :memory:")
            p.do(".switch")
            p.do("COMMIT")
            self.assert_rows(rows)

    def test_threads_with_locks_of_their_own(self):
        self.make_table()
        programs = [self.calling("ofd", kind) for kind in (STATIC, BUNDLED)]
        for p in programs:
            p.send(f".repeat 4 1 {INSERT}")
        self.assert_rows(sum(done for p in programs for done, *_ in p.repeated()))

    def test_threads_make_one_database_at_once(self):
        for how in "", "ofd", "ofd", "ofd":
            self.new_database()
            self.calling(how).do(".repeat 4 0.1 CREATE TABLE IF NOT EXISTS t AS SELECT 1 AS x")
            self.assert_rows(1)

    def test_a_sqlite_that_opens_like_any_program_may_use_any_name(self):
        self.calling("ofd").open(self.cluster[1].dir / "state").do("CREATE TABLE t AS SELECT 7 AS x")
        wait_for("it on another node", lambda: read(self.cluster[2].dir / "state") == [7])


class TestInterrupted(CallsTest):
    """Calls that fail before the supervisor sees them, as in a program that cannot be traced."""

    def assert_killed(self, p, sql):
        self.assertRaisesRegex(ClientDied, "so it is killed", p.do, sql)

    def test_transactions_after_a_lost_unlock_reach_the_cluster(self):
        self.make_table()
        p = self.calling("eintr-unlock", timeout_ms=1000)
        p.do(INSERT)
        rows = 1
        for sql in INSERT, f"PRAGMA cache_size = 2; BEGIN; {FILL.format(50)}; ROLLBACK; {INSERT}", INSERT:
            try:
                p.do(sql)
                rows += 1
            except SqlError as e:  # newer versions of SQLite wait for their own lock
                self.assertEqual(e.code, BUSY)
        p.close()
        self.client(2, timeout=30).sql(INSERT)
        self.assert_rows(rows + 1)

    def test_a_first_transaction_whose_journal_stays_gives_no_error(self):
        for synchronous in 0, 2:
            with self.subTest(synchronous=synchronous):
                self.new_database()
                self.assert_killed(self.calling("eintr-unlink"), f"PRAGMA synchronous = {synchronous}; {ADD}")

    def test_a_commit_that_the_supervisor_has_not_seen_is_not_acknowledged(self):
        self.make_table()
        self.calling("").do(INSERT)
        self.assert_killed(self.calling("publishes"), INSERT)


class TestAttached(CallsTest):
    def attached(self, setup):
        self.new_database()
        p = self.calling("")
        p.do(f"ATTACH '{self.cluster[1].db(self.database + '-other')}' AS other; {setup}")
        return p

    def test_a_refusal_behind_another_databases_commit_kills_the_program(self):
        for setup in "", "CREATE TABLE u(x); CREATE TABLE other.u(x)":
            with self.subTest(setup):
                p = self.attached(setup)
                p.do(f"BEGIN; CREATE TABLE t(x); {INSERT}; {FILL.format(1500).replace('big', 'other.big')}")
                self.assertRaisesRegex(ClientDied, "so it is killed", p.do, "COMMIT")
                self.assert_rows(1)

    def test_any_other_refusal_is_an_error(self):
        p = self.attached(f"{ADD}; CREATE TABLE other.u(x)")
        self.assertRaises(SqlError, p.do, f"BEGIN; {FILL.format(1500)}; INSERT INTO u VALUES (1); COMMIT")
        p.do(INSERT)
        self.assertRaises(SqlError, p.do, FILL.format(1500).replace("big", "other.big"))
        self.assertEqual(p.one("SELECT count(*) FROM u"), "0")
        self.assert_rows(2)


class TestFirstTransaction(CallsTest):
    def test_what_is_acknowledged_survives_the_program(self):
        for locking, journal in itertools.product(
                ("normal", "exclusive"), ("delete", "truncate", "persist", "memory", "off")):
            with self.subTest(locking=locking, journal=journal):
                self.new_database()
                p, rows = self.calling(""), 2
                p.do(f"PRAGMA locking_mode = {locking}; PRAGMA journal_mode = {journal}; "
                     f"PRAGMA synchronous = 0; {ADD}")
                if locking == "exclusive" and journal in ("memory", "off"):
                    self.assertRaisesRegex(SqlError, "locking_mode=NORMAL", p.do, ADD)
                    rows = 1
                else:
                    p.do(ADD)
                os.kill(p.pid(), signal.SIGKILL)
                self.assert_rows(rows)

    def test_pages_that_are_written_early_are_no_commit(self):
        for journal in "delete", "memory":
            self.new_database()
            p = self.calling("")
            p.do(f"PRAGMA journal_mode = {journal}; PRAGMA cache_size = 2; BEGIN; CREATE TABLE u(x); "
                 f"SAVEPOINT s; {FILL.format(200)}; ROLLBACK TO s; {FILL.format(300)}; ROLLBACK")
            p.do(f"BEGIN; CREATE TABLE t(x); {INSERT}; {FILL.format(300)}; COMMIT")
            self.assertEqual(p.do("SELECT name FROM sqlite_master"), ["t", "big"])
            self.assert_rows(1)

    def test_a_commit_whose_end_cannot_be_seen_is_refused(self):
        p = self.calling("")
        p.do("PRAGMA locking_mode = exclusive; PRAGMA journal_mode = off; PRAGMA synchronous = 0; "
             f"PRAGMA cache_size = 2; BEGIN; {FILL.format(300)}; "
             "UPDATE big SET x = randomblob(900) WHERE rowid < 200")
        self.assertRaisesRegex(SqlError, "journal_mode=WAL", p.do, "COMMIT")


class TestFiles(CallsTest):
    def drop(self):
        with self.client(1, database="bystander") as c:
            c.sql(f"SELECT flotilla_drop('{self.database}')")
        wait_for("its files to go", lambda: not list(self.cluster.dir.glob(f"*/{self.database}.db*")))

    def test_a_database_that_is_made_again_is_a_new_one(self):
        for exists, before in (True, ""), (True, INSERT), (False, "SELECT * FROM sqlite_master"):
            with self.subTest(before):
                self.new_database()
                if exists:
                    self.make_table()
                else:
                    self.cluster[1].make_known(self.database)
                p = self.calling("", timeout_ms=5000)
                p.do(before)
                self.drop()
                p.do(".switch")
                p.open(self.path()).do(f"{ADD}; BEGIN; {INSERT}")
                p.do(".switch")
                self.assertRaisesRegex(SqlError, "open it again", p.do, ADD)
                p.do(".open :memory:")
                p.do(".switch")
                p.do("COMMIT")
                self.assert_rows(2)

    def test_the_supervisor_survives_files_that_are_truncated(self):
        for suffixes, before in itertools.product(([""], ["-wal"], ["-shm"], ["-fence"], ["", "-wal"]),
                                                  ("", f"BEGIN; {INSERT}")):
            with self.subTest(suffixes=suffixes, before=before):
                self.new_database()
                p = self.start(before=[harness.CLI, "run", "--", "sh", "-c", '"$0"; exit 7'])
                p.open(self.path()).do(f"{ADD}; {ADD}; {before}")
                for suffix in suffixes:
                    os.truncate(f"{self.path()}{suffix}", 0)
                for line in "COMMIT", f".open {self.path()}", ADD:
                    with contextlib.suppress(SqlError, ClientDied, BrokenPipeError):
                        p.do(line)
                p.process.stdin.close()
                self.assertEqual(p.process.wait(30), 7, p.stderr())


if __name__ == "__main__":
    harness.main()
