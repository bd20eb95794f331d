/* The life of a connection, from its first handle until it is handed over or
 * has failed.
 *
 * - conn_new, conn_open_channel, conn_start_deadline
 * - conn_read: exactly the bytes of the hello, or of the answer. What follows the
 *   handshake is still in the channel: nothing beyond was read.
 * - conn_release takes the channel out; conn_finish closes the rest, and the
 *   last reference frees it.
 *
 * Failure modes: the other side closes, or is too slow: conn_finish with the
 * error, which an outgoing request gets when its timer is closed. */
#include "daemon/transport/transport_impl.h"

#include <assert.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <sys/socket.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"

#define USER_TIMEOUT_MS 10000
#define KEEPALIVE_SECONDS 5

struct conn *conn_new(struct transport_impl *impl, bool incoming)
{
    struct conn *conn = calloc(1, sizeof *conn);

    if (conn == NULL) {
        return NULL;
    }
    conn->impl = impl;
    conn->incoming = incoming;
    conn->next = impl->conns;
    if (conn->next != NULL) {
        conn->next->prev = conn;
    }
    impl->conns = conn;
    impl->refs++;
    uv_timer_init(impl->t->loop, &conn->deadline);
    conn->deadline.data = conn;
    conn->refs = 1;
    return conn;
}

void conn_unref(struct conn *conn)
{
    struct transport_impl *impl = conn->impl;

    assert(conn->refs > 0);
    if (--conn->refs > 0) {
        return;
    }
    if (conn->prev != NULL) {
        conn->prev->next = conn->next;
    } else {
        impl->conns = conn->next;
    }
    if (conn->next != NULL) {
        conn->next->prev = conn->prev;
    }
    free(conn);
    transport_unref(impl);
}

void conn_report(struct conn *conn, struct channel *channel)
{
    struct transport_connect *req = conn->req;

    conn->req = NULL;
    if (req != NULL) {
        req->cb(req, channel, conn->status);
    }
}

static void on_deadline_closed(uv_handle_t *handle)
{
    struct conn *conn = handle->data;

    conn_report(conn, NULL); /* nothing, if it was handed over */
    conn_unref(conn);
}

static void on_channel_closed(struct channel *ch)
{
    conn_unref(ch->data);
}

void conn_close_channel(struct conn *conn)
{
    if (conn->channel != NULL) {
        channel_close(conn->channel, on_channel_closed);
        conn->channel = NULL;
        conn->tls = NULL;
    }
}

void conn_finish(struct conn *conn, int status)
{
    assert(!conn->finished);
    conn->finished = true;
    conn->status = status;
    fair_seat_leave(&conn->impl->incoming, &conn->seat);
    conn_close_channel(conn);
    if (conn->asking) {
        uv_cancel((uv_req_t *)&conn->question.work);
    }
    uv_close((uv_handle_t *)&conn->deadline, on_deadline_closed);
}

static void set_user_timeout(const struct channel *ch, unsigned ms)
{
    uv_os_fd_t fd;

    if (uv_fileno((const uv_handle_t *)ch->stream, &fd) == 0) {
        setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &ms, sizeof ms);
    }
}

struct channel *conn_release(struct conn *conn)
{
    struct channel *ch = conn->channel;

    /* Linux may count the timeout from a retransmission that succeeded long ago, and then ends a
     * working connection at its next short delay. Losing a peer link would restart a resync, and
     * peers.c closes a silent one anyway. */
    if ((conn->incoming ? conn->hello.kind : conn->kind) == HANDSHAKE_PEER) {
        set_user_timeout(ch, 0);
    }
    channel_pause(ch);
    ch->data = NULL;
    conn->channel = NULL;
    conn->refs--; /* never the last: the deadline is still open */
    assert(conn->refs > 0);
    return ch;
}

static void on_deadline(uv_timer_t *timer)
{
    struct conn *conn = timer->data;

    if (conn->incoming && conn->callback.n_pending == 0 && conn_may_log(conn, "timeout")) {
        log_warn("handshake_timeout", "addr=%s received=%zu wanted=%zu", conn->address,
                 conn->n_read, conn->n_wanted);
    }
    conn_finish(conn, FLO_TIMEOUT);
}

void conn_start_deadline(struct conn *conn)
{
    uv_timer_start(&conn->deadline, on_deadline, conn->impl->t->handshake_ms,
                   0);
}

int conn_open_channel(struct conn *conn)
{
    uv_tcp_t *tcp = malloc(sizeof *tcp);

    if (tcp == NULL) {
        return FLO_NOMEM;
    }
    if (uv_tcp_init(conn->impl->t->loop, tcp) != 0) {
        free(tcp);
        return FLO_IO;
    }
    conn->channel = channel_new((uv_stream_t *)tcp);
    if (conn->channel == NULL) {
        return FLO_NOMEM;
    }
    conn->channel->data = conn;
    conn->refs++;
    return FLO_OK;
}

void conn_set_options(const struct channel *ch)
{
    uv_tcp_t *tcp = (uv_tcp_t *)ch->stream;
    int seconds = KEEPALIVE_SECONDS;
    int probes = 3;
    uv_os_fd_t fd;

    uv_tcp_nodelay(tcp, 1);
    uv_tcp_keepalive(tcp, 1, KEEPALIVE_SECONDS);
    if (uv_fileno((uv_handle_t *)tcp, &fd) != 0) {
        return;
    }
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPINTVL, &seconds, sizeof seconds);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPCNT, &probes, sizeof probes);
    set_user_timeout(ch, USER_TIMEOUT_MS);
}

int conn_begin_tls(struct conn *conn, uint32_t peer)
{
    size_t n = conn->n_read; /* of its first message */

    conn->tls = tls_new(conn->impl->t->credentials, !conn->incoming, peer);
    if (conn->tls == NULL) {
        return FLO_NOMEM;
    }
    conn->n_read = 0;
    return channel_seal(conn->channel, &tls_seal, conn->tls, conn->bytes, n);
}

bool conn_is_trusted(const struct conn *conn, uint32_t id)
{
    const struct transport_hooks *hooks = &conn->impl->t->hooks;

    return hooks->trusts == nullptr || hooks->trusts(hooks->data, id, conn->channel);
}

/* Offers only what is missing, so that no byte beyond the handshake is read. */
static void on_alloc(struct channel *ch, uv_buf_t *buf)
{
    struct conn *conn = ch->data;

    *buf = uv_buf_init((char *)conn->bytes + conn->n_read,
                       (unsigned)(conn->n_wanted - conn->n_read));
}

/* Some who come in do not begin with a hello. */
static bool is_beginning(const struct conn *conn)
{
    return conn->incoming && conn->tls == NULL && conn->n_ignored == 0;
}

static void on_read(struct channel *ch, ssize_t n)
{
    struct conn *conn = ch->data;

    if (n == 0) {
        return;
    }
    if (n < 0 && conn->incoming) {
        conn_incoming_ended(conn);
        return;
    }
    if (n < 0) {
        conn_outgoing_ended(conn);
        return;
    }
    conn->n_read += (size_t)n;
    if (is_beginning(conn) && conn->bytes[0] == TLS_FIRST_BYTE) {
        conn_incoming_tls(conn);
    } else if (is_beginning(conn) && conn_is_http(conn)) {
        conn_incoming_http(conn);
    } else if (conn->n_read == conn->n_wanted) {
        channel_pause(ch);
        conn->complete(conn);
    }
}

void conn_read(struct conn *conn, size_t n, void (*complete)(struct conn *conn))
{
    conn->n_wanted = n;
    conn->complete = complete;
    channel_read(conn->channel, on_alloc, on_read);
}
