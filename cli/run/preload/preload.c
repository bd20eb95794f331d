/* flotilla-run.so, which `flotilla run` preloads into every process of the program.
 *
 *   - before the shared libsqlite3 opens its first connection, it gets the extension
 *   - for any other SQLite, read locks go past the supervisor if they are fresh (read_pass.h), but not the
 *     first one after a write lock (files.c)
 *   - calls that SQLite does not repeat after EINTR are repeated here
 *
 * It needs only what musl has, too. */
#undef _FILE_OFFSET_BITS
#undef _FORTIFY_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <link.h>
#include <pthread.h>
#include <sqlite3.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "cli/run/supervisor/filter.h"
#include "cli/run/read_pass.h"
#include "cli/run/run.h"

#define OLDEST_SQLITE 3037000 /* for the extension; an older one goes by seccomp */

/* The function of that name in a library, as ISO C allows it. */
#define FIND(library, name) ((union { void *p; typeof(&(name)) f; }){dlsym(library, #name)}.f)

/* ---- The shared libsqlite3 ----------------------------------------------------------------- */

static void load_extension(void *library)
{
    static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
    /* The extension opens connections, too. */
    static thread_local bool is_loading __attribute__((tls_model("initial-exec")));
    static _Atomic bool is_done;
    const char *path = getenv(RUN_EXTENSION_VARIABLE);
    sqlite3 *db = NULL;
    char *error = NULL;

    if (is_done || is_loading || path == NULL || FIND(library, sqlite3_load_extension) == NULL ||
        FIND(library, sqlite3_libversion_number)() < OLDEST_SQLITE) {
        return;
    }
    is_loading = true;
    pthread_mutex_lock(&mutex);
    if (!is_done && FIND(library, sqlite3_open)(":memory:", &db) == SQLITE_OK) {
        FIND(library, sqlite3_enable_load_extension)(db, 1);
        if (FIND(library, sqlite3_load_extension)(db, path, NULL, &error) != SQLITE_OK) {
            dprintf(STDERR_FILENO, "flotilla: %s; try --how=seccomp\n", error != NULL ? error : path);
        }
        FIND(library, sqlite3_free)(error);
    }
    FIND(library, sqlite3_close)(db);
    is_done = true;
    pthread_mutex_unlock(&mutex);
    is_loading = false;
}

static void *library_at(const void *address, const char **name)
{
    Dl_info info;

    *name = address != NULL && dladdr(address, &info) != 0 ? info.dli_fname : NULL;
    return *name != NULL ? dlopen(*name, RTLD_LAZY | RTLD_NOLOAD) : NULL;
}

/* The SQLite that the caller would have got: the first of the whole process, or else its own. A
 * caller that has jumped here, or is the extension, gets one that is loaded. */
static void *sqlite_for(const void *caller)
{
    struct link_map *m = NULL;
    const char *name;
    void *open = dlsym(RTLD_NEXT, "sqlite3_open"), *library;

    if (open == NULL && (library = library_at(caller, &name)) != NULL) {
        open = dlsym(library, "sqlite3_libversion");
    }
    if (open == NULL && (library = dlopen("libsqlite3.so.0", RTLD_LAZY | RTLD_NOLOAD)) != NULL) {
        open = dlsym(library, "sqlite3_libversion");
    }
    for (dlinfo(dlopen(NULL, RTLD_LAZY), RTLD_DI_LINKMAP, &m); !open && m != NULL; m = m->l_next) {
        library = dlopen(m->l_name, RTLD_LAZY | RTLD_NOLOAD);
        open = library != NULL ? dlsym(library, "sqlite3_libversion") : NULL;
    }
    library = library_at(open, &name);
    if (library != NULL && strstr(name, "/libsqlite3.so") != NULL) {
        load_extension(library);
    }
    return library;
}

#define OPENS(name, parameters, arguments)                                            \
    int name parameters                                                               \
    {                                                                                 \
        void *library = sqlite_for(__builtin_return_address(0));                      \
                                                                                      \
        return library != NULL ? FIND(library, name) arguments : SQLITE_CANTOPEN; /* NOLINT */ \
    }
OPENS(sqlite3_open, (const char *path, sqlite3 **db), (path, db))
OPENS(sqlite3_open16, (const void *path, sqlite3 **db), (path, db))
OPENS(sqlite3_open_v2, (const char *path, sqlite3 **db, int flags, const char *vfs),
      (path, db, flags, vfs))

/* ---- Any other ----------------------------------------------------------------------------- */

static int first_supervised = INT32_MAX;

static int lock(int fd, int command, const struct flock *l)
{
    static _Atomic bool has_written[FILTER_COUNT_MAX];
    _Atomic bool *shows_next = &has_written[(unsigned)fd % FILTER_COUNT_MAX];
    bool reads = l->l_start >= SHM_READ_FIRST && l->l_start <= SHM_READ_LAST && l->l_len == 1 &&
                 !SHM_IS_BACKFILL(l);
    bool begins = reads && l->l_type == F_RDLCK && fd >= first_supervised;
    bool passes = reads && (l->l_type == F_UNLCK || (!*shows_next && (!begins || read_pass_of(0, fd) == READ_PASSES)));
    int rc;

    if (!passes) {
        *shows_next = !reads;
    }
    rc = (int)TEMP_FAILURE_RETRY(syscall(SYS_fcntl, (uint64_t)passes * FILTER_PASS << 32 | (unsigned)fd, command, l));
    if (fd >= first_supervised && (l->l_start == SHM_IN_USE || (rc != 0 && begins && !passes))) {
        read_pass_forget(fd);
    }
    return rc;
}

#if defined __x86_64__ || defined __aarch64__
static typeof(&fcntl) real;

/* Not at the first call, which may be a signal handler's. */
__attribute__((constructor)) static void find_real(void)
{
    const char *first = getenv(RUN_FILTER_VARIABLE);

    for (first_supervised = first != NULL ? 0 : INT32_MAX; first != NULL && *first != '\0'; first++) {
        first_supervised = (first_supervised * 10 + (*first & 15)) & UINT16_MAX; /* musl lacks C23's strtol() */
    }
    real = FIND(RTLD_NEXT, fcntl);
}

int fcntl(int fd, int command, ...)
{
    va_list ap;
    void *argument;

    va_start(ap, command);
    argument = va_arg(ap, void *);
    va_end(ap);
    if ((command == F_SETLK || command == F_OFD_SETLK) && argument != NULL) {
        return lock(fd, command, argument);
    }
    return real != NULL ? real(fd, command, argument)
                        : (int)syscall(SYS_fcntl, fd, command, argument);
}
int fcntl64(int fd, int command, ...) __attribute__((alias("fcntl")));
#endif

int fsync(int fd)
{
    return (int)TEMP_FAILURE_RETRY(syscall(SYS_fsync, fd));
}

int fdatasync(int fd)
{
    return (int)TEMP_FAILURE_RETRY(syscall(SYS_fdatasync, fd));
}
