/* What a migration has done to a table's columns; see migrations.c.
 *
 * The history has pages, not statements: two swapped names look like two moved columns, and a dropped and an added
 * column like a renamed one. So the table is compared with its successor, in the moments before and after. */
#include <string.h>

#include "cli/backup/import.h"
#include "cli/undo/undo.h"
#include "lib/base/sql_token.h"
#include "lib/btree/change.h"

/* The cells of a column. KIND has a character each for its place in the key, how it is generated, and its affinity. */
enum { NAME, KIND, IS_REQUIRED, DEFAULT, TYPE };

struct comparison
{
    struct undo past;           /* has the tables as temp.old and temp.new */
    json_t *old, *new;          /* their columns */
    const char *key[2];         /* of a row `a` of temp.old, and of a row `b` of temp.new */
    long long key_shape[2];     /* a digest of its columns' kinds, and of the use of rowids */
    long long n_rows;           /* that are in both */
    long long n_statements;     /* that changed the schema, if the table has stayed in place; else 0 */
    bool is_only_altered;
};

static const char *cell(json_t *columns, size_t i, size_t what)
{
    return undo_cell(json_array_get(columns, i), what);
}

/* The number of columns if there is none of that name. */
static size_t find(json_t *columns, const char *name)
{
    size_t i = 0;

    while (i < json_array_size(columns) && sqlite3_stricmp(cell(columns, i, NAME), name) != 0) {
        i++;
    }
    return i;
}

/* Returns its columns. A copy has new rowids, so rows without a key are numbered. */
static json_t *open_table(struct comparison *c, enum image image, const char *name)
{
    const char *schema = image == BEFORE ? "past" : "main";
    const char *key = undo_first(undo_query(&c->past, "SELECT group_concat(printf('%c.\"%%w\"', name)) FROM (SELECT name FROM "
                                            "pragma_table_info(%Q, %Q) WHERE pk ORDER BY pk)", "ab"[image], name, schema));

    c->key[image] = key[0] != '\0' ? key : image == BEFORE ? "a._rowid_" : "b._rowid_";
    undo_query(&c->past, "CREATE TEMP %s %s AS SELECT * FROM %s.\"%w\" %s", key[0] != '\0' ? "VIEW" : "TABLE",
               image == BEFORE ? "old" : "new", schema, name, key[0] != '\0' ? "" : "NOT INDEXED");
    json_t *columns = undo_query(&c->past,
        "SELECT name, pk || hidden || CASE WHEN type LIKE '%%INT%%' THEN 'n' WHEN type LIKE '%%CHAR%%' OR type LIKE '%%CLOB%%' "
        "OR type LIKE '%%TEXT%%' THEN 't' WHEN type LIKE '%%BLOB%%' OR type = '' THEN 'b' WHEN type LIKE '%%REAL%%' OR type "
        "LIKE '%%FLOA%%' OR type LIKE '%%DOUB%%' THEN 'r' ELSE 'n' END, \"notnull\", coalesce(dflt_value, 'NULL'), type "
        "FROM pragma_table_xinfo(%Q, %Q) WHERE hidden <> 2", name, schema);

    c->key_shape[image] = undo_number(undo_query(&c->past, "SELECT count(*) FROM pragma_index_list(%Q, %Q) l, "
        "pragma_index_xinfo(l.name, %Q) WHERE origin = 'pk' AND cid = -1", name, schema, schema));
    for (size_t i = 0; i < json_array_size(columns); i++) {
        c->key_shape[image] ^= *cell(columns, i, KIND) != '0' ? undo_digest(json_array_get(json_array_get(columns, i), KIND)) : 0;
    }
    return columns;
}

/* A query with that expression over `a` and `b` as x, for each old row. It is NULL if the row has gone. */
static const char *pairs(struct comparison *c, const char *expression)
{
    return undo_text(&c->past, "(SELECT (SELECT %s FROM temp.new b WHERE (%s) = (%s)) AS x FROM temp.old a)", expression,
                     c->key[AFTER], c->key[BEFORE]);
}

/* NULLs may have given way to NOT NULL, which also keeps them from coming back. */
static bool keeps_values(struct comparison *c, size_t i, size_t k)
{
    const char *a = cell(c->old, i, NAME), *b = cell(c->new, k, NAME);
    const char *differs = undo_text(&c->past, "(+a.\"%w\" IS NOT +b.\"%w\" COLLATE BINARY) AND (a.\"%w\" NOT NULL OR NOT %s)",
                                    a, b, a, cell(c->new, k, IS_REQUIRED));

    return strcmp(cell(c->old, i, KIND), cell(c->new, k, KIND)) == 0 &&
           undo_number(undo_query(&c->past, "SELECT 1 FROM %s WHERE x LIMIT 1", pairs(c, differs))) == 0;
}

/* True if the rows that are in both tables have more than one value in this column of `a` or `b`. */
static bool varies(struct comparison *c, char row, const char *name)
{
    return json_array_size(undo_query(&c->past, "SELECT DISTINCT x FROM %s WHERE x NOT NULL LIMIT 2",
                                      pairs(c, undo_text(&c->past, "quote(%c.\"%w\")", row, name)))) > 1;
}

/* True if it took no more statements than RENAME and ADD COLUMN need. Then no column has moved. */
static bool is_only_altered(const struct comparison *c, const struct undo_migration *m)
{
    size_t n_old = json_array_size(c->old), n_new = json_array_size(c->new);
    long long n = strcmp(m->old_name, m->name) != 0;

    for (size_t k = 0; k < n_new; k++) {
        n += find(c->old, cell(c->new, k, NAME)) == n_old && find(c->new, cell(c->old, k, NAME)) == n_new;
    }
    return c->n_statements > 0 && c->n_statements <= n && n_old <= n_new;
}

/* The new column with its type and values, or NULL. That is where the statements or the names say, or else the only
 * one that has those values. A name proves nothing if several ALTERs may have passed it on. */
static const char *find_successor(struct comparison *c, size_t i)
{
    size_t at = c->is_only_altered ? i : find(c->new, cell(c->old, i, NAME)), n = json_array_size(c->new), n_found = 0;

    if (at < n && (at == i || c->n_statements < 2) && keeps_values(c, i, at)) {
        return cell(c->new, at, NAME);
    }
    for (size_t k = varies(c, 'a', cell(c->old, i, NAME)) ? 0 : n; k < n; k++) {
        if (keeps_values(c, i, k) && n_found++ == 0) {
            at = k;
        }
    }
    return n_found == 1 ? cell(c->new, at, NAME) : NULL;
}

/* A row that comes back gets the value that all other rows got. One row shows no rule, so then only a DEFAULT will do. */
static void add_column(struct comparison *c, struct undo_migration *m, size_t k)
{
    const char *name = cell(c->new, k, NAME), *by_default = cell(c->new, k, DEFAULT), *doubt = NULL;
    const char *value = undo_text(&c->past, "SELECT b.\"%w\" FROM temp.old a CROSS JOIN temp.new b ON (%s) = (%s)", name,
                                  c->key[AFTER], c->key[BEFORE]);
    bool is_literal = (*sql_token_end(by_default) == '\0' && sqlite3_strnicmp(by_default, "CURRENT_", 8) != 0) ||
                      by_default[strspn(by_default, "+-.0123456789")] == '\0';
    bool has_default = is_literal && (*cell(c->new, k, IS_REQUIRED) == '0' || !sql_is(by_default, "NULL"));

    if (c->n_rows < 2 && has_default) {
        undo_query(&c->past, "CREATE TEMP TABLE d%d(x DEFAULT %s); INSERT INTO d%d DEFAULT VALUES", (int)k, by_default, (int)k);
        has_default = !json_array_size(undo_query(&c->past, "%s WHERE b.\"%w\" IS NOT (SELECT +x FROM d%d)", value, name,
                                                  (int)k));
        value = undo_text(&c->past, "SELECT x FROM d%d", (int)k);
    }
    if (cell(c->new, k, KIND)[1] == '0' && (c->n_rows < 2 ? !has_default : varies(c, 'b', name))) { /* else it is generated */
        doubt = c->n_rows < 2 ? "was added, and neither a DEFAULT nor other rows show its value"
                              : "was added with a value for each row";
    }
    if (c->n_statements > 0 && row_default_is_unsure(by_default, cell(c->new, k, TYPE))) {
        m->doubt = undo_text(&c->past, "the DEFAULT of its new column %s depends on the version of SQLite", name);
    }
    sqlite3_stmt *row = undo_prepare(&c->past, m->name, value);
    json_t *fill = sqlite3_step(row) == SQLITE_ROW ? undo_value_of(row, 0) : json_null();

    json_object_set_new(m->added, name, json_pack("{s:o, s:I, s:I, s:s*}", "fill", fill, "added_at", m->arrived_at,
                                                  "n_rows", c->n_rows, "doubt", doubt));
    if (sqlite3_finalize(row) != SQLITE_OK) {
        undo_fail(&c->past, m->name);
    }
}

/* Returns the number of columns outside the key that have a successor. */
static unsigned compare_columns(struct comparison *c, struct undo_migration *m)
{
    json_t *taken = must(json_object());
    unsigned n_kept = 0;

    for (size_t i = 0; i < json_array_size(c->old); i++) {
        const char *name = find_successor(c, i);
        bool is_key = *cell(c->old, i, KIND) != '0';

        if (name == NULL ? is_key : json_object_get(taken, name) != NULL) {
            m->doubt = undo_text(&c->past, "nothing shows what became of its column %s", cell(c->old, i, NAME));
        }
        n_kept += name != NULL && !is_key;
        json_object_set_new(taken, name, json_true());
        json_object_set_new(m->successors, cell(c->old, i, NAME), name != NULL ? json_string(name) : json_null());
    }
    for (size_t k = 0; k < json_array_size(c->new); k++) {
        if (json_object_get(taken, cell(c->new, k, NAME)) == NULL) {
            add_column(c, m, k);
        }
    }
    json_decref(taken);
    return n_kept;
}

/* A table has stayed in place if it has its row of sqlite_schema and its root page. */
static void compare_tables(struct comparison *c, struct undo_migration *m)
{
    const char *in_place = undo_first(undo_query(&c->past, "SELECT b.name FROM past.sqlite_schema a JOIN main.sqlite_schema b ON "
        "(a.rowid, a.rootpage) = (b.rowid, b.rootpage) WHERE a.name = %Q AND a.type = 'table' AND b.type = 'table'", m->old_name));

    if (strcmp(in_place, m->name) == 0) {
        c->n_statements = undo_number(undo_query(&c->past, "PRAGMA main.schema_version")) -
                          undo_number(undo_query(&c->past, "PRAGMA past.schema_version"));
    } else if (in_place[0] != '\0' && m->left_at == m->arrived_at) {
        m->doubt = undo_text(&c->past, "it may be %s now, and another table has its name", in_place);
    }
    c->is_only_altered = is_only_altered(c, m);
    c->n_rows = undo_number(undo_query(&c->past, "SELECT count(x) FROM %s", pairs(c, "1")));
    long long n_most = undo_number(undo_query(&c->past, "SELECT max((SELECT count(*) FROM old), (SELECT count(*) FROM new))"));
    bool shares_only_key = compare_columns(c, m) == 0 && json_object_size(m->added) > 0 &&
                           json_object_size(m->successors) + json_object_size(m->added) > json_array_size(c->new);
    bool needs_rows = m->is_guess && (strcmp(m->old_name, m->name) != 0 || json_object_size(m->added) > 0);

    if (!c->is_only_altered && (n_most > 0 || needs_rows) && (c->n_rows <= n_most / 2 || shares_only_key)) {
        m->doubt = undo_text(&c->past, "it was dropped or rewritten, and nothing shows that %s has its rows", m->name);
    }
}

static void compare_moments(struct undo *u, struct undo_migration *m)
{
    struct comparison c = {.past = {.args = u->args, .label = m->old_name, .pool = u->pool}};
    const char *why = undo_open_past(u, &c.past, (uint64_t)m->arrived_at);
    char path[DB_PATH_BYTES] = "";

    json_array_append_new(u->pool, m->added = must(json_object()));
    json_array_append_new(u->pool, m->successors = must(json_object()));
    if (why != NULL || !query(u->db, undo_text(u, "SELECT flotilla_at(%lld)", m->left_at - 1), path, sizeof path)) {
        undo_refuse(u, "cannot compare %s before and after its migration: %s; try another node with --node", m->old_name,
                    why != NULL ? why : sqlite3_errmsg(u->db));
    }
    c.past.rc = u->rc;
    undo_query(&c.past, "ATTACH %Q AS past", path);
    c.old = open_table(&c, BEFORE, m->old_name);
    c.new = open_table(&c, AFTER, m->name);
    if (c.key_shape[BEFORE] == c.key_shape[AFTER]) {
        compare_tables(&c, m);
    } else {
        m->doubt = "its primary key has changed";
    }
    u->rc = c.past.rc;
    undo_disconnect(&c.past);
}

void undo_compare_successor(struct undo *u, struct undo_migration *m, bool must_be_same)
{
    if (m->added == NULL && u->rc == CLI_OK) {
        compare_moments(u, m);
    }
    if (m->doubt != NULL) {
        m->successors = NULL;
    }
    if (m->doubt != NULL && must_be_same) {
        undo_refuse(u, "undo cannot follow table %s through transaction %lld: %s; " UNDO_BY_HAND, m->old_name,
                    m->left_at, m->doubt);
    }
}
