/* The node that has the stream of a relayed request; see relay.h. */
#include "daemon/http/relay.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/base/module.h"
#include "daemon/db/db.h"
#include "daemon/http/http_routes.h"
#include "daemon/sql/service.h"
#include "daemon/members/peers.h"
#include "daemon/writers/lease.h"

/* Lives until its answer is sent, or the other node cancels it or loses its link. */
struct relayed
{
    struct relayed *next;
    struct node *node;
    uint32_t from;
    uint64_t number;
    uint64_t request; /* the message that waits for its answer */
    enum role role;
    struct sql_job *job;
    struct buf answer;
    size_t sent; /* of that */
};

static void forget(struct relayed *r)
{
    struct relayed **at = &r->node->relayed;

    while (*at != r) {
        at = &(*at)->next;
    }
    *at = r->next;
    sql_job_free(r->job);
    buf_close(&r->answer);
    free(r);
}

/* Without a piece and with a status, it tells the other node that there will be no answer. */
static void reply(struct node *n, uint32_t to, uint64_t request, uint32_t status, size_t bytes,
                  struct wire_blob piece)
{
    struct wire_msg m = {.type = MSG_RELAYED, .request = request};

    m.relayed.status = status;
    m.relayed.bytes = (uint32_t)bytes;
    m.relayed.piece = piece;
    peers_send(n->peers, to, &m); /* without a link, relay_forget follows */
}

/* This node may have stopped leading, and then its writers hear of a commit before its log does. */
static uint64_t newest_txid(struct node *n, const char *name)
{
    const struct db *db = db_find(n, name);

    return db != NULL ? lease_newest_txid(db) : 0;
}

static int encode_answer(struct relayed *r)
{
    const struct sql_answer *a = &r->job->answer;
    struct buf *out = &r->answer;
    int rc = r->job->is_forwarded ? buf_put_u64(out, newest_txid(r->node, r->job->request.id)) : FLO_OK;

    http_sql_explain_drop(r->node, r->job);
    rc = rc == FLO_OK ? wire_put_str(out, a->code) : rc;
    rc = rc == FLO_OK ? wire_put_str(out, a->field) : rc;
    rc = rc == FLO_OK ? wire_put_str(out, a->id) : rc;
    rc = rc == FLO_OK ? wire_put_str(out, a->message) : rc;
    return rc == FLO_OK ? buf_append(out, a->body.data, a->body.len) : rc;
}

static void send_piece(void *data)
{
    struct relayed *r = data;
    struct node *n = r->node;
    struct wire_blob piece = {0};

    if (r->sent > 0 || encode_answer(r) == FLO_OK) {
        size_t left = r->answer.len - r->sent;

        piece = (struct wire_blob){r->answer.data + r->sent,
                                   left < RELAY_PIECE ? (uint32_t)left : RELAY_PIECE};
    }
    r->sent += piece.len;
    reply(n, r->from, r->request, r->job->answer.status, r->answer.len, piece);
    if (piece.len == 0 || r->sent == r->answer.len) {
        forget(r);
    }
}

/* NULL: it is no request that could be run here. */
static struct relayed *begin(struct node *n, uint32_t from, const struct wire_msg *m)
{
    enum role role = (enum role)(m->relay.role & ~WIRE_RELAY_CONFINED);
    bool is_forwarded = m->relay.baton[0] == '\0';
    struct relayed *r;
    struct sql_job *job;

    if ((m->relay.step > WIRE_RELAY_RUN && m->relay.step != WIRE_RELAY_CALLER) || role < ROLE_READ || role > ROLE_ADMIN ||
        n->sql[role] == NULL || m->relay.route > SQL_CURSOR - SQL_QUERY || m->relay.timeout_ms == 0 ||
        !db_name_valid(m->relay.db) || !(is_forwarded ? role >= ROLE_WRITE : sql_baton_is_kept(m->relay.baton))) {
        return NULL;
    }
    r = malloc(sizeof *r);
    job = r != NULL ? sql_job_new(n->sql[role]) : NULL;
    if (job == NULL) {
        free(r);
        return NULL;
    }
    *r = (struct relayed){.next = n->relayed, .node = n, .from = from, .number = m->relay.relay,
                          .role = role, .job = job};
    buf_init(&r->answer, SQL_FRAME_MAX);
    n->relayed = r;
    job->may_write = role >= ROLE_WRITE;
    job->claim = claim_of_database(m->relay.db);
    if (r->number >> WIRE_RELAY_CALLER_SHIFT != 0) {
        job->claim.caller.id = r->number >> WIRE_RELAY_CALLER_SHIFT;
    }
    job->is_forwarded = is_forwarded;
    job->class = is_forwarded ? SQL_WRITE : SQL_LOCAL;
    job->timeout_ms = m->relay.timeout_ms;
    job->request.op = (enum sql_op)(SQL_QUERY + m->relay.route);
    job->request.is_confined = (m->relay.role & WIRE_RELAY_CONFINED) != 0;
    job->request.level = m->relay.level == 0 ? READ_LOCAL : m->relay.level == 2 ? READ_FRESH : READ_LINEARIZABLE;
    memcpy(job->request.id, m->relay.db, sizeof job->request.id);
    memcpy(job->request.baton, m->relay.baton, sizeof job->request.baton);
    return r;
}

static void take_piece(struct relayed *r, const struct wire_msg *m)
{
    struct sql_job *job = r->job;

    if (sql_job_body(job, m->relay.piece.data, m->relay.piece.len) != FLO_OK) {
        sql_job_refuse(job, 503, "overloaded",
                       "too many request bodies are queued; nothing was written");
    } else if (job->is_forwarded && r->node->lame_duck) {
        sql_job_refuse(job, 503, "shutting_down", "the leader is draining; nothing was written");
    } else if (m->relay.step == WIRE_RELAY_PIECE) {
        reply(r->node, r->from, r->request, 0, 0, (struct wire_blob){0});
        return;
    } else if (http_sql_admit(r->node, r->role, job) && sql_submit(job) && !job->answered) {
        job->done = send_piece;
        job->data = r;
        return;
    }
    send_piece(r);
}

static void relay_message(struct node *n, uint32_t from, const struct wire_msg *m)
{
    struct relayed *r = n->relayed;

    while (r != NULL && (r->from != from || r->number != m->relay.relay)) {
        r = r->next;
    }
    r = r != NULL ? r : begin(n, from, m);
    if (r != NULL && m->relay.step == WIRE_RELAY_CALLER && m->relay.piece.len >= sizeof(uint64_t)) {
        r->job->history_from = load_u64(m->relay.piece.data);
        snprintf(r->job->request.caller, sizeof(wire_str), "%.*s", (int)(m->relay.piece.len - sizeof(uint64_t)),
                 (const char *)m->relay.piece.data + sizeof(uint64_t));
        return;
    }
    if (r != NULL && m->relay.step <= WIRE_RELAY_RUN && !r->job->submitted) {
        r->request = m->request;
        take_piece(r, m);
        return;
    }
    if (r != NULL && m->relay.step == WIRE_RELAY_FETCH && r->sent > 0) {
        r->request = m->request;
        send_piece(r);
        return;
    }
    if (r != NULL) {
        forget(r);
    }
    if (m->relay.step != WIRE_RELAY_CANCEL) {
        reply(n, from, m->request, 500, 0, (struct wire_blob){0});
    }
}

static void relay_tick(struct node *n)
{
    struct relayed *next;

    for (struct relayed *r = n->relayed; r != NULL; r = next) {
        next = r->next;
        http_sql_look(n, r->role, r->job);
    }
}

/* End the jobs of that node; 0: of all. */
static void relay_forget(struct node *n, uint32_t from)
{
    struct relayed *next;

    for (struct relayed *r = n->relayed; r != NULL; r = next) {
        next = r->next;
        if (from == 0 || r->from == from) {
            forget(r);
        }
    }
}

static void stop(struct node *n)
{
    relay_forget(n, 0);
}

const struct module relay_module = {
    .stop[STOP_SERVICES] = stop, .tick = relay_tick, .peer_down = relay_forget, .hear[MSG_RELAY] = relay_message};
