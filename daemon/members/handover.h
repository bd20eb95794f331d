/* The one rule by which a leader picks its successor. Callers decide when to hand over, and may narrow
 * down the candidates. Of those that are fit enough for the reason, the best is the one that
 *
 *   1. is fitter,
 *   2. has links to more members, or else fewer slow ones,
 *   3. is named by prefer-leader,
 *   4. has more of the log.
 *
 * Loop thread only. */
#ifndef FLOTILLA_HANDOVER_H
#define FLOTILLA_HANDOVER_H

#include "daemon/members/peers.h"

enum fitness {
    FITNESS_NONE,    /* no voter, drained, away, rolled back, or it counts for no commit */
    FITNESS_NO_ROOM, /* it takes no more of the log */
    FITNESS_AILING,  /* its disk is slow or nearly full, or its certificate has expired */
    FITNESS_ABLE,    /* it would keep leadership, but has a stuck replica or a shortage */
    FITNESS_WELL
};

enum handover_reason {
    HANDOVER_ORDERED,
    HANDOVER_DRAINING,
    HANDOVER_STOPPING,
    HANDOVER_DISK_HANGS,
    HANDOVER_LACKS_PAGES,
    HANDOVER_PARCEL_REFUSED,
    HANDOVER_DISK_LOW,
    HANDOVER_LOG_FULL,
    HANDOVER_NEW_TERM,
    HANDOVER_MORE_LINKS,
    HANDOVER_FASTER_LINKS,
    HANDOVER_PREFERRED
};

/* A set of candidates has a bit for each place in peers.list. */
#define ANY_PEER UINT32_MAX
uint32_t handover_candidate(const struct node *n, uint32_t id);

enum fitness handover_fitness(const struct node *n, const struct peer *p);

/* NULL: none of the candidates will do. */
const struct peer *handover_successor(struct node *n, enum handover_reason reason, uint32_t candidates);

/* n->transferring is set until the handover has ended, either way. False: this node does not lead or has no
 * successor, or another handover is under way or was too recent. */
bool handover_begin(struct node *n, enum handover_reason reason, uint32_t candidates);

#endif
