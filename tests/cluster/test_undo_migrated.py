#!/usr/bin/python3
"""After a migration, an undo gives the rows that the migration would have made of them without the mistake, or
refuses and names the column or table."""
import random
import sqlite3

import harness
from suite import SEED
from test_undo import UndoTest

ITEMS = ["CREATE TABLE item(id INTEGER PRIMARY KEY, name TEXT, note TEXT)",
         "INSERT INTO item VALUES (1, 'a', 'x'), (2, 'b', 'y'), (3, 'c', NULL), (5, 'd', 'z')"]
DELETE, EMPTY, UPDATE = "DELETE FROM item WHERE id = 2", "DELETE FROM item", "UPDATE item SET name = name || '!'"
COLUMNS = "id INTEGER PRIMARY KEY, name TEXT, note TEXT"
ALIKE = ["note = NULL", "note = 'same'", "name = 'same'", "note = name", "name = 'same', note = 'same'"]

ORDER = {"id": "integer NOT NULL PRIMARY KEY AUTOINCREMENT", "total": "decimal NOT NULL"}
INDEX = "CREATE INDEX by_total ON orders(total)"
UNPAY, ZERO = "UPDATE orders SET paid = 0", "UPDATE orders SET paid = 0, qty = 0"


def rebuild(columns, values, table="item", to=None):
    """As Django, Prisma and Alembic do it."""
    return [f"CREATE TABLE copy({columns})", f"INSERT INTO copy SELECT {values} FROM {table}", f"DROP TABLE {table}",
            f"ALTER TABLE copy RENAME TO {to or table}"]


def declare(names):
    return ", ".join(f"{name} {ORDER.get(name, 'bool NOT NULL')}" for name in names.split())


def orders(names):
    return [f"CREATE TABLE orders({declare(names)})", INDEX,
            "INSERT INTO orders(total, qty, paid) SELECT value * 1.5, value % 3, value % 2 FROM json_each('[1,2,3,4,5,6,7,8]')"]


def add_field(names, new, table="orders"):
    """As Django does it: the fields that it has renamed come last, and the new one has no DEFAULT."""
    return [*rebuild(declare(f"{names} {new}"), ", ".join([*names.split(), "0"]), table), INDEX.replace("orders", table)]


def swap(template, a, b):
    return [template.format(*names) for names in ((a, "spare"), (b, a), ("spare", b))]


def one_by_one(statements):
    return [[sql] for sql in statements]


def random_migrations(rng):
    """Also returns whether they only add and rename. New columns may have the very value that the mistake has spread."""
    table, columns, migrations, is_plain = "item", ["name", "note"], [], True
    for n in range(rng.randint(1, 4)):
        old, new, kind = rng.choice(columns), f"c{n}", rng.randrange(9)
        alter, default = f"ALTER TABLE {table}", rng.choice(["NULL", "'same'"])
        if kind == 0:
            statements, table = [f"{alter} RENAME TO t{n}"], f"t{n}"
        elif kind == 1:
            statements, columns[columns.index(old)] = [f"{alter} RENAME {old} TO {new}"], new
        elif kind == 2:
            statements, columns = [f"{alter} ADD {new} TEXT DEFAULT {default}"], [*columns, new]
        elif kind == 3:
            statements = swap(f"{alter} RENAME {{}} TO {{}}", *rng.sample(columns, 2))
        elif kind == 4:
            columns = [c for c in columns if c != old] + [rng.choice([old, new])]
            # The comment keeps the table's SQL from ending as it began, which would hide the migration from the history.
            statements = [f"{alter} DROP {old}", f"{alter} ADD {columns[-1]} /* {n} */ TEXT DEFAULT {default}"]
        elif kind == 5:
            statements = [f"{alter} RENAME {old} TO {new}", f"{alter} ADD {old} TEXT DEFAULT {default}"]
            columns = [new if c == old else c for c in columns] + [old]
        else:
            columns = rng.choice([[*columns, new], rng.sample([*columns, new], len(columns) + 1)])
            values = [rng.choice(["'same'", "'for ' || id"]) if c == new else c for c in columns]
            statements = rebuild("id INTEGER PRIMARY KEY, " + ", ".join(f"{c} TEXT" + " NOT NULL" * (c == new) for c in columns),
                                 ", ".join(["id", *values]), table)
        if kind in (3, 4, 5) and rng.randrange(2):
            statements += rebuild("id INTEGER PRIMARY KEY, " + ", ".join(f"{c} /* {n} */ TEXT" for c in columns), "id, " + ", ".join(columns), table)
        is_plain &= kind < 3
        migrations += rng.choice([[statements], [statements], one_by_one(statements)])
    return migrations, is_plain


def rows_of(run):
    return {name: sorted(map(repr, map(tuple, run(f"SELECT * FROM {name}"))))
            for name, in list(run("SELECT name FROM sqlite_schema WHERE type = 'table' AND name <> 'sqlite_sequence'"))}


class TestMigrated(UndoTest):
    nodes = 1

    def play(self, start, mistake, migrations):
        """Returns the mistake's number, and the rows as they would be without it."""
        self.position()
        self.commit(*(f"DROP TABLE {name}" for name in rows_of(self.c.sql)), *start)
        txid, plain = self.commit(mistake), sqlite3.connect(":memory:")
        plain.executescript(";".join(start))
        for statements in migrations:
            self.commit(*statements)
            plain.executescript(";".join(statements))
        return txid, rows_of(plain.execute)

    def assert_rows(self, expected):
        self.position()
        self.assertEqual(rows_of(self.c.sql), expected)

    def assert_follows(self, mistake, *migrations, start=ITEMS, flags=()):
        with self.subTest(mistake=mistake, migrations=migrations):
            txid, expected = self.play(start, mistake, migrations)
            self.undo(txid, *flags)
            self.assert_rows(expected)

    def assert_stops(self, reason, mistake, *migrations, start=ITEMS):
        with self.subTest(mistake=mistake, migrations=migrations):
            txid, _ = self.play(start, mistake, migrations)
            self.assertIn(reason, self.cli(txid, "--yes", code=1).stderr)

    def test_alter_table_does_not_stand_in_the_way_even_if_no_row_is_left(self):
        altered = ["ALTER TABLE item ADD n INT NOT NULL DEFAULT -1", "ALTER TABLE item RENAME name TO title",
                   "ALTER TABLE item RENAME id TO k", "ALTER TABLE item ADD twice AS (2 * k)", "ALTER TABLE item RENAME TO thing"]
        for mistake in EMPTY, UPDATE, "INSERT INTO item VALUES (9, 'e', 'w')":
            self.assert_follows(mistake, *one_by_one(altered))
        self.assert_follows(DELETE, altered)
        self.assert_follows(EMPTY, altered[:2])

    def test_nor_do_the_ways_to_rebuild_a_table(self):
        added = rebuild("id INTEGER PRIMARY KEY, n INT NOT NULL, note TEXT, name VARCHAR(9)", "id, 7, note, name")
        rails = ["CREATE TEMP TABLE a AS SELECT * FROM item", "DROP TABLE item", f"CREATE TABLE item({COLUMNS.replace('note', 'm')})",
                 "INSERT INTO item SELECT * FROM a", "DROP TABLE a"]
        renamed = rebuild(f"{COLUMNS}, n", "*, 1", to="thing")
        for migrations in ([added], one_by_one(added), [added[:1], added[1:]], [rails], [renamed], [renamed[:1], renamed[1:]],
                           [rebuild(f"{COLUMNS}, n NOT NULL", "*, 'new'")],
                           [rebuild(f"{COLUMNS}, big AS (upper(name)) STORED", "*")]):
            for mistake in DELETE, UPDATE:
                self.assert_follows(mistake, *migrations)

    def test_other_keys(self):
        for key, options in ("id TEXT PRIMARY KEY", ""), ("id INT PRIMARY KEY", "WITHOUT ROWID"), ("id", ""):
            start = [f"CREATE TABLE item({key}, name TEXT, note TEXT) {options}", ITEMS[1]]
            migration = rebuild(f"n NOT NULL, {key}, name TEXT, note TEXT", "1, *")
            migration[0] += options
            self.assert_follows(DELETE, migration, start=start, flags=["--trust-ids"] * (key == "id"))
            self.assert_follows(UPDATE, migration, start=start)
        self.assert_stops("primary key has changed", DELETE, rebuild("id INT, name TEXT PRIMARY KEY, note TEXT", "*"))

    def test_swapped_names_are_followed_where_rows_or_transactions_show_them(self):
        swapped = swap("ALTER TABLE item RENAME {} TO {}", "name", "note")
        self.assert_follows(DELETE, swapped)
        self.assert_follows(EMPTY, *one_by_one(swapped))
        self.assert_stops("item.note cannot be told", EMPTY, swapped)
        self.assert_stops("item.note cannot be told", "UPDATE item SET note = name", swapped)
        two = [f'CREATE TABLE "{name}"({COLUMNS})' for name in ("item", "other")] + ITEMS[1:]
        swapped = swap("ALTER TABLE {} RENAME TO {}", "item", "other")
        self.assert_follows(DELETE, *one_by_one(swapped), start=two)
        self.assert_stops("it may be other now", EMPTY, swapped, start=two)

    def test_a_name_that_may_have_been_passed_on_is_not_trusted_where_the_rows_prove_nothing(self):
        for names in "id qty paid total", "id total qty paid":
            start, others = orders(names), names.replace(" paid", "")
            legacy = ["ALTER TABLE orders RENAME paid TO legacy", *add_field(f"{others} legacy", "paid")]
            at_once = rebuild(declare(names.replace("paid", "legacy") + " paid"), "*, 0", "orders")
            reset = ["ALTER TABLE orders DROP paid", *add_field(others, "paid")]
            swapped = swap("ALTER TABLE orders RENAME {} TO {}", "qty", "paid") + add_field("id total qty paid", "vip")
            for mistake, migration in ((UNPAY, legacy), (UNPAY, at_once), (UNPAY, reset), ("DELETE FROM orders WHERE paid", reset),
                                       ("UPDATE orders SET paid = qty", swapped)):
                self.assert_stops("orders.paid cannot be told", mistake, migration, start=start)
            self.assert_stops("cannot be told", ZERO, swapped, start=start)
            self.assert_follows("DELETE FROM orders WHERE id = 2", legacy, start=start)
        self.assert_stops("item.name cannot be told", UPDATE, ["ALTER TABLE item ADD twin TEXT", *rebuild(f"{COLUMNS}, twin TEXT", "id, name, note, name")])

    def test_a_field_can_be_added_after_a_mistake_that_made_columns_alike(self):
        for names in "id qty paid total", "id total qty paid":
            for mistake in UNPAY, ZERO, "UPDATE orders SET paid = qty":
                self.assert_follows(mistake, add_field(names, "vip"), start=orders(names))
        twice = add_field("id qty paid total", "vip") + add_field("id qty paid total vip", "big")
        self.assert_follows(ZERO, twice, start=orders("id qty paid total"))
        self.assert_follows(UNPAY, ["ALTER TABLE orders RENAME paid TO done"], add_field("id qty total done", "vip"),
                            start=orders("id qty paid total"))
        self.assert_follows(EMPTY, ["ALTER TABLE item ADD n", "CREATE INDEX i ON item(n)", "CREATE TABLE other(x)"])

    def test_a_column_in_doubt_does_no_harm_if_all_readings_agree(self):
        start = [*orders("id total qty paid"), UNPAY]
        for mistake in "DELETE FROM orders WHERE id = 2", "UPDATE orders SET total = total + 1":
            self.assert_follows(mistake, ["ALTER TABLE orders RENAME paid TO legacy", *add_field("id total qty legacy", "paid")], start=start)

    def test_tables_that_are_renamed_and_rebuilt_together_are_told_apart(self):
        links = "CREATE TABLE {0}_{1}(id integer NOT NULL PRIMARY KEY, {0}_id bigint NOT NULL REFERENCES {0}(id), tag_id bigint NOT NULL)"
        start, migration = orders("id qty paid total"), ["ALTER TABLE orders RENAME TO purchase"]
        for n, field in enumerate(["tags", "marks"]):
            start += [links.format("orders", field), f"INSERT INTO orders_{field} SELECT id, 9 - id, id % 3 + {n} FROM orders"]
            migration += [links.format("purchase", field), f"INSERT INTO purchase_{field} SELECT * FROM orders_{field}", f"DROP TABLE orders_{field}"]
        start += ["CREATE TABLE unused(id integer PRIMARY KEY, total)"]
        migration += [*add_field("id qty paid total", "vip", "purchase"), "CREATE TABLE unrelated(id integer PRIMARY KEY)", "DROP TABLE unused"]
        self.c.sql("PRAGMA foreign_keys = OFF")
        for mistake in UNPAY, "DELETE FROM orders_tags WHERE id = 2", "DELETE FROM orders_marks WHERE id = 2":
            self.assert_follows(mistake, migration, start=start)

    def test_a_few_rows_show_no_rule_for_many_and_what_is_assumed_is_said(self):
        start, most = orders("id qty paid total"), "DELETE FROM orders WHERE id > 2"
        added, fill = add_field("id qty paid total", "big"), "UPDATE orders SET big = 1 WHERE total < 4"
        for migrations in [[*added, fill]], [added], [["ALTER TABLE orders ADD big DEFAULT 0", fill]]:
            self.assert_stops("orders (id=3) cannot come back: its big cannot be told", most, *migrations, start=start)
        self.assert_follows(most, ["ALTER TABLE orders ADD big DEFAULT 0"], start=start)
        for mistake, n_notes in ("DELETE FROM orders WHERE id > 4", 1), (UNPAY, 0):
            txid, _ = self.play(start, mistake, [added])
            for flags, code in ([], 1), (["--sql"], 0), (["--yes"], 0):
                self.assertEqual(self.cli(txid, *flags, code=code).stderr.count("are assumed to have big = 0"), n_notes)

    def test_old_values_do_not_go_into_another_column_or_table(self):
        drop = "ALTER TABLE item DROP note"
        for migrations in ([[drop], ["ALTER TABLE item ADD note TEXT"]], [[drop, "ALTER TABLE item ADD other TEXT"]],
                           [rebuild(COLUMNS.replace("note TEXT", "note INT"), "*")]):
            self.assert_stops("item.note cannot be told", EMPTY, *migrations)
        self.assert_stops("item.note cannot be told", DELETE, rebuild(f"{COLUMNS}, n", "id, name, upper(note), 0"))
        self.assert_stops("table item has been dropped", DELETE, ["DROP TABLE item"])
        self.assert_stops("item has its rows", DELETE, ["DROP TABLE item"], ITEMS[:1])
        self.assert_stops("item has its rows", EMPTY, ["DROP TABLE item"], [f"CREATE TABLE item({COLUMNS}, n)"])
        self.assert_stops("other has its rows", EMPTY, ["DROP TABLE item", f"CREATE TABLE other({COLUMNS})"])
        self.assert_follows(DELETE, ["ALTER TABLE item RENAME TO past"], ITEMS[:1])

    def test_a_value_that_cannot_be_told_stops_only_rows_that_come_back(self):
        add, fill = "ALTER TABLE item ADD n", "UPDATE item SET n = id * 2"
        self.assert_follows(UPDATE, [add, fill])
        self.assert_follows(UPDATE, [add], [fill], flags=["--merge"])
        self.assert_follows(DELETE, [add], ["UPDATE item SET n = 1 WHERE id = 1"])
        for mistake, *migrations in ((DELETE, [add, fill]), (DELETE, [add], [fill]),
                                     (EMPTY, rebuild(f"{COLUMNS}, n NOT NULL", "*, 0")),
                                     (EMPTY, rebuild(f"{COLUMNS}, n DEFAULT CURRENT_TIME", "*, 0")),
                                     ("DELETE FROM item WHERE id > 1", rebuild(f"{COLUMNS}, n DEFAULT 0", "*, id"))):
            self.assert_stops("item (id=2) cannot come back: its n cannot be told", mistake, *migrations)
        self.assert_stops("new column n depends on the version", UPDATE, [f"{add} DEFAULT 2.0"])

    def test_later_writes_conflict_on_either_side_of_a_migration(self):
        there_and_back = [["UPDATE item SET note = note || '?'"], ["UPDATE item SET note = rtrim(note, '?')"]]
        migration = rebuild("n, id INTEGER PRIMARY KEY, title TEXT, note TEXT", "1, *")
        for migrations in [*there_and_back, migration], [migration, *there_and_back], [migration, ["UPDATE item SET n = 2"]]:
            self.assert_stops("has changed since, in transaction", UPDATE, *migrations)
            self.assert_follows(UPDATE, *migrations, flags=["--merge"])

    def test_a_migrated_parent_is_the_same_and_so_is_a_reuse_of_its_id(self):
        start = [*ITEMS, "CREATE TABLE part(owner REFERENCES item)", "INSERT INTO part VALUES (5)"]
        reuse = [["DELETE FROM item WHERE id = 5"], ["INSERT INTO item VALUES (5, 'stranger', '')"]]
        self.c.sql("PRAGMA foreign_keys = OFF")
        renamed = ["ALTER TABLE item RENAME TO thing"]
        for migrations in [renamed], one_by_one(rebuild(f"n, {COLUMNS}", "1, *")), [renamed + rebuild(COLUMNS, "*", "thing")]:
            self.assert_follows("DELETE FROM part", *migrations, start=start)
            self.assert_stops("part (rowid=1) cannot come back", "DELETE FROM part", *reuse, *migrations, start=start)
        self.assert_stops("cannot follow table item", "DELETE FROM part", rebuild(f"n, {COLUMNS}", "1, id + 2, name, note"), start=start)

    def test_a_trigger_may_differ_only_in_renamed_names(self):
        trigger = "CREATE TRIGGER t AFTER UPDATE ON item BEGIN SELECT new.{} FROM item; END"
        start = [*ITEMS, trigger.format("name")]
        self.assert_follows(DELETE, ["ALTER TABLE item RENAME name TO title", "ALTER TABLE item RENAME TO thing"], start=start)
        self.assert_stops("trigger t has been altered", DELETE, ["ALTER TABLE item ADD n", "DROP TRIGGER t", trigger.format("note")], start=start)

    def test_table_takes_either_name_and_so_does_a_script(self):
        txid, expected = self.play(ITEMS, DELETE, [["ALTER TABLE item RENAME TO thing", "ALTER TABLE thing ADD n DEFAULT 1"]])
        self.assertEqual(*(self.cli(txid, "--table", name, "--sql").stdout for name in ("item", "thing")))
        self.assertEqual(self.shell(self.cli(txid, "--table", "item", "--sql").stdout).returncode, 0)
        self.assert_rows(expected)

    def test_a_range_around_a_migration_is_undone_in_two_parts(self):
        first, expected = self.play(ITEMS, UPDATE, [["ALTER TABLE item RENAME name TO title"]])
        last = self.commit("UPDATE item SET title = ''")
        self.assert_refuses(f"{first}..{last}", f"transaction {first + 1} changed the schema", "after it first")
        self.undo(last)
        self.undo(first)
        self.assert_rows(expected)

    def test_random_migrations_give_the_rows_without_the_mistake_or_a_refusal(self):
        print(f"TEST_SEED={SEED}")
        rng, n_undone = random.Random(SEED), 0
        for _ in range(60):
            migrations, is_plain = random_migrations(rng)
            mistake = rng.choice([DELETE, EMPTY, UPDATE, "UPDATE item SET id = 4 WHERE id = 5", "DELETE FROM item WHERE id > 1",
                                  *(f"UPDATE item SET {alike}" for alike in ALIKE)])
            with self.subTest(mistake=mistake, migrations=migrations):
                txid, expected = self.play(ITEMS, mistake, migrations)
                before, done = rows_of(self.c.sql), self.cluster.cli("undo", self.database, str(txid), "--yes")
                is_refused = "by hand" in done.stderr or "has changed since" in done.stderr  # a copy can swap the values in place
                self.assertTrue(done.returncode == 0 or (not is_plain and is_refused), done.stderr)
                self.assert_rows(before if done.returncode else expected)
                n_undone += done.returncode == 0
        self.assertGreater(n_undone, 3)


if __name__ == "__main__":
    harness.main()
