/* Files that somebody deleted while this node did not have them open.
 *
 * The replica is opened empty, and the log or a resync fills it. If the files were deleted on all
 * nodes, the database is *lost*: it stays DESYNCED until somebody restores or drops it. No other
 * node could serve it, so this one stays ready for the other databases. */
#include <stdio.h>

#include "lib/directory/db_place.h"
#include "lib/format/posfile.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/db/repair/db_copies.h"
#include "daemon/db/repair/db_damage.h"
#include "daemon/db/db_impl.h"
#include "daemon/db/log/db_lack.h"

#define TEXT_BYTES (2 * DB_ARGUMENT_BYTES + 200)

static const char *removed_text(const struct db *db, char text[TEXT_BYTES])
{
    char argument[DB_ARGUMENT_BYTES];

    snprintf(text, TEXT_BYTES, "its files were deleted, moved or replaced, which does not remove a "
             "database. To remove it from all nodes: flotilla drop %s",
             db_argument(db->name, argument));
    return text;
}

void db_log_removed(const struct db *db)
{
    char text[TEXT_BYTES];

    log_warn("files_removed", "db=%s hint=%s", log_db(db->name), log_quote(removed_text(db, text)));
}

void db_report_removed(struct db *db)
{
    char text[TEXT_BYTES];

    db_log_removed(db);
    events_add(&db->node->events, wall_ms(), EVENT_FILES_REMOVED, db->name, "%s",
               removed_text(db, text));
}

/* A directory that was copied while the node was down has other inodes throughout. */
bool db_file_is_gone(const struct db *db)
{
    char path[DB_PATH_BYTES];
    uint64_t inode;

    db_path(path, db->node->settings.dir, db->name, "");
    inode = db_inode(path, "");
    db_path(path, db->node->settings.dir, db->name, "-pos");
    return inode == 0 || (db->sleep.guard.stamp != 0 && inode != posfile_origin_of(path).inode);
}

bool db_had_files(const struct db *db)
{
    return db->sleep.guard.stamp != 0 || (db->row != NULL && db->row->files != ROW_GOOD &&
                                    db->created != 0 && db->created <= db->node->start_index);
}

/* The log has rebuilt the database only in part, for example up to a parcel that is long deleted. */
static bool is_incomplete_everywhere(const struct db *db)
{
    return db->row->pages == PAGES_LOST && uv_now(db->node->loop) - db->lack.lost_since >= LOST_MS &&
           !db_has_met_corruption(db);
}

enum db_loss db_loss(const struct db *db)
{
    struct db_copies c;
    unsigned n_empty = 0;

    if (db->state != DB_IS_DESYNCED || db->fsm.txid == 0 || db->use.owner != DB_NOBODY || !db->node->replayed ||
        (db->replica.state != REPLICA_PRISTINE && db->replica.state != REPLICA_GOOD)) {
        return DB_NOT_LOST;
    }
    db_copies_look(db, &c);
    for (unsigned i = 0; i < c.n; i++) {
        bool is_part = c.of[i].kind == COPY_USELESS && c.of[i].txid < db->fsm.txid && is_incomplete_everywhere(db);

        if (c.of[i].checksum != 0 && !is_part) {
            return DB_NOT_LOST;
        }
        n_empty += c.of[i].kind == COPY_USELESS;
    }
    if (n_empty <= c.n / 2) {
        return DB_NOT_LOST;
    }
    return n_empty == c.n ? DB_LOST : DB_MISSING;
}

static void report_lost(struct db *db)
{
    char argument[DB_ARGUMENT_BYTES], text[TEXT_BYTES];

    snprintf(text, sizeof text, "no node has its files. If you still need it, restore it from a "
             "backup, or from the history: flotilla restore %s --at %llu",
             db_argument(db->name, argument), (unsigned long long)db->fsm.txid);
    log_error("database_lost", "db=%s hint=%s", log_db(db->name), log_quote(text));
    events_add(&db->node->events, wall_ms(), EVENT_DATABASE_LOST, db->name, "%s", text);
}

/* Until the log is replayed, the database may be one that was dropped. */
void db_report_missing(struct db *db)
{
    if (db->files.was_removed && db->node->replayed && db->state != DB_IS_OPENING &&
        db->state != DB_IS_DROPPED) {
        db->files.was_removed = false;
        db_report_removed(db);
    }
    if (db->state == DB_IS_GOOD) {
        db->files.said_lost = false;
    } else if (!db->files.said_lost && db_loss(db) == DB_LOST) {
        db->files.said_lost = true;
        report_lost(db);
    }
}
