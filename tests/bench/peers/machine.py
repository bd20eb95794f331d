"""The machine that is measured on: its network, its processes, and waiting."""
import contextlib
import ctypes
import fcntl
import json
import os
import pathlib
import platform
import signal
import socket
import struct
import subprocess
import time
import urllib.parse
import urllib.request

MB = 1 << 20
CLONE_NEWNET = 0x40000000
SIOCSIFFLAGS, IFF_UP, IFF_RUNNING = 0x8914, 0x1, 0x40
PR_SET_PDEATHSIG = 1
libc = ctypes.CDLL(None, use_errno=True)


class Failed(Exception):
    """Nothing can be measured; the text says why."""


def wait_for(what, condition, seconds, nap=0.02):
    """Until the condition is true, and then its value. OSError and what an
    answer that is not finished yet raises count as not yet."""
    deadline = time.monotonic() + seconds
    last = None
    while True:
        try:
            last = condition()
            if last:
                return last
        except (OSError, LookupError, ValueError, struct.error) as e:
            last = e
        if time.monotonic() > deadline:
            raise Failed(f"waited {seconds} s for {what}; last: {last!r}")
        time.sleep(nap)


# ---- Network ------------------------------------------------------------------


class Network:
    """A loopback of one peer's own, so that what goes over it can be counted:
    a network namespace that the calling thread is in, between enter and exit,
    with all processes that it starts meanwhile. It ends with the last of them.

    Not root: the loopback that all share; `own` tells."""

    def __init__(self):
        self.outside = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
        self.own = libc.unshare(CLONE_NEWNET) == 0
        self.inside = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
        if self.own:
            with socket.socket() as s:
                up = struct.pack("16sh14x", b"lo", IFF_UP | IFF_RUNNING)
                fcntl.ioctl(s, SIOCSIFFLAGS, up)
            self._go(self.outside)

    def _go(self, fd):
        if self.own and libc.setns(fd, CLONE_NEWNET) != 0:
            raise Failed(f"setns: {os.strerror(ctypes.get_errno())}")

    def __enter__(self):
        self._go(self.inside)
        return self

    def __exit__(self, *exception):
        self._go(self.outside)

    def address(self, node: int) -> str:
        return "127.0.0.1"

    def on(self, node: int) -> contextlib.AbstractContextManager:
        """Processes that start within it run on that node's host; see hosts.py."""
        return contextlib.nullcontext()

    def close(self):
        os.close(self.inside)
        os.close(self.outside)

    @staticmethod
    def sent_bytes():
        """On the loopback of the namespace that the caller is in."""
        for line in pathlib.Path("/proc/thread-self/net/dev").read_text().splitlines():
            name, _, counters = line.partition(":")
            if name.strip() == "lo":
                return int(counters.split()[8])
        raise Failed("no loopback")


def free_ports(n):
    """Free now; in a namespace of one's own they stay so."""
    sockets = [socket.socket() for _ in range(n)]
    try:
        for s in sockets:
            s.bind(("127.0.0.1", 0))
        return [s.getsockname()[1] for s in sockets]
    finally:
        for s in sockets:
            s.close()


_direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def ask_text(url, body=None, timeout=5):
    """GET, or POST if there is a body. http://:TOKEN@HOST/ shows that token."""
    token = urllib.parse.urlsplit(url).password
    request = urllib.request.Request(url.replace(f":{token}@", ""), body, {"Content-Type": "application/json"})
    if token:
        request.add_header("Authorization", f"Bearer {token}")
    with _direct.open(request, timeout=timeout) as answer:
        return answer.read().decode()


def ask(url, document=None, timeout=5):
    """The same with JSON."""
    return json.loads(ask_text(url, None if document is None else json.dumps(document).encode(),
                               timeout))


# ---- Processes -----------------------------------------------------------------


def _die_with_us():
    libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


def spawn(command, log, **more):
    """A server; its output is appended to the log. It ends when we do."""
    with open(log, "ab") as out:
        return subprocess.Popen([str(c) for c in command], stdin=subprocess.DEVNULL, stdout=out,
                                stderr=out, preexec_fn=_die_with_us, **more)


def end(process, seconds=15):
    """SIGTERM, and SIGKILL if that is not enough."""
    if process.poll() is None:
        process.terminate()
        try:
            process.wait(seconds)
        except subprocess.TimeoutExpired:
            kill(process)


def kill(process):
    process.kill()
    process.wait()


def has_ended(pid):
    """With all its threads: until then its ports and files are in use. One that
    is in an fsync outlives a SIGKILL of the process for as long."""
    try:
        threads = os.listdir(f"/proc/{pid}/task")
        state = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return True
    return state == "Z" and len(threads) == 1


def first_line(command):
    """Of what it prints; some print their version on stderr."""
    try:
        p = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                           check=True, timeout=20)
        return p.stdout.splitlines()[0].strip()
    except (OSError, subprocess.SubprocessError, IndexError):
        return "unknown"


def package_version(name):
    """Debian's, or "" if it is not installed."""
    try:
        p = subprocess.run(["dpkg-query", "-W", "-f", "${Version}", name], capture_output=True,
                           text=True, check=False, timeout=20)
    except OSError:
        return ""
    return p.stdout.strip() if p.returncode == 0 else ""


def resident_bytes(pid):
    for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("VmRSS:"):
            return int(line.split()[1]) * 1024
    raise Failed(f"process {pid} has no memory")


def cpu_s(pid):
    """By the clock that clock_getcpuclockid(3) names: /proc counts in steps of 10 ms,
    which is what an idle node takes in several seconds."""
    return time.clock_gettime(~pid << 3 | 2)


# ---- What it is ------------------------------------------------------------------


def cpu_model():
    for line in pathlib.Path("/proc/cpuinfo").read_text().splitlines():
        if line.startswith("model name"):
            return line.partition(":")[2].strip()
    return platform.machine()


def file_system(path):
    """The type that the longest mount point above the path has."""
    found = {}
    for line in pathlib.Path("/proc/self/mounts").read_text().splitlines():
        _, point, kind = line.split()[:3]
        if pathlib.Path(point) in [path, *path.parents]:
            found[len(point)] = kind
    return found[max(found)]


def describe(directory):
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    return {"cpu": f"{os.cpu_count()} × {cpu_model()}", "memory": f"{memory / (1 << 30):.0f} GiB",
            "kernel": platform.release(), "disk": file_system(directory),
            "load_average": f"{os.getloadavg()[0]:.2f}"}
