/* See prefer.h. */
#include "daemon/leader/prefer.h"

#include "daemon/base/module.h"
#include "daemon/db/upkeep.h"
#include "daemon/leader/leader.h"
#include "daemon/leader/membership.h"
#include "daemon/members/handover.h"
#include "daemon/members/voters.h"

#define BEHIND_ENTRIES 1024 /* more than can be in flight */

static bool is_named(const struct node *n, uint32_t id)
{
    const struct node_list *list = &n->settings.prefer_leader;

    for (unsigned i = 0; i < list->n; i++) {
        if (list->ids[i] == id) {
            return true;
        }
    }
    return false;
}

static bool has_caught_up(struct node *n, const struct peer *p)
{
    raft_index stored;

    for (unsigned i = 0; i < p->n_dbs; i++) {
        if (p->dbs[i].health == DB_DESYNCED) {
            return false;
        }
    }
    return p->n_behind == 0 && p->leader_term == n->view.term &&
           raft_match_index(&n->raft, p->id, &stored) == 0 &&
           stored + BEHIND_ENTRIES >= raft_last_index(&n->raft);
}

/* NULL: it could lead now. */
static const char *obstacle(struct node *n, uint32_t id)
{
    const struct peer *p = peers_find(n->peers, id);

    if (p == NULL || voters_role(n, id) != RAFT_VOTER) {
        return "it is not a voter of this cluster";
    }
    if (p->link == NULL) {
        return "it is not connected";
    }
    if (p->lame_duck) {
        return "it is draining";
    }
    if (handover_fitness(n, p) < FITNESS_WELL) {
        return "it is sick, or its disk is slow or nearly full";
    }
    if (!p->health.wants_to_lead) {
        return "its own prefer-leader does not name it, or it is short of disk space";
    }
    if (!has_caught_up(n, p)) {
        return "it is catching up";
    }
    return reach_would_keep(&n->leader->reach, n, p)
               ? NULL
               : "it has lost a link to another node, or one was slow in the last 5 minutes";
}

/* The one that is being watched stays, or its wait would begin anew whenever another has a longer log. */
static uint32_t candidate(struct node *n, uint32_t watched)
{
    const struct peer *best;
    uint32_t able = 0;

    for (const struct peer *p = n->peers->list; p < n->peers->list + n->peers->n; p++) {
        if (p->health.wants_to_lead && obstacle(n, p->id) == NULL) {
            able |= handover_candidate(n, p->id);
        }
    }
    if ((able & handover_candidate(n, watched)) != 0) {
        return watched;
    }
    best = handover_successor(n, HANDOVER_PREFERRED, able);
    return best != NULL ? best->id : 0;
}

/* On every node: it also sets n->wants_to_lead. Not from within raft. */
static void prefer_tick(struct node *n)
{
    struct prefer *p = &n->leader->prefer;
    bool is_preferred = is_named(n, n->settings.id);
    bool yields = !is_preferred && leader_serves(n->leader) && !n->lame_duck;
    uint32_t to = yields ? candidate(n, p->watch.candidate) : 0;

    n->wants_to_lead = is_preferred && !n->upkeep->disk_low && !n->upkeep->log_full;
    p->unmet = to;
    p->why = "it takes over once it has been healthy for 5 s, or up to 320 s after "
             "repeated handovers";
    if (yields && to == 0 && n->settings.prefer_leader.n > 0) {
        p->unmet = n->settings.prefer_leader.ids[0];
        p->why = obstacle(n, p->unmet);
    }
    if (to != 0 && (n->transferring || n->membership->active)) {
        p->why = "a change of members or of the leader is under way";
    } else if (prefer_is_due(&p->watch, to, uv_now(n->loop))) {
        (void)handover_begin(n, HANDOVER_PREFERRED, handover_candidate(n, to)); /* else it is tried again */
    }
}

const struct module prefer_module = {.tick = prefer_tick};
