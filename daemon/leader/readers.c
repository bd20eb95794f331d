/* See readers.h. */
#include "daemon/leader/readers.h"

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/db/db.h"
#include "daemon/leader/leader_impl.h"
#include "daemon/members/early_commit.h"
#include "daemon/members/members.h"
#include "daemon/members/voters.h"

#define LAG_MS 100 /* and two round trips to a majority */
#define DELAY_MS 1000 /* to notice that a holder lags, and for the rest of its lease */
#define BAR_LEAST_MS 1000
#define BAR_MOST_MS 16000

struct seen_request
{
    struct seen_request *next;
    uint32_t from;
    uint64_t request, index;
    bool awaits_takeover;
};

/* ---- Writers ----------------------------------------------------------------------------- */

/* Up to which index have all leases reached the log, but that node's? */
static uint64_t reached_by_all(const struct leader *l, uint32_t but)
{
    uint64_t index = UINT64_MAX;

    for (const struct reader *r = l->readers.list; r < l->readers.list + l->readers.n; r++) {
        index = r->id != but && r->until > leader_clock(l) && r->reached < index ? r->reached : index;
    }
    return index;
}

bool readers_are_only(const struct leader *l, uint32_t id)
{
    return leader_leads(l) && l->takeover_until == 0 && reached_by_all(l, id) == UINT64_MAX;
}

/* An answer to this node itself may bring new requests, so the list is taken out meanwhile. */
static void answer_writers(struct leader *l, int rc)
{
    struct seen_request *list = l->readers.waiting;
    uint64_t index = reached_by_all(l, 0);

    l->readers.waiting = NULL;
    while (list != NULL) {
        struct seen_request *q = list;

        list = q->next;
        if (rc != FLO_OK || (q->index <= index && !(q->awaits_takeover && l->takeover_until != 0))) {
            leader_reply(l, q->from, q->request, rc, 0, "");
            free(q);
        } else {
            q->next = l->readers.waiting;
            l->readers.waiting = q;
        }
    }
}

/* Within its mandate, this leader has every commit of the databases that it knows, up to its horizon. No lease covers
 * a database that is unknown to its node, so one that was created under this leader need not wait for the takeover. */
static void hear_writer(struct leader *l, uint32_t from, const struct wire_msg *m)
{
    struct db_row *row = catalog_find(l->node->catalog, m->seen.db);
    bool knows = row != NULL && leader_is_ready(l) && mandate_until(l) > node_now_ms();
    struct seen_request *q = knows ? malloc(sizeof *q) : NULL;

    if (q == NULL) {
        leader_reply(l, from, m->request, FLO_NOTLEADER, 0, "");
        return;
    }
    db_update_row(row);
    *q = (struct seen_request){l->readers.waiting, from, m->request,
                               row->fsm.txid >= m->seen.txid ? row->fsm_since : early_commit_horizon(l->node),
                               row->created <= l->ready_index};
    l->readers.waiting = q;
    answer_writers(l, FLO_OK);
}

void readers_appended(struct leader *l, uint32_t from, uint64_t txid, uint64_t commit_id)
{
    struct node *n = l->node;
    const struct peer *proposer = peers_find(n->peers, from);

    if (proposer != NULL && proposer->version >= WIRE_READERS_VERSION && readers_are_only(l, from)) {
        l->readers.promised = raft_last_index(&n->raft);
        peers_send(n->peers, from, &(struct wire_msg){.type = MSG_UNREAD, .unread = {l->ready_term, txid, commit_id}});
    }
    for (const struct reader *r = l->readers.list; r < l->readers.list + l->readers.n; r++) {
        struct peer *p = r->until > leader_clock(l) ? peers_find(n->peers, r->id) : NULL;

        if (p != NULL) {
            p->early.awaits = raft_last_index(&n->raft);
        }
    }
}

/* ---- Readers ----------------------------------------------------------------------------- */

/* NULL: there is no room. */
static struct reader *reader_of(struct leader *l, uint32_t id)
{
    struct readers *all = &l->readers;
    struct reader *unused = all->n <= PEERS_MAX ? &all->list[all->n] : NULL;

    for (struct reader *r = all->list; r < all->list + all->n; r++) {
        if (r->id == id) {
            return r;
        }
        unused = r->until <= leader_clock(l) && voters_role(l->node, r->id) < 0 ? r : unused;
    }
    if (unused != NULL) {
        all->n += unused == &all->list[all->n];
        *unused = (struct reader){.id = id};
    }
    return unused;
}

/* How far a holder may be behind. Not by the longest round trip, or one distant reader could slow down every commit. */
static uint64_t allowed_lag_ms(const struct node *n)
{
    double least = voters_majority(n) > 1 ? n->settings.election_ms : 0;

    for (const struct peer *p = n->peers->list; p < n->peers->list + n->peers->n; p++) {
        unsigned within = 1;

        for (const struct peer *o = n->peers->list; o < n->peers->list + n->peers->n; o++) {
            within += o->latency_ms >= 0 && o->latency_ms <= p->latency_ms && voters_role(n, o->id) == RAFT_VOTER;
        }
        least = within >= voters_majority(n) && p->latency_ms >= 0 && p->latency_ms < least ? p->latency_ms : least;
    }
    return LAG_MS + (uint64_t)(2 * least);
}

/* A node that lags again soon after it was let in waits twice as long. */
static void bar_if_lagging(struct leader *l, struct reader *r)
{
    uint64_t now = leader_clock(l);

    if (r->reached >= l->readers.overdue) {
        return;
    }
    if (now >= r->barred_until) {
        bool is_again = r->bar_ms != 0 && now - r->barred_until < BAR_MOST_MS;

        r->bar_ms = !is_again ? BAR_LEAST_MS : r->bar_ms < BAR_MOST_MS ? 2 * r->bar_ms : BAR_MOST_MS;
        log_info("reader_lags", "node=%u hint=%s", r->id,
                 log_quote("writers no longer wait for it, so its reads take round trips until it keeps up"));
    }
    r->barred_until = now + r->bar_ms;
}

/* Every later leader must know of the holder, so its membership has to be committed. */
static bool is_member(const struct node *n, uint32_t id)
{
    const struct known_member *k = members_live(n->members, id);

    return k != NULL && k->index > 0 && voters_role(n, id) >= 0;
}

/* The clients of the previous release do not wait for readers. */
static bool all_writers_wait(const struct peers *p)
{
    for (unsigned i = 0; i < p->n; i++) {
        if (!p->list[i].gone && p->list[i].version != 0 && p->list[i].version < WIRE_READERS_VERSION) {
            return false;
        }
    }
    return true;
}

/* A lag is noticed after two samples. On a slow network, a lease must still be long enough to be renewed in time. */
static uint64_t longest_lease_ms(const struct node *n)
{
    uint64_t notice_ms = 2 * allowed_lag_ms(n);

    return notice_ms < DELAY_MS / 2 ? DELAY_MS - notice_ms : notice_ms;
}

/* A distant node lags after every commit. readers_tick would notice the lag only after a writer has waited. */
static bool is_about_to_lag(struct node *n, const struct reader *r)
{
    const struct peer *p = peers_find(n->peers, r->id);

    return p != NULL && p->latency_ms > (double)allowed_lag_ms(n) && r->reached < raft_commit_index(&n->raft);
}

/* The time is taken anew, because the loop's may be older than the request. */
static void grant(struct leader *l, struct reader *r, const struct wire_msg *asked)
{
    struct wire_msg m = {.type = MSG_READ_LEASE, .request = asked->request};
    uint64_t horizon = early_commit_horizon(l->node), until, now;

    mandate_tick(l);
    until = mandate_until(l);
    now = node_now_ms() + 1;
    until = until < now + longest_lease_ms(l->node) ? until : now + longest_lease_ms(l->node);
    if (r->until <= now) {
        bar_if_lagging(l, r);
        until = is_about_to_lag(l->node, r) ? now : until;
    }
    if (now > r->barred_until && until > now && is_member(l->node, r->id) && all_writers_wait(l->node->peers)) {
        r->until = until > r->until ? until : r->until;
        m.read_lease.index = horizon > l->readers.promised ? horizon : l->readers.promised;
        m.read_lease.ms = (uint32_t)(until - now);
        raft_guard_announce(l->node->guard);
    }
    peers_send(l->node->peers, r->id, &m);
}

void readers_handle(struct leader *l, uint32_t from, const struct wire_msg *m)
{
    struct reader *r = m->type != MSG_SEEN && leader_leads(l) ? reader_of(l, from) : NULL;

    if (m->type == MSG_SEEN) {
        hear_writer(l, from, m);
    } else if (m->type == MSG_ASK_LEASE && r != NULL && leader_is_ready(l) && m->ask_lease.term == l->ready_term) {
        r->reached = m->ask_lease.reached;
        answer_writers(l, FLO_OK);
        grant(l, r, m);
    } else if (m->type == MSG_ASK_LEASE) {
        leader_reply(l, from, m->request, FLO_NOTLEADER, 0, "");
    } else if (r != NULL) {
        r->reached = m->reached.index;
        r->until = m->reached.gives_back ? 0 : r->until;
        answer_writers(l, FLO_OK);
    }
}

/* Holders are judged a tick after the sample, because their reports may be unread if this process has stood still. */
void readers_tick(struct leader *l)
{
    struct readers *all = &l->readers;

    for (struct reader *r = all->list; r < all->list + all->n; r++) {
        if (r->until > leader_clock(l)) {
            bar_if_lagging(l, r);
        }
    }
    if (leader_clock(l) - all->sampled_at >= allowed_lag_ms(l->node)) {
        all->overdue = all->sampled;
        all->sampled = raft_commit_index(&l->node->raft);
        all->sampled_at = leader_clock(l);
    }
    answer_writers(l, FLO_OK);
}

void readers_lost(struct leader *l)
{
    answer_writers(l, FLO_NOTLEADER);
    l->readers = (struct readers){0};
}
