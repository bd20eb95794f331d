/* The first steps of a process that the daemon has started. */
#ifndef FLOTILLA_CHILD_H
#define FLOTILLA_CHILD_H

#include <sys/types.h>

/* Take this name, and die with the daemon. Signals that go to all processes of a service are ignored, because
 * the daemon needs its children while it drains. */
void child_leave_parent(const char *name, pid_t parent);

/* Again after a change of user, which makes the kernel forget the request. */
void child_die_with(pid_t parent);

/* When the machine runs out of memory, the kernel shall take this process rather than the daemon. */
void child_die_first(void);

#endif
