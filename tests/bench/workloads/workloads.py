"""Whole workloads for tests/bench/network: makes their databases, runs the client, and checks what it leaves."""
import json
import subprocess
import time
from collections.abc import Iterator
from typing import Any

import schema

DATA = {**{name: name for name in schema.TABLES},
        **dict.fromkeys(("mixed", "fresh", "stale", "linearizable", "synced"), "web")}
WITH_POSTGRESQL = (*schema.TABLES, "stale")
PACED_REQUESTS = 600  # at least, so that a percentage means something


def run(*command: object) -> str:
    return subprocess.run([str(word) for word in command], stdout=subprocess.PIPE, text=True, check=True,
                          timeout=300).stdout


class Database:
    """One workload's tables in one system. A plain one is a local SQLite file beside Flotilla's nodes."""

    def __init__(self, peer: Any, data: str, is_plain: bool) -> None:
        self.peer, self.data, self.is_plain = peer, data, is_plain
        self.is_postgresql = peer.driver == "postgresql"
        self.tally = 0
        first = f"CREATE SCHEMA {data}" if self.is_postgresql else "PRAGMA journal_mode=WAL"
        self.sql(peer.wait_leader(), f"{first}; BEGIN; {schema.TABLES[data]} COMMIT; ANALYZE")
        time.sleep(2)  # for checkpoints and standbys

    def target(self, node: int, options: str = "") -> str:
        if self.is_postgresql:
            return f"{self.peer.server(node)}&options=-csearch_path%3D{self.data}"
        return f"file:{self.peer.dir if self.is_plain else self.peer.file(node).parent}/{self.data}.db?{options}"

    def sql(self, node: int, text: str) -> str:
        if self.is_postgresql:
            return str(self.peer.run("psql", "-qAt", self.target(node), "-c", text))
        return run("sqlite3", "-bail", ":memory:", f".load {self.peer.extension}",
                   f".open {self.target(node, 'flotilla_read=linearizable')}", ".timeout 30000",
                   text.replace("SERIAL", "INTEGER"))

    def measure(self, work: str, hosts: list[tuple[int, str]], pipelined: bool, rate: int) -> dict[str, Any]:
        """hosts: each client's node and network namespace."""
        tools = self.peer.tools
        level = {"linearizable": "linearizable", "synced": "local"}.get(work)
        options = f"flotilla_read={level}&" * bool(level) + "flotilla_pipeline=on" * pipelined
        to_primary = self.is_postgresql and work != "stale"
        result: dict[str, Any] = json.loads(run(
            tools.build / "tests/bench/workloads/client", work, max(tools.options.seconds, rate and PACED_REQUESTS / rate),
            rate, "-" if self.is_postgresql or self.is_plain else self.peer.extension,
            *(f"{namespace}={self.target(1 if to_primary else node, options)}" for node, namespace in hosts)))
        self.tally += result["acknowledged"]
        return result

    def inconsistencies(self) -> Iterator[str]:
        conditions = schema.CONDITIONS[self.data]
        text = "".join(f"SELECT count(*) FROM (SELECT 1 FROM {c}) y;" for c in conditions) + schema.TALLY[self.data]
        expected = [0] * len(conditions) + [self.tally]
        for node in [1] if self.is_postgresql or self.is_plain else self.peer.pids():
            if (got := [int(value) for value in self.sql(node, text).split()]) != expected:
                yield f"{self.peer.label}: the conditions of {self.data} give {got} on node {node}, not {expected}"
