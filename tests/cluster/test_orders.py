#!/usr/bin/python3
"""Orders that somebody has typed wrong end at once, say why, and leave everything as it
was; what one bad node, line or name does stays with that one."""
import os
import pathlib
import re
import shutil
import socket
import ssl
import subprocess
import threading
import unittest

import harness
import suite
from harness import Timed, wait_for
from ports import free_base_port
from test_membership import MembershipTest

STRANGER_ID = 61003  # a number that nobody has


class Listener:
    """A port where somebody listens and says what the test wants; b"": nothing."""

    def __init__(self, answer=b""):
        self.socket = socket.create_server(("127.0.0.1", 0))
        self.port = self.socket.getsockname()[1]
        self.answer = answer
        self.open = []
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self):
        try:
            while True:
                connection, _ = self.socket.accept()
                self.open.append(connection)
                connection.sendall(self.answer)
        except OSError:
            pass  # closed

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.socket.close()
        for connection in self.open:
            connection.close()


class TestAddresses(MembershipTest):

    def begin(self, *arguments):
        """An order that goes on."""
        running = ",".join(f"127.0.0.1:{n.http_port}" for n in self.cluster)
        command = subprocess.Popen([str(harness.CLI), "member", *arguments, "--nodes", running],
                                   stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                                   stderr=subprocess.STDOUT, text=True,
                                   env=harness.child_environment())
        harness.started_processes.append(command)
        return command

    def change(self):
        """What the leader says of the last order; nothing before the first."""
        return self.cluster.leader().http("/_raft/members")[1]["change"] or {"running": False, "step": ""}

    @suite.benchmark
    def test_a_wrong_address_is_refused_with_its_reason(self):
        """Whoever is there instead, the log has heard nothing of it, and the next order is
        taken at once."""
        leader, other = self.cluster.leader(), self.cluster.followers()[0]
        free = free_base_port(1)
        with Listener(b"220 mail.example.org ESMTP\r\n") as mail:
            for order, reason in (
                    (["add", f"4=127.0.0.1:{free}"], "no node answers"),
                    (["add", f"4=127.0.0.1:{leader.http_port}"], f"node {leader.id}"),
                    (["add", f"4=127.0.0.1:{other.http_port}"], f"node {other.id}"),
                    (["add", f"4=localhost:{other.port}"], f"node {other.id}"),
                    (["add", f"4=localhost:{leader.port}"], f"node {leader.id}"),
                    (["add", f"4=127.0.0.1:{mail.port}"], f"127.0.0.1:{mail.port}"),
                    (["address", f"{other.id}=127.0.0.1:{free}"], "no node answers"),
                    (["address", f"{leader.id}=127.0.0.1:{free}"], "no node answers"),
                    (["address", f"{leader.id}=localhost:{other.port}"], f"node {other.id}")):
                with self.subTest(order), Timed() as t:
                    self.assertIn(reason, self.member(*order, code=1))
                suite.speed("refusing a wrong address", t.seconds, 15)
        self.assertNotIn("event=member id=4", leader.log())
        self.assertEqual({i: m["address"] for i, m in self.member("list").items()},
                         {n.id: f"127.0.0.1:{n.port}" for n in self.cluster})

    def test_a_loopback_address_is_for_one_machine_only(self):
        """0x7f000001 is 127.0.0.1, but does not look like it: it stands for another machine."""
        other = self.cluster.followers()[0]
        self.member("address", f"{other.id}=0x7f000001:{other.port}")
        self.assertIn("is a loopback address",
                      self.member("add", f"4=127.0.0.1:{free_base_port(1)}", code=1))

    def test_another_number_is_corrected(self):
        new = self.new_node(4)
        self.assertIn("4", self.member("add", f"5=127.0.0.1:{new.port}", code=1))
        self.assertEqual(self.member("add", f"4=127.0.0.1:{new.port}")[4]["role"], "voter")

    @suite.alone
    def test_an_order_that_waits_is_taken_back_at_once(self):
        """--force waits for a node that does not run yet; nobody else's change comes
        between, and 'remove' ends it."""
        port = free_base_port(1)
        waiting = self.begin("add", f"4=127.0.0.1:{port}", "--force")
        wait_for("the order", lambda: self.change()["running"])
        self.assertIn("member remove 4", self.member("add", f"5=127.0.0.1:{port}", code=1))
        with Timed() as t:
            self.member("remove", "4")
        suite.assert_deadline(t.seconds, 3 * harness.SLOWNESS)
        self.assertIn("remove node 4", waiting.communicate(timeout=20 * harness.SLOWNESS)[0])
        self.assertEqual(waiting.returncode, 4)

    @suite.alone
    def test_taken_back_while_somebody_is_silent(self):
        """Who listens and says nothing holds up no other order."""
        with Listener() as silent:
            waiting = self.begin("add", f"4=127.0.0.1:{silent.port}", "--force")
            wait_for("it to be asked", lambda: silent.open)
            with Timed() as t:
                self.member("remove", "4")
            suite.assert_deadline(t.seconds, 3 * harness.SLOWNESS)
            waiting.communicate(timeout=20 * harness.SLOWNESS)

    def test_a_node_that_is_started_later(self):
        node = harness.Node(self.cluster, 4, free_base_port(1))
        waiting = self.begin("add", f"4=127.0.0.1:{node.port}", "--force")
        wait_for("the order", lambda: "no node answers" in self.change()["step"])
        self.new_node(4, port=node.port)
        output = waiting.communicate(timeout=60 * harness.SLOWNESS)[0]
        self.assertEqual(waiting.returncode, 0, output)

    @suite.alone
    def test_a_member_that_never_came_back_is_removed_while_it_is_added(self):
        """It was let in, and died before it had the data."""
        new = self.new_node(4)
        self.fill(self.cluster.leader())
        self.member("add", f"4=127.0.0.1:{new.port}", "--standby")
        new.kill()
        waiting = self.begin("promote", "4")
        wait_for("the order", lambda: self.change()["verb"] == "promote")
        with Timed() as t:
            self.assertNotIn(4, self.member("remove", "4"))
        suite.assert_deadline(t.seconds, 5 * harness.SLOWNESS)
        waiting.communicate(timeout=20 * harness.SLOWNESS)

    def test_transfer_names_who_leads(self):
        target = self.cluster.followers()[0]
        done = self.cluster.cli("transfer", "--target", str(target.id), "--dir", str(self.cluster.dir))
        self.assertEqual(done.stdout, f"node {target.id} at 127.0.0.1:{target.http_port} leads\n")


class TestNeverThere(harness.ClusterTest):

    by_hand = True

    @classmethod
    def setUpClass(cls):
        cls.cluster = harness.Cluster(3, by_hand=True)
        present = cls.cluster[1], cls.cluster[2]
        for node in present:
            node.start(wait=False, more_flags=["--new-cluster"])
        for node in present:
            node.wait_ready()

    def revive(self):
        pass

    def test_a_member_of_the_first_day_that_never_came_is_removed(self):
        """Its number is free for another then."""
        nodes = ",".join(f"127.0.0.1:{self.cluster[i].http_port}" for i in (1, 2))
        done = self.cluster.cli("member", "remove", "3", "--nodes", nodes)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertNotIn(str(self.cluster[3].port), done.stdout)
        late = self.cluster[3]
        late.start(wait=False, more_flags=["--join"])
        done = self.cluster.cli("member", "add", f"3=127.0.0.1:{late.port}", "--nodes", nodes)
        self.assertEqual(done.returncode, 0, done.stderr)
        late.wait_ready()


class TestBadNode(harness.ClusterTest):

    def start(self, code=0):
        done = self.cluster.cli("cluster", "start", "--dir", str(self.cluster.dir))
        self.assertEqual(done.returncode, code, done.stderr)
        return done.stderr

    def test_the_good_ones_stay(self):
        """Two of three work while the third is refused, and it comes back by itself."""
        identity = self.cluster[2].dir / "flotilla.id"
        good = identity.read_text()
        self.cluster.stop()
        identity.write_text("damaged")
        error = self.start(code=1)
        self.assertIn("flotilla.id is damaged", error)
        self.assertIn("nodes 1, 3 of 3 run", error)
        self.assertIn(self.cluster.leader().id, (1, 3))
        before = self.cluster[1].pid()
        identity.write_text(good)
        self.start()
        self.assertEqual(self.cluster[1].pid(), before)
        self.assertTrue(self.cluster[2].ready())

    def wait_whole(self, node):
        """What was unreadable is learnt again."""
        wait_for("the file to be whole", lambda: sorted(re.findall(
            r"^\d+", (node.dir / "peers").read_text(), re.M)) == ["1", "2", "3"])

    def damage(self, node, lost):
        """The line of that member, in the node's file, while its daemon is away."""
        self.wait_whole(node)
        node.kill()
        peers = node.dir / "peers"
        damaged, n = re.subn(f"^{lost.id} ", "? ", peers.read_text(), flags=re.M)
        self.assertEqual(n, 1)
        peers.write_text(damaged)

    def test_one_unreadable_line_of_peers_keeps_nobody_out(self):
        """Whoever's it is, also the leader's: the node hears the log, and learns it again."""
        node = self.cluster.followers()[0]
        for lost in self.cluster:
            with self.subTest(lost=lost.id):
                told = node.log().count("event=peers_unreadable lines=1")
                self.damage(node, lost)
                node.start()
                self.assertEqual(node.log().count("event=peers_unreadable lines=1"), told + 1)
                self.cluster.wait_healthy()
                self.wait_whole(node)

    def test_clients_skip_an_unreadable_line_of_peers(self):
        """They look there for other nodes while their daemon is away."""
        self.client(1).sql("CREATE TABLE t AS SELECT 1 AS x")
        self.cluster.wait_converged(self.database)
        node, other = self.cluster.followers()
        self.damage(node, other)
        self.client(node).sql("INSERT INTO t VALUES (2)", limit=30)
        self.wait_rows(other, 2)

    def test_half_a_handshake_stops_nobody(self):
        """One that begins with TLS on the HTTP port and says no more."""
        context = ssl.create_default_context()
        sent = ssl.MemoryBIO()
        with self.assertRaises(ssl.SSLWantReadError):
            context.wrap_bio(ssl.MemoryBIO(), sent, server_hostname="localhost").do_handshake()
        with socket.create_connection(("127.0.0.1", self.cluster[1].http_port)) as s:
            s.sendall(sent.read())
            s.settimeout(10 * harness.SLOWNESS)
            self.assertTrue(s.recv(1))  # it has answered, and waits for more
            self.assertEqual(self.cluster[1].http("/livez")[0], 200)


class TestLostLineOfANewMember(MembershipTest):

    def test_it_leads_and_the_settings_do_not_name_it(self):
        """Then only the file said where it is, and who."""
        new = self.new_node(4)
        self.member("add", f"4=127.0.0.1:{new.port}")
        node = self.cluster.followers()[0]
        http = f"127.0.0.1:{new.http_port}"
        done = self.cluster.cli("transfer", "--target", "4", "--nodes", http)
        self.assertEqual(done.returncode, 0, done.stderr)
        node.kill()
        peers = node.dir / "peers"
        peers.write_text(re.sub("^4 ", "4?", peers.read_text(), flags=re.M))
        node.start()
        self.assertEqual(self.member("list")[4]["leader"], True)


class TestNames(unittest.TestCase):

    def setUp(self):
        self.base = pathlib.Path(harness.make_directory())

    def run_cli(self, *arguments, **env):
        return subprocess.run([str(harness.CLI), *arguments], text=True, capture_output=True,
                              timeout=60 * harness.SLOWNESS, cwd=self.base,
                              env=harness.child_environment(env), stdin=subprocess.DEVNULL)

    def test_a_cluster_with_a_blank_in_its_name_starts_again(self):
        name = "Größe \"1\" of 2"
        port = str(free_base_port(1))
        for _ in range(2):
            done = self.run_cli("cluster", "start", "--nodes", "1", "--base-port", port,
                                FLOTILLA_CLUSTER=name)
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertEqual(self.run_cli("cluster", "stop").returncode, 0)
        shown = self.run_cli("cert", "show", "run/node1/flotilla.pem").stdout
        self.assertIn(f"of cluster {name},", shown)

    def test_what_no_file_can_hold_is_refused_before_anything_is_written(self):
        for name in ("a\nb", "x" * 300):
            for done in (self.run_cli("cluster", "start", FLOTILLA_CLUSTER=name),
                         self.run_cli("cert", "node", "1=localhost", "--cluster", name)):
                self.assertEqual(done.returncode, 2)
                self.assertIn("1 to 63 bytes", done.stderr)
                self.assertEqual(list(self.base.iterdir()), [])


class TestAnotherUser(unittest.TestCase):

    def setUp(self):
        if os.geteuid() != 0:
            self.skipTest("other users take root")
        self.base = pathlib.Path(harness.make_directory())
        self.base.chmod(0o755)
        for program in (harness.DAEMON, harness.WORKER, harness.CLI):
            shutil.copy(program, self.base)

    def run_as(self, user, *arguments):
        return subprocess.run(["setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups",
                               str(self.base / "flotilla"), "cluster", *arguments, "--dir",
                               str(self.base / "of" / "run")], text=True, capture_output=True,
                              timeout=60 * harness.SLOWNESS, cwd=self.base, env=harness.child_environment(
                                  {"FLOTILLAD": str(self.base / "flotillad")}))

    def start(self, user):
        (self.base / "of").mkdir()
        os.chown(self.base / "of", user, user)
        done = self.run_as(user, "start", "--nodes", "1", "--base-port", str(free_base_port(1)))
        self.assertEqual(done.returncode, 0, done.stderr)

    def test_a_user_may_not_stop_what_root_started_and_is_told(self):
        self.start(0)
        done = self.run_as(STRANGER_ID, "stop")
        self.assertEqual((done.returncode, done.stdout), (1, ""))
        self.assertRegex(done.stderr, r"node 1, process \d+, belongs to root")
        self.assertIn("stopped 1 of 1", self.run_as(0, "stop").stdout)

    def test_root_stops_and_starts_what_a_user_started(self):
        """And the user goes on with it."""
        self.start(STRANGER_ID)
        self.assertIn("stopped 1 of 1", self.run_as(0, "stop").stdout)
        (self.base / "of" / "run" / "node1" / "flotillad.log").unlink()
        for user in 0, STRANGER_ID:
            done = self.run_as(user, "start")
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertIn("stopped 1 of 1", self.run_as(0, "stop").stdout)


if __name__ == "__main__":
    harness.main()
