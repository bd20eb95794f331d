#!/usr/bin/python3
"""Under `flotilla run`, files that are not SQLite's work whatever they are called, and settings that
cannot be replicated are named."""
import errno
import shutil
import subprocess
import unittest

import harness
from harness import SqlError, wait_for
from running import SHARED, STATIC, Programs

# Uses each file as Berkeley DB, GDBM, bbolt and LMDB do; first new, then existing, then empty.
STORE = """
import fcntl, mmap, os, sqlite3, sys
os.chdir(sys.argv[1])
os.umask(0o027)
sqlite3.connect("real.db").execute("CREATE TABLE t(x)")
names = "x.db", "x.db-wal", "x.db-shm", "x.db-journal", "x.db-pos", "y.db-wal", "y-journal", "z"
for flags, mode in (0, 0o666), (os.O_NOFOLLOW, 0o600), (os.O_TRUNC, 0o644), (os.O_NOFOLLOW, 0o644):
    for size_after in 8192, 0, 1:
        files = [os.open(name, os.O_RDWR | os.O_CREAT | flags, mode) for name in names]
        for fd in files:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            fcntl.lockf(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            with os.fdopen(os.dup(fd), "wb") as copy:
                copy.write(b"a")
            os.writev(fd, [b"b", b"c"])
            os.ftruncate(fd, 8192)
            with mmap.mmap(fd, 8192) as m:
                m[3:4] = b"d"
            os.fsync(fd)
            print(os.pread(fd, 100, 0), mode == 0o644 or os.fstat(fd).st_mode)
            os.ftruncate(fd, size_after)
            if size_after != 1:
                os.close(fd)
    for name in reversed(names):
        print(open(name).read(), os.unlink(name), os.path.exists(name))
"""


class TestOthers(Programs, harness.ClusterTest):
    env = harness.PATIENT

    def run_quietly(self, *command):
        return self.cluster.cli("run", "--quiet", *map(str, command))

    def test_other_files_work_as_in_a_plain_directory(self):
        plain = self.cluster.base / "plain"
        plain.mkdir()
        expected = subprocess.check_output([harness.PYTHON, "-c", STORE, plain], text=True, timeout=60)
        for way, options in ("extension", []), ("seccomp", ["--how=seccomp"]):
            folder = self.cluster[1].dir / way
            folder.mkdir()
            done = self.run_quietly(*options, "--", harness.PYTHON, "-c", STORE, folder)
            self.assertEqual(done.stdout, expected, done.stderr)
            self.assertNotIn("replicated", done.stderr)

    def test_a_link_gives_no_writable_descriptor(self):
        self.make_table()
        link = self.cluster.base / "link"
        link.symlink_to(self.cluster[1].db(self.database))
        for row in self.start().do(f".scribble {link}"):
            self.assertRegex(row, rf"^1\|{errno.EBADF}\|{errno.EBADF}\|")

    def said_about(self, sql, quiet=("--quiet",)):
        p = self.start(before=[harness.CLI, "run", *quiet, "--"])
        p.open(self.cluster[1].db(self.database)).send(sql)
        p.process.stdin.close()
        p.process.wait(60)
        return p.stderr()

    def test_modes_are_named_at_the_first_start_and_at_the_next(self):
        for i, (mode, cure) in enumerate((
                *((f"journal_mode={m}", "journal_mode=WAL")
                  for m in ("TRUNCATE", "PERSIST", "MEMORY", "OFF")),
                ("locking_mode=EXCLUSIVE", "locking_mode=NORMAL"),
                ("locking_mode=EXCLUSIVE; PRAGMA journal_mode=WAL", "locking_mode=NORMAL"))):
            self.database = f"mode{i}"
            self.assertIn(cure, self.said_about(f"PRAGMA {mode}; CREATE TABLE t(x)"), mode)
            self.assertIn(cure, self.said_about(f".timeout 0\nPRAGMA {mode}; CREATE TABLE u(x)"), mode)

    def test_the_default_journal_mode_is_named_as_a_precaution(self):
        sql = "PRAGMA journal_mode=DELETE; CREATE TABLE t(x)"
        self.assertIn("journal_mode=DELETE", self.said_about(sql, quiet=()))
        self.assertIn("journal_mode=WAL", self.said_about(f"{sql}\n.exec true"))
        p = self.program(1)
        self.assertRaises(SqlError, p.do, sql)
        wait_for("the reason", lambda: "journal_mode=WAL" in p.stderr())

    def test_nothing_is_said_about_a_program_that_needs_no_change(self):
        path = self.cluster[1].db(self.database)
        self.assertEqual(self.said_about(f"CREATE TABLE t(x); VACUUM INTO '{path}.copy'" +
                                         f"\n.open {path}\nINSERT INTO t VALUES (1)" * 3), "")

    def test_nothing_is_said_when_one_of_two_connections_closes(self):
        self.make_table()
        script = ("import os, sqlite3, sys; pool = [sqlite3.connect(sys.argv[1]) for _ in 'ab']; "
                  "[c.execute('SELECT * FROM t').fetchall() for c in pool]; pool[0].close(); os._exit(0)")
        done = self.run_quietly("--how=seccomp", "--", harness.PYTHON, "-c", script,
                                self.cluster[1].db(self.database))
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertNotIn("journal_mode", done.stderr)

    def test_a_program_without_the_usual_locks_is_told_and_writes_nothing(self):
        for kind in SHARED, STATIC:
            for option in "nolock=1", "vfs=unix-none", "vfs=unix-dotfile":
                p, path = self.start(kind), self.cluster[1].db(self.database)
                with self.assertRaisesRegex(SqlError, option.replace("vfs=", "")):
                    p.open(f"file:{path}?{option}").do("CREATE TABLE t(x)")
                self.assertEqual(path.stat().st_size, 0)

    @unittest.skipUnless(shutil.which("sqlcipher"), "needs sqlcipher")
    def test_an_encrypted_database_is_named(self):
        sql = "PRAGMA key = 'k'; CREATE TABLE IF NOT EXISTS t(x); INSERT INTO t VALUES (1)"
        old, new = self.cluster[1].dir / "old.cipher", self.cluster[1].dir / "new.cipher"
        subprocess.run(["sqlcipher", old, sql], check=True, capture_output=True, timeout=60)
        for path in old, new:
            done = self.run_quietly("--", "sqlcipher", path, sql)
            self.assertRegex(done.stderr, "flotilla: .*encrypted.*outside the node's directory")
            self.assertEqual(done.returncode == 0, path == old, done.stderr)


if __name__ == "__main__":
    harness.main()
