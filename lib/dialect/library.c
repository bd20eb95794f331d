/* See library.h. A preloaded library's symbols come before those of the one that we were linked with. */
#include "lib/dialect/library.h"

#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <link.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#define VERSION_MIN 3037000

/* Not the settings' own variables, which would override the file when the settings are read again. */
#define CHOSEN_LIBRARY "FLOTILLA_CHOSEN_LIBRARY"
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

/* Names one of SQLite's functions that this program calls and the library lacks, or is NULL. The loader would notice
 * only at the first call, or take the system's function instead. */
static const char *find_missing(void *library)
{
    static char reason[128];
    int fd = open("/proc/self/exe", O_RDONLY | O_CLOEXEC);
    size_t size = (size_t)lseek(fd, 0, SEEK_END);
    char *file = mmap(NULL, size, PROT_READ, MAP_PRIVATE, fd, 0);
    const ElfW(Ehdr) *head = (void *)file;
    const ElfW(Shdr) *sections;

    close(fd);
    if (file == MAP_FAILED) {
        return "this program cannot read /proc/self/exe, which lists the functions that it needs";
    }
    reason[0] = '\0';
    sections = (void *)(file + head->e_shoff);
    for (const ElfW(Shdr) *s = sections; s < sections + head->e_shnum; s++) {
        const ElfW(Sym) *symbols = (void *)(file + s->sh_offset);

        for (size_t i = 0; s->sh_type == SHT_DYNSYM && i < s->sh_size / sizeof *symbols; i++) {
            const char *name = file + sections[s->sh_link].sh_offset + symbols[i].st_name;

            if (symbols[i].st_shndx == SHN_UNDEF && strncmp(name, "sqlite3_", 8) == 0 && dlsym(library, name) == NULL) {
                snprintf(reason, sizeof reason, "it was built without %s(), which Flotilla needs", name);
            }
        }
    }
    munmap(file, size);
    return reason[0] != '\0' ? reason : NULL;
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

/* NULL if this process uses that library, or else the reason why it cannot. Without argv it does not restart. */
static const char *choose_library(const char *path, char **argv)
{
    const char *missing;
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
    missing = find_missing(library);
    if (missing != NULL || dlsym(library, "sqlite3_open") == dlsym(RTLD_DEFAULT, "sqlite3_open")) {
        return missing;
    }
    return argv != NULL ? restart_with(path, argv) : "it could not be loaded when this process started";
}

/* SQLite recommends builds that neither start by themselves nor count their memory. Its heap limit needs the count. */
static void start(void)
{
    (void)sqlite3_config(SQLITE_CONFIG_MEMSTATUS, 1); /* too late if the library has started itself */
    (void)sqlite3_initialize();                       /* a failure shows at the first connection */
}

bool library_check(char why[LIBRARY_WHY_BYTES])
{
    const char *path = getenv(CHOSEN_LIBRARY), *problem;
    bool is_named = path != NULL && path[0] != '\0';
    void *probe;

    problem = is_named ? choose_library(path, NULL) : NULL;
    if (problem == NULL) {
        start();
        probe = sqlite3_malloc(1);
        problem = sqlite3_memory_used() > 0 ? NULL : "it does not count its memory, so requests would have no limit";
        sqlite3_free(probe);
    }
    return problem == NULL || fail(why, "sqlite_library", is_named ? path : "the system's SQLite", problem);
}

bool library_choose(const char *path, const char *extensions, char **argv, char why[LIBRARY_WHY_BYTES])
{
    const char *problem = path[0] != '\0' ? choose_library(path, argv) : NULL;

    is_chosen = path[0] != '\0' || extensions[0] != '\0';
    if (problem != NULL || setenv(CHOSEN_LIBRARY, path, 1) != 0) {
        return fail(why, "sqlite_library", path, problem != NULL ? problem : strerror(ENOMEM));
    }
    start();
    return choose_extensions(extensions, why);
}

bool library_is_chosen(void)
{
    return is_chosen;
}
