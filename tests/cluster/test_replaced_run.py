#!/usr/bin/python3
"""test_replaced.py for a program whose descriptors are not its supervisor's."""
import harness
import running
from test_replaced import AnyClient, Swaps


class TestSeccomp(AnyClient, Swaps, running.Programs, harness.ClusterTest):

    def spawn(self):
        program = self.start()
        program.pid()
        return program

    def connect(self):
        return self.idle.pop().open(self.path, 2000).do


if __name__ == "__main__":
    harness.main()
