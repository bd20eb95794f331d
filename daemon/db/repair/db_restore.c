/* Files of a database that somebody has deleted, moved away or replaced: rm app.db, or an
 * mv of all of them, on one node.
 *
 *  - each LOOK_MS a look whether they are where they were opened; and whether somebody has
 *    written to them, which is db_overwritten.c's; and whether their mode has changed.
 *    Whatever writes to them or closes them looks for itself (lib/replica/replica_own.c)
 *  - no: nothing more is applied to them; the client that has the fence ends
 *  - the worker writes the content to new files, out of the old ones that are open here
 *    (lib/replica/replica_restore.c): no other node is needed, and a cluster of one has none
 *
 * Whoever has the old files open is told by the extension to open the database again.
 *
 * Failure modes: no space: one line, and tried again each RETRY_MS; the old files stay open.
 * A page is damaged: resync repairs it in the old files first; where there is no other node,
 * it is tried again for ever, as they are all there is. */
#include <stdlib.h>

#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/db/db_impl.h"
#include "daemon/db/read_lease.h"
#include "daemon/db/files/db_perms.h"

#define LOOK_MS 250 /* for each CATALOG_FEW that are open */
#define RETRY_MS 1000

/* ---- Putting them back ------------------------------------------------------------ */

static void restore_run(struct job *job)
{
    struct db_job *j = (struct db_job *)job;

    j->rc = replica_restore(&j->db->replica, j->kept, sizeof j->kept);
}

static void open_later(struct db *db)
{
    db->files.displaced = false;
    db->why[0] = '\0';
    db->retry_at = db_now(db);
    db_set_state(db, DB_IS_OPENING);
}

void db_restore_failed(struct db *db, int rc)
{
    if (!db->files.restore_failing) {
        log_error("files_not_restored", "db=%s reason=%s text=%s hint=%s", log_db(db->name),
                  log_quote(flo_strerror(rc)), log_quote(db->replica.errmsg),
                  log_quote("its files were removed or overwritten; do not stop this node: it "
                            "still has the content and is retrying"));
    }
    db->files.restore_failing = true;
    db->files.look_at = db_now(db) + RETRY_MS;
}

static void restore_done(struct job *job)
{
    struct db_job *j = (struct db_job *)job;
    struct db *db = j->db;
    int rc = j->rc;

    db_done(db, DB_FOR_RESTORE);
    if (j->kept[0] != '\0') {
        log_warn("database_kept", "db=%s file=%s hint=%s", log_db(db->name), log_quote(j->kept),
                 log_quote("someone replaced this database's file; this is a copy of their file"));
    }
    free(j);
    if (db->state == DB_IS_DROPPED) {
        return;
    }
    if (rc == FLO_OK) {
        db->files.displaced = db->files.restore_failing = false;
        db->retry_at = 0;
        db->entry.reached = (struct db_reached){0}; /* to be noted in the new files */
        log_info("files_restored", "db=%s", log_db(db->name));
        db_moved(db);
    } else if (db->replica.impl == NULL) {
        open_later(db); /* they are there */
    } else if (rc == FLO_CORRUPT && !db_is_only_copy(db)) {
        db_desync(db, "unreadable");
    } else {
        db_restore_failed(db, rc);
    }
}

static void restore(struct db *db)
{
    if (db_claim(db, DB_FOR_RESTORE)) {
        worker_post(&db->worker, &db_job_new(db, restore_run, restore_done)->job);
    }
}

/* ---- Looking ------------------------------------------------------------------------- */

static void look_run(struct job *job)
{
    struct db_job *j = (struct db_job *)job;
    struct replica *r = &j->db->replica;

    if (r->impl != NULL && !replica_follow_mode(r)) {
        log_warn("mode_not_followed", "db=%s hint=\"this daemon may not change the group or mode "
                 "of the files beside the database: as root, make them match the database's\"",
                 log_db(j->db->name));
    }
    j->perms_hash = db_perms_hash(j->db);
    j->files = r->impl != NULL ? replica_look(r) : FILES_OURS;
    j->is_denied = r->impl != NULL && replica_is_denied(r);
}

static void look_done(struct job *job)
{
    struct db_job *j = (struct db_job *)job;

    j->db->files.looking = false;
    j->db->files.is_denied = j->is_denied;
    if (j->files == FILES_OURS) {
        db_perms_seen(j->db, j->perms_hash);
    }
    db_files_found(j->db, j->files);
    free(j);
}

void db_files_found(struct db *db, enum files_state files)
{
    if (db->state != DB_IS_GOOD || db->files.displaced) {
        return;
    }
    switch (files) {
        case FILES_OURS:
            return;
        case FILES_TOUCHED:
            db_check_touched(db);
            return;
        case FILES_OVERWRITTEN:
            db_overwritten(db);
            return;
        case FILES_DISPLACED:
            db_report_removed(db);
            break;
        case FILES_MISREAD:
            log_warn("files_renewed", "db=%s hint=%s", log_db(db->name),
                     log_quote("its files are recreated, because connections may have cached what "
                               "another program wrote to them: applications must reconnect"));
            break;
    }
    db->files.displaced = true;
    read_lease_shut(db->node->read_lease, db->name);
    db->files.look_at = 0;
}

bool db_awaits_files(struct db *db)
{
    bool files_stay = !db_has_job(db) || db->use.owner == DB_FOR_APPLY;

    if (db->applied.checksum == 0) {
        return db->fsm.txid > 0 && (db->state == DB_IS_DESYNCED || db->state == DB_IS_RESYNCING);
    }
    if (db->state != DB_IS_GOOD) {
        return false;
    }
    if (!db->files.displaced && files_stay && !replica_in_place(&db->replica)) {
        db->files.look_at = 0;
        return true;
    }
    return db->files.displaced;
}

void db_save_files(struct db *db)
{
    struct replica *r = &db->replica;
    char kept[sizeof r->kept];
    int rc;

    if (r->impl == NULL || r->state != REPLICA_GOOD || replica_in_place(r) ||
        db_inode(db->node->settings.dir, "/flotilla.id") == 0) { /* the whole node is gone */
        return;
    }
    db_log_removed(db);
    rc = replica_restore(r, kept, sizeof kept);
    if (rc != FLO_OK) {
        log_error("files_not_restored", "db=%s reason=%s hint=%s", log_db(db->name),
                  log_quote(flo_strerror(rc)),
                  log_quote("this node will fetch the files from another node at its next start"));
    }
}

void db_look_for_files(struct db *db)
{
    if (db->files.overwritten && db->state == DB_IS_OPENING) {
        db_await_writer(db);
        return;
    }
    if (db->state != DB_IS_GOOD || db_now(db) < db->files.look_at || db->files.looking) {
        return;
    }
    if (db->files.displaced) {
        restore(db);
        return;
    }
    db->files.look_at = db_now(db) + (uint64_t)LOOK_MS * (1 + db->node->catalog->n_open / CATALOG_FEW);
    if (db_reopen_if_filled(db)) {
        return;
    }
    db->files.looking = true;
    node_run_short(db->node, &db->worker, &db_job_new(db, look_run, look_done)->job);
}
