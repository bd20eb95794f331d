#!/usr/bin/python3
"""Makes the fixtures in frozen/ with the programs of the releases, which it builds from git.

    tests/cluster/freeze.py acb853cb-stopped acb853cb-killed upgraded

RELEASE-stopped was stopped cleanly. RELEASE-killed got kill -9: its last commits are not in the databases'
files yet, and node 3 was down since before the others compacted their logs. `upgraded` has run each
release in turn, and was killed every other time.

After a release, add it to releases.py, and make its two fixtures and `upgraded`. Leave the others as they
are. It needs `make cluster-programs`, ip(8) and user namespaces.
"""
import contextlib
import datetime
import json
import lzma
import os
import pathlib
import socket
import sqlite3
import subprocess
import sys
import tarfile
import time

import harness
import releases
from backups import LARGE, WORDS, metric
from consumer import events
from frozen import FOLDED, FOLDER, MADE_AT, FrozenSite, file_of
from harness import wait_for

# The first release that has it.
CERTIFICATES, HISTORY, CURSORS, REVOKING, LEASES, SETTINGS = 2, 3, 4, 4, 4, 5
WRITERS = 8
# The nodes' LZ4 finds nothing to shorten in it, so that it fills their logs. xz does.
PADDING = b"".join(n.to_bytes(3, "little") for n in range(22000))
XZ = [{"id": lzma.FILTER_LZMA2, "preset": 8, "mf": lzma.MF_HC4, "nice_len": 273, "depth": 16}]

# With a boot id that no machine has, a fixture opens in the same way on the one that made it.
ISOLATE = """set -e
ip link set lo up
hostname frozen
boot=$(mktemp)
echo 00000000-0000-4000-8000-000000000001 >"$boot"
mount --bind "$boot" /proc/sys/kernel/random/boot_id
rm "$boot"
exec "$@"
"""


class Maker(FrozenSite):
    """Notes in self.noted what it has done. `number` is that of the release that runs, from 1."""

    def __init__(self):
        super().__init__(MADE_AT)
        for node in self:
            node.dir.mkdir(parents=True)
        self.number, self.words_of = 0, {}
        self.noted = {"words": self.words_of, "moments": [], "dropped": [], "commits": [], "cursors": [],
                      "tokens": [], "revoked": [], "programs": [], "settings": {}, "counted": 0}

    def connect(self, node, database):
        (node.dir / file_of(database)).parent.mkdir(parents=True, exist_ok=True)
        return harness.Client(node.dir / file_of(database), timeout=60.0, env=self.clock)

    def add(self, database, word, n_bytes=0):
        """The nodes take turns. Large pages need few checksums, which do not compress."""
        words, nodes = self.words_of.setdefault(database, []), self.running()
        with self.connect(nodes[len(words) % len(nodes)], database) as c:
            if not words:
                c.sql(f"PRAGMA page_size = {32768 if n_bytes else 1024}")
                c.sql("CREATE TABLE t(word UNIQUE, padding)")
            words.append(f"{word} {self.number}")
            c.sql("INSERT INTO t VALUES (?, ?)", words[-1], (PADDING * 80)[:n_bytes])
            token = c.one("SELECT flotilla_last_commit()")
        txid, _ = wait_for("the commit to arrive", lambda: harness.converged(nodes, database), 60)
        if database == "app":
            self.noted["commits"].append(token)
        return int(txid)

    def add_moment(self, database, word):
        """The archive gets it before the next write, for only the end of one of its files can be restored."""
        txid = self.add(database, word)
        if self.number >= HISTORY:
            self.wait_sent()
            now = datetime.datetime.fromtimestamp(time.time() + self.shift_s, datetime.timezone.utc)
            self.noted["moments"].append({"database": database, "txid": txid, "words": self.words_of[database][:],
                                          "time": now.strftime("%Y-%m-%dT%H:%M:%S.%fZ")})
            time.sleep(0.02)  # what follows has a later time
        return txid

    def drop_and_make_again(self):
        for database in "dropped", "again":
            self.add_moment(database, "first life")
            self.drop(database)
            del self.words_of[database]
            wait_for("the mark of the drop", (self.base / "archive" / f"{database}.db" / "dropped").exists, 60)
        self.noted["dropped"] = ["dropped.db", "again.db"]
        self.add("again", "second life")

    def count_in_groups(self):
        """Each transaction writes the next number, until some have shared an entry of the log."""
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(self.connect(self.leader(), "counted")) for _ in range(WRITERS)]
            clients[0].sql("CREATE TABLE t(n INTEGER PRIMARY KEY)")
            self.noted["counted_from"] = int(self.wait_converged("counted")[0])
            self.wait_sent()

            def some_share_an_entry():
                before = clients[0].one("SELECT commit_index FROM flotilla_status")
                for c in clients:
                    c.send("repeat", "main", "INSERT INTO t SELECT count(*) + 1 FROM t", 3)
                for c in clients:
                    c.receive(90)
                self.noted["counted"] += 3 * WRITERS
                self.wait_converged("counted")
                return clients[0].one("SELECT commit_index FROM flotilla_status") - before < 2 * WRITERS
            wait_for("a group", some_share_an_entry, 120)

    def make_tokens(self):
        self.noted["tokens"].append(self.run("token", "read", f"kept{self.number}"))
        if self.number >= REVOKING:
            self.noted["limited"] = self.run("token", "read", "limited", "--database", "app")
            self.noted["revoked"].append(self.run("token", "read", f"revoked{self.number}"))
            self.run("token", "revoke", f"revoked{self.number}", *self.addresses(), "--timeout", "60")
            self.install_certificates()  # they list the revoked names

    def begin(self, number):
        is_new, self.number = self.number == 0, number
        self.env["FLOTILLA_SNAPSHOT_BYTES"] = "1M"
        if number >= HISTORY:
            self.env["FLOTILLA_ARCHIVE"] = self.url
        if number >= CERTIFICATES and is_new:
            self.install_certificates()
        for node in self:
            node.argv[0] = str(harness.DAEMON)
        self.start(*self)
        if number == CERTIFICATES and not is_new:
            self.require_certificates()

    def work(self):
        for word in "one", "two":
            txid = self.add_moment("app", word)
        if self.number >= CERTIFICATES:
            self.make_tokens()
        if self.number >= HISTORY:
            self.add_moment(FOLDED, "one")
            self.add(FOLDED, "two")
        if self.number >= HISTORY and not self.noted["dropped"]:
            self.drop_and_make_again()
            self.count_in_groups()
        if self.number >= CURSORS:
            *_, last = events(self.leader(), "app", f"from={txid - 1}&to={txid}")
            self.noted["cursors"].append({"cursor": last["cursor"], "read": len(self.words_of["app"])})
        if self.number >= LEASES:
            self.run("run", "--singleton=job", "--dir", self[1].dir, "--", "true")
            self.noted["programs"] = ["job"]
        if self.number >= SETTINGS:
            self.run("config", "set", "history", "2d", *self.addresses())
            self.noted["settings"]["history"] = "2d"

    def fill_log(self):
        """Until it is compacted, and then with a parcel."""
        for i in range(4):
            self.add("large", f"filler {i}", 600_000)
        wait_for("snapshots", lambda: all(metric(n, "flotilla_snapshots_total") for n in self.running()), 60)
        self.add("large", "parcel", LARGE)
        if self.number >= HISTORY:
            self.wait_sent()

    def end_cleanly(self):
        self.add("app", "last")
        if self.number >= HISTORY:
            self.wait_sent()
        self.stop()

    def end_by_kill(self):
        """The connections stay open until then, for the last one to close would cause a checkpoint."""
        with contextlib.ExitStack() as stack:
            nodes = self.running()
            for node in nodes:
                stack.enter_context(self.connect(node, "app")).sql(WORDS)
            self.add("app", "last")
            self.kill_all()
        for node in nodes:
            with contextlib.closing(sqlite3.connect(f"{node.db().as_uri()}?immutable=1", uri=True)) as db:
                with contextlib.suppress(sqlite3.OperationalError):  # even the table may be only in the WAL
                    assert (self.words_of["app"][-1],) not in db.execute(WORDS).fetchall()

    def pack(self, name):
        self.noted["ended_at"] = time.time() + self.shift_s
        (self.base / "facts.json").write_text(json.dumps(self.noted, indent=1))

        def anonymous(member):
            member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
            member.mtime = min(member.mtime, self.noted["ended_at"]) // 1
            is_output = member.name.endswith((".pid", *(f"run/node{n.id}.log" for n in self)))
            return None if is_output else member
        packed = self.base / "packed.tar"
        with tarfile.open(packed, "w") as tar:
            for part in "facts.json", "authority.pem", "run", "archive":
                if (self.base / part).exists():
                    tar.add(self.base / part, part, filter=anonymous)
        data = packed.read_bytes()
        for path in self.base, harness.SOURCE, releases.cache.ROOT:
            assert os.fsencode(path) not in data, f"{name} has the path {path}"
        (FOLDER / f"{name}.tar.xz").write_bytes(lzma.compress(data, filters=XZ))


def make(name):
    commit, _, ending = name.partition("-")
    is_chain = name == "upgraded"
    if not is_chain and (commit not in releases.ALL or ending not in ("stopped", "killed")):
        sys.exit(f"{name}: no such fixture\n\n{__doc__}")
    maker = Maker()
    for number, release in enumerate(releases.ALL, 1):
        if not is_chain and release != commit:
            continue
        with releases.programs_of(releases.released(release)):
            maker.begin(number)
            maker.work()
            if ending == "killed":
                maker[3].kill()
            if not is_chain or number == 1:  # so that the log keeps entries of all later releases
                maker.fill_log()
            if ending == "killed" or is_chain and number % 2 == 1:
                maker.end_by_kill()
            else:
                maker.end_cleanly()
    maker.pack(name)
    maker.close()
    print(name, flush=True)


def main():
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    if socket.gethostname() != "frozen":
        sys.exit(subprocess.call(["unshare", "--map-root-user", "--net", "--mount", "--uts", "sh", "-c", ISOLATE,
                                  "sh", sys.executable, "-B", pathlib.Path(__file__), *sys.argv[1:]]))
    for name in sys.argv[1:]:
        make(name)


if __name__ == "__main__":
    main()
