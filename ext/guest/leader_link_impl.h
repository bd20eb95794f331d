/* What the parts of a guest link share:
 *
 *   leader_link.c           requests and their answers
 *   leader_link_connect.c   who there is, and the way to the leader */
#ifndef FLOTILLA_EXT_LEADER_LINK_IMPL_H
#define FLOTILLA_EXT_LEADER_LINK_IMPL_H

#include "ext/guest/leader_link.h"

/* Returns rc, and says in g->error "what: more". */
int leader_link_fail(struct leader_link *g, int rc, const char *what, const char *more);

/* The same, of what the link says of its failure. */
int leader_link_fail_frames(struct leader_link *g, int rc);

/* Take what a RESULT FLO_NOTLEADER says of who leads. */
void leader_link_note_leader(struct leader_link *g, const struct wire_msg *m);

/* Does whoever waits want it to end? */
bool leader_link_is_interrupted(const struct leader_link *g);

#endif
