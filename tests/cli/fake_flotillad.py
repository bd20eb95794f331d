#!/usr/bin/python3
"""Stands in for flotillad where only the flotilla command is under test.

Takes the flags that `flotilla cluster start` gives, listens on both ports and
answers HTTP as a leader or a follower would. It replicates nothing. What goes wrong is asked for through the environment:

    FAKE_EXIT=2:5:text    node 2 prints text and exits with code 5
    FAKE_NOT_READY=3      /readyz of node 3 is 503
    FAKE_LINGER=2         node 2 keeps its ports for a second after its first thread has ended
    FAKE_KEEP=2           node 2 ignores SIGTERM
    FAKE_LEADER=2         node 2 leads (default 1; 0: nobody)
    FAKE_HANG=3           node 3 takes connections and never answers
    FAKE_RESYNC=409|fail|never|slow|late
                          how force-resync goes (default: done in 300 ms)
    FAKE_SOURCE=3         the follower takes its pages from node 3 (default: the leader)
    FAKE_REASON=text      ready_reason of a node that is not ready
    FAKE_DISK_LOW=2       node 2 refuses writes, and is ready
    FAKE_PAGES=2:5        page 5 of app is another one on node 2
    FAKE_CHECKSUM=2       /status of node 2 has another checksum of app
    FAKE_BEHIND=3         node 3 never gets to the newest transaction
    FAKE_OPEN=1,3         all nodes are open to the network; 1 and 3 have certificates
    FAKE_LOAD=1           each answer to /status tells of a transaction more
"""
import argparse
import datetime
import ctypes
import http.server
import json
import os
import pathlib
import signal
import socket
import socketserver
import sys
import threading
import time
import urllib.parse

flags = argparse.ArgumentParser()
for name in ("dir", "id", "members", "listen", "http"):
    flags.add_argument("--" + name, required=True)
flags = flags.parse_args()
me = int(flags.id)
leader = int(os.environ.get("FAKE_LEADER", "1"))
source = int(os.environ.get("FAKE_SOURCE", leader))
members = dict(m.split("=") for m in flags.members.split(","))
resyncs = pathlib.Path(flags.dir).parent / "resyncs"  # of all nodes: "TARGET BEGAN" on each line


def is_me(variable):
    return os.environ.get(variable) == flags.id


def http_of(number):
    host, port = members[str(number)].rsplit(":", 1)
    return f"{host}:{int(port) + 1}"


def leader_document():
    if leader == 0:
        return None
    return {"id": leader, "address": members[str(leader)], "http": http_of(leader)}


N_PAGES = 1000
TXID = 9007199254740993
asked = 0  # how often for /status
running = time.time()


def page_hashes():
    return [page * 0x9e3779b97f4a7c15 % (1 << 64) for page in range(1, N_PAGES + 1)]


def checksum():
    total = 0
    for h in page_hashes():
        total ^= h
    return f"{total:016x}"


def txid():
    return TXID - 5 if is_me("FAKE_BEHIND") else TXID + asked * ("FAKE_LOAD" in os.environ)


def databases():
    return [{"name": "app", "file": "app.db", "txid": str(txid()),
             "checksum": "00000000000000ee" if is_me("FAKE_CHECKSUM") else checksum(),
             "health": "healthy", "state": "good", "page_size": 4096, "pages": N_PAGES,
             "size_bytes": 4096 * N_PAGES, "wal_frames": 7, "stuck_pid": 0, "corrupt_pages": 0}]


def pages(query):
    """(code, headers, text) of /_db/app/pages; asked for later than it is, the
    transaction comes just then."""
    at = int(query.get("at", [str(txid())])[0])
    if is_me("FAKE_BEHIND") and at > txid():
        return 503, {}, json.dumps({"error": {"code": "not_reached", "message": "it did not come"}})
    lines = [f"{h:016x}\n" for h in page_hashes()]
    node, _, page = os.environ.get("FAKE_PAGES", "0:1").partition(":")
    if node == flags.id:
        lines[int(page) - 1] = "00000000000000ff\n"
    return 200, {"X-Flotilla-Txid": str(at), "X-Flotilla-Checksum": checksum(),
                 "X-Flotilla-Page-Size": "4096"}, "".join(lines)


def followers():
    return [{"id": int(i), "address": a, "health": "healthy", "last_replicated_index": 40,
             "applied_index": 40, "lag": 2, "last_latency_ms": 0.5, "last_contact_ms": 12,
             "pending_count": 0, "consecutive_failures": 0, "free_bytes": 1 << 30,
             "databases": {d["name"]: d for d in databases()}}
            for i, a in members.items() if int(i) != leader]


def status():
    global asked
    asked += 1
    ready = not is_me("FAKE_NOT_READY") and leader != 0
    return {"node_id": me, "raft_state": "leader" if me == leader else "follower",
            "is_leader": me == leader, "leader": leader_document(), "term": 7,
            "commit_index": 42, "last_applied": 42 if me == leader else 40, "live": True,
            "ready": ready, "well": ready and not is_me("FAKE_DISK_LOW"),
            "ready_reason": "" if ready else os.environ.get("FAKE_REASON", "no leader"),
            "disk_low": is_me("FAKE_DISK_LOW"), "databases": databases(), "status": "healthy",
            "started_at": rfc3339(running), "clients": 1, "free_bytes": 1 << 30,
            "resync": {"running": 0, "last": []},
            "encryption": {"open_to_network": "FAKE_OPEN" in os.environ,
                           "certificate": flags.id in os.environ.get("FAKE_OPEN", "").split(",")},
            "counters": {"txn_committed": 10 * asked, "record_bytes": 1000 * asked,
                         "checkpoints": 2,
                         "commit_ms_buckets": [[1.0, 9 * asked], [10.0, 10 * asked],
                                               [None, 10 * asked]]},
            "members": [{"id": int(i), "address": a, "self": int(i) == me, "role": "voter",
                         "connected": True, "health": "healthy"} for i, a in members.items()]}


def sync_status():
    document = {"node_id": me, "is_leader": me == leader, "leader": leader_document(), "term": 7,
                "commit_index": 42, "databases": databases()}
    if me == leader:
        document["followers"] = followers()
    return document


def rfc3339(t):
    text = datetime.datetime.fromtimestamp(t, datetime.timezone.utc).isoformat(
        timespec="milliseconds")
    return text.replace("+00:00", "Z")


def resync_record(target, started):
    how = os.environ.get("FAKE_RESYNC", "")
    record = {"database": "app", "reason": "forced", "source": source, "target": target,
              "started_at": rfc3339(started), "finished_at": None, "pages_compared": 1000,
              "pages_sent": 3, "bytes_sent": 12300, "duration_ms": None, "result": "running",
              "error": None}
    if time.time() > started + 0.3 and how != "slow":
        record.update(finished_at=rfc3339(started + 0.3), duration_ms=300,
                      result="failed" if how == "fail" else "finished",
                      error="out of memory" if how == "fail" else None)
    return record


def resync_stats():
    """Like a real one, it knows only of those that it took part in."""
    lines = resyncs.read_text().splitlines() if resyncs.exists() else []
    known = [(int(target), float(began)) for target, began in map(str.split, reversed(lines))
             if me in (source, int(target))]
    was_late = resyncs.with_name("was-late")
    if lines and os.environ.get("FAKE_RESYNC") == "late" and not was_late.exists():
        was_late.touch()
        time.sleep(8)
    old = resync_record(2, 1.0e9)
    return {"started": len(known), "last": [resync_record(*r) for r in known] + [old]}


def force_resync(query):
    how = os.environ.get("FAKE_RESYNC", "")
    target = query.get("target", [""])[0]
    found = [int(i) for i, a in members.items() if target in (i, a)]
    error = {"leader": leader_document()}
    if me != leader:
        return 409, {"error": {**error, "code": "not_leader", "message": "ask the leader"}}
    if not found:
        return 404, {"error": {**error, "code": "not_found", "message": f"no member {target}"}}
    if how == "409":
        return 409, {"error": {**error, "code": "resync_running", "message": "one is running"}}
    if how != "never":
        with resyncs.open("a") as f:
            f.write(f"{found[0]} {time.time()}\n")
    return 202, {"status": "started", "target": {"id": found[0], "address": target}}


class Handler(http.server.BaseHTTPRequestHandler):
    def answer(self, code, body, kind="application/json", headers=None):
        data = (json.dumps(body) if kind == "application/json" else body).encode()
        self.send_response(code)
        for name, value in (headers or {}).items():
            self.send_header(name, value)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(data)

    def do_GET(self):
        if is_me("FAKE_HANG"):
            time.sleep(60)
        documents = {"/status": status, "/_raft/sync-status": sync_status,
                     "/_raft/resync_stats": resync_stats}
        url = urllib.parse.urlsplit(self.path)
        if url.path == "/_db/app/pages":
            code, headers, text = pages(urllib.parse.parse_qs(url.query))
            self.answer(code, text, "text/plain", headers)
        elif self.path == "/readyz":
            ready = status()["ready"]
            self.answer(200 if ready else 503, "ok\n" if ready else "[-]leader\n", "text/plain")
        elif self.path in documents:
            self.answer(503 if self.path != "/status" and leader == 0 else 200,
                        documents[self.path]())
        else:
            self.answer(404, {"error": {"code": "not_found", "message": "", "leader": None}})

    do_HEAD = do_GET

    def do_POST(self):
        url = urllib.parse.urlsplit(self.path)
        if url.path == "/_raft/lame-duck":
            self.answer(202, {})
            os._exit(0)  # as if somebody had stopped it just then
        self.answer(*force_resync(urllib.parse.parse_qs(url.query)))

    def do_DELETE(self):
        """Hangs up without an answer."""

    def log_message(self, *args):
        pass


class Server(socketserver.ThreadingMixIn, http.server.HTTPServer):
    daemon_threads = True
    allow_reuse_address = True


def bound(address):
    host, port = address.rsplit(":", 1)
    return host, int(port)


def linger(*_):
    threading.Timer(1, os._exit, [0]).start()
    ctypes.CDLL(None).pthread_exit(None)


def main():
    number, _, rest = os.environ.get("FAKE_EXIT", "").partition(":")
    if number == flags.id:
        code, _, text = rest.partition(":")
        print("level=info event=starting", file=sys.stderr)
        print(text, file=sys.stderr)
        return int(code)
    (pathlib.Path(flags.dir) / "raft").mkdir(exist_ok=True)
    signal.signal(signal.SIGTERM, signal.SIG_IGN if is_me("FAKE_KEEP") else
                  linger if is_me("FAKE_LINGER") else lambda *_: os._exit(0))
    peers = socket.socket()
    peers.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    peers.bind(bound(flags.listen))
    peers.listen()
    Server(bound(flags.http), Handler).serve_forever()
    return 0


sys.exit(main())
