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
    size_t anchor;              /* the last place of a new column that has proved to keep its name and values */
    bool is_in_place;           /* the table has kept its row of sqlite_schema and its root page */
    bool is_direct;             /* the migration had too few statements to replace a column under its name */
    bool is_only_altered;       /* it used only RENAME and ADD COLUMN, so no column has moved */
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

/* What the first row that is in both tables has in this new column, or else the value of a query. */
static json_t *first_value(struct comparison *c, const char *name, const char *fallback)
{
    sqlite3_stmt *row = undo_prepare(&c->past, name, undo_text(&c->past, "SELECT b.\"%w\" FROM temp.old a CROSS JOIN temp.new b "
                                     "ON (%s) = (%s) UNION ALL SELECT (%s)", name, c->key[AFTER], c->key[BEFORE], fallback));
    json_t *value = sqlite3_step(row) == SQLITE_ROW ? undo_value_of(row, 0) : json_null();

    if (sqlite3_finalize(row) != SQLITE_OK) {
        undo_fail(&c->past, name);
    }
    return value;
}

/* The new column with its type and values, or NULL. Rows prove that only if they differ, and only one column has them.
 * Else there is just the name, which may have been passed on. It is trusted if no column with the same values has changed
 * sides or is a copy, and it cannot have been added anew: that takes a statement, and puts it behind the old columns. */
static const char *find_successor(struct comparison *c, struct undo_migration *m, size_t i)
{
    const char *name = cell(c->old, i, NAME);
    size_t n_old = json_array_size(c->old), n = json_array_size(c->new), found = n, n_found = 0;
    size_t at = c->is_only_altered ? i : find(c->new, name);
    bool is_varied = varies(c, 'a', name), is_trusted = c->is_direct ? at + 1 < n || at <= i || i + 1 == n_old : at < c->anchor;

    for (size_t k = 0; k < n && !c->is_only_altered; k++) {
        size_t was_at = find(c->old, cell(c->new, k, NAME));
        bool is_rival = (k < at) != (was_at < i) || (is_varied && was_at == n_old);

        if ((is_varied || is_rival) && keeps_values(c, i, k)) {
            is_trusted &= !is_rival;
            found = n_found++ == 0 ? k : n;
        }
    }
    if (is_varied && found < n && varies(c, 'b', cell(c->new, found, NAME))) {
        c->anchor = found == at && at > c->anchor ? at : c->anchor;
        return cell(c->new, found, NAME);
    }
    if (at < n && !is_trusted && *cell(c->old, i, KIND) == '0') {
        json_object_set_new(m->unproven, name, is_varied || c->n_rows == 0 ? json_false() : first_value(c, name, "NULL"));
    }
    return at < n && keeps_values(c, i, at) ? cell(c->new, at, NAME) : NULL;
}

/* Notes the value that all rows got, or else the DEFAULT. migrations.c decides whether rows that come back get it too. */
static void add_column(struct comparison *c, struct undo_migration *m, size_t k)
{
    const char *name = cell(c->new, k, NAME), *by_default = cell(c->new, k, DEFAULT);
    bool is_literal = (*sql_token_end(by_default) == '\0' && sqlite3_strnicmp(by_default, "CURRENT_", 8) != 0) ||
                      by_default[strspn(by_default, "+-.0123456789")] == '\0';
    bool has_default = is_literal && (*cell(c->new, k, IS_REQUIRED) == '0' || !sql_is(by_default, "NULL"));
    const char *fallback = has_default ? undo_text(&c->past, "SELECT +x FROM d%d", (int)k) : "NULL";

    if (has_default) {
        undo_query(&c->past, "CREATE TEMP TABLE d%d(x DEFAULT %s); INSERT INTO d%d DEFAULT VALUES", (int)k, by_default, (int)k);
        has_default = !undo_number(undo_query(&c->past, "SELECT 1 FROM %s WHERE x LIMIT 1",
                                              pairs(c, undo_text(&c->past, "b.\"%w\" IS NOT (%s)", name, fallback))));
    }
    if (c->is_in_place && row_default_is_unsure(by_default, cell(c->new, k, TYPE))) {
        m->doubt = undo_text(&c->past, "the DEFAULT of its new column %s depends on the version of SQLite", name);
    }
    json_object_set_new(m->added, name, json_pack("{s:o, s:I, s:I, s:b}", "fill", first_value(c, name, fallback), "added_at", m->arrived_at,
        "n_rows", varies(c, 'b', name) ? 0 : c->n_rows, "is_default", has_default || cell(c->new, k, KIND)[1] != '0')); /* generated */
}

/* Returns the number of columns outside the key that have a successor. */
static unsigned compare_columns(struct comparison *c, struct undo_migration *m)
{
    json_t *taken = must(json_object());
    unsigned n_kept = 0;

    for (size_t i = json_array_size(c->old); i-- > 0;) { /* backwards: a proven column vouches for those before it */
        const char *name = find_successor(c, m, i);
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

/* The fewest statements that lead to the new schema: one to create, rename or drop an object, and one for a copy to take a dropped table's name. */
static const char statements_needed[] = "SELECT sum(n) FROM (SELECT (a.name IS NOT b.name) + CASE WHEN a.rootpage AND a.sql <> b.sql "
    "THEN (SELECT count(DISTINCT name) - min(sum(is_new), sum(NOT is_new)) FROM (SELECT name, 1 AS is_new FROM "
    "pragma_table_xinfo(b.name, 'main') UNION ALL SELECT name, 0 FROM pragma_table_xinfo(a.name, 'past'))) ELSE 0 END AS n "
    "FROM main.sqlite_schema b LEFT JOIN past.sqlite_schema a ON (a.rowid, a.rootpage) = (b.rowid, b.rootpage) "
    "WHERE b.name NOT GLOB 'sqlite_*' UNION ALL SELECT 1 + (name IN (SELECT name FROM main.sqlite_schema)) FROM past.sqlite_schema "
    "WHERE type = 'table' AND (rowid, rootpage) NOT IN (SELECT rowid, rootpage FROM main.sqlite_schema))";

static void compare_tables(struct comparison *c, struct undo_migration *m)
{
    const char *in_place = undo_first(undo_query(&c->past, "SELECT b.name FROM past.sqlite_schema a JOIN main.sqlite_schema b ON "
        "(a.rowid, a.rootpage) = (b.rowid, b.rootpage) WHERE a.name = %Q AND a.type = 'table' AND b.type = 'table'", m->old_name));

    c->is_in_place = strcmp(in_place, m->name) == 0;
    if (!c->is_in_place && in_place[0] != '\0' && m->left_at == m->arrived_at) {
        m->doubt = undo_text(&c->past, "it may be %s now, and another table has its name", in_place);
    }
    c->is_direct = undo_number(undo_query(&c->past, "PRAGMA main.schema_version")) <=
        undo_number(undo_query(&c->past, "PRAGMA past.schema_version")) + undo_number(undo_query(&c->past, "%s", statements_needed));
    c->is_only_altered = c->is_in_place && c->is_direct && json_array_size(c->old) <= json_array_size(c->new);
    c->is_direct |= c->is_in_place && json_equal(c->old, c->new) && /* it was created again, or only a parent was renamed */
        (m->left_at < m->arrived_at || undo_number(undo_query(&c->past, "SELECT 1 FROM pragma_foreign_key_list(%Q, 'past') "
                                       "WHERE \"table\" NOT IN (SELECT name FROM main.sqlite_schema)", m->old_name)));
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
    json_array_append_new(u->pool, m->unproven = must(json_object()));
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
