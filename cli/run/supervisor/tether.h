/* A tether has the kernel kill a process of the program when the supervisor dies.
 *
 * Once the filter's listener is closed, every call that waits for the supervisor fails with ENOSYS,
 * although its commit may succeed. No process can be relied on to kill the caller before that.
 *
 * A tether is a pair of sockets in the supervisor:
 *
 *     anchor    has an unread message with copies of the trigger and of the listener
 *     trigger   sends SIGKILL to the process when the anchor hangs up (O_ASYNC, F_SETSIG)
 *
 * A socket that is closed first hangs up, and then discards its messages. So the listener stays open
 * until every tethered process has its SIGKILL. The program has no descriptor of a tether that it
 * could close, or pass on to a child.
 *
 * That signal does not reach process 1 of a PID namespace, nor another user's process. So the keeper has
 * a copy of the listener too, until it has killed all processes. */
#ifndef FLOTILLA_RUNNER_TETHER_H
#define FLOTILLA_RUNNER_TETHER_H

#include "cli/run/supervisor/call.h"

/* Tether the caller's process for the rest of its life, unless that is done already. Call it before
 * anything is committed for that process. Returns 0, or the answer to the call. Thread-safe. */
int tether_caller(const struct call *c);

/* Send the keeper its copy through this socket. False after a complaint. */
bool tether_keeper(int socket);

#endif
