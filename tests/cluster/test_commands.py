#!/usr/bin/python3
"""The flotilla command finds the nodes by itself, and copies databases there and back."""
import json
import os
import pty
import signal
import socket
import sqlite3
import subprocess

import faultproxy
import harness
import suite
from test_backup import BackupTest, integrity

OK, REFUSED, USAGE, UNREACHABLE, UNKNOWN = range(5)


# ---- Fixture ------------------------------------------------------------------


class CommandTest(BackupTest):
    def run_cli(self, *arguments, code=OK, cwd=None, text=True, **env):
        """(stdout, stderr), without any option that says where the cluster is."""
        done = subprocess.run([str(harness.CLI), *map(str, arguments)], text=text,
                              cwd=cwd or self.cluster.base, capture_output=True,
                              stdin=subprocess.DEVNULL, timeout=60 * harness.SLOWNESS,
                              env=harness.child_environment({**self.env, **env}))
        self.assertEqual(done.returncode, code, (arguments, done.stdout, done.stderr))
        return done.stdout, done.stderr

    def source(self, *values, name="source", **pragmas):
        path = self.file(name)
        db = sqlite3.connect(path, isolation_level=None)
        for key, value in pragmas.items():
            db.execute(f"PRAGMA {key} = {value}")
        db.execute("CREATE TABLE u(x)")
        db.executemany("INSERT INTO u VALUES (?)", [(v,) for v in values])
        db.close()
        return path

    def fill_table(self, rows=3):
        c = self.client(1)
        c.sql("CREATE TABLE t(x)")
        for i in range(rows):
            c.sql("INSERT INTO t VALUES (?)", i)
        self.cluster.wait_converged(self.database)
        return c

    def address(self, node):
        return f"127.0.0.1:{self.cluster[node].http_port}"


# ---- Tests ---------------------------------------------------------------------


class TestRestore(CommandTest):

    def test_all_nodes_have_the_old_content_and_then_the_new(self):
        self.fill_table()
        backup = self.file("backup")
        self.run_cli("backup", self.database, backup)
        c = self.client(2)
        c.sql("DELETE FROM t")
        c.sql("CREATE TABLE later(x)")
        before = int(self.cluster.wait_converged(self.database)[0])
        readers = [self.client(n) for n in (1, 2, 3)]
        for r in readers:
            r.sql("BEGIN")
            self.assertEqual(r.one("SELECT count(*) FROM t"), 0)
        told = json.loads(self.run_cli("restore", backup, self.database, "--yes", "-o", "json")[0])
        self.assertEqual(int(told["txid"]), before + 1)
        for r in readers:
            self.assertEqual(r.one("SELECT count(*) FROM t"), 0)
            r.sql("COMMIT")
        self.cluster.assert_same_bytes(self, self.database)
        for r in readers:
            self.assertEqual(r.one("SELECT count(*) FROM t"), 3)
            self.assertEqual(r.one("SELECT count(*) FROM sqlite_schema"), 1)
        c.sql("INSERT INTO t VALUES (3)")
        self.cluster.assert_same_bytes(self, self.database)

    def test_content_is_replaced_only_by_who_says_so(self):
        self.fill_table()
        path = self.source(1)
        before = self.cluster.wait_converged(self.database)
        told = self.run_cli("restore", path, self.database, code=REFUSED)[1]
        for part in (self.database, "1 table", "--yes"):
            self.assertIn(part, told)
        self.assertEqual(self.on_terminal(path, "no"), REFUSED)
        self.assertEqual(self.cluster.wait_converged(self.database), before)
        self.assertEqual(self.on_terminal(path, self.database), OK)
        self.wait_rows(3, 1, "SELECT count(*) FROM u")

    def on_terminal(self, path, answer):
        """The exit code after that answer."""
        ours, theirs = pty.openpty()
        self.addCleanup(os.close, ours)
        p = subprocess.Popen([str(harness.CLI), "restore", str(path), self.database], stdin=theirs,
                             cwd=self.cluster.base, env=harness.child_environment(self.env),
                             stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
        harness.started_processes.append(p)
        os.close(theirs)
        os.write(ours, f"{answer}\n".encode())
        self.assertIn("on all nodes", p.communicate(timeout=60 * harness.SLOWNESS)[1])
        return p.returncode

    def test_a_new_name_is_a_new_database(self):
        self.run_cli("restore", self.source(1, 2), f"{self.database}.db")
        self.wait_rows(3, 2, "SELECT count(*) FROM u")

    def test_a_file_that_does_not_do_changes_nothing(self):
        self.fill_table()
        before = self.cluster.wait_converged(self.database)
        text = self.file("text")
        text.write_text("no database" * 1000)
        for path, why in [(text, "not an SQLite database"), (self.file("none"), "cannot be read"),
                          (self.cluster.base, "not a file"),
                          (self.source(1, page_size=1024), "page_size = 4096")]:
            with self.subTest(why):
                self.assertIn(why, self.run_cli("restore", path, self.database, "--yes",
                                                code=REFUSED)[1])
        self.assertEqual(self.cluster.wait_converged(self.database), before)


class TestRestoreUnknown(CommandTest):
    cluster_type = faultproxy.ProxiedCluster
    env = {**CommandTest.env, "FLOTILLA_COMMIT_TIMEOUT": "500",
           "FLOTILLA_ELECTION": "4000"}  # the leader does not notice before

    def test_without_a_majority_the_outcome_is_unknown_and_decided_later(self):
        """The links are good enough for the lock, but the pages would take 30 s."""
        self.fill_table()
        leader = self.cluster.leader()
        others = [n for n in self.cluster if n is not leader]
        source = self.source(1)
        with harness.Client(source, extension=False) as c:
            c.sql("CREATE TABLE ballast AS SELECT randomblob(900000)")
        self.cluster.wait_converged(self.database)
        self.cluster.proxy.between("slow", [leader.id], [n.id for n in others], 30000)
        told = self.run_cli("restore", source, self.database, "--yes", "--timeout", 2,
                            "--dir", leader.dir, code=UNKNOWN)[1]
        self.assertIn("not known", told)
        self.assertEqual(self.plain(leader).one("SELECT count(*) FROM t"), 3)
        self.cluster.proxy.command("heal")
        self.client(others[0], timeout=20.0).sql("CREATE TABLE afterwards(x)")  # it is decided
        self.cluster.assert_same_bytes(self, self.database)


class TestBackup(CommandTest):

    def test_to_standard_output_come_the_bytes_and_nothing_else(self):
        self.fill(mb=2)
        path = self.file("copy")
        self.run_cli("backup", self.database, path)
        out, err = self.run_cli("backup", f"{self.database}.db", "-", text=False)
        self.assertEqual(out, path.read_bytes())
        self.assertEqual(err, b"")
        self.assertEqual(integrity(path), "ok")
        self.assertFalse((self.cluster.base / "-").exists())

    def test_a_terminal_gets_no_bytes(self):
        ours, theirs = pty.openpty()
        self.addCleanup(os.close, ours)
        done = subprocess.run([str(harness.CLI), "backup", self.database, "-"], stdout=theirs,
                              stderr=subprocess.PIPE, cwd=self.cluster.base, text=True,
                              env=harness.child_environment(self.env), timeout=60, check=False)
        os.close(theirs)
        self.assertEqual(done.returncode, USAGE, done.stderr)
        self.assertIn("terminal", done.stderr)

    def test_a_name_that_does_not_exist_is_told_with_those_that_do(self):
        self.fill_table()
        for command in (["backup", "nobody", self.file("none")], ["backup", "nobody", "-"],
                        ["drop", "nobody", "--yes"]):
            out, err = self.run_cli(*command, code=REFUSED)
            self.assertEqual(out, "")
            self.assertIn("there is no database nobody", err)
            self.assertIn(self.database, err)
        self.assertFalse(self.file("none").exists())


class TestImport(CommandTest):

    def test_the_name_may_be_that_of_the_file(self):
        path = self.source(5)
        self.run_cli("import", path, f"{self.database}.db")
        self.wait_rows(2, 5, "SELECT x FROM u")
        names = [d["name"] for d in self.cluster.leader().http("/status")[1]["databases"]]
        self.assertNotIn(f"{self.database}.db", names)

    def test_addresses_lead_to_the_node_of_this_machine(self):
        self.run_cli("import", self.source(5), self.database, "--nodes", self.address(3))
        self.wait_rows(2, 5, "SELECT x FROM u")
        told = self.run_cli("import", self.source(5, name="s2"), "other", "--nodes", self.address(3),
                            cwd="/", code=UNREACHABLE)[1]
        self.assertIn("no node of that cluster was found on this machine", told)


class TestNames(CommandTest):

    def test_each_command_takes_the_name_with_and_without_db(self):
        self.fill_table()
        for name in (self.database, f"{self.database}.db"):
            self.run_cli("verify", "--database", name)
            self.run_cli("backup", "--database", name, self.file("copy"), "--force")
            self.run_cli("restore", self.file("copy"), name, "--yes")
        self.run_cli("drop", name, "--yes")
        self.assertNotIn(self.database, self.run_cli("status", "--databases")[0])


class TestStatus(CommandTest):

    def test_all_databases_are_listed_in_order(self):
        names = [f"{self.database}{i}" for i in (1, 2, 10, 3, 4)]
        for i, name in enumerate(names):
            c = self.client(1, name)
            c.sql("CREATE TABLE t(x)")
            c.sql("INSERT INTO t VALUES (zeroblob(?))", 100000 * i)
            self.cluster.wait_converged(name)
        self.assertIn("--databases", self.run_cli("status")[0])
        rows = [line.split() for line in self.run_cli("status", "--databases")[0].splitlines()
                if line.startswith(self.database)]
        self.assertEqual([r[0] for r in rows],
                         [f"{self.database}{i}" for i in (1, 2, 3, 4, 10)])
        self.assertEqual({r[-1] for r in rows}, {"good"})
        told = json.loads(self.run_cli("status", "--databases", "-o", "json")[0])["databases"]
        told = {d["name"]: d for d in told}
        last = told[names[-1]]
        self.assertGreater(last["size_bytes"], 400000)
        self.assertEqual(last["txid"], self.cluster.wait_converged(names[-1])[0])
        self.assertEqual([n["id"] for n in last["nodes"]], [1, 2, 3])

    def test_a_dead_member_counts_whoever_is_asked(self):
        for dead in self.cluster.followers()[0], self.cluster.leader():
            dead.kill()
            self.cluster.leader()
            for node in (n for n in self.cluster if n is not dead):
                node.wait_ready()
                asked = "--nodes", self.address(node.id)
                self.assertIn(f"Node {dead.id} (127.0.0.1:{dead.port}) is missing",
                              self.run_cli("status", *asked, code=1)[0])
                told = json.loads(self.run_cli("status", *asked, "-o", "json", code=1)[0])
                self.assertEqual((told["healthy"], list(told["missing"])), (False, [str(dead.id)]))
            dead.start()
            for node in self.cluster:
                harness.wait_for("exit code 0", lambda n=node: self.cluster.cli(
                    "status", "--nodes", self.address(n.id)).returncode == 0, 20)


class TestDrop(CommandTest):

    def test_without_a_terminal_it_needs_yes(self):
        name = f"folder/{self.database}.db"
        self.run_cli("create", name)
        self.assertIn("add --yes to confirm", self.run_cli("drop", name, code=1)[1])
        self.assertIn("already exists", self.run_cli("create", name)[0])

    def test_a_script_for_release_29291c4_still_drops_without(self):
        self.fill_table()
        self.assertIn("scripts should give --yes", self.run_cli("drop", self.database)[1])
        self.assertFalse(self.cluster.leader().db(self.database).exists())


class TestWhere(CommandTest):

    def nodes_asked(self, *arguments, **more):
        told = json.loads(self.run_cli("status", "-o", "json", *arguments, **more)[0])
        return [n["status"]["node_id"] for n in told["nodes"]]

    def test_a_nodes_own_directory_leads_to_all(self):
        own = self.cluster[2].dir
        self.assertEqual(self.nodes_asked("--dir", own), [1, 2, 3])
        self.assertEqual(self.nodes_asked("--socket", own), [1, 2, 3])
        self.assertEqual(self.nodes_asked(cwd=own), [1, 2, 3])

    def test_the_configuration_file_of_the_node_leads_to_all(self):
        conf = self.file("conf")
        members = ",".join(f"{n.id}=127.0.0.1:{n.port}" for n in self.cluster)
        conf.write_text(f'id = 1;\ndir = "{self.cluster[1].dir}";\n')
        self.assertEqual(self.nodes_asked(cwd="/", FLOTILLA_CONFIG=str(conf)), [1, 2, 3])
        conf.write_text(f'id = 1;\nmembers = "{members}";\nhttp = "{self.address(1)}";\n')
        self.assertEqual(self.nodes_asked(cwd="/", FLOTILLA_CONFIG=str(conf)), [1, 2, 3])
        self.assertIn(str(conf), self.run_cli("status", "--help", cwd="/",
                                              FLOTILLA_CONFIG=str(conf))[0])


class TestMembersPort(CommandTest):

    def ask(self, request):
        """All of the answer; the node ends the connection, or leaves it to us."""
        with socket.create_connection(("127.0.0.1", self.cluster[1].port), timeout=20) as s:
            s.sendall(request)
            s.shutdown(socket.SHUT_WR)
            told = b""
            while piece := s.recv(4096):
                told += piece
        return told

    @suite.benchmark
    def test_who_speaks_http_is_told_where(self):
        for request in (b"GET / HTTP/1.1\r\n\r\n", b"HEAD", b"POST /x HTTP/1.1\r\n\r\n" + b"a" * 9000):
            with self.subTest(request[:10]), harness.Timed() as took:
                told = self.ask(request)
                self.assertTrue(told.startswith(b"HTTP/1.1 400 "), told)
                self.assertIn(self.address(1).encode(), told)
                self.assertLess(len(told), 400)
            suite.speed("an answer to HTTP on the nodes' port", took.seconds, 3)

    def test_who_does_not_stop_sending_is_cut_off(self):
        with socket.create_connection(("127.0.0.1", self.cluster[1].port), timeout=20) as s:
            with self.assertRaises(ConnectionError):
                for _ in range(1000):
                    s.sendall(b"GET / HTTP/1.1\r\n" * 4096)
        self.assertTrue(self.cluster[1].ready())

    def test_the_commands_show_it(self):
        port = f"127.0.0.1:{self.cluster[1].port}"
        for address, told in ((port, "one port above"), (f"http://{port}", self.address(1))):
            self.assertIn(told, self.run_cli("status", "--nodes", address, code=REFUSED)[0])
            for command in (["sync-status"], ["backup", "app", "-"], ["drop", "app", "--yes"]):
                self.assertIn(told, self.run_cli(*command, "--nodes", address, code=REFUSED)[1])


class TestCreate(harness.ClusterTest):
    env = harness.PATIENT

    def test_an_unanswered_request_stays_in_doubt_when_no_leader_is_found(self):
        own, *others = *self.cluster.followers(), self.cluster.leader()
        for node in others:
            node.kill(signal.SIGSTOP)
        done = self.cluster.cli("create", self.database, "--dir", str(own.dir), "--timeout", "2")
        for node in others:
            node.kill(signal.SIGCONT)
        self.assertEqual(done.returncode, 4, done.stderr)
        self.assertIn("may have been created", done.stderr)


if __name__ == "__main__":
    harness.main()
