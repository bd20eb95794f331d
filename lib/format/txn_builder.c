/* Building a transaction's records; see txn_builder.h. */
#include "lib/format/txn_builder.h"

#include <assert.h>
#include <lz4.h>
#include <stdlib.h>
#include <string.h>

#include "lib/format/entry_impl.h"
#include "lib/base/error.h"
#include "lib/format/wal.h"

static size_t body_offset(const struct txn_builder *b)
{
    return RECORD_HEADER + pad8(strlen(b->head.db));
}

int txn_builder_init(struct txn_builder *b, const struct record *head,
                     uint64_t max_bytes)
{
    *b = (struct txn_builder){.head = *head, .max_bytes = max_bytes,
                              .record_bytes = RECORD_BYTES_TARGET, .in_log_bytes = TXN_IN_LOG};
    if (!db_name_valid(head->db) || !page_size_valid(head->page_size) ||
        head->n_pages == 0 || head->txid == 0) {
        return FLO_INVALID;
    }
    b->head.kind = RECORD_TRANSACTION;
    b->head.images = (struct wire_blob){0};
    b->head.n_images = 0;
    b->scratch = malloc(head->page_size +
                        2 * (size_t)LZ4_compressBound((int)head->page_size));
    return b->scratch != NULL ? FLO_OK : FLO_NOMEM;
}

void txn_builder_use_parcel(struct txn_builder *b, struct parcel *parcel, const char *dir)
{
    b->parcel = parcel;
    b->parcel_dir = dir;
}

static int grow_records(struct txn_builder *b)
{
    size_t cap = b->n_cap > 0 ? b->n_cap * 2 : 4;
    struct buf *p;

    if (b->n_records < b->n_cap) {
        return FLO_OK;
    }
    p = realloc(b->records, cap * sizeof *p);
    if (p == NULL) {
        return FLO_NOMEM;
    }
    b->records = p;
    b->n_cap = cap;
    return FLO_OK;
}

static int put_fixed(struct buf *out, const struct record *r)
{
    int rc = buf_reserve(out, RECORD_FIXED);

    if (rc != FLO_OK) {
        return rc;
    }
    (void)buf_put_u64(out, r->txid);
    (void)buf_put_u64(out, r->before);
    (void)buf_put_u64(out, 0); /* after, at the end */
    (void)buf_put_u64(out, r->commit_id);
    (void)buf_put_u32(out, r->origin);
    (void)buf_put_u32(out, r->page_size);
    (void)buf_put_u32(out, r->n_pages);
    (void)buf_put_u32(out, 0); /* images, with each one */
    (void)buf_put_u32(out, 0); /* fragment, at the end */
    (void)buf_put_u32(out, 0); /* fragments, at the end */
    return FLO_OK;
}

static int start_record(struct txn_builder *b, const struct record *head)
{
    size_t fixed = body_offset(b) + RECORD_FIXED;
    struct buf *out;
    int rc = grow_records(b);

    if (rc != FLO_OK) {
        return rc;
    }
    if (b->bytes + fixed > b->max_bytes) {
        return FLO_TOOBIG;
    }
    out = &b->records[b->n_records];
    *out = b->spare;
    out->len = 0;
    out->max = RECORD_BYTES_MAX;
    b->spare = (struct buf){0};
    rc = record_put_header(out, RECORD_TRANSACTION, b->head.db);
    if (rc == FLO_OK) {
        rc = put_fixed(out, head);
    }
    if (rc != FLO_OK) {
        buf_close(out);
        return rc;
    }
    store_u32(out->data, (uint32_t)out->len);
    b->n_records++;
    b->bytes += fixed;
    return FLO_OK;
}

static int put_image(struct txn_builder *b, struct buf *out,
                     const struct image *im)
{
    size_t bytes = IMAGE_HEADER + pad8(im->stored);
    uint8_t *images;
    int rc;

    if (b->bytes + bytes > b->max_bytes) {
        return FLO_TOOBIG;
    }
    rc = buf_reserve(out, bytes);
    if (rc != FLO_OK) {
        return rc;
    }
    (void)buf_put_u32(out, im->pgno);
    (void)buf_put_u32(out, im->encoding);
    (void)buf_put_u32(out, im->stored);
    (void)buf_put_u32(out, 0);
    (void)buf_append(out, im->bytes, im->stored);
    (void)buf_pad(out, 8);
    store_u32(out->data, (uint32_t)out->len);
    images = out->data + body_offset(b) + AT_IMAGES;
    store_u32(images, load_u32(images) + 1);
    b->bytes += bytes;
    return FLO_OK;
}

/* Use this encoding if it is shorter, padding included. Always in the same way: a daemon that
 * stood still and its client may both send a parcel of the same transaction. */
static void try_lz4(const struct txn_builder *b, struct image *im, uint8_t encoding,
                    const uint8_t *bytes, uint8_t *out)
{
    int page_size = (int)b->head.page_size;
    int n = LZ4_compress_default((const char *)bytes, (char *)out, page_size,
                                 LZ4_compressBound(page_size));

    if (n > 0 && (uint32_t)n + 8 <= im->stored) {
        im->encoding = encoding;
        im->stored = (uint32_t)n;
        im->bytes = out;
    }
}

/* Most changes touch little of a page; one that was made anew is better sent as it
 * is. */
static struct image encode_image(struct txn_builder *b, uint32_t pgno,
                                 const uint8_t *image, const uint8_t *before)
{
    uint32_t page_size = b->head.page_size;
    uint8_t *out = b->scratch + page_size;
    struct image im = {.pgno = pgno,
                       .encoding = ENCODING_RAW,
                       .stored = page_size,
                       .bytes = image};

    if (before != NULL) {
        memcpy(b->scratch, image, page_size);
        page_xor(b->scratch, before, page_size);
        try_lz4(b, &im, ENCODING_LZ4_DIFFERENCE, b->scratch, out);
        out += LZ4_compressBound((int)page_size);
    }
    if (im.stored > page_size / 8) {
        try_lz4(b, &im, ENCODING_LZ4, image, out);
    }
    return im;
}

static int put_in_parcel(struct txn_builder *b, struct buf *record)
{
    uint8_t head[ENTRY_HEADER];
    int rc;

    store_u32(record->data + body_offset(b) + AT_FRAGMENT, b->n_in_parcel);
    store_u32(record->data + body_offset(b) + AT_FRAGMENTS, UINT32_MAX);
    entry_head(record->data, record->len, 1, 1, head);
    rc = parcel_write(b->parcel, head, sizeof head);
    rc = rc == FLO_OK ? parcel_write(b->parcel, record->data, record->len) : rc;
    b->n_in_parcel += rc == FLO_OK;
    return rc;
}

/* All records that are here. */
static int fill_parcel(struct txn_builder *b)
{
    int rc = FLO_OK;

    if (!b->has_parcel) {
        b->has_parcel = true;
        b->parcel->txid = b->head.txid;
        b->parcel->commit_id = b->head.commit_id;
        rc = parcel_create(b->parcel, b->parcel_dir, b->head.db, b->head.commit_id);
    }
    for (size_t i = 0; i < b->n_records && rc == FLO_OK; i++) {
        rc = put_in_parcel(b, &b->records[i]);
    }
    while (b->n_records > 0 && rc == FLO_OK) {
        buf_close(&b->spare);
        b->spare = b->records[--b->n_records]; /* the next one would get new pages each time */
    }
    return rc;
}

static int next_record(struct txn_builder *b)
{
    int rc = FLO_OK;

    if (b->n_earlier > 0) {
        return FLO_TOOBIG;
    }
    if (b->parcel != NULL && (b->bytes >= b->in_log_bytes || (b->parcel->is_eager && b->n_records > 0))) {
        rc = fill_parcel(b);
    }
    return rc == FLO_OK ? start_record(b, &b->head) : rc;
}

int txn_builder_page(struct txn_builder *b, uint32_t pgno, const void *image,
                     const void *before)
{
    struct image im;

    assert(pgno > 0 && pgno <= b->head.n_pages);
    if (b->n_records == 0 ||
        b->records[b->n_records - 1].len >= b->record_bytes) {
        int rc = next_record(b);
        if (rc != FLO_OK) {
            return rc;
        }
    }
    im = encode_image(b, pgno, image, before);
    return put_image(b, &b->records[b->n_records - 1], &im);
}

/* The record that is left names the parcel. */
static int name_parcel(struct txn_builder *b)
{
    struct buf *out = b->records;
    int rc = fill_parcel(b);

    rc = rc == FLO_OK ? start_record(b, &b->head) : rc;
    rc = rc == FLO_OK ? buf_reserve(out, 16) : rc;
    if (rc == FLO_OK) {
        b->parcel_bytes = b->parcel->written;
        (void)buf_put_u64(out, b->parcel_bytes);
        (void)buf_put_u32(out, b->n_in_parcel);
        (void)buf_put_u32(out, 0);
        store_u32(out->data, (uint32_t)out->len);
        out->data[4] = RECORD_PARCEL;
    }
    return rc;
}

int txn_builder_finish(struct txn_builder *b, uint64_t after)
{
    int rc = FLO_OK;

    if (b->has_parcel) {
        rc = name_parcel(b);
    } else if (b->n_records == 0) {
        rc = start_record(b, &b->head);
    }
    if (rc != FLO_OK) {
        return rc;
    }
    b->head.after = after;
    b->head.n_fragments = (uint32_t)(b->n_records - b->n_earlier);
    for (uint32_t i = 0; i < b->head.n_fragments; i++) {
        uint8_t *body = b->records[b->n_earlier + i].data + body_offset(b);

        store_u64(body + AT_AFTER, after);
        store_u32(body + AT_FRAGMENT, i);
        store_u32(body + AT_FRAGMENTS, b->head.n_fragments);
    }
    return FLO_OK;
}

int txn_builder_follow(struct txn_builder *b, uint64_t commit_id, uint32_t n_pages)
{
    struct record next = b->head;

    if (b->head.n_fragments != 1 || b->has_parcel) {
        return FLO_TOOBIG;
    }
    b->n_earlier = b->n_records;
    next.txid += b->n_earlier;
    next.before = b->head.after;
    next.commit_id = commit_id;
    next.n_pages = b->head.n_pages = n_pages;
    return start_record(b, &next);
}

void txn_builder_close(struct txn_builder *b)
{
    size_t i;

    for (i = 0; i < b->n_records; i++) {
        buf_close(&b->records[i]);
    }
    buf_close(&b->spare);
    free(b->records);
    free(b->scratch);
    *b = (struct txn_builder){0};
}
