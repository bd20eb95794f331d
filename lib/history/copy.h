/* Single pages of a track's whole copy, each verified.
 *
 * An LTX file has one CRC for all its pages, and no room for more. So the recorder writes a `hashes`
 * file beside each copy: page_hash() of each page as a little-endian u64, 0 for the lock page. That
 * file is valid if and only if it has one for each page, and their XOR is the copy's checksum. A copy
 * without a valid one is read whole when it is opened.
 *
 * Errors: FLO_NOTFOUND, FLO_CORRUPT, FLO_NOMEM; FLO_IO with errno. */
#ifndef FLOTILLA_HISTORY_COPY_H
#define FLOTILLA_HISTORY_COPY_H

#include "lib/history/ltx.h"
#include "lib/history/track.h"

#define PAGE_BYTES_MAX 65536

struct copy
{
    int fd; /* owned; -1: closed */
    struct ltx_head head;
    uint64_t *offsets, *hashes; /* owned; page 1 is at [0] */
};

/* To be closed after an error, too. */
int copy_open(struct copy *c, const struct track *t, const struct track_file *f);
void copy_close(struct copy *c);
int copy_read(const struct copy *c, uint32_t pgno, uint8_t *page);

#endif
