#!/usr/bin/python3
"""`flotilla cert rotate` on a running cluster. Needs root.

TEST_SEED: when the command is killed."""
import hashlib
import random
import shutil
import ssl
import time

import browser
import harness
import lab
import suite
from harness import wait_for
from machines import JoinTest, blocks


def secrets(machine, file="flotilla.pem"):
    return set(blocks(machine.dir / file, "FLOTILLA SECRET"))


class TestRotate(JoinTest):

    def ask(self, machine, token, authority):
        return lab.run("curl", "-so/dev/null", "-w%{http_code}", "--cacert", authority, "--oauth2-bearer", token,
                       f"https://{machine.host}:7401/status")

    def assert_rotated(self, machines, old):
        new, = set.union(*(secrets(m, file) for m in machines for file in ("flotilla.pem", "authority.pem")))
        self.assertNotIn(new, old)

    def test_it_shuts_out_a_removed_machine_and_fails_no_write(self):
        *rest, removed = self.cluster(4)
        a, b, c = rest
        token = a.cli("token", "monitor", "prometheus").strip()
        self.assertEqual(self.ask(c, token, a.dir / "authority.pem"), "200")
        self.assertIn("cert rotate", a.begin("member", "remove", 4).communicate()[1])
        removed.kill()
        with self.writing(*rest):
            self.assertIn("recorded: prometheus\n", b.cli("cert", "rotate"))
        self.assert_rotated(rest, secrets(removed))
        for old in token, removed.cli("token", "admin", "thief").strip():
            self.assertEqual(self.ask(c, old, a.dir / "authority.pem"), "401")
        self.assert_refused(removed.invite(), "not of the cluster", code=3)
        c.kill()
        c.sql("UPDATE t SET v = 0")
        c.cli("cluster", "start")
        self.machine().cli("join", c.invite())

    def test_clients_change_over_between_the_steps(self):
        a, b = self.cluster(2)
        token, trusted = a.cli("token", "read", "app").strip(), shutil.copy(a.dir / "authority.pem", self.base)
        for step in 1, 2, 3:
            said = a.cli("cert", "rotate", "--step")
            self.assertIn(f"step {step} of 3", said)
            self.assertEqual("rotation is unfinished" in b.status(), step < 3)
            self.assertEqual("rotating" in a.run("curl", "-sXPOST", "--unix-socket", a.dir / "flotilla.id.http",
                                                 "localhost/_raft/join?address=none"), step < 3)
            self.assertEqual("recorded: app" in said, step < 3)
            self.assertEqual(self.ask(b, token, trusted), "200")
            token, trusted = a.cli("token", "read", "app").strip(), shutil.copy(a.dir / "authority.pem", self.base)
            self.assertEqual(self.ask(b, token, trusted), "200")

    def test_killed_runs_are_completed_by_repeating_them(self):
        machines = self.cluster(3)
        old, rng = secrets(machines[0]), random.Random(suite.SEED)
        with self.writing(machines[0]):
            for _ in range(8):
                process = machines[1].begin("cert", "rotate")
                process.stdout.readline()
                time.sleep(rng.uniform(0, 0.3))
                process.kill()
                process.communicate()
            machines[1].cli("cert", "rotate")
        self.assert_rotated(machines, old)

    def test_a_crash_between_a_nodes_two_files(self):
        a, b = machines = self.cluster(2)
        old = secrets(a)
        for _ in range(3):
            certificate = (b.dir / "flotilla.pem").read_text()
            a.cli("cert", "rotate", "--step")
            b.kill()
            (b.dir / "flotilla.pem").write_text(certificate)
            b.cli("cluster", "start")
            a.cli("cert", "rotate", "--step")
        a.cli("cert", "rotate")
        self.assert_rotated(machines, old)

    def test_a_machine_that_is_lost_within_a_rotation_does_not_keep_the_new_keys(self):
        a, b, lost = self.cluster(3)
        a.cli("cert", "rotate", "--step")
        lost.kill()
        self.assertIn("needs all members", a.cli("cert", "rotate", code=3))
        a.cli("member", "remove", 3)
        self.assertIn("Another follows", a.cli("cert", "rotate"))
        self.assert_rotated([a, b], secrets(lost))
        a.cli("cert", "rotate", "--step")
        planted = secrets(a)
        b.cli("cert", "rotate")
        self.assert_rotated([a, b], planted)

    def shorten_authority(self, machine, days):
        file = machine.dir / "authority.pem"
        short = lab.run("openssl", "x509", "-in", file, "-key", file, "-days", days)
        file.write_text(file.read_text().replace(blocks(file, "CERTIFICATE")[0], short))
        machine.cli("cert", "install", file)

    def test_an_expired_authority_is_named_and_replaced_as_the_manual_says(self):
        a, = self.cluster(1)
        self.shorten_authority(a, 10)
        wait_for("the warning", lambda: "authority expires in 9 days" in a.status())
        self.shorten_authority(a, 0)
        wait_for("its end", lambda: "authority has expired" in a.run("curl", "-s", "--unix-socket", a.dir / "flotilla.id.http",
                                                                   "localhost/readyz?verbose"))
        wait_for("the command to say so", lambda: "authority.pem has expired" in a.status())
        copy = shutil.copy(a.dir / "authority.pem", self.base)
        for _ in range(3):
            lab.run(harness.CLI, "cert", "rotate", "--authority", copy)
        a.cli("cert", "install", copy, "--force")
        wait_for("all to be well", lambda: "healthy" in a.status())

    def test_the_fingerprint_is_that_which_a_browser_sees(self):
        a, = self.cluster(1)
        served = ssl.PEM_cert_to_DER_cert(ssl.get_server_certificate((a.host, 7401)))
        self.assertIn(hashlib.sha256(served).hexdigest(), lab.run(harness.CLI, "cert", "show", a.dir / "flotilla.pem"))

    @suite.extra
    def test_plain_http_shows_the_ways_to_the_page(self):
        if not browser.PROGRAM:
            self.skipTest("chromium is not installed: build-aux/install-packages --all-tests")
        a, = self.cluster(1)
        tab = browser.Browser(a.host)
        self.addCleanup(tab.close)
        tab.new_tab()
        tab.open(f"http://{a.host}:7401/")
        wait_for("the advice", lambda: f"7401:{a.host}:7401" in tab.text("#ways"), 30)
        self.assertIn(f"https://{a.host}:7401/", tab.text("#detail"))
        through_tunnel = a.run("curl", "-sf", "-AMozilla/5.0", "-HHost: localhost:7401", f"{a.host}:7401/status",
                               "--oauth2-bearer", a.cli("token", "monitor", "page").strip())
        self.assertIn("Writes work", through_tunnel)


if __name__ == "__main__":
    lab.main()
