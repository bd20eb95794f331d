/* How a worker process starts and ends; see worker.h.
 *
 * It is an application like any other: a client of the daemon's socket, through
 * the extension, which is compiled in. So the daemon's own process never opens
 * the replica through SQLite, whose close() would drop its locks.
 *
 * How it ends: at the end of the stream, which is how the daemon stops it and
 * how the daemon's own death looks; and by SIGKILL when the thread that started
 * it is gone (lib/base/child.h). */
#include "workers/sql/worker.h"

#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

#include "lib/base/child.h"
#include "lib/base/dirfile.h"
#include "lib/worker/log.h"
#include "lib/worker/owner.h"
#include "workers/sql/limits.h"
#include "workers/sql/worker_slots.h"
#include "lib/dialect/library.h"

/* ---- The extension ------------------------------------------------------- */

static const struct sqlite3_api_routines *routines;

/* The table of functions that a loadable extension gets is handed to automatic
 * ones only. */
static int take_routines(sqlite3 *db, char **error,
                         const struct sqlite3_api_routines *api)
{
    (void)db;
    (void)error;
    routines = api;
    return SQLITE_OK;
}

/* As sqlite3_load_extension does it, but for the loading. */
static bool load_extension(sql_extension extension)
{
    void (*take)(void) = (void (*)(void))take_routines;
    sqlite3 *db = NULL;
    char *error = NULL;
    int rc = sqlite3_auto_extension(take);

    if (rc == SQLITE_OK) {
        rc = sqlite3_open(":memory:", &db);
    }
    sqlite3_cancel_auto_extension(take);
    if (rc == SQLITE_OK && extension != NULL) {
        rc = extension(db, &error, routines);
    }
    sqlite3_free(error);
    sqlite3_close(db);
    return rc == SQLITE_OK || rc == SQLITE_OK_LOAD_PERMANENTLY;
}

int sql_worker_main(int argc, char **argv, sql_extension extension,
                    void (*serve_table)(struct worker_process *w))
{
    static struct worker_process w = {.lock = PTHREAD_MUTEX_INITIALIZER,
                                      .out = PTHREAD_MUTEX_INITIALIZER,
                                      .in = PTHREAD_MUTEX_INITIALIZER,
                                      .told = -1};
    char dir[DIRFILE_PATH_BYTES], name[DIRFILE_PATH_BYTES], why[LIBRARY_WHY_BYTES];

    if (argc != 6) {
        fputs(WORKER_PROGRAM ": " SQL_WORKER_FLAG " is for internal use only\n",
              stderr);
        return 2;
    }
    child_leave_parent(SQL_WORKER_NAME, atoi(argv[5]));
    closefrom(SQL_WORKER_FD + 1);
    log_init((unsigned)atoi(argv[3]), (enum log_level)atoi(argv[4]));
    snprintf(dir, sizeof dir, "%s", argv[2]);
    snprintf(name, sizeof name, "%s", argv[2]);
    w.any = strcmp(basename(name), SQL_ANY_DATABASE) == 0;
    w.n_slots = w.any ? 1 : KV_TABLE_SLOTS;
    w.nice = getpriority(PRIO_PROCESS, 0);
    if (w.any) {
        child_die_first();
        sql_limits_count_json();
        /* The main thread only interrupts, which takes no mutex. */
        sqlite3_config(SQLITE_CONFIG_SINGLETHREAD);
    }
    if (!library_check(why)) {
        log_error("sqlite_library_unusable", "reason=%s", log_quote(why));
        why[WIRE_STR_MAX] = '\0';
        sql_slots_tell_state(&w, false, why);
        if (w.any) {
            pause(); /* the daemon kills it once it has read the reason */
        }
        return WORKER_EXIT_LIBRARY;
    }
    owner_follow(dirname(dir));
    child_die_with(atoi(argv[5]));
    if (!load_extension(extension)) {
        log_error("kv_extension_failed", "by=%s", SQL_WORKER_NAME);
        return 1;
    }
    sql_slots_init(&w, argv[2], (uint32_t)atoi(argv[3]));
    (w.any ? sql_worker_serve : serve_table)(&w);
    return 0;
}
