/* The program flotilla-worker. The daemon keeps it open, so that its workers are of its own version even after an
 * upgrade has replaced the file. The watchdog runs from it, so the kernel refuses to overwrite it in place. */
#ifndef FLOTILLA_WORKER_PROGRAM_H
#define FLOTILLA_WORKER_PROGRAM_H

#include <stddef.h>

/* Find it, and run it once to see that it is of this version and can use the chosen SQLite. Call this before there
 * are threads. After an error, why has one line. FLO_INVALID: that SQLite is unfit. FLO_IO may pass, as when an
 * upgrade has replaced only one of the two programs so far. */
int worker_program_open(char *why, size_t n);

/* The path to execute. */
const char *worker_program(void);

/* Has the file been written to since it was checked? */
bool worker_program_has_changed(void);

#endif
