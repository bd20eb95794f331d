/* Writing much; see write_throttle.h. */
#include "lib/base/write_throttle.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/error.h"

#define STEP_BYTES (256u << 10)
#define FLUSH_BYTES (2u << 20)

/* fd may be another thread's, and be closed meanwhile. That is harmless, but ThreadSanitizer would
 * report it for fstat. */
static bool is_of(int fd, const struct stat *file)
{
    struct stat s;

    return fstatat(fd, "", &s, AT_EMPTY_PATH) == 0 && s.st_ino == file->st_ino && s.st_dev == file->st_dev;
}

int find_descriptor(const char *path, int guess)
{
    struct stat wanted;
    bool is_there = stat(path, &wanted) == 0;
    int found = is_there && is_of(guess, &wanted) ? guess : -1;
    DIR *d = is_there && found < 0 ? opendir("/proc/self/fd") : NULL;
    struct dirent *e;

    while (d != NULL && found < 0 && (e = readdir(d)) != NULL) {
        int fd = (int)strtol(e->d_name, NULL, 10);

        found = e->d_name[0] != '.' && is_of(fd, &wanted) ? fd : -1;
    }
    if (d != NULL) {
        closedir(d);
    }
    return found;
}

void throttle_begin(struct throttle *p, const char *path, int fd)
{
    char copy[PATH_MAX];

    throttle_end(p);
    snprintf(copy, sizeof copy, "%s", path);
    *p = (struct throttle){.fd = fd,
                       .folder = open(dirname(copy), O_RDONLY | O_DIRECTORY | O_CLOEXEC)};
}

void throttle_begin_open(struct throttle *p, const char *path, int guess)
{
    throttle_begin(p, path, find_descriptor(path, guess));
}

/* Where the system or the file system cannot do this, nothing is lost: the next sync does it. */
static void note(struct throttle *p, int rv)
{
    if (rv != 0 && errno != ENOSYS && errno != EINVAL && errno != EPERM && errno != EOPNOTSUPP) {
        p->lost = flo_file_error(errno);
    }
}

/* On ext4, syncing the folder empties the disk's cache without waiting for the rest of the file.
 * Elsewhere it may do nothing, which costs latency but not durability. */
static void flush(struct throttle *p, uint64_t n)
{
    p->unflushed += n;
    if (p->unflushed >= FLUSH_BYTES && p->folder >= 0) {
        note(p, fdatasync(p->folder));
        p->unflushed = 0;
    }
}

int throttle_wrote(struct throttle *p, uint64_t at, uint64_t n)
{
    if (at != p->to) {
        p->from = p->begun = at;
    }
    p->to = at + n;
    if (p->fd < 0 || p->to - p->from < STEP_BYTES) {
        return p->lost;
    }
    note(p, sync_file_range(p->fd, (off_t)p->from, (off_t)(p->to - p->from),
                            SYNC_FILE_RANGE_WRITE));
    if (p->from > p->begun) {
        note(p, sync_file_range(p->fd, (off_t)p->begun, (off_t)(p->from - p->begun),
                                SYNC_FILE_RANGE_WAIT_BEFORE));
        flush(p, p->from - p->begun);
    }
    p->begun = p->from;
    p->from = p->to;
    return p->lost;
}

int throttle_write_out(int fd, uint64_t n)
{
    struct throttle p = {0};

    note(&p, sync_file_range(fd, 0, (off_t)n, SYNC_FILE_RANGE_WRITE));
    return p.lost;
}

void throttle_end(struct throttle *p)
{
    if (p->folder > 0) {
        close(p->folder);
    }
    *p = (struct throttle){0};
}
