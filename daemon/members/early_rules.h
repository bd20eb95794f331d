/* When a follower may take an entry for committed before its leader does (early_commit.h).
 * No I/O and no clock. */
#ifndef FLOTILLA_EARLY_RULES_H
#define FLOTILLA_EARLY_RULES_H

#include <raft.h>

#include "lib/base/position.h"

/* Are the leader and this follower a majority of the voters? Only the leader can tell, because
 * the follower may not have the newest configuration. */
static inline bool early_is_majority(const struct raft *leader, raft_id follower)
{
    const struct raft_configuration *c = &leader->configuration;
    unsigned voters = 0, pair = 0;

    for (unsigned i = 0; i < c->n; i++) {
        bool votes = c->servers[i].role == RAFT_VOTER;

        voters += votes;
        pair += votes && (c->servers[i].id == leader->id || c->servers[i].id == follower);
    }
    return leader->configuration_uncommitted_index == 0 && pair == 2 && voters <= 3;
}

/* The index up to which both have the log on disk; or 0. Each place is that node's last stored
 * entry, and term is the follower's. A follower in a later term may have voted before its write
 * was finished. An entry of an earlier term is not committed by counting (raft paper, figure 8). */
static inline uint64_t early_index(uint64_t term, struct log_place leader, struct log_place own)
{
    if (leader.term != term || own.term != term) {
        return 0;
    }
    return leader.index < own.index ? leader.index : own.index;
}

#endif
