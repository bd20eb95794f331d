#!/usr/bin/python3
"""Power loss of all nodes at once: what was acknowledged is there afterwards, on
all nodes, equal and sound.

The nodes' directories are on an ext4 file system in a file. Under load, and at a
random moment, clients and daemons are stopped (SIGSTOP), and the file is copied:
what the file system still keeps in memory, because nobody has synced it, is not
in the copy, and that is what a power loss leaves behind. Then all are killed, the
copy is mounted (its journal is replayed) and the nodes are started on it. After a
power loss the kernel has another boot id, and the daemon looks at it: the test
puts a file of its own over the kernel's, in a mount namespace of its own, which
also takes the mounts away however the test ends.

The fault model is a disk without a volatile cache, so a missing flush of the disk
is not seen; a missing fsync is. Needs root and loop devices, or is skipped.

FLOTILLA_POWER_ROUNDS: how many losses (default 5). TEST_SEED: when."""
import collections
import hashlib
import os
import pathlib
import random
import signal
import subprocess
import sys
import tempfile
import time
import unittest
import uuid

import harness
import load
import rot
import suite
from harness import wait_for

ROUNDS = int(os.environ.get("FLOTILLA_POWER_ROUNDS", 5))
IMAGE_BYTES = 512 << 20
INSIDE = "FLOTILLA_POWER_NAMESPACE"  # set in the process that has a mount namespace
BOOT_ID = "/proc/sys/kernel/random/boot_id"
LIMITS = {"FLOTILLA_SNAPSHOT_BYTES": str(1 << 20), "FLOTILLA_MIN_FREE": str(4 << 20)}


# ---- The machine --------------------------------------------------------------


def run(*command):
    done = subprocess.run(command, text=True, capture_output=True, timeout=60)
    if done.returncode != 0:
        raise OSError(f"{' '.join(command)}: {done.stderr.strip()}")
    return done.stdout


class Machine:
    """A file system in a file, and a boot id."""

    def __init__(self, base):
        self.base = base
        self.image = base / "disk0"
        self.mounted = base / "disk"
        self.boot_id = base / "boot_id"
        self.losses = 0
        with open(self.image, "wb") as f:
            f.truncate(IMAGE_BYTES)
        run("mkfs.ext4", "-q", str(self.image))
        self.mounted.mkdir()
        self.new_boot_id()
        run("mount", "--bind", str(self.boot_id), BOOT_ID)
        self.mount()

    def new_boot_id(self):
        self.boot_id.write_text(f"{uuid.uuid4()}\n")

    def mount(self):
        run("mount", "-o", "loop", str(self.image), str(self.mounted))
        device = run("findmnt", "-n", "-o", "SOURCE", str(self.mounted)).strip()
        self.block = pathlib.Path("/sys/block") / pathlib.Path(device).name

    def writes(self):
        """Finished writes, and what is under way, of the block device."""
        return (self.block / "stat").read_text().split()[4:9], (self.block / "inflight").read_text()

    def copy_disk(self):
        """The file as it is at one instant. The kernel writes back when it
        likes, also while it is copied; then it is copied again."""
        copy = self.base / f"disk{self.losses + 1}"

        def copied():
            before = self.writes()
            run("cp", "--sparse=always", str(self.image), str(copy))
            return before[1].split() == ["0", "0"] and self.writes() == before
        wait_for("a copy of the disk during which nothing was written", copied, 30)
        return copy

    def boot_from(self, copy):
        """After everybody is dead: the machine starts from the copy."""
        wait_for("the disk to be free", lambda: run("umount", str(self.mounted)) == "", 20)
        self.image.unlink()
        self.image = copy
        self.losses += 1
        self.new_boot_id()
        self.mount()

    def close(self):
        for path in (self.mounted, BOOT_ID):
            run("umount", str(path))


def replica_files(directory):
    """What a hash says of each replica file, as far as it was written."""
    return {str(p.relative_to(directory)): hashlib.sha256(p.read_bytes()).hexdigest()
            for p in sorted(directory.glob("run/node*/*.db*")) if not p.name.endswith("-shm")}


# ---- The test -----------------------------------------------------------------


class TestPowerLoss(unittest.TestCase):

    def setUp(self):
        inside = os.environ.get(INSIDE, "run it as a program")
        if inside != "1":
            self.skipTest(inside)
        self.base = pathlib.Path(harness.make_directory())
        self.machine = Machine(self.base)
        self.cluster = None
        self.counted = collections.Counter()
        self.ledger = load.Ledger()

    def tearDown(self):
        if self.cluster:
            self.cluster.kill_all()
        self.machine.close()

    def test_all_nodes_lose_power_and_everything_acknowledged_is_there(self):
        replay = f"TEST_SEED={suite.SEED} FLOTILLA_POWER_ROUNDS={ROUNDS} {__file__}"
        print(f"seed {suite.SEED}; again: {replay}", flush=True)
        try:
            self.power_losses(random.Random(suite.SEED))
        except BaseException:
            print(self.cluster.logs() if self.cluster else "", file=sys.stderr)
            raise
        finally:
            print(f"seed {suite.SEED}; again: {replay}", flush=True)

    def test_a_young_replica_with_holes_is_not_taken_for_a_copy_in_progress(self):
        self.cluster = harness.Cluster(3, LIMITS, directory=self.machine.mounted, by_hand=True)
        self.cluster.start_all()
        node = self.cluster[3]
        with node.client() as c:
            c.sql("CREATE TABLE t AS SELECT randomblob(300000) AS x")
        rot.wait_copied(node.db())
        node.kill()
        run("fallocate", "--punch-hole", "--offset=8192", "--length=65536", str(node.db()))
        with open(f"{node.db()}-pos", "r+b") as pos:
            os.pwrite(pos.fileno(), bytes(200), 64)  # both slots: lib/format/posfile.h
        self.machine.new_boot_id()
        node.start()
        self.cluster.assert_same_bytes(self)
        self.assertNotIn("is it being copied", node.log())

    def power_losses(self, rng):
        self.cluster = harness.Cluster(3, LIMITS, directory=self.machine.mounted, by_hand=True)
        self.cluster.start_all()
        with self.cluster[1].client() as c:
            load.make_tables(c)
        for _ in range(ROUNDS):
            self.one_loss(rng)
            self.check()
        harness.figure(f"{ROUNDS} power losses: {dict(self.counted)}")
        for what in ("snapshots", "checkpoints", "files that lost something", "boots noticed"):
            self.assertGreater(self.counted[what], 0, f"never: {what}")

    # ---- One loss -------------------------------------------------------------

    def one_loss(self, rng):
        """The test goes on with the nodes ready again."""
        clients = self.start_load()
        # Not a wait for an event: the random moment is what is injected.
        time.sleep(rng.uniform(0.5, 4.0) * harness.SLOWNESS ** 0.5)
        if self.machine.losses == 0:  # one of them comes when there was all of it
            wait_for("a snapshot and a checkpoint", self.worked, 60)
        self.count_work()
        self.freeze(clients)
        copy = self.machine.copy_disk()
        before = replica_files(self.machine.mounted)
        boots = self.boots()
        self.end(clients)
        self.machine.boot_from(copy)
        after = replica_files(self.machine.mounted)
        self.counted["losses"] += 1
        self.counted["files that lost something"] += sum(
            after.get(name) != content for name, content in before.items())
        with harness.Timed() as t:
            self.cluster.start_all(30)
        harness.figure(f"power loss {self.machine.losses}: all nodes ready {t.seconds:.2f} s "
                       f"after the start, {len(self.ledger.committed)} acknowledged so far")
        self.counted["boots noticed"] += sum(a != b for a, b in zip(boots, self.boots()))

    def start_load(self):
        end = time.monotonic() + 120 * harness.SLOWNESS
        clients = [load.LoadClient(n, self.ledger, end) for n in self.cluster for _ in range(2)]
        for c in clients:
            c.start()
        before = len(self.ledger.committed)
        wait_for("all clients to write", lambda: all(c.client for c in clients) and
                 len(self.ledger.committed) >= before + 20, 30)
        return clients

    def worked(self):
        counters = [n.http("/status")[1]["counters"] for n in self.cluster]
        return all(any(c[what] for c in counters) for what in ("snapshots", "checkpoints"))

    def count_work(self):
        for node in self.cluster:
            counters = node.http("/status")[1]["counters"]
            for what in ("snapshots", "checkpoints"):
                self.counted[what] += counters[what]

    def freeze(self, clients):
        daemons = [n.pid() for n in self.cluster]
        for c in clients:
            self.assertTrue(c.signal(signal.SIGSTOP), f"a client has ended: {c.error!r}")
        for pid in daemons:
            os.kill(pid, signal.SIGSTOP)
        self.assertEqual(self.cluster.crash_reports(), [])  # the logs may be lost

    def end(self, clients):
        for c in clients:
            c.end = 0  # it is not replaced
            c.kill()
        self.cluster.kill_all()
        for c in clients:  # what was said before the stop is still in the pipe
            c.join(30 * harness.SLOWNESS)
        self.assertEqual([c.error for c in clients if c.error or c.is_alive()], [])

    def boots(self):
        """Where each replica keeps the boot that it was last opened in."""
        return [(n.dir / "app.db-pos").read_bytes()[8:24] for n in self.cluster]

    def check(self):
        self.cluster.leader(20)
        self.cluster.wait_converged(seconds=30)
        load.assert_kept(self, self.cluster, self.ledger)
        self.cluster.assert_same_bytes(self)


# ---- The mount namespace ------------------------------------------------------


def why_not():
    """Why there can be no machine here, or None."""
    if os.geteuid() != 0:
        return "needs root, to mount a file system"
    with tempfile.TemporaryDirectory() as directory:
        image = pathlib.Path(directory) / "image"
        with open(image, "wb") as f:
            f.truncate(8 << 20)
        try:
            run("mkfs.ext4", "-q", str(image))
            run("unshare", "-m", "--propagation", "private", "sh", "-c",
                f"mount -o loop {image} {directory} && mount --bind /dev/null {BOOT_ID}")
        except OSError as e:
            return f"needs loop devices and a mount namespace: {e}"
    return None


def main():
    if INSIDE not in os.environ:
        os.environ[INSIDE] = why_not() or "1"
        if os.environ[INSIDE] == "1":
            os.execvp("unshare", ["unshare", "-m", "--propagation", "private",
                                  sys.executable, *sys.argv])
    harness.main()


if __name__ == "__main__":
    main()
