/* Whose turn it is, among the clients of this node that share a grant (group_commit.c).
 *
 * They hand the fence on among themselves, without a word to the daemon. The one that has it wakes
 * the next one, which is awake by the time that it is unlocked: to wake a process takes as long
 * as to write a row. Those that wait look again from time to time, so one that is killed costs
 * the others milliseconds. */
#ifndef FLOTILLA_EXT_TURN_H
#define FLOTILLA_EXT_TURN_H

#include <stdint.h>

struct replicated;

/* The fence, under this grant. FLO_LOST: it is not shared (any more): ask the daemon.
 * FLO_BUSY: not by the deadline, or interrupted. */
int turn_take(struct replicated *r, uint64_t grant, int64_t deadline);

/* The fence is unlocked. */
void turn_is_over(struct replicated *r);

#endif
