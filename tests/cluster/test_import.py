#!/usr/bin/python3
"""An import is all or nothing, on every node; and a new cluster made from a backup
holds what the old one held."""
import json
import os
import pathlib
import signal
import socket
import sqlite3
import struct
import subprocess
import time

import harness
from harness import wait_for
from test_backup import MB, BackupTest, dump


# ---- Fixture ------------------------------------------------------------------


class ImportTest(BackupTest):
    def source(self, *statements, name="source", rows=3000, **pragmas):
        path = self.file(name)
        db = sqlite3.connect(path, isolation_level=None)
        for key, value in pragmas.items():
            db.execute(f"PRAGMA {key} = {value}")
        db.execute("CREATE TABLE t(id INTEGER PRIMARY KEY, v)")
        db.execute("CREATE INDEX i ON t(v)")
        db.execute("WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < ?) "
                   "INSERT INTO t SELECT i, hex(randomblob(300)) FROM n", (rows,))
        for s in statements:
            db.execute(s)
        db.close()
        return path

    def do_import(self, path, *more, code=0):
        out = self.cli("import", path, self.database, *more, *(() if code else ("-o", "json")),
                       code=code)
        return out if code else json.loads(out)

    def check_everywhere(self, path):
        self.cluster.assert_same_bytes(self, self.database)
        wanted = dump(path)
        self.assertIn("ok\n", wanted)
        self.assertEqual(dump(self.cluster[1].db(self.database)), wanted)
        self.client(2).sql("CREATE TABLE afterwards(x)")
        self.cluster.assert_same_bytes(self, self.database)


# ---- Tests ---------------------------------------------------------------------


class TestImport(ImportTest):

    def check(self, path, pages=None):
        told = self.do_import(path)
        txid, checksum = self.cluster.wait_converged(self.database)
        self.assertEqual((told["txid"], told["checksum"]), (txid, checksum))
        self.check_everywhere(path)
        return told

    def test_page_size_512(self):
        self.check(self.source(page_size=512))

    def test_page_size_4096(self):
        told = self.check(path := self.source(page_size=4096))
        self.assertEqual(told["size_bytes"], path.stat().st_size)

    def test_page_size_65536(self):
        self.check(self.source(page_size=65536))

    def test_utf_16(self):
        reader = self.client(3)
        self.assertEqual(reader.sql("SELECT * FROM sqlite_schema"), [])
        self.check(self.source(encoding="'UTF-16le'"))
        self.assertEqual(reader.one("SELECT count(*) FROM t"), 3000)

    def test_auto_vacuum(self):
        self.check(self.source("DELETE FROM t WHERE id > 100", auto_vacuum="INCREMENTAL"))

    def test_full_text_search(self):
        self.check(self.source("CREATE VIRTUAL TABLE f USING fts5(x)",
                               "INSERT INTO f SELECT v || ' needle' FROM t LIMIT 500",
                               "PRAGMA user_version = 7"))
        self.assertEqual(self.client(2).one("SELECT count(*) FROM f WHERE f MATCH 'needle'"), 500)

    def test_a_source_with_content_in_its_wal(self):
        path = self.source(journal_mode="WAL")
        db = sqlite3.connect(path, isolation_level=None)
        self.addCleanup(db.close)
        db.execute("PRAGMA wal_autocheckpoint = 0")
        db.execute("INSERT INTO t(v) VALUES ('only in the WAL')")
        self.assertGreater(pathlib.Path(f"{path}-wal").stat().st_size, 0)
        self.check(path)
        self.assertEqual(self.client(3).one("SELECT count(*) FROM t WHERE v = 'only in the WAL'"), 1)
        left = [p.name for p in path.parent.glob(f"{path.name}.import*")]
        self.assertEqual(left, [])

    def test_one_page(self):
        path = self.file("source")
        with sqlite3.connect(path) as db:
            db.execute("PRAGMA user_version = 5")
        db.close()
        told = self.do_import(path)
        self.assertEqual(told["pages"], 1)
        self.cluster.wait_converged(self.database)
        self.assertEqual(self.plain(3).one("PRAGMA user_version"), 5)

    def assert_refused(self, path, why):
        for command in ["import"], ["restore", "--yes"], ["restore", "--yes", "--no-check"]:
            self.assertIn(why, self.cli(*command, path, self.database, code=1))

    def test_a_file_that_is_empty_or_cut_changes_nothing(self):
        self.client(1).sql("CREATE TABLE mine(x)")
        before = self.cluster.wait_converged(self.database)
        path = self.source("INSERT INTO t(v) VALUES (randomblob(20000))", rows=1)
        whole = path.read_bytes()
        for n in len(whole) - 1, len(whole) - 3000, len(whole) - 4096, 4096, 2000, 100, 1, 0:
            with self.subTest(n):
                path.write_bytes(whole[:n])
                self.assert_refused(path, "cut short" if n else "is empty")
        self.assertEqual(self.cluster.wait_converged(self.database), before)

    def test_a_wal_makes_up_only_for_the_pages_that_it_has(self):
        live, path = self.source("CREATE TABLE u AS SELECT randomblob(20000)", rows=1, journal_mode="WAL"), self.file("copy")
        db = sqlite3.connect(live, isolation_level=None)
        self.addCleanup(db.close)
        db.execute("CREATE TABLE later AS SELECT randomblob(90000)")
        whole, wal = live.read_bytes(), pathlib.Path(f"{live}-wal").read_bytes()
        beside = self.file("copy-wal")
        beside.write_bytes(wal)
        for n in len(whole) - 1, len(whole) - 4096, 1, 0:
            path.write_bytes(whole[:n])
            self.assert_refused(path, "cut short" if n else "is empty")
            self.assertEqual(beside.read_bytes(), wal)
        path.write_bytes(whole)
        self.check(path)

    def test_what_cannot_be_imported_is_refused(self):
        garbage = self.file("garbage")
        garbage.write_bytes(os.urandom(8192))
        self.assertIn("not an SQLite database", self.do_import(garbage, code=1))
        damaged = self.source(name="damaged")
        with open(damaged, "r+b") as f:
            f.seek(5 * 4096)
            f.write(os.urandom(4096))
        self.assertIn("damaged", self.do_import(damaged, code=1))
        self.do_import(self.file("none"), code=1)
        self.cli("import", damaged, "-x", code=2)
        self.cli("import", damaged, "../b", code=2)
        done = self.cluster.cli("import", str(self.source(name="x", rows=1)), "app", "--socket",
                                str(self.cluster.base))
        self.assertEqual(done.returncode, 3, done.stderr)

    def test_a_database_with_a_schema_is_not_written_over(self):
        self.client(1).sql("CREATE TABLE mine(x)")
        before = self.cluster.wait_converged(self.database)
        self.assertIn("not empty", self.do_import(self.source(), code=1))
        self.assertEqual(self.cluster.wait_converged(self.database), before)

    def test_connections_that_remember_an_older_schema_see_the_new_one(self):
        """The source's schema cookie is below what the database had."""
        clients = [self.client(n) for n in (1, 2, 3)]
        for i in range(6):
            clients[0].sql(f"CREATE TABLE x{i}(a)")
        for i in range(6):
            clients[0].sql(f"DROP TABLE x{i}")
        self.cluster.wait_converged(self.database)
        for c in clients:
            self.assertEqual(c.sql("SELECT * FROM sqlite_schema"), [])
        cookie = clients[0].one("PRAGMA schema_version")
        path = self.source(f"PRAGMA schema_version = {cookie}", rows=10)
        self.do_import(path)
        self.cluster.wait_converged(self.database)
        for c in clients:
            self.assertEqual(c.one("SELECT count(*) FROM t"), 10)


    def test_another_page_size(self):
        """SQLite cannot change it in WAL mode."""
        path = self.source(page_size=8192)
        self.client(2).sql("CREATE TABLE x(a)")
        self.client(2).sql("DROP TABLE x")
        self.assertIn(f"flotilla drop ./{self.database}.db", self.do_import(path, code=1))
        self.cli("drop", self.database, "--yes")
        self.check(path)

    def test_pages_that_an_earlier_release_left(self):
        """Its import was given up: page 1 says that the database is empty, and knows nothing
        of the pages behind it."""
        left = bytearray(self.source(name="left").read_bytes())
        left[32:40] = bytes(8)  # no freelist
        left[100:4096] = b"\x0d\0\0\0\0\x10".ljust(3996, b"\0")
        file = self.cluster[1].db(self.database)
        file.with_suffix(".new").write_bytes(left)
        file.with_suffix(".new").rename(file)
        for n in (1, 2, 3):
            wait_for("the file to be adopted", lambda n=n: self.plain(n).one(
                "PRAGMA page_count") == len(left) // 4096)
        told = self.check(self.source(rows=10))
        self.assertLess(told["size_bytes"], len(left))

    def test_a_file_that_others_use(self):
        path = self.source()
        db = sqlite3.connect(path, isolation_level=None)
        self.addCleanup(db.close)
        db.execute("BEGIN EXCLUSIVE")
        self.assertIn("another program", self.do_import(path, code=1))
        db.execute("COMMIT")
        db.execute("BEGIN")
        db.execute("SELECT * FROM t").fetchone()
        self.check(path)

    def test_the_command_of_an_earlier_release(self):
        """It sends IMPORT, with 33 bytes before the pages, and is told what to do."""
        def message(kind, request, body):
            return struct.pack("<IHHQ", len(body), kind, 1, request) + body
        with socket.socket(socket.AF_UNIX) as s:
            s.settimeout(10 * harness.SLOWNESS)
            s.connect(str(self.cluster[1].dir / "flotilla.sock"))
            s.sendall(message(2, 1, struct.pack("<IH", 0, 4) + b"test") +
                      message(17, 2, bytes(33)))
            told = b""
            while b"install the same release" not in told:
                self.assertTrue(piece := s.recv(4096), told)
                told += piece


class TestImportInTheMiddle(ImportTest):
    """Of an import of about 50 MB, which is stopped while it writes."""

    ROWS = 50000

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.big = cls.cluster.base / "big"
        db = sqlite3.connect(cls.big, isolation_level=None)
        db.execute("PRAGMA synchronous = OFF")
        db.execute("CREATE TABLE t(id INTEGER PRIMARY KEY, v)")
        db.execute("WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n "
                   "WHERE i < ?) INSERT INTO t SELECT i, randomblob(1000) FROM n", (cls.ROWS,))
        db.close()

    def begin(self, node=1):
        wal = pathlib.Path(f"{self.cluster[node].db(self.database)}-wal")
        p = self.start_cli("import", self.big, self.database, "--no-check", "--dir",
                           self.cluster.dir, "--node", node)
        self.addCleanup(p.kill)  # one that stands still would be waited for
        deadline = time.monotonic() + 20 * harness.SLOWNESS
        while not wal.exists() or wal.stat().st_size < 4 * MB:
            self.assertLess(time.monotonic(), deadline, "nothing was written")
            self.assertIsNone(p.poll())
            time.sleep(0.001)
        p.send_signal(signal.SIGSTOP)
        self.assertLess(wal.stat().st_size, self.big.stat().st_size, "all was written already")
        return p

    def end(self, p, code):
        p.send_signal(signal.SIGCONT)
        out, err = p.communicate(timeout=100 * harness.SLOWNESS)
        self.assertEqual(p.returncode, code, out + err)
        return err

    def assert_nothing_is_seen(self):
        for node in self.cluster.running():
            self.wait_rows(node, 0, "SELECT count(*) FROM sqlite_schema")

    def test_readers_see_nothing_or_all(self):
        readers = [self.client(2), self.client(3)]
        p = self.begin()
        p.send_signal(signal.SIGCONT)
        seen = {0: set(), 1: set()}
        while p.poll() is None or not all(self.ROWS in s for s in seen.values()):
            for i, r in enumerate(readers):
                try:
                    seen[i].add(r.one("SELECT count(*) FROM t"))
                except harness.SqlError as e:
                    self.assertIn("no such table", str(e))
                    seen[i].add(None)
            if p.poll() not in (None, 0):
                break
        self.end(p, 0)
        self.assertEqual(seen, {0: {None, self.ROWS}, 1: {None, self.ROWS}})
        self.cluster.assert_same_bytes(self, self.database)

    def test_the_importer_is_killed_and_started_over(self):
        p = self.begin()
        p.kill()
        p.wait()
        self.assert_nothing_is_seen()
        self.do_import(self.big)
        self.check_everywhere(self.big)

    def test_another_writer_waits(self):
        writer = self.client(2, timeout=60.0)
        p = self.begin()
        writer.send("sql", "main", "CREATE TABLE mine(x)", ())
        self.assertTrue(writer.waiting(0.5))
        self.end(p, 0)
        writer.receive()
        for node in (1, 2, 3):
            self.wait_rows(node, self.ROWS, "SELECT count(*) FROM t, (SELECT count(*) FROM mine)")
        self.cluster.assert_same_bytes(self, self.database)

    def test_who_was_first_is_not_written_over(self):
        """The database is empty when the import begins to wait for the lock."""
        writer = self.client(2)
        writer.sql("PRAGMA user_version = 1")
        self.cluster.wait_converged(self.database)
        writer.sql("BEGIN IMMEDIATE")
        p = self.start_cli("import", self.big, self.database, "--dir", self.cluster.dir)
        wait_for("the import to wait", self.is_waited_for)
        writer.sql("CREATE TABLE mine AS SELECT 5 AS x")
        writer.sql("COMMIT")
        self.assertIn("not empty", self.end(p, 1))
        for node in (1, 2, 3):
            self.wait_rows(node, 5, "SELECT x FROM mine")

    def is_waited_for(self):
        status = self.cluster.leader().http("/status")[1]
        return [d for d in status["databases"]
                if d["name"] == self.database and d["lock_waiters"] > 0]

    def test_the_leader_is_killed(self):
        leader = self.cluster.leader()
        p = self.begin(self.cluster.followers()[0].id)
        leader.kill()
        self.end(p, 0)
        leader.start()
        self.check_everywhere(self.big)

    def test_its_own_node_is_killed_and_comes_back(self):
        node = self.cluster.followers()[0]
        p = self.begin(node.id)
        node.kill()
        self.assert_nothing_is_seen()
        self.end(p, 0)
        node.start()
        self.check_everywhere(self.big)

    def test_memory_does_not_grow_with_the_file(self):
        code = ("import resource, subprocess, sys; r = subprocess.call(sys.argv[1:]); "
                "print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss); sys.exit(r)")
        def run(*arguments):
            done = subprocess.run([harness.PYTHON, "-c", code, str(harness.CLI),
                                   *map(str, arguments), "--dir", str(self.cluster.dir)],
                                  capture_output=True, text=True,
                                  env=harness.child_environment(self.env))
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
            return int(done.stdout.split()[-1]) * 1024
        peaks = [run("import", self.big, self.database),
                 run("backup", self.database, self.file("copy"))]
        if not harness.PRELOAD:
            self.assertLess(max(peaks), 30 * MB, peaks)
        self.assertEqual(dump(self.file("copy")), dump(self.big))


class TestRestore(ImportTest):

    def test_a_new_cluster_from_one_file(self):
        """The procedure in doc/reference/operations.md."""
        self.fill(mb=4).sql("CREATE INDEX i ON big(v)")
        path = self.file("copy")
        self.cli("backup", self.database, path)
        new = harness.Cluster(3, env=self.env)
        try:
            done = new.cli("import", str(path), self.database, "--dir", str(new.dir))
            self.assertEqual(done.returncode, 0, done.stderr)
            new.assert_same_bytes(self, self.database)
            for node in new:
                self.assertEqual(dump(node.db(self.database)), dump(path))
            with new[2].client(self.database) as c:
                c.sql("INSERT INTO big(v) VALUES ('goes on')")
            new.assert_same_bytes(self, self.database)
        finally:
            new.stop()


if __name__ == "__main__":
    harness.main()
