"""program.c under `flotilla run`."""
import os
import pathlib
import select
import signal
import subprocess
import tempfile
import time

import harness
import last_write

# How it is linked. The first takes the extension's way, the others that of seccomp.
SHARED, BUNDLED, STATIC = (harness.BUILD / "tests" / "cluster" / f"program-{name}"
                           for name in ("shared", "bundled", "static"))


def children(pid):
    found = []
    for other in filter(str.isdigit, os.listdir("/proc")):
        try:
            stat = pathlib.Path(f"/proc/{other}/stat").read_text()
        except OSError:
            continue
        if int(stat.rsplit(")", 1)[1].split()[1]) == pid:
            found.append(int(other))
    return found


class Program:
    def __init__(self, program=STATIC, options=(), before=None, **more):
        """before: the command line up to the program, if it is not `flotilla run` with these."""
        self.errors = tempfile.TemporaryFile()
        self.received = b""
        self.connection, self.line = last_write.Connection([], ""), ""
        before = [harness.CLI, "run", "--quiet", *options, "--"] if before is None else before
        self.process = subprocess.Popen(
            [*before, program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self.errors,
            env=harness.child_environment(sanitized_extension=program == SHARED), bufsize=0, **more)
        harness.started_processes.append(self.process)

    def open(self, path, timeout_ms=5000):
        self.do(f".open {path}")
        self.do(f".timeout {timeout_ms}")
        return self

    def send(self, line):
        if line.startswith(".open "):
            self.connection = last_write.Connection(harness.clusters, line.removeprefix(".open "))
        self.connection.will_run(line)
        self.line = line
        self.process.stdin.write(f"{line}\n".encode())

    def has_answer(self, within):
        return bool(self.received or select.select([self.process.stdout], [], [], within)[0])

    def read_line(self, deadline):
        while b"\n" not in self.received:
            if not select.select([self.process.stdout], [], [],
                                 max(0, deadline - time.monotonic()))[0]:
                raise AssertionError(f"the program gave no answer in time\n{self.stderr()}")
            data = os.read(self.process.stdout.fileno(), 1 << 16)
            if not data:
                raise harness.ClientDied(self.stderr())
            self.received += data
        line, self.received = self.received.split(b"\n", 1)
        return line.decode()

    def receive(self, limit=40):
        deadline, rows = time.monotonic() + limit * harness.SLOWNESS, []
        while (line := self.read_line(deadline)) != ".ok":
            if line.startswith(".error "):
                _, code, text = line.split(" ", 2)
                raise harness.SqlError(int(code), text, f"{rows} {self.stderr()}")
            rows.append(line)
        self.connection.has_run(self.line)
        return rows

    def do(self, line):
        self.send(line)
        return self.receive()

    def one(self, line):
        return self.do(line)[0]

    def repeated(self):
        """The answer to .repeat: (done, refused, longest) of each thread."""
        return [(int(done), int(refused), float(longest))
                for done, refused, longest in (row.split("|") for row in self.receive())]

    def pid(self):
        return int(self.one(".pid"))

    def supervisor(self):
        (pid,) = children(self.process.pid)
        return pid

    def stderr(self):
        return os.pread(self.errors.fileno(), 1 << 20, 0).decode()

    def close(self):
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGKILL)
        self.process.wait(10)
        for f in self.process.stdin, self.process.stdout, self.errors:
            f.close()


class Programs:
    """For a ClusterTest."""

    def start(self, *arguments, **more):
        program = Program(*arguments, **more)
        self.addCleanup(program.close)
        return program

    def start_as_process_1(self, kind, options=(), **more):
        unshare = ["unshare", "--pid", "--fork"] + (["--map-current-user"] if os.getuid() != 0 else [])
        if subprocess.run([*unshare, "true"], stderr=subprocess.DEVNULL, check=False).returncode != 0:
            self.skipTest("no PID namespaces")
        return self.start(kind, before=[harness.CLI, "run", "--quiet", *options, "--", *unshare], **more)

    def program(self, node, kind=STATIC, timeout_ms=5000, database=None):
        node = self.cluster[node] if isinstance(node, int) else node
        return self.start(kind).open(node.db(database or self.database), timeout_ms)

    def make_table(self, node=1):
        with self.client(node) as c:
            c.sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)

    def stop(self, nodes):
        for n in nodes:
            n.kill(signal.SIGSTOP)
