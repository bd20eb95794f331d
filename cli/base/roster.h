/* Which members a cluster has, as its nodes say. Addresses from a file or a variable only show where
 * to ask: members are added, removed and moved without them. */
#ifndef FLOTILLA_CLI_ROSTER_H
#define FLOTILLA_CLI_ROSTER_H

#include "cli/base/targets.h"

/* Replaces the targets by the members, if any target answers. */
void roster_replace(struct targets *t);

/* The members that are connected but are not among the targets, as in /status; the caller's.
 * f: the targets' answers to /status. */
json_t *roster_unasked(const struct targets *t, const struct fetch *f);

/* Asks those, unless t->is_exact, and appends the ones that answer to t and f, which has room for
 * MEMBERS_MAX. Silence proves nothing, because their HTTP addresses are only the usual ones. */
void roster_complete(struct targets *t, struct fetch *f, long limit_ms);

#endif
