#!/usr/bin/python3
"""The archive: a directory, and a bucket of s3rver; read back by `flotilla restore --from`, and by
Litestream's own reader. Both come from npm: FLOTILLA_ARCHIVE_MODULES names their node_modules."""
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import time
import unittest

import harness
import load
import suite
from harness import SLOWNESS, wait_for
from ports import free_base_port
from test_rewind import backup, now

MODULES = pathlib.Path(os.environ.get("FLOTILLA_ARCHIVE_MODULES", "/nonexistent"))
KEY = "S3RVER"  # the only one that s3rver knows
SECRET = "not-to-be-seen-anywhere"
LOST_S = 5  # at most, when all nodes are


# ---- Fixture ------------------------------------------------------------------


class Directory:
    def __init__(self, base):
        self.root = base / "disk" / "archive"
        self.root.parent.mkdir()
        self.url = f"file://{self.root}"
        self.env = {}

    def line_url(self, line):
        return f"{self.url}/{line}"

    def files(self, line, level):
        return sorted((self.root / line / "ltx" / str(level)).glob("*.ltx"))

    def stop(self):
        self.root.parent.rename(self.root.parent.with_name("unmounted"))

    def start(self):
        self.root.parent.with_name("unmounted").rename(self.root.parent)


class Bucket:
    def __init__(self, base):
        if not (MODULES / "s3rver").is_dir():
            raise unittest.SkipTest("s3rver is not installed; see ./check")
        self.root = base / "s3"
        self.port = free_base_port(1)
        self.query = f"?endpoint=http://127.0.0.1:{self.port}&force-path-style=true&region=us-east-1"
        self.url = f"s3://backups/of/us{self.query}"
        self.env = {"AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET}
        self.start()

    def line_url(self, line):
        return f"s3://backups/of/us/{line}{self.query}"

    def files(self, line, level):
        return sorted((self.root / "backups/of/us" / line / f"{level:04x}").glob("*.ltx._S3rver_object"))

    def start(self):
        """It cannot check this version of signatures."""
        self.process = subprocess.Popen(
            ["node", "--openssl-legacy-provider", MODULES / "s3rver/bin/s3rver.js", "--silent", "-d", self.root,
             "-a", "127.0.0.1", "-p", str(self.port), "--allow-mismatched-signatures", "--configure-bucket",
             "backups"], stdout=subprocess.DEVNULL)
        harness.started_processes.append(self.process)
        wait_for("s3rver to listen", lambda: socket.create_connection(("127.0.0.1", self.port)).close() or True, 30)

    def stop(self):
        harness.end_process(self.process)


def txids_of(path):
    return [int(number, 16) for number in re.match(r"(\w{16})-(\w{16})", path.name).groups()]


def archive_of(node):
    return node.http("/status")[1]["archive"]


class ArchiveTest(harness.ClusterTest):
    place_type = Directory
    settings = {}

    @classmethod
    def setUpClass(cls):
        cls.place = cls.place_type(pathlib.Path(harness.make_directory()))
        cls.env = {**harness.PATIENT, **cls.place.env, **cls.settings, "FLOTILLA_ARCHIVE": cls.place.url}
        super().setUpClass()

    def run_cli(self, *words, code=0, cluster=None):
        done = (cluster or self.cluster).cli(*map(str, words))
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stdout + done.stderr

    def wait_sent(self, cluster=None):
        """Until the archive has all that is committed now."""
        asked = now().replace(" ", "T")
        def has_all():
            leader = (cluster or self.cluster).leader()
            leader.http(f"/_db/{self.database}/history")  # the recorder writes its queue for this
            archive = archive_of(leader)
            return archive["behind_ms"] == 0 and archive["complete_until"] and not archive["error"]
        wait_for(f"the archive to have all from before {asked}", has_all, 30)

    def new_cluster(self, **env):
        cluster = harness.Cluster(1, {**self.place.env, **env})
        self.addCleanup(cluster.stop)
        return cluster

    def litestream(self, *statements):
        """What stock sqlite3 with Litestream's reader prints; it fetches all, and checks each file's CRC."""
        readers = list(MODULES.glob("litestream-vfs-*/litestream-vfs.so"))
        if not readers:
            self.skipTest("litestream-vfs is not installed; see ./check")
        log = self.cluster.base / "litestream.log"
        log.unlink(missing_ok=True)
        done = subprocess.run(
            ["sqlite3", "-bail", ":memory:", f".load {readers[0]} sqlite3_litestreamvfs_init",
             ".open file:archived.db?vfs=litestream", "SELECT 1 FROM sqlite_schema LIMIT 0",
             f".system timeout 30 sh -c 'until grep -q hydration.[cf] {log}; do sleep 0.05; done'", *statements],
            env={"PATH": os.environ["PATH"], **self.place.env, "LITESTREAM_LOG_FILE": str(log),
                 "LITESTREAM_LOG_LEVEL": "debug", "LITESTREAM_HYDRATION_ENABLED": "true",
                 "LITESTREAM_REPLICA_URL": self.place.line_url(f"{self.database}.db"), "TMPDIR": str(self.cluster.base)},
            cwd=self.cluster.base, text=True, capture_output=True, timeout=60 * SLOWNESS)
        self.assertEqual((done.returncode, done.stderr), (0, ""), log.read_text()[-2000:])
        self.assertIn("hydration complete", log.read_text())
        return done.stdout.split()


# ---- Tests --------------------------------------------------------------------


class InBothPlaces:

    def test_litestream_reads_it_now_and_at_an_earlier_time(self):
        c = self.client(2)
        c.sql("CREATE TABLE t(x)")
        self.wait_sent()
        c.sql("INSERT INTO t SELECT randomblob(3000) FROM (VALUES (1), (2), (3))")
        self.wait_sent()
        earlier = now().replace(" ", "T") + "Z"
        c.sql("DELETE FROM t WHERE rowid > 1")
        self.wait_sent()
        self.assertEqual(self.litestream("SELECT count(*) FROM t", "PRAGMA integrity_check",
                                         f"PRAGMA litestream_time = '{earlier}'", "SELECT count(*) FROM t"),
                         ["1", "ok", "3"])

    def test_while_it_cannot_be_written_that_shows_and_writers_go_on(self):
        leader = self.cluster.leader()
        c = self.client(leader)
        c.sql("CREATE TABLE t(x)")
        self.wait_sent()
        self.place.stop()
        try:
            c.sql("INSERT INTO t VALUES (1)")
            wait_for("the failure and its age", lambda: archive_of(leader)["error"] and archive_of(leader)["behind_ms"] >= 2000, 15)
            c.sql("INSERT INTO t VALUES (2)")
            self.assertRegex(self.run_cli("status", code=1), r"archive is \d+ s behind: \S+")
            metrics = leader.http("/metrics")[1]
            self.assertIn("\nflotilla_archive_failing 1\n", metrics)
            self.assertRegex(metrics, r"\nflotilla_archive_behind_seconds [1-9]")
            self.assertTrue(leader.ready())
        finally:
            self.place.start()
        self.wait_sent()
        self.assertIn("event=archive_ok", leader.log())
        self.run_cli("restore", self.database, "--from", self.place.url, "--as", "after-the-failure")
        self.assertEqual(self.plain(1, "after-the-failure").one("SELECT count(*) FROM t"), 2)
        for text in [node.log() for node in self.cluster] + [json.dumps(leader.http("/status")[1])]:
            self.assertNotIn(SECRET, text)
            self.assertNotIn(KEY, text)


class TestDirectory(InBothPlaces, ArchiveTest):

    def test_a_damaged_file_is_named_and_the_moment_before_it_is_offered(self):
        c = self.client(1)
        for sql in ["CREATE TABLE t(x)", "INSERT INTO t VALUES (1)", "INSERT INTO t VALUES (2)"]:
            c.sql(sql)
            self.wait_sent()
        self.assertIn("whole", self.run_cli("history", self.database, "--verify"))
        path = self.place.files(f"{self.database}.db", 0)[-1]
        data = bytearray(path.read_bytes())
        data[120] ^= 1
        path.write_bytes(data)
        self.assertIn(f"{path} is damaged", self.run_cli("history", "--verify", code=1))
        refusal = self.run_cli("restore", self.database, "--from", self.place.url, "--as", "rescued", code=1)
        self.assertIn(f"{path} is damaged", refusal)
        self.assertEqual(self.cluster[1].http("/_db/rescued/backup")[0], 404)
        offered = re.search(r"before it is transaction (\d+)", refusal)[1]
        self.run_cli("restore", self.database, "--from", self.place.url, "--at", offered, "--as", "rescued")
        self.assertEqual(self.plain(1, "rescued").sql("SELECT x FROM t"), [(1,)])


class TestBucket(InBothPlaces, ArchiveTest):
    place_type = Bucket

    def test_a_large_file_goes_in_parts(self):
        c = self.client(1, timeout=60.0)
        c.sql("CREATE TABLE t(x)")
        c.sql("WITH RECURSIVE c(x) AS (VALUES (1) UNION ALL SELECT x + 1 FROM c LIMIT 35) "
              "INSERT INTO t SELECT randomblob(1000000) FROM c", limit=60)
        self.wait_sent()
        files = self.place.files(f"{self.database}.db", 0) + self.place.files(f"{self.database}.db", 9)
        self.assertGreater(max(f.stat().st_size for f in files), 32 << 20)
        self.assertIn("whole", self.run_cli("history", self.database, "--verify"))

    def test_keys_come_from_a_file_too_and_wrong_ones_are_not_shown(self):
        keys = self.cluster.base / "keys"
        keys.write_text(f"AWS_ACCESS_KEY_ID=WRONGKEY\nAWS_SECRET_ACCESS_KEY={SECRET}\n")
        url = self.place.url.replace("of/us", "of/others")
        cluster = self.new_cluster(FLOTILLA_ARCHIVE=url, FLOTILLA_ARCHIVE_KEYS=str(keys))
        with cluster[1].client() as c:
            c.sql("CREATE TABLE t(x)")
        wait_for("the refusal", lambda: "403" in (archive_of(cluster[1])["error"] or ""), 15)
        refusal = self.run_cli("history", "--from", url, "--archive-keys", keys, code=1)
        keys.write_text(f"AWS_ACCESS_KEY_ID={KEY}\nAWS_SECRET_ACCESS_KEY={SECRET}\n")
        self.wait_sent(cluster)
        self.assertIn("app.db", self.run_cli("history", "--from", url, "--archive-keys", keys))
        in_url = subprocess.run([*cluster[1].argv, "--check", "--archive", f"s3://{KEY}:{SECRET}@backups"],
                                text=True, capture_output=True)
        self.assertEqual(in_url.returncode, 2)
        for text in (cluster[1].log(), refusal, in_url.stderr):
            self.assertNotIn(SECRET, text)
            self.assertNotIn("WRONGKEY", text)


class TestAllIsLost(ArchiveTest):

    @suite.alone
    def test_leaders_die_then_all_nodes_and_a_new_cluster_has_all_but_the_last_seconds(self):
        self.database = "app"
        load.make_tables(self.client(1))
        self.run_cli("create", "tenants/quiet one.db")
        self.cluster.wait_converged("tenants/quiet one.db")
        quiet = self.client(2, "tenants/quiet one")
        quiet.sql("CREATE TABLE t AS SELECT 'untouched'")
        quiet_bytes = backup(self.cluster[2], "tenants/quiet%20one.db")[1]
        self.client(3, "gone").sql("CREATE TABLE t(x)")
        self.wait_sent()
        self.run_cli("drop", "gone", "--yes")

        times = {}  # at which each row was committed
        def write_for(seconds):
            with self.cluster.followers()[0].client("app", timeout=20.0) as c:
                end = time.monotonic() + seconds
                while time.monotonic() < end:
                    c.sql("INSERT INTO load VALUES (1, ?, randomblob(50))", len(times) + 1)
                    times[len(times) + 1] = time.monotonic()
                    time.sleep(0.005)
        for _ in range(2):
            write_for(2.5)
            leader = self.cluster.leader()
            leader.kill()
            leader.start()
        earlier, n_earlier = now(), len(times)
        write_for(LOST_S + 1)
        lost_at = time.monotonic()
        self.cluster.kill_all()
        for node in self.cluster:
            shutil.rmtree(node.dir)
            node.argv = None

        files = self.place.files("app.db", 9) + self.place.files("app.db", 0)
        self.assertEqual([txids_of(f)[0] for f in files[1:]], [txids_of(f)[1] + 1 for f in files[:-1]],
                         "a gap, or a transaction twice")
        archived = {f: f.read_bytes() for f in files}
        cluster = self.new_cluster(FLOTILLA_ARCHIVE=self.place.url)
        said = self.run_cli("restore", "--from", self.place.url, cluster=cluster)
        self.assertIn(f"Transaction {txids_of(files[-1])[1]} is the last one of app", said)
        self.assertIn("gone was dropped", said)
        self.assertEqual(cluster[1].http("/_db/gone/backup")[0], 404)
        self.assertTrue(backup(cluster[1], "tenants/quiet%20one.db")[1] == quiet_bytes)
        with cluster[1].client("app") as c:
            n, last = c.sql("SELECT count(*), max(number) FROM load")[0]
            self.assertEqual((n, c.one("PRAGMA integrity_check")), (last, "ok"))
        lost_s = lost_at - times.get(n + 1, lost_at)
        harness.figure(f"all nodes lost: the last {lost_s:.1f} s are missing")
        suite.assert_deadline(lost_s, LOST_S * SLOWNESS)

        # The new cluster sends to the same place, and leaves the old one's files alone.
        self.wait_sent(cluster)
        self.assertTrue(self.place.files("app.db~2", 9))
        self.assertEqual({f: f.read_bytes() for f in self.place.files("app.db", 9) + self.place.files("app.db", 0)},
                         archived)
        self.run_cli("restore", "app", "--from", self.place.url, "--at", earlier, "--as", "earlier", cluster=cluster)
        with cluster[1].plain("earlier") as c:
            self.assertIn(c.one("SELECT count(*) FROM load"), range(1, n_earlier + 1))
        self.assertNotIn("damaged", self.run_cli("history", "--verify", cluster=cluster))

    @classmethod
    def tearDownClass(cls):
        """Its nodes are gone."""


class TestKeep(ArchiveTest):
    nodes = 1
    settings = {"FLOTILLA_ARCHIVE_KEEP": "2s"}

    def test_what_is_older_goes_and_a_node_that_stops_sends_the_rest(self):
        line = f"{self.database}.db"
        c = self.client(1)
        c.sql("CREATE TABLE t(x)")
        self.client(1, "dropped").sql("CREATE TABLE t(x)")
        self.wait_sent()
        first = self.place.files(line, 9)[0]  # on a slow machine a second copy is due already
        self.run_cli("drop", "dropped", "--yes")
        c.sql("INSERT INTO t VALUES (1)")
        wait_for("the first copy and the dropped database to go",
                 lambda: not first.exists() and not (self.place.root / "dropped.db").exists(), 20)
        c.sql("INSERT INTO t VALUES (2)")
        c.close()
        self.cluster[1].kill(signal.SIGTERM)
        cluster = self.new_cluster()
        self.run_cli("restore", self.database, "--from", self.place.url, cluster=cluster)
        with cluster[1].plain(self.database) as reader:
            self.assertEqual(reader.one("SELECT count(*) FROM t"), 2)


if __name__ == "__main__":
    harness.main()
