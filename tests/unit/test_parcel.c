/* Large transactions and their parcels (lib/format/parcel.h, lib/format/txn_builder.h).
 *
 * Real content: SQLite makes a small database and then fills it with some MiB of noise.
 * What the second transaction does is known page by page, so a replica can be compared with
 * it, and SQLite has to read the same from the replica's files.
 *
 * The noise is the same in each run. */
#define _GNU_SOURCE
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>
#include <sqlite3.h>

#include "lib/format/entry_impl.h"
#include "lib/base/error.h"
#include "lib/replica/replica.h"
#include "lib/format/txn_builder.h"
#include "lib/format/wal.h"

#define PAGE 4096
#define COMMIT_ID 0x0123456789abcdefu
#define NO_LIMIT UINT64_MAX

/* ======== fixture ============================================================= */

/* After transaction i: the whole database. */
struct content
{
    uint8_t *pages;
    uint32_t n;
    uint64_t checksum;
};

static struct content contents[3];
static char root[64], a[80], b[80]; /* two nodes' directories */
static uint64_t seed = 1;

static uint64_t rnd(void)
{
    seed = seed * 6364136223846793005u + 1442695040888963407u;
    return seed >> 20;
}

static void fill(sqlite3 *db, unsigned rows)
{
    uint64_t noise[PAGE / 8 - 8];
    sqlite3_stmt *s;

    assert_int_equal(sqlite3_prepare_v2(db, "INSERT INTO t(v) VALUES (?)", -1, &s, NULL),
                     SQLITE_OK);
    while (rows-- > 0) {
        for (size_t i = 0; i < sizeof noise / sizeof noise[0]; i++) {
            noise[i] = rnd() << 22 ^ rnd();
        }
        sqlite3_bind_blob(s, 1, noise, sizeof noise, SQLITE_TRANSIENT);
        assert_int_equal(sqlite3_step(s), SQLITE_DONE);
        sqlite3_reset(s);
    }
    sqlite3_finalize(s);
}

static void keep(sqlite3 *db, struct content *c)
{
    sqlite3_int64 bytes = 0;
    unsigned char *image = sqlite3_serialize(db, "main", &bytes, 0);

    assert_non_null(image);
    image[18] = image[19] = 2; /* in WAL mode */
    c->pages = image;
    c->n = (uint32_t)(bytes / PAGE);
    for (uint32_t i = 0; i < c->n; i++) {
        c->checksum ^= page_hash(i + 1, image + (size_t)i * PAGE, PAGE);
    }
}

static int make_contents(void **state)
{
    sqlite3 *db;

    (void)state;
    assert_int_equal(sqlite3_open(":memory:", &db), SQLITE_OK);
    assert_int_equal(sqlite3_exec(db, "PRAGMA page_size = 4096;"
                                      "CREATE TABLE t(k INTEGER PRIMARY KEY, v)",
                                  NULL, NULL, NULL),
                     SQLITE_OK);
    fill(db, 20);
    keep(db, &contents[1]);
    fill(db, 1500);
    keep(db, &contents[2]);
    sqlite3_close(db);
    return 0;
}

static int free_contents(void **state)
{
    (void)state;
    sqlite3_free(contents[1].pages);
    sqlite3_free(contents[2].pages);
    return 0;
}

static int set_up(void **state)
{
    (void)state;
    strcpy(root, "/tmp/flotilla-parcel-XXXXXX");
    assert_non_null(mkdtemp(root));
    snprintf(a, sizeof a, "%s/a", root);
    snprintf(b, sizeof b, "%s/b", root);
    assert_int_equal(mkdir(a, 0700) | mkdir(b, 0700), 0);
    return 0;
}

static int tear_down(void **state)
{
    char command[80];

    (void)state;
    snprintf(command, sizeof command, "rm -r %s", root);
    return system(command);
}

/* ======== helpers ============================================================= */

/* Transaction txid, in a parcel of this directory if it is large; NULL: in memory. To be
 * closed also after an error. */
static int build(struct txn_builder *t, unsigned txid, uint64_t commit_id, uint64_t max_bytes,
                 struct parcel *parcel, const char *dir)
{
    const struct content *old = &contents[txid - 1], *new = &contents[txid];
    struct record head = {.db = "app", .txid = txid, .before = old->checksum,
                          .commit_id = commit_id, .origin = 1, .page_size = PAGE,
                          .n_pages = new->n};
    int rc = txn_builder_init(t, &head, max_bytes);

    if (parcel != NULL) {
        txn_builder_use_parcel(t, parcel, dir);
    }
    for (uint32_t i = 0; i < new->n && rc == FLO_OK; i++) {
        const uint8_t *image = new->pages + (size_t)i * PAGE;
        const uint8_t *before = i < old->n ? old->pages + (size_t)i * PAGE : NULL;

        if (before == NULL || memcmp(image, before, PAGE) != 0) {
            rc = txn_builder_page(t, i + 1, image, before);
        }
    }
    return rc == FLO_OK ? txn_builder_finish(t, new->checksum) : rc;
}

/* The large one, in a parcel of this directory: the record that names it, valid until t is
 * closed. */
static struct record pack(struct txn_builder *t, uint64_t commit_id, const char *dir)
{
    struct parcel parcel = {0};
    struct record name;

    assert_int_equal(build(t, 2, commit_id, NO_LIMIT, &parcel, dir), FLO_OK);
    parcel_close(&parcel);
    assert_int_equal(t->n_records, 1);
    assert_int_equal(record_decode(t->records[0].data, t->records[0].len, &name), FLO_OK);
    return name;
}

static int apply(struct replica *r, const struct txn_builder *t)
{
    struct record rec;
    int rc = FLO_OK;

    for (size_t i = 0; i < t->n_records && rc == FLO_OK; i++) {
        assert_int_equal(record_decode(t->records[i].data, t->records[i].len, &rec), FLO_OK);
        rc = replica_apply(r, &rec);
    }
    return rc;
}

/* Without a parcel. */
static void apply_plainly(struct replica *r, unsigned txid)
{
    struct txn_builder t;

    assert_int_equal(build(&t, txid, 5, NO_LIMIT, NULL, NULL), FLO_OK);
    assert_int_equal(apply(r, &t), FLO_OK);
    txn_builder_close(&t);
}

static void open_at_1(struct replica *r, const char *dir)
{
    assert_int_equal(replica_open(r, dir, "app", 0), FLO_OK);
    apply_plainly(r, 1);
}

static void check_at(struct replica *r, unsigned txid)
{
    const struct content *c = &contents[txid];
    struct replica_view v;
    uint8_t image[PAGE];

    assert_int_equal(r->state, txid == 0 ? REPLICA_PRISTINE : REPLICA_GOOD);
    assert_int_equal(r->position.txid, txid);
    assert_true(r->position.checksum == c->checksum);
    assert_int_equal(r->page_size, txid == 0 ? 0 : PAGE);
    if (txid == 0) {
        return;
    }
    assert_int_equal(replica_view_open_part(r, 1, UINT32_MAX, &v), FLO_OK);
    assert_int_equal(v.n_pages, c->n);
    for (uint32_t i = 0; i < c->n; i++) {
        assert_int_equal(replica_view_read(&v, i + 1, image), FLO_OK);
        assert_memory_equal(image, c->pages + (size_t)i * PAGE, PAGE);
    }
    replica_view_close(&v);
}

/* What SQLite finds in the files of a closed replica. */
static void check_with_sqlite(const char *dir, const struct content *c)
{
    sqlite3_int64 bytes = 0;
    unsigned char *image;
    sqlite3_stmt *s;
    char path[100];
    sqlite3 *db;

    snprintf(path, sizeof path, "%s/app.db", dir);
    assert_int_equal(sqlite3_open_v2(path, &db, SQLITE_OPEN_READWRITE, NULL), SQLITE_OK);
    assert_int_equal(sqlite3_prepare_v2(db, "PRAGMA integrity_check", -1, &s, NULL), SQLITE_OK);
    assert_int_equal(sqlite3_step(s), SQLITE_ROW);
    assert_string_equal((const char *)sqlite3_column_text(s, 0), "ok");
    sqlite3_finalize(s);
    image = sqlite3_serialize(db, "main", &bytes, 0);
    assert_int_equal(bytes, (sqlite3_int64)c->n * PAGE);
    assert_memory_equal(image, c->pages, bytes);
    sqlite3_free(image);
    sqlite3_close(db);
}

static off_t size_of(const char *path)
{
    struct stat s;

    assert_int_equal(stat(path, &s), 0);
    return s.st_size;
}

static void flip(const char *path, uint64_t at, unsigned bit)
{
    FILE *f = fopen(path, "r+");
    int c;

    assert_non_null(f);
    assert_int_equal(fseek(f, (long)at, SEEK_SET), 0);
    c = fgetc(f);
    assert_int_equal(fseek(f, (long)at, SEEK_SET), 0);
    assert_int_not_equal(fputc(c ^ 1 << bit, f), EOF);
    assert_int_equal(fclose(f), 0);
}

/* ======== tests: building ======================================================= */

/* A transaction in a parcel is the one that its records would have been, to a replica and to
 * SQLite; and in the log it is one short record. */
static void test_same_transaction(void **state)
{
    struct txn_builder in_parcel, in_log;
    struct replica x, y;

    (void)state;
    open_at_1(&x, a);
    open_at_1(&y, b);
    pack(&in_parcel, COMMIT_ID, a);
    assert_int_equal(build(&in_log, 2, COMMIT_ID, NO_LIMIT, NULL, NULL), FLO_OK);
    assert_true(in_parcel.records[0].len < 200);
    assert_true(in_log.n_records > 4);
    assert_int_equal(apply(&x, &in_parcel), FLO_OK);
    assert_int_equal(apply(&y, &in_log), FLO_OK);
    txn_builder_close(&in_parcel);
    txn_builder_close(&in_log);
    check_at(&x, 2);
    check_at(&y, 2);
    replica_close(&x);
    replica_close(&y);
    check_with_sqlite(a, &contents[2]);
    check_with_sqlite(b, &contents[2]);
}

/* What fits into the log goes there. */
static void test_small_transaction(void **state)
{
    struct record head = {.db = "app", .txid = 2, .page_size = PAGE, .n_pages = 900};
    struct parcel parcel = {0};
    struct txn_builder t;

    (void)state;
    assert_int_equal(txn_builder_init(&t, &head, NO_LIMIT), FLO_OK);
    txn_builder_use_parcel(&t, &parcel, a);
    for (uint32_t i = 0; i < head.n_pages; i++) {
        assert_int_equal(
            txn_builder_page(&t, i + 1, contents[2].pages + (size_t)(i + 100) * PAGE, NULL),
            FLO_OK);
    }
    assert_int_equal(txn_builder_finish(&t, 7), FLO_OK);
    assert_false(t.has_parcel);
    assert_int_equal(parcel.fd, 0);
    assert_int_equal(t.n_records, 4);
    txn_builder_close(&t);
}

/* All that a builder has allocated for records. */
static size_t allocated(const struct txn_builder *t)
{
    size_t sum = t->spare.cap;

    for (size_t i = 0; i < t->n_records; i++) {
        sum += t->records[i].cap;
    }
    return sum;
}

/* However large the transaction is, a builder has no more than what may go into the log, and
 * once the parcel is begun, two records. */
static void test_memory_is_bounded(void **state)
{
    struct record head = {.db = "app", .txid = 2, .page_size = PAGE, .n_pages = 8000};
    struct parcel parcel = {0};
    struct txn_builder t;
    size_t most = 0, later = 0;

    (void)state;
    assert_int_equal(txn_builder_init(&t, &head, NO_LIMIT), FLO_OK);
    txn_builder_use_parcel(&t, &parcel, a);
    for (uint32_t i = 0; i < head.n_pages; i++) {
        const uint8_t *image = contents[2].pages + (size_t)(i % 1000 + 100) * PAGE;

        assert_int_equal(txn_builder_page(&t, i + 1, image, NULL), FLO_OK);
        most = allocated(&t) > most ? allocated(&t) : most;
        later = parcel.written > 0 && allocated(&t) > later ? allocated(&t) : later;
    }
    assert_int_equal(txn_builder_finish(&t, 7), FLO_OK);
    assert_true(parcel.written > 7000 * PAGE);
    assert_true(most <= 2 * (TXN_IN_LOG + RECORD_BYTES_MAX)); /* buffers double */
    assert_true(later <= 4 * RECORD_BYTES_MAX);
    txn_builder_close(&t);
    parcel_close(&parcel);
}

/* The limit counts what is in the parcel: a transaction may just reach it. */
static void test_limit(void **state)
{
    struct parcel parcel = {0};
    struct txn_builder t;
    uint64_t bytes;

    (void)state;
    assert_int_equal(build(&t, 2, COMMIT_ID, NO_LIMIT, &parcel, a), FLO_OK);
    bytes = t.bytes;
    assert_true(bytes >= parcel.written - 24 * (uint64_t)t.n_in_parcel);
    txn_builder_close(&t);
    assert_int_equal(build(&t, 2, COMMIT_ID, bytes, &parcel, a), FLO_OK);
    txn_builder_close(&t);
    for (uint64_t less = 1; less < 2u << 20; less = less * 100 + 1) {
        assert_int_equal(build(&t, 2, COMMIT_ID, bytes - less, &parcel, a), FLO_TOOBIG);
        assert_true(t.has_parcel); /* to be deleted */
        assert_true(t.bytes <= bytes - less);
        txn_builder_close(&t);
    }
    parcel_close(&parcel);
}

/* Who does not want it any more need not wait until it is written. */
static void test_unwanted(void **state)
{
    struct parcel parcel = {.unwanted = true};
    struct txn_builder t;

    (void)state;
    assert_int_equal(build(&t, 2, COMMIT_ID, NO_LIMIT, &parcel, a), FLO_BUSY);
    assert_true(t.has_parcel);
    assert_int_equal(parcel.written, 0);
    txn_builder_close(&t);
    parcel_close(&parcel);
}

/* ======== tests: names and records ============================================== */

/* A name is read back as what it was made of, and nothing else is a name. */
static void test_names(void **state)
{
    static const char *const bad[] = {
        "", "-", "-app", "0123456789abcdef", "0123456789abcdef-", "0123456789abcdefapp",
        "0123456789abcde-app", "00123456789abcdef-app", "0123456789ABCDEF-app",
        "0123456789abcdeg-app", " 123456789abcdef-app", "0x23456789abcdef-app",
        "0123456789abcdef-a/b", "0123456789abcdef-.", "0123456789abcdef-../app"};
    char db[DB_NAME_MAX + 1] = "untouched", path[PARCEL_PATH_BYTES], name[DB_NAME_MAX + 40];
    uint64_t id = 77;

    (void)state;
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        if (parcel_parse_name(bad[i], db, &id)) {
            fail_msg("'%s' is none", bad[i]);
        }
    }
    memset(name, 'x', sizeof name);
    name[sizeof name - 1] = '\0';
    memcpy(name, "0123456789abcdef-", 17);
    assert_false(parcel_parse_name(name, db, &id));
    assert_string_equal(db, "untouched");
    assert_int_equal(id, 77);
    name[17 + DB_NAME_MAX] = '\0'; /* the longest */
    assert_true(parcel_parse_name(name, db, &id));
    assert_string_equal(db, name + 17);
    for (int i = 0; i < 100; i++) {
        uint64_t made = i == 0 ? 0 : i == 1 ? UINT64_MAX : rnd() << (i % 30);

        parcel_path("/node", "a-b_1", made, path);
        assert_memory_equal(path, "/node/parcels/", 14);
        assert_true(parcel_parse_name(path + 14, db, &id));
        assert_string_equal(db, "a-b_1");
        assert_true(id == made);
    }
}

/* The record says of the parcel what a reader has to know, also after its way through an
 * entry; one that contradicts itself is refused. */
static void test_record(void **state)
{
    struct txn_builder t;
    struct record r = pack(&t, COMMIT_ID, a), got;
    size_t n = t.records[0].len, entry_n, record_n;
    uint8_t *copy = malloc(n);
    const void *bytes;
    struct cursor c;
    void *entry;
    char path[PARCEL_PATH_BYTES];

    (void)state;
    parcel_path(a, "app", COMMIT_ID, path);
    assert_int_equal(entry_wrap(t.records[0].data, n, 1, ENTRY_FORMAT_FLOOR, &entry, &entry_n),
                     FLO_OK);
    assert_int_equal(entry_open(entry, entry_n, &c), FLO_OK);
    assert_int_equal(entry_next(&c, &bytes, &record_n), FLO_OK);
    assert_int_equal(record_decode(bytes, record_n, &got), FLO_OK);
    assert_int_equal(got.parcel_bytes, size_of(path));
    assert_int_equal(got.parcel_records, t.n_in_parcel);
    assert_int_equal(got.n_images, 0);
    assert_true(record_is_last(&got) && got.fragment == 0);
    assert_true(got.txid == 2 && got.commit_id == COMMIT_ID && got.origin == 1 &&
                got.before == contents[1].checksum && got.after == contents[2].checksum &&
                got.n_pages == contents[2].n && r.parcel_bytes == got.parcel_bytes);
    for (size_t cut = 8; cut < n; cut += 8) {
        memcpy(copy, bytes, n);
        store_u32(copy, (uint32_t)(n - cut));
        assert_int_equal(record_decode(copy, n - cut, &got), FLO_CORRUPT);
    }
    for (size_t i = 0; i < 16; i += i < 8 ? 8 : 4) { /* no bytes, no records, and a zero */
        memcpy(copy, bytes, n);
        memset(copy + n - 16 + i, i == 12, i < 8 ? 8 : 4);
        assert_int_equal(record_decode(copy, n, &got), FLO_CORRUPT);
    }
    free(copy);
    free(entry);
    txn_builder_close(&t);
}

/* ======== tests: damage ========================================================= */

enum damage { NONE, MISSING, CUT, HALF, EMPTY, LONGER, FLIPPED_EARLY, FLIPPED_LATE, OTHERS };

static void damage(enum damage how, const char *path)
{
    char other[PARCEL_PATH_BYTES];
    struct txn_builder t;
    off_t n = size_of(path);

    switch (how) {
        case NONE:
            break;
        case MISSING:
            assert_int_equal(unlink(path), 0);
            break;
        case CUT:
            assert_int_equal(truncate(path, n - 1), 0);
            break;
        case HALF:
            assert_int_equal(truncate(path, n / 2), 0);
            break;
        case EMPTY:
            assert_int_equal(truncate(path, 0), 0);
            break;
        case LONGER:
            assert_int_equal(truncate(path, n + 8), 0);
            break;
        case FLIPPED_EARLY:
            flip(path, rnd() % 1000, rnd() % 8);
            break;
        case FLIPPED_LATE:
            flip(path, (uint64_t)n - 1 - rnd() % 1000, rnd() % 8);
            break;
        case OTHERS: /* of the same pages, but another COMMIT */
            pack(&t, 99, a);
            txn_builder_close(&t);
            parcel_path(a, "app", 99, other);
            assert_int_equal(rename(other, path), 0);
    }
}

/* Of a parcel that is not what the record names nothing is applied; and then the same
 * transaction can be, once it comes in another way. */
static void test_damaged(void **state)
{
    static const int errors[] = {
        [NONE] = FLO_OK, [MISSING] = FLO_NOTFOUND, [CUT] = FLO_NOTFOUND,
        [HALF] = FLO_NOTFOUND, [EMPTY] = FLO_NOTFOUND, [LONGER] = FLO_NOTFOUND,
        [FLIPPED_EARLY] = FLO_CORRUPT, [FLIPPED_LATE] = FLO_CORRUPT, [OTHERS] = FLO_CORRUPT};
    char path[PARCEL_PATH_BYTES];

    parcel_path(a, "app", COMMIT_ID, path);
    for (enum damage how = NONE; how <= OTHERS; how++) {
        struct txn_builder t;
        struct replica r;
        int rc;

        set_up(state);
        parcel_path(a, "app", COMMIT_ID, path);
        open_at_1(&r, a);
        pack(&t, COMMIT_ID, a);
        damage(how, path);
        rc = apply(&r, &t);
        if (rc != errors[how]) {
            fail_msg("damage %d: %s", how, flo_strerror(rc));
        }
        txn_builder_close(&t);
        check_at(&r, how == NONE ? 2 : 1);
        if (how != NONE) {
            apply_plainly(&r, 2);
            check_at(&r, 2);
        }
        replica_close(&r);
        tear_down(state);
    }
}

/* The same of a replica that has nothing yet. */
static void test_damaged_first(void **state)
{
    struct parcel parcel = {0};
    char path[PARCEL_PATH_BYTES];
    struct content first = contents[1];
    struct txn_builder t;
    struct replica r;

    (void)state;
    contents[1] = contents[2];
    assert_int_equal(build(&t, 1, COMMIT_ID, NO_LIMIT, &parcel, a), FLO_OK);
    parcel_close(&parcel);
    contents[1] = first;
    assert_int_equal(replica_open(&r, a, "app", 0), FLO_OK);
    parcel_path(a, "app", COMMIT_ID, path);
    damage(FLIPPED_LATE, path);
    assert_int_equal(apply(&r, &t), FLO_CORRUPT);
    txn_builder_close(&t);
    check_at(&r, 0);
    apply_plainly(&r, 1);
    check_at(&r, 1);
    replica_close(&r);
}

/* Reads all of it. */
static int read_through(const struct record *name)
{
    struct parcel_reader p;
    struct record r;
    int rc = parcel_open(&p, a, name);

    while (rc == FLO_OK) {
        rc = parcel_next(&p, &r);
    }
    parcel_reader_close(&p);
    return rc;
}

/* No bit is unguarded, those of an entry's header included. And damage is never taken for
 * something that a newer version wrote, which would end the node. */
static void test_each_bit_counts(void **state)
{
    char path[PARCEL_PATH_BYTES];
    struct txn_builder t;
    struct record name = pack(&t, COMMIT_ID, a);

    (void)state;
    parcel_path(a, "app", COMMIT_ID, path);
    assert_int_equal(read_through(&name), FLO_NOTFOUND); /* the end */
    for (unsigned i = 0; i < 8 * ENTRY_HEADER + 60; i++) {
        uint64_t at = i < 8 * ENTRY_HEADER ? i / 8 : rnd() % name.parcel_bytes;
        int rc;

        flip(path, at, i % 8);
        rc = read_through(&name);
        if (rc != FLO_CORRUPT) {
            fail_msg("byte %llu, bit %u: %s", (unsigned long long)at, i % 8, flo_strerror(rc));
        }
        flip(path, at, i % 8);
    }
    assert_int_equal(read_through(&name), FLO_NOTFOUND);
    txn_builder_close(&t);
}

/* A part of a parcel tells its transaction as soon as its first record is there; what is none
 * tells nothing. */
static void test_txid(void **state)
{
    char path[PARCEL_PATH_BYTES];
    struct txn_builder t;
    uint8_t garbage[500];
    uint32_t first;
    FILE *f;

    (void)state;
    assert_int_equal(parcel_txid(a, "app", COMMIT_ID), 0);
    pack(&t, COMMIT_ID, a);
    txn_builder_close(&t);
    parcel_path(a, "app", COMMIT_ID, path);
    f = fopen(path, "r");
    assert_int_equal(fread(garbage, 1, 8, f), 8);
    fclose(f);
    first = load_u32(garbage + 4);
    assert_int_equal(parcel_txid(a, "app", COMMIT_ID), 2);
    assert_int_equal(truncate(path, first), 0);
    assert_int_equal(parcel_txid(a, "app", COMMIT_ID), 2);
    assert_int_equal(truncate(path, first - 1), 0);
    assert_int_equal(parcel_txid(a, "app", COMMIT_ID), 0);
    for (size_t n = 0; n < sizeof garbage; n++) {
        f = fopen(path, "w");
        for (size_t i = 0; i < n; i++) {
            garbage[i] = (uint8_t)rnd();
        }
        if (n >= 8 && n % 2 == 0) { /* it says how long it is, and that it is an entry */
            store_u32(garbage, 0x31454c46);
            store_u32(garbage + 4, (uint32_t)n);
        }
        assert_int_equal(fwrite(garbage, 1, n, f), n);
        fclose(f);
        assert_int_equal(parcel_txid(a, "app", COMMIT_ID), 0);
    }
}

/* ======== tests: a client's ====================================================== */

/* The client did not publish what was committed: the replica gets it from the parcel. */
static void test_settle(void **state)
{
    struct txn_builder t;
    struct replica r;

    (void)state;
    open_at_1(&r, a);
    assert_int_equal(replica_give_fence(&r, 7), FLO_OK);
    pack(&t, COMMIT_ID, a);
    assert_int_equal(replica_settle(&r, &t), FLO_BUSY);
    assert_int_equal(replica_take_fence(&r), FLO_OK);
    assert_int_equal(replica_settle(&r, &t), FLO_OK);
    check_at(&r, 2);
    assert_int_equal(replica_settle(&r, &t), FLO_DUPLICATE);
    txn_builder_close(&t);
    replica_close(&r);
    check_with_sqlite(a, &contents[2]);
}

int main(void)
{
#define T(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        T(test_same_transaction),
        T(test_small_transaction),
        T(test_memory_is_bounded),
        T(test_limit),
        T(test_unwanted),
        T(test_names),
        T(test_record),
        cmocka_unit_test(test_damaged),
        T(test_damaged_first),
        T(test_each_bit_counts),
        T(test_txid),
        T(test_settle),
    };
#undef T

    return cmocka_run_group_tests(tests, make_contents, free_contents);
}
