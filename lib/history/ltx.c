/* LTX files; the format is drawn in ltx.h. */
#include "lib/history/ltx.h"

#include <assert.h>
#include <errno.h>
#include <lz4.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "lib/base/error.h"
#include "lib/replica/replica.h"
#include "lib/format/wal.h"

#define FLAG_NO_CHECKSUMS 2
#define PAGE_FLAG_BLOCK 1
#define PAGE_HEADER 10
#define END_OF_PAGES 6
#define TRAILER 16
#define VARINT_MAX 10
#define CHECKSUM_FLAG ((uint64_t)1 << 63)
#define PAGE_MAX 65536
#define WRITE_BYTES (256u << 10)

enum {
    AT_FLAGS = 4,
    AT_PAGE_SIZE = 8,
    AT_PAGES = 12,
    AT_FIRST = 16,
    AT_LAST = 24,
    AT_TIME = 32,
    AT_ROUNDING = 48,
    AT_NODE = 72
};

static uint64_t load_u64_be(const uint8_t *p)
{
    return (uint64_t)load_u32_be(p) << 32 | load_u32_be(p + 4);
}

static void store_u64_be(uint8_t *p, uint64_t v)
{
    store_u32_be(p, (uint32_t)(v >> 32));
    store_u32_be(p + 4, (uint32_t)v);
}

/* ---- CRC-64/ISO, which no library of Debian has; eight bytes at a time --------------------- */

static uint64_t crc_table[8][256];

static void make_crc_table(void)
{
    for (unsigned i = 0; i < 256; i++) {
        uint64_t crc = i;

        for (unsigned bit = 1; bit <= 64; bit++) {
            crc = crc >> 1 ^ ((crc & 1) != 0 ? 0xd800000000000000u : 0);
            crc_table[(bit - 1) / 8][i] = crc;
        }
    }
}

static uint64_t crc_add(uint64_t crc, const uint8_t *p, size_t n)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;

    pthread_once(&once, make_crc_table);
    crc = ~crc;
    for (; n >= 8; p += 8, n -= 8) {
        uint32_t low = (uint32_t)crc ^ load_u32(p), high = (uint32_t)(crc >> 32) ^ load_u32(p + 4);

        crc = crc_table[7][low & 0xff] ^ crc_table[6][low >> 8 & 0xff] ^
              crc_table[5][low >> 16 & 0xff] ^ crc_table[4][low >> 24] ^ crc_table[3][high & 0xff] ^
              crc_table[2][high >> 8 & 0xff] ^ crc_table[1][high >> 16 & 0xff] ^
              crc_table[0][high >> 24];
    }
    for (; n > 0; p++, n--) {
        crc = crc_table[0][(crc ^ *p) & 0xff] ^ crc >> 8;
    }
    return ~crc;
}

/* ---- The header ---------------------------------------------------------------------------- */

int ltx_decode_head(const uint8_t bytes[LTX_HEADER], struct ltx_head *out)
{
    uint64_t ms = load_u64_be(bytes + AT_TIME);
    struct ltx_head h = {.page_size = load_u32_be(bytes + AT_PAGE_SIZE),
                         .n_pages = load_u32_be(bytes + AT_PAGES),
                         .first_txid = load_u64_be(bytes + AT_FIRST),
                         .last.position = {load_u64_be(bytes + AT_LAST),
                                           load_u64_be(bytes + AT_NODE)}};

    if (memcmp(bytes, "LTX1", 4) != 0 || load_u32_be(bytes + AT_FLAGS) != FLAG_NO_CHECKSUMS ||
        !page_size_valid(h.page_size) || h.n_pages == 0 || h.n_pages > REPLICA_PAGES_MAX ||
        h.first_txid == 0 || h.first_txid > h.last.position.txid || ms > INT64_MAX / 1000) {
        return FLO_CORRUPT;
    }
    h.last.time_us = (int64_t)ms * 1000 - (int64_t)(load_u64_be(bytes + AT_ROUNDING) % 1000);
    *out = h;
    return FLO_OK;
}

int ltx_read_head(int fd, struct ltx_head *out)
{
    uint8_t bytes[LTX_HEADER];
    int rc = read_at(fd, bytes, sizeof bytes, 0);

    return rc == FLO_OK ? ltx_decode_head(bytes, out) : rc;
}

/* ---- Writing ------------------------------------------------------------------------------- */

static int write_out(struct ltx_writer *w)
{
    uint64_t at = w->bytes - w->out.len;
    int rc = write_at(w->fd, w->out.data, w->out.len, at);

    if (rc == FLO_OK && w->throttle.fd > 0) {
        rc = throttle_wrote(&w->throttle, at, w->out.len);
    }
    w->out.len = 0;
    return rc;
}

static int put_summed(struct ltx_writer *w, const uint8_t *data, size_t n)
{
    w->crc = crc_add(w->crc, data, n);
    w->bytes += n;
    return buf_append(&w->out, data, n);
}

static int put_varint(struct buf *b, uint64_t v)
{
    int rc = FLO_OK;

    for (; v >= 0x80 && rc == FLO_OK; v >>= 7) {
        rc = buf_put_u8(b, (uint8_t)(v | 0x80));
    }
    return rc == FLO_OK ? buf_put_u8(b, (uint8_t)v) : rc;
}

int ltx_begin(struct ltx_writer *w, int fd, const struct ltx_head *head)
{
    uint8_t bytes[LTX_HEADER] = "LTX1";
    uint64_t ms = ((uint64_t)head->last.time_us + 999) / 1000;

    *w = (struct ltx_writer){.fd = fd, .head = *head};
    buf_init(&w->out, SIZE_MAX);
    buf_init(&w->index, SIZE_MAX);
    store_u32_be(bytes + AT_FLAGS, FLAG_NO_CHECKSUMS);
    store_u32_be(bytes + AT_PAGE_SIZE, head->page_size);
    store_u32_be(bytes + AT_PAGES, head->n_pages);
    store_u64_be(bytes + AT_FIRST, head->first_txid);
    store_u64_be(bytes + AT_LAST, head->last.position.txid);
    store_u64_be(bytes + AT_TIME, ms);
    store_u64_be(bytes + AT_ROUNDING, ms * 1000 - (uint64_t)head->last.time_us);
    store_u64_be(bytes + AT_NODE, head->last.position.checksum);
    return put_summed(w, bytes, sizeof bytes);
}

int ltx_put(struct ltx_writer *w, uint32_t pgno, const uint8_t *page)
{
    int size = (int)w->head.page_size, room = LZ4_compressBound(size), n;
    int rc = buf_reserve(&w->out, PAGE_HEADER + (size_t)room);
    uint8_t *p;

    assert(pgno > w->last_pgno && pgno <= w->head.n_pages);
    assert(pgno != wal_lock_page(w->head.page_size));
    if (rc != FLO_OK) {
        return rc;
    }
    p = w->out.data + w->out.len;
    n = LZ4_compress_default((const char *)page, (char *)p + PAGE_HEADER, size, room);
    assert(n > 0);
    store_u32_be(p, pgno);
    p[4] = 0;
    p[5] = PAGE_FLAG_BLOCK;
    store_u32_be(p + 6, (uint32_t)n);
    w->crc = crc_add(crc_add(w->crc, p, PAGE_HEADER), page, (size_t)size);

    rc = put_varint(&w->index, pgno);
    rc = rc == FLO_OK ? put_varint(&w->index, w->bytes) : rc;
    rc = rc == FLO_OK ? put_varint(&w->index, PAGE_HEADER + (uint64_t)n) : rc;
    w->out.len += PAGE_HEADER + (size_t)n;
    w->bytes += PAGE_HEADER + (uint64_t)n;
    w->last_pgno = pgno;
    return rc == FLO_OK && w->out.len >= WRITE_BYTES ? write_out(w) : rc;
}

int ltx_finish(struct ltx_writer *w)
{
    static const uint8_t zeros[8];
    uint8_t number[8];
    int rc = buf_put_u8(&w->index, 0);

    store_u64_be(number, w->index.len);
    rc = rc == FLO_OK ? put_summed(w, zeros, END_OF_PAGES) : rc;
    rc = rc == FLO_OK ? put_summed(w, w->index.data, w->index.len) : rc;
    rc = rc == FLO_OK ? put_summed(w, number, sizeof number) : rc;
    rc = rc == FLO_OK ? put_summed(w, zeros, sizeof zeros) : rc;
    store_u64_be(number, w->crc | CHECKSUM_FLAG);
    rc = rc == FLO_OK ? put_summed(w, number, sizeof number) : rc;
    return rc == FLO_OK ? write_out(w) : rc;
}

void ltx_writer_close(struct ltx_writer *w)
{
    throttle_end(&w->throttle);
    buf_close(&w->out);
    buf_close(&w->index);
}

/* ---- Reading from front to back ------------------------------------------------------------ */

struct reader
{
    struct input in;
    struct ltx_head head;
    uint64_t crc;
    uint32_t pgno;
    uint8_t page[PAGE_MAX];
};

/* The length of the block behind this page header; 0: it is none. */
static uint32_t block_bytes(const uint8_t *header, uint32_t page_size)
{
    uint32_t n = load_u32_be(header + 6);
    bool is_valid = load_u16_be(header + 4) == PAGE_FLAG_BLOCK &&
                    n <= (uint32_t)LZ4_compressBound((int)page_size);

    return is_valid ? n : 0;
}

static int unpack(const uint8_t *block, uint32_t n, uint32_t page_size, uint8_t *page)
{
    int got = LZ4_decompress_safe((const char *)block, (char *)page, (int)n, (int)page_size);

    return got == (int)page_size ? FLO_OK : FLO_CORRUPT;
}

static int look(struct input *in, size_t n, const uint8_t **bytes)
{
    int rc = input_look(in, n, bytes);

    return rc == FLO_NOTFOUND ? FLO_CORRUPT : rc;
}

/* FLO_NOTFOUND: there are no more. */
static int next_page(struct reader *r)
{
    uint32_t size = r->head.page_size, pgno, n;
    const uint8_t *p;
    int rc = look(&r->in, PAGE_HEADER, &p);

    if (rc != FLO_OK) {
        return rc;
    }
    pgno = load_u32_be(p);
    n = block_bytes(p, size);
    if (pgno == 0) {
        return FLO_NOTFOUND;
    }
    if (n == 0 || pgno <= r->pgno || pgno > r->head.n_pages || pgno == wal_lock_page(size)) {
        return FLO_CORRUPT;
    }
    rc = look(&r->in, PAGE_HEADER + n, &p);
    rc = rc == FLO_OK ? unpack(p + PAGE_HEADER, n, size, r->page) : rc;
    if (rc == FLO_OK) {
        r->crc = crc_add(crc_add(r->crc, p, PAGE_HEADER), r->page, size);
        r->pgno = pgno;
        input_skip(&r->in, PAGE_HEADER + n);
    }
    return rc;
}

/* All behind the pages. */
static int check_end(struct reader *r)
{
    const uint8_t *p;
    struct stat st;
    uint64_t crc_at;
    int rc = fstat(r->in.fd, &st) == 0 ? FLO_OK : FLO_IO;

    if (rc != FLO_OK || (uint64_t)st.st_size < r->in.offset + END_OF_PAGES + 1 + 8 + TRAILER) {
        return rc != FLO_OK ? rc : FLO_CORRUPT;
    }
    crc_at = (uint64_t)st.st_size - 8;
    while (r->in.offset < crc_at) {
        size_t n = crc_at - r->in.offset < PAGE_MAX ? crc_at - r->in.offset : PAGE_MAX;

        rc = look(&r->in, n, &p);
        if (rc != FLO_OK) {
            return rc;
        }
        r->crc = crc_add(r->crc, p, n);
        input_skip(&r->in, n);
    }
    rc = look(&r->in, 8, &p);
    return rc == FLO_OK && load_u64_be(p) != (r->crc | CHECKSUM_FLAG) ? FLO_CORRUPT : rc;
}

int ltx_read(int fd, int (*take)(void *data, uint32_t pgno, const uint8_t *page), void *data)
{
    struct reader *r = malloc(sizeof *r);
    const uint8_t *p;
    int rc;

    if (r == NULL) {
        return FLO_NOMEM;
    }
    input_init(&r->in, fd, 0);
    r->pgno = 0;
    rc = look(&r->in, LTX_HEADER, &p);
    rc = rc == FLO_OK ? ltx_decode_head(p, &r->head) : rc;
    if (rc == FLO_OK) {
        r->crc = crc_add(0, p, LTX_HEADER);
        input_skip(&r->in, LTX_HEADER);
    }
    while (rc == FLO_OK) {
        rc = next_page(r);
        if (rc == FLO_NOTFOUND) {
            rc = check_end(r);
            break;
        }
        rc = rc == FLO_OK && take != NULL ? take(data, r->pgno, r->page) : rc;
    }
    input_close(&r->in);
    free(r);
    return rc;
}

/* ---- Reading single pages ------------------------------------------------------------------ */

/* The trailer follows the index, so there are VARINT_MAX bytes wherever one begins. */
static int take_varint(struct input *in, uint64_t *v)
{
    const uint8_t *p;
    int rc = look(in, VARINT_MAX, &p);

    *v = 0;
    for (unsigned i = 0; rc == FLO_OK && i < VARINT_MAX; i++) {
        *v |= (uint64_t)(p[i] & 0x7f) << 7 * i;
        if (p[i] < 0x80) {
            input_skip(in, i + 1);
            return FLO_OK;
        }
    }
    return rc == FLO_OK ? FLO_CORRUPT : rc;
}

static int take_index(struct input *in, const struct ltx_head *head, uint64_t *offsets)
{
    uint64_t end = in->offset;
    int rc = FLO_OK;

    for (uint32_t pgno = 1; pgno <= head->n_pages && rc == FLO_OK; pgno++) {
        uint64_t number, length;

        if (pgno != wal_lock_page(head->page_size)) {
            rc = take_varint(in, &number);
            rc = rc == FLO_OK ? take_varint(in, &offsets[pgno - 1]) : rc;
            rc = rc == FLO_OK ? take_varint(in, &length) : rc;
            if (rc == FLO_OK &&
                (number != pgno || offsets[pgno - 1] < LTX_HEADER || offsets[pgno - 1] >= end)) {
                rc = FLO_CORRUPT;
            }
        }
    }
    return rc;
}

int ltx_read_index(int fd, const struct ltx_head *head, uint64_t **offsets)
{
    uint64_t *found, end, bytes;
    uint8_t number[8];
    struct input in;
    struct stat st;
    int rc = fstat(fd, &st) != 0                     ? FLO_IO
             : st.st_size < LTX_HEADER + 8 + TRAILER ? FLO_CORRUPT
                                                     : FLO_OK;

    if (rc != FLO_OK) {
        return rc;
    }
    end = (uint64_t)st.st_size - TRAILER - 8;
    rc = read_at(fd, number, sizeof number, end);
    bytes = rc == FLO_OK ? load_u64_be(number) : 0;
    if (rc != FLO_OK || bytes > end || bytes / 3 + 1 < head->n_pages) {
        return rc != FLO_OK ? rc : FLO_CORRUPT;
    }
    found = calloc(head->n_pages, sizeof *found);
    input_init(&in, fd, end - bytes);
    rc = found != NULL ? take_index(&in, head, found) : FLO_NOMEM;
    input_close(&in);
    if (rc != FLO_OK) {
        free(found);
        return rc;
    }
    *offsets = found;
    return FLO_OK;
}

int ltx_read_page(int fd, uint64_t offset, uint32_t page_size, uint8_t *page)
{
    uint8_t header[PAGE_HEADER], *block;
    int rc = read_at(fd, header, sizeof header, offset);
    uint32_t n = rc == FLO_OK ? block_bytes(header, page_size) : 0;

    if (n == 0) {
        return rc != FLO_OK ? rc : FLO_CORRUPT;
    }
    block = malloc(n);
    rc = block != NULL ? read_at(fd, block, n, offset + PAGE_HEADER) : FLO_NOMEM;
    rc = rc == FLO_OK ? unpack(block, n, page_size, page) : rc;
    free(block);
    return rc;
}
