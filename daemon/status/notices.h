/* Problems that only the node itself knows of. They stop no write today, but need an operator. */
#ifndef FLOTILLA_NOTICES_H
#define FLOTILLA_NOTICES_H

#include "daemon/status/problem.h"

/* The log gives these too. */
#define WAL_HELD_REMEDY "end that transaction or that process, or the WAL grows until the disk is full"
#define LOOPBACK_REMEDY \
    "give that name this machine's network address in /etc/hosts, or set both listen and http to 0.0.0.0 with " \
    "their ports; then restart the node"

/* The detail is copied; "": the notice does not apply. */
void notice_set(struct node_status *s, enum notice kind, const char *detail);

/* Returns how many there are. cb may be NULL. */
unsigned notices_each(const struct node_status *s, problem_cb *cb, void *data);

#endif
