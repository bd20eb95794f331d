/* See dialect.h. SQLite has no codes for these cases, so its messages are read. */
#include "lib/dialect/dialect.h"

#include <stdio.h>
#include <string.h>

#include "lib/base/plain_text.h"
#include "lib/base/sql_token.h"
#include "lib/dialect/term.h"

#define MALFORMED "malformed database schema ("
#define READ_SCHEMA "SELECT 1 FROM main.sqlite_schema LIMIT 1"
#define FROM_COLUMNS \
    "FROM main.sqlite_schema s, pragma_table_xinfo(s.tbl_name, 'main') c WHERE s.type = 'index' AND s.name = ?1"

/* ---- Syntax -------------------------------------------------------------------------------- */

bool dialect_cannot_parse(sqlite3 *db, char why[DIALECT_WHY_BYTES])
{
    static const char *const damage[] = {"invalid rootpage", "orphan index", "already", "incomplete input",
                                         "no such table", "disk image"};
    const char *error = sqlite3_errmsg(db), *reason = strstr(error, ") - "), *name;

    if (strncmp(error, MALFORMED, strlen(MALFORMED)) != 0 || reason == NULL) {
        return false;
    }
    for (size_t i = 0; i < sizeof damage / sizeof *damage; i++) {
        if (strstr(reason, damage[i]) != NULL) {
            return false;
        }
    }
    name = error + strlen(MALFORMED);
    snprintf(why, DIALECT_WHY_BYTES, "SQLite %s cannot parse \"%.*s\" (%s)", sqlite3_libversion(),
             (int)(reason - name), name, reason + strlen(") - "));
    plain_text(why, '?');
    return true;
}

/* With a writable schema SQLite also accepts a truncated file, so the first attempt is without. */
int dialect_read_schema(sqlite3 *db, char *why)
{
    char found[DIALECT_WHY_BYTES] = "";
    int rc = sqlite3_exec(db, READ_SCHEMA, NULL, NULL, NULL);

    if (rc != SQLITE_OK && dialect_cannot_parse(db, found)) {
        sqlite3_db_config(db, SQLITE_DBCONFIG_WRITABLE_SCHEMA, 1, NULL);
        rc = sqlite3_exec(db, READ_SCHEMA, NULL, NULL, NULL);
    }
    if (why != NULL) {
        memcpy(why, found, sizeof found);
    }
    return rc;
}

/* ---- Computed values ----------------------------------------------------------------------- */

static const char *text_at(sqlite3_stmt *row, int column)
{
    const char *text = (const char *)sqlite3_column_text(row, column);

    return text != NULL ? text : "";
}

/* True if the query has a row that passes the test, which may be NULL. An error also leaves that possible. */
static bool finds(sqlite3 *db, const char *sql, const char *name, bool (*test)(sqlite3_stmt *row))
{
    sqlite3_stmt *q = NULL;
    int rc = sqlite3_prepare_v2(db, sql, -1, &q, NULL);

    if (rc == SQLITE_OK && sqlite3_bind_text(q, 1, name, -1, SQLITE_STATIC) == SQLITE_OK) {
        do {
            rc = sqlite3_step(q);
        } while (rc == SQLITE_ROW && test != NULL && !test(q));
    }
    sqlite3_finalize(q);
    return rc != SQLITE_DONE;
}

/* Of a row for each column of an index's table. */
static bool where_may_differ(sqlite3_stmt *row)
{
    enum { INDEX_SQL, TABLE, COLUMN, IS_VIRTUAL };
    struct term where = term_tail(text_at(row, INDEX_SQL));
    const char *collation = NULL;

    if (!term_mentions(where, text_at(row, COLUMN))) {
        return false;
    }
    (void)sqlite3_table_column_metadata(sqlite3_db_handle(row), "main", text_at(row, TABLE), text_at(row, COLUMN), NULL,
                                        &collation, NULL, NULL, NULL);
    return sqlite3_stricmp(collation, "BINARY") != 0 || sqlite3_column_int(row, IS_VIRTUAL) || term_may_differ(where);
}

static bool constraints_may_differ(sqlite3_stmt *row)
{
    for (const char *p = text_at(row, 0); *p != '\0'; p = sql_next(p)) {
        if (sql_is(p, "COLLATE") || ((sql_is(p, "CHECK") || sql_is(p, "AS")) && term_may_differ(term_at(p, 0)))) {
            return true;
        }
    }
    return false;
}

/* An expression has the cid -2, and `hidden` is 2 for a VIRTUAL generated column. */
unsigned dialect_of_index(sqlite3 *db, const char *index)
{
    bool is_collated = finds(db, "SELECT 1 FROM pragma_index_xinfo(?, 'main') WHERE coll <> 'BINARY' COLLATE NOCASE",
                             index, NULL);
    bool is_computed = finds(db, "SELECT 1 FROM pragma_index_xinfo(?1, 'main') WHERE cid = -2 OR cid IN "
                                 "(SELECT c.cid " FROM_COLUMNS " AND c.hidden = 2)", index, NULL) ||
                       finds(db, "SELECT s.sql, s.tbl_name, c.name, c.hidden = 2 " FROM_COLUMNS, index, where_may_differ);

    return (is_computed ? INDEX_COMPUTED : 0) | (is_collated ? INDEX_COLLATED : 0);
}

static const char *text_after(const char *text, const char *words)
{
    const char *at = strstr(text, words);

    return at != NULL ? at + strlen(words) : NULL;
}

bool dialect_explains(sqlite3 *db, const char *finding)
{
    const char *name;

    if ((name = text_after(finding, "wrong # of entries in index ")) != NULL) {
        return (dialect_of_index(db, name) & INDEX_COMPUTED) != 0;
    }
    if ((name = text_after(finding, " index ")) != NULL || (name = text_after(finding, " KEY order for ")) != NULL) {
        return dialect_of_index(db, name) != 0;
    }
    if ((name = text_after(finding, "CHECK constraint failed in ")) != NULL) {
        return finds(db, "SELECT sql FROM main.sqlite_schema WHERE type = 'table' AND name = ?", name,
                     constraints_may_differ);
    }
    if ((name = text_after(finding, " value in ")) != NULL) {
        return finds(db, "SELECT 1 FROM main.sqlite_schema s, pragma_table_xinfo(s.name, 'main') c "
                         "WHERE s.rootpage > 0 AND c.hidden = 2 AND s.name || '.' || c.name = ?", name, NULL);
    }
    return strstr(finding, "unable to validate") != NULL || strstr(finding, "imprecise floating-point") != NULL;
}
