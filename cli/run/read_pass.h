/* Which read locks are fresh without a session's help? For the supervisor, and for preload.c in each process. */
#ifndef FLOTILLA_RUNNER_READ_PASS_H
#define FLOTILLA_RUNNER_READ_PASS_H

#include <sys/types.h>

enum read_pass {
    READ_PASSES,
    READ_NEEDS_CHECK, /* the lease covers its database, but the descriptor's files may be old ones */
    READ_NEEDS_ROUND_TRIP
};

/* For a lock that this thread (0: this process) takes on a database or its -shm. It keeps the lease wanted. */
enum read_pass read_pass_of(pid_t thread, int fd);

/* The descriptor may be of another file now, or has failed its check. */
void read_pass_forget(int fd);

#endif
