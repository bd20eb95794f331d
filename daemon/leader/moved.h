/* Members that have got other addresses, all at once maybe: each node also tries what its own
 * --members say (members_address), and who leads then writes into the log where it found them. */
#ifndef FLOTILLA_MOVED_H
#define FLOTILLA_MOVED_H

#include <stdbool.h>
#include <stdint.h>

#include "daemon/raft/transport.h"

struct node;

struct moved
{
    struct node *node;
    struct transport_connect probe; /* does a member answer where the log says? */
    uint32_t probed;                /* that member; 0: no probe is under way */
    uint64_t next, self_at;         /* uv_now(): the next round; the next probe of this node */
};

void moved_init(struct moved *m, struct node *n);
void moved_tick(struct moved *m);

#endif
