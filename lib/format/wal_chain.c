/* The chain of checksums through a WAL's frames; see wal_chain.h. */
#include "lib/format/wal_chain.h"

#include <sqlite3.h>
#include <string.h>

#include "lib/base/error.h"

int wal_chain_read(sqlite3_file *wal, uint32_t page_size, uint32_t frame, struct wal_header *chain)
{
    uint8_t raw[WAL_HEADER_BYTES];
    struct wal_frame f;
    int rc = wal->pMethods->xRead(wal, raw, sizeof raw, 0);

    if (rc == SQLITE_OK &&
        (wal_decode_header(raw, chain) != FLO_OK || chain->page_size != page_size)) {
        rc = SQLITE_IOERR_SHORT_READ;
    }
    if (rc == SQLITE_OK && frame > 0) {
        rc = wal->pMethods->xRead(wal, raw, WAL_FRAME_HEADER, wal_frame_offset(frame, page_size));
        wal_decode_frame(raw, &f);
        memcpy(chain->cksum, f.cksum, sizeof chain->cksum);
    }
    return rc;
}

int wal_chain_next(sqlite3_file *wal, uint32_t frame, struct wal_header *chain, uint8_t *buf,
                   uint8_t header[WAL_FRAME_HEADER])
{
    struct wal_frame f;
    int rc = wal->pMethods->xRead(wal, buf, WAL_FRAME_HEADER + (int)chain->page_size,
                                  wal_frame_offset(frame, chain->page_size));

    if (rc == SQLITE_OK) {
        wal_decode_frame(buf, &f);
        wal_encode_frame(chain->big_endian, chain->salt, f.pgno, f.commit, buf + WAL_FRAME_HEADER,
                         chain->page_size, chain->cksum, header);
    }
    return rc;
}

int wal_chain_is_unfinished(sqlite3_file *wal, uint32_t page_size, uint32_t first, const struct wal_index_hdr *h,
                            bool *found)
{
    *found = false;
    for (uint32_t frame = first; frame <= h->mx_frame && !*found; frame++) {
        uint8_t raw[WAL_FRAME_HEADER];
        struct wal_frame f;
        int rc = wal->pMethods->xRead(wal, raw, sizeof raw, wal_frame_offset(frame, page_size));

        if (rc != SQLITE_OK) {
            return rc;
        }
        wal_decode_frame(raw, &f);
        *found = memcmp(f.salt, h->salt, sizeof f.salt) != 0 ||
                 (frame == h->mx_frame && memcmp(f.cksum, h->frame_cksum, sizeof f.cksum) != 0);
    }
    return SQLITE_OK;
}
