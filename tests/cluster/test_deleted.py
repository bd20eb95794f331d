#!/usr/bin/python3
"""A database's files are deleted outside `flotilla run`. That is always reported. They come back,
and if no node has them, the database can be restored and holds up no other."""
import contextlib
import os
import pathlib
import shlex
import shutil
import signal

import harness
from harness import wait_for
from rot import at_once

CANTOPEN = 14


class DeletedTest(harness.ClusterTest):
    env = {"FLOTILLA_CLOSE_AFTER": "1s"}

    def setUp(self):
        super().setUp()
        self.folder, self.database = self.database, f"{self.database}/it's [1]"
        self.file = f"{self.database}.db"
        (self.cluster[1].dir / self.folder).mkdir()
        with self.cluster[1].client(self.database) as c:
            c.sql("CREATE TABLE t AS SELECT 'precious' v")
        for node in self.cluster:
            self.wait_back(node)

    def read(self, node):
        with node.client(self.database, timeout=30) as c:
            return c.one("SELECT v FROM t")

    def wait_back(self, node):
        wait_for("its content", lambda: self.read(node) == "precious", 20)

    def wait_closed(self, node):
        wait_for("it to be closed", lambda: not any(
            os.path.realpath(fd) == f"{node.dir / self.file}-pos"
            for fd in pathlib.Path(f"/proc/{node.pid()}/fd").iterdir()), 20)

    def delete(self, *nodes):
        with at_once(*(node.dir for node in nodes)):
            for node in nodes:
                shutil.rmtree(node.dir / self.folder)

    def advice(self, node, kind):
        """The arguments of the command in this event, which the log has, too."""
        text = wait_for(kind, lambda: [e["text"] for e in node.http("/events")[1]["events"]
                                       if (e["kind"], e["database"]) == (kind, self.file)][0])
        self.assertRegex(node.log(), f"event={kind} db=.{self.folder}/.*: flotilla ")
        return shlex.split(text.split(": flotilla ")[1])

    def assert_reported(self, node):
        self.assertEqual(self.advice(node, "files_removed"), ["drop", f"./{self.file}"])

    def delete_everywhere(self):
        wait_for("the history", lambda: self.cluster.cli(
            "restore", self.file, "--at", "2", "--as", self.folder + "-copy").returncode == 0)
        for node in self.cluster:
            self.wait_closed(node)
        self.delete(*self.cluster)

    def check_lost(self):
        self.delete_everywhere()
        for node in self.cluster:
            self.assert_reported(node)
            restore = self.advice(node, "database_lost")
            node.wait_ready()
            self.assert_sql_fails([CANTOPEN], lambda: self.read(node))
        self.assertIn("flotilla restore", self.cluster.cli("status").stdout)
        done = self.cluster.cli(*restore)
        self.assertEqual(done.returncode, 0, done.stderr)
        for node in self.cluster:
            self.wait_back(node)


class TestThree(DeletedTest):

    def test_open(self):
        self.client(2).sql("BEGIN IMMEDIATE")
        self.delete(self.cluster[2])
        self.assert_reported(self.cluster[2])
        self.clients.pop().close()
        self.wait_back(self.cluster[2])

    def test_closed_and_never_read_as_empty(self):
        node = self.cluster[2]
        self.wait_closed(node)
        self.delete(node)
        self.assertEqual(self.read(node), "precious")
        self.assert_reported(node)

    def test_while_the_node_is_down(self):
        node = self.cluster[2]
        node.kill(signal.SIGTERM)
        shutil.rmtree(node.dir / self.folder)
        self.client(1, "made-meanwhile").sql("CREATE TABLE t(v)")
        node.start()
        self.assert_reported(node)
        self.wait_back(node)
        self.assertNotIn("files_removed db=made-meanwhile", node.log())

    def test_everywhere(self):
        self.check_lost()

    def test_the_last_copy_is_on_a_node_that_is_down(self):
        wait_for("the history", lambda: self.cluster.cli(
            "restore", self.file, "--at", "2", "--as", "copy").returncode == 0)
        *others, last = self.cluster
        last.kill(signal.SIGTERM)
        for node in others:
            self.wait_closed(node)
        self.delete(*others)
        wait_for("it to be missed", lambda: "start the nodes" in others[0].http("/readyz?verbose")[1])
        done = self.cluster.cli("restore", self.file, "--at", "2", "--yes", "--timeout", "1")
        self.assertEqual(done.returncode, 1, done.stderr)
        self.assertIn("start the nodes", done.stderr)
        others[0].wait_ready()
        last.start()
        self.wait_back(others[0])


class TestOne(DeletedTest):
    nodes = 1

    def test_closed(self):
        self.check_lost()

    def test_a_file_that_was_put_in_its_place_is_kept(self):
        node = self.cluster[1]
        self.delete_everywhere()
        restore = self.advice(node, "database_lost")
        (node.dir / self.file).write_text("somebody's")
        done = self.cluster.cli(*restore)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.wait_back(node)
        (kept,) = (node.dir / self.folder).glob("*.kept-*Z")
        self.assertEqual(kept.read_text(), "somebody's")


class TestMadeAnew(DeletedTest):
    """A program without the extension deletes the database and makes it anew, and the daemon puts its own
    back. Each commit of that program fails, or is in the kept file."""
    env: dict = {}

    def make_anew(self, *statements, empties=False):
        node = self.cluster[1]
        path = node.dir / self.file
        with at_once(node.dir):
            if empties:
                os.truncate(path, 0)
            else:
                for ending in "", "-wal", "-shm":
                    os.unlink(f"{path}{ending}")
            program = harness.Client(path, extension=False)
            self.clients.append(program)
            for sql in statements:
                program.sql(sql)
            inode = path.stat().st_ino
        wait_for("the repair", lambda: path.stat().st_ino != inode)
        self.wait_back(node)
        return program

    def kept_tables(self):
        names = []
        for file in (self.cluster[1].dir / self.folder).glob("*.db.kept-*Z"):
            with harness.Client(file, extension=False) as c:
                names += [name for name, in c.sql("SELECT name FROM sqlite_schema")]
        return names

    def assert_fails_or_is_kept(self, program, *statements, before=()):
        tables = [*before]
        with contextlib.suppress(harness.SqlError):
            for sql in statements:
                program.sql(sql)
            tables.append("late")
        program.close()
        self.assertEqual(self.kept_tables(), tables)
        self.wait_back(self.cluster[1])

    def test_it_has_only_opened_the_file(self):
        self.assert_fails_or_is_kept(self.make_anew(), "CREATE TABLE late(x)")
        self.assertEqual(list((self.cluster[1].dir / self.folder).glob("*.db.kept-*")), [])

    def test_it_has_read(self):
        program = self.make_anew("BEGIN", "SELECT * FROM sqlite_schema")
        self.assert_fails_or_is_kept(program, "CREATE TABLE late(x)", "COMMIT")

    def test_it_is_in_its_first_transaction(self):
        self.assert_fails_or_is_kept(self.make_anew("BEGIN", "CREATE TABLE late(x)"), "COMMIT")

    def test_it_is_in_a_later_transaction(self):
        program = self.make_anew("CREATE TABLE early(x)", "BEGIN", "CREATE TABLE late(x)")
        self.assert_fails_or_is_kept(program, "COMMIT", before=["early"])

    def test_its_journal_has_no_file(self):
        program = self.make_anew("PRAGMA journal_mode = MEMORY", "BEGIN", "CREATE TABLE late(x)")
        self.assert_fails_or_is_kept(program, "COMMIT")

    def test_it_has_emptied_the_file(self):
        self.assert_fails_or_is_kept(self.make_anew(empties=True), "CREATE TABLE late(x)")

    def test_it_has_emptied_the_file_and_begun(self):
        self.assert_fails_or_is_kept(self.make_anew("BEGIN", "CREATE TABLE late(x)", empties=True), "COMMIT")


class TestStopping(DeletedTest):
    nodes = 1
    env: dict = {}

    def test_the_only_copy_is_saved_first(self):
        node = self.cluster[1]
        (node.dir / self.file).unlink()
        node.kill(signal.SIGTERM)
        self.assertEqual(self.plain(node).one("SELECT v FROM t"), "precious")


if __name__ == "__main__":
    harness.main()
