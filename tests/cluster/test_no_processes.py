#!/usr/bin/python3
"""A node that cannot start a process says why at once, is not ready, and recovers without a request."""
import concurrent.futures
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import urllib.error
import urllib.request

import harness
import suite
from directories import OwnCluster, causes, insert, rows, run, status
from harness import wait_for
from test_watchdog import watchdog_of

USER = 61100 + os.getpid() % 1000  # has no other processes, which would count against its limit
AS_USER = "setpriv", f"--reuid={USER}"
NO_ROOM = r"cannot start flotilla-worker \(too many processes, or too little memory\): raise .*pids.max"
ENDLESS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n"


def ask(node, sql="SELECT x FROM t", limit=20):
    """(status, message); the limit is less than the 30 s for which a request may wait."""
    request = urllib.request.Request(f"http://127.0.0.1:{node.http_port}/_db/app/sql", json.dumps({"sql": sql}).encode(),
                                     {"Content-Type": "application/json"})
    try:
        with urllib.request.urlopen(request, timeout=limit * harness.SLOWNESS) as answer:
            return answer.status, ""
    except urllib.error.HTTPError as e:
        with e:
            return e.code, json.load(e)["error"]["message"]


def children(node, name):
    pids = pathlib.Path(f"/proc/{node.pid()}/task/{node.pid()}/children").read_text().split()
    return subprocess.run(["ps", "-o", "pid=,comm=", "-p", ",".join(pids or ["1"])], text=True,
                          capture_output=True).stdout.count(name)


def n_tasks():
    return len(subprocess.run(["ps", "-L", "-o", "tid=", "-u", str(USER)], capture_output=True).stdout.split())


class TestNoProcesses(OwnCluster):
    def begin_as_user(self, **env):
        """The limit on processes does not apply to root."""
        def prepare(node):
            os.chown(node.dir, USER, USER)
            self.cluster.base.chmod(0o755)
            self.worker = pathlib.Path(shutil.copy(harness.WORKER, self.cluster.base))
            node.argv[:1] = *AS_USER, shutil.copy(harness.DAEMON, self.cluster.base)
            self.argv = node.argv[:]
        if os.geteuid() != 0:
            self.skipTest("needs root")
        self.node, = self.begin(1, prepare, **env)
        return self.node

    def limit(self, *limits):
        run(*AS_USER, "prlimit", "--pid", self.node.pid(), *limits)

    def assert_refuses(self, why, reason):
        code, message = ask(self.node)
        self.assertEqual(code, 503)
        self.assertRegex(message, f"{why}.*; nothing was written$")
        self.assert_is_not_ready(reason)
        self.assertRegex(self.node.log(), f"kv_worker_not_started.*{why}")

    def assert_is_not_ready(self, reason):
        wait_for("status to name it", lambda: ("no_processes", 1) in causes(self.node) and not self.node.ready())
        self.assertIn(reason, self.node.http("/readyz?verbose")[1])
        self.assertEqual(len([p for p in status(self.node)["problems"] if reason in p["why"]]), 1)

    def assert_recovers(self):
        self.wait_well()  # before any request
        self.assertEqual(ask(self.node)[0], 200)

    def changes_error(self):
        return self.node.http("/_db/app/changes?from=1&to=2")[1]["error"]["message"]

    def test_at_the_limit(self):
        self.begin_as_user()
        self.limit("--nproc=1:")
        self.assert_is_not_ready("cannot start processes")
        self.assert_refuses(NO_ROOM, "cannot start processes")
        self.assertRegex(self.changes_error(), NO_ROOM)
        self.limit("--nproc=4000:")
        self.assert_recovers()

    def test_the_first_database_opens_at_the_limit(self):
        node = self.begin_as_user()
        self.cli("drop", "app", "--yes", *self.addresses())
        node.kill(signal.SIGTERM)
        node.argv = self.argv
        node.start()
        self.limit("--nproc=1:")
        insert(node, 2, database="new")
        self.assertEqual(rows(node, "new"), [2])

    def test_with_too_little_room_for_the_threads_of_the_key_value_worker(self):
        node = self.begin_as_user(FLOTILLA_KV="kv")
        pid = wait_for("its worker", lambda: status(node)["kv"]["ready"] and status(node)["kv"]["pid"])
        self.limit(f"--nproc={n_tasks() - len(os.listdir(f'/proc/{pid}/task')) + 3}:")
        os.kill(pid, signal.SIGKILL)
        self.assert_is_not_ready("cannot start processes")
        code, answer = node.http("/api/kv?key=a")
        self.assertEqual((code, answer["error"]["code"]), (503, "worker_down"))
        self.assertRegex(answer["error"]["message"], NO_ROOM)
        self.limit("--nproc=4000:")
        self.wait_well()
        self.assertEqual(node.http("/api/kv?key=a")[0], 200)

    def test_a_running_worker_serves_unless_it_stays_busy(self):
        node = self.begin_as_user()
        self.assertEqual(ask(node)[0], 200)
        self.limit("--nproc=1:")
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            self.assertEqual({code for code, _ in pool.map(ask, [node] * 200)}, {200})
            answers = [pool.submit(ask, node, ENDLESS) for _ in range(2)]
            self.assertRegex(next(concurrent.futures.as_completed(answers)).result()[1], NO_ROOM)
            node.kill()

    def test_spare_workers_make_room(self):
        node = self.begin_as_user()
        with concurrent.futures.ThreadPoolExecutor(3) as pool:
            slow = ENDLESS.replace("FROM n)", "FROM n LIMIT 300000)")
            wait_for("several workers", lambda: list(pool.map(ask, [node] * 3, [slow] * 3)) and children(node, "-kv") > 1)
        self.limit("--nproc=1:")
        wait_for("all but one to end", lambda: children(node, "-kv") == 1)

    def test_without_memory(self):
        if suite.SANITIZED:
            self.skipTest("sanitizers need address space")
        self.begin_as_user()
        self.limit("--stack=4096:")  # of the limits on memory, this one spares a daemon that runs
        self.assert_refuses("cannot start flotilla-worker .*free some memory", "cannot start processes")
        self.limit("--stack=8388608:")
        self.assert_recovers()

    def test_with_a_worker_that_is_not_executable(self):
        self.begin_as_user()
        self.worker.chmod(0o644)
        self.assert_is_not_ready("cannot run flotilla-worker")
        self.assert_refuses(r"\(Permission denied\): make that program executable", "cannot run flotilla-worker")
        self.worker.chmod(0o755)
        self.assert_recovers()

    def test_with_a_worker_that_was_overwritten(self):
        self.begin_as_user(FLOTILLA_WATCHDOG="0")  # which would prevent it
        shutil.copy(shutil.which("true"), self.worker)
        self.assertIn("reinstall it", self.changes_error())
        self.assert_is_not_ready("cannot run flotilla-worker")
        self.assert_refuses(r"\(it ends with exit code 0\): .*reinstall it", "cannot run flotilla-worker")
        wait_for("no attempt to run it", lambda: subprocess.run(["cp", harness.WORKER, self.worker]).returncode == 0)
        self.assert_recovers()

    def test_the_watchdog_comes_back(self):
        node = self.begin_as_user(FLOTILLA_WATCHDOG="5s")
        first = watchdog_of(node.pid())
        self.limit("--nproc=1:")
        os.kill(first, signal.SIGKILL)
        wait_for("an attempt", lambda: re.search("watchdog_gone.*unavailable", node.log()))
        self.limit("--nproc=4000:")
        wait_for("another", lambda: watchdog_of(node.pid()) not in (None, first))

    def test_a_daemon_starts_or_says_why_not(self):
        node = self.begin_as_user(FLOTILLA_WATCHDOG="60s")
        node.kill(signal.SIGTERM)
        for limit in range(1, 100):
            wait_for("the last one's processes to end", lambda: n_tasks() == 0)
            node.argv = [*AS_USER, "prlimit", f"--nproc={limit}", *self.argv[2:]]
            node.log_path.write_text("")
            node.start(wait=False)
            wait_for("a start or an end", lambda: "event=started" in node.log() or node.process.poll() is not None)
            if "event=started" in node.log():
                break
            self.assertEqual(node.process.returncode, 2, node.log())
            self.assertRegex(node.log(), "flotillad: .*process", limit)
        node.kill(signal.SIGTERM)
        self.assertEqual(node.process.wait(), 0)

    def test_a_daemon_without_standard_files_stops_well(self):
        node, = self.begin(1)
        node.kill(signal.SIGTERM)
        node.argv = ["sh", "-c", 'exec "$@" <&- >&- 2>&-', "sh", *node.argv]
        node.start()
        self.assertEqual(ask(node)[0], 200)
        node.kill(signal.SIGTERM)
        self.assertEqual(node.process.wait(), 0)


if __name__ == "__main__":
    harness.main()
