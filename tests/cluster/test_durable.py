#!/usr/bin/python3
"""An acknowledged commit survives the loss of any minority, although pages travel beside the log.

Pages need many round trips and entries one, so over a delayed link a node has the log long before them."""
import shutil
import signal
import sqlite3
import subprocess

import faultproxy
import harness
import suite
from harness import wait_for

SMALL, PARCEL = 100, 5_000_000  # bytes of a row


def status(node):
    return node.http("/status")[1]


def lack(node, of):
    """What the node says about the pages that another one lacks."""
    return "".join(p["why"] for p in status(node)["problems"]
                   if p.get("cause") == "lacks_pages" and p["nodes"] == [of.id])


class DurableTest(harness.ClusterTest):
    """Each test has a cluster of its own, led by node 1."""

    env = {"FLOTILLA_SNAPSHOT_BYTES": "1M", **harness.PATIENT}

    @classmethod
    def setUpClass(cls):
        pass

    def revive(self):
        harness.end_daemons(self.cluster.base)
        self.cluster.proxy.stop()

    def setUp(self):
        super().setUp()
        self.database = "app"
        self.cluster = faultproxy.ProxiedCluster(self.nodes, self.env)
        self.one, self.two, self.three = list(self.cluster)[:3]
        self.rows = 0
        self.cluster.make_lead(self.one)
        self.write(self.one, SMALL)
        self.cluster.wait_converged()

    def tearDown(self):
        super().tearDown()
        self.assertEqual(self.cluster.crash_reports(), [])

    def write(self, node, *sizes, database="app"):
        self.cluster.behind.clear()  # it must catch up by itself
        with node.client(database, timeout=30.0) as c:
            c.sql("CREATE TABLE IF NOT EXISTS t(v)")
            for size in sizes:
                c.sql("INSERT INTO t VALUES (randomblob(?))", size)
                self.rows += database == "app"

    def cli(self, order, code=0):
        """Returns what it has printed."""
        nodes = ",".join(f"127.0.0.1:{n.http_port}" for n in self.cluster.running())
        done = self.cluster.cli(*order.split(), "--nodes", nodes)
        self.assertEqual(done.returncode, code, f"{order}: {done.stdout}{done.stderr}")
        return done.stdout + done.stderr

    def delay(self, *nodes):
        """A limit on the bytes would also starve Raft's messages, and so stop commits by itself."""
        for node in nodes:
            self.cluster.proxy.between("latency", [node.id], [n.id for n in self.cluster if n is not node], 400)

    def heal(self):
        self.cluster.proxy.command("heal")

    def leave_behind(self, *nodes):
        """They are down while the log is compacted. The leader keeps a window of entries for them."""
        for node in nodes:
            node.kill()
        self.write(self.one, *[SMALL] * 50, *[500_000] * 30, *[SMALL] * 5)

    def begin_resync(self, *nodes):
        self.leave_behind(*nodes)
        self.delay(*nodes)
        for node in nodes:
            node.start(wait=False)
        for node in nodes:
            wait_for("its resync", lambda node=node: "resync" in lack(self.one, node), 30)

    def begin_parcel(self):
        self.delay(self.three)
        self.write(self.one, 8 * PARCEL)
        wait_for("its pages to be on their way", lambda: "%" in lack(self.one, self.three), 30)

    def destroy(self, *nodes):
        for node in nodes:
            node.kill()
            shutil.rmtree(node.dir)

    def assert_go_on(self, *survivors):
        self.heal()
        for node in survivors:
            node.wait_ready(30)
            self.write(node, SMALL)
        for node in survivors:
            self.wait_rows(node, self.rows)

    def assert_writes_wait(self, until):
        """A commit that has the lock already cannot end, either."""
        wait_for("its log", lambda: status(self.three)["last_applied"] == status(self.one)["last_applied"], 30)
        c = self.client(self.one)
        c.sql("BEGIN IMMEDIATE")
        c.sql("INSERT INTO t VALUES (1)")
        self.two.kill()
        c.send("sql", "main", "COMMIT", ())
        self.assertTrue(c.waiting(2))
        until()
        c.receive()
        self.rows += 1


class TestCounting(DurableTest):
    def test_a_node_that_resyncs_does_not_count(self):
        self.begin_resync(self.three)
        self.assert_writes_wait(until=self.heal)
        self.destroy(self.one)
        self.two.start(wait=False)
        self.assert_go_on(self.two, self.three)

    def test_a_node_that_lacks_a_parcel_does_not_count(self):
        self.begin_parcel()
        self.assert_writes_wait(until=self.heal)
        self.destroy(self.one)
        self.two.start(wait=False)
        self.assert_go_on(self.two, self.three)

    def test_its_other_databases_stay_current(self):
        self.begin_resync(self.three)
        self.write(self.one, *[SMALL] * 60, database="other")
        wait_for("the rows", lambda: harness.converged(self.cluster, "other"), 30)
        self.assertIn("resync", lack(self.three, self.three))

    def test_status_and_commands_use_the_same_count(self):
        self.begin_resync(self.three)
        self.assertFalse(self.three.ready())
        for node in self.one, self.two:
            wait_for("the margin", lambda node=node: status(node)["writes"]["may_fail"] == 0)
        self.assertEqual([m["lacks_pages"] for m in status(self.one)["members"]], [False, False, True])
        for order in "member remove 2", "member demote 2", "member replace 2", "transfer --node 3":
            self.assertIn("node 3 lacks pages of app", self.cli(order, 1))
        self.assertIn("no more nodes may fail", self.cli("drain --node 2"))

        self.two.kill()
        wait_for("the verdict", lambda: status(self.one)["writes"]["state"] == "wait")
        self.assertRegex(self.cli("status", 1), r"Writes are waiting.* its resync is at \d+ % of \d+\.\d MB")
        c = self.client(self.one, timeout=0.5)
        self.assert_sql_fails([harness.BUSY], lambda: c.sql("INSERT INTO t VALUES (1)"))
        self.assertIn("writes wait for node 3", c.one("SELECT last_error FROM flotilla_client"))
        self.assert_go_on(self.one, self.three)

    def test_a_restart_does_not_forget_what_is_lacking(self):
        """With so many databases, a node that has no leader opens none."""
        for i in range(65):
            self.one.make_known(f"empty{i}")
        self.leave_behind(self.three)
        self.write(self.one, *[100_000] * 25, database="other")
        self.delay(self.three)
        self.three.start(wait=False)
        wait_for("its resync", lambda: "resync" in lack(self.one, self.three), 30)
        self.cluster.kill_all()
        self.three.start(wait=False)
        self.assertIn("and 1 more", wait_for("its status", lambda: lack(self.three, self.three)))
        self.two.start(wait=False)
        self.assert_go_on(self.two, self.three)


class TestSources(DurableTest):
    def test_survivors_that_have_both_restarted(self):
        self.begin_resync(self.three)
        self.three.kill()
        self.write(self.one, SMALL, PARCEL, SMALL)
        wait_for("the parcel to be freed", lambda: not list(self.two.dir.glob("parcels/*")))
        self.destroy(self.one)
        self.two.kill()
        self.heal()
        self.two.start(wait=False)
        self.three.start(wait=False)
        self.assert_go_on(self.two, self.three)
        self.assertNotIn("pages_waived", self.two.log())

    def test_a_drained_node(self):
        self.cli("drain --node 2")
        self.begin_resync(self.three)
        self.destroy(self.one)
        self.assert_go_on(self.three)

    def test_a_paused_application_keeps_its_node_from_giving_up_the_log(self):
        app = self.client(self.three)
        app.sql("BEGIN IMMEDIATE")
        app.kill(signal.SIGSTOP)
        self.write(self.one, SMALL)
        self.leave_behind(self.three)
        self.three.start(wait=False)
        wait_for("the manifest to wait", lambda: "has yet to write" in lack(self.one, self.three), 30)
        self.assertNotIn("manifest_restored", self.three.log())
        app.kill()
        self.destroy(self.one)
        self.assert_go_on(self.two, self.three)

    def test_a_paused_guest_whose_files_are_current_does_not_keep_its_node_from_counting(self):
        self.leave_behind(self.three)
        app = self.client(self.three, timeout=30.0)
        app.sql("BEGIN IMMEDIATE")
        app.kill(signal.SIGSTOP)
        self.two.kill()
        self.three.start(wait=False)
        self.write(self.one, SMALL, database="other")
        self.assertIn("manifest_restored", self.three.log())
        app.kill()
        self.assert_go_on(self.one, self.three)

    def test_a_node_whose_adoption_was_interrupted(self):
        made = sqlite3.connect(self.cluster.base / "big.db")
        made.execute("CREATE TABLE t AS SELECT randomblob(20000000)")
        made.close()
        self.cluster.proxy.between("slow", [3], [1, 2], 1_500_000)
        (self.cluster.base / "big.db").rename(self.three.db("big"))
        wait_for("some parts", lambda: int(harness.own_position(self.one, "big")[0]) >= 2, 30)
        self.leave_behind(self.three)
        self.destroy(self.one)
        self.three.start(wait=False)
        self.assert_go_on(self.two, self.three)
        wait_for("the rest", lambda: harness.converged([self.two, self.three], "big"), 30)


class TestFiveVoters(DurableTest):
    nodes = 5

    def test_two_that_resync_and_one_that_has_the_pages(self):
        late = self.cluster[4], self.cluster[5]
        self.begin_resync(*late)
        self.write(self.two, PARCEL, SMALL)
        self.destroy(self.one, self.two)
        self.assert_go_on(self.three, *late)


class LossTest(DurableTest):
    def write_old(self, *sizes):
        """By default, the log is compacted past its beginning, and has its end."""
        self.write(self.one, *sizes or [*[100_000] * 15, SMALL], database="old")
        self.cluster.wait_converged("old")
        wait_for("parcels to be freed", lambda: not list(self.cluster.dir.glob("*/parcels/*")))

    def stop_without_old(self, *nodes):
        for node in nodes:
            node.kill(signal.SIGTERM)
            for file in node.dir.glob("old.db*"):
                file.unlink()

    def start_unable_to_open_old(self, *nodes):
        for node in nodes:
            node.db("old").mkdir()
            (node.db("old") / "file").touch()
            node.start(wait=False)

    def wait_state(self, nodes, key, value):
        wait_for(f"old to be {value}", lambda: all(harness.own_database(n, "old")[key] == value for n in nodes), 30)


class TestSmallLog(LossTest):
    env = {**DurableTest.env, "FLOTILLA_MAX_TRANSACTION": "1M"}  # the log is full at 17 MB

    def test_a_lost_database_stops_neither_writes_nor_a_change_of_members(self):
        self.write_old()
        self.stop_without_old(*self.cluster)
        self.cluster.start_all()
        self.write(self.one, *[400_000] * 100)
        for verb in "demote", "promote":
            wait_for("all to count", lambda: not any(m["lacks_pages"] for m in status(self.one)["members"]), 30)
            self.cli(f"member {verb} 3")
        self.destroy(self.one)
        self.assert_go_on(self.two, self.three)

    def test_a_full_log_takes_the_drop_that_frees_it(self):
        self.write_old()
        self.stop_without_old(*self.cluster)
        self.start_unable_to_open_old(*self.cluster)
        self.wait_state(self.cluster, "health", "desynced")
        self.assert_sql_fails([harness.FULL], lambda: self.write(self.one, *[400_000] * 100))
        self.cli("drop old --yes")
        wait_for("room", lambda: all(status(n)["writes"]["may_fail"] == 1 for n in self.cluster), 30)
        self.assert_go_on(*self.cluster)


class TestLostDatabase(LossTest):
    def test_one_that_the_log_rebuilds_in_part_is_lost_too_and_can_be_restored(self):
        self.write_old(SMALL, PARCEL)
        self.cli("backup old copy.db")
        self.stop_without_old(*self.cluster)
        self.cluster.start_all()
        self.wait_state(self.cluster, "state", "lost")
        self.assert_go_on(*self.cluster)
        done = self.cluster.cli("restore", "copy.db", "old", "--yes", "--dir", str(self.one.dir))
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertEqual(self.plain(self.one, "old").one("SELECT count(*) FROM t"), 2)
        self.assertTrue(list(self.one.dir.glob("old.db.kept-*")))

    def test_the_node_with_the_last_copy_is_not_removed(self):
        self.write_old()
        self.one.kill()
        self.stop_without_old(self.two, self.three)
        self.two.start(wait=False)
        self.three.start(wait=False)
        self.wait_state([self.two, self.three], "state", "missing")
        self.assert_go_on(self.two, self.three)
        self.assertIn("last copy of old", self.cli("member remove 1", 1))
        self.one.start()
        self.cluster.wait_converged("old")

    def test_a_node_that_cannot_open_it_counts_only_once_it_is_dropped(self):
        self.write_old()
        self.stop_without_old(self.three)
        self.start_unable_to_open_old(self.three)
        wait_for("it to stop counting", lambda: "of old" in lack(self.one, self.three), 30)
        self.assert_writes_wait(until=lambda: self.cli("drop old --yes"))

    def test_the_only_source_cannot_open_it(self):
        self.write_old()
        self.one.kill()
        self.stop_without_old(self.two, self.three)
        self.start_unable_to_open_old(self.two)
        self.three.start(wait=False)
        self.wait_state([self.two, self.three], "health", "desynced")
        self.write(self.two, SMALL)
        self.wait_rows(self.three, self.rows)


class TestMainJob(DurableTest):
    def shell(self, node, *sizes):
        done = subprocess.run(
            ["sqlite3", "-bail", ":memory:", f".load {harness.EXTENSION}", f".open {node.db()}", ".timeout 30000",
             *(f"INSERT INTO t VALUES (randomblob({size}))" for size in sizes)],
            capture_output=True, text=True, timeout=120, env=harness.child_environment(sanitized_extension=True))
        self.assertEqual(done.returncode, 0, done.stderr)
        self.rows += len(sizes)

    def test_the_shell_writes_while_nodes_restart_and_resync(self):
        sizes = *[SMALL] * 40, PARCEL, *[100_000] * 10, *[2_000_000] * 6  # more than the log keeps
        for node in self.three, self.two, self.three:
            node.kill()
            self.shell(self.one, *sizes)
            node.start(wait=False)
        self.destroy(self.one)
        self.shell(self.two, *sizes)
        self.assert_go_on(self.two, self.three)
        self.assertIn("resync_finished", self.two.log())
        self.assertEqual(self.plain(self.two).fingerprint(), self.plain(self.three).fingerprint())


if __name__ == "__main__":
    suite.main()
