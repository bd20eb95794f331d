/* Whose the files are, and their end.
 *
 * A name may have several databases, one after the other, and each node comes to each
 * DROP and CREATE in its own time: one that was away, or starts and replays its log,
 * when the others have long gone on. The position file says by which CREATE the files
 * were made (lib/replica/replica_remove.c):
 *
 *   of this database, or not known   opened
 *   of an earlier one                removed, and made anew
 *   of another history's             kept, and made anew: the same index, but another term
 *   of a later one                   left alone: the log will come to its CREATE
 *
 * A restart repeats the CREATE and DROP of databases that are long gone, and by then the name may be a
 * user's file, link, folder or restored backup. So while the log is repeated, only files that this
 * node has had open are opened or removed.
 *
 * Removing deletes names. Whoever has the files open, this node's own backups and a client
 * in its transaction among them, goes on with what it has; the next database of that
 * name is opened as soon as the names are free.
 *
 * Failure modes: the files cannot be had, or what somebody wrote to them cannot be set
 * aside (the disk is full): one line, and tried again each RETRY_MS; the next database of
 * that name waits. Killed in between: found again at the next start. */
#include <stdlib.h>
#include <string.h>

#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/db/db_impl.h"
#include "daemon/db/files/db_perms.h"
#include "daemon/db/files/new_files.h"
#include "daemon/members/peers.h"

#define OPEN_WAIT_MS 500 /* for fence and WRITE lock; then again */
#define RETRY_MS 1000

bool db_repeats_log(const struct db *db)
{
    return !db->node->replayed && raft_last_applied(&db->node->raft) < db->node->start_index;
}

/* A link in a folder's place may lead to another database's files. */
bool db_has_own_files(const struct db *db)
{
    const char *dir = db->node->settings.dir;

    return db_place_obstacle(dir, db->name) == NULL && db_has_position_file(dir, db->name) &&
           !replica_is_copy(dir, db->name);
}

/* ---- Opening --------------------------------------------------------------------- */

static void log_kept(const struct db *db, const char *kept, bool is_damaged, bool strayed)
{
    if (kept[0] != '\0' && is_damaged) {
        log_warn("database_kept", "db=%s file=%s hint=%s", log_db(db->name), log_quote(kept),
                 log_quote("the database was damaged when it was dropped or restored; sqlite3's "
                           ".recover may salvage rows from this file"));
    } else if (kept[0] != '\0') {
        log_warn("database_kept", "db=%s file=%s hint=%s", log_db(db->name), log_quote(kept),
                 log_quote(strayed ? "this node was restored from a later copy "
                                     "than the others, which lack this database or "
                                     "this version of it, so this copy is kept"
                                   : "the database was dropped, but its file here was a copy or had unreplicated "
                                     "changes, so it is kept; 'flotilla import' brings it back"));
    }
}

int db_open_files(struct db *db, const struct db_job *j)
{
    const struct node *n = db->node;
    const char *dir = n->settings.dir;
    struct life there = replica_life(dir, db->name, n->identity);
    bool is_rival = life_is_rival(there, db_life(db)), strayed = j->strayed || is_rival;
    char kept[sizeof j->kept] = "";
    int rc;

    if (there.index > db->created && db->created != 0 && !j->replayed) {
        return FLO_EXISTS;
    }
    perms_step_make_file(j->perms);
    rc = replica_open_guarded(&db->replica, dir, db->name, OPEN_WAIT_MS, &db->sleep.guard);
    if (rc == FLO_OK && there.index != 0 && (there.index < db->created || is_rival) && db->created_exact) {
        db->replica.has_lost_commits = strayed;
        db->replica.foreign |= strayed || replica_is_copy(dir, db->name);
        rc = replica_discard(&db->replica, kept, sizeof kept);
        log_kept(db, kept, db->replica.was_damaged, strayed);
        replica_close(&db->replica);
        perms_step_make_file(j->perms);
        rc = rc != FLO_OK ? rc : replica_open(&db->replica, dir, db->name,
                                              OPEN_WAIT_MS);
    }
    if (rc == FLO_OK) {
        rc = replica_set_life(&db->replica, db->created_exact ? db_life(db) : (struct life){0}, n->identity);
    }
    if (rc != FLO_OK) {
        replica_close(&db->replica);
    }
    return rc;
}

const struct db *db_leaving(const struct node *n, const char *name)
{
    const struct db *db = n->dbs;

    while (db != NULL && !(db_is_leaving(db) && strcmp(db->name, name) == 0)) {
        db = db->next;
    }
    return db;
}

/* ---- Removing -------------------------------------------------------------------- */

void removal_enter(struct db_removal *r, enum removal_stage stage)
{
    static const unsigned moves[] = {
        [REMOVAL_NONE] = 1u << REMOVAL_OVER,
        [REMOVAL_OVER] = 1u << REMOVAL_WAITS,
        [REMOVAL_WAITS] = 1u << REMOVAL_RUNS,
        [REMOVAL_RUNS] = 1u << REMOVAL_WAITS | 1u << REMOVAL_OVER,
    };

    assert(moves[r->stage] >> stage & 1);
    r->stage = stage;
}

static int discard(struct db_job *j)
{
    struct replica *r = &j->db->replica;

    if (j->db->removal.keeps_files && replica_in_place(r)) {
        int rc = replica_keep_files(j->db->node->settings.dir, r->name, j->kept, sizeof j->kept);

        return rc == FLO_OK || rc == FLO_NOTFOUND ? replica_unlink(r) : rc;
    }
    r->has_lost_commits = j->strayed;
    r->foreign |= j->strayed || j->db->removal.keeps_files; /* it is set aside, too */
    return replica_discard(r, j->kept, sizeof j->kept);
}

/* Of one that is closed, or was never opened. */
static int remove_closed(struct db_job *j)
{
    struct db *db = j->db;
    const struct node *node = db->node;
    const char *dir = node->settings.dir, *obstacle = db_place_obstacle(dir, db->name);
    struct replica *r = &db->replica;
    int rc;

    if (j->repeats ? !db_has_own_files(db) : obstacle != NULL && !db_has_position_file(dir, db->name)) {
        return FLO_OK;
    }
    if (db->removal.kind == REMOVE_OWN_ONLY || obstacle == db_is_folder || obstacle == db_is_link) {
        return replica_disown(r, dir, db->name);
    }
    if (db->removal.kind == REMOVE_UNKNOWN && !j->strayed) {
        return replica_clear(r, dir, db->name, node->identity, j->kept, sizeof j->kept);
    }
    if (db->created != 0 &&
        replica_life(dir, db->name, node->identity).index > db->created) {
        return FLO_OK; /* of a later one */
    }
    rc = replica_open(r, dir, db->name, OPEN_WAIT_MS);
    if (rc == FLO_OK) {
        r->foreign |= replica_is_copy(dir, db->name);
        rc = discard(j);
        replica_close(r);
    }
    return rc;
}

static void remove_run(struct job *job)
{
    struct db_job *j = (struct db_job *)job;

    replica_guard_release(&j->db->sleep.guard);
    j->rc = j->db->replica.impl != NULL ? discard(j) : remove_closed(j);
}

static void remove_done(struct job *job)
{
    struct db_job *j = (struct db_job *)job;
    struct db *db = j->db;
    int rc = j->rc;

    removal_enter(&db->removal, rc == FLO_OK ? REMOVAL_OVER : REMOVAL_WAITS);
    log_kept(db, j->kept, db->removal.keeps_files || db->replica.was_damaged, j->strayed);
    new_files_see_kept(db->node->new_files, j->kept);
    free(j);
    if (rc == FLO_OK) {
        if (db->removal.kind == REMOVE_DROPPED) {
            log_info("database_removed", "db=%s", log_db(db->name));
        }
        if (db->removal.has_leftovers && !db->node->closing) {
            db_remove_left(db->node, db->name, false);
        }
        db->node->peers->tick_at = 0; /* the drop waits for this node's next report */
        node_tick_soon(db->node);
        db_close(db);
        return;
    }
    if (db->retry_at == 0) {
        log_warn("database_not_removed", "db=%s reason=%s text=%s hint=%s",
                 log_db(db->name), log_quote(flo_strerror(rc)),
                 log_quote(db->replica.errmsg),
                 log_quote("the database was dropped, but its files could not be "
                           "removed yet; retrying"));
    }
    db->retry_at = db_now(db) + RETRY_MS;
}

/* On this thread if it is quick and the worker idle: whoever opens the name next finds
 * no file. */
void db_remove_files(struct db *db, bool open)
{
    struct db_job *j;

    if (db->removal.stage != REMOVAL_WAITS || db->use.owner == DB_FOR_END || db_now(db) < db->retry_at) {
        return;
    }
    removal_enter(&db->removal, REMOVAL_RUNS);
    j = db_job_new(db, remove_run, remove_done);
    j->repeats = db->removal.spares_copies = db_repeats_log(db);
    j->strayed = db_has_strayed(db);
    if (open && worker_idle(&db->worker) && db->replica.impl != NULL &&
        replica_look(&db->replica) == FILES_OURS) {
        node_run_short(db->node, &db->worker, &j->job);
    } else {
        worker_post(&db->worker, &j->job);
    }
}

/* ---- What was left ------------------------------------------------------------------ */

/* Only the first scan after a start reports leftover files; later scans would adopt them. A replayed DROP
 * leaves them alone, so if one is running, remove_done calls this again. */
void db_remove_left(struct node *n, const char *name, bool keeps_content)
{
    bool is_in_use = catalog_find(n->catalog, name) != NULL;
    struct db *db;

    for (db = n->dbs; db != NULL; db = db->next) {
        if (strcmp(db->name, name) == 0) {
            db->removal.has_leftovers |= db->removal.spares_copies && !keeps_content;
            is_in_use |= db_is_leaving(db) || !db->removal.has_leftovers;
        }
    }
    if (!is_in_use && db_new(n, name, &db) == FLO_OK) {
        log_info("database_unknown", "db=%s hint=%s", log_db(name),
                 log_quote("the cluster has no such database: leftovers of a dropped one are "
                           "removed, but a file that someone put here is kept"));
        db->removal.kind = keeps_content ? REMOVE_OWN_ONLY : REMOVE_UNKNOWN;
        db_drop(db);
    }
}
