"""Starts the commands of ./check, as many at once as the machine has room for, and ends them."""
import contextlib
import fractions
import os
import pathlib
import signal
import subprocess
import threading
import time

TOP = pathlib.Path(__file__).resolve().parents[2]
WORK = TOP / "build-check"
COMMAND_LIMIT_S = 4 * 3600

# Variables of the caller that would change which tests run, or on which programs.
NOT_INHERITED = ("TEST_KIND", "TEST_LATE", "TEST_SHIPPED", "TEST_TSAN_BUILDDIR", "TEST_BUILDDIR", "TEST_SRCDIR",
                 "TEST_PRELOAD", "MAKEFLAGS", "MAKELEVEL")
# Linux shares the cores among sessions first, so an idle command's session gets the least share.
# Users other than root may set a share only ten times a second, and not all kernels have shares.
IDLY = ["sh", "-c", """for _ in 1 2 3; do echo 19 >/proc/self/autogroup && break; sleep 0.2; done 2>/dev/null
                       exec chrt --idle 0 "$@" """, "idly"]

running = set()
running_lock = threading.Lock()


def environment(more):
    inherited = {name: value for name, value in os.environ.items() if name not in NOT_INHERITED}
    return {**inherited, "PYTHONDONTWRITEBYTECODE": "1", **{name: str(value) for name, value in more.items()}}


def run_script(script, log, env, idle):
    """Runs it in build-check/, and returns its exit code."""
    log.parent.mkdir(parents=True, exist_ok=True)
    with running_lock, open(log, "w") as out:
        # timeout passes a SIGTERM on to the whole process group.
        process = subprocess.Popen(
            ["setpriv", "--pdeathsig", "TERM", *IDLY * idle, "timeout", "--verbose", "--kill-after=60",
             str(COMMAND_LIMIT_S), "sh", "-ec", script],
            cwd=WORK, env=environment(env), stdin=subprocess.DEVNULL, stdout=out, stderr=out, start_new_session=True)
        running.add(process)
    process.wait()
    with running_lock:
        running.remove(process)
    return process.returncode


def end_commands():
    """Keeps the lock, so that no thread starts another command or reports an ended one as failed."""
    running_lock.acquire()
    for process in running:
        process.send_signal(signal.SIGTERM)
    deadline = time.monotonic() + 60
    for process in running:  # a test that is still cleaning up would spoil the logs of the next run
        with contextlib.suppress(ProcessLookupError):
            while time.monotonic() < deadline:
                process.poll()
                os.killpg(process.pid, 0)
                time.sleep(0.1)


def in_thread(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


class Machine:
    """A command of which n may run at once takes an nth of it."""

    def __init__(self):
        self.free = fractions.Fraction(1)
        self.changed = threading.Condition()

    def take(self, share):
        with self.changed:
            self.changed.wait_for(lambda: self.free >= share)
            self.free -= share

    def give_back(self, share):
        with self.changed:
            self.free += share
            self.changed.notify_all()


class Turn:
    """A job's turn on a machine. It passes on when the last command of its last step has begun."""

    def __init__(self, machine, must_idle=lambda: False):
        self.machine, self.must_idle = machine, must_idle
        self.is_last = False
        self.passed_on = threading.Event()

    def run(self, scripts, env, at_once):
        """Takes scripts by their logs. Returns the exit codes, likewise, of those that could be started."""
        share, codes, threads = fractions.Fraction(1, at_once), {}, []

        def run_one(log, idle):
            try:
                codes[log] = run_script(scripts[log], log, env, idle)
            finally:
                self.machine.give_back(share)

        for log in scripts:
            self.machine.take(share)
            threads.append(in_thread(run_one, log, self.must_idle()))
        if self.is_last:
            self.passed_on.set()
        for thread in threads:
            thread.join()
        return codes
