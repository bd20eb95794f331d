/* How long a node may keep the write lock from others while its replica is not ready for it.
 *
 * Beside others' large transactions, a slow node catches up only while they pause, so it has to
 * hold the lock. A node whose disk hangs, or that is far behind, would hold it in vain. Progress
 * tells them apart. Waiting time adds up over grants until a client gets its turn, because clients
 * with short timeouts end each hold early.
 *
 *   the replica                                gives the lock back                  and asks again
 *   stands still                               after LAG_GRACE_MS; LAG_STILL_MS if  when it moves
 *                                              it has moved, or a parcel is coming
 *   lacks over LAG_FEW transactions, which     after LAG_GRACE_MS                   when it has them
 *   will take over LAG_ARRIVAL_MS to arrive
 *   works through large transactions           every LAG_SLICE_MS, plus the time    at once
 *                                              that it had queued
 *   needs more than LAG_BUDGET_MS for those    as soon as that is clear             when it has them
 *
 * No I/O and no clock: times are passed in, in milliseconds. */
#ifndef FLOTILLA_LAG_H
#define FLOTILLA_LAG_H

#include <stdint.h>

#define LAG_GRACE_MS 250    /* any replica may take this long */
#define LAG_STILL_MS 2000   /* the longest pause of one that has made progress */
#define LAG_ARRIVAL_MS 1000 /* for more than LAG_FEW transactions to arrive, or a piece of a parcel */
#define LAG_FEW 16
#define LAG_SLICE_MS 3000   /* less than the usual busy timeout of those that wait */
#define LAG_BUDGET_MS 10000 /* in all, for each LAG_PERIOD_MS in which no client gets its turn */
#define LAG_PERIOD_MS 100000

enum lag_verdict {
    LAG_KEEP,
    LAG_REQUEUE, /* give the lock back, and ask again at once */
    LAG_STALLED, /* ask again when the replica moves */
    LAG_FAR      /* ask again when it has reached this grant's position */
};

/* One interval of waiting. */
struct lag_sample
{
    uint64_t ms;
    bool moved;
    bool awaits_entries; /* a few are on their way, and each shows only when it is whole */
    uint64_t txns_arrived, txns_missing;   /* in this node's log */
    uint64_t bytes_arrived, bytes_missing; /* of parcels */
    uint64_t queued_ms, granted_ms;        /* how long the node waited for this grant, and has had it */
};

/* Zeroed whenever a client gets its turn. */
struct lag
{
    uint64_t period_ends, spent_ms;
    uint64_t held_ms, still_ms, txns_arrived, bytes_arrived; /* since it last gave way */
};

enum lag_verdict lag_judge(struct lag *g, const struct lag_sample *s, uint64_t now);

#endif
