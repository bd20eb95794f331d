/* When to hand over to a preferred node (prefer.h). No I/O and no clock; times are in ms. */
#ifndef FLOTILLA_PREFER_RULES_H
#define FLOTILLA_PREFER_RULES_H

#include <stdint.h>

/* The node must be well for this long. That doubles with each handover, so that a node which fails
 * whenever it leads is tried ever more rarely. */
#define PREFER_WELL_MS 5000
#define PREFER_DOUBLINGS 6
#define PREFER_FORGET_MS 900000

/* Begins as zeros. */
struct prefer_watch
{
    uint32_t candidate; /* 0: none */
    uint64_t well_since;
    unsigned doublings;
    uint64_t handed_at;
};

/* candidate could lead now; 0: none could. True: hand over to it. */
static inline bool prefer_is_due(struct prefer_watch *w, uint32_t candidate, uint64_t now)
{
    if (now - w->handed_at >= PREFER_FORGET_MS) {
        w->doublings = 0;
    }
    if (candidate != w->candidate) {
        w->candidate = candidate;
        w->well_since = now;
    }
    if (candidate == 0 || now - w->well_since < (uint64_t)PREFER_WELL_MS << w->doublings) {
        return false;
    }
    w->doublings += w->doublings < PREFER_DOUBLINGS;
    w->well_since = w->handed_at = now;
    return true;
}

#endif
