#!/usr/bin/python3
"""A database below a node's directory is replicated whatever it is called. What cannot be is refused
or shown, and other files are left alone."""
import contextlib
import io
import json
import os
import shutil
import signal
import sqlite3
import tarfile
import urllib.parse
import urllib.request

import harness
from harness import wait_for

CANTOPEN = 14
NAMES = ["db.sqlite3", "data.sqlite", "storage/production.sqlite3", "tenants/ACME GmbH/main.db",
         "Größe & Maß?.db", ".hidden", "-dash", "no ending", "it's 100% \"so\" [1]*.db", "a/sql",
         "long/" + "x" * 195]


def route(name, rest=""):
    return f"/_db/{urllib.parse.quote(name)}{rest}"


def listed(node, **query):
    return node.http(f"/_db?{urllib.parse.urlencode(query)}")[1]["databases"]


def read(path, sql="SELECT x FROM t"):
    """As plain SQLite reads it; None while there is nothing to read."""
    try:
        with contextlib.closing(sqlite3.connect(f"file:{urllib.parse.quote(str(path))}?mode=ro",
                                                uri=True)) as c:
            return [x for x, in c.execute(sql)]
    except sqlite3.OperationalError:
        return None


def make_plain(path, x):
    path.parent.mkdir(parents=True, exist_ok=True)
    with contextlib.closing(sqlite3.connect(path)) as c, c:
        c.execute("CREATE TABLE t AS SELECT ? AS x", (x,))


class Files:
    """For a ClusterTest whose databases are named by their files."""

    def open(self, node, file, **options):
        client = harness.Client(node.dir / file, **options)
        self.clients.append(client)
        return client

    def make(self, node, file, x):
        (node.dir / file).parent.mkdir(parents=True, exist_ok=True)
        self.open(node, file).sql(f"CREATE TABLE t AS SELECT {x} AS x")

    def everywhere(self, file, rows, sql="SELECT x FROM t"):
        for node in self.cluster:
            wait_for(f"{rows} in {file} on node {node.id}",
                     lambda node=node: read(node.dir / file, sql) == rows, 20)

    def cli(self, *arguments, code=0):
        done = self.cluster.cli(*arguments)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stdout + done.stderr


class TestAnyName(Files, harness.ClusterTest):
    env = {"FLOTILLA_SNAPSHOT_BYTES": "1M"}

    def shown(self, node, file):
        return wait_for(f"{file} in status", lambda: {
            f["name"]: f["state"] for f in node.http("/status")[1]["files"]
            if f["state"] != "new"}.get(file))

    def test_each_is_written_from_all_nodes_and_comes_back_to_a_node_that_was_away(self):
        away = self.cluster.followers()[0]
        for i, name in enumerate(NAMES):
            self.make(self.cluster[i % 3 + 1], name, 0)
            self.everywhere(name, [0])
            for node in self.cluster:
                self.open(node, name).sql("INSERT INTO t VALUES (?)", node.id)
        away.kill()
        shutil.rmtree(away.dir / "tenants")
        for name in NAMES:
            with harness.Client(self.cluster.leader().dir / name, timeout=20) as c:
                c.sql("CREATE TABLE large AS SELECT randomblob(1200000)")
                c.sql("INSERT INTO t VALUES (4)")
        away.start()
        for name in NAMES:
            self.everywhere(name, [0, 1, 2, 3, 4])
            self.assertEqual([(d["name"], d["file"]) for d in listed(away, name=name)], [(name, name)])
            self.assertIn("4", self.cli("sql", "--", name, "SELECT max(x) FROM t"))
        self.cli("verify", "--pages")
        self.assertLessEqual(set(NAMES), {n for n, in self.open(away, NAMES[0]).sql(
            "SELECT name FROM flotilla_databases")})

    def test_one_in_a_folder_takes_large_transactions_and_writes_without_its_daemon(self):
        node, file = self.cluster.followers()[0], "deep/er/" + "y" * 120
        self.make(node, file, 1)
        c = self.open(node, file, timeout=20)
        c.sql("CREATE TABLE large AS SELECT randomblob(6000000)")
        self.assertIn("event=parcel_spread db=deep/er/", node.log())
        node.kill()
        c.sql("INSERT INTO t VALUES (2)")
        node.start()
        self.everywhere(file, [1, 2])

    def test_a_file_and_the_one_with_db_at_its_end_are_two(self):
        node = self.cluster[1]
        for x, file in enumerate(("twin.v2", "twin.v2.db", "twin.v2.db.db")):
            self.make(node, file, x)
            self.everywhere(file, [x])
        self.assertEqual({d["name"]: d["file"] for d in listed(node, match="twin*")},
                         {"./twin.v2": "twin.v2", "twin.v2": "twin.v2.db", "twin.v2.db": "twin.v2.db.db"})
        self.assertIn("add --yes to confirm", self.cli("drop", "./twin.v2", code=1))
        self.everywhere("twin.v2", [0])
        self.cli("drop", "./twin.v2", "--yes")
        self.everywhere("twin.v2", None)
        self.everywhere("twin.v2.db", [1])

    def test_what_plain_sqlite_made_is_adopted_and_other_files_are_undisturbed(self):
        node = self.cluster[2]
        others = {"notes.txt": b"text", "mine/blocks": b"x" * 4096, "mine/a-wal": b"1", "mine/b-pos": b"2",
                  "mine/c-key": b"3", "mine/empty.sqlite3": b"", "mine/c": b"4"}
        (node.dir / "mine").mkdir()
        for file, content in others.items():
            (node.dir / file).write_bytes(content)
        before = {f: (node.dir / f).stat() for f in others}
        for pipe in "mine/pipe-pos", "pipe.db-pos":  # opening one may wait for ever
            os.mkfifo(node.dir / pipe)
        make_plain(node.dir / "mine/made by Django.sqlite3", 7)
        self.everywhere("mine/made by Django.sqlite3", [7])
        node.kill(signal.SIGTERM)
        node.start()
        make_plain(node.dir / "mine/z", 8)
        self.everywhere("mine/z", [8])
        for file, content in others.items():
            self.assertEqual((node.dir / file).stat().st_ctime_ns, before[file].st_ctime_ns, file)
            self.assertEqual((node.dir / file).read_bytes(), content)
            self.assertFalse((self.cluster[1].dir / file).exists(), file)
        self.assertFalse({f["name"] for f in node.http("/status")[1]["files"]} & set(others))
        self.assertEqual(node.http(route("notes.txt"), "PUT")[0], 409)

    def test_what_cannot_be_replicated_is_refused_with_the_reason_and_shown(self):
        node = self.cluster[3]
        for file, reason in (("z" * 201, "longer than 200"), ("orders-new", "beside a database"),
                             ("tab\there", "control characters")):
            with self.assertRaises(harness.SqlError) as caught:
                self.make(node, file, 1)
            self.assertEqual(caught.exception.primary, CANTOPEN)
            status, answer = node.http(route(f"./{file}"), "PUT")
            self.assertEqual(status, 400)
            self.assertIn(reason, answer["error"]["message"])
            make_plain(node.dir / file, 1)
            self.assertIn(reason, self.shown(node, file))
            self.assertFalse((self.cluster[1].dir / file).exists())

    def test_a_link_out_of_the_directory_is_shown_and_not_followed(self):
        node, outside = self.cluster[1], self.cluster.base / "outside"
        make_plain(outside / "there.sqlite", 1)
        (node.dir / "link.sqlite").symlink_to(outside / "there.sqlite")
        (node.dir / "linked").symlink_to(outside)
        self.assertIn("on this node only: a symbolic link", self.shown(node, "link.sqlite"))
        self.assertIn("on this node only: a symbolic link", self.shown(node, "linked"))
        self.assertEqual(node.http(route("linked/new.db"), "PUT")[0], 409)
        self.assertEqual(self.cluster[2].http(route("linked/new.db"), "PUT")[0], 201)
        wait_for("the node to say why not", lambda: "cannot make its folder" in node.log())
        self.assertEqual(os.listdir(outside), ["there.sqlite"])
        (node.dir / "linked").unlink()
        node.wait_ready()

    def test_a_file_and_a_folder_cannot_have_one_name(self):
        node = self.cluster[1]
        self.assertEqual(node.http(route("shop/a.db"), "PUT")[0], 201)
        self.assertEqual(node.http(route("shop/a.db"), "PUT")[0], 200)
        for name in "./shop", "shop/a.db/b.db", "shop/a.db-wal/b.db":
            self.assertEqual(node.http(route(name), "PUT")[0], 409, name)
        for name in "../up.db", "raft/x.db", "shop//b.db", "./flotilla.id":
            self.assertEqual(node.http(route(name), "PUT")[0], 400, name)
        self.assert_sql_fails([CANTOPEN], lambda: self.open(node, "no such folder/a.db"))

    def test_an_exact_name_may_end_like_a_route(self):
        for command in ["create"], ["drop", "--yes"]:
            done = self.cluster.cli(*command, "./nightly/backup")
            self.assertEqual(done.returncode, 0, done.stderr)

    def test_a_folder_on_another_node_gives_way_once_it_has_no_files(self):
        for node in self.cluster[2], self.cluster[3]:
            (node.dir / "left/over").mkdir(parents=True)
        notes = self.cluster[3].dir / "left/notes"
        notes.write_text("notes")
        self.make(self.cluster[1], "left", 1)
        wait_for("the node to say why not", lambda: any(
            "a folder has the database's name" in str(problem)
            for problem in self.cluster[3].http("/status")[1]["problems"]))
        self.assertEqual(sorted(os.listdir(notes.parent)), ["notes", "over"])
        notes.unlink()
        self.everywhere("left", [1])

    def test_files_with_the_names_of_its_side_files_are_not_destroyed(self):
        node, endings = self.cluster[2], ["-key", "-pos", "-fence", "-new"]
        for ending in endings:
            (node.dir / f"server{ending}").write_text(ending)
        self.make(self.cluster[1], "server", 1)
        self.everywhere("server", [1])
        (node.dir / "server").unlink()
        self.everywhere("server", [1])
        found = [*node.dir.glob("server-*.kept-*Z"), node.dir / "server-new"]
        self.assertCountEqual([file.read_text() for file in found], endings)
        for file in found:
            file.unlink()

    def test_create_import_backup_and_drop_by_pattern(self):
        node, folder = self.cluster[1], self.cluster.base / "all"
        names = ["c/one.db", "c/two words/main.sqlite", "c/" + "w" * 150]
        make_plain(self.cluster.base / "source", 5)
        self.assertIn("was created", self.cli("create", names[0]))
        self.assertIn("already exists", self.cli("create", names[0]))
        for name in names:
            self.cli("import", "source", name)
            self.everywhere(name, [5])
        self.make(node, "c.db", 6)

        made = json.loads(self.cli("backup", "--all", str(folder), "-o", "json"))
        self.assertEqual(len(made["databases"]), len(listed(node)))
        self.assertEqual([read(folder / n) for n in (*names, "c.db")], [[5], [5], [5], [6]])
        self.assertIn("not complete", self.cli("backup", "--all", str(folder), code=1))
        with urllib.request.urlopen(f"http://127.0.0.1:{node.http_port}/_backup?match=c/*") as answer, \
                tarfile.open(fileobj=io.BytesIO(answer.read())) as tar:
            self.assertEqual({m.name: tar.extractfile(m).read() for m in tar},
                             {n: (folder / n).read_bytes() for n in names})

        self.assertIn("3 databases", self.cli("drop", "c/*", code=1))
        self.assertEqual(len(listed(node, match="c/*")), 3)
        self.assertIn("2 of 2", self.cli("drop", "c/[ot]*", "--yes"))
        self.assertEqual(node.http("/_db", "DELETE")[0], 400)
        self.assertEqual(node.http("/_db?match=c/*", "DELETE")[1]["count"], 1)
        for name in names:
            self.everywhere(name, None)
        self.everywhere("c.db", [6])


if __name__ == "__main__":
    harness.main()
