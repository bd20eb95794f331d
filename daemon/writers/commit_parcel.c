/* A transaction that is too large for raft's log: its pages go into a parcel, and a majority gets
 * that before the transaction is proposed; see daemon/db/parcels/parcel_replicate.h.
 *
 * Failure modes: it is refused, or its client gives up: the parcel is thrown away everywhere.
 * Whether it was committed is not known: parcels.c keeps it until that is decided. */
#include "daemon/db/parcels/parcel_replicate.h"
#include "daemon/db/parcels/parcels.h"
#include "daemon/writers/lease_impl.h"

void lease_parcel_begin(struct lease *l)
{
    atomic_store(&l->commit.parcel.unwanted, false);
    atomic_store(&l->commit.parcel.bytes, 0);
    l->commit.parcel.is_eager = l->commit.proposal.part.n_parts != 0; /* a part is one record */
}

uint64_t lease_parcel_offer(struct lease *l)
{
    const struct settings *s = &l->node->settings;

    replica_use_parcel(&l->db->replica, &l->commit.parcel, s->dir);
    return s->max_transaction_bytes != 0 ? s->max_transaction_bytes : UINT64_MAX;
}

void lease_parcel_close(struct lease *l)
{
    replica_use_parcel(&l->db->replica, NULL, NULL);
    parcel_close(&l->commit.parcel);
}

/* If this process stood still, its client may have had the transaction committed through
 * another node, or be about to. The others need its parcel then; if they do not, they find that
 * out by themselves (parcels.h). */
static bool may_be_committed(struct lease *l)
{
    node_look_for_stall(l->node);
    return l->lock.stood_still;
}

static void end_replication(struct lease *l)
{
    struct replication *s = l->commit.replication;

    l->commit.replication = NULL;
    if (s != NULL) {
        (may_be_committed(l) ? replication_leave : replication_cancel)(s);
    }
}

void lease_parcel_drop(struct lease *l)
{
    const struct txn_builder *b = &l->commit.builder;

    if (b->has_parcel && !may_be_committed(l)) {
        parcels_drop(l->node->parcels, b->head.db, b->head.commit_id);
    }
}

void lease_parcel_send_early(struct lease *l)
{
    struct lease_commit *c = &l->commit;

    if (lease_rules(l)->state == COMMIT_WRITTEN && c->replication == NULL &&
        l->db->state != DB_IS_DROPPED && atomic_load(&c->parcel.bytes) > 0) {
        parcels_note(l->node->parcels, l->db->name, c->parcel.txid, c->parcel.commit_id);
        c->replication = replication_begin_early(l->node, l->db->name, &c->parcel);
    }
}

static void replicated(void *data, int rc)
{
    struct lease *l = data;

    l->commit.replication = NULL;
    lease_commit_prepared(l, rc);
}

void lease_parcel_send(struct lease *l, int rc)
{
    const struct txn_builder *b = &l->commit.builder;

    lease_parcel_send_early(l); /* if there was no tick since */
    if (b->has_parcel) {
        parcels_note(l->node->parcels, b->head.db, b->head.txid, b->head.commit_id);
    }
    if (rc == FLO_OK && b->has_parcel && l->commit.replication != NULL) {
        replication_filled(l->commit.replication, b->parcel_bytes, l, replicated);
        return;
    }
    end_replication(l);
    lease_commit_prepared(l, rc == FLO_OK && b->has_parcel ? FLO_NOMEM : rc);
}

void lease_parcel_cancel(struct lease *l, int rc)
{
    atomic_store(&l->commit.parcel.unwanted, true); /* while it is being filled */
    if (!l->working && l->commit.replication != NULL) {
        end_replication(l);
        lease_commit_prepared(l, rc);
    }
}
