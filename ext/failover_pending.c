/* Standing in for the daemon: committing what several clients have left in the WAL (group_commit.c).
 *
 * Whoever of them has the fence first does it for all. The others find their transactions
 * committed then, and learn that from the leader.
 *
 *   find what was left, and ask for the lock
 *   the entries on the way there    tell which the daemon had committed: they are published
 *   the rest                        is proposed and published
 *   somebody else has written       all that is left is lost
 *
 * When an answer does not come, the lock is asked for again, which tells what came of it. */
#include <string.h>

#include "core/error.h"
#include "ext/failover_impl.h"

/* What was committed since the last transaction that is published here: ours? */
static int note_entry(void *arg, struct wire_blob bytes)
{
    struct failover *s = arg;
    struct record rec;
    int rc = failover_decode(s, bytes, &rec);

    if (rc == FLO_OK && record_is_last(&rec)) {
        s->overtaken = s->overtaken || s->n_committed == s->n_left ||
                       s->left[s->n_committed].commit_id != rec.commit_id;
        s->n_committed += !s->overtaken;
    }
    return rc;
}

static int collect(struct replicated *r, struct failover *s, unsigned n)
{
    struct replica_pending last;
    uint64_t most;

    failover_drop_records(s);
    most = failover_offer_parcel(r, s);
    return replica_collect_pending(&s->replica, s->left[n - 1].last_frame, s->link.self.node, most,
                                &s->txn, &last);
}

/* The first n are committed. */
static int publish(struct failover *s, unsigned n)
{
    int rc = replica_publish_pending(&s->replica);

    s->n_left -= n;
    memmove(s->left, s->left + n, s->n_left * sizeof *s->left);
    return rc;
}

static int lock(struct replicated *r, struct failover *s, int64_t deadline)
{
    uint64_t at = s->replica.position.txid;
    int rc = failover_claim(r, s, at, deadline);

    s->n_committed = 0;
    if (rc != FLO_OK) {
        rc = failover_ask_lock(s, r->db, at, deadline, note_entry);
    }
    if (rc == FLO_OK && s->overtaken) {
        failover_give_lock_back(s);
        return FLO_LOST;
    }
    if (rc == FLO_OK && s->n_committed > 0) {
        rc = collect(r, s, s->n_committed);
        rc = rc == FLO_OK ? publish(s, s->n_committed) : rc;
    }
    return rc;
}

/* With the lock. */
static int commit(struct replicated *r, struct failover *s, int64_t deadline)
{
    unsigned n = s->n_left;
    int rc = n > 0 ? collect(r, s, n) : FLO_OK;

    if (n == 0) {
        failover_give_lock_back(s);
        return FLO_OK;
    }
    if (rc == FLO_OK && n > 1 && (s->txn.has_parcel || s->txn.n_records > n)) {
        n = 1; /* one of them is long: it goes alone */
        rc = collect(r, s, n);
    }
    if (rc == FLO_OK) {
        rc = failover_propose(s, deadline);
        r->txn.asked = r->txn.asked || rc == FLO_UNKNOWN;
    }
    rc = rc == FLO_OK ? publish(s, n) : rc;
    return rc == FLO_OK && s->n_left > 0 ? FLO_BUSY : rc; /* the next ones */
}

static int commit_all(struct replicated *r, struct failover *s, int64_t deadline)
{
    for (;;) {
        int rc = lock(r, s, deadline);

        rc = rc == FLO_OK ? commit(r, s, deadline) : rc;
        if (failover_is_final(rc) || rc == FLO_LOST || rc == FLO_STALE) {
            return rc;
        }
        if (!failover_again(s, deadline)) {
            return r->txn.asked ? FLO_UNKNOWN : FLO_BUSY;
        }
    }
}

/* Is what we have left among it? The replica is at this position. */
static bool has_ours(const struct replicated *r, const struct failover *s, uint64_t at)
{
    uint64_t i = r->commit_txid - at - 1;

    return !r->txn.left || (i < s->n_left && s->left[i].commit_id == r->commit_id);
}

/* All that is there; if ours is not, it was never committed, unless the leader knows it. */
static int see_to_it(struct replicated *r, struct failover *s, int64_t deadline)
{
    int rc = replica_find_pending(&s->replica, s->left, &s->n_left);
    bool ours = rc == FLO_OK && has_ours(r, s, s->replica.position.txid);

    s->n_left = ours ? s->n_left : 0;
    rc = rc == FLO_OK || rc == FLO_NOTFOUND ? commit_all(r, s, deadline) : rc;
    return rc == FLO_OK && !ours ? FLO_LOST : rc;
}

/* Somebody else has seen to it. */
static int ask_outcome(struct replicated *r, struct failover *s, int64_t deadline)
{
    int rc = leader_link_outcome(&s->link, r->db, r->commit_txid, r->commit_id, deadline);

    return rc == FLO_NOTFOUND ? FLO_LOST : rc;
}

int failover_take_over_pending(struct replicated *r, int64_t deadline)
{
    uint64_t last = r->txn.left ? r->commit_txid : r->txn.txid; /* that we wait for */
    struct failover *s = failover_of(r);
    int rc;

    if (s == NULL) {
        return FLO_NOMEM;
    }
    s->committed = s->overtaken = false;
    rc = failover_open(r, s, OPEN_AWAY, deadline);
    if (rc != FLO_OK) {
        return rc;
    }
    rc = s->replica.state == REPLICA_GOOD && s->replica.position.txid < last
             ? see_to_it(r, s, deadline) : FLO_NOTFOUND;
    failover_give_lock_back(s);
    failover_close(s);
    failover_drop_records(s);
    if (r->txn.left && (rc == FLO_NOTFOUND || rc == FLO_STALE || s->overtaken)) {
        rc = ask_outcome(r, s, deadline);
    }
    return failover_finish(r, s, rc);
}
