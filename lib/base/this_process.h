/* Which process is this? A child must not go on with what its parent had before fork(). */
#ifndef FLOTILLA_THIS_PROCESS_H
#define FLOTILLA_THIS_PROCESS_H

#include <sys/types.h>

/* As getpid(), without a system call. */
pid_t this_process(void);

#endif
