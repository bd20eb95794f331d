/* flotilla undo --sql: the spool and the plan as a script for the sqlite3 shell.
 *
 * The script repeats all checks that need no history. One that fails prints its rows and breaks a constraint,
 * so that the shell stops before COMMIT. Names and values are always quoted, and never in a comment. */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/sql/sql.h"
#include "cli/undo/undo.h"
#include "lib/base/plain_text.h"

/* The conflicts, with '?' for the control characters of C0 and C1, which the shell would print as they are. */
#define REASONS_VIEW                                                                                         \
    "CREATE TEMP VIEW undo_reasons AS WITH RECURSIVE r(c, reason) AS (SELECT 1, reason FROM undo_conflicts\n" \
    "  UNION ALL SELECT CASE c WHEN 31 THEN 127 ELSE c + 1 END, replace(reason, char(c), '?') FROM r WHERE c < 160)\n" \
    "  SELECT reason FROM r WHERE c = 160;\n"

/* True if the text passes a terminal, the shell and SQLite's conversion to UTF-16 unchanged. */
static bool is_quotable(const struct undo *u, const char *text, size_t n)
{
    char *plain = format("%s", text);
    bool is_same = plain_text(plain, '\n') == n && memcmp(plain, text, n) == 0;

    for (size_t i = 0; i < n && is_same && u->is_utf16; i++) {
        is_same = (unsigned char)text[i] < 0xed; /* below the surrogates */
    }
    free(plain);
    return is_same;
}

/* Malloc'd. */
static char *literal(const struct undo *u, sqlite3_stmt *row, int column)
{
    int type = sqlite3_column_type(row, column), n;
    const char *bytes;
    char *hex, *sql;

    if (type == SQLITE_NULL) {
        return format("NULL");
    }
    if (type == SQLITE_INTEGER) {
        return format("%lld", sqlite3_column_int64(row, column));
    }
    if (type == SQLITE_FLOAT) {
        return sql_exact_real(sqlite3_column_double(row, column));
    }
    /* Until it is read as text, a value is in the database's encoding. */
    bytes = sqlite3_column_blob(row, column);
    n = u->is_utf16 ? sqlite3_column_bytes16(row, column) : sqlite3_column_bytes(row, column);
    hex = sql_hex(bytes != NULL ? bytes : "", (size_t)n);
    if (type == SQLITE_BLOB) {
        sql = format("X'%s'", hex);
    } else {
        bytes = (const char *)sqlite3_column_text(row, column);
        n = sqlite3_column_bytes(row, column);
        sql = bytes != NULL && is_quotable(u, bytes, (size_t)n) ? sql_format("%Q", bytes)
                                                                : format("CAST(X'%s' AS TEXT)", hex);
    }
    free(hex);
    return sql;
}

const char *undo_literal_of(struct undo *u, const char *query)
{
    sqlite3_stmt *row = undo_prepare(u, u->label, query);
    const char *kept = "NULL";

    if (row != NULL && sqlite3_step(row) == SQLITE_ROW) {
        char *sql = literal(u, row, 0);

        kept = undo_text(u, "%s", sql);
        free(sql);
    }
    if (sqlite3_finalize(row) != SQLITE_OK) {
        undo_fail(u, u->label);
    }
    return kept;
}

static void print_spool(struct undo *u, const struct undo_table *t, enum image image)
{
    sqlite3_stmt *rows = undo_prepare(u, t->name, undo_text(u, "SELECT * FROM temp.%s", t->spool[image]));

    printf("%s;\n", undo_spool_definition(u, t, image));
    while (rows != NULL && !ferror(stdout) && sqlite3_step(rows) == SQLITE_ROW) {
        printf("INSERT INTO %s VALUES (", t->spool[image]);
        for (unsigned i = 0; i <= t->stored.n; i++) {
            char *sql = literal(u, rows, (int)i);

            printf("%s%s", sql, i < t->stored.n ? ", " : ");\n");
            free(sql);
        }
    }
    if (sqlite3_finalize(rows) != SQLITE_OK) {
        undo_fail(u, "the temporary file");
    }
}

static void print_statement(struct undo *u, const char *subject, const char *sql)
{
    if (strstr(sql, "\r\n") != NULL) {
        undo_refuse(u, "%s: the sqlite3 shell cannot read a name that contains CR LF", subject);
    } else if (isatty(STDOUT_FILENO)) {
        say(stdout, "%s;\n", sql);
    } else {
        printf("%s;\n", sql);
    }
}

static void print_check(struct undo *u, const char *subject, const char *sql)
{
    print_statement(u, subject, undo_text(u, "INSERT INTO undo_conflicts SELECT reason FROM (%s) LIMIT %d;\n"
                                             "SELECT * FROM undo_reasons; UPDATE undo_conflicts SET reason = NULL",
                                          sql, UNDO_ROWS_SHOWN));
}

/* As in verify.c, but for the shell's SQLite. */
static void print_index_checks(struct undo *u, const struct undo_table *t)
{
    if (t->n_indexes > 0 || t->is_in_doubt) {
        print_check(u, t->name, undo_select_findings(u, t, NULL));
    }
    if (t->is_in_doubt) {
        printf("ATTACH flotilla_at(%llu) AS undo_past;\n", (unsigned long long)u->first - 1);
        print_check(u, t->name, undo_select_findings(u, t, "undo_past"));
        printf("DETACH undo_past;\n");
    }
}

void undo_print_script(struct undo *u)
{
    const struct undo_table *t;

    printf("-- Undoes %s. Pipe this into the sqlite3 shell; pasted, it would not stop "
           "at a conflict.\n.bail on\n.dbconfig enable_trigger off\n" UNDO_SETUP
           "CREATE TEMP TABLE undo_conflicts(reason CONSTRAINT \"nothing was undone\" "
           "CHECK (reason NOT NULL));\n" REASONS_VIEW, undo_subject(u));
    for (t = u->tables; t != NULL; t = t->next) {
        print_index_checks(u, t);
    }
    printf("\n-- The rows before and after the mistake\nBEGIN;\n");
    for (t = u->tables; t != NULL; t = t->next) {
        if (t->spool[BEFORE] != NULL) {
            print_spool(u, t, BEFORE);
            print_spool(u, t, AFTER);
        }
    }
    printf("COMMIT;\n\n-- The undo\nBEGIN IMMEDIATE;\n");
    print_check(u, u->label, u->schema_check);
    for (t = u->tables; t != NULL; t = t->next) {
        if (undo_writes(t)) {
            print_check(u, t->target, undo_select_changed(u, t));
            print_check(u, t->target, undo_select_taken(u, t));
        }
    }
    for (size_t i = 0; i < u->n_steps && u->rc == CLI_OK; i++) {
        (u->steps[i].kind == STEP_CHECK ? print_check : print_statement)(u, u->steps[i].subject, u->steps[i].sql);
    }
    if (u->rc == CLI_OK && fflush(stdout) == 0 && !ferror(stdout)) {
        printf(UNDO_MARK "COMMIT;\n.dbconfig enable_trigger on\n");
    }
}
