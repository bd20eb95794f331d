/* Hrana, the protocol of libSQL's clients: versions 2 and 3 over HTTP, as JSON.
 *
 * A pipeline is a list of requests with one result for each; one that fails does not stop the next.
 * A cursor is a single batch whose results are lines. Both are answered as a whole, when all is
 * done, so their rows have the limit of any other answer. What is not of this form is refused before
 * anything runs.
 *
 * A stream that is not closed gets a baton; see sql_stream_baton. */
#ifndef FLOTILLA_HRANA_H
#define FLOTILLA_HRANA_H

#include "workers/sql/slot.h"

#define HRANA_STORED_MAX 256 /* texts of a stream */

/* ---- hrana.c ---- */

void hrana_run(struct sql_slot *k, struct sql_answer *a);

/* ---- hrana_value.c ---- */

/* Append text as a JSON string. Bytes that are no UTF-8 become U+FFFD. FLO_TOOBIG, FLO_NOMEM. */
int hrana_put_text(struct buf *out, const char *text, size_t n);

/* Append the columns of st, [{"name", "decltype"}, …]; or the row that it is at. */
void hrana_put_columns(struct sql_slot *k, sqlite3_stmt *st);
void hrana_put_row(struct sql_slot *k, sqlite3_stmt *st);

/* Give st the values in stmt's "args" or "named_args". Returns SQLite's code. */
int hrana_bind(struct sql_slot *k, sqlite3_stmt *st, const json_t *stmt);

/* ---- hrana_error.c ---- */

/* {"message", "code", "extended_code"} for e, which explains SQLite's code rc. commit names the
 * transaction if its outcome is unknown. FLO_TOOBIG, FLO_NOMEM. */
int hrana_put_error(struct buf *out, const struct sql_error *e, int rc, const char *commit);

#endif
