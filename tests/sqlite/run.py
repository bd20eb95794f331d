#!/usr/bin/python3
"""SQLite's own test scripts on replicated databases, beside plain SQLite.

    run.py BUILT [NAME…] [--workers 2] [--limit 1200]

BUILT is the folder that ./build has filled. A NAME is a script's, without .test,
and may have wildcards: `trans attach*`; `sample` stands for those in
sample.txt; without any, all run that left-out.txt does not name. Each runs on a cluster
of three nodes. If a test fails there, the script runs on plain SQLite in WAL mode. Where
the two disagree, plain SQLite with a rollback journal is asked, too: it may choose a
page size when WAL mode has fixed it already.

README.md says what fails the run. The logs are in BUILT/MODE/, the differences in
BUILT/differences.tsv.
"""
import argparse
import atexit
import fnmatch
import hashlib
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import traceback

import judge

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "cluster"))
import harness  # noqa: E402

# A node has 256 databases at most, and they cannot be reused: after so many, the next
# cluster is started, while a script has this many more before it has to wait.
FULL = 160
SETTINGS = {"FLOTILLA_MAX_DATABASES": "256", "FLOTILLA_SCRUB_RATE": "0"}
LOG_BYTES = 50_000  # of each node, for a script that differs
SHOWN = 8  # objections to one script
FOLDERS = ["test", "ext/rtree", "ext/fts5/test", "ext/session"]
# It waits for a file to shrink, which needs auto_vacuum to be set before the WAL mode.
ENDLESS_IN_WAL_MODE = {"incrvacuum2"}
# Some scripts open all files that they can. Others need a file that they may not write to.
CONFINED = ["prlimit", "--nofile=4096"]
if os.geteuid() == 0:
    CONFINED += ["setpriv", "--bounding-set=-dac_override", "--inh-caps=-dac_override"]


# ---- What is to run ----------------------------------------------------------------


def read_table(name):
    """Lines of a file here, in words; # begins a comment."""
    lines = (HERE / name).read_text().splitlines()
    return [words for line in lines if (words := line.partition("#")[0].split())]


def find_scripts(source, wanted):
    found = {p.stem: p for folder in FOLDERS for p in sorted((source / folder).glob("*.test"))}
    if "sample" in wanted:
        wanted = [w for w in wanted if w != "sample"] + [words[0] for words in read_table("sample.txt")]
    if wanted:
        unknown = [w for w in wanted if not fnmatch.filter(found, w)]
        if unknown:
            sys.exit(f"no such script: {' '.join(unknown)}")
        return [p for name, p in found.items() if any(fnmatch.fnmatch(name, w) for w in wanted)]
    left_out = [words[0] for words in read_table("left-out.txt")]
    return [p for name, p in found.items() if not any(fnmatch.fnmatch(name, w) for w in left_out)]


# ---- Clusters -------------------------------------------------------------------


class Clusters:
    """Those of one worker: the newest has the new databases; when it is nearly full
    the next one is started."""

    def __init__(self, files):
        self.files = files
        self.running = []
        self.complaints = []
        self.next()

    def next(self):
        if interrupted.is_set():
            raise Interrupted
        cluster = harness.Cluster(3, {**harness.PATIENT, **SETTINGS})
        self.running.append(cluster)
        new = self.files / "new"
        new.write_text(f"{cluster.dir}\n")
        new.rename(self.files / "current")
        if len(self.running) > 2:
            self.end_first()

    def make_room(self):
        if len(list(self.running[-1][1].dir.glob("*.db"))) > FULL:
            self.next()

    def end_first(self):
        cluster = self.running.pop(0)
        try:
            self.complaints += differing_replicas(cluster)
            cluster.stop()
        except (AssertionError, OSError, subprocess.TimeoutExpired) as e:
            self.complaints.append(f"{cluster.dir}: {e}")
        shutil.rmtree(cluster.base, ignore_errors=True)

    def end(self):
        while self.running:
            self.end_first()


def differing_replicas(cluster):
    """Scripts damage schemas on purpose: what SQLite complains of is a fault only if
    it does not do so on all nodes. An empty file is what a connection left that was
    opened before the extension was loaded, and did nothing."""
    done = cluster.cli("verify", "--pages", "--dir", str(cluster.dir), limit=120)
    bad = [line for line in done.stdout.splitlines()[1:] if "identical" not in line]
    if done.returncode != 0:
        bad.append(f"verify: exit {done.returncode}: {done.stderr[:200]}")
    bad += [f"node {node.id} has ended:\n{node.log()[-2000:]}" for node in cluster if not node.pid()]
    for path in sorted(p for p in cluster[1].dir.glob("*.db") if p.stat().st_size > 0):
        said = {check_integrity(node.dir / path.name) for node in cluster}
        if len(said) > 1:
            bad.append(f"{path}: integrity_check differs: {said}")
    return bad


def check_integrity(path):
    done = subprocess.run(["sqlite3", f"file:{path}?mode=ro", "PRAGMA integrity_check(3)"],
                          capture_output=True, text=True, errors="replace", timeout=60)
    return (done.stdout + done.stderr)[:300]


# ---- One script --------------------------------------------------------------------


class Worker:
    def __init__(self, built, limit, scratch, number):
        self.built, self.limit = built, limit
        self.files = scratch / f"files{number}"
        self.folder = scratch / f"work{number}"
        self.files.mkdir()
        self.clusters = None
        makers = [built / "testfixture", HERE / "replicated.tcl", HERE / "run.py"]
        self.version = hashlib.sha256(b"".join(path.read_bytes() for path in makers)).hexdigest()

    def result(self, mode, script):
        """A log of plain SQLite is used again if the script exited, and the same programs made it."""
        log = self.built / mode / f"{script.stem}.log"
        end = log.with_suffix(".end")
        how, _, version = (end.read_text() if end.exists() else "").partition("\n")
        if mode == "flotilla" or version != self.version or not judge.has_exited(how):
            log.parent.mkdir(exist_ok=True)
            end.unlink(missing_ok=True)
            how = self.run(mode, script, log)
            end.write_text(f"{how}\n{self.version}")
        return judge.Result(script.stem, log.read_text(errors="replace"), how)

    def run(self, mode, script, log):
        if interrupted.is_set():
            raise Interrupted
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir()
        if mode == "flotilla" and self.clusters is None:
            self.clusters = Clusters(self.files)
        env = harness.child_environment({
            "SQLITE_TMPDIR": str(self.files),  # every testfixture draws the same "random" file names
            "SUITE_HOME": str(HERE), "SUITE_MODE": mode, "SUITE_FILES": str(self.files),
            "SUITE_EXTENSION": str(harness.EXTENSION.with_suffix("")), "SUITE_SCRIPT": str(script)})
        begun = time.monotonic()
        with open(log, "wb") as out:
            process = subprocess.Popen(
                [*CONFINED, self.built / "testfixture", script, "--testdir=.", "--verbose=1", "--maxerror=300"],
                cwd=self.folder, env=env, stdin=subprocess.DEVNULL, stdout=out, stderr=out,
                start_new_session=True)
            harness.started_processes.append(process)
            how = self.wait(process, begun)
        for path in self.files.glob("t*-*.db*"):
            path.unlink()
        return how

    def keep_node_logs(self, script):
        """They go with their cluster, and a rare fault may not come again."""
        (self.built / "flotilla" / f"{script.stem}.nodes").write_text(
            "".join(node.log()[-LOG_BYTES:] for cluster in self.clusters.running for node in cluster))

    def wait(self, process, begun):
        """Its end, or that of its time; then its children end, too."""
        how = None
        while how is None:
            try:
                how = f"exit {process.wait(0.2)}"
            except subprocess.TimeoutExpired:
                if time.monotonic() - begun > self.limit:
                    how = "timeout"
                elif self.clusters is not None:
                    self.clusters.make_room()
        try:
            os.killpg(process.pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
        process.wait()
        return how


# ---- Comparing -------------------------------------------------------------------


def compare(worker, script):
    """Returns the replicated run, and its differences from plain SQLite."""
    replicated, plain = worker.result("flotilla", script), []
    found = judge.differences(replicated, plain)
    if found:
        worker.keep_node_logs(script)
    for mode in ["plain"] if script.stem in ENDLESS_IN_WAL_MODE else ["wal", "plain"]:
        if found.keys() - {"END"}:
            plain.append(worker.result(mode, script))
            found = judge.differences(replicated, plain)
    return replicated, found


class Report:
    def __init__(self, total, known, table):
        self.total, self.known, self.table = total, known, table
        self.equal, self.different, self.not_run, self.failed = [], [], [], []
        self.least = {script: int(tests) for script, tests in read_table("sample.txt")}
        self.done = 0
        self.lock = threading.Lock()

    def add(self, script, replicated, found):
        entries = self.known.get(script, [])
        objections = judge.objections(entries, replicated, found)
        if len(replicated.tests) < self.least.get(script, 0):
            objections.append(f"it ran {len(replicated.tests)} tests, but sample.txt has {self.least[script]}")
        with self.lock:
            self.done += 1
            (self.not_run if replicated.cut_short else self.different if found else self.equal).append(script)
            if objections:
                self.failed.append(script)
            for test, got in found.items():
                print(script, test, got, sep="\t", file=self.table, flush=True)
            if found or objections:
                why = "FAILED" if objections else ", ".join(sorted({entry.reason for entry in entries}))
                print(f"{script}: {len(found)} of {len(replicated.tests)} differ: {why}  [{self.done}/{self.total}]")
            for objection in objections[:SHOWN]:
                print(f"    {objection[:800]}")
            if len(objections) > SHOWN:
                print(f"    … and {len(objections) - SHOWN} more")
            sys.stdout.flush()

    def summarize(self):
        print(f"{self.total} scripts: {len(self.equal)} equal, {len(self.different)} with differences, "
              f"{len(self.not_run)} not run to their end")
        for title, scripts in [("not run to their end", self.not_run), ("FAILED", self.failed)]:
            if scripts:
                print(f"{title}: {' '.join(sorted(scripts))}")


class Interrupted(Exception):
    """This process ends: nothing more is started."""


interrupted = threading.Event()


def run_all(scripts, workers, report):
    """Each worker takes the next script; returns what was wrong with replicas, and
    with this program."""
    left = iter(scripts)
    complaints = []

    def work(worker):
        try:
            for script in left:
                report.add(script.stem, *compare(worker, script))
            if worker.clusters is not None:
                worker.clusters.end()
                complaints.extend(worker.clusters.complaints)
        except Interrupted:
            pass
        except Exception:
            complaints.append(traceback.format_exc())

    # Daemon threads: when this process is told to end, harness.py ends the rest.
    atexit.register(interrupted.set)
    threads = [threading.Thread(target=work, args=(w,), daemon=True) for w in workers]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return complaints


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("built", type=pathlib.Path)
    parser.add_argument("names", nargs="*", metavar="NAME")
    parser.add_argument("--workers", type=int, default=2)
    parser.add_argument("--limit", type=int, default=1200, help="seconds for one script")
    arguments = parser.parse_intermixed_args()
    built = arguments.built.resolve()
    # Much is synced that nobody will need after a power loss.
    memory = pathlib.Path("/dev/shm")
    if "TMPDIR" not in os.environ and os.access(memory, os.W_OK) and shutil.disk_usage(memory).free > 4 << 30:
        tempfile.tempdir = str(memory)
    scratch = pathlib.Path(harness.make_directory())
    scripts = find_scripts(built / "source", arguments.names)
    known = judge.read_known((HERE / "known.txt").read_text())
    report = Report(len(scripts), known, open(built / "differences.tsv", "w"))
    workers = [Worker(built, arguments.limit, scratch, i) for i in range(min(arguments.workers, len(scripts)))]
    complaints = run_all(scripts, workers, report)
    report.summarize()
    for complaint in complaints:
        print(complaint)
    print("replicas: NOT ALL EQUAL, see above" if complaints else "replicas: all equal")
    sys.exit(1 if complaints or report.failed else 0)


if __name__ == "__main__":
    main()
