/* The words for what members/health.h has found. Every form of the status takes them from here, so
 * they all agree. */
#ifndef FLOTILLA_SICKNESS_H
#define FLOTILLA_SICKNESS_H

#include "daemon/http/commands.h"

/* One thing that is wrong with this node, or that it knows of another, in the words of /readyz. */
struct problem
{
    const char *check, *why; /* "leader" "unknown: …" */
    const char *remedy;      /* NULL: why says it, or it passes by itself */
    bool serious;            /* it keeps somebody from working, or is about to */
    struct fix fix;          /* never FIX_NONE if there is a remedy */
    const char *cause;       /* of a sickness, for programs; else NULL, and the rest is 0 */
    uint32_t node, peer;     /* peer: the other end of a link */
};

typedef void problem_cb(void *data, const struct problem *p);

/* Returns how many there are. cb may be NULL. */
unsigned sickness_each(const struct node_status *s, problem_cb *cb, void *data);

#endif
