#!/usr/bin/python3
"""Builds of releases and of SQLite, which all checkouts of a user share. They are in $TEST_CACHE,
by default ~/.cache/flotilla-tests, which may be deleted whenever no test runs.

    cache.py NAME RECIPE COMMAND...     runs the command in a new folder unless it is cached; prints the folder
"""
import fcntl
import hashlib
import os
import pathlib
import platform
import shutil
import subprocess
import sys

ROOT = pathlib.Path(os.environ.get("TEST_CACHE") or pathlib.Path(
    os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache") / "flotilla-tests").resolve()


def built_once(name, recipe, build):
    """A folder that build(folder) has filled. Another recipe, or another system, gets another folder."""
    key = hashlib.sha256(repr((recipe, platform.machine(), platform.libc_ver())).encode()).hexdigest()[:12]
    folder, part, lock_file = (ROOT / f"{name}-{key}{ending}" for ending in ("", ".part", ".lock"))
    try:
        ROOT.mkdir(parents=True, exist_ok=True)
        lock = open(lock_file, "w")
    except OSError as error:
        raise OSError(f"{error}; set TEST_CACHE to a folder that you can write") from None
    with lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.exists():
            shutil.rmtree(part, ignore_errors=True)
            part.mkdir()
            build(part)
            part.rename(folder)
    return folder


if __name__ == "__main__":
    try:
        print(built_once(*sys.argv[1:3], lambda folder: subprocess.run(
            sys.argv[3:], cwd=folder, stdout=sys.stderr, check=True, timeout=3600)))
    except subprocess.CalledProcessError as error:
        sys.exit(error.returncode)
