#!/usr/bin/python3
"""The history keeps its moments, and gives the right one: after restarts, mistakes, drops and jumps
of the clock. Where the archive has to do the same, it is asked too."""
import ctypes
import os
import pathlib
import re
import shlex
import shutil
import signal
import threading
import time
import unittest

import harness
import test_disk_full
from backups import DAY, HOUR, LARGE, PATIENCE_S, BackupTest, ask, ask_at, true_time, words_of
from harness import wait_for
from test_rewind import RewindTest, history, sql_at, track


def stop_thread(tid):
    """Until its process is killed."""
    seize, interrupt, all_kinds = 0x4206, 0x4207, 0x40000000
    libc = ctypes.CDLL(None)
    if libc.ptrace(seize, tid, None, None) != 0:
        raise unittest.SkipTest("this user may not trace the daemon")
    assert libc.ptrace(interrupt, tid, None, None) == 0
    os.waitpid(tid, all_kinds)
    threading.Thread(target=os.waitpid, args=(tid, all_kinds), daemon=True).start()


class TestRestarts(BackupTest):

    def test_large_transactions_outlast_restarts_and_the_archive_goes_on(self):
        site = self.site()
        site.make("app", "one")
        site.wait_sent()
        large = site.add("app", "large", LARGE)
        site.add("app", "two")
        before = true_time()
        site.wait_sent()
        site.restart(site[1])
        time.sleep(12)  # a node waits 10 s for a parcel that it misses, and no event marks the end
        site.add("app", "three")
        self.assertEqual(site.words_at("app", large), ["one", "large"])
        site.restart(site[1], signal.SIGKILL)
        site.add("app", "four")
        self.assertEqual(site.words_at("app", before), ["one", "large", "two"])
        self.assertEqual(history(site[1])["databases_with_gaps"], 0)
        site.wait_sent()
        self.assertEqual(self.archived("app"), ["one", "large", "two", "three", "four"])

    def test_a_manifest_waits_for_the_history(self):
        site = self.site(archives=False, snapshot_bytes="1M")
        site.make("app", "one")
        site.words_at("app", "now")
        recorder, = [int(task.name) for task in pathlib.Path(f"/proc/{site[1].pid()}/task").iterdir()
                     if (task / "comm").read_text() == "history\n"]
        stop_thread(recorder)
        txids = [site.add("app", f"word{i}", 400_000) for i in range(5)]
        site.restart(site[1], signal.SIGKILL)
        self.assertEqual(site.words_at("app", txids[0]), ["one", "word0"])


class TestGaps(BackupTest):

    def leave_gap(self, site):
        """Returns a node, and a txid of app that it has missed and that the others have lost."""
        node = site.followers()[0]
        others = [other for other in site if other is not node]
        site.wait_converged("app", PATIENCE_S)
        site.words_at("app", "now", node)
        node.kill(signal.SIGTERM)
        missed = site.add("app", "missed")
        last = site.add("app", "missed too")  # the others may keep the state after this one
        for other in others:
            site.words_at("app", last, other)
        for other in others:
            shutil.move(track(other, "app").parent, self.base / f"lost-{other.id}")
        self.outrun_log(site, node)
        site.start(node)
        wait_for("the gap to be given up", lambda: all(history(n)["databases_with_gaps"] == 1 for n in site) and all(
            "could not fill a gap" in str(n.http("/readyz?verbose")[1]) for n in others), PATIENCE_S)
        return node, missed

    def outrun_log(self, site, node):
        for i in range(12):
            site.add("app", f"filler{node.id}.{i}", 1_100_000)

    def test_a_node_has_what_it_missed_when_it_is_ready(self):
        site = self.site(3, archives=False, snapshot_bytes="1M")
        site.make("app", "one")
        moments = []
        for node in site.followers():
            node.kill(signal.SIGTERM)
            new = f"new{node.id}"
            site.make(new, "born")
            moments += [(new, site.add(new, "missed")), ("app", site.add("app", f"missed{node.id}")),
                        ("app", site.add("app", f"large{node.id}", LARGE))]
            self.outrun_log(site, node)
            site.start(node)
            for database in "app", new:
                self.assertTrue(list(track(node, database).glob("*.join")), database)
        expected = [site.words_at(*moment, site.leader()) for moment in moments]
        survivors = site.followers()
        site.leader().kill()
        site.leader()
        for node in survivors:
            self.assertEqual([site.words_at(*moment, node) for moment in moments], expected)

    def test_a_large_transaction_that_a_node_missed_is_fetched(self):
        site = self.site(3, archives=False)
        site.make("app", "one")
        node = site.followers()[0]
        node.kill(signal.SIGTERM)
        large = site.add("app", "large", LARGE)
        site.add("app", "two")
        site.start(node)
        self.assertEqual(site.words_at("app", large, node), ["one", "large"])

    def test_a_node_fetches_a_database_that_was_made_and_dropped_while_it_was_away(self):
        site = self.site(3, archives=False, snapshot_bytes="1M")
        site.make("app", "one")
        node = site.followers()[0]
        node.kill(signal.SIGTERM)
        site.make("gone", "kept")
        before = true_time()
        site.drop("gone")
        self.outrun_log(site, node)
        site.start(node)
        self.assertIn("manifest_restored", node.log())
        self.assertEqual(site.words_at("gone", before, node), ["kept"])

    def test_status_fails_while_only_a_minority_keeps_a_history(self):
        site = self.site(3, archives=False)
        site.make("app", "one")
        for node, code in zip(site.followers(), (0, 1)):
            node.kill(signal.SIGTERM)
            node.start(env={"FLOTILLA_HISTORY": "0"})
            wait_for(f"status to exit with {code}", lambda: site.run("status", code=None).returncode == code, PATIENCE_S)
        self.assertIn("too few voters with a history of every database: 1 of 3", site.run("status", code=1).said)

    def test_status_fails_for_a_gap_that_no_node_can_fill(self):
        site = self.site(3, archives=False, snapshot_bytes="1M")
        site.make("app", "one")
        self.assertNotIn("gap", site.run("status", code=None).said)
        self.leave_gap(site)
        self.assertIn("could not fill a gap in its history: app", site.run("status", code=1).said)
        self.assertIn("gap", site.run("history", "app").said)

    def test_a_leaders_gap_in_the_archive_is_shown_and_is_no_damage(self):
        site = self.site(3, snapshot_bytes="1M")
        site.make("app", "one")
        site.wait_sent()
        site.add("app", "two")
        site.wait_sent()
        self.place.stop()
        node, missed = self.leave_gap(site)
        site.make_lead(node)
        wait_for("the new leader's archiver", lambda: site.archive()["error"], PATIENCE_S)
        self.place.start()
        site.wait_sent()
        self.assertIn("has a gap in app", str(site.archive()["notes"]))
        site.make_follow(node)
        site.wait_sent()
        self.assertIn("has a gap in app", site.run("status", code=None).said)
        self.assertIn(f"gap from {missed} ", self.read_archive("history", "--verify").said)
        self.assertIn("without --from", self.fetch("app", "--at", missed, code=1).said)
        site.stop()
        for file in self.place.files("app.db", 0)[0], self.place.files("app.db", 9)[1]:  # around the gap
            aside = file.rename(self.base / "aside")
            self.assertIn("are missing", self.read_archive("history", "--verify", code=1).said)
            aside.rename(file)

    def test_a_txid_in_a_gap_is_not_taken_from_a_dropped_namesake(self):
        site = self.site(3, archives=False, snapshot_bytes="1M")
        site.create("app")
        for i in range(5):
            site.add("app", f"dropped{i}")
        site.drop("app")
        site.make("app", "live")
        node, missed = self.leave_gap(site)
        before = site.words("app")
        done = site.run("restore", "app", "--at", missed, "--yes", node=node, code=None)
        self.assertEqual(site.words("app"), before if done.returncode else ["live", "missed"])


class TestLives(BackupTest):

    def two_lives(self):
        """Returns the site, a txid that only the first life has reached, and the time after it."""
        site = self.site()
        site.make("app", "old")
        txid = site.add("app", "older")
        when = true_time()
        site.drop("app")
        site.make("app", "new")
        site.wait_sent()
        return site, txid, when

    def test_a_txid_means_the_live_database(self):
        site, txid, _ = self.two_lives()
        site.run("restore", "app", "--at", txid, "--yes", code=1)
        self.restore(site, "app", "--at", txid, "--yes", code=1)
        self.assertEqual(site.words("app"), ["new"])

    def test_without_a_live_database_a_txid_means_the_last_dropped_one(self):
        site, txid, _ = self.two_lives()
        site.drop("app")
        site.wait_sent()
        self.assertEqual(site.words_at("app", txid - 1), ["new"])
        self.assertEqual(ask_at(site[1], "app", txid)[0], 404)
        self.assertEqual(self.archived("app", "--at", txid - 1), ["new"])
        self.fetch("app", "--at", txid, code=1)

    def test_an_earlier_life_is_reached_by_its_time_or_its_folder(self):
        site, txid, when = self.two_lives()
        self.assertEqual(site.words_at("app", when), ["old", "older"])
        self.assertEqual(self.archived("app", "--at", when), ["old", "older"])
        self.assertEqual(self.archived("app", "--folder", "app.db", "--at", txid), ["old", "older"])

    def test_a_dropped_database_with_another_ending_is_restored(self):
        site = self.site(archives=False)
        txid = site.make("db.sqlite3", "one")
        site.drop("db.sqlite3")
        site.run("restore", "db.sqlite3", "--at", txid)
        self.assertEqual(site.words("db.sqlite3"), ["one"])

    def test_the_command_that_undoes_a_restore_tells_similar_names_apart(self):
        site = self.site(archives=False)
        names = "./a.b", "./a.b.db"
        for name in names:
            site.run("create", name)
            site.run("sql", name, "CREATE TABLE t(x)")
            site.run("sql", name, f"INSERT INTO t VALUES ('in {name}')")
        for name in names:
            said = site.run("restore", name, "--at", 2, "--yes").said
            site.run(*shlex.split(re.search(r"To undo that: .*flotilla (restore .*)", said)[1]), "--yes")
            self.assertIn(f"in {name}", site.run("sql", name, "SELECT x FROM t").stdout)


class TestLongNames(BackupTest):

    def test_names_that_are_too_long_to_escape_have_a_history_and_an_archive(self):
        """The first one's escaped folder just fits, and keeps that name."""
        fits = "d/" * 28 + "x" * 143
        names = fits, fits + "x", "d/" * 99 + "ab", "d/" * 99 + "ac", "%~" * 100
        site = self.site()
        first = {name: site.make(name, f"word {i}") for i, name in enumerate(names)}
        site.add(names[2], "large", LARGE)
        for i, name in enumerate(names):
            site.add(name, "last")
            self.assertEqual(site.words_at(name, first[name]), [f"word {i}"])
        self.assertTrue((site[1].dir / "flotilla.history" / "databases" / fits.replace("/", "%2F")).is_dir())
        words = {name: site.words(name) for name in names}
        site.wait_sent()
        self.read_archive("history", "--verify")
        recovered = self.recovered()
        self.assertEqual({name: recovered.words(name) for name in names}, words)

    def test_such_a_database_is_found_after_a_drop_and_a_restart(self):
        name = "d/" * 99 + "ab"
        site = self.site(archives=False)
        txid = site.make(name, "one")
        site.drop(name)
        site.restart(site[1])
        self.assertEqual([d["file"] for d in site[1].http("/_dropped")[1]["dropped"]], [name])
        site.run("restore", name, "--at", txid)
        self.assertEqual(site.words(name), ["one"])


class TestRoles(RewindTest):
    nodes = 1

    def test_creating_a_name_again_does_not_show_its_past_to_other_roles(self):
        node = self.cluster[1]
        c, txids = self.fill()
        c.close()
        when = true_time()
        self.run_cli("drop", self.database, "--yes")
        self.run_cli("create", self.database)
        self.assertEqual(self.count_at(node, when), 5)
        for role in "read", "write":
            token = self.run_cli("token", role, "test").split()[0]
            for at in txids[-1], when:
                status, answer = sql_at(node, self.database, at, "SELECT * FROM t", token)
                self.assertEqual(status, 404, (role, at, answer))


class TestClocks(BackupTest):

    def write_across(self, shift):
        """Writes before, during and after a jump. Returns the site, and (txid, true time, words) of each."""
        site, moments, words = self.site(), [], []
        site.create("app")
        for seconds in 0, 0, shift, shift, 0, 0:
            site.shift_clock(site[1], seconds)
            words = [*words, f"word{len(words)}"]
            moments.append((site.add("app", words[-1]), true_time(), words))
            site.wait_sent()
        return site, moments

    def check_true_times(self, shift):
        site, moments = self.write_across(shift)
        for _, when, words in moments:
            self.assertEqual(site.words_at("app", when), words)
            self.assertEqual(self.archived("app", "--at", when), words)

    def test_true_times_select_the_right_state_after_a_jump_ahead(self):
        self.check_true_times(HOUR)

    def test_true_times_select_the_right_state_after_a_jump_back(self):
        self.check_true_times(-HOUR)

    def test_a_label_that_is_sent_again_has_the_jumps(self):
        _, moments = self.write_across(HOUR)
        label = self.place.root / "app.db" / "name"
        label.unlink()
        wait_for("the label", lambda: '"jumps":[[' in label.read_text(), PATIENCE_S)
        for _, when, words in moments:
            self.assertEqual(self.archived("app", "--at", when), words)

    def test_so_has_one_that_was_lost_while_a_drop_was_sent(self):
        """Some servers delete an object if its writer dies while replacing it."""
        site, moments = self.write_across(HOUR)
        root = self.place.root
        site.stop()
        before = shutil.copytree(root, root.with_name("before"))
        site.start(*site)
        site.drop("app")
        wait_for("the drop", (root / "app.db" / "dropped").exists, PATIENCE_S)
        site.stop()
        shutil.copy(root / "app.db" / "dropped", before / "app.db")
        (before / "app.db" / "name").unlink()
        shutil.rmtree(root)
        before.rename(root)
        site.start(*site)
        wait_for("the label", lambda: '"jumps":[[' in (root / "app.db" / "name").read_text(), PATIENCE_S)
        for _, when, words in moments:
            self.assertEqual(self.archived("app", "--at", when), words)

    def check_shown_times(self, shift):
        site, moments = self.write_across(shift)
        table = site.run("history", "app").stdout
        for txid, _, words in moments:
            shown = re.findall(rf"(?m)^ *{txid} +(\d{{4}}-\d\d-\d\d[ T][\d:.]+)", table)[-1]
            site.run("restore", "app", "--at", shown, "--as", f"at{txid}")
            self.assertEqual(site.words(f"at{txid}"), words, shown)
            self.assertEqual(self.archived("app", "--at", shown), words, shown)

    def test_the_time_shown_for_a_transaction_selects_it(self):
        self.check_shown_times(0)

    def test_the_time_shown_selects_it_after_a_jump_ahead(self):
        self.check_shown_times(HOUR)

    def test_the_time_shown_selects_it_after_a_jump_back(self):
        self.check_shown_times(-HOUR)

    def test_a_clock_that_is_corrected_while_the_node_is_down_selects_no_wrong_state(self):
        site = self.site(archives=False)
        site.make("app", "one")
        site.shift_clock(site[1], HOUR)
        site.add("app", "two")
        site[1].kill(signal.SIGTERM)
        site.shift_clock(site[1], 0)
        site.start(site[1])
        site.add("app", "three")
        when = true_time()
        site.add("app", "four")
        status, answer = ask_at(site[1], "app", when)
        if status == 200:
            self.assertEqual(words_of(answer), ["one", "two", "three"])
        else:
            self.assertIn("clock", str(answer))

    def test_the_archive_goes_on_while_the_clock_stays_wrong(self):
        site, words = self.site(), []
        site.create("app")
        for shift in 0, -DAY, DAY, -2 * DAY:
            site.shift_clock(site[1], shift)
            words.append(f"shifted by {shift}")
            site.add("app", words[-1])
            site.wait_sent()
            self.assertEqual(self.archived("app"), words)

    def check_nothing_expires(self, restarts):
        site = self.site()
        first = {name: site.make(name, "precious") for name in ("app", "dropped")}
        site.wait_sent()
        site.drop("dropped")
        site.wait_sent()
        for shift in 30 * DAY, 0:
            if restarts:
                site[1].kill(signal.SIGTERM)
            site.shift_clock(site[1], shift)
            if restarts:
                site.start(site[1])
            for i in range(3):  # each round gives the recorder and the archiver a turn to tidy up
                site.add("app", f"{shift} {i}")
                site.wait_sent()
                time.sleep(0.4)
            for name, txid in first.items():
                self.assertEqual(site.words_at(name, txid), ["precious"])
                self.assertEqual(self.archived(name, "--at", txid), ["precious"])

    def test_nothing_expires_because_the_clock_jumps_ahead(self):
        self.check_nothing_expires(restarts=False)

    def test_nothing_expires_because_a_node_starts_with_its_clock_ahead(self):
        self.check_nothing_expires(restarts=True)

    def drop_with_the_clock_behind(self, site):
        """Afterwards raft's log no longer has the drop."""
        leader = site.leader()
        site.shift_clock(leader, -8 * DAY)
        site.drop("dropped")
        site.add("app", "behind")
        site.shift_clock(leader, 0)
        for i in range(12):
            site.add("app", f"filler{i}", 400_000)

    def test_the_archive_keeps_a_drop_whose_wrong_time_its_leader_has_not_seen(self):
        site = self.site(snapshot_bytes="1M")
        for name in "app", "dropped":
            site.make(name, "precious")
        site.wait_sent()
        memo = site[1].dir / "flotilla.history" / "memo"
        unaware = memo.read_bytes()
        self.drop_with_the_clock_behind(site)
        site.wait_sent()
        site[1].kill(signal.SIGKILL)
        memo.write_bytes(unaware)  # like that of a node that has caught up by a manifest
        site.start(site[1])
        for i in range(3):  # each round gives the archiver a turn to tidy up
            site.add("app", f"round{i}")
            site.wait_sent()
        self.assertEqual(self.archived("dropped"), ["precious"])

    def test_a_follower_keeps_a_drop_with_a_wrong_time_across_a_crash(self):
        site = self.site(3, archives=False, snapshot_bytes="1M")
        txid = site.make("dropped", "precious")
        site.make("app", "one")
        node = site.followers()[0]
        self.drop_with_the_clock_behind(site)
        site.words_at("app", "now", node)
        site.restart(node, signal.SIGKILL)
        wait_for("the history to be tidied", lambda: history(node)["size_bytes"] > 0, PATIENCE_S)
        self.assertEqual(site.words_at("dropped", txid, node), ["precious"])


class TestShortHistory(BackupTest):

    def test_status_warns_when_the_history_is_shorter_than_configured(self):
        site = self.site(archives=False, history_bytes="4M")
        first = site.make("app", "one")
        self.assertNotIn("shorter", site.run("status").said)
        def is_crowded_out():
            site.sql("app", "UPDATE t SET padding = randomblob(300000)")
            stretches = ask(site[1], "app", "/history")[1]["stretches"]
            return int(stretches[0]["from"]["txid"]) > first
        wait_for("the first transaction to go", is_crowded_out, PATIENCE_S)
        wait_for("that to be counted", lambda: history(site[1])["databases_shortened"] == 1, PATIENCE_S)
        self.assertIn("shorter", site.run("status", code=None).said)


class TestMistake(RewindTest, test_disk_full.FullDisk):
    nodes = 1
    env = {**harness.PATIENT, "FLOTILLA_MIN_FREE": "1M"}
    size_mb = 200

    def test_an_update_of_all_rows_does_not_evict_the_state_before_it(self):
        """The database takes a tenth of its disk."""
        node, c = self.cluster[1], self.client(1, timeout=60.0)
        def settle(txid):
            """Gives the node time to copy that state and drop older ones. It need not do either."""
            for _ in range(50):
                ask(node, self.database, "/history")
                if any(track(node, self.database).glob(f"*-{txid:x}.ltx")):
                    break
                time.sleep(0.1)
            time.sleep(1.5)
        settle(self.write(c, "CREATE TABLE t AS WITH n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n LIMIT 20000) "
                             "SELECT i AS price, randomblob(990) AS b FROM n"))
        before = self.write(c, "INSERT INTO t VALUES (20001, NULL)")
        settle(self.write(c, "UPDATE t SET price = 0, b = randomblob(990)"))
        status, answer = ask(node, self.database, f"/sql?at={before}", "POST", "SELECT max(price) FROM t")
        self.assertEqual(status, 200, answer)
        self.assertEqual(answer["results"][0]["rows"], [[20001]])


if __name__ == "__main__":
    test_disk_full.main()
