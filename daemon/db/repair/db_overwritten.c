/* Files of a database that another program writes to, in place, while they are open here:
 * cp backup.db app.db, rsync --inplace, cat. (One that renames a file to app.db replaces it:
 * db_restore.c.)
 *
 *  - the look of db_restore.c finds that somebody may have written
 *  - the worker compares the pages with their hashes, a piece at a time. All right: it was
 *    a touch, and nobody is told
 *  - else readers wait, until nobody has written for QUIET_MS
 *  - the WAL may have all that is gone from the file: then the content is right again
 *  - else the files are opened as they are, without our own WAL. So the copy is content of no
 *    known position, and goes the way of what was changed while the node was down: it is set
 *    aside, and the database repaired from another node. A cluster of one takes it over
 *
 * Failure modes: a client is in a write transaction: its COMMIT is refused, and until it has
 * ended the files stay as they are. The writing does not end: nor does the wait. */
#include <stdlib.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/db/db_impl.h"

#define CHECK_MS 50 /* others wait for the worker */
#define LOOK_MS 250
#define QUIET_MS 1000

/* ---- Is it so? ----------------------------------------------------------------- */

static void check_run(struct job *job)
{
    struct db_job *j = (struct db_job *)job;
    struct replica *r = &j->db->replica;

    j->rc = !replica_is_touched(r) ? FLO_OK : replica_check_touched(r, CHECK_MS);
}

static void check_done(struct job *job)
{
    struct db_job *j = (struct db_job *)job;
    struct db *db = j->db;
    int rc = j->rc;

    free(j);
    db->files.looking = false;
    if (db->state != DB_IS_GOOD) {
        return;
    }
    if (rc == FLO_TIMEOUT) {
        db_check_touched(db);
    } else if (rc == FLO_CORRUPT) {
        db_overwritten(db);
    }
}

void db_check_touched(struct db *db)
{
    db->files.looking = true;
    worker_post(&db->worker, &db_job_new(db, check_run, check_done)->job);
}

/* ---- It is --------------------------------------------------------------------- */

void db_overwritten(struct db *db)
{
    log_warn("files_overwritten", "db=%s hint=%s", log_db(db->name),
             log_quote(db_is_only_copy(db)
                           ? "another program (cp, rsync?) is writing to this database's files, so "
                             "readers must wait. No other node has the old content: unless the WAL "
                             "still has it, the new content becomes the database. To restore a "
                             "backup, use flotilla restore"
                           : "another program (cp, rsync?) is writing to this database's files. "
                             "Readers wait until it is repaired from another node; the program's "
                             "data is kept beside it. To restore a backup, use flotilla restore"));
    db->files.overwritten = true;
    db->files.written_at = db_now(db);
    db->files.look_at = 0;
    db_set_state(db, DB_IS_OPENING);
    db_tell(db);
}

static void let_go_run(struct job *job)
{
    struct db_job *j = (struct db_job *)job;

    j->rc = replica_let_go(&j->db->replica, &j->copied);
}

static void let_go_done(struct job *job)
{
    struct db_job *j = (struct db_job *)job;
    struct db *db = j->db;
    int rc = j->rc;

    db->files.copied = rc == FLO_OK && j->copied;
    free(j);
    db_done(db, DB_FOR_LET_GO);
    if (db->state != DB_IS_OPENING) {
        return;
    }
    if (rc != FLO_OK && db->replica.impl != NULL) {
        if (rc != FLO_BUSY) {
            db_restore_failed(db, rc);
        }
        return; /* tried again */
    }
    db->files.overwritten = db->files.restore_failing = false;
    if (db->replica.impl != NULL) {
        db_moved(db);
        return;
    }
    /* A reader may have reported the other program's bytes as a corrupt page of the WAL, which is now discarded. */
    if (db->scrub.found.page != 0 && !db->scrub.found.is_in_file) {
        scrub_forget(&db->scrub);
    }
    db_open(db);
}

/* Does anybody still write? */
static void hide_run(struct job *job)
{
    struct db_job *j = (struct db_job *)job;

    replica_hide(&j->db->replica);
    j->writing = replica_writing(&j->db->replica);
}

static void hide_done(struct job *job)
{
    struct db_job *j = (struct db_job *)job;
    struct db *db = j->db;

    db->files.looking = false;
    if (j->writing != db->files.writing) {
        db->files.writing = j->writing;
        db->files.written_at = db_now(db);
    }
    free(j);
}

void db_await_writer(struct db *db)
{
    if (db->files.looking || db_has_job(db) || db_now(db) < db->files.look_at) {
        return;
    }
    db->files.look_at = db_now(db) + LOOK_MS;
    if (db_now(db) - db->files.written_at >= QUIET_MS && db_claim(db, DB_FOR_LET_GO)) {
        worker_post(&db->worker, &db_job_new(db, let_go_run, let_go_done)->job);
    } else {
        db->files.looking = true;
        worker_post(&db->worker, &db_job_new(db, hide_run, hide_done)->job);
    }
}
