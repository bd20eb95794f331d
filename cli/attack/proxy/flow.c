/* What passes a connection, and what the rules do to it; its end. */
#include "cli/attack/proxy/faultproxy.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#define FLOW_MAX (256u << 10)
#define READ_MAX (16u << 10)
#define US_PER_S 1000000ull

static char read_buffer[READ_MAX]; /* of whoever is being read just now */

/* ---- The end of a connection --------------------------------------------- */

static void on_closed(uv_handle_t *handle)
{
    struct conn *c = handle->data;

    assert(c->refs > 0);
    if (--c->refs > 0) {
        return;
    }
    for (int i = 0; i < 2; i++) {
        struct chunk *next;
        for (struct chunk *k = c->flow[i].head; k != NULL; k = next) {
            next = k->next;
            free(k);
        }
    }
    free(c);
}

void end_close(struct conn *c, int i, bool reset)
{
    if (c->end_closed[i]) {
        return;
    }
    c->end_closed[i] = true;
    /* A reset is impossible where a shutdown is under way, or no socket. */
    if (!reset || uv_tcp_close_reset(&c->end[i], on_closed) != 0) {
        uv_close((uv_handle_t *)&c->end[i], on_closed);
    }
}

void conn_close(struct conn *c, bool reset)
{
    if (c->closing) {
        return;
    }
    c->closing = true;
    if (c->prev != NULL) {
        c->prev->next = c->next;
    } else {
        conns = c->next;
    }
    if (c->next != NULL) {
        c->next->prev = c->prev;
    }
    n_conns--;
    for (int i = 0; i < 2; i++) {
        end_close(c, i, reset);
        uv_close((uv_handle_t *)&c->flow[i].timer, on_closed);
    }
}

/* ---- One direction ------------------------------------------------------- */

/* Is what comes now lost for good? */
static bool vanishes(const struct flow *f)
{
    return f->conn->severed || f->link->drop;
}

static void vanish(struct flow *f, size_t n)
{
    f->conn->lossy = true;
    hit(f->link, f->conn->severed ? HALF_OPEN_BYTES : DROPPED_BYTES, n);
}

/* When may a chunk that came just now be delivered? Never before an earlier. */
static uint64_t due_of(struct flow *f, size_t n)
{
    struct link *l = f->link;
    uint64_t due = now_us() + l->latency_us;

    if (l->jitter_us > 0) {
        due += random_next() % (2 * l->jitter_us + 1);
        due -= l->jitter_us; /* at most the latency */
    }
    if (l->latency_us > 0) {
        hit(l, DELAYED_BYTES, n);
    }
    if (l->bytes_per_s > 0) {
        due = due > l->free_at ? due : l->free_at;
        due += n * US_PER_S / l->bytes_per_s;
        l->free_at = due;
        hit(l, SLOWED_BYTES, n);
    }
    f->last_due = due > f->last_due ? due : f->last_due;
    return f->last_due;
}

/* Bytes from the sending end. */
void take(struct flow *f, const char *data, size_t n)
{
    struct chunk *k;

    if (vanishes(f)) {
        vanish(f, n);
        return;
    }
    k = must_alloc(sizeof *k + n);
    memcpy(k->data, data, n);
    k->n = n;
    k->due = due_of(f, n);
    if (f->tail != NULL) {
        f->tail->next = k;
    } else {
        f->head = k;
    }
    f->tail = k;
    f->queued += n + sizeof *k;
    if (f->link->hold) {
        hit(f->link, HELD_BYTES, n);
    }
    pump(f);
}

/* The sending end is finished: FIN, or a reset. */
static void take_end(struct flow *f, bool reset)
{
    struct conn *c = f->conn;

    if (f->from == 0 && !c->connecting && !c->connected) {
        conn_close(c, false); /* nobody else knows of it */
        return;
    }
    f->eof = true;
    f->eof_reset = reset;
    f->ended = false;
    if (vanishes(f)) {
        c->lossy = true;
        f->ended = true;
        if (c->severed || c->flow[1 - f->from].ended) {
            conn_close(c, true);
        }
        return;
    }
    pump(f);
}

void on_alloc(uv_handle_t *handle, size_t suggested, uv_buf_t *buf)
{
    (void)handle;
    (void)suggested;
    *buf = uv_buf_init(read_buffer, sizeof read_buffer);
}

static void on_read(uv_stream_t *stream, ssize_t n, const uv_buf_t *buf)
{
    struct conn *c = stream->data;
    struct flow *f = &c->flow[stream == (uv_stream_t *)&c->end[0] ? 0 : 1];

    if (n < 0) {
        uv_read_stop(stream);
        take_end(f, n != UV_EOF);
    } else if (n > 0) {
        take(f, buf->base, (size_t)n);
        if (f->queued >= FLOW_MAX && !c->closing) {
            uv_read_stop(stream);
        }
    }
}

void read_again(struct flow *f)
{
    struct conn *c = f->conn;

    if (!c->closing && !f->eof && f->queued < FLOW_MAX &&
        !c->end_closed[f->from]) {
        /* UV_EALREADY where it was never stopped. */
        uv_read_start((uv_stream_t *)&c->end[f->from], on_alloc, on_read);
    }
}

static void drop_head(struct flow *f)
{
    struct chunk *k = f->head;

    f->head = k->next;
    if (f->head == NULL) {
        f->tail = NULL;
    }
    f->queued -= k->n + sizeof *k;
    free(k);
}

static void on_written(uv_write_t *req, int status)
{
    struct flow *f = req->data;
    struct conn *c = f->conn;

    f->writing = false;
    if (c->closing) {
        return; /* on_closed frees the chunks */
    }
    if (status == 0) {
        hit(f->link, BYTES, f->head->n);
    }
    drop_head(f);
    read_again(f);
    if (status != 0 && !c->end_closed[1 - f->from]) {
        /* The receiver is gone; its kernel says so to the sender. */
        take_end(&c->flow[1 - f->from], true);
    }
    if (!c->closing) {
        pump(f);
    }
}

static void deliver(struct flow *f)
{
    struct conn *c = f->conn;
    uv_buf_t buf = uv_buf_init(f->head->data, (unsigned)f->head->n);

    if (c->end_closed[1 - f->from]) {
        vanish(f, f->head->n); /* half-open came in between */
        drop_head(f);
        pump(f);
        return;
    }
    f->writing = true;
    f->write.data = f;
    if (uv_write(&f->write, (uv_stream_t *)&c->end[1 - f->from], &buf, 1,
                 on_written) != 0) {
        conn_close(c, true);
    }
}

static void deliver_end(struct flow *f)
{
    struct conn *c = f->conn;
    uv_stream_t *to = (uv_stream_t *)&c->end[1 - f->from];

    f->ended = true;
    if (f->eof_reset || c->flow[1 - f->from].ended) {
        conn_close(c, f->eof_reset);
    } else if (!c->end_closed[1 - f->from]) {
        /* If it fails, the other end is gone and its own flow will say so. */
        uv_shutdown(&f->shutdown, to, NULL);
    }
}

static void on_due(uv_timer_t *timer)
{
    struct conn *c = timer->data;

    pump(&c->flow[timer == &c->flow[0].timer ? 0 : 1]);
}

/* Deliver what may be delivered now. */
void pump(struct flow *f)
{
    struct conn *c = f->conn;
    uint64_t now = now_us();

    if (c->closing || c->connecting || f->writing ||
        (f->link->hold && !c->severed)) {
        return;
    }
    if (f->head == NULL) {
        if (f->eof && !f->ended) {
            deliver_end(f);
        }
    } else if (f->head->due > now) {
        uv_timer_start(&f->timer, on_due,
                       (f->head->due - now + US_PER_MS - 1) / US_PER_MS, 0);
    } else if (!c->connected) {
        connect_real(c);
    } else {
        deliver(f);
    }
}
