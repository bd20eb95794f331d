/* What status and events say of the other members: when they join, leave, vanish and return, and
 * which version they run. Nothing is decided by it. Loop thread only. */
#ifndef FLOTILLA_PRESENCE_H
#define FLOTILLA_PRESENCE_H

#include "daemon/base/node.h"

/* At each tick, and when a link has ended. */
void presence_update(struct node *n);

#endif
