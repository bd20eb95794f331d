"""Install what the tests need, build, and run jobs of tests.

  ./check                       the usual jobs; they pass on a busy machine, too
  ./check lint unit             only these jobs
  ./check clusters:test_scrub   one test program of a job
  ./check --all --resume        the jobs that have not yet passed on these sources

It works on a copy of the sources in build-check/, and leaves the logs there. The next run compiles
only what has changed. The seed is $TEST_SEED, or 1; --all draws a new one. With $CI set, a skip that
tests/expected-skips.txt does not name is a failure.

The last line is "N passed, N failed", counting single tests. Exit code: 0 if no test failed, 1 if
one did or a job could not run, 2 for wrong arguments or if another ./check is running here.
"""
import argparse
import fcntl
import os
import random
import signal
import subprocess
import sys

import sources
from jobs import JOBS
from processes import TOP, WORK, end_commands
from record import Record
from schedule import Schedule
from steps import Outcome, say

# Each tier includes those before it. The values are flags of install-packages.
TIERS = {"quick": "--quick-tests", "usual": "--tests", "ci": "--tests", "all": "--all-tests"}
rank = list(TIERS).index


def parse_arguments():
    parser = argparse.ArgumentParser("./check", description=__doc__, allow_abbrev=False,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="JOB", help="see --list")
    tiers = parser.add_mutually_exclusive_group()
    for flag, tier, text in (("--quick", "quick", "only jobs that need no network"),
                             ("--fast", "usual", "the same as no flag"),
                             ("--ci", "ci", "CI's jobs, which need a quiet machine"),
                             ("--all", "all", "every test")):
        tiers.add_argument(flag, dest="tier", action="store_const", const=tier, help=text)
    parser.add_argument("--list", action="store_true", help="show the jobs with their last times")
    parser.add_argument("--resume", action="store_true", help="leave out jobs that have passed on these sources")
    parser.add_argument("--yes", action="store_true", help="do not ask before using sudo")
    options = parser.parse_intermixed_args()

    if options.names and options.tier:
        parser.error("give either jobs or a tier")
    if not (os.environ.get("TEST_SEED") or "1").isdecimal():
        parser.error("TEST_SEED must be a number")
    wanted = [name.partition(":")[::2] for name in dict.fromkeys(options.names)]
    for name, program in wanted:
        if name not in (job.name for job in JOBS):
            parser.error(f"there is no job {name!r}; see ./check --list")
        if program and program not in (file.stem for file in TOP.glob("tests/*/*_*")):
            parser.error(f"there is no test program {program!r}; give its name without folder and ending")
    if wanted:
        options.jobs = [job._replace(program=program) for job in JOBS for name, program in wanted if name == job.name]
    else:
        tier = options.tier or ("all" if options.list else "usual")
        jobs = {job.name: job for job in JOBS if rank(job.tier) <= rank(tier)}
        options.jobs = [job for job in jobs.values()
                        if options.list or not job.replaced_by or not jobs.keys() >= set(job.replaced_by)]
    return options


def show(jobs, record):
    say(f"{'JOB':20}{'TIER':7}{'LAST TIME':>9}  {'THESE SOURCES':15}CONTENTS")
    for job in jobs:
        seconds = record.seconds(job)
        took = "-" if seconds is None else f"{seconds} s"
        say(f"{job.label:20}{job.tier:7}{took:>9}  {record.state(job) or '-':15}{job.about}")


def plan(options, record, outcomes):
    """The jobs to run, with their seeds. A resumed job keeps its seed: another might hide its failure."""
    given = os.environ.get("TEST_SEED")
    new = str(random.randrange(2, 10**9)) if options.tier == "all" else "1"
    jobs = []
    for job in options.jobs:
        job = job._replace(seed=given or (options.resume and record.seed(job)) or new)
        if options.resume and (earlier := record.earlier_pass(job)):
            outcomes[job.label] = earlier
            say(f"{job.label:34} ok         earlier  ({earlier})")
        else:
            jobs.append(job)
    return jobs


def close(jobs, outcomes):
    """Repeats the failures, because a long output is often cut in the middle. Returns the exit code."""
    total = sum(outcomes.values(), Outcome())
    if left := " ".join(job.label for job in jobs if job.label not in outcomes):
        total += Outcome(failed=1, failures=("FAILED  the check ended before all jobs had run",),
                         again=(f"./check --resume {left}",))
    if total.failed:
        say("What failed:", *list(dict.fromkeys(total.failures))[:30])
    if total.again:
        say("To repeat it:", *(f"    {command}" for command in dict.fromkeys(total.again)))
    if total.skipped:
        say(f"{total.skipped} skipped (named above, or in build-check/logs/)")
    if incomplete := " ".join(label for label, outcome in outcomes.items() if outcome.state == "incomplete"):
        say(f"Incomplete, for lack of root, a program or a download; --resume runs these again: {incomplete}")
    say(f"{total.passed} passed, {total.failed} failed")
    return 1 if total.failed else 0


def main():
    options = parse_arguments()
    if options.list:
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        show(options.jobs, Record(sources.fingerprint() if WORK.exists() else None))
        return 0

    os.dup2(1, 2)  # one stream, so that the count is the last line
    if os.environ.get("TEST_CACHE"):
        os.environ["TEST_CACHE"] = os.path.abspath(os.environ["TEST_CACHE"])  # jobs run in other folders
    WORK.mkdir(exist_ok=True)
    try:
        fcntl.flock(os.open(WORK, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        say("check: another ./check is running in this checkout; wait for it, or end it")
        return 2
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:  # nohup
            signal.signal(number, signal.default_int_handler)

    outcomes = {}
    try:
        packages = TIERS[max((job.tier for job in options.jobs), key=rank)]
        if subprocess.call([TOP / "build-aux/install-packages", packages, *["--yes"] * options.yes]) == 0:
            record = Record(sources.copy())
            Schedule(plan(options, record, outcomes), record, outcomes).run()
    except (subprocess.SubprocessError, OSError) as error:
        say(f"check: {error}")
    except KeyboardInterrupt:
        say("check: interrupted")
    finally:
        end_commands()
    return close(options.jobs, dict(outcomes))


if __name__ == "__main__":
    sys.exit(main())
