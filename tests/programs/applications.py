"""Complete applications: how each is pointed at a node's directory, as in doc/programs.md, and how
it stores and lists something through its own HTTP interface."""
import json
import urllib.request

EMAIL, PASSWORD, SECRET = "admin@example.com", "Passw0rd-for-tests", "the same on every node"


class Application:
    def __init__(self, folder, port):
        self.folder, self.port, self.headers = folder, port, {}
        self.bin = folder / "node_modules" / ".bin"

    def ask(self, path, body=None):
        request = urllib.request.Request(
            f"http://127.0.0.1:{self.port}{path}", None if body is None else json.dumps(body).encode(),
            {"Content-Type": "application/json", **self.headers})
        with urllib.request.urlopen(request, timeout=30) as answer:
            self.cookie = (answer.headers["Set-Cookie"] or "").split(";")[0]
            return json.load(answer)


class Directus(Application):
    def command(self, database, home):
        env = {"DB_CLIENT": "sqlite3", "DB_FILENAME": str(database), "SECRET": SECRET,
               "ADMIN_EMAIL": EMAIL, "ADMIN_PASSWORD": PASSWORD, "HOST": "127.0.0.1",
               "PORT": str(self.port), "TELEMETRY": "false"}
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

    def command(self, database, home):
        files = {**self.FILES,
                 "config/server.json": {"host": "127.0.0.1", "port": self.port,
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
    def command(self, database, home):
        return [self.bin / "n8n", "start"], {
            "DB_SQLITE_DATABASE": str(database), "N8N_ENCRYPTION_KEY": SECRET,
            "N8N_PORT": str(self.port), "N8N_LISTEN_ADDRESS": "127.0.0.1",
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
