/* Free disk space: each second one statvfs in the background, near the limit
 * ten; too little means that this node takes no writes any more and, if it
 * leads, hands leadership to a member that has room.
 *
 * "Low" begins below min_free and ends DISK_HYSTERESIS above it, so that it
 * does not flicker. raft's log is compacted sooner then (compaction.c).
 *
 * "Tight" begins below half of min_free, what was taken since the last look
 * counted, and ends at three quarters: a follower takes nothing more into its log,
 * and no pages by resync, for with nothing left neither a checkpoint nor a snapshot
 * could be written, and so nothing ever be freed. It lags, and catches up when there
 * is space. Its peers are told: a leader that no majority could take an entry from
 * gives no more write locks, rather than let COMMIT wait.
 *
 * Failure modes: statvfs fails: one line, tried again; until it works the last
 * figure stays. Nobody has space: this node goes on leading, and refuses
 * writes. raft refuses the transfer: tried again. */
#include "daemon/db/upkeep_impl.h"

#include <errno.h>
#include <string.h>
#include <sys/statvfs.h>

#include "lib/worker/log.h"
#include "daemon/members/handover.h"
#include "daemon/members/voters.h"

static struct upkeep *upkeep_of_disk(struct job *job)
{
    return (struct upkeep *)((char *)job - offsetof(struct upkeep, disk_job));
}

static void disk_run(struct job *job)
{
    struct upkeep *u = upkeep_of_disk(job);
    struct statvfs v;

    u->disk_errno = statvfs(u->node->settings.dir, &v) == 0 ? 0 : errno;
    if (u->disk_errno == 0) {
        u->disk_found = (uint64_t)v.f_bavail * v.f_frsize;
    }
}

static void disk_failed(struct upkeep *u)
{
    if (!u->disk_failing) {
        log_warn("disk_check_failed", "dir=%s reason=%s hint=%s",
                 log_quote(u->node->settings.dir),
                 log_quote(strerror(u->disk_errno)),
                 log_quote("cannot measure free space: check that the directory still exists"));
    }
    u->disk_failing = true;
}

static void set_disk_low(struct upkeep *u, bool low)
{
    struct node *n = u->node;

    if (low == u->disk_low) {
        return;
    }
    u->disk_low = low;
    if (low) {
        log_warn("disk_low", "free_bytes=%llu min_free_bytes=%llu hint=%s",
                 (unsigned long long)u->free_bytes,
                 (unsigned long long)n->settings.min_free_bytes,
                 log_quote("this node refuses writes: free some disk space, or lower min_free"));
    } else {
        log_info("disk_ok", "free_bytes=%llu",
                 (unsigned long long)u->free_bytes);
    }
    node_changed(n);
}

static void set_disk_tight(struct upkeep *u, bool tight)
{
    if (tight == u->disk_tight) {
        return;
    }
    u->disk_tight = tight;
    upkeep_announce(u);
    if (tight) {
        log_error("disk_tight", "free_bytes=%llu min_free_bytes=%llu hint=%s",
                  (unsigned long long)u->free_bytes,
                  (unsigned long long)u->node->settings.min_free_bytes,
                  log_quote("this node accepts no more log entries and falls "
                            "behind; free some disk space"));
    } else {
        log_info("disk_tight_over", "free_bytes=%llu",
                 (unsigned long long)u->free_bytes);
    }
}

/* An entry is written three times until its space is had back: to the log, to the
 * WAL and to the database. A page by resync is written twice. */
static void judge_tight(struct upkeep *u)
{
    uint64_t least = u->node->settings.min_free_bytes;
    uint64_t limit = u->disk_tight ? least / 4 * 3 : least / 2;

    set_disk_tight(u, u->free_bytes < limit + 3 * u->bytes_since_disk);
}

void upkeep_wrote(struct upkeep *u, size_t bytes)
{
    u->bytes_since_disk += bytes;
    if (u->disk_known) {
        judge_tight(u);
    }
}

static void disk_judge(struct upkeep *u)
{
    uint64_t least = u->node->settings.min_free_bytes;

    u->disk_failing = false;
    u->disk_known = true;
    u->free_bytes = u->disk_found;
    u->bytes_since_disk -= u->bytes_at_look;
    u->bytes_at_look = 0;
    if (u->free_bytes < least) {
        set_disk_low(u, true);
    } else if (disk_is_roomy(u->free_bytes, least)) {
        set_disk_low(u, false);
    }
    judge_tight(u);
}

bool upkeep_has_room(const struct upkeep *u)
{
    return !u->disk_tight;
}

uint64_t upkeep_spare_bytes(const struct upkeep *u)
{
    uint64_t least = u->node->settings.min_free_bytes;

    if (!u->disk_known) {
        return UINT64_MAX;
    }
    return u->free_bytes > least ? u->free_bytes - least : 0;
}

/* A successor that could not commit its first entry would only make writers wait for their error. */
static bool should_not_lead(const struct upkeep *u)
{
    return (u->disk_low || u->log_full) && (upkeep_has_room(u) || !voters_need_this_one(u->node));
}

static enum handover_reason reason_to_hand_over(const struct upkeep *u)
{
    return u->disk_low ? HANDOVER_DISK_LOW : HANDOVER_LOG_FULL;
}

bool upkeep_handing_over(const struct upkeep *u)
{
    return should_not_lead(u) && handover_successor(u->node, reason_to_hand_over(u), ANY_PEER) != NULL;
}

void upkeep_hand_over(struct upkeep *u)
{
    if (u->node->raft_started && should_not_lead(u)) {
        (void)handover_begin(u->node, reason_to_hand_over(u), ANY_PEER); /* else it is tried again */
    }
}

static unsigned interval(const struct upkeep *u)
{
    return u->free_bytes / 4 < u->node->settings.min_free_bytes
               ? DISK_CHECK_NEAR_MS
               : DISK_CHECK_MS;
}

static void disk_done(struct job *job)
{
    struct upkeep *u = upkeep_of_disk(job);

    u->checking_disk = false;
    if (u->disk_errno != 0) {
        disk_failed(u);
    } else {
        disk_judge(u);
    }
    u->next_disk_check = now(u->node) + interval(u);
}

void upkeep_disk_tick(struct upkeep *u)
{
    struct node *n = u->node;

    if (u->checking_disk || now(n) < u->next_disk_check) {
        return;
    }
    u->checking_disk = true;
    u->bytes_at_look = u->bytes_since_disk;
    u->disk_job.run = disk_run;
    u->disk_job.done = disk_done;
    worker_post(&n->background, &u->disk_job);
}

void upkeep_disk_init(struct upkeep *u)
{
    disk_run(&u->disk_job);
    if (u->disk_errno == 0) {
        disk_judge(u);
    }
}
