/* What the history and the archive read from outside. The first byte says what the rest is:
 *
 *   0  a moment       what is taken can be written down and read again, the same
 *   1  a URL          what is taken names a directory or a bucket, and has no password or control character
 *   2  a file of keys they are fit for a header
 *   3  S3's XML       every key fits, and a listing is accepted only if it is whole; as a
 *                     Content-Range, only if it begins with the file
 *   4  a folder       a database has exactly one, and a roster one name
 *   5  an LTX file    a draft comes to a moment only with that moment's checksum
 *   6  a segment      the same for its changes; the hashes of its frames are put right. The index
 *                     has the same pages as the draft, also by way of a digest, and takes the entries
 *                     as a parcel, too
 *   7  a record       with its hash put right, a label or a roster is written and read again, the same
 *   8  a digest       after its length in two bytes, and before its segment. With its hash put right,
 *                     each page is read or called damaged */
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/archive/roster.h"
#include "lib/archive/s3_answer.h"
#include "lib/archive/s3_verdict.h"
#include "lib/base/error.h"
#include "lib/history/digest.h"
#include "lib/history/versions.h"
#include "tests/fuzz/fuzz.h"

#define NOW_US (1800000000 * SECOND_US)
#define DRAFT_MAX (4u << 20)
#define DIGEST_HEADER 32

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
        REQUIRE(u.endpoint[0] == '\0' || strpbrk(strstr(u.endpoint, "://") + 3, "@?#% ") == NULL);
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
    r = (struct s3_request){.method = "GET", .expects = S3_FILE, .status = 206, .peek_bytes = 100, .body = r.body};
    snprintf(r.content_range, sizeof r.content_range, "%s", text);
    if (s3_verdict(&store, &r, "there", &failure) == FLO_OK) {
        const char *size = strchr(r.content_range, '/');

        REQUIRE(size == NULL || strspn(size + 1, "0123456789") == 0 || strncasecmp(text, "bytes 0-", 8) == 0);
    }
}

static void check_folder(const char *text)
{
    char db[DB_NAME_MAX + 1], folder[TRACK_FOLDER_BYTES], escaped[LINE_NAME_BYTES];

    if (track_database(text, db)) {
        track_folder(db, folder);
        REQUIRE(db_name_valid(db) && strcmp(folder, text) == 0 && strchr(text, '/') == NULL);
    }
    if (db_name_valid(text)) {
        track_folder(text, folder);
        REQUIRE(strlen(folder) <= NAME_MAX && track_database(folder, db) && strcmp(db, text) == 0);
        track_escape(text, folder);
        REQUIRE(strpbrk(folder, "/~") == NULL);
        REQUIRE(track_unescape(line_escape(text, false, escaped), db) && strcmp(db, text) == 0);
        REQUIRE(track_unescape(line_escape(text, true, escaped), db) && strcmp(db, text) == 0);
    }
}

static const char *listed_name;

static int list_one(struct store *s, const struct store_key *key, store_found *found, void *data)
{
    (void)s, (void)key;
    return found(data, listed_name, 1);
}

static void check_roster_name(const char *text)
{
    static const struct store_methods methods = {.list = list_one};
    static struct store store = {.methods = &methods};
    struct roster_names names;

    listed_name = text;
    REQUIRE(rosters_list(&store, &names) == FLO_OK);
    REQUIRE(names.n == 0 || strcmp(roster_key(names.of[0]).name, text) == 0);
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

/* ---- A track on the disk, with one file at a time ---- */

static char dir[] = "/tmp/flotilla-fuzz-XXXXXX", path[TRACK_PATH_BYTES];
static const struct track track = {.dir = dir, .db = "app"};
static const char *const folders[] = {"", HISTORY_DIRECTORY, TRACKS_DIRECTORY, TRACKS_DIRECTORY "/app.db"};

static void remove_track(void)
{
    unlink(path);
    for (unsigned i = 4; i-- > 0;) {
        snprintf(path, sizeof path, "%s/%s", dir, folders[i]);
        rmdir(path);
    }
}

static void put_file(const struct track_file *f, const uint8_t *bytes, size_t n)
{
    int fd;

    if (path[0] == '\0') {
        REQUIRE(mkdtemp(dir) != NULL && atexit(remove_track) == 0);
        for (unsigned i = 1; i < 4; i++) {
            snprintf(path, sizeof path, "%s/%s", dir, folders[i]);
            REQUIRE(mkdir(path, 0700) == 0);
        }
    }
    unlink(path);
    fd = open(track_path(dir, track.db, f, path), O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    REQUIRE(write_at(fd, bytes, n, 0) == FLO_OK && close(fd) == 0);
}

static bool is_in_draft(const struct draft *d, uint32_t pgno, const uint8_t *page)
{
    static uint8_t expected[PAGE_BYTES_MAX];

    return read_at(d->fd, expected, d->page_size, (uint64_t)(pgno - 1) * d->page_size) == FLO_OK &&
           memcmp(page, expected, d->page_size) == 0;
}

/* d, unless it is NULL, has the same pages. */
static void check_source(struct page_source s, const struct draft *d)
{
    static uint8_t page[PAGE_BYTES_MAX];

    for (uint32_t i = 0; i < s.n_pages; i++) {
        if (s.read(s.data, i + 1, page) == FLO_OK && d != NULL) {
            REQUIRE(is_in_draft(d, i + 1, page));
        }
    }
}

static void check_versions(const struct draft *d, bool is_draft_whole)
{
    char why[MOMENT_WHY_BYTES];
    struct versions_step s;
    struct versions *v;

    if (versions_open_in(&v, dir, track.db, 1, 0, why) != FLO_OK) {
        return;
    }
    while (versions_next(v, &s) == FLO_OK) {
        bool is_same = is_draft_whole && position_equal(s.change.after.position, d->at.position);

        check_source(s.before, NULL);
        check_source(s.after, is_same ? d : NULL);
    }
    versions_close(v);
}

/* Of the entries in a segment. Overwrites p. */
static void check_parcel(uint8_t *p, size_t n)
{
    static uint8_t page[PAGE_BYTES_MAX];
    struct change c = {.has_parcel = true, .parcel = {.serial = 1, .kind = TRACK_PARCEL}};
    const struct track_file birth = {.serial = 1};
    char why[MOMENT_WHY_BYTES];
    struct segment_frame f;
    struct page_index x;

    for (size_t at = SEGMENT_HEADER + SEGMENT_FRAME_HEADER; at + ENTRY_HEADER <= n;) {
        size_t len = load_u32(p + at + 4) < n - at ? load_u32(p + at + 4) : n - at;

        memmove(p + c.parcel.bytes, p + at, len);
        c.parcel.bytes += len;
        at += len + SEGMENT_FRAME_HEADER;
    }
    if (c.parcel.bytes < ENTRY_HEADER || load_u32(p + 4) > c.parcel.bytes ||
        segment_decode_entry(p, load_u32(p + 4), &f) != FLO_OK || f.first.kind != RECORD_TRANSACTION) {
        return;
    }
    c.parcel.number = f.first.commit_id;
    c.n_pages = f.first.n_pages;
    put_file(&c.parcel, p, c.parcel.bytes);
    REQUIRE(page_index_open(&x, &track, &birth, why) == FLO_OK);
    x.page_size = f.first.page_size;
    if (page_index_commit(&x, &birth, &c) == FLO_OK) {
        for (uint32_t pgno = 1; pgno <= c.n_pages; pgno++) {
            int rc = page_index_read(&x, SIDE_AFTER, pgno, page);

            REQUIRE(rc == FLO_OK || rc == FLO_CORRUPT);
        }
    }
    page_index_close(&x);
}

static const char *digest_path(char out[TRACK_PATH_BYTES])
{
    return track_path(dir, track.db, &(struct track_file){.serial = 1, .kind = TRACK_DIGEST}, out);
}

/* Uses and removes the digest of n bytes beside the segment. d, unless it is NULL, has the same pages. */
static void use_digest(size_t n, const struct draft *d)
{
    static uint8_t page[PAGE_BYTES_MAX];
    struct track_file files[] = {{.serial = 1}, {.serial = 1, .kind = TRACK_DIGEST, .bytes = n}};
    const struct track t = {dir, track.db, files, 2};
    char why[MOMENT_WHY_BYTES], file[TRACK_PATH_BYTES];
    uint8_t head[DIGEST_HEADER];
    struct page_index x;
    int fd = open(digest_path(file), O_RDONLY | O_CLOEXEC);

    REQUIRE(read_at(fd, head, sizeof head, 0) == FLO_OK && close(fd) == 0);
    REQUIRE(page_index_open(&x, &t, files, why) == FLO_OK);
    if (digest_apply(&x, files, load_u64(head + 8), load_u64(head + 16)) == FLO_OK) {
        REQUIRE(d == NULL || x.n_pages[SIDE_AFTER] == d->n_pages);
        for (uint32_t pgno = 1; pgno <= x.n_pages[SIDE_AFTER]; pgno++) {
            int rc = page_index_read(&x, SIDE_AFTER, pgno, page);

            REQUIRE(rc == FLO_CORRUPT || (rc == FLO_OK && (d == NULL || is_in_draft(d, pgno, page))));
        }
    }
    page_index_close(&x);
    REQUIRE(unlink(file) == 0);
}

/* Overwrites the digest's hash. */
static void check_digest(uint8_t *p, size_t n)
{
    size_t len = n >= 2 ? load_u16_be(p) : 0;
    char file[TRACK_PATH_BYTES];

    if (len < DIGEST_HEADER || len > n - 2) {
        return;
    }
    p += 2;
    store_u64(p, XXH3_64bits(p + 8, len - 8));
    put_file(&(struct track_file){.serial = 1}, p + len, n - 2 - len);
    REQUIRE(write_unsynced(digest_path(file), p, len) == FLO_OK);
    use_digest(len, NULL);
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
    size_t digest_bytes;
    int rc = FLO_OK;

    buf_init(&r.records, DRAFT_MAX);
    input_init(&r.segment.in, dup(fd), SEGMENT_HEADER);
    while (replay_next(&r) == FLO_OK && (rc = replay_apply(&r, d)) == FLO_OK) {
        REQUIRE(r.change.after.position.txid > r.change.before.position.txid);
        check_draft(d);
    }
    replay_close(&r);
    check_versions(d, rc == FLO_OK);
    digest_bytes = digest_write(dir, track.db, file);
    if (digest_bytes > 0) {
        use_digest(digest_bytes, rc == FLO_OK && d->n_pages > 0 ? d : NULL);
    }
}

static void check_file(uint8_t *bytes, size_t n, bool is_segment)
{
    int fd = memfd_create("input", MFD_CLOEXEC);
    struct draft d;

    if (is_segment) {
        put_hashes_right(bytes, n);
        put_file(&(struct track_file){.serial = 1}, bytes, n);
    }
    REQUIRE(write_at(fd, bytes, n, 0) == FLO_OK && draft_open(&d, "/tmp") == FLO_OK);
    d.max_bytes = DRAFT_MAX;
    (is_segment ? check_segment : check_ltx)(fd, &d);
    if (is_segment) {
        check_parcel(bytes, n);
    }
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
    switch (data[0] % 9) {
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
            check_roster_name(text);
            break;
        case 7:
            check_record(text);
            break;
        case 8:
            check_digest((uint8_t *)text, n);
            break;
        default:
            check_file((uint8_t *)text, n, data[0] % 9 == 6);
    }
    free(text);
    return 0;
}
