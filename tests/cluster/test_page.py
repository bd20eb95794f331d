#!/usr/bin/python3
"""The page at "/", in a real browser: what it shows while nodes die, and who may see it."""
import datetime
import http.server
import itertools
import json
import signal
import subprocess
import threading
import unittest
import urllib.error
import urllib.parse
import urllib.request

import browser
import harness
import suite
from harness import wait_for

# What is asked of the page itself: its largest width, and what the keyboard must reach.
WIDTH = "document.documentElement.scrollWidth"
CONTROLS = """[...document.querySelectorAll('a, button, input')]
    .filter(e => e.checkVisibility()).map(e => e.id || e.href || e.innerText)"""
FOCUSED = "document.activeElement.id || document.activeElement.href || document.activeElement.innerText"
# What is to be seen in the colour of good news.
GREEN = """(() => {
    const probe = document.body.appendChild(document.createElement('i'));
    probe.style.color = 'var(--good)';
    const green = getComputedStyle(probe).color;
    probe.remove();
    return [...document.querySelectorAll('main *')]
        .filter(e => e.checkVisibility() && getComputedStyle(e).color === green).map(e => e.innerText);
})()"""
# For each place where a text is shown: on how many lines.
LINES = """(text => {
    const walk = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT), found = [];
    while (walk.nextNode()) {
        const node = walk.currentNode, at = node.data.indexOf(text), range = new Range();
        if (at < 0 || !node.parentElement.checkVisibility()) continue;
        range.setStart(node, at);
        range.setEnd(node, at + text.length);
        found.push(new Set([...range.getClientRects()].map(r => r.top)).size);
    }
    return found;
})"""
HTML = "<img src=x><b>bold</b>"
LONG_ADDRESSES = ["flotilla-0.flotilla-headless.payments-production.svc.cluster.local:7401",
                  "[2001:db8:85a3:1234:5678:8a2e:1370:7334]:7401", "192.168.100.200:7401"]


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
    """Stands before a node, and has change(path, document) alter its JSON."""

    def __init__(self, node, change):
        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                status, headers, text = get(node, self.path[1:], X_Flotilla_Confirm_End="yes")
                if "json" in headers["Content-Type"]:
                    documents = [json.loads(t) for t in (text.splitlines() if "/changes" in self.path else [text])]
                    for document in documents:
                        change(self.path, document)
                    text = "".join(f"{json.dumps(document)}\n" for document in documents)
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

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


def put_html(path, d):
    if path == "/status":
        d["cluster"] = d["version"] = d["writes"]["why"] = HTML
        d["local_files"]["entries"] = [{"name": HTML, "files": 2, "size_bytes": 5}]
        for m in d["members"]:
            m["http"] = m["role"] = m["version"] = HTML
        d["programs"] = [{"name": HTML, "state": HTML, "standby": [HTML], "failed": [HTML]}]
        d["problems"] = [{"check": HTML, "why": HTML, "remedy": HTML, "serious": True,
                          "commands": [{"label": HTML, "command": HTML}]}]
    elif path.startswith("/databases"):
        for database in d["databases"]:
            database["name"] = HTML
    elif path == "/events":
        d["events"][0]["database"] = HTML


def put_long_addresses(path, d):
    if path == "/status":
        for m, address in zip(d["members"], LONG_ADDRESSES):
            m["http"] = address
        d["writes"]["why"] = "missing: " + ", ".join(LONG_ADDRESSES)
        d["commands_if_down"] = [{"label": f"on {a}", "command": f"flotilla member add 4={a}"}
                                 for a in LONG_ADDRESSES]
        d["problems"] = [{"check": "node", "why": d["writes"]["why"], "remedy": d["writes"]["why"],
                          "serious": True, "commands": d["commands_if_down"]}]


class PageTest(harness.ClusterTest):
    browser = None  # one for all tests: it takes seconds to start

    @classmethod
    def setUpClass(cls):
        if not browser.PROGRAM:
            raise unittest.SkipTest("chromium is not installed: build-aux/install-packages --all-tests")
        PageTest.browser = PageTest.browser or browser.Browser()
        super().setUpClass()

    def setUp(self):
        super().setUp()
        self.cluster.wait_healthy()
        self.browser.new_tab()
        token = self.cluster.cli("token", "admin", "browser").stdout.strip()
        self.browser.call("Network.setExtraHTTPHeaders", headers={"Authorization": f"Bearer {token}"})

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


@suite.extra
class TestPrograms(PageTest):
    def test_a_program_runs_and_then_runs_nowhere(self):
        name = "wiki" * 15
        self.browser.open(url_of(self.cluster[1]), width=360)
        self.wait_text("#headline", "Writes work")
        self.assertNotIn("Programs", self.browser.text("body"))
        runners = []
        for node, standby in (2, "no node"), (3, "node 3"):
            runners.append(subprocess.Popen(
                [harness.CLI, "run", "--singleton", name, "--dir", self.cluster[node].dir, "--", "sleep", "1000"],
                env=harness.child_environment()))
            harness.started_processes.append(runners[-1])
            self.wait_text("#programs", name, "✓ running on node 2", standby)
        for runner in reversed(runners):
            runner.terminate()
            runner.wait(30 * harness.SLOWNESS)
        self.wait_text("#programs", "✕ runs nowhere")
        self.wait_text("#wrong", "no node has a runner", f"flotilla program forget {name}")
        self.assertEqual(self.browser.run("document.title[0]"), "!")
        self.assertLessEqual(self.browser.run(WIDTH), 360)


@suite.extra
class TestPage(PageTest):
    env = {"FLOTILLA_WATCHDOG": "0"}  # it would kill the node that is frozen

    def test_a_killed_leader_is_replaced_on_the_open_page(self):
        """Without a reload, and without a question to any other host."""
        leader = self.cluster.leader()
        node = self.cluster.followers()[0]
        self.write(node)
        self.browser.open(url_of(node))
        self.wait_text("#summary", "Writes work", "1 more node may fail", f"Node {leader.id} leads")
        self.assertEqual(self.browser.text("main").splitlines()[0], "Writes work")
        self.wait_text("#databases", self.database, "KiB", "3 of 3")
        self.browser.run("window.stays = true")
        leader.kill()
        new = self.cluster.leader()
        self.wait_text("#summary", "Writes work", "No more nodes may fail", f"Node {new.id} leads")
        self.wait_text("#events", f"ode {new.id} leads", f"ode {leader.id} stopped answering")
        self.wait_text(f"#node-rows tr:nth-child({leader.id})", "since ", f"version {new.http('/status')[1]['version']}")
        self.wait_text("#problems", f"ode {leader.id} does not answer", "tart it")
        self.wait_text("#commits", f"node {new.id} leads")
        self.assertIn("No more nodes may fail", self.browser.text("#news"))
        leader.start()
        self.wait_text("#summary", "1 more node may fail")
        self.assertTrue(self.browser.run("window.stays"))
        self.assertEqual([u for u in self.browser.requests if not u.startswith((url_of(node), "data:"))], [])
        self.assertEqual(self.browser.errors, [])

    def test_without_a_majority_it_says_what_to_do(self):
        node, *others = self.cluster
        self.browser.open(url_of(node))
        self.wait_text("h1", "Writes work")
        for other in others:
            other.kill()
        self.wait_text("#summary", "Writes fail on this node", "No majority")
        self.wait_text("#problems", "eader unknown", "start the nodes that are down",
                       *(f"ode {n.id} does not answer" for n in others))

    def test_a_command_is_copied_as_the_node_gave_it(self):
        node, other = self.cluster[1], self.cluster[2]
        other.kill()
        self.browser.open(url_of(node), width=360)
        self.wait_text("#problems code", "flotilla cluster start")
        self.browser.run("document.addEventListener('copy', () => window.copied = `${getSelection()}`);"
                         "document.querySelector('#problems button').focus()")
        self.browser.press("Enter")
        self.assertEqual(self.browser.run("window.copied"),
                         f"flotilla cluster start --dir {self.cluster.dir.resolve()}")

    def check_gone_and_back(self, sig, bring_back):
        node, *others = self.cluster
        self.browser.open(url_of(node))
        self.wait_text("#summary", "Writes work", "1 more node may fail")
        self.assertTrue(self.browser.run(GREEN))
        node.kill(sig)
        self.wait_text("h1", f"Node {node.id} does not answer")
        self.assertIn(f"Node {node.id} does not answer", self.browser.run("document.title"))
        self.assertGreaterEqual(
            self.browser.run("parseFloat(getComputedStyle(document.querySelector('h1')).fontSize)"), 40)
        self.assertEqual(self.browser.run(GREEN), [])
        self.assertNotRegex(self.browser.text("body"), "✓|healthy|Writes work|may fail|live,")
        self.wait_text("#problems code", "flotilla cluster start")
        links = self.browser.run("[...document.querySelectorAll('#problems a')].map(a => a.href)")
        self.assertEqual(links, [url_of(n) for n in others])
        bring_back(node)
        self.wait_text("h1", "Writes work")
        self.wait_text("#clock", "live,")
        self.assertIn("Writes work", self.browser.run("document.title"))

    def test_the_node_of_the_page_dies_and_comes_back(self):
        self.check_gone_and_back(signal.SIGKILL, lambda node: node.start())

    def test_the_node_of_the_page_freezes_and_goes_on(self):
        self.check_gone_and_back(signal.SIGSTOP, lambda node: node.kill(signal.SIGCONT))

    def test_the_title_of_a_hidden_tab_stays_true(self):
        self.browser.open(url_of(self.cluster[1]))
        self.wait_text("h1", "Writes work")
        self.browser.run("Object.defineProperty(document, 'hidden', {value: true}).hidden")
        self.cluster[1].kill()
        wait_for("the title", lambda: "does not answer" in self.browser.run("document.title"), 60)

    def test_addresses_stay_whole_on_a_phone(self):
        def check(addresses):
            self.assertLessEqual(self.browser.run(WIDTH), 360)
            for address in addresses:
                self.assertEqual(set(self.browser.run(f"{LINES}({json.dumps(address)})")), {1}, address)
        with Liar(self.cluster[1], put_long_addresses) as liar:
            self.browser.open(f"http://127.0.0.1:{liar.server_port}/", width=360, height=740)
            self.wait_text("#nodes", *LONG_ADDRESSES)
            check(LONG_ADDRESSES)
        self.wait_text("h1", "does not answer")
        check(LONG_ADDRESSES)

    def test_on_a_phone_and_by_keyboard(self):
        """Nothing is wider than 360 pixels, also a long name. Tab reaches all there is to do."""
        node = self.cluster[1]
        self.database = "a-database-whose-name-is-as-long-as-one-can-be-" + 16 * "x"
        self.write(node)
        self.browser.open(url_of(node), width=360, height=740)
        self.wait_text("#databases", self.database)
        self.assertLessEqual(self.browser.run(WIDTH), 360)
        controls = self.browser.run(CONTROLS)
        self.assertLess({"pause", url_of(self.cluster[2]), "search", "by-size", self.database, "show"}, set(controls))
        reached = []
        while controls[-1] not in reached and len(reached) < 2 * len(controls):
            self.browser.press("Tab")
            reached.append(self.browser.run(FOCUSED))
        self.assertEqual([c for c, _ in itertools.groupby(reached)], controls)  # a time has several fields
        self.browser.run("document.getElementById('pause').focus()")
        self.browser.press("Enter")
        self.wait_text("#clock", "paused")

    def test_text_stays_text(self):
        with Liar(self.cluster[1], put_html) as liar:
            self.browser.open(f"http://127.0.0.1:{liar.server_port}/")
            for part in ("#place", "#detail", "#problems", "#problems code", "#events", "#nodes",
                         "#databases", "#local", "#version"):
                self.wait_text(part, HTML[2:])  # the page may begin it with a capital letter
            self.assertEqual(self.browser.run("document.querySelectorAll('main img, main b b').length"), 0)


def make_databases(test, n):
    """db000, db001 …, of which db007 is the largest."""
    for i in range(n):
        test.assertEqual(get(test.cluster[1], f"_db/db{i:03}", "PUT")[0], 201)
    test.client(1, "db007").sql("CREATE TABLE t AS SELECT zeroblob(100000)")
    test.cluster.wait_converged("db007")


@suite.extra
class TestManyDatabases(PageTest):
    nodes = 1

    def test_they_are_searched_sorted_and_paged(self):
        def click(button, first, shown):
            self.browser.run(f"document.getElementById('{button}').click()")
            self.wait_text("#database-rows th", first)
            self.wait_text("#range", shown)
        make_databases(self, 300)
        self.browser.open(url_of(self.cluster[1]))
        self.wait_text("#range", "1–20 of 300")
        self.assertLess(self.browser.run("document.documentElement.scrollHeight"), 2500)
        click("next", "db020", "21–40")
        click("next", "db040", "41–60")
        click("previous", "db020", "21–40")
        click("by-size", "db007", "1–20")
        click("by-name", "db000", "1–20")
        click("by-name", "db299", "1–20")
        self.browser.run("document.getElementById('search').focus()")
        self.browser.type("B1")
        self.wait_text("#databases", "db199", "1–20 of 100")
        self.browser.type("&" + HTML)
        self.wait_text("#database-rows", "no name contains that")
        self.assertEqual(self.browser.errors, [])


@suite.extra
class TestToken(PageTest):
    def test_a_stranger_pastes_a_token(self):
        node = self.cluster[1]
        self.browser.call("Network.setExtraHTTPHeaders", headers={"X-Forwarded-For": "192.0.2.1"})
        self.browser.open(url_of(node), width=360)
        self.wait_text("h1", "asks for a token")
        self.wait_text("#login", "flotilla token monitor NAME")
        self.assertLessEqual(self.browser.run(WIDTH), 360)
        self.assertEqual(self.browser.text("#cluster"), "")
        self.assertEqual(get(node, "events", X_Forwarded_For="192.0.2.1")[0], 401)
        for wrong, why in ("monitor.wrong.0.token", "was not made for this cluster"), ("a b", "That is not a token"):
            self.browser.type(wrong)  # the field has the focus
            self.browser.press("Enter")
            self.wait_text("#token-error", why)
            rounds = self.browser.requests.count(f"{url_of(node)}status")
            wait_for("two more rounds", lambda: self.assertIn(why, self.browser.text("#token-error")) or
                     self.browser.requests.count(f"{url_of(node)}status") >= rounds + 2)
        self.browser.run("document.getElementById('token').select()")
        token = self.cluster.cli("token", "monitor", "page").stdout.strip()
        self.browser.type(token)
        self.browser.press("Enter")
        self.wait_text("h1", "Writes work")
        self.browser.open(url_of(node))
        self.wait_text("h1", "Writes work")  # the tab still has it
        self.assertEqual([u for u in self.browser.requests if "token" in u or token in u], [])
        with self.browser.next_page():
            self.browser.run("document.getElementById('forget').click()")
        self.wait_text("h1", "asks for a token")


@suite.extra
class TestTransactions(PageTest):
    nodes = 1

    def enter(self, field, text):
        self.browser.run(f"document.getElementById('{field}').select()")
        self.browser.type(text)
        self.browser.press("Enter")

    def show(self, table="", url=None):
        self.browser.open(url or url_of(self.cluster[1]), width=360)
        self.wait_text("#transactions", "Show")
        self.browser.run(f"document.getElementById('table').value = {json.dumps(table)}")
        self.enter("chosen", self.database)

    def click(self, selector):
        self.browser.run(f"document.querySelector({json.dumps(selector)}).click()")

    def listed(self):
        return self.browser.run("[...document.querySelectorAll('#transaction-rows li > p > b')].map(b => +b.innerText)")

    def undo_the_newest(self):
        """Copies its command, and runs it in a directory from which no node can be found."""
        self.wait_text("#transaction-rows li", "flotilla undo")
        self.browser.run("document.addEventListener('copy', () => window.copied = `${getSelection()}`);"
                         "document.querySelector('#transaction-rows button').focus()")
        self.browser.press("Enter")
        command = self.browser.run("window.copied")
        self.assertTrue(command.isprintable(), command)
        done = subprocess.run(["bash", "-c", f'flotilla() {{ "$0" "$@" --yes; }}; {command}', harness.CLI], cwd="/", text=True,
                              capture_output=True, env=harness.child_environment(), timeout=60 * harness.SLOWNESS)
        self.assertEqual(done.returncode, 0, command + done.stderr)

    def test_the_copied_command_undoes_a_mistake(self):
        def questions():
            return len([u for u in self.browser.requests if "/_db/" in u])
        self.database = "-it's $HOME <b>#?*%41"
        self.write(1, rows=30)
        client = self.client(1)
        client.sql(f'CREATE TABLE "{HTML}"(x)')
        client.sql("DELETE FROM t WHERE x >= 5")
        self.browser.open(url_of(self.cluster[1]), width=360)
        self.wait_text("#database-rows button", self.database)
        self.assertEqual(questions(), 0)
        self.click("#database-rows button")
        self.wait_text("#transaction-rows li", "34", "t: 25 deleted")
        self.wait_text("#transaction-rows li:nth-child(2)", f"{HTML}: schema changed", "No undo")
        self.assertEqual(self.browser.text("#transaction-rows").count("flotilla undo"), 19)
        self.assertLessEqual(self.browser.run(WIDTH), 360)
        asked = questions()
        self.undo_the_newest()
        self.wait_text("#database-rows td:nth-child(3)", "35")
        self.assertEqual(questions(), asked)
        self.click("#show")
        self.wait_text("#transaction-rows li", "t: 25 created")
        self.assertEqual(self.browser.errors, [])

    def test_the_command_means_the_database_that_is_shown(self):
        self.database = "twin"
        self.write(1)
        self.database = "twin.db"
        self.write(1)
        self.show()
        self.undo_the_newest()
        self.assertEqual([self.client(1, name).one("SELECT count(*) FROM t") for name in ("twin", "twin.db")], [5, 4])

    def test_rows_are_undone_beside_a_change_of_the_schema(self):
        odd = "-it's  $(id) `id`\r\n\x1b\xa0é"
        client = self.client(1)
        for sql in (f'CREATE TABLE "{odd}"(x)', "CREATE TABLE indexed_(x)", "CREATE TABLE altered(x)",
                    "CREATE VIRTUAL TABLE search USING fts5(x)", "BEGIN",
                    *(f'INSERT INTO "{name}" VALUES (1)' for name in (odd, "indexed_", "altered", "search")),
                    "CREATE INDEX i ON indexed_(x)", "ALTER TABLE altered ADD y", "PRAGMA user_version = 2", "COMMIT"):
            client.sql(sql)
        self.show()
        self.undo_the_newest()
        self.assertEqual([client.one(f'SELECT count(*) FROM "{name}"') for name in (odd, "indexed_", "search", "altered")],
                         [0, 0, 0, 1])

    def test_older_ones_are_found_by_paging_by_table_and_by_time(self):
        client = self.client(1)
        for sql in "CREATE TABLE t(x)", "CREATE TABLE rare(x)", "BEGIN", "INSERT INTO rare VALUES (1)", \
                   "INSERT INTO t VALUES (1)", "COMMIT":
            client.sql(sql)
        self.write(1, rows=101)
        self.show()
        for oldest in 86, 66, 46, 26, 6, 1:
            wait_for(f"those back to {oldest}", lambda: self.listed() == list(range(105, oldest - 1, -1)), 30)
            self.click("#older")
        self.wait_text("#transactions-note", "no older transactions")
        self.show("RARE")
        self.wait_text("#transaction-rows li", "rare: 1 created", "t: 1 created")  # an undo would change both
        self.assertEqual(self.listed(), [4, 3])
        self.show("typo")
        self.wait_text("#transactions-note", "has no table typo")
        # A time is read in the zone in which times are shown.
        self.browser.call("Emulation.setTimezoneOverride", timezoneId="Asia/Tokyo")
        time = json.loads(get(self.cluster[1], f"_db/{self.database}/changes?from=49&to=50")[2])["time"]
        local = datetime.datetime.fromisoformat(time) + datetime.timedelta(hours=9, milliseconds=1)
        self.browser.run(f"""const until = document.getElementById('until'); until.step = 'any';
                             until.value = '{local.isoformat()[:23]}'; document.getElementById('table').value = ''""")
        self.click("#show")
        self.wait_text("#transaction-rows", f"{local - datetime.timedelta(milliseconds=1):%H:%M:%S} GMT+9")
        self.assertIn(self.listed()[0], range(50, 60))
        self.assertEqual(self.browser.errors, [])

    def test_rows_and_writers_stay_text(self):
        def sign(path, event):
            event.update(by=f"node 1, {HTML}", label=HTML)
        client = self.client(1)
        client.sql(f'CREATE TABLE t(id INTEGER PRIMARY KEY, "{HTML}", big, bytes, real)')
        client.sql("WITH RECURSIVE n(i) AS (SELECT 1 UNION SELECT i + 1 FROM n LIMIT 3000) "
                   "INSERT INTO t SELECT i, ?, 9007199254740993, x'00ff', 2.0 FROM n", HTML)
        client.sql(f'UPDATE t SET "{HTML}" = NULL WHERE id = 7')
        with Liar(self.cluster[1], sign) as liar:
            self.show(url=f"http://127.0.0.1:{liar.server_port}/")
            self.wait_text("#transaction-rows li", f"by node 1, {HTML}", f"label: {HTML}")
            for i, words in enumerate([[f"updated\t7\t'{HTML}' → NULL\t9007199254740993\tx'00ff'\t2.0"],
                                       ["created\t50\t", "and 2,950 more"], ["CREATE TABLE t(id"]], 1):
                self.click(f"#transaction-rows li:nth-child({i}) summary")
                self.wait_text(f"#transaction-rows li:nth-child({i}) details", HTML, *words)
        self.assertEqual(self.browser.run("document.querySelectorAll('main img, main b b, td b').length"), 0)
        self.assertLessEqual(self.browser.run(WIDTH), 360)

    def test_a_group_of_an_older_release_has_no_command(self):
        def group(path, event):
            if "/changes" in path:
                event["first_txid"] = "1"
        self.write(1, rows=1)
        with Liar(self.cluster[1], group) as liar:
            self.show(url=f"http://127.0.0.1:{liar.server_port}/")
            self.wait_text("#transaction-rows li", "1–3", "t: 1 created", "No undo: an older release")

    def test_a_short_history_shows_what_it_has(self):
        node = self.cluster[1]
        self.write(1, rows=3)
        node.http(f"/_db/{self.database}/history", limit=60)
        (node.dir / "flotilla.history/databases").rename(self.cluster.base / "lost")
        wait_for("a new copy", lambda: node.http(f"/_db/{self.database}/history", limit=60)[1].get("stretches"), 60)
        self.client(1).sql("DELETE FROM t")
        self.show()
        self.wait_text("#transaction-rows li", "t: 3 deleted")

    def test_only_readers_of_the_database_see_them(self):
        self.write(1)
        for arguments, shown in ((["monitor"], "flotilla token read"), (["read", "--database=other"], "is limited"),
                                 (["read", f"--database={self.database}"], "The history shows no transactions"),
                                 (["read", f"--database={self.database}", "--with-history"], "--dir DIR")):
            self.browser.new_tab()
            self.browser.call("Network.setExtraHTTPHeaders", headers={"X-Forwarded-For": "192.0.2.1"})
            self.browser.open(url_of(self.cluster[1]))
            self.wait_text("h1", "asks for a token")
            self.assertEqual(self.browser.text("#transactions"), "")
            self.enter("token", self.cluster.cli("token", *arguments, "page").stdout.strip())
            self.wait_text("#transactions", "Show")
            self.enter("chosen", self.database)
            self.wait_text("#transactions", shown)


class TestRoutes(harness.ClusterTest):
    nodes = 1

    def test_who_gets_the_page(self):
        node = self.cluster[1]
        status, headers, text = get(node, "", X_Forwarded_For="192.0.2.1")
        self.assertEqual((status, headers["Content-Type"]), (200, "text/html; charset=utf-8"))
        self.assertIn("default-src 'none'", headers["Content-Security-Policy"])
        self.assertNotIn("unsafe", headers["Content-Security-Policy"])
        self.assertEqual(headers["X-Content-Type-Options"], "nosniff")
        self.assertEqual(text, (harness.SOURCE / "daemon/http/page/page.html").read_text())
        status, headers, text = get(node, "", "HEAD")
        self.assertEqual((status, text), (200, ""))
        for path, accept in (("", "application/json"), ("nothing", "*/*"), ("page/", "text/html")):
            status, _, text = get(node, path, Accept=accept)
            self.assertEqual((status, json.loads(text)["error"]["code"]), (404, "not_found"))
            self.assertIn("/history", text)

    def test_pages_of_other_sites_get_nothing(self):
        for path in ("status", "history", "events", "databases"):
            for header in ({"Origin": "http://example.org"}, {"Sec_Fetch_Site": "cross-site"},
                           {"Sec_Fetch_Site": "same-site"}, {"Host": "example.org", "Accept_Language": "en"}):
                with self.subTest(path=path, header=header):
                    self.assertEqual(get(self.cluster[1], path, **header)[0], 403)

    def test_pages_of_databases_have_each_match_once_and_in_order(self):
        node = self.cluster[1]
        make_databases(self, 45)
        listed = [d for d in node.http("/_db")[1]["databases"] if "db0" in d["name"]]
        keys = {"name": lambda d: 0, "state": lambda d: 0, "size": lambda d: d["size_bytes"],
                "txid": lambda d: int(d["txid"])}
        for sort in [*keys, *(f"-{key}" for key in keys)]:
            names, after = [], ""
            while after is not None:
                page = node.http(f"/databases?search=DB0&sort={sort}&after={after}")[1]
                self.assertEqual((page["offset"], page["matches"]), (len(names), 45))
                names, after = names + [d["name"] for d in page["databases"]], page["next"]
            wanted = sorted(((keys[sort.lstrip("-")](d), d["name"]) for d in listed), reverse=sort[0] == "-")
            self.assertEqual(names, [name for _, name in wanted], sort)
        for query in "sort=-", "sort=age", "after=7", "search=%00", "match=a":
            self.assertEqual(node.http(f"/databases?{query}")[0], 400, query)

    def test_a_search_ignores_case_in_every_script(self):
        node = self.cluster[1]
        for name in "Ärger.db", "ΟΔΟΣ", "Москва", "İzmir":
            self.assertEqual(node.http(f"/_db/{urllib.parse.quote(name)}", "PUT")[0], 201)
        for search, found in (("äR", ["Ärger"]), ("οδος", ["ΟΔΟΣ"]), ("СКВ", ["Москва"]), ("izm", ["İzmir"]),
                              ("ärger.DB", ["Ärger"]), ("ä" * 1000, [])):
            answer = node.http(f"/databases?search={urllib.parse.quote(search)}")[1]
            self.assertEqual([d["name"].removesuffix(".db") for d in answer["databases"]], found, search)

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


class TestSickFirst(harness.ClusterTest):
    nodes = 1
    env = {"FLOTILLA_MAX_TRANSACTION_MS": "200"}

    def test_a_database_that_is_held_comes_first(self):
        def names():
            return [d["name"] for d in self.cluster[1].http("/databases")[1]["databases"]]
        get(self.cluster[1], "_db/a", "PUT")
        holder, waiter = self.client(1, "z"), self.client(1, "z", timeout=60)
        holder.sql("CREATE TABLE t(x)")
        wait_for("the order of names", lambda: names() == ["a", "z"])
        holder.sql("BEGIN IMMEDIATE")
        waiter.send("sql", "main", "INSERT INTO t VALUES (1)")
        wait_for("the held one on top", lambda: names() == ["z", "a"], 30)
        holder.kill()
        waiter.receive()


def tearDownModule():
    if PageTest.browser:
        PageTest.browser.close()


if __name__ == "__main__":
    harness.main()
