#!/usr/bin/python3
"""`flotilla leave`. Needs root.

TEST_SEED: when the command is killed."""
import os
import random
import subprocess
import time

import harness
import lab
import suite
from directories import NOBODY
from harness import wait_for
from machines import JoinTest


class TestLeave(JoinTest):

    def assert_left(self, machine, value):
        self.assertFalse(list(harness.running_daemons(machine.dir.parent)))
        self.assertEqual({p.name for p in machine.dir.iterdir()}, {"app.db", "flotilla.id.home", "flotillad.log", "raft.left"})
        for file in filter(os.path.isfile, machine.dir.rglob("*")):
            self.assertNotRegex(file.read_bytes(), b"PRIVATE KEY|FLOTILLA SECRET")
        self.assertEqual(lab.run("sqlite3", machine.dir / "app.db", "PRAGMA integrity_check", "UPDATE t SET v = v RETURNING v"),
                         f"ok\n{value}\n")

    def test_all_leave_one_by_one_and_keep_plain_files(self):
        a, b, c = self.cluster(3)
        self.assertIn("--yes", a.cli("leave", code=1))
        self.assertEqual(len(c.members()), 3)
        with self.writing(b, c):
            a.cli("leave", "--yes")
        self.assertEqual(set(c.members()), {2, 3})
        for value, m in enumerate((b, c)):
            m.sql(f"UPDATE t SET v = {value}")
            m.cli("leave", "--yes")
            self.assert_left(m, value)
        self.base.chmod(0o755)
        subprocess.run(["sqlite3", c.dir / "app.db", "UPDATE t SET v = 7"], user=NOBODY, group=c.dir.stat().st_gid, check=True)
        c.cli("leave")
        daemon = subprocess.run([harness.DAEMON, "--dir", c.dir, "--id=3", "--members=3=127.0.0.1:7400"],
                                capture_output=True, text=True, timeout=30)
        self.assertIn("has left", daemon.stderr)
        self.assert_left(c, 7)

    def test_the_group_cannot_replace_a_closed_database_and_still_writes_the_others(self):
        a, = self.cluster(1)
        a.cli("create", "closed")
        a.cli("sql", "closed", "CREATE TABLE t(x)")
        (a.dir / "closed.db").chmod(0o600)
        a.cli("leave", "--yes")
        self.base.chmod(0o755)
        member = {"user": NOBODY, "group": a.dir.stat().st_gid, "capture_output": True}
        for command in ("rm", "-f", a.dir / "closed.db"), ("touch", a.dir / "closed.db-journal"):
            self.assertNotEqual(subprocess.run(command, **member).returncode, 0)
        for _ in range(2):
            subprocess.run(["sqlite3", a.dir / "app.db", "UPDATE t SET v = v + 1"], **member, check=True)

    def test_the_last_node_keeps_commits_that_only_its_log_has(self):
        a, = self.cluster(1)
        a.cli("cluster", "stop")
        before = {file: file.read_bytes() for file in a.dir.glob("app.db*")}
        a.cli("cluster", "start")
        a.sql("UPDATE t SET v = 43")
        a.kill()
        for file, content in before.items():  # as after a power loss
            file.write_bytes(content)
        a.cli("leave", "--yes")
        self.assert_left(a, 43)

    def test_killed_runs_are_completed_by_repeating_them(self):
        a, b = self.cluster(2)
        rng = random.Random(suite.SEED)
        for m in a, b:
            for n in range(12):
                process = m.begin("leave", "--yes")
                time.sleep(rng.uniform(0, 0.04 * n))
                process.kill()
                process.communicate()
            m.cli("leave", "--yes")
            self.assert_left(m, 42)

    def test_without_a_majority_it_takes_force(self):
        a, b, c = self.cluster(3)
        b.kill()
        wait_for("the leader to miss it", lambda: not a.json("member", "list")["members"][1]["connected"])
        self.assertIn("keeps its keys", c.cli("leave", "--yes", code=1))
        c.sql("UPDATE t SET v = 1")
        c.cli("leave", "--yes", "--force")
        self.assert_left(c, 1)

    def test_neither_a_copy_nor_a_replaced_machine_removes_the_member(self):
        a, _, old = self.cluster(3)
        old.kill()
        copy = self.machine()
        lab.run("cp", "-a", old.dir.parent, copy.dir.parent)
        self.assertIn("is a copy", copy.cli("leave", "--yes", code=2))
        self.machine().cli("join", self.invitation, "--replace", 3)
        old.cli("leave", "--yes")
        self.assert_left(old, 42)
        self.assertEqual(len(a.members()), 3)

    def test_a_machine_joins_while_the_last_node_is_asked(self):
        a, = self.cluster(1)
        keyboard, terminal = (self.enterContext(open(fd, "r+b", buffering=0)) for fd in os.openpty())
        process = subprocess.Popen([harness.CLI, "leave", "--dir", a.dir], stdin=terminal, stdout=subprocess.PIPE,
                                   stderr=subprocess.PIPE, text=True, env=harness.child_environment())
        self.assertIn("which ends with it", process.stderr.readline())
        b = self.machine()
        b.cli("join", self.invitation)
        keyboard.write(b"y\n")
        self.assertIn("has left", process.communicate(timeout=60)[0])
        b.sql("UPDATE t SET v = 1")
        self.assertIn("has left", a.cli("cluster", "start", code=2))
        self.machine().cli("join", b.invite(), "--standby")
        self.assertIn("last voter", b.cli("leave", "--yes", code=1))

    def stand_by(self, machine):
        with machine.inside():
            runner = subprocess.Popen([harness.CLI, "run", "--singleton", "job", "--", "sleep", "1000"], cwd=machine.dir,
                                      env=harness.child_environment(), stderr=subprocess.PIPE, text=True)
        self.addCleanup(runner.communicate)
        self.addCleanup(runner.terminate)
        return runner.stderr.readline()

    def test_a_singleton_moves_first(self):
        a, b = self.cluster(2)
        self.assertIn("starting job", self.stand_by(b))
        self.assertIn("job has not moved", b.cli("leave", "--yes", code=1))
        self.assertIn("standing by", self.stand_by(a))
        self.assertIn("job runs on node 1", b.cli("leave", "--yes"))


if __name__ == "__main__":
    lab.main()
