#!/usr/bin/python3
"""The Debian packages on three clean machines: installed, used, upgraded, removed.

On Debian 12 and on Debian 13, each with packages that a fourth clean machine of that
release has built from `make dist`. machine.py says what is real about the machines. The
upgrade is to the same programs under a higher version.
"""
import contextlib
import functools
import glob
import json
import os
import pathlib
import re
import shutil
import socket
import subprocess
import sys
import unittest
import urllib.request

sys.path.insert(0, str(pathlib.Path(__file__).parents[1] / "cluster"))
import bucket
from harness import BUILD, PRELOAD, main, wait_for
from machine import Machine, NoMachine, look_for_what_it_takes, make_root
from ports import free_base_port

MANUAL = pathlib.Path(__file__).parents[2] / "doc/reference/operations.md"
VERSION = json.loads((MANUAL.parents[2] / "package.json").read_text())["version"]
DATA = "/var/lib/flotilla"
DATABASE = f"{DATA}/app.db"
APPLICATION = pathlib.Path(__file__).with_name("application.py").read_text()
UPGRADE = "+upgrade"
SERVER = f"""#!/bin/sh
sqlite3 {DATA}/server.db "CREATE TABLE IF NOT EXISTS started AS SELECT 1" && exec sleep 600
"""


def printed(words):
    """The one command of the manual's install steps that has these words."""
    steps = ((MANUAL.parents[1] / "guides/install.md").read_text().partition("\n## From source")[0] +
             MANUAL.read_text().partition("\n## Install\n")[2].partition("\n## ")[0])
    command, = (line for line in re.findall(r"^ *[$#] (.*)", steps, re.M) if words in line)
    return command


@functools.cache
def tarball():
    # Not as a part of the make that runs this test.
    env = {k: v for k, v in os.environ.items() if k not in ("MAKEFLAGS", "MFLAGS", "MAKELEVEL")}
    done = subprocess.run(["make", "dist", "GZIP_ENV=-1"], cwd=BUILD, env=env, text=True,
                          stdin=subprocess.DEVNULL, capture_output=True)
    assert done.returncode == 0, f"make dist: {done.stderr[-3000:]}"
    return BUILD / f"flotilla-{VERSION}.tar.gz"


def build_packages(root, packages):
    """On a clean machine, by the manual's step; then once more without compiling, under a
    higher version. As they are made for users, but for what only takes time: optimizing,
    and symbols for debuggers."""
    shutil.copy(tarball(), packages)
    with contextlib.closing(Machine(root, packages, 0)) as builder:
        builder.wait_booted()
        builder.run("sh", "-ec", f"""
            export DEB_BUILD_OPTIONS="noopt noautodbgsym"
            mkdir /build && cd /build
            tar -x --strip-components=1 -f /packages/{tarball().name}
            {printed("make deb")} || exit
            cd deb/flotilla-{VERSION}
            debian/rules binary version={VERSION}{UPGRADE}""", seconds=600)
        for made in builder.path("/build/deb").glob("*_*"):
            shutil.copy(made, packages)


class TestPackages(unittest.TestCase):
    suite = "bookworm"

    @classmethod
    def setUpClass(cls):
        if PRELOAD:
            raise unittest.SkipTest("packages are made without sanitizers")
        cls.root = root = BUILD / "deb-root" / cls.suite
        cls.packages = root.with_name(f"{cls.suite}-packages")
        cls.machines = []
        for directory in root, cls.packages:
            shutil.rmtree(directory, ignore_errors=True)
            cls.addClassCleanup(shutil.rmtree, directory, ignore_errors=True)
        cls.packages.mkdir(parents=True)
        try:
            look_for_what_it_takes()
            make_root(root, cls.suite)
            build_packages(root, cls.packages)
            for number in 1, 2, 3:
                cls.machines.append(Machine(root, cls.packages, number))
                cls.addClassCleanup(cls.machines[-1].close)
            for machine in cls.machines:
                machine.wait_booted()
        except NoMachine as e:
            raise unittest.SkipTest(str(e)) from e
        base = free_base_port(3)
        cls.ports = {m: base + 10 * (m.id - 1) for m in cls.machines}

    # -- what an administrator does

    def install(self, machine, *packages, upgrade=False):
        """upgrade: to the higher version."""
        files = [f"/packages/{pathlib.Path(path).name}" for name in packages
                 for path in glob.glob(f"{self.packages}/{name}_*.deb")
                 if (UPGRADE in path) == upgrade]
        self.assertEqual(len(files), len(packages))
        machine.run("apt-get", "install", "-q", "-y", "--no-install-recommends", *files)

    def configure(self, machine):
        members = ",".join(f"{m.id}=127.0.0.1:{port}" for m, port in self.ports.items())
        machine.run("sh", "-c", printed("flotillad.conf"))
        # It drains a little faster than it would, three times.
        machine.run("sed", "-i", "-e", f"s/^id = .*/id = {machine.id};/",
                    "-e", f's/^members = .*/members = "{members}";/',
                    "-e", "$a drain_grace = 500; drain_duration = 2000;", "/etc/flotilla/flotillad.conf")
        file, authority = f"node{machine.id}.pem", self.machines[0]
        authority.run("sh", "-c", "cd /root && " + printed("cert node").replace(
            "1=10.0.0.1", f"{machine.id}=127.0.0.1"))
        shutil.copy(authority.path(f"/root/{file}"), machine.path("/opt"))
        machine.run("sh", "-c", "cd /opt && " + printed("cert install").replace("node1.pem", file))

    def ask(self, machine, path):
        with urllib.request.urlopen(f"http://127.0.0.1:{self.ports[machine] + 1}{path}",
                                    timeout=10) as answer:
            return answer.read()

    def wait_ready(self, machine):
        wait_for(f"machine {machine.id} to be ready", lambda: self.ask(machine, "/readyz"), 60)

    def daemon(self, machine):
        return machine.run("systemctl", "show", "--value", "-p", "MainPID", "flotillad").strip()

    def rows(self, machine):
        return machine.run("sqlite3", "-readonly", DATABASE,
                           "SELECT name, count(*), count(DISTINCT n) FROM t GROUP BY name")

    # -- the steps

    def extension_needs_no_daemon(self, machine):
        self.install(machine, "libsqlite3-mod-flotilla")
        self.assertNotIn("libmicrohttpd", machine.run("dpkg-query", "-W"))
        self.assertIn("0.", machine.run("sqlite3", ":memory:", ".load flotilla",
                                        "SELECT flotilla_version()"))

    def installing_starts_nothing(self, machine):
        self.install(machine, "flotilla", "libsqlite3-mod-flotilla")
        machine.run("systemctl", "start", "flotillad")  # nor does this, without settings
        self.assertEqual(self.daemon(machine), "0")
        self.assertEqual(machine.run("systemctl", "is-system-running").strip(), "running")
        self.assertEqual(machine.run("journalctl", "-q", "_SYSTEMD_UNIT=flotillad.service"), "")
        self.assertIn("disabled", machine.run("systemctl", "is-enabled", "flotillad", check=False))
        self.assertEqual(machine.run("stat", "-c", "%a %U %G", DATA), "2750 flotilla flotilla\n")
        machine.run("ls", "/usr/share/man/man1/flotilla.1.gz", "/usr/share/man/man8/flotillad.8.gz",
                    "/usr/share/bash-completion/completions/flotilla", "/usr/share/doc/flotilla/CHANGELOG.md",
                    "/usr/share/doc/flotilla/reference/operations.md", "/usr/share/doc/flotilla/libraft/copyright",
                    "/usr/share/doc/libsqlite3-mod-flotilla/libsodium/copyright")
        version, sources = machine.run("dpkg-query", "-W", "-f", "${Version} ${Built-Using}",
                                       "flotilla").split(" ", 1)
        self.assertIn("raft (= ", sources)
        self.assertRegex(machine.run("flotillad", "--version"), rf"^flotillad {version}\+[0-9a-f]+$")

    def wrong_settings_are_not_tried_again(self, machine):
        machine.run("tee", "/etc/flotilla/flotillad.conf", given="id = 1;\n")
        self.assertFalse(machine.says("systemctl", "start", "flotillad"))
        self.assertEqual(machine.run("systemctl", "is-active", "flotillad", check=False), "failed\n")
        self.assertIn("members", machine.run("journalctl", "-q", "-u", "flotillad"))

    def start_outlasts_a_port_that_is_taken(self, machine):
        """For more than the five starts that systemd allows by default."""
        with socket.create_server(("127.0.0.1", self.ports[machine])):
            machine.run("sh", "-c", printed("systemctl enable"), check=False)
            wait_for("many starts", lambda: int(machine.run(
                "systemctl", "show", "--value", "-p", "NRestarts", "flotillad")) > 7, 90)

    def roots_database_is_the_nodes(self, machine):
        machine.run("sqlite3", f"{DATA}/roots.db", ".load flotilla", "CREATE TABLE t(x)")
        self.assertEqual(machine.run("find", DATA, "!", "-user", "flotilla"), "")

    def pages_have_their_links(self, machine):
        folder = machine.path("/usr/share/doc/flotilla")
        links = {(page.parent / link).resolve() for page in folder.glob("**/*.md")
                 for link in re.findall(r"\]\(([^)#:]+)[)#]", page.read_text())}
        self.assertIn("glossary.md", {link.name for link in links})
        self.assertEqual([link for link in links if not link.exists()], [])

    def start_cluster(self):
        for machine in self.machines:
            self.configure(machine)
        self.start_outlasts_a_port_that_is_taken(self.machines[0])
        for machine in self.machines[1:]:
            machine.run("sh", "-c", printed("systemctl enable"))
        for machine in self.machines:
            wait_for("a good status", lambda m=machine: m.says("sh", "-c", printed("flotilla status")), 60)
            machine.run("useradd", "app")
            machine.run("sh", "-c", printed("usermod"))
        follower = self.leader_last()[0]
        for command in (printed("flotilla create"), printed("CREATE TABLE"),
                        printed("CREATE TABLE").replace("note(author, text)", "t(name, n)")):
            follower.run("runuser", "-u", "app", "--", "sh", "-c", command)
        for machine in self.machines:
            wait_for("the table", lambda m=machine: m.says(
                "sqlite3", "-readonly", DATABASE, "SELECT * FROM t"))

    @contextlib.contextmanager
    def applications_write(self):
        """On each machine, all the time; every transaction is committed, once."""
        running = []
        for machine in self.machines:
            process = subprocess.Popen(
                machine.command("runuser", "-u", "app", "--", "python3", "-", f"app{machine.id}"),
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            process.stdin.write(APPLICATION)
            process.stdin.close()
            process.stdin = None
            running.append(process)
        try:
            yield
        finally:
            told = self.stop_applications(running)
        self.assertEqual([t["failed"] for t in told], [[], [], []])
        expected = "".join(f"app{i}|{t['written']}|{t['written']}\n" for i, t in enumerate(told, 1))
        for machine in self.machines:
            wait_for(f"all rows on machine {machine.id}",
                     lambda m=machine: self.rows(m) == expected, 30)
        print("figure: written during the upgrade:", expected.replace("\n", " "), flush=True)

    def stop_applications(self, running):
        for machine in self.machines:
            machine.run("touch", "/run/stop")
        return [json.loads(process.communicate(timeout=60)[0]) for process in running]

    def upgrade(self, machine):
        old = self.daemon(machine)
        self.install(machine, "flotilla", "libsqlite3-mod-flotilla", upgrade=True)
        self.assertNotIn(self.daemon(machine), ("0", old))
        self.wait_ready(machine)

    def example_unit_runs_a_program(self):
        unit = self.machines[0].run("cat", "/usr/share/doc/flotilla/flotilla-run.service")
        for machine in self.machines:
            machine.run("install", "/dev/stdin", "/usr/local/bin/server", given=SERVER)
            machine.run("tee", "/etc/systemd/system/server.service",
                        given=unit.replace("flotilla run --", "flotilla run --how=seccomp --"))
            machine.run("systemctl", "start", "server")
        leader = self.leader_last()[-1]
        wait_for("its row", lambda: leader.says("sqlite3", "-readonly", f"{DATA}/server.db",
                                                "SELECT * FROM started"), 60)
        wait_for("one machine to say that it runs the program", lambda: 1 == sum(
            "by seccomp" in machine.run("journalctl", "-q", "-u", "server") for machine in self.machines))
        for machine in self.machines:
            machine.run("systemctl", "stop", "server")
            self.assertEqual(machine.run("systemctl", "is-active", "server", check=False),
                             "inactive\n")

    def leader_last(self):
        leader = json.loads(self.machines[0].run("flotilla", "sync-status", "-o", "json", check=False))["leader"]["id"]
        return sorted(self.machines, key=lambda m: m.id == leader)

    def removing_keeps_the_data(self, machine):
        rows, daemon = self.rows(machine), self.daemon(machine)
        machine.run("apt-get", "purge", "-q", "-y", "flotilla", "libsqlite3-mod-flotilla")
        self.assertFalse(machine.says("test", "-e", f"/proc/{daemon}"))
        self.assertEqual(self.rows(machine), rows)
        self.install(machine, "flotilla", "libsqlite3-mod-flotilla", upgrade=True)
        self.assertEqual(self.daemon(machine), "0")
        machine.run("systemctl", "enable", "--now", "flotillad")
        self.wait_ready(machine)

    def requests_to_s3_are_signed(self, machine):
        with bucket.serve() as (endpoint, verdicts):
            said = machine.run("env", f"AWS_ACCESS_KEY_ID={bucket.KEY}",
                               f"AWS_SECRET_ACCESS_KEY={bucket.SECRET}", "AWS_SESSION_TOKEN=a+/=",
                               "flotilla", "history", "--from",
                               f"s3://backups/a b+ü=/c?endpoint={endpoint}", check=False)
        self.assertEqual(set(verdicts), {True}, said)

    def test_install_write_upgrade_remove(self):
        self.extension_needs_no_daemon(self.machines[0])
        for machine in self.machines:
            self.installing_starts_nothing(machine)
        self.wrong_settings_are_not_tried_again(self.machines[0])
        self.pages_have_their_links(self.machines[0])
        self.start_cluster()
        self.roots_database_is_the_nodes(self.machines[0])
        with self.applications_write():
            for machine in self.leader_last():
                self.upgrade(machine)
        self.example_unit_runs_a_program()
        self.removing_keeps_the_data(self.machines[1])
        self.requests_to_s3_are_signed(self.machines[0])

    def new_machine(self, number, archive=None):
        machine = self.enterContext(contextlib.closing(Machine(self.root, self.packages, number)))
        machine.wait_booted()
        if archive:
            shutil.copy(archive, machine.path("/root"))
            for words in "install -d /opt", "tar -x", "ln -s":
                machine.run("sh", "-c", "cd /root && " + printed(words))
        else:
            self.install(machine, "flotilla", "libsqlite3-mod-flotilla")
        machine.run("useradd", "app")
        return machine

    def test_init_and_join(self):
        """The first machine has the packages. The others have the tarball, and so no user and no unit."""
        archive = BUILD / f"flotilla-{VERSION}-linux-{os.uname().machine}.tar.gz"
        if not archive.exists():
            self.skipTest("needs make tarball")
        first, second, third = machines = [self.new_machine(11 + i, archive if i else None) for i in range(3)]
        base = free_base_port(4)
        addresses = [f"127.0.0.1:{base + 10 * i}" for i in range(4)]
        self.assertIn("sudo", first.run("runuser", "-u", "app", "--", "flotilla", "init", check=False))
        said = first.run("sh", "-c", printed("flotilla init").replace("10.0.0.1", addresses[0]))
        command = re.search(r"flotilla join flo1_\S+", said)[0]
        for machine, address in zip(machines[1:] * 2, addresses[1:3] * 2):
            said = machine.run("sh", "-c", f"umask 077; {command} --address {address}")
        self.assertIn("3 voting nodes: 1 may fail", said)
        for machine in machines:
            self.assertEqual(machine.run("systemctl", "is-enabled", "flotillad"), "enabled\n")
            self.assertEqual(machine.run("stat", "-c", "%a %U %G", DATA), "2750 flotilla flotilla\n")
            machine.run("sh", "-c", printed("usermod"))
        for machine in machines:  # they share a network, so each node takes the user for one of its own
            wait_for("a good status", lambda m=machine: m.says("flotilla", "status"), 60)
            machine.run("runuser", "-u", "app", "--", "flotilla", "status")
        for words in "flotilla create", "CREATE TABLE":
            first.run("runuser", "-u", "app", "--", "sh", "-c", printed(words))

        first.run("sh", "-c", f"systemctl stop flotillad && mv {DATA} {DATA}.lost")
        self.assertIn("--replace 1", first.run("flotilla", "init", check=False))
        self.assertIn("1 may fail", first.run("flotilla", "join", "-", "--replace", "1", "--address", addresses[3],
                                              given=third.run("flotilla", "invite")))
        self.assertIn("note", first.run("sqlite3", "-readonly", DATABASE, ".tables"))
        second.run("flotilla", "token", "read", "alice")

        third.run("systemctl", "stop", "flotillad")  # it stands in for its clone
        self.assertIn("Node 1 is ready", third.run("flotilla", "fork", "--force", "--address", addresses[0]))
        third.run("runuser", "-u", "app", "--", "flotilla", "sql", "app", "DROP TABLE note")
        self.assertIn("note", first.run("sqlite3", "-readonly", DATABASE, ".tables"))

        self.assertEqual(first.run("systemctl", "show", "-P", "OOMPolicy", "flotillad"), "continue\n")
        first.run("sh", "-c", f"chown root {DATA}/raft/metadata1; ! systemctl restart flotillad && journalctl --sync")
        self.assertIn(f"chown -R {first.run('id', '-u', 'flotilla').strip()} ", first.run("journalctl", "-u", "flotillad"))
        first.run("sh", "-c", f"chown -R flotilla {DATA} && systemctl restart flotillad")
        first.run("flotilla", "member", "remove", "3")
        first.run("flotilla", "config", "set", "history", "2d")
        self.assertIn("step 3 of 3", second.run("flotilla", "cert", "rotate"))
        for machine in second, first:
            machine.run("flotilla", "leave", "--yes")
            self.assertEqual(machine.run("systemctl", "is-enabled", "flotillad", check=False), "disabled\n")
            machine.run("systemd-tmpfiles", "--create", "--prefix", DATA)
            machine.run("runuser", "-u", "app", "--", "sqlite3", DATABASE, "DROP TABLE note")

    def test_lintian_finds_no_errors(self):
        changes, = self.packages.glob("*.changes")
        done = subprocess.run(["lintian", "--allow-root", "--fail-on", "error", changes],
                              capture_output=True, text=True)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)


class TestPackagesOnTrixie(TestPackages):
    suite = "trixie"


if __name__ == "__main__":
    main()
