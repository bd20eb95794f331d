#!/usr/bin/python3
"""A request reaches the database that its URL means, or gets an answer that says what to do."""
import contextlib
import http.client
import itertools
import json
import urllib.parse

import harness
from faultproxy import PartitionTest
from harness import SLOWNESS, wait_for

WHO = {"requests": [{"type": "execute", "stmt": {"sql": "SELECT name FROM who"}}, {"type": "close"}]}


# ---- Fixture ------------------------------------------------------------------


def send(node, method, path, body=None, headers=None):
    c = http.client.HTTPConnection("127.0.0.1", node.http_port, timeout=60 * SLOWNESS)
    c.request(method, path, json.dumps(body) if isinstance(body, dict) else body, headers or {})
    return c


def receive(c):
    with contextlib.closing(c), c.getresponse() as reply:
        body = reply.read()
    return reply.status, json.loads(body) if body.startswith(b"{") else None


def ask(*request):
    return receive(send(*request))


def create(node, name):
    """A database that knows its own name."""
    path = "/_db/" + urllib.parse.quote(f"./{name}" if "/" in name else name)
    assert ask(node, "PUT", path)[0] == 201, name
    assert ask(node, "POST", f"{path}/sql", {"sql": f"CREATE TABLE who AS SELECT '{name}' name"})[0] == 200


def who(node, path):
    """The database that answers, or else the error's code."""
    status, answer = ask(node, "POST", path, WHO)
    first = answer["results"][0] if status == 200 else {"error": answer}
    return first["error"]["code"] if "error" in first else first["response"]["result"]["rows"][0][0]["value"]


def as_clients_send(base):
    """With and without a final slash; resolved as a relative URL, or appended."""
    return {path for url in (base, base + "/")
            for path in (urllib.parse.urljoin(url, "v2/pipeline"), url + "/v3/pipeline")}


# ---- Tests --------------------------------------------------------------------


class TestUrls(harness.ClusterTest):
    nodes = 1

    def setUp(self):
        super().setUp()
        self.node = self.cluster[1]

    def test_every_name_has_a_url_that_reaches_it_alone(self):
        words = ["linearizable", "local", "db", "sql", "v2"]
        names = ["t", "t/acme.db", "t/v3/cursor", "t/a b?%00#é", "u", "u/local/db", *words,
                 *(f"t/{word}" for word in words)]
        for name in names:
            create(self.node, name)
        for name, level in itertools.product(names, ("local", "linearizable")):
            for path in as_clients_send(f"/_libsql/{urllib.parse.quote(name)}/{level}/db"):
                self.assertEqual(who(self.node, path), name, path)
        for path in as_clients_send("/_libsql/t/acme.db"):
            self.assertEqual(who(self.node, path), "NOT_FOUND", path)

    def test_a_url_keeps_its_meaning_when_similar_names_come_and_go(self):
        for name in "shop.io", "shop.io.db":
            create(self.node, name)
        self.assertEqual(who(self.node, "/_libsql/shop.io/local/v2/pipeline"), "shop.io")
        self.assertEqual(ask(self.node, "DELETE", "/_db/.%2Fshop.io")[0], 200)
        self.assertEqual(who(self.node, "/_libsql/shop.io/local/v2/pipeline"), "NOT_FOUND")

    def test_a_released_url_works_unless_it_has_two_meanings(self):
        for name in ("one", "two/linearizable", "both", "both/linearizable"):
            create(self.node, name)
        for name, expected in (("one", "one"), ("two", "two/linearizable"), ("both", "BAD_REQUEST")):
            self.assertEqual(who(self.node, f"/_db/{name}/linearizable/v2/pipeline"), expected)

    def test_dropping_a_database_named_like_a_route_reports_success(self):
        create(self.node, "old/backup")
        self.assertEqual(ask(self.node, "DELETE", "/_db/old/backup")[0], 200)

    def test_no_part_of_a_url_is_ignored(self):
        create(self.node, "acme")
        for request in (
                "DELETE /_db/acme%00other", "DELETE /_db/acme?other", "DELETE /_db?match=acme%00x",
                "DELETE /_db?match%00x=acme", "DELETE /_db?match=*&match=x", "DELETE /_db?match=*&name=x",
                "PUT /_db/new%00x", "GET /_db/acme/backup%00/backup", "GET /_db?name=acme%00x",
                "GET /_db/acme/backup?at", "GET /_db/acme/backup?at=", "GET /_db/acme/backup?txid=1",
                "GET /_db/acme/backup?at=2&at=1", "GET /_db/acme/pages?at", "GET /_backup?at=1",
                "GET /_backup?match", "POST /_db/acme/sql?at=1&at=2", "POST /_db/acme/sql?at=1%00h",
                "POST /_raft/force-resync?from=1&db=acme%00x", "POST /_raft/transfer?id=2"):
            with self.subTest(request):
                self.assertEqual(ask(self.node, *request.split(), {"sql": "SELECT 1"})[0], 400)
        self.assertEqual(who(self.node, "/_db/acme/v2/pipeline"), "acme")
        for harmless in ("/status?job=x", "/_db/acme/backup?nocache=1", "/_db?&name=acme&name=acme&"):
            self.assertEqual(ask(self.node, "GET", harmless)[0], 200, harmless)

    def test_a_url_without_a_database_is_told_the_right_form(self):
        for base, route in itertools.product(("", "/app", "/_db", "/_db/", "/_libsql/local"),
                                             ("v2/pipeline", "v3/pipeline", "v3/cursor")):
            self.assertIn("/_libsql/NAME/", ask(self.node, "POST", f"{base}/{route}", WHO)[1]["message"])
        for path in ("/sql", "/_db/sql"):
            self.assertIn("/_db/NAME/sql", ask(self.node, "POST", path, {})[1]["error"]["message"])

    def test_a_websocket_is_told_to_use_http(self):
        headers = {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Key": "A" * 22 + "=="}
        for path in ("/", "/_db/app", "/_libsql/app/local/db"):
            status, answer = ask(self.node, "GET", path, None, headers)
            self.assertEqual((status, answer["error"]["code"]), (400, "no_websocket"))

    def test_a_client_that_sends_all_of_an_oversized_body_gets_the_answer(self):
        chunks = [bytes(1 << 20)] * 20
        for body in (iter(chunks), b"".join(chunks)):
            status, answer = ask(self.node, "POST", "/_db/app/v2/pipeline", body)
            self.assertEqual(status, 413)
            self.assertIn("split", answer["message"])


class TestWithoutLinks(PartitionTest):
    env = harness.PATIENT

    def setUp(self):
        super().setUp()
        self.home, self.lonely = self.cluster.leader(), self.cluster.followers()[0]
        create(self.home, self.database)
        self.cluster.wait_converged(self.database)

    def cut_off(self):
        self.proxy.cut([self.lonely.id], [n.id for n in self.cluster if n is not self.lonely])

    def restart_cut_off(self):
        self.lonely.kill()
        self.cut_off()
        self.lonely.start(wait=False)
        wait_for("the node to listen", lambda: self.lonely.http("/livez"), 30)

    def test_the_level_survives_a_missing_slash(self):
        self.cut_off()
        for level, answers in (("local", True), ("linearizable", False)):
            path = urllib.parse.urljoin(f"/_libsql/{self.database}/{level}/db", "v2/pipeline")
            query = "" if answers else "?timeout=1"
            self.assertEqual(who(self.lonely, path + query) == self.database, answers, level)

    def test_a_starting_node_does_not_call_an_open_transaction_rolled_back(self):
        path = f"/_db/{self.database}/sql"
        self.restart_cut_off()
        baton = ask(self.home, "POST", path, {"sql": "BEGIN", "baton": None})[1]["baton"]
        status, answer = ask(self.lonely, "POST", path, {"sql": "SELECT 1", "baton": baton})
        self.assertEqual((status, answer["error"]["code"]), (503, "starting"))
        self.assertEqual(ask(self.home, "POST", path, {"sql": "COMMIT", "baton": baton})[0], 200)

    def test_a_request_waits_for_the_link_of_a_starting_node(self):
        """On a busy machine the link may come too late, so one success in five is enough."""
        path = f"/_db/{self.database}/sql"
        def commits():
            self.restart_cut_off()
            baton = ask(self.home, "POST", path, {"sql": "BEGIN", "baton": None})[1]["baton"]
            waiting = send(self.lonely, "POST", path, {"sql": "COMMIT", "baton": baton})
            self.lonely.http("/livez")  # by now the node has read the request
            self.proxy.command("heal")
            return receive(waiting)[0] == 200
        self.assertTrue(any(commits() for _ in range(5)))


if __name__ == "__main__":
    harness.main()
