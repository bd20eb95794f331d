/* Where a database's writes come from, and so whether this node's writes over HTTP would be faster
 * at the leader (daemon/http/forward.h). No I/O and no clock; times are in ms.
 *
 * Each period decides for the next one. Forwarding pays if and only if:
 *
 *  - several requests were under way at once. One alone gains next to nothing
 *  - other nodes wrote too. Otherwise this one keeps the lock, and commits in one round trip
 *  - hardly any other client of this node wrote. The lock would have to come here for those anyway */
#ifndef FLOTILLA_TRAFFIC_H
#define FLOTILLA_TRAFFIC_H

#include <stdint.h>

#define TRAFFIC_CROWD 4

/* Begins as zeros. */
struct traffic
{
    uint64_t since;
    uint64_t own_commits, foreign_commits; /* by the node that wrote them */
    uint64_t requests;
    bool was_crowded;
    bool forwards; /* in this period */
};

static inline bool traffic_favours_leader(const struct traffic *t)
{
    uint64_t forwarded = t->forwards ? t->requests : 0, margin = t->requests / 4;

    return t->was_crowded && t->foreign_commits > forwarded + margin &&
           t->own_commits <= t->requests - forwarded + margin;
}

/* A request comes while n_open others are under way. True: forward it. */
static inline bool traffic_request(struct traffic *t, unsigned n_open, uint64_t period_ms, uint64_t now)
{
    if (now - t->since >= period_ms) {
        bool forwards = now - t->since < 2 * period_ms && traffic_favours_leader(t);

        *t = (struct traffic){.since = now, .forwards = forwards};
    }
    t->requests++;
    t->was_crowded = t->was_crowded || n_open + 1 >= TRAFFIC_CROWD;
    return t->forwards;
}

#endif
