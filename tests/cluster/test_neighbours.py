#!/usr/bin/python3
"""Whatever one customer takes of a node, others are served, and so are health checks and administrators.
tests/bench/neighbours measures how fast."""
import collections
import contextlib
import http.client
import itertools
import json
import socket
import ssl
import time

import harness
import suite
from customers import ENDLESS, EXCESSES, INSERT, PATIENCE_S, WORK, Customer, answered, token_for
from harness import wait_for
from test_security import ask

numbers = itertools.count()


class NeighbourTest(harness.ClusterTest):
    nodes = 1
    env = harness.PATIENT

    def customer(self, token=None, database=None):
        return self.enterContext(Customer(self.cluster, database or f"c{next(numbers)}", token))

    def assert_served(self, customer):
        for work in WORK:
            work(customer)

    def assert_overloaded(self, reply):
        self.assertEqual((reply.status, reply.headers["Retry-After"]), (503, "1"))
        self.assertEqual(json.load(reply)["error"]["code"], "overloaded")


class TestOthersAreServed(NeighbourTest):

    def test_beside_each_excess(self):
        admin = token_for(self.cluster, "admin", "operator")
        for excess in EXCESSES:
            with self.subTest(excess.__name__), self.customer() as greedy:
                excess(greedy)
                self.assert_served(self.customer())
                self.assertEqual(ask(greedy.node, "/readyz", tls=greedy.tls)[0], 200)
                self.assertEqual(ask(greedy.node, "/status", tls=greedy.tls, token=admin)[0], 200)
                self.assertIn(ask(greedy.node, "/_raft/lame-duck?off", "POST", tls=greedy.tls, token=admin)[0], (200, 202))

    def test_beside_locked_databases_of_the_same_token(self):
        backend = token_for(self.cluster, "write", "backend")
        for customer in [self.customer(backend) for _ in range(4)]:
            customer.waiting_transactions()
        self.assert_served(self.customer(backend))

    def test_beside_a_token_with_many_databases(self):
        token = token_for(self.cluster, "write", "large")
        for customer in [self.customer(token) for _ in range(8)]:
            customer.send_many(4, ENDLESS)
        self.assert_served(self.customer())

    def test_beside_a_database_with_many_tokens(self):
        for customer in [self.customer(token_for(self.cluster, "write", f"user{i}"), "crowded") for i in range(8)]:
            customer.send_many(4, ENDLESS)
        self.assert_served(self.customer())

    def test_in_a_database_that_two_tokens_share(self):
        token = token_for(self.cluster, "write", "first")
        for customer in [self.customer(token, database) for database in ("common", None, None)]:
            customer.send_many(4, ENDLESS)
        self.assert_served(self.customer(database="common"))

    @suite.alone  # more than 128 MiB of JSON keep both cores busy for seconds
    def test_beside_answers_to_writes_that_are_not_read(self):
        greedy, other = self.customer(), self.customer()
        migration = greedy.lock()
        writes = greedy.send_many(24, f"{INSERT} RETURNING hex(zeroblob(3500000))")
        migration.sql("COMMIT")
        wait_for("the answers", lambda: answered(writes) == writes, 30)
        other.sql("SELECT zeroblob(1000000)")

    def test_beside_bodies_that_wait(self):
        greedy, long = self.customer(), INSERT + " " * (3 << 20)
        greedy.lock()
        writes = greedy.send_many(24, long)
        self.assert_overloaded(wait_for("a refusal", lambda: answered(writes))[0].getresponse())
        self.customer().sql(long)

    def test_beside_backups_that_are_not_read(self):
        greedy, other = self.customer(), self.customer()
        greedy.sql("INSERT INTO t VALUES (zeroblob(16000000))")
        for route, share in ("/backup", 2), ("/backup?at=now", 4):
            replies = [greedy.send("GET", route).getresponse() for _ in range(share + 1)]
            self.assertEqual([r.status for r in replies], [200] * share + [503])
            self.assertEqual(replies[-1].headers["Retry-After"], "1")
            other.ask("GET", route)

    def test_idle_connections_push_out_only_their_callers(self):
        other, greedy = self.customer(), self.customer()
        for _ in range(700):  # without TLS, to be done long before an idle connection expires
            plain = self.enterContext(contextlib.closing(http.client.HTTPConnection("127.0.0.1", greedy.node.http_port)))
            greedy.send("GET", "/v2", on=plain).getresponse().read()
        self.assertEqual(answered([other.own, greedy.own]), [greedy.own])


class TestOwnShare(NeighbourTest):

    def test_streams_of_changes(self):
        greedy = self.customer()
        replies = [greedy.listen() for _ in range(255)]
        baton = json.load(greedy.send_many(1, "BEGIN", baton=None)[0].getresponse())["baton"]
        replies += [greedy.listen() for _ in range(2)]
        self.assertEqual(greedy.send_many(1, "COMMIT", baton=baton)[0].getresponse().status, 200)
        self.assertEqual(collections.Counter(r.status for r in replies), {200: 256, 503: 1})
        self.assert_overloaded(replies[-1])
        self.assert_overloaded(greedy.send_many(1, INSERT)[0].getresponse())
        event_source = greedy.listen(Accept="text/event-stream")
        self.assertEqual((event_source.status, event_source.readline()), (200, b"event: error\n"))

    def test_writes_wait_for_a_lock_in_the_queue_and_are_all_done(self):
        customer = self.customer()
        migration = customer.lock()
        writes = customer.send_many(160 + 48 + 1, INSERT)
        wait_for("a refusal", lambda: answered(writes))
        migration.sql("COMMIT")
        refused = [r for r in (w.getresponse() for w in writes) if r.status != 200]
        self.assertIn(len(refused), range(1, 50))
        for reply in refused:
            self.assert_overloaded(reply)
        self.assertEqual(customer.sql("SELECT count(*) FROM t")["results"][0]["rows"], [[len(writes) - len(refused)]])

    def test_a_queued_write_that_times_out_blames_the_lock(self):
        customer = self.customer()
        customer.lock()
        customer.send_many(48, INSERT)
        wait_for("a timeout behind the lock", lambda: b"behind earlier requests that wait for" in
                 customer.send("POST", "/sql?timeout=1", {"sql": INSERT}).getresponse().read(), PATIENCE_S)

    def write_and_read_on(self, customer, write):
        requests = [{"type": "execute", "stmt": {"sql": sql}} for sql in (write, ENDLESS)] + [{"type": "close"}]
        for _ in range(4):
            customer.send("POST", "/v2/pipeline", {"requests": requests})

    def test_requests_that_have_given_the_lock_back_hold_up_no_write(self):
        customer = self.customer()
        self.write_and_read_on(customer, "DELETE FROM t WHERE 0")
        time.sleep(0.5)  # until the database counts as stalled
        customer.write()

    def test_requests_that_have_committed_keep_no_write_from_the_lock(self):
        customer = self.customer()
        self.write_and_read_on(customer, INSERT)
        wait_for("their rows", lambda: customer.sql("SELECT count(*) FROM t")["results"][0]["rows"] == [[4]], 20)
        customer.lock()
        for _ in range(2):
            reply = customer.send("POST", "/sql?timeout=1", {"sql": INSERT}).getresponse()
            self.assertNotIn(b"behind earlier requests", reply.read())

    def test_a_pool_of_connections_is_delayed_and_not_reset(self):
        hello, address = ssl.MemoryBIO(), ("127.0.0.1", self.cluster[1].http_port)
        with contextlib.suppress(ssl.SSLWantReadError):
            self.customer().tls.wrap_bio(ssl.MemoryBIO(), hello, server_hostname="127.0.0.1").do_handshake()
        first = hello.read()
        pool = [self.enterContext(socket.create_connection(address, PATIENCE_S)) for _ in range(250)]
        for s in pool:
            s.sendall(first)
        self.assertEqual({s.recv(1) for s in pool}, {b"\x16"})


if __name__ == "__main__":
    suite.main()
