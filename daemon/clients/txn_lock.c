/* A client's write transaction: getting the lock, and keeping it under a new
 * leader; see txn.h. */
#include "daemon/clients/txn_impl.h"

#include <stdlib.h>
#include <string.h>

#include "core/error.h"
#include "daemon/clients/drain.h"
#include "daemon/clients/group.h"
#include "daemon/db/upkeep.h"

/* For a lock that is wanted only if it is free: the leader says at once that it is not;
 * if it is, this node's replica may have to come there first. */
#define TRY_MS 1000
#define GIVE_WAY_MS 250 /* a replica that stands still for so long holds up nobody else */

/* ---- Asking, and no longer --------------------------------------------------- */

/* What is granted all the same is given back by peers.c. */
void txn_stop_asking(struct txn *t)
{
    struct wire_msg m = {.type = MSG_CANCEL};

    if (t->asked) {
        m.cancel.cancelled = t->ask.number;
        peers_forget(t->node->peers, &t->ask);
        t->asked = false;
        peers_send(t->node->peers, t->ask.to, &m);
    }
}

static void stop_waiting(struct txn *t)
{
    if (t->wait.cb != NULL) {
        db_unwait(t->db, &t->wait);
        t->wait.cb = NULL;
    }
}

void txn_tell_leader_released(struct txn *t)
{
    struct wire_msg m = {.type = MSG_PEER_RELEASE};

    if (t->leader_grant != 0) {
        m.peer_release.term = t->leader_term;
        m.peer_release.grant = t->leader_grant;
        peers_send(t->node->peers, t->leader_id, &m);
        t->leader_grant = 0;
    }
}

/* The lock is not had: QUEUED or CATCHUP without the fence. */
void txn_refuse(struct txn *t, int rc, const char *text)
{
    struct db *db = t->db;
    bool orphan = t->orphan, shares = t->shares;

    txn_stop_asking(t);
    txn_tell_leader_released(t);
    stop_waiting(t);
    waiting_remove(t->node->waiting, t, txn_now(t));
    txn_idle(t);
    if (!orphan) {
        t->on_lock(t, rc, text);
    }
    if (shares) {
        group_look(db);
    }
}

/* ---- Getting the lock -------------------------------------------------------- */

/* Give the fence away, if nobody else wrote meanwhile. */
static void give_run(struct job *job)
{
    struct txn_job *j = (struct txn_job *)job;

    j->rc = replica_check_foreign(j->replica);
    if (j->rc == FLO_OK && j->begins_wal) {
        (void)replica_restart_wal_now(j->replica);
    }
    if (j->rc == FLO_OK) {
        j->rc = replica_give_fence(j->replica, j->t->grant);
    }
}

static void give_done(struct job *job)
{
    struct txn_job *j = (struct txn_job *)job;
    struct txn *t = j->t;
    struct db *db = t->db;
    int rc = j->rc;

    db->wal_frames = db->replica.wal_frames;
    free(j);
    node_look_for_stall(t->node);
    if (rc == FLO_MISMATCH) {
        /* First, and with the writer still in its place: the lock that t gives back
         * may be granted to the next one here at once. The replica would look
         * untouched to it, as the foreign write is noticed only once. */
        db_desync(db, "foreign write");
        db->writer = NULL;
        db_done(db, DB_FOR_WRITER);
        txn_refuse(t, FLO_DESYNCED, "a program without the extension wrote here");
        return;
    }
    txn_enter(t, TXN_HELD);
    if (rc != FLO_OK || t->cancelled || t->stale || t->orphan) {
        if (!t->orphan) {
            t->on_lock(t, FLO_BUSY, rc != FLO_OK ? flo_strerror(rc)
                                                 : "the grant is too old");
        }
        txn_takeback(t);
    } else {
        uv_timer_stop(t->timer);
        t->on_lock(t, FLO_OK, "");
    }
}

static void give(struct txn *t)
{
    struct db *db = t->db;
    struct txn_job *j = txn_job_new(t, give_run, give_done);
    bool is_group = t->on_end != NULL; /* of single statements: they take a new snapshot */

    db->writer = t;
    t->grant = ++t->node->next_grant;
    j->begins_wal = (t->fresh || is_group) && upkeep_begins_wal(db);
    if (j->begins_wal) {
        worker_post(&db->worker, &j->job); /* it syncs */
    } else {
        worker_run_or_post(&db->worker, &j->job);
    }
}

static void catch_up(struct txn *t)
{
    struct db *db = t->db;
    wire_str why;

    db_pump(db); /* what came ahead of the grant */
    if (!db_may_claim(db, DB_FOR_WRITER)) {
        if (db->state == DB_IS_GOOD) {
            return; /* told again when it moves */
        }
    }
    if (db->state != DB_IS_GOOD) {
        txn_refuse(t, FLO_DESYNCED, db_why_busy(db, why));
    } else if (db->applied.txid < t->base.txid) {
        return;
    } else if (!position_equal(db->applied, t->base)) {
        txn_refuse(t, FLO_BUSY, "the grant was taken back");
    } else if (db_claim(db, DB_FOR_WRITER)) {
        stop_waiting(t);
        give(t);
    }
}

/* The replica moved or changed its state. */
static void waited(struct db_waiter *w)
{
    struct txn *t = w->data;

    t->moved_at = txn_now(t);
    if (t->state == TXN_CATCHUP && t->db->writer != t) {
        catch_up(t);
    }
}

/* The lock is ours, with the database at base. */
static void await_replica(struct txn *t, struct position base)
{
    t->base = base;
    txn_enter(t, TXN_CATCHUP);
    t->moved_at = txn_now(t);
    waiting_remove(t->node->waiting, t, txn_now(t));
    t->wait.data = t;
    t->wait.cb = waited;
    db_wait(t->db, &t->wait);
    catch_up(t);
}

static void granted(struct txn *t, uint32_t leader, const struct wire_msg *m)
{
    t->stale = false;
    t->leader_id = leader;
    t->leader_term = m->peer_grant.term;
    t->leader_grant = m->peer_grant.grant;
    await_replica(t, (struct position){m->peer_grant.txid, m->peer_grant.checksum});
}

/* The last writer here keeps the fence though its transaction is over, or this node
 * does not get what the others have. That is this node's trouble: until it has passed,
 * the cluster's lock is not asked for from here, for any transaction. */
void txn_give_way(struct txn *t)
{
    struct db *db = t->db;

    if (db->writer == t || db_has_job(db) ||
        txn_now(t) - t->moved_at < GIVE_WAY_MS) {
        return;
    }
    db->usable_at = t->base.txid;
    txn_tell_leader_released(t);
    stop_waiting(t);
    txn_enter(t, TXN_QUEUED);
    if (t->on_end == NULL) {
        waiting_return(t->node->waiting, t, txn_now(t));
    }
    for (struct txn *i = t->node->waiting->head; i != NULL; i = i->place.next) {
        if (i->db == db) {
            txn_stop_asking(i);
        }
    }
}

#define NO_LEADER "no leader: is there a majority of nodes?"

/* Why the lock cannot be had now. */
static const char *why_not_now(const struct txn *t, wire_str text)
{
    return t->node->view.ready ? db_why_busy(t->db, text) : NO_LEADER;
}

static bool is_usable(struct db *db)
{
    if (db->usable_at != 0 && db->writer == NULL &&
        db->applied.txid >= db->usable_at) {
        db->usable_at = 0;
    }
    return db->state == DB_IS_GOOD && db->usable_at == 0 && !db_is_coming(db);
}

static void asked(struct peer_request *r, const struct wire_msg *m, int rc)
{
    struct txn *t = r->data;

    t->asked = false;
    if (m != NULL && m->type == MSG_PEER_GRANT) {
        granted(t, r->to, m);
        return;
    }
    if (m != NULL && m->type == MSG_RESULT) {
        rc = (int)m->result.code;
        t->in_use = rc == FLO_BUSY && m->result.txid == WIRE_IN_USE;
    }
    if (rc == FLO_NOTLEADER || rc == FLO_NOLEADER) {
        if (t->try_only) {
            txn_refuse(t, FLO_BUSY, NO_LEADER);
        }
        return; /* asked again when a leader is ready */
    }
    txn_refuse(t, rc, m != NULL ? m->result.text : "");
}

void txn_ask(struct txn *t)
{
    struct node *n = t->node;
    struct wire_msg m = {.type = MSG_PEER_LOCK};
    uint64_t left = t->deadline > txn_now(t) ? t->deadline - txn_now(t) : 0;

    if (t->asked || t->shares || !n->view.ready || !is_usable(t->db)) {
        return;
    }
    strcpy(m.peer_lock.db, t->db->name);
    m.peer_lock.timeout_ms = t->try_only ? 0 : (uint32_t)left;
    m.peer_lock.txid = t->db->applied.txid;
    t->asked = true;
    t->ask.data = t;
    t->ask.cb = asked;
    peers_ask_leader(n->peers, &t->ask, &m);
}

static void lock_timeout(uv_timer_t *timer)
{
    struct txn *t = timer->data;

    txn_cancel(t);
}

static int regrant(struct txn *t)
{
    uv_timer_stop(t->timer);
    txn_enter(t, TXN_HELD);
    t->on_lock(t, FLO_OK, "");
    return FLO_OK;
}

static void enter_queue(struct txn *t, struct db *db)
{
    t->db = db;
    t->revoked = t->cancelled = t->released = false;
    t->committed = t->stuck = t->open = t->in_use = false;
    t->leader_grant = 0;
    txn_enter(t, TXN_QUEUED);
}

void txn_lock_for_group(struct txn *t, struct db *db, uint64_t deadline)
{
    t->deadline = deadline;
    enter_queue(t, db);
    txn_ask(t);
}

/* Page 1 is here, and the lock was kept meanwhile. Also on a node that drains or stood still: to
 * the client it is the same transaction, and the leader judges its COMMIT. */
static int resume(struct txn *t, struct db *db)
{
    uint64_t grant = t->leader_grant;

    t->kept = NULL;
    t->shares = t->stale = false;
    enter_queue(t, db);
    t->leader_grant = grant;
    uv_timer_start(t->timer, lock_timeout, t->deadline - txn_now(t), 0);
    await_replica(t, db->applied);
    return FLO_OK;
}

int txn_lock(struct txn *t, struct db *db, unsigned timeout_ms, bool fresh, bool shares)
{
    struct node *n = t->node;
    wire_str why;

    node_look_for_stall(n);
    if (t->state == TXN_LINGER && t->db == db && !t->revoked && !t->stale) {
        return regrant(t);
    }
    if (t->state != TXN_IDLE) {
        return FLO_BUSY;
    }
    t->try_only = timeout_ms == 0;
    t->fresh = fresh;
    t->shares = shares;
    t->deadline = txn_now(t) + (t->try_only ? TRY_MS : timeout_ms);
    if (t->kept == db && !t->revoked && db->applied.txid == 1) {
        return resume(t, db);
    }
    txn_keep_no_more(t);
    enter_queue(t, db);
    if (n->refuses) {
        txn_refuse(t, FLO_SHUTDOWN, "this node is draining");
    } else if (n->upkeep->disk_low) {
        txn_refuse(t, FLO_FULL, "this node's disk is full: free some space");
    } else if (fresh && db->wal_bouncing) {
        txn_refuse(t, FLO_STALE, "the WAL is being restarted");
    } else if (t->try_only && (!n->view.ready || db->state != DB_IS_GOOD)) {
        txn_refuse(t, FLO_BUSY, why_not_now(t, why));
    } else if (waiting_add(n->waiting, t, n->settings.buffer_size, txn_now(t)) !=
               FLO_OK) {
        txn_refuse(t, FLO_BUFFER_FULL, "");
    } else {
        uv_timer_start(t->timer, lock_timeout, t->deadline - txn_now(t), 0);
        if (shares && group_join(t) != FLO_OK) {
            txn_refuse(t, FLO_NOMEM, "");
        } else if (!shares) {
            txn_ask(t);
            group_make_way(db);
        }
    }
    return FLO_OK;
}

void txn_cancel(struct txn *t)
{
    wire_str why;

    if (t->state == TXN_QUEUED) {
        txn_refuse(t, FLO_BUSY, why_not_now(t, why));
    } else if (t->state == TXN_CATCHUP) {
        if (t->db->writer == t) {
            t->cancelled = true; /* give_done goes on */
        } else {
            txn_refuse(t, FLO_BUSY, "this node's replica lags behind");
        }
    }
}

/* ---- Keeping it -------------------------------------------------------------- */

/* The lock that the last leader gave is ours under the new one, or lost: somebody
 * else has it, or had it since. The leader that gave it says REVOKED then; of FLO_BUSY it
 * means that it gives nobody more time: it is of an older release. */
static void claimed(struct peer_request *r, const struct wire_msg *m, int rc)
{
    struct txn *t = r->data;

    (void)rc;
    t->asked = false;
    if (m != NULL && m->type == MSG_PEER_GRANT) {
        t->leader_id = r->to;
        t->leader_term = m->peer_grant.term;
        t->leader_grant = m->peer_grant.grant;
        t->revoked = m->peer_grant.txid != t->base.txid;
        if (t->revoked) {
            txn_tell_leader_released(t);
        }
    } else if (m != NULL && m->type == MSG_RESULT &&
               m->result.code == FLO_BUSY && r->term != t->leader_term) {
        t->revoked = true;
    }
    if (t->state == TXN_COLLECT && t->built) {
        txn_propose(t);
    } else if (t->state == TXN_CATCHUP && t->revoked) {
        txn_cancel(t); /* its client asks again */
    }
}

void txn_ask_for_more(struct txn *t)
{
    struct node *n = t->node;
    struct wire_msg m = {.type = MSG_PEER_LOCK};

    if (t->asked || !n->view.ready || t->leader_grant == 0 || t->revoked) {
        return;
    }
    strcpy(m.peer_lock.db, t->db->name);
    m.peer_lock.txid = t->base.txid;
    m.peer_lock.held = t->leader_grant;
    t->asked = true;
    t->ask.data = t;
    t->ask.cb = claimed;
    peers_ask_leader(n->peers, &t->ask, &m);
}

void txn_claim(struct txn *t)
{
    if (t->leader_term != t->node->view.term &&
        !(t->on_end != NULL && group_is_committing(t))) {
        txn_ask_for_more(t);
    }
}

/* ---- Keeping it while page 1 is committed ---------------------------------------- */

bool txns_lock_new(const struct node *n)
{
    for (unsigned i = 0; i < n->peers->n; i++) {
        if (!n->peers->list[i].gone && n->peers->list[i].version == 1) {
            return false;
        }
    }
    return true;
}

void txn_keep_for_init(struct txn *t, const struct db *db)
{
    if (t->state == TXN_HELD && t->db == db && t->base.txid == 0) {
        t->kept = !t->revoked && txns_lock_new(t->node) ? db : NULL;
        txn_takeback(t);
    }
}

bool txns_keep(const struct db *db)
{
    const struct txn *t = db->node->txns;

    while (t != NULL && t->kept != db) {
        t = t->next;
    }
    return t != NULL;
}

void txn_keep_no_more(struct txn *t)
{
    if (t->kept != NULL) {
        t->kept = NULL;
        txn_tell_leader_released(t);
    }
}
