#!/usr/bin/python3
"""A new tenant's first statement, right after its file was put in place or while other nodes
create the same name, by every way in. No test pauses for the daemon to notice anything."""
import itertools
import os
import shutil
import socket
import struct
import subprocess

import harness
import running
from harness import wait_for
from rot import at_once
from test_adopt import AdoptTest, count, kept, make

TIMEOUT_MS = 20000
WAYS = "load-first", "load-after", "extension", "seccomp"
INSERT = "INSERT INTO t(b) VALUES (1)"
FIRST = {"PRAGMA journal_mode=WAL": ["wal"],
         "SELECT count(*) FROM t": ["10"],
         f"{INSERT}; DELETE FROM t WHERE b = 1": [],
         "BEGIN; SELECT count(*) FROM t; UPDATE t SET b = 2; COMMIT": ["10"],
         "CREATE TABLE u(x)": []}
numbers = itertools.count()


def ask_open(node, name, timeout_ms=TIMEOUT_MS):
    """OPEN without leave to create. Returns "" for success, and otherwise the reason."""
    def message(kind, request, body):
        return struct.pack("<IHHQ", len(body), kind, 1, request) + body
    with socket.socket(socket.AF_UNIX) as s, s.makefile("rb") as answers:
        s.settimeout(2 * TIMEOUT_MS / 1000)
        s.connect(str(node.dir / "flotilla.sock"))
        s.sendall(message(2, 1, struct.pack("<IH", 0, 4) + b"test") + message(
            4, 2, struct.pack(f"<H{len(name)}sBI", len(name), name.encode(), 0, timeout_ms)))
        while True:
            size, _, _, request = struct.unpack("<IHHQ", answers.read(16))
            body = answers.read(size)
            if request == 2:
                code, = struct.unpack_from("<I", body)
                return f"{code}: {body[14:].decode()}" if code else ""


class TenantTest(running.Programs, AdoptTest):

    def template(self, mode="DELETE", rows=10, bytes_each=100):
        path = self.cluster.base / f"template{next(numbers)}.db"
        make(path, rows, bytes_each, mode).close()
        return path

    def launch(self, way):
        if way == "seccomp":
            return self.start(running.STATIC, ["--how=seccomp"])
        if way == "extension":
            return self.start(running.SHARED, ["--how=extension"])
        program = self.start(running.SHARED, before=[])
        if way == "load-first":
            program.open(":memory:").do(f".load {harness.EXTENSION}")
        return program

    def connect(self, way, path, program=None):
        program = (program or self.launch(way)).open(path, TIMEOUT_MS)
        if way == "load-after":
            program.do(f".load {harness.EXTENSION}")
        return program

    def assert_everywhere(self, rows, name):
        for node in self.cluster:
            wait_for(f"{rows} rows of {name} on node {node.id}",
                     lambda n=node: count(n.db(name)) == rows, 30)
            self.assertEqual(kept(node, name), [])


class TestFirstStatement(TenantTest):

    def check(self, put, name_of="tenant{}".format, opens_first=False):
        """put(node, name) brings a database of 10 rows."""
        for way, (sql, rows) in itertools.product(WAYS, FIRST.items()):
            number = next(numbers)
            node, name = self.cluster[1 + number % 3], name_of(number)
            with self.subTest(way=way, sql=sql, name=name):
                program = self.connect(way, node.db(name)) if opens_first else self.launch(way)
                put(node, name)
                if not opens_first:
                    self.connect(way, node.db(name), program)
                self.assertEqual(program.do(sql), rows)
                program.do(INSERT)
                program.close()
                self.assert_everywhere(11, name)

    def copy(self, node, name):
        shutil.copyfile(self.template(("DELETE", "WAL")[next(self.turns) % 2]), node.db(name))

    def setUp(self):
        super().setUp()
        self.turns = itertools.count()

    def test_a_template(self):
        source = self.template()
        self.check(lambda node, name: shutil.copy(source, node.db(name)))

    def test_a_template_in_wal_mode_that_is_renamed_into_place(self):
        self.check(lambda node, name: os.rename(self.template("WAL"), node.db(name)))

    def test_a_copy_onto_the_empty_file_that_is_open(self):
        self.check(self.copy, opens_first=True)

    def test_a_copy_onto_an_empty_database(self):
        def put(node, name):
            node.make_known(name)
            self.assertEqual(ask_open(node, name), "")
            self.copy(node, name)
        self.check(put)

    def test_a_folder_with_all_side_files(self):
        (self.cluster[1].dir / "model").mkdir()
        model = self.client(1, "model/main")
        model.sql("CREATE TABLE t(n INTEGER PRIMARY KEY, b)")
        model.sql("INSERT INTO t(b) VALUES (0)" + ", (0)" * 9)
        self.assert_everywhere(10, "model/main")
        self.check(lambda node, name: subprocess.run(
            ["cp", ("-a", "-r")[next(self.turns) % 2], node.dir / "model", node.db(name).parent],
            check=True), "folder{}/main".format)

    def test_a_name_that_was_just_dropped(self):
        admin = self.client(1, "admin")
        admin.sql("CREATE TABLE t(x)")
        self.cluster[1].make_known("again")
        def put(node, name):
            admin.sql("SELECT flotilla_drop(?)", name)
            self.copy(node, name)
        self.check(put, lambda _: "again")

    def test_the_files_of_a_dropped_database_that_are_put_back_are_no_leftovers(self):
        """They have the name and the inode that their position file knows."""
        node, name, aside = self.cluster[1], "back", self.cluster.base / "aside"
        self.copy(node, name)
        self.assertEqual(ask_open(node, name), "")
        aside.mkdir()
        for file in node.dir.glob("back.db*"):
            os.link(file, aside / file.name)
        self.client(node).sql("SELECT flotilla_drop(?)", name)
        with at_once(node.dir):
            for file in list(aside.iterdir()):
                file.rename(node.dir / file.name)
        self.client(node, name).sql(INSERT)
        self.assert_everywhere(11, name)

    def test_a_folder_that_was_renamed_while_the_node_had_it_open(self):
        node = self.cluster[2]
        (node.dir / "old").mkdir()
        self.copy(node, "old/main")
        with node.client("old/main") as client:
            client.sql(INSERT)
        os.rename(node.dir / "old", node.dir / "new")
        self.client(node, "new/main").sql(INSERT)
        self.assert_everywhere(12, "new/main")
        self.assert_everywhere(11, "old/main")

    def test_a_template_without_tables(self):
        for way, sql in itertools.product(WAYS, ("VACUUM", "PRAGMA journal_mode=WAL")):
            name = f"blank{next(numbers)}"
            subprocess.run(["sqlite3", self.cluster[1].db(name), sql], check=True, capture_output=True)
            self.connect(way, self.cluster[1].db(name)).do(f"CREATE TABLE t(b); {INSERT}")
            self.assert_everywhere(1, name)

    # ---- Three nodes at once

    def race(self, programs, sql):
        for program in programs:
            program.send(sql)
        return [program.receive() for program in programs]

    def test_three_nodes_create_one_name(self):
        for way, sets_wal, _ in itertools.product(WAYS, (True, False), range(2)):
            name = f"race{next(numbers)}"
            with self.subTest(way=way, sets_wal=sets_wal, name=name):
                programs = [self.connect(way, node.db(name)) for node in self.cluster]
                if sets_wal:
                    self.assertEqual(self.race(programs, "PRAGMA journal_mode=WAL"), [["wal"]] * 3)
                self.race(programs, f"CREATE TABLE IF NOT EXISTS t(b); {INSERT}")
                self.assert_everywhere(3, name)

    def test_three_nodes_copy_one_template(self):
        for way, mode in itertools.product(WAYS, ("DELETE", "WAL")):
            name, source = f"race{next(numbers)}", self.template(mode)
            with self.subTest(way=way, mode=mode, name=name):
                for node in self.cluster:
                    shutil.copy(source, node.db(name))
                self.race([self.connect(way, node.db(name)) for node in self.cluster],
                          f"PRAGMA journal_mode=WAL; {INSERT}")
                self.assert_everywhere(13, name)

    def test_three_nodes_copy_one_folder(self):
        (self.cluster[1].dir / "shop").mkdir()
        self.client(1, "shop/main").sql("CREATE TABLE t(b)")
        self.assert_everywhere(0, "shop/main")
        for way in WAYS:
            for node in self.cluster:
                subprocess.run(["cp", "-a", node.dir / "shop", node.dir / way], check=True)
            self.race([self.connect(way, node.db(f"{way}/main")) for node in self.cluster], INSERT)
            self.assert_everywhere(3, f"{way}/main")


class TestUnfinished(TenantTest):

    def test_what_will_not_be_adopted_is_refused_until_it_changes(self):
        node, whole = self.cluster[1], self.template(rows=500).read_bytes()
        node.make_known("empty")
        for name, data, why in (("text", b"text" * 1024, "not an SQLite database"),
                                ("short", whole[:8192], "cut short"),
                                ("empty", whole[:8192], "cut short")):
            node.db(name).write_bytes(data)
            self.assertRegex(ask_open(node, name), f"on this node only: .*{why}")
            self.assertEqual(node.db(name).read_bytes(), data)
            self.assertTrue(node.ready())
            node.db(name).write_bytes(whole)
            self.assertEqual(ask_open(node, name), "")
            self.assert_everywhere(500, name)

    def test_a_file_that_is_cut_short_gives_way_to_what_the_cluster_writes(self):
        node = self.cluster[1]
        node.db(self.database).write_bytes(self.template(rows=500).read_bytes()[:8192])
        self.client(2).sql("CREATE TABLE t AS SELECT 1")
        self.cluster.wait_converged(self.database)
        self.assertEqual(len(kept(node, self.database)), 1)

    def disturb(self, change):
        """change(path) happens when some parts of a file of 20,000 rows have been sent. A reader
        keeps one node from applying them, which holds the rest back."""
        node, other, slow = self.cluster
        source = self.template(rows=20000, bytes_each=1000)
        node.make_known(self.database)
        self.cluster.wait_converged(self.database)
        reader = self.plain(slow)
        reader.sql("BEGIN")
        reader.sql("SELECT * FROM sqlite_schema")
        source.rename(node.db(self.database))
        ask_open(node, self.database, 100)
        wait_for("a part", lambda: int(harness.own_position(other, self.database)[0]) >= 1)
        self.assertIsNone(count(other.db(self.database)))
        change(node.db(self.database))
        reader.sql("COMMIT")

    def test_overwritten_half_way_the_new_content_is_adopted(self):
        source = self.template(rows=3000, bytes_each=1000)
        self.disturb(lambda path: shutil.copyfile(source, path))
        self.wait_everywhere(3000)
        self.cluster.wait_healthy()

    def test_emptied_half_way_it_is_an_empty_database(self):
        self.disturb(lambda path: os.truncate(path, 0))
        self.cluster.wait_converged(self.database)
        self.client(1, timeout=20).sql("CREATE TABLE t AS SELECT 1")
        self.wait_everywhere(1)

    def test_deleted_half_way_it_comes_back_whole(self):
        self.disturb(os.unlink)
        self.wait_everywhere(20000)
        self.cluster.wait_healthy()

    def test_renamed_half_way_it_is_whole_under_both_names(self):
        self.disturb(lambda path: path.rename(path.with_name("renamed.db")))
        self.wait_everywhere(20000)
        self.wait_everywhere(20000, "renamed")


class TestAdoptOff(TenantTest):
    env = {"FLOTILLA_ADOPT": "no"}
    nodes = 1

    def test_a_copy_is_refused_and_can_be_read(self):
        node = self.cluster[1]
        node.make_known("empty")
        self.assertEqual(ask_open(node, "empty"), "")
        for name in "new", "empty":
            shutil.copyfile(self.template(), node.db(name))
            self.assertIn("adopt is off", ask_open(node, name))
            self.assertEqual(self.client(node, name).one("SELECT count(*) FROM t"), 10)


if __name__ == "__main__":
    harness.main()
