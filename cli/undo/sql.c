/* Building and running the SQL of an undo; see undo.h. */
#include <assert.h>
#include <search.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include "cli/backup/import.h"
#include "cli/undo/undo.h"

static json_t *append(json_t *array, json_t *v)
{
    return must(json_array_append_new(array, v) == 0 ? v : NULL);
}

/* Moves a string of SQLite's into the pool. */
static const char *keep(struct undo *u, char *text)
{
    json_t *copy = append(u->pool, json_string_nocheck(must(text)));

    sqlite3_free(text);
    return json_string_value(copy);
}

const char *undo_text(struct undo *u, const char *fmt, ...)
{
    const char *text;
    va_list ap;

    va_start(ap, fmt);
    text = keep(u, sqlite3_vmprintf(fmt, ap));
    va_end(ap);
    return text;
}

void undo_refuse(struct undo *u, const char *fmt, ...)
{
    va_list ap;

    if (u->rc == CLI_OK) {
        va_start(ap, fmt);
        complain("%s", keep(u, sqlite3_vmprintf(fmt, ap)));
        va_end(ap);
        u->rc = CLI_REFUSED;
    }
}

void undo_fail(struct undo *u, const char *subject)
{
    const char *why = undo_text(u, "%s", sqlite3_errmsg(u->db)), *more = "";
    char detail[256];
    int code = sqlite3_extended_errcode(u->db);

    if (code == SQLITE_CORRUPT_VTAB) {
        why = "the full-text index would not match its content";
        more = "it is out of date, or does not index all rows as they are";
    } else if ((code & 0xff) == SQLITE_LOCKED) { /* how a linearizable read fails */
        why = "this node cannot reach a majority, or is behind";
        more = "see 'flotilla status', or choose another with --node";
    } else if ((code & 0xff) == SQLITE_ERROR || code == SQLITE_CORRUPT_INDEX) {
        /* A script cannot help before the download is complete. */
        more = u->schema_check != NULL && !u->args->sql ? UNDO_ADVICE : DIALECT_ADVICE_FOR_COMMANDS;
    } else if (query(u->db, "SELECT max(last_error) FROM flotilla_client", detail, sizeof detail)) {
        more = detail;
    }
    if (code == SQLITE_FULL && more[0] == '\0') {
        more = "the rows also need room in $TMPDIR or /var/tmp";
    }
    undo_refuse(u, "%s: %s%s%s", subject, why, more[0] != '\0' ? "; " : "", more);
}

void undo_exec(struct undo *u, const char *sql)
{
    if (u->rc == CLI_OK && sqlite3_exec(u->db, sql, NULL, NULL, NULL) != SQLITE_OK) {
        undo_fail(u, u->label);
    }
}

sqlite3_stmt *undo_prepare(struct undo *u, const char *subject, const char *sql)
{
    sqlite3_stmt *stmt = NULL;

    if (u->rc == CLI_OK && sqlite3_prepare_v2(u->db, sql, -1, &stmt, NULL) != SQLITE_OK) {
        undo_fail(u, subject);
    }
    return stmt;
}

sqlite3_stmt *undo_compiled(struct undo *u, const char *sql)
{
    sqlite3_stmt *stmt = u->rc == CLI_OK ? undo_map_get(&u->statements_by_sql, sql) : NULL;

    if (u->rc != CLI_OK || stmt != NULL) {
        return stmt;
    }
    u->statements = must(realloc(u->statements, (u->n_statements + 1) * sizeof(sqlite3_stmt *)));
    u->statements[u->n_statements++] = stmt = undo_prepare(u, u->label, sql);
    undo_map_put(&u->statements_by_sql, sql, stmt);
    return stmt;
}

long long undo_call(struct undo *u, const char *sql, const char *types, ...)
{
    sqlite3_stmt *stmt = undo_compiled(u, sql);
    long long result = 0;
    int rc = SQLITE_OK;
    va_list ap;

    if (stmt == NULL) {
        return 0;
    }
    va_start(ap, types);
    for (int i = 0; types[i] != '\0' && rc == SQLITE_OK; i++) {
        rc = types[i] == 'i' ? sqlite3_bind_int64(stmt, i + 1, va_arg(ap, long long))
                             : sqlite3_bind_text(stmt, i + 1, va_arg(ap, const char *), -1, SQLITE_TRANSIENT);
    }
    va_end(ap);
    if (rc == SQLITE_OK) {
        rc = sqlite3_step(stmt);
    }
    if (rc == SQLITE_ROW) {
        result = sqlite3_column_int64(stmt, 0);
    } else if (rc != SQLITE_DONE) {
        undo_fail(u, "the temporary file");
    } else if (!sqlite3_stmt_readonly(stmt)) {
        result = sqlite3_changes64(u->db);
    }
    sqlite3_reset(stmt);
    return result;
}

void undo_disconnect(struct undo *u)
{
    for (size_t i = 0; i < u->n_statements; i++) {
        sqlite3_finalize(u->statements[i]);
    }
    free(u->statements);
    tdestroy(u->statements_by_sql, free);
    (void)sqlite3_close(u->db);
}

static int add_row(void *rows, int n, char **cells, char **names)
{
    json_t *row = append(rows, json_array());

    (void)names;
    for (int i = 0; i < n; i++) {
        append(row, cells[i] != NULL ? json_string_nocheck(cells[i]) : json_null());
    }
    return 0;
}

json_t *undo_query(struct undo *u, const char *fmt, ...)
{
    json_t *rows = append(u->pool, json_array());
    va_list ap;
    char *sql;

    va_start(ap, fmt);
    sql = must(sqlite3_vmprintf(fmt, ap));
    va_end(ap);
    if (u->rc == CLI_OK && sqlite3_exec(u->db, sql, add_row, rows, NULL) != SQLITE_OK) {
        undo_fail(u, u->label);
    }
    sqlite3_free(sql);
    return rows;
}

const char *undo_cell(json_t *row, size_t column)
{
    return json_string_value(json_array_get(row, column));
}

const char *undo_first(json_t *rows)
{
    const char *text = undo_cell(json_array_get(rows, 0), 0);

    return text != NULL ? text : "";
}

long long undo_number(json_t *rows)
{
    return strtoll(undo_first(rows), NULL, 10);
}

const char *undo_list(struct undo *u, const struct undo_columns *columns, const char *pattern,
                      const char *separator)
{
    sqlite3_str *s;

    if (columns->n == 0) {
        return "";
    }
    s = sqlite3_str_new(NULL);
    for (unsigned i = 0; i < columns->n; i++) {
        const struct undo_column *c = &columns->of[i];

        sqlite3_str_appendall(s, i > 0 ? separator : "");
        for (const char *p = pattern; *p != '\0'; p++) {
            if (*p != '$') {
                sqlite3_str_appendchar(s, 1, *p);
            } else if (*++p == 's') {
                sqlite3_str_appendf(s, "c%u", c->place);
            } else if (*p == 'p') {
                sqlite3_str_appendf(s, "%u", c->place);
            } else if (*p == 'q') {
                sqlite3_str_appendf(s, "%Q", c->name);
            } else {
                assert(*p == 'n' || *p == 'c');
                sqlite3_str_appendf(s, "\"%w\"", *p == 'n' ? c->name : c->collation);
            }
        }
    }
    return keep(u, sqlite3_str_finish(s));
}
