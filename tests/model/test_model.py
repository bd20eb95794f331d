#!/usr/bin/python3
"""Runs spin on each model: the rules hold within each set of bounds, and none of them can be left out."""
import pathlib
import re
import subprocess
import tempfile
import unittest

FOLDER = pathlib.Path(__file__).resolve().parent

# A part of each assertion, as spin prints it.
LOST, NOT_REBUILT, STUCK, STALE = "set&members", ".counted", ".last", "published>=write_index"
CALLED_LOST, WITHOUT_BASE, UNTRUE = "called_lost&is_committed", "base[", "rider_tree"


class ModelTest(unittest.TestCase):
    MODEL, DEFAULTS = "durable.pml", {"WRITES": 1, "CHANGES": 0, "CRASHES": 0}

    def search(self, is_long=False, **bounds):
        """Returns the assertion that fails, or None after a complete search.
        Only a long search saves more time than the optimizer takes."""
        bounds = {**self.DEFAULTS, **bounds}
        defines = [f"-D{name}={value}" for name, value in bounds.items()]
        with tempfile.TemporaryDirectory() as folder:
            for command in (["spin", *defines, "-a", str(FOLDER / self.MODEL)],
                            ["gcc", "-O1" if is_long else "-O0", "-w", "-DSAFETY", "-DNOREDUCE", "-o", "pan", "pan.c"],
                            ["./pan", "-n", "-w22"]):
                done = subprocess.run(command, cwd=folder, capture_output=True, text=True)
                self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        if failed := re.search(r"assertion violated (.*)", done.stdout):
            return failed[1]
        self.assertIn("errors: 0", done.stdout)
        self.assertNotRegex(done.stdout, "not completed|too small")
        print(f"figure: {bounds}: {re.search(r'([0-9]+) states, stored', done.stdout)[1]} states", flush=True)
        return None

    def assert_finds(self, fault, **bounds):
        self.assertIn(fault, self.search(**bounds) or "nothing")


class TestTheRules(ModelTest):
    def test_two_writes_and_two_manifests(self):
        self.assertIsNone(self.search(WRITES=2, MANIFESTS=2))

    def test_a_removal_and_a_crash(self):
        self.assertIsNone(self.search(is_long=True, CHANGES=1, CRASHES=1))

    def test_one_voter_grows_to_three(self):
        self.assertIsNone(self.search(is_long=True, CHANGES=2, VOTERS=1))


class TestRelease4b5889e5(ModelTest):
    def assert_loses(self, **bounds):
        self.assert_finds(LOST, WITHOUT=63, ONLY_LOSS=1, **bounds)

    def test_manifests_lose_a_small_commit(self):
        self.assert_loses(WRITES=2, PARCELS=0)

    def test_parcels_lose_a_large_commit(self):
        self.assert_loses(MANIFESTS=0)

    def test_removals_take_the_last_copy(self):
        """Without the removals, one small write is safe."""
        self.assertIsNone(self.search(WITHOUT=1, ONLY_LOSS=1, PARCELS=0, CRASHES=1))
        self.assert_finds(LOST, WITHOUT=1, ONLY_LOSS=1, PARCELS=0, CRASHES=1, CHANGES=2)


class TestEachRuleIsNeeded(ModelTest):
    def test_a_follower_waits(self):
        self.assert_finds(LOST, WITHOUT=1, ONLY_LOSS=1, WRITES=2, MANIFESTS=0)

    def test_the_leader_waits(self):
        self.assert_finds(NOT_REBUILT, WITHOUT=2)

    def test_the_log_is_synced_before_a_manifest_replaces_it(self):
        self.assert_finds(NOT_REBUILT, WITHOUT=4, WRITES=2)

    def test_a_parcel_is_kept(self):
        self.assert_finds(LOST, WITHOUT=8, ONLY_LOSS=1)

    def test_commits_are_remembered(self):
        self.assert_finds(STUCK, WITHOUT=16, CRASHES=1)

    def test_the_leader_learns(self):
        self.assert_finds(STUCK, WITHOUT=32, WRITES=2)


class TestReadLeases(ModelTest):
    """Each rule is left out within bounds in which all rules together hold, so the stale read is due to that rule."""
    MODEL, DEFAULTS = "reads.pml", {}

    def assert_holds(self, needs="", **bounds):
        self.assertIsNone(self.search(is_long=True, **bounds))
        for rule in needs.split():
            with self.subTest(without=rule):
                self.assert_finds(STALE, WITHOUT=rule, **bounds)

    def test_one_leader(self):
        self.assert_holds(ELECTIONS=0, SECOND=4, DRIFTS=2, LARGE=1, RESTARTS=1, RETURNS=1, needs="""
            MARGIN FROM_ASKING BOOTTIME GRANT_WAITS RENEWAL_WAITS HORIZON BEHIND_PROMISE SLOT_STAYS_CLOSED
            LEASE_THEN_SLOT RESTART_OPENS_NONE RETURNS_ALL RETURNS_IN_ORDER WRITER_WAITS PUBLISHED_HERE""")

    def test_a_change_of_leader(self):
        self.assert_holds(DRIFTS=1, needs="""
            WITHIN_MANDATE KNOWS_COMMIT SAME_TERM TAKEOVER FOLLOWER_DROPS FOLLOWER_FORGETS""")

    def test_a_reader_on_the_new_leader(self):
        self.assert_holds(READER=1)

    def test_a_reader_on_the_old_leader_and_two_removals(self):
        self.assert_holds(READER=0, REMOVALS=2, needs="NOT_EARLY NOT_BY_PLEDGES")

    def test_a_removal_and_a_restart(self):
        self.assert_holds(REMOVALS=1, RESTARTS=1, needs="ONLY_MEMBERS RESTART_BARS")

    def test_a_reader_that_joins(self):
        self.assert_holds(READER=3, needs="ONLY_COMMITTED")


class TestRides(ModelTest):
    MODEL, DEFAULTS = "rides.pml", {}

    def test_the_rules_hold(self):
        self.assertIsNone(self.search())

    def test_each_rule_is_needed(self):
        for fault, rules in ((CALLED_LOST, "LOOKS_FIRST READY_FIRST ONLY_ASKS GUEST_ONLY_ASKS FRAMES_GO"),
                             (WITHOUT_BASE, "BEHIND_ITS_BASE"),
                             (UNTRUE, "WAITS GROUP_COUNTS ROOT_COUNTS FAILS_IF_LOST")):
            for rule in rules.split():
                with self.subTest(without=rule):
                    self.assert_finds(fault, WITHOUT=rule)


if __name__ == "__main__":
    unittest.main(verbosity=2)
