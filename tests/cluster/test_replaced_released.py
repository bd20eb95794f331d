#!/usr/bin/python3
"""The cases of test_replaced.py, with the extension of each release."""
from unittest import mock

import harness
import suite
from releases import FIRST, FOURTH, SECOND, THIRD, released
from test_replaced import AnyClient, Swaps


@suite.release
class TestReplacedUnderTheFirst(AnyClient, Swaps, harness.ClusterTest):
    """Its extension does not check which files a grant is for, so this release's daemon has to."""
    commit = FIRST

    def spawn(self):
        with mock.patch.object(harness, "EXTENSION", released(self.commit) / "ext" / "flotilla.so"):
            return super().spawn()


class TestReplacedUnderTheSecond(TestReplacedUnderTheFirst):
    commit = SECOND


class TestReplacedUnderTheThird(TestReplacedUnderTheFirst):
    commit = THIRD


class TestReplacedUnderTheFourth(TestReplacedUnderTheFirst):
    commit = FOURTH


if __name__ == "__main__":
    harness.main()
