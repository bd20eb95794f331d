/* The end of a process whose memory of raft's state and disk have parted, or may have. */
#ifndef FLOTILLA_FATAL_H
#define FLOTILLA_FATAL_H

/* One line that says what to do; then abort(). */
[[noreturn]] void raft_fatal(const char *op, const char *why);

/* The memory; out of it is fatal. */
void *raft_need(void *memory);

#endif
