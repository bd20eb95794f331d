/* Do the others take this daemon for their member, and if not, why? Loop thread only. */
#ifndef FLOTILLA_STANDING_H
#define FLOTILLA_STANDING_H

#include "lib/wire/handshake.h"
#include "daemon/base/node.h"

#define STANDING_OF_COPY                                                                                      \
    "this directory is a copy of a node that runs elsewhere: stop this daemon. 'flotilla fork' makes the copy " \
    "a cluster of its own. To make it the node instead, stop both, empty flotilla.id.home here, and start it"

/* False if this daemon must take no writes even as a leader, because the true cluster is another one. */
bool standing_may_write(const struct node *n);

/* A member that was lately refused because its release is too old; 0: none. */
uint32_t standing_too_old(const struct node *n);

/* Writes the cause and the remedy into text, or "" for STANDING_MEMBER. */
enum standing standing_of(const struct node *n, char *text, size_t size);

/* That text if it explains better than `otherwise` why there is no leader. */
const char *standing_why_no_leader(const struct node *n, wire_str text, const char *otherwise);

/* The transport's hooks `reached`, `refused` and `heard_of`. */
void standing_accepted(struct node *n, uint32_t by);
void standing_refused(struct node *n, uint32_t by, int rc);
void standing_called(struct node *n, const struct hello *h);

#endif
