#!/usr/bin/python3
"""Whatever operators do: if status exits with 0, every node has every acknowledged row and can write. Needs root.

TEST_SEED and TEST_STEPS choose the sequence."""
import contextlib
import itertools
import os
import random
import shutil
import time

import harness
import rot
import suite
from directories import (NOBODY, OwnCluster, causes, clone, compact, copy, insert, replace, rows, run, start, status,
                         stop)
from harness import wait_for
from test_disk_full import fill

NOTICE_S = 20  # a passing state counts as healthy for 10 s


@contextlib.contextmanager
def no_inodes(node):
    folder = node.disk / "crumbs"
    folder.mkdir()
    with contextlib.suppress(OSError):
        for i in itertools.count():
            (folder / str(i)).touch()
    yield
    shutil.rmtree(folder)


def give_back(node):
    with rot.at_once(*[node.dir] * bool(node.pid())):
        run("chown", "-R", f"{NOBODY}:{NOBODY}", node.dir)


@suite.no_waiting
class TestAtRandom(OwnCluster):
    """Each deed yields while its effect lasts, and then puts right what only an operator can."""

    def write(self, node):
        value = next(self.values)
        with contextlib.suppress(harness.SqlError):
            insert(node, value, timeout=1)
            self.acknowledged.add(value)
        return value in self.acknowledged

    def all_work(self):
        before = set(self.acknowledged)
        return all(self.write(n) and before <= set(rows(n)) for n in self.cluster)

    def deed_delete_in_a_copy(self, node):
        directory = self.random.choice([copy, clone])(node)
        with harness.Client(directory / "app.db", timeout=0.2) as c:
            self.assertRaises(harness.SqlError, c.sql, "DELETE FROM t")
        yield
        shutil.rmtree(directory)

    def deed_move(self, node):
        stop(node)
        replace(node, copy(node))
        start(node)
        yield

    def deed_restore_the_directory(self, node):
        snapshot = copy(node)
        self.go_on(node)
        node.kill()
        replace(node, snapshot)
        node.start(wait=False)
        yield

    def deed_restore_the_database(self, node):
        snapshot = copy(node)
        self.go_on(node)
        with self.maybe_stopped(node):
            run("mv", *snapshot.glob(self.random.choice(["app.db", "app.db*"])), node.dir)
        shutil.rmtree(snapshot)
        yield

    def deed_remove(self, node):
        with self.maybe_stopped(node):
            run("rm", "-f", *node.dir.glob(self.random.choice(["app.db", "app.db-wal", "app.db-pos", "app.db*"])))
        yield

    def deed_remove_the_socket(self, node):
        (node.dir / "flotilla.sock").unlink()
        yield

    def deed_leave_a_journal(self, node):
        with node.client() as c:
            c.sql("SELECT count(*) FROM t")
            (node.dir / "app.db-journal").write_text("of an older backup")
            yield
        (node.dir / "app.db-journal").unlink(missing_ok=True)

    def deed_chown(self, node):
        with self.maybe_stopped(node):
            run("chown", "0:0", *node.dir.glob(self.random.choice(["app.db", "app.db-pos", "app.db*"])))
        yield
        give_back(node)

    def deed_fill_the_disk(self, node):
        fill(node.disk, self.random.choice([0, 8 << 20]))
        yield
        (node.disk / "filler").unlink()

    def deed_use_up_inodes(self, node):
        with no_inodes(node):
            yield

    def go_on(self, node):
        self.write(node)
        if self.random.random() < 0.3:
            compact(node, "app")

    @contextlib.contextmanager
    def maybe_stopped(self, node):
        if self.random.random() < 0.5:
            with rot.at_once(node.dir):
                yield
        else:
            stop(node)
            yield
            node.start(wait=False)

    def check_for_a_while(self):
        until = time.monotonic() + 1.5
        while time.monotonic() < until:
            wait_for("status to fail, or all to work", lambda: not self.status_passes() or self.all_work(), NOTICE_S)
            time.sleep(0.2)

    def test_status_tells_the_truth(self):
        print(f"TEST_SEED={suite.SEED}")
        self.random, self.values, self.acknowledged = random.Random(suite.SEED), itertools.count(2), {1}
        nodes = self.begin(prepare=self.on_own_disk)
        deeds = [name for name in dir(self) if name.startswith("deed_")]
        steps = int(os.environ.get("TEST_STEPS") or len(deeds))
        for name in self.random.sample(deeds * -(-steps // len(deeds)), steps):
            node, other = self.random.sample(nodes, 2)
            print(name, "on node", node.id, flush=True)
            for _ in getattr(self, name)(node):
                self.write(other)
                self.check_for_a_while()
            if not node.pid():
                node.start(wait=False)
            self.wait_well()
            wait_for("all to work", self.all_work, NOTICE_S)


@suite.no_waiting
class TestNamed(OwnCluster):
    def wait_named(self, cause, node):
        wait_for(cause, lambda: all((cause, node.id) in causes(n) for n in self.cluster), NOTICE_S)
        self.cli("status", *self.addresses(), code=1)
        self.cli("sync-status", *self.addresses(), code=1)
        self.assertRegex(node.http("/metrics")[1], "\nflotilla_well 0")

    def test_a_frozen_replica(self):
        one, _, three = self.begin(prepare=self.on_own_disk)
        self.cli("create", "shop/app.db", *self.addresses())
        insert(one, 1, database="shop/app")
        self.cluster.wait_converged("shop/app.db")
        with rot.at_once(three.dir):
            run("mv", three.dir / "shop", three.disk)
            run("cp", "-r", three.disk / "shop", three.dir)
            (three.dir / "shop").chmod(0o755)
        insert(one, 2, database="shop/app")
        self.wait_named("replica_stuck", three)
        self.assertFalse(three.ready())
        give_back(three)
        self.wait_well()
        wait_for("the row", lambda: rows(three, "shop/app") == [1, 2])

    def test_a_disk_without_inodes(self):
        one, two, _ = self.begin(prepare=self.on_own_disk, **harness.PATIENT)
        with no_inodes(one):
            self.wait_named("no_files", one)
            self.assertEqual(one.http("/_db/new", "PUT")[0], 507)
            self.assertTrue(one.ready())
        self.wait_well()
        with no_inodes(two):
            self.wait_named("no_files", two)
            self.assertIn("node 2 may not have the file", self.cli("create", "new", *self.addresses()))
        wait_for("the file", two.db("new").exists)

    def test_each_node_is_judged_by_its_own_min_free(self):
        one, two, _ = self.begin(prepare=self.on_own_disk)
        stop(two)
        two.start(wait=False, more_flags=["--min-free", "320M"])
        wait_for("node 1 to know", lambda: any("its min-free" in p["why"] for p in status(one)["problems"]))

    def test_a_node_whose_log_was_removed_ends(self):
        one, = self.begin(1)
        run("rm", *one.dir.glob("raft/journal-0*"))
        self.assertEqual(one.process.wait(NOTICE_S), 2)
        self.assertIn("directory_gone", one.log())

    def test_a_file_that_the_group_may_only_read_stays_so(self):
        one, _ = self.begin(2)
        file = self.cluster.base / "private.db"
        run("sqlite3", file, "CREATE TABLE t(x)")
        file.chmod(0o640)
        file.rename(one.db("private"))
        insert(one, 1, database="private")
        for removed in [], [one.db("private")]:
            stop(one)
            run("rm", "-f", *removed)
            start(one)
            insert(one, 2, database="private")
            self.assertEqual({f.name for f in one.dir.glob("private.db*") if f.stat().st_mode & 0o020}, set())


if __name__ == "__main__":
    harness.main()
