/* The words for the programs that run on one node at a time (lib/format/program.h). The page and the
 * flotilla command take them from /status, so they all agree. Pure functions of the status.
 *
 * A program's problem is never a node's: it changes neither readiness nor health, because rollouts
 * and changes of members wait for those. */
#ifndef FLOTILLA_STATUS_PROGRAMS_H
#define FLOTILLA_STATUS_PROGRAMS_H

#include "daemon/status/sickness.h"

struct json_t; /* jansson's */

#define PROGRAM_PLACE_BYTES 80

/* NULL if the status lists no such program. */
const struct program_status *status_find_program(const struct node_status *s, const char *name);

/* "runs on node 2", "runs nowhere" and so on. Returns out. */
const char *status_program_place(const struct program_status *p, char out[PROGRAM_PLACE_BYTES]);

void status_each_program_problem(const struct node_status *s, problem_cb *cb, void *data);

/* "programs" of /status; the caller's. NULL: out of memory. */
struct json_t *status_programs_json(const struct node_status *s);

#endif
