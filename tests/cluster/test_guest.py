#!/usr/bin/python3
"""Guest links: a client of one node's directory writes through another node while
its own daemon is away. guest.c is that client, with a replica in memory; the
other nodes, SQLite and plain clients are the judges."""
import json
import re
import select
import shutil
import signal
import subprocess
import threading
import time

import harness
import suite
from harness import BUSY, Timed, wait_for

GUEST = harness.BUILD / "tests" / "cluster" / "guest"

OK, NOTFOUND, IO, UNKNOWN, STALE = 0, 14, 2, 11, 22
FLO_BUSY, LOST, NOTLEADER, NOLEADER, IDENTITY, TIMEOUT = 7, 8, 9, 10, 20, 17
CERTAINLY_NOT = {LOST, NOTLEADER}


class Guest:
    """tests/cluster/guest on a directory."""

    def __init__(self, directory, *database, program=GUEST, **options):
        self.process = subprocess.Popen([str(program), str(directory), *database],
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
                                        bufsize=1, env=harness.child_environment(), **options)
        harness.started_processes.append(self.process)

    def send(self, *words):
        self.process.stdin.write(" ".join(map(str, words)) + "\n")
        self.process.stdin.flush()

    def has_answer(self, within):
        return bool(select.select([self.process.stdout], [], [], within)[0])

    def receive(self, limit=60):
        assert self.has_answer(limit * harness.SLOWNESS), "the guest gave no answer"
        line = self.process.stdout.readline()
        assert line, f"the guest ended: {self.process.wait(10)}"
        return json.loads(line)

    def __call__(self, *words, limit=60):
        self.send(*words)
        return self.receive(limit)

    def kill(self):
        self.process.kill()
        self.process.wait(10)

    def close(self):
        """Through its own end, so that a sanitizer can look at it."""
        if self.process.poll() is None:
            self.process.stdin.close()
            code = self.process.wait(10 * harness.SLOWNESS)
            self.process.stdout.close()
            assert code == 0, f"the guest's exit code is {code}"


class NodeGuest(Guest):
    """It drains its node before it asks for a lock, since a daemon that has the files takes it for a copy."""

    def __init__(self, node):
        super().__init__(node.dir)
        self.node = node

    def send(self, *words):
        if words[0] in ("lock", "increment") and self.node.pid() and not lame_duck(self.node):
            self.node.http("/_raft/lame-duck?grace_ms=0&duration_ms=0", "POST")
            wait_for("the drain", lambda: lame_duck(self.node)["phase"] == "drained")
        super().send(*words)


def lame_duck(node):
    return node.http("/status")[1]["lame_duck"]


class GuestTest(harness.ClusterTest):
    env = harness.PATIENT

    def setUp(self):
        super().setUp()
        self.guests = []
        for node in self.cluster:
            node.wait_ready()
        # Whose directory the guests use.
        self.home = self.cluster.followers()[-1]
        self.others = [n for n in self.cluster if n is not self.home]

    def tearDown(self):
        for guest in self.guests:
            guest.close()
        self.revive()
        self.undrain()
        super().tearDown()

    def undrain(self):
        if self.home.pid() and lame_duck(self.home):
            self.home.http("/_raft/lame-duck?off", "POST")
            self.home.wait_ready()

    def wait_for_successor(self, leader):
        """The drained node may be elected first, but it hands over."""
        other, = [n for n in self.others if n is not leader]
        wait_for("another leader", lambda: other.http("/_raft/health", limit=1)[1]["is_leader"], 30)

    def wait_converged(self):
        self.undrain()
        self.cluster.wait_converged(self.database)

    def assert_same_bytes(self):
        self.undrain()
        self.cluster.assert_same_bytes(self, self.database)

    def guest(self, node=None, connected=True):
        g = NodeGuest(node or self.home)
        self.guests.append(g)
        if connected:
            self.ok(g("connect", 10000))
        return g

    def ok(self, answer):
        self.assertEqual(answer["rc"], OK, answer)
        return answer

    def table(self, rows=20):
        c = self.client(self.others[0], timeout=10.0)
        c.sql("CREATE TABLE t(id INTEGER PRIMARY KEY, v)")
        c.many("INSERT INTO t(v) VALUES (?)", [("x" * 300,)] * rows)
        self.wait_converged()
        return c

    def metric(self, node, name):
        return int(re.search(rf"^{name} (\d+)$", node.http("/metrics")[1], re.M)[1])

    def position(self, node):
        txid, checksum = harness.own_position(node, self.database)
        return int(txid), checksum

    def version(self, node):
        with node.plain(self.database) as c:
            return c.one("PRAGMA user_version")

    def wait_version(self, nodes, value):
        self.undrain()
        for node in nodes:
            wait_for(f"user_version {value} on node {node.id}",
                     lambda n=node: self.version(n) == value)


class TestStandingIn(GuestTest):

    def test_it_gets_what_its_node_lacks_and_commits(self):
        """The records between its position and the lock's come before the grant; what
        it proposes is in all replicas, with its checksum, also in its own node's
        when that is back."""
        c = self.table()
        g = self.guest()
        self.assertEqual(self.ok(g("members"))["members"], [1, 2, 3])
        start = self.ok(g("resync", self.database))
        self.assertEqual(start["pages"], start["n_pages"])
        self.home.kill()
        for i in range(5):
            c.sql("INSERT INTO t(v) VALUES (?)", f"while it is away {i}")
        leader = self.cluster.leader()
        before = self.metric(leader, "flotilla_guest_commits_total")
        lock = self.ok(g("lock", self.database, 5000, 5000))
        self.assertEqual(lock["entries"], 5)
        self.assertEqual(lock["txid"], start["txid"] + 5)
        done = self.ok(g("commit", self.database, 77))
        self.assertEqual(done["txid"], start["txid"] + 6)
        self.wait_version(self.others, 77)
        for node in self.others:
            wait_for("its position", lambda n=node: self.position(n)
                     == (done["txid"], done["checksum"]))
        self.assertEqual(self.metric(leader, "flotilla_guest_commits_total"), before + 1)
        # c has one, too, if its own node once kept it waiting.
        self.assertIn(self.metric(leader, "flotilla_guest_links"), (1, 2))
        self.assertIn(f"event=guest member={self.home.id}", leader.log())
        # The grant ended with the commit: the next one is had without a release.
        c.sql("INSERT INTO t(v) VALUES ('after it')")
        self.home.start()
        self.assert_same_bytes()
        self.assertEqual(self.version(self.home), 77)

    def test_a_transaction_of_many_records(self):
        """Fragments are one transaction for the guest, too: to get and to commit."""
        c = self.table()
        g = self.guest()
        self.ok(g("resync", self.database))
        c.sql("INSERT INTO t(v) SELECT randomblob(4000) FROM t a, t b, t c LIMIT 900")
        lock = self.ok(g("lock", self.database, 5000, 5000))
        self.assertGreater(lock["entries"], 2)
        done = self.ok(g("commit", self.database, 5, "all"))
        self.assertGreater(done["records"], 2)
        self.assert_same_bytes()
        self.wait_version(self.cluster, 5)

    def test_a_node_that_does_not_lead_says_who_does(self):
        g = self.guest(connected=False)
        leader = self.cluster.leader()
        follower = next(n for n in self.others if n is not leader)
        g("prefer", follower.id)
        answer = self.ok(g("connect", 10000))
        self.assertEqual(answer["leader"], leader.id)
        wait_for("the follower to say that it was asked",
                 lambda: f"event=guest member={self.home.id}" in follower.log())

    def test_the_leader_dies_while_the_lock_is_held(self):
        """Its transaction is certainly not committed, and the next leader grants."""
        self.table()
        g = self.guest()
        self.ok(g("resync", self.database))
        self.cluster.make_follow(self.home)
        first = self.ok(g("lock", self.database, 5000, 5000))
        leader = self.cluster.leader()
        leader.kill()
        answer = g("commit", self.database, 1)
        self.assertIn(answer["rc"], {LOST, UNKNOWN}, answer)
        self.wait_for_successor(leader)
        answer = self.ok(g("connect", 10000 * harness.SLOWNESS))
        self.assertNotEqual(answer["leader"], leader.id)
        second = self.ok(g("lock", self.database, 5000, 5000))
        self.assertGreater(second["term"], first["term"])
        self.assertEqual(second["txid"], first["txid"])
        self.ok(g("commit", self.database, 2))
        leader.start()
        self.wait_version(self.cluster, 2)

    def test_a_grant_outlives_its_link(self):
        """Who comes back at once has the lock before all who wait; who comes late finds
        it with them."""
        c = self.table()
        g = self.guest()
        self.ok(g("resync", self.database))
        self.ok(g("lock", self.database, 5000, 5000))
        c.send("sql", "main", "INSERT INTO t(v) VALUES ('waits')", ())
        self.assertTrue(c.waiting(0.2))
        self.ok(g("reclaim", self.database, 1000))
        self.assertTrue(c.waiting(0.2))
        self.ok(g("commit", self.database, 5))
        c.receive()
        self.wait_version(self.cluster, 5)

        held = self.ok(g("lock", self.database, 5000, 5000))["grant"]
        other, late = self.guest(), self.guest()
        for guest in (other, late):
            self.ok(guest("resync", self.database))
        other.send("lock", self.database, 20000, 20000)
        self.assertFalse(other.has_answer(0.2))
        g.kill()
        self.ok(other.receive())  # nobody claimed it in time
        answer = late("claim", self.database, 100, held)
        self.assertEqual(answer["rc"], FLO_BUSY, answer)
        self.ok(other("commit", self.database, 6))
        answer = late("claim", self.database, 100, held)
        self.assertEqual(answer["rc"], LOST, answer)
        c.sql("INSERT INTO t(v) VALUES ('the lock is free')")

    def test_a_claim_never_queues(self):
        """Somebody else has the lock by now. Were the claim granted it after that one, a
        claimant that stopped meanwhile would keep everybody out."""
        self.table()
        writer, claimant = self.guest(), self.guest()
        self.ok(writer("resync", self.database))
        for i in range(20):
            self.ok(claimant("resync", self.database))
            self.ok(writer("lock", self.database, 5000, 5000))
            claimant.send("claim", self.database, 2000, 1)
            self.assertFalse(claimant.has_answer(0.02))
            self.ok(writer("commit", self.database, i))
            answer = claimant.receive()
            self.assertEqual(answer["rc"], LOST, answer)
            self.assertIn("the database has changed since it was read", answer["error"])  # it was not granted

    def test_a_grant_outlives_its_leader(self):
        """The transaction that was open when the leader died is committed by the next
        one, in the same place."""
        self.table()
        g = self.guest()
        self.ok(g("resync", self.database))
        first = self.ok(g("lock", self.database, 5000, 5000))
        leader = self.cluster.leader()
        self.undrain()
        leader.kill()
        second = self.ok(g("reclaim", self.database, 1000))
        self.assertGreater(second["term"], first["term"])
        done = self.ok(g("commit", self.database, 8))
        self.assertEqual(done["txid"], first["txid"] + 1)
        leader.start()
        self.wait_version(self.cluster, 8)

    def test_a_grant_of_an_earlier_leader_is_void(self):
        """The leader is stopped, not dead, when another one is elected: its grant
        commits nothing, and the guest finds the new leader."""
        self.table()
        g = self.guest()
        self.ok(g("resync", self.database))
        self.ok(g("lock", self.database, 5000, 5000))
        leader = self.cluster.leader()
        leader.kill(signal.SIGSTOP)
        try:
            self.wait_for_successor(leader)
            self.ok(self.guest()("lock", self.database, 5000, 5000))
        finally:
            leader.kill(signal.SIGCONT)
        answer = g("commit", self.database, 9)
        self.assertIn(answer["rc"], CERTAINLY_NOT, answer)
        self.assertEqual({self.version(n) for n in self.cluster}, {0})

    def test_a_grant_that_was_given_back_commits_nothing(self):
        """Also when nobody else wants the lock: who got it again at the same position
        knows that nothing of before will be committed."""
        self.table()
        g = self.guest()
        self.ok(g("resync", self.database))
        self.ok(g("lock", self.database, 5000, 5000))
        self.ok(g("release"))
        answer = g("commit", self.database, 6)
        self.assertEqual(answer["rc"], LOST, answer)
        self.ok(g("lock", self.database, 5000, 5000))
        self.ok(g("commit", self.database, 7))
        self.wait_version(self.cluster, 7)

    @suite.alone
    def test_a_dead_guest_frees_the_lock_at_once(self):
        c = self.table()
        g = self.guest()
        self.ok(g("lock", self.database, 5000, 5000))
        c.send("sql", "main", "INSERT INTO t(v) VALUES ('next')", ())
        self.assertTrue(c.waiting(0.3), "the guest's lock keeps nobody out")
        with Timed() as t:
            g.kill()
            c.receive()
        suite.assert_deadline(t.seconds, 5)  # its transaction may last 10 s

    def test_the_queue_is_one_for_guests_and_others(self):
        """First come, first served: a guest, a client, a guest."""
        c = self.table()
        holder, second, fourth = self.guest(), self.guest(), self.guest()
        for g in (holder, second, fourth):
            self.ok(g("resync", self.database))
        self.ok(holder("lock", self.database, 5000, 5000))
        leader = self.cluster.leader()

        def waiting(n):
            wait_for(f"{n} in the queue", lambda: self.waiters(leader) == n)

        second.send("lock", self.database, 20000, 20000)
        waiting(1)
        c.send("sql", "main", "INSERT INTO t(v) VALUES ('third')", ())
        waiting(2)
        fourth.send("lock", self.database, 20000, 20000)
        waiting(3)
        base = self.ok(holder("commit", self.database, 1))["txid"]
        self.ok(second.receive())
        self.assertFalse(fourth.has_answer(0.2))
        self.assertTrue(c.waiting(0))
        self.assertEqual(self.ok(second("commit", self.database, 2))["txid"], base + 1)
        c.receive()
        self.assertEqual(self.ok(fourth.receive())["txid"], base + 2)
        self.ok(fourth("release"))

    def waiters(self, leader):
        text = leader.http("/status")[1]
        databases = text["databases"]
        if isinstance(databases, list):
            databases = {d["name"]: d for d in databases}
        return databases[self.database]["lock_waiters"]

    def test_nobody_writes_beside_another(self):
        """Two guests and two clients each read a number and write the next one: none
        is lost."""
        self.table()
        rounds = 40
        guests = [self.guest(), self.guest()]
        clients = [self.client(n, timeout=30.0) for n in self.others]
        for g in guests:
            self.ok(g("resync", self.database))

        def count(client):
            for _ in range(rounds):
                client.sql("BEGIN IMMEDIATE", limit=60)
                n = client.one("PRAGMA user_version")
                client.sql(f"PRAGMA user_version={n + 1}")
                client.sql("COMMIT", limit=60)

        threads = [threading.Thread(target=count, args=(c,)) for c in clients]
        for g in guests:
            g.send("increment", self.database, rounds, 30000)
        for t in threads:
            t.start()
        for t in threads:
            t.join()
        for g in guests:
            self.ok(g.receive(120))
        self.wait_version(self.cluster, 4 * rounds)
        self.assert_same_bytes()

    @suite.alone
    def test_waiting_ends_when_it_should(self):
        """A timeout is kept within 50 ms; a wait that is given up leaves the link, and
        nothing in the queue."""
        c = self.table()
        g = self.guest()
        c.sql("BEGIN IMMEDIATE")
        start = self.position(self.home)[0]

        def wait(timeout, deadline):
            answer = g("lock", self.database, timeout, deadline, start)
            self.assertEqual(answer["rc"], FLO_BUSY, answer)
            return answer["ms"]

        # What the code is late by is in each of them; a busy machine adds to some.
        late = [wait(timeout, timeout) - timeout for timeout in (100, 300, 500)]
        harness.figure(f"guest: lock timeouts late by {late} ms")
        self.assertGreaterEqual(min(late), -1)
        suite.assert_deadline(min(late) / 1000, 0.05 * harness.SLOWNESS)
        suite.assert_deadline(min(wait(0, 0) for _ in range(3)) / 1000, 0.05 * harness.SLOWNESS)
        cancelled = min(wait(10000, 200) for _ in range(3))
        suite.assert_deadline(cancelled / 1000, 0.3 * harness.SLOWNESS)
        self.assertEqual(self.waiters(self.cluster.leader()), 0)
        c.sql("COMMIT")
        answer = self.ok(g("lock", self.database, 2000, 2000, start))
        self.ok(g("release"))
        c.sql("INSERT INTO t(v) VALUES ('released')")

    def test_what_became_of_a_proposal(self):
        self.table()
        g = self.guest()
        self.ok(g("resync", self.database))
        self.ok(g("lock", self.database, 5000, 5000))
        done = self.ok(g("commit", self.database, 3))
        fresh = self.guest(connected=False)  # connects by itself
        for who in (g, fresh):
            self.ok(who("outcome", self.database, done["txid"], done["commit_id"], 5000))
            other = who("outcome", self.database, done["txid"], done["commit_id"] - 1, 5000)
            self.assertEqual(other["rc"], NOTFOUND, other)
        later = g("outcome", self.database, done["txid"] + 1, done["commit_id"], 300)
        self.assertEqual(later["rc"], UNKNOWN, later)
        self.assertGreaterEqual(later["ms"], 299)

    def test_a_read_sees_what_was_committed_before_it(self):
        """What any client was told is committed is in what the guest reads next; with
        no majority there is no answer."""
        c = self.table()
        g = self.guest()
        self.ok(g("resync", self.database))
        for i in range(20):
            c.sql("INSERT INTO t(v) VALUES (?)", i)
            txid = int(c.one("SELECT flotilla_last_commit()").split(":")[0])
            answer = self.ok(g("read", self.database, 5000))
            self.assertGreaterEqual(answer["reached"], txid)
            self.assertEqual(answer["txid"], answer["reached"])
            self.assertEqual(answer["entries"], 1)
        self.assertEqual(self.ok(g("read", self.database, 5000))["entries"], 0)
        leader = self.cluster.leader()
        stopped = [n for n in self.cluster if n is not leader]
        for node in stopped:
            node.kill(signal.SIGSTOP)
        try:
            answer = g("read", self.database, 1000)
            self.assertIn(answer["rc"], {NOTLEADER, TIMEOUT}, answer)
            answer = g("connect", 500)
            self.assertIn(answer["rc"], {OK, NOLEADER}, answer)
        finally:
            for node in stopped:
                node.kill(signal.SIGCONT)

    @suite.alone
    def test_too_far_behind_is_resynced(self):
        """More than the ring has: FLO_STALE, nothing granted or queued; then pages whose
        hashes are the checksum, and only those that differ."""
        c = self.table()
        g = self.guest()
        self.ok(g("resync", self.database))
        for _ in range(12):
            c.sql("INSERT INTO t(v) SELECT randomblob(3000) FROM t LIMIT 20")
            c.sql("INSERT INTO t(v) VALUES (randomblob(1900000))")
        for command in (("lock", self.database, 5000, 5000), ("read", self.database, 5000)):
            answer = g(*command)
            self.assertEqual(answer["rc"], STALE, answer)
            self.assertEqual(answer["entries"], 0)
        self.assertEqual(self.waiters(self.cluster.leader()), 0)
        with Timed() as t:
            c.sql("UPDATE t SET v='y' WHERE id=1")
        suite.assert_deadline(t.seconds, 3 * harness.SLOWNESS)  # nobody held the lock
        self.wait_converged()  # the source is a replica
        part = self.ok(g("resync", self.database))
        self.assertGreater(part["pages"], 1000)
        self.assertLess(part["pages"], part["n_pages"])
        lock = self.ok(g("lock", self.database, 5000, 5000))
        self.assertEqual(lock["entries"], 0)
        self.ok(g("commit", self.database, 4))
        self.wait_converged()
        none = self.ok(g("resync", self.database))
        self.assertEqual(none["pages"], 0)
        whole = self.ok(g("resync", self.database, "all"))
        self.assertEqual(whole["pages"], whole["n_pages"])
        self.wait_version(self.cluster, 4)

    @suite.alone
    def test_left_behind_while_it_waits(self):
        """What the others committed while it waited is more than the ring has: its turn
        comes to nothing, and the lock goes on at once."""
        c = self.table()
        g = self.guest()
        start = self.position(self.home)[0]
        c.sql("BEGIN IMMEDIATE")
        for _ in range(20):
            c.sql("INSERT INTO t(v) VALUES (randomblob(1000000))")
        g.send("lock", self.database, 30000, 30000, start)
        leader = self.cluster.leader()
        wait_for("it to wait", lambda: self.waiters(leader) == 1)
        c.sql("COMMIT", limit=60)
        answer = g.receive()
        self.assertEqual(answer["rc"], STALE, answer)
        with Timed() as t:
            c.sql("INSERT INTO t(v) VALUES ('next')")
        suite.assert_deadline(t.seconds, 3 * harness.SLOWNESS)

    def test_a_forked_child_leaves_the_link_alone(self):
        self.table()
        g = self.guest()
        self.ok(g("resync", self.database))
        answer = self.ok(g("fork", self.database))
        self.assertEqual(answer["child"], 100)  # refused, then with a link of its own

    def test_what_no_guest_may_say_ends_the_link(self):
        self.table()
        g = self.guest()
        leader = self.cluster.leader()
        before = leader.log().count("guest_protocol")
        self.ok(g("say_progress"))
        wait_for("one line", lambda: leader.log().count("guest_protocol") == before + 1)
        # The table's client has one, too, if a COMMIT of it was slow.
        wait_for("no link", lambda: self.metric(leader, "flotilla_guest_links") == 0, 40)
        answer = g("read", self.database, 1000)
        self.assertEqual(answer["rc"], IO, answer)
        self.ok(g("connect", 5000))

    @suite.alone
    def test_a_client_of_a_wiped_directory_is_refused(self):
        """Whoever shows another identity under a member's number is let in nowhere."""
        self.table()
        directory = self.cluster.dir / "impostor"
        directory.mkdir()
        for name in ("peers", "guest.key"):
            shutil.copy(self.home.dir / name, directory)
        text = (self.home.dir / "flotilla.id").read_text()
        text = re.sub(r"identity \w+", "identity 00000000deadbeef", text)
        (directory / "flotilla.id").write_text(text)
        leader = self.cluster.leader()
        g = Guest(directory)
        self.guests.append(g)
        before = self.metric(leader, "flotilla_guest_refused_total")
        answer = g("connect", 2000)
        self.assertEqual(answer["rc"], IDENTITY, answer)
        suite.assert_deadline(answer["ms"] / 1000, 1 * harness.SLOWNESS)
        self.assertGreater(self.metric(leader, "flotilla_guest_refused_total"), before)
        self.assertIn("guest_refused", leader.log())

    def test_no_more_links_than_allowed(self):
        self.table()
        leader = self.cluster.leader()
        # The table's client has one, too, if a COMMIT of it was slow.
        wait_for("no link", lambda: self.metric(leader, "flotilla_guest_links") == 0, 40)
        g = self.guest()
        answer = g("links", 300)
        self.assertEqual(answer["rc"], NOLEADER, answer)
        self.assertEqual(answer["links"], 255)
        self.assertEqual(self.metric(leader, "flotilla_guest_links"), 256)
        self.assertLessEqual(leader.log().count("guest_refused"), 2)
        g.kill()
        wait_for("room again", lambda: self.metric(leader, "flotilla_guest_links") == 0)
        self.guest()

    def test_an_idle_link_is_closed_one_that_holds_the_lock_is_not(self):
        self.table()
        idle, holder = self.guest(), self.guest()
        start = self.position(self.home)[0]
        self.ok(holder("lock", self.database, 5000, 5000, start))
        leader = self.cluster.leader()
        self.assertGreaterEqual(self.metric(leader, "flotilla_guest_links"), 2)
        wait_for("all links but one to be closed",
                 lambda: self.metric(leader, "flotilla_guest_links") == 1, 40)
        answer = idle("read", self.database, 1000, start)
        self.assertEqual(answer["rc"], IO, answer)
        self.ok(holder("resync", self.database))
        self.ok(holder("commit", self.database, 1))


@suite.alone
class TestNotReading(GuestTest):
    """Guests that ask for much and do not take it. The leader must reach its bounds within the
    10 s after which the kernel closes such a link, so it needs a free core."""

    # A heartbeat may come as late as a sanitized build sends it.
    env = {"FLOTILLA_ELECTION": str(500 * harness.SLOWNESS)}

    def fill_ring(self):
        """Some 14 MB that each guest at position 0 is sent."""
        c = self.client(self.others[0], timeout=10.0)
        c.sql("CREATE TABLE t(v)")
        for _ in range(14):
            c.sql("INSERT INTO t VALUES (randomblob(1000000))")
        return c

    def test_one_that_does_not_read_is_cut_off(self):
        """What is kept for it is bounded, and the others do not notice."""
        c = self.fill_ring()
        g = self.guest()
        whole = self.ok(g("read", self.database, 5000, 0))["entries"]
        leader = self.cluster.leader()
        before, rss = leader.log().count("guest_slow"), leader.rss_bytes()
        g.send("greedy", self.database, 8)
        wait_for("it to be cut off", lambda: leader.log().count("guest_slow") == before + 1)
        answer = g("read on")
        self.assertEqual(answer["rc"], IO, answer)
        self.assertLess(answer["entries"], 5 * whole)
        self.assertEqual(leader.log().count("guest_slow"), before + 1)
        self.assertLess(leader.rss_bytes() - rss, (48 << 20) * harness.SLOWNESS)
        c.sql("INSERT INTO t VALUES ('goes on')")

    def test_one_that_stands_still_is_told_of(self):
        """It is within its bound; after 10 s the kernel gives up."""
        self.fill_ring()
        g = self.guest()
        leader = self.cluster.leader()
        before = leader.log().count("guest_slow")
        g.send("greedy", self.database, 1)
        wait_for("a line", lambda: leader.log().count("guest_slow") == before + 1, 40)

    def test_many_that_do_not_read_have_a_common_bound(self):
        """Each of them may be within its own; together they are not. And the leader, who
        sends them 300 MB, keeps its lead."""
        c = self.fill_ring()
        guests = [self.guest() for _ in range(24)]
        leader = self.cluster.leader()
        before = leader.log().count("guest_slow")
        for g in guests:
            g.send("greedy", self.database, 4)
        wait_for("the first to be cut off", lambda: leader.log().count("guest_slow") > before)
        for g in guests:
            g.send("read on")
        answers = [g.receive() for g in guests]
        cut = [a for a in answers if a["rc"] == IO]
        self.assertLessEqual({a["rc"] for a in answers}, {IO, TIMEOUT})
        # Whoever ran out of time has stopped reading again, and is cut off later.
        wait_for("a line each", lambda: leader.log().count("guest_slow") >= before + len(cut))
        peak = leader.peak_rss_bytes() >> 20
        harness.figure(f"guest: {len(cut)} of 24 guests cut off, the leader's peak was {peak} MiB")
        self.assertLess(peak, 320 * harness.SLOWNESS)
        # What it does itself must not cost it its lead; that the machine keeps it from
        # running may, and it says which it was.
        most = 400 * harness.SLOWNESS  # of an election timeout of 500
        still = [(int(ms), int(ran)) for ms, ran in
                 re.findall(r"event=leader_stood_still ms=(\d+) ran_ms=(\d+)", leader.log())]
        harness.figure(f"guest: the leader stood still for {still} ms, and ran for so many of them")
        self.assertLess(max([ran for _, ran in still], default=0), most)
        if max([ms for ms, _ in still], default=0) < most:
            self.assertIs(self.cluster.leader(), leader)
        c.sql("INSERT INTO t VALUES ('goes on')")


class TestHalfAProposal(GuestTest):
    """Of a long transaction the leader has all records but the last. Nobody knows
    whether that one will come: the lock is not kept for it longer than for any other
    open transaction."""
    env = {**GuestTest.env, "FLOTILLA_MAX_TRANSACTION_MS": "500"}

    def propose_part(self):
        c = self.table()
        c.sql("INSERT INTO t(v) SELECT randomblob(4000) FROM t a, t b, t c LIMIT 900")
        self.wait_converged()
        g = self.guest()
        self.ok(g("resync", self.database))
        self.ok(g("lock", self.database, 5000, 5000))
        self.assertGreater(self.ok(g("part", self.database))["records"], 2)
        return c, g

    def test_the_lock_is_taken_back_when_others_wait(self):
        c, g = self.propose_part()
        c.sql("INSERT INTO t(v) VALUES ('it waited')")
        answer = g("commit", self.database, 7, "all")
        self.assertIn(answer["rc"], CERTAINLY_NOT, answer)
        self.assert_same_bytes()

    def test_it_can_be_given_up(self):
        c, g = self.propose_part()
        self.ok(g("release"))
        c.sql("INSERT INTO t(v) VALUES ('released')")
        for node in self.cluster:
            self.assertNotIn(f"grant_revoked db={self.database}", node.log())
        self.assert_same_bytes()


class TestUnansweredParcel(GuestTest):
    env = {"FLOTILLA_ELECTION": "5000"}  # the leader stays while both followers are stopped

    def test_a_new_grant_means_that_it_is_never_committed(self):
        """The guest relies on that when it tells its application that COMMIT has failed."""
        self.table().sql("INSERT INTO t(v) VALUES (randomblob(5000000))", limit=60)
        self.wait_converged()
        leader, followers, g = self.cluster.leader(), self.cluster.followers(), self.guest()
        self.ok(g("resync", self.database, "all"))
        txid = self.ok(g("lock", self.database, 5000, 5000))["txid"]
        self.ok(g("parcel", self.database, 0))
        for node in followers:
            node.kill(signal.SIGSTOP)
        self.assertEqual(g("parcel", self.database, 50)["rc"], UNKNOWN)
        self.assertEqual(self.ok(g("reclaim", self.database, 1000))["txid"], txid)
        self.revive()
        wait_for("the parcel to reach a majority",
                 lambda: f"parcel_spread db={self.database} txid={txid + 1} " in leader.log(), 30)
        self.ok(g("commit", self.database, 2))
        self.wait_version(self.cluster, 2)


class TestRemoved(GuestTest):

    def test_clients_of_a_removed_node_are_not_let_in(self):
        """Its open links end when it is removed, and no new one is made."""
        self.table()
        g = self.guest()
        running = ",".join(f"127.0.0.1:{n.http_port}" for n in self.cluster)
        done = self.cluster.cli("member", "remove", str(self.home.id), "--nodes", running)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        wait_for("the link to end",
                 lambda: g("read", self.database, 500)["rc"] == IO)
        answer = g("connect", 3000)
        self.assertEqual(answer["rc"], IDENTITY, answer)


if __name__ == "__main__":
    harness.main()
