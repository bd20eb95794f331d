/* Entries of the key-value API as JSON: what a POST or PUT brings, and what is
 * answered. See kv_table.h for the limits. */
#ifndef FLOTILLA_KV_ENTRY_H
#define FLOTILLA_KV_ENTRY_H

#include <jansson.h>
#include <sqlite3.h>

#include "lib/worker/frames.h"

#define KV_PAGE_BYTES (1u << 20)
#define KV_ENTRY_MAX (5u << 20)

/* The columns of an entry, in the order in which the functions here expect them
 * in a row. */
#define KV_COLUMNS "id, key, value, seq, source_node, created_at"

/* key and value are borrowed from json. key is NULL if it was not given. */
struct kv_body
{
    json_t *json; /* owned: json_decref */
    const char *key, *value;
    size_t key_n, value_n;
};

/* Parse a body; the key may be missing where it is not needed. False: a is a
 * 400 that names the field, and there is nothing to free. */
bool kv_body_parse(struct wire_blob raw, bool needs_key, struct kv_body *b,
                   struct sql_answer *a);

/* The row that st is at. NULL: out of memory. */
json_t *kv_entry_of_row(sqlite3_stmt *st);

/* Append the entry's JSON; takes the reference. FLO_NOMEM, FLO_TOOBIG. */
int kv_entry_print(struct buf *out, json_t *entry);

#endif
