/* The chain of checksums through a WAL's frames: each continues the one before it, and the first
 * that of the WAL's header. A chain is that header, with the checksum of the last frame so far. */
#ifndef FLOTILLA_WAL_CHAIN_H
#define FLOTILLA_WAL_CHAIN_H

#include "lib/format/wal.h"

struct sqlite3_file;

/* The chain up to this frame, which has its checksum; 0: none. An SQLite code; a WAL without a
 * valid header for this page size is SQLITE_IOERR_SHORT_READ, as one that ends too soon. */
int wal_chain_read(struct sqlite3_file *wal, uint32_t page_size, uint32_t frame,
                   struct wal_header *chain);

/* Read the frame that is next into buf, and continue the chain over it. header: the one that it
 * should have. An SQLite code. */
int wal_chain_next(struct sqlite3_file *wal, uint32_t frame, struct wal_header *chain, uint8_t *buf,
                   uint8_t header[WAL_FRAME_HEADER]);

/* Is a frame from `first` on without its salt, or is the last one not that which h has published? */
int wal_chain_is_unfinished(struct sqlite3_file *wal, uint32_t page_size, uint32_t first,
                            const struct wal_index_hdr *h, bool *found);

#endif
