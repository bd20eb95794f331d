/* The functions of the C library that delete, rename, link, truncate and open files, in
 * flotilla-run.so.
 *
 * Without a filter, they are the way to file_op.h. With one, they only repeat a call that a signal
 * has interrupted while it waited for the supervisor, as programs do not expect EINTR from them.
 * The filter does not stop opens for reading, so those are always served here. */
#undef _FILE_OFFSET_BITS
#undef _TIME_BITS
#undef _FORTIFY_SOURCE
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/db_name.h"
#include "cli/run/file_op.h"
#include "cli/run/preload/preload.h"
#include "cli/run/run.h"
#include "cli/run/written.h"

#ifdef __LP64__ /* elsewhere NAME and NAME64 differ */

static char command[PATH_MAX];
static bool serves_changes; /* there is no filter */

__attribute__((constructor)) static void find_command(void)
{
    const char *path = getenv(RUN_COMMAND_VARIABLE);

    snprintf(command, sizeof command, "%s", path != NULL ? path : "");
    serves_changes = path != NULL && getenv(RUN_FILTER_VARIABLE) == NULL;
    if (serves_changes) {
        written_attach();
    }
}

struct request
{
    enum file_verb verb;
    int dir, to_dir, flags;
    const char *name, *to_name;
    off_t length;
};

static int apply(const struct file_op *op)
{
    int rc = file_op_run(op, command);

    if (rc == FILE_OP_IN_DOUBT) {
        file_op_kill_caller(op);
    }
    return rc;
}

/* Not inlined: where there is a filter, the callers are to need little stack. */
__attribute__((noinline)) static int serve_now(const struct request *r)
{
    struct file_op op = {.verb = r->verb, .pid = getpid(), .flags = r->flags, .length = r->length};
    int rc = FILE_OP_GO_ON, errno_before = errno;

    if (path_of(r->dir, r->name, op.from) &&
        (r->to_name == NULL || path_of(r->to_dir, r->to_name, op.to))) {
        written_note(&op);
        if ((op.verb != FILE_OPEN || file_op_may_overwrite(op.flags)) && file_op_matters(&op)) {
            rc = apply(&op);
        }
    }
    errno = errno_before;
    return rc;
}

static int serve(struct request r)
{
    return serves_changes ? serve_now(&r) : FILE_OP_GO_ON;
}

static int result_of(int rc)
{
    if (rc == 0) {
        return 0;
    }
    errno = rc;
    return -1;
}

/* ---- Names --------------------------------------------------------------------------------- */

/* NOLINTBEGIN(bugprone-macro-parentheses) */
#define SERVED(function, parameters, arguments, ...)                                           \
    REAL(function)                                                                             \
    int function parameters                                                                    \
    {                                                                                          \
        int rc = serve((struct request){__VA_ARGS__});                                         \
                                                                                               \
        return rc == FILE_OP_GO_ON ? (int)TEMP_FAILURE_RETRY(real_##function() arguments)      \
                                   : result_of(rc);                                            \
    }
/* NOLINTEND(bugprone-macro-parentheses) */

SERVED(unlink, (const char *name), (name), FILE_UNLINK, AT_FDCWD, .name = name)
SERVED(rmdir, (const char *name), (name), FILE_RMDIR, AT_FDCWD, .name = name)
SERVED(unlinkat, (int dir, const char *name, int flags), (dir, name, flags),
       (flags & AT_REMOVEDIR) != 0 ? FILE_RMDIR : FILE_UNLINK, dir, .name = name)
SERVED(rename, (const char *name, const char *to), (name, to),
       FILE_RENAME, AT_FDCWD, AT_FDCWD, .name = name, .to_name = to)
SERVED(renameat, (int dir, const char *name, int to_dir, const char *to), (dir, name, to_dir, to),
       FILE_RENAME, dir, to_dir, .name = name, .to_name = to)
SERVED(renameat2, (int dir, const char *name, int to_dir, const char *to, unsigned flags),
       (dir, name, to_dir, to, flags), FILE_RENAME, dir, to_dir, (int)flags, .name = name,
       .to_name = to)
SERVED(link, (const char *name, const char *to), (name, to),
       FILE_LINK, AT_FDCWD, AT_FDCWD, .name = name, .to_name = to)
SERVED(linkat, (int dir, const char *name, int to_dir, const char *to, int flags),
       (dir, name, to_dir, to, flags), FILE_LINK, dir, to_dir, flags, .name = name, .to_name = to)
SERVED(truncate, (const char *name, off_t length), (name, length),
       FILE_TRUNCATE, AT_FDCWD, .name = name, .length = length)
ALSO_64(truncate);

int remove(const char *name)
{
    int rc = unlink(name);

    return rc != 0 && errno == EISDIR ? rmdir(name) : rc;
}

/* ---- Opening ------------------------------------------------------------------------------- */

REAL(openat)
REAL(fopen)
REAL(freopen)
REAL(fseek)

static int serve_open(int dir, const char *name, int flags)
{
    return (flags & (O_ACCMODE | O_TRUNC)) != O_RDONLY
               ? serve((struct request){FILE_OPEN, dir, .flags = flags, .name = name})
               : FILE_OP_GO_ON;
}

/* SQLite's own opens need no checkpoint. Before 3.31 they lack O_NOFOLLOW. */
static bool opens_to_read(int flags)
{
    if ((flags & O_ACCMODE) == O_RDWR) {
        return (flags & O_NOFOLLOW) == 0 && flags != (O_RDWR | O_CREAT | O_CLOEXEC);
    }
    return (flags & (O_ACCMODE | O_PATH | O_DIRECTORY)) == O_RDONLY && flags != (O_NOFOLLOW | O_CLOEXEC);
}

/* Checkpoints a replica before it is opened. False, with errno: it must not be read. A descriptor could not be
 * taken back, since closing it would drop the process's locks. One stat() rules out most other files. */
static bool serve_read(int dir, const char *name, int flags)
{
    int errno_before = errno;
    struct stat st;
    bool is_refused = command[0] != '\0' && name != NULL && opens_to_read(flags) &&
                      fstatat(dir, name, &st, AT_EMPTY_PATH) == 0 && S_ISREG(st.st_mode) && st.st_size > 0 &&
                      st.st_size % PAGE_SIZE_LEAST == 0 && db_side_file(name) == 0 &&
                      serve_now(&(struct request){FILE_READ, dir, .name = name}) == EBUSY;

    errno = is_refused ? EBUSY : errno_before;
    return !is_refused;
}

/* Opening a pipe or a terminal waits, and programs do interrupt that. */
static bool is_to_repeat(int dir, const char *name)
{
    struct stat st;

    return errno == EINTR && (fstatat(dir, name, &st, 0) != 0 || S_ISREG(st.st_mode) ||
                              S_ISDIR(st.st_mode) || strcmp(name, "/dev/null") == 0);
}

static int open_file(int dir, const char *name, int flags, mode_t mode)
{
    int rc = serve_open(dir, name, flags), fd;

    if (rc == FILE_OP_READ_ONLY) {
        flags = file_op_read_only(flags);
    } else if (rc != FILE_OP_GO_ON) {
        return result_of(rc);
    }
    if (!serve_read(dir, name, flags)) {
        return -1;
    }
    do {
        fd = real_openat()(dir, name, flags, mode);
    } while (fd < 0 && is_to_repeat(dir, name));
    return fd;
}

static bool has_mode(int flags)
{
    return (flags & O_CREAT) != 0 || (flags & O_TMPFILE) == O_TMPFILE;
}

int openat(int dir, const char *name, int flags, ...)
{
    va_list ap;
    mode_t mode;

    va_start(ap, flags);
    mode = has_mode(flags) ? va_arg(ap, mode_t) : 0;
    va_end(ap);
    return open_file(dir, name, flags, mode);
}
ALSO_64(openat);

int open(const char *name, int flags, ...)
{
    va_list ap;
    mode_t mode;

    va_start(ap, flags);
    mode = has_mode(flags) ? va_arg(ap, mode_t) : 0;
    va_end(ap);
    return open_file(AT_FDCWD, name, flags, mode);
}
ALSO_64(open);

/* The names that programs use which were built with _FORTIFY_SOURCE. */
#define FORTIFIED(name, function) \
    typeof(function) fortified_##name __asm__("__" #name "_2") \
        __attribute__((alias(#function), nonnull))
FORTIFIED(open, open);
FORTIFIED(open64, open);
FORTIFIED(openat, openat);
FORTIFIED(openat64, openat);

int creat(const char *name, mode_t mode)
{
    return open_file(AT_FDCWD, name, O_WRONLY | O_CREAT | O_TRUNC, mode);
}
ALSO_64(creat);

/* The mode to open a stream with; NULL, with errno: none. */
static const char *serve_stream(const char *name, const char *mode)
{
    int flags = mode[0] == 'r' ? O_RDONLY : O_WRONLY, rc;

    if (strchr(mode, '+') != NULL) {
        flags = O_RDWR;
    }
    flags |= (mode[0] == 'w' ? O_TRUNC : 0) | (mode[0] == 'a' ? O_APPEND : 0) |
             (strchr(mode, 'x') != NULL ? O_EXCL : 0);
    rc = serve_open(AT_FDCWD, name, flags);
    if ((flags & (O_WRONLY | O_TRUNC)) == 0 && !is_sqlite_shell() && !serve_read(AT_FDCWD, name, O_RDONLY)) {
        return NULL;
    }
    if (rc == FILE_OP_READ_ONLY) {
        return "re";
    }
    return rc == FILE_OP_GO_ON || result_of(rc) == 0 ? mode : NULL;
}

FILE *fopen(const char *name, const char *mode)
{
    FILE *f = NULL;

    mode = serve_stream(name, mode);
    while (mode != NULL && (f = real_fopen()(name, mode)) == NULL && is_to_repeat(AT_FDCWD, name)) {
    }
    return f;
}
ALSO_64(fopen);

/* The sqlite3 shell's fopen() causes no checkpoint. But readfile() and -A seek to the end before they read.
 * They ignore its result, so after a refusal the stream gets a descriptor that cannot be read. */
int fseek(FILE *f, long offset, int whence)
{
    if (offset == 0 && whence == SEEK_END && is_sqlite_shell()) {
        char name[32];

        snprintf(name, sizeof name, "/proc/self/fd/%d", fileno(f));
        if (!serve_read(AT_FDCWD, name, O_RDONLY)) {
            int unreadable = real_openat()(AT_FDCWD, name, O_PATH | O_CLOEXEC);

            dup3(unreadable, fileno(f), O_CLOEXEC);
            close(unreadable);
            return result_of(EBUSY);
        }
    }
    return real_fseek()(f, offset, whence);
}

FILE *freopen(const char *name, const char *mode, FILE *f)
{
    mode = serve_stream(name, mode);
    return mode != NULL ? real_freopen()(name, mode, f) : NULL;
}
ALSO_64(freopen);

/* The C library opens these files without calling open(), and some programs keep them. */
/* NOLINTBEGIN(bugprone-macro-parentheses) */
#define NOTED(function, parameters, arguments)                                                 \
    REAL(function)                                                                             \
    int function parameters                                                                    \
    {                                                                                          \
        int fd = real_##function() arguments;                                                  \
                                                                                               \
        if (fd >= 0) {                                                                         \
            (void)serve_open(AT_FDCWD, name, O_RDWR | O_NOFOLLOW);                             \
        }                                                                                      \
        return fd;                                                                             \
    }                                                                                          \
    ALSO_64(function)
/* NOLINTEND(bugprone-macro-parentheses) */

NOTED(mkstemp, (char *name), (name));
NOTED(mkostemp, (char *name, int flags), (name, flags));
NOTED(mkstemps, (char *name, int n_suffix), (name, n_suffix));
NOTED(mkostemps, (char *name, int n_suffix, int flags), (name, n_suffix, flags));

/* ---- Descriptors --------------------------------------------------------------------------- */

REAL(ftruncate)

/* The descriptor becomes one of the new file. */
__attribute__((noinline)) static int empty_descriptor(int fd)
{
    struct file_op op = {.verb = FILE_TRUNCATE, .pid = getpid()};
    int flags = fcntl(fd, F_GETFL), rc, fresh;

    snprintf(op.from, sizeof op.from, "/proc/self/fd/%d", fd);
    if (!file_op_matters(&op) || !file_op_empties(&op, flags)) {
        return FILE_OP_GO_ON;
    }
    rc = apply(&op);
    if (rc != 0) {
        return rc;
    }
    fresh = real_openat()(AT_FDCWD, op.from, O_RDWR | O_CLOEXEC | (flags & O_APPEND));
    if (fresh < 0) {
        return errno;
    }
    if (lseek(fresh, lseek(fd, 0, SEEK_CUR), SEEK_SET) < 0 ||
        dup3(fresh, fd, (fcntl(fd, F_GETFD) & FD_CLOEXEC) != 0 ? O_CLOEXEC : 0) < 0) {
        rc = errno;
    }
    close(fresh);
    return rc;
}

int ftruncate(int fd, off_t length)
{
    int rc = length == 0 && serves_changes ? empty_descriptor(fd) : FILE_OP_GO_ON;

    return rc == FILE_OP_GO_ON ? (int)TEMP_FAILURE_RETRY(real_ftruncate()(fd, length))
                               : result_of(rc);
}
ALSO_64(ftruncate);

#endif
