/* --check: a child of the keeper runs the command again and again, and notes the outcomes in the keeper's
 * page. So a check that hangs delays no report to the leader. singleton.c draws the conclusions. */
#ifndef FLOTILLA_RUNNER_CHECKER_H
#define FLOTILLA_RUNNER_CHECKER_H

#include "cli/run/keeper.h"

#define CHECK_PAUSE_MS 1000 /* between two checks */

/* The checker ends with the program or the keeper. If it cannot start, no check passes. */
void checker_start(const struct keeper *k);

#endif
