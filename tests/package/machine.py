"""Clean Debian machines for the test of the packages.

Real: the root (mmdebstrap, from the mirror that apt is configured with), systemd as its
first process (systemd-nspawn), and so apt, the maintainer scripts, systemctl and the
sandbox of the unit. Not real: the kernel and the network are this machine's, and what a
machine writes is in memory and gone when it ends.
"""
import contextlib
import os
import pathlib
import shutil
import subprocess
import time

# The clean root: what a server has, and the programs that load the extension.
PACKAGES = "systemd-sysv,passwd,python3,sqlite3"
FORMAT = "$(REPO_URI) $(RELEASE)"


class NoMachine(Exception):
    """This machine can make no others, and why."""


def codename() -> str:
    release = pathlib.Path("/etc/os-release").read_text()
    return dict(line.split("=", 1) for line in release.splitlines())["VERSION_CODENAME"]


def package_sources(suite: str) -> str:
    """Those of a release, without backports, on the mirrors that apt has here for the
    running one."""
    known = subprocess.run(
        ["apt-get", "indextargets", "--format", FORMAT, "Created-By: Packages", "Component: main"],
        capture_output=True, text=True, check=True).stdout.splitlines()
    suites = {codename() + part: suite + part for part in ("", "-updates", "-security")}
    return "".join(sorted({f"deb {mirror} {suites[release]} main\n"
                           for mirror, release in map(str.split, known) if release in suites}))


def look_for_what_it_takes() -> None:
    if os.geteuid() != 0:
        raise NoMachine("clean machines take root")
    for tool in "mmdebstrap", "systemd-nspawn":
        if not shutil.which(tool):
            raise NoMachine(f"no {tool}: run build-aux/install-packages --all-tests")
    if not package_sources(codename()):
        raise NoMachine(f"apt names no mirror for {codename()}")


def make_root(path: pathlib.Path, suite: str | None = None) -> None:
    """suite: the codename of a release; without it, the running one."""
    suite = suite or codename()
    # Like a machine that ran "apt update": its lists stay.
    made = subprocess.run(
        ["mmdebstrap", "--mode=root", "--variant=apt", f"--include={PACKAGES}",
         "--skip=cleanup/apt/lists", "--dpkgopt=force-unsafe-io",
         "--aptopt=Acquire::Languages none", suite, str(path)],
        input=package_sources(suite), capture_output=True, text=True)
    if made.returncode != 0:
        raise NoMachine(f"mmdebstrap got no {suite} from apt's mirror: {made.stderr[-500:]}")


class Group:
    """A control group of its own for each machine: where this one does not run systemd,
    all would share one, and end each other's services."""

    def __init__(self, name: str) -> None:
        tops = [pathlib.Path("/sys/fs/cgroup", sub) for sub in ("systemd", "unified", ".")]
        self.directories = [top / name for top in tops if (top / "cgroup.procs").exists()]
        for directory in self.directories:
            directory.mkdir()

    def enter(self) -> None:
        for directory in self.directories:
            (directory / "cgroup.procs").write_text("0")

    def remove(self) -> None:
        """As soon as the last process in it has gone."""
        deadline = time.monotonic() + 20
        while any(top.exists() for top in self.directories):
            for top in self.directories:
                for directory, _, _ in os.walk(top, topdown=False):
                    with contextlib.suppress(OSError):
                        os.rmdir(directory)
            if time.monotonic() > deadline:
                raise AssertionError(f"{self.directories}: still in use")


class Machine:
    def __init__(self, root: pathlib.Path, packages: pathlib.Path, number: int) -> None:
        """packages: a directory that the machine sees as /packages."""
        self.id = number
        name = f"flotilla-test-{os.getpid()}-{number}"
        self.group = Group(name)
        # It ends at once when systemd-nspawn is told to end, and with this process,
        # however that ends.
        self.process = subprocess.Popen(
            ["setpriv", "--pdeathsig", "TERM", "systemd-nspawn", "--kill-signal=SIGKILL",
             f"--directory={root}", "--volatile=overlay", f"--bind-ro={packages}:/packages",
             f"--machine={name}", "--boot", "--register=no", "--keep-unit", "--quiet",
             "--timezone=off", "--console=pipe"],
            stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE,
            preexec_fn=self.group.enter)

    def wait_booted(self, seconds: float = 60) -> None:
        deadline = time.monotonic() + seconds
        while self.run("systemctl", "is-system-running", check=False).strip() != "running":
            if self.process.poll() is not None:
                assert self.process.stderr
                raise NoMachine("systemd-nspawn: " + self.process.stderr.read().decode()[-500:])
            if time.monotonic() > deadline:
                raise AssertionError(self.run("systemctl", "--failed", check=False))
            time.sleep(0.1)

    def first_process(self) -> str:
        """The machine's, by its number here: the child of systemd-nspawn."""
        pid = self.process.pid
        children = pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        return children[-1] if children else "0"

    def command(self, *argv: str) -> list[str]:
        """What runs here to run argv there, as root."""
        return ["nsenter", "-t", self.first_process(), "--mount", "--uts", "--ipc", "--pid",
                "--cgroup", "--root", "--wd", "env", "-i", "LANG=C.UTF-8", "HOME=/root",
                "DEBIAN_FRONTEND=noninteractive",
                "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", *argv]

    def run(self, *argv: str, check: bool = True, given: str = "", seconds: float = 300) -> str:
        done = subprocess.run(self.command(*argv), input=given, text=True, timeout=seconds,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        if check and done.returncode != 0:
            raise AssertionError(f"machine {self.id}: {' '.join(argv)}: exit code "
                                 f"{done.returncode}\n{done.stdout}")
        return done.stdout

    def path(self, there: str) -> pathlib.Path:
        """A file of the machine, as this one reaches it."""
        return pathlib.Path(f"/proc/{self.first_process()}/root{there}")

    def says(self, *argv: str) -> bool:
        return subprocess.run(self.command(*argv), stdout=subprocess.DEVNULL,
                              stderr=subprocess.DEVNULL, timeout=60).returncode == 0

    def close(self) -> None:
        self.process.terminate()
        self.process.communicate(timeout=30)
        self.group.remove()
