/* A client's write transaction that is too large for raft's log: its pages go into a parcel,
 * and a majority gets that before the transaction is proposed; see daemon/db/parcel_replicate.h.
 *
 * Failure modes: it is refused, or its client gives up: the parcel is thrown away everywhere.
 * Whether it was committed is not known: parcels.c keeps it until that is decided. */
#include <stdlib.h>

#include "core/error.h"
#include "core/replica.h"
#include "daemon/clients/group.h"
#include "daemon/clients/txn_impl.h"
#include "daemon/db/parcels.h"
#include "daemon/db/parcel_replicate.h"

uint64_t txn_offer_parcel(struct txn_job *j)
{
    const struct settings *s = &j->t->node->settings;

    if (!j->may_be_large) {
        return settings_logged_max(s);
    }
    replica_use_parcel(j->replica, &j->t->pages->parcel, s->dir);
    return s->max_transaction_bytes != 0 ? s->max_transaction_bytes : UINT64_MAX;
}

void txn_close_parcel(struct txn_job *j)
{
    replica_use_parcel(j->replica, NULL, NULL);
    parcel_close(&j->t->pages->parcel);
}

/* If this process stood still, its client may have had the transaction committed through
 * another node, or be about to. The others need its parcel then; if they do not, they find that
 * out by themselves (parcels.h). */
static bool may_be_committed(const struct txn *t)
{
    node_look_for_stall(t->node);
    return t->stale;
}

static void end_spread(const struct txn *t, struct replication *s)
{
    if (may_be_committed(t)) {
        replication_leave(s);
    } else {
        replication_cancel(s);
    }
}

void txn_drop_parcel(struct txn *t, const struct txn_builder *b)
{
    if (b->has_parcel && !may_be_committed(t)) {
        parcels_drop(t->node->parcels, b->head.db, b->head.commit_id);
    }
}

static void spread_done(void *data, int rc)
{
    struct txn *t = data;

    t->pages->spread = NULL;
    t->pages->on_spread(t, rc);
}

void txn_begin_filling(struct txn *t, struct txn_job *j)
{
    if (t->pages == NULL) {
        t->pages = calloc(1, sizeof *t->pages);
    }
    if (t->pages == NULL) {
        txn_out_of_memory();
    }
    atomic_store(&t->pages->parcel.unwanted, false);
    atomic_store(&t->pages->parcel.bytes, 0);
    j->may_be_large = replication_possible(t->node);
    t->pages->filling = j->may_be_large;
}

void txn_spread_early(struct txn *t)
{
    struct txn_pages *p = t->pages;

    if (p != NULL && p->filling && p->spread == NULL && atomic_load(&p->parcel.bytes) > 0) {
        parcels_note(t->node->parcels, t->db->name, p->parcel.txid, p->parcel.commit_id);
        p->spread = replication_begin_early(t->node, t->db->name, &p->parcel);
    }
}

void txn_spread(struct txn *t, const struct txn_builder *b, int rc,
                void (*then)(struct txn *t, int rc))
{
    struct replication *s;

    txn_spread_early(t); /* if there was no tick since */
    s = t->pages->spread;
    t->pages->filling = false;
    if (b->has_parcel) {
        parcels_note(t->node->parcels, b->head.db, b->head.txid, b->head.commit_id);
    }
    if (rc == FLO_OK && b->has_parcel && s != NULL) {
        t->pages->on_spread = then;
        replication_filled(s, b->parcel_bytes, t, spread_done);
        return;
    }
    t->pages->spread = NULL;
    if (s != NULL) {
        end_spread(t, s);
    }
    then(t, rc == FLO_OK && b->has_parcel ? FLO_NOMEM : rc);
}

bool txn_end_spread(struct txn *t)
{
    struct replication *s = t->pages == NULL || t->pages->filling ? NULL : t->pages->spread;

    if (s != NULL) {
        t->pages->spread = NULL;
        end_spread(t, s);
    }
    return s != NULL;
}

void txn_interrupt(struct txn *t)
{
    struct txn *own = t->state == TXN_LEFT ? group_committing(t) : t;

    if (own == NULL || own->pages == NULL) {
        return;
    }
    atomic_store(&own->pages->parcel.unwanted, true); /* while it is being filled */
    if (txn_end_spread(own)) {
        own->pages->on_spread(own, FLO_BUSY);
    }
}
