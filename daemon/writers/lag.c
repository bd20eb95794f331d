/* See lag.h. */
#include "daemon/writers/lag.h"

#include <assert.h>

/* At the rate so far, would the rest take longer than left_ms? */
static bool is_late(const struct lag *g, uint64_t arrived, uint64_t missing, uint64_t left_ms)
{
    return (double)missing * (double)g->held_ms > (double)arrived * (double)left_ms;
}

/* A few transactions that take long are large ones, and their number predicts nothing. A parcel
 * starts slowly, so its rate is judged later. */
static bool is_far(const struct lag *g, const struct lag_sample *s)
{
    if (g->spent_ms >= LAG_BUDGET_MS) {
        return true;
    }
    if (g->held_ms < LAG_ARRIVAL_MS) {
        return s->txns_missing > LAG_FEW &&
               is_late(g, g->txns_arrived, s->txns_missing, LAG_ARRIVAL_MS - g->held_ms);
    }
    return s->txns_missing > LAG_FEW ||
           (g->bytes_arrived > 0 &&
            is_late(g, g->bytes_arrived, s->bytes_missing, LAG_BUDGET_MS - g->spent_ms));
}

/* A slow disk or link moves in bursts. So the longer a replica has made progress, the longer it may
 * pause. */
static bool is_stalled(const struct lag *g, const struct lag_sample *s)
{
    uint64_t least_ms = s->awaits_entries      ? LAG_STILL_MS
                        : s->bytes_missing > 0 ? LAG_ARRIVAL_MS
                                               : LAG_GRACE_MS;

    assert(g->still_ms <= g->held_ms && g->held_ms <= g->spent_ms);
    return g->still_ms >= LAG_STILL_MS || g->still_ms >= least_ms + g->spent_ms - g->still_ms;
}

enum lag_verdict lag_judge(struct lag *g, const struct lag_sample *s, uint64_t now)
{
    enum lag_verdict verdict;

    if (now >= g->period_ends) {
        *g = (struct lag){.period_ends = now + LAG_PERIOD_MS};
    }
    g->spent_ms += s->ms;
    g->held_ms += s->ms;
    g->still_ms = s->moved ? 0 : g->still_ms + s->ms;
    g->txns_arrived += s->txns_arrived;
    g->bytes_arrived += s->bytes_arrived;

    if (g->held_ms >= LAG_GRACE_MS && is_far(g, s)) {
        verdict = LAG_FAR;
    } else if (is_stalled(g, s)) {
        verdict = LAG_STALLED;
    } else if (g->held_ms >= LAG_SLICE_MS && s->granted_ms >= LAG_SLICE_MS + s->queued_ms) {
        verdict = LAG_REQUEUE;
    } else {
        return LAG_KEEP;
    }
    *g = (struct lag){.period_ends = g->period_ends, .spent_ms = g->spent_ms};
    return verdict;
}
