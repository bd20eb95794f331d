/* What the history and the archive read from outside. The first byte says what the rest is:
 *
 *   0  a moment       what is taken can be written down and read again, the same
 *   1  a URL          what is taken names a directory or a bucket, and has no password or control character
 *   2  a file of keys they are fit for a header
 *   3  S3's XML       every key fits, and a listing is accepted only if it is whole
 *   4  a folder       a database has exactly one
 *   5  an LTX file    a draft comes to a moment only with that moment's checksum
 *   6  a segment      the same for its changes; the hashes of its frames are put right
 *   7  a record       with its hash put right, a label or a roster is written and read again, the same */
#include <inttypes.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#include "archive/roster.h"
#include "archive/s3_answer.h"
#include "archive/s3_verdict.h"
#include "core/error.h"
#include "history/replay.h"
#include "tests/fuzz/fuzz.h"

#define NOW_US (1800000000 * SECOND_US)
#define DRAFT_MAX (4u << 20)

static void check_moment(const char *text)
{
    char again[MOMENT_TIME_BYTES];
    struct moment_wanted w, same;

    if (moment_parse(text, NOW_US, &w) == NULL && !w.by_txid && w.time_us != INT64_MAX) {
        REQUIRE(w.time_us >= 0 && w.now_us == NOW_US);
        REQUIRE(w.time_us <= NOW_US + CLOCKS_DIFFER_US || strpbrk(text, ".,") != NULL);
        REQUIRE(moment_parse(moment_time(w.time_us, again), NOW_US, &same) == NULL);
        REQUIRE(!same.by_txid && same.time_us == w.time_us);
        REQUIRE(moment_parse(moment_exact_time(w.time_us, again), NOW_US, &same) == NULL);
        REQUIRE(!same.by_txid && same.time_us == w.time_us);
    }
}

static void check_url(const char *text)
{
    struct archive_url u;

    if (archive_url_parse(text, &u) == NULL) {
        REQUIRE(u.is_s3 ? u.bucket[0] != '\0' : u.path[0] == '/');
        REQUIRE(strpbrk(u.path, "\r\n") == NULL && strpbrk(u.bucket, "@/?# ") == NULL);
        REQUIRE(u.endpoint[0] == '\0' || strpbrk(strstr(u.endpoint, "://") + 3, "@/?# ") == NULL);
    }
}

static void check_keys(char *text)
{
    static struct archive_keys k;

    if (archive_keys_parse(&k, text) == FLO_OK) {
        REQUIRE(k.id[0] != '\0' && k.secret[0] != '\0');
        REQUIRE(strpbrk(k.id, "\r\n ") == NULL && strpbrk(k.token, "\r\n ") == NULL);
    }
}

static int take_key(void *data, const char *name, uint64_t bytes)
{
    (void)data;
    (void)bytes;
    REQUIRE(name[0] != '\0' && strlen(name) < S3_TEXT_BYTES);
    return FLO_OK;
}

static void check_answer(char *text, size_t n)
{
    static const struct archive_keys keys = {.id = "id", .secret = "secret"};
    static struct store store = {.keys = &keys};
    static struct s3_answer answer;
    struct s3_request r = {.method = "GET", .expects = S3_LISTING, .status = 200};
    enum s3_failure failure;
    int rc = s3_answer_parse(text, n, take_key, NULL, &answer);

    r.body = (struct buf){.data = (uint8_t *)text, .len = n};
    if (s3_verdict(&store, &r, "there", &failure) == FLO_OK) {
        REQUIRE(rc == FLO_OK && (!answer.is_truncated || answer.next[0] != '\0'));
    }
}

static void check_folder(const char *text)
{
    char db[DB_NAME_MAX + 1], folder[TRACK_FOLDER_BYTES], escaped[LINE_NAME_BYTES];

    if (track_database(text, db)) {
        track_folder(db, folder);
        REQUIRE(db_name_valid(db) && strcmp(folder, text) == 0 && strpbrk(text, "/~") == NULL);
    }
    if (db_name_valid(text)) {
        track_folder(text, folder);
        REQUIRE(track_database(folder, db) && strcmp(db, text) == 0);
        REQUIRE(track_unescape(line_escape(text, escaped), db) && strcmp(db, text) == 0);
    }
}

/* False: it is neither a label nor a roster. */
static bool rewrite_record(const char *record, char out[RECORD_MAX])
{
    FILE *f = fmemopen(out, RECORD_MAX, "w");
    char db[DB_NAME_MAX + 1];
    struct roster roster;
    struct label label;
    struct jumps jumps;
    bool is_taken = label_parse(record, db, &label, &jumps);

    REQUIRE(f != NULL);
    if (is_taken) {
        REQUIRE(db_name_valid(db) && label_print(f, db, &label, &jumps));
    } else {
        is_taken = roster_parse(record, &roster) && roster_print(f, &roster);
    }
    REQUIRE(fclose(f) == 0);
    return is_taken;
}

static void check_record(const char *text)
{
    char record[RECORD_MAX], once[RECORD_MAX], twice[RECORD_MAX];

    snprintf(record, sizeof record, "%s %016" PRIx64 "\n", text, XXH3_64bits(text, strlen(text)));
    if (rewrite_record(record, once)) {
        REQUIRE(rewrite_record(once, twice) && strcmp(once, twice) == 0);
    }
}

static void check_draft(const struct draft *d)
{
    static uint8_t page[65536];
    uint64_t checksum = 0;

    for (uint32_t pgno = 1; pgno <= d->n_pages; pgno++) {
        REQUIRE(read_at(d->fd, page, d->page_size, (uint64_t)(pgno - 1) * d->page_size) == FLO_OK);
        checksum ^= page_hash(pgno, page, d->page_size);
    }
    REQUIRE(checksum == d->at.position.checksum);
}

static void check_ltx(int fd, struct draft *d)
{
    static uint8_t page[65536];
    struct ltx_head head;
    uint64_t *offsets;

    if (draft_apply_ltx(d, fd) == FLO_OK) {
        check_draft(d);
    }
    if (ltx_read_head(fd, &head) == FLO_OK && ltx_read_index(fd, &head, &offsets) == FLO_OK) {
        int rc = ltx_read_page(fd, offsets[head.n_pages - 1], head.page_size, page);

        REQUIRE(rc == FLO_OK || rc == FLO_CORRUPT);
        free(offsets);
    }
}

static void put_hashes_right(uint8_t *p, size_t n)
{
    for (size_t at = SEGMENT_HEADER; at + SEGMENT_FRAME_HEADER + ENTRY_HEADER <= n;) {
        uint8_t *entry = p + at + SEGMENT_FRAME_HEADER, both[16 + ENTRY_HEADER];
        size_t len = load_u32(entry + 4);

        if (len < ENTRY_HEADER || len > n - at - SEGMENT_FRAME_HEADER) {
            return;
        }
        store_u64(entry + 16, XXH3_64bits(entry + ENTRY_HEADER, len - ENTRY_HEADER));
        memcpy(both, p + at, 16);
        memcpy(both + 16, entry, ENTRY_HEADER);
        store_u64(p + at + 16, XXH3_64bits(both, sizeof both));
        at += SEGMENT_FRAME_HEADER + len;
    }
}

static void check_segment(int fd, struct draft *d)
{
    struct track_file file = {.serial = 1};
    const struct track t = {.dir = "/nonexistent", .db = "app", .files = &file, .n = 1};
    char why[MOMENT_WHY_BYTES];
    struct replay r = {.track = &t, .file = file, .why = why};

    buf_init(&r.records, DRAFT_MAX);
    input_init(&r.segment.in, dup(fd), SEGMENT_HEADER);
    while (replay_next(&r) == FLO_OK && replay_apply(&r, d) == FLO_OK) {
        REQUIRE(r.change.after.position.txid > r.change.before.position.txid);
        check_draft(d);
    }
    replay_close(&r);
}

static void check_file(uint8_t *bytes, size_t n, bool is_segment)
{
    int fd = memfd_create("input", MFD_CLOEXEC);
    struct draft d;

    if (is_segment) {
        put_hashes_right(bytes, n);
    }
    REQUIRE(write_at(fd, bytes, n, 0) == FLO_OK && draft_open(&d, "/tmp") == FLO_OK);
    d.max_bytes = DRAFT_MAX;
    (is_segment ? check_segment : check_ltx)(fd, &d);
    draft_close(&d);
    close(fd);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    char *text = n > 0 ? calloc(1, n) : NULL;

    if (text == NULL) {
        return 0;
    }
    memcpy(text, data + 1, --n);
    switch (data[0] % 8) {
        case 0:
            check_moment(text);
            break;
        case 1:
            check_url(text);
            break;
        case 2:
            check_keys(text);
            break;
        case 3:
            check_answer(text, n);
            break;
        case 4:
            check_folder(text);
            break;
        case 7:
            check_record(text);
            break;
        default:
            check_file((uint8_t *)text, n, data[0] % 8 == 6);
    }
    free(text);
    return 0;
}
