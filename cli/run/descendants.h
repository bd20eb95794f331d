/* The processes below this one, which must be a subreaper. */
#ifndef FLOTILLA_RUNNER_DESCENDANTS_H
#define FLOTILLA_RUNNER_DESCENDANTS_H

bool descendants_include(int pid);

/* A process that starts or loses its parent meanwhile may be missed. Returns a process that this one is not
 * allowed to signal, or 0. */
int descendants_signal(int signal);

/* Returns when all are gone. */
void descendants_kill(void);

#endif
