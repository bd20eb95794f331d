#!/usr/bin/python3
"""What status says the archive has, can be restored; and a restore that exits with 0 has restored
all that was asked for. The archive is a directory."""
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import time

import harness
from backups import PATIENCE_S, BackupTest, ask, metric, true_time, words_in
from harness import wait_for
from test_archive import archive_of, txids_of
from test_config import child_of


# ---- Helpers ------------------------------------------------------------------


def contents(site):
    return {name: site.words(name) for name in site.databases()}


def files_below(*folders):
    return {path: path.read_bytes() for folder in folders for path in folder.rglob("*") if path.is_file()}


def wait_note(site, text):
    wait_for(f"a note with '{text}'", lambda: any(text in note for note in site.archive()["notes"]), PATIENCE_S)


def wait_error(site):
    return wait_for("the archive's error", lambda: site.archive()["error"], PATIENCE_S)


class FilledTest(BackupTest):

    def filled(self, word, *databases, **settings):
        """A cluster that has archived these databases, each with the word."""
        site = self.site(**settings)
        for database in databases:
            site.make(database, word)
        site.wait_sent()
        return site

    def ends(self, folder, *levels):
        """The last txid of each file."""
        return [txids_of(file)[1] for level in levels for file in self.place.files(folder, level)]

    def wait_pruned(self, folder):
        """The files that say "dropped" stay while the name has an earlier folder."""
        wait_for(f"{folder} to be pruned", lambda: not (self.place.root / folder / "ltx").exists(), PATIENCE_S)


# ---- Tests --------------------------------------------------------------------


class TestClusters(FilledTest):

    def test_status_and_listing_name_the_cluster_and_a_restart_keeps_it(self):
        site = self.filled("one", "app")
        cluster = site.archive()["cluster"]
        self.assertRegex(cluster, r"^[0-9a-f]{16}$")
        site.restart(site[1], signal.SIGKILL)
        site.add("app", "two")
        site.wait_sent()
        self.assertEqual([site.archive()[key] for key in ("cluster", "notes", "losses")], [cluster, [], 0])
        self.assertEqual([(row["folder"], row["cluster"], row["gaps"]) for row in self.listing()],
                         [("app.db", cluster, [])])

    def test_status_says_that_the_place_has_another_clusters_data(self):
        self.filled("production", "app")
        staging = self.filled("staging", "app")
        wait_note(staging, "other cluster")
        self.assertIn("other cluster", staging.run("status").said)

    def test_another_cluster_neither_overwrites_nor_prunes(self):
        production = self.filled("production", "app", "customer")
        production.drop("customer")
        production.wait_sent()
        production.stop()
        folders = self.place.root / "app.db", self.place.root / "customer.db"
        before = files_below(*folders)
        staging = self.filled("staging", "app", "own", archive_keep="1s")
        staging.drop("app")
        staging.drop("own")
        self.wait_pruned("own.db")
        self.wait_pruned("app.db~2")
        after = files_below(*folders)
        self.assertEqual([path for path in {*before, *after} if before.get(path) != after.get(path)], [])

    def test_restore_lists_several_clusters_and_takes_the_chosen_one(self):
        production = self.filled("production", "app", "users")
        staging = self.filled("staging", "app", "users")
        staging.drop("users")
        production.add("app", "later")
        staging.wait_sent()
        production.wait_sent()
        new = self.site(archives=False)
        refusals = [self.restore(new, *words, "--yes", code=1).said for words in ([], ["app"])]
        self.assertEqual(new.databases(), [])
        ids = [site.archive()["cluster"] for site in (production, staging)]
        for refusal in refusals:
            for text in "--cluster", *ids:
                self.assertIn(text, refusal)
        self.restore(new, "--cluster", ids[0])
        self.assertEqual(contents(new), {"app": ["production", "later"], "users": ["production"]})
        self.assertEqual(contents(self.recovered("--cluster", ids[1])), {"app": ["staging"]})

    def test_an_unknown_cluster_is_refused(self):
        self.filled("one", "app")
        self.fetch("app", "--cluster", "0123456789abcdef", code=1)

    def test_a_time_before_the_second_cluster_had_data_needs_no_choice(self):
        self.filled("production", "app")
        when = true_time()
        self.filled("staging", "app")
        self.assertEqual(contents(self.recovered("--at", when)), {"app": ["production"]})

    def test_tables_of_an_application_that_started_too_early_are_not_taken_for_the_backup(self):
        self.filled("precious", "app").stop()
        lost, = self.listing()
        new = self.filled("migrated", "app")
        self.assertIn("--cluster", self.restore(new, "--yes", code=1).said)
        new.drop("app")
        new.wait_sent()
        self.assertIn("--cluster", self.restore(new, "app", code=1).said)
        self.restore(new, "--cluster", lost["cluster"])
        self.assertEqual(contents(new), {"app": ["precious"]})
        new.add("app", "mistake")
        self.restore(new, "--cluster", lost["cluster"], "--yes")
        self.assertEqual(contents(new), {"app": ["precious"]})

    def test_clusters_that_take_over_from_each_other_need_no_choice(self):
        self.filled("first", "app", "idle").stop()
        for word in "second", "third":
            site = self.site()
            site.wait_sent()
            self.restore(site)
            site.add("app", word)
            site.wait_sent()
            site.stop()
        self.assertEqual(contents(self.recovered()), {"app": ["first", "second", "third"], "idle": ["first"]})

    def test_a_dropped_database_does_not_return_after_a_second_disaster(self):
        first = self.filled("one", "app", "erased")
        first.add("erased", "secret")
        first.wait_sent()
        first.stop()
        second = self.site(archive_keep="1s")
        self.restore(second)
        second.add("app", "two")
        second.wait_sent()
        self.assertTrue((self.place.root / "erased.db~2").exists())
        second.drop("erased")
        second.wait_sent()
        self.wait_pruned("erased.db~2")
        second.stop()
        self.assertEqual(contents(self.recovered()), {"app": ["one", "two"]})

    def test_rows_that_were_erased_after_a_takeover_do_not_return(self):
        self.filled("secret", "app").stop()
        second = self.site()
        self.restore(second)
        second.run("restore", "app", "--at", 1, "--yes")
        second.wait_sent()
        self.assertEqual(self.recovered().sql("app", "SELECT * FROM sqlite_schema")["results"][0]["rows"], [])

    def test_a_cluster_that_comes_back_from_an_older_disk_prunes_nothing_that_it_has_lost(self):
        site = self.filled("one", "app")
        site.stop()
        subprocess.run(["cp", "-a", site[1].dir, self.base / "snapshot"], check=True)
        site.start(site[1])
        site.add("app", "two")
        site.make("later", "precious")
        site.wait_sent()
        site.stop()
        shutil.rmtree(site[1].dir)
        shutil.move(self.base / "snapshot", site[1].dir)
        site.start(site[1])
        site.wait_sent()
        self.assertEqual([row["folder"] for row in self.listing() if row["dropped_at"]], [])
        self.assertIn("--folder app.db", self.fetch("app").said)
        self.assertEqual(self.archived("app", "--folder", "app.db"), ["one", "two"])
        self.assertEqual(self.archived("later"), ["precious"])

    def test_a_database_that_the_survivor_never_had_is_kept_and_named(self):
        site = self.filled("one", "app", nodes=3)
        survivor = site.followers()[0]
        site.wait_converged("app", PATIENCE_S)
        survivor.kill(signal.SIGTERM)
        site.make("later", "precious")
        site.wait_sent()
        site.stop()

        def recover(what):
            return subprocess.run([*survivor.argv, "--recover", what], env=harness.child_environment(), text=True,
                                  capture_output=True, check=True).stdout
        recover(re.search(r"--recover (\S+)", recover("show"))[1])
        site.start(survivor)
        site.wait_sent()
        self.assertEqual([row["folder"] for row in self.listing() if row["dropped_at"]], [])
        wait_note(site, "it keeps later")
        self.assertIn("without this state of later", self.read_archive("restore", "--to", self.base / "all").said)
        self.restore(site, "later")
        self.assertEqual(site.words("later"), ["precious"])
        wait_for("the note to go", lambda: site.archive()["notes"] == [], PATIENCE_S)


class TestLeaders(FilledTest):

    def roster(self):
        return max((self.place.root / "flotilla~clusters").glob("?" * 16 + "-*[0-9a-f]"))

    def test_an_archiver_that_begins_after_its_leader_was_deposed_is_refused(self):
        site = self.filled("one", "app", nodes=3)
        deposed = site.leader()
        process = pathlib.Path("/proc", str(child_of(deposed, b"flotilla-archiver")))
        program, argv = (process / "exe").readlink(), (process / "cmdline").read_text().split("\0")[:-2]
        site.make_follow(deposed)
        site.add("app", "two")
        site.wait_sent()
        ours, its = map(self.enterContext, socket.socketpair())
        ours.shutdown(socket.SHUT_WR)
        subprocess.run([*argv, str(os.getpid())], executable=program, stdin=its, env=harness.child_environment(),
                       timeout=PATIENCE_S, check=False)
        self.assertIn(b"error another node sends", ours.recv(4096))

    def test_a_leader_takes_over_from_a_higher_term_that_its_cluster_has_forgotten(self):
        site = self.filled("one", "app")
        site.stop()
        planted = self.roster().rename(self.roster().with_name(f"{self.roster().name[:16]}-{1 << 62:x}"))
        site.start(site[1])
        site.add("app", "two")
        site.wait_sent()
        self.assertEqual((self.archived("app"), planted.exists()), (["one", "two"], False))


class TestLives(FilledTest):

    def live_three_times(self, site, names):
        for name in names:
            site.add(name, "end")
            for word in "second", "third":
                site.drop(name)
                site.make(name, word)
                site.add(name, "end")

    def assert_three_lives(self, names):
        for name in names:
            for suffix, word in ("", "first"), ("~2", "second"), ("~3", "third"):
                folder = f"{name}.db{suffix}"
                self.assertEqual((self.place.root / folder / "dropped").exists(), word != "third", folder)
                self.assertEqual(self.archived(name, "--folder", folder), [word, "end"], folder)
        self.read_archive("history", "--verify")
        self.assertEqual(contents(self.recovered()), {name: ["third", "end"] for name in names})

    def test_each_life_during_an_outage_is_archived_whole_and_in_order(self):
        site = self.filled("first", "app")
        self.place.stop()
        self.live_three_times(site, ["app"])
        wait_error(site)
        self.place.start()
        site.wait_sent()
        self.assert_three_lives(["app"])

    def test_that_holds_if_the_node_restarts_during_the_outage(self):
        site = self.filled("first", "app")
        self.place.stop()
        self.live_three_times(site, ["app"])
        site.restart(site[1], signal.SIGKILL)
        self.place.start()
        site.wait_sent()
        self.assert_three_lives(["app"])

    def test_short_lives_among_many_databases_are_archived_whole_and_in_order(self):
        names = [f"tenant{i}" for i in range(20)]
        site = self.filled("first", *names)
        self.live_three_times(site, names)
        site.wait_sent()
        self.assert_three_lives(names)

    def test_a_database_that_was_never_written_is_listed_and_restored(self):
        site = self.filled("one", "app")
        site.create("tenant")
        site.wait_sent()
        self.assertEqual([(row["from"], row["to"]) for row in self.listing() if row["database"] == "tenant"],
                         [(None, None)])
        self.read_archive("history", "--verify")
        self.assertEqual(self.recovered().databases(), ["app", "tenant"])

    def test_a_name_that_was_created_again_but_not_written_is_restored_empty(self):
        site = self.filled("erased", "app")
        site.drop("app")
        site.create("app")
        site.wait_sent()
        self.assertEqual(self.recovered().sql("app", "SELECT * FROM sqlite_schema")["results"][0]["rows"], [])


class TestUpToDate(FilledTest):

    def unmount(self):
        """Leaves the empty mount point."""
        self.place.root.rename(self.base / "elsewhere")

    def check_missing_mount(self, site):
        site.add("app", "two")
        wait_error(site)
        wait_for("status to fail", lambda: site.run("status", code=None).returncode == 1, PATIENCE_S)
        wait_for("the alert", lambda: metric(site.leader(), "flotilla_archive_behind_seconds") >= 1, PATIENCE_S)
        self.assertEqual(list(self.place.root.parent.iterdir()), [])
        self.place.root.mkdir()
        site.wait_sent()
        self.assertEqual(contents(self.recovered()), {"app": ["one", "two"], "idle": ["one"]})

    def test_a_mount_that_goes_is_an_error_and_a_new_folder_gets_everything(self):
        site = self.filled("one", "app", "idle")
        self.unmount()
        self.check_missing_mount(site)

    def test_a_mount_that_is_missing_after_a_restart_is_an_error(self):
        site = self.filled("one", "app", "idle")
        site.stop()
        self.unmount()
        site.start(site[1])
        self.check_missing_mount(site)

    def test_a_mount_that_is_missing_under_a_new_leader_is_an_error(self):
        site = self.filled("one", "app", "idle", nodes=3)
        self.unmount()
        site.make_follow(site.leader())
        self.check_missing_mount(site)

    def test_a_leader_without_the_setting_is_reported_by_the_other_nodes(self):
        site = self.filled("one", "app", nodes=3)
        without, *others = site
        del site.env["FLOTILLA_ARCHIVE"], site.env["FLOTILLA_ARCHIVE_INTERVAL"]
        site.restart(without)
        site.make_lead(without)
        site.add("app", "two")
        def is_reported():
            site.make_lead(without)
            return all(archive_of(node)["error"] and metric(node, "flotilla_archive_behind_seconds") >= 1
                       for node in others) and site.run("status", code=None).returncode == 1
        wait_for("the errors, the alerts and status", is_reported, PATIENCE_S)
        site.make_lead(others[0])
        site.wait_sent()
        self.assertIn(f"node {without.id} has no archive", site.run("status", code=1).stdout)
        self.assertEqual(self.archived("app"), ["one", "two"])

    def check_sent_again(self, remove):
        site = self.filled("one", "app")
        for word in "two", "three":
            site.add("app", word)
            site.wait_sent()
        remove()
        wait_note(site, "sent again")
        site.wait_sent()
        self.assertEqual(self.archived("app"), ["one", "two", "three"])
        self.assertGreater(site.archive()["losses"], 0)
        self.assertGreater(metric(site[1], "flotilla_archive_losses_total"), 0)
        self.assertIn("sent again", site.run("status").said)
        site.add("app", "four")
        site.wait_sent()
        self.assertEqual(contents(self.recovered()), {"app": ["one", "two", "three", "four"]})

    def test_a_removed_copy_is_reported_and_sent_again(self):
        self.check_sent_again(lambda: self.place.files("app.db", 9)[0].unlink())

    def test_a_removed_change_is_reported_and_sent_again(self):
        self.check_sent_again(lambda: self.place.files("app.db", 0)[-2].unlink())

    def test_a_removed_folder_is_reported_and_sent_again(self):
        self.check_sent_again(lambda: (self.place.root / "app.db").rename(self.base / "removed"))

    def test_an_emptied_archive_is_reported_and_sent_again(self):
        def replace_disk():
            self.unmount()
            self.place.root.mkdir()
        self.check_sent_again(replace_disk)

    def test_an_archive_that_is_put_back_to_an_older_copy_learns_of_a_drop_again(self):
        site = self.filled("one", "app", "erased")
        site.stop()
        shutil.copytree(self.place.root, self.base / "older", ignore=shutil.ignore_patterns("flotilla~clusters"))
        site.start(site[1])
        site.wait_sent()
        roster = max((self.place.root / "flotilla~clusters").glob("?" * 16 + "-*[0-9a-f]"))
        older = self.base / "older" / roster.relative_to(self.place.root)
        older.parent.mkdir()
        older.write_bytes(roster.read_bytes())
        site.drop("erased")
        site.wait_sent()
        self.unmount()
        (self.base / "older").rename(self.place.root)
        wait_for("the drop", lambda: any(row["dropped_at"] for row in self.listing()), PATIENCE_S)
        self.assertEqual(contents(self.recovered()), {"app": ["one"]})

    def test_verify_misses_a_database_whose_folder_is_gone(self):
        self.filled("one", "app", "idle").stop()
        shutil.rmtree(self.place.root / "idle.db")
        self.assertIn("idle", self.read_archive("history", "--verify", code=1).said)

    def test_verify_misses_a_dropped_database_that_has_not_expired(self):
        site = self.filled("one", "app", "dropped")
        site.drop("dropped")
        site.wait_sent()
        shutil.rmtree(self.place.root / "dropped.db")
        self.assertIn("dropped.db has no full copy", self.read_archive("history", "--verify", code=1).said)

    def test_without_the_list_of_databases_a_restore_of_all_fails(self):
        site = self.filled("one", "app")
        site.create("empty")
        site.wait_sent()
        site.stop()
        for folder in "app.db", "flotilla~clusters":
            shutil.rmtree(self.place.root / folder)
        self.assertIn("may be missing", self.read_archive("restore", "--to", self.base / "all", code=1).said)

    def test_the_listing_shows_missing_transactions_as_a_gap(self):
        site, txids = self.filled("one", "app"), []
        for word in "two", "three":
            txids.append(str(site.add("app", word)))
            site.wait_sent()
        site.stop()
        self.place.files("app.db", 0)[-2].unlink()
        self.assertEqual([gap["from"] for gap in self.listing()[0]["gaps"]], txids[:1])
        self.fetch("app", code=1)

    def test_one_databases_trouble_does_not_stop_the_others(self):
        site = self.filled("one", "blocked", "other")
        site.stop()
        obstacle = self.place.root / "blocked.db" / "ltx"
        obstacle.rename(self.base / "ltx")
        obstacle.touch()
        site.start(site[1])
        site.add("blocked", "two")
        wait_error(site)
        for folder, txid in ("other.db", site.add("other", "two")), ("new.db", site.make("new", "one")):
            wait_for(f"{folder} to be sent", lambda: txid in self.ends(folder, 0, 9), PATIENCE_S)
        self.assertEqual(self.archived("other"), ["one", "two"])
        wait_for("status to fail", lambda: site.run("status", code=None).returncode == 1, PATIENCE_S)


class TestRestore(FilledTest):

    def test_a_missing_database_fails_the_restore_and_a_second_run_completes_it(self):
        self.filled("one", "a", "missing", "z").stop()
        folder = self.place.root / "missing.db"
        folder.rename(self.base / "aside")
        new = self.site(archives=False)
        self.assertIn("missing", self.restore(new, code=1).said)
        self.assertEqual(new.databases(), ["a", "z"])
        (self.base / "aside").rename(folder)
        self.restore(new)
        self.assertEqual(contents(new), {"a": ["one"], "missing": ["one"], "z": ["one"]})

    def test_it_stops_when_its_node_has_died(self):
        names = [f"tenant{i:02}" for i in range(20)]
        self.filled("one", *names).stop()
        new = self.site(archives=False)
        new.make(names[0], "early")
        for name in names:
            new.create(name)
        keyboard, terminal = os.openpty()
        self.addCleanup(os.close, keyboard)
        self.addCleanup(os.close, terminal)
        with subprocess.Popen([harness.CLI, "restore", "--from", self.place.url, "--dir", new[1].dir, "--timeout", "1"],
                              env=harness.child_environment(), stdin=terminal, stderr=subprocess.PIPE, text=True) as run:
            said = ""
            while "This replaces" not in said and run.poll() is None:
                said += run.stderr.read(1)
            new[1].kill(signal.SIGKILL)
            os.write(keyboard, f"{names[0]}\n".encode())
            said += run.stderr.read()
        self.assertEqual((run.returncode, said.count("was not restored")), (3, 1), said)
        self.assertIn("20 failed", said)

    def test_a_second_run_writes_nothing(self):
        self.filled("one", "app").stop()
        new = self.recovered()
        txid = new.backup("app")[0]
        self.restore(new)
        self.assertEqual(new.backup("app")[0], txid)

    def test_a_second_run_completes_a_takeover_that_has_been_archived_in_part(self):
        self.filled("one", "app", "users").stop()
        new = self.site()
        self.restore(new, "app")
        new.wait_sent()
        self.restore(new)
        self.assertEqual(contents(new), {"app": ["one"], "users": ["one"]})

    def test_a_database_that_an_interrupted_run_has_left_empty_counts_as_taken_over(self):
        first = self.filled("one", "app")
        first.sql("app", "CREATE TABLE IF NOT EXISTS u(x)")
        first.wait_sent()
        first.stop()
        new = self.site()
        new.create("app")
        new.sql("app", "PRAGMA user_version = 0")
        self.restore(new)
        new.add("app", "two")
        new.wait_sent()
        self.assertEqual(contents(self.recovered()), {"app": ["one", "two"]})

    def test_a_second_run_does_not_replace_what_was_written_since(self):
        self.filled("one", "app").stop()
        new = self.recovered()
        new.add("app", "two")
        self.assertIn("--yes", self.restore(new, code=1).said)
        self.assertEqual(new.words("app"), ["one", "two"])

    def test_it_fails_if_a_database_of_that_time_has_been_pruned(self):
        site = self.filled("one", "busy", "idle", archive_keep="2s")
        when = true_time()
        txid = site.add("busy", "two")
        wait_for("the earlier copies to go", lambda: self.ends("busy.db", 9) == [txid], PATIENCE_S)
        site.stop()
        self.assertIn("busy", self.restore(self.site(archives=False), "--at", when, code=1).said)

    def test_it_restores_the_databases_that_existed_at_that_time(self):
        site = self.filled("one", "app", "dropped-before", "dropped-after")
        site.drop("dropped-before")
        site.wait_sent()
        when = true_time()
        site.drop("dropped-after")
        site.make("made-after", "one")
        site.add("app", "two")
        site.wait_sent()
        self.assertEqual(contents(self.recovered("--at", when)), {"app": ["one"], "dropped-after": ["one"]})

    def test_to_writes_a_plain_file_without_a_cluster(self):
        site = self.filled("one", "app")
        txid, data = site.backup("app")
        shown = ask(site[1], "app", "/history")[1]["transactions"][-1]["time"]
        site.stop()
        done = self.fetch("app")
        restored = json.loads(done.stdout)["restored"]
        self.assertEqual(restored["txid"], str(txid))
        self.assertEqual(restored["time"], shown)
        self.assertTrue(done.file.read_bytes() == data)

    def test_to_replaces_a_different_file_only_with_yes(self):
        self.filled("one", "app").stop()
        file = self.base / "mine.db"
        file.write_text("somebody's work")
        self.assertIn("--yes", self.read_archive("restore", "app", "--to", file, code=1).said)
        self.assertEqual(file.read_text(), "somebody's work")
        self.read_archive("restore", "app", "--to", file, "--yes")
        self.read_archive("restore", "app", "--to", file)
        self.assertEqual(words_in(file), ["one"])

    def test_a_copy_of_all_has_a_database_that_is_named_like_an_unfinished_copy(self):
        names = "app.db", "app.db.partial"
        site = self.site(archives=False)
        for name in names:
            site.make(name, name)
        site.run("backup", "--all", self.base / "all")
        self.assertEqual(sorted(words_in(path) for path in files_below(self.base / "all")), [[name] for name in names])

    def test_to_without_a_database_fills_a_directory(self):
        names = "app.db", "tenants/ACME GmbH/main.sqlite3"
        self.filled("one", *names).stop()
        folder = self.base / "all"
        self.read_archive("restore", "--to", folder)
        self.assertEqual({path: words_in(path) for path in files_below(folder)},
                         {folder / name: ["one"] for name in names})

    def test_to_never_puts_two_databases_into_one_file_or_any_into_a_node(self):
        """The link gives one folder two names, as a disk that ignores case does."""
        self.filled("one", "A/main.db", "a/main.db").stop()
        folder = self.base / "all"
        (folder / "A").mkdir(parents=True)
        (folder / "a").symlink_to("A")
        self.assertIn("is the same file as", self.read_archive("restore", "--to", folder, "--yes", code=1).said)
        node = self.site(archives=False)[1]
        self.assertIn("a node's directory", self.read_archive("restore", "--to", node.dir / "old", code=1).said)
        self.assertFalse((node.dir / "old").exists())


class TestInterval(FilledTest):

    def test_it_is_from_100_ms_to_an_hour(self):
        for value, code in ("100ms", 0), ("1h", 0), ("99ms", 2), ("61m", 2), ("0", 2), ("often", 2):
            done = subprocess.run([harness.DAEMON, "--check", "--dir", self.base, "--id", "1", "--members",
                                   f"1=127.0.0.1:{harness.free_base_port(1)}", "--archive", self.place.url,
                                   "--archive-interval", value],
                                  env=harness.child_environment(), text=True, capture_output=True)
            self.assertEqual(done.returncode, code, f"{value}: {done.stderr}")

    def test_a_long_one_puts_several_transactions_into_one_file(self):
        site = self.filled("one", "app")
        site.env["FLOTILLA_ARCHIVE_INTERVAL"] = "1h"
        site.restart(site[1])
        txids = set()
        for word in "two", "three", "four", "five":
            time.sleep(2.2 if txids else 0)  # with the default, each would have its own file
            txids.add(site.add("app", word))
        site.stop()
        self.assertTrue(txids - set(self.ends("app.db", 0)))


if __name__ == "__main__":
    harness.main()
