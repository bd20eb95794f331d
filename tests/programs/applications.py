"""Complete applications: how each is pointed at a node's directory, as in doc/reference/programs.md, and how
it stores and lists something through its own HTTP interface."""
import json
import os
import re
import secrets
import subprocess
import urllib.parse
import urllib.request

import harness
from harness import wait_for

EMAIL, PASSWORD, SECRET = "admin@example.com", "Passw0rd-for-tests", "the same on every node"
MANUAL = (harness.SOURCE / "doc/reference/programs.md").read_text()


class Application:
    """A subclass has command() for each node, set_up() to log in, store() and names()."""
    method = "seccomp"

    def __init__(self, folder, site):
        self.folder, self.site, self.headers = folder, site, {}
        self.url = f"http://127.0.0.1:{site.port}"
        self.bin = folder / "node_modules" / ".bin"

    def ask(self, path, body=None, method=None):
        request = urllib.request.Request(
            self.url + path, None if body is None else json.dumps(body).encode(),
            {"Content-Type": "application/json", **self.headers}, method=method)
        with urllib.request.urlopen(request, timeout=90) as answer:
            self.cookie = (answer.headers["Set-Cookie"] or "").split(";")[0]
            return json.loads(answer.read() or "null")

    def work(self, name, earlier):
        """Makes other kinds of content under that name, and checks what the earlier calls made."""


class Directus(Application):
    def command(self, database, home, port):
        env = {"DB_CLIENT": "sqlite3", "DB_FILENAME": str(database), "SECRET": SECRET,
               "ADMIN_EMAIL": EMAIL, "ADMIN_PASSWORD": PASSWORD, "HOST": "127.0.0.1",
               "PORT": str(port), "TELEMETRY": "false"}
        cli = self.folder / "node_modules/@directus/api/dist/cli/run.js"
        (home / "package.json").write_text("{}")
        return ["sh", "-c", 'node "$0" bootstrap && exec node "$0" start', cli], env

    def set_up(self):
        token = self.ask("/auth/login", {"email": EMAIL, "password": PASSWORD})["data"]["access_token"]
        self.headers = {"Authorization": f"Bearer {token}"}
        self.ask("/collections", {"collection": "note", "schema": {}, "fields": [
            {"field": "id", "type": "integer",
             "schema": {"is_primary_key": True, "has_auto_increment": True}},
            {"field": "name", "type": "string"}]})

    def store(self, name):
        self.ask("/items/note", {"name": name})

    def names(self):
        return [row["name"] for row in self.ask("/items/note?limit=-1")["data"]]


class Strapi(Application):
    FILES = {
        "package.json": {"name": "app", "version": "1.0.0",
                         "dependencies": {"@strapi/strapi": "*"}},
        "config/admin.json": {"serveAdminPanel": False, "auth": {"secret": SECRET},
                              "apiToken": {"salt": SECRET}, "transfer": {"token": {"salt": SECRET}},
                              "secrets": {"encryptionKey": SECRET}},
        "src/api/note/content-types/note/schema.json": {
            "kind": "collectionType", "collectionName": "notes",
            "info": {"singularName": "note", "pluralName": "notes", "displayName": "Note"},
            "attributes": {"name": {"type": "string"}}}}
    NOTES = "/content-manager/collection-types/api::note.note"

    def command(self, database, home, port):
        files = {**self.FILES,
                 "config/server.json": {"host": "127.0.0.1", "port": port,
                                        "app": {"keys": [SECRET]}},
                 "config/database.json": {"connection": {
                     "client": "sqlite", "useNullAsDefault": True,
                     "connection": {"filename": str(database)}}}}
        for name, content in files.items():
            (home / name).parent.mkdir(parents=True, exist_ok=True)
            (home / name).write_text(json.dumps(content))
        (home / "public/uploads").mkdir(parents=True)
        (home / "node_modules").symlink_to(self.folder / "node_modules")
        return [self.bin / "strapi", "start"], {"STRAPI_TELEMETRY_DISABLED": "true"}

    def set_up(self):
        made = self.ask("/admin/register-admin",
                        {"email": EMAIL, "password": PASSWORD, "firstname": "A"})
        self.headers = {"Authorization": f"Bearer {made['data']['token']}"}

    def store(self, name):
        self.ask(self.NOTES, {"name": name})

    def names(self):
        pages = self.ask(f"{self.NOTES}?pageSize=100")["pagination"]["pageCount"]
        return [row["name"] for page in range(1, pages + 1)
                for row in self.ask(f"{self.NOTES}?pageSize=100&page={page}&sort=id")["results"]]


class N8n(Application):
    def command(self, database, home, port):
        return [self.bin / "n8n", "start"], {
            "DB_SQLITE_DATABASE": str(database), "N8N_ENCRYPTION_KEY": SECRET,
            "N8N_PORT": str(port), "N8N_LISTEN_ADDRESS": "127.0.0.1",
            "N8N_DIAGNOSTICS_ENABLED": "false", "N8N_VERSION_NOTIFICATIONS_ENABLED": "false",
            "N8N_SECURE_COOKIE": "false",
            "N8N_EXPRESSION_ENGINE": "legacy"}  # the other one needs Node 22

    def set_up(self):
        self.ask("/rest/owner/setup",
                 {"email": EMAIL, "password": PASSWORD, "firstName": "A", "lastName": "B"})
        self.headers = {"Cookie": self.cookie}

    def store(self, name):
        self.ask("/rest/workflows", {"name": name, "nodes": [], "connections": {}, "active": False})

    def names(self):
        return [row["name"] for row in self.ask("/rest/workflows")["data"]]


class Recipe(Application):
    """An application whose settings and command are read from its section of the manual."""

    def __init__(self, folder, site):
        super().__init__(folder, site)
        self.test, self.shared = site.test, site.cluster.base / f"{site.name}-shared"
        self.shared.mkdir()
        self.env = {"PATH": f"{folder}/env/bin:{os.environ['PATH']}"}
        self.cookies = urllib.request.HTTPCookieProcessor()

    def printed(self, database, home):
        """Returns the settings and the command, with this node's paths."""
        text = MANUAL.split(f"\n### {type(self).__name__}")[1].split("\n##")[0].replace("\\\n", "")
        text = re.sub(rf"/(etc|var/lib)/{self.site.name}", str(home), text)
        text = text.replace("/var/lib/flotilla", str(database.parent)).replace("/mnt/shared", str(self.shared))
        return ("".join(re.findall(r"^```\w+\n(.*?)^```", text, re.M | re.S)),
                re.search(r"^\$ flotilla run --singleton \w+ -- (.*)", text, re.M)[1].split())

    def run(self, *command):
        done = subprocess.run(command, env={**self.env, "HOME": str(self.shared)}, cwd=self.shared,
                              stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120)
        self.test.assertEqual(done.returncode, 0, f"{command}: {done.stdout}{done.stderr}")
        return done.stdout

    def browse(self, path, **form):
        """With cookies and without a token. Returns the path after all redirections, and the page."""
        data = urllib.parse.urlencode(form).encode() or None
        with urllib.request.build_opener(self.cookies).open(self.url + path, data, timeout=90) as answer:
            return answer.url.removeprefix(self.url), answer.read().decode()

    def cookie_named(self, name):
        return {cookie.name: cookie.value for cookie in self.cookies.cookiejar}[name]


class Gitea(Recipe):
    REPOSITORY = "/api/v1/repos/ann/notes"

    def __init__(self, folder, site):
        super().__init__(folder, site)
        self.secrets = {name: self.run("gitea", "generate", "secret", name)
                        for name in ("SECRET_KEY", "INTERNAL_TOKEN", "JWT_SECRET")}
        self.attachments = {}

    def command(self, database, home, port):
        settings, command = self.printed(database, home)
        for name, secret in self.secrets.items():
            (home / name).write_text(secret)
        self.config = home / "app.ini"
        self.config.write_text("\n".join([
            f"WORK_PATH = {home}", "I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true", settings,
            "[server]", "HTTP_ADDR = 127.0.0.1", f"HTTP_PORT = {port}", f"ROOT_URL = {self.url}/", "DISABLE_SSH = true",
            "[api]", "MAX_RESPONSE_ITEMS = 10000", "[cron.update_checker]", "ENABLED = false"]))
        return command, self.env

    def set_up(self):
        self.browse("/user/login")
        self.site.cluster.wait_converged(self.site.name)
        made = self.run(harness.CLI, "run", "--", "gitea", "admin", "user", "create", "--config", self.config,
                        "--username", "ann", "--password", PASSWORD, "--email", EMAIL, "--access-token")
        token = re.search(r"\b[0-9a-f]{40}\b", made)[0]
        self.headers = {"Authorization": f"token {token}"}
        self.remote = self.url.replace("//", f"//ann:{token}@") + "/ann/notes.git"
        wait_for("the user", lambda: self.ask("/api/v1/user"))
        self.browse("/user/login", user_name="ann", password=PASSWORD)
        self.ask("/api/v1/user/repos", {"name": "notes", "private": True, "auto_init": True})
        self.ask(f"{self.REPOSITORY}/issues", {"title": "attachments", "closed": True})

    def store(self, name):
        self.ask(f"{self.REPOSITORY}/issues", {"title": name})

    def names(self):
        return [issue["title"] for issue in self.ask(f"{self.REPOSITORY}/issues?limit=10000")]

    def attach(self, name):
        body = (f'--part\r\nContent-Disposition: form-data; name="attachment"; filename="{name}.txt"\r\n\r\n'
                f"{name}\r\n--part--\r\n")
        request = urllib.request.Request(f"{self.url}{self.REPOSITORY}/issues/1/assets", body.encode(),
                                         {"Content-Type": "multipart/form-data; boundary=part", **self.headers})
        with urllib.request.urlopen(request, timeout=90) as answer:
            self.attachments[name] = f"/attachments/{json.load(answer)['uuid']}"

    def work(self, name, earlier):
        self.test.assertEqual(self.browse("/user/settings")[0], "/user/settings", "logged out")
        self.run("git", "clone", self.remote, name)
        for old in earlier:
            self.test.assertEqual((self.shared / name / old).read_text(), old)
            self.test.assertEqual(self.browse(self.attachments[old])[1], old)
        (self.shared / name / name).write_text(name)
        for arguments in ["add", name], ["commit", "-m", name], ["push"]:
            self.run("git", "-C", name, "-c", "user.name=Ann", "-c", f"user.email={EMAIL}", *arguments)
        self.attach(name)


class JupyterHub(Recipe):
    method = "extension"
    COOKIE_SECRET = secrets.token_hex(32)

    def command(self, database, home, port):
        settings, command = self.printed(database, home)
        (home / "cookie_secret").touch(0o600)
        (home / "cookie_secret").write_text(self.COOKIE_SECRET)
        more = {"JupyterHub.bind_url": f"http://127.0.0.1:{port}", "JupyterHub.hub_port": port + 1,
                "ConfigurableHTTPProxy.api_url": f"http://127.0.0.1:{port + 2}",
                "JupyterHub.api_page_default_limit": 10000, "JupyterHub.api_page_max_limit": 10000,
                "JupyterHub.authenticator_class": "dummy", "Authenticator.admin_users": {"ann"},
                "JupyterHub.spawner_class": "simple", "Spawner.args": ["--allow-root"], "Spawner.http_timeout": 120,
                "SimpleLocalProcessSpawner.home_dir_template": f"{self.shared}/{{username}}"}
        (home / "jupyterhub_config.py").write_text(settings + "".join(f"c.{k} = {v!r}\n" for k, v in more.items()))
        return command, self.env

    def set_up(self):
        self.browse("/hub/login")
        self.browse("/hub/login?next=/hub/home", username="ann", password=PASSWORD, _xsrf=self.cookie_named("_xsrf"))
        made = self.ask("/hub/api/users/ann/tokens", {"auth": {"username": "ann", "password": PASSWORD}})
        self.headers = {"Authorization": f"token {made['token']}"}

    def store(self, name):
        self.ask(f"/hub/api/users/{name}", {})

    def names(self):
        return [user["name"] for user in self.ask("/hub/api/users") if user["name"] != "ann"]

    def work(self, name, earlier):
        self.test.assertEqual(self.browse("/hub/home")[0], "/hub/home", "logged out")
        if not self.ask("/hub/api/users/ann")["servers"]:
            self.ask("/hub/api/users/ann/server", {})
        wait_for("the user's server", lambda: self.ask("/hub/api/users/ann")["servers"][""]["ready"], 120)
        for old in earlier:
            cell, = self.ask(f"/user/ann/api/contents/{old}.ipynb")["content"]["cells"]
            self.test.assertEqual(cell["source"], old)
        self.ask(f"/user/ann/api/contents/{name}.ipynb", {"type": "notebook", "content": {
            "nbformat": 4, "nbformat_minor": 4, "metadata": {},
            "cells": [{"cell_type": "markdown", "metadata": {}, "source": name}]}}, "PUT")


class Temporal(Recipe):
    """Visitors use its HTTP interface, because its gRPC client would hide failures by retrying."""
    WORKFLOWS = "/api/v1/namespaces/default/workflows"

    def __init__(self, folder, site):
        super().__init__(folder, site)
        site.start_proxy(offset=1, mode="tcp")

    def command(self, database, home, port):
        _, command = self.printed(database, home)
        return [*command, "--headless", "--http-port", str(port), "--port", str(port + 1)], self.env

    def set_up(self):
        self.names()

    def store(self, name):
        self.ask(f"{self.WORKFLOWS}/{name}",
                 {"workflowType": {"name": "note"}, "taskQueue": {"name": "notes"}, "requestId": name})

    def names(self):
        return [found["execution"]["workflowId"] for found in self.ask(self.WORKFLOWS).get("executions", [])
                if found["type"]["name"] == "note"]

    def workflow(self, verb, name, *arguments):
        return self.run("temporal", "workflow", verb, "--address", f"127.0.0.1:{self.site.port + 1}",
                        "--workflow-id", name, "--output", "json", *arguments)

    def work(self, name, earlier):
        if not earlier:
            self.workflow("start", "diary", "--type", "diary", "--task-queue", "notes")
        self.workflow("signal", "diary", "--name", name)
        self.test.assertEqual(re.findall(r'"signalName":\s*"(.*?)"', self.workflow("show", "diary")), [*earlier, name])
