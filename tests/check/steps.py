"""What a job consists of: things that it needs first, and steps, which are commands or test programs."""
import dataclasses
import os
import pathlib
import re
import subprocess
import typing

from processes import WORK, environment

RESULTS = {0: "PASS", 77: "SKIP"}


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
    replaced_by: tuple = ()  # jobs that together run the same tests: a tier with all of them leaves this one out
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


def end_of(log):
    return [f"    {line[:500]}" for line in log.read_text(errors="replace").splitlines()[-30:]]


# ---- Steps --------------------------------------------------------------------


class Command(typing.NamedTuple):
    """Counts as one test. Exit code 77 is a skip, with its reason in the last line."""
    script: str
    at_once: int = 1  # how many like it the machine has room for

    def run(self, job, logs, env, turn):
        if job.program:
            return Outcome()
        log = logs / "output.log"
        code = turn.run({log: self.script}, env, self.at_once).get(log)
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

    def run(self, job, logs, env, turn):
        programs = [p for p in self.ask_make("list", f"LIST={self.lists}") if job.program in ("", pathlib.Path(p).stem)]
        outcome = Outcome()
        if programs:
            self.run_programs(programs, logs, env, turn)
            outcome = summarize(job, programs, logs)
        return job.failure(f"no test of {self.lists} ran") if outcome == Outcome() and not job.program else outcome

    def ask_make(self, *arguments):
        return subprocess.check_output(["make", "-s", *arguments], cwd=WORK / self.build,
                                       env=environment({}), text=True, timeout=600).splitlines()

    def run_programs(self, programs, logs, env, turn):
        """Leaves logs and results as `make check` does. A program without a result is a failure."""
        for_c, for_python = self.ask_make("test-commands")
        scripts = {logs / pathlib.Path(p).with_suffix(".log"):
                   f"cd {self.build}; {for_python if p.endswith('.py') else for_c}{p}" for p in programs}
        for log, code in turn.run(scripts, {**env, **self.env, "TEST_KIND": self.kinds}, self.at_once).items():
            log.with_suffix(".trs").write_text(f":test-result: {RESULTS.get(code, 'FAIL')}\n")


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
