/* What the parts of a service share: service.c (jobs, queues, slots),
 * process.c (the worker processes), schedule.c (whose turn it is), streams.c. */
#ifndef FLOTILLA_SQL_SERVICE_IMPL_H
#define FLOTILLA_SQL_SERVICE_IMPL_H

#include "daemon/base/subprocess.h"
#include "daemon/sql/service.h"

#define SQL_BATON_BYTES 48
#define SQL_RECENT_BATONS 256

/* A ring that forgets its oldest baton. */
struct sql_batons
{
    char recent[SQL_RECENT_BATONS][SQL_BATON_BYTES];
    unsigned n;
};

/* The stream that a process keeps. */
struct sql_kept
{
    char baton[SQL_BATON_BYTES];
    wire_str db;
    bool is_confined;
    uint64_t began_at;   /* 0: it has none */
    uint64_t expires_at; /* 0: a request of it is under way */
};

/* One process; freed when it has ended. */
struct sql_process
{
    struct sql_service *service;
    struct sql_process **place; /* in kv->workers */
    struct subprocess *child;
    bool ready;         /* it has said so */
    bool dying;         /* it was told to go, or to be killed, or has ended */
    bool left;          /* it ends because it was told to */
    uint64_t started_at;
    uint64_t worked_at; /* its slot had something to do then */
    struct sql_kept stream;
};

struct sql_seat
{
    struct sql_job *job; /* NULL: free */
    bool orphan;        /* under way, and nobody waits for it any more */
    bool sent;          /* to the process that runs */
    uint64_t deadline;  /* then */
};

struct sql_queue
{
    struct sql_job *first, *last;
    uint32_t n;
};

/* Whom a slot serves, or served last. */
struct sql_user
{
    struct claim claim;
    uint64_t wrote_at; /* when the slot last finished a write to that database; 0: never */
};

struct sql_service
{
    uv_loop_t *loop;
    uv_timer_t timer;
    bool timer_closed;
    char *program, *path; /* owned */
    char name[DB_NAME_MAX + 1];
    struct sql_options o;

    struct sql_process *workers[SQL_SLOTS]; /* see sql_worker_of; NULL: none runs */
    wire_str why;                         /* the key-value API's is not ready */
    unsigned failures;
    uint64_t restart_at;
    enum shortage shortage; /* of the last start */
    wire_str refusal;       /* the same in words */
    bool wants_start;       /* even without a request */

    struct sql_seat slots[SQL_SLOTS];
    struct sql_user users[SQL_SLOTS];
    struct sql_queue queues[SQL_CLASSES];
    struct sql_job *newest; /* of all jobs */
    uint64_t next_write;
    uint32_t open; /* submitted, and their replies not sent yet */

    struct sql_batons used;   /* a request has run with them */
    struct sql_batons unused; /* their streams ended before a request came */

    uint64_t restarts, served, refused, unknown, failed;

    bool draining, closing;
    uint64_t drain_until, busy_until;
    uint64_t kill_at; /* closing: the worker had its time */
    void (*close_cb)(void *data);
    void *close_data;
};

/* The place of the process that does this slot's requests. For SQL each slot has its own. */
static inline struct sql_process **sql_worker_of(struct sql_service *service, unsigned slot)
{
    return &service->workers[service->o.sql ? slot : 0];
}

/* ---- service.c ---- */

/* From a worker. FLO_PROTOCOL: nobody asked that. */
int sql_answered(struct sql_process *p, const struct sql_answer *a);

/* A worker is ready: give it what the last one did not finish, and what waits.
 * Or: it is gone. Before it is ready it gets nothing, so that what has only
 * waited for it is certainly not done. */
void sql_worker_up(struct sql_service *service);
void sql_worker_down(struct sql_process *p);

/* ---- schedule.c ---- */

/* Has the slot a request under way, or a stream? */
bool sql_slot_is_taken(struct sql_service *service, unsigned slot);

/* The queued job of the class whose turn it is, and a slot for it whose worker is ready. NULL: there is none. */
struct sql_job *sql_schedule_next(struct sql_service *service, enum sql_class c, unsigned *slot);

/* How many queued jobs of the class lack only a worker. */
unsigned sql_schedule_n_due(struct sql_service *service, enum sql_class c);

/* Is the queued job held back because earlier ones wait for its database's write lock? */
bool sql_schedule_awaits_lock(const struct sql_job *job);

/* May the job join its queue? May it keep so many more bytes? */
bool sql_schedule_may_queue(const struct sql_job *job);
bool sql_schedule_may_keep(const struct sql_job *job, uint64_t bytes);

/* ---- streams.c ---- */

/* Give r the baton that its client gets if p keeps the stream, and a stream's limits. */
void sql_stream_offer(struct sql_process *p, struct sql_request *r);
void sql_stream_answered(struct sql_process *p, uint32_t keep_ms, bool has_client);

/* The slot whose stream waits for r's baton, or -1; and a request has come with it. */
int sql_stream_find(const struct sql_service *service, const struct sql_request *r);
void sql_stream_take(struct sql_process *p);

/* Answer a job whose baton no stream waits for. */
void sql_stream_refuse(struct sql_job *job);

/* p has ended, and with it the stream that it may have kept. */
void sql_stream_ended(struct sql_process *p);

void sql_streams_expire(struct sql_service *service, uint64_t now);
bool sql_streams_any(const struct sql_service *service);

/* ---- process.c ---- */

/* Start the one for that slot, unless it is too early after a failure. */
void sql_process_start(struct sql_service *service, unsigned slot);

/* Does it take requests? p may be NULL. */
bool sql_process_ready(const struct sql_process *p);

/* Close its stream, at which it ends by itself; or kill it. */
void sql_process_leave(struct sql_process *p);
void sql_process_kill(struct sql_process *p);

/* Kill it and do not wait: see subprocess_close. */
void sql_process_abandon(struct sql_process *p);

/* Has the service any, ready or not? Do something to each. */
bool sql_process_any(const struct sql_service *service);
void sql_process_each(struct sql_service *service, void (*what)(struct sql_process *p));

#endif
