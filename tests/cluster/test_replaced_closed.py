#!/usr/bin/python3
"""test_replaced.py for files that no daemon has open."""
import os
import pathlib

import harness
from harness import wait_for
from test_replaced import AnyClient, Swaps


class TestClosed(AnyClient, Swaps, harness.ClusterTest):
    env = {"FLOTILLA_CLOSE_AFTER": "1s"}

    def settle(self):
        wait_for("it to be closed", lambda: not any(
            os.path.realpath(fd) == f"{self.path}-pos"
            for fd in pathlib.Path(f"/proc/{self.node.pid()}/fd").iterdir()))


class TestGuest(AnyClient, harness.ClusterTest):

    def settle(self):
        super().settle()
        self.node.kill()


if __name__ == "__main__":
    harness.main()
