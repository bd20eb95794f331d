/* What the parts of the key-value service share: kv.c (jobs, queues, slots),
 * kv_process.c (the worker processes), kv_streams.c. */
#ifndef FLOTILLA_KV_IMPL_H
#define FLOTILLA_KV_IMPL_H

#include "daemon/kv/kv.h"

#define KV_BATON_BYTES 48
#define KV_USED_BATONS 256

/* The stream that a process keeps. */
struct kv_kept
{
    char baton[KV_BATON_BYTES];
    wire_str db;
    uint64_t began_at;   /* 0: it has none */
    uint64_t expires_at; /* 0: a request of it is under way */
};

/* One process; freed when it has ended and its handles are closed. */
struct kv_process
{
    struct kv *kv;
    struct kv_process **place; /* in kv->workers */
    uv_process_t process;
    uv_pipe_t pipe;
    struct buf in;
    unsigned n_handles; /* not closed yet */
    bool ready;         /* it has said so */
    bool dying;         /* it was told to go, or to be killed, or has ended */
    bool ended;         /* its number may be another's now */
    bool left;          /* it ends because it was told to */
    uint64_t started_at;
    uint64_t worked_at; /* its slot had something to do then */
    struct kv_kept stream;
};

struct kv_slot
{
    struct kv_job *job; /* NULL: free */
    bool orphan;        /* under way, and nobody waits for it any more */
    bool sent;          /* to the process that runs */
    uint64_t deadline;  /* then */
};

struct kv_queue
{
    struct kv_job *first, *last;
    uint32_t n, n_forwarded;
};

struct kv
{
    uv_loop_t *loop;
    uv_timer_t timer;
    bool timer_closed;
    char *program, *path; /* owned */
    char name[DB_NAME_MAX + 1];
    struct kv_options o;

    struct kv_process *workers[KV_SLOTS]; /* see kv_worker_of; NULL: none runs */
    wire_str why;                         /* the key-value API's is not ready */
    unsigned failures;
    uint64_t restart_at;

    struct kv_slot slots[KV_SLOTS];
    struct kv_queue queues[KV_CLASSES];
    uint64_t next_write;
    uint64_t bytes[2]; /* of bodies and answers, by may_write */
    uint32_t open;     /* submitted, and their replies not sent yet */

    char used[KV_USED_BATONS][KV_BATON_BYTES]; /* the last ones */
    unsigned n_used;

    uint64_t restarts, served, refused, unknown, failed;

    bool draining, closing;
    uint64_t drain_until;
    uint64_t kill_at; /* closing: the worker had its time */
    void (*close_cb)(void *data);
    void *close_data;
};

/* The place of the process that does this slot's requests. For SQL each slot has its own. */
static inline struct kv_process **kv_worker_of(struct kv *kv, unsigned slot)
{
    return &kv->workers[kv->o.sql ? slot : 0];
}

/* ---- kv.c ---- */

/* From a worker. FLO_PROTOCOL: nobody asked that. */
int kv_answered(struct kv_process *p, const struct kv_answer *a);

/* A worker is ready: give it what the last one did not finish, and what waits.
 * Or: it is gone. Before it is ready it gets nothing, so that what has only
 * waited for it is certainly not done. */
void kv_worker_up(struct kv *kv);
void kv_worker_down(struct kv_process *p);

/* ---- kv_streams.c ---- */

/* Give r the baton that its client gets if p keeps the stream, and a stream's limits. */
void kv_stream_offer(struct kv_process *p, struct kv_request *r);
void kv_stream_answered(struct kv_process *p, uint32_t keep_ms, bool has_client);

/* The slot whose stream waits for r's baton, or -1; and a request has come with it. */
int kv_stream_find(const struct kv *kv, const struct kv_request *r);
void kv_stream_take(struct kv_process *p);
bool kv_baton_was_used(const struct kv *kv, const char *baton);

void kv_streams_expire(struct kv *kv, uint64_t now);
bool kv_streams_any(const struct kv *kv);

/* ---- kv_process.c ---- */

/* Start the one for that slot, unless it is too early after a failure. */
void kv_process_start(struct kv *kv, unsigned slot);

/* Does it take requests? p may be NULL. */
bool kv_process_ready(const struct kv_process *p);

/* Send frames; takes the buffer. */
void kv_process_send(struct kv_process *p, struct buf *frames);

/* Close its stream, at which it ends by itself; or kill it. */
void kv_process_leave(struct kv_process *p);
void kv_process_kill(struct kv_process *p);

/* Has the service any, ready or not? Do something to each. */
bool kv_process_any(const struct kv *kv);
void kv_process_each(struct kv *kv, void (*what)(struct kv_process *p));

#endif
