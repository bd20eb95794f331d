"""One client process of a chaos run: does one kind of operation after the other
on one node and records each as cli/checker/history.h wants it.

    python3 client.py '{"extension": …, "db": …, "workload": "lists", …}'

Two files: HISTORY gets a line when an operation has ended; HISTORY.intent holds
the operation that has begun, as it would be recorded if its end were never
known. Whoever kills this process finds out from the two what it was doing
(history_lines() in chaos.py). The intent is written before the operation
begins, so one that is torn did not begin.

Outcomes are SQLite's answers, believed to the letter: no error is ok, 51210 is
unknown, every other error is failed, that is, certainly without effect. An
unknown one is asked about for some seconds with flotilla_committed(); then it
is ok or failed, and ends with the answer.

SIGTERM ends it after the operation; SIGUSR1 stops it (SIGSTOP), and SIGUSR2
kills it, in the middle of the next write transaction.

A workload is a class with step(); a new one is added to WORKLOADS, and to DATABASES in
chaos.py.
"""
import json
import os
import random
import signal
import sqlite3
import sys
import time

UNKNOWN = 10 | 200 << 8
RESOLVE_SECONDS = 3
ROTATE_SECONDS = 3  # new keys: what the checkers search stays small


class Recorder:
    def __init__(self, path, process, node):
        self.out = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
        self.intent = os.open(path + ".intent", os.O_WRONLY | os.O_CREAT, 0o644)
        self.base = {"process": process, "node": node}
        self.number = 0
        self.op = None

    def begin(self, kind, **fields):
        self.number += 1
        self.op = {**self.base, "op": self.number, "kind": kind, **fields,
                   "start_ns": time.monotonic_ns()}
        line = json.dumps({**self.op, "outcome": "unknown"}).encode() + b"\n"
        os.ftruncate(self.intent, 0)
        os.pwrite(self.intent, line, 0)

    def end(self, outcome, **fields):
        if outcome == "failed":
            time.sleep(0.02)  # what fails at once is not asked for all the time
        self.op.update(fields, outcome=outcome, end_ns=time.monotonic_ns())
        os.write(self.out, json.dumps(self.op).encode() + b"\n")


class Interrupt:
    """What the signals ask for, done where it hurts."""

    def __init__(self):
        self.ended = False
        self.wanted = None
        signal.signal(signal.SIGTERM, self.end)
        signal.signal(signal.SIGUSR1, lambda *_: self.want(signal.SIGSTOP))
        signal.signal(signal.SIGUSR2, lambda *_: self.want(signal.SIGKILL))

    def end(self, *_):
        self.ended = True

    def want(self, sig):
        self.wanted = sig

    def in_transaction(self):
        if self.wanted is not None:
            sig, self.wanted = self.wanted, None
            os.kill(os.getpid(), sig)


class Workload:
    def __init__(self, spec, db, linear, recorder, interrupt):
        self.spec, self.db, self.linear = spec, db, linear
        self.recorder, self.interrupt = recorder, interrupt
        self.rng = random.Random(f"{spec['seed']}-{spec['process']}")
        self.unique = 0

    def value(self):
        """A number that no other process uses."""
        self.unique += 1
        return self.spec["process"] << 20 | self.unique

    def key(self, count):
        turn = (time.monotonic_ns() - self.spec["start_ns"]) // (ROTATE_SECONDS * 10**9)
        return turn * count + self.rng.randrange(count)

    def reader(self):
        """(connection, fields): a read with default settings, or a linearizable or local one."""
        level = self.rng.choice(["default", "default", "linearizable", "local"])
        if level == "default":
            return self.db, {"fresh": True}
        self.linear.execute(f"PRAGMA flotilla_read = {level}")
        return self.linear, {"local": True} if level == "local" else {}

    def read(self, kind, fields, run):
        """A transaction that only reads; run(connection) gives fields."""
        db, how = self.reader()
        self.recorder.begin(kind, **fields, **how)
        try:
            db.execute("BEGIN")
            found = run(db)
            db.execute("COMMIT")
            self.recorder.end("ok", **found)
        except sqlite3.Error as e:
            self.recorder.end("failed", code=error_code(e), message=str(e))
        finally:
            roll_back(db)

    def write(self, kind, fields, run, committed=None):
        """A write transaction. run() gives the fields that it found out;
        committed(token) those that only its commit tells."""
        self.recorder.begin(kind, **fields)
        try:
            self.db.execute("BEGIN IMMEDIATE")
            found = run() or {}
            self.interrupt.in_transaction()
            self.db.execute("COMMIT")
            outcome, more = "ok", {}
            if committed is not None:
                more = committed(last_token(self.db))
        except sqlite3.Error as e:
            outcome, more = self.after_error(e, committed)
        finally:
            roll_back(self.db)
        if outcome == "ok":
            self.recorder.end("ok", **found, **more)
        else:
            self.recorder.end(outcome, **more)

    def after_error(self, e, committed):
        more = {"code": error_code(e), "message": str(e)}
        if error_code(e) != UNKNOWN:
            return "failed", more
        token = last_token(self.db)
        more["token"] = token
        answer = self.resolve(token)
        more["resolved"] = answer
        if answer == 1 and committed is not None:
            more.update(committed(token))
        return {1: "ok", 0: "failed", None: "unknown"}[answer], more

    def resolve(self, token):
        deadline = time.monotonic() + RESOLVE_SECONDS
        while time.monotonic() < deadline and not self.interrupt.ended:
            try:
                answer = self.db.execute("SELECT flotilla_committed(?)", (token,)).fetchone()[0]
            except sqlite3.Error:  # its daemon is down: not known yet
                answer = None
            if answer is not None:
                if answer == 1:
                    self.wait_until_here(int(token.split(":")[0]))
                return answer
            time.sleep(0.05)
        return None

    def wait_until_here(self, txid):
        """flotilla_committed() waits 2 s for this node to have it, which may be too short for
        one that was stopped. What is read here next is not to be older."""
        while not self.interrupt.ended:
            try:
                if self.db.execute("SELECT flotilla_wait(?, 500)", (txid,)).fetchone()[0]:
                    return
            except sqlite3.Error:
                time.sleep(0.05)


def error_code(e):
    return getattr(e, "sqlite_errorcode", -1)


def roll_back(db):
    if db.in_transaction:
        try:
            db.execute("ROLLBACK")
        except sqlite3.Error:
            pass  # SQLite had done it by itself


def last_token(db):
    """Of the last attempt to commit. The function asks nobody."""
    return db.execute("SELECT flotilla_last_commit()").fetchone()[0]


# ---- The workloads --------------------------------------------------------------


class Lists(Workload):
    """list-append: transactions over a few keys."""

    def step(self):
        if self.rng.random() < 0.5:
            keys = sorted({self.key(4) for _ in range(self.rng.randrange(1, 4))})
            self.read("list-append", {"txn": [["r", k, None] for k in keys]},
                      lambda db: {"txn": [["r", k, self.list(db, k)] for k in keys]})
            return
        plan = [[self.rng.choice(["r", "append"]), self.key(4), None]
                for _ in range(self.rng.randrange(1, 5))]
        plan[self.rng.randrange(len(plan))][0] = "append"
        for op in plan:
            if op[0] == "append":
                op[2] = self.value()
        # Reads that do not end are null; appends are known beforehand.
        self.write("list-append", {"txn": plan}, lambda: {"txn": self.run(plan)})

    def run(self, plan):
        done = []
        for f, key, value in plan:
            if f == "append":
                self.db.execute("INSERT INTO lists(k, v) VALUES (?, ?)", (key, value))
                done.append([f, key, value])
            else:
                done.append([f, key, self.list(self.db, key)])
        return done

    @staticmethod
    def list(db, key):
        return [v for v, in db.execute("SELECT v FROM lists WHERE k = ? ORDER BY id", (key,))]


class Registers(Workload):
    """Read, write, compare-and-set."""

    def step(self):
        key, dice = self.key(3), self.rng.random()
        if dice < 0.4:
            self.read("register", {"f": "read", "key": key},
                      lambda db: {"value": self.get(db, key)})
        elif dice < 0.7:
            value = self.value()
            self.write("register", {"f": "write", "key": key, "value": value},
                       lambda: self.put(key, value))
        else:
            self.cas(key, self.value())

    def cas(self, key, value):
        """Expects what a read shows, which may be old by then."""
        try:
            expected = self.get(self.db, key)
        except sqlite3.Error:
            return

        def run():
            swapped = self.get(self.db, key) == expected
            # It writes in any case: only a commit proves that what was read
            # was the newest.
            self.put(key, value if swapped else self.get(self.db, key))
            return {"swapped": swapped}
        self.write("register", {"f": "cas", "key": key, "expected": expected, "value": value}, run)

    @staticmethod
    def get(db, key):
        row = db.execute("SELECT v FROM registers WHERE k = ?", (key,)).fetchone()
        return row[0] if row else None

    def put(self, key, value):
        self.db.execute("INSERT INTO registers(k, v, n) VALUES (?, ?, 1)"
                        " ON CONFLICT(k) DO UPDATE SET v = excluded.v, n = n + 1", (key, value))


class Bank(Workload):
    def step(self):
        if self.rng.random() < 0.4:
            self.read("bank", {"f": "read"}, lambda db: {"balances": {
                str(a): b for a, b in db.execute("SELECT id, balance FROM accounts")}})
            return
        a, b = self.rng.sample(range(self.spec["accounts"]), 2)
        amount = self.rng.randrange(1, 6)
        self.write("bank", {"f": "transfer", "from": a, "to": b, "amount": amount},
                   lambda: self.transfer(a, b, amount))

    def transfer(self, a, b, amount):
        left = self.db.execute("SELECT balance FROM accounts WHERE id = ?", (a,)).fetchone()[0]
        amount = min(amount, left)
        for account, by in ((a, -amount), (b, amount)):
            self.db.execute("UPDATE accounts SET balance = balance + ?, note = ? WHERE id = ?",
                            (by, self.rng.randbytes(self.rng.randrange(2000)), account))


class Sets(Workload):
    """Adds with ballast, now and then so large that SQLite's cache spills and
    the transaction is many records; VACUUM now and then."""

    def step(self):
        dice = self.rng.random()
        if dice < 0.05:
            self.read("set", {"f": "read"}, lambda db: {
                "values": [v for v, in db.execute("SELECT v FROM elements")]})
        elif dice < 0.055:
            self.vacuum()
        else:
            self.write("set", {"f": "add", "value": (value := self.value())},
                       lambda: self.add(value, self.rng.random()))

    def add(self, value, dice):
        size = 3_000_000 if dice < 0.01 else 200_000 if dice < 0.1 else 300
        self.db.execute("INSERT INTO elements(v) VALUES (?)", (value,))
        for i in range(size // 3000 + 1):
            self.db.execute("INSERT OR REPLACE INTO ballast VALUES (?, ?)",
                            (self.rng.randrange(1500), self.rng.randbytes(min(size, 3000))))

    def vacuum(self):
        """Changes nothing that a checker sees, so it is not recorded."""
        try:
            self.db.execute("VACUUM")
        except sqlite3.Error:
            pass


class Counter(Workload):
    def step(self):
        if self.rng.random() < 0.3:
            self.read("counter", {"f": "read"}, lambda db: {
                "value": db.execute("SELECT n FROM counter").fetchone()[0]})
            return
        self.write("counter", {"f": "add", "value": 1},
                   lambda: self.db.execute("UPDATE counter SET n = n + 1") and None)


class Sql(Workload):
    """Transactions of any statements, for the replay. seq.n counts them, so a
    reader knows which state it sees: n is that of txid n + base."""

    def step(self):
        if self.rng.random() < 0.4:
            self.look()
            return
        plan = [("UPDATE seq SET n = n + 1", ())]
        for _ in range(self.rng.randrange(1, 6)):
            plan += self.statements()
        self.write("sql", {"statements": [statement(*s) for s in plan]},
                   lambda: {"statements": [self.execute(self.db, *s) for s in plan]},
                   lambda token: {"txid": str(int(token.split(":")[0]) - self.spec["base"])})

    def look(self):
        plan = [("SELECT n FROM seq", ()), self.rng.choice(self.questions())]

        def run(db):
            done = [self.execute(db, *s) for s in plan]
            return {"statements": done, "txid": str(done[0]["rows"][0][0])}
        self.read("sql", {"read_only": True, "statements": [statement(*s) for s in plan]}, run)

    def questions(self):
        k = self.rng.randrange(40)
        return [("SELECT count(*), sum(k), max(id) FROM t", ()),
                ("SELECT id, k, v, length(w) FROM t WHERE k = ? ORDER BY id LIMIT 8", (k,)),
                ("SELECT v, count(*) FROM t GROUP BY v ORDER BY v LIMIT 8", ()),
                ("SELECT count(*) FROM u", ())]

    def statements(self):
        r = self.rng
        k, n, v = r.randrange(40), r.randrange(400), f"v{r.randrange(30)}"
        w = r.randbytes(r.randrange(1500))
        return r.choice([
            [("INSERT INTO t(k, v, w) VALUES (?, ?, ?)", (k, v, w))] * r.randrange(1, 4),
            [("INSERT INTO t(id, k, v, w) VALUES (?, ?, ?, ?)", (n, k, v, w))],  # may exist
            [("INSERT INTO t(id, k, v, w) VALUES (?, ?, ?, ?)"
              " ON CONFLICT(id) DO UPDATE SET v = excluded.v, k = k + 1", (n, k, v, w))],
            [("UPDATE t SET v = ?, w = ? WHERE k = ?", (v, w, k))],
            [("DELETE FROM t WHERE k = ?", (k,))],
            [("SAVEPOINT s", ()), ("UPDATE t SET w = ?", (w[:40],)),
             ("ROLLBACK TO s", ()), ("INSERT INTO u VALUES (?)", (v,)), ("RELEASE s", ())],
            [("SAVEPOINT s", ()), ("DELETE FROM t WHERE id > ?", (n,)), ("RELEASE s", ())],
            [("DELETE FROM u WHERE rowid IN (SELECT rowid FROM u ORDER BY rowid LIMIT 3)", ())],
            [r.choice(self.questions())],
        ])

    @staticmethod
    def execute(db, sql, params):
        done = statement(sql, params)
        try:
            cursor = db.execute(sql, params)
            rows = cursor.fetchall()
        except sqlite3.IntegrityError as e:  # part of the history; others end it
            return {**done, "error": error_code(e) & 0xFF}
        if cursor.description is not None:
            done["rows"] = rows
        elif sql.split()[0] in ("INSERT", "UPDATE", "DELETE"):
            done["changes"] = cursor.rowcount
        return done


def statement(sql, params):
    return {"sql": sql, "params": [{"blob": p.hex()} if isinstance(p, bytes) else p
                                   for p in params]}


WORKLOADS = {"lists": Lists, "registers": Registers, "bank": Bank, "sets": Sets,
             "counter": Counter, "sql": Sql}


def connect(spec, more=""):
    db = sqlite3.connect(f"file:{spec['db']}?mode=rw{more}", timeout=spec["timeout"],
                         isolation_level=None, uri=True)
    db.execute(f"PRAGMA cache_size = {spec['cache']}")  # small: transactions spill
    db.execute("SELECT count(*) FROM sqlite_master").fetchall()
    return db


def open_database(spec, interrupt):
    """Both connections. A node that starts has no database yet."""
    while not interrupt.ended:
        try:
            return connect(spec), connect(spec, "&flotilla_read=linearizable")
        except sqlite3.Error:
            time.sleep(0.1)
    sys.exit(0)


def gives_way(spec):
    """Every other second belongs to one node, because only a node that writes alone renews its lease."""
    turn, is_solo = divmod(int(time.monotonic()), 2)
    return spec["soloists"] and is_solo and turn % spec["soloists"] + 1 != spec["node"]


def main():
    spec = json.loads(sys.argv[1])
    interrupt = Interrupt()
    loader = sqlite3.connect(":memory:")
    loader.enable_load_extension(True)
    loader.load_extension(spec["extension"])
    loader.close()
    recorder = Recorder(spec["history"], spec["process"], spec["node"])
    workloads = [WORKLOADS[name](spec, *open_database(spec, interrupt), recorder, interrupt)
                 for name in spec["workloads"]]
    chance = random.Random(spec["process"])
    while not interrupt.ended:
        if gives_way(spec):
            time.sleep(0.02)
        else:
            chance.choice(workloads).step()


if __name__ == "__main__":
    main()
