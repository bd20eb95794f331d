/* The clients' requests, and the answers to them; see turn.h. */
#include <assert.h>

#include "daemon/leader/leader.h"
#include "daemon/writers/lease_impl.h"

/* ---- Places ------------------------------------------------------------------------------ */

static void unlink_turn(struct turn *t)
{
    struct node *n = t->node;
    struct turn **link = t->list;
    uint64_t waited_ms = node_clock(n) - t->since;

    while (link != NULL && *link != t) {
        link = &(*link)->next;
    }
    if (link != NULL) {
        *link = t->next;
    }
    if (link != NULL && t->list == &t->lease->queue) {
        assert(n->n_waiting > 0);
        n->n_waiting--;
        n->n_guessing -= t->guesses;
        if (waited_ms > n->counters.waited_longest_ms) {
            n->counters.waited_longest_ms = waited_ms;
        }
    }
    t->list = NULL;
}

static void join(struct turn *t, struct lease *l, struct turn **list, bool at_end)
{
    struct turn **link = list;

    assert(t->list == NULL && (t->lease == NULL || t->lease == l));
    while (at_end && *link != NULL) {
        link = &(*link)->next;
    }
    t->next = *link;
    *link = t;
    t->list = list;
    t->lease = l;
    t->node->n_waiting += list == &l->queue;
    t->node->n_guessing += list == &l->queue && t->guesses;
}

static bool holds_alone(const struct turn *t)
{
    return t->lease != NULL && t->lease->holders == t && !t->lease->loan.shared;
}

void turn_leave(struct turn *t)
{
    struct lease *l = t->lease;

    if (l == NULL) {
        return;
    }
    unlink_turn(t);
    if (l->reserved == t && t->guesses) {
        l->wasted_ms += lease_now(l) - l->loan.since;
    }
    l->reserved = l->reserved == t ? NULL : l->reserved;
    lease_set_due(l);
    t->lease = NULL;
    t->txid = 0;
    t->is_awaited = false;
}

/* A client of an older release that dies during a large commit has not told the next one where
 * to write. */
void turn_end(struct turn *t)
{
    struct lease *l = t->lease;

    if (l != NULL) {
        l->loan.n_told -= t->is_awaited;
        if (t->txid != 0) {
            loan_close(l);
        }
        turn_leave(t);
        lease_step(l);
    }
}

bool turn_is_busy(const struct turn *t)
{
    return turn_is_queued(t) || holds_alone(t) || t->txid != 0 ||
           (t->lease != NULL && t->lease->reserved == t);
}

/* ---- The lock ---------------------------------------------------------------------------- */

void turn_grant(struct turn *t)
{
    struct lease *l = t->lease;
    struct wire_msg m = {.type = MSG_GRANT};

    assert(turn_is_queued(t) && l->state == LEASE_LENT && l->lock.number != 0);
    assert(l->loan.open || l->holders == NULL);
    unlink_turn(t);
    join(t, l, &l->holders, false);
    t->waited_for = (struct holder){0};
    t->is_awaited = l->loan.shared;
    l->loan.n_told++;
    m.grant.grant = t->grant = l->loan.grant;
    m.grant.txid = l->lock.base.txid;
    m.grant.held = l->lock.number;
    t->on_lock(t, &m);
}

/* Page 1 is here. To the client it is the same transaction, so it goes on also if this process
 * stood still meanwhile: the leader judges its COMMIT. */
static void resume_after_init(struct lease *l)
{
    l->reserved_until = lease_now(l);
    l->lock.spent = l->db->applied.txid != 1;
    l->lock.base = l->db->applied;
}

void turn_lock(struct turn *t, struct db *db, const struct wire_msg *m)
{
    struct lease *l = db->state != DB_IS_DROPPED ? lease_of(db) : NULL;
    bool is_reserved;

    node_look_for_stall(t->node);
    t->resumes = l != NULL && l->reserved == t && lease_awaits_init(db);
    if (t->resumes) {
        resume_after_init(l);
    }
    is_reserved = l != NULL && l->reserved == t && t->list == NULL && lease_is_sound(l);
    if (!is_reserved) {
        t->is_awaited = false; /* it has counted itself among those that came */
        turn_end(t);
    }
    if (l == NULL) {
        turn_refuse(t, db->state != DB_IS_DROPPED ? FLO_NOMEM : FLO_SHUTDOWN, 0, "");
        return;
    }
    gather_returned(&l->gather, &t->pace, lease_now(l));
    t->ticket = ++l->tickets;
    t->since = lease_now(l);
    t->newest_txid = lease_known_txid(l);
    t->excused_until = 0;
    t->wasted_ms = l->wasted_ms;
    t->timeout_ms = m->lock.timeout_ms;
    t->if_free = m->lock.timeout_ms == 0;
    t->deadline = t->since + (t->if_free ? IF_FREE_MS : m->lock.timeout_ms);
    t->fresh = m->lock.fresh != 0;
    t->guesses = m->lock.fresh == WIRE_GUESS;
    t->waited_for = (struct holder){0};
    t->is_noted = false;
    t->shares = m->type == MSG_SHARE;
    t->rides = t->shares && m->lock.fresh >= WIRE_RIDES;
    t->is_careful = t->shares && m->lock.fresh == WIRE_CAREFUL;
    if (l->queue != NULL || l->holders != NULL) {
        l->crowded_until = t->since + CROWDED_MS;
    }
    l->in_demand = t->since - l->active_at < IDLE_MS;
    l->quiet = false;
    if (is_reserved) {
        join(t, l, &l->queue, false);
    } else if (turn_may_queue(t, l)) {
        join(t, l, &l->queue, true);
    }
    lease_step(l);
}

void turn_cancel_lock(struct turn *t)
{
    struct lease *l = t->lease;

    if (turn_is_queued(t)) {
        turn_refuse_as_busy(t, l->db, 0);
        lease_step(l);
    }
}

/* The fence comes back, and nobody but t gets it next. */
static void reserve(struct turn *t, uint64_t until)
{
    struct lease *l = t->lease;

    unlink_turn(t);
    l->reserved = t;
    l->reserved_until = until;
    lease_step(l);
}

void turn_release(struct turn *t, uint64_t grant, unsigned linger_ms)
{
    struct lease *l = t->lease;

    if (l == NULL || t->grant != grant ||
        !(holds_alone(t) || (l->reserved == t && !turn_is_queued(t)))) {
        return;
    }
    l->active_at = lease_now(l);
    if (linger_ms > 0 && holds_alone(t) && lease_rules(l)->state == COMMIT_IDLE) {
        reserve(t, lease_now(l) + (linger_ms < WIRE_LINGER_MAX_MS ? linger_ms : WIRE_LINGER_MAX_MS));
    } else {
        turn_end(t);
    }
}

void turn_keep_for_init(struct turn *t, const struct db *db)
{
    struct lease *l = t->lease;

    if (!holds_alone(t) || l->db != db || l->lock.base.txid != 0 || t->txid != 0) {
        return;
    }
    l->lock.spent = true; /* page 1 moves the database away from the grant's position */
    reserve(t, FOR_INIT);
}

uint64_t turn_kept_for_init(const struct turn *t)
{
    const struct lease *l = t->lease;

    return l != NULL && l->reserved == t && lease_awaits_init(l->db) ? l->lock.number : 0;
}

struct db *turn_locked_alone(const struct turn *t, uint64_t *grant)
{
    if (!holds_alone(t) || t->txid != 0 || t->lease->lock.number == 0) {
        return NULL;
    }
    *grant = t->lease->lock.number;
    return t->lease->db;
}

/* ---- The commit -------------------------------------------------------------------------- */

static void answer(struct turn *t, int rc)
{
    struct node_counters *c = &t->node->counters;
    uint64_t txid = t->txid;

    if (t->last_frame != 0) {
        c->txn_committed += rc == FLO_OK;
        c->txn_unknown += rc == FLO_UNKNOWN;
        c->txn_rejected += rc != FLO_OK && rc != FLO_UNKNOWN;
        commit_latency_add(c, (double)(uv_hrtime() - t->asked_at) / 1e6);
        if (rc != FLO_OK) {
            turn_note_failure(t, t->lease != NULL ? t->lease->db : NULL, rc, "");
        } else {
            top_count_commit(t);
        }
    }
    t->txid = 0;
    t->on_commit(t, rc, txid);
    t->is_seen = false;
}

/* A lease that closes with its node leaves the pending frames to their clients. */
static bool judges(const struct lease *l, uint64_t grant)
{
    return l != NULL && grant >= l->judges_from && grant <= l->loan.grant &&
           (l->db->state != DB_IS_DROPPED || db_is_dropped(l->db));
}

/* May this transaction of the loan be committed, although the lease has given it up? */
static bool is_doubtful(const struct lease *l, uint64_t txid)
{
    return txid <= l->overlap.doubtful_txid || !judges(l, l->loan.grant);
}

static void note_contention(struct turn *t)
{
    struct lease *l = t->lease;

    if (t->last_frame != 0) {
        contention_note(&l->node->contention, lease_now(l), t->was_blocked || (holds_alone(t) && l->queue != NULL),
                        t->was_blocked ? 0 : lease_now(l) - l->loan.since, (uv_hrtime() - t->asked_at) / 1000000);
    }
    t->was_blocked = t->last_frame == 0 && l->loan.shared && lease_baton(l)->is_blocked;
}

void turns_answer(struct lease *l, uint64_t txid, int rc)
{
    struct node *n = l->node;
    bool is_seen = rc == FLO_OK && (l->commit.proposal.unread_term == raft_current_term(&n->raft) ||
                                    readers_are_only(n->leader, n->settings.id));

    for (struct turn *t = l->holders; t != NULL; t = t->next) {
        if (t->txid != 0 && t->txid <= txid) {
            t->is_seen = is_seen;
            l->active_at = lease_now(l);
            if (l->loan.shared) {
                gather_answered(&l->gather, &t->pace, lease_now(l));
            }
            note_contention(t);
            answer(t, rc != FLO_OK && is_doubtful(l, t->txid) ? FLO_UNKNOWN : rc);
        }
    }
}

/* Of the leader's reasons, a client can do nothing about these but begin again. */
void turns_answer_failed(struct lease *l)
{
    for (struct turn *t = l->holders; t != NULL; t = t->next) {
        if (t->txid != 0) {
            int rc = is_doubtful(l, t->txid) ? FLO_UNKNOWN : commit_outcome_of(lease_rules(l), t->txid);
            bool of_leader = l->commit.proposal.attempts > 0 &&
                             (rc == FLO_NOTFOUND || rc == FLO_CORRUPT || rc == FLO_INVALID);

            answer(t, of_leader ? FLO_LOST : rc);
        }
    }
}

/* A careful transaction that has attached a database commits like one that had the lock alone. Its client has the
 * fence, and has waited for all that was pending. */
static void stop_sharing(struct turn *t, uint64_t grant)
{
    struct lease *l = t->lease;

    if (l == NULL || l->state != LEASE_LENT || !l->loan.shared || l->loan.stopped || l->loan.grant != grant ||
        t->list != &l->holders || lease_rules(l)->state != COMMIT_IDLE || lease_baton(l)->txid != l->db->applied.txid) {
        return;
    }
    loan_close(l);
    while (l->holders != t || t->next != NULL) {
        turn_leave(l->holders != t ? l->holders : t->next);
    }
    l->loan.shared = t->is_awaited = false;
    l->loan.pid = t->pid;
    l->overlap = (struct lease_overlap){0};
}

/* A client whose lock was revoked goes on: nobody may have wanted the lock since. */
void turn_commit(struct turn *t, const struct wire_msg *m)
{
    struct lease *l = t->lease;

    stop_sharing(t, m->commit.grant);
    if (!holds_alone(t) || m->commit.grant != l->loan.grant || l->loan.failed ||
        lease_rules(l)->state != COMMIT_IDLE || m->commit.commit_id == 0 ||
        m->commit.header.len != sizeof l->commit.header) {
        turn_note_failure(t, l != NULL ? l->db : NULL, FLO_LOST, "");
        t->on_commit(t, FLO_LOST, 0);
        return;
    }
    t->txid = l->lock.base.txid + 1;
    t->last_frame = m->commit.last_frame;
    t->asked_at = uv_hrtime();
    lease_commit_held(l, m);
    lease_step(l);
}

/* Of a transaction whose client says so late. Only the lease that made the grant knows that it has
 * neither proposed the frames nor left them in the WAL. */
static int late_outcome(const struct db *db, const struct wire_msg *m)
{
    const struct lease *l = db->lease;
    uint64_t txid = m->pending.txid;
    int rc = db_token_outcome(db, txid, m->pending.commit_id);

    if (rc == FLO_NOTFOUND) {
        return FLO_LOST;
    }
    if (txid <= db->applied.txid) { /* "committed" promises that it can be read here */
        return rc;
    }
    return rc != FLO_OK && judges(l, m->pending.grant) && txid > l->commit.unknown_txid &&
                   txid > l->overlap.doubtful_txid
               ? FLO_LOST : FLO_UNKNOWN;
}

bool turn_pending(struct turn *t, struct db *db, const struct wire_msg *m)
{
    struct lease *l = db->lease;
    bool is_late = l == NULL || l->state != LEASE_LENT || !l->loan.shared ||
                   l->loan.grant != m->pending.grant || m->pending.txid <= db->applied.txid ||
                   (l->loan.failed && lease_rules(l)->state == COMMIT_IDLE);
    int rc = is_late ? late_outcome(db, m) : FLO_OK;

    if (turn_is_busy(t) || (rc == FLO_UNKNOWN && !judges(l, m->pending.grant))) {
        return false;
    }
    t->is_awaited = false;
    if (!is_late && t->lease != l) {
        turn_end(t);
        join(t, l, &l->holders, false);
    }
    t->txid = m->pending.txid;
    t->last_frame = m->pending.last_frame;
    t->asked_at = uv_hrtime();
    if (is_late) {
        answer(t, rc);
    } else {
        l->active_at = lease_now(l);
        gather_returned(&l->gather, &t->pace, lease_now(l));
        lease_step(l);
    }
    return true;
}

bool turn_is_collecting(const struct turn *t)
{
    return t->txid != 0 && lease_rules(t->lease)->state != COMMIT_IDLE &&
           lease_rules(t->lease)->state != COMMIT_DECIDED && !t->lease->commit.proposal.active;
}

/* Only a transaction that is committed by itself is large. */
void turn_cancel_commit(struct turn *t)
{
    struct lease *l = t->lease;

    if (turn_is_collecting(t) && t->txid == l->lock.base.txid + 1) {
        lease_parcel_cancel(l, FLO_BUSY);
    }
}
