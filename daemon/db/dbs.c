/* What the tick and the members do to all databases that are awake. */
#include "lib/base/error.h"
#include "daemon/base/module.h"
#include "daemon/db/db.h"
#include "daemon/db/repair/resync.h"

void dbs_close(struct node *n)
{
    for (struct db *db = n->dbs, *next; db != NULL; db = next) {
        next = db->next;
        db_close(db);
    }
}

static void tick(struct node *n)
{
    for (struct db *db = n->dbs, *next; db != NULL; db = next) {
        next = db->next;
        if (db->state == DB_IS_DROPPED) {
            db_close(db);
        } else {
            db_retry(db);
        }
    }
}

/* The source of a resync needs no ticks, and on a thin link a busy node's heartbeats would crowd
 * out the pages. */
static bool db_is_busy(const struct db *db)
{
    return db->state != DB_IS_GOOD || !position_equal(db->applied, db->fsm) ||
           db->lockq.holder != 0 || db->lockq.n_waiters > 0 ||
           (db->use.n_readers > 0 && resync_idle(db->node)) || db->adoption.seed != NULL || db->files.displaced;
}

static bool is_busy(const struct node *n)
{
    for (const struct db *db = n->dbs; db != NULL; db = db->next) {
        if (db_is_busy(db)) {
            return true;
        }
    }
    return n->catalog->n_files[ROW_GOOD] < n->catalog->rows.n;
}

static void learn(struct node *n, uint32_t, const struct wire_msg *m)
{
    struct record rec;
    struct db *db;

    if (record_decode(m->entry.record.data, m->entry.record.len, &rec) !=
            FLO_OK ||
        rec.kind != RECORD_TRANSACTION) {
        return; /* raft brings it as well */
    }
    db = db_find(n, rec.db);
    if (db != NULL && n->replayed && life_allows(m->of, db_life(db))) {
        db_learn(db, &rec, m->entry.record.data, m->entry.record.len);
    }
}

const struct module db_module = {.tick = tick, .is_busy = is_busy, .hear[MSG_ENTRY] = learn};
