#!/usr/bin/python3
"""After the last close the file alone is the database, and checkpoints report what they did: with
the extension, and under `flotilla run` by both methods."""
import concurrent.futures
import contextlib
import shutil
import signal
import sqlite3
import subprocess

import harness
from running import BUNDLED, SHARED, STATIC, Programs

WAYS = {"load": None, "extension": SHARED, "bundled": BUNDLED, "static": STATIC}
MODES = "PASSIVE", "FULL", "RESTART", "TRUNCATE"
INSERT = "INSERT INTO t VALUES (randomblob(3000))"
MANY = ("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {}) "
        "INSERT INTO t SELECT zeroblob(3000) FROM n")
COUNT = "SELECT count(*) FROM t"


class CheckpointTest(Programs, harness.ClusterTest):
    env = harness.PATIENT

    def ways(self):
        """Each with a database of its own."""
        name = self.database
        for way in WAYS:
            self.database = f"{name}-{way}"
            self.make_table()
            yield way

    def connect(self, way, node=1, timeout_ms=20000):
        if WAYS[way]:
            return self.program(node, WAYS[way], timeout_ms)
        p = self.start(SHARED, before=[]).open(":memory:")
        p.do(f".load {harness.EXTENSION}")
        return p.open(self.cluster[node].db(self.database), timeout_ms)

    def assert_file_has(self, rows, node=1, database=None):
        copy = self.cluster.base / "copy"
        shutil.copyfile(self.cluster[node].db(database or self.database), copy)
        with contextlib.closing(sqlite3.connect(f"file:{copy}?immutable=1", uri=True)) as db:
            found = [db.execute(sql).fetchone()[0]
                     for sql in (COUNT, "PRAGMA integrity_check", "PRAGMA page_count")]
        self.assertEqual(found, [rows, "ok", copy.stat().st_size / 4096], self.database)

    def wal_bytes(self, node=1):
        path = self.cluster[node].db(self.database)
        return path.with_name(f"{path.name}-wal").stat().st_size

    def assert_unharmed(self, rows):
        for node in self.cluster:
            self.wait_rows(node, rows)
            self.assertNotRegex(node.log(), "desync|overwritten|settle_failed|client_protocol")
        self.cluster.assert_same_bytes(self, self.database)


class TestClose(CheckpointTest):
    def test_each_close_leaves_the_whole_database(self):
        for way in self.ways():
            p = self.connect(way)
            for sql, rows in (INSERT, 1), (MANY.format(1200), 1201), ("DELETE FROM t; VACUUM", 0):
                p.open(self.cluster[1].db(self.database)).do(sql)
                p.do(".close")
                self.assert_file_has(rows)
            self.assertEqual(p.stderr(), "")

    def test_a_first_transaction_is_in_the_file_at_once(self):
        for way in self.ways():
            p, copy, new = self.connect(way), f"{self.database}-copy", f"{self.database}-new"
            p.do(f"{INSERT}; VACUUM INTO '{self.cluster[1].db(copy)}'")
            self.assert_file_has(1, database=copy)
            p.open(self.cluster[1].db(new)).do(f"BEGIN; CREATE TABLE t(x); {INSERT}; COMMIT")
            self.assert_file_has(1, database=new)

    def test_a_backup_is_whole_in_a_new_file_and_in_an_old_one(self):
        self.make_table()
        for rows, how in enumerate(["extension", "extension", "seccomp", "seccomp"], 1):
            subprocess.run([harness.CLI, "run", "--quiet", f"--how={how}", "--", "sqlite3",
                            self.cluster[1].db(self.database), ".timeout 20000", INSERT,
                            f".backup {self.cluster[1].db(how)}"], check=True, timeout=60,
                           env=harness.child_environment())
            self.assert_file_has(rows, database=how)

    def test_the_last_connection_has_only_read(self):
        for way in self.ways():
            readers = {node: self.connect(way, node) for node in (1, 2)}
            for reader in readers.values():
                reader.do(f"BEGIN; {COUNT}")
            with self.client(1) as writer:
                writer.sql(INSERT)
            self.cluster.wait_converged(self.database)
            for node, reader in readers.items():
                reader.do(".close")
                self.assert_file_has(1, node)

    def test_detach_is_a_close(self):
        for way in self.ways():
            p = self.connect(way).open(":memory:")
            p.do(f"ATTACH '{self.cluster[1].db(self.database)}' AS a; {INSERT}; DETACH a")
            self.assert_file_has(1)

    def test_two_close_at_once(self):
        for way in self.ways():
            both = self.connect(way), self.connect(way)
            for rows in range(2, 22, 2):
                for p in both:
                    p.open(self.cluster[1].db(self.database)).do(INSERT)
                for p in both:
                    p.send(".close")
                for p in both:
                    p.receive()
                self.assert_file_has(rows)

    def test_the_connections_of_sql_over_http_do_not_count(self):
        self.make_table()
        p = self.connect("load")
        subprocess.run([harness.CLI, "sql", "--dir", self.cluster[1].dir, "--database",
                        self.database, INSERT], check=True, timeout=60)
        p.do(INSERT)
        p.do(".close")
        self.assert_file_has(2)


class TestCheckpoint(CheckpointTest):
    def test_every_mode_copies_all(self):
        for way in self.ways():
            p, rows = self.connect(way), 0
            for number, mode in enumerate(MODES):
                for command in f"PRAGMA wal_checkpoint({mode})", f".checkpoint {number}":
                    p.do(INSERT)
                    rows += 1
                    answer = p.one(command)
                    frames = self.wal_bytes() // (4096 + 24)
                    self.assertEqual(answer, f"0|{frames}|{frames}", (way, command))
                    self.assertEqual(frames == 0, mode == "TRUNCATE")
                    self.assert_file_has(rows)
            self.assertEqual(p.one("PRAGMA wal_checkpoint(TRUNCATE)"), "0|0|0")
            self.client(2).sql(INSERT)
            for limit in 1000, 0:
                self.assertEqual(p.do(f"PRAGMA wal_autocheckpoint = {limit}; {MANY.format(1100)}; "
                                      "PRAGMA wal_checkpoint(TRUNCATE)")[1], "0|0|0", way)
            self.assert_unharmed(rows + 2201)

    def test_readers_and_writers_are_in_the_way_as_in_sqlite(self):
        def answers(p, other):
            p.do("PRAGMA wal_checkpoint(TRUNCATE)")
            found = []
            for sql, then in ((f"BEGIN; {COUNT}", INSERT), (f"{INSERT}; BEGIN; {COUNT}", COUNT),
                              ("BEGIN IMMEDIATE", COUNT)):
                other.do(sql)
                p.do(then)
                for mode in MODES:
                    succeeds = mode == "FULL" and sql.startswith("INSERT")
                    p.do(f".timeout {20000 if succeeds else 20}")
                    found += p.do(f"PRAGMA wal_checkpoint({mode})")
                p.do(".timeout 20000")
                p.send("PRAGMA wal_checkpoint(TRUNCATE)")
                other.do("COMMIT")
                found += p.receive()
            return found

        plain = [self.start(STATIC, before=[]).open(self.cluster.base / "plain") for _ in range(2)]
        plain[0].do("PRAGMA journal_mode = wal; CREATE TABLE t(x)")
        expected = answers(*plain)
        for way in self.ways():
            self.assertEqual(answers(self.connect(way), self.connect(way)), expected, way)

    def test_automatic_checkpoints_wait_for_nothing(self):
        for way in self.ways():
            p = self.connect(way)
            p.do("PRAGMA wal_autocheckpoint = 1")
            path = self.cluster[1].db(self.database)

            def file_lags(p=p, path=path):
                pages = p.one(f"{INSERT};" * 20 + "PRAGMA page_count")
                return path.stat().st_size < int(pages) * 4096
            harness.wait_for("a commit that no checkpoint follows", file_lags)

    def test_truncate_succeeds_while_others_write(self):
        for way in self.ways():
            p, writers = self.connect(way), [self.connect("load", node) for node in (1, 1, 2)]
            p.do(COUNT)
            for w in writers:
                w.send(f".repeat 1 1 {INSERT}")
            done = 0
            while not writers[0].has_answer(0):
                self.assertEqual(p.one("PRAGMA wal_checkpoint(TRUNCATE)"), "0|0|0", way)
                done += 1
            results = [w.repeated()[0] for w in writers]
            harness.figure(f"{way}: {done} checkpoints beside {sum(r[0] for r in results)} commits")
            self.assertEqual([r[1] for r in results], [0, 0, 0])
            self.assert_unharmed(sum(r[0] for r in results))


class TestReusedWal(CheckpointTest):
    def reuse_wal(self):
        """Returns a writer that has just had its long WAL started over in the same file."""
        self.make_table()
        p, node = self.connect("load"), self.cluster[1]
        p.do(MANY.format(4500))

        def is_restarted():
            p.do("UPDATE t SET x = randomblob(10) WHERE rowid = 1")
            return harness.own_database(node, self.database)["wal_frames"] < 1000
        harness.wait_for("the WAL to be started over", is_restarted)
        self.assertGreater(self.wal_bytes(), 4500 * 4096)
        return p

    def test_truncate_and_the_last_close_do_as_ever(self):
        p = self.reuse_wal()
        p.do(f"{INSERT}; SELECT 1")
        p.do(".close")
        self.assert_file_has(4501)
        self.assertEqual(self.connect("load").one("PRAGMA wal_checkpoint(TRUNCATE)"), "0|0|0")
        self.assertEqual(self.wal_bytes(), 0)
        self.assert_unharmed(4501)

    def test_the_room_comes_back_when_writes_end_whoever_reads(self):
        p, reader = self.reuse_wal(), self.connect("load")
        p.do(INSERT)
        reader.do(f"BEGIN; {COUNT}")
        p.do(INSERT)
        harness.wait_for("the WAL's file to shrink", lambda: self.wal_bytes() < 1000 * 4096)
        self.assertEqual(reader.one(COUNT), "4501")
        reader.do("COMMIT")
        self.assert_unharmed(4502)


class TestWithoutDaemon(CheckpointTest):
    def test_a_guest_does_it_itself(self):
        node = self.cluster.followers()[0]
        for end in signal.SIGKILL, signal.SIGTERM:
            programs = {self.database: self.connect(way, node.id) for way in self.ways()}
            node.kill(end)
            for self.database, p in programs.items():
                self.assertEqual(p.one(f"{INSERT}; PRAGMA wal_checkpoint(TRUNCATE)"), "0|0|0")
                self.assertEqual(self.wal_bytes(node.id), 0)
                p.do(INSERT)
                p.do(".close")
                self.assert_file_has(2, node.id)
                self.assertEqual(p.stderr(), "")
            node.start()
            for self.database in programs:
                self.assert_unharmed(2)

    def test_every_close_is_whole_while_the_daemon_drains_and_starts(self):
        node = self.cluster.followers()[0]

        def restart():
            for _ in range(2):
                node.kill(signal.SIGTERM)
                node.start(env={"FLOTILLA_DRAIN_GRACE": "200", "FLOTILLA_DRAIN_DURATION": "300"})

        self.make_table()
        programs, rows = [self.connect(way, node.id) for way in WAYS], 0
        with concurrent.futures.ThreadPoolExecutor() as pool:
            restarts = pool.submit(restart)
            while not restarts.done():
                for p in programs:
                    p.open(node.db(self.database), 20000).do(INSERT)
                    p.do(".close")
                    rows += 1
                    self.assert_file_has(rows, node.id)
            restarts.result()
        self.assert_unharmed(rows)

    def test_a_daemon_that_hangs_is_reported(self):
        node = self.cluster.followers()[0]
        self.make_table()
        closer, asker = self.connect("extension", node.id), self.connect("static", node.id)
        closer.do(f"BEGIN; {COUNT}")
        asker.do(INSERT)
        node.kill(signal.SIGSTOP)
        try:
            closer.send(".close")
            self.assertEqual(asker.one("PRAGMA wal_checkpoint"), "1|-1|-1")
            closer.receive()
        finally:
            node.kill(signal.SIGCONT)
        self.assertIn("flotillad does not answer", closer.stderr())


if __name__ == "__main__":
    harness.main()
