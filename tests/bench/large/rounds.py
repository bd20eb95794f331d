"""One size: the rounds, each statement with plain SQLite and with Flotilla, one right after
the other, in another order each round."""
import contextlib
import json
import os
import pathlib
import sqlite3
import subprocess
import time
from typing import Any, NamedTuple

import data
import others
from cluster import CALM_CPU, NODES, Cluster
from machine import Failed, wait_for
from statements import RESTORE, STATEMENTS, Statement

CLIENT = pathlib.Path(__file__).with_name("client.py")
NAME = "large"  # the database
OTHER = "other"
SUMS = "SELECT count(*), sum(id), sum(length(name || place)), sum(length(note)) FROM record"
SLOWEST = 1 << 20  # bytes per second; what takes longer is given up
CALM_S = 0.5


class Settings(NamedTuple):
    build: pathlib.Path
    python: str  # one whose sqlite3 loads extensions
    nodes: list[str]  # NAME=VALUE
    idle_s: float
    on_follower: bool


class Size:
    def __init__(self, size: int, directory: pathlib.Path, settings: Settings) -> None:
        self.size = size
        self.dir = directory
        self.settings = settings
        self.limit_s = 120 + size / SLOWEST
        self.source = directory / "source.db"
        self.plain = directory / f"{NAME}.db"
        self.cluster = Cluster(settings.build, directory, settings.nodes)
        self.others: dict[str, others.Client] = {}
        self.client: subprocess.Popen[str] | None = None
        self.leader = 0
        self.node = 0  # where the statements run

    # -- before and after

    def start(self) -> None:
        data.make(self.source, self.size)
        self.cluster.start()
        self.leader = wait_for("a leader", self.cluster.leader, 60)
        follower = next(n for n in NODES if n != self.leader)
        self.node = follower if self.settings.on_follower else self.leader
        for who, node in (("leader", self.leader), ("follower", follower)):
            self.others[who] = others.Client(
                self.settings.python, self.cluster.db(node, OTHER), self.cluster.extension,
                self.dir / f"{who}.log")

    def end(self) -> None:
        if self.client is not None and self.client.poll() is None:
            self.client.kill()
            self.client.wait()
        for client in self.others.values():
            client.end()
        self.cluster.stop()

    def calm(self) -> None:
        """The statement before has left nothing to do, neither to the nodes nor to the disk."""
        def idle() -> bool:
            before = self.cluster.cpu_s()
            time.sleep(CALM_S)
            return self.cluster.cpu_s() - before < CALM_CPU * CALM_S
        os.sync()
        wait_for("the nodes to be idle", idle, self.limit_s)

    def inserts(self, begun: float, ended: float) -> dict[str, Any]:
        """What the other clients noticed: latencies in ms, and errors."""
        found = {who: client.during(begun, ended) for who, client in self.others.items()}
        return {who: {"ms": [round((i.ended - i.begun) * 1000, 3) for i in inserts],
                      "errors": [i.error for i in inserts if i.error]}
                for who, inserts in found.items()}

    def idle(self) -> dict[str, Any]:
        """With nothing else to do."""
        self.calm()
        begun = time.monotonic()
        time.sleep(self.settings.idle_s)
        return self.inserts(begun, time.monotonic())

    # -- one statement

    def execute(self, statement: Statement, database: pathlib.Path,
                extension: str) -> dict[str, Any]:
        arguments = [str(database), extension, statement.sql]
        if statement is RESTORE:
            arguments.append(str(self.source))
        self.client = subprocess.Popen(
            [self.settings.python, str(CLIENT), *arguments], stdout=subprocess.PIPE,
            stderr=subprocess.PIPE, text=True, env={**os.environ, "SQLITE_TMPDIR": str(self.dir)})
        try:
            out, err = self.client.communicate(timeout=self.limit_s)
        except subprocess.TimeoutExpired:
            raise Failed(f"{statement.name} took more than {self.limit_s:.0f} s") from None
        if self.client.returncode != 0:
            raise Failed(f"{statement.name}: {err.strip()}")
        result: dict[str, Any] = json.loads(out)
        result["seconds"] = result["ended"] - result["begun"]
        return result

    def with_plain(self, statement: Statement) -> dict[str, Any]:
        result = self.execute(statement, self.plain, "")
        result["others"] = self.inserts(result["begun"], result["ended"])
        return result

    def with_flotilla(self, statement: Statement) -> dict[str, Any]:
        self.cluster.make_lead(self.leader)
        pids, elections = self.cluster.pids(), self.cluster.elections()
        self.cluster.reset_peaks()
        result = self.execute(statement, self.cluster.db(self.node, NAME),
                              str(self.cluster.extension))
        if not (statement is RESTORE and result["error"]):
            wait_for("equal replicas", lambda: self.cluster.equal(NAME), self.limit_s)
        result["equal_s"] = time.monotonic() - result["ended"]
        result["others"] = self.inserts(result["begun"], result["ended"])
        result["node_peak_bytes"] = self.cluster.peaks()
        result["restarted"] = [n for n, pid in self.cluster.pids().items() if pid != pids[n]]
        result["elections"] = max(n - elections[node]
                                  for node, n in self.cluster.elections().items())
        return result

    # -- rounds

    def begin_round(self) -> None:
        for file in self.dir.glob(f"{self.plain.name}*"):
            file.unlink()
        if self.cluster.db(self.node, NAME).exists():
            p = self.cluster.command("drop", NAME, "--yes", "--dir", self.cluster.dir)
            if p.returncode != 0:
                raise Failed(f"flotilla drop: {p.stderr.strip()}")

    def bring(self) -> None:
        """The data for the other statements, when it could not be restored."""
        p = self.cluster.command("import", self.source, NAME, "--socket",
                                 self.cluster.dir / f"node{self.node}", seconds=self.limit_s)
        if p.returncode != 0:
            raise Failed(f"flotilla import: {p.stderr.strip()}")
        wait_for("equal replicas", lambda: self.cluster.equal(NAME), self.limit_s)

    def check(self) -> None:
        """Both have the same rows now. That the replicas are equal is known."""
        found = []
        for database in (self.plain, self.cluster.db(self.node, NAME)):
            with contextlib.closing(sqlite3.connect(f"{database.as_uri()}?mode=ro",
                                                    uri=True)) as db:
                found.append(db.execute(SUMS).fetchone())
        if found[0] != found[1]:
            raise Failed(f"plain SQLite has {found[0]}, Flotilla has {found[1]}")

    def round(self, number: int) -> dict[str, dict[str, Any]]:
        """By statement, then "plain" or "flotilla"."""
        self.begin_round()
        results: dict[str, dict[str, Any]] = {}
        sides = [("plain", self.with_plain), ("flotilla", self.with_flotilla)]
        for statement in STATEMENTS:
            results[statement.name] = {}
            for side, measure in sides if number % 2 else sides[::-1]:
                self.calm()
                results[statement.name][side] = measure(statement)
            if statement is RESTORE and results[statement.name]["flotilla"]["error"]:
                self.bring()
        if not any(r["error"] for both in results.values() for r in both.values()):
            self.check()
        return results
