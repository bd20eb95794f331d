"""The last run of each job, for --list and --resume: build-check/jobs.json."""
import json
import os
import threading

from steps import WORK, Outcome

FILE = WORK / "jobs.json"


class Record:
    def __init__(self, sources):
        self.sources = sources
        self.lock = threading.Lock()
        try:
            self.runs = json.loads(FILE.read_text())
        except (FileNotFoundError, ValueError):
            self.runs = {}  # every job runs again

    def on_these_sources(self, job):
        run = self.runs.get(job.label, {})
        return run if run.get("sources") == self.sources else {}

    def seconds(self, job):
        return self.runs.get(job.label, {}).get("seconds")

    def state(self, job):
        return self.on_these_sources(job).get("state")

    def seed(self, job):
        return self.on_these_sources(job).get("seed")

    def earlier_pass(self, job):
        run = self.on_these_sources(job)
        if run.get("state") == "passed" and run["seed"] == job.seed:
            return Outcome(passed=run["passed"], skipped=run["skipped"])
        return None

    def begin(self, job):
        self.store(job.label, job.seed, state="unfinished")

    def end(self, job, outcome, seconds):
        """A job that lacked root or a download has not passed: it may have them next time."""
        state = "failed" if outcome.failed else "incomplete" if outcome.lacking else "passed"
        self.store(job.label, job.seed, state=state, seconds=round(seconds),
                   passed=outcome.passed, skipped=outcome.skipped)
        if job.program and outcome.failed:
            self.store(job.name, job.seed, state=state)

    def store(self, label, seed, **run):
        with self.lock:
            self.runs.setdefault(label, {}).update(run, seed=seed, sources=self.sources)
            new = FILE.with_suffix(".new")
            new.write_text(json.dumps(self.runs, indent=1))
            os.replace(new, FILE)
