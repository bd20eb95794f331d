#!/usr/bin/python3
"""Where tokens are required, users of a node's machine have their rights on its socket, and none on its port.
No database's name gets in a command's way."""
import http.server
import os
import shutil
import signal
import subprocess
import threading
import unittest

import harness
import owner_socket
from harness import wait_for
from test_users import public_directory

GROUP = 65534
MEMBER = {"user": 65534, "group": GROUP, "extra_groups": []}


def status_of(*arguments, **user):
    return subprocess.run(["curl", "-sk", "-o/dev/null", "-w%{http_code}", *arguments], capture_output=True, text=True,
                          timeout=30 * harness.SLOWNESS, **user).stdout


@unittest.skipUnless(os.geteuid() == 0, "other users take root")
class LocalTest(harness.ClusterTest):
    """One node, whose directory has GROUP, and a path that is too long for a socket's address."""

    @classmethod
    def setUpClass(cls):
        base = public_directory()
        cls.program = shutil.copy(harness.CLI, base)
        long = base / ("long" * 30)
        long.mkdir()
        os.chown(long, 0, GROUP)
        long.chmod(0o2755)
        cls.cluster = harness.Cluster(1, directory=long)
        cls.node = cls.cluster[1]
        assert cls.node.http("/_db/app", "PUT")[0] == 201

    def cli(self, *words, code=0, cwd="/", env=None, **user):
        done = subprocess.run([self.program, *words], cwd=cwd, env=harness.child_environment(env), text=True,
                              stdin=subprocess.DEVNULL, capture_output=True, timeout=60 * harness.SLOWNESS, **user)
        self.assertEqual(done.returncode, code, (words, done.stdout + done.stderr))
        return done.stdout + done.stderr

    def at_socket(self, path, *more, **user):
        return status_of("--unix-socket", owner_socket.FILE, f"localhost{path}", *more, cwd=self.node.dir, **user)


class TestSocket(LocalTest):
    def test_nobody_has_rights_on_the_port(self):
        for user in {}, MEMBER:
            for scheme in "http", "https":
                self.assertEqual(status_of(f"{scheme}://127.0.0.1:{self.node.http_port}/status", **user), "401")
            self.assertEqual(self.at_socket("/_db/app/backup", **user), "200")
        self.assertEqual(self.at_socket("/_raft/lame-duck?off", "-XPOST", **MEMBER), "403")

    def test_the_groups_commands_find_the_socket(self):
        for where in ("--dir", self.node.dir), ("--dir", self.cluster.dir), ("--nodes", f"localhost:{self.node.http_port}"):
            for command in ["status"], ["sql", "app", "CREATE TABLE IF NOT EXISTS t(x)"], ["verify", "--pages"], ["history", "app"], \
                           ["changes", "app"]:
                self.cli(*command, *where, **MEMBER)

    def test_another_address_does_not_lead_to_the_socket(self):
        """Such as a tunnel to a node that has the same directory on its machine."""
        directory = self.node.dir

        class Elsewhere(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                self.send_response(401)
                self.send_header("X-Flotilla-Directory", directory)
                self.end_headers()

        for address in ("127.0.0.1", 0), ("127.0.0.2", self.node.http_port):
            with http.server.HTTPServer(address, Elsewhere) as server:
                threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
                self.cli("status", "--nodes", f"{address[0]}:{server.server_port}", code=1, **MEMBER)
                server.shutdown()

    def test_the_socket_is_there_while_the_daemon_runs(self):
        file = self.node.dir / owner_socket.FILE
        file.unlink()
        wait_for("a new socket", lambda: self.at_socket("/status") == "200", 30)
        self.node.kill(signal.SIGTERM)
        self.assertFalse(file.exists())

    def test_verify_does_not_repeat_a_refused_request(self):
        token = self.cli("token", "monitor", "watcher", "--dir", self.cluster.dir).strip()
        said = self.cli("verify", "--pages", "--dir", self.cluster.dir, env={"FLOTILLA_TOKEN": token}, code=1)
        self.assertIn("does not let you read it", said)
        self.assertNotIn("no database", said)


class TestNames(LocalTest):
    def create(self, name):
        return self.node.http(f"/_db/{name}", "PUT")[0]

    def test_names_of_a_local_clusters_files_are_harmless(self):
        for folder in "", "run/", "tenant/", "tenant/run/":
            for name in "cluster.json", "node1/flotilla.pem", "node1/tls-only", *(["authority.pem"] if folder else []):
                self.assertEqual(self.create(folder + name), 201, folder + name)
        config = self.cluster.base / "flotillad.conf"
        config.write_text(f'dir = "{self.node.dir}";\n')
        for user in {}, MEMBER:
            self.cli("sql", "app", "SELECT 1", "--dir", self.node.dir, **user)
            self.cli("sql", "app", "SELECT 1", cwd=self.node.dir, **user)
            self.cli("sql", "app", "SELECT 1", cwd=self.node.dir / "tenant", env={"FLOTILLA_CONFIG": str(config)}, **user)
        self.cli("drop", "./cluster.json", "--yes", "--dir", self.node.dir)

    def test_no_new_database_takes_the_place_of_a_daemons_file(self):
        for name in "flotillad.conf", "flotillad.log", "flotillad.pid", "flotillad.pid.new", "flotillad.conf/x":
            self.assertEqual(self.create(name) // 100, 4, name)
        for name in "flotillad.log.db", "x/flotillad.log":
            self.assertEqual(self.create(name), 201, name)


if __name__ == "__main__":
    harness.main()
