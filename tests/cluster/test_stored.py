#!/usr/bin/python3
"""What each release has stored opens whole: the fixtures of freeze.py, under this build's daemons."""
import itertools
import json
import sys
import tarfile
import unittest

import harness
from backups import PATIENCE_S, WORDS, ask, ask_at, words_in, words_of
from consumer import events, request
from frozen import FOLDER, MADE_AT, FrozenSite, file_of
from harness import wait_for
from releases import ALL
from test_config import setting
from test_tokens import DENYLIST


class Stored:
    fixture = None

    def setUp(self):
        self.site = site = FrozenSite(MADE_AT + 3600)
        self.addCleanup(lambda: self.assertEqual(site.crash_reports(), []))
        self.addCleanup(site.close)
        with tarfile.open(FOLDER / f"{self.fixture}.tar.xz") as tar:
            tar.extraction_filter = getattr(tarfile, "fully_trusted_filter", None)
            tar.extractall(site.base)
        self.facts = site.facts()
        self.words = self.facts["words"]
        self.has_archive = bool(self.facts["moments"])
        if self.has_archive:
            site.env.update(FLOTILLA_ARCHIVE=site.url, FLOTILLA_ARCHIVE_RECIPIENTS="")  # as before the upgrade
        # Node 3 of a killed cluster needs a snapshot, which leaves a gap in its history.
        self.is_killed = self.fixture.endswith("killed")
        self.historians = [site[1], site[2]] if self.is_killed else list(site)
        if self.is_killed:  # so that only the certificates know the revoked names
            for node in site:
                (node.dir / DENYLIST).unlink(missing_ok=True)

    def test_it_opens_whole_and_goes_on(self):
        try:
            self.check_all()
        except Exception:
            print(self.site.logs(), file=sys.stderr)
            raise

    def check_all(self):
        folders = self.folders()
        if self.has_archive:
            self.check_archived_moments()
        self.site.start(*self.site)
        self.check_rows()
        self.check_tokens()
        self.check_commits()
        self.write_on_each_node()
        self.check_rows()
        self.check_cursors()
        if self.has_archive:
            self.check_history()
            self.check_groups()
            self.check_archive_goes_on()
            self.check_archived_moments()
            # A node that did not find its folders would fill new ones from raft's log.
            self.assertEqual(self.folders(), folders)
            self.check_restores()
        self.check_nodes()

    # -- Rows

    def check_rows(self):
        site = self.site
        site.wait_healthy(PATIENCE_S)
        counted = ["counted"] if self.facts["counted"] else []
        self.assertEqual(site.databases(), sorted([*self.words, *counted]))
        for database in site.databases():
            self.check_replicas(database, *(("SELECT n FROM t", list(range(1, self.facts["counted"] + 1)))
                                            if database in counted else (WORDS, self.words[database])))

    def check_replicas(self, database, sql, expected):
        """As SQLite reads them without the extension."""
        self.site.wait_converged(database, PATIENCE_S)
        prints = set()
        for node in self.site:
            with harness.Client(f"{(node.dir / file_of(database)).as_uri()}?mode=ro", extension=False, uri=True) as c:
                self.assertEqual([value for value, in c.sql(sql)], expected, f"{database} on node {node.id}")
                self.assertEqual(c.one("PRAGMA integrity_check"), "ok", f"{database} on node {node.id}")
                prints.add(c.fingerprint())
        self.assertEqual(len(prints), 1, database)

    def write_on_each_node(self):
        for node, (database, words) in itertools.product(self.site, self.words.items()):
            words.append(f"new on {node.id}")
            with harness.Client(node.dir / file_of(database), timeout=PATIENCE_S) as c:
                c.sql("INSERT INTO t(word) VALUES (?)", words[-1])

    # -- What users have kept

    def ask_with(self, token, node, database):
        """As through a proxy, so that the user who runs the test lends no rights. Returns the error's code."""
        with request(node, f"/_db/{database}/sql", json.dumps({"sql": "SELECT 1"}),
                     {"Authorization": f"Bearer {token}", "X-Forwarded-For": "192.0.2.1"}) as answer:
            return json.load(answer).get("error", {}).get("code")

    def check_tokens(self):
        for node in self.site:
            for token in self.facts["tokens"]:
                self.assertIsNone(self.ask_with(token, node, "app"))
                self.assertEqual(self.ask_with(token[:-8] + "0" * 8, node, "app"), "token_unknown")
            for token in self.facts["revoked"]:
                self.assertEqual(self.ask_with(token, node, "app"), "token_revoked")
            if limited := self.facts.get("limited"):
                self.assertIsNone(self.ask_with(limited, node, "app"))
                self.assertEqual(self.ask_with(limited, node, "large"), "token_limited")

    def check_commits(self):
        """A token that the cluster has forgotten is NULL. It must never be denied."""
        with self.site[1].client(timeout=PATIENCE_S) as c:
            answers = [c.one("SELECT flotilla_committed(?)", token) for token in self.facts["commits"]]
        self.assertNotIn(0, answers)
        self.assertEqual(answers[-1], 1)

    def check_cursors(self):
        for node, kept in itertools.product(self.historians, self.facts["cursors"]):
            resumed = events(node, "app", f"from={kept['cursor']}&to=now")
            self.assertEqual([c["after"]["word"] for e in resumed for c in e["changes"]],
                             self.words["app"][kept["read"]:])

    # -- History and archive

    def moments(self):
        """(database, at, words). A txid means the latest life of a name, and a time any."""
        for m in self.facts["moments"]:
            for at in [m["time"]] if m["database"] == "again" else [m["time"], m["txid"]]:
                yield m["database"], at, m["words"]

    def folders(self):
        places = self.site.base / "archive", *(n.dir / "flotilla.history" / "databases" for n in self.historians)
        return {folder for place in places for folder in place.glob("*%*")}

    def check_history(self):
        for node, (database, at, words) in itertools.product(self.historians, self.moments()):
            status, answer = ask_at(node, database, at)
            self.assertEqual(status, 200, (node.id, database, at, answer))
            self.assertEqual(words_of(answer), words, (node.id, database, at))

    def check_groups(self):
        """ffbe68a recorded a group as one change, which has no moments inside."""
        node, begun = self.site[1], self.facts["counted_from"]
        ranges, last = [], begun
        for event in events(node, "counted", f"from={begun}&to=now"):
            first, last = last + 1, int(event["txid"])
            self.assertEqual(int(event.get("first_txid", last)), first)
            self.assertEqual([begun + c["after"]["n"] for c in event["changes"]], list(range(first, last + 1)))
            ranges += [(first, last)] if first < last else []
        self.assertEqual(last, begun + self.facts["counted"])
        self.assertEqual(bool(ranges), self.fixture.startswith(("ffbe68a", "upgraded")))
        for first, last in ranges[:1]:
            inside, end = (ask(node, "counted", f"/sql?at={at}", "POST", "SELECT count(*) FROM t")[1]
                           for at in (first, last))
            self.assertIn(f"transactions {first} to {last} were committed together", str(inside))
            self.assertEqual(words_of(end), [last - begun])

    def archived(self, database, *words):
        file = self.site.base / "fetched.db"
        file.unlink(missing_ok=True)
        self.site.run("restore", database, "--from", self.site.url, *words, "--to", file)
        return words_in(file)

    def check_archived_moments(self):
        for database, at, words in self.moments():
            self.assertEqual(self.archived(database, "--at", at), words, (database, at))

    def check_archive_goes_on(self):
        """In the folders that it had."""
        self.site.wait_sent()
        for database, words in self.words.items():
            self.assertEqual(self.archived(database), words, database)
        listed = json.loads(self.site.run("history", "--from", self.site.url, "--verify", "-o", "json"))
        live = {file_of(name) for name in (*self.words, "counted") if "/" not in name}
        expected = dict.fromkeys(live | {"again.db~2"}, False) | dict.fromkeys(self.facts["dropped"], True)
        self.assertEqual({row["folder"]: bool(row["dropped_at"]) for row in listed["databases"]
                          if "%" not in row["folder"]}, expected)
        self.assertEqual(self.site.archive()["notes"], [])

    def check_restores(self):
        first = self.facts["moments"][0]
        for name, source in ("from-history", ()), ("from-archive", ("--from", self.site.url)):
            self.site.run("restore", "app", *source, "--at", first["txid"], "--as", name, "--dir", self.site[1].dir)
            self.check_replicas(name, WORDS, first["words"])

    # -- The nodes

    def check_nodes(self):
        site = self.site
        site.run("verify", "--pages", *site.addresses())
        for node in site:
            self.assertNotRegex(node.log(), "diverged|set_aside|level=error")
            for name, value in self.facts["settings"].items():
                self.assertEqual(setting(node, name)["value"], value)
        self.assertEqual([p["name"] for p in site[1].http("/status")[1]["programs"]], self.facts["programs"])
        for name in self.facts["programs"]:
            site.run("program", "forget", name, "--dir", site[1].dir)

        def is_well():
            if (done := site.cli("status", *site.addresses())).returncode != 0:
                raise LookupError(done.stdout + done.stderr)
            return True
        wait_for("status to find nothing wrong", is_well, 30)


class TestFirstStopped(Stored, unittest.TestCase):
    fixture = "b32abfb-stopped"

    def check_all(self):
        """That release could not encrypt, and would begin with an empty log if it could read metadata1."""
        super().check_all()
        self.site.require_certificates()
        with self.site[3].client(timeout=PATIENCE_S) as c:
            c.sql("INSERT INTO t(word) VALUES ('encrypted')")
        self.check_replicas("app", WORDS, [*self.words["app"], "encrypted"])
        for node in self.site:
            self.assertEqual((node.dir / "raft" / "metadata1").read_bytes()[:8], (2).to_bytes(8, "little"))


class TestFirstKilled(Stored, unittest.TestCase):
    fixture = "b32abfb-killed"


class TestSecondStopped(Stored, unittest.TestCase):
    fixture = "29291c4-stopped"


class TestSecondKilled(Stored, unittest.TestCase):
    fixture = "29291c4-killed"


class TestThirdStopped(Stored, unittest.TestCase):
    fixture = "ffbe68a-stopped"


class TestThirdKilled(Stored, unittest.TestCase):
    fixture = "ffbe68a-killed"


class TestFourthStopped(Stored, unittest.TestCase):
    fixture = "4b5889e5-stopped"


class TestFourthKilled(Stored, unittest.TestCase):
    fixture = "4b5889e5-killed"


class TestFifthStopped(Stored, unittest.TestCase):
    fixture = "acb853cb-stopped"


class TestFifthKilled(Stored, unittest.TestCase):
    fixture = "acb853cb-killed"


class TestUpgradedThroughAll(Stored, unittest.TestCase):
    fixture = "upgraded"


class TestFixtures(unittest.TestCase):

    def test_each_release_has_both_and_each_is_opened(self):
        names = {"upgraded", *(f"{commit}-{ending}" for commit in ALL for ending in ("stopped", "killed"))}
        self.assertEqual({test.fixture for test in Stored.__subclasses__()}, names)
        self.assertEqual({file.name for file in FOLDER.iterdir()}, {f"{name}.tar.xz" for name in names})


if __name__ == "__main__":
    harness.main()
