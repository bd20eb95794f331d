/* Who votes: what raft's configuration says, together with what its members last
 * reported. Loop thread only. */
#ifndef FLOTILLA_VOTERS_H
#define FLOTILLA_VOTERS_H

#include <stdint.h>

struct node;

/* RAFT_VOTER, RAFT_STANDBY, RAFT_SPARE; -1: not in raft's configuration. */
int voters_role(const struct node *n, uint32_t id);

/* This node, or is there a link to it? */
bool voters_connected(const struct node *n, uint32_t id);

/* Like peer_takes_part, but the member may also be this node. */
bool voters_takes_part(const struct node *n, uint32_t id);

/* Does this node, or a connected member, lack pages (daemon/db/log/gate.h)? */
bool voters_lacks_pages(const struct node *n, uint32_t id);

/* Like peer_counts, but the member may also be this node. */
bool voters_counts(const struct node *n, uint32_t id);

unsigned voters_majority(const struct node *n);

/* A voter whose pages all commits wait for: the leader, or one that the only majority includes. 0: none. */
uint32_t voters_awaited(const struct node *n);

static inline bool voters_await_pages(const struct node *n)
{
    return voters_awaited(n) != 0;
}

/* Are the other voters that count and have room less than a majority? */
bool voters_need_this_one(const struct node *n);

/* Is a majority of the voters there, but not one that takes more of raft's log? */
bool voters_without_room(const struct node *n);
#define VOTERS_WITHOUT_ROOM                                                                       \
    "no majority, because too many nodes accept no more log entries: free some space there, or " \
    "end the clients that are stuck"

/* Is this node connected to a majority, itself included? */
bool voters_are_in_reach(const struct node *n);

/* The format in which entries are written: the newest that all of raft's configuration reads, as
 * far as this node has heard, now or before. What is in the log was read by all. */
uint32_t voters_format(const struct node *n);

/* Do all members read joint entries? */
bool voters_read_joint(const struct node *n);

/* Are the other voters that are well, and whose disks have lately been fast, a majority? */
bool voters_can_elect(const struct node *n);

#endif
