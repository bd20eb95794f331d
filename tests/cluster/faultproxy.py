"""Clusters whose nodes reach each other only through faultproxy.

    class TestSomething(faultproxy.PartitionTest):
        def test_a_cut(self):
            self.proxy.cut([1], [2, 3])
            ...
            self.proxy.command("heal")
            self.assert_hit("held_bytes")

The rules and what each does to a TCP connection: the head of cli/attack/proxy/faultproxy.c. The
nodes run with --members naming the proxy's ports and --listen their own; HTTP
and the clients' sockets are not touched by it. The test's cluster is healed
after each test.
"""
import itertools
import json
import signal
import socket
import subprocess

import harness
from harness import wait_for

PROXY = harness.BUILD / "cli/attack/proxy/flotilla-faultproxy"


class FaultProxy:
    """ports: {node: (what the others connect to, where the node listens)}."""

    def __init__(self, directory, ports, seed=1):
        control = f"{directory}/proxy.sock"
        self.process = subprocess.Popen(
            [str(PROXY), control, str(seed)] + [f"{n}={a}:{b}" for n, (a, b) in ports.items()],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
            env=harness.child_environment())
        harness.started_processes.append(self.process)
        if self.process.stdout.readline() != "ready\n":
            raise OSError(self.process.stderr.read())
        self.control = socket.socket(socket.AF_UNIX)
        self.control.settimeout(10 * harness.SLOWNESS)
        self.control.connect(control)
        self.answers = self.control.makefile()
        self.has_faults = False
        self.pairs = list(itertools.combinations(ports, 2))
        self.round_trip_ms = 0

    def set_round_trip(self, ms):
        """Between any two nodes. It is no fault, so it stays when they are healed."""
        self.round_trip_ms = ms
        self.command("heal")

    def command(self, *words):
        self.control.sendall((" ".join(map(str, words)) + "\n").encode())
        answer = self.answers.readline()
        assert answer and not answer.startswith("error"), f"{words}: {answer or 'proxy died'}"
        if words[0] == "heal" and self.round_trip_ms:
            for a, b in self.pairs:
                self.command("latency", a, b, self.round_trip_ms // 2)
        if words[0] != "stats":
            self.has_faults = words[0] != "heal"
        return answer

    def stats(self):
        return json.loads(self.command("stats"))

    def hits(self, what, *links):
        """How often, summed over the links given as (from, to), or over all."""
        names = [f"{a}>{b}" for a, b in links]
        return sum(counts[what] for name, counts in self.stats()["links"].items()
                   if not names or name in names)

    def between(self, rule, side, other, *numbers):
        """The rule for every pair with one node on each side."""
        for a, b in itertools.product(side, other):
            self.command(rule, a, b, *numbers)

    def cut(self, side, other):
        self.between("cut", side, other)

    def stop(self):
        self.control.close()
        self.answers.close()
        self.process.send_signal(signal.SIGTERM)
        _, errors = self.process.communicate(timeout=10 * harness.SLOWNESS)
        assert self.process.returncode == 0, f"proxy: exit {self.process.returncode}\n{errors}"


class ProxiedCluster(harness.Cluster):
    """Started without the CLI, which gives nodes one address for both."""

    proxy = None

    def start_with_free_ports(self):
        for attempt in range(3):  # another process may take a port in between
            port = harness.free_base_port(self.size, 3)
            self.nodes = {i: self.node_type(self, i, port + 10 * (i - 1))
                          for i in range(1, self.size + 1)}
            try:
                self.proxy = FaultProxy(self.base, {n.id: (n.port, n.port + 2) for n in self})
                break
            except OSError as e:
                if "in use" not in str(e) or attempt == 2:
                    raise
        members = ",".join(f"{n.id}=127.0.0.1:{n.port}" for n in self)
        for node in self:
            self.make_directory(node)
            node.argv = [str(harness.DAEMON), "--dir", str(node.dir), "--id", str(node.id),
                         "--members", members, "--listen", f"127.0.0.1:{node.port + 2}",
                         "--http", f"127.0.0.1:{node.http_port}"]
            node.start(wait=False)
        for node in self:
            node.wait_ready()

    def is_cut(self):
        return self.proxy.has_faults

    def make_directory(self, node):
        node.dir.mkdir(parents=True)

    def stop(self):
        for node in self.running():
            node.kill(signal.SIGTERM)
        codes = {n.id: n.process.wait(10) for n in self}
        harness.end_daemons(self.base)
        self.proxy.stop()
        assert set(codes.values()) == {0}, f"exit codes after TERM: {codes}"

    def leader_among(self, numbers, seconds=10):
        """The leader that these nodes follow, one of them."""
        def find():
            for i in numbers:
                status, health = self[i].http("/_raft/health", limit=1)
                if status == 200 and health["is_leader"] and self[i].ready():
                    return self[i]
            return None
        return wait_for(f"a leader among nodes {numbers}", find, seconds)

    def term(self):
        return self.leader().http("/_raft/health")[1]["term"]


class PartitionTest(harness.ClusterTest):
    """One proxied cluster for all tests of the class."""

    cluster_type = ProxiedCluster

    @classmethod
    def setUpClass(cls):
        if not PROXY.exists():
            raise AssertionError(f"{PROXY} is missing; run make first")
        super().setUpClass()

    @property
    def proxy(self):
        return self.cluster.proxy

    def setUp(self):
        super().setUp()
        self.before = self.proxy.stats()["links"]

    def tearDown(self):
        self.proxy.command("heal")
        super().tearDown()
        self.cluster.wait_healthy()

    def hits(self, what):
        """How often since the test began, over all links."""
        return self.proxy.hits(what) - sum(counts[what] for counts in self.before.values())

    def assert_hit(self, *what):
        for name in what:
            self.assertGreater(self.hits(name), 0, f"the fault never fired: {name}")
