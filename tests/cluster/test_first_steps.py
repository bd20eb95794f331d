#!/usr/bin/python3
"""A new user's mistakes are named, with what to do."""
import os
import pathlib
import re
import subprocess
import unittest

import harness
from ports import free_base_port


class TestFirstSteps(unittest.TestCase):
    def setUp(self):
        self.base = pathlib.Path(harness.make_directory())

    def run_here(self, *command, code=0, stdin="", **env):
        done = subprocess.run(command, cwd=self.base, env=harness.child_environment(env), input=stdin,
                              capture_output=True, text=True, timeout=60 * harness.SLOWNESS)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done

    def test_a_new_authority_comes_with_a_warning(self):
        make = harness.CLI, "cert", "node", "--cluster", "flotilla"
        self.assertIn("NEW authority", self.run_here(*make, "1=a").stderr)
        self.assertEqual(self.run_here(*make, "2=b").stderr, "")

    @unittest.skipUnless(os.geteuid() == 0, "mounting takes root")
    def test_no_second_authority_is_made_beside_the_installed_one(self):
        script = """mount -t tmpfs none /var/lib && mkdir /var/lib/flotilla &&
            "$0" cert node 1=a --authority /var/lib/flotilla/authority.pem && "$0" cert node 2=b"""
        done = self.run_here("unshare", "--mount", "sh", "-c", script, harness.CLI, code=2)
        self.assertIn("add --authority /var/lib/flotilla/authority.pem", done.stderr)
        self.assertEqual(list(self.base.iterdir()), [])

    @unittest.skipUnless(os.geteuid() == 0, "mounting takes root")
    def test_a_containers_daemon_with_the_same_path_is_left_alone(self):
        node, port = self.base / "node", free_base_port(2)
        self.run_here("unshare", "--mount", "sh", "-c", 'mount -t tmpfs none "$0" && exec "$@"', self.base,
                      harness.CLI, "init", "--dir", node, "--address", f"127.0.0.1:{port}")
        contained = list(harness.running_daemons(self.base))
        self.assertEqual(len(contained), 1)
        self.run_here(harness.CLI, "init", "--dir", node, "--address", f"127.0.0.1:{port + 10}")
        self.run_here(harness.CLI, "cluster", "stop", "--dir", node)
        self.assertEqual(list(harness.running_daemons(self.base)), contained)

    def test_a_wrong_id_is_named(self):
        (self.base / "node").mkdir()
        self.run_here(harness.CLI, "cert", "node", "2=127.0.0.1", "--authority", "authority.pem")
        self.run_here(harness.CLI, "cert", "install", "node2.pem", "--dir", "node")
        done = self.run_here(harness.DAEMON, "--dir", "node", "--id", "1", "--members",
                             f"1=127.0.0.1:{free_base_port(1)}", code=2)
        self.assertIn("correct the setting 'id'", done.stderr)
        self.assertFalse((self.base / "node/flotilla.id").exists())

    def test_without_sqlite3_the_commands_that_are_offered_work(self):
        self.addCleanup(harness.Cluster(1, directory=self.base).stop)
        self.assertNotIn("not installed", self.run_here(harness.CLI, "cluster", "start").stdout)
        told = self.run_here(harness.CLI, "cluster", "start", PATH=str(self.base)).stdout
        create, prompt = re.search(r"not installed.*?\n\n.*?(create .*?)\n.*?(sql .*?)\n", told, re.S).groups()
        self.run_here(harness.CLI, *create.split())
        self.assertIn("42", self.run_here(harness.CLI, *prompt.split(), stdin="SELECT 6 * 7;").stdout)


if __name__ == "__main__":
    harness.main()
