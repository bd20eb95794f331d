#!/usr/bin/python3
"""The stream of changes while nodes are killed: it rebuilds a randomly written database, as judged by
sqldiff, and npm's EventSource follows it. TEST_STEPS is the number of kills (3)."""
import collections
import concurrent.futures
import contextlib
import itertools
import json
import os
import pathlib
import random
import select
import shutil
import socketserver
import sqlite3
import subprocess
import threading
import time
import unittest

import consumer
import harness
import suite
from harness import SLOWNESS, wait_for

KILLS = int(os.environ.get("TEST_STEPS") or 3)
MODULES = pathlib.Path(os.environ.get("TEST_CLIENT_MODULES", "/nonexistent")).absolute()
SHAPES = ["(k INTEGER PRIMARY KEY, a, b)", "(k, a REAL, b TEXT)", "(k TEXT PRIMARY KEY, a, b)",
          "(a, k PRIMARY KEY DESC, b) WITHOUT ROWID", "(a, b, k, part DEFAULT 'x', PRIMARY KEY(part, k)) WITHOUT ROWID",
          "(k INTEGER PRIMARY KEY, twice AS (2 * k), a, b)"]
EDGES = ["NULL", "0", "1", "1.0", "0.1", "9e999", "-9223372036854775808", "9007199254740993", "''", "x''",
         "'é\"\\\n😀'", "CAST(x'ff0041' AS TEXT)"]


# ---- Writers ------------------------------------------------------------------


def random_value(rng):
    size = rng.choice([3, 3, 40, 40, 900, 9000])
    return rng.choice([rng.choice(EDGES), rng.getrandbits(rng.randrange(1, 63)), rng.random(),
                       f"x'{rng.randbytes(size).hex()}'", f"'{rng.randbytes(size).hex()}'"])


def random_statement(rng):
    """The tables t0 to t5 always exist. Others come and go, so some statements fail."""
    passing, other = (f"t{i}" for i in rng.sample(range(6, 9), 2))
    t, k, column = f"t{rng.randrange(9)}", rng.randrange(60), f"c{rng.randrange(2)}"
    a, b = random_value(rng), random_value(rng)
    weights = {
        f"REPLACE INTO {t}(k, a, b) VALUES ({k}, {a}, {b})": 40,
        f"UPDATE {t} SET {rng.choice(['a', 'b', column])} = {a} WHERE k + 0 BETWEEN {k} AND {k + 3}": 20,
        f"UPDATE OR REPLACE {t} SET k = {rng.randrange(60)} WHERE k = {k}": 5,
        f"UPDATE {t} SET b = substr(b, 1, length(b) - 1) || {k % 10} WHERE length(b) = 18000": 3,  # one overflow page
        f"DELETE FROM {t} WHERE k % 20 = {k % 20}": 6,
        f"{consumer.series(600)} REPLACE INTO {t}(k, a, b) SELECT 30 + i, {k}, printf('%040d', i) FROM series": 1,
        f"DELETE FROM {t}": 1,
        f"CREATE TABLE {passing}{rng.choice(SHAPES)}": 3,
        f"DROP TABLE {passing}": 1,
        f"ALTER TABLE {passing} RENAME TO {other}": 2,
        f"ALTER TABLE {t} ADD COLUMN {column} DEFAULT {rng.choice(['NULL', k, k + 0.5, repr(t)])}": 3,
        f"ALTER TABLE {t} DROP COLUMN {column}": 2,
        f"ALTER TABLE {t} RENAME COLUMN c0 TO c1": 1,
        f"CREATE INDEX i{k % 3} ON {t}(a)": 1,
        f"DROP INDEX i{k % 3}": 1,
        f"CREATE TRIGGER g{k % 3} AFTER UPDATE ON {t} BEGIN INSERT INTO log(k) VALUES (new.k); END": 1,
        f"PRAGMA user_version = {k}": 1,
        "VACUUM": 1,
    }
    return rng.choices(list(weights), weights.values())[0]


def write(node, database, rng, n_transactions):
    """The database itself is the oracle, so a transaction may have any outcome."""
    with node.client(database, timeout=30) as client:
        for _ in range(n_transactions):
            statements = [random_statement(rng) for _ in range(rng.choice([1, 1, 1, 5]))]
            for sql in statements if len(statements) == 1 else ["BEGIN IMMEDIATE", *statements, "COMMIT"]:
                try:
                    client.sql(sql)
                except harness.SqlError as e:
                    assert e.primary != harness.CORRUPT, e


# ---- Consumers ----------------------------------------------------------------


class Wanderer:
    """A consumer that hangs up after a few events, and resumes on a random node."""

    def __init__(self, test, query):
        self.test, self.query = test, query
        self.rng = random.Random(f"{suite.SEED} {query}")
        self.mirror, self.events = consumer.Mirror(), []
        self.resumed = collections.Counter()

    def follow(self):
        """Until the table `end` appears."""
        while "end" not in self.mirror.tables and not self.test.is_over:
            try:
                self.visit(self.rng.choice(list(self.test.cluster)))
            except ConnectionError:
                self.resumed["after a failure"] += 1
                time.sleep(0.02)

    def visit(self, node):
        query = f"from={self.events[-1]['cursor']}" if self.events else self.query
        for event in consumer.events(node, self.test.database, query):
            self.events.append(event)
            for change in event["changes"]:
                self.mirror.apply(change)
            place = "between" if not event.get("more") else "in a snapshot" if event.get("snapshot") else "in a transaction"
            if "end" in self.mirror.tables:
                return
            if not self.resumed[place] or self.rng.random() < (0.05 if place == "between" else 0.4):
                self.resumed[place] += 1
                return


def contents(path):
    """What sqldiff overlooks: types, triggers and the text of the schema."""
    with contextlib.closing(sqlite3.connect(path)) as db:
        db.text_factory = lambda text: text.decode("latin-1")
        schema = sorted(db.execute("SELECT type, name, sql FROM sqlite_schema"))
        return [*schema, *db.execute("PRAGMA user_version"),
                *(row for kind, name, _ in schema if kind == "table"
                  for row in sorted(map(repr, db.execute(f"SELECT '{name}', * FROM {name}"))))]


class Relay(socketserver.ThreadingTCPServer):
    """One address for the cluster: each connection goes to `node`."""
    daemon_threads = True

    def __init__(self, node):
        super().__init__(("127.0.0.1", 0), None)
        self.node = node
        self.answers = 0
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def finish_request(self, client, _):
        with contextlib.suppress(ConnectionError), self.node.connect() as node:
            while data := (ready := select.select([client, node], [], [])[0][0]).recv(65536):
                (node if ready is client else client).sendall(data)
                self.answers += data.startswith(b"HTTP/")

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


# ---- Tests --------------------------------------------------------------------


class StreamTest(harness.ClusterTest):
    env = harness.PATIENT

    def assert_same(self, found, wanted):
        """unittest's own diff of such lists takes minutes."""
        for i, (a, b) in enumerate(itertools.zip_longest(map(repr, found), map(repr, wanted), fillvalue="")):
            if a != b:
                at = max(0, len(os.path.commonprefix([a, b])) - 200)
                self.fail(f"item {i}, {a[:80]}:\n{a[at:at + 500]}\ninstead of\n{b[at:at + 500]}")

    def stream(self, node):
        return wait_for("the whole stream", lambda: list(consumer.events(node, self.database, "from=0&to=now")), 60)


class TestRebuild(StreamTest):
    is_over = False

    def write_and_kill(self, pool, rng, victim):
        """Two writers on each node, so that their transactions are grouped."""
        def txid():
            return int(harness.own_position(victim, self.database)[0])
        fatal = txid() + rng.randrange(10, 60)
        writers = [pool.submit(write, node, self.database, random.Random(rng.random()), 30) for node in [*self.cluster] * 2]
        wait_for("some commits", lambda: txid() >= fatal or all(w.done() for w in writers), 120)
        victim.kill()
        self.cluster.leader(60)
        victim.start(wait=False)
        for writer in writers:
            writer.result(300 * SLOWNESS)
        victim.wait_ready(60)
        self.cluster.wait_converged(self.database, 60)

    def assert_rebuilt(self, mirror):
        folder = pathlib.Path(harness.make_directory())
        rebuilt, original = folder / "rebuilt.db", folder / "original.db"
        mirror.save(rebuilt)
        with consumer.request(self.cluster[1], f"/_db/{self.database}/backup") as answer:
            original.write_bytes(answer.read())
        self.assertEqual(subprocess.check_output(["sqldiff", rebuilt, original], timeout=120)[:2000], b"")
        self.assert_same(contents(rebuilt), contents(original))

    def test_the_stream_rebuilds_the_database(self):
        rng = random.Random(suite.SEED)
        with self.cluster[1].client(self.database, timeout=30) as c:
            c.sql(f"PRAGMA page_size = {rng.choice([512, 4096, 16384])}")
            c.sql(f"PRAGMA auto_vacuum = {rng.randrange(2)}")
            for i, shape in enumerate(SHAPES):
                c.sql(f"CREATE TABLE t{i}{shape}")
            c.sql("CREATE TABLE log(id INTEGER PRIMARY KEY AUTOINCREMENT, k)")
            c.sql(f"{consumer.series(3000)} INSERT INTO log(k) SELECT i FROM series")
        self.cluster.wait_converged(self.database)
        early, late = Wanderer(self, "from=0"), Wanderer(self, "snapshot")
        pool = concurrent.futures.ThreadPoolExecutor(8)
        self.addCleanup(setattr, self, "is_over", True)
        following = [pool.submit(early.follow)]
        for step in range(KILLS):
            if step == KILLS // 2:
                following.append(pool.submit(late.follow))
                self.client(1, timeout=30).sql(  # too large for raft's log
                    f"{consumer.series(50)} INSERT INTO log(k) SELECT randomblob(100000) FROM series")
                self.clients[-1].sql("DELETE FROM log WHERE length(k) = 100000 AND id % 10")
            self.write_and_kill(pool, rng, rng.choice(self.cluster.followers()) if step % 2 else self.cluster.leader())
        wait_for("the snapshot to begin", lambda: late.events or following[1].done(), 60)
        self.client(1, timeout=30).sql("CREATE TABLE end(x)")
        for future in following:
            future.result(300 * SLOWNESS)

        last = int(self.cluster.wait_converged(self.database)[0])
        self.assertGreater(last, 30 * KILLS)
        self.assert_same([int(e["txid"]) for e in early.events if not e.get("more")], range(1, last + 1))
        for node in self.cluster:
            self.assert_same(early.events, self.stream(node))
        self.assert_rebuilt(early.mirror)
        self.assert_rebuilt(late.mirror)
        self.assertTrue(early.resumed["in a transaction"] and late.resumed["in a snapshot"])
        harness.figure(f"{last} transactions, {sum(len(e['changes']) for e in early.events)} changes, {KILLS} kills; "
                       f"resumed {dict(early.resumed + late.resumed)}")


@unittest.skipUnless((MODULES / "eventsource").is_dir() and shutil.which("node"),
                     "needs eventsource in $TEST_CLIENT_MODULES, where ./check --all puts it if there is npm")
@suite.extra
class TestEventSource(StreamTest):
    def listen(self, url):
        """Returns a function that gives the events so far."""
        folder = pathlib.Path(harness.make_directory())
        (folder / "node_modules").symlink_to(MODULES)
        script = shutil.copy(harness.SOURCE / "tests/clients/eventsource.mjs", folder)
        with open(folder / "events", "w") as output:
            process = subprocess.Popen(["node", script, url], stdout=output)
        self.addCleanup(harness.end_process, process)

        def heard():
            self.assertIsNone(process.poll())
            return [json.loads(line) for line in (folder / "events").read_text().split("\n")[:-1]]
        return heard

    def test_it_resumes_by_itself(self):
        """First on another node, and then on one that starts without a majority."""
        def write_and_hear(node):
            c = self.client(node, timeout=30)
            c.sql("CREATE TABLE IF NOT EXISTS t(x)")
            c.sql(f"{consumer.series(2000)} INSERT INTO t SELECT 'é\r\n\ndata: ' || i FROM series")
            wanted = [{"id": e["cursor"], **e} for e in self.stream(node)]
            wait_for("the events", lambda: len(heard()) >= len(wanted), 60)
            self.assert_same(heard(), wanted)
        leader, (second, third) = self.cluster.leader(), self.cluster.followers()
        self.client(leader).sql("CREATE TABLE first(x)")
        with Relay(leader) as relay:
            heard = self.listen(f"http://127.0.0.1:{relay.server_address[1]}/_db/{self.database}/changes?from=0")
            write_and_hear(second)
            relay.node = second
            leader.kill()
            write_and_hear(third)
            self.cluster.kill_all()
            answers = relay.answers
            second.start(wait=False)
            wait_for("the lone node to answer", lambda: relay.answers > answers, 60)
            third.start()
            write_and_hear(third)


if __name__ == "__main__":
    harness.main()
