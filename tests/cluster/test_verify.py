#!/usr/bin/python3
"""flotilla verify tells whether all nodes hold the same data: it finds what was
changed behind everybody's back and names it, finds nothing where nothing is
wrong, also while writers go on, and never takes nodes that it could not compare
for equal."""
import collections
import concurrent.futures
import http.client
import json
import os
import signal
import threading
import time

import harness
import suite
from harness import wait_for
from rot import PAGE, RotTest, flip

OK, DIFFER, USAGE, UNREACHABLE, TIMED_OUT = range(5)


class VerifyTest(RotTest):
    env = {"FLOTILLA_SCRUB_RATE": "0",  # nothing is repaired by itself
           "FLOTILLA_MAX_TRANSACTION_MS": "1000"}  # a stopped client is soon passed over

    def verify(self, *arguments, code=OK, database=None):
        """(the database's object, all that was printed)"""
        done = self.cluster.cli("verify", "--dir", str(self.cluster.dir), "--database",
                                database or self.database, *arguments, "-o", "json", limit=100)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        if code not in (OK, DIFFER, TIMED_OUT):
            return None, done.stderr
        found, = json.loads(done.stdout)["databases"]
        return found, done.stderr

    def text(self, *arguments, code=OK):
        done = self.cluster.cli("verify", "--dir", str(self.cluster.dir), "--database",
                                self.database, *arguments)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stdout

    def get(self, node, path, method="GET"):
        """(status, headers, body)"""
        c = http.client.HTTPConnection("127.0.0.1", node.http_port, timeout=30)
        try:
            c.request(method, path)
            r = c.getresponse()
            return r.status, r.headers, r.read()
        finally:
            c.close()


    def hold_back(self, node):
        """A stopped client keeps this node's replica where it is, while the others
        go on. (it, what lets it go)"""
        c = self.client(node)
        c.sql("BEGIN IMMEDIATE")
        c.sql("INSERT INTO t(v) VALUES ('stopped')")
        c.kill(signal.SIGSTOP)
        other = self.client(2, timeout=30.0)
        other.sql("INSERT INTO t(v) VALUES ('beyond')", limit=60)
        return other, c.kill


class Writers:
    """Clients on these nodes that write without a pause."""

    def __init__(self, test, nodes):
        self.stop = threading.Event()
        self.done = {n.id: 0 for n in nodes}
        self.errors = []
        self.threads = [threading.Thread(target=self.run, args=(test, n)) for n in nodes]

    def run(self, test, node):
        with node.client(test.database, timeout=30.0) as c:
            while not self.stop.is_set():
                try:
                    c.sql("INSERT INTO t(v) VALUES (hex(randomblob(300)))", limit=60)
                    self.done[node.id] += 1
                except harness.SqlError as e:
                    if e.primary != harness.BUSY:
                        self.errors.append(str(e))
                        return

    def __enter__(self):
        for t in self.threads:
            t.start()
        wait_for("every writer to write", lambda: all(self.done.values()) or self.errors)
        return self

    def __exit__(self, *_):
        self.stop.set()
        for t in self.threads:
            t.join(90)
        assert not self.errors, self.errors


class TestIdentical(VerifyTest):

    def test_positions_and_pages_of_nodes_that_are_equal(self):
        self.fill()
        found, err = self.verify()
        self.assertEqual((found["result"], found["pages_read"]), ("identical", False))
        self.assertEqual(err, "")
        found, err = self.verify("--pages")
        self.assertEqual((found["result"], found["pages_read"]), ("identical", True))
        self.assertEqual([n["id"] for n in found["nodes"]], [1, 2, 3])
        self.assertEqual({n["pages_checksum"] for n in found["nodes"]},
                         {n["checksum"] for n in found["nodes"]})
        self.assertEqual(found["pages"], os.path.getsize(self.into_the_file(self.cluster[1])) // PAGE)
        self.assertIn("identical", self.text("--pages"))

    def test_a_database_that_nobody_has_written_to(self):
        self.cluster[1].make_known(self.database)
        wait_for("it to be everywhere", lambda: len(self.cluster.positions(self.database)) == 3)
        self.assertEqual(self.verify("--pages")[0]["result"], "identical")

    def test_while_writers_go_on_all_nodes_are_compared_at_one_position(self):
        """And that is not the position of before: the writers never stopped."""
        self.fill()
        meanwhile = collections.Counter()
        with Writers(self, list(self.cluster)) as writers:
            for arguments in ((), ("--pages",)) * 3:
                before = dict(writers.done)
                found, _ = self.verify(*arguments)
                self.assertEqual(found["result"], "identical")
                self.assertEqual({n["txid"] for n in found["nodes"]}, {found["txid"]})
                self.assertEqual(found["pages_read"], bool(arguments))
                for node, n in writers.done.items():
                    meanwhile[node] += n - before[node]
        self.assertGreater(min(meanwhile[n.id] for n in self.cluster), 0, "a writer was stopped")
        harness.figure(f"verified 6 times beside {sum(writers.done.values())} transactions")

    def test_databases_are_judged_one_by_one(self):
        self.client(1, f"{self.database}-a").sql("CREATE TABLE t(x)")
        self.client(2, f"{self.database}-b").sql("CREATE TABLE t(x)")
        done = self.cluster.cli("verify", "--dir", str(self.cluster.dir), "--pages", "-o", "json")
        self.assertEqual(done.returncode, OK, done.stdout + done.stderr)
        self.assertGreaterEqual({d["name"] for d in json.loads(done.stdout)["databases"]},
                                {f"{self.database}-a", f"{self.database}-b"})


class TestDifferent(VerifyTest):

    def check_found(self, found, node, page):
        self.assertEqual(found["result"], "differ")
        self.assertEqual([d["page"] for d in found["differences"]], [page])
        hashes = found["differences"][0]["hashes"]
        others = {h for i, h in hashes.items() if i != str(node.id)}
        self.assertEqual(len(hashes), 3)
        self.assertEqual(len(others), 1)
        self.assertNotIn(hashes[str(node.id)], others)
        wrong = [n["id"] for n in found["nodes"] if n["pages_checksum"] != n["checksum"]]
        self.assertEqual(wrong, [node.id])

    def test_a_flipped_byte_is_found_and_its_page_and_node_are_named(self):
        """The positions alone do not show it. The node learns of it, too, and repairs it."""
        self.fill()
        node = self.cluster.followers()[0]
        page = self.flip_mark(self.into_the_file(node))
        self.assertEqual(self.verify()[0]["result"], "identical")
        self.check_found(self.verify("--pages", code=DIFFER)[0], node, page)
        harness.wait_for("status to show it", lambda: harness.own_database(node, self.database)["corrupt_pages"])
        harness.wait_for("the repair", lambda: f"event=resync_finished db={self.database} " in node.log())
        self.assertEqual(self.verify("--pages")[0]["result"], "identical")

    def test_the_text_names_page_and_node(self):
        self.fill()
        node = self.cluster.followers()[0]
        page = self.flip_mark(self.into_the_file(node))
        out = self.text("--pages", code=DIFFER)
        self.assertIn(f"{self.database} page {page}: node {node.id}: " if node.id == 1 else
                      f"{self.database} page {page}: node", out)
        self.assertIn(f"node {node.id} does not hold what was written", out)
        self.assertIn("the node now repairs it", out)

    def test_a_flipped_byte_in_the_wal_of_the_leader(self):
        c = self.fill()
        with self.kept_in_the_wal(c, self.cluster.leader()) as wal:
            self.flip_mark(wal)
            self.assertRegex(self.text("--pages", code=DIFFER), "(?s)differing pages: 1\n.*the node now repairs it")

    def test_it_is_found_while_writers_go_on(self):
        self.fill()
        node = self.cluster.followers()[1]
        page = self.flip_mark(self.into_the_file(node))
        with Writers(self, list(self.cluster)):
            found, _ = self.verify("--pages", code=DIFFER)
        if found["differences"]:
            self.check_found(found, node, page)
        else:  # verify needed a second attempt, and the page had been repaired by then
            self.assertEqual([n["id"] for n in found["nodes"] if n["found_corrupt_page"]], [node.id])
            self.assertIn(f"event=page_corrupt db={self.database} page={page} ", node.log())

    def test_a_page_that_is_repaired_between_two_attempts_is_reported(self):
        self.fill()
        late = next(n for n in self.cluster.followers() if n.id != 2)
        damaged = next(n for n in self.cluster.followers() if n is not late)
        self.flip_mark(self.into_the_file(damaged))
        _, let_go = self.hold_back(late)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            printed = pool.submit(self.text, "--pages", code=DIFFER)
            wait_for("the repair", lambda: f"event=resync_finished db={self.database} " in damaged.log())
            # This request began after verify's first attempt, so it times out after that attempt.
            txid = harness.own_database(damaged, self.database)["txid"]
            self.assertEqual(self.get(late, f"/_db/{self.database}/pages?at={txid}")[0], 503)
            let_go()
            self.assertIn(f"node {damaged.id} found a corrupt page during the comparison", printed.result())

    def test_every_page_that_differs_is_named(self):
        self.fill()
        node = self.cluster.followers()[0]
        path = self.into_the_file(node)
        pages = [3, 17, 18, 44]
        for page in pages:
            flip(path, (page - 1) * PAGE + 100)
        found, _ = self.verify("--pages", code=DIFFER)
        self.assertEqual([d["page"] for d in found["differences"]], pages)
        self.assertEqual(found["differing_pages"], len(pages))

    def test_the_same_damage_on_all_nodes_is_found(self):
        """Then no page differs, but their sum is not the checksum. The first node to be read asks the others for
        its repair, which can keep them from being read. Asking that node alone makes it the first."""
        self.fill()
        for node in self.cluster:
            flip(self.into_the_file(node), 20 * PAGE + 100)
        first = self.cluster[3]
        done = self.cluster.cli("verify", "--nodes", f"127.0.0.1:{first.http_port}", "--database", self.database,
                                "--pages", "-o", "json")
        self.assertEqual(done.returncode, DIFFER, done.stdout + done.stderr)
        found, = json.loads(done.stdout)["databases"]
        self.assertEqual(found["differences"], [])
        self.assertNotEqual(found["nodes"][0]["pages_checksum"], found["nodes"][0]["checksum"])

        wait_for("its repair to fail", lambda: f"event=resync_failed db={self.database} " in first.log())
        for arguments in ((), ("--pages",)):
            self.assertRegex(self.text("--timeout", "1", *arguments, code=DIFFER),
                             "(?s)differ .*node 3: page 21 is corrupt.*has not been repaired")


class TestNotCompared(VerifyTest):

    def test_a_node_that_is_down_is_3(self):
        self.fill()
        node = self.cluster.followers()[0]
        node.kill()
        _, err = self.verify(code=UNREACHABLE)
        self.assertIn(str(node.http_port), err)

    def test_a_node_that_lags_is_named_after_the_deadline(self):
        self.fill()
        _, let_go = self.hold_back(1)
        for arguments in ((), ("--pages",)):
            found, _ = self.verify("--timeout", "1", *arguments, code=TIMED_OUT)
            self.assertEqual(found["result"], "timed_out")
            self.assertIn("node 1 is at", found["note"])
            self.assertIn("1 behind", found["note"])
        let_go()
        self.assertEqual(self.verify("--pages")[0]["result"], "identical")

    def test_a_database_that_does_not_exist_and_a_node_named_twice(self):
        done = self.cluster.cli("verify", "--dir", str(self.cluster.dir), "--database", "none")
        self.assertEqual(done.returncode, USAGE)
        self.assertIn("no node knows", done.stderr)
        twice = f"127.0.0.1:{self.cluster[1].http_port},localhost:{self.cluster[1].http_port}"
        done = self.cluster.cli("verify", "--nodes", twice)
        self.assertEqual(done.returncode, USAGE, done.stdout)
        self.assertIn("listed twice", done.stderr)

    def test_a_member_that_was_not_asked_is_named(self):
        self.fill()
        two = ",".join(f"127.0.0.1:{self.cluster[i].http_port}" for i in (1, 2))
        done = self.cluster.cli("verify", "--nodes", two, "--database", self.database, "--pages")
        self.assertEqual(done.returncode, OK, done.stdout + done.stderr)
        self.assertIn("node 3 is a member, and was not asked", done.stderr)


class TestPages(VerifyTest):
    """GET /_db/NAME/pages itself."""

    def ask_for(self, node, txid):
        """The state after a transaction that is still to come. The node waits for it
        when this returns: one loop serves all connections, in the order in which
        they came, and may have accepted this one with the first of the others."""
        c = http.client.HTTPConnection("127.0.0.1", node.http_port, timeout=30 * harness.SLOWNESS)
        self.addCleanup(c.close)
        c.request("GET", f"/_db/{self.database}/pages?at={txid}")
        for _ in range(2):
            self.assertEqual(node.http("/livez")[0], 200)
        return c

    @suite.benchmark
    def test_lines_positions_and_refusals(self):
        self.fill()
        node = self.cluster[2]
        txid = int(self.cluster.positions(self.database)[2][0])
        path = f"/_db/{self.database}/pages"
        status, headers, body = self.get(node, path)
        self.assertEqual(status, 200)
        self.assertEqual(int(headers["X-Flotilla-Txid"]), txid)
        lines = body.decode().splitlines()
        total = 0
        for line in lines:
            self.assertEqual(len(line), 16)
            total ^= int(line, 16)
        self.assertEqual(f"{total:016x}", headers["X-Flotilla-Checksum"])
        status, headers, body = self.get(node, f"{path}?at={txid}", "HEAD")
        self.assertEqual((status, body), (200, b""))
        self.assertEqual(int(headers["Content-Length"]), 17 * len(lines))
        status, _, body = self.get(node, f"{path}?at={txid - 1}")
        self.assertEqual((status, json.loads(body)["error"]["code"]), (409, "passed"))
        begin = time.monotonic()
        status, _, body = self.get(node, f"{path}?at={txid + 1}")
        self.assertEqual((status, json.loads(body)["error"]["code"]), (503, "not_reached"))
        suite.speed("refusing the pages of a future transaction", time.monotonic() - begin, 10)

    def test_one_after_the_other_is_always_served(self):
        """Two may run at once. One that has all of its answer is none of them, though
        the node has still to close its view."""
        self.fill()
        c = http.client.HTTPConnection("127.0.0.1", self.cluster[2].http_port, timeout=30)
        self.addCleanup(c.close)
        for _ in range(1000):
            c.request("HEAD", f"/_db/{self.database}/pages")
            r = c.getresponse()
            r.read()
            self.assertEqual(r.status, 200)

    def test_a_transaction_that_is_still_to_come_is_waited_for(self):
        """All nodes show the very state after it, though others follow at once."""
        c = self.fill()
        txid = int(self.cluster.positions(self.database)[1][0]) + 5
        asked = [self.ask_for(n, txid) for n in self.cluster]
        for i in range(30):
            c.sql("INSERT INTO t(v) VALUES (?)", i)
        bodies = set()
        for a in asked:
            r = a.getresponse()
            self.assertEqual((r.status, r.headers["X-Flotilla-Txid"]), (200, str(txid)))
            bodies.add(r.read())
        self.assertEqual(len(bodies), 1)

    def test_a_node_that_has_much_to_apply_stops_at_the_transaction_asked_for(self):
        """All of it waits to be applied at once, before and after that one."""
        self.fill()
        other, let_go = self.hold_back(1)
        txid = int(self.cluster.positions(self.database)[2][0]) + 10
        for i in range(20):
            other.sql("INSERT INTO t(v) VALUES (?)", i)
        asked = self.ask_for(self.cluster[1], txid)
        let_go()
        r = asked.getresponse()
        body = r.read()
        self.assertEqual((r.status, r.headers["X-Flotilla-Txid"]), (200, str(txid)), body[:200])
        total = 0
        for line in body.split():
            total ^= int(line, 16)
        self.assertEqual(f"{total:016x}", r.headers["X-Flotilla-Checksum"])

    def test_two_run_at_once_and_a_third_is_told_so(self):
        self.fill(20000)
        node = self.cluster[3]
        txid = int(self.cluster.positions(self.database)[3][0])
        path = f"/_db/{self.database}/pages?at="
        waiting = []
        for _ in range(2):
            c = http.client.HTTPConnection("127.0.0.1", node.http_port, timeout=30)
            c.request("GET", f"{path}{txid + 1}")
            waiting.append(c)
        def third():
            status, _, body = self.get(node, f"{path}{txid}", "HEAD")
            return status == 503
        wait_for("the third to be refused", third)
        for c in waiting:
            self.assertEqual(c.getresponse().status, 503)
            c.close()
        wait_for("the next one to be served", lambda: self.get(node, f"{path}{txid}")[0] == 200)

    def test_the_rate_and_the_memory_have_a_limit(self):
        """100 MB in no less than half a second of the 0.8 that the rate says, in
        no more memory than before."""
        c = self.client(1, timeout=60.0)
        c.sql("CREATE TABLE t(id INTEGER PRIMARY KEY, v)")
        for _ in range(10):
            c.sql("WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < 2500) "
                  "INSERT INTO t(v) SELECT randomblob(4000) FROM n", limit=60)
        self.cluster.wait_converged(self.database, 60)
        node = self.cluster.followers()[0]
        self.get(node, f"/_db/{self.database}/pages")
        before = node.peak_rss_bytes()
        begin = time.monotonic()
        status, _, body = self.get(node, f"/_db/{self.database}/pages")
        seconds = time.monotonic() - begin
        self.assertEqual(status, 200)
        mb = len(body) // 17 * PAGE / 1e6
        self.assertGreater(mb, 95)
        harness.figure(f"{mb:.0f} MB hashed in {seconds:.2f} s")
        self.assertGreater(seconds, mb / 134 * 0.6)
        self.assertLess(node.peak_rss_bytes() - before, 4 << 20)


if __name__ == "__main__":
    harness.main()
