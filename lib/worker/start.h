/* How the daemon starts a worker: workers/sql/worker.h, workers/changes/worker.h. */
#ifndef FLOTILLA_WORKER_START_H
#define FLOTILLA_WORKER_START_H

#include "lib/worker/query.h"

#define WORKER_PROGRAM "flotilla-worker"
#define WORKER_VERSION_VARIABLE "FLOTILLA_CHOSEN_VERSION" /* the daemon's */
#define WORKER_CHECK_FLAG "--check"
#define WORKER_EXIT_FIT 40     /* the check's answer if it could serve; any program exits with 0 */
#define WORKER_EXIT_LIBRARY 41 /* the chosen SQLite is unfit */
#define WORKER_EXIT_THREADS 42 /* a worker cannot start its threads */

#define WATCHDOG_FLAG "--watchdog-of"
#define WATCHDOG_NAME "flotilla-watchdog"
#define WATCHDOG_LOOKS 10 /* without a word, and the daemon hangs */

#define SQL_WORKER_FLAG "--kv-worker"
#define SQL_WORKER_NAME "flotilla-kv"
#define SQL_WORKER_FD 3
#define SQL_ANY_DATABASE "*.db"

#define CHANGES_WORKER_NAME "flotilla-changes"
#define CHANGES_WORKER_FLAG "--changes-worker" /* then the node's directory, and the daemon's pid */
#define CHANGES_WORKER_FD 3

struct changes_order
{
    struct changes_query query;
    struct changes_place from;
    uint64_t file_bytes_max; /* of each temporary file */
    uint64_t copy_bytes;     /* with FORM_PAGES, the follower's request comes next */
};

#endif
