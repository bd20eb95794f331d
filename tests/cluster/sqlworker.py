"""One process with SQLite connections in it, driven over stdin and stdout.

The tests never open a database in their own process: a client must be able to
be killed, stopped or made to wait while the test goes on, and a descriptor that
one connection closes drops the POSIX locks of all others in its process.

Requests and answers are pickles with a length before them. Run by harness.py, which
names the extension to load, if any, and the socket over which it asks for processes:

    python3 sqlworker.py [EXTENSION] SOCKET
"""
import ctypes
import hashlib
import random
import os
import pickle
import resource
import signal
import sqlite3
import struct
import sys
import threading
import time

import forkserver


def read_message(stream):
    head = stream.read(4)
    if len(head) < 4:
        return None
    return pickle.loads(stream.read(struct.unpack("<I", head)[0]))


def write_message(stream, message):
    data = pickle.dumps(message)
    stream.write(struct.pack("<I", len(data)) + data)
    stream.flush()


class Worker:
    def __init__(self):
        self.connections = {}
        self.n_calls = 0
        self.stopping = False  # SIGUSR1 ends a loop
        signal.signal(signal.SIGUSR1, lambda *_: setattr(self, "stopping", True))

    def obey_interrupts(self):
        """SIGUSR2 ends a statement. Python's own handlers wait for its end, so a thread
        of its own does it."""
        def wait():
            while True:
                signal.sigwait({signal.SIGUSR2})
                for connection in self.connections.values():
                    connection.interrupt()
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR2})
        threading.Thread(target=wait, daemon=True).start()

    def become(self, user, groups):
        """Another user, for good: a number, also of the first group."""
        os.setgroups(groups)
        os.setgid(user)
        os.setuid(user)

    def limit_files(self, most_bytes):
        """A write beyond that fails, as on a full disk."""
        resource.setrlimit(resource.RLIMIT_FSIZE, (most_bytes, most_bytes))

    def rename(self, old, new):
        os.rename(old, new)

    def open(self, name, path, timeout, uri=False):
        self.connections[name] = sqlite3.connect(
            path, timeout=timeout, isolation_level=None, uri=uri)

    def set_option(self, option):
        self.connections["main"].execute(f"PRAGMA {option}")

    def close(self, name):
        self.connections.pop(name).close()

    def load(self, name, extension):
        self.connections[name].enable_load_extension(True)
        self.connections[name].load_extension(extension)

    def c_call(self, name, function, *arguments):
        """For what Python has no word for. The connection's handle stands behind the two words that each
        object begins with."""
        handle = ctypes.c_void_p.from_address(id(self.connections[name]) + 16)
        return getattr(ctypes.CDLL("libsqlite3.so.0"), function)(handle, *arguments)

    def setlk_timeout(self, name, ms):
        return self.c_call(name, "sqlite3_setlk_timeout", ms, 0)

    def sql(self, name, sql, params=()):
        return self.connections[name].execute(sql, params).fetchall()

    def sql_then_signal(self, name, sql, pid, sig):
        self.sql(name, sql)
        os.kill(pid, sig)

    def stop_within(self, name, sql):
        """The process stops where the statement calls stop(). Such a statement has the lock alone."""
        self.connections[name].create_function("stop", 0, lambda: signal.raise_signal(signal.SIGSTOP))
        self.sql(name, sql)

    def stop_with_lock(self, name, sql):
        """The process stops once, when the statement has the write lock, which it may share."""
        first = [signal.SIGSTOP]

        def progress():
            if first and self.c_call(name, "sqlite3_txn_state", None) == 2:
                signal.raise_signal(first.pop())

        self.connections[name].set_progress_handler(progress, 1)
        try:
            return self.sql(name, sql)
        finally:
            self.connections[name].set_progress_handler(None, 1)

    def register(self, name):
        """The application's functions and collations, which count their calls. Two replace SQLite's."""
        class Sum:
            step = inverse = finalize = value = lambda *_: self.called()

        c = self.connections[name]
        c.create_function("mine", 1, self.called, deterministic=True)
        c.create_function("upper", 1, self.called)
        c.create_function("regexp", 2, self.called)
        c.create_window_function("my_sum", 1, Sum)
        for collation in "mine", "RTRIM":
            c.create_collation(collation, self.called)

    def called(self, *_):
        self.n_calls += 1
        return 1

    def calls(self):
        return self.n_calls

    def hook(self, name, kind, on):
        """False: this SQLite has no such hook."""
        self.callback = ctypes.CFUNCTYPE(ctypes.c_int)(lambda: self.called() - 1) if on else None
        try:
            self.c_call(name, f"sqlite3_{kind}_hook", self.callback, None)
        except AttributeError:
            return False
        return True

    def interrupt_at(self, name, sql, step):
        """Interrupts at this call of the progress handler. Returns how the statement ended, and whether a
        transaction is open."""
        c, steps = self.connections[name], iter(range(10 ** 9))
        c.set_progress_handler(lambda: next(steps) == step and (c.interrupt() or True), 1)
        try:
            self.sql(name, sql)
            return "ok", c.in_transaction
        except sqlite3.Error as e:
            return e.sqlite_errorname, c.in_transaction
        finally:
            c.set_progress_handler(None, 1)

    def count_progress(self, name, sql):
        """How often a progress handler is called that is set for this statement alone."""
        calls = []
        self.connections[name].set_progress_handler(lambda: calls.append(0), 1)
        self.sql(name, sql)
        self.connections[name].set_progress_handler(None, 0)
        return len(calls)

    def begin_reading(self, name, sql):
        """The statement stays open until read_on()."""
        self.cursor = self.connections[name].execute(sql)

    def read_on(self):
        return self.cursor.fetchall()

    def many(self, name, sql, rows):
        self.connections[name].executemany(sql, rows)

    def repeat(self, name, sql, times):
        """Each time a transaction of its own, or until SIGUSR1; how many there were."""
        done = 0
        while done < times and not self.stopping:
            self.connections[name].execute(sql)
            done += 1
        self.stopping = False
        return done

    def transactions(self, name, statements, times, pause_ms=0):
        """So many of these, or until SIGUSR1, with a pause after each statement. One that is
        refused is rolled back, and begins again; how often that was."""
        db, done, refused = self.connections[name], 0, 0
        while done < times and not self.stopping:
            try:
                for statement in statements:
                    db.execute(statement).fetchall()
                    if pause_ms > 0:
                        time.sleep(pause_ms / 1000)
                done += 1
            except sqlite3.OperationalError as e:
                if e.sqlite_errorcode & 0xFF != sqlite3.SQLITE_BUSY:
                    raise
                refused += 1
                if db.in_transaction:
                    db.execute("ROLLBACK")
        self.stopping = False
        return refused

    def open_many(self, path, sql, most, descriptors):
        """Connections that execute it, and stay open: how many there can be, at most so many,
        in a process that may have that many descriptors. A {} in the path is their number."""
        resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
        many = []
        try:
            while len(many) < most:
                many.append(sqlite3.connect(path.format(len(many)), isolation_level=None))
                many[-1].execute(sql)
        except sqlite3.OperationalError:
            pass
        for db in many[-10:]:
            db.close()
        for db in many[:-10]:  # the others are still good, when there are descriptors again
            db.execute(sql)
        return len(many)

    def fingerprint(self, name):
        """A hash of every page, as plain SQLite reads the database."""
        return hashlib.sha256(self.connections[name].serialize()).hexdigest()

    def how_long(self, name, statements):
        """Run the statements; the seconds that took."""
        begun = time.monotonic()
        for statement in statements:
            self.connections[name].execute(statement)
        return time.monotonic() - begun

    def refusals(self, name, sql, times):
        """Execute it so many times; the seconds that each SQLITE_BUSY took."""
        seconds = []
        for _ in range(times):
            begun = time.monotonic()
            try:
                self.connections[name].execute(sql)
            except sqlite3.OperationalError as e:
                if e.sqlite_errorcode != sqlite3.SQLITE_BUSY:
                    raise
                seconds.append(time.monotonic() - begun)
        return seconds

    def take_turns(self, names, read, write, times):
        """These connections read, write and roll back, each right after the one before it; the
        seconds that each refusal took."""
        seconds = []
        for name in names * times:
            self.sql(name, "BEGIN")
            self.sql(name, read)
            seconds += self.refusals(name, write, 1)
            self.sql(name, "ROLLBACK")
        return seconds

    def die_during(self, name, statements, delay):
        """Run the statements; SIGKILL this process delay seconds after the
        start of the first, wherever it is then. Answers if it was too quick."""
        def die():
            time.sleep(delay)
            os.kill(os.getpid(), signal.SIGKILL)

        threading.Thread(target=die, daemon=True).start()
        for statement in statements:
            self.connections[name].execute(statement)
        return "survived"

    def write_loop(self, name, sql, limit, first=1, least_ms=0, most_ms=0):
        """Execute it with first, first + 1 … until SIGUSR1, or that many, with a
        pause between two. Returns (number, outcome, begun, ended) of each: outcome
        is "ok", "refused" or "unknown", times are time.monotonic()'s, the same in
        all processes."""
        db, done = self.connections[name], []
        for number in range(first, first + limit):
            if self.stopping:
                break
            begun, outcome = time.monotonic(), "ok"
            try:
                db.execute(sql, (number,))
            except sqlite3.Error as e:
                outcome = "refused"
                self.tell(db, number, e)
                if getattr(e, "sqlite_errorcode", -1) == UNKNOWN:
                    outcome = {1: "ok", 0: "refused", None: "unknown"}[resolve(db)]
                elif e.sqlite_errorcode & 0xFF != sqlite3.SQLITE_BUSY:
                    raise
            done.append((number, outcome, begun, time.monotonic()))
            if most_ms > 0:
                time.sleep(random.randint(least_ms, most_ms) / 1000)
        self.stopping = False
        return done

    def write_at(self, name, sql, times):
        """Execute it with 0, 1 … at these times of time.monotonic(). Returns when each had ended."""
        ended = []
        for number, due in enumerate(times):
            time.sleep(max(0, due - time.monotonic()))
            self.sql(name, sql, (number,))
            ended.append(time.monotonic())
        return ended

    def tell(self, db, number, e):
        """For the test's log: which error, and what the extension knows of it."""
        why = db.execute("SELECT last_error FROM flotilla_client LIMIT 1").fetchone()
        print(f"write {number}: {e.sqlite_errorname}: {e}; {why[0]}", file=sys.stderr, flush=True)

    def restore(self, name, source):
        """Copy a file into the database, as .restore does."""
        with sqlite3.connect(source) as file:
            file.backup(self.connections[name])

    def read_loop(self, name, sql, pause_ms):
        """Execute it until SIGUSR1. Returns how often, the errors, and the longest
        time that one took."""
        db, reads, errors, longest = self.connections[name], 0, [], 0.0
        while not self.stopping:
            begun = time.monotonic()
            try:
                db.execute(sql).fetchall()
            except sqlite3.Error as e:
                errors.append(str(e))
            longest = max(longest, time.monotonic() - begun)
            reads += 1
            time.sleep(pause_ms / 1000)
        self.stopping = False
        return reads, errors, longest

    def watch_prefix(self, name, table, rows):
        """Read until there are so many rows; each time they have to be the first
        ones, in the order of their numbers. Returns (rows, when) of each news."""
        db, seen = self.connections[name], [(0, time.monotonic())]
        while seen[-1][0] < rows and not self.stopping:
            count, wrong = db.execute(
                f"SELECT count(*), coalesce(sum(n <> rowid), 0) FROM {table}").fetchone()
            if wrong or count < seen[-1][0]:
                raise ValueError(f"{count} rows after {seen[-1][0]}, {wrong} out of order")
            if count > seen[-1][0]:
                seen.append((count, time.monotonic()))
            else:
                time.sleep(0.0005)  # leave the processor to who is watched
        return seen

    def insert_loop(self, name, client, seconds):
        """Insert numbered rows until the time is up, telling of each before and
        after. See test_killloop.py, which owns the tables."""
        db = self.connections[name]
        end = time.monotonic() + seconds
        number = 0
        while time.monotonic() < end:
            number += 1
            # Said before the attempt: if this process dies in it, the attempt
            # is known and its outcome is not.
            write_message(sys.stdout.buffer, ("try", number, None))
            write_message(sys.stdout.buffer, attempt(db, client, number))
        return number


UNKNOWN = 10 | 200 << 8


def attempt(db, client, number):
    """One write: ("ok" | "failed" | "unknown", number, details). Every third one
    is a transaction of two statements."""
    try:
        if number % 3 == 0:
            db.execute("BEGIN IMMEDIATE")
            db.execute("INSERT INTO load VALUES (?, ?, randomblob(20))", (client, number))
            db.execute("UPDATE counter SET n = n + 1")
            db.execute("COMMIT")
        else:
            db.execute("INSERT INTO load VALUES (?, ?, randomblob(abs(random() % 9000)))",
                       (client, number))
        return ("ok", number, None)
    except sqlite3.Error as e:
        code = getattr(e, "sqlite_errorcode", -1)
        details = (code, str(e))
        if code == UNKNOWN:
            details = resolve(db)
        if db.in_transaction:
            db.execute("ROLLBACK")
        return ("unknown" if code == UNKNOWN else "failed", number, details)


def resolve(db):
    """1 or 0 once the cluster can tell what became of the last commit; None if
    it cannot within some seconds."""
    token = db.execute("SELECT flotilla_last_commit()").fetchone()[0]
    deadline = time.monotonic() + 3
    while time.monotonic() < deadline:
        committed = db.execute("SELECT flotilla_committed(?)", (token,)).fetchone()[0]
        if committed is not None:
            return committed
        time.sleep(0.02)
    return None


def answer(worker, request):
    operation, arguments = request
    try:
        return ("ok", getattr(worker, operation)(*arguments))
    except sqlite3.Error as e:
        return ("sql error", (getattr(e, "sqlite_errorcode", -1),
                              getattr(e, "sqlite_errorname", "?"), str(e)))
    except Exception as e:  # a bug in a test, said where the test is
        return ("exception", repr(e))


def work(*extension):
    for path in extension:
        loader = sqlite3.connect(":memory:")
        loader.enable_load_extension(True)
        loader.load_extension(path)
        loader.close()
    worker = Worker()
    while (request := read_message(sys.stdin.buffer)) is not None:
        write_message(sys.stdout.buffer, answer(worker, request))


if __name__ == "__main__":
    *extension, control = sys.argv[1:]
    forkserver.serve(int(control), lambda: work(*extension))
