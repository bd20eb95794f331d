#!/usr/bin/python3
"""`flotilla purge` erases what was deleted from all nodes and the archive, and nothing else.

A secret is random bytes, which LZ4 leaves as they are. It is written over zeros, so an XOR difference has it too.
"""
import dataclasses
import itertools
import os
import shutil
import subprocess
import threading
import types

import backups
import harness
import s3mock
import test_recover_archive
from backups import LARGE, PATIENCE_S, ask, ask_at
from harness import wait_for


class PurgeTest(backups.BackupTest):
    def hide(self, site, database, n_bytes=0):
        """Inserts a secret and deletes it. Returns it, and the txid at which it was there."""
        secret = os.urandom(64)
        site.sql(database, f"INSERT INTO t VALUES ('secret', CAST(x'{secret.hex()}' || randomblob({n_bytes}) AS BLOB))")
        txid = site.backup(database)[0]
        if site.env.get("FLOTILLA_ARCHIVE"):
            site.wait_sent()
        site.sql(database, "PRAGMA secure_delete = OFF; DELETE FROM t WHERE word = 'secret'")
        return secret, txid

    def holders(self, site, *secrets):
        def holds(path):
            try:
                return path.is_file() and any(map(path.read_bytes().__contains__, pieces))
            except FileNotFoundError:
                return False
        pieces = [secret[at:at + 16] for secret in secrets for at in range(0, 64, 16)]
        return sorted(str(path) for top in (site.base, self.base) for path in top.rglob("*") if holds(path))

    def purge(self, site, *words, code=0):
        return site.run("purge", *words, "--yes", code=code).said

    def assert_no_alarm(self, site):
        site.run("status")
        for event in "history_shortened", "history_missing", "archive_lost_files", "archive_begins_anew", "archive_failing":
            self.assertFalse([node.id for node in site if event in node.log()], event)


class TestPurge(PurgeTest):
    def test_only_the_past_goes_while_writes_go_on(self):
        site = self.site(3)
        other = site.make("other", "first")
        site.make("app", "earlier life")
        secrets = [self.hide(site, "app")[0]]
        site.drop("app")
        site.make("app", "kept")
        secret, txid = self.hide(site, "app")
        secrets.append(self.hide(site, "app", LARGE)[0])
        for node in site:
            self.assertEqual(ask(node, "app", f"/backup?at={txid}")[0], 200)
        for place in "raft/", "databases/", "moments/", "ltx/":
            self.assertIn(place, " ".join(self.holders(site, secret)))

        done = threading.Event()
        def write():
            for i in itertools.takewhile(lambda _: not done.wait(0.02), itertools.count()):
                site.sql(("app", "other")[i % 2], f"INSERT OR IGNORE INTO t VALUES ('w{i}', 0)")
        writer = threading.Thread(target=write)
        writer.start()
        try:
            self.purge(site, "app")
            self.assertEqual(self.holders(site, secret, *secrets), [])
        finally:
            done.set()
            writer.join()

        last = site.add("app", "last")
        for node in site:
            self.assertIn("purge", str(ask_at(node, "app", txid)))
            self.assertEqual(site.words_at("app", last, node), site.words("app"))
            self.assertEqual(site.words_at("other", other, node), ["first"])
        self.assertIn("purge", site.run("changes", "app", "--from", txid - 1, code=1).said)
        site.wait_sent()
        self.assertEqual(self.archived("app"), site.words("app"))
        self.assertEqual(self.archived("other", "--at", other), ["first"])
        self.read_archive("history", "--verify")
        site.kill_all()
        site.start(*site)
        site.wait_sent()
        self.assert_no_alarm(site)

    def test_a_wal_that_keeps_its_blocks_keeps_no_rows(self):
        site = self.site(1)
        site.make("app", "kept")
        secret, done = os.urandom(64), threading.Event()

        def write():
            while not done.is_set():
                site.sql("app", "UPDATE t SET padding = randomblob(8) WHERE word = 'kept'")
        writer = threading.Thread(target=write)
        writer.start()
        try:
            site.sql("app", "INSERT INTO t VALUES ('long', zeroblob(24000000));"
                            f"INSERT INTO t VALUES ('secret', CAST(zeroblob(9000) || x'{secret.hex()}' AS BLOB))")
            wait_for("a new WAL", lambda: harness.own_database(site.leader(), "app")["wal_frames"] < 1000)
            site.sql("app", "PRAGMA secure_delete = OFF; DELETE FROM t WHERE word != 'kept'")
            self.assertIn("app.db-wal", " ".join(self.holders(site, secret)))
            self.purge(site, "app")
            self.assertEqual(self.holders(site, secret), [])
        finally:
            done.set()
            writer.join()

    def test_a_node_that_returns_purges_and_brings_nothing_back(self):
        site = self.site(3)
        secrets = []
        for database in "app", "gone":
            site.make(database, "kept")
            secrets.append(self.hide(site, database)[0])
        site.wait_converged("gone")
        away = site.followers()[0]
        away.kill()
        site.drop("gone")
        for database in "app", "gone":
            self.assertIn(f"node {away.id}: has not answered", self.purge(site, database, "--timeout", 1, code=4))
        wait_for("the others to purge", lambda: all(str(away.dir) in path for path in self.holders(site, *secrets)), PATIENCE_S)
        self.assertTrue(self.holders(site, *secrets))
        site.start(away)
        wait_for("it to purge", lambda: not self.holders(site, *secrets), PATIENCE_S)
        self.purge(site, "gone")
        self.assertEqual(self.holders(site, *secrets), [])
        self.assertEqual(site.words_at("app", site.add("app", "last"), away), ["kept", "last"])
        self.assertEqual([d["database"] for d in self.listing()], ["app"])
        self.read_archive("history", "--verify")
        self.assert_no_alarm(site)

    def test_it_names_what_it_cannot_erase(self):
        site = self.site(archives=False, history="0")
        site.make("app", "kept")
        secret, _ = self.hide(site, "app")
        self.assertIn("--yes", site.run("purge", "app", code=1).said)
        self.assertIn("no database", self.purge(site, "typo", code=1))
        with site[1].client("app") as reader:
            reader.sql("BEGIN")
            reader.sql("SELECT * FROM t")
            self.assertIn("read transaction", self.purge(site, "app", "--timeout", 1, code=4))
        kept = site[1].dir / "app.db.kept-20260101T000000Z"
        kept.write_bytes(b"rows")
        (site[1].dir / "raft.left").mkdir()
        said = self.purge(site, "app", code=1)
        self.assertIn(kept.name, said)
        self.assertIn("raft.left", said)
        kept.unlink()
        shutil.rmtree(site[1].dir / "raft.left")
        self.purge(site, "app")
        self.assertEqual(self.holders(site, secret), [])

    def test_a_full_text_index_forgets_deleted_words(self):
        site = self.site(archives=False)
        site.create("app")
        word = os.urandom(32).hex()
        for sql in "CREATE VIRTUAL TABLE f USING fts5(x)", f"INSERT INTO f VALUES ('{word}'), ('kept')", "DELETE FROM f WHERE rowid = 1":
            site.sql("app", sql)
        self.purge(site, "app")
        self.assertEqual(self.holders(site, word.encode()), [])
        self.assertEqual(backups.words_of(site.sql("app", "SELECT x FROM f('kept')")), ["kept"])

    def test_it_names_a_former_name_and_no_database_that_only_looks_set_aside(self):
        site = self.site(archives=False)
        site.make("old", "kept")
        secret = self.hide(site, "old")[0]
        subprocess.run([harness.CLI, "run", "--", "mv", "old.db", "app.db"], cwd=site[1].dir, check=True, timeout=60,
                       env=harness.child_environment())
        site.create("app.db.kept-1")
        self.assertIn("renamed or copied from ./old.db", self.purge(site, "app", code=1))
        self.purge(site, "old")
        self.purge(site, "app")
        self.assertEqual(self.holders(site, secret), [])

    def test_an_r_tree_forgets_deleted_cells(self):
        site = self.site(archives=False)
        site.create("app")
        cell = b"A" + os.urandom(7) + (52520008).to_bytes(4) * 2
        for sql in ("CREATE VIRTUAL TABLE r USING rtree_i32(id, x0, x1, +note)",
                    "INSERT INTO r VALUES (1, 1, 2, 'kept'), (2, 3, 4, 'too')",
                    f"INSERT INTO r VALUES ({int.from_bytes(cell[:8])}, 52520008, 52520008, '')", "DELETE FROM r WHERE id > 2"):
            site.sql("app", sql)
        self.assertTrue(self.holders(site, cell * 4))
        self.purge(site, "app")
        self.assertEqual(self.holders(site, cell * 4), [])
        with site[1].client("app") as c:
            self.assertEqual(c.one("SELECT rtreecheck('r') || sum(x1) FROM r WHERE x1 > 1"), "ok6")

    def test_a_drop_during_a_purge_leaves_the_present_to_restore(self):
        site = self.site()
        site.make("app", "kept")
        site.add("app", "big", 30_000_000)
        purge = threading.Thread(target=self.purge, args=(site, "app"))
        purge.start()
        self.addCleanup(purge.join)
        wait_for("the order", lambda: site[1].http("/_raft/purge?db=app")[1]["order"] != "0", PATIENCE_S)
        at = backups.true_time()
        wait_for("the drop", lambda: site.run("drop", "app", "--yes", code=None).returncode == 0, PATIENCE_S)
        purge.join()
        site.run("restore", "app", "--at", at, "--yes")
        self.assertEqual(site.words("app"), ["kept", "big"])


class TestAfterRecovery(PurgeTest, test_recover_archive.SurvivorTest):
    def test_a_database_that_only_the_lost_log_had_is_erased_or_named(self):
        site, secrets = self.filled(), []
        def miss():
            site.drop("app")
            site.make("app", "anew")
            secrets.append(self.hide(site, "app")[0])
        self.fall_behind(site, miss)
        self.recover(site, self.show(site)[1])
        site.start(site[1])
        site.wait_sent()
        for old_log in site[1].dir.glob("raft.*"):
            shutil.rmtree(old_log)
        self.assertIn("keeps the folder app.db~2", self.purge(site, "app", code=1))
        self.assertTrue(self.holders(site, *secrets))


class TestBucket(PurgeTest):
    def place_type(self, _):
        self.s3 = self.enterContext(s3mock.Server())
        return types.SimpleNamespace(url=self.s3.url(), env=self.s3.env)

    def test_a_bucket_with_versions_is_not_confirmed(self):
        site = self.site(history="0")
        site.make("app", "kept")
        self.assertIn("keeps no history", str(ask_at(site[1], "app", self.hide(site, "app")[1])))
        self.purge(site, "app")
        self.assertEqual(self.archived("app"), ["kept"])
        s3 = self.s3
        self.assertEqual(len([key for key in s3.objects if key.endswith(".ltx")]), 1)
        s3.hook = lambda r: dataclasses.replace(answer := s3.answer(r), headers={**answer.headers, "x-amz-version-id": "1"})
        self.assertIn("versions", self.purge(site, "app", code=1))


if __name__ == "__main__":
    harness.main()
