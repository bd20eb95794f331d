#!/usr/bin/python3
"""What a running daemon takes from its settings when it gets SIGHUP, and what it warns of."""
import re
import shutil
import signal
import subprocess
import unittest

import harness
from harness import wait_for


class SettingsTest(harness.ClusterTest):
    nodes = 1
    by_hand = True

    def setUp(self):
        super().setUp()
        self.node = self.cluster[1]
        self.file = self.cluster.base / "flotillad.conf"

    def restart(self, text, **more):
        self.node.kill(signal.SIGTERM)
        self.file.write_text(text)
        if not any(a.startswith("--config") for a in self.node.argv):
            self.node.argv.append(f"--config={self.file}")
        self.node.start(**more)

    def reload(self, text, end="settings_read"):
        """The lines that the node writes."""
        if text is not None:
            self.file.write_bytes(text if isinstance(text, bytes) else text.encode())
        before = len(self.node.log())
        self.node.kill(signal.SIGHUP)
        wait_for(f"event={end}", lambda: f"event={end}" in self.node.log()[before:])
        return self.node.log()[before:]


class TestReload(SettingsTest):

    def test_what_can_change_does(self):
        self.restart("max_clients = 9;\ncluster = \"flotilla\";\n")
        client = self.client(1)
        client.sql("CREATE TABLE t(x)")
        log = self.reload(f"min_free = {1 << 40};\nmax_clients = 9;\ncluster = \"other\";\n")
        self.assertRegex(log, r"event=setting_changed name=min-free value=1099511627776 "
                              r"before=67108864 from=\S+/flotillad.conf:1\n")
        self.assertRegex(log, r"event=setting_not_changed name=cluster value=flotilla wanted=other "
                              r"from=\S+:3 hint=\"restart")
        self.assertIn("settings_read changed=1\n", log)
        if shutil.disk_usage(self.cluster.base).free > 1 << 40:
            self.skipTest("there is more room than min-free can ask for")
        self.assertEqual(wait_for("a refusal", lambda: self.refusal(client)), harness.FULL)
        self.reload("max_clients = 9;\n")
        wait_for("writes to go on", lambda: self.refusal(client) == 0)

    def refusal(self, client):
        try:
            client.sql("INSERT INTO t VALUES (1)")
            return 0
        except harness.SqlError as e:
            return e.primary

    def test_what_is_wrong_changes_nothing(self):
        self.restart("log_level = \"info\";\n")
        for text, reason in ((b"min_free = 7;\nheartbeat = 1;\n", ":2: heartbeat must be between"),
                             (b"min_free = 7;\n\0", ":2: there is a NUL byte"),
                             (b"min_free = 7\n = ;", ":2: syntax error")):
            log = self.reload(text, "settings_refused")
            self.assertIn(reason, log)
            self.assertNotIn("setting_changed", log)
        self.file.unlink()
        self.assertIn("No such file", self.reload(None, "settings_refused"))
        self.assertIn("changed=0", self.reload(""))

    def test_the_level_of_the_log(self):
        self.restart("log_level = \"error\";\n")
        self.assertIn("name=log-level value=info before=error", self.reload("", "setting_changed"))
        self.assertIn("event=settings_read changed=0", self.reload(""))
        self.reload("log_level = \"error\";\n", "setting_changed")

    def test_unknown_variables_are_named_once(self):
        self.restart("", env={"FLOTILLA_MIN_FRE": "1", "FLOTILLA_TOKEN": "x"})
        lines = re.findall(r"event=variables_unknown .*", self.node.log())
        self.assertEqual(len(lines), 1, lines)
        self.assertIn('names="FLOTILLA_MIN_FRE (FLOTILLA_MIN_FREE?)"', lines[0])

    def test_variables_of_other_programs_are_known(self):
        """Whatever the sources read is no typo."""
        text = "".join(p.read_text(errors="replace") for folder in
                       ("ext", "cli", "attack", "core", "daemon", "trust", "history", "archive", "tests")
                       for p in (harness.SOURCE / folder).rglob("*") if p.suffix in (".c", ".py"))
        names = set(re.findall(r'(?:getenv\(|environ\.get\(|environ\[)"(FLOTILLA_[A-Z_]+)"', text))
        self.assertGreater(len(names), 5)
        values = {name: "1" for name in names - {"FLOTILLA_CONFIG", "FLOTILLA_CLUSTER"}}
        values.update(FLOTILLA_ARCHIVE="off", FLOTILLA_ARCHIVE_RECIPIENTS="none")
        done = subprocess.run([*self.node.argv, "--check"], env={**values, "FLOTILLA_MIN_FREE": "1"},
                              capture_output=True, text=True, check=False)
        self.assertEqual((done.returncode, done.stderr), (0, ""))


class TestTheManualsFile(unittest.TestCase):
    def daemon(self, line, *flags):
        text = (harness.SOURCE / "doc/flotillad.conf").read_text() + line
        done = subprocess.run([harness.DAEMON, "--config", "/dev/stdin", *flags], input=text, env={},
                              capture_output=True, text=True, timeout=60)
        return done.returncode, done.stdout + done.stderr

    def test_it_passes_the_check_but_starts_only_with_a_directory(self):
        self.assertEqual(self.daemon("", "--check"), (0, "the settings are valid\n"))
        self.assertIn("--dir is required", self.daemon("")[1])

    def test_every_switch_takes_true_and_false(self):
        switches = re.findall(r'^(\w+) = "(?:yes|no)";', self.daemon("", "--print-config")[1], re.M)
        self.assertIn("join", switches)
        for key in switches:
            for value, meaning in ("true", "yes"), ("false", "no"), ('"true"', "yes"), ("on", "yes"), ("no", "no"):
                self.assertIn(f'{key} = "{meaning}";', self.daemon(f"{key} = {value};", "--print-config")[1])

    def test_other_values_are_refused_with_the_right_ones(self):
        self.assertIn("yes or no", self.daemon("join = sure;", "--check")[1])
        self.assertIn("text in quotes", self.daemon("dir = /d;", "--check")[1])
        self.assertEqual(self.daemon("cluster = true;", "--check")[0], 2)


if __name__ == "__main__":
    harness.main()
