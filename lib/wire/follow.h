/* What `flotilla follow` and POST /_db/NAME/follow tell each other. The request describes the copy, in little-endian
 * u64s: the last `entry` that it was told or two zeros, its page size, its pages, and for each range of pages the XOR of
 * their page_hash(). The reply has lines:
 *
 *   database INDEX TERM NAME            first; with its life (lib/base/life.h)
 *   entry INDEX TERM                    of Raft's log; it includes the commits that follow. A cluster that lacks it has
 *                                       lost some of them, and refuses the request
 *   page SIZE NUMBER BASE64             without the zeros at its end
 *   commit SIZE PAGES TXID CHECKSUM
 *   proof MS                            the last commit has all that was committed until MS after the request's arrival
 *
 * The first commit brings the ranges that differ from the present database. So resuming needs no past, and it repairs
 * what a crash has left. Pages are wiped (lib/btree/wipe.h) before they are hashed or sent. */
#ifndef FLOTILLA_FOLLOW_H
#define FLOTILLA_FOLLOW_H

#include <stdint.h>

enum { FOLLOW_RANGES_MAX = 1 << 16, FOLLOW_ENTRY_BYTES = 16, FOLLOW_HEAD_BYTES = 32 };
enum { FOLLOW_REQUEST_MAX = FOLLOW_HEAD_BYTES + 8 * FOLLOW_RANGES_MAX };

static inline uint64_t follow_range_pages(uint64_t n_pages)
{
    return n_pages / FOLLOW_RANGES_MAX + 1;
}

#endif
