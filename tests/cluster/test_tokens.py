#!/usr/bin/python3
"""A token that is limited to databases learns nothing of the others, and a revoked one works nowhere.

Everything is aimed at nodes that the test started, on 127.0.0.1."""
import contextlib
import http.client
import json
import re
import subprocess
import urllib.parse

import harness
import suite
from harness import SLOWNESS, wait_for

OWN, OTHER = "tenants/acme/main.db", "tenants/rival/main.db"
REFUSED, USAGE, UNREACHABLE, UNCONFIRMED = 1, 2, 3, 4
DENYLIST = "flotilla.pem.revoked"


# ---- Fixture ------------------------------------------------------------------


def routes():
    """(path, method) of all that the daemon serves, so that a new route is tested, too."""
    source = (harness.SOURCE / "daemon/http/http_routes.c").read_text()
    found = re.findall(r'\{"(/[^"]*)",\s+(?:SHOW|"([A-Z, ]+)"),\s+ROLE_', source)
    assert len(found) > 30, found
    return [(path, method) for path, methods in found for method in (methods or "GET").split(", ")]


class TokenTest(harness.ClusterTest):
    env = {**harness.PATIENT, "FLOTILLA_DRAIN_GRACE": "0", "FLOTILLA_DRAIN_DURATION": "0"}

    def cli(self, *arguments, code=0, token=None):
        """With a token, as on a machine that has only the public part of the authority."""
        cwd, env = self.cluster.base, {}
        if token is not None:
            cwd = self.cluster.base / "elsewhere"
            cwd.mkdir(exist_ok=True)
            text = (self.cluster.dir / "authority.pem").read_text()
            (cwd / "ca.pem").write_text(re.search("-+BEGIN CERT.*?END CERTIFICATE-+\n", text, re.S)[0])
            env = {"FLOTILLA_TOKEN": token, "FLOTILLA_CACERT": "ca.pem",
                   "FLOTILLA_NODES": f"127.0.0.1:{self.cluster[1].http_port}"}
        done = subprocess.run([harness.CLI, *arguments], cwd=cwd, env=harness.child_environment(env),
                              text=True, capture_output=True, timeout=90 * SLOWNESS)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stdout + done.stderr

    def token(self, role, *patterns, name="test"):
        return self.cli("token", role, name, *(f"--database={p}" for p in patterns)).strip()

    def connect(self, node):
        return contextlib.closing(
            http.client.HTTPConnection("127.0.0.1", self.cluster[node].http_port, timeout=60 * SLOWNESS))

    def ask(self, token, path, method="GET", body=None, node=1):
        """As through a proxy, so that the user who runs the test lends no rights."""
        with self.connect(node) as c:
            c.request(method, path, body and json.dumps(body),
                      {"Authorization": f"Bearer {token}", "X-Forwarded-For": "192.0.2.1"})
            reply = c.getresponse()
            return reply.status, harness.parse(reply.read().decode(errors="replace").encode())

    def sql(self, token, sql, node=1, **more):
        return self.ask(token, f"/_db/{OWN}/sql", "POST", {**more, "sql": sql}, node)

    def ok(self, answer):
        self.assertIn(answer[0], (200, 201), answer)
        return answer[1]

    def assert_error(self, answer, code):
        self.assertEqual(answer[1].get("error", {}).get("code"), code, answer)

    def create(self, *names):
        for name in names:
            self.ok(self.cluster[1].http(f"/_db/{urllib.parse.quote(name, safe='')}", "PUT", limit=60))

    def make_tenants(self):
        self.create(OWN, OTHER)
        self.acme, self.all = self.token("write", "tenants/acme/*"), self.token("write")
        self.ok(self.sql(self.acme, "CREATE TABLE IF NOT EXISTS t(x)"))
        for node in self.cluster:  # /status names only some databases once there are many
            wait_for("the table", lambda node=node: self.sql(self.all, "SELECT * FROM t", node.id)[0] == 200, 20)

    def revoke(self, name, **more):
        return self.cli("token", "revoke", name, "--timeout", "1" if "code" in more else "60", **more)

    def refuses(self, token, node):
        status, answer = self.ask(token, "/status", node=node)
        return status == 401 and answer["error"]["code"] == "token_revoked"


# ---- Tests --------------------------------------------------------------------


class TestLimited(TokenTest):
    nodes = 2
    env = {**TokenTest.env, "FLOTILLA_KV": "kv"}

    def setUp(self):
        super().setUp()
        self.make_tenants()

    def test_it_has_its_role_for_its_databases(self):
        reader = self.token("read", OWN, "kv")
        self.ok(self.ask(reader, f"/_db/{OWN}/backup"))
        self.ok(self.sql(reader, "SELECT * FROM t"))
        self.ok(self.ask(reader, "/api/kv"))
        self.assertEqual(self.sql(reader, "INSERT INTO t VALUES (1)")[0], 403)
        self.assert_error(self.ask(self.acme, f"/_db/{OWN}", "DELETE"), "role_too_low")

    def test_every_other_route_refuses_it_or_treats_it_as_a_stranger(self):
        for path, method in set(routes()) - {("/_db", "GET"), ("/top", "GET")}:  # these two list only its own
            for query in "", "?verbose", "?at=1", "?match=*":
                url = path.replace("*", OTHER) + query
                answer, strangers = self.ask(self.acme, url, method), self.ask("", url, method)
                if strangers[0] == 401:
                    self.assertEqual(answer[0], 403, (method, url, answer))
                elif path != "/readyz":  # which may change meanwhile
                    self.assertEqual(answer, strangers, (method, url))

    def test_no_answer_depends_on_whether_other_databases_exist(self):
        others = ["ghost", "tenants/acme2/x.db", "shop.db.db", "shop/linearizable", "shop/backup",
                  "ghost/sql", "a.b-new.db", "site.sqlite.db"]
        self.create("shop", "./site.sqlite")
        token = self.token("write", "shop", "site.sqlite")
        names = [*others, "a.b-new", "ghost.db", "shop/../ghost"]
        requests = [(path.replace("*", name), method) for path in dict(routes()) if "*" in path
                    for name in names for method in ("GET", "POST", "PUT", "DELETE")
                    if (path.replace("*", name), method) != ("/_db/shop/backup", "GET")]
        requests += [(f"/_db?{key}={name}", "GET") for key in ("name", "match") for name in names]
        requests += [(f"/_libsql/{name}/local/v2/pipeline", method) for name in names for method in ("GET", "POST")]
        requests += [("/_db/shop.db", "PUT"), ("/_db/site.sqlite", "PUT")]
        before = {(t, *r): self.ask(t, *r) for t in (token, "") for r in requests}
        self.create(*(name if name == "ghost" else f"./{name}" for name in others))
        for request, answer in before.items():
            self.assertEqual(self.ask(*request), answer, request)

    def test_the_list_has_exactly_its_databases(self):
        own = [f"many/{i:03}.db" for i in range(255)] + ["list", "lot.sqlite", "lot1", ".hidden"]
        self.create(*own, "list2", "many.db", "many0/x.db", "a.sqlite")
        token = self.token("read", "many/*", "many/0*", "list", "lot*", "absent", ".*")
        for match, wanted in ("*", own), ("*254*", ["many/254.db"]), ("tenants/*", []):
            listed, after = [], ""
            while after is not None:
                page = self.ok(self.ask(token, f"/_db?match={match}&after={after}"))
                listed += [d["name"] for d in page["databases"]]
                after = page["next"]
                self.assertIn(after, [*own, None])
            self.assertCountEqual(listed, wanted)

    def extension(self, kind):
        answer = self.sql(self.all, f"SELECT name FROM pragma_{kind}_list WHERE name LIKE 'flotilla%'")
        return {name for name, in self.ok(answer)["results"][0]["rows"]}

    def test_sql_reaches_no_table_about_the_node(self):
        self.assertIn("flotilla_databases", self.extension("module"))
        for i, table in enumerate(self.extension("module") - {"flotilla_changes"}):
            self.ok(self.sql(self.all, f"CREATE VIEW v{i} AS SELECT * FROM {table}; CREATE TABLE t{i}(x);"
                                       f"CREATE TRIGGER g{i} AFTER INSERT ON t{i} BEGIN SELECT * FROM v{i}; END"))
            for sql in f"SELECT count(*) FROM {table.upper()}", f"SELECT * FROM v{i}", f"INSERT INTO t{i} VALUES (1)":
                self.ok(self.sql(self.acme, "SELECT 1"))
                self.ok(self.sql(self.all, sql))  # the connection now has it compiled
                self.assert_error(self.sql(self.acme, sql), "not_allowed")

    def test_each_function_of_the_extension_is_refused_or_known_to_be_harmless(self):
        harmless = {f"flotilla_{name}" for name in ("position", "leader", "label", "last_commit", "committed", "version")}
        for function in self.extension("function") - harmless:
            self.assert_error(self.sql(self.acme, f"SELECT {function}('x')"), "not_allowed")

    def test_it_cannot_make_other_callers_read_those_tables_for_it(self):
        for sql in ("CREATE TRIGGER g AFTER DELETE ON t BEGIN INSERT INTO t SELECT name FROM flotilla_databases; END",
                    ";/* a */ -- b\n create view w AS SELECT * FROM [Flotilla_Databases]",
                    "CREATE VIRTUAL TABLE f USING fts5(name, content='flotilla_databases')",
                    "ALTER TABLE t RENAME TO flotilla_databases"):
            self.assert_error(self.sql(self.acme, sql), "not_allowed")
        self.ok(self.sql(self.acme, "INSERT INTO t VALUES ('flotilla_databases')"))

    def test_a_stream_is_limited_through_every_node(self):
        def begin(token):
            return self.ok(self.sql(token, "BEGIN", baton=None, close=False))["baton"]
        for node in 1, 2:
            baton = self.ok(self.sql(self.acme, "SELECT 1", node, baton=begin(self.acme), close=False))["baton"]
            peek = "SELECT * FROM flotilla_databases"
            self.assert_error(self.sql(self.acme, peek, node, baton=baton), "not_allowed")
            self.assert_error(self.sql(self.acme, peek, node, baton=begin(self.all)), "stream_expired")

    def test_the_commands_work_with_it(self):
        self.assertIn("42", self.cli("sql", OWN, "SELECT 42", "--node", "1", token=self.acme))
        self.cli("create", "tenants/acme/new.db", token=self.acme)
        self.assertEqual(self.cli("sql", OWN, ".databases", token=self.acme).split()[1:], [OWN, "tenants/acme/new.db"])
        self.cli("backup", OWN, "copy.db", token=self.acme)
        self.assertIn("2 databases", self.cli("backup", "--all", "copies", token=self.acme))
        wait_for("its history", lambda: self.ask(self.acme, f"/_db/{OWN}/history")[0] == 200, 30)
        self.cli("history", OWN, token=self.acme)
        self.assertIn("limited", self.cli("sql", OWN, "--at", "now", "SELECT * FROM flotilla_databases",
                                          token=self.acme, code=REFUSED))
        for command in ["status"], ["sql", OTHER, "SELECT 1"], ["create", "x"], ["token", "revoke", "x"]:
            self.assertIn("limited", self.cli(*command, token=self.acme, code=REFUSED))

    def test_a_limit_that_cannot_hold_makes_no_token(self):
        for role, *patterns in (["admin", "a"], ["monitor", "a"], ["read", ""], ["read", "a/*/b"], ["read", "../*"],
                                ["read", "a\n*"], ["read", *"a" * 17], ["read", *["a" * 190] * 4], ["revoke", "a"]):
            self.assertIn("--database", self.cli("token", role, "x", *(f"--database={p}" for p in patterns), code=USAGE))

    def test_white_space_around_a_token_is_ignored(self):
        for end in "\n", "\r\n", " \t":
            self.cli("sql", OWN, "SELECT 1", token=self.acme + end)
        self.ok(self.ask(f" {self.acme} \t", "/_db"))
        self.assertIn("FLOTILLA_TOKEN", self.cli("status", token=f"{self.all}\n{self.all}", code=USAGE))

    def test_an_empty_bearer_is_no_token(self):
        self.assert_error(self.ask("", "/status"), "token_needed")
        with self.connect(1) as c:
            c.sock = self.cluster[1].connect()
            c.request("GET", "/status", headers={"Authorization": "Bearer "})
            self.assertEqual(c.getresponse().status, 200)


class TestRevoked(TokenTest):
    def test_one_node_tells_all_and_each_remembers_it_alone(self):
        tokens = self.token("admin", name="lost"), self.token("read", "a", name="lost")
        self.assertIn("3 of 3", self.revoke("lost", token=self.token("admin")))
        self.assertTrue(all(self.refuses(token, node.id) for token in tokens for node in self.cluster))
        self.ok(self.ask(self.token("read", name="lost2"), "/status"))
        self.cluster.kill_all()
        self.assertIn("may still be valid", self.revoke("unheard", code=UNREACHABLE))
        self.assertIn("may still be valid", self.cli("token", "revoke", "unheard", code=UNREACHABLE))
        self.cluster[3].start(wait=False)
        wait_for("the node to listen", lambda: self.cluster[3].http("/livez"), 30)
        self.assertTrue(self.refuses(tokens[0], 3))

    def test_nodes_that_were_down_are_named_and_learn_it_later(self):
        token = self.token("read", name="late")
        for node in 2, 3:
            self.cluster[node].kill()
        (self.cluster[3].dir / DENYLIST).unlink(missing_ok=True)  # as a new member
        self.assertRegex(self.revoke("late", code=UNCONFIRMED), "(?s)node 2 .*node 3 ")
        self.assertTrue(self.refuses(token, 1))
        for node in 2, 3:
            self.cluster[node].start(wait=False)
            wait_for("the node to refuse it", lambda node=node: self.refuses(token, node), 30)
        self.revoke("late")

    def test_a_node_that_cannot_store_it_refuses_the_token_but_does_not_confirm(self):
        token, obstacle = self.token("read", name="disk"), self.cluster[2].dir / f"{DENYLIST}.new"
        obstacle.mkdir()
        try:
            self.assertIn("node 2 ", self.revoke("disk", code=UNCONFIRMED))
            self.assertTrue(self.refuses(token, 2))
        finally:
            obstacle.rmdir()
        self.revoke("disk")

    def test_a_request_cannot_be_kept_half_sent_for_later(self):
        self.create(OWN)
        body = b'{"sql": "SELECT 1"}'
        with self.connect(1) as c:
            c.request("POST", f"/_db/{OWN}/sql", body[:1],
                      {"Authorization": f"Bearer {self.token('read', name='slow')}", "Content-Length": len(body)})
            self.revoke("slow")
            c.send(body[1:])
            self.assertEqual(c.getresponse().status, 401)

    def test_a_node_does_not_start_with_a_damaged_list(self):
        node = self.cluster[3]
        node.kill()
        (node.dir / DENYLIST).write_text("nonsense\n")
        node.start(wait=False)
        self.assertNotEqual(node.process.wait(30 * SLOWNESS), 0)
        self.assertIn(DENYLIST, node.log())
        (node.dir / DENYLIST).unlink()

    def test_a_name_that_nobody_has_is_no_success(self):
        token = self.token("read", name="Acme")
        self.assertIn("spelling", self.revoke("acme", code=REFUSED))
        self.ok(self.ask(token, "/status"))

    def test_a_revoked_name_gets_no_token(self):
        self.token("read", name="dead")
        self.revoke("dead", token=self.token("admin"))  # the authority's file does not hear of it
        self.assertIn("revoked", self.cli("token", "read", "dead", code=REFUSED))
        self.cluster.kill_all()
        self.assertIn("revoked", self.cli("token", "read", "dead", "--dir", self.cluster[1].dir, code=REFUSED))

    def test_the_commands_own_name_and_nonsense_are_refused(self):
        for name in "flotilla", "", "a.b", "a" * 33:
            self.assert_error(self.cluster[1].http(f"/_raft/revoke?name={name}", "POST"), "bad_name")


class TestRemovalByHand(TokenTest):
    def revive(self):
        """A removed node is never ready again."""

    def test_an_authority_that_the_removed_node_never_had_goes_on(self):
        before = self.token("read", name="before")
        self.assertIn("accepts nothing more", self.cli("member", "remove", "3"))
        self.cluster[3].kill()
        nodes = ",".join(f"127.0.0.1:{self.cluster[i].http_port}" for i in (1, 2))
        self.cli("status", "--nodes", nodes)
        for token in before, self.token("read", name="after"):
            self.ok(self.ask(token, "/status"))
        self.assertIn("member was removed", self.cli("token", "admin", "thief", "--dir", self.cluster[3].dir, code=REFUSED))


if __name__ == "__main__":
    suite.main()
