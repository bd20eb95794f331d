#!/usr/bin/python3
"""Back to any moment, from the nodes' own history: reading it, restoring it, and what is kept."""
import concurrent.futures
import datetime
import json
import os
import pathlib
import signal
import time
import urllib.error
import urllib.parse
import urllib.request

import harness
import load
import test_disk_full
from harness import SLOWNESS, wait_for

MB = 1 << 20


# ---- Helpers ------------------------------------------------------------------


def now():
    return datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%d %H:%M:%S.%f")


def backup(node, database):
    """(txid, bytes)"""
    with urllib.request.urlopen(f"http://127.0.0.1:{node.http_port}/_db/{database}/backup") as answer:
        return int(answer.headers["X-Flotilla-Txid"]), answer.read()


def without_counters(data):
    """SQLite counts these up when it copies a database into another, so that connections notice."""
    return data[:24] + data[28:40] + data[44:92] + data[100:]


def post(node, path, body, token=None):
    """(status, document)"""
    request = urllib.request.Request(
        f"http://127.0.0.1:{node.http_port}{path}", json.dumps(body).encode(),
        {"Authorization": f"Bearer {token}", "X-Forwarded-For": "192.0.2.1"} if token else {})
    try:
        with urllib.request.urlopen(request, timeout=30 * SLOWNESS) as answer:
            return answer.status, json.load(answer)
    except urllib.error.HTTPError as e:
        with e:
            return e.code, json.load(e)


def sql_at(node, database, at, sql, token=None):
    return post(node, f"/_db/{database}/sql?at={urllib.parse.quote(str(at))}", {"sql": sql}, token)


def history(node):
    return node.http("/status")[1]["history"]


def track(node, database):
    return node.dir / "flotilla.history" / "databases" / f"{database}.db"


def file_at(client, at):
    return pathlib.Path(client.one("SELECT flotilla_at(?)", at)).read_bytes()


class RewindTest(harness.ClusterTest):
    env = harness.PATIENT

    def run_cli(self, *words, code=0):
        done = self.cluster.cli(*map(str, words))
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stdout + done.stderr

    def fill(self, node=1, n=5):
        """A table, and the number of each of its transactions."""
        c = self.client(node, timeout=20.0)
        c.sql("CREATE TABLE t(x)")
        return c, [self.write(c, "INSERT INTO t VALUES (?)", i) for i in range(n)]

    def write(self, client, sql, *params):
        client.sql(sql, *params, limit=60)
        return int(client.one("SELECT flotilla_last_commit()").split(":")[0])

    def count_at(self, node, at):
        status, answer = sql_at(node, self.database, at, "SELECT count(*) FROM t")
        self.assertEqual(status, 200, answer)
        return answer["results"][0]["rows"][0][0]


# ---- Tests --------------------------------------------------------------------


class TestMoments(RewindTest):

    def test_each_moment_is_what_a_backup_was_then_on_every_node(self):
        """Small and large transactions from all nodes, one that goes as a parcel, one that shrinks."""
        clients = [self.client(n, timeout=20.0) for n in self.cluster]
        moments = []
        for i, sql in enumerate([
                "CREATE TABLE t(x)", "INSERT INTO t VALUES ('one')",
                "INSERT INTO t VALUES (randomblob(2500000))", "INSERT INTO t VALUES (randomblob(6000000))",
                "CREATE INDEX i ON t(length(x))", "DELETE FROM t WHERE length(x) > 3", "VACUUM",
                "INSERT INTO t VALUES ('two')"]):
            txid = self.write(clients[i % 3], sql)
            moments.append((txid, now(), backup(self.cluster[1 + i % 3], self.database)))
        for txid, when, (backed_up, data) in moments:
            self.assertEqual(txid, backed_up)
            for client in clients:
                self.assertTrue(file_at(client, txid) == data, f"transaction {txid}")
                self.assertTrue(file_at(client, when) == data, f"{when}, after transaction {txid}")

    def test_the_command_the_route_and_the_extension_read_it_and_cannot_write_it(self):
        c, txids = self.fill()
        count = "sql", self.database, "-o", "csv", "SELECT count(*) n FROM t", "--at"
        time.sleep(1.2)
        self.assertEqual(self.run_cli(*count, "1 second ago").split()[:2], ["n", "5"])
        before = now()  # a relative time would depend on how soon the command starts
        c.sql("DELETE FROM t")
        self.assertEqual(self.run_cli(*count, before + "Z").split()[:2], ["n", "5"])
        status, answer = sql_at(self.cluster[2], self.database, txids[1], "SELECT x FROM t")
        self.assertEqual((status, answer["results"][0]["rows"], answer["at"]["txid"]),
                         (200, [[0], [1]], str(txids[1])))
        self.assertEqual(self.count_at(self.cluster[3], answer["at"]["time"]), 2)
        self.assertIn("past moment is read-only", self.run_cli("sql", self.database, "--at", txids[1], "DELETE FROM t", code=1))

        c.sql("ATTACH flotilla_at(?) AS old", txids[2])
        self.assert_sql_fails([harness.READONLY], lambda: c.sql("DELETE FROM old.t"))
        c.sql("INSERT INTO t SELECT * FROM old.t")
        self.wait_rows(3, 3)

    def test_sql_needs_no_file_and_reports_damage_where_it_meets_it(self):
        node = self.cluster[1]
        c, _ = self.fill()
        txid = self.write(c, "INSERT INTO t WITH n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n LIMIT 2500) "
                             "SELECT randomblob(4000) FROM n")
        moments = node.dir / "flotilla.history" / "moments"
        files = set(moments.iterdir())
        sort = "SELECT count(DISTINCT x) FROM t"
        self.assertEqual(sql_at(node, self.database, txid, sort)[1]["results"][0]["rows"], [[2505]])
        self.assertEqual(sql_at(node, self.database, 0, "SELECT * FROM sqlite_schema")[1]["results"][0]["rows"], [])
        self.assertLessEqual(set(moments.iterdir()), files)
        parcel, = track(node, self.database).glob("*.parcel")
        data = parcel.read_bytes()
        parcel.unlink()  # the other nodes may still read it through its second link
        parcel.write_bytes(data[:11 * MB // 2] + b"damage" + data[11 * MB // 2 + 6:])
        self.assertEqual(sql_at(node, self.database, txid, "SELECT x FROM t LIMIT 1")[0], 200)

        path = f"/_db/{self.database}/sql"
        baton = post(node, f"{path}?at={txid}", {"script": ["BEGIN"]})[1]["baton"]
        status, answer = post(node, path, {"script": [sort], "baton": baton})
        self.assertEqual((status, answer.get("error", {}).get("code")), (500, "history_damaged"), answer)
        self.assertIn(parcel.name, answer["error"]["message"])
        wait_for("a new copy", lambda: list(track(node, self.database).glob("*.ltx")))
        self.assertEqual(self.count_at(node, txid), 2505)

    def test_what_is_no_moment_is_refused_with_what_there_is(self):
        c, txids = self.fill()
        self.assertIn("10 minutes ago", self.run_cli("restore", self.database, "--at", "soon", code=2))
        self.assertIn("UTC", self.run_cli("sql", self.database, "--at", "2999-01-01 00:00", "SELECT 1", code=2))
        self.assertIn(f"before it is transaction {txids[-1]} ",
                      self.run_cli("restore", self.database, "--at", 999, "--yes", code=1))
        self.assertIn("after it is transaction 1 ",
                      self.run_cli("sql", self.database, "--at", "1 day ago", "SELECT 1", code=1))
        self.assertIn("no database nosuch", self.run_cli("history", "nosuch", code=1))
        self.assertEqual(sql_at(self.cluster[1], self.database, "soon", "SELECT 1")[0], 400)
        c.sql("CREATE VIEW v AS SELECT flotilla_at(1)")
        with self.assertRaisesRegex(harness.SqlError, "unsafe use"):
            c.sql("SELECT * FROM v")

    def test_a_restore_is_one_transaction_under_readers_and_writers_and_can_be_undone(self):
        c, txids = self.fill()
        load.make_tables(c)
        txid, then = backup(self.cluster[1], self.database)
        c.sql("DROP TABLE t")
        reader, writer = self.plain(3), self.client(2, timeout=20.0)
        self.cluster.wait_converged(self.database)
        reader.sql("BEGIN")
        self.assertEqual(reader.one("SELECT count(*) FROM sqlite_schema WHERE name = 't'"), 0)
        writer.send("write_loop", "main", "INSERT INTO load VALUES (1, ?, NULL)", 150, 1, 4, 4)

        self.assertIn("--yes", self.run_cli("restore", self.database, "--at", txid, code=1))
        done = json.loads(self.run_cli("restore", self.database, "--at", txid, "--yes", "-o", "json"))
        self.assertEqual({outcome for _, outcome, _, _ in writer.receive(60)}, {"ok"})
        self.assertEqual(reader.one("SELECT count(*) FROM sqlite_schema WHERE name = 't'"), 0)
        reader.sql("COMMIT")
        self.cluster.assert_same_bytes(self, self.database)
        self.assertEqual((reader.one("SELECT count(*) FROM t"), writer.one("SELECT count(*) FROM t")), (5, 5))
        self.assertEqual(int(done["undo_txid"]), int(done["txid"]) - 1)
        self.assertTrue(without_counters(file_at(c, done["txid"])) == without_counters(then))

        before = file_at(c, done["undo_txid"])
        self.assertIn("To undo", self.run_cli("restore", self.database, "--at", done["undo_txid"], "--yes"))
        self.assertTrue(without_counters(backup(self.cluster[2], self.database)[1]) == without_counters(before))

    def test_as_makes_a_new_database_and_replaces_none(self):
        c, txids = self.fill()
        self.run_cli("restore", self.database, "--at", txids[2], "--as", "copies/before.db")
        self.assertTrue(backup(self.cluster[3], "copies/before.db")[1] == file_at(c, txids[2]))
        self.assertIn("already exists", self.run_cli("restore", self.database, "--at", txids[0], "--as",
                                                       "copies/before.db", "--yes", code=1))
        self.assertEqual(c.one("SELECT count(*) FROM t"), 5)

    def test_a_dropped_database_comes_back_but_not_for_the_readers_of_the_next_one(self):
        c, txids = self.fill()
        when = now()
        c.close()
        self.run_cli("drop", self.database, "--yes")
        self.assertIn("dropped at", self.run_cli("history", self.database))
        self.assertEqual(self.count_at(self.cluster[2], when), 5)

        token = self.run_cli("token", "read", "test").split()[0]
        self.assertEqual(sql_at(self.cluster[2], self.database, when, "SELECT 1", token)[0], 404)
        self.client(1).sql("CREATE TABLE other(x)")
        self.assertEqual(sql_at(self.cluster[1], self.database, "now", "SELECT * FROM other", token)[0], 200)
        for at in (when, txids[-1]):
            self.assertEqual(sql_at(self.cluster[1], self.database, at, "SELECT * FROM t", token)[0], 404)
        self.run_cli("restore", self.database, "--at", when, "--yes")
        self.wait_rows(3, 5)

    def test_history_and_status_say_what_there_is(self):
        c, txids = self.fill(n=30)
        nodes = json.loads(self.run_cli("history", self.database, "--at", txids[10], "--count", 4, "-o", "json"))["nodes"]
        self.assertEqual(len(nodes), 3)
        for answer in nodes:
            self.assertEqual([(s["from"]["txid"], s["to"]["txid"]) for s in answer["stretches"]], [("0", str(txids[-1]))])
            self.assertEqual([int(t["txid"]) for t in answer["transactions"]], txids[9:13])
            self.assertEqual(answer["transactions"], nodes[0]["transactions"], "the times are the leader's")
        self.assertRegex(self.run_cli("status"), r"History: back to 20\d\d-")
        self.assertRegex(self.run_cli("history"), r"(?m)^3 +20\d\d-.* 24 h ")
        self.assertRegex(self.cluster[1].http("/metrics")[1], r"(?m)^flotilla_history_since_timestamp_seconds [1-9]")

    def test_a_damaged_file_is_named_and_another_node_has_the_moment(self):
        c, txids = self.fill(n=30)
        self.assertEqual(self.count_at(self.cluster[1], "now"), 30)
        log, = track(self.cluster[1], self.database).glob("*.start")
        with open(log, "r+b") as f:
            f.seek(log.stat().st_size // 2)
            f.write(b"damage")
        refusal = self.run_cli("restore", self.database, "--at", txids[-2], "--as", "mended", "--node", 1)
        self.assertRegex(refusal, rf"{log.name} is damaged; the nearest restorable moment before it is transaction \d+")
        self.assertEqual(c.one("SELECT count(*) FROM t"), 30)
        self.assertIn("29", self.run_cli("sql", self.database, "--at", txids[-2], "SELECT count(*) FROM t"))
        wait_for("a new copy", lambda: list(track(self.cluster[1], self.database).glob("*.ltx")))
        self.assertEqual(self.count_at(self.cluster[1], self.write(c, "DELETE FROM t WHERE x < 10")), 20)


class TestInterruptions(RewindTest):
    env = {**harness.PATIENT, "FLOTILLA_SNAPSHOT_BYTES": "1M"}

    def stretches(self, node):
        return node.http(f"/_db/{self.database}/history")[1]["stretches"]

    def test_a_killed_node_has_no_gap_and_the_true_times_of_what_it_missed(self):
        c, txids = self.fill(self.cluster.leader())
        node = self.cluster.followers()[0]
        node.kill()
        times = []
        for i in range(5):
            c.sql("INSERT INTO t VALUES (?)", i)
            times.append(now())
        node.start()
        self.assertEqual([self.count_at(node, when) for when in times], [6, 7, 8, 9, 10])
        self.assertEqual(len(self.stretches(node)), 1)

    def test_a_node_that_is_resynced_fetches_the_moments_that_it_missed(self):
        c, txids = self.fill(self.cluster.leader())
        node = self.cluster.followers()[0]
        self.assertEqual(self.count_at(node, "now"), 5)
        node.kill()
        c.sql("INSERT INTO t VALUES (5)")
        missed = now()
        for _ in range(12):
            c.sql("INSERT INTO t VALUES (randomblob(1100000))")
        node.start()
        wait_for("the gap to be filled", lambda: list(track(node, self.database).glob("*.join")), 20)
        self.assertEqual(self.count_at(node, missed), 6)
        self.assertEqual(self.count_at(node, txids[2]), 3)
        before = self.write(c, "INSERT INTO t VALUES (6)") - 1
        self.assertEqual(self.count_at(node, before), 18)
        self.assertEqual(len(self.stretches(node)), 1)


class TestCutOff(RewindTest):

    def test_a_node_without_a_majority_gives_only_the_times_that_it_is_sure_of(self):
        c, txids = self.fill()
        covered = now()
        last = self.write(c, "DELETE FROM t")
        node = self.cluster.followers()[0]
        time_of_last = sql_at(node, self.database, last, "SELECT 1")[1]["at"]["time"]
        for other in self.cluster:
            if other is not node:
                other.kill()
        asked = [(self.database, at) for at in (covered, time_of_last, now(), "now", last, last + 1)]
        asked.append(("new", covered))
        with concurrent.futures.ThreadPoolExecutor(len(asked)) as pool:
            answers = list(pool.map(lambda a: sql_at(node, *a, "SELECT count(*) FROM t"), asked))
        self.assertEqual([answer["results"][0]["rows"] if status == 200 else (status, answer["error"]["code"])
                          for status, answer in answers], [[[len(txids)]], [[0]]] + [(503, "no_leader")] * 5)
        self.assertIn(time_of_last, answers[4][1]["error"]["message"])


class TestSettings(RewindTest):
    nodes = 1

    def restart(self, **settings):
        self.cluster[1].kill(signal.SIGTERM)
        self.cluster[1].start(env={f"FLOTILLA_{name.upper()}": value for name, value in settings.items()})
        return self.cluster[1]

    def test_databases_from_before_get_a_copy_so_that_their_first_change_can_be_undone(self):
        node = self.restart(history="0", snapshot_bytes="1M")
        c, txids = self.fill()
        filler = self.client(node, "filler")
        filler.sql("CREATE TABLE t(x)")
        for _ in range(8):  # until raft's log has nothing of them
            filler.sql("INSERT INTO t VALUES (randomblob(400000))")
        self.assertIsNone(history(node))
        wait_for("what was kept to go", lambda: not list(node.dir.glob("flotilla.history/databases/*")))
        self.assertIn("keeps no history", self.run_cli("sql", self.database, "--at", "now", "SELECT 1", code=1))
        node = self.restart()
        wait_for("a copy", lambda: list(track(node, self.database).glob("*.ltx")))
        c.sql("DELETE FROM t")
        self.assertEqual(self.count_at(node, txids[-1]), 5)

    def test_what_is_older_than_the_window_goes(self):
        node = self.restart(history="1s")
        c, txids = self.fill()
        wait_for("the first transactions to go",
                 lambda: sql_at(node, self.database, txids[0], "SELECT 1")[0] == 404, 15)
        last = self.write(c, "DELETE FROM t")
        self.assertEqual(self.count_at(node, last - 1), 5)


class TestSmallDisk(RewindTest, test_disk_full.FullDisk):
    nodes = 1
    env = {"FLOTILLA_MIN_FREE": "8M", "FLOTILLA_SNAPSHOT_BYTES": "1M"}
    size_mb = 100

    def test_it_keeps_to_its_share_gives_way_and_comes_back(self):
        node = self.cluster[1]
        c, txids = self.fill()

        def fits():
            try:
                return sum(os.stat(f).st_size for f in track(node, self.database).glob("*")) < self.size_mb // 2 * MB
            except FileNotFoundError:  # it is being cut
                return False
        for i in range(100):
            last = self.write(c, "UPDATE t SET x = randomblob(500000) WHERE rowid = 1")
            if i % 4 == 0:
                self.count_at(node, "now")  # so that it is not all one round
                wait_for("the history to fit", fits)
        self.assertTrue(4 * MB < history(node)["size_bytes"] and history(node)["share_bytes"] < self.size_mb // 2 * MB, history(node))
        self.assertEqual(self.count_at(node, last - 2), 5)
        self.assertEqual(sql_at(node, self.database, txids[0], "SELECT 1")[0], 404)

        for _ in range(3):  # each time it has made room
            test_disk_full.fill(self.mount, 12 * MB)
            time.sleep(0.5)
        wait_for("the history to give way", lambda: test_disk_full.fill(self.mount, 12 * MB) or
                 history(node)["too_large"] == self.database)
        self.assertIn("no room for", self.run_cli("history"))
        c.sql("INSERT INTO t VALUES (1)")
        self.filler().unlink()
        wait_for("the history to be back", lambda: history(node)["databases_without"] == 0, 15)
        self.assertEqual(self.count_at(node, self.write(c, "DELETE FROM t") - 1), 6)


if __name__ == "__main__":
    test_disk_full.main()
