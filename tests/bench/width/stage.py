"""What the cases run on: three nodes made by `init` and `join`, and programs that are timed.

All paths are relative to the run's own directory. A function that returns a float returns seconds."""
import contextlib
import os
import pathlib
import random
import signal
import subprocess
import time

from machine import Failed, cpu_s, has_ended, wait_for

STOP_S = 60
IDLE_S, IDLE_CPU_S, SETTLE_S = 0.05, 0.005, 3


def run(*argv: object, stdin: str = os.devnull, stdout: str = "out") -> float:
    with open(stdin) as given, open(stdout, "w") as printed:
        begun = time.perf_counter()
        p = subprocess.run([*map(str, argv)], stdin=given, stdout=printed, stderr=subprocess.PIPE, text=True, check=False)
        took = time.perf_counter() - begun
    if p.returncode != 0:
        said = p.stderr.strip() or pathlib.Path(stdout).read_text(errors="replace")
        raise Failed(f"{' '.join(map(str, argv)):.200}: exit code {p.returncode}: {said:.1000}")
    return took


def shell(path: str, *commands: str, **files: str) -> float:
    return run("sqlite3", "-bail", "-cmd", "PRAGMA synchronous=FULL", path, *commands, **files)


def copy(source: str) -> float:
    """Until the copy is on disk."""
    took = run("cp", "--reflink=never", source, "copied") + run("sync", "copied")
    os.remove("copied")
    return took


def write(path: str, text: str) -> str:
    pathlib.Path(path).write_text(text)
    return path


def threads(pid: int) -> list[pathlib.Path]:
    return list(pathlib.Path(f"/proc/{pid}/task").iterdir())


class Cluster:
    def __init__(self, build: pathlib.Path) -> None:
        self.cli = build / "cli" / "flotilla"
        self.daemon = build / "daemon" / "flotillad"
        self.extension = build / "ext" / "flotilla.so"
        self.base = random.randrange(20000, 30000, 10)
        self.token = ""
        self.n_nodes = 0  # including those that have left

    def port(self, node: int) -> int:
        """Of HTTP."""
        return self.base + 10 * node + 1

    def flotilla(self, *argv: object, node: int = 1, **files: str) -> float:
        return run(self.cli, *argv, "--dir", f"n{node}", **files)

    def follow(self, database: str, path: str) -> float:
        """Until the copy is current and on disk."""
        begun = time.perf_counter()
        since, note = time.time(), pathlib.Path(f"{path}-follow")
        with subprocess.Popen([self.cli, "follow", database, path, "--dir", "n1"], stdout=subprocess.DEVNULL) as p:
            try:
                wait_for("a current copy", lambda: note.exists() and note.stat().st_mtime > since, STOP_S)
                return time.perf_counter() - begun
            finally:
                p.terminate()

    def add_node(self, *argv: str) -> float:
        self.n_nodes += 1
        return self.flotilla(*argv, "--address", f"127.0.0.1:{self.base + 10 * self.n_nodes}", node=self.n_nodes)

    def join(self) -> float:
        self.flotilla("invite", stdout="invitation")
        return self.add_node("join", "invitation")

    def leave(self) -> float:
        """The node that joined last."""
        return self.flotilla("leave", "--yes", node=self.n_nodes)

    def start(self) -> None:
        self.add_node("init")
        self.join()
        self.join()
        self.flotilla("token", "admin", "bench")
        self.token = pathlib.Path("out").read_text().strip()

    def pids(self) -> list[int]:
        """Of the daemons that run."""
        found = []
        for file in pathlib.Path().glob("n*/flotillad.pid"):
            with contextlib.suppress(OSError, ValueError):
                pid = int(file.read_text())
                if bytes(pathlib.Path.cwd()) in pathlib.Path(f"/proc/{pid}/cmdline").read_bytes():
                    found.append(pid)
        return found

    def is_idle(self) -> bool:
        """For a moment, the daemons and their workers neither compute nor wait for the disk."""
        pids = self.pids()
        pids += [int(child) for pid in pids for t in threads(pid) for child in (t / "children").read_text().split()]
        before = sum(map(cpu_s, pids))
        time.sleep(IDLE_S)
        return (sum(map(cpu_s, pids)) - before < IDLE_CPU_S and
                not any(") D " in (t / "stat").read_text() for pid in pids for t in threads(pid)))

    def settle(self) -> None:
        """So that one measurement does not pay for the one before."""
        with contextlib.suppress(Failed):
            wait_for("idle nodes", self.is_idle, SETTLE_S, nap=0)

    def stop(self) -> None:
        pids = self.pids()
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        wait_for("the nodes to end", lambda: all(map(has_ended, pids)), STOP_S)
