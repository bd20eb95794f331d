"""The faults of a chaos run: three lanes side by side, of processes, of the
network and of disks. Each deals its kinds from a shuffled deck, so that each
comes once before any comes twice.

A kind is a method of a lane that makes the fault, ends it, and says whether it
fired, from what was seen of it: the state of a process, the proxy's counts,
the daemon's own metrics, an order that was accepted. One that did not fire is
dealt again. At the end of the run every kind must have fired (chaos.py).

The seed decides kinds, victims and times, each lane by itself. What the
scheduler and the clients make of it differs from run to run.
"""
import collections
import os
import pathlib
import random
import shutil
import signal
import threading
import time

import harness

MB = 1 << 20


class Lane(threading.Thread):
    """Deals faults until told to end, and at least each kind once."""

    name = ""
    pause = (0.1, 0.8)

    def __init__(self, run):
        super().__init__(daemon=True, name=f"lane {self.name}")
        self.run_, self.cluster = run, run.cluster
        self.rng = random.Random(f"{run.seed}-{run.round}-{self.name}")
        self.fired = collections.Counter()
        self.missed = collections.Counter()
        self.ending = threading.Event()
        self.error = None
        self.kinds = {k: f for k, f in self.all_kinds().items()
                      if run.kinds is None or k in run.kinds}

    def run(self):
        try:
            self.deal()
        except Exception as e:
            self.error = e
            self.run_.say(f"lane {self.name}: {e!r}")

    def deal(self):
        deck, covered = [], not self.kinds
        while self.kinds and not (self.ending.is_set() and covered):
            if not deck:
                covered = covered or set(self.fired) >= set(self.kinds)
                deck = [*self.kinds, *[k for k in self.more() if k in self.kinds]]
                self.rng.shuffle(deck)
            if not covered:  # what never fired goes first
                deck.sort(key=lambda k: self.fired[k] == 0)
            self.sleep(*self.pause)
            kind = deck.pop()
            start = time.monotonic()
            fired = self.kinds[kind]()
            (self.fired if fired else self.missed)[kind] += 1
            if self.fired[kind] == 0:  # or it would wait for all that have had their turn
                deck.insert(0, kind)
            self.run_.trace(start, kind if fired else f"{kind}: did not fire")
            covered = set(self.fired) >= set(self.kinds)
            if time.monotonic() > self.run_.hard_end:
                return

    def more(self):
        """Kinds that come more often."""
        return []

    def sleep(self, least, most):
        # Not a wait for an event: the random time is what is injected.
        time.sleep(self.rng.uniform(least, most) * harness.SLOWNESS ** 0.5)

    def any_node(self):
        return self.cluster[self.rng.randrange(1, self.cluster.size + 1)]

    def leader(self, seconds=3):
        """The node that leads, or, when nobody seems to, any."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            leader = self.cluster.find_leader()
            if leader is not None:
                return leader
            time.sleep(0.05)
        return self.any_node()

    def follower(self):
        leader = self.leader()
        return self.rng.choice([n for n in self.cluster if n is not leader])

    def some(self, count):
        return self.rng.sample(list(self.cluster), count)


# ---- Processes --------------------------------------------------------------------


class Processes(Lane):
    name = "processes"

    def all_kinds(self):
        return {
            "kill a follower": lambda: self.kill([self.follower()]),
            "kill the leader": lambda: self.kill([self.leader()]),
            "kill a majority": lambda: self.kill(self.some(self.cluster.size // 2 + 1)),
            "kill all": lambda: self.kill(list(self.cluster)),
            "kill a client": self.kill_client,
            "kill a client in a transaction": self.kill_client_inside,
            "stop a follower": lambda: self.stop(self.follower()),
            "stop the leader": lambda: self.stop(self.leader()),
            "hang": lambda: self.hang(self.any_node()),
            "stop a client": self.stop_client,
            "stop a client in a transaction": self.stop_client_inside,
            "restart": self.restart,
            "wipe and replace": self.wipe,
            "transfer": self.transfer,
            "resync": self.resync,
        }

    def more(self):
        return ["kill a client"] * 2 + ["kill a client in a transaction"] * 2 + ["kill the leader"]

    def kill(self, nodes):
        pids = {n: self.run_.hold(n) for n in nodes}
        pids = {n: pid for n, pid in pids.items() if pid}
        for pid in pids.values():
            send(pid, signal.SIGKILL)
        for n, pid in pids.items():
            harness.wait_for("the killed daemon to be gone", lambda n=n, pid=pid: not n.alive(pid), 20)
        self.sleep(0, 1.2)
        for n in nodes:
            self.run_.let_run(n)
        return bool(pids)

    def restart(self):
        node = self.any_node()
        pid = self.run_.hold(node)
        if pid is None:
            self.run_.let_run(node)
            return False
        # Not before it has begun. Its full disk may have ended it, or does so now.
        soon(lambda: catches(pid, signal.SIGTERM) or not node.alive(pid))
        send(pid, signal.SIGTERM)
        harness.wait_for(f"node {node.id} to end after TERM", lambda: not node.alive(pid), 30)
        code = node.process.poll()
        good = code in (0, None)
        if not good and time.monotonic() > self.run_.supervisor.full[node.id]:
            self.run_.wrong(f"node {node.id} ended with {code} after SIGTERM")
        self.sleep(0, 0.5)
        self.run_.let_run(node)
        return good

    def stop(self, node):
        pid = self.run_.hold(node)  # if we are late, its watchdog ends it
        if pid is not None:
            send(pid, signal.SIGSTOP)
            self.sleep(0.3, 2.5)
            stopped = process_state(pid) == "T"
            send(pid, signal.SIGCONT)
        self.run_.let_run(node)
        return pid is not None and stopped

    def hang(self, node):
        """Until its watchdog ends it."""
        pid = self.run_.hold(node)
        # Not while it starts: the watchdog waits as long as that takes.
        fired = pid is not None and soon(lambda: answers(node))
        if fired:
            send(pid, signal.SIGSTOP)
            harness.wait_for("the watchdog", lambda: not node.alive(pid), 20)
        self.sleep(0, 1.2)
        self.run_.let_run(node)
        return fired

    def client(self):
        clients = self.run_.load.running()
        return self.rng.choice(clients) if clients else None

    def kill_client(self):
        pid = self.client()
        return pid is not None and send(pid, signal.SIGKILL)

    def kill_client_inside(self):
        pid = self.client()
        return (pid is not None and catches(pid, signal.SIGUSR2) and
                send(pid, signal.SIGUSR2) and soon(lambda: process_state(pid) in "ZX"))

    def stop_client(self):
        pid = self.client()
        if pid is None or not send(pid, signal.SIGSTOP):
            return False
        self.sleep(0.1, 2.5)
        stopped = process_state(pid) == "T"
        return send(pid, signal.SIGCONT) and stopped

    def stop_client_inside(self):
        """Longer than max-transaction-ms, so that the leader takes the lock
        back; or not."""
        pid = self.client()
        if pid is None or not catches(pid, signal.SIGUSR1) or not send(pid, signal.SIGUSR1):
            return False
        stopped = soon(lambda: process_state(pid) == "T")
        if stopped:
            self.sleep(0.1, 3)
        send(pid, signal.SIGCONT)
        return stopped

    def transfer(self):
        leader, target = self.leader(), self.follower()
        try:
            status, _ = leader.http(f"/_raft/transfer?to={target.id}", method="POST", limit=2)
        except OSError:
            return False
        return status in (200, 202)

    def resync(self):
        leader, target = self.leader(), self.follower()
        try:
            status, _ = leader.http(f"/_raft/force-resync?target={target.id}", method="POST", limit=2)
        except OSError:
            return False
        return status in (200, 202)

    def wipe(self):
        """Everything that a node has is gone; `member replace` takes it in again.
        One at a time, the next only when this one is a voter again: raft survives
        the loss of one disk, and two would be a mistake of ours."""
        if self.run_.wiped:
            return False
        node = self.any_node()
        pid = self.run_.hold(node)
        if pid is None:
            self.run_.let_run(node)
            return False
        send(pid, signal.SIGKILL)
        harness.wait_for("the killed daemon to be gone", lambda: not node.alive(pid), 20)
        self.run_.load.pause_node(node.id)  # what they have open is gone
        for entry in node.dir.iterdir():
            shutil.rmtree(entry) if entry.is_dir() else entry.unlink()
        self.run_.let_run(node)
        try:
            self.run_.replace(node)
        finally:
            self.run_.load.resume_node(node.id)
        return True


def answers(node):
    try:
        return node.http("/livez", limit=1)[0] == 200
    except OSError:
        return False


def process_state(pid):
    try:
        return pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0]
    except (OSError, IndexError):
        return "X"


def catches(pid, sig):
    """Not yet, while it starts: then the signal would just end it."""
    try:
        status = pathlib.Path(f"/proc/{pid}/status").read_text()
    except OSError:
        return False
    return bool(int(status.split("SigCgt:")[1].split()[0], 16) >> (sig - 1) & 1)


def send(pid, sig):
    try:
        os.kill(pid, sig)
        return True
    except ProcessLookupError:
        return False


def soon(condition, seconds=4):
    deadline = time.monotonic() + seconds * harness.SLOWNESS
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.01)
    return True


# ---- Network ----------------------------------------------------------------------


class Network(Lane):
    name = "network"

    def __init__(self, run):
        super().__init__(run)
        self.proxy = self.cluster.proxy

    def all_kinds(self):
        return {
            "cut the leader off": lambda: self.fault("cut", "held_bytes", [self.leader()]),
            "cut a follower off": lambda: self.fault("cut", "held_bytes", [self.follower()]),
            "cut in two": self.cut_in_two,
            "no majority": self.cut_in_pieces,
            "cut one way": lambda: self.fault("cut-one-way", "dropped_bytes", [self.any_node()]),
            "half-open": lambda: self.fault("half-open", "half_open_bytes", [self.any_node()]),
            "reset": self.reset,
            "refuse": self.refuse,
            "slow": lambda: self.fault("slow", "slowed_bytes", self.some(1), (300_000,)),
            "latency": lambda: self.fault("latency", "delayed_bytes", list(self.cluster),
                                          (self.rng.randrange(5, 150), self.rng.randrange(0, 30))),
        }

    def fault(self, rule, hit, side, numbers=(), others=None):
        """The rule between side and all others, for a while."""
        if others is None:
            others = [n for n in self.cluster if n not in side] or list(self.cluster)
        before = self.proxy.hits(hit)
        for a in side:
            for b in others:
                if a is not b:
                    self.proxy.command(rule, a.id, b.id, *numbers)
        self.sleep(0.5, 3)
        self.proxy.command("heal")
        return self.proxy.hits(hit) > before

    def cut_in_two(self):
        return self.fault("cut", "held_bytes", self.some(self.cluster.size // 2))

    def cut_in_pieces(self):
        everybody = list(self.cluster)
        return self.fault("cut", "held_bytes", everybody, (), everybody)

    def reset(self):
        before = self.proxy.hits("reset_connections")
        for _ in range(self.rng.randrange(1, 6)):
            a, b = self.some(2)
            self.proxy.command("reset", a.id, b.id)
            self.sleep(0, 0.3)
        return self.proxy.hits("reset_connections") > before

    def refuse(self):
        """Connections are broken, and cannot be made again for a while."""
        node = self.any_node()
        before = self.proxy.hits("refused_connections")
        for other in self.cluster:
            if other is not node:
                self.proxy.command("refuse", node.id, other.id)
                self.proxy.command("reset", node.id, other.id)
        self.sleep(0.5, 2)
        self.proxy.command("heal")
        return self.proxy.hits("refused_connections") > before


# ---- Disks ------------------------------------------------------------------------


class Disks(Lane):
    name = "disks"
    pause = (2, 6)

    def all_kinds(self):
        return {"disk full": lambda: self.fill([self.any_node()], 0),
                "leader's disk full": lambda: self.fill([self.leader()], 0),
                "disk low": lambda: self.fill([self.any_node()], self.run_.min_free // 2),
                "all disks low": lambda: self.fill(list(self.cluster), self.run_.min_free // 2)}

    def fill(self, nodes, free):
        """Until its daemon says so, and then some more."""
        def filled():
            # Again and again: a node that is short of space deletes its history.
            for node in nodes:
                leave_free(node.dir, free)
            return any(disk_is_low(n) for n in nodes)

        for node in nodes:
            self.run_.full(node, True)
        low = soon(filled)
        self.sleep(0.5, 2.5)
        for node in nodes:
            filler(node.dir).unlink(missing_ok=True)
            self.run_.full(node, False)
        return low


def filler(directory):
    return directory / "filler"


def leave_free(directory, free):
    """Fill the file system until about so many bytes are left."""
    s = os.statvfs(directory)
    left = s.f_bavail * s.f_frsize - free
    with open(filler(directory), "ab", buffering=0) as f:
        while left > 0:
            try:
                left -= f.write(b"\0" * min(left, MB))
            except OSError:
                return


def disk_is_low(node):
    try:
        status, text = node.http("/metrics", limit=1)
    except OSError:
        return False
    return status == 200 and "\nflotilla_disk_low 1" in text
