#!/usr/bin/python3
"""Strangers cost little: whatever a few addresses send to either port, others get in, keep their
connections, and find their own lines in the log.

Everything is aimed at nodes that the test started, on 127.0.0.1, from other loopback addresses."""
import contextlib
import ctypes
import http.client
import itertools
import os
import re
import select
import signal
import socket
import ssl
import struct
import threading
import unittest

import harness
from harness import wait_for
from test_security import SecureTest

TLS_BYTE = b"\x16"
LIVEZ = b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n"
PEER, GUEST, SECURE_GUEST = 2, 4, 5
CLUSTER = 0xB59A8DCB67AF3CCB  # XXH3 of "flotilla"

addresses = (f"127.0.{n // 250 % 250}.{n % 250 + 2}" for n in itertools.count())


def hello(kind, sender, to=1, cluster=CLUSTER, identity=7, version=15):
    """See lib/wire/handshake.h. A guest that encrypts adds a proof, here a wrong one."""
    head = struct.pack("<4sHBBIIQQ", b"FLOH", version, kind, 0, sender, to, cluster, identity)
    return head.ljust(192 if kind == SECURE_GUEST else 128, b"\0")


def connect(port, source):
    return socket.create_connection(("127.0.0.1", port), 20 * harness.SLOWNESS, (source, 0))


def is_served(s):
    """One more request on a connection that stays open."""
    with contextlib.suppress(OSError):
        s.sendall(LIVEZ)
        answer = http.client.HTTPResponse(s)
        answer.begin()
        return bool(answer.read())
    return False


def have_news(sockets):
    """Those on which an answer or the end has come."""
    poll = select.poll()
    for s in sockets:
        poll.register(s, select.POLLIN)
    return len(poll.poll(0))


def say(s, data):
    """Send that and no more; returns what the node says before it hangs up."""
    answer = b""
    with s, contextlib.suppress(OSError):
        s.sendall(data)
        s.shutdown(socket.SHUT_WR)
        while chunk := s.recv(4096):
            answer += chunk
    return answer


class StrangersTest(SecureTest):
    nodes = 1

    def setUp(self):
        super().setUp()
        self.node = self.cluster[1]

    def connector(self):
        """Connects from an address that no test has used yet."""
        source = next(addresses)
        return lambda: connect(self.node.port, source)

    def keep(self, s):
        self.addCleanup(s.close)
        return s

    @contextlib.contextmanager
    def flood(self, connectors, data=TLS_BYTE, enough=450):
        """They send that again and again. Yields when enough was sent to use up a budget."""
        sent, stop = [], threading.Event()

        def run():
            for connector in itertools.cycle(connectors):
                if stop.is_set():
                    return
                sent.append(say(connector(), data))

        thread = threading.Thread(target=run)
        thread.start()
        try:
            wait_for("the flood", lambda: len(sent) > enough, 60)
            yield
        finally:
            stop.set()
            thread.join()

    def handshakes(self, connector, n=10):
        """How many of n succeed."""
        context, good = self.trusting(), 0
        for _ in range(n):
            with contextlib.suppress(ssl.SSLError, ConnectionError), connector() as s:
                context.wrap_socket(s, server_hostname="127.0.0.1").close()
                good += 1
        harness.figure(f"{good} of {n} handshakes beside a flood")
        return good

    def lines_during(self, work, kind="level=(?:warn|error)"):
        """The lines that work() causes, and the number of 10 s periods that it touched."""
        before = len(self.node.log())
        with harness.Timed() as t:
            work()
        lines = re.findall(f"{kind}.*", self.node.log()[before:])
        harness.figure(f"{len(lines)} lines in {t.seconds:.1f} s")
        return lines, 1 + int((t.seconds + 1) / 10)


class TestMembersPort(StrangersTest):
    def test_a_flood_leaves_handshakes_for_others(self):
        with self.flood([self.connector() for _ in range(3)]):
            self.assertEqual(self.handshakes(self.connector()), 10)

    def test_a_flood_of_guests_leaves_answers_for_others(self):
        guest, connector = hello(SECURE_GUEST, 1), self.connector()
        with self.flood([self.connector() for _ in range(3)], guest, 6000):
            answers = [say(connector(), guest)[:4] for _ in range(50)]
        self.assertEqual(answers.count(b"FLOA"), 50)

    def test_handshakes_are_bounded_for_all_together(self):
        with harness.Timed() as t:
            sources = [self.connector() for _ in range(100)]
            answers = [say(connector(), TLS_BYTE) for connector in sources * 6]
        self.assertLessEqual(answers.count(b""), 200 + 100 * (t.seconds + 1))  # others: "busy"

    def test_silent_connections_push_out_only_their_own(self):
        slow = self.keep(self.connector()())
        for connector in [self.connector() for _ in range(3)] * 40:
            self.keep(connector())
        say(self.connector()(), hello(PEER, 2))  # all before it have been accepted
        self.assertEqual(say(slow, hello(PEER, 2))[:4], b"FLOA")

    def test_one_line_whatever_an_address_alternates(self):
        connector = self.connector()

        def alternate():
            for i in range(1, 21):
                for data in (hello(PEER, 2, cluster=i), hello(PEER, 2, to=9), hello(PEER, 100 + i),
                             hello(PEER, 2, version=0), hello(GUEST, i), b"x" * 128,
                             hello(SECURE_GUEST, 1, identity=i), b"GET / HTTP/1.0\r\n\r\n",
                             TLS_BYTE + bytes([i]) * 100):
                    say(connector(), data)

        lines, periods = self.lines_during(alternate)
        self.assertIn(len(lines), range(1, periods + 1), lines)

    def test_a_guest_without_the_key_is_not_taken_for_a_wiped_member(self):
        self.assertEqual(say(self.connector()(), hello(SECURE_GUEST, 1))[:4], b"FLOA")
        self.assertNotIn("member_wiped", self.node.log())


class TestCrowd(StrangersTest):
    def member(self):
        """A TLS context with the certificate of a node 9."""
        path = self.cluster.dir / "node9.pem"
        done = self.cluster.cli("cert", "node", "9=127.0.0.1", "--authority",
                                str(self.cluster.dir / "authority.pem"))
        self.assertEqual(done.returncode, 0, done.stderr)
        context = self.trusting()
        context.load_cert_chain(path)
        return context

    def test_a_crowd_neither_fills_the_log_nor_hides_a_member(self):
        member = self.member()

        def crowd():
            for i in range(200):
                say(self.connector()(), hello(PEER, 9 + i, cluster=1 + i % 2))
                say(self.connector()(), hello(PEER, 9, to=2 + i))

        lines, periods = self.lines_during(crowd)
        self.assertLessEqual(len(lines), 32 * periods)
        before = len(self.node.log())
        with member.wrap_socket(self.connector()(), server_hostname="127.0.0.1") as s:
            s.sendall(hello(PEER, 9, to=2))
            self.assertEqual(s.recv(4), b"FLOA")
        self.assertRegex(self.node.log()[before:], "peer_refused peer=9 .*a different node number")


@unittest.skipUnless(os.geteuid() == 0, "only root can be another user")
class TestHttpPort(StrangersTest):
    """All connections are local, so they are counted by user. unit/test_arrivals has addresses."""
    env = {"FLOTILLA_KV": "kv", "FLOTILLA_KV_QUEUE": "1000", "FLOTILLA_KV_TIMEOUT": "600s",
           "FLOTILLA_LOG_LEVEL": "debug"}

    def as_root(self):
        return connect(self.node.http_port, "127.0.0.1")

    def as_user(self, user=60001):
        """From a new address each time. A socket belongs to its thread's user for files."""
        ctypes.CDLL(None).setfsuid(user)
        try:
            return connect(self.node.http_port, next(addresses))
        finally:
            ctypes.CDLL(None).setfsuid(0)

    def test_a_flood_leaves_handshakes_for_others(self):
        with self.flood([lambda u=u: self.as_user(u) for u in (60001, 60002, 60003)]):
            self.assertEqual(self.handshakes(self.as_root), 10)

    def test_silent_connections_push_out_only_their_own(self):
        slow = self.keep(self.as_root())
        silent = [self.keep(self.as_user()) for _ in range(550)]
        wait_for("some to be closed", lambda: have_news(silent))
        self.assertTrue(is_served(slow))

    def test_idle_connections_push_out_only_their_own(self):
        mine = [self.keep(self.as_root()) for _ in range(20)]
        self.assertTrue(all(map(is_served, mine)))
        for _ in range(550):
            self.assertTrue(is_served(self.keep(self.as_user())))
        self.assertEqual(sum(map(is_served, mine)), 20)

    def test_one_user_alone_may_have_all_connections(self):
        theirs = [self.keep(self.as_user()) for _ in range(256)]
        for _ in range(2):
            self.assertEqual(sum(map(is_served, theirs)), 256)

    def test_requests_under_way_never_give_way(self):
        """256 wait for a worker that is stopped, and four more of the same caller are refused."""
        wait_for("the worker", lambda: self.node.http("/api/kv")[0] == 200)
        worker = int(re.findall(r"event=kv_worker_started .*pid=(\d+)", self.node.log())[-1])
        request = ("GET /api/kv HTTP/1.1\r\nHost: localhost\r\n"
                   f"Authorization: Bearer {self.token('read')}\r\n\r\n").encode()
        theirs = [self.keep(self.as_user()) for _ in range(256)]
        self.assertTrue(all(map(is_served, theirs)))
        os.kill(worker, signal.SIGSTOP)
        try:
            for s in theirs:
                s.sendall(request)
            for _ in range(4):
                theirs.append(self.keep(self.as_user()))
                theirs[-1].sendall(request)
            other = self.keep(self.as_user(60002))  # waits for its groups behind all of them
            self.assertTrue(is_served(other))
            wait_for("the refusals", lambda: have_news(theirs) >= 4)
        finally:
            os.kill(worker, signal.SIGCONT)
        self.assertEqual(sorted(s.recv(12) for s in theirs), [b"HTTP/1.1 200"] * 256 + [b"HTTP/1.1 503"] * 4)

    def test_garbage_does_not_fill_the_debug_log(self):
        def garbage():
            for i in range(50):
                say(self.as_user(), b"GET / HTTP/9.%d\r\n\r\n" % i)
                say(self.as_user(), b"GET / HTTP/1.1\r\nno colon\r\n\r\n")

        lines, periods = self.lines_during(garbage, "event=http ")
        self.assertLessEqual(len(lines), 2 * periods)  # with TLS and without


class TestWithoutCertificates(StrangersTest):
    by_hand = True

    def test_made_up_identities_of_a_member(self):
        connector = self.connector()
        lines, periods = self.lines_during(
            lambda: [say(connector(), hello(GUEST, 1, identity=i)) for i in range(1, 101)])
        self.assertIn(sum("member_wiped" in line for line in lines), range(1, periods + 1))


if __name__ == "__main__":
    harness.main()
