"""Clients that must not notice a rollout, and what they noticed.

On each node two writers that pause between two writes, and a reader; on node 1 a
writer that never pauses. Busy timeout 10 s. Every write is a row of its own, so
that at the end each is there once, or was never told to be there.
"""
import collections
import http.client
import itertools
import json
import signal
import threading
import time

import last_write
from consumer import request
from harness import SqlError, wait_for

PAUSE_MS = (50, 200)
BUSY_S = 10.0
READ_PAUSE_MS = 5


class Rollout:
    def __init__(self, test, cluster, database, without=()):
        """without: nodes on which nobody writes or reads."""
        self.test, self.cluster, self.database = test, cluster, database
        self.nodes = [n for n in cluster if n not in without]
        test.client(self.nodes[0], database).sql("CREATE TABLE t(w, n, PRIMARY KEY (w, n))")
        cluster.wait_converged(database)
        self.writers, self.readers, self.threads = {}, [], []
        self.done, self.reads = [], []

    def start(self):
        for node in self.nodes:
            for k in (1, 2):
                self.add_writer(node, f"{node.id}.{k}", *PAUSE_MS)
            reader = self.test.client(node, timeout=BUSY_S)
            reader.send("read_loop", "main", "SELECT count(*), count(DISTINCT n) FROM t",
                        READ_PAUSE_MS)
            self.readers.append(reader)
        self.add_writer(self.nodes[0], "fast", 0, 0)

    def add_writer(self, node, name, least_ms, most_ms):
        w = self.test.client(node, timeout=BUSY_S)
        w.send("write_loop", "main", f"INSERT INTO t VALUES ('{name}', ?)", 1 << 20, 1,
               least_ms, most_ms)
        self.writers[name] = w

    def wait_served(self):
        """Until each ThreadWriter has begun and ended another write."""
        now = time.monotonic()
        wait_for("all writers to be served", lambda: all(t.done and t.done[-1][3] > now for t in self.threads), 60)

    def stop(self):
        for thread in self.threads:
            thread.stop()
        for c in (*self.writers.values(), *self.readers):
            c.kill(signal.SIGUSR1)
        self.done = [(name, *w) for name, c in self.writers.items() for w in c.receive(60)]
        self.done += [write for thread in self.threads for write in thread.done]
        self.reads = [r.receive(60) for r in self.readers]

    # -- what they met

    def outcomes(self):
        return collections.Counter(outcome for _, _, outcome, _, _ in self.done)

    def longest_wait(self):
        """Of a write, in seconds."""
        return max(ended - begun for _, _, _, begun, ended in self.done)

    def swaps(self):
        return sum(w.one("SELECT swaps FROM flotilla_client") for w in self.writers.values())

    def worst_swap_us(self):
        return max(w.one("SELECT swap_worst_us FROM flotilla_client")
                   for w in self.writers.values())

    def figures(self):
        reads = sum(n for n, _, _ in self.reads)
        return (f"{dict(self.outcomes())} writes, longest {self.longest_wait() * 1000:.0f} ms; "
                f"{reads} reads, longest {max(s for _, _, s in self.reads) * 1000:.0f} ms; "
                f"{self.swaps()} swaps, longest {self.worst_swap_us() / 1000:.1f} ms")

    def assert_nobody_noticed(self):
        """Nothing failed; what was acknowledged is on every node once, and nothing else."""
        self.test.assertEqual([d for d in self.done if d[2] != "ok"][:20], [], "failed writes")
        self.test.assertEqual([e for _, errors, _ in self.reads for e in errors], [])
        self.cluster.wait_converged(self.database)
        told = collections.Counter((w, n) for w, n, _, _, _ in self.done)
        for node in self.cluster:
            with node.plain(self.database) as c:
                found = collections.Counter(map(tuple, c.sql("SELECT w, n FROM t")))
            self.test.assertEqual(told - found, collections.Counter(), f"lost on node {node.id}")
            self.test.assertEqual(found - told, collections.Counter(), f"doubled on {node.id}")
        self.cluster.assert_same_bytes(self.test, self.database)


class ThreadWriter(threading.Thread):
    """One more writer of a Rollout. write(sql) returns "ok", or what has failed."""

    def __init__(self, load, name):
        super().__init__(name=name, daemon=True)
        self.done, self.stopping = [], threading.Event()
        load.threads.append(self)
        load.test.addCleanup(self.stop)
        self.start()

    def run(self):
        for n in itertools.count(1):
            begun = time.monotonic()
            outcome = self.write(f"INSERT INTO t VALUES ('{self.name}', {n})")
            self.done.append((self.name, n, outcome, begun, time.monotonic()))
            if self.stopping.wait(PAUSE_MS[0] / 1000):
                return

    def stop(self):
        self.stopping.set()
        self.join(120)
        assert not self.is_alive(), f"writer {self.name} does not end"


class RunWriter(ThreadWriter):
    """A Program of running.py."""

    def __init__(self, load, node, name, program):
        self.program = program.open(node.db(load.database), int(BUSY_S * 1000))
        program.connection = last_write.Connection([], "")  # it reads nothing, so it need not wait for others
        super().__init__(load, name)

    def write(self, sql):
        try:
            self.program.do(sql)
        except SqlError as e:
            return str(e)
        return "ok"


class HttpWriter(ThreadWriter):
    """As behind a load balancer, it uses the next node while its own is restarted. It repeats a request
    only if its node was killed."""

    def __init__(self, load, node):
        self.database, self.own, self.next = load.database, node, load.cluster[node.id % load.cluster.size + 1]
        self.node, self.may_die, self.asking = node, False, threading.Lock()
        super().__init__(load, f"{node.id}.http")

    def avoid_node(self):
        with self.asking:
            self.node = self.next

    def expect_kill(self):
        self.may_die = True

    def use_node(self):
        with self.asking:
            self.node, self.may_die = self.own, False

    def post(self, node, sql):
        with request(node, f"/_db/{self.database}/sql", json.dumps({"sql": sql})) as answer:
            text = answer.read().decode()
        return "ok" if answer.status == 200 else text

    def write(self, sql):
        with self.asking:
            try:
                return self.post(self.node, sql)
            except (OSError, http.client.HTTPException) as e:
                if not self.may_die:
                    return repr(e)
                self.node, self.may_die = self.next, False
                return self.post(self.node, sql.replace("INSERT", "INSERT OR IGNORE"))
