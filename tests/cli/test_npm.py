#!/usr/bin/python3
"""The npm package: installed in each way that its README names, without the registry, and
used by Node programs on a cluster.

better-sqlite3 is taken from $FLOTILLA_NODE_MODULES, where ./check --all puts it."""
import functools
import http.server
import io
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tarfile
import threading
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "cluster"))
import harness  # noqa: E402
import suite  # noqa: E402

PACKAGE = json.loads((harness.SOURCE / "package.json").read_text())

# Each writes a row into the database that is named first.
BETTER_SQLITE3 = """
const Database = require("better-sqlite3");
const flotilla = require("flotilla");
const [file, when] = process.argv.slice(2);
if (when === "first") flotilla.load(new Database(":memory:"));
const db = new Database(file);
if (when === "after") flotilla.load(db);
db.exec("CREATE TABLE IF NOT EXISTS t(n); INSERT INTO t VALUES (1)");
"""

NODE_SQLITE = """
import { DatabaseSync } from "node:sqlite";
import { load } from "flotilla";
const db = new DatabaseSync(process.argv[2], { allowExtension: true });
load(db);
db.exec("CREATE TABLE IF NOT EXISTS t(n); INSERT INTO t VALUES (1)");
"""


# ---- Fixture ------------------------------------------------------------------


def run(command, folder, env=None):
    """Without the registry, and without the Debian packages of this machine."""
    return subprocess.run(
        command, cwd=folder, text=True, capture_output=True, stdin=subprocess.DEVNULL,
        timeout=150 * harness.SLOWNESS,
        env={**harness.child_environment(), "CFLAGS": "-O0", "npm_config_offline": "true",
             "npm_config_cache": str(folder / "cache"), "DPKG_ADMINDIR": str(folder),
             **(env or {})})


def succeed(command, folder, env=None):
    done = run(command, folder, env)
    if done.returncode != 0:
        raise AssertionError(f"{command}: exit {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


@functools.cache
def clone():
    """A copy of the sources: npm compiles in the folder that it links to."""
    folder = pathlib.Path(harness.make_directory()) / "clone"
    built = shutil.ignore_patterns("*.o", "*.so", "*.a", ".deps", ".dirstamp", "__pycache__")
    for name in "build-aux", "lib", "ext", "packaging/npm", "doc":
        shutil.copytree(harness.SOURCE / name, folder / name, ignore=built)
    for name in "package.json", "README.md", "LICENSE", "configure.ac", ".gitignore":
        shutil.copy(harness.SOURCE / name, folder)
    return folder


@functools.cache
def tarball():
    place = new_project()
    name = succeed(["npm", "pack", "--silent", "--ignore-scripts", str(clone())], place)
    return place / name.strip()


def with_debian_package(version):
    """dpkg's database with a package in it that has the extension; and no compiler."""
    succeed(["node", "packaging/npm/install.js"], clone())
    dpkg = pathlib.Path(harness.make_directory())
    for folder in "info", "updates":
        (dpkg / folder).mkdir()
    shutil.copy(clone() / "packaging/npm/flotilla.so", dpkg)
    (dpkg / "info" / "flotilla-x.list").write_text(f"{dpkg}/flotilla.so\n")
    (dpkg / "status").write_text(
        "Package: flotilla-x\nStatus: install ok installed\nArchitecture: all\n"
        f"Maintainer: t <t@t>\nDescription: t\nVersion: {version}-1\n")
    return {"DPKG_ADMINDIR": str(dpkg), "CC": "no-such-compiler"}


def new_project():
    """An empty Node program."""
    folder = pathlib.Path(harness.make_directory())
    (folder / "package.json").write_text("{}\n")
    return folder


class Registry(http.server.BaseHTTPRequestHandler):
    """Stands in for npm's registry, with the better-sqlite3 of the tests."""

    def do_GET(self):
        modules = pathlib.Path(harness.node_modules_with("better-sqlite3"))
        real = json.loads((modules / "better-sqlite3/package.json").read_text())
        tested = real["version"]
        package = {"name": "better-sqlite3", "version": tested, "main": real["main"]}
        if self.path == "/better-sqlite3":
            self.answer(json.dumps({"name": "better-sqlite3", "dist-tags": {"latest": tested}, "versions": {
                tested: {**package, "dist": {"tarball": f"http://{self.headers['Host']}/{tested}.tgz"}}}}).encode())
        elif self.path == f"/{tested}.tgz":
            self.answer(self.pack(modules, json.dumps(package).encode()))
        else:
            self.send_error(404)

    @staticmethod
    def pack(modules, package):
        packed = io.BytesIO()
        with tarfile.open(fileobj=packed, mode="w:gz", compresslevel=1, dereference=True) as tar:
            entry = tarfile.TarInfo("package/package.json")
            entry.size = len(package)
            tar.addfile(entry, io.BytesIO(package))
            for name in "lib", "prebuilds":
                tar.add(modules / "better-sqlite3" / name, f"package/{name}")
        return packed.getvalue()

    def answer(self, body):
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def has_node_sqlite():
    return shutil.which("node") and subprocess.run(
        ["node", "-e", "require('node:sqlite')"], capture_output=True).returncode == 0


# ---- Installing -----------------------------------------------------------------


@unittest.skipUnless(shutil.which("npm"), "needs npm")
class TestContents(unittest.TestCase):

    def test_it_has_all_of_the_extension_and_what_that_includes(self):
        with tarfile.open(tarball()) as packed:
            files = {m.name.removeprefix("package/"): packed.extractfile(m).read().decode() for m in packed}
        needed = {str(f.relative_to(clone())) for f in clone().glob("ext/**/*.c")}
        needed.update(re.findall(r'^#include "(.*?)"', "\n".join(files.values()), re.M))
        self.assertEqual(needed - files.keys(), set())


@unittest.skipUnless(shutil.which("npm"), "needs npm")
@suite.extra
class TestInstall(unittest.TestCase):
    def assert_works(self, project):
        """The path that load() hands to a connection is that of the extension."""
        path = succeed(["node", "-e", "require('flotilla').load({loadExtension: console.log})"],
                       project).strip()
        self.assertEqual(
            succeed(["sqlite3", ":memory:", f".load {path}", "SELECT flotilla_version()"], project),
            PACKAGE["version"] + "\n")

    def install(self, what, env=None):
        project = new_project()
        succeed(["npm", "install", str(what)], project, env)
        self.assert_works(project)
        return project

    def test_from_a_clone(self):
        self.install(clone())

    def test_from_a_tarball_with_the_sources_of_the_extension_alone(self):
        with tarfile.open(tarball()) as packed:
            files = {n.removeprefix("package/") for n in packed.getnames()}
        others = {f for f in files if not re.fullmatch(r"(lib|ext)/[\w/]+\.[ch]", f)}
        self.assertEqual(others, {"package.json", "README.md", "LICENSE", "build-aux/compiler", "packaging/npm/README.md",
                                  "packaging/npm/index.js", "packaging/npm/index.d.ts", "packaging/npm/install.js",
                                  "packaging/npm/plain.js"})
        self.install(tarball())
        linked = subprocess.run(["make", "-s", "--eval", "sources: ; @echo $(ext_flotilla_so_SOURCES)", "sources"],
                                cwd=harness.BUILD, env={"PATH": os.environ["PATH"]}, text=True, capture_output=True, check=True)
        self.assertEqual({f for f in files if f.endswith(".c")} - set(linked.stdout.split()), set())

    @unittest.skipUnless(shutil.which("git") and shutil.which("dpkg-query"), "needs git and dpkg")
    def test_from_a_git_url_with_the_extension_of_the_debian_package(self):
        env = with_debian_package(PACKAGE["version"])
        folder = pathlib.Path(harness.make_directory()) / "repository"
        shutil.copytree(clone(), folder, ignore=shutil.ignore_patterns("*.so"))
        for command in (["init", "--quiet"], ["add", "."],
                        ["-c", "user.name=t", "-c", "user.email=t@t", "commit", "--quiet", "-m", "t"]):
            succeed(["git", *command], folder)
        project = self.install(f"git+file://{folder}", env)
        self.assertEqual((project / "node_modules/flotilla/packaging/npm/flotilla.so").readlink(),
                         pathlib.Path(env["DPKG_ADMINDIR"]) / "flotilla.so")

    def assert_asks_for(self, packages, env):
        done = run(["npm", "install", str(tarball())], new_project(), env)
        self.assertNotEqual(done.returncode, 0)
        self.assertIn(f"apt-get install {packages}\n", done.stderr)

    def test_says_what_is_missing(self):
        headers = "libsqlite3-dev liblz4-dev libsodium-dev libxxhash-dev"
        self.assert_asks_for(headers, {"CC": "cc -nostdinc -I."})
        self.assert_asks_for(f"clang-22 {headers}", with_debian_package("9.9"))  # of no use

    def test_says_how_to_make_an_extension_that_was_not_built(self):
        project = new_project()
        shutil.copy(harness.SOURCE / "packaging/npm/index.js", project)
        done = run(["node", "-e", "require('./index.js').load({})"], project)
        self.assertIn(f"{project}/flotilla.so is missing. To make it: npm rebuild flotilla", done.stderr)


# ---- Node programs ----------------------------------------------------------------


@unittest.skipUnless(shutil.which("npm"), "needs npm")
@suite.extra
class TestPrograms(harness.ClusterTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.project = new_project()
        succeed(["npm", "install", str(clone())], cls.project)

    def writes(self, name, program, *arguments):
        """The program writes on node 1; its row is on node 2."""
        (self.project / name).write_text(program)
        succeed(["node", name, str(self.cluster[1].db(self.database)), *arguments], self.project,
                {"NODE_PATH": harness.node_modules_with("better-sqlite3")})
        self.wait_rows(2, 1)

    @unittest.skipUnless(harness.node_modules_with("better-sqlite3"), harness.NEEDS_NODE_MODULES)
    def test_better_sqlite3_loads_after_opening(self):
        self.writes("app.js", BETTER_SQLITE3, "after")

    @unittest.skipUnless(harness.node_modules_with("better-sqlite3"), harness.NEEDS_NODE_MODULES)
    def test_better_sqlite3_loads_before_opening(self):
        self.writes("app.js", BETTER_SQLITE3, "first")

    @unittest.skipUnless(has_node_sqlite(), "needs node:sqlite")
    def test_node_sqlite(self):
        self.writes("app.mjs", NODE_SQLITE)


@unittest.skipUnless(shutil.which("npm") and harness.node_modules_with("better-sqlite3"),
                     harness.NEEDS_NODE_MODULES)
@suite.extra
class TestExamples(harness.ClusterTest):
    """The command and the program of a page as printed, in a project outside of the clone."""

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        (clone() / "run").symlink_to(cls.cluster.dir)
        cls.addClassCleanup((clone() / "run").unlink)
        cls.registry = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Registry)
        threading.Thread(target=cls.registry.serve_forever, daemon=True).start()
        cls.addClassCleanup(cls.registry.server_close)
        cls.addClassCleanup(cls.registry.shutdown)

    def setUp(self):
        super().setUp()
        self.database = "app"
        self.cluster.cli("create", "app")
        self.client(1).sql("DROP TABLE IF EXISTS note")

    def follow(self, page):
        self.cluster.wait_converged()
        text = (harness.SOURCE / page).read_text().replace("/path/to/clone", str(clone()))
        project = new_project()
        succeed(re.search(r"npm install [^`\n]*", text)[0].split(), project,
                {"npm_config_offline": "false", "npm_config_audit": "false",
                 "npm_config_update_notifier": "false", "npm_config_noproxy": "127.0.0.1",
                 "npm_config_registry": f"http://127.0.0.1:{self.registry.server_port}/"})
        (project / "example.js").write_text(re.search(r"```js\n(.*?)```", text, re.S)[1])
        succeed(["node", "example.js"], project, {"NODE_PATH": ""})
        self.wait_rows(2, 1, "SELECT count(*) FROM note WHERE text = 'from Node'")

    def test_the_readme(self):
        readme = (harness.SOURCE / "README.md").read_text()
        self.client(1).sql(re.search(r"sqlite> (CREATE TABLE .*)", readme)[1])
        self.follow("README.md")

    def test_the_readme_of_the_package(self):
        self.follow("packaging/npm/README.md")


if __name__ == "__main__":
    harness.main()
