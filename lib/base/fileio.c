/* See fileio.h. */
#include "lib/base/fileio.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <stdio.h>
#include <unistd.h>

#include "lib/base/error.h"

ssize_t read_all(int fd, void *out, size_t n)
{
    size_t done = 0;
    ssize_t got;

    while (done < n && (got = read(fd, (uint8_t *)out + done, n - done)) != 0) {
        if (got < 0 && errno != EINTR) {
            return -1;
        }
        done += got > 0 ? (size_t)got : 0;
    }
    return (ssize_t)done;
}

ssize_t read_start(const char *path, int flags, void *out, size_t n)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC | flags);
    ssize_t got = fd >= 0 ? read_all(fd, out, n) : -1;

    if (fd >= 0) {
        close(fd);
    }
    return got;
}

size_t read_string(const char *path, char *out, size_t size)
{
    ssize_t got = read_start(path, 0, out, size - 1);
    size_t n = got > 0 ? (size_t)got : 0;

    out[n] = '\0';
    return n;
}

int read_at(int fd, void *out, size_t n, uint64_t offset)
{
    for (size_t done = 0; done < n;) {
        ssize_t got = pread(fd, (uint8_t *)out + done, n - done, (off_t)(offset + done));

        if (got == 0 || (got < 0 && errno != EINTR)) {
            return got == 0 ? FLO_CORRUPT : FLO_IO;
        }
        done += got > 0 ? (size_t)got : 0;
    }
    return FLO_OK;
}

int write_all(int fd, const void *data, size_t n)
{
    for (size_t done = 0; done < n;) {
        ssize_t put = write(fd, (const uint8_t *)data + done, n - done);

        if (put < 0 && errno != EINTR) {
            return flo_file_error(errno);
        }
        done += put > 0 ? (size_t)put : 0;
    }
    return FLO_OK;
}

int write_at(int fd, const void *data, size_t n, uint64_t offset)
{
    for (size_t done = 0; done < n;) {
        ssize_t put = pwrite(fd, (const uint8_t *)data + done, n - done, (off_t)(offset + done));

        if (put < 0 && errno != EINTR) {
            return flo_file_error(errno);
        }
        done += put > 0 ? (size_t)put : 0;
    }
    return FLO_OK;
}

/* O_NONBLOCK: somebody may have put a pipe in its place. */
int sync_path(const char *path)
{
    int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    int rc = fd >= 0 && fsync(fd) == 0 ? FLO_OK : flo_file_error(errno);

    if (fd >= 0) {
        close(fd);
    }
    return rc;
}

int sync_name(const char *path)
{
    char copy[PATH_MAX];

    snprintf(copy, sizeof copy, "%s", path);
    return sync_path(dirname(copy));
}
