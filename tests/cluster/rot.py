"""A disk that changes what is stored on it, for the tests of who notices."""
import contextlib
import os
import signal
import struct

import harness
from harness import wait_for

MARK = "the-page-that-rots-"
PAGE = 4096


def is_stopped(pid):
    """SIGSTOP reaches the threads one by one, and each first ends its system call."""
    return all(harness.process_state(thread) == "T" for thread in os.listdir(f"/proc/{pid}/task"))


@contextlib.contextmanager
def at_once(*directories):
    """The daemons of these nodes' directories stand still, so they see all steps of a change or none."""
    with contextlib.ExitStack() as stack:
        for directory in directories:
            pids = [pid for pid, _, paths in harness.running_daemons(directory.parent) if str(directory) in paths]
            assert pids, f"no daemon runs in {directory}"
            for pid in pids:
                if harness.process_state(pid) != "T":  # else whoever has stopped it lets it go on
                    os.kill(pid, signal.SIGSTOP)
                    stack.callback(os.kill, pid, signal.SIGCONT)
                wait_for(f"the daemon in {directory} to stop", lambda pid=pid: is_stopped(pid), 30)
        yield


def flip(path, offset, mask=0x40):
    """As a disk would: in place, and without a change of the file's time. A daemon that saw the time
    of the write would blame another program."""
    with at_once(path.parent), open(path, "r+b", buffering=0) as f:
        before = os.fstat(f.fileno())
        byte = os.pread(f.fileno(), 1, offset)
        assert byte, f"{path} has no byte {offset}"
        os.pwrite(f.fileno(), bytes([byte[0] ^ mask]), offset)
        os.utime(f.fileno(), ns=(before.st_atime_ns, before.st_mtime_ns))


def wal_frames(path, at=16):
    """Committed ones, as the wal-index has them; at=96: those that are in the file, too."""
    return struct.unpack_from("I", path.with_name(path.name + "-shm").read_bytes(), at)[0]


def wait_copied(path):
    """Until the daemon has copied every frame of the WAL: from then on the database file is what
    is read. Another program's checkpoint would have it look at all pages."""
    wait_for("everything to be copied into the file",
             lambda: wal_frames(path) == wal_frames(path, 96))
    return path


class RotTest(harness.ClusterTest):

    def fill(self, rows=2000, database=None):
        """About 1 MB with a mark in the middle."""
        c = self.client(1, database)
        c.sql("CREATE TABLE t(id INTEGER PRIMARY KEY, v)")
        c.sql("WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < ?) "
              "INSERT INTO t SELECT i, hex(randomblob(200)) FROM n", rows)
        c.sql("UPDATE t SET v = ? || v WHERE id = ?", MARK, rows // 2)
        self.cluster.wait_converged(database or self.database)
        return c

    def into_the_file(self, node, database=None):
        return wait_copied(node.db(database or self.database))

    @contextlib.contextmanager
    def kept_in_the_wal(self, client, node):
        """The WAL with the newest page with the mark: a reader keeps the checkpoint from
        taking it into the file."""
        with node.plain(self.database) as reader:
            reader.sql("BEGIN")
            reader.one("SELECT count(*) FROM t")
            client.sql("UPDATE t SET v = v || 'newer' WHERE v LIKE ?", MARK + "%")
            self.cluster.wait_converged(self.database)
            yield node.db(self.database).with_name(f"{self.database}.db-wal")

    def flip_mark(self, path):
        """A byte of the newest page with the mark; its page number in app.db."""
        at = path.read_bytes().rfind(MARK.encode())
        self.assertGreater(at, 0, f"{path} does not have the page")
        flip(path, at + 3)
        return at // PAGE + 1
