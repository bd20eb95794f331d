/* What the disk takes, without a database. The target is a file, which is removed at
 * the end. disk: O_DSYNC writes over an allocated file, as a log does them that is
 * prepared; disk-append: writes at the end of a file, each followed by fdatasync. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "tests/bench/harness.h"
#include "tests/bench/peers/client.h"

#define FILE_BYTES (8 << 20)

struct connection
{
    const char *path;
    bool append;
    int fd;
    off_t at;
};

static void *disk_open(const char *target, bool append)
{
    static const char block[BODY_MAX];
    struct connection *c = calloc(1, sizeof *c);
    int flags = O_RDWR | O_CREAT | O_TRUNC | O_CLOEXEC;

    if (c == NULL) {
        harness_die(target, "out of memory");
    }
    c->path = target;
    c->append = append;
    c->fd = open(target, append ? flags : flags | O_DSYNC, 0600);
    for (off_t i = 0; c->fd >= 0 && !append && i < FILE_BYTES; i += BODY_MAX) {
        if (pwrite(c->fd, block, BODY_MAX, i) != BODY_MAX) {
            harness_die(target, strerror(errno));
        }
    }
    if (c->fd < 0) {
        harness_die(target, strerror(errno));
    }
    return c;
}

static void *open_in_place(const char *target)
{
    return disk_open(target, false);
}

static void *open_at_end(const char *target)
{
    return disk_open(target, true);
}

static enum outcome disk_write(void *connection, const struct row *rows,
                               unsigned n)
{
    struct connection *c = connection;
    size_t bytes = strlen(rows[0].body);

    if (n != 1 || pwrite(c->fd, rows[0].body, bytes, c->at) != (ssize_t)bytes ||
        (c->append && fdatasync(c->fd) != 0)) {
        return client_failure(FAILED, "%s", n != 1 ? "one row at a time"
                                                   : strerror(errno));
    }
    c->at += (off_t)bytes;
    if (!c->append && c->at + (off_t)bytes > FILE_BYTES) {
        c->at = 0;
    }
    return DONE;
}

static enum outcome disk_read(void *connection, uint64_t id)
{
    (void)connection;
    (void)id;
    return client_failure(FAILED, "a disk has no rows");
}

static int disk_fd(void *connection)
{
    (void)connection;
    return -1;
}

static void disk_close(void *connection)
{
    struct connection *c = connection;

    close(c->fd);
    unlink(c->path);
    free(c);
}

const struct driver driver_disk = {"disk", open_in_place, disk_write,
                                   disk_read, disk_fd, disk_close};
const struct driver driver_disk_append = {"disk-append", open_at_end, disk_write,
                                          disk_read, disk_fd, disk_close};
