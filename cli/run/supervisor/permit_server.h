/* A thread of the supervisor that gives the permit to processes that have dropped root (lib/format/permit.h). */
#ifndef FLOTILLA_RUNNER_PERMIT_SERVER_H
#define FLOTILLA_RUNNER_PERMIT_SERVER_H

/* Before the supervisor has a filter, with signals blocked; it changes the environment. If this fails, it
 * complains, and such processes cannot write. */
void permit_server_start(int permit_fd);

#endif
