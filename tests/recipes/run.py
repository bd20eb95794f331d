#!/usr/bin/python3
"""The examples of doc/guides/frameworks.md as printed, each in its framework; see README.md.

    run.py BUILT [NAME…]

BUILT is the folder that ./fetch has filled. A NAME is a folder in apps/.
"""
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import unittest

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "cluster"))
import harness  # noqa: E402

ROOT = pathlib.Path(sys.argv[1]).resolve() / "root"
TOOLS = os.environ.get("TOOLS", "")
PAGE = (harness.SOURCE / "doc/guides/frameworks.md").read_text()
NOBODY = 65534
WORKERS = 4  # of each application
TIMES = 50


def printed(heading):
    """The examples below a heading of the page."""
    section = PAGE.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    return re.findall(r"^```\w*\n(.*?)^```", section, re.S | re.M)


# ---- Fixture ------------------------------------------------------------------


class Counting:
    """An application that counts on one node, and what it has said."""

    def __init__(self, command, folder):
        self.output = pathlib.Path(tempfile.mkdtemp(dir=folder)) / "output"
        with open(self.output, "a") as output:
            self.process = subprocess.Popen(command, cwd=folder, stdin=subprocess.PIPE, text=True,
                                            stdout=output, stderr=output,
                                            env=harness.child_environment())
        harness.started_processes.append(self.process)

    def lines(self, beginning):
        return [line for line in self.output.read_text().splitlines() if line.startswith(beginning)]

    def wait_ready(self):
        harness.wait_for("the application to start",
                         lambda: self.lines("ready") or self.process.poll() is not None, 120)
        assert self.lines("ready"), self.output.read_text()

    def go(self, times):
        self.process.stdin.write(f"{times}\n")
        self.process.stdin.close()

    def wait(self):
        assert self.process.wait(300) == 0, self.output.read_text()[-3000:]


class Recipe:
    """A folder of apps/ in a cluster of its own. `command migrate` makes the table and prints
    versions. `command count` prints "ready", reads a number, and has each worker increment the
    counter so often; it prints "ok" or "failed: why" for each transaction."""

    heading = None  # of the page
    build = None  # a line for the shell
    command = None
    refusal = "database is locked"
    env = harness.PATIENT
    mode = "auto"

    @classmethod
    def name(cls):
        return re.sub(r"(?<=.)([A-Z])", r"-\1", cls.__name__).lower()

    @classmethod
    def on(cls, node, folder, *command):
        return ["unshare", "--mount", HERE / "enter", ROOT, node.dir, folder, TOOLS, *command]

    @classmethod
    def succeed(cls, folder, *command):
        done = subprocess.run(cls.on(cls.cluster[1], folder, *command), cwd=folder, text=True,
                              capture_output=True, timeout=600, env=harness.child_environment())
        assert done.returncode == 0, f"{command}: exit {done.returncode}\n{done.stdout}{done.stderr}"
        return done.stdout

    @classmethod
    def make_application(cls, change=str):
        """A comment "PRINTED 2" in its files stands for that example of the page."""
        def example(found):
            return change(printed(cls.heading)[int(found[1]) - 1])
        folder = pathlib.Path(harness.make_directory())
        shutil.copytree(HERE / "apps" / cls.name(), folder, dirs_exist_ok=True)
        for workers in HERE.glob("apps/workers.*"):
            shutil.copy(workers, folder)
        for path in folder, *folder.rglob("*"):
            if path.is_file():
                path.write_text(re.sub(r"(?:#|//) PRINTED (\d)", example, path.read_text()))
            os.chown(path, NOBODY, NOBODY)
        if cls.build:
            cls.succeed(folder, "sh", "-c", cls.build)
        return folder

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        done = cls.cluster.cli("create", "app")
        assert done.returncode == 0, done.stderr
        cls.application = cls.make_application()
        harness.figure(cls.succeed(cls.application, *cls.command, "migrate").strip())

    def setUp(self):
        super().setUp()
        self.database = "app"
        self.reserve("always")
        self.client(1).sql("REPLACE INTO counter(id, n) VALUES (1, 0)")
        self.cluster.wait_converged()

    def reserve(self, mode):
        if mode != self.mode:
            type(self).mode = mode
            for node in self.cluster:
                node.kill(signal.SIGTERM)
                node.start(env={"FLOTILLA_RESERVE": mode})
            self.cluster.wait_healthy()

    def start(self, folder, nodes):
        running = [Counting(self.on(node, folder, *self.command, "count"), folder) for node in nodes]
        for application in running:
            application.wait_ready()
        return running

    def outcome(self, running, times):
        """(the failures, the counter): every transaction has ended, and the replicas are equal."""
        for application in running:
            application.wait()
        failures = [line for application in running for line in application.lines("failed")]
        committed = sum(len(application.lines("ok")) for application in running)
        self.assertEqual(committed + len(failures), len(running) * WORKERS * times)
        self.cluster.assert_same_bytes(self)
        counter, = {self.plain(node).one("SELECT n FROM counter") for node in self.cluster}
        return failures, counter

    def count_on_all_nodes(self, folder, times=TIMES):
        running = self.start(folder, self.cluster)
        with harness.Timed() as timed:
            for application in running:
                application.go(times)
            failures, counter = self.outcome(running, times)
        harness.figure(f"{self.name()}, {self.mode}: {len(failures)} of {3 * WORKERS * times} failed, "
                       f"the counter is {counter}, {timed.seconds:.1f} s")
        return failures, counter

    def count_behind_a_long_transaction(self, folder):
        """Another node holds the lock until the first failure, 7 s at most. Also returns how long."""
        application, = self.start(folder, [self.cluster[2]])
        holder = self.client(1)
        holder.sql("BEGIN IMMEDIATE")
        with harness.Timed() as timed:
            application.go(5)
            harness.wait_for("a failure", lambda: application.lines("failed") or
                             time.monotonic() > timed.start + 7)
        holder.sql("ROLLBACK")
        return timed.seconds, *self.outcome([application], 5)

    def assert_refusals(self, failures):
        self.assertTrue(failures)
        for failure in set(failures):
            self.assertRegex(failure, self.refusal)

    # ---- Tests of every recipe ----

    def test_with_always_no_transaction_fails(self):
        self.assertEqual(self.count_on_all_nodes(self.application), ([], 3 * WORKERS * TIMES))

    def test_with_auto_each_worker_fails_at_most_once(self):
        self.reserve("auto")
        failures, counter = self.count_on_all_nodes(self.application)
        self.assertLessEqual(len(failures), 3 * WORKERS)
        self.assertEqual(counter, 3 * WORKERS * TIMES - len(failures))

    def test_with_off_transactions_fail_and_leave_nothing(self):
        self.reserve("off")
        failures, counter = self.count_on_all_nodes(self.application)
        self.assert_refusals(failures)
        self.assertEqual(counter, 3 * WORKERS * TIMES - len(failures))

    def test_waits_five_seconds_for_the_lock_and_then_goes_on(self):
        seconds, failures, counter = self.count_behind_a_long_transaction(self.application)
        self.assertGreater(seconds, 4.5)
        self.assert_refusals(failures)
        self.assertLessEqual(len(failures), WORKERS)
        self.assertEqual(counter, WORKERS * 5 - len(failures))


# ---- The recipes ----------------------------------------------------------------


class Django(Recipe, harness.ClusterTest):
    heading = "Django"
    command = "python3", "main.py"

    def test_the_user_may_make_no_file_in_the_directory(self):
        self.succeed(self.application, "test", "!", "-w", "/var/lib/flotilla")


class Sqlalchemy(Recipe, harness.ClusterTest):
    heading = "SQLAlchemy"
    command = "python3", "main.py"

    def test_without_begin_updates_are_lost(self):
        folder = self.make_application(lambda example: example.rpartition("@event")[0])
        failures, counter = self.count_on_all_nodes(folder)
        self.assertEqual(failures, [])
        self.assertLess(counter, 3 * WORKERS * TIMES)


class Rails(Recipe, harness.ClusterTest):
    heading = "Rails"
    command = "ruby", "main.rb"

    def test_threads_stop_each_other_unless_they_wait_in_ruby(self):
        folder = self.make_application(lambda example: "" if "WaitInRuby" in example else example)
        application, = self.start(folder, [self.cluster[1]])
        application.go(2)
        self.assert_refusals(self.outcome([application], 2)[0])


class Php(Recipe, harness.ClusterTest):
    heading = "PHP"
    command = "php", "main.php"


class OldPhp(Recipe, harness.ClusterTest):
    """This machine's PHP, outside of the root: 8.2 on Debian 12."""

    heading = "PHP"
    setting = re.search(r"`(sqlite3\.\w+)=", PAGE)[1]
    command = "php", "-d", f"{setting}={harness.EXTENSION.parent.resolve()}", "main.php"

    @classmethod
    def on(cls, node, folder, *command):
        mount = ('mount -t tmpfs none /var/lib && mkdir /var/lib/flotilla && '
                 'mount --bind "$0" /var/lib/flotilla && exec "$@"')
        return ["unshare", "--mount", "sh", "-c", mount, node.dir, *command]

    def test_under_flotilla_run_without_the_first_line(self):
        self.command = harness.CLI, "run", "--", "php", "main.php"
        folder = self.make_application(lambda example: example.partition("\n")[2])
        main = folder / "main.php"
        main.write_text(main.read_text().replace("beginTransaction()", "exec('BEGIN IMMEDIATE')")
                        .replace("commit()", "exec('COMMIT')"))
        self.assertEqual(self.count_on_all_nodes(folder), ([], 3 * WORKERS * TIMES))


class Laravel(Recipe, harness.ClusterTest):
    heading = "Laravel"
    command = "env", *re.findall(r"`(DB_\w+=.*?)`", PAGE), "php", "-d", "include_path=.:/usr/share/php", "main.php"


class Prisma(Recipe, harness.ClusterTest):
    """Prisma downloads its engine for migrations unless it is given one, though `generate` does
    not run it. CHECKPOINT_DISABLE keeps it from asking for updates."""

    heading = "Prisma"
    build = ("PRISMA_SCHEMA_ENGINE_BINARY=/usr/bin/false CHECKPOINT_DISABLE=1 "
             "node ../node_modules/prisma/build/index.js generate")
    command = "node", "main.mjs"
    refusal = "database is locked|Operation has timed out|Unable to start a transaction"


class Spring(Recipe, harness.ClusterTest):
    heading = "Spring"
    jars = ":".join(f"/usr/share/java/{name}.jar" for name in (
        "spring3-core", "spring3-beans", "spring3-jdbc", "spring3-transaction", "commons-logging",
        "HikariCP", "slf4j-api", "slf4j-nop", "sqlite-jdbc"))
    build = f"javac -cp {jars} Main.java"
    command = "java", "-cp", f".:{jars}", "Main"

    def test_the_drivers_own_mode_loses_its_transactions_after_a_timeout(self):
        def with_mode(example):
            return example.replace("?", "?transaction_mode=IMMEDIATE&")
        _, failures, counter = self.count_behind_a_long_transaction(self.make_application(with_mode))
        self.assertIn("no transaction is active", "".join(failures))
        self.assertGreater(counter, WORKERS * 5 - len(failures))


class Go(Recipe, harness.ClusterTest):
    heading = "Go"
    build = "GO111MODULE=off GOPATH=/usr/share/gocode GOCACHE=/tmp/go go build -tags libsqlite3 -o main"
    command = ("./main",)


class Why(harness.ClusterTest):
    def test_the_last_statement_is_refused_at_once(self):
        *steps, (node, sql) = re.findall(r"node(\d)> (.*?;)", printed("Transactions that read first")[0])
        clients = {n: self.client(int(n)) for n in "12"}
        clients["1"].sql("CREATE TABLE counter AS SELECT 0 AS n")
        self.cluster.wait_converged(self.database)
        for n, statement in steps:
            clients[n].sql(statement)
        start = time.monotonic()
        self.assert_sql_fails([harness.BUSY_SNAPSHOT], lambda: clients[node].sql(sql))
        self.assertLess(time.monotonic() - start, 2)


def main():
    library, = ROOT.glob("usr/lib/*/libc.so.6")
    packaged, link = library.with_name("sqlite3") / "flotilla.so", library.with_name("flotilla.so")
    packaged.parent.mkdir(exist_ok=True)  # as the Debian package has them
    shutil.copy(harness.EXTENSION, packaged)
    link.unlink(missing_ok=True)
    link.symlink_to("sqlite3/flotilla.so")
    names = [name.title().replace("-", "") for name in sys.argv[2:]]
    unittest.main(argv=[sys.argv[0], *names], verbosity=2)


main()
