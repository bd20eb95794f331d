/* flotilla undo --sql: the spool and the plan as a script for the sqlite3 shell.
 *
 * The script repeats all checks. One that fails prints its rows and breaks a constraint, so that the
 * shell stops before COMMIT. Names and values are always quoted, and never in a comment. */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/changes/undo.h"
#include "cli/sql/sql.h"
#include "core/plain_text.h"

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
    const char *columns = undo_list(u, &t->stored, "$s", ", ");
    sqlite3_stmt *rows = undo_prepare(u, t->name,
                                      undo_text(u, "SELECT %s FROM temp.%s", columns, t->spool[image]));

    printf("%s;\n", undo_spool_definition(u, t, image));
    while (rows != NULL && !ferror(stdout) && sqlite3_step(rows) == SQLITE_ROW) {
        printf("INSERT INTO %s VALUES (", t->spool[image]);
        for (unsigned i = 0; i < t->stored.n; i++) {
            char *sql = literal(u, rows, (int)i);

            printf("%s%s", sql, i + 1 < t->stored.n ? ", " : ");\n");
            free(sql);
        }
    }
    if (sqlite3_finalize(rows) != SQLITE_OK) {
        undo_fail(u, "the temporary file");
    }
}

static void print_step(struct undo *u, const struct undo_step *step)
{
    const char *sql = step->sql;

    if (step->kind != STEP_WRITE) {
        sql = undo_text(u, "INSERT INTO undo_conflicts %s LIMIT %d;\n"
                           "SELECT * FROM undo_conflicts; UPDATE undo_conflicts SET reason = NULL",
                        sql, UNDO_ROWS_SHOWN);
    }
    if (strstr(sql, "\r\n") != NULL) {
        undo_refuse(u, "%s: the sqlite3 shell cannot read a name that contains CR LF", step->subject);
    } else if (isatty(STDOUT_FILENO)) {
        say(stdout, "%s;\n", sql);
    } else {
        printf("%s;\n", sql);
    }
}

void undo_print_script(struct undo *u)
{
    printf("-- Undoes transaction %" PRIu64 ". Pipe this into the sqlite3 shell; pasted, it would not stop "
           "at a conflict.\n.bail on\n.dbconfig enable_trigger off\n" UNDO_SETUP
           "CREATE TEMP TABLE undo_conflicts(reason CONSTRAINT \"nothing was undone\" "
           "CHECK (reason NOT NULL));\n\n-- The rows before and after that transaction\nBEGIN;\n", u->txid);
    for (const struct undo_table *t = u->tables; t != NULL; t = t->next) {
        if (t->kind != KIND_DERIVED) {
            print_spool(u, t, BEFORE);
            print_spool(u, t, AFTER);
        }
    }
    printf("COMMIT;\n\n-- The undo\nBEGIN IMMEDIATE;\n");
    for (size_t i = 0; i < u->n_steps && u->rc == CLI_OK; i++) {
        print_step(u, &u->steps[i]);
    }
    if (u->rc == CLI_OK && fflush(stdout) == 0 && !ferror(stdout)) {
        printf("COMMIT;\n.dbconfig enable_trigger on\n");
    }
}
