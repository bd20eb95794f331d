"""program.c on every node, under `flotilla run --singleton` or `--where-leads`."""
import ctypes
import os
import pathlib
import signal
import struct

from harness import wait_for
from running import STATIC, Programs

INSERT = "INSERT INTO t VALUES (1)"
KILL_AT, STOP_AT = 0, 48  # in struct keeper_page
EVENT_EXIT = 6  # of ptrace


def freeze(pid):
    """No SIGCONT wakes a process that is traced and stopped. Returns a function that thaws it."""
    ptrace = ctypes.CDLL(None).ptrace
    go_on, attach, detach = 7, 16, 17
    assert ptrace(attach, pid, None, None) == 0
    while (pending := os.WSTOPSIG(os.waitpid(pid, 0)[1])) != signal.SIGSTOP:
        ptrace(go_on, pid, None, pending)
    return lambda: ptrace(detach, pid, None, None)


def hold_at_exit(pid):
    """Keeps a process from closing its files when it is killed. Returns a function that lets it end."""
    ptrace = ctypes.CDLL(None).ptrace
    seize, trace_exit, detach = 0x4206, 0x40, 17
    assert ptrace(seize, pid, None, ctypes.c_long(trace_exit)) == 0
    return lambda: ptrace(detach, pid, None, None)


def wait_until_held(pid):
    """For a process that was given to hold_at_exit."""
    wait_for("the process to be killed", lambda: os.waitpid(pid, os.WNOHANG)[1] >> 16 == EVENT_EXIT)


def stop_with_unkillable_child(node, pid):
    """The child behaves like one that waits for a dead mount. Returns the node's exit code."""
    os.kill(pid, signal.SIGSTOP)  # so that it does not end by itself
    let_end = hold_at_exit(pid)
    node.kill(signal.SIGTERM)
    wait_until_held(pid)
    let_end()
    return node.process.wait()


def stop_clock(p):
    """As on a machine whose clock has stopped: the runner is silent, and no deadline ever comes."""
    thaw = freeze(p.process.pid)
    (page,) = (fd for fd in pathlib.Path(f"/proc/{p.process.pid}/fd").iterdir()
               if "memfd:flotilla-run " in os.readlink(fd))
    with open(page, "r+b", buffering=0) as f:
        for offset in KILL_AT, STOP_AT:
            os.pwrite(f.fileno(), struct.pack("q", 1 << 40), offset)
    return thaw


class Runners(Programs):
    """For a ClusterTest. Each instance ignores SIGTERM, unless a test says otherwise."""

    def start_runner(self, node, options, kind=STATIC, **more):
        self.runs[node] = self.start(kind, [*options, "--dir", node.dir], **more)
        self.runs[node].send(".pid")

    def start_runners(self, options, kind=STATIC):
        self.runs = {}
        for node in self.cluster:
            self.start_runner(node, options, kind)

    def running(self, ignores=True):
        """The node whose instance answers next, and that instance."""
        node = wait_for("an instance to start",
                        lambda: next((n for n, p in self.runs.items() if p.has_answer(0)), None), 20)
        p = self.runs[node]
        p.program = int(p.receive()[0])
        p.open(node.db(self.database))
        if ignores:
            p.do(f".ignore {signal.SIGTERM:d}")
        return node, p

    def close_runners(self):
        for p in self.runs.values():
            p.close()
