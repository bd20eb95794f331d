#!/usr/bin/python3
"""flotilla-worker: a daemon has workers of its own version, or does not start."""
import json
import os
import pathlib
import shutil
import signal
import subprocess
import unittest
import urllib.request

import harness


def install():
    """A folder with copies of the daemon and its worker."""
    folder = pathlib.Path(harness.make_directory()) / "bin"
    folder.mkdir()
    for program in harness.DAEMON, harness.WORKER:
        shutil.copy(program, folder)
    return folder


def upgrade(folder):
    """Replaces the worker by one that says that it is of another version. cp -f overwrites a file in place if it may."""
    version = subprocess.check_output([harness.DAEMON, "--version"]).split()[1]
    new = folder / "new"
    new.write_bytes(harness.WORKER.read_bytes().replace(version + b"\0", b"9" + version[1:] + b"\0"))
    new.chmod(0o755)
    subprocess.run(["cp", "-f", new, folder / "flotilla-worker"], check=True)


class TestRefusals(unittest.TestCase):
    def setUp(self):
        self.folder = install()
        self.worker = self.folder / "flotilla-worker"

    def assert_refuses(self, reason, code=2, env=None):
        data = self.folder / "data"
        done = subprocess.run([self.folder / "flotillad", "--dir", data, "--id", "1", "--members", "1=127.0.0.1:1"],
                              text=True, capture_output=True, timeout=60, env=harness.child_environment(env))
        self.assertEqual(done.returncode, code, done.stderr)
        self.assertRegex(done.stderr, rf"\Aflotillad: cannot use \S*/flotilla-worker: {reason}.*; put .*\n\Z")
        self.assertFalse(data.exists())

    def test_without_it(self):
        self.worker.unlink()
        self.assert_refuses("")  # one may be installed on this machine

    def test_with_that_of_another_version(self):
        upgrade(self.folder)
        self.assert_refuses(".* same version")
        self.assert_refuses(".* same version", 75, {"NOTIFY_SOCKET": str(self.folder / "none")})  # systemd tries again

    def test_with_one_that_is_cut_off(self):
        os.truncate(self.worker, 10)
        self.assert_refuses("Exec format error")

    def test_with_one_that_is_not_executable(self):
        self.worker.chmod(0o644)
        self.assert_refuses("Permission denied")

    def test_with_another_program(self):
        shutil.copy(shutil.which("true"), self.worker)
        self.assert_refuses("it ends without an answer")

    @unittest.skipUnless(os.geteuid() == 0, "other users take root")
    def test_with_one_that_another_user_has_planted(self):
        os.chown(self.worker, 61001, 61001)
        self.assert_refuses("it belongs neither")

    def test_the_daemon_has_no_code_of_the_workers(self):
        for name in "sqlite3_flotilla_init", "differ_step", "sql_slot_run":
            has = [f" {name}\n" in subprocess.check_output(["nm", program], text=True)
                   for program in (harness.DAEMON, harness.WORKER)]
            self.assertEqual(has, [False, True], name)


class TestUpgrade(harness.ClusterTest):
    nodes = 1

    def test_a_running_daemon_keeps_its_workers(self):
        node, folder = self.cluster[1], install()
        node.kill(signal.SIGTERM)
        node.argv[0] = str(folder / "flotillad")
        node.start(env={"FLOTILLA_WATCHDOG": "60s"})
        upgrade(folder)
        self.assertEqual(node.http("/_db/shop", "PUT")[0], 201)
        self.cluster.cli("sql", "shop", "CREATE TABLE t(x); INSERT INTO t VALUES('after')")
        url = f"http://{node.host}:{node.http_port}/_db/shop/changes?snapshot"
        with urllib.request.urlopen(url, timeout=60) as stream:
            self.assertEqual(json.loads(stream.readline())["changes"][-1]["after"], {"x": "after"})


if __name__ == "__main__":
    unittest.main(verbosity=2)
