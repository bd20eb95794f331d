#!/usr/bin/python3
"""A WAL, a journal or an index arrives apart from its database. What it holds becomes the database or
is kept with a file that opens, and no commit of the cluster is lost."""
import contextlib
import fcntl
import os
import pathlib
import shutil
import signal
import sqlite3
import subprocess

import harness
import rot
from harness import wait_for
from test_adopt import ADOPTED, AdoptTest, count, files

ROWS = 300
CLOSES = {"FLOTILLA_CLOSE_AFTER": "1s"}


def is_free(fence):
    with open(fence, "r+b") as f, contextlib.suppress(BlockingIOError):
        fcntl.lockf(f, fcntl.LOCK_EX | fcntl.LOCK_NB, 1)
        return True
    return False


class SideFiles(AdoptTest):

    def setUp(self):
        super().setUp()
        self.node = self.cluster[1]
        self.file = self.node.db(self.database)
        self.source = self.cluster.base / self.file.name

    def snapshot(self, script, *suffixes):
        """self.source gets the files of a program that has run the script, and is still running."""
        path = f"{self.source}.live"
        with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as db:
            db.executescript(script)
            for suffix in "", *suffixes:
                shutil.copy(path + suffix, f"{self.source}{suffix}")

    def with_wal(self):
        """The database file has one row, and the WAL the others."""
        self.snapshot("PRAGMA journal_mode=WAL; PRAGMA synchronous=OFF; CREATE TABLE t(x); CREATE TABLE later(x);"
                      "INSERT INTO t VALUES (0); PRAGMA wal_checkpoint(TRUNCATE);"
                      + "INSERT INTO t VALUES (1);" * (ROWS - 1), "-wal", "-shm")

    def with_journal(self):
        """The database file has half of an update, which the journal undoes."""
        self.snapshot("CREATE TABLE t(x, pad); CREATE TABLE later(x);"
                      f"WITH n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < {ROWS}) "
                      "INSERT INTO t SELECT 0, zeroblob(2000) FROM n;"
                      "PRAGMA cache_size=10; BEGIN; UPDATE t SET x = 2", "-journal")

    def put(self, command, *suffixes):
        subprocess.run([command, *(f"{self.source}{s}" for s in suffixes), self.node.dir], check=True)

    def adopt(self, rows=1):
        self.put("cp", "")
        self.wait_everywhere(rows)

    def commit(self, node=None):
        def insert():
            with (node or self.node).client(self.database, timeout=15) as c:
                c.sql("INSERT INTO later VALUES (1)")
            return True
        wait_for("a commit", insert, ADOPTED)

    def wait_closed(self):
        wait_for("it to be closed", lambda: not any(
            os.path.realpath(fd) == f"{self.file}-pos"
            for fd in pathlib.Path(f"/proc/{self.node.pid()}/fd").iterdir()), 20)

    def assert_kept(self, where="1"):
        """Status and the log name a file that has all rows."""
        name = wait_for("status to name a copy", lambda: [
            n for n in files(self.node) if n.startswith(f"{self.file.name}.kept-")][0], ADOPTED)
        self.assertRegex(self.node.log(), f'event=file_kept file="?{name}')
        self.cluster.wait_healthy()
        with contextlib.closing(sqlite3.connect(self.node.dir / name)) as db:
            self.assertEqual(db.execute("PRAGMA integrity_check").fetchall(), [("ok",)])
            self.assertEqual(db.execute(f"SELECT count(*) FROM t WHERE {where}").fetchone(), (ROWS,))

    def assert_goes_on(self, commits=0, rows=1):
        self.commit()
        self.cluster.wait_converged(self.database)
        self.wait_everywhere(rows)
        self.assertEqual(count(self.file, "later"), commits + 1)


class Late:

    def settle(self):
        """The state in which the late file finds the database."""

    def check_wal(self, command, *suffixes, commits=0):
        self.with_wal()
        self.adopt()
        for _ in range(commits):
            self.commit()
        self.settle()
        self.put(command, *suffixes)
        self.assert_kept()
        self.assert_goes_on(commits)

    def test_cp(self):
        self.check_wal("cp", "-wal")

    def test_mv(self):
        self.check_wal("mv", "-wal")

    def test_cp_with_the_index_after_a_commit(self):
        self.check_wal("cp", "-shm", "-wal", commits=1)

    def test_journal(self):
        self.with_journal()
        self.adopt(ROWS)
        self.commit()
        self.settle()
        self.put("cp", "-journal")
        self.assert_kept("x = 0")
        self.assert_goes_on(1, ROWS)


class Open(Late):

    def test_cp_over_commits_that_only_the_wal_has(self):
        self.with_wal()
        self.adopt()
        reader = self.plain(self.node)
        reader.sql("BEGIN")
        reader.sql("SELECT * FROM t")
        self.commit()
        self.put("cp", "-wal")
        wait_for("it to be noticed", lambda: f"files_overwritten db={self.database} " in self.node.log())
        reader.close()
        self.assert_kept()
        self.assert_goes_on(1)

    def test_cp_just_before_a_commit(self):
        self.with_wal()
        self.adopt()
        with rot.at_once(self.node.dir):
            self.put("cp", "-wal")
        self.commit(self.cluster[self.nodes])
        self.assert_kept()
        self.assert_goes_on(1)

    def check_behind_a_commit(self, *suffixes):
        """The client has its answer, and the daemon has yet to take the fence back."""
        self.with_wal()
        self.adopt()
        with self.node.client(self.database) as client:
            for commits in range(1, 1000):
                client.sql("BEGIN")
                client.sql("INSERT INTO later VALUES (1)")
                try:
                    client.call("sql_then_signal", "main", "COMMIT", self.node.pid(), signal.SIGSTOP)
                    wait_for("it to stop", lambda: rot.is_stopped(self.node.pid()))
                    if is_free(f"{self.file}-fence"):
                        self.put("cp", *suffixes)
                        break
                finally:
                    os.kill(self.node.pid(), signal.SIGCONT)
        self.assert_kept()
        self.assert_goes_on(commits)

    def test_cp_just_behind_a_commit(self):
        self.check_behind_a_commit("-wal")

    def test_cp_with_the_index_just_behind_a_commit(self):
        self.check_behind_a_commit("-shm", "-wal")

    def test_the_index_alone_changes_nothing(self):
        self.with_wal()
        self.adopt()
        self.put("cp", "-shm")
        wait_for("it to be read again", lambda: count(self.file) == 1, ADOPTED)
        self.assert_goes_on()


class TestOpen(Open, SideFiles):

    def test_the_wal_comes_first(self):
        self.with_wal()
        self.put("cp", "-wal")
        self.client(self.node, "other").sql("CREATE TABLE t(x)")
        self.adopt(ROWS)

    def test_the_wal_comes_first_and_another_node_takes_the_name(self):
        self.with_wal()
        self.put("cp", "-wal")
        self.client(2).sql("CREATE TABLE t AS SELECT 1")
        name = wait_for("status to name it", lambda: [
            n for n in files(self.node) if n.startswith(f"{self.file.name}-wal.kept-")][0])
        self.assertEqual((self.node.dir / name).read_bytes(), pathlib.Path(f"{self.source}-wal").read_bytes())
        self.wait_everywhere(1)

    def test_a_copy_of_the_wal_that_stalls_is_waited_for(self):
        self.with_wal()
        data = pathlib.Path(f"{self.source}-wal").read_bytes()
        with open(f"{self.file}-wal", "wb", buffering=0) as wal:
            wal.write(data[:65536])
            self.put("cp", "")
            self.wait_state(self.node, "is it being copied")
            wal.write(data[65536:])
        self.wait_everywhere(ROWS)

    def check_down(self, is_connected):
        self.with_wal()
        self.adopt()
        if is_connected:
            self.plain(self.node).sql("SELECT * FROM t")
        self.node.kill(signal.SIGTERM)
        self.put("cp", "-wal")
        self.node.start()
        self.assert_kept()
        self.assert_goes_on()

    def test_down(self):
        self.check_down(False)

    def test_down_while_a_connection_keeps_the_index(self):
        self.check_down(True)

    def test_down_and_a_guest_writes(self):
        self.with_wal()
        self.adopt()
        guest = self.client(self.node)
        guest.sql("SELECT * FROM t")
        self.node.kill(signal.SIGTERM)
        self.put("cp", "-wal")
        self.assertRaises(harness.SqlError, guest.sql, "INSERT INTO later VALUES (1)")
        guest.close()
        self.commit()
        self.node.start()
        self.assert_kept()
        self.assert_goes_on(1)


class TestOpenAlone(Open, SideFiles):
    nodes = 1

    def test_a_reader_finds_the_overwritten_wal_before_the_daemon_does(self):
        """It blames the disk. That page goes with the WAL, and so must the blame."""
        self.with_wal()
        self.adopt()
        reader = self.plain(self.node)
        reader.sql("BEGIN")
        reader.sql("SELECT * FROM t")
        self.commit()
        wal = pathlib.Path(f"{self.file}-wal")
        rot.flip(wal, 32 + rot.wal_frames(self.file) * (24 + reader.one("PRAGMA page_size")) - 1)
        self.assert_sql_fails((harness.CORRUPT,), lambda: self.client(self.node).sql("SELECT * FROM later"))
        wait_for("the blame", lambda: f"page_corrupt db={self.database} " in self.node.log())
        self.put("cp", "-wal")
        wait_for("it to be noticed", lambda: f"files_overwritten db={self.database} " in self.node.log())
        reader.close()
        self.assert_kept()
        self.assert_goes_on(1)

    def test_a_journal_while_it_is_down(self):
        self.with_journal()
        self.adopt(ROWS)
        self.commit()
        self.node.kill(signal.SIGTERM)
        self.put("mv", "-journal")
        self.node.start()
        self.assert_kept("x = 0")
        self.assert_goes_on(1, ROWS)


class TestClosedAlone(Late, SideFiles):
    nodes = 1
    env = CLOSES
    settle = SideFiles.wait_closed


if __name__ == "__main__":
    harness.main()
