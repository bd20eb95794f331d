/* See library.h. A preloaded library's symbols come before those of the one that we were linked with. */
#include "dialect/library.h"

#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define VERSION_MIN 3037000

/* Not the setting's own variable, which would override the file when the settings are read again. */
#define CHOSEN_EXTENSIONS "FLOTILLA_CHOSEN_EXTENSIONS"

static bool is_chosen;

static bool fail(char *why, const char *setting, const char *path, const char *reason)
{
    snprintf(why, LIBRARY_WHY_BYTES, "%s: cannot use %s: %s", setting, path, reason);
    return false;
}

/* ---- Extensions ---------------------------------------------------------------------------- */

/* item is PATH or PATH:ENTRY_POINT. */
static bool load_one(sqlite3 *db, char *item, char *why)
{
    char *path = strsep(&item, ":"), *error = NULL;
    bool is_loaded;

    if (path[0] != '/') {
        return fail(why, "sqlite_extensions", path, "give absolute paths without spaces, separated by commas");
    }
    if (strcmp(basename(path), "flotilla") == 0 || strcmp(basename(path), "flotilla.so") == 0) {
        return fail(why, "sqlite_extensions", path, "leave out Flotilla's own extension, which is built in");
    }
    is_loaded = sqlite3_load_extension(db, path, item, &error) == SQLITE_OK;
    if (!is_loaded && access(path, F_OK) == 0 && dlopen(path, RTLD_NOW) == NULL) {
        fail(why, "sqlite_extensions", path, dlerror()); /* SQLite reports only its second try, PATH.so */
    } else if (!is_loaded) {
        fail(why, "sqlite_extensions", path, error != NULL ? error : strerror(ENOMEM));
    }
    sqlite3_free(error);
    return is_loaded;
}

bool library_extend(sqlite3 *db, char why[LIBRARY_WHY_BYTES])
{
    const char *chosen = getenv(CHOSEN_EXTENSIONS);
    bool ok = true;
    char *list;

    if (chosen == NULL || chosen[0] == '\0') {
        return true;
    }
    list = strdup(chosen);
    if (list == NULL) {
        return fail(why, "sqlite_extensions", chosen, strerror(ENOMEM));
    }
    sqlite3_db_config(db, SQLITE_DBCONFIG_ENABLE_LOAD_EXTENSION, 1, NULL);
    for (char *rest = list; ok && rest != NULL;) {
        char *item = strsep(&rest, ", ");

        ok = item[0] == '\0' || load_one(db, item, why);
    }
    sqlite3_enable_load_extension(db, 0);
    free(list);
    return ok;
}

static bool choose_extensions(const char *list, char *why)
{
    sqlite3 *db = NULL;
    bool ok;

    if (list[0] == '\0') {
        (void)unsetenv(CHOSEN_EXTENSIONS);
        return true;
    }
    if (setenv(CHOSEN_EXTENSIONS, list, 1) != 0 || sqlite3_open(":memory:", &db) != SQLITE_OK) {
        ok = fail(why, "sqlite_extensions", list, strerror(ENOMEM));
    } else {
        ok = library_extend(db, why);
    }
    sqlite3_close(db);
    return ok;
}

/* ---- The library --------------------------------------------------------------------------- */

/* 0 if the library lacks the function. */
static int call(void *library, const char *name)
{
    int (*function)(void) = (int (*)(void))dlsym(library, name);

    return function != NULL ? function() : 0;
}

/* Returns only after a failure, with its reason. */
static const char *restart_with(const char *path, char **argv)
{
    const char *others = getenv("LD_PRELOAD"), *reason;
    char *preload = NULL, *program;

    if (others != NULL && strstr(others, path) != NULL) {
        return "LD_PRELOAD names another SQLite, or has no effect on this program";
    }
    if (asprintf(&preload, "%s %s", others != NULL ? others : "", path) < 0) {
        return strerror(ENOMEM);
    }
    program = realpath("/proc/self/exe", NULL); /* or ps would call it "exe" */
    if (program != NULL && setenv("LD_PRELOAD", preload, 1) == 0) {
        execv(program, argv);
    }
    reason = strerror(errno);
    free(program);
    free(preload);
    return reason;
}

/* NULL if this process uses that library, or else the reason why it cannot. */
static const char *choose_library(const char *path, char **argv)
{
    void *library;

    if (path[0] != '/' || strpbrk(path, " :") != NULL) {
        return "give an absolute path without spaces or colons";
    }
    library = dlopen(path, RTLD_NOW | RTLD_LOCAL);
    if (library == NULL) {
        return dlerror();
    }
    if (call(library, "sqlite3_libversion_number") < VERSION_MIN) {
        return "it is not a libsqlite3 of version 3.37 or later";
    }
    if (call(library, "sqlite3_threadsafe") == 0 || dlsym(library, "sqlite3_load_extension") == NULL) {
        return "it was built without threads or loadable extensions";
    }
    return dlsym(library, "sqlite3_open") == dlsym(RTLD_DEFAULT, "sqlite3_open") ? NULL : restart_with(path, argv);
}

bool library_choose(const char *path, const char *extensions, char **argv, char why[LIBRARY_WHY_BYTES])
{
    const char *problem = path[0] != '\0' ? choose_library(path, argv) : NULL;

    is_chosen = path[0] != '\0' || extensions[0] != '\0';
    return problem != NULL ? fail(why, "sqlite_library", path, problem) : choose_extensions(extensions, why);
}

bool library_is_chosen(void)
{
    return is_chosen;
}
