/* The upkeep's turns; see upkeep.h. upkeep_tick comes from the node's timer and
 * asks each part whether there is something to do:
 *
 *   disk_space.c  free space; leadership goes to where there is some
 *   compaction.c  when raft compacts its log, and fsyncs before it does
 *   checkpoint.c  checkpoints, and starting WALs over
 *
 * What is slow runs on the node's background worker, one job at a time, or on
 * a replica's own. A background job is a reader of its replica, and a job of the
 * replica's worker is its owner (db_owner.h).
 *
 * Failure modes: none here; each part names its own. All of them are tried
 * again by a later tick. While the node closes nothing new is started. */
#include "daemon/db/upkeep_impl.h"

#include "daemon/members/peers.h"

void upkeep_init(struct upkeep *u, struct node *n)
{
    *u = (struct upkeep){.node = n};
    if (n->settings.dir[0] == '\0') {
        return;
    }
    upkeep_disk_init(u);
}

/* A node that has started compacts its log only when it has seen all that there is
 * (fsm.c): so it takes that, too, into a log that is full. */
bool upkeep_takes_entries(const struct upkeep *u)
{
    return upkeep_has_room(u) && (!u->log_full || !u->node->replayed);
}

void upkeep_tick(struct upkeep *u)
{
    if (u->node->closing || !u->node->background_running) {
        return;
    }
    upkeep_disk_tick(u);
    upkeep_hand_over(u);
    upkeep_log_tick(u);
    upkeep_sync_step(u);
    upkeep_wal_tick(u);
}

void upkeep_close(struct upkeep *u)
{
    upkeep_syncs_free(u);
    upkeep_notes_free(u);
}
