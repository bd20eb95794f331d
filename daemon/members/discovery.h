/* Members behind one name: --members 1-3=name:port, where the name has the addresses of all three,
 * as a headless service of Kubernetes or a service of Docker Compose has.
 *
 * The name does not tell which address is whose. So each node picks its own at the start, and while
 * it misses a member, it greets all the others with a probe that says who and where it is
 * (members_heard_of). From there on, the log has an address for each member, as always.
 *
 * The range says how many belong to a new cluster. The name cannot: its addresses appear one by
 * one, and the first node would found a cluster alone. Loop thread only. */
#ifndef FLOTILLA_DISCOVERY_H
#define FLOTILLA_DISCOVERY_H

#include <stdint.h>

#include "lib/wire/address.h"
#include "lib/directory/nodefile.h"
#include "daemon/transport/transport.h"

#define DISCOVERY_ADDRESSES_MAX (2 * MEMBERS_MAX) /* IPv4 and IPv6 */

struct node;

struct discovery_greeting
{
    struct transport_connect connect;
    char address[ADDRESS_MAX + 1]; /* "": none is under way */
};

struct discovery
{
    struct node *node;
    const char *name;               /* of the settings; NULL: there is nothing to discover */
    char own[ADDRESS_MAX + 1];      /* this node's address, in digits */
    uv_getaddrinfo_t lookup;
    bool looking_up;
    bool failing;                   /* the name was not found, and that was logged */
    uint64_t next;                  /* uv_now() */
    struct discovery_greeting greetings[DISCOVERY_ADDRESSES_MAX];
};

#endif
