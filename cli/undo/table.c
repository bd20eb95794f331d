/* What an undo knows about a table; see undo.h. */
#include <search.h>
#include <stdlib.h>
#include <string.h>

#include "cli/undo/undo.h"
#include "lib/dialect/term.h"

struct named
{
    const char *name;
    void *value;
};

static int compare_entries(const void *a, const void *b)
{
    const struct named *x = a, *y = b;

    return x->name == y->name ? 0 : sqlite3_stricmp(x->name, y->name);
}

void undo_map_put(void **map, const char *name, void *value)
{
    struct named *e = must(malloc(sizeof *e));

    *e = (struct named){name, value};
    must(tsearch(e, map, compare_entries));
}

void *undo_map_get(void *const *map, const char *name)
{
    struct named **found = tfind(&(struct named){.name = name}, map, compare_entries);

    return found != NULL ? (*found)->value : NULL;
}

void undo_copy_schema(struct undo *u)
{
    undo_exec(u, "DELETE FROM undo_schema; INSERT INTO undo_schema SELECT *, rtrim(lower(name), 'eisy'), "
                 "rootpage = 0 AND sql LIKE 'CREATE VIRTUAL%', rootpage = 0 AND (sql LIKE '%rowid%' OR sql LIKE '%docid%' "
                 "OR lower(sql) GLOB '*[^a-z_]oid[^a-z_]*') FROM main.sqlite_schema");
}

void undo_add_column(struct undo_columns *list, struct undo_column column)
{
    list->of = must(realloc(list->of, (list->n + 1) * sizeof column));
    list->of[list->n++] = column;
}

const struct undo_column *undo_find_column(const struct undo_columns *list, const char *name)
{
    for (unsigned i = 0; i < list->n; i++) {
        if (sqlite3_stricmp(list->of[i].name, name) == 0) {
            return &list->of[i];
        }
    }
    return NULL;
}

static void add_hidden_rowid(struct undo *u, struct undo_table *t)
{
    json_t *free_names = undo_query(u, "SELECT * FROM (VALUES ('rowid'), ('_rowid_'), ('oid')) "
                                       "WHERE column1 NOT IN (SELECT lower(name) "
                                       "FROM pragma_table_xinfo(%Q, 'main'))", t->name);
    struct undo_column rowid = {undo_first(free_names), "BINARY", 0};

    if (json_array_size(free_names) == 0) {
        undo_refuse(u, "%s has columns named rowid, _rowid_ and oid, so SQL cannot address its rows",
                    t->name);
    }
    t->has_hidden_rowid = true;
    undo_add_column(&t->stored, rowid);
    undo_add_column(&t->written, rowid);
    undo_add_column(&t->address, rowid);
}

void undo_read_columns(struct undo *u, struct undo_table *t)
{
    const char *name = t->name;
    /* `hidden` is 2 for a VIRTUAL generated column, and 3 for a STORED one. */
    json_t *columns = undo_query(u, "SELECT name, nullif(hidden, 0) FROM pragma_table_xinfo(%Q, 'main') "
                                    "WHERE hidden <> 2", name);
    /* The primary key's index. In a table with a rowid, that follows as a column without a name. */
    json_t *key = undo_query(u, "SELECT x.name, x.coll FROM pragma_index_list(%Q, 'main') l, "
                                "pragma_index_xinfo(l.name, 'main') x WHERE l.origin = 'pk' "
                                "AND (x.key OR x.cid = -1) ORDER BY x.seqno", name);
    json_t *row;
    size_t i;

    if (json_array_size(columns) == 0 && t->kind == KIND_ORDINARY) {
        undo_refuse(u, "SQLite %s cannot parse table %s: " DIALECT_ADVICE_FOR_COMMANDS, sqlite3_libversion(), name);
    }
    if (json_array_size(key) == 0) { /* an INTEGER PRIMARY KEY has no index */
        key = undo_query(u, "SELECT name, 'BINARY' FROM pragma_table_xinfo(%Q, 'main') WHERE pk", name);
    }
    if (json_array_size(key) == 0 || undo_cell(json_array_get(key, json_array_size(key) - 1), 0) == NULL) {
        add_hidden_rowid(u, t);
    }
    json_array_foreach(columns, i, row) {
        struct undo_column c = {undo_cell(row, 0), "BINARY", t->stored.n};

        undo_add_column(&t->stored, c);
        if (undo_cell(row, 1) == NULL) {
            undo_add_column(&t->written, c);
        }
    }
    json_array_foreach(key, i, row) {
        const struct undo_column *c = undo_find_column(&t->stored, undo_cell(row, 0));

        if (c != NULL) {
            undo_add_column(&t->key, (struct undo_column){c->name, undo_cell(row, 1), c->place});
        }
    }
    for (i = 0; i < t->key.n && !t->has_hidden_rowid; i++) {
        undo_add_column(&t->address, t->key.of[i]);
    }
    if (t->key.n == 0 && t->has_hidden_rowid) {
        undo_add_column(&t->key, t->address.of[0]);
    }
}

void undo_table_close(struct undo_table *t)
{
    for (unsigned i = 0; i < t->n_groups; i++) {
        free(t->groups[i].of);
    }
    for (unsigned i = 0; i < t->n_indexes; i++) {
        free(t->indexes[i].inputs.of);
    }
    json_decref(t->added);
    free(t->groups);
    free(t->indexes);
    free(t->stored.of);
    free(t->written.of);
    free(t->key.of);
    free(t->address.of);
}

struct undo_table *undo_find_table(const struct undo *u, const char *name)
{
    return undo_map_get(&u->tables_by_name, name);
}

bool undo_writes(const struct undo_table *t)
{
    return t != NULL && (t->kind == KIND_ORDINARY || t->kind == KIND_DOCUMENTS);
}

bool undo_has_only_rowid(const struct undo_table *t)
{
    return t->has_hidden_rowid && t->key.of[0].place == 0;
}

const char *undo_chosen_table(const struct undo *u, unsigned i)
{
    const char *renamed = undo_present_name(u, u->args->tables[i], (long long)u->first - 1);

    return renamed != NULL ? renamed : u->args->tables[i];
}

bool undo_includes(const struct undo *u, const char *table)
{
    for (unsigned i = 0; i < u->args->n_tables; i++) {
        if (sqlite3_stricmp(undo_chosen_table(u, i), table) == 0) {
            return true;
        }
    }
    return u->args->n_tables == 0;
}

/* RENAME rewrites the names in triggers. */
static bool is_same_but_for_names(struct undo *u, const char *table, const char *then, const char *now)
{
    while (*then != '\0' && *now != '\0') {
        const char *a = undo_next_token(u, &then), *b = undo_next_token(u, &now);

        if (strcmp(a, b) != 0 && sqlite3_stricmp(undo_present_name(u, a, (long long)u->last), b) != 0 &&
            sqlite3_stricmp(undo_present_column(u, table, a), b) != 0) {
            return false;
        }
    }
    return *then == *now;
}

/* Indexes may differ, because SQLite maintains and enforces them. A new trigger would miss the undo, and
 * whatever it maintains would be wrong from then on. */
void undo_compare_schema(struct undo *u, const char *table, const char *old_name)
{
    const char *was = old_name != NULL ? old_name : table;
    json_t *now = undo_query(u, "SELECT type || ' ' || name, sql FROM undo_schema WHERE type IN "
                                "(%Q, 'trigger') AND tbl_name = %Q", old_name == NULL ? "table" : "", table);
    json_t *then = must(json_object()), *events = undo_map_get(&u->old_schema, was), *v;
    const char *object;
    size_t i;

    json_array_foreach(events, i, v) {
        object = undo_text(u, "%s %s", json_text(v, "type", ""), json_text(v, "name", ""));
        json_object_set(then, object, old_name == NULL || !undo_is_of_table(v) ? json_at(v, "after") : NULL);
    }
    json_array_foreach(now, i, v) {
        json_t *sql = json_object_get(then, undo_cell(v, 0));

        if (sql == NULL || !is_same_but_for_names(u, was, json_text(sql, "", ""), undo_cell(v, 1))) {
            undo_refuse(u, "the schema of %s differs: %s has been %s since", table, undo_cell(v, 0),
                        sql != NULL ? "altered" : "created");
        }
        json_object_del(then, undo_cell(v, 0));
    }
    json_object_foreach(then, object, v) {
        undo_refuse(u, "the schema of %s differs: %s has been dropped or renamed since", table, object);
    }
    json_decref(then);
}

bool undo_schema_mentions(struct undo *u, const char *name, const char *condition)
{
    json_t *row, *objects = undo_query(u, "SELECT sql FROM undo_schema WHERE sql NOT NULL AND (%s)", condition);
    size_t i;

    json_array_foreach(objects, i, row) {
        const char *sql = undo_cell(row, 0);

        if (term_mentions((struct term){sql, sql + strlen(sql)}, name)) {
            return true;
        }
    }
    return false;
}

/* ---- Pieces of SQL ------------------------------------------------------------------------- */

const char *undo_row_name(struct undo *u, const struct undo_table *t, const char *column)
{
    const char *pair = undo_text(u, "$q || '=' || quote(%s)", column);

    return undo_text(u, "'%q (' || %s || ')'", t->target, undo_list(u, &t->key, pair, " || ', ' || "));
}

const char *undo_look_up(struct undo *u, const struct undo_table *t, const char *expressions)
{
    return undo_text(u, "(SELECT %s FROM main.\"%w\" m WHERE %s)", expressions, t->name,
                     undo_list(u, &t->address, "m.$n = s.$s COLLATE $c", " AND "));
}

const char *undo_is_among(struct undo *u, const struct undo_table *t, const char *images)
{
    return undo_text(u, "(%s) IN (SELECT %s FROM temp.%s)",
                     t->kind == KIND_DOCUMENTS ? "m.rowid" : undo_list(u, &t->address, "m.$n", ", "),
                     undo_list(u, &t->address, "$s COLLATE $c", ", "), images);
}

const char *undo_differs(struct undo *u, const struct undo_table *t, const char *other)
{
    const char *pattern = undo_text(u, "typeof(%s) <> typeof(s.$s) OR +%s <> s.$s COLLATE BINARY", other, other);

    if (!t->has_real_zero || !sqlite3_compileoption_used("ENABLE_MATH_FUNCTIONS")) {
        return pattern;
    }
    /* No operator tells 0.0 from -0.0. */
    return undo_text(u, "%s OR s.$s = 0 AND atan2(%s, -1) <> atan2(s.$s, -1)", pattern, other);
}

const char *undo_list_spooled(struct undo *u, const struct undo_table *t, const struct undo_columns *columns,
                              const char *pattern)
{
    struct undo_columns found = {0};
    const char *list;

    for (unsigned i = 0; i < columns->n; i++) {
        const struct undo_column *c = undo_find_column(&t->stored, columns->of[i].name);

        if (c != NULL) {
            undo_add_column(&found, (struct undo_column){c->name, columns->of[i].collation, c->place});
        }
    }
    list = found.n == columns->n && found.n > 0 ? undo_list(u, &found, pattern, ", ") : NULL;
    free(found.of);
    return list;
}

bool undo_has_own_values(struct undo *u, const struct undo_table *t, const struct undo_columns *columns,
                         enum image image)
{
    enum image other = image == BEFORE ? AFTER : BEFORE;
    const char *list = undo_list_spooled(u, t, columns, "$s, typeof($s)");

    if (t->n_rows[image] == 0 || t->n_rows[other] == 0 || list == NULL) {
        return t->n_rows[image] > 0;
    }
    return json_array_size(undo_query(u, "SELECT %s FROM temp.%s EXCEPT SELECT %s FROM temp.%s LIMIT 1",
                                      list, t->spool[image], list, t->spool[other])) > 0;
}
