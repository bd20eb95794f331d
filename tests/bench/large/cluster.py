"""Three flotillad on this machine, as `flotilla cluster start` makes them."""
import contextlib
import os
import pathlib
import random
import signal
import subprocess
from typing import Any

import memory
from machine import Failed, ask, cpu_s, has_ended, wait_for

NODES = (1, 2, 3)
PORT_TAKEN = 2  # the command's exit code for it, when nothing was made yet
START_TRIES = 20
START_S = 60
CALM_CPU = 0.3  # of a core, all daemons together: the small inserts go on


class Cluster:
    def __init__(self, build: pathlib.Path, directory: pathlib.Path,
                 settings: list[str]) -> None:
        self.cli = build / "cli" / "flotilla"
        self.extension = build / "ext" / "flotilla.so"
        self.dir = directory / "cluster"
        self.env = {k: v for k, v in os.environ.items() if not k.startswith("FLOTILLA")}
        self.env["FLOTILLAD"] = str(build / "daemon" / "flotillad")
        for name, _, value in (s.partition("=") for s in settings):
            self.env[f"FLOTILLA_{name.upper().replace('-', '_')}"] = value
        self.base = 0
        self.token = ""

    def command(self, *arguments: object, seconds: float = 120) -> subprocess.CompletedProcess[str]:
        return subprocess.run([self.cli, *map(str, arguments)], env=self.env, capture_output=True,
                              text=True, check=False, timeout=seconds)

    def start(self) -> None:
        for _ in range(START_TRIES):
            self.base = random.randrange(20000, 30000, 10)
            p = self.command("cluster", "start", "--nodes", len(NODES), "--base-port", self.base,
                             "--dir", self.dir)
            if p.returncode == 0:
                self.token = self.command("token", "admin", "bench", "--dir", self.dir).stdout.strip()
                return
            if p.returncode != PORT_TAKEN or self.dir.exists():
                break
        raise Failed(f"flotilla cluster start: {p.stderr.strip()}")

    def stop(self) -> None:
        """What does not end by itself is killed, and found also if nobody has noted its pid:
        no other process has this directory in its command line."""
        if self.dir.exists():
            with contextlib.suppress(subprocess.TimeoutExpired):
                self.command("cluster", "stop", "--dir", self.dir, seconds=60)
        for pid in self.left():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
            wait_for("a killed node to end", lambda pid=pid: has_ended(pid), START_S)

    def left(self) -> list[int]:
        found = []
        for file in pathlib.Path("/proc").glob("[0-9]*/cmdline"):
            with contextlib.suppress(OSError):
                if bytes(self.dir) in file.read_bytes():
                    found.append(int(file.parent.name))
        return found

    # -- what its nodes say

    def get(self, node: int, path: str = "/status") -> Any:
        return ask(f"http://:{self.token}@127.0.0.1:{self.base + 10 * (node - 1) + 1}{path}", timeout=30)

    def leader(self) -> int:
        """0 while there is none."""
        for node in NODES:
            with contextlib.suppress(OSError):
                if self.get(node)["is_leader"]:
                    return node
        return 0

    def make_lead(self, node: int) -> None:
        def leads() -> bool:
            now = self.leader()
            if now not in (0, node):
                ask(f"http://:{self.token}@127.0.0.1:{self.base + 10 * (now - 1) + 1}/_raft/transfer?to={node}",
                    {})
            return now == node
        wait_for(f"node {node} to lead", leads, START_S, nap=0.5)

    def elections(self) -> dict[int, int]:
        """How many terms each node has seen begin since it started."""
        return {node: self.get(node)["counters"]["elections"] for node in NODES}

    def equal(self, name: str) -> bool:
        """All nodes have the same position and checksum of the database, and nothing to do."""
        found = [d for node in NODES for d in self.get(node)["databases"] if d["name"] == name]
        return (len(found) == len(NODES) and all(d["health"] == "healthy" for d in found) and
                len({(d["txid"], d["checksum"]) for d in found}) == 1)

    def logs(self) -> str:
        """The last lines of each node's."""
        text = []
        for log in sorted(self.dir.glob("node*/flotillad.log")):
            text += [f"--- {log.parent.name}", *log.read_text(errors="replace").splitlines()[-8:]]
        return "\n".join(text)

    # -- its processes

    def db(self, node: int, name: str) -> pathlib.Path:
        return self.dir / f"node{node}" / f"{name}.db"

    def pid(self, node: int) -> int:
        """Of a process that runs, and is this node; else 0."""
        try:
            pid = int((self.dir / f"node{node}" / "flotillad.pid").read_text())
            ours = bytes(self.dir) in pathlib.Path(f"/proc/{pid}/cmdline").read_bytes()
            return pid if ours else 0
        except (OSError, ValueError):
            return 0

    def pids(self) -> dict[int, int]:
        return {node: pid for node in NODES if (pid := self.pid(node))}

    def reset_peaks(self) -> None:
        for pid in self.pids().values():
            memory.reset_peak(pid)

    def peaks(self) -> dict[int, int]:
        return {node: memory.peak_bytes(pid) for node, pid in self.pids().items()}

    def cpu_s(self) -> float:
        return float(sum(cpu_s(pid) for pid in self.pids().values()))
