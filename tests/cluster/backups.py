"""What the test_backup_*.py share: clusters whose clocks can be set, and databases whose content is
a list of words.

    site = self.site()
    site.make("app", "one")
    txid = site.add("app", "two")
    site.wait_sent()
    self.assertEqual(self.archived("app", "--at", txid), ["one", "two"])

Each test has its own clusters and its own archive. The `flotilla` command always has the true time.
"""
import contextlib
import datetime
import json
import pathlib
import re
import signal
import sqlite3
import subprocess
import sys
import time
import unittest
import urllib.error
import urllib.request
from urllib.parse import quote

import harness
from harness import SLOWNESS, wait_for
from test_archive import Directory, archive_of

CLOCKSHIFT = harness.BUILD / "tests" / "cluster" / "clockshift.so"
HOUR, DAY = 3600, 86400
LARGE = 5_000_000  # bytes: too many for raft's log, so they travel as a parcel
PATIENCE_S = 60  # ends a hang, and bounds nothing else
WORDS = "SELECT word FROM t ORDER BY rowid"


def true_time():
    """A time clearly after all that has happened, and clearly before all that will."""
    time.sleep(0.02)
    now = datetime.datetime.now(datetime.timezone.utc)
    time.sleep(0.02)
    return now.strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def seconds_of(text):
    return datetime.datetime.fromisoformat(text).timestamp()


def words_in(path):
    """What stock SQLite reads in a plain file."""
    with contextlib.closing(sqlite3.connect(f"{path.as_uri()}?immutable=1", uri=True)) as db:
        return [word for word, in db.execute(WORDS)]


def words_of(answer):
    return [word for word, in answer["results"][0]["rows"]]


def metric(node, name):
    return float(re.findall(rf"(?m)^{name} (\S+)$", node.http("/metrics")[1])[0])


def make_key(file):
    """Returns its recipient."""
    return subprocess.run(["age-keygen", "-o", file], text=True, capture_output=True, check=True).stderr.split()[-1]


class EncryptedDirectory(Directory):
    """flotilla() gives its private key to each command that reads it."""

    def __init__(self, base):
        super().__init__(base)
        self.env = {"FLOTILLA_ARCHIVE_RECIPIENTS": make_key(base / "identity"), "TEST_IDENTITY": str(base / "identity")}


def flotilla(*words, cwd, env, code=0):
    """Runs the command; code None allows success and refusal. The result's `said` has both streams."""
    if "TEST_IDENTITY" in env and "--from" in words:
        words = *words, "--identity", env["TEST_IDENTITY"]
    done = subprocess.run([harness.CLI, *map(str, words)], cwd=cwd, env=harness.child_environment(env),
                          stdin=subprocess.DEVNULL, text=True, capture_output=True,
                          timeout=2 * PATIENCE_S * SLOWNESS)
    done.said = done.stdout + done.stderr
    assert done.returncode in ((0, 1) if code is None else (code,)), (
        f"flotilla {' '.join(map(str, words))}: exit {done.returncode}\n{done.said}")
    return done


def ask(node, database, rest="", method="GET", sql=None):
    """(status, document) of a database's route, once the node no longer says to retry."""
    request = urllib.request.Request(f"http://127.0.0.1:{node.http_port}/_db/{quote(database)}{rest}",
                                     sql and json.dumps({"sql": sql}).encode(), method=method)
    def answered():
        try:
            answer = urllib.request.urlopen(request, timeout=PATIENCE_S * SLOWNESS)
        except urllib.error.HTTPError as e:
            answer = e
        with answer:
            document = harness.parse(answer.read())
        if answer.status in (503, 504):
            raise LookupError(document)
        return answer.status, document
    return wait_for(f"an answer to {method} {request.full_url}", answered, PATIENCE_S)


def ask_at(node, database, at):
    return ask(node, database, f"/sql?at={quote(str(at))}", "POST", WORDS)


class Site(harness.Cluster):
    """A running cluster. Its writes go through the leader, and are harmless when ask() repeats them."""

    def __init__(self, nodes, env):
        assert CLOCKSHIFT.exists(), f"{CLOCKSHIFT} is missing; run make cluster-programs first"
        super().__init__(nodes, {**harness.PATIENT, **env}, by_hand=True)
        self.start(*self)

    def clock_of(self, node):
        return self.base / f"clock{node.id}"

    def shift_clock(self, node, seconds):
        link = self.base / "clock.new"
        link.symlink_to(str(seconds))
        link.replace(self.clock_of(node))

    def start(self, *nodes):
        for node in nodes:
            node.start(wait=False, env={"LD_PRELOAD": str(CLOCKSHIFT), "CLOCKSHIFT": str(self.clock_of(node))})
        for node in nodes:
            node.wait_ready(PATIENCE_S)

    def restart(self, node, sig=signal.SIGTERM):
        node.kill(sig)
        self.start(node)

    def leader(self, seconds=PATIENCE_S):
        return super().leader(seconds)

    def run(self, *words, node=None, code=0):
        keys = {name: value for name, value in self.env.items() if name.startswith(("AWS_", "TEST_"))}
        return flotilla(*words, "--dir", (node or self.leader()).dir, cwd=self.base, env=keys, code=code)

    def sql(self, database, sql):
        status, answer = ask(self.leader(), database, "/sql?level=linearizable&timeout=300", "POST", sql)
        assert status == 200, (database, sql, answer)
        return answer

    def create(self, database):
        status, answer = ask(self.leader(), database, method="PUT")
        assert status in (200, 201), answer

    def add(self, database, word, n_bytes=0):
        """One transaction; returns its txid."""
        self.sql(database, "CREATE TABLE IF NOT EXISTS t(word UNIQUE, padding);"
                           f"INSERT OR IGNORE INTO t VALUES ('{word}', randomblob({n_bytes}))")
        return self.backup(database)[0]

    def make(self, database, word):
        self.create(database)
        return self.add(database, word)

    def drop(self, database):
        status, answer = ask(self.leader(), database, method="DELETE")
        assert status in (200, 404), answer

    def backup(self, database):
        """(txid, bytes)"""
        def fetch():
            url = f"http://127.0.0.1:{self.leader().http_port}/_db/{quote(database)}/backup"
            with urllib.request.urlopen(url, timeout=PATIENCE_S * SLOWNESS) as answer:
                return int(answer.headers["X-Flotilla-Txid"]), answer.read()
        return wait_for(f"a backup of {database}", fetch, PATIENCE_S)

    def words(self, database):
        return words_of(self.sql(database, WORDS))

    def words_at(self, database, at, node=None):
        status, answer = ask_at(node or self.leader(), database, at)
        assert status == 200, (database, at, answer)
        return words_of(answer)

    def databases(self):
        return sorted(d["name"] for d in self.leader().http("/status")[1]["databases"])

    def archive(self):
        return archive_of(self.leader())

    def wait_sent(self):
        """Until status says that the archive has all that is committed now."""
        def has_all():
            leader = self.leader()
            ask(leader, "any", "/history")  # the recorder writes its queue for this
            archive = archive_of(leader)
            if archive["behind_ms"] != 0 or not archive["complete_until"] or archive["error"]:
                raise LookupError(archive)
            return True
        wait_for("the archive to be up to date", has_all, PATIENCE_S)


class BackupTest(unittest.TestCase):
    place_type = Directory

    def setUp(self):
        self.base = pathlib.Path(harness.make_directory())
        self.place = self.place_type(self.base)

    def run(self, result=None):
        """Shows the nodes' logs with a failure."""
        self.sites = []
        before = len(result.failures) + len(result.errors)
        super().run(result)
        if len(result.failures) + len(result.errors) > before:
            for site in self.sites:
                print(f"=== logs after {self.id()}\n{site.logs()}", file=sys.stderr)
        return result

    def site(self, nodes=1, archives=True, **settings):
        if archives:
            settings = {"archive": self.place.url, "archive_interval": "200ms", **settings}
        env = {f"FLOTILLA_{name.upper()}": value for name, value in settings.items() if value is not None}
        site = Site(nodes, {**self.place.env, **env})
        self.sites.append(site)
        self.addCleanup(lambda: self.assertEqual(site.crash_reports(), []))
        self.addCleanup(site.stop)
        return site

    def read_archive(self, command, *words, code=0):
        """Runs a command that is told of no cluster."""
        return flotilla(command, *words, "--from", self.place.url, cwd=self.base, env=self.place.env, code=code)

    def listing(self, *words):
        return json.loads(self.read_archive("history", *words, "-o", "json").stdout)["databases"]

    def fetch(self, database, *words, code=0):
        """Restores from the archive into the result's `file`, which lasts until the next call."""
        file = self.base / "fetched.db"
        file.unlink(missing_ok=True)
        done = self.read_archive("restore", database, *words, "--to", file, "-o", "json", code=code)
        self.assertEqual(file.exists(), done.returncode == 0, done.said)
        done.file = file
        return done

    def archived(self, database, *words):
        return words_in(self.fetch(database, *words).file)

    def restore(self, site, *words, code=0):
        return site.run("restore", *words, "--from", self.place.url, code=code)

    def recovered(self, *words):
        """A new cluster with all that the archive has."""
        site = self.site(archives=False)
        self.restore(site, *words)
        return site
