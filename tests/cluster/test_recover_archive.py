#!/usr/bin/python3
"""Commits that only the archive has are never given up unnoticed: not by --recover, not by status, and not by a
restore. An older copy of a node's directory stands for a survivor that was behind."""
import re
import shlex
import shutil
import subprocess

import harness
from backups import HOUR, PATIENCE_S, BackupTest, flotilla, true_time, words_in
from harness import wait_for

LATE = "it's late.db"


class SurvivorTest(BackupTest):

    def fall_behind(self, site, miss):
        """Leaves the node stopped, without what miss() has written."""
        site.wait_sent()
        site.stop()
        subprocess.run(["cp", "-a", site[1].dir, self.base / "older"], check=True)
        site.start(site[1])
        miss()
        site.wait_sent()
        site.stop()
        shutil.rmtree(site[1].dir)
        shutil.move(self.base / "older", site[1].dir)

    def filled(self):
        """The archive is the cluster's setting, so no command line names it."""
        site = self.site(archives=False, archive_interval="200ms")
        site.run("config", "set", "archive", self.place.url)
        wait_for("the archive", site.archive, PATIENCE_S)
        for name in "app", "idle":
            site.make(name, "one")
        site.wait_sent()
        return site

    def recover(self, site, what, *flags, code=0):
        done = subprocess.run([*site[1].argv, *flags, "--recover", what], env=harness.child_environment(), text=True,
                              capture_output=True, timeout=300)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stdout

    def show(self, site, *flags):
        """The report, its token, and the arguments of its restores by database."""
        shown = self.recover(site, "show", *flags)
        commands = [shlex.split(line) for line in re.findall(r"(?m)^ +flotilla (restore .*)", shown)]
        return shown, re.search(r"--recover (\S+)", shown)[1], {words[1][2:]: words for words in commands}

    def fetched(self, command):
        flotilla(*command, "--to", self.base / "out.db", "--yes", cwd=self.base, env=self.place.env)
        return words_in(self.base / "out.db")

    def assert_needs_consent(self, site, token):
        bare = re.match(r"\d+-\d+-\d+", token)[0]
        self.assertIn("MISSING", self.recover(site, bare, code=2))
        self.assertEqual(self.show(site)[1], token)
        for _ in "first", "repeated":
            self.assertIn("MISSING", self.recover(site, token))


class TestSurvivor(SurvivorTest):

    def test_what_only_the_archive_has_is_named_until_its_command_has_restored_it(self):
        site = self.filled()
        self.fall_behind(site, lambda: (site.add("app", "two"), site.make(LATE, "precious")))
        wanted = {"app.db": ["one", "two"], LATE: ["precious"]}
        _, token, commands = self.show(site)
        self.assertEqual({name: self.fetched(words) for name, words in commands.items()}, wanted)
        self.assert_needs_consent(site, token)

        site.start(site[1])
        site.add("app", "meanwhile")
        site.make(LATE, "made anew")
        site.wait_sent()
        self.assertIn("--folder app.db", self.fetch("app").said)
        for _ in "as it runs", "after a restart":
            self.assertRegex(site.run("status").stdout, r"Archive: .*, has commits that the cluster lost")
            site.restart(site[1])
            site.wait_sent()
        for name in sorted(commands, reverse=True):
            note, = site.archive()["notes"]
            words = shlex.split(re.search(r"flotilla (restore .*) \(", note)[1].replace("URL", self.place.url))
            self.assertEqual(self.fetched(words), wanted[name])
            site.run(*commands[name], "--yes")
            self.assertEqual(site.words(name), wanted[name])
            wait_for("the note to go", lambda: note not in site.archive()["notes"], PATIENCE_S)
        site.wait_sent()
        self.assertEqual((site.archive()["ahead"], site.archive()["notes"]), (False, []))

    def test_they_are_named_in_a_second_recovery_too(self):
        site = self.filled()
        self.fall_behind(site, lambda: site.make(LATE, "precious"))
        self.recover(site, self.show(site)[1])
        site.start(site[1])
        wait_for("the note", lambda: site.archive()["ahead"], PATIENCE_S)
        site.wait_sent()
        site.stop()
        self.assertEqual(self.fetched(self.show(site)[2][LATE]), ["precious"])

    def test_an_empty_mount_point_is_no_archive_even_if_the_node_has_forgotten_its_cluster(self):
        site = self.filled()
        site.stop()
        shutil.rmtree(site[1].dir / "flotilla.history")
        self.place.root.rename(self.base / "unmounted")
        self.place.root.mkdir()
        self.assertRegex(self.show(site)[1], "-archive-unread$")

    def test_a_survivor_that_has_it_all_needs_no_consent(self):
        site = self.filled()
        site.make("dropped", "one")
        site.drop("dropped")
        site.wait_sent()
        site.stop()
        shown, token, _ = self.show(site)
        self.assertNotIn("MISSING", shown)
        self.assertRegex(token, r"^\d+-\d+-\d+$")
        self.recover(site, token)

    def test_a_later_database_of_the_same_name_is_named_although_its_txid_is_lower(self):
        site = self.filled()
        for word in "two", "three":
            site.add("app", word)
        self.fall_behind(site, lambda: (site.drop("app"), site.make("app", "anew")))
        self.assertEqual(self.fetched(self.show(site)[2]["app.db"]), ["anew"])

    def test_another_history_is_named_although_the_survivor_has_as_many_commits(self):
        site = self.filled()
        self.fall_behind(site, lambda: site.add("app", "archived"))
        self.place.stop()
        for word in "as many", "more":
            site.start(site[1])
            site.add("app", word)
            site.stop()
            self.place.start()
            self.assertEqual(self.fetched(self.show(site)[2]["app.db"]), ["one", "archived"])
            self.place.stop()

    def test_an_archive_that_cannot_be_read_needs_consent_too(self):
        site = self.filled()
        site.stop()
        self.place.root.rename(self.base / "unmounted")
        self.assertIn("cannot be read", self.show(site)[0])
        self.place.root.mkdir()
        shown, token, _ = self.show(site)
        self.assertIn("cannot be read", shown)
        self.assert_needs_consent(site, token)
        self.assertEqual(list(self.place.root.iterdir()), [])

    def test_a_command_that_lacks_the_nodes_own_setting_asks_for_it(self):
        site = self.site()
        site.make("app", "one")
        site.wait_sent()
        site.stop()
        self.assertIn("lacks --archive", self.show(site)[0])
        for url in self.place.url, "off":
            self.assertNotIn("MISSING", self.show(site, "--archive", url)[0])


class TestEnd(BackupTest):

    def test_a_time_long_after_the_cluster_has_stopped_sending_is_refused(self):
        site = self.site(archives=False, archive_interval="200ms")
        site.shift_clock(site[1], -HOUR)
        site.run("config", "set", "archive", self.place.url)
        wait_for("the archive", site.archive, PATIENCE_S)
        site.make("app", "one")
        site.wait_sent()
        when = true_time()
        wait_for("the refusal", lambda: self.fetch("app", "--at", when, code=None).returncode, PATIENCE_S)
        self.assertIn("stopped sending", self.fetch("app", "--at", when, code=1).said)
        self.assertEqual(self.archived("app"), ["one"])
        site.shift_clock(site[1], 0)  # as if it had been idle for an hour
        wait_for("that time", lambda: self.fetch("app", "--at", when, code=None).returncode == 0, PATIENCE_S)
        site.shift_clock(site[1], -HOUR)  # as if it had been an hour ahead
        wait_for("the refusal", lambda: self.fetch("app", "--at", when, code=None).returncode, PATIENCE_S)

    def test_a_file_that_is_cut_or_missing_never_gives_an_older_state(self):
        site = self.site()
        site.create("app")
        for word in "one", "two", "three":
            txid = site.add("app", word)
            site.wait_sent()
        when = true_time()
        wait_for("the list of databases to name that txid", lambda: any(
            re.search(rf'"txids":\[\d+,{txid}]', roster.read_text())
            for roster in self.place.root.glob("flotilla~clusters/" + "?" * 16 + "-*[0-9a-f]")), PATIENCE_S)
        site.stop()
        for file in self.place.files("app.db", 0)[-2:]:
            whole = file.read_bytes()
            for n in len(whole) - 1, len(whole) // 2, 50, 0, None:
                if n is None:
                    file.unlink()
                else:
                    file.write_bytes(whole[:n])
                for at in [], ["--at", txid], ["--at", when]:
                    self.fetch("app", *at, code=1)
            file.write_bytes(whole)


if __name__ == "__main__":
    harness.main()
