#!/usr/bin/python3
"""A reader that keeps a growing WAL from being checkpointed is named by status and by the log."""
import os
import pathlib
import re

import harness
from harness import wait_for


class TestHeldWal(harness.ClusterTest):
    nodes = 2
    env = {**harness.PATIENT, "FLOTILLA_HISTORY": "0"}

    def status(self):
        return self.cluster.cli("status", "--dir", str(self.cluster.dir))

    def holds_its_locks(self, node):
        """SQLite holds byte 128 of the -shm file, until any descriptor of that file is closed."""
        inode = os.stat(f"{node.db(self.database)}-shm").st_ino
        return re.search(rf" {node.pid()} \S+:{inode} \d+ 128\n", pathlib.Path("/proc/locks").read_text())

    def test_the_oldest_reader_is_named_until_it_ends(self):
        writer = self.client(self.cluster.leader(), timeout=60)
        writer.sql("CREATE TABLE t(id INTEGER PRIMARY KEY, v)")
        self.cluster.wait_converged(self.database)
        idle, brief = ({node: self.plain(node) for node in self.cluster} for _ in range(2))
        for reader in idle.values():
            reader.sql("BEGIN")
            reader.sql("SELECT count(*) FROM t")
        for i in range(70):
            for reader in brief.values():
                reader.sql("BEGIN")
                reader.sql("SELECT count(*) FROM t")
            writer.sql("REPLACE INTO t VALUES (1, randomblob(1000000))")
            for reader in brief.values():
                reader.sql("COMMIT")
            if i == 1:
                self.assertNotIn("cannot checkpoint", self.status().stdout)
        for node, reader in idle.items():
            who = rf"process {reader.process.pid} \(python3\S*\) .* on {self.database}, whose WAL has grown to \d+ MB"
            wait_for("status to name it", lambda: re.search(f"node {node.id} .*{who}", self.status().stdout), 60)
            self.assertIn("wal_held", str(node.http("/status")[1]))
            wait_for("the log to name it", lambda: re.search(who, node.log()))
            self.assertTrue(self.holds_its_locks(node))
        self.assertEqual(self.status().returncode, 1)
        for reader in idle.values():
            reader.sql("COMMIT")
        wait_for("status to pass", lambda: self.status().returncode == 0, 60)
        self.assertEqual([node.log().count("event=wal_held") for node in self.cluster], [1, 1])


if __name__ == "__main__":
    harness.main()
