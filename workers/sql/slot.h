/* One slot of a worker process (worker.h): a SQLite connection, and the requests that are done
 * on it. It knows nothing of the process, nor of the extension but the names of a few functions and
 * options, so it runs on plain SQLite, too.
 *
 *   workers/kv/  query.h   hrana.h      what a request says, and how its answer looks
 *             engine.h                  attempts, transactions, limits, outcomes, errors
 *
 * One thread each, but for sql_slot_interrupt and sql_slot_abandon. */
#ifndef FLOTILLA_SQL_SLOT_H
#define FLOTILLA_SQL_SLOT_H

#include <jansson.h>
#include <pthread.h>
#include <sqlite3.h>
#include <stdatomic.h>
#include <stdint.h>
#include <sys/types.h>

#include "lib/base/clock.h"
#include "lib/format/author.h"
#include "workers/sql/guard.h"
#include "lib/worker/frames.h"

#define SQL_RESULT_MAX (7u << 20) /* of an answer's rows */
#define SQL_STUCK_MS 1000         /* for a statement to notice that it must end */
#define SQL_COMPILED 24           /* statements that a connection keeps */

/* Lasts as long as db. */
struct sql_connection
{
    wire_str name; /* of the database */
    dev_t device;  /* of its file */
    ino_t inode;
    struct sql_past *past; /* owned; NULL unless it reads the history instead of a file (past.h) */
    struct sql_guard guard;
    struct sql_compiled
    {
        sqlite3_stmt *st;
        const char *own; /* the literal that it was compiled from; NULL: a client's statement */
    } compiled[SQL_COMPILED];
    unsigned next;                /* of these, the one to be replaced */
    enum read_level level;        /* the extension's options: this, */
    bool pipelines;               /* and this */
    bool is_confined;             /* see confine.h */
    bool is_spoiled;              /* it is closed when the stream ends */
};

/* What a client has of the connection: for one request, or for several if the slot keeps it. */
struct sql_stream
{
    bool is_kept;
    bool foreign_keys;    /* as it began */
    bool read_only;       /* BEGIN TRANSACTION READONLY */
    bool in_transaction;  /* for the client. SQLite may have rolled it back after an error */
    int64_t lock_end;     /* when its time with the write lock is over; 0: never */
    int64_t total_before; /* sqlite3_total_changes() when it began */
    int64_t changes;      /* for changes() */
    int64_t total;        /* total_changes() when it began */
    uint32_t wrote_on;    /* the node on which a script committed last; 0: none */
    uint64_t created;     /* tells its database from a later one of that name; 0: not known */
    bool is_past;         /* it reads a moment of the past */
    struct buf text;      /* the pieces of a statement that have come so far */
    struct sql_cursor
    {
        sqlite3_stmt *st; /* paused at a row that is not wholly printed; NULL: none */
        int column;       /* where that row goes on */
        size_t offset;
    } cursor;
    json_t *stored;       /* texts of statements, by their ids; or NULL */
};

/* One request. */
struct sql_run
{
    const struct sql_request *r;
    int64_t deadline;
    int64_t end;        /* of its statements: the deadline, or the stream's lock_end */
    bool closes;        /* the stream ends with it */
    bool is_script;     /* see script.h */
    bool may_share;     /* its first write transaction may be pipelined */
    bool shares;        /* the transaction is, so what it reads must not be told yet */
    bool has_committed; /* or may have: the request cannot be run again */
    bool commits;       /* it is in COMMIT, or has failed there */
    enum sql_class move; /* see struct sql_answer */
    int printed;        /* FLO_OK, or why something is missing in body */
    int64_t changes;    /* rows that the last statement has changed */
    unsigned n_written; /* transactions that have changed the database, or may have */
    unsigned unused;    /* what its statements have prepared, and none has used yet; see pragmas.h */
    bool is_in_doubt;   /* the outcome of one of these is unknown */
    wire_str commit;    /* the token of the last of these; "": none, or not known */
};

struct sql_error
{
    unsigned status; /* 0: text is SQLite's, and not explained yet */
    const char *code, *field;
    char text[1024];
};

struct sql_slot
{
    const char *path; /* of the database, or of SQL_ANY_DATABASE; borrowed */
    uint32_t node;
    uint8_t slot;
    void (*run_table)(struct sql_slot *k, struct sql_answer *a); /* set by the key-value API */
    pthread_mutex_t lock;          /* of db, for sql_slot_interrupt */
    sqlite3 *db;                   /* NULL: not open, or lost */
    const atomic_bool *stopping;   /* give up what waits */
    atomic_bool cancelled;         /* give up this one: nobody waits for it any more */
    atomic_llong until;            /* or at that time, also in COMMIT; 0: there is none */
    atomic_llong statements_until; /* run.end, but 0 in COMMIT; see sql_slot_abandon */
    struct sql_connection connection;
    struct sql_stream stream;
    struct sql_run run;
    struct author author; /* the label lasts as long as the stream */
    struct sql_error error; /* what has failed last */
    struct buf body;       /* of the last answer */
};

/* Opens nothing. */
void sql_slot_init(struct sql_slot *k, const char *path, uint32_t node, uint8_t slot,
                   const atomic_bool *stopping);
void sql_slot_close(struct sql_slot *k);

/* Do it. The answer is valid until the next call. */
void sql_slot_run(struct sql_slot *k, const struct sql_request *r, struct sql_answer *a);

/* End what waits in SQLite now. */
void sql_slot_interrupt(struct sql_slot *k);

/* SQLite cannot be interrupted within one call of a function, such as LIKE on long texts. If k's
 * statements should have ended SQL_STUCK_MS ago, at their time or at given_up_at (0: nobody gave
 * them up), this takes the request away and returns true. Then a is its answer, and sql_slot_run
 * neither commits nor returns: the process must be killed. */
bool sql_slot_abandon(struct sql_slot *k, int64_t given_up_at, struct sql_answer *a);

#endif
