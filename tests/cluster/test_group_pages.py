#!/usr/bin/python3
"""The tests of test_group.py where the kernel's pages are large (ext/index.h)."""
import os
import pathlib
import unittest
from unittest import mock

import harness
import suite
import test_group


@unittest.skipIf(harness.PRELOAD, "a sanitizer wants to be loaded first")
class TestPagesOf64KiB(test_group.TestGroup):
    """Daemons and clients are told that the kernel has such pages."""
    page_bytes = 65536

    @classmethod
    def setUpClass(cls):
        cls.enterClassContext(mock.patch.dict(os.environ, TEST_PAGE_BYTES=str(cls.page_bytes),
                                              LD_PRELOAD=str(harness.BUILD / "tests/cluster/pagesize.so")))
        super().setUpClass()

    def test_transactions_share_log_entries(self):
        def write(c, i):
            for n in range(1, 51):
                c.sql("INSERT INTO t VALUES (?)", 100 * i + n)

        clients, entries = self.writers(8), "SELECT commit_index FROM flotilla_status"
        self.assertIn("pagesize.so", pathlib.Path(f"/proc/{clients[0].process.pid}/maps").read_text())
        before = clients[0].one(entries)
        self.at_once(clients, write)
        self.assertLess(clients[0].one(entries) - before, 8 * 50)


@suite.extra
class TestPagesOf16KiB(TestPagesOf64KiB):
    page_bytes = 16384


if __name__ == "__main__":
    harness.main()
