/* Proposals across changes of leader; see proposal.h. */
#include "daemon/members/proposal.h"

#include <assert.h>
#include <stddef.h>

#include "lib/base/error.h"
#include "daemon/base/module.h"
#include "daemon/members/voters.h"

#define BUSY_MS 100
#define STILL_ELECTIONS 4 /* a record must get through within one */
#define RETRY_MS 1000 /* at the leader that does not know, either */

static void leave(struct proposal *p)
{
    assert(p->active && !p->sent);
    if (p->prev != NULL) {
        p->prev->next = p->next;
    } else {
        p->node->proposals = p->next;
    }
    if (p->next != NULL) {
        p->next->prev = p->prev;
    }
    p->prev = p->next = NULL;
    p->active = false;
}

/* p may be gone afterwards. */
static void finish_if_decided(struct proposal *p)
{
    const struct commit *c = &p->commit;

    if (c->state == COMMIT_DECIDED) {
        proposal_cancel(p);
        p->done(p, c->outcome, c->outcome == FLO_OK ? commit_last_txid(c) : 0);
    }
}

/* The leader's answer, or none. */
static void answered(struct peer_request *r, const struct wire_msg *answer, int rc)
{
    struct proposal *p = r->data;
    bool is_result = answer != NULL && answer->type == MSG_RESULT;
    int code = is_result ? (int)answer->result.code : FLO_UNKNOWN;

    p->sent = false;
    commit_answered(&p->commit, code);
    if (answer == NULL && rc == FLO_SHUTDOWN) {
        commit_give_up(&p->commit, rc);
    }
    if (is_result && code != FLO_NOTLEADER) {
        p->quiet_until = uv_now(p->node->loop) + (code == FLO_UNKNOWN ? RETRY_MS : BUSY_MS);
    }
    finish_if_decided(p);
}

/* Raft's log does not tell how far they are where there is no room for it. */
static size_t window(const struct proposal *p)
{
    return p->node->hooks->takes_entries(p->node) ? PROPOSAL_WINDOW
                                                  : p->n_records;
}

/* The last record is the question: answered at once, p may be gone then. */
static void ask(struct proposal *p, struct wire_blob record)
{
    struct wire_msg m = {.type = p->all ? MSG_PROPOSE_ALL : MSG_PROPOSE, .of = p->life};

    if (p->part.n_parts != 0) {
        m.type = MSG_PROPOSE_PART;
        m.propose_part.joint = p->part.joint;
        m.propose_part.n_parts = p->part.n_parts;
        m.propose_part.wait_ms = p->part.wait_ms;
    }
    if (m.type != MSG_PROPOSE) {
        m.propose_all.term = p->term;
        m.propose_all.grant = p->grant;
        m.propose_all.keep = (uint8_t)p->keep;
        m.propose_all.records = record;
    } else {
        m.propose.term = p->term;
        m.propose.grant = p->grant;
        m.propose.last = true;
        m.propose.record = record;
    }
    p->request.data = p;
    p->request.cb = answered;
    commit_sent(&p->commit);
    peers_ask_leader(p->node->peers, &p->request, &m);
}

static void send_more(struct proposal *p)
{
    struct node *n = p->node;

    while (p->n_sent < p->n_records && p->n_sent < p->n_applied + window(p)) {
        const struct buf *b = &p->records[p->n_sent++];
        struct wire_blob record = {.data = b->data, .len = (uint32_t)b->len};
        struct wire_msg m = {.type = MSG_PROPOSE, .of = p->life};
        if (p->n_sent == p->n_records) {
            ask(p, record);
            return;
        }
        m.propose.term = p->term;
        m.propose.grant = p->grant;
        m.propose.record = record;
        peers_send(n->peers, n->view.id, &m);
    }
}

/* Records that were refused, or lost with a link or a leader, are not answered. */
static bool stands_still(const struct proposal *p)
{
    const struct node *n = p->node;

    return p->sent && p->commit.state == COMMIT_READY &&
           (p->term != n->view.term ||
            uv_now(n->loop) - p->moved_at >
                STILL_ELECTIONS * (uint64_t)n->settings.election_ms);
}

static bool leader_checks_life(const struct proposal *p)
{
    const struct peer *leader = peers_find(p->node->peers, p->node->view.id);

    return p->life.index != 0 && (leader == NULL || leader->version >= WIRE_LIVES_VERSION);
}

static void try_send(struct proposal *p)
{
    struct node *n = p->node;

    if (n->view.ready && !p->sent && p->repeats_by_life && p->commit.in_doubt && !leader_checks_life(p)) {
        proposal_cancel(p);
        p->done(p, FLO_LOST, 0); /* the caller has to check the life itself */
    } else if (n->view.ready && (!p->sent || stands_still(p))) {
        p->sent = true;
        p->attempts++;
        p->n_sent = p->n_applied = 0;
        p->term = n->view.term;
        p->moved_at = uv_now(n->loop);
        send_more(p);
    }
}

void proposal_moved(struct proposal *p, size_t n_applied)
{
    if (p->active && p->sent && n_applied > p->n_applied) {
        p->n_applied = n_applied;
        p->moved_at = uv_now(p->node->loop);
        p->deadline = p->moved_at + p->timeout_ms;
    }
}

void proposals_go_on(struct node *n)
{
    struct proposal *next;

    for (struct proposal *p = n->proposals; p != NULL; p = next) {
        next = p->next; /* as in proposals_kick */
        if (p->sent && n->view.ready && p->term == n->view.term) {
            send_more(p);
        }
    }
}

void proposal_start(struct proposal *p, unsigned timeout_ms)
{
    struct commit_batch batch = {.txid = p->txid, .n = p->commit_id != 0, .ids = {p->commit_id}};

    p->commit = (struct commit){0};
    commit_begin(&p->commit);
    commit_collected(&p->commit, &batch, FLO_OK);
    proposal_send(p, timeout_ms);
}

void proposal_send(struct proposal *p, unsigned timeout_ms)
{
    struct node *n = p->node;

    assert(p->n_records > 0 && !p->active && p->commit.state == COMMIT_READY);
    p->sent = false;
    p->attempts = 0;
    p->term = p->unread_term = 0;
    p->request = (struct peer_request){0};
    p->active = true;
    p->timeout_ms = timeout_ms;
    p->deadline = uv_now(n->loop) + timeout_ms;
    p->quiet_until = 0;
    p->prev = NULL;
    p->next = n->proposals;
    if (p->next != NULL) {
        p->next->prev = p;
    }
    n->proposals = p;
    try_send(p);
}

void proposal_cancel(struct proposal *p)
{
    if (p->active) {
        if (p->sent) {
            peers_forget(p->node->peers, &p->request);
            p->sent = false;
        }
        leave(p);
    }
}

void proposals_applied(struct node *n, uint64_t txid, uint64_t commit_id)
{
    for (struct proposal *p = n->proposals; p != NULL; p = p->next) {
        if (commit_has(&p->commit, txid, commit_id)) {
            commit_saw(&p->commit, txid, commit_id);
            finish_if_decided(p);
            return;
        }
    }
}

static void proposals_hear_unread(struct node *n, uint32_t, const struct wire_msg *m)
{
    for (struct proposal *p = n->proposals; p != NULL; p = p->next) {
        if (commit_has(&p->commit, m->unread.txid, m->unread.commit_id)) {
            p->unread_term = m->unread.term;
        }
    }
}

void proposals_kick(struct node *n)
{
    struct proposal *next;

    for (struct proposal *p = n->proposals; p != NULL; p = next) {
        next = p->next; /* an answer may come at once and end p, only p */
        try_send(p);
    }
}

/* It is patient, a leader may have it, and none has given its verdict. */
static bool is_held(const struct proposal *p)
{
    return p->is_patient && (p->commit.in_doubt || p->commit.state == COMMIT_PROPOSED);
}

void proposals_tick(struct node *n)
{
    uint64_t now = uv_now(n->loop);
    struct proposal *next;

    for (struct proposal *p = n->proposals; p != NULL; p = next) {
        next = p->next;
        if (n->closing || (now >= p->deadline && !is_held(p))) {
            commit_give_up(&p->commit, !n->closing && voters_without_room(n) ? FLO_FULL : FLO_NOLEADER);
            finish_if_decided(p);
        } else if (now >= p->quiet_until) {
            try_send(p);
        }
    }
}

static bool is_busy(const struct node *n)
{
    return n->proposals != NULL;
}

const struct module proposals_module = {
    .tick = proposals_tick, .is_busy = is_busy, .hear[MSG_UNREAD] = proposals_hear_unread};
