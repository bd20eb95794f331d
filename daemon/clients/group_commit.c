/* What the members of a group have left is committed; see group.h.
 *
 *  - collect: the pages of all that is there, at most a record's worth, are read from the WAL
 *  - propose: as one entry of raft's log with a record for each, so that each has a position
 *    and an outcome of its own. The lock is kept if somebody writes behind them
 *  - publish, answer, and begin with what was left meanwhile
 *
 * One that is longer than a record goes alone, like any transaction.
 *
 * Failure modes: they are refused, or the outcome is unknown: all that was written behind
 * them is lost, and the group is over. */
#include <stdlib.h>
#include <string.h>

#include "core/error.h"
#include "core/wal.h"
#include "daemon/base/log.h"
#include "daemon/clients/group_impl.h"
#include "daemon/raft/raft_guard.h"

static struct group *group_of(const struct txn_job *j)
{
    return j->t->data;
}

/* ---- The end ----------------------------------------------------------------------- */

void group_forget_records(struct group *g)
{
    txn_builder_close(&g->builder);
    g->records.len = 0;
}

static void forget_run(struct job *job)
{
    struct txn_job *j = (struct txn_job *)job;

    (void)replica_forget_pending(j->replica); /* else they are not told in time, either */
}

static void forget_done(struct job *job)
{
    struct txn_job *j = (struct txn_job *)job;
    struct group *g = group_of(j);
    int rc = g->rc;

    free(j);
    db_given_up(g->db, &g->builder);
    group_forget_records(g);
    g->committing = false;
    group_answer(g, g->last.txid, rc);
    group_answer(g, UINT64_MAX, FLO_LOST);
    group_go_on(g);
}

/* Nothing of it will be committed, but what the answer does not know of. Before anybody is
 * told so, the others must not find it either, should this process end now. */
static void lost(struct group *g, int rc)
{
    g->rc = rc;
    g->lost = true;
    if (rc != FLO_UNKNOWN) {
        txn_drop_parcel(g->own, &g->builder);
    }
    if (g->state == GROUP_OPEN) {
        group_close_to_clients(g);
    }
    worker_run_or_post(&g->db->worker, &txn_job_new(g->own, forget_run, forget_done)->job);
}

static void publish_run(struct job *job)
{
    struct txn_job *j = (struct txn_job *)job;

    j->rc = replica_publish_pending(j->replica);
}

static void publish_done(struct job *job)
{
    struct txn_job *j = (struct txn_job *)job;
    struct group *g = group_of(j);
    int rc = j->rc;

    free(j);
    g->committing = false;
    group_forget_records(g);
    db_moved(g->db);
    if (rc != FLO_OK) {
        log_warn("settle_failed", "db=%s reason=%s text=%s", g->db->name,
                 log_quote(flo_strerror(rc)), log_quote(g->db->replica.errmsg));
        db_desync(g->db, "settle failed");
        g->lost = true;
    }
    g->own->base = g->db->applied;
    group_answer(g, g->last.txid, FLO_OK);
    group_go_on(g);
}

static void publish(struct group *g)
{
    struct txn_job *j = txn_job_new(g->own, publish_run, publish_done);

    if (g->builder.bytes <= INLINE_BYTES) {
        worker_run_or_post(&g->db->worker, &j->job);
    } else {
        worker_post(&g->db->worker, &j->job);
    }
}

static void go_on(struct group *g)
{
    int rc = g->rc;

    g->decided = false;
    if (rc == FLO_OK) {
        publish(g);
    } else {
        lost(g, rc == FLO_NOTFOUND || rc == FLO_CORRUPT || rc == FLO_INVALID ? FLO_LOST : rc);
    }
}

/* Raft may tell this node of them later, and their clients ask sooner. */
static void note_outcomes(const struct group *g)
{
    const struct txn_builder *b = &g->builder;
    struct record rec;

    for (size_t i = 0; i < b->n_records; i++) {
        if (record_decode(b->records[i].data, b->records[i].len, &rec) == FLO_OK &&
            record_is_last(&rec)) {
            db_note_outcome(g->db, rec.txid, rec.commit_id);
        }
    }
}

static void proposed(struct proposal *p, int rc, uint64_t txid)
{
    struct group *g = p->data;
    struct txn *own = g->own;

    (void)txid;
    if (p->term != 0) { /* it has taken the lock over */
        own->leader_id = g->db->node->view.id;
        own->leader_term = p->term;
    }
    if (rc == FLO_OK) {
        note_outcomes(g);
        own->leader_grant = p->keep ? own->leader_grant : 0;
    } else if (rc == FLO_UNKNOWN) {
        g->unknown_txid = g->last.txid;
    }
    g->rc = rc;
    g->decided = true;
    if (g->db->node->guard->depth == 0) {
        go_on(g);
    }
}

void groups_go_on(struct node *n)
{
    struct db *next;

    for (struct db *db = n->dbs; db != NULL; db = next) {
        next = db->next;
        if (db->group != NULL && db->group->decided) {
            go_on(db->group);
        }
    }
}

/* ---- The beginning ------------------------------------------------------------------- */

/* One entry of raft's log for all. */
static int join_records(struct group *g)
{
    int rc = FLO_OK;

    for (size_t i = 0; i < g->builder.n_records && rc == FLO_OK; i++) {
        rc = buf_append(&g->records, g->builder.records[i].data, g->builder.records[i].len);
    }
    return rc;
}

static void propose(struct group *g)
{
    const struct settings *s = &g->db->node->settings;
    unsigned n = (unsigned)(g->last.txid - g->builder.head.txid) + 1;
    struct proposal *p = &g->proposal;

    *p = (struct proposal){.node = g->db->node,
                           .records = g->builder.records,
                           .n_records = g->builder.n_records,
                           .grant = g->own->leader_grant,
                           .txid = g->last.txid,
                           .commit_id = g->last.commit_id,
                           .data = g,
                           .done = proposed};
    p->keep = g->state != GROUP_STOPPED || g->last.txid < replica_baton(&g->db->replica)->txid;
    p->all = n > 1 || p->keep;
    if (n > 1) {
        p->records = &g->records;
        p->n_records = 1;
        if (join_records(g) != FLO_OK) {
            lost(g, FLO_NOMEM);
            return;
        }
    }
    proposal_start(p, s->commit_timeout_ms);
}

/* The clients that have left the rest are dead, or have not said so yet. */
static int find_end(struct txn_job *j)
{
    struct replica_pending left[REPLICA_PENDING_MAX];
    unsigned n;
    int rc = replica_find_pending(j->replica, left, &n);

    j->last_frame = rc == FLO_OK ? left[n - 1].last_frame : 0;
    return rc;
}

static void collect_run(struct job *job)
{
    struct txn_job *j = (struct txn_job *)job;
    struct group *g = group_of(j);
    uint64_t most;

    if (j->last_frame == 0) {
        j->rc = find_end(j);
        if (j->rc != FLO_OK) {
            return;
        }
    }
    most = txn_offer_parcel(j);
    j->rc = replica_collect_pending(j->replica, j->last_frame, g->db->node->settings.id, most,
                                 &g->builder, &g->last);
    txn_close_parcel(j);
}

static void collected(struct txn *own, int rc)
{
    struct group *g = own->data;
    struct replica *r = &g->db->replica;

    if (g->state == GROUP_SHUT) { /* the database was closed meanwhile */
        txn_drop_parcel(own, &g->builder);
        g->committing = false;
        group_forget_records(g);
        return;
    }
    if (rc == FLO_OK) {
        propose(g);
        return;
    }
    txn_log_not_collected(g->own, rc);
    if (r->corrupt_page != 0) {
        scrub_page_corrupt(g->db, r->corrupt_page, r->corrupt_in_wal);
        rc = FLO_DESYNCED; /* busy until it is repaired */
    }
    lost(g, rc);
}

static void collect_done(struct job *job)
{
    struct txn_job *j = (struct txn_job *)job;
    struct group *g = group_of(j);
    int rc = j->rc;

    free(j);
    txn_spread(g->own, &g->builder, g->state == GROUP_SHUT ? FLO_SHUTDOWN : rc, collected);
}

/* The last of these that fits into one record with those before, or the first of all. */
static uint32_t last_that_fits(const struct group *g)
{
    uint64_t most = g->db->applied.txid + REPLICA_PENDING_MAX;
    uint32_t end = g->db->wal_frames + RECORD_BYTES_TARGET / g->db->page_size, last = 0;

    for (const struct txn *t = g->left; t != NULL && t->txid <= most; t = t->next_left) {
        if (t->last_frame != 0 && (last == 0 || t->last_frame <= end)) {
            last = t->last_frame;
        }
    }
    return last;
}

/* Pages of the database after the last writer, read without the lock: its transaction may be a
 * later one, or incomplete. This only decides which thread reads the pages. */
static uint32_t pages_after(const struct group *g)
{
    struct wal_index_hdr h;

    memcpy(&h, replica_baton(&g->db->replica)->index, sizeof h);
    return h.n_page;
}

bool group_has_more(const struct group *g)
{
    const struct baton *b = replica_baton(&g->db->replica);

    return !g->lost && (g->left != NULL ||
                        (g->state == GROUP_STOPPED && b->txid > g->db->applied.txid));
}

void group_commit(struct group *g)
{
    struct db *db = g->db;
    uint32_t last;
    struct txn_job *j;

    group_answer(g, db->applied.txid, FLO_OK); /* those that have only read */
    last = last_that_fits(g);
    if (last == 0 && g->state != GROUP_STOPPED) {
        return;
    }
    g->committing = true;
    g->last.txid = UINT64_MAX; /* should it fail */
    j = txn_job_new(g->own, collect_run, collect_done);
    txn_begin_filling(g->own, j);
    j->last_frame = last;
    j->n_pages = pages_after(g);
    if (last != 0) {
        txn_collect(db, j);
    } else {
        worker_post(&db->worker, &j->job);
    }
}

bool group_is_own(const struct db *db, const struct record *rec)
{
    const struct group *g = db->group;

    return g != NULL && g->proposal.active && rec->origin == db->node->settings.id &&
           rec->txid >= g->builder.head.txid && rec->txid <= g->proposal.txid;
}

void group_applied(struct db *db, const struct record *rec)
{
    proposal_moved(&db->group->proposal, rec->fragment + 1);
}

bool group_is_committing(const struct txn *own)
{
    const struct group *g = own->data;

    return g->committing && (own->pages == NULL || own->pages->spread == NULL);
}

struct txn *group_committing(const struct txn *t)
{
    const struct group *g = t->db->group;

    return g != NULL && g->committing && g->left == t ? g->own : NULL;
}
