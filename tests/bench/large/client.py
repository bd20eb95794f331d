"""A process that runs one statement, as an application would, and says in JSON what it took:

    python3 client.py DATABASE EXTENSION SQL
    python3 client.py DATABASE EXTENSION "" FILE       restores the file into the database

Without an extension ("") it is plain SQLite, in WAL mode with synchronous=FULL."""
import contextlib
import json
import pathlib
import sqlite3
import sys
import time

import memory

BUSY_S = 60


def connect(database: str, extension: str) -> sqlite3.Connection:
    db = sqlite3.connect(database, timeout=BUSY_S, isolation_level=None)
    if extension:
        db.enable_load_extension(True)
        db.load_extension(extension)
    else:
        db.execute("PRAGMA journal_mode = WAL")
        db.execute("PRAGMA synchronous = FULL")
    return db


def run(db: sqlite3.Connection, sql: str, file: str) -> None:
    if file:
        with contextlib.closing(sqlite3.connect(f"{pathlib.Path(file).as_uri()}?mode=ro",
                                                uri=True)) as source:
            source.backup(db)
    else:
        db.execute(sql)


def main(database: str, extension: str, sql: str, file: str = "") -> None:
    db = connect(database, extension)
    error = ""
    memory.reset_peak("self")
    begun = time.monotonic()
    try:
        run(db, sql, file)
    except sqlite3.Error as e:
        error = f"{getattr(e, 'sqlite_errorname', type(e).__name__)}: {e}"
    ended = time.monotonic()
    print(json.dumps({"begun": begun, "ended": ended, "peak_bytes": memory.peak_bytes("self"),
                      "error": error}), flush=True)
    db.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
