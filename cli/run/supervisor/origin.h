/* The database that each of the program's descriptors was opened for.
 *
 * The supervisor's connection proves that its own files are the replica's. The program's may be
 * older: SQLite opens a WAL by its name, even if the database file has been moved away since. */
#ifndef FLOTILLA_RUNNER_ORIGIN_H
#define FLOTILLA_RUNNER_ORIGIN_H

#include "cli/run/supervisor/call.h"

/* The caller, a thread of process pid, has fd for the file that is named db now, or for its -shm. */
void origin_note(const struct call *c, pid_t pid, int fd, const char *db);

/* The caller's fd is about to mean something else. */
void origin_forget(const struct call *c, int fd);

/* Was fd opened for another name than db; or for another file than the one that has this name now?
 * If so, the user is advised. */
bool origin_has_moved(const struct call *c, int fd, const char *db);
bool origin_is_replaced(const struct call *c, int fd, const char *db);

#endif
