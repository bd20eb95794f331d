"""Containers without an engine: a root directory, and util-linux around a process.

Real: namespaces for mounts and processes, the user and its groups, a read-only root, no
capabilities. Missing: control groups, and the engine's filter of system calls.

All mounts are in the container's own namespace, and a container ends with the thread that
started it, so nothing stays behind however a test ends.
"""
import contextlib
import dataclasses
import os
import pathlib
import shlex
import signal
import subprocess

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
WITH_THIS_THREAD = ["setpriv", "--pdeathsig", "KILL"]


@dataclasses.dataclass
class Image:
    root: pathlib.Path
    env: dict = dataclasses.field(default_factory=lambda: {"PATH": PATH, "HOME": "/"})
    user: str = "0:0"
    workdir: str = "/"
    entrypoint: list = dataclasses.field(default_factory=list)
    cmd: list = dataclasses.field(default_factory=list)
    volumes: list = dataclasses.field(default_factory=list)
    ports: list = dataclasses.field(default_factory=list)

    def path(self, inside):
        return self.root / os.path.join(self.workdir, inside).lstrip("/")


def mount_commands(root, mounts, writable):
    yield ["mount", "--bind", root, root]
    yield ["mount", "-t", "proc", "proc", root / "proc"]
    yield ["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", root / "dev"]
    for name in "null", "zero", "full", "random", "urandom":
        yield ["touch", root / "dev" / name]
        yield ["mount", "--bind", f"/dev/{name}", root / "dev" / name]
    yield ["ln", "-s", "/proc/self/fd", root / "dev/fd"]
    for source, inside, mode in mounts:
        target = root / inside.lstrip("/")
        if not target.exists():
            yield ["mkdir", "-p", target] if source.is_dir() else ["touch", target]
        yield ["mount", "--bind", "-o", mode, source, target]
    if not writable:
        yield ["mount", "-o", "remount,bind,ro", root]


class Container:
    def __init__(self, image, argv, log, *, mounts=(), env=None, user=None, groups=(),
                 workdir=None, beside=(), writable=False, stdin=subprocess.DEVNULL):
        """mounts: (path here, path there, "ro" or "rw"). beside: a command that enters the
        namespaces which it shares with others; without one it has this machine's network."""
        uid, gid = (user or image.user).split(":")
        variables = [f"{name}={value}" for name, value in {**image.env, **(env or {})}.items()]
        powerless = ["--bounding-set=-all", "--no-new-privs"] if uid != "0" else []
        self.log = log
        self.beside = list(beside)
        self.as_user = ["setpriv", f"--reuid={uid}", f"--regid={gid}", "--pdeathsig=keep",
                        "--groups=" + ",".join(map(str, [gid, *groups])), *powerless,
                        "env", "-i", "-C", workdir or image.workdir, *variables]
        steps = [*mount_commands(image.root, mounts, writable),
                 ["exec", "chroot", image.root, *self.as_user, *argv]]
        script = "\n".join(shlex.join(map(str, step)) for step in steps)
        with open(log, "a") as output:
            self.process = subprocess.Popen(
                [*beside, *WITH_THIS_THREAD, "unshare", "--mount", "--pid", "--kill-child",
                 "sh", "-ec", script],
                stdin=stdin, stdout=output, stderr=output, env={"PATH": PATH}, umask=0o022)

    def first_process(self):
        """Its process 1, by its number here. ProcessLookupError: there is none."""
        return child_of(self.process.pid)

    def command(self, *argv):
        """What runs here to run argv there, as an engine's `exec` does."""
        first = self.first_process()
        if os.path.samefile(f"/proc/{first}/root", "/"):
            raise ProcessLookupError("the container is still being set up")
        return ["nsenter", "-t", str(first), "--mount", "--pid", "--net", "--uts", "--ipc",
                "--root", "--wd", *self.as_user, *argv]

    def run(self, *argv):
        """Its output. ChildProcessError if it fails, which wait_for() takes for "not yet"."""
        done = subprocess.run(self.command(*argv), stdin=subprocess.DEVNULL, text=True, timeout=180,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        if done.returncode != 0:
            raise ChildProcessError(f"{shlex.join(argv)}: exit code {done.returncode}\n{done.stdout}")
        return done.stdout

    def running(self):
        return self.process.poll() is None

    def finish(self, seconds):
        """Wait until it ends by itself, which must be with success."""
        try:
            code = self.process.wait(seconds)
        finally:
            self.stop(0)
        if code != 0:
            raise AssertionError(f"exit code {code}: {self.log.read_text()[-3000:]}")

    def stop(self, seconds):
        """SIGTERM, and SIGKILL after that time. Returns its exit code."""
        for number, wait in (signal.SIGTERM, seconds), (signal.SIGKILL, 60):
            with contextlib.suppress(ProcessLookupError):
                if self.running():
                    os.kill(self.first_process(), number)
            with contextlib.suppress(subprocess.TimeoutExpired):
                return self.process.wait(wait)
        self.process.kill()
        return self.process.wait()


def child_of(pid):
    with contextlib.suppress(FileNotFoundError, IndexError):
        return int(pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split()[0])
    raise ProcessLookupError(f"process {pid} has no child")
