#!/usr/bin/python3
"""`flotilla init`, `join` and `invite` with --dir, on machines that are network namespaces. Needs root.
tests/package/ tries them with systemd.

TEST_SEED: when the commands are killed."""
import base64
import hashlib
import hmac
import http.server
import json
import os
import random
import re
import shutil
import signal
import socket
import socketserver
import ssl
import struct
import threading
import time

import harness
import lab
import suite
from harness import wait_for
from machines import JoinTest, blocks, voters

NOBODY = 65534
PROOF, END = slice(-32, None), slice(-72, -64)  # lib/trust/invitation.h


def decode(invitation):
    return bytearray(base64.urlsafe_b64decode(invitation[5:] + "=="))


def encode(raw):
    return "flo1_" + base64.urlsafe_b64encode(raw).decode().rstrip("=")


class TestSetup(JoinTest):

    def test_one_command_per_machine(self):
        a, b, c = machines = [self.machine() for _ in range(3)]
        printed = a.cli("init", "--cluster", 'my "shop"')
        self.assertIn("1 voting node: none may fail", printed)
        a.sql("CREATE TABLE t AS SELECT 42 AS v")
        (self.base / "file").write_text(printed, encoding="utf-16")
        self.assertIn("2 voting nodes: none may fail", b.cli("join", self.base / "file"))
        self.assertIn("3 voting nodes: 1 may fail", c.cli("join", "-", stdin=printed))
        self.assertEqual(c.members(), voters(a, b, c))
        self.assertEqual(len({blocks(m.dir / "flotilla.pem", "PRIVATE KEY")[0] for m in machines}), 3)
        for m in machines:
            self.assertEqual((m.dir / "authority.pem").stat().st_mode & 0o777, 0o600)
            self.assertTrue((m.dir / "tls-only").exists())
        a.kill()
        self.assertEqual(c.sql("UPDATE t SET v = v + 1 RETURNING v"), "43")
        self.assertIn("finds 2 working: none may fail", c.cli("cluster", "start"))

    def test_three_nodes_of_an_ordinary_user_on_one_machine(self):
        m = self.machine()
        for program in harness.CLI, harness.DAEMON, harness.WORKER:
            shutil.copy(program, self.base)
        os.chown(self.base, NOBODY, NOBODY)
        user = dict(program=self.base / "flotilla", user=NOBODY, group=NOBODY, env={"FLOTILLAD": ""})
        invitation = m.json("init", "--address", "127.0.0.1", **user)["invitation"]
        for i in 1, 2:
            m.dir = self.base / str(i)
            self.assertEqual(m.json("join", invitation, **user)["address"], f"127.0.0.1:74{i}0")

    def test_machines_that_join_at_once_get_different_numbers(self):
        first, = self.cluster(1)
        others = [self.machine() for _ in range(4)]
        for process in [m.begin("join", self.invitation) for m in others]:
            said = process.communicate(timeout=120)
            self.assertEqual(process.returncode, 0, said)
        self.assertEqual(sorted(first.members()), [1, 2, 3, 4, 5])
        self.assertCountEqual(first.members().values(), voters(first, *others).values())

    def test_repeating_changes_nothing_and_starts_a_stopped_node(self):
        a, b = self.cluster(2)
        a.cli("invite", "--revoke", self.invitation)
        before = a.files(), b.files()
        for m in a, b:
            m.cli("init")
            m.cli("join", self.invitation)
            self.assertIn("already", m.cli("init", "--address", f"{m.host}:7500", code=2))
        self.assertEqual((a.files(), b.files()), before)
        for command in ("join", self.invitation), ("cluster", "start"):
            b.cli("cluster", "stop")
            self.assertEqual(harness.running_daemons(b.dir.parent), [])
            b.cli(*command)
        self.assertEqual(b.sql("SELECT v FROM t"), "42")

    def test_a_standby_follows_the_only_voter_into_a_new_term(self):
        a, = self.cluster(1)
        b = self.machine()
        self.assertEqual(b.json("join", "--standby", self.invitation)["voters"], 1)
        before = a.json("member", "list")["term"]
        a.kill()
        a.cli("cluster", "start")
        self.assertGreater(a.json("member", "list")["term"], before)
        self.assertEqual(b.sql("UPDATE t SET v = v + 1 RETURNING v"), "43")

    def test_killed_commands_are_completed_by_repeating_them(self):
        """Each run lives a little longer than the one before; sometimes the daemon dies with it."""
        chance, kills = random.Random(suite.SEED), 0
        machines = [self.machine() for _ in range(3)]
        for m in machines:
            command, seconds = ["init"] if m is machines[0] else ["join", machines[0].invite()], 0.005
            while True:
                process = m.begin(*command)
                time.sleep(seconds)
                process.kill()
                said = process.communicate(timeout=60)
                if process.returncode != -signal.SIGKILL:
                    break
                kills, seconds = kills + 1, seconds * chance.uniform(1.1, 1.5)
                if seconds < 1 and chance.random() < 0.3:
                    m.kill()
            self.assertEqual(process.returncode, 0, said)
            m.sql("CREATE TABLE IF NOT EXISTS t(v); INSERT INTO t VALUES (1)")
        self.assertGreater(kills, 10)
        self.assertCountEqual(machines[0].members().values(), voters(*machines).values())
        self.assertEqual(machines[2].sql("SELECT count(*) FROM t"), "3")

    def test_a_machine_that_was_not_reached_joins_later_under_another_number(self):
        a, = self.cluster(1)
        late, b = self.machine(), self.machine()
        self.assertIn("the leader cannot reach this machine",
                      late.cli("join", self.invitation, "--address", "203.0.113.1", "--listen", "0.0.0.0", code=1))
        self.assertEqual(harness.running_daemons(late.dir.parent), [])
        self.assertIn("existing cluster", late.cli("init", code=2))
        b.cli("join", self.invitation)
        a.cli("transfer", "--node", 2)
        late.cli("join", self.invitation, "--address", late.host)
        self.assertEqual(late.members(), voters(a, b, late))

    def test_what_is_there_is_left_alone(self):
        other, = self.cluster(1)
        self.cluster(1)
        before = other.files()
        self.assertIn("another cluster", other.cli("join", self.invitation, code=2))
        self.assertIn("another cluster", other.cli("invite", "--revoke", self.invitation, code=1))
        self.assertEqual(other.files(), before)
        for name, text, words in (("own.db", "", "empty directory"), ("flotillad.conf", "id = 7;", "sets 'id'"),
                                  ("flotilla.id", "garbage", "keep the directory")):
            m = self.machine()
            m.dir.mkdir(parents=True)
            (m.dir / name).write_text(text)
            for command in ["init"], ["join", self.invitation]:
                self.assertIn(words, m.cli(*command, code=2))
            self.assertEqual({f.name: f.read_text() for f in m.dir.iterdir()}, {name: text})

    def test_own_settings_are_kept_and_a_wrong_one_is_shown(self):
        m = self.machine()
        m.dir.mkdir(parents=True)
        file = m.dir / "flotillad.conf"
        file.write_text('http_name = "db.example.org";\n')
        self.assertIn("http_name", m.cli("init", code=1))
        self.assertTrue((m.dir / "tls-only").exists())  # though no daemon has got that far
        file.write_text(file.read_text().replace("http_name", "http_names"))
        m.cli("init")
        self.assertTrue(m.served_certificate("db.example.org"))

    def test_a_database_cannot_take_the_place_of_the_settings(self):
        a, b = self.cluster(2)
        before = a.files(), b.files()
        for name in "flotillad.conf", "authority.pem":
            a.begin("create", name).communicate(timeout=60)
            a.begin("drop", "--yes", name).communicate(timeout=60)
        b.sql("UPDATE t SET v = 1")
        self.assertEqual((a.files(), b.files()), before)

    def test_commands_reach_their_own_node_behind_nat(self):
        m = self.machine()
        m.cli("init", "--address", lab.HUB, "--listen", "0.0.0.0")
        m.cli("create", "app")
        self.assertEqual(m.members(), {1: (f"{lab.HUB}:7400", "voter")})

    def test_no_trial_cluster_is_made_in_the_directory_of_a_service(self):
        m, = self.cluster(1)
        m.kill()
        (m.dir / "flotillad.conf").unlink()
        self.assertIn("systemctl start", m.cli("cluster", "start", code=2))
        self.assertFalse((m.dir / "cluster.json").exists())

    def test_a_doubtful_address_is_refused_before_anything_is_written(self):
        m = self.machine()
        m.run("ip", "address", "add", "198.51.100.1/24", "dev", "eth0")
        self.assertIn(f"{m.host}, 198.51.100.1", m.cli("init", code=2))
        with m.inside(), socket.create_server((m.host, 7501)):
            for address, words in ((lab.HUB, "not an address of this machine"), (f"{m.host}:7500", "in use"),
                                   ("0.0.0.0", "takes HOST"), ('a";b', "takes HOST"), ("a:99999", "takes HOST")):
                self.assertIn(words, m.cli("init", "--address", address, code=2))
        self.assertFalse(m.dir.exists())


class TestInvitations(JoinTest):

    def ending(self, machine, end):
        """The invitation with another end and a proof made here, from the cluster's secret."""
        secret = base64.b64decode(blocks(machine.dir / "authority.pem", "FLOTILLA SECRET")[0].split("\n")[1])
        key = hashlib.blake2b(digest_size=32, key=secret, salt=struct.pack("<Q", 3), person=b"flotilla").digest()
        raw = decode(self.invitation)
        raw[END] = struct.pack("<q", int(end))
        raw[PROOF] = hmac.digest(key, raw[:PROOF.start], "sha256")
        return encode(raw)

    def test_it_expires_and_cannot_be_changed(self):
        a, = self.cluster(1)
        for invitation, seconds in (self.invitation, 3600), (a.cli("invite", "--minutes", 5).strip(), 300):
            self.assertAlmostEqual(struct.unpack("<q", decode(invitation)[END])[0], time.time() + seconds, delta=100)
        self.assert_refused(self.ending(a, time.time() - 2), "has expired")
        longer = decode(self.invitation)
        longer[END.start + 3] += 1
        self.assert_refused(encode(longer), "was changed")
        self.assert_refused(self.invitation[:-4], "incomplete", code=2)
        self.machine().cli("join", self.ending(a, time.time() + 100))

    def test_mail_may_wrap_and_quote_it(self):
        self.cluster(1)
        pieces = re.findall(".{1,40}", self.invitation)
        self.machine().cli("join", "-", stdin="Run\n> flotilla join " + "\r\n> ".join(pieces) + "\nRegards\n")
        self.machine().cli("join", "=\n ".join(pieces))
        self.assert_refused("\n".join(pieces[:-1]), "incomplete", code=2)

    def test_a_revoked_one_is_refused_by_every_node(self):
        a, b, c = self.cluster(3)
        made = a.json("invite")
        self.assertIn("3 of 3", a.cli("invite", "--revoke", made["name"]))
        a.kill()
        self.assert_refused(made["invitation"], "was revoked")

    def test_a_stranger_who_copies_the_public_certificate_is_not_shown_it(self):
        stranger, = self.cluster(1)
        real, = self.cluster(1)
        real.kill()
        lab.run(harness.CLI, "cert", "node", f"1={real.host}", "--authority", stranger.dir / "authority.pem")
        own, copied = (blocks(m.dir / "authority.pem", "CERTIFICATE")[0] for m in (stranger, real))
        heard = []

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                heard.append((self.path, self.headers["Authorization"]))
                body = json.dumps({"certificates": offered}).encode()
                self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
            do_POST = do_GET

        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(stranger.dir / "node1.pem")
        with real.inside():
            server = socketserver.TCPServer((real.host, 7401), Handler, bind_and_activate=False)
            server.socket.close()
            server.socket = context.wrap_socket(socket.create_server((real.host, 7401)), server_side=True)
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        for offered, words in (own, "not of the cluster"), (own + copied, "not accepted"):
            self.assert_refused(self.invitation, words, code=3)
        self.assertEqual(heard, [("/_raft/authority", None)] * 2)

    def test_only_an_invitation_that_a_machine_has_signed_gets_the_authority(self):
        a, = self.cluster(1)
        admin = a.cli("token", "admin", "alice").strip()
        for scheme, token in ("https", ""), ("https", admin), ("http", self.invitation), ("https", self.invitation):
            answer = a.run("curl", "-sk", "-XPOST", "-H", f"Authorization: Bearer {token}",
                           f"{scheme}://{a.host}:7401/_raft/invitation")
            self.assertEqual(list(json.loads(answer)), ["error"])
        b = self.machine()
        b.cli("join", self.invitation)
        self.assertNotIn(blocks(a.dir / "flotilla.pem", "PRIVATE KEY")[0], (b.dir / "authority.pem").read_text())

    def test_status_names_a_member_that_has_missed_a_rotation(self):
        a, forgotten = self.cluster(2)
        file = shutil.copy(a.dir / "authority.pem", self.base)
        for _ in range(2):
            forgotten.cli("status")
            lab.run(harness.CLI, "cert", "rotate", "--authority", file)
            a.cli("cert", "install", file)
        wait_for("status to say so", lambda: "missed a rotation" in forgotten.begin("status").communicate()[0])

    def test_a_rotation_shuts_out_old_invitations(self):
        a, b, absent = self.cluster(3)
        absent.kill()
        file = shutil.copy(a.dir / "authority.pem", self.base)
        for step in 1, 2, 3:
            earlier = shutil.copy(file, self.base / "earlier.pem")
            lab.run(harness.CLI, "cert", "rotate", "--authority", file)
            for m in a, b:
                before = ssl.get_server_certificate((m.host, 7401))
                m.cli("cert", "install", file)
                wait_for("the new certificate", lambda: ssl.get_server_certificate((m.host, 7401)) != before)
            if step == 1:
                self.assert_refused(self.invitation, "being replaced")
            else:
                self.assertIn("old copy", a.cli("cert", "install", earlier, code=1))
        self.assertIn("--force", absent.cli("cert", "install", file, code=1))
        absent.cli("cert", "install", file, "--force")
        absent.cli("cluster", "start")
        self.assert_refused(self.invitation, "not of the cluster", code=3)
        self.assertEqual(self.machine().json("join", absent.invite())["voters"], 4)


class TestLostMachines(JoinTest):

    def test_the_first_machine_is_replaced_at_a_new_address(self):
        a, b, c = self.cluster(3)
        self.assert_refused(b.invite(), "node 3 is running", "--replace", 3)
        self.assert_refused(b.invite(), "no member has that number", "--replace", 7)
        a.kill()
        new = self.machine()
        self.assertEqual(new.json("join", "--replace", 1, b.invite())["node_id"], 1)
        self.assertEqual(c.members(), voters(new, b, c))
        self.assertIn("removed or replaced", a.cli("join", b.invite(), code=1))
        b.kill()
        self.assertEqual(new.sql("UPDATE t SET v = v + 1 RETURNING v"), "43")

    def test_a_wiped_directory_founds_no_second_cluster(self):
        a, b, c = self.cluster(3)
        a.kill()
        lost = a.dir.rename(self.base / "lost")
        a.dir.mkdir()
        shutil.copy(lost / "flotillad.conf", a.dir)
        self.assertIn("--replace 1", a.cli("init", code=2))
        self.assertIn("--replace 1", a.cli("join", b.invite(), code=1))
        a.cli("join", "--replace", 1, b.invite())
        self.assertEqual(a.members(), voters(a, b, c))

    def test_a_new_node_follows_a_leader_that_has_replaced_another(self):
        """The start of the log names the old identity, and the new one is many messages away."""
        a, b, c = self.cluster(3)
        a.sql("INSERT INTO t VALUES (randomblob(40000));" * 400)
        c.kill()
        new, fourth = self.machine(), self.machine()
        new.cli("join", "--replace", 3, a.invite())
        a.cli("transfer", "--node", 3)
        fourth.cli("join", a.invite(), "--timeout", 60)
        self.assertEqual(fourth.sql("SELECT count(*) FROM t"), "401")

    def test_by_hand_each_wrong_command_names_the_right_one(self):
        a, b, c = self.cluster(3)
        c.kill()
        new = self.machine()
        new.dir.mkdir(parents=True)
        lab.run(harness.CLI, "cert", "node", f"3={new.host}", "--authority", a.dir / "authority.pem")
        new.cli("cert", "install", a.dir / "node3.pem")
        members = ",".join(f"{i}={address}" for i, (address, _) in voters(a, b, new).items())
        daemon = new.begin("--id", 3, "--join", "--members", members, program=harness.DAEMON)
        self.addCleanup(daemon.communicate)
        self.addCleanup(daemon.kill)
        for verb in "add", "address":
            self.assertIn("member replace NUMBER=HOST:PORT", a.cli("member", verb, f"3={new.host}:7400", code=1))
        a.cli("member", "replace", f"3={new.host}:7400")
        self.assertEqual(a.members(), voters(a, b, new))

    def test_certificates_renew_themselves_without_the_first_machine(self):
        a, b, c = self.cluster(3)
        a.kill()
        for number, m in (2, b), (3, c):
            if m is c:
                m.kill()
            lab.run(harness.CLI, "cert", "node", f"{number}={m.host},extra.example.org", "--days", 30,
                    "--authority", m.dir / "authority.pem")
            m.cli("cert", "install", m.dir / f"node{number}.pem")
            m.cli("cluster", "start")
            wait_for("a renewal", lambda: ssl.cert_time_to_seconds(
                m.served_certificate("extra.example.org")["notAfter"]) > time.time() + 799 * 86400)
            self.assertEqual((m.dir / "flotillad.log").read_text().count("certificate_renewed"), 1)
        self.assertEqual(c.sql("UPDATE t SET v = v + 1 RETURNING v"), "43")


if __name__ == "__main__":
    lab.main()
