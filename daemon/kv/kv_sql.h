/* One request of the key-value API on one SQLite connection: JSON in, SQL, JSON
 * out. Runs in the worker process (kv_worker.c); knows nothing of it, nor of
 * the extension but the names of two functions, so it runs on plain SQLite,
 * too.
 *
 * A write is one transaction:
 *
 *   BEGIN IMMEDIATE           waits for the write lock, up to the deadline
 *   was it done before?       only if a process that was killed had it
 *   INSERT, UPDATE or DELETE
 *   note its number           in kv_state, the row of this node and slot
 *   COMMIT
 *
 * What it comes to: done; certainly not done (503, or 4xx); or unknown, and
 * then flotilla_committed() is asked for KV_RESOLVE_MS before it stays so
 * (504).
 *
 * The number makes the answer exact after a SIGKILL: the same request is given
 * to the same slot of the next process, marked `again`, before any other, and
 * finds under the write lock whether its number is the last one noted.
 *
 * Limits: KV_KEY_MAX; a page of LIST ends after KV_PAGE_BYTES; an entry that is
 * no UTF-8, or whose JSON has over KV_ENTRY_MAX bytes (both can only be written
 * by SQL), is shown with the value null. One thread each, but for
 * kv_sql_interrupt. */
#ifndef FLOTILLA_KV_SQL_H
#define FLOTILLA_KV_SQL_H

#include <pthread.h>
#include <sqlite3.h>
#include <stdatomic.h>
#include <stdint.h>

#include "daemon/kv/kv_wire.h"

#define KV_KEY_MAX 1024
#define KV_LIMIT_DEFAULT 100
#define KV_LIMIT_MAX 1000
#define KV_PAGE_BYTES (1u << 20)
#define KV_ENTRY_MAX (5u << 20)
#define KV_RESOLVE_MS 2000
#define KV_RESULT_MAX (7u << 20) /* of an answer */

struct kv_sql
{
    const char *path; /* of the database, or of KV_ANY_DATABASE; borrowed */
    uint32_t node;
    uint8_t slot;
    pthread_mutex_t lock; /* of db, for kv_sql_interrupt */
    sqlite3 *db; /* NULL: not open, or lost */
    const atomic_bool *stopping; /* give up what waits */
    atomic_bool cancelled; /* give up this one: nobody waits for it any more */
    atomic_llong until;    /* or at that time, also in COMMIT; 0: there is none */
    atomic_llong statements_until; /* while those of SQL run; see kv_query_abandon */
    uint32_t lock_ms;              /* the limit that ends them then; 0: the deadline */
    struct buf body;             /* of the last answer */
    char error[256]; /* what SQLite said when something failed last */
};

/* Opens nothing. */
void kv_sql_init(struct kv_sql *k, const char *path, uint32_t node,
                 uint8_t slot, const atomic_bool *stopping);
void kv_sql_close(struct kv_sql *k);

/* Have the connection, and the table, which is made if it is not there. FLO_OK;
 * FLO_BUSY: not by the deadline, or stopping; FLO_IO. k->error says why. */
int kv_sql_open(struct kv_sql *k, int64_t deadline);

/* End what waits in SQLite now. The only call that another thread may make. */
void kv_sql_interrupt(struct kv_sql *k);

/* Do it. The answer is valid until the next call. */
void kv_sql_run(struct kv_sql *k, const struct kv_request *r,
                struct kv_answer *a);

/* Milliseconds of the monotonic clock; deadlines are points on it. */
int64_t kv_now(void);

#endif
