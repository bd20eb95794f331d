/* One slot of a worker process (kv_worker.h): a SQLite connection, and the requests that are done
 * on it. It knows nothing of the process, nor of the extension but the names of a few functions and
 * options, so it runs on plain SQLite, too.
 *
 *   kv_table.h   kv_query.h   hrana.h      what a request says, and how its answer looks
 *             kv_engine.h                  attempts, transactions, limits, outcomes, errors
 *
 * One thread each, but for kv_sql_interrupt and kv_sql_abandon. */
#ifndef FLOTILLA_KV_SQL_H
#define FLOTILLA_KV_SQL_H

#include <jansson.h>
#include <pthread.h>
#include <sqlite3.h>
#include <stdatomic.h>
#include <stdint.h>
#include <sys/types.h>

#include "daemon/kv/kv_guard.h"
#include "daemon/kv/kv_wire.h"

#define KV_KEY_MAX 1024
#define KV_LIMIT_DEFAULT 100
#define KV_LIMIT_MAX 1000
#define KV_PAGE_BYTES (1u << 20)
#define KV_ENTRY_MAX (5u << 20)
#define KV_RESULT_MAX (7u << 20) /* of an answer's rows */
#define KV_STUCK_MS 1000         /* for a statement to notice that it must end */
#define KV_COMPILED 24           /* statements that a connection keeps */

/* Lasts as long as db. */
struct kv_connection
{
    wire_str name; /* of the database */
    dev_t device;  /* of its file */
    ino_t inode;
    struct kv_guard guard;
    struct kv_compiled
    {
        sqlite3_stmt *st;
        const char *own; /* the literal that it was compiled from; NULL: a client's statement */
    } compiled[KV_COMPILED];
    unsigned next;                /* of these, the one to be replaced */
    bool linearizable, pipelines; /* the extension's options */
    bool is_spoiled;              /* it is closed when the stream ends */
    wire_str last_commit;
};

/* What a client has of the connection: for one request, or for several if the slot keeps it. */
struct kv_stream
{
    bool is_kept;
    bool foreign_keys;    /* as it began */
    bool read_only;       /* BEGIN TRANSACTION READONLY */
    bool in_transaction;  /* for the client. SQLite may have rolled it back after an error */
    int64_t lock_end;     /* when its time with the write lock is over; 0: never */
    int64_t total_before; /* sqlite3_total_changes() when it began */
    int64_t changes;      /* for changes(), until that number has moved */
    json_t *stored;       /* texts of statements, by their ids; or NULL */
};

/* One request. */
struct kv_run
{
    const struct kv_request *r;
    int64_t deadline;
    int64_t end;        /* of its statements: the deadline, or the stream's lock_end */
    bool closes;        /* the stream ends with it */
    bool may_share;     /* its first write transaction may be pipelined */
    bool shares;        /* the transaction is, so what it reads must not be told yet */
    bool has_committed; /* or may have: the request cannot be run again */
    bool commits;       /* it is in COMMIT, or has failed there */
    enum kv_class move; /* see struct kv_answer */
    int printed;        /* FLO_OK, or why something is missing in body */
    int64_t changes;    /* rows that the last statement has changed */
    wire_str commit;    /* the name of its last transaction; "": none */
};

struct kv_error
{
    unsigned status; /* 0: text is SQLite's, and not explained yet */
    const char *code, *field;
    char text[1024];
};

struct kv_sql
{
    const char *path; /* of the database, or of KV_ANY_DATABASE; borrowed */
    uint32_t node;
    uint8_t slot;
    pthread_mutex_t lock;          /* of db, for kv_sql_interrupt */
    sqlite3 *db;                   /* NULL: not open, or lost */
    const atomic_bool *stopping;   /* give up what waits */
    atomic_bool cancelled;         /* give up this one: nobody waits for it any more */
    atomic_llong until;            /* or at that time, also in COMMIT; 0: there is none */
    atomic_llong statements_until; /* run.end, but 0 in COMMIT; see kv_sql_abandon */
    struct kv_connection connection;
    struct kv_stream stream;
    struct kv_run run;
    struct kv_error error; /* what has failed last */
    struct buf body;       /* of the last answer */
};

/* Opens nothing. */
void kv_sql_init(struct kv_sql *k, const char *path, uint32_t node, uint8_t slot,
                 const atomic_bool *stopping);
void kv_sql_close(struct kv_sql *k);

/* Do it. The answer is valid until the next call. */
void kv_sql_run(struct kv_sql *k, const struct kv_request *r, struct kv_answer *a);

/* End what waits in SQLite now. */
void kv_sql_interrupt(struct kv_sql *k);

/* SQLite cannot be interrupted within one call of a function, such as LIKE on long texts. If k's
 * statements should have ended KV_STUCK_MS ago, at their time or at given_up_at (0: nobody gave
 * them up), this takes the request away and returns true. Then a is its answer, and kv_sql_run
 * neither commits nor returns: the process must be killed. */
bool kv_sql_abandon(struct kv_sql *k, int64_t given_up_at, struct kv_answer *a);

/* Milliseconds of the monotonic clock; deadlines are points on it. */
int64_t kv_now(void);

#endif
