/* The process that turns a track into a stream of changes, so that the daemon never parses pages.
 *
 * It is flotilla-worker, with a socket as CHANGES_WORKER_FD. The daemon sends a struct changes_order, and
 * then a u64 whenever the recorder has written more: the txid that the track should reach. The worker
 * answers with frames (lib/wire/changes_frame.h). The first is empty, and confirms the place. */
#ifndef FLOTILLA_CHANGES_WORKER_H
#define FLOTILLA_CHANGES_WORKER_H

#include "lib/worker/start.h"

int changes_worker_main(int argc, char **argv);

#endif
