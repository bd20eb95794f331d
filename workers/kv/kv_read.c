/* GET of the key-value API: an entry, or a page of them, as JSON. An entry is
 * printed as its row is read, so a page needs memory for one page. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"
#include "workers/kv/kv_table.h"

/* ---- One entry --------------------------------------------------------- */

int kv_find_entry(struct sql_slot *k, const char *id, json_t **entry)
{
    sqlite3_stmt *st = NULL;
    int rc = sql_prepare(k, "SELECT " KV_COLUMNS " FROM kv WHERE id = ?1", &st);

    *entry = NULL;
    if (rc == SQLITE_OK) {
        sql_bind_text(st, 1, id, strlen(id));
        rc = sql_extended(k, sqlite3_step(st));
    }
    if (rc == SQLITE_ROW) {
        *entry = kv_entry_of_row(st);
        rc = *entry != NULL ? SQLITE_DONE : SQLITE_NOMEM;
    }
    sql_release(k, st);
    return rc == SQLITE_DONE ? SQLITE_OK : rc;
}

void kv_not_found(struct sql_answer *a)
{
    sql_answer_error(a, 404, "not_found", "", "there is no entry with this id");
}

static int print_code(int rc)
{
    return rc == FLO_OK ? SQLITE_OK
           : rc == FLO_TOOBIG ? SQLITE_TOOBIG : SQLITE_NOMEM;
}

int kv_answer_entry(struct sql_slot *k, struct sql_answer *a, unsigned status,
                    json_t *entry)
{
    int rc = kv_entry_print(&k->body, entry);

    if (rc == FLO_OK) {
        rc = buf_append(&k->body, "\n", 1);
    }
    a->status = (uint16_t)status;
    return print_code(rc);
}

/* ---- Pages --------------------------------------------------------------- */

static int get(struct sql_slot *k, const struct sql_request *r,
               struct sql_answer *a)
{
    json_t *entry;
    int rc = kv_find_entry(k, r->id, &entry);

    if (rc == SQLITE_OK && entry == NULL) {
        kv_not_found(a);
        return rc;
    }
    return rc == SQLITE_OK ? kv_answer_entry(k, a, 200, entry) : rc;
}

/* Rows until the page is full; *next is the seq of the last one if there are
 * more, else 0. */
static int print_rows(struct sql_slot *k, sqlite3_stmt *st, uint32_t limit,
                      int64_t *next)
{
    uint32_t n = 0;
    int64_t seq = 0;
    int rc = sql_extended(k, sqlite3_step(st));

    for (; rc == SQLITE_ROW; rc = sql_extended(k, sqlite3_step(st))) {
        if (n == limit || k->body.len >= KV_PAGE_BYTES) {
            *next = seq;
            return SQLITE_OK;
        }
        rc = print_code(buf_append(&k->body, ",", n > 0));
        if (rc == SQLITE_OK) {
            rc = print_code(kv_entry_print(&k->body, kv_entry_of_row(st)));
        }
        if (rc != SQLITE_OK) {
            return rc;
        }
        seq = sqlite3_column_int64(st, 3);
        n++;
    }
    return rc == SQLITE_DONE ? SQLITE_OK : rc;
}

static int print_page(struct sql_slot *k, sqlite3_stmt *st, uint32_t limit)
{
    char tail[64] = "],\"next\":null}\n";
    int64_t next = 0;
    int rc = print_code(buf_append(&k->body, "{\"entries\":[", 12));

    if (rc == SQLITE_OK) {
        rc = print_rows(k, st, limit, &next);
    }
    if (next != 0) {
        snprintf(tail, sizeof tail, "],\"next\":%" PRId64 "}\n", next);
    }
    return rc == SQLITE_OK
               ? print_code(buf_append(&k->body, tail, strlen(tail)))
               : rc;
}

static int list(struct sql_slot *k, const struct sql_request *r,
                struct sql_answer *a)
{
    sqlite3_stmt *st = NULL;
    int rc = sql_prepare(k, r->has_key
                             ? "SELECT " KV_COLUMNS " FROM kv WHERE key = ?3 "
                               "AND seq > ?1 ORDER BY seq LIMIT ?2"
                             : "SELECT " KV_COLUMNS " FROM kv WHERE seq > ?1 "
                               "ORDER BY seq LIMIT ?2",
                     &st);

    if (rc == SQLITE_OK) {
        sqlite3_bind_int64(st, 1, (sqlite3_int64)r->after);
        sqlite3_bind_int64(st, 2, (sqlite3_int64)r->limit + 1);
        if (r->has_key) {
            sql_bind_text(st, 3, (const char *)r->key.data, r->key.len);
        }
        rc = print_page(k, st, r->limit);
    }
    sql_release(k, st);
    a->status = 200;
    return rc;
}

int kv_read(struct sql_slot *k, const struct sql_request *r, struct sql_answer *a)
{
    return sql_note_error(k, r->op == KV_LIST ? list(k, r, a) : get(k, r, a));
}
