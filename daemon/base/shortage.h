/* Could this node make files and processes? What it has open works on without them, so only the next new
 * database or request for SQL would find out. */
#ifndef FLOTILLA_SHORTAGE_H
#define FLOTILLA_SHORTAGE_H

#include "daemon/status/status.h"

/* It may block on the disk: not on the loop. */
enum shortage shortage_find(const char *dir);

/* Write why a process has not started, and what to do. rv is libuv's code, or 0 if flotilla-worker has ended with
 * this exit code or signal before it was ready. Returns what the node lacks. */
enum shortage shortage_explain(char *why, size_t n, const char *name, int rv, int code, int sig);

#endif
