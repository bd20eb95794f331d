/* Writes the log through a thread if stderr is a file, whose disk may hang. Callers still wait for
 * their line, so that it is there if the process ends next, but only for a moment. After one such
 * wait in vain, lines gather in memory until the disk answers. Thread-safe. */
#ifndef FLOTILLA_LOG_FILE_H
#define FLOTILLA_LOG_FILE_H

#include <stddef.h>

/* Before other threads exist. Without it, or if no thread can be started, callers do the writing. */
void log_file_start(void);

/* False: there is no room, and the line is lost. */
bool log_file_write(const char *line, size_t n);

#endif
