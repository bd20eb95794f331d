#!/usr/bin/python3
"""An archive shows no row without its private key, and S3's keys can come from a command."""
import json
import re
import subprocess
import time

import harness
import s3mock
import test_recover_archive
from backups import PATIENCE_S, BackupTest, EncryptedDirectory, flotilla, make_key, words_in
from harness import wait_for
from test_config import causes

ROW = "Qz7PrivateRow9Kx"
CHUNK = 65536
UNCHOSEN = ""  # the harness says "none" unless a test says otherwise


def age(*words, data):
    return subprocess.run(["age", *words], input=data, capture_output=True, check=True).stdout


class EncryptedTest(BackupTest):

    def setUp(self):
        super().setUp()
        self.key, self.other_key = self.base / "key", self.base / "other"
        self.to, self.other = make_key(self.key), make_key(self.other_key)

    def filled(self, recipients, **settings):
        site = self.site(archive_recipients=recipients, **settings)
        site.make("app", ROW)
        site.wait_sent()
        site.add("app", "two", 3 * CHUNK)
        site.wait_sent()
        return site

    def files(self):
        return sorted(self.place.root.glob("app.db/ltx/*/*.ltx"))

    def wait_readable(self, words, *keys):
        def is_readable():
            done = self.fetch("app", *(f"--identity={key}" for key in keys), code=None)
            return done.returncode == 0 and words_in(done.file) == words
        wait_for("a restore with only these keys", is_readable, PATIENCE_S)


class TestFiles(EncryptedTest):

    def test_each_recipient_reads_them_also_with_age_and_flotilla_reads_what_age_made(self):
        self.filled(f"{self.to}, {self.other}").stop()
        self.assertEqual([path for path in self.place.root.rglob("*") if path.is_file() and ROW.encode() in path.read_bytes()], [])
        self.assertEqual(self.listing()[0]["gaps"], [])
        self.assertEqual(self.archived("app", "--identity", self.other_key), [ROW, "two"])
        plain = {file: age("-d", "-i", self.key, data=file.read_bytes()) for file in self.files()}
        for file, data in plain.items():
            file.write_bytes(data)
        self.assertEqual(self.archived("app"), [ROW, "two"])
        for file, data in plain.items():
            file.write_bytes(age("-r", self.other, "-r", self.to, data=data))
        self.assertEqual(self.archived("app", "--identity", self.key), [ROW, "two"])
        self.read_archive("history", "--verify", "--identity", self.key)
        self.assertIn("a key is needed", self.fetch("app", code=1).said)

    def test_age_agrees_at_the_ends_of_chunks(self):
        def ours(*words, data):
            (self.base / "in").write_bytes(data)
            done = subprocess.run([harness.BUILD / "tests/cluster/age_file", *words, self.base / "in", self.base / "out"])
            return (self.base / "out").read_bytes() if done.returncode == 0 else None
        for size in 0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 2 * CHUNK, 2 * CHUNK + 16:
            data = (bytes(range(251)) * size)[:size]
            self.assertTrue(age("-d", "-i", self.key, data=ours("-r", self.to, data=data)) == data, size)
            sealed = age("-r", self.to, data=data)
            self.assertTrue(ours("-i", self.key, data=sealed) == data, size)
            for spoilt in sealed[:-1], sealed + b"x", sealed[:len(sealed) - (size - 1) % CHUNK - 17]:
                self.assertIsNone(ours("-i", self.key, data=spoilt), size)

    def test_a_wrong_key_is_no_damage_and_damage_is_no_wrong_key(self):
        self.filled(self.to).stop()
        for words, reason in ((), "a key is needed"), (("--identity", self.other_key), "wrong key"):
            for said in self.fetch("app", *words, code=1).said, self.read_archive("history", "--verify", *words, code=1).said:
                self.assertRegex(said, f"{reason}: .* to {self.to}")
                self.assertNotIn("damaged", said)
        last = self.place.files("app.db", 0)[-1]
        whole = last.read_bytes()
        for at in whole.index(b"flotilla") + 150, whole.index(b"X25519") + 20, whole.index(b"\n--- ") + 9, len(whole) - 1:
            last.write_bytes(whole[:at] + (b"A" if whole[at] != ord("A") else b"B") + whole[at + 1:])
            self.assertIn("is damaged", self.fetch("app", "--identity", self.key, code=1).said)
        last.write_bytes(age("-r", self.other, data=age("-d", "-i", self.key, data=whole)))
        self.assertIn("wrong key", self.fetch("app", "--identity", self.key, code=1).said)

    def test_keys_are_taken_as_people_save_them_and_never_shown(self):
        self.filled(self.to).stop()
        text, saved = self.other_key.read_text() + "\n" + self.key.read_text(), self.base / "saved"
        for encoding in "utf-8-sig", "utf-16":
            saved.write_bytes(text.replace("\n", " \r\n").encode(encoding))
            self.fetch("app", "--identity", saved)
        self.fetch("app", "--identity", self.other_key, "--identity", self.key)
        secret = text.split()[-1]
        for content, reason in (self.to, "no private key"), (secret[:-1], "typo"):
            saved.write_text(content)
            self.assertIn(reason, self.fetch("app", "--identity", saved, code=2).said)
        self.assertNotIn(secret[20:], self.fetch("app", "--identity", secret, code=2).said)


class TestChoice(EncryptedTest):

    def test_a_new_archive_needs_one_and_a_private_key_is_none(self):
        site, secret = self.site(archives=False, archive_recipients=UNCHOSEN), self.key.read_text().split()[-1]
        self.assertIn("archive_recipients", site.run("config", "set", "archive", self.place.url, code=2).said)
        self.assertEqual(site[1].http(f"/_raft/config?name=archive&value={self.place.url}", "POST")[0], 400)
        self.assertIn("typo", site.run("config", "set", "archive_recipients", self.to[:-2] + "qq", code=2).said)
        for said in (site.run("config", "set", "archive_recipients", self.key.read_text(), code=2).said,
                     str(site[1].http(f"/_raft/config?name=archive_recipients&value={self.to},{secret}", "POST")),
                     flotilla("init", "--dir", self.base / "new", cwd=self.base, code=2,
                              env={"FLOTILLA_ARCHIVE_RECIPIENTS": secret}).said):
            self.assertIn("private key", said)
            self.assertNotIn(secret[20:], said + site.logs())
        site.run("config", "set", "archive_recipients", self.to)
        site.run("config", "set", "archive", self.place.url)
        site.run("config", "unset", "archive_recipients", code=2)

    def test_own_settings_without_one_continue_only_an_archive_in_clear(self):
        def restart(recipients):
            site.env["FLOTILLA_ARCHIVE_RECIPIENTS"] = recipients
            site.restart(site[1])
        site = self.site(archive_recipients=UNCHOSEN)
        self.assertIn("archive_recipients", flotilla("init", "--dir", self.base / "new", cwd=self.base, env=site.env, code=2).said)
        site.make("app", "one")
        wait_for("the refusal", lambda: "it is new" in (site.archive()["error"] or ""), PATIENCE_S)
        self.assertEqual(self.files(), [])
        for recipients in "none", UNCHOSEN, self.to:
            restart(recipients)
            site.wait_sent()
        restart(UNCHOSEN)
        wait_for("the refusal", lambda: "it is encrypted" in (site.archive()["error"] or ""), PATIENCE_S)

    def test_a_voter_without_the_others_recipient_says_so(self):
        site = self.site(2, archive_recipients=self.to)
        site.make("app", "one")
        site.wait_sent()
        site.env["FLOTILLA_ARCHIVE_RECIPIENTS"] = UNCHOSEN
        site.restart(site[2])
        site.make_lead(site[1])
        wait_for("the notice", lambda: "it is encrypted" in causes(site[2])["archive_unwritable"], PATIENCE_S)

    def test_after_a_change_the_new_key_alone_gives_the_last_state_and_all_keys_give_the_past(self):
        site = self.filled("none")
        first = site.backup("app")[0]
        site.run("config", "set", "archive_recipients", self.to)
        wait_for("an encrypted copy", lambda: self.fetch("app", code=None).returncode == 1, PATIENCE_S)
        site.add("app", "three")
        self.wait_readable([ROW, "two", "three"], self.key)
        site.run("config", "set", "archive_recipients", self.other)
        self.wait_readable([ROW, "two", "three"], self.other_key)
        site.add("app", "four")
        self.wait_readable([ROW, "two", "three", "four"], self.other_key)
        self.assertEqual(self.archived("app", "--at", first, "--identity", self.key), [ROW, "two"])
        self.read_archive("history", "--verify", "--identity", self.key, "--identity", self.other_key)
        self.assertEqual((site.archive()["notes"], site.archive()["losses"]), ([], 0))


class TestRecovery(test_recover_archive.SurvivorTest):
    place_type = EncryptedDirectory
    test_what_only_the_archive_has_is_named_until_it_is_restored = (
        test_recover_archive.TestSurvivor.test_what_only_the_archive_has_is_named_until_its_command_has_restored_it)


class Bucket:
    """It takes only the keys that the command prints, each until the time that is its token."""

    def __init__(self, base):
        self.s3, self.late = s3mock.Server(), []
        self.url, self.env = self.s3.url(), {"no_proxy": "127.0.0.1"}
        self.s3.hook = self.check
        self.script = base / "print keys"
        self.script.write_text(f"""end=$(($(date +%s) + 4))
            printf '{{"Version": 1, "AccessKeyId": "{s3mock.KEY}", "SecretAccessKey": "{s3mock.SECRET}",
                     "SessionToken": "%s", "Expiration": "%s"}}' $end $(date -u -Iseconds -d @$end)""")
        self.tokens = set()

    def check(self, request):
        self.tokens.add(token := request.headers["x-amz-security-token"])
        if int(token) + 2 * harness.SLOWNESS < time.time():
            self.late.append(request)
            return s3mock.error(400, "ExpiredToken")
        return None


class TestCommand(BackupTest):
    place_type = Bucket

    def setUp(self):
        super().setUp()
        self.addCleanup(self.place.s3.close)
        self.file = self.base / "flotillad.conf"
        self.file.write_text(f"archive_keys_command = {json.dumps(f'sh {str(self.place.script)!r}')};\n")
        self.file.chmod(0o600)
        self.cluster = self.site(config=str(self.file))

    def read(self, *words, code=0):
        return flotilla(*words, "--from", self.place.url, "--dir", self.cluster[1].dir, cwd=self.base, code=code,
                        env={**self.place.env, "FLOTILLA_CONFIG": str(self.file)})

    def test_the_archiver_and_a_long_restore_renew_its_keys(self):
        site, place = self.cluster, self.place
        site.make("app", "one")
        wait_for("a renewal", lambda: len(place.tokens) > 1, PATIENCE_S)
        site.wait_sent()
        self.assertNotRegex(site.logs(), f"archive_failing|{re.escape(s3mock.SECRET)}")
        site.env["FLOTILLA_ARCHIVE_INTERVAL"] = "1h"  # the requests below are the command's
        site.restart(site[1])
        site.wait_sent()
        place.tokens, place.s3.delay_s = set(), 0.2
        self.read("restore", "app", "--to", "out.db")
        self.assertEqual((words_in(self.base / "out.db"), place.late), (["one"], []))
        self.assertGreater(len(place.tokens), 1)

    def test_its_faults_are_named_without_its_output(self):
        for script, reason in (("echo hidden; echo hidden >&2; exit 7", "exit code 7"), ("yes hidden", "more than 64 KiB"),
                               ("echo hidden", "only JSON"), (self.place.script.read_text().replace("+ 4", "- 4"), "expired")):
            self.place.script.write_text(script)
            said = self.read("history", code=2).said
            self.assertIn(reason, said)
            self.assertNotIn("hidden", said)
        self.place.script.write_text("echo hidden >&2; exit 7")
        wait_for("the archive's error", lambda: "exit code 7" in (self.cluster.archive()["error"] or ""), PATIENCE_S)
        self.assertNotIn("hidden", self.cluster.logs())

    def test_only_a_trusted_file_names_it(self):
        self.assertIn("is local", self.cluster.run("config", "set", "archive_keys_command", "true", code=2).said)
        for flags, env in (["--archive-keys-command=true"], {}), ([], {"FLOTILLA_ARCHIVE_KEYS_COMMAND": "true"}):
            done = subprocess.run([*self.cluster[1].argv, "--check", *flags], env=env, text=True, capture_output=True)
            self.assertIn("only this node's flotillad.conf", done.stderr)
        self.file.chmod(0o666)
        self.assertIn("no other user can change", self.read("history", code=2).said)


if __name__ == "__main__":
    harness.main()
