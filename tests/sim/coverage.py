#!/usr/bin/python3
"""Which lines of the write path does the simulation never reach?

    tests/sim/coverage.py FOLDER [OPTIONS OF SIM]

The first call copies the sources to FOLDER and builds them with gcov. Each call with options runs the
simulation there, and adds to the counts. It prints each folder's coverage, and lists the lines that were
never reached in FOLDER/unreached.txt. A seed that fails counts for nothing. Exit: that of the simulation.
"""
import json
import shutil
import subprocess
import sys
from pathlib import Path

SOURCES = Path(__file__).resolve().parents[2]
MEASURED = ["ext", "daemon/writers", "daemon/leader"]


def build(tree):
    for name in subprocess.check_output(["git", "ls-files"], cwd=SOURCES, text=True).splitlines():
        (tree / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(SOURCES / name, tree / name, follow_symlinks=False)
    for command in (["./autogen.sh"],
                    ["./configure", "CFLAGS=-O2 --coverage", "LDFLAGS=-Wl,-u,__gcov_dump"],
                    ["make", "-j2", "tests/sim/sim"]):
        subprocess.run(command, cwd=tree, check=True, stdout=subprocess.DEVNULL)


def lines_of(tree, folder):
    """Maps (file, line) to whether it was reached."""
    reached = {}
    notes = sorted((tree / folder).rglob("*.gcno"))
    gcov = subprocess.run(["gcov", "--json-format", "--stdout", *notes], cwd=tree, check=True, capture_output=True)
    for unit in gcov.stdout.splitlines():
        for file in json.loads(unit)["files"]:
            if file["file"].endswith(".c") and f"/{folder}/" in "/" + file["file"]:
                for line in file["lines"]:
                    place = file["file"], line["line_number"]
                    reached[place] = reached.get(place, False) or line["count"] > 0
    return reached


def report(tree):
    with open(tree / "unreached.txt", "w") as out:
        for folder in MEASURED:
            lines = lines_of(tree, folder)
            reached = sum(lines.values())
            print(f"{folder}: {reached} of {len(lines)} lines, {reached / len(lines):.1%}")
            for name, number in sorted(place for place in lines if not lines[place]):
                print(f"{name}:{number}:{(tree / name).read_text().splitlines()[number - 1]}", file=out)


def main():
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    tree, options = Path(sys.argv[1]).resolve(), sys.argv[2:]
    sim = tree / "tests/sim/sim"
    if not sim.exists():
        build(tree)
    status = subprocess.call([sim, *options]) if options else 0
    report(tree)
    return status


if __name__ == "__main__":
    sys.exit(main())
