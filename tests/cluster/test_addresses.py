#!/usr/bin/python3
"""Nodes find each other: when name servers fail, when all addresses change, and with only IPv6. Needs root."""
import re
import socket
import socketserver
import threading

import harness
import lab
import suite
from harness import wait_for
from machines import JoinTest, voters


class NameServer(socketserver.ThreadingUDPServer):
    """nN.test is 192.0.2.N."""
    delay_s, is_failing, daemon_threads = 0, False, True

    def finish_request(self, request, client_address):
        query, reply = request
        end = query.index(0, 12) + 5
        number = re.match(rb".n(\d+)\x04test\x00\x00\x01", query[12:], re.S)
        record = b"\xc0\x0c\0\1\0\1\0\0\0\5\0\4" + socket.inet_aton(f"192.0.2.{int(number[1])}") if number else b""
        if not self.closed.wait(self.delay_s):
            reply.sendto(query[:2] + bytes([0x81, 0x82 if self.is_failing else 0x80, 0, 1, 0, bool(record)]) + bytes(4) +
                         query[12:end] + record, client_address)


class TestNames(JoinTest):

    def setUp(self):
        super().setUp()
        self.dns = self.enterContext(NameServer((lab.HUB, 53), None))
        self.dns.closed = threading.Event()
        threading.Thread(target=self.dns.serve_forever, daemon=True).start()
        self.addCleanup(self.dns.shutdown)
        self.addCleanup(self.dns.closed.set)
        (self.base / "resolv.conf").write_text(f"nameserver {lab.HUB}\noptions timeout:20\n")
        lab.run("mount", "--bind", self.base / "resolv.conf", "/etc/resolv.conf")
        self.addCleanup(lab.run, "umount", "/etc/resolv.conf")
        self.a, self.b = self.machine(), self.machine()
        self.a.cli("init", *self.by_name(self.a))
        self.b.cli("join", self.a.invite(), *self.by_name(self.b))
        self.b.sql("CREATE TABLE t(x)")

    def by_name(self, machine):
        return "--address", f"n{machine.host.split('.')[3]}.test", "--listen", "0.0.0.0"

    def test_a_node_returns_although_a_lookup_takes_longer_than_a_handshake_may(self):
        self.dns.delay_s = 5.5
        self.b.kill()
        self.b.cli("cluster", "start", "--timeout", 60)
        self.b.sql("INSERT INTO t VALUES (1)")

    def test_the_last_address_serves_and_without_one_status_names_dns(self):
        self.dns.is_failing = True
        self.a.run("ip", "link", "set", "eth0", "down")
        wait_for("the cut", lambda: "has trouble with DNS" in self.a.status(), 30)
        self.a.run("ip", "link", "set", "eth0", "up")
        self.b.sql("INSERT INTO t VALUES (1)")
        self.b.kill()
        self.b.cli("cluster", "start", "--timeout", 1, code=4)
        wait_for("status to name it", lambda: "node 2 has trouble with DNS: it cannot look up" in self.b.status(), 30)

    def guest_of_three(self):
        """A client on the third machine, whose daemon is dead."""
        self.c = self.machine()
        self.c.cli("join", self.a.invite(), *self.by_name(self.c))
        self.c.sql("INSERT INTO t VALUES (0)")
        wait_for("the others' IP addresses", lambda: all(f" {m.host}\n" in (self.c.dir / "peers").read_text()
                                                         for m in (self.a, self.b)))
        self.c.kill()
        with self.c.inside():
            return self.enterContext(harness.Client(self.c.dir / "app.db"))

    @suite.alone
    def test_a_silent_name_server_holds_no_failover(self):
        guest = self.guest_of_three()
        self.dns.delay_s = 600
        guest.sql("INSERT INTO t VALUES (1)", limit=15)
        self.a.kill()
        with harness.Timed() as t, self.assertRaisesRegex(harness.SqlError, "locked"):
            guest.sql("INSERT INTO t VALUES (2)", limit=15)
        suite.assert_deadline(t.seconds, 6.5 * harness.SLOWNESS)

    def test_a_guest_looks_up_names_whose_noted_addresses_are_outdated(self):
        guest = self.guest_of_three()
        peers, a, b = self.c.dir / "peers", self.a.host, self.b.host
        peers.write_text(re.sub(f" ({a}|{b})$", lambda m: f" {b if m[1] == a else a}", peers.read_text(), flags=re.M))
        guest.sql("PRAGMA busy_timeout=30000")
        guest.sql("INSERT INTO t VALUES (1)")


class TestNewAddresses(JoinTest):

    def move(self, machines, hosts):
        """As operations.md says."""
        new = {m.host: host for m, host in zip(machines, hosts)}
        for m in machines:
            m.kill()
        for m in machines:
            file, m.host = m.dir / "flotillad.conf", new[m.host]
            m.run("ip", "-batch", "-", stdin=f"address flush dev eth0\naddress add {m.host}/24 dev eth0\n")
            file.write_text(re.sub(r"192\.0\.2\.\d+", lambda found: new[found[0]], file.read_text()))

    def start(self, *machines):
        for process in [m.begin("cluster", "start", "--timeout", 60) for m in machines]:
            said = process.communicate()
            self.assertEqual(process.returncode, 0, said)

    def wait_until_known(self, where, *machines):
        def known():
            return {line.split()[0]: line.split()[-1] for line in (where.dir / "peers").read_text().splitlines()}
        wait_for("the new addresses", lambda: all(known()[str(i)] == f"{m.host}:7400" for i, m in enumerate(machines, 1)), 30)

    def check(self, machines):
        for m in machines:
            self.wait_until_known(m, *machines)
            self.assertEqual(m.members(), voters(*machines))
            m.sql("UPDATE t SET v = v + 1")

    def test_the_old_ones_are_silent_and_the_last_node_comes_late(self):
        a, b, c = machines = self.cluster(3)
        old = f"{c.host}:"
        self.move(machines, [f"192.0.2.{n}" for n in (201, 202, 203)])
        self.start(a, b)
        self.wait_until_known(a, a, b)
        self.assertNotIn(old, (a.dir / "peers").read_text())  # or copies would call their original
        for m in a, b:
            m.kill()
        self.start(a, b, c)
        self.check(machines)

    def test_each_gets_the_old_one_of_another(self):
        a, b, c = machines = self.cluster(3)
        self.move(machines, [b.host, c.host, a.host])
        self.start(*machines)
        self.check(machines)

    def test_another_cluster_has_the_old_ones(self):
        machines, strangers = self.cluster(2), self.cluster(2)
        old = [m.host for m in machines]
        self.move(machines, ["192.0.2.211", "192.0.2.212"])
        self.move(strangers, old)
        self.start(*strangers, *machines)
        self.check(machines)


class TestJoin(JoinTest):

    def test_the_only_node_has_replaced_another(self):
        """No other member can vouch for this leader. It is a race, so several machines try."""
        a, b, c = self.cluster(3)
        a.sql("UPDATE t SET v = v + 1;" * 80)
        a.kill()
        new = self.machine()
        self.assertEqual(new.json("join", b.invite(), "--replace", 1)["node_id"], 1)
        for m in b, c:
            m.cli("leave", "--yes")
        for _ in range(6):
            m = self.machine()
            m.cli("join", new.invite(), "--standby", "--timeout", 30 * harness.SLOWNESS)
            self.assertNotIn("member_wiped", (m.dir / "flotillad.log").read_text())
            m.cli("leave", "--yes")

    def test_the_advice_suits_a_machine_with_only_ipv6(self):
        a, b = self.machine(), self.machine()
        for n, m in enumerate((a, b), 1):
            m.run("ip", "-batch", "-", stdin=f"address flush dev eth0\naddress add 2001:db8::{n}/64 dev eth0 nodad\n")
        self.assertIn("add --listen ::", a.cli("init", "--address", "2001:db8::9", code=2))
        self.assertIn("use --listen ::", a.cli("init", "--listen", "0.0.0.0", code=2))
        self.assertEqual(b.json("join", a.json("init", "--listen", "::")["invitation"])["address"], "[2001:db8::2]:7400")
        a.cli("status")


if __name__ == "__main__":
    lab.main()
