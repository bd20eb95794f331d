/* Ids that may have passed to another row, where parents.c cannot know: the foreign key is not declared, or one
 * transaction has deleted a row and reused its id, which looks like an update. An id is an integer primary key, or
 * else a hidden rowid. What a column refers to, and which row is the same, are guesses that --trust-ids turns off.
 *
 * undo_ids has each id that its first owner has left: that row as JSON, when it left, and when the row that has the
 * id now took it, or 0; and whether most of their values are equal. undo_marks says by which columns an owner is
 * recognised. undo_firsts has the lowest id that was inserted into each table. */
#include <stdlib.h>

#include "cli/undo/undo.h"

#define UNLESS_TRUSTED "; if you have checked that this is not so, add --trust-ids"

enum { CHILD, COLUMN, PARENT, IS_NAMED }; /* the cells of a guess */

/* A column refers to the table that its foreign key or its name names. Without one, it may refer to any table of
 * the mistake, unless it is the row's own id. In its own table, or with a DEFAULT, its name has to suggest an id.
 * is_named is 2 for a foreign key and 1 for a name, which may only be a prefix if it is the own table's.
 * The parent NULL stands for any other table of the mistake. Tables are found by the parts of the columns' names. */
static const char select_guesses[] =
    "WITH t(name) AS (SELECT %Q), part(stem) AS (SELECT lower(substr(c.name, 1, 256)) FROM t, pragma_table_info(t.name, 'main') c "
    "  UNION SELECT substr(stem, instr(stem, '_') + 1) FROM part UNION SELECT substr(stem, 1, length(stem) - 1) FROM part), "
    "p(name) AS (SELECT NULL UNION ALL SELECT name FROM undo_schema WHERE type = 'table' AND rootpage > 0 AND (stem IN part "
    "  OR name IN (SELECT name FROM t UNION SELECT \"table\" FROM t, pragma_foreign_key_list(t.name, 'main')))), "
    "pair AS (SELECT c.*, p.name AS parent, p.name IS t.name AS is_own, coalesce("
    "  (SELECT 2 * max(p.name = \"table\" COLLATE NOCASE) FROM pragma_foreign_key_list(t.name, 'main') WHERE \"from\" = c.name),"
    "  '_' || c.name LIKE '%%/_' || rtrim(lower(p.name), 'eisy') || '%%' ESCAPE '/' "
    "  AND (c.name LIKE '%%id' OR length(c.name) <= length(p.name)), 0) AS is_named "
    "  FROM t, pragma_table_info(t.name, 'main') c, p) "
    "SELECT (SELECT * FROM t), name, parent, nullif(is_named, 0) FROM pair WHERE NOT (pk AND is_own) AND (is_named "
    "  OR (is_own OR parent IS NULL) "
    "  AND name NOT IN (SELECT name FROM pair WHERE is_named > (is_own AND NOT pk)) AND NOT (name LIKE 'id' AND pk) "
    "  AND (name LIKE '%%id' OR name LIKE '%%parent%%' OR NOT is_own AND coalesce(dflt_value, 'NULL') LIKE 'NULL'))";

/* Marks are UNIQUE columns, and those whose values seldom repeat. Few rows cannot show that: then only one text counts.
 * A table WITHOUT ROWID whose key has a collation has no ids, and may be unreadable here. */
static void watch(struct undo *u, const char *table)
{
    if (undo_map_get(&u->watched_by_name, table) != NULL) {
        return;
    }
    json_t *columns = undo_query(u,
        "SELECT name, NOT pk AND name IN (SELECT x.name FROM pragma_index_list(%Q, 'main') l, "
        "  pragma_index_info(l.name, 'main') x WHERE l.\"unique\" GROUP BY l.name HAVING count(*) = 1) IS 1 AS is_unique, "
        "NOT pk AND (dflt_value IS NULL OR dflt_value LIKE '%%(%%' OR dflt_value LIKE 'CURRENT%%') "
        "FROM pragma_table_info(%Q, 'main') WHERE NOT EXISTS (SELECT 1 FROM pragma_index_xinfo(%Q, 'main') "
        "  WHERE key AND coll <> 'BINARY') ORDER BY is_unique DESC, cid", table, table, table);

    undo_add_column(&u->watched, (struct undo_column){.name = table});
    undo_map_put(&u->watched_by_name, table, columns);
    for (size_t i = 0; i < json_array_size(columns); i++) {
        json_t *c = json_array_get(columns, i);

        undo_query(u, "INSERT INTO undo_marks SELECT %Q, %Q, %s OR %s AND (SELECT count(DISTINCT x) >= 0.9 * count(x) AND "
                      "(count(x) >= 10 OR max(typeof(x)) IS 'text' AND NOT EXISTS (SELECT 1 FROM undo_marks WHERE tab = %Q AND is_mark)) "
                      "FROM (SELECT \"%w\" COLLATE BINARY AS x FROM main.\"%w\" LIMIT 1000))",
                   table, undo_cell(c, 0), undo_cell(c, 1), undo_cell(c, 2), table, undo_cell(c, 0), table);
    }
}

static bool is_of_mistake(const struct undo_table *t)
{
    return undo_writes(t) || (t != NULL && t->kind == KIND_EXCLUDED);
}

/* True if the guess is of any other table, and that is one. */
static bool may_mean(json_t *guess, const char *table)
{
    return undo_cell(guess, PARENT) == NULL && sqlite3_stricmp(undo_cell(guess, CHILD), table) != 0;
}

void undo_watch_ids(struct undo *u)
{
    json_t *open[2] = {}; /* the first and the last guess without a parent: of two tables, if any two are */

    undo_exec(u, "CREATE TEMP TABLE undo_ids(tab, id INT, owner, left_at, taken_at, is_alike, PRIMARY KEY (tab, id));"
                 "CREATE TEMP TABLE undo_firsts(tab PRIMARY KEY, id INT);"
                 "CREATE TEMP TABLE undo_marks(tab, name, is_mark, PRIMARY KEY (tab, name))");
    u->guesses = must(json_array());
    for (const struct undo_table *t = u->tables; t != NULL && !u->args->trust_ids; t = t->next) {
        json_t *guesses = t->n_rows[BEFORE] > 0 ? undo_query(u, select_guesses, t->name) : NULL;

        for (size_t i = 0; i < json_array_size(guesses); i++) {
            json_t *guess = json_array_get(guesses, i);

            json_array_append(u->guesses, guess);
            if (undo_cell(guess, PARENT) != NULL) {
                watch(u, undo_cell(guess, PARENT));
            } else {
                open[open[0] != NULL] = guess;
            }
        }
    }
    for (const struct undo_table *t = u->tables; t != NULL && open[0] != NULL; t = t->next) {
        if (is_of_mistake(t) && (may_mean(open[0], t->name) || (open[1] != NULL && may_mean(open[1], t->name))) &&
            undo_call(u, "SELECT 1 FROM undo_schema WHERE name = ? AND type = 'table' AND rootpage > 0", "t", t->name) > 0) {
            watch(u, t->name);
        }
    }
}

/* An update counts as leaving and arriving. Within one transaction or in a repair, one mark shows the first owner.
 * So does a text in a column that has been dropped or renamed since. */
void undo_see_id(struct undo *u, const char *table, const struct undo_change *c)
{
    static const char *const steps[] = {
        "INSERT INTO undo_ids VALUES (?1, ?6, ?2, ?4, 0, 0) ON CONFLICT DO UPDATE SET taken_at = 0 WHERE ?3 IS NULL",
        "DELETE FROM undo_ids WHERE tab = ?1 AND id = ?6 AND (owner = ?3 OR (left_at = ?4 OR ?5) AND EXISTS (SELECT 1 "
        "FROM json_each(owner) a CROSS JOIN json_each(?3) b WHERE coalesce((SELECT is_mark FROM undo_marks WHERE tab = ?1 "
        "AND name = a.key), a.type = 'text') AND a.key = b.key AND a.value = b.value COLLATE NOCASE))",
        ("UPDATE undo_ids SET taken_at = ?4, is_alike = (SELECT avg(a.value IS b.value) > 0.5 FROM json_each(owner) a "
         "CROSS JOIN json_each(?3) b USING (key)) WHERE tab = ?1 AND id = ?6 AND taken_at = 0"),
        "INSERT INTO undo_firsts VALUES (?1, ?6) ON CONFLICT DO UPDATE SET id = min(id, excluded.id)"};
    json_t *key = json_object_get(c->json, "key"), *id = json_object_iter_value(json_object_iter(key));
    char *before = json_dumps(c->images[BEFORE], JSON_COMPACT), *after = json_dumps(c->images[AFTER], JSON_COMPACT);

    if (json_object_size(key) != 1 || !(json_is_integer(id) || json_object_get(id, "integer") != NULL)) {
        id = before == NULL || after == NULL ? json_object_get(c->json, "rowid") : NULL;
    }
    for (int i = before != NULL ? 0 : 1; id != NULL && i < (after == NULL ? 1 : before != NULL ? 3 : 4); i++) {
        undo_bind(u, steps[i], 6, id);
        undo_call(u, steps[i], "tttii", table, before, after, c->txid, (long long)c->is_repair);
    }
    free(before);
    free(after);
}

/* An expression for the id of a row. column is a pattern for undo_list. */
static const char *id_of(struct undo *u, const struct undo_table *t, const char *column)
{
    const char *key = t->key.n == 1 ? undo_list(u, &t->key, column, "") : "NULL";

    return undo_text(u, "iif(typeof(%s) = 'integer', %s, %s)", key, key,
                     t->has_hidden_rowid ? undo_list(u, &t->address, column, "") : "NULL");
}

/* SQLite reuses only the highest id. So a row was updated, not replaced, if it kept most of its values and a row
 * with a higher id existed throughout. */
static void forget_updates(struct undo *u, const struct undo_table *t)
{
    undo_exec(u, undo_text(u,
        "DELETE FROM undo_ids WHERE tab = %Q AND is_alike AND left_at = taken_at AND id < (SELECT max(x) FROM (SELECT %s "
        "AS x FROM main.\"%w\" m) WHERE x NOT IN (SELECT id FROM undo_ids WHERE tab = %Q) "
        "AND x >= (SELECT id FROM undo_firsts WHERE tab = %Q) IS NOT 1)",
        t->name, id_of(u, t, "m.$n"), t->name, t->name, t->name));
}

/* A condition on undo_ids: the undo gives the id back to its first owner. */
static const char *id_goes_back(struct undo *u, const struct undo_table *parent)
{
    return !undo_writes(parent) ? "0" : undo_text(u, "taken_at <= %llu AND id IN (SELECT %s FROM temp.%s) IS 1",
                                                  (unsigned long long)u->last, id_of(u, parent, "$s"), parent->spool[AFTER]);
}

/* Old children must not go to a new parent. Nor must new children go to an old parent whose own were deleted. */
static void collect_guess(struct undo *u, json_t *guess, const char *parent_name)
{
    struct undo_table now = {.name = parent_name, .kind = KIND_EXCLUDED};
    const struct undo_table *child = undo_find_table(u, undo_cell(guess, CHILD)), *parent = undo_find_table(u, now.name);
    const struct undo_column *c = undo_find_column(&child->stored, undo_cell(guess, COLUMN));
    unsigned long long last = u->last;

    if (c == NULL || undo_call(u, "SELECT 1 FROM undo_ids WHERE tab = ? AND taken_at > 0", "t", now.name) == 0) {
        return;
    }
    const char *taken = undo_text(u, "SELECT id FROM undo_ids WHERE tab = %Q AND taken_at > 0", now.name);
    const char *goes_back = id_goes_back(u, parent);

    undo_read_columns(u, &now);
    forget_updates(u, &now);
    if (undo_cell(guess, IS_NAMED) == NULL) { /* the mistake has freed the id, and most of the column's values are ids */
        taken = undo_text(u,
            "%s AND left_at <= %llu AND (SELECT avg(x IN (SELECT id FROM undo_ids WHERE tab = %Q UNION ALL SELECT %s "
            "FROM main.\"%w\" m) IS 1) > 0.5 FROM (SELECT DISTINCT c%u + 0 AS x FROM temp.%s WHERE x > 0))",
            taken, last, now.name, id_of(u, &now, "m.$n"), now.name, c->place, child->spool[BEFORE]);
    }
    undo_table_close(&now);
    if (undo_cell(guess, IS_NAMED) != NULL && undo_writes(parent)) {
        undo_collect(u, parent->name, undo_text(u,
            "SELECT s.id, %s || ' cannot come back: rows of %q may belong to another row with its id" UNLESS_TRUSTED "' "
            "FROM temp.%s s WHERE %s IN (%s AND %s AND +id IN (SELECT c%u + 0 FROM temp.%s WHERE id NOT IN "
            "(SELECT id FROM temp.%s)) AND +id IN (SELECT m.\"%w\" + 0 FROM main.\"%w\" m WHERE iif(%s, 0, 1)))",
            undo_row_name(u, parent, "s.$s"), child->target, parent->spool[BEFORE], id_of(u, parent, "s.$s"), taken,
            goes_back, c->place, child->spool[BEFORE], child->spool[AFTER], c->name, child->name,
            undo_is_among(u, child, child->spool[AFTER])));
    }
    undo_collect(u, child->name, undo_text(u,
        "SELECT s.id, %s || ' cannot come back: its %q=' || quote(s.c%u) || ' may now mean another row of %q" UNLESS_TRUSTED
        "' FROM temp.%s s WHERE s.c%u IN (%s AND NOT (%s)) AND s.c%u IS NOT (SELECT c%u FROM temp.%s WHERE id = s.id)",
        undo_row_name(u, child, "s.$s"), c->name, c->place, parent_name, child->spool[BEFORE], c->place, taken,
        goes_back, c->place, c->place, child->spool[AFTER]));
}

/* Few tables have an id that the mistake has freed and another row keeps. Only those are paired with each guess. */
void undo_collect_guesses(struct undo *u)
{
    struct undo_columns freed = {0};
    json_t *guess;
    size_t i;

    for (unsigned k = 0; k < u->watched.n; k++) {
        const struct undo_table *t = undo_find_table(u, u->watched.of[k].name);

        if (is_of_mistake(t) &&
            undo_number(undo_query(u, "SELECT 1 FROM undo_ids WHERE tab = %Q AND taken_at > 0 AND left_at <= %llu AND NOT (%s) LIMIT 1",
                                   u->watched.of[k].name, (unsigned long long)u->last, id_goes_back(u, t))) > 0) {
            undo_add_column(&freed, u->watched.of[k]);
        }
    }
    json_array_foreach(u->guesses, i, guess) {
        if (undo_cell(guess, PARENT) != NULL) {
            collect_guess(u, guess, undo_cell(guess, PARENT));
        }
        for (unsigned k = 0; k < freed.n; k++) {
            if (may_mean(guess, freed.of[k].name)) {
                collect_guess(u, guess, freed.of[k].name);
            }
        }
    }
    free(freed.of);
}
