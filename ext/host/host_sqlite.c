#include "ext/host/host_sqlite.h"

#include <pthread.h>
#include <stdlib.h>

#define OLDEST 3037000

struct host_sqlite host_sqlite;

/* ---- Mutexes ------------------------------------------------------------------------- */

/* The program may have threads that do not use SQLite, and fork in them: fork.c. */
static pthread_mutex_t *pthreads(sqlite3_mutex *m)
{
    return (pthread_mutex_t *)m;
}

static sqlite3_mutex *mutex_alloc(int kind)
{
    static pthread_mutex_t only = PTHREAD_MUTEX_INITIALIZER; /* static: registry.c's */
    pthread_mutex_t *m = kind == SQLITE_MUTEX_FAST ? malloc(sizeof *m) : &only;

    if (m != NULL && m != &only) {
        pthread_mutex_init(m, NULL);
    }
    return (sqlite3_mutex *)m;
}

static void mutex_free(sqlite3_mutex *m)
{
    if (m != NULL) {
        pthread_mutex_destroy(pthreads(m));
        free(m);
    }
}

static void mutex_enter(sqlite3_mutex *m)
{
    pthread_mutex_lock(pthreads(m));
}

static int mutex_try(sqlite3_mutex *m)
{
    return pthread_mutex_trylock(pthreads(m)) == 0 ? SQLITE_OK : SQLITE_BUSY;
}

static void mutex_leave(sqlite3_mutex *m)
{
    pthread_mutex_unlock(pthreads(m));
}

/* ---- The table ------------------------------------------------------------------------- */

/* The first that it does not have, or NULL. */
static const char *missing(const sqlite3_api_routines *api)
{
#define LOOK(name)                                                                            \
    if (api->name == NULL) {                                                                  \
        return #name;                                                                         \
    }
    HOST_ROUTINES(LOOK)
#undef LOOK
    return NULL;
}

static void take(const sqlite3_api_routines *api)
{
#define TAKE(name) host_sqlite.name = api->name;
    HOST_ROUTINES(TAKE)
    if (api->libversion_number() >= 3039000) {
        HOST_ROUTINES_3_39(TAKE)
    }
    if (api->mutex_alloc != NULL) {
        HOST_MUTEX_ROUTINES(TAKE)
        return;
    }
#undef TAKE
#define TAKE_OURS(name) host_sqlite.name = name;
    HOST_MUTEX_ROUTINES(TAKE_OURS)
#undef TAKE_OURS
}

int host_sqlite_use(const sqlite3_api_routines *api, char **error)
{
    static const sqlite3_api_routines *used;
    const char *name = NULL;

    if (api->libversion_number() < OLDEST) {
        *error = api->mprintf("flotilla needs SQLite 3.37 or later, this is %s",
                              api->libversion());
        return SQLITE_ERROR;
    }
    name = missing(api);
    if (name != NULL) {
        *error = api->mprintf("flotilla needs sqlite3_%s(), which this SQLite was built without "
                              "(SQLITE_OMIT_WAL, SQLITE_OMIT_VIRTUALTABLE or the like): use one "
                              "that has it", name);
        return SQLITE_ERROR;
    }
    if (used != NULL && used != api) {
        *error = api->mprintf("flotilla is already loaded into another copy of SQLite in this "
                              "process");
        return SQLITE_ERROR;
    }
    if (used == NULL) {
        take(api);
        used = api;
    }
    return SQLITE_OK;
}
