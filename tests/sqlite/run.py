#!/usr/bin/python3
"""SQLite's own test scripts on replicated databases, beside plain SQLite.

    run.py BUILT [NAME…] [--workers 2] [--limit 400]

BUILT is the folder that ./build has filled. A NAME is a script's, without .test,
and may have wildcards: `trans attach*`; `sample` stands for those in
sample.txt; without any, all run that left-out.txt does not name. Each runs on plain
SQLite in WAL mode, once, and on a cluster of three nodes. Where the two disagree,
plain SQLite with a rollback journal is asked, too: it may choose a page size when WAL
mode has fixed it already.

What fails the run: a test that differs and is not in known.txt; replicas that are
not equal page by page, or that SQLite finds damaged on one node only. The logs are
in BUILT/MODE/, the differences in BUILT/differences.tsv.
"""
import argparse
import atexit
import fnmatch
import os
import pathlib
import queue
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import traceback

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "cluster"))
import harness  # noqa: E402

# A node has 256 databases at most, and they cannot be reused: after so many, the next
# cluster is started, while a script has this many more before it has to wait.
FULL = 160
SETTINGS = {"FLOTILLA_MAX_DATABASES": "256", "FLOTILLA_SCRUB_RATE": "0"}
LOG_BYTES = 50_000  # of each node, for a script that differs
SHOWN = 8  # differences of one script
FOLDERS = ["test", "ext/rtree", "ext/fts5/test", "ext/session"]


# ---- What is to run, and what may differ -------------------------------------------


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


class Known:
    """known.txt: a script, its tests that may differ, why."""

    def __init__(self):
        self.lines = {}
        for script, tests, reason in read_table("known.txt"):
            self.lines.setdefault(script, []).append((tests.split(","), reason))

    def reason(self, script, test):
        for tests, reason in self.lines.get(script, []):
            if any(fnmatch.fnmatch(test, t) for t in tests):
                return reason
        return None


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


class Result:
    """The tests of one run: name to "ok" or what came instead."""

    def __init__(self, log, how, seconds):
        text = log.read_text(errors="replace")
        self.how, self.seconds = how, seconds
        self.tests = {}
        self.ended = bool(re.search(r"^\d+ errors out of \d+ tests", text, re.M))
        parts = re.split(r"^(\S[^\n]*?)\.\.\.(?= Ok$| Omitted$|\n|$)", text, flags=re.M)
        for name, rest in zip(parts[1::2], parts[2::2]):
            name = re.sub(r"\s", "_", name)
            key, again = name, 1
            while key in self.tests:
                again += 1
                key = f"{name}#{again}"
            self.tests[key] = "ok" if rest.startswith(" Ok") else plain_words(rest)


def plain_words(text):
    """What came instead of the expected, without the names that the harness gives."""
    text = re.split(r"\nSQLite 20|\n\d+ errors out of", text)[0]
    text = re.sub(r"([^\s{}\[\]]*/)?t\d+-\d+\.db", "FILE", text)
    text = re.sub(r"/[^\s{}\[\]]*/work\d+/", "./", text)
    return re.sub(r"\s+", " ", text).strip()


class Worker:
    def __init__(self, built, limit, scratch, number):
        self.built, self.limit = built, limit
        self.files = scratch / f"files{number}"
        self.folder = scratch / f"work{number}"
        self.files.mkdir()
        self.clusters = None

    def result(self, mode, script):
        """Plain SQLite is asked once."""
        log = self.built / mode / f"{script.stem}.log"
        end = log.with_suffix(".end")
        if mode == "flotilla" or not end.exists():
            log.parent.mkdir(exist_ok=True)
            end.write_text("{}\n{:.1f}\n".format(*self.run(mode, script, log)))
        how, seconds = end.read_text().split("\n")[:2]
        return Result(log, how, float(seconds))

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
            process = subprocess.Popen(  # some scripts open all files that they can
                ["prlimit", "--nofile=4096", self.built / "testfixture", script, "--testdir=.", "--verbose=1", "--maxerror=300"],
                cwd=self.folder, env=env, stdin=subprocess.DEVNULL, stdout=out, stderr=out,
                start_new_session=True)
            harness.started_processes.append(process)
            how = self.wait(process, begun)
        for path in self.files.glob("t*-*.db*"):
            path.unlink()
        return how, time.monotonic() - begun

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
    """[(test, what came, what plain SQLite says)] of all that differ."""
    replicated = worker.result("flotilla", script)
    wal = worker.result("wal", script)
    found = differences(replicated, [wal])
    if found:
        worker.keep_node_logs(script)
        found = differences(replicated, [wal, worker.result("plain", script)])
    return found, replicated


def differences(replicated, plain):
    """A test that did not run says nothing, if the script came to its end."""
    found = []
    for test, got in replicated.tests.items():
        expected = [p.tests[test] for p in plain if test in p.tests]
        if expected and got not in [*expected, "ok"]:
            found.append((test, got, expected[0]))
    if not replicated.ended and any(p.ended for p in plain):
        last = list(replicated.tests or ["nothing"])[-1]
        found.append(("END", f"{replicated.how} after {last}", "came to its end"))
    return found


class Report:
    def __init__(self, total, table):
        self.all = open(table, "w", buffering=1)
        self.total, self.done, self.equal, self.known, self.new = total, 0, 0, 0, 0
        self.reasons = Known()
        self.equal_now = []
        self.lock = threading.Lock()

    def add(self, script, found, replicated):
        with self.lock:
            self.done += 1
            for difference in found:
                print(script.stem, *difference, sep="\t", file=self.all)
            new = [f for f in found if not self.reasons.reason(script.stem, f[0])]
            self.equal += not found
            self.known += bool(found) and not new
            self.new += bool(new)
            if not found:
                self.equal_now += {script.stem} & self.reasons.lines.keys()
                return
            reasons = sorted({self.reasons.reason(script.stem, test) or "NOT KNOWN" for test, *_ in found})
            print(f"{script.stem}: {len(found)} of {len(replicated.tests)} differ: {', '.join(reasons)}"
                  f"  [{self.done}/{self.total}]", flush=True)
            for test, got, expected in new[:SHOWN]:
                print(f"    {test}\n        here:  {got[:400]}\n        plain: {expected[:400]}", flush=True)
            if len(new) > SHOWN:
                print(f"    … and {len(new) - SHOWN} more", flush=True)


class Interrupted(Exception):
    """This process ends: nothing more is started."""


interrupted = threading.Event()


def run_all(scripts, workers, report):
    """Each worker takes the next script; returns what was wrong with replicas, and
    with this program."""
    left = queue.SimpleQueue()
    for script in scripts:
        left.put(script)
    complaints = []

    def work(worker):
        try:
            while not left.empty():
                script = left.get_nowait()
                report.add(script, *compare(worker, script))
            if worker.clusters is not None:
                worker.clusters.end()
                complaints.extend(worker.clusters.complaints)
        except (Interrupted, queue.Empty):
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
    parser.add_argument("--limit", type=int, default=400, help="seconds for one script")
    arguments = parser.parse_intermixed_args()
    built = arguments.built.resolve()
    # Much is synced that nobody will need after a power loss.
    memory = pathlib.Path("/dev/shm")
    if "TMPDIR" not in os.environ and os.access(memory, os.W_OK) and shutil.disk_usage(memory).free > 4 << 30:
        tempfile.tempdir = str(memory)
    scratch = pathlib.Path(harness.make_directory())
    scripts = find_scripts(built / "source", arguments.names)
    report = Report(len(scripts), built / "differences.tsv")
    workers = [Worker(built, arguments.limit, scratch, i) for i in range(min(arguments.workers, len(scripts)))]
    complaints = run_all(scripts, workers, report)
    print(f"{len(scripts)} scripts: {report.equal} equal, {report.known} with known differences, {report.new} with others")
    if report.equal_now:
        print(f"equal now, though in known.txt: {' '.join(sorted(report.equal_now))}")
    for complaint in complaints:
        print(complaint)
    print("replicas: NOT ALL EQUAL, see above" if complaints else "replicas: all equal")
    sys.exit(1 if complaints or report.new else 0)


main()
