/* The peer links; see peers.h.
 *
 *  - tick: connect what is missing, close what is silent, report to all
 *  - a link is made by the transport (which trusts it) and handed to link.c
 *  - answers are told from requests by their number: numbers of this node's
 *    requests are odd for the smaller id of the two, even for the larger, so
 *    the two ends of a link never use the same one
 *
 * A lost link fails all requests to that member and tells the node. */
#include "daemon/members/peers.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/members/members.h"

static uint64_t now(const struct peers *p)
{
    return uv_now(p->node->loop);
}

struct peer *peers_find(struct peers *p, uint32_t id)
{
    for (unsigned i = 0; i < p->n; i++) {
        if (p->list[i].id == id) {
            return &p->list[i];
        }
    }
    return NULL;
}

/* ---- Requests --------------------------------------------------------------- */

static void unlink_request(struct peers *p, struct peer_request *r)
{
    if (r->prev != NULL) {
        r->prev->next = r->next;
    } else {
        p->requests = r->next;
    }
    if (r->next != NULL) {
        r->next->prev = r->prev;
    }
    r->prev = r->next = NULL;
    r->number = 0;
    p->n_requests--;
}

static void finish(struct peers *p, struct peer_request *r,
                   const struct wire_msg *answer, int rc)
{
    unlink_request(p, r);
    r->cb(r, answer, rc);
}

static struct peer_request *find_request(struct peers *p, uint32_t from,
                                         uint64_t number)
{
    struct peer_request *r = p->requests;

    while (r != NULL && (r->number != number || r->to != from)) {
        r = r->next;
    }
    return r;
}

static bool is_answer(enum wire_type type)
{
    return type == MSG_RESULT || type == MSG_PEER_GRANT || type == MSG_ORDER || type == MSG_CHANGES_ARE ||
           type == MSG_READ_INDEX_IS || type == MSG_RESYNC_END || type == MSG_RELAYED || type == MSG_EXCERPT_IS ||
           type == MSG_READ_LEASE;
}

static uint64_t next_number(struct peers *p, uint32_t to)
{
    p->next_number += 2;
    return p->next_number | (p->node->settings.id < to ? 1 : 0);
}

static void request(struct peers *p, struct peer_request *r, uint32_t to,
                    uint64_t term, struct wire_msg *m)
{
    r->number = next_number(p, to);
    r->to = to;
    r->term = term;
    r->prev = NULL;
    r->next = p->requests;
    if (r->next != NULL) {
        r->next->prev = r;
    }
    p->requests = r;
    p->n_requests++;
    m->request = r->number;
    if (peers_send(p, to, m) != FLO_OK && r->number != 0) {
        finish(p, r, NULL, FLO_NOLEADER);
    }
}

void peers_request(struct peers *p, struct peer_request *r, uint32_t to,
                   struct wire_msg *m)
{
    request(p, r, to, 0, m);
}

void peers_ask_leader(struct peers *p, struct peer_request *r,
                      struct wire_msg *m)
{
    request(p, r, p->node->view.id, p->node->view.term, m);
}

bool peers_are_far(const struct peers *p)
{
    unsigned linked = 0, far = 0;

    for (unsigned i = 0; i < p->n; i++) {
        linked += p->list[i].link != NULL;
        far += p->list[i].link != NULL && peer_is_far(&p->list[i]);
    }
    return far > 0 && far == linked;
}

void peers_leader_is(struct peers *p, uint64_t term)
{
    struct peer_request *r = p->requests;

    while (r != NULL) {
        if (r->term != 0 && r->term != term) {
            finish(p, r, NULL, FLO_NOLEADER);
            r = p->requests; /* the callback may have changed the list */
        } else {
            r = r->next;
        }
    }
}

void peers_forget(struct peers *p, struct peer_request *r)
{
    if (r->number != 0) {
        unlink_request(p, r);
    }
}

static void fail_requests(struct peers *p, uint32_t id, int rc)
{
    struct peer_request *r = p->requests;

    while (r != NULL) {
        if (id == 0 || r->to == id) {
            finish(p, r, NULL, rc);
            r = p->requests; /* the callback may have changed the list */
        } else {
            r = r->next;
        }
    }
}

/* An answer to a request of ours, or something for the node to handle. */
static void dispatch(struct peers *p, uint32_t from, const struct wire_msg *m)
{
    if (is_answer(m->type)) {
        struct peer_request *r = find_request(p, from, m->request);
        if (r != NULL) {
            finish(p, r, m, FLO_OK);
            return;
        }
        if (m->type == MSG_RESULT && m->request == 0 &&
            m->result.code == FLO_IDENTITY) {
            p->node->refusals.of_directory = true; /* we were removed */
        }
        if (m->type != MSG_PEER_GRANT) {
            return; /* nobody waits for it any more */
        }
    }
    p->node->hooks->peer_message(p->node, from, m);
}

static void send_owed(struct peer *peer)
{
    struct log_place owed = peer->early.owed;

    if (owed.index != 0) {
        struct wire_msg m = {.type = MSG_STORED, .stored = {owed.term, owed.index}};

        peer->early.owed.index = 0;
        link_send(peer->link, &m);
    }
}

int peers_send(struct peers *p, uint32_t to, const struct wire_msg *m)
{
    struct peer *peer;
    int rc;

    if (to == p->node->settings.id) {
        dispatch(p, to, m);
        return FLO_OK;
    }
    if (is_guest(to)) {
        return p->node->hooks->answer_guest(p->node, to, m);
    }
    peer = peers_find(p, to);
    if (peer == NULL || peer->link == NULL) {
        return FLO_NOLEADER;
    }
    link_gather(peer->link);
    send_owed(peer);
    if (m->of.index == 0 || peer->version < WIRE_LIVES_VERSION) {
        return link_send(peer->link, m);
    }
    rc = link_send(peer->link, &(struct wire_msg){.type = MSG_ABOUT, .about = {m->of.index, m->of.term}});
    if (rc == FLO_OK && (rc = link_send(peer->link, m)) != FLO_OK) {
        link_close(peer->link, rc); /* or the next message would be taken for this life's */
    }
    return rc;
}

void peers_flush(struct peers *p)
{
    for (unsigned i = 0; i < p->n; i++) {
        if (p->list[i].link != NULL) {
            link_flush(p->list[i].link);
        }
    }
}

/* ---- Reports ------------------------------------------------------------------ */

static void report(struct peer *peer, const struct wire_msg *what)
{
    struct wire_msg m = *what;

    m.type = peer->version >= WIRE_LIVES_VERSION ? MSG_PROGRESS_LIVES : MSG_PROGRESS;
    m.progress.sent_us = uv_hrtime() / 1000;
    if (peer->echo_us != 0) { /* less the time it waited here */
        m.progress.echo_us = peer->echo_us + uv_hrtime() / 1000 - peer->echo_at;
    }
    peer->echo_us = 0;
    link_send(peer->link, &m);
}

static void report_to(struct peers *p, struct peer *only)
{
    struct wire_msg m = {.type = MSG_PROGRESS};
    struct buf dbs, lives;

    if (!p->node->raft_started) {
        return;
    }
    buf_init(&dbs, WIRE_BODY_MAX / 2);
    buf_init(&lives, WIRE_BODY_MAX / 4);
    if (p->node->hooks->report(p->node, &m, &dbs, &lives) == FLO_OK) {
        for (unsigned i = 0; i < p->n; i++) {
            struct peer *peer = &p->list[i];
            if (peer->link != NULL && (only == NULL || only == peer)) {
                report(peer, &m);
            }
        }
    }
    buf_close(&dbs);
    buf_close(&lives);
}

void peers_announce(struct peers *p)
{
    p->announced_at = now(p);
    report_to(p, NULL);
}

/* The previous release names no lives, but it has no database that was created after what it has applied. */
int peer_take_databases(struct peer *peer, const struct wire_msg *m)
{
    struct wire_blob blob = m->progress.databases;
    uint32_t n = m->progress.n_databases;
    bool has_lives = m->type == MSG_PROGRESS_LIVES;
    struct cursor lives = cursor_of(has_lives ? m->progress_lives.lives.data : NULL,
                                    has_lives ? m->progress_lives.lives.len : 0);
    struct cursor c = cursor_of(blob.data, blob.len);
    struct peer_db *dbs;

    if (n > blob.len / 19 + 1) { /* smallest encoding of one */
        return FLO_PROTOCOL;
    }
    dbs = calloc(n > 0 ? n : 1, sizeof *dbs);
    if (dbs == NULL) {
        return FLO_NOMEM;
    }
    for (uint32_t i = 0; i < n; i++) {
        wire_str name;
        wire_get_str(&c, name);
        dbs[i].position.txid = cursor_u64(&c);
        dbs[i].position.checksum = cursor_u64(&c);
        dbs[i].health = cursor_u8(&c);
        dbs[i].life.index = has_lives ? cursor_u64(&lives) : m->progress.index;
        dbs[i].life.term = has_lives ? cursor_u64(&lives) : LIFE_AT_LATEST;
        if (c.bad || lives.bad || !db_name_valid(name) || dbs[i].health > DB_UNKNOWN) {
            free(dbs);
            return FLO_PROTOCOL;
        }
        memcpy(dbs[i].name, name, strlen(name) + 1);
    }
    qsort(dbs, n, sizeof *dbs, peer_db_order);
    free(peer->dbs);
    peer->dbs = dbs;
    peer->n_dbs = n;
    peer->leaves_out = c.n >= 8;
    peer->n_unsure = peer->leaves_out ? cursor_u32(&c) : 0;
    peer->n_behind = peer->leaves_out ? cursor_u32(&c) : 0;
    return FLO_OK;
}

static void progress(struct peer *peer, const struct wire_msg *m)
{
    int rc = peer_take_databases(peer, m);

    if (rc != FLO_OK) {
        link_close(peer->link, rc);
        return;
    }
    if (peer->brief) { /* this one is no such link: its end will be news */
        peer->brief = false;
        log_info("peer_connected", "peer=%u addr=%s", peer->id, peer->address);
    }
    peer->reported_at = now(peer->node->peers);
    peer->term = m->progress.term;
    peer->index = m->progress.index;
    peer->ready_term = m->progress.ready_term;
    peer->ready_index = m->progress.ready_index;
    peer->leader_term = m->progress.leader_term;
    peer->free_bytes = m->progress.free_bytes;
    peer->format = m->progress.format;
    peer->lame_duck = m->progress.lame_duck != 0;
    peer->no_room = m->progress.no_room != 0;
    if (m->progress.echo_us != 0) {
        int64_t rtt = (int64_t)(uv_hrtime() / 1000 - m->progress.echo_us); /* below 0 if its clock is faster */
        peer->latency_ms = rtt > 0 ? (double)rtt / 1000.0 : 0;
        peer->measured_at = peer->reported_at;
        peer->n_far = peer->latency_ms >= PEER_FAR_MS ? peer->n_far + 1 : 0;
        if (peer->n_far <= 2 || peer->latency_ms < peer->least_far_ms) { /* the first may be half near */
            peer->least_far_ms = peer->latency_ms;
        } else if (peer->latency_ms > peer->least_far_ms * PEER_FAR_GROWTH) {
            peer->least_far_ms *= PEER_FAR_GROWTH;
        }
    }
    peer->echo_us = m->progress.sent_us;
    peer->echo_at = uv_hrtime() / 1000;
    peer->node->hooks->peer_reported(peer->node);
}

/* ---- Links --------------------------------------------------------------------- */

static void on_message(struct link *l, const struct wire_msg *m)
{
    struct peer *peer = l->data;

    node_look_for_stall(peer->node); /* a grant may have lain here for long */
    if (m->type == MSG_PROGRESS || m->type == MSG_PROGRESS_LIVES) {
        progress(peer, m);
    } else if (m->type == MSG_ABOUT) {
        peer->about = (struct life){m->about.index, m->about.term};
    } else {
        struct wire_msg whole = *m;

        whole.of = peer->about;
        peer->about = (struct life){0};
        dispatch(peer->node->peers, peer->id, &whole);
    }
}

static void on_close(struct link *l, int reason)
{
    struct peer *peer = l->data;
    struct peers *p = peer->node->peers;
    bool brief = !l->any_in;

    if (peer->link != l) {
        free(l); /* replaced by a newer one */
        return;
    }
    free(l);
    peer->link = NULL;
    peer->retry_at = now(p) + PEER_RETRY_MS;
    peer->ready_term = 0;
    peer->leader_term = 0;
    peer->lame_duck = false; /* it says so again if it is one */
    peer->latency_ms = -1;
    if (!p->closing) {
        log_event(peer->brief ? LOG_DEBUG : LOG_WARN, "peer_lost",
                  "peer=%u addr=%s reason=%s", peer->id, peer->address,
                  log_quote(reason == FLO_OK ? "closed by the peer"
                                             : flo_strerror(reason)));
    }
    peer->brief = brief;
    fail_requests(p, peer->id, p->closing ? FLO_SHUTDOWN : FLO_NOLEADER);
    peer->node->hooks->peer_down(peer->node, peer->id);
}

static void link_up(struct peers *p, struct peer *peer, struct channel *channel,
                    uint16_t version)
{
    struct link *l = calloc(1, sizeof *l);

    if (l == NULL) {
        channel_close(channel, NULL);
        return;
    }
    if (peer->link != NULL) {
        /* The other side lost its end before we did. */
        struct link *old = peer->link;
        peer->link = NULL;
        link_close(old, FLO_OK);
        fail_requests(p, peer->id, FLO_NOLEADER);
        peer->node->hooks->peer_down(peer->node, peer->id);
    }
    l->data = peer;
    l->out_max = PEER_OUT_MAX;
    l->version = peer->version = version;
    l->on_message = on_message;
    l->on_close = on_close;
    peer->link = l;
    peer->linked_at = uv_now(p->node->loop);
    peer->failures = 0;
    peer->echo_us = peer->testify_at = 0;
    peer->witness = (struct witness){0};
    peer->about = (struct life){0};
    link_start(l, channel);
    /* One that connects, does not like us, and hangs up, each few seconds, is told
     * of when it has said something. */
    log_event(peer->brief ? LOG_DEBUG : LOG_INFO, "peer_connected",
              "peer=%u addr=%s", peer->id, peer->address);
    report_to(p, peer);
    peer->node->hooks->peer_up(peer->node, peer->id);
}

void peers_accept(struct peers *p, uint32_t id, struct channel *channel,
                  uint16_t version)
{
    struct peer *peer = peers_find(p, id);

    if (peer == NULL || peer->gone || p->closing) {
        channel_close(channel, NULL);
        return;
    }
    link_up(p, peer, channel, version);
}

/* libuv knows more than "input/output error". */
static const char *reason_of(const struct transport_connect *req, int rc)
{
    const char *text = req->why;

    if (rc == FLO_BUSY) {
        return "it is starting, or the leader has not introduced it yet";
    }
    return rc == FLO_IO && text[0] != '\0' ? text : flo_strerror(rc);
}

static unsigned pause_ms(const struct peer *peer, int rc)
{
    if (rc == FLO_IDENTITY && !peer->is_attempt_outdated) {
        return PEER_REFUSED_MS;
    }
    return rc == FLO_DUPLICATE ? TRANSPORT_COPY_RETRY_MS : PEER_RETRY_MS;
}

static void connected(struct transport_connect *req, struct channel *channel, int rc)
{
    struct peer *peer = req->data;
    struct peers *p = peer->node->peers;

    peer->connecting = false;
    peer->is_mute = peer->is_mute && rc == FLO_TIMEOUT;
    if (rc == FLO_OK && !p->closing && !peer->gone) {
        link_up(p, peer, channel, req->version);
        return;
    }
    if (channel != NULL) {
        channel_close(channel, NULL);
    }
    peer->retry_at = now(p) + pause_ms(peer, rc);
    /* A refusal is told by the transport, with its reason. */
    if (peer->failures++ == 0 && !p->closing && rc != FLO_IDENTITY && rc != FLO_DUPLICATE &&
        rc != FLO_VERSION) {
        log_warn("peer_unreachable", "peer=%u addr=%s reason=%s hint=%s",
                 peer->id, peer->address, log_quote(reason_of(req, rc)),
                 log_quote("start that node if it is down; else see its log, and the firewall; retrying"));
    }
}

static void connect_to(struct peers *p, struct peer *peer)
{
    const char *address = members_address(p->node->members, peer->id, peer->failures);
    int rc;

    if (address == NULL) {
        return;
    }
    peer->connecting = true;
    peer->is_attempt_outdated = false;
    peer->connect = (struct transport_connect){.data = peer, .cb = connected};
    rc = transport_connect(p->node->transport, &peer->connect, peer->id, address);
    if (rc != FLO_OK) {
        connected(&peer->connect, NULL, rc);
    }
}

static bool is_alone(struct peers *p)
{
    for (unsigned i = 0; i < p->n; i++) {
        if (p->list[i].link != NULL) {
            p->alone_since = now(p);
            return false;
        }
    }
    return now(p) - p->alone_since > PEER_SILENCE_MS;
}

static void renew_one(struct peers *p)
{
    for (unsigned i = 0; i < p->n; i++) {
        struct peer *peer = &p->list[i];

        if (peer->renew) {
            peer->renew = false;
            if (peer->link != NULL && peer->link->channel->seal == NULL) {
                link_close(peer->link, FLO_OK);
                return;
            }
        }
    }
}

void peers_renew(struct peers *p)
{
    for (unsigned i = 0; i < p->n; i++) {
        p->list[i].renew = true;
    }
}

void peers_expect_congestion(struct peers *p, uint32_t id)
{
    struct peer *peer = peers_find(p, id);

    if (peer != NULL) {
        peer->congested_until = now(p) + PEER_SILENCE_MS;
    }
}

/* It counts bytes, because a message can take any time on a thin link. */
static bool is_silent(const struct peers *p, const struct peer *peer)
{
    uint64_t heard_at = peer->link->channel->heard_at;

    return now(p) - heard_at > (now(p) < peer->congested_until ? PEER_CONGESTED_MS : PEER_SILENCE_MS);
}

void peers_tick(struct node *n)
{
    struct peers *p = n->peers;
    bool alone;

    if (now(p) < p->tick_at) {
        return;
    }
    p->tick_at = now(p) + PEER_TICK_MS;
    alone = is_alone(p);
    for (unsigned i = 0; i < p->n; i++) {
        struct peer *peer = &p->list[i];
        if (peer->link != NULL) {
            if (is_silent(p, peer)) {
                link_close(peer->link, FLO_TIMEOUT);
            }
        } else if (!peer->connecting && !peer->gone &&
                   (alone || peer->is_mute || n->settings.id < peer->id) &&
                   now(p) >= peer->retry_at) {
            connect_to(p, peer);
        }
    }
    if (!n->idle || now(p) - p->announced_at >= PEER_IDLE_MS) {
        peers_announce(p);
    }
    renew_one(p);
}

/* ---- Members come and go ---------------------------------------------------------- */

/* A place for a new member: one that is free for good, or a new one. */
static struct peer *place(struct peers *p)
{
    for (unsigned i = 0; i < p->n; i++) {
        struct peer *peer = &p->list[i];
        if (peer->gone && peer->link == NULL && !peer->connecting) {
            free(peer->dbs);
            return peer;
        }
    }
    return p->n < PEERS_MAX ? &p->list[p->n++] : NULL;
}

/* It will not hear of it through the log: its connections end. */
static void say_goodbye(struct peer *peer)
{
    struct wire_msg m = {.type = MSG_RESULT};

    m.result.code = FLO_IDENTITY;
    link_send(peer->link, &m);
    link_flush(peer->link);
    link_close(peer->link, FLO_OK);
}

static void add(struct peers *p, const struct member_record *rec)
{
    struct peer *peer = peers_find(p, rec->id);

    if (peer == NULL) {
        peer = place(p);
        if (peer == NULL) {
            log_error("peers_full", "peer=%u hint=%s", rec->id,
                      log_quote("too many membership changes at once; connecting "
                                "to this peer later"));
            return;
        }
        *peer = (struct peer){
            .node = p->node, .id = rec->id, .latency_ms = -1};
    }
    peer->gone = false;
    peer->retry_at = p->tick_at = 0; /* it, or we, may have been let in just now */
    peer->is_attempt_outdated = true;
    if (strcmp(peer->address, rec->address) != 0) {
        snprintf(peer->address, sizeof peer->address, "%s", rec->address);
        peer->failures = 0; /* a new address is worth a new line */
    }
}

void peers_cut(struct peers *p, uint32_t id)
{
    struct peer *peer = peers_find(p, id);

    if (peer != NULL && peer->link != NULL) {
        link_close(peer->link, FLO_OK);
    }
}

void peers_sync(struct peers *p)
{
    const struct members *m;

    if (p->node == NULL || p->closing) {
        return;
    }
    m = p->node->members;
    for (unsigned i = 0; i < m->n; i++) {
        const struct member_record *rec = &m->list[i].rec;
        if (!rec->removed && rec->id != p->node->settings.id) {
            add(p, rec);
        }
    }
    for (unsigned i = 0; i < p->n; i++) {
        struct peer *peer = &p->list[i];
        if (members_live(m, peer->id) == NULL && !peer->gone) {
            peer->gone = true;
            p->changed_at = now(p);
            if (peer->link != NULL) {
                say_goodbye(peer);
            }
        }
    }
}

int peers_start(struct node *n)
{
    struct peers *p = n->peers;

    memset(p, 0, sizeof *p);
    p->node = n;
    p->alone_since = uv_now(n->loop);
    peers_sync(p);
    return FLO_OK;
}

static void peers_close(struct node *n)
{
    struct peers *p = n->peers;

    if (p->closing) {
        return;
    }
    p->closing = true;
    peers_flush(p);
    for (unsigned i = 0; i < p->n; i++) {
        if (p->list[i].link != NULL) {
            link_close(p->list[i].link, FLO_SHUTDOWN);
        }
    }
    fail_requests(p, 0, FLO_SHUTDOWN);
}

bool peers_lag(const struct peers *p, const char *db, struct life life, uint64_t txid, unsigned most)
{
    for (unsigned i = 0; i < p->n; i++) {
        const struct peer_db *d = peer_report(&p->list[i], db, life);

        if (d != NULL && peer_takes_part(&p->list[i]) &&
            (d->health == DB_HEALTHY || d->health == DB_LAGGING) &&
            d->position.txid + most < txid) {
            return true;
        }
    }
    return false;
}

static bool is_busy(const struct node *n)
{
    for (unsigned i = 0; i < n->peers->n; i++) {
        const struct peer *peer = &n->peers->list[i];

        if (!peer->gone && (peer->link == NULL || peer->lame_duck)) {
            return true;
        }
    }
    return n->peers->n_requests > 0;
}

const struct module peers_module = {
    MODULE_STATE(peers), .start[START_LINKS] = peers_start, .stop[STOP_LINKS] = peers_close, .tick = peers_tick,
    .is_busy = is_busy};
