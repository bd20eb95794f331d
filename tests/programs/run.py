#!/usr/bin/python3
"""Others' programs under `flotilla run`; see README.md.

    run.py DIR [NAME…]      DIR is what `fetch` has filled
"""
import json
import os
import pathlib
import subprocess
import sys
import unittest
import urllib.request

sys.path.insert(0, str(pathlib.Path(__file__).parents[1] / "cluster"))
import applications
import harness
import traffic
from harness import figure, wait_for
from ports import free_base_port

HERE = pathlib.Path(__file__).resolve().parent
FETCHED = pathlib.Path(sys.argv[1]).resolve()
ROLLOUTS = int(os.environ.get("FLOTILLA_ROLLOUTS", "2"))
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

    def install(self, kind):
        site = traffic.Site(self, FETCHED)
        site.start_proxy()
        app = kind(FETCHED / self.database, site)
        for node, port in site.ports.items():
            home = self.cluster.base / f"{self.database}{node.id}"
            home.mkdir()
            command, env = app.command(node.db(self.database), home, port)
            site.start_runner(node, "--how", command, cwd=home,
                              env={"PATH": os.environ["PATH"], "HOME": str(home), **env})

        def is_installed():
            self.assertLessEqual(len(site.starts()), 1, site.log())
            app.set_up()
            return True
        wait_for("it to be installed", is_installed, 300)
        self.assertRegex((FETCHED / f"{site.name}-{site.holder().id}.log").read_text(), f"by (the )?{app.method}")
        return site, app

    def keep_up(self, kind):
        """Behind HAProxy, the application does not notice a rollout. After a move, and after its machine
        has died, its user is still logged in, and all that it has acknowledged is there."""
        site, app = self.install(kind)
        visitors, stages = traffic.Visitors(site, app, pause_s=0.3), []

        def check(stage):
            visitors.assert_nothing_lost()
            app.work(stage, stages)
            stages.append(stage)
        check("installed")

        with visitors:
            for _ in range(ROLLOUTS):
                site.roll(visitors)
        figure(f"{site.name}, {ROLLOUTS} rollouts: {len(site.starts()) - 1} restarts, {visitors.figures()}")
        self.assertEqual((len(site.starts()), visitors.failures), (1, []), site.log())
        check("rolled")

        with visitors:
            site.move()
            visitors.wait_served()
        figure(f"{site.name}, a move: {visitors.figures()}")
        check("moved")

        dead = site.holder()
        self.cluster.make_lead(dead)  # the slowest case: an election comes first
        with visitors:
            started = site.kill_machine()
            visitors.wait_served()
        figure(f"{site.name}, a dead machine: starts after {started:.1f} s, {visitors.figures()}")
        check("failed-over")
        self.assertEqual(len(site.starts()), 3, site.log())
        figure(f"{site.name}: {len(visitors.stored)} stored, none lost")

        site.stop()
        dead.start()
        self.cluster.assert_same_bytes(self, self.database)

    def test_directus(self):
        self.keep_up(applications.Directus)

    def test_strapi(self):
        self.keep_up(applications.Strapi)

    def test_n8n(self):
        self.keep_up(applications.N8n)

    def test_gitea(self):
        self.keep_up(applications.Gitea)

    def test_jupyterhub(self):
        self.keep_up(applications.JupyterHub)

    def test_temporal(self):
        self.keep_up(applications.Temporal)


def leave_network():
    """Others' programs get only a loopback interface, so they can neither report home nor be reached."""
    if "TEST_IN_NAMESPACES" not in os.environ:
        unshare = ["unshare", "--net", *(["--map-root-user"] if os.geteuid() != 0 else [])]
        os.execvpe(unshare[0], [*unshare, sys.executable, "-B", *sys.argv], {**os.environ, "TEST_IN_NAMESPACES": "1"})
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


if __name__ == "__main__":
    leave_network()
    unittest.main(argv=[sys.argv[0], *(f"TestPrograms.test_{name}" for name in sys.argv[2:])],
                  verbosity=2)
