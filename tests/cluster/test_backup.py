#!/usr/bin/python3
"""A backup is whole and of one moment, whatever goes on meanwhile, and a transfer
that is not whole cannot be taken for one."""
import hashlib
import http.client
import json
import pathlib
import re
import select
import signal
import sqlite3
import subprocess
import threading
import time

import harness
import rot
import suite
from harness import wait_for

MB = 1 << 20


# ---- Fixture ------------------------------------------------------------------


class BackupTest(harness.ClusterTest):
    env = harness.PATIENT

    def file(self, name):
        path = self.cluster.base / f"{self.database}-{name}"
        self.addCleanup(path.unlink, missing_ok=True)
        return path

    def get(self, node, path=None, to=None, limit=60):
        """(status, headers, body or its length); IncompleteRead if it is cut."""
        c = http.client.HTTPConnection("127.0.0.1", node.http_port, timeout=limit)
        try:
            c.request("GET", path or f"/_db/{self.database}/backup")
            r = c.getresponse()
            if to is None:
                return r.status, r.headers, r.read()
            with open(to, "wb") as f:
                while data := r.read(MB):
                    f.write(data)
                f.flush()
                if f.tell() != int(r.headers["Content-Length"]):
                    raise http.client.IncompleteRead(b"", f.tell())
                return r.status, r.headers, f.tell()
        finally:
            c.close()

    def fill(self, node=1, mb=8):
        c = self.client(node, timeout=20.0)
        c.sql("CREATE TABLE big(id INTEGER PRIMARY KEY, v)")
        c.sql("WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < ?) "
              "INSERT INTO big SELECT i, randomblob(1000) FROM n", mb * 1000, limit=60)
        self.cluster.wait_converged(self.database)
        return c

    def start_cli(self, *arguments):
        p = subprocess.Popen([str(harness.CLI), *map(str, arguments)], cwd=self.cluster.base,
                             stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
                             stdin=subprocess.DEVNULL, env=harness.child_environment(self.env))
        harness.started_processes.append(p)
        self.addCleanup(p.communicate)
        return p

    def cli(self, *arguments, code=0):
        done = self.cluster.cli(*map(str, arguments), "--dir", str(self.cluster.dir), limit=120)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stderr if code else done.stdout

    def ended_early(self, node):
        return len(re.findall(rf"backup_ended_early db={self.database} ", node.log()))


def integrity(path):
    db = sqlite3.connect(f"file:{path}?mode=ro", uri=True)
    try:
        return db.execute("PRAGMA integrity_check").fetchone()[0]
    finally:
        db.close()


def query(path, sql):
    db = sqlite3.connect(f"file:{path}?mode=ro", uri=True)
    try:
        return db.execute(sql).fetchall()
    finally:
        db.close()


def dump(path):
    """All that is in it as SQL, and what SQLite says of it, in a few words: a hash of the
    one, which may be long, and the other."""
    shell = subprocess.Popen(["sqlite3", "-batch", "-init", "/dev/null"], stdin=subprocess.PIPE,
                             stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    shell.stdin.write(f".open 'file:{path}?mode=ro'\n.dump\n.print\nPRAGMA encoding;\n"
                      "PRAGMA auto_vacuum;\nPRAGMA page_size;\nPRAGMA user_version;\n"
                      "PRAGMA integrity_check;\n".encode())
    shell.stdin.close()
    digest, end = hashlib.sha256(), b""
    while piece := shell.stdout.read(1 << 16):
        digest.update(piece)
        end = (end + piece)[-200:]
    shell.stdout.close()
    assert shell.wait() == 0, end
    told = end.decode(errors="replace").rpartition("\n\n")[2]
    return f"{digest.hexdigest()} {told}"


class Writers:
    """Clients that write without a pause until the end of the with block."""

    def __init__(self, test, nodes, statements):
        self.test = test
        self.stop = threading.Event()
        self.done = {n.id: 0 for n in nodes}
        self.errors = []
        self.threads = [threading.Thread(target=self.run, args=(n, statements)) for n in nodes]

    def run(self, node, statements):
        with node.client(self.test.database, timeout=20.0) as c:
            while not self.stop.is_set():
                try:
                    for s in statements:
                        c.sql(s, limit=60)
                    self.done[node.id] += 1
                except harness.SqlError as e:
                    try:
                        c.sql("ROLLBACK")
                    except harness.SqlError:
                        pass
                    if e.primary != harness.BUSY:
                        self.errors.append(str(e))
                        return

    def __enter__(self):
        for t in self.threads:
            t.start()
        return self

    def __exit__(self, *_):
        self.stop.set()
        for t in self.threads:
            t.join(90)
        self.test.assertEqual(self.errors, [])


# Each transaction adds 1 to a counter and moves 1 from one table to the other: the
# counter tells the txid, and the sum is always the same.
TRANSFER = ("BEGIN IMMEDIATE", "UPDATE a SET n = n - 1", "UPDATE b SET n = n + 1",
            "UPDATE counter SET n = n + 1", "COMMIT")


# ---- Backups -------------------------------------------------------------------


class TestBackup(BackupTest):
    # A node that lags has the rest from the log, not by resync.
    env = {**BackupTest.env, "FLOTILLA_SNAPSHOT_BYTES": "256M"}

    def accounts(self):
        c = self.fill()
        for t in ("a", "b", "counter"):
            c.sql(f"CREATE TABLE {t}(n)")
            c.sql(f"INSERT INTO {t} VALUES (0)")
        txid, _ = self.cluster.wait_converged(self.database)
        return c, int(txid)

    def check_copy(self, path, txid, begun):
        """Sound, and the state after exactly that transaction."""
        self.assertEqual(integrity(path), "ok")
        (a,), (b,), (n,) = (query(path, f"SELECT n FROM {t}")[0] for t in ("a", "b", "counter"))
        self.assertEqual((a + b, n), (0, txid - begun))

    def test_under_writers_each_node_gives_the_state_after_the_named_transaction(self):
        _, begun = self.accounts()
        path = self.file("copy")
        seen = set()
        with Writers(self, list(self.cluster), TRANSFER) as w:
            wait_for("all to write", lambda: all(n > 3 for n in w.done.values()))
            for node in [*self.cluster] * 3:
                status, headers, _ = self.get(node, to=path)
                self.assertEqual(status, 200)
                self.check_copy(path, int(headers["X-Flotilla-Txid"]), begun)
                seen.add(headers["X-Flotilla-Txid"])
        self.assertGreater(len(seen), 3, "the writers stood still")

    def test_in_a_storm_of_checkpoints_vacuum_and_shrinking(self):
        self.fill()
        path = self.file("copy")
        storm = ("INSERT INTO big(v) SELECT randomblob(1000) FROM big LIMIT 3000",
                 "DELETE FROM big WHERE id % 3 = 0", "VACUUM")
        node = self.cluster[2]
        sizes = set()
        checkpoints = 0
        with (Writers(self, [self.cluster[1]], storm) as w,
              harness.Client(node.db(self.database), extension=False) as p):
            def passes():
                nonlocal checkpoints
                busy, _, copied = p.sql("PRAGMA wal_checkpoint(PASSIVE)")[0]
                checkpoints += busy == 0 and copied > 0
                status, headers, n = self.get(node, to=path)
                self.assertEqual(status, 200)
                self.assertEqual(integrity(path), "ok")
                sizes.add(n)
                return w.done[1] > 4 and len(sizes) > 3 and checkpoints > 3
            wait_for("changes of the size, and checkpoints that came through", passes, 100)

    def test_it_is_a_plain_file_with_the_same_content_from_every_node(self):
        self.fill(mb=2)
        position = self.cluster.wait_converged(self.database)
        sums = set()
        for node in self.cluster:
            status, headers, body = self.get(node)
            self.assertEqual(status, 200)
            self.assertEqual(headers["Content-Type"], "application/vnd.sqlite3")
            self.assertEqual((headers["X-Flotilla-Txid"], headers["X-Flotilla-Checksum"]),
                             position)
            self.assertEqual(body[:16], b"SQLite format 3\0")
            self.assertEqual(body[18:20], b"\1\1")  # not WAL mode: no files beside it
            sums.add(hashlib.sha256(body).hexdigest())
        self.assertEqual(len(sums), 1)

    def test_a_database_that_nobody_wrote_to_is_an_empty_file(self):
        self.cluster[1].make_known(self.database)
        for node in self.cluster:
            wait_for("the node to know it", lambda n=node: self.get(n)[0] == 200)
            status, headers, body = self.get(node)
            self.assertEqual((status, body, headers["X-Flotilla-Txid"]), (200, b"", "0"))

    def test_unknown_names_and_methods_are_refused(self):
        node = self.cluster[1]
        self.assertEqual(self.get(node, "/_db/nobody/backup")[0], 404)
        self.assertEqual(self.get(node, "/_db/../backup")[0], 404)
        self.assertEqual(self.get(node, "/_db/" + "x" * 64 + "/backup")[0], 404)
        self.assertEqual(node.http("/_db/nobody/backup", "POST")[0], 405)


class TestTransfers(BackupTest):
    """What happens to a transfer that does not simply run to its end."""

    def begin(self, node):
        """A client that asks, sees that the answer begins, and then does not read."""
        s = node.connect()
        s.sendall(f"GET /_db/{self.database}/backup HTTP/1.1\r\nHost: x\r\n\r\n".encode())
        self.addCleanup(s.close)
        self.assertEqual(s.recv(12), b"HTTP/1.1 200")
        return s

    def drain(self, s):
        """How many bytes still come before the connection ends."""
        n = 0
        try:
            while data := s.recv(MB):
                n += len(data)
        except ConnectionResetError:
            pass
        return n

    def test_a_third_backup_at_once_is_refused_and_head_reads_nothing(self):
        self.fill(mb=16)
        node = self.cluster[2]
        two = [self.begin(node) for _ in range(2)]
        status, _, body = self.get(node)
        self.assertEqual(status, 503)
        self.assertIn("ask another node", json.loads(body)["error"]["message"])
        self.assertEqual(self.get(self.cluster[1])[0], 200)
        for s in two:
            s.close()
        wait_for("their ends to be noticed", lambda: self.ended_early(node) == 2)
        with node.connect() as s:
            s.sendall(f"HEAD /_db/{self.database}/backup HTTP/1.1\r\nHost: x\r\n"
                      "Connection: close\r\n\r\n".encode())
            answer = b""
            while data := s.recv(MB):
                answer += data
        head, _, rest = answer.partition(b"\r\n\r\n")
        self.assertIn(b"X-Flotilla-Txid", head)
        self.assertRegex(head, rb"Content-Length: 1\d{7}")
        self.assertEqual(rest, b"")
        wait_for("its end", lambda: self.ended_early(node) == 3)
        again = [self.begin(node) for _ in range(2)]
        self.assertEqual(len(again), 2)

    def test_a_client_that_does_not_read_is_cut_off(self):
        """After 30 s: the limit is part of the interface."""
        self.fill(mb=16)
        node = self.cluster[2]
        with harness.Timed() as t:
            s = self.begin(node)
            wait_for("it to be cut off", lambda: self.ended_early(node) == 1, 45)
        self.assertGreater(t.seconds, 20)
        self.assertLess(self.drain(s), 16 * MB)

    def test_a_slow_client_that_goes_on_reading_gets_all_of_it(self):
        """Longer than the limit for one that does not read."""
        self.fill(mb=16)
        s = self.begin(self.cluster[3])
        answer = b"HTTP/1.1 200"
        with harness.Timed() as t:
            while data := s.recv(1 << 18):
                answer += data
                if b"\r\n\r\n" in answer:
                    head, _, body = answer.partition(b"\r\n\r\n")
                    total = int(re.search(rb"Content-Length: (\d+)", head)[1])
                    if len(body) == total:
                        break
                    # Spread over 36 s, however much comes at once.
                    time.sleep(min(5, 36 * len(data) / total))
        self.assertGreater(t.seconds, 33)
        self.assertEqual(len(body), total)

    def stopped_in_the_middle(self, how):
        self.fill(mb=16)
        node = self.cluster.followers()[0]
        s = self.begin(node)
        with harness.Timed() as t:
            node.kill(how)
        suite.speed(f"{how.name} ends a node that serves a backup", t.seconds, 15)
        self.assertLess(self.drain(s), 16 * MB)
        node.start()
        self.cluster.assert_same_bytes(self, self.database)
        self.assertEqual(self.get(node)[0], 200)

    @suite.benchmark
    def test_the_node_is_stopped_in_the_middle(self):
        self.stopped_in_the_middle(signal.SIGTERM)

    @suite.benchmark
    def test_the_node_is_killed_in_the_middle(self):
        self.stopped_in_the_middle(signal.SIGKILL)

    def test_a_resync_is_not_held_up_by_a_backup_that_nobody_reads(self):
        self.fill(mb=16)
        node = self.cluster.followers()[0]
        s = self.begin(node)
        finished = node.http("/_raft/resync_stats")[1]["finished"]
        leader = self.cluster.leader()
        self.assertEqual(leader.http(f"/_raft/force-resync?target={node.id}", "POST")[0], 202)
        wait_for("the resync", lambda: node.http("/_raft/resync_stats")[1]["finished"] > finished, 20)
        self.assertLess(self.drain(s), 16 * MB)


class TestRotten(BackupTest):

    def test_a_page_that_rotted_on_disk_ends_the_transfer_and_is_repaired(self):
        c = self.fill(mb=2)
        node = self.cluster.followers()[0]
        c.sql("UPDATE big SET v = v WHERE id = 1")
        self.cluster.wait_converged(self.database)
        rot.wait_copied(node.db(self.database))
        rot.flip(node.db(self.database), 300 * 4096 + 2000)
        with self.assertRaises((http.client.IncompleteRead, ConnectionError)):
            self.get(node, to=self.file("copy"))
        self.assertIn("page_corrupt", node.log())
        wait_for("the repair", lambda: self.get(node)[0] == 200, 20)
        self.cluster.assert_same_bytes(self, self.database)


class TestCurrent(BackupTest):
    """A backup has what was committed before it was asked for, or says that it may not."""
    env = {**BackupTest.env, "FLOTILLA_MAX_TRANSACTION_MS": "500"}

    def setUp(self):
        super().setUp()
        self.writer = self.client(self.cluster.leader(), timeout=30.0)
        self.writer.sql("CREATE TABLE t(n)")
        self.cluster.wait_converged(self.database)
        self.path = self.file("copy")

    def hold_back(self, node):
        """A stopped client keeps this node's replica without the row. Returns the client."""
        c = self.client(node)
        c.sql("BEGIN IMMEDIATE")
        c.kill(signal.SIGSTOP)
        self.addCleanup(c.kill)
        self.writer.sql("INSERT INTO t VALUES (1)")
        return c

    def ask(self, node, path=None):
        c = http.client.HTTPConnection("127.0.0.1", node.http_port, timeout=60)
        self.addCleanup(c.close)
        c.request("GET", path or f"/_db/{self.database}/backup")
        return c

    def assert_answer(self, c, rows, current):
        r = c.getresponse()
        self.path.write_bytes(r.read())
        self.assertEqual((r.status, r.headers["X-Flotilla-Current"]), (200, current))
        self.assertEqual(query(self.path, "SELECT n FROM t"), rows)

    def command_warns(self):
        done = self.cluster.cli("backup", self.database, str(self.path), "--force", "--local",
                                "--dir", str(self.cluster.dir))
        warns = "later ones may be committed" in done.stderr
        self.assertEqual(done.returncode, 4 if warns else 0, done.stderr)
        self.assertEqual(query(self.path, "SELECT n FROM t"), [(1,)])
        return warns

    def test_a_node_that_is_behind_catches_up_first(self):
        node = self.cluster.followers()[0]
        stopped = self.hold_back(node)
        c = self.ask(node)
        self.assertEqual(select.select([c.sock], [], [], 1)[0], [], "it did not wait")
        stopped.kill()
        self.assert_answer(c, [(1,)], "yes")

    def test_one_that_stays_behind_says_so(self):
        node = self.cluster.followers()[0]
        self.hold_back(node)
        self.assertFalse(self.command_warns())  # it takes another node
        tar = self.ask(node, f"/_backup?match={self.database}")
        fresh = self.ask(node)
        self.assert_answer(self.ask(node, f"/_db/{self.database}/backup?level=local"), [], "unknown")
        refusal = fresh.getresponse()
        self.assertEqual(refusal.status, 503)
        self.assertIn(b"level=local", refusal.read())
        with self.assertRaises((http.client.IncompleteRead, ConnectionError)):  # it has no other way to say so
            tar.getresponse().read()

    def test_without_a_majority_a_local_one_is_made_and_says_so(self):
        self.writer.sql("INSERT INTO t VALUES (1)")
        self.cluster.wait_converged(self.database)
        node, other = self.cluster.followers()
        for gone in self.cluster.leader(), other:
            gone.kill()
        self.assertTrue(self.command_warns())
        self.assert_answer(self.ask(node, f"/_db/{self.database}/backup?level=local"), [(1,)], "unknown")


class TestCommandBackup(BackupTest):

    def test_it_makes_the_file_from_a_follower_and_says_what_it_is(self):
        self.fill(mb=2)
        txid, checksum = self.cluster.wait_converged(self.database)
        path = self.file("copy")
        told = json.loads(self.cli("backup", self.database, path, "-o", "json"))
        self.assertEqual((told["txid"], told["checksum"]), (txid, checksum))
        self.assertEqual(told["size_bytes"], path.stat().st_size)
        self.assertEqual(told["pages"] * told["page_size"], path.stat().st_size)
        followers = [f"127.0.0.1:{n.http_port}" for n in self.cluster.followers()]
        self.assertIn(told["node"], followers)
        self.assertEqual(integrity(path), "ok")
        self.assertFalse(pathlib.Path(f"{path}.partial").exists())
        leader = self.cluster.leader()
        told = json.loads(self.cli("backup", self.database, path, "-o", "json", "--force",
                                   "--node", leader.id))
        self.assertEqual(told["node"], f"127.0.0.1:{leader.http_port}")

    def test_it_does_not_write_over_a_file_and_leaves_none_behind(self):
        self.fill(mb=2)
        path = self.file("copy")
        path.write_bytes(b"precious")
        self.assertIn("--force", self.cli("backup", self.database, path, code=1))
        self.assertEqual(path.read_bytes(), b"precious")
        self.cli("backup", "nobody", self.file("none"), code=1)
        self.cli("backup", "no//body", self.file("none"), code=2)
        self.cli("backup", self.database, code=2)
        self.assertFalse(self.file("none").exists())
        self.cli("backup", self.database, path, "--force")
        self.assertEqual(integrity(path), "ok")
        wal = self.file("copy-wal")
        wal.write_bytes(b"of another database")
        self.assertIn("-wal", self.cli("backup", self.database, path, "--force", code=1))

    def test_no_node_answers(self):
        done = self.cluster.cli("backup", "app", str(self.file("copy")), "--nodes",
                                f"127.0.0.1:{harness.free_base_port(1)}")
        self.assertEqual(done.returncode, 3, done.stderr)


if __name__ == "__main__":
    harness.main()
