#!/usr/bin/python3
"""Under `flotilla run`, a program's own delete, rename and truncate apply to the cluster, or fail
with a reason (doc/reference/files.md). test_file_ops_random.py has the sequences."""
import contextlib
import errno
import fcntl
import os
import pathlib
import signal
import subprocess
import tarfile
import threading
import unittest

import harness
from harness import SqlError, wait_for
from rot import at_once
from running import SHARED, STATIC, Programs, children
from test_any_name import make_plain
from test_rewind import now


def query(path, sql="SELECT group_concat(x) FROM t"):
    """What plain SQLite reads there; None if there is no such file."""
    if not path.exists():
        return None
    done = subprocess.run(["sqlite3", "-readonly", "-cmd", ".timeout 5000", path, sql],
                          capture_output=True, text=True, timeout=30)
    return (done.stdout + done.stderr).strip()


def find_agent(pid):
    """The agent below that process, once it has connected to its daemon."""
    with contextlib.suppress(OSError):
        proc = pathlib.Path(f"/proc/{pid}")
        if b"--as-agent" in (proc / "cmdline").read_bytes():
            return any("socket:" in os.readlink(fd) for fd in (proc / "fd").iterdir()) and pid
    return next(filter(None, map(find_agent, children(pid))), None)


class FileTest(Programs, harness.ClusterTest):
    env = harness.PATIENT
    kind, options = STATIC, []

    def setUp(self):
        super().setUp()
        self.folder = self.cluster[1].dir / self.database
        self.folder.mkdir()
        self.p = self.start(self.kind, self.options, cwd=self.folder)
        self.p.do(".timeout 20000")

    def add(self, name, value, first=""):
        self.p.do(f".open {name}")
        self.p.do(f"{first}; CREATE TABLE IF NOT EXISTS t(x); INSERT INTO t VALUES ('{value}')")
        self.p.do(".open :memory:")

    def file(self, *words, error=0, reason=""):
        before = len(self.p.stderr())
        self.assertEqual(int(self.p.one(".file " + "|".join(map(str, words)))), error,
                         f"{words} {self.p.stderr()}")
        self.assertIn(reason, self.p.stderr()[before:])

    def shell(self, command):
        done = subprocess.run([harness.CLI, "run", "--quiet", *self.options, "--", "sh", "-ec", command],
                              cwd=self.folder, env=harness.child_environment(), capture_output=True,
                              text=True, timeout=60 * harness.SLOWNESS)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def everywhere(self, name, rows):
        for node in self.cluster:
            wait_for(f"{rows} in {name} on node {node.id}",
                     lambda: query(node.dir / self.database / name) == rows, 20)

    @contextlib.contextmanager
    def delayed(self, operation):
        """Yields the pid of the agent while it waits for the lock of a.db."""
        with harness.Client(self.folder / "a.db") as writer:
            writer.sql("BEGIN IMMEDIATE")
            self.p.send(f".file {operation}")
            yield wait_for("the agent", lambda: find_agent(self.p.process.pid))

    def assert_killed(self):
        with self.assertRaisesRegex(harness.ClientDied, "may have taken effect"):
            self.p.receive()

    def restored(self, name, at):
        done = self.cluster.cli("restore", f"{self.database}/{name}", "--at", str(at), "--as",
                                f"{self.database}/restored.db", "--node", "1")
        self.assertEqual(done.returncode, 0, done.stderr)
        return query(self.folder / "restored.db")


class EitherWay:
    def test_delete_then_create_is_empty_and_the_old_one_restorable(self):
        self.add("a.db", "old")
        self.add("a.db", "older")
        before = now()  # a txid would mean the new database
        for ending in "-shm", "", "-wal":
            self.file("unlink", "a.db" + ending)
        self.assertEqual(os.listdir(self.folder), [])
        self.file("unlink", "a.db-wal", error=errno.ENOENT)
        self.everywhere("a.db", None)
        self.add("a.db", "new")
        self.everywhere("a.db", "new")
        self.assertEqual(self.restored("a.db", before), "old,older")

    def test_build_then_rename(self):
        outside = self.cluster.base / "built.db"
        for i, (built, page_size) in enumerate((("a.tmp", 4096), ("a.tmp", 4096), ("a.tmp", 1024),
                                                (outside, 1024), (outside, 8192))):
            self.add(built, i, f"PRAGMA page_size = {page_size}")
            self.file("rename", built, "a.db")
            self.assertEqual(query(self.folder / "a.db"), str(i))
            self.everywhere("a.db", str(i))
            self.everywhere(built, None)
        self.file("rename", "a.db", outside)
        self.assertEqual(query(outside), "4")
        self.everywhere("a.db", None)

    def test_a_file_that_is_cut_replaces_nothing(self):
        cut = self.cluster.base / f"{self.database}-cut.db"
        self.add("a.db", "old")
        self.add(cut, "new")
        os.truncate(cut, cut.stat().st_size - 1)
        self.file("rename", cut, "a.db", error=errno.EIO, reason="cut short")
        self.everywhere("a.db", "old")

    def test_truncating_empties_it(self):
        for verb in "truncate", "ftruncate":
            self.add("a.db", "old")
            self.file(verb, "a.db", 0)
            self.assertEqual((self.folder / "a.db").stat().st_size, 0)
            self.add("a.db", verb)
            self.everywhere("a.db", verb)
        self.file("fopen", "a.db", "w")
        self.assertEqual((self.folder / "a.db").read_text(), "no database")

    def test_a_connection_to_what_was_removed_cannot_write(self):
        for words in ("unlink", "a.db"), ("truncate", "a.db", 0), ("rename", "a.db", "b.db"):
            self.add("a.db", "old")
            self.p.do(".open a.db")
            self.p.do("INSERT INTO t VALUES ('open')")
            self.file(*words)
            self.p.do(".timeout 0")
            self.assertRaises(SqlError, self.p.do, "INSERT INTO t VALUES ('lost')")
            self.p.do(".timeout 20000")
        self.everywhere("b.db", "old,open")

    def test_copying_over_it(self):
        self.add("a.db", "old")
        for verb in "copy", "copy-ftruncate", "copy-rdwr":
            self.add(f"{verb}.db", verb)
            self.file(verb, f"{verb}.db", "a.db")
            self.add("a.db", "more")
            self.everywhere("a.db", f"{verb},more")

    def test_folders(self):
        (self.folder / "x/deep").mkdir(parents=True)
        (self.folder / "x/notes").write_text("notes")
        self.add("x/a.db", "a")
        self.add("x/deep/b", "b")
        self.file("rename", "x/", "y")
        self.everywhere("y/a.db", "a")
        self.everywhere("y/deep/b", "b")
        self.everywhere("x", None)
        self.assertEqual((self.folder / "y/notes").read_text(), "notes")
        self.file("rmtree", "y")
        self.everywhere("y", None)

    def test_what_cannot_be_done_fails_and_changes_nothing(self):
        self.add("a.db", "a")
        self.add("b.db", "b")
        (self.folder / "text").write_text("text")
        self.file("truncate", "a.db", 4096, error=errno.EPERM, reason="VACUUM")
        self.file("ftruncate-readonly", "a.db", 0, error=errno.EINVAL)
        self.file("link", "a.db", "c.db", error=errno.EPERM, reason="cannot have hard links")
        make_plain(outside := self.cluster.base / "linked.db", "outside")
        self.file("link", outside, "c.db", error=errno.EPERM, reason="cannot have hard links")
        self.file("exchange", "a.db", "b.db", error=errno.EINVAL, reason="exchanged")
        self.file("noreplace", "a.db", "b.db", error=errno.EEXIST)
        self.file("rename", "a.db", "c-new", error=errno.EPERM, reason="names that end in")
        for name in "a.db-wal", "a.db-journal":
            self.file("rename", "text", name, error=errno.EPERM, reason="the node manages")
            self.file("fopen", name, "w", error=errno.EPERM, reason="the node manages")
        for mode in "wx", "w+", "a", "a+":
            self.file("fopen", "a.db-journal", mode, error=errno.EPERM, reason="the node manages")
        (self.folder / "a.db-journal").touch()  # as journal_mode = TRUNCATE leaves it
        self.file("copy-ftruncate", "text", "a.db-journal", error=errno.EPERM, reason="the node manages")
        self.file("truncate", "a.db-shm", 0, error=errno.EPERM, reason="the node manages")
        self.file("fopen", "a.db-pos", "wx", error=errno.EPERM, reason="the node manages")  # as tar does
        self.file("fopen", "a.db", "wx", error=errno.EEXIST)
        self.file("rename", self.folder, f"{self.folder}2", error=errno.EBUSY, reason="working directory")
        self.folder.chmod(0o555)
        self.file("unlink", "a.db", error=errno.EACCES, reason="read-only")
        self.file("rename", "a.db", "../c.db", error=errno.EACCES, reason="read-only")
        self.folder.chmod(0o755)
        for mode in "a", "r+":
            self.file("fopen", "a.db", mode, error=errno.EBADF)
        self.everywhere("a.db", "a")
        self.everywhere("b.db", "b")

    def test_a_hard_link_keeps_the_content_that_a_rename_replaces(self):
        link = self.cluster.base / "link.db"
        self.add("a.db", "old")
        self.add("b.db", "new")
        link.hardlink_to(self.folder / "a.db")
        self.file("rename", "b.db", "a.db")
        self.everywhere("a.db", "new")
        self.assertEqual(query(link), "old")

    def test_a_restricted_database_stays_restricted(self):
        self.add("a.db", "a")
        self.add("other.db", "other")
        (self.folder / "a.db").chmod(0o640)
        for words in ("rename", "a.db", "b.db"), ("copy", "other.db", "b.db"):
            self.file(*words)
            self.add("b.db", "more")
            self.assertEqual([oct((self.folder / name).stat().st_mode & 0o777)
                              for name in ("b.db", "b.db-wal")], ["0o640"] * 2, words)

    def test_an_empty_database_cannot_be_appended_to(self):
        self.p.do(".open a.db")
        self.p.do("BEGIN; CREATE TABLE t(x); ROLLBACK")
        self.p.do(".open :memory:")
        self.file("fopen", "a.db", "a", error=errno.EBADF)

    def test_a_file_that_is_named_like_a_key_stays_the_users(self):
        key = self.folder / "a.db-key"
        self.add("a.db", "a")
        (self.folder / "text").write_text("text")
        self.file("rename", "text", key.name)
        unneeded = self.folder / "b.db-key"
        self.add("b.db", "b")
        unneeded.write_text("0" * 64 + "\n")
        self.cluster[1].kill(signal.SIGTERM)
        self.cluster[1].start()
        wait_for("the node to remove its own unneeded key", lambda: not unneeded.exists())
        self.file("unlink", "a.db")
        self.assertEqual(key.read_text(), "text")

    def test_a_symbolic_link_is_deleted_but_truncated_through(self):
        self.add("a.db", "a")
        for link in "one", "two":
            (self.folder / link).symlink_to("a.db")
        self.file("unlink", "one")
        self.add("a.db", "b")
        self.everywhere("a.db", "a,b")
        self.file("truncate", "two", 0)
        self.add("a.db", "c")
        self.everywhere("a.db", "c")

    def test_a_folder_is_copied_by_renames_as_rsync_does(self):
        """The daemon is stopped, so that the result does not depend on how quickly they follow."""
        self.add("a.db", "a")
        (self.folder / "copy").mkdir()
        with at_once(self.cluster[1].dir):
            for ending in "", "-fence", "-pos", "-shm", "-wal":
                self.file("copy", f"a.db{ending}", f"copy/.a.db{ending}.a1B2c3")
                self.file("rename", f"copy/.a.db{ending}.a1B2c3", f"copy/a.db{ending}")
        self.add("copy/a.db", "b")
        self.everywhere("copy/a.db", "a,b")

    def test_a_reserved_name_is_reported_and_can_be_renamed(self):
        self.add("a.db", "old")
        for name in "b.db-new", "my-journal":
            with contextlib.suppress(SqlError):
                self.add(name, "local")
            self.assertRegex(self.p.stderr(), f"{name}: .* beside a database")
        make_plain(self.folder / "a.db-new", "new")
        self.file("rename", "a.db-new", "a.db")
        self.everywhere("a.db", "new")

    def test_a_database_is_moved_in_with_its_wal(self):
        outside = self.cluster.base / "crashed.db"
        with harness.Client(outside, extension=False) as c:
            for sql in "CREATE TABLE t(x)", "PRAGMA journal_mode = WAL", "INSERT INTO t VALUES ('wal')":
                c.sql(sql)
            c.kill()
        with at_once(self.cluster[1].dir):
            for ending in "", "-shm", "-wal":
                self.file("rename", f"{outside}{ending}", f"a.db{ending}")
        self.everywhere("a.db", "wal")

    def test_the_program_hears_no_error_when_its_agent_is_killed(self):
        self.add("a.db", "a")
        with self.delayed("unlink|a.db") as agent:
            os.kill(agent, signal.SIGKILL)
        self.assert_killed()

    def test_nor_does_process_1_of_a_namespace(self):
        self.add("a.db", "a")
        self.p = self.start_as_process_1(self.kind, self.options, cwd=self.folder)
        with self.delayed("unlink|a.db") as agent:
            os.kill(agent, signal.SIGKILL)
        self.assert_killed()

    def test_the_program_hears_no_error_of_a_rename_that_has_dropped_its_target(self):
        self.add("a.db", "a")
        (self.folder / "link").symlink_to("elsewhere")
        with self.delayed("rename|link|a.db"):
            (self.folder / "link").unlink()
        self.assert_killed()
        self.everywhere("a.db", None)

    def test_the_program_sees_no_child(self):
        self.add("a.db", "a")
        self.p.do(f".ignore {signal.SIGCHLD.value}")
        self.file("remove", "a.db")
        self.everywhere("a.db", None)


class TestByExtension(EitherWay, FileTest):
    kind, options = SHARED, ["--how=extension"]

    def test_a_copy_beside_an_open_connection_has_its_commits(self):
        for i, how in enumerate(("--how=extension", "--how=seccomp")):
            p, copy = self.start(SHARED, [how], cwd=self.folder), self.cluster.base / f"copy{i}"
            p.open(f"{i}.db", 20000).do("CREATE TABLE t(x); INSERT INTO t VALUES ('open')")
            self.assertEqual(p.one(f".file copy|{i}.db|{copy}"), "0")
            self.assertEqual(query(copy), "open", p.stderr())

    def test_a_copy_on_a_node_that_is_behind_has_all_commits(self):
        self.add("a.db", "a")
        self.everywhere("a.db", "a")
        self.cluster.make_follow(self.cluster[1])
        self.cluster[1].kill()
        with harness.Client(self.cluster[2].dir / self.database / "a.db", timeout=20.0) as c:
            c.sql("INSERT INTO t VALUES ('b')")
        self.file("copy", "a.db", self.cluster.base / "behind.db")
        self.assertEqual(query(self.cluster.base / "behind.db"), "a,b", self.p.stderr())


class TestBesideAnOpenConnection(FileTest):
    """The daemon is down, or it would checkpoint a second after the last write."""
    kind = SHARED

    def setUp(self):
        super().setUp()
        self.copy = self.cluster.base / f"{self.database}.copy"
        self.add("a.db", "a")
        self.p.do(".open a.db")
        self.p.do("INSERT INTO t VALUES ('b')")
        self.cluster.make_follow(self.cluster[1])
        self.cluster[1].kill()

    def grow(self):
        self.p.do("INSERT INTO t VALUES (zeroblob(90000))")
        size = int(self.p.one("PRAGMA page_count")) * 4096
        self.assertLess((self.folder / "a.db").stat().st_size, size)
        return size

    def test_a_read_that_changes_the_size_says_so(self):
        self.grow()
        self.file("copy", "a.db", self.copy, reason="copies too little")
        self.p.do("DELETE FROM t; VACUUM")
        self.assertEqual(int(self.shell("stat -c %s a.db")), (self.folder / "a.db").stat().st_size)
        self.file("copy", "a.db", self.copy, reason="too short")

    def test_it_says_so_if_stderr_is_close_on_exec(self):
        self.grow()
        script = "import os; os.set_inheritable(2, False); open('a.db')"
        self.assertIn("changed its size", self.shell(f'{harness.PYTHON} -c "{script}" 2>&1'))

    def test_an_archiver_that_takes_the_size_first_gets_the_whole_database(self):
        size = self.grow()
        (self.folder / "link").symlink_to("a.db")
        self.assertEqual(self.shell("stat -L -c %s a.db link; find . -name a.db -printf %s").split(),
                         [str(size)] * 3)
        self.shell(f"{harness.PYTHON} -m tarfile -c a.tar a.db")
        with tarfile.open(self.folder / "a.tar") as tar:
            self.copy.write_bytes(tar.extractfile("a.db").read())
        self.assertEqual((self.copy.stat().st_size, query(self.copy, "PRAGMA integrity_check")), (size, "ok"))

    def test_an_incremental_copy_sees_a_commit(self):
        self.shell(f"cp a.db {self.copy}")
        tick = self.folder / "tick"
        wait_for("the clock to tick",
                 lambda: tick.touch() or tick.stat().st_mtime_ns > self.copy.stat().st_ctime_ns)
        self.p.do("UPDATE t SET x = upper(x)")
        self.shell(f"cp -u a.db {self.copy}")
        self.assertEqual(query(self.copy), "A,B")

    def test_a_file_that_is_opened_to_read_and_write_is_whole(self):
        size = self.grow()
        self.assertEqual(int(self.shell("cat <>a.db | wc -c")), size)


class TestOtherFiles(FileTest):
    def test_fakeroot_works(self):
        self.assertEqual(self.shell("touch f; fakeroot sh -c 'chown 7 f; find f -printf %U'"), "7")

    def test_a_file_that_is_named_like_a_position_file_stays(self):
        """Real ones without a database are removed, which shows that the node has looked."""
        mine = self.cluster[1].dir / "never.db-pos"
        (self.folder / "whole").write_text("mine")
        (self.folder / "whole").rename(mine)
        for left in mine.with_name("first.db-pos"), mine.with_name("second.db-pos"):
            left.write_text("FLOPOS01")
            wait_for(f"{left.name} to be removed", lambda: not left.exists(), 30)
        self.assertEqual(mine.read_text(), "mine")

    def test_no_replica_is_written_through_a_link(self):
        target, link = self.cluster.base / "target", self.cluster[2].dir / self.database / "a.db"
        target.write_text("mine")
        link.parent.mkdir()
        link.symlink_to(target)
        self.cluster.make_lead(self.cluster[1])
        self.add("a.db", "a")
        wait_for("the link to be named", lambda: "a symbolic link has" in self.cluster[2].http("/readyz")[1])
        link.unlink()
        self.everywhere("a.db", "a")
        self.assertEqual(target.read_text(), "mine")


class TestRestart(FileTest):
    def test_old_drops_spare_what_has_their_names_now(self):
        def listing():
            return {p: p.lstat().st_ino for p in self.folder.rglob("*") if "-" not in p.name or "kept" in p.name}
        for name in "gone/a.db", "moved/a.db", "file/a.db", "folder", "link.db", "text.db", "empty.db":
            (self.folder / name).parent.mkdir(exist_ok=True)
            self.add(name, "old")
        self.shell("rm -r gone file folder text.db; mkdir folder; echo text >text.db; : >empty.db; "
                   "mv link.db target.db; ln -s target.db link.db; mv moved target; ln -s target moved")
        self.add("file", "new")
        self.add("folder/a.db", "new")
        before, node = listing(), self.cluster[1]
        node.kill(signal.SIGTERM)
        node.start()
        for name in "file", "folder/a.db", "target.db", "target/a.db":
            self.add(name, "later")
        self.cluster.wait_healthy()
        self.assertEqual(listing(), before)
        self.assertNotRegex(node.log(), "database_not_removed|files_removed")

    def test_old_drops_set_aside_a_backup_that_was_put_back(self):
        backup, node = self.cluster.base / "backup", self.cluster[1]
        for name in "copied", "moved":
            (self.folder / name).mkdir()
            self.add(f"{name}/a.db", name)
        self.shell(f"cp -a . {backup}; rm -r copied moved")
        node.kill(signal.SIGTERM)
        self.shell(f"cp -a {backup}/copied .")
        (backup / "moved").rename(self.folder / "moved")
        node.start()
        for name in "copied", "moved":
            file = self.folder / name / "a.db"
            harness.wait_for("it to be set aside", lambda: not file.with_name("a.db-pos").exists())
            kept, = file.parent.glob("a.db.kept-*Z")
            kept.rename(file)
            self.cluster.wait_converged(f"{self.database}/{name}/a.db")
            self.everywhere(f"{name}/a.db", name)


class TestRestartAlone(TestRestart):
    nodes = 1


class TestBySeccomp(EitherWay, FileTest):
    def test_no_commit_is_lost_in_a_rename(self):
        self.add("a.db", 0)
        self.everywhere("a.db", "0")
        writer = harness.Client(self.cluster[2].dir / self.database / "a.db")
        self.addCleanup(writer.close)
        committed = [0]

        def write():
            try:
                while True:
                    writer.sql("INSERT INTO t VALUES (?)", len(committed))
                    committed.append(len(committed))
            except SqlError:
                pass

        thread = threading.Thread(target=write, daemon=True)
        thread.start()
        wait_for("commits", lambda: len(committed) > 10)
        self.file("rename", "a.db", "b.db")
        thread.join(30)
        self.everywhere("b.db", ",".join(map(str, committed)))

    def race(self, other, *lines):
        """Which of two renames on two nodes has succeeded; exactly one must."""
        for program, line in zip((self.p, other), lines):
            program.send(f".file {line}")
        results = self.p.receive() + other.receive()
        self.assertEqual(results.count("0"), 1, f"{lines} {results} {self.p.stderr()} {other.stderr()}")
        return results.index("0")

    def test_of_two_renames_that_exclude_each_other_one_succeeds(self):
        there = self.cluster[2].dir / self.database
        there.mkdir()
        other = self.start(cwd=there)
        for i in range(10):
            for name in "a", "b", "c":
                self.add(f"{i}{name}", name)
                self.everywhere(f"{i}{name}", name)
            winner = self.race(other, f"noreplace|{i}a|{i}", f"noreplace|{i}b|{i}")
            self.everywhere(f"{i}", "ab"[winner])
            self.everywhere(f"{i}{'ba'[winner]}", "ba"[winner])
            winner = self.race(other, f"rename|{i}c|{i}d", f"rename|{i}c|{i}e")
            self.everywhere(f"{i}{'de'[winner]}", "c")

    def test_a_node_that_was_down_catches_up_first(self):
        self.add("a.db", "dropped")
        self.everywhere("a.db", "dropped")
        self.cluster.make_follow(self.cluster[1])
        self.cluster[1].kill()
        here, self.p = self.p, self.start(cwd=self.cluster[2].dir / self.database)
        self.p.do(".timeout 20000")
        self.file("unlink", "a.db")
        self.add("a.db", "current")
        self.add("b.db", "replaced")
        make_plain(self.cluster.base / "new.db", "new")
        second = self.start(cwd=self.folder)
        here.send(".file rename|a.db|c.db")
        second.send(f".file rename|{self.cluster.base}/new.db|b.db")
        self.assertFalse(second.has_answer(0.5))
        self.cluster[1].start()
        self.assertEqual(here.receive() + second.receive(), ["0", "0"], here.stderr() + second.stderr())
        for name, rows in ("a.db", None), ("b.db", "new"), ("c.db", "current"):
            self.everywhere(name, rows)

    def test_a_folder_is_renamed_with_the_databases_that_this_node_has_missed(self):
        (self.folder / "x").mkdir()
        self.add("x/a.db", "a")
        self.everywhere("x/a.db", "a")
        self.cluster.make_follow(self.cluster[1])
        self.cluster[1].kill()
        with harness.Client(self.cluster[2].dir / self.database / "x/missed.db", timeout=20.0) as c:
            c.sql("CREATE TABLE t AS SELECT 'missed' AS x")
        self.p.send(".file rename|x|y")
        self.assertFalse(self.p.has_answer(0.5))
        self.cluster[1].start()
        self.assertEqual(self.p.receive(), ["0"], self.p.stderr())
        self.everywhere("y/missed.db", "missed")

    def test_side_files_are_not_moved_without_their_database(self):
        """The folder is listed without b.db, once the rename has waited 2 s for the daemon."""
        (self.folder / "x").mkdir()
        self.add("x/a.db", "a")
        self.add("x/b.db", "b")
        self.cluster.make_follow(self.cluster[1])
        self.cluster[1].kill()
        for ending in "", "-wal", "-shm", "-pos":
            (self.folder / f"x/b.db{ending}").unlink()
        self.p.send(".file rename|x|y")
        wait_for("the rename to begin", (self.folder / "y").exists, 30)
        self.cluster[1].start()
        self.assertEqual(self.p.receive(), ["0"], self.p.stderr())
        self.everywhere("y/b.db", "b")
        self.everywhere("x/b.db", None)

    def test_other_folders_are_renamed_without_the_daemon_but_not_silently(self):
        (self.folder / "x").mkdir()
        self.file("rename", "x", "y")
        self.assertEqual(self.p.stderr(), "")
        self.cluster.make_follow(self.cluster[1])
        self.cluster[1].kill()
        self.file("rename", "y", "z", reason="on this node only")
        self.assertEqual(os.listdir(self.folder), ["z"])

    def test_folders_whose_databases_have_not_arrived_yet(self):
        for folder in "x", "other":
            (self.folder / folder).mkdir()
        second = self.start(cwd=self.folder)
        self.cluster.make_follow(self.cluster[1])
        self.stop([self.cluster[1]])
        for folder in "x", "taken":
            (self.cluster[2].dir / self.database / folder).mkdir(parents=True)
            with harness.Client(self.cluster[2].dir / self.database / folder / "a.db", timeout=20.0) as c:
                c.sql("CREATE TABLE t AS SELECT 'missed' AS x")
        self.p.send(".file rename|x|y")
        second.send(".file rename|other|taken")
        self.assertFalse(self.p.has_answer(0.5) or second.has_answer(0))
        self.cluster[1].kill(signal.SIGCONT)
        self.assertEqual(self.p.receive() + second.receive(), ["0", str(errno.ENOTEMPTY)], self.p.stderr())
        self.everywhere("y/a.db", "missed")
        self.everywhere("x/a.db", None)

    def test_a_folder_with_a_busy_database_stays_whole(self):
        (self.folder / "x").mkdir()
        self.add("x/a.db", "a")
        self.add("x/b.db", "b")
        with harness.Client(self.folder / "x/b.db") as writer:
            writer.sql("BEGIN IMMEDIATE")
            self.file("rename", "x", "y", error=errno.EBUSY, reason="x/b.db")
        self.everywhere("x/a.db", "a")
        self.everywhere("y", None)

    def test_no_signal_can_make_the_kernel_repeat_a_rename(self):
        """Some kernels repeat a call that is answered while its caller sleeps interruptibly."""
        self.add("a.db", "a")
        status = pathlib.Path(f"/proc/{self.p.pid()}/status")
        with harness.Client(self.folder / "a.db") as writer:
            writer.sql("BEGIN IMMEDIATE")
            self.p.send(".file rename|a.db|b.db")
            wait_for("an uninterruptible sleep", lambda: "State:\tD" in status.read_text())
        self.assertEqual(self.p.receive(), ["0"], self.p.stderr())
        self.everywhere("b.db", "a")

    def test_a_process_that_only_deletes_dies_with_the_supervisor(self):
        self.add("a.db", "a")
        self.p = self.start(before=[harness.CLI, "run", "--", "sh", "-c", '"$0"; true'], cwd=self.folder)
        pid = self.p.pid()
        self.p.process.send_signal(signal.SIGSTOP)
        with self.delayed("unlink|a.db"):
            os.kill(self.p.supervisor(), signal.SIGKILL)
            wait_for("its end or an answer", lambda: harness.has_ended(pid) or self.p.has_answer(0))
        self.assertFalse(self.p.has_answer(0))

    def test_it_waits_for_a_daemon_that_restarts(self):
        self.add("a.db", "a")
        self.cluster[1].kill(signal.SIGTERM)
        self.p.send(".file rename|a.db|b.db")
        self.cluster[1].start()
        self.assertEqual(self.p.receive(), ["0"], self.p.stderr())
        self.everywhere("b.db", "a")
        self.everywhere("a.db", None)

    def test_a_path_through_proc_self_is_not_the_supervisors(self):
        self.add("a.db", "a")
        (self.folder / "own").symlink_to("/proc/self/fd")
        for fd in range(3, 30):
            self.p.do(f".file truncate|own/{fd}|0")
        self.everywhere("a.db", "a")

    @unittest.skipUnless(os.geteuid() == 0, "needs root")
    def test_another_user_has_the_rights_of_a_drop(self):
        for folder in self.cluster[1].dir.parents[:2]:
            folder.chmod(0o755)
        group = self.cluster[1].dir.stat().st_gid
        rm = f".spawn setpriv --reuid=54321 --regid={group} --clear-groups rm -f a.db"
        self.add("a.db", "a")
        (self.folder / "a.db").chmod(0o640)
        self.assertRaises(SqlError, self.p.do, rm)
        self.assertIn("permission to write", self.p.stderr())
        self.everywhere("a.db", "a")
        (self.folder / "a.db").chmod(0o660)
        self.p.do(rm)
        self.everywhere("a.db", None)


class TestWithoutHistory(FileTest):
    nodes = 1
    env = {"FLOTILLA_HISTORY": "0"}

    def test_a_drop_in_doubt_is_no_error_and_spares_a_new_database_of_that_name(self):
        """A full stderr stops the agent before its drop, at the note about the kept copy."""
        self.add("a.db", "old")
        reader, writer = os.pipe()
        for fd in reader, writer:
            self.addCleanup(os.close, fd)
        size = os.write(writer, bytes(fcntl.fcntl(writer, fcntl.F_GETPIPE_SZ)))
        p = self.start(before=["sh", "-c", f'exec "$0" run --quiet -- "$1" 2>/dev/fd/{writer}', harness.CLI],
                       cwd=self.folder, pass_fds=[writer])
        p.send(".file unlink|a.db")
        agent = wait_for("the agent", lambda: find_agent(p.process.pid))
        wait_for("its note", lambda: pathlib.Path(f"/proc/{agent}/syscall").read_text().split()[1:2] == ["0x2"])
        self.cluster[1].kill()
        self.cluster[1].start()
        self.file("unlink", "a.db")
        self.add("a.db", "new")
        os.read(reader, size)
        with self.assertRaises(harness.ClientDied):
            p.receive()
        self.everywhere("a.db", "new")

    def test_a_copy_is_kept(self):
        self.add("a.db", "replaced")
        self.add("b.db", "deleted")
        self.file("rename", "b.db", "a.db", reason="a copy is kept")
        self.file("rmtree", self.folder, reason="a copy is kept")
        copies = sorted(self.cluster[1].dir.glob(f"{self.database}+a.db.kept-*Z"))
        self.assertEqual([query(copy) for copy in copies], ["replaced", "deleted"])


if __name__ == "__main__":
    harness.main()
