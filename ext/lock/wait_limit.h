/* The write buffer of this process: how many of its connections wait for the
 * cluster's write lock at once, and for how long.
 *
 * At most flotilla_buffer_size (PRAGMA; 1000) wait; one more is refused at once
 * with FLOTILLA_SQLITE_BUFFER_FULL, without having waited. Nobody waits longer
 * than the connection's flotilla_buffer_timeout (PRAGMA; 30 s), however long
 * its busy timeout is. The daemon has a limit of its own (daemon/writers/turn.c).
 *
 * The limit and the counters are the process's, atomic, and need no lock. A
 * child of fork() waits for nothing when it begins, whatever its parent did. */
#ifndef FLOTILLA_EXT_WAIT_LIMIT_H
#define FLOTILLA_EXT_WAIT_LIMIT_H

#include <stdint.h>

#define BUFFER_SIZE 1000
#define BUFFER_SIZE_MAX 1000000

struct replicated;

struct wait_limit_counters
{
    unsigned waiting;
    unsigned long long longest_ms, refused;
};

unsigned wait_limit_size(void);
void wait_limit_set_size(unsigned n);

/* The attempt begins: its deadline is not beyond the buffer timeout. */
void wait_limit_apply(struct replicated *r);

/* One more waits. SQLITE_OK, then wait_limit_leave() follows; or
 * FLOTILLA_SQLITE_BUFFER_FULL. */
int wait_limit_enter(struct replicated *r);
void wait_limit_leave(int64_t entered_ms);

struct wait_limit_counters wait_limit_counters(void);

#endif
