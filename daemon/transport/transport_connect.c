/* Connections that go out, of all kinds.
 *
 * - Resolve the name (numeric addresses without a thread), try its addresses
 *   in turn until one connects. Each gets a second, except the last of a fresh answer.
 * - Send 128 bytes, in TLS if both have certificates, read exactly 16, check the
 *   other side's identity, and hand the channel over.
 * - If a member does not know this node, call once more and present this node's record.
 *
 * Failure modes: no such host, no address that connects, an answer that is late
 * or none: the request gets its error. The other side refuses us: a line in the
 * log, here and there. The transport is closed: requests end with
 * FLO_SHUTDOWN. */
#include "daemon/transport/transport_impl.h"

#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/owner_of.h"
#include "daemon/status/notices.h"

#define NEXT_ADDRESS_MS 1000

static const char compare_hint[] =
    "its log says more; compare --members, --cluster and --id of both";

static void log_refused_outgoing(struct conn *conn, int rc, const char *reason, const char *hint)
{
    const struct source peer = {SOURCE_NODE, conn->peer};

    if (fair_log_allows(&conn->impl->notes.outgoing, peer, reason, conn->peer,
                        uv_now(conn->impl->t->loop))) {
        log_warn("peer_refused_us",
                 "peer=%u addr=%s error=%s reason=%s hint=%s",
                 conn->peer, log_quote(conn->address),
                 log_quote(flo_strerror(rc)), log_quote(reason), log_quote(hint));
    }
}

static bool is_question(const struct conn *conn)
{
    return conn->kind == HANDSHAKE_PROBE || conn->kind == HANDSHAKE_CALLBACK;
}

/* What this node knows of the directory that has answered: as hooks.knows_identity. */
static int know_answerer(const struct conn *conn, const struct answer *a)
{
    const struct transport_hooks *hooks = &conn->impl->t->hooks;

    return hooks->knows_identity != NULL ? hooks->knows_identity(hooks->data, conn->peer, a->identity) : FLO_BUSY;
}

/* Only to the directory that the log names, since another cluster's log has other indexes. */
static bool should_present(struct conn *conn)
{
    const struct transport_hooks *hooks = &conn->impl->t->hooks;
    struct answer a;

    return !conn->presents && !is_question(conn) && handshake_decode_answer(conn->bytes, &a) &&
           (a.code == FLO_IDENTITY || a.code == FLO_BUSY) && a.version >= PRESENTED_VERSION &&
           know_answerer(conn, &a) == FLO_OK && hooks->present != NULL &&
           hooks->present(hooks->data, conn->bytes + HELLO_BYTES);
}

/* FLO_OK when the other side took us and is who it should be. */
static int judge_answer(struct conn *conn)
{
    const struct transport *t = conn->impl->t;
    struct answer a;
    int rc;

    if (!handshake_decode_answer(conn->bytes, &a)) {
        log_refused_outgoing(conn, FLO_PROTOCOL, "no Flotilla node answers", compare_hint);
        return FLO_PROTOCOL;
    }
    rc = handshake_judge_answer(&a);
    conn->req->identity = a.identity;
    conn->req->version = a.version;
    snprintf(conn->req->key, sizeof conn->req->key, "%s", conn->tls != NULL ? tls_signer(conn->tls) : "");
    if (is_question(conn)) {
        return rc;
    }
    if (!conn_is_trusted(conn, conn->peer)) {
        log_refused_outgoing(conn, FLO_IDENTITY, UNTRUSTED, "if that node has lost its directory, see 'flotilla member replace'");
        return FLO_IDENTITY;
    }
    if (((rc == FLO_IDENTITY && know_answerer(conn, &a) != FLO_IDENTITY) /* a stranger cannot tell */ ||
         rc == FLO_DUPLICATE || rc == FLO_NOTFOUND || a.version < HANDSHAKE_OLDEST) && t->hooks.refused != NULL) {
        t->hooks.refused(t->hooks.data, conn->peer, rc);
    }
    if (rc == FLO_VERSION) {
        log_refused_outgoing(conn, rc, handshake_mismatch(a.version), HANDSHAKE_UPGRADE);
        return rc;
    }
    if (rc == FLO_DUPLICATE || rc == FLO_NOTFOUND) { /* the hook logs it */
        snprintf(conn->req->why, sizeof conn->req->why, "it does not find this daemon at this node's address");
        return rc;
    }
    if (rc == FLO_OK) {
        rc = t->hooks.check_identity(t->hooks.data, conn->peer, a.identity);
    }
    if (rc == FLO_IDENTITY && a.code == FLO_OK) {
        log_refused_outgoing(conn, FLO_IDENTITY,
                             "its directory differs from the one recorded for its node number",
                             compare_hint);
        return FLO_IDENTITY;
    }
    if (rc != FLO_OK && rc != FLO_BUSY) {
        log_refused_outgoing(conn, rc, flo_strerror(rc),
                             rc == FLO_OPENLY ? "this node needs a certificate: see 'flotilla cert node'"
                                              : compare_hint);
    }
    return rc;
}

static void tell_resolved(const struct conn *conn)
{
    const struct transport *t = conn->impl->t;
    char ip[INET6_ADDRSTRLEN] = "";

    if (t->hooks.resolved != NULL &&
        (conn->n_tried == 0 ||
         uv_ip_name((const struct sockaddr *)&conn->addresses.of[conn->n_tried - 1], ip, sizeof ip) == 0)) {
        t->hooks.resolved(t->hooks.data, conn->peer, ip);
    }
}

static int conn_dial(struct conn *conn);

static void dial_again(struct conn *conn)
{
    int rc;

    conn_close_channel(conn);
    rc = conn_dial(conn);
    if (rc != FLO_OK) {
        conn_finish(conn, rc);
    }
}

static void answer_is_there(struct conn *conn)
{
    struct channel *channel;
    int rc;

    if (should_present(conn)) {
        conn->presents = true;
        dial_again(conn);
        return;
    }
    rc = judge_answer(conn);
    if (rc == FLO_OK && conn->kind != HANDSHAKE_PROBE) {
        tell_resolved(conn);
    }
    if (rc != FLO_OK || is_question(conn)) {
        conn_finish(conn, rc);
        return;
    }
    fair_log_forget(&conn->impl->notes.outgoing, conn->peer);
    if (conn->tls != NULL) {
        notes_speaks_tls(&conn->impl->notes, conn->peer);
    }
    if (conn->impl->t->hooks.reached != NULL) {
        conn->impl->t->hooks.reached(conn->impl->t->hooks.data, conn->peer, conn->address);
    }
    channel = conn_release(conn);
    conn_finish(conn, FLO_OK);
    conn_report(conn, channel);
}

static int send_hello(struct conn *conn)
{
    const struct transport *t = conn->impl->t;
    struct hello h = {.version = HANDSHAKE_VERSION,
                      .kind = (uint8_t)conn->kind,
                      .oldest = HANDSHAKE_OLDEST,
                      .sender = t->id,
                      .to = conn->peer,
                      .cluster = t->cluster,
                      .identity = t->identity};
    bool is_relocated = !is_question(conn) && t->hooks.are_relocated != NULL &&
                        t->hooks.are_relocated(t->hooks.data, conn->peer);
    bool is_logged = !is_question(conn) && t->logged_address[0] != '\0';
    bool has_met = t->hooks.has_met != NULL && t->hooks.has_met(t->hooks.data, conn->peer);

    h.run = is_question(conn) ? conn->req->run : t->run;
    h.flags = (uint8_t)((has_met ? HELLO_HAS_MET : 0) | (is_logged ? HELLO_LOGGED_ADDRESS : 0) |
                        (is_relocated ? HELLO_RELOCATED : 0) | (conn->presents ? HELLO_PRESENTS : 0));
    snprintf(h.address, sizeof h.address, "%s", is_logged ? t->logged_address : t->address);
    handshake_encode_hello(&h, conn->bytes);
    return channel_send(conn->channel, conn->bytes, HELLO_BYTES + (conn->presents ? PRESENTED_BYTES : 0));
}

static bool speaks_tls(const struct conn *conn)
{
    const struct credentials *c = conn->impl->t->credentials;

    return c != NULL && c->pass != NULL && !conn->openly;
}

static int begin(struct conn *conn)
{
    int rc = FLO_OK;

    conn->n_read = 0;
    if (speaks_tls(conn)) {
        rc = conn_begin_tls(conn, conn->peer);
    }
    return rc == FLO_OK ? send_hello(conn) : rc;
}

static void try_next_address(struct conn *conn);

static void on_connect(uv_connect_t *req, int status)
{
    struct conn *conn = req->data;

    if (conn->finished) {
        return;
    }
    if (conn->addresses.n > 0) {
        conn_start_deadline(conn); /* in place of give_up_address */
    }
    if (status != 0) {
        snprintf(conn->req->why, sizeof conn->req->why, "connect: %s",
                 uv_strerror(status));
        conn_close_channel(conn);
        try_next_address(conn);
        return;
    }
    conn_set_options(conn->channel);
    if (begin(conn) == FLO_OK) {
        conn_read(conn, ANSWER_BYTES, answer_is_there);
    } else {
        conn_finish(conn, FLO_IO);
    }
}

/* This cancels the request, and on_connect goes on to the next address. */
static void give_up_address(uv_timer_t *timer)
{
    conn_close_channel(timer->data);
}

/* Returns libuv's error. Only here is it known whether another member's name means loopback too. */
static int connect_to(struct conn *conn, const struct sockaddr *to)
{
    struct transport *t = conn->impl->t;

    if (t->hidden[0] != '\0' && !t->is_cut_off && !connection_end_is_loopback((const struct sockaddr_storage *)to)) {
        t->is_cut_off = true;
        log_warn("name_is_loopback", "reason=%s hint=%s", log_quote(t->hidden), log_quote(LOOPBACK_REMEDY));
    }
    conn->connect.data = conn;
    return uv_tcp_connect(&conn->connect, (uv_tcp_t *)conn->channel->stream, to, on_connect);
}

static void try_next_address(struct conn *conn)
{
    while (conn->n_tried < conn->addresses.n) {
        const struct sockaddr *to = (const struct sockaddr *)&conn->addresses.of[conn->n_tried++];
        int rc = conn_open_channel(conn);

        if (rc != FLO_OK) {
            conn_finish(conn, rc);
            return;
        }
        if (connect_to(conn, to) == 0) {
            if (conn->n_tried < conn->addresses.n || conn->has_old_addresses) {
                uv_timer_start(&conn->deadline, give_up_address, NEXT_ADDRESS_MS, 0);
            }
            return;
        }
        conn_close_channel(conn);
    }
    conn_finish(conn, FLO_IO);
}

void conn_try_addresses(struct conn *conn)
{
    conn->n_tried = 0;
    conn_start_deadline(conn);
    try_next_address(conn);
}

static bool numeric_address(const char *host, const char *port,
                            struct sockaddr_storage *out)
{
    int n = atoi(port);

    return uv_ip4_addr(host, n, (struct sockaddr_in *)out) == 0 ||
           uv_ip6_addr(host, n, (struct sockaddr_in6 *)out) == 0;
}

/* Start the lookup, or connect right away to a numeric address. */
static int conn_dial(struct conn *conn)
{
    char host[ADDRESS_MAX + 1];
    char port[ADDRESS_MAX + 1];
    struct sockaddr_storage numeric;
    int rc = address_split(conn->address, host, port);

    if (rc != FLO_OK) {
        return rc;
    }
    if (numeric_address(host, port, &numeric)) {
        rc = conn_open_channel(conn);
        if (rc != FLO_OK) {
            return rc;
        }
        return connect_to(conn, (struct sockaddr *)&numeric) == 0 ? FLO_OK : FLO_IO;
    }
    return conn_look_up(conn, host, port);
}

/* One that ends the connection without a word of TLS has no certificate: it is a node that is
 * yet to get one, while the cluster moves. */
static bool may_go_on_openly(const struct conn *conn)
{
    return conn->tls != NULL && !tls_answered(conn->tls) &&
           !conn->impl->t->credentials->tls_only &&
           !notes_spoke_tls(&conn->impl->notes, conn->peer);
}

static void note_refusal(struct conn *conn, const char *why)
{
    uint32_t there = tls_peer(conn->tls);

    if (there != 0 && there != conn->peer) {
        snprintf(conn->req->why, sizeof conn->req->why, "it has the certificate of node %u", there);
    } else {
        snprintf(conn->req->why, sizeof conn->req->why, "%s", why);
    }
}

void conn_outgoing_ended(struct conn *conn)
{
    const char *why = conn->tls != NULL ? tls_why(conn->tls) : NULL;
    int rc;

    if (may_go_on_openly(conn)) {
        conn->openly = true;
        dial_again(conn);
    } else if (why != NULL) {
        if (!tls_answered(conn->tls)) {
            why = "it does not speak TLS, or no longer does: check that it has a certificate";
        }
        note_refusal(conn, why);
        rc = tls_status(conn->tls);
        if (rc != FLO_BUSY) {
            log_refused_outgoing(conn, rc, why, tls_hint(conn->tls));
        }
        conn_finish(conn, rc);
    } else {
        if (conn->tls != NULL && !tls_answered(conn->tls)) {
            snprintf(conn->req->why, sizeof conn->req->why,
                     "it closed the connection before the TLS handshake: check "
                     "that it has a certificate");
        }
        conn_finish(conn, FLO_IO);
    }
}

int transport_connect(struct transport *t, struct transport_connect *req,
                      uint32_t id, const char *address)
{
    struct transport_impl *impl = t->impl;
    struct conn *conn;
    int rc;

    if (impl == NULL || impl->closing) {
        return FLO_SHUTDOWN;
    }
    if (strlen(address) > ADDRESS_MAX) {
        return FLO_INVALID;
    }
    conn = conn_new(impl, false);
    if (conn == NULL) {
        return FLO_NOMEM;
    }
    conn->kind = req->kind != 0 ? (enum handshake_kind)req->kind : HANDSHAKE_PEER;
    conn->peer = id;
    snprintf(conn->address, sizeof conn->address, "%s", address);
    conn_start_deadline(conn);
    rc = conn_dial(conn);
    if (rc != FLO_OK) {
        conn_finish(conn, rc);
        return rc;
    }
    conn->req = req;
    req->why[0] = '\0';
    return FLO_OK;
}
