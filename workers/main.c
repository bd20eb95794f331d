/* flotilla-worker: the processes in which the daemon has SQL run and pages parsed, and its watchdog. See
 * lib/worker/start.h. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/dialect/library.h"
#include "lib/directory/required.h"
#include "version.h"
#include "workers/changes/worker.h"
#include "workers/kv/kv_table.h"
#include "workers/sql/worker.h"
#include "workers/watchdog.h"

/* ext/flotilla.c */
int sqlite3_flotilla_init(sqlite3 *db, char **error, const struct sqlite3_api_routines *api);

int main(int argc, char **argv)
{
    const char *version = getenv(WORKER_VERSION_VARIABLE), *flag = argc > 1 ? argv[1] : "";
    char why[LIBRARY_WHY_BYTES];

    if (version == nullptr || strcmp(version, VERSION_WITH_COMMIT) != 0) {
        flag = ""; /* the two exchange structs that change between releases */
    }
    unsetenv(REQUIRED_VARIABLE); /* it is meant for applications, which may share the daemon's environment */
    if (strcmp(flag, SQL_WORKER_FLAG) == 0) {
        return sql_worker_main(argc, argv, sqlite3_flotilla_init, kv_worker_serve);
    }
    if (strcmp(flag, CHANGES_WORKER_FLAG) == 0) {
        return changes_worker_main(argc, argv);
    }
    if (strcmp(flag, WATCHDOG_FLAG) == 0) {
        return watchdog_main(argc, argv);
    }
    if (strcmp(flag, WORKER_CHECK_FLAG) != 0) {
        fputs(WORKER_PROGRAM " " VERSION_WITH_COMMIT " is started only by flotillad of the same version\n", stderr);
        return 2;
    }
    if (!library_check(why)) {
        fprintf(stderr, "%s\n", why);
        return WORKER_EXIT_LIBRARY;
    }
    return WORKER_EXIT_FIT;
}
