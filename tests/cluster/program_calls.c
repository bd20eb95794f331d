#include "tests/cluster/program_calls.h"

#include <errno.h>
#include <fcntl.h>
#include <sqlite3.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#define FRAME_HEADER 24
#define WRITE_LOCK 120
#define PERHAPS_TWICE(call) (has(" twice ") && ((call), false) ? -1 : (call))

static char how[128];

static bool has(const char *word)
{
    return strstr(how, word) != NULL;
}

static int interrupted(void)
{
    errno = EINTR;
    return -1;
}

static ssize_t write_unseen(int fd, const void *p, size_t n, off_t at)
{
    int other = has(" dup ") ? dup(fd) : memfd_create("page", 0);
    ssize_t done = pwrite(other, p, n, at);

    if (has(" sendfile ")) {
        lseek(fd, at, SEEK_SET);
        done = sendfile(fd, other, &at, n);
    }
    close(other);
    return done;
}

static ssize_t write_mapped(int fd, const void *p, size_t n, off_t at)
{
    char *map = mmap(NULL, at + n, PROT_WRITE, MAP_SHARED, fd, 0);

    if (map == MAP_FAILED || fallocate(fd, 0, at, (off_t)n) != 0) {
        return -1;
    }
    memcpy(map + at, p, n);
    munmap(map, at + n);
    return (ssize_t)n;
}

static ssize_t write_parts(int fd, const struct iovec parts[2], off_t at)
{
    if (has(" writev ")) {
        lseek(fd, at, SEEK_SET);
        return writev(fd, parts, 2);
    }
    return has(" pwritev2 ") ? pwritev2(fd, parts, 2, at, 0) : pwritev(fd, parts, 2, at);
}

static ssize_t write_once(int fd, const void *p, size_t n, off_t at)
{
    static char header[FRAME_HEADER];
    static off_t page_at = -1;

    if (has(" dup ") || has(" sendfile ")) {
        return write_unseen(fd, p, n, at);
    }
    if (has(" publishes ") && n != FRAME_HEADER) {
        return (ssize_t)n;
    }
    if (has(" mmap ")) {
        return write_mapped(fd, p, n, at);
    }
    if (has(" write ")) {
        lseek(fd, at, SEEK_SET);
        return write(fd, p, n);
    }
    if (has(" frames ") && n == FRAME_HEADER) {
        memcpy(header, p, n);
        page_at = at + FRAME_HEADER;
        return FRAME_HEADER;
    }
    if (at == page_at) {
        struct iovec frame[] = {{header, FRAME_HEADER}, {(void *)p, n}};

        return write_parts(fd, frame, at - FRAME_HEADER) < 0 ? -1 : (ssize_t)n;
    }
    if (has("writev")) {
        return write_parts(fd, (struct iovec[]){{(void *)p, 1}, {(char *)p + 1, n - 1}}, at);
    }
    return pwrite(fd, p, n, at);
}

static ssize_t my_pwrite(int fd, const void *p, size_t n, off_t at)
{
    return PERHAPS_TWICE(write_once(fd, p, n, at));
}

static int my_fcntl(int fd, int command, struct flock *l)
{
    bool sets = command == F_SETLK;

    if (has(" eintr-unlock ") && sets && l->l_type == F_UNLCK && l->l_start == WRITE_LOCK) {
        return interrupted();
    }
    if (has(" ofd ") && (sets || command == F_GETLK)) {
        l->l_pid = 0;
        command = sets ? F_OFD_SETLK : F_OFD_GETLK;
    }
    return sets ? PERHAPS_TWICE(fcntl(fd, command, l)) : fcntl(fd, command, l);
}

static int my_open(const char *path, int flags, int mode)
{
    return PERHAPS_TWICE(open(path, has(" ofd ") ? flags & ~O_NOFOLLOW : flags, mode));
}

static int my_ftruncate(int fd, off_t size)
{
    return PERHAPS_TWICE(ftruncate(fd, size));
}

static int my_unlink(const char *path)
{
    return has(" eintr-unlink ") ? interrupted() : PERHAPS_TWICE(unlink(path));
}

/* SQLite's connections share their locks if device and inode are the same. */
static int my_fstat(int fd, struct stat *st)
{
    static _Atomic dev_t device;
    int rc = fstat(fd, st);

    if (has(" ofd ")) {
        st->st_dev = ++device;
    }
    return rc;
}

int calls_change(char *words)
{
    sqlite3_vfs *v = sqlite3_vfs_find(NULL);

    snprintf(how, sizeof how, " %s ", words);
    v->xSetSystemCall(v, "pwrite", (sqlite3_syscall_ptr)my_pwrite);
    v->xSetSystemCall(v, "pwrite64", (sqlite3_syscall_ptr)my_pwrite);
    v->xSetSystemCall(v, "fcntl", (sqlite3_syscall_ptr)my_fcntl);
    v->xSetSystemCall(v, "open", (sqlite3_syscall_ptr)my_open);
    v->xSetSystemCall(v, "ftruncate", (sqlite3_syscall_ptr)my_ftruncate);
    v->xSetSystemCall(v, "unlink", (sqlite3_syscall_ptr)my_unlink);
    return v->xSetSystemCall(v, "fstat", (sqlite3_syscall_ptr)my_fstat);
}
