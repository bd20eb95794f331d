/* A replica whose content only this node has, and a cluster that has nothing yet: its
 * pages go to the others as transactions (lib/replica/replica_seed.c), one after the other.
 *
 *  - the worker makes the next one from where the chain is, and syncs the replica before
 *    the first: this node's log may be compacted before the last
 *  - it is proposed; when it is committed, the next one follows
 *  - the last one ends at the replica's checksum, at which it finds itself in the log
 *    (pump_suspect): it is GOOD, and was not touched
 *
 * Nobody holds the write lock between two of them, so clients of all nodes do not ask for
 * it while one that is not the last is the newest: db_is_coming(). An old version's client
 * may; then the others have another content, and so they may when two nodes found
 * different files of one name. The second one is DESYNCED, its content is set aside, and it
 * gets the others'.
 *
 * Failure modes: the outcome is not known, or the leader is lost: what the chain says
 * next is gone on from. Killed: so does the next start. A follower that is behind is
 * waited for, or it would need a resync. A page has changed, because somebody overwrote the file
 * or the disk failed: the file is opened anew, and sent again from its first page. */
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/db/db_impl.h"
#include "daemon/db/files/db_perms.h"
#include "daemon/db/upkeep.h"
#include "daemon/members/peers.h"
#include "daemon/members/proposal.h"

#define NO_GRANT 1    /* no leader gives it: the leader's lock must be free */
#define RETRY_MS 300
#define COMING_MS 5000 /* who brings it is silent for so long: it is not coming */
#define PART_LAG_MAX 6 /* of 1 MiB each: raft keeps 8 MiB of its log at least */

struct db_seed
{
    struct db *db;
    struct job job;
    bool making; /* the job runs */
    bool over;   /* it frees this */
    _Atomic bool synced; /* the replica; the job sets it, and status reads it meanwhile */
    bool has_sent;    /* a part was proposed */
    bool has_changed; /* the file, since it was opened */
    int rc;
    struct txn_builder part;
    struct proposal proposal;
    struct position at; /* of the others, if that is ahead of db->fsm */
    uint32_t n_pages;
    uint64_t quiet_until, started_at; /* uv_now() */
};

static void go_on(struct db_seed *b);

/* ---- One part ------------------------------------------------------------------------ */

static void proposed(struct proposal *p, int rc, uint64_t txid)
{
    struct db_seed *b = p->data;

    (void)txid;
    if (rc == FLO_OK) {
        b->at = (struct position){b->part.head.txid, b->part.head.after};
        b->n_pages = b->part.head.n_pages;
        b->db->adoption.sent_page_size = 0;
    } else {
        b->at = (struct position){0}; /* what the log says */
        b->quiet_until = db_now(b->db) + RETRY_MS;
    }
    txn_builder_close(&b->part);
    if (rc == FLO_OK) {
        go_on(b);
    }
}

static void propose(struct db_seed *b)
{
    struct node *n = b->db->node;

    b->has_sent = true;
    b->proposal = (struct proposal){.node = n,
                                    .life = db_life(b->db),
                                    .records = b->part.records,
                                    .n_records = b->part.n_records,
                                    .grant = NO_GRANT,
                                    .txid = b->part.head.txid,
                                    .commit_id = b->part.head.commit_id,
                                    .data = b,
                                    .done = proposed};
    proposal_start(&b->proposal, n->settings.commit_timeout_ms);
}

static bool may_propose(const struct db_seed *b)
{
    const struct db *db = b->db;
    struct node *n = db->node;

    return n->view.ready && !n->closing && !n->refuses &&
           upkeep_takes_entries(n->upkeep) &&
           !peers_lag(n->peers, db->name, db_life(db), db->fsm.txid, PART_LAG_MAX);
}

/* On the replica's worker. */
static void make_run(struct job *job)
{
    struct db_seed *b = (struct db_seed *)((char *)job - offsetof(struct db_seed, job));
    const struct settings *s = &b->db->node->settings;
    struct replica *r = &b->db->replica;

    b->rc = replica_make_part(r, b->at, b->n_pages, uv_hrtime(), s->id,
                              settings_logged_max(s), &b->part);
    if (b->rc == FLO_OK && !b->synced) {
        b->rc = replica_write_again(r);
        b->rc = b->rc == FLO_OK ? replica_sync(r) : b->rc;
        b->synced = b->rc == FLO_OK;
    }
    if (b->rc == FLO_CORRUPT) {
        (void)replica_rehash(r);
    }
}

static void not_made(struct db *db, int rc)
{
    if (rc == FLO_OK) {
        return; /* nobody takes it now */
    }
    if (rc == FLO_MISMATCH) {
        db_desync(db, "the cluster has another content");
    } else {
        log_warn("adoption_waits", "db=%s reason=%s text=%s", log_db(db->name),
                 log_quote(flo_strerror(rc)), log_quote(db->replica.errmsg));
    }
}

static void make_done(struct job *job)
{
    struct db_seed *b = (struct db_seed *)((char *)job - offsetof(struct db_seed, job));
    struct db *db = b->db;

    b->making = false;
    db_done(db, DB_FOR_SEED);
    db_refresh(db);
    if (b->over) {
        txn_builder_close(&b->part);
        free(b);
        return;
    }
    if (b->rc == FLO_OK && may_propose(b)) {
        propose(b);
    } else {
        txn_builder_close(&b->part);
        b->quiet_until = db_now(db) + RETRY_MS;
        b->has_changed = b->rc == FLO_CORRUPT;
        not_made(db, b->rc);
    }
    db_pump(db); /* what came meanwhile may be this very content */
}

/* ---- From part to part --------------------------------------------------------------- */

/* The log has not all of it, and the next part is due. */
static bool may_make(const struct db_seed *b)
{
    const struct db *db = b->db;

    return !b->proposal.active && b->at.checksum != db->applied.checksum &&
           db_now(db) >= b->quiet_until && !db_is_coming(db) &&
           (!b->synced || may_propose(b)); /* the first tells whose content it is */
}

/* Only over this node's own parts, and no transaction can change the page size. */
static bool starts_over(const struct db *db)
{
    return db->adoption.sent_page_size == db->page_size && db->adoption.part_at == 0 && db_lacks_content(db);
}

static void go_on(struct db_seed *b)
{
    struct db *db = b->db;

    if (b->has_changed && db_now(db) >= b->quiet_until) {
        if (b->has_sent) {
            db->adoption.sent_page_size = db->page_size;
        }
        db_reopen(db); /* frees b */
        return;
    }
    if (db_perms_are_pending(db) || !may_make(b) || !db_claim(db, DB_FOR_SEED)) {
        return; /* the next tick looks again */
    }
    if (b->at.txid < db->fsm.txid || b->at.txid == 0) {
        b->at = db->fsm;
        b->n_pages = starts_over(db) ? 0 : db->fsm_pages;
    }
    b->making = true;
    b->job.run = make_run;
    b->job.done = make_done;
    worker_post(&db->worker, &b->job);
}

bool db_lacks_content(const struct db *db)
{
    uint64_t id;

    return db->fsm.txid == 0 || (db_newest_commit(db, &id) && commit_id_is_part(id));
}

bool db_seed(struct db *db)
{
    struct db_seed *b = db->adoption.seed;

    if (!db->node->settings.adopt || db->state != DB_IS_SUSPECT || !db_lacks_content(db)) {
        return false;
    }
    if (b == NULL) {
        b = calloc(1, sizeof *b);
        if (b == NULL) {
            return true;
        }
        b->db = db;
        b->started_at = db_now(db);
        db->adoption.seed = b;
        node_changed(db->node);
    }
    go_on(b);
    return true;
}

void db_seed_end(struct db *db)
{
    struct db_seed *b = db->adoption.seed;

    if (b == NULL) {
        return;
    }
    if (db->state == DB_IS_GOOD && b->synced) {
        log_info("file_adopted", "db=%s txid=%llu pages=%u ms=%llu", log_db(db->name),
                 (unsigned long long)db->applied.txid, db->n_pages,
                 (unsigned long long)(db_now(db) - b->started_at));
    }
    db->adoption.seed = NULL;
    if (b->proposal.active) {
        proposal_cancel(&b->proposal);
        txn_builder_close(&b->part);
    }
    if (b->making) {
        b->over = true;
    } else {
        free(b);
    }
}

bool db_is_durable_part(const struct db *db)
{
    return db->state == DB_IS_SUSPECT && db->adoption.seed != NULL && db->adoption.seed->synced;
}

bool db_is_coming(const struct db *db)
{
    return db->adoption.part_at != 0 && db_now(db) - db->adoption.part_at < COMING_MS;
}
