/* See db_lack.h. */
#include "daemon/db/log/db_lack.h"

#include "lib/base/error.h"
#include "daemon/db/db_impl.h"
#include "daemon/db/log/log_tail.h"
#include "daemon/db/parcels/parcels.h"
#include "daemon/db/repair/resync.h"
#include "daemon/db/upkeep.h"
#include "daemon/members/voters.h"
#include "daemon/raft/raft_guard.h"

#define SYNCS_MAX 4 /* at once: checkpoints wait for the same thread */
#define RETRY_MS 1000
#define UNOPENED_MS 3000
#define NEEDED_MS 500
#define BLOCKS_MS 10000 /* for a node that is only restarting to come back */

void db_lack(struct db *db)
{
    if (db->row != NULL) {
        catalog_lack(db->node->catalog, db->row, db->fsm.txid);
    }
}

/* ---- Counting again ------------------------------------------------------------------------ */

void db_synced(struct db *db, uint64_t txid)
{
    struct db_row *row = db->row;

    if (row == NULL || txid < row->needs_txid) {
        return;
    }
    row->needs_txid = 0;
    if (!parcels_are_awaited(db, txid)) {
        db->lack.keeps_log = false;
        catalog_set_pages(db->node->catalog, row, PAGES_HERE);
    }
}

void db_held_synced(struct db *db, struct position at)
{
    bool fits = at.txid != 0 && (at.txid != db->fsm.txid || at.checksum == db->fsm.checksum) && !db_has_strayed(db);

    db->lack.held_txid = fits ? at.txid : 0;
    if (fits) {
        db_synced(db, at.txid);
    }
}

static void sync_run(struct job *job)
{
    struct db_job *j = (struct db_job *)job;

    j->rc = replica_sync(&j->db->replica);
}

static void sync_done(struct job *job)
{
    struct db_job *j = (struct db_job *)job;
    struct db *db = j->db;

    db_read_end(db, DB_READER_SYNC);
    db->node->catalog->n_syncing--;
    db->lack.sync_at = j->rc == FLO_OK ? 0 : db_now(db) + RETRY_MS; /* checkpoint.c reports and mends that */
    if (j->rc == FLO_OK && db->state == DB_IS_GOOD) {
        db_synced(db, j->identity.txid);
        node_tick_soon(db->node); /* tells the leader */
    }
    free(j);
}

void db_sync_if_caught_up(struct db *db)
{
    struct catalog *c = db->node->catalog;
    struct db_job *j;

    if (db->applied.txid < db->row->needs_txid || db_now(db) < db->lack.sync_at || c->n_syncing == SYNCS_MAX ||
        !db_may_read(db, DB_READER_SYNC)) {
        return;
    }
    j = db_job_new(db, sync_run, sync_done);
    j->identity = db->applied;
    db->lack.sync_at = UINT64_MAX;
    c->n_syncing++;
    db_read_begin(db, DB_READER_SYNC);
    worker_post(&db->node->background, &j->job);
}

/* ---- Lost ---------------------------------------------------------------------------------- */

static bool needs_repair(const struct db *db)
{
    return db->state == DB_IS_DESYNCED || db->state == DB_IS_RESYNCING || db->state == DB_IS_SUSPECT ||
           db_cannot_open(db);
}

/* Reports older than `since` prove no lack. A file that is being adopted has no source until its last
 * part is committed. */
static bool is_lost(const struct db *db, uint64_t since)
{
    const struct node *n = db->node;
    unsigned lacking = voters_role(n, n->settings.id) == RAFT_VOTER;

    for (unsigned i = 0; i < n->peers->n; i++) {
        const struct peer *p = &n->peers->list[i];
        struct peer_db d;

        if (p->link == NULL || !db_on_peer(p, db, true, &d)) {
            continue;
        }
        if (d.health == DB_DESYNCED || p->id == db->scrub.found.bad_source) {
            lacking += voters_role(n, p->id) == RAFT_VOTER && p->reported_at >= since;
        } else if (d.health != DB_UNKNOWN) {
            return false;
        }
    }
    return lacking >= voters_majority(n) || db_lacks_content(db);
}

bool db_has_no_supplier(const struct db *db)
{
    uint64_t sure_at = db->lack.lost_since + LOST_MS;

    return (db->row->pages == PAGES_LOST && db_now(db) >= sure_at && is_lost(db, sure_at)) ||
           (db->state == DB_IS_SUSPECT && db_lacks_content(db) && !resync_has_source(db)) ||
           (db->scrub.unrepaired && db->scrub.found.has_failed_as_source) || log_tail_drops(db) ||
           raft_guard_has(db->node->guard, db->lack.drop);
}

/* The file that this node is sending has every part that the log can name. Until the log is replayed,
 * seed.c has not begun. */
static bool is_adopting(const struct db *db)
{
    return db_is_durable_part(db) || (!db->node->replayed && db_may_claim(db, DB_FOR_IDENTIFY) &&
                                      db->replica.foreign && db_lacks_content(db));
}

/* Files that cannot be opened rebuild nothing, whatever they hold. */
static void look_at_files(struct db *db)
{
    if (db->lack.unopened_since == 0 || !db_cannot_open(db) || db_lacks_content(db)) {
        db->lack.unopened_since = db_now(db);
    }
    db->lack.is_unopenable = db_now(db) - db->lack.unopened_since >= UNOPENED_MS;
    if (db->lack.is_unopenable) {
        db_lack(db);
    }
}

static void look_at(struct db *db)
{
    enum row_pages pages = needs_repair(db) && !db->lack.is_intact && is_lost(db, 0) ? PAGES_LOST : PAGES_LACKING;

    if (db->row->pages != pages) {
        db->lack.lost_since = db_now(db);
        catalog_set_pages(db->node->catalog, db->row, pages);
    }
    if (is_adopting(db)) {
        db_synced(db, db->fsm.txid);
    } else if (db->row->needs_txid != 0) {
        db_sync_if_caught_up(db);
    } else if (!needs_repair(db)) {
        db_synced(db, 0); /* only parcels were missing */
    }
}

/* ---- Being a source ------------------------------------------------------------------------ */

static bool leader_offers(struct node *n, struct db_row *row)
{
    const struct peer *leader = peers_find(n->peers, n->view.id);
    struct peer_db d;

    db_update_row(row);
    return n->view.ready && leader != NULL && !voters_await_pages(n) &&
           row_on_peer(leader, row, true, &d) && d.health <= DB_LAGGING;
}

/* A replica that is closed or unchecked is offered to nobody. */
static void open_for(struct node *n, const struct peer *p)
{
    for (unsigned i = 0; p->link != NULL && i < p->n_dbs; i++) {
        struct db_row *row = p->dbs[i].health == DB_DESYNCED ? catalog_find(n->catalog, p->dbs[i].name) : NULL;

        if (row != NULL && !leader_offers(n, row)) {
            db_find(n, row->name)->lack.needed_until = uv_now(n->loop) + NEEDED_MS;
        }
    }
}

bool db_must_be_open(const struct db *db)
{
    return db_now(db) < db->lack.needed_until || (db->row != NULL && db->row->needs_txid != 0);
}

static bool is_only_source(const struct db *db)
{
    const struct peers *peers = db->node->peers;
    struct peer_db d;

    for (const struct peer *p = peers->list; p < peers->list + peers->n; p++) {
        if (p->link != NULL && db_on_peer(p, db, true, &d) && d.health == DB_DESYNCED) {
            return !resync_has_source(db);
        }
    }
    return false;
}

static void look_whether_it_blocks(struct db *db)
{
    const struct node *n = db->node;
    bool is_needed_here = db->row != NULL && (db->row->pages == PAGES_LACKING ||
                          (n->lack.n_databases > 0 && n->upkeep->snapshot_waiting && db->lack.held_txid < db->fsm.txid));

    if (db->state != DB_IS_OPENING || !voters_await_pages(n) || !(is_needed_here || is_only_source(db))) {
        db->lack.blocks_since = 0;
    } else if (db->lack.blocks_since == 0) {
        db->lack.blocks_since = db_now(db);
    }
}

bool db_blocks_commits(const struct db *db)
{
    return db->lack.blocks_since != 0 && db_now(db) - db->lack.blocks_since >= BLOCKS_MS;
}

/* Ordinarily the log's replay decides what a suspect replica is. Here the replay waits for the replica. */
static void decide_suspect(struct db *db)
{
    uint64_t txid;

    if (!db_may_claim(db, DB_FOR_IDENTIFY) || db->pending.head != NULL || is_adopting(db)) {
        return;
    }
    txid = log_tail_find(db, db->applied.checksum);
    if (txid != 0) {
        db_identify(db, txid);
    } else {
        db_desync(db, "diverged");
    }
}

void dbs_lack_tick(struct node *n)
{
    for (unsigned i = 0; i < n->peers->n && (n->refuses || n->is_stalled); i++) {
        open_for(n, &n->peers->list[i]);
    }
    for (struct db *db = n->dbs; db != NULL; db = db->next) {
        look_at_files(db);
        look_whether_it_blocks(db);
        if (n->is_stalled && !n->replayed && db_must_be_open(db)) {
            decide_suspect(db);
        }
        if (db->row != NULL && db->row->pages != PAGES_HERE) {
            look_at(db);
        }
    }
}
