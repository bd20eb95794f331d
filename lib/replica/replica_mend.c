/* Frames whose headers SQLite left unfinished.
 *
 * When a transaction rewrites a page that it had spilled into the WAL already,
 * SQLite writes the headers of later frames with salt and checksum zero, and
 * fills them in at the commit. After a ROLLBACK TO in between it starts too
 * late (measured on 3.40.1: of a hundred random transactions with a tiny cache
 * and savepoints, plain SQLite lost 83 in the recovery that followed a crash).
 * Readers do not care, they go through the wal-index; but a recovery stops at
 * such a frame, and drops this transaction and all later ones in the WAL.
 * The extension fills them in at the commit (ext/walfile.c); not if the disk
 * fails then.
 *
 * So when the daemon takes over what a client published, it looks at the salts;
 * if one is missing it writes all the transaction's frame headers anew, and
 * publishes the wal-index header with the checksum that the next frame must
 * continue. The headers are written from the last to the first: killed before
 * all of them are, a salt is still missing, and killed before the wal-index
 * header is, its checksum is not the last frame's. So whoever finds the
 * published transaction (another process may have kept the wal-index alive)
 * sees that there is something to mend: replica_open and replica_rehash look. */
#include <stdlib.h>
#include <string.h>

#include "lib/base/buf.h"
#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"

int replica_mend(struct replica *r, uint32_t first, struct wal_index_hdr *h)
{
    sqlite3_file *wal = r->impl->walf;
    uint32_t n = h->mx_frame - first + 1;
    uint8_t(*headers)[WAL_FRAME_HEADER], *buf;
    struct wal_header chain;
    bool unfinished;
    int rc = replica_wal_error(r, wal_chain_is_unfinished(wal, r->page_size, first, h, &unfinished));

    if (rc != FLO_OK || !unfinished) {
        return rc;
    }
    headers = calloc(n, sizeof *headers);
    buf = malloc(WAL_FRAME_HEADER + (size_t)r->page_size);
    rc = headers != NULL && buf != NULL ? wal_chain_read(wal, r->page_size, first - 1, &chain)
                                        : SQLITE_NOMEM;
    memcpy(chain.salt, h->salt, sizeof chain.salt);
    for (uint32_t i = 0; i < n && rc == SQLITE_OK; i++) {
        rc = wal_chain_next(wal, first + i, &chain, buf, headers[i]);
    }
    while (n-- > 0 && rc == SQLITE_OK) {
        rc = wal->pMethods->xWrite(wal, headers[n], WAL_FRAME_HEADER,
                                   wal_frame_offset(first + n, r->page_size));
    }
    free(headers);
    free(buf);
    if (rc != SQLITE_OK) {
        return replica_wal_error(r, rc);
    }
    memcpy(h->frame_cksum, chain.cksum, sizeof h->frame_cksum);
    return replica_publish(r, h);
}

/* ---- Frames that the disk may have lost ---------------------------------------------- */

int replica_rewrite_frames(struct replica *r)
{
    sqlite3_file *wal = r->impl->walf;
    int size = WAL_FRAME_HEADER + (int)r->page_size;
    uint8_t header[WAL_HEADER_BYTES], *buf = malloc((size_t)size);
    struct wal_header chain;
    int rc = buf != NULL ? wal_chain_read(wal, r->page_size, 0, &chain) : SQLITE_NOMEM;

    if (rc == SQLITE_OK) {
        wal_encode_header(&chain, header);
        memcpy(chain.salt, r->impl->hdr.salt, sizeof chain.salt);
        rc = wal->pMethods->xWrite(wal, header, sizeof header, 0);
    }
    for (uint32_t i = 1; i <= r->impl->hdr.mx_frame && rc == SQLITE_OK; i++) {
        rc = wal_chain_next(wal, i, &chain, buf, header);
        if (rc == SQLITE_OK) {
            rc = memcmp(header, buf, WAL_FRAME_HEADER) != 0
                     ? SQLITE_CORRUPT
                     : wal->pMethods->xWrite(wal, buf, size, wal_frame_offset(i, r->page_size));
        }
    }
    free(buf);
    return replica_wal_error(r, rc);
}
