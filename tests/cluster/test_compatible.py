#!/usr/bin/python3
"""What the first release's manuals promise, and no test of a feature covers. Programs rely on it, so
don't adapt these tests to a change: they must pass with the first release, too.
test_release.py compares names, columns and keys with those of the released programs."""
import contextlib
import signal
import socket
import sqlite3
import subprocess
import unittest

import harness

ERROR, CANTOPEN = 1, 14
PATIENCE = 30.0

# The least and the greatest value that the first release takes.
RANGES = {
    "heartbeat": (10, "60s"), "election": ("40ms", "600s"), "watchdog": (0, "3600s"),
    "max-transaction": ("64K", "1G"), "max-transaction-ms": (100, "3600s"),
    "commit-timeout": (100, "3600s"), "min-free": (0, "1024G"), "replica-queue": ("1M", "4G"),
    "snapshot-bytes": ("1M", "4G"), "scrub-rate": (0, "4G"), "scrub-interval": ("1s", 2**31 - 1),
    "max-databases": (1, 256), "max-clients": (1, 65535), "buffer-size": (1, 100000),
    "drain-grace": (0, "3600s"), "drain-duration": (0, "3600s"), "kv-max-body": ("1K", "4M"),
    "kv-timeout": (100, "600s"), "kv-queue": (1, 4096), "log-level": ("error", "debug"),
    "id": (1, 65535),
}


class TestSql(harness.ClusterTest):
    env = harness.PATIENT

    def client(self, node, database=None):
        return super().client(node, database, timeout=PATIENCE)

    def test_names_at_the_edge_of_the_rule_are_replicated(self):
        """Also those that look like other files of a node."""
        names = ("n" * 63, "_A.b-9", "9", "9.db", "9.db-wal", "raft", "flotilla")
        for name in names:
            self.client(1, name).sql("CREATE TABLE t AS SELECT ? AS name", name)
        for name in names:
            self.assertEqual(self.plain(2, name).one("SELECT name FROM t"), name)

    def test_a_backup_restored_into_a_new_database_keeps_its_format(self):
        chosen = {"page_size": 65536, "encoding": "UTF-16be", "auto_vacuum": 2, "user_version": 7}
        source = self.cluster.base / "source"
        with contextlib.closing(sqlite3.connect(source)) as db:
            for name, value in chosen.items():
                db.execute(f"PRAGMA {name} = {value!r}")
            db.execute("CREATE TABLE t AS SELECT 'é'")
        self.client(1).call("restore", "main", str(source))
        other = self.client(2)
        self.assertEqual(other.one("SELECT * FROM t"), "é")
        self.assertEqual({name: other.one(f"PRAGMA {name}") for name in chosen}, chosen)

    def test_each_attached_database_has_its_own_options(self):
        with harness.Client(":memory:", timeout=PATIENCE, uri=True) as c:
            c.sql("ATTACH ? AS a", str(self.cluster[1].db("a")))
            c.sql("ATTACH ? AS b", f"file:{self.cluster[1].db('b')}?flotilla_commit_timeout=3600000")
            c.sql("PRAGMA a.flotilla_read = linearizable")
            c.sql("PRAGMA a.page_size = 8192")
            for sql in ("BEGIN", "CREATE TABLE a.t(x)", "CREATE TABLE b.t(x)", "COMMIT"):
                c.sql(sql)
            for name, expected in (("a", ("linearizable", "15000", 8192)),
                                   ("b", ("fresh", "3600000", 4096))):
                self.cluster.wait_converged(name)
                self.assertEqual((c.one(f"PRAGMA {name}.flotilla_read"),
                                  c.one(f"PRAGMA {name}.flotilla_commit_timeout"),
                                  self.plain(2, name).one("PRAGMA page_size")), expected)

    def test_a_view_may_show_the_nodes_but_not_order_a_resync(self):
        c = self.client(2)
        c.sql("CREATE VIEW own AS SELECT id FROM flotilla_nodes WHERE is_self")
        c.sql("CREATE VIEW repair AS SELECT flotilla_resync(3)")
        self.assertEqual(c.sql("SELECT * FROM own"), [(2,)])
        error = self.assert_sql_fails([ERROR], lambda: c.sql("SELECT * FROM repair"))
        self.assertIn("unsafe use", error.message)

    def test_a_client_tells_through_which_node_it_writes(self):
        self.cluster.make_follow(self.cluster[1])
        c = self.client(1)
        c.sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)
        self.cluster[1].kill(signal.SIGTERM)
        c.sql("INSERT INTO t VALUES (1)")
        self.assertIn(c.sql("SELECT swapped_to, swap_last_us BETWEEN 1 AND swap_worst_us "
                            "FROM flotilla_client"), ([(2, 1)], [(3, 1)]))


class TestDaemon(unittest.TestCase):
    def setUp(self):
        self.cluster = harness.Cluster(1, by_hand=True)
        self.addCleanup(self.cluster.stop)
        self.node = self.cluster[1]

    def test_every_setting_takes_its_whole_range_as_flag_variable_and_key(self):
        def settings(flags=(), env=None):
            done = subprocess.run(
                [harness.DAEMON, "--dir", self.node.dir, "--print-config", *flags,
                 "--members", "1=127.0.0.1:7400,65535=127.0.0.1:7410"], text=True,
                capture_output=True, timeout=60 * harness.SLOWNESS, env=env or {})
            self.assertEqual((done.returncode, done.stderr), (0, ""))
            return [line.split(" #")[0] for line in done.stdout.splitlines()]
        file = self.cluster.base / "flotillad.conf"
        for end in (0, 1):
            flags = {name: str(ends[end]) for name, ends in RANGES.items()}
            keys = {name.replace("-", "_"): value for name, value in flags.items()}
            file.write_text("".join(f'{k} = "{v}";\n' for k, v in keys.items()))
            expected = settings([f"--{k}={v}" for k, v in flags.items()])
            self.assertEqual(settings(env={f"FLOTILLA_{k.upper()}": v for k, v in keys.items()}), expected)
            self.assertEqual(settings(env={"FLOTILLA_CONFIG": str(file)}), expected)

    def test_systemd_is_told_of_the_start_though_there_is_no_majority(self):
        cluster = harness.Cluster(3, by_hand=True)
        self.addCleanup(cluster.stop)
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
            systemd.bind(str(cluster.base / "notify"))
            systemd.settimeout(PATIENCE * harness.SLOWNESS)
            cluster[1].start(wait=False, env={"NOTIFY_SOCKET": systemd.getsockname()})
            self.assertIn(b"READY=1", systemd.recv(4096).splitlines())
        self.assertFalse(cluster[1].ready())
        self.assertIn("\nflotilla_ready 0\n", cluster[1].http("/metrics")[1])

    def test_sigint_ends_it_with_0(self):
        self.node.start()
        self.node.kill(signal.SIGINT)
        self.assertEqual(self.node.process.wait(PATIENCE * harness.SLOWNESS), 0)

    def test_one_database_too_many_cannot_be_opened(self):
        def create(name):
            with self.node.client(name, timeout=PATIENCE) as c:
                c.sql("CREATE TABLE t(x)")
        self.node.start(more_flags=["--max-databases", "2"])
        create("a")
        create("b")
        with self.assertRaises(harness.SqlError) as caught:
            create("c")
        self.assertEqual(caught.exception.primary, CANTOPEN)


if __name__ == "__main__":
    harness.main()
