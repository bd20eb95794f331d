#!/usr/bin/python3
"""A check that did not happen never passes for one that did."""
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import unittest

SOURCE = pathlib.Path(os.environ.get("TEST_SRCDIR") or pathlib.Path(__file__).parents[2]).resolve()

PROGRAM = """
import unittest
import suite

class Test(unittest.TestCase):
    def test_shared(self):
        {}

    @suite.alone
    def test_alone(self):
        suite.assert_deadline(1, 2)

suite.main()
"""


class InAFolder(unittest.TestCase):
    def setUp(self):
        self.folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))

    def write(self, name, text):
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_text(text)

    def run_here(self, *command, **env):
        return subprocess.run(command, cwd=self.folder, env={"PATH": os.environ["PATH"], **env},
                              capture_output=True, text=True, timeout=60)


class TestSummary(InAFolder):
    def counts(self, body, **env):
        """[passed, failed, skipped] of PROGRAM, as ./check counts them."""
        self.write("test.py", PROGRAM.format(body))
        done = self.run_here(sys.executable, "-B", "test.py", PYTHONPATH=SOURCE / "tests/cluster", **env)
        self.write("test.log", done.stdout + done.stderr)
        self.write("test.trs", f":test-result: {'FAIL' if done.returncode else 'PASS'}\n")
        summary = self.run_here(SOURCE / "build-aux/test-summary", ".", "test.py", **env)
        return [int(n) for n in summary.stdout.split()[:3]]

    def test_in_ci_only_an_expected_skip_is_no_failure(self):
        skip = "print('figure: 1', file=__import__('sys').stderr); self.skipTest('{}')".format
        self.assertEqual(self.counts(skip("needs root")), [1, 0, 1])
        self.assertEqual(self.counts(skip("needs root"), CI="true"), [1, 1, 0])
        self.assertEqual(self.counts(skip("root may write everywhere"), CI="true"), [1, 0, 1])

    def test_each_test_is_of_one_kind(self):
        self.assertEqual([self.counts("self.fail()", TEST_KIND=kind) for kind in ("shared", "alone", "extra")],
                         [[0, 1, 0], [1, 0, 0], [0, 0, 0]])

    def test_a_deadline_needs_a_test_that_runs_alone(self):
        self.assertEqual(self.counts("suite.assert_deadline(1, 2)"), [1, 1, 0])

    def test_an_exception_in_a_thread_fails_the_test(self):
        body = "t = __import__('threading').Thread(target=lambda: 1 / 0); t.start(); t.join()"
        self.assertEqual(self.counts(body), [1, 1, 0])

    def test_a_sanitizers_report_fails_the_test_though_nobody_looked_at_that_process(self):
        for fault in "return 2147483647 + n;", "char *p = malloc(1); free(p); return *p;":
            self.write("bad.c", f"#include <stdlib.h>\nint main(int n, char **v) {{ {fault} }}")
            self.assertEqual(self.run_here("gcc", "-fsanitize=address,undefined", "bad.c").returncode, 0)
            self.assertEqual(self.counts("__import__('os').system('./a.out 2>&-')", TEST_PRELOAD="yes"), [1, 1, 0])


class TestWaits(InAFolder):
    def exit_code(self, body):
        self.write("tests/bench/waits", (SOURCE / "tests/bench/waits").read_text())
        self.write("tests/cluster/lab.py", "def enter(): pass")
        self.write("tests/cluster/test_a.py", PROGRAM.format(body).replace("class", "@suite.benchmark\nclass")
                   .replace("suite.main()", ""))
        return self.run_here(sys.executable, "tests/bench/waits", PYTHONPATH=SOURCE / "tests/cluster").returncode

    def test_only_a_target_that_was_measured_and_met_passes(self):
        bodies = "suite.speed('it', 1, 2)", "suite.speed('it', 3, 2)", "pass"
        self.assertEqual([self.exit_code(body) for body in bodies], [0, 1, 1])


class TestLayers(InAFolder):
    def complaints(self, files):
        for script in "tests/layers", "build-aux/source-files":
            self.write(script, "")
            shutil.copy(SOURCE / script, self.folder / script)
        for name, text in {"ext/a.c": '#include "lib/base/a.h"\n', **files}.items():
            self.write(name, text)
        done = self.run_here("tests/layers")
        return done.stdout if done.returncode != 0 else ""

    def test_what_the_table_allows_passes(self):
        self.assertEqual(self.complaints({"daemon/db/a.c": '#include "daemon/base/a.h"\n'}), "")

    def test_the_wrong_direction_fails(self):
        self.assertIn("lib/base/a.c needs ext/a.h", self.complaints({"lib/base/a.c": '#include "ext/a.h"\n'}))

    def test_a_part_may_have_folders(self):
        self.assertEqual(self.complaints({"ext/lock/a.c": '#include "ext/commit/a.h"\n'}), "")
        self.assertIn("needs daemon/http/routes/a.h", self.complaints({"daemon/db/log/a.c": '#include "daemon/http/routes/a.h"\n'}))

    def test_a_crowded_folder_fails(self):
        self.assertEqual(self.complaints({f"ext/{i}.c": "" for i in range(29)}), "")
        self.assertIn("ext has 31 C files", self.complaints({"ext/more.c": ""}))

    def test_an_unknown_folder_fails(self):
        complaints = self.complaints({"alien/a.c": "", "daemon/new/a.h": ""})
        self.assertRegex(complaints, "^alien: .*\ndaemon/new: ")


if __name__ == "__main__":
    unittest.main(verbosity=2)
