#!/usr/bin/python3
"""A copy of a node's directory never writes to the cluster or disturbs it. A node that has moved goes on."""
import subprocess

import harness
from directories import OwnCluster, clone, copy, insert, replace, rows, start, status, stop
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
            self.assertIn("flotilla fork", self.cli(*words, "--dir", directory, code=1), words)

    def test_a_copy_is_only_read_even_while_its_original_is_down(self):
        one, two, _ = self.begin()
        copied = self.node_in(copy(two), two)
        self.cli("member", "address", "2=127.0.0.1:9", "--force", "--dir", copied.dir, code=1)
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
        staging = [self.node_in(copy(n), n, ports[n.id], ports) for n in (one, two)]
        for value in "first start", "second start":
            start(*staging)
            insert(staging[0], value)
            wait_for("staging to forget production", lambda: addresses_known_to(staging[0]) == ports, 30)
            self.assertRaises(harness.SqlError, insert, three, "lost", timeout=0.5)
            stop(*staging)
        start(one, two)
        self.wait_well()
        self.wait_rows([1])

    def test_a_copy_leaves_the_archive_to_its_original(self):
        archive = harness.make_directory()
        one, = self.begin(1, FLOTILLA_ARCHIVE=f"file://{archive}")
        twin = self.node_in(copy(one), one, new_ports(1)[1])
        start(twin)
        wait_for("its refusal", lambda: "flotilla fork" in (status(twin)["archive"]["error"] or ""))
        self.assertIn("is a copy", self.cli("drop", "app", "--yes", "--dir", twin.dir, code=1))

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

    def test_commits_of_a_cluster_that_could_not_be_told_apart_are_set_aside(self):
        """The copies have their originals' addresses, so node 3 follows them until the originals return."""
        one, two, three = self.begin()
        stop(one, two)
        originals = [copy(one), copy(two)]
        start(one, two)
        insert(three, *range(2, 30))
        self.cli("backup", "app", "backup.db", "--nodes", f"127.0.0.1:{three.http_port}")  # asks for a read index
        stop(one, two)
        for node, original in zip((one, two), originals):
            replace(node, original)
        start(one, two)

        def is_settled():
            found = [rows(n) for n in self.cluster]
            return found[0] == found[1] == found[2] and found[0]
        if wait_for("all to have the same rows", is_settled, 30) == [1]:
            self.assertFalse(self.status_passes())


if __name__ == "__main__":
    harness.main()
