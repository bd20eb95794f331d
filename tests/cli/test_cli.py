#!/usr/bin/python3
"""The flotilla command, against fake_flotillad.py: what it starts, stops, says
and returns. Real daemons are the business of tests/cluster."""
import json
import os
import pathlib
import pty
import select
import signal
import socket
import sqlite3
import subprocess
import sys
import time

from fixture import (CLI, OK, REFUSED, TIMEOUT, UNREACHABLE, USAGE, CliTest, command_line,
                     wait_until)
import suite  # fixture.py has put its folder on the path

COMMANDS = ["cluster", "cluster start", "cluster stop", "cluster run", "cluster status", "cluster sync-status",
            "cluster resync", "status", "sync-status", "resync", "verify", "watch", "member",
            "transfer", "drain", "drop", "backup", "import", "restore", "token", "program"]

# What these commands need beside the options that all of them take.
ABOUT_A_CLUSTER = [["status"], ["sync-status"], ["resync", "--node", "2"], ["verify"],
                   ["member", "list"], ["member", "remove", "2"], ["transfer", "--node", "2"],
                   ["drain", "--node", "2"], ["drop", "app"], ["backup", "app", "none"],
                   ["backup", "none", "--database", "app"], ["import", "f.db", "app"],
                   ["restore", "f.db", "--database", "app"]]

# ---- Tests ----------------------------------------------------------------------


class TestUsage(CliTest):

    def test_help_of_every_command_goes_to_stdout(self):
        for command in ["", *COMMANDS]:
            out, err = self.cli(*command.split(), "--help")
            self.assertIn("usage: flotilla", out)
            self.assertEqual(err, "")

    def test_no_command_is_a_usage_error(self):
        out, err = self.cli(code=USAGE)
        self.assertEqual(out, "")
        self.assertIn("usage:", err)
        self.cli("cluster", code=USAGE)

    def test_wrong_words_are_one_line_that_names_them(self):
        for arguments, word in [(["frobnicate"], "frobnicate"),
                                (["--frobnicate"], "--frobnicate"),
                                (["cluster", "frobnicate"], "frobnicate"),
                                (["status", "--frobnicate"], "--frobnicate"),
                                (["status", "-x"], "-x"),
                                (["status", "-xy"], "-x"),
                                (["status", "--force"], "--force"),
                                (["status", "extra"], "extra"),
                                (["status", "--nodes"], "--nodes"),
                                (["status", "-o"], "-o"),
                                (["status", "-o", "xml"], "xml"),
                                (["status", "--nodes", ""], "bad value"),
                                (["status", "--nodes", ","], "--nodes"),
                                (["status", "--nodes", "a,b,c,d,e,f,g,h,i,j"], "at most 9"),
                                (["status", "--nodes", "a", "--dir", "b"], "not both"),
                                (["cluster", "stop", "--nodes", "3"], "--nodes"),
                                (["cluster", "start", "--nodes", "0"], "--nodes"),
                                (["cluster", "start", "--nodes", "10"], "--nodes"),
                                (["cluster", "start", "--nodes", "3x"], "--nodes"),
                                (["cluster", "start", "--base-port", "65530"], "--base-port"),
                                (["cluster", "start", "--timeout", "-1"], "--timeout"),
                                (["watch", "--interval", "0"], "--interval"),
                                (["watch", "--interval", "nan"], "--interval"),
                                (["watch", "--count", "0"], "--count"),
                                (["verify", "--timeout", "x"], "--timeout"),
                                (["verify", "extra"], "extra"),
                                (["verify", "--database", ""], "bad value"),
                                (["sync-status", "--target", "2"], "--target"),
                                (["resync"], "--target"),
                                (["resync", "--target", "2", "--timeout", "x"], "--timeout")]:
            with self.subTest(arguments):
                out, err = self.cli(*arguments, code=USAGE)
                self.assertEqual(out, "")
                self.assert_one_line(err, word, "flotilla: ")

    def test_wrong_orders_about_members_are_one_line(self):
        """Nothing is asked of any node: there is none."""
        for arguments, word in [([], "say list, add"), (["frobnicate"], "say list, add"),
                                (["--frobnicate"], "say list, add"),
                                (["add"], "argument is missing"), (["add", ""], "missing"),
                                (["add", "4"], "NUMBER=HOST:PORT"),
                                (["add", "4="], "NUMBER=HOST:PORT"),
                                (["add", "4=host"], "NUMBER=HOST:PORT"),
                                (["add", "4=:1"], "NUMBER=HOST:PORT"),
                                (["add", "4=host:0"], "NUMBER=HOST:PORT"),
                                (["add", "4=host:65536"], "NUMBER=HOST:PORT"),
                                (["add", "0=host:1"], "NUMBER=HOST:PORT"),
                                (["add", "65536=host:1"], "NUMBER=HOST:PORT"),
                                (["address", "4"], "NUMBER=HOST:PORT"),
                                (["promote", "x"], "number"), (["demote", "4=host:1"], "number"),
                                (["remove", "4", "5"], "unexpected argument 5"),
                                (["list", "4"], "unexpected argument 4"),
                                (["list", "--force"], "--force"),
                                (["remove", "4", "--standby"], "--standby"),
                                (["promote", "4", "--force"], "--force"),
                                (["promote", "4", "--timeout", "0"], "--timeout"),
                                (["promote", "4", "--dir", "a", "--nodes", "b"], "not both"),
                                (["promote", "4"], "no cluster in ./run")]:
            with self.subTest(arguments):
                out, err = self.cli("member", *arguments, code=USAGE)
                self.assertEqual(out, "")
                self.assert_one_line(err, word, "flotilla: ")
        for arguments, word in [(["2"], "unexpected argument 2"), (["--target", "x"], "--target"),
                                (["--target", "0"], "--target"),
                                (["--target", "65536"], "--target"), (["--force"], "--force"),
                                (["--timeout", "x"], "--timeout"), ([], "no cluster in ./run")]:
            with self.subTest(arguments):
                out, err = self.cli("transfer", *arguments, code=USAGE)
                self.assertEqual(out, "")
                self.assert_one_line(err, word, "flotilla: ")

    def test_version(self):
        self.assertRegex(self.cli("--version")[0], r"^flotilla \S+\n$")

    def test_without_a_cluster_it_says_what_to_do(self):
        for command in ["status", "sync-status", "resync --target 2", "cluster stop", "verify",
                        "watch", "member list", "transfer"]:
            out, err = self.cli(*command.split(), code=USAGE)
            self.assertEqual(out, "")
            self.assert_one_line(err, "no cluster in ./run", "--dir")

    def test_a_result_that_cannot_be_written_is_a_failure(self):
        with open("/dev/full", "w") as full:
            done = subprocess.run([str(CLI), "--help"], stdout=full, stderr=subprocess.PIPE,
                                  timeout=20)
        self.assertEqual(done.returncode, REFUSED)


class TestStart(CliTest):

    def test_a_new_cluster_runs_and_the_output_says_what_to_type_next(self):
        out, err = self.start()
        self.assertEqual(err, "")
        self.assertEqual(json.loads((self.run_dir / "cluster.json").read_text()),
                         {"nodes": 3, "base_port": self.port})
        self.assertEqual(sorted(self.pids()), [1, 2, 3])
        self.assertEqual(self.row(out, "1"), [
            "1", f"{self.run_dir}/node1", f"127.0.0.1:{self.port}", self.http(1), "leader"])
        self.assertEqual(self.row(out, "3")[-1], "follower")
        for line in (f"sqlite3 {self.run_dir}/node1/app.db", f"curl --unix-socket {self.run_dir}/node1/flotilla.id.http ",
                     "cluster stop", ".load ", "sqlite3"):
            self.assertIn(line, out)

    def test_json_has_what_the_table_has(self):
        started = json.loads(self.start("--nodes", "2", "-o", "json")[0])
        self.assertEqual(started["directory"], str(self.run_dir))
        self.assertTrue(started["extension"].endswith("flotilla"))
        for node in started["nodes"]:
            self.assertEqual(node, {
                "id": node["id"], "directory": f"{self.run_dir}/node{node['id']}",
                "address": f"127.0.0.1:{self.port + 10 * (node['id'] - 1)}",
                "http": self.http(node["id"]), "pid": self.pids()[node["id"]],
                "role": "leader" if node["id"] == 1 else "follower"})
        stopped = json.loads(self.cli("cluster", "stop", "-o", "json")[0])
        self.assertEqual(stopped, {"directory": str(self.run_dir), "nodes": 2, "stopped": 2})
        self.assertEqual(json.loads(self.cli("cluster", "stop", "-o", "json")[0])["stopped"], 0)

    def test_nodes_are_in_a_session_of_their_own_with_their_own_addresses(self):
        self.start("--nodes", "2", FLOTILLA_HTTP="127.0.0.1:1", FLOTILLA_ID="9")
        for node, pid in self.pids().items():
            arguments = command_line(pid)
            self.assertEqual(os.getsid(pid), pid)
            self.assertEqual(os.readlink(f"/proc/{pid}/fd/0"), "/dev/null")
            self.assertEqual(os.readlink(f"/proc/{pid}/fd/2"),
                             f"{self.run_dir}/node{node}/flotillad.log")
            self.assertEqual(arguments[arguments.index("--http") + 1], self.http(node))
            self.assertEqual(arguments[arguments.index("--members") + 1],
                             f"1=127.0.0.1:{self.port},2=127.0.0.1:{self.port + 10}")
            # Nothing of the command's own stays open in them: the lock least.
            for fd in pathlib.Path(f"/proc/{pid}/fd").iterdir():
                self.assertNotEqual(os.path.realpath(fd), str(self.run_dir))

    def test_nodes_get_the_environment_without_the_token(self):
        self.start("--nodes", "1", FLOTILLA_TOKEN="secret", FLOTILLA_TOKENS="other")
        environment = pathlib.Path(f"/proc/{self.pids()[1]}/environ").read_bytes().split(b"\0")
        self.assertIn(b"FLOTILLA_TOKENS=other", environment)
        self.assertNotIn(b"FLOTILLA_TOKEN=secret", environment)

    def test_again_it_starts_only_what_does_not_run_with_what_it_remembers(self):
        self.start()
        before = self.pids()
        os.kill(before[2], signal.SIGKILL)
        wait_until("the end of node 2", lambda: 2 not in self.pids())
        self.cli("cluster", "start")
        after = self.pids()
        self.assertEqual((before[1], before[3]), (after[1], after[3]))
        self.assertNotEqual(before[2], after[2])
        self.cli("cluster", "start", "--nodes", "3")  # the same is no conflict
        self.assertEqual(after, self.pids())

    def test_other_parameters_than_remembered_are_refused(self):
        self.start()
        before = self.pids()
        _, err = self.cli("cluster", "start", "--nodes", "5", code=USAGE)
        self.assert_one_line(err, "--nodes 5", "has 3")
        _, err = self.cli("cluster", "start", "--base-port", "7999", code=USAGE)
        self.assert_one_line(err, "--base-port 7999", f"has {self.port}")
        self.assertEqual(before, self.pids())

    def test_a_taken_port_is_named_and_nothing_is_left(self):
        for port in (self.port, self.port + 11):
            with socket.socket() as s:
                s.bind(("127.0.0.1", port))
                s.listen()
                out, err = self.start(code=USAGE)
            self.assertEqual(out, "")
            self.assert_one_line(err, f"127.0.0.1:{port}", "in use", "--base-port")
            self.assertFalse(self.run_dir.exists())

    def test_a_key_that_was_there_before_stays(self):
        """It may be the last copy of the one that a cluster of machines needs."""
        self.run_dir.mkdir()
        key = self.run_dir / "authority.pem"
        key.write_text("of another cluster")
        with socket.socket() as s:
            s.bind(("127.0.0.1", self.port))
            s.listen()
            self.start(code=USAGE)
        self.assertEqual(key.read_text(), "of another cluster")

    def test_a_node_that_refuses_is_quoted_and_the_others_stay(self):
        out, err = self.start(code=REFUSED, FAKE_EXIT="3:2:flotillad: this is why")
        self.assertEqual(out, "")
        self.assertIn("node 3 ended with exit code 2", err)
        self.assertIn("flotillad: this is why", err)
        self.assertIn("nodes 1, 2 of 3 run", err)
        before = self.pids()
        self.assertEqual(sorted(before), [1, 2])
        self.start()  # and the way is free
        self.assertEqual({i: self.pids()[i] for i in before}, before)

    def test_a_taken_port_keeps_only_its_node_down(self):
        self.start()
        self.cli("cluster", "stop")
        with socket.socket() as s:
            s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            s.bind(("127.0.0.1", self.port + 11))
            s.listen()
            _, err = self.cli("cluster", "start", code=REFUSED)
        self.assertIn(f"127.0.0.1:{self.port + 11}, which node 2 needs", err)
        self.assertEqual(sorted(self.pids()), [1, 3])

    def test_nothing_is_left_when_no_node_has_begun(self):
        self.start("--nodes", "1", code=USAGE, FAKE_EXIT="1:2:no")
        self.assertFalse(self.run_dir.exists())

    def test_a_failed_start_in_an_old_cluster_leaves_running_nodes_and_data_alone(self):
        self.start()
        before = self.pids()
        os.kill(before[3], signal.SIGKILL)
        wait_until("the end of node 3", lambda: 3 not in self.pids())
        (self.run_dir / "node3" / "app.db").write_text("data")
        self.cli("cluster", "start", code=REFUSED, FAKE_EXIT="3:5:broken")
        self.assertEqual(self.pids(), {1: before[1], 2: before[2]})
        self.assertEqual((self.run_dir / "node3" / "app.db").read_text(), "data")

    def test_not_ready_in_time_gives_reason_and_log_and_leaves_them_running(self):
        self.start_unready(FAKE_NOT_READY="2", FAKE_REASON="replaying\x1b[31m the log")
        out, err = self.start("--timeout", "1", code=REFUSED)
        self.assertEqual(out, "")
        self.assertIn("node 2: replaying", err)
        self.assertNotIn("node 1:", err)
        self.assertEqual(sorted(self.pids()), [1, 2, 3])

    def test_a_directory_that_cannot_be_made_is_one_line(self):
        (self.base / "file").write_text("")
        for where in ("file", "file/below", "/proc/none/below"):
            _, err = self.start("--dir", where, code=USAGE)
            self.assert_one_line(err, where.split("/below")[0], "--dir")

    def test_a_cluster_file_of_somebody_else_is_refused(self):
        self.run_dir.mkdir()
        for text in ("", "[]", '{"nodes": 77, "base_port": 1}', '{"nodes": 3}'):
            (self.run_dir / "cluster.json").write_text(text)
            for command in ("cluster start", "cluster stop", "status"):
                _, err = self.cli(*command.split(), code=USAGE)
                self.assert_one_line(err, "cluster.json")

    def test_directories_with_spaces_are_quoted_in_what_to_type(self):
        out, _ = self.start("--dir", "with space")
        self.assertIn(f"sqlite3 '{self.base}/with space/node1/app.db'", out)
        self.assertIn("cluster stop --dir 'with space'", out)
        self.cli("cluster", "stop", "--dir", "with space")
        self.assertEqual(self.pids(), {})

    def test_two_starts_at_once_do_not_mix(self):
        with subprocess.Popen([str(CLI), "cluster", "start", "--base-port", str(self.port),
                               "--timeout", "60"], cwd=self.base, stderr=subprocess.DEVNULL,
                              stdout=subprocess.DEVNULL,
                              env=self.environment({"FAKE_NOT_READY": "1"})) as first:
            wait_until("the first one's nodes", lambda: len(self.pids()) == 3)
            before = self.pids()
            _, err = self.cli("cluster", "start", code=REFUSED)
            self.assert_one_line(err, "another 'cluster start'")
            self.assertIsNone(first.poll())
            first.terminate()
        self.assertEqual(self.pids(), before)

    def test_a_daemon_that_is_not_there_is_one_line(self):
        _, err = self.start(code=USAGE, FLOTILLAD="/no/such/flotillad")
        self.assert_one_line(err, "/no/such/flotillad")
        self.assertFalse(self.run_dir.exists())

    def test_even_numbers_and_one_node_work(self):
        for nodes in (1, 2):
            self.start("--nodes", str(nodes), "--dir", f"of{nodes}")
            self.assertEqual(len(self.pids()), nodes)
            self.cli("cluster", "stop", "--dir", f"of{nodes}")


class TestStop(CliTest):

    def test_stop_ends_exactly_these_and_keeps_the_data(self):
        self.start()
        (self.run_dir / "node1" / "app.db").write_text("data")
        out, _ = self.cli("cluster", "stop")
        self.assertIn("stopped 3 of 3", out)
        self.assertEqual(self.pids(), {})
        self.assertEqual((self.run_dir / "node1" / "app.db").read_text(), "data")
        self.assertEqual(list(self.run_dir.glob("*/*.pid")), [])
        out, _ = self.cli("cluster", "stop")
        self.assertIn("no node was running", out)

    def test_stop_returns_only_when_the_ports_are_free(self):
        self.start(FAKE_LINGER="2")
        self.cli("cluster", "stop")
        socket.create_server(("127.0.0.1", self.port + 11)).close()

    def test_a_stale_pid_file_does_no_harm_to_a_stranger(self):
        self.start()
        self.cli("cluster", "stop")
        # A stranger that even mentions the directory, but is no flotillad.
        with subprocess.Popen(["sleep", "1000"]) as stranger, subprocess.Popen(
                [sys.executable, "-c", "import time; time.sleep(1000)", "--dir",
                 str(self.run_dir / "node2")]) as namesake:
            try:
                (self.run_dir / "node1" / "flotillad.pid").write_text(f"{stranger.pid}\n")
                (self.run_dir / "node2" / "flotillad.pid").write_text(f"{namesake.pid}\n")
                (self.run_dir / "node3" / "flotillad.pid").write_text("1\n")
                out, _ = self.cli("cluster", "stop", "--force")
                self.assertIn("no node was running", out)
                self.assertIsNone(stranger.poll())
                self.assertIsNone(namesake.poll())
                (self.run_dir / "node1" / "flotillad.pid").write_text(f"{stranger.pid}\n")
                (self.run_dir / "node2" / "flotillad.pid").write_text("nonsense")
                self.cli("cluster", "start")
                self.assertIsNone(stranger.poll())
                self.assertEqual(sorted(self.pids()), [1, 2, 3])
            finally:
                stranger.kill()
                namesake.kill()

    def test_one_that_does_not_end_is_reported_and_force_ends_it(self):
        self.start(FAKE_KEEP="2")
        kept = self.pids()[2]
        self.cli("cluster", "stop", "--timeout", "1", code=TIMEOUT)
        wait_until("the others to end", lambda: self.pids() == {2: kept})
        _, err = self.cli("cluster", "stop", "--timeout", "1", code=TIMEOUT)
        self.assert_one_line(err, "node 2", str(kept), "--force")
        self.assertEqual(self.pids(), {2: kept})
        self.cli("cluster", "stop", "--force")
        self.assertEqual(self.pids(), {})


class TestHealthy(CliTest):
    """Questions to one cluster that is well; it is the same for all of them."""

    @classmethod
    def setUpClass(cls):
        cls.shared = cls("test_every_node_is_a_line")
        cls.shared.make_place()
        cls.addClassCleanup(cls.shared.doCleanups)
        cls.shared.start()

    def setUp(self):
        self.base, self.port, self.pids_seen = (self.shared.base, self.shared.port,
                                                self.shared.pids_seen)

    def test_every_node_is_a_line(self):
        out, err = self.cli("status")
        self.assertEqual(err, "")
        self.assertEqual(out.splitlines()[0].split(), [
            "NODE", "ADDRESS", "ROLE", "TERM", "INDEX", "APPLIED", "LAG", "DATABASES/TXID",
            "READY", "HEALTH", "ERRORS"])
        self.assertEqual(self.row(out, "1"), [
            "1", f"127.0.0.1:{self.port}", "leader", "7", "42", "42", "0", "app",
            "9007199254740993", "yes", "healthy", "-"])
        self.assertEqual(self.row(out, "2")[6], "2")
        self.assertEqual(self.cli("cluster", "status")[0], out)
        nodes = ",".join([self.http(1), f"http://{self.http(2)}/", self.http(3)])
        self.assertEqual(self.cli("status", "--nodes", nodes)[0], out)

    def on_terminal(self, **extra):
        """What `flotilla status` writes to a terminal."""
        main, other = pty.openpty()
        with subprocess.Popen([str(CLI), "status"], cwd=self.base, stdin=other, stdout=other,
                              stderr=other, env=self.environment(extra)) as process:
            os.close(other)
            text = b""
            try:
                while select.select([main], [], [], 20)[0]:
                    piece = os.read(main, 65536)
                    if not piece:
                        break
                    text += piece
            except OSError:
                pass  # a terminal that nobody has open any more
            os.close(main)
            process.wait(timeout=20)
        return text

    def test_colour_only_on_a_terminal_that_wants_it(self):
        self.assertNotIn("\033", self.cli("status")[0])
        self.assertIn(b"\033[32m", self.on_terminal(TERM="xterm"))
        self.assertNotIn(b"\033", self.on_terminal(TERM="xterm", NO_COLOR="1"))
        self.assertNotIn(b"\033", self.on_terminal(TERM="dumb"))

    def test_the_leaders_view(self):
        out, err = self.cli("sync-status")
        self.assertEqual(err, "")
        self.assertIn(f"leader: node 1 at 127.0.0.1:{self.port}, term 7", out)
        row = self.row(out, "2")
        self.assertEqual(row[:6], ["2", f"127.0.0.1:{self.port + 10}", "healthy", "40", "40", "2"])
        self.assertEqual(self.cli("cluster", "sync-status")[0], out)
        document = json.loads(self.cli("sync-status", "-o", "json")[0])
        self.assertEqual(document["followers"][0]["id"], 2)

    def test_a_follower_leads_to_the_leader(self):
        for option in ("--nodes", "--leader"):
            out, _ = self.cli("cluster", "sync-status", option, self.http(3))
            self.assertIn("leader: node 1", out)
        self.cli("sync-status", "--dir", "none", "--leader", self.http(1))
        self.cli("sync-status", "--leader", "127.0.0.1:1", code=UNREACHABLE)

    def test_to_the_end_with_bytes_beside_the_size(self):
        for target in ("2", f"127.0.0.1:{self.port + 10}"):
            out, err = self.cli("resync", "--target", target)
            self.assertEqual(self.row(out, "app"), [
                "app", "finished", "1000", "3", "12", "KiB", "3.9", "MiB", "300", "ms", "-"])
            self.assertIn("node 1 to node 2", err)
        document = json.loads(self.cli("cluster", "resync", "--target", "2", "-o", "json")[0])
        self.assertEqual([r["result"] for r in document], ["finished"])

    def test_a_follower_given_as_leader_leads_to_the_leader(self):
        self.cli("resync", "--target", "2", "--leader", self.http(3))


class TestWhere(CliTest):
    """Which nodes are asked. Every test begins with three that run in ./run."""

    def setUp(self):
        super().setUp()
        self.start()
        self.list = ", ".join(map(self.http, (1, 2, 3)))
        with sqlite3.connect(self.base / "f.db") as db:
            db.execute("CREATE TABLE t(x)")
        db.close()

    def nodes_asked(self, *arguments, **extra):
        told = json.loads(self.cli("status", "-o", "json", *arguments, **extra)[0])
        return [n["http"] for n in told["nodes"]]

    def config(self, *nodes):
        members = ",".join(f"{n}=127.0.0.1:{self.port + 10 * (n - 1)}" for n in nodes)
        path = self.base / "flotillad.conf"
        path.write_text(f'id = {nodes[0]};\nmembers = "{members}";\ndir = "{self.base}/none";\n')
        return str(path)

    def test_every_command_takes_the_same_options(self):
        for command in ABOUT_A_CLUSTER:
            for where in ("--dir", "--socket"):
                with self.subTest(command, where=where):
                    _, err = self.cli(*command, "--timeout", "3", "-o", "json", where,
                                      str(self.base / "none"), code=None)
                    self.assertIn("none", err)
                    self.assertNotIn("option", err)
            _, err = self.cli(*command, "--dir", "x", "--nodes", "y:1", code=USAGE)
            self.assert_one_line(err, "not both")

    def test_whoever_needs_the_leader_takes_its_address(self):
        self.cli("cluster", "stop")
        for command in (["sync-status"], ["member", "list"], ["resync", "--node", "1"],
                        ["transfer"], ["drop", "app"]):
            _, err = self.cli(*command, "--leader", self.http(3), code=UNREACHABLE)
            self.assertIn(self.http(3), err)
            self.assertNotIn(self.http(1), err)

    def test_blanks_do_not_matter_in_a_list(self):
        three = [self.http(n) for n in (1, 2, 3)]
        self.assertEqual(self.nodes_asked("--nodes", self.list), three)
        self.assertEqual(self.nodes_asked("--nodes", *self.list.split()), three)
        self.assertEqual(self.nodes_asked("--nodes", f" {self.http(1)} ,\t{self.http(2)}, "), three[:2])

    def test_the_first_source_that_is_there_counts(self):
        config = self.config(2, 3)
        one, two, three = map(self.http, (1, 2, 3))
        self.assertEqual(self.nodes_asked(), [one, two, three])
        self.assertEqual(self.nodes_asked(FLOTILLA_CONFIG=config), [one, two, three])  # as the nodes say
        self.assertEqual(self.nodes_asked(FLOTILLA_CONFIG=config, FLOTILLA_NODES=f"{three}, {one}"),
                         [three, one])
        self.assertEqual(self.nodes_asked("--nodes", two, FLOTILLA_CONFIG=config,
                                          FLOTILLA_NODES=one), [two])
        _, err = self.cli("status", FLOTILLA_CONFIG=config)
        self.assert_one_line(err, config, "--dir ./run")
        self.assertEqual(self.cli("status", FLOTILLA_NODES=self.list)[1], "")
        out, err = self.cli("status", "--help", FLOTILLA_NODES=one)
        self.assertIn(f"Now that is FLOTILLA_NODES:\n  {one}\n", out)
        self.assertEqual(err, "")

    def test_http_elsewhere_in_the_configuration_counts_for_all(self):
        config = pathlib.Path(self.config(1, 2))
        text = config.read_text()
        config.write_text(text + f'http = "0.0.0.0:{self.port + 5}";\n')
        out, _ = self.cli("status", "--help", FLOTILLA_CONFIG=str(config))
        self.assertIn(f"  127.0.0.1:{self.port + 5} 127.0.0.1:{self.port + 15}\n", out)

    def test_the_configuration_is_read_however_it_was_saved(self):
        config = pathlib.Path(self.config(2, 3))
        config.write_text(config.read_text().replace("\n", "\r\n") + "# the end", encoding="utf-16")
        self.assertEqual(self.nodes_asked(FLOTILLA_CONFIG=str(config)), [self.http(n) for n in (1, 2, 3)])

    def test_a_source_that_does_not_help_is_named(self):
        self.cli("cluster", "stop")
        nobody = self.http(1)
        for command in ABOUT_A_CLUSTER:
            with self.subTest(command):
                _, err = self.cli(*command, code=UNREACHABLE, FLOTILLA_NODES=nobody)
                self.assertIn("these addresses are from FLOTILLA_NODES", err)
        self.assertIn("from ./run", self.cli("status", code=UNREACHABLE)[1])
        broken = self.base / "broken.conf"
        broken.write_text("id = 1;\nmembers =\n")
        self.assertIn(f"{broken}:", self.cli("status", code=USAGE, FLOTILLA_CONFIG=str(broken))[1])


class TestStatus(CliTest):

    def test_one_that_is_down_or_not_ready_is_named_and_the_exit_code_is_1(self):
        self.start_unready(FAKE_NOT_READY="3", FAKE_REASON="bad\x1b[2Jscreen")
        os.kill(self.pids()[2], signal.SIGKILL)
        wait_until("the end of node 2", lambda: 2 not in self.pids())
        out, _ = self.cli("status", code=REFUSED)
        self.assertIn("cannot reach: Connection refused", out)
        self.assertEqual(self.row(out, "2")[1], self.http(2))
        self.assertIn("bad?[2Jscreen", out)  # a node cannot write to the terminal
        document = json.loads(self.cli("status", "-o", "json", code=REFUSED)[0])
        self.assertFalse(document["healthy"])
        self.assertEqual([n["reachable"] for n in document["nodes"]], [True, False, True])
        self.assertIsNone(document["nodes"][1]["status"])
        self.assertEqual(document["nodes"][0]["status"]["term"], 7)

    def test_one_that_is_ready_and_names_an_error_is_1(self):
        self.start(FAKE_DISK_LOW="2")
        out, _ = self.cli("status", code=REFUSED)
        self.assertEqual(self.row(out, "2")[-4:], ["yes", "healthy", "disk", "low"])
        self.assertFalse(json.loads(self.cli("status", "-o", "json", code=REFUSED)[0])["healthy"])

    def test_open_nodes_are_told_with_what_ends_it(self):
        for certified, bare in (("", "1, 2, 3"), ("1,3", "2"), ("1,2,3", "")):
            self.start(FAKE_OPEN=certified)
            out, _ = self.cli("status")
            self.assertIn("whoever reaches node 1, 2, 3 can read and change everything", out)
            self.assertEqual(f"give certificates to node {bare}, with" in out, bare != "")
            self.assertEqual("cert require" in out, bare == "")
            self.cli("cluster", "stop")

    def test_none_that_answers_is_3(self):
        self.start()
        self.cli("cluster", "stop")
        for command in ("status", "sync-status", "resync --target 2"):
            self.cli(*command.split(), code=UNREACHABLE)

    @suite.benchmark
    @suite.alone
    def test_one_that_hangs_does_not_hang_the_command(self):
        self.start_unready(FAKE_HANG="3")
        begin = time.monotonic()
        out, _ = self.cli("status", code=REFUSED)
        suite.speed("status beside a node that hangs", time.monotonic() - begin, 9)
        self.assertEqual(self.row(out, "1")[2], "leader")
        self.assertIn("cannot reach", out)

    def test_proxies_in_the_environment_are_not_asked(self):
        self.start(http_proxy="http://127.0.0.1:1")
        self.cli("status", http_proxy="http://127.0.0.1:1", ALL_PROXY="http://127.0.0.1:1")


class TestSyncStatus(CliTest):

    def test_no_leader_is_1(self):
        self.start_unready(FAKE_LEADER="0")
        out, err = self.cli("sync-status", code=REFUSED)
        self.assertEqual(out, "")
        self.assert_one_line(err, "no leader")


class TestDrop(CliTest):

    def test_a_lost_answer_is_an_unknown_outcome(self):
        self.start()
        for name in "app", "a*":
            _, err = self.cli("drop", name, "--yes", code=TIMEOUT)
            self.assertIn("the outcome is unknown", err)
            self.assertNotIn("not removed", err)


class TestResync(CliTest):

    def test_refusals_give_the_reason(self):
        self.start()
        out, err = self.cli("resync", "--target", "9 9&x=%", code=REFUSED)
        self.assertEqual(out, "")
        self.assert_one_line(err, "HTTP 404", "no member 9 9&x=%")
        self.cli("cluster", "stop")
        self.start(FAKE_RESYNC="409")
        _, err = self.cli("resync", "--target", "2", code=REFUSED)
        self.assert_one_line(err, "HTTP 409", "one is running")

    def test_one_that_the_leader_does_not_send_is_seen_to_its_end(self):
        self.start(FAKE_SOURCE="3")
        out, err = self.cli("resync", "--target", "2")
        self.assertEqual(self.row(out, "app")[:2], ["app", "finished"])
        self.assertIn("node 3 to node 2", err)

    def test_a_late_answer_does_not_end_the_wait(self):
        self.start(FAKE_RESYNC="late")
        out, err = self.cli("resync", "--target", "2")
        self.assertEqual(self.row(out, "app")[:2], ["app", "finished"])
        self.assertIn("asking again", err)

    def test_a_failed_one_is_1(self):
        self.start(FAKE_RESYNC="fail")
        out, _ = self.cli("resync", "--target", "2", code=REFUSED)
        self.assertIn("failed", out)
        self.assertIn("out of memory", out)

    def test_one_without_an_end_is_4(self):
        self.start(FAKE_RESYNC="slow")
        _, err = self.cli("resync", "--target", "2", "--timeout", "1", code=TIMEOUT)
        self.assertIn("is still running", err)
        self.cli("cluster", "stop")
        self.start(FAKE_RESYNC="never")
        _, err = self.cli("resync", "--target", "2", "--timeout", "1", code=TIMEOUT)
        self.assertIn("has not begun", err)


class TestDrain(CliTest):

    def test_a_node_that_is_gone_after_the_order_is_4(self):
        self.start()
        out, err = self.cli("drain", "--node", "2", "--timeout", "1", code=TIMEOUT)
        self.assertEqual(out, "")
        self.assert_one_line(err, self.http(2), "does not answer any more")


class TestBackup(CliTest):

    def test_it_asks_the_follower_that_is_furthest(self):
        self.start(FAKE_BEHIND="2")
        _, err = self.cli("backup", "app", "copy.db", code=REFUSED)  # the fake has no backups
        self.assert_one_line(err, f"{self.http(3)} refused")


class TestVerify(CliTest):

    def history(self, *operations, name="h.jsonl"):
        """A file of operations, one after the other, each by a process of its own."""
        lines = [json.dumps({"process": i, "op": 1, "start_ns": 10 * i, "end_ns": 10 * i + 5,
                             "outcome": "ok", **o}) for i, o in enumerate(operations)]
        (self.base / name).write_text("".join(line + "\n" for line in lines))
        return name

    WRITE = {"kind": "register", "key": "x", "f": "write", "value": 1}
    READ = {"kind": "register", "key": "x", "f": "read", "value": 1}
    STALE = {"kind": "register", "key": "x", "f": "read", "value": None}
    ADD = {"kind": "counter", "f": "add", "value": 1}
    COUNT = {"kind": "counter", "f": "read", "value": 1, "final": True}

    def test_valid_is_0_and_names_each_checker(self):
        out, err = self.cli("verify", "--history",
                            self.history(self.WRITE, self.READ, self.ADD, self.COUNT))
        self.assertEqual(self.row(out, "register")[:4], ["register", "valid", "2", "0"])
        self.assertEqual(self.row(out, "counter")[:4], ["counter", "valid", "2", "0"])
        self.assertEqual(err, "")

    def test_violated_is_1_with_the_operations(self):
        out, _ = self.cli("verify", "--history", self.history(self.WRITE, self.STALE), code=REFUSED)
        self.assertEqual(self.row(out, "register")[1], "invalid")
        self.assertIn("register: not linearizable", out)
        self.assertIn("(h.jsonl:1)", out)
        self.assertIn("(h.jsonl:2)", out)

    def test_json_says_the_same(self):
        out, _ = self.cli("verify", "--history", self.history(self.WRITE, self.STALE), "-o",
                          "json", code=REFUSED)
        verdict, = json.loads(out)["verdicts"]
        self.assertEqual((verdict["checker"], verdict["verdict"], verdict["judged"],
                          verdict["found"]), ("register", "invalid", 2, 1))
        self.assertEqual(verdict["findings"][0]["anomaly"], "not linearizable")

    def test_files_are_merged(self):
        a = self.history(self.WRITE, name="a")
        b = self.history({**self.STALE, "process": 7, "start_ns": 50, "end_ns": 60}, name="b")
        self.cli("verify", "--history", f"{a},{b}", code=REFUSED)

    def test_what_cannot_be_decided_is_4_never_0(self):
        no_read = self.history(self.WRITE)
        self.cli("verify", "--history", no_read, code=TIMEOUT)
        self.cli("verify", "--history", no_read, "--checker", "bank", code=TIMEOUT)
        self.cli("verify", "--history", self.history(), code=TIMEOUT)
        self.cli("verify", "--db", "no.db,no2.db", code=TIMEOUT)

    def test_wrong_usage_and_malformed_files_are_2(self):
        (self.base / "bad").write_text("{}\n")
        good = self.history(self.WRITE, self.READ)
        for arguments, part in ((["--history", "bad"], "bad:1: "), (["--history", "none"], "none: "),
                                (["--history", good, "--checker", "magic"], "no checker magic"),
                                (["--history", f"{good},"], "--history takes"),
                                (["--checker", "all"], "--checker needs"),
                                (["--history", self.history({"kind": "regster"}, name="typo")],
                                 "no checker handles")):
            out, err = self.cli("verify", *arguments, code=USAGE)
            self.assertEqual(out, "")
            self.assert_one_line(err, part)

    def test_databases_are_compared(self):
        for i, value in enumerate((1, 1, 2)):
            with sqlite3.connect(self.base / f"{i}.db") as db:
                db.execute("CREATE TABLE t(x)")
                db.execute("INSERT INTO t VALUES(?)", (value,))
            db.close()
        out, _ = self.cli("verify", "--db", "0.db,1.db")
        self.assertEqual(self.row(out, "convergence")[:4], ["convergence", "valid", "2", "0"])
        out, _ = self.cli("verify", "--db", "0.db,1.db,2.db", code=REFUSED)
        self.assertIn("pages 2 differ", out)


class TestFixture(CliTest):
    def test_a_terminated_test_leaves_no_daemons(self):
        program = "import fixture, signal; t = fixture.CliTest(); t.setUp(); t.start(); " \
                  "print(*t.pids().values(), flush=True); signal.raise_signal(signal.SIGTERM)"
        done = subprocess.run([sys.executable, "-Bc", program], cwd=pathlib.Path(__file__).parent, timeout=100,
                              capture_output=True, text=True, env={**os.environ, "TEST_BUILDDIR": CLI.parents[1].resolve()})
        self.assertEqual([command_line(pid) for pid in done.stdout.split()], [[]] * 3, done.stderr)


if __name__ == "__main__":
    suite.main()
