/* The functions of the C library that give a file's size and time by its name, in flotilla-run.so.
 *
 * Opening a replica as a plain file checkpoints it (preload_files.c). But an archiver that took the
 * size first would copy too little, and rsync does not open a file whose time is unchanged. So these
 * functions count the commits that are only in the WAL. They cannot checkpoint themselves: SQLite
 * calls them too, and must not wait.
 *
 * The size is never less than the file's, since a reader may prevent the checkpoint: programs notice
 * a file that is too short, but not one that is too long.
 *
 * Only the position file and the WAL are opened, on which no process has locks that a close would
 * drop. Calls with AT_EMPTY_PATH get the file as it is; db_stat() relies on that. */
#undef _FILE_OFFSET_BITS
#undef _TIME_BITS
#undef _FORTIFY_SOURCE
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "lib/directory/db_place.h"
#include "lib/format/posfile.h"
#include "lib/format/wal.h"
#include "cli/run/file_op.h"
#include "cli/run/preload/preload.h"

/* Elsewhere NAME and NAME64 differ; and older versions of glibc do not export stat(). */
#if defined __LP64__ && (!defined __GLIBC__ || __GLIBC_MINOR__ >= 33)

REAL(stat)
REAL(lstat)
REAL(fstatat)
REAL(statx)

/* ---- What the WAL adds --------------------------------------------------------------------- */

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

/* The size of the database, where that is more than the file's; else 0. */
__attribute__((noinline)) static off_t grown_size(char path[PATH_MAX], size_t n, const struct stat *st)
{
    struct pos_slot slots[2];
    int n_slots = posfile_slots_of(beside(path, n, "-pos"), st->st_ino, slots);

    for (int i = 0; i < n_slots && slots[i].mx_frame > 0; i++) {
        off_t size = (off_t)slots[i].n_pages * slots[i].page_size;

        if (size <= st->st_size && slots[i].n_pages >= slots[n_slots - 1].n_pages) {
            return 0; /* neither slot is larger than the file */
        }
        if (is_committed(beside(path, n, "-wal"), &slots[i])) {
            return size > st->st_size ? size : 0;
        }
    }
    return 0;
}

static bool is_later(struct timespec a, struct timespec b)
{
    return a.tv_sec != b.tv_sec ? a.tv_sec > b.tv_sec : a.tv_nsec > b.tv_nsec;
}

/* Not inlined, so that stat() of most other files needs little stack. */
__attribute__((noinline)) static void add_wal(int dir, const char *name, struct stat *st)
{
    char path[PATH_MAX], target;
    struct stat wal;
    off_t size;
    size_t n;

    if (!path_of(dir, name, path) || (readlink(path, &target, 1) > 0 && !file_resolve(path, true))) {
        return;
    }
    n = strlen(path);
    if (access(beside(path, n, "-fence"), F_OK) != 0 || real_stat()(beside(path, n, "-wal"), &wal) != 0 ||
        wal.st_size == 0) {
        return;
    }
    if (is_later(wal.st_mtim, st->st_ctim)) { /* else the file was written or touched last */
        st->st_mtim = st->st_ctim = wal.st_mtim;
    }
    size = grown_size(path, n, st);
    if (size > 0 && access(beside(path, n, ""), W_OK) == 0 && file_resolve(path, true) &&
        db_below_node(path) != NULL) { /* else opening it checkpoints nothing */
        st->st_size = size;
    }
}

/* Returns rc, the result of the call that has filled st. A daemon may run under `flotilla run`, too. */
static int with_wal(int rc, int dir, const char *name, struct stat *st)
{
    static thread_local bool is_adding __attribute__((tls_model("initial-exec")));

    if (rc == 0 && S_ISREG(st->st_mode) && st->st_size > 0 && st->st_size % PAGE_SIZE_LEAST == 0 &&
        !is_adding && !is_sqlite_shell() && strcmp(program_invocation_short_name, "flotillad") != 0) {
        int errno_before = errno;

        is_adding = true;
        add_wal(dir, name, st);
        is_adding = false;
        errno = errno_before;
    }
    return rc;
}

/* ---- The functions ------------------------------------------------------------------------- */

static int serve_stat(const char *name, struct stat *st)
{
    return with_wal(real_stat()(name, st), AT_FDCWD, name, st);
}

static int serve_lstat(const char *name, struct stat *st)
{
    return with_wal(real_lstat()(name, st), AT_FDCWD, name, st);
}

static int serve_fstatat(int dir, const char *name, struct stat *st, int flags)
{
    int rc = real_fstatat()(dir, name, st, flags);

    return (flags & AT_EMPTY_PATH) != 0 ? rc : with_wal(rc, dir, name, st);
}

/* Programs that were built for glibc before 2.33, such as conda's Python, use the old name. It must not
 * call the new one, which may be fakeroot's and call the old one. */
/* NOLINTBEGIN(bugprone-macro-parentheses) */
#define SERVED(function, old, arguments, ...)                                                  \
    int function(__VA_ARGS__)                                                                  \
    {                                                                                          \
        return serve_##function arguments;                                                     \
    }                                                                                          \
    int old_##function(int version, __VA_ARGS__) __asm__(old);                                 \
    int old_##function(int version, __VA_ARGS__)                                               \
    {                                                                                          \
        (void)version;                                                                         \
        return serve_##function arguments;                                                     \
    }                                                                                          \
    ALSO_64(function);                                                                         \
    typeof(old_##function) old_##function##64 __asm__(old "64") __attribute__((alias(old)))
/* NOLINTEND(bugprone-macro-parentheses) */

SERVED(stat, "__xstat", (name, st), const char *name, struct stat *st);
SERVED(lstat, "__lxstat", (name, st), const char *name, struct stat *st);
SERVED(fstatat, "__fxstatat", (dir, name, st, flags), int dir, const char *name, struct stat *st, int flags);

/* Programs use it if the name exists, which it does not in musl before 1.2.5. */
int statx(int dir, const char *name, int flags, unsigned mask, struct statx *x)
{
    int rc = real_statx() != NULL ? real_statx()(dir, name, flags, mask, x)
                                  : (int)syscall(SYS_statx, dir, name, flags, mask, x);

    if (rc == 0 && (flags & AT_EMPTY_PATH) == 0 && (mask & (STATX_SIZE | STATX_MTIME | STATX_CTIME)) != 0) {
        struct stat st = {.st_mode = x->stx_mode, .st_ino = x->stx_ino, .st_size = (off_t)x->stx_size,
                          .st_mtim = {x->stx_mtime.tv_sec, x->stx_mtime.tv_nsec},
                          .st_ctim = {x->stx_ctime.tv_sec, x->stx_ctime.tv_nsec}};

        rc = with_wal(rc, dir, name, &st);
        x->stx_size = (uint64_t)st.st_size;
        x->stx_mtime = (struct statx_timestamp){st.st_mtim.tv_sec, (uint32_t)st.st_mtim.tv_nsec, 0};
        x->stx_ctime = (struct statx_timestamp){st.st_ctim.tv_sec, (uint32_t)st.st_ctim.tv_nsec, 0};
    }
    return rc;
}

#endif
