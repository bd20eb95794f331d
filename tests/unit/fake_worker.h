/* Workers (daemon/base/worker.h) without a thread: lists of jobs, which the test runs, and whose
 * completions it delivers, when it wants to. */
#ifndef FLOTILLA_FAKE_WORKER_H
#define FLOTILLA_FAKE_WORKER_H

#include "daemon/base/worker.h"

/* The oldest job, or the completion of the oldest that was run. False: there is none. */
bool fake_worker_run(struct worker *k);
bool fake_worker_end(struct worker *k);

#endif
