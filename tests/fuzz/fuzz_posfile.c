/* The position file (lib/format/posfile.h). The first byte says what the rest is:
 *
 *   0  a position file, as it is, and then beside the replica's files
 *   1  what is put over the start of the replica's own position file
 *      (the head and the slots; the page hashes stay), all checks put right
 *   2  likewise, checks left as they are
 *
 *  - a slot is read, is empty, or is refused; what is stored is read back, and
 *    the other slot stays as it was
 *  - damaged is set if and only if head or slots have a wrong check
 *  - the replica opens, and is never GOOD or SUSPECT with a checksum that is
 *    not that of its content; never PRISTINE; and GOOD at another txid than the
 *    one it was at only if a slot with a right check says so */
#include <string.h>
#include <xxhash.h>

#include "lib/base/error.h"
#include "tests/fuzz/fixture.h"
#include "tests/fuzz/fuzz.h"

#define HEAD_BYTES 4096
#define INPUT_MAX (64u << 10)

static void put_check(uint8_t *at, size_t n)
{
    uint64_t check = XXH3_64bits_withSeed(at, n, 1);

    memcpy(at + n, &check, 8);
}

/* ---- The file alone ------------------------------------------------------------------ */

static void check_slots(struct posfile *p)
{
    for (int i = 0; i < 2; i++) {
        struct pos_slot other, slot = {.sequence = 1, .txid = 2, .n_pages = 3};
        struct pos_slot got;
        int before = posfile_load(p, 1 - i, &other);
        REQUIRE(before == FLO_OK || before == FLO_NOTFOUND ||
                before == FLO_CORRUPT);
        posfile_store(p, i, &slot);
        REQUIRE(posfile_load(p, i, &got) == FLO_OK);
        REQUIRE(memcmp(&got, &slot, sizeof got) == 0);
        REQUIRE(posfile_load(p, 1 - i, &got) == before);
        REQUIRE(before != FLO_OK || memcmp(&got, &other, sizeof got) == 0);
    }
}

/* A reader maps whatever is there. */
static void check_view(const char *dir)
{
    static const uint8_t salt[8];
    struct posfile_view v = {0};
    struct pos_slot slot;
    char database[300];
    uint32_t base;

    snprintf(database, sizeof database, "%s/alone", dir);
    posfile_view_update(&v, database);
    REQUIRE(v.page_size == 0 || page_size_valid(v.page_size));
    REQUIRE(!posfile_view_position(&v, &slot) || v.file.same_boot);
    for (uint32_t pgno = 1; pgno != 0; pgno *= 2) {
        REQUIRE(posfile_hash(&v.file, pgno) == 0 || HEAD_BYTES + 8 * (size_t)pgno <= v.file.bytes);
        (void)posfile_base(&v.file, pgno, salt, &base);
    }
    posfile_view_close(&v);
}

static void check_file(const struct fixture *f, const uint8_t *data, size_t n)
{
    struct pos_slot slot;
    struct posfile p;
    char path[300];
    bool bad;

    fixture_write(f->dir, "alone-pos", data, n);
    check_view(f->dir);
    snprintf(path, sizeof path, "%s/alone-pos", f->dir);
    REQUIRE(posfile_open(&p, path) == FLO_OK);
    REQUIRE(p.bytes >= HEAD_BYTES && (!p.damaged || n > 0));
    bad = posfile_load(&p, 0, &slot) == FLO_CORRUPT ||
          posfile_load(&p, 1, &slot) == FLO_CORRUPT;
    REQUIRE(!bad || p.damaged);
    REQUIRE(!p.same_boot ||
            (n >= 32 && memcmp(data, f->pos.p, 24) == 0));
    check_slots(&p);
    REQUIRE(posfile_reserve(&p, 5000) == FLO_OK);
    REQUIRE(posfile_capacity(&p) >= 5000);
    posfile_hashes(&p)[4999] = 1;
    posfile_set_boot(&p);
    posfile_close(&p);
    REQUIRE(posfile_open(&p, path) == FLO_OK && !p.damaged && p.same_boot);
    posfile_close(&p);
}

/* ---- Beside a database ---------------------------------------------------------------- */

/* Does a slot with a right check say that this is the position? */
static bool slot_says(const uint8_t *pos, size_t n, struct position p)
{
    for (size_t at = 64; at <= 192 && at + 72 <= n; at += 128) {
        struct pos_slot s;
        uint64_t check;
        memcpy(&s, pos + at, sizeof s);
        memcpy(&check, pos + at + sizeof s, 8);
        if (XXH3_64bits_withSeed(&s, sizeof s, 1) == check &&
            s.txid == p.txid && s.checksum == p.checksum) {
            return true;
        }
    }
    return false;
}

static void check_replica(const struct fixture *f, const uint8_t *pos, size_t n)
{
    struct replica r;

    fixture_reset(f, f->dir);
    fixture_write(f->dir, "app.db-pos", pos, n);
    REQUIRE(replica_open(&r, f->dir, "app", 0) == FLO_OK);
    REQUIRE(r.state == REPLICA_GOOD || r.state == REPLICA_SUSPECT);
    REQUIRE(r.position.checksum == f->at[1].checksum);
    REQUIRE(r.n_pages == f->n_pages && r.wal_frames == f->wal_frames);
    REQUIRE(r.state == REPLICA_GOOD || r.position.txid == 0);
    REQUIRE(r.state == REPLICA_SUSPECT || slot_says(pos, n, r.position));
    REQUIRE(replica_rehash(&r) == FLO_OK);
    REQUIRE(r.position.checksum == f->at[1].checksum);
    if (r.state == REPLICA_SUSPECT) {
        REQUIRE(replica_identify(&r, f->at[0]) == FLO_MISMATCH);
        REQUIRE(replica_identify(&r, f->at[1]) == FLO_OK);
    }
    replica_close(&r);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    const struct fixture *f = fixture_get();
    uint8_t *pos;

    if (n < 1 || n > INPUT_MAX) {
        return 0;
    }
    if (data[0] == 1 || data[0] == 2) {
        bool right = data[0] == 1;
        size_t over = n - 1 < HEAD_BYTES ? n - 1 : HEAD_BYTES;
        pos = malloc(f->pos.n);
        REQUIRE(pos != NULL && f->pos.n >= HEAD_BYTES);
        memcpy(pos, f->pos.p, f->pos.n);
        memcpy(pos, data + 1, over);
        if (right) {
            memcpy(pos, f->pos.p, 24); /* magic and boot id */
            put_check(pos, 24);
            put_check(pos + 64, 64);
            put_check(pos + 192, 64);
        }
        check_file(f, pos, f->pos.n);
        check_replica(f, pos, f->pos.n);
        free(pos);
        return 0;
    }
    check_file(f, data + 1, n - 1);
    check_replica(f, data + 1, n - 1);
    return 0;
}
