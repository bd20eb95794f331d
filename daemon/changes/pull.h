/* Answering CHANGES (lib/wire/wire.h), for a client or a member. Each request is a consumer of its own, so
 * the daemon remembers nothing between two of them. Loop thread only. */
#ifndef FLOTILLA_CHANGES_PULL_H
#define FLOTILLA_CHANGES_PULL_H

#include "daemon/base/link.h"
#include "daemon/base/node.h"

struct pull;

/* role is the client's for db. *slot has the pull until it is answered, which may be at once. */
void pull_for_client(struct node *n, struct link *link, struct pull **slot, const char *db, enum role role,
                     uint64_t history_from, const struct wire_msg *m);
void pull_cancel(struct pull *p);

#endif
