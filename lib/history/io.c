/* See io.h. */
#include "lib/history/io.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sendfile.h>
#include <unistd.h>

#include "lib/base/db_name.h"
#include "lib/base/error.h"

#define READ_AHEAD (128u << 10)

/* ---- Reading ------------------------------------------------------------------------------- */

void input_init(struct input *in, int fd, uint64_t offset)
{
    *in = (struct input){.fd = fd, .offset = offset};
    buf_init(&in->ahead, INPUT_LOOK_MAX + READ_AHEAD);
}

void input_close(struct input *in)
{
    buf_close(&in->ahead);
}

static int read_ahead(struct input *in, size_t n)
{
    struct buf *b = &in->ahead;
    int rc;

    in->at = b->len = 0;
    rc = buf_reserve(b, n + READ_AHEAD);
    while (rc == FLO_OK && b->len < n) {
        ssize_t got = pread(in->fd, b->data + b->len, n + READ_AHEAD - b->len,
                            (off_t)(in->offset + b->len));

        b->len += got > 0 ? (size_t)got : 0;
        rc = got == 0 ? FLO_NOTFOUND : got < 0 && errno != EINTR ? FLO_IO : FLO_OK;
    }
    return rc;
}

int input_look(struct input *in, size_t n, const uint8_t **bytes)
{
    int rc = in->ahead.len - in->at < n ? read_ahead(in, n) : FLO_OK;

    if (rc == FLO_OK) {
        *bytes = in->ahead.data + in->at;
    }
    return rc;
}

void input_skip(struct input *in, size_t n)
{
    assert(n <= in->ahead.len - in->at);
    in->at += n;
    in->offset += n;
}

/* ---- Writing ------------------------------------------------------------------------------- */

int write_unsynced(const char *path, const void *data, size_t n)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0600), rc;

    if (fd < 0) {
        return flo_file_error(errno);
    }
    rc = write_at(fd, data, n, 0);
    close(fd);
    if (rc != FLO_OK) {
        unlink(path);
    }
    return rc;
}

int open_temporary(const char *folder)
{
    char path[DB_PATH_BYTES];
    int fd = open(folder, O_TMPFILE | O_RDWR | O_CLOEXEC, 0600);

    if (fd < 0 && errno == EOPNOTSUPP) {
        snprintf(path, sizeof path, "%s/flotilla-XXXXXX", folder);
        fd = mkostemp(path, O_CLOEXEC);
        if (fd >= 0) {
            unlink(path);
        }
    }
    return fd;
}

int name_temporary(int fd, const char *path)
{
    char from[32];
    off_t offset = 0;
    ssize_t n;
    int to, error;

    snprintf(from, sizeof from, "/proc/self/fd/%d", fd);
    if (linkat(AT_FDCWD, from, AT_FDCWD, path, AT_SYMLINK_FOLLOW) == 0) {
        return FLO_OK;
    }
    to = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (to < 0) {
        return flo_file_error(errno);
    }
    while ((n = sendfile(to, fd, &offset, 1u << 30)) > 0) {
    }
    if (close(to) == 0 && n == 0) {
        return FLO_OK;
    }
    error = errno;
    unlink(path);
    errno = error;
    return flo_file_error(error);
}

/* ---- Reasons ------------------------------------------------------------------------------- */

int fail_with(char *why, int rc, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    vsnprintf(why, MOMENT_WHY_BYTES, format, args);
    va_end(args);
    return rc;
}

int add_reason(char *why, int rc, const char *format, ...)
{
    size_t n = strlen(why);
    va_list args;

    va_start(args, format);
    vsnprintf(why + n, MOMENT_WHY_BYTES - n, format, args);
    va_end(args);
    return rc;
}

int fail_at(char *why, const char *path)
{
    int err = errno;

    return fail_with(why, flo_file_error(err), "%s: %s", path, strerror(err));
}

int fail_to_write(char *why, const char *path, int error)
{
    const char *hint = error == EROFS    ? ": check the mount, or give the service ReadWritePaths= for it"
                       : error == EACCES ? ": let the daemon's user write there"
                                         : "";

    return fail_with(why, error == EEXIST ? FLO_EXISTS : flo_file_error(error), "%s: %s%s", path, strerror(error), hint);
}
