/* See db_facts.h. */
#include "daemon/db/db_facts.h"

#include "daemon/base/module.h"
#include "daemon/db/repair/db_damage.h"
#include "daemon/db/db_impl.h"

static enum replica_access access_while_opening(const struct db *db)
{
    if (db->opening.unfinished != NULL) {
        return ACCESS_UNFINISHED;
    }
    if (db->files.overwritten) {
        return ACCESS_OVERWRITTEN;
    }
    if (db_is_waking(db)) {
        return db_is_unchecked(db) ? ACCESS_UNCHECKED : ACCESS_ASLEEP;
    }
    return db->opening.error[0] != '\0' ? ACCESS_FAILED : ACCESS_NORMAL;
}

static enum replica_access access_of(const struct db *db)
{
    if (db->state == DB_IS_OPENING) {
        return access_while_opening(db);
    }
    if (db->files.displaced) {
        return db->files.restore_failing ? ACCESS_FAILED : ACCESS_DISPLACED;
    }
    if (db->pending.disk_full) {
        return ACCESS_FULL;
    }
    return db->files.is_denied ? ACCESS_DENIED : ACCESS_NORMAL;
}

static enum replica_place place_of(const struct db *db)
{
    if (db->applied.txid > db->fsm.txid) {
        return db->entry.proven || db->node->is_stalled ? PLACE_AHEAD : PLACE_UNPROVEN;
    }
    if (db->applied.txid < db->fsm.txid) {
        return db->entry.strayed ? PLACE_STRAYED : PLACE_BEHIND;
    }
    return PLACE_LEVEL;
}

struct replica_facts db_own_facts(const struct db *db)
{
    return (struct replica_facts){.state = db->state,
                                  .access = access_of(db),
                                  .place = place_of(db),
                                  .pages = db->row != NULL ? db->row->pages : PAGES_HERE,
                                  .is_seeding = db->adoption.seed != NULL,
                                  .is_seed_synced = db_is_durable_part(db),
                                  .may_be_identified = !db->node->replayed || db->use.owner != DB_NOBODY,
                                  .is_unopenable = db->lack.is_unopenable,
                                  .has_corrupt_page = db->scrub.unrepaired,
                                  .is_overdue = db->progress.is_overdue};
}

enum db_health db_health(const struct db *db)
{
    return judge_replica(db_own_facts(db)).health;
}

/* Until an adoption is complete, the others have only an empty database. */
static bool has_good_peer(const struct db *db)
{
    const struct peers *peers = db->node->peers;
    struct peer_db d;

    if (db->adoption.seed != NULL || (db->opening.unfinished != NULL && db_lacks_content(db))) {
        return false;
    }
    for (const struct peer *p = peers->list; p < peers->list + peers->n; p++) {
        if (p->link != NULL && db_on_peer(p, db, true, &d) && d.health <= DB_LAGGING &&
            strcmp(p->troubles.stuck, catalog_label(db->node->catalog, db->name)) != 0) {
            return true;
        }
    }
    return false;
}

struct replica_facts db_facts(const struct db *db)
{
    struct replica_facts f = db_own_facts(db);
    enum db_damage damage = db_damage(db);
    enum db_loss loss = db_loss(db);

    if (damage != DB_NOT_DAMAGED) {
        f.elsewhere = damage == DB_DAMAGED ? ELSEWHERE_DAMAGED : ELSEWHERE_MAYBE_DAMAGED;
    } else if (loss != DB_NOT_LOST) {
        f.elsewhere = loss == DB_LOST ? ELSEWHERE_LOST : ELSEWHERE_MISSING;
    } else if (db->state == DB_IS_SUSPECT && db->undecided.copies[0] != '\0') {
        f.elsewhere = ELSEWHERE_UNDECIDED;
    } else if (has_good_peer(db)) {
        f.elsewhere = ELSEWHERE_GOOD;
    }
    return f;
}

struct replica_facts db_facts_asleep(const struct catalog *c, const struct db_row *row)
{
    switch (row->files) {
        case ROW_GOOD:
            return (struct replica_facts){.state = DB_IS_GOOD};
        case ROW_UNCHECKED:
            return (struct replica_facts){
                .state = DB_IS_OPENING, .access = ACCESS_UNCHECKED, .is_overdue = c->sweep_progress.is_overdue};
        default:
            return (struct replica_facts){.state = DB_IS_OPENING, .access = ACCESS_OUTDATED};
    }
}

/* ---- Time limits --------------------------------------------------------------------------- */

/* Without a leader nothing can be expected to move, and the node is not ready anyway. */
static void watch(struct progress *p, const struct node *n, bool has_moved, uint64_t next_mark)
{
    uint64_t now = uv_now(n->loop);

    if (has_moved || p->since == 0 || !n->view.ready) {
        *p = (struct progress){.mark = next_mark, .since = now};
    }
    p->is_overdue = now - p->since >= PASSING_MS;
}

/* A busy replica may never be level with the log. But each must reach where the other was. */
static void watch_replica(struct db *db)
{
    uint64_t applied = db->applied.txid, logged = db->fsm.txid, mark = db->progress.mark;
    bool has_arrived = db->state == DB_IS_GOOD && !db->files.displaced && db->row->pages == PAGES_HERE &&
                       applied >= mark && logged >= mark;

    watch(&db->progress, db->node, db->adoption.seed != NULL ? logged != mark : has_arrived,
          applied > logged ? applied : logged);
}

/* At each tick: find out which passing states have lasted too long. */
static void dbs_watch_progress(struct node *n)
{
    struct progress *sweep = &n->catalog->sweep_progress;
    size_t left = n->catalog->n_files[ROW_UNCHECKED];

    for (struct db *db = n->dbs; db != NULL; db = db->next) {
        watch_replica(db);
    }
    watch(sweep, n, left == 0 || left != sweep->mark || n->refuses, left);
}

const struct module db_facts_module = {.tick = dbs_watch_progress};
