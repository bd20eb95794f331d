/* One request for SQL, in the worker process: JSON in, a transaction on a
 * connection of its own, JSON out. doc/http-sql.md shows both.
 *
 *   open              only to read, unless the request is of the class KV_WRITE
 *   BEGIN             IMMEDIATE to write
 *   each statement    its rows go to the answer; kv_guard.h says what it may do
 *   COMMIT            and the outcome, as for the key-value API (kv_sql.h)
 *   close             so nothing of one request is left for the next
 *
 * All of it is done, or nothing. A statement that would write while the request
 * only reads ends it with the status KV_WRITES.
 *
 * A request with a key reads a moment of the past. The key is the name of a file in
 * MOMENTS_DIRECTORY, a blank, and a member for the answer that says which moment it is.
 *
 * Limits: the request's time, after which what runs is ended, and a COMMIT some
 * seconds later; KV_RESULT_MAX bytes of answer, and beyond it an error instead of a
 * part; and the request's struct kv_limits. */
#ifndef FLOTILLA_KV_QUERY_H
#define FLOTILLA_KV_QUERY_H

#include <jansson.h>

#include "daemon/kv/kv_sql.h"

#define KV_STUCK_MS 1000 /* for a statement to notice that it must end */

/* What was asked; both borrowed from json. */
struct kv_query
{
    json_t *json; /* owned: json_decref */
    const char *sql;
    const json_t *params; /* an array, or NULL */
};

/* False: a is a 400 that names the field, and there is nothing to free. */
bool kv_query_parse(struct wire_blob raw, struct kv_query *q,
                    struct kv_answer *a);

/* Do it; as kv_sql_run. */
void kv_query(struct kv_sql *k, const struct kv_request *r,
              struct kv_answer *a);

/* For another thread. SQLite cannot be interrupted within one call of a function, such as LIKE on
 * long texts. If k's statements should have ended KV_STUCK_MS ago, at their time or at given_up_at
 * (0: nobody gave them up), this takes the request away and returns true. Then a is its answer,
 * and kv_query neither commits nor returns: the process must be killed. */
bool kv_query_abandon(struct kv_sql *k, int64_t given_up_at, struct kv_answer *a);

#endif
