/* Checkpoints: a long WAL is copied into its database file in the background,
 * then started over by the replica's worker while no writer has the fence.
 *
 * A short one is copied, too, when nothing was written for FOLD_MS: whoever copies
 * the database file alone, or opens it with immutable=1, has all of it then. It is
 * not started over: that would cost the next writer a sync. Clients ask for checkpoints of
 * their own (daemon/clients/session_checkpoint.c).
 *
 * Three things keep commits from stalling. A sync of many frames would hold up the journal, so the disk gets
 * them in steps beforehand (write_out). Writers give the replica back as soon as a checkpoint has left little
 * for the restart to do (wal_is_full). And a WAL that fills quickly keeps its blocks for the next one, until
 * writes pause for FOLD_MS, the disk runs low, or a purge waits (may_keep_blocks).
 *
 * Failure modes: a checkpoint or a restart fails: one line when it begins, tried
 * again each CHECKPOINT_RETRY_MS, one line when it works again. A sync has failed, here,
 * before a snapshot or in another process: the worker writes again what the disk may have
 * lost, before anything else; what it cannot read any more comes by a resync. A reader or a
 * writer is in the way of a restart: tried again after CHECKPOINT_RETRY_MS or
 * when the WAL has grown (retry_frames). Under writers that leave no pause there are
 * always new frames when a checkpoint ends; so from CHECKPOINT_FRAMES_URGENT on
 * the worker checkpoints the rest itself, while nothing else can append, and
 * restarts the WAL in the same job; when readers are in the way it insists a
 * little (insist()). A reader that stays longer lets the WAL grow; one over HTTP, until
 * upkeep_wal_crowds_disk. Log and status name it, long before the disk is full (note_reader).
 *
 * Where readers always overlap, there comes no moment without any. Those that began after the
 * checkpoint read the database file alone, and would not notice; but SQLite refuses them a
 * write then, as if somebody had written. So the WAL is restarted when somebody does: by the
 * job that gives a client the fence, or applies what another node wrote (upkeep_begins_wal). */
#include "daemon/db/upkeep_impl.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>

#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "lib/base/process_state.h"
#include "lib/replica/replica.h"
#include "lib/format/wal.h"
#include "lib/worker/log.h"
#include "daemon/db/db.h"
#include "daemon/members/peers.h"
#include "daemon/status/notices.h"

#define FOLD_MS 1000
#define WRITE_OUT_FRAMES (CHECKPOINT_FRAMES / 4) /* smaller steps would slow a lone writer */
#define RESTART_TRIES 15
#define PURGE_TRIES 120 /* readers that overlap need a longer pause of the writers */
#define RESTART_PAUSE_MS 2
#define LONG_READER_MS 3000

/* Do not try again before the WAL is longer, or later. By name: databases come
 * and go, a note only delays. */
struct upkeep_wal_note
{
    struct upkeep_wal_note *next;
    char name[DB_NAME_MAX + 1];
    uint32_t frames;
    uint64_t until;
    bool restart_due; /* the checkpoint is done, a writer was in the way */
};

struct wal_job
{
    struct job job;
    struct db *db;
    bool complete, urgent, insist, is_purge;
    bool unread; /* who still reads does without the WAL */
    uint32_t wal_frames;
    struct wal_reader reader; /* is looked for before reader.frame */
    int rc;
};

static struct upkeep_wal_note **note_find(struct upkeep *u, const char *name)
{
    struct upkeep_wal_note **link = &u->notes;

    while (*link != NULL && strcmp((*link)->name, name) != 0) {
        link = &(*link)->next;
    }
    return link;
}

static void note_remove(struct upkeep_wal_note **link)
{
    struct upkeep_wal_note *note = *link;

    *link = note->next;
    free(note);
}

static void notes_prune(struct upkeep *u, uint64_t at)
{
    struct upkeep_wal_note **link = &u->notes;

    while (*link != NULL) {
        if (at >= (*link)->until) {
            note_remove(link);
        } else {
            link = &(*link)->next;
        }
    }
}

/* At how many frames the next attempt is made. Under steady writes none succeeds until it is
 * urgent, and the syncs of each hold up the commits that need the disk at that moment. */
static uint32_t retry_frames(uint32_t frames)
{
    uint32_t next = frames + CHECKPOINT_FRAMES;

    if (frames >= CHECKPOINT_FRAMES_URGENT) {
        return frames + frames / 8;
    }
    return next < CHECKPOINT_FRAMES_URGENT ? next : CHECKPOINT_FRAMES_URGENT;
}

static void note_retry(struct db *db, bool restart_due)
{
    struct upkeep *u = db->node->upkeep;
    struct upkeep_wal_note **link = note_find(u, db->name);
    struct upkeep_wal_note *note = *link;

    if (note == NULL) {
        note = calloc(1, sizeof *note);
        if (note == NULL) {
            return; /* tried again sooner than it should */
        }
        snprintf(note->name, sizeof note->name, "%s", db->name);
        *link = note;
    }
    note->frames = retry_frames(db->wal_frames);
    note->until = now(db->node) + CHECKPOINT_RETRY_MS;
    note->restart_due = restart_due;
}

static struct wal_job *wal_job_new(struct db *db, void (*run)(struct job *),
                                   void (*done)(struct job *))
{
    struct wal_job *j = calloc(1, sizeof *j);

    if (j != NULL) {
        j->db = db;
        j->job.run = run;
        j->job.done = done;
    }
    return j;
}

static bool node_runs(const struct db *db)
{
    return !db->node->closing && db->node->background_running;
}

static bool may_checkpoint(const struct db *db)
{
    return node_runs(db) && db_may_read(db, DB_READER_CHECKPOINT);
}

static bool may_keep_blocks(const struct db *db)
{
    bool is_written = db->applied.txid != db->checkpoint.quiet_txid || now(db->node) - db->checkpoint.quiet_since < FOLD_MS;

    return is_written && !db->checkpoint.wal_is_purged && !db->node->upkeep->disk_low;
}

static bool must_free_blocks(const struct db *db)
{
    return db->replica.has_old_frames && !may_keep_blocks(db);
}

static bool needs_restart(const struct db *db)
{
    return db->wal_frames >= CHECKPOINT_FRAMES || must_free_blocks(db);
}

/* Copy what is left, and begin anew. Nothing is appended meanwhile. */
static void try_restart(struct wal_job *j)
{
    struct replica *r = &j->db->replica;

    j->rc = replica_restart_wal(r);
    if (j->rc != FLO_BUSY || !j->urgent) {
        return;
    }
    if (!j->complete) {
        j->rc = replica_checkpoint(r, &j->complete);
        j->rc = j->rc == FLO_OK && j->complete ? replica_restart_wal(r)
                : j->rc == FLO_OK              ? FLO_BUSY
                                               : j->rc;
    }
    j->unread = j->rc == FLO_BUSY && j->complete && replica_wal_is_unread(r);
}

/* On the replica's worker. If a client has the fence, nothing is done. */
static void restart_run(struct job *job)
{
    struct wal_job *j = (struct wal_job *)job;
    struct replica *r = &j->db->replica;
    int tries = j->is_purge ? PURGE_TRIES : RESTART_TRIES;

    j->rc = FLO_BUSY;
    if (r->has_fence) {
        try_restart(j);
    }
    for (int i = 0; j->insist && j->rc == FLO_BUSY && !j->unread && i < tries; i++) {
        sleep_ms(RESTART_PAUSE_MS);
        try_restart(j);
    }
    j->wal_frames = r->wal_frames;
}

/* Says when checkpoints begin to fail and when they work again, once each. They
 * work when the WAL was started over: a copy alone does not end its growth. */
static void checkpoint_result(struct db *db, int rc)
{
    bool failing = rc != FLO_OK;

    if (failing == db->checkpoint.is_failing) {
        return;
    }
    db->checkpoint.is_failing = failing;
    if (failing) {
        log_warn("checkpoint_failed", "db=%s reason=%s hint=%s", log_db(db->name),
                 log_quote(flo_strerror(rc)),
                 log_quote("the WAL grows until a checkpoint succeeds: check the disk"));
    } else {
        log_info("checkpoint_ok", "db=%s wal_frames=%u", log_db(db->name),
                 db->wal_frames);
    }
}

/* Readers are bounced only within one restart, which owns the replica, so no write can begin a WAL meanwhile. */
static void enter(struct db *db, enum wal_restart restart)
{
    assert(restart != WAL_BOUNCES || (db->checkpoint.restart != WAL_BOUNCES && db->use.owner == DB_FOR_WAL_RESTART));
    assert(db->checkpoint.restart != WAL_BOUNCES || db->use.owner == DB_NOBODY);
    db->checkpoint.restart = restart;
}

/* Only readers of the WAL are in the way. Those that wait for the write lock are sent
 * away, and come back reading the database file alone; the others end. Until
 * then nothing is granted or applied here (the restart is the owner), for
 * RESTART_TRIES pauses at most. */
static void insist(struct db *db, struct wal_job *j)
{
    j->insist = true;
    enter(db, WAL_BOUNCES);
    db->node->hooks->db_send_back(db);
    worker_post(&db->worker, &j->job);
}

static void restart_done(struct job *job)
{
    struct wal_job *j = (struct wal_job *)job;
    struct db *db = j->db;
    struct upkeep_wal_note **link = note_find(db->node->upkeep, db->name);

    db->wal_frames = j->wal_frames;
    db_done(db, DB_FOR_WAL_RESTART);
    if (j->urgent && j->rc == FLO_BUSY && !j->unread && !j->insist && db->replica.has_fence &&
        node_runs(db) && db_claim(db, DB_FOR_WAL_RESTART)) {
        insist(db, j);
        return;
    }
    enter(db, j->urgent && j->unread ? WAL_IS_DUE : WAL_STAYS);
    db->node->counters.checkpoints += j->complete ? 1 : 0;
    if (j->rc != FLO_BUSY) {
        checkpoint_result(db, j->rc);
    }
    if (j->rc == FLO_OK && *link != NULL) {
        note_remove(link);
    } else if (j->rc != FLO_OK) {
        note_retry(db, false);
    }
    if (j->rc == FLO_CORRUPT) {
        db_desync(db, "lost by the disk");
    }
    free(j);
    if (db->state == DB_IS_GOOD) {
        db_moved(db); /* what waited for the worker goes on */
    }
}

/* False: not now. A client for which the lock is kept is reading. It would wait for the restart
 * to end, and the restart for its snapshot to end; so the restart follows its commit. */
static bool restart_post_as(struct db *db, bool is_purge)
{
    struct wal_job *j;

    if (!node_runs(db) || db->node->hooks->db_is_reserved(db) ||
        !db_claim(db, DB_FOR_WAL_RESTART)) {
        return false;
    }
    j = wal_job_new(db, restart_run, restart_done);
    if (j == NULL) {
        db_done(db, DB_FOR_WAL_RESTART);
        return false;
    }
    /* The snapshot's fsync may be running in the background: one of the two at
     * a time. */
    j->is_purge = is_purge;
    j->urgent = (is_purge || db->wal_frames >= CHECKPOINT_FRAMES_URGENT) && db->use.n_readers == 0;
    db->replica.reuses_wal = (j->urgent || db->replica.has_old_frames) && may_keep_blocks(db);
    db->checkpoint.wal_is_full = false;
    worker_post(&db->worker, &j->job);
    return true;
}

static bool restart_post(struct db *db)
{
    return restart_post_as(db, false);
}

bool upkeep_restart_wal(struct db *db)
{
    return db->use.n_readers == 0 && restart_post_as(db, true);
}

/* An eighth of what the disk can spare, but from 4 to 64 MiB. */
static bool wal_is_large(const struct db *db)
{
    return (uint64_t)db->wal_frames * db->page_size > MAX(4 << 20, MIN(upkeep_spare_bytes(db->node->upkeep) / 8, 64 << 20));
}

static const char *describe_reader(const struct db *db, char text[STATUS_ERROR_BYTES])
{
    char who[64] = "a process of another container, or with OFD locks,", line[HOLDER_NAME_BYTES], name[HOLDER_NAME_BYTES];

    if (db->checkpoint.reader.pid != 0) {
        process_read(db->checkpoint.reader.pid, "comm", line, sizeof line);
        line[strcspn(line, "\n")] = '\0';
        holder_set_name(name, line);
        snprintf(who, sizeof who, "process %d (%s)", db->checkpoint.reader.pid, name[0] != '\0' ? name : "?");
    }
    snprintf(text, STATUS_ERROR_BYTES, "%s stays in a read transaction on %.300s, whose WAL has grown to %.0f MB", who,
             catalog_label(db->node->catalog, db->name), (double)db->wal_frames * db->page_size / 1e6);
    return text;
}

/* Short readers may be in the way of every checkpoint, but never with the same snapshot. */
static void note_reader(struct db *db, struct wal_reader found)
{
    struct wal_reader *r = &db->checkpoint.reader;
    char text[STATUS_ERROR_BYTES];

    if (found.pid < 0 || found.pid != r->pid || found.frame != r->frame || r->since == 0) {
        *r = found;
        r->since = now(db->node);
    } else if (!r->is_named && now(db->node) - r->since >= LONG_READER_MS) {
        r->is_named = true;
        log_warn("wal_held", "db=%s reason=%s hint=%s", log_db(db->name), log_quote(describe_reader(db, text)),
                 log_quote(WAL_HELD_REMEDY));
    }
}

void upkeep_wal_status(const struct upkeep *u, struct node_status *s)
{
    for (const struct db *db = u->node->dbs; db != nullptr; db = db->next) {
        if (db->checkpoint.reader.is_named && wal_is_large(db)) {
            describe_reader(db, s->notices[NOTICE_WAL_HELD]);
        }
    }
}

static void checkpoint_run(struct job *job)
{
    struct wal_job *j = (struct wal_job *)job;

    j->rc = replica_checkpoint(&j->db->replica, &j->complete);
    j->reader.pid = !j->complete && j->reader.frame > 0 ? replica_oldest_reader(&j->db->replica, &j->reader.frame) : -1;
}

static void checkpoint_done(struct job *job)
{
    struct wal_job *j = (struct wal_job *)job;
    struct db *db = j->db;
    int rc = j->rc;
    bool try = j->complete || db->wal_frames >= CHECKPOINT_FRAMES_URGENT;

    if (j->complete) {
        db->checkpoint.hindered_since = 0;
    }
    note_reader(db, j->reader);
    free(j);
    db_read_end(db, DB_READER_CHECKPOINT);
    if (rc != FLO_OK) {
        checkpoint_result(db, rc);
        try = false;
    } else {
        db->node->counters.checkpoints++;
    }
    if (try && !needs_restart(db)) {
        checkpoint_result(db, FLO_OK);
    } else if (!(try || must_free_blocks(db)) || !restart_post(db)) {
        note_retry(db, try);
        db->checkpoint.wal_is_full = try && db->wal_frames >= CHECKPOINT_FRAMES_URGENT;
    }
}

static void checkpoint_post(struct db *db)
{
    struct wal_job *j = wal_job_new(db, checkpoint_run, checkpoint_done);

    if (j == NULL) {
        return;
    }
    j->reader.frame = wal_is_large(db) ? db->wal_frames : 0;
    db_read_begin(db, DB_READER_CHECKPOINT);
    worker_post(&db->node->background, &j->job);
}

/* Has the disk lost something? Then nothing else helps. A restart begins with that. */
static bool write_again(struct db *db)
{
    const struct upkeep_wal_note *note = *note_find(db->node->upkeep, db->name);
    int lost = db_has_job(db) ? FLO_OK : replica_lost(&db->replica);

    if (lost == FLO_OK) {
        return false;
    }
    if (db_is_idle(db) && replica_is_overwritten(&db->replica)) {
        return true; /* the position file is garbage, which db_overwritten.c repairs */
    }
    checkpoint_result(db, lost);
    if (note == NULL || now(db->node) >= note->until) {
        (void)restart_post(db);
    }
    return true;
}

bool upkeep_begins_wal(struct db *db)
{
    struct upkeep_wal_note **link = note_find(db->node->upkeep, db->name);
    bool is_due = db->checkpoint.restart == WAL_IS_DUE;

    if (is_due && *link != NULL) {
        note_remove(link);
    }
    enter(db, WAL_STAYS);
    return is_due;
}

bool upkeep_wal_crowds_disk(const struct upkeep *u, const struct db *db)
{
    return db->wal_frames >= CHECKPOINT_FRAMES_URGENT &&
           (uint64_t)db->wal_frames * db->page_size > upkeep_spare_bytes(u);
}

static void write_out_run(struct job *job)
{
    const struct upkeep_write_out *w = (struct upkeep_write_out *)job;

    replica_write_out(w->dir, w->name, w->end);
}

static void write_out_done(struct job *job)
{
    ((struct upkeep_write_out *)job)->end = 0;
}

static void write_out(struct db *db)
{
    struct upkeep_write_out *w = &db->node->upkeep->write_out;
    uint32_t steps = db->wal_frames / WRITE_OUT_FRAMES;

    if (steps == db->checkpoint.write_outs || w->end != 0 || !node_runs(db)) {
        return;
    }
    db->checkpoint.write_outs = steps;
    if (steps == 0 || db->use.checkpointing) {
        return;
    }
    w->end = (uint64_t)wal_frame_offset(db->wal_frames + 1, db->page_size);
    w->job = (struct job){.run = write_out_run, .done = write_out_done};
    w->dir = db->node->settings.dir;
    memcpy(w->name, db->name, sizeof w->name);
    worker_post(&db->node->background, &w->job);
}

static void checkpoint_if_due(struct db *db)
{
    const struct upkeep_wal_note *note;

    if (!may_checkpoint(db) || write_again(db) || !needs_restart(db)) {
        return;
    }
    note = *note_find(db->node->upkeep, db->name);
    if (note != NULL && note->restart_due && restart_post(db)) {
        return;
    }
    if (note == NULL || db->wal_frames >= note->frames ||
        now(db->node) >= note->until) {
        checkpoint_post(db);
    }
}

void upkeep_wal(struct db *db)
{
    db->checkpoint.wal_is_full &= db->wal_frames >= CHECKPOINT_FRAMES_URGENT;
    checkpoint_if_due(db);
    write_out(db);
}

void upkeep_after_client(struct db *db, int rc)
{
    if (rc != FLO_OK) {
        checkpoint_result(db, rc);
    }
    upkeep_sync_step(db->node->upkeep);
    upkeep_wal(db);
}

/* Has nothing happened to it for a while? */
static bool is_quiet(struct db *db)
{
    uint64_t at = now(db->node);

    if (db->applied.txid != db->checkpoint.quiet_txid || !db_is_idle(db) || db->pending.head != NULL) {
        db->checkpoint.quiet_txid = db->applied.txid;
        db->checkpoint.quiet_since = at;
    }
    return at - db->checkpoint.quiet_since >= FOLD_MS;
}

static void fold(struct db *db)
{
    const struct upkeep_wal_note *note;

    if (!is_quiet(db) || !may_checkpoint(db) || replica_is_folded(&db->replica)) {
        return;
    }
    note = *note_find(db->node->upkeep, db->name);
    if (note == NULL || now(db->node) >= note->until) {
        checkpoint_post(db);
    }
}

void upkeep_wal_tick(struct upkeep *u)
{
    for (struct db *db = u->node->dbs; db != NULL; db = db->next) {
        upkeep_wal(db);
        fold(db);
    }
    notes_prune(u, now(u->node));
}

void upkeep_notes_free(struct upkeep *u)
{
    while (u->notes != NULL) {
        note_remove(&u->notes);
    }
}
