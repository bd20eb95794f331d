/* See mandate.h. */
#include "daemon/leader/mandate.h"

#include "daemon/leader/leader_impl.h"
#include "daemon/members/copied.h"
#include "daemon/members/voters.h"

#define CANVASS_MS 80 /* less than an idle node's tick, so that it costs no wakeup of its own */
#define PLEDGE_MS 300 /* and some round trips, because a grant has to reach a follower */
#define PLEDGE_TRIPS 3
#define PLEDGE_MAX_MS 1000

static uint64_t later(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

/* ---- A voter ----------------------------------------------------------------------------- */

/* A longer pledge would delay the next leader. */
static uint32_t longest_pledge_ms(const struct node *n)
{
    return n->settings.election_ms < PLEDGE_MAX_MS ? (uint32_t)later(n->settings.election_ms, WIRE_CLAIM_MS)
                                                   : PLEDGE_MAX_MS;
}

/* The process before this one may have pledged until it ended. */
void mandate_init(struct leader *l)
{
    node_set_clock(l->node);
    l->mandate = (struct mandate){.pledged_until = leader_clock(l) + longest_pledge_ms(l->node)};
}

/* Returns for how long it has pledged. */
static uint32_t pledge(struct leader *l, uint64_t term, uint64_t asked_ms)
{
    struct mandate *m = &l->mandate;
    uint32_t ms = asked_ms < longest_pledge_ms(l->node) ? (uint32_t)asked_ms : longest_pledge_ms(l->node);

    if (term != m->pledged_term) {
        m->pledged_term = term;
        m->free_at = m->pledged_until;
    }
    m->pledged_until = later(m->pledged_until, leader_clock(l) + ms);
    return ms;
}

/* In an earlier term this node could still pledge to that term's leader. */
static void answer_canvass(struct leader *l, uint32_t from, const struct wire_msg *asked)
{
    struct wire_msg m = {.type = MSG_PLEDGE, .pledge = {.term = asked->canvass.term, .sent_at = asked->canvass.sent_at}};
    uint64_t now = leader_clock(l);

    if (l->node->raft_started && raft_current_term(&l->node->raft) == asked->canvass.term &&
        copied_trusts_term(l->node, asked->canvass.term)) {
        m.pledge.ms = pledge(l, asked->canvass.term, asked->canvass.ms);
        m.pledge.bound_ms = (uint32_t)(later(l->mandate.free_at, now) - now);
        peers_send(l->node->peers, from, &m);
    }
}

/* ---- The leader -------------------------------------------------------------------------- */

typedef bool voter_test(const struct leader *l, const struct peer *p, uint64_t time);

static bool is_bound_until(const struct leader *l, const struct peer *p, uint64_t time)
{
    return p->pledge.term == l->ready_term && p->pledge.until >= time;
}

static bool is_free_at(const struct leader *l, const struct peer *p, uint64_t time)
{
    return p->pledge.term == l->ready_term && p->pledge.free_at <= time;
}

/* Do the voters that pass the test make a majority with this node? */
static bool has_majority(const struct leader *l, voter_test *test, uint64_t time)
{
    const struct node *n = l->node;
    unsigned count = voters_role(n, n->settings.id) == RAFT_VOTER;

    for (unsigned i = 0; i < n->peers->n; i++) {
        const struct peer *p = &n->peers->list[i];

        count += test(l, p, time) && voters_role(n, p->id) == RAFT_VOTER;
    }
    return count >= voters_majority(n);
}

uint64_t mandate_until(const struct leader *l)
{
    if (!leader_leads(l)) {
        return 0;
    }
    return has_majority(l, is_bound_until, UINT64_MAX) ? leader_clock(l) + WIRE_FRESH_MS /* the only voter */
                                                       : l->mandate.until;
}

static void extend(struct leader *l, uint64_t until)
{
    bool had_ended = l->mandate.until < leader_clock(l);

    l->mandate.until = later(l->mandate.until, until);
    if (had_ended) {
        leader_resume_locks(l);
    }
}

void mandate_confirm(struct leader *l, uint64_t sent_at)
{
    if (leader_leads(l)) {
        extend(l, sent_at + WIRE_FRESH_MS);
    }
}

bool mandate_knows_members(const struct leader *l)
{
    const struct node *n = l->node;

    return n->peers->n == 0 || uv_now(n->loop) - n->peers->changed_at > longest_pledge_ms(n);
}

bool mandate_is_sole(const struct leader *l)
{
    const struct mandate *m = &l->mandate;

    return m->pledged_term == l->ready_term && m->free_at <= leader_clock(l) &&
           has_majority(l, is_free_at, leader_clock(l));
}

void mandate_tick(struct leader *l)
{
    struct node *n = l->node;
    struct wire_msg m = {.type = MSG_CANVASS, .canvass = {.term = l->ready_term, .sent_at = leader_clock(l)}};

    if (l->mandate.pledged_term == l->ready_term && leader_clock(l) - l->mandate.canvassed_at < CANVASS_MS) {
        return;
    }
    l->mandate.canvassed_at = leader_clock(l);
    m.canvass.ms = pledge(l, l->ready_term, PLEDGE_MS + PLEDGE_TRIPS * leader_trip_ms(l));
    for (unsigned i = 0; i < n->peers->n; i++) {
        const struct peer *p = &n->peers->list[i];

        if (voters_role(n, p->id) == RAFT_VOTER) {
            peers_send(n->peers, p->id, &m);
        }
    }
}

static void hear_pledge(struct leader *l, uint32_t from, const struct wire_msg *m)
{
    struct peer *p = peers_find(l->node->peers, from);

    if (p == NULL || !leader_leads(l) || m->pledge.term != l->ready_term) {
        return;
    }
    p->pledge = (struct peer_pledge){.term = m->pledge.term,
                                     .until = m->pledge.sent_at + WIRE_DESPITE_DRIFT((uint64_t)m->pledge.ms),
                                     .free_at = leader_clock(l) + m->pledge.bound_ms};
    for (unsigned i = 0; i < l->node->peers->n; i++) {
        uint64_t until = l->node->peers->list[i].pledge.until;

        if (until > l->mandate.until && has_majority(l, is_bound_until, until)) {
            extend(l, until);
        }
    }
}

void mandate_handle(struct leader *l, uint32_t from, const struct wire_msg *m)
{
    if (m->type == MSG_CANVASS) {
        answer_canvass(l, from, m);
    } else {
        hear_pledge(l, from, m);
    }
}
