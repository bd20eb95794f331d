/* The memory and disk space that a request for SQL may use (struct kv_limits), enforced in its
 * worker. A worker does one request at a time, so what the process uses is what the request uses.
 *
 *   memory            SQLite's heap, which also holds the parsed request
 *   length            of one text, blob or row
 *   temporary files   their sizes added up: sorts, temporary tables, materialized views and
 *                     statement journals. A write beyond the limit fails with SQLITE_FULL */
#ifndef FLOTILLA_KV_LIMITS_H
#define FLOTILLA_KV_LIMITS_H

#include <jansson.h>
#include <sqlite3.h>
#include <stdbool.h>

#include "daemon/kv/kv_wire.h"

/* Once, before anything in the process uses JSON: count its memory with SQLite's. */
void kv_limits_count_json(void);

/* As json_loadb. No part of the result may be kept until the next call. */
json_t *kv_limits_parse(struct wire_blob text, size_t flags, json_error_t *error);

/* A request begins. */
void kv_limits_set(const struct kv_limits *limits);

/* As sqlite3_open_v2, for a connection that keeps to the limits. */
int kv_limits_open(const char *path, sqlite3 **db, int flags);

/* Has this request been refused memory for JSON, or space for a temporary file? */
bool kv_limits_json_refused(void);
bool kv_limits_temp_refused(void);
void kv_limits_forget(void);

#endif
