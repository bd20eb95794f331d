/* Read locks that no lease covers. SQLite reads the index's header, and then locks a read mark under a mutex of the
 * whole process. If the header has changed by then, or the lock is refused, it tries again at once.
 *
 * A confirmation changes the header while others write. So it counts for all threads that were sent back before it
 * began, and the next one waits until they have their locks. Else they would outdate each other's headers for ever. */
#ifndef FLOTILLA_RUNNER_READ_TURNS_H
#define FLOTILLA_RUNNER_READ_TURNS_H

#include "cli/run/supervisor/session.h"

/* For a lock on this -shm descriptor, under the session's mutex. False: the caller is to hear "busy". */
bool read_turns_admit(struct session *s, struct call *c, int fd);

#endif
