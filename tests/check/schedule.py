"""Runs jobs by their manners:

TIMED       judges wall-clock deadlines. These come first, one at a time
SHARED      passes on a busy machine. The next begins when the last program of this one has begun
COMPUTING   only computes. Two at a time, after the builds and downloads that other jobs need

Tests wait much of the time, so builds and computing jobs run beside them. Beside a timed job, they
get only the processor time that nothing else wants.
"""
import collections
import functools
import os
import re
import shutil
import sys
import threading
import time

from processes import WORK, Machine, Turn, in_thread, run_script
from steps import Outcome, end_of, say

TIMED, SHARED, COMPUTING = "timed", "shared", "computing"
LOGS = WORK / "logs"
VERDICTS = {"passed": "ok", "incomplete": "incomplete", "failed": "FAILED"}


def announce(name):
    if sys.stdout.isatty():
        say(f"{name} ...")


def headline(name, verdict, seconds, remark=""):
    return f"{name:34} {verdict:11}{seconds:5.0f} s" + (f"  ({remark})" if remark else "")


class Schedule:
    def __init__(self, jobs, record, outcomes):
        """Each job that ends gets an entry in `outcomes`."""
        self.jobs, self.record, self.outcomes = jobs, record, outcomes
        self.met = {}  # by the name of a need
        self.need_locks = collections.defaultdict(threading.Lock)
        self.timing = False
        self.urgent = []  # the needs without which no timed job can begin

    def run(self):
        timed, shared, computing = ([job for job in self.jobs if job.manner == manner]
                                    for manner in (TIMED, SHARED, COMPUTING))
        self.timing, self.urgent = bool(timed), timed[0].needs if timed else []
        needs = {need.name: need for job in timed + shared + computing for need in job.needs}
        tasks = iter([functools.partial(self.meet, need) for need in needs.values()] +
                     [functools.partial(self.run_job, job, Turn(Machine(), self.must_idle)) for job in computing])

        def work():
            for task in tasks:
                task()

        threads = [in_thread(work), in_thread(work)]
        for job in timed:
            self.run_job(job, Turn(Machine()))
        self.timing = False
        for thread in threads if timed else ():  # beside shared jobs, what began idly would starve
            thread.join()
        machine = Machine()
        for job in shared:
            turn = Turn(machine)
            threads.append(in_thread(self.run_job, job, turn))
            turn.passed_on.wait()
        for thread in threads:
            thread.join()

    def must_idle(self):
        return self.timing and threading.current_thread() is not threading.main_thread()

    def meet(self, need):
        """True if the need is met. Each is tried once in a run."""
        if not all(self.meet(earlier) for earlier in need.after):
            return False
        with self.need_locks[need.name]:
            if need.name not in self.met:
                announce(f"+ {need.name}")
                log, start = LOGS / (re.sub(r"\W+", "-", need.name) + ".log"), time.monotonic()
                idle = self.must_idle() and need not in self.urgent
                met = self.met[need.name] = run_script(need.script, log, {}, idle) == 0
                verdict = "ok" if met else "missing" if need.optional else "FAILED"
                say(headline(f"+ {need.name}", verdict, time.monotonic() - start, "" if met else log),
                    *(end_of(log) if verdict == "FAILED" else ()))
            return self.met[need.name]

    def run_job(self, job, turn):
        try:
            self.outcomes[job.label] = self.run_steps(job, turn)
        finally:
            turn.passed_on.set()

    def run_steps(self, job, turn):
        self.record.begin(job)
        shutil.rmtree(LOGS / job.label, ignore_errors=True)
        outcome, env = Outcome(), {"TEST_SEED": job.seed}
        for need in job.needs:
            if self.meet(need):
                env.update(need.env)
            elif need.optional and not os.environ.get("CI"):
                outcome.lacking += 1
            else:
                outcome = job.failure(f"did not run, because it needs the {need.name}; see {LOGS}")

        announce(job.label)
        start = time.monotonic()
        for number, step in enumerate(() if outcome.failed else job.steps, 1):
            turn.is_last = number == len(job.steps)
            outcome += step.run(job, LOGS / job.label / str(number), env, turn)
        seconds = time.monotonic() - start
        if outcome.passed + outcome.failed + outcome.skipped > 0:
            self.record.end(job, outcome, seconds)
        else:
            outcome = job.failure(f"this job runs no test of {job.program}; tests/check/jobs.py has each job's lists")
            outcome.again = ()
        say(headline(job.label, VERDICTS[outcome.state], seconds, outcome),
            *outcome.details, *(f"again: {command}" for command in dict.fromkeys(outcome.again)))
        return outcome
