"""What the scenarios in ../clients/ must observe on Flotilla, and where sqld differs.

"5n" is a BigInt and "x'00'" a blob, as ../clients/observe.mjs prints them.
"""


def error(code, message):
    return {"error": code, "message": message}


def unique(column):
    return error("SQLITE_CONSTRAINT", f"UNIQUE constraint failed: {column}")


FOREIGN_KEY = error("SQLITE_CONSTRAINT", "FOREIGN KEY constraint failed")
NO_TABLE = error("SQLITE_ERROR", "no such table: missing")

LIBSQL = {
    "executeMultiple": [[1, "a;b"]],
    "insert": [1, "2n"],
    "select": [["name", "more"], ["TEXT", ""], 0, [["ann", 101], ["bob", 51]]],
    "returning": [[60]],
    "named arguments": [["x", "y", "z"]],
    "unique": unique("account.name"),
    "not null": error("SQLITE_CONSTRAINT", "NOT NULL constraint failed: account.name"),
    "check": error("SQLITE_CONSTRAINT", "CHECK constraint failed: cents >= 0"),
    "foreign key": FOREIGN_KEY,
    "no table": NO_TABLE,
    "syntax": error("SQLITE_ERROR", 'near "SELEC": syntax error'),
    "two statements": "SQL_MANY_STATEMENTS",
    "missing argument": "ARGS_INVALID",
    "values": [None, f"{2**63 - 1}n", f"{-2**63}n", 0.1, 1, "", 'ü\U0001F6A2"\\\n', "a\0b",
               "x'00ff'", "x''"],
    "a blob of 1 MB": True,
    "batch": ["3n", "4n", [[4]]],
    "failed batch": unique("account.name"),
    "write in a read batch": "SQLITE_READONLY",
    "after the failed batch": ["ann", "bob", "cy", "di"],
    "failed executeMultiple": NO_TABLE,
    "after the failed executeMultiple": ["ann", "bob", "cy"],
    "migrate": [["Oslo", "a;b"]],
    "failed migrate": NO_TABLE,
    "foreign key after migrate": FOREIGN_KEY,
    "write transaction": {"inside": [50, 110], "outside": [100, 60], "after": [50, 110]},
    "deferred transaction": {"inside": [25, 135], "outside": [50, 110], "after": [25, 135]},
    "rollback": [[0, 0], [25, 135]],
    "error in a transaction": unique("account.name"),
    "commit after an error": [1, 135],
    "read transaction": [[1, 135], [1, 135], [2, 135]],
    "write on an old snapshot": "SQLITE_BUSY",
    "failed commit": FOREIGN_KEY,
    "closed without commit": [13, 135],
    "probed version": 2,
    "describe": {"paramNames": [":id"], "columns": [{"name": "name", "decltype": "TEXT"}],
                 "isExplain": False, "isReadonly": True},
}

DRIZZLE = {
    "first migration": 1,
    "returning": [{"id": 1, "name": "ann", "cents": 10}],
    "batch": [{"total": 6}],
    "second migration": 2,
    "no migration left": 2,
    "relations": [{"name": "ann", "purchases": [{"id": "p", "lines": [{"quantity": 2}]}]}],
    "migrated constraint": error("SQLITE_CONSTRAINT", "CHECK constraint failed: no_debts"),
    "error in a nested transaction": unique("customer.name"),
    "nested transactions": [["ann", "bob", "after 2"], ["ann"], ["ann", "bob", "after 2"]],
    "failed transaction": FOREIGN_KEY,
    "cascade": [["bob", "after 2"], 0, 0],
}

KYSELY = {
    "migrate": ["1_person Up Success", "2_pet Up Success"],
    "no migration left": [],
    "introspection": [["person", "id", "name"], ["pet", "name", "owner"]],
    "insert": {"insertId": "1n", "numInsertedOrUpdatedRows": "1n"},
    "transaction": [{"name": "rex", "owner": 2}],
    "failed transaction": unique("person.name"),
    "foreign key": FOREIGN_KEY,
    "join": [{"name": "ann", "pet": None}, {"name": "bob", "pet": "rex"}],
    "migrate down": ["2_pet Down Success"],
}

SERVERLESS = {
    "exec": None,
    "run": {"changes": 1, "lastInsertRowid": 2},
    "prepare": [[{"name": "name", "type": "TEXT"}, {"name": "stock", "type": "INTEGER"}],
                {"name": "jam", "stock": 2}, None],
    "values": [None, f"{2**63 - 1}n", 2.5, "ü", "x'00ff'"],
    "iterate": sum(range(5001)),
    "unique": unique("item.name"),
    "no table": NO_TABLE,
    "error after a row": error("SQLITE_ERROR", "integer overflow"),
    "batch": [1, 3, [{"n": 3}]],
    "failed batch": unique("item.name"),
    "transaction": [True, [40, 20, 7], False],
    "failed transaction": unique("item.name"),
    "after the failures": [False, [40, 20, 7]],
    "compat": "jam",
}

# With the adapter of doc/guides/clients.md. The stock adapter recognises none of them, on either server:
# it goes by a number that @libsql/client leaves out over HTTP.
PRISMA_ERRORS = {
    "unique": ["P2002", "UniqueConstraintViolation", "email"],
    "primary key": ["P2002", "UniqueConstraintViolation", "id"],
    "foreign key": ["P2003", "ForeignKeyConstraintViolation"],
    "not null": ["P2011", "NullConstraintViolation", "title"],
    "no table": ["P2021", "TableDoesNotExist"],
}
UNRECOGNISED = ["P2039", "sqlite"]

PRISMA = {
    "migrated": [{"title": "kept"}],
    "nested create": {
        "id": 2, "email": "ann@example.org", "credit": f"{2**50}n", "active": True,
        "joined": "1970-01-02T00:00:00.000Z", "picture": "x'00ff'",
        "posts": [{"id": 2, "title": "one", "score": 1.5, "authorId": 2}]},
    "list of writes": [{"count": 2}, {"count": 3}],
    "transaction": {"id": 3, "credit": "4n"},
    "aggregate": {"_sum": {"score": 4.5}},
    **{f"{adapter}: {name}{where}": known if adapter == "manual" else UNRECOGNISED
       for adapter in ("stock", "manual") for name, known in PRISMA_ERRORS.items()
       for where in ("", " in a transaction")},
    "write on an old snapshot": "SQLITE_BUSY",
    "cascade": [{"title": "kept"}],
}

# ---- All differences ------------------------------------------------------------

SQLD_DIFFERS = {
    # It has a parser of its own in front of SQLite's.
    "syntax": error("SQL_PARSE_ERROR",
                    "SQL string could not be parsed: syntax error around L1:6: `SELEC`"),
    # It lets a transaction write that was begun as READONLY.
    "write in a read batch": 1,
    # The library speaks version 3 only as Protobuf, and Flotilla only as JSON.
    "probed version": 3,
    # Prisma goes by how the message begins, and sqld's has a prefix.
    "manual: no table": UNRECOGNISED,
    "manual: no table in a transaction": UNRECOGNISED,
}


def from_sqld(name, expected):
    """Besides those, it puts a prefix before SQLite's messages, and renames SQLITE_ERROR."""
    if name in SQLD_DIFFERS:
        return SQLD_DIFFERS[name]
    if isinstance(expected, dict) and "error" in expected:
        return error(expected["error"].replace("SQLITE_ERROR", "SQLITE_UNKNOWN"),
                     "SQLite error: " + expected["message"])
    return expected
