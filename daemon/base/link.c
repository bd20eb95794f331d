/* Wire messages over a channel; see link.h.
 *
 *  - read: the channel fills our buffer, whole messages are decoded in place and
 *    handed out one by one; what is left over stays for the next read
 *  - write: what the kernel does not take at once stays with its write request
 *
 * Ends: end of file, a read or write error, garbage, too much output waiting, or no
 * memory for it, or link_close(). All lead to channel_close and from there to on_close. */
#include "daemon/base/link.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"

#define READ_CHUNK (64u << 10)
#define GATHER_MAX (64u << 10) /* then they are sent */

struct pending_write
{
    struct channel_write write;
    struct link *link;
    struct buf bytes;
    size_t n; /* of them, also when they are gone */
};

static void free_write(struct pending_write *w)
{
    buf_close(&w->bytes);
    free(w);
}

static struct pending_write *new_write(void)
{
    struct pending_write *w = malloc(sizeof *w);

    if (w != NULL) {
        buf_init(&w->bytes, GATHER_MAX + WIRE_HEADER + WIRE_BODY_MAX);
    }
    return w;
}

static void closed(struct channel *ch)
{
    struct link *l = ch->data;

    l->channel = NULL;
    buf_close(&l->in);
    link_flush(l);
    l->on_close(l, l->reason);
}

/* What ended it, of what libuv says. The kernel gives up on whoever takes nothing for
 * some seconds: that is told from a connection that broke. */
static int reason_of(ssize_t status)
{
    return status == UV_EOF         ? FLO_OK
           : status == UV_ETIMEDOUT ? FLO_TIMEOUT
                                    : FLO_IO;
}

void link_close(struct link *l, int reason)
{
    if (l->closing) {
        return;
    }
    l->closing = true;
    l->reason = reason;
    channel_close(l->channel, closed);
}

static void alloc(struct channel *ch, uv_buf_t *out)
{
    struct link *l = ch->data;

    if (buf_reserve(&l->in, READ_CHUNK) != FLO_OK) {
        *out = uv_buf_init(NULL, 0); /* libuv reports UV_ENOBUFS */
        return;
    }
    *out = uv_buf_init((char *)l->in.data + l->in.len,
                       (unsigned)(l->in.cap - l->in.len));
}

/* Hand out the complete messages; returns the first error. */
static int deliver(struct link *l)
{
    size_t at = 0;
    int rc = FLO_OK;

    while (!l->closing) {
        struct wire_msg m;
        size_t used;
        rc = wire_decode(l->in.data + at, l->in.len - at, &m, &used);
        if (rc != FLO_OK || used == 0) {
            break;
        }
        at += used;
        if (l->version == 0) {
            l->version = wire_get_version(l->in.data + at - used);
        }
        l->any_in = true;
        uv_update_time(l->channel->loop); /* mandates and leases need a time no older than the message */
        l->last_in = uv_now(l->channel->loop);
        l->on_message(l, &m);
    }
    buf_consume(&l->in, at);
    return rc;
}

static void received(struct channel *ch, ssize_t n)
{
    struct link *l = ch->data;
    int rc;

    if (l->closing || n == 0) {
        return;
    }
    if (n < 0) {
        link_close(l, reason_of(n));
        return;
    }
    l->in.len += (size_t)n;
    rc = deliver(l);
    if (rc != FLO_OK) {
        link_close(l, rc);
    }
}

void link_start(struct link *l, struct channel *channel)
{
    l->channel = channel;
    channel->data = l;
    /* one message, and room to read on behind it */
    buf_init(&l->in, WIRE_HEADER + WIRE_BODY_MAX + 2 * READ_CHUNK);
    l->gathered = NULL;
    l->out_bytes = 0;
    l->closing = false;
    l->last_in = uv_now(channel->loop);
    channel_read(channel, alloc, received);
}

static void written(struct channel_write *write, int status)
{
    struct pending_write *w = write->data;
    struct link *l = w->link;

    l->out_bytes -= w->n;
    free_write(w);
    if (status != 0) {
        link_close(l, reason_of(status));
    }
}

/* w is the callee's. */
static int send_bytes(struct link *l, struct pending_write *w)
{
    uv_buf_t b = uv_buf_init((char *)w->bytes.data, (unsigned)w->bytes.len);
    size_t n = w->bytes.len;
    int rc;

    if (l->out_bytes > 0 && l->out_bytes + n > l->out_max) {
        free_write(w);
        link_close(l, FLO_TOOBIG);
        return FLO_TOOBIG;
    }
    w->link = l;
    w->n = n;
    w->write = (struct channel_write){.data = w, .done = written};
    rc = channel_write(l->channel, &w->write, &b, 1);
    if (rc == FLO_BUSY) {
        l->out_bytes += n;
        if (l->channel->seal != NULL) {
            buf_close(&w->bytes); /* the channel has them encrypted */
        }
        return FLO_OK;
    }
    free_write(w);
    if (rc != FLO_OK) { /* a part of the message may have been sent */
        link_close(l, rc);
    }
    return rc;
}

void link_gather(struct link *l)
{
    if (l->gathered == NULL) {
        l->gathered = new_write(); /* or they are sent one by one */
    }
}

void link_flush(struct link *l)
{
    struct pending_write *w = l->gathered;

    l->gathered = NULL;
    if (w != NULL && w->bytes.len > 0 && !l->closing) {
        (void)send_bytes(l, w); /* it closes the link */
    } else if (w != NULL) {
        free_write(w);
    }
}

static int encode(const struct link *l, const struct wire_msg *m, struct buf *out)
{
    size_t at = out->len;
    int rc = wire_encode(out, m);

    if (rc == FLO_OK && l->version != 0) {
        wire_set_version(out->data + at, l->version);
    }
    return rc;
}

int link_send(struct link *l, const struct wire_msg *m)
{
    struct pending_write *w;
    int rc;

    if (l->closing) {
        return FLO_SHUTDOWN;
    }
    if (l->gathered != NULL && l->gathered->bytes.len >= GATHER_MAX) {
        link_flush(l);
        link_gather(l);
    }
    if (l->gathered != NULL) {
        return encode(l, m, &l->gathered->bytes);
    }
    w = new_write();
    if (w == NULL) {
        return FLO_NOMEM;
    }
    rc = encode(l, m, &w->bytes);
    if (rc != FLO_OK) {
        free_write(w);
        return rc;
    }
    return send_bytes(l, w);
}
