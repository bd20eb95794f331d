#!/usr/bin/python3
"""A role cannot harm others: whatever callers with `read` do over HTTP, writes get through, and
callers with `write` keep nobody out for long.

Everything is aimed at nodes that the test started, on 127.0.0.1."""
import contextlib
import functools
import http.client
import json
import os
import pathlib
import select
import signal
import socket
import time

import harness
import test_disk_full
from harness import SLOWNESS, wait_for
from test_sql import FOR_EVER, worker_pids

MB = 1 << 20
# One call of a function that takes minutes, and never looks whether it is interrupted.
STUCK = "SELECT instr(hex(zeroblob(4000000)), hex(zeroblob(2000000)) || '1')"
INSERT = "INSERT INTO t VALUES (1)"


# ---- Fixture ------------------------------------------------------------------


def rows(n):
    return f"WITH RECURSIVE c(x) AS (VALUES(1) UNION ALL SELECT x + 1 FROM c LIMIT {n}) "


@functools.cache
def token(cluster, role):
    done = cluster.cli("token", role, "test", *["--with-history"] * (role == "read"))
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def threads(node):
    """(state, nice) of each thread of that node's SQL workers."""
    found = []
    for pid in worker_pids(node):
        with contextlib.suppress(OSError):
            for path in pathlib.Path(f"/proc/{pid}/task").glob("*/stat"):
                fields = path.read_text().rsplit(")", 1)[1].split()
                found.append((fields[0], int(fields[16])))
    return found


class RoleTest(harness.ClusterTest):
    nodes = 1
    env = harness.PATIENT

    def setUp(self):
        super().setUp()
        self.node = self.cluster[1]
        self.local = self.client(self.node, timeout=60.0)
        self.local.sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)

    def send(self, role, method, path, body=b"", missing=0):
        """A request of that role, but for so many bytes of its body; the socket, which takes
        little of an answer until it is read."""
        s = socket.socket()
        self.addCleanup(s.close)
        s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        s.settimeout(60 * SLOWNESS)
        s.connect(("127.0.0.1", self.node.http_port))
        s.sendall(f"{method} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nX-Forwarded-For: 192.0.2.1\r\n"
                  f"Authorization: Bearer {token(self.cluster, role)}\r\n"
                  f"Content-Length: {len(body) + missing}\r\n\r\n".encode() + body)
        return s

    def head(self, s):
        reply = http.client.HTTPResponse(s)
        self.addCleanup(reply.close)
        reply.begin()
        return reply

    def answer(self, s):
        """(status, the error's message or else the document)."""
        with s, self.head(s) as reply:
            document = json.loads(reply.read())
        return reply.status, document["error"]["message"] if "error" in document else document

    def start(self, role, sql, timeout=600, database=None):
        return self.send(role, "POST", f"/_db/{database or self.database}/sql?timeout={timeout}",
                         json.dumps({"sql": sql}).encode())

    def ask(self, role, sql, timeout=20 * SLOWNESS):
        return self.answer(self.start(role, sql, timeout))

    def assert_done(self, answer):
        self.assertEqual(answer[0], 200, answer)

    def assert_refused(self, answer, status, words):
        self.assertEqual(answer[0], status, answer)
        self.assertIn(words, answer[1])

    def wait_running(self, n):
        wait_for(f"{n} statements to run",
                 lambda: sum(state == "R" for state, _ in threads(self.node)) == n, 20)

    def wait_locked(self):
        """Until somebody holds the write lock."""
        other = self.client(self.node, timeout=0.0)
        def locked():
            try:
                other.sql("BEGIN IMMEDIATE")
                other.sql("ROLLBACK")
            except harness.SqlError as e:
                return e.primary == harness.BUSY
            return False
        wait_for("the lock to be taken", locked, 20)

    def fill(self, mb):
        self.local.sql(rows(mb * 16) + "INSERT INTO t SELECT zeroblob(65536) FROM c")
        self.cluster.wait_converged(self.database)

    def backup(self, role, what="backup"):
        return self.send(role, "GET", f"/_db/{self.database}/{what}")


# ---- Tests --------------------------------------------------------------------


class TestSql(RoleTest):
    env = {**RoleTest.env, "FLOTILLA_KV": "kv"}

    def setUp(self):
        super().setUp()
        for role in "read", "write":
            wait_for("the last test's requests to end", lambda r=role: self.ask(r, "SELECT 1")[0] == 200)
        self.wait_running(0)

    def test_a_role_that_fills_slots_and_queue_keeps_no_higher_one_out(self):
        for role, higher in ("read", "write"), ("write", "admin"):
            flood = [self.start(role, FOR_EVER) for _ in range(166)]
            refused = select.select(flood, [], [], 20 * SLOWNESS)[0][0]
            self.assert_refused(self.answer(refused), 503, "too many requests")
            self.assert_done(self.ask(higher, INSERT))
            for s in flood:
                s.close()
            # All tokens here are one caller, whose share of the connections has no room for two floods.
            wait_for("the flood to end", lambda r=role: self.ask(r, "SELECT 1")[0] == 200)

    def test_readers_that_fill_the_memory_for_bodies_keep_no_writer_out(self):
        def refused(method, path, size, body):
            self.send("read", method, path, b" " * (size - 1), missing=1)
            return self.answer(self.send("read", method, path, body))[0] == 503

        for method, path, size, document in (
                ("POST", f"/_db/{self.database}/sql", 4 * MB, {"sql": INSERT}),
                ("GET", "/api/kv", MB, {"key": "k", "value": "v"})):
            with self.subTest(path):
                body = json.dumps(document).encode() + b" " * 100000
                wait_for("the memory to be full", functools.partial(refused, method, path, size, body), 25)
                answer = self.answer(self.send("write", "POST", path, body))
                self.assertIn(answer[0], (200, 201), answer)

    def test_a_statement_that_cannot_be_interrupted_ends_alone(self):
        """At its time, while a write waits for the lock and a read goes on."""
        self.local.sql("BEGIN IMMEDIATE")
        writer = self.start("write", INSERT)
        wait_for("it to wait", lambda: self.node.http("/status")[1]["buffer"]["waiting"], 20)
        for role in "read", "write":
            self.wait_running(0)
            reader = self.start(role, FOR_EVER)
            self.wait_running(1)
            self.assert_refused(self.ask(role, STUCK, timeout=3 * SLOWNESS), 400, "was ended")
            self.assertEqual(select.select([reader], [], [], 0)[0], [])
            reader.close()
        self.local.sql("ROLLBACK")
        self.assert_done(self.answer(writer))

    def test_it_ends_when_its_client_goes(self):
        clients = [self.start("read", STUCK) for _ in range(4)]  # as many as run at once
        self.wait_running(4)
        for s in clients:
            s.close()
        self.assert_done(self.ask("read", "SELECT 1"))

    def test_readers_have_a_lower_priority(self):
        usual = os.getpriority(os.PRIO_PROCESS, self.node.pid())
        for role, nice in ("read", min(usual + 10, 19)), ("write", usual):
            self.wait_running(0)
            with self.start(role, FOR_EVER):
                wait_for(f"it to run at {nice}", lambda n=nice: ("R", n) in threads(self.node))

    def test_limits_are_named(self):
        large = ", ".join(f"zeroblob(30000000) || {i}" for i in range(6))
        for sql, words in (
                (f"SELECT length(max({large}))", "128 MiB of memory"),
                ("SELECT length(randomblob(70000000))", "64 MiB"),
                (rows(3000) + "SELECT x, zeroblob(100000) || x FROM c ORDER BY -x",
                 "MiB of temporary files")):
            with self.subTest(words):
                self.assert_refused(self.ask("read", sql, timeout=600), 500, words)

    def test_a_writer_has_the_lock_for_seconds_and_an_administrator_for_longer(self):
        """Also in a statement that cannot be interrupted."""
        self.client(self.node, "migrated").sql("CREATE TABLE t(x)")
        self.cluster.wait_converged("migrated")
        admin = self.start("admin", f"{INSERT}; {FOR_EVER}", timeout=12, database="migrated")
        writer = self.start("write", f"{INSERT}; {STUCK}", timeout=3600)
        self.wait_locked()
        self.local.sql("INSERT INTO t VALUES (2)", limit=70)
        self.assert_refused(self.answer(writer), 400, "write lock for 10 s")
        self.assertEqual(self.local.one("SELECT sum(x) FROM t"), 2)
        self.assert_refused(self.answer(admin), 400, "the request timed out")

    def test_no_order_is_given_by_way_of_the_schema(self):
        """SQLite asks no authorizer about a column's default."""
        self.client(self.node, "other").sql("CREATE TABLE t(x)")
        for call in ("flotilla_drop('other')", "flotilla_resync(2)", "flotilla_wait(1, 1)",
                     "fts3_tokenizer('simple')", "load_extension('x')"):
            for sql in (f"CREATE TEMP TABLE u(x DEFAULT ({call})); INSERT INTO u DEFAULT VALUES",
                        f"CREATE TABLE u(x DEFAULT ({call})); INSERT INTO u DEFAULT VALUES",
                        f"CREATE TEMP TABLE u(x CHECK ({call})); INSERT INTO u VALUES (1)",
                        f"CREATE TEMP VIEW v AS SELECT {call}; SELECT * FROM v",
                        f"CREATE TEMP TRIGGER r AFTER INSERT ON t BEGIN SELECT {call}; END; {INSERT}"):
                with self.subTest(sql):
                    self.assert_refused(self.ask("write", sql), 400, "is not allowed here")
        self.assertIn("other", [d["name"] for d in self.node.http("/status")[1]["databases"]])


class TestBackups(RoleTest):
    def test_readers_leave_room_for_administrators(self):
        self.fill(16)
        for _ in range(2):
            self.assertEqual(self.head(self.backup("read")).status, 200)
        self.assert_refused(self.answer(self.backup("write")), 503, "its share of such requests")
        self.assertEqual(self.head(self.backup("admin")).status, 200)

    def test_the_same_for_pages(self):
        """Requests for a transaction that never comes keep their places for three seconds."""
        def tried():
            waiting = [self.backup("read", "pages?at=1000000") for _ in range(3)]
            select.select(waiting, [], [], 20 * SLOWNESS)
            status = self.head(self.backup("admin", "pages")).status
            self.assertEqual(status, 200)
            return len(select.select(waiting, [], [], 0)[0]) == 1
        wait_for("an administrator to be served while two wait", tried, 60)

    def test_the_mode_of_the_file_is_told(self):
        for mode in 0o600, 0o660:
            self.node.db(self.database).chmod(mode)
            with self.head(self.backup("admin")) as reply:
                self.assertEqual(reply.headers["X-Flotilla-Mode"], f"{mode:04o}")
                reply.read()


class TestCatchingUp(RoleTest):
    nodes = 3
    env = {**RoleTest.env, "FLOTILLA_MAX_TRANSACTION_MS": "500"}

    def test_a_client_that_leaves_gives_its_place_up(self):
        """A stopped application holds the replica back, for which a backup waits 20 s."""
        leader, self.node = self.cluster.leader(), self.cluster.followers()[0]
        stopped = self.client(self.node)
        stopped.sql("BEGIN IMMEDIATE")
        stopped.kill(signal.SIGSTOP)
        self.addCleanup(stopped.kill)
        self.client(leader, timeout=30.0).sql(INSERT)
        three = [self.backup("read") for _ in range(3)]
        select.select(three, [], [], 20 * SLOWNESS)  # one is refused, so the others wait
        for s in three:
            s.close()
        wait_for("both to end without a view",
                 lambda: self.node.log().count(f"ended_early db={self.database} bytes=0 of=0") == 2, 15)


class SmallDisk(RoleTest, test_disk_full.FullDisk):
    """Of 100 MiB, which hold the temporary files, too."""
    env = {**RoleTest.env, **test_disk_full.FullDisk.env, "FLOTILLA_SNAPSHOT_BYTES": "1M"}
    size_mb = 100

    @classmethod
    def make_base(cls):
        base = super().make_base()
        cls.env = {**cls.env, "SQLITE_TMPDIR": str(base)}
        return base

    def write_until(self, ended):
        """A MiB at a time, no faster than the node looks at its disk, and each must succeed."""
        for i in range(150):
            self.local.sql("UPDATE t SET x = randomblob(65536) WHERE rowid <= 16")
            if ended(0.2):
                return harness.figure(f"the reader was ended after {i + 1} MiB")
        return self.fail("the reader was never ended")


class TestSmallDisk(SmallDisk):
    def test_temporary_files_leave_room(self):
        sort = rows(3000) + "SELECT x, zeroblob(100000) || x FROM c ORDER BY -x"
        self.assert_refused(self.ask("read", sort), 500, "MiB of temporary files")

    def test_a_statement_does_not_keep_the_wal_until_the_disk_is_full(self):
        self.fill(1)
        self.wait_running(0)
        reader = self.start("read", f"SELECT count(*) FROM t; {FOR_EVER}", timeout=3600)
        self.wait_running(1)
        self.write_until(lambda seconds: select.select([reader], [], [], seconds)[0])
        self.assert_refused(self.answer(reader), 503, "WAL")
        wait_for("reads to go on", lambda: self.ask("read", "SELECT 1")[0] == 200, 30)


class TestSmallDiskAndBackup(SmallDisk):
    def test_nor_does_a_backup(self):
        self.fill(10)
        self.assertEqual(self.head(self.backup("read")).status, 200)
        longest = 0
        def cut_off(seconds):
            nonlocal longest
            time.sleep(seconds)
            frames = harness.own_database(self.node, self.database)["wal_frames"]
            longest = max(longest, frames)
            return frames < longest and longest >= 4000  # restarts before that are ordinary
        self.write_until(cut_off)


if __name__ == "__main__":
    test_disk_full.main()
