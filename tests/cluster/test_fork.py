#!/usr/bin/python3
"""`flotilla fork` makes a copy a cluster of its own."""
import re
import subprocess

import harness
from directories import OwnCluster, clone, compact, copy, insert, rows, run, stop


def address():
    return "--address", f"127.0.0.1:{harness.free_base_port(1)}"


class TestFork(OwnCluster):
    def fork(self, directory, *more):
        self.cli("fork", "--dir", directory, *address(), *more)
        self.cli("status", "--dir", directory)
        return self.node_in(directory, self.cluster[1])

    def test_it_keeps_the_data_and_nothing_else(self):
        one, two, _ = self.begin(FLOTILLA_ARCHIVE=f"file://{harness.make_directory()}")
        compact(one)
        insert(one, "deep", database="tenants+a")
        self.cli("create", "empty", *self.addresses())
        self.cluster.wait_converged("empty")
        directory = copy(two)
        (directory / "flotillad.conf").write_text('archive = "file:///production"; id = 2; max_clients = 77;')
        fork = self.fork(directory)
        insert(fork, "staging")
        insert(one, "production")
        self.wait_rows([1, "production"])
        self.assertEqual((rows(fork), rows(fork, "tenants+a")), ([1, "staging"], ["deep"]))
        member, = self.json("member", "list", "--dir", directory)["members"]
        self.assertNotIn(member["identity"], (two.dir / "peers").read_text())
        shown = self.cli("status", "--databases", "--dir", directory)
        self.assertIn("empty", shown)
        self.assertNotIn("Archive", shown)
        self.assertIn("max_clients = 77", (directory / "flotillad.conf").read_text())

    def test_a_closed_database_stays_closed_although_the_registry_is_lost(self):
        one, = self.begin(1)
        one.db().chmod(0o600)
        registry = one.dir / "flotilla.pem.registry"
        harness.wait_for("the cluster to know", lambda: registry.exists() and "access/db/app" in registry.read_text())
        directory = copy(one)
        (directory / registry.name).unlink()
        self.cli("fork", "--dir", directory, "--address", f"127.0.0.1:{harness.free_base_port(1)}")
        fork = self.node_in(directory, one)
        insert(fork, 2)
        harness.wait_for("the fork to know", lambda: (directory / registry.name).exists()
                         and "access/db/app" in (directory / registry.name).read_text())
        self.assertEqual(fork.db().stat().st_mode & 0o777, 0o600)

    def test_a_fork_grows_and_shares_no_key_with_its_original(self):
        first = self.fork(copy(*self.begin(1)))
        second = self.fork(copy(first, "second"))
        for name in "authority.pem", "flotilla.pem", "guest.key":
            keys = [set(re.findall("^[A-Za-z0-9+/]{64}$", (n.dir / name).read_text(), re.M)) for n in (first, second)]
            self.assertTrue(keys[1] - keys[0], name)
        joined = self.node_in(self.cluster.dir / "joined", first)
        invitation = re.search(r"flo1_\S+", self.cli("invite", "--dir", second.dir))[0]
        self.cli("join", invitation, "--dir", joined.dir, *address())
        insert(joined, 2)
        self.wait_rows([1, 2], [second, joined])
        self.cli("verify", "--pages", "--dir", second.dir)
        self.assertEqual(rows(first), [1])

    def test_it_takes_what_only_the_log_has_and_revives_nothing(self):
        one, = self.begin(1)
        insert(one, 1, database="dropped")
        old = copy(one, "old")
        insert(one, 2)
        self.cli("drop", "dropped", "--yes", *self.addresses())
        directory = copy(one)
        run("cp", "-a", *old.glob("*.db*"), directory)
        self.assertEqual(rows(self.fork(directory)), [1, 2])
        self.assertEqual([f.name[:15] for f in directory.glob("dropped.db*")], ["dropped.db.kept"])

    def test_the_node_itself_is_not_forked_by_mistake(self):
        one, = self.begin(1)
        self.assertIn("a daemon runs", self.cli("fork", "--force", "--dir", one.dir, code=1))
        stop(one)
        self.assertIn("--force", self.cli("fork", "--dir", one.dir, code=1))
        self.assertIn("no node's data", self.cli("fork", "--dir", self.cluster.dir, code=2))
        self.assertEqual(rows(self.fork(clone(one), "--force")), [1])
        run("cp", "-al", one.dir, self.cluster.dir / "linked")
        self.assertIn("links", self.cli("fork", "--dir", self.cluster.dir / "linked", code=1))
        directory = copy(one)
        (directory / "own.db").symlink_to("app.db")
        (directory / "alias.db").symlink_to(one.db())
        self.assertIn("alias.db links", self.cli("fork", "--dir", directory, code=1))
        (directory / "alias.db").unlink()
        self.fork(directory)
        one.start()

    def test_an_interrupted_fork_starts_no_daemon_and_can_be_repeated(self):
        one, = self.begin(1)
        half = self.node_in(copy(one), one, harness.free_base_port(1))
        run(harness.DAEMON, "--fork-data", half.dir)
        self.assertIn("repeat it", subprocess.run(half.argv, capture_output=True, text=True, timeout=60).stderr)
        self.assertEqual(rows(self.fork(half.dir)), [1])


if __name__ == "__main__":
    harness.main()
