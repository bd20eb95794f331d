"""A consumer of the stream of changes that knows only what doc/reference/changes.md says."""
import contextlib
import http.client
import json
import pathlib
import sqlite3

import harness

PASSING = "no_leader", "not_yet", "overloaded", "starting", "shutting_down"


def series(n):
    return f"WITH RECURSIVE series(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM series WHERE i < {n})"


def reading_processes(node):
    """The pids of the daemon's children that turn pages into rows."""
    daemon, found = node.pid(), []
    for path in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if (int((path / "stat").read_text().rsplit(")", 1)[1].split()[1]) == daemon and
                    b"flotilla-changes" in (path / "cmdline").read_bytes()):
                found.append(int(path.name))
    return found


@contextlib.contextmanager
def request(node, path, body=None, headers=None):
    with contextlib.closing(http.client.HTTPConnection(node.host, node.http_port, timeout=60 * harness.SLOWNESS)) as c:
        c.request("POST" if body else "GET", path, body, headers or {})
        with c.getresponse() as answer:
            yield answer


def events(node, database, query):
    """Raises ConnectionError if the consumer should resume on any node."""
    try:
        with request(node, f"/_db/{database}/changes?{query}") as answer:
            rest = b""
            while piece := answer.read1(1 << 20) if answer.status == 200 else answer.read():
                *lines, rest = (rest + piece).split(b"\n") if answer.status == 200 else (piece, b"")
                for event in map(json.loads, lines):
                    if "error" in event:
                        kind = ConnectionError if event["error"]["code"] in PASSING else AssertionError
                        raise kind(f"node {node.id}, {query}: {event}")
                    yield event
    except http.client.HTTPException as e:
        raise ConnectionError(repr(e)) from e


def value_of(value):
    """(type, value), so that 1 differs from 1.0. Text is bytes, because it need not be UTF-8."""
    if isinstance(value, dict):
        (kind, text), = value.items()
        return kind, {"integer": int, "real": float}.get(kind, bytes.fromhex)(text)
    if isinstance(value, str):
        return "text", value.encode()
    return {int: "integer", float: "real", type(None): "null"}[type(value)], value


def values_of(row):
    return tuple(map(value_of, row.values()))


class Mirror:
    """A database that is built from changes alone. Each must fit what the mirror has."""

    def __init__(self):
        self.schema = {}  # (type, name): SQL
        self.tables = {}  # name: {key: (rowid, values)}

    def apply(self, change):
        if change["op"] == "schema":
            self.alter(change)
            return
        rows, key, rowid = self.tables[change["table"]], values_of(change["key"]), value_of(change.get("rowid"))
        before, after = (row and (rowid, values_of(row)) for row in (change["before"], change["after"]))
        had = rows.pop(key, None)
        assert had == before != after, f"{str(change)[:1000]} does not fit {str(had)[:500]}"
        assert change["op"] == ("c" if not before else "u" if after else "d"), change
        if after:
            rows[key] = after

    def alter(self, change):
        kind, name, sql = change["type"], change["name"], change["after"]
        old_name = change.get("old_name", name)
        had = self.schema.pop((kind, old_name), None)
        assert had == change["before"] or kind == "pragma", (change, had)
        rows = self.tables.pop(old_name, {}) if kind == "table" else {}
        if sql:
            self.schema[kind, name] = sql
        if sql and kind == "table":
            self.tables[name] = widened(rows, name, sql) if rows and not change.get("reset") else {}

    def save(self, path):
        """Triggers come after the rows, and SQLite's own tables after those that make them."""
        with contextlib.closing(sqlite3.connect(path)) as db, db:
            db.execute("BEGIN")
            for name in sorted(self.tables, key=lambda name: name.startswith("sqlite_")):
                db.execute(f"DELETE FROM {name}" if name.startswith("sqlite_") else self.schema["table", name])
                columns = [column for column, in db.execute("SELECT name FROM pragma_table_info(?)", (name,))]
                for rowid, values in self.tables[name].values():
                    row = dict(zip(columns, values, strict=True), **({} if rowid[1] is None else {"rowid": rowid}))
                    marks = ",".join("CAST(? AS TEXT)" if kind == "text" else "?" for kind, _ in row.values())
                    db.execute(f"INSERT INTO {name}({','.join(row)}) VALUES ({marks})", [v for _, v in row.values()])
            for (kind, _), sql in self.schema.items():
                if kind != "table":
                    db.execute(sql)


def widened(rows, name, sql):
    """The rows of an altered table: new columns have their default."""
    with contextlib.closing(sqlite3.connect(":memory:")) as db:
        db.execute(sql)
        defaults = tuple(value_of(db.execute(f"SELECT {text or 'NULL'}").fetchone()[0])
                         for text, in db.execute("SELECT dflt_value FROM pragma_table_info(?)", (name,)))
    return {key: (rowid, values + defaults[len(values):]) for key, (rowid, values) in rows.items()}
