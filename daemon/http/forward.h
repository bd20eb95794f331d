/* Writes over HTTP go to a distant leader while several nodes compete for a database's lock. There
 * they share one commit, instead of waiting for the lock to go round. relay.h carries them.
 *
 * The price: if the leader is lost meanwhile, their outcome is unknown, as it is for its own clients. */
#ifndef FLOTILLA_FORWARD_H
#define FLOTILLA_FORWARD_H

#include <stdint.h>

struct sql_job;
struct node;

/* The node that should do this job, which was admitted here; 0: this one. Call it once for each. */
uint32_t forward_target(struct node *n, const struct sql_job *job);

#endif
