/* Loaded into a daemon (LD_PRELOAD), writes down what is synced: for each fsync
 * and fdatasync, before it is done, a line with the path of the file, appended
 * to the file that SYNCSPY names. So is a snapshot that is written to raft's
 * journal. See test_sync.py.
 *
 * A disk that fails once: the file SYNCSPY.lose has a pattern of paths. The next
 * sync of such a file fails, sync_file_range included, and SYNCSPY.lose is deleted:
 * the sync after that succeeds.
 *
 * A disk that keeps failing: while the file SYNCSPY.errno exists, synced writes to files
 * without a name fail with the number in it. An idle daemon writes no others. */
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static size_t path_of(int fd, char path[512])
{
    char link[64];
    ssize_t n;

    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    n = readlink(link, path, 510);
    if (n < 0) {
        abort();
    }
    path[n] = '\0';
    return (size_t)n;
}

static void note(int fd)
{
    const char *name = getenv("SYNCSPY");
    char path[512];
    size_t n = path_of(fd, path);
    int out = name != NULL ? open(name, O_WRONLY | O_CREAT | O_APPEND, 0644)
                           : -1;

    path[n++] = '\n';
    if (out < 0 || write(out, path, n) != (ssize_t)n || close(out) != 0) {
        abort();
    }
}

/* Of several syncs at once, the one that deletes the file fails. */
static int fails(int fd)
{
    char order[600], pattern[512] = "", path[512];
    int in, is_meant;

    snprintf(order, sizeof order, "%s.lose", getenv("SYNCSPY"));
    in = open(order, O_RDONLY);
    if (in < 0) {
        return 0;
    }
    (void)path_of(fd, path);
    is_meant = read(in, pattern, sizeof pattern - 1) > 0 && fnmatch(pattern, path, 0) == 0;
    close(in);
    if (!is_meant || unlink(order) != 0) {
        return 0;
    }
    errno = EIO;
    return 1;
}

/* The real function of that name. */
static void find(const char *call, void *out)
{
    void *f = dlsym(RTLD_NEXT, call);

    if (f == NULL) {
        abort();
    }
    memcpy(out, &f, sizeof f);
}

static int synced(const char *call, int fd)
{
    int (*real)(int);

    find(call, &real);
    note(fd);
    return fails(fd) ? -1 : real(fd);
}

int fsync(int fd)
{
    return synced("fsync", fd);
}

int fdatasync(int fd)
{
    return synced("fdatasync", fd);
}

int sync_file_range(int fd, off_t at, off_t n, unsigned flags)
{
    int (*real)(int, off_t, off_t, unsigned);

    find("sync_file_range", &real);
    return fails(fd) ? -1 : real(fd, at, n, flags);
}

/* The frame of a snapshot: daemon/journal/journal_bytes.h. */
static int is_snapshot(int fd, const void *data, size_t n)
{
    uint32_t kind = 0;

    if (n > 12) {
        memcpy(&kind, (const char *)data + 8, sizeof kind);
    }
    return kind == 4 && (fcntl(fd, F_GETFL) & O_DSYNC) == O_DSYNC;
}

/* 0: the write goes through. */
static int error_of_write(int fd)
{
    char order[600], number[16] = "";
    struct stat st;
    int in, error;

    if ((fcntl(fd, F_GETFL) & O_DSYNC) != O_DSYNC || fstat(fd, &st) != 0 || st.st_nlink != 0) {
        return 0;
    }
    snprintf(order, sizeof order, "%s.errno", getenv("SYNCSPY"));
    in = open(order, O_RDONLY);
    if (in < 0) {
        return 0;
    }
    error = read(in, number, sizeof number - 1) > 0 ? (int)strtol(number, NULL, 10) : 0;
    close(in);
    if (error != 0) {
        note(fd);
    }
    return error;
}

ssize_t pwrite(int fd, const void *data, size_t n, off_t at)
{
    ssize_t (*real)(int, const void *, size_t, off_t);
    int error = error_of_write(fd);

    if (error != 0) {
        errno = error;
        return -1;
    }
    find("pwrite", &real);
    if (is_snapshot(fd, data, n)) {
        note(fd);
    }
    return real(fd, data, n, at);
}
