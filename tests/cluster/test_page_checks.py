#!/usr/bin/python3
"""The extension checks each page that SQLite reads: a corrupt one is refused and repaired, and an intact
one is never refused. The daily check is off, so only readers find anything."""
import contextlib
import json
import os
import signal
import urllib.error
import urllib.request

import harness
from harness import wait_for
from rot import MARK, PAGE, RotTest, at_once, flip, wait_copied

CORRUPT = 11
MARKED = f"SELECT count(*) FROM t WHERE v LIKE '{MARK}%'"
POS_HASHES = 4096
READER_ID = 61003


class PageTest(RotTest):
    env = {"FLOTILLA_SCRUB_RATE": "0"}

    def setUp(self):
        super().setUp()
        self.writer = self.fill()
        self.node = self.cluster[3]  # the lowest number would put off its repair
        self.cluster.make_follow(self.node)
        self.path = self.node.db(self.database)
        self.empty_wal()

    def empty_wal(self):
        with self.node.client(self.database) as c:
            wait_for("an empty WAL", lambda: c.sql("PRAGMA wal_checkpoint(TRUNCATE)") == [(0, 0, 0)])
            c.sql("BEGIN IMMEDIATE")  # the daemon has finished that restart
            c.sql("ROLLBACK")

    def snapshot(self):
        """A read transaction that has only the first pages in its cache."""
        reader = self.client(self.node)
        reader.sql("BEGIN")
        reader.one("SELECT v FROM t WHERE id = 1")
        return reader

    def change_marked_page(self):
        self.writer.sql("UPDATE t SET v = ? || hex(randomblob(200)) WHERE id = 1000", MARK)
        self.cluster.wait_converged(self.database)

    def assert_refused(self, reader, sql=MARKED):
        self.assert_sql_fails([CORRUPT], lambda: reader.sql(sql))

    def has_found(self, node):
        return f"event=page_corrupt db={self.database} " in node.log()

    def assert_repaired(self, is_logged=True):
        """Until then, each read is refused: none gives the wrong value."""
        def read():
            try:
                return [reader.one(MARKED)]
            except harness.SqlError as e:
                self.assertEqual(e.code, CORRUPT)
                return None
        reader = self.client(self.node)
        self.assertEqual(wait_for("the repair", read), [1])
        self.assertTrue(self.has_found(self.node) or not is_logged)  # a start finds the damage in another way
        self.cluster.assert_same_bytes(self, self.database)


class TestCorrupt(PageTest):

    def test_its_value_is_not_written_to_another_page(self):
        self.writer.sql("CREATE TABLE ledger(v)")
        self.cluster.wait_converged(self.database)
        self.flip_mark(wait_copied(self.path))
        self.assert_refused(self.client(self.node), "INSERT INTO ledger SELECT v FROM t WHERE id = 1000")
        wait_for("the daemon to know", lambda: self.has_found(self.node))
        self.assert_repaired()
        self.assertEqual(self.writer.one("SELECT count(*) FROM ledger"), 0)
        self.assertRegex(self.node.http("/metrics")[1], r"\nflotilla_corrupt_pages_total [1-9]")

    def test_a_mapped_page_that_was_intact_when_it_was_last_read(self):
        reader = self.client(self.node)
        reader.sql("PRAGMA mmap_size = 100000000")
        self.assertEqual(reader.one(MARKED), 1)
        self.flip_mark(self.path)
        self.assert_refused(reader)
        self.assert_repaired()

    def test_the_last_page_of_a_long_value(self):
        self.writer.sql("INSERT INTO t VALUES (0, zeroblob(20000) || 'its end')")
        self.cluster.wait_converged(self.database)
        flip(self.path, wait_copied(self.path).read_bytes().index(b"its end"))
        self.assert_refused(self.client(self.node), "SELECT CAST(v AS BLOB) FROM t WHERE id = 0")

    def test_a_page_in_the_wal(self):
        with self.kept_in_the_wal(self.writer, self.node) as wal:
            self.flip_mark(wal)
            self.assert_refused(self.client(self.node))
            self.assert_repaired()

    def test_a_frame_that_the_daemon_has_not_recorded_yet(self):
        """It records a commit when the client has unlocked, so it is stopped in the commit's last moment."""
        client, wal = self.client(self.node), self.path.with_name(self.path.name + "-wal")
        for number in range(10):
            for sql in "BEGIN", f"INSERT INTO t VALUES (-{number}, 'unrecorded{number}')":
                client.sql(sql)
            try:
                client.call("sql_then_signal", "main", "COMMIT", self.node.pid(), signal.SIGSTOP)
                at = wal.read_bytes().rindex(f"unrecorded{number}".encode())
                flip(wal, at)
                self.assert_refused(self.client(self.node), f"SELECT v FROM t WHERE id = -{number}")
                flip(wal, at)
            finally:
                self.node.kill(signal.SIGCONT)
            self.cluster.wait_converged(self.database)

    def test_a_frame_that_a_close_copies_without_the_daemon(self):
        self.node.kill()
        with self.node.client(self.database) as guest:
            guest.sql("UPDATE t SET v = 'of a guest' WHERE id = 1000")
            with open(f"{self.path}-wal", "r+b") as wal:
                os.pwrite(wal.fileno(), b"X", wal.read().rindex(b"of a guest"))
            guest.call("close", "main")
        self.assert_refused(self.client(self.node, read="local"))
        self.assertEqual(self.client(self.node).one("SELECT v FROM t WHERE id = 1000"), "of a guest")

    def test_a_page_that_an_open_transaction_has_spilled(self):
        client, wal = self.client(self.node), self.path.with_name(self.path.name + "-wal")
        client.sql("PRAGMA cache_size = 5")
        for number, sql in enumerate(("SELECT length(hex(v)) FROM t WHERE id = 0", "COMMIT")):
            client.sql("BEGIN")
            client.sql("INSERT INTO t VALUES (0, zeroblob(50000) || ? || zeroblob(200000))", f"spilled{number}")
            flip(wal, wal.read_bytes().index(f"spilled{number}".encode()))
            self.assert_refused(client, sql)
            with contextlib.suppress(harness.SqlError):  # a failed COMMIT has rolled back
                client.sql("ROLLBACK")
        self.assertEqual(client.one("SELECT count(*) FROM t WHERE id = 0"), 0)

    def test_an_old_snapshot_after_the_repair(self):
        """The hash is the new page's by then, and the position file has grown."""
        reader = self.snapshot()
        self.flip_mark(self.path)
        self.assert_refused(reader)
        wait_for("the repair", lambda: f"event=resync_finished db={self.database} " in self.node.log())
        self.assert_refused(reader)
        self.writer.sql("INSERT INTO t(v) VALUES (zeroblob(1500000))")
        self.cluster.wait_converged(self.database)
        self.assert_refused(reader)

    def test_a_frame_that_only_an_old_snapshot_reads(self):
        with self.kept_in_the_wal(self.writer, self.node) as wal:
            reader, at = self.snapshot(), wal.read_bytes().rfind(MARK.encode())
            self.change_marked_page()
            flip(wal, at + 3)
            self.assert_refused(reader)
            self.assertEqual(self.client(self.node).one(MARKED), 1)

    def test_a_page_that_only_an_old_snapshot_has(self):
        reader = self.snapshot()
        self.writer.sql("DELETE FROM t")
        self.writer.sql("VACUUM")
        self.cluster.wait_converged(self.database)
        self.flip_mark(self.path)
        self.assert_refused(reader)

    def test_while_the_repair_waits_for_its_source(self):
        """A resync begins by hashing the pages as they are."""
        txid, _ = self.cluster.wait_converged(self.database)
        wait_for("the others to offer the database", lambda: all(
            int(m["databases"][self.database]["txid"]) == int(txid) for m in self.node.http("/status")[1]["members"]
            if not m["self"]))
        reader = self.client(self.node, read="local")
        hashes = self.path.with_suffix(".db-pos")
        at = POS_HASHES + 8 * (self.flip_mark(self.path) - 1)
        before = hashes.read_bytes()[at:at + 8]
        with at_once(self.cluster[1].dir, self.cluster[2].dir):
            self.assert_refused(reader)
            wait_for("the pages to be hashed", lambda: hashes.read_bytes()[at:at + 8] != before)
            self.assert_refused(reader)
        self.assert_repaired()

    def test_without_the_daemon(self):
        self.flip_mark(self.path)
        self.node.kill()
        guest = self.client(self.node)
        self.assert_refused(guest)
        with contextlib.suppress(harness.SqlError):  # unless the guest has repaired the page
            guest.sql("UPDATE t SET v = (SELECT substr(v, 2) FROM t WHERE id = 1000) WHERE id = 1")
        self.node.start()
        self.assert_repaired(is_logged=False)
        self.assertRegex(self.writer.one("SELECT v FROM t WHERE id = 1"), f"^({MARK[1:]})?[0-9A-F]+$")

    def test_over_http(self):
        self.flip_mark(self.path)
        request = urllib.request.Request(f"http://{self.node.host}:{self.node.http_port}/_db/{self.database}/sql",
                                         json.dumps({"sql": MARKED}).encode(), {"Content-Type": "application/json"})
        with self.assertRaises(urllib.error.HTTPError) as caught:
            urllib.request.urlopen(request, timeout=10)
        self.assertIn(b"malformed", caught.exception.read())
        wait_for("the daemon to know", lambda: self.has_found(self.node))

    def test_a_user_who_may_only_read(self):
        if os.geteuid() != 0:
            self.skipTest("other users take root")
        for directory in self.cluster.base, self.cluster.dir, self.node.dir:
            directory.chmod(0o755)
        self.path.chmod(0o640)
        wait_for("the other files to follow", lambda: self.path.with_suffix(".db-fence").stat().st_mode & 0o777 == 0o640)
        self.flip_mark(self.path)
        reader = harness.Client()
        self.clients.append(reader)
        reader.call("become", READER_ID, [self.path.stat().st_gid])
        self.node.kill()
        reader.open(f"file:{self.path}?flotilla_read=local", uri=True)
        self.assert_refused(reader)
        self.node.start()
        self.assert_repaired(is_logged=False)
        self.empty_wal()
        self.flip_mark(self.path)
        reader.open(self.path)
        self.assert_refused(reader)
        wait_for("the daemon to know", lambda: self.has_found(self.node))


class TestIntact(PageTest):

    def test_a_mapped_file_that_shrinks(self):
        client = self.client(self.node)
        scan = "SELECT count(hex(v)) FROM t"
        for sql in "PRAGMA mmap_size = 100000000", scan, "DELETE FROM t WHERE id > 500", "VACUUM":
            client.sql(sql)
        wait_for("a shorter file", lambda: self.path.stat().st_size < 100 * PAGE)
        client.sql("PRAGMA shrink_memory")
        self.assertEqual(client.one(scan), 500)

    def test_a_page_whose_hash_is_corrupt(self):
        page = self.path.read_bytes().rfind(MARK.encode()) // PAGE
        flip(self.path.with_suffix(".db-pos"), POS_HASHES + 8 * page)
        self.assertEqual(self.client(self.node).one(MARKED), 1)

    def test_hashes_that_a_power_loss_has_left_behind(self):
        pos = self.path.with_suffix(".db-pos")
        old = pos.read_bytes()
        self.change_marked_page()
        self.empty_wal()
        self.node.kill()
        stamp = pos.read_bytes()[48:56]  # the file's new time may be lost, too
        pos.write_bytes(old[:8] + b"another boot id." + old[24:48] + stamp + old[56:])
        self.assertEqual(self.client(self.node).one(MARKED), 1)

    def test_what_another_program_wrote_while_the_node_was_down(self):
        self.node.kill(signal.SIGTERM)
        with harness.Client(self.path, extension=False) as other:
            other.sql("UPDATE t SET v = lower(v)")
            self.assertEqual(self.client(self.node).one(MARKED), 1)
            other.sql("PRAGMA wal_checkpoint(TRUNCATE)")
            self.assertEqual(self.client(self.node).one(MARKED), 1)

    def test_snapshots_of_every_age_beside_writers_checkpoints_and_resyncs(self):
        work = [["UPDATE t SET v = hex(randomblob(200)) WHERE id % 50 = abs(random() % 50)"],
                ["PRAGMA wal_checkpoint(PASSIVE)"],
                ["BEGIN IMMEDIATE", "UPDATE t SET v = lower(v)", "SAVEPOINT s", "UPDATE t SET v = v || 'x'",
                 "ROLLBACK TO s", "UPDATE t SET v = upper(v) WHERE id % 2", "COMMIT"],
                ["UPDATE t SET v = hex(randomblob(200)) WHERE id = 7"] * 20,
                ["DELETE FROM t WHERE id > 1000", "VACUUM"],
                ["INSERT INTO t(v) SELECT v FROM t LIMIT 1000"]]
        writers = [self.client(n, timeout=30) for n in (self.node, self.node, 1)]
        readers = [self.client(self.node) for _ in range(3)]
        readers[0].sql("PRAGMA mmap_size = 100000000")
        for c in writers + readers:
            c.sql("PRAGMA cache_size = 5")  # pages are spilled, and read again
        scan = ["SELECT sum(length(v)) FROM t"] * 20
        for step in range(24):
            for i, c in enumerate(writers):
                c.send("how_long", "main", work[(step + i) % len(work)])
            for age, c in enumerate(readers, 1):
                c.send("how_long", "main", ["BEGIN"] * (step % age == 0) + scan + ["COMMIT"] * ((step + 1) % age == 0))
            for c in writers + readers:
                c.receive(60)
            if step % 6 == 5:
                self.empty_wal()
            if step % 12 == 6:
                self.client(self.cluster.leader()).sql("SELECT flotilla_resync(?)", str(self.node.id))
        self.cluster.assert_same_bytes(self, self.database)
        self.assertFalse(self.has_found(self.node))


if __name__ == "__main__":
    harness.main()
