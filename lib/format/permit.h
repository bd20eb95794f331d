/* How a process of a program with a lease finds its permit (ext/run/run.h).
 *
 * The permit's path is in /proc, where only the runner's own user can open it. So a supervisor that is
 * root also listens on an abstract socket, and sends the descriptor to its own descendants
 * (cli/run/supervisor/permit_server.h). Unlike a file, that admits no stranger and leaves nothing behind. Unlike an
 * inherited descriptor, it also serves programs that close all of theirs. */
#ifndef FLOTILLA_PERMIT_H
#define FLOTILLA_PERMIT_H

#define PERMIT_SOCKET_VARIABLE "FLOTILLA_RUN_SOCKET" /* its name, without the leading zero byte */

/* Returns a descriptor to read and write, or -1. Its offset may be shared with other processes.
 * Waits up to 10 s each to connect and for the answer. */
int permit_open(const char *path);

/* The supervisor's answer. Never waits. */
void permit_send(int connection, int permit);

#endif
