#!/usr/bin/python3
"""The version of a build, and what ./quickstart says on systems other than Debian."""
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).parents[1] / "cluster"))
from harness import CLI, DAEMON, SOURCE, main


class TestVersion(unittest.TestCase):
    def test_both_programs_have_that_of_package_json_and_the_commit(self):
        version = json.loads((SOURCE / "package.json").read_text())["version"]
        commit = subprocess.check_output([SOURCE / "build-aux/commit"], text=True).strip()
        for program in CLI, DAEMON:
            self.assertEqual(subprocess.check_output([program, "--version"], text=True),
                             f"{program.name} {version}{commit and '+'}{commit}\n")


class TestQuickstart(unittest.TestCase):
    """On a copy of the scripts, with this machine's programs except apt's, and libraft 0.22.0 as the only library."""

    def setUp(self):
        self.top = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        for folder in "build-aux", "lib/replica", "bin":
            (self.top / folder).mkdir(parents=True)
        for file in SOURCE / "quickstart", SOURCE / "configure", SOURCE / "lib/replica/replica.h", *SOURCE.glob("build-aux/*"):
            shutil.copy2(file, self.top / file.relative_to(SOURCE))
        for name in os.listdir("/usr/bin"):
            if name not in ("apt-get", "apt-cache", "dpkg-query", "id"):
                (self.top / "bin" / name).symlink_to(shutil.which(name) if name == "gcc" else f"/usr/bin/{name}")
        (self.top / "raft.pc").write_text("Name: raft\nDescription: raft\nVersion: 0.22.0\n")

    def complaint(self):
        done = subprocess.run([self.top / "quickstart"], text=True, capture_output=True, timeout=300,
                              env={"PATH": str(self.top / "bin"), "PKG_CONFIG_LIBDIR": str(self.top)})
        self.assertNotEqual(done.returncode, 0)
        self.assertIn("doc/guides/install.md", done.stderr)
        return done.stderr

    def test_without_apt_it_names_all_missing_programs(self):
        for name in "make", "sqlite3":
            (self.top / "bin" / name).unlink()
        self.assertIn(": make sqlite3\n", self.complaint())

    def test_without_apt_it_names_a_compiler_that_is_too_old(self):
        for name in "gcc", "cc", "gcc-16", "clang-22", "clang":
            (self.top / "bin" / name).unlink(missing_ok=True)
        (self.top / "bin/gcc").write_text(f'#!/bin/sh\nexec {shutil.which("gcc")} -U__GNUC__ -D__GNUC__=15 "$@"\n')
        (self.top / "bin/gcc").chmod(0o755)
        self.assertIn(": gcc-16\n", self.complaint())

    def test_without_apt_it_names_all_libraries_that_are_missing_or_old(self):
        self.assertRegex(self.complaint(),
                         "(?s)raft 0.22.1 or later: found 0.22.0.*libuv 1.44 or later: not found.*libsodium.a")

    def test_with_an_old_libraft_in_apt_it_installs_nothing(self):
        for name, script in {"apt-get": 'echo "apt-get $*"', "apt-cache": "echo '  Candidate: 0.22.0-1'",
                             "dpkg-query": "exit 1", "id": "echo 0"}.items():
            (self.top / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
            (self.top / "bin" / name).chmod(0o755)
        (self.top / "os-release").write_text("PRETTY_NAME=Ubuntu\nVERSION_CODENAME=noble\n")
        installer = self.top / "build-aux/install-packages"
        installer.write_text(installer.read_text().replace("/etc/", f"{self.top}/"))
        said = self.complaint()
        self.assertIn("needs libraft 0.22.1 or later, and Ubuntu has 0.22.0-1", said)
        self.assertNotRegex(said, "apt-get .* install")


if __name__ == "__main__":
    main()
