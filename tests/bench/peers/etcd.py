"""etcd, Debian's: a key-value store on Raft."""
import base64
import shutil

from machine import ask, first_line, free_ports, package_version, wait_for
from peer import NODES, START_S, Peer


def encoded(key):
    return base64.b64encode(key.encode()).decode()


class Etcd(Peer):
    name, label, driver = "etcd", "etcd", "etcd"
    read_path = "a Range, which is linearizable by default"
    form = ("a Put of one new key over gRPC; a Txn of 100 Puts; reads are Ranges of one key, local "
            "ones with serializable")

    def __init__(self, tools, directory):
        super().__init__(tools, directory)
        self.program = shutil.which("etcd")

    def missing(self):
        if self.tools.has_driver("etcd"):
            return "" if self.program else "etcd is not installed (Debian: etcd-server)"
        return "the client was built without it (Debian: libnghttp2-dev, then configure, make clean, make)"

    def version(self):
        return first_line([self.program, "--version"]).rpartition(" ")[2] + \
            f" (Debian {package_version('etcd-server') or 'unknown'})"

    def settings(self):
        return "defaults (heartbeat 100 ms, election 1000 ms), quota-backend-bytes=8G"

    def start(self):
        self.ports = dict(zip(NODES, zip(*[iter(free_ports(2 * len(NODES)))] * 2)))
        for node in NODES:
            self.start_node(node)
        self.wait_leader()

    def peer_url(self, node):
        return f"http://{self.network.address(node)}:{self.ports[node][1]}"

    def start_node(self, node, state="new"):
        members = ",".join(f"n{i}={self.peer_url(i)}" for i in NODES)
        self.spawn_node(
            node,
            [self.program, "--name", f"n{node}", "--data-dir", self.node_dir(node),
             "--listen-client-urls", self.url(node),
             "--advertise-client-urls", self.url(node),
             "--listen-peer-urls", self.peer_url(node),
             "--initial-advertise-peer-urls", self.peer_url(node),
             "--initial-cluster", members, "--initial-cluster-state", state,
             "--quota-backend-bytes", 8 << 30, "--logger", "zap", "--log-level", "error"])

    def target(self, node):
        return f"{self.network.address(node)}:{self.ports[node][0]}"

    def url(self, node):
        return "http://" + self.target(node)

    def leader(self):
        for node in self.pids():
            try:
                status = ask(self.url(node) + "/v3/maintenance/status", {})
            except OSError:
                continue  # it is being started
            if status.get("leader", "0") == status["header"]["member_id"]:
                return node
        return 0

    def find(self, node, document):
        return ask(self.url(node) + "/v3/kv/range", document)

    def has(self, node, row):
        found = self.find(node, {"key": encoded(f"point/{row:010}"), "serializable": True,
                                 "keys_only": True})
        return bool(found.get("kvs"))

    def count(self):
        found = self.find(self.wait_leader(), {"key": encoded("load/"),
                                               "range_end": encoded("load0"), "count_only": True})
        return int(found.get("count", 0))

    def member(self, verb, document):
        url = self.url(self.wait_leader()) + f"/v3/cluster/member/{verb}"

        def answered():
            return ask(url, document)
        return wait_for(f"etcd to take the order {verb}", answered, START_S)

    def rejoin(self, node):
        """As etcd's runbook says: take the member out, add it, start it anew."""
        shutil.rmtree(self.node_dir(node))
        url = self.peer_url(node)
        members = self.member("list", {})["members"]
        gone = next(m["ID"] for m in members if m["peerURLs"] == [url])
        self.member("remove", {"ID": gone})
        self.member("add", {"peerURLs": [url]})
        self.start_node(node, state="existing")

