#!/usr/bin/python3
"""A backup has every database, in a place where it stays a backup, or it does not report success."""
import http.client
import http.server
import io
import json
import os
import socket
import subprocess
import tarfile
import tempfile
import threading
from pathlib import Path

import harness
from test_backup import BackupTest, query


class Proxy(http.server.BaseHTTPRequestHandler):
    """Passes requests on to a node, unless server.before(path) returns a status to answer with."""

    def do_GET(self):
        status, headers, body = self.server.before(self.path), {}, b"<html></html>"
        if status is None:
            status, headers, body = self.server.ask(self.path)
        self.send_response(status)
        for name, value in {**headers, "Content-Length": len(body)}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class WholeTest(BackupTest):
    def setUp(self):
        super().setUp()
        self.node = self.cluster[1]
        self.folder = Path(tempfile.mkdtemp(dir=self.cluster.base))

    def make(self, name, value):
        with self.node.client(name, timeout=30.0) as c:
            c.sql(f"CREATE TABLE t AS SELECT {value} AS x")

    def copied(self, name):
        return query(self.folder / f"{name}.db", "SELECT x FROM t")[0][0]


class TestOneNode(WholeTest):
    nodes = 1

    def setUp(self):
        super().setUp()
        self.assertEqual(self.node.http("/_db?match=*", "DELETE")[0], 200)
        for name in "bcd":
            self.make(name, f"'{name}'")

    def rename(self, name, to):
        done = self.cluster.cli("run", "--", "mv", str(self.node.db(name)), str(self.node.db(to)))
        self.assertEqual(done.returncode, 0, done.stderr)

    def all_through_proxy(self, before, *options, code):
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Proxy)
        server.before, server.ask = before, lambda path: self.get(self.node, path)
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        done = self.cluster.cli("backup", "--all", str(self.folder), "--nodes",
                                f"http://127.0.0.1:{server.server_port}", *options, limit=120)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done

    def test_a_proxys_error_is_neither_an_empty_list_nor_a_drop(self):
        self.all_through_proxy(lambda path: 502, code=1)
        self.all_through_proxy(lambda path: None if path == "/status" else 404, code=1)
        self.assertIn("HTTP 404", self.all_through_proxy(lambda path: 404 if "/c/" in path else None, code=1).stderr)

    def test_a_database_that_is_renamed_meanwhile_is_copied_under_its_new_name(self):
        done = self.all_through_proxy(lambda path: self.rename("d", "a") if "/c/" in path else None, code=0)
        self.assertIn("d was dropped or renamed", done.stderr)
        self.assertEqual([self.copied(name) for name in "abc"], ["d", "b", "c"])

    def test_so_is_one_that_replaces_a_database_that_was_copied_already(self):
        done = self.all_through_proxy(lambda path: self.rename("d", "b") if "/c/" in path else None,
                                      "-o", "json", code=0)
        self.assertEqual([d["database"] for d in json.loads(done.stdout)["databases"]], ["b", "c"])
        self.assertEqual(self.copied("b"), "d")

    def test_so_is_one_whose_name_is_taken_again(self):
        def rotate(path):
            if "/c/" in path and not rotated:
                rotated.append(self.rename("d", "b"))
                self.make("d", "'new'")
        rotated = []
        self.all_through_proxy(rotate, code=0)
        self.assertEqual([self.copied(name) for name in "bcd"], ["d", "c", "new"])

    def test_so_is_one_that_is_renamed_twice(self):
        def rename(path):
            if renames and f"/{renames[0][0]}/" in path:
                self.rename(*renames.pop(0)[1:])
        renames = ["cdb", "bbz"]
        self.all_through_proxy(rename, code=0)
        self.assertEqual(self.copied("z"), "d")

    def test_the_copy_of_a_database_without_content_can_be_imported(self):
        self.assertEqual(self.cluster.cli("create", "blank").returncode, 0)
        self.all_through_proxy(lambda path: None, code=0)
        done = self.cluster.cli("import", str(self.folder / "blank.db"), "again")
        self.assertEqual(done.returncode, 0, done.stderr)

    def test_no_copy_replaces_another_of_the_same_run(self):
        """The link gives one folder two names, as a disk that ignores case does."""
        for name in "Ä/x", "ä/x":
            self.assertEqual(self.cluster.cli("create", name).returncode, 0)
        self.cli("backup", "--all", self.folder / "apart")
        (self.folder / "Ä").mkdir()
        (self.folder / "ä").symlink_to("Ä")
        self.assertIn("ä/x is the same file as", self.cli("backup", "--all", self.folder, "--force", code=1))

    def test_force_replaces_only_plain_files(self):
        fifo, link, output = (self.folder / name for name in ("fifo", "link", "output"))
        os.mkfifo(fifo)
        link.symlink_to(fifo)
        for path in fifo, link:
            self.assertIn("not a plain file", self.cli("backup", "b", path, "--force", code=1))
        link.unlink()
        link.symlink_to(output)
        self.assertIn("not a plain file", self.redirected(output, link, "--force"))
        self.assertTrue(fifo.is_fifo() and link.is_symlink())

    def redirected(self, output, *words):
        """What a backup says that fails, with its standard output in a file."""
        with open(output, "wb") as f:
            done = subprocess.run([harness.CLI, "backup", "b", *words, "--dir", self.cluster.dir], stdout=f, text=True,
                                  stderr=subprocess.PIPE, env=harness.child_environment(), timeout=120)
        self.assertEqual((done.returncode, output.stat().st_size), (1, 0), done.stderr)
        return done.stderr

    def test_a_place_in_a_nodes_directory_is_refused(self):
        inside = self.node.dir / "inside"
        inside.mkdir()
        (self.folder / "link").symlink_to(inside)
        for place in self.node.dir, inside, self.folder / "link":
            for words in ["b", place / "copy.db"], ["--all", place], ["--all", place / "new"]:
                self.assertIn("is a node's directory", self.cli("backup", *words, code=1))
        self.assertEqual(list(inside.iterdir()), [])
        self.assertIn("is a node's directory", self.redirected(inside / "output", "-"))
        self.assertEqual(self.node.http(f"/_db/{self.node.dir.name}%2Fe", "PUT")[0], 201)
        self.assertIn("is a node's directory", self.cli("backup", "--all", self.node.dir.parent, code=1))

    def test_the_archive_is_not_sent_in_http_1_0(self):
        with self.node.connect() as s:
            s.sendall(b"GET /_backup HTTP/1.0\r\n\r\n")
            self.assertRegex(s.makefile("rb").read(), rb"(?s)^HTTP/1.. 505 .*proxy_http_version 1.1")

    def archive_during(self, change):
        """The change comes while the node is sending the first database, which no socket has room for."""
        c = http.client.HTTPConnection("127.0.0.1", self.node.http_port, timeout=60)
        self.addCleanup(c.close)
        c.connect()
        c.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 17)
        c.request("GET", "/_backup")
        answer = c.getresponse()
        first = answer.read(512)
        change()
        with tarfile.open(fileobj=io.BytesIO(first + answer.read())) as tar:
            return tar.getnames()

    def test_the_archive_is_cut_if_a_database_vanishes_before_its_turn(self):
        with self.node.client("b", timeout=30.0) as c:
            c.sql("INSERT INTO t VALUES (zeroblob(16000000))", limit=60)
        self.assertEqual(self.archive_during(lambda: self.make("e", 1)), ["b.db", "c.db", "d.db", "e.db"])
        with self.assertRaises((http.client.IncompleteRead, ConnectionError)):
            self.archive_during(lambda: (self.rename("d", "a"), self.make("f", 1)))


class TestSurvivor(WholeTest):
    def test_without_a_majority_no_list_passes_for_whole(self):
        self.make("app", 7)
        self.cluster.wait_converged("app")
        self.cluster[2].kill()
        self.cluster[3].kill()
        archive = http.client.HTTPConnection("127.0.0.1", self.node.http_port, timeout=60)
        self.addCleanup(archive.close)
        archive.request("GET", "/_backup?match=unheard-of")
        self.assertIn("may lack databases", self.cli("backup", "--all", self.folder, "--local", code=4))
        self.assertEqual(self.copied("app"), 7)
        self.assertEqual(archive.getresponse().status, 503)
        dump = self.cluster.cli("sql", "app", ".dump", "--timeout", "1")
        self.assertTrue(dump.returncode != 0 and "COMMIT" not in dump.stdout, dump)

        self.node.kill()
        self.node.start(wait=False)
        harness.wait_for("its status", lambda: self.node.http("/status")[0] == 200, 60)
        self.assertEqual([self.node.http(path, limit=15)[0] for path in ("/_db", "/_db?level=local")], [503, 200])
        self.assertIn("nothing was copied", self.cli("backup", "--all", self.folder / "later", code=1))


if __name__ == "__main__":
    harness.main()
