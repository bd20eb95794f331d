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

#include "lib/base/error.h"
#include "daemon/base/module.h"
#include "daemon/members/peers.h"

/* Finds out how much disk is free at once, if the settings name a directory. */
static int upkeep_init(struct node *n)
{
    struct upkeep *u = n->upkeep;

    *u = (struct upkeep){.node = n};
    if (n->settings.dir[0] == '\0') {
        return FLO_OK;
    }
    upkeep_disk_init(u);
    return FLO_OK;
}

/* A node that has started compacts its log only when it has seen all that there is
 * (fsm.c): so it takes that, too, into a log that is full. */
bool upkeep_takes_entries(const struct upkeep *u)
{
    return upkeep_has_room(u) && (!u->log_full || !u->node->replayed);
}

static void upkeep_tick(struct node *n)
{
    struct upkeep *u = n->upkeep;

    if (n->closing || !n->background_running) {
        return;
    }
    upkeep_disk_tick(u);
    upkeep_hand_over(u);
    upkeep_log_tick(u);
    upkeep_sync_step(u);
    upkeep_wal_tick(u);
}

/* Free what it owns; after the background worker was closed. */
static void upkeep_close(struct node *n)
{
    struct upkeep *u = n->upkeep;

    upkeep_syncs_free(u);
    upkeep_notes_free(u);
}

static bool is_busy(const struct node *n)
{
    return n->upkeep->snapshot_waiting || n->upkeep->disk_low;
}

const struct module upkeep_module = {
    MODULE_STATE(upkeep), .start[START_STATE] = upkeep_init, .stop[STOP_LAST] = upkeep_close, .tick = upkeep_tick,
    .is_busy = is_busy};
