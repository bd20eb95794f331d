#!/usr/bin/python3
"""Databases that nobody uses are closed, cost next to nothing, and are as safe as open ones."""
import contextlib
import os
import pathlib
import shutil
import sqlite3
import subprocess

import harness
from harness import wait_for
from rot import at_once
from test_any_name import Files, listed, make_plain, read


def summary(node):
    return node.http("/status")[1]["database_summary"]


def wait_closed(*nodes):
    for node in nodes:
        wait_for(f"node {node.id} to have all closed and checked",
                 lambda node=node: not any(map(summary(node).get, ("open", "unchecked"))), 30)


def plain_insert(path):
    with contextlib.closing(sqlite3.connect(path, timeout=0)) as c, c:
        c.execute("INSERT INTO t VALUES ('past the cluster')")


class TestNewLeader(Files, harness.ClusterTest):
    env = {"FLOTILLA_CLOSE_AFTER": "100ms"}

    def test_a_lock_is_kept_for_its_holder_although_the_next_leader_has_the_database_closed(self):
        old, (holder, heir) = self.cluster.leader(), self.cluster.followers()
        self.make(holder, "held.db", 1)
        first, second = self.open(holder, "held.db", timeout=20), self.open(heir, "held.db", timeout=20)
        first.sql("BEGIN IMMEDIATE")
        first.sql("UPDATE t SET x = x + 1")
        wait_closed(heir)
        self.assertEqual(old.http(f"/_raft/transfer?to={heir.id}", "POST")[0], 202)
        second.send("sql", "main", "UPDATE t SET x = x * 10")
        self.assertTrue(second.waiting(0.5))
        first.sql("COMMIT")
        second.receive()
        self.everywhere("held.db", [20])


class TestClosed(Files, harness.ClusterTest):
    env = {"FLOTILLA_CLOSE_AFTER": "100ms"}

    def setUp(self):
        super().setUp()
        self.file, self.node = f"{self.database}.db", self.cluster.followers()[0]
        self.path = self.node.dir / self.file
        self.make(self.node, self.file, 1)
        self.clients.pop().close()
        self.everywhere(self.file, [1])
        wait_for("it to be closed", self.is_closed)

    def is_closed(self):
        return not any(listed(n, name=self.database)[0]["open"] for n in self.cluster)

    def assert_works(self, rows):
        self.open(self.node, self.file, timeout=20).sql("INSERT INTO t VALUES (2)")
        self.everywhere(self.file, [*rows, 2])
        self.cli("verify", "--pages", "--database", self.database)

    def test_it_has_its_position_and_no_descriptor_and_reading_leaves_it_closed(self):
        position = self.cluster.wait_converged(self.database)
        self.assertEqual(position[0], "2")
        reader = self.open(self.node, self.file)
        reader.sql("PRAGMA flotilla_read = linearizable")
        self.assertEqual(reader.one("SELECT x FROM t"), 1)
        self.assertTrue(self.is_closed())
        for link in pathlib.Path(f"/proc/{self.node.pid()}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                self.assertNotIn(self.file, os.readlink(link))
        self.assert_works([1])

    def test_a_program_without_the_extension_cannot_write_to_it(self):
        with self.assertRaisesRegex(sqlite3.OperationalError, "locked"):
            plain_insert(self.path)
        with self.assertRaisesRegex(sqlite3.OperationalError, "locked"), \
                contextlib.closing(sqlite3.connect(self.path, timeout=0)) as c:
            c.execute("PRAGMA journal_mode = delete")
        self.assert_works([1])

    def test_connections_and_a_read_transaction_outlast_closing(self):
        reader, writer = self.open(self.node, self.file), self.open(self.node, self.file)
        reader.sql("BEGIN")
        self.assertEqual(reader.one("SELECT count(*) FROM t"), 1)
        for x in 5, 6:
            writer.sql("INSERT INTO t VALUES (?)", x)
            wait_for("it to be closed again", self.is_closed)
        self.assertEqual(reader.one("SELECT count(*) FROM t"), 1)
        reader.sql("COMMIT")
        self.assertEqual(reader.one("SELECT count(*) FROM t"), 3)
        self.assert_works([1, 5, 6])

    def test_an_open_transaction_keeps_it_open(self):
        writer = self.open(self.node, self.file)
        writer.sql("BEGIN IMMEDIATE")
        writer.sql("INSERT INTO t VALUES (5)")
        self.assertTrue(writer.waiting(0.5))
        self.assertTrue(listed(self.node, name=self.database)[0]["open"])
        writer.sql("COMMIT")
        self.assert_works([1, 5])

    def test_it_is_opened_again_although_sqlite_cannot_read_its_schema(self):
        """Its pages are the same on all nodes, so there is nothing to repair it from."""
        other = self.cluster.base / "future"
        make_plain(other, 1)
        with open(other, "r+b") as f:
            f.seek(44)  # the schema format
            f.write(bytes([0, 0, 0, 5]))
        done = subprocess.run(["sqlite3", self.path, f".load {harness.EXTENSION}", ".timeout 20000",
                               f".restore {other}"], env=harness.child_environment(sanitized_extension=True),
                              capture_output=True, text=True, timeout=60, check=False)
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        self.everywhere(self.file, None)
        wait_for("it to be closed again", self.is_closed)
        self.cli("verify", "--pages", "--timeout", "10", "--database", self.database)

    def test_its_files_come_back_if_they_are_removed(self):
        with at_once(self.node.dir):
            for file in self.node.dir.glob(f"{self.file}*"):
                file.unlink()
        self.everywhere(self.file, [1])
        self.assert_works([1])

    def test_a_file_that_is_copied_over_it_is_set_aside(self):
        make_plain(self.cluster.base / "other", 9)
        shutil.copyfile(self.cluster.base / "other", self.path)
        kept = wait_for("a copy", lambda: list(self.node.dir.glob(f"{self.file}.kept-*Z")))
        self.assertEqual(read(kept[0]), [9])
        self.everywhere(self.file, [1])
        self.assert_works([1])

    def test_it_is_written_to_while_its_node_drains_or_is_dead(self):
        self.cli("drain", "--node", str(self.node.id))
        self.open(self.node, self.file, timeout=20).sql("INSERT INTO t VALUES (5)")
        self.cli("drain", "--node", str(self.node.id), "--off")
        self.node.wait_ready()
        wait_for("it to be closed again", self.is_closed)
        self.node.kill()
        self.open(self.node, self.file, timeout=20).sql("INSERT INTO t VALUES (6)")
        self.node.start()
        self.assert_works([1, 5, 6])


if __name__ == "__main__":
    harness.main()
