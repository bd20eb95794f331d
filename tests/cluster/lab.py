"""A lab for machines that half fail: three daemons with default settings and certificates, each in a
network namespace of its own. Needs root.

    class TestSomething(lab.LabTest):
        disks = {3: lab.JOURNAL}

        def test_the_others_write_on(self):
            writer = self.writer(1)
            self.cluster[3].disk.hang()
            seen, = lab.watch([writer], 10)
            suite.speed("a follower's disk hangs", seen.longest_gap, 1)

    if __name__ == "__main__":
        lab.main()

Each test gets a new cluster, in which node 1 leads and app.db has the table t(v). Nodes, clusters and
clients are those of harness.py, except that no client waits for the last write. List the program in
LAB_TESTS: ./check runs those one at a time, so they may assert deadlines. CI runs the tests that are
marked @suite.quickest, one for each fault.

The faults:
    node.disk.hang(), .release()    the device answers no request; the kernel's cache still works
    node.disk.freeze()              the file system takes no write, not even into the cache
    node.disk.slow_down(seconds)    the device answers that seldom; release() ends all three
    node.throttle(mbit)             its link carries that much in each direction
    node.ignore(*others)            it loses their packets, while its own arrive
    cluster.cut(node)               all packets between it and the other nodes are lost
    cluster.forget_connections()    open connections go silent, and new ones work
    cluster.heal()                  ends the last three

node.http() asks on the node's own machine, and cluster.cli() on a fourth that is never cut off.
"""
import collections
import contextlib
import ctypes
import fcntl
import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
import unittest

import harness
import suite

JOURNAL, NO_JOURNAL = "has_journal", "^has_journal"  # kinds of ext4, for LabTest.disks
PORT = 7400
HUB = "192.0.2.9"

CLONE_NEWNS, CLONE_NEWPID, CLONE_NEWNET = 0x20000, 0x20000000, 0x40000000
PR_SET_PDEATHSIG = 1
FIFREEZE, FITHAW = 0xC0045877, 0xC0045878
libc = ctypes.CDLL(None, use_errno=True)

disks_folder = None  # set by enter()


def run(*command, stdin=""):
    done = subprocess.run(list(map(str, command)), input=stdin, text=True, capture_output=True,
                          timeout=60)
    assert done.returncode == 0, f"{done.args}: {done.stderr}"
    return done.stdout


# ---- Namespaces ---------------------------------------------------------------


def enter():
    """Continues the program in private network, mount and pid namespaces, so that no packet leaves
    and nothing outlives it. Without the privilege it does nothing, and the tests are skipped."""
    global disks_folder
    if libc.unshare(CLONE_NEWPID) != 0:
        return
    disks_folder = pathlib.Path(harness.make_directory()) / "disks"
    disks_folder.mkdir()
    sys.stdout.flush()
    if init := os.fork():
        sys.exit(supervise(init, lambda: None))

    # A process that waits for a hung disk cannot even be killed. So the namespace's init releases the
    # disks, however the test ends. Its own session protects it from a SIGKILL to the caller's group.
    harness.made_directories.clear()
    os.setsid()
    libc.prctl(PR_SET_PDEATHSIG, signal.SIGTERM)
    if libc.unshare(CLONE_NEWNS | CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "unshare")
    run("mount", "--make-rprivate", "/")
    run("mount", "-t", "proc", "proc", "/proc")
    run("mount", "-t", "tmpfs", "tmpfs", disks_folder)
    if test := os.fork():
        os._exit(supervise(test, release_disks))

    signal.signal(signal.SIGINT, suite.interrupt)
    os.environ["no_proxy"] = "*"
    run("ip", "-batch", "-", stdin=f"""link set lo up
        link add name hub address 02:00:00:00:00:09 up type bridge
        address add {HUB}/24 dev hub\n""")


def supervise(child, clean_up):
    """Returns the child's exit code. Calls clean_up() before it passes a signal on, and at the end."""
    def pass_on(*_):
        clean_up()
        with contextlib.suppress(ProcessLookupError):
            os.kill(child, signal.SIGINT)  # after SIGTERM, unittest would go on to the next test
    signal.signal(signal.SIGINT, pass_on)
    signal.signal(signal.SIGTERM, pass_on)
    while True:
        pid, status = os.wait()
        if pid == child:
            clean_up()
            return os.waitstatus_to_exitcode(status)


def join_network(file):
    if libc.setns(file.fileno(), CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "setns")


# ---- Disks --------------------------------------------------------------------


class Disk:
    """A loop device of 1 GiB in memory. Its image is on a second file system, and freezing that one
    makes the device hang."""

    def __init__(self, mount_point, features):
        self.mount_point = mount_point
        self.below = disks_folder / mount_point.name
        self.image = self.below.with_suffix(".image")
        self.top = self.below.with_suffix(".top")  # where release_disks() finds it
        self.blocker = self.brake = None
        self.released = threading.Event()
        make_file_system(self.image, "1200M", NO_JOURNAL, self.below)
        make_file_system(self.below / "image", "1G", features, mount_point)
        self.top.mkdir()
        run("mount", "--bind", mount_point, self.top)
        run("dd", "if=/dev/zero", f"of={mount_point}/blocker", "bs=4k", "count=1", "conv=fsync")

    def hang(self):
        """Freezing stops only writes, so this starts one for reads to queue behind."""
        run("fsfreeze", "--freeze", self.below)
        self.blocker = subprocess.Popen(["dd", "if=/dev/zero", f"of={self.mount_point}/blocker", "bs=4k",
                                         "count=1", "conv=notrunc", "oflag=direct", "status=none"])
        harness.wait_for("the disk to hang", lambda: harness.process_state(self.blocker.pid) == "D")

    def freeze(self):
        run("fsfreeze", "--freeze", self.top)

    def slow_down(self, seconds, answers_for=0.0002):
        """By default, about one write gets through after each pause."""
        def brake():
            folder = os.open(self.below, os.O_RDONLY)
            while not self.released.is_set():
                fcntl.ioctl(folder, FIFREEZE)
                self.released.wait(seconds)
                fcntl.ioctl(folder, FITHAW)
                time.sleep(answers_for)
            os.close(folder)
        self.released.clear()
        self.brake = threading.Thread(target=brake, daemon=True)
        self.brake.start()

    def release(self):
        self.released.set()
        if self.brake:
            self.brake.join(30)
        thaw(self.below)
        thaw(self.top)
        if self.blocker:
            self.blocker.wait(30)

    def remove(self):
        run("umount", "--lazy", self.top, self.mount_point, self.below)
        self.top.rmdir()
        self.below.rmdir()
        self.image.unlink()


def make_file_system(image, size, features, mount_point):
    mount_point.mkdir()
    run("mkfs.ext4", "-q", "-O", features, image, size)
    run("mount", "-o", "loop", image, mount_point)


def thaw(mount_point):
    """Does nothing if it is not frozen."""
    subprocess.run(["fsfreeze", "--unfreeze", mount_point], stderr=subprocess.DEVNULL)


def release_disks():
    for path in filter(os.path.ismount, sorted(disks_folder.iterdir())):
        thaw(path)


def evict(path):
    """Drops a file from the kernel's cache, so that the next read needs the disk."""
    with open(path, "rb") as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


# ---- Nodes and their network --------------------------------------------------


class Node(harness.Node):
    """Only its daemon and its clients touch its directory, which may hang."""

    def __init__(self, cluster, number, disk_features):
        super().__init__(cluster, number, PORT)
        self.host = f"192.0.2.{number}"
        self.log_path = cluster.dir / f"node{number}.log"
        self.dir = cluster.dir / f"disk{number}" / "node"
        self.disk = Disk(self.dir.parent, disk_features) if disk_features else None
        self.dir.mkdir(parents=True)
        self.hub_port = f"port{number}"
        self.network = cluster.dir / f"net{number}"
        self.network.touch()
        run("unshare", f"--net={self.network}", "true")
        run("ip", "link", "add", "name", self.hub_port, "master", "hub", "up", "type", "veth",
            "peer", "name", "eth0", "address", f"02:00:00:00:00:0{number}", "netns", self.network)
        self.run("ip", "-batch", "-", stdin=f"""link set lo up
            address add {self.host}/24 dev eth0
            link set eth0 up\n""")

    def remove(self):
        if self.process:
            harness.end_process(self.process)
        run("ip", "link", "delete", self.hub_port)
        run("umount", "--lazy", self.network)
        if self.disk:
            self.disk.remove()

    @contextlib.contextmanager
    def inside(self):
        """The sockets and processes that this thread makes meanwhile are on the node's machine."""
        with open("/proc/thread-self/ns/net") as before, open(self.network) as network:
            join_network(network)
            try:
                yield
            finally:
                join_network(before)

    def run(self, *command, **options):
        with self.inside():
            return run(*command, **options)

    def certify(self):
        self.cluster.order("cert", "node", f"{self.id}={self.host}")
        self.cluster.order("cert", "install", f"node{self.id}.pem", "--dir", str(self.dir))

    def start(self, wait=True, env=None, more_flags=()):
        defaults = {k: v for k, v in harness.child_environment().items() if not k.startswith("FLOTILLA")}
        members = ",".join(f"{n.id}={n.host}:{n.port}" for n in self.cluster)
        with self.inside(), open(self.log_path, "ab") as log:
            self.process = subprocess.Popen(
                [harness.DAEMON, "--dir", self.dir, "--id", str(self.id), "--members", members, *more_flags],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                env={**defaults, **self.cluster.settings, **(env or {})})
        if wait:
            self.wait_ready()

    def pid(self):
        return self.process.pid if self.process and self.process.poll() is None else None

    def log_files(self):
        return [self.log_path] if self.process else []

    def http(self, *arguments, **options):
        with self.inside():
            return super().http(*arguments, **options)

    def status(self):
        return self.http("/status")[1]

    def client(self, database="app", env=None, **options):
        with self.inside():  # the variable gives this machine a fork server of its own
            return super().client(database, env={"LAB_NETWORK": str(self.network), **(env or {})}, **options)

    def throttle(self, mbit, queue_ms=50):
        shape = ["root", "tbf", "rate", f"{mbit}mbit", "burst", "16k", "latency", f"{queue_ms}ms"]
        run("tc", "qdisc", "replace", "dev", self.hub_port, *shape)
        self.run("tc", "qdisc", "replace", "dev", "eth0", *shape)

    def received_bytes(self):
        """All that its link has carried to it, with the packets' headers."""
        with self.inside():
            return int(re.search(r"eth0: *(\d+)", pathlib.Path("/proc/thread-self/net/dev").read_text())[1])

    def drop(self, match):
        """Silently loses the packets from other nodes that match this expression of nftables."""
        self.run("nft", "-f", "-", stdin=f"""add table ip lab
            add chain ip lab in {{ type filter hook input priority 0; }}
            add rule ip lab in iif eth0 ip saddr != {HUB} {match} drop\n""")

    def ignore(self, *others):
        self.drop(f"ip saddr {{ {', '.join(n.host for n in others)} }}")


class Cluster(harness.Cluster):

    def __init__(self, disks, settings):
        self.disks, self.settings = disks, settings
        # enter() deletes it from outside the namespaces, where nothing is mounted in it.
        super().__init__(directory=tempfile.mkdtemp(dir=disks_folder.parent), by_hand=True)

    def plan_with_free_ports(self):
        self.dir.mkdir()
        self.nodes = {i: Node(self, i, self.disks.get(i)) for i in range(1, self.size + 1)}
        for node in self:
            node.certify()
        authority = (self.base / "authority.pem").read_text()
        (self.base / "ca.pem").write_text(re.search(r"-+BEGIN CERT.*?END CERTIFICATE-+\n", authority, re.S)[0])
        self.env = {"FLOTILLA_CACERT": "ca.pem", "FLOTILLA_TOKEN": self.order("token", "admin", "lab").strip(),
                    "FLOTILLA_NODES": ",".join(f"{n.host}:{n.http_port}" for n in self)}

    def order(self, *arguments):
        """The output of a `flotilla` command that must succeed."""
        done = self.cli(*arguments)
        assert done.returncode == 0, f"flotilla {arguments}: {done.stdout}{done.stderr}"
        return done.stdout

    def cut(self, node):
        others = [n for n in self if n is not node]
        node.ignore(*others)
        for other in others:
            other.ignore(node)

    def forget_connections(self, nodes=None):
        """As a firewall in front of each of these nodes does when it loses its table. Default: all."""
        lost = collections.defaultdict(list)
        for node in nodes or self:
            for line in node.run("ss", "-tnH", "state", "established").splitlines():
                here, there = (end.split(":") for end in line.split()[2:4])
                lost[here[0]].append(" . ".join([*there, here[1]]))
                lost[there[0]].append(" . ".join([*here, there[1]]))
        for node in self:
            node.drop(f"ip saddr . tcp sport . tcp dport {{ {', '.join(set(lost[node.host]))} }}")

    def heal(self):
        for node in self:
            node.run("nft", "flush", "ruleset")


# ---- Applications -------------------------------------------------------------

# `errors` counts by SQLite's message. The gaps include those before the first commit and after the last.
Seen = collections.namedtuple("Seen", "commits longest_gap errors")


class Writer:
    """An application that repeats a script of SQL (lab_writer.py). `timeout` is its busy timeout."""

    def __init__(self, node, output, sql="INSERT INTO t VALUES (randomblob(200))", pause=0.05,
                 database="app", timeout=5):
        self.output = output
        with node.inside(), open(output, "w") as file:
            self.process = subprocess.Popen(
                [harness.PYTHON, pathlib.Path(__file__).with_name("lab_writer.py"), harness.EXTENSION,
                 node.db(database), sql, str(pause), str(timeout)],
                stdout=file, env=harness.child_environment(sanitized_extension=True))

    def since(self, start):
        """What it has seen since that value of time.monotonic()."""
        lines = [line.split(" ", 1) for line in self.output.read_text().split("\n")[:-1]]
        results = [(float(at), result) for at, result in lines if float(at) >= start]
        times = [start, *(at for at, result in results if result == "ok"), time.monotonic()]
        return Seen(len(times) - 2, max(b - a for a, b in zip(times, times[1:])),
                    collections.Counter(result for _, result in results if result != "ok"))

    def wait_commit(self, seconds=30):
        start = time.monotonic()
        harness.wait_for("a writer's next commit", lambda: self.since(start).commits, seconds)

    def close(self):
        harness.end_process(self.process)


def watch(writers, seconds):
    """What each writer sees in the next so many seconds."""
    start = time.monotonic()
    time.sleep(seconds)
    return [writer.since(start) for writer in writers]


# ---- Test cases ---------------------------------------------------------------


@suite.extra
@suite.alone
@suite.no_waiting
class LabTest(harness.ClusterTest):
    disks = {}  # {node: JOURNAL or NO_JOURNAL}; the other nodes share the machine's disk
    env = {}  # the daemons' settings

    @classmethod
    def setUpClass(cls):
        if not disks_folder:
            raise unittest.SkipTest("needs root, for namespaces and loop devices")

    def setUp(self):
        self.database, self.clients = "app", []
        self.cluster = Cluster(self.disks, self.env)
        self.addCleanup(self.remove_cluster)
        self.cluster.start_all(40)
        self.cluster.make_lead(self.cluster[1])
        with self.cluster[1].client() as client:
            client.sql("CREATE TABLE t(v)")
        self.cluster.wait_converged()

    def tearDown(self):
        for node in self.cluster:
            if node.disk:
                node.disk.release()
        super().tearDown()

    def remove_cluster(self):
        for node in self.cluster:
            node.remove()
        self.assertEqual(self.cluster.crash_reports(), [])

    def revive(self):
        """The next test has a cluster of its own."""

    def writer(self, node, *arguments, wait=True, **options):
        """A Writer on the node with that number, by default after its first commit; ended after the test."""
        output = self.cluster.base / f"writer{len(self.clients)}"
        writer = Writer(self.cluster[node], output, *arguments, **options)
        self.clients.append(writer)
        if wait:
            writer.wait_commit()
        return writer


def main():
    enter()
    suite.main()
