/* How a cluster comes to encrypt, node by node, while it runs.
 *
 * A node that gets its certificate makes its connections anew: they encrypt with each member that
 * has one, too. When all have, the order encryption_require() makes a node speak to nobody
 * without any more. */
#ifndef FLOTILLA_ENCRYPTION_H
#define FLOTILLA_ENCRYPTION_H

#include <stddef.h>

#include "daemon/status/status.h"
#include "daemon/transport/transport.h"

struct node;

/* Whom the members' port lets in without encryption. */
enum other_users encryption_other_users(const struct node *n);

void encryption_status(const struct node *n, struct encryption_status *s);

/* Is the link to that member encrypted? */
bool encryption_with(const struct node *n, uint32_t id);

/* Begun; see encryption_status. FLO_NOTFOUND: there is no certificate; FLO_NOLEADER: with a member
 * that is still spoken to openly, or away, so that it would be lost; text says which. */
int encryption_require(struct node *n, char *text, size_t text_n);

#endif
