#!/usr/bin/python3
"""flotilla watch in a terminal and in a pipe: what it shows comes in time also if
nodes do not answer, and the terminal is left as it was found, however it ends.
What is shown, and which events are noticed, is tests/unit/test_watch.c's."""
import json
import os
import pty
import re
import select
import signal
import subprocess
import termios
import time

from fixture import CLI, OK, REFUSED, UNREACHABLE, CliTest, wait_until
import suite  # fixture.py has put its folder on the path

ENTER, LEAVE = b"\033[?1049h\033[?25l", b"\033[?25h\033[?1049l"


class Terminal:
    """flotilla watch with a terminal of its own."""

    def __init__(self, test, *arguments, columns=100, rows=30, **extra):
        self.main, self.other = pty.openpty()
        termios.tcsetwinsize(self.main, (rows, columns))
        self.before = termios.tcgetattr(self.main)
        self.process = subprocess.Popen(
            [str(CLI), "watch", *arguments], cwd=test.base, stdin=self.other, stdout=self.other,
            stderr=self.other, start_new_session=True,
            env=test.environment({"TERM": "xterm", **extra}))
        self.text = b""
        test.addCleanup(self.close)

    def read(self, seconds):
        if select.select([self.main], [], [], seconds)[0]:
            self.text += os.read(self.main, 65536)

    def wait_for(self, what, condition, seconds=20):
        deadline = time.monotonic() + seconds
        while not condition():
            if time.monotonic() > deadline:
                raise AssertionError(f"waited {seconds} s for {what}: {self.text[-2000:]!r}")
            self.read(0.05)

    def frames(self):
        """What each frame shows, without the codes."""
        whole = [f for f in self.text.split(b"\033[H")[1:] if f.endswith(b"\033[J")]
        return [re.sub(rb"\033\[[0-9;?]*[A-Za-z]|\r", b"", f).decode() for f in whole]

    def wait_frame(self, text, seconds=20):
        self.wait_for(f"a frame with {text}",
                      lambda: self.frames() and text in self.frames()[-1], seconds)
        return self.frames()[-1]

    def end(self):
        """The exit code; everything that was written is in text."""
        self.wait_for("its end", lambda: self.process.poll() is not None)
        while select.select([self.main], [], [], 0)[0]:
            self.text += os.read(self.main, 65536)
        return self.process.returncode

    def close(self):
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait(20)
        os.close(self.main)
        os.close(self.other)


class TestScreen(CliTest):

    def test_it_shows_events_as_they_happen_and_q_gives_the_terminal_back(self):
        self.start()
        t = Terminal(self, "--interval", "0.2")
        frame = t.wait_frame("reached: 3 of 3")
        self.assertIn("leader: node 1, term 7", frame)
        self.assertTrue(t.text.startswith(ENTER))
        os.kill(self.pids()[2], signal.SIGKILL)
        t.wait_for("node 2 alone to be lost", lambda: t.frames() and all(
            text in t.frames()[-1] for text in ("node 2 lost: ", "reached: 2 of 3")))
        self.cli("cluster", "start")
        t.wait_frame("node 2 is back")
        self.assertEqual(t.text.count(b"\033[2J"), 1)  # a frame clears nothing: no flicker
        self.assertNotEqual(termios.tcgetattr(t.main), t.before)
        os.write(t.main, b"q")
        self.assertEqual(t.end(), OK)
        self.assertTrue(t.text.endswith(LEAVE), t.text[-100:])
        self.assertEqual(termios.tcgetattr(t.main), t.before)

    def test_signals_give_the_terminal_back(self):
        self.start("--nodes", "1")
        for sig in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            t = Terminal(self, "--interval", "5")
            t.wait_frame("reached: 1 of 1")
            t.process.send_signal(sig)
            self.assertEqual(t.end(), OK)
            self.assertTrue(t.text.endswith(LEAVE), t.text[-100:])
            self.assertEqual(termios.tcgetattr(t.main), t.before)

    def test_it_keeps_to_the_size_of_the_terminal_and_follows_it(self):
        self.start()
        t = Terminal(self, "--interval", "5", columns=60, rows=8)
        lines = t.wait_frame("reached:").rstrip("\n").split("\n")
        self.assertLess(len(lines), 8)
        self.assertEqual(max(map(len, lines)), 60)
        n = len(t.frames())
        termios.tcsetwinsize(t.main, (40, 150))
        t.process.send_signal(signal.SIGWINCH)
        t.wait_for("another frame", lambda: len(t.frames()) > n, seconds=4)
        self.assertGreater(max(map(len, t.frames()[-1].split("\n"))), 100)

    def test_colours_are_optional(self):
        self.start("--nodes", "1")
        t = Terminal(self)
        t.wait_frame("reached:")
        self.assertIn(b"\033[32m", t.text)
        t = Terminal(self, NO_COLOR="1")
        t.wait_frame("reached:")
        self.assertNotIn(b"\033[32m", t.text)
        t = Terminal(self, "--count", "1", TERM="dumb")
        self.assertEqual(t.end(), OK)
        self.assertNotIn(b"\033", t.text)

    @suite.benchmark
    @suite.alone
    def test_a_node_that_hangs_does_not_stall_it_or_the_keys(self):
        self.start("--timeout", "1", code=REFUSED, FAKE_HANG="3")
        t = Terminal(self, "--interval", "0.5")
        t.wait_frame("reached: 2 of 3")
        n, begin = len(t.frames()), time.monotonic()
        t.wait_for("four more frames", lambda: len(t.frames()) >= n + 4)
        suite.speed("four frames of watch beside a node that hangs", time.monotonic() - begin, 5)
        os.write(t.main, b"q")
        begin = time.monotonic()
        t.end()
        suite.speed("watch quits beside a node that hangs", time.monotonic() - begin, 2)


class TestLines(CliTest):

    def test_one_line_and_one_document_per_interval(self):
        self.start()
        # A node has 0.8 of the interval to answer.
        out, err = self.cli("watch", "--count", "3", "--interval", "1.3")
        self.assertEqual(err, "")
        lines = out.splitlines()
        self.assertEqual(len(lines), 3)
        self.assertNotIn("commits_per_s", lines[0])
        for line in lines:
            self.assertRegex(line, r"^ts=\S+ leader=1 term=7 reached=3/3 lag=2( |$)")
        self.assertRegex(lines[2], r" commits_per_s=\d+\.\d bytes_per_s=\d+\.\d p50_ms=0\.6 p99_ms=")
        out, _ = self.cli("watch", "--count", "2", "--interval", "1.3", "-o", "json")
        documents = [json.loads(line) for line in out.splitlines()]
        self.assertEqual(len(documents), 2)
        self.assertIsNone(documents[0]["commits_per_s"])
        self.assertGreater(documents[1]["commits_per_s"], 0)
        self.assertEqual([n["id"] for n in documents[1]["nodes"]], [1, 2, 3])

    def test_it_goes_on_when_no_node_answers_and_tells_when_they_are_back(self):
        self.start("--nodes", "2")
        self.cli("cluster", "stop")
        out, _ = self.cli("watch", "--count", "2", "--interval", "0.1", code=UNREACHABLE)
        self.assertEqual(len(out.splitlines()), 2)
        self.assertIn("leader=0", out)
        with subprocess.Popen([str(CLI), "watch", "--interval", "0.2"], cwd=self.base, text=True,
                              stdout=subprocess.PIPE, env=self.environment({})) as process:
            self.assertIn("reached=0/2", process.stdout.readline())
            self.cli("cluster", "start")
            lines = []
            wait_until("both to be back", lambda: lines.append(process.stdout.readline()) or
                       "reached=2/2" in lines[-1])
            self.assertIn("node 1 leads, term 7", "".join(lines))
            self.assertIn("is back", "".join(lines))
            process.terminate()


if __name__ == "__main__":
    suite.main()
