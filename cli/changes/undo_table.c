/* What an undo knows about a table; see undo.h. */
#include <stdlib.h>
#include <string.h>

#include "cli/changes/undo.h"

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

void undo_table_init(struct undo *u, struct undo_table *t, const char *name)
{
    /* `hidden` is 2 for a VIRTUAL generated column, and 3 for a STORED one. */
    json_t *columns = undo_query(u, "SELECT name, nullif(hidden, 0) FROM pragma_table_xinfo(%Q, 'main') "
                                    "WHERE hidden <> 2", name);
    /* The primary key's index. In a table with a rowid, that follows as a column without a name. */
    json_t *key = undo_query(u, "SELECT x.name, x.coll FROM pragma_index_list(%Q, 'main') l, "
                                "pragma_index_xinfo(l.name, 'main') x WHERE l.origin = 'pk' "
                                "AND (x.key OR x.cid = -1) ORDER BY x.seqno", name);
    json_t *row;
    size_t i;

    *t = (struct undo_table){.name = name, .target = name};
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
    sqlite3_finalize(t->insert[BEFORE]);
    sqlite3_finalize(t->insert[AFTER]);
    free(t->stored.of);
    free(t->written.of);
    free(t->key.of);
    free(t->address.of);
}

struct undo_table *undo_find_table(const struct undo *u, const char *name)
{
    struct undo_table *t = u->tables;

    while (t != NULL && sqlite3_stricmp(t->name, name) != 0) {
        t = t->next;
    }
    return t;
}

bool undo_writes(const struct undo_table *t)
{
    return t != NULL && (t->kind == KIND_ORDINARY || t->kind == KIND_DOCUMENTS);
}

/* Indexes may differ, because SQLite maintains and enforces them. A new trigger would miss the undo, and
 * whatever it maintains would be wrong from then on. */
void undo_compare_schema(struct undo *u, const char *table)
{
    json_t *now = undo_query(u, "SELECT type || ' ' || name, sql FROM main.sqlite_schema WHERE type IN "
                                "('table', 'trigger') AND tbl_name = %Q COLLATE NOCASE", table);
    json_t *then = must(json_object()), *v;
    const char *object;
    size_t i;

    json_array_foreach(u->old_schema, i, v) {
        if (sqlite3_stricmp(json_text(v, "table", ""), table) == 0) {
            object = undo_text(u, "%s %s", json_text(v, "type", ""), json_text(v, "name", ""));
            json_object_set(then, object, json_at(v, "after"));
        }
    }
    json_array_foreach(now, i, v) {
        json_t *sql = json_object_get(then, undo_cell(v, 0));

        if (!json_equal(sql, json_array_get(v, 1))) {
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

const char *undo_row_name(struct undo *u, const struct undo_table *t, const char *column)
{
    const char *pair = undo_text(u, "$q || '=' || quote(%s)", column);

    return undo_text(u, "'%q (' || %s || ')'", t->target, undo_list(u, &t->key, pair, " || ', ' || "));
}

const char *undo_is_among(struct undo *u, const struct undo_table *t, const char *images)
{
    return undo_text(u, "(%s) IN (SELECT %s FROM temp.%s)",
                     t->kind == KIND_DOCUMENTS ? "m.rowid" : undo_list(u, &t->address, "m.$n", ", "),
                     undo_list(u, &t->address, "$s COLLATE $c", ", "), images);
}

bool undo_has_own_values(struct undo *u, const struct undo_table *t, const struct undo_columns *columns,
                         enum image image)
{
    enum image other = image == BEFORE ? AFTER : BEFORE;
    const char *list = "0";

    if (t->n_rows[image] == 0 || t->n_rows[other] == 0) {
        return t->n_rows[image] > 0;
    }
    for (unsigned i = 0; i < columns->n; i++) {
        const struct undo_column *c = undo_find_column(&t->stored, columns->of[i].name);

        if (c == NULL) { /* a VIRTUAL generated column, whose values are not known */
            return true;
        }
        list = undo_text(u, "%s, c%u, typeof(c%u)", list, c->place, c->place);
    }
    return json_array_size(undo_query(u, "SELECT %s FROM temp.%s EXCEPT SELECT %s FROM temp.%s LIMIT 1",
                                      list, t->spool[image], list, t->spool[other])) > 0;
}
