/* Connections that come in.
 *
 * - transport_on_connection: accept it, start its deadline, read 128 bytes, which
 *   TLS may be around. Without encryption, ask the kernel whose connection it is.
 * - judge() them: version, kind, cluster, addressee, identity. This is the one
 *   place where a connection becomes trusted.
 * - Call a member's new process back (transport_callback.c).
 * - Answer with 16 bytes and hand the channel to raft (kind 1), to the peers
 *   (kind 2) or to the guests (kinds 4 and 5), or close it (kinds 3 and 6).
 *
 * Failure modes: it is refused by TLS or by judge(): the answer names the error.
 * It is no node, or has to make room as more than HANDSHAKES_MAX are under way:
 * it is closed without an answer. A caller that speaks HTTP has mistaken the port,
 * and is told the right one. All of these are logged as conn_may_log() allows. */
#include "daemon/transport/transport_impl.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/transport/guest_seal.h"

#define HANDSHAKES_MAX 64
#define TLS_PER_S 100 /* each costs some time of the processor, and members connect rarely */
#define GUESTS_PER_S 2000 /* all clients of a node may come at once, and cost less */
#define HTTP_READS_MAX 128 /* of the rest of a request, so that the answer gets through */

struct verdict
{
    const char *reason; /* of a refusal; a literal, or NULL */
    struct secure *secure; /* of a guest that encrypts; owned */
    uint8_t answer[ANSWER_BYTES + SECURE_PROOF_BYTES]; /* if it is let in */
};

/* ---- Who may come in ------------------------------------------------------- */

static const struct pass *pass_of(const struct transport *t)
{
    return t->credentials != NULL ? t->credentials->pass : NULL;
}

/* Does it prove in any way who it is, or may it do without? */
static int judge_proof(const struct conn *conn, const char **reason)
{
    const struct transport *t = conn->impl->t;
    const struct hello *h = &conn->hello;

    if (conn->tls != NULL && tls_peer(conn->tls) != h->sender) {
        *reason = "its certificate belongs to another node";
        return FLO_IDENTITY;
    }
    if (h->kind == HANDSHAKE_SECURE_GUEST && conn->tls != NULL) {
        *reason = "a guest must not use its own encryption inside TLS";
        return FLO_PROTOCOL;
    }
    if (h->kind == HANDSHAKE_SECURE_GUEST && pass_of(t) == NULL) {
        *reason = "this node has no certificate, and cannot encrypt";
        return FLO_PROTOCOL;
    }
    if (conn->tls == NULL && h->kind != HANDSHAKE_SECURE_GUEST && t->credentials != NULL &&
        (t->credentials->tls_only ||
         (!handshake_of_guest(h) && notes_spoke_tls(&conn->impl->notes, h->sender)))) {
        *reason = "it does not encrypt, and this node requires encryption: give it a certificate";
        return FLO_OPENLY;
    }
    return FLO_OK;
}

static int judge_key(struct conn *conn, struct verdict *v)
{
    const struct credentials *c = conn->impl->t->credentials;
    struct secrets seasoned = pepper_season(&c->pepper, &c->pass->bundle.secrets);

    v->secure = guest_seal_accept(&seasoned, &conn->hello, conn->bytes, conn->bytes + HELLO_BYTES, v->answer,
                                  v->answer + ANSWER_BYTES);
    sodium_memzero(&seasoned, sizeof seasoned);
    conn->has_key = v->secure != NULL;
    return conn->has_key ? FLO_OK : FLO_IDENTITY;
}

/* Has neither a certificate, a key nor the kernel vouched for it? */
static bool is_of_other_user(const struct conn *conn)
{
    return conn->impl->t->other_users != OTHERS_ARE_ANYTHING && conn->tls == NULL &&
           !conn->has_key && !conn->is_ours;
}

/* An identity is in files that only the group of a node's directory can read. */
static int judge_other_user(const struct conn *conn, const char **reason)
{
    const struct transport *t = conn->impl->t;
    const struct hello *h = &conn->hello;
    int rc = t->hooks.knows_identity != NULL
                 ? t->hooks.knows_identity(t->hooks.data, h->sender, h->identity)
                 : FLO_BUSY;

    if (handshake_of_guest(h) || (rc == FLO_OK && t->other_users == OTHERS_ARE_MEMBERS)) {
        return rc;
    }
    *reason = "another user of this machine runs it: give both nodes certificates, or set insecure";
    return FLO_OPENLY;
}

/* Status reports a member that is too old, so a caller must prove its identity before it is taken for one. */
static void note_if_too_old(const struct conn *conn)
{
    const struct transport *t = conn->impl->t;
    const struct hello *h = &conn->hello;
    const char *reason;

    if (h->version < HANDSHAKE_OLDEST && !handshake_of_guest(h) && h->cluster == t->cluster &&
        judge_proof(conn, &reason) == FLO_OK && !is_of_other_user(conn) && t->hooks.refused != NULL) {
        t->hooks.refused(t->hooks.data, h->sender, FLO_VERSION);
    }
}

/* The one place where a connection becomes trusted. The hooks remember and log what they are
 * told, so they hear of it only after its certificate or key was checked. */
static int judge(struct conn *conn, struct verdict *v)
{
    struct transport_impl *impl = conn->impl;
    const struct transport *t = impl->t;
    const struct hello *h = &conn->hello;
    bool to_anybody = h->kind == HANDSHAKE_PROBE && h->to == TRANSPORT_ANYBODY;
    bool is_trusted = conn_is_trusted(conn, h->sender);
    int rc;

    if (to_anybody && h->identity == t->identity) {
        return FLO_BUSY; /* this node, at another of its addresses */
    }
    note_if_too_old(conn);
    rc = handshake_judge_hello(h, to_anybody ? h->to : t->id, t->cluster, &v->reason);
    if (rc == FLO_OK) {
        rc = judge_proof(conn, &v->reason);
    }
    if (rc == FLO_OK && h->kind == HANDSHAKE_SECURE_GUEST) {
        rc = judge_key(conn, v);
    }
    if (rc == FLO_OK && is_of_other_user(conn)) {
        rc = judge_other_user(conn, &v->reason);
    }
    if (rc != FLO_OK) {
        return rc;
    }
    if (h->kind == HANDSHAKE_CALLBACK) {
        return h->run == t->run ? FLO_OK : FLO_DUPLICATE;
    }
    if (handshake_of_guest(h) && t->hooks.check_guest == NULL) {
        v->reason = "this node accepts no guest links";
        return FLO_PROTOCOL;
    }
    if (t->hooks.heard_of != NULL && !handshake_of_guest(h) && is_trusted) {
        t->hooks.heard_of(t->hooks.data, h);
    }
    if (conn->n_read == HELLO_BYTES + PRESENTED_BYTES && t->hooks.presented != NULL && is_trusted) {
        rc = t->hooks.presented(t->hooks.data, h, conn->bytes + HELLO_BYTES);
    }
    rc = rc != FLO_OK ? rc : t->hooks.check_identity(t->hooks.data, h->sender, h->identity);
    if (rc == FLO_OK && !is_trusted) {
        v->reason = UNTRUSTED;
        return FLO_IDENTITY;
    }
    if (rc == FLO_OK && handshake_of_guest(h)) {
        rc = t->hooks.check_guest(t->hooks.data, h->sender);
    }
    if (rc == FLO_OK && h->kind == HANDSHAKE_RAFT && impl->raft_cb == NULL) {
        rc = FLO_BUSY;
    }
    if (rc == FLO_IDENTITY) {
        v->reason = "its directory differs from the one recorded for its node number";
    }
    return rc; /* FLO_BUSY: a matter of milliseconds while starting */
}

/* ---- Saying why not --------------------------------------------------------- */

bool conn_may_log(const struct conn *conn, const char *what)
{
    struct notes *notes = &conn->impl->notes;
    uint64_t now = uv_now(conn->impl->t->loop);
    uint32_t node = conn->tls != NULL ? tls_peer(conn->tls)
                    : conn->has_key   ? conn->hello.sender
                                      : 0;

    assert(conn->incoming);
    if (node != 0) {
        return fair_log_allows(&notes->proven, (struct source){SOURCE_NODE, node}, what, node, now);
    }
    return fair_log_allows(&notes->strangers, conn->source, what, conn->hello.sender, now);
}

static void log_garbage(const struct conn *conn)
{
    if (conn_may_log(conn, "garbage")) {
        log_warn("handshake_garbage",
                 "addr=%s hint=\"something other than a Flotilla node is connecting to %s\"",
                 conn->address, log_quote(conn->impl->listen));
    }
}

static const char *guest_hint(int rc)
{
    switch (rc) {
        case FLO_BUSY:
            return "too many guest links, or that node is not introduced yet; "
                   "the client tries again";
        case FLO_IDENTITY:
            return "a client uses the directory of a node that is not a member, or that was wiped";
        default:
            return "has that application loaded the extension of this release?";
    }
}

static void log_refused_guest(const struct conn *conn, int rc)
{
    const struct transport_hooks *hooks = &conn->impl->t->hooks;

    if (hooks->guest_refused != NULL) {
        hooks->guest_refused(hooks->data, conn->hello.sender, rc);
    }
    if (conn_may_log(conn, flo_strerror(rc))) {
        log_warn("guest_refused", "member=%u reason=%s from=%s hint=%s", conn->hello.sender,
                 log_quote(flo_strerror(rc)), conn->address, log_quote(guest_hint(rc)));
    }
}

static void log_refused(const struct conn *conn, int rc, const char *reason)
{
    const struct hello *h = &conn->hello;
    char claimed[ADDRESS_BYTES + 1];

    if (handshake_of_guest(h)) {
        log_refused_guest(conn, rc);
    } else if (reason != NULL && conn_may_log(conn, reason)) {
        snprintf(claimed, sizeof claimed, "%.*s", ADDRESS_BYTES, h->address);
        log_warn("peer_refused", "peer=%u addr=%s error=%s reason=%s from=%s hint=\"%s\"",
                 h->sender, log_quote(claimed), log_quote(flo_strerror(rc)), log_quote(reason),
                 conn->address,
                 rc == FLO_OPENLY    ? "see 'flotilla cert node'"
                 : rc == FLO_VERSION ? HANDSHAKE_UPGRADE
                                     : "compare --members, --cluster and --id of both nodes");
    }
}

/* One that TLS did not let in has said no more than its certificate does. */
void conn_incoming_ended(struct conn *conn)
{
    const char *why = conn->tls != NULL ? tls_why(conn->tls) : NULL;

    if (why != NULL && conn_may_log(conn, why)) {
        log_warn("peer_refused", "peer=%u addr=%s reason=%s hint=%s", tls_peer(conn->tls),
                 conn->address, log_quote(why), log_quote(tls_hint(conn->tls)));
    }
    conn_finish(conn, why != NULL ? FLO_IDENTITY : FLO_IO);
}

/* ---- The handshake ------------------------------------------------------------ */

static void encode_answer(const struct conn *conn, int rc, uint8_t bytes[ANSWER_BYTES])
{
    uint16_t version = handshake_version(&conn->hello);
    bool tell = rc == FLO_OK || !is_of_other_user(conn);
    const struct answer a = {.version = version != 0 ? version
                                                     : HANDSHAKE_VERSION,
                             .code = (uint16_t)rc,
                             .identity = tell ? conn->impl->t->identity : 0};

    handshake_encode_answer(&a, bytes);
}

static void hand_over(struct conn *conn)
{
    struct transport_impl *impl = conn->impl;
    const struct transport *t = impl->t;
    const struct hello h = conn->hello;
    bool encrypted = conn->tls != NULL;
    struct guest_scope scope = {.of_group = is_of_other_user(conn)};
    struct channel *channel = conn_release(conn);
    char sender[48];

    conn_finish(conn, FLO_OK);
    if (handshake_of_guest(&h)) {
        snprintf(scope.database, sizeof scope.database, "%s", h.address);
        t->hooks.guest_accepted(t->hooks.data, h.sender, channel, handshake_version(&h), &scope);
        return;
    }
    fair_log_forget(&impl->notes.strangers, h.sender);
    fair_log_forget(&impl->notes.proven, h.sender);
    if (encrypted) {
        notes_speaks_tls(&impl->notes, h.sender);
    }
    if (h.kind == HANDSHAKE_RAFT) {
        snprintf(sender, sizeof sender, "%u %016llx", h.sender,
                 (unsigned long long)h.identity);
        impl->raft_cb(impl->raft_data, h.sender, sender, channel);
    } else {
        t->hooks.peer_accepted(t->hooks.data, h.sender, channel,
                               handshake_version(&h));
    }
}

/* It is taken when it has sent something that only its directory's key makes: what somebody
 * recorded and sends again does not get so far. */
static void encrypt_guest(struct conn *conn, struct verdict *v)
{
    int rc = channel_send(conn->channel, v->answer, sizeof v->answer);

    if (rc == FLO_OK) {
        rc = channel_seal(conn->channel, &guest_seal, v->secure, NULL, 0);
        v->secure = NULL;
    }
    if (rc == FLO_OK) {
        conn_read(conn, conn->n_read + 1, hand_over);
    } else {
        conn_finish(conn, rc);
    }
}

static void refuse(struct conn *conn, int rc, const char *reason)
{
    uint8_t answer[ANSWER_BYTES];

    log_refused(conn, rc, reason);
    encode_answer(conn, rc, answer);
    channel_send(conn->channel, answer, sizeof answer);
    conn_finish(conn, rc);
}

static void judge_and_answer(struct conn *conn)
{
    struct verdict v = {0};
    int rc;

    encode_answer(conn, FLO_OK, v.answer);
    rc = judge(conn, &v);
    if (rc != FLO_OK) {
        refuse(conn, rc, v.reason);
    } else if (conn->hello.kind == HANDSHAKE_SECURE_GUEST) {
        encrypt_guest(conn, &v);
    } else if (conn_needs_callback(conn)) {
        conn_call_back(conn);
    } else if (channel_send(conn->channel, v.answer, ANSWER_BYTES) != FLO_OK) {
        conn_finish(conn, FLO_IO);
    } else if (conn->hello.kind == HANDSHAKE_PROBE || conn->hello.kind == HANDSHAKE_CALLBACK) {
        conn_finish(conn, FLO_OK);
    } else {
        hand_over(conn);
    }
    if (v.secure != NULL) {
        guest_seal.free(v.secure);
    }
}

/* The caller is judged again, since it may have been removed meanwhile. */
void conn_called_back(struct conn *conn, int rc)
{
    const char *reason = rc == FLO_DUPLICATE ? "another daemon of that node answers at the node's address"
                                             : "it does not answer at the node's address";

    if (rc != FLO_OK && conn_may_log(conn, reason)) {
        log_warn("peer_misplaced", "peer=%u from=%s reason=%s hint=%s", conn->hello.sender, conn->address,
                 log_quote(reason),
                 log_quote(rc == FLO_DUPLICATE ? "the caller runs on a copy: stop it, and see 'flotilla fork'"
                                               : "check DNS and firewalls. If the node has moved, see 'flotilla member "
                                                 "address'; if the caller runs on a copy, 'flotilla fork'"));
    }
    if (conn->finished) {
        return;
    }
    if (rc == FLO_OK) {
        judge_and_answer(conn);
    } else {
        refuse(conn, rc, NULL);
    }
}

static bool may_spend(const struct conn *conn, struct fair_rate *rate, unsigned per_second)
{
    return fair_rate_allows(rate, per_second, conn->source, uv_now(conn->impl->t->loop));
}

static void hello_is_there(struct conn *conn)
{
    const struct credentials *c = conn->impl->t->credentials;

    if (!handshake_decode_hello(conn->bytes, &conn->hello)) {
        log_garbage(conn);
        conn_finish(conn, FLO_PROTOCOL);
    } else if (!handshake_of_guest(&conn->hello) && (conn->hello.flags & HELLO_PRESENTS) != 0 &&
               conn->n_read == HELLO_BYTES) {
        conn_read(conn, HELLO_BYTES + PRESENTED_BYTES, hello_is_there);
    } else if (conn->hello.kind != HANDSHAKE_SECURE_GUEST && is_of_other_user(conn) &&
               (c == NULL || !c->tls_only)) {
        conn_find_user(conn, judge_and_answer);
    } else if (conn->hello.kind != HANDSHAKE_SECURE_GUEST || conn->tls != NULL) {
        judge_and_answer(conn);
    } else if (may_spend(conn, &conn->impl->guest_rate, GUESTS_PER_S)) {
        conn_read(conn, HELLO_BYTES + SECURE_PROOF_BYTES, judge_and_answer);
    } else {
        conn_finish(conn, FLO_BUSY);
    }
}

/* Without a certificate there is nothing to say in TLS; the other side sees that in our answer,
 * and tries without. */
void conn_incoming_tls(struct conn *conn)
{
    if (pass_of(conn->impl->t) == NULL) {
        conn->hello = (struct hello){.version = HANDSHAKE_VERSION, .oldest = HANDSHAKE_OLDEST};
        refuse(conn, FLO_PROTOCOL, NULL);
    } else if (!may_spend(conn, &conn->impl->tls_rate, TLS_PER_S)) {
        channel_send(conn->channel, tls_busy, sizeof tls_busy);
        conn_finish(conn, FLO_BUSY);
    } else if (conn_begin_tls(conn, 0) != FLO_OK) {
        conn_finish(conn, FLO_NOMEM);
    } else {
        conn_read(conn, HELLO_BYTES, hello_is_there);
    }
}

/* ---- Who speaks HTTP ------------------------------------------------------------ */

bool conn_is_http(const struct conn *conn)
{
    static const char methods[][5] = {"GET ", "HEAD", "POST", "PUT ", "DELE", "OPTI", "PATC"};

    for (size_t i = 0; i < sizeof methods / sizeof methods[0]; i++) {
        if (conn->n_read >= 4 && memcmp(conn->bytes, methods[i], 4) == 0) {
            return true;
        }
    }
    return false;
}

/* An address that is all interfaces is of no use to others; that for peers has a host. */
static void http_address(const struct transport *t, char out[2 * ADDRESS_MAX])
{
    bool all = strncmp(t->http, "0.0.0.0:", 8) == 0 || strncmp(t->http, "[::]:", 5) == 0;
    const char *host = all ? t->address : t->http;

    snprintf(out, 2 * (size_t)ADDRESS_MAX, "%.*s%s", (int)(strrchr(host, ':') - host), host,
             strrchr(t->http, ':'));
}

static void ignore_rest(struct conn *conn)
{
    if (++conn->n_ignored > HTTP_READS_MAX) {
        conn_finish(conn, FLO_PROTOCOL);
        return;
    }
    conn->n_read = 0;
    conn_read(conn, sizeof conn->bytes, ignore_rest);
}

/* As all errors of the nodes' HTTP are. Whoever reads it hangs up, or the deadline does. */
void conn_incoming_http(struct conn *conn)
{
    char address[2 * ADDRESS_MAX], body[1024], answer[1280];
    int n;

    log_garbage(conn);
    if (conn->impl->t->http == NULL) {
        conn_finish(conn, FLO_PROTOCOL);
        return;
    }
    http_address(conn->impl->t, address);
    n = snprintf(body, sizeof body,
                 "{\"error\": {\"code\": \"members_port\", \"message\": \"this port is for the "
                 "members of the cluster; this node's HTTP is at %s\"}}\n", address);
    n = snprintf(answer, sizeof answer,
                 "HTTP/1.1 400 Bad Request\r\nContent-Type: application/json\r\n"
                 "Content-Length: %d\r\nConnection: close\r\n\r\n%s", n, body);
    if (channel_send(conn->channel, answer, (size_t)n) != FLO_OK) {
        conn_finish(conn, FLO_IO);
        return;
    }
    ignore_rest(conn);
}

/* ---- Coming in -------------------------------------------------------------------- */

static void find_source(struct conn *conn)
{
    struct sockaddr_storage from = {0};
    int n = sizeof from;

    if (uv_tcp_getpeername((uv_tcp_t *)conn->channel->stream, (struct sockaddr *)&from, &n) != 0 ||
        uv_ip_name((struct sockaddr *)&from, conn->address, sizeof conn->address) != 0) {
        snprintf(conn->address, sizeof conn->address, "?");
    }
    conn->source = source_of_address(&from);
}

/* Over the limit, the address with the most handshakes loses its oldest. */
static void take_seat(struct conn *conn)
{
    struct fair_seats *seats = &conn->impl->incoming;
    const struct fair_seat *over;
    struct conn *oldest;

    conn->seat.data = conn;
    fair_seat_take(seats, &conn->seat, conn->source);
    over = fair_seat_over(seats, HANDSHAKES_MAX);
    if (over == NULL) {
        return;
    }
    oldest = over->data;
    assert(oldest != conn);
    if (conn_may_log(oldest, "full")) {
        log_warn("handshakes_full",
                 "limit=%d addr=%s hint=\"many idle connections without a handshake: close the "
                 "port to all but the members\"",
                 HANDSHAKES_MAX, oldest->address);
    }
    conn_finish(oldest, FLO_TIMEOUT);
}

void transport_on_connection(uv_stream_t *listener, int status)
{
    struct transport_impl *impl = listener->data;
    struct conn *conn;

    if (status < 0) {
        if (fair_log_allows(&impl->notes.strangers, (struct source){SOURCE_UNKNOWN, 0}, "accept", 0,
                            uv_now(impl->t->loop))) {
            log_warn("accept_failed", "error=%s", log_quote(uv_strerror(status)));
        }
        return;
    }
    conn = conn_new(impl, true);
    if (conn == NULL) {
        return;
    }
    if (conn_open_channel(conn) != FLO_OK ||
        uv_accept(listener, conn->channel->stream) != 0) {
        conn_finish(conn, FLO_IO);
        return;
    }
    find_source(conn);
    take_seat(conn);
    conn_set_options(conn->channel);
    conn_start_deadline(conn);
    conn_read(conn, HELLO_BYTES, hello_is_there);
}
