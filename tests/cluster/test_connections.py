#!/usr/bin/python3
"""What an application's connections live through: processes that fork, caches that are
shared, files that are replaced, leaders that go in the middle of a commit."""
import os
import signal
import subprocess
import time

import harness
import suite
from harness import BUSY, BUSY_SNAPSHOT, wait_for

CANTOPEN = 14

# Opens argv[2], begins a transaction, and forks in it.
FORKS = """
import os, signal, sqlite3, sys, time
loader = sqlite3.connect(":memory:")
loader.enable_load_extension(True)
loader.load_extension(sys.argv[1])
db = sqlite3.connect(sys.argv[2], timeout=10, isolation_level=None)
db.execute("BEGIN IMMEDIATE")
db.execute("INSERT INTO t VALUES (99)")
child = os.fork()
"""

# The child lives on; the parent says its number, and is killed.
DIES_WITH_A_CHILD = FORKS + """
if child == 0:
    os.close(1)
    time.sleep(60)
    os._exit(0)
print(child, flush=True)
os.kill(os.getpid(), signal.SIGKILL)
"""

# Both write, the child with a connection of its own.
GOES_ON_WITH_A_CHILD = FORKS + """
if child == 0:
    db = sqlite3.connect(sys.argv[2], timeout=10, isolation_level=None)
    db.execute("INSERT INTO t VALUES (100)")
    os._exit(0)
db.execute("COMMIT")
sys.exit(os.waitpid(child, 0)[1] != 0)
"""


class TestMany(harness.ClusterTest):
    env = {"FLOTILLA_MAX_CLIENTS": "20"}
    nodes = 1

    def setUp(self):
        super().setUp()
        self.client(1).sql("CREATE TABLE t(n)")

    def open_many(self, path, most, descriptors, sql="INSERT INTO t VALUES (1)", **options):
        client = harness.Client(**options)
        self.clients.append(client)
        return client.call("open_many", str(path), sql, most, descriptors, limit=60)

    def test_more_connections_than_max_clients_while_most_do_nothing(self):
        self.assertEqual(self.open_many(self.cluster[1].db(self.database), 70, 4096), 70)

    def test_nearly_as_many_as_with_plain_sqlite(self):
        plain = self.cluster.dir / "plain.db"
        client = harness.Client(plain, extension=False)
        self.clients.append(client)
        client.sql("PRAGMA journal_mode=WAL")
        client.sql("CREATE TABLE t(n)")
        there = self.open_many(plain, 1000, 512, extension=False)
        here = self.open_many(self.cluster[1].db(self.database), 1000, 512)
        harness.figure(f"connections with 512 descriptors: {here}, plain SQLite {there}")
        self.assertGreater(here, 0.75 * there)

    def test_nearly_as_many_new_databases_as_with_plain_sqlite(self):
        """Far more than max-databases, which counts those that were written to."""
        for name, sql in ("opened", "SELECT 1"), ("read", "SELECT * FROM sqlite_schema"):
            there = self.open_many(self.cluster.dir / f"{name}{{}}.db", 1000, 512, sql, extension=False)
            here = self.open_many(self.cluster[1].db(f"{name}{{}}"), 1000, 512, sql)
            self.assertGreater(here, 0.75 * there, name)


class TestForked(harness.ClusterTest):

    def run_script(self, script, node):
        return subprocess.run(
            [harness.PYTHON, "-c", script, str(harness.EXTENSION), str(node.db(self.database))],
            text=True, stdout=subprocess.PIPE, timeout=60,
            env=harness.child_environment(sanitized_extension=True))

    def die_with_a_child(self, node):
        done = self.run_script(DIES_WITH_A_CHILD, node)
        self.assertEqual(done.returncode, -signal.SIGKILL)
        self.addCleanup(os.kill, int(done.stdout), signal.SIGKILL)

    def test_a_killed_writer_leaves_nothing_locked_though_its_child_lives(self):
        """With its daemon, and when it stood in for it."""
        node = self.cluster.followers()[0]
        local, other = self.client(node), self.client(self.cluster.leader())
        local.sql("CREATE TABLE t(n)")
        self.cluster.wait_converged(self.database)
        for n, away in ((1, False), (3, True)):
            if away:
                node.kill()
            self.die_with_a_child(node)
            for i, c in enumerate((other, local)):  # they wait for 5 s; a lost lock lasts for 10
                c.sql("INSERT INTO t VALUES (?)", n + i)
        self.assertEqual(local.sql("SELECT n FROM t ORDER BY n"), [(1,), (2,), (3,), (4,)])
        node.start()
        self.cluster.wait_healthy()
        self.cluster.assert_same_bytes(self, self.database)

    def test_a_child_has_connections_of_its_own(self):
        """With its daemon, and when the parent stood in for it."""
        node = self.cluster.followers()[0]
        self.client(node).sql("CREATE TABLE t(n)")
        self.cluster.wait_converged(self.database)
        for away in (False, True):
            if away:
                node.kill()
            self.assertEqual(self.run_script(GOES_ON_WITH_A_CHILD, node).returncode, 0)
        self.assertEqual(self.client(node).one("SELECT sum(n) FROM t"), 2 * 199)
        node.start()
        self.cluster.wait_healthy()
        self.cluster.assert_same_bytes(self, self.database)


# Four threads, each with a connection of its own to one cache. They load the extension as they
# go, as connection pools do it, or find it loaded; and close their connection now and then.
SHARE_A_CACHE = """
import sqlite3, sys, threading
path, extension, when, rows = *sys.argv[1:4], int(sys.argv[4])
def load(db):
    db.enable_load_extension(True)
    db.load_extension(extension)
def connect():
    return sqlite3.connect(f"file:{path}?cache=shared", uri=True, isolation_level=None, timeout=30)
all_are_connected = threading.Barrier(4)
def insert(thread):
    db = connect()
    all_are_connected.wait()
    if when == "each":
        load(db)
    for i in range(rows):
        while True:
            try:
                db.execute("INSERT INTO t VALUES (?)", (thread * rows + i,))
                break
            except sqlite3.OperationalError as e:  # SQLITE_LOCKED: another thread of the cache
                if "locked" not in str(e):
                    raise
        if i % 10 == 9:
            db.close()
            db = connect()
if when == "before":
    load(sqlite3.connect(":memory:"))
threads = [threading.Thread(target=insert, args=(n,)) for n in range(4)]
for t in threads: t.start()
for t in threads: t.join()
"""


class TestSharedCache(harness.ClusterTest):
    def test_threads_that_share_a_cache_write(self):
        """Below SQLite nobody asks it about the connection of another thread, which may wait for
        this one; nor about one that is closed."""
        node, rows = self.cluster[1], 40
        c = self.client(node)
        c.sql("CREATE TABLE t(n)")
        for when in "each", "before", "each":
            c.sql("DELETE FROM t")
            done = subprocess.run(
                [harness.PYTHON, "-c", SHARE_A_CACHE, node.db(self.database), harness.EXTENSION,
                 when, str(rows)],
                capture_output=True, text=True, timeout=60 * harness.SLOWNESS,
                env=harness.child_environment(sanitized_extension=True))
            self.assertEqual((done.returncode, done.stderr), (0, ""))
            self.assertEqual(c.sql("SELECT n FROM t ORDER BY n"), [(n,) for n in range(4 * rows)])

    def test_threads_that_share_a_cache_load_the_extension_at_once(self):
        """Only one takes the file over, and nobody uses it meanwhile."""
        node, rounds = self.cluster[1], 120
        c = self.client(node)
        c.sql("CREATE TABLE t(n)")
        done = subprocess.run(
            [harness.BUILD / "tests/cluster/one_cache", node.db(self.database), harness.EXTENSION,
             str(rounds)], capture_output=True, text=True, timeout=120 * harness.SLOWNESS,
            env=harness.child_environment())
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        self.assertEqual(c.sql("SELECT n FROM t ORDER BY n"), [(n,) for n in range(4 * rounds)])
        self.cluster.assert_same_bytes(self, self.database)

    def test_an_attached_cache_is_found_whoever_used_it_last(self):
        """Python prepares a statement once, and only preparing this one touches the cache."""
        c = self.client(1)
        c.sql("CREATE TABLE t(n)")
        position = c.one("SELECT flotilla_position()")
        for name in "ab":
            c.open("file::memory:", name=name, uri=True)
            c.sql("ATTACH ':memory:' AS local", connection=name)
            c.sql(f"ATTACH 'file:{self.cluster[1].db(self.database)}?cache=shared' AS n",
                  connection=name)
        for name in "abab":
            self.assertEqual(c.sql("SELECT flotilla_position()", connection=name), [(position,)])

    def test_a_writer_beside_a_reader_of_its_cache_keeps_nobody_out(self):
        """Its snapshot is stale, and SQLite does not ask again while the other reads."""
        c, other = self.client(1), self.client(2, timeout=2.0)
        c.sql("CREATE TABLE t(n)")
        uri = f"file:{self.cluster[1].db(self.database)}?cache=shared"
        c.open(uri, name="reader", uri=True)
        c.open(uri, name="writer", uri=True)
        c.sql("BEGIN", connection="reader")
        c.sql("SELECT * FROM t", connection="reader")
        other.sql("INSERT INTO t VALUES (1)")
        self.assert_sql_fails([BUSY, BUSY_SNAPSHOT],
                              lambda: c.sql("BEGIN IMMEDIATE", connection="writer"))
        other.sql("INSERT INTO t VALUES (2)")
        c.sql("COMMIT", connection="reader")
        c.sql("INSERT INTO t VALUES (3)", connection="writer")
        self.assertEqual(c.sql("SELECT n FROM t", connection="reader"), [(1,), (2,), (3,)])


# Has the lock on the wal-index's first read mark, as a process that is stopped while it
# changes it.
KEEPS_A_MARK = """
import fcntl, sys
f = open(sys.argv[1], "r+b")
fcntl.lockf(f, fcntl.LOCK_EX, 1, 124)
print("has it", flush=True)
sys.stdin.read()
"""


class TestStoppedNeighbour(harness.ClusterTest):

    def test_a_reader_does_without_the_mark_that_it_keeps(self):
        node = self.cluster.leader()
        reader = self.client(node, read="local")
        reader.sql("CREATE TABLE t(n)")
        self.assertEqual(reader.one("SELECT count(*) FROM t"), 0)  # which makes the mark
        reader.sql("INSERT INTO t VALUES (1)")
        with subprocess.Popen(["/usr/bin/python3", "-c", KEEPS_A_MARK,
                               f"{node.db(self.database)}-shm"],
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE) as keeper:
            self.assertEqual(keeper.stdout.readline(), b"has it\n")
            node.kill(signal.SIGSTOP)  # it would checkpoint, and no mark be needed
            self.addCleanup(node.kill, signal.SIGCONT)
            self.assertEqual(reader.one("SELECT count(*) FROM t"), 1)
            keeper.stdin.close()


class TestReplacedFiles(harness.ClusterTest):

    def test_who_has_the_old_files_open_is_told(self):
        """They were deleted while the daemon was down, and have come from another node."""
        node = self.cluster.followers()[0]
        other = self.client(self.cluster.leader())
        other.sql("CREATE TABLE t(n)")
        self.cluster.wait_converged(self.database)
        readers = [self.client(node) for _ in range(3)]
        readers[1].sql("PRAGMA flotilla_read = linearizable")
        for r in readers:
            self.assertEqual(r.sql("SELECT * FROM t"), [])
        node.kill()
        for end in ("", "-wal", "-shm", "-pos"):
            os.unlink(f"{node.db(self.database)}{end}")
        node.start()
        other.sql("INSERT INTO t VALUES (1)")
        self.wait_rows(node, 1)
        for r in readers[:2]:
            self.assert_sql_fails([CANTOPEN], lambda r=r: r.sql("SELECT * FROM t"))
        self.assert_sql_fails([CANTOPEN], lambda: readers[2].sql("INSERT INTO t VALUES (2)"))
        readers[0].open(":memory:", name="memory")  # its main reads nothing any more
        self.assertIn("open the database again", readers[0].one(
            "SELECT last_error FROM flotilla_client", connection="memory"))
        for r in readers:
            r.call("close", "main")
            r.open(node.db(self.database))
            r.sql("INSERT INTO t VALUES (3)")
        self.assertEqual(other.one("SELECT count(*) FROM t"), 4)


class TestWithoutItsDaemon(harness.ClusterTest):

    def setUp(self):
        super().setUp()
        self.node = self.cluster.followers()[0]
        self.c = self.client(self.node, timeout=5.0)
        self.c.sql("CREATE TABLE t(n)")
        self.cluster.wait_converged(self.database)

    @suite.benchmark
    def test_linearizable_reads_go_on_while_the_daemon_comes_and_goes(self):
        readers = [self.client(self.node, timeout=5.0) for _ in range(3)]
        for r in readers:
            r.sql("PRAGMA flotilla_read = linearizable")
            r.send("read_loop", "main", "SELECT count(*) FROM t", 5)
        for _ in range(4):
            time.sleep(0.5)
            self.node.kill()
            time.sleep(0.3)
            self.node.start()
        for r in readers:
            r.kill(signal.SIGUSR1)
        for r in readers:
            _, errors, longest = r.receive(60)
            self.assertEqual(errors, [])
            suite.speed("longest linearizable read while its daemon restarts", longest, 2.5)

    @suite.alone
    def test_who_waits_in_its_place_gives_it_its_files_back(self):
        """For a transaction that is not there yet, with the replica open."""
        txid = int(self.c.one("SELECT flotilla_position()").split(":")[0]) + 1
        self.node.kill()
        self.c.send("sql", "main", "SELECT flotilla_wait(?, 15000)", (txid,))
        time.sleep(0.3)
        with harness.Timed() as t:
            self.node.start()
            self.cluster.wait_healthy()
        suite.assert_deadline(t.seconds, 5 * harness.SLOWNESS)
        self.client(self.cluster.leader()).sql("INSERT INTO t VALUES (1)")
        self.assertEqual(self.c.receive(30), [(1,)])

    def test_a_proposal_without_an_answer_is_not_refused_for_want_of_space(self):
        """The leader that it was sent to is lost, and it has it in its log. The next one
        gives nobody the lock, since disks are low."""
        leader = self.cluster.leader()
        third = next(n for n in self.cluster if n not in (leader, self.node))
        self.node.kill()
        self.c.sql("BEGIN IMMEDIATE")
        self.c.sql("INSERT INTO t VALUES (1)")
        third.kill(signal.SIGSTOP)
        self.c.send("sql", "main", "COMMIT", ())

        def has_it():
            status = leader.http("/status")[1]
            return status["last_index"] > status["commit_index"]
        wait_for("the leader to have it", has_it)
        time.sleep(0.3)  # until it has it on disk
        leader.kill()
        third.kill()
        free = os.statvfs(self.cluster.dir)
        low = {"FLOTILLA_MIN_FREE": str(free.f_bavail * free.f_frsize * 14 // 10)}
        for n in (leader, third):
            n.start(wait=False, env=low)
        self.c.receive(40)
        self.assertEqual(self.c.one("SELECT count(*) FROM t"), 1)
        for n in (leader, third):
            n.kill()
            n.start(wait=False)
        self.node.start()
        wait_for("all nodes to be ready", lambda: all(n.ready() for n in self.cluster), 20)


if __name__ == "__main__":
    harness.main()
