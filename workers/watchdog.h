/* The process that ends a daemon that hangs; see daemon/base/watchdog.h. */
#ifndef FLOTILLA_WORKERS_WATCHDOG_H
#define FLOTILLA_WORKERS_WATCHDOG_H

#include "lib/worker/start.h"

/* The daemon starts it as
 *
 *   flotilla-watchdog --watchdog-of PID NODE LIMIT-MS
 *
 * with the pipe as standard input; its exit code. */
int watchdog_main(int argc, char **argv);

#endif
