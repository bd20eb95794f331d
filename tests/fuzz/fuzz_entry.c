/* Entries and records (lib/format/entry.h). The first byte says what the rest is:
 *
 *   0  an entry, as it is
 *   1  an entry whose magic, length and hash are put right first
 *   2  a record whose length is put right first
 *   3  instructions for a txn_builder
 *
 *  - what is accepted has pages within n_pages, ascending, as many as it says;
 *    what is refused is refused as FLO_CORRUPT or FLO_VERSION
 *  - the pages of an accepted transaction, given to a builder, come back equal
 *  - what a builder made from any pages decodes to the same pages, and its
 *    fragments are numbered in order
 *  - its author is plain text, and without that it has the same pages
 *  - one without pages encodes to the same bytes, also if it names a parcel */
#include <string.h>
#include <xxhash.h>

#include "lib/format/author.h"
#include "lib/format/entry_impl.h"
#include "lib/base/error.h"
#include "lib/format/registry_table.h"
#include "lib/format/setting_lines.h"
#include "lib/format/txn_builder.h"
#include "lib/format/wal.h"
#include "tests/fuzz/fuzz.h"

#define PAGES_MAX 40
#define TXN_MAX (16u << 20)

/* Decoded pages, to compare with. */
struct pages
{
    uint32_t page_size;
    uint32_t n;
    uint32_t pgno[PAGES_MAX];
    uint32_t max;
    uint8_t *images; /* max × page_size */
};

static void pages_init(struct pages *p, uint32_t page_size, size_t max)
{
    p->page_size = page_size;
    p->n = 0;
    p->max = max < PAGES_MAX ? (uint32_t)max : PAGES_MAX;
    p->images = malloc((size_t)p->max * page_size + 1);
    REQUIRE(p->images != NULL);
}

static uint8_t *image_at(const struct pages *p, uint32_t i)
{
    return p->images + (size_t)i * p->page_size;
}

/* In a transaction that is built here, the page before it is taken for what was there
 * before the transaction. */
static const uint8_t *before(const struct pages *p, uint32_t i)
{
    return i % 2 == 1 ? image_at(p, i - 1) : NULL;
}

/* All images of r behind those already in p; false when one is damaged or
 * there are too many to compare. */
static bool add_images(struct pages *p, const struct record *r)
{
    struct cursor c = cursor_of(r->images.data, r->images.len);
    uint32_t first = p->n;
    bool difference;
    int rc;

    while (p->n < p->max) {
        rc = record_next_image(&c, r->page_size, &p->pgno[p->n],
                               image_at(p, p->n), &difference);
        if (rc != FLO_OK) {
            REQUIRE(rc == FLO_NOTFOUND || rc == FLO_CORRUPT);
            REQUIRE(rc == FLO_CORRUPT || p->n - first == r->n_images);
            return rc == FLO_NOTFOUND;
        }
        REQUIRE(p->pgno[p->n] >= 1 && p->pgno[p->n] <= r->n_pages);
        REQUIRE(p->pgno[p->n] != wal_lock_page(r->page_size));
        REQUIRE(p->n == 0 || p->pgno[p->n] > p->pgno[p->n - 1]);
        if (difference && before(p, p->n) != NULL) {
            page_xor(image_at(p, p->n), before(p, p->n), p->page_size);
        }
        p->n++;
    }
    return false;
}

/* ---- From pages to records and back ------------------------------------------- */

static void check_built(const struct txn_builder *b, const struct record *head,
                        const struct pages *p, uint64_t after)
{
    struct pages got;

    pages_init(&got, p->page_size, p->n + 1);
    for (size_t i = 0; i < b->n_records; i++) {
        struct record r;
        REQUIRE(record_decode(b->records[i].data, b->records[i].len, &r) ==
                FLO_OK);
        REQUIRE(r.fragment == i && r.n_fragments == b->n_records);
        REQUIRE(r.txid == head->txid && r.before == head->before &&
                r.after == after && r.commit_id == head->commit_id &&
                r.origin == head->origin && r.n_pages == head->n_pages &&
                strcmp(r.db, head->db) == 0);
        REQUIRE(b->records[i].len <= WIRE_BODY_MAX);
        REQUIRE(add_images(&got, &r));
    }
    REQUIRE(got.n == p->n);
    REQUIRE(memcmp(got.pgno, p->pgno, p->n * sizeof p->pgno[0]) == 0);
    REQUIRE(memcmp(got.images, p->images, (size_t)p->n * p->page_size) == 0);
    free(got.images);
}

static void round_trip(const struct record *head, const struct pages *p,
                       size_t max_bytes)
{
    struct txn_builder b;
    int rc = txn_builder_init(&b, head, max_bytes);

    REQUIRE(rc == FLO_OK);
    for (uint32_t i = 0; i < p->n && rc == FLO_OK; i++) {
        rc = txn_builder_page(&b, p->pgno[i], image_at(p, i), before(p, i));
    }
    if (rc == FLO_OK) {
        rc = txn_builder_finish(&b, ~head->before);
    }
    REQUIRE(rc == FLO_OK || (rc == FLO_TOOBIG && max_bytes < TXN_MAX));
    REQUIRE(b.bytes <= max_bytes);
    if (rc == FLO_OK) {
        check_built(&b, head, p, ~head->before);
    }
    txn_builder_close(&b);
}

static void fill(uint8_t *image, uint32_t page_size, uint8_t how)
{
    uint64_t x = how * 0x9e3779b97f4a7c15u + 1;

    for (uint32_t i = 0; i < page_size; i++) {
        x ^= x << 13;
        x ^= x >> 7;
        x ^= x << 17;
        image[i] = (how & 1) != 0 ? (uint8_t)x : (uint8_t)(i / (how + 1u));
    }
}

static void build(struct cursor c)
{
    struct record head = {.db = "app"};
    struct pages p;
    size_t max_bytes;
    uint8_t how;

    how = cursor_u8(&c); /* 64 KiB are slow, so they are rare */
    head.page_size = how == 0xff ? 65536 : 512u << (how & 3);
    pages_init(&p, head.page_size, c.n / 2 < PAGES_MAX ? c.n / 2
                                                       : PAGES_MAX - 1);
    max_bytes = cursor_u8(&c);
    max_bytes = max_bytes < 128 ? TXN_MAX : (max_bytes - 128) * 8192;
    head.txid = cursor_u64(&c) | 1;
    head.before = cursor_u64(&c);
    head.commit_id = cursor_u64(&c);
    head.origin = cursor_u32(&c);
    while (c.n >= 2 && p.n < p.max) {
        head.n_pages += 1 + cursor_u8(&c);
        fill(image_at(&p, p.n), p.page_size, cursor_u8(&c));
        p.pgno[p.n++] = head.n_pages;
    }
    head.n_pages += 1 + cursor_u8(&c);
    round_trip(&head, &p, max_bytes);
    free(p.images);
}

/* ---- Decoding ------------------------------------------------------------------ */

static void check_simple(const struct record *r, const void *data, size_t n)
{
    char change[REGISTRY_LINE_BYTES] = "";
    struct cursor body = r->setting;
    struct buf out;

    buf_init(&out, 4096);
    REQUIRE(r->kind < RECORD_SETTING || setting_text_decode(&body, change, sizeof change) == FLO_OK);
    REQUIRE((r->kind == RECORD_MEMBER    ? record_encode_member(&out, &r->member)
             : r->kind == RECORD_PROGRAM ? record_encode_program(&out, &r->lease)
             : r->kind == RECORD_SETTING ? record_encode_setting(&out, change)
             : r->kind == RECORD_REGISTRY ? record_encode_registry(&out, change)
                                         : record_encode_simple(&out, r->kind, r->db)) == FLO_OK);
    REQUIRE(out.len == n && memcmp(out.data, data, n) == 0);
    buf_close(&out);
}

/* It is a transaction without pages, and says more. */
static void check_parcel(const struct record *r, const void *data, size_t n)
{
    struct txn_builder b;
    struct buf *out;

    REQUIRE(r->parcel_records > 0 && r->n_images == 0 && record_is_last(r));
    REQUIRE(txn_builder_init(&b, r, TXN_MAX) == FLO_OK);
    REQUIRE(txn_builder_finish(&b, r->after) == FLO_OK && b.n_records == 1);
    out = &b.records[0];
    REQUIRE(buf_put_u64(out, r->parcel_bytes) == FLO_OK &&
            buf_put_u32(out, r->parcel_records) == FLO_OK && buf_put_u32(out, 0) == FLO_OK);
    store_u32(out->data, (uint32_t)out->len);
    out->data[4] = RECORD_PARCEL;
    REQUIRE(out->len == n && memcmp(out->data, data, n) == 0);
    txn_builder_close(&b);
}

static void check_record(const void *data, size_t n);

static void check_author(const struct record *r, const void *data, size_t n)
{
    struct author a = author_decode(r->author);
    uint8_t *copy = malloc(n);
    struct record without;

    REQUIRE(copy != NULL && strpbrk(a.by, "\t\n") == NULL && strpbrk(a.label, "\t\n") == NULL);
    memcpy(copy, data, n);
    n = author_remove(copy);
    REQUIRE(record_decode(copy, n, &without) == FLO_OK && without.images.len == r->images.len && without.author.len == 0);
    check_record(copy, n);
    free(copy);
}

static void check_record(const void *data, size_t n)
{
    struct record r;
    struct pages p;
    int rc = record_decode(data, n, &r);

    if (rc != FLO_OK) {
        REQUIRE(rc == FLO_CORRUPT || rc == FLO_VERSION);
        return;
    }
    REQUIRE(r.kind == RECORD_MEMBER || r.kind == RECORD_PROGRAM || r.kind >= RECORD_SETTING || db_name_valid(r.db));
    if (r.kind != RECORD_TRANSACTION) {
        check_simple(&r, data, n);
        return;
    }
    if (r.author.len > 0) {
        check_author(&r, data, n);
        return;
    }
    if (r.parcel_bytes != 0) {
        check_parcel(&r, data, n);
        return;
    }
    REQUIRE(r.txid != 0 && page_size_valid(r.page_size));
    REQUIRE(r.n_pages > 0 && r.fragment < r.n_fragments);
    pages_init(&p, r.page_size, (size_t)r.n_images + 1);
    if (add_images(&p, &r)) {
        round_trip(&r, &p, TXN_MAX);
    }
    free(p.images);
}

static void check_entry(const void *data, size_t n)
{
    struct cursor c;
    const void *record;
    size_t len, sum = ENTRY_HEADER + (entry_format(data, n) >= ENTRY_FORMAT_TIME ? 8 : 0);
    int rc = entry_open(data, n, &c);

    if (rc != FLO_OK) {
        REQUIRE(rc == FLO_CORRUPT || rc == FLO_VERSION);
        return;
    }
    while ((rc = entry_next(&c, &record, &len)) == FLO_OK) {
        sum += len;
        check_record(record, len);
    }
    REQUIRE(rc == FLO_NOTFOUND && sum == n);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    uint8_t *copy;

    if (n < 1) {
        return 0;
    }
    copy = malloc(n);
    REQUIRE(copy != NULL);
    memcpy(copy, data + 1, --n);
    if (data[0] == 1 && n >= ENTRY_HEADER) {
        store_u32(copy, 0x31454c46u);
        store_u32(copy + 4, (uint32_t)n);
        store_u64(copy + 16,
                  XXH3_64bits(copy + ENTRY_HEADER, n - ENTRY_HEADER));
    } else if (data[0] == 2 && n >= 4) {
        store_u32(copy, (uint32_t)n);
        check_record(copy, n);
    } else if (data[0] == 3) {
        build(cursor_of(copy, n));
    }
    check_entry(copy, n);
    free(copy);
    return 0;
}
