#!/usr/bin/python3
"""tests/sqlite excuses only the results that known.txt names, and no script that did not run."""
import contextlib
import io
import os
import pathlib
import sys
import tempfile
import unittest

SOURCE = pathlib.Path(os.environ.get("TEST_SRCDIR") or pathlib.Path(__file__).parents[2]).resolve()
sys.path.insert(0, str(SOURCE / "tests/sqlite"))
import judge  # noqa: E402
import run  # noqa: E402


def ended(*values, then=""):
    """The log and the end of the script s, whose tests s-1, s-2, … expect 0 and give these values."""
    errors = sum(value != 0 for value in values)
    log = "".join(f"s-{i}...\n! s-{i} expected: [0]\n! s-{i} got:      [{value}]\n" if value else f"s-{i}... Ok\n"
                  for i, value in enumerate(values, 1))
    return (f"{log}s.test-closeallfiles... Ok\n{errors} errors out of {len(values) + 1} tests\n{then}",
            f"exit {min(errors, 1)}")


class Replay(run.Worker):
    """Writes given logs instead of running scripts."""

    def run(self, mode, script, log):
        text, how = self.replicated if mode == "flotilla" else self.plain
        log.write_text(text)
        return how

    def keep_node_logs(self, script):
        pass


class TestVerdict(unittest.TestCase):
    def folder(self):
        return pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))

    def verdict(self, replicated, plain=ended(0, 0), known="", built=None, testfixture="", script="s"):
        built = built or self.folder()
        (built / "testfixture").write_text(testfixture)
        worker = Replay(built, 1, self.folder(), 0)
        worker.replicated, worker.plain = replicated, plain
        report = run.Report(1, judge.read_known(f"s: why\n  {known}"), io.StringIO())
        with contextlib.redirect_stdout(io.StringIO()):
            report.add(script, *run.compare(worker, pathlib.Path("s.test")))
        return " ".join(kind for kind in ["equal", "different", "not_run", "failed"] if getattr(report, kind))

    def test_a_script_of_the_sample_cannot_leave_tests_out(self):
        self.assertIn("failed", self.verdict(ended(0, 0), script="insert"))

    def test_plain_sqlite_excuses_only_the_same_failure(self):
        self.assertEqual(self.verdict(ended(0, 7), ended(0, 7)), "equal")
        for plain in [ended(0, 0), ended(0, 8), ended(0)]:
            self.assertEqual(self.verdict(ended(0, 7), plain), "different failed")

    def test_an_entry_excuses_only_its_tests_and_values(self):
        for known in ["2 = [7]", "{1..2} ~ [<n>]", "{1,2} ~ [6] | [7]"]:
            self.assertEqual(self.verdict(ended(0, 7), known=known), "different", known)
        for known in ["2 = [8]", "2 ~ [8]", "2 = [7", "1 ~ [7]", "* ~ [7]", "2 ~ [<md5>]"]:
            self.assertEqual(self.verdict(ended(0, 7), known=known), "different failed", known)

    def test_a_needless_entry_fails_unless_it_varies(self):
        self.assertEqual(self.verdict(ended(0, 0), known="2 = [7]"), "equal failed")
        self.assertEqual(self.verdict(ended(0, 7), known="<n> = [7]"), "different failed")
        self.assertEqual(self.verdict(ended(0, 0), known="3 ~ [7]"), "equal failed")
        self.assertEqual(self.verdict(ended(0, 0), known="2 ~ [7]"), "equal")

    def test_a_script_that_is_cut_short_on_plain_sqlite_too_is_not_run(self):
        for both in [("s-1... Ok\ns-2...", "timeout"), ("s-1... Ok\n", "exit 1"), ("", "exit 0"), ended(),
                     (ended(0)[0], "exit -11"), ended(7, then="*** Giving up...\n"),
                     ("s-1... Ok\n1 errors out of 2 tests\n", "exit 1")]:
            self.assertEqual(self.verdict(both, both), "not_run failed", both)

    def test_a_known_end_is_not_run_either_and_must_stay_in_its_place(self):
        known = "END = exit 1 after 2"
        self.assertEqual(self.verdict(("s-1... Ok\ns-2... Ok\n", "exit 1"), known=known), "not_run")
        self.assertEqual(self.verdict(("s-1... Ok\n", "exit 1"), known=known), "not_run failed")
        self.assertEqual(self.verdict(ended(0, 0), known=known), "equal failed")

    def test_a_leak_differs(self):
        self.assertEqual(self.verdict(ended(0, 0, then="2 files were left open\n")), "different failed")

    def test_a_plain_log_is_used_again_only_if_it_is_whole_and_current(self):
        for how, testfixture, second in [("exit 1", "", "equal"), ("timeout", "", "different failed"),
                                         ("exit 1", "newer", "different failed")]:
            built = self.folder()
            self.verdict(ended(7), (ended(7)[0], how), built=built)
            self.assertEqual(self.verdict(ended(7), built=built, testfixture=testfixture), second)

    def test_an_entry_needs_a_value(self):
        self.assertRaisesRegex(ValueError, "known.txt:2", judge.read_known, "s: why\n  1.1")

    def test_the_readme_explains_each_reason(self):
        known = judge.read_known((run.HERE / "known.txt").read_text())
        for reason in {entry.reason for entries in known.values() for entry in entries}:
            self.assertIn(f"\n| {reason} |", (run.HERE / "README.md").read_text())


if __name__ == "__main__":
    unittest.main(verbosity=2)
