/* See result.h. */
#include "workers/sql/result.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"
#include "workers/sql/value.h"

#define PART_BYTES (512u << 10) /* JSON makes at most six bytes of each */

static void print(struct sql_slot *k, sqlite3_stmt *st, enum sql_part part, void *data)
{
    (void)data;
    sql_put(k, part == SQL_NAMES ? "{\"columns\":[" : part == SQL_FIRST_ROW ? "[" : ",[");
    for (int i = 0; i < sqlite3_column_count(st); i++) {
        const char *name = part == SQL_NAMES ? sqlite3_column_name(st, i) : NULL;

        sql_put(k, i > 0 ? "," : "");
        sql_printed(k, part != SQL_NAMES ? sql_value_put(&k->body, st, i)
                       : name != NULL   ? sql_text_put(&k->body, name, strlen(name))
                                        : FLO_NOMEM);
    }
    sql_put(k, part == SQL_NAMES ? "],\"rows\":[" : "]");
}

static size_t bytes_of(sqlite3_stmt *st, int column)
{
    int type = sqlite3_column_type(st, column);

    return type == SQLITE_TEXT || type == SQLITE_BLOB ? (size_t)sqlite3_column_bytes(st, column) : 0;
}

/* The next part of the value that the cursor is at. */
static void print_part(struct sql_slot *k, sqlite3_stmt *st)
{
    struct sql_cursor *c = &k->stream.cursor;
    size_t left = bytes_of(st, c->column) - c->offset;
    bool more = left > PART_BYTES;

    sql_put(k, "{\"value\":");
    if (c->offset == 0 && !more) {
        sql_printed(k, sql_value_put(&k->body, st, c->column));
    } else {
        sql_printed(k, sql_part_put(&k->body, st, c->column, c->offset, more ? PART_BYTES : left));
    }
    sql_put(k, more ? ",\"more\":true}" : "}");
    c->offset = more ? c->offset + PART_BYTES : 0;
    c->column += !more;
}

static bool is_long(sqlite3_stmt *st)
{
    size_t bytes = 0;

    for (int i = 0; i < sqlite3_column_count(st); i++) {
        bytes += bytes_of(st, i);
    }
    return bytes > PART_BYTES;
}

/* A result's first row or part is always printed, so that every answer makes progress. */
static void print_page(struct sql_slot *k, sqlite3_stmt *st, enum sql_part part, void *data)
{
    struct sql_cursor *c = &k->stream.cursor;
    bool in_parts = part != SQL_NAMES && is_long(st);

    for (; part != SQL_NEXT_ROW || k->body.len < SQL_PAGE_BYTES; part = SQL_NEXT_ROW) {
        if (!in_parts) {
            print(k, st, part, data);
            return;
        }
        sql_put(k, part == SQL_NEXT_ROW ? "," : "");
        print_part(k, st);
        if (c->column == sqlite3_column_count(st)) {
            c->column = 0;
            return;
        }
    }
    c->st = st;
}

int sql_result(struct sql_slot *k, const struct sql_statement *s, bool in_pages)
{
    unsigned n_written = k->run.n_written;
    int rc = sql_execute(k, s, in_pages && !s->writes ? print_page : print, NULL);
    char end[64] = "]}";

    if (s->writes && s->kind != SQL_BEGIN) {
        snprintf(end, sizeof end, "],\"changes\":%" PRId64 "}", k->run.changes);
    }
    sql_put(k, k->stream.cursor.st != NULL ? "],\"more\":true}" : end);
    /* A statement that has committed is not refused for the few bytes of its end. */
    if (rc == SQLITE_OK &&
        (k->run.printed != FLO_OK || (k->body.len > SQL_RESULT_MAX && k->run.n_written == n_written))) {
        return sql_refuse_result(k);
    }
    return rc;
}
