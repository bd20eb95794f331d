/* flotilla.so: makes the SQLite it is loaded into a member of a cluster.
 *
 *     $ sqlite3 /var/lib/flotilla/app.db
 *     sqlite> .load ./flotilla
 *
 * Loading counts for the whole process and for good: database files in a node's
 * directory are replicated from then on, those that this connection has open
 * and all that are opened later by any (vfs.c, join.c). All others are plain (plain.h). It
 * also registers functions and virtual tables on this connection and on all that are
 * opened later, and gives connections whose main database is replicated a busy timeout.
 *
 * Limits: other connections that are open already become replicated when it is loaded
 * on them, too. One process may load it into one copy of the SQLite library only; the
 * second copy is refused. */
#include "ext/internal.h"
#include "ext/plain.h"

#define EXPORT __attribute__((visibility("default")))

/* Runs when a connection is opened. It must return SQLITE_OK, or no database
 * at all can be opened in this process any more. */
static int connection_opened(sqlite3 *db, char **error,
                             const sqlite3_api_routines *api)
{
    (void)error;
    (void)api;
    if (failover_inside()) {
        return SQLITE_OK;
    }
    functions_register(db);
    vtabs_register(db);
    plain_guard(db);
    if (replicated_is_main(db)) {
        sqlite3_busy_timeout(db, BUSY_TIMEOUT_MS);
    }
    return SQLITE_OK;
}

/* A connection that cannot be replicated gets no functions either: nothing is to look
 * as if all were well. */
static int load(sqlite3 *db, char **error)
{
    int rc = join_connection(db, error);

    plain_guard(db); /* also after a failure, which a program may ignore */
    if (rc == SQLITE_OK) {
        rc = functions_register(db);
    }
    return rc == SQLITE_OK ? vtabs_register(db) : rc;
}

/* sqlite3_auto_extension takes void(*)(void); the cast back is SQLite's. */
static int load_first(sqlite3 *db, char **error)
{
    vfs_loader *other = NULL;
    int rc = vfs_register(load, &other);

    if (rc == SQLITE_DONE && other == NULL) {
        *error = sqlite3_mprintf("flotilla: this process has loaded an older "
                                 "release of the extension: restart it");
        return SQLITE_ERROR;
    }
    if (rc == SQLITE_DONE) {
        return other(db, error); /* the other copy does the work */
    }
    if (rc == SQLITE_OK) {
        connection_learn();
        run_learn();
        run_guard_other_vfs();
        rc = sqlite3_auto_extension((void (*)(void))connection_opened);
    }
    return rc == SQLITE_OK ? load(db, error) : rc;
}

EXPORT int sqlite3_flotilla_init(sqlite3 *db, char **error,
                                 const sqlite3_api_routines *api);

EXPORT int sqlite3_flotilla_init(sqlite3 *db, char **error,
                                 const sqlite3_api_routines *api)
{
    int rc = host_sqlite_use(api, error);

    if (rc == SQLITE_OK) {
        rc = load_first(db, error);
    }
    return rc == SQLITE_OK ? SQLITE_OK_LOAD_PERMANENTLY : rc;
}
