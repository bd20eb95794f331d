/* A file that somebody puts in the place of a database that is new or empty on this node.
 *
 * The name may be known before the file is complete: this node is adopting it, another node got
 * the same template a moment earlier, or a first transaction was rolled back. Once the file is
 * finished it is opened as content of no known position. It then finds itself in the log, goes to
 * the other nodes (seed.c), or is set aside. */
#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/directory/newfile.h"
#include "daemon/base/node.h"
#include "daemon/db/db_impl.h"

int db_open_finished(struct db *db, struct db_job *j)
{
    const char *dir = db->node->settings.dir, *why = NULL;
    struct replica *r = &db->replica;
    int rc;

    if (j->repeats && !db_has_own_files(db)) {
        return FLO_EXISTS; /* see db_remove.c */
    }
    if (j->replayed) { /* until then, the folder may be newer than the database */
        db_remove_empty_folder(dir, db->name);
    }
    if (replica_is_of_other_name(dir, db->name) && db_place_obstacle(dir, db->name) == NULL) {
        rc = replica_disown(r, dir, db->name);
        if (rc != FLO_OK) {
            return rc;
        }
    }
    /* A file that was cut short must not keep the cluster's content away: a resync sets it aside. */
    if (newfile_look(dir, db->name, j->is_wanted, &why) == FLO_BUSY &&
        !(why == newfile_cut_short && j->has_source)) {
        j->unfinished = why;
        return FLO_BUSY;
    }
    rc = db_open_files(db, j);
    if (rc == FLO_OK && j->is_unwritten) {
        replica_blank_is_content(r);
    }
    if (rc == FLO_OK && r->state == REPLICA_SUSPECT && r->was_at == 0 && !j->has_source &&
        replica_is_short(r)) {
        replica_close(r);
        j->unfinished = "being written";
        return FLO_BUSY;
    }
    return rc;
}

static bool is_filled(const struct db *db)
{
    return db->applied.txid == 0 && db->state == DB_IS_GOOD && !db_has_job(db) &&
           replica_is_overtaken(&db->replica);
}

bool db_reopen_if_filled(struct db *db)
{
    if (!db->node->settings.adopt || db->files.displaced || !is_filled(db)) {
        return false;
    }
    db_reopen(db);
    return true;
}

bool db_want_file(struct db *db)
{
    bool was_filled = is_filled(db);

    db->opening.is_wanted = was_filled || db->state == DB_IS_OPENING;
    if (was_filled) {
        (void)db_reopen_if_filled(db);
    }
    return was_filled || db->opening.unfinished != NULL;
}

static uint64_t inode_at(const struct node *n, const char *name)
{
    char path[DB_PATH_BYTES];

    db_path(path, n->settings.dir, name, "");
    return db_inode(path, "");
}

bool db_holds_file(const struct node *n, const char *name)
{
    uint64_t inode = inode_at(n, name);

    for (const struct db *db = n->dbs; db != NULL && inode != 0; db = db->next) {
        bool is_open = db->state != DB_IS_OPENING && db->state != DB_IS_CLOSED;

        /* On another file system the same number is another file, which is still in its place. */
        if (is_open && db->inode == inode && (db_is_dropped(db) || inode_at(n, db->name) != inode)) {
            return true;
        }
    }
    return false;
}
