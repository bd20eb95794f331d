/* Members vouch for their leader, and for themselves.
 *
 * A node learns who the members are from the log, and accepts the log only from a member. If it is
 * behind the entry that added or replaced today's leader, it would refuse the log until another node
 * leads. So each node that has a ready leader sends that leader's record: on each new link, and to all
 * when the leader changes.
 *
 * That needs a leader, and a sender that the node knows. So a member that is refused presents its own record, which
 * a node that is out of touch believes if it is news. A new directory has no record, and a removed node only an old
 * one. Nobody vouches for a node that may lack the log: it could elect a candidate that is behind. Loop thread only. */
#ifndef FLOTILLA_VOUCH_H
#define FLOTILLA_VOUCH_H

#include <stdint.h>

#include "lib/wire/handshake.h"

struct node;
struct wire_msg;

void vouch_to(struct node *n, uint32_t id);
void vouch_to_all(struct node *n);

/* The transport's hooks `present` and `presented`; data is the node. */
bool vouch_present(void *data, uint8_t record[PRESENTED_BYTES]);
int vouch_presented(void *data, const struct hello *h, const uint8_t record[PRESENTED_BYTES]);

#endif
