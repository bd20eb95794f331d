"""Real clusters for tests: flotillad processes in a temporary directory, and
clients in processes of their own.

    class TestSomething(harness.ClusterTest):
        def test_a_row_written_on_one_node_is_read_on_another(self):
            a = self.client(1)
            a.sql("CREATE TABLE t(x)")
            ...

What it promises: every wait has a limit and says what it waited for; ports are
free ones; whatever was started is ended, also when the test is killed; on a
failure the end of each node's log is shown; a report of a sanitizer in any log
is a failure; a test that changes node finds its last write there (last_write.py).

Environment: TEST_BUILDDIR (where the binaries are; default: the source tree),
TEST_PRELOAD (for sanitized builds), TEST_KEEP=1 (keep the directories), and those of suite.py.
"""
import atexit
import functools
import json
import os
import pathlib
import pickle
import re
import select
import shutil
import signal
import socket
import sqlite3
import struct
import subprocess
import sys
import tempfile
import threading
import time
import unittest
import urllib.error
import urllib.request

import forkserver
import last_write
import owner_socket
import sqlworker
import suite
from ports import free_base_port

SOURCE = pathlib.Path(os.environ.get("TEST_SRCDIR") or pathlib.Path(__file__).parents[2]).resolve()
BUILD = pathlib.Path(os.environ.get("TEST_BUILDDIR") or SOURCE).resolve()
EXTENSION = BUILD / "ext" / "flotilla.so"
DAEMON = pathlib.Path(suite.TSAN_BUILD or BUILD) / ("late" if suite.LATE else "daemon") / "flotillad"
WORKER = DAEMON.parents[1] / "workers" / "flotilla-worker"
CLI = BUILD / "cli" / "flotilla"
RUN_LIBRARY = BUILD / "cli/run/flotilla-run.so"
# A Python built by hand often cannot load extensions; the system's own can.
PYTHON = (sys.executable if hasattr(sqlite3.Connection, "enable_load_extension")
          else "/usr/bin/python3")
PRELOAD = os.environ.get("TEST_PRELOAD", "")

# A sanitized build is several times slower; limits follow, properties do not.
SLOWNESS = 4 if suite.SANITIZED else 1

# For tests that need their leader to stay: it keeps its lead though a busy machine
# lets it wait for a second. One that is killed is still replaced at once. Not where
# it is measured how long a failover takes.
PATIENT = {"FLOTILLA_ELECTION": "2000"}

BUSY = 5
READONLY = 8
IOERR = 10
CORRUPT = 11
FULL = 13
TOOBIG = 18
BUSY_SNAPSHOT = 5 | 2 << 8
UNKNOWN = sqlworker.UNKNOWN


def figure(text):
    """A number that was measured, one line that can be searched for."""
    print(f"figure: {text}", flush=True)


def wait_for(what, condition, seconds=10):
    """Ask until condition() is true and return its value. An exception counts
    as "not yet"; the last one is named when the time is up. What takes long is asked
    for less often: many tests share the processors."""
    deadline = time.monotonic() + seconds * SLOWNESS
    last = None
    pause = 0.01
    while True:
        try:
            last = condition()
            if last:
                return last
        except (OSError, SqlError, KeyError, LookupError, ValueError) as e:
            last = e
        if time.monotonic() > deadline:
            raise AssertionError(f"waited {seconds * SLOWNESS} s for {what}; last: {last!r}")
        time.sleep(pause)
        pause = min(1.2 * pause, 0.1)


NEEDS_NODE_MODULES = ("needs better-sqlite3 and knex in $FLOTILLA_NODE_MODULES, where ./check --all "
                      "puts them if there is npm")


def node_modules_with(name):
    """That folder if it has the module, else an empty string."""
    modules = os.environ.get("FLOTILLA_NODE_MODULES", "")
    return modules if (pathlib.Path(modules) / name).is_dir() and shutil.which("node") else ""


def child_environment(extra=None, sanitized_extension=False):
    """The caller's settings for flotillad must not leak into a test's."""
    env = {k: v for k, v in os.environ.items() if not k.startswith("FLOTILLA")}
    env["FLOTILLA_ARCHIVE_RECIPIENTS"] = "none"  # most tests look into an archive's files; "" takes the choice back
    if not suite.SHIPPED:
        # A node that is ended lets its clients go at once, and a test may suspend a daemon for any time.
        env["FLOTILLA_DRAIN_GRACE"] = env["FLOTILLA_DRAIN_DURATION"] = env["FLOTILLA_WATCHDOG"] = "0"
    if suite.LATE or suite.TSAN_BUILD:
        env["FLOTILLAD"] = str(DAEMON)
    if PRELOAD:
        leaks = 0 if sanitized_extension else 1
        # `flotilla run` loads the extension into any program. Without the preload, the sanitizer
        # then comes after libc, and checks all but the heap.
        env["ASAN_OPTIONS"] = (f"{env.get('ASAN_OPTIONS', '')}:detect_leaks={leaks}"
                               ":abort_on_error=1:disable_coredump=1:verify_asan_link_order=0")
        if sanitized_extension:
            env["LD_PRELOAD"] = PRELOAD
    env.update(extra or {})
    return env


suspended = set()  # the pids that tests have sent SIGSTOP: the watchdog is right to kill those


def note_suspension(event, arguments):
    if event == "os.kill" and arguments[1] == signal.SIGSTOP:
        suspended.add(arguments[0])


if suite.SHIPPED:
    sys.addaudithook(note_suspension)


# ---- Clients ------------------------------------------------------------------


class SqlError(Exception):
    def __init__(self, code, name, message):
        super().__init__(f"{name} ({code}): {message}")
        self.code = code
        self.message = message

    @property
    def primary(self):
        return self.code & 0xFF


class ClientDied(Exception):
    pass


fork_servers = {}
fork_servers_lock = threading.Lock()


def new_worker(extension, env):
    """A process that runs sqlworker.py: each environment has a server that forks them."""
    command = (PYTHON, str(pathlib.Path(__file__).with_name("sqlworker.py")),
               *([str(EXTENSION)] if extension else []))
    kind = command, frozenset(env.items())
    with fork_servers_lock:
        if kind not in fork_servers:
            fork_servers[kind] = forkserver.ForkServer(command, env)
            started_processes.append(fork_servers[kind])
        return fork_servers[kind].start()


class Client:
    """A process with one or more SQLite connections."""

    def __init__(self, path=None, timeout=5.0, extension=True, uri=False, env=None, read=None):
        self.process = new_worker(extension, child_environment(env, sanitized_extension=extension))
        self.timeout = timeout
        self.received = b""
        self.connections = {}
        self.running = None  # (connection, its SQL) until the answer has come
        if path is not None:
            try:
                self.open(path, timeout, uri=uri)
                if read:
                    self.call("set_option", f"flotilla_read={read}")
            except Exception:
                self.close()
                raise

    def open(self, path, timeout=5.0, name="main", uri=False):
        self.call("open", name, str(path), timeout, uri)

    def sql(self, sql, *params, connection="main", limit=None):
        return self.call("sql", connection, sql, params, limit=limit)

    def one(self, sql, *params, **more):
        return self.sql(sql, *params, **more)[0][0]

    def many(self, sql, rows):
        return self.call("many", "main", sql, rows, limit=60)

    def fingerprint(self):
        return self.call("fingerprint", "main", limit=60)

    def call(self, operation, *arguments, limit=None):
        self.send(operation, *arguments)
        return self.receive(limit)

    def send(self, operation, *arguments):
        """Ask without waiting for the answer, which receive() gets."""
        self.prepare(operation, *arguments)
        try:
            sqlworker.write_message(self.process.stdin, (operation, arguments))
        except BrokenPipeError as e:
            raise ClientDied(f"exit {self.process.wait()}") from e

    def prepare(self, operation, name=None, argument=None, *_):
        """Operations on a connection have its name first, and then the path or the SQL."""
        if operation == "open":
            self.connections[name] = last_write.Connection(clusters, argument)
        connection = self.connections.get(name) if isinstance(name, (str, int)) else None
        if connection and operation != "close":
            connection.will_run(str(argument))
            if operation not in ("open", "fingerprint"):
                self.running = connection, str(argument)

    def receive(self, limit=None):
        limit = (limit or self.timeout * 2 + 10) * SLOWNESS
        message = self.receive_raw(limit)
        if self.running:
            (connection, sql), self.running = self.running, None
            connection.has_run(sql)
        if message is None:
            raise ClientDied(f"exit {self.process.wait(10)}")
        status, value = message
        if status == "sql error":
            raise SqlError(*value)
        if status == "exception":
            raise RuntimeError(f"in the client: {value}")
        return value

    def has_answer(self, within):
        """Does the answer to send() begin to come within so many seconds?"""
        return bool(self.received or select.select([self.process.stdout], [], [], within)[0])

    def receive_raw(self, limit):
        """The next message, whatever it is, or None at the end of the pipe."""
        deadline = time.monotonic() + limit
        while (message := self.take_message()) is None:
            left = deadline - time.monotonic()
            if not select.select([self.process.stdout], [], [], max(0, left))[0]:
                raise AssertionError(f"the client gave no answer within {limit} s")
            data = os.read(self.process.stdout.fileno(), 1 << 20)
            if not data:
                return None
            self.received += data
        return message

    def take_message(self):
        if len(self.received) < 4:
            return None
        end = 4 + int.from_bytes(self.received[:4], "little")
        if len(self.received) < end:
            return None
        message = pickle.loads(self.received[4:end])
        self.received = self.received[end:]
        return message

    def waiting(self, seconds):
        """True if no answer has begun to come within that time."""
        return not self.received and not select.select(
            [self.process.stdout], [], [], seconds)[0]

    def kill(self, sig=signal.SIGKILL):
        self.process.send_signal(sig)
        if sig == signal.SIGKILL:
            self.process.wait(10)

    def close(self):
        end_process(self.process)
        self.process.stdin.close()
        self.process.stdout.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


# ---- Nodes --------------------------------------------------------------------


def process_state(pid):
    return pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0]


def has_ended(pid):
    """Is everything that the process held released? Its command line goes
    earlier: a killed daemon keeps ports and locks until its last thread and its
    last disk write are done."""
    try:
        return process_state(pid) in "ZX" and len(os.listdir(f"/proc/{pid}/task")) <= 1
    except (FileNotFoundError, ProcessLookupError, IndexError):
        return True


class Node:
    """One flotillad. Knows nothing that a user could not find out."""

    host = "127.0.0.1"

    def __init__(self, cluster, number, port):
        self.cluster = cluster
        self.id = number
        self.port = port
        self.http_port = port + 1
        self.dir = cluster.dir / f"node{number}"
        self.log_path = None  # where its output goes, if not into its directory
        self.argv = None  # of the running daemon, to start it again just so
        self.last_pid = 0
        self.process = None  # when started here rather than by the CLI
        owner_socket.nodes.insert(0, self)

    def db(self, name="app"):
        return self.dir / f"{name}.db"

    def pid(self):
        """The running daemon's, from /proc: whoever started it. Tests ask often, so the
        last one found is looked at before all others."""
        for pids in [self.last_pid], None:
            for pid, argv, paths in running_daemons(self.cluster.dir, pids):
                if str(self.dir) in paths:
                    self.last_pid, self.argv = pid, argv
                    return pid
        return None

    def kill(self, sig=signal.SIGKILL):
        """Send a signal; after KILL and TERM, wait until it is gone."""
        pid = self.pid()
        assert pid, f"node {self.id} is not running"
        os.kill(pid, sig)
        if sig in (signal.SIGKILL, signal.SIGTERM):
            wait_for(f"node {self.id} to end after signal {sig}", lambda: not self.alive(pid), 20)

    def alive(self, pid):
        if self.process and self.process.pid == pid:
            self.process.poll()
        return not has_ended(pid)

    def is_awake(self):
        """True if its daemon runs, and no signal has stopped it."""
        pid = self.pid()
        return bool(pid) and process_state(pid) not in "TtZX"

    def start(self, wait=True, env=None, more_flags=()):
        """Start the daemon again with the command line it had."""
        assert self.argv, "the node was never started"
        self.cluster.behind.pop(self, None)
        with open(self.log_path or self.dir / "test-restart.log", "ab") as log:
            self.process = subprocess.Popen(
                [*self.argv, *more_flags], stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                cwd=self.cluster.base, env=child_environment({**self.cluster.env, **(env or {})}),
                start_new_session=True)
        started_processes.append(self.process)
        # As the CLI leaves it, or `cluster stop` would not know this one.
        (self.dir / "flotillad.pid").write_text(f"{self.process.pid}\n")
        if wait:
            self.wait_ready()

    def certify(self):
        """Give a new directory what lets its node into a cluster that encrypts."""
        authority = self.cluster.dir / "authority.pem"
        if authority.exists():
            for order in (["node", f"{self.id}=127.0.0.1", "--authority", str(authority)],
                          ["install", str(authority.with_name(f"node{self.id}.pem")),
                           "--dir", str(self.dir)]):
                done = self.cluster.cli("cert", *order)
                assert done.returncode == 0, done.stderr

    def wipe(self):
        """Its directory is lost; a new one is there, as the manual says."""
        shutil.rmtree(self.dir)
        self.dir.mkdir()
        self.certify()

    def connect(self, seconds=60):
        """A socket for HTTP, on which the test has the rights of the directory's owner."""
        return owner_socket.connect((self.host, self.http_port), seconds * SLOWNESS)

    def curl(self, path):
        """curl's arguments for that, as a user of this machine."""
        return ["--unix-socket", str(self.dir / owner_socket.FILE), f"http://localhost{path}"]

    def http(self, path, method="GET", limit=5):
        """(status, document): JSON when it is, else text."""
        url = f"http://{self.host}:{self.http_port}{path}"
        request = urllib.request.Request(url, method=method)
        try:
            with urllib.request.urlopen(request, timeout=limit * SLOWNESS) as answer:
                return answer.status, parse(answer.read())
        except urllib.error.HTTPError as e:
            with e:
                return e.code, parse(e.read())

    def ready(self):
        return self.http("/readyz")[0] == 200

    def wait_ready(self, seconds=15):
        try:
            wait_for(f"node {self.id} to be ready", self.ready, seconds)
        except AssertionError as e:
            raise AssertionError(f"{e}\n{self.stacks()}") from None

    def stacks(self):
        """Where each thread of its daemon stands: of one that hangs, nothing else tells."""
        pid = self.pid()
        if not pid:
            return f"node {self.id} does not run"
        if not shutil.which("gdb"):
            return f"node {self.id} runs; with gdb installed its stacks would be here"
        return subprocess.run(["timeout", "60", "gdb", "-p", str(pid), "-batch",
                               "-ex", "thread apply all bt"],
                              capture_output=True, text=True, errors="replace").stdout

    def rss_bytes(self):
        status = pathlib.Path(f"/proc/{self.pid()}/status").read_text()
        return int(re.search(r"VmRSS:\s+(\d+)", status)[1]) * 1024

    def peak_rss_bytes(self):
        status = pathlib.Path(f"/proc/{self.pid()}/status").read_text()
        return int(re.search(r"VmHWM:\s+(\d+)", status)[1]) * 1024

    def written_bytes(self):
        """To files and connections; not raft's log, whose writes are asynchronous."""
        counts = pathlib.Path(f"/proc/{self.pid()}/io").read_text()
        return int(re.search(r"wchar: (\d+)", counts)[1])

    def catch_up(self, file):
        """Wait until its replica has all that is committed now, unless it cannot."""
        index = last_write.commit_index(self.cluster)
        if last_write.is_coming(self, file, index):
            txid = last_write.txid_bound(self.cluster, file)
            wait_for(f"node {self.id} to have the last write to {file} (see last_write.py)",
                     lambda: not last_write.is_coming(self, file, index, txid), 30)

    def log(self):
        return "".join(p.read_text(errors="replace") for p in self.log_files())

    def log_files(self):
        return sorted([*self.dir.glob("*.log"), *self.cluster.dir.glob(f"node{self.id}*.log")])

    def client(self, database="app", **options):
        return Client(self.db(database), **options)

    def make_known(self, database):
        """The cluster has the database from now on, and nobody has written to it: what the
        first release's extension did when it opened a name."""
        def message(kind, request, body):
            return struct.pack("<IHHQ", len(body), kind, 1, request) + body
        hello, make, name = 2, 4, database.encode()
        with socket.socket(socket.AF_UNIX) as s:
            s.settimeout(10 * SLOWNESS)
            s.connect(str(self.dir / "flotilla.sock"))
            s.sendall(message(hello, 1, struct.pack("<IH", 0, 4) + b"test") +
                      message(make, 2, struct.pack(f"<H{len(name)}sBI", len(name), name, 1, 5000)))
            wait_for(f"{database} to be made", self.db(database).exists)

    def plain(self, database="app"):
        """A reader without the extension."""
        return Client(f"file:{self.db(database)}?mode=ro", extension=False, uri=True)


def parse(body):
    try:
        return json.loads(body)
    except ValueError:
        return body.decode(errors="replace")


@functools.lru_cache(4096)
def paths_among(_pid, cwd, argv):
    """Remembered, because every look for a daemon meets those of all other tests, too."""
    return {os.path.realpath(os.path.join(cwd, a.rsplit("=", 1)[-1])) for a in argv[1:]}


def running_daemons(directory, pids=None):
    """(pid, argv, paths among its arguments) of every flotillad that works in
    the directory, or of those among the pids. Zombies have ended."""
    found = []
    for pid in pids or filter(str.isdigit, os.listdir("/proc")):
        try:
            with open(f"/proc/{pid}/cmdline", "rb", buffering=0) as f:
                line = f.read()
            if not (b"/" + line.partition(b"\0")[0]).endswith(b"/flotillad"):
                continue
            cwd = os.readlink(f"/proc/{pid}/cwd")
        except OSError:
            continue
        argv = os.fsdecode(line).split("\0")[:-1]
        paths = paths_among(pid, cwd, tuple(argv))
        if any(p.startswith(f"{directory}/") for p in paths):
            found.append((int(pid), argv, paths))
    return found


# ---- Clusters -----------------------------------------------------------------

clusters = []  # the newest first, for it may have the directory of an older one


class Cluster:
    """Started by the CLI; or, by_hand, not started at all: then node.start()
    does it, in any order, and the daemons are children of the test, which can
    see how they exit."""

    node_type = Node

    def __init__(self, nodes=3, env=None, directory=None, by_hand=False):
        self.base = pathlib.Path(directory or make_directory())
        self.dir = self.base / "run"
        self.env = env or {}
        self.size = nodes
        self.by_hand = by_hand
        self.behind = {}  # for last_write.py
        if by_hand:
            self.plan_with_free_ports()
        else:
            self.start_with_free_ports()
        clusters.insert(0, self)

    def plan_with_free_ports(self):
        port = free_base_port(self.size)
        self.nodes = {i: Node(self, i, port + 10 * (i - 1)) for i in range(1, self.size + 1)}
        members = ",".join(f"{n.id}=127.0.0.1:{n.port}" for n in self)
        for n in self:
            n.dir.mkdir(parents=True)
            n.argv = [str(DAEMON), "--dir", str(n.dir), "--id", str(n.id), "--members", members]

    def start_all(self, seconds=20):
        for node in self:
            node.start(wait=False)
        for node in self:
            node.wait_ready(seconds)

    def start_with_free_ports(self):
        for attempt in range(3):  # another process may take a port in between
            port = free_base_port(self.size)
            self.nodes = {i: self.node_type(self, i, port + 10 * (i - 1)) for i in range(1, self.size + 1)}
            done = self.cli("cluster", "start", "--nodes", str(self.size), "--base-port",
                            str(port), "--dir", str(self.dir))
            if done.returncode == 0:
                break
            if "in use" not in done.stdout + done.stderr or attempt == 2:
                raise AssertionError(f"cluster start: exit {done.returncode}\n"
                                     f"{done.stdout}{done.stderr}\n{self.logs()}")
            end_daemons(self.base)
            shutil.rmtree(self.dir, ignore_errors=True)
        for node in self:
            assert node.pid(), f"node {node.id} does not run after cluster start\n{self.logs()}"
            node.wait_ready()

    def __iter__(self):
        return iter(self.nodes.values())

    def __getitem__(self, number):
        return self.nodes[number]

    def cli(self, *arguments, limit=60):
        return subprocess.run([str(CLI), *arguments], cwd=self.base, text=True,
                              capture_output=True, timeout=limit * SLOWNESS,
                              env=child_environment(self.env), stdin=subprocess.DEVNULL)

    def stop(self):
        """Through the CLI; whatever it leaves running is ended here."""
        if self.by_hand:
            self.stop_children()
            return
        done = self.cli("cluster", "stop", "--dir", str(self.dir))
        left = running_daemons(self.base)
        end_daemons(self.base)
        assert done.returncode == 0, f"cluster stop: {done.stdout}{done.stderr}"
        assert not left, f"cluster stop left {left}"

    def stop_children(self):
        """SIGTERM to all at once; each has to exit with 0."""
        mine = [n for n in self if n.process and n.process.poll() is None]
        for node in mine:
            node.process.terminate()
        codes = {}
        for node in mine:
            try:
                codes[node.id] = node.process.wait(30 * SLOWNESS)
            except subprocess.TimeoutExpired:
                codes[node.id] = "does not end"
        end_daemons(self.base)
        assert set(codes.values()) <= {0}, f"exit codes {codes}\n{self.logs()}"

    def kill_all(self):
        """SIGKILL to all at once, and wait until they are gone."""
        pids = [(n, pid) for n in self if (pid := n.pid())]
        for _, pid in pids:
            os.kill(pid, signal.SIGKILL)
        for n, pid in pids:
            wait_for(f"the killed node {n.id} to be gone", lambda n=n, pid=pid: not n.alive(pid), 20)

    def is_cut(self):
        """True while the test disturbs the network between the nodes."""
        return False

    def running(self):
        return [n for n in self if n.pid()]

    def leader(self, seconds=10):
        """The node that leads, and that a majority follows."""
        return wait_for("a leader", self.find_leader, seconds)

    def find_leader(self):
        for node in self.running():
            try:
                status, health = node.http("/_raft/health", limit=1)
                if status == 200 and health["is_leader"] and node.ready():
                    return node
            except OSError:
                continue  # it has just been killed
        return None

    def make_lead(self, node):
        """A leader that the machine lets wait for long is replaced: it may be another now."""
        def leads():
            now = self.find_leader()
            if now and now is not node:
                now.http(f"/_raft/transfer?to={node.id}", "POST")
            return now is node
        wait_for(f"node {node.id} to lead", leads)

    def make_follow(self, node):
        if self.leader() is node:
            self.make_lead(next(n for n in self if n is not node))

    def followers(self):
        leader = self.leader()
        return [n for n in self if n is not leader]

    def sync_status(self):
        status, document = self.leader().http("/_raft/sync-status")
        if status != 200:  # it led a moment ago: for wait_for, "not yet"
            raise LookupError(f"sync-status: {status}, {document}")
        return document

    def all_healthy(self):
        """Every follower healthy in everything that the leader tells of it."""
        followers = self.sync_status()["followers"]
        return len(followers) == self.size - 1 and all(
            f["health"] == "healthy" and
            all(d["health"] == "healthy" for d in f["databases"].values()) for f in followers)

    def wait_healthy(self, seconds=20):
        wait_for("all followers to be healthy", self.all_healthy, seconds)

    def wait_caught_up(self, database, seconds=20):
        """wait_healthy() for a database with a writer that never pauses. A follower may then lag at every
        moment, so it is enough that it has all pages and reaches where the leader was."""
        txid, _ = wait_for("the leader's position", lambda: own_position(self.leader(), database), seconds)

        def has_arrived(member):
            replica = member["databases"][database]
            return (member["health"] in ("healthy", "lagging") and not member.get("lacks_pages") and
                    int(replica["txid"]) >= int(txid) and
                    all(d is replica or d["health"] == "healthy" for d in member["databases"].values()))

        def all_arrived():
            members = self.leader().http("/status")[1]["members"]
            return sum(has_arrived(m) for m in members if not m["self"]) == self.size - 1
        wait_for(f"all followers to reach txid {txid} of {database}", all_arrived, seconds)

    def positions(self, database="app"):
        """(txid, checksum) per node, as each daemon tells its own."""
        return {n.id: own_position(n, database) for n in self.running()}

    def wait_converged(self, database="app", seconds=20):
        """Wait until all nodes are at one position, which has everything that was
        committed before the call; returns it."""
        def same():
            nodes = self.running()
            return len(nodes) == self.size and converged(nodes, database)
        return wait_for(f"all nodes to be at one position of {database}", same, seconds)

    def assert_same_bytes(self, test, database="app"):
        """All nodes hold the same bytes, and SQLite finds them sound."""
        self.wait_converged(database)
        prints = {}
        for node in self:
            with node.plain(database) as reader:
                test.assertEqual(reader.one("PRAGMA integrity_check"), "ok", f"node {node.id}")
                prints[node.id] = reader.fingerprint()
        test.assertEqual(len(set(prints.values())), 1, prints)

    def logs(self):
        text = []
        for node in self:
            lines = node.log().splitlines()
            text += [f"--- node {node.id}: last of {len(lines)} log lines"] + lines[-40:]
        return "\n".join(text)

    def crash_reports(self):
        """A sanitizer says "Can't open file" if it has a report, but no free descriptor."""
        false_alarm = "event=daemon_hangs " + "".join(f"(?!pid={pid} )" for pid in suspended)
        pattern = re.compile(r"ERROR: (\w+Sanitizer|Can't open file)|runtime error:|Assertion .* failed" +
                             (f"|{false_alarm}" if suite.SHIPPED else ""))
        reports = []
        for n in self:
            lines = n.log().splitlines()
            for i, line in enumerate(lines):
                if pattern.search(line):
                    reports += [f"node {n.id}: {line}", *lines[i + 1:i + 40]]
        return reports


def own_database(node, database):
    """What the node says of its replica."""
    status, document = node.http("/status")
    return {d["name"]: d for d in document["databases"]}[database]


def own_position(node, database):
    found = own_database(node, database)
    return found["txid"], found["checksum"]


def converged(nodes, database):
    """The one position of all these nodes, or None. Just after a COMMIT they may
    all still be at the one before it: then the leader is not healthy, but lagging,
    for its replica is behind what it knows to be committed."""
    found = [own_database(n, database) for n in nodes]
    same = {(d["txid"], d["checksum"]) for d in found}
    return same.pop() if len(same) == 1 and all(d["health"] == "healthy" for d in found) else None


# ---- Ending what was started -----------------------------------------------------

started_processes = []
made_directories = []


def make_directory():
    # Not under a long TMPDIR: a socket's path is limited to 107 bytes.
    path = os.path.realpath(tempfile.mkdtemp(prefix="flo-"))
    made_directories.append(path)
    return path


def end_process(process):
    if process.poll() is None:
        process.kill()
        process.wait(10)


def end_daemons(directory):
    for pid, *_ in running_daemons(directory):
        try:
            os.kill(pid, signal.SIGKILL)
        except ProcessLookupError:
            pass


@atexit.register
def end_everything():
    for process in started_processes:
        end_process(process)
    for directory in made_directories:
        end_daemons(directory)
        if os.environ.get("TEST_KEEP") == "1":
            print(f"kept {directory}", file=sys.stderr)
        else:
            shutil.rmtree(directory, ignore_errors=True)


signal.signal(signal.SIGTERM, suite.terminate)


class Timed:
    """with Timed() as t: … ; t.seconds"""

    def __enter__(self):
        self.start = time.monotonic()
        return self

    def __exit__(self, *_):
        self.seconds = time.monotonic() - self.start


# ---- Test cases -------------------------------------------------------------------


class ClusterTest(unittest.TestCase):
    """One cluster for all tests of the class; each uses a database of its own,
    self.database, unless it says otherwise."""

    nodes = 3
    env = {}
    by_hand = False
    cluster = None
    cluster_type = Cluster

    @classmethod
    def setUpClass(cls):
        for binary in (EXTENSION, DAEMON, CLI):
            if not binary.exists():
                raise AssertionError(f"{binary} is missing; run make first")
        cls.cluster = cls.cluster_type(cls.nodes, cls.env, by_hand=cls.by_hand)
        if cls.by_hand:
            cls.cluster.start_all()

    @classmethod
    def tearDownClass(cls):
        if cls.cluster is not None:
            cls.cluster.stop()
            reports = cls.cluster.crash_reports()
            if reports:
                raise AssertionError("\n".join(reports) + "\n" + cls.cluster.logs())

    def setUp(self):
        self.database = re.sub(r"\W", "-", self.id().rsplit(".", 1)[1].removeprefix("test_"))[:40]
        self.clients = []

    def tearDown(self):
        for client in self.clients:
            client.close()

    def run(self, result=None):
        """Show the nodes' logs with a failure; then bring every node back."""
        before = len(result.failures) + len(result.errors) if result else 0
        outcome = super().run(result)
        if result and len(result.failures) + len(result.errors) > before and self.cluster:
            print(f"=== logs after {self.id()}\n{self.cluster.logs()}", file=sys.stderr)
        if self.cluster:
            self.revive()
        return outcome

    def revive(self):
        """The next test finds all nodes running, whatever this one did."""
        ended = []
        for node in self.cluster:
            pid = node.pid()
            if pid:
                os.kill(pid, signal.SIGCONT)
            elif node.argv:
                node.start(wait=False)
                ended.append(node)
        for node in ended:  # all were started first: they may need each other
            node.wait_ready()

    def client(self, node, database=None, **options):
        """A connection on that node; closed after the test."""
        node = self.cluster[node] if isinstance(node, int) else node
        client = node.client(database or self.database, **options)
        self.clients.append(client)
        return client

    def plain(self, node, database=None):
        node = self.cluster[node] if isinstance(node, int) else node
        client = node.plain(database or self.database)
        self.clients.append(client)
        return client

    def assert_sql_fails(self, codes, run):
        """run() raises an SQLite error with one of the codes; returns it."""
        with self.assertRaises(SqlError) as caught:
            run()
        self.assertIn(caught.exception.code, codes, str(caught.exception))
        return caught.exception

    def wait_rows(self, node, expected, sql="SELECT count(*) FROM t", seconds=10):
        """Wait until plain SQLite on that node reads this. Its file may be still to come."""
        reader = None
        def same():
            nonlocal reader
            reader = reader or self.plain(node)
            return reader.one(sql) == expected
        wait_for(f"{sql} = {expected} on {node if isinstance(node, int) else node.id}", same, seconds)


main = suite.main
