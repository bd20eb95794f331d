"""Debian's Chromium without a window, for tests of the page at "/".

    b = browser.Browser()
    b.new_tab()
    b.open("http://127.0.0.1:7401/", width=360)
    b.text("h1")

It is driven through a pipe: JSON, each message ended by a zero byte (the DevTools
protocol, https://chromedevtools.github.io/devtools-protocol/). It can reach nothing but
the given host, and b.requests has what its page asked for.
"""
import base64
import contextlib
import fcntl
import json
import os
import pathlib
import select
import shutil
import subprocess
import sys
import time

import harness

PROGRAM = shutil.which("chromium")
FLAGS = ["--headless", "--disable-gpu", "--disable-quic", "--no-first-run",
         "--disable-background-networking", "--disable-component-update", "--disable-sync",
         "--disable-dev-shm-usage", "--remote-debugging-pipe"]
# It wants its two ends of the pipes as 3 and 4.
LAUNCH = """import os, sys
os.dup2(int(sys.argv[1]), 3)
os.dup2(int(sys.argv[2]), 4)
os.execv(sys.argv[3], sys.argv[3:])"""
KEYS = {"Tab": 9, "Enter": 13}


def away_from_low_numbers(fd):
    high = fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, 10)
    os.close(fd)
    return high


class Browser:
    def __init__(self, host="127.0.0.1"):
        self.profile = harness.make_directory()
        ours_in, theirs_out = map(away_from_low_numbers, os.pipe())
        theirs_in, ours_out = map(away_from_low_numbers, os.pipe())
        root = ["--no-sandbox"] if os.geteuid() == 0 else []
        with open(f"{self.profile}/stderr", "wb") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-c", LAUNCH, str(theirs_in), str(theirs_out), PROGRAM, *FLAGS, *root,
                 f"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE {host}",
                 f"--user-data-dir={self.profile}/data", "about:blank"],
                pass_fds=(theirs_in, theirs_out), stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                env={**os.environ, "HOME": self.profile}, start_new_session=True)
        harness.started_processes.append(self.process)
        os.close(theirs_in)
        os.close(theirs_out)
        self.input, self.output = ours_in, ours_out
        self.received = b""
        self.number = 0
        self.tab = self.session = None

    def new_tab(self):
        """One that knows nothing of those before it, which is closed."""
        before, self.session = self.tab, None
        self.requests = []  # URLs
        self.errors = []  # exceptions in the page
        self.pages = 0  # that the tab has gone to
        self.tab = self.call("Target.createTarget", url="about:blank")["targetId"]
        if before:
            self.call("Target.closeTarget", targetId=before)
        self.session = self.call("Target.attachToTarget", targetId=self.tab, flatten=True)["sessionId"]
        for domain in ("Page", "Network", "Runtime"):
            self.call(f"{domain}.enable")

    def close(self):
        """It ends its own children, which would still write to the directory."""
        self.session = None
        self.call("Browser.close")
        self.process.wait(60 * harness.SLOWNESS)
        os.close(self.input)
        os.close(self.output)

    # ---- The protocol -----------------------------------------------------------

    def call(self, method, **parameters):
        self.number += 1
        message = {"id": self.number, "method": method, "params": parameters}
        if self.session:
            message["sessionId"] = self.session
        os.write(self.output, json.dumps(message).encode() + b"\0")
        deadline = time.monotonic() + 60 * harness.SLOWNESS
        while True:
            answer = self.receive(deadline, method)
            if answer.get("id") == self.number:
                if "error" in answer:
                    raise AssertionError(f"{method}: {answer['error']}")
                return answer["result"]

    def receive(self, deadline, what):
        while b"\0" not in self.received:
            left = max(0, deadline - time.monotonic())
            ready = select.select([self.input], [], [], left)[0]
            data = os.read(self.input, 1 << 20) if ready else b""
            if not data:
                log = pathlib.Path(self.profile, "stderr").read_text(errors="replace")[-2000:]
                raise AssertionError(f"chromium gave no answer to {what}; it said:\n{log}")
            self.received += data
        text, self.received = self.received.split(b"\0", 1)
        message = json.loads(text)
        if message.get("sessionId") == self.session:
            self.note(message.get("method"), message.get("params"))
        return message

    def note(self, event, about):
        if event == "Network.requestWillBeSent":
            self.requests.append(about["request"]["url"])
        elif event == "Runtime.exceptionThrown":
            self.errors.append(about["exceptionDetails"])
        elif event == "Page.frameNavigated" and about["frame"]["url"] != "about:blank":
            self.pages += 1

    # ---- The page ---------------------------------------------------------------

    def open(self, url, width=1100, height=900, dark=False):
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height,
                  deviceScaleFactor=1, mobile=width < 600)
        self.call("Emulation.setEmulatedMedia", features=[
            {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}])
        with self.next_page():
            self.call("Page.navigate", url=url)

    @contextlib.contextmanager
    def next_page(self):
        """Around whatever leaves the page: waits until the next one has replaced it. Before that,
        the old page may answer a script, or the script is lost with it."""
        before = self.pages
        yield
        deadline = time.monotonic() + 60 * harness.SLOWNESS
        while self.pages == before:
            self.receive(deadline, "the wait for the next page")

    def run(self, script):
        """The value of a JavaScript expression."""
        done = self.call("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True)
        if "exceptionDetails" in done:
            raise ValueError(done["exceptionDetails"]["exception"].get("description"))
        return done["result"].get("value")

    def text(self, selector):
        """What somebody sees there; "" if it is hidden or not there."""
        return self.run("(e => e?.checkVisibility() ? e.innerText : '')"
                        f"(document.querySelector({json.dumps(selector)}))")

    def press(self, key):
        for kind in ("keyDown", "keyUp"):
            self.call("Input.dispatchKeyEvent", type=kind, key=key, code=key,
                      windowsVirtualKeyCode=KEYS[key], text="\r" if key == "Enter" else "")

    def type(self, text):
        self.call("Input.insertText", text=text)

    def screenshot(self, path, whole=True):
        picture = self.call("Page.captureScreenshot", captureBeyondViewport=whole)["data"]
        pathlib.Path(path).write_bytes(base64.b64decode(picture))
