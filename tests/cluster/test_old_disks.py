#!/usr/bin/python3
"""Nodes that start with older files than they had, or with none."""
import re
import shutil
import subprocess

import harness
from directories import OwnCluster, causes, clone, compact, copy, insert, replace, rows, run, start, status, stop
from harness import wait_for


class TestOldDisks(OwnCluster):
    def test_a_move_in_two_passes_revives_no_database(self):
        one, _, three = self.begin()
        insert(one, "secret", database="customer")
        self.cluster.wait_converged("customer")
        copy(three)
        self.cli("drop", "customer", "--yes", *self.addresses())
        stop(three)
        replace(three, copy(three))
        start(three)
        wait_for("the file to go", lambda: not three.db("customer").exists())
        with harness.Client(*three.dir.glob("customer.db.kept-*Z"), extension=False) as kept:
            self.assertEqual(kept.one("SELECT x FROM t"), "secret")
        self.assertEqual([d["name"] for d in status(one)["databases"]], ["app"])
        self.wait_well()

    def roll_back(self, leader, node):
        snapshot = copy(node)
        insert(leader, *range(2, 20))
        self.cluster.wait_converged()
        stop(node)
        replace(node, snapshot)
        start(node)
        self.wait_rows([*range(1, 20)])
        self.wait_well()
        self.assertIn(f"Node {node.id} was started from a disk that was rolled back", self.cli("status", *self.addresses()))

    def test_a_follower_that_was_rolled_back_is_named_and_catches_up(self):
        one, two, three = self.begin()
        three.kill()
        start(three)
        self.roll_back(one, two)
        self.assertEqual([m["id"] for m in status(one)["members"] if m["rolled_back"]], [2])

    def test_so_does_the_standby_of_a_single_voter(self):
        one, two = self.begin(2)
        self.cli("member", "demote", 2, "--force", *self.addresses())
        self.roll_back(one, two)
        shown = self.cli("status", *self.addresses())
        self.assertRegex(shown, r"\n2 .* standby ")
        self.assertIn("Writes work. No more nodes may fail.", shown)

    def roll_back_both_followers(self, take):
        one, two, three = self.begin(FLOTILLA_ELECTION="4000")
        snapshots = {n: take(n) for n in (two, three)}
        insert(one, *range(2, 20))
        self.cluster.wait_converged()
        for node, snapshot in snapshots.items():
            node.kill()
            replace(node, snapshot)
            node.start(wait=False)
            wait_for("it to follow", lambda: status(node)["leader"])

    def test_a_leader_saves_what_both_followers_forgot(self):
        self.roll_back_both_followers(copy)
        self.wait_rows([*range(1, 20)])
        self.wait_well()

    def test_if_that_leader_dies_clones_do_not_wait_for_its_commits(self):
        self.roll_back_both_followers(clone)
        self.cluster[1].kill()
        for number in 2, 3:
            self.cluster[number].wait_ready(60)

    def only_the_first_remembers(self, take):
        """All nodes are down then."""
        one, two, three = self.begin()
        snapshot = take(two)
        stop(three)
        insert(one, *range(2, 20))
        stop(two, one)
        replace(two, snapshot)
        return one, two, three

    def wait_for_the_first(self, *nodes):
        for node in nodes:
            node.start(wait=False)
        for node in nodes:
            wait_for("the reason", lambda: re.search("node 2 runs on a copy.* without node 1. Start .* --recover",
                                                     node.http("/readyz")[1]))

    def test_a_copy_waits_for_the_node_that_has_its_commits(self):
        one, two, three = self.only_the_first_remembers(copy)
        self.wait_for_the_first(two, three)
        two.kill()
        (two.dir / "flotilla.id.home").write_text("")  # as is advised for a copy that has met its original
        self.wait_for_the_first(two)
        self.assertIn("does not vote without node 1", self.cli("status", *self.addresses(), code=1))
        wait_for("node 3 to hear of it", lambda: "without node 1" in status(three)["ready_reason"])
        with three.client(timeout=0.2) as c:
            self.assertRaises(harness.SqlError, c.sql, "DELETE FROM t")
            self.assertIn("without node 1", c.one("SELECT last_error FROM flotilla_client"))
        start(one)
        self.wait_rows([*range(1, 20)])

    def test_the_latest_of_three_copies_wins(self):
        one, two, three = self.only_the_first_remembers(copy)
        for node in one, three:
            replace(node, copy(node))
        start(two, three, one)
        self.wait_rows([*range(1, 20)])

    def test_a_copy_can_be_the_survivor(self):
        _, two, _ = self.only_the_first_remembers(copy)
        shown = subprocess.run([*two.argv, "--recover", "show"], capture_output=True, text=True, check=True).stdout
        run(*two.argv, "--recover", re.search(r"--recover (\S+)", shown)[1])
        start(two)
        insert(two, 2)

    def test_lost_commits_are_a_problem_until_their_copy_is_moved_away(self):
        one, two, three = self.only_the_first_remembers(clone)
        start(two, three)
        for _ in range(2):
            start(one)
            wait_for("all to know", lambda: all(("commits_set_aside", 1) in causes(n) for n in self.cluster))
            self.assertIn("app.db.kept-", self.cli("status", *self.addresses(), code=1))
            stop(one)
        start(one)
        for kept in *one.dir.glob("app.db.kept-*"), *one.dir.glob("raft.disowned-*"):
            shutil.move(kept, self.cluster.base)
        self.wait_well()

    def test_a_founder_without_its_disk_stops_when_its_peers_call(self):
        one, = self.begin(1)
        port = harness.free_base_port(1)
        two = self.node_in(self.cluster.dir / "node2", harness.Node(self.cluster, 2, 0), port, {1: one.port, 2: port})
        two.dir.mkdir()
        two.start(wait=False, more_flags=["--join"])
        wait_for("the new node to call", lambda: "event=peer_refused " in one.log())
        self.cli("member", "add", f"2=127.0.0.1:{port}", "--standby", *self.addresses())
        two.wait_ready()
        stop(one)
        disk = one.dir.rename(self.cluster.base / "unmounted")
        one.dir.mkdir()
        one.start(wait=False)
        wait_for("it to be told", lambda: "is its disk mounted" in status(one)["ready_reason"], 20)
        self.assertRaises(harness.SqlError, insert, one, "lost", timeout=0.3)
        stop(one)
        replace(one, disk)
        start(one)
        insert(one, 2)
        self.wait_rows([1, 2], [one, two])

    def test_a_cluster_of_one_takes_yesterdays_files(self):
        one, = self.begin(1)
        stop(one)
        backup = copy(one)
        for _ in range(2):
            start(one)
            insert(one, "today")
            compact(one, "app")
            stop(one)
            run("cp", "-a", *backup.glob("app.db*"), one.dir)
        for expected in [1, 2], [1, 2, 2]:
            start(one)
            insert(one, 2)
            self.assertEqual(rows(one), expected)
            self.wait_well()
            one.kill()


if __name__ == "__main__":
    harness.main()
