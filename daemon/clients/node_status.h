/* What this node knows of itself and the others, collected. Loop thread only. */
#ifndef FLOTILLA_NODE_STATUS_H
#define FLOTILLA_NODE_STATUS_H

#include "daemon/status/status.h"

struct node;

/* Fill s (zeroed by the callee); FLO_NOMEM. Free with node_status_close. */
int node_status_get(struct node *n, struct node_status *s);

/* Order a follower (by address or number; this node must lead) to resync all
 * its databases. FLO_OK: ordered. FLO_NOTLEADER, FLO_NOTFOUND (no such
 * member), FLO_INVALID (it is the leader itself), FLO_NOLEADER (not connected),
 * FLO_BUSY (one is running). text gets one line. */
int node_force_resync(struct node *n, const char *target, char *text,
                      size_t text_n);

#endif
