#!/usr/bin/python3
"""`flotilla run`: a program that knows nothing of the cluster gets all that the extension gives
(doc/reference/programs.md)."""
import errno
import os
import pathlib
import platform
import shutil
import signal
import subprocess
import sys
import time
import unittest
from unittest import mock

import harness
import suite
from harness import BUSY, SqlError, has_ended, wait_for
from rot import at_once
from leases import hold_at_exit, wait_until_held
from running import BUNDLED, SHARED, STATIC, Programs
from test_any_name import read

IOERR_WRITE = 10 | 3 << 8

INSERT = "INSERT INTO t VALUES (randomblob(100))"
MANY = ("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {}) "
        "INSERT INTO t SELECT printf('%.900c', i % 10) FROM n")


class RunTest(Programs, harness.ClusterTest):
    def assert_rows(self, n):
        for node in self.cluster:
            self.wait_rows(node, n)
        self.cluster.assert_same_bytes(self, self.database)


class TestSql(RunTest):
    env = harness.PATIENT

    def test_each_answer_is_that_of_plain_sqlite(self):
        script = [
            "PRAGMA cache_size = 5", "CREATE TABLE t(x)", "INSERT INTO t VALUES (1)",
            "PRAGMA journal_mode = wal", "BEGIN", MANY.format(300), "ROLLBACK",
            "SELECT count(*) FROM t", "BEGIN IMMEDIATE", MANY.format(200), "SAVEPOINT s",
            "UPDATE t SET x = x || 'a'", "ROLLBACK TO s", "UPDATE t SET x = 7 WHERE rowid % 3 = 0",
            "COMMIT", "CREATE INDEX i ON t(x)", "ALTER TABLE t ADD y DEFAULT 2",
            "DELETE FROM t WHERE rowid % 2 = 0", "VACUUM", "ALTER TABLE t DROP y",
            MANY.format(6000), "SELECT count(*), sum(length(x)) FROM t", "PRAGMA page_count",
            "PRAGMA integrity_check"]
        plain = self.start(STATIC, before=[]).open(self.cluster.base / "plain.db")
        expected = [plain.do(line) for line in script]
        for kind in SHARED, BUNDLED, STATIC:
            self.database = kind.name
            p = self.program(2, kind)
            self.assertEqual([p.do(line) for line in script], expected, kind.name)
            self.assert_rows(int(plain.one("SELECT count(*) FROM t")))
            self.assertEqual(p.stderr(), "")

    def test_how_shows_and_forces_the_way(self):
        self.make_table()
        for kind, options, way in ((SHARED, ["--how"], "the extension"),
                                   (SHARED, ["--how=seccomp"], "seccomp"),
                                   (SHARED, ["--how", "extension"], "the extension"),
                                   (BUNDLED, ["--how"], "seccomp"), (STATIC, ["--how"], "seccomp")):
            p = self.start(kind, options).open(self.cluster[1].db(self.database))
            p.do(INSERT)
            self.assertIn(f"by {way}", p.stderr())
            maps = pathlib.Path(f"/proc/{p.pid()}/maps").read_text()
            self.assertEqual("flotilla.so" in maps, way != "seccomp")
        p = self.start(STATIC, ["--how=extension"]).open(self.cluster[1].db(self.database), 0)
        self.assert_sql_fails([BUSY], lambda: p.do(INSERT))
        self.assert_rows(5)

    def test_python_takes_either_way(self):
        """It loads libsqlite3 late, and for one module only."""
        self.make_table()
        script = "import sqlite3, sys; sqlite3.connect(sys.argv[1], isolation_level=None)" \
                 f".execute('{INSERT}')"
        for option, way in ("--how", "the extension"), ("--how=seccomp", "seccomp"):
            done = self.cluster.cli("run", option, "--", harness.PYTHON, "-c", script,
                                    str(self.cluster[1].db(self.database)))
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertIn(f"by {way}", done.stderr)
        self.assert_rows(2)

    def test_files_that_are_replaced_in_a_transaction_cost_only_that(self):
        self.make_table()
        p = self.program(1)
        p.do(f"BEGIN; {INSERT}")
        with at_once(self.cluster[1].dir):
            for suffix in "", "-wal", "-shm":
                os.unlink(f"{self.cluster[1].db(self.database)}{suffix}")
        self.assert_sql_fails([IOERR_WRITE], lambda: p.do("COMMIT"))
        wait_for("the files to come back", self.cluster[1].db(self.database).exists)
        wait_for("it to write to them",
                 lambda: p.open(self.cluster[1].db(self.database)).do(INSERT) == [])
        self.assert_rows(1)

    def test_a_new_database_is_as_the_program_wants_it(self):
        for i, (first, question, answer) in enumerate((
                ("page_size = 512", "page_size", 512), ("page_size = 65536", "page_size", 65536),
                ("encoding = 'UTF-16be'", "encoding", "UTF-16be"),
                ("auto_vacuum = 2", "auto_vacuum", 2), ("user_version = 3", "user_version", 3),
                ("journal_mode = wal", "journal_mode", "wal"), ("synchronous = 0", "page_count", 2),
                ("journal_mode = memory", "page_count", 2),
                ("journal_mode = truncate", "page_count", 2))):
            self.database = f"new{i}"
            p = self.program(1 + i % 3)
            p.do(f"PRAGMA {first}")
            p.do("BEGIN; CREATE TABLE t(x); INSERT INTO t VALUES (1); COMMIT")
            self.assertNotEqual(harness.own_position(self.cluster[1 + i % 3], self.database)[0], "0")
            p.do("INSERT INTO t VALUES (2)")
            self.assert_rows(2)
            self.assertEqual(self.plain(3).one(f"PRAGMA {question}"), answer)
        self.assertEqual(list(self.cluster.dir.glob("*/*-journal")), [])

    def test_a_first_transaction_that_is_rolled_back_or_killed_leaves_nothing(self):
        p = self.program(1)
        p.do(f"PRAGMA cache_size = 2; BEGIN; CREATE TABLE t(x); {MANY.format(99)}; ROLLBACK")
        p.do(f"BEGIN; CREATE TABLE t(x); {MANY.format(99)}")
        os.kill(p.pid(), signal.SIGKILL)
        self.program(2).do("PRAGMA page_size = 1024; CREATE TABLE t(x); INSERT INTO t VALUES (1)")
        self.assert_rows(1)
        self.assertEqual(self.plain(1).one("PRAGMA page_size"), 1024)

    def test_a_first_transaction_beside_a_statement_that_reads(self):
        p = self.program(1)
        p.do("BEGIN; CREATE TABLE t(x); INSERT INTO t VALUES (1), (2), (3)")
        p.do(".read SELECT x FROM t WHERE x < 4")
        p.do("COMMIT; INSERT INTO t VALUES (4)")
        self.assertEqual(p.do(".read "), ["2", "3"])
        p.do("INSERT INTO t VALUES (5)")
        self.assert_rows(5)

    def test_programs_on_all_nodes_make_one_database_at_once(self):
        for i in range(5):
            self.database = f"race{i}"
            programs = [self.program(n) for n in self.cluster for _ in range(2)]
            for p in programs:
                p.send("BEGIN IMMEDIATE; CREATE TABLE IF NOT EXISTS t(x); "
                       "INSERT INTO t VALUES (1); COMMIT")
            for p in programs:
                p.receive()
            self.assert_rows(6)

    def test_a_file_that_was_copied_there_is_adopted(self):
        source = self.cluster.base / "source.db"
        self.start(STATIC, before=[]).open(source).do("CREATE TABLE t(x); INSERT INTO t VALUES (1)")
        shutil.copy(source, self.cluster[2].db(self.database))
        self.program(2, timeout_ms=0).do(INSERT)
        self.assert_rows(2)

    def test_a_database_is_reached_by_a_link_and_has_any_name(self):
        link = self.cluster.base / "database.sqlite"
        link.symlink_to(self.cluster[1].db(self.database))
        self.start(cwd=self.cluster.base).open(link.name).do(f"CREATE TABLE t(x); {INSERT}")
        self.assert_rows(1)
        (self.cluster[1].dir / "storage").mkdir()
        for kind in SHARED, BUNDLED, STATIC:
            file = f"storage/{kind.name} 1.sqlite3"
            self.start(kind).open(self.cluster[1].dir / file).do("CREATE TABLE t AS SELECT 7 AS x")
            wait_for(f"{file} on another node", lambda file=file: read(self.cluster[2].dir / file) == [7])

    def test_other_files_in_the_directory_are_the_programs_own(self):
        script = "echo text > notes && mkdir more && cp notes more/a-wal && cat more/a-wal && rm -r more notes"
        done = subprocess.run([harness.CLI, "run", "--quiet", "--", "sh", "-c", script], text=True,
                              cwd=self.cluster[1].dir, capture_output=True, timeout=60, check=False)
        self.assertEqual((done.returncode, done.stdout, done.stderr), (0, "text\n", ""))

    def test_modes_that_would_shut_others_out_are_busy(self):
        self.make_table()
        for sql in "PRAGMA journal_mode = delete", f"PRAGMA locking_mode = exclusive; {INSERT}":
            self.assert_sql_fails([BUSY], lambda sql=sql: self.program(1, timeout_ms=0).do(sql))
        self.program(1).do(INSERT)
        self.assert_rows(1)

    def test_a_sqlite_that_pads_its_commits_is_told_why_it_cannot_go_on(self):
        self.make_table()
        p = self.start().open(f"file:{self.cluster[1].db(self.database)}?psow=0", 0)
        p.do(INSERT)
        self.assert_rows(1)
        self.assert_sql_fails([BUSY], lambda: p.do(INSERT))
        self.assertIn("without psow=0", p.stderr())

    def test_a_program_may_load_the_extension_itself(self):
        self.make_table()
        p = self.program(1, BUNDLED)
        p.do(INSERT)
        p.do(f".load {harness.EXTENSION}")
        p.do(INSERT)
        self.assertEqual(p.one("SELECT commits FROM flotilla_client"), "1")
        self.assert_rows(2)


class TestWriters(RunTest):
    env = harness.PATIENT

    def test_writers_of_all_kinds_on_all_nodes_all_get_through(self):
        self.make_table()
        programs = [self.program(n, kind, 30000) for n in self.cluster
                    for kind in (SHARED, BUNDLED, STATIC)]
        for p in programs:
            p.send(f".repeat 1 3 {INSERT}")
        done = [p.repeated()[0][0] for p in programs]
        self.assert_rows(sum(done))

    def test_threads(self):
        self.make_table()
        programs = [self.program(1, BUNDLED, 30000), self.program(2, STATIC, 30000)]
        for p in programs:
            p.send(f".repeat 4 2 {INSERT}")
        self.assert_rows(sum(done for p in programs for done, *_ in p.repeated()))

    def test_without_a_busy_timeout_it_gets_its_turn_when_it_asks_again(self):
        self.make_table()
        other = self.client(1, timeout=30.0)
        other.send("transactions", "main", [INSERT], 1 << 30)
        for kind, pause_ms in (STATIC, 0), (BUNDLED, 70):
            p = self.program(2, kind, timeout_ms=0)
            p.do(f".pause {pause_ms}")
            p.send(f".repeat 1 2 {INSERT}")
            ((done, refused, _),) = p.repeated()
            self.assertGreater(done, refused / 4)
        other.kill(signal.SIGUSR1)
        other.receive()

    def test_a_writer_alone_is_never_refused_and_its_wal_stays_short(self):
        self.make_table()
        for kind, node in (STATIC, self.cluster.leader()), (BUNDLED, self.cluster.followers()[0]):
            self.cluster.wait_converged(self.database)
            p, rows = self.program(node, kind, timeout_ms=0), 0
            while rows < 1200:  # 30,000 frames
                p.send(".repeat 1 0.5 INSERT INTO t VALUES (zeroblob(100000))")
                rows += p.repeated()[0][0]
            self.assertLess(os.path.getsize(f"{node.db(self.database)}-wal"), 25000 * 4120)


@unittest.skipUnless(platform.machine() == "x86_64", "elsewhere handlers need SA_RESTART before Linux 7.4")
class TestSignals(RunTest):
    """Handlers without SA_RESTART."""

    def start_loud(self, kind=STATIC, *before):
        return self.start(kind, before=[harness.CLI, "run", "--", *before])

    def test_they_interrupt_no_transaction(self):
        self.make_table()
        rows = 0
        for kind, *before in [STATIC], [BUNDLED], [BUNDLED, "env", "-i"], [SHARED]:
            with self.subTest(kind=kind.name, before=before):
                p = self.start_loud(kind, *before).open(self.cluster[1].db(self.database), 30000)
                p.do(INSERT)
                p.do(".signals")
                p.send(f".repeat 1 0.7 {INSERT}")
                rows += 1 + p.repeated()[0][0]
                p.do(".pause 1")  # signals cut the busy handler's sleeps short
                p.send(f".repeat 2 0.5 {INSERT}")
                rows += sum(done for done, *_ in p.repeated())
                self.assertEqual(p.stderr(), "")
                p.close()
        self.assert_rows(rows)

    def test_they_interrupt_no_first_transaction_checkpoint_or_operation_on_files(self):
        p, note = self.start(), self.cluster.base / "note"
        p.do(".signals")
        for i in range(10):
            path = self.cluster[1].db(f"signals{i}")
            p.open(path).do(f"CREATE TABLE t(x); {INSERT}")
            self.assertEqual(p.one(".checkpoint 3"), "0|0|0")
            p.do(".close")
            for step in f"rename|{path}|{note}", *[f"fopen|{note}|w", f"unlink|{note}"] * 20:
                self.assertEqual(p.one(f".file {step}"), "0", step)

    def test_they_still_interrupt_the_wait_for_a_pipe(self):
        self.make_table()
        os.mkfifo(self.cluster.base / "pipe")
        p = self.program(1)
        p.do(".signals")
        p.do(INSERT)
        self.assertEqual(p.one(f".file fopen|{self.cluster.base}/pipe|w"), str(errno.EINTR))

    def test_such_a_program_can_be_stopped_and_ended(self):
        self.make_table()
        p = self.program(1)
        p.do(".signals")
        p.do(INSERT)
        pid = p.pid()
        os.kill(pid, signal.SIGSTOP)
        p.send(INSERT)
        self.assertFalse(p.has_answer(0.3))
        os.kill(pid, signal.SIGCONT)
        p.receive()
        p.process.terminate()
        self.assertEqual(p.process.wait(10), -signal.SIGTERM)

    def test_a_program_without_handlers_is_left_to_debuggers(self):
        self.make_table()
        p = self.program(1)
        p.do(INSERT)
        self.assertIn("TracerPid:\t0\n", pathlib.Path(f"/proc/{p.pid()}/status").read_text())

    def test_one_that_cannot_be_traced_works_and_is_warned(self):
        if tuple(map(int, platform.release().split(".")[:2])) >= (7, 4):
            self.skipTest("the kernel repeats the calls")
        self.make_table()
        p = self.start_loud().open(self.cluster[1].db(self.database))
        pid = p.pid()
        let_end = hold_at_exit(pid)
        p.do(".handler")
        p.do(INSERT)
        self.assertIn("SA_RESTART", p.stderr())
        os.kill(pid, signal.SIGKILL)
        wait_until_held(pid)
        let_end()
        self.assert_rows(1)


class TestProcesses(RunTest):
    env = harness.PATIENT

    # A folder in $PATH that the user may not search turns "not found" into "permission denied".
    @mock.patch.dict(os.environ, PATH="/usr/bin:/bin")
    def test_the_exit_code_is_the_programs(self):
        for arguments, code in ((["sh", "-c", "exit 7"], 7), (["sh", "-c", "kill -ABRT $$"], -6),
                                (["no-such-program"], 127), (["/dev/null"], 126), ([], 2)):
            self.assertEqual(self.cluster.cli("run", "--", *arguments).returncode, code, arguments)
        for options in (["--how=fuse"], ["--grace", "3"], ["--where-leads", "--grace=0"], ["--x"], ["--singleton"],
                        ["--singleton=a b"], ["--singleton=a@leader"], ["--singleton=a", "--where-leads"]):
            self.assertEqual(self.cluster.cli("run", *options, "--", "true").returncode, 2, options)

    def test_signals_go_through(self):
        for number in signal.SIGTERM, signal.SIGHUP, signal.SIGUSR2, signal.SIGINT:
            p = self.start()
            p.do(f".ignore {signal.SIGUSR1:d}")
            p.process.send_signal(signal.SIGUSR1)
            p.pid()
            p.process.send_signal(number)
            self.assertEqual(p.process.wait(10), -number)

    def test_children_write_and_so_does_one_that_outlives_its_parent(self):
        self.make_table()
        path = self.cluster[1].db(self.database)
        p = self.program(1)
        p.do(INSERT)
        p.do(f".fork {INSERT}")
        again = f"printf '.open {path}\\n{INSERT}\\n' | {{}} {BUNDLED} >/dev/null"
        for before in "", "env -i", f"{harness.CLI} run --":
            p.do(f".spawn {again.format(before)}")
        supervisor = p.supervisor()
        p.do(".daemon 3")
        self.assertEqual(p.process.wait(10), 3)
        p.do(INSERT)
        self.assert_rows(6)
        p.process.stdin.close()
        wait_for("the supervisor to end", lambda: has_ended(supervisor))

    def test_the_lock_ends_with_the_program(self):
        self.make_table()
        for rows, end in enumerate((lambda p: p.send(".exec sleep 60"),
                                    lambda p: os.kill(p.pid(), signal.SIGKILL)), 1):
            p = self.start(before=[harness.CLI, "run", "--", "sh", "-c", '"$0"; exec sleep 60'])
            p.open(self.cluster[1].db(self.database))
            p.do(f"PRAGMA cache_size = 2; BEGIN; {MANY.format(99)}")
            end(p)
            self.client(2).sql(INSERT)
            self.assert_rows(rows)

    def test_the_program_ends_with_either_process_above_it(self):
        self.make_table()
        for rows, victim in enumerate((lambda p: p.process.pid, lambda p: p.supervisor()), 1):
            p = self.start(before=[harness.CLI, "run", "--", "sh", "-c", '"$0"; true'])
            p.open(self.cluster[1].db(self.database)).do(f"BEGIN; {INSERT}")
            pid = p.pid()
            os.kill(victim(p), signal.SIGKILL)
            wait_for("the program to end", lambda pid=pid: has_ended(pid))
            self.assertNotEqual(p.process.wait(10), 0)
            self.client(1).sql(INSERT)
            self.assert_rows(rows)

    def test_a_program_without_its_supervisor_keeps_the_fence_and_commits_nothing(self):
        self.make_table()
        p = self.program(1)
        supervisor = p.supervisor()
        p.do(".daemon 0")
        p.process.wait(10)
        p.do(f"PRAGMA user_version = 1; BEGIN; {INSERT}")
        pid = p.pid()
        let_end = hold_at_exit(pid)
        self.addCleanup(let_end)
        os.kill(supervisor, signal.SIGKILL)
        self.client(2).sql(INSERT)
        wait_for("the replica to wait",
                 lambda: harness.own_database(self.cluster[1], self.database)["stuck_pid"] == pid)
        wait_for("the program to be killed", lambda: let_end() == 0)
        self.assert_rows(1)

    def test_the_supervisor_keeps_no_descriptors_for_processes_that_have_ended(self):
        self.make_table()
        p = self.program(1)
        p.do(INSERT)
        descriptors = f"/proc/{p.supervisor()}/fd"
        before, processes = len(os.listdir(descriptors)), 20
        for _ in range(processes):
            p.do(f".spawn rm {self.cluster[1].db(self.database)}-shm")
        self.assertLess(len(os.listdir(descriptors)), before + processes)

    def test_nothing_is_written_past_the_supervisor(self):
        self.make_table()
        p = self.program(1)
        p.do(".filter")
        p.do(INSERT)
        for suffix, direct in ("", errno.EBADF), ("-wal", errno.EIO):
            for row in p.do(f".scribble {self.cluster[1].db(self.database)}{suffix}"):
                self.assertIn(row, [f"1|{direct}|{errno.EBADF}|{ring}"
                                    for ring in (errno.EBADF, errno.ENOSYS)])
        self.assert_rows(1)

    def test_other_files_are_left_alone(self):
        """Also at the descriptors that the supervisor uses, and with names like a database's."""
        script = ("import os, resource, sys\n"
                  "resource.setrlimit(resource.RLIMIT_NOFILE, (400, 400))\n"
                  "for name in sys.argv[1:]:\n"
                  "    fd = os.dup2(os.open(name, os.O_RDWR | os.O_CREAT), 399)\n"
                  "    os.write(fd, b'x'); os.fsync(fd); os.lockf(fd, os.F_TLOCK, 1)\n"
                  "    print(open(name).read()); os.unlink(name)\n")
        names = [self.cluster.base / "a.db", self.cluster.base / "a.db-wal",
                 self.cluster[1].dir / "notes"]
        done = subprocess.run(["prlimit", "--nofile=400", harness.CLI, "run", "--", sys.executable,
                               "-c", script, *names], capture_output=True, text=True, timeout=30)
        self.assertEqual(done.stdout, "x\n" * 3, done.stderr)
        self.assertFalse(any(name.exists() for name in names))

    @unittest.skipUnless(os.geteuid() == 0, "changes its user")
    def test_it_needs_no_privilege_and_gives_none(self):
        self.make_table()
        base, node = self.cluster.base, self.cluster[1]
        for file in harness.CLI, harness.EXTENSION, STATIC:
            (base / file.parent.name).mkdir(exist_ok=True)
            shutil.copy(file, base / file.parent.name)
        (base / "cli/run").mkdir(exist_ok=True)
        shutil.copy(harness.RUN_LIBRARY, base / "cli/run")
        for file in base, self.cluster.dir, node.dir:
            file.chmod(0o755)
        user = ["setpriv", "--reuid=61002", "--regid=0", "--clear-groups"]
        run, program = [base / "cli/flotilla", "run", "--"], base / "cluster" / STATIC.name
        for file in node.dir / "flotilla.sock", *node.dir.glob(f"{self.database}.db*"):
            file.chmod(0o660)
        self.start(program, before=user + run).open(node.db(self.database)).do(INSERT)
        p = self.start(program, before=run + user)
        with self.assertRaises(SqlError):
            p.open(node.db(self.database)).do(INSERT)
        self.assertIn("has changed its user", p.stderr())
        self.assert_rows(1)


class TestIdle(RunTest):
    env = {**harness.PATIENT, "FLOTILLA_MAX_TRANSACTION_MS": "1000"}

    @suite.alone  # to count as active, the program needs a twentieth of a core
    def test_the_daemon_judges_the_program_and_not_its_supervisor(self):
        self.make_table()
        p, other = self.program(1), self.client(2, timeout=30.0)
        p.do(f"BEGIN; {INSERT}")
        self.assertEqual(harness.own_database(self.cluster[1], self.database)["lock_pid"], p.pid())
        p.send(".repeat 1 3 SELECT 1")
        p.send("COMMIT")
        other.sql(INSERT)
        p.receive()
        p.receive()
        self.assert_rows(2)
        p.do(f"BEGIN; {INSERT}")
        other.sql(INSERT)
        self.assert_sql_fails([IOERR_WRITE], lambda: p.do("COMMIT"))
        self.assertIn("nothing was committed", p.stderr())
        self.assert_rows(3)


class TestRestarts(RunTest):
    def test_no_restart_is_noticed(self):
        self.make_table()
        programs = [self.program(1, STATIC, 30000), self.program(2, BUNDLED, 30000),
                    self.program(3, SHARED, 30000)]
        rows = 0
        for number in signal.SIGTERM, signal.SIGKILL:
            for node in self.cluster:
                for p in programs:
                    p.send(f".repeat 1 2 {INSERT}")
                time.sleep(0.3)
                node.kill(number)
                time.sleep(0.5)
                node.start()
                rows += sum(p.repeated()[0][0] for p in programs)
                self.cluster.wait_healthy()
        self.assert_rows(rows)

    def test_without_its_daemon_it_gets_its_turns_and_a_read_keeps_no_lock(self):
        self.make_table()
        node, other = self.cluster.followers()[0], self.client(self.cluster.leader(), timeout=5.0)
        p = self.program(node, timeout_ms=10000)
        p.do(INSERT)
        other.send("write_loop", "main", "INSERT INTO t VALUES (?)", 1 << 20)
        node.kill(signal.SIGTERM)
        for _ in range(20):
            p.do(INSERT)
        other.kill()
        p.do("BEGIN")
        p.do("SELECT count(*) FROM t")
        other = self.client(self.cluster.leader(), timeout=5.0)
        other.sql(INSERT)
        self.assert_sql_fails((BUSY, harness.BUSY_SNAPSHOT), lambda: p.do(INSERT))
        p.do("ROLLBACK")
        p.do("SELECT count(*) FROM t")  # a retry is expected, so the lock is kept for it
        other.sql(INSERT)  # long before the leader would take it back

    def test_a_program_that_is_slow_between_its_read_and_its_write_gets_a_turn(self):
        """As on a busy machine; with its daemon, and without."""
        def write_slowly():
            p.do("BEGIN")
            p.do("SELECT 1 FROM t LIMIT 1")
            time.sleep(0.1)
            try:
                p.do(INSERT)
            except SqlError:
                p.do("ROLLBACK")
                return False
            p.do("COMMIT")
            return True
        self.make_table()
        node = self.cluster.followers()[0]
        for _ in range(3):  # so that the lock is never free
            self.client(self.cluster.leader(), timeout=5.0).send("transactions", "main", ["BEGIN IMMEDIATE", INSERT, "COMMIT"], 1 << 20, 5)
        for has_daemon in True, False:
            p = self.program(node, timeout_ms=10000)
            if not has_daemon:
                node.kill(signal.SIGTERM)
            wait_for("a turn", write_slowly, 30)

    def test_without_its_daemon_it_gets_a_turn_in_a_long_queue(self):
        self.make_table()
        node = self.cluster.followers()[0]
        p = self.program(node, timeout_ms=20000)
        p.do(INSERT)
        node.kill(signal.SIGTERM)
        for _ in range(3):
            self.client(self.cluster.leader(), timeout=5.0).send("transactions", "main", ["BEGIN IMMEDIATE", INSERT, "COMMIT"], 1 << 20, 80)
        for _ in range(3):
            time.sleep(0.3)
            p.do(INSERT)

    def test_an_election_is_waited_for_without_a_busy_timeout(self):
        self.make_table()
        leader = self.cluster.leader()
        p = self.program(leader, timeout_ms=0)
        leader.kill()
        p.do(INSERT)
        p.do(f".open {leader.db(self.database)}")  # the last connection is closed meanwhile
        p.do(INSERT)
        leader.start()
        self.assert_rows(2)


if __name__ == "__main__":
    harness.main()
