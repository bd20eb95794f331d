#!/usr/bin/python3
"""tests/bench/width: runs so short that their figures mean nothing.

Environment: TEST_BUILDDIR (where the binaries are; default: the source tree).
"""
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import unittest

SOURCE = pathlib.Path(os.environ.get("TEST_SRCDIR") or pathlib.Path(__file__).parents[2]).resolve()
BUILD = pathlib.Path(os.environ.get("TEST_BUILDDIR") or SOURCE).resolve()
LIMIT_S = 300

sys.dont_write_bytecode = True
sys.path.insert(0, str(SOURCE / "tests" / "cluster"))

import suite


@suite.extra
class TestRun(unittest.TestCase):
    def width(self, *arguments):
        return subprocess.run([sys.executable, SOURCE / "tests/bench" / "width" / "run", "--build", BUILD, *arguments],
                              text=True, capture_output=True, check=False, timeout=LIMIT_S)

    # Only the chosen rows are measured, and nothing is left behind.
    def test_only(self):
        rows = ["drop, small", "undo of one row, small", "extension: scan, small", "libSQL: scan, small",
                "flotilla sql: .dump, small"]
        with tempfile.TemporaryDirectory(dir=os.environ.get("TMPDIR", "/var/tmp")) as d:
            p = self.width("--only", "|".join(rows), "--rounds", "1", "--dir", d, "--json", f"{d}/json")
            self.assertEqual(p.returncode, 0, p.stdout + p.stderr)
            self.assertEqual(os.listdir(d), ["json"])
            self.assertEqual(list(json.loads(pathlib.Path(d, "json").read_text())), rows)

    # A mistyped choice is a usage error, not an empty table.
    def test_usage(self):
        for arguments in (["--only", "no such row"], ["--only", "("], ["--rounds", "0"]):
            self.assertEqual(self.width(*arguments).returncode, 2)


if __name__ == "__main__":
    suite.main()
