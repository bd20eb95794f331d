"""A test that changes node finds its last write there.

COMMIT returns before the other nodes' files have the transaction, the leader's included. So before
a client of the harness uses a database that a client on another node has written to, the harness
waits until this node has applied all that is committed.

It does not wait
  - in a test that is marked @suite.no_waiting, or in another thread than the test's own;
  - for a node that cannot catch up: one that is down, stopped or cut off, or that reports no
    leader, a full disk or a fault of its replica;
  - before a statement that takes the write lock, unless the schema may have changed: the lock
    has to bring the node up to date, and a wait would hide it if it did not;
  - for a node that the test has started since the write, because a ready node must have it;
  - for writes by the `flotilla` command, by HTTP or by other programs.
"""
import math
import os
import re
import threading

import suite

READS = re.compile(r"\s*SELECT\b", re.I)
TAKES_LOCK = re.compile(r"\s*(INSERT|UPDATE|DELETE|REPLACE|BEGIN IMMEDIATE)\b", re.I)
KEEPS_SCHEMA = re.compile(r"\s*(INSERT|UPDATE|DELETE|REPLACE|BEGIN|COMMIT|ROLLBACK)\b", re.I)


class Connection:
    """Follows the statements of one connection. They are noted in its cluster's `behind`, as
    {node: {file: whether the node may lack a change of the schema, too}}."""

    def __init__(self, clusters, path):
        path = re.sub(r"^file:([^?]*).*", r"\1", str(path))
        self.node = next((n for c in clusters for n in c if path.startswith(f"{n.dir}/")), None)
        self.file = self.node and os.path.relpath(path, self.node.dir)
        self.changed_schema = False  # since its last BEGIN

    def will_run(self, sql):
        if not self.node or not is_wanted() or self.node.cluster.is_cut():
            return
        behind = self.node.cluster.behind.get(self.node, {})
        if self.file in behind and (behind[self.file] or not TAKES_LOCK.match(sql)):
            del behind[self.file]
            self.node.catch_up(self.file)

    def has_run(self, sql):
        if not self.node or READS.match(sql):
            return
        verb = sql.lstrip().upper()
        changes = not KEEPS_SCHEMA.match(sql) or (verb.startswith("COMMIT") and self.changed_schema)
        self.changed_schema = changes or (self.changed_schema and not verb.startswith("BEGIN"))
        for node in self.node.cluster:
            if node is not self.node:
                behind = self.node.cluster.behind.setdefault(node, {})
                behind[self.file] = changes or behind.get(self.file, False)


def is_wanted():
    return (threading.current_thread() is threading.main_thread() and suite.current is not None
            and not suite.is_marked(suite.current, "no_waiting"))


def ask(node, path):
    """The node's document, or {} if the node gives none."""
    try:
        document = node.http(path)[1] if node.is_awake() else None
    except OSError:
        document = None
    return document if isinstance(document, dict) and "commit_index" in document else {}


def commit_index(cluster):
    return max(ask(node, "/_raft/health").get("commit_index", 0) for node in cluster)


def replica_in(status, file):
    return next((d for d in status.get("databases", []) if d.get("file", f"{d['name']}.db") == file), {})


def txid_bound(cluster, file):
    """No acknowledged write has a higher txid. A writer's daemon may not have noted its last one yet."""
    return max(float(replica_in(ask(node, "/status"), file).get("txid", math.inf)) for node in cluster) + 1


def is_coming(node, file, index, txid=math.inf):
    """True while the replica is on its way to that index of raft's log. Under constant writes it never
    stops lagging, so reaching that txid is enough."""
    status = ask(node, "/status")
    if not status or status["disk_low"] or status["leader"] is None:
        return False
    db = replica_in(status, file)
    if db.get("state", "good") not in ("good", "opening"):
        return False
    lags = db.get("health") == "lagging" and int(db["txid"]) < txid
    return status["last_applied"] < index or db.get("state") == "opening" or lags
