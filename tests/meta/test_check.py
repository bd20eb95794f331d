#!/usr/bin/python3
"""./check with a few small jobs in place of the real ones: what it runs, remembers and says."""
import os
import pathlib
import shutil
import subprocess
import sys
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).parents[1] / "cluster"))
from harness import has_ended, wait_for
from test_judges import SOURCE, InAFolder

JOBS = """
from schedule import COMPUTING, SHARED
from steps import Command, Job, Need, Tests

def job(name, tier, manner, *replaced_by):
    script = f'echo {name} $TEST_SEED >>ran; eval "${name}"'
    needs = [Need("build", 'eval "$build"'), Need("download", 'eval "$download"', optional=True)]
    return Job(name, tier, manner, "", needs, [Command(script, 2)], replaced_by)

JOBS = [job("one", "quick", COMPUTING), job("two", "usual", SHARED), job("three", "ci", SHARED),
        job("lenient", "ci", SHARED, "three", "strict"), job("strict", "all", SHARED),
        Job("programs", "all", SHARED, "", [], [Tests("src", "LIST", "shared", 1)])]
"""
MAKEFILE = """
list:
\t@printf '%s\\n' tests/unit/test_a tests/unit/test_b
test-commands:
\t@printf '%s\\n' 'sh program ' 'false '
"""
PROGRAM = """
echo '[ RUN      ] t'
[ "${1##*/}" = "$broken" ] || echo '[       OK ] t'
exit "${code:-0}"
"""


class TestCheck(InAFolder):
    def setUp(self):
        super().setUp()
        for name in "tests/check", "build-aux", ".ci":
            shutil.copytree(SOURCE / name, self.folder / name, copy_function=shutil.copy)
        shutil.copy(SOURCE / "check", self.folder)
        for name, text in {"tests/check/jobs.py": JOBS, "Makefile": MAKEFILE, ".gitignore": "build-check\n",
                           "build-aux/install-packages": "#!/bin/sh\n", "tests/unit/test_b.c": "", "program": PROGRAM}.items():
            self.write(name, text)

    def check(self, command, **env):
        """Returns the jobs that ran, with their seeds."""
        self.write("build-check/ran", "")
        done = self.run_here("sh", "-c", command, **env)
        self.said = done.stdout + done.stderr
        self.last = self.said.splitlines()[-1]
        self.assertEqual(done.returncode == 0, self.last.endswith(", 0 failed"), self.said)
        return dict(line.split() for line in (self.folder / "build-check/ran").read_text().splitlines())

    def test_tiers_and_names_choose_the_jobs(self):
        for arguments, jobs in ("--quick", "one"), ("", "one two"), ("three", "three"):
            self.assertCountEqual(self.check(f"./check {arguments}"), jobs.split())

    def test_a_job_is_left_out_only_beside_all_that_replace_it(self):
        for arguments, jobs in (("--ci", "one two three lenient"), ("--all", "one two three strict"),
                                ("lenient strict", "lenient strict")):
            self.assertCountEqual(self.check(f"./check {arguments}"), jobs.split())

    def test_jobs_that_wait_and_jobs_that_compute_overlap(self):
        meet = "touch {}; timeout 60 sh -c 'until [ -f a ] && [ -f b ] && [ -f c ]; do sleep 0.1; done'"
        self.check("./check one two three", one=meet.format("a"), two=meet.format("b"), three=meet.format("c"))
        self.assertEqual(self.last, "3 passed, 0 failed")

    def test_no_more_commands_run_than_the_machine_has_room_for(self):
        hold = "flock -n a sleep 0.3 || flock -n b sleep 0.3"
        self.check("./check two three lenient strict", two=hold, three=hold, lenient=hold, strict=hold)
        self.assertEqual(self.last, "4 passed, 0 failed")

    def test_a_program_that_fails_after_its_tests_is_a_failure(self):
        self.check("./check programs", code="1")
        self.assertEqual(self.last, "2 passed, 2 failed")

    def test_a_name_that_means_nothing_does_not_pass(self):
        for name in "four", "programs:test_c", "one:test_b":
            self.assertNotEqual(self.run_here("./check", name).returncode, 0)

    def test_resume_repeats_only_the_failed_job_with_its_seed(self):
        first = self.check("./check --all", two="false")
        self.assertEqual(self.last, "5 passed, 1 failed")
        self.assertRegex(self.run_here("./check", "--list").stdout, r"one +quick +\d+ s +passed *\ntwo .* failed")
        self.assertEqual(self.check("./check --all --resume"), {"two": first["two"]})
        self.assertEqual(self.last, "6 passed, 0 failed")

    def test_a_pass_does_not_count_for_other_sources_or_another_seed(self):
        self.check("./check")
        for change in "echo >>Makefile;", "chmod +x Makefile;", "rm Makefile;", "TEST_SEED=2":
            self.assertCountEqual(self.check(f"{change} ./check --resume"), ["one", "two"], change)

    def test_a_pass_with_another_seed_hides_no_failure(self):
        first = self.check("./check --all", two="false")
        self.check("./check")
        self.assertEqual(self.check("./check --all --resume"), {"two": first["two"]})
        self.assertEqual(self.check("./check --all --resume"), {})

    def test_an_earlier_pass_of_a_program_hides_no_failure(self):
        self.check("./check programs:test_b")
        self.check("./check programs; ./check --resume programs:test_b", broken="test_b")
        self.assertEqual(self.last, "0 passed, 1 failed")

    def test_a_job_that_lacked_a_download_has_not_passed(self):
        self.check("./check one", download="false")
        self.assertEqual(self.last, "1 passed, 0 failed")
        self.check("CI=true ./check --resume one", download="false")
        self.assertEqual(self.last, "0 passed, 1 failed")

    def test_a_skipped_job_has_not_passed(self):
        self.check("./check", two="exit 77")
        self.assertEqual(self.last, "1 passed, 0 failed")
        self.assertCountEqual(self.check("CI=true ./check --resume", two="exit 77"), ["two"])
        self.assertEqual(self.last, "1 passed, 1 failed")

    def test_the_printed_command_repeats_the_failure_and_nothing_else(self):
        self.check("./check --all", broken="test_b")
        again = self.said.splitlines()[-2]
        self.check(again, broken="test_b")
        self.assertEqual(self.last, "0 passed, 1 failed")
        self.check(again)
        self.check("./check --resume programs", broken="test_a")
        self.assertEqual(self.last, "1 passed, 1 failed")

    def test_nothing_runs_on_a_failed_build(self):
        self.assertEqual(self.check("./check", build="false"), {})
        self.assertEqual(self.last, "0 passed, 2 failed")

    def test_ci_counts_all_jobs_and_gives_none_a_second_try(self):
        self.check("bash .ci/run", two="[ -f tried ] || ! touch tried")
        self.assertEqual(self.last, "3 passed, 1 failed")
        self.check("bash .ci/run")
        self.assertEqual(self.last, "4 passed, 0 failed")

    def test_an_interrupted_check_fails_and_ends_its_commands(self):
        self.check("./check")
        with subprocess.Popen(["./check", "two"], cwd=self.folder, stdout=subprocess.PIPE, text=True,
                              env={"PATH": os.environ["PATH"], "two": "sleep 100 & echo $! >pid; wait"}) as check:
            pid = wait_for("the job", lambda: int((self.folder / "build-check/pid").read_text()), 60)
            self.assertIn("another ./check", self.run_here("./check").stdout)
            check.terminate()
            self.assertEqual(check.communicate(timeout=60)[0].splitlines()[-1], "0 passed, 1 failed")
        wait_for("its command to end", lambda: has_ended(pid))
        self.assertCountEqual(self.check("./check --resume"), ["two"])


if __name__ == "__main__":
    unittest.main(verbosity=2)
