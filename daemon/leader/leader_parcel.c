/* A guest's large transaction. The guest has a link to the leader only, so the leader takes its
 * parcel, brings it to the others, and only then looks at the proposal that names it.
 *
 * Failure modes: leadership is lost, or the guest's lock: the proposal is refused when its turn
 * comes. The guest loses its link and claims the lock again: the proposal is void unless it is sent
 * again. No majority takes the parcel: it is refused, and the parcel thrown away. */
#include "daemon/leader/leader_impl.h"

#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/db/db.h"
#include "daemon/db/parcels/parcels.h"
#include "daemon/db/parcels/parcel_replicate.h"
#include "daemon/leader/client_links.h"

struct relay
{
    struct relay *next;
    struct leader *leader;
    struct offer offer; /* its record has no images */
    struct replication *replication;
    bool is_void;
    uint8_t bytes[]; /* the record */
};

/* The writer works, so it keeps its lock. */
static bool renew(struct leader *l, const char *name, uint32_t from)
{
    struct db *db = db_find(l->node, name);

    if (db == NULL || db->lockq.holder == 0 || db->lockq.holder_node != from) {
        return false;
    }
    lockq_adopt(&db->lockq, from, db->lockq.holder, leader_clock(l));
    return true;
}

void leader_take_parcel(struct leader *l, uint32_t from, const struct wire_msg *m)
{
    if (!leader_leads(l)) {
        leader_reply(l, from, m->request, FLO_NOTLEADER, 0, "");
    } else if (!renew(l, m->parcel.db, from)) {
        leader_reply(l, from, m->request, FLO_LOST, 0, "");
    } else {
        parcels_handle(l->node->parcels, from, m);
    }
}

void leader_parcels_tick(struct leader *l)
{
    for (const struct relay *r = l->relays; r != NULL; r = r->next) {
        (void)renew(l, r->offer.first.db, r->offer.from);
    }
}

/* A majority has the parcel, or rc says why not. */
static void brought(void *data, int rc)
{
    struct relay *r = data, **link = &r->leader->relays;
    const struct offer *o = &r->offer;

    while (*link != r) {
        link = &(*link)->next;
    }
    *link = r->next;
    if (rc == FLO_OK && r->is_void) {
        leader_reply(r->leader, o->from, o->request, FLO_LOST, 0, "");
    } else if (rc == FLO_OK) {
        leader_take_offer(r->leader, o);
    } else {
        parcels_drop(r->leader->node->parcels, o->first.db, o->first.commit_id);
        leader_reply(r->leader, o->from, o->request, rc, 0, "");
    }
    free(r);
}

void leader_void_parcels(struct leader *l, const char *db)
{
    for (struct relay *r = l->relays; r != NULL; r = r->next) {
        r->is_void = r->is_void || strcmp(r->offer.first.db, db) == 0;
    }
}

void leader_cancel_parcel(struct leader *l, uint32_t from, uint64_t request)
{
    struct relay *r = l->relays;

    while (r != NULL && (r->offer.from != from || r->offer.request != request)) {
        r = r->next;
    }
    if (r != NULL) {
        replication_cancel(r->replication);
        brought(r, FLO_BUSY);
    }
}

void leader_bring_parcel(struct leader *l, const struct offer *o)
{
    struct relay *r = l->relays;

    while (r != NULL && r->offer.first.commit_id != o->first.commit_id) {
        r = r->next;
    }
    if (r != NULL) { /* it was sent before, over a link that is lost */
        r->offer.from = o->from;
        r->offer.request = o->request;
        r->offer.term = o->term;
        r->offer.grant = o->grant;
        r->is_void = false;
        return;
    }
    r = malloc(sizeof *r + o->records.len);
    if (r != NULL) {
        *r = (struct relay){.next = l->relays, .leader = l, .offer = *o};
        r->offer.records.data = memcpy(r->bytes, o->records.data, o->records.len);
        r->replication = replication_begin(l->node, &o->first, r, brought);
    }
    if (r != NULL && r->replication != NULL) {
        l->relays = r;
    } else {
        free(r);
        leader_reply(l, o->from, o->request, FLO_LOST, 0, "its pages are not here");
    }
}
