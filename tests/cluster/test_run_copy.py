#!/usr/bin/python3
"""BEGIN IMMEDIATE, copy the file, COMMIT: under `flotilla run` the copy has every commit, or fails (doc/reference/files.md)."""
import contextlib
import itertools
import os
import shutil
import sqlite3
import subprocess
import unittest

import harness
from running import SHARED, STATIC, Programs

INSERT = "INSERT INTO t VALUES (1)"
NOBODY = 65534
WARNING = "may be only in its WAL"
BACKUP = f"""
import shutil, sqlite3, subprocess, sys
path, copy, begin, copier = sys.argv[1:]
db, reader = (sqlite3.connect(path, timeout=20, isolation_level=None) for _ in range(2))
for _ in range(10):
    db.execute("{INSERT}")
cursor = reader.execute("SELECT * FROM t")
db.execute(begin)
shutil.copy(path, copy) if copier == "self" else subprocess.run([copier, path, copy], check=True)
db.execute("COMMIT")
"""


class TestCopyUnderLock(Programs, harness.ClusterTest):
    env = harness.PATIENT

    def setUp(self):
        super().setUp()
        self.make_table()
        self.path, self.copy = self.cluster[1].db(self.database), self.cluster.base / "copy"

    def under_run(self, *command, way=(), fails=False):
        done = subprocess.run([harness.CLI, "run", *way, "--", *command], text=True, capture_output=True,
                              env=harness.child_environment(sanitized_extension=BACKUP in command or "sqlite3" in command),
                              timeout=60 * harness.SLOWNESS)
        self.assertEqual(done.returncode != 0, fails, done.stderr)
        return done.stderr

    def cp(self):
        return self.under_run("cp", self.path, self.copy)

    def assert_copied(self, stderr, rows):
        with contextlib.closing(sqlite3.connect(self.copy)) as db:
            self.assertEqual(db.execute("SELECT count(*) FROM t").fetchall(), [(rows,)], stderr)
        self.assertNotIn(WARNING, stderr)

    def next_writer(self, waiting):
        p = harness.wait_for("the next writer", lambda: next((w for w in waiting if w.has_answer(0)), None))
        p.receive()
        waiting.remove(p)
        return p

    def test_beside_an_open_cursor_by_each_way(self):
        cases = itertools.product(([], ["--how=extension"], ["--how=seccomp"]),
                                  (("BEGIN IMMEDIATE", "self"), ("BEGIN EXCLUSIVE", "cp")))
        for i, (way, how) in enumerate(cases, 1):
            with self.subTest(way=way, how=how):
                said = self.under_run("/usr/bin/python3", "-c", BACKUP, self.path, self.copy, *how, way=way)
                self.assert_copied(said, 10 * i)

    def test_by_the_sqlite3_shell(self):
        copy = f"SELECT writefile('{self.copy}', readfile('{self.path}'))"
        for rows, way in enumerate(([], ["--how=extension"], ["--how=seccomp"]), 1):
            said = self.under_run("sqlite3", self.path, ".timeout 20000", INSERT, "BEGIN IMMEDIATE", copy, "COMMIT", way=way)
            self.assert_copied(said, rows)

    def test_with_commits_of_another_node(self):
        other = self.client(2)
        for i, kind in enumerate((SHARED, STATIC), 1):
            p = self.program(1, kind, 20000)
            for _ in range(5):
                p.do(INSERT)
                other.sql(INSERT)
            p.do("BEGIN IMMEDIATE")
            self.assert_copied(self.cp(), 10 * i)
            p.do("COMMIT")

    def test_a_waiting_writer_gives_up_its_snapshot(self):
        first, *others = (self.program(1, SHARED, 60000) for _ in range(3))
        first.do(f"{INSERT}; BEGIN IMMEDIATE; {INSERT}")
        for p in others:
            p.do("ATTACH ':memory:' AS other")  # with one database, it would wait without a snapshot
            p.send("BEGIN IMMEDIATE")
            self.assertFalse(p.has_answer(0.2))
        first.do("COMMIT")
        for rows in 2, 3:
            p = self.next_writer(others)
            self.assert_copied(self.cp(), rows)
            p.do(f"{INSERT}; COMMIT")

    def test_more_writers_wait_than_there_are_read_marks(self):
        holder, *waiting = (self.program(1, SHARED, 60000) for _ in range(8))
        holder.do("BEGIN IMMEDIATE")
        for p in waiting:
            p.send("BEGIN IMMEDIATE")
        for rows in range(1, 19):  # each joins the queue again, at another snapshot
            holder.do(f"{INSERT}; COMMIT")
            holder.send("BEGIN IMMEDIATE")
            waiting.append(holder)
            holder = self.next_writer(waiting)
            if rows % 6 == 0:
                self.assert_copied(self.cp(), rows)
        while waiting:
            holder.do("COMMIT")
            holder = self.next_writer(waiting)

    def test_by_a_program_without_the_preloaded_library(self):
        p = self.program(1, SHARED)
        p.do(f"BEGIN IMMEDIATE; {INSERT}; COMMIT; BEGIN IMMEDIATE")
        self.assert_copied(self.under_run("env", "-i", shutil.which("cp"), self.path, self.copy), 1)

    @unittest.skipUnless(os.geteuid() == 0, "takes root")
    def test_for_a_user_who_may_only_read_it_fails(self):
        """Root obeys a file's mode without its capabilities."""
        fence = f"{self.path}-fence"
        os.chown(self.path, NOBODY, -1)
        self.path.chmod(0o640)
        harness.wait_for("the other files to follow", lambda: os.stat(fence).st_mode & 0o777 == 0o640, 60)
        reader, p = self.program(1, SHARED), self.program(1, SHARED)
        reader.do("BEGIN; SELECT * FROM t")
        p.do(f"{INSERT}; BEGIN IMMEDIATE")
        for _ in "with the other files", "without them":
            said = self.under_run("setpriv", "--bounding-set=-dac_override,-dac_read_search", "--inh-caps=-all", "cp",
                                  self.path, self.copy, fails=True)
            self.assertIn("this user may not checkpoint it", said)
            os.chown(fence, NOBODY, NOBODY)

    def test_beside_an_older_reader_it_fails(self):
        reader, p = self.program(1, SHARED), self.program(1, STATIC)
        reader.do("BEGIN; SELECT * FROM t")
        p.do(INSERT)
        self.assertIn(WARNING, self.cp())  # without the lock, it may be a look at the header
        self.copy.unlink()
        p.do("BEGIN IMMEDIATE")
        for copier in (["cp", self.path, self.copy], ["env", "-i", shutil.which("cp"), self.path, self.copy],
                       ["sha256sum", self.path],
                       ["sqlite3", ":memory:", f"SELECT writefile('{self.copy}', readfile('{self.path}'))"]):
            with self.subTest(copier[0]):
                self.assertIn("a reader has an older snapshot", self.under_run(*copier, fails=True))
                self.assertFalse(self.copy.exists())
        self.assertEqual(reader.do("SELECT * FROM t; COMMIT"), [])
        self.assert_copied(self.cp(), 1)


if __name__ == "__main__":
    harness.main()
