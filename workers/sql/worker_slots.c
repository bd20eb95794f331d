/* A worker's slots, and its end of the stream; see worker_slots.h.
 *
 * A slot has at most one request; the queue is the daemon's.
 *
 * Failure modes: a frame that is none ends the process (exit code 1; the daemon starts another);
 * so does memory that runs out. */
#include "workers/sql/worker_slots.h"

#include <assert.h>
#include <errno.h>
#include <poll.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "lib/worker/start.h"
#include "workers/sql/worker.h"

#define READ_SIZE (64u << 10)

/* ---- Writing ------------------------------------------------------------- */

/* Whole frames, one after the other. The end of the stream is noticed by the
 * main thread. */
static void send_frame(struct worker_process *w, const struct buf *frame)
{
    size_t sent = 0;

    pthread_mutex_lock(&w->out);
    while (sent < frame->len) {
        ssize_t n = send(SQL_WORKER_FD, frame->data + sent, frame->len - sent,
                         MSG_NOSIGNAL);
        if (n < 0 && errno != EINTR) {
            break;
        }
        sent += n > 0 ? (size_t)n : 0;
    }
    pthread_mutex_unlock(&w->out);
}

static void out_of_memory(void)
{
    log_error("out_of_memory", "by=%s", SQL_WORKER_NAME);
    _exit(1);
}

static void send_answer(struct worker_process *w, const struct sql_answer *a)
{
    struct buf frame;

    buf_init(&frame, SQL_FRAME_MAX + SQL_FRAME_HEADER);
    if (sql_encode_answer(&frame, a) != FLO_OK) {
        out_of_memory();
    }
    send_frame(w, &frame);
    buf_close(&frame);
}

void sql_slots_tell_state(struct worker_process *w, bool ready, const char *why)
{
    struct buf frame;
    bool news;

    pthread_mutex_lock(&w->lock);
    news = w->told != ready && w->told != 1;
    w->told = news ? ready : w->told;
    pthread_mutex_unlock(&w->lock);
    if (!news) {
        return;
    }
    buf_init(&frame, SQL_FRAME_MAX);
    if (sql_encode_state(&frame, ready, why) != FLO_OK) {
        out_of_memory();
    }
    send_frame(w, &frame);
    buf_close(&frame);
}

/* ---- A slot -------------------------------------------------------------- */

void sql_slot_serve(struct slot *s)
{
    struct sql_frame f;
    struct sql_answer a;
    size_t n;
    int rc = sql_decode(s->frame.data, s->frame.len, &f, &n);

    assert(rc == FLO_OK && n == s->frame.len); /* main thread looked at it */
    (void)rc;
    if (f.request.limits.nice != 0) {
        /* Of this thread only: the main thread must get its turn to end the statement. */
        setpriority(PRIO_PROCESS, 0, s->w->nice + (int)f.request.limits.nice);
    }
    sql_slot_run(&s->sql, &f.request, &a);
    /* The slot is free before the daemon can know it. */
    pthread_mutex_lock(&s->w->lock);
    s->frame.len = 0;
    pthread_mutex_unlock(&s->w->lock);
    send_answer(s->w, &a);
}

/* ---- Reading ------------------------------------------------------------- */

static struct slot *slot_of(struct worker_process *w, uint8_t number)
{
    assert(w->any || number < w->n_slots);
    return &w->slots[w->any ? 0 : number];
}

static bool put_request(struct worker_process *w, const struct sql_request *r,
                        const uint8_t *frame, size_t n)
{
    struct slot *s = slot_of(w, r->slot);
    bool ok;

    pthread_mutex_lock(&w->lock);
    ok = s->frame.len == 0 && buf_append(&s->frame, frame, n) == FLO_OK;
    if (ok && w->any) {
        s->sql.slot = r->slot;
    }
    s->given_up_at = 0;
    atomic_store(&s->sql.cancelled, false);
    pthread_cond_signal(&s->news);
    pthread_mutex_unlock(&w->lock);
    return ok;
}

static bool take_frame(struct worker_process *w, const struct sql_frame *f,
                       const uint8_t *frame, size_t n)
{
    switch (f->type) {
        case SQL_REQUEST:
            return put_request(w, &f->request, frame, n);
        case SQL_STOP:
            atomic_store(&w->stopping, true);
            return true;
        case SQL_CANCEL:
            atomic_store(&slot_of(w, f->slot)->sql.cancelled, true);
            return true;
        default:
            return false;
    }
}

/* All whole frames in in. */
static bool take_frames(struct worker_process *w, struct buf *in)
{
    struct sql_frame f;
    size_t n = 0, at = 0;

    while (at < in->len) {
        if (sql_decode(in->data + at, in->len - at, &f, &n) != FLO_OK ||
            (n > 0 && !take_frame(w, &f, in->data + at, n))) {
            return false;
        }
        if (n == 0) {
            break;
        }
        at += n;
    }
    buf_consume(in, at);
    return true;
}

bool sql_slot_is_busy(struct slot *s)
{
    bool busy;

    pthread_mutex_lock(&s->w->lock);
    busy = s->frame.len > 0;
    pthread_mutex_unlock(&s->w->lock);
    return busy;
}

static bool is_to_end(struct slot *s)
{
    long long until = atomic_load(&s->sql.until);

    return atomic_load(&s->sql.cancelled) || (until != 0 && uptime_ms() >= until);
}

int sql_slots_interrupt(struct worker_process *w)
{
    int wait_ms = -1;

    for (unsigned i = 0; i < w->n_slots; i++) {
        struct slot *s = &w->slots[i];
        struct sql_answer a;
        bool busy = sql_slot_is_busy(s);

        if (atomic_load(&w->stopping) || (busy && is_to_end(s))) {
            sql_slot_interrupt(&s->sql);
            s->given_up_at = s->given_up_at != 0 ? s->given_up_at : uptime_ms();
            wait_ms = SQL_INTERRUPT_MS;
        }
        if (sql_slot_abandon(&s->sql, s->given_up_at, &a)) {
            send_answer(w, &a);
        }
    }
    return wait_ms;
}

bool sql_slots_receive(struct worker_process *w, int ms)
{
    struct pollfd p = {.fd = SQL_WORKER_FD, .events = POLLIN};
    ssize_t n;

    if (poll(&p, 1, ms) <= 0) {
        return true;
    }
    if (buf_reserve(&w->unread, READ_SIZE) != FLO_OK) {
        out_of_memory();
    }
    n = read(SQL_WORKER_FD, w->unread.data + w->unread.len, READ_SIZE);
    w->unread.len += n > 0 ? (size_t)n : 0;
    if (!take_frames(w, &w->unread)) {
        log_error("kv_protocol", "by=%s", SQL_WORKER_NAME);
        _exit(1);
    }
    return n > 0 || (n < 0 && (errno == EINTR || errno == EAGAIN));
}

/* ---- Starting ------------------------------------------------------------ */

void sql_slots_init(struct worker_process *w, const char *path, uint32_t node)
{
    buf_init(&w->unread, SQL_FRAME_MAX + SQL_FRAME_HEADER + READ_SIZE);
    for (unsigned i = 0; i < w->n_slots; i++) {
        struct slot *s = &w->slots[i];

        s->w = w;
        buf_init(&s->frame, SQL_FRAME_MAX + SQL_FRAME_HEADER);
        sql_slot_init(&s->sql, path, node, (uint8_t)i, &w->stopping);
        pthread_cond_init(&s->news, NULL);
    }
}

void sql_slots_start(struct worker_process *w, void *(*thread)(void *slot))
{
    pthread_mutex_lock(&w->lock); /* so that no thread reports readiness before all have started */
    for (unsigned i = 0; i < w->n_slots; i++) {
        if (pthread_create(&w->slots[i].thread, NULL, thread, &w->slots[i]) != 0) {
            _exit(WORKER_EXIT_THREADS);
        }
    }
    pthread_mutex_unlock(&w->lock);
}
