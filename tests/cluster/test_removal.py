#!/usr/bin/python3
"""What is taken away is gone: removed machines, used invitations. Needs root.

Everything is aimed at nodes that the test started, in its own network."""
import ctypes
import re
import shutil
import socket
import ssl
import struct
import subprocess

import harness
import lab
import releases
import suite
from harness import wait_for
from machines import JoinTest

PROBE = 3  # lib/wire/handshake.h
XXH3 = ctypes.CDLL("libxxhash.so.0").XXH3_64bits
XXH3.restype = ctypes.c_uint64
CLUSTER = XXH3(b"flotilla", ctypes.c_size_t(8))


def registry_of(machine):
    file = machine.dir / "flotilla.pem.registry"
    return file.read_text() if file.exists() else ""


class RemovalTest(JoinTest):

    def ask(self, machine, token):
        return lab.run("curl", "-so/dev/null", "-w%{http_code}", "--cacert", machine.dir / "authority.pem",
                       "--oauth2-bearer", token, f"https://{machine.host}:7401/status")

    def made_away(self, authority, *words):
        """A token from a copy of the authority, which no node hears of."""
        return subprocess.run([harness.CLI, "token", *words, "--authority", authority], cwd="/", text=True, check=True,
                              capture_output=True, env=harness.child_environment()).stdout.strip()


class TestRemovedMachine(RemovalTest):

    def test_its_commands_and_tokens_are_refused_and_others_go_on(self):
        a, b, gone = self.cluster(3)
        copy = shutil.copy(gone.dir / "authority.pem", self.base)
        unused, used = a.cli("token", "read", "unused").strip(), self.made_away(copy, "read", "used")
        invitation, group_token = gone.invite(), (a.dir / "flotilla.pem.group").read_text().split()[0]
        wait_for("its record", lambda: self.ask(b, used) == "200" and "token/used/" in registry_of(a))
        with self.writing(a, b):
            gone.cli("member", "remove", 3)
        for command in ("sql", "app", "UPDATE t SET v = 0"), ("config", "set", "history", "2d"), ("token", "admin", "x"), ("invite",):
            self.assertIn("member was removed", "".join(gone.begin(*command).communicate(timeout=60)), command)
        self.assertNotEqual(a.sql("SELECT v FROM t"), "0")
        self.assert_refused(invitation, "member's removal")
        a.cli("config", "set", "history", "3d")
        expected = {unused: "200", used: "200", b.cli("token", "read", "later").strip(): "200", group_token: "401",
                    self.made_away(copy, "read", "used"): "401", self.made_away(copy, "admin", "thief"): "401"}
        wait_for("the group's new token", lambda: self.ask(b, (a.dir / "flotilla.pem.group").read_text().split()[0]) == "200")
        wait_for("the saved registry", lambda: "token/later/" in registry_of(b))
        self.assertEqual({token: self.ask(a, token) for token in expected}, expected)
        self.assertIn("cert rotate", a.status())
        self.assertEqual(a.begin("status").wait(60), 1)
        gone.cli("leave", "--yes")

        for m in a, b:  # a node without a leader knows all that, too
            m.kill()
        daemon = b.begin("--config", b.dir / "flotillad.conf", program=harness.DAEMON)
        self.addCleanup(daemon.communicate)
        self.addCleanup(daemon.kill)
        wait_for("its port", lambda: ":7401" in b.run("ss", "-tlnH"))
        self.assertEqual({token: self.ask(b, token) for token in expected}, expected)
        a.cli("cluster", "start")
        a.cli("cert", "rotate")
        wait_for("status to be content", lambda: a.begin("status").wait(60) == 0)

    def is_taken_for(self, member, number, by, authority):
        """Does `by` accept a caller with that member's identity, and a certificate from this authority?"""
        lab.run(harness.CLI, "cert", "node", f"{number}={member.host}", "--authority", authority)
        context = ssl.create_default_context(cafile=authority)
        context.load_cert_chain(authority.parent / f"node{number}.pem")
        identity = int(dict(line.split(None, 1) for line in (member.dir / "flotilla.id").read_text().splitlines())["identity"], 16)
        with context.wrap_socket(socket.create_connection((by.host, 7400), 10), server_hostname=by.host) as s:
            s.sendall(struct.pack("<4sHBBIIQQ96x", b"FLOH", 16, PROBE, 15, number, 1, CLUSTER, identity))
            return struct.unpack("<4sHHQ", s.recv(16))[2] == 0

    def test_it_cannot_pose_as_another_member_or_as_its_guest(self):
        a, b, c, gone = self.cluster(4)
        derivable = (b.dir / "guest.key").read_text()
        self.assertTrue(self.is_taken_for(b, 2, a, gone.dir / "authority.pem"))
        a.cli("member", "remove", 4)
        self.assertFalse(self.is_taken_for(b, 2, a, gone.dir / "authority.pem"))
        wait_for("a new key for guests", lambda: (b.dir / "guest.key").read_text() != derivable)
        b.kill()
        self.assertEqual(b.sql("UPDATE t SET v = 1 RETURNING v"), "1")
        (b.dir / "guest.key").write_text(derivable)
        with b.inside():
            done = subprocess.run(["sqlite3", b.dir / "app.db", f".load {harness.EXTENSION}", ".timeout 500", "UPDATE t SET v = 2"],
                                  capture_output=True, env=harness.child_environment(sanitized_extension=True), timeout=120)
        self.assertNotEqual(done.returncode, 0)
        self.assertEqual(c.sql("SELECT v FROM t"), "1")

    def test_a_member_that_has_missed_removals_and_new_members_returns(self):
        a, b, away, *_ = self.cluster(5)
        a.cli("member", "remove", 4)
        wait_for("it to know the first removal", lambda: "pepper" in registry_of(away))
        away.kill()
        a.cli("member", "remove", 5)
        new = self.machine()
        number = new.json("join", a.invite())["node_id"]
        a.cli("transfer", "--node", number)
        a.kill()
        away.cli("cluster", "start")
        self.assertEqual(away.sql("UPDATE t SET v = v + 1 RETURNING v"), "43")

    def test_what_a_command_has_shown_to_it_is_of_no_use_elsewhere(self):
        a, b, gone = self.cluster(3)
        a.cli("member", "remove", 3)
        gone.kill()
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(gone.dir / "flotilla.pem")
        with gone.inside(), context.wrap_socket(socket.create_server((gone.host, 7401)), server_side=True) as server:
            server.settimeout(60)
            with a.inside():
                command = subprocess.Popen([harness.CLI, "status", "--nodes", f"{gone.host}:7401"], cwd=a.dir,
                                           env=harness.child_environment(), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            with server.accept()[0] as connection:
                shown = re.search("Authorization: .*", connection.recv(4096).decode())[0].strip()
        command.wait(60)
        for host in b.host, gone.host:
            self.assertIn("token_not_recorded", lab.run("curl", "-sk", "-H", shown, "-H", f"Host: {host}", f"https://{b.host}:7401/status"))

    def test_after_a_recovery_the_old_machines_are_refused_from_the_start(self):
        a, b, c = self.cluster(3)
        for m in a, b, c:
            m.kill()
        def recover(what):
            return a.begin("--config", a.dir / "flotillad.conf", "--recover", what, program=harness.DAEMON).communicate(timeout=60)[0]
        self.assertIn("cluster of one", recover(re.search(r"--recover (\S+)\n", recover("show"))[1]))
        thief = self.made_away(shutil.copy(b.dir / "authority.pem", self.base), "admin", "thief")
        start = a.begin("cluster", "start")
        wait_for("its port", lambda: ":7401" in a.run("ss", "-tlnH"))
        self.assertEqual(self.ask(a, thief), "401")
        start.communicate(timeout=60)
        for old in b, c:
            self.assertIn("member was removed", old.cli("token", "admin", "x", code=1))
        a.cli("token", "admin", "own")


@suite.release
class TestAfterAnUpgrade(RemovalTest):

    def test_tokens_in_use_and_a_member_that_was_down_outlast_a_removal(self):
        old = {"program": releases.released() / "cli/flotilla", "env": {"FLOTILLAD": ""}}
        a, down, last = (self.machine() for _ in range(3))
        invitation = a.json("init", **old)["invitation"]
        for m in down, last:
            m.cli("join", invitation, **old)
        used, unused = (a.cli("token", "read", name, **old).strip() for name in ("used", "unused"))
        for m in down, a:
            m.kill()
            m.cli("cluster", "start")
        wait_for("it to be seen", lambda: all(m["connected"] for m in a.json("member", "list")["members"]))
        for m in down, last:
            m.kill()
        last.cli("cluster", "start")
        if a.json("member", "list")["leader"]["id"] != 1:  # only that node knows that all are upgraded
            a.cli("transfer", "--node", 1)
        wait_for("its record", lambda: self.ask(a, used) == "200" and "token/used/" in registry_of(a))
        self.machine().cli("join", a.invite())
        a.cli("member", "remove", 3)
        down.cli("cluster", "start")
        self.assertEqual([self.ask(down, token) for token in (used, unused)], ["200", "401"])


class TestInvitationCount(RemovalTest):

    def test_it_admits_as_many_machines_as_it_was_made_for(self):
        a, = self.cluster(1)
        invitation = a.cli("invite", "--machines", 2).strip()
        machines = [self.machine() for _ in range(4)]
        processes = [m.begin("join", invitation) for m in machines]
        said = [p.communicate(timeout=120)[1] for p in processes]
        self.assertEqual(sorted(p.returncode for p in processes), [0, 0, 1, 1], said)
        self.assertEqual([m.dir.exists() for m in machines], [p.returncode == 0 for p in processes])
        single = a.invite()
        self.machine().cli("join", single)
        self.assert_refused(single, "as many machines")


if __name__ == "__main__":
    lab.main()
