/* Have this node's transactions lately mostly waited for each other's commits? Then pipelining
 * would make them faster, and status says so.
 *
 * A commit counts as blocking if another client of the node waited for it, and it took at least a
 * quarter of its transaction's time with the lock: pipelining saves only that part.
 *
 * No I/O and no clock: times are passed in, in milliseconds. */
#ifndef FLOTILLA_CONTENTION_H
#define FLOTILLA_CONTENTION_H

#include <stdint.h>

#define CONTENTION_SECONDS 10 /* that are remembered */
#define CONTENTION_LEAST 30   /* fewer blocking commits are not worth the advice */

/* Zeroed: nothing was committed. */
struct contention
{
    struct contention_second
    {
        uint64_t second;
        uint32_t commits, blocking;
    } ring[CONTENTION_SECONDS];
};

/* A transaction was committed. others_wait: it had the lock alone, with clients queued behind it; or it
 * has waited for the pages of pending transactions. */
void contention_note(struct contention *c, uint64_t now, bool others_wait, uint64_t locked_ms,
                     uint64_t commit_ms);

bool contention_is_high(const struct contention *c, uint64_t now);

#endif
