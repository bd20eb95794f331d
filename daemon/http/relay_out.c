/* The node that has the client of a relayed request; see relay.h. */
#include "daemon/http/relay.h"

#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/base/node.h"
#include "daemon/db/db.h"
#include "daemon/http/http_routes.h"
#include "daemon/sql/service.h"
#include "daemon/members/peers.h"

#define LINK_WAIT_MS 2000 /* well below the time after which an idle stream loses the write lock */
#define STARTING_MS 10000 /* a member that has not connected by then counts as lost */

struct relay_out
{
    struct http_request *req;
    struct peer_request ask;
    uint64_t number;
    uint32_t to;
    size_t sent;  /* of the body */
    bool may_run; /* the other node may have all of it */
    struct buf answer;
    uint32_t status;
    bool name_is_guess; /* this node was starting, and did not know the database yet */

    /* While it is held: a request that waits for a link, or the answer to a forwarded write. */
    bool awaits_link;
    uint64_t deadline; /* uv_now() */
    struct relay_out *next_held;
};

static void on_answer(struct peer_request *ask, const struct wire_msg *m, int rc);

static bool is_forwarded(const struct relay_out *r)
{
    return r->req->kv->request.baton[0] == '\0';
}

static void run_here(struct relay_out *r)
{
    uint64_t now = uv_now(r->req->node->loop);

    r->req->kv->timeout_ms = r->deadline > now ? (uint32_t)(r->deadline - now) : 1;
    (void)sql_submit(r->req->kv); /* either way it calls done */
}

static void fail(struct relay_out *r)
{
    struct sql_job *job = r->req->kv;

    if (is_forwarded(r) && !r->may_run) {
        run_here(r);
    } else if (is_forwarded(r)) {
        sql_job_refuse(job, 504, "unknown_outcome",
                       "the leader was lost after this request was forwarded to it. It " SQL_TEXT_UNKNOWN);
    } else if (r->may_run && job->may_write) {
        sql_job_refuse(job, 504, "unknown_outcome",
                       "this stream's node was lost during the request. Unless it was to commit, the "
                       "transaction is rolled back: begin again. A commit " SQL_TEXT_UNKNOWN);
    } else if (job->may_write) { /* only that node knows whether the baton was used before */
        sql_job_refuse(job, 504, "unknown_outcome", "this stream's node cannot be reached. " SQL_TEXT_NOT_RUN);
    } else {
        sql_job_refuse(job, 400, "stream_expired",
                       "the node that had this stream cannot be reached. Its transaction is rolled "
                       "back, at the latest when it expires there. This request has written nothing: "
                       "begin again");
    }
}

static void refuse_as_starting(struct relay_out *r)
{
    sql_job_refuse(r->req->kv, 503, "starting",
                   "this node has just started, and cannot reach this stream yet. The request did not "
                   "run: send it again with the same baton, to any node");
}

static bool has_link(const struct relay_out *r)
{
    const struct peer *peer = peers_find(r->req->node->peers, r->to);

    return peer != NULL && peer->link != NULL && !peer->link->closing;
}

/* True if this node started so recently that a missing link says nothing about the other node. */
static bool expects_link(const struct relay_out *r)
{
    struct node *n = r->req->node;
    const struct peer *peer = peers_find(n->peers, r->to);

    return !n->replayed ||
           (peer != NULL && peer->version == 0 && uv_now(n->loop) - n->started_at < STARTING_MS);
}

/* If it is lost, so is the link. */
static void send_caller(const struct relay_out *r, struct wire_msg m)
{
    const struct sql_job *job = r->req->kv;
    const struct peer *peer = peers_find(r->req->node->peers, r->to);
    uint8_t bytes[sizeof(uint64_t) + sizeof(wire_str)];
    size_t n = strlen(job->request.caller);

    store_u64(bytes, job->history_from);
    memcpy(bytes + sizeof(uint64_t), job->request.caller, n);
    m.relay.step = WIRE_RELAY_CALLER;
    m.relay.piece = (struct wire_blob){bytes, (uint32_t)(sizeof(uint64_t) + n)};
    if (job->history_from != 0 || (peer != NULL && peer->version >= WIRE_JOINT_VERSION)) {
        peers_send(r->req->node->peers, r->to, &m);
    }
}

static void send_next(struct relay_out *r)
{
    const struct sql_job *job = r->req->kv;
    size_t left = job->body.len - r->sent, n = left < RELAY_PIECE ? left : RELAY_PIECE;
    struct wire_msg m = {.type = MSG_RELAY};

    m.relay.relay = r->number;
    m.relay.route = (uint8_t)(job->request.op - SQL_QUERY);
    m.relay.role = (uint8_t)(r->req->role | (job->request.is_confined ? WIRE_RELAY_CONFINED : 0));
    m.relay.level = job->request.level == READ_FRESH ? 2 : job->request.level == READ_LINEARIZABLE;
    m.relay.timeout_ms = job->timeout_ms;
    memcpy(m.relay.db, job->request.id, sizeof m.relay.db);
    memcpy(m.relay.baton, job->request.baton, sizeof m.relay.baton);
    if (r->sent == 0 && !r->may_run) {
        send_caller(r, m);
    }
    m.relay.step = r->may_run ? WIRE_RELAY_FETCH : n == left ? WIRE_RELAY_RUN : WIRE_RELAY_PIECE;
    m.relay.piece = (struct wire_blob){job->body.data + r->sent, (uint32_t)n};
    r->sent += n;
    r->may_run = n == left;
    r->ask = (struct peer_request){.data = r, .cb = on_answer};
    peers_request(r->req->node->peers, &r->ask, r->to, &m);
}

static void deliver(struct relay_out *r)
{
    struct cursor c = cursor_of(r->answer.data, r->answer.len);
    struct sql_answer a = {.status = (uint16_t)r->status};

    if (is_forwarded(r)) {
        (void)cursor_u64(&c);
    }
    wire_get_str(&c, a.code);
    wire_get_str(&c, a.field);
    wire_get_str(&c, a.id);
    wire_get_str(&c, a.message);
    a.body = (struct wire_blob){c.p, (uint32_t)c.n};
    if (r->name_is_guess && strcmp(a.code, "stream_expired") == 0) {
        refuse_as_starting(r); /* a baton is valid only with the right name */
    } else if (c.bad || r->status < 200 || r->status > 599 ||
               sql_job_answer(r->req->kv, &a) != FLO_OK) {
        fail(r);
    }
    buf_close(&r->answer);
}

/* The outcome is known, so the client gets it at its deadline even if the replica stands still. */
static bool is_due(const struct relay_out *r)
{
    struct node *n = r->req->node;
    const struct db *db = n->refuses || n->closing ? NULL : db_find(n, r->req->kv->request.id);
    struct cursor c = cursor_of(r->answer.data, r->answer.len);

    return db == NULL || db->applied.txid >= cursor_u64(&c) || uv_now(n->loop) >= r->deadline;
}

static bool may_release(const struct relay_out *r)
{
    if (r->awaits_link) {
        return has_link(r) || uv_now(r->req->node->loop) >= r->deadline;
    }
    return is_due(r);
}

static void release(struct relay_out *r)
{
    if (!r->awaits_link) {
        deliver(r);
    } else if (has_link(r)) {
        send_next(r);
    } else {
        refuse_as_starting(r);
    }
}

static void stop_holding(struct relay_out *r)
{
    struct relay_out **link = &r->req->node->held_relays;

    while (*link != NULL && *link != r) {
        link = &(*link)->next_held;
    }
    if (*link != NULL) {
        *link = r->next_held;
    }
}

void relay_deliver_held(struct node *n)
{
    for (struct relay_out **link = &n->held_relays; *link != NULL;) {
        struct relay_out *r = *link;

        if (may_release(r)) {
            *link = r->next_held;
            release(r);
        } else {
            link = &r->next_held;
        }
    }
}

static void answered(struct relay_out *r, uint32_t status)
{
    struct node *n = r->req->node;

    r->status = status;
    if (!is_forwarded(r) || uv_now(n->loop) >= r->deadline) {
        deliver(r);
    } else if (status == 503) {
        run_here(r);
    } else {
        r->next_held = n->held_relays;
        n->held_relays = r;
    }
}

static void on_answer(struct peer_request *ask, const struct wire_msg *m, int rc)
{
    struct relay_out *r = ask->data;
    bool is_answer = rc == FLO_OK && m->type == MSG_RELAYED;
    bool wants_more = is_answer && m->relayed.status == 0 && !r->may_run;
    bool has_piece = is_answer && !wants_more && m->relayed.piece.len > 0 &&
                     buf_append(&r->answer, m->relayed.piece.data, m->relayed.piece.len) == FLO_OK;

    if (wants_more || (has_piece && r->answer.len < m->relayed.bytes)) {
        send_next(r);
    } else if (has_piece) {
        answered(r, m->relayed.status);
    } else {
        fail(r);
    }
}

static void end(void *task)
{
    struct relay_out *r = task;
    struct peers *peers = r->req->node->peers;
    struct wire_msg m = {.type = MSG_RELAY};

    stop_holding(r);
    if (!r->req->kv->answered) {
        peers_forget(peers, &r->ask);
        m.relay.relay = r->number;
        m.relay.step = WIRE_RELAY_CANCEL;
        peers_send(peers, r->to, &m); /* without a link, the other node has ended it */
    }
    buf_close(&r->answer);
    free(r);
}

/* libSQL's clients give a stream up at any error, so a short wait saves their transaction. */
static void await_link(struct relay_out *r)
{
    struct node *n = r->req->node;

    r->awaits_link = true;
    r->deadline = uv_now(n->loop) + LINK_WAIT_MS;
    r->next_held = n->held_relays;
    n->held_relays = r;
}

bool relay_submit(struct http_request *req, uint32_t node)
{
    static uint32_t serial;
    struct relay_out *r;

    if (!sql_job_accept(req->kv)) {
        return false;
    }
    r = malloc(sizeof *r);
    if (r == NULL) {
        sql_job_refuse(req->kv, 503, "overloaded", "out of memory; nothing was written");
        return false;
    }
    *r = (struct relay_out){.req = req, .number = req->claim.caller.id << WIRE_RELAY_CALLER_SHIFT | ++serial, .to = node,
                        .deadline = uv_now(req->node->loop) + req->kv->timeout_ms};
    buf_init(&r->answer, SQL_FRAME_MAX);
    req->task = r;
    req->end_task = end;
    r->name_is_guess = !req->node->replayed && catalog_find(req->node->catalog, req->path.name) == NULL;
    if (has_link(r)) {
        send_next(r);
    } else if (!is_forwarded(r) && expects_link(r)) {
        await_link(r);
    } else {
        fail(r);
    }
    return !req->kv->answered;
}
