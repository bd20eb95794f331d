/* What the cluster has committed, for certain: up to which index of raft's log, as a majority has
 * confirmed it after a given moment. What other nodes report of themselves may be old, since raft's
 * connections overtake the peer links while those carry a large transaction. So before something is
 * judged that this node has and the others seem to lack, it is asked here. */
#ifndef FLOTILLA_READ_INDEX_H
#define FLOTILLA_READ_INDEX_H

#include <stdint.h>

#include "daemon/members/peers.h"

struct read_index
{
    struct node *node;
    struct peer_request question; /* to the leader, under way while it has a number */
    uint64_t asked_at;            /* uv_now() */
    uint64_t index, since; /* the last answer, and when it was asked for; 0: there was none */
    uint64_t term;         /* of the leader that gave it */
    uint64_t in_vain_until; /* a backup has waited for a leader; that of the next database need not (catch_up.c) */
};

int read_index_init(struct node *n);

/* The index, if it was asked for later than `after`, a point on uv_now(). False: not yet known;
 * it is being asked for, and the caller tries again at its next tick. */
bool read_index_after(struct read_index *c, uint64_t after, uint64_t *index);

/* Has this node applied the log up to such an index? The caller keeps *index between calls, starting with 0, so that
 * later commits do not move the goal. */
bool read_index_is_applied(struct read_index *c, uint64_t after, uint64_t *index);

#endif
