/* Whole reads, whole writes and syncs. Calls that a signal interrupts or that do only a part are
 * repeated. Every failure but FLO_CORRUPT leaves its cause in errno. */
#ifndef FLOTILLA_FILEIO_H
#define FLOTILLA_FILEIO_H

#include <stdint.h>
#include <sys/types.h>

/* Returns n, or fewer if the file ends before; or -1. */
ssize_t read_all(int fd, void *out, size_t n);

/* The same from the start of a file that is opened with these further flags, and closed. Never
 * for a database or its -shm file: closing drops the process's locks. */
ssize_t read_start(const char *path, int flags, void *out, size_t n);

/* As much of a file as fits with a NUL behind it. Returns its length, which is 0 after a failure. */
size_t read_string(const char *path, char *out, size_t size);

/* FLO_CORRUPT: the file ends before. FLO_IO. */
int read_at(int fd, void *out, size_t n, uint64_t offset);

/* These return FLO_FULL or FLO_IO. */
int write_all(int fd, const void *data, size_t n);
int write_at(int fd, const void *data, size_t n, uint64_t offset);
int sync_path(const char *path); /* a file or a folder */
int sync_name(const char *path); /* the folder that it is in */

#endif
