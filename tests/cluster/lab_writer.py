"""The process behind lab.Writer. It repeats a script of SQL until it is killed, and prints a line for
each attempt: the time of its end, and "ok" or the error.

    python3 lab_writer.py EXTENSION DATABASE SQL PAUSE BUSY-TIMEOUT
"""
import sqlite3
import sys
import time


def main(extension, path, sql, pause, timeout):
    db = sqlite3.connect(path, isolation_level=None, timeout=float(timeout))
    db.enable_load_extension(True)
    db.load_extension(extension)
    while True:
        result = "ok"
        try:
            db.executescript(sql)
        except sqlite3.Error as e:
            result = f"{e} ({e.sqlite_errorcode})"
            db.rollback()
        print(time.monotonic(), result, flush=True)
        time.sleep(float(pause))


if __name__ == "__main__":
    main(*sys.argv[1:])
