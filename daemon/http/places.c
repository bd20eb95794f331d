/* See places.h. */
#include "daemon/http/places.h"

#include <stddef.h>

#include "daemon/base/descriptors.h"

static unsigned busy_max(void)
{
    return descriptors_part(PLACES_BUSY, 3);
}

static void move(struct place *p, struct fair_seats *to)
{
    place_leave(p);
    fair_seat_take(to, &p->seat, p->claim.caller);
    p->among = to;
}

void place_take(struct places *all, struct place *p, struct source address)
{
    p->claim.caller = address;
    move(p, &all->strangers);
}

void place_leave(struct place *p)
{
    if (p->among != NULL) {
        fair_seat_leave(p->among, &p->seat);
        p->among = NULL;
    }
}

bool place_identify(struct places *all, struct place *p, struct claim claim)
{
    bool was_stranger = p->among == &all->strangers;

    p->claim = claim;
    if (was_stranger || (p->among != NULL && !source_equal(p->seat.source, claim.caller))) {
        move(p, &all->idle);
    }
    return was_stranger;
}

bool place_begin(struct places *all, struct place *p, bool is_admin)
{
    struct share s = {.claim = p->claim};

    for (const struct fair_seat *seat = all->busy.newest; seat != NULL; seat = seat->older) {
        share_count(&s, &((const struct place *)seat)->claim, 1);
    }
    /* A connection that has given way may still deliver a request, whose answer could not be sent. */
    if (p->among == NULL || !share_allows(&s, 1, busy_max() + (is_admin ? PLACES_FOR_ADMINS : 0))) {
        return false;
    }
    move(p, &all->busy);
    return true;
}

void place_end(struct places *all, struct place *p)
{
    if (p->among == &all->busy) {
        move(p, &all->idle);
    }
}

void *places_surplus(const struct places *all)
{
    const struct fair_seat *over = fair_seat_over(&all->strangers, descriptors_part(PLACES_FOR_STRANGERS, 4));

    if (over == NULL) {
        over = fair_seat_over(&all->idle, busy_max() + PLACES_IDLE - all->busy.n);
    }
    return over != NULL ? over->data : NULL;
}
