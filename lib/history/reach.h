/* A token's reach: it may see a database as it was at one index of raft's log, and all that came later. */
#ifndef FLOTILLA_REACH_H
#define FLOTILLA_REACH_H

#include "lib/history/track.h"

#define REACH_REMEDY "use a token from 'flotilla token --with-history'"
#define REACH_UNKNOWN "this node does not know yet how far back this token may read: try again"

/* May a token of that index see the database after this txid? t is the track of one life. *earliest must be the
 * newest moment of a node that has applied the index; after an error it is the earliest one known to be in reach.
 * FLO_BEFORE_TOKEN: no; FLO_NOTFOUND: the track does not show. Both come with a sentence in why. */
int reach_check(const struct track *t, uint64_t index, uint64_t txid, struct moment *earliest, char *why);

#endif
