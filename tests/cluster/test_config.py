#!/usr/bin/python3
"""`flotilla config`, and what status says of settings and of the archive. Needs root."""
import json
import os
import pathlib
import shutil
import signal
import subprocess
import threading
import time

import harness
import lab
import s3mock
from directories import OwnCluster
from harness import wait_for
from leases import hold_at_exit, stop_with_unkillable_child, wait_until_held
from machines import JoinTest
from running import children


def setting(node, name):
    return next(s for s in node.http("/_raft/config")[1]["settings"] if s["name"] == name)


def causes(node):
    return {p["cause"]: p["why"] for p in node.http("/status")[1]["problems"] if "cause" in p}


def child_of(node, name):
    return next((pid for pid in children(node.pid())
                 if pathlib.Path(f"/proc/{pid}/cmdline").read_bytes().startswith(name)), None)


class ConfigTest(OwnCluster):

    def cli(self, *arguments, code=0):
        nodes = ",".join(f"127.0.0.1:{n.http_port}" for n in self.cluster)
        done = self.cluster.cli(*map(str, arguments), "--nodes", nodes)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stdout + done.stderr

    def restart(self, node, **more):
        node.kill()
        node.start(**more)

    def wait_well(self):
        wait_for("all nodes to be well", lambda: all(n.http("/status")[1]["well"] for n in self.cluster), 30)


class TestSettings(ConfigTest):

    def test_a_nodes_own_settings_win_and_unset_brings_back_the_default(self):
        a, b, c = self.begin()
        self.restart(c, env={"FLOTILLA_HISTORY": "1h"})
        self.assertNotIn("downgrade", self.cli("config", "set", "history", "7d"))
        self.assertRegex(self.cli("config"), r"history +1,2 +cluster +7d .*differ.*\nhistory +3 +environment +1h .*overrides")
        self.assertNotIn("downgrade", self.cli("config", "set", "pipeline", "yes"))
        self.assertTrue(all(n.http("/status")[1]["pipeline"]["on"] for n in (a, b, c)))
        self.assertRegex(self.cli("config", "unset", "history", "--yes"), r"1,2 +default +1d")

        self.assertIn("awaits a restart", self.cli("config", "set", "kv", "store"))
        self.restart(b)
        self.assertEqual([(s["value"], s["after_restart"]) for s in (setting(a, "kv"), setting(b, "kv"))],
                         [("", "store"), ("store", None)])

    def test_wrong_values_and_local_settings_are_not_stored(self):
        a, = self.begin(1)
        third = shutil.disk_usage(a.dir).free // 3
        for name, value, words in (("histroy", "1h", "no setting"), ("history", "soon", "must be a number"),
                                   ("archive", "ftp://x", "archive:"), ("kv", "a\nb=1", "control characters"),
                                   ("archive", "file:///" + "x" * 600, "longer than"), ("election", "100ms", "4 times"),
                                   ("archive_keep", "30", "a unit"), ("min_free", f"{third}B", "min"),
                                   ("archive_keep", "6m", "6min or 180d"), ("commit_timeout", "120", "a unit"),
                                   *((local, "/x", "is local") for local in (
                                       "archive-keys", "sqlite_library", "sqlite_extensions", "listen", "insecure"))):
            self.assertIn(words, self.cli("config", "set", name, value, code=2))
        self.cli("config", "unset", "archive")
        self.assertNotRegex(self.cli("config"), r"(?m)^\w+ +1 +cluster ")

    def test_a_conflict_is_refused_and_keeps_no_node_from_starting(self):
        _, _, c = self.begin()
        self.restart(c, more_flags=["--election=400"])
        self.assertIn("4 times", self.cli("config", "set", "heartbeat", "110ms", code=2))
        c.kill()
        self.cli("config", "set", "heartbeat", "110ms")
        for _ in range(2):
            c.start(more_flags=["--election=400"])
            wait_for("the notice", lambda: "settings_ignored" in causes(c) and (c.dir / "flotilla.id.settings").exists())
            c.kill()

    def test_they_pass_through_snapshots_and_a_replay_applies_no_old_value(self):
        a, b, c = self.begin()
        c.kill()
        for value in "0", "9d":
            self.cli("config", "set", "history", value, "--yes")
        before = len(b.log())
        self.restart(b)
        self.assertNotIn("setting_changed", b.log()[before:])
        with a.client("large") as client:
            client.sql("CREATE TABLE t(x)")
            while a.http("/status")[1]["counters"]["snapshots"] < 12:
                client.sql("INSERT INTO t VALUES (randomblob(200000))")
        c.start()
        self.assertIn("manifest_restored", c.log())
        self.cluster.kill_all()
        for node in self.cluster:
            (node.dir / "flotilla.id.settings").unlink(missing_ok=True)
        self.cluster.start_all()
        wait_for("the setting", lambda: [setting(n, "history")["value"] for n in self.cluster] == ["9d"] * 3)

    def test_a_failed_reload_shows_until_one_succeeds(self):
        node, = self.begin(1)
        file = self.cluster.base / "conf"
        file.write_text("")
        self.restart(node, more_flags=[f"--config={file}"])
        file.write_text("histroy = 1;")
        node.kill(signal.SIGHUP)
        wait_for("the notice", lambda: "reload_failed" in causes(node))
        self.cli("config", "set", "history", "2d")
        self.assertIn("histroy", self.cli("status", code=1))
        file.write_text("pipeline = true;")
        node.kill(signal.SIGHUP)
        self.wait_well()
        self.assertEqual([setting(node, name)["value"] for name in ("history", "pipeline")], ["2d", "yes"])


class TestThePast(ConfigTest):

    def stored(self, name):
        return setting(self.cluster[1], name)["cluster"]

    def test_shortening_it_says_what_goes_and_needs_a_yes(self):
        self.begin(1)
        self.cli("config", "set", "history", "2w")
        self.cli("config", "set", "archive_keep", "30 days")
        for words, said, after in ((["set", "history", "3d"], "history from 14d to 3d. It deletes all moments older", "3d"),
                                   (["unset", "history"], "from 3d to 1d", None),
                                   (["set", "history", "0"], "deletes all moments,", "0"),
                                   (["unset", "archive_keep"], "archive from 30d to 7d", None),
                                   (["set", "archive_keep", "6min"], "from 7d to 360s", "360s"),
                                   (["set", "history_bytes", "2MB"], "space to 2M", "2M")):
            before = self.stored(words[1])
            self.assertRegex(self.cli("config", *words, code=1), f"(?s){said}.*--yes")
            self.assertEqual(self.stored(words[1]), before)
            self.assertIn(said, self.cli("config", *words, "--yes"))
            self.assertEqual(self.stored(words[1]), after)

    def test_a_terminal_is_asked(self):
        node, = self.begin(1)
        for answer, code, after in (b"\n", 1, None), (b"y\n", 0, "1h"):
            master, slave = os.openpty()
            self.addCleanup(os.close, master)
            self.addCleanup(os.close, slave)
            os.write(master, answer)
            done = subprocess.run([harness.CLI, "config", "set", "history", "1h", "--nodes", f"127.0.0.1:{node.http_port}"],
                                  stdin=slave, capture_output=True, text=True, timeout=120)
            self.assertIn("[y/N]", done.stderr)
            self.assertEqual((done.returncode, self.stored("history")), (code, after))

    def test_http_demands_a_unit_too(self):
        node, = self.begin(1)
        for change in "history&value=7", "archive_keep&value=6m", "min_free&value=500":
            self.assertEqual(node.http(f"/_raft/config?name={change}", "POST")[0], 400)
        wait_for("the change", lambda: node.http("/_raft/config?name=archive_keep&value=2w", "POST")[0] == 200)
        wait_for("its spelling", lambda: self.stored("archive_keep") == "14d")

    def test_a_node_with_unclear_values_runs_keeps_everything_and_says_so(self):
        def kept_days():
            status = node.http("/status")[1]
            return status["history"]["window_ms"] // 86400000, status["archive"]["keep_ms"] // 86400000
        node, = self.begin(1)
        file, url = self.cluster.base / "conf", f"file://{self.cluster.base}/archive"
        file.write_text(f'archive = "{url}"; archive_keep = 1;')
        self.restart(node, more_flags=[f"--config={file}"])
        wait_for("the longest span", lambda: kept_days() == (1, 36600))
        self.assertIn("event=settings_unclear", node.log())
        self.assertIn("archive_keep = 1 needs a unit", self.cli("status", code=1))
        wait_for("a restore", lambda: self.cluster.cli("restore", "app", "--from", url, "--to", "out.db").returncode == 0)
        for text, days in ('history = "6m"; archive_keep = 2w;', (3660, 14)), ("history = 2d;", (2, 7)):
            file.write_text(f'archive = "{url}"; {text}')
            node.kill(signal.SIGHUP)
            wait_for("the reload", lambda: kept_days() == days)
            self.assertEqual("settings_unclear" in causes(node), "6m" in text)


class TestArchive(ConfigTest):

    def test_it_begins_moves_and_ends_without_a_restart(self):
        a, _, _ = self.begin(FLOTILLA_HISTORY="0", FLOTILLA_ARCHIVE_INTERVAL="100")
        for name in "first", "second":
            url = f"file://{self.cluster.base}/{name}"
            self.assertNotIn("warning", self.cli("config", "set", "archive", url))
            wait_for("a restore", lambda: self.cluster.cli("restore", "app", "--from", url, "--to", f"{name}.db").returncode == 0)
        self.cli("config", "unset", "archive")
        self.wait_well()
        self.assertIsNone(a.http("/status")[1]["archive"])

    def test_a_voter_that_could_not_write_it_says_so_before_it_leads(self):
        s3 = self.enterContext(s3mock.Server())
        a, b, c = self.begin(**s3.env)
        s3.secrets["READER"] = s3mock.SECRET
        s3.hook = lambda r: s3mock.error(403, "AccessDenied") if (r.key_id, r.kind) == ("READER", "put") else None
        self.restart(c, env={"AWS_ACCESS_KEY_ID": "READER"})
        self.cli("config", "set", "archive", s3.url())
        wait_for("the notice", lambda: "archive_unwritable" in causes(c))
        self.assertIn("node 3 could not write the archive", self.cli("status", code=1))
        self.assertEqual((causes(a), causes(b)), ({}, {}))
        s3.hook = None
        self.wait_well()
        wait_for("the probes' files to go", lambda: not s3.keys("probe"))

    def test_a_check_that_overlaps_the_first_upload_leaves_no_file(self):
        s3 = self.enterContext(s3mock.Server())
        self.begin(**s3.env)
        s3.hook = lambda r: time.sleep(3) if r.kind == "peek" and "probe-0000000000000000" in r.key else None
        self.cli("config", "set", "archive", s3.url())
        self.wait_well()
        wait_for("the probes' files to go", lambda: not s3.keys("probe"))

    def test_a_node_stops_cleanly_though_its_check_cannot_be_killed(self):
        s3, released = self.enterContext(s3mock.Server()), threading.Event()
        self.addCleanup(released.set)

        def hang(request):
            if "probe" in request.key:
                released.wait()
        s3.hook = hang
        _, _, c = self.begin(FLOTILLA_ARCHIVE=s3.url(), **s3.env)
        probe = wait_for("the check", lambda: child_of(c, b"flotilla-probe"))
        let_end = hold_at_exit(probe)
        c.kill(signal.SIGTERM)
        wait_until_held(probe)
        let_end()
        self.assertEqual(c.process.wait(), 0)

    def test_a_leader_stops_cleanly_though_its_archiver_cannot_be_killed(self):
        s3 = self.enterContext(s3mock.Server())
        self.begin(FLOTILLA_ARCHIVE=s3.url(), **s3.env)
        leader = self.cluster.leader()
        archiver = wait_for("the archiver", lambda: child_of(leader, b"flotilla-archiver"))
        self.assertEqual(stop_with_unkillable_child(leader, archiver), 0)

    def test_a_node_stops_cleanly_though_an_archiver_that_it_killed_has_not_ended(self):
        s3 = self.enterContext(s3mock.Server())
        self.begin(**s3.env)
        self.cli("config", "set", "archive", s3.url())
        leader = self.cluster.leader()
        archiver = wait_for("the archiver", lambda: child_of(leader, b"flotilla-archiver"))
        let_end = hold_at_exit(archiver)
        self.cli("drain", "--node", str(leader.id))  # it hands over, and so kills its archiver
        wait_until_held(archiver)
        leader.kill(signal.SIGTERM)
        let_end()
        self.assertEqual(leader.process.wait(), 0)

    def test_a_folder_that_is_not_shared_is_found_out(self):
        """/proc/self/cwd is one name for a different folder in each daemon."""
        _, _, c = self.begin()
        (self.cluster.base / "other/archive").mkdir(parents=True)
        c.kill()
        c.argv[:0] = ["env", "-C", "other"]
        c.start()
        self.cli("config", "set", "archive", "file:///proc/self/cwd/archive")
        wait_for("the notice", lambda: "shared file system" in causes(c)["archive_unwritable"])


class TestMachines(JoinTest):

    def test_joined_nodes_have_them_from_their_first_start_and_a_fork_has_no_archive(self):
        a, = self.cluster(1)
        a.cli("config", "set", "archive", f"file://{self.base}/archive")
        a.cli("config", "set", "kv", "store")
        b, fork = self.machine(), self.machine()
        b.cli("join", self.invitation)
        a.cli("leave", "--yes")
        b.cli("cert", "rotate")
        self.assertEqual([v["value"] for v in b.json("config")["kv"]], ["store"])
        wait_for("the archive", lambda: "up to date" in b.cli("status"), 30)
        b.kill()
        shutil.copytree(b.dir, fork.dir, ignore=shutil.ignore_patterns("*.sock", "*.http"))
        fork.cli("fork")
        self.assertEqual([fork.json("config")[name][0]["value"] for name in ("kv", "archive")], ["store", ""])
        fork.cli("status")

    def test_an_archive_is_missed_after_all_machines_were_replaced(self):
        a, b = self.machine(), self.machine()
        a.cli("init", env={"FLOTILLA_ARCHIVE": f"file://{self.base}/archive"})
        b.cli("join", a.invite(), env={"FLOTILLA_HISTORY": "0"})
        wait_for("the notice", lambda: "node 2 has no archive" in a.status())
        a.cli("leave", "--yes")
        b.cli("cert", "rotate")
        b.cli("cluster", "stop")
        b.cli("cluster", "start")
        b.cli("status", code=1)
        self.assertIn("the cluster had one", b.status())
        b.cli("config", "unset", "archive")
        b.cli("status")

    def test_a_new_node_gets_no_unclear_value_but_an_old_one_keeps_running(self):
        a, b = self.machine(), self.machine()
        self.assertIn("6min or 180d", a.cli("init", code=2, env={"FLOTILLA_HISTORY": "6m"}))
        a.cli("init")
        b.dir.mkdir(parents=True)
        file = b.dir / "flotillad.conf"
        file.write_text("archive_keep = 7;\n")
        self.assertIn("needs a unit", b.cli("join", a.invite(), code=2))
        file.write_text("archive_keep = 2w;\n")
        b.cli("join", a.invite())
        b.cli("cluster", "stop")
        file.write_text(file.read_text().replace("= 2w", "= 7"))
        b.cli("cluster", "start")
        self.assertIn("needs a unit", b.status())

    def test_an_admin_token_can_neither_change_them_nor_rotate(self):
        a, = self.cluster(1)
        token = a.cli("token", "admin", "alice").strip()
        self.assertIn("no token allows", a.cli("config", "set", "history", "0", code=1, env={"FLOTILLA_TOKEN": token}))
        self.assertIn("1d", a.cli("config", "history", env={"FLOTILLA_TOKEN": token}))
        answer = lab.run("curl", "-sk", "-XPOST", "--oauth2-bearer", token, f"https://{a.host}:7401/_raft/rotation?step=2&to=1")
        self.assertEqual(json.loads(answer)["error"]["code"], "not_permitted")


class TestRequests(harness.ClusterTest):
    nodes = 1

    def test_a_switch_can_be_false(self):
        node = self.cluster[1]
        for value in "false", "False", "no", "off", "0":
            node.http(f"/_raft/lame-duck?off={value}", "POST")
            self.assertFalse(node.ready(), value)
            node.http("/_raft/lame-duck?off=true", "POST")
            node.wait_ready()
            self.assertEqual(node.http(f"/livez?verbose={value}"), (200, "ok\n"))

    def test_the_target_may_be_a_whole_url(self):
        url = f"http://127.0.0.1:{self.cluster[1].http_port}"
        self.assertEqual(lab.run("curl", "-sf", "--request-target", f"{url}/livez", url), "ok\n")
        self.assertIn("<html", lab.run("curl", "-sf", "--request-target", url, url))

    def test_a_long_session_token_is_sent(self):
        s3, sent = self.enterContext(s3mock.Server()), set()
        s3.hook = lambda request: sent.add(len(request.headers["x-amz-security-token"]))
        for n in 4096, 12288, 12289:
            (self.cluster.base / "keys").write_text(
                f"AWS_ACCESS_KEY_ID={s3mock.KEY}\nAWS_SECRET_ACCESS_KEY={s3mock.SECRET}\nAWS_SESSION_TOKEN={'t' * n}\n")
            said = self.cluster.cli("history", "--from", s3.url(), "--archive-keys", "keys").stderr
        self.assertEqual(sent, {4096, 12288})
        self.assertIn("AWS_SESSION_TOKEN in keys is too long", said)


if __name__ == "__main__":
    lab.main()
