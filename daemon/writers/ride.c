/* The leader's clients write behind a follower's group that is not committed yet: they ride on it.
 *
 *     follower 1    . writes                        . writes
 *                    \                             /
 *     leader          . rides             . rides
 *                      \                 /
 *     follower 2        . . . . . writes
 *
 * So the lock passes the leader twice in two round trips, instead of once in three. A follower still begins only on
 * what is committed.
 *
 * The group is written to the WAL as pending transactions, and is then treated as a batch that overlaps
 * (commit_overlap.c): the lease learns its outcome, publishes it, and goes on to the riders.
 *
 * Failure modes: the group is lost with its leader: so are the riders. Its own node may be told so, and run its
 * statements again. So neither this lease nor a guest ever has it committed: they only ask for its outcome. */
#include <assert.h>
#include <string.h>

#include "lib/format/wal.h"
#include "daemon/leader/leader.h"
#include "daemon/writers/lease_impl.h"

bool ride_is_wanted(const struct lease *l)
{
    return l->queue != NULL && l->queue->rides && l->reserved == NULL && loan_may_share(l, l->queue);
}

bool ride_is_possible(const struct lease *l)
{
    const struct db *db = l->db;

    return l->lock.leader == l->node->settings.id && !l->lock.has_ridden && !l->lock.served && ride_is_wanted(l) &&
           leader_foreign_group(db) != NULL && position_equal(db->applied, db->fsm) && db->applied.txid > 0 &&
           db->applied.txid < l->lock.base.txid;
}

/* Without the copy, the job finds no group. */
void ride_begin(struct lease *l)
{
    const struct buf *group = leader_foreign_group(l->db);

    assert(group != NULL && l->commit.joined.len == 0);
    l->loan.rides = l->lock.has_ridden = true;
    (void)buf_append(&l->commit.joined, group->data, group->len);
}

/* No client knows the grant yet, so the baton is still ours. */
int ride_give_fence(struct lease *l)
{
    const struct commit_batch *foreign = &l->loan.foreign;
    struct wal_index_hdr h;
    int rc = replica_append_pending(&l->db->replica, &l->commit.joined, &l->loan.foreign, &h);

    if (rc == FLO_OK && foreign->txid + foreign->n - 1 != l->lock.base.txid) {
        rc = FLO_INVALID;
    }
    rc = rc == FLO_OK ? replica_give_fence(&l->db->replica, l->loan.grant) : rc;
    if (rc == FLO_OK) {
        struct baton *b = lease_baton(l);

        b->txid = b->foreign_txid = l->lock.base.txid;
        b->commit_id = foreign->ids[foreign->n - 1];
        memcpy(b->index, &h, sizeof h);
        b->has_index = 1;
    }
    return rc;
}

void ride_serve(struct lease *l)
{
    struct wal_index_hdr h;

    memcpy(&h, lease_baton(l)->index, sizeof h);
    l->overlap.sent[l->overlap.n++] =
        (struct overlap_batch){l->loan.foreign, h.mx_frame, l->lock.base.checksum, lease_now(l)};
}
