#!/usr/bin/python3
"""A database's files are replaced, and a program writes at once. Whether or not the daemon has looked
in between, the write fails, or goes to the cluster's version and stays."""
import contextlib
import os
import pathlib
import shutil
import signal
import sqlite3
import threading

import harness
import rot
from harness import wait_for

ROWS = 500
INSERT = "INSERT INTO t VALUES ('after', 1)"
READ = "SELECT count(*), max(y), (SELECT count(*) FROM t WHERE x > '') FROM t"


class Replacing:
    """For a ClusterTest."""
    added = 0

    def connect(self):
        """Returns what runs a statement."""
        client = self.idle.pop()
        client.open(self.node.db(self.database), timeout=20)
        return client.sql

    def spawn(self):
        self.clients.append(harness.Client())
        return self.clients[-1]

    def fill(self, then="UPDATE t SET x = 'new'"):
        """A database with nothing in its WAL, a backup of an earlier state, and processes that are
        ready to open it."""
        self.node, self.added = self.cluster[1], 0
        self.path, self.backup = self.node.db(self.database), self.outside("backup")
        with self.node.client(self.database) as c:
            c.sql("CREATE TABLE t(x, y)")
            c.sql("CREATE INDEX i ON t(x)")
            c.sql("WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < ?) "
                  "INSERT INTO t SELECT 'old', hex(randomblob(50)) FROM n", ROWS)
            c.sql("VACUUM INTO ?", str(self.backup))
            c.sql("UPDATE t SET x = 'new'")
            c.sql(then)
        self.cluster.wait_converged(self.database)
        self.idle = [self.spawn() for _ in range(2)]
        self.settle()

    def settle(self):
        rot.wait_copied(self.path)

    def outside(self, name):
        return self.cluster.dir / f"{self.database}-{name}"

    def misled(self):
        """A connection that has read whatever is there now."""
        run = self.connect()
        with contextlib.suppress(harness.SqlError):
            run(READ)
        return run

    def write(self, run, sql=INSERT):
        with contextlib.suppress(harness.SqlError):
            run(sql)
            self.added += 1

    def wait_writable(self):
        def writes():
            with self.node.client(self.database, timeout=20) as c:
                c.sql("PRAGMA user_version = 1")
            return True
        wait_for("a new connection to write", writes, 30)

    def assert_right(self):
        self.wait_writable()
        self.revive()
        self.cluster.wait_converged(self.database)
        for node in self.cluster.running():
            with node.plain(self.database) as c:
                self.assertEqual(c.one("PRAGMA integrity_check"), "ok")
                self.assertEqual([*c.sql("SELECT sum(x = 'new'), sum(x = 'after'), count(*) "
                                         "FROM t NOT INDEXED")[0]],
                                 [ROWS, self.added, ROWS + self.added])

    def kept_rows(self, sql):
        (kept,) = self.node.dir.glob(f"{self.database}.db.kept-*Z")
        with contextlib.closing(sqlite3.connect(kept)) as c:
            return c.execute(sql).fetchall()


class AnyClient(Replacing):
    """What holds for every way in, and every release of the extension."""

    def test_mv_and_write(self):
        self.fill()
        self.backup.rename(self.path)
        self.write(self.connect())
        self.assert_right()

    def test_cp_of_another_schema_with_the_same_number(self):
        self.fill(then="CREATE INDEX later ON t(y)")
        shutil.copyfile(self.backup, self.path)
        run = self.misled()
        self.write(run)
        self.wait_writable()
        self.write(run)
        self.assert_right()

    def test_cp_and_back(self):
        self.fill()
        shutil.copy2(self.path, self.outside("right"))
        shutil.copyfile(self.backup, self.path)
        run = self.misled()
        shutil.copy2(self.outside("right"), self.path)
        self.write(run)
        self.assert_right()


class Swaps(Replacing):

    def test_mv_and_back(self):
        self.fill()
        self.path.rename(self.outside("right"))
        self.backup.rename(self.path)
        run = self.misled()
        self.outside("right").rename(self.path)
        self.write(self.connect())
        self.write(run)
        self.assert_right()

    def test_mv_and_first_use_after_the_repair(self):
        self.fill()
        before = self.connect()
        self.backup.rename(self.path)
        after = self.connect()
        self.wait_writable()
        with self.node.client(self.database) as c:
            self.write(c.sql)
        rot.wait_copied(self.path)
        self.write(before)
        self.write(after)
        self.assert_right()

    def test_moved_away_under_connections(self):
        self.fill()
        unused, used = self.connect(), self.misled()
        self.path.rename(self.outside("away"))
        self.backup.rename(self.path)
        self.wait_writable()
        self.write(self.client(self.node).sql)
        rot.wait_copied(self.path)
        for run in unused, used:
            self.write(run)
        self.assert_right()

    def test_each_file_beside_it(self):
        self.fill()
        for suffix in "-wal", "-shm", "-fence":
            self.idle += [self.spawn(), self.spawn()]
            before = self.misled()
            shutil.copyfile(f"{self.path}{suffix}", self.outside("copy"))
            self.outside("copy").rename(f"{self.path}{suffix}")
            self.write(self.connect())
            self.write(before)
            self.assert_right()

    def test_cp_onto_the_index(self):
        """A connection cannot even read then, so the node has to notice by itself."""
        self.fill()
        index = pathlib.Path(f"{self.path}-shm")
        for content in index.read_bytes(), self.backup.read_bytes()[:8192], b"":
            with self.node.client(self.database) as c:
                self.write(c.sql)
            self.settle()
            index.write_bytes(content)
            self.assert_right()


class TestOpen(AnyClient, Swaps, harness.ClusterTest):

    def test_a_new_connection_waits_for_the_repair(self):
        self.fill()
        self.node.kill(signal.SIGSTOP)
        self.backup.rename(self.path)
        client = self.client(self.node, timeout=30)
        client.send("sql", "main", INSERT, ())
        wchan = pathlib.Path(f"/proc/{client.process.pid}/wchan")
        wait_for("it to wait for the daemon", lambda: "poll" in wchan.read_text())
        self.node.kill(signal.SIGCONT)
        client.receive()
        self.path.unlink()
        self.connect()(INSERT)
        self.added = 2
        self.assert_right()
        self.assertEqual(self.kept_rows("SELECT DISTINCT x FROM t"), [("old",)])

    def test_mv_while_others_share_the_lock(self):
        self.fill()
        other, writes = self.client(self.node), threading.Event()
        other.sql("CREATE TABLE u(x)")

        def go_on():
            with contextlib.suppress(harness.SqlError):
                for _ in range(100):
                    other.many("INSERT INTO u VALUES (?)", [(1,)] * 100)
                    writes.set()
        thread = threading.Thread(target=go_on)
        thread.start()
        self.assertTrue(writes.wait(30))
        self.backup.rename(self.path)
        self.write(self.connect())
        thread.join()
        self.assert_right()

    def test_pages_that_were_changed_and_changed_back(self):
        self.fill()
        right = self.path.read_bytes()
        with open(self.path, "r+b", buffering=0) as f:
            f.write(right.replace(b"new", b"old"))
            run = self.misled()
            os.pwrite(f.fileno(), right, 0)
        self.write(run)
        self.assert_right()

    def test_truncate_and_write(self):
        self.fill()
        os.truncate(self.path, 0)
        run = self.connect()
        with contextlib.suppress(harness.SqlError):
            run("CREATE TABLE IF NOT EXISTS t(x, y)")
        self.write(run)
        self.assert_right()

    def test_a_program_without_the_extension_commits_nothing_to_deleted_files(self):
        self.fill()
        plain = self.plain(self.node)
        plain.sql(READ)
        self.path.unlink()
        self.wait_writable()
        self.write(plain.sql)
        self.assert_right()

    def test_one_database_is_moved_over_another(self):
        with self.client(1, "other") as c:
            c.sql("CREATE TABLE o AS SELECT 1")
        self.fill()
        self.node.db("other").rename(self.path)
        self.write(self.connect())
        self.assert_right()
        wait_for("the other one", lambda: self.client(1, "other").one("SELECT * FROM o") == 1)

    def test_a_drop_keeps_a_file_that_was_just_put_there(self):
        self.fill()
        admin = self.client(2, "admin")
        admin.sql("CREATE TABLE a(x)")
        self.backup.rename(self.path)
        admin.sql("SELECT flotilla_drop(?)", self.database)
        wait_for("the drop", lambda: not self.path.exists())
        self.assertEqual(self.kept_rows("SELECT DISTINCT x FROM t"), [("old",)])


if __name__ == "__main__":
    harness.main()
