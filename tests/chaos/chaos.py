#!/usr/bin/python3
"""Chaos: client processes of several kinds on every node of a real cluster, while
its processes, network and disks are broken at random; then everything heals,
must converge, and what the clients recorded is judged (cli/checker/check.h).

    chaos.py [--seconds 60] [--nodes 3] [--rtt MS] [--seed N] [--kinds a,b] [--verbose]

A run is: set up, load and faults, heal, load once more until every client has
written, converge, last reads, judge, report. What makes it fail:

  a verdict that is not "valid"; replicas that differ, page by page
  no convergence, or a client that cannot write, within HEAL_SECONDS
  a daemon that ends by itself, unless its disk is full
  an error code that no client may see (ALLOWED)
  answers of flotilla_committed() that contradict each other
  a kind of fault that never fired

The nodes live in tmpfs of their own, in a namespace of mounts and processes:
when this process ends, however, everything that it started has ended. Without
the right to make one, the faults of disks are left out, and the report says so.
"""
import argparse
import atexit
import collections
import json
import os
import pathlib
import random
import shutil
import signal
import subprocess
import sys
import threading
import time

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "cluster"))
import faultproxy  # noqa: E402
import harness  # noqa: E402
import client as load  # noqa: E402
import nemesis  # noqa: E402

MB = 1 << 20
# Room for what a node piles up that was full for a moment, before its log is
# compacted and its WAL started over.
NODE_DISK_MB = 384
HEAL_SECONDS = 40
BUSY_SECONDS = 2.0
ACCOUNTS = 12
SETTINGS = {  # small: everything that happens at a limit happens often
    "FLOTILLA_ELECTION": "300",
    "FLOTILLA_MAX_TRANSACTION_MS": "1500",
    "FLOTILLA_COMMIT_TIMEOUT": "4000",
    "FLOTILLA_SNAPSHOT_BYTES": "1M",
    "FLOTILLA_REPLICA_QUEUE": "4M",
    "FLOTILLA_MIN_FREE": "8M",
    "FLOTILLA_WATCHDOG": f"{3000 * harness.SLOWNESS}",
}
DATABASES = {"lists": ["lists"], "mixed": ["registers", "counter"],
             "bank": ["bank", "sets"], "sql": ["sql"]}
TABLES = {
    "lists": ["CREATE TABLE lists(id INTEGER PRIMARY KEY, k INTEGER, v INTEGER)",
              "CREATE INDEX lists_k ON lists(k)"],
    "mixed": ["CREATE TABLE registers(k INTEGER PRIMARY KEY, v, n)",
              "CREATE TABLE counter(n)", "INSERT INTO counter VALUES (0)"],
    "bank": ["CREATE TABLE accounts(id INTEGER PRIMARY KEY, balance, note)",
             *[f"INSERT INTO accounts VALUES ({i}, 100, '')" for i in range(ACCOUNTS)],
             "CREATE TABLE elements(v INTEGER PRIMARY KEY)",
             "CREATE TABLE ballast(id INTEGER PRIMARY KEY, b)"],
    "sql": ["CREATE TABLE t(id INTEGER PRIMARY KEY, k INTEGER, v TEXT, w BLOB)",
            "CREATE INDEX t_k ON t(k)", "CREATE INDEX t_v ON t(v, k)", "CREATE TABLE u(x)",
            "CREATE TABLE seq(n)", "INSERT INTO seq VALUES (1)"],
}
# What a client may be told, by primary code. FULL: disks are filled. LOCKED: a
# linearizable read that cannot be confirmed. CANTOPEN: its node was wiped.
ALLOWED = {5: "busy", 6: "locked", 13: "full", 14: "cannot open"}


# ---- The cluster ------------------------------------------------------------------


class ChaosNode(harness.Node):
    """Knows its process, and logs where no full disk swallows it."""

    def __init__(self, cluster, number, port):
        super().__init__(cluster, number, port)
        self.log_path = cluster.dir / f"node{number}-all.log"

    def pid(self):
        return self.process.pid if self.process and self.process.poll() is None else None

    def start(self, **more):
        try:
            super().start(**more)
        except OSError:
            if self.pid() is None:
                raise  # else only its pid file did not fit


class ChaosCluster(faultproxy.ProxiedCluster):
    node_type = ChaosNode
    own_disks = False

    def make_directory(self, node):
        node.dir.mkdir(parents=True, exist_ok=True)
        if self.own_disks and not os.path.ismount(node.dir):
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={NODE_DISK_MB}m", "flotilla-chaos",
                            node.dir], check=True)
            atexit.register(self.unmount, node)

    def unmount(self, node):
        harness.end_daemons(self.base)
        subprocess.run(["umount", "-l", node.dir], capture_output=True)


class Supervisor(threading.Thread):
    """Starts a daemon that has ended, as an init system would, and tells if
    nobody asked it to."""

    def __init__(self, run):
        super().__init__(daemon=True, name="supervisor")
        self.run_, self.lock = run, threading.Lock()
        self.held, self.full, self.ended = set(), collections.Counter(), threading.Event()
        self.ends = collections.Counter()

    def hold(self, node):
        """From now on its end is wanted; its pid, None if it does not run."""
        with self.lock:
            self.held.add(node.id)
            return node.pid()

    def let_run(self, node):
        with self.lock:
            self.held.discard(node.id)
            if node.pid() is None:
                node.start(wait=False)

    def run(self):
        while not self.ended.wait(0.1):
            with self.lock:
                for node in self.run_.cluster:
                    if node.id not in self.held and node.pid() is None:
                        self.ended_by_itself(node)
                        node.start(wait=False)

    def ended_by_itself(self, node):
        text = f"node {node.id} ended by itself: {node.process.returncode}"
        self.ends[text] += 1
        last = node.log_path.read_text(errors="replace").splitlines()[-1:]
        self.run_.say(f"{text}: {last}")
        # What it has before a full disk, it may need after it: recently full
        # counts, since it may have been started in between.
        if time.monotonic() > self.full[node.id]:
            self.run_.wrong(text)


# ---- The load ---------------------------------------------------------------------


class Load(threading.Thread):
    """One client process per node and database; who dies is replaced."""

    def __init__(self, run):
        super().__init__(daemon=True, name="load")
        self.run_, self.lock = run, threading.Lock()
        self.slots = {(n.id, db): None for n in run.cluster for db in DATABASES
                      if run.databases is None or db in run.databases}
        self.files = collections.defaultdict(list)  # by database
        self.paused, self.ending = set(), False
        self.started = 0
        self.start_ns = time.monotonic_ns()

    def run(self):
        while not self.ending:
            with self.lock:
                for slot, client in self.slots.items():
                    if self.ending or slot[0] in self.paused:
                        continue
                    if client is None or client.poll() is not None:
                        self.check_end(client)
                        self.slots[slot] = self.start_client(*slot)
            time.sleep(0.05)

    def check_end(self, client):
        if client is not None and client.returncode != -signal.SIGKILL:
            self.run_.wrong(f"a client ended with {client.returncode}: see {self.run_.dir}/clients.log")

    def start_client(self, node, database):
        number = self.run_.next_process()
        history = f"{self.run_.dir}/{database}-{number}.jsonl"
        self.files[database].append(history)
        spec = {"extension": str(harness.EXTENSION), "workloads": DATABASES[database],
                "db": str(self.run_.cluster[node].db(database)), "node": node,
                "process": number, "seed": self.run_.seed, "history": history,
                "start_ns": self.start_ns, "timeout": BUSY_SECONDS, "accounts": ACCOUNTS,
                "soloists": self.run_.options.nodes if self.run_.options.rtt else 0,
                "base": self.run_.base, "cache": random.Random(number).choice([10, 2000])}
        with open(f"{self.run_.dir}/clients.log", "ab") as log:
            client = subprocess.Popen(
                [harness.PYTHON, str(HERE / "client.py"), json.dumps(spec)],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                env=harness.child_environment(sanitized_extension=True))
        harness.started_processes.append(client)
        self.started += 1
        return client

    def running(self):
        with self.lock:
            return [c.pid for c in self.slots.values() if c is not None and c.poll() is None]

    def state(self, slot):
        """Of its process, as /proc has it: T is stopped."""
        client = self.slots[slot]
        return nemesis.process_state(client.pid) if client else "none"

    def pause_node(self, node):
        with self.lock:
            self.paused.add(node)
            for slot, client in self.slots.items():
                if slot[0] == node and client is not None:
                    harness.end_process(client)

    def resume_node(self, node):
        with self.lock:
            self.paused.discard(node)

    def end(self):
        self.ending = True
        self.join()
        clients = [c for c in self.slots.values() if c is not None]
        for sig in (signal.SIGCONT, signal.SIGTERM):
            for c in clients:
                if c.poll() is None:
                    c.send_signal(sig)
        deadline = time.monotonic() + 30 * harness.SLOWNESS
        for c in clients:
            try:
                c.wait(max(0.1, deadline - time.monotonic()))
            except subprocess.TimeoutExpired:
                self.run_.wrong(f"client {c.pid} did not end")
            harness.end_process(c)


def history_lines(path):
    """What one client did: its lines, and what it was doing when it was killed.
    A line that was cut off by its death is not one."""
    lines = pathlib.Path(path).read_bytes().split(b"\n")[:-1]
    ops = [json.loads(line) for line in lines]
    intent = pathlib.Path(path + ".intent").read_bytes()
    if intent.endswith(b"\n"):
        op = json.loads(intent)
        if op["op"] > (ops[-1]["op"] if ops else 0):
            ops.append(interrupted(op))
    return ops


def interrupted(op):
    """A read that never ended did nothing."""
    if op.get("f") == "read" or op.get("local") or op.get("fresh") or op.get("read_only"):
        op["outcome"], op["end_ns"] = "failed", op["start_ns"]
    return op


# ---- A run --------------------------------------------------------------------------


class Run:
    """One round: load, faults, heal, judge. Rounds may follow each other on one
    cluster (soak.py): each has tables of its own."""

    min_free = 8 * MB

    def __init__(self, cluster, options, round_number=1):
        self.cluster, self.options, self.round = cluster, options, round_number
        self.seed, self.seconds = options.seed, options.seconds
        self.kinds = set(options.kinds.split(",")) if options.kinds else None
        self.databases = options.databases.split(",") if options.databases else None
        self.dir = cluster.base / f"history{round_number}"
        self.dir.mkdir()
        self.begin = time.monotonic()
        self.lock = threading.Lock()
        self.errors, self.events, self.wiped = [], [], set()
        self.healed = True
        self.process_number = 0
        self.base = 0
        self.seconds_taken = {}

    # Of the lanes and the supervisor.

    def say(self, text):
        line = f"{time.monotonic() - self.begin:7.2f} {text}"
        self.events.append(line)
        if self.options.verbose:
            print(line, flush=True)

    def trace(self, start, kind):
        self.say(f"{kind} ({time.monotonic() - start:.1f} s)")

    def wrong(self, text):
        self.errors.append(f"at {time.monotonic() - self.begin:.2f} s: {text}")
        self.say(f"WRONG: {text}")

    def next_process(self):
        with self.lock:
            self.process_number += 1
            return self.process_number

    def hold(self, node):
        return self.supervisor.hold(node)

    def let_run(self, node):
        self.supervisor.let_run(node)

    def full(self, node, is_full):
        self.supervisor.full[node.id] = time.monotonic() + (1e9 if is_full else 15)

    def replace(self, node, seconds=40):
        """Until the node is a voter again, or the time is up: then the heal phase
        goes on with it."""
        self.wiped.add(node.id)
        deadline = time.monotonic() + seconds * harness.SLOWNESS
        last = None
        while time.monotonic() < deadline:
            running = ",".join(f"127.0.0.1:{n.http_port}" for n in self.cluster)
            try:
                last = self.cluster.cli("member", "replace", str(node.id), "--nodes", running, limit=30)
            except subprocess.TimeoutExpired:
                continue
            if last.returncode == 0 and node.ready():
                self.wiped.discard(node.id)
                return True
            time.sleep(0.2)
        self.say(f"node {node.id} is not replaced yet: {last and last.stderr.strip()}; "
                 f"{self.change_of_members()}")
        return False

    def change_of_members(self):
        """What the leader says of the order that it has in its hands."""
        leader = self.cluster.find_leader()
        try:
            return leader and leader.http("/_raft/members", limit=2)[1]
        except OSError as e:
            return repr(e)

    # The phases.

    def run(self):
        try:
            self.phase("set up", self.set_up)
            self.phase("load and faults", self.injure)
            self.phase("heal", self.heal)
            self.phase("converge", self.converge)
            if self.healed:  # else they would only fail, too
                self.phase("last reads", self.last_reads)
            self.phase("collect", self.collect)
            self.phase("judge", self.judge)
        finally:
            if hasattr(self, "load") and self.load.is_alive():
                self.load.end()
            if hasattr(self, "supervisor"):
                self.supervisor.ended.set()
                self.supervisor.join()
        for text in self.cluster.crash_reports():
            self.wrong(text)
        return not self.errors

    def phase(self, name, do):
        start = time.monotonic()
        self.say(f"--- {name}")
        do()
        self.seconds_taken[name] = time.monotonic() - start

    def each_database(self):
        return [d for d in DATABASES if self.databases is None or d in self.databases]

    def set_up(self):
        self.tables = collections.defaultdict(list)
        self.lasts = collections.defaultdict(list)
        for database in self.each_database():
            with self.cluster[1].client(database, timeout=10) as c:
                self.drop(c)
                c.sql("CREATE TABLE IF NOT EXISTS rounds(n)")
                c.sql("INSERT INTO rounds VALUES (?)", self.round)
                base = last_txid(c)
                start = time.monotonic_ns()
                c.sql("BEGIN IMMEDIATE")
                for sql in TABLES[database]:
                    c.sql(sql)
                c.sql("COMMIT")
                assert last_txid(c) == base + 1, "somebody else wrote while it was set up"
                self.first_operation(database, base, start)
            self.cluster.wait_converged(database)

    def drop(self, c):
        for name, in c.sql("SELECT name FROM sqlite_master WHERE type = 'table' AND name != 'rounds'"):
            c.sql(f"DROP TABLE {name}")

    def first_operation(self, database, base, start):
        op = {"process": 0, "op": 1, "start_ns": start, "end_ns": time.monotonic_ns(),
              "outcome": "ok"}
        if database == "sql":
            self.base = base
            self.tables[database].append(
                {**op, "kind": "sql", "txid": "1", "statements": [{"sql": s} for s in TABLES[database]]})
        if database == "bank":
            self.tables[database].append({**op, "kind": "bank", "f": "open", "total": 100 * ACCOUNTS})

    def injure(self):
        self.supervisor = Supervisor(self)
        self.supervisor.start()
        self.load = Load(self)
        self.load.start()
        end = time.monotonic() + self.seconds
        self.hard_end = end + self.seconds + 60 * harness.SLOWNESS
        lanes = [nemesis.Processes, nemesis.Network]
        lanes += [nemesis.Disks] if self.cluster.own_disks else []
        self.lanes = [lane(self) for lane in lanes]
        for lane in self.lanes:
            lane.start()
        time.sleep(self.seconds)
        for lane in self.lanes:
            lane.ending.set()
        for lane in self.lanes:
            lane.join()
            if lane.error:
                self.wrong(f"lane {lane.name}: {lane.error!r}")
            for kind in lane.kinds:
                if lane.fired[kind] == 0:
                    self.wrong(f"never fired: {kind}")

    def heal(self):
        """Everything works again; whoever was left is brought back, and every
        client writes once more."""
        self.cluster.proxy.command("heal")
        for node in self.cluster:
            if node.pid():
                os.kill(node.pid(), signal.SIGCONT)
            nemesis.filler(node.dir).unlink(missing_ok=True)
            self.let_run(node)
        for number in list(self.wiped):
            if not self.replace(self.cluster[number]):
                self.wrong(f"node {number} could not be replaced; {self.change_of_members()}")
        for node in self.cluster:
            self.load.resume_node(node.id)
        self.healed_ns = time.monotonic_ns()
        self.wait("every client to write again", self.all_have_written)
        self.load.end()

    def wait(self, what, condition):
        try:
            harness.wait_for(what, condition, HEAL_SECONDS)
        except AssertionError as e:
            self.healed = False
            self.wrong(str(e))

    def all_have_written(self):
        """Only what was appended since the last question is read."""
        if not hasattr(self, "offsets"):
            self.offsets, self.writers = {}, set()
        for database, files in list(self.load.files.items()):
            for name in list(files):
                self.writers |= {(n, database) for n in self.writers_since(name)}
        missing = sorted(set(self.load.slots) - self.writers)
        if missing:
            states = {slot: self.load.state(slot) for slot in missing}
            # One that was asked to stop in its next transaction may get there only now.
            for pid in self.load.running():
                nemesis.send(pid, signal.SIGCONT)
            time.sleep(0.2)
            raise LookupError(f"no write yet of {states}")
        return True

    def writers_since(self, name):
        path = pathlib.Path(name)
        if not path.exists():
            return set()
        with open(path, "rb") as f:
            f.seek(self.offsets.get(name, 0))
            data = f.read()
        whole = data[:data.rfind(b"\n") + 1]
        self.offsets[name] = self.offsets.get(name, 0) + len(whole)
        return {op["node"] for op in map(json.loads, whole.splitlines())
                if op["outcome"] == "ok" and writes(op) and op["start_ns"] > self.healed_ns}

    def converge(self):
        self.wait("all followers to be healthy", self.cluster.all_healthy)
        for database in self.each_database():
            self.wait(f"one position of {database}",
                      lambda d=database: harness.converged(self.cluster, d))

    def last_reads(self):
        """Of everything, on every node: fresh, and once linearizable."""
        for node in self.cluster:
            self.read_all(node, {"fresh": True}, "")
        self.read_all(self.cluster[1], {}, "linearizable")

    def read_all(self, node, how, level):
        for database in self.each_database():
            with node.client(database, timeout=10) as c:
                if level:
                    c.sql(f"PRAGMA flotilla_read = {level}")
                number, process = 0, self.next_process()
                for kind, question in LAST[database]:
                    start = time.monotonic_ns()
                    for fields in question(c):
                        number += 1
                        self.lasts[database].append(
                            {"process": process, "op": number, "kind": kind, "node": node.id, **how,
                             "outcome": "ok", "start_ns": start, **fields,
                             "end_ns": (start := time.monotonic_ns())})

    # Judging.

    def collect(self):
        self.ops = {}
        for database in self.each_database():
            ops = self.tables[database] + self.lasts[database]
            for name in self.load.files[database]:
                if os.path.exists(name + ".intent"):
                    ops += history_lines(name)
            self.ops[database] = ops
            self.ask_again(database, ops)
            with open(self.dir / f"{database}.jsonl", "w") as f:
                f.writelines(json.dumps(op) + "\n" for op in ops)
        codes = collections.Counter(
            (op["code"], op["message"]) for ops in self.ops.values() for op in ops if "code" in op)
        for (code, message), n in codes.items():
            if code & 0xFF not in ALLOWED and code != load.UNKNOWN:
                self.wrong(f"{n} × error {code}, which nobody may be told: {message}")
        self.codes = collections.Counter()
        for (code, _), n in codes.items():
            self.codes["unknown" if code == load.UNKNOWN else ALLOWED.get(code & 0xFF, code)] += n

    def ask_again(self, database, ops):
        """What became of unknown commits must be the same whoever is asked and
        whenever; and an answer of now fills in what was unknown then."""
        asked = [op for op in ops if op.get("token")]
        self.asked = getattr(self, "asked", 0) + len(asked)
        clients = [n.client(database, timeout=5) for n in self.cluster]
        for op in asked:
            answers = {c.one("SELECT flotilla_committed(?)", op["token"]) for c in clients}
            answers = (answers | {op["resolved"]}) - {None}
            if len(answers) > 1:
                self.wrong(f"{database}: contradicting answers {answers} on {op['token']}: {op}")
            if op["outcome"] == "unknown" and answers == {1}:
                op["late"] = 1
                if op["kind"] == "sql":
                    op["txid"] = str(int(op["token"].split(":")[0]) - self.base)
            elif op["outcome"] == "unknown" and answers == {0}:
                # It did not happen; its process has gone on, so it ends where
                # it began.
                op.update(outcome="failed", end_ns=op["start_ns"], late=0)
        for c in clients:
            c.close()

    def judge(self):
        self.verdicts = []
        for database in self.each_database():
            files = ",".join(str(n.db(database)) for n in self.cluster)
            done = self.cluster.cli("verify", "--history", str(self.dir / f"{database}.jsonl"),
                                    "--db", files, "-o", "json", limit=120)
            try:
                verdicts = json.loads(done.stdout)["verdicts"]
            except ValueError:
                self.wrong(f"verify of {database}: exit {done.returncode}\n{done.stdout}{done.stderr}")
                continue
            for v in verdicts:
                self.verdicts.append((database, v))
                if v["verdict"] != "valid":
                    self.wrong(f"{database}, {v['checker']}: {v['verdict']}, {v['found']} found, "
                               f"{v['note'] or ''}\n" + "\n".join(
                                   f"{f['anomaly']}: {f['text']}" for f in v["findings"]))

    # Telling.

    def report(self):
        counts = collections.defaultdict(collections.Counter)
        ends = []
        for ops in self.ops.values():
            for op in ops:
                counts[op["kind"]][op["outcome"]] += 1
                if op["outcome"] == "ok" and writes(op):
                    ends.append(op["end_ns"])
        print(f"{'OPERATIONS':14}{'ok':>8}{'failed':>8}{'unknown':>8}")
        for kind, c in sorted(counts.items()):
            print(f"{kind:14}{c['ok']:8}{c['failed']:8}{c['unknown']:8}")
        total = sum(c["ok"] for c in counts.values())
        ends.sort()
        gap = max((b - a for a, b in zip(ends, ends[1:])), default=0) / 1e9
        took = self.seconds_taken["load and faults"] + self.seconds_taken["heal"]
        print(f"{total} ok in {took:.0f} s ({total / took:.0f}/s, {len(ends) / took:.0f} writes/s); "
              f"longest without a write anywhere {gap:.2f} s; {self.load.started} clients")
        print("errors told: " + ", ".join(f"{n} × {k}" for k, n in self.codes.most_common())
              + f"; {self.asked} outcomes asked for, "
              f"{sum('late' in op for ops in self.ops.values() for op in ops)} known only later")
        print("phases: " + ", ".join(f"{k} {v:.1f} s" for k, v in self.seconds_taken.items()))
        for lane in self.lanes:
            print(f"FAULTS of {lane.name}: " + ", ".join(f"{k} {lane.fired[k]}" for k in lane.kinds))
        if not self.cluster.own_disks:
            print("NOT DONE: full disks; this needs the right to mount a tmpfs")
        if self.supervisor.ends:
            print("ended by themselves, with a full disk: "
                  + ", ".join(f"{n} × {t}" for t, n in self.supervisor.ends.most_common()))
        print(f"{'VERDICTS':24}{'':12}{'judged':>8}{'found':>8}")
        for database, v in self.verdicts:
            print(f"{database + ' ' + v['checker']:24}{v['verdict']:12}{v['judged']:8}{v['found']:8}")

    def keep(self):
        """What is needed to find out what went wrong."""
        place = pathlib.Path(self.options.keep or f"/tmp/flotilla-chaos-{self.seed}-{os.getpid()}")
        place.mkdir(parents=True, exist_ok=True)
        (place / "events.txt").write_text("\n".join(self.events) + "\n")
        (place / "errors.txt").write_text("\n".join(self.errors) + "\n")
        shutil.copytree(self.dir, place / self.dir.name, dirs_exist_ok=True)
        for node in self.cluster:
            shutil.copytree(node.dir, place / node.dir.name, dirs_exist_ok=True,
                            ignore=shutil.ignore_patterns("*.sock", "*.http", "filler"))
            shutil.copy(node.log_path, place)
        return place


def last_txid(c):
    return int(c.one("SELECT flotilla_last_commit()").split(":")[0])


def writes(op):
    if op["kind"] == "list-append":
        return any(f == "append" for f, *_ in op["txn"])
    return op.get("f") not in ("read", "open") and not op.get("read_only")


def last_lists(c):
    rows = c.sql("SELECT k, v FROM lists ORDER BY k, id", limit=30)
    lists = collections.defaultdict(list)
    for k, v in rows:
        lists[k].append(v)
    yield {"txn": [["r", k, v] for k, v in lists.items()][:1000]}


def last_registers(c):
    for k, v in c.sql("SELECT k, v FROM registers"):
        yield {"f": "read", "key": k, "value": v}


def last_sql(c):
    questions = ["SELECT n FROM seq", "SELECT id, k, v, length(w) FROM t ORDER BY id LIMIT 3000",
                 "SELECT count(*), sum(k) FROM t", "SELECT x FROM u ORDER BY rowid LIMIT 3000"]
    done = [{"sql": q, "rows": c.sql(q)} for q in questions]
    yield {"read_only": True, "txid": str(done[0]["rows"][0][0]), "statements": done}


LAST = {
    "lists": [("list-append", last_lists)],
    "mixed": [("register", last_registers),
              ("counter", lambda c: [{"f": "read", "final": True,
                                      "value": c.one("SELECT n FROM counter")}])],
    "bank": [("bank", lambda c: [{"f": "read", "balances": {
                  str(a): b for a, b in c.sql("SELECT id, balance FROM accounts")}}]),
             ("set", lambda c: [{"f": "read", "final": True, "values": [
                  v for v, in c.sql("SELECT v FROM elements")]}])],
    "sql": [("sql", last_sql)],
}


# ---- Beginning and end ----------------------------------------------------------------


def enter_namespace():
    """Mounts and processes of our own, if that is allowed: whatever ends this
    process, ends all."""
    if "CHAOS_NAMESPACE" in os.environ:
        return
    for how in ([], ["-r"]):
        command = ["unshare", *how, "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        if subprocess.run([*command, "true"], capture_output=True).returncode == 0:
            os.environ["CHAOS_NAMESPACE"] = "1"
            os.execvp("unshare", [*command, sys.executable, *sys.argv])
    os.environ["CHAOS_NAMESPACE"] = ""


def parse_options(parser):
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--rtt", type=int, help="ms of a round trip between the nodes")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--kinds", help="only these kinds of faults, separated by commas")
    parser.add_argument("--databases", help="only the load of these")
    parser.add_argument("--keep", help="where a run that failed leaves files and logs")
    parser.add_argument("--verbose", action="store_true")
    options = parser.parse_args()
    options.again = f"seed {options.seed}; again: {pathlib.Path(sys.argv[0])} " + " ".join(
        f"--{k} {v!r}" if " " in str(v) else f"--{k} {v}" for k, v in vars(options).items()
        if v is not None and k not in ("keep", "verbose"))
    return options


def make_cluster(options):
    for binary in (harness.EXTENSION, harness.DAEMON, harness.CLI, faultproxy.PROXY):
        if not binary.exists():
            sys.exit(f"{binary} is missing; run make first")
    ChaosCluster.own_disks = os.environ["CHAOS_NAMESPACE"] == "1"
    cluster = ChaosCluster(options.nodes, SETTINGS)
    cluster.proxy.set_round_trip(options.rtt or 0)
    return cluster


def finish(run, good):
    """The report of a run, and what is wrong with it."""
    if hasattr(run, "verdicts"):
        run.report()
    for text in run.errors:
        print(f"WRONG {text}")
    if not good:
        print(f"kept: {run.keep()}")


def main():
    enter_namespace()
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seconds", type=float, default=60)
    options = parse_options(parser)
    print(options.again, flush=True)
    cluster = make_cluster(options)
    run = Run(cluster, options)
    good = False
    try:
        good = run.run()
    except Exception as e:
        run.wrong(f"{e!r}")
        raise
    finally:
        finish(run, good)
        try:
            if good:
                cluster.stop()
        finally:
            print(f"{'passed' if good else 'FAILED'}; {options.again}", flush=True)
    sys.exit(0 if good else 1)


if __name__ == "__main__":
    main()
