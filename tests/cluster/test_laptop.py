#!/usr/bin/python3
"""The same code on a plain database, beside a throw-away node, and in production (doc/guides/laptop.md)."""
import contextlib
import json
import os
import pathlib
import pty
import shutil
import signal
import sqlite3
import subprocess
import unittest

import harness
import running
import suite
from harness import wait_for

REQUIRE = "FLOTILLA_REQUIRE_REPLICATION"
REFUSAL = f"it is not replicated, which {REQUIRE} forbids"
NONE_OPEN = "flotilla: no replicated database is open on this connection"
LIMIT_S = 60 * harness.SLOWNESS

# WHEN FILE SQL…: prints the rows or the error of each step. It loads the extension before or after it opens.
PYTHON_APP = """
import json, sqlite3, sys
extension, when, path, *statements = sys.argv[1:]
results = []
def attempt(step):
    try:
        results.append(step())
    except sqlite3.Error as e:
        results.append(str(e))
def load(db):
    db.enable_load_extension(True)
    db.load_extension(extension)
def connect():
    global db
    db = sqlite3.connect(path, uri=True, isolation_level=None)
    if when == "after":
        load(db)
db = None
if when == "before":
    load(sqlite3.connect(":memory:"))
attempt(connect)
for sql in statements if db else []:
    attempt(lambda: db.execute(sql).fetchall())
print(json.dumps(results))
"""

# PACKAGE PLATFORM OPTIONS SQL…: the same for Node, on a system that pretends to be that one.
NODE_APP = """
const [folder, platform, options, ...statements] = process.argv.slice(1);
const db = new (require("node:sqlite").DatabaseSync)(":memory:", { allowExtension: true });
Object.defineProperty(process, "platform", { value: platform });
require(folder).load(db, JSON.parse(options));
console.log(JSON.stringify(statements.map((sql) => {
  try { return db.prepare(sql).all().map(Object.values); } catch (e) { return e.message; }
})));
"""

TABLES = "flotilla_status", "flotilla_nodes", "flotilla_databases", "flotilla_client"
ON_PLAIN = {
    "SELECT flotilla_sync(), flotilla_sync(100), typeof(flotilla_sync())": [[1, 1, "integer"]],
    "SELECT flotilla_wait(flotilla_position()), flotilla_wait(0, 100)": [[1, 1]],
    "SELECT flotilla_position(), flotilla_leader(), flotilla_last_commit()": [[None, None, None]],
    "SELECT flotilla_committed(flotilla_last_commit()), flotilla_committed('7:ab')": [[None, None]],
    "SELECT flotilla_wait(7)": NONE_OPEN,
    "SELECT flotilla_drop('app')": NONE_OPEN,
    "SELECT flotilla_resync(2)": NONE_OPEN,
    "SELECT flotilla_at('1h')": NONE_OPEN,
    "PRAGMA flotilla_read=linearizable": [],
    **{f"SELECT * FROM {table}": [] for table in TABLES},
}
WRITE = "CREATE TABLE t(x)"


def run(*command, env=None, loads=False):
    return subprocess.run([*map(str, command)], env=harness.child_environment(env, loads), text=True,
                          capture_output=True, stdin=subprocess.DEVNULL, timeout=LIMIT_S)


def app(path, *statements, when="before", env=None, under=()):
    """What opening gave, what each statement gave, and stderr."""
    done = run(*under, harness.PYTHON, "-c", PYTHON_APP, harness.EXTENSION, when, path, *statements,
               env=env, loads=not under)
    assert done.returncode == 0, done.stderr
    return *json.loads(done.stdout), done.stderr


def new_folder():
    return pathlib.Path(harness.make_directory())


class TestPlain(unittest.TestCase):
    def test_functions_answer_and_claim_no_replication(self):
        folder = new_folder()
        for path in ":memory:", "", folder / "a.db", f"file:{folder}/b.db?flotilla_read=local":
            for when in "before", "after":
                self.assertEqual(app(path, *ON_PLAIN, when=when), (None, *ON_PLAIN.values(), ""))

    def test_arguments_that_fail_in_production_fail_here(self):
        for sql in "flotilla_sync(0)", "flotilla_wait(-1)", "flotilla_wait(0, -1)", "flotilla_committed('x')":
            self.assertIn("must", app(":memory:", f"SELECT {sql}")[1])

    def test_sync_tells_of_a_snapshot_that_may_be_old(self):
        for mode, sees_all in ("wal", 0), ("delete", 1):
            *_, reading, _, writing, _ = app(
                new_folder() / "a.db", f"PRAGMA journal_mode={mode}", WRITE, "BEGIN", "SELECT * FROM t",
                "SELECT flotilla_sync()", "INSERT INTO t VALUES (1)", "SELECT flotilla_sync()")
            self.assertEqual((reading, writing), ([[sees_all]], [[1]]))


@unittest.skipUnless(shutil.which("node"), "needs node")
class TestWithoutExtension(unittest.TestCase):
    def node(self, options, *statements, env=None):
        return run("node", "-e", NODE_APP, harness.SOURCE, "darwin", json.dumps(options), *statements, env=env)

    def test_the_package_installs(self):
        self.assertNotIn("os", json.loads((harness.SOURCE / "package.json").read_text()))
        folder = new_folder()
        shutil.copytree(harness.SOURCE / "packaging/npm", folder / "packaging/npm", ignore=shutil.ignore_patterns("*.so"))
        shutil.copy(harness.SOURCE / "package.json", folder)
        done = run("node", "-e", "Object.defineProperty(process, 'platform', {value: 'win32'}); require(process.argv[1])",
                   folder / "packaging/npm/install.js")
        self.assertEqual((done.returncode, done.stderr), (0, ""))

    def test_load_fails_unless_plain_is_allowed(self):
        for options in None, {}, {"allowPlain": "false"}:
            self.assertRegex(self.node(options).stderr, "replication needs Linux.*darwin.*allowPlain: true")
        self.assertIn(f"{REQUIRE} forbids", self.node({"allowPlain": True}, env={REQUIRE: "1"}).stderr)
        self.assertEqual(self.node({"allowPlain": True}, env={REQUIRE: "No"}).returncode, 0)

    def test_it_answers_as_the_extension_does(self):
        statements = [*ON_PLAIN, "SELECT flotilla_version()",
                      "SELECT DISTINCT name FROM pragma_function_list WHERE name LIKE 'flotilla%' ORDER BY 1",
                      *(f"SELECT name FROM pragma_table_info('{table}')" for table in TABLES)]
        self.assertEqual(json.loads(self.node({"allowPlain": True}, *statements).stdout),
                         list(app(":memory:", *statements)[1:-1]))


class TestRequired(harness.ClusterTest):
    """The daemon has the setting too, as in a container with one environment."""
    nodes = 1
    env = {REQUIRE: "1"}

    def setUp(self):
        super().setUp()
        self.folder = new_folder()
        self.wrong, self.right = self.folder / "wrong.db", self.cluster[1].db(self.database)

    def app(self, *arguments, **options):
        return app(*arguments, env=self.env, **options)

    def make_plain(self):
        db = sqlite3.connect(self.wrong)
        db.execute(WRITE)
        db.close()

    def test_a_wrong_path_is_named_and_not_created(self):
        for path in self.wrong, f"file:{self.wrong}?vfs=unix-excl":
            opened, said = self.app(path)
            self.assertEqual(opened, "unable to open database file")
            self.assertIn(f"{self.wrong}: {REFUSAL}", said)
        for sql in f"ATTACH '{self.wrong}' AS w", f"VACUUM INTO '{self.wrong}'":
            self.assertIn("unable to open", self.app(self.right, sql)[1])
        self.assertEqual(os.listdir(self.folder), [])

    def test_an_existing_file_is_neither_read_nor_written(self):
        self.make_plain()
        self.assertIn("unable to open", self.app(f"file:{self.wrong}?mode=ro")[0])
        loaded, written, _ = self.app(self.wrong, "INSERT INTO t VALUES (1)", when="after")
        self.assertIn(f"{self.wrong}: {REFUSAL}", loaded)
        self.assertEqual(written, "constraint failed")

    def test_memory_and_an_empty_path_neither_commit_nor_answer(self):
        for path in ":memory:", "":
            for when in "before", "after":
                *results, said = self.app(path, WRITE, "SELECT flotilla_sync()", "SELECT * FROM flotilla_status", when=when)
                self.assertEqual(results, [None, "constraint failed", NONE_OPEN, NONE_OPEN])
                self.assertIn(REFUSAL, said)

    def test_replicated_databases_and_scratch_space_work(self):
        self.wrong.symlink_to(self.right)
        statements = (WRITE, "CREATE TEMP TABLE u(x)", "ATTACH ':memory:' AS m", "CREATE TABLE m.v(x)", "VACUUM")
        self.assertEqual(self.app(self.wrong, *statements), (None, *[[]] * 5, ""))
        statements = (f"ATTACH '{self.right}' AS r", "BEGIN IMMEDIATE", "INSERT INTO t VALUES (1)", "COMMIT")
        self.assertEqual(self.app(":memory:", *statements), (None, *[[]] * 4, ""))

    def test_only_clear_words_turn_it_off(self):
        for value, is_on in ("", False), ("0", False), ("OFF", False), ("yes", True), ("flase", True):
            self.assertEqual(app(self.wrong, env={REQUIRE: value})[0] is not None, is_on, value)

    def test_a_replica_that_is_opened_past_the_extension_is_not_taken_for_plain(self):
        self.app(self.right, WRITE)
        self.assertEqual(app(f"file:{self.right}?vfs=unix-none&immutable=1", "SELECT flotilla_sync()")[1], NONE_OPEN)

    def test_it_holds_under_run(self):
        for how in "extension", "seccomp":
            self.wrong.unlink(missing_ok=True)
            options = {"when": "never", "under": (harness.CLI, "run", "--quiet", f"--how={how}", "--")}
            self.assertIn(f"{self.wrong}: {REFUSAL}", self.app(self.wrong, **options)[1])
            self.assertEqual(os.listdir(self.folder), [])
            self.make_plain()
            self.assertIn("unable to open", self.app(self.wrong, **options)[0])
            *results, _ = self.app(self.right, f"CREATE TABLE {how}(x)", f"ATTACH '{self.wrong}' AS w", **options)
            self.assertEqual(results, [None, [], f"unable to open database: {self.wrong}"])

    def test_other_files_work_under_run(self):
        done = run(harness.CLI, "run", "--", "sh", "-c", 'cd "$0" && echo a >x.db && cp x.db y && cat y <>z', self.folder,
                   env=self.env)
        self.assertEqual((done.stdout, done.stderr), ("a\n", ""))

    def test_our_own_programs_still_use_plain_files(self):
        self.make_plain()

        def succeed(*command):
            done = run(harness.CLI, *command, "--dir", self.cluster.dir, env=self.env)
            self.assertEqual(done.returncode, 0, done.stderr)

        succeed("import", self.wrong, self.database)
        succeed("sql", self.database, "INSERT INTO t VALUES (1)")
        succeed("undo", self.database, self.app(self.right, "SELECT 0 + flotilla_position()")[1][0][0], "--yes")
        succeed("backup", self.database, self.folder / "copy.db")

    def test_an_archive_is_restored_through_plain_files(self):
        archive = f"file://{self.folder}"
        env = {"FLOTILLA_ARCHIVE": archive, "FLOTILLA_ARCHIVE_INTERVAL": "100"}
        source = harness.Cluster(1, env)
        self.addCleanup(source.stop)
        for name in "first", "second":
            self.app(source[1].db(name), WRITE)
        wait_for("both to be restored", lambda: run(
            harness.CLI, "restore", "--from", archive, "--yes", "--dir", self.cluster.dir, env=self.env
        ).returncode == 0 and all(self.cluster[1].db(name).exists() for name in ("first", "second")))


# Uses the node in each way that its environment offers.
USER = """
set -e
"$0" create app >/dev/null
"$0" run -- "$1" -c 'import sqlite3, sys; sqlite3.connect(sys.argv[1]).execute("CREATE TABLE t(x)")' "$FLOTILLA_DIR/app.db"
test -f "$FLOTILLA_EXTENSION"
curl -sf -H "Authorization: Bearer $FLOTILLA_TOKEN" "$FLOTILLA_URL/_db/app/sql" -d '{"sql": "INSERT INTO t VALUES (7)"}' >/dev/null
"$0" sql app 'SELECT x FROM t' -o csv | tail -n 1
"""
# Leaves a process in a session of its own, and waits.
WAITER = "setsid sleep 600 & echo ready; exec sleep 600"


class TestThrowAway(unittest.TestCase):
    def setUp(self):
        self.folder = new_folder()
        self.env = {"TMPDIR": str(self.folder)}
        self.addCleanup(lambda: [os.kill(pid, signal.SIGKILL) for pid in self.processes()])

    def tearDown(self):
        wait_for("all processes to end", lambda: not self.processes())
        wait_for("the directory to go", lambda: not os.listdir(self.folder))

    def processes(self):
        found = []
        for pid in filter(str.isdigit, os.listdir("/proc")):
            try:
                if f"TMPDIR={self.folder}".encode() in pathlib.Path(f"/proc/{pid}/environ").read_bytes():
                    found.append(int(pid))
            except OSError:
                pass
        return found

    def run_beside(self, *program, **env):
        done = run(harness.CLI, "cluster", "run", "--", *program, env={**self.env, **env})
        self.assertEqual((self.processes(), os.listdir(self.folder)), ([], []))
        return done

    def start(self, *program, before=(), **options):
        process = subprocess.Popen([*before, harness.CLI, "cluster", "run", "--", *program], text=True,
                                   stdout=subprocess.PIPE, env=harness.child_environment(self.env), **options)
        self.addCleanup(harness.end_process, process)
        self.addCleanup(process.stdout.close)
        return process

    def test_parallel_runs_each_have_their_own_node(self):
        self.env.update(FLOTILLA_NODES="127.0.0.1:1", FLOTILLA_TOKEN="another", FLOTILLA_CONFIG="/no/such/file",
                        FLOTILLA_ARCHIVE=f"file://{self.folder}/archive")
        for process in [self.start("sh", "-c", USER, harness.CLI, harness.PYTHON) for _ in range(4)]:
            self.assertEqual((process.communicate(timeout=LIMIT_S)[0], process.returncode), ("7\n", 0))

    def test_a_token_is_for_this_node(self):
        done = self.run_beside("sh", "-c", 'curl -sf -u "x:$("$0" token monitor m)" "$FLOTILLA_URL/status"', harness.CLI)
        self.assertEqual(done.returncode, 0, done.stderr)

    @suite.alone
    def test_the_node_is_ready_within_a_second(self):
        with harness.Timed() as t:
            self.assertEqual(self.start("sh", "-c", 'curl -sf "$FLOTILLA_URL/readyz"').wait(LIMIT_S), 0)
        suite.assert_deadline(t.seconds, 1)

    def test_it_ends_as_the_program_did(self):
        for script, code in ("sleep 600 & exit 42", 42), ("kill -KILL $$", -signal.SIGKILL):
            done = self.run_beside("sh", "-c", script)
            self.assertEqual((done.returncode, done.stdout, done.stderr), (code, "", ""))
        self.assertEqual(self.run_beside("no-such-program").returncode, 127)

    def test_a_link_in_the_directory_is_not_followed(self):
        kept = new_folder() / "kept"
        kept.touch()
        self.assertEqual(self.run_beside("sh", "-c", 'ln -s "$0" "$FLOTILLA_DIR/link"', kept.parent).returncode, 0)
        self.assertTrue(kept.exists())

    def test_a_node_that_cannot_start_is_explained(self):
        for env, cause in ({"FLOTILLA_ELECTION": "soon"}, "soon"), ({"TMPDIR": f"{self.folder}/none"}, "TMPDIR"):
            done = self.run_beside("echo", "ran", **env)
            self.assertEqual((done.returncode, done.stdout), (125, ""))
            self.assertIn(cause, done.stderr)
        self.assertIn("no program given", self.run_beside().stderr)

    def test_a_signal_reaches_the_program_while_the_node_serves(self):
        process = self.start("sh", "-c", """trap 'curl -sfo /dev/null "$FLOTILLA_URL/readyz" && exit 5' TERM
                                            echo ready; sleep 600 & wait""")
        process.stdout.readline()
        process.terminate()
        self.assertEqual(process.wait(LIMIT_S), 5)

    def test_nothing_is_left_after_a_kill(self):
        for victim in (lambda pid: pid), (lambda pid: -pid), (lambda pid: running.children(pid)[0]):
            for is_starting in False, True:
                process = self.start("sh", "-c", WAITER, process_group=0, stderr=subprocess.DEVNULL)
                wait_for("its start", (lambda: os.listdir(self.folder)) if is_starting else process.stdout.readline)
                os.kill(victim(process.pid), signal.SIGKILL)
                self.assertNotEqual(process.wait(LIMIT_S), 0)
                self.tearDown()

    def test_nothing_is_left_after_a_kill_by_the_programs_name(self):
        self.start("sh", "-c", WAITER).stdout.readline()
        named = [pid for pid in self.processes() if b"sleep" in pathlib.Path(f"/proc/{pid}/cmdline").read_bytes()]
        for sent in signal.SIGSTOP, signal.SIGKILL:
            for pid in named:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, sent)

    def test_the_program_has_the_terminal_and_ends_by_ctrl_c(self):
        master, terminal = pty.openpty()
        self.addCleanup(os.close, master)
        self.addCleanup(os.close, terminal)
        process = self.start("sh", "-c", f"read -r line </dev/tty; {WAITER}", before=("setsid", "--ctty"), stdin=terminal)
        os.write(master, b"typed\n")
        self.assertEqual(process.stdout.readline(), "ready\n")
        os.write(master, b"\x03")
        self.assertEqual(process.wait(LIMIT_S), -signal.SIGINT)


if __name__ == "__main__":
    harness.main()
