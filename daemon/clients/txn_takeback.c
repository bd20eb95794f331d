/* A client's write transaction: the fence, and with it the replica, comes back;
 * see txn.h. */
#include "daemon/clients/txn_impl.h"

#include <stdlib.h>

#include "core/error.h"
#include "daemon/base/log.h"

#define STUCK_MS 1000

void txn_say_stuck(struct txn *t)
{
    t->stuck = true;
    log_warn("client_stuck", "db=%s pid=%u hint=%s", t->db->name, t->pid,
             log_quote("it sits in a write transaction that is over; this "
                       "replica waits until it goes on or ends"));
}

static void back_run(struct job *job)
{
    struct txn_job *j = (struct txn_job *)job;
    const struct txn_builder *b = j->t->built ? &j->t->pages->builder : NULL;

    j->rc = replica_take_fence(j->replica);
    if (j->rc == FLO_OK && !j->settle) {
        /* By another way than through this node: ext/failover.h. */
        j->settle = replica_is_published(j->replica, b);
    }
    if (j->rc == FLO_OK) {
        j->rc = j->settle ? replica_settle(j->replica, b)
                          : replica_check_foreign(j->replica);
    }
}

static void back_done(struct job *job);

static void back_start(struct txn *t)
{
    struct txn_job *j = txn_job_new(t, back_run, back_done);

    j->settle = t->committed;
    txn_enter(t, t->committed ? TXN_SETTLE : TXN_TAKEBACK);
    if ((!t->committed || t->pages->builder.bytes <= INLINE_BYTES) &&
        !replica_has_long_tail(j->replica)) {
        worker_run_or_post(&t->db->worker, &j->job);
    } else {
        worker_post(&t->db->worker, &j->job);
    }
}

static void back_retry(uv_timer_t *timer)
{
    back_start(timer->data);
}

/* t may be gone then. */
static void end(struct txn *t)
{
    void (*on_end)(struct txn *) = t->on_end;

    txn_idle(t);
    if (on_end != NULL) {
        on_end(t);
    }
}

static void back_later(struct txn *t)
{
    uint64_t waited_ms = txn_now(t) - t->since;

    if (waited_ms > STUCK_MS && !t->stuck) {
        txn_say_stuck(t);
    }
    if (t->node->closing) {
        t->db->writer = NULL;
        db_done(t->db, DB_FOR_WRITER);
        txn_drop_records(t);
        end(t);
        return;
    }
    uv_timer_start(t->timer, back_retry, waited_ms < 100 ? 1 : 20, 0);
}

/* The replica is ours again. */
static void back_finish(struct txn *t, int rc)
{
    void (*on_end)(struct txn *) = t->on_end;
    struct db *db = t->db;

    if (t->stuck) {
        log_info("client_released", "db=%s pid=%u", db->name, t->pid);
    }
    db->writer = NULL;
    db_done(db, DB_FOR_WRITER);
    if (t->built && !t->committed) {
        db_given_up(db, &t->pages->builder);
    }
    db->own_records = 0;
    txn_drop_records(t);
    txn_idle(t);
    if (rc != FLO_OK) {
        log_warn("settle_failed", "db=%s reason=%s text=%s", db->name,
                 log_quote(flo_strerror(rc)), log_quote(db->replica.errmsg));
        db_desync(db, "settle failed");
    }
    db_moved(db);
    if (on_end != NULL) { /* else t may be gone */
        on_end(t);
    }
}

static void back_done(struct job *job)
{
    struct txn_job *j = (struct txn_job *)job;
    struct txn *t = j->t;
    int rc = j->rc;
    bool settled = j->settle;

    free(j);
    if (rc == FLO_BUSY) {
        back_later(t);
    } else if (rc == FLO_FULL) {
        t->since = txn_now(t); /* not the client's fault */
        uv_timer_start(t->timer, back_retry, 1000, 0);
    } else if (rc == FLO_OK && t->committed && !settled) {
        back_start(t); /* raft committed it while the fence was coming back */
    } else {
        t->committed = t->committed || (rc == FLO_OK && settled);
        back_finish(t, rc);
    }
}

void txn_takeback(struct txn *t)
{
    uv_timer_stop(t->timer); /* it may have lingered */
    txn_stop_asking(t); /* a new leader's confirmation is of no use any more */
    if (!t->committed && t->kept == NULL) {
        txn_tell_leader_released(t);
    }
    t->since = txn_now(t);
    back_start(t);
}

static void linger_over(uv_timer_t *timer)
{
    txn_takeback(timer->data);
}

void txn_release(struct txn *t, uint64_t grant, unsigned linger_ms)
{
    if (t->grant != grant) {
        return;
    }
    txn_keep_no_more(t);
    switch (t->state) {
        case TXN_HELD:
            if (linger_ms > 0 && !t->revoked && !t->stale && !t->built) {
                txn_enter(t, TXN_LINGER);
                uv_timer_start(t->timer, linger_over,
                               linger_ms < 100 ? linger_ms : 100, 0);
                break;
            }
            txn_takeback(t);
            break;
        case TXN_LINGER: /* it is not going to ask again */
        case TXN_PUBLISH:
            txn_takeback(t);
            break;
        case TXN_COLLECT:
        case TXN_PROPOSED:
            t->released = true;
            break;
        default:
            break;
    }
}
