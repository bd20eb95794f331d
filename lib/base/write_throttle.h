/* Writing much to a disk that others use, too: what was written is sent on its way a little at
 * a time, and waited for. Else it would pile up in the system's cache and in the disk's, and
 * whoever syncs a few bytes next would wait for all of it.
 *
 * The system tells each descriptor once that the disk has lost something. If that is told here,
 * the sync that counts succeeds, and the data is not there: whoever writes must look at what
 * throttle_wrote returns. */
#ifndef FLOTILLA_WRITE_THROTTLE_H
#define FLOTILLA_WRITE_THROTTLE_H

#include <stdint.h>

/* Zeroed: not begun. */
struct throttle
{
    int fd;     /* borrowed; -1: none, and nothing is waited for */
    int folder; /* owned; -1: none */
    uint64_t from, to; /* written, and not on its way yet */
    uint64_t begun;    /* from here to `from`: on its way */
    uint64_t unflushed;
    int lost; /* FLO_OK, or what throttle_wrote returns from now on */
};

/* The file at this path, which the process has open as fd. */
void throttle_begin(struct throttle *p, const char *path, int fd);

/* The same, with a descriptor that is found: opening one more would not do, as closing that drops
 * the locks on the file. guess is tried first, since the search goes through all descriptors. */
void throttle_begin_open(struct throttle *p, const char *path, int guess);

/* n bytes were written at this place. Those that do not follow the last ones are not
 * waited for. FLO_IO, FLO_FULL: the disk has lost some of the file, maybe of what was written
 * long before, and no later sync tells. This is returned until the next throttle_begin. */
int throttle_wrote(struct throttle *p, uint64_t at, uint64_t n);

/* Start to write a file's first n bytes to the disk, without waiting. Errors as above. */
int throttle_write_out(int fd, uint64_t n);

/* Of one that is not begun, too. */
void throttle_end(struct throttle *p);

/* A descriptor that this process already has for path, or -1. It is borrowed: never close it. guess is tried first. */
int find_descriptor(const char *path, int guess);

#endif
