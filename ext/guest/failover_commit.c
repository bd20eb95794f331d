/* A client without its daemon drives a commit (lib/replica/commit_rules.h) with blocking calls.
 *
 * A leader takes a guest's proposal only under the write lock. So where the daemon would send its
 * proposal again, the client asks for the lock again, and sees on the way what the log has.
 *
 * A held transaction is the client's own. Pending ones are in the WAL: the first of their clients
 * that has the fence commits and publishes all, and the others learn the outcome from the
 * leader. */
#include "ext/guest/failover_impl.h"

#include <assert.h>

#include "lib/base/error.h"
#include "lib/replica/notes.h"
#include "ext/lock/lock_impl.h"

#define CLAIM_MS 200  /* for the leader to see that the daemon is gone */
#define BESIDE_MS 500 /* for a commit beside a daemon that may answer, too */
#define RESEND_MS 300 /* for another node to send its group to a new leader */
#define PART_OUTCOME_MS 20 /* between two attempts of a part that is locked out */

static int64_t within(int ms, int64_t deadline)
{
    return uptime_ms() + ms < deadline ? uptime_ms() + ms : deadline;
}

/* Asking again would change nothing. */
static bool is_final(int rc)
{
    return rc == FLO_FULL || rc == FLO_TOOBIG || rc == FLO_INVALID || rc == FLO_CORRUPT ||
           rc == FLO_NOMEM || rc == FLO_NOTFOUND;
}

/* Has the application interrupted a commit that is its own, and cannot be committed any more? Or a wait for others'? */
static bool is_given_up(void *arg)
{
    struct replicated *r = arg;

    return transaction_shares(&r->txn) ? commit_stops_waiting(r)
                                       : !r->failover->commit.in_doubt && lock_busy_timeout(r) < 0;
}

/* ---- Collecting -------------------------------------------------------------------------- */

void failover_drop_records(struct failover *s)
{
    txn_builder_close(&s->txn);
    parcel_close(&s->parcel);
}

/* The held transaction, or as many of the first n pending ones as can be one group. */
static int collect(struct replicated *r, struct failover *s, unsigned n, struct commit_batch *batch)
{
    const struct transaction *t = &r->txn;
    uint64_t most = r->client.max_transaction_bytes != 0 ? r->client.max_transaction_bytes : UINT64_MAX;
    uint32_t last_frame;

    failover_drop_records(s);
    s->parcel.is_eager = t->part.n_parts != 0; /* a part is one record */
    replica_use_parcel(&s->replica, &s->parcel, NULL);
    *batch = t->commit.batch;
    if (!transaction_shares(t)) {
        return replica_collect(&s->replica, t->last_frame, load_u32_be(t->header + 4), t->header,
                               batch->ids[0], s->link.self.node, most, &s->txn);
    }
    if (s->pending.batch.n == 0) {
        return FLO_LOST; /* its frames are gone */
    }
    last_frame = s->pending.last_frames[n - 1];
    return replica_collect_pending(&s->replica, &last_frame, s->link.self.node, most, &s->txn, batch);
}

static void prepare(struct replicated *r, struct failover *s)
{
    struct commit_batch batch;
    int rc = collect(r, s, s->commit.batch.n, &batch);

    commit_collected(&s->commit, &batch, rc);
}

/* After a grant, which says whether all members read authors. */
static void sign(const struct replicated *r, struct failover *s)
{
    if (s->link.joins) {
        notes_sign(&r->fence, &s->txn);
    }
}

/* ---- The leader -------------------------------------------------------------------------- */

int failover_claim(struct replicated *r, struct failover *s, uint64_t txid, int64_t deadline)
{
    int rc = r->txn.claim != 0 ? leader_link_connect(&s->link, deadline) : FLO_LOST;

    if (rc == FLO_OK) {
        int64_t soon = within(CLAIM_MS, deadline);

        rc = leader_link_claim(&s->link, r->db, r->txn.claim, txid, soon, soon, &s->grant);
    }
    s->granted = rc == FLO_OK;
    if (rc == FLO_OK || rc == FLO_LOST || rc == FLO_BUSY) {
        r->txn.claim = s->granted ? s->grant.grant : 0;
    }
    return rc;
}

static int see_entry(void *arg, struct wire_blob bytes)
{
    struct failover *s = arg;
    struct record rec;
    int rc = failover_decode(s, bytes, &rec);

    if (rc == FLO_OK && record_is_last(&rec)) {
        commit_saw(&s->commit, rec.txid, rec.commit_id);
    }
    return rc;
}

/* Does the leader's log have the pending transactions up to txid? Then the batch is cut to those. */
static bool find_in_log(struct replicated *r, struct failover *s, uint64_t txid, int64_t deadline)
{
    struct commit *c = &s->commit;
    uint64_t i = txid - c->batch.txid;

    if (i >= c->batch.n || leader_link_outcome(&s->link, r->db, txid, c->batch.ids[i], deadline) != FLO_OK) {
        return false;
    }
    for (unsigned k = 0; k <= i; k++) {
        commit_saw(c, c->batch.txid + k, c->batch.ids[k]);
    }
    commit_locked(c, txid);
    return true;
}

/* Do the pending transactions begin with another node's? */
static bool is_foreign(const struct replicated *r, const struct failover *s)
{
    return transaction_shares(&r->txn) && s->replica.position.txid < r->fence.baton->foreign_txid;
}

/* A claim names the log's position, so what the daemon has had committed is published first. Else the lock would go
 * to another node, and the rest be lost. Nor may a claim overtake another node that sends its group again. */
static int claim(struct replicated *r, struct failover *s, int64_t deadline)
{
    uint64_t held = r->txn.claim;
    int rc;

    if (is_foreign(r, s)) {
        rc = leader_link_connect(&s->link, deadline);
        return rc == FLO_OK && find_in_log(r, s, r->fence.baton->foreign_txid, within(RESEND_MS, deadline))
                   ? FLO_DUPLICATE : FLO_LOST;
    }
    rc = failover_claim(r, s, s->replica.position.txid, deadline);
    if (rc == FLO_LOST && held != 0 && transaction_shares(&r->txn) &&
        find_in_log(r, s, s->link.refused_at, uptime_ms() + GUEST_GLANCE_MS)) {
        r->txn.claim = held;
        return FLO_DUPLICATE;
    }
    return rc;
}

/* The other node may have been told that its group is lost, and have run its statements again. So only that node
 * proposes it. The frames go, or a later guest could find the group committed after all, and propose the rest. */
static void drop_foreign(struct failover *s)
{
    if (replica_forget_pending(&s->replica) == FLO_OK) {
        commit_follow(&s->commit, FLO_LOST);
    } else {
        commit_give_up(&s->commit, FLO_IO);
    }
}

/* Have the lock. True: it is ours, and the commit is still to be decided. A part never queues, because the holder
 * may be waiting for another part's lock. */
static bool lock(struct replicated *r, struct failover *s, int64_t deadline)
{
    uint64_t at = s->replica.position.txid;
    int rc = s->granted ? FLO_OK : claim(r, s, deadline);

    if (rc == FLO_DUPLICATE) {
        return false;
    }
    if (rc != FLO_OK) {
        rc = failover_ask_lock(s, r->db, at, r->txn.part.n_parts != 0 ? uptime_ms() : deadline, see_entry);
    }
    s->is_locked_out = rc == FLO_BUSY;
    if (rc == FLO_OK) {
        commit_locked(&s->commit, s->grant.txid);
    } else if (rc == FLO_STALE) { /* the leader cannot send the transactions that we lack */
        commit_give_up(&s->commit, FLO_LOST);
    } else if (is_final(rc)) {
        commit_give_up(&s->commit, rc);
    }
    if (rc == FLO_OK && s->commit.state != COMMIT_DECIDED && is_foreign(r, s) &&
        s->grant.txid < r->fence.baton->foreign_txid) {
        drop_foreign(s);
    }
    return rc == FLO_OK && s->commit.state != COMMIT_DECIDED;
}

/* A grant or a link that is gone is no verdict on the transaction: the lock may be had again.
 * FLO_IDENTITY is a verdict: a transaction of the batch is from a program whose lease has ended.
 * No other refusal holds for a proposal that the daemon may have sent. Returns the leader's answer. */
static int propose(struct failover *s, struct commit_part part, int64_t deadline)
{
    struct record name;
    uint64_t txid;
    int rc = FLO_OK;

    assert(s->granted && s->commit.state == COMMIT_READY);
    if (s->txn.has_parcel) {
        rc = record_decode(s->txn.records[0].data, s->txn.records[0].len, &name);
        rc = rc == FLO_OK ? leader_link_send_parcel(&s->link, &name, s->parcel.fd, deadline) : rc;
    }
    if (rc == FLO_OK) {
        commit_sent(&s->commit);
        rc = part.n_parts != 0
                 ? leader_link_propose_part(&s->link, &s->grant, s->txn.records, part, deadline)
                 : leader_link_propose(&s->link, &s->grant, s->txn.records, s->txn.n_records, deadline, &txid);
        commit_answered(&s->commit, rc == FLO_OK || rc == FLO_UNKNOWN || rc == FLO_IDENTITY ? rc : FLO_NOTLEADER);
        s->granted = rc != FLO_OK;
    }
    if (is_final(rc)) {
        commit_give_up(&s->commit, rc);
    }
    return rc;
}

int failover_propose_once(struct failover *s, int64_t deadline)
{
    struct commit_batch batch = {s->txn.head.txid, 1, {s->txn.head.commit_id}};

    commit_begin(&s->commit);
    commit_collected(&s->commit, &batch, FLO_OK);
    (void)propose(s, (struct commit_part){0}, deadline);
    commit_give_up(&s->commit, FLO_BUSY);
    commit_end(&s->commit);
    return s->commit.outcome;
}

/* Is it a careful transaction that waits for those before it? */
static bool is_open(const struct replicated *r)
{
    return transaction_shares(&r->txn) && r->write != WRITE_NONE;
}

/* One attempt. A part keeps its link, and so its lock, while the leader waits for the other parts. */
static void attempt(struct replicated *r, struct failover *s, int64_t deadline)
{
    struct commit *c = &s->commit;
    int rc = FLO_NOLEADER;

    if (c->state == COMMIT_WRITTEN && (!c->in_doubt || lock(r, s, deadline))) {
        prepare(r, s);
    }
    if (c->state == COMMIT_READY && lock(r, s, deadline)) {
        s->grant.goes_on = is_open(r);
        sign(r, s);
        rc = propose(s, r->txn.part, deadline);
    }
    if (rc == FLO_OK && is_open(r)) { /* the leader keeps the lock for its claim */
        r->txn.claim = s->grant.grant;
        leader_link_disconnect(&s->link);
    }
    if (is_given_up(r) || uptime_ms() >= deadline) {
        commit_give_up(c, FLO_BUSY);
    }
    if (c->state != COMMIT_DECIDED &&
        (r->txn.part.n_parts == 0 || (rc != FLO_UNKNOWN && rc != FLO_BUSY) || s->link.frames.fd < 0)) {
        leader_link_disconnect(&s->link);
        s->granted = false;
    }
}

/* Drive the commit that has begun until it is DECIDED, with one leader after the other. */
static int decide(struct replicated *r, struct failover *s, int64_t deadline)
{
    for (attempt(r, s, deadline); s->commit.state != COMMIT_DECIDED; attempt(r, s, deadline)) {
        sleep_ms(FAILOVER_AGAIN_MS);
    }
    return s->commit.outcome;
}

/* What the leader remembers, without the lock. */
static int ask_outcome(struct replicated *r, struct failover *s, int64_t deadline)
{
    const struct commit_batch *own = &r->txn.commit.batch;
    int rc = leader_link_outcome(&s->link, r->db, own->txid, own->ids[0], deadline);

    return rc == FLO_NOTFOUND ? FLO_LOST : rc;
}

/* Count it, and keep the reason; returns the outcome. */
static int report(struct replicated *r, const struct failover *s, int rc)
{
    atomic_fetch_add(&r->counters.swapped_writes, rc == FLO_OK);
    if (rc == FLO_IDENTITY) {
        replicated_error(r, 0, "commit without the daemon: %s", PROGRAM_LEASE_ENDED);
        return FLO_LOST;
    }
    if (rc != FLO_OK && rc != FLO_UNKNOWN) {
        replicated_error(r, 0, "commit without the daemon: %s%s%s", flo_strerror(rc),
                         s->link.error[0] != '\0' ? ": " : "", s->link.error);
    }
    return rc;
}

/* ---- A held transaction ------------------------------------------------------------------ */

/* The lock comes before the files: the leader does not keep it for long. */
static int take_over(struct replicated *r, struct failover *s, int64_t deadline)
{
    int rc;

    r->in_failover = true;
    (void)failover_claim(r, s, r->txn.txid, deadline); /* else decide() finds out why */
    while ((rc = failover_open(r, s, true, deadline)) == FLO_BUSY && uptime_ms() < deadline &&
           !is_given_up(r)) {
        sleep_ms(FAILOVER_AGAIN_MS);
    }
    if (rc == FLO_OK &&
        (s->replica.state != REPLICA_GOOD || s->replica.position.txid != r->txn.txid)) {
        failover_close(s);
        rc = FLO_DESYNCED;
    }
    return rc;
}

static void begin_held(struct replicated *r, struct failover *s, int64_t deadline)
{
    int rc;

    if (r->txn.commit.in_doubt) {
        commit_resume(&s->commit, &r->txn.commit.batch);
    } else {
        commit_begin(&s->commit);
    }
    s->link.interrupted = is_given_up;
    s->link.interrupted_arg = r;
    rc = s->open ? FLO_OK : take_over(r, s, deadline);
    if (rc != FLO_OK) {
        commit_give_up(&s->commit, rc);
    }
}

static void end_held(struct failover *s)
{
    s->link.interrupted = NULL;
    commit_end(&s->commit);
    failover_give_lock_back(s);
}

/* SQLite publishes it; failover_end records that, by the records. */
static void note_outcome(struct replicated *r, struct failover *s, int outcome)
{
    struct commit_batch batch;

    s->committed = outcome == FLO_OK && (s->txn.n_records > 0 || collect(r, s, 1, &batch) == FLO_OK);
}

static int finish_held(struct replicated *r, struct failover *s, int64_t deadline)
{
    int rc;

    if (s->commit.state == COMMIT_IDLE) {
        begin_held(r, s, deadline);
    }
    if (r->txn.part.n_parts == 0) {
        (void)decide(r, s, deadline);
    } else {
        attempt(r, s, deadline);
    }
    if (s->commit.state != COMMIT_DECIDED) {
        rc = s->is_locked_out ? ask_outcome(r, s, uptime_ms() + PART_OUTCOME_MS) : FLO_UNKNOWN;
        if (rc == FLO_UNKNOWN) {
            return rc;
        }
        commit_follow(&s->commit, rc);
    }
    rc = s->commit.outcome;
    end_held(s);
    rc = rc == FLO_UNKNOWN && s->open ? ask_outcome(r, s, deadline) : rc;
    note_outcome(r, s, rc);
    return rc;
}

bool failover_is_committing(const struct replicated *r)
{
    return r->in_failover && r->failover->commit.state != COMMIT_IDLE;
}

bool failover_is_locked_out(const struct replicated *r)
{
    return failover_is_committing(r) && r->failover->is_locked_out;
}

void failover_give_way(struct replicated *r)
{
    if (failover_is_committing(r)) {
        failover_give_lock_back(r->failover);
        r->txn.claim = 0;
    }
}

void failover_learn(struct replicated *r, int outcome)
{
    struct failover *s = r->failover;

    if (failover_is_committing(r)) {
        commit_follow(&s->commit, outcome);
        end_held(s);
        atomic_fetch_add(&r->counters.swapped_writes, outcome == FLO_OK);
    }
    if (r->in_failover && s->open) {
        note_outcome(r, s, outcome);
    }
}

bool failover_joins(const struct replicated *r)
{
    return r->failover != NULL && r->failover->link.joins;
}

/* ---- Pending transactions ---------------------------------------------------------------- */

/* Those that are next in the WAL, if the one that we wait for is among them or behind them. Else
 * that one alone, without frames: the daemon has given it up, and it may be committed or not. */
static void resume_pending(struct replicated *r, struct failover *s)
{
    const struct commit_batch *own = &r->txn.commit.batch;
    struct commit_batch *found = &s->pending.batch;
    bool any = replica_find_pending(&s->replica, &s->pending) == FLO_OK;
    uint64_t i = own->txid - found->txid;

    if (!any || (i < found->n ? found->ids[i] != own->ids[0] : found->n < COMMIT_BATCH_MAX)) {
        found->n = 0;
    }
    commit_resume(&s->commit, found->n > 0 ? found : own);
}

/* The batch may have been found in the log, or cut by it since it was collected. */
static int publish_batch(struct failover *s)
{
    unsigned n = s->commit.batch.n;
    int rc = FLO_OK;

    if (s->pending.batch.n == 0) {
        return FLO_LOST;
    }
    if (s->txn.n_records != n) {
        rc = replica_collect_committed(&s->replica, s->pending.last_frames[n - 1]);
    }
    return rc == FLO_OK ? replica_publish_pending(&s->replica) : rc;
}

/* One batch. True: the next one is due. *outcome: of the transaction that we wait for. */
static bool finish_batch(struct replicated *r, struct failover *s, int64_t deadline, int *outcome)
{
    const struct commit_batch *own = &r->txn.commit.batch;
    struct commit *c = &s->commit;
    struct commit_batch batch;
    bool goes_on = false;
    int rc;

    failover_drop_records(s);
    resume_pending(r, s);
    rc = decide(r, s, deadline);
    if (rc == FLO_IDENTITY && c->batch.n > 1) {
        /* The first transaction may be another program's, and the dead daemon's proposal of it may
         * still arrive. So it needs a verdict of its own. */
        batch = c->batch;
        batch.n = 1;
        commit_end(c);
        failover_drop_records(s);
        commit_resume(c, &batch);
        rc = decide(r, s, deadline);
    }
    if (rc == FLO_OK) {
        *outcome = commit_has(c, own->txid, own->ids[0]) ? FLO_OK : *outcome;
        goes_on = publish_batch(s) == FLO_OK;
    } else if (rc != FLO_UNKNOWN) { /* the frames stay: their other clients get the same verdict by them */
        *outcome = commit_outcome_of(c, own->txid);
    }
    commit_end(c);
    if (s->grant.txid != s->replica.position.txid) {
        failover_give_lock_back(s);
    }
    return goes_on;
}

static void leave_fence(struct replicated *r)
{
    if (!is_open(r)) {
        fence_unlock(&r->fence);
    }
}

/* A late client that looks for its grant in the fence must not find it. */
static int finish_pending(struct replicated *r, struct failover *s, int64_t deadline)
{
    int outcome = FLO_UNKNOWN;
    bool goes_on;

    if (fence_try_lock(&r->fence) != FLO_OK) {
        return FLO_UNKNOWN;
    }
    goes_on = fence_set(&r->fence, 0) == FLO_OK && failover_open(r, s, true, deadline) == FLO_OK;
    if (!goes_on) {
        leave_fence(r);
        return FLO_UNKNOWN;
    }
    s->replica.has_open_writer = is_open(r);
    while (goes_on && s->replica.state == REPLICA_GOOD &&
           s->replica.position.txid < r->txn.commit.batch.txid) {
        goes_on = finish_batch(r, s, deadline, &outcome);
    }
    failover_give_lock_back(s);
    failover_close(s);
    failover_drop_records(s);
    leave_fence(r);
    return outcome == FLO_UNKNOWN ? ask_outcome(r, s, deadline) : outcome;
}

int failover_commit(struct replicated *r, int64_t deadline)
{
    struct failover *s = failover_of(r);
    int rc;

    assert(s != NULL); /* failover_possible or failover_lock has made it */
    if (!transaction_shares(&r->txn)) {
        return report(r, s, finish_held(r, s, deadline));
    }
    s->link.interrupted = is_given_up;
    s->link.interrupted_arg = r;
    rc = finish_pending(r, s, deadline);
    s->link.interrupted = NULL;
    return report(r, s, rc);
}

/* ---- Beside a daemon that hangs ---------------------------------------------------------- */

/* One round over the other nodes, and one question. */
static int claim_elsewhere(struct replicated *r, struct failover *s)
{
    int rc;

    s->link.elsewhere = true;
    rc = leader_link_connect(&s->link, uptime_ms());
    s->link.elsewhere = false;
    if (rc == FLO_OK) {
        rc = leader_link_claim(&s->link, r->db, r->txn.claim, r->txn.txid, 0,
                               uptime_ms() + GUEST_GLANCE_MS, &s->grant);
    }
    s->granted = rc == FLO_OK;
    r->txn.claim = s->granted ? s->grant.grant : r->txn.claim;
    return rc;
}

/* The daemon may wake, and propose it as well. So there is one short attempt, and then the daemon's
 * answer is looked for again. The lock is not given back, but left for the next claim. */
int failover_commit_beside(struct replicated *r, int64_t deadline)
{
    struct failover *s = failover_of(r);
    struct commit_batch batch;
    int rc = s != NULL && r->txn.claim != 0 ? claim_elsewhere(r, s) : FLO_UNKNOWN;

    if (rc != FLO_OK) { /* lost: the database has moved, maybe by this very transaction */
        return rc == FLO_LOST ? ask_outcome(r, s, uptime_ms() + GUEST_GLANCE_MS) : FLO_UNKNOWN;
    }
    if (r->fence.baton != NULL) {
        r->fence.baton->is_claimed = 1;
    }
    rc = failover_open_beside(r, s);
    rc = rc == FLO_OK ? collect(r, s, 1, &batch) : rc;
    failover_close(s);
    if (rc == FLO_OK) {
        sign(r, s);
        rc = failover_propose_once(s, within(BESIDE_MS, deadline));
        if (rc == FLO_UNKNOWN) {
            commit_learned(&r->txn.commit, rc);
        } else if (rc == FLO_IDENTITY) { /* its successor needs the lock */
            failover_give_lock_back(s);
            r->txn.claim = 0;
        }
    } else if (rc != FLO_BUSY) {
        r->txn.claim = 0; /* or it would be claimed again and again, of no use */
    }
    if (rc != FLO_OK) {
        leader_link_disconnect(&s->link);
        s->granted = false;
    }
    failover_drop_records(s);
    return report(r, s, rc) == FLO_OK ? FLO_OK : FLO_UNKNOWN;
}
