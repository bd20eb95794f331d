/* The memory and disk space that a request for SQL may use (struct sql_limits), enforced in its
 * worker. A worker does one request at a time, so what the process uses is what the request uses.
 *
 *   memory            SQLite's heap, which also holds the parsed request
 *   length            of one text, blob or row
 *   temporary files   their sizes added up: sorts, temporary tables, materialized views and
 *                     statement journals. A write beyond the limit fails with SQLITE_FULL */
#ifndef FLOTILLA_SQL_LIMITS_H
#define FLOTILLA_SQL_LIMITS_H

#include <jansson.h>
#include <sqlite3.h>

#include "lib/worker/frames.h"
#include "lib/history/page_source.h"

/* Once, before anything in the process uses JSON: count its memory with SQLite's. */
void sql_limits_count_json(void);

/* As json_loadb. No part of the result may be kept beyond sql_limits_end_parsed. */
json_t *sql_limits_parse(struct wire_blob text, size_t flags, json_error_t *error);
void sql_limits_end_parsed(void);

/* A request begins. */
void sql_limits_set(const struct sql_limits *limits);

/* As sqlite3_open_v2 and page_source_connect, for a connection that keeps to the limits. */
int sql_limits_open(const char *path, sqlite3 **db, int flags);
int sql_limits_connect(const struct page_source *source, sqlite3 **db);

/* Has this request been refused memory for JSON, or space for a temporary file? */
bool sql_limits_json_refused(void);
bool sql_limits_temp_refused(void);
void sql_limits_forget(void);

#endif
