/* Requests of the key-value API, or for SQL, between HTTP and worker processes.
 *
 *   http_kv.c --kv_submit--> queue of its class --> slot --frame--> worker
 *   http_kv.c <----done----- answer <-------------------frame------ worker
 *
 * A node has several of these services, which share nothing. The key-value API
 * (--kv) has one worker for all its slots. SQL (kv_query.h, hrana.h) has a service for
 * each role, so that no role fills the slots, queues or memory of another; and
 * a worker for each slot, started on demand, so that a statement can be limited
 * and killed without touching any other.
 *
 * The daemon must not open the replica through SQLite (a close() would drop its
 * locks), nor may its loop wait, so the SQL runs in a process of its own
 * (kv_worker.c), which this starts, watches and starts again.
 *
 *   the worker dies       what is queued waits; what it had under way is given
 *                         to the same slot of the next one, marked `again`, so
 *                         that nothing is done twice (kv_table.h). That starts
 *                         after kv_backoff_ms, doubled up to KV_BACKOFF_MAX_MS
 *                         if it does not live KV_STABLE_MS
 *   it is not ready       requests wait: a database cannot be made without a
 *                         majority
 *   it cannot be started  after KV_FAILURES_MAX times requests are refused at
 *                         once, until the next attempt is due
 *   it hangs              kv_hang_ms after a request's deadline it is killed
 *   too many requests     more than kv-queue of a class wait, or KV_MEMORY_MAX
 *                         bytes of bodies and answers: 503 at once. Callers that
 *                         may write have as many bytes again for themselves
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
 *   idle, for SQL         for kv_idle_ms: the worker ends
 *   the daemon stops      what waits gets 503; what is under way is waited for,
 *                         and gets 504 after KV_DRAIN_MS. Streams may go on
 *                         that long
 *
 * On the loop's thread only. */
#ifndef FLOTILLA_KV_H
#define FLOTILLA_KV_H

#include <stddef.h>
#include <uv.h>

#include "daemon/kv/kv_wire.h"
#include "daemon/base/log.h"
#include "daemon/base/status.h"

#define KV_BACKOFF_MAX_MS 5000
#define KV_STABLE_MS 10000
#define KV_FAILURES_MAX 5
#define KV_DRAIN_MS 4000 /* for what is under way when the daemon stops */
#define KV_EXIT_MS 1000 /* for the worker to end by itself */
#define KV_MEMORY_MAX (64u << 20)

/* 100, 8000 and 60000. Tests make them shorter. */
extern unsigned kv_backoff_ms, kv_hang_ms, kv_idle_ms;

struct kv;

struct kv_options
{
    const char *program; /* started as the worker; "/proc/self/exe" */
    const char *path;    /* of the database, or KV_ANY_DATABASE of a directory; copied */
    const char *name;    /* its name; copied */
    bool sql;            /* not the key-value API */
    uint32_t node;
    enum log_level log_level;
    uint32_t timeout_ms; /* from submission to answer, unless the job has its own */
    uint32_t queue_max;  /* waiting requests of a class */
    uint64_t body_max;
};

/* One request, from its HTTP head to the end of its reply. */
struct kv_job
{
    struct kv *kv;
    enum kv_class class;       /* these two before kv_submit; */
    struct kv_request request; /* blobs and numbers are filled in there */
    struct buf key, body;      /* what its blobs are */
    uint32_t timeout_ms;       /* 0: as all */
    bool may_write;            /* the caller's role; set before kv_job_body */
    bool is_forwarded;         /* by another node */
    void (*done)(void *data);  /* NULL: nobody waits any more */
    void *data;
    bool answered;
    struct kv_answer answer; /* its body is owned by the job */
    uint64_t deadline;
    bool submitted;
    bool pending; /* queued or in a slot */
    bool queued;
    struct kv_job *prev, *next; /* in the queue */
};

/* FLO_OK; FLO_NOMEM. The worker is started with the next turns of the loop. */
int kv_start(struct kv **kv, uv_loop_t *loop, const struct kv_options *o);

/* Take nothing more, answer what waits, and have the worker give up what waits
 * there. kv_busy: not all replies have been sent yet. For these three, NULL is a
 * service with nothing to do. */
void kv_drain(struct kv *kv);
bool kv_has_worker(const struct kv *kv, uint32_t pid);
bool kv_busy(const struct kv *kv);

/* End the workers; cb (may be NULL) when they are gone and kv freed. No job may be
 * left: stop the HTTP server first. */
void kv_close(struct kv *kv, void (*cb)(void *data), void *data);

/* An empty job, or NULL: out of memory. kv_job_free forgets it, wherever it is;
 * what a worker has under way is still done. */
struct kv_job *kv_job_new(struct kv *kv);
void kv_job_free(struct kv_job *job);

/* Add to the body. FLO_TOOBIG over the limit of bodies; FLO_BUSY over that of
 * all bodies together; FLO_NOMEM. */
int kv_job_body(struct kv_job *job, const void *data, size_t n);

/* For SQL, once the body is there. Parsing it is not for the loop, so this only searches it: for the
 * baton, which the worker checks, and for a first statement that writes, which saves a move. */
void kv_job_glance(struct kv_job *job);

/* Is it the baton of a stream that a slot keeps? On which node (0: none)? */
bool kv_baton_is_kept(const char *baton);
uint32_t kv_baton_node(const char *baton);

/* How long its stream, or else the job, has lived. */
uint64_t kv_job_age(const struct kv_job *job);

/* True: done will be called, from the loop. False: the answer is there. */
bool kv_submit(struct kv_job *job);

/* The first step of that, for a job that another node will do: it counts for kv_busy from now on.
 * False: there is no room, and the answer is there. */
bool kv_job_accept(struct kv_job *job);

/* Answer a job that is not pending; a is copied (FLO_NOMEM). done is called from here. */
int kv_job_answer(struct kv_job *job, const struct kv_answer *a);
void kv_job_refuse(struct kv_job *job, unsigned status, const char *code, const char *message);

/* End a pending job that has not begun to write, with a 503. done is called from here. */
void kv_job_end(struct kv_job *job, const char *code, const char *message);

unsigned kv_n_open(const struct kv *kv); /* jobs whose replies are not sent yet */
uint64_t kv_body_max(const struct kv *kv);
void kv_status_get(const struct kv *kv, struct kv_status *s);

#endif
