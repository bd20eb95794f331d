/* What the parts of the upkeep share: disk_space.c (free space, who leads when
 * there is little), compaction.c (raft's log, and durability before its
 * snapshots), checkpoint.c (checkpoints). upkeep.c calls them in turn. */
#ifndef FLOTILLA_UPKEEP_IMPL_H
#define FLOTILLA_UPKEEP_IMPL_H

#include "daemon/base/node.h"
#include "daemon/db/upkeep.h"
#include "daemon/members/peers.h"

static inline uint64_t now(const struct node *n)
{
    return uv_now(n->loop);
}

/* Tell the peers whether entries are taken. */
static inline void upkeep_announce(struct upkeep *u)
{
    if (u->node->raft_started) {
        peers_announce(u->node->peers);
    }
}

/* Look at once, on this thread. */
void upkeep_disk_init(struct upkeep *u);

/* Look again, if it is time. */
void upkeep_disk_tick(struct upkeep *u);

/* Leadership to a member with space, if this one leads and has none. */
void upkeep_hand_over(struct upkeep *u);

/* Have raft compact its log, if that is due. */
void upkeep_log_tick(struct upkeep *u);

/* Go on with what can be synced; when all is, raft may write. */
void upkeep_sync_step(struct upkeep *u);
void upkeep_syncs_free(struct upkeep *u);

/* Checkpoint what is long. */
void upkeep_wal_tick(struct upkeep *u);
void upkeep_notes_free(struct upkeep *u);

#endif
