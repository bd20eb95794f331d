/* The program flotilla-worker. The daemon keeps it open, so that its workers are of its own version even after an
 * upgrade has replaced the file. */
#ifndef FLOTILLA_WORKER_PROGRAM_H
#define FLOTILLA_WORKER_PROGRAM_H

#include <stddef.h>

/* Find it, and run it once to see that it is of this version and can use the chosen SQLite. Call this before there
 * are threads. After FLO_INVALID, or FLO_NOMEM if no process could be started, why has one line. */
int worker_program_open(char *why, size_t n);

/* The path to execute. */
const char *worker_program(void);

#endif
