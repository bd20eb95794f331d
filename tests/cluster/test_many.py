#!/usr/bin/python3
"""Databases that nobody uses are closed, cost next to nothing, and are as safe as open ones. With
more than a node names in its status, everything that goes through all of them still works."""
import concurrent.futures
import contextlib
import json
import os
import pathlib
import pty
import re
import resource
import shutil
import signal
import sqlite3
import subprocess
import unittest
import urllib.request

import harness
from harness import wait_for
from test_any_name import Files, listed, make_plain, read

MANY = 300  # more than CATALOG_LISTED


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


def name(i):
    return f"t/{i % 7}/{i:03}.db"


class TestMany(Files, harness.ClusterTest):
    env = {"FLOTILLA_CLOSE_AFTER": "1s", "FLOTILLA_SNAPSHOT_BYTES": "1M"}

    @classmethod
    def setUpClass(cls):
        def fill(node):
            with harness.Client() as c:
                for i in range(node.id - 1, MANY, 3):
                    (node.dir / name(i)).parent.mkdir(parents=True, exist_ok=True)
                    c.open(node.dir / name(i), 20)
                    c.sql(f"CREATE TABLE t AS SELECT {i} AS x")
                    c.call("close", "main")
        super().setUpClass()
        with concurrent.futures.ThreadPoolExecutor(3) as pool:
            list(pool.map(fill, cls.cluster))

    def add_to_all(self, node, numbers):
        with harness.Client() as c:
            for i in numbers:
                c.open(node.dir / name(i), 20)
                c.sql("UPDATE t SET x = x + 1000")
                c.call("close", "main")

    def assert_all_the_same(self):
        wait_closed(*self.cluster)
        self.assertRegex(self.cli("verify"), r"^(\d+) of \1 databases are identical")
        for i in range(MANY):
            rows = [read(n.dir / name(i)) for n in self.cluster]
            self.assertEqual(rows, rows[:1] * 3)
            self.assertEqual(rows[0][0] % 1000, i)

    def test_unused_ones_have_no_thread_and_no_descriptor(self):
        node = self.cluster[1]
        wait_closed(node)
        self.assertLess(len(os.listdir(f"/proc/{node.pid()}/fd")), 60)
        wait_for("threads to end", lambda: len(os.listdir(f"/proc/{node.pid()}/task")) < 12)
        self.assertEqual(summary(node)["unguarded"], 0)

    def test_status_and_metrics_name_the_busiest_and_lists_have_all(self):
        node, c = self.cluster[1], self.open(self.cluster[1], name(5))
        wait_closed(node)
        c.sql("BEGIN IMMEDIATE")
        status, metrics = node.http("/status")[1], node.http("/metrics")[1]
        c.sql("COMMIT")
        total = status["database_summary"]["total"]
        self.assertEqual([d["name"] for d in status["databases"]], [name(5)])
        self.assertEqual(set(re.findall(r'db="([^"]*)"', metrics)), {name(5)})
        self.assertIn(f"\nflotilla_databases {total}\n", metrics)
        self.assertEqual(c.one("SELECT count(DISTINCT name) FROM flotilla_databases"), total)
        found = json.loads(self.cli("status", "--databases", "-o", "json"))["databases"]
        self.assertLessEqual(set(map(name, range(MANY))), {d["name"] for d in found if d["good"]})
        self.cli("backup", name(200), "one.db")
        self.assertEqual(read(self.cluster.base / "one.db"), read(node.dir / name(200)))

    def test_a_node_that_was_away_for_long_gets_what_changed_and_what_was_dropped_or_made(self):
        node, leader = self.cluster.followers()[0], self.cluster.leader()
        self.make(leader, "gone/1.db", 1)
        self.everywhere("gone/1.db", [1])
        node.kill()
        before = len(node.log())
        self.cli("drop", "gone/*", "--yes")
        self.make(leader, "made/1.db", 1)
        self.add_to_all(leader, range(0, MANY, 10))
        for _ in range(12):
            self.open(leader, "made/1.db").sql("UPDATE t SET x = randomblob(500000)")
        node.start()
        self.assertEqual(read(node.dir / name(290)), read(leader.dir / name(290)), "ready too soon")
        self.assert_all_the_same()
        self.assertIn("event=resync_started", node.log()[before:])
        self.assertLess(node.log()[before:].count("event=resync_started"), 40)
        self.everywhere("gone/1.db", None)

    def test_after_all_were_killed_each_is_checked_and_one_that_was_changed_is_repaired(self):
        node = self.cluster[2]
        self.add_to_all(node, range(20))
        self.cluster.kill_all()
        plain_insert(node.dir / name(150))
        self.cluster.start_all()
        self.assert_all_the_same()
        self.assertIn("past the cluster", read(next(node.dir.glob(f"{name(150)}.kept-*Z"))))

    @unittest.skipUnless(os.path.exists("/proc/self/io"), "the kernel does not count reads")
    def test_a_start_does_not_read_a_file_of_each(self):
        node, *others = self.cluster
        self.cluster.kill_all()
        before = node.log().count("event=started")
        node.start(wait=False)
        try:
            wait_for("it to start", lambda: node.log().count("event=started") > before, 20)
            counts = pathlib.Path(f"/proc/{node.pid()}/task/{node.pid()}/io").read_text()
        finally:
            for other in others:
                other.start(wait=False)
            for each in self.cluster:
                each.wait_ready(20)
        self.assertLess(int(re.search(r"syscr: (\d+)", counts)[1]), MANY)

    def test_a_node_with_an_empty_directory_gets_all(self):
        node = self.cluster.followers()[0]
        node.kill()
        node.wipe()
        node.start(wait=False, more_flags=["--join"])
        self.cli("member", "replace", str(node.id))
        node.wait_ready(60)
        self.assert_all_the_same()

    def test_changes_in_a_large_directory_are_noticed(self):
        node = self.cluster[3]
        wait_closed(node)
        rows = read(node.dir / name(77))
        (node.dir / name(77)).unlink()
        make_plain(node.dir / "t/new/folder/adopted.sqlite", 3)
        self.everywhere(name(77), rows)
        self.everywhere("t/new/folder/adopted.sqlite", [3])

    def test_a_resync_goes_through_the_closed_ones(self):
        node = self.cluster.followers()[0]
        wait_closed(node)
        with open(node.dir / name(299), "r+b") as f:  # as a disk would: no time changes
            times = os.stat(f.fileno())
            f.seek(8000)
            f.write(b"rot")
        os.utime(node.dir / name(299), ns=(times.st_atime_ns, times.st_mtime_ns))
        before = len(node.log())
        self.cli("resync", "--target", str(node.id))
        self.assertGreaterEqual(node.log()[before:].count("event=resync_finished"), MANY)
        self.cli("verify", "--pages")

    def test_at_the_limit_of_descriptors_the_least_used_are_closed_and_nothing_is_refused(self):
        node = self.cluster.leader()
        node.kill(signal.SIGTERM)
        argv = node.argv
        node.argv = ["prlimit", "--nofile=256", *argv]
        node.start(more_flags=["--close-after", "0"])
        try:
            self.cluster.make_lead(node)
            self.add_to_all(node, range(MANY))
            connections = [self.open(node, name(i), timeout=20) for i in range(25)]
            for c in connections:
                c.send("repeat", "main", "UPDATE t SET x = x + 1000", 10)
            for c in connections:
                c.receive(60)
            self.assertEqual(resource.prlimit(node.pid(), resource.RLIMIT_NOFILE), (256, 256))
            self.assertNotIn("Too many open files", node.log())
        finally:
            node.kill(signal.SIGTERM)
            node.argv = argv
        node.start()
        self.assert_all_the_same()

    def test_a_pattern_asks_on_a_terminal(self):
        for i in range(3):
            self.cli("create", f"asked/{i}.db")
        for answer, code, left in ("yes", 1, 3), ("3", 0, 0):
            ours, theirs = pty.openpty()
            os.write(ours, f"{answer}\n".encode())
            done = subprocess.run([harness.CLI, "drop", "asked/*"], stdin=theirs, cwd=self.cluster.base,
                                  capture_output=True, text=True, timeout=60, check=False)
            os.close(ours)
            os.close(theirs)
            self.assertIn("This removes 3 databases", done.stderr)
            self.assertEqual((done.returncode, len(listed(self.cluster.leader(), match="asked/*"))),
                             (code, left))

    def test_all_are_backed_up_by_the_command_and_as_an_archive(self):
        node, base = self.cluster[1], self.cluster.base
        self.cli("backup", "--all", "folder")
        (base / "archive").mkdir()
        with urllib.request.urlopen(f"http://127.0.0.1:{node.http_port}/_backup") as answer:
            subprocess.run(["tar", "-x", "-C", base / "archive"], input=answer.read(), check=True)
        for i in range(MANY):
            self.assertEqual((base / "folder" / name(i)).read_bytes(), (base / "archive" / name(i)).read_bytes())
            self.assertEqual(read(base / "folder" / name(i)), read(node.dir / name(i)))


if __name__ == "__main__":
    harness.main()
