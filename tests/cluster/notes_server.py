"""A web application that knows nothing of Flotilla, and repeats nothing that fails.

    notes_server.py DATABASE PORT

POST /NAME stores a note, and GET / lists the notes. Applications either keep their connections or open
one for each request, so requests take turns at both.
"""
import contextlib
import http.server
import itertools
import json
import signal
import sqlite3
import sys
import threading


def connect():
    return sqlite3.connect(sys.argv[1], timeout=30, isolation_level="IMMEDIATE", check_same_thread=False)


def execute(sql, *parameters):
    if next(turns) % 3 == 0:
        with contextlib.closing(connect()) as new, new:
            return new.execute(sql, parameters).fetchall()
    with kept_lock, kept:
        return kept.execute(sql, parameters).fetchall()


class Handler(http.server.BaseHTTPRequestHandler):
    def answer(self, sql, *parameters):
        try:
            body = json.dumps([name for name, in execute(sql, *parameters)]).encode()
        except sqlite3.Error as e:
            self.send_error(500, f"{sql}: {e}")
            return
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        self.answer("SELECT name FROM notes")

    def do_POST(self):
        self.answer("INSERT INTO notes VALUES (?)", self.path[1:])

    def log_request(self, *_):
        pass


class Server(http.server.ThreadingHTTPServer):
    daemon_threads = False  # so that requests are finished after SIGTERM
    request_queue_size = 128

    def handle_error(self, request, client_address):
        if not isinstance(sys.exc_info()[1], ConnectionError):  # health checks end with a reset
            super().handle_error(request, client_address)


kept, kept_lock, turns = connect(), threading.Lock(), itertools.count()
kept.execute("CREATE TABLE IF NOT EXISTS notes(name)")
with Server(("127.0.0.1", int(sys.argv[2])), Handler) as server:
    signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
    server.serve_forever(0.05)
