/* The functions of the C library that give a file's size by its name, in flotilla-run.so.
 *
 * Opening a replica as a plain file checkpoints it (preload_files.c), which can change its size. An
 * archiver or web server that took the size first would then copy too little. So these functions
 * give the size that the file will have once it is opened. They cannot checkpoint themselves:
 * SQLite calls them too, and must not wait.
 *
 * The size is read from the position file and the WAL, on which no process holds locks that closing
 * them would drop. Calls with AT_EMPTY_PATH get the present size; db_stat() relies on that. */
#undef _FILE_OFFSET_BITS
#undef _TIME_BITS
#undef _FORTIFY_SOURCE
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "core/posfile.h"
#include "core/wal.h"
#include "runner/file_op.h"
#include "runner/preload.h"

/* Elsewhere NAME and NAME64 differ; and older versions of glibc do not export stat(). */
#if defined __LP64__ && (!defined __GLIBC__ || __GLIBC_MINOR__ >= 33)

/* ---- The size after a checkpoint ----------------------------------------------------------- */

/* The database's path is the first n bytes of path. */
static const char *beside(char path[PATH_MAX], size_t n, const char *ending)
{
    return snprintf(path + n, PATH_MAX - n, "%s", ending) < (int)(PATH_MAX - n) ? path : "";
}

/* A slot is stored before its transaction is decided. Only a committed one has its last frame. */
static bool is_committed(const char *wal, const struct pos_slot *s)
{
    int fd = open(wal, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    off_t at = wal_frame_offset(s->mx_frame, s->page_size);
    uint8_t header[WAL_FRAME_HEADER];
    struct wal_frame f = {0};

    if (fd < 0) {
        return false;
    }
    if (pread(fd, header, sizeof header, at) == sizeof header) {
        wal_decode_frame(header, &f);
    }
    close(fd);
    return f.commit != 0 && f.commit == s->n_pages && memcmp(f.salt, s->salt, sizeof f.salt) == 0;
}

static off_t size_of(const struct pos_slot *s)
{
    return (off_t)s->n_pages * s->page_size;
}

/* Not inlined, like the next: for most files, the callers are to need little stack. */
__attribute__((noinline)) static off_t committed_size(int dir, const char *name, ino_t inode, off_t now)
{
    char path[PATH_MAX], target;
    struct pos_slot slots[2];
    int n_slots;
    size_t n;

    if (!path_of(dir, name, path) || (readlink(path, &target, 1) > 0 && !file_resolve(path, true))) {
        return now;
    }
    n = strlen(path);
    if (access(beside(path, n, "-fence"), F_OK) != 0) {
        return now; /* and a FILE-pos may be the program's own, with locks on it */
    }
    n_slots = posfile_slots_of(beside(path, n, "-pos"), inode, slots);
    if (n_slots == 2 && size_of(&slots[0]) == size_of(&slots[1]) && size_of(&slots[0]) == now) {
        return now;
    }
    for (int i = 0; i < n_slots && slots[i].mx_frame > 0; i++) {
        if (is_committed(beside(path, n, "-wal"), &slots[i])) {
            return size_of(&slots[i]);
        }
    }
    return now;
}

/* Not for a user who may only read, for example, nor for the daemon itself. */
__attribute__((noinline)) static bool is_checkpointed_at_open(int dir, const char *name)
{
    struct file_op op = {.verb = FILE_READ, .pid = getpid()};

    return path_of(dir, name, op.from) && file_op_matters(&op);
}

static off_t size_when_opened(int dir, const char *name, ino_t inode, off_t now)
{
    static _Thread_local bool is_reading __attribute__((tls_model("initial-exec")));
    int errno_before = errno;
    off_t size;

    if (now == 0 || now % PAGE_SIZE_LEAST != 0 || is_reading || is_sqlite_shell()) {
        return now;
    }
    is_reading = true;
    size = committed_size(dir, name, inode, now);
    if (size != now && !is_checkpointed_at_open(dir, name)) {
        size = now;
    }
    is_reading = false;
    errno = errno_before;
    return size;
}

/* ---- The functions ------------------------------------------------------------------------- */

REAL(stat)
REAL(lstat)
REAL(fstatat)
REAL(statx)

static int with_size(int rc, int dir, const char *name, struct stat *st)
{
    if (rc == 0 && S_ISREG(st->st_mode)) {
        st->st_size = size_when_opened(dir, name, st->st_ino, st->st_size);
    }
    return rc;
}

int stat(const char *name, struct stat *st)
{
    return with_size(real_stat()(name, st), AT_FDCWD, name, st);
}
ALSO_64(stat);

int lstat(const char *name, struct stat *st)
{
    return with_size(real_lstat()(name, st), AT_FDCWD, name, st);
}
ALSO_64(lstat);

int fstatat(int dir, const char *name, struct stat *st, int flags)
{
    int rc = real_fstatat()(dir, name, st, flags);

    return (flags & AT_EMPTY_PATH) != 0 ? rc : with_size(rc, dir, name, st);
}
ALSO_64(fstatat);

/* Programs use it if the name exists, which it does not in musl before 1.2.5. */
int statx(int dir, const char *name, int flags, unsigned mask, struct statx *x)
{
    int rc = real_statx() != NULL ? real_statx()(dir, name, flags, mask, x)
                                  : (int)syscall(SYS_statx, dir, name, flags, mask, x);

    if (rc == 0 && (flags & AT_EMPTY_PATH) == 0 && (mask & STATX_SIZE) != 0 && S_ISREG(x->stx_mode)) {
        x->stx_size = (uint64_t)size_when_opened(dir, name, x->stx_ino, (off_t)x->stx_size);
    }
    return rc;
}

/* The names that programs use which were built for glibc before 2.33, such as conda's Python. */
/* NOLINTBEGIN(bugprone-macro-parentheses) */
#define OLD_NAME(old, call, ...)                                                               \
    int old_##old(int version, __VA_ARGS__) __asm__("__" #old);                                \
    int old_##old(int version, __VA_ARGS__)                                                    \
    {                                                                                          \
        (void)version;                                                                         \
        return call;                                                                           \
    }                                                                                          \
    __typeof__(old_##old) old_##old##64 __asm__("__" #old "64") __attribute__((alias("__" #old)))
/* NOLINTEND(bugprone-macro-parentheses) */

OLD_NAME(xstat, stat(name, st), const char *name, struct stat *st);
OLD_NAME(lxstat, lstat(name, st), const char *name, struct stat *st);
OLD_NAME(fxstatat, fstatat(dir, name, st, flags), int dir, const char *name, struct stat *st, int flags);

#endif
