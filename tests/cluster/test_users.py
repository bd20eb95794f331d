#!/usr/bin/python3
"""An application of another user, who is in the group of the node's directory. As root only."""
import os
import pathlib
import pwd
import re
import shutil
import signal
import stat
import subprocess
import unittest
import urllib.request

import harness
from consumer import reading_processes
from harness import READONLY
from ports import free_base_port
from test_sql import worker_pids

# Numbers that nobody has: accounts are not needed.
DAEMON_ID, APPLICATION_ID, STRANGER_ID = 61001, 61002, 61003
SUFFIXES = ("", "-wal", "-shm", "-pos", "-fence")
CANTOPEN = 14
CONNECT_THEN_LOAD = """
import sqlite3, sys
db = sqlite3.connect(sys.argv[1])
db.enable_load_extension(True)
db.load_extension(sys.argv[2])
db.execute("CREATE TABLE t(x)")
"""


def as_daemon(umask, *command):
    """The command line that runs it as the daemon's user under that umask."""
    return ["sh", "-c", 'umask "$0" && exec "$@"', umask, "setpriv", f"--reuid={DAEMON_ID}",
            f"--regid={DAEMON_ID}", "--clear-groups", *map(str, command)]


def unit_setting(name):
    unit = (harness.SOURCE / "doc" / "flotillad.service").read_text()
    return re.search(rf"^{name}=(.*)$", unit, re.M)[1]


def mode(path):
    return stat.S_IMODE(os.stat(path).st_mode)


def public_directory():
    """One that all users may enter, with programs that they may run."""
    base = pathlib.Path(harness.make_directory())
    base.chmod(0o755)
    for program in (harness.DAEMON, harness.WORKER, harness.CLI):
        shutil.copy(program, base)
    return base


class TestAnotherUser(harness.ClusterTest):
    """Directories as systemd makes them; node 1 runs with the unit's umask, the others
    with what a shell or an administrator may set."""
    by_hand = True

    @classmethod
    def setUpClass(cls):
        if os.geteuid() != 0:
            raise unittest.SkipTest("other users take root")
        base = public_directory()
        cls.cluster = harness.Cluster(3, directory=base, by_hand=True)
        cls.commands = {}
        for n, umask in zip(cls.cluster, (unit_setting("UMask"), "022", "077")):
            os.chown(n.dir, DAEMON_ID, DAEMON_ID)
            n.dir.chmod(int(unit_setting("StateDirectoryMode"), 8))
            n.log_path = cls.cluster.dir / f"node{n.id}.log"
            cls.commands[n.id] = as_daemon(umask, base / "flotillad", *n.argv[1:])
            cls.start(n, wait=False)
        for n in cls.cluster:
            n.wait_ready()

    @classmethod
    def start(cls, node, wait=True):
        node.argv = cls.commands[node.id]
        node.start(wait=wait)

    def revive(self):
        for n in self.cluster:
            if not n.pid():
                self.start(n)

    def user(self, number, groups=()):
        client = harness.Client()
        self.clients.append(client)
        client.call("become", number, groups)
        return client

    def application(self, node, database=None):
        client = self.user(APPLICATION_ID, [DAEMON_ID])
        client.open(node.db(database or self.database))
        return client

    def test_its_application_writes_on_every_node(self):
        """Databases that are there, and those that it makes."""
        for n in self.cluster:
            c = self.application(n)
            c.sql("CREATE TABLE IF NOT EXISTS t(x)")
            c.sql("INSERT INTO t VALUES (?)", n.id)
            c = self.application(n, f"{self.database}-{n.id}")
            c.sql("CREATE TABLE t(x)")
        self.assertEqual(c.sql("SELECT count(*) FROM t"), [(0,)])
        self.wait_rows(1, 3)

    def test_opening_a_new_name_makes_a_file_that_it_may_not_make(self):
        for n in self.cluster:
            path = n.db(f"{self.database}-{n.id}")
            c = self.application(n, f"{self.database}-{n.id}")
            self.assertEqual(path.stat().st_size, 0)
            self.assertEqual(mode(path), 0o660)
            c.sql("CREATE TABLE t(x)")

    def test_it_writes_in_a_folder_that_the_node_made_unless_that_is_closed_to_it(self):
        for n in self.cluster:
            self.assertEqual(n.http(f"/_db/of/{n.id}.db", "PUT")[0], 201)
            self.application(n, f"of/{n.id}").sql("CREATE TABLE t(x)")
            self.application(n, f"of/new{n.id}").sql("CREATE TABLE t(x)")
        (self.cluster[1].dir / "of").chmod(0o700)
        self.assert_sql_fails([CANTOPEN], lambda: self.application(self.cluster[1], "of/2"))
        other = self.application(self.cluster[1])
        other.sql("CREATE TABLE t(x)")
        with self.assertRaisesRegex(harness.SqlError, "permission denied"):
            other.sql("SELECT flotilla_drop('of/2.db')")

    def test_no_database_is_made_in_a_file_that_the_daemon_may_not_write(self):
        """The node would wait for it, and not be ready."""
        node = self.cluster[1]
        node.db(self.database).touch(0o600)
        self.addCleanup(node.db(self.database).unlink)
        os.chown(node.db(self.database), APPLICATION_ID, DAEMON_ID)
        c = self.application(node)
        self.assertRaises(harness.SqlError, c.sql, "CREATE TABLE t(x)")
        self.assertIn("chmod g+rwX", c.one("SELECT last_error FROM flotilla_client"))
        self.assertEqual(node.http(f"/_db/{self.database}/backup")[0], 404)

    def test_what_root_makes_with_the_extension_is_the_owners(self):
        """SQLite makes the file before the extension is loaded, and the folder is root's own."""
        node = self.cluster[1]
        (node.dir / "roots" / "own").mkdir(parents=True)
        for name in self.database, f"roots/own/{self.database}":
            subprocess.run([harness.PYTHON, "-c", CONNECT_THEN_LOAD, node.db(name), harness.EXTENSION],
                           env=harness.child_environment(sanitized_extension=True), check=True,
                           timeout=60)
            self.application(node, name).sql("INSERT INTO t VALUES (1)")
        self.assertEqual([f for f in node.dir.rglob("*") if f.lstat().st_uid != DAEMON_ID and
                          f.name != "flotillad.pid"], [])

    def test_root_gives_nothing_away_that_a_link_leads_to(self):
        node, secret = self.cluster[1], self.cluster.base / "secret"
        secret.touch()
        for suffix, link in ("-wal", os.symlink), ("-shm", os.link):
            link(secret, f"{node.db(self.database)}{suffix}")
            self.addCleanup(os.unlink, f"{node.db(self.database)}{suffix}")
        self.client(1).close()
        self.assertEqual(secret.stat().st_uid, 0)

    def test_what_root_copies_there_is_named_until_it_is_the_owners(self):
        node, source = self.cluster[1], self.cluster.base / "source.db"
        with harness.Client(source, extension=False) as plain:
            plain.sql("CREATE TABLE t AS SELECT 1")
        shutil.copy(source, node.db(self.database))
        harness.wait_for("the advice", lambda: "chown" in str(node.http("/status")[1]["files"]), 30)
        os.chown(node.db(self.database), DAEMON_ID, -1)
        harness.wait_for("its adoption", self.cluster[2].db(self.database).exists, 30)
        self.wait_rows(2, 1)

    def test_an_empty_file_of_root_holds_the_database_up_and_is_no_damage(self):
        node = self.cluster[1]
        node.db(self.database).touch(0o644)
        self.application(self.cluster[2]).sql("CREATE TABLE t AS SELECT 1")
        harness.wait_for("the advice", lambda: f"{self.database}.db: permission denied" in node.log(), 30)
        os.chown(node.db(self.database), DAEMON_ID, -1)
        self.cluster.wait_converged(self.database)
        self.application(node).sql("INSERT INTO t VALUES (2)")
        self.assertNotIn(f"replica_diverged db={self.database}", node.log())

    def test_the_past_is_for_those_who_may_read_the_database(self):
        for n in self.cluster:
            c = self.application(n, f"{self.database}-{n.id}")
            c.sql("CREATE TABLE t AS SELECT 'secret' x")
            txid = c.one("SELECT flotilla_last_commit()").split(":")[0]
            c.sql("DELETE FROM t")
            c.sql("ATTACH flotilla_at(?) AS old", txid)
            self.assertEqual(c.sql("SELECT x FROM old.t"), [("secret",)])
            self.assertEqual([mode(n.dir / "flotilla.history" / folder) & 0o77 for folder in ("databases", "moments")],
                             [0, 0o11])
        n.db(f"{self.database}-{n.id}").chmod(0o600)
        other = self.application(n)
        with self.assertRaisesRegex(harness.SqlError, "permission denied"):
            other.sql("SELECT flotilla_at(?, ?)", txid, f"{self.database}-{n.id}")

    def test_it_writes_while_the_daemon_is_away(self):
        for n in self.cluster:
            c = self.application(n)
            c.sql("CREATE TABLE IF NOT EXISTS t(x)")
            self.cluster.wait_converged(self.database)
            n.kill(signal.SIGKILL)
            c.sql("INSERT INTO t VALUES ('open before')", limit=30)
            self.application(n).sql("INSERT INTO t VALUES ('opened meanwhile')", limit=30)
            self.start(n)
        self.wait_rows(1, 6)
        self.cluster.assert_same_bytes(self, self.database)

    def test_it_cannot_rename_or_delete_what_is_the_daemons(self):
        c = self.application(self.cluster[1])
        c.sql("CREATE TABLE t(x)")
        for name in (f"{self.database}.db", f"{self.database}.db-wal", "flotilla.id", "raft"):
            path = self.cluster[1].dir / name
            with self.assertRaisesRegex(RuntimeError, "PermissionError"):
                c.call("rename", str(path), f"{path}.old")
            self.assertTrue(path.exists())

    def test_nobody_else_reads_it_even_in_an_open_directory(self):
        self.application(self.cluster[1]).sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)
        for n in self.cluster:
            n.dir.chmod(mode(n.dir) | 0o005)
            files = [f for f in n.dir.iterdir() if f.name not in ("flotillad.pid", "flotilla.history", "flotilla.id.http")]
            history = n.dir / "flotilla.history"  # can be passed through, to a moment whose name one was told
            self.assertEqual([mode(f) & 0o007 for f in (history, history / "moments")], [0o001, 0o001])
            files += [f for f in history.iterdir() if f.name != "moments"]
            self.assertGreater(len(files), 8)
            self.assertEqual([f.name for f in files if mode(f) & 0o007], [])
            stranger = self.user(STRANGER_ID)
            with self.assertRaises(harness.SqlError) as e:
                stranger.open(n.db(self.database))
                stranger.sql("SELECT * FROM t")
            self.assertEqual(e.exception.primary, CANTOPEN)

    def files_of_an_older_release(self, node, bits):
        """Their modes after a start: they had these, and no mark."""
        c = self.client(node)
        c.sql("CREATE TABLE t(x)")
        c.close()
        self.cluster.wait_converged(self.database)
        node.kill(signal.SIGKILL)
        os.removexattr(node.db(self.database), "user.flotilla")
        for s in SUFFIXES:
            os.chmod(f"{node.db(self.database)}{s}", bits)
        self.start(node)
        return {mode(f"{node.db(self.database)}{s}") for s in SUFFIXES}

    def test_what_the_group_could_read_it_can_write(self):
        self.assertEqual(self.files_of_an_older_release(self.cluster[1], 0o644), {0o660})
        self.application(self.cluster[1]).sql("INSERT INTO t VALUES (1)")
        self.cluster.assert_same_bytes(self, self.database)

    def test_what_was_closed_stays_closed(self):
        self.assertEqual(self.files_of_an_older_release(self.cluster[1], 0o600), {0o600})

    def test_what_is_changed_later_stays(self):
        node = self.cluster[2]
        self.client(node).sql("CREATE TABLE t(x)")
        node.kill(signal.SIGKILL)
        node.db(self.database).chmod(0o640)
        self.start(node)
        reader = self.application(node)
        self.assertEqual(reader.sql("SELECT * FROM t"), [])
        self.assert_sql_fails([READONLY], lambda: reader.sql("INSERT INTO t VALUES (1)"))


class TestGroupOfOneNode(unittest.TestCase):
    """As on machines of their own, the user of an application is a stranger to the other nodes."""

    @unittest.skipIf(os.geteuid() != 0, "other users take root")
    def test_it_creates_a_database_and_then_opens_it(self):
        cluster = harness.Cluster(3, directory=public_directory(), by_hand=True)
        self.addCleanup(cluster.stop)
        cluster.start_all()
        node, user = cluster.followers()[0], pwd.getpwnam("nobody")
        subprocess.run(["chgrp", "-R", str(user.pw_gid), node.dir], check=True)
        node.dir.chmod(0o2750)
        done = subprocess.run([cluster.base / "flotilla", "create", "app", "--dir", node.dir],
                              user=user.pw_uid, group=user.pw_gid, extra_groups=[], text=True,
                              capture_output=True, timeout=60, cwd="/", env=harness.child_environment())
        self.assertEqual(done.returncode, 0, done.stderr)
        with harness.Client(extension=False) as application:
            application.call("become", user.pw_uid, [user.pw_gid])
            application.open(node.db())
            self.assertEqual(application.sql("SELECT * FROM sqlite_schema"), [])


class TestStartedByHand(unittest.TestCase):
    """Without systemd, the umask says whom a new directory lets in."""

    def setUp(self):
        if os.geteuid() != 0:
            self.skipTest("other users take root")
        self.base = public_directory()
        os.chown(self.base, DAEMON_ID, DAEMON_ID)

    def run_as_daemon(self, umask, program, *arguments, limit=60):
        return subprocess.run(as_daemon(umask, self.base / program, *arguments), text=True,
                              capture_output=True, timeout=limit, cwd=self.base,
                              env=harness.child_environment({"FLOTILLAD": str(self.base / "flotillad")}))

    def made_by_the_command(self, umask, run):
        done = self.run_as_daemon(umask, "flotilla", "cluster", "start", "--nodes", "1", "--dir", run,
                                  "--base-port", free_base_port(1))
        self.assertEqual(done.returncode, 0, done.stderr)
        self.run_as_daemon(umask, "flotilla", "cluster", "stop", "--dir", run)
        return run / "node1"

    def made_by_the_daemon(self, umask, directory):
        port = free_base_port(1)
        daemon = subprocess.Popen(
            as_daemon(umask, self.base / "flotillad", "--dir", directory, "--id", "1",
                      "--members", f"1=127.0.0.1:{port}"),
            env=harness.child_environment(), stderr=subprocess.DEVNULL)
        harness.started_processes.append(daemon)
        harness.wait_for("its socket", (directory / "flotilla.sock").exists)
        daemon.terminate()
        daemon.wait(20)
        return directory

    def test_the_daemon_and_cluster_start_make_the_same_directory(self):
        for umask, expected in (("022", 0o2750), ("007", 0o2750), ("077", 0o2700)):
            for made in (self.made_by_the_command(umask, self.base / f"run{umask}"),
                         self.made_by_the_daemon(umask, self.base / f"node{umask}")):
                self.assertEqual(oct(mode(made)), oct(expected), made)
                # The directory decides, whatever the umask was.
                self.assertEqual(mode(made / "flotilla.id"), 0o640)

    def test_what_root_left_is_named_and_nobody_is_told_to_replace_the_node(self):
        node = self.made_by_the_command("022", self.base / "run")
        files = sorted((node / "raft").iterdir())
        os.chown(files[0], 0, 0)
        done = self.run_as_daemon("022", "flotilla", "cluster", "start", "--dir", self.base / "run")
        self.assertEqual(done.returncode, 2)
        self.assertIn(f"raft/{files[0].name}: permission denied: it belongs to uid 0", done.stderr)
        self.assertIn(f"chown -R {DAEMON_ID}", done.stderr)
        self.assertNotIn("replace", done.stderr)

    def test_what_root_starts_or_recovers_stays_the_owners(self):
        node = self.made_by_the_command("022", self.base / "run")
        members = f"1=127.0.0.1:{free_base_port(1)}"
        command = [self.base / "flotillad", "--dir", node, "--id", "1", "--members", members]
        environment = harness.child_environment()

        def recover(what):
            done = subprocess.run([*command, "--recover", what], text=True, timeout=60,
                                  capture_output=True, env=environment)
            self.assertEqual(done.returncode, 0, done.stderr)
            return done.stdout

        recover(re.search(r"--recover (\S+)", recover("show"))[1])
        daemon = subprocess.Popen([*command, "--kv", "kv"], env=environment,
                                  stderr=subprocess.DEVNULL)
        harness.started_processes.append(daemon)
        harness.wait_for("the worker's database", (node / "kv.db").exists)
        with harness.Client() as c:
            c.open(node / "new.db")
            c.sql("CREATE TABLE t(x)")
        daemon.terminate()
        daemon.wait(20)
        files = [f for f in node.rglob("*") if f.name not in ("flotillad.pid", "flotillad.log")]
        self.assertGreater(len(files), 10)
        self.assertEqual([f for f in files if f.stat().st_uid != DAEMON_ID], [])

    def test_the_workers_of_a_daemon_that_root_started_die_with_it(self):
        cluster = harness.Cluster(1, directory=self.base, by_hand=True)
        node = cluster[1]
        os.chown(node.dir, DAEMON_ID, DAEMON_ID)
        node.start()
        url = f"http://127.0.0.1:{node.http_port}/_db/app"
        with harness.Client() as c:
            c.open(node.db("app"))
            c.sql("CREATE TABLE t(x)")
        urllib.request.urlopen(f"{url}/sql", b'{"sql": "SELECT 1"}', timeout=60).close()
        self.enterContext(urllib.request.urlopen(f"{url}/changes?from=0", timeout=60)).readline()
        workers = [*worker_pids(node), *reading_processes(node)]
        self.assertEqual(len(workers), 2)
        for pid in workers:
            os.kill(pid, signal.SIGSTOP)  # like a busy worker, it does not see its socket close
        node.kill()
        harness.wait_for("the workers to end", lambda: all(map(harness.has_ended, workers)))


if __name__ == "__main__":
    harness.main()
