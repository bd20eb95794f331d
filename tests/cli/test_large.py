#!/usr/bin/python3
"""tests/bench/large: its sizes and room, whose inserts count, its tables, and a run so short that
its figures mean nothing.

Environment: TEST_BUILDDIR (where the binaries are; default: the source tree).
"""
import json
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import time
import unittest

SOURCE = pathlib.Path(os.environ.get("TEST_SRCDIR") or pathlib.Path(__file__).parents[2]).resolve()
BUILD = pathlib.Path(os.environ.get("TEST_BUILDDIR") or SOURCE).resolve()
LARGE = SOURCE / "tests/bench" / "large"
LIMIT_S = 300

sys.dont_write_bytecode = True
sys.path[:0] = [str(LARGE), str(SOURCE / "tests/bench" / "peers"), str(SOURCE / "tests" / "cluster")]

import data
import others
import report
import room
import suite
from statements import STATEMENTS

MB = 1 << 20

# ---- Fixture ------------------------------------------------------------------


def side(seconds, error="", **more):
    noticed = {"ms": [1.0, 2.0, 30.0], "errors": []}
    return {"seconds": seconds, "peak_bytes": 16 * MB, "error": error,
            "others": {"leader": noticed, "follower": noticed}, **more}


def size(*rounds, error=""):
    """Seconds of plain SQLite and of Flotilla in each round, for all statements alike."""
    peaks = {1: 50 * MB, 2: 90 * MB, 3: 40 * MB}
    return {"name": "20M", "node": 2, "idle": side(0)["others"], "rounds": [
        {s.name: {"plain": side(plain),
                  "flotilla": side(flotilla, error, equal_s=0.1, node_peak_bytes=peaks,
                                   restarted=[], elections=1)} for s in STATEMENTS}
        for plain, flotilla in rounds]}


def cells(line):
    return [cell.strip() for cell in line.strip("|").split("|")]


# ---- Tests ---------------------------------------------------------------------


class TestRoom(unittest.TestCase):
    # What is printed of a size can be typed again.
    def test_sizes(self):
        for text, n in (("20M", 20 * MB), ("1G", 1 << 30), ("1536M", 1536 * MB)):
            self.assertEqual((room.parse_size(text), room.size_text(n)), (n, text))
        self.assertEqual(room.size_text(2048 * MB), "2G")
        for wrong in ("", "20", "M", "0M", "-1G", "1.5G", "1T"):
            with self.assertRaises(ValueError):
                room.parse_size(wrong)

    # Each of three replicas, its WAL and its log have room, and the plain copy.
    def test_needed(self):
        self.assertGreater(room.needed(1 << 30), (3 * 3 + 2) << 30)
        need = room.needed(100 * MB)
        self.assertEqual(room.lacking(100 * MB, need), "")
        self.assertIn("GiB of disk", room.lacking(100 * MB, need - 1))


class TestData(unittest.TestCase):
    # As large as asked for, and the same each time.
    def test_make(self):
        with tempfile.TemporaryDirectory() as d:
            files = [pathlib.Path(d, name) for name in "ab"]
            for file in files:
                data.make(file, 2 * MB)
            self.assertEqual(files[0].read_bytes(), files[1].read_bytes())
            self.assertLess(abs(files[0].stat().st_size - 2 * MB), MB)


class TestOthers(unittest.TestCase):
    # A line that is not whole yet is left for later.
    def test_parse(self):
        self.assertEqual(others.parse("1.0 1.5 \n2.0 2.5 database is locked\n3.0 3."),
                         [(1, 1.5, ""), (2, 2.5, "database is locked")])

    # One that began before or ended after counts: it had to wait.
    def test_during(self):
        inserts = [others.Insert(*times, "") for times in ((0, 1), (1, 3), (4, 5), (5, 9), (9, 10))]
        self.assertEqual(others.during(inserts, 2, 6), inserts[1:4])


class TestReport(unittest.TestCase):
    # Medians with their range, the median of the rounds' ratios, and the peak of the
    # statement's node apart from the others'.
    def test_costs(self):
        lines = report.markdown([size((1, 10), (2, 8), (4, 12))])
        self.assertEqual(cells(lines[2]), [
            "20M", STATEMENTS[0].name, "2.00 [1.00..4.00]", "10.00 [8.00..12.00]", "4.00", "16",
            "16", "90", "50", "0.10 [0.10..0.10]"])
        self.assertEqual(len({line.count("|") for line in lines if line}), 1)

    # What clients of another database noticed, with the elections of all rounds.
    def test_others(self):
        lines = report.markdown([size((1, 10), (2, 8))])
        self.assertEqual(cells(lines[-1]), ["20M", STATEMENTS[-1].name, *["2.0", "30.0", "30.0"] * 2,
                                            "0", "2"])

    # A statement that failed has no figures, and is named with its reason.
    def test_failed(self):
        failed = size((1, 10), error="SQLITE_TOOBIG")
        self.assertIn("failed", cells(report.markdown([failed])[2]))
        self.assertEqual(len(report.failures(failed)), len(STATEMENTS))
        self.assertIn("round 1, VACUUM, flotilla: SQLITE_TOOBIG", report.failures(failed)[-1])
        self.assertEqual(report.failures(size((1, 10))), [])


@suite.extra
class TestRun(unittest.TestCase):
    def start(self, directory, *arguments):
        return subprocess.Popen([sys.executable, LARGE / "run", "--build", BUILD, "--dir",
                                 directory, *arguments], text=True, stdout=subprocess.PIPE,
                                stderr=subprocess.PIPE)

    # The whole of it, short. Nothing is left behind.
    def test_small(self):
        with tempfile.TemporaryDirectory(dir=os.environ.get("TMPDIR", "/var/tmp")) as d:
            p = self.start(d, "--sizes", "2M,1000000G", "--rounds", "1", "--idle-seconds", "1",
                           "--json", f"{d}/json")
            out, err = p.communicate(timeout=LIMIT_S)
            self.assertEqual(p.returncode, 0, out + err)
            self.assertEqual(os.listdir(d), ["json"])
            document = json.loads(pathlib.Path(d, "json").read_text())
        self.assertIn("skipped: 1000000G needs", out)
        self.assertEqual([s["name"] for s in document["sizes"]], ["2M"])
        for results in document["sizes"][0]["rounds"][0].values():
            self.assertGreater(results["flotilla"]["seconds"], 0)
            self.assertGreater(len(results["flotilla"]["node_peak_bytes"]), 2)

    # Ctrl-C ends its nodes and removes their directories.
    def test_interrupted(self):
        with tempfile.TemporaryDirectory(dir=os.environ.get("TMPDIR", "/var/tmp")) as d:
            p = self.start(d, "--sizes", "2M", "--idle-seconds", "100")
            deadline = time.monotonic() + LIMIT_S
            while "small inserts" not in p.stderr.readline():
                self.assertLess(time.monotonic(), deadline)
            p.send_signal(signal.SIGINT)
            out, err = p.communicate(timeout=LIMIT_S)
            self.assertEqual(p.returncode, 1, out + err)
            self.assertIn("failed: interrupted", out)
            self.assertEqual(os.listdir(d), [])

    # A wrong size or number is a usage error, before anything is started.
    def test_usage(self):
        for arguments in (["--sizes", "20"], ["--rounds", "0"], ["--setting", "x"]):
            p = self.start("/var/tmp", *arguments)
            p.communicate(timeout=LIMIT_S)
            self.assertEqual(p.returncode, 2)


if __name__ == "__main__":
    suite.main()
