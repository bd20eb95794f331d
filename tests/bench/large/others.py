"""Clients of another database of the cluster, who should not notice a long transaction."""
import pathlib
import subprocess
from typing import NamedTuple

from machine import Failed, wait_for

INSERT = pathlib.Path(__file__).with_name("insert.py")
FIRST_S = 30
NEXT_S = 600


class Insert(NamedTuple):
    begun: float
    ended: float
    error: str


def parse(text: str) -> list[Insert]:
    """Whole lines only: the last one may still be on its way."""
    found = []
    for line in text.splitlines(keepends=True):
        if line.endswith("\n"):
            begun, ended, error = line.rstrip("\n").split(" ", 2)
            found.append(Insert(float(begun), float(ended), error))
    return found


def during(inserts: list[Insert], begun: float, ended: float) -> list[Insert]:
    """Those that were under way at some time between the two."""
    return [i for i in inserts if i.ended > begun and i.begun < ended]


class Client:
    """One process of insert.py."""

    def __init__(self, python: str, database: pathlib.Path, extension: pathlib.Path,
                 log: pathlib.Path) -> None:
        self.log = log
        with log.open("w") as out, log.with_suffix(".err").open("w") as err:
            self.process = subprocess.Popen([python, INSERT, database, extension], stdout=out,
                                            stderr=err, stdin=subprocess.DEVNULL)
        wait_for("the first small insert", self.inserts, FIRST_S)

    def inserts(self) -> list[Insert]:
        if self.process.poll() is not None:
            raise Failed("small inserts ended: " + self.log.with_suffix(".err").read_text())
        return parse(self.log.read_text())

    def during(self, begun: float, ended: float) -> list[Insert]:
        """Waits for the last of them."""
        def later() -> list[Insert]:
            found = self.inserts()
            return found if found[-1].begun >= ended else []
        return during(wait_for("small inserts to go on", later, NEXT_S), begun, ended)

    def end(self) -> None:
        self.process.kill()
        self.process.wait()
