/* Loads the extension in $TEST_EXTENSION so that it finds nothing in SQLite's private memory: no object has a
 * size, and the file for pager.c cannot be opened. */
#include <dlfcn.h>
#include <sqlite3ext.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

static const sqlite3_api_routines *real;

static sqlite3_uint64 no_size(void *p)
{
    (void)p;
    return 0;
}

static int open_files(const char *path, sqlite3 **db, int flags, const char *vfs)
{
    return strcmp(path, "/dev/null") == 0 ? SQLITE_CANTOPEN : real->open_v2(path, db, flags, vfs);
}

int sqlite3_unproved_init(sqlite3 *db, char **error, const sqlite3_api_routines *api);

int sqlite3_unproved_init(sqlite3 *db, char **error, const sqlite3_api_routines *api)
{
    static sqlite3_api_routines changed;
    const char *path = getenv("TEST_EXTENSION");
    void *extension = path != NULL ? dlopen(path, RTLD_NOW) : NULL;
    void *symbol = extension != NULL ? dlsym(extension, "sqlite3_flotilla_init") : NULL;
    sqlite3_loadext_entry init;

    if (symbol == NULL) {
        return SQLITE_ERROR;
    }
    real = api;
    memcpy(&changed, api, api->libversion_number() >= SQLITE_VERSION_NUMBER
                              ? sizeof changed : offsetof(sqlite3_api_routines, total_changes64) + sizeof(void *));
    if (api->libversion_number() >= 3039000) {
        changed.db_name = api->db_name;
    }
    changed.msize = no_size;
    changed.open_v2 = open_files;
    memcpy(&init, &symbol, sizeof init);
    return init(db, error, &changed);
}
