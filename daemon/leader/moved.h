/* Members that have got other addresses, all at once maybe: each node also tries what its own
 * --members say (members_address), and who leads then writes into the log where it found them.
 *
 * If the settings give all members new addresses, and this daemon does not answer at its old one, the
 * leader also writes down those of absent members. So a copied cluster forgets where its original is.
 * A member that the settings lack gets ADDRESS_UNKNOWN, until it calls and says where it is.
 * If the original answers there, this is certainly a copy, and takes no writes. A cluster of one
 * makes that test at each start. */
#ifndef FLOTILLA_MOVED_H
#define FLOTILLA_MOVED_H

#include <stdint.h>

#include "daemon/transport/transport.h"

struct node;

struct moved
{
    struct node *node;
    struct transport_connect probe; /* does a member answer where the log says? */
    uint32_t probed;                /* that member; 0: no probe is under way */
    bool has_moved;                 /* this daemon did not answer where the log says */
    uint64_t next, self_at;         /* uv_now(): the next round; the next probe of this node */
};

#endif
