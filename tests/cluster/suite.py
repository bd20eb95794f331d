"""What all test programs in Python share: their main(), their seed, and the marks that say how a
test is run. A mark goes on a test or on its class.

    @suite.alone
    def test_a_dead_leader_is_replaced_in_time(self):
        ...
        suite.assert_deadline(t.seconds, 1.5)

Environment: TEST_KIND (run only the tests of these KINDS; default: all), TEST_SEED (default: 1),
TEST_LATE=1 (the daemons are those of late.c), TEST_SHIPPED=1 (their watchdog and drain stay on),
TEST_TSAN_BUILDDIR (they are those of this build with ThreadSanitizer).
"""
import collections
import os
import signal
import sys
import threading
import unittest

import sanitizers

SEED = int(os.environ.get("TEST_SEED") or 1)
LATE = bool(os.environ.get("TEST_LATE"))
SHIPPED = bool(os.environ.get("TEST_SHIPPED"))
TSAN_BUILD = os.environ.get("TEST_TSAN_BUILDDIR")
SANITIZED = bool(os.environ.get("TEST_PRELOAD") or TSAN_BUILD)
# Late and sanitized daemons are slow on purpose.
JUDGES_TIME = not (LATE or SANITIZED)

# A test's kind is the first of these that it is marked with, or the last. Jobs of ./check choose by it.
KINDS = "release", "quickest", "extra", "alone", "shared"
WANTED = os.environ.get("TEST_KIND", "").split() or KINDS

current = None  # the test that is running
speeds = collections.defaultdict(list)  # (what, target): seconds


# ---- Marks --------------------------------------------------------------------


def mark(name):
    def decorate(test):
        setattr(test, f"marked_{name}", True)
        return test
    return decorate


# It asserts a deadline or needs all cores, so ./check runs no other test beside it; but see SLACK_TESTS in local.mk.
alone = mark("alone")
# It calls speed(), so tests/bench/waits runs it, too.
benchmark = mark("benchmark")
# Only ./check --all runs it: it needs a browser or npm's clients, is chaos (random faults under
# load), or tests a benchmark.
extra = mark("extra")
# It is the quickest test of one of lab.py's faults, so CI runs it.
quickest = mark("quickest")
# It needs the build of a release (releases.py).
release = mark("release")
# The harness does not wait for the last write (last_write.py): the test is about a node that is behind.
no_waiting = mark("no_waiting")


def is_marked(test, name):
    method = getattr(test, test.id().rsplit(".", 1)[1], None)
    return any(hasattr(owner, f"marked_{name}") for owner in (test, method))


def kind_of(test):
    return next((name for name in KINDS if is_marked(test, name)), "shared")


# ---- Time ---------------------------------------------------------------------


def assert_deadline(seconds, limit, what="it"):
    """For a time that the manual promises."""
    assert is_marked(current, "alone"), "a test that asserts a deadline needs @suite.alone"
    assert not JUDGES_TIME or seconds < limit, f"{what} took {seconds:.3f} s; the limit is {limit:.3f} s"


def speed(what, seconds, target):
    """For a time that the manual does not promise. A test that runs alone judges it; tests/bench/waits judges
    those of the others."""
    assert is_marked(current, "benchmark"), "tests/bench/waits runs only tests with @suite.benchmark"
    speeds[what, target].append(seconds)
    print(f"figure: {what}: {seconds:.3f} s", flush=True)
    if is_marked(current, "alone"):
        assert_deadline(seconds, target, what)


# ---- Running ------------------------------------------------------------------


class Result(unittest.TextTestResult):
    def startTestRun(self):
        self.reports = sanitizers.Reports() if SANITIZED else None
        # Python would only print the exception of a thread, such as a writer's whose client crashed.
        threading.excepthook = lambda raised: self.addError(current, raised[:3])

    def startTest(self, test):
        global current
        current = test
        super().startTest(test)

    def stopTest(self, test):
        self.fail_on_reports(test)
        super().stopTest(test)

    def stopTestRun(self):
        self.fail_on_reports(current)

    def fail_on_reports(self, test):
        if self.reports and (text := self.reports.take()):
            self.failures.append((test, f"AssertionError: a sanitizer reported, in this test or a fixture:\n{text}"))

    def addSkip(self, test, reason):
        """On a line of its own for build-aux/test-summary, whatever the test has printed."""
        super().addSkip(test, reason)
        self.stream.writeln(f"SKIP: {test}: {reason}")


def each_of(tests):
    for test in tests:
        yield from each_of(test) if isinstance(test, unittest.TestSuite) else [test]


class Runner(unittest.TextTestRunner):
    resultclass = Result

    def run(self, test):
        if not set(WANTED) <= set(KINDS):
            sys.exit(f"TEST_KIND={' '.join(WANTED)}: the kinds are {', '.join(KINDS)}")
        tests = list(each_of(test))
        chosen = [t for t in tests if kind_of(t) in WANTED]
        if tests and not chosen:
            self.stream.writeln("NONE OF THIS KIND")
        return super().run(unittest.TestSuite(chosen))


def interrupt(*_):
    """Only once: another Ctrl-C would cut the cleanup short and leave daemons running."""
    signal.signal(signal.SIGINT, lambda *_: None)
    raise KeyboardInterrupt


def terminate(*_):
    """Leave through atexit, which a second signal must not cut short. After any other exception, unittest
    would go on to the next test."""
    signal.signal(signal.SIGTERM, lambda *_: None)
    raise KeyboardInterrupt("terminated: the test took too long, or ./check was ended")


def main():
    # A shell's & makes programs ignore SIGINT, and so would all that a test starts and interrupts.
    signal.signal(signal.SIGINT, interrupt)
    print(f"TEST_SEED={SEED}", flush=True)
    unittest.main(module="__main__", testRunner=Runner, verbosity=2)
