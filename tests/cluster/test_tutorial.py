#!/usr/bin/python3
"""doc/tutorial.md and the README, typed into one shell as printed, in a network namespace so that their ports are free.

Each command must print what the page shows. There "…" stands for any text or, alone, for any lines, and a
positive number in JSON for any other. ./quickstart finds the programs built already, and installs nothing."""
import os
import pathlib
import re
import shutil
import subprocess
import sys
import unittest

import harness
import suite

PAGE = (harness.SOURCE / "doc/tutorial.md").read_text()
README = (harness.SOURCE / "README.md").read_text()
# A person types slowly enough for a replica to catch up. The test repeats these commands instead.
ONLY_LOOKS = re.compile(r"look$|sqlite3 -readonly |cli/flotilla (status|history)")
EXIT_CODES = {"cli/flotilla status": 1}  # a node is missing
END = "-- exit code "


def blocks(page):
    """(language, text)"""
    return re.findall(r"^```(\w*)\n(.*?)^```", page, re.M | re.S)


def steps(text):
    """(command, its input, the lines that it prints)"""
    for step in re.split(r"^\$ ", text, flags=re.M)[1:]:
        command, rest = re.fullmatch(r"(.*\n(?: {4}.*\n)*)((?s:.*))", step).groups()
        typed = "".join(re.findall(r"^sqlite> (.*\n)", rest, re.M))
        yield command.strip(), typed, [line for line in rest.splitlines() if not line.startswith("sqlite> ")]


def pattern(line):
    if line == "…":
        return r"(?:.*\n)*"
    escaped = re.sub(r"(\\ )+", " +", re.escape(line)).replace("…", ".*")
    return re.sub(r'(?<=":)[1-9]\d*', r"[1-9]\\d*", escaped) + r"\n"


def built_clone():
    clone = pathlib.Path(harness.make_directory())
    shutil.copy2(harness.SOURCE / "quickstart", clone)
    (clone / "sql").symlink_to(harness.SOURCE / "sql")
    (clone / "build-aux").mkdir()
    for folder in "cli", "ext":
        (clone / folder).symlink_to(harness.BUILD / folder)
    for script in "configure", "build-aux/install-packages":
        (clone / script).symlink_to(shutil.which("true"))
    (clone / "Makefile").write_text("all:\n")
    return clone


@unittest.skipIf(harness.PRELOAD, "a sanitizer wants to be loaded first")
class TestTutorial(unittest.TestCase):
    def setUp(self):
        if "TEST_IN_NAMESPACES" not in os.environ:
            self.skipTest("no namespaces can be made here")
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        self.shell = self.enterContext(subprocess.Popen(
            ["bash"], cwd=built_clone(), env=harness.child_environment({"MAKEFLAGS": ""}), text=True,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT))

    def type_in(self, command, typed):
        """Returns the output and the exit code."""
        self.shell.stdin.write(f"{{ {command}\n}} <<'TYPED'\n{typed}TYPED\necho {END}$?\n")
        self.shell.stdin.flush()
        output = ""
        for line in self.shell.stdout:
            if line.startswith(END):
                return output, int(line.removeprefix(END))
            output += line
        self.fail(f"the shell has ended:\n{output}")

    def follow(self, command, typed, shown):
        def check():
            output, code = self.type_in(command, typed)
            if code != EXIT_CODES.get(command, 0) or not re.fullmatch("".join(map(pattern, shown)), output):
                raise ValueError(f"expected {shown}, but got exit code {code} and:\n{output}")
            return True

        if ONLY_LOOKS.match(command):
            harness.wait_for(command, check)
        else:
            check()

    @suite.alone
    def test_every_command_prints_what_the_page_shows(self):
        found = list(steps("".join(text for _, text in blocks(PAGE))))
        self.assertEqual(len(found), PAGE.count("\n$ "))
        for step in found:
            print("$", step[0], flush=True)
            self.follow(*step)

    def succeed(self, command, typed=""):
        output, code = self.type_in(command, typed)
        self.assertEqual(code, 0, f"{command}:\n{output}")
        return output

    def set_up_machines(self, text):
        """Without root and systemd, each machine is a directory and an address of its own."""
        invitation = ""
        for n, (machine, command) in enumerate(re.findall(r"^(\w+)# +(.*?)(?: +#.*)?$", text, re.M), 1):
            subprocess.run(["ip", "address", "add", f"10.0.0.{n}", "dev", "lo"], check=True)
            self.addCleanup(self.succeed, f"cli/flotilla cluster stop --dir {machine}")
            command = command.replace("flo1_…", invitation).replace("flotilla ", "cli/flotilla ")
            output = self.succeed(f"{command} --dir {machine}" + f" --address 10.0.0.{n}" * (n > 1))
            invitation = invitation or re.search(r"flo1_\S+", output)[0]
        self.assertIn("3 voting nodes", output)

    def test_every_command_of_the_readme_works(self):
        """test_npm.py runs the example for Node, and ./check is what runs this."""
        self.addCleanup(self.succeed, "./quickstart --stop")
        for language, text in blocks(README):
            if language == "python":
                self.succeed(harness.PYTHON, text)
            elif text.startswith("first#"):
                self.set_up_machines(text)
            elif language != "js":
                self.assertTrue(text.startswith("$ "), text)
                for command, typed, _ in steps(text):
                    if not command.startswith("./check "):
                        self.succeed(command, typed)
        self.assertEqual(self.succeed("cli/flotilla sql app -o list 'SELECT group_concat(text) FROM note'"), "unchanged\n")


def main():
    unshare = ["unshare", "--net", *(["--map-root-user"] if os.geteuid() != 0 else [])]
    if "TEST_IN_NAMESPACES" not in os.environ and subprocess.run([*unshare, "true"]).returncode == 0:
        os.execvpe(unshare[0], [*unshare, sys.executable, "-B", *sys.argv], {**os.environ, "TEST_IN_NAMESPACES": "1"})
    harness.main()


if __name__ == "__main__":
    main()
