"""A server under `flotilla run --singleton` on every node, HAProxy with doc/haproxy.cfg in front of it,
and visitors who never repeat a request."""
import collections
import contextlib
import http.client
import itertools
import os
import re
import shutil
import signal
import subprocess
import threading
import time

import harness
import running
from harness import wait_for
from ports import free_base_port

HAPROXY = shutil.which("haproxy", path=os.environ["PATH"] + ":/usr/sbin")
NEEDS_HAPROXY = "needs haproxy: build-aux/install-packages --tests"
DOWN_S = 0.8  # long enough for HAProxy to notice that a daemon is gone
VISITORS = 2


def family(pid):
    return [pid, *(p for child in running.children(pid) for p in family(child))]


class Site:
    """The proxy and each node's server have ten ports, from self.port and self.ports[node]."""

    def __init__(self, test, logs):
        self.test, self.cluster, self.name, self.logs = test, test.cluster, test.database, logs
        self.port = free_base_port(1, 10)
        self.ports = {node: free_base_port(1, 10) for node in self.cluster}
        self.runners = {}
        self.starts_file = self.cluster.base / f"{self.name}.starts"
        self.starts_file.touch()

    def spawn(self, log, command, **more):
        with open(self.logs / f"{self.name}-{log}.log", "wb") as output:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, **more)
        harness.started_processes.append(process)
        self.test.addCleanup(harness.end_process, process)
        return process

    def log(self):
        return "".join(f"\n--- {path}\n{path.read_text(errors='replace')[-3000:]}"
                       for path in sorted(self.logs.glob(f"{self.name}-*.log")))

    def start_proxy(self, offset=0, mode="http"):
        """Only the name, the addresses and the mode differ from the example."""
        text = (harness.SOURCE / "doc/haproxy.cfg").read_text()
        for node, port in self.ports.items():
            text = re.sub(rf"(server db{node.id} .* port) 7401", rf"\1 {node.http_port}", text)
            text = text.replace(f"db{node.id}.example.org:3000", f"127.0.0.1:{port + offset}")
        text = text.replace("bind :80", f"bind 127.0.0.1:{self.port + offset}")
        path = self.cluster.base / f"{self.name}-{offset}.cfg"
        path.write_text(text.replace("wiki", self.name).replace("mode http", f"mode {mode}"))
        self.spawn(f"haproxy{offset}", [HAPROXY, "-n", "100", "-f", path])

    def start_runner(self, node, how, command, **more):
        """The starts are counted here, so that the test need not believe Flotilla's status."""
        self.runners[node] = self.spawn(node.id, [
            harness.CLI, "run", how, "--singleton", self.name, "--dir", node.dir, "--",
            "sh", "-c", f'echo {node.id} >>"$0" && exec "$@"', self.starts_file, *command], **more)

    def starts(self):
        return [self.cluster[int(number)] for number in self.starts_file.read_text().split()]

    def holder(self):
        return self.starts()[-1]

    def roll(self, visitors, daemon=None):
        """Restarts each daemon in turn. Requests must be answered while it is down."""
        for node in self.cluster:
            node.kill(signal.SIGTERM)
            time.sleep(DOWN_S if node is self.holder() else 0)
            visitors.wait_served()
            node.argv[0] = str(daemon or node.argv[0])
            node.start()
            visitors.wait_served()

    def move(self):
        """Never to node 1: as the example's last resort, it gets traffic even if the checks are wrong."""
        target = self.cluster[3 if self.holder().id == 2 else 2]
        done = self.cluster.cli("program", "move", self.name, "--to", str(target.id), "--dir", self.cluster.dir)
        self.test.assertEqual(done.returncode, 0, done.stderr + self.log())
        wait_for(f"a start on node {target.id}", lambda: self.holder() is target, 30)

    def kill_machine(self):
        """The holder's. Returns the seconds until the program starts elsewhere."""
        node = self.holder()
        pids = [*family(self.runners[node].pid), node.pid()]
        died = time.monotonic()
        # All are stopped first, or a survivor could give the lease back.
        for sig, pid in itertools.product((signal.SIGSTOP, signal.SIGKILL), pids):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, sig)
        wait_for("a start on another node", lambda: self.holder() is not node, 30)
        return time.monotonic() - died

    def stop(self):
        """The holder is last, or the program would start once more."""
        for node in sorted(self.runners, key=lambda node: node is self.holder()):
            self.runners[node].terminate()
            self.runners[node].wait(60)


class Visitors:
    """Within a `with`, each calls app.store(name) and app.names() in turn."""

    def __init__(self, site, app, pause_s=0.02):
        self.site, self.app, self.pause_s = site, app, pause_s
        self.numbers = itertools.count()
        self.stored, self.in_doubt = [], []

    def __enter__(self):
        self.answer_times, self.failures, self.done = [], [], threading.Event()
        self.served_since = [0.0] * VISITORS  # when each one's last successful visit began
        self.threads = [threading.Thread(target=self.visit, args=(i,), daemon=True) for i in range(VISITORS)]
        for thread in self.threads:
            thread.start()
        self.wait_served()
        return self

    def __exit__(self, *_):
        self.done.set()
        for thread in self.threads:
            thread.join()

    def succeeds(self, request, *arguments):
        try:
            request(*arguments)
        except (OSError, ValueError, http.client.HTTPException) as e:
            self.failures.append(f"{time.strftime('%T')} {request.__name__}: {e}")
            return False
        self.answer_times.append(time.monotonic())
        return True

    def visit(self, visitor):
        while not self.done.wait(self.pause_s):
            name, begun = f"note{next(self.numbers)}", time.monotonic()
            stored = self.succeeds(self.app.store, name)
            (self.stored if stored else self.in_doubt).append(name)
            if self.succeeds(self.app.names) and stored:
                self.served_since[visitor] = begun

    def wait_served(self):
        now = time.monotonic()
        try:
            wait_for("all visitors to be served", lambda: min(self.served_since) > now, 90)
        except AssertionError as e:
            self.done.set()
            raise AssertionError(f"{e}\n{self.failures[-5:]}{self.site.log()}") from None

    def figures(self):
        gap = max(b - a for a, b in itertools.pairwise(self.answer_times))
        return f"{len(self.answer_times)} requests served, {len(self.failures)} failed, at most {gap:.1f} s without service"

    def assert_nothing_lost(self):
        """Each acknowledged name is there once, and a name in doubt at most once."""
        with contextlib.suppress(AssertionError):  # some applications update their lists in the background
            wait_for("a complete list", lambda: set(self.stored) <= set(self.app.names()), 90)
        found = collections.Counter(self.app.names()) - collections.Counter(self.in_doubt)
        self.site.test.assertCountEqual(found.elements(), self.stored)
