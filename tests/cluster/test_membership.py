#!/usr/bin/python3
"""Members come, go, are replaced and move; nobody is counted as the voter that it
was before its directory was lost; a cluster comes back from one survivor."""
import json
import pathlib
import shutil
import signal
import subprocess
import time

import harness
import suite
from harness import BUSY, UNKNOWN, Timed, wait_for


def figure(text):
    print(f"figure: {text}", flush=True)


class MembershipTest(harness.ClusterTest):
    """A cluster of its own for each test: the members are what is changed."""

    @classmethod
    def setUpClass(cls):
        pass

    @classmethod
    def tearDownClass(cls):
        pass

    def setUp(self):
        super().setUp()
        self.cluster = harness.Cluster(self.nodes, self.env)
        self.extra = []

    def tearDown(self):
        super().tearDown()
        for node in self.extra:
            if node.pid():
                node.kill(signal.SIGKILL)
        reports = self.cluster.crash_reports()
        harness.end_daemons(self.cluster.base)
        self.assertEqual(reports, [])

    def revive(self):
        pass

    def member(self, *arguments, code=0, limit=120):
        """flotilla member …; the members afterwards, by number."""
        running = ",".join(f"127.0.0.1:{n.http_port}" for n in self.everybody() if n.pid())
        done = self.cluster.cli("member", *arguments, "--nodes", running, "-o", "json",
                                limit=limit)
        self.assertEqual(done.returncode, code, f"{arguments}: {done.stdout}{done.stderr}")
        if code != 0:
            return done.stderr
        return {m["id"]: m for m in json.loads(done.stdout)["members"]}

    def everybody(self):
        return [*self.cluster, *self.extra]

    def new_node(self, number, join=True, directory=None, port=None):
        """A flotillad that is not among those `cluster start` has made."""
        node = harness.Node(self.cluster, number, port or harness.free_base_port(1))
        node.dir = pathlib.Path(directory or self.cluster.dir / f"new{number}-{node.port}")
        if not node.dir.exists():
            node.dir.mkdir()
            node.certify()
        members = {n.id: n.port for n in self.cluster}
        members[number] = node.port
        node.argv = [str(harness.DAEMON), "--dir", str(node.dir), "--id", str(number),
                     "--members", ",".join(f"{i}=127.0.0.1:{p}" for i, p in members.items()),
                     "--http", f"127.0.0.1:{node.http_port}"] + (["--join"] if join else [])
        self.extra.append(node)
        node.start(wait=False)
        wait_for(f"node {number} to answer", lambda: node.http("/livez")[0] == 200)
        return node

    def fill(self, node=1):
        c = self.client(node)
        c.sql("CREATE TABLE t(id INTEGER PRIMARY KEY, v)")
        c.many("INSERT INTO t(v) VALUES (?)", [("x" * 500,)] * 200)
        self.cluster.wait_converged(self.database)
        return c

    def assert_equal_on(self, nodes):
        """The same bytes on each of these nodes."""
        wait_for("one position", lambda: harness.converged(nodes, self.database), 20)
        prints = set()
        for node in nodes:
            with node.plain(self.database) as reader:
                self.assertEqual(reader.one("PRAGMA integrity_check"), "ok")
                prints.add(reader.fingerprint())
        self.assertEqual(len(prints), 1)

    def roles(self, node):
        with node.client(self.database) as c:
            return dict(c.sql("SELECT id, role FROM flotilla_nodes"))


class TestComingAndGoing(MembershipTest):

    def test_add_promote_demote_remove(self):
        """A new node gets all data first, then a vote; without a vote it does not
        count for a majority; removed, it is told and nobody lets it in."""
        c = self.fill()
        new = self.new_node(4)
        self.assertIn("waiting to be added", new.http("/readyz")[1])
        with Timed() as t:
            members = self.member("add", f"4=127.0.0.1:{new.port}", "--standby")
        figure(f"node added as stand-by in {t.seconds:.2f} s")
        self.assertEqual(members[4]["role"], "stand-by")
        wait_for("another node to know it",
                 lambda: self.roles(self.cluster[2])[4] == "stand-by")
        self.assert_equal_on(self.everybody())
        reader = self.client(new)
        for n in range(1, 31):
            c.sql("INSERT INTO t(v) VALUES ('with four')")
            self.assertEqual(reader.one("SELECT count(*) FROM t WHERE v = 'with four'"), n)
        self.assert_equal_on(self.everybody())

        # One voter and one stand-by are no majority of three voters.
        others = self.cluster.followers()
        for node in others:
            node.kill()
        with self.client(self.cluster.running()[0], timeout=1) as lone:
            self.assert_sql_fails([BUSY, UNKNOWN], lambda: lone.sql("INSERT INTO t(v) VALUES ('lost')"))
        for node in others:
            node.start()

        members = self.member("promote", "4")
        self.assertEqual(members[4]["role"], "voter")
        # Three of four voters are a majority, whichever the fourth is.
        stopped = [n for n in self.cluster.followers() if n.id != 4][0]
        stopped.kill()
        self.client(new).sql("INSERT INTO t(v) VALUES ('three of four')")
        stopped.start()

        self.assertEqual(self.member("demote", "4")[4]["role"], "stand-by")
        self.assertNotIn(4, self.member("remove", "4"))
        wait_for("the node to know that it was removed",
                 lambda: "the node was removed" in new.http("/readyz")[1])
        new.kill(signal.SIGTERM)
        new.start(wait=False)
        wait_for("the node to be refused", lambda: "refuse this directory" in new.http("/readyz")[1])
        wait_for("another node to have forgotten it",
                 lambda: 4 not in self.roles(self.cluster[1]))
        self.cluster.assert_same_bytes(self, self.database)

    def test_leader_is_removed(self):
        """Removing the leader hands leadership over first; nothing is lost."""
        self.fill()
        leader = self.cluster.leader()
        members = self.member("remove", str(leader.id))
        self.assertNotIn(leader.id, members)
        rest = [n for n in self.cluster if n is not leader]
        self.client(rest[0]).sql("INSERT INTO t(v) VALUES ('two are left')")
        self.assert_equal_on(rest)

    def test_quorum_is_not_given_away(self):
        """What would leave no majority that is there is refused; the dead one may
        go; a new number takes its place."""
        self.fill(self.cluster.leader())
        dead, alive = self.cluster.followers()
        dead.kill()
        wait_for("the loss to be noticed", lambda: not self.member("list")[dead.id]["connected"])
        self.assertIn("no majority", self.member("remove", str(alive.id), code=1))
        self.assertIn("no majority", self.member("demote", str(alive.id), code=1))
        self.assertNotIn(dead.id, self.member("remove", str(dead.id)))
        new = self.new_node(5)
        with Timed() as t:
            self.assertEqual(self.member("add", f"5=127.0.0.1:{new.port}")[5]["role"], "voter")
        figure(f"dead node's place taken in {t.seconds:.2f} s")
        self.assert_equal_on([n for n in self.everybody() if n is not dead])

    def test_wrong_orders_say_what_is_wrong(self):
        self.fill()
        port = self.cluster[1].port
        self.assertIn("member already", self.member("add", "2=127.0.0.1:1", code=1))
        self.assertIn("that address", self.member("add", f"9=127.0.0.1:{port}", code=1))
        self.assertIn("no member", self.member("remove", "9", code=1))
        self.assertIn("NUMBER=HOST:PORT", self.member("add", "9", code=2))
        leader = self.cluster.leader()
        for path, status, code in (("/_raft/members/add?id=x", 400, "bad_request"),
                                   ("/_raft/members/dance?id=1", 404, "not_found"),
                                   ("/_raft/members/remove?id=77", 404, "not_found"),
                                   ("/_raft/transfer?to=77", 404, "not_found"),
                                   (f"/_raft/members/remove?id={leader.id}", 409, "is_leader")):
            answer = leader.http(path, method="POST")
            self.assertEqual((answer[0], answer[1]["error"]["code"]), (status, code), path)
        other = self.cluster.followers()[0]
        answer = other.http("/_raft/members/remove?id=1", method="POST")
        self.assertEqual((answer[0], answer[1]["error"]["code"]), (409, "not_leader"))

    def test_a_member_is_added_again(self):
        """Its last leader may have let it in, and not lived to say so: also if it leads
        itself now."""
        for node in self.cluster:
            members = self.member("add", f"{node.id}=127.0.0.1:{node.port}")
            self.assertEqual(members[node.id]["role"], "voter")

    def test_order_survives_the_leader(self):
        """The leader is killed while a node is being added: the command finishes
        with the next one."""
        self.fill()
        new = self.new_node(4)
        leader = self.cluster.leader()
        http = ",".join(f"127.0.0.1:{n.http_port}" for n in self.cluster)
        command = subprocess.Popen(
            [str(harness.CLI), "member", "add", f"4=127.0.0.1:{new.port}", "--nodes", http],
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            env=harness.child_environment(), text=True)
        harness.started_processes.append(command)
        wait_for("the order to have begun",
                 lambda: "event=member_change " in leader.log(), 10)
        leader.kill()
        output = command.communicate(timeout=60 * harness.SLOWNESS)[0]
        self.assertEqual(command.returncode, 0, output)
        leader.start()
        self.assert_equal_on(self.everybody())
        wait_for("it to know that it has a vote", lambda: self.roles(new)[4] == "voter")


class TestAway(MembershipTest):
    env = harness.PATIENT  # the leader has no majority until it gets the order to remove

    def test_a_node_that_was_away_accepts_a_new_member_and_no_removed_one(self):
        leader = self.cluster.leader()
        self.fill(leader)
        old, away = self.cluster.followers()
        away.kill()
        new = self.new_node(4)
        self.member("add", f"4=127.0.0.1:{new.port}")
        old.kill()
        self.member("remove", str(old.id))
        self.client(new).sql("INSERT INTO t(v) VALUES ('missed')")
        leader.kill()
        away.start()
        self.client(away, timeout=10).sql("INSERT INTO t(v) VALUES ('back')")
        self.assert_equal_on([away, new])

        # Without a leader it listens to records again, but that of the removed node is outdated.
        wait_for("the removal to be stored", lambda: f" 1 127.0.0.1:{old.port}" in (away.dir / "peers").read_text())
        new.kill()
        away.kill()
        away.start(wait=False)
        wait_for("its daemon", lambda: away.http("/livez")[0] == 200)
        old.start(wait=False)
        wait_for("the removed node to be refused", lambda: "refuse this directory" in old.http("/readyz")[1])
        self.assertNotIn("member replace", old.http("/readyz")[1])


class TestCompaction(MembershipTest):

    env = {"FLOTILLA_SNAPSHOT_BYTES": "1M"}

    def test_roles_survive_compaction(self):
        """A follower gets a change of the members among many entries at once, its
        log is compacted, it is killed: it still knows the change."""
        leader = self.cluster.leader()
        writer = self.client(leader)
        writer.sql("CREATE TABLE t(b)")
        late = self.cluster.followers()[0]
        new = self.new_node(4)
        late.kill(signal.SIGSTOP)
        writer.send("repeat", "main", "INSERT INTO t VALUES (randomblob(500))", 100)
        self.member("add", f"4=127.0.0.1:{new.port}", "--standby")
        writer.receive(60)
        writer.call("repeat", "main", "INSERT INTO t VALUES (randomblob(500))", 20)
        late.kill(signal.SIGCONT)
        self.assert_equal_on(self.everybody())
        def snapshots():
            return late.http("/status")[1]["counters"]["snapshots"]
        enough = snapshots() + 3
        wait_for("the follower to have compacted its log",
                 lambda: writer.call("repeat", "main", "INSERT INTO t VALUES (randomblob(100000))", 5)
                 and snapshots() >= enough, 30)
        late.kill()
        late.start()
        self.assertEqual(self.roles(late), {1: "voter", 2: "voter", 3: "voter", 4: "stand-by"})


class TestLeadership(MembershipTest):

    @suite.benchmark
    def test_transfer(self):
        """Leadership goes to the voter that was named, and writers elsewhere
        notice at most a short wait."""
        c = self.fill(self.cluster.followers()[0])
        for target in [n.id for n in self.cluster.followers()]:
            with Timed() as t:
                done = self.cluster.cli("transfer", "--target", str(target),
                                        "--dir", str(self.cluster.dir))
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertEqual(self.cluster.leader().id, target)
            with Timed() as write:
                c.sql("INSERT INTO t(v) VALUES ('after')")
            figure(f"leadership handed over in {t.seconds:.2f} s")
            suite.speed("a write after a change of leader", write.seconds, 2)
        self.cluster.assert_same_bytes(self, self.database)

    def test_transfer_to_a_voter_that_is_behind(self):
        """Raft gives it up when the voter does not catch up at once: it is ordered
        again until the voter leads."""
        leader, target = self.cluster.leader(), self.cluster.followers()[0]
        c = self.fill(leader)
        self.cluster.wait_converged(self.database)
        target.kill(signal.SIGSTOP)
        c.sql("INSERT INTO t(v) VALUES ('not there')")
        command = subprocess.Popen(
            [str(harness.CLI), "transfer", "--target", str(target.id),
             "--nodes", f"127.0.0.1:{leader.http_port}"],
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            env=harness.child_environment(), text=True)
        harness.started_processes.append(command)
        wait_for("the order", lambda: f"event=leadership_transfer to={target.id} " in leader.log())
        time.sleep(1.5)  # not a wait: how long it stands still, longer than raft's patience
        target.kill(signal.SIGCONT)
        output = command.communicate(timeout=60 * harness.SLOWNESS)[0]
        self.assertEqual(command.returncode, 0, output)
        self.assertIn(f"127.0.0.1:{target.http_port} leads", output)


class TestMoving(MembershipTest):

    def test_address(self):
        """A member with its old directory at another address is found there once
        the leader was told, and not before."""
        self.fill()
        old = self.cluster.followers()[0]
        other = [n for n in self.cluster.followers() if n is not old][0]
        old.kill(signal.SIGTERM)
        moved = self.new_node(old.id, join=False, directory=old.dir)
        self.assertIn("another", self.member(
            "address", f"{old.id}=127.0.0.1:{other.port}", code=1))
        members = self.member("address", f"{old.id}=127.0.0.1:{moved.port}")
        self.assertEqual(members[old.id]["address"], f"127.0.0.1:{moved.port}")
        moved.wait_ready()
        self.client(moved).sql("INSERT INTO t(v) VALUES ('from the new place')")
        rest = [n for n in self.cluster if n is not old]
        self.assert_equal_on([*rest, moved])
        # It is a voter like before: with one of the others it is a majority.
        other.kill()
        self.client(moved, timeout=10).sql("INSERT INTO t(v) VALUES ('two of three')")
        # The address is remembered over a restart of everybody.
        other.start(wait=False)
        for node in (*rest, moved):
            if node.pid():
                node.kill(signal.SIGTERM)
            node.start(wait=False)
        for node in (*rest, moved):
            node.wait_ready()
        self.assert_equal_on([*rest, moved])


class TestWiped(MembershipTest):

    def test_wiped_voter_is_not_counted(self):
        """A row is on the leader A and on B, not on C. B loses its directory, A is
        away: B and C would be a majority without the row. They must not be one,
        until A is back; then one command takes B in again."""
        c = self.fill(self.cluster.leader())
        a = self.cluster.leader()
        b, behind = self.cluster.followers()
        behind.kill()
        c.sql("INSERT INTO t(v) VALUES ('acknowledged')")
        expected = c.one("SELECT count(*) FROM t")
        a.kill()
        b.kill()
        old = b.dir.with_name("old")
        b.dir.rename(old)
        b.dir.mkdir()
        b.certify()
        behind.start(wait=False)
        b.start(wait=False)
        wait_for("the wiped node to say what it is",
                 lambda: "refuse this directory" in b.http("/readyz")[1])
        deadline = time.monotonic() + 4
        while time.monotonic() < deadline:
            for node in (b, behind):
                self.assertIsNone(node.http("/_raft/health")[1]["leader"], f"node {node.id}")
            time.sleep(0.1)
        a.start()
        self.assertEqual(self.client(a).one("SELECT count(*) FROM t"), expected)
        with Timed() as t:
            self.assertEqual(self.member("replace", str(b.id))[b.id]["role"], "voter")
        figure(f"wiped node taken back in {t.seconds:.2f} s")
        b.wait_ready()
        self.assert_equal_on(self.cluster)
        self.assertEqual(self.client(b).one("SELECT count(*) FROM t"), expected)
        # It votes again: with C alone it goes on.
        a.kill()
        self.client(b, timeout=10).sql("INSERT INTO t(v) VALUES ('b and c')")
        a.start()
        # And its old directory is nobody's any more.
        b.kill()
        b.dir.rename(b.dir.with_name("new"))
        old.rename(b.dir)
        b.start(wait=False)
        wait_for("the old directory to be refused",
                 lambda: "refuse this directory" in b.http("/readyz")[1])

    def test_who_belongs_is_written_when_it_can_be(self):
        """Clients whose daemon is away find the others by this file, and know them by it."""
        node, gone = self.cluster.followers()
        peers = node.dir / "peers"
        in_the_way = node.dir / "peers.new"
        wait_for("peers to be written", lambda: len(peers.read_text().splitlines()) == 3)
        in_the_way.mkdir()
        gone.kill()
        self.member("remove", str(gone.id))
        wait_for("the failure to be told", lambda: "event=peers_not_saved" in node.log())
        before = peers.read_text()
        in_the_way.rmdir()
        wait_for("it to be written", lambda: "event=peers_saved" in node.log())
        self.assertNotEqual(peers.read_text(), before)
        self.assertEqual(peers.read_text(), (self.cluster.leader().dir / "peers").read_text())

    @suite.alone
    def test_let_in_at_once(self):
        """A wiped node that both others have refused is connected to when it is
        taken back, not when they would have asked it again (PEER_REFUSED_MS)."""
        self.fill()
        self.cluster.wait_converged(self.database)
        wiped = self.cluster.followers()[1]
        others = [n for n in self.cluster if n is not wiped]
        wiped.kill()
        wiped.wipe()
        wiped.start(wait=False)
        for node in others:
            wait_for("the wiped node to be refused", lambda n=node: "event=member_wiped" in n.log())
        with Timed() as t:
            self.assertEqual(self.member("replace", str(wiped.id))[wiped.id]["role"], "voter")
        figure(f"refused node let in in {t.seconds:.2f} s")
        suite.assert_deadline(t.seconds, 3 * harness.SLOWNESS)
        self.assert_equal_on(self.cluster)

    def test_replaced_after_it_was_taken_out(self):
        """An order that is cut short between "the old one left" and "the new one is in"
        leaves a number that a leader takes out of the log after 5 s. Given again, it
        does what is left."""
        self.fill()
        wiped = self.cluster.followers()[0]
        wiped.kill()
        self.member("remove", str(wiped.id))
        wiped.wipe()
        wiped.start(wait=False)
        wait_for("it to answer", lambda: wiped.http("/livez")[0] == 200)
        self.assertEqual(self.member("replace", str(wiped.id))[wiped.id]["role"], "voter")
        self.member("remove", str(wiped.id))  # now the log names the new directory, as after such an order
        self.assertEqual(self.member("replace", str(wiped.id))[wiped.id]["role"], "voter")
        self.assert_equal_on(self.cluster)

    def test_replaced_under_load(self):
        """Writers on the other nodes do not notice that a wiped node comes back."""
        self.fill()
        leader = self.cluster.leader()
        wiped = self.cluster.followers()[0]
        wiped.kill()
        wiped.wipe()
        wiped.start(wait=False)
        writer = self.client(leader)
        writer.send("repeat", "main", "INSERT INTO t(v) VALUES (randomblob(2000))", 300)
        wait_for("it to answer", lambda: wiped.http("/livez")[0] == 200)
        self.member("replace", str(wiped.id))
        self.assertEqual(writer.receive(60), 300)
        self.assert_equal_on(self.cluster)


class TestRecovery(MembershipTest):

    def recover(self, node):
        """Make the node, which is down, a cluster of one."""
        def run(what):
            done = subprocess.run([*node.argv, "--recover", what], text=True,
                                  capture_output=True, timeout=30 * harness.SLOWNESS,
                                  env=harness.child_environment())
            self.assertEqual(done.returncode, 0, done.stderr)
            return done.stdout
        run([l.split()[-1] for l in run("show").splitlines() if "--recover" in l][0])

    def test_survivor_whose_replica_is_ahead_of_its_log(self):
        """A follower applies what a majority has before its own log has it on disk.
        Made for certain here: its log is one from before the last transactions. They
        are there, it takes writes, and new members get all of it."""
        c = self.fill()
        self.cluster.wait_converged(self.database)
        survivor = self.cluster.followers()[0]
        survivor.kill()
        shutil.copytree(survivor.dir / "raft", survivor.dir / "raft.old")
        survivor.start()
        for i in range(5):
            c.sql("INSERT INTO t(v) VALUES ('not in its log')")
        position = self.cluster.wait_converged(self.database)
        for node in self.cluster:
            node.kill()
        shutil.rmtree(survivor.dir / "raft")
        (survivor.dir / "raft.old").rename(survivor.dir / "raft")
        self.recover(survivor)
        survivor.start()
        with Timed() as t:
            c = self.client(survivor)
            c.sql("INSERT INTO t(v) VALUES ('alone')")
        figure(f"first write on the survivor after {t.seconds:.2f} s")
        self.assertEqual(c.one("SELECT count(*) FROM t WHERE v = 'not in its log'"), 5)
        self.assertEqual(int(harness.own_position(survivor, self.database)[0]),
                         int(position[0]) + 1)
        new = self.new_node(7)
        self.member("add", f"7=127.0.0.1:{new.port}")
        self.assert_equal_on([survivor, new])

    def test_survivor_whose_log_is_damaged(self):
        """It counts as far as it is whole, and is kept; the replica has the rest."""
        expected = self.fill().one("SELECT count(*) FROM t")
        self.cluster.wait_converged(self.database)
        for node in self.cluster:
            node.kill()
        survivor = self.cluster[2]
        journal = max((survivor.dir / "raft").glob("journal-*"))
        data = bytearray(journal.read_bytes())
        data[len(data.rstrip(b"\0")) // 2] ^= 1
        journal.write_bytes(data)
        self.recover(survivor)
        self.assertEqual(len(list(survivor.dir.glob("raft.damaged-*"))), 1)
        survivor.start()
        self.client(survivor).sql("INSERT INTO t(v) VALUES ('alone')")
        self.assertEqual(self.client(survivor).one("SELECT count(*) FROM t"), expected + 1)

    def test_one_survivor(self):
        """The majority is gone for good: the survivor becomes a cluster of one by
        two commands, keeps what it had, refuses the others' old directories, and
        takes new ones in."""
        c = self.fill()
        expected = c.one("SELECT count(*) FROM t")
        self.cluster.wait_converged(self.database)
        for node in self.cluster:
            node.kill()
        survivor, other, _ = self.cluster
        def recover(what):
            return subprocess.run([*survivor.argv, "--recover", what], text=True,
                                  capture_output=True, timeout=30 * harness.SLOWNESS,
                                  env=harness.child_environment())
        shown = recover("show")
        self.assertEqual(shown.returncode, 0, shown.stderr)
        token = [l.split()[-1] for l in shown.stdout.splitlines() if "--recover" in l][0]
        wrong = recover("1-1-1")
        self.assertEqual(wrong.returncode, 2)
        self.assertIn(token, wrong.stderr)
        done = recover(token)
        self.assertEqual(done.returncode, 0, done.stderr)
        survivor.start()
        self.assertEqual(self.client(survivor).one("SELECT count(*) FROM t"), expected)
        self.client(survivor).sql("INSERT INTO t(v) VALUES ('alone')")
        wait_for("the lost ones to be out of the list",
                 lambda: set(self.member("list")) == {survivor.id}, 30)
        other.start(wait=False)
        wait_for("the old directory to be refused",
                 lambda: "refuse this directory" in other.http("/readyz")[1])
        other.kill(signal.SIGTERM)
        new = self.new_node(7)
        self.assertEqual(self.member("add", f"7=127.0.0.1:{new.port}")[7]["role"], "voter")
        self.assert_equal_on([survivor, new])

    def test_refuses_a_running_node(self):
        node = self.cluster[1]
        done = subprocess.run([*self.argv_of(node), "--recover", "show"], text=True,
                              capture_output=True, timeout=30 * harness.SLOWNESS,
                              env=harness.child_environment())
        self.assertEqual(done.returncode, 2)
        self.assertIn("another flotillad uses this directory", done.stderr)

    def argv_of(self, node):
        node.pid()
        return node.argv


class TestAlone(MembershipTest):
    """A cluster of one: its replica is the only copy there is."""

    nodes = 1

    def test_written_with_plain_sqlite_while_the_node_was_down(self):
        """What is there is the database: it stays, with a line in the log; writes go
        on, also after a restart, and a new member gets it."""
        self.fill()
        node = self.cluster[1]
        for way in signal.SIGTERM, signal.SIGKILL:
            node.kill(way)
            with harness.Client(node.db(self.database), extension=False) as c:
                c.sql("INSERT INTO t(v) VALUES ('foreign')")
            node.start()
            self.client(node).sql("INSERT INTO t(v) VALUES ('after')")
            self.assertIn("event=replica_adopted", node.log())
        node.kill()
        node.start()
        c = self.client(node)
        c.sql("INSERT INTO t(v) VALUES ('after')")
        self.assertEqual(c.sql("SELECT v, count(*) FROM t WHERE length(v) < 10 GROUP BY v"),
                         [("after", 3), ("foreign", 2)])
        new = self.new_node(2)
        self.member("add", f"2=127.0.0.1:{new.port}")
        self.assert_equal_on([node, new])

    def test_backup_in_the_place_of_a_broken_file(self):
        """Nothing can repair the file, and the log says what can be done."""
        c = self.fill()
        node = self.cluster[1]
        path = node.db(self.database)
        backup = self.cluster.base / "backup"
        c.sql("VACUUM INTO ?", str(backup))
        c.sql("INSERT INTO t(v) VALUES ('later')")
        def replace(content):
            c.close()
            node.kill(signal.SIGTERM)
            for p in path.parent.glob(path.name + "-[ws]*"):
                p.unlink()
            path.write_bytes(content)
        replace(b"not a database" * 1000)
        node.start(wait=False)
        wait_for("the node to say so", lambda: "event=replica_not_repaired" in node.log())
        replace(backup.read_bytes())
        node.start()
        c = self.client(node)
        c.sql("INSERT INTO t(v) VALUES ('after')")
        self.assertEqual(c.one("SELECT count(*) FROM t"), 201)


if __name__ == "__main__":
    harness.main()
