#!/usr/bin/python3
"""The page at "/", in a real browser: what it shows while nodes die, and who may see it."""
import http.server
import json
import threading
import unittest
import urllib.error
import urllib.request

import browser
import harness
from harness import wait_for

# What is asked of the page itself: its largest width, and what the keyboard must reach.
WIDTH = "document.documentElement.scrollWidth"
CONTROLS = """[...document.querySelectorAll('a, button, input')]
    .filter(e => e.checkVisibility()).map(e => e.id || e.href)"""
FOCUSED = "document.activeElement.id || document.activeElement.href"


def url_of(node):
    return f"http://127.0.0.1:{node.http_port}/"


def get(node, path, method="GET", **headers):
    """(status, headers, text)"""
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    request = urllib.request.Request(url_of(node) + path, method=method, headers=headers)
    try:
        with urllib.request.urlopen(request, timeout=10 * harness.SLOWNESS) as answer:
            return answer.status, answer.headers, answer.read().decode()
    except urllib.error.HTTPError as e:
        with e:
            return e.code, e.headers, e.read().decode()


class Liar(http.server.ThreadingHTTPServer):
    """Stands before a node, and puts HTML where its status has text."""

    HTML = "<img src=x><b>bold</b>"

    def __init__(self, node):
        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                status, headers, text = get(node, self.path[1:])
                if self.path == "/status":
                    text = Liar.change(json.loads(text))
                self.send_response(status)
                for name in ("Content-Type", "Content-Security-Policy"):
                    if name in headers:
                        self.send_header(name, headers[name])
                self.end_headers()
                self.wfile.write(text.encode())

            def log_message(self, *_):
                pass
        super().__init__(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    @staticmethod
    def change(status):
        html = Liar.HTML
        status["cluster"] = status["version"] = html
        for d in status["databases"]:
            d["name"] = html
        for m in status["members"]:
            m["http"] = m["role"] = html
            m["databases"] = {}
        status["problems"] = [{"check": html, "why": html, "remedy": html, "serious": True}]
        return json.dumps(status)


class PageTest(harness.ClusterTest):
    browser = None  # one for all tests: it takes seconds to start

    @classmethod
    def setUpClass(cls):
        if not browser.PROGRAM:
            raise unittest.SkipTest("chromium is not installed: build-aux/install-packages --tests")
        PageTest.browser = PageTest.browser or browser.Browser()
        super().setUpClass()

    def setUp(self):
        super().setUp()
        self.cluster.wait_healthy()
        self.browser.new_tab()

    def wait_text(self, selector, *words):
        """Wait until all these words are there."""
        try:
            wait_for(f"{words} in {selector}",
                     lambda: all(w in self.browser.text(selector) for w in words), 30)
        except AssertionError as e:
            raise AssertionError(f"{e}\nThe page:\n{self.browser.text('body')}") from None

    def write(self, node, rows=5):
        client = self.client(node)
        client.sql("CREATE TABLE IF NOT EXISTS t(x)")
        for i in range(rows):
            client.sql("INSERT INTO t VALUES (?)", i)


class TestPage(PageTest):
    def test_a_killed_leader_is_replaced_on_the_open_page(self):
        """Without a reload, and without a question to any other host."""
        leader = self.cluster.leader()
        node = self.cluster.followers()[0]
        self.write(node)
        self.browser.open(url_of(node))
        self.wait_text("h1", f"Node {leader.id} leads")
        self.wait_text("#databases", self.database, "KiB", "3 of 3")
        self.browser.run("window.stays = true")
        leader.kill()
        new = self.cluster.leader()
        self.wait_text("h1", f"Node {new.id} leads")
        self.wait_text("#problems", f"ode {leader.id} does not answer", "tart it")
        self.wait_text("#commits", f"node {new.id} leads")
        self.assertIn(f"Node {new.id} leads", self.browser.text("#news"))
        leader.start()
        self.wait_text("#detail", "All 3 nodes answer")
        self.assertTrue(self.browser.run("window.stays"))
        self.assertEqual([u for u in self.browser.requests if not u.startswith(url_of(node))], [])
        self.assertEqual(self.browser.errors, [])

    def test_without_a_majority_it_says_what_to_do(self):
        node, *others = self.cluster
        self.browser.open(url_of(node))
        self.wait_text("h1", "leads")
        for other in others:
            other.kill()
        self.wait_text("h1", "No node leads")
        self.wait_text("#problems", "eader unknown", "start the nodes that are down",
                       *(f"ode {n.id} does not answer" for n in others))

    def test_the_node_of_the_page_dies_and_comes_back(self):
        node, *others = self.cluster
        self.browser.open(url_of(node))
        self.wait_text("h1", "leads")
        node.kill()
        self.wait_text("h1", f"Node {node.id} does not answer")
        self.wait_text("#detail", "Since ")
        links = self.browser.run("[...document.querySelectorAll('#problems a')].map(a => a.href)")
        self.assertEqual(links, [url_of(n) for n in others])
        node.start()
        self.wait_text("h1", "leads")
        self.wait_text("#clock", "live,")

    def test_on_a_phone_and_by_keyboard(self):
        """Nothing is wider than 360 pixels, also a long name. Tab reaches all there is to do."""
        node = self.cluster[1]
        self.database = "a-database-whose-name-is-as-long-as-one-can-be-" + 16 * "x"
        self.write(node)
        self.browser.open(url_of(node), width=360, height=740)
        self.wait_text("#databases", self.database)
        self.assertLessEqual(self.browser.run(WIDTH), 360)
        controls = self.browser.run(CONTROLS)
        self.assertEqual(len(controls), 3, controls)  # pause, and the pages of two nodes
        reached = []
        for _ in controls:
            self.browser.press("Tab")
            reached.append(self.browser.run(FOCUSED))
        self.assertEqual(reached, controls)
        self.browser.run("document.getElementById('pause').focus()")
        self.browser.press("Enter")
        self.wait_text("#clock", "paused")

    def test_text_stays_text(self):
        with Liar(self.cluster[1]) as liar:
            self.browser.open(f"http://127.0.0.1:{liar.server_port}/")
            for part in ("#place", "#problems", "#nodes", "#databases", "#version"):
                self.wait_text(part, Liar.HTML[2:])  # the page may begin it with a capital letter
            self.assertEqual(self.browser.run("document.querySelectorAll('main img, main b b').length"), 0)
            liar.shutdown()


class TestToken(PageTest):
    def test_a_stranger_pastes_a_token(self):
        node = self.cluster[1]
        self.browser.call("Network.setExtraHTTPHeaders", headers={"X-Forwarded-For": "192.0.2.1"})
        self.browser.open(url_of(node), width=360)
        self.wait_text("h1", "asks for a token")
        self.wait_text("#login", "flotilla token monitor NAME")
        self.assertLessEqual(self.browser.run(WIDTH), 360)
        self.assertEqual(self.browser.text("#cluster"), "")
        self.browser.type("monitor.wrong.0.token")  # the field has the focus
        self.browser.press("Enter")
        self.wait_text("#token-error", "that token was not made for this cluster")
        token = self.cluster.cli("token", "monitor", "page").stdout.strip()
        self.browser.type(token)
        self.browser.press("Enter")
        self.wait_text("h1", "leads")
        self.browser.open(url_of(node))
        self.wait_text("h1", "leads")  # the tab still has it
        self.assertEqual([u for u in self.browser.requests if "token" in u or token in u], [])
        with self.browser.next_page():
            self.browser.run("document.getElementById('forget').click()")
        self.wait_text("h1", "asks for a token")


class TestRoutes(harness.ClusterTest):
    nodes = 1

    def test_who_gets_the_page(self):
        node = self.cluster[1]
        status, headers, text = get(node, "", X_Forwarded_For="192.0.2.1")
        self.assertEqual((status, headers["Content-Type"]), (200, "text/html; charset=utf-8"))
        self.assertIn("default-src 'none'", headers["Content-Security-Policy"])
        self.assertNotIn("unsafe", headers["Content-Security-Policy"])
        self.assertEqual(headers["X-Content-Type-Options"], "nosniff")
        self.assertEqual(text, (harness.SOURCE / "web/page.html").read_text())
        status, headers, text = get(node, "", "HEAD")
        self.assertEqual((status, text), (200, ""))
        for path, accept in (("", "application/json"), ("nothing", "*/*"), ("page/", "text/html")):
            status, _, text = get(node, path, Accept=accept)
            self.assertEqual((status, json.loads(text)["error"]["code"]), (404, "not_found"))
            self.assertIn("/history", text)

    def test_pages_of_other_sites_get_nothing(self):
        for path in ("status", "history"):
            for header in ({"Origin": "http://example.org"}, {"Sec_Fetch_Site": "cross-site"},
                           {"Sec_Fetch_Site": "same-site"}, {"Host": "example.org", "Accept_Language": "en"}):
                with self.subTest(path=path, header=header):
                    self.assertEqual(get(self.cluster[1], path, **header)[0], 403)

    def test_history(self):
        """What was committed is in the samples, each second once."""
        node = self.cluster[1]
        client = self.client(node)
        client.sql("CREATE TABLE t(x)")

        def past(after=0):
            return json.loads(get(node, f"history?after={after}")[2])
        before = past()["newest"]
        for i in range(20):
            client.sql("INSERT INTO t VALUES (?)", i)
        new = wait_for("the commits in the history",
                       lambda: any((h := past(before))["latency_mean_ms"]) and h)
        self.assertTrue(any(new["commits_per_second"]), new)
        self.assertIn(1, new["leader_id"])
        self.assertEqual({len(v) for v in new.values() if isinstance(v, list)}, {new["newest"] - before})
        for mean, slowest in zip(new["latency_mean_ms"], new["latency_slowest_ms"]):
            self.assertLessEqual(mean or 0, slowest or 0)
        self.assertEqual(past(new["newest"] + 1000)["commits_per_second"][:1], [None])


def tearDownModule():
    if PageTest.browser:
        PageTest.browser.close()


if __name__ == "__main__":
    harness.main()
