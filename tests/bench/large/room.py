"""Sizes, and how much of the disk a size needs."""
import contextlib
import os
import pathlib
import re
import threading

UNITS = {"K": 1 << 10, "M": 1 << 20, "G": 1 << 30}
NODES = 3
GROWTH = 1.4  # of the data by its index and UPDATE
SPARE = 2 << 30  # for others, and for the nodes, which warn when little is left

# How many times the data, while VACUUM runs in the cluster.
PARTS = {
    "the test data": 1,
    "plain SQLite's copy": GROWTH,
    "three replicas": NODES * GROWTH,
    "their WALs": NODES * GROWTH,
    "their raft logs": NODES * GROWTH,
    "a temporary file": GROWTH,
}


def parse_size(text: str) -> int:
    """20M: in bytes."""
    found = re.fullmatch(r"(\d+)([KMG])", text.strip().upper())
    if not found or int(found[1]) == 0:
        raise ValueError(f"{text}: not a size like 100M or 2G")
    return int(found[1]) * UNITS[found[2]]


def size_text(size: int) -> str:
    """As short as parse_size() takes it."""
    unit = next(u for u in ("G", "M", "K") if size % UNITS[u] == 0)
    return f"{size // UNITS[unit]}{unit}"


def needed(size: int) -> int:
    return int(size * sum(PARTS.values())) + SPARE


def free(directory: pathlib.Path) -> int:
    found = os.statvfs(directory)
    return found.f_bavail * found.f_frsize


def lacking(size: int, available: int) -> str:
    """Why this size cannot be measured, or ""."""
    if needed(size) <= available:
        return ""
    return (f"needs {needed(size) / UNITS['G']:.1f} GiB of disk, and {available / UNITS['G']:.1f} "
            f"are free ({', '.join(PARTS)})")


def used(directory: pathlib.Path) -> int:
    """By the files that are there; some may go meanwhile."""
    total = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += os.lstat(os.path.join(parent, name)).st_blocks * 512
    return total


class Usage:
    """The most that a directory has of the disk until end(). SQLite's temporary files have
    no name, and are not counted."""

    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory
        self.most = 0
        self.over = threading.Event()
        self.thread = threading.Thread(target=self._watch, daemon=True)
        self.thread.start()

    def _watch(self) -> None:
        while not self.over.wait(0.1):
            self.most = max(self.most, used(self.directory))

    def end(self) -> int:
        self.over.set()
        self.thread.join()
        return self.most
