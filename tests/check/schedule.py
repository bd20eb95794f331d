"""Runs jobs in the order of their manners:

TIMED       judges wall-clock deadlines. One at a time
COMPUTING   only computes. Two at a time, after the builds and downloads that other jobs need
SHARED      runs many tests at once, and passes on a busy machine. One at a time

Timed jobs leave the cores idle, so builds and computing jobs begin beside them, with only the
processor time that nothing else wants.
"""
import collections
import functools
import os
import re
import shutil
import sys
import threading
import time

from steps import WORK, Outcome, end_of, run_script, say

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

    def run(self):
        timed, shared, computing = ([job for job in self.jobs if job.manner == manner]
                                    for manner in (TIMED, SHARED, COMPUTING))
        for need in timed[0].needs if timed else ():
            self.meet(need)
        self.timing = bool(timed)
        needs = {need.name: need for job in timed + computing + shared for need in job.needs}
        tasks = iter([functools.partial(self.meet, need) for need in needs.values()] +
                     [functools.partial(self.run_job, job) for job in computing])

        def work():
            for task in tasks:
                task()

        second = threading.Thread(target=work, daemon=True)
        second.start()
        for job in timed:
            self.run_job(job)
        self.timing = False
        work()
        second.join()
        for job in shared:
            self.run_job(job)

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
                met = self.met[need.name] = run_script(need.script, log, {}, self.must_idle()) == 0
                verdict = "ok" if met else "missing" if need.optional else "FAILED"
                say(headline(f"+ {need.name}", verdict, time.monotonic() - start, "" if met else log),
                    *(end_of(log) if verdict == "FAILED" else ()))
            return self.met[need.name]

    def run_job(self, job):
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
            outcome += step.run(job, LOGS / job.label / str(number), env, self.must_idle())
        seconds = time.monotonic() - start
        if outcome.passed + outcome.failed + outcome.skipped > 0:
            self.record.end(job, outcome, seconds)
        else:
            outcome = job.failure(f"this job runs no test of {job.program}; tests/check/jobs.py has each job's lists")
            outcome.again = ()
        say(headline(job.label, VERDICTS[outcome.state], seconds, outcome),
            *outcome.details, *(f"again: {command}" for command in dict.fromkeys(outcome.again)))
        self.outcomes[job.label] = outcome
