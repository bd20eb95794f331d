/* The programs that run on one node at a time (core/program.h), as the rest of the daemon sees them.
 * Loop thread only. */
#ifndef FLOTILLA_PROGRAMS_H
#define FLOTILLA_PROGRAMS_H

#include "daemon/base/status.h"

struct node;

/* ---- For administrators -------------------------------------------------------------------- */

/* Fills s->programs, in the order of their names. FLO_NOMEM. */
int programs_status(const struct node *n, struct node_status *s);

/* True if the program runs on this node under a valid lease, even if the node drains or has no leader
 * for a moment. */
bool programs_runs_here(const struct node *n, const char *name);

/* Both only begin the change, which status then shows. A change of leader may lose it, and it can be
 * repeated. Errors: FLO_NOTLEADER; FLO_NOTFOUND: no such program; FLO_INVALID: refused, and `why` says
 * what to do; FLO_BUSY: try again in a moment.
 *
 * If *to is 0, it is set to the best node that stands by. FLO_OK also if the program is there already. */
int programs_move(struct node *n, const char *name, uint32_t *to, wire_str why);

/* Removes a program that has no runner any more from the list. */
int programs_forget(struct node *n, const char *name, wire_str why);

#endif
