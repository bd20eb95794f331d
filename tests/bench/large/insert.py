"""A process that commits one row 20 times a second until it is ended, and prints a line for
each: when it was due, when it was committed, and the error if it was not.

    python3 insert.py DATABASE EXTENSION

A row that has to wait for the one before it was due before that one was done. So a commit
that takes a second counts as 20 slow ones, as it is for an application with 20 requests a
second."""
import os
import sqlite3
import sys
import time

PERIOD_S = 0.05
BUSY_S = 10
SCHEMA = "CREATE TABLE IF NOT EXISTS small(id INTEGER PRIMARY KEY, body TEXT)"


def insert(db: sqlite3.Connection) -> str:
    try:
        db.execute("INSERT INTO small(body) VALUES (hex(randomblob(50)))")
        return ""
    except sqlite3.Error as e:
        return str(e)


def main(database: str, extension: str) -> None:
    db = sqlite3.connect(database, timeout=BUSY_S, isolation_level=None)
    db.enable_load_extension(True)
    db.load_extension(extension)
    db.execute(SCHEMA)
    parent = os.getppid()
    due = time.monotonic()
    while os.getppid() == parent:
        now = time.monotonic()
        if now < due:
            time.sleep(due - now)
            now = time.monotonic()
            begun = now
        else:
            begun = due
        error = insert(db)
        print(begun, time.monotonic(), error, flush=True)
        due += PERIOD_S


if __name__ == "__main__":
    main(*sys.argv[1:])
