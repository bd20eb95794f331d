/* See db_damage.h.
 *
 * The last node to find a corrupt page goes on reporting a healthy replica, because it can repair
 * the others' different pages (scrub.h). A resync that fails there shows both ends that it cannot. */
#include "daemon/db/repair/db_damage.h"

#include <stdlib.h>

#include "daemon/db/repair/db_copies.h"
#include "daemon/db/db_impl.h"
#include "daemon/db/repair/resync.h"

bool db_has_met_corruption(const struct db *db)
{
    const struct corruption *found = &db->scrub.found;

    return db->fsm.txid > 0 && (found->page != 0 || found->is_unreadable || found->bad_source != 0);
}

enum db_damage db_damage(const struct db *db)
{
    const struct corruption *found = &db->scrub.found;
    const struct node *n = db->node;
    enum db_damage damage = DB_DAMAGED;
    struct db_copies copies;

    if (!db_has_met_corruption(db) || !n->replayed || !n->view.ready ||
        (found->bad_source == 0 && resync_has_source(db))) {
        return DB_NOT_DAMAGED;
    }
    db_copies_look(db, &copies);
    for (const struct db_copy *c = copies.of; c < copies.of + copies.n; c++) {
        if (c->node == n->settings.id) {
            if (c->kind == COPY_GOOD && copies.n > 1 && !found->has_failed_as_source) {
                return DB_NOT_DAMAGED;
            }
        } else if (c->kind == COPY_GOOD && c->node != found->bad_source) {
            return DB_NOT_DAMAGED;
        } else if (c->kind == COPY_UNHEARD) {
            damage = DB_MAYBE_DAMAGED;
        }
    }
    return damage;
}

bool db_awaits_choice(const struct db *db)
{
    return db->state == DB_IS_SUSPECT && db->fsm.txid > 0 && db->adoption.seed == NULL &&
           db->undecided.copies[0] != '\0' && db->undecided.is_told;
}

bool db_is_beyond_repair(const struct db *db)
{
    struct db_copies copies;

    if (!db_awaits_choice(db)) {
        return db_damage(db) == DB_DAMAGED;
    }
    db_copies_look(db, &copies);
    for (unsigned i = 0; i < copies.n; i++) {
        if (copies.of[i].kind == COPY_GOOD || copies.of[i].kind == COPY_UNHEARD) {
            return false;
        }
    }
    return true;
}

/* ---- Keeping the files ------------------------------------------------------------- */

static bool may_be_last_copy(const struct db *db)
{
    return db_has_met_corruption(db) || db->scrub.found.is_inherited ||
           (db->state == DB_IS_DESYNCED && db->row->pages == PAGES_LOST && db->applied.txid != 0) ||
           (db->state == DB_IS_SUSPECT && db->undecided.copies[0] != '\0');
}

static void sync_run(struct job *job)
{
    (void)replica_sync_mark(&((struct db_job *)job)->db->replica); /* the replica records a failed sync */
}

static void sync_done(struct job *job)
{
    free(job);
}

/* Files that are not open may be another database's, and nothing new is known of them. */
void db_mark_damage(struct db *db)
{
    if (db->state == DB_IS_OPENING || db->state == DB_IS_DROPPED || db->removal.keeps_files == may_be_last_copy(db)) {
        return;
    }
    db->removal.keeps_files = !db->removal.keeps_files;
    replica_mark_damage(db->node->settings.dir, db->name, db->removal.keeps_files);
    worker_post(&db->worker, &db_job_new(db, sync_run, sync_done)->job);
}
