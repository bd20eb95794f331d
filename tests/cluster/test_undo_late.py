#!/usr/bin/python3
"""Undoing a mistake after others have written on: ranges, --merge, --skip-conflicts, and reused keys."""
import json
import os
import random
import re
import subprocess

import harness
from consumer import series
from suite import SEED
from test_undo import NOTES, UndoTest, index_triggers

MANUAL = (harness.SOURCE / "doc/reference/backup.md").read_text()
USERS = ["CREATE TABLE user(id INTEGER PRIMARY KEY, email UNIQUE, login)",
         "INSERT INTO user VALUES (1, 'a', 0), (2, 'b', 0), (3, 'c', 0)"]
ACCOUNTS = ["CREATE TABLE account(id INTEGER PRIMARY KEY, name)",
            "CREATE TABLE note(id INTEGER PRIMARY KEY, owner REFERENCES account ON DELETE CASCADE, text)",
            "INSERT INTO account VALUES (1, 'first'), (2, 'leaver')",
            "INSERT INTO note VALUES (1, 1, 'mine'), (2, 2, 'private')"]
LEAVE, JOIN = "DELETE FROM account WHERE id = 2", "INSERT INTO account(name) VALUES ('newcomer')"
STRANGER = "INSERT INTO account(email) VALUES ('stranger')"


def undone_by_model(mistake, since, merges):
    """Of one row's versions, each a tuple or None. Returns the result, and whether the row is in conflict."""
    before, after, now = mistake[0], mistake[-1], since[-1]
    if before == after:
        return now, False
    if all(version == after for version in since):
        return before, False
    if not merges or None in mistake + since:
        return now, True
    mistaken = [i for i, value in enumerate(before) if value != after[i]]
    if any(version[i] != after[i] for version in since for i in mistaken):
        return now, True
    return tuple(before[i] if i in mistaken else value for i, value in enumerate(now)), False


class TestLate(UndoTest):
    nodes = 1

    def rows(self, table):
        self.position()
        return self.c.sql(f"SELECT * FROM {table} ORDER BY 1")

    def skip(self, txids, *flags):
        """Returns the names of the rows that it has left."""
        result = json.loads(self.cli(txids, "--skip-conflicts", *flags, "--yes", "-o", "json").stdout)
        return sorted(reason.split(")")[0] + ")" for reason in result["skipped"])

    # ---- Ranges, merging and skipping -----------------------------------------

    def test_random_histories_are_undone_as_by_a_model(self):
        print(f"TEST_SEED={SEED}")
        rng = random.Random(SEED)

        def versions(table, n):
            states = [{k: tuple(rest) for k, *rest in self.rows(table)}]
            for _ in range(n):
                k, v = rng.randrange(8), rng.randrange(3)
                self.commit("INSERT INTO other VALUES (0)", rng.choice([
                    f"INSERT OR IGNORE INTO {table} VALUES ({k}, {v}, {v}, {v})", f"DELETE FROM {table} WHERE k = {k}",
                    *(f"UPDATE {table} SET {column} = {v} WHERE k BETWEEN {k} AND {k + 2}" for column in "xyz")]))
                states.append({k: tuple(rest) for k, *rest in self.rows(table)})
            return states
        self.commit("CREATE TABLE other(x)")
        for i in range(24):
            table, merges = f"t{i}", ["--merge"] * (i % 4 > 0)
            self.commit(f"CREATE TABLE {table}(k INTEGER PRIMARY KEY, x, y, z) {'WITHOUT ROWID' * (i % 2)}",
                        f"{series(6)} INSERT INTO {table} SELECT i, 0, 0, 0 FROM series")
            first = self.commit(f"INSERT INTO {table} VALUES (99, 0, 0, 0)")
            mistake, since = versions(table, 5), versions(table, 5)
            model = {k: undone_by_model([s.get(k) for s in mistake], [s.get(k) for s in since], merges) for k in range(8)}
            self.assertEqual(self.skip(f"{first}..{first + 5}", "--table", table, *merges),
                             [f"{table} (k={k})" for k, (_, conflicts) in model.items() if conflicts])
            self.assertEqual(self.rows(table), [(k, *row) for k, (row, _) in model.items() if row])
            self.assertEqual((self.position(), len(self.rows("other"))), (first + 11, 10 * (i + 1)))

    def test_a_refusal_names_the_flags_that_would_help(self):
        self.commit(*USERS)
        txid = self.commit("UPDATE user SET email = NULL")
        self.commit("UPDATE user SET email = 'new' WHERE id = 1")
        self.assertNotIn("--merge", self.assert_refuses(txid, "--skip-conflicts"))
        self.commit("UPDATE user SET login = 1 WHERE id = 2")
        self.assert_refuses(txid, "--skip-conflicts", "--merge")
        self.assertIn("no such table: usr", self.cli(txid, "--table", "usr", code=1).stderr)
        script = self.cli(txid, "--merge", "--skip-conflicts", "--sql")
        self.assertIn("user (id=1) has changed", script.stderr)
        self.assertEqual(self.shell(script.stdout).returncode, 0)
        self.assertEqual(self.rows("user"), [(1, "new", 0), (2, "b", 1), (3, "c", 0)])
        self.assertNotIn("--skip-conflicts", self.assert_refuses(txid, "every row", "an undo or a restore"))
        self.cli(txid, "--skip-conflicts", "--yes", code=1)

    def test_what_is_written_while_it_asks_is_merged_or_skipped(self):
        self.commit(*USERS)
        with self.asking(self.commit("UPDATE user SET email = NULL"), b"y\n", 0, "user (id=1) has changed",
                         "--merge", "--skip-conflicts"):
            self.commit("UPDATE user SET email = 'new' WHERE id = 1")
            self.commit("UPDATE user SET email = NULL, login = 1")
        self.assertEqual(self.rows("user"), [(1, None, 1), (2, "b", 1), (3, "c", 1)])

    def test_replace_counts_as_an_update(self):
        self.commit("CREATE TABLE t(k TEXT PRIMARY KEY, x, y)", "INSERT INTO t VALUES ('a', 1, 1)")
        txid = self.commit("REPLACE INTO t VALUES ('a', 0, 1)")
        self.commit("REPLACE INTO t VALUES ('a', 0, 2)")
        self.undo(txid, "--merge")
        self.assertEqual(self.rows("t"), [("a", 1, 2)])

    def test_the_inputs_of_a_computed_value_are_not_mixed(self):
        self.commit("CREATE TABLE t(id INTEGER PRIMARY KEY, a, b, c, d, s AS (a || b) STORED, v AS (lower(a || c)))",
                    "CREATE INDEX i ON t(v, d)", f"{series(3)} INSERT INTO t SELECT i, 1, 1, 1, 1 FROM series")
        txid = self.commit("UPDATE t SET a = 0")
        self.commit(*(f"UPDATE t SET {column} = 2 WHERE id = {i}" for i, column in enumerate("bcd", 1)))
        self.assertEqual(self.skip(txid, "--merge"), ["t (id=1)", "t (id=2)"])
        self.assertEqual(self.rows("t")[2], (3, 1, 1, 1, 2, "11", "11"))

    def test_rows_that_would_break_constraints_are_skipped_with_their_dependants(self):
        self.commit(*USERS, "CREATE TABLE post(id INTEGER PRIMARY KEY, author REFERENCES user)",
                    "INSERT INTO post VALUES (1, 1), (2, 2)")
        txid = self.commit("DELETE FROM post", "DELETE FROM user", "INSERT INTO user(id) VALUES (4), (5)")
        self.commit("INSERT INTO user VALUES (6, 'a', 0)", "INSERT INTO post VALUES (3, 4)")
        self.assertEqual(self.skip(txid), ["post (id=1)", "user (id=1)", "user (id=4)"])
        self.assertEqual(([row[0] for row in self.rows("user")], self.rows("post")), ([2, 3, 4, 6], [(2, 2), (3, 4)]))

    def test_a_full_text_table_follows_the_chosen_table_or_has_to_be_chosen(self):
        for options, remove, more in [
                (", content=note", "INSERT INTO search(search, rowid, text) VALUES ('delete', old.id, old.text)", []),
                ("", "DELETE FROM search WHERE rowid = old.id", ["--table", "search"])]:
            self.commit(NOTES[0], f"CREATE VIRTUAL TABLE search USING fts5(text{options})",
                        *index_triggers(remove, "INSERT INTO search(rowid, text) VALUES (new.id, new.text)"), NOTES[1])
            txid = self.commit("DELETE FROM note")
            self.commit("INSERT INTO note VALUES (1, 'water')")
            if more:
                self.assertIn("add --table search", self.cli(txid, "--table", "note", code=1).stderr)
            self.skip(txid, "--table", "note", *more)
            self.assert_finds("tea", [3])
            self.commit("DROP TABLE note", "DROP TABLE search")

    # ---- The history decides --------------------------------------------------

    def test_a_value_that_was_chosen_again_stays_unless_those_writes_are_undone(self):
        self.commit(*USERS, f"{series(2000)} INSERT INTO user SELECT i + 3, i, 0 FROM series")
        before = self.rows("user")
        first, second, third = (self.commit(f"UPDATE user SET login = {n}") for n in (1, 2, 1))
        self.undo(self.commit("DELETE FROM user"))
        self.assert_refuses(first, f"has changed since, in transaction {third}")
        for txid in third, second, first:
            self.undo(txid)
        self.assertEqual(self.rows("user"), before)

    def test_rows_do_not_go_to_a_parent_that_has_reused_an_id(self):
        self.commit(*ACCOUNTS)
        txid = self.commit("DELETE FROM note")
        self.commit(LEAVE)
        last = self.commit(JOIN)
        self.assert_refuses(txid, "note (id=2) cannot come back")
        self.cli(txid, "--allow-orphans", "--yes", code=1)
        self.assertEqual(self.skip(f"{txid}..{last}", "--table", "note"), ["note (id=2)"])
        self.assertEqual(self.rows("note"), [(1, 1, "mine")])

    def test_nor_to_the_rows_of_a_new_table_of_that_name(self):
        self.commit(*ACCOUNTS)
        txid = self.commit("DELETE FROM note WHERE id = 1")
        for sql in "DROP TABLE account", ACCOUNTS[0], JOIN:
            self.commit(sql)
        self.assert_refuses(txid, "note (id=1) cannot come back")

    def test_nor_do_the_new_parent_s_rows_go_to_the_old_one(self):
        self.commit(*ACCOUNTS)
        first, last = self.commit(LEAVE, "DELETE FROM note"), self.commit(JOIN)
        self.commit("INSERT INTO note VALUES (3, 2, 'of the newcomer')")
        self.assertEqual(self.skip(f"{first}..{last}"), ["account (id=2)", "note (id=2)"])

    def test_a_parent_that_was_updated_migrated_or_brought_back_is_the_same(self):
        self.commit(*ACCOUNTS)
        txid = self.commit("DELETE FROM note")
        self.commit("UPDATE account SET name = upper(name)")
        left = self.commit(LEAVE)
        self.undo(self.commit(JOIN))
        self.undo(left)
        self.commit("ALTER TABLE account DROP name")
        self.undo(txid)
        self.assertEqual(len(self.rows("note")), 2)

    def test_a_rowid_that_the_schema_uses_is_a_key(self):
        self.commit("CREATE TABLE t AS SELECT 'old' AS x", "CREATE VIEW v AS SELECT rowid, x FROM t")
        txid = self.commit("DELETE FROM t")
        self.commit("INSERT INTO t VALUES ('new')")
        self.assert_refuses(txid, "t (rowid=1) cannot come back")

    def test_nor_does_a_row_go_back_to_a_rowid_that_it_has_left(self):
        self.commit("CREATE TABLE t(k TEXT PRIMARY KEY, x)", "INSERT INTO t VALUES ('a', 1)")
        txid = self.commit("UPDATE t SET x = 0")
        self.commit("REPLACE INTO t VALUES ('a', 0)", "CREATE VIEW v AS SELECT rowid FROM t")
        self.assert_refuses(txid, "replaced since")
        self.commit("DROP VIEW v")
        self.undo(txid)
        self.assertEqual(self.c.sql("SELECT rowid, x FROM t"), [(2, 1)])

    def test_a_repair_that_brings_another_owner_of_the_id_is_a_reuse(self):
        self.commit(*ACCOUNTS)
        left, joined, txid = map(self.commit, (LEAVE, JOIN, "DELETE FROM note"))
        self.undo(joined)
        self.undo(left)
        self.assert_refuses(txid, "note (id=2) cannot come back")

    def test_a_child_that_has_chosen_the_new_parent_keeps_it(self):
        self.commit(*ACCOUNTS)
        first = self.commit(LEAVE, "DELETE FROM note WHERE id = 2", "UPDATE note SET text = ''")
        self.commit(JOIN)
        self.commit("UPDATE note SET owner = '2'")
        self.assertEqual(self.skip(f"{first}..{first + 1}", "--merge"), ["account (id=2)", "note (id=2)"])

    def test_a_swapped_unique_key_goes_back_unless_it_has_new_children(self):
        self.commit(*USERS, "CREATE TABLE mail(recipient REFERENCES user(email))", "INSERT INTO mail VALUES ('a')")
        swap = "UPDATE user SET email = 'x' WHERE id = 1", "UPDATE user SET email = 'a' WHERE id = 2"
        self.undo(self.commit(*swap))
        txid = self.commit(*swap)
        self.commit("INSERT INTO mail VALUES ('a')")
        self.assert_refuses(txid, "user (id=1) cannot come back")

    def test_a_row_whose_key_has_changed_is_skipped_whole(self):
        for table, key, more in ("a", "INTEGER", ""), ("b", "INT", ", x = 0"):
            self.commit(f"CREATE TABLE {table}(k {key} PRIMARY KEY, x)",
                        f"INSERT INTO {table} VALUES (1, 1), (2, 2), (3, 3)")
            txid = self.commit(f"UPDATE {table} SET k = k + 10{more}")
            self.commit(f"INSERT INTO {table} VALUES (1, 'new')", f"UPDATE {table} SET x = 'new' WHERE k = 12")
            self.assertEqual(len(self.skip(txid)), 4)
            self.assertEqual([k for k, _ in self.rows(table)], [1, 3, 11, 12])

    def test_rows_without_a_key_are_neither_mixed_nor_doubled(self):
        self.commit('CREATE TABLE "t"(name, email)', "INSERT INTO t(rowid, name, email) VALUES (2, 'a', 1), (3, 'b', 2)")
        txid = self.commit("UPDATE t SET email = 0")
        self.c.sql("VACUUM")
        self.cli(txid, "--merge", "--skip-conflicts", "--yes", code=1)
        txid = self.commit("DELETE FROM t")
        self.commit("INSERT INTO t VALUES ('b', 0)")
        self.commit("CREATE TABLE n AS SELECT * FROM t")
        self.commit("DROP TABLE t")
        self.commit("ALTER TABLE n RENAME TO t")
        self.assertEqual(self.skip(txid), ["t (rowid=2)"])

    def test_an_index_can_prove_that_nocase_is_sqlite_s_own(self):
        self.commit("CREATE TABLE t(x COLLATE NOCASE PRIMARY KEY)",
                    "INSERT INTO t VALUES ('Özil'), ('émile'), ('_'), ('z')")
        txid = self.commit("DELETE FROM t")
        self.commit("INSERT INTO t VALUES ('ähre')")
        self.undo(txid)

    # ---- Ids that may have passed to another row ------------------------------

    def accounts(self, account, reference, *rows):
        """Ann is the last account, so SQLite reuses her id. She has one note."""
        self.commit("DROP TABLE IF EXISTS note", "DROP TABLE IF EXISTS account", f"CREATE TABLE account({account})",
                    f"CREATE TABLE note(id INTEGER PRIMARY KEY, {reference}, text)", *rows,
                    "INSERT INTO account(email) VALUES ('ann')", "INSERT INTO note VALUES (1, last_insert_rowid(), 'private')")

    def test_rows_do_not_go_to_a_stranger_without_a_foreign_key(self):
        with_id, with_rowid = "id INTEGER PRIMARY KEY, email", "email TEXT PRIMARY KEY"
        for account, reference, flags in [
                (with_rowid, "account_id", []), (with_rowid, "note_owner_id", []), ("email", "owner TEXT", []),
                (with_id, "account_id", ["--skip-conflicts"]), (with_id, "owner", ["--skip-conflicts"]),
                (with_id, "accountId DEFAULT 0", ["--table", "note"]), (with_id, "owner", ["--table", "note"])]:
            with self.subTest(f"{account}; {reference}; {flags}"):
                self.accounts(account, reference)
                txid = self.commit("DELETE FROM note", "DELETE FROM account")
                self.commit(STRANGER)
                done = self.cluster.cli("undo", self.database, str(txid), "--yes", *flags)
                self.assertRegex(done.stderr, r"note \(id=1\) cannot come back.*account.*--trust-ids")
                self.assertEqual((done.returncode, self.rows("note")), (1, []))
                self.undo(txid, "--trust-ids", *flags)
                self.assertEqual(len(self.rows("note")), 1)

    def test_nor_among_many_tables(self):
        """More than a request can name. A trigger spells its table in capitals, and a column has the name in its middle."""
        def each(sql):
            return [sql.format(i) for i in range(150)]
        self.commit(*each("CREATE TABLE x{}(id INTEGER PRIMARY KEY, n DEFAULT 0)"), *each("INSERT INTO x{} VALUES (7, 7)"),
                    "CREATE TRIGGER idle AFTER DELETE ON X3 BEGIN SELECT 1; END")
        self.assert_undoes(*each("UPDATE x{} SET n = n + 1"))
        txid = self.commit(*each("UPDATE x{} SET n = n + 1"))
        self.commit("UPDATE x149 SET n = 0")
        self.commit("UPDATE x149 SET n = 8")
        self.assert_refuses(txid, "x149 (id=7) has changed since")
        for reference, leaves_later in ("owner", False), ("first_Account_id", True):
            self.accounts("id INTEGER PRIMARY KEY, email", reference)
            leave = ["DELETE FROM account"]
            txid = self.commit(*each("DELETE FROM x{}"), "DELETE FROM note", *leave * (not leaves_later))
            self.commit(*leave, STRANGER, *each("INSERT INTO x{} VALUES (8, 8)"))
            self.assertRegex(self.cli(txid, "--yes", "--skip-conflicts").stdout, r"note \(id=1\) cannot come back.*account")

    def test_nor_to_one_that_took_the_id_in_one_later_transaction_or_in_two(self):
        others = f"{series(20)} INSERT INTO account(email) SELECT 'user' || i FROM series"
        for reference in "owner REFERENCES account", "account_id":
            for more, rows in [("", []), (", plan DEFAULT 'free'", []), (", plan", [others])]:
                leave, plans = "DELETE FROM account WHERE email = 'ann'", ["UPDATE account SET plan = 'free'"] * bool(more)
                for later in [(leave, STRANGER, *plans)], [(leave,), (STRANGER,)]:
                    self.accounts("id INTEGER PRIMARY KEY, email" + more, reference, *rows)
                    txid = self.commit("DELETE FROM note", *plans)
                    for statements in later:
                        self.commit(*statements)
                    self.assertIn("note (id=1) cannot come back", self.cli(txid, "--table", "note", "--yes", code=1).stderr)

    def test_nor_to_a_stranger_in_their_own_table_or_one_who_comes_while_it_asks(self):
        self.commit("CREATE TABLE post(id INTEGER PRIMARY KEY, parent_id, text)",
                    "INSERT INTO post VALUES (1, NULL, 'question'), (2, 1, 'answer'), (3, NULL, 'other')")
        with self.asking(self.commit("DELETE FROM post"), b"y\n", 0, "post (id=2) cannot come back", "--skip-conflicts"):
            self.commit("INSERT INTO post(text) VALUES ('new')")
        self.assertEqual(self.rows("post"), [(1, None, "new"), (3, None, "other")])

    def test_a_mistake_that_replaced_the_parent_is_undone_unless_the_stranger_has_rows(self):
        self.accounts("id INTEGER PRIMARY KEY, email", "owner REFERENCES account")
        mistake = "DELETE FROM note", "DELETE FROM account", STRANGER
        self.assert_undoes(*mistake)
        txid = self.commit(*mistake)
        self.commit("INSERT INTO note VALUES (2, 1, 'of the stranger')")
        self.assert_refuses(txid, "account (id=1) cannot come back", "--trust-ids")

    def test_an_updated_parent_is_the_same_below_a_row_that_has_stayed(self):
        for later in [], ["DELETE FROM account WHERE id = 2"], ["DELETE FROM account WHERE id = 2", STRANGER]:
            self.accounts("id INTEGER PRIMARY KEY, email, plan DEFAULT 'free'", "owner REFERENCES account")
            self.commit("INSERT INTO account(email) VALUES ('bob')")
            txid = self.commit("DELETE FROM note")
            self.commit("UPDATE account SET email = 'new' WHERE id = 1")
            for statement in later:
                self.commit(statement)
            if later:
                self.assert_refuses(txid, "note (id=1) cannot come back")
            else:
                self.undo(txid)

    def test_a_parent_that_keeps_a_value_of_its_own_is_the_same(self):
        others = f"{series(20)} INSERT INTO account(email, born) SELECT 'user' || i, i FROM series"
        for columns, rows, later in [("email, born", [], "UPDATE account SET born = 1"),
                                     ("born UNIQUE DEFAULT 0, email", [], "UPDATE account SET email = 'new'"),
                                     ("email, born DEFAULT (abs(-99))", [others], "UPDATE account SET email = 'new' || id"),
                                     ("email, born", [], "REPLACE INTO account VALUES (1, 'ann', 5)")]:
            for key in "INTEGER PRIMARY KEY", "INT PRIMARY KEY DEFAULT 1":
                if not rows or "INTEGER" in key:
                    self.accounts(f"id {key}, {columns}", "owner REFERENCES account", *rows)
                    txid = self.commit("DELETE FROM note")
                    self.commit(later)
                    self.undo(txid)

    def test_other_integers_are_not_taken_for_ids(self):
        self.commit("CREATE TABLE account(email TEXT PRIMARY KEY)", "CREATE TABLE shop(id INTEGER PRIMARY KEY)",
                    "CREATE TABLE sale(id INTEGER PRIMARY KEY, shop_id, seller REFERENCES shop, price, is_open DEFAULT 0)",
                    "INSERT INTO account VALUES ('ann')", "INSERT INTO shop VALUES (1)",
                    "INSERT INTO sale VALUES (1, 1, 1, 1, 1), (2, 1, 1, 250, 1), (3, 1, 1, 900, 1)")
        txid = self.commit("DELETE FROM sale", "DELETE FROM account")
        self.commit(STRANGER)
        self.undo(txid)

    # ---- Cost and advice ------------------------------------------------------

    def test_old_statistics_cost_nothing(self):
        shapes = ["a INTEGER PRIMARY KEY, b, c, d, x)", "a, b, c, d, x REFERENCES t0, PRIMARY KEY(a, b, c, d))",
                  "a PRIMARY KEY REFERENCES t0, b, c, d, x) WITHOUT ROWID", "a, b, c, d, x)"]

        def each(sql):
            return [sql.format(f"t{i}", shape) for i, shape in enumerate(shapes)]

        def cpu_seconds(*analyze):
            self.commit(*each("DROP TABLE IF EXISTS {}"), *each("CREATE TABLE {}({}"),
                        *each("INSERT INTO {} VALUES (0, 0, 0, 0, 0)"), *analyze,
                        *each(series(6000) + " INSERT INTO {} SELECT i, i, i, i, i FROM series"))
            txid = self.commit(*each("DELETE FROM {} WHERE a % 2"), *each("UPDATE {} SET x = 0"))
            start = sum(os.times()[2:4])
            self.undo(txid, "--merge", "--skip-conflicts")
            return sum(os.times()[2:4]) - start
        self.assertLess(cpu_seconds("ANALYZE"), 2 * cpu_seconds())

    def run_as_printed(self, command):
        done = subprocess.run(command, shell=True, cwd=self.cluster.base, capture_output=True, text=True,
                              timeout=60 * harness.SLOWNESS, stdin=subprocess.DEVNULL,
                              env=harness.child_environment({"PATH": f"{harness.CLI.parent}:{os.environ['PATH']}"}))
        self.assertEqual(done.returncode, 0, command + done.stderr)

    def test_the_printed_commands_work(self):
        self.commit(*NOTES)
        commands = re.findall(rf": ({re.escape(str(harness.CLI))} .*)", self.assert_refuses(self.commit("DROP TABLE note")))
        self.assertEqual(len(commands), 2)
        for command in commands:
            self.run_as_printed(command)
        self.assertEqual(self.client(1, "NEW").one("SELECT count(*) FROM note"), 3)

    def test_the_manual_gets_a_dropped_table_back(self):
        self.c.sql("PRAGMA foreign_keys = ON")
        self.commit("CREATE TABLE note(id TEXT PRIMARY KEY, [the text], size AS (length([the text])) STORED)",
                    "CREATE INDEX i ON note(size)", "CREATE TABLE tag(note REFERENCES note ON DELETE CASCADE)",
                    "CREATE TRIGGER t AFTER INSERT ON note BEGIN INSERT INTO tag VALUES (new.id); END",
                    "INSERT INTO note(rowid, id, [the text]) VALUES (3, 'a', X'00ff'), (7, 'b', 0.1 + 0.2)")
        schema = "(SELECT sql FROM sqlite_schema)"
        before, txid = (self.rows(schema), self.content()), self.commit("DROP TABLE note")
        for command in re.findall(r"(?m)^\$ (.*)", MANUAL.split("To get a dropped table back")[1].split("```")[1]):
            self.run_as_printed(command.replace(" app ", f" {self.database} ").replace("5120", f"{txid} --yes"))
        recipe = MANUAL.split("```sql")[1].split("```")[0].replace("5119", str(txid - 1))
        self.assertEqual(self.shell(f".cd {self.cluster.base}{recipe}").stderr, "")
        self.assertEqual((self.rows(schema), self.content()), before)

    def test_the_manual_copies_all_old_rows_or_fails(self):
        txid = self.commit(ACCOUNTS[1], "INSERT INTO note VALUES (1, 7, 'kept'), (2, 7, 'lost')")
        before = self.rows("note")
        recipe = "\n".join(re.findall(r"(?m)^(?:sqlite|   \.\.\.)> (.*)", MANUAL)).replace("'10 minutes ago'", str(txid))
        self.commit("REPLACE INTO note VALUES (2, 8, 'new')")
        self.assertIn("UNIQUE constraint failed", self.shell(recipe).stderr)
        self.commit("DELETE FROM note WHERE id = 2")
        self.assertEqual((self.shell(recipe).stderr, self.rows("note")), ("", before))


if __name__ == "__main__":
    harness.main()
