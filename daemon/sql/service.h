/* Requests of the key-value API, or for SQL, between HTTP and worker processes.
 *
 *   http_kv.c --sql_submit--> queue of its class --> slot --frame--> worker
 *   http_kv.c <----done----- answer <-------------------frame------ worker
 *
 * A node has several of these services, which share nothing. The key-value API
 * (--kv) has one worker for all its slots. SQL (query.h, hrana.h) has a service for
 * each role, so that no role fills the slots, queues or memory of another; and
 * a worker for each slot, started on demand, so that a statement can be limited
 * and killed without touching any other. Within a service, callers and databases share the slots
 * and the memory by the rule of daemon/base/share.h.
 *
 * The daemon must not run an application's SQL (it could release the replica's
 * locks), nor may its loop wait, so the SQL runs in a process of its own
 * (worker.c), which this starts, watches and starts again.
 *
 *   the worker dies       what is queued waits; what it had under way is given
 *                         to the same slot of the next one, marked `again`, so
 *                         that nothing is done twice (kv_table.h). That starts
 *                         after sql_backoff_ms, doubled up to SQL_BACKOFF_MAX_MS
 *                         if it does not live SQL_STABLE_MS
 *   it is not ready       requests wait: a database cannot be made without a
 *                         majority
 *   it keeps dying        after SQL_FAILURES_MAX times requests are refused at
 *                         once, until the next attempt is due
 *   it cannot be started  requests are refused with the cause, unless a worker of
 *                         their class is getting through its work. Starts are
 *                         tried, even without requests, until one succeeds
 *   it hangs              sql_hang_ms after a request's deadline it is killed
 *   too many requests     a claim has queue_max of a class waiting, or its share of
 *                         SQL_MEMORY_MAX bytes of bodies and answers: 503 at once.
 *                         Callers that may write have as many bytes again
 *   a database is locked  a few of its writes wait in workers, the rest in the queue
 *   the deadline passes   503 if it was never sent, or only reads; else 504
 *   SQL                   is never given to a second worker: what was under way
 *                         when the first one died gets 504, or 503 if it only
 *                         read. A request that turns out to write, or to leave
 *                         a stream open, moves to the queue of that class. When
 *                         its client goes, it is ended
 *   a stream is left open its slot is kept for the request that shows the baton,
 *                         "NODE.SECRET", which is good once. If none comes in
 *                         the time that the worker has named, the worker ends
 *   a statement is stuck  its worker answers for it, and is killed
 *   idle, for SQL         for sql_idle_ms: the worker ends
 *   the daemon stops      what waits gets 503; what is under way is waited for,
 *                         and gets 504 after SQL_DRAIN_MS. Streams may go on
 *                         that long
 *
 * On the loop's thread only. */
#ifndef FLOTILLA_SQL_SERVICE_H
#define FLOTILLA_SQL_SERVICE_H

#include <stddef.h>
#include <uv.h>

#include "daemon/base/share.h"
#include "lib/worker/frames.h"
#include "lib/worker/log.h"
#include "daemon/status/status.h"

#define SQL_BACKOFF_MAX_MS 5000
#define SQL_STABLE_MS 10000
#define SQL_FAILURES_MAX 5
#define SQL_DRAIN_MS 4000 /* for what is under way when the daemon stops */
#define SQL_EXIT_MS 1000 /* for the worker to end by itself */
#define SQL_KILLED_MS 1000 /* for the worker to end after SIGKILL */
#define SQL_MEMORY_MAX (128u << 20)

/* 100, 8000 and 60000. Tests make them shorter. */
extern unsigned sql_backoff_ms, sql_hang_ms, sql_idle_ms;

struct sql_service;

struct sql_options
{
    const char *program; /* started as the worker */
    const char *path;    /* of the database, or SQL_ANY_DATABASE of a directory; copied */
    const char *name;    /* its name; copied */
    bool sql;            /* not the key-value API */
    uint32_t node;
    enum log_level log_level;
    uint32_t timeout_ms; /* from submission to answer, unless the job has its own */
    uint32_t queue_max;  /* waiting requests of a class, for each claim */
    uint64_t body_max;
    const enum shortage *node_shortage; /* may be NULL; if processes are short, spare workers end early */
};

/* One request, from its HTTP head to the end of its reply. */
struct sql_job
{
    struct sql_service *service;
    enum sql_class class;       /* these two before sql_submit; */
    struct sql_request request; /* blobs and numbers are filled in there */
    struct buf key, body;      /* what its blobs are */
    uint32_t timeout_ms;       /* 0: as all */
    bool may_write;            /* the caller's role; set before sql_job_body */
    struct claim claim;        /* whose share it uses; set then, too */
    uint64_t history_from;     /* the caller's reach (lib/history/reach.h), for flotilla_changes() */
    bool is_forwarded;         /* by another node */
    bool had_database;         /* this node knew its database when it came */
    bool begins_to_write;      /* so it needs the write lock at once */
    bool lock_is_idle;         /* no client of this node holds that lock or waits for it */
    uint64_t txid;             /* of its database, when the job was last seen outside a slot */
    bool is_overdrawn;         /* it may have written, so its answer was kept although there was no room */
    void (*done)(void *data);  /* NULL: nobody waits any more */
    void *data;
    bool answered;
    struct sql_answer answer; /* its body is owned by the job */
    uint64_t deadline;
    bool submitted;
    bool pending; /* queued or in a slot */
    bool queued;
    struct sql_job *prev, *next; /* in the queue */
    struct sql_job *older;       /* among all of the service */
};

/* FLO_OK; FLO_NOMEM. The worker is started with the next turns of the loop. */
int sql_start(struct sql_service **service, uv_loop_t *loop, const struct sql_options *o);

/* Take nothing more, answer what waits, and have the worker give up what waits
 * there. sql_busy: not all replies have been sent yet, or a script may be about to go on. For these three, NULL is a
 * service with nothing to do. */
void sql_drain(struct sql_service *service);
bool sql_has_worker(const struct sql_service *service, uint32_t pid);
bool sql_busy(const struct sql_service *service);

/* That of the job which this process is doing; 0 if it is no worker of the service. */
uint64_t sql_history_from(const struct sql_service *service, uint32_t pid);

/* The caller of that job; nullptr if there is none. */
const char *sql_caller(const struct sql_service *service, uint32_t pid);

/* End the workers and free the service. cb (may be NULL) is called when they have ended or been
 * abandoned. No job may be left: stop the HTTP server first. */
void sql_close(struct sql_service *service, void (*cb)(void *data), void *data);

/* An empty job, or NULL: out of memory. sql_job_free forgets it, wherever it is;
 * what a worker has under way is still done. */
struct sql_job *sql_job_new(struct sql_service *service);
void sql_job_free(struct sql_job *job);

/* Add to the body. FLO_TOOBIG over the limit of bodies; FLO_BUSY over the claim's
 * share of the memory; FLO_NOMEM. */
int sql_job_body(struct sql_job *job, const void *data, size_t n);

/* For SQL, once the body is there. Parsing it is not for the loop, so this only searches it: for the
 * baton, which the worker checks, and for a first statement that writes, which saves a move. */
void sql_job_glance(struct sql_job *job);

/* Is it the baton of a stream that a slot keeps? On which node (0: none)? */
bool sql_baton_is_kept(const char *baton);
uint32_t sql_baton_node(const char *baton);

/* How long its stream, or else the job, has lived. */
uint64_t sql_job_age(const struct sql_job *job);

/* True: done will be called, from the loop. False: the answer is there. */
bool sql_submit(struct sql_job *job);

/* The first step of that, for a job that another node will do: it counts for sql_busy from now on.
 * False: there is no room, and the answer is there. */
bool sql_job_accept(struct sql_job *job);

/* Answer a job that is not pending; a is copied (FLO_NOMEM). done is called from here. */
int sql_job_answer(struct sql_job *job, const struct sql_answer *a);
void sql_job_refuse(struct sql_job *job, unsigned status, const char *code, const char *message);

/* End a pending job that has not begun to write, with a 503. done is called from here. */
void sql_job_end(struct sql_job *job, const char *code, const char *message);

/* Why the last worker has not started, if it has not. */
enum shortage sql_shortage(const struct sql_service *service);

/* Start a worker for SQL that no request needs, to find that out. */
void sql_try_start(struct sql_service *service);

unsigned sql_n_open(const struct sql_service *service); /* jobs whose replies are not sent yet */
uint64_t sql_body_max(const struct sql_service *service);
void kv_status_get(const struct sql_service *service, struct kv_status *s);

#endif
