/* Entries and records: what is encoded is decoded, and nothing else is. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>
#include <xxhash.h>

#include "lib/format/entry.h"
#include "lib/format/txn_builder.h"
#include "lib/base/error.h"
#include "lib/format/wal.h"

/* ---- Fixture ------------------------------------------------------------------ */

#define PAGE 4096u
#define MAX (64u << 20)

static const struct record head = {.db = "app",
                                   .txid = 7,
                                   .before = 11,
                                   .commit_id = 13,
                                   .origin = 3,
                                   .page_size = PAGE,
                                   .n_pages = 2000};

/* ---- Helpers ------------------------------------------------------------------ */

/* Every third page cannot be compressed. */
static void fill_page(uint32_t pgno, uint8_t *page)
{
    uint64_t x = pgno;
    size_t i;

    for (i = 0; i < PAGE; i++) {
        x = x * 6364136223846793005u + 1442695040888963407u;
        page[i] = pgno % 3 == 0 ? (uint8_t)(x >> 40) : (uint8_t)(pgno + i / 64);
    }
}

/* A transaction of the pages 2, 4, 6 … 2n. */
static void build(struct txn_builder *b, uint32_t n)
{
    uint8_t page[PAGE];
    uint32_t i;

    assert_int_equal(txn_builder_init(b, &head, MAX), FLO_OK);
    for (i = 1; i <= n; i++) {
        fill_page(2 * i, page);
        assert_int_equal(txn_builder_page(b, 2 * i, page, NULL), FLO_OK);
    }
    assert_int_equal(txn_builder_finish(b, 99), FLO_OK);
}

/* Decode as the replica does, images too. */
static int decode_all(const void *entry, size_t n)
{
    static uint8_t page[65536];
    struct cursor c;
    const void *bytes;
    size_t record_n;
    int rc = entry_open(entry, n, &c);

    while (rc == FLO_OK) {
        struct cursor images;
        struct record r;
        uint32_t pgno;
        bool difference;
        rc = entry_next(&c, &bytes, &record_n);
        if (rc != FLO_OK) {
            break;
        }
        rc = record_decode(bytes, record_n, &r);
        if (rc != FLO_OK) {
            return rc;
        }
        images = cursor_of(r.images.data, r.images.len);
        while (rc == FLO_OK && r.kind == RECORD_TRANSACTION) {
            rc = record_next_image(&images, r.page_size, &pgno, page,
                                   &difference);
        }
        rc = rc == FLO_NOTFOUND ? FLO_OK : rc;
    }
    return rc == FLO_NOTFOUND ? FLO_OK : rc;
}

/* ---- Tests -------------------------------------------------------------------- */

/* Every page comes back as it was, from fragments in order, each of which fits
 * into one message. */
static void test_roundtrip(void **state)
{
    struct txn_builder b;
    uint8_t expected[PAGE];
    uint8_t page[PAGE];
    uint32_t seen = 0;
    size_t i;

    (void)state;
    build(&b, 1000);
    assert_true(b.n_records > 1);
    for (i = 0; i < b.n_records; i++) {
        struct cursor c;
        struct record r;
        uint32_t pgno;
        bool difference;
        assert_true(b.records[i].len + ENTRY_HEADER + 64 < WIRE_BODY_MAX);
        assert_int_equal(
            record_decode(b.records[i].data, b.records[i].len, &r), FLO_OK);
        assert_string_equal(r.db, "app");
        assert_int_equal(r.txid, 7);
        assert_int_equal(r.before, 11);
        assert_int_equal(r.after, 99);
        assert_int_equal(r.commit_id, 13);
        assert_int_equal(r.origin, 3);
        assert_int_equal(r.n_pages, 2000);
        assert_int_equal(r.fragment, i);
        assert_int_equal(r.n_fragments, b.n_records);
        c = cursor_of(r.images.data, r.images.len);
        while (record_next_image(&c, PAGE, &pgno, page, &difference) ==
               FLO_OK) {
            seen++;
            assert_false(difference);
            assert_int_equal(pgno, 2 * seen);
            fill_page(pgno, expected);
            assert_memory_equal(page, expected, PAGE);
        }
    }
    assert_int_equal(seen, 1000);
    txn_builder_close(&b);
}

/* What was sent of a page, put together again with what was there before. */
static void get_page(const struct txn_builder *b, const uint8_t *before,
                     uint8_t *page, bool *difference)
{
    struct cursor c;
    struct record r;
    uint32_t pgno;

    assert_int_equal(record_decode(b->records[0].data, b->records[0].len, &r),
                     FLO_OK);
    assert_int_equal(r.n_images, 1);
    c = cursor_of(r.images.data, r.images.len);
    assert_int_equal(record_next_image(&c, PAGE, &pgno, page, difference),
                     FLO_OK);
    if (*difference) {
        page_xor(page, before, PAGE);
    }
}

/* Of a page that changes a little, little is sent, also when the page itself cannot
 * be compressed; one that was made anew comes as it is. */
static void test_difference(void **state)
{
    static const struct
    {
        uint32_t from, changed;
        bool difference;
        size_t most;
    } cases[] = {{3, 0, true, 64},
                 {3, 100, true, 300},
                 {3, PAGE, false, PAGE},
                 {1, 100, true, 300},
                 {1, PAGE, false, 600}};
    uint8_t before[PAGE], now[PAGE], page[PAGE];

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct txn_builder b;
        bool difference;
        size_t fixed;
        fill_page(cases[i].changed == PAGE ? 6 : cases[i].from, before);
        fill_page(cases[i].from, now);
        for (uint32_t k = 0; k < cases[i].changed % PAGE; k++) {
            now[1000 + k] ^= (uint8_t)(k * k + 1);
        }
        build(&b, 0);
        fixed = b.bytes;
        assert_int_equal(txn_builder_page(&b, 2, now, before), FLO_OK);
        assert_in_range(b.bytes - fixed, 1, cases[i].most + 16);
        get_page(&b, before, page, &difference);
        assert_int_equal(difference, cases[i].difference);
        assert_memory_equal(page, now, PAGE);
        txn_builder_close(&b);
    }
}

/* Transactions that are committed with the first have records of their own, each of which
 * goes on where the one before ended. */
static void test_followers(void **state)
{
    struct txn_builder b;
    struct buf all;
    void *entry;
    size_t entry_n;
    struct cursor c;
    struct record r;
    const void *bytes;
    size_t n;

    (void)state;
    build(&b, 3);
    for (unsigned i = 1; i < 3; i++) {
        assert_int_equal(txn_builder_follow(&b, 70 + i, head.n_pages + i), FLO_OK);
        assert_int_equal(txn_builder_finish(&b, 99 + i), FLO_OK);
    }
    assert_int_equal(b.n_records, 3);
    buf_init(&all, MAX);
    for (size_t i = 0; i < b.n_records; i++) {
        assert_int_equal(buf_append(&all, b.records[i].data, b.records[i].len), FLO_OK);
    }
    assert_int_equal(entry_wrap(all.data, all.len, 3, ENTRY_FORMAT, &entry, &entry_n), FLO_OK);
    assert_int_equal(entry_open(entry, entry_n, &c), FLO_OK);
    for (unsigned i = 0; i < 3; i++) {
        assert_int_equal(entry_next(&c, &bytes, &n), FLO_OK);
        assert_int_equal(record_decode(bytes, n, &r), FLO_OK);
        assert_int_equal(r.txid, head.txid + i);
        assert_int_equal(r.commit_id, i == 0 ? head.commit_id : 70 + i);
        assert_int_equal(r.before, i == 0 ? head.before : 98 + i);
        assert_int_equal(r.after, 99 + i);
        assert_int_equal(r.n_pages, head.n_pages + i);
        assert_true(record_is_last(&r));
        assert_int_equal(r.images.len == 0, i > 0);
    }
    assert_int_equal(entry_next(&c, &bytes, &n), FLO_NOTFOUND);
    buf_close(&all);
    free(entry);
    txn_builder_close(&b);
}

/* A transaction without pages is one record. */
static void test_no_pages(void **state)
{
    struct txn_builder b;
    struct record r;

    (void)state;
    build(&b, 0);
    assert_int_equal(b.n_records, 1);
    assert_int_equal(record_decode(b.records[0].data, b.records[0].len, &r),
                     FLO_OK);
    assert_int_equal(r.n_images, 0);
    txn_builder_close(&b);
}

/* Memory is bounded by what the caller says. */
static void test_too_big(void **state)
{
    struct txn_builder b;
    uint8_t page[PAGE];
    uint32_t pgno = 0;
    int rc = FLO_OK;

    (void)state;
    fill_page(3, page);
    assert_int_equal(txn_builder_init(&b, &head, 100000), FLO_OK);
    while (rc == FLO_OK) {
        rc = txn_builder_page(&b, ++pgno, page, NULL);
    }
    assert_int_equal(rc, FLO_TOOBIG);
    assert_in_range(pgno, 20, 25);
    assert_true(b.bytes <= 100000);
    txn_builder_close(&b);
}

/* CREATE and DROP come back; names that are none are refused both ways. */
static void test_simple(void **state)
{
    struct buf out;
    struct record r;
    char name[DB_NAME_MAX + 2];
    size_t n;

    (void)state;
    buf_init(&out, 4096);
    memset(name, 'n', sizeof name);
    name[DB_NAME_MAX + 1] = '\0';
    assert_int_equal(record_encode_simple(&out, RECORD_CREATE, name),
                     FLO_INVALID);
    assert_int_equal(record_encode_simple(&out, RECORD_CREATE, "../x"),
                     FLO_INVALID);
    assert_int_equal(record_encode_simple(&out, RECORD_CREATE, ""),
                     FLO_INVALID);
    for (n = 1; n <= DB_NAME_MAX; n++) {
        name[n] = '\0';
        memset(name, 'n', n);
        out.len = 0;
        assert_int_equal(record_encode_simple(&out, RECORD_DROP, name), FLO_OK);
        assert_int_equal(out.len % 8, 0);
        assert_int_equal(record_decode(out.data, out.len, &r), FLO_OK);
        assert_int_equal(r.kind, RECORD_DROP);
        assert_string_equal(r.db, name);
    }
    buf_close(&out);
}

#define RECORD_AT_FLAGS 12 /* behind the record's header and the number */

/* MEMBER comes back; what cannot be a member is refused both ways. */
static void test_member(void **state)
{
    struct member_record in = {.id = 3, .identity = 77, .removed = true};
    struct member_record bad;
    struct record r;
    struct buf out;
    size_t n;

    (void)state;
    buf_init(&out, 4096);
    for (n = 1; n <= MEMBER_ADDRESS_MAX; n++) {
        memset(in.address, 'a', n);
        in.address[n] = '\0';
        out.len = 0;
        assert_int_equal(record_encode_member(&out, &in), FLO_OK);
        assert_int_equal(out.len % 8, 0);
        assert_int_equal(record_decode(out.data, out.len, &r), FLO_OK);
        assert_int_equal(r.kind, RECORD_MEMBER);
        assert_int_equal(r.member.id, 3);
        assert_int_equal(r.member.identity, 77);
        assert_true(r.member.removed);
        assert_string_equal(r.member.address, in.address);
    }
    out.data[RECORD_AT_FLAGS] |= 2; /* of a later release */
    assert_int_equal(record_decode(out.data, out.len, &r), FLO_CORRUPT);
    bad = in;
    bad.id = 0;
    assert_int_equal(record_encode_member(&out, &bad), FLO_INVALID);
    bad = in;
    bad.identity = 0;
    assert_int_equal(record_encode_member(&out, &bad), FLO_INVALID);
    bad = in;
    bad.address[0] = '\0';
    assert_int_equal(record_encode_member(&out, &bad), FLO_INVALID);
    buf_close(&out);
}

/* An entry of a format that a later release writes is not taken for damage. */
static void test_later_format(void **state)
{
    struct cursor c;
    struct buf out;
    void *entry;
    size_t n;

    (void)state;
    buf_init(&out, 4096);
    assert_int_equal(record_encode_simple(&out, RECORD_CREATE, "app"), FLO_OK);
    assert_int_equal(
        entry_wrap(out.data, out.len, 1, ENTRY_FORMAT, &entry, &n), FLO_OK);
    assert_int_equal(entry_open(entry, n, &c), FLO_OK);
    free(entry);
    assert_int_equal(
        entry_wrap(out.data, out.len, 1, ENTRY_FORMAT + 1, &entry, &n), FLO_OK);
    assert_int_equal(entry_open(entry, n, &c), FLO_VERSION);
    free(entry);
    buf_close(&out);
}

/* No flipped bit and no cut-off entry is taken for an entry. */
static void test_damage(void **state)
{
    struct txn_builder b;
    void *entry;
    uint8_t *p;
    size_t n;
    size_t i;

    (void)state;
    build(&b, 4);
    assert_int_equal(
        entry_wrap(b.records[0].data, b.records[0].len, 1, 1, &entry, &n), FLO_OK);
    assert_int_equal(n % 8, 0);
    assert_int_equal(decode_all(entry, n), FLO_OK);
    p = entry;
    for (i = 0; i < n; i++) {
        p[i] ^= (uint8_t)(1 << i % 8);
        assert_int_not_equal(decode_all(entry, n), FLO_OK);
        p[i] ^= (uint8_t)(1 << i % 8);
    }
    for (i = 0; i < n; i++) {
        uint8_t *cut = malloc(i + 1);
        memcpy(cut, entry, i);
        assert_int_not_equal(decode_all(cut, i), FLO_OK);
        free(cut);
    }
    free(entry);
    txn_builder_close(&b);
}

/* With a right checksum, what makes no sense is still refused, and never read
 * past its end. */
static void test_hostile(void **state)
{
    struct txn_builder b;
    void *entry;
    uint8_t *p;
    size_t n;
    size_t i;
    int v;

    (void)state;
    build(&b, 2);
    assert_int_equal(
        entry_wrap(b.records[0].data, b.records[0].len, 1, 1, &entry, &n), FLO_OK);
    p = entry;
    for (i = 8; i < n && i < 200; i++) {
        for (v = 0; v < 256; v += 51) {
            uint8_t old = p[i];
            uint64_t hash;
            p[i] = (uint8_t)v;
            hash = XXH3_64bits(p + ENTRY_HEADER, n - ENTRY_HEADER);
            store_u64(p + 16, hash);
            (void)decode_all(entry, n);
            p[i] = old;
        }
    }
    free(entry);
    txn_builder_close(&b);
}

/* Unknown kinds, encodings and magics are FLO_VERSION, not damage. */
static void test_unknown(void **state)
{
    struct txn_builder b;
    struct record r;
    uint8_t *p;
    size_t n;
    void *entry;
    struct cursor c;

    (void)state;
    build(&b, 1);
    p = b.records[0].data;
    n = b.records[0].len;
    p[4] = 9;
    assert_int_equal(record_decode(p, n, &r), FLO_VERSION);
    p[4] = RECORD_TRANSACTION;
    p[16 + 56 + 4] = 3;
    assert_int_equal(record_decode(p, n, &r), FLO_VERSION);
    p[16 + 56 + 4] = 1;
    assert_int_equal(record_decode(p, n, &r), FLO_OK);
    assert_int_equal(entry_wrap(p, n, 1, 1, &entry, &n), FLO_OK);
    ((uint8_t *)entry)[3] = '2';
    assert_int_equal(entry_open(entry, n, &c), FLO_VERSION);
    free(entry);
    txn_builder_close(&b);
}

/* Pages out of order, beyond the end, or the lock page are refused. */
static void test_page_rules(void **state)
{
    static const uint32_t bad[] = {0, 1, 2, 2001};
    struct txn_builder b;
    struct record r;
    uint8_t page[PAGE];
    size_t second;
    size_t i;

    (void)state;
    assert_int_equal(txn_builder_init(&b, &head, MAX), FLO_OK);
    memset(page, 1, sizeof page);
    assert_int_equal(txn_builder_page(&b, 2, page, NULL), FLO_OK);
    second = b.records[0].len;
    assert_int_equal(txn_builder_page(&b, 3, page, NULL), FLO_OK);
    assert_int_equal(txn_builder_finish(&b, 1), FLO_OK);
    for (i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        store_u32(b.records[0].data + second, bad[i]);
        assert_int_equal(
            record_decode(b.records[0].data, b.records[0].len, &r),
            FLO_CORRUPT);
    }
    store_u32(b.records[0].data + 16 + 40, wal_lock_page(PAGE) + 10);
    store_u32(b.records[0].data + second, wal_lock_page(PAGE));
    assert_int_equal(record_decode(b.records[0].data, b.records[0].len, &r),
                     FLO_CORRUPT);
    store_u32(b.records[0].data + second, wal_lock_page(PAGE) + 1);
    assert_int_equal(record_decode(b.records[0].data, b.records[0].len, &r),
                     FLO_OK);
    txn_builder_close(&b);
}

/* A lease comes back with a name of any length, and no field may be out of range. */
static void test_program(void **state)
{
    enum { NUMBER = 8, NODE = 12, GRACE = 24, LENGTH = 28, NAME = 32 };
    static const uint32_t damages[][2] = {
        {NUMBER, 0}, {NODE, 0},   {GRACE, PROGRAM_GRACE_MAX_MS + 1}, {LENGTH, 0}, {LENGTH, PROGRAM_NAME_MAX + 1},
        {NAME, 0},   {NAME, '-'}, {LENGTH, UINT32_MAX}, {LENGTH, 2 << 16 | 1}};
    struct program_lease lease = {"", UINT32_MAX, 3, UINT64_MAX - 1, PROGRAM_GRACE_MAX_MS, false};
    struct record r;
    struct buf b;

    (void)state;
    buf_init(&b, 1024);
    for (size_t n = 0; n < PROGRAM_NAME_MAX; n++, b.len = 0) {
        lease.name[n] = 'w';
        lease.is_stopped = n % 2 == 1;
        assert_int_equal(record_encode_program(&b, &lease), FLO_OK);
        assert_int_equal(record_decode(b.data, b.len, &r), FLO_OK);
        assert_int_equal(r.kind, RECORD_PROGRAM);
        assert_memory_equal(&r.lease, &lease, offsetof(struct program_lease, is_stopped) + 1);
        for (size_t i = 0; i < sizeof damages / sizeof *damages; i++) {
            uint32_t was = load_u32(b.data + damages[i][0]);

            store_u32(b.data + damages[i][0], damages[i][1]);
            assert_int_equal(record_decode(b.data, b.len, &r), FLO_CORRUPT);
            store_u32(b.data + damages[i][0], was);
        }
        while (--b.len > 0) {
            store_u32(b.data, (uint32_t)b.len);
            assert_int_equal(record_decode(b.data, b.len, &r), FLO_CORRUPT);
        }
    }
    buf_close(&b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_difference), cmocka_unit_test(test_followers),
        cmocka_unit_test(test_roundtrip),  cmocka_unit_test(test_no_pages),
        cmocka_unit_test(test_too_big),    cmocka_unit_test(test_simple),
        cmocka_unit_test(test_member),     cmocka_unit_test(test_later_format),
        cmocka_unit_test(test_damage),     cmocka_unit_test(test_hostile),
        cmocka_unit_test(test_unknown),    cmocka_unit_test(test_page_rules),
        cmocka_unit_test(test_program),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
