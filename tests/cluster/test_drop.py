#!/usr/bin/python3
"""A database's files: folded when nobody writes, back when somebody removes them, gone
everywhere after a drop."""
import concurrent.futures
import contextlib
import sqlite3
import time

import faultproxy
import harness
import suite
from harness import wait_for
from rot import at_once

CANTOPEN = 14


def read(path, how="mode=ro"):
    """What plain SQLite finds, in files that it opens now. None: no database, no table."""
    try:
        with contextlib.closing(sqlite3.connect(f"file:{path}?{how}", uri=True)) as db:
            return [x for x, in db.execute("SELECT x FROM t ORDER BY rowid")]
    except sqlite3.DatabaseError:
        return None


def read_alone(path):
    """What the database file has without its WAL."""
    return read(path, "immutable=1")


class TestFolded(harness.ClusterTest):
    def test_an_idle_database_is_all_in_its_file(self):
        """As after the last close in SQLite; also while connections stay open."""
        writer = self.client(1)
        writer.sql("CREATE TABLE t(x)")
        writer.sql("INSERT INTO t VALUES (1)")
        wait_for("the file to have all of it, on all nodes",
                 lambda: all(read_alone(n.db(self.database)) == [1] for n in self.cluster), 3)
        writer.sql("INSERT INTO t VALUES (2)")
        wait_for("the file to have what came later",
                 lambda: all(read_alone(n.db(self.database)) == [1, 2] for n in self.cluster), 3)

    def test_a_node_that_was_stopped_leaves_all_in_the_file(self):
        node = self.cluster.followers()[0]
        writer = self.client(self.cluster.leader())
        writer.sql("CREATE TABLE t(x)")
        writer.sql("INSERT INTO t VALUES (1)")
        self.wait_rows(node, 1)
        node.kill(harness.signal.SIGTERM)
        self.assertEqual(read_alone(node.db(self.database)), [1])


class TestRemovedFiles(harness.ClusterTest):
    """On one node, by hand. A cluster of one has no other copy."""
    nodes = 1

    def test_they_are_back_within_a_second_with_all_their_content(self):
        node = self.cluster[1]
        path = node.db(self.database)
        writer = self.client(1)
        writer.sql("CREATE TABLE t(x)")
        rows = list(range(3000))
        writer.many("INSERT INTO t VALUES (?)", [(i,) for i in rows[:2]])
        writer.sql("BEGIN")
        writer.many("INSERT INTO t VALUES (?)", [(i,) for i in rows[2:]])
        writer.sql("COMMIT")
        for name in ("", "-wal", "*"):
            with at_once(node.dir):
                for file in path.parent.glob(f"{path.name}{name}"):
                    file.unlink()
            begun = time.monotonic()
            wait_for("the content to be back", lambda: read(path) == rows, 5)
            harness.figure(f"back after {time.monotonic() - begun:.2f} s")
            self.assert_sql_fails([CANTOPEN], lambda: writer.sql("INSERT INTO t VALUES (0)"))
            writer.open(path)
            rows.append(len(rows))
            writer.sql("INSERT INTO t VALUES (?)", rows[-1])
        node.kill()
        node.start()
        self.assertEqual(read(path), rows)


class TestDropped(harness.ClusterTest):
    def drop(self, node=1):
        status, answer = self.cluster[node].http(f"/_db/{self.database}", "DELETE", 15)
        self.assertEqual(status, 200, answer)
        return answer["message"]

    def fill(self, client, value):
        client.open(client.path)
        client.sql("CREATE TABLE t(x)")
        client.sql("INSERT INTO t VALUES (?)", value)

    def setUp(self):
        super().setUp()
        self.at = {}
        for node in self.cluster:
            self.at[node.id] = client = harness.Client()
            client.path = node.db(self.database)
            self.clients.append(client)

    def files(self, node):
        return sorted(p.name for p in node.dir.glob(f"{self.database}.db*"))

    def wait_reads(self, node, rows):
        wait_for(f"{rows} on node {node.id}", lambda: read(node.db(self.database)) == rows, 5)

    def assert_gone(self, nodes):
        self.assertEqual([self.files(n) for n in nodes], [[] for n in nodes])

    def test_it_is_gone_everywhere_and_its_name_can_be_used_at_once(self):
        """Also by those who are there when it goes."""
        for i in range(6):
            old, new = self.at[i % 3 + 1], self.at[(i + 2) % 3 + 1]
            self.fill(old, "old")
            self.drop((i + 1) % 3 + 1)
            self.assert_gone(self.cluster)
            new.open(new.path)
            new.sql("CREATE TABLE u(y)")
            self.assertEqual(new.sql("SELECT name FROM sqlite_master"), [("u",)])
            wait_for("who has the old files to hear of it", lambda c=old: self.cannot_open(c))
            self.drop()

    def cannot_open(self, client):
        try:
            client.sql("SELECT x FROM t")
        except harness.SqlError as e:
            self.assertEqual(e.code, CANTOPEN)
            return True
        return False

    def test_a_writer_is_waited_for(self):
        writer, other = self.at[1], self.at[2]
        self.fill(writer, "old")
        other.open(self.cluster[2].db("other"))
        writer.sql("BEGIN IMMEDIATE")
        writer.sql("INSERT INTO t VALUES ('late')")
        other.send("sql", "main", "SELECT flotilla_drop(?)", (self.database,))
        self.assertTrue(other.waiting(0.3))
        writer.sql("COMMIT")
        self.assertIn("removed", other.receive()[0][0])
        self.assert_gone(self.cluster)

    def test_a_node_that_was_away_removes_it(self):
        """By its log; and what was made of the name meanwhile is what it has then. What is
        made later survives a restart, though the log still has the DROP."""
        leader, away = self.cluster.leader(), self.cluster.followers()[0]
        writer = self.at[leader.id]
        self.fill(writer, "old")
        self.wait_reads(away, ["old"])
        away.kill()
        self.assertIn(str(away.id), self.drop(leader.id))
        away.start()
        wait_for("the files to go", lambda: self.files(away) == [])
        self.fill(writer, "old")
        self.wait_reads(away, ["old"])
        away.kill()
        self.drop(leader.id)
        self.fill(writer, "new")
        away.start()
        self.wait_reads(away, ["new"])
        inode = away.db(self.database).stat().st_ino
        away.kill()
        away.start()
        self.wait_reads(away, ["new"])
        self.assertEqual(away.db(self.database).stat().st_ino, inode)


@suite.no_waiting
class TestLostAnswer(faultproxy.PartitionTest):
    env = harness.PATIENT

    def test_a_drop_that_is_sent_again_spares_the_next_database_of_that_name(self):
        one, _, three = self.cluster
        self.cluster.make_lead(one)
        self.client(one).sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)
        self.proxy.command("latency", 1, 3, 500)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            answer = pool.submit(three.http, f"/_db/{self.database}", "DELETE", 40)
            wait_for("the drop", lambda: not one.db(self.database).exists())
            self.proxy.cut([1], [3])
            self.client(one).sql("CREATE TABLE t AS SELECT 'new' AS x")
            wait_for("the lock to be free", lambda: not harness.own_database(one, self.database)["lock_holder"])
            self.proxy.command("reset", 1, 3)
            self.proxy.command("heal")
            self.assertIn(answer.result()[0], (200, 504))
        self.assertEqual(read(one.db(self.database)), ["new"])


class TestMissedDrop(faultproxy.PartitionTest):
    def test_a_node_that_is_cut_off_does_not_answer_from_its_own_catalog(self):
        one, two, three = self.cluster
        route = f"/_db/{self.database}"
        self.cluster.make_lead(one)
        self.assertEqual([node.http(route, "PUT", 40)[0] for node in (three, one, three)], [201, 200, 200])
        self.proxy.cut([1, 2], [3])
        self.assertEqual(one.http(route, "DELETE", 40)[0], 200)
        self.assertEqual(one.http("/_db/missed", "PUT", 40)[0], 201)
        asked = [(route, "PUT", 40), ("/_db?match=miss*", "DELETE", 40)]
        with concurrent.futures.ThreadPoolExecutor() as pool:
            self.assertEqual(list(pool.map(lambda a: three.http(*a)[0], asked)), [503, 503])
        self.proxy.command("heal")
        self.assertEqual(three.http(*asked[1]), (200, {"status": "dropped", "count": 1}))
        self.assertEqual(three.http(*asked[0])[0], 201)
        wait_for("the new database", two.db(self.database).exists)


if __name__ == "__main__":
    harness.main()
