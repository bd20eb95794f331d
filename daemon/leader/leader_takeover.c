/* A new leader's first moments, in which earlier leaders' grants may still be in use.
 *
 *  - each lock is reserved for its last holder, who claims it
 *  - proposals wait. The proposer may have lost its lock without knowing it, to a node that is still
 *    beginning transactions and would not see this commit
 *  - no commit is seen (readers.h), because earlier leaders' read leases may still last
 *
 * The takeover ends when all members follow this leader, because they then begin nothing more under
 * an earlier grant. Otherwise it lasts WIRE_CLAIM_MS, and until the earlier mandates have ended. */
#include "daemon/leader/leader_impl.h"

#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/db/db.h"

struct deferred_offer
{
    struct deferred_offer *next;
    struct offer offer; /* its decoded records have no images */
    uint8_t bytes[];
};

/* Is its process younger than the last leader? It has nothing to claim, but clients
 * of the process before it may, by themselves. */
static bool may_be_new(const struct leader *l, const struct peer *peer)
{
    return peer->linked_at >= l->node->led_until;
}

/* Has every member followed this leader, and claimed before what it holds? */
static bool all_have_claimed(const struct leader *l)
{
    const struct peers *p = l->node->peers;

    for (unsigned i = 0; i < p->n; i++) {
        const struct peer *peer = &p->list[i];

        if (!peer->gone && (peer->link == NULL || peer->leader_term != l->ready_term || may_be_new(l, peer))) {
            return false;
        }
    }
    return true;
}

bool takeover_concerns(const struct leader *l, const struct db *db)
{
    const struct db_row *row = l->takeover_until != 0 ? catalog_find(l->node->catalog, db->name) : NULL;

    return row != NULL && row->created <= l->ready_index;
}

void takeover_begin(struct leader *l)
{
    node_set_clock(l->node); /* or a suspension before the election would shorten the wait */
    l->takeover_until = leader_clock(l) + WIRE_CLAIM_MS;
    leader_reserve_locks(l);
}

int takeover_defer(struct leader *l, const struct offer *o)
{
    struct deferred_offer *d = malloc(sizeof *d + o->records.len), **link = &l->deferred;

    if (d == NULL) {
        return FLO_BUSY;
    }
    *d = (struct deferred_offer){.offer = *o};
    d->offer.records.data = memcpy(d->bytes, o->records.data, o->records.len);
    while (*link != NULL) {
        link = &(*link)->next;
    }
    *link = d;
    return FLO_OK;
}

void takeover_forget(struct leader *l, uint32_t id)
{
    struct deferred_offer **link = &l->deferred;

    while (*link != NULL) {
        struct deferred_offer *d = *link;

        if (d->offer.from == id) {
            *link = d->next;
            free(d);
        } else {
            link = &d->next;
        }
    }
}

/* A proposal claims its lock, so it comes before all who wait for that. */
void takeover_end(struct leader *l)
{
    l->takeover_until = 0;
    while (l->deferred != NULL) {
        struct deferred_offer *d = l->deferred;

        l->deferred = d->next;
        leader_take_offer(l, &d->offer);
        free(d);
    }
    leader_reserve_locks(l);
}

void leader_heard(struct leader *l)
{
    if (l->takeover_until == 0 || !leader_is_ready(l) || (l->deferred != NULL && l->node->guard->depth > 0)) {
        return; /* nothing can be proposed from within raft */
    }
    if (mandate_knows_members(l) &&
        (all_have_claimed(l) || (leader_clock(l) >= l->takeover_until && mandate_is_sole(l)))) {
        takeover_end(l);
        leader_resume_locks(l);
    }
}
