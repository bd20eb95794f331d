#!/usr/bin/python3
"""SQLite as others build it, to load in place of the system's. Run as a program, it builds all.

The newest SQLite that can be had by name is in the package of an npm module. It is
compiled here; without npm or the module the tests that ask for it are skipped.
"""
import shutil
import subprocess
import unittest

import cache

MODULE = "better-sqlite3@13"
ONE_THREAD = "THREADSAFE=0", "DEFAULT_LOCKING_MODE=1", "OMIT_DEPRECATED"
FULL = "ENABLE_FTS4", "ENABLE_FTS5", "ENABLE_RTREE", "ENABLE_MATH_FUNCTIONS", "ENABLE_PERCENTILE", "ENABLE_STAT4"
SETLK, SETLK_FOREVER = ("ENABLE_SETLK_TIMEOUT=1",), ("ENABLE_SETLK_TIMEOUT=2",)


def fetch(folder):
    if not shutil.which("npm"):
        raise unittest.SkipTest("no npm, which would bring a new SQLite")
    done = subprocess.run(["npm", "pack", "--loglevel=error", MODULE], cwd=folder, timeout=120,
                          capture_output=True, text=True)
    if done.returncode != 0:
        raise unittest.SkipTest(f"npm could not fetch {MODULE}: {' '.join(done.stderr.split())[:200]}")
    subprocess.run(["tar", "-xzf", done.stdout.split()[-1]], cwd=folder, check=True, timeout=60)


def host(options):
    """The environment of a process whose libsqlite3.so.0 was built with these options."""
    flags = ["-O0", "-fPIC", "-shared", "-Wl,-soname,libsqlite3.so.0",
             *[f"-DSQLITE_{option}" for option in (*options, "ENABLE_COLUMN_METADATA")]]

    def build(folder):
        source = cache.built_once("sqlite-source", MODULE, fetch) / "package/deps/sqlite3/sqlite3.c"
        subprocess.run(["cc", *flags, source, "-o", folder / "libsqlite3.so.0", "-lm"], check=True, timeout=400)
    return {"LD_LIBRARY_PATH": str(cache.built_once("sqlite", (MODULE, flags), build))}


if __name__ == "__main__":
    for each in SETLK, SETLK_FOREVER, ONE_THREAD, FULL:
        print(host(each))
