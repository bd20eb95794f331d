/* Sending raft's messages; see streams.h.
 *
 * The happy path: a message is encoded and queued. Before the loop waits, the queue is written to its
 * receiver's stream, entries from where they are in raft's log. Once the kernel has all, raft is told.
 *
 * The other side never writes to this stream: whatever is read from it is its end. */
#include "daemon/raft/streams.h"

#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/wire/handshake.h"
#include "daemon/raft/fatal.h"
#include "daemon/raft/messages.h"
#include "daemon/raft/streams_impl.h"

#define RETRY_MS 100
#define WAITING_MAX 3
#define JOINED_BUFS 128 /* of short messages in one write */
#define JOINED_BYTES (64u << 10)

struct sending
{
    struct sending *next; /* in the queue, or in the same write */
    struct outgoing *to;
    struct channel *channel; /* that it was written to; compared only */
    struct raft_io_send *req;
    raft_io_send_cb cb;
    struct channel_write write;
    struct buf head;
    size_t bytes;
    unsigned n_bufs;
    uv_buf_t bufs[]; /* the head; the entries, or the data, which are raft's */
};

struct outgoing
{
    struct outgoing *next;
    struct streams *streams;
    uint32_t id;
    struct channel *channel; /* owned; NULL: not connected */
    bool connecting;
    unsigned failures; /* since it was connected last */
    struct transport_connect connect;
    uv_timer_t retry;
    /* Until try_again(). uv_is_active() does not tell: newer libuvs stop all timers that are due
     * before they call the first, and that one may be raft's tick, which sends. */
    bool retries;
    struct sending *waiting; /* owned: for streams_flush and a connection, in order */
    struct sending **last_waiting; /* after a stall, tens of thousands of answers may wait */
    char ignored[8];
};

void streams_unref(struct streams *s)
{
    if (--s->refs > 0 || !s->closing) {
        return;
    }
    while (s->out != NULL) {
        struct outgoing *o = s->out;
        s->out = o->next;
        free(o);
    }
    s->closed(s);
}

/* ---- Messages -------------------------------------------------------------------------- */

static void sent(struct sending *list, int status)
{
    while (list != NULL) {
        struct sending *m = list;
        struct raft_io_send *req = m->req;
        raft_io_send_cb cb = m->cb;

        list = m->next;
        buf_close(&m->head);
        free(m);
        cb(req, status);
    }
}

static struct sending *encode(const struct raft_message *m)
{
    bool installs = m->type == RAFT_INSTALL_SNAPSHOT;
    unsigned n = m->type == RAFT_APPEND_ENTRIES ? m->append_entries.n_entries : installs;
    struct sending *out = raft_need(calloc(1, sizeof *out + (n + 1) * sizeof *out->bufs));

    buf_init(&out->head, MESSAGE_START + MESSAGE_HEAD_MAX);
    if (message_encode(m, &out->head) != FLO_OK) {
        raft_fatal("send", "a message cannot be encoded");
    }
    out->bufs[0] = uv_buf_init((char *)out->head.data, (unsigned)out->head.len);
    for (unsigned i = 0; i < n; i++) {
        const struct raft_buffer *b = installs ? &m->install_snapshot.data
                                               : &m->append_entries.entries[i].buf;
        out->bufs[i + 1] = uv_buf_init(b->base, (unsigned)b->len);
    }
    out->n_bufs = n + 1;
    out->bytes = out->head.len + message_body_bytes(m);
    return out;
}

static void disconnect(struct outgoing *o);

static void written(struct channel_write *write, int status)
{
    struct sending *m = write->data;
    struct outgoing *o = m->to;

    if (status != 0 && o->channel == m->channel) {
        disconnect(o);
    }
    sent(m, status == 0 ? 0 : RAFT_NOCONNECTION);
}

static struct sending *take_waiting(struct outgoing *o)
{
    struct sending *m = o->waiting;

    o->waiting = m->next;
    if (o->waiting == NULL) {
        o->last_waiting = &o->waiting;
    }
    m->next = NULL;
    return m;
}

/* Takes as many messages as fit into one write. NULL: the first one is too long for that. */
static struct sending *take_short(struct outgoing *o, uv_buf_t bufs[JOINED_BUFS], unsigned *n)
{
    struct sending *list = NULL, **end = &list;
    size_t bytes = 0;

    while (o->waiting != NULL && *n + o->waiting->n_bufs <= JOINED_BUFS &&
           bytes + o->waiting->bytes <= JOINED_BYTES) {
        struct sending *m = *end = take_waiting(o);

        memcpy(bufs + *n, m->bufs, m->n_bufs * sizeof *bufs);
        *n += m->n_bufs;
        bytes += m->bytes;
        end = &m->next;
    }
    return list;
}

/* What the kernel takes at once costs the loop no turn of its own. */
static void write_next(struct outgoing *o)
{
    uv_buf_t joined[JOINED_BUFS], *bufs = joined;
    unsigned n = 0;
    struct sending *m = take_short(o, joined, &n);
    int rc;

    if (m == NULL) {
        m = take_waiting(o);
        bufs = m->bufs;
        n = m->n_bufs;
    }
    m->to = o;
    m->channel = o->channel;
    m->write = (struct channel_write){.data = m, .done = written};
    rc = channel_write(o->channel, &m->write, bufs, n);
    if (rc == FLO_NOMEM) {
        raft_fatal("send", "out of memory");
    }
    if (rc == FLO_BUSY) {
        return;
    }
    if (rc != FLO_OK) {
        disconnect(o);
    }
    sent(m, rc == FLO_OK ? 0 : RAFT_NOCONNECTION);
}

static void keep_newest(struct outgoing *o, unsigned most)
{
    unsigned n = 0;

    for (const struct sending *m = o->waiting; m != NULL; m = m->next) {
        n++;
    }
    while (n-- > most) {
        sent(take_waiting(o), RAFT_NOCONNECTION);
    }
}

/* ---- Connections ------------------------------------------------------------------------- */

static void connect_to(struct outgoing *o);

static void try_again(uv_timer_t *timer)
{
    struct outgoing *o = timer->data;

    o->retries = false;
    if (o->channel == NULL) {
        connect_to(o);
    }
}

static void wait_and_try(struct outgoing *o, uint64_t ms)
{
    o->retries = true;
    keep_newest(o, WAITING_MAX);
    uv_timer_start(&o->retry, try_again, ms, 0);
}

static void channel_closed(struct channel *ch)
{
    streams_unref(ch->data);
}

static void drop(struct streams *s, struct channel *ch)
{
    ch->data = s;
    channel_close(ch, channel_closed);
}

static void disconnect(struct outgoing *o)
{
    drop(o->streams, o->channel);
    o->channel = NULL;
    if (!o->streams->closing) {
        connect_to(o);
    }
}

static void on_alloc(struct channel *ch, uv_buf_t *buf)
{
    struct outgoing *o = ch->data;

    *buf = uv_buf_init(o->ignored, sizeof o->ignored);
}

static void on_read(struct channel *ch, ssize_t n)
{
    if (n != 0) {
        disconnect(ch->data);
    }
}

static void connected(struct transport_connect *req, struct channel *channel, int status)
{
    struct outgoing *o = req->data;
    struct streams *s = o->streams;

    o->connecting = false;
    o->failures = status == FLO_OK ? 0 : o->failures + 1;
    if (status == FLO_OK) {
        s->refs++;
        if (s->closing || (o->channel != NULL && !channel_is_stuck(o->channel))) {
            drop(s, channel);
        } else {
            if (o->channel != NULL) {
                channel_discard_unsent(o->channel);
                drop(s, o->channel);
            }
            o->channel = channel;
            channel->data = o;
            channel_read(channel, on_alloc, on_read);
        }
    } else if (!s->closing) {
        wait_and_try(o, status == FLO_DUPLICATE ? TRANSPORT_COPY_RETRY_MS : RETRY_MS);
    }
    streams_unref(s);
}

/* Somebody who is no member (any more) is not tried again. */
static void connect_to(struct outgoing *o)
{
    const struct transport_hooks *hooks = &o->streams->transport->hooks;
    const char *address;

    if (o->connecting || o->retries) {
        return;
    }
    address = hooks->address_of(hooks->data, o->id, o->failures);
    if (address == NULL) {
        keep_newest(o, 0);
        return;
    }
    o->connect = (struct transport_connect){
        .data = o, .kind = HANDSHAKE_RAFT, .cb = connected};
    if (transport_connect(o->streams->transport, &o->connect, o->id, address) == FLO_OK) {
        o->connecting = true;
        o->streams->refs++;
    } else {
        wait_and_try(o, RETRY_MS);
    }
}

static struct outgoing *get(struct streams *s, uint32_t id)
{
    struct outgoing *o = s->out;

    while (o != NULL && o->id != id) {
        o = o->next;
    }
    if (o == NULL) {
        o = raft_need(calloc(1, sizeof *o));
        o->streams = s;
        o->id = id;
        o->last_waiting = &o->waiting;
        o->next = s->out;
        s->out = o;
        uv_timer_init(s->loop, &o->retry);
        o->retry.data = o;
        s->refs++;
    }
    return o;
}

/* ---- From the outside ---------------------------------------------------------------------- */

void streams_start(struct streams *s)
{
    transport_take_raft(s->transport, streams_accept, s);
}

void streams_send(struct streams *s, struct raft_io_send *req, const struct raft_message *m,
                  raft_io_send_cb cb)
{
    struct outgoing *o = get(s, (uint32_t)m->server_id);
    struct sending *out = encode(m);

    out->req = req;
    out->cb = cb;
    *o->last_waiting = out;
    o->last_waiting = &out->next;
    if (o->channel == NULL) {
        connect_to(o);
    }
}

void streams_flush(struct streams *s)
{
    for (struct outgoing *o = s->out; o != NULL; o = o->next) {
        while (o->channel != NULL && o->waiting != NULL) {
            write_next(o);
        }
    }
}

void streams_tick(struct streams *s)
{
    for (struct outgoing *o = s->out; o != NULL; o = o->next) {
        if (o->channel != NULL && channel_is_stuck(o->channel)) {
            connect_to(o);
        }
    }
}

void streams_renew(struct streams *s, streams_may_stay *may_stay, void *data)
{
    streams_close_incoming(s, may_stay, data);
    for (struct outgoing *o = s->out; o != NULL; o = o->next) {
        if (o->channel != NULL && !may_stay(data, o->id, o->channel)) {
            disconnect(o);
        }
    }
}

static void timer_closed(uv_handle_t *handle)
{
    const struct outgoing *o = handle->data;

    streams_unref(o->streams);
}

static void transport_closed(void *data)
{
    streams_unref(data);
}

void streams_close(struct streams *s, void (*closed)(struct streams *s))
{
    s->closing = true;
    s->closed = closed;
    s->refs++;
    streams_flush(s);
    streams_close_incoming(s, nullptr, nullptr);
    for (struct outgoing *o = s->out; o != NULL; o = o->next) {
        keep_newest(o, 0);
        if (o->channel != NULL) {
            disconnect(o);
        }
        uv_close((uv_handle_t *)&o->retry, timer_closed);
    }
    transport_close(s->transport, transport_closed, s);
}
