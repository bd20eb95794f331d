#!/usr/bin/python3
"""What a singleton is started with: its user, its stdin, the place of its databases, and its start-up
files (doc/reference/programs.md)."""
import errno
import os
import pathlib
import re
import shlex
import shutil
import subprocess
import tempfile
import unittest

import harness
from harness import READONLY, wait_for
from leases import INSERT, stop_clock
from running import SHARED, STATIC, Programs
from test_users import APPLICATION_ID, public_directory


class SetupTest(Programs, harness.ClusterTest):
    nodes = 1
    env = harness.PATIENT
    cli = harness.CLI

    def runner(self, *options):
        return [self.cli, "run", "--singleton", self.database, "--dir", self.cluster[1].dir, *options, "--"]

    def finish(self, *command, code=0, **more):
        more.setdefault("env", harness.child_environment(sanitized_extension=True))
        done = subprocess.run(command, text=True, capture_output=True, timeout=60 * harness.SLOWNESS, **more)
        self.assertEqual(done.returncode, code, done.stderr)
        return done


@unittest.skipUnless(os.geteuid() == 0, "other users take root")
class TestDropsRoot(SetupTest):
    @classmethod
    def setUpClass(cls):
        base = public_directory()
        for file in harness.CLI, harness.EXTENSION, SHARED:
            (base / "build" / file.parent.name).mkdir(parents=True)
            shutil.copy(file, base / "build" / file.parent.name)
        (base / "build/cli/run").mkdir()
        shutil.copy(harness.RUN_LIBRARY, base / "build/cli/run")
        cls.cli, cls.shared = base / "build/cli/flotilla", base / "build/cluster" / SHARED.name
        cls.cluster = harness.Cluster(1, cls.env, directory=base)
        cls.drop = ["setpriv", f"--reuid={APPLICATION_ID}", f"--regid={APPLICATION_ID}", f"--groups={os.getegid()}"]

    def setUp(self):
        super().setUp()
        self.make_table()
        self.path = self.cluster[1].db(self.database)

    def dropped(self, *options):
        return self.start(self.shared, before=self.runner(*options) + self.drop).open(self.path)

    def test_it_writes_after_setuid_and_closefrom(self):
        self.finish(*self.runner(), "/usr/bin/python3", "-c", f"""if True:
            import os, sqlite3
            os.closerange(3, 65536)
            os.setuid({APPLICATION_ID})
            sqlite3.connect("{self.path}", timeout=20, isolation_level=None).execute("{INSERT}")""")
        self.assertEqual(self.program(1).do("SELECT * FROM t"), ["1"])

    def test_it_deletes_a_database(self):
        for way in [], ["--how=extension"]:
            self.finish(*self.runner(*way), *self.drop, "rm", self.path)
            self.make_table()

    def test_the_cluster_refuses_it_after_its_lease(self):
        p = self.dropped("--grace=1")
        p.do(INSERT)
        self.addCleanup(stop_clock(p))
        successor = self.dropped()
        self.assertRaises(harness.SqlError, p.do, INSERT)
        self.assertEqual(p.one(f".file unlink|{self.path}"), str(errno.EROFS))
        self.assertEqual(successor.do(f"{INSERT}; SELECT count(*) FROM t"), ["2"])

    def test_a_stranger_gets_no_permit(self):
        """Even with the program's user and environment."""
        variables = pathlib.Path(f"/proc/{self.dropped().pid()}/environ").read_text().split("\0")
        ours = [v for v in variables if v.startswith(("FLOTILLA", "LD_PRELOAD"))]
        stranger = self.start(self.shared, before=[*self.drop, "env", *ours]).open(self.path)
        for _ in range(2):
            self.assert_sql_fails([READONLY], lambda: stranger.do(INSERT))
        self.assertEqual(stranger.stderr().count("cannot read the permit"), 1)


class TestStdin(SetupTest):
    def test_a_failed_script_ends_the_runner(self):
        for script in "exit 3\n", "exit 3\n" + "echo rest\n" * 20000:
            with tempfile.TemporaryFile("w+") as file:
                file.write(script)
                file.seek(0)
                for source in {"input": script}, {"stdin": file}:
                    done = self.finish(*self.runner(), "bash", code=3, **source)
                    self.assertEqual(done.stdout, "")
                    self.assertIn("bash failed after it had read from stdin", done.stderr)

    def test_a_failed_script_in_another_pipe(self):
        done = self.finish("bash", "-c", 'exec "$@" sh <(echo exit 4)', "bash", *self.runner(), code=4)
        self.assertIn("sh failed after it had read from a pipe in its arguments", done.stderr)

    def test_a_pipe_that_ends_after_the_restart(self):
        p = self.start("echo .ok; exec sh", before=[*self.runner(), "sh", "-c"])
        p.receive()
        p.do("kill -9 $$")
        p.process.stdin.close()
        self.assertNotEqual(p.process.wait(30), 0)

    def test_the_rest_of_a_slow_script_does_not_run_after_a_failure(self):
        p = self.start("sh", before=self.runner())
        p.send("exit 3")
        self.assertEqual(p.process.wait(30), 3)

    def test_a_stopped_script_is_no_success(self):
        p = self.start("sh", before=self.runner())
        p.do("echo .ok; sleep 100")
        p.process.stdin.close()
        self.stop(self.cluster)
        self.assertEqual(p.process.wait(60), 1)

    def test_a_good_script_succeeds(self):
        self.assertEqual(self.finish(*self.runner(), "sh", input="echo done\n").stdout, "done\n")

    def test_unread_input_prevents_no_restart(self):
        for i, source in enumerate(({"input": "unread"}, {"input": ""}, {"stdin": subprocess.DEVNULL})):
            done = self.finish(*self.runner(), "sh", "-c", f"! mkdir {self.cluster.base}/tried{i}", **source)
            self.assertIn("trying once more", done.stderr)


class TestOutside(SetupTest):
    def named(self, before, kind, *paths):
        script = "".join(f".open {path}\nCREATE TABLE IF NOT EXISTS t(x); {INSERT}\n" for path in paths)
        done = self.finish(*before, kind, input=script)
        self.assertNotIn(".error", done.stdout)
        return re.findall(r"not replicated: (\S+)\. So far", done.stderr)

    def test_only_if_all_databases_are_outside(self):
        outside = str(self.cluster.base / "outside.db")
        for i, (kind, way) in enumerate(((SHARED, []), (SHARED, ["--how=extension"]), (STATIC, []))):
            inside, link = self.cluster[1].db(f"inside{i}"), self.cluster.base / f"link{i}"
            link.symlink_to(inside)
            self.assertEqual(self.named(self.runner(*way), kind, outside), [outside])
            self.assertEqual(self.named(self.runner(*way), kind, inside, outside), [])
            self.assertEqual(self.named(self.runner(*way), kind, outside, link), [])
        self.assertEqual(self.named(self.runner(), STATIC), [])
        self.assertEqual(self.named(self.runner("--quiet"), STATIC, outside), [])
        self.assertEqual(self.named([self.cli, "run", "--"], STATIC, outside), [])

    def test_a_server_is_told_once_while_it_runs(self):
        p = self.start(STATIC, before=self.runner()).open(self.cluster.base / "server.db")
        p.do("PRAGMA journal_mode = WAL; CREATE TABLE t(x)")
        wait_for("the warning", lambda: "server.db" in p.stderr(), 30)
        p.process.stdin.close()
        self.assertEqual(p.process.wait(30), 0)
        self.assertEqual(p.stderr().count("server.db"), 1)


class TestRecipes(SetupTest):
    nodes = 3

    def as_printed(self, command, node, folder):
        command = command.replace("/var/lib/flotilla", str(node.dir)).replace("\\\n", "")
        command = command.replace("--singleton", f"--dir {node.dir} --singleton")
        return self.finish(self.cli, *shlex.split(command), cwd=folder).stdout

    def test_start_up_files_reach_another_node(self):
        section = (harness.SOURCE / "doc/reference/programs.md").read_text().split("### Small start-up files")[1]
        store, start = section.split("```")[1].split("$ flotilla")[1:]
        here, there = self.cluster.base / "here", self.cluster.base / "there"
        (here / "config").mkdir(parents=True)
        (here / "config/app.ini").write_text("setting\n" * 100)
        (here / "secret.key").touch(0o600)
        there.mkdir()
        (there / "server").touch(0o755)
        (there / "server").write_text("#!/bin/sh\nstat -c %a secret.key; cat secret.key config/app.ini")
        without_archive = shlex.split(start)[-1].replace("/var/lib/flotilla", str(there))
        self.assertEqual(self.finish("sh", "-c", without_archive, cwd=there, code=1).stderr.count("secret.key"), 0)
        for secret in "first", "other":
            (here / "secret.key").write_text(secret)
            self.as_printed(store, self.cluster[1], here)
            self.assertEqual(self.as_printed(start, self.cluster[2], there), f"600\n{secret}" + "setting\n" * 100)

    def test_a_serialized_image_is_in_wal_mode(self):
        self.make_table()
        self.finish(self.cli, "run", "--", "/usr/bin/python3", "-c", f"""if True:
            import sqlite3, unittest
            def read(image):
                db = sqlite3.connect(":memory:")
                db.deserialize(image)
                db.execute("SELECT * FROM t")
            image = bytearray(sqlite3.connect("{self.cluster[1].db(self.database)}").serialize())
            unittest.TestCase().assertRaisesRegex(sqlite3.Error, "unable to open database file", read, image)
            image[18] = image[19] = 1
            read(image)""")


if __name__ == "__main__":
    harness.main()
