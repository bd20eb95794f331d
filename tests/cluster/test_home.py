#!/usr/bin/python3
"""What a node stands on is taken away under it: its directory, its address, its descriptors."""
import contextlib
import json
import os
import shutil
import signal
import time

import harness
from harness import wait_for
from test_garbage import HELLO, client_socket


class HomeTest(harness.ClusterTest):
    """Daemons that are started by the test: their logs are elsewhere."""
    by_hand = True

    @classmethod
    def setUpClass(cls):
        cls.cluster = harness.Cluster(3, by_hand=True)
        for n in cls.cluster:
            n.log_path = cls.cluster.dir / f"node{n.id}.log"
        cls.cluster.start_all()

    def write(self, node, value):
        c = self.client(node)
        c.sql("CREATE TABLE IF NOT EXISTS t(x)")
        c.sql("INSERT INTO t VALUES (?)", value)
        return c


class TestItsDirectory(HomeTest):

    def ends(self, node, way):
        """The daemon does, with the reason, and the others go on."""
        process, start = node.process, time.monotonic()
        way(node.dir, node.dir.with_suffix(".away"))
        self.assertEqual(process.wait(10 * harness.SLOWNESS), 2)
        print(f"figure: ended {time.monotonic() - start:.2f} s after its directory", flush=True)
        self.assertIn("event=directory_gone", node.log())
        self.write(next(n for n in self.cluster if n.process.poll() is None), "the others go on")

    def test_moved_away_and_replaced_by_an_empty_one(self):
        """Nodes that kept running could form a majority whose data is on no disk."""
        def replace(path, away):
            os.rename(path, away)
            path.mkdir()

        for node, way in (self.cluster.leader(), os.rename), (self.cluster.followers()[0], replace):
            self.ends(node, way)
            shutil.rmtree(node.dir, ignore_errors=True)
            os.rename(node.dir.with_suffix(".away"), node.dir)
            node.start()
            self.cluster.wait_converged(self.database)


class TestItsAddress(HomeTest):

    def test_all_have_new_addresses_at_once(self):
        """Told in --members alone; the log has the old ones until a majority has met."""
        self.write(self.cluster[1], "before")
        self.cluster.wait_converged(self.database)
        for n in self.cluster:
            n.kill(signal.SIGTERM)
        for n in self.cluster:
            n.argv = [a.replace("127.0.0.1", "127.0.0.9") for a in n.argv]
            n.argv += ["--http", f"127.0.0.1:{n.http_port}"]
            n.start(wait=False)
        for n in self.cluster:
            n.wait_ready()
        self.write(self.cluster[2], "after")
        self.wait_rows(3, 2)

        def addresses():
            done = self.cluster.cli("member", "list", "-o", "json", "--nodes", ",".join(
                f"127.0.0.1:{n.http_port}" for n in self.cluster))
            self.assertEqual(done.returncode, 0, done.stderr)
            return {m["address"] for m in json.loads(done.stdout)["members"]}
        wait_for("the log to have them", lambda: addresses() == {
            f"127.0.0.9:{n.port}" for n in self.cluster}, 30)


class TestItsDescriptors(HomeTest):

    def test_running_out_refuses_clients_and_ends_nobody(self):
        node = self.cluster.followers()[0]
        node.kill(signal.SIGTERM)
        node.argv = ["sh", "-c", 'ulimit -n 256 && exec "$0" "$@"', *node.argv]
        node.start()
        self.cluster.make_lead(node)
        sockets = []
        try:
            for _ in range(300):
                sockets.append(client_socket(node))
                with contextlib.suppress(OSError):  # refused already
                    sockets[-1].sendall(HELLO)
            wait_for("a line that says so", lambda: "event=descriptors_low" in node.log())
            self.write(next(n for n in self.cluster if n is not node), "x" * 1000000)
        finally:
            for s in sockets:
                s.close()
        self.write(node, "clients are welcome again")
        self.assertIsNone(node.process.poll())
        self.assertIs(self.cluster.leader(), node)


if __name__ == "__main__":
    harness.main()
