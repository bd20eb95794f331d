#!/usr/bin/python3
"""Stands in for three nodes that serve the key-value API (doc/reference/operations.md), where
only `flotilla … --http` is under test. One process, one store, three ports; it
prints them when it listens, and ends when its standard input closes.

What goes wrong is asked for by words on the command line, each with every how
many writes:

    refuse=7    503, not done
    timeout=7   504 after 10 ms; done, or not, by turns
    drop=7      done, or not, by turns; the connection closes without an answer
    lose=7      201 or 200, and not done: a broken promise
    double=7    node 2 shows a row twice as old: its value before the last one
"""
import collections
import http.server
import itertools
import json
import sys
import threading
import time
import urllib.parse

lock = threading.Lock()
store, older, writes = {}, {}, itertools.count(1)
seqs = itertools.count(1)
faults = {word.split("=")[0]: int(word.split("=")[1]) for word in sys.argv[1:]}
turns = collections.Counter()
urls = []


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def node(self):
        return urls.index(self.server.server_port) + 1

    def answer(self, code, document=None):
        body = json.dumps(document).encode() if document is not None else b""
        self.send_response(code)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def document(self):
        return json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or b"{}")

    def missing(self):
        self.answer(404, {"error": {"code": "not_found", "message": "no such entry"}})

    def do_GET(self):
        url = urllib.parse.urlsplit(self.path)
        with lock:
            if url.path == "/readyz":
                self.answer(200, {})
            elif url.path == "/_raft/health":
                self.answer(200, {"is_leader": self.node() == 1, "term": 1})
            elif url.path == "/status":
                self.answer(200, {"kv": {"database": "kv"}, "databases": [
                    {"name": "kv", "txid": str(len(store)), "checksum": "00"}]})
            elif url.path == "/api/kv":
                self.page(dict(urllib.parse.parse_qsl(url.query)))
            elif (entry := store.get(url.path.rsplit("/", 1)[1])) is not None:
                self.answer(200, entry)
            else:
                self.missing()

    def page(self, query):
        after, limit = int(query["after"]), int(query["limit"])
        entries = sorted((e for e in store.values() if e["key"] == query["key"] and e["seq"] > after),
                         key=lambda e: e["seq"])[:limit + 1]
        more = len(entries) > limit
        entries = entries[:limit]
        following = entries[-1]["seq"] if more else None
        if "double" in faults and self.node() == 2:
            entries = [older.get(e["id"], e) for e in entries]
        self.answer(200, {"entries": entries, "next": following})

    def do_POST(self):
        d = self.document()
        with lock:
            number = self.headers["Idempotency-Key"]
            old = store.get(number)
            if old is not None and (old["key"], old["value"]) != (d["key"], d["value"]):
                return self.answer(409, {"error": {"message": "another entry has this id"}})
            entry = old or {"id": number, "seq": next(seqs), **d}
            self.write(201, entry, lambda: store.update({number: entry}))

    def do_PUT(self):
        number, d = self.path.rsplit("/", 1)[1], self.document()
        with lock:
            if number not in store:
                return self.missing()
            entry = {**store[number], **d}
            older[number] = store[number]
            self.write(200, entry, lambda: store.update({number: entry}))

    def do_DELETE(self):
        number = self.path.rsplit("/", 1)[1]
        with lock:
            if number not in store:
                return self.missing()
            self.write(204, None, lambda: store.pop(number))

    def write(self, code, entry, do):
        n = next(writes)
        fault = next((f for f, every in faults.items() if f != "double" and n % every == 0), None)
        turns[fault] += 1
        if fault not in ("refuse", "lose") and not (fault and turns[fault] % 2):
            do()
        if fault == "refuse":
            self.answer(503, {"error": {"code": "busy", "message": "try again"}})
        elif fault == "timeout":
            time.sleep(0.01)
            self.answer(504, {"error": {"code": "unknown", "message": "nobody could say"}})
        elif fault == "drop":  # its head: without, libcurl would send the request again
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\n{")
            self.close_connection = True
        else:
            self.answer(code, entry)


servers = [http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) for _ in range(3)]
urls = [s.server_port for s in servers]
for server in servers:
    threading.Thread(target=server.serve_forever, daemon=True).start()
print(",".join(f"127.0.0.1:{p}" for p in urls), flush=True)
sys.stdin.read()
