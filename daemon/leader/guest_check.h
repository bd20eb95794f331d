/* Does a guest use its node's files, or a copy of them?
 *
 * A guest holds a database's files while it asks for the lock. So if its node's daemon has them at the same
 * time, there are two sets. This also stops clones of whole disks, which lib/directory/home_record.h
 * does not. A daemon that is away cannot object. Loop thread only. */
#ifndef FLOTILLA_GUEST_CHECK_H
#define FLOTILLA_GUEST_CHECK_H

#include "daemon/base/node.h"
#include "daemon/members/peers.h"

struct guest_check
{
    struct node *node;
    uint32_t guest;
    struct wire_msg lock;
    struct peer_request question; /* under way while it has a number */
};

/* Passes a guest's PEER_LOCK on to the leader, unless the daemon of `member` objects. */
void guest_check_begin(struct guest_check *c, struct node *n, uint32_t guest, uint32_t member,
                       const struct wire_msg *lock);

/* Refuses that request if it still waits here. */
void guest_check_cancel(struct guest_check *c, uint64_t request);

#endif
