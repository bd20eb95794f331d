#!/usr/bin/python3
"""The Dockerfile, doc/kubernetes.yaml and the commands of doc/guides/containers.md, without Docker or
Kubernetes. image.py, pods.py and pod_network.py say what stands in for them.

The images are of this machine's Debian release, or of the one in TEST_DEBIAN.
"""
import atexit
import contextlib
import http.client
import json
import os
import pathlib
import re
import shlex
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).parents[1] / "cluster"))
from container import Container, child_of
from harness import BUILD, PRELOAD, SOURCE, figure, main, wait_for
from image import Build, Unknown
from machine import NoMachine, codename, look_for_what_it_takes
from pod_network import DOMAIN, Network, address_of

ROOTS = BUILD / "container-roots"
PAGE = (SOURCE / "doc/guides/containers.md").read_text()
DATA = "/var/lib/flotilla"
OPERATOR = 1234  # who makes the certificates
PATIENCE = 120


# ---- Fixture

def build_images():
    """By the tags that the page gives them. Without optimizing, which only takes time."""
    shutil.rmtree(ROOTS, ignore_errors=True)
    ROOTS.mkdir()
    if not os.environ.get("TEST_KEEP"):
        atexit.register(shutil.rmtree, ROOTS, ignore_errors=True)
    stages = Build(SOURCE, ROOTS, DEBIAN=os.environ.get("TEST_DEBIAN") or codename(),
                   DEB_BUILD_OPTIONS="noopt noautodbgsym").carry_out((SOURCE / "Dockerfile").read_text())
    return {tag: stages[target or list(stages)[-1]]
            for tag, target in re.findall(r"\$ docker build -t (\S+)(?: --target (\S+))? \.", PAGE)}


def documented(words):
    """The one command of the page that has these words."""
    command, = (line for line in re.findall(r"^ *\$ (.*)", PAGE, re.M) if words in line)
    return command


class Writer(threading.Thread):
    """An application in a pod: one connection that inserts rows, and a new one in each new pod.
    A row that was under way when its container ended is neither written nor failed."""

    def __init__(self, cluster, ordinal, table):
        super().__init__(daemon=True)
        self.cluster, self.ordinal, self.table = cluster, ordinal, table
        self.tried, self.written, self.failed = 0, [], []
        self.done = threading.Event()
        self.start()

    def insert(self, shell):
        self.tried += 1
        row = f"{self.ordinal}-{self.tried}"
        shell.stdin.write(f"INSERT INTO {self.table} VALUES ('{row}');\n.print next\n".encode())
        errors = []
        while (line := shell.stdout.readline()) != b"next\n":
            if not line:
                raise BrokenPipeError
            errors.append(line.decode())
        if errors:
            self.failed.append((row, errors))
        else:
            self.written.append(row)

    def run(self):
        while not self.done.wait(0.1):
            with contextlib.suppress(KeyError, OSError):  # no such container at the moment
                command = self.cluster.pods[self.ordinal].container("app").command("sqlite3")
                with subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE,
                                      stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as shell:
                    shell.stdin.write(f".load flotilla\n.open {DATA}/app.db\n.timeout 60000\n".encode())
                    while not self.done.wait(0.05):  # others use this machine
                        self.insert(shell)


class TestBuilder(unittest.TestCase):
    def test_what_it_does_not_know_is_an_error(self):
        for text in "HEALTHCHECK NONE", "FROM alpine AS a", "RUN --network=none true", "USER flotilla":
            with self.subTest(text), self.assertRaises(Unknown):
                Build(SOURCE, ROOTS).carry_out(text)


class TestContainers(unittest.TestCase):
    """All on one cluster, which each test leaves ready."""

    broken = False

    @classmethod
    def setUpClass(cls):
        if PRELOAD:
            raise unittest.SkipTest("images are made without sanitizers")
        try:
            look_for_what_it_takes()
            if subprocess.run(["unshare", "--mount", "--net", "true"]).returncode != 0:
                raise NoMachine("root may make no namespaces here")
            from pods import StatefulSet  # which needs python3-yaml
            cls.images = build_images()
        except NoMachine as e:
            raise unittest.SkipTest(str(e)) from e
        except ModuleNotFoundError as e:
            raise unittest.SkipTest(f"{e}: run build-aux/install-packages --all-tests") from e
        cls.network = Network()
        cls.work = pathlib.Path(tempfile.mkdtemp(dir=ROOTS))
        os.chown(cls.work, OPERATOR, OPERATOR)
        cls.cluster = StatefulSet((SOURCE / "doc/kubernetes.yaml").read_text(), cls.images,
                                  cls.network, cls.work.with_suffix(".pods"))
        cls.addClassCleanup(cls.cluster.close)
        cls.pods = cls.cluster.pods
        cls.make_secret()
        cls.cluster.create(*cls.cluster.ordinals)
        cls.wait_ready()
        cls.kubectl_exec("CREATE TABLE note")

    def setUp(self):
        # If every test waited in vain, the time would be up before any failure is printed.
        self.assertFalse(self.broken, "an earlier test has left the pods unready")
        type(self).broken = True
        self.wait_ready()
        type(self).broken = False

    # ---- Helpers

    @classmethod
    def operate(cls, script):
        """On the operator's machine, with the command from the image."""
        image, log = cls.images["flotilla"], cls.work.with_suffix(".log")
        log.write_text("")
        Container(image, [*image.entrypoint, "sh", "-ec", script], log, user=f"{OPERATOR}:0",
                  mounts=[(cls.work, "/work", "rw")], workdir="/work").finish(PATIENCE)
        return log.read_text()

    @classmethod
    def make_secret(cls):
        cls.operate(documented("flotilla cert node"))
        name, *files = documented("create secret").split()[4:]
        files = [file.removeprefix("--from-file=") for file in files]
        cls.cluster.secrets[name] = {file: (cls.work / file).read_text() for file in files}

    @classmethod
    def kubectl_exec(cls, words):
        pod, container, command = re.fullmatch(r"kubectl exec flotilla-(\d) -c (\S+) -- (.*)",
                                               documented(words)).groups()
        return cls.pods[int(pod)].container(container).run(*shlex.split(command))

    @classmethod
    def wait_for(cls, what, condition):
        try:
            return wait_for(what, condition, PATIENCE)
        except AssertionError as e:
            raise AssertionError(f"{e}\n{cls.cluster.logs()}") from e

    @classmethod
    def wait_ready(cls):
        """The names, too: that is what minReadySeconds waits for."""
        cls.wait_for("all pods to be ready",
                     lambda: all([pod.ready() and pod.has_its_name() for pod in cls.pods.values()]))

    def sql(self, ordinal, statement):
        return self.pods[ordinal].container("app").run(
            "sqlite3", "-bail", ":memory:", ".load flotilla", f".open {DATA}/app.db", ".timeout 60000",
            statement)

    def connect(self, pod):
        """As a client of the Service does, whose proxy has chosen this pod."""
        authority = re.search(r"-+BEGIN CERTIFICATE.*?END CERTIFICATE-+",
                              (self.work / "authority.pem").read_text(), re.S)[0]
        (service,), daemon = self.cluster.services["flotilla"]["ports"], pod.kept["flotillad"].spec
        port, = (p["containerPort"] for p in daemon["ports"] if p["name"] == service["targetPort"])
        link = http.client.HTTPConnection("flotilla", service["port"])
        link.sock = ssl.create_default_context(cadata=authority).wrap_socket(
            socket.create_connection((pod.sandbox.address, port), PATIENCE), server_hostname="flotilla")
        return contextlib.closing(link)

    def ask(self, pod, path, token=None, body=None):
        with self.connect(pod) as link:
            link.request("POST" if body else "GET", path, body and json.dumps(body),
                         {"Authorization": f"Bearer {token}"} if token else {})
            answer = link.getresponse()
            return answer.status, answer.read().decode()

    def certificates(self):
        shown = set()
        for pod in self.pods.values():
            with self.connect(pod) as link:
                shown.add(link.sock.getpeercert()["serialNumber"])
        return shown

    def leader(self):
        token = self.operate("flotilla token monitor test").strip()
        return self.wait_for("a leader", lambda: (json.loads(
            self.ask(self.pods[1], "/status", token)[1])["leader"] or {})["id"])

    def wait_writing(self, writers):
        before = [len(writer.written) for writer in writers]
        try:
            self.wait_for("applications to write", lambda: all(
                len(writer.written) >= n + 5 for writer, n in zip(writers, before)))
        except AssertionError as e:
            raise AssertionError([writer.failed[-1:] for writer in writers]) from e

    @contextlib.contextmanager
    def writing(self):
        """An application writes in each pod. Afterwards every replica has each row that was
        acknowledged, and none twice."""
        table = self.id().split(".")[-1]
        self.sql(1, f"CREATE TABLE {table}(row)")
        for ordinal in self.pods:
            self.wait_for("the table", lambda: self.sql(ordinal, f"SELECT count(*) FROM {table}"))
        writers = {ordinal: Writer(self.cluster, ordinal, table) for ordinal in self.pods}
        try:
            self.wait_writing(writers.values())
            yield writers
            self.wait_ready()
            self.wait_writing(writers.values())
        finally:
            for writer in writers.values():
                writer.done.set()
            for writer in writers.values():
                writer.join(PATIENCE)
        written = {row for writer in writers.values() for row in writer.written}
        for ordinal in self.pods:
            def rows():
                return self.sql(ordinal, f"SELECT row FROM {table}").split()
            self.wait_for(f"all rows in pod {ordinal}", lambda: written <= set(rows()))
            self.assertEqual(sorted(rows()), sorted(set(rows())))
        self.wait_for("equal replicas", lambda: self.pods[1].container("flotillad").run(
            "flotilla", "verify", "--pages"))
        figure(f"{table}: {len(written)} rows, {sum(len(w.failed) for w in writers.values())} failed")

    def assert_none_failed(self, writers):
        failed = [failure for writer in writers.values() for failure in writer.failed]
        if failed:
            self.fail(f"{failed[:5]}\n{self.cluster.logs()}")

    # ---- Tests

    def test_the_extension_comes_without_daemon_and_the_daemon_without_compiler(self):
        self.assertFalse(self.images["flotilla-extension"].path("/usr/bin/flotillad").exists())
        for unwanted in "/usr/bin/gcc", "/usr/bin/systemctl":
            self.assertFalse(self.images["flotilla"].path(unwanted).exists(), unwanted)

    def test_the_image_has_the_notices_of_what_is_compiled_in(self):
        documents = self.images["flotilla"].path("/usr/share/doc")
        self.assertIn("LGPL", (documents / "flotilla/libraft/copyright").read_text())
        self.assertIn("ISC", (documents / "libsqlite3-mod-flotilla/libsodium/copyright").read_text())

    def test_the_image_runs_with_its_own_user_and_volume(self):
        """As `docker run` has it: a new volume is a copy of what the image has there."""
        image, volume = self.images["flotilla"], self.work.with_suffix(".volume")
        subprocess.run(["cp", "-a", image.path(*image.volumes), volume], check=True)
        node = Container(image, image.entrypoint + image.cmd, self.work.with_suffix(".alone"),
                         mounts=[(volume, DATA, "rw")],
                         env={"FLOTILLA_ID": "1", "FLOTILLA_MEMBERS": "1=127.0.0.1:7400",
                              "FLOTILLA_INSECURE": "yes"})  # in the test's own network
        self.addCleanup(node.stop, 0)
        wait_for("the node", lambda: node.run("flotilla", "status"), PATIENCE)
        for port in image.ports:
            socket.create_connection((address_of(1), port), PATIENCE).close()
        self.assertNotEqual(node.run("id", "-u"), "0\n")
        self.assertEqual(node.stop(PATIENCE), 0)

    def test_nodes_find_each_other_by_names_that_come_late(self):
        self.assertGreater(self.network.names.answers["none"], 0)
        status = self.wait_for("a good status", lambda: self.kubectl_exec("flotilla status"))
        self.assertEqual(status.count(" healthy "), 3, status)
        self.assertNotIn("event=variables_unknown", self.cluster.logs(1000))

    def test_new_nodes_find_each_other_by_the_name_of_the_service(self):
        """In place of the usual pods for a while, with volumes of their own."""
        manifest = re.sub(r"value: 1=.*", "value: 1-3=flotilla-nodes:7400",
                          (SOURCE / "doc/kubernetes.yaml").read_text())
        other = type(self.cluster)(manifest, self.images, self.network, self.work.with_suffix(".range"))
        self.operate(documented("flotilla cert node").replace("-nodes,", f"-nodes.{DOMAIN},"))
        other.secrets = {name: {file: (self.work / file).read_text() for file in files}
                         for name, files in self.cluster.secrets.items()}
        self.cluster.delete(*self.pods)
        self.addCleanup(self.cluster.create, *self.pods)
        self.addCleanup(other.close)
        for _ in "new", "at other addresses":
            other.create(*other.ordinals)
            status = wait_for("a good status", lambda: all(p.ready() for p in other.pods.values()) and
                              other.pods[2].container("flotillad").run("flotilla", "status"), PATIENCE)
            self.assertEqual(status.count(f".flotilla-nodes.{DOMAIN}:7400 "), 3, status)
            other.delete(*other.ordinals)

    def test_what_one_application_writes_another_reads(self):
        self.wait_for("the note", lambda: self.kubectl_exec("FROM note") == "hello\n")

    def test_clients_of_the_service_need_tls_and_a_token(self):
        token = self.operate("flotilla token read test").strip()
        query = {"sql": "SELECT * FROM note"}
        for pod in self.pods.values():
            self.assertEqual(self.ask(pod, "/_db/app/sql", None, query)[0], 401)
            self.wait_for("the note", lambda: "hello" in self.ask(pod, "/_db/app/sql", token, query)[1])
            self.assertIn("[+]encryption ok", self.ask(pod, "/readyz?verbose", token)[1])

    def test_commands_find_a_place_for_temporary_files(self):
        """Also without TMPDIR, which the manifest of release ffbe68a does not set."""
        for prefix in (), ("env", "-u", "TMPDIR"):
            self.wait_for("a check of all replicas", lambda: self.pods[1].container("flotillad").run(
                *prefix, "flotilla", "verify", "--integrity"))

    def test_an_application_cannot_read_the_key(self):
        app = self.pods[1].container("app")
        for path in f"{DATA}/flotilla.pem", f"{DATA}/raft":
            app.run("sh", "-c", f"test -e {path} && ! test -r {path}")
        app.run("sh", "-c", "! grep -rqs 'PRIVATE KEY' /certificates")

    def test_a_deleted_leader_rejoins_at_a_new_address_and_no_write_fails(self):
        leader, old_answers = self.leader(), self.network.names.answers["old"]
        with self.writing() as writers:
            old, = self.cluster.delete(leader)
            self.wait_writing([writer for ordinal, writer in writers.items() if ordinal != leader])
            self.cluster.create(leader)
        self.assert_none_failed(writers)
        self.assertNotEqual(self.pods[leader].sandbox.address, old.sandbox.address)
        self.assertGreater(self.network.names.answers["old"], old_answers)

    def test_a_leader_whose_machine_vanished_rejoins(self):
        """No connection is closed. A write that was under way may have an unknown outcome."""
        leader = self.leader()
        with self.writing():
            self.pods[leader].sandbox.unplug()
            self.pods[leader].kill()
            self.cluster.delete(leader)
            self.cluster.create(leader)

    def test_all_pods_come_back_at_once_from_volumes_that_were_opened_to_the_group(self):
        self.cluster.driver_obeys_policy = False
        self.addCleanup(setattr, self.cluster, "driver_obeys_policy", True)
        with self.writing():
            self.cluster.delete(*self.pods)
            self.cluster.create(*self.pods)
        self.test_an_application_cannot_read_the_key()

    def test_a_pod_that_lost_its_volume_is_not_ready_until_it_is_replaced(self):
        token = self.operate("flotilla token monitor test").strip()
        with self.writing() as writers:
            old, = self.cluster.delete(3)
            shutil.rmtree(old.volumes["data"])
            self.cluster.create(3)
            self.wait_for("the refusal", lambda: self.pods[3].container("app") and "member replace 3"
                          in self.ask(self.pods[3], "/readyz?verbose", token)[1])
            self.wait_for("its name", self.pods[3].has_its_name)
            self.assertFalse(self.pods[3].ready())
            self.pods[1].container("flotillad").run("flotilla", "member", "replace", "3")
        del writers[3]  # it had no database for a while
        self.assert_none_failed(writers)

    def test_a_rolling_restart_renews_certificates_and_no_write_fails(self):
        before = self.certificates()
        self.make_secret()
        with self.writing() as writers:
            for ordinal in reversed(self.cluster.ordinals):
                old, = self.cluster.delete(ordinal)
                self.assertEqual(old.exit_codes, {"app": 0, "flotillad": 0})
                self.cluster.create(ordinal)
                self.wait_ready()
        self.assert_none_failed(writers)
        self.assertEqual(self.certificates() & before, set())

    def test_the_watchdog_ends_a_daemon_that_hangs_and_its_application_writes_on(self):
        kept = self.pods[self.leader() % 3 + 1].kept["flotillad"]
        restarts, log = kept.restarts, kept.container.log
        said = len(log.read_text())
        with self.writing() as writers:
            daemon = kept.container.first_process()
            while pathlib.Path(f"/proc/{daemon}/comm").read_text() != "flotillad\n":
                daemon = child_of(daemon)
            os.kill(daemon, signal.SIGSTOP)
            self.wait_for("a restart", lambda: kept.restarts > restarts)
            self.assertFalse(kept.killed_by_probe)
            self.assertIn("event=daemon_hangs", log.read_text()[said:])
        self.assert_none_failed(writers)


if __name__ == "__main__":
    main()
