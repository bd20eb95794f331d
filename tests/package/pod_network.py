"""The network of a Kubernetes cluster: a bridge, an address for each pod, and names.

It is as unkind as a real one. No address is given twice. What is sent to a pod that is gone
vanishes without an error. And for LAG seconds after a pod has started, its name has the old
address, or none.
"""
import collections
import ctypes
import socket
import struct
import subprocess
import threading
import time

from container import WITH_THIS_THREAD

CLONE_NEWNET = 0x40000000
DOMAIN = "default.svc.cluster.local"
NAME_SERVER = "10.96.0.10"
RESOLV_CONF = (f"search {DOMAIN} svc.cluster.local cluster.local\n"
               f"nameserver {NAME_SERVER}\noptions ndots:5\n")
LAG = 5
HOSTS = range(2, 100)
TYPE_A, NO_SUCH_NAME = 1, 3


def ip(*orders, beside=()):
    subprocess.run([*beside, "ip", "-batch", "-"], input="\n".join(orders), text=True, check=True)


def address_of(host):
    return f"10.244.0.{host}"


def hardware_address_of(host):
    return f"02:00:00:00:00:{host:02x}"


class Names:
    """A name server (RFC 1035) that knows the names of the pods and of their headless Service."""

    def __init__(self):
        self.records = {}  # name: [(since when, address)]
        self.answers = collections.Counter()  # for pods' names: "none", "old", "right"
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind((NAME_SERVER, 53))
        threading.Thread(target=self.serve, daemon=True).start()

    def publish(self, name, address):
        self.records.setdefault(name, []).append((time.monotonic() + LAG, address))

    def visible(self, name):
        known = [address for since, address in self.records.get(name, []) if since < time.monotonic()]
        return known[-1] if known else None

    def answer(self, query):
        labels, at = [], 12
        while query[at] != 0:
            labels.append(query[at + 1:at + 1 + query[at]].decode())
            at += 1 + query[at]
        name = ".".join(labels)
        address, records = self.visible(name), []
        of_service = [a for pod in list(self.records) if pod.partition(".")[2] == name
                      if (a := self.visible(pod))]
        addresses = [address] if address else of_service
        if name in self.records:
            newest = self.records[name][-1][1]
            self.answers["right" if address == newest else "old" if address else "none"] += 1
        if struct.unpack_from("!H", query, at + 1)[0] == TYPE_A:
            # 0xc00c points to the name in the question.
            records = [struct.pack("!HHHIH", 0xc00c, TYPE_A, 1, LAG, 4) + socket.inet_aton(a)
                       for a in addresses]
        flags = 0x8580 | (0 if addresses else NO_SUCH_NAME)  # an answer, with authority
        return b"".join([query[:2], struct.pack("!5H", flags, 1, len(records), 0, 0),
                         query[12:at + 5], *records])

    def serve(self):
        while True:
            query, asker = self.socket.recvfrom(512)
            self.socket.sendto(self.answer(query), asker)


class Network:
    def __init__(self):
        """Moves the calling thread, and all that it starts from now on, out of this machine's
        network. They are where the kubelet is: they reach each pod by its address."""
        if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
            raise OSError(ctypes.get_errno(), "no network namespace")
        ip("link set lo up", f"address add {NAME_SERVER}/32 dev lo",
           f"link add pods address {hardware_address_of(1)} type bridge",
           f"address add {address_of(1)}/24 dev pods", "link set pods up")
        self.names = Names()
        self.hosts = iter(HOSTS)


class Sandbox:
    """The namespaces that the containers of a pod share. Ends with the thread that made it."""

    def __init__(self, network, hostname):
        host = next(network.hosts)
        self.address, self.link = address_of(host), f"pod{host}"
        self.holder = subprocess.Popen(
            [*WITH_THIS_THREAD, "unshare", "--net", "--uts", "--ipc", "sh", "-ec",
             f"echo {hostname} >/proc/sys/kernel/hostname; echo made; exec sleep infinity"],
            stdout=subprocess.PIPE)
        with self.holder.stdout as said:
            assert said.readline() == b"made\n"
        self.enter = ["nsenter", "-t", str(self.holder.pid), "--net", "--uts", "--ipc"]
        ip(f"link add {self.link} type veth peer name eth0 address {hardware_address_of(host)} "
           f"netns {self.holder.pid}", f"link set {self.link} master pods up")
        # Without ARP, nobody learns that an address is gone.
        ip("link set lo up", f"address add {self.address}/24 dev eth0", "link set eth0 up",
           f"route add default via {address_of(1)}",
           *(f"neighbour add {address_of(h)} lladdr {hardware_address_of(h)} dev eth0"
             for h in HOSTS if h != host), beside=self.enter)

    def unplug(self):
        ip(f"link set {self.link} down")

    def close(self):
        self.holder.kill()
        self.holder.wait()
