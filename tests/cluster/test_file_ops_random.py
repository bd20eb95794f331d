#!/usr/bin/python3
"""Random sequences of SQL and file operations, without pauses, in a plain directory and in a node's.

The rule: each step does what it does in the plain directory, or it fails with a reason. So a step
that Flotilla refuses is left out in the plain directory, and must have changed nothing. Only the
refusals of doc/reference/files.md count. At the end, every node has the plain directory's databases, and SQLite
finds them sound.

With `.load` alone, the node cannot see the operations, and what is deleted or replaced comes back. So
there the plain directory gets the old file back, and a statement may fail until the node has done so.

TEST_SEEDS="4 5" and TEST_STEPS=500 choose other sequences."""
import errno
import os
import random

import harness
import suite
from harness import SqlError, wait_for
from running import SHARED, STATIC, Programs
from test_file_ops import query

SEEDS = [int(seed) for seed in os.environ.get("TEST_SEEDS", str(suite.SEED)).split()]
STEPS = int(os.environ.get("TEST_STEPS", "120"))

# Below a root, in which "in" is the node's folder and "out" is not.
FOLDERS = ["in/x", "in/y z"]
FILES = ["in/a.db", "in/b.sqlite3", "in/c.tmp", "in/x/main.db", "in/y z/main.db", "out/backup.db"]
SCHEMA = "CREATE TABLE IF NOT EXISTS t(x, y); CREATE INDEX IF NOT EXISTS i ON t(x)"
CONTENT = "SELECT count(*), total(x * rowid), total(length(y)) FROM t"
REFUSALS = {"link": errno.EPERM, "exchange": errno.EINVAL}


def random_write(r):
    n, x = r.choice([1, 30, 400]), r.randrange(1000)
    change = r.choice([
        f"WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {n}) "
        f"INSERT INTO t SELECT i + {x}, zeroblob(200) FROM n",
        f"INSERT INTO t VALUES ({x}, 'one')", f"UPDATE t SET x = x + {x}",
        f"DELETE FROM t WHERE x % 3 = {x % 3}"])
    return f"BEGIN IMMEDIATE; {SCHEMA}; {change}; COMMIT"


def random_step(r):
    a, b = r.sample(FILES, 2)
    folder, other = r.sample(FOLDERS, 2)
    first = r.choice(["", "", "PRAGMA page_size = 1024;", "PRAGMA journal_mode = WAL;"])
    steps = {
        ("sql", a, first + random_write(r)): 12,
        ("sql", a, f"VACUUM INTO '{b}'"): 2,
        ("rename", a, b): 5, ("noreplace", a, b): 1,
        (r.choice(["copy", "copy-ftruncate", "copy-rdwr"]), a, b): 4,
        (r.choice(["unlink", "remove"]), a): 2, (r.choice(["truncate", "ftruncate"]), a, "0"): 1,
        (r.choice(list(REFUSALS)), a, b): 1,
        ("mkdir", folder): 3, ("rmtree", folder): 1, ("rename", folder, other): 2}
    return r.choices(list(steps), list(steps.values()))[0]


def take(program, step):
    """The rows, SQLite's error code, or the errno."""
    if step[0] != "sql":
        return int(program.one(".file " + "|".join(step)))
    try:
        program.do(f".open {step[1]}")
        return program.do(step[2])
    except SqlError as e:
        return e.primary
    finally:
        program.do(".open :memory:")


class Sequences(Programs, harness.ClusterTest):
    env = harness.PATIENT

    def begin(self, seed, **how):
        self.name, self.steps = f"{self.database}-{seed}", [f"TEST_SEEDS={seed}"]
        self.model, self.root = (self.cluster.base / f"{self.name}.{e}" for e in ("plain", "real"))
        for folder in self.model / "in", self.model / "out", self.root / "out", self.folder(1):
            folder.mkdir(parents=True)
        (self.root / "in").symlink_to(self.folder(1))
        self.oracle = self.start(STATIC, before=[], cwd=self.model)
        self.real = self.start(cwd=self.root, **how)
        self.real.do(".timeout 20000")
        return random.Random(seed)

    def folder(self, node):
        return self.cluster[node].dir / self.name

    def has_content(self, file):
        return (self.model / file).is_file() and (self.model / file).stat().st_size > 0

    def same(self, got, expected):
        self.assertEqual(got, expected, "\n".join(map(str, self.steps)) + "\n" + self.real.stderr())

    def both(self, step):
        self.steps.append(step)
        self.same(take(self.real, step), take(self.oracle, step))

    def check_all_nodes(self):
        sql = f"PRAGMA integrity_check; {CONTENT}"
        for file in FILES:
            expected = query(self.model / file, sql) if self.has_content(file) else None
            paths = [self.root / file]
            if file.startswith("in/"):
                paths = [self.folder(node.id) / file[3:] for node in self.cluster]
            for path in paths:
                wait_for(f"{expected!r} in {path} after {self.steps}", lambda: expected == (
                    query(path, sql) if path.exists() and path.stat().st_size > 0 else None), 20)
        wait_for("sound replicas", lambda: self.cluster.cli("verify", "--integrity").returncode == 0, 30)


class TestUnderRun(Sequences):
    def refused(self, step):
        said = len(self.real.stderr())
        self.steps.append(step)
        self.same(take(self.real, step), REFUSALS[step[0]])
        self.assertIn("flotilla: cannot ", self.real.stderr()[said:])

    def is_refusable(self, verb, a, b):
        b = self.model / b
        return (a.startswith("in/") and self.has_content(a) and b.parent.exists()
                and b.exists() == (verb == "exchange"))

    def follow(self, **how):
        for seed in SEEDS:
            r = self.begin(seed, **how)
            for _ in range(STEPS):
                step = random_step(r)
                if step[0] not in REFUSALS:
                    self.both(step)
                elif self.is_refusable(*step):
                    self.refused(step)
                self.same(*([name for name in FILES + FOLDERS if (root / name).exists()]
                            for root in (self.root, self.model)))
                if self.has_content(file := r.choice(FILES)):
                    self.both(("sql", file, CONTENT))
            self.check_all_nodes()
            self.same(list(self.cluster[1].dir.rglob("*.kept-*")), [])

    def test_by_extension(self):
        self.follow(program=SHARED, options=["--how=extension"])

    def test_by_extension_under_the_filter(self):
        self.follow(program=SHARED)

    def test_by_seccomp(self):
        self.follow(program=STATIC)


class TestWithLoad(Sequences):
    def write(self, file, r):
        """An attempt that fails has to leave nothing, and the one that succeeds has to count."""
        step = ("sql", file, random_write(r))
        self.steps.append(step)
        wait_for(f"a commit after {self.steps}", lambda: take(self.real, step) == [], 30)
        self.same(take(self.oracle, step), [])
        self.both(("sql", file, CONTENT))

    def disturb(self, step):
        """Take the step, and put back in the plain directory what the node puts back."""
        saved = {file: (self.model / file).read_bytes() for file in step[1:]
                 if file.startswith("in/") and self.has_content(file)}
        self.both(step)
        for file, content in saved.items():
            (self.model / file).write_bytes(content)

    def test_by_load(self):
        for seed in SEEDS:
            r = self.begin(seed, program=SHARED, before=[])
            self.real.do(".open :memory:")
            self.real.do(f".load {harness.EXTENSION}")
            for _ in range(STEPS // 2):
                step = random_step(r)
                if step[0] in ("sql", "mkdir"):
                    self.both(step)
                elif step[0] not in REFUSALS and step[1] in FILES:
                    self.disturb(step)
                    for file in filter(self.has_content, step[1:]):
                        self.write(file, r)
            self.check_all_nodes()


if __name__ == "__main__":
    harness.main()
