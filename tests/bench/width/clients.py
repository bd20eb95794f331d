"""The clients that are not commands: Python's sqlite3 in a process of its own, and HTTP.

    python3 clients.py DATABASE EXTENSION      is that process; without an extension ("") it is plain SQLite"""
import contextlib
import functools
import io
import json
import socket
import sqlite3
import subprocess
import sys
import time
from collections.abc import Sequence
from typing import Any

LIMIT_S = 600
KEEP_ALIVE_S = 2  # a node closes idle connections
TEXT = "x" * 100
POINT = "SELECT text FROM t WHERE id = ?1"
INSERT = "INSERT INTO b(n, text) VALUES (?1, ?2)"


def scattered(n: int, rows: int) -> list[int]:
    """n ids of a table with so many rows."""
    return [i * 7919 % rows + 1 for i in range(n)]


class Work:
    """What the process can be asked to do and time: a method's name, and its arguments."""

    def __init__(self, path: str, extension: str) -> None:
        self.path, self.extension = path, extension

    def connect(self) -> sqlite3.Connection:
        db = sqlite3.connect(self.path, isolation_level=None, timeout=30)
        if self.extension:
            db.enable_load_extension(True)
            db.load_extension(self.extension)
        db.execute("PRAGMA synchronous=FULL")
        return db

    def serve(self) -> None:
        """A connection stays open between requests, except beside `fresh`, whose connections are the only ones."""
        db = None
        for line in sys.stdin:
            what, *arguments = json.loads(line)
            if what == "fresh" and db:
                db.close()
                db = None
            elif what != "fresh" and not db:
                self.db = db = self.connect()
                self.once(POINT, 1)
            begun = time.perf_counter()
            getattr(self, what)(*arguments)
            print(time.perf_counter() - begun, flush=True)

    def fresh(self, n: int, sql: str, *values: object) -> None:
        for _ in range(n):
            with contextlib.closing(self.connect()) as db:
                db.execute(sql, values).fetchall()

    def once(self, sql: str, *values: object) -> None:
        self.db.execute(sql, values).fetchall()

    def script(self, sql: str) -> None:
        self.db.executescript(sql)

    def points(self, ids: list[int]) -> None:
        for i in ids:
            self.db.execute(POINT, (i,)).fetchall()

    def commits(self, n: int) -> None:
        for i in range(n):
            self.db.execute(INSERT, (i, TEXT))

    def labelled(self, n: int) -> None:
        for i in range(n):
            self.db.execute("SELECT flotilla_label(?1)", (f"request {i}",))
            self.db.execute(INSERT, (i, TEXT))

    def transactions(self, n: int) -> None:
        for i in range(n):
            self.db.execute("BEGIN")
            self.db.execute(POINT, (i + 1,)).fetchall()
            self.db.execute(INSERT, (i, TEXT))
            self.db.execute("COMMIT")

    def bulk(self, n: int) -> None:
        self.db.execute("BEGIN")
        self.db.executemany(INSERT, ((i, TEXT) for i in range(n)))
        self.db.execute("COMMIT")


class Client(contextlib.ExitStack):
    """That process, from its first use to the end of `with`. `prefix` is a command that runs it."""

    def __init__(self, path: str, prefix: Sequence[object] = (), extension: str = "") -> None:
        super().__init__()
        self.command = [*map(str, prefix), sys.executable, "-B", __file__, path, extension]

    @functools.cached_property
    def process(self) -> Any:
        return self.enter_context(subprocess.Popen(self.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))

    def __call__(self, *request: object) -> float:
        print(json.dumps(request), file=self.process.stdin, flush=True)
        return float(self.process.stdout.readline())


class Http:
    """On a bare socket: http.client takes longer than a node does to answer."""

    def __init__(self, port: int, token: str) -> None:
        self.port, self.token = port, token
        self.used_at = -float(KEEP_ALIVE_S)
        self.answer = b""

    def connect(self) -> None:
        self.socket = socket.create_connection(("127.0.0.1", self.port), LIMIT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input: io.BufferedReader = self.socket.makefile("rb")

    def ask(self, path: str, document: object = None) -> float:
        """Seconds until the last byte of the answer."""
        body = b"" if document is None else json.dumps(document).encode()
        request = (f"{'POST' if body else 'GET'} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\n"
                   f"Authorization: Bearer {self.token}\r\nContent-Length: {len(body)}\r\n\r\n").encode() + body
        if time.perf_counter() - self.used_at >= KEEP_ALIVE_S:
            self.connect()
        begun, length = time.perf_counter(), 0
        self.socket.sendall(request)
        status = self.input.readline()
        while (line := self.input.readline()) not in (b"\r\n", b""):
            if line[:15].lower() == b"content-length:":
                length = int(line[15:])
        self.answer = self.input.read(length)
        self.used_at = time.perf_counter()
        if b" 20" not in status or not self.answer or b'"error":{' in self.answer:
            raise ValueError(f"{path}: {status!r} {self.answer[:300]!r}")
        return self.used_at - begun

    def empty(self, n: int = 1) -> float:
        return sum(self.ask("/livez") for _ in range(n))


if __name__ == "__main__":
    Work(*sys.argv[1:]).serve()
