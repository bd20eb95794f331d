/* Jobs, queues and slots of a service; service.h says how it behaves.
 *
 * A job is owned by its HTTP request. It is pending from sql_submit until it is
 * answered: first in its class's queue, then in a slot. Freed while in a slot,
 * it leaves an orphan there until the worker has answered. */
#include "daemon/sql/service_impl.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include "lib/base/error.h"

#define TICK_MS 20
#define SOON_MS 1000 /* when processes are short: how long a worker may be busy and be waited for, or be spare */
#define LINGER_MS 100 /* a script's next statement is refused, and goes elsewhere; a closed connection would leave it unknown */
#define BODY_STEP (16u << 10) /* memory is counted once for so much of a body, whose pieces may be single bytes */

unsigned sql_hang_ms = 8000;
unsigned sql_idle_ms = 60000;

static const char text_shutdown[] =
    "this node is stopping; nothing was written: ask another node";
static const char text_full[] =
    "too many requests of this caller are queued for this database; nothing was written: try again";
static const char text_no_stream[] =
    "timed out waiting for a stream: this caller or database has its share of them on this node; nothing was "
    "written: end open transactions and prompts, or ask another node";
static const char text_locked[] =
    "timed out behind earlier requests that wait for this database's write lock, or for a leader; nothing was "
    "written: try again, and see 'flotilla status'";
static const char text_no_room[] =
    "too many answers are queued for slow clients: try again";
static const char text_late[] =
    "timed out waiting for earlier requests; nothing was written";
static const char text_down[] =
    "the worker process keeps ending: see this node's log; nothing was written";
static const char text_unknown[] =
    "the worker process was lost during the request, or this node is stopping: this " KV_TEXT_UNKNOWN;
static const char text_sql_unknown[] =
    "the worker process was lost during the request, or this node is stopping: this " SQL_TEXT_UNKNOWN;
static const char text_sql_lost[] =
    "the worker process was lost during the request, or this node is stopping; nothing was written";

/* ---- Answers ------------------------------------------------------------- */

static void count(struct sql_service *service, unsigned status)
{
    service->refused += status == 503;
    service->unknown += status == 504;
    service->failed += status == 500;
    service->served += status < 500;
}

/* The answer is in the job. */
static void finish(struct sql_job *job)
{
    count(job->service, job->answer.status);
    job->answered = true;
    job->pending = false;
    if (job->done != NULL) {
        job->done(job->data);
    }
}

void sql_job_refuse(struct sql_job *job, unsigned status, const char *code, const char *message)
{
    struct sql_answer *a = &job->answer;

    memset(a, 0, sizeof *a);
    a->status = (uint16_t)status;
    snprintf(a->code, sizeof a->code, "%s", code);
    snprintf(a->message, sizeof a->message, "%s", message);
    snprintf(a->id, sizeof a->id, "%s", job->request.op < SQL_QUERY ? job->request.id : "");
    finish(job);
}

static bool may_commit(const struct sql_job *job)
{
    return job->request.op > KV_GET && (job->class == SQL_WRITE || (job->class == SQL_STREAM && job->may_write));
}

/* What a slot had under way is not known to be done or not. */
static void finish_lost(struct sql_job *job)
{
    bool sql = job->request.op >= SQL_QUERY;

    if (may_commit(job)) {
        sql_job_refuse(job, 504, "unknown_outcome",
                     sql ? text_sql_unknown : text_unknown);
    } else {
        sql_job_refuse(job, 503, "busy", sql ? text_sql_lost : text_late);
    }
}

/* ---- Queues -------------------------------------------------------------- */

static void push(struct sql_queue *q, struct sql_job *job)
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
}

static void unlink_job(struct sql_queue *q, struct sql_job *job)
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
}

/* ---- Slots --------------------------------------------------------------- */

static void send_slot(struct sql_service *service, unsigned i)
{
    struct sql_seat *s = &service->slots[i];
    struct sql_request *r = &s->job->request;
    uint64_t now = uv_now(service->loop);
    struct buf frame;
    int rc;

    r->slot = (uint8_t)i;
    r->may_write = s->job->may_write;
    if (sql_class_of_slot(i) == SQL_STREAM) {
        sql_stream_offer(*sql_worker_of(service, i), r);
    }
    r->timeout_ms = s->job->deadline > now ? (uint32_t)(s->job->deadline - now)
                                           : 1;
    r->key = (struct wire_blob){s->job->key.data, (uint32_t)s->job->key.len};
    r->body = (struct wire_blob){s->job->body.data,
                                 (uint32_t)s->job->body.len};
    buf_init(&frame, SQL_FRAME_MAX + SQL_FRAME_HEADER);
    rc = sql_encode_request(&frame, r);
    if (rc != FLO_OK) {
        struct sql_job *job = s->job;

        buf_close(&frame);
        s->job = NULL;
        if (r->continues) {
            sql_process_leave(*sql_worker_of(service, i));
        }
        sql_job_refuse(job, 503, "busy", flo_strerror(rc));
        return;
    }
    s->sent = true;
    (*sql_worker_of(service, i))->worked_at = now;
    s->deadline = s->job->deadline;
    subprocess_send((*sql_worker_of(service, i))->child, &frame);
}

static void fill_slots(struct sql_service *service, enum sql_class c)
{
    struct sql_job *job;
    unsigned i;

    while ((job = sql_schedule_next(service, c, &i)) != NULL) {
        unlink_job(&service->queues[c], job);
        if (!claim_equal(&service->users[i].claim, &job->claim)) {
            service->users[i] = (struct sql_user){.claim = job->claim};
        }
        service->slots[i] = (struct sql_seat){.job = job};
        send_slot(service, i);
    }
}

static void dispatch(struct sql_service *service)
{
    for (enum sql_class c = SQL_LOCAL; c < SQL_CLASSES; c++) {
        fill_slots(service, c);
    }
}

/* ---- The workers --------------------------------------------------------- */

int sql_job_answer(struct sql_job *job, const struct sql_answer *a)
{
    uint8_t *copy = a->body.len > 0 ? malloc(a->body.len) : NULL;

    if (a->body.len > 0 && copy == NULL) {
        return FLO_NOMEM;
    }
    if (a->body.len > 0) {
        memcpy(copy, a->body.data, a->body.len);
    }
    job->is_overdrawn = a->body.len >= BODY_STEP && !sql_schedule_may_keep(job, a->body.len);
    job->answer = *a;
    job->answer.body.data = copy;
    finish(job);
    return FLO_OK;
}

static void take_answer(struct sql_job *job, const struct sql_answer *a)
{
    if (a->move > job->class && !job->service->draining) {
        job->class = (enum sql_class)a->move;
        push(&job->service->queues[job->class], job);
        fill_slots(job->service, job->class);
    } else if (job->class < SQL_WRITE && a->body.len > 0 && !sql_schedule_may_keep(job, a->body.len)) {
        sql_job_refuse(job, 503, "overloaded", text_no_room);
    } else if (sql_job_answer(job, a) != FLO_OK) {
        finish_lost(job); /* a write was done, and its entry can be asked for */
    }
}

int sql_answered(struct sql_process *p, const struct sql_answer *a)
{
    struct sql_service *service = p->service;
    struct sql_seat *s = &service->slots[a->slot];
    struct sql_job *job = s->job;

    if (*sql_worker_of(service, a->slot) != p || !s->sent || (job == NULL && !s->orphan)) {
        return FLO_PROTOCOL;
    }
    *s = (struct sql_seat){0};
    p->worked_at = uv_now(service->loop);
    if (a->status == 200 && a->keep_ms == 0) {
        service->users[a->slot].wrote_at = p->worked_at;
    }
    sql_stream_answered(p, a->keep_ms, job != NULL);
    if (job != NULL) {
        take_answer(job, a);
    }
    fill_slots(service, sql_class_of_slot(a->slot));
    return FLO_OK;
}

void sql_worker_up(struct sql_service *service)
{
    for (unsigned i = 0; i < KV_TABLE_SLOTS; i++) {
        if (service->slots[i].job != NULL && !service->slots[i].sent && sql_process_ready(*sql_worker_of(service, i))) {
            send_slot(service, i);
        }
    }
    dispatch(service);
}

/* Those that no worker has, or all. */
static void give_up_slots(struct sql_service *service, bool all)
{
    for (unsigned i = 0; i < SQL_SLOTS; i++) {
        struct sql_seat *s = &service->slots[i];
        struct sql_job *job = s->job;

        if (job != NULL && (all || !s->sent)) {
            s->job = NULL;
            s->orphan = s->sent;
            if (s->sent && !service->o.sql) { /* no write may begin after its 504; see kv_table.h */
                sql_process_kill(*sql_worker_of(service, i));
            }
            finish_lost(job);
        }
    }
}

void sql_worker_down(struct sql_process *p)
{
    struct sql_service *service = p->service;

    for (unsigned i = 0; i < SQL_SLOTS; i++) {
        struct sql_seat *s = &service->slots[i];

        if (*sql_worker_of(service, i) != p) {
            continue;
        }
        s->orphan = false;
        if (s->job != NULL && s->sent && s->job->request.op >= SQL_QUERY) {
            struct sql_job *job = s->job;

            *s = (struct sql_seat){0};
            finish_lost(job);
        } else if (s->job != NULL && s->sent) {
            s->job->request.again = true;
        }
        s->sent = false;
    }
    if (service->draining) {
        give_up_slots(service, false);
    }
}

/* No worker can be added, so a request waits only if one of its class will soon be free. */
static void refuse_unserved(struct sql_service *service, enum sql_class c, uint64_t now)
{
    struct sql_range r = sql_slots_of(service->o.sql, c);

    for (unsigned i = r.first; i < r.end; i++) {
        const struct sql_process *p = *sql_worker_of(service, i);

        if (p != NULL && !p->dying && (!sql_slot_is_taken(service, i) || now - p->worked_at < SOON_MS)) {
            return;
        }
    }
    while (service->queues[c].first != NULL) {
        sql_job_end(service->queues[c].first, "worker_down", service->refusal);
    }
}

/* ---- Time ---------------------------------------------------------------- */

static const char *why_late(const struct sql_job *job)
{
    if (sql_schedule_awaits_lock(job)) {
        return text_locked;
    }
    if (job->service->shortage != SHORTAGE_NONE) {
        return job->service->refusal;
    }
    return job->class == SQL_STREAM ? text_no_stream : text_late;
}

static void expire_queues(struct sql_service *service, uint64_t now)
{
    for (enum sql_class c = SQL_LOCAL; c < SQL_CLASSES; c++) {
        struct sql_queue *q = &service->queues[c];
        struct sql_job *next;

        for (struct sql_job *job = q->first; job != NULL; job = next) {
            next = job->next;
            if (now >= job->deadline) {
                unlink_job(q, job);
                sql_job_refuse(job, 503, "busy", why_late(job));
            }
        }
    }
}

/* What the worker has is its own to end, but it must not hang. */
static void expire_slots(struct sql_service *service, uint64_t now)
{
    for (unsigned i = 0; i < SQL_SLOTS; i++) {
        struct sql_seat *s = &service->slots[i];
        struct sql_job *job = s->job;
        struct sql_process *p = *sql_worker_of(service, i);

        if (job != NULL && !s->sent && now >= job->deadline) {
            *s = (struct sql_seat){0};
            finish_lost(job);
        } else if (s->sent && now >= s->deadline + sql_hang_ms && !p->dying) {
            log_error("kv_worker_hung", "pid=%d slot=%u hint=%s", p->child->process.pid, i,
                      log_quote("killing and restarting the worker"));
            sql_process_kill(p);
        }
    }
}

static void on_timer_closed(uv_handle_t *handle)
{
    struct sql_service *service = handle->data;

    if (service->close_cb != NULL) {
        service->close_cb(service->close_data);
    }
    free(service->program);
    free(service->path);
    free(service);
}

static void close_rest(struct sql_service *service, uint64_t now)
{
    if (!sql_process_any(service)) {
        if (!service->timer_closed) {
            service->timer_closed = true;
            uv_close((uv_handle_t *)&service->timer, on_timer_closed);
        }
    } else if (now >= service->kill_at + SQL_KILLED_MS) {
        sql_process_each(service, sql_process_abandon);
    } else if (now >= service->kill_at) {
        sql_process_each(service, sql_process_kill);
    }
}

/* SQL: start a worker for each request of the class that lacks one, and end those that are idle. When processes
 * are short, all but one end early, to leave room for other classes and services. */
static void adjust_workers(struct sql_service *service, enum sql_class c, uint64_t now)
{
    struct sql_range r = sql_slots_of(true, c);
    unsigned waiting = sql_schedule_n_due(service, c), n_idle = 0;
    bool is_short = service->o.node_shortage != NULL && *service->o.node_shortage == SHORTAGE_PROCESSES;

    for (unsigned i = r.first; i < r.end; i++) {
        struct sql_process *p = service->workers[i];

        if (sql_slot_is_taken(service, i) || (p != NULL && p->dying)) {
            continue;
        }
        if (waiting > 0) {
            waiting--;
            if (p == NULL) {
                sql_process_start(service, i);
            }
        } else if (p == NULL && service->wants_start && !service->draining) {
            sql_process_start(service, i);
        } else if (p != NULL && now - p->worked_at >= (is_short && n_idle++ > 0 ? SOON_MS : sql_idle_ms)) {
            sql_process_leave(p);
        }
    }
}

static uint32_t n_queued(const struct sql_service *service)
{
    uint32_t n = 0;

    for (enum sql_class c = SQL_LOCAL; c < SQL_CLASSES; c++) {
        n += service->queues[c].n;
    }
    return n;
}

static void on_tick(uv_timer_t *timer)
{
    struct sql_service *service = timer->data;
    uint64_t now = uv_now(service->loop);

    if (service->closing) {
        close_rest(service, now);
        return;
    }
    expire_queues(service, now);
    expire_slots(service, now);
    sql_streams_expire(service, now);
    if (service->draining && now >= service->drain_until) {
        give_up_slots(service, true);
    }
    dispatch(service);
    if (!service->o.sql && service->workers[0] == NULL && !service->draining) {
        sql_process_start(service, 0);
    }
    for (enum sql_class c = SQL_LOCAL; c < SQL_CLASSES; c++) {
        if (service->o.sql) {
            adjust_workers(service, c, now);
        }
        if (service->shortage != SHORTAGE_NONE) {
            refuse_unserved(service, c, now);
        }
    }
    if (service->o.sql && !sql_process_any(service) && n_queued(service) == 0 && !service->wants_start) {
        uv_timer_stop(&service->timer); /* until the next request */
    }
}

static void wake(struct sql_service *service)
{
    if (!uv_is_active((uv_handle_t *)&service->timer)) {
        uv_timer_start(&service->timer, on_tick, 0, TICK_MS);
    }
}

void sql_try_start(struct sql_service *service)
{
    if (service != NULL) {
        service->wants_start = true;
        wake(service);
    }
}

enum shortage sql_shortage(const struct sql_service *service)
{
    return service != NULL ? service->shortage : SHORTAGE_NONE;
}

/* ---- Jobs ---------------------------------------------------------------- */

struct sql_job *sql_job_new(struct sql_service *service)
{
    struct sql_job *job = calloc(1, sizeof *job);

    if (job != NULL) {
        job->service = service;
        job->older = service->newest;
        service->newest = job;
        buf_init(&job->key, KV_KEY_MAX);
        buf_init(&job->body, service->o.body_max);
    }
    return job;
}

/* What cannot be said now, its deadline ends. */
static void cancel(struct sql_service *service, uint8_t slot)
{
    struct sql_process *p = *sql_worker_of(service, slot);
    struct buf frame;

    buf_init(&frame, SQL_FRAME_MAX);
    if (!p->dying && sql_encode_cancel(&frame, slot) == FLO_OK) {
        subprocess_send(p->child, &frame);
    }
    buf_close(&frame);
}

static void leave_slot(struct sql_job *job)
{
    struct sql_seat *s = &job->service->slots[job->request.slot];

    if (s->job == job) {
        s->job = NULL;
        s->orphan = s->sent;
        if (s->sent && job->request.op >= SQL_QUERY) {
            cancel(job->service, job->request.slot);
        }
    }
}

static void withdraw(struct sql_job *job)
{
    if (job->queued) {
        unlink_job(&job->service->queues[job->class], job);
    } else if (job->pending) {
        leave_slot(job);
    }
}

void sql_job_end(struct sql_job *job, const char *code, const char *message)
{
    assert(job->pending && (job->queued || !may_commit(job)));
    withdraw(job);
    sql_job_refuse(job, 503, code, message);
}

void sql_job_free(struct sql_job *job)
{
    struct sql_job **link = &job->service->newest;

    while (*link != job) {
        link = &(*link)->older;
    }
    *link = job->older;
    withdraw(job);
    job->service->open -= job->submitted ? 1 : 0;
    if (job->request.op >= SQL_QUERY && job->answer.status == 200) {
        job->service->busy_until = uv_now(job->service->loop) + LINGER_MS;
    }
    free((void *)(uintptr_t)job->answer.body.data);
    buf_close(&job->key);
    buf_close(&job->body);
    free(job);
}

int sql_job_body(struct sql_job *job, const void *data, size_t n)
{
    if (n > job->body.max - job->body.len) {
        return FLO_TOOBIG;
    }
    if ((job->body.len == 0 || job->body.len % BODY_STEP + n >= BODY_STEP) && !sql_schedule_may_keep(job, n)) {
        return FLO_BUSY;
    }
    return buf_append(&job->body, data, n);
}

bool sql_job_accept(struct sql_job *job)
{
    job->service->open += !job->submitted;
    job->submitted = true;
    if (!sql_schedule_may_keep(job, 0)) {
        sql_job_refuse(job, 503, "overloaded", text_full);
    }
    return !job->answered;
}

static void continue_stream(struct sql_job *job)
{
    struct sql_service *service = job->service;
    int i = sql_stream_find(service, &job->request);

    if (i < 0) {
        sql_stream_refuse(job);
    } else {
        sql_stream_take(service->workers[i]);
        job->class = SQL_STREAM;
        job->request.continues = job->pending = true;
        service->slots[i].job = job;
        send_slot(service, (unsigned)i);
    }
}

static void enqueue(struct sql_job *job)
{
    struct sql_service *service = job->service;

    if (service->draining) {
        sql_job_refuse(job, 503, "shutting_down", text_shutdown);
    } else if (!sql_process_any(service) && service->failures > SQL_FAILURES_MAX &&
               service->shortage == SHORTAGE_NONE && uv_now(service->loop) < service->restart_at) {
        sql_job_refuse(job, 503, "worker_down", text_down);
    } else if (!sql_schedule_may_queue(job)) {
        sql_job_refuse(job, 503, "overloaded", text_full);
    } else {
        job->request.write = service->next_write++ & INT64_MAX;
        job->pending = true;
        push(&service->queues[job->class], job);
        wake(service);
        fill_slots(service, job->class);
    }
}

bool sql_submit(struct sql_job *job)
{
    struct sql_service *service = job->service;

    job->deadline = uv_now(service->loop) + (job->timeout_ms != 0 ? job->timeout_ms : service->o.timeout_ms);
    if (sql_job_accept(job)) {
        (sql_baton_is_kept(job->request.baton) ? continue_stream : enqueue)(job);
    }
    return !job->answered;
}

unsigned sql_n_open(const struct sql_service *service)
{
    return service->open;
}

uint64_t sql_body_max(const struct sql_service *service)
{
    return service->o.body_max;
}

/* ---- Start and stop ------------------------------------------------------ */

int sql_start(struct sql_service **service, uv_loop_t *loop, const struct sql_options *o)
{
    struct sql_service *new = calloc(1, sizeof *new);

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
    *service = new;
    return FLO_OK;
}

static void tell_stop(struct sql_process *p)
{
    struct buf frame;

    buf_init(&frame, SQL_FRAME_MAX);
    if (!p->dying && p->stream.began_at == 0 && sql_encode_stop(&frame) == FLO_OK) {
        subprocess_send(p->child, &frame);
    }
    buf_close(&frame);
}

void sql_drain(struct sql_service *service)
{
    if (service == NULL || service->draining) {
        return;
    }
    service->draining = true;
    service->drain_until = uv_now(service->loop) + SQL_DRAIN_MS;
    for (enum sql_class c = SQL_LOCAL; c < SQL_CLASSES; c++) {
        while (service->queues[c].first != NULL) {
            struct sql_job *job = service->queues[c].first;

            unlink_job(&service->queues[c], job);
            sql_job_refuse(job, 503, "shutting_down", text_shutdown);
        }
    }
    give_up_slots(service, false);
    sql_process_each(service, tell_stop);
}

bool sql_busy(const struct sql_service *service)
{
    return service != NULL && (service->open > 0 || sql_streams_any(service) || uv_now(service->loop) < service->busy_until);
}

void sql_close(struct sql_service *service, void (*cb)(void *data), void *data)
{
    assert(!service->closing && service->open == 0);
    service->draining = true;
    service->closing = true;
    service->close_cb = cb;
    service->close_data = data;
    service->kill_at = uv_now(service->loop) + SQL_EXIT_MS;
    uv_timer_start(&service->timer, on_tick, 0, TICK_MS);
    sql_process_each(service, sql_process_leave);
}

void kv_status_get(const struct sql_service *service, struct kv_status *s)
{
    const struct sql_process *p = service->workers[sql_slots_of(service->o.sql, SQL_LOCAL).first];

    *s = (struct kv_status){.enabled = true};
    snprintf(s->database, sizeof s->database, "%s", service->name);
    s->ready = p != NULL && p->ready;
    snprintf(s->why, sizeof s->why, "%s",
             s->ready ? "" : p == NULL ? "the worker is not running" : service->why);
    s->pid = p != NULL ? (uint32_t)p->child->process.pid : 0;
    s->restarts = service->restarts;
    s->served = service->served;
    s->refused = service->refused;
    s->unknown = service->unknown;
    s->failed = service->failed;
    s->queued = n_queued(service);
    for (unsigned i = 0; i < SQL_SLOTS; i++) {
        s->running += service->slots[i].job != NULL;
    }
}
