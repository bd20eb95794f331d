#!/usr/bin/python3
"""Others' programs under `flotilla run`; see README.md.

    run.py DIR [NAME…]      DIR is what `fetch` has filled
"""
import json
import os
import pathlib
import subprocess
import sys
import threading
import time
import unittest
import urllib.request

sys.path.insert(0, str(pathlib.Path(__file__).parents[1] / "cluster"))
import applications
import harness
from harness import Timed, figure, wait_for
from ports import free_base_port

HERE = pathlib.Path(__file__).resolve().parent
FETCHED = pathlib.Path(sys.argv[1]).resolve()
ROWS = 400  # of each writer
# What Docker gives a container unless it is told otherwise.
CAPABILITIES = [f"CAP_{name}" for name in (
    "CHOWN DAC_OVERRIDE FSETID FOWNER MKNOD NET_RAW SETGID SETUID SETFCAP SETPCAP "
    "NET_BIND_SERVICE SYS_CHROOT KILL AUDIT_WRITE").split()]


class TestPrograms(harness.ClusterTest):
    def start(self, options, command, log, **more):
        with open(log, "wb") as output:
            process = subprocess.Popen([harness.CLI, "run", "--how", *options, "--", *command],
                                       stdin=subprocess.DEVNULL, stdout=output, stderr=output, **more)
        self.addCleanup(harness.end_process, process)
        return process

    def write_on_all_nodes(self, command):
        """They make the database, and the leader's daemon is killed under them."""
        logs = {n: FETCHED / f"{self.database}-{n.id}.log" for n in self.cluster}
        leader = self.cluster.leader()
        processes = {n: self.start([], command(n.db(self.database)), logs[n]) for n in self.cluster}
        wait_for("all to have written", lambda: all(
            int(harness.own_position(n, self.database)[0]) > 20 for n in self.cluster))
        leader.kill()
        self.assertIn(None, [p.poll() for p in processes.values()], "they were done already")
        for node, process in processes.items():
            self.assertEqual(process.wait(120), 0, logs[node].read_text())
            self.assertIn("by seccomp", logs[node].read_text())
        leader.start()
        self.wait_rows(leader, 3 * 4 * ROWS)
        self.cluster.assert_same_bytes(self, self.database)

    def test_sqlite3(self):
        self.write_on_all_nodes(lambda path: [
            FETCHED / "sqlite3/program", "-bail", path, ".timeout 30000",
            "CREATE TABLE IF NOT EXISTS t(x)", *["INSERT INTO t VALUES (1)"] * 4 * ROWS, "VACUUM"])

    def test_go(self):
        self.write_on_all_nodes(lambda path: [FETCHED / "go/program", path, str(ROWS)])

    def test_rust(self):
        self.write_on_all_nodes(lambda path: [FETCHED / "rust/program", path, str(ROWS)])

    def test_container(self):
        """As its first process, with Docker's profile and capabilities, and the daemon outside."""
        profile = json.loads((FETCHED / "container/default.json").read_text())
        rules = [{k: v for k, v in rule.items() if k in ("names", "action", "args", "errnoRet") and v}
                 for rule in profile["syscalls"]
                 if set(rule.get("includes", {}).get("caps", [])) <= set(CAPABILITIES)
                 and "amd64" in rule.get("includes", {}).get("arches", ["amd64"])
                 and "amd64" not in rule.get("excludes", {}).get("arches", [])]
        bundle, node = self.cluster.base / "bundle", self.cluster[2]
        (bundle / "root").mkdir(parents=True)
        shown = [(path, path, "ro") for path in ("/usr", "/lib", "/lib64", str(harness.BUILD))]
        (bundle / "config.json").write_text(json.dumps({
            "ociVersion": "1.0.0", "root": {"path": "root"},
            "process": {"cwd": "/", "user": {"uid": 0, "gid": 0}, "env": ["PATH=/usr/bin"],
                        "capabilities": dict.fromkeys(("bounding", "effective", "permitted"),
                                                      CAPABILITIES),
                        "args": [str(harness.CLI), "run", "--how=seccomp", "--", "sqlite3",
                                 f"/data/{self.database}.db", "CREATE TABLE t(x)",
                                 "INSERT INTO t VALUES (1)", ".exit 7"]},
            "mounts": [{"destination": "/proc", "type": "proc", "source": "proc"},
                       {"destination": "/tmp", "type": "tmpfs", "source": "tmpfs"},
                       *({"destination": to, "source": source, "options": ["rbind", mode]}
                         for source, to, mode in [*shown, (str(node.dir), "/data", "rw")])],
            "linux": {"namespaces": [{"type": t} for t in ("pid", "mount", "ipc", "uts", "network")],
                      "seccomp": {"defaultAction": profile["defaultAction"], "syscalls": rules}}}))
        done = subprocess.run(["runc", "--root", bundle / "state", "run",
                               "--bundle", bundle, "program"], stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, timeout=60)
        self.assertEqual(done.returncode, 7, done.stderr)
        self.assertIn("by seccomp", done.stderr)
        self.wait_rows(1, 1)

    def assert_sound(self):
        """Also waits until all nodes have all transactions."""
        done = self.cluster.cli("verify", "--pages", "--integrity")
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_fossil(self):
        home = self.cluster.base / "fossil"
        first, clone = "first.fossil", "clone.fossil"

        def fossil(checkout, *arguments):
            (home / checkout).mkdir(parents=True, exist_ok=True)
            done = subprocess.run([harness.CLI, "run", "--", "fossil", *arguments],
                                  env={"PATH": os.environ["PATH"], "HOME": str(home), "USER": "ann"},
                                  cwd=home / checkout, stdin=subprocess.DEVNULL, capture_output=True,
                                  text=True, timeout=120)
            self.assertEqual(done.returncode, 0, f"fossil {arguments}: {done.stdout}{done.stderr}")

        def commit(repository, name):
            fossil(name, "open", "--nosync", repository)
            (home / name / f"{name}.txt").write_text(name)
            fossil(name, "add", f"{name}.txt")
            fossil(name, "commit", "--nosync", "-m", name)
            # fossil measures and copies the bare file, which other nodes complete a second later.
            wait_for("the same file on all nodes", lambda: len(
                {(node.dir / repository.name).read_bytes() for node in self.cluster}) == 1)
            self.assert_sound()

        one, two, three = (node.dir for node in self.cluster)
        fossil(".", "init", one / first)
        commit(one / first, "a")
        fossil(".", "clone", two / first, two / clone)
        commit(two / clone, "b")
        for repository, texts in (first, ["a"]), (clone, ["a", "b"]):
            fossil(repository, "open", "--nosync", three / repository)
            fossil(repository, "test-integrity")
            self.assertEqual(sorted(f.read_text() for f in (home / repository).glob("*.txt")), texts)

    def test_workerd(self):
        address = f"127.0.0.1:{free_base_port(1)}"

        def ask(method, note=None):
            request = urllib.request.Request(f"http://{address}/", note, method=method)
            with urllib.request.urlopen(request, timeout=30) as answer:
                return json.load(answer)

        expected = []
        for node in self.cluster:
            log = FETCHED / f"workerd-{node.id}.log"
            run = self.start([], [FETCHED / "workerd/program", "serve", HERE / "notes.capnp",
                                  f"--socket-addr=http={address}",
                                  f"--directory-path=disk={node.dir}"], log)
            self.assertEqual(wait_for(f"an answer; see {log}", lambda: [ask("GET")], 30), [expected])
            self.assertEqual(ask("POST", b"forget"), [*expected, "forget"])
            self.assertEqual(ask("DELETE"), [])
            expected = [f"from node {node.id}"]
            self.assertEqual(ask("POST", expected[0].encode()), expected)
            run.terminate()
            run.wait(60)
            self.assert_sound()

    def move(self, kind):
        """It installs itself on the leader. That machine dies while it stores; the session of
        its user, and all that it has acknowledged, are there on another."""
        app, runs = kind(FETCHED / self.database, free_base_port(1)), {}
        for node in self.cluster:
            home = self.cluster.base / f"{self.database}{node.id}"
            home.mkdir()
            command, env = app.command(node.db(self.database), home)
            runs[node] = self.start(["--where-leads", "--dir", node.dir], command,
                                    FETCHED / f"{self.database}-{node.id}.log", cwd=home,
                                    env={"PATH": os.environ["PATH"], "HOME": str(home), **env})

        def is_installed():
            self.assertEqual([run.poll() for run in runs.values()], [None] * 3, "see its logs")
            app.set_up()
            return True
        wait_for("it to be installed", is_installed, 120)
        stored, leader = [], self.cluster.leader()

        def die():
            time.sleep(3)
            runs[leader].kill()
            leader.kill()
        machine = threading.Thread(target=die)
        machine.start()
        with self.assertRaises(OSError):
            while True:
                app.store(f"note {len(stored)}")
                stored.append(f"note {len(stored)}")
        self.assertGreater(len(stored), 3)
        with Timed() as away:
            machine.join()
            self.assertEqual(runs[leader].returncode or runs[leader].wait(10), -9)
            found = wait_for("it to run elsewhere", app.names, 90)
        self.assertIn(sorted(found), (sorted(stored), sorted([*stored, f"note {len(stored)}"])))
        app.store("elsewhere")
        self.assertIn("elsewhere", app.names())
        self.assertIn("by seccomp", (FETCHED / f"{self.database}-{leader.id}.log").read_text())
        figure(f"{self.database}: {len(stored)} stored, none lost; it answered again after "
               f"{away.seconds:.1f} s")
        for run in runs.values():
            run.terminate()
            run.wait(60)
        leader.start()
        self.cluster.assert_same_bytes(self, self.database)

    def test_directus(self):
        self.move(applications.Directus)

    def test_strapi(self):
        self.move(applications.Strapi)

    def test_n8n(self):
        self.move(applications.N8n)


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], *(f"TestPrograms.test_{name}" for name in sys.argv[2:])],
                  verbosity=2)
