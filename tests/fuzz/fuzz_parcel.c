/* Parcels (lib/format/parcel.h): a file in a node's directory, and the record that names it. Two bits
 * of the first byte say what the rest is:
 *
 *   1  entries get the right magic, length and hash first
 *   2  changes to a parcel that is right: u16 where, u8 what is flipped, u8 0; one of 0 bytes
 *      cuts it off there. Else the number of records that are named, and the file itself
 *
 *  - what is read are the records that were named, in order, and of that transaction;
 *    anything else is FLO_CORRUPT, never a newer version's
 *  - a transaction is known by its first record
 *  - a replica has all of it, with the checksum that the log says, or is as it was */
#include <string.h>
#include <sys/stat.h>

#include "lib/format/entry_impl.h"
#include "lib/base/error.h"
#include "lib/format/parcel.h"
#include "lib/format/txn_builder.h"
#include "tests/fuzz/fixture.h"
#include "tests/fuzz/fuzz.h"

#define COMMIT_ID 0x77u
#define FILE_NAME PARCEL_DIRECTORY "/0000000000000077-app"
#define INPUT_MAX (1u << 16)

static struct replica replica; /* at position 2; open from one input to the next */
static struct record right;    /* names the parcel that is right, in: */
static struct buf parcel;

/* ---- A parcel that is right ------------------------------------------------------ */

/* One record with these pages, changed. */
static void put_record(uint32_t fragment, uint32_t from, uint32_t to)
{
    size_t fixed = RECORD_HEADER + pad8(strlen(right.db));
    uint8_t before[FIXTURE_PAGE], image[FIXTURE_PAGE], head[ENTRY_HEADER];
    struct replica_view v;
    struct txn_builder b;
    struct buf *out;

    REQUIRE(replica_view_open_part(&replica, 1, UINT32_MAX, &v) == FLO_OK);
    REQUIRE(txn_builder_init(&b, &right, 1u << 20) == FLO_OK);
    for (uint32_t pgno = from; pgno < to; pgno++) {
        bool is_new = pgno > v.n_pages;

        REQUIRE(is_new || replica_view_read(&v, pgno, before) == FLO_OK);
        memset(image, (int)pgno, sizeof image);
        if (!is_new) {
            memcpy(image, before, sizeof image / 2); /* so that it is a difference */
            right.after ^= page_hash(pgno, before, sizeof before);
        }
        right.after ^= page_hash(pgno, image, sizeof image);
        REQUIRE(txn_builder_page(&b, pgno, image, is_new ? NULL : before) == FLO_OK);
    }
    REQUIRE(txn_builder_finish(&b, 0) == FLO_OK && b.n_records == 1);
    out = &b.records[0];
    store_u32(out->data + fixed + AT_FRAGMENT, fragment);
    store_u32(out->data + fixed + AT_FRAGMENTS, UINT32_MAX);
    entry_head(out->data, out->len, 1, 1, head);
    REQUIRE(buf_append(&parcel, head, sizeof head) == FLO_OK);
    REQUIRE(buf_append(&parcel, out->data, out->len) == FLO_OK);
    txn_builder_close(&b);
    replica_view_close(&v);
}

static void make_parcel(void)
{
    uint32_t n = replica.n_pages;

    right = (struct record){.kind = RECORD_TRANSACTION, .db = "app",
                            .txid = replica.position.txid + 1,
                            .before = replica.position.checksum,
                            .after = replica.position.checksum, .commit_id = COMMIT_ID,
                            .origin = 1, .page_size = FIXTURE_PAGE, .n_pages = n + 2,
                            .n_fragments = 1, .parcel_records = 3};
    buf_init(&parcel, INPUT_MAX);
    put_record(0, 2, 3);
    put_record(1, 3, n + 1);
    put_record(2, n + 1, n + 3);
}

/* ---- From input to file ------------------------------------------------------------ */

static void put_right(uint8_t *p, size_t n)
{
    while (n >= ENTRY_HEADER + RECORD_HEADER) {
        size_t len = load_u32(p + 4);

        len = len < ENTRY_HEADER + RECORD_HEADER || len > n ? n & ~(size_t)7 : len & ~(size_t)7;
        store_u32(p + ENTRY_HEADER, (uint32_t)(len - ENTRY_HEADER));
        entry_head(p + ENTRY_HEADER, len - ENTRY_HEADER, 1, 1, p);
        p += len;
        n -= len;
    }
}

static void change(struct buf *file, const uint8_t *data, size_t n)
{
    REQUIRE(buf_append(file, parcel.data, parcel.len) == FLO_OK);
    for (; n >= 4; data += 4, n -= 4) {
        size_t at = load_u16(data);

        if (at < file->len && data[2] == 0) {
            file->len = at;
        } else if (at < file->len) {
            file->data[at] ^= data[2];
        }
    }
}

/* ---- Properties -------------------------------------------------------------------- */

static void check_reader(const char *dir, const struct record *name)
{
    struct parcel_reader p;
    struct record r;
    uint32_t n = 0;
    int rc = parcel_open(&p, dir, name);

    REQUIRE(rc == FLO_OK);
    while ((rc = parcel_next(&p, &r)) == FLO_OK) {
        REQUIRE(r.fragment == n++ && r.n_fragments == name->parcel_records);
        REQUIRE(r.txid == name->txid && r.before == name->before && r.after == name->after);
        REQUIRE(r.commit_id == COMMIT_ID && strcmp(r.db, "app") == 0);
        REQUIRE(r.n_pages == name->n_pages && r.page_size == name->page_size);
        REQUIRE(r.parcel_bytes == 0);
    }
    parcel_reader_close(&p);
    REQUIRE(rc == FLO_CORRUPT || (rc == FLO_NOTFOUND && n == name->parcel_records));
    REQUIRE(n == 0 || parcel_txid(dir, "app", COMMIT_ID) == name->txid);
}

static uint64_t checksum(void)
{
    struct replica_view v;
    uint8_t image[FIXTURE_PAGE];
    uint64_t sum = 0;

    REQUIRE(replica_view_open_part(&replica, 1, UINT32_MAX, &v) == FLO_OK);
    for (uint32_t i = 1; i <= v.n_pages; i++) {
        REQUIRE(replica_view_read(&v, i, image) == FLO_OK);
        sum ^= page_hash(i, image, sizeof image);
    }
    replica_view_close(&v);
    return sum;
}

static void reopen(const struct fixture *f)
{
    if (replica.impl != NULL) {
        replica_close(&replica);
    }
    fixture_reset(f, f->dir);
    REQUIRE(replica_open(&replica, f->dir, "app", 0) == FLO_OK);
    REQUIRE(position_equal(replica.position, f->at[1]));
}

static void check_replica(const struct fixture *f, const struct record *name)
{
    int rc = replica_apply(&replica, name);

    REQUIRE(rc == FLO_OK || rc == FLO_CORRUPT || rc == FLO_MISMATCH);
    REQUIRE(replica.state == REPLICA_GOOD);
    REQUIRE(replica.position.txid == (rc == FLO_OK ? name->txid : f->at[1].txid));
    REQUIRE(replica.position.checksum == (rc == FLO_OK ? name->after : f->at[1].checksum));
    REQUIRE(checksum() == replica.position.checksum);
    if (rc == FLO_OK) {
        reopen(f);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    const struct fixture *f = fixture_get();
    struct record name;
    struct buf file;

    if (n < 2 || n > INPUT_MAX) {
        return 0;
    }
    if (replica.impl == NULL) {
        char path[300];

        snprintf(path, sizeof path, "%s/" PARCEL_DIRECTORY, f->dir);
        REQUIRE(mkdir(path, 0700) == 0);
        reopen(f);
        make_parcel();
    }
    name = right;
    buf_init(&file, INPUT_MAX);
    if ((data[0] & 2) != 0) {
        change(&file, data + 1, n - 1);
    } else {
        name.parcel_records = data[1] % 8 + 1u;
        REQUIRE(buf_append(&file, data + 2, n - 2) == FLO_OK);
    }
    if ((data[0] & 1) != 0) {
        put_right(file.data, file.len);
    }
    fixture_write(f->dir, FILE_NAME, file.len > 0 ? (void *)file.data : "", file.len);
    name.parcel_bytes = file.len;
    if (file.len > 0) { /* no record names one of 0 bytes */
        check_reader(f->dir, &name);
        check_replica(f, &name);
    }
    buf_close(&file);
    return 0;
}
