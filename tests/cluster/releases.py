#!/usr/bin/python3
"""The programs of the releases, built from git. Tests use only the last one, which this file builds when it
is run as a program. The others are for freeze.py."""
import subprocess
import unittest
from unittest import mock

import cache
import harness
import suite

ALL = "b32abfb", "29291c4", "ffbe68a", "4b5889e5", "acb853cb"
LAST = ALL[-1]

BUILD = """set -e
commit=$1 folder=$2
cd "$(git rev-parse --show-toplevel)"
git archive "$commit" | tar -x -C "$folder"
cd "$folder"
./autogen.sh
./configure CFLAGS=-O0 --disable-dependency-tracking
make -j2 daemon/flotillad ext/flotilla.so cli/flotilla
[ ! -d archive ] || make -j2 archive/flotilla-archiver
[ ! -d runner ] || make -j2 runner/flotilla-run.so"""


def has_history(commit):
    return subprocess.run(["git", "cat-file", "-e", f"{commit}^{{commit}}"],
                          cwd=harness.SOURCE, capture_output=True).returncode == 0


def released(commit=LAST):
    """The release's build tree."""
    assert "release" in suite.WANTED, "a test that needs a release needs @suite.release"

    def build(folder):
        if not has_history(commit):
            raise unittest.SkipTest(f"git does not have {commit} here")
        done = subprocess.run(["sh", "-c", BUILD, "build", commit, folder], cwd=harness.SOURCE, text=True,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=900)
        assert done.returncode == 0, done.stdout[-3000:]
    return cache.built_once(f"released-{commit}", BUILD, build)


def programs_of(build):
    """Within it, the harness starts the programs of that build tree."""
    return mock.patch.multiple(harness, DAEMON=build / "daemon" / "flotillad",
                               CLI=build / "cli" / "flotilla", EXTENSION=build / "ext" / "flotilla.so")


def upgrade(*nodes):
    """A mixed cluster has to begin old: one that was ever all new has a format that no release reads."""
    for node in nodes:
        node.kill()
        node.argv[0] = str(harness.DAEMON)
        node.start()


if __name__ == "__main__":
    if has_history(LAST):
        print(released())
