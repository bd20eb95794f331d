#!/usr/bin/python3
"""What nodes say never reaches a terminal as more than text. Between the command and each node of
a cluster stands a server that puts escape sequences into every string of every answer."""
import contextlib
import http.server
import json
import os
import pty
import re
import subprocess
import threading
import urllib.error
import urllib.request

import harness

# A window's title, C1's way to begin a sequence, a right-to-left override, a new line.
EVIL = "\x1b]0;x\x07\x1b[31m\x9b2J\u202e\x7f\r\nforged"
OBEYED = re.compile("[\x00-\x09\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]")

# Where the command goes next, and what it compares: changed only in the second round.
TELLING = {"address", "http", "leader", "leader_http", "id", "node_id", "txid", "checksum", "health",
           "status", "raft_state", "role", "code", "started_at", "result", "phase", "name", "state"}
ADDRESSES = {"address", "http", "leader"}

# What healthy nodes have no reason to tell.
TROUBLE = {
    "large_transaction": {"sent_bytes": 1, "bytes": 2, "seconds_left": 3},
    "undecided": {"copies": [{"node": 1, "state": "copy", "checksum": "12", "modified_at": "2026-01-01",
                              "bytes": 5, "lacks": 0},
                             {"node": 2, "state": "unreadable"}]},
}


def poison(value, spare, key=""):
    if isinstance(value, dict):
        return {k: poison(v, spare, k) for k, v in value.items()}
    if isinstance(value, list):
        return [poison(v, spare, key) for v in value]
    return value + EVIL if isinstance(value, str) and key not in spare else value


def add_trouble(document):
    if isinstance(document, dict) and isinstance(document.get("databases"), list):
        document["files"] = [{"name": "x.db.kept", "state": "set aside"}]
        document["local_files"] = {"entries": [{"name": "uploads/", "files": 2}]}
        document["errors"] = ["an error"]
        document["programs"] = [{"name": "wiki", "state": "nowhere", "summary": "runs nowhere",
                                 "problem": True, "remedy": "start it"}]
        for database in document["databases"]:
            database.update(TROUBLE)
    return document


class Handler(http.server.BaseHTTPRequestHandler):
    def answer(self):
        self.rfile.read(int(self.headers.get("Content-Length") or 0))
        request = urllib.request.Request(self.server.node + self.path, method=self.command)
        try:
            with urllib.request.urlopen(request, timeout=20 * harness.SLOWNESS) as r:
                code, body = r.status, r.read()
        except urllib.error.HTTPError as e:
            with e:
                code, body = e.code, e.read()
        if self.server.refuses and self.command != "GET":
            code, body = 409, b'{"error": {"code": "x", "message": "refused"}}'
        try:
            document = add_trouble(json.loads(body))
            body = json.dumps(poison(document, self.server.spared)).encode()
        except ValueError:
            pass
        self.send_response(code)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST = do_DELETE = answer

    def log_message(self, *_):
        pass


class TestNodesThatForge(harness.ClusterTest):
    def forge(self, node):
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        server.daemon_threads = True
        server.node = f"http://127.0.0.1:{node.http_port}"
        server.spared, server.refuses = TELLING, False
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return server

    def check(self, *command):
        done = subprocess.run([str(harness.CLI), *command], cwd=self.cluster.base, check=False,
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, timeout=60 * harness.SLOWNESS,
                              env=harness.child_environment())
        shown = done.stdout.decode()
        self.assertIsNone(OBEYED.search(shown), f"{command}\n{shown!r}")
        return shown

    def commands(self):
        yield "status",
        yield "status", "-o", "json"
        yield "sync-status",
        yield "verify", "--timeout", "1"
        yield "verify", "--pages", "--timeout", "1"
        yield "watch", "--count", "2", "--interval", "0.1"
        yield "watch", "--count", "2", "--interval", "0.1", "-o", "json"
        yield "member", "list"
        yield "program", "list"
        yield "sql", self.database, "SELECT 'x'"
        yield "sql", self.database, "-o", "json", "SELECT 'x'"
        yield "resync", "--target", "2", "--timeout", "3"
        yield "resync", "--from", "1", self.database, "--timeout", "3"
        yield "backup", self.database, "copy.db"
        yield "drop", "nothing" + EVIL, "--yes"
        yield "transfer", "--timeout", "3"
        yield "drain", "--node", "2", "--timeout", "3"
        yield "drain", "--node", "2", "--off", "--timeout", "3"
        yield "member", "promote", "2", "--timeout", "3"
        yield "drop", self.database, "--yes"

    def forge_all(self):
        """Answers about a database that has something in it."""
        self.client(1).sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)
        return [self.forge(n) for n in self.cluster]

    def test_the_live_screen(self):
        """It has escape sequences of its own, and none of theirs."""
        servers = self.forge_all()
        nodes = ",".join(f"http://127.0.0.1:{s.server_port}" for s in servers)
        for s in servers:
            s.spared = ADDRESSES
        main, other = pty.openpty()
        self.addCleanup(os.close, main)
        watch = subprocess.Popen(
            [str(harness.CLI), "watch", "--count", "3", "--interval", str(0.5 * harness.SLOWNESS),
             "--nodes", nodes],
            stdin=other, stdout=other, stderr=other,
            env={**harness.child_environment(), "TERM": "xterm"})
        os.close(other)
        shown = b""
        with contextlib.suppress(OSError):  # as soon as nobody has the other end
            while piece := os.read(main, 65536):
                shown += piece
        self.assertEqual(watch.wait(10), 0, shown)
        self.assertIn(b"forged", shown)
        for part in b"\x1b]0;", b"\x07", "\x9b".encode(), "\u202e".encode(), b"\x7f":
            self.assertNotIn(part, shown)

    def test_every_command(self):
        servers = self.forge_all()
        nodes = ",".join(f"http://127.0.0.1:{s.server_port}" for s in servers)
        shown = ""
        for spared, refuses in (ADDRESSES, True), (TELLING, True), (TELLING, False):
            for s in servers:
                s.spared, s.refuses = spared, refuses
            for command in self.commands():
                shown += self.check(*command, "--nodes", nodes)
        self.assertIn("forged", shown)

    def test_arguments_and_files(self):
        directory = self.cluster.base / EVIL
        directory.mkdir()
        (directory / "x.db").write_text(EVIL)
        self.assertIn("forged", "".join([
            self.check(EVIL), self.check("status", EVIL), self.check("status", "--" + EVIL),
            self.check("status", "--dir", str(directory)), self.check("watch", "--interval", EVIL),
            self.check("cluster", "stop", "--dir", str(directory)),
            self.check("status", "--nodes", "[" + EVIL),
            self.check("verify", "--db", str(directory / "x.db")),
            self.check("verify", "--history", str(directory / "x.db")),
            self.check("import", str(directory / "x.db"), "x", "--dir", str(self.cluster.dir)),
            self.check("cert", "show", "--dir", str(directory))]))


if __name__ == "__main__":
    harness.main()
