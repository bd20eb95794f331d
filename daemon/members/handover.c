/* See handover.h. */
#include "daemon/members/handover.h"

#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/members/voters.h"

static_assert(PEERS_MAX <= 32, "a set of candidates has 32 bits");

static const struct
{
    enum fitness least;
    unsigned pause_ms; /* after the last attempt; callers with 0 keep their own time */
    const char *text;
} reasons[] = {
    [HANDOVER_ORDERED]        = {FITNESS_NO_ROOM, 0,    "ordered"},
    [HANDOVER_DRAINING]       = {FITNESS_NO_ROOM, 0,    "draining"},
    [HANDOVER_STOPPING]       = {FITNESS_NO_ROOM, 0,    "stopping"},
    [HANDOVER_DISK_HANGS]     = {FITNESS_NO_ROOM, 2000, "disk hangs here"},
    [HANDOVER_LACKS_PAGES]    = {FITNESS_AILING,  2000, "pages are lacking here"},
    [HANDOVER_PARCEL_REFUSED] = {FITNESS_AILING,  0,    "a large transaction cannot be stored here"},
    [HANDOVER_DISK_LOW]       = {FITNESS_ABLE,    5000, "disk low here"},
    [HANDOVER_LOG_FULL]       = {FITNESS_ABLE,    5000, "log full here"},
    [HANDOVER_NEW_TERM]       = {FITNESS_ABLE,    2000, "a follower has forgotten entries"},
    [HANDOVER_MORE_LINKS]     = {FITNESS_ABLE,    0,    "that node has links to more members"},
    [HANDOVER_FASTER_LINKS]   = {FITNESS_ABLE,    0,    "that node has fewer slow links"},
    [HANDOVER_PREFERRED]      = {FITNESS_WELL,    0,    "prefer-leader names that node"},
};

uint32_t handover_candidate(const struct node *n, uint32_t id)
{
    const struct peer *p = peers_find(n->peers, id);

    return p != NULL ? UINT32_C(1) << (p - n->peers->list) : 0;
}

enum fitness handover_fitness(const struct node *n, const struct peer *p)
{
    if (!peer_counts(p) || p->gone || p->lame_duck || p->extent.rollback == ROLLBACK_BEHIND ||
        voters_role(n, p->id) != RAFT_VOTER) {
        return FITNESS_NONE;
    }
    if (p->no_room) {
        return FITNESS_NO_ROOM;
    }
    if (!peer_is_fit(p) || !disk_is_roomy(p->free_bytes, peer_min_free_bytes(p, &n->settings))) {
        return FITNESS_AILING;
    }
    return p->troubles.n_stuck > 0 || p->troubles.shortage != SHORTAGE_NONE ? FITNESS_ABLE : FITNESS_WELL;
}

/* A preferred node that has just started may be far behind, and the handover would wait for it. */
static bool is_preferred(const struct node *n, const struct peer *p)
{
    return p->health.wants_to_lead && p->leader_term == n->view.term;
}

/* 0 unless this node leads. */
static raft_index stored_by(struct node *n, const struct peer *p)
{
    raft_index match;

    return raft_match_index(&n->raft, p->id, &match) == 0 ? match : 0;
}

/* The links of a node that has just started are not yet known to be slow, nor is its log current. */
static bool is_better(struct node *n, const struct peer *a, const struct peer *b)
{
    bool links_count = a->health.is_known && b->health.is_known && a->leader_term == b->leader_term;

    if (handover_fitness(n, a) != handover_fitness(n, b)) {
        return handover_fitness(n, a) > handover_fitness(n, b);
    }
    if (links_count && (a->health.linked.n != b->health.linked.n || a->health.slow_links != b->health.slow_links)) {
        return link_count_is_better(peer_links(a), peer_links(b));
    }
    if (is_preferred(n, a) != is_preferred(n, b)) {
        return is_preferred(n, a);
    }
    return stored_by(n, a) > stored_by(n, b);
}

const struct peer *handover_successor(struct node *n, enum handover_reason reason, uint32_t candidates)
{
    const struct peer *best = NULL;

    for (unsigned i = 0; i < n->peers->n; i++) {
        const struct peer *p = &n->peers->list[i];

        if ((candidates >> i & 1) != 0 && handover_fitness(n, p) >= reasons[reason].least &&
            (best == NULL || is_better(n, p, best))) {
            best = p;
        }
    }
    return best;
}

static void transferred(struct raft_transfer *req)
{
    struct node *n = req->data;

    n->transferring = false;
}

bool handover_begin(struct node *n, enum handover_reason reason, uint32_t candidates)
{
    const struct peer *to = handover_successor(n, reason, candidates);
    unsigned pause_ms = reasons[reason].pause_ms;
    uint64_t now = uv_now(n->loop);

    if (to == NULL || n->transferring || raft_state(&n->raft) != RAFT_LEADER || (pause_ms != 0 && now < n->transfer_at)) {
        return false;
    }
    n->transfer_at = now + pause_ms;
    n->transfer.data = n;
    n->transferring = true;
    if (raft_transfer(&n->raft, &n->transfer, to->id, transferred) != 0) {
        n->transferring = false;
        return false;
    }
    log_info("leadership_transfer", "to=%u reason=%s", to->id, log_quote(reasons[reason].text));
    return true;
}
