"""Machines for `flotilla init` and `join` with --dir: each is a network namespace. Needs root."""
import concurrent.futures
import contextlib
import itertools
import json
import pathlib
import re
import socket
import ssl
import subprocess
import threading
import unittest

import harness
import lab
from harness import wait_for

numbers = itertools.count(10)


def blocks(path, label):
    return re.findall(f"-----BEGIN {label}-----.*?-----END {label}-----\n", path.read_text(), re.S)


class Machine:
    inside, run = lab.Node.inside, lab.Node.run

    def __init__(self, base):
        number = next(numbers)
        self.host = f"192.0.2.{number}"
        self.dir = base / f"machine {number}" / "node"
        self.network = lab.disks_folder.parent / f"net{number}"
        self.network.touch()
        lab.run("unshare", f"--net={self.network}", "true")
        lab.run("ip", "link", "add", "name", f"port{number}", "master", "hub", "up", "type", "veth",
                "peer", "name", "eth0", "netns", self.network)
        self.run("ip", "-batch", "-",
                 stdin=f"link set lo up\naddress add {self.host}/24 dev eth0\nlink set eth0 up\n")

    def begin(self, *arguments, program=harness.CLI, env=None, **options):
        with self.inside():
            return subprocess.Popen([program, *map(str, arguments), "--dir", self.dir], text=True, cwd="/",
                                    env=harness.child_environment({**harness.PATIENT, **(env or {})}),
                                    stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, **options)

    def cli(self, *arguments, code=0, stdin="", **options):
        """Returns stdout, or after a failure stderr."""
        process = self.begin(*arguments, **options)
        out, err = process.communicate(stdin, timeout=120)
        assert process.returncode == code, f"{arguments}: exit code {process.returncode}\n{out}{err}"
        return err if code else out

    def json(self, *arguments, **options):
        return json.loads(self.cli(*arguments, "-o", "json", **options))

    def invite(self):
        return self.cli("invite").strip()

    def status(self):
        """What the command prints, whatever its exit code."""
        return "".join(self.begin("status").communicate(timeout=60))

    def members(self):
        return {m["id"]: (m["address"], m["role"]) for m in self.json("member", "list")["members"]}

    def sql(self, text):
        with self.inside():
            done = subprocess.run(["sqlite3", "-bail", self.dir / "app.db"], text=True, capture_output=True,
                                  input=f".load {harness.EXTENSION}\n.timeout 30000\n"
                                        f"PRAGMA flotilla_read=linearizable;\n{text};",
                                  env=harness.child_environment(sanitized_extension=True), timeout=120)
        assert done.returncode == 0, done.stderr
        return done.stdout.removeprefix("linearizable").strip()

    def kill(self):
        harness.end_daemons(self.dir.parent)
        wait_for("the daemon's end", lambda: not harness.running_daemons(self.dir.parent) and
                 not self.run("ss", "-tlnH"))

    def files(self):
        return {name: (self.dir / name).read_bytes()
                for name in ("flotilla.id", "flotilla.pem", "authority.pem", "flotillad.conf", "flotillad.pid")}

    def served_certificate(self, name=None):
        context = ssl.create_default_context(cadata="".join(blocks(self.dir / "authority.pem", "CERTIFICATE")))
        with context.wrap_socket(socket.create_connection((self.host, 7401), 10),
                                 server_hostname=name or self.host) as connection:
            return connection.getpeercert()


def voters(*machines):
    return {i: (f"{m.host}:7400", "voter") for i, m in enumerate(machines, 1)}


class JoinTest(unittest.TestCase):

    def setUp(self):
        if lab.disks_folder is None:
            self.skipTest("network namespaces take root")
        self.base = pathlib.Path(harness.make_directory())
        self.addCleanup(harness.end_daemons, self.base)

    def tearDown(self):
        for log in self.base.rglob("flotillad.log"):
            self.assertNotRegex(log.read_text(), "Sanitizer|runtime error")

    def machine(self):
        return Machine(self.base)

    def cluster(self, size):
        machines = [self.machine() for _ in range(size)]
        machines[0].cli("init")
        self.invitation = machines[0].cli("invite", "--machines", 9).strip()
        machines[0].sql("CREATE TABLE t AS SELECT 42 AS v")
        for machine in machines[1:]:
            machine.cli("join", self.invitation)
        return machines

    def assert_refused(self, invitation, words, *more, code=1):
        machine = self.machine()
        self.assertIn(words, machine.cli("join", invitation, *more, code=code))
        if "--replace" in more:  # the invitation has counted it, so it keeps the key for another attempt
            self.assertEqual([f.name for f in machine.dir.iterdir()], ["flotilla.pem.key"])
        else:
            self.assertFalse(machine.dir.exists())

    @contextlib.contextmanager
    def writing(self, *machines):
        """Each adds to t.v all the time. No write may fail or get lost."""
        def write(machine):
            n = 0
            while n == 0 or not stop.is_set():
                machine.sql("UPDATE t SET v = v + 1;" * 5)
                n += 5
            return n
        stop, before = threading.Event(), int(machines[0].sql("SELECT v FROM t"))
        with concurrent.futures.ThreadPoolExecutor() as pool:
            counts = pool.map(write, machines)
            try:
                yield
            finally:
                stop.set()
        self.assertEqual(before + sum(counts), int(machines[0].sql("SELECT v FROM t")))
