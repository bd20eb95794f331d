/* Linearizable reads, at the leader: a majority confirms that no later leader was
 * elected when they were asked for, and it says what was committed then (the read
 * index of the raft dissertation, section 6.4, without the log entry).
 * This is guard G11: a leader that is cut off would serve stale reads. Test: TestWithoutMajority in test_clients.py.
 *
 *  - the first question begins a round: CONFIRM_TERM to every other voter
 *  - a voter that knows of no later term says so; to elect another leader a majority
 *    must have voted in a later term, and one of those would be among the majority
 *    that answers
 *  - a later question needs a later round. Between distant nodes, that begins at once
 *  - a follower that is a majority with this node needs no round, if it was in this term after its read began.
 *    That confirms nothing for anybody else, so it renews neither the mandate nor a program's lease
 *  - a follower may know of a commit before this node (members/early_commit.h). So a confirmed read
 *    waits until all that was announced when it came is applied here
 *
 * Failure modes: voters that do not answer: the round begins anew after AGAIN_MS and two
 * round trips, as others may be there by now; the callers have their own deadlines. A majority
 * that cannot be had or does not store, or leadership lost: FLO_NOTLEADER, and they ask again. */
#include "daemon/leader/leader_impl.h"

#include <stdio.h>
#include <stdlib.h>

#include "lib/base/error.h"
#include "daemon/db/db.h"
#include "daemon/members/confirmation.h"
#include "daemon/members/early_commit.h"
#include "daemon/members/early_rules.h"

#define AGAIN_MS 100
#define ROUNDS_MAX 64
#define UNAPPLIED_MS 3000
#define TURN_BYTES (4u << 20) /* sent to guests between two ticks; one transaction more */

struct read_req
{
    struct read_req *next;
    uint32_t from;
    uint64_t request;
    uint64_t index, since; /* what any node may have taken for committed, when it came */
    char db[DB_NAME_MAX + 1]; /* GUEST_READ; else "" */
    uint64_t txid, deadline;  /* GUEST_READ; what it has, what was sent included */
};

struct read_round
{
    struct read_round *next;
    struct leader *leader;
    struct read_req *asked; /* owned */
    uint64_t began_at;      /* leader_clock() */
    uint64_t earlier_at;    /* the last time that one of the n_yes confirmed an earlier term */
    unsigned n_voters, n_yes, n_open, n_asks;
    bool beginning;
    struct peer_request asks[];
};

/* ---- Answers ------------------------------------------------------------------ */

/* All that was committed when it was asked is applied here. False: there was no room
 * for all of it. */
static bool read_level(struct leader *l, struct read_req *r)
{
    struct db *db = db_find(l->node, r->db);

    if (db == NULL) {
        leader_reply(l, r->from, r->request, FLO_NOTFOUND, 0, "no such database");
    } else if (leader_clock(l) > r->deadline) {
        leader_reply(l, r->from, r->request, FLO_TIMEOUT, db->fsm.txid, "");
    } else if (!leader_send_missing(db, r->from, &r->txid, &l->reads.room)) {
        leader_reply_stale(db, r->from, r->request);
    } else if (r->txid < db->fsm.txid) {
        return false;
    } else {
        leader_reply(l, r->from, r->request, FLO_OK, db->fsm.txid, "");
    }
    return true;
}

/* False: not yet. Some guests at once may lack a ring each, and copying it takes 10 ms: what is sent
 * in one turn is bounded, or the heartbeats would come late and another node be elected. */
static bool answer(struct leader *l, struct read_req *r)
{
    struct wire_msg m = {.type = MSG_READ_INDEX_IS, .request = r->request};

    if (raft_last_applied(&l->node->raft) < r->index) {
        if (leader_clock(l) - r->since < UNAPPLIED_MS) {
            return false;
        }
        leader_reply(l, r->from, r->request, FLO_NOTLEADER, 0, "");
        return true;
    }
    if (r->db[0] != '\0') {
        return l->reads.room > 0 && read_level(l, r);
    }
    m.read_index_is.index = r->index;
    peers_send(l->node->peers, r->from, &m);
    return true;
}

static void append(struct read_req **list, struct read_req *more)
{
    while (*list != NULL) {
        list = &(*list)->next;
    }
    *list = more;
}

/* An answer to this node itself may bring new requests, so the list is taken out meanwhile. */
void leader_reads_answer(struct leader *l)
{
    struct read_req *list = l->reads.confirmed, **link = &list;

    l->reads.confirmed = NULL;
    while (*link != NULL) {
        struct read_req *r = *link;

        if (answer(l, r)) {
            *link = r->next;
            free(r);
        } else {
            link = &r->next;
        }
    }
    *link = l->reads.confirmed;
    l->reads.confirmed = list;
}

static void refuse_all(struct leader *l, struct read_req *list)
{
    while (list != NULL) {
        struct read_req *r = list;

        list = r->next;
        leader_reply(l, r->from, r->request, FLO_NOTLEADER, 0, "");
        free(r);
    }
}

/* ---- Rounds ------------------------------------------------------------------- */

static void begin_round(struct leader *l);

/* Returns its requests. */
static struct read_req *free_round(struct leader *l, struct read_round *round)
{
    struct read_round **link = &l->reads.rounds;
    struct read_req *asked = round->asked;

    while (*link != round) {
        link = &(*link)->next;
    }
    *link = round->next;
    l->reads.n_rounds--;
    for (unsigned i = 0; i < round->n_asks; i++) {
        peers_forget(l->node->peers, &round->asks[i]);
    }
    free(round);
    return asked;
}

static void look(struct read_round *round)
{
    struct leader *l = round->leader;
    uint64_t began_at = round->began_at;

    if (round->beginning) {
        return;
    }
    if (round->n_yes + round->n_open <= round->n_voters / 2) {
        refuse_all(l, free_round(l, round));
    } else if (round->n_yes > round->n_voters / 2) {
        l->node->confirmation->majority_term = l->ready_term;
        l->node->confirmation->majority_at = round->earlier_at;
        append(&l->reads.confirmed, free_round(l, round));
        mandate_confirm(l, began_at);
        leader_reads_answer(l);
        raft_guard_announce(l->node->guard);
    }
    begin_round(l);
}

static void count_yes(struct read_round *round, uint64_t quiet_ms)
{
    uint64_t now = node_now_ms();

    round->n_yes++;
    if (quiet_ms < now - round->earlier_at) {
        round->earlier_at = now - quiet_ms;
    }
}

static void confirmed(struct peer_request *r, const struct wire_msg *m, int rc)
{
    struct read_round *round = r->data;

    (void)rc;
    round->n_open--;
    if (m != NULL && m->type == MSG_RESULT && m->result.code == FLO_OK) {
        count_yes(round, m->result.txid);
    }
    look(round);
}

static void ask_voter(struct leader *l, struct read_round *round, uint32_t id)
{
    struct peer_request *ask = &round->asks[round->n_asks++];
    struct wire_msg m = {.type = MSG_CONFIRM_TERM};

    m.confirm_term.term = l->ready_term;
    *ask = (struct peer_request){.data = round, .cb = confirmed};
    round->n_open++;
    peers_request(l->node->peers, ask, id, &m);
}

/* If one is due. Between close nodes, sharing the next round saves more time than waiting for it costs. */
static void begin_round(struct leader *l)
{
    const struct raft_configuration *c = &l->node->raft.configuration;
    struct read_round *round;

    if (l->reads.waiting == NULL || l->reads.n_rounds >= (peers_are_far(l->node->peers) ? ROUNDS_MAX : 1)) {
        return;
    }
    round = malloc(sizeof *round + c->n * sizeof round->asks[0]);
    if (round == NULL) {
        return; /* until the next tick */
    }
    *round = (struct read_round){.next = l->reads.rounds, .leader = l, .asked = l->reads.waiting,
                                 .began_at = leader_clock(l)};
    l->reads.rounds = round;
    l->reads.n_rounds++;
    l->reads.waiting = NULL;
    round->beginning = true; /* who is not connected answers at once */
    for (unsigned i = 0; i < c->n; i++) {
        if (c->servers[i].role != RAFT_VOTER) {
            continue;
        }
        round->n_voters++;
        if (c->servers[i].id == l->node->settings.id) {
            count_yes(round, confirmation_give(l->node->confirmation, l->ready_term,
                                               raft_current_term(&l->node->raft), node_now_ms()));
        } else {
            ask_voter(l, round, (uint32_t)c->servers[i].id);
        }
    }
    round->beginning = false;
    look(round);
}

void leader_reads_tick(struct leader *l)
{
    l->reads.room = TURN_BYTES;
    leader_reads_answer(l);
    for (struct read_round *round = l->reads.rounds, *next; round != NULL; round = next) {
        next = round->next;
        if (leader_clock(l) - round->began_at >= AGAIN_MS + 2 * leader_trip_ms(l)) {
            append(&l->reads.waiting, free_round(l, round));
        }
    }
    begin_round(l);
}

void leader_reads_lost(struct leader *l)
{
    struct read_req *all = l->reads.confirmed;

    while (l->reads.rounds != NULL) {
        append(&all, free_round(l, l->reads.rounds));
    }
    append(&all, l->reads.waiting);
    l->reads.waiting = l->reads.confirmed = NULL;
    refuse_all(l, all);
}

/* A later leader needs the vote of one of the two. The follower itself waits for the index to be committed. */
static bool answer_pair(struct leader *l, uint32_t from, const struct wire_msg *m)
{
    struct wire_msg reply = {.type = MSG_READ_INDEX_IS, .request = m->request};

    if (m->type != MSG_READ_IN_TERM || m->read_in_term.term != l->ready_term ||
        !early_is_majority(&l->node->raft, from)) {
        return false;
    }
    reply.read_index_is.index = early_commit_horizon(l->node);
    peers_send(l->node->peers, from, &reply);
    raft_guard_announce(l->node->guard);
    return true;
}

void leader_read_index(struct leader *l, uint32_t from,
                       const struct wire_msg *m)
{
    bool serves = m->type == MSG_GUEST_READ ? leader_serves(l)
                                            : leader_is_ready(l);
    struct read_req *r;

    if (serves && answer_pair(l, from, m)) {
        return;
    }
    r = serves ? calloc(1, sizeof *r) : NULL;
    if (r == NULL) {
        leader_reply(l, from, m->request, FLO_NOTLEADER, 0, "");
        return;
    }
    r->from = from;
    r->request = m->request;
    r->since = leader_clock(l);
    if (m->type != MSG_READ_INDEX || m->read_index.timeout_ms != WIRE_TERM_ONLY) {
        r->index = early_commit_horizon(l->node);
    }
    if (m->type == MSG_GUEST_READ) {
        snprintf(r->db, sizeof r->db, "%.*s", DB_NAME_MAX, m->guest_read.db);
        r->txid = m->guest_read.txid;
        r->deadline = leader_clock(l) + m->guest_read.timeout_ms;
    }
    r->next = l->reads.waiting;
    l->reads.waiting = r;
    begin_round(l);
}

void leader_reads_confirm(struct leader *l)
{
    struct wire_msg m = {.type = MSG_READ_INDEX, .request = UNASKED, .read_index.timeout_ms = WIRE_TERM_ONLY};

    if (l->reads.rounds == NULL) {
        leader_read_index(l, l->node->settings.id, &m);
    }
}
