/* Jobs, queues and slots of the key-value service; kv.h says how it behaves.
 *
 * A job is owned by its HTTP request. It is pending from kv_submit until it is
 * answered: first in its class's queue, then in a slot. Freed while in a slot,
 * it leaves an orphan there until the worker has answered. */
#include "daemon/kv/kv_impl.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include "core/error.h"
#include "daemon/kv/kv_sql.h"

#define TICK_MS 20

unsigned kv_hang_ms = 8000;
unsigned kv_idle_ms = 60000;

static const char text_shutdown[] =
    "this node stops; nothing was written: ask another node";
static const char text_full[] =
    "too many requests wait here; nothing was written";
static const char text_no_room[] =
    "too many answers wait here for clients that read them slowly: try again";
static const char text_late[] =
    "the requests before it took all its time; nothing was written";
static const char text_down[] =
    "the worker process cannot be started: see this node's log; nothing was "
    "written";
static const char text_unknown[] =
    "the worker process was lost in the middle of it, or this node stops: this "
    "may or may not have been written; GET the id before you write it again";
static const char text_sql_unknown[] =
    "the worker process was lost in the middle of it, or this node stops: this "
    "may or may not have been written; look before you write it again";
static const char text_expired[] =
    "this stream has ended: it was idle, or had the write lock, for too long, or its node has "
    "stopped. Its transaction was rolled back, and this request was not run: begin again";
static const char text_reused[] =
    "another request has used this baton, and may have been committed; this one was not run: "
    "look before you write it again";
static const char text_sql_lost[] =
    "the worker process was lost in the middle of it, or this node stops; "
    "nothing was written";

/* ---- Answers ------------------------------------------------------------- */

static void count(struct kv *kv, unsigned status)
{
    kv->refused += status == 503;
    kv->unknown += status == 504;
    kv->failed += status == 500;
    kv->served += status < 500;
}

/* The answer is in the job. */
static void finish(struct kv_job *job)
{
    count(job->kv, job->answer.status);
    job->answered = true;
    job->pending = false;
    if (job->done != NULL) {
        job->done(job->data);
    }
}

void kv_job_refuse(struct kv_job *job, unsigned status, const char *code, const char *message)
{
    struct kv_answer *a = &job->answer;

    memset(a, 0, sizeof *a);
    a->status = (uint16_t)status;
    snprintf(a->code, sizeof a->code, "%s", code);
    snprintf(a->message, sizeof a->message, "%s", message);
    snprintf(a->id, sizeof a->id, "%s", job->request.op < KV_SQL ? job->request.id : "");
    finish(job);
}

/* Callers that may only read have their own, so that they cannot use up that of writers. */
static uint64_t *budget(const struct kv_job *job)
{
    return &job->kv->bytes[job->may_write];
}

static bool may_commit(const struct kv_job *job)
{
    return job->class == KV_WRITE || (job->class == KV_STREAM && job->may_write);
}

/* What a slot had under way is not known to be done or not. */
static void finish_lost(struct kv_job *job)
{
    bool sql = job->request.op >= KV_SQL;

    if (may_commit(job)) {
        kv_job_refuse(job, 504, "unknown_outcome",
                     sql ? text_sql_unknown : text_unknown);
    } else {
        kv_job_refuse(job, 503, "busy", sql ? text_sql_lost : text_late);
    }
}

/* ---- Queues -------------------------------------------------------------- */

static void push(struct kv_queue *q, struct kv_job *job)
{
    job->queued = true;
    job->next = NULL;
    job->prev = q->last;
    if (q->last != NULL) {
        q->last->next = job;
    } else {
        q->first = job;
    }
    q->last = job;
    q->n++;
    q->n_forwarded += job->is_forwarded;
}

static void unlink_job(struct kv_queue *q, struct kv_job *job)
{
    if (job->prev != NULL) {
        job->prev->next = job->next;
    } else {
        q->first = job->next;
    }
    if (job->next != NULL) {
        job->next->prev = job->prev;
    } else {
        q->last = job->prev;
    }
    job->queued = false;
    q->n--;
    q->n_forwarded -= job->is_forwarded;
}

/* ---- Slots --------------------------------------------------------------- */

static void send_slot(struct kv *kv, unsigned i)
{
    struct kv_slot *s = &kv->slots[i];
    struct kv_request *r = &s->job->request;
    uint64_t now = uv_now(kv->loop);
    struct buf frame;
    int rc;

    r->slot = (uint8_t)i;
    r->may_write = s->job->may_write;
    if (kv_class_of_slot(i) == KV_STREAM) {
        kv_stream_offer(*kv_worker_of(kv, i), r);
    }
    r->timeout_ms = s->job->deadline > now ? (uint32_t)(s->job->deadline - now)
                                           : 1;
    r->key = (struct wire_blob){s->job->key.data, (uint32_t)s->job->key.len};
    r->body = (struct wire_blob){s->job->body.data,
                                 (uint32_t)s->job->body.len};
    buf_init(&frame, KV_FRAME_MAX + KV_FRAME_HEADER);
    rc = kv_encode_request(&frame, r);
    if (rc != FLO_OK) {
        struct kv_job *job = s->job;

        buf_close(&frame);
        s->job = NULL;
        if (r->continues) {
            kv_process_leave(*kv_worker_of(kv, i));
        }
        kv_job_refuse(job, 503, "busy", flo_strerror(rc));
        return;
    }
    s->sent = true;
    s->deadline = s->job->deadline;
    kv_process_send(*kv_worker_of(kv, i), &frame);
}

static void fill_slots(struct kv *kv, enum kv_class c)
{
    unsigned first = kv_first_slot(c), end = kv->o.sql ? KV_SLOTS : KV_TABLE_SLOTS;

    for (unsigned i = first; i < first + kv_n_slots(c) && i < end; i++) {
        struct kv_slot *s = &kv->slots[i];
        struct kv_job *job = kv->queues[c].first;
        const struct kv_process *p = *kv_worker_of(kv, i);

        if (!kv_process_ready(p) || p->stream.began_at != 0) {
            continue;
        }
        if (s->job == NULL && !s->orphan && job != NULL) {
            unlink_job(&kv->queues[c], job);
            s->job = job;
            s->sent = false;
        }
        if (s->job != NULL && !s->sent) {
            send_slot(kv, i);
        }
    }
}

static void dispatch(struct kv *kv)
{
    for (enum kv_class c = KV_LOCAL; c < KV_CLASSES; c++) {
        fill_slots(kv, c);
    }
}

/* ---- The workers --------------------------------------------------------- */

int kv_job_answer(struct kv_job *job, const struct kv_answer *a)
{
    uint8_t *copy = a->body.len > 0 ? malloc(a->body.len) : NULL;

    if (a->body.len > 0 && copy == NULL) {
        return FLO_NOMEM;
    }
    if (a->body.len > 0) {
        memcpy(copy, a->body.data, a->body.len);
    }
    job->answer = *a;
    job->answer.body.data = copy;
    *budget(job) += a->body.len;
    finish(job);
    return FLO_OK;
}

static void take_answer(struct kv_job *job, const struct kv_answer *a)
{
    if (a->move > job->class && !job->kv->draining) {
        job->class = (enum kv_class)a->move;
        push(&job->kv->queues[job->class], job);
    } else if (job->class < KV_WRITE && a->body.len > 0 && *budget(job) > KV_MEMORY_MAX) {
        kv_job_refuse(job, 503, "overloaded", text_no_room);
    } else if (kv_job_answer(job, a) != FLO_OK) {
        finish_lost(job); /* a write was done, and its entry can be asked for */
    }
}

int kv_answered(struct kv_process *p, const struct kv_answer *a)
{
    struct kv *kv = p->kv;
    struct kv_slot *s = &kv->slots[a->slot];
    struct kv_job *job = s->job;

    if (*kv_worker_of(kv, a->slot) != p || !s->sent || (job == NULL && !s->orphan)) {
        return FLO_PROTOCOL;
    }
    *s = (struct kv_slot){0};
    p->worked_at = uv_now(kv->loop);
    kv_stream_answered(p, a->keep_ms, job != NULL);
    if (job != NULL) {
        take_answer(job, a);
    }
    dispatch(kv);
    return FLO_OK;
}

void kv_worker_up(struct kv *kv)
{
    dispatch(kv);
}

/* Those that no worker has, or all. */
static void give_up_slots(struct kv *kv, bool all)
{
    for (unsigned i = 0; i < KV_SLOTS; i++) {
        struct kv_slot *s = &kv->slots[i];
        struct kv_job *job = s->job;

        if (job != NULL && (all || !s->sent)) {
            s->job = NULL;
            s->orphan = s->sent;
            finish_lost(job);
        }
    }
}

void kv_worker_down(struct kv_process *p)
{
    struct kv *kv = p->kv;

    for (unsigned i = 0; i < KV_SLOTS; i++) {
        struct kv_slot *s = &kv->slots[i];

        if (*kv_worker_of(kv, i) != p) {
            continue;
        }
        s->orphan = false;
        if (s->job != NULL && s->sent && s->job->request.op >= KV_SQL) {
            struct kv_job *job = s->job;

            *s = (struct kv_slot){0};
            finish_lost(job);
        } else if (s->job != NULL && s->sent) {
            s->job->request.again = true;
        }
        s->sent = false;
    }
    if (kv->draining) {
        give_up_slots(kv, false);
    }
}

/* ---- Time ---------------------------------------------------------------- */

static void expire_queues(struct kv *kv, uint64_t now)
{
    for (enum kv_class c = KV_LOCAL; c < KV_CLASSES; c++) {
        struct kv_queue *q = &kv->queues[c];
        struct kv_job *next;

        for (struct kv_job *job = q->first; job != NULL; job = next) {
            next = job->next;
            if (now >= job->deadline) {
                unlink_job(q, job);
                kv_job_refuse(job, 503, "busy", text_late);
            }
        }
    }
}

/* What the worker has is its own to end, but it must not hang. */
static void expire_slots(struct kv *kv, uint64_t now)
{
    for (unsigned i = 0; i < KV_SLOTS; i++) {
        struct kv_slot *s = &kv->slots[i];
        struct kv_job *job = s->job;
        struct kv_process *p = *kv_worker_of(kv, i);

        if (job != NULL && !s->sent && now >= job->deadline) {
            *s = (struct kv_slot){0};
            finish_lost(job);
        } else if (s->sent && now >= s->deadline + kv_hang_ms && !p->dying) {
            log_error("kv_worker_hung", "pid=%d slot=%u hint=%s", p->process.pid, i,
                      log_quote("it is killed and started again"));
            kv_process_kill(p);
        }
    }
}

static void on_timer_closed(uv_handle_t *handle)
{
    struct kv *kv = handle->data;

    if (kv->close_cb != NULL) {
        kv->close_cb(kv->close_data);
    }
    free(kv->program);
    free(kv->path);
    free(kv);
}

static void close_rest(struct kv *kv, uint64_t now)
{
    if (!kv_process_any(kv)) {
        if (!kv->timer_closed) {
            kv->timer_closed = true;
            uv_close((uv_handle_t *)&kv->timer, on_timer_closed);
        }
    } else if (now >= kv->kill_at) {
        kv->kill_at = UINT64_MAX;
        kv_process_each(kv, kv_process_kill);
    }
}

/* SQL: start a worker for each request of the class that waits, and end those that are idle. */
static void adjust_workers(struct kv *kv, enum kv_class c, uint64_t now)
{
    unsigned first = kv_first_slot(c);
    uint32_t waiting = kv->queues[c].n;

    for (unsigned i = first; i < first + kv_n_slots(c); i++) {
        struct kv_process *p = kv->workers[i];

        if (kv->slots[i].sent || (p != NULL && (p->dying || p->stream.began_at != 0))) {
            continue;
        }
        if (waiting > 0) {
            waiting--;
            if (p == NULL) {
                kv_process_start(kv, i);
            }
        } else if (p != NULL && now - p->worked_at >= kv_idle_ms) {
            kv_process_leave(p);
        }
    }
}

static uint32_t n_queued(const struct kv *kv)
{
    uint32_t n = 0;

    for (enum kv_class c = KV_LOCAL; c < KV_CLASSES; c++) {
        n += kv->queues[c].n;
    }
    return n;
}

static void on_tick(uv_timer_t *timer)
{
    struct kv *kv = timer->data;
    uint64_t now = uv_now(kv->loop);

    if (kv->closing) {
        close_rest(kv, now);
        return;
    }
    expire_queues(kv, now);
    expire_slots(kv, now);
    kv_streams_expire(kv, now);
    if (kv->draining && now >= kv->drain_until) {
        give_up_slots(kv, true);
    }
    dispatch(kv);
    if (!kv->o.sql) {
        if (kv->workers[0] == NULL && !kv->draining) {
            kv_process_start(kv, 0);
        }
        return;
    }
    for (enum kv_class c = KV_LOCAL; c < KV_CLASSES; c++) {
        adjust_workers(kv, c, now);
    }
    if (!kv_process_any(kv) && n_queued(kv) == 0) {
        uv_timer_stop(&kv->timer); /* until the next request */
    }
}

/* ---- Jobs ---------------------------------------------------------------- */

struct kv_job *kv_job_new(struct kv *kv)
{
    struct kv_job *job = calloc(1, sizeof *job);

    if (job != NULL) {
        job->kv = kv;
        buf_init(&job->key, KV_KEY_MAX);
        buf_init(&job->body, kv->o.body_max);
    }
    return job;
}

/* What cannot be said now, its deadline ends. */
static void cancel(struct kv *kv, uint8_t slot)
{
    struct kv_process *p = *kv_worker_of(kv, slot);
    struct buf frame;

    buf_init(&frame, KV_FRAME_MAX);
    if (!p->dying && kv_encode_cancel(&frame, slot) == FLO_OK) {
        kv_process_send(p, &frame);
    }
    buf_close(&frame);
}

static void leave_slot(struct kv_job *job)
{
    struct kv_slot *s = &job->kv->slots[job->request.slot];

    if (s->job == job) {
        s->job = NULL;
        s->orphan = s->sent;
        if (s->sent && job->request.op >= KV_SQL) {
            cancel(job->kv, job->request.slot);
        }
    }
}

static void withdraw(struct kv_job *job)
{
    if (job->queued) {
        unlink_job(&job->kv->queues[job->class], job);
    } else if (job->pending) {
        leave_slot(job);
    }
}

void kv_job_end(struct kv_job *job, const char *code, const char *message)
{
    assert(job->pending && !may_commit(job));
    withdraw(job);
    kv_job_refuse(job, 503, code, message);
}

void kv_job_free(struct kv_job *job)
{
    withdraw(job);
    job->kv->open -= job->submitted ? 1 : 0;
    *budget(job) -= job->body.len + job->answer.body.len;
    free((void *)(uintptr_t)job->answer.body.data);
    buf_close(&job->key);
    buf_close(&job->body);
    free(job);
}

int kv_job_body(struct kv_job *job, const void *data, size_t n)
{
    int rc;

    if (n > job->body.max - job->body.len) {
        return FLO_TOOBIG;
    }
    if (*budget(job) + n > KV_MEMORY_MAX) {
        return FLO_BUSY;
    }
    rc = buf_append(&job->body, data, n);
    if (rc == FLO_OK) {
        *budget(job) += n;
    }
    return rc;
}

bool kv_job_accept(struct kv_job *job)
{
    job->kv->open += !job->submitted;
    job->submitted = true;
    if (*budget(job) > KV_MEMORY_MAX) {
        kv_job_refuse(job, 503, "overloaded", text_full);
    }
    return !job->answered;
}

static void continue_stream(struct kv_job *job)
{
    struct kv *kv = job->kv;
    int i = kv_stream_find(kv, &job->request);

    if (i < 0 && kv_baton_was_used(kv, job->request.baton)) {
        kv_job_refuse(job, 400, "baton_reused", text_reused);
    } else if (i < 0) {
        kv_job_refuse(job, 400, "stream_expired", text_expired);
    } else {
        kv_stream_take(kv->workers[i]);
        job->class = KV_STREAM;
        job->request.continues = job->pending = true;
        kv->slots[i].job = job;
        send_slot(kv, (unsigned)i);
    }
}

/* Forwarded jobs take no places from this node's own clients: their nodes can do them, too. */
static void enqueue(struct kv_job *job)
{
    struct kv *kv = job->kv;
    const struct kv_queue *q = &kv->queues[job->class];

    if (kv->draining) {
        kv_job_refuse(job, 503, "shutting_down", text_shutdown);
    } else if (!kv_process_any(kv) && kv->failures > KV_FAILURES_MAX &&
               uv_now(kv->loop) < kv->restart_at) {
        kv_job_refuse(job, 503, "worker_down", text_down);
    } else if (q->n - (job->is_forwarded ? 0 : q->n_forwarded) >= kv->o.queue_max) {
        kv_job_refuse(job, 503, "overloaded", text_full);
    } else {
        job->request.write = kv->next_write++ & INT64_MAX;
        job->pending = true;
        push(&kv->queues[job->class], job);
        if (!uv_is_active((uv_handle_t *)&kv->timer)) {
            uv_timer_start(&kv->timer, on_tick, 0, TICK_MS);
        }
        fill_slots(kv, job->class);
    }
}

bool kv_submit(struct kv_job *job)
{
    struct kv *kv = job->kv;

    job->deadline = uv_now(kv->loop) + (job->timeout_ms != 0 ? job->timeout_ms : kv->o.timeout_ms);
    if (kv_job_accept(job)) {
        (kv_baton_is_kept(job->request.baton) ? continue_stream : enqueue)(job);
    }
    return !job->answered;
}

unsigned kv_n_open(const struct kv *kv)
{
    return kv->open;
}

uint64_t kv_body_max(const struct kv *kv)
{
    return kv->o.body_max;
}

/* ---- Start and stop ------------------------------------------------------ */

int kv_start(struct kv **kv, uv_loop_t *loop, const struct kv_options *o)
{
    struct kv *new = calloc(1, sizeof *new);

    if (new == NULL) {
        return FLO_NOMEM;
    }
    new->loop = loop;
    new->o = *o;
    new->program = strdup(o->program);
    new->path = strdup(o->path);
    snprintf(new->name, sizeof new->name, "%s", o->name);
    if (new->program == NULL || new->path == NULL ||
        getrandom(&new->next_write, sizeof new->next_write, 0) !=
            sizeof new->next_write) {
        free(new->program);
        free(new->path);
        free(new);
        return FLO_NOMEM;
    }
    uv_timer_init(loop, &new->timer);
    new->timer.data = new;
    if (!o->sql) {
        uv_timer_start(&new->timer, on_tick, 0, TICK_MS);
    }
    *kv = new;
    return FLO_OK;
}

static void tell_stop(struct kv_process *p)
{
    struct buf frame;

    buf_init(&frame, KV_FRAME_MAX);
    if (!p->dying && p->stream.began_at == 0 && kv_encode_stop(&frame) == FLO_OK) {
        kv_process_send(p, &frame);
    }
    buf_close(&frame);
}

void kv_drain(struct kv *kv)
{
    if (kv == NULL || kv->draining) {
        return;
    }
    kv->draining = true;
    kv->drain_until = uv_now(kv->loop) + KV_DRAIN_MS;
    for (enum kv_class c = KV_LOCAL; c < KV_CLASSES; c++) {
        while (kv->queues[c].first != NULL) {
            struct kv_job *job = kv->queues[c].first;

            unlink_job(&kv->queues[c], job);
            kv_job_refuse(job, 503, "shutting_down", text_shutdown);
        }
    }
    give_up_slots(kv, false);
    kv_process_each(kv, tell_stop);
}

bool kv_busy(const struct kv *kv)
{
    return kv != NULL && (kv->open > 0 || kv_streams_any(kv));
}

void kv_close(struct kv *kv, void (*cb)(void *data), void *data)
{
    assert(!kv->closing && kv->open == 0);
    kv->draining = true;
    kv->closing = true;
    kv->close_cb = cb;
    kv->close_data = data;
    kv->kill_at = uv_now(kv->loop) + KV_EXIT_MS;
    uv_timer_start(&kv->timer, on_tick, 0, TICK_MS);
    kv_process_each(kv, kv_process_leave);
}

void kv_status_get(const struct kv *kv, struct kv_status *s)
{
    const struct kv_process *p = kv->workers[0];

    *s = (struct kv_status){.enabled = true};
    snprintf(s->database, sizeof s->database, "%s", kv->name);
    s->ready = p != NULL && p->ready && !p->ended;
    snprintf(s->why, sizeof s->why, "%s",
             s->ready ? "" : p == NULL ? "the worker is not running" : kv->why);
    s->pid = p != NULL ? (uint32_t)p->process.pid : 0;
    s->restarts = kv->restarts;
    s->served = kv->served;
    s->refused = kv->refused;
    s->unknown = kv->unknown;
    s->failed = kv->failed;
    s->queued = n_queued(kv);
    for (unsigned i = 0; i < KV_SLOTS; i++) {
        s->running += kv->slots[i].job != NULL;
    }
}
