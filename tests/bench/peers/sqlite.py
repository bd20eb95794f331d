"""Plain SQLite: one file, WAL, no replication. What everything is compared with."""
import contextlib
import sqlite3

from peer import Peer

SCHEMA = ("CREATE TABLE load(id INTEGER PRIMARY KEY, body TEXT)",
          "CREATE TABLE point(id INTEGER PRIMARY KEY, body TEXT)")


class Sqlite(Peer):
    driver = "sqlite"
    replicated = False
    explicit = True
    spreads = False
    recovers = False
    synchronous = ""

    def missing(self):
        return ""

    def version(self):
        return sqlite3.sqlite_version

    def settings(self):
        what = ("journal_mode", "page_size", "cache_size", "wal_autocheckpoint")
        with self.connect() as db:
            values = [f"{w}={db.execute(f'PRAGMA {w}').fetchone()[0]}" for w in what]
        return ", ".join(values + [f"synchronous={self.synchronous}"])

    def connect(self):
        return contextlib.closing(sqlite3.connect(self.dir / "bench.db", isolation_level=None))

    def start(self):
        with self.connect() as db:
            db.execute("PRAGMA journal_mode = WAL")
            for statement in SCHEMA:
                db.execute(statement)

    def leader(self):
        return 1

    def target(self, node):
        return self.dir / "bench.db"

    def options(self):
        return ["-s", self.synchronous]

    def count(self):
        with self.connect() as db:
            return db.execute("SELECT count(*) FROM load").fetchone()[0]


class Full(Sqlite):
    name, label, synchronous = "full", "plain FULL", "FULL"
    form = "a prepared INSERT, autocommitted; 100 of them between BEGIN IMMEDIATE and COMMIT"


class Normal(Sqlite):
    name, label, synchronous = "normal", "plain NORMAL", "NORMAL"
    form = "as plain FULL, but a power loss may take the last transactions"
