#!/usr/bin/python3
"""Names with several addresses in --members, and start errors that pass.

Runs in namespaces of its own, with its own /etc/hosts, small disks, and no network but loopback.
A "machine" is one of the addresses 127.0.1.N."""
import fcntl
import json
import os
import pathlib
import signal
import socket
import struct
import subprocess
import sys
import unittest
import urllib.request

import harness
from harness import wait_for

NAME = "cluster.test"
PORT = 7400
ELSEWHERE = "192.0.2.1"  # of no machine: nothing leaves this network
TEMPFAIL = 75
PATIENCE = 40 * harness.SLOWNESS


def set_hosts(*lines):
    """In place, since it is mounted; and never empty in between."""
    with open("/etc/hosts", "r+") as hosts:
        hosts.write("\n".join(["127.0.0.1 localhost", *lines, ""]).ljust(2000))


class Machine(harness.Node):
    host = "127.0.0.1"

    def http(self, path, method="GET", limit=5):
        with urllib.request.urlopen(f"http://{self.host}:{self.http_port}{path}",
                                    timeout=limit * harness.SLOWNESS) as answer:
            return answer.status, harness.parse(answer.read())


class NamesTest(unittest.TestCase):

    def setUp(self):
        set_hosts()
        self.cluster = harness.Cluster(3, by_hand=True)
        self.cluster.nodes = {i: Machine(self.cluster, i, PORT) for i in (1, 2, 3)}
        for node in self.cluster:
            node.log_path = self.cluster.dir / f"node{node.id}.log"
        self.addCleanup(self.end)

    def end(self):
        print(self.cluster.logs())
        self.cluster.stop()
        self.assertEqual(self.cluster.crash_reports(), [])

    def command(self, node, members, *flags):
        return [str(harness.DAEMON), "--dir", str(node.dir), "--id", str(node.id),
                "--members", members, "--drain-grace", "0", "--drain-duration", "0", *flags]

    def start(self, node, number, members=f"1-3={NAME}:{PORT}", flags=()):
        node.host = f"127.0.1.{number}"
        node.argv = self.command(node, members, "--listen", f"{node.host}:{PORT}",
                                 "--http", f"{node.host}:{PORT + 1}", *flags)
        node.start(wait=False)

    def write_everywhere(self):
        for node in self.cluster:
            node.wait_ready(PATIENCE)
        for node in self.cluster:
            with node.client(timeout=PATIENCE) as c:
                c.sql("CREATE TABLE IF NOT EXISTS t(node)")
                c.sql("INSERT INTO t VALUES (?)", node.id)
        self.cluster.assert_same_bytes(self)

    def wait_addresses(self, expected):
        for node in self.cluster:
            wait_for(f"{expected} on node {node.id}", lambda n=node: expected == {
                m["id"]: m["address"] for m in n.http("/status")[1]["members"]}, PATIENCE)


class TestOneNameForAll(NamesTest):

    def start_at(self, *numbers):
        set_hosts(f"{ELSEWHERE} {NAME}", *(f"127.0.1.{n} {NAME}" for n in numbers))
        for node, number in zip(self.cluster, numbers):
            if not node.pid():
                self.start(node, number, flags=["--insecure"])
        self.write_everywhere()
        self.wait_addresses({n.id: f"{n.host}:{PORT}" for n in self.cluster})

    def test_members_find_each_other_wherever_they_come_back(self):
        self.start_at(13, 11, 12)
        self.assertNotIn("peer_refused", "".join(n.log() for n in self.cluster))
        self.cluster[3].kill()
        self.start_at(13, 11, 20)
        self.cluster.kill_all()
        self.start_at(31, 32, 33)
        self.cluster.kill_all()
        self.start_at(32, 33, 31)

    def test_an_outdated_address_that_the_log_replays_is_corrected(self):
        """The nodes crash before their peers files have the last move."""
        self.start_at(11, 12, 13)
        self.cluster.kill_all()
        files = {n.dir / "peers": (n.dir / "peers").read_bytes() for n in self.cluster}
        self.start_at(21, 22, 23)
        self.cluster.kill_all()
        for path, content in files.items():
            path.write_bytes(content)
        self.start_at(31, 32, 33)

    def test_the_first_waits_for_all_although_the_name_has_its_address_only(self):
        set_hosts(f"127.0.1.1 {NAME}")
        first = self.cluster[1]
        self.start(first, 1, flags=["--insecure"])
        wait_for("it to miss them", lambda: "members_missing" in first.log(), PATIENCE)
        self.assertIn(f"2={NAME}:{PORT}", first.http("/status")[1]["ready_reason"])
        self.start_at(1, 2, 3)

    def test_machines_with_names_of_their_own_are_known_by_them(self):
        """So their certificates fit, whatever addresses they get."""
        for node in self.cluster:
            for order in (["node", f"{node.id}=db{node.id}.test"],
                          ["install", f"node{node.id}.pem", "--dir", str(node.dir)]):
                self.assertEqual(self.cluster.cli("cert", *order).returncode, 0)
        for offset in 0, 10:
            set_hosts(*(f"127.0.1.{offset + n.id} db{n.id}.test {NAME}" for n in self.cluster))
            for node in self.cluster:
                self.start(node, offset + node.id)
            self.write_everywhere()
            self.wait_addresses({n.id: f"db{n.id}.test:{PORT}" for n in self.cluster})
            done = self.cluster.cli("status", "--dir", str(self.cluster[2].dir), "-o", "json")
            self.assertEqual([n["errors"] for n in json.loads(done.stdout)["nodes"]], [None] * 3)
            self.cluster.kill_all()

    def test_without_listen_it_waits_for_an_address_that_this_machine_has(self):
        node = self.cluster[1]
        node.host = "127.0.1.7"
        node.argv = self.command(node, f"1-3={NAME}:{PORT}", "--insecure")
        node.start(wait=False)
        wait_for("it to miss the name", lambda: "members_not_found" in node.log(), PATIENCE)
        set_hosts(f"{ELSEWHERE} {NAME}", f"127.0.1.7 {NAME}")
        members = wait_for("its status", lambda: node.http("/status"), PATIENCE)[1]["members"]
        self.assertEqual([m["address"] for m in members if m["self"]], [f"127.0.1.7:{PORT}"])


class TestSeveralAddressesOfOne(NamesTest):

    def swallow(self, host):
        """What connects to a listener with a full queue gets no answer at all."""
        hole = socket.create_server((host, PORT), backlog=0)
        self.addCleanup(hole.close)
        self.addCleanup(socket.create_connection((host, PORT)).close)

    def test_one_that_never_answers_does_not_hide_the_next(self):
        """From the daemons, or from an application whose own daemon is away."""
        set_hosts(*(f"127.0.1.{n.id}{k} db{n.id}.test" for n in self.cluster for k in (1, 2)))
        members = ",".join(f"{n.id}=db{n.id}.test:{PORT}" for n in self.cluster)
        for node in self.cluster:
            first, second = (a[4][0] for a in socket.getaddrinfo(f"db{node.id}.test", PORT,
                                                                 type=socket.SOCK_STREAM))
            self.swallow(first)
            self.start(node, second.split(".")[-1], members, ["--insecure"])
        self.write_everywhere()
        away = self.cluster.followers()[0]
        with away.client(timeout=PATIENCE) as c:
            c.sql("SELECT * FROM t")
            away.kill(signal.SIGKILL)
            c.sql("INSERT INTO t VALUES (0)")


class TestOwnNameIsLoopback(NamesTest):
    """As Debian's /etc/hosts has it."""
    REAL = "198.51.100.1"

    def setUp(self):
        super().setUp()
        subprocess.run(["ip", "address", "replace", f"{self.REAL}/32", "dev", "lo"], check=True)
        self.node = self.cluster[1]

    def start_first(self, host, *flags):
        self.node.host = host
        self.node.argv = self.command(self.node, f"1=db1.test:{PORT},2=db2.test:{PORT + 10}", "--insecure", *flags)
        self.node.start(wait=False)
        wait_for("it to miss the other", lambda: "peer_unreachable" in self.node.log(), PATIENCE)
        return self.node.log(), str(self.node.http("/status")[1])

    def assert_named(self, *texts):
        for text in texts:
            self.assertRegex(text, "name_is_loopback")
            self.assertRegex(text, "db1.test means 127.0.1.1.*/etc/hosts")
            self.assertNotIn("is flotillad running", text)
        self.assertEqual(texts[0].count("name_is_loopback"), 1)

    def test_it_is_named_if_another_member_is_elsewhere(self):
        set_hosts("127.0.1.1 db1.test", f"{ELSEWHERE} db2.test")
        self.assert_named(*self.start_first("127.0.1.1"))

    def test_it_is_named_if_only_http_is_left_there(self):
        set_hosts("127.0.1.1 db1.test", f"{ELSEWHERE} db2.test")
        self.assert_named(*self.start_first("127.0.1.1", "--listen", f"0.0.0.0:{PORT}"))

    def test_it_is_named_if_its_other_address_is_not_of_this_machine(self):
        set_hosts("127.0.1.1 db1.test", f"{ELSEWHERE} db1.test db2.test")
        self.assert_named(*self.start_first("127.0.1.1"))

    def test_both_ports_are_open_at_a_real_address_that_it_has_too(self):
        set_hosts("127.0.1.1 db1.test", f"{self.REAL} db1.test", f"{ELSEWHERE} db2.test")
        self.assertNotIn("name_is_loopback", str(self.start_first(self.REAL)))
        socket.create_connection((self.REAL, PORT)).close()

    def test_it_is_no_problem_if_the_others_are_on_loopback_or_unknown(self):
        for other in "127.0.1.2 db2.test", "":
            set_hosts("127.0.1.1 db1.test", other)
            self.node.log_path.write_text("")
            self.assertNotIn("name_is_loopback", str(self.start_first("127.0.1.1")))
            self.node.kill()

    def test_init_refuses_it_unless_it_has_a_real_address_too(self):
        init = "init", "--dir", str(self.cluster.base / "new"), "--address", "db1.test"
        set_hosts("127.0.1.1 db1.test")
        self.assertRegex(self.cluster.cli(*init).stderr, "db1.test means 127.0.1.1.*/etc/hosts")
        set_hosts("127.0.1.1 db1.test", f"{self.REAL} db1.test")
        # The next test needs the ports, which a killed daemon does not give up at once.
        self.addCleanup(wait_for, "free ports", lambda: not subprocess.check_output(["ss", "-Hltn"]), PATIENCE)
        self.addCleanup(harness.end_daemons, self.cluster.base)
        done = self.cluster.cli(*init)
        self.assertEqual(done.returncode, 0, done.stderr)
        socket.create_connection((self.REAL, PORT + 1)).close()


class TestStartErrors(NamesTest):
    """The unit starts a daemon again unless it ends with 2."""

    def exit_codes(self, members, *flags):
        """Under systemd, and started by a script."""
        command = self.command(self.cluster[1], members, *flags)
        codes = []
        for env in {"NOTIFY_SOCKET": "@flotilla-test"}, {}:
            done = subprocess.run(command, env=harness.child_environment(env), text=True,
                                  capture_output=True, timeout=PATIENCE)
            self.assertRegex(done.stderr, r"(?m)^flotillad: \S")
            codes.append(done.returncode)
        return codes

    def starts(self):
        node = self.cluster[1]
        node.dir.mkdir(exist_ok=True)  # a first start that fails takes an empty one away
        node.argv = self.command(node, f"1=127.0.0.1:{PORT}")
        node.start()
        node.kill(signal.SIGTERM)

    def test_an_address_or_a_name_that_is_not_there_may_come(self):
        for members, *flags in ([f"1={ELSEWHERE}:{PORT}"], [f"1=unknown.test:{PORT}"],
                                [f"1=127.0.0.1:{PORT}", "--http", f"{ELSEWHERE}:1"]):
            self.assertEqual(self.exit_codes(members, "--insecure", *flags), [TEMPFAIL, 2], members)
        with socket.create_server(("127.0.0.1", PORT)):
            self.assertEqual(self.exit_codes(f"1=127.0.0.1:{PORT}"), [TEMPFAIL, 2])
        self.starts()

    def test_a_shared_name_without_this_machine_is_not_waited_for_without_end(self):
        set_hosts(f"{ELSEWHERE} {NAME}")
        done = subprocess.run(self.command(self.cluster[1], f"1-3={NAME}:{PORT}", "--insecure"),
                              env=harness.child_environment({"NOTIFY_SOCKET": "@flotilla-test"}),
                              text=True, capture_output=True, timeout=45 + PATIENCE)
        self.assertEqual(done.returncode, TEMPFAIL)
        self.assertIn(f"flotillad: this node cannot listen on any address of {NAME}", done.stderr)

    def test_a_full_disk_may_get_room(self):
        """At every step of a first start; and what those leave does not hinder the last."""
        directory = self.cluster[1].dir
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4k", "test", directory], check=True)
        self.addCleanup(subprocess.run, ["umount", "--lazy", directory], check=True)
        for size in 4, 8, 12:
            subprocess.run(["mount", "--options-mode=ignore", "-o", f"remount,size={size}k", directory], check=True)
            self.assertEqual(self.exit_codes(f"1=127.0.0.1:{PORT}"), [TEMPFAIL, 2], size)
        subprocess.run(["mount", "--options-mode=ignore", "-o", "remount,size=400m", directory], check=True)
        self.starts()

    def test_wrong_settings_and_damage_stay(self):
        own = f"1=127.0.0.1:{PORT}"
        self.assertEqual(self.exit_codes("nonsense"), [2, 2])
        self.assertEqual(self.exit_codes(own, "--http", "0.0.0.0:1"), [2, 2])  # no certificate
        self.starts()
        self.assertEqual(self.exit_codes(own, "--cluster", "other"), [2, 2])
        (self.cluster[1].dir / "flotilla.id").write_text("damaged\n")
        self.assertEqual(self.exit_codes(own), [2, 2])


def furnish_namespaces():
    set_flags, up = 0x8914, 1  # SIOCSIFFLAGS, IFF_UP
    with socket.socket() as s:
        fcntl.ioctl(s, set_flags, struct.pack("16sh22x", b"lo", up))
    own = pathlib.Path(harness.make_directory())
    for name, text in ("hosts", ""), ("nsswitch.conf", "hosts: files\n"):
        (own / name).write_text(text)
        subprocess.run(["mount", "--bind", own / name, f"/etc/{name}"], check=True)
    os.environ["RESOLV_MULTI"] = "on"


def main():
    unshare = ["unshare", "--mount", "--net", *(["--map-root-user"] if os.geteuid() != 0 else [])]
    if "TEST_IN_NAMESPACES" in os.environ:
        furnish_namespaces()
    elif subprocess.run([*unshare, "true"], capture_output=True).returncode == 0:
        os.execvpe(unshare[0], [*unshare, sys.executable, "-B", *sys.argv],
                   {**os.environ, "TEST_IN_NAMESPACES": "1"})
    else:
        unittest.skip("no namespaces can be made here")(NamesTest)
    harness.main()


if __name__ == "__main__":
    main()
