/* Problems that only the node itself knows of. They stop no write today, but need an operator. */
#ifndef FLOTILLA_NOTICES_H
#define FLOTILLA_NOTICES_H

#include "daemon/status/problem.h"

/* The detail is copied; "": the notice does not apply. */
void notice_set(struct node_status *s, enum notice kind, const char *detail);

/* Returns how many there are. cb may be NULL. */
unsigned notices_each(const struct node_status *s, problem_cb *cb, void *data);

#endif
