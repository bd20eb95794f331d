#!/usr/bin/python3
"""`flotilla run` and status name the files below a node's directory that are not replicated."""
import fcntl
import os
import re
import shutil
import sqlite3
import subprocess
import unittest

import harness
from harness import wait_for
from running import SHARED, STATIC, Programs
from test_users import APPLICATION_ID, DAEMON_ID, as_daemon, public_directory

WAYS = [], ["--how=extension"], ["--how=seccomp"]
DATABASE = f"printf '.open app.db\\nCREATE TABLE t(x)\\n' | {SHARED} >/dev/null\n"


def named(stderr, folder):
    return [name.removeprefix(f"{folder}/") for name in re.findall("not replicated: (.*)", stderr)]


def listed(node, prefix=""):
    return {e["name"].removeprefix(prefix): e["files"]
            for e in node.http("/status")[1]["local_files"]["entries"] if e["name"].startswith(prefix)}


class LocalFilesTest(Programs, harness.ClusterTest):
    """Each test has a new cluster, because status lists the whole directory."""
    nodes = 1
    env = harness.PATIENT

    @classmethod
    def setUpClass(cls):
        pass

    def setUp(self):
        super().setUp()
        self.addCleanup(setattr, self, "cluster", None)
        self.cluster = self.make_cluster()
        self.addCleanup(self.stop_cluster)
        self.node, self.dir = self.cluster[1], self.cluster[1].dir

    def make_cluster(self):
        cluster = harness.Cluster(self.nodes, self.env)
        for node in cluster:
            node.log_path = node.dir / "flotillad.log"
        return cluster

    def stop_cluster(self):
        self.cluster.stop()
        self.assertFalse(self.cluster.crash_reports())

    def shell(self, script, options=(), folder=None, command=(harness.CLI,)):
        """Returns what `flotilla run` has named."""
        folder = folder or self.dir
        folder.mkdir(exist_ok=True)
        done = subprocess.run([*command, "run", *options, "--", "sh", "-ec", script], cwd=folder, text=True,
                              capture_output=True, timeout=60 * harness.SLOWNESS,
                              env=harness.child_environment(sanitized_extension=DATABASE in script))
        self.assertEqual(done.returncode, 0, done.stderr)
        return sorted(named(done.stderr, folder))

    def server(self, node, *options):
        """A shell that runs the lines that it is sent."""
        return self.start("sh", before=[harness.CLI, "run", *options, "--"], cwd=node.dir)

    def wait_listed(self, expected, node=None, prefix=""):
        node = node or self.node
        try:
            wait_for("the list in status", lambda: listed(node, prefix) == expected, 20)
        except AssertionError:
            self.assertEqual(listed(node, prefix), expected)


class TestOneNode(LocalFilesTest):
    def test_each_way_names_what_the_program_and_its_children_leave(self):
        for i, way in enumerate(WAYS):
            folder, outside = self.dir / f"way{i}", self.cluster.base / f"outside{i}"
            (folder / "old").mkdir(parents=True)
            (folder / "old" / "theirs").write_text("x")
            names = self.shell(DATABASE + f"""
                echo x >secret-key; echo x >gone; rm gone; : >empty; cat old/theirs
                mkdir -p {outside}/repo/objects; cd {outside}
                echo x | tee a b c repo/HEAD repo/objects/1
                mv a {folder}/renamed; ln b {folder}/linked; mv c {folder}/old; mv repo {folder}/repo.git/
                ln -s {folder}/through-link link; echo x >link""", way, folder)
            self.assertEqual(names, ["linked", "old/c", "renamed", "repo.git/ (2 files)", "secret-key",
                                     "through-link"], way)
        self.wait_listed({"linked": 1, "old/": 2, "renamed": 1, "repo.git/": 2, "secret-key": 1,
                          "through-link": 1}, prefix="way2/")

    def test_a_file_from_mkstemp_is_named_without_a_filter(self):
        script = "from ctypes import *; c = CDLL(None); c.write(c.mkstemp(c_buffer(b'upXXXXXX')), b'x', 1)"
        names = self.shell(f'/usr/bin/python3 -c "{script}"', ["--how=extension"])
        self.assertRegex(" ".join(names), r"^up\w{6}$")

    def test_databases_and_the_nodes_own_files_are_not_named(self):
        refused = sqlite3.connect(self.dir / "not\nadopted")
        self.addCleanup(refused.close)
        refused.executescript("PRAGMA journal_mode=WAL; CREATE TABLE t(x)")
        self.assertEqual(self.shell(DATABASE.replace(str(SHARED), str(STATIC)) + "echo x >last"), ["last"])
        self.wait_listed({"last": 1})

    def test_reading_a_header_does_not_drop_the_daemons_locks(self):
        def locks():
            with open("/proc/locks") as f:
                return re.findall(rf"POSIX.* {self.node.pid()} \S+:{path.stat().st_ino} .*", f.read())
        path = self.node.db(self.database)
        self.make_table()
        before = wait_for("the daemon's lock", locks)
        os.link(path, self.dir / "second-name")
        (self.dir / "last").write_text("x")
        self.wait_listed({"last": 1})
        self.assertEqual(locks(), before)

    def test_shared_storage_behind_a_link_is_not_named(self):
        shared = self.cluster.base / "shared"
        shared.mkdir()
        (self.dir / "uploads").symlink_to(shared)
        (self.dir / "key").symlink_to(shared / "key")
        for way in WAYS:
            self.assertEqual(self.shell("echo x | tee uploads/1 key last", way), ["last"])
        self.wait_listed({"last": 1})

    def test_a_server_names_each_file_once_and_no_temporary_ones(self):
        server = self.server(self.node)
        server.send("(while :; do i=$((i + 1)); echo x >tmp$i; sleep 0.1; rm tmp$i; done) &")
        server.send("mkdir uploads; echo x | tee uploads/1 uploads/2 key; exec 3>log")
        wait_for("the note", lambda: "uploads/ " in server.stderr() and "/key" in server.stderr())
        server.send("echo x | tee uploads/3 key >&3")
        wait_for("the next note", lambda: "/log" in server.stderr())
        self.wait_listed({"key": 1, "log": 1, "uploads/": 3})
        server.send("kill $!; wait; rm -f tmp*; exit")
        server.process.wait(20)
        names = [name for name in named(server.stderr(), self.dir) if name != "uploads/1"]
        self.assertCountEqual(names, ["key", "log", "uploads/ (2 files)"])
        self.assertEqual(server.stderr().count("Files beside the database"), 1)

    def test_a_singleton_names_its_files(self):
        server = self.server(self.node, "--singleton", "wiki", "--dir", self.dir)
        server.send("echo x >key")
        wait_for("the note", lambda: named(server.stderr(), self.dir) == ["key"], 30)

    def test_a_note_that_is_stuck_does_not_keep_the_runner_from_ending(self):
        unread, full = os.pipe()
        for fd in unread, full:
            self.addCleanup(os.close, fd)
        os.write(full, bytes(fcntl.fcntl(full, fcntl.F_GETPIPE_SZ)))
        done = subprocess.run([harness.CLI, "run", "--", "sh", "-c", "echo x >key; exit 7"], cwd=self.dir,
                              stderr=full, env=harness.child_environment(), timeout=20 * harness.SLOWNESS)
        self.assertEqual(done.returncode, 7)

    def test_thousands_of_files_are_summed_up(self):
        self.shell("""mkdir uploads; cd uploads; mkdir $(seq 50)
                      for d in *; do for f in $(seq 40); do echo x >$d/$f; done; done""", ["--quiet"],
                   self.cluster.base)
        names = self.shell(f"cp -r {self.cluster.base}/uploads .; echo x | tee $(seq 100)", ["--how=extension"])
        self.assertEqual([name.split()[0] for name in names], ["*", "uploads/"])
        self.wait_listed({"*": 100, "uploads/": 2000})
        self.assertIn("node 1: uploads/  2000 files, 3.9 KiB\n", self.cluster.cli("status").stdout)

    def test_the_lists_length_and_depth_are_limited(self):
        deep = "0/" * 40
        names = self.shell(f"mkdir -p {deep} $(seq 50); for d in {deep} $(seq 50); do echo x >$d/f; done")
        self.assertEqual(len(names), 32)
        self.assertEqual(names[0], "0/" * 33)
        wait_for("the rest", lambda: "node 1: and 19 more\n" in self.cluster.cli("status").stdout)
        self.assertEqual(list(listed(self.node)), names)

    def test_odd_names_stay_text(self):
        names = self.shell(r"""echo x | tee "$(printf 'a\033[2J\nb')" "$(printf 'b\377ö\302\233')" 'c"%s'
                               d=$(printf 'ö%.0s' $(seq 100)); mkdir x$d; echo x >x$d/$d""")
        self.assertEqual(names, ["a?[2J?b", "b?ö?", 'c"%s', f"x{'ö' * 100}/{'ö' * 26}?"])
        self.wait_listed(dict.fromkeys(names, 1))

    def test_status_has_a_note_for_as_long_as_the_file_exists(self):
        self.assertEqual(self.shell("echo x >key", ["--quiet"]), [])
        self.wait_listed({"key": 1})
        status = self.cluster.cli("status")
        self.assertEqual((status.returncode, self.node.http("/status")[1]["problems"]), (0, []))
        self.assertIn("node 1: key  2 bytes\n", status.stdout)
        self.node.kill()
        self.assertEqual(self.shell("echo x >without-daemon"), ["without-daemon"])
        self.node.start()
        self.wait_listed({"key": 1, "without-daemon": 1})
        self.shell("rm key without-daemon")
        self.wait_listed({})
        self.assertNotIn("Not replicated", self.cluster.cli("status").stdout)


class TestMoving(LocalFilesTest):
    nodes = 3

    def test_the_old_node_lists_what_a_program_has_left(self):
        old, new = self.cluster.leader(), self.cluster.followers()[0]
        for node in old, new:
            self.cluster.make_lead(node)
            server = self.server(node, "--where-leads", "--grace", "1", "--dir", node.dir)
            server.send(f"echo x >key{node.id}")
            wait_for("the note", lambda: named(server.stderr(), node.dir) == [f"key{node.id}"], 30)
        for node in old, new:
            self.wait_listed({f"key{node.id}": 1}, node)


@unittest.skipIf(os.geteuid() != 0, "other users take root")
class TestGroup(LocalFilesTest):
    def make_cluster(self):
        base = public_directory()
        cluster = harness.Cluster(1, directory=base, by_hand=True)
        node = cluster[1]
        os.chown(node.dir, DAEMON_ID, DAEMON_ID)
        node.dir.chmod(0o2750)
        node.log_path = base / "log"
        node.argv = as_daemon("007", base / "flotillad", *node.argv[1:])
        node.start()
        return cluster

    def test_a_member_of_the_group_with_a_private_folder(self):
        copy = self.cluster.base / "build"
        for file in harness.CLI, harness.EXTENSION, harness.RUN_LIBRARY:
            target = copy / file.relative_to(harness.BUILD)
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, target)
        command = ["setpriv", f"--reuid={APPLICATION_ID}", f"--regid={APPLICATION_ID}",
                   f"--groups={DAEMON_ID}", copy / harness.CLI.relative_to(harness.BUILD)]
        for name, mode in ("open", 0o750), ("private", 0o700):
            (self.dir / name).mkdir(mode)
            os.chown(self.dir / name, APPLICATION_ID, DAEMON_ID)
        for way in WAYS:
            self.assertEqual(self.shell("umask 077; echo x | tee open/key private/key", way, command=command),
                             ["open/key", "private/key"])
        self.wait_listed({"open/key": 1, "private/": 0})


if __name__ == "__main__":
    harness.main()
