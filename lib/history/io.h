/* What the readers and writers of history files have in common: reading through a buffer,
 * temporary files, and saying why something has failed. */
#ifndef FLOTILLA_HISTORY_IO_H
#define FLOTILLA_HISTORY_IO_H

#include <stddef.h>
#include <stdint.h>

#include "lib/base/buf.h"
#include "lib/base/fileio.h"
#include "lib/base/moment.h"

#define INPUT_LOOK_MAX (8u << 20) /* that can be looked at at once */

/* A file that is read from front to back. It may grow meanwhile. */
struct input
{
    int fd;          /* borrowed */
    uint64_t offset; /* of the next byte in the file */
    struct buf ahead;
    size_t at; /* of the next byte in there */
};

void input_init(struct input *in, int fd, uint64_t offset);
void input_close(struct input *in);

/* The next n bytes, valid until the next look. FLO_NOTFOUND: the file has fewer. FLO_IO. */
int input_look(struct input *in, size_t n, const uint8_t **bytes);

/* Pass over n of the bytes that were looked at. */
void input_skip(struct input *in, size_t n);

/* Make a file with these bytes, or none. FLO_FULL, FLO_IO, with errno. */
int write_unsynced(const char *path, const void *data, size_t n);

/* A file in that folder that has no name, and is gone once it is closed. -1 with errno. */
int open_temporary(const char *folder);

/* Give such a file a new name; on a file system that cannot, a copy gets it. FLO_FULL, FLO_IO. */
int name_temporary(int fd, const char *path);

/* Write the reason into why, which has MOMENT_WHY_BYTES, or add to it. Both return rc. */
int fail_with(char *why, int rc, const char *format, ...) __attribute__((format(printf, 3, 4)));
int add_reason(char *why, int rc, const char *format, ...) __attribute__((format(printf, 3, 4)));

/* The same for a call on that path that has set errno. Returns FLO_FULL or FLO_IO. */
int fail_at(char *why, const char *path);

/* Like fail_at, for the daemon's writes to an archive: it adds what to change, and may return FLO_EXISTS. */
int fail_to_write(char *why, const char *path, int error);

#endif
