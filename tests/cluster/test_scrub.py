#!/usr/bin/python3
"""What a disk changes by itself is found by the slow check of all pages, and
repaired by sending the pages concerned; and it never cries wolf."""
import re
import signal
import struct
import time

import harness
import suite
from harness import wait_for
from rot import MARK, PAGE, RotTest, flip

POS_HASHES = 4096  # where the page hashes begin in the position file


class ScrubTest(RotTest):
    env = {"FLOTILLA_SCRUB_RATE": "256M", "FLOTILLA_SCRUB_INTERVAL": "1s"}

    # ---- helpers ----

    def status(self, node, database=None):
        return {d["name"]: d for d in node.http("/status")[1]["databases"]}[
            database or self.database]

    def corrupt(self, node, database=None):
        return self.status(node, database)["corrupt_pages"]

    def resyncs(self, node, database=None):
        return [r for r in node.http("/_raft/resync_stats")[1]["last"]
                if r["database"] == (database or self.database) and r["target"] == node.id]

    def check_repaired(self, node, file, page=None, database=None, sent=(1, 2)):
        """Found, said, and repaired by sending only what differed; nobody else
        was concerned, and readers of that node find nothing wrong."""
        database = database or self.database
        wait_for("the page to be found", lambda: self.corrupt(node, database) == 1)
        wait_for("the replica to be repaired",
                 lambda: self.status(node, database)["state"] == "good" and
                 [r["result"] for r in self.resyncs(node, database)] == ["finished"])
        resync = self.resyncs(node, database)[0]
        self.assertEqual(resync["reason"], "page corrupt on disk")
        self.assertTrue(sent[0] <= resync["pages_sent"] <= sent[1], resync)
        line = [s for s in node.log().splitlines()
                if "event=page_corrupt" in s and f"db={database} " in s]
        self.assertEqual(len(line), 1, line)
        self.assertIn(f"file={file} ", line[0])
        self.assertIn("level=error", line[0])
        self.assertIn("hint=", line[0])
        if page:
            self.assertIn(f"page={page} ", line[0])
        self.check_readers(node, database)
        self.cluster.assert_same_bytes(self, database)
        for other in self.cluster:
            if other is not node:
                self.assertEqual(self.corrupt(other, database), 0)
        self.assertIn(f'flotilla_scrub_corrupt_total{{db="{database}"}} 1',
                      node.http("/metrics")[1])
        self.check_it_stays_found_once(node, database)

    def check_readers(self, node, database):
        for _ in range(3):
            with node.plain(database) as reader:
                self.assertEqual(reader.one("PRAGMA integrity_check"), "ok")
                self.assertEqual(reader.one("SELECT count(*) FROM t WHERE v LIKE ?", MARK + "%"), 1)

    def check_it_stays_found_once(self, node, database):
        """A whole round later, nothing more was found."""
        self.wait_round(node, database)
        self.assertEqual(self.corrupt(node, database), 1)

    def wait_round(self, node, database=None):
        """Wait until a round is over that began after now."""
        for _ in range(2):
            last = self.status(node, database)["scrub_last_at"]
            wait_for("a round to end",
                     lambda: self.status(node, database)["scrub_last_at"] != last)


class TestFound(ScrubTest):

    def test_a_page_of_the_file_on_a_follower(self):
        self.fill()
        node = self.cluster.followers()[0]
        path = self.into_the_file(node)
        page = self.flip_mark(path)
        self.check_repaired(node, path.name, page=page)

    def test_a_page_of_the_file_on_the_leader(self):
        """Repaired from a follower; the leader goes on taking writes after."""
        self.fill()
        node = self.cluster.leader()
        path = self.into_the_file(node)
        page = self.flip_mark(path)
        self.check_repaired(node, path.name, page=page)
        self.client(node).sql("INSERT INTO t(v) VALUES ('after')")
        self.cluster.assert_same_bytes(self, self.database)

    def test_a_page_in_the_wal(self):
        c = self.fill()
        node = self.cluster.followers()[0]
        with self.kept_in_the_wal(c, node) as wal:
            self.flip_mark(wal)
            self.check_repaired(node, wal.name)

    def test_a_page_of_the_freelist(self):
        """No reader and no integrity_check ever looks at its content."""
        c = self.fill()
        c.sql("DELETE FROM t WHERE id > 1200")
        self.cluster.wait_converged(self.database)
        node = self.cluster.followers()[0]
        path = self.into_the_file(node)
        data = path.read_bytes()
        trunk = struct.unpack_from(">I", data, 32)[0]
        leaves = struct.unpack_from(">I", data, (trunk - 1) * 4096 + 4)[0]
        self.assertGreater(leaves, 10)
        leaf = struct.unpack_from(">I", data, (trunk - 1) * 4096 + 8 + 4 * 5)[0]
        flip(path, (leaf - 1) * PAGE + 2048)
        with node.plain(self.database) as reader:
            self.assertEqual(reader.one("PRAGMA integrity_check"), "ok")
        self.check_repaired(node, path.name, page=leaf)

    def test_page_1_so_that_nobody_can_open_it(self):
        self.fill()
        for offset in (3, 18):  # the magic; the mark of WAL mode
            with self.subTest(offset=offset):
                database = f"page1-{offset}"
                self.fill(database=database)
                node = self.cluster.followers()[0]
                path = self.into_the_file(node, database)
                flip(path, offset)
                self.check_repaired(node, path.name, page=1, database=database)

    def test_a_page_hash(self):
        """It looks like a corrupt page; hashing all pages shows that none is."""
        self.fill()
        node = self.cluster.followers()[0]
        path = self.into_the_file(node)
        page = path.read_bytes().rfind(MARK.encode()) // 4096 + 1
        flip(path.with_suffix(".db-pos"), POS_HASHES + 8 * (page - 1))
        self.check_repaired(node, path.name, page=page, sent=(0, 0))

    def test_several_databases_of_several_nodes(self):
        names = [f"several{i}" for i in range(3)]
        nodes = [self.cluster[1], self.cluster[2], self.cluster[2]]
        found = []
        for name in names:
            self.fill(database=name)
        for name, node in zip(names, nodes):
            path = self.into_the_file(node, name)
            found.append((name, node, path, self.flip_mark(path)))
        for name, node, path, page in found:
            self.check_repaired(node, path.name, page=page, database=name)

    def test_every_page_size_and_an_empty_database(self):
        """A round looks at every page, and ends."""
        for size in (512, 1024, 4096, 65536):
            with self.subTest(page_size=size):
                name = f"size{size}"
                c = self.client(1, name)
                c.sql(f"PRAGMA page_size = {size}")
                c.sql("CREATE TABLE t(v)")
                c.sql("INSERT INTO t VALUES (zeroblob(300000))")
                self.cluster.wait_converged(name)
                pages = c.one("PRAGMA page_count")
                self.assertEqual(c.one("PRAGMA page_size"), size)
                for node in self.cluster:
                    before = self.scrubbed(node, name)
                    self.wait_round(node, name)
                    self.assertGreaterEqual(self.scrubbed(node, name) - before, pages)
                    self.assertEqual(self.corrupt(node, name), 0)
        self.cluster[1].make_known("empty")
        for node in self.cluster:
            wait_for("the empty database to be known", lambda: self.status(node, "empty"))
            self.wait_round(node, "empty")
            self.assertEqual(self.corrupt(node, "empty"), 0)

    def scrubbed(self, node, database):
        text = node.http("/metrics")[1]
        return int(re.search(rf'flotilla_scrub_pages_total{{db="{database}"}} (\d+)', text)[1])


class TestNotFound(ScrubTest):
    env = {**ScrubTest.env, "FLOTILLA_SNAPSHOT_BYTES": "256M"}  # a node that lags needs no resync

    def test_no_false_alarm_under_writes_checkpoints_and_vacuum(self):
        self.fill(5000)
        before = {n.id: n.http("/status")[1]["counters"]["checkpoints"] for n in self.cluster}
        pages = {n.id: self.metric(n) for n in self.cluster}
        clients = [self.client(n, timeout=20) for n in self.cluster]
        work = ["UPDATE t SET v = hex(randomblob(200)) WHERE id % 3 = abs(random() % 3)",
                "DELETE FROM t WHERE id > 2000 + abs(random() % 3000)",
                "INSERT INTO t(v) SELECT hex(randomblob(300)) FROM t LIMIT 2000",
                "VACUUM"]
        began = time.monotonic()
        done = 0
        while done <= 20 or time.monotonic() < began + 20:
            self.assertLess(time.monotonic(), began + 60 * harness.SLOWNESS, done)
            for i, c in enumerate(clients):
                c.send("sql", "main", work[(done + i) % len(work)], ())
            for c in clients:
                try:
                    c.receive(60)
                    done += 1
                except harness.SqlError as e:
                    self.assertIn(e.primary, (harness.BUSY,))
        self.cluster.assert_same_bytes(self, self.database)
        for node in self.cluster:
            self.assertEqual(self.corrupt(node), 0)
            self.assertNotIn("page_corrupt", node.log())
            self.assertEqual(self.resyncs(node), [])
            self.assertGreater(node.http("/status")[1]["counters"]["checkpoints"], before[node.id])
            self.assertGreater(self.metric(node) - pages[node.id], 3000)

    def metric(self, node):
        text = node.http("/metrics")[1]
        found = re.search(rf'flotilla_scrub_pages_total{{db="{self.database}"}} (\d+)', text)
        return int(found[1]) if found else 0

    @suite.alone
    def test_a_node_that_stops_in_the_middle_of_a_round(self):
        """With 0, at once."""
        self.fill(20000)
        node = self.cluster.followers()[0]
        node.kill(signal.SIGTERM)
        # 8 MB: a batch of 1 MiB every two seconds
        node.start(env={"FLOTILLA_SCRUB_RATE": "512K"})
        wait_for("a round to be in its middle",
                 lambda: self.status(node)["scrub_round_pages"] > 0)
        self.assertLess(self.status(node)["scrub_round_pages"], self.status(node)["pages"])
        with harness.Timed() as t:
            node.kill(signal.SIGTERM)
        self.assertEqual(node.process.wait(10), 0)
        suite.assert_deadline(t.seconds, 5 * harness.SLOWNESS)
        node.start()
        self.cluster.assert_same_bytes(self, self.database)

    def test_a_rate_of_zero_checks_nothing(self):
        self.fill()
        node = self.cluster.followers()[0]
        node.kill(signal.SIGTERM)
        node.start(env={"FLOTILLA_SCRUB_RATE": "0"})
        others = [n for n in self.cluster if n is not node]
        for other in others:
            self.wait_round(other)
        self.assertEqual(self.metric(node), 0)
        self.assertIsNone(self.status(node)["scrub_last_at"])
        node.kill(signal.SIGTERM)
        node.start()


class TestWriter(ScrubTest):
    """A transaction whose page goes wrong after it was read, before the check comes by:
    refused once, and the next one waits until the replica is repaired."""
    env = {"FLOTILLA_SCRUB_RATE": "0"}

    def test_a_page_that_a_writer_changes(self):
        """The other nodes get its difference from the old page."""
        for node in (self.cluster.leader(), self.cluster.followers()[0]):
            with self.subTest(node=node.id):
                self.write_over("page", node, lambda path: self.flip_mark(path))

    def test_a_hash_of_a_page_that_a_writer_changes(self):
        """The transaction's checksum would have been wrong on all other nodes."""
        def flip_hash(path):
            page = path.read_bytes().rfind(MARK.encode()) // 4096
            flip(path.with_suffix(".db-pos"), POS_HASHES + 8 * page)
        self.write_over("hash", self.cluster.followers()[0], flip_hash)

    def write_over(self, what, node, rot):
        database = f"{what}{node.id}"
        self.fill(database=database)
        path = self.into_the_file(node, database)
        update = "UPDATE t SET v = v || 'more' WHERE id = 1000"
        client = self.client(node, database)
        client.sql("BEGIN IMMEDIATE")  # a single statement might be rerun
        client.sql(update)
        rot(path)
        with self.assertRaises(harness.SqlError) as e:
            client.sql("COMMIT")
        client.sql("ROLLBACK")
        self.assertEqual(e.exception.primary, harness.BUSY)
        with harness.Timed() as t:
            self.client(node, database, timeout=20).sql(update)
        self.assertEqual(self.corrupt(node, database), 1)
        self.assertIn("event=page_corrupt", node.log())
        self.check_readers(node, database)
        self.cluster.assert_same_bytes(self, database)
        for n in self.cluster:
            self.assertEqual(self.status(n, database)["state"], "good")
            self.assertNotIn("event=replica_diverged", n.log())
        print(f"figure: a wrong {what} that a writer met, repaired in {t.seconds:.2f} s")


if __name__ == "__main__":
    harness.main()
