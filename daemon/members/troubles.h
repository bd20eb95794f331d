/* Each node tells the others its struct troubles, so that all of them name the same problems. */
#ifndef FLOTILLA_TROUBLES_H
#define FLOTILLA_TROUBLES_H

#include "daemon/base/node.h"

/* Sends them if they have changed. */
void troubles_set(struct node *n, const struct troubles *t);

#endif
