#!/usr/bin/python3
"""The programs that people use, loading the extension as they do it: connect, then
load. What they write is on all nodes, under a new name and in a database that is there.

Each host is a process of its own, in which nothing was loaded before."""
import shutil
import subprocess
import unittest

import harness
import suite
from harness import EXTENSION, PYTHON

EXTENSION_NAME = str(EXTENSION.with_suffix(""))  # as people write it

# Each writes one row, n, into the table t of the database named first, with the
# extension named second; the table is made if it is not there.
CREATE = "CREATE TABLE IF NOT EXISTS t(n)"

PYTHON_CONNECT = f"""
import sqlite3, sys
db = sqlite3.connect(sys.argv[1])
db.enable_load_extension(True)
db.load_extension(sys.argv[2])
db.execute("{CREATE}")
db.execute("INSERT INTO t VALUES (?)", (int(sys.argv[3]),))
db.commit()
"""

# The extension sees the first connection open its WAL, but the connection is not its own yet.
PYTHON_EARLIER = f"""
import sqlite3, sys
def load(db):
    db.enable_load_extension(True)
    db.load_extension(sys.argv[2])
earlier, other = (sqlite3.connect(sys.argv[1]) for _ in range(2))
load(other)
earlier.execute("SELECT count(*) FROM sqlite_schema").fetchall()
other.execute("{CREATE}")
other.close()
earlier.execute("SELECT count(*) FROM sqlite_schema").fetchall()
load(earlier)
earlier.execute("INSERT INTO t VALUES (?)", (int(sys.argv[3]),))
earlier.commit()
"""

SQLALCHEMY = f"""
import sys
import sqlalchemy as sa
engine = sa.create_engine("sqlite:///" + sys.argv[1])
@sa.event.listens_for(engine, "connect")
def load(connection, _):
    connection.enable_load_extension(True)
    connection.load_extension(sys.argv[2])
with engine.begin() as db:
    if not sa.inspect(db).has_table("t"):
        db.execute(sa.text("{CREATE}"))
    db.execute(sa.text("INSERT INTO t VALUES (:n)"), {{"n": int(sys.argv[3])}})
"""

APSW = """
import sys
import apsw
host = apsw.Connection(":memory:")
host.enableloadextension(True)
host.loadextension(sys.argv[2])
"""

APSW_LAYER = APSW + f"""
class Layer(apsw.VFS):
    def __init__(self):
        super().__init__("layer", "")
layer = Layer()
for sql in "{CREATE}", f"INSERT INTO t VALUES ({{sys.argv[3]}})":
    db = apsw.Connection(sys.argv[1], vfs="layer")
    db.cursor().execute(sql)
    db.close()
"""

# With this VFS, SQLite repeats the last frame of a commit up to the end of the sector.
APSW_PADDING = APSW + """
characteristics = 0
class File(apsw.VFSFile):
    def xDeviceCharacteristics(self):
        return characteristics
    def xSectorSize(self):
        return 4096
class Layer(apsw.VFS):
    def __init__(self):
        super().__init__("layer", "")
    def xOpen(self, name, flags):
        return File("", name, flags)
layer = Layer()
db = apsw.Connection(sys.argv[1], vfs="layer")
"""

# SQLite asks the VFS once, and goes on padding whatever it says later. One statement may be refused.
APSW_HIDDEN_PADDING = APSW_PADDING + f"""
db.setbusytimeout(10000)
db.cursor().execute("{CREATE}; INSERT INTO t VALUES (0)")
characteristics = apsw.SQLITE_IOCAP_POWERSAFE_OVERWRITE
sys.excepthook = lambda *_: None  # apsw prints each error code that passes through its VFS
def count():
    db.cursor().execute("UPDATE t SET n = n + 1")
try:
    count()
except apsw.BusyError:
    count()
for _ in range(59):
    count()
db.close()
"""

# A writer that waits for nothing must not find out. One that waits could commit together with
# others, and must not have its statements run twice. Each commit can be read at once.
APSW_SECTORS = APSW_PADDING + f"""
db.setbusytimeout(0)
db.cursor().execute("{CREATE}")
for i in range(20):
    db.cursor().execute("UPDATE t SET n = n + 1")
db.cursor().execute(f"INSERT INTO t VALUES ({{sys.argv[3]}})")
db.setbusytimeout(10000)
for i in range(100):
    db.cursor().execute("UPDATE t SET n = n + 1")
    for _ in range(100):
        assert db.cursor().execute("SELECT n FROM t").fetchall() == [(int(sys.argv[3]) + i + 1,)]
db.close()
"""

KNEX = """
const knex = require("knex")({
  client: "better-sqlite3", useNullAsDefault: true,
  connection: {filename: process.argv[2]},
  pool: {afterCreate(db, done) { db.loadExtension(process.argv[3]); done(null, db); }},
});
(async () => {
  await knex.transaction(async (t) => {
    if (!await t.schema.hasTable("t")) await t.schema.createTable("t", (c) => c.integer("n"));
    await t("t").insert({n: Number(process.argv[4])});
  });
  await knex.destroy();
})().catch((e) => { console.error(e); process.exit(1); });
"""


def has_module(name):
    return subprocess.run([PYTHON, "-c", f"import {name}"], capture_output=True).returncode == 0


class TestHosts(harness.ClusterTest):
    def run_host(self, command, env=None, stdin=""):
        done = subprocess.run(
            command, input=stdin, capture_output=True, text=True, timeout=30 * harness.SLOWNESS,
            env={**harness.child_environment(sanitized_extension=True), **(env or {})})
        self.assertEqual((done.returncode, done.stderr), (0, ""), command)
        return done.stdout

    def assert_everywhere(self, name, rows):
        for node in self.cluster:
            harness.wait_for(f"{name}.db on node {node.id}", node.db(name).exists)
            with node.plain(name) as plain:
                harness.wait_for(f"the rows on node {node.id}",
                                 lambda p=plain: p.sql("SELECT n FROM t ORDER BY n") == rows)

    def writes_everywhere(self, write):
        """write(path, number): on a new name, and then on another node's copy of it."""
        write(self.cluster[1].db(self.database), 1)
        self.assert_everywhere(self.database, [(1,)])
        write(self.cluster[2].db(self.database), 2)
        self.assert_everywhere(self.database, [(1,), (2,)])

    def run_program(self, interpreter, program, env=None):
        self.writes_everywhere(lambda path, number: self.run_host(
            [*interpreter, program, str(path), EXTENSION_NAME, str(number)], env))

    def test_the_shell_opens_a_file_and_loads(self):
        self.writes_everywhere(lambda path, number: self.run_host(
            ["sqlite3", str(path)],
            stdin=f".load {EXTENSION_NAME}\n{CREATE};\nINSERT INTO t VALUES ({number});\n"))

    def test_the_shell_loads_from_its_rc_file(self):
        """Named here; ~/.sqliterc is the same to the shell."""
        rc = self.cluster.base / "sqliterc"
        rc.write_text(f".load {EXTENSION_NAME}\n")
        self.writes_everywhere(lambda path, number: self.run_host(
            ["sqlite3", "-init", str(rc), str(path),
             f"{CREATE}; INSERT INTO t VALUES ({number})"]))

    def test_python_connects_and_loads(self):
        self.run_program([PYTHON, "-c"], PYTHON_CONNECT)

    def test_python_loads_later_on_a_connection_that_was_open_before(self):
        self.run_program([PYTHON, "-c"], PYTHON_EARLIER)

    @unittest.skipUnless(has_module("sqlalchemy"), "needs python3-sqlalchemy")
    def test_sqlalchemy_loads_at_its_connect_event(self):
        self.run_program([PYTHON, "-c"], SQLALCHEMY)

    @unittest.skipUnless(has_module("apsw"), "needs python3-apsw")
    def test_a_vfs_of_the_application_lies_over_the_default_one(self):
        self.run_program([PYTHON, "-c"], APSW_LAYER)

    @unittest.skipUnless(has_module("apsw"), "needs python3-apsw")
    def test_a_vfs_that_knows_only_whole_sectors(self):
        self.run_host([PYTHON, "-c", APSW_SECTORS, str(self.cluster[1].db("sectors")), EXTENSION_NAME, "7"])
        self.assert_everywhere("sectors", [(107,)])

    @unittest.skipUnless(has_module("apsw"), "needs python3-apsw")
    def test_a_vfs_that_denies_its_whole_sectors_later(self):
        self.run_host([PYTHON, "-c", APSW_HIDDEN_PADDING, str(self.cluster[1].db("hidden")), EXTENSION_NAME])
        self.assert_everywhere("hidden", [(60,)])

    @unittest.skipUnless(shutil.which("sqlite-utils"), "needs sqlite-utils")
    def test_sqlite_utils_loads_by_its_option(self):
        self.writes_everywhere(lambda path, number: self.run_host(
            ["sqlite-utils", "query", "--load-extension", EXTENSION_NAME, str(path),
             CREATE if number == 1 else "SELECT 1"]) and self.run_host(
            ["sqlite-utils", "query", "--load-extension", EXTENSION_NAME, str(path),
             f"INSERT INTO t VALUES ({number})"]))

    @unittest.skipUnless(harness.node_modules_with("knex"), harness.NEEDS_NODE_MODULES)
    @suite.extra
    def test_knex_loads_after_create(self):
        program = self.cluster.base / "knex.js"
        program.write_text(KNEX)
        self.run_program(["node"], str(program), {"NODE_PATH": harness.node_modules_with("knex")})

    def test_what_an_early_connection_attaches_and_vacuums_into_is_replicated(self):
        main, other, copy = (self.cluster[1].db(n) for n in ("main", "other", "copy"))
        self.run_host(["sqlite3", str(main)], stdin=f"""
            .load {EXTENSION_NAME}
            {CREATE};
            INSERT INTO t VALUES (1);
            VACUUM INTO '{copy}';
            ATTACH '{other}' AS o;
            CREATE TABLE o.t(n);
            INSERT INTO o.t VALUES (1);""".replace("\n            ", "\n"))
        for name in "main", "other", "copy":
            self.assert_everywhere(name, [(1,)])

    def test_looking_at_a_name_makes_nothing_elsewhere(self):
        self.assertEqual(self.run_host(
            ["sqlite3", ":memory:", f".load {EXTENSION_NAME}", f".open {self.cluster[1].db('no')}",
             "SELECT count(*) FROM sqlite_schema", "BEGIN; SELECT count(*) FROM sqlite_schema; COMMIT"]),
            "0\n0\n")
        self.assertEqual([str(p) for n in self.cluster for p in n.dir.glob("no.db*")],
                         [str(self.cluster[1].db("no"))])
        self.assertEqual(self.cluster[1].db("no").stat().st_size, 0)


if __name__ == "__main__":
    harness.main()
