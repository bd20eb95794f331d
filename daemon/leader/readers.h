/* Read leases, at the leader (daemon/db/read_lease.h). A commit is *seen* once every lease has reached it or has
 * ended, and only then does its COMMIT return. Its writer asks for that with SEEN, after it has released the lock.
 *
 *  - a lease ends with the mandate, so a new leader's takeover outlasts those of earlier leaders
 *  - if no other node has a lease, the proposer is promised so with UNREAD, and need not ask
 *  - a node that lags gets no lease until it has kept up for a while. It delays writers once, and then its own
 *    reads take round trips
 *
 * Times are node_clock(). Loop thread only. */
#ifndef FLOTILLA_READERS_H
#define FLOTILLA_READERS_H

#include "daemon/members/peers.h"

struct leader;

struct reader
{
    uint32_t id;
    uint64_t until, reached;
    uint64_t barred_until, bar_ms;
};

struct readers
{
    struct reader list[PEERS_MAX + 1];
    unsigned n;
    struct seen_request *waiting; /* owned */
    uint64_t promised;            /* no lease may begin before this index */
    uint64_t overdue, sampled, sampled_at; /* two earlier commit indexes: a node that lacks the first lags */
};

/* ASK_LEASE, REACHED or SEEN. */
void readers_handle(struct leader *l, uint32_t from, const struct wire_msg *m);

/* Does this node lead, and can no node but that one have a lease? */
bool readers_are_only(const struct leader *l, uint32_t id);

/* The newest entry of the log ends with this transaction of that member or guest. */
void readers_appended(struct leader *l, uint32_t from, uint64_t txid, uint64_t commit_id);

void readers_tick(struct leader *l);
void readers_lost(struct leader *l);

#endif
