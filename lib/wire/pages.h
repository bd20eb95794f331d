/* Pages in a PAGES message (lib/wire/wire.h), as both ends of a resync have them.
 *
 *   +-----------+-------------------+----------------------------------+
 *   | u32 page  | u32 stored bytes  | the page: raw if as long as a    |   repeated
 *   | number    |                   | page, else an LZ4 block          |
 *   +-----------+-------------------+----------------------------------+
 *
 * Numbers are little-endian, and the pages' own ascend. No thread rule. */
#ifndef FLOTILLA_PAGES_H
#define FLOTILLA_PAGES_H

#include <stdint.h>

#include "lib/base/buf.h"

#define PAGES_HEADER 8 /* bytes before a page */

/* Append a page. scratch has pages_scratch() bytes. FLO_NOMEM, FLO_TOOBIG. */
int pages_put(struct buf *b, uint32_t pgno, const uint8_t *image,
              uint32_t page_size, uint8_t *scratch);
uint32_t pages_scratch(uint32_t page_size);

/* Take the next page into image, which has page_size bytes; *pgno is the one
 * before, 0 at first. FLO_PROTOCOL: cut off, too long, or not ascending;
 * FLO_CORRUPT: the block is not one of a page. */
int pages_next(struct cursor *c, uint32_t page_size, uint32_t *pgno,
               uint8_t *image);

#endif
