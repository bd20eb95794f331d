#!/usr/bin/python3
"""A wrong clock is named, and not the certificate, token or invitation that it makes unusable. Needs root."""
import re
import time

import lab
from backups import CLOCKSHIFT
from harness import wait_for
from machines import JoinTest

DAY_S = 86400
BOTH_TIMES = r"clock says (\S+ \S+) UTC, and the certificate is valid from (\S+ \S+) UTC: set the clocks"


class TestClocks(JoinTest):

    def clock(self, days):
        """The environment of programs whose clock is that many days ahead."""
        self.link = self.base / f"clock{days}"
        self.link.symlink_to(str(days * DAY_S))
        return {"LD_PRELOAD": str(CLOCKSHIFT), "CLOCKSHIFT": str(self.link), "CLOCKSHIFT_TIME": "1"}

    def assert_behind(self, text, days):
        self.assertRegex(text, BOTH_TIMES)
        now, begins = (time.mktime(time.strptime(t, "%Y-%m-%d %H:%M:%S")) for t in re.search(BOTH_TIMES, text).groups())
        self.assertEqual(round((begins - now) / DAY_S), days)
        self.assertNotRegex(text, "renew|cert install|new certificate")

    def logged(self, machine, event):
        log = machine.dir / "flotillad.log"
        return wait_for(event, lambda: re.search(f"event={event} .*clock.*", log.read_text()), 60)[0]

    def test_commands_on_a_machine_that_is_behind(self):
        a, = self.cluster(1)
        early = self.clock(-30)
        self.assert_behind("".join(a.begin("status", env=early).communicate(timeout=60)), 30)
        self.assert_behind(self.machine().cli("join", self.invitation, env=early, code=3), 30)

    def test_a_node_that_starts_behind_says_so_and_returns_with_its_clock(self):
        a, b = self.cluster(2)
        b.kill()
        b.begin("cluster", "start", "--timeout", 1, env=self.clock(-30)).communicate(timeout=60)
        self.assert_behind(self.logged(b, "clock_behind"), 30)
        self.assert_behind(self.logged(b, "peer_refused(_us)?"), 30)
        self.assert_behind(self.logged(a, "peer_refused(_us)?"), 0)
        wait_for("status to name it", lambda: "node 2 cannot use its certificate yet" in a.status(), 60)
        self.link.unlink()
        wait_for("status to drop it", lambda: "certificate yet" not in a.status(), 60)
        b.sql("UPDATE t SET v = v + 1")
        self.assertEqual((b.dir / "flotillad.log").read_text().count("event=clock_behind"), 1)

    def test_a_machine_that_is_behind_but_within_the_life_of_the_authority(self):
        a, early = self.machine(), self.clock(-30)
        a.cli("init", env=early)
        self.link.unlink()
        less_early = self.clock(-10)
        self.assertIn("compare the clocks", "".join(a.begin("status", env=less_early).communicate(timeout=60)))
        self.assert_refused(a.cli("invite", env=self.clock(-1)).strip(), "expired by this node's clock")
        a.cli("cert", "install", a.dir / "authority.pem")  # makes a new certificate
        said = wait_for("the new certificate", lambda: re.search(
            "not valid yet.*", "".join(a.begin("status", env=less_early).communicate(timeout=60))), 60)
        self.assertIn("this machine's clock says", said[0])


if __name__ == "__main__":
    lab.main()
