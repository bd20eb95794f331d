/* A leader hands over to a voter that is better connected.
 *
 * Raft keeps a leader for as long as any majority hears it. But every node's clients write through
 * their node's own link to the leader: not at all if it is cut, and slowly if it is slow, holding
 * the write lock meanwhile. So the leader compares its links with those that the others report
 * (members/health.h). It hands over only to a strictly better node, so handovers come to an end.
 *
 * Limits: requests are not relayed, so if no voter reaches all nodes, some node cannot write. */
#ifndef FLOTILLA_REACH_H
#define FLOTILLA_REACH_H

#include "daemon/leader/reach_rules.h"
#include "daemon/members/peers.h"

/* Begins as zeros. */
struct reach
{
    struct link_watch as_leader[PEERS_MAX], as_successor[PEERS_MAX]; /* by places of peers.list */
    uint64_t worse_since; /* uv_now(); 0: no voter is better, or this node does not lead */
};

/* False for a peer that would hand leadership back because of its links. */
bool reach_would_keep(const struct reach *r, struct node *n, const struct peer *p);

#endif
