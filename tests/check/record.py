"""The last run of each job, for --list and --resume: build-check/jobs.json."""
import json
import os
import threading

from processes import WORK
from steps import Outcome

FILE = WORK / "jobs.json"


class Record:
    def __init__(self, sources):
        self.sources = sources
        self.lock = threading.Lock()
        try:
            self.runs = json.loads(FILE.read_text())
        except (FileNotFoundError, ValueError):
            self.runs = {}  # every job runs again

    def on_these_sources(self, label):
        run = self.runs.get(label, {})
        return run if run.get("sources") == self.sources else {}

    def failed_seeds(self, job):
        """A failure stands until the whole job has passed with that seed."""
        return self.on_these_sources(job.name).get("failed_seeds", [])

    def seconds(self, job):
        return self.runs.get(job.label, {}).get("seconds")

    def state(self, job):
        return "failed" if self.failed_seeds(job) else self.on_these_sources(job.label).get("state")

    def seed(self, job):
        return next(iter(self.failed_seeds(job)), self.on_these_sources(job.label).get("seed"))

    def earlier_pass(self, job):
        run = self.on_these_sources(job.label)
        if self.state(job) == "passed" and run["seed"] == job.seed:
            return Outcome(passed=run["passed"], skipped=run["skipped"])
        return None

    def begin(self, job):
        self.store(job.label, seed=job.seed, state="unfinished")

    def end(self, job, outcome, seconds):
        others = [seed for seed in self.failed_seeds(job) if seed != job.seed]
        if outcome.failed:
            self.store(job.name, failed_seeds=[job.seed, *others])
        elif not job.program:
            self.store(job.name, failed_seeds=others)
        self.store(job.label, state=outcome.state, seconds=round(seconds), passed=outcome.passed, skipped=outcome.skipped)

    def store(self, label, **run):
        with self.lock:
            self.runs[label] = {"seconds": self.runs.get(label, {}).get("seconds"), **self.on_these_sources(label),
                                **run, "sources": self.sources}
            new = FILE.with_suffix(".new")
            new.write_text(json.dumps(self.runs, indent=1))
            os.replace(new, FILE)
