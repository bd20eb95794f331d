#!/usr/bin/python3
"""With more databases than a node names in its status, most of them closed, everything that goes
through all of them still works."""
import concurrent.futures
import json
import os
import pathlib
import pty
import re
import resource
import signal
import subprocess
import unittest
import urllib.request

import harness
from harness import wait_for
from test_any_name import Files, listed, make_plain, read
from test_closed import plain_insert, summary, wait_closed

MANY = 300  # more than CATALOG_LISTED


def name(i):
    return f"t/{i % 7}/{i:03}.db"


def connections_to(node):
    ends = (line.split()[1:3] for line in pathlib.Path("/proc/net/tcp").read_text().splitlines())
    return {frozenset(pair) for pair in ends if f"0100007F:{node.http_port:04X}" in pair}


def wait_copied(node):
    """After a resync the history opens and copies each database in turn, at the pace of the disk."""
    def uncopied():
        return node.http("/status")[1]["history"]["databases_without"]
    for _ in range(2 * MANY):
        if not (before := uncopied()):
            return
        wait_for(f"node {node.id} to copy one of {before} databases", lambda: uncopied() != before, 30)
    raise AssertionError(f"node {node.id} keeps losing its copies")


def wait_repaired(node):
    """A node becomes ready after all its resyncs, which go at the pace of the disk. Each one has a deadline."""
    def finished():
        return node.log().count("event=resync_finished")
    for _ in range(MANY):
        before = finished()
        wait_for(f"node {node.id} to be ready or finish a resync", lambda: node.ready() or finished() > before, 15)
        if node.ready():
            return
    raise AssertionError(f"node {node.id} keeps resyncing")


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
        for node in self.cluster:
            wait_copied(node)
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
        wait_for("threads to end", lambda: len(os.listdir(f"/proc/{node.pid()}/task")) < 15)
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
        for _ in range(26):
            self.open(leader, "made/1.db").sql("UPDATE t SET x = randomblob(500000)")
        node.start(wait=False)
        wait_repaired(node)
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
        before = len(node.log())
        self.cli("resync", "--target", str(node.id))
        compared = re.findall(r"event=resync_finished db=(\S+) .* compared=[1-9]", node.log()[before:])
        self.assertLessEqual(set(map(name, range(MANY))), set(compared))
        earlier, seen = connections_to(node), set()
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            verify = pool.submit(self.cli, "verify", "--pages")
            while not concurrent.futures.wait([verify], 0.02).done:
                seen |= connections_to(node)
        verify.result()
        self.assertLess(len(seen - earlier), 20, "verify connects anew for each database")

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
