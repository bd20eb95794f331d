/* A worker: the process in which the SQL of HTTP requests runs. The
 * daemon starts flotilla-worker as
 *
 *   flotilla-kv --kv-worker DATABASE NODE LOG-LEVEL PARENT-PID
 *
 * with one end of a socketpair as descriptor 3, on which frames.h is spoken.
 * DATABASE is the path of the one with the API's table, or "DIRECTORY/" and
 * SQL_ANY_DATABASE, which no database can be called: that worker takes SQL, for
 * each database there, and all its requests are for one slot. */
#ifndef FLOTILLA_SQL_WORKER_H
#define FLOTILLA_SQL_WORKER_H

#include <sqlite3.h>

#include "lib/worker/start.h"

struct worker_process;

/* The entry point of a loadable extension. */
typedef int (*sql_extension)(sqlite3 *db, char **error,
                             const struct sqlite3_api_routines *api);

/* Serve until the other end closes; the exit code. extension, unless NULL, is
 * what makes SQLite replicate. serve_table is the key-value API. */
int sql_worker_main(int argc, char **argv, sql_extension extension,
                    void (*serve_table)(struct worker_process *w));

#endif
