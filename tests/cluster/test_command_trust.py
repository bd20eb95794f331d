#!/usr/bin/python3
"""What the flotilla command trusts: it never goes back to plain text, writes through no planted
link, and uses no cluster that another user has put in its way.

Everything is aimed at nodes and listeners that the test started. Other users take root."""
import base64
import concurrent.futures
import ctypes
import http.server
import json
import os
import pathlib
import shutil
import socket
import sqlite3
import ssl
import subprocess
import threading
import unittest

import harness
from test_security import install
from test_users import DAEMON_ID, STRANGER_ID, mode, public_directory

OK, REFUSED, USAGE, UNREACHABLE = range(4)
# 127.0.0.1 in a spelling that the command takes for another machine's address.
ELSEWHERE = "2130706433"
TLS_FIRST_BYTE = b"\x16"
CLONE_NEWNET = 0x40000000

as_root = unittest.skipUnless(os.geteuid() == 0, "other users take root")


def with_namespaces(test):
    works = subprocess.run(["unshare", "-mn", "true"], capture_output=True).returncode == 0
    return unittest.skipUnless(works, "needs namespaces")(test)


class Listener(http.server.ThreadingHTTPServer):
    """Stands where a node is expected, and records what it gets. Without a certificate it hangs up
    on TLS, as a man in the middle or an overloaded node does. It answers all that it can read."""

    def __init__(self, host, port, certificate, answer):
        super().__init__((host, port), Handler)
        self.answer = answer  # of a path: (status, headers, body)
        self.handshakes = 0
        self.plain, self.encrypted = [], []
        self.address = f"{host}:{self.server_port}"
        self.tls = certificate and ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        if certificate:
            self.tls.load_cert_chain(certificate)

    def finish_request(self, request, client_address):
        if request.recv(1, socket.MSG_PEEK) != TLS_FIRST_BYTE:
            Handler(request, client_address, self)
            return
        self.handshakes += 1
        if self.tls:
            with self.tls.wrap_socket(request, server_side=True) as secure:
                Handler(secure, client_address, self)

    def handle_error(self, request, client_address):
        pass  # the command has refused the certificate


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        secure = isinstance(self.connection, ssl.SSLSocket)
        (self.server.encrypted if secure else self.server.plain).append(
            f"{self.requestline}\n{self.headers}{body.decode()}")
        status, headers, data = self.server.answer(self.path)
        self.send_response(status)
        for name, value in {**headers, "Content-Length": len(data)}.items():
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(data)

    do_POST = do_PUT = do_DELETE = do_HEAD = do_GET

    def log_message(self, *_):
        pass


def says(document):
    return lambda _: (200, {}, json.dumps(document).encode())


LEADER = {"node_id": 1, "is_leader": True, "term": 1, "results": [],
          "databases": [{"name": "app", "file": "app.db", "state": "good", "txid": "1"}]}


class TrustTest(harness.ClusterTest):
    nodes = 1

    def setUp(self):
        super().setUp()
        self.here = public_directory()
        self.authority = self.cluster.dir / "authority.pem"

    def cli(self, *arguments, code=OK, cwd=None, before=(), user=None, umask=0o022, **env):
        """Its stdout and stderr together. code None: any failure."""
        program = self.here / "flotilla" if user else harness.CLI
        done = subprocess.run([*before, program, *map(str, arguments)], text=True,
                              cwd=cwd or self.here, stdin=subprocess.DEVNULL, umask=umask,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              user=user, group=user, extra_groups=[] if user else None,
                              timeout=60 * harness.SLOWNESS,
                              env=harness.child_environment({k: str(v) for k, v in env.items()}))
        if code is None:
            self.assertGreater(done.returncode, OK, done.stdout)
        else:
            self.assertEqual(done.returncode, code, done.stdout)
        return done.stdout

    def listen(self, port=0, certificate=None, answer=says(LEADER), host="127.0.0.1"):
        listener = Listener(host, port, certificate, answer)
        threading.Thread(target=listener.serve_forever, args=(0.02,), daemon=True).start()
        self.addCleanup(listener.server_close)
        self.addCleanup(listener.shutdown)
        return listener

    def another_authority(self):
        """A directory with authority.pem and node1.pem of another cluster."""
        other = self.here / "other"
        other.mkdir(0o755)
        self.cli("cert", "node", "1=127.0.0.1", "--cluster", "other", cwd=other)
        return other

    def login(self):
        token = self.cli("token", "admin", "test", "--authority", self.authority).strip()
        return {"FLOTILLA_TOKEN": token, "FLOTILLA_CACERT": self.authority}

    def mounted(self, source, target):
        """For `before`: only the command sees that directory there."""
        return ["unshare", "-m", "sh", "-c", f'mount --bind {source} {target} && exec "$@"', "sh"]


class TestPlainText(TrustTest):
    COMMANDS = (["status"], ["sync-status"], ["sql", "app", "SELECT 'secret'"], ["verify"],
                ["backup", "app", "copy"], ["drop", "app", "--yes"], ["member", "list"],
                ["transfer"], ["resync", "--target", "2"], ["cert", "require"])

    def test_no_command_repeats_a_request_without_tls(self):
        middle, login = self.listen(), self.login()
        for command in self.COMMANDS:
            with self.subTest(command):
                told = self.cli(*command, "--nodes", middle.address, code=None, **login)
                self.assertIn("http://HOST:PORT", told)
        self.cli("watch", "--count", "2", "--nodes", middle.address, code=None, **login)
        self.assertEqual(middle.plain, [])
        self.assertGreater(middle.handshakes, len(self.COMMANDS))

    def test_however_the_authority_is_known(self):
        middle = self.listen()
        with_authority = self.another_authority()
        for cwd, env in ((self.here, {"FLOTILLA_CACERT": self.authority}), (with_authority, {}),
                         (self.cluster[1].dir, {}), (self.cluster.base, {})):
            for host in ("127.0.0.1", ELSEWHERE):
                with self.subTest(cwd=cwd, host=host):
                    self.cli("sql", "app", "SELECT 1", "--nodes", f"{host}:{middle.server_port}",
                             code=UNREACHABLE, cwd=cwd, **env)
        self.assertEqual((middle.plain, middle.handshakes), ([], 8))

    def test_a_listener_in_the_place_of_a_stopped_node_gets_nothing(self):
        node = self.cluster[1]
        node.kill()
        middle = self.listen(node.http_port)
        for where in ([], ["--dir", self.cluster.dir], ["--dir", node.dir],
                      ["--nodes", f"localhost:{node.http_port}"]):
            with self.subTest(where):
                self.cli("sql", "app", "SELECT 1", *where, code=UNREACHABLE, cwd=self.cluster.base)
        self.assertEqual((middle.plain, middle.handshakes), ([], 4 + 3))  # three check that the directory is no clone

    def test_a_token_without_an_authority_or_a_bad_authority_asks_nobody(self):
        middle = self.listen()
        (self.here / "empty").touch()
        for code, env in ((UNREACHABLE, {"FLOTILLA_TOKEN": "x"}),
                          (USAGE, {"FLOTILLA_CACERT": "missing"}), (USAGE, {"FLOTILLA_CACERT": "empty"})):
            told = self.cli("sql", "app", "SELECT 1", "--nodes", middle.address, code=code, **env)
            self.assertIn("FLOTILLA_CACERT", told)
        shutil.copyfile(self.authority, self.here / "authority.pem")
        (self.here / "authority.pem").chmod(0o644)
        self.assertIn("chmod 600", self.cli("status", "--nodes", middle.address, code=USAGE))
        self.assertEqual(middle.plain, [])

    @with_namespaces
    @unittest.skipUnless(shutil.which("ip"), "needs ip")
    def test_with_a_certificate_that_it_may_not_read_it_asks_only_this_machine(self):
        def in_a_network_of_its_own():
            self.assertEqual(ctypes.CDLL(None).unshare(CLONE_NEWNET), 0)  # of this thread alone
            for order in ("link set lo up", "address add 192.0.2.1/32 dev lo",
                          "route add local 192.0.2.2 dev lo src 192.0.2.1"):
                subprocess.run(["ip", *order.split()], check=True)
            own, remote = self.listen(host="192.0.2.1"), self.listen(host="192.0.2.2")
            self.cli("sql", "app", "SELECT 1", "--nodes", own.address, user=STRANGER_ID)
            self.assertIn("FLOTILLA_CACERT", self.cli("sql", "app", "SELECT 1", "--nodes",
                                                      remote.address, user=STRANGER_ID, code=UNREACHABLE))
            self.assertEqual(remote.plain, [])

        shutil.copy(self.cluster[1].dir / "flotilla.pem", self.here)
        with concurrent.futures.ThreadPoolExecutor() as thread:
            thread.submit(in_a_network_of_its_own).result()

    def test_a_hint_does_not_lead_into_plain_text(self):
        middle, certificate = self.listen(), self.cluster[1].dir / "flotilla.pem"
        for hint in (middle.address, f"http://{middle.address}"):
            follower = self.listen(certificate=certificate, answer=says({"leader": {"http": hint}}))
            self.cli("drop", "app", "--yes", "--nodes", f"https://{follower.address}", code=None,
                     cwd=self.cluster.base)
            self.assertTrue(follower.encrypted)
        self.assertEqual((middle.plain, middle.handshakes), ([], 1))

    def test_the_user_may_choose_plain_text_and_no_token_goes_there(self):
        """Also not from a client of the load that has just shown it to another node."""
        answer = says({**LEADER, "ready": True, "kv": {"database": "app"}})
        secure = self.listen(certificate=self.cluster[1].dir / "flotilla.pem", answer=answer)
        bare, login = self.listen(answer=answer), self.login()
        self.cli("sql", "app", "SELECT 1", "--nodes", f"http://{bare.address}", **login)
        self.cli("storm", "--http", "--nodes", f"{secure.address},http://{bare.address}", "--count",
                 "80", "--concurrency", "4", "--timeout", "1", code=None, **login)
        self.assertTrue([r for r in secure.encrypted if "/api/kv" in r and "Bearer" in r])
        self.assertTrue([r for r in bare.plain if "/api/kv" in r])
        self.assertEqual([r for r in bare.plain if "Authorization" in r], [])

    def test_a_cluster_whose_authority_was_taken_away_is_still_asked(self):
        self.authority.rename(self.here / "kept")
        self.addCleanup((self.here / "kept").rename, self.authority)
        self.cli("status", "--dir", self.cluster.dir, cwd=self.another_authority())


class TestMigration(TrustTest):
    nodes = 2
    by_hand = True

    def test_a_node_without_a_certificate_is_asked_only_by_its_url(self):
        install(self, self.cluster[1], self.here / "authority.pem")
        first, second = (f"127.0.0.1:{n.http_port}" for n in self.cluster)
        self.assertIn("http://HOST:PORT", self.cli("status", "--nodes", f"{first},{second}", code=REFUSED))
        self.assertIn("http://HOST:PORT", self.cli("cert", "require", "--nodes", f"{first},{second}",
                                                   code=REFUSED))
        for where in (["--nodes", f"{first},http://{second}"], ["--dir", self.cluster[1].dir]):
            self.cli("member", "list", *where)
            self.assertNotIn("cannot reach", self.cluster.cli("status", *map(str, where)).stdout)


class TestTokens(TrustTest):
    def test_a_token_of_one_cluster_is_not_made_for_the_nodes_of_another(self):
        other = self.another_authority()
        theirs = self.listen(certificate=other / "node1.pem")
        self.cli("sql", "app", "SELECT 1", "--nodes", f"https://{theirs.address}",
                 cwd=self.cluster.base, FLOTILLA_CACERT=other / "authority.pem")
        self.assertNotIn("Authorization", theirs.encrypted[0])
        self.cli("sql", "app", "SELECT 1", "--nodes", theirs.address, cwd=other,
                 FLOTILLA_CACERT=other / "authority.pem")
        self.assertIn(b":admin.", base64.b64decode(theirs.encrypted[1].split("Basic ")[1].split()[0]))

    @with_namespaces
    def test_the_systems_authorities_do_not_sign_for_the_cluster(self):
        other = self.another_authority()
        subprocess.run("mkdir certs && openssl x509 -in authority.pem -out certs/ca.pem && "
                       "openssl rehash certs", shell=True, cwd=other, check=True)
        theirs = self.listen(certificate=other / "node1.pem")
        told = self.cli("sql", "app", "SELECT 1", "--nodes", theirs.address, code=UNREACHABLE,
                        before=self.mounted(other / "certs", "/etc/ssl/certs"), **self.login())
        self.assertIn("certificate is not accepted", told)
        self.assertEqual(theirs.encrypted, [])

    def test_ps_shows_no_token(self):
        """Neither one in a URL, nor one that a node would inherit."""
        shown = []

        def answer(path):
            for process in pathlib.Path("/proc").glob("[0-9]*/cmdline"):
                try:
                    shown.extend(a for a in process.read_bytes().split(b"\0")
                                 if a.endswith(f"@{node.address}".encode()))
                except OSError:
                    pass  # it has ended
            return says(LEADER)(path)

        node = self.listen(answer=answer)
        self.cli("sql", "app", "SELECT 1", "--nodes", f"http://me:secret@{node.address}")
        self.assertIn("Basic bWU6c2VjcmV0", node.plain[0])
        self.assertEqual(set(shown), {f"http://xxxxxxxxx@{node.address}".encode()})
        self.cluster[1].kill()
        self.cli("cluster", "start", "--dir", self.cluster.dir, FLOTILLA_TOKEN="secret",
                 FLOTILLAD=harness.DAEMON)
        self.assertNotIn(b"secret", pathlib.Path(f"/proc/{self.cluster[1].pid()}/environ").read_bytes())


class TestFound(TrustTest):
    def plant_cluster(self):
        """./run, whose node is a listener."""
        other = self.another_authority().rename(self.here / "run")
        theirs = self.listen(certificate=other / "node1.pem")
        (other / "cluster.json").write_text(json.dumps({"nodes": 1, "base_port": theirs.server_port - 1}))
        (other / "cluster.json").chmod(0o644)
        (other / "node1").mkdir(0o755)
        shutil.copy(other / "node1.pem", other / "node1/flotilla.pem")
        sqlite3.connect(self.here / "file.db").execute("CREATE TABLE IF NOT EXISTS t(x)").connection.close()
        return other, theirs

    def give_away(self, directory, user=STRANGER_ID):
        for path in (directory, *directory.rglob("*")):
            os.chown(path, user, user)

    def assert_only_used_if_named(self, theirs, why):
        for command in (["status"], ["sql", "app", "SELECT 1"], ["cluster", "stop"],
                        ["cluster", "start", "--timeout", "1"], ["import", "file.db", "app"],
                        ["flood", "--count", "1"]):
            with self.subTest(command):
                told = self.cli(*command, code=USAGE, FLOTILLA_TOKEN="mine")
                self.assertIn(why, told)
                self.assertIn("--dir", told)
        self.assertEqual(theirs.plain + theirs.encrypted, [])
        self.cli("sql", "app", "SELECT 1", "--dir", "run", FLOTILLA_TOKEN="mine")
        self.assertIn("Bearer mine", theirs.encrypted.pop())

    @as_root
    def test_a_cluster_of_another_user(self):
        run, theirs = self.plant_cluster()
        self.give_away(run)
        self.assert_only_used_if_named(theirs, "another user")

    def test_a_cluster_that_others_can_change(self):
        run, theirs = self.plant_cluster()
        for path in (run, run / "cluster.json"):
            before = mode(path)
            path.chmod(before | 0o002)
            self.assert_only_used_if_named(theirs, "chmod go-w")
            path.chmod(before)

    @as_root
    def test_a_group_that_can_change_it_counts_unless_it_is_the_users_own(self):
        run, _ = self.plant_cluster()
        run.chmod(0o775)
        self.cli("sql", "app", "SELECT 1")
        os.chown(run, 0, STRANGER_ID)
        self.cli("sql", "app", "SELECT 1", code=USAGE)

    @as_root
    def test_an_authority_of_another_user(self):
        other = self.another_authority()
        theirs = self.listen(certificate=other / "node1.pem")
        self.give_away(other)
        ask = ["sql", "app", "SELECT 1", "--nodes", theirs.address]
        self.assertIn("FLOTILLA_CACERT", self.cli(*ask, cwd=other, code=USAGE, FLOTILLA_TOKEN="mine"))
        self.assertEqual(theirs.plain + theirs.encrypted, [])
        self.cli(*ask, cwd=other, FLOTILLA_TOKEN="mine", FLOTILLA_CACERT="authority.pem")
        for command in (["token", "read", "x"], ["token", "revoke", "y"], ["cert", "node", "2=a"],
                        ["cert", "rotate"]):
            self.assertIn("--authority", self.cli(*command, cwd=other, code=USAGE))
            self.cli(*command, "--authority", "authority.pem", cwd=other, code=UNREACHABLE if "revoke" in command else 0)

    @with_namespaces
    def test_a_nodes_directory_of_another_user_unless_it_is_the_packages(self):
        node = self.here / "lib/flotilla"
        node.mkdir(0o750, parents=True)
        for name in ("flotilla.id", "peers", "flotilla.pem", "tls-only"):
            shutil.copy(self.cluster[1].dir / name, node)
        self.give_away(node, DAEMON_ID)
        self.assertIn("--dir", self.cli("status", cwd=node, code=USAGE))
        self.cli("status", "--dir", node)
        packaged = self.mounted(node.parent, "/var/lib")
        self.cli("status", cwd=node, before=packaged)
        self.cli("status", "--nodes", f"127.0.0.1:{self.cluster[1].http_port}", before=packaged)


class TestFiles(TrustTest):
    def setUp(self):
        super().setUp()
        self.victim = self.here / "victim"
        self.victim.write_text("precious")

    def links(self, path):
        """A symbolic link to the victim at that path, then a hard one; the victim stays as it is."""
        for link in (os.symlink, os.link):
            path.unlink(missing_ok=True)
            link(self.victim, path)
            yield
            self.assertEqual(self.victim.read_bytes(), b"precious", f"{link.__name__} {path}")
            path.unlink(missing_ok=True)

    def make_file(self, journal_mode="delete"):
        db = sqlite3.connect(self.here / "file.db")
        db.executescript(f"PRAGMA journal_mode = {journal_mode}; CREATE TABLE t(x)")
        db.close()
        return self.here / "file.db"

    def node_that_tells(self, told, port=0):
        headers = {"X-Flotilla-Checksum": "1", **({"X-Flotilla-Mode": told} if told else {})}
        return self.listen(port, answer=lambda path: says(LEADER)(path) if path == "/status" else
                           (200, headers, (self.here / "file.db").read_bytes()))

    def test_backup_follows_no_link(self):
        self.make_file("wal")
        backup = ["backup", "app", "copy", "--force", "--nodes", self.node_that_tells(None).address]
        for name in ("copy", "copy.partial", "copy.partial-wal", "copy.partial-shm"):
            for _ in self.links(self.here / name):
                self.cli(*backup)
                self.assertEqual((self.here / "copy").read_bytes(), (self.here / "file.db").read_bytes())
        self.assertEqual(list(self.here.glob("copy?*")), [])

    def test_a_backup_is_not_written_into_a_file_that_somebody_holds_open(self):
        self.make_file()
        with open(self.here / "copy.partial", "w+b") as planted:
            self.cli("backup", "app", "copy", "--nodes", self.node_that_tells(None).address)
            self.assertEqual(planted.read(), b"")

    def test_a_backup_from_elsewhere_is_for_its_owner_alone(self):
        self.make_file()
        for told, expected in ((None, 0o600), ("0660", 0o600), ("7777", 0o600), ("0440", 0o400)):
            self.cli("backup", "app", "copy", "--force", "--nodes", self.node_that_tells(told).address,
                     umask=0)
            self.assertEqual(oct(mode(self.here / "copy")), oct(expected), told)

    def backups_of_a_replica_here(self):
        """The replica, and a function that makes a backup and returns its mode."""
        replica = self.here / "run/node1/app.db"
        replica.parent.mkdir(parents=True)
        replica.parent.parent.chmod(0o755)
        shutil.copy(self.make_file(), replica)

        def made(told="0660", file=0o660, directory=0o750, umask=0):
            replica.chmod(file)
            replica.parent.chmod(directory)
            (self.here / "run/cluster.json").write_text(json.dumps(
                {"nodes": 1, "base_port": self.node_that_tells(told).server_port - 1}))
            self.cli("backup", "app", "copy", "--force", "--dir", "run", umask=umask)
            return oct(mode(self.here / "copy"))
        return replica, made

    def test_a_backup_is_for_the_group_that_can_use_the_database_here(self):
        _, made = self.backups_of_a_replica_here()
        self.assertEqual([made(), made(umask=0o022), made(told="0666", file=0o666)],
                         ["0o660", "0o640", "0o660"])
        self.assertEqual({made(told=None), made(told="0600"), made(file=0o600), made(directory=0o700)},
                         {"0o600"})

    @as_root
    def test_a_backup_is_not_for_another_group_than_the_replicas(self):
        replica, made = self.backups_of_a_replica_here()
        self.assertEqual(made(), "0o660")
        os.chown(replica, 0, DAEMON_ID)
        self.assertEqual(made(), "0o600")

    def commands_that_read(self, file):
        return (["restore", file, self.database, "--yes", "--dir", self.cluster.dir],
                ["import", file, self.database, "--dir", self.cluster.dir], ["verify", "--db", file])

    def test_sqlite_follows_no_link_beside_a_file_that_is_read(self):
        for command in self.commands_that_read(self.make_file("wal")):
            for _ in self.links(self.here / "file.db-shm"):
                self.assertIn(" link, ", self.cli(*command, code=REFUSED))

    @as_root
    def test_a_wal_that_a_stranger_planted_is_not_read(self):
        self.here.chmod(0o1777)
        commands = self.commands_that_read(self.make_file())
        (self.here / "file.db-wal").touch()
        os.chown(self.here / "file.db-wal", STRANGER_ID, STRANGER_ID)
        for command in commands:
            self.assertIn("another user", self.cli(*command, code=REFUSED))

    def test_restore_follows_no_link_in_the_nodes_directory(self):
        other = self.make_file("wal").rename(self.here / "other.db")
        before, link = other.read_bytes(), self.cluster[1].db(self.database)
        link.symlink_to(other)
        self.addCleanup(link.unlink, missing_ok=True)
        self.assertIn(" link, ", self.cli(*self.commands_that_read(self.make_file())[0], code=REFUSED))
        self.assertEqual(other.read_bytes(), before)

    def test_a_history_follows_no_link(self):
        for _ in self.links(self.here / "history"):
            self.assertIn(" link, ", self.cli("flood", "--count", "1", "--history", "history", "--dir",
                                           self.cluster.dir, code=None))

    def test_cert_follows_no_link(self):
        for name in ("authority.pem.new", "node1.pem", "node1.pem.new"):
            for _ in self.links(self.here / name):
                (self.here / "authority.pem").unlink(missing_ok=True)
                self.cli("cert", "node", "1=a", umask=0)
                self.assertEqual(mode(self.here / "node1.pem"), 0o600)

    def start(self, *more, code=OK):
        try:
            return self.cli("cluster", "start", "--nodes", "1", "--base-port", harness.free_base_port(1),
                            *more, code=code, umask=0, FLOTILLAD=harness.DAEMON)
        finally:
            subprocess.run([harness.CLI, "cluster", "stop", "--dir", self.here / "run"],
                           capture_output=True, check=False)

    def test_cluster_start_follows_no_link(self):
        run = self.here / "run"
        for name, code in (("cluster.json.new", OK), ("node1/flotillad.pid.new", OK),
                           ("node1/flotillad.log", USAGE)):
            (run / "node1").mkdir(parents=True, exist_ok=True)
            for _ in self.links(run / name):
                self.start("--dir", run, code=code)
                shutil.rmtree(run)
                (run / "node1").mkdir(parents=True)

    def test_others_cannot_change_what_cluster_start_makes_whatever_the_umask(self):
        self.start()
        self.assertEqual([oct(mode(self.here / "run" / name))
                          for name in (".", "cluster.json", "node1/flotillad.log")],
                         ["0o755", "0o644", "0o640"])

    @as_root
    def test_cluster_start_gives_no_certificate_to_a_planted_directory(self):
        planted = self.here / "run/node1"
        planted.mkdir(parents=True)
        planted.parent.chmod(0o1777)
        os.chown(planted, STRANGER_ID, STRANGER_ID)
        self.assertIn("another user", self.start("--dir", "run", code=USAGE))
        self.assertEqual(list(planted.iterdir()), [])


if __name__ == "__main__":
    harness.main()
