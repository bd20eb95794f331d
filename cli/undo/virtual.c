/* Virtual tables in an undo. The stream shows their shadow tables, which are never written: later
 * transactions build on their rows without changing them.
 *
 *   FTS3, 4 or 5 with its own content   the rows of NAME_content are undone through the virtual table
 *   FTS5 with content=TABLE             that table's rows leave the index before they are undone, and
 *                                       enter it afterwards; then the index must match the table
 *   anything else                       refused */
#include <stdlib.h>
#include <string.h>

#include "cli/undo/undo.h"
#include "lib/base/sql_token.h"

#define VIRTUAL_TABLES "SELECT name, sql FROM undo_schema WHERE is_virtual = 1"

struct virtual_table
{
    const char *name, *module;
    const char *content, *content_rowid, *compress; /* options; NULL: not given */
};

static bool is(const char *a, const char *b)
{
    return sqlite3_stricmp(a, b) == 0;
}

/* ---- CREATE VIRTUAL TABLE ------------------------------------------------------------------ */

const char *undo_next_token(struct undo *u, const char **sql)
{
    const char *end = sql_token_end(*sql), *token;
    char quote = sql_token_quote(*sql), *text = must(calloc((size_t)(end - *sql) + 1, 1)), *out = text;
    int n_quotes = quote != '\0';

    for (const char *p = *sql + n_quotes; p < end - n_quotes; p += *p == quote ? 2 : 1) {
        *out++ = *p;
    }
    *sql = sql_skip(end);
    token = undo_text(u, "%s", text);
    free(text);
    return token;
}

/* Of a row of VIRTUAL_TABLES. SQLite stores "CREATE VIRTUAL TABLE name USING module(…)". */
static struct virtual_table parse(struct undo *u, json_t *row)
{
    enum { MODULE_AT = 5 };
    struct virtual_table v = {.name = undo_cell(row, 0), .module = ""};
    const char *sql = undo_cell(row, 1);

    for (unsigned i = 0; *sql != '\0'; i++) {
        const char *token = undo_next_token(u, &sql), *value;
        int n = (int)strlen(token);

        if (i == MODULE_AT) {
            v.module = token;
        }
        if (*sql != '=') {
            continue;
        }
        sql = sql_skip(sql + 1);
        value = strchr(",)", *sql) != NULL ? "" : undo_next_token(u, &sql);
        if (sqlite3_strnicmp(token, "content", n) == 0) { /* FTS5 accepts abbreviations */
            v.content = value;
        } else if (sqlite3_strnicmp(token, "content_rowid", n) == 0) {
            v.content_rowid = value;
        } else if (is(token, "compress")) {
            v.compress = value;
        }
    }
    return v;
}

/* The rowid under that name, then the declared columns. */
static void add_columns(struct undo *u, const struct virtual_table *v, const char *rowid,
                        struct undo_columns *list)
{
    json_t *row, *names = undo_query(u, "SELECT name FROM pragma_table_info(%Q, 'main')", v->name);
    size_t i;

    undo_add_column(list, (struct undo_column){.name = rowid});
    json_array_foreach(names, i, row) {
        if (is(undo_cell(row, 0), "rowid")) {
            undo_refuse(u, "the virtual table %s has a column named rowid", v->name);
        }
        undo_add_column(list, (struct undo_column){.name = undo_cell(row, 0), .place = list->n});
    }
}

static void refuse(struct undo *u, const struct virtual_table *v, const char *why)
{
    undo_refuse(u, "the virtual table %s (%s) cannot be undone: %s", v->name, v->module, why);
}

/* ---- Shadow tables ------------------------------------------------------------------------- */

/* Only a module knows its shadow tables. Without it, every table NAME_… may be one. */
static bool may_own(struct undo *u, const struct virtual_table *v, const char *table, const char *suffix)
{
    if (json_array_size(undo_query(u, "SELECT 1 FROM pragma_module_list WHERE name = %Q COLLATE NOCASE",
                                   v->module)) == 0) {
        return true;
    }
    return strchr(suffix, '_') == NULL && !is(v->content, table) &&
           is(undo_first(undo_query(u, "SELECT type FROM pragma_table_list(%Q) WHERE schema = 'main'",
                                    table)), "shadow");
}

static void set_owner(struct undo *u, struct undo_table *t, const struct virtual_table *v,
                      const char *suffix)
{
    t->owner = v->name;
    if (!undo_includes(u, v->name) && !undo_includes(u, v->content) && !undo_includes(u, t->name)) {
        t->kind = KIND_EXCLUDED;
        return;
    }
    t->kind = KIND_DERIVED;
    undo_compare_schema(u, v->name, NULL);
    if (!is(v->module, "fts5") && !is(v->module, "fts4") && !is(v->module, "fts3")) {
        refuse(u, v, undo_text(u, "the transaction changed %s, which only that module may write", t->name));
    } else if (is(v->content, "") || v->compress != NULL) {
        refuse(u, v, "it does not store its text");
    } else if (is(suffix, "config")) {
        t->kind = KIND_SETTINGS;
    } else if (is(suffix, "content")) {
        t->kind = KIND_DOCUMENTS;
        t->target = v->name;
        undo_read_columns(u, t);
        t->written.n = 0;
        add_columns(u, v, "rowid", &t->written);
        if (t->written.n != t->stored.n || v->content != NULL) {
            refuse(u, v, "it stores more than its columns");
        }
    }
}

bool undo_describe_shadow(struct undo *u, struct undo_table *t)
{
    json_t *row, *all = undo_query(u, VIRTUAL_TABLES " AND substr(%Q, 1, length(name) + 1) = name || '_' "
                                      "COLLATE NOCASE ORDER BY length(name) DESC", t->name);
    size_t i;

    json_array_foreach(all, i, row) {
        struct virtual_table v = parse(u, row);
        const char *suffix = t->name + strnlen(t->name, strlen(v.name) + 1);

        if (may_own(u, &v, t->name, suffix)) {
            set_owner(u, t, &v, suffix);
            return true;
        }
    }
    return false;
}

/* ---- Indexes of other tables --------------------------------------------------------------- */

static bool was_changed(const struct undo *u, const struct virtual_table *v)
{
    const struct undo_table *t = u->tables;

    while (t != NULL && (t->kind == KIND_EXCLUDED || !is(t->owner, v->name))) {
        t = t->next;
    }
    return t != NULL;
}

/* columns: the content's rowid, then what is indexed. */
static void update_index(struct undo *u, const struct virtual_table *v, const struct undo_table *content,
                         const struct undo_columns *columns, enum image held)
{
    const struct undo_table *sizes = undo_find_table(u, undo_text(u, "%s_docsize", v->name));
    struct undo_columns indexed = {columns->of + 1, columns->n - 1};

    if (sizes != NULL && sizes->growth != content->growth) {
        refuse(u, v, undo_text(u, "it indexes only some rows of %s", content->name));
    }
    undo_add_step(u, STEP_WRITE, v->name, undo_text(u,
        "INSERT INTO main.\"%w\"(\"%w\", rowid, %s)\n  SELECT %Q, %s FROM main.\"%w\" m WHERE %s", v->name,
        v->name, undo_list(u, &indexed, "$n", ", "), held == AFTER ? "delete" : NULL,
        undo_list(u, columns, "m.$n", ", "), content->name,
        undo_is_among(u, content, content->spool[held])));
}

/* The application may index other values than the table's, or do so in other transactions. Only FTS5's
 * own check can tell. */
static void plan_index(struct undo *u, const struct virtual_table *v, const struct undo_table *content,
                       enum image held)
{
    const char *rowid = v->content_rowid != NULL ? v->content_rowid : "rowid";
    struct undo_columns columns = {0};

    if (is(rowid, "rowid") && undo_find_column(&content->stored, rowid) == NULL) {
        rowid = content->address.of[0].name;
    }
    add_columns(u, v, rowid, &columns);
    if (undo_has_own_values(u, content, &columns, BEFORE) ||
        undo_has_own_values(u, content, &columns, AFTER) || was_changed(u, v)) {
        if (!is(v->module, "fts5")) {
            refuse(u, v, "only FTS5 is supported with external content");
        }
        if (was_changed(u, v)) {
            update_index(u, v, content, &columns, held);
        }
        if (held == BEFORE) {
            undo_add_step(u, STEP_WRITE, v->name,
                          undo_text(u, "INSERT INTO main.\"%w\"(\"%w\", rank) VALUES ('integrity-check', 1)",
                                    v->name, v->name));
        }
    }
    free(columns.of);
}

void undo_plan_indexes(struct undo *u, enum image held)
{
    json_t *row, *all = undo_query(u, VIRTUAL_TABLES);
    size_t i;

    json_array_foreach(all, i, row) {
        struct virtual_table v = parse(u, row);
        const struct undo_table *content = undo_find_table(u, v.content);

        if (undo_writes(content)) {
            plan_index(u, &v, content, held);
        } else if (v.content != NULL && was_changed(u, &v)) {
            refuse(u, &v, undo_text(u, "its content, %s, is not among the tables that are undone",
                                    v.content));
        }
    }
}
