/* Keeps signal handlers from interrupting the calls that wait for the supervisor.
 *
 * Before Linux 7.4, a handler without SA_RESTART makes such a call fail with EINTR, and the supervisor
 * may never see it. SQLite expects that of no lock, sync or delete: it keeps a lock for good, or reports
 * an error behind a commit. preload.c repeats these calls, and Go sets SA_RESTART.
 *
 * Other processes are traced once they have a handler. Each signal then stops its thread, and the tracer
 * marks such a call as one that the kernel repeats. If a process cannot be traced, the user is warned. */
#ifndef FLOTILLA_RUNNER_HANDLERS_H
#define FLOTILLA_RUNNER_HANDLERS_H

#include "cli/run/supervisor/call.h"

/* Only if the kernel needs this help. */
void handlers_init(bool warns);

/* Trace the caller if it is static and has handlers. Cheap enough for every call, but may be late. */
void handlers_check(struct call *c);

/* The same at once, for any caller without preload.c. False: it may need that later. Both are thread-safe. */
bool handlers_guard(struct call *c);

/* The tracer is the main thread. It calls the first after each SIGCHLD, and the second for each stop. */
void handlers_attach(void);
void handlers_resume(pid_t thread, int status);

#endif
