#!/usr/bin/python3
"""A copy of a node's directory never writes to the cluster or disturbs it. A node that has moved goes on."""
import signal
import subprocess

import harness
from directories import OwnCluster, causes, clone, copy, insert, replace, rows, start, status, stop
from harness import wait_for


def addresses_known_to(node):
    return {m["id"]: int(m["address"].split(":")[1]) for m in status(node)["members"]}


def new_ports(size):
    base = harness.free_base_port(size)
    return {i + 1: base + 10 * i for i in range(size)}


class TestWithoutDaemon(OwnCluster):
    def assert_read_only(self, path, sql="DELETE FROM t"):
        with harness.Client(path, timeout=0.3) as c:
            with self.assertRaises(harness.SqlError) as caught:
                c.sql(sql)
            self.assertEqual(caught.exception.code, harness.READONLY)
            self.assertIn("flotilla fork", c.one("SELECT last_error FROM flotilla_client"))

    def assert_commands_refused(self, directory):
        for words in (["sql", "app", "DELETE FROM t"], ["drop", "app", "--yes"], ["create", "new"], ["transfer"],
                      ["drain", "--node", 1], ["member", "remove", 3]):
            self.assertIn("flotilla fork", self.cli(*words, "--dir", directory, code=2), words)

    def test_a_copy_is_only_read_even_while_its_original_is_down(self):
        one, two, _ = self.begin()
        copied = self.node_in(copy(two), two)
        self.cli("member", "address", "2=127.0.0.1:9", "--force", "--dir", copied.dir, code=2)
        stop(two)
        self.assert_read_only(copied.db())
        self.assert_read_only(copied.db("new"), "CREATE TABLE t(x)")
        self.assert_commands_refused(copied.dir)
        for way in "extension", "seccomp":
            done = self.cluster.cli("run", f"--how={way}", "--", "sqlite3", str(copied.db()), "DELETE FROM t")
            self.assertNotEqual(done.returncode, 0)
            self.assertIn("flotilla fork", done.stderr)
        insert(two, 2)  # the original's guests go on
        self.wait_rows([1, 2], [one])
        self.assertEqual(rows(copied), [1])

    def test_a_cloned_disk_is_refused_while_its_original_runs(self):
        one, two, _ = self.begin(**harness.PATIENT)
        for original in one, two:
            directory = clone(original)
            self.assert_read_only(directory / "app.db")
            self.assert_commands_refused(directory)
        refused = [e for e in one.http("/events")[1]["events"] if e["kind"] == "write_refused" and "copy" in e["text"]]
        self.assertEqual([e["database"] for e in refused], ["app"])
        insert(two, 2)
        self.wait_rows([1, 2])

    def test_a_restored_directory_becomes_the_node(self):
        one, two, _ = self.begin()
        stop(two)
        replace(two, copy(two))
        start(two)
        self.cli("sql", "app", "INSERT INTO t VALUES (2)", "--dir", two.dir)
        stop(two)
        two.dir = two.dir.rename(two.dir.with_name("mounted elsewhere"))
        insert(two, 3)
        self.wait_rows([1, 2, 3], [one])

    def test_a_copy_of_a_whole_local_cluster(self):
        self.cluster = harness.Cluster(1)
        self.addCleanup(self.end)
        insert(self.cluster[1], 1)
        self.cli("cluster", "stop")
        subprocess.run(["cp", "-a", "run", "copy"], cwd=self.cluster.base, check=True)
        self.cli("cluster", "start")
        self.assert_commands_refused("copy")
        self.cli("cluster", "stop", "--dir", "copy")
        self.assertTrue(self.cluster[1].ready())
        self.assertIn("copy it out", self.cli("fork", "--dir", "copy/node1", code=1))
        self.assertIn("flotilla fork", self.cli("cluster", "start", "--dir", "copy", code=2))
        self.cli("cluster", "stop")
        self.cli("cluster", "start", "--dir", "copy")
        self.assert_commands_refused("run")


class TestWithDaemon(OwnCluster):
    def test_a_second_daemon_of_a_member_is_not_let_in(self):
        one, two, three = self.begin(**harness.PATIENT)
        term, ports = status(one)["term"], new_ports(3)
        for original in one, two:
            twin = self.node_in(clone(original), original, ports[original.id], addresses_known_to(one))
            twin.start(wait=False, more_flags=["--listen", f"127.0.0.1:{twin.port}", "--http", f"127.0.0.1:{twin.http_port}"])
            wait_for("it to know", lambda: "flotilla fork" in status(twin)["ready_reason"])
            with twin.client(timeout=0.3) as c:
                self.assertRaises(harness.SqlError, c.sql, "DELETE FROM t")
                self.assertIn("flotilla fork", c.one("SELECT last_error FROM flotilla_client"))
        insert(two, 2)
        self.wait_rows([1, 2])
        self.assertEqual(status(one)["term"], term)
        self.assertNotIn("node_lost", [e["kind"] for e in three.http("/events")[1]["events"]])
        self.wait_well()

    def test_staging_stays_apart_while_its_originals_are_down(self):
        one, two, three = self.begin()
        stop(one, two)
        ports = new_ports(3)
        staging = [self.node_in(clone(n), n, ports[n.id], ports) for n in (one, two)]
        for value in "first start", "second start":
            start(*staging)
            insert(staging[0], value)
            wait_for("staging to forget production", lambda: addresses_known_to(staging[0]) == ports, 30)
            self.assertRaises(harness.SqlError, insert, three, "lost", timeout=0.5)
            stop(*staging)
        start(one, two)
        self.wait_well()
        self.wait_rows([1])

    def test_a_copy_of_a_single_node_finds_its_original_and_remembers(self):
        one, = self.begin(1, FLOTILLA_ARCHIVE=f"file://{harness.make_directory()}")
        moved, hidden = new_ports(2).values()
        twins = [self.node_in(copy(one), one, moved), self.node_in(clone(one), one, hidden, {1: one.port})]
        twins[1].argv += "--listen", f"127.0.0.1:{hidden}", "--http", f"127.0.0.1:{twins[1].http_port}"
        for original in [one], []:
            for twin in twins:
                twin.start(wait=False)
                wait_for("its refusal", lambda: "flotilla fork" in (status(twin)["archive"]["error"] or ""))
                wait_for("its mark", lambda: (twin.dir / "flotilla.id.home").read_text() == "copy\n")
                self.assertIn("flotilla fork", status(twin)["ready_reason"])
                self.assertRaises(harness.SqlError, insert, twin, 2, timeout=0.2)
                self.assertGreaterEqual(twin.http("/_raft/members/add?id=2&address=127.0.0.1:9", "POST")[0], 409)
                stop(twin)
                self.assertIn("is a copy", self.cli("drop", "app", "--yes", "--dir", twin.dir, code=2))
            stop(*original)
        (twins[0].dir / "flotilla.id.home").write_text("")
        start(twins[0])
        insert(twins[0], 2)

    def move(self, node, directory, members, others):
        moved = self.node_in(directory, node, members[node.id], members)
        moved.start(wait=False)
        wait_for("its daemon", lambda: status(moved))
        self.cli("member", "address", f"{node.id}=127.0.0.1:{moved.port}",
                 "--nodes", ",".join(f"127.0.0.1:{n.http_port}" for n in others))
        moved.wait_ready(30)
        return moved

    def test_nodes_move_one_by_one_and_keep_the_old_addresses_of_the_others(self):
        nodes = self.begin()
        old, new = addresses_known_to(nodes[0]), new_ports(3)
        for i, node in enumerate(nodes):
            stop(node)
            nodes[i] = self.move(node, node.dir, {**old, node.id: new[node.id]}, nodes[:i] + nodes[i + 1:])
        nodes[0].kill()
        insert(nodes[2], 2, timeout=20)
        self.assertEqual(addresses_known_to(nodes[2]), new)

    def test_the_directory_that_a_node_has_left_is_not_let_in(self):
        one, two, three = self.begin()
        stop(one)
        moved = self.move(one, copy(one), {**addresses_known_to(two), **new_ports(1)}, [two, three])
        wait_for("all to know", lambda: addresses_known_to(two) == addresses_known_to(three))

        def assert_refused():
            before = [n.log().count("peer_misplaced peer=1") for n in (two, three)]
            one.start(wait=False)
            wait_for("both to refuse it", lambda: all(n.log().count("peer_misplaced peer=1") > count
                                                      for n, count in zip((two, three), before)), 20)
            self.assertFalse(one.ready())
            stop(one)
        stop(moved)
        assert_refused()
        start(moved)
        for node in two, three:  # they forget that their settings are outdated
            stop(node)
            start(node)
        assert_refused()
        insert(moved, 2)

    def test_a_node_that_was_away_finds_members_that_have_moved(self):
        one, two, three = self.begin()
        stop(three, two, one)
        ports = {**new_ports(2), 3: three.port}
        moved = [self.node_in(n.dir, n, ports[n.id], ports) for n in (one, two)]
        start(*moved)
        wait_for("the log to have the addresses", lambda: addresses_known_to(moved[0]) == ports, 30)
        start(three)
        insert(three, 2)
        self.wait_rows([1, 2])

    def test_a_node_that_was_away_votes_for_a_member_that_has_moved(self):
        one, two, three = self.begin()
        stop(three, two)
        ports = {**addresses_known_to(one), 2: new_ports(2)[2]}
        moved = self.node_in(two.dir, two, ports[2], ports)
        stop(one)
        one = self.node_in(one.dir, one, one.port, ports)
        start(one, moved)
        wait_for("the new address", lambda: addresses_known_to(moved) == addresses_known_to(one) == ports, 30)
        insert(moved, 2)
        one.kill()
        moved.kill()  # as the leader, it would send its address
        start(moved, three)
        insert(three, 3)
        self.wait_rows([1, 2, 3], [moved, three])

    def test_commits_of_a_cluster_that_could_not_be_told_apart_are_set_aside(self):
        """The copies have their originals' addresses, so node 3 follows them until the originals return."""
        one, two, three = self.begin()
        stop(one, two)
        originals = [clone(one), clone(two)]
        start(one, two)
        self.cluster.make_lead(one)
        insert(three, *range(2, 30))
        three.kill(signal.SIGSTOP)
        for node, original in zip((one, two), originals):
            node.kill()
            replace(node, original)
        start(one, two)
        three.kill(signal.SIGCONT)
        self.wait_rows([1])
        wait_for("it to be named", lambda: ("commits_set_aside", 3) in causes(one))


if __name__ == "__main__":
    harness.main()
