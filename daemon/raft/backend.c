/* See backend.h. The functions are those of struct raft_io; all run on the loop's thread. */
#include "daemon/raft/backend.h"

#include <limits.h>
#include <stdlib.h>
#include <sys/random.h>

#include "lib/base/error.h"
#include "daemon/raft/fatal.h"

/* ---- Ticks ----------------------------------------------------------------------------- */

static void on_tick(uv_timer_t *timer);

static void tick_now(struct backend *b, unsigned later_ms)
{
    unsigned ms = b->slow ? 2 * b->tick_ms : b->tick_ms;

    b->ticked_at = uv_now(b->ticker.loop);
    uv_timer_start(&b->ticker, on_tick, ms + later_ms, 0);
    streams_tick(&b->streams);
    b->tick(&b->io);
    if (b->ticked != NULL) {
        b->ticked(b->data);
    }
}

static void on_tick(uv_timer_t *timer)
{
    tick_now(timer->data, 0);
}

/* A slow follower ticks when a heartbeat has woken it, so that it need not wake again for that.
 * If the next one does not come, it goes on by itself, phase_ms later: followers that ticked at
 * the same moments would often split the votes. */
static void on_heartbeat(uv_timer_t *timer)
{
    struct backend *b = timer->data;

    tick_now(b, b->phase_ms);
}

void backend_slow_down(struct backend *b, bool slow)
{
    if (b->slow && !slow) {
        uv_timer_start(&b->ticker, on_tick, b->phase_ms, 0);
    }
    b->slow = slow;
}

/* ---- Messages -------------------------------------------------------------------------- */

struct held
{
    struct held *next;
    struct raft_io_send *req;
    struct raft_message message; /* what it points to stays until cb */
    raft_io_send_cb cb;
};

static int io_send(struct raft_io *io, struct raft_io_send *req,
                   const struct raft_message *message, raft_io_send_cb cb)
{
    struct backend *b = io->impl;
    struct held *h;

    if (b->store.n_votes == 0) {
        streams_send(&b->streams, req, message, cb);
        return 0;
    }
    h = raft_need(calloc(1, sizeof *h));
    h->req = req;
    h->message = *message;
    h->cb = cb;
    *b->last_held = h;
    b->last_held = &h->next;
    return 0;
}

static struct held *take_held(struct backend *b)
{
    struct held *h = b->held;

    b->held = h->next;
    if (b->held == NULL) {
        b->last_held = &b->held;
    }
    return h;
}

static void voted(void *data)
{
    struct backend *b = data;

    while (b->held != NULL) {
        struct held *h = take_held(b);
        streams_send(&b->streams, h->req, &h->message, h->cb);
        free(h);
    }
}

static void received(void *data, struct raft_message *m)
{
    struct backend *b = data;

    if (b->slow && m->type == RAFT_APPEND_ENTRIES &&
        uv_now(b->ticker.loop) - b->ticked_at >= b->tick_ms / 2) {
        uv_timer_start(&b->ticker, on_heartbeat, 0, 0);
    }
    b->recv(&b->io, m);
}

/* ---- The disk ------------------------------------------------------------------------------ */

static int io_load(struct raft_io *io, raft_term *term, raft_id *vote,
                   struct raft_snapshot **snapshot, raft_index *first,
                   struct raft_entry **entries, size_t *n)
{
    struct backend *b = io->impl;

    *term = b->content.term;
    *vote = b->content.vote;
    *snapshot = b->content.snapshot;
    *first = b->content.first;
    *entries = b->content.entries;
    *n = b->content.n;
    b->content = (struct journal_content){0};
    return 0;
}

static int io_set_term(struct raft_io *io, raft_term term)
{
    store_set_term(&((struct backend *)io->impl)->store, term);
    return 0;
}

static int io_set_vote(struct raft_io *io, raft_id id)
{
    store_set_vote(&((struct backend *)io->impl)->store, id);
    return 0;
}

static int io_truncate(struct raft_io *io, raft_index index)
{
    store_truncate(&((struct backend *)io->impl)->store, index);
    return 0;
}

static int io_append(struct raft_io *io, struct raft_io_append *req,
                     const struct raft_entry entries[], unsigned n, raft_io_append_cb cb)
{
    store_append(&((struct backend *)io->impl)->store, req, entries, n, cb);
    return 0;
}

static int io_snapshot_put(struct raft_io *io, unsigned trailing,
                           struct raft_io_snapshot_put *req,
                           const struct raft_snapshot *snapshot, raft_io_snapshot_put_cb cb)
{
    store_put_snapshot(&((struct backend *)io->impl)->store, trailing, req, snapshot, cb);
    return 0;
}

/* At once, so that it is the one that raft means. */
static int io_snapshot_get(struct raft_io *io, struct raft_io_snapshot_get *req,
                           raft_io_snapshot_get_cb cb)
{
    cb(req, store_get_snapshot(&((struct backend *)io->impl)->store), 0);
    return 0;
}

/* ---- The clock -------------------------------------------------------------------------------- */

static raft_time io_time(struct raft_io *io)
{
    return uv_now(((struct backend *)io->impl)->store.loop);
}

static int io_random(struct raft_io *io, int min, int max)
{
    unsigned n = 0;

    (void)io;
    if (getrandom(&n, sizeof n, 0) != sizeof n) {
        raft_fatal("random", "no random numbers");
    }
    return min + (int)(n % (unsigned)(max - min));
}

/* ---- Beginning and end -------------------------------------------------------------------------- */

static int io_init(struct raft_io *io, raft_id id, const char *address)
{
    (void)io;
    (void)id;
    (void)address;
    return 0;
}

static int io_start(struct raft_io *io, unsigned ms, raft_io_tick_cb tick, raft_io_recv_cb recv)
{
    struct backend *b = io->impl;

    b->tick = tick;
    b->recv = recv;
    b->tick_ms = ms;
    b->phase_ms = (unsigned)io_random(io, (int)ms / 10, (int)ms);
    streams_start(&b->streams);
    uv_timer_start(&b->ticker, on_tick, ms, 0);
    return 0;
}

static void part_closed(struct backend *b)
{
    if (--b->n_open == 0) {
        b->closed(&b->io);
    }
}

static void ticker_closed(uv_handle_t *handle)
{
    part_closed(handle->data);
}

static void store_closed(struct store *s, void *data)
{
    (void)s;
    part_closed(data);
}

static void streams_closed(struct streams *s)
{
    part_closed(s->data);
}

static void io_close(struct raft_io *io, raft_io_close_cb cb)
{
    struct backend *b = io->impl;

    b->closed = cb;
    b->slow = false; /* nothing starts the ticker again */
    b->n_open = 3;
    while (b->held != NULL) {
        struct held *h = take_held(b);
        h->cb(h->req, RAFT_CANCELED);
        free(h);
    }
    uv_close((uv_handle_t *)&b->ticker, ticker_closed);
    streams_close(&b->streams, streams_closed);
    store_close(&b->store, store_closed, b);
}

int backend_open(struct backend *b, uv_loop_t *loop, const char *dir, struct transport *t,
                 const struct raft_configuration *first, format1_covers covers)
{
    struct store_hooks hooks = {.data = b, .voted = voted};
    int rc;

    *b = (struct backend){.last_held = &b->held};
    rc = journal_begin(&b->store.journal, dir, first, covers, &b->content);
    if (rc != FLO_OK) {
        return rc;
    }
    b->streams = (struct streams){
        .loop = loop, .transport = t, .recv = received, .data = b};
    b->io = (struct raft_io){.version = 2,
                             .capacity = USHRT_MAX, /* a full disk is waited for */
                             .impl = b,
                             .init = io_init,
                             .close = io_close,
                             .load = io_load,
                             .start = io_start,
                             .set_term = io_set_term,
                             .set_vote = io_set_vote,
                             .send = io_send,
                             .append = io_append,
                             .truncate = io_truncate,
                             .snapshot_put = io_snapshot_put,
                             .snapshot_get = io_snapshot_get,
                             .time = io_time,
                             .random = io_random};
    uv_timer_init(loop, &b->ticker);
    b->ticker.data = b;
    return store_start(&b->store, loop, &b->content, &hooks);
}
