/* The words for what is wrong with members that run. Every form of the status takes them from here, so
 * they all agree. */
#ifndef FLOTILLA_SICKNESS_H
#define FLOTILLA_SICKNESS_H

#include "daemon/status/problem.h"

/* Returns how many there are. cb may be NULL. */
unsigned sickness_each(const struct node_status *s, problem_cb *cb, void *data);

/* "cannot make files: …", and what to do. Not for SHORTAGE_NONE. */
const char *shortage_text(enum shortage s);
const char *shortage_remedy(enum shortage s);

#endif
