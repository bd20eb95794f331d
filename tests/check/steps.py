"""What a job consists of: things that it needs first, and steps, which are commands or test programs."""
import contextlib
import dataclasses
import os
import pathlib
import re
import shutil
import signal
import subprocess
import threading
import time
import typing

TOP = pathlib.Path(__file__).resolve().parents[2]
WORK = TOP / "build-check"
CORES = len(os.sched_getaffinity(0))
COMMAND_LIMIT_S = 4 * 3600

# Variables of the caller that would change which tests run, or on which programs.
NOT_INHERITED = ("TEST_KIND", "TEST_LATE", "TEST_SHIPPED", "TEST_TSAN_BUILDDIR", "TEST_BUILDDIR", "TEST_SRCDIR",
                 "TEST_PRELOAD", "MAKEFLAGS", "MAKELEVEL")
# Linux shares the cores among sessions first, so an idle command's session gets the least share.
# Users other than root may set a share only ten times a second, and not all kernels have shares.
IDLY = ["sh", "-c", """for _ in 1 2 3; do echo 19 >/proc/self/autogroup && break; sleep 0.2; done 2>/dev/null
                       exec chrt --idle 0 "$@" """, "idly"]


def say(*lines):
    print("".join(f"{line}\n" for line in lines), end="", flush=True)


@dataclasses.dataclass
class Outcome:
    passed: int = 0
    failed: int = 0
    skipped: int = 0
    lacking: int = 0  # missing downloads, and skips that tests/expected-skips.txt does not name
    details: tuple = ()  # lines to show when the job ends
    failures: tuple = ()  # the most important of them
    again: tuple = ()  # commands that repeat the failures

    def __add__(self, other):
        return Outcome(*(a + b for a, b in zip(dataclasses.astuple(self), dataclasses.astuple(other))))

    @property
    def state(self):
        """A job that lacked root or a download has not passed: it may have them next time."""
        return "failed" if self.failed else "incomplete" if self.lacking else "passed"

    def __str__(self):
        return f"{self.passed} passed, {self.failed} failed, {self.skipped} skipped"


class Need(typing.NamedTuple):
    """A build or a download. Outside CI, a job runs without an optional one, and is incomplete."""
    name: str
    script: str
    after: tuple = ()
    env: dict = {}  # for the jobs that need it
    optional: bool = False


class Job(typing.NamedTuple):
    name: str
    tier: str
    manner: str  # see schedule.py
    about: str
    needs: list
    steps: list
    program: str = ""  # run only this test program
    seed: str = "1"

    @property
    def label(self):
        return f"{self.name}:{self.program}" if self.program else self.name

    @property
    def again(self):
        return f"{'CI=true ' if os.environ.get('CI') else ''}TEST_SEED={self.seed} ./check {self.label}"

    def failure(self, why, details=()):
        line = f"FAILED  {self.label}: {why}"
        return Outcome(failed=1, details=(line, *details), failures=(line,), again=(self.again,))


# ---- Processes ----------------------------------------------------------------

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


def end_of(log):
    return [f"    {line[:500]}" for line in log.read_text(errors="replace").splitlines()[-30:]]


# ---- Steps --------------------------------------------------------------------


class Command(typing.NamedTuple):
    """Counts as one test. Exit code 77 is a skip, with its reason in the last line."""
    script: str

    def run(self, job, logs, env, idle):
        if job.program:
            return Outcome()
        log = logs / "output.log"
        code = run_script(self.script, log, env, idle)
        if code == 0:
            return Outcome(passed=1)
        if code == 77 and not os.environ.get("CI"):
            return Outcome(skipped=1, lacking=1, details=(f"skipped {job.name}:", *end_of(log)[-1:]))
        return job.failure(f"exit code {code}; see {log}", end_of(log))


class Tests(typing.NamedTuple):
    """The programs in some lists of the Makefile, and of their tests those of some kinds (cluster/suite.py)."""
    build: str
    lists: str
    kinds: str
    at_once: int
    env: dict = {}

    def run(self, job, logs, env, idle):
        build = WORK / self.build
        listed = subprocess.check_output(["make", "-s", "list", f"LIST={self.lists}"], cwd=build,
                                         env=environment({}), text=True, timeout=600).split()
        programs = [p for p in listed if job.program in ("", pathlib.Path(p).stem)]
        outcome = Outcome()
        if programs:
            self.run_programs(programs, logs, env, idle)
            outcome = summarize(job, programs, logs)
        return job.failure(f"no test of {self.lists} ran") if outcome == Outcome() and not job.program else outcome

    def run_programs(self, programs, logs, env, idle):
        """Whatever goes wrong here leaves a program without a result, and that is a failure."""
        stems = [program.removesuffix(".py") for program in programs]
        results = [stem + ending for stem in stems for ending in (".log", ".trs")]
        for name in results:
            (WORK / self.build / name).unlink(missing_ok=True)
        run_script(f"make -k -C {self.build} -j {self.at_once} {' '.join(stem + '.log' for stem in stems)}",
                   logs / "make.log", {**env, **self.env, "TEST_KIND": self.kinds}, idle)
        for name in results:
            (logs / name).parent.mkdir(parents=True, exist_ok=True)
            with contextlib.suppress(FileNotFoundError):
                shutil.move(WORK / self.build / name, logs / name)


def summarize(job, programs, logs):
    done = subprocess.run([WORK / "src/build-aux/test-summary", logs, *programs], check=True,
                          capture_output=True, text=True, errors="replace", timeout=600)
    (logs / "summary").write_text(done.stderr)
    lines = done.stderr.splitlines()
    important = re.compile(r"FAILED| +([A-Za-z.]*Error: |\[ +(ERROR|LINE) +\])")
    failed = [pathlib.Path(name).stem for name in re.findall(r"^FAILED  (\S+): ", done.stderr, re.M)]
    return Outcome(*map(int, done.stdout.split()), details=tuple(lines),
                   failures=tuple(line[:300] for line in lines if important.match(line)),
                   again=tuple(job._replace(program=program).again for program in failed))
