#!/usr/bin/python3
"""The key-value API: what it answers, on every node, on good days and bad ones.

What a client was told is what is there: 2xx is on all nodes, 4xx and 503 are on
none, 504 and a lost connection may be either. The load names each entry itself
(Idempotency-Key), so that every answer can be looked up afterwards."""
import collections
import http.client
import json
import os
import pathlib
import signal
import threading
import time
import uuid

import harness
import suite
from harness import wait_for

TIMEOUT = 4  # seconds; --kv-timeout of these clusters
MAX_BODY = 1 << 20
ENTRY = {"id", "key", "value", "seq", "source_node", "created_at"}

Answer = collections.namedtuple("Answer", "status headers document seconds")


# ---- Fixture ------------------------------------------------------------------


class Connection:
    """One kept alive; opened anew when it was lost."""

    def __init__(self, node, limit=30):
        self.node, self.limit, self.http = node, limit * harness.SLOWNESS, None

    def ask(self, method, path, body=None, headers=None):
        """OSError or HTTPException: nobody can say what became of it."""
        if isinstance(body, dict):
            body = json.dumps(body).encode()
        if self.http is None:
            self.http = http.client.HTTPConnection("127.0.0.1", self.node.http_port,
                                                   timeout=self.limit)
        begun = time.monotonic()
        try:
            self.http.request(method, path, body, headers or {})
            r = self.http.getresponse()
            raw = r.read()
        except (OSError, http.client.HTTPException):
            self.close()
            raise
        return Answer(r.status, r.headers, json.loads(raw) if raw else None,
                      time.monotonic() - begun)

    def close(self):
        if self.http is not None:
            self.http.close()
            self.http = None


class KvTest(harness.ClusterTest):
    env = {"FLOTILLA_KV": "kv", "FLOTILLA_KV_TIMEOUT": f"{TIMEOUT}s"}

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        for node in cls.cluster:
            wait_for("the table to be there", lambda n=node: kv(n)["ready"], 20)

    def ask(self, node, method, path="", body=None, headers=None):
        node = self.cluster[node] if isinstance(node, int) else node
        c = Connection(node)
        try:
            return c.ask(method, "/api/kv" + path, body, headers)
        finally:
            c.close()

    def post(self, node, key, value="v", status=201, **headers):
        a = self.ask(node, "POST", "", {"key": key, "value": value},
                     {k.replace("_", "-"): v for k, v in headers.items()})
        self.assertEqual(a.status, status, a)
        return a.document

    def assert_refused(self, a, status, field=None):
        self.assertEqual(a.status, status, a)
        error = a.document["error"]
        self.assertEqual(error.get("field"), field, error)
        if field:
            self.assertIn(field, error["message"])
        return error

    def stopped(self, *nodes):
        """These do nothing until the test ends: a majority is missing."""
        for n in nodes:
            pid = n.pid()
            os.kill(pid, signal.SIGSTOP)
            self.addCleanup(os.kill, pid, signal.SIGCONT)

    def leave_alone(self, follower):
        """Stops the others once the lock is free. Under a lease, the follower would propose a write and answer 504."""
        leader = self.cluster.leader()
        wait_for("the lock to be free", lambda: lock_is_free(leader))
        self.stopped(*(n for n in self.cluster if n is not follower))

    def pages(self, node, query):
        """All entries, page by page, and how many pages."""
        after, found, n = "", [], 0
        while after is not None:
            a = self.ask(node, "GET", f"?{query}{after and f'&after={after}'}")
            self.assertEqual(a.status, 200, a)
            found += a.document["entries"]
            after, n = a.document["next"], n + 1
            self.assertLess(n, 1000, "it does not end")
        return found, n

    def key(self):
        """One that no other test has."""
        return f"{self.id().rsplit('.', 1)[1]} {uuid.uuid4()}"


def kv(node):
    return node.http("/status")[1]["kv"]


def lock_is_free(leader):
    db = leader.http("/status")[1]["databases"][0]
    return db["lock_holder"] == 0 and db["lock_waiters"] == 0


def worker_is_gone(pid):
    return not pathlib.Path(f"/proc/{pid}").exists() or harness.has_ended(pid)


# ---- Load ---------------------------------------------------------------------


class Load:
    """Clients, each a thread with a connection: one makes entries, sets them, and
    deletes every third one."""

    def __init__(self, nodes, clients):
        self.stopping = threading.Event()
        self.statuses = collections.Counter()
        self.slowest = 0
        self.entries = {}  # id → the values it may have; None: it may not be there
        self.unexpected = []
        self.lock = threading.Lock()
        self.threads = [threading.Thread(target=self.run, args=(i, n), daemon=True)
                        for i, n in enumerate(nodes[j % len(nodes)] for j in range(clients))]
        for t in self.threads:
            t.start()

    def run(self, number, node):
        c = Connection(node)
        n = 0
        while not self.stopping.is_set():
            n += 1
            name = str(uuid.uuid4())
            maybe = {None}
            self.step(c, name, maybe, "POST", "", f"{number} {n}", {"Idempotency-Key": name})
            if maybe != {None}:
                self.step(c, name, maybe, "PUT", f"/{name}", f"{number} {n} again")
            if n % 3 == 0 and maybe != {None}:
                self.step(c, name, maybe, "DELETE", f"/{name}", None)
            with self.lock:
                self.entries[name] = maybe
        c.close()

    def step(self, c, name, maybe, method, path, value, headers=None):
        """One request; maybe becomes what may be there after it."""
        body = {"key": "load", "value": value} if value is not None else None
        try:
            a = c.ask(method, "/api/kv" + path, body, headers)
            status = a.status
            self.slowest = max(self.slowest, a.seconds)
        except (OSError, http.client.HTTPException):
            status = "lost"
            time.sleep(0.05)  # the node is away: not a busy loop
        with self.lock:
            self.statuses[status] += 1
            if status in ("lost", 504):
                maybe.add(value)
            elif status in (200, 201, 204):
                maybe.clear()
                maybe.add(value)
            elif status == 404 and None in maybe:
                maybe.clear()
                maybe.add(None)
            elif status != 503:
                self.unexpected.append((method, name, a))

    def wait_done(self, more, seconds=30):
        """So many more answers of success."""
        def done():
            with self.lock:
                return sum(self.statuses[s] for s in (200, 201, 204))
        before = done()
        wait_for(f"{more} more requests to succeed", lambda: done() >= before + more, seconds)

    def stop(self):
        self.stopping.set()
        for t in self.threads:
            t.join(60 * harness.SLOWNESS)
            assert not t.is_alive(), "a client hangs"

    def check(self, test):
        """All nodes have what the clients were told, and the same bytes."""
        test.assertEqual(self.unexpected, [])
        test.cluster.wait_converged("kv")
        for node in test.cluster:
            found = dict(test.plain(node, "kv").sql(
                "SELECT id, value FROM kv WHERE key = 'load'"))
            wrong = {name: (found.get(name), maybe) for name, maybe in self.entries.items()
                     if found.get(name) not in maybe}
            test.assertEqual(wrong, {}, f"node {node.id}")
        test.cluster.assert_same_bytes(test, "kv")


# ---- Tests --------------------------------------------------------------------


class TestAnswers(KvTest):
    env = {**KvTest.env, "FLOTILLA_KV_TIMEOUT": f"{TIMEOUT * harness.SLOWNESS}s"}  # no test here waits for it

    # An entry can be made, read, set and deleted on any node, and what one node has
    # answered a linearizable read of another one shows.
    def test_the_life_of_an_entry_on_all_nodes(self):
        for a, b, c in ((1, 2, 3), (2, 3, 1), (3, 1, 2)):
            key = self.key()
            made = self.ask(a, "POST", "", {"key": key, "value": "one"})
            self.assertEqual(made.status, 201, made)
            self.assertEqual(set(made.document), ENTRY)
            self.assertEqual((made.document["key"], made.document["value"],
                              made.document["source_node"]), (key, "one", a))
            self.assertRegex(made.document["created_at"], r"^\d{4}-\d\d-\d\dT[\d:]{8}\.\d{3}Z$")
            path = made.headers["Location"].removeprefix("/api/kv")
            self.assertEqual(path, f"/{made.document['id']}")
            read = self.ask(b, "GET", path + "?level=linearizable")
            self.assertEqual((read.status, read.document), (200, made.document))
            put = self.ask(c, "PUT", path, {"value": "two"})
            self.assertEqual((put.status, put.document), (200, {**made.document, "value": "two"}))
            put = self.ask(c, "PUT", path, {"key": key + "!", "value": "three"})
            self.assertEqual(put.document, {**made.document, "key": key + "!", "value": "three"})
            head = self.ask(a, "HEAD", path + "?level=linearizable")
            self.assertEqual((head.status, head.document), (200, None))
            gone = self.ask(a, "DELETE", path)
            self.assertEqual((gone.status, gone.document), (204, None))
            for method, body in (("GET", None), ("PUT", {"value": "x"}), ("DELETE", None)):
                level = "?level=linearizable" if method == "GET" else ""
                error = self.assert_refused(self.ask(b, method, path + level, body), 404)
                self.assertEqual(error["id"], path[1:])

    # What is wrong with a request is named, and nothing is written.
    def test_bad_requests_name_the_field(self):
        good = {"key": "bad", "value": "v"}
        made = self.post(1, self.key())["id"]
        bodies = [
            (b"", "body"), (b"{", "body"), (b"[]", "body"), (b'"x"', "body"), (b"\xff{}", "body"),
            (b'{"key":"a","key":"b","value":"c"}', "body"),
            (b"[" * 100000, "body"),
            ({"value": "v"}, "key"), ({"key": "bad"}, "value"), ({**good, "key": 1}, "key"),
            ({**good, "value": None}, "value"), ({**good, "value": {}}, "value"),
            ({**good, "key": ""}, "key"), ({**good, "key": "x" * 1025}, "key"),
            ({**good, "key": "a\0b"}, "key"), ({**good, "value": "a\0b"}, "value"),
        ]
        for body, field in bodies:
            error = self.assert_refused(self.ask(1, "POST", "", body), 400, field)
            self.assertEqual(error["code"], "bad_request")
        self.assert_refused(self.ask(1, "PUT", f"/{made}", {"key": "bad"}), 400, "value")
        for query, field in (("limit=0", "limit"), ("limit=1001", "limit"), ("limit=x", "limit"),
                             ("limit=", "limit"), ("limit", "limit"), ("limit=-1", "limit"),
                             ("after=x", "after"), ("after=99999999999999999999", "after"),
                             ("after=9223372036854775808", "after"),
                             ("level=strong", "level"), ("level", "level"), ("key=", "key"),
                             (f"key={'x' * 1025}", "key"), ("lmit=1", "lmit"),
                             ("limit=1&limit=2", "limit")):
            self.assert_refused(self.ask(1, "GET", f"?{query}"), 400, field)
        self.assert_refused(self.ask(1, "GET", f"/{made}?limit=1"), 400, "limit")
        self.assert_refused(self.ask(1, "POST", "?level=local", good), 400, "level")
        for name in ("x", "", f"{uuid.uuid4()}x", "'; DROP TABLE kv"):
            self.assert_refused(self.ask(1, "POST", "", good, {"Idempotency-Key": name}), 400,
                                "Idempotency-Key")
        a = self.ask(1, "GET", "?key=bad&level=linearizable")
        self.assertEqual(a.document, {"entries": [], "next": None})

    def test_other_methods_and_paths(self):
        made = self.post(1, self.key())["id"]
        for method, path, allow in (("PUT", "", "GET, HEAD, POST"),
                                    ("DELETE", "", "GET, HEAD, POST"),
                                    ("PATCH", "", "GET, HEAD, POST"),
                                    ("POST", f"/{made}", "GET, HEAD, PUT, DELETE")):
            a = self.ask(1, method, path, {"key": "k", "value": "v"})
            self.assert_refused(a, 405)
            self.assertEqual(a.headers["Allow"], allow)
        for path in ("/", "/nothing", f"/{'x' * 300}", f"/{made}/x", "/%27%20OR%201=1"):
            self.assert_refused(self.ask(1, "GET", path), 404)
        self.assertEqual(self.cluster[1].http("/api/kvx")[0], 404)
        self.assertEqual(self.ask(1, "GET", f"/{made.upper()}").document["id"], made)
        a = self.ask(1, "POST", "", {"key": "k", "value": "v"}, {"Origin": "http://evil.example"})
        self.assert_refused(a, 403)

    # A body of the limit is taken; one byte more is not, however it is sent.
    def test_a_value_over_the_limit_is_refused_and_one_at_the_limit_is_not(self):
        key = self.key()
        rest = len(json.dumps({"key": key, "value": ""}))
        made = self.post(1, key, "x" * (MAX_BODY - rest))
        self.assertEqual(self.ask(2, "GET", f"/{made['id']}?level=linearizable").document, made)
        over = json.dumps({"key": key, "value": "x" * (MAX_BODY - rest + 1)}).encode()
        self.assertEqual(self.ask(1, "POST", "", over).status, 413)
        pieces = (over[i:i + 50000] for i in range(0, len(over), 50000))
        self.assertEqual(self.ask(1, "POST", "", pieces).status, 413)
        with self.cluster[1].connect() as s:
            s.sendall(b"POST /api/kv HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\n"
                      b"Content-Length: %d\r\n\r\n" % len(over))
            self.assertIn(b" 413 ", s.recv(100))  # before any of it was sent
        a = self.ask(1, "PUT", f"/{made['id']}", over)
        self.assertEqual(a.status, 413)
        self.assertIn(str(MAX_BODY), a.document["error"]["message"])
        found, _ = self.pages(2, f"key={key.replace(' ', '%20')}&level=linearizable")
        self.assertEqual(found, [made])

    # Text is what comes out as it went in: on another node, by key, and in SQL.
    def test_unicode(self):
        for value in ("grüße 😀 \u202e \ufeff", "\x01\x1f\x7f\b\f\n\r\t\"\\/", "", "'; --", "\ud7ff"):
            key = f"{self.key()} & {value}"[:300]
            made = self.post(1, key, value)
            a = self.ask(2, "GET", f"/{made['id']}?level=linearizable")
            self.assertEqual((a.document["key"], a.document["value"]), (key, value))
            quoted = "".join(f"%{b:02x}" for b in key.encode())
            a = self.ask(2, "GET", f"?key={quoted}&level=linearizable")
            self.assertEqual([e["value"] for e in a.document["entries"]], [value])
            self.wait_kv_row(made["id"], value)
        self.assert_refused(self.ask(1, "POST", "", b'{"key":"k","value":"\\ud800"}'), 400, "body")

    def wait_kv_row(self, name, value):
        reader = self.plain(3, "kv")
        wait_for("the row on node 3", lambda: reader.sql(
            "SELECT value FROM kv WHERE id = ?", name) == [(value,)])

    # The same POST once more, on whatever node, makes nothing new; another one under
    # the same name is refused.
    def test_a_post_with_a_name_is_idempotent(self):
        key, name = self.key(), str(uuid.uuid4())
        first = self.post(1, key, "v", Idempotency_Key=name)
        self.assertEqual(first["id"], name)
        for node, spelled in ((2, name), (3, name.upper()), (1, f'"{name}"')):
            self.assertEqual(self.post(node, key, "v", Idempotency_Key=spelled), first)
        for other in ({"key": key, "value": "w"}, {"key": key + "x", "value": "v"}):
            error = self.assert_refused(
                self.ask(2, "POST", "", other, {"Idempotency-Key": name}), 409, "Idempotency-Key")
            self.assertEqual(error["id"], name)
        found, _ = self.pages(3, f"key={key.replace(' ', '%20')}&level=linearizable")
        self.assertEqual(found, [first])

    # Pages show each entry once, in the order in which they were made, whatever the
    # limit; a page of large entries is short instead of large.
    def test_pages(self):
        key = self.key()
        query = f"key={key.replace(' ', '%20')}&level=linearizable"
        made = [self.post(1 + i % 3, key, str(i)) for i in range(25)]
        for limit, pages in ((1, 25), (7, 4), (24, 2), (25, 1), (1000, 1)):
            self.assertEqual(self.pages(2, f"{query}&limit={limit}"), (made, pages), limit)
        self.assertEqual(sorted(e["seq"] for e in made), [e["seq"] for e in made])
        everything, _ = self.pages(2, "limit=9")
        seqs = [e["seq"] for e in everything]
        self.assertEqual(seqs, sorted(set(seqs)))
        self.assertTrue({e["id"] for e in made} <= {e["id"] for e in everything})
        big = [self.post(1, key + "b", str(i) * 300000) for i in range(8)]
        found, pages = self.pages(1, f"{query.replace('&', 'b&', 1)}")
        self.assertEqual(found, big)
        self.assertEqual(pages, 2)  # a page ends after 1 MiB

    def test_a_hundred_entries_are_a_page_unless_told_otherwise(self):
        key = self.key()
        c = self.client(1, "kv")
        c.sql("WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < 101) "
              "INSERT INTO kv SELECT 'sql ' || ?1 || i, ?1, i || '', "
              "(SELECT last FROM kv_state WHERE name = 'seq') + i, 9, 'then' FROM n", key)
        a = self.ask(2, "GET", f"?key={key.replace(' ', '%20')}&level=linearizable")
        self.assertEqual([e["value"] for e in a.document["entries"]],
                         [str(i + 1) for i in range(100)])
        self.assertEqual(a.document["next"], a.document["entries"][-1]["seq"])
        # The next one over HTTP goes on from there.
        self.assertGreater(self.post(3, key)["seq"], a.document["next"] + 1)

    # Whoever writes to the table through SQL is seen; what is no text is null.
    def test_entries_of_other_programs(self):
        key = self.key()
        c = self.client(2, "kv")
        for name, value in (("plain", "'text'"), ("broken", "CAST(x'ff41' AS TEXT)"),
                            ("large", "printf('%.*c', 6000000, 'x')"), ("number", "7")):
            c.sql(f"INSERT INTO kv SELECT ?1 || ?2, ?2, {value}, last + 1, 0, 'then' "
                  "FROM kv_state WHERE name = 'seq'", name, key)
        a = self.ask(1, "GET", f"?key={key.replace(' ', '%20')}&level=linearizable")
        self.assertEqual([e["value"] for e in a.document["entries"]], ["text", None, None, "7"])

    # Somebody drops the table: it is made again, and no restart is needed.
    def test_the_table_is_made_again(self):
        self.post(1, self.key())
        self.client(1, "kv").sql("DROP TABLE kv")
        wait_for("a POST to succeed again", lambda: self.ask(
            2, "POST", "", {"key": "k", "value": "v"}).status == 201)
        wait_for("a GET on node 3", lambda: self.ask(3, "GET", "?limit=1").status == 200)

    # A linearizable read sees the write that another node has acknowledged just
    # before; each round on another pair of nodes.
    def test_linearizable_reads(self):
        name = self.post(1, self.key(), "-1")["id"]
        connections = {n.id: Connection(n) for n in self.cluster}
        for i in range(90):
            put = connections[1 + i % 3].ask("PUT", f"/api/kv/{name}", {"value": str(i)})
            self.assertEqual(put.status, 200)
            for other in (1 + (i + 1) % 3, 1 + (i + 2) % 3):
                a = connections[other].ask("GET", f"/api/kv/{name}?level=linearizable")
                self.assertEqual((a.status, a.document["value"]), (200, str(i)))
        for c in connections.values():
            c.close()

    # What the manual advises after a 504 is final. A transaction that has read stands in for the
    # delayed write: both can commit only on the position that they read.
    def test_no_earlier_write_commits_after_a_look_up_or_a_repeat(self):
        name, body = str(uuid.uuid4()), {"key": self.key(), "value": "v"}
        for status, *request in ((404, "GET", f"/{name}?level=linearizable"),
                                 (404, "GET", f"/{name}?level=linearizable"),
                                 (201, "POST", "", body, {"Idempotency-Key": name}),
                                 (200, "PUT", f"/{name}", body), (204, "DELETE", f"/{name}")):
            late = self.client(2, "kv")
            late.sql("PRAGMA flotilla_read = linearizable")
            late.sql("BEGIN")
            late.sql("SELECT count(*) FROM kv")
            self.assertEqual(self.ask(1, *request).status, status)
            with self.assertRaises(harness.SqlError, msg=request) as caught:
                late.sql("INSERT INTO kv_state VALUES ('late', 0)")
            self.assertEqual(caught.exception.primary, harness.BUSY)
            late.sql("ROLLBACK")

    def test_other_reads_write_nothing(self):
        token = self.cluster.cli("token", "read", "test").stdout.strip()
        reader = {"Authorization": f"Bearer {token}", "X-Forwarded-For": "192.0.2.1"}
        name = self.post(1, self.key())["id"]
        before = self.cluster.wait_converged("kv")
        for path, headers, status in ((f"/{name}?level=linearizable", None, 200), ("/none", None, 404),
                                      ("/none?level=linearizable", reader, 404)):
            self.assertEqual(self.ask(1, "GET", path, None, headers).status, status)
        self.assertEqual(self.cluster.wait_converged("kv"), before)

    # Fifty clients of one node at once: all are served, and no seq is given twice.
    def test_fifty_clients(self):
        key, made, wrong = self.key(), [], []

        def client():
            c = Connection(self.cluster[1])
            for _ in range(10):
                a = c.ask("POST", "/api/kv", {"key": key, "value": "v"})
                (made if a.status == 201 else wrong).append(a)
            c.close()
        threads = [threading.Thread(target=client) for _ in range(50)]
        for t in threads:
            t.start()
        for t in threads:
            t.join()
        self.assertEqual(wrong, [])
        self.assertEqual(len({a.document["seq"] for a in made}), 500)
        slow = sorted(a.seconds for a in made)
        harness.figure(f"kv: 50 clients, 500 POSTs: p50 {slow[250] * 1000:.0f} ms, "
                       f"p99 {slow[495] * 1000:.0f} ms")
        found, _ = self.pages(1, f"key={key.replace(' ', '%20')}&limit=1000&level=linearizable")
        self.assertEqual({e["id"] for e in found}, {a.document["id"] for a in made})

    def test_status_and_metrics(self):
        before = kv(self.cluster[2])
        self.post(2, self.key())
        after = kv(self.cluster[2])
        self.assertEqual(after["served"], before["served"] + 1)
        self.assertEqual((after["database"], after["ready"]), ("kv", True))
        self.assertTrue(pathlib.Path(f"/proc/{after['pid']}").exists())
        metrics = self.cluster[2].http("/metrics")[1]
        self.assertIn(f'flotilla_kv_requests_total{{result="served"}} {after["served"]}', metrics)


class BadDays(KvTest):

    def tearDown(self):
        super().tearDown()
        self.doCleanups()
        self.revive()
        for node in self.cluster:
            node.wait_ready()
            wait_for("its worker", lambda n=node: kv(n)["ready"], 20)


class TestBadDays(BadDays):

    # The worker is killed in the middle of load: what was acknowledged is there,
    # what was refused is not, what it had under way is answered by the next one.
    def test_the_worker_is_killed_under_load(self):
        node = self.cluster.followers()[0]
        load = Load([node], 12)
        before = kv(node)["restarts"]
        for _ in range(4):
            load.wait_done(60)
            found = wait_for("requests in the worker",
                             lambda: (s := kv(node))["running"] > 0 and s["pid"] and s)
            os.kill(found["pid"], signal.SIGKILL)
            wait_for("another worker",
                     lambda p=found["pid"]: (s := kv(node))["ready"] and s["pid"] not in (0, p))
        load.wait_done(60)
        load.stop()
        self.assertEqual(kv(node)["restarts"], before + 4)
        harness.figure(f"kv: worker killed 4 times: {dict(load.statuses)}, "
                       f"longest answer {load.slowest:.2f} s")
        self.assertEqual(set(load.statuses) - {200, 201, 204, 404, 503}, set())
        load.check(self)

    # The leader is killed under load on the two others, and comes back.
    def test_the_leader_is_killed_under_load(self):
        leader = self.cluster.leader()
        load = Load([n for n in self.cluster if n is not leader], 12)
        load.wait_done(100)
        leader.kill()
        load.wait_done(100)
        leader.start()
        load.wait_done(100)
        load.stop()
        harness.figure(f"kv: leader killed: {dict(load.statuses)}, "
                       f"longest answer {load.slowest:.2f} s")
        self.assertEqual(load.statuses["lost"], 0)
        load.check(self)

    # A node is stopped with requests under way: it ends in time, its worker too, and
    # all that it has answered is true.
    def test_a_node_is_stopped_under_load(self):
        node = self.cluster.followers()[0]
        load = Load(list(self.cluster), 12)
        load.wait_done(100)
        worker = kv(node)["pid"]
        with harness.Timed() as t:
            node.kill(signal.SIGTERM)
        wait_for("its worker to end", lambda: worker_is_gone(worker), 2)
        harness.figure(f"kv: a node with load stopped in {t.seconds:.2f} s")
        node.start()
        load.wait_done(100)
        load.stop()
        load.check(self)

    # A daemon that is killed takes its worker with it.
    def test_the_worker_does_not_outlive_the_daemon(self):
        node = self.cluster.followers()[0]
        worker = kv(node)["pid"]
        node.kill()
        wait_for("its worker to end", lambda: worker_is_gone(worker), 2)
        node.start()

    # Without a majority writes and linearizable reads are refused in time, and local
    # reads go on at once, though writers wait.
    @suite.alone
    def test_no_majority(self):
        node = self.cluster.followers()[0]
        made = self.post(node, self.key())["id"]
        self.leave_alone(node)
        answers = []
        requests = [("POST", "", {"key": "lost", "value": "v"}), ("PUT", f"/{made}", {"value": "w"}),
                    ("DELETE", f"/{made}", None), ("GET", f"/{made}?level=linearizable", None)]
        threads = [threading.Thread(target=lambda r=r: answers.append(self.ask(node, *r)))
                   for r in requests * 6]
        for t in threads:
            t.start()
        wait_for("all of them to wait",
                 lambda: (s := kv(node))["running"] + s["queued"] == len(threads))
        a = self.ask(node, "GET", f"/{made}?level=local")
        self.assertEqual(a.status, 200, a)
        self.assertEqual(answers, [], "it had to wait for the others")
        for t in threads:
            t.join()
        for a in answers:
            self.assert_refused(a, 503)
            self.assertEqual(a.headers["Retry-After"], "1")
            suite.assert_deadline(a.seconds, (TIMEOUT + 4) * harness.SLOWNESS)
        self.assertIn("no_leader", {a.document["error"]["code"] for a in answers})

    # A node that is stopped while its writers wait for a majority tells them so.
    @suite.alone
    def test_a_node_is_stopped_while_writers_wait(self):
        node = self.cluster.followers()[0]
        self.leave_alone(node)
        answers = []
        threads = [threading.Thread(target=lambda: answers.append(
            self.ask(node, "POST", "", {"key": "lost", "value": "v"}))) for _ in range(8)]
        for t in threads:
            t.start()
        wait_for("all of them to wait",
                 lambda: (s := kv(node))["running"] + s["queued"] == len(threads))
        with harness.Timed() as t:
            node.kill(signal.SIGTERM)
        suite.assert_deadline(t.seconds, 6 * harness.SLOWNESS)
        for thread in threads:
            thread.join()
        for a in answers:
            self.assertEqual(self.assert_refused(a, 503)["code"], "shutting_down")
        self.assertEqual(len(answers), 8)


class TestUnknownOutcome(BadDays):
    env = {**KvTest.env, **harness.PATIENT}  # it still leads when it is asked

    def stop_with_free_lock(self, leader):
        """Stop the others. Their workers may still be making sure of their table: one
        that is stopped with the write lock would keep the leader from a COMMIT."""
        others = [n for n in self.cluster if n is not leader]

        def stopped_without_lock():
            self.stopped(*others)
            leader.http("/status")  # by the next one, it has read what they sent before
            if lock_is_free(leader):
                return True
            self.doCleanups()
            return False

        wait_for("the others to have no use for the lock", stopped_without_lock)

    # A leader that loses its majority in the middle of a COMMIT cannot know what
    # becomes of it: 504, with the id by which it is found out later.
    @suite.alone
    def test_an_unknown_outcome(self):
        leader = self.cluster.leader()
        self.stop_with_free_lock(leader)
        before = kv(leader)["unknown"]
        a = self.ask(leader, "POST", "", {"key": "load", "value": "unknown"})
        error = self.assert_refused(a, 504)
        self.assertEqual(error["code"], "unknown_outcome")
        suite.assert_deadline(a.seconds, (TIMEOUT + 4) * harness.SLOWNESS)
        self.assertEqual(kv(leader)["unknown"], before + 1)
        self.doCleanups()
        self.cluster.leader(20)
        name = error["id"]
        self.post(leader, self.key())
        seen = {self.ask(n, "GET", f"/{name}?level=linearizable").status for n in self.cluster}
        self.assertIn(seen, ({200}, {404}))
        self.post(leader, "load", "unknown", Idempotency_Key=name)
        self.assertEqual([entry["id"] for entry in self.pages(leader, "key=load")[0]], [name])


class TestFullQueue(KvTest):
    env = {**KvTest.env, "FLOTILLA_KV_QUEUE": "3", "FLOTILLA_KV_MAX_BODY": "4K"}

    # What does not fit the queue is refused at once; the settings are the limits.
    def test_a_full_queue(self):
        node = self.cluster.followers()[0]
        self.leave_alone(node)
        answers = []
        threads = [threading.Thread(target=lambda: answers.append(
            self.ask(node, "POST", "", {"key": "k", "value": "v"}))) for _ in range(7)]
        for t in threads:
            t.start()
        wait_for("the queue to be full", lambda: kv(node)["queued"] == 3)
        a = self.ask(node, "POST", "", {"key": "k", "value": "v"})
        self.assertEqual(self.assert_refused(a, 503)["code"], "overloaded")
        self.assertEqual(answers, [], "it had to wait for the others")
        self.assertEqual(a.headers["Retry-After"], "1")
        for t in threads:
            t.join()
        self.assertEqual({a.status for a in answers}, {503})
        self.assertEqual(self.ask(node, "POST", "", {"key": "k", "value": "v" * 5000}).status, 413)


class TestWithout(harness.ClusterTest):
    nodes = 1

    def test_without_the_option_there_is_no_api(self):
        status, document = self.cluster[1].http("/api/kv")
        self.assertEqual((status, document["error"]["code"]), (404, "not_found"))
        self.assertIn("--kv", document["error"]["message"])
        self.assertIsNone(self.cluster[1].http("/status")[1]["kv"])


if __name__ == "__main__":
    harness.main()
