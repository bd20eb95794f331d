/* LTX files, Litestream's format 3: the pages that some transactions have changed. Numbers are
 * big-endian.
 *
 *   header    "LTX1", u32 flags (2: no checksums of Litestream's kind), u32 page size,
 *             u32 pages of the database afterwards, u64 first txid, u64 last txid,
 *             i64 milliseconds since 1970, 8 zero bytes, u64 WAL offset, 16 zero bytes,
 *             u64 node, 20 zero bytes
 *   page …    u32 number, u16 1, u32 length, an LZ4 block; ascending
 *             6 zero bytes
 *   index     for each page three varints: its number, its offset, its length with these 10 bytes;
 *             a zero byte; u64 the length of all that
 *   trailer   u64 0; u64 CRC-64/ISO of everything before it, with the pages uncompressed, and the
 *             top bit set
 *
 * `node` is the writer's to choose. Here it has the checksum of the database after the last
 * transaction (lib/base/position.h). A file whose first txid is 1 has all pages but the lock page: it is
 * a whole copy. The time is rounded up; `WAL offset`, which readers do not use, says by how many
 * microseconds.
 *
 * Errors: FLO_CORRUPT for whatever is not like this; FLO_FULL and FLO_IO with errno. */
#ifndef FLOTILLA_LTX_H
#define FLOTILLA_LTX_H

#include "lib/base/moment.h"
#include "lib/base/write_throttle.h"
#include "lib/history/io.h"

#define LTX_HEADER 100

struct ltx_head
{
    uint32_t page_size, n_pages;
    uint64_t first_txid;
    struct moment last;
};

int ltx_decode_head(const uint8_t bytes[LTX_HEADER], struct ltx_head *out);
int ltx_read_head(int fd, struct ltx_head *out);

/* Zeroed, it can be closed. */
struct ltx_writer
{
    int fd; /* borrowed */
    struct ltx_head head;
    struct throttle throttle; /* for the caller to begin, if the file is to be synced */
    uint64_t bytes;           /* of the file so far */
    uint64_t crc;
    uint32_t last_pgno;
    struct buf out, index;
};

int ltx_begin(struct ltx_writer *w, int fd, const struct ltx_head *head);
int ltx_put(struct ltx_writer *w, uint32_t pgno, const uint8_t *page);
int ltx_finish(struct ltx_writer *w);
void ltx_writer_close(struct ltx_writer *w);

/* Read a file from its first byte to its last, and give each page to `take`, whose error ends it.
 * The pages are right only if this returns FLO_OK. take may be NULL. */
int ltx_read(int fd, int (*take)(void *data, uint32_t pgno, const uint8_t *page), void *data);

/* Of a whole copy: where each page is, with page 1 at [0]. The array is the caller's. Neither the
 * index nor the pages that are read by it are checked against the CRC. */
int ltx_read_index(int fd, const struct ltx_head *head, uint64_t **offsets);
int ltx_read_page(int fd, uint64_t offset, uint32_t page_size, uint8_t *page);

#endif
