"""The rows of the table. A new feature adds a `yield Case(…)` to the function of its interface: see PARTS at the end.

Listing the cases must do no work, and a case must not depend on another one: `--only` runs any of them alone."""
import dataclasses
import functools
import json
import pathlib
import re
import shutil
import time
from collections.abc import Callable, Iterator

from clients import INSERT, POINT, TEXT, Client, Http, scattered
from stage import Cluster, copy, run, shell, write

COLUMNS = "(id INTEGER PRIMARY KEY, n, text)"
QUERY = "SELECT n FROM t WHERE id = 1"
SUM = "SELECT sum(n + length(text)) FROM t"
UPDATE = "UPDATE t SET n = n + 1"
INDEX = "CREATE INDEX i ON t(text)"
CHECK = "PRAGMA quick_check"
RECORDED_S = 1.5  # until the history has a commit, without anybody asking for it

Step = Callable[[], object]


@dataclasses.dataclass
class Case:
    name: str
    product: Callable[[], float]   # returns the seconds that it took
    baseline: Callable[[], float]  # the same work without Flotilla
    per: int = 1                   # both do it so many times
    before: Step = lambda: None    # in each round, and not timed
    after: Step = lambda: None
    rounds: int = 0                # instead of --rounds


@dataclasses.dataclass
class Database:
    """The same data three times: in the cluster, in a plain file, and in a file that never changes."""
    cluster: Cluster
    name: str
    rows: int
    sql: str

    def __post_init__(self) -> None:
        self.plain, self.seed = f"plain-{self.name}.db", f"seed-{self.name}.db"
        self.http = Http(self.cluster.port(1), self.cluster.token)
        self.some = min(self.rows, 20000)  # rows of one request or script

    def make(self) -> None:
        if not pathlib.Path(self.seed).exists():
            shell(self.seed, stdin=write("script", f"PRAGMA journal_mode=WAL; BEGIN; {self.sql}; COMMIT"))
            shutil.copy(self.seed, self.plain)
            self.cluster.flotilla("import", self.seed, self.name)

    def ask(self, sql: str, *values: object) -> float:
        return self.http.ask(f"/_db/{self.name}/sql", {"sql": sql, "params": values})

    def commit(self, sql: str) -> int:
        """Returns the transaction's number."""
        self.ask(sql)
        return int(json.loads(self.http.answer)["commit"].split(":")[0])

    def on_both(self, sql: str) -> Step:
        return lambda: (self.ask(sql), shell(self.plain, sql))


def with_rows(cluster: Cluster, name: str, rows: int) -> Database:
    """The table t has the rows, and b takes inserts."""
    return Database(cluster, name, rows, f"CREATE TABLE t{COLUMNS}; CREATE TABLE b{COLUMNS}; INSERT INTO t SELECT value, "
                                         f"1000000 + value, hex(randomblob(50)) FROM generate_series(1, {rows})")


def with_tables(cluster: Cluster, n: int) -> Database:
    """Each of t0, t1 … has one row."""
    return Database(cluster, f"tables{n}", n,
                    "".join(f"CREATE TABLE t{i}{COLUMNS}; INSERT INTO t{i} VALUES (1, {i}, '{TEXT}');" for i in range(n)))


def inserts(n: int) -> str:
    return "".join(f"INSERT INTO b(n, text) VALUES ({i}, '{TEXT}');\n" for i in range(n))


# ---- Through SQLite ---------------------------------------------------------------


def through_sqlite(d: Database, how: str, prefix: list[object], extension: str = "") -> Iterator[Case]:
    path, load = f"n1/{d.name}.db", [f".load {extension}"] if extension else []
    ours, plain = Client(path, prefix, extension), Client(d.plain)

    def both(name: str, *request: object, per: int = 1, undo: str = "") -> Case:
        return Case(f"{how}: {name}, {d.name}", lambda: ours(*request), lambda: plain(*request), per,
                    after=lambda: undo and (ours("once", undo), plain("once", undo)))

    with ours, plain:
        yield Case(f"{how}: start a program and query, {d.name}", lambda: run(*prefix, "sqlite3", path, *load, QUERY),
                   lambda: run("sqlite3", d.plain, QUERY), rounds=9)
        yield both("open, load, query, close", "fresh", 30, POINT, 1, per=30)
        yield both("open, load, insert, close", "fresh", 20, INSERT, 1, TEXT, per=20)
        yield both("point read", "points", scattered(5000, d.rows), per=5000)
        yield both("scan", "once", SUM)
        yield both("single commit", "commits", 200, per=200)
        if extension:
            yield Case(f"{how}: single commit with a label, {d.name}", lambda: ours("labelled", 200),
                       lambda: plain("commits", 200), 200)
        yield both("BEGIN, read, insert, COMMIT", "transactions", 100, per=100)
        yield both("bulk insert", "bulk", d.rows, undo="DELETE FROM b")
        yield both("UPDATE of all rows", "once", UPDATE)
        yield both("CREATE INDEX", "once", INDEX, undo="DROP INDEX i")
        yield both("VACUUM", "once", "VACUUM")


def programs(d: Database) -> Iterator[Case]:
    yield from through_sqlite(d, "extension", [], str(d.cluster.extension))
    yield from through_sqlite(d, "run", [d.cluster.cli, "run", "--"])
    yield from through_sqlite(d, "run seccomp", [d.cluster.cli, "run", "--how=seccomp", "--"])


# ---- Over HTTP. The baseline is also charged an empty request for each request. ----


def statement(sql: str, *values: object) -> dict[str, object]:
    return {"sql": sql, "args": [{"type": "integer" if isinstance(v, int) else "text", "value": str(v)} for v in values]}


def requests(d: Database, how: str, ask: Callable[..., float], plain: Client) -> Iterator[Case]:
    ids, scan = scattered(300, d.rows), "SELECT * FROM t LIMIT ?1"

    def once(name: str, sql: str, *values: object, after: Step = lambda: None) -> Case:
        return Case(f"{how}: {name}", lambda: ask(sql, *values), lambda: plain("once", sql, *values) + d.http.empty(),
                    before=lambda: (ask(POINT, 1), plain("once", POINT, 1)), after=after)

    yield Case(f"{how}: point read, {d.name}", lambda: sum(ask(POINT, i) for i in ids),
               lambda: plain("points", ids) + d.http.empty(300), 300, before=lambda: ask(POINT, 1))
    yield once(f"scan, {d.name}", SUM)
    yield once(f"fetch {d.some} rows", scan, d.some)
    yield Case(f"{how}: single commit, {d.name}", lambda: sum(ask(INSERT, i, TEXT) for i in range(200)),
               lambda: plain("commits", 200) + d.http.empty(200), 200, before=lambda: ask(INSERT, 1, TEXT))
    yield once(f"UPDATE of all rows, {d.name}", UPDATE)
    yield once(f"CREATE INDEX, {d.name}", INDEX, after=d.on_both("DROP INDEX i"))


def http(d: Database) -> Iterator[Case]:
    def pipeline(request: object) -> float:
        return d.http.ask(f"/_libsql/{d.name}/local/db/v2/pipeline", {"baton": None, "requests": [request, {"type": "close"}]})

    def batch() -> float:  # as the official client sends it
        steps = [statement("BEGIN IMMEDIATE"), *(statement(INSERT, i, TEXT) for i in range(d.some // 2)), statement("COMMIT")]
        return pipeline({"type": "batch", "batch": {"steps": [
            {"stmt": s, **({"condition": {"type": "ok", "step": i - 1}} if i else {})} for i, s in enumerate(steps)]}})

    with Client(d.plain) as plain:
        yield from requests(d, "HTTP", d.ask, plain)
        yield from requests(d, "libSQL", lambda *what: pipeline({"type": "execute", "stmt": statement(*what)}), plain)
        yield Case(f"HTTP: {d.some} INSERTs in one request", lambda: d.ask(inserts(d.some)),
                   lambda: plain("script", f"BEGIN; {inserts(d.some)} COMMIT") + d.http.empty(), after=d.on_both("DELETE FROM b"))
        yield Case(f"libSQL: batch of {d.some // 2} INSERTs", batch, lambda: plain("bulk", d.some // 2) + d.http.empty(),
                   after=d.on_both("DELETE FROM b"))


# ---- flotilla sql, beside the sqlite3 shell -----------------------------------------


def sql(d: Database) -> Iterator[Case]:
    def both(name: str, *words: str, script: Callable[[], str] = str, mode: str = "", undo: str = "", rounds: int = 0) -> Case:
        return Case(f"flotilla sql: {name}",
                    lambda: d.cluster.flotilla("sql", d.name, *words, *(["-o", mode] if mode else []), stdin="script"),
                    lambda: shell(d.plain, *([f".mode {mode}"] if mode else []), *words, stdin="script"),
                    before=lambda: write("script", script()), after=lambda: undo and d.on_both(undo)(), rounds=rounds)

    def for_ids(n: int, start: str) -> str:
        return "".join(f"{start} WHERE id = {i + 1};\n" for i in range(n))

    def dump() -> str:
        shell(d.seed, ".dump t", stdout="dump")
        return re.sub(r"(?m)^(CREATE TABLE|INSERT INTO) t", r"\1 d", pathlib.Path("dump").read_text())

    yield both(f"one point read, {d.name}", QUERY, rounds=9)
    yield both(f"one commit, {d.name}", inserts(1), rounds=9)
    yield both(f"script of {d.some // 10} point reads", script=lambda: for_ids(d.some // 10, "SELECT n FROM t"))
    yield both(f"script of {d.some // 40} commits", script=lambda: inserts(d.some // 40))
    yield both(f"script of {d.some} INSERTs in a transaction", script=lambda: f"BEGIN;\n{inserts(d.some)}COMMIT;\n",
               undo="DELETE FROM b")
    yield both(f"script of {d.some // 10} UPDATEs in a transaction",
               script=lambda: f"BEGIN;\n{for_ids(d.some // 10, UPDATE)}COMMIT;\n")
    yield both(f"UPDATE of all rows, {d.name}", UPDATE)
    for mode in ("csv", "json", "table"):
        yield both(f"export as {mode}, {d.name}", "SELECT * FROM t", mode=mode)
    yield both(f".dump, {d.name}", ".dump t")
    yield dataclasses.replace(
        both(f".import of CSV, {d.name}", ".import --csv rows.csv b", undo="DELETE FROM b"),
        before=lambda: (write("script", ""), shell(d.seed, ".mode csv", "SELECT * FROM t", stdout="rows.csv"),
                        d.on_both("DELETE FROM b")()))
    yield both(f"load a dump, {d.name}", script=dump, undo="DROP TABLE d")


# ---- The other commands -----------------------------------------------------------


def remove_copies() -> None:
    for path in (*pathlib.Path().glob("followed.db*"), pathlib.Path("copy.db"), pathlib.Path("plain-copy.db")):
        path.unlink(missing_ok=True)


def restore_plain(d: Database) -> float:
    return shell(d.seed, CHECK) + shell(d.plain, f".restore {d.seed}")


def files(d: Database) -> Iterator[Case]:
    flotilla = d.cluster.flotilla

    def add() -> float:
        return flotilla("import", d.seed, "other")

    def drop() -> float:
        return flotilla("drop", "other", "--yes")

    yield Case(f"create, {d.name}", lambda: flotilla("create", "other"), lambda: shell("plain-copy.db", "PRAGMA journal_mode=WAL"),
               before=remove_copies, after=drop)
    yield Case(f"import, {d.name}", add, lambda: shell(d.seed, CHECK) + copy(d.seed), after=drop)
    yield Case(f"follow, first copy, {d.name}", lambda: d.cluster.follow(d.name, "followed.db"), lambda: copy(d.seed),
               after=remove_copies)
    yield Case(f"follow, resumed, {d.name}", lambda: d.cluster.follow(d.name, "followed.db"), lambda: run("cmp", d.seed, "followed.db.seed"),
               before=lambda: (d.cluster.follow(d.name, "followed.db"), shutil.copy(d.seed, "followed.db.seed")), after=remove_copies)
    yield Case(f"backup, {d.name}", lambda: flotilla("backup", d.name, "copy.db"),
               lambda: shell(d.plain, ".backup plain-copy.db") + shell("plain-copy.db", CHECK), before=remove_copies)
    yield Case(f"restore from a file, {d.name}", lambda: flotilla("restore", d.seed, d.name, "--yes"), lambda: restore_plain(d))
    yield Case(f"drop, {d.name}", drop, lambda: run("rm", "plain-copy.db") + run("sync", "."),
               before=lambda: (add(), run("cp", d.seed, "plain-copy.db"), run("sync", "plain-copy.db")))
    yield Case(f"verify --pages, {d.name}", lambda: flotilla("verify", "--database", d.name, "--pages"),
               lambda: run("cmp", d.seed, "plain-copy.db") + run("cmp", d.seed, "plain-copy.db"),
               before=lambda: shutil.copy(d.seed, "plain-copy.db"), after=remove_copies)


def nodes(d: Database) -> Iterator[Case]:
    c = d.cluster
    if d.name == "small":  # once a node has left, it fails with a warning
        yield Case("status", lambda: c.flotilla("status"),
                   lambda: run("curl", "-sf", *(f"http://:{c.token}@127.0.0.1:{c.port(n)}/status" for n in (1, 2, 3))), rounds=9)
        yield Case("readiness", lambda: d.http.ask("/readyz"), d.http.empty, rounds=9)
        yield Case("the page: search of names", lambda: d.http.ask("/databases?search=SMALL"), d.http.empty, rounds=9)
        yield Case("cluster run", lambda: run(c.cli, "cluster", "run", "--", "sqlite3", ":memory:", "SELECT 1"),
                   lambda: run(c.daemon, "--version") + shell(":memory:", "SELECT 1"))
    yield Case(f"top, {d.name}", lambda: c.flotilla("top"),
               lambda: run("curl", "-sf", *(f"http://:{c.token}@127.0.0.1:{c.port(n)}/status" for n in (1, 2, 3))),
               before=lambda: d.commit(UPDATE), rounds=9)
    yield Case(f"join, {d.name}", c.join, lambda: run(c.daemon, "--version") + copy(d.seed), after=c.leave)


def undo(d: Database, name: str, mistake: str, opposite: str, pause_s: float = 0, later: tuple[str, ...] = ()) -> Case:
    txids: list[int] = []

    def make_mistake() -> None:
        write("script", opposite)
        txids.append(d.commit(mistake))
        for migration in later:
            d.commit(migration)
        time.sleep(pause_s)

    return Case(f"undo of {name}", lambda: d.cluster.flotilla("undo", d.name, txids.pop(), "--yes"),
                lambda: shell(d.plain, stdin="script"), before=make_mistake)


def history(d: Database) -> Iterator[Case]:
    flotilla = d.cluster.flotilla

    @functools.cache
    def past() -> tuple[int, int]:
        """Transactions that have changed one row, and all."""
        txids = d.commit("UPDATE t SET n = -1 WHERE id = 1"), d.commit(UPDATE)
        time.sleep(RECORDED_S)
        return txids

    def case(name: str, argv: Callable[[], list[object]], baseline: Callable[[], float], rounds: int = 0) -> Case:
        return Case(f"{name}, {d.name}", lambda: flotilla(*argv()), baseline, before=past, after=remove_copies, rounds=rounds)

    yield case("history", lambda: ["history", d.name], lambda: shell(d.plain, "SELECT * FROM t LIMIT 20"))
    yield case("changes of one row", lambda: ["changes", d.name, "--to", past()[0], "-o", "json"],
               lambda: shell(d.plain, ".mode json", QUERY))
    yield case("changes of all rows", lambda: ["changes", d.name, "--to", past()[1], "-o", "json"],
               lambda: shell(d.plain, ".mode json", "SELECT * FROM t", "SELECT * FROM t"))
    yield case("history --table, last 2", lambda: ["history", d.name, "--table", "t", "--count", 2],
               lambda: shell(d.plain, f"ATTACH '{d.seed}' AS s; SELECT count(*) FROM t JOIN s.t o USING (id) "
                                      "WHERE (t.n, t.text) != (o.n, o.text)"))
    yield Case(f"the page: transactions of a table, {d.name}",
               lambda: run("curl", "-sf", f"http://:{d.cluster.token}@127.0.0.1:{d.cluster.port(1)}/_db/{d.name}/changes"
                                          f"?summary&table=t&from={past()[0] - 1}&to={past()[1]}"),
               lambda: shell(d.plain, SUM, SUM), before=past)
    yield case("sql --at, first query", lambda: ["sql", d.name, QUERY, "--at", past()[0]],
               lambda: run("cp", d.seed, "plain-copy.db") + shell("plain-copy.db", QUERY), rounds=1)
    yield undo(d, f"all rows, {d.name}", UPDATE, "UPDATE t SET n = n - 1", RECORDED_S)
    yield undo(d, f"one row, {d.name}", f"{UPDATE} WHERE id = 2", "UPDATE t SET n = n - 1 WHERE id = 2")
    yield undo(d, f"one row after two migrations, {d.name}", f"{UPDATE} WHERE id = 2", "UPDATE t SET n = n - 1 WHERE id = 2",
               later=("ALTER TABLE t RENAME n TO m", "ALTER TABLE t RENAME m TO n"))
    yield dataclasses.replace(case("restore --at", lambda: ["restore", d.name, "--at", past()[0], "--yes"], lambda: restore_plain(d)),
                              before=lambda: (past(), d.commit(UPDATE)))


def many_tables(d: Database) -> Iterator[Case]:
    def on_each(pattern: str) -> str:
        return "".join(pattern.format(f"t{i}") + ";\n" for i in range(d.rows))

    mistake = on_each("UPDATE {} SET n = n + 1")
    yield undo(d, f"{d.rows} tables", mistake, f"BEGIN; {on_each('UPDATE {} SET n = n - 1')} COMMIT", RECORDED_S)
    yield Case(f"changes of {d.rows} tables", lambda: d.cluster.flotilla("changes", d.name, "-o", "json"),
               lambda: shell(d.plain, stdin="script"),
               before=lambda: (write("script", ".mode json\n" + 2 * on_each("SELECT * FROM {}")), d.commit(mistake)))


PARTS = (files, history, programs, http, sql, nodes)


def all_cases(cluster: Cluster, rows: int) -> Iterator[tuple[Database, Case]]:
    for d in (with_rows(cluster, "small", 1000), with_rows(cluster, "large", rows)):
        yield from ((d, case) for part in PARTS for case in part(d))
    for d in (with_tables(cluster, 200), with_tables(cluster, 2000)):
        yield from ((d, case) for case in many_tables(d))
