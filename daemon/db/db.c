/* A database on this node: its life, its state, who waits for it; see db.h.
 * What happens between raft and the replica is in db_apply.c. */
#include "daemon/db/db.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/directory/newfile.h"
#include "daemon/base/descriptors.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/db/db_facts.h"
#include "daemon/db/db_sleep.h"
#include "daemon/db/files/new_files.h"
#include "daemon/db/backup.h"
#include "daemon/db/repair/db_copies.h"
#include "daemon/db/repair/db_damage.h"
#include "daemon/db/db_impl.h"
#include "daemon/db/log/db_lack.h"
#include "daemon/db/files/db_perms.h"
#include "daemon/db/log/log_tail.h"
#include "daemon/db/parcels/parcels.h"
#include "daemon/db/parcels/parcel_replicate.h"
#include "daemon/db/read_lease.h"
#include "daemon/db/repair/resync.h"
#include "daemon/db/upkeep.h"
#include "daemon/members/peers.h"

#define RETRY_MS 1000
#define OPENS_PER_TICK 32 /* for the log and the sweep */
#define REST_OPEN_MS 3000 /* for the rest of a transaction to come */

/* ---- Waiters ------------------------------------------------------------------- */

void db_wait(struct db *db, struct db_waiter *w)
{
    w->due = false;
    w->prev = NULL;
    w->next = db->waiters;
    if (w->next != NULL) {
        w->next->prev = w;
    }
    db->waiters = w;
}

void db_unwait(struct db *db, struct db_waiter *w)
{
    if (w->prev != NULL) {
        w->prev->next = w->next;
    } else if (db->waiters == w) {
        db->waiters = w->next;
    }
    if (w->next != NULL) {
        w->next->prev = w->prev;
    }
    w->prev = w->next = NULL;
}

/* Callbacks may add and remove waiters, others too, so start over after each:
 * the lists are short. */
void db_tell(struct db *db)
{
    struct db_waiter *w;

    for (w = db->waiters; w != NULL; w = w->next) {
        w->due = true;
    }
    w = db->waiters;
    while (w != NULL) {
        if (w->due) {
            w->due = false;
            w->cb(w);
            w = db->waiters;
        } else {
            w = w->next;
        }
    }
}

/* ---- State ---------------------------------------------------------------------- */

/* Waking up is no news to anybody. */
void db_set_state(struct db *db, enum db_state state)
{
    bool is_news = !db->sleep.is_routine || state != DB_IS_GOOD, was_open = db->state != DB_IS_OPENING;

    if (db->state == state || db->state == DB_IS_DROPPED) {
        return;
    }
    if (state == DB_IS_GOOD && (was_open || !(db->scrub.unrepaired || db->scrub.found.is_inherited))) {
        scrub_forget(&db->scrub); /* merely reopening the files repairs no page */
    }
    if (state == DB_IS_GOOD && db->state == DB_IS_OPENING) { /* a grant may take it ahead of the log at once */
        db->entry.proven |= db->node->replayed && db->applied.txid <= db->fsm.txid;
    }
    db_enter(db, state);
    if (is_news) {
        read_lease_shut(db->node->read_lease, db->name);
    }
    if (was_open) {
        db_mark_damage(db);
    }
    db->lack.is_intact &= state == DB_IS_DESYNCED;
    db->sleep.is_routine = false;
    catalog_set_files(db->node->catalog, db->row, ROW_GOOD); /* the state tells the rest */
    db_seed_end(db);
    log_event(is_news || !db->sleep.has_slept ? LOG_INFO : LOG_DEBUG, "replica_state",
              "db=%s state=%s txid=%llu why=%s", log_db(db->name), log_quote(judge_replica(db_own_facts(db)).state),
              (unsigned long long)db->applied.txid,
              log_quote(state == DB_IS_DESYNCED ? db->why : ""));
    if (is_news && db->node->catalog->rows.n <= CATALOG_LISTED) {
        peers_announce(db->node->peers);
    }
    node_changed(db->node);
}

static void desync(struct db *db, const char *why, bool is_intact)
{
    if (db->state == DB_IS_DROPPED || db->state == DB_IS_RESYNCING ||
        db->state == DB_IS_OPENING || db->state == DB_IS_CLOSED) {
        return;
    }
    snprintf(db->why, sizeof db->why, "%s", why);
    db->lack.is_intact = is_intact;
    if (!is_intact) {
        db_pending_drop(db);
    }
    db->lack.keeps_log |= is_intact;
    db->pending.applied_open = false;
    db_lack(db);
    db_set_state(db, DB_IS_DESYNCED);
    if (db_is_only_copy(db) && db_loss(db) == DB_NOT_LOST && !db_is_old_backup(db)) {
        log_error("replica_not_repaired", "db=%s hint=%s", log_db(db->name),
                  log_quote("there is no other node to repair it from: run 'flotilla restore' "
                            "if status calls it damaged, and otherwise restart this node"));
    }
    db_tell(db);
}

void db_desync(struct db *db, const char *why)
{
    desync(db, why, false);
}

void db_order_resync(struct db *db, const char *why)
{
    desync(db, why, db->state == DB_IS_GOOD || db->lack.is_intact);
}

const char *db_why_locked(const struct db *db, wire_str text)
{
    struct large_status large;

    if (!replication_progress(db->node, db->name, &large) &&
        !parcels_progress(db->node->parcels, db->name, &large)) {
        return WIRE_LOCK_IS_HELD;
    }
    snprintf(text, sizeof(wire_str), "a large transaction is being committed: %llu of %llu "
             "MB were sent", (unsigned long long)large.sent / 1000000,
             (unsigned long long)large.bytes / 1000000);
    return text;
}

const char *db_why_busy(const struct db *db, wire_str text)
{
    const char *kept = new_files_kept(db->node->new_files, db->name);
    struct replica_facts facts = db_facts(db);

    if (facts.elsewhere >= ELSEWHERE_MISSING) {
        return judge_replica(facts).remedy;
    }
    if (db->adoption.seed != NULL || db_is_coming(db)) {
        return "the database is being adopted: its pages are on their way to all nodes";
    }
    if (db_is_waking(db)) {
        return "this node has not opened the database yet";
    }
    if (db->state == DB_IS_GOOD && !db->files.displaced && !db->scrub.unrepaired) {
        return db_why_locked(db, text);
    }
    snprintf(text, sizeof(wire_str), "this node's replica is being repaired%s%s",
             kept != NULL ? "; what other programs wrote to it is in " : "",
             kept != NULL ? kept : "");
    return text;
}

/* ---- Opening ---------------------------------------------------------------------- */


/* Is somebody writing over the files of one that was asleep? */
static bool is_being_overwritten(const struct db *db)
{
    int64_t ago_ms = wall_ms() - db->modified_ms;

    return db->sleep.guard.stamp != 0 && ago_ms >= 0 && ago_ms < NEWFILE_QUIET_MS &&
           db->sleep.guard.stamp != replica_files_stamp(db->node->settings.dir, db->name);
}

/* While somebody copies a file of that name here, it is not opened. */
static void open_run(struct job *job)
{
    struct db_job *j = (struct db_job *)job;
    const struct node *n = j->db->node;

    j->is_gone = j->had_files && db_file_is_gone(j->db);
    j->db->modified_ms = db_files_modified_ms(j->db);
    if (is_being_overwritten(j->db)) {
        j->unfinished = "being written";
        j->rc = FLO_BUSY;
    } else {
        j->rc = db_open_finished(j->db, j);
    }
    perms_step_run(j->perms);
    if (j->rc == FLO_BUSY && j->unfinished == NULL && j->awaits_sync &&
        life_matches(replica_life(n->settings.dir, j->db->name, n->identity), db_life(j->db))) {
        j->identity = replica_sync_held(n->settings.dir, j->db->name);
    }
}

/* Copy what the loop needs, while no job runs. */
void db_refresh(struct db *db)
{
    if (db->inode != replica_inode(&db->replica) || db->replica.position.txid < db->applied.txid) {
        read_lease_shut(db->node->read_lease, db->name);
    }
    db->applied = db->replica.position;
    db->inode = replica_inode(&db->replica);
    db->n_pages = db->replica.n_pages;
    db->wal_frames = db->replica.wal_frames;
    if (db->replica.page_size != 0) {
        db->page_size = db->replica.page_size;
    }
}

static void renew_if_misread(struct db *db)
{
    if (db->replica.impl != NULL && replica_was_misread(&db->replica)) {
        db_files_found(db, FILES_MISREAD);
    }
}

static void opened(struct db *db)
{
    db->entry.proven = db->opening.is_wanted = false;
    db->files.is_denied = false;
    db->entry.reached = (struct db_reached){0};
    db->entry.strayed = db->node->replayed && db_has_strayed(db);
    db_refresh(db);
    db->pending.txid = db->applied.txid;
    if (db->replica.errmsg[0] != '\0') {
        log_warn("replica_opened", "db=%s text=%s hint=%s", log_db(db->name),
                 log_quote(db->replica.errmsg),
                 log_quote("it is checked against the log and repaired by "
                           "resync if need be"));
    }
    switch ((enum replica_state)db->replica.state) {
        case REPLICA_PRISTINE:
        case REPLICA_GOOD:
            db_set_state(db, DB_IS_GOOD);
            renew_if_misread(db);
            break;
        case REPLICA_SUSPECT:
            db_set_state(db, DB_IS_SUSPECT);
            break;
        case REPLICA_BROKEN:
            db_set_state(db, DB_IS_SUSPECT);
            db->scrub.found.is_unreadable = true;
            db_desync(db, "unreadable");
            break;
    }
    db->removal.keeps_files = db->scrub.found.is_inherited = db->replica.was_damaged;
    db_mark_damage(db);
    if (db->state == DB_IS_SUSPECT && db->fsm.txid > 0 &&
        db->applied.checksum == db->fsm.checksum) {
        db_identify(db, db->fsm.txid);
    }
    if (db->row->resync_ordered && resync_has_source(db)) {
        db_order_resync(db, "forced");
    }
    db->row->resync_ordered = false;
    db_pending_refill(db);
    db_check_gap(db);
    db_pump(db);
    if (db->node->replayed) {
        db_replayed(db);
    }
    db_tell(db);
}

static void open_done(struct job *job)
{
    struct db_job *j = (struct db_job *)job;
    struct db *db = j->db;
    int rc = j->rc;

    perms_step_end(j->perms);
    db->opening.unfinished = j->unfinished;
    db->files.was_removed |= j->is_gone;
    db->opening.has_later_files = rc == FLO_EXISTS && !j->repeats;
    snprintf(db->opening.error, sizeof db->opening.error, "%s",
             rc == FLO_OK || rc == FLO_BUSY || rc == FLO_EXISTS ? "" : db->replica.errmsg);
    db_done(db, db->use.owner == DB_FOR_REOPEN ? DB_FOR_REOPEN : DB_FOR_OPEN);
    if (!db->node->closing) { /* else raft's log may be gone */
        db_held_synced(db, j->identity);
    }
    free(j);
    if (db_is_dropped(db) || db->node->closing) {
        return;
    }
    if (rc == FLO_OK) {
        opened(db);
        return;
    }
    if (rc == FLO_EXISTS) {
        db->retry_at = db_now(db) + (db->node->replayed ? 0 : RETRY_MS); /* unless it is dropped first */
        return;
    }
    if (db->why[0] == '\0') {
        log_warn("replica_open_failed", "db=%s reason=%s text=%s hint=%s",
                 log_db(db->name), log_quote(flo_strerror(rc)),
                 log_quote(db->opening.unfinished != NULL ? db->opening.unfinished
                                                  : db->replica.errmsg),
                 log_quote(rc == FLO_BUSY ? "trying again; a program may hold a lock on it"
                                          : "trying again"));
    }
    snprintf(db->why, sizeof db->why, "%s", flo_strerror(rc));
    /* A client that stood in while this node was away needs it for one transaction,
     * and others wait for this node: it has waited long enough. */
    db->retry_at = db_now(db) + (rc == FLO_BUSY ? 0 : RETRY_MS);
}

void *db_allocate(const struct db *db, size_t bytes)
{
    void *p = calloc(1, bytes);

    if (p == NULL) {
        log_error("out_of_memory", "db=%s hint=%s", log_db(db->name),
                  log_quote("the node is stopping; give it more memory"));
        abort();
    }
    return p;
}

struct db_job *db_job_new(struct db *db, void (*run)(struct job *),
                              void (*done)(struct job *))
{
    struct db_job *j = db_allocate(db, sizeof *j);

    j->job.run = run;
    j->job.done = done;
    j->db = db;
    return j;
}

/* The log's replay cannot go on until this database has its files. */
static bool is_needed_now(const struct db *db)
{
    const struct node *n = db->node;

    return ((n->is_stalled && db_must_be_open(db)) || n->upkeep->snapshot_waiting) && !log_tail_drops(db);
}

static struct db_job *open_job(struct db *db, void (*run)(struct job *))
{
    struct db_job *j = db_job_new(db, run, open_done);

    j->perms = perms_step_new(db);
    j->replayed = db->node->replayed;
    j->repeats = db_repeats_log(db) && !is_needed_now(db);
    j->had_files = db_had_files(db);
    j->is_wanted = db->opening.is_wanted;
    j->is_unwritten = j->replayed && db->fsm.txid == 0;
    j->has_source = !db_lacks_content(db) && !db_is_only_copy(db);
    j->strayed = db_has_strayed(db);
    j->awaits_sync = db->node->upkeep->snapshot_waiting || (db->row != NULL && db->row->pages != PAGES_HERE);
    return j;
}

/* A client does not wait for room, unless descriptors are short and some are about to be free. */
static bool take_room(struct db *db)
{
    struct catalog *c = db->node->catalog;
    bool fits = c->room == 0 || c->n_open < c->room;

    if (db->sleep.has_room) {
        return true;
    }
    if (db->sleep.is_awaited || !db->sleep.is_routine) {
        fits = fits || !descriptors_are_short() || !dbs_can_make_room(db->node);
    } else {
        fits = fits && (c->room == 0 || c->n_begun++ < OPENS_PER_TICK);
    }
    db->sleep.has_room = fits;
    c->n_open += fits;
    return fits;
}

static void leave_room(struct db *db)
{
    db->node->catalog->n_open -= db->sleep.has_room;
    db->sleep.has_room = false;
}

void db_open(struct db *db)
{
    if (!take_room(db) || db_leaving(db->node, db->name) != NULL ||
        new_files_has_open(db->node->new_files, db->name) || !db_claim(db, DB_FOR_OPEN)) {
        db->retry_at = db_now(db);
        return;
    }
    worker_post(&db->worker, &open_job(db, open_run)->job);
}

static void reopen_run(struct job *job)
{
    replica_close(&((struct db_job *)job)->db->replica);
    open_run(job);
}

void db_reopen(struct db *db)
{
    if (db_claim(db, DB_FOR_REOPEN)) {
        db_set_state(db, DB_IS_OPENING);
        worker_post(&db->worker, &open_job(db, reopen_run)->job);
    }
}

int db_new(struct node *n, const char *name, struct db **out)
{
    struct db *db = calloc(1, sizeof *db);

    if (db == NULL ||
        worker_start_pooled(&db->worker, n->loop, "replica", &n->catalog->pool) != FLO_OK) {
        free(db);
        return FLO_NOMEM;
    }
    db->node = n;
    snprintf(db->name, sizeof db->name, "%s", name);
    db->state = DB_IS_OPENING;
    db->sleep.used_at = db_now(db);
    db->worker.data = db;
    n->hooks->db_opened(db);
    db->next = n->dbs;
    n->dbs = db;
    n->n_workers++;
    *out = db;
    return FLO_OK;
}

/* ---- Resting ----------------------------------------------------------- */

/* Whoever copies the file of a node that was stopped has all of it. */
static void rest_run(struct job *job)
{
    struct db_job *j = (struct db_job *)job;
    bool folded;

    db_save_files(j->db);
    if (j->db->replica.impl != NULL) {
        (void)replica_checkpoint(&j->db->replica, &folded);
    }
    replica_close(&j->db->replica);
}

static void rest_done(struct job *job)
{
    struct db_job *j = (struct db_job *)job;
    struct db *db = j->db;

    free(j);
    db_done(db, DB_FOR_REST);
    leave_room(db);
    db_tell(db);
}

void db_rest(struct db *db)
{
    bool rests = db->state == DB_IS_GOOD || db->state == DB_IS_CLOSED;

    if (rests && !db->rest.is_due) {
        db->rest.since = db_now(db);
    }
    db->rest.is_due = rests; /* what is not good has its jobs to be done first */
    if (rests && db->pending.applied_open && db_now(db) - db->rest.since < REST_OPEN_MS) {
        db_pump(db); /* closing would forget what it has of a transaction */
        return;
    }
    if (db_claim(db, DB_FOR_REST)) {
        db->pending.applied_open = false;
        db_set_state(db, DB_IS_CLOSED); /* nobody posts another job from here */
        worker_post(&db->worker, &db_job_new(db, rest_run, rest_done)->job);
    }
}

void db_wake(struct db *db)
{
    if (db->state == DB_IS_CLOSED && db->use.owner == DB_NOBODY) {
        db->why[0] = '\0';
        db_set_state(db, DB_IS_OPENING);
        db_open(db);
    }
    if (db->state != DB_IS_CLOSED && db->rest.is_due) {
        db->rest.is_due = false;
        db_pump(db);
    }
}

/* ---- Closing ------------------------------------------------------------------------- */

static void close_run(struct job *job)
{
    struct db_job *j = (struct db_job *)job;

    if (!db_is_dropped(j->db)) {
        db_save_files(j->db);
    }
    replica_close(&j->db->replica);
    replica_guard_release(&j->db->sleep.guard);
}

static void leave_catalog(struct db *db)
{
    if (db->row != NULL) {
        catalog_remove(db->node->catalog, db->row);
        db->row = NULL;
    }
}

static void forget(struct db *db)
{
    struct node *n = db->node;
    struct db **link = &n->dbs;

    while (*link != db) {
        link = &(*link)->next;
    }
    *link = db->next;
    leave_room(db);
    leave_catalog(db);
    outcomes_close(&db->outcomes);
    free(db);
}

static void worker_closed(struct worker *w)
{
    struct db *db = w->data;

    db->node->n_workers--;
    forget(db);
}

static void close_done(struct job *job)
{
    struct db_job *j = (struct db_job *)job;

    worker_close(&j->db->worker, worker_closed);
    free(j);
}

static void close_when_unused(struct db *db)
{
    if ((!db_is_leaving(db) || db->node->closing) && db_claim(db, DB_FOR_END)) {
        worker_post(&db->worker, &db_job_new(db, close_run, close_done)->job);
    }
}

static void shut(struct db *db)
{
    db_enter(db, DB_IS_DROPPED);
    db_seed_end(db);
    resync_db_close(db);
    backup_db_close(db);
    db->node->hooks->db_closed(db);
    db_pending_drop(db);
    db_ring_drop(db);
    db_tell(db);
}

/* Those who use it may take their time: its name is free when the files are gone. */
void db_drop(struct db *db)
{
    bool open = db->state == DB_IS_GOOD;

    db_mark_damage(db);
    removal_enter(&db->removal, REMOVAL_OVER);
    db_note_dropped_origins(db);
    leave_catalog(db);
    if (db->state != DB_IS_DROPPED) {
        db->removal.keeps_files |= db_has_met_corruption(db); /* also of files that are closed */
        shut(db);
        db->retry_at = 0;
        removal_enter(&db->removal, REMOVAL_WAITS);
        db_remove_files(db, open && !db->removal.keeps_files);
    }
    close_when_unused(db);
}

void db_close(struct db *db)
{
    if (db->state != DB_IS_DROPPED) {
        shut(db);
    } else if (db_is_leaving(db) && !db->node->closing) {
        db_remove_files(db, false);
    }
    close_when_unused(db);
}

/* ---- Raft and resync tell ------------------------------------------------------------------ */

void db_retry(struct db *db)
{
    if (db->state == DB_IS_SUSPECT && db->node->replayed) {
        db_replayed(db);
    } else if (db->lack.is_intact && db_may_claim(db, DB_FOR_RESYNC) && !resync_has_source(db)) {
        db_set_state(db, DB_IS_GOOD);
        db_pending_refill(db);
        db_moved(db);
    } else if (db->state == DB_IS_DESYNCED) {
        db_reconsider(db);
    } else {
        db_check_ahead(db);
    }
    db_note_entry(db);
    db_mark_damage(db);
    db_report_missing(db);
    db_look_for_files(db);
    if (db->retry_at == 0 && db_is_idle(db) && !db->files.overwritten) {
        db_pump(db); /* the leader sends records ahead of a lock grant, which may never come */
    }
    if (db->retry_at == 0 || db_now(db) < db->retry_at || db->files.overwritten) {
        return;
    }
    db->retry_at = 0;
    if (db_may_claim(db, DB_FOR_OPEN)) {
        db_open(db);
    } else {
        db_pump(db);
    }
}

void db_restored(struct db *db, struct position p, uint32_t n_pages,
                 uint32_t page_size)
{
    db->fsm = p;
    db->fsm_index = 0;
    db->entry.reached = (struct db_reached){0};
    db->sleep.unsynced = true;
    db->fsm_open = false;
    db->fsm_pages = n_pages;
    if (page_size != 0) {
        db->page_size = page_size;
    }
    if (db->state != DB_IS_SUSPECT) {
        db_check_gap(db);
    } else if (db->applied.checksum == p.checksum) {
        db_identify(db, p.txid);
    }
}

/* Is the replica behind the log, with nothing on its way that would bring it there? */
static bool is_left_behind(const struct db *db)
{
    return db_is_idle(db) && db->pending.head == NULL && db->applied.txid < db->fsm.txid;
}

void db_replayed(struct db *db)
{
    db_follow_perms(db);
    if (db->state == DB_IS_OPENING && db->retry_at != 0) {
        db->retry_at = db_now(db);
    }
    db->entry.strayed |= db->state == DB_IS_GOOD && db_has_strayed(db);
    if (db_may_claim(db, DB_FOR_IDENTIFY)) {
        if (db->applied.checksum == db->fsm.checksum) {
            db_identify(db, db->fsm.txid);
        } else if (db->pending.head == NULL && !db_reset_log(db) && !db_seed(db)) {
            db_undecided(db);
        }
    } else if (!db_reset_log(db) && is_left_behind(db)) {
        db_desync(db, DB_COMPACTED);
    }
}

/* A resync may have brought the replica back to an earlier transaction. */
static void count_pending(struct db *db)
{
    db->pending.txid = db->applied.txid;
    for (const struct db_record *r = db->pending.head; r != NULL; r = r->next) {
        if (r->last && r->txid > db->pending.txid) {
            db->pending.txid = r->txid;
        }
    }
}

void db_moved(struct db *db)
{
    bool was_resynced = db->state == DB_IS_RESYNCING;

    if (db->replica.has_lost_commits) {
        db->replica.has_lost_commits = false;
        new_files_see_kept(db->node->new_files, db->replica.kept);
    }
    db->entry.strayed = false;
    db->sleep.unsynced = true;
    db_refresh(db);
    if (db->state == DB_IS_DROPPED) {
        return;
    }
    if (db->state != DB_IS_DESYNCED && !(db->files.overwritten && db->state == DB_IS_OPENING) &&
        (db->replica.state == REPLICA_GOOD ||
         db->replica.state == REPLICA_PRISTINE)) {
        db->why[0] = '\0';
        db_set_state(db, DB_IS_GOOD);
        renew_if_misread(db);
    }
    if (was_resynced) {
        db_pending_refill(db);
    }
    count_pending(db);
    backup_moved(db);
    if (was_resynced && db->row != NULL && db->row->needs_txid != 0) {
        db_sync_if_caught_up(db); /* this sync lets the node count for commits again, so it precedes the checkpoint */
    }
    upkeep_wal(db);
    db_pump(db);
    if (is_left_behind(db)) {
        db_desync(db, "fell behind"); /* entries were dropped meanwhile */
    }
    db_tell(db);
    node_changed(db->node);
}
