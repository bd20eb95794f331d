/* The key-value worker: the process in which the SQL of /api/kv runs. The
 * daemon starts its own program again as this one, so both are always of one
 * version:
 *
 *   flotilla-kv --kv-worker DATABASE NODE LOG-LEVEL PARENT-PID
 *
 * with one end of a socketpair as descriptor 3, on which kv_wire.h is spoken.
 * DATABASE is the path of the one with the API's table, or "DIRECTORY/" and
 * KV_ANY_DATABASE, which no database can be called: that worker takes SQL, for
 * each database there, and all its requests are for one slot. */
#ifndef FLOTILLA_KV_WORKER_H
#define FLOTILLA_KV_WORKER_H

#include <sqlite3.h>

#define KV_WORKER_FLAG "--kv-worker"
#define KV_WORKER_NAME "flotilla-kv"
#define KV_WORKER_FD 3
#define KV_ANY_DATABASE "*.db"

/* The entry point of a loadable extension. */
typedef int (*kv_extension)(sqlite3 *db, char **error,
                            const struct sqlite3_api_routines *api);

/* Serve until the other end closes; the exit code. extension, unless NULL, is
 * what makes SQLite replicate. */
int kv_worker_main(int argc, char **argv, kv_extension extension);

#endif
