#!/usr/bin/python3
"""Every node's disk corrupts a page of one database. Status says what to do, `flotilla restore`
works while the daemons run, and no file is deleted that may be the last copy."""
import concurrent.futures
import contextlib
import http.client
import shlex
import signal
import urllib.request

import harness
from backups import PATIENCE_S, BackupTest, flotilla, words_in
from harness import wait_for
from rot import PAGE, at_once, flip, wait_copied

# Offsets in the file
MAGIC, SCHEMA, PADDING = 3, 100, 5 * PAGE + 2000


def state(node):
    return harness.own_database(node, "app")["state"]


def kept(node):
    return list(node.dir.glob("app.db.kept-*Z"))


def read_all_pages(node):
    with contextlib.suppress(OSError, http.client.HTTPException):
        with urllib.request.urlopen(f"http://127.0.0.1:{node.http_port}/_db/app/backup",
                                    timeout=PATIENCE_S) as answer:
            answer.read()


class DamagedTest(BackupTest):

    def begin(self, nodes=3, **settings):
        """The backup has one word; the database, the history and the archive have two."""
        site = self.cluster = self.site(nodes, **settings)
        site.create("app")
        site.add("app", "one", 10 * PAGE)
        self.file = self.base / "backup.db"
        self.file.write_bytes(site.backup("app")[1])
        self.txid = site.add("app", "two")
        site.wait_sent()
        site.wait_converged()
        for node in site:
            wait_copied(node.db())
        return site

    def rot(self, offset):
        """offset: a number, or a function of the node's. The daemons stand still meanwhile, so that
        none repairs another."""
        nodes = list(self.cluster.running())
        with at_once(*(node.dir for node in nodes)):
            for node in nodes:
                flip(node.db(), offset(node.id) if callable(offset) else offset)

    def find_at_once(self):
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(read_all_pages, self.cluster))

    def wait_state(self, wanted, nodes=None):
        wait_for(f"replicas that are {wanted}",
                 lambda: all(state(node) == wanted for node in nodes or self.cluster), PATIENCE_S)

    def restore_file(self, *words, **options):
        return self.cluster.run("restore", self.file, "app", "--yes", *words, **options)

    def assert_well(self, words, n_kept=1):
        self.cluster.add("app", "after")
        self.assertEqual(self.cluster.words("app"), [*words, "after"])
        self.cluster.assert_same_bytes(self)
        self.wait_state("good")
        if n_kept is not None:
            self.assertEqual({len(kept(node)) for node in self.cluster}, {n_kept})


class TestSamePage(DamagedTest):

    def test_status_advises_a_restore_which_asks_first_and_keeps_the_files(self):
        site = self.begin(scrub_interval="1s")
        self.rot(PADDING)
        self.wait_state("damaged")
        self.assertIn("restore' replaces it", site.run("status", code=1).said)
        for node in site:
            self.assertIn("'flotilla restore' replaces it", node.http("/readyz?verbose")[1])
        self.assertIn("--yes", site.run("restore", self.file, "app", code=1).said)
        site.run("import", self.file, "app", code=1)
        site.run("restore", "app", "--at", self.txid, "--as", "app", "--yes", code=1)
        site.run("restore", "app", "--at", 999, "--yes", code=1)
        self.assertEqual([kept(node) for node in site], [[]] * 3)
        self.restore_file()
        self.assert_well(["one"])
        for node in site:
            self.assertEqual(words_in(*kept(node)), ["one", "two"])

    def test_from_the_history_before_any_node_has_noticed(self):
        site = self.begin()
        self.rot(PADDING)
        done = site.run("restore", "app", "--at", self.txid, "--yes", node=site.followers()[0])
        self.assertNotIn("To undo", done.said)
        self.assert_well(["one", "two"])

    def test_from_an_archive_that_has_the_same_position(self):
        site = self.begin()
        self.rot(PADDING)
        self.restore(site, "--yes")
        self.assert_well(["one", "two"])
        site.wait_sent()
        self.assertEqual(self.archived("app"), ["one", "two", "after"])

    def test_page_1(self):
        self.begin()
        self.rot(MAGIC)
        self.restore_file()
        self.assert_well(["one"])

    def test_a_drop_keeps_the_files(self):
        site = self.begin()
        self.rot(PADDING)
        self.find_at_once()
        self.wait_state("damaged")
        site.run("drop", "app", "--yes")
        site.create("app")
        self.assert_well([])


class TestClosed(DamagedTest):
    """The daemons notice a write to a closed file within a second or so. From then on none may be
    ready, so the node to ask is chosen beforehand."""

    def setUp(self):
        super().setUp()
        site = self.begin(close_after="1s")
        wait_for("it to be closed", lambda: all(
            "\nflotilla_databases_open 0\n" in node.http("/metrics")[1] for node in site), PATIENCE_S)
        self.node = site.leader()

    def test_page_1(self):
        self.rot(MAGIC)
        self.restore_file(node=self.node)
        self.assert_well(["one"])

    def test_other_bytes_of_one_page_on_each_node(self):
        self.rot(lambda n: PADDING + n)
        self.restore_file(node=self.node)
        self.assert_well(["one"])

    def test_other_bytes_on_each_node_once_all_have_noticed(self):
        self.rot(lambda n: PADDING + n)
        self.wait_state("undecided")
        self.restore_file(node=self.node)
        self.assert_well(["one"])


class TestRepairable(DamagedTest):

    def begin_with_different_pages(self):
        self.begin()
        self.rot(lambda n: PADDING + n * PAGE)

    def test_different_pages_that_are_found_at_once_repair_each_other(self):
        self.begin_with_different_pages()
        self.find_at_once()
        wait_for("the repairs", lambda: all("event=resync_finished" in n.log() for n in self.cluster),
                 PATIENCE_S)
        self.assert_well(["one", "two"], n_kept=0)

    def test_a_restore_over_different_pages_is_one_transaction(self):
        self.begin_with_different_pages()
        self.assertNotIn("dropped", self.restore_file().said)
        self.assert_well(["one"], n_kept=0)


class TestNodeDown(DamagedTest):

    def begin_refused(self):
        site = self.begin(scrub_interval="1s")
        down = site.followers()[0]
        down.kill(signal.SIGTERM)
        self.rot(PADDING)
        self.wait_state("damaged", site.running())
        self.assertIn("start the nodes that are down", self.restore_file("--timeout", 1, code=1).said)
        return down

    def test_its_intact_copy_repairs_the_others(self):
        down = self.begin_refused()
        self.cluster.start(down)
        self.wait_state("good")
        self.assert_well(["one", "two"], n_kept=0)

    def test_a_drop_lets_the_restore_go_ahead_without_it(self):
        down = self.begin_refused()
        self.cluster.run("drop", "app", "--yes")
        self.cluster.run("restore", "app", "--at", self.txid)
        self.cluster.start(down)
        self.assert_well(["one", "two"], n_kept=None)


class TestKilled(DamagedTest):
    """The node that kept its replica in use is killed before it applies the drop. Nothing in its files
    but a mark tells the next process of the damage."""

    def drop_without_it(self, **settings):
        site = self.begin(scrub_interval="1s", **settings)
        self.rot(PADDING)
        self.wait_state("damaged")
        node = min(site, key=lambda n: n.log().count("event=resync_started"))
        node.kill()
        site.leader()
        site.run("drop", "app", "--yes")
        return node

    def test_it_finds_the_drop_in_the_log(self):
        node = self.drop_without_it()
        self.cluster.start(node)
        wait_for("the drop", lambda: not node.db().exists(), PATIENCE_S)
        self.assertEqual([words_in(file) for file in kept(node)], [["one", "two"]])

    def test_it_gets_a_manifest_with_the_restored_database(self):
        node = self.drop_without_it(snapshot_bytes="1M")
        self.restore_file()
        with self.cluster.leader().client("filler") as c:
            c.sql("CREATE TABLE t(x)")
            for _ in range(80):
                c.sql("INSERT INTO t VALUES (randomblob(160000))")
        self.cluster.start(node)
        self.assert_well(["one"])
        self.assertEqual(words_in(*kept(node)), ["one", "two"])

    def test_a_database_that_was_repaired_is_not_kept(self):
        site = self.begin()
        node = site.followers()[0]
        flip(node.db(), PADDING)
        read_all_pages(node)
        wait_for("the repair", lambda: "event=resync_finished" in node.log(), PATIENCE_S)
        node.kill(signal.SIGTERM)
        site.run("drop", "app", "--yes")
        site.start(node)
        wait_for("the drop", lambda: not node.db().exists(), PATIENCE_S)
        self.assertEqual(kept(node), [])


class TestOneNode(DamagedTest):

    def test_the_schema(self):
        site = self.begin(1)
        self.rot(SCHEMA)
        site.run("restore", "app", "--at", self.txid, "--yes")
        self.assert_well(["one", "two"])

    def test_a_file_that_is_no_database(self):
        site = self.begin(1)
        site[1].kill(signal.SIGTERM)
        site[1].db().with_name("app.db-wal").unlink(missing_ok=True)
        site[1].db().write_bytes(b"no database" * 1000)
        site[1].start(wait=False)
        self.wait_state("damaged")
        self.restore_file()
        self.assert_well(["one"])

    def test_a_malformed_schema_that_was_committed_needs_a_drop(self):
        site = self.begin(1)
        with site[1].client() as c:
            c.sql("PRAGMA writable_schema = ON")
            c.sql("UPDATE sqlite_schema SET sql = 'nonsense' WHERE name = 't'")
        advice = shlex.split(self.restore_file(code=1).said.split("first run: ")[1])
        flotilla(*advice[1:], "--yes", cwd=self.base, env={})
        self.restore_file()
        self.assert_well(["one"], n_kept=0)

    def test_a_page_that_reads_well_again_is_no_damage(self):
        self.begin(1, scrub_interval="1s")
        for expected in "damaged", "good":
            self.rot(PADDING)
            self.wait_state(expected)

    def test_the_database_of_the_key_value_api(self):
        def post(key):
            urllib.request.urlopen(f"http://127.0.0.1:{node.http_port}/api/kv",
                                   b'{"key": "%s", "value": ""}' % key, PATIENCE_S).close()
        node = self.begin(1, kv="app")[1]
        post(b"before")
        wait_copied(node.db())
        self.rot(PADDING)
        self.restore_file()
        post(b"after")
        self.assertEqual([entry["key"] for entry in node.http("/api/kv")[1]["entries"]], ["after"])
        self.assert_well(["one"])


if __name__ == "__main__":
    harness.main()
