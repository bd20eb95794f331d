/* A guest's large transaction. The guest has a link to the leader only, so the leader takes its
 * parcel, brings it to the others, and only then looks at the proposal that names it.
 *
 * Failure modes: leadership is lost, or the guest's lock: the proposal is refused when its turn
 * comes. No majority takes the parcel: it is refused, and the parcel thrown away. */
#include "daemon/leader/leader_impl.h"

#include <stdlib.h>
#include <string.h>

#include "core/error.h"
#include "daemon/db/db.h"
#include "daemon/db/parcels.h"
#include "daemon/db/parcel_replicate.h"
#include "daemon/leader/client_links.h"

struct relay
{
    struct relay *next;
    struct leader *leader;
    uint32_t from;
    uint64_t request, term, grant;
    struct replication *spread;
    struct record name; /* without its images, which it has none of */
    size_t n;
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
    } else if (!replication_possible(l->node)) {
        leader_reply(l, from, m->request, FLO_TOOBIG, 0, "a node of an older release is a member");
    } else if (!renew(l, m->parcel.db, from)) {
        leader_reply(l, from, m->request, FLO_LOST, 0, "");
    } else {
        parcels_handle(l->node->parcels, from, m);
    }
}

void leader_parcels_tick(struct leader *l)
{
    for (const struct relay *r = l->relays; r != NULL; r = r->next) {
        (void)renew(l, r->name.db, r->from);
    }
}

static void take_out(struct relay *r)
{
    struct relay **link = &r->leader->relays;

    while (*link != r) {
        link = &(*link)->next;
    }
    *link = r->next;
}

static void refuse(struct relay *r, int rc)
{
    parcels_drop(r->leader->node->parcels, r->name.db, r->name.commit_id);
    leader_reply(r->leader, r->from, r->request, rc, 0, "");
}

static void brought(void *data, int rc)
{
    struct relay *r = data;
    struct wire_msg m = {.type = MSG_PROPOSE, .request = r->request};

    take_out(r);
    m.propose.term = r->term;
    m.propose.grant = r->grant;
    m.propose.last = true;
    m.propose.record = (struct wire_blob){.data = r->bytes, .len = (uint32_t)r->n};
    if (rc == FLO_OK) {
        leader_propose_record(r->leader, r->from, &m);
    } else {
        refuse(r, rc);
    }
    free(r);
}

void leader_cancel_parcel(struct leader *l, uint32_t from, uint64_t request)
{
    struct relay *r = l->relays;

    while (r != NULL && (r->from != from || r->request != request)) {
        r = r->next;
    }
    if (r != NULL) {
        take_out(r);
        replication_cancel(r->spread);
        refuse(r, FLO_BUSY);
        free(r);
    }
}

/* It was sent before, over a link that is lost. */
static bool is_under_way(struct leader *l, uint32_t from, const struct wire_msg *m,
                         const struct record *name)
{
    struct relay *r = l->relays;

    while (r != NULL && r->name.commit_id != name->commit_id) {
        r = r->next;
    }
    if (r != NULL) {
        r->from = from;
        r->request = m->request;
        r->term = m->propose.term;
        r->grant = m->propose.grant;
    }
    return r != NULL;
}

void leader_bring_parcel(struct leader *l, uint32_t from, const struct wire_msg *m,
                         const struct record *name)
{
    size_t n = m->propose.record.len;
    struct relay *r;

    if (is_under_way(l, from, m, name)) {
        return;
    }
    r = malloc(sizeof *r + n);
    if (r != NULL) {
        *r = (struct relay){.next = l->relays, .leader = l, .from = from, .request = m->request,
                            .term = m->propose.term, .grant = m->propose.grant, .name = *name,
                            .n = n};
        memcpy(r->bytes, m->propose.record.data, n);
        l->relays = r;
    }
    if (r != NULL) {
        r->spread = replication_begin(l->node, name, r, brought);
    }
    if (r == NULL || r->spread == NULL) {
        if (r != NULL) {
            take_out(r);
            free(r);
        }
        leader_reply(l, from, m->request, FLO_LOST, 0, "its pages are not here");
    }
}
