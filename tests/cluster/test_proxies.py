#!/usr/bin/python3
"""nginx and HAProxy with the settings of doc/guides/clients.md, in front of nodes that restart."""
import collections
import concurrent.futures
import contextlib
import http.client
import http.server
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import ssl
import subprocess
import threading
import time
import unittest
import uuid

import harness
import suite
from harness import SLOWNESS, figure, wait_for
from ports import free_base_port

MANUAL = (harness.SOURCE / "doc/guides/clients.md").read_text()
PROGRAMS = {name: shutil.which(name, path=os.environ["PATH"] + ":/usr/sbin") for name in ("nginx", "haproxy")}
RESTARTS = 9
WRITERS = 2
BODY_MAX = 4 << 20
NGINX_MAIN = """daemon off; master_process off; pid pid; error_log stderr; events {}
http { access_log off; client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t;
uwsgi_temp_path t; scgi_temp_path t; %s }"""


# ---- Fixture ------------------------------------------------------------------


def printed(program):
    settings, = re.findall(rf"^```{program}\n(.*?)^```$", MANUAL, re.M | re.S)
    return settings


def nginx_defaults():
    """The manual's settings without those that are about failures."""
    return re.sub(r" max_fails=0|(keepalive|proxy_next_upstream|proxy_\w+_timeout)[^;]*;", "", printed("nginx"))


class Failed(Exception):
    """With Flotilla's code, or the proxy's status."""


class Mute(http.server.BaseHTTPRequestHandler):
    """A node that dies before it answers a request with "die" in it."""
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if b"die" in body:
            self.server.taken.append(body)
            self.close_connection = True
        else:
            self.wfile.write(b'HTTP/1.1 200 OK\r\nContent-Length: 14\r\n\r\n{"results":[]}')

    do_GET = do_POST


@unittest.skipUnless(all(PROGRAMS.values()), "needs nginx and haproxy: build-aux/install-packages --all-tests")
@suite.extra
class TestProxies(harness.ClusterTest):
    env = harness.PATIENT

    def setUp(self):
        super().setUp()
        self.token = self.cluster.cli("token", "write", "test", "--with-history").stdout.strip()
        self.authority, self.certificate = self.cluster.dir / "authority.pem", self.cluster[1].dir / "flotilla.pem"
        self.tls = ssl.create_default_context(cafile=self.authority)
        with self.cluster[1].client(self.database) as c:
            c.sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)

    def start(self, program, settings=None, node_ports=None):
        """Returns its port. Only addresses and file names differ from the manual."""
        folder, port = pathlib.Path(harness.make_directory()), free_base_port(1)
        ports = node_ports or [node.http_port for node in self.cluster]
        text = re.sub(r"db(\d)\.example\.org:7401", lambda m: f"127.0.0.1:{ports[int(m[1]) - 1]}",
                      settings or printed(program))
        text = re.sub(r":?443 ssl", f"127.0.0.1:{port} ssl", text)
        text = text.replace("db.example.org", "localhost")
        text = text.replace("/etc/ssl/flotilla-ca.pem", str(self.authority))
        text = text.replace("/etc/ssl/private/site.pem", str(self.certificate))
        (folder / "conf").write_text(NGINX_MAIN % text if program == "nginx" else text)
        flags = ["-p", folder, "-c"] if program == "nginx" else ["-n", "100", "-f"]
        with open(folder / "log", "wb") as log:
            process = subprocess.Popen([PROGRAMS[program], *flags, folder / "conf"],
                                       stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        harness.started_processes.append(process)
        self.addCleanup(harness.end_process, process)
        def listens():
            assert process.poll() is None, (folder / "log").read_text()
            with socket.create_connection(("127.0.0.1", port)):
                return True
        wait_for(f"{program} to listen", listens, 30)
        return port

    def start_mute(self, taken):
        def serve(s, *more):  # with TLS and without, as a node does
            with tls.wrap_socket(s, server_side=True) if s.recv(1, socket.MSG_PEEK) == b"\x16" else s as connection:
                Mute(connection, *more)

        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), serve)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.certificate)
        server.taken = taken
        server.handle_error = lambda *_: None  # health checks end with a reset
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return server.server_port

    def run_stream(self, port, *statements, size=0):
        """One request for each statement, padded to that size."""
        c = http.client.HTTPSConnection("127.0.0.1", port, timeout=90 * SLOWNESS, context=self.tls)
        headers = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        baton = None
        with contextlib.closing(c):
            for sql in statements:
                requests = [{"type": "execute", "stmt": {"sql": sql}}]
                requests += [{"type": "close"}] * (sql == statements[-1])
                c.request("POST", f"/_libsql/{self.database}/linearizable/v2/pipeline",
                          json.dumps({"baton": baton, "requests": requests}).ljust(size), headers)
                reply = c.getresponse()
                answer = harness.parse(reply.read())
                if reply.status != 200:
                    raise Failed(answer["code"] if isinstance(answer, dict) else str(reply.status))
                for result in answer["results"]:
                    if "error" in result:
                        raise Failed(result["error"]["code"])
                baton = answer.get("baton")

    def write(self, port, outcomes, stop):
        while not stop.wait(0.01):
            key = uuid.uuid4().hex
            try:
                self.run_stream(port, "BEGIN IMMEDIATE", f"INSERT INTO t VALUES ('{key}')", "COMMIT")
                outcomes[key] = "ok"
            except Failed as e:
                outcomes[key] = str(e)
            except ConnectionError:  # HAProxy hangs up instead, if it had used the node's connection before
                outcomes[key] = "502"

    def write_during_restarts(self, port):
        """Returns the outcome of each key."""
        outcomes, stop = {}, threading.Event()
        with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
            writers = [pool.submit(self.write, port, outcomes, stop) for _ in range(WRITERS)]
            try:
                for i in range(RESTARTS):
                    node = self.cluster[i % 3 + 1]
                    node.kill(signal.SIGTERM)
                    node.start()
                    goal = len(outcomes) + 10
                    time.sleep(1)  # the pause that the manual asks for
                    wait_for("more transactions", lambda: len(outcomes) >= goal, 60)
            finally:
                stop.set()
        for writer in writers:
            writer.result()
        return outcomes

    def measure(self, what, port):
        """Checks the rows against the answers, and counts the outcomes."""
        outcomes = self.write_during_restarts(port)
        self.cluster.wait_converged(self.database)
        rows = collections.Counter(x for x, in self.plain(1).sql("SELECT x FROM t"))
        possible = {"ok": [1], "502": [0, 1], "504": [0, 1], "COMMIT_UNKNOWN": [0, 1]}
        for key, outcome in outcomes.items():
            self.assertIn(rows[key], possible.get(outcome, [0]), outcome)
        counts = collections.Counter(outcomes.values())
        figure(f"{what}, transactions over {RESTARTS} restarts: {dict(counts)}")
        return counts

    def assert_restarts_pass(self, program):
        """The proxy itself fails at most the requests that were on their way as a node closed its port."""
        counts = self.measure(program, self.start(program))
        self.assertLessEqual(sum(n for code, n in counts.items() if code.isdigit()), RESTARTS * WRITERS)
        self.assertGreater(counts["ok"], counts.total() / 2)

    # ---- Tests ----------------------------------------------------------------

    def test_restarts_behind_nginx(self):
        self.assert_restarts_pass("nginx")

    def test_restarts_behind_haproxy(self):
        self.assert_restarts_pass("haproxy")

    def test_nginx_defaults_lose_no_commit_either(self):
        self.measure("nginx's defaults", self.start("nginx", nginx_defaults()))

    def test_the_largest_body_passes_and_the_node_refuses_a_larger_one(self):
        for port in map(self.start, PROGRAMS):
            self.run_stream(port, "SELECT 1", size=BODY_MAX)
            with self.assertRaisesRegex(Failed, "TOO_LARGE"):
                self.run_stream(port, "SELECT 1", size=BODY_MAX + 1)

    def test_a_stream_comes_at_once_and_its_cut_is_visible(self):
        node = self.cluster[1]
        for program in PROGRAMS:
            port = self.start(program, node_ports=[node.http_port] * 3)
            with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", port, timeout=90 * SLOWNESS,
                                                                context=self.tls)) as c:
                def stream(query):
                    c.request("GET", f"/_db/{self.database}/changes?{query}",
                              headers={"Authorization": f"Bearer {self.token}"})
                    return c.getresponse()
                self.assertIn(b"CREATE TABLE", stream("snapshot&to=now").read())
                endless = stream("snapshot")
                self.assertIn(b"CREATE TABLE", endless.readline())
                node.kill()
                self.assertRaises((http.client.IncompleteRead, ConnectionError), endless.read)
            node.start()

    def test_the_command_notices_a_cut_that_nginx_hides(self):
        node = self.cluster[1]
        port = self.start("nginx", nginx_defaults().replace("http_version 1.1", "http_version 1.0"), [node.http_port] * 3)
        env = harness.child_environment({"FLOTILLA_TOKEN": self.token, "FLOTILLA_CACERT": str(self.authority)})
        with subprocess.Popen([harness.CLI, "changes", self.database, "--from=1", "--to=100", "--follow", "--table=t",
                               "--timeout=3", f"--nodes=127.0.0.1:{port}"], stdout=subprocess.PIPE, env=env) as process:
            self.assertIn(b"UTC", process.stdout.readline())
            node.kill()
            self.assertEqual(process.wait(60 * SLOWNESS), 3)

    def test_a_proxy_on_a_node_lends_no_rights(self):
        self.token = None
        for port in map(self.start, PROGRAMS):
            with self.assertRaisesRegex(Failed, "TOKEN_NEEDED"):
                self.run_stream(port, "SELECT 1")

    def test_a_write_without_an_answer_is_not_repeated(self):
        """On a new connection to the node, and on one that was used before."""
        for program in PROGRAMS:
            taken = []
            port = self.start(program, node_ports=[self.start_mute(taken) for _ in range(3)])
            for earlier in (0, 6):
                with self.assertRaises((Failed, ConnectionError)):
                    self.run_stream(port, *["live"] * earlier, "die")
            self.assertEqual(len(taken), 2, program)


if __name__ == "__main__":
    harness.main()
