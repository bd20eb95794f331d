#!/usr/bin/python3
"""A cluster is upgraded node by node: releases next to each other work together,
those that have no protocol in common say so, and nothing is written into the log
that some member could not read."""
import re
import signal
import unittest

import harness
from harness import wait_for

NEXT = harness.BUILD / "tests" / "cluster" / "next" / "flotillad"
LATER = harness.BUILD / "tests" / "cluster" / "later" / "flotillad"


class TestBuild(unittest.TestCase):

    def test_all_that_reads_a_version_is_compiled_for_the_other_releases(self):
        """The rest of them comes from this release's libraries."""
        makefile = (harness.SOURCE / "tests/cluster/local.mk").read_text()
        listed = " ".join(re.findall(r"^upgrade_\w+ = ((?:.*\\\n)*.*)", makefile, re.M))
        reads = re.compile(r"\b(WIRE|HANDSHAKE|FLOTILLA)_VERSION\b|_OLDEST\b|\bENTRY_FORMAT\b")
        found = {str(f.relative_to(harness.SOURCE)) for folder in ("lib", "daemon", "ext", "workers")
                 for f in (harness.SOURCE / folder).rglob("*.c") if reads.search(f.read_text())}
        self.assertEqual(found - set(listed.split()), set())
        self.assertGreater(len(found), 5)


class UpgradeTest(harness.ClusterTest):

    def setUp(self):
        super().setUp()
        for node in self.cluster:
            node.pid()  # remembers its command line
            self.old = node.argv[0]

    def change(self, node, binary, wait=True):
        if node.pid():
            node.kill(signal.SIGTERM)
        node.argv[0] = str(binary)
        node.start(wait=wait)

    def status(self, node):
        return node.http("/status")[1]

    def assert_knows_versions(self, node):
        """Each member's, as that member says it itself."""
        own = {n.id: self.status(n)["version"] for n in self.cluster}
        wait_for(f"the versions {own}", lambda: {m["id"]: m["version"] for m in self.status(node)["members"]} == own)
        told = self.cluster.cli("status").stdout
        for number, version in own.items():
            self.assertRegex(told, rf"Version:.* {re.escape(version)} on nodes? [\d, ]*{number}")

    def write_everywhere(self, text):
        for node in self.cluster:
            self.client(node, timeout=10).sql("INSERT INTO t(v) VALUES (?)", f"{text} {node.id}")
        self.cluster.assert_same_bytes(self, self.database)


class TestRolling(UpgradeTest):

    def test_one_after_the_other(self):
        """Each step leaves a cluster in which all nodes write and are equal. The log's
        format is the old one until the last old node is gone. A node of the old
        release then stops rather than guess."""
        self.client(1).sql("CREATE TABLE t(id INTEGER PRIMARY KEY, v)")
        self.cluster.wait_converged(self.database)
        self.write_everywhere("old")
        for node in self.cluster:
            formats = {self.status(n)["format"] for n in self.cluster}
            self.assertEqual(formats, {7})
            self.change(node, NEXT)
            self.assertEqual(self.status(node)["version"], "next")
            self.assert_knows_versions(node)
            self.write_everywhere(f"node {node.id} is new")
        wait_for("the format that all read",
                 lambda: {self.status(n)["format"] for n in self.cluster} == {8})
        self.write_everywhere("in the new format")
        follower = self.cluster.followers()[0]
        before = len(follower.log())
        self.change(follower, self.old, wait=False)
        wait_for("the old release to stop", lambda: follower.process.poll() is not None, 20)
        text = follower.log()[before:]
        self.assertIn("version not supported", text)
        self.assertIn("a newer version wrote this", text)
        self.change(follower, NEXT)
        self.write_everywhere("new again")


class TestIncompatible(UpgradeTest):

    def test_too_new(self):
        """A release that does not speak this one's protocol is refused, both sides say
        why and what to do, and the others go on."""
        self.client(1).sql("CREATE TABLE t(id INTEGER PRIMARY KEY, v)")
        self.cluster.wait_converged(self.database)
        node = self.cluster.followers()[0]
        others = [n for n in self.cluster if n is not node]
        self.change(node, LATER, wait=False)
        wait_for("a refusal in the old ones' logs",
                 lambda: any("it is too new" in n.log() for n in others))
        wait_for("a refusal in its own",
                 lambda: "event=peer_refused" in node.log() and "version" in node.log())
        self.assertFalse(node.ready())
        for n in others:
            self.client(n, timeout=10).sql("INSERT INTO t(v) VALUES (?)", f"without it {n.id}")
        self.change(node, self.old)
        self.write_everywhere("together again")


if __name__ == "__main__":
    harness.main()
