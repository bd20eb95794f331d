/* G29: raft lets a node vote only if its own configuration says so, and a node without a vote never forgets
 * its leader. If the leader dies before a node has heard of its promotion, the others need that vote and never get
 * it. But only the candidate's configuration decides whose votes count (raft dissertation, section 4.1). So every node
 * in its own configuration votes. One that is not may be an empty directory under an old number.
 *
 * G30: if the leader dies when only the demoted node has its demotion, the others still need that node's vote. It
 * refuses them because its log is longer, and does not stand itself. So a voter stores the entry that takes its vote
 * only once that is committed, for which it is not needed.
 *
 * Tests: the simulation's scripts unheard-promotion* and demotion-known-to-one. */
#include "lib/base/error.h"
#include "daemon/journal/configuration.h"
#include "daemon/raft/raft_guard_impl.h"

static struct raft_server *find(const struct raft_configuration *c, raft_id id)
{
    for (unsigned i = 0; i < c->n; i++) {
        if (c->servers[i].id == id) {
            return &c->servers[i];
        }
    }
    return NULL;
}

static bool has_vote(const struct raft_configuration *c, raft_id id)
{
    return find(c, id) != NULL && find(c, id)->role == RAFT_VOTER;
}

/* A request for a vote changes no configuration, so `self` stays valid. */
void guard_recv(struct raft_guard *g, struct raft_message *message)
{
    struct raft_server *self = message->type == RAFT_REQUEST_VOTE ? find(&g->raft->configuration, g->raft->id) : NULL;

    if (self != NULL) {
        int role = self->role;

        self->role = RAFT_VOTER;
        g->recv(g->io, message);
        self->role = role;
    } else {
        g->recv(g->io, message);
    }
}

void guard_forget_silent_leader(struct raft_guard *g)
{
    struct raft *r = g->raft;
    const struct raft_server *self = find(&r->configuration, r->id);

    if (r->state == RAFT_FOLLOWER && self != NULL && self->role != RAFT_VOTER &&
        g->io->time(g->io) >= r->election_timer_start + r->election_timeout) {
        r->follower_state.current_leader.id = 0;
    }
}

bool guard_is_early_demotion(const struct raft_guard *g, const struct raft_arrival *a)
{
    struct raft_configuration next;
    bool keeps_vote;

    if (a->is_committed || a->entry->type != RAFT_CHANGE || !has_vote(&g->raft->configuration, g->raft->id)) {
        return false;
    }
    keeps_vote = configuration_decode(a->entry->buf.base, a->entry->buf.len, &next) == FLO_OK &&
                 has_vote(&next, g->raft->id);
    raft_configuration_close(&next);
    return !keeps_vote;
}
