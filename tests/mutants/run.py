#!/usr/bin/python3
"""Planted bugs, each of which a test must catch.

    run.py [NAME…] [--keep DIR]

Each NAME.patch here is a unified diff against the sources, below a sentence on
what it breaks and a line that names the rung of tests/README.md that must
catch it, the cheapest one that does:

    Rung: unit PROGRAM          tests/unit/PROGRAM
    Rung: crash [TEST]          tests/crash/test_crash
    Rung: cluster FILE [TEST]   tests/cluster/FILE
    Rung: chaos OPTIONS         tests/chaos/chaos.py
    Rung: sim OPTIONS           tests/sim/sim

The sources are copied and built once. Each rung that is needed must pass
there; then each patch is applied, what depends on it is built again, and its
rung must fail. A patch that no longer applies, a mutant that does not compile
and one that survives are failures; so is a rung that only ran out of time.
"""
import argparse
import atexit
import os
import pathlib
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time

HERE = pathlib.Path(__file__).resolve().parent
SOURCE = HERE.parent.parent
LIMIT = 240  # seconds for one rung
NEEDS = {"cluster": ["all", "tests/cluster/syncspy.so", "tests/cluster/clockshift.so", "tests/cluster/guest",
                     *(f"tests/cluster/program-{way}" for way in ("shared", "bundled", "static"))],
         "chaos": ["all"],
         "sim": ["tests/sim/sim"],
         "crash": ["tests/crash/test_crash"]}
# What tells of a failure, in the words of cmocka, unittest, chaos and the simulation.
TELLING = re.compile(r"WRONG .*|AssertionError.*|harness\.\w*Error.*|FAIL: .*|\[  FAILED  \] \w+"
                     r"|\[   LINE   \].*|.*Assertion.*failed.*|sim: seed \d+: .*")


class Mutant:
    def __init__(self, path):
        self.path, self.name = path, path.stem
        text = path.read_text()
        self.what = text.splitlines()[0]
        self.rung = re.search(r"^Rung: (.*)$", text, re.M)[1]


class Workshop:
    def __init__(self, directory):
        self.dir = pathlib.Path(directory)
        self.src, self.build = self.dir / "src", self.dir / "build"

    def copy(self):
        for name in self.must(["build-aux/source-files"], SOURCE).splitlines():
            (self.src / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(SOURCE / name, self.src / name)
        self.must(["./autogen.sh"], self.src)
        self.build.mkdir()
        self.must([str(self.src / "configure"), "-q"], self.build)

    def must(self, command, cwd):
        done = subprocess.run(command, cwd=cwd, text=True, capture_output=True)
        if done.returncode != 0:
            sys.exit(f"{' '.join(command)}: exit {done.returncode}\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
        return done.stdout

    def patch(self, mutant, back=False):
        command = ["patch", "-p1", "-s", "-f", "--no-backup-if-mismatch", "-i", str(mutant.path)]
        done = subprocess.run(command + (["-R"] if back else []), cwd=self.src, text=True,
                              capture_output=True)
        return done.returncode == 0

    def make(self, rung):
        """One after the other: "all" is a make of its own, and may build the same file."""
        kind, *words = shlex.split(rung)
        for target in NEEDS.get(kind) or [f"tests/unit/{words[0]}", "ext/flotilla.so"]:
            done = subprocess.run(["make", "-j2", "-s", target], cwd=self.build, text=True,
                                  capture_output=True)
            if done.returncode != 0:
                break
        return done

    def command(self, rung):
        kind, *words = shlex.split(rung)
        if kind == "unit":
            return [str(self.build / "tests/unit" / words[0]), *words[1:]]
        if kind == "crash":
            return [str(self.build / "tests/crash/test_crash"), *words]
        if kind == "sim":
            return [str(self.build / "tests/sim/sim"), *words]
        if kind == "cluster":
            return [sys.executable, str(self.src / "tests/cluster" / words[0]), *words[1:]]
        return [sys.executable, str(self.src / "tests/chaos/chaos.py"),
                "--keep", str(self.dir / "kept"), *words]

    def test(self, rung):
        """(exit code or None when the time was up, the first telling lines)"""
        env = {**os.environ, "TEST_BUILDDIR": str(self.build), "TEST_SRCDIR": str(self.src),
               "TEST_PRELOAD": "", "PYTHONDONTWRITEBYTECODE": "1"}
        env.pop("CHAOS_NAMESPACE", None)
        process = subprocess.Popen(self.command(rung), cwd=self.build, env=env, text=True,
                                   stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                                   errors="replace", start_new_session=True)
        atexit.register(end_group, process)
        try:
            output = process.communicate(timeout=LIMIT)[0]
        except subprocess.TimeoutExpired:
            end_group(process)
            return None, "ran out of time"
        if "[==========] 0 test(s) run." in output:
            return None, "no such test"
        telling = [m[0].strip() for m in map(TELLING.search, output.splitlines()) if m]
        return process.returncode, (telling or output.splitlines()[-1:] or ["nothing said"])[0]


def end_group(process):
    """A test ends its daemons by itself when it is asked to."""
    for sig in (signal.SIGTERM, signal.SIGKILL):
        if process.poll() is None:
            os.killpg(process.pid, sig)
            try:
                process.communicate(timeout=30)
            except subprocess.TimeoutExpired:
                pass


def judge(shop, mutant):
    """(caught, how)"""
    if not shop.patch(mutant):
        return False, "the patch does not apply"
    try:
        built = shop.make(mutant.rung)
        if built.returncode != 0:
            return False, "does not compile: " + built.stderr[-300:]
        code, how = shop.test(mutant.rung)
        return code not in (0, None), how if code != 0 else "SURVIVED"
    finally:
        shop.patch(mutant, back=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("names", nargs="*")
    parser.add_argument("--keep", help="work here, and leave it there")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    mutants = [Mutant(p) for p in sorted(HERE.glob("*.patch"))
               if not options.names or p.stem in options.names]
    if not mutants or len(mutants) < len(options.names):
        sys.exit("no such mutant")
    directory = options.keep or tempfile.mkdtemp(prefix="flo-mutants-")
    if not options.keep:
        atexit.register(shutil.rmtree, directory, ignore_errors=True)
    begin = time.monotonic()
    shop = Workshop(directory)
    shop.copy()
    bad = 0
    for rung in sorted({m.rung for m in mutants}):
        built = shop.make(rung)
        if built.returncode != 0:
            sys.exit(f"the sources do not build: {built.stderr[-2000:]}")
        code, how = shop.test(rung)
        print(f"{'passes' if code == 0 else 'FAILS'} without a bug: {rung}"
              + (f": {how}" if code else ""), flush=True)
        bad += code != 0
    print(f"{'MUTANT':26}{'':10}{'SECONDS':>8}  RUNG, AND WHAT IT SAID", flush=True)
    for mutant in mutants:
        start = time.monotonic()
        caught, how = judge(shop, mutant)
        bad += not caught
        print(f"{mutant.name:26}{'caught' if caught else 'NOT':10}{time.monotonic() - start:8.1f}  "
              f"{mutant.rung}: {how[:160]}", flush=True)
    print(f"{len(mutants)} mutants, {bad} failures, {time.monotonic() - begin:.0f} s")
    sys.exit(1 if bad else 0)


if __name__ == "__main__":
    main()
