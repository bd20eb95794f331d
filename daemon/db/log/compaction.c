/* raft's log: when it is compacted, and what must be durable before.
 *
 *  - when its entries since the last snapshot are many bytes, raft's threshold
 *    is set to 1, so that it takes a snapshot with the next one. log_reach.h says which entries stay
 *  - raft's snapshot is a manifest (fsm.c): each replica applies up to what it
 *    says, is fsync'd in the background, and only then raft may write it and
 *    drop entries (raft_guard_snapshot_go)
 *  - the leader's manifest replaces the whole log, so it waits for the same (upkeep_log_may_go)
 *
 * Failure modes: a sync fails: one line, and none succeeds until what it may have lost
 * is written again (checkpoint.c); or a replica is desynced, or behind:
 * the snapshot waits and the log grows until it is repaired, which each tick
 * looks for; from LOG_FULL_SNAPSHOTS times snapshot_bytes on nothing more is taken
 * from the leader, and leadership is given away; if nobody can have it, writers are
 * refused from twice that on. A database that is dropped meanwhile is not waited for, and one that
 * nobody can repair only until the log is half full. Out of
 * memory while the manifest's databases are listed stops the node: leaving one
 * out would lose what it committed. */
#include "daemon/db/upkeep_impl.h"

#include <assert.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>

#include "lib/base/error.h"
#include "lib/replica/replica.h"
#include "lib/worker/log.h"
#include "daemon/db/db_facts.h"
#include "daemon/db/log/log_tail.h"
#include "daemon/db/repair/resync.h"
#include "daemon/members/peers.h"
#include "daemon/members/voters.h"
#include "daemon/raft/raft_guard.h"

#define MANIFEST_ROW_BYTES 128 /* about */
#define TRIM_MS 1000
#define FORGET_MS 5000 /* for members that are behind, which would need a manifest afterwards */

/* ---- Log compaction ---------------------------------------------------------- */

/* After so many bytes of entries. */
static uint64_t snapshot_bytes(const struct upkeep *u)
{
    return u->node->settings.snapshot_bytes / (u->disk_low ? 8 : 1);
}

/* Each node judges by the members' own reports, because any may be the next leader. One that has not reported
 * yet may lack everything. One that is away and needs a manifest already has no use for the log. */
static uint64_t shared_index(const struct node *n)
{
    uint64_t least = UINT64_MAX;

    for (const struct peer *p = n->peers->list; p < n->peers->list + n->peers->n; p++) {
        bool is_too_late = p->link == NULL && p->index != 0 && p->index < n->raft.trail.offset;
        int role = voters_role(n, p->id);

        if ((role == RAFT_VOTER || role == RAFT_STANDBY) && !is_too_late && p->index < least) {
            least = p->index;
        }
    }
    return least;
}

/* The journal has the same entries, and must not use up the disk for a member's sake. */
static struct log_wish wish(const struct upkeep *u)
{
    uint64_t extra = log_reach_extra(snapshot_bytes(u)), disk = upkeep_spare_bytes(u) / 2;

    return (struct log_wish){u->node->raft.trail.offset + 1, shared_index(u->node), snapshot_bytes(u) / 2,
                             extra < disk ? extra : disk};
}

static void set_threshold(struct upkeep *u, unsigned threshold)
{
    if (u->threshold != threshold) {
        u->threshold = threshold;
        raft_set_snapshot_threshold(&u->node->raft, threshold);
    }
}

static uint64_t full_bytes(const struct upkeep *u)
{
    const struct settings *s = &u->node->settings;

    return LOG_FULL_SNAPSHOTS * s->snapshot_bytes + settings_logged_max(s) +
           u->node->catalog->rows.n / CATALOG_LISTED * CATALOG_LISTED * MANIFEST_ROW_BYTES;
}

bool upkeep_log_is_over(const struct upkeep *u)
{
    return u->bytes_since_snapshot > 2 * full_bytes(u);
}

bool upkeep_takes_last_entries(const struct upkeep *u)
{
    return upkeep_has_room(u) && u->bytes_since_snapshot <= 3 * full_bytes(u) && voters_need_this_one(u->node);
}

static bool has_entries(const struct db *db)
{
    return db->fsm_index > db->node->raft.trail.snapshot.index;
}

static enum log_need log_need(const struct db *db)
{
    return judge_replica(db_own_facts(db)).log;
}

bool upkeep_keeps_log_for(const struct upkeep *u, const struct db *db)
{
    if (log_need(db) == LOG_UNTIL_SYNCED || db_needs_no_log(db)) {
        return false; /* sync_look waits for the replica, and drain.c opens a closed replica */
    }
    if (log_need(db) == LOG_WHILE_ROOM) {
        return has_entries(db) && !u->disk_low && u->bytes_since_snapshot < full_bytes(u) / 2;
    }
    return has_entries(db);
}

/* A log that cannot be compacted, since a replica here cannot be synced or repaired
 * (a client that stands still has it, or the disk does not answer), stays in memory
 * as a whole. From here on no more of it is taken: like one whose disk is full, this
 * node falls behind alone. */
static void judge_log(struct upkeep *u)
{
    bool full = u->bytes_since_snapshot > full_bytes(u);

    if (full == u->log_full) {
        return;
    }
    u->log_full = full;
    upkeep_announce(u);
    if (full) {
        log_error("log_full", "bytes=%llu hint=%s",
                  (unsigned long long)u->bytes_since_snapshot,
                  log_quote("this node cannot compact raft's log, so it accepts no more entries "
                            "and falls behind: look for a stuck client or a hung disk"));
    } else {
        log_info("log_full_over", "bytes=%llu",
                 (unsigned long long)u->bytes_since_snapshot);
    }
}

void upkeep_forget_before(struct upkeep *u, uint64_t index)
{
    u->forget_at = index != u->forget_index ? now(u->node) + FORGET_MS : u->forget_at;
    u->forget_index = index;
}

static bool may_forget(const struct upkeep *u)
{
    const struct node *n = u->node;
    bool may = u->forget_index != 0 && n->raft.last_applied >= u->forget_index;

    for (const struct peer *p = n->peers->list; may && p < n->peers->list + n->peers->n; p++) {
        may = p->link == NULL || p->index >= u->forget_index || now(n) >= u->forget_at;
    }
    return may;
}

/* Also without a further entry: when one snapshot is written the next may be due, or
 * when the disk is found to be low; and a node that takes no more entries gets none. */
void upkeep_log_tick(struct upkeep *u)
{
    struct node *n = u->node;
    size_t n_dbs = n->catalog->rows.n > CATALOG_LISTED ? n->catalog->rows.n : 0;
    uint64_t step = snapshot_bytes(u) + n_dbs * MANIFEST_ROW_BYTES, spare; /* a manifest names every database */
    unsigned trailing = log_reach_trailing(&u->reach, wish(u), &spare);
    bool gives_back = spare >= 2 * step && u->bytes_since_snapshot > 0; /* what it kept for a member */
    bool due = u->bytes_since_snapshot >= step || gives_back;

    if (gives_back) {
        n->catalog->trim_at = now(n) + TRIM_MS;
    }
    due |= may_forget(u);
    /* raft reads the trailing count when a snapshot begins and once more when
     * it is written: it must not change in between. */
    if (due && !raft_guard_taking_snapshot(n->guard)) {
        u->trailing = trailing > TRAILING_MIN ? trailing : TRAILING_MIN;
        if (may_forget(u) && n->raft.last_applied - u->forget_index < u->trailing) {
            u->trailing = (unsigned)(n->raft.last_applied - u->forget_index + 1);
        }
        raft_set_snapshot_trailing(&n->raft, u->trailing);
        set_threshold(u, 1);
    } else if (!due) {
        set_threshold(u, UINT_MAX);
    }
}

void upkeep_log_found(struct upkeep *u, const struct journal_content *log)
{
    for (size_t i = 0; i < log->n && log->snapshot != NULL && log->first + i <= log->snapshot->index; i++) {
        log_reach_note(&u->reach, snapshot_bytes(u), log->first + i, log->entries[i].buf.len);
    }
}

void upkeep_entry(struct upkeep *u, size_t bytes)
{
    log_reach_note(&u->reach, snapshot_bytes(u), u->node->raft.last_applied + 1, bytes);
    u->bytes_since_snapshot += bytes + LOG_ENTRY_OVERHEAD;
    upkeep_wrote(u, bytes);
    judge_log(u);
    upkeep_log_tick(u);
}

void upkeep_snapshot_taken(struct upkeep *u)
{
    u->bytes_since_snapshot = 0;
    judge_log(u);
    set_threshold(u, UINT_MAX);
}

/* ---- Durability before a snapshot ---------------------------------------------- */

enum sync_state { SYNC_WAITING, SYNC_RUNNING, SYNC_DONE };

/* One database that the manifest names. By name: it may be dropped meanwhile;
 * db is valid while the job runs, because that is a reader. */
struct upkeep_sync
{
    struct upkeep_sync *next;
    struct job job;
    struct node *node;
    struct db *db;
    char name[DB_NAME_MAX + 1];
    uint64_t txid;
    enum sync_state state;
    bool failed; /* logged */
    int rc;
};

static void sync_run(struct job *job)
{
    struct upkeep_sync *s = (struct upkeep_sync *)
        ((char *)job - offsetof(struct upkeep_sync, job));

    s->rc = replica_sync(&s->db->replica);
}

static void sync_failed(struct upkeep_sync *s)
{
    if (!s->failed) {
        log_error("replica_sync_failed", "db=%s reason=%s hint=%s", log_db(s->name),
                  log_quote(flo_strerror(s->rc)),
                  log_quote("raft's log grows until a snapshot succeeds: check the disk"));
    }
    s->failed = true;
    s->state = SYNC_WAITING;
}

static void sync_done(struct job *job)
{
    struct upkeep_sync *s = (struct upkeep_sync *)
        ((char *)job - offsetof(struct upkeep_sync, job));
    struct upkeep *u = s->node->upkeep;

    db_read_end(s->db, DB_READER_SYNC);
    s->db = NULL;
    if (s->rc != FLO_OK) {
        sync_failed(s); /* the next tick tries again */
        return;
    }
    s->state = SYNC_DONE;
    upkeep_sync_step(u);
}

/* Was it dropped since the manifest was made (and made anew, maybe), or synced
 * when it went to sleep? */
static bool gone(const struct upkeep_sync *s, const struct db *db)
{
    return db == NULL || db->state == DB_IS_DROPPED || db->fsm.txid < s->txid ||
           (db_needs_no_log(db) && !db->sleep.unsynced);
}

/* True if waiting would bring no more of the log into this replica. If no resync can replace the records
 * that were dropped from memory, the cluster has dropped the database. */
static bool has_no_use_for_log(const struct db *db)
{
    const struct node *n = db->node;

    if (log_need(db) == LOG_WHILE_ROOM) {
        return true;
    }
    switch (db->state) {
        case DB_IS_DESYNCED:
        case DB_IS_RESYNCING:
            return !db->lack.keeps_log ||
                   (!db->lack.is_intact && voters_connected(n, n->view.id) && !resync_is_possible(db));
        case DB_IS_SUSPECT:
            return db->use.owner == DB_NOBODY && db->pending.head == NULL && db->adoption.seed == NULL;
        case DB_IS_OPENING:
            return db->opening.has_later_files || log_tail_drops(db) || (db_cannot_open(db) && !has_entries(db));
        default:
            return false;
    }
}

static void sync_look(struct upkeep_sync *s)
{
    struct node *n = s->node;
    const struct db_row *row;
    struct db *db;

    if (s->state != SYNC_WAITING) {
        return;
    }
    row = catalog_find(n->catalog, s->name);
    db = row != NULL ? row->db : NULL;
    if (gone(s, db) || s->txid <= db->lack.held_txid || db_is_durable_part(db) || has_no_use_for_log(db)) {
        s->state = SYNC_DONE;
        return;
    }
    if (db->applied.txid < s->txid || !db_may_read(db, DB_READER_SYNC)) {
        return;
    }
    s->state = SYNC_RUNNING;
    s->db = db;
    db_read_begin(db, DB_READER_SYNC);
    s->job.run = sync_run;
    s->job.done = sync_done;
    worker_post(&n->background, &s->job);
}

void upkeep_syncs_free(struct upkeep *u)
{
    while (u->syncs != NULL) {
        struct upkeep_sync *next = u->syncs->next;
        assert(u->syncs->state != SYNC_RUNNING);
        free(u->syncs);
        u->syncs = next;
    }
}

void upkeep_sync_step(struct upkeep *u)
{
    bool done = now(u->node) >= u->node->history_awaited_until;

    if (!u->snapshot_waiting || u->node->closing) {
        return;
    }
    for (struct upkeep_sync *s = u->syncs; s != NULL; s = s->next) {
        sync_look(s);
        done = done && s->state == SYNC_DONE;
    }
    if (done) {
        u->snapshot_waiting = false;
        u->synced_index = u->syncing_index;
        upkeep_syncs_free(u);
        raft_guard_snapshot_go(u->node->guard);
    }
}

static struct upkeep_sync *sync_new(const struct db *db)
{
    struct upkeep_sync *s = calloc(1, sizeof *s);

    if (s == NULL) {
        log_error("out_of_memory", "db=%s hint=%s", log_db(db->name),
                  log_quote("the node is stopping; give it more memory"));
        abort();
    }
    s->node = db->node;
    s->txid = db->fsm.txid;
    snprintf(s->name, sizeof s->name, "%s", db->name);
    return s;
}

void upkeep_before_snapshot(struct upkeep *u)
{
    assert(!u->snapshot_waiting); /* raft takes one at a time */
    u->snapshot_waiting = true;
    u->syncing_index = u->node->raft.last_applied;
    for (struct db *db = u->node->dbs; db != NULL; db = db->next) {
        if (db->state != DB_IS_DROPPED && !db_needs_no_log(db)) {
            struct upkeep_sync *s = sync_new(db);
            s->next = u->syncs;
            u->syncs = s;
        }
    }
    for (struct upkeep_sync *s = u->syncs; s != NULL; s = s->next) {
        sync_look(s);
    }
}

bool upkeep_log_may_go(struct upkeep *u)
{
    if (!u->snapshot_waiting && u->synced_index != u->node->raft.last_applied) {
        upkeep_before_snapshot(u);
    }
    return !u->snapshot_waiting;
}

const char *upkeep_unsynced(const struct upkeep *u)
{
    const struct upkeep_sync *s = u->syncs;

    while (s != NULL && s->state == SYNC_DONE) {
        s = s->next;
    }
    return s != NULL ? s->name : NULL;
}
