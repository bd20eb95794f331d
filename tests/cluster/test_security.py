#!/usr/bin/python3
"""Who gets in, and who does not: certificates between nodes, tokens and pages of other sites on
the HTTP port; the users of a node's machine; and a cluster that moves to all that while it is used.

Everything is aimed at nodes that the test started, on this machine."""
import base64
import ctypes
import http.client
import json
import os
import pathlib
import re
import shutil
import socket
import ssl
import struct
import subprocess
import threading
import time
import unittest
import urllib.error
import urllib.request

import harness
import suite
from harness import wait_for
from rollout import Rollout
from test_guest import GUEST, IDENTITY, NOLEADER, OK, Guest
from test_users import SUFFIXES, mode, public_directory

# With this, a request goes to the node's port: see owner_socket.py.
STRANGER = {"X-Forwarded-For": "192.0.2.1"}
ROLES = ["none", "monitor", "read", "write", "admin"]


def ask(node, path, method="GET", headers=None, tls=None, token=None):
    """(status, text) as a client without rights of its own gets it."""
    url = f"{'https' if tls else 'http'}://127.0.0.1:{node.http_port}{path}"
    headers = {**STRANGER, **(headers or {})}
    if token:
        headers["Authorization"] = f"Bearer {token}"
    request = urllib.request.Request(url, method=method, headers=headers)
    try:
        with urllib.request.urlopen(request, timeout=10 * harness.SLOWNESS, context=tls) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as e:
        with e:
            return e.code, e.read().decode()


def code_of(answer):
    return json.loads(answer[1])["error"]["code"]


def routes():
    """(method, path, role) of every route, as the table in the source has them."""
    source = (harness.SOURCE / "daemon/http/http_routes.c").read_text()
    found = re.findall(r'^ {4}\{"(/[^"]+)", (SHOW|"[^"]+"), ROLE_(\w+),', source, re.M)
    for path, methods, role in found:
        for method in ["GET", "HEAD"] if methods == "SHOW" else methods.strip('"').split(", "):
            yield method, path, role.lower()


class SecureTest(harness.ClusterTest):
    def token(self, role, *more):
        done = self.cluster.cli("token", role, "test", *more)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout.strip()

    def trusting(self, node=None):
        """A TLS context that asks for a certificate of this cluster."""
        context = ssl.create_default_context(cafile=str(self.cluster.dir / "authority.pem"))
        return context

    def wait_log(self, node, *words):
        """A peer that has just had a line gets its next one with an attempt 10 s later."""
        wait_for(f"{words} in the log of node {node.id}",
                 lambda: any(all(w in line for w in words) for line in node.log().splitlines()), 30)


class TestHttp(SecureTest):
    def test_every_route_asks_for_its_role(self):
        """With each role: refused exactly where the table asks for more. The paths lead to
        nothing that would be changed."""
        tokens = {role: role != "none" and self.token(role) for role in ROLES}
        seen = set()
        for method, path, needed in routes():
            path = path.replace("*", "nosuch") + ("nosuch" if path.endswith("/") else "")
            path += "?off" if path.endswith("lame-duck") else ""
            for role in ROLES:
                status, _ = ask(self.cluster[1], path, method, token=tokens[role])
                # No role can stand in for an invitation, or for the owner of a node.
                needs_more = path in ("/_raft/invitation", "/_raft/rotation", "/_raft/token") or \
                    (method, path) == ("POST", "/_raft/config")
                allowed = ROLES.index(role) >= ROLES.index(needed) and not needs_more
                with self.subTest(method=method, path=path, needed=needed, role=role):
                    self.assertEqual(status not in (401, 403), allowed, status)
            seen.add(needed)
        self.assertEqual(seen, set(ROLES))

    def test_a_token_is_a_password_too(self):
        token = self.token("monitor")
        for user in ("", "anybody"):
            basic = base64.b64encode(f"{user}:{token}".encode()).decode()
            status, _ = ask(self.cluster[1], "/metrics", headers={"Authorization": f"Basic {basic}"})
            self.assertEqual(status, 200)

    def test_bad_tokens(self):
        token = self.token("admin")
        for bad in ("x", token[:-1], token + "x", token.replace("admin", "write")):
            answer = ask(self.cluster[1], "/status", headers={"Authorization": f"Bearer {bad}"})
            self.assertEqual((answer[0], code_of(answer)), (401, "token_unknown"))
        # libmicrohttpd 1.0 drops the space at the end of a header, so that this is no token at all.
        answer = ask(self.cluster[1], "/status", headers={"Authorization": "Bearer "})
        self.assertIn((answer[0], code_of(answer)), [(401, "token_unknown"), (401, "token_needed")])
        answer = ask(self.cluster[1], "/status")
        self.assertEqual((answer[0], code_of(answer)), (401, "token_needed"))

    def test_https_on_the_same_port(self):
        token = self.token("monitor")
        for node in self.cluster:
            status, text = ask(node, "/status", tls=self.trusting(), token=token)
            self.assertEqual(status, 200)
            self.assertEqual(json.loads(text)["node_id"], node.id)

    def test_other_users_of_this_machine_need_a_token(self):
        """On the socket, root and the daemon's user do not."""
        curl = ["curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", *self.cluster[1].curl("/status")]
        self.assertEqual(subprocess.run(curl, capture_output=True, text=True).stdout, "200")
        if os.geteuid() != 0:
            self.skipTest("only root can be another user")
        other = subprocess.run(curl, capture_output=True, text=True, user="nobody", group="nogroup",
                               extra_groups=[])
        self.assertIn(other.stdout, ("000", "401"))  # the directory may keep that user out already

    def test_nobody_is_connected_to_for_a_stranger(self):
        """An order that names an address is judged before anybody looks there."""
        with socket.socket() as s:
            s.bind(("127.0.0.1", 0))
            s.listen()
            s.settimeout(1)
            order = f"/_raft/members/add?id=9&address=127.0.0.1:{s.getsockname()[1]}"
            for token in (None, self.token("write")):
                answer = ask(self.cluster.leader(), order, "POST", token=token)
                self.assertIn(answer[0], (401, 403))
            self.assertRaises(TimeoutError, s.accept)

    def test_pages_of_other_sites(self):
        """Neither by name (DNS rebinding) nor with an Origin do they get anything."""
        node = self.cluster[1]
        mine = {"X-Forwarded-For": ""}  # a browser of the operator, on this machine
        for headers in ({"Origin": "http://evil.example"}, {"Origin": "null"},
                        {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "no-cors"}):
            for method, path in (("GET", "/_db/app/backup"), ("POST", "/_raft/transfer")):
                answer = ask(node, path, method, {**mine, **headers})
                self.assertEqual((answer[0], code_of(answer)), (403, "cross_origin"))
        name = f"evil.example:{node.http_port}"
        answer = ask(node, "/status", headers={**mine, "Host": name, "Origin": f"http://{name}"})
        self.assertEqual((answer[0], code_of(answer)), (403, "unknown_host"))
        as_another = {"User-Agent": "curl/8", "Accept-Language": ""}  # as far as a page can go
        answer = ask(node, "/status", headers={**mine, "Host": name, **as_another})
        self.assertEqual((answer[0], code_of(answer)), (403, "unknown_host"))

    @unittest.skipUnless(os.geteuid() == 0, "needs root")
    def test_a_program_of_root_may_use_any_name(self):
        port = self.cluster[1].http_port
        program = ["curl", "-s", "-o", "/dev/null", "-w", "%{http_code}",
                   "-H", f"Host: evil.example:{port}", *self.cluster[1].curl("/status")]
        self.assertEqual(subprocess.run(program, capture_output=True, text=True).stdout, "200")

    def test_a_browser_may_use_the_nodes_own_names_only(self):
        node = self.cluster[3]

        def refused(name):
            host = f"{name}:{node.http_port}"
            answers = [ask(node, "/status", headers={"Host": host, **browser}) for browser in
                       ({"Origin": f"http://{host}"}, {"Accept-Language": "en"})]
            self.assertEqual(answers[0], answers[1])
            return code_of(answers[0]) == "unknown_host"

        others = ["evil", "evil.local", "evil.internal", "evil.test", "evil.home.arpa",
                  "evil.localhost", "localhost.evil.example", "192.0.2.1"]
        own = ["127.0.0.1", "[::1]", "localhost", "LOCALHOST.", socket.gethostname()]
        self.assertEqual([name for name in others + own if refused(name)], others)
        node.kill(harness.signal.SIGTERM)
        node.start(more_flags=["--http-names", "evil.local,192.0.2.1"])
        self.assertEqual([name for name in others if not refused(name)], ["evil.local", "192.0.2.1"])

    def in_a_browser(self, host):
        if not shutil.which("chromium"):
            self.skipTest("needs chromium")
        command = ["chromium", "--headless", "--no-sandbox", "--disable-gpu", "--dump-dom",
                   f"--user-data-dir={self.cluster.base}/browser",
                   "--host-resolver-rules=MAP evil.example 127.0.0.1",
                   f"http://{host}:{self.cluster[1].http_port}/_raft/health"]
        return subprocess.run(command, capture_output=True, text=True,
                              timeout=60 * harness.SLOWNESS).stdout

    @suite.extra
    def test_a_browser_gets_nothing_by_a_name_that_was_made_to_lead_here(self):
        self.assertIn("unknown_host", self.in_a_browser("evil.example"))

    @suite.extra
    def test_a_browser_passes_that_check_by_the_right_name(self):
        self.assertNotIn("unknown_host", self.in_a_browser("127.0.0.1"))


class TestNodes(SecureTest):
    def term(self):
        return self.cluster.leader().http("/status")[1]["term"]

    def connect_tls(self, node):
        return self.trusting().wrap_socket(socket.create_connection(("127.0.0.1", node.http_port), 20),
                                           server_hostname="127.0.0.1")

    def assert_has_the_newest_certificate(self, node, tls):
        until = ssl.cert_time_to_seconds(tls.getpeercert()["notAfter"])
        self.assertIn(f"flotilla_certificate_expires_seconds {int(until)}",
                      node.http("/metrics")[1].splitlines())

    def test_openssl_without_a_certificate(self):
        node, term = self.cluster[1], self.term()
        done = subprocess.run(["openssl", "s_client", "-connect", f"127.0.0.1:{node.port}",
                               "-bind", "127.0.0.2:0",  # each address has one line in 10 s
                               "-CAfile", str(self.cluster.dir / "authority.pem"), "-ign_eof"],
                              stdin=subprocess.DEVNULL, capture_output=True, text=True,
                              timeout=30 * harness.SLOWNESS)
        self.assertIn("TLSv1.3", done.stdout)
        self.assertIn("alert certificate required", done.stderr)
        self.wait_log(node, "peer_refused", "it has no certificate")
        self.assertEqual(self.term(), term)

    def test_a_flood_of_strangers(self):
        """As many connections as they can make, on both ports, half of them with TLS: members
        stay together, and who writes goes on."""
        node, term = self.cluster.leader(), self.term()
        client = self.client(node)
        client.sql("CREATE TABLE t(x)")
        end = time.monotonic() + 4
        made = []

        def flood(port, tls):
            context = ssl.create_default_context()
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            while time.monotonic() < end:
                try:
                    with socket.create_connection(("127.0.0.1", port), 5, ("127.0.0.3", 0)) as s:
                        made.append(port)
                        if tls:
                            context.wrap_socket(s).close()
                        else:
                            s.sendall(os.urandom(300))
                except OSError:
                    pass

        threads = [threading.Thread(target=flood, args=(port, tls)) for tls in (False, True, True)
                   for port in (node.port, node.http_port)]
        for t in threads:
            t.start()
        written = 0
        while time.monotonic() < end:
            client.sql("INSERT INTO t VALUES (1)")
            written += 1
        for t in threads:
            t.join()
        harness.figure(f"{len(made)} connections of strangers in 4 s, {written} commits beside them")
        self.assertGreater(written, 20)
        self.assertEqual(self.term(), term)

    def test_old_protocols(self):
        for version in ("-tls1_2", "-tls1_1"):
            done = subprocess.run(["openssl", "s_client", version, "-connect",
                                   f"127.0.0.1:{self.cluster[1].port}"], stdin=subprocess.DEVNULL,
                                  capture_output=True, text=True, timeout=30 * harness.SLOWNESS)
            self.assertNotEqual(done.returncode, 0, done.stdout)

    def test_clients_of_a_node_that_is_away(self):
        """With the key in its directory they get in, without it not."""
        home, elsewhere = self.cluster[2], self.cluster.base / "copy"
        elsewhere.mkdir()
        for name in ("flotilla.id", "peers"):
            shutil.copy(home.dir / name, elsewhere)
        for key, rc in ((None, NOLEADER), ("0" * 64 + "\n", IDENTITY),
                        ((home.dir / "guest.key").read_text(), OK)):
            if key:
                (elsewhere / "guest.key").write_text(key)
            guest = Guest(elsewhere)
            self.addCleanup(guest.close)
            answer = guest("connect", 500)
            self.assertEqual(answer["rc"], rc, answer)
            if not key:
                self.assertIn("encrypted connections only", answer["error"])

    def test_a_node_of_another_cluster(self):
        """Of the same name and with a free number: both sides say why it stays out."""
        base, port = self.cluster.base / "other", harness.free_base_port(1)
        base.mkdir()
        self.assertEqual(self.cluster.cli("cert", "node", "4=127.0.0.1", "--authority",
                                          str(base / "authority.pem")).returncode, 0)
        stranger = harness.Node(self.cluster, 4, port)
        stranger.dir.mkdir()
        self.assertEqual(self.cluster.cli("cert", "install", str(base / "node4.pem"), "--dir",
                                          str(stranger.dir)).returncode, 0)
        members = ",".join(f"{n.id}=127.0.0.1:{n.port}" for n in (*self.cluster, stranger))
        stranger.argv = [str(harness.DAEMON), "--dir", str(stranger.dir), "--id", "4", "--join",
                         "--members", members]
        term = self.term()
        stranger.start(wait=False)
        self.addCleanup(harness.end_process, stranger.process)
        self.wait_log(stranger, "peer=1", "signed for another cluster")
        self.wait_log(self.cluster[1], "peer_refused", "another cluster")
        self.assertEqual(self.term(), term)

    def test_a_removed_member(self):
        """Its certificate is still valid; its number is not."""
        self.cluster.make_follow(self.cluster[3])
        gone = self.cluster[3]
        done = self.cluster.cli("member", "remove", "3", "--force")
        self.assertEqual(done.returncode, 0, done.stderr)
        gone.kill()
        gone.start(wait=False)
        self.wait_log(self.cluster[1], "peer_refused", "peer=3")
        self.wait_log(gone, "peer_refused_us")
        wait_for("it to know", lambda: "removed" in gone.http("/readyz?verbose")[1])
        self.assertEqual(ask(gone, "/readyz"), (503, "readyz failed\n"))  # strangers learn no more
        gone.kill()
        gone.wipe()  # it comes back as a new member
        gone.start(wait=False, more_flags=["--join"])
        done = self.cluster.cli("member", "add", f"3=127.0.0.1:{gone.port}")
        self.assertEqual(done.returncode, 0, done.stderr)

    def test_a_certificate_that_comes_after_the_first_start(self):
        """A node that joins an encrypted cluster is open to nobody then, either."""
        lost = self.cluster[3]
        lost.kill()
        shutil.rmtree(lost.dir)
        lost.dir.mkdir()
        lost.start(wait=False)
        wait_for("an answer", lambda: lost.http("/livez")[0] == 200)
        self.assertEqual(ask(lost, "/status")[0], 200)
        install(self, lost, self.cluster.dir / "authority.pem")
        wait_for("the node to be closed", lambda: ask(lost, "/status")[0] == 401)
        done = self.cluster.cli("member", "replace", "3")
        self.assertEqual(done.returncode, 0, done.stderr)
        lost.wait_ready()

    def test_what_would_cut_a_node_off_is_not_installed(self):
        base, node = self.cluster.base / "wrong", self.cluster[1]
        base.mkdir()
        before = (node.dir / "flotilla.pem").read_text()
        for authority, number, why in ((base / "authority.pem", 1, "another authority"),
                                       (self.cluster.dir / "authority.pem", 2, "belongs to node 1")):
            done = self.cluster.cli("cert", "node", f"{number}=localhost", "--authority", str(authority))
            self.assertEqual(done.returncode, 0, done.stderr)
            made = authority.with_name(f"node{number}.pem")
            done = self.cluster.cli("cert", "install", str(made), "--dir", str(node.dir))
            self.assertNotEqual(done.returncode, 0)
            self.assertIn(why, done.stderr)
        self.assertEqual((node.dir / "flotilla.pem").read_text(), before)
        done = self.cluster.cli("cert", "node", "1=localhost", "--cluster", "other", "--authority",
                                str(self.cluster.dir / "authority.pem"))
        self.assertIn("is the authority of cluster flotilla", done.stderr)

    def test_an_authority_is_the_same_whatever_its_line_ends(self):
        for i, end in enumerate(("\r\n", " \n", "\r")):
            base = self.cluster.base / f"ends{i}"
            base.mkdir()
            shutil.copy(self.cluster[1].dir / "flotilla.pem", base)
            authority = base / "mailed.pem"
            authority.touch(0o600)
            text = (self.cluster.dir / "authority.pem").read_text() + "revoked-token bob\n"
            authority.write_bytes(text.replace("\n", end).encode())
            for order in (["node", "1=localhost", "--authority", str(authority)],
                          ["install", str(base / "node1.pem"), "--dir", str(base)]):
                done = self.cluster.cli("cert", *order)
                self.assertEqual(done.returncode, 0, done.stderr)
            self.assertIn(b"\nrevoked-token bob", (base / "flotilla.pem").read_bytes())

    def test_a_new_certificate_without_a_restart(self):
        """And one that expires soon is told of; nobody who writes notices."""
        node, client = self.cluster[1], self.client(1)
        client.sql("CREATE TABLE t(x)")
        pid = node.pid()
        authority = str(self.cluster.dir / "authority.pem")
        for days, told in (("10", "expires in 9 days"), ("800", "certificate ok")):
            done = self.cluster.cli("cert", "node", "1=127.0.0.1", "--days", days, "--authority",
                                    authority)
            self.assertEqual(done.returncode, 0, done.stderr)
            done = self.cluster.cli("cert", "install", str(self.cluster.dir / "node1.pem"), "--dir",
                                    str(node.dir))
            self.assertEqual(done.returncode, 0, done.stderr)
            wait_for(f"'{told}' in /readyz", lambda t=told: t in node.http("/readyz?verbose")[1])
            self.assertEqual("certificate of node 1 expires in 9 days" in
                             self.cluster.cli("status").stdout, days == "10")
            client.sql("INSERT INTO t VALUES (1)")
            with self.connect_tls(node) as tls:
                self.assert_has_the_newest_certificate(node, tls)
        self.assertEqual(node.pid(), pid)

    def test_each_new_certificate_is_shown_while_older_ones_are_in_use(self):
        node = self.cluster[1]
        for _ in range(4):
            tls = self.connect_tls(node)
            self.addCleanup(tls.close)
            self.assert_has_the_newest_certificate(node, tls)
            install(self, node, self.cluster.dir / "authority.pem")

    def test_an_old_certificate_is_let_go_while_a_monitor_polls(self):
        """Each certificate in use costs a descriptor: that of its server."""
        node = self.cluster[2]

        def servers():
            node.http("/livez")
            return [os.readlink(fd) for fd in pathlib.Path(f"/proc/{node.pid()}/fd").iterdir()
                    ].count("anon_inode:[eventpoll]")

        self.connect_tls(node).close()
        before = wait_for("its descriptors", servers)
        install(self, node, self.cluster.dir / "authority.pem")
        self.connect_tls(node).close()
        wait_for("the old server to end", lambda: servers() <= before)

    def test_an_older_connection_ends_with_its_next_answer(self):
        """Whatever it asks for: else it would go on with the old certificate."""
        node = self.cluster[1]
        self.client(1).sql("CREATE TABLE t(x)")
        paths = ["/status", f"/_db/{self.database}/backup"]
        kept = [http.client.HTTPSConnection("127.0.0.1", node.http_port, timeout=20,
                                            context=self.trusting()) for _ in paths]

        def get(c, path):
            c.request("GET", path)
            answer = c.getresponse()
            answer.read()
            return answer.getheader("Connection")

        for c in kept:
            self.addCleanup(c.close)
            self.assertIsNone(get(c, "/livez"))
        install(self, node, str(self.cluster.dir / "authority.pem"))
        ask(node, "/livez", tls=self.trusting())  # the first that gets the new one
        self.assertEqual([get(c, path) for c, path in zip(kept, paths)], ["close"] * len(paths))

    def test_another_authority_under_load(self):
        """All three steps of a rotation, node by node: no operation fails."""
        load = Rollout(self, self.cluster, self.database)
        load.start()
        authority = self.cluster.dir / "authority.pem"
        before = authority.read_text()
        for _ in range(3):
            done = self.cluster.cli("cert", "rotate", "--authority", str(authority))
            self.assertEqual(done.returncode, 0, done.stderr)
            for node in self.cluster:
                install(self, node, authority)
        for node in self.cluster:  # with what is new alone
            node.kill(harness.signal.SIGTERM)
            node.start()
        load.stop()
        load.assert_nobody_noticed()
        self.assertNotIn(authority.read_text()[:500], before)

    def test_another_authority_while_a_node_is_away(self):
        """The clients of its directory still write."""
        away = self.cluster[1]
        away.kill()
        authority = self.cluster.dir / "authority.pem"
        for _ in range(3):
            self.assertEqual(self.cluster.cli("cert", "rotate", "--authority",
                                              str(authority)).returncode, 0)
            for node in self.cluster:
                install(self, node, authority, runs=node is not away)
        guest = Guest(away.dir)
        self.addCleanup(guest.close)
        answer = guest("connect", 10000)
        self.assertEqual(answer["rc"], OK, answer)
        away.start()


def install(test, node, authority, runs=True):
    """The two commands of a machine, and the node takes it up, if it runs."""
    seen = node.log().count("event=certificate ")
    done = test.cluster.cli("cert", "node", f"{node.id}=127.0.0.1", "--authority", str(authority))
    test.assertEqual(done.returncode, 0, done.stderr)
    made = pathlib.Path(authority).with_name(f"node{node.id}.pem")
    done = test.cluster.cli("cert", "install", str(made), "--dir", str(node.dir))
    test.assertEqual(done.returncode, 0, done.stderr)
    test.assertEqual((node.dir / "flotilla.pem").stat().st_mode & 0o777, 0o600)
    if runs:
        wait_for(f"node {node.id} to take its certificate up",
                 lambda: node.log().count("event=certificate ") > seen)


def was_hung_up_on(pid):
    """Has that process a connection that only its other end has closed?"""
    own = {os.readlink(fd) for fd in pathlib.Path(f"/proc/{pid}/fd").iterdir()}
    lines = [line.split() for line in pathlib.Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return any(line[3] == "08" and f"socket:[{line[9]}]" in own for line in lines)


class TestNames(unittest.TestCase):

    @unittest.skipUnless(os.geteuid() == 0, "only root can make a file of somebody else's")
    def test_a_strangers_file_in_a_directory_of_everybody(self):
        """As in /tmp: it makes nobody wait for a daemon. In a directory of their own, what they
        put there counts."""
        for bits, replicated in ((0o1777, False), (0o755, True)):
            directory = pathlib.Path(harness.make_directory()) / "d"
            directory.mkdir()
            directory.chmod(bits)
            (directory / "flotilla.id").touch()
            os.chown(directory / "flotilla.id", 65534, 65534)
            with harness.Client(directory / "x.db", timeout=0.5) as c:
                if replicated:
                    self.assertRaises(harness.SqlError, c.sql, "CREATE TABLE t(x)")
                else:
                    c.sql("CREATE TABLE t(x)")


# Over HTTP the groups of a user come from the list of users, so the member needs an account.
GROUP = 65534
USERS = {"root": {},
         "owner": {"user": 61001, "group": 61001, "extra_groups": []},
         "member": {"user": 65534, "group": GROUP, "extra_groups": []},
         "other": {"user": 61003, "group": 61003, "extra_groups": []}}
INVALID, OPENLY = 16, 25
SECRET = "the text of a closed database"


def wire_text(text):
    return struct.pack("<H", len(text)) + text.encode()


class TestUsers(SecureTest):
    """Root, the owner of the nodes' directories, a member of their group and another user try
    files, socket, HTTP and the members' port. The group may write the database "open", read
    "shown", and do neither with "closed"."""

    by_hand = True
    certificates = True
    MODES = {"closed": 0o600, "shown": 0o640, "open": 0o660}

    @classmethod
    def setUpClass(cls):
        if os.geteuid() != 0:
            raise unittest.SkipTest("other users take root")
        base = public_directory()
        shutil.copy(GUEST, base)
        cls.cluster = harness.Cluster(3, harness.PATIENT, directory=base, by_hand=True)
        cls.commands = {}
        for n in cls.cluster:
            os.chown(n.dir, USERS["owner"]["user"], GROUP)
            n.dir.chmod(0o2755)  # the files themselves keep others out
            n.log_path = cls.cluster.dir / f"node{n.id}.log"
            if cls.certificates:
                authority = cls.cluster.dir / "authority.pem"
                cls.cluster.cli("cert", "node", f"{n.id}=127.0.0.1", "--authority", str(authority))
                n.certify()
            cls.commands[n.id] = ["setpriv", "--reuid=61001", "--regid=61001", f"--groups={GROUP}",
                                  str(base / "flotillad"), *n.argv[1:], "--kv", "closed"]
            n.argv = cls.commands[n.id]
        cls.cluster.start_all()
        for name, bits in cls.MODES.items():
            with cls.cluster[1].client(name, timeout=20) as c:
                c.sql("CREATE TABLE t(x)")
                c.sql("INSERT INTO t VALUES (?)", SECRET if name == "closed" else name)
            cls.chmod(name, bits)

    @classmethod
    def chmod(cls, database, bits):
        """Only the database's own file; the others follow."""
        cls.cluster.wait_converged(database)
        for n in cls.cluster:
            n.db(database).chmod(bits)
        for n in cls.cluster:
            wait_for(f"the files beside {database}.db to have its mode",
                     lambda n=n: {mode(f"{n.db(database)}{s}") for s in SUFFIXES} == {bits})
            if cls.certificates:
                wait_for("the keys to follow", lambda n=n: mode(n.dir / "guest.key") == 0o600 and
                         (n.dir / f"{database}.db-key").exists() == (bits == 0o660))

    def revive(self):
        for n in self.cluster:
            if not n.pid():
                n.argv = self.commands[n.id]
        super().revive()

    def run_as(self, who, *command, **options):
        return subprocess.run(list(map(str, command)), capture_output=True, cwd="/", check=False,
                              timeout=60 * harness.SLOWNESS, **USERS[who], **options)

    def application(self, database, node=1):
        client = harness.Client()
        self.clients.append(client)
        client.call("become", 61002, [GROUP])  # without an account, as in a container
        client.open(self.cluster[node].db(database), timeout=20)
        return client

    def test_a_members_singleton_keeps_its_lease_without_the_daemon(self):
        """It may not read guest.key."""
        node, base = self.cluster.followers()[0], public_directory()
        for file in "cli/flotilla", "ext/flotilla.so", "cli/run/flotilla-run.so":
            (base / file).parent.mkdir(mode=0o755)
            shutil.copy(harness.BUILD / file, base / file)
        run = subprocess.Popen([base / "cli/flotilla", "run", "--singleton=members", "--dir", node.dir, "--", "sh",
                                "-c", "echo; sleep 4"], stdout=subprocess.PIPE, cwd="/", **USERS["member"])
        self.addCleanup(run.kill)
        wait_for("it to run", lambda: node.http("/readyz?program=members")[0] == 200)
        node.kill()
        self.assertEqual((run.communicate(timeout=20)[0], run.returncode), (b"\n", 0))
        self.revive()
        wait_for("it to be forgotten", lambda: self.cluster.cli("program", "forget", "members", "--dir",
                                                                self.cluster.leader().dir).returncode == 0)

    def test_the_group_sees_the_writers_and_history_of_what_it_may_read(self):
        node, cli = self.cluster[1], public_directory() / "flotilla"
        for name in self.MODES:
            with node.client(name, timeout=20) as c:
                c.sql("UPDATE t SET x = x || ''")
                c.sql("PRAGMA user_version = 1")
        top = self.run_as("member", cli, "top", "--dir", node.dir, text=True)
        self.assertEqual(top.returncode, 0, top.stderr)
        self.assertEqual([name for name in self.MODES if name in top.stdout], ["shown", "open"])
        history = self.run_as("member", cli, "history", "open", "--dir", node.dir, text=True)
        self.assertEqual((history.returncode, "token" in history.stderr), (0, False))
        self.assertNotIn("other", self.allowed("GET", "/top"))

    def test_a_key_that_outlives_its_databases_files_is_not_set_aside(self):
        node = self.cluster[2]
        self.assertEqual(self.cluster.cli("create", "empty", "--dir", node.dir).returncode, 0)
        wait_for("its key", (node.dir / "empty.db-key").exists)
        node.kill()
        for file in node.dir.glob("empty.db*"):
            if file.name != "empty.db-key":
                file.unlink()
        self.revive()
        wait_for("it to be back", (node.dir / "empty.db-pos").exists)
        self.assertEqual(list(node.dir.glob("*.kept-*")), [])
        self.assertEqual(self.cluster.cli("drop", "empty", "--yes", "--dir", node.dir).returncode, 0)

    def allowed(self, method, path, sql=None):
        """The users whom HTTP does not refuse."""
        def status(who):
            return self.run_as(who, "curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", "-X", method,
                               *(["-d", json.dumps({"sql": sql})] if sql else []),
                               *(self.cluster[1].curl(path) if self.certificates else
                                 [f"http://127.0.0.1:{self.cluster[1].http_port}{path}"])).stdout
        codes = {who: int(status(who)) for who in USERS}
        self.assertLess(codes["root"], 300 if sql else 500, codes)
        self.assertEqual(len({code for code in codes.values() if code not in (401, 403)}), 1, codes)
        return [who for who, code in codes.items() if code not in (401, 403)]

    def test_http(self):
        admins, group = ["root", "owner"], ["root", "owner", "member"]
        self.assertEqual(self.allowed("GET", "/readyz"), list(USERS))
        for path in ("/status", "/metrics", "/readyz?verbose"):
            self.assertEqual(self.allowed("GET", path), group, path)
        for name, readers, writers in (("open", group, group), ("shown", group, admins),
                                       ("closed", admins, admins)):
            with self.subTest(name):
                self.assertEqual(self.allowed("GET", f"/_db/{name}/backup"), readers)
                self.assertEqual(self.allowed("GET", f"/_db/{name}/pages"), readers)
                self.assertEqual(self.allowed("POST", f"/_db/{name}/sql", "SELECT * FROM t"), readers)
                self.assertEqual(self.allowed("POST", f"/_db/{name}/sql", "INSERT INTO t VALUES (1)"),
                                 writers)
        self.assertEqual(self.allowed("GET", "/api/kv"), admins)
        for method, path, role in routes():
            if role == "admin" and not any(word in path for word in ("encryption", "transfer", "rotation")):
                path = path.replace("*", "nosuch") + ("nosuch" if path.endswith("/") else "")
                path += "?off" if path.endswith("lame-duck") else ""
                self.assertEqual(self.allowed(method, path), admins, path)

    def test_a_backup_has_no_more_than_the_mode_of_its_database(self):
        directory = self.cluster.base / "backups"
        directory.mkdir()
        os.chown(directory, 0, GROUP)
        directory.chmod(0o2755)
        for name, bits in self.MODES.items():
            done = self.run_as("root", harness.CLI, "backup", name, directory / name, "--dir",
                               self.cluster[1].dir, umask=0, env=harness.child_environment())
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertEqual(mode(directory / name), bits)

    def test_another_source_address_is_the_same_user(self):
        url = f"http://127.0.0.1:{self.cluster[1].http_port}/status"
        for who, served in (("root", not self.certificates), ("other", False)):
            done = self.run_as(who, "curl", "-sf", "--interface", "127.0.0.9", url)
            self.assertEqual(done.returncode, 0 if served else 22)

    def test_files(self):
        """A closed database's text is in no file that the group or others can read."""
        node = self.cluster[2]
        (node.dir / "raft.damaged-1").mkdir(0o750)  # as an older release left them
        (node.dir / "raft").chmod(0o2750)
        for old in ("raft.damaged-1/journal", "closed.db.kept-20260101T000000Z"):
            (node.dir / old).write_text(SECRET)
            (node.dir / old).chmod(0o660)
            for made in (node.dir / old, node.dir / "raft.damaged-1"):
                os.chown(made, USERS["owner"]["user"], GROUP)
        node.kill(harness.signal.SIGTERM)
        self.revive()

        def found(who):
            done = self.run_as(who, "grep", "-rlaF", SECRET, node.dir, text=True)
            return {pathlib.Path(f).relative_to(node.dir).parts[0] for f in done.stdout.split()}

        self.assertLess({"raft", "raft.damaged-1", "closed.db.kept-20260101T000000Z"}, found("owner"))
        self.assertEqual((found("member"), found("other")), (set(), set()))

    def test_a_replaced_file_comes_back_with_its_mode_and_the_copy_is_closed(self):
        node, other = self.cluster[3], self.cluster.base / "other.db"
        with harness.Client(other, extension=False) as c:
            c.sql("CREATE TABLE other(x)")
        os.chown(other, USERS["owner"]["user"], GROUP)
        other.chmod(0o666)
        other.rename(node.db("shown"))
        self.wait_log(node, "database_kept", "db=shown")
        self.cluster.wait_converged("shown")
        wait_for("its files", lambda: {mode(f"{node.db('shown')}{s}") for s in SUFFIXES} == {0o640})
        self.assertEqual([mode(f) for f in node.dir.glob("shown.db.kept-2*")], [0o600])

    def test_a_database_is_opened_to_the_group_again(self):
        self.client(1).sql("CREATE TABLE t(x)")
        self.chmod(self.database, 0o600)
        self.assertRaises(harness.SqlError, lambda: self.application(self.database).sql("SELECT * FROM t"))
        self.chmod(self.database, 0o660)
        self.application(self.database).sql("INSERT INTO t VALUES (1)")

    def ask_socket(self, who, kind, body):
        """The text of the answer to one message, without the extension and its checks."""
        def message(kind, request, body):
            return struct.pack("<IHHQ", len(body), kind, 1, request) + body

        with socket.socket(socket.AF_UNIX) as s, s.makefile("rb") as answers:
            done = self.run_as(who, harness.PYTHON, "-c", "import socket, sys; socket.socket(fileno="
                               "int(sys.argv[1])).connect(sys.argv[2])", s.fileno(),
                               self.cluster[1].dir / "flotilla.sock", pass_fds=[s.fileno()])
            if done.returncode != 0:
                return done.stderr
            s.settimeout(20 * harness.SLOWNESS)
            s.sendall(message(2, 1, struct.pack("<I", 0) + wire_text("test")) + message(kind, 2, body))
            while True:
                if not (header := answers.read(16)):  # a PENDING under no grant of this daemon
                    return b""
                n, _, _, request = struct.unpack("<IHHQ", header)
                answer = answers.read(n)
                if request == 2:
                    return answer

    def test_socket(self):
        def refused(kind, body):
            return [who for who in USERS if b"permission denied" in self.ask_socket(who, kind, body).lower()]

        init, lock, admin, share, left = 5, 6, 16, 19, 20
        for name in self.MODES:
            for kind, rest in ((lock, struct.pack("<IB", 0, 0)), (share, struct.pack("<IB", 0, 0)),
                               (init, struct.pack("<IBBI", 4096, 0, 1, 5000)), (left, bytes(28))):
                self.assertEqual(refused(kind, wire_text(name) + rest),
                                 ["other"] if name == "open" else ["member", "other"], (name, kind))
        self.assertEqual(refused(admin, wire_text("resync") + wire_text("9")), ["member", "other"])

    def test_an_application_drops_only_what_it_may_write(self):
        c = self.application(self.database)
        c.sql("CREATE TABLE t(x)")
        for order in ("flotilla_drop('closed')", "flotilla_drop('shown')", "flotilla_resync('2')"):
            self.assertRaisesRegex(harness.SqlError, "permission denied", c.sql, f"SELECT {order}")
        self.assertEqual(self.application("shown").one("SELECT x FROM t"), "shown")
        c.sql("SELECT flotilla_drop(?)", self.database)
        wait_for("it to be gone", lambda: not any(n.db(self.database).exists() for n in self.cluster))

    def test_an_application_cannot_leave_an_order_for_root_to_run(self):
        for n, order in enumerate(("flotilla_drop('closed')", "flotilla_resync('2')")):
            name = f"{self.database}{n}"
            with self.assertRaisesRegex(harness.SqlError, "unsafe use"):  # newer SQLite: at once
                self.application(name).sql(f"CREATE TABLE t(x CHECK ({order} IS NOT NULL))")
                self.client(1, name).sql("INSERT INTO t VALUES (1)")

    def guest(self, who, directory, *database):
        guest = Guest(directory, *database, program=self.cluster.base / "guest", **USERS[who])
        self.addCleanup(guest.close)
        return guest

    def test_a_member_of_the_group_gets_no_more_through_another_node(self):
        """As its applications do while their daemon is down."""
        self.cluster.make_follow(self.cluster[3])
        self.cluster[3].kill()
        for who in ("member", "owner"):
            guest = self.guest(who, self.cluster[3].dir, "open")
            self.assertEqual(guest("connect", 10000)["rc"], OK)
            for name in ("open", "closed", "shown"):
                expected = OK if who == "owner" or name == "open" else INVALID
                for order in (["resync", name, "all"], ["read", name, 5000],
                              ["lock", name, 5000, 10000]):
                    answer = guest(*order)
                    self.assertEqual(answer["rc"], expected, (who, order, answer))
                guest("release")

    def test_applications_write_while_their_daemon_is_down(self):
        before, reader = self.application("open", 3), self.application("shown", 3)
        self.cluster.wait_converged("open")
        self.cluster[3].kill()
        for c in (before, self.application("open", 3), self.client(3, "closed", timeout=20)):
            c.sql("INSERT INTO t VALUES (2)")
        for c in (reader, self.application("shown", 3)):
            c.sql("PRAGMA flotilla_read=local")
            self.assertEqual(c.one("SELECT x FROM t"), "shown")

    def test_a_user_who_may_only_read_gets_fresh_reads_through_a_drain_and_a_restart(self):
        reader, writer = self.application("shown", 3), self.client(1, "shown")

        def change(version):
            writer.sql(f"PRAGMA user_version = {version}")
            reader.send("sql", "main", "PRAGMA user_version", ())
        self.client(3, "shown").sql("SELECT * FROM t")
        self.assertEqual(self.cluster[3].http("/_raft/lame-duck?grace_ms=0&duration_ms=0", "POST")[0] // 100, 2)
        wait_for("the drain", lambda: self.client(3, "shown").one("SELECT lame_duck FROM flotilla_status") == "drained")
        for version in 1, 2, 3:
            change(version)
            self.assertEqual(reader.receive(), [(version,)])
        self.cluster[3].kill()
        change(4)
        self.cluster[3].start()
        self.assertEqual(reader.receive(), [(4,)])

    def hello(self, who, kind, identity):
        """(code, identity) with which node 1 answers a user who claims to be node 2."""
        hash64 = ctypes.CDLL("libxxhash.so.0").XXH3_64bits
        hash64.restype = ctypes.c_uint64
        hello = struct.pack("<4sHBBIIQQ", b"FLOH", 15, kind, 1, 2, 1,
                            hash64(b"flotilla", ctypes.c_size_t(8)), identity).ljust(192, b"\0")
        done = self.run_as(who, harness.PYTHON, "-c", "import socket, sys; s = socket.create_connection("
                           "('127.0.0.1', int(sys.argv[1]))); s.sendall(sys.stdin.buffer.read()); "
                           "sys.stdout.buffer.write(s.recv(16))", self.cluster[1].port,
                           input=hello[:192 if kind == 5 else 128])
        return struct.unpack("<6xHQ", done.stdout)

    def identity(self, number):
        members = self.cluster[1].http("/status")[1]["members"]
        return int(next(m["identity"] for m in members if m["id"] == number), 16)

    def test_the_members_port(self):
        """Other users learn no identity there, and knowing one does not make them a member."""
        for kind in range(1, 6):
            code, told = self.hello("other", kind, 1)
            self.assertTrue(code != OK and told == 0, (kind, code, told))
        for kind in (1, 2, 3):
            self.assertEqual(self.hello("member", kind, self.identity(2)), (OPENLY, 0))
        self.assertEqual(self.hello("owner", 3, self.identity(2))[0], OPENLY if self.certificates else OK)

    def test_readyz_says_whether_it_encrypts(self):
        self.assertIn("[+]encryption ok" if self.certificates else "[+]encryption none",
                      self.cluster[1].http("/readyz?verbose")[1])


class TestUsersWithoutCertificates(TestUsers):
    certificates = False
    test_a_key_that_outlives_its_databases_files_is_not_set_aside = None  # there are no keys

    def test_an_old_installation_keeps_members_of_other_users(self):
        """Such as a tunnel. They must know the identity that they claim."""
        node = self.cluster[1]
        (node.dir / "no-strangers").rename(node.dir / "kept")
        node.kill(harness.signal.SIGTERM)
        self.revive()
        (node.dir / "kept").rename(node.dir / "no-strangers")
        self.assertEqual(self.hello("other", 3, 1), (OPENLY, 0))
        self.assertEqual(self.hello("other", 3, self.identity(2))[0], OK)
        node.kill(harness.signal.SIGTERM)


class TestOnTheNetwork(unittest.TestCase):
    """A node without a certificate that listens on all addresses."""

    def setUp(self):
        self.cluster = harness.Cluster(1, by_hand=True)
        self.addCleanup(self.cluster.stop)
        self.node = self.cluster[1]
        self.node.log_path = self.cluster.dir / "node1.log"
        self.argv = self.node.argv

    def start(self, *flags, wait=True):
        self.node.argv = self.argv
        self.node.log_path.unlink(missing_ok=True)
        self.node.start(wait=wait, more_flags=flags)

    def assert_does_not_start(self, *flags):
        self.start(*flags, wait=False)
        self.assertEqual(self.node.process.wait(20 * harness.SLOWNESS), 2)
        self.assertRegex(self.node.log(), "is on the network.*flotilla cert node.*--insecure")

    def assert_runs_and_warns(self, *flags):
        self.start(*flags)
        self.assertIn("[!]encryption none", self.node.http("/readyz?verbose")[1])
        self.assertIn("event=not_encrypted", self.node.log())
        self.node.kill(harness.signal.SIGTERM)

    def test_a_new_installation_needs_the_setting_at_every_start(self):
        for flags in (["--http", f"0.0.0.0:{self.node.http_port}"],
                      ["--listen", f"0.0.0.0:{self.node.port}"]):
            self.assert_does_not_start(*flags)
            self.assert_does_not_start(*flags)  # the first attempt made it no old installation
            self.assert_runs_and_warns(*flags, "--insecure")

    def test_an_old_installation_needs_it_too(self):
        self.start()
        self.node.kill(harness.signal.SIGTERM)
        (self.node.dir / "no-strangers").unlink()
        self.assert_does_not_start("--http", f"0.0.0.0:{self.node.http_port}")
        self.assert_runs_and_warns("--http", f"0.0.0.0:{self.node.http_port}", "--insecure")


class TestMove(SecureTest):
    """A cluster that runs without certificates gets them."""

    by_hand = True

    def encrypted_links(self, node):
        return sum(m["encrypted"] for m in node.http("/status")[1]["members"])

    def test_node_by_node_under_load(self):
        load = Rollout(self, self.cluster, self.database)
        load.start()
        nodes = list(self.cluster)
        authority = self.cluster.base / "authority.pem"
        list_ = ",".join(f"127.0.0.1:{n.http_port}" for n in nodes)
        early = Guest(nodes[0].dir)
        self.assertEqual(early("connect", 10000)["rc"], OK)
        for count, node in enumerate(nodes):
            install(self, node, authority)
            done = self.cluster.cli("cert", "require", "--nodes", list_.split(",", maxsplit=1)[0])
            self.assertIn("node 2 is a member", done.stderr)  # the order would be for some only
            done = self.cluster.cli("cert", "require", "--nodes", list_)
            self.assertEqual(done.returncode == 0, count == 2, done.stdout + done.stderr)
            wait_for("those with certificates to encrypt",
                     lambda n=node, c=count: self.encrypted_links(n) == c)
            guest = Guest(node.dir)  # a client that could encrypt, to those who cannot yet
            self.assertEqual(guest("connect", 2000)["rc"], OK)
            guest.close()
            # Meanwhile, and until it is required, everybody is served as before.
            if count < 2:
                self.assertEqual(ask(node, "/status")[0], 200)
        wait_for("the link from before to end", lambda: was_hung_up_on(early.process.pid))
        early.close()
        self.assertEqual(ask(nodes[0], "/status")[0], 401)
        for node in nodes:
            node.kill(harness.signal.SIGTERM)
            node.start()
        load.stop()
        harness.figure(f"from open to encrypted: {load.figures()}")
        load.assert_nobody_noticed()
        (nodes[0].dir / "flotilla.pem").rename(nodes[0].dir / "kept.pem")
        nodes[0].kill()
        nodes[0].start(wait=False)
        self.assertEqual(nodes[0].process.wait(20 * harness.SLOWNESS), 2)
        self.assertIn("flotilla.pem is missing", nodes[0].log())
        (nodes[0].dir / "kept.pem").rename(nodes[0].dir / "flotilla.pem")
        nodes[0].start()


if __name__ == "__main__":
    harness.main()
