#!/usr/bin/python3
"""`flotilla follow` keeps a copy that has whole transactions and nothing erased, and never destroys a file."""
import contextlib
import json
import os
import pathlib
import random
import re
import shutil
import signal
import sqlite3
import subprocess
import threading
import time

import harness
import suite
import test_tokens
from harness import SLOWNESS, wait_for


class Follower:
    """With nothing but a token and the authority's certificate."""

    def __init__(self, test, token, path, database, nodes):
        self.path, self.errors, self.lines = path, test.folder / f"errors{len(test.followers)}", []
        env = {"FLOTILLA_TOKEN": token, "FLOTILLA_CACERT": str(test.folder / "ca.pem"),
               "FLOTILLA_NODES": ",".join(f"127.0.0.1:{test.cluster[n].http_port}" for n in nodes)}
        with open(self.errors, "w") as errors:
            self.process = subprocess.Popen([harness.CLI, "follow", database, path, "-o", "json"], cwd=test.folder,
                                            env=harness.child_environment(env), stdout=subprocess.PIPE, stderr=errors)
        self.reader = threading.Thread(target=lambda: [self.lines.append(json.loads(x)) for x in self.process.stdout])
        self.reader.start()

    def current_at(self):
        note = pathlib.Path(f"{self.path}-follow")
        return note.stat().st_mtime if note.exists() else 0

    def wait_current(self):
        """Until it claims to have all that is committed now."""
        now = time.time()
        wait_for("a proof", lambda: self.process.poll() is not None or self.current_at() >= now, 40)
        assert self.process.poll() is None, self.errors.read_text()
        return self

    def end(self, sig=None):
        if sig is not None:
            self.process.send_signal(sig)
        code = self.process.wait(60 * SLOWNESS)
        self.reader.join()
        self.process.stdout.close()
        return code, self.errors.read_text()


class FollowTest(test_tokens.TokenTest):
    def setUp(self):
        super().setUp()
        self.followers, self.folder = [], self.cluster.base / f"copies-{self.database}"
        self.folder.mkdir()
        self.path = self.folder / "copy.db"
        authority = (self.cluster.dir / "authority.pem").read_text()
        (self.folder / "ca.pem").write_text(re.search("-+BEGIN CERT.*?END CERTIFICATE-+\n", authority, re.S)[0])

    def tearDown(self):
        for follower in self.followers:
            follower.end(signal.SIGKILL)
        super().tearDown()

    def read_token(self):
        token = self.token("read", self.database, name=self.database[:30])
        for node in self.cluster.running():
            wait_for("the token", lambda node=node: self.ask(token, f"/_db/{self.database}/history", node=node.id)[0] == 200, 30)
        return token

    def follow(self, token, path=None, database=None, nodes=None):
        nodes = nodes or range(1, self.nodes + 1)
        self.followers.append(Follower(self, token, path or self.path, database or self.database, nodes))
        return self.followers[-1]

    def begin(self):
        c = self.client(1)
        c.sql("CREATE TABLE t(x)")
        c.sql("INSERT INTO t VALUES (1)")
        return c, self.read_token()

    def reader(self):
        return contextlib.closing(sqlite3.connect(f"file:{self.path}?mode=ro", uri=True, isolation_level=None))

    def rows(self, sql="SELECT x FROM t"):
        with self.reader() as c:
            return [row[0] for row in c.execute(sql)]

    def assert_stops(self, follower, why, code=1):
        result = follower.end()
        self.assertEqual(result[0], code, result)
        self.assertRegex(result[1], why)

    def assert_equals_backup(self, token):
        """A backup is wiped by a survey of the whole database. Its first 20 bytes name another journal mode."""
        with self.connect(1) as c:
            c.request("GET", f"/_db/{self.database}/backup", None, {"Authorization": f"Bearer {token}", "X-Forwarded-For": "192.0.2.1"})
            backup = c.getresponse().read()
        with self.reader() as c:
            self.assertEqual(c.execute("PRAGMA integrity_check").fetchall(), [("ok",)])
            copy = c.serialize()
        self.assertEqual(len(copy), len(backup))
        self.assertEqual([at for at in range(20, len(copy), 512) if copy[at:at + 512] != backup[at:at + 512]][:9], [])


class TestPages(FollowTest):
    nodes = 1

    def run_random(self, vacuum):
        rng, seed = random.Random(suite.SEED), self.folder / "seed.db"
        with contextlib.closing(sqlite3.connect(seed)) as c:
            c.executescript(f"""PRAGMA page_size = 512; PRAGMA auto_vacuum = {vacuum}; PRAGMA secure_delete = OFF;
                CREATE TABLE t(id INTEGER PRIMARY KEY, x); CREATE TABLE w(x PRIMARY KEY) WITHOUT ROWID;
                WITH n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < 3000)
                INSERT INTO t SELECT 10 * i, iif(i % 2, 'kept', 'ERASED') || hex(zeroblob(i % 7 * i % 400)) FROM n;
                DELETE FROM t WHERE x LIKE 'ERASED%'""")
        self.cli("import", seed, self.database)
        self.assertIn(b"ERASED", seed.read_bytes())
        token, c = self.read_token(), self.client(1)
        c.sql("PRAGMA secure_delete = OFF")
        follower = self.follow(token).wait_current()
        with self.reader() as old:  # so the WAL keeps all that was sent
            old.execute("BEGIN")
            old.execute("SELECT count(*) FROM t")
            for step in range(60):
                a, n = rng.randrange(30000), rng.choice((10, 300, 5000))
                for sql in rng.choice((
                        [f"DELETE FROM t WHERE id BETWEEN {a} AND {a + n}"],
                        [f"INSERT OR REPLACE INTO t SELECT id + 3, x FROM t WHERE id BETWEEN {a} AND {a + n}"],
                        [f"UPDATE t SET x = printf('%.{n}c', 'u') WHERE id BETWEEN {a} AND {a + 200}"],
                        [f"INSERT OR IGNORE INTO w SELECT id || x FROM t WHERE id BETWEEN {a} AND {a + n}"],
                        ["DROP INDEX IF EXISTS i", "CREATE INDEX i ON t(x)"], ["DROP INDEX IF EXISTS i"], ["DELETE FROM w"],
                        ["VACUUM"] if step > 40 else ["PRAGMA incremental_vacuum(40)"])):
                    c.sql(sql)
                if step % 3 == 2:
                    c.sql(f"PRAGMA user_version = {step}")
                    wait_for("the step", lambda step=step: self.rows("PRAGMA user_version") == [step], 30)
                    self.assert_equals_backup(token)
            self.assertEqual(old.execute("SELECT count(*) FROM t").fetchall(), [(1500,)])
            sent = pathlib.Path(f"{self.path}-wal").read_bytes()
        self.assertEqual(follower.end(signal.SIGTERM), (0, ""))
        self.assertNotIn(b"ERASED", sent + self.path.read_bytes())

    def test_the_copy_is_the_wiped_database_after_any_change(self):
        self.run_random("NONE")

    def test_the_same_holds_with_auto_vacuum(self):
        self.run_random("INCREMENTAL")

    def test_a_restart_fetches_only_what_differs_also_with_a_new_token(self):
        c, token = self.begin()
        c.sql("WITH n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < 500) INSERT INTO t SELECT randomblob(3000) FROM n")
        follower = self.follow(token).wait_current()
        wal = pathlib.Path(f"{self.path}-wal")
        wait_for("a checkpoint", lambda: wal.stat().st_size == 0)
        follower.end(signal.SIGKILL)
        c.sql("UPDATE t SET x = 2 WHERE rowid = 1")
        with self.reader() as old:
            old.execute("BEGIN")
            old.execute("SELECT count(*) FROM t")
            self.follow(self.read_token()).wait_current()
            self.assertLess(wal.stat().st_size, 5 * 4096)
        self.assert_equals_backup(token)

    def test_a_restore_arrives_and_a_drop_leaves_the_copy(self):
        c, token = self.begin()
        self.cli("backup", self.database, self.folder / "backup.db")
        c.sql("INSERT INTO t VALUES (2)")
        follower = self.follow(token).wait_current()
        self.cli("restore", self.folder / "backup.db", self.database, "--yes")
        follower.wait_current()
        self.assertEqual(self.rows(), [1])
        c.sql("INSERT INTO t VALUES (3)")
        c.close()
        self.cli("drop", self.database, "--yes")
        self.assert_stops(follower, "(?s)dropped.*stays as it is")
        self.assert_stops(self.follow(token), "no such database any more")
        c = self.client(1)
        for i in range(9):
            c.sql(f"CREATE TABLE other{i}(x)")
        self.assert_stops(self.follow(token), "a copy of another")
        self.assertEqual(self.rows(), [1, 3])

    def test_a_revoked_token_ends_it(self):
        _, token = self.begin()
        follower = self.follow(token).wait_current()
        self.cli("token", "revoke", self.database[:30])
        self.assert_stops(follower, "revoked")

    def test_other_files_are_never_overwritten(self):
        _, token = self.begin()
        with contextlib.closing(sqlite3.connect(self.path)) as own:
            own.execute("CREATE TABLE own(x)")
        before = self.path.read_bytes(), sorted(self.folder.glob("copy*"))
        self.assert_stops(self.follow(token), "is not a follower's")
        self.assertEqual((self.path.read_bytes(), sorted(self.folder.glob("copy*"))), before)
        self.assert_stops(self.follow(token, self.cluster[1].dir / "new.db"), "inside a node's directory")
        admin = self.token("admin")
        self.assert_stops(self.follow(admin, self.folder / "new.db", "missing"), "no such database")
        self.assertEqual(list(self.folder.glob("new*")), [])

        self.path.unlink()
        follower = self.follow(token).wait_current()
        self.assertEqual({f.stat().st_mode & 0o777 for f in self.folder.glob("copy*") if "follow" not in f.name}, {0o600})
        self.assert_stops(self.follow(token), "another follower")
        with contextlib.closing(sqlite3.connect(self.path, timeout=0, isolation_level=None)) as own:
            self.assertRaisesRegex(sqlite3.OperationalError, "locked", own.execute, "INSERT INTO t VALUES ('own')")
            follower.end(signal.SIGTERM)
            self.client(1, "another").sql("CREATE TABLE t(x)")
            self.assert_stops(self.follow(admin, database="another"), "a copy of another")
            own.execute("INSERT INTO t VALUES ('own')")
        self.assert_stops(self.follow(token), "no longer matches its checksum")
        self.assertEqual(self.rows(), [1, "own"])
        self.path.write_bytes(before[0])
        self.assert_stops(self.follow(token), "no longer matches its checksum")
        self.assertEqual(self.path.read_bytes(), before[0])
        self.path.unlink()
        self.follow(token).wait_current()
        self.assertEqual(self.rows(), [1])

    def test_a_change_under_a_running_follower_is_noticed(self):
        follower = self.follow(self.begin()[1]).wait_current()
        wait_for("a checkpoint", lambda: os.path.getsize(f"{self.path}-wal") == 0)
        with open(self.path, "r+b") as f:
            f.seek(5000)
            f.write(b"rot")
        self.assert_stops(follower, "no longer matches its checksum")

    def test_a_power_loss_is_repaired(self):
        """The WAL loses its end, and the position file is from another boot."""
        c, token = self.begin()
        follower, wal = self.follow(token).wait_current(), pathlib.Path(f"{self.path}-wal")
        with self.reader() as old:
            old.execute("BEGIN")
            old.execute("SELECT count(*) FROM t")
            for x in range(2, 6):
                c.sql("INSERT INTO t VALUES (?)", x)
                wait_for("the row", lambda x=x: x in self.rows())
            follower.end(signal.SIGKILL)
        os.truncate(wal, wal.stat().st_size // 3)
        os.remove(f"{self.path}-shm")
        with open(f"{self.path}-pos", "r+b") as f:
            f.seek(8)
            f.write(b"another boot")
        self.follow(token).wait_current()
        self.assert_equals_backup(token)

    def test_a_cluster_that_has_lost_commits_does_not_take_them_from_the_copy(self):
        (c, token), node = self.begin(), self.cluster[1]
        c.close()
        node.kill()
        subprocess.run(["cp", "-a", node.dir, self.folder / "snapshot"], check=True)
        node.start()
        c = self.client(1)
        c.sql("INSERT INTO t VALUES (2)")
        c.close()
        follower = self.follow(token).wait_current()
        node.kill()
        shutil.rmtree(node.dir)
        os.rename(self.folder / "snapshot", node.dir)
        node.start()
        self.assert_stops(follower, "the cluster has lost")
        c = self.client(1)
        for x in 3, 4:  # it reaches the copy's txid, and passes it
            c.sql("INSERT INTO t VALUES (?)", x)
            self.assert_stops(self.follow(token), "the cluster has lost")
        self.assertEqual(self.rows(), [1, 2])

    def test_what_was_written_to_the_copy_around_a_power_loss_is_kept(self):
        token = self.begin()[1]
        self.follow(token).wait_current().end(signal.SIGKILL)
        with open(f"{self.path}-pos", "r+b") as f:
            f.seek(8)
            f.write(b"another boot")
        with contextlib.closing(sqlite3.connect(self.path, isolation_level=None)) as own:
            own.execute("INSERT INTO t VALUES ('only here')")
        self.follow(token).wait_current()
        self.assertEqual(self.rows(), [1])
        self.assertTrue(any(b"only here" in kept.read_bytes() for kept in self.folder.glob("copy.db.kept-*")))

    def test_a_stalled_follower_holds_up_nothing(self):
        c, token = self.begin()
        follower = self.follow(token).wait_current()
        follower.process.send_signal(signal.SIGSTOP)
        for _ in range(4):
            c.sql("INSERT INTO t VALUES (randomblob(4000000))")
        follower.process.send_signal(signal.SIGCONT)
        follower.wait_current()
        self.assert_equals_backup(token)

    def test_the_route_refuses_what_describes_no_copy(self):
        _, token = self.begin()
        self.assertEqual(self.ask(token, f"/_db/{self.database}/follow", "POST")[0], 400)
        self.assertEqual(self.ask(token, "/_db/other/follow", "POST")[0], 403)


class TestFaults(FollowTest):
    @suite.extra
    def test_a_follower_leaves_a_node_whose_worker_hangs(self):
        c, token = self.begin()
        follower = self.follow(token).wait_current()
        found = subprocess.check_output(["pgrep", "-P", ",".join(str(node.pid()) for node in self.cluster), "-f", "changes"])
        for pid in found.split():
            os.kill(int(pid), signal.SIGSTOP)
        c.sql("INSERT INTO t VALUES (2)")
        follower.wait_current()
        self.assertEqual(self.rows(), [1, 2])

    def test_readers_see_whole_transactions_while_followers_and_nodes_die(self):
        c, token = self.begin()
        c.sql("WITH n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < 300) INSERT INTO t SELECT 1 FROM n")
        c.sql("ALTER TABLE t ADD COLUMN filler")
        self.cluster.make_follow(self.cluster[2])
        follower, rng = self.follow(token).wait_current(), random.Random(suite.SEED)

        def write_and_read(until):
            while not until():
                c.sql("UPDATE t SET x = x + 1, filler = randomblob(2000)")
                self.assertEqual(len(self.rows("SELECT DISTINCT x FROM t")), 1)

        for _ in range(5):
            follower.end(signal.SIGKILL)
            follower, goal = self.follow(token, nodes=(2, 3)), c.one("SELECT x FROM t") + rng.randrange(1, 9)
            write_and_read(lambda goal=goal, f=follower: f.process.poll() is not None or self.rows()[0] >= goal)
        self.cluster[2].kill()
        c.sql("UPDATE t SET x = 0")
        follower.wait_current()
        self.assert_equals_backup(token)

    def test_a_node_without_a_majority_proves_nothing(self):
        self.cluster.make_lead(self.cluster[1])
        c, token = self.begin()
        follower = self.follow(token, nodes=(1,)).wait_current()
        for node in 2, 3:
            self.cluster[node].kill()
        cut_at = time.time()
        wait_for("a complaint", lambda: "majority" in follower.errors.read_text(), 30)
        self.assertLess(follower.current_at(), cut_at)
        self.assertGreater(follower.lines[-1]["lag_ms"], 2000)
        self.cluster[2].start()
        follower.wait_current()


if __name__ == "__main__":
    suite.main()
