#!/usr/bin/python3
"""Who may use a database is part of it: on every node, after a restore and after a rename. As root only."""
import datetime
import grp
import os
import pathlib
import pwd
import shutil
import signal
import subprocess
import time
import unittest

import harness
from harness import wait_for
from test_users import SUFFIXES, mode, public_directory

MEMBER, READER, GROUP = pwd.getpwnam("nobody").pw_uid, 61003, pwd.getpwnam("nobody").pw_gid
ACL = f"user::rw- user:{READER}:r-- group::--- mask::r-- other::---"
CLOSED, DEFAULT = "user::rw- group::--- other::---", "user::rw- group::rw- other::---"
PYTHON_READS = """
import sqlite3, sys
if len(sys.argv) > 2:
    loader = sqlite3.connect(":memory:")
    loader.enable_load_extension(True)
    loader.load_extension(sys.argv[2])
print(sqlite3.connect(sys.argv[1]).execute("SELECT x FROM t").fetchone()[0])
"""


def acl(path):
    return " ".join(subprocess.run(["getfacl", "-cnEp", path], capture_output=True, text=True).stdout.split())


def set_acl(path, text):
    subprocess.run(["setfacl", "--set", text.replace(" ", ","), path], check=True)


@unittest.skipIf(os.geteuid() != 0, "other users take root")
class TestModes(harness.ClusterTest):
    by_hand = True

    @classmethod
    def setUpClass(cls):
        base = public_directory()
        for file in "cli/flotilla", "ext/flotilla.so", "cli/run/flotilla-run.so":
            (base / file).parent.mkdir(mode=0o755)
            shutil.copy(harness.BUILD / file, base / file)
        cls.cluster = harness.Cluster(3, {"FLOTILLA_CLOSE_AFTER": "300ms"}, directory=base, by_hand=True)
        for n in cls.cluster:
            os.chown(n.dir, 0, GROUP)
            n.dir.chmod(0o2755)
        cls.cluster.start_all()

    def cli(self, *words):
        done = self.cluster.cli(*map(str, words))
        self.assertEqual(done.returncode, 0, done.stderr)

    def make(self, name=None, permissions=DEFAULT):
        name = name or self.database
        with self.cluster[1].client(name) as c:
            c.sql("CREATE TABLE t AS SELECT 'secret' x")
        self.cluster.wait_converged(name)
        set_acl(self.cluster[1].db(name), permissions)
        return name

    def everywhere(self, name, permissions, nodes=None):
        for n in nodes or self.cluster:
            wait_for(f"{name} to have {permissions} on node {n.id}",
                     lambda n=n: all(acl(f"{n.db(name)}{s}") == permissions for s in SUFFIXES))

    def never_open_with_content(self, name, nodes):
        """Watches until the content is there."""
        def has_arrived(n):
            try:
                files = [pathlib.Path(f"{n.db(name)}{s}") for s in ("", "-wal")]
                has = any(b"secret" in f.read_bytes() for f in files)
            except FileNotFoundError:
                return False
            self.assertTrue(not has or [mode(f) & 0o077 for f in files] == [0, 0], f"open on node {n.id}")
            return has
        deadline = time.monotonic() + 30 * harness.SLOWNESS
        while not all([has_arrived(n) for n in nodes]):
            self.assertLess(time.monotonic(), deadline)

    def wait_asleep(self, name, node):
        fds = pathlib.Path(f"/proc/{node.pid()}/fd")
        wait_for("it to be closed", lambda: all(os.path.realpath(fd) != f"{node.db(name)}-pos" for fd in fds.iterdir()))

    def test_a_change_on_any_node_reaches_all_even_while_they_sleep(self):
        name = self.make()
        for n, permissions in zip(self.cluster, (CLOSED, ACL, DEFAULT)):
            self.wait_asleep(name, self.cluster[1])
            set_acl(n.db(name), permissions)
            self.everywhere(name, permissions)
        team = grp.getgrnam("daemon").gr_gid
        os.chown(self.cluster[2].db(name), -1, team)
        wait_for("the group", lambda: all(n.db(name).stat().st_gid == team for n in self.cluster))

    def test_a_change_just_before_a_database_is_closed_counts(self):
        """Some of these fall between the daemon's last look at the files and their closing."""
        node, names = self.cluster[1], [f"late{i}" for i in range(12)]
        for i, name in enumerate(names):
            with node.client(name) as c:
                c.sql("CREATE TABLE t(x)")
            time.sleep(0.15 + 0.02 * i)
            node.db(name).chmod(0o600)
        for name in names:
            self.everywhere(name, CLOSED)

    def test_a_node_that_was_away_tells_its_stale_file_from_a_chmod(self):
        away, here = self.cluster[3], [self.cluster[1], self.cluster[2]]
        stale, opened, both = (self.make(name, CLOSED) for name in ("stale", "opened", "both"))
        for name in stale, opened, both:
            self.everywhere(name, CLOSED)
        away.kill(signal.SIGKILL)
        away.db(opened).chmod(0o660)
        away.db(both).chmod(0o640)
        for name in stale, both:
            here[0].db(name).chmod(0o660)
            self.everywhere(name, DEFAULT, here)
        away.start()
        self.everywhere(stale, DEFAULT)
        self.everywhere(opened, DEFAULT)
        self.everywhere(both, "user::rw- group::r-- other::---")

    def test_a_node_that_catches_up_closes_its_files_before_the_content_comes(self):
        away, here = self.cluster[3], [self.cluster[1], self.cluster[2]]
        with self.cluster[1].client("old") as c:
            c.sql("CREATE TABLE t(x)")
        self.cluster.wait_converged("old")
        away.kill(signal.SIGKILL)
        for name in "new", "old":
            with self.cluster[1].client(name, timeout=20) as c:
                c.sql("CREATE TABLE u(x)")
                here[0].db(name).chmod(0o600)
                self.everywhere(name, CLOSED, here)
                c.sql("INSERT INTO u VALUES ('secret')")
        self.client(1, "open").sql("CREATE TABLE t(x)")
        away.start(wait=False)
        self.never_open_with_content("old", [away])
        self.never_open_with_content("new", [away])
        for name, permissions in ("new", CLOSED), ("old", CLOSED), ("open", DEFAULT):
            self.everywhere(name, permissions)
        self.assertEqual(mode(away.db("open")), 0o660)

    def test_an_adopted_file_is_closed_before_its_content_comes(self):
        source = self.cluster.base / "source.db"
        with harness.Client(source, extension=False) as c:
            c.sql("CREATE TABLE t AS SELECT 'secret' x")
        os.chown(source, 0, GROUP)
        source.chmod(0o600)
        source.rename(self.cluster[1].db(self.database))
        self.never_open_with_content(self.database, [self.cluster[2], self.cluster[3]])

    def test_restores_keep_them_and_a_new_database_of_the_name_does_not(self):
        name, directory = self.make("pay", ACL), self.cluster[1].dir
        txid = self.client(1, name).one("SELECT flotilla_position()").split(":")[0]
        self.cli("restore", name, "--at", txid, "--as", "copy", "--dir", directory)
        self.everywhere("copy", ACL)
        for dropped in name, "copy":
            self.cli("drop", dropped, "--yes", "--dir", directory)
        self.cli("restore", name, "--at", txid, "--dir", directory)
        self.everywhere(name, ACL)
        self.cli("create", "copy", "--dir", directory)
        self.client(1, "copy").sql("CREATE TABLE t(x)")
        self.everywhere("copy", DEFAULT)

    def test_a_chmod_just_before_a_drop_counts(self):
        name, directory = self.make(), self.cluster[1].dir
        txid = self.client(1, name).one("SELECT flotilla_position()").split(":")[0]
        set_acl(self.cluster[1].db(name), CLOSED)
        self.cli("drop", name, "--yes", "--dir", directory)
        self.cli("restore", name, "--at", txid, "--dir", directory)
        self.everywhere(name, CLOSED)

    def test_a_dropped_databases_moment_closes_its_successor_but_the_successors_own_does_not(self):
        name, directory = self.make(permissions=CLOSED), self.cluster[1].dir
        self.everywhere(name, CLOSED)
        before = time.time()
        self.cli("drop", name, "--yes", "--dir", directory)
        with self.cluster[1].client(name) as c:
            c.sql("CREATE TABLE other(x)")
        for when, permissions in (time.time(), DEFAULT), (before, CLOSED):
            at = datetime.datetime.fromtimestamp(when, datetime.timezone.utc).strftime("%Y-%m-%d %H:%M:%S.%f")
            self.cli("restore", name, "--at", at, "--yes", "--dir", directory)
            self.everywhere(name, permissions)

    def test_a_rename_or_copy_keeps_them(self):
        self.make("a", CLOSED)
        self.make("replaced")
        for words in ("mv", "a.db", "b.db"), ("cp", "b.db", "c.db"), ("mv", "b.db", "replaced.db"):
            subprocess.run([harness.CLI, "run", "--", *words], cwd=self.cluster[1].dir, check=True, timeout=60,
                           env=harness.child_environment())
            self.everywhere(words[2].removesuffix(".db"), CLOSED)

    def as_user(self, user, groups, *command):
        return subprocess.run(list(map(str, command)), user=user, group=user, extra_groups=groups, cwd="/",
                              capture_output=True, text=True, timeout=60, env=harness.child_environment())

    def test_a_reader_reads_with_any_program(self):
        node, base = self.cluster[2], self.cluster.base
        flotilla, extension, select = base / "cli/flotilla", base / "ext/flotilla.so", "SELECT x FROM t"
        subprocess.run(["setfacl", "-m", f"u:{READER}:rx", *(n.dir for n in self.cluster)], check=True)
        wait_for("the node to show itself", lambda: str(READER) in acl(node.dir / "peers"))
        for name, permissions, who in (("by-mode", "user::rw- group::r-- other::---", (MEMBER, [GROUP])),
                                       ("by-acl", ACL, (READER, []))):
            path = node.db(self.make(name, permissions))
            self.everywhere(name, permissions)
            for command in (("sqlite3", "-readonly", path, select), ("sqlite3", path, select),
                            (harness.PYTHON, "-c", PYTHON_READS, path),
                            (harness.PYTHON, "-c", PYTHON_READS, path, extension),
                            (flotilla, "run", "--", "sqlite3", path, select),
                            (flotilla, "sql", name, select, "--dir", node.dir)):
                with self.subTest(name, command=command):
                    self.wait_asleep(name, node)
                    done = self.as_user(*who, *command)
                    self.assertIn("secret", done.stdout, done.stderr)
        self.assertNotEqual(self.as_user(MEMBER, [GROUP], "cat", f"{path}-wal").returncode, 0)
        made = self.as_user(READER, [], "sqlite3", ":memory:", f".load {extension}", f".open {node.db('mine')}", "CREATE TABLE t(x)")
        self.assertIn("unable to open", made.stderr)
        self.assertNotEqual(self.as_user(READER, [], flotilla, "create", "mine", "--dir", node.dir).returncode, 0)
        self.as_user(READER, [], harness.PYTHON, "-c", PYTHON_READS, node.db("mine"), extension)
        self.assertFalse(node.db("mine").exists())


if __name__ == "__main__":
    harness.main()
