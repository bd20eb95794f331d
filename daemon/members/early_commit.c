/* See early_commit.h. */
#include "daemon/members/early_commit.h"

#include "daemon/base/module.h"
#include "daemon/members/early_rules.h"
#include "daemon/members/peers.h"
#include "daemon/raft/backend.h"
#include "daemon/raft/raft_guard.h"

/* ---- The leader -------------------------------------------------------------------------- */

bool early_commit_possible(const struct node *n, uint32_t id)
{
    const struct peer *p = peers_find(n->peers, id);

    return p != NULL && p->link != NULL && early_is_majority(&n->raft, id);
}

void early_commit_await(struct node *n, uint32_t id)
{
    if (id != n->raft.id && !early_commit_possible(n, id)) {
        return;
    }
    for (unsigned i = 0; i < n->peers->n; i++) {
        struct peer *p = &n->peers->list[i];

        if (p->id == id || peer_is_far(p)) {
            p->early.awaits = raft_last_index(&n->raft);
        }
    }
}

/* The highest index that this member may take for committed. */
static uint64_t horizon_of(const struct node *n, const struct peer *p)
{
    uint64_t committed = raft_commit_index(&n->raft);
    struct log_place told = p->early.told;

    return told.term == raft_current_term(&n->raft) && told.index > committed ? told.index : committed;
}

uint64_t early_commit_horizon(const struct node *n)
{
    uint64_t highest = raft_commit_index(&n->raft);

    for (unsigned i = 0; i < n->peers->n; i++) {
        uint64_t index = horizon_of(n, &n->peers->list[i]);

        highest = index > highest ? index : highest;
    }
    return highest;
}

static void announce(struct node *n)
{
    struct log_place stored = n->backend->store.stored;

    for (unsigned i = 0; i < n->peers->n && stored.term == raft_current_term(&n->raft); i++) {
        struct peer *p = &n->peers->list[i];
        uint64_t known = horizon_of(n, p);

        if (known < p->early.awaits && known < stored.index && early_commit_possible(n, p->id)) {
            struct wire_msg m = {.type = MSG_STORED, .stored = {stored.term, stored.index}};

            p->early.told = stored;
            peers_send(n->peers, p->id, &m);
        }
    }
}

/* ---- A follower -------------------------------------------------------------------------- */

static void commit(struct node *n)
{
    struct peer *leader = peers_find(n->peers, (uint32_t)raft_guard_leader(n->guard));
    uint64_t term = raft_current_term(&n->raft), index;

    if (leader == NULL) {
        return;
    }
    index = early_index(term, leader->early.heard, n->backend->store.stored);
    if (index > raft_last_applied(&n->raft) && !n->raft.snapshot.installing) {
        leader->early.owed = (struct log_place){index, term};
        n->counters.early_commits++;
        raft_guard_committed(n->guard, index);
    }
}

/* ---- Both -------------------------------------------------------------------------------- */

/* STORED, in either direction. */
static void early_commit_hear(struct node *n, uint32_t from, const struct wire_msg *m)
{
    struct peer *p = peers_find(n->peers, from);

    if (p != NULL && n->replayed) {
        p->early.heard = (struct log_place){m->stored.index, m->stored.term};
        raft_guard_acknowledged(n->guard, from, m->stored.term, m->stored.index);
    }
}

void early_commit_step(struct node *n)
{
    if (!n->replayed || n->closing) {
        return;
    }
    if (raft_state(&n->raft) == RAFT_LEADER) {
        announce(n);
    } else {
        commit(n);
    }
}

const struct module early_commit_module = {.hear[MSG_STORED] = early_commit_hear};
