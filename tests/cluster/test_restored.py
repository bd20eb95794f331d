#!/usr/bin/python3
"""Nodes come back from copies of different moments, as snapshots of virtual machines are."""
import copy
import os
import shutil
import signal
import struct
import time

import harness
import suite
from harness import wait_for


def new_cluster():
    """Its nodes' output is not in their directories, which are replaced."""
    cluster = harness.Cluster(3, {"FLOTILLA_SNAPSHOT_BYTES": "1M"}, by_hand=True)
    for n in cluster:
        n.log_path = cluster.dir / f"node{n.id}.log"
    cluster.start_all()
    return cluster


def copy_of(node):
    return node.dir.with_suffix(".copy")


def make_copy(node):
    shutil.copytree(node.dir, copy_of(node), ignore=shutil.ignore_patterns("*.sock", "*.http"))


def never_ready_with_anything_else(test, node, database, position, limit):
    """Until it is ready for good; how long that took."""
    start, since = time.monotonic(), None
    is_crowded = suite.LATE and suite.is_marked(suite.current, "alone")  # the job "late" runs nothing alone
    deadline = start + limit * (4 if is_crowded else harness.SLOWNESS)
    while since is None or time.monotonic() - since < 1:
        try:
            ready = node.ready()
        except OSError:
            ready = False
        if ready:
            test.assertEqual(harness.own_position(node, database), position)
        since = since or time.monotonic() if ready else None
        test.assertLess(time.monotonic(), deadline, f"node {node.id} is not ready for good")
    return since - start


class TestRestored(harness.ClusterTest):
    """The older ones form a majority, and take writes, before the one with the latest copy
    is there: theirs is the history that counts, and it follows."""

    @classmethod
    def setUpClass(cls):
        cls.cluster = new_cluster()

    def copies_of_different_moments(self, rows, size):
        """Of each node a later one, of its directory as a crash would leave it."""
        c = self.client(1)
        c.sql("CREATE TABLE t(x)")
        for node in self.cluster:
            for _ in range(rows):
                self.client(1).sql("INSERT INTO t VALUES (randomblob(?))", size)
            self.cluster.wait_converged(self.database)
            node.kill()
            make_copy(node)
            node.start()
        self.cluster.kill_all()
        for node in self.cluster:
            shutil.rmtree(node.dir)
            os.rename(copy_of(node), node.dir)
            (node.dir / "flotilla.id.home").unlink()  # a snapshot of a disk is not known as a copy

    def check(self, rows, size):
        self.copies_of_different_moments(rows, size)
        one, two, latest = self.cluster
        one.start(wait=False)
        two.start(wait=False)
        wait_for("both to be ready", lambda: one.ready() and two.ready())
        self.client(1).sql("INSERT INTO t VALUES ('since they are back')")
        position = wait_for("them to agree", lambda: harness.converged([one, two], self.database))
        latest.start(wait=False)
        seconds = never_ready_with_anything_else(self, latest, self.database, position, 30)
        print(f"figure: repaired after {seconds:.2f} s", flush=True)
        self.cluster.make_lead(latest)
        self.client(3).sql("INSERT INTO t VALUES ('from the repaired one')")
        self.cluster.assert_same_bytes(self, self.database)
        self.assertEqual(self.client(2).one("SELECT count(*) FROM t WHERE typeof(x) = 'text'"), 2)
        self.assertTrue(list(latest.dir.glob(f"{self.database}.db.kept-*")))  # nobody else has it

    def test_raft_brings_the_logs_together(self):
        self.check(5, 100)

    def test_the_latest_has_compacted_what_the_others_never_had(self):
        self.check(30, 60000)
        self.assertTrue(list(self.cluster[3].dir.glob("raft.disowned-*")))


def put_back(node):
    """Its copy, in the files that are there: they are the same inodes, as on a machine's disk."""
    for path in node.dir.rglob("*"):
        if path.is_file() and not (copy_of(node) / path.relative_to(node.dir)).exists():
            path.unlink()
    for path in sorted(copy_of(node).rglob("*")):
        there = node.dir / path.relative_to(copy_of(node))
        if path.is_dir():
            there.mkdir(exist_ok=True)
        else:
            with open(there, "r+b" if there.exists() else "wb") as f:
                f.write(path.read_bytes())
                f.truncate()
    shutil.rmtree(copy_of(node))


ORDERS = {
    # rows that only the late copy has, and their size (20 of 60000 bytes are a log, which is
    # ten times as long for a node that is away);
    # rows that the others write before it is there; whether it was the leader's
    "others_are_behind": (5, 100, 2, 100, False),
    "others_are_level": (5, 100, 5, 100, True),
    "others_are_beyond": (5, 100, 20, 100, False),
    "others_have_compacted_beyond_it": (5, 100, 40, 320000, True),
    "it_has_compacted": (40, 60000, 2, 100, True),
    "it_has_compacted_others_are_beyond": (40, 60000, 150, 100, False),
    "all_have_compacted": (80, 60000, 40, 320000, False),
    "all_have_compacted_others_are_beyond": (40, 60000, 80, 160000, True),
}


class TestOrders(harness.ClusterTest):
    """The latest copy comes back when the others have written on. It follows them within
    seconds, and what only it had is kept beside it: a model knows what each copy had."""

    @classmethod
    def setUpClass(cls):
        pass

    def setUp(self):
        super().setUp()
        type(self).cluster = new_cluster()
        self.has = {}  # the rows in each database
        self.written = 0

    def tearDown(self):
        super().tearDown()
        self.cluster.stop()
        self.assertEqual(self.cluster.crash_reports(), [])

    def write(self, database, rows=2, size=100):
        with self.cluster[1].client(database) as c:
            c.sql("CREATE TABLE IF NOT EXISTS t(row, x)")
            for _ in range(rows):
                self.written += 1
                c.sql("INSERT INTO t VALUES (?, randomblob(?))", self.written, size)
                self.has.setdefault(database, set()).add(self.written)

    def drop(self, database):
        with self.cluster[1].client("quiet") as c:
            c.sql("SELECT flotilla_drop(?)", database)
        del self.has[database]

    def copy_now(self, *nodes):
        """As a crash would leave it. Returns what it has."""
        for database in self.has:
            self.cluster.wait_converged(database)
        for node in nodes:
            node.kill(signal.SIGSTOP)
            make_copy(node)
            node.kill(signal.SIGCONT)
        return copy.deepcopy(self.has)

    def rows_in(self, path):
        with harness.Client(f"file:{path}?mode=ro", extension=False, uri=True) as c:
            return {row for row, in c.sql("SELECT row FROM t")}

    def kept_by(self, node):
        """Of each database, what its copies have; each has one at most."""
        files = {f.name.split(".db.")[0]: f for f in node.dir.glob("*.db.kept-2*")}
        self.assertEqual(len(files), len(list(node.dir.glob("*.db.kept-2*"))))
        return {database: self.rows_in(f) for database, f in files.items()}

    def come_back(self, since):
        """The others, and they write; then the late one. Returns what it said."""
        *others, late = self.cluster
        self.cluster.kill_all()
        for node in self.cluster:
            put_back(node)
        for node in others:
            node.start(wait=False)
        for node in others:
            node.wait_ready()
        since()
        position = wait_for("them to agree", lambda: harness.converged(others, "app"))
        before = len(late.log())
        late.start(wait=False)
        seconds = never_ready_with_anything_else(self, late, "app", position, 10)
        harness.figure(f"ready after {seconds:.2f} s")
        return late.log()[before:]

    def assert_follows(self, late):
        for database, rows in self.has.items():
            self.cluster.assert_same_bytes(self, database)
            self.assertEqual(self.rows_in(late.db(database)), rows, database)

    def check(self, own, own_size, since, since_size, led):
        one, two, late = self.cluster
        for database in ("app", "quiet", "dropped-since", "dropped-late"):
            self.write(database)
        self.cluster.make_lead(late if led else one)
        older = self.copy_now(one, two)
        self.write("app", own, own_size)
        self.write("dropped-since")
        self.write("made-late")
        self.write("made-twice")
        self.drop("dropped-late")
        latest = self.copy_now(late)
        self.has = copy.deepcopy(older)

        def write_on():
            self.write("app", since, since_size)
            self.write("made-twice")
            self.drop("dropped-since")
        said = self.come_back(write_on)
        had_compacted = "manifest_restored" in said.split("event=leader")[0]
        self.assertEqual(had_compacted, own_size == 60000)
        self.assert_follows(late)
        kept = {d: rows for d, rows in latest.items() if rows - older.get(d, set())}
        wait_for("what only it had to be kept", lambda: self.kept_by(late) == kept)

    @suite.alone
    def test_large_transactions(self):
        """The 10 s include a resync of 60 MB, which other tests would slow down."""
        self.check(1, 30_000_000, 2, 30_000_000, False)

    def test_it_had_acknowledged_entries_to_this_leader(self):
        """A heartbeat about the shared part of the log can arrive before the entries that differ."""
        late = self.cluster[3]
        self.cluster.make_lead(self.cluster[1])
        self.write("app")
        self.cluster.wait_converged("app")
        late.kill()
        self.write("app")
        (late.dir / "raft" / "disowned").touch()
        late.start()
        self.assert_follows(late)

    def wait_noted(self, node):
        """Until its disk says that all of its log is committed."""
        index = self.cluster.leader().http("/_raft/health")[1]["commit_index"]
        note = node.dir / "raft" / "committed"
        wait_for("the note", lambda: struct.unpack_from("<Q", note.read_bytes().ljust(8, b"\0"))[0] >= index)

    def check_unsynced(self, since, since_size):
        """A snapshot of a disk has the log, which is synced, and replicas of some time before."""
        one, two, late = self.cluster
        for database in "app", "quiet":
            self.write(database)
        older = self.copy_now(*self.cluster)
        self.write("app", 5)
        self.write("made-late")
        for database in self.has:
            self.cluster.wait_converged(database)
        self.wait_noted(late)
        late.kill()
        shutil.rmtree(copy_of(late) / "raft")
        shutil.copytree(late.dir / "raft", copy_of(late) / "raft")
        latest, self.has = self.has, older
        self.come_back(lambda: self.write("app", since, since_size))
        self.assert_follows(late)
        del latest["quiet"]
        wait_for("what only its log had to be kept", lambda: self.kept_by(late) == latest)

    def test_its_last_commits_are_only_in_its_log(self):
        self.check_unsynced(2, 100)

    def test_its_last_commits_are_only_in_its_log_and_the_others_have_compacted(self):
        self.check_unsynced(80, 160000)

    def elect_often(self, *nodes):
        """More often than a manifest lists terms."""
        for i in range(132):
            self.cluster.make_lead(nodes[i % 2])

    def test_the_others_have_forgotten_the_terms_of_its_time(self):
        one, two, late = self.cluster
        for database in "app", "quiet":
            self.write(database)
        older = self.copy_now(one, two)
        self.write("app", 5)
        self.write("made-late")
        latest = self.copy_now(late)
        self.has = older

        def write_on():
            self.write("app", 20)
            self.elect_often(one, two)
            self.write("app", 80, 160000)
        self.come_back(write_on)
        self.assert_follows(late)
        del latest["quiet"]
        wait_for("what only it had to be kept", lambda: self.kept_by(late) == latest)

    def test_one_that_was_long_away_is_needed_for_a_majority(self):
        """If it set its log aside, it would end the term, and have no vote in the next."""
        one, two, late = self.cluster
        self.write("app")
        self.cluster.wait_converged("app")
        late.kill()
        self.elect_often(one, two)
        self.write("app", 80, 160000)
        wait_for("them to agree", lambda: harness.converged([one, two], "app"))
        two.kill()
        late.start(wait=False)
        wait_for("both to be ready", lambda: harness.converged([one, late], "app") and late.ready(), 20)
        self.write("app")

    def test_one_that_was_long_away_had_a_proposal(self):
        """It was never committed, so no reader may see it."""
        one, two, late = self.cluster
        self.write("app")
        self.cluster.make_lead(late)
        self.cluster.wait_converged("app")
        with late.client("app") as c:
            c.sql("BEGIN IMMEDIATE")
            c.sql("INSERT INTO t VALUES (-1, 'never committed')")
            one.kill()
            two.kill()
            with self.assertRaises(harness.SqlError):
                c.sql("COMMIT")
        late.kill()
        one.start(wait=False)
        two.start()
        self.elect_often(one, two)
        self.write("other", 80, 60000)
        seen = set()
        with late.plain("app") as reader:
            late.start(wait=False)

            def is_back():
                seen.update(row for row, in reader.sql("SELECT row FROM t"))
                return late.ready()
            wait_for("it to be ready", is_back)
        self.assert_follows(late)
        self.assertEqual(seen, self.has["app"])
        self.assertEqual(self.kept_by(late), {})

    def test_an_idle_database_is_older_than_all_terms(self):
        """The node was there for the elections, and misses only the first write since."""
        one, two, late = self.cluster
        for database in "app", "quiet", "dropped":
            self.write(database)
        self.elect_often(one, two)
        self.write("app")
        self.copy_now(*self.cluster)

        def write_on():
            self.write("quiet")
            self.drop("dropped")
            self.write("app", 80, 160000)
        self.come_back(write_on)
        self.assert_follows(late)
        wait_for("the dropped one to go", lambda: not late.db("dropped").exists())
        self.assertEqual([self.kept_by(node) for node in self.cluster], [{}] * 3)
        self.assertNotIn("log_disowned", late.log())

    def test_one_that_was_only_away(self):
        """Nothing is set aside, though all that it knew was compacted."""
        late = self.cluster[3]
        for database in ("app", "quiet", "dropped"):
            self.write(database)
        self.copy_now(*self.cluster)

        def write_on():
            self.write("app", 80, 160000)
            self.write("quiet")
            self.drop("dropped")
        said = self.come_back(write_on)
        self.assertIn("log compacted", said)
        self.assert_follows(late)
        wait_for("the dropped one to go", lambda: not late.db("dropped").exists())
        self.assertEqual(self.kept_by(late), {})
        self.assertNotIn("log_disowned", late.log())


for name, order in ORDERS.items():
    setattr(TestOrders, f"test_{name}", lambda self, order=order: self.check(*order))


if __name__ == "__main__":
    harness.main()
