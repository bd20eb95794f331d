/* See reach.h. */
#include "daemon/leader/reach.h"

#include "daemon/base/module.h"
#include "daemon/db/parcels/parcels.h"
#include "daemon/leader/leader.h"
#include "daemon/leader/membership.h"
#include "daemon/members/handover.h"
#include "daemon/members/health.h"

/* A round trip is late beyond this part of an election timeout. A successor must meet the stricter
 * limit, so that links which are all alike cause no handover. */
#define LEADER_SHARE 5
#define SUCCESSOR_SHARE 10

#define WORSE_MS 1200 /* when a node starts or ends, the others notice at different moments */

/* A parcel or resync fills any link, so round trips say nothing meanwhile. TCP must agree, or a busy
 * processor would pass for a slow link. */
static bool is_late(const struct node *n, const struct peer *p, unsigned share)
{
    double tcp_ms;

    if (p->latency_ms * share <= n->settings.election_ms || n->parcels->list != NULL ||
        uv_now(n->loop) < p->congested_until || p->link->closing) {
        return false;
    }
    tcp_ms = channel_round_trip_ms(p->link->channel);
    return tcp_ms < 0 || tcp_ms * share > n->settings.election_ms ||
           channel_unsent(p->link->channel) > 0;
}

static struct link_count count_links(const struct node *n, struct link_watch *watches,
                                     unsigned share)
{
    struct link_count c = {0};

    for (unsigned i = 0; i < n->peers->n; i++) {
        const struct peer *p = &n->peers->list[i];
        struct link_watch *w = &watches[i];

        if (p->gone) {
            *w = (struct link_watch){0};
        }
        if (p->link == NULL) {
            w->noted_at = w->late_ms = 0;
            continue;
        }
        if (p->latency_ms >= 0) {
            link_watch_note(w, is_late(n, p, share), p->measured_at, n->counters.record_bytes);
        }
        c.all++;
        c.slow += uv_now(n->loop) < w->slow_until;
    }
    return c;
}

/* A slow link is blamed on the end that has more of them. A follower behind a thin line is slow for
 * each leader in turn, and must not unseat them all. */
static bool is_to_blame(const struct reach *r, const struct node *n)
{
    for (unsigned i = 0; i < n->peers->n; i++) {
        const struct peer *p = &n->peers->list[i];

        if (p->link != NULL && uv_now(n->loop) < r->as_leader[i].slow_until &&
            r->as_leader[i].late_ms != 0 && /* else it has recovered */
            p->health.slow_links <= n->slow_links) {
            return true;
        }
    }
    return false;
}

/* The peers that are better connected than that. A report that comes over a slow link and knows of none is out
 * of date. */
static uint32_t better_connected(const struct reach *r, const struct node *n, struct link_count than)
{
    uint32_t found = 0;

    for (unsigned i = 0; i < n->peers->n; i++) {
        const struct peer *p = &n->peers->list[i];
        bool is_stale = p->health.slow_links == 0 && uv_now(n->loop) < r->as_leader[i].slow_until;

        if (p->health.is_known && !is_stale && link_count_is_better(peer_links(p), than)) {
            found |= handover_candidate(n, p->id);
        }
    }
    return found;
}

bool reach_would_keep(const struct reach *r, struct node *n, const struct peer *p)
{
    struct link_count own = {n->health->own.linked.n, n->slow_links};

    return !link_count_is_better(own, peer_links(p)) &&
           handover_successor(n, HANDOVER_MORE_LINKS, better_connected(r, n, peer_links(p))) == NULL;
}

/* On every node: it also sets n->slow_links. Not from within raft. */
static void reach_tick(struct node *n)
{
    struct reach *r = &n->leader->reach;
    struct link_count own = count_links(n, r->as_leader, LEADER_SHARE);
    uint32_t better = raft_state(&n->raft) == RAFT_LEADER ? better_connected(r, n, own) : 0;
    const struct peer *to = handover_successor(n, HANDOVER_MORE_LINKS, better);
    uint64_t now = uv_now(n->loop);

    n->slow_links = (uint8_t)count_links(n, r->as_successor, SUCCESSOR_SHARE).slow;
    if (to == NULL || n->transferring || n->membership->active ||
        (to->health.linked.n == own.all && !is_to_blame(r, n))) {
        r->worse_since = 0;
    } else if (r->worse_since == 0) {
        r->worse_since = now;
    } else if (now - r->worse_since >= WORSE_MS) {
        r->worse_since = 0; /* if it fails, it is tried again */
        (void)handover_begin(n, to->health.linked.n > own.all ? HANDOVER_MORE_LINKS : HANDOVER_FASTER_LINKS, better);
    }
}

const struct module reach_module = {.tick = reach_tick};
