/* Receiving raft's messages; see streams.h.
 *
 * The happy path: bytes are read into a buffer; each whole head in it is decoded. What
 * follows a head, entries or a snapshot, is read to where raft will keep it.
 *
 * A length is believed up to messages.h's limits: memory is only taken up by what comes. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/raft/fatal.h"
#include "daemon/raft/messages.h"
#include "daemon/raft/streams_impl.h"

#define READ_BYTES 65536
#define HEARTBEAT_MS 20    /* see heartbeat_in_body */
#define OVERDUE_MS 2000
#define TOLERANT_MS 600000

struct incoming
{
    struct incoming *prev, *next;
    struct streams *streams;
    uint32_t id;
    char sender[48];
    struct channel *channel; /* owned */
    struct buf heads;
    struct raft_message message; /* whose body is being read */
    uint8_t *body;               /* owned; NULL: heads are being read */
    size_t n_body, n_read;
    uint64_t whole_at;     /* uv_now() when the previous message had arrived in full */
    uint64_t heartbeat_at; /* uv_now() when this body began, or last counted as a heartbeat */
    bool may_be_overdue;
};

/* ---- The end ------------------------------------------------------------------------------ */

static void on_closed(struct channel *ch)
{
    struct incoming *in = ch->data;
    struct streams *s = in->streams;

    if (in->body != NULL) {
        raft_free(in->body);
        message_free(&in->message);
    }
    buf_close(&in->heads);
    free(in);
    streams_unref(s);
}

static void end(struct incoming *in)
{
    if (in->prev != NULL) {
        in->prev->next = in->next;
    } else {
        in->streams->in = in->next;
    }
    if (in->next != NULL) {
        in->next->prev = in->prev;
    }
    channel_close(in->channel, on_closed);
}

void streams_close_incoming(struct streams *s, streams_may_stay *may_stay, void *data)
{
    struct incoming *next;

    for (struct incoming *in = s->in; in != NULL; in = next) {
        next = in->next;
        if (may_stay == NULL || !may_stay(data, in->id, in->channel)) {
            end(in);
        }
    }
}

/* ---- Messages --------------------------------------------------------------------------------- */

static void deliver(struct incoming *in, struct raft_message *m)
{
    m->server_id = in->id;
    m->server_address = in->sender;
    in->streams->recv(in->streams->data, m);
}

/* What has been read of the body already moves there. */
static void begin_body(struct incoming *in, size_t n, struct cursor *c)
{
    size_t here = n < c->n ? n : c->n;

    in->body = raft_need(raft_malloc(n));
    in->n_body = n;
    in->n_read = here;
    in->heartbeat_at = uv_now(in->streams->loop);
    in->may_be_overdue = in->heartbeat_at < in->streams->tolerant_until;
    memcpy(in->body, cursor_bytes(c, here), here);
}

/* The leader's heartbeats wait behind a large message, so its bytes count as heartbeats. Raft answers
 * them, which tells the leader that this node is alive, too.
 *
 * The first overdue message is an exception. If only the leader's link is thin, the other nodes
 * should elect another. If messages are still overdue after that, more elections would not help.
 * The time counts from the message before: on a full link one stream can starve another for seconds,
 * and an election needs both followers to run out of patience. */
static void heartbeat_in_body(struct incoming *in)
{
    uint64_t now = uv_now(in->streams->loop);
    bool overdue = now - in->whole_at > OVERDUE_MS;

    if (now - in->heartbeat_at < HEARTBEAT_MS) {
        return;
    }
    if (overdue) {
        in->streams->tolerant_until = now + TOLERANT_MS;
    }
    if (!overdue || in->may_be_overdue) {
        struct raft_message heartbeat = message_heartbeat(&in->message);

        in->heartbeat_at = now;
        deliver(in, &heartbeat);
    }
}

static void end_body(struct incoming *in)
{
    struct raft_message m = in->message;

    message_take_body(&m, in->body);
    in->body = NULL;
    in->whole_at = uv_now(in->streams->loop);
    deliver(in, &m);
}

/* FLO_BUSY: it is not all there. */
static int take_head(struct incoming *in, struct cursor *c)
{
    struct cursor all = *c;
    const uint8_t *start = cursor_bytes(c, MESSAGE_START);
    size_t n_head, n_body;
    int rc = start == NULL ? FLO_BUSY : message_start(start, &n_head);

    if (rc == FLO_OK && c->n < n_head) {
        rc = FLO_BUSY;
    }
    rc = rc != FLO_OK ? rc
                      : message_decode(start, cursor_bytes(c, n_head), n_head, &in->message,
                                       &n_body);
    if (rc == FLO_NOMEM) {
        raft_fatal("receive", "out of memory");
    }
    if (rc != FLO_OK) {
        *c = all;
    } else if (n_body == 0) {
        in->whole_at = uv_now(in->streams->loop);
        deliver(in, &in->message);
    } else {
        begin_body(in, n_body, c);
    }
    return rc;
}

static int take_heads(struct incoming *in)
{
    struct cursor c = cursor_of(in->heads.data, in->heads.len);
    int rc = FLO_OK;

    while (rc == FLO_OK && c.n > 0) {
        rc = take_head(in, &c);
        if (in->body != NULL && in->n_read == in->n_body) {
            end_body(in);
        }
        if (in->body != NULL) {
            break;
        }
    }
    buf_consume(&in->heads, in->heads.len - c.n);
    return rc == FLO_BUSY ? FLO_OK : rc;
}

static void on_alloc(struct channel *ch, uv_buf_t *buf)
{
    struct incoming *in = ch->data;

    if (in->body != NULL) {
        *buf = uv_buf_init((char *)in->body + in->n_read, (unsigned)(in->n_body - in->n_read));
        return;
    }
    if (buf_reserve(&in->heads, READ_BYTES) != FLO_OK) {
        raft_fatal("receive", "out of memory");
    }
    *buf = uv_buf_init((char *)in->heads.data + in->heads.len, READ_BYTES);
}

static void on_read(struct channel *ch, ssize_t n)
{
    struct incoming *in = ch->data;
    int rc = FLO_OK;

    if (n < 0) {
        end(in);
        return;
    }
    if (in->body == NULL) {
        in->heads.len += (size_t)n;
        rc = take_heads(in);
    } else {
        in->n_read += (size_t)n;
        if (in->n_read == in->n_body) {
            end_body(in);
        } else {
            heartbeat_in_body(in);
        }
    }
    if (rc != FLO_OK) {
        log_warn("peer_protocol",
                 "peer=%u reason=%s hint=\"its connection for raft's messages was closed: "
                 "do the versions differ?\"",
                 in->id, log_quote(flo_strerror(rc)));
        end(in);
    }
}

void streams_accept(void *data, uint32_t id, const char *sender, struct channel *channel)
{
    struct streams *s = data;
    struct incoming *in = raft_need(calloc(1, sizeof *in));

    in->streams = s;
    in->id = id;
    in->whole_at = uv_now(s->loop);
    in->channel = channel;
    snprintf(in->sender, sizeof in->sender, "%s", sender);
    buf_init(&in->heads, MESSAGE_START + MESSAGE_HEAD_MAX + READ_BYTES);
    in->next = s->in;
    if (in->next != NULL) {
        in->next->prev = in;
    }
    s->in = in;
    s->refs++;
    channel->data = in;
    channel_read(channel, on_alloc, on_read);
}
