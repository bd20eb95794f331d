/* With three voters, a leader and one follower are a majority. So a follower that knows what is on
 * the leader's disk sees an entry commit a round trip before the leader could tell it:
 *
 *     follower   PROPOSE .            . stores it: committed . STORED, its next request
 *                         \          /                        \
 *     leader               the entry, and STORED               committed here too
 *
 * Every later leader needs the vote of one of the two, so it has the entry. early_rules.h has the
 * conditions.
 *
 * The leader is then behind its follower for half a round trip. Therefore:
 *
 *  - the follower sends a STORED of its own before any other message, so that no request overtakes
 *    raft's acknowledgement, which travels on another connection
 *  - a linearizable read waits for all that the leader has announced
 *
 * Failure modes: a STORED is lost, or a condition does not hold: the commit takes raft's usual way.
 * Loop thread only. */
#ifndef FLOTILLA_EARLY_COMMIT_H
#define FLOTILLA_EARLY_COMMIT_H

#include <stdint.h>

struct node;
struct wire_msg;

/* At the leader: could this member commit early? */
bool early_commit_possible(const struct node *n, uint32_t id);

/* At the leader: this member, or the leader itself, waits for the newest entry. Distant members are told too, so
 * that their readers do not trail its writers by a round trip. */
void early_commit_await(struct node *n, uint32_t id);

/* At the leader: the highest index that any node may take for committed. */
uint64_t early_commit_horizon(const struct node *n);

/* Called before the loop waits, so that one message covers all entries of a write. */
void early_commit_step(struct node *n);

#endif
