/* Who is at an address? The leader asks there before it writes an address into
 * the log, so that a typo ends an order, and changes nothing.
 *
 * The answer is for people as well: it says who is there instead, and what to do.
 * Loop thread only. */
#ifndef FLOTILLA_INQUIRY_H
#define FLOTILLA_INQUIRY_H

#include <stdint.h>

#include "lib/wire/address.h"
#include "daemon/transport/transport.h"

#define INQUIRY_TEXT 256

struct node;

struct inquiry
{
    struct transport_connect req;
    struct node *node;
    uint32_t id; /* the number that the node there is to have */
    char address[ADDRESS_MAX + 1];
    void *data; /* the user's */
    /* Called once, from the loop; the inquiry is freed afterwards. NULL: nobody
     * wants to know any more. FLO_OK: identity is that of the directory there.
     * FLO_NOTFOUND: nobody is there, or it is not ready yet. Anything else: somebody
     * is there who cannot be that node. */
    void (*cb)(void *data, int rc, uint64_t identity, const char *text);
};

/* NULL: it cannot be asked now. */
struct inquiry *inquiry_start(struct node *n, uint32_t id, const char *address,
                              void (*cb)(void *data, int rc, uint64_t identity,
                                         const char *text),
                              void *data);

#endif
