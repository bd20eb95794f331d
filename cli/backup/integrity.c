/* See integrity.h.
 *
 * A schema may use collations, functions and modules that only its application has. One unknown
 * collation or function fails the whole PRAGMA, so the tables are then checked one by one. A virtual
 * table of an unknown module is skipped in silence, so each is opened to find out.
 *
 * The whole PRAGMA would also report the pages of a table or index that cannot be parsed as never used. */
#include "cli/backup/integrity.h"

#include <stdlib.h>
#include <string.h>

#include "cli/base/cli.h"
#include "lib/base/plain_text.h"
#include "lib/dialect/dialect.h"
#include "lib/dialect/library.h"

#define MESSAGES_MAX 100 /* as in SQLite */

struct check
{
    sqlite3 *db;
    json_t *messages;
    bool is_quick;
    enum integrity result;
};

/* Takes the text, which may have several lines. What makes the result worse is listed first. */
static void report(struct check *c, enum integrity result, char *text)
{
    size_t at = json_array_size(c->messages);

    if (result > c->result) {
        c->result = result;
        at = 0;
    }
    for (char *rest = text; rest != NULL && at < MESSAGES_MAX;) {
        char *line = strsep(&rest, "\n");

        plain_text(line, '?');
        if (strcmp(line, "*** in database main ***") != 0) {
            json_array_insert_new(c->messages, at++, must(json_string(line)));
        }
    }
    free(text);
}

/* table: NULL for the whole database. */
static void report_error(struct check *c, const char *table)
{
    int code = sqlite3_errcode(c->db);
    const char *why = sqlite3_errmsg(c->db);
    enum integrity result = INTEGRITY_UNCHECKED;

    if (code == SQLITE_CORRUPT || code == SQLITE_NOTADB) {
        result = INTEGRITY_DAMAGED;
    } else if (code == SQLITE_ERROR) {
        result = INTEGRITY_INCOMPLETE;
    }
    report(c, result, table != NULL ? format("table %s: %s", table, why) : format("%s", why));
}

/* Every row of the statement other than "ok" is a finding. pattern may have one place for the table. */
static void run(struct check *c, const char *pattern, const char *table)
{
    char *sql = must(sqlite3_mprintf(pattern, table));
    sqlite3_stmt *s = NULL;
    int rc = sqlite3_prepare_v2(c->db, sql, -1, &s, NULL);

    while (s != NULL && (rc = sqlite3_step(s)) == SQLITE_ROW) {
        const char *text = (const char *)sqlite3_column_text(s, 0);

        if (text != NULL && dialect_explains(c->db, text)) {
            report(c, INTEGRITY_INCOMPLETE, format("%s, unless the application's SQLite computes it differently", text));
        } else if (text == NULL || strcmp(text, "ok") != 0) {
            report(c, INTEGRITY_DAMAGED, format("%s", text != NULL ? text : "no reason given"));
        }
    }
    if (rc != SQLITE_DONE) {
        report_error(c, table);
    }
    sqlite3_finalize(s);
    sqlite3_free(sql);
}

static void check_tables(struct check *c, bool only_virtual)
{
    static const char sql[] = "SELECT name, rootpage FROM sqlite_schema WHERE type = 'table'";
    sqlite3_stmt *s = NULL;
    int rc = sqlite3_prepare_v2(c->db, sql, -1, &s, NULL);

    while (s != NULL && (rc = sqlite3_step(s)) == SQLITE_ROW) {
        const char *table = (const char *)sqlite3_column_text(s, 0);

        if (sqlite3_column_int64(s, 1) == 0) {
            run(c, "SELECT 1 FROM \"%w\" LIMIT 0", table);
        } else if (!only_virtual) {
            run(c, c->is_quick ? "PRAGMA quick_check(%Q)" : "PRAGMA integrity_check(%Q)", table);
        }
    }
    if (rc != SQLITE_DONE) {
        report(c, INTEGRITY_UNCHECKED, format("cannot list its tables: %s", sqlite3_errmsg(c->db)));
    }
    sqlite3_finalize(s);
}

enum integrity integrity_check(sqlite3 *db, bool is_quick, json_t *messages)
{
    struct check c = {db, messages, is_quick, INTEGRITY_OK};
    char why[LIBRARY_WHY_BYTES];

    if (!library_extend(db, why)) {
        report(&c, INTEGRITY_UNCHECKED, format("%s", why));
    } else if (sqlite3_exec(db, "PRAGMA writable_schema = RESET", NULL, NULL, NULL) != SQLITE_OK ||
               dialect_read_schema(db, why) != SQLITE_OK) {
        report_error(&c, NULL);
    } else if (why[0] != '\0') {
        report(&c, INTEGRITY_INCOMPLETE, format("%s", why));
    } else {
        run(&c, is_quick ? "PRAGMA quick_check" : "PRAGMA integrity_check", NULL);
    }
    if (c.result <= INTEGRITY_INCOMPLETE) {
        check_tables(&c, c.result == INTEGRITY_OK);
    }
    return c.result;
}
