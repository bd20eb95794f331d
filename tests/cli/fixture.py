"""What the tests of the flotilla command share: a directory and free ports of
their own, and fake_flotillad.py in place of the daemon. Whatever a test started
is ended by its pid when the test ends.

Environment: TEST_BUILDDIR (where cli/flotilla is; default: the source tree).
"""
import atexit
import os
import pathlib
import signal
import socket
import subprocess
import sys
import tempfile
import time
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "cluster"))
import suite
from ports import free_base_port

SOURCE = pathlib.Path(os.environ.get("TEST_SRCDIR") or pathlib.Path(__file__).parents[2])
BUILD = pathlib.Path(os.environ.get("TEST_BUILDDIR") or SOURCE)
CLI = BUILD / "cli" / "flotilla"
FAKE = (SOURCE / "tests" / "cli" / "fake_flotillad.py").resolve()

OK, REFUSED, USAGE, UNREACHABLE, TIMEOUT = range(5)

signal.signal(signal.SIGTERM, suite.terminate)


def command_line(pid):
    """The arguments of a process that runs; [] when it has ended."""
    try:
        return pathlib.Path(f"/proc/{pid}/cmdline").read_bytes().decode().split("\0")[:-1]
    except OSError:
        return []


def wait_until(what, condition, seconds=20):
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise AssertionError(f"waited {seconds} s for {what}")
        time.sleep(0.02)


class CliTest(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        self.make_place()

    def make_place(self):
        self.temporary = tempfile.TemporaryDirectory(prefix="flotilla-cli-")
        self.addCleanup(self.temporary.cleanup)
        self.base = pathlib.Path(os.path.realpath(self.temporary.name))
        self.run_dir = self.base / "run"
        self.port = free_base_port(3)
        self.pids_seen = set()
        self.addCleanup(self.end_processes)
        atexit.register(self.end_processes)  # unittest runs no cleanups when it is interrupted

    # ---- Helpers ----

    def environment(self, extra):
        env = {k: v for k, v in os.environ.items()
               if not k.startswith(("FLOTILLA", "FAKE_")) and k != "NO_COLOR"}
        return {**env, "FLOTILLAD": str(FAKE), **extra}

    def cli(self, *arguments, code=OK, **extra):
        """Run it; check the exit code, unless it is None; (stdout, stderr)."""
        done = subprocess.run([str(CLI), *arguments], cwd=self.base, text=True,
                              capture_output=True, timeout=100, stdin=subprocess.DEVNULL,
                              env=self.environment(extra))
        self.pids()
        if code is not None:
            self.assertEqual(done.returncode, code, f"{arguments}\n{done.stdout}\n{done.stderr}")
        return done.stdout, done.stderr

    def start(self, *arguments, code=OK, **extra):
        return self.cli("cluster", "start", "--base-port", str(self.port), *arguments, code=code,
                        **extra)

    def start_unready(self, **extra):
        """Some do not get ready, and each listens."""
        self.start("--timeout", "1", code=REFUSED, **extra)
        def listens(node):
            with socket.socket() as s:
                return s.connect_ex(("127.0.0.1", self.port + 10 * (node - 1) + 1)) == 0
        wait_until("each node to listen", lambda: all(map(listens, self.pids())))

    def pids(self):
        """{node: pid} of those that run and have a pid file."""
        found = {}
        for path in self.base.glob("**/node*/flotillad.pid"):
            pid = int(path.read_text())
            if str(path.parent) in command_line(pid):
                found[int(path.parent.name[4:])] = pid
                self.pids_seen.add(pid)
        return found

    def end_processes(self):
        self.pids()
        for pid in self.pids_seen:
            if any(a.startswith(str(self.base)) for a in command_line(pid)):
                os.kill(pid, signal.SIGKILL)
                wait_until(f"the end of {pid}", lambda p=pid: not command_line(p))

    def http(self, node):
        return f"127.0.0.1:{self.port + 10 * (node - 1) + 1}"

    def assert_one_line(self, text, *parts):
        self.assertEqual(len(text.splitlines()), 1, text)
        for part in parts:
            self.assertIn(part, text)

    def row(self, text, first):
        """The cells of the table's row that starts with first."""
        rows = [line.split() for line in text.splitlines() if line.split()[:1] == [first]]
        self.assertEqual(len(rows), 1, text)
        return rows[0]
