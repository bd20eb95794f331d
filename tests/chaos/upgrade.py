#!/usr/bin/python3
"""The check before a release: a cluster of the last release, with an archive, is upgraded under load as the
changelog says, and then suffers faults. Needs root.

    tests/chaos/upgrade.py [--minutes 60] [--seed N]

It fails if a write fails during the upgrade, an acknowledged write is missing from a node or the archive, a read
misses one, the stream of changes has a hole or a repeat, or a daemon's memory grows.
"""
import argparse
import collections
import contextlib
import http.client
import json
import mmap
import multiprocessing
import os
import pathlib
import random
import re
import signal
import socket
import sqlite3
import statistics
import sys
import time

os.environ.update(TEST_KIND="release", TEST_SHIPPED="1")
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "cluster"))
import harness
import lab
import releases
from harness import wait_for
from machines import Machine

WRITERS, KEPT_ROWS, PAUSE_S = 6, 2000, 0.03
FAILED, READS, STALE, FED = range(WRITERS, WRITERS + 4)
# The first places have each writer's last acknowledged number. Counts that processes share may come out low, but not 0.
board = memoryview(mmap.mmap(-1, 8 * (FED + 1))).cast("q")
NEWEST = " UNION ALL ".join(f"SELECT coalesce(max(n), 0) FROM t WHERE w = {w}" for w in range(WRITERS))


# ---- The applications: each is a process, until `stop` is set --------------------------------


def connect(machine, extension):
    db = sqlite3.connect(machine.dir / "app.db", timeout=30, isolation_level=None)
    db.enable_load_extension(True)
    db.load_extension(str(extension))
    return db


def write(stop, machine, extension, w):
    """Repeats a transaction until it is acknowledged. Old rows go, so that the database does not grow."""
    db = connect(machine, extension)
    while not stop.wait(PAUSE_S):
        n = board[w] + 1
        try:
            db.execute("BEGIN IMMEDIATE")
            db.execute("INSERT OR IGNORE INTO t VALUES (?, ?, randomblob(?))", (w, n, 200 if n % 100 else 100000))
            db.execute("DELETE FROM t WHERE w = ? AND n = ?", (w, n - KEPT_ROWS))
            db.execute("COMMIT")
            board[w] = n
        except sqlite3.OperationalError as e:
            print(f"writer {w}: {e.sqlite_errorcode} {e}", flush=True)
            board[FAILED] += 1
            db.rollback()


def read(stop, machine, extension):
    db = connect(machine, extension)
    while not stop.wait(PAUSE_S / 3):
        acknowledged = list(board[:WRITERS])
        try:
            seen = [n for n, in db.execute(NEWEST).fetchall()]
        except sqlite3.OperationalError as e:
            assert e.sqlite_errorcode == sqlite3.SQLITE_LOCKED, e
            continue
        board[READS] += 1
        board[STALE] += any(s < a for s, a in zip(seen, acknowledged))


def events(machine, cursor):
    """Until the stream breaks."""
    with contextlib.closing(http.client.HTTPConnection("localhost")) as c, contextlib.suppress(OSError, http.client.HTTPException):
        c.sock = socket.socket(socket.AF_UNIX)
        c.sock.settimeout(3)
        c.sock.connect(str(machine.dir / "flotilla.id.http"))
        c.request("GET", f"/_db/app/changes?from={cursor}")
        answer = c.getresponse()
        assert answer.status in (200, 503), answer.read()
        while answer.status == 200 and (line := answer.readline()).endswith(b"\n"):
            event = json.loads(line)
            if "error" in event:
                assert event["error"]["code"] not in ("gone", "history_damaged", "internal"), event
                return
            yield event


def consume(stop, machines, cursor):
    """Each writer's rows must come once and in order, whichever node tells of them."""
    last = collections.Counter()
    while not stop.wait(0.2):
        end = time.monotonic() + 20
        for event in events(random.choice(machines), cursor):
            for row in (change["after"] for change in event["changes"] if change["op"] == "c"):
                assert row["n"] == last[row["w"]] + 1, f"row {row['n']} of writer {row['w']} follows {last[row['w']]}"
                last[row["w"]] += 1
            cursor, board[FED] = event["cursor"], sum(last.values())
            if time.monotonic() > end or stop.is_set():
                break


class Applications:
    def __init__(self):
        self.stop, self.processes = multiprocessing.Event(), []

    def start(self, machine, job, *arguments):
        with machine.inside():
            self.processes.append(multiprocessing.Process(target=job, args=(self.stop, *arguments), daemon=True))
            self.processes[-1].start()

    def check(self):
        assert all(process.is_alive() for process in self.processes), "an application has failed"

    def end(self):
        self.stop.set()
        for process in self.processes:
            process.join(120)
            assert process.exitcode == 0, f"an application has ended with {process.exitcode}"


# ---- The nodes --------------------------------------------------------------------------------


class Node(Machine):
    drop, ignore = lab.Node.drop, lab.Node.ignore

    def begin(self, *arguments, program=harness.CLI, **options):
        """With the default settings, not those of the tests."""
        env = {"FLOTILLA_ELECTION": "500", "FLOTILLA_ARCHIVE_RECIPIENTS": ""}
        return super().begin(*arguments, program=program, env=env, **options)

    def pid(self):
        return int((self.dir / "flotillad.pid").read_text())

    def megabytes(self):
        return int(pathlib.Path(f"/proc/{self.pid()}/statm").read_text().split()[1]) * mmap.PAGESIZE / 1e6

    def is_ready(self):
        with contextlib.suppress(OSError), contextlib.closing(http.client.HTTPConnection(self.host, 7401, timeout=2)) as c:
            c.request("GET", "/readyz")
            return c.getresponse().status == 200
        return False

    def start(self):
        self.begin("cluster", "start").communicate(timeout=120)


def load(nodes, extension, reads):
    applications = Applications()
    for w in range(WRITERS):
        applications.start(nodes[w % 3], write, nodes[w % 3], extension, w)
    for node in nodes if reads else ():
        applications.start(node, read, node, extension)
    return applications


def leader_of(nodes):
    table = nodes[0].status()
    return next((n for n in nodes if any(n.host in line and " leader " in line for line in table.splitlines())), nodes[0])


def wait_ready(nodes):
    for node in nodes:
        wait_for(f"{node.host} to be ready", node.is_ready, 120)


def upgrade(nodes, old_cli):
    leader = leader_of(nodes)
    print(*re.findall("^Version.*", leader.status(), re.M))
    for node in sorted(nodes, key=lambda n: n is leader):
        node.cli("cluster", "stop", program=old_cli)
        node.start()
        wait_ready(nodes)
        time.sleep(5)
        print(*re.findall("^Version.*", leader.status(), re.M), flush=True)


def injure(nodes, dice):
    """Node 1 is never ended, so its memory shows a leak."""
    kind = dice.choice(["kill", "kill both", "stop", "freeze", "cut", "deafen", "transfer", "resync"])
    victim = dice.choice(nodes[1:] if kind in ("kill", "stop", "freeze") else [*nodes, leader_of(nodes)])
    others, seconds = [n for n in nodes if n is not victim], dice.uniform(0.5, 8)
    if kind in ("transfer", "resync"):
        victim.begin(kind, "--node" if kind == "transfer" else "--target", nodes.index(victim) + 1).communicate(timeout=120)
    elif kind in ("cut", "deafen"):
        victim.ignore(*others)
        for other in others if kind == "cut" else ():
            other.ignore(victim)
        time.sleep(seconds)
        for node in nodes:
            node.run("nft", "flush", "ruleset")
    else:
        pids = [node.pid() for node in (nodes[1:] if kind == "kill both" else [victim])]
        for pid in pids:  # the watchdog ends a frozen daemon
            os.kill(pid, {"stop": signal.SIGTERM, "freeze": signal.SIGSTOP}.get(kind, signal.SIGKILL))
        wait_for("their end", lambda: all(map(harness.has_ended, pids)), 60)
        time.sleep(seconds)
        for starting in [node.begin("cluster", "start") for node in nodes[1:]]:
            starting.communicate(timeout=120)
    return kind


def assert_has_all(db):
    for w, n in enumerate(board[:WRITERS]):
        found, = db.execute("SELECT count(*) FROM t WHERE w = ? AND n BETWEEN ? AND ?", (w, n - KEPT_ROWS + 2, n)).fetchone()
        assert found == min(n, KEPT_ROWS - 1), f"writer {w} has {found} rows up to {n}"


def judge(nodes, base, memory):
    wait_for("the stream to have all", lambda: board[FED] >= sum(board[:WRITERS]), 120)
    wait_for("all to be well", lambda: nodes[0].cli("status") and "up to date" in nodes[0].status(), 180)
    time.sleep(5)
    print(nodes[0].cli("verify", "--pages"), nodes[0].cli("history", "--verify"), sep="")
    nodes[0].cli("restore", "app", "--from", f"file://{base}/archive", "--to", base / "restored.db")
    for file in base / "restored.db", *(node.dir / "app.db" for node in nodes):
        with contextlib.closing(sqlite3.connect(f"{file.as_uri()}?mode=ro", uri=True)) as db:
            assert_has_all(db)
    n = len(memory)
    quarters = [statistics.median(memory[n * i // 4:n * (i + 1) // 4]) for i in range(4)]
    print(f"{sum(board[:WRITERS])} writes, {board[FAILED]} attempts failed; {board[READS]} reads, {board[STALE]} stale; "
          f"{board[FED]} rows in the stream; node 1 had {', '.join(f'{q:.0f}' for q in quarters)} MB in the four quarters")
    assert board[STALE] == 0 and board[READS] > 0
    assert quarters[3] <= 1.2 * quarters[1], "the memory grows"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30))
    options, old = parser.parse_args(), releases.released()
    lab.enter()
    assert lab.disks_folder, "network namespaces take root"
    base, old_cli = pathlib.Path(harness.make_directory()), old / "cli/flotilla"
    nodes, dice = [Node(base) for _ in range(3)], random.Random(options.seed)
    print(f"seed {options.seed}, in {base}", flush=True)
    nodes[0].cli("init", program=old_cli)
    for node in nodes[1:]:
        node.cli("join", nodes[0].cli("invite", program=old_cli).strip(), program=old_cli)
    nodes[0].cli("config", "set", "archive", f"file://{base}/archive", program=old_cli)
    nodes[0].cli("create", "app", program=old_cli)
    nodes[0].cli("sql", "app", "CREATE TABLE t(w, n, b, PRIMARY KEY (w, n)) WITHOUT ROWID", program=old_cli)
    time.sleep(3)
    consumer = Applications()
    consumer.start(nodes[0], consume, nodes, nodes[0].cli("sql", "app", "-o", "csv", "SELECT flotilla_position()",
                                                         program=old_cli).split()[-1].partition(":")[0])
    applications = load(nodes, old / "ext/flotilla.so", reads=False)
    time.sleep(20)
    upgrade(nodes, old_cli)
    applications.end()
    print(f"upgraded during {sum(board[:WRITERS])} writes, of which {board[FAILED]} failed", flush=True)
    assert board[FAILED] == 0

    applications = load(nodes, harness.EXTENSION, reads=True)
    end, faults, memory = time.monotonic() + 60 * options.minutes, collections.Counter(), []
    while time.monotonic() < end:
        faults[injure(nodes, dice)] += 1
        wait_ready(nodes)
        time.sleep(dice.uniform(0, 6))
        memory.append(nodes[0].megabytes())
        applications.check()
        consumer.check()
    applications.end()
    print(dict(faults))
    judge(nodes, base, memory)
    consumer.end()


if __name__ == "__main__":
    main()
