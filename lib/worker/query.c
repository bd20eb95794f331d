/* See query.h. */
#include "lib/worker/query.h"

#include <inttypes.h>
#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "lib/btree/change.h"

#define HASH_DIGITS 8

bool query_add_table(struct changes_query *q, const char *table)
{
    size_t n = strlen(table) + 1;

    if (n > sizeof q->tables - q->tables_bytes) {
        return false;
    }
    memcpy(q->tables + q->tables_bytes, table, n);
    q->tables_bytes += (uint32_t)n;
    return true;
}

bool query_has_table(const struct changes_query *q, const char *table)
{
    for (const char *t = q->tables; t < q->tables + q->tables_bytes; t += strlen(t) + 1) {
        if (sqlite3_stricmp(t, table) == 0) {
            return true;
        }
    }
    return q->tables_bytes == 0;
}

bool query_equal(const struct changes_query *a, const struct changes_query *b)
{
    return a->life == b->life && a->form == b->form && a->is_for_member == b->is_for_member &&
           strcmp(a->db, b->db) == 0 && a->tables_bytes == b->tables_bytes &&
           memcmp(a->tables, b->tables, a->tables_bytes) == 0;
}

/* A sum, because the order of the tables does not matter. */
static uint32_t hash_of(const struct changes_query *q)
{
    uint32_t sum = DIFFER_ORDER << 8 | (q->form & FORM_SUMMARY);

    for (const char *t = q->tables; t < q->tables + q->tables_bytes; t += strlen(t) + 1) {
        sum += (uint32_t)XXH3_64bits(t, strlen(t));
    }
    return sum;
}

const char *query_cursor(const struct changes_query *q, const struct changes_place *p,
                         char out[QUERY_CURSOR_BYTES])
{
    int n = snprintf(out, QUERY_CURSOR_BYTES, "%" PRIu64 "-%016" PRIx64 "-%" PRIx64, p->at.position.txid,
                     p->at.position.checksum, p->life);

    if (p->kind != PLACE_AFTER) {
        snprintf(out + n, QUERY_CURSOR_BYTES - (size_t)n, "-%c%" PRIx64 "-%0*" PRIx32,
                 p->kind == PLACE_IN_SNAPSHOT ? 's' : 't', p->n_changes, HASH_DIGITS, hash_of(q));
    }
    return out;
}

/* It reads leniently, and then accepts only what query_cursor would have written. */
const char *query_parse_place(const struct changes_query *q, const char *text, struct changes_place *out)
{
    static const char malformed[] = "give a transaction's number, an event's cursor, or 'now'";
    char *rest, again[QUERY_CURSOR_BYTES];

    *out = (struct changes_place){.at.position.txid = CHANGES_TO_NOW};
    if (strcmp(text, "now") == 0) {
        return NULL;
    }
    out->at.position.txid = strtoull(text, &rest, 10);
    if (text[0] < '0' || text[0] > '9' || out->at.position.txid > INT64_MAX) {
        return malformed;
    }
    if (rest[0] == '\0') {
        return NULL;
    }
    out->at.position.checksum = strtoull(rest + 1, &rest, 16);
    out->life = rest[0] != '\0' ? strtoull(rest + 1, &rest, 16) : 0;
    if (rest[0] != '\0' && rest[1] != '\0' && out->at.position.txid > 0) {
        out->kind = rest[1] == 's' ? PLACE_IN_SNAPSHOT : PLACE_IN_TRANSACTION;
        out->n_changes = strtoull(rest + 2, &rest, 16);
    }
    query_cursor(q, out, again);
    if (out->life == 0 || strlen(text) != strlen(again) || strncmp(text, again, (size_t)(rest - text)) != 0) {
        return malformed;
    }
    if (strcmp(text, again) != 0) {
        return "that cursor lies inside a transaction, so it needs the 'table' arguments that it came with, "
               "and no 'summary'";
    }
    return NULL;
}
