#!/usr/bin/python3
"""A member whose release is too old is refused, whichever side calls, and the operator is told what to do.
The test plays that member."""
import http.server
import json
import socket
import struct
import threading

import harness
from harness import wait_for

OLD_VERSION, FLO_VERSION, PEER = 14, 21, 2  # lib/wire/handshake.h
CLUSTER = 0xB59A8DCB67AF3CCB  # XXH3 of "flotilla"
ADVICE = "stop all nodes, and upgrade them together"
TIMES = 20


class TestTooOld(harness.ClusterTest):
    by_hand = True

    def restart_without(self, node, *away):
        """It has logged nothing yet about those that are away. Returns where its new log begins."""
        for n in (*away, node):
            n.kill()
        begin = len(node.log())
        node.start(wait=False)
        wait_for("its ports", lambda: node.http("/livez")[0] == 200)
        return begin

    def call(self, node, sender, cluster=CLUSTER):
        with socket.create_connection((node.host, node.port), 10) as s:
            s.sendall(struct.pack("<4sHBBIIQQ", b"FLOH", OLD_VERSION, PEER, 1, sender, node.id, cluster, 7).ljust(128, b"\0"))
            self.assertEqual(struct.unpack("<4s2xH8x", s.recv(16, socket.MSG_WAITALL)), (b"FLOA", FLO_VERSION))

    def assert_told_once(self, log, event):
        lines = [line for line in log.splitlines() if f"event={event} " in line]
        self.assertEqual(len(lines), 1, lines)
        self.assertIn("it is too old", lines[0])
        self.assertIn(ADVICE, lines[0])

    def status(self, node):
        return self.cluster.cli("status", "--nodes", f"{node.host}:{node.http_port}").stdout

    def test_it_calls(self):
        old, node = self.cluster[1], self.cluster[3]
        begin = self.restart_without(node, old)
        node.wait_ready()
        for _ in range(TIMES):
            self.call(node, old.id)
        self.assertRegex(self.status(node), f"(?s)release is too old: node 1.*{ADVICE}")
        self.assert_told_once(node.log()[begin:], "peer_refused")
        old.start()
        wait_for("status to forget it", lambda: "too old" not in self.status(node))

    def test_a_node_of_another_cluster_is_not_taken_for_the_member(self):
        old, node = self.cluster[1], self.cluster[3]
        self.restart_without(node, old)
        node.wait_ready()
        self.call(node, old.id, CLUSTER + 1)
        self.assertNotIn("too old", self.status(node))

    def test_the_command_says_once_that_a_node_is_too_old_for_it(self):
        node = self.cluster[1]
        document = node.http("/status")[1]
        del document["well"]

        class Old(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                self.send_response(200)
                self.end_headers()
                self.wfile.write(json.dumps(document).encode())

        with http.server.HTTPServer((node.host, 0), Old) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            told = self.cluster.cli("status", "--nodes", f"{node.host}:{server.server_port}").stderr
            server.shutdown()
        self.assertEqual(told.count(ADVICE), 1, told)
        self.assertNotIn(ADVICE, self.cluster.cli("status", "--nodes", f"{node.host}:{node.http_port}").stderr)

    def test_it_is_called_by_the_first_node_that_was_upgraded(self):
        node, old = self.cluster[1], self.cluster[3]
        begin = self.restart_without(node, old, self.cluster[2])
        with socket.create_server((old.host, old.port)) as server:
            server.settimeout(10 * harness.SLOWNESS)
            for _ in range(TIMES):
                with server.accept()[0] as s:
                    s.recv(128, socket.MSG_WAITALL)
                    s.sendall(struct.pack("<4sHHQ", b"FLOA", OLD_VERSION, FLO_VERSION, 7))
        code, text = node.http("/readyz")
        self.assertEqual(code, 503)
        self.assertIn(f"node 3 runs a release that is too old: {ADVICE}", text)
        self.assert_told_once(node.log()[begin:], "peer_refused_us")


if __name__ == "__main__":
    harness.main()
