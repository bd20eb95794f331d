/* SQLite's values as JSON, and back, with nothing lost: each keeps its type.
 *
 *   NULL      null
 *   INTEGER   12, or {"integer":"9007199254740993"} beyond what a double holds
 *   REAL      1.5, 2.0, 1e+300 (never without a point or an exponent), or
 *             {"real":"Inf"}, {"real":"-Inf"}. SQLite has no NaN: it is NULL
 *   TEXT      "text", or {"text":"ff00"}, its bytes, if it is no UTF-8 or has a
 *             U+0000
 *   BLOB      {"blob":"00ff"} */
#ifndef FLOTILLA_SQL_VALUE_H
#define FLOTILLA_SQL_VALUE_H

#include <jansson.h>
#include <sqlite3.h>

#include "lib/base/buf.h"

/* Append column i of the row that st is at. FLO_TOOBIG, FLO_NOMEM. */
int sql_value_put(struct buf *out, sqlite3_stmt *st, int i);
int sql_integer_put(struct buf *out, int64_t v);
int sql_real_put(struct buf *out, double v);

/* The same for n bytes of a text or blob, always as digits. */
int sql_part_put(struct buf *out, sqlite3_stmt *st, int i, size_t offset, size_t n);

/* Append the bytes of the TEXT v. FLO_INVALID: v is something else. */
int sql_text_get(struct buf *out, const json_t *v);

/* Append text as a JSON string. FLO_INVALID: it is no UTF-8, and nothing was appended. */
int sql_string_put(struct buf *out, const char *text, size_t n);

/* Append text as a JSON string, or its bytes as above. */
int sql_text_put(struct buf *out, const char *text, size_t n);

/* Bind v, which is one of the above, true or false. False: it is none. */
bool sql_value_bind(sqlite3_stmt *st, int i, const json_t *v);

#endif
