/* What the kernel says of a process (proc(5)). */
#ifndef FLOTILLA_PROCESS_STATE_H
#define FLOTILLA_PROCESS_STATE_H

#include <stddef.h>
#include <stdint.h>

/* A file of /proc/PID, as read_string gives it: empty if the process is gone. */
size_t process_read(int pid, const char *file, char *out, size_t size);

/* The state of its first thread: R runs, S sleeps, D waits for a disk, T is
 * stopped, Z has ended; X: there is none, or nobody can tell. */
char process_state(int pid);

/* 0: there is none, or nobody can tell. */
int process_parent(int pid);

/* How long its first thread has run, and how long it was ready to run before and had no
 * processor; 0 if the kernel does not count that. */
struct process_times
{
    uint64_t ran_ns, waited_ns;
};
struct process_times process_times(int pid);

#endif
