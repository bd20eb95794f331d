/* The first steps of a worker process, which is this same program. */
#ifndef FLOTILLA_CHILD_H
#define FLOTILLA_CHILD_H

#include <sys/types.h>

/* Take this name, die with the daemon, and close the daemon's descriptors above last_fd. Signals that go to
 * all processes of a service are ignored, because the daemon needs its workers while it drains. */
void child_leave_parent(const char *name, pid_t parent, int last_fd);

/* Use files as the owner of that directory (owner.h), and still die with the daemon. Call child_leave_parent first. */
void child_follow_owner(const char *dir);

/* When the machine runs out of memory, the kernel shall take this process rather than the daemon. */
void child_die_first(void);

#endif
