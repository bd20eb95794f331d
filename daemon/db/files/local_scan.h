/* Keeps the list of this node's local files (lib/directory/local_files.h) for status.
 *
 * The disk is the only record, so the list needs no help from `flotilla run`, and is the same after
 * a restart. The scan has a thread and not a worker, since it cannot share the loop's descriptors.
 * Nothing waits for that thread, not even the daemon's exit. */
#ifndef FLOTILLA_LOCAL_SCAN_H
#define FLOTILLA_LOCAL_SCAN_H

#include "lib/directory/local_files.h"

/* Once in a process. dir is copied. A failure is logged, and leaves the list empty. */
void local_scan_start(const char *dir);

/* The last scan's result, with names that are safe to print. Never waits for the disk. */
void local_scan_status(struct local_files *out);

#endif
