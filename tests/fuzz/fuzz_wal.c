/* The WAL and the wal-index (lib/format/wal.h), and a replica whose WAL is the input.
 * The first byte says what the rest is:
 *
 *   0  the first bytes of a wal-index
 *   1  a WAL, as it is
 *   2  a WAL whose header is made, and frames that are made: 8 bytes each
 *        u32 page, u8 commit size, u8 flags, u16 content
 *      flags: 1 wrong salt, 2 wrong checksum, 4 no content (the file's end),
 *      8 the page as it is in the database, 16 only half the frame,
 *      32 byte 19 is 1: on page 1, a database that is not in WAL mode
 *
 *  - a header that is accepted encodes to the same bytes; so do frames
 *  - a wal-index header that is accepted has two equal copies, and sealing it
 *    again changes nothing
 *  - the oracle: SQLite recovers a copy of the same files. The replica sees as
 *    many frames, as many pages and the same content, and is GOOD only at the
 *    checksum of that content; pages that SQLite refuses are never GOOD or SUSPECT */
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/buf.h"
#include "lib/base/error.h"
#include "tests/fuzz/fixture.h"
#include "tests/fuzz/fuzz.h"

#define INPUT_MAX (64u << 10)
#define FRAME_BYTES (WAL_FRAME_HEADER + FIXTURE_PAGE)
#define FRAMES_MAX 64
#define CONTENT_MAX (1u << 20)

enum { WRONG_SALT = 1, WRONG_SUM = 2, CUT = 4, AS_IT_IS = 8, HALF = 16, NO_WAL = 32 };

/* ---- Pure functions ------------------------------------------------------------------ */

static void check_index(const uint8_t *data, size_t n)
{
    static uint64_t region[WAL_REGION_BYTES / 8];
    struct wal_index_hdr h, again;

    memset(region, 0, sizeof region);
    memcpy(region, data, n < sizeof region ? n : sizeof region);
    if (n >= 1 && (data[n - 1] & 1) != 0) {
        memcpy(&h, region, sizeof h);
        wal_index_seal(&h);
        memcpy(region, &h, sizeof h);
        memcpy(region + sizeof h / 8, &h, sizeof h);
    }
    if (wal_index_read(region, &h)) {
        uint32_t size = wal_index_page_size(&h);
        REQUIRE(memcmp(region, &h, sizeof h) == 0);
        REQUIRE(memcmp((uint8_t *)region + sizeof h, &h, sizeof h) == 0);
        again = h;
        wal_index_seal(&again);
        again.is_init = h.is_init; /* any but 0 is yes */
        REQUIRE(memcmp(again.cksum, h.cksum, 8) == 0 || h.is_init != 1);
        if (page_size_valid(size)) {
            wal_index_set_page_size(&again, size);
            REQUIRE(wal_index_page_size(&again) == size);
        }
    }
}

static void check_header(const uint8_t *data, size_t n)
{
    uint8_t out[WAL_HEADER_BYTES];
    struct wal_header h;
    struct wal_frame f;
    uint32_t cksum[2];

    if (n < WAL_HEADER_BYTES || wal_decode_header(data, &h) != FLO_OK) {
        return;
    }
    REQUIRE(page_size_valid(h.page_size));
    wal_encode_header(&h, out);
    REQUIRE(memcmp(out, data, sizeof out) == 0);
    memcpy(cksum, h.cksum, sizeof cksum);
    for (size_t at = WAL_HEADER_BYTES;
         n - at >= WAL_FRAME_HEADER + h.page_size;
         at += WAL_FRAME_HEADER + h.page_size) {
        wal_decode_frame(data + at, &f);
        wal_encode_frame(h.big_endian, f.salt, f.pgno, f.commit,
                         data + at + WAL_FRAME_HEADER, h.page_size, cksum, out);
        REQUIRE(memcmp(out, data + at, 16) == 0);
    }
}

/* ---- Making a WAL ----------------------------------------------------------------------- */

static void make_page(const struct fixture *f, uint32_t pgno, uint8_t flags,
                      uint16_t content, uint8_t *page)
{
    size_t at = (size_t)(pgno - 1) * FIXTURE_PAGE;

    memset(page, 0, FIXTURE_PAGE);
    if (pgno >= 1 && at + FIXTURE_PAGE <= f->db.n) {
        memcpy(page, f->db.p + at, FIXTURE_PAGE);
    }
    if ((flags & AS_IT_IS) == 0) {
        page[content % FIXTURE_PAGE] ^= (uint8_t)((content >> 9) + 1);
    }
    if ((flags & NO_WAL) != 0) {
        page[19] = 1;
    }
}

static size_t make_wal(const struct fixture *f, const uint8_t *data, size_t n,
                       uint8_t *wal)
{
    struct wal_header h = {.page_size = FIXTURE_PAGE,
                           .salt = {1, 2, 3, 4, 5, 6, 7, 8}};
    size_t at = WAL_HEADER_BYTES;
    uint32_t cksum[2];

    if (n < 2) {
        return 0;
    }
    h.big_endian = (data[0] & 1) != 0;
    h.sequence = data[1];
    wal_encode_header(&h, wal);
    memcpy(cksum, h.cksum, sizeof cksum);
    data += 2;
    n -= 2;
    for (uint32_t i = 0; i < FRAMES_MAX && n >= 8; i++, data += 8, n -= 8) {
        uint32_t pgno = load_u32(data);
        uint8_t flags = data[5];
        make_page(f, pgno, flags, load_u16(data + 6),
                  wal + at + WAL_FRAME_HEADER);
        wal_encode_frame(h.big_endian, h.salt, pgno, data[4],
                         wal + at + WAL_FRAME_HEADER, FIXTURE_PAGE, cksum,
                         wal + at);
        wal[at + 8] ^= (flags & WRONG_SALT) != 0;
        wal[at + 20] ^= (flags & WRONG_SUM) != 0;
        if ((flags & CUT) != 0) {
            return at;
        }
        if ((flags & HALF) != 0) {
            return at + FRAME_BYTES / 2;
        }
        at += FRAME_BYTES;
    }
    return at;
}

/* ---- The oracle --------------------------------------------------------------------------- */

struct oracle
{
    bool readable;
    bool compared; /* the rest is filled */
    struct wal_index_hdr hdr;
    uint32_t page_size;
    uint32_t n_pages;
    uint64_t checksum;
};

static void read_index(const char *dir, struct wal_index_hdr *hdr)
{
    char path[400];
    FILE *fp;

    snprintf(path, sizeof path, "%s/app.db-shm", dir);
    fp = fopen(path, "rb");
    REQUIRE(fp != NULL && fread(hdr, sizeof *hdr, 1, fp) == 1);
    fclose(fp);
}

/* The replica puts a database that is not in WAL mode back into it. It needs the pages only: a
 * schema format that SQLite does not know is no reason to refuse them. */
static int recover(sqlite3 *db, const char *dir)
{
    char mode[16], index[400];
    int rc = connection_query(db, "PRAGMA journal_mode", mode, sizeof mode);

    snprintf(index, sizeof index, "%s/app.db-shm", dir);
    if (rc == SQLITE_ERROR && access(index, F_OK) == 0) {
        return connection_query(db, "PRAGMA schema_version", NULL, 0);
    }
    if (rc == SQLITE_OK && strcmp(mode, "wal") != 0) {
        rc = connection_query(db, "PRAGMA journal_mode=WAL", mode, sizeof mode);
    }
    return rc == SQLITE_OK
               ? connection_query(db, "PRAGMA schema_version", NULL, 0)
               : rc;
}

/* A complete checkpoint leaves the content in the file, as long as it is. */
static void read_content(const char *dir, sqlite3 *db, struct oracle *o)
{
    char path[400], text[24];
    uint8_t *image;
    size_t n;
    FILE *fp;

    if (connection_query(db, "PRAGMA page_size", text, sizeof text) !=
            SQLITE_OK ||
        sqlite3_wal_checkpoint_v2(db, "main", SQLITE_CHECKPOINT_TRUNCATE, NULL,
                                  NULL) != SQLITE_OK) {
        return;
    }
    o->page_size = (uint32_t)atoi(text);
    snprintf(path, sizeof path, "%s/app.db", dir);
    fp = fopen(path, "rb");
    image = calloc(1, CONTENT_MAX);
    REQUIRE(fp != NULL && image != NULL);
    n = fread(image, 1, CONTENT_MAX, fp);
    REQUIRE(n < CONTENT_MAX && fclose(fp) == 0);
    o->n_pages = (uint32_t)((n + o->page_size - 1) / o->page_size);
    o->checksum = fixture_checksum(image, o->n_pages, o->page_size);
    o->compared = true;
    free(image);
}

static void ask_sqlite(const char *dir, struct oracle *o)
{
    char path[400];
    sqlite3 *db;

    memset(o, 0, sizeof *o);
    snprintf(path, sizeof path, "%s/app.db", dir);
    REQUIRE(connection_open(path, 0, &db) == SQLITE_OK);
    if (recover(db, dir) == SQLITE_OK) {
        o->readable = true;
        read_index(dir, &o->hdr);
        read_content(dir, db, o);
    }
    (void)sqlite3_close(db);
}

static void compare(const struct fixture *f, const struct oracle *o)
{
    struct replica r;
    int rc = replica_open(&r, f->dir, "app", 0);
    bool has_content = rc == FLO_OK && (r.state == REPLICA_GOOD ||
                                        r.state == REPLICA_SUSPECT);

    REQUIRE(rc == FLO_OK);
    REQUIRE(has_content == o->readable);
    if (has_content) {
        REQUIRE(r.wal_frames == o->hdr.mx_frame);
        REQUIRE(!o->compared || (r.page_size == o->page_size &&
                                 r.n_pages == o->n_pages &&
                                 r.position.checksum == o->checksum));
        REQUIRE(r.state != REPLICA_GOOD ||
                position_equal(r.position, f->at[0]) ||
                position_equal(r.position, f->at[1]));
    }
    replica_close(&r);
}

static void check_recovery(const struct fixture *f, const uint8_t *wal,
                           size_t n)
{
    char copy[300];
    struct oracle o;

    snprintf(copy, sizeof copy, "%s/copy", f->dir);
    (void)mkdir(copy, 0700);
    fixture_reset(f, copy);
    fixture_write(copy, "app.db-wal", wal, n);
    ask_sqlite(copy, &o);
    fixture_reset(f, f->dir);
    fixture_write(f->dir, "app.db-wal", wal, n);
    compare(f, &o);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    const struct fixture *f = fixture_get();
    uint8_t *wal;

    if (n < 1 || n > INPUT_MAX) {
        return 0;
    }
    if (data[0] == 2) {
        wal = malloc(WAL_HEADER_BYTES + FRAMES_MAX * FRAME_BYTES);
        REQUIRE(wal != NULL);
        n = make_wal(f, data + 1, n - 1, wal);
        check_header(wal, n < WAL_HEADER_BYTES ? n : WAL_HEADER_BYTES);
        check_recovery(f, wal, n);
        free(wal);
    } else if (data[0] == 1) {
        check_header(data + 1, n - 1);
        check_recovery(f, data + 1, n - 1);
    } else {
        check_index(data + 1, n - 1);
    }
    return 0;
}
