#!/usr/bin/python3
"""libSQL's clients as npm has them: the scenarios of ../clients/ against Flotilla and against
libSQL's own server, sqld; a shop whose leader is killed; the examples of doc/guides/clients.md.
TEST_CLIENT_MODULES names the node_modules with the clients and sqld."""
import collections
import functools
import json
import os
import pathlib
import re
import shutil
import subprocess
import threading
import unittest
import urllib.request

import harness
import libsql_expected as expected
import suite
from balancer import Balancer
from harness import SLOWNESS, figure, wait_for
from ports import free_base_port

MODULES = pathlib.Path(os.environ.get("TEST_CLIENT_MODULES", "/nonexistent")).absolute()
SQLD = next(MODULES.glob("@sqld/linux-*/sqld"), None)
MANUAL = (harness.SOURCE / "doc/guides/clients.md").read_text()
MANUAL_URL = "http://127.0.0.1:7401/_libsql/app/fresh/db"
LIMIT_S = 90 * SLOWNESS
# The programs end too soon for V8's optimizing compilers to pay off.
NODE = ["node", "--no-opt", "--liftoff-only"]
KIT_SCHEMA = """import { integer, sqliteTable, text } from "drizzle-orm/sqlite-core";
export const parent = sqliteTable("parent", { id: integer().primaryKey(), name: text().default("%s") });
export const child = sqliteTable("child", { parent: integer().references(() => parent.id, { onDelete: "cascade" }) });
"""
LAST_VALUE = """import { createClient } from "@libsql/client";
const [url, ...statements] = process.argv.slice(1);
const results = await createClient({ url, authToken: process.env.DB_TOKEN }).batch(statements);
console.log(results.at(-1).rows[0]?.[0]);
"""


# ---- Fixture ------------------------------------------------------------------


def printed(language):
    """The manual's blocks of code."""
    return re.findall(rf"^```{language}\n(.*?)^```$", MANUAL, re.M | re.S)


ADAPTER, = (code for code in printed("js") if code.startswith("// adapter.mjs"))
EXAMPLES = [code for code in printed("js") if code != ADAPTER]


@functools.cache
def project():
    """A copy of ../clients/ with a node_modules: `import` looks nowhere else for packages."""
    folder = pathlib.Path(harness.make_directory())
    for source in (harness.SOURCE / "tests/clients").rglob("*.*"):
        target = folder / source.relative_to(harness.SOURCE / "tests/clients")
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(source, target)
    (folder / "node_modules").symlink_to(MODULES)
    (folder / "adapter.mjs").write_text(ADAPTER)
    return folder


def run_node(*arguments, **env):
    return subprocess.run([*NODE, *arguments], cwd=project(), env={**os.environ, **env}, text=True,
                          stdin=subprocess.DEVNULL, capture_output=True, timeout=LIMIT_S)


def output_of(*arguments, **env):
    done = run_node(*arguments, **env)
    assert done.returncode == 0, f"node {arguments}:\n{done.stdout}{done.stderr[-4000:]}"
    return done.stdout


@functools.cache
def generate_prisma_client():
    """Prisma downloads its engine for migrations unless it is given one, though `generate` does
    not run it. CHECKPOINT_DISABLE keeps it from asking for updates."""
    schema, = printed("prisma")
    models = (project() / "prisma/models.prisma").read_text()
    (project() / "schema.prisma").write_text(schema + models)
    output_of("node_modules/prisma/build/index.js", "generate", HOME=str(project()),
              PRISMA_SCHEMA_ENGINE_BINARY=shutil.which("false"), CHECKPOINT_DISABLE="1")


class Shop:
    """../clients/shop.mjs, and what it has said."""

    def __init__(self, url, buyers, token):
        self.process = subprocess.Popen(
            [*NODE, "shop.mjs", url, str(buyers)], cwd=project(), text=True,
            env={**os.environ, "DB_TOKEN": token}, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        harness.started_processes.append(self.process)
        self.books = []
        self.orders = []
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self):
        with self.process.stdout as lines:
            for said in map(json.loads, lines):
                if "books" in said:
                    self.books.append(said["books"])
                else:
                    self.orders.append(said)

    def having(self, outcome):
        return [order for order in self.orders if order["outcome"] == outcome]

    def sell(self, more):
        goal = len(self.having("acknowledged")) + more
        def sold():
            assert self.process.poll() is None, "the shop has ended"
            return len(self.having("acknowledged")) >= goal
        wait_for(f"{more} more orders", sold, 60)

    def close(self):
        self.process.stdin.close()
        assert self.process.wait(LIMIT_S) == 0, "the shop has failed"
        self.reader.join(LIMIT_S)


@unittest.skipUnless(SQLD and shutil.which("node"), "needs libSQL's clients and sqld in "
                     "$TEST_CLIENT_MODULES, where ./check --all puts them if there is npm")
@suite.extra
class TestLibsql(harness.ClusterTest):
    env = harness.PATIENT
    maxDiff = None

    def setUp(self):
        super().setUp()
        self.token = self.run_cli("token", "write", "test").strip()
        self.balancer = Balancer(self.cluster)
        self.addCleanup(self.balancer.close)

    def run_cli(self, *words):
        done = self.cluster.cli(*words)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout

    def create(self, name):
        self.run_cli("create", name)
        self.cluster.wait_converged(name)

    def follower_url(self, scheme="http"):
        """Of a new database."""
        name = f"{self.database}-direct"
        self.create(name)
        return f"{scheme}://127.0.0.1:{self.cluster.followers()[0].http_port}/_db/{name}/"

    def balanced_url(self):
        """Of a new database, self.database."""
        self.create(self.database)
        return f"{self.balancer.url}/_libsql/{self.database}/fresh/db"

    def sqld_url(self):
        """Of a new server."""
        folder = pathlib.Path(harness.make_directory())
        address = f"127.0.0.1:{free_base_port(1)}"
        with open(folder / "log", "wb") as log:
            process = subprocess.Popen([SQLD, "--http-listen-addr", address], cwd=folder, env={},
                                       stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        harness.started_processes.append(process)
        self.addCleanup(harness.end_process, process)
        def listens():
            assert process.poll() is None, (folder / "log").read_text()
            with urllib.request.urlopen(f"http://{address}/health", timeout=5):
                return True
        wait_for("sqld to listen", listens, 30)
        return f"http://{address}/"

    def value(self, url, *statements):
        """The first value of the last statement, as text."""
        return output_of("--input-type=module", "-e", LAST_VALUE, url, *statements, DB_TOKEN=self.token).strip()

    # ---- Each client on both servers ------------------------------------------

    def compare(self, scenario, values):
        """The scenario observes these values on a follower, through the balancer, and on sqld
        but for the known differences."""
        urls = self.sqld_url(), self.follower_url(), self.balanced_url()
        lines = output_of(scenario, *urls, DB_TOKEN=self.token).splitlines()
        sqld, follower, balanced = map(json.loads, lines)
        with self.subTest("sqld"):
            self.assertEqual(sqld, {k: expected.from_sqld(k, v) for k, v in values.items()})
        with self.subTest("follower"):
            self.assertEqual(follower, values)
        with self.subTest("balancer"):
            self.assertEqual(balanced, values)
            self.assertTrue(any(r.home not in (None, r.node) for r in self.balancer.answered),
                            "no stream went on through another node")
        self.cluster.assert_same_bytes(self, self.database)

    def test_libsql_client(self):
        self.compare("libsql.mjs", expected.LIBSQL)

    def test_drizzle(self):
        self.compare("drizzle.mjs", expected.DRIZZLE)

    def test_prisma(self):
        generate_prisma_client()
        self.compare("prisma.mjs", expected.PRISMA)

    def test_kysely(self):
        self.compare("kysely.mjs", expected.KYSELY)

    def test_serverless(self):
        self.compare("serverless.mjs", expected.SERVERLESS)

    # ---- The manual -----------------------------------------------------------

    def example(self, code, url):
        self.assertIn(MANUAL_URL, code)
        (project() / "example.mjs").write_text(code.replace(MANUAL_URL, url))
        return "example.mjs"

    def test_the_manuals_examples_print_what_they_say(self):
        """Over https, with the authority that the manual names, and not without it."""
        generate_prisma_client()
        authority = project() / "flotilla-ca.pem"
        authority.write_text("".join(re.findall(
            r"-+BEGIN CERTIFICATE.*?END CERTIFICATE-+\n",
            (self.cluster.dir / "authority.pem").read_text(), re.S)))
        url = self.follower_url("https")
        self.assertEqual(len(EXAMPLES), 5)
        for code in EXAMPLES:
            promised, = re.findall(r"console\.log.*; // (.*)", code)
            said = output_of(self.example(code, url), DB_TOKEN=self.token,
                             NODE_EXTRA_CA_CERTS=str(authority))
            self.assertEqual(said, promised + "\n", code)
        distrustful = run_node(self.example(EXAMPLES[-1], url), DB_TOKEN=self.token)
        self.assertNotEqual(distrustful.returncode, 0)
        self.assertIn("certificate", distrustful.stderr)

    def test_every_client_reaches_its_database_with_or_without_a_final_slash(self):
        generate_prisma_client()
        name = "tenants/acme.db"
        self.run_cli("create", "tenants")
        self.run_cli("create", name)
        base = f"http://127.0.0.1:{self.cluster.leader().http_port}/_libsql/{name}"
        for end in ("local/db", "fresh/db", "fresh/db/", "linearizable/db/"):
            for code in EXAMPLES:
                output_of(self.example(code, f"{base}/{end}"), DB_TOKEN=self.token)
        self.assertEqual(self.value(f"{base}/local/db/", "SELECT count(*) FROM note"), str(4 * len(EXAMPLES)))

    def test_the_client_shows_what_is_wrong_with_a_url(self):
        node = f"127.0.0.1:{self.cluster[1].http_port}"
        for url, expected_text in ((f"http://{node}", "/_libsql/NAME/"),
                                   (f"ws://{node}/_db/app/", "Unexpected server response: 400")):
            self.assertIn(expected_text, run_node(self.example(EXAMPLES[0], url), DB_TOKEN=self.token).stderr)

    def test_without_a_token_the_client_shows_the_reason(self):
        """It reads the body of a refusal only if the content type is exactly application/json."""
        done = run_node(self.example(EXAMPLES[0], self.balanced_url()), DB_TOKEN="")
        self.assertNotEqual(done.returncode, 0)
        self.assertRegex(done.stderr, r"(?m)^Libsql\w*Error: (?!SERVER_ERROR)\w+: .*token")

    # ---- drizzle-kit ----------------------------------------------------------

    def configure_kit(self, url, dialect="sqlite"):
        config, = printed("ts")
        (project() / "drizzle.config.ts").write_text(
            config.replace(MANUAL_URL.replace("/fresh/", "/migration/"), url).replace('"sqlite"', f'"{dialect}"'))
        shutil.rmtree(project() / "migrations", ignore_errors=True)

    def run_kit(self, default, *commands):
        (project() / "schema.ts").write_text(KIT_SCHEMA % default)
        for command in commands:
            output_of("node_modules/drizzle-kit/bin.cjs", command, DB_TOKEN=self.token)

    def children_after_a_changed_default(self, url, *commands):
        self.configure_kit(url)
        self.run_kit("old", *commands)
        self.value(url, "INSERT INTO parent(id) VALUES (1)", "INSERT INTO child VALUES (1)")
        self.run_kit("new", *commands)
        self.assertEqual(self.value(url, "INSERT INTO parent(id) VALUES (2) RETURNING name"), "new")
        return int(self.value(url, "SELECT count(*) FROM child"))

    def test_kit_migrate_keeps_child_rows(self):
        self.assertEqual(self.children_after_a_changed_default(self.balanced_url(), "generate", "migrate"), 1)

    def test_kit_keeps_child_rows_with_the_manuals_url(self):
        url = self.balanced_url().replace("/linearizable/", "/migration/")
        self.assertEqual(self.children_after_a_changed_default(url, "push"), 1)
        self.create("migrated")
        self.assertEqual(self.children_after_a_changed_default(url.replace(self.database, "migrated"),
                                                               "generate", "migrate"), 1)

    def test_kit_push_fails_where_its_rebuild_would_cascade(self):
        url = self.balanced_url()
        with self.assertRaisesRegex(AssertionError, "PRAGMA foreign_keys would be lost.*/migration/db"):
            self.children_after_a_changed_default(url, "push")
        self.assertEqual(self.value(url, "SELECT group_concat(name) FROM sqlite_schema"), "child,parent")
        self.assertEqual(self.value(url, "SELECT count(*) FROM child"), "1")

    def test_kit_writes_alter_column_in_the_dialect_turso(self):
        self.configure_kit(self.balanced_url(), "turso")
        self.run_kit("old", "generate")
        self.run_kit("new", "generate")
        self.assertIn("ALTER COLUMN", next(project().glob("migrations/0001*.sql")).read_text())

    # ---- The shop -------------------------------------------------------------

    def audit(self, shop):
        """The books have every acknowledged order, no other but those of unknown outcome, and
        each of them whole: no money and no stock has come or gone."""
        before, after = shop.books
        booked = {p["id"]: p["total"] for p in after["purchase"]}
        due = shop.having("acknowledged") + [o for o in shop.having("unknown") if o["id"] in booked]
        self.assertEqual(booked, {order["id"]: order["total"] for order in due})
        self.assertTrue(shop.having("declined"), "no order was rolled back")

        prices = {p["id"]: p["price"] for p in before["product"]}
        totals, sold, spent = (collections.Counter() for _ in range(3))
        for line in after["line"]:
            totals[line["purchase"]] += line["quantity"] * prices[line["product"]]
            sold[line["product"]] += line["quantity"]
        for purchase in after["purchase"]:
            spent[purchase["customer"]] += purchase["total"]
        self.assertEqual(dict(totals), booked)
        self.assertEqual(after["till"], [{"cents": sum(booked.values())}])
        self.assertEqual(after["customer"],
                         [{**c, "cents": c["cents"] - spent[c["id"]]} for c in before["customer"]])
        self.assertEqual(after["product"],
                         [{**p, "stock": p["stock"] - sold[p["id"]]} for p in before["product"]])
        self.assertGreaterEqual(min(p["stock"] for p in after["product"]), 0)
        self.assertLess(len(after["line"]), 2 * len(booked), "no line was rolled back")

    def kill_the_leader(self, moment, wanted):
        """At that moment of the first request for which wanted(request, leader) holds."""
        leader = self.cluster.leader()
        first, killed = threading.Lock(), threading.Event()
        def kill(request):
            if wanted(request, leader) and first.acquire(blocking=False):
                leader.kill()
                killed.set()
        setattr(self.balancer, moment, kill)
        self.assertTrue(killed.wait(LIMIT_S), "the moment to kill the leader never came")
        return leader

    def test_shop_whose_leader_is_killed(self):
        """Twice, each time with an order in a stream of the leader: first before its COMMIT is
        sent, then while the leader has that COMMIT."""
        def commits_on(request, leader):
            return request.home is leader and b'"COMMIT"' in request.body

        shop = Shop(self.balanced_url(), 4, self.token)
        self.addCleanup(harness.end_process, shop.process)
        shop.sell(10)
        dead = self.kill_the_leader("before", commits_on)
        wait_for("an order whose COMMIT has failed",
                 lambda: any("code" in o and "total" in o for o in shop.orders), 30)
        shop.sell(10)
        self.balancer.restart(dead)
        dead = self.kill_the_leader("after", commits_on)
        shop.sell(10)
        self.balancer.restart(dead)
        shop.sell(5)
        shop.close()

        self.audit(shop)
        self.cluster.assert_same_bytes(self, self.database)
        booked = {p["id"] for p in shop.books[-1]["purchase"]}
        self.assertEqual({row[0] for row in self.plain(dead).sql("SELECT id FROM purchase")},
                         booked)
        for order in shop.having("unknown"):
            for question in re.findall(r"SELECT flotilla_committed\('.*?'\)", order["message"]):
                self.assertEqual(self.client(dead).one(question), order["id"] in booked, order)
        outcomes = collections.Counter(f"{o['outcome']} {o.get('code', '')}".strip()
                                       for o in shop.orders)
        figure(f"orders of the shop: {dict(outcomes)}")
        # SERVER_ERROR is the balancer's 502. TRANSACTION_CLOSED is what Drizzle reports when a
        # nested transaction fails, and then cannot be rolled back because the stream is gone.
        explained = {"STREAM_EXPIRED", "SQLITE_BUSY", "TRANSACTION_TIMEOUT", "TRANSACTION_ABORTED",
                     "COMMIT_UNKNOWN", "SERVER_ERROR", "TRANSACTION_CLOSED"}
        self.assertEqual([o for o in shop.orders if "code" in o and o["code"] not in explained], [])


if __name__ == "__main__":
    harness.main()
