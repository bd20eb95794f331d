/* The index of page versions. Every page that it returns is compared with the model's, and it must
 * have each moment that a draft can be built for. */
#include <dirent.h>
#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#include "lib/base/error.h"
#include "lib/format/parcel.h"
#include "lib/format/txn_builder.h"
#include "lib/format/wal.h"
#include "lib/history/digest.h"
#include "lib/history/versions.h"
#include "tests/unit/past_model.h"

#define SEEDS 3
#define OK(call) assert_int_equal(call, FLO_OK)

static struct past *past;
static struct past_node node;
static char why[MOMENT_WHY_BYTES], path[TRACK_PATH_BYTES];

/* ---- Helpers ------------------------------------------------------------------------------- */

static void begin(uint64_t seed, unsigned n_steps, int64_t copy_every_s)
{
    past = past_new(seed);
    past_live(past, n_steps, 2 * SECOND_US);
    node_make(&node, past);
    node.recorder.policy.copy_every_us = copy_every_s * SECOND_US;
    images_in_memory = seed % 3 == 0 ? 1u << 16 : 7;
}

static void end(void)
{
    node_remove(&node);
    past_free(past);
}

static uint64_t txid_at(unsigned i)
{
    return past->steps[i].at.position.txid;
}

static int open_at(struct versions **v, uint64_t txid)
{
    return versions_open(v, node.dir, PAST_DB, past->steps[0].life, txid, why);
}

static const struct past_step *step_at(struct moment m)
{
    static const struct past_step empty;
    int i = past_find(past, m.position);

    assert_true(i >= 0 || m.position.txid == 0);
    return i >= 0 ? &past->steps[i] : &empty;
}

/* A read may fail, but never gives a wrong page. */
static int compare(struct page_source s, struct moment m)
{
    const struct past_step *model = step_at(m);
    uint8_t page[PAST_PAGE];
    int rc = FLO_OK;

    assert_int_equal(s.n_pages, model->n_pages);
    for (uint32_t i = 0; i < s.n_pages && (rc = s.read(s.data, i + 1, page)) == FLO_OK; i++) {
        assert_memory_equal(page, model->pages[i], PAST_PAGE);
    }
    return rc;
}

static int read_moment(uint64_t txid)
{
    struct versions *v;
    int rc = open_at(&v, txid);

    if (rc == FLO_OK) {
        assert_int_equal(versions_moment(v).position.txid, txid);
        rc = compare(versions_source(v), versions_moment(v));
        versions_close(v);
    }
    return rc;
}

static void check_written(const struct versions_step *s)
{
    const struct past_step *was = step_at(s->change.before), *is = step_at(s->change.after);
    size_t n = 0;

    for (uint32_t i = 0; i < is->n_pages; i++) {
        if (i >= was->n_pages || memcmp(was->pages[i], is->pages[i], PAST_PAGE) != 0) {
            assert_true(n < s->n_written && s->written[n++] == i + 1);
        }
    }
    assert_int_equal(n, s->n_written);
}

/* Step until that fails, and read the pages of one step in so many. */
static int follow(struct versions *v, unsigned one_in)
{
    for (;;) {
        struct position before = versions_moment(v).position;
        struct versions_step s;
        int rc = versions_next(v, &s);

        if (rc == FLO_OK && past_random() % one_in == 0 &&
            (rc = compare(s.after, s.change.after)) == FLO_OK) {
            rc = compare(s.before, s.change.before);
        }
        if (rc != FLO_OK) {
            return rc;
        }
        assert_true(position_equal(s.change.before.position, before));
        check_written(&s);
    }
}

static void assert_stops(struct versions *v, int rc, unsigned step)
{
    assert_int_equal(follow(v, 1), rc);
    assert_int_equal(versions_moment(v).position.txid, txid_at(step));
}

/* The open files whose paths have both texts. */
static unsigned count_open(const char *text, const char *also)
{
    DIR *d = opendir("/proc/self/fd");
    unsigned n = 0;

    assert_non_null(d);
    for (const struct dirent *e; (e = readdir(d)) != NULL;) {
        char target[TRACK_PATH_BYTES] = "";

        n += readlinkat(dirfd(d), e->d_name, target, sizeof target - 1) > 0 &&
             strstr(target, text) != NULL && strstr(target, also) != NULL;
    }
    closedir(d);
    return n;
}

static struct track listed(void)
{
    struct track t = {.dir = node.dir, .db = PAST_DB};

    OK(track_list(&t));
    return t;
}

/* Sets path. */
static struct track_file last_file(enum track_kind kind)
{
    struct track t = listed();
    struct track_file f = {0};

    for (size_t i = 0; i < t.n; i++) {
        f = t.files[i].kind == kind ? t.files[i] : f;
    }
    track_close(&t);
    assert_true(f.serial != 0);
    track_path(node.dir, PAST_DB, &f, path);
    return f;
}

static void flip(uint64_t bit)
{
    int fd = open(path, O_RDWR);
    uint8_t byte;

    OK(read_at(fd, &byte, 1, bit / 8));
    byte ^= (uint8_t)(1u << bit % 8);
    OK(write_at(fd, &byte, 1, bit / 8));
    close(fd);
}

/* ---- Tests --------------------------------------------------------------------------------- */

static void it_opens_at_each_moment_and_before_an_old_group(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        uint64_t whole = 0;

        begin(seed, 80, seed % 2 == 0 ? 20 : 3600);
        node_play(&node, 0, past->n, false);
        for (uint64_t txid = 1; txid <= txid_at(past->n - 1); txid++) {
            struct versions *v;
            struct moment m;

            whole = node_rewind(&node, by_txid(txid), txid, &m, why) == FLO_OK ? txid : whole;
            OK(open_at(&v, txid));
            assert_int_equal(versions_moment(v).position.txid, whole);
            OK(compare(versions_source(v), versions_moment(v)));
            assert_int_equal(follow(v, 40), FLO_BUSY);
            versions_close(v);
        }
        assert_int_equal(read_moment(whole + 1), FLO_BUSY);
        end();
    }
}

static void it_follows_a_growing_track_and_releases_trimmed_files(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct versions *v, *slow;

        begin(seed, 300, seed % 2 == 0 ? 20 : 3600);
        node.recorder.policy.window_us = 30 * SECOND_US;
        OK(open_at(&v, 0));
        OK(open_at(&slow, 0));
        for (unsigned i = 0; i < past->n; i++) {
            node_play(&node, i, i + 1, false);
            assert_stops(v, FLO_BUSY, i);
            if (i == 10) {
                assert_stops(slow, FLO_BUSY, i);
            }
        }
        assert_int_equal(follow(slow, 1), seed % 2 == 0 ? FLO_NOTFOUND : FLO_BUSY);
        versions_close(slow);
        assert_int_equal(count_open(TRACKS_DIRECTORY, "(deleted)"), 0);
        assert_in_range(count_open(node.dir, ""), 1, IMAGES_OPEN_FILES + 4);
        versions_close(v);
        assert_int_equal(count_open(node.dir, ""), 0);
        end();
    }
}

static void a_torn_frame_is_waited_for(void **state)
{
    struct versions *v;
    uint64_t bytes;

    (void)state;
    begin(1, 30, 3600);
    node_play(&node, 0, 30, false);
    bytes = last_file(TRACK_START).bytes;
    OK(truncate(path, (off_t)bytes - 9));
    OK(open_at(&v, 0));
    assert_stops(v, FLO_BUSY, 28);
    node_restart(&node);
    node_play(&node, 0, 30, true);
    node_round(&node, 29);
    assert_stops(v, FLO_BUSY, 29);
    versions_close(v);
    end();
}

static void a_new_run_is_entered_only_at_the_same_position(void **state)
{
    (void)state;
    for (unsigned last = 29; last <= 39; last += 10) {
        struct versions *v;
        uint64_t txid;

        begin(2, 30, 3600);
        past_live(past, 40, SECOND_US);
        past_live(past, 60, SECOND_US);
        node_play(&node, 0, 30, false);
        OK(open_at(&v, 0));
        node.recorder.policy.most_bytes = 0; /* so that no run begins here */
        node_show(&node, 39);
        node.recorder.policy.most_bytes = node.recorder.policy.share_bytes;
        node_show(&node, last);
        OK(recorder_begin_copy(&node.recorder, PAST_DB, &txid)); /* and it never ends */
        node_play(&node, last + 1, 60, false);
        assert_true(last_file(TRACK_START).serial > 1);
        assert_stops(v, last == 29 ? FLO_BUSY : FLO_NOTFOUND, last == 29 ? 59 : 29);
        assert_int_equal(read_moment(txid_at(38)), last == 29 ? FLO_OK : FLO_NOTFOUND);
        assert_int_equal(read_moment(txid_at(59)), last == 29 ? FLO_OK : FLO_BUSY);
        versions_close(v);
        end();
    }
}

static void a_parcel_is_waited_for_until_the_recorder_gives_up(void **state)
{
    struct versions *v, *other;
    char away[128];
    uint32_t serial;

    (void)state;
    begin(1, 100, 3600);
    node_play(&node, 0, 100, false);
    serial = last_file(TRACK_PARCEL).serial;
    snprintf(away, sizeof away, "%s/away", node.dir);
    OK(rename(path, away));
    OK(open_at(&v, 0));
    OK(open_at(&other, 0));
    assert_int_equal(follow(v, 1), FLO_BUSY);
    OK(compare(versions_source(v), versions_moment(v)));
    recorder_distrust(&node.recorder, PAST_DB, serial);
    assert_int_equal(follow(other, 1), FLO_NOTFOUND);
    OK(rename(away, path));
    assert_stops(v, FLO_BUSY, 99);
    versions_close(v);
    versions_close(other);
    end();
}

static void a_life_ends_at_its_drop(void **state)
{
    struct versions *first, *second;

    (void)state;
    begin(1, 30, 10);
    past_drop(past);
    past_live(past, 90, SECOND_US);
    node_play(&node, 0, 31, false);
    OK(versions_open(&second, node.dir, PAST_DB, past->steps[31].life, 0, why));
    assert_stops(second, FLO_BUSY, 30);
    node_play(&node, 31, 90, false);
    OK(open_at(&first, 0));
    assert_stops(first, FLO_STALE, 29);
    assert_stops(second, FLO_BUSY, 89);
    assert_int_equal(read_moment(txid_at(89)), FLO_NOTFOUND);
    versions_close(first);
    versions_close(second);
    end();
}

/* Also damage that appears after a file was indexed. For a copy, the base before it will do. */
static void damage_never_gives_a_wrong_page(void **state)
{
    unsigned n_refused = 0;
    struct track t;

    (void)state;
    begin(4, 70, 20);
    node_play(&node, 0, 70, false);
    t = listed();
    for (const struct track_file *f = t.files; f < t.files + t.n; f++) {
        for (unsigned n = 0; n < 40 && f->bytes > 0; n++) {
            uint64_t bit = past_random() % (8 * (n < 15 && f->bytes > 100 ? 100 : f->bytes));
            uint64_t txid = txid_at((unsigned)(past_random() % 70));
            struct versions *v;
            struct moment m;
            int rc;

            track_path(node.dir, PAST_DB, f, path);
            OK(open_at(&v, txid));
            flip(bit);
            rc = compare(versions_source(v), versions_moment(v));
            n_refused += rc == FLO_CORRUPT && strstr(why, strrchr(path, '/')) != NULL;
            if (f->kind == TRACK_COPY || f->kind == TRACK_HASHES) {
                OK(rc);
                assert_stops(v, FLO_BUSY, 69);
            }
            if (read_moment(txid) != FLO_OK) {
                assert_int_not_equal(node_rewind(&node, by_txid(txid), txid, &m, why), FLO_OK);
            }
            flip(bit);
            versions_close(v);
        }
    }
    assert_true(n_refused > 0);
    track_close(&t);
    end();
}

static void a_copy_without_hashes_is_verified_whole(void **state)
{
    struct track_file f;
    struct track t;
    struct copy c;

    (void)state;
    begin(4, 70, 20);
    node_play(&node, 0, 70, false);
    t = listed();
    f = last_file(TRACK_COPY);
    flip(8 * f.bytes - 1);
    OK(copy_open(&c, &t, &f));
    copy_close(&c);
    last_file(TRACK_HASHES);
    OK(unlink(path));
    assert_int_equal(copy_open(&c, &t, &f), FLO_CORRUPT);
    copy_close(&c);
    flip(8 * last_file(TRACK_COPY).bytes - 1);
    OK(copy_open(&c, &t, &f));
    copy_close(&c);
    track_close(&t);
    end();
}

static void a_digest_stands_for_its_segment_unless_it_is_damaged(void **state)
{
    unsigned n_unread = 0;
    struct track t;

    (void)state;
    begin(5, 200, 10);
    node_play(&node, 0, 200, false);
    t = listed();
    for (const struct track_file *f = t.files; f < t.files + t.n; f++) {
        if (f->kind == TRACK_COPY) {
            OK(unlink(track_path(node.dir, PAST_DB, f, path)));
        } else if (track_is_segment(f)) {
            digest_write(node.dir, PAST_DB, *f);
        }
    }
    for (unsigned i = 0; i < 200; i++) {
        OK(read_moment(txid_at(i)));
    }
    OK(track_list(&t));
    for (const struct track_file *f = t.files; f < t.files + t.n; f++) {
        if (f->kind == TRACK_DIGEST) {
            track_path(node.dir, PAST_DB, track_segment_from(&t, f->serial), path);
            flip((uint64_t)8 * SEGMENT_HEADER);
            n_unread += read_moment(txid_at(199)) == FLO_OK;
            flip((uint64_t)8 * SEGMENT_HEADER);
            track_path(node.dir, PAST_DB, f, path);
            flip(past_random() % (8 * f->bytes));
            OK(read_moment(txid_at(199)));
        }
    }
    assert_true(n_unread > 3);
    track_close(&t);
    end();
}

/* ---- A large parcel ------------------------------------------------------------------------ */

#define LARGE_PAGES 16500 /* of 64 KiB, so the lock page is among them */

static const uint8_t *large_page(uint32_t pgno)
{
    static uint8_t page[PAGE_BYTES_MAX];

    for (uint32_t i = 0; i < 256; i += 4) {
        store_u32(page + i, pgno == wal_lock_page(sizeof page) ? 0 : (pgno + i * i) * 2654435761u);
    }
    return page;
}

static void record_large_parcel(void)
{
    struct record head = {
        .db = PAST_DB, .txid = 1, .commit_id = 1, .page_size = PAGE_BYTES_MAX, .n_pages = LARGE_PAGES};
    struct parcel parcel = {0};
    struct txn_builder b;
    uint8_t entry[256];

    OK(txn_builder_init(&b, &head, UINT64_MAX));
    txn_builder_use_parcel(&b, &parcel, node.dir);
    for (uint32_t pgno = 1; pgno <= LARGE_PAGES; pgno++) {
        if (pgno != wal_lock_page(PAGE_BYTES_MAX)) {
            OK(txn_builder_page(&b, pgno, large_page(pgno), NULL));
        }
    }
    OK(txn_builder_finish(&b, 1));
    entry_head(b.records->data, b.records->len, 1, ENTRY_FORMAT_TIME - 1, entry);
    memcpy(entry + ENTRY_HEADER, b.records->data, b.records->len);
    recorder_entry(&node.recorder, &(struct log_entry){3, past->steps[0].life, PAST_BEGIN_US, 0, false},
                   entry, ENTRY_HEADER + b.records->len);
    recorder_flush(&node.recorder, NULL);
    txn_builder_close(&b);
    parcel_close(&parcel);
}

/* Returns how many reads failed; -1 if the opening did. */
static int read_large(uint32_t stride)
{
    static uint8_t page[PAGE_BYTES_MAX];
    struct versions *v;
    int n_failed = 0;

    if (open_at(&v, 1) != FLO_OK) {
        return -1;
    }
    for (uint32_t pgno = 1; pgno <= LARGE_PAGES; pgno += stride) {
        struct page_source s = versions_source(v);
        int rc = s.read(s.data, pgno, page);

        assert_true(rc == FLO_CORRUPT || memcmp(page, large_page(pgno), sizeof page) == 0);
        n_failed += rc != FLO_OK;
    }
    versions_close(v);
    return n_failed;
}

static void a_large_parcel_is_read_only_where_needed_and_verified_there(void **state)
{
    uint8_t header[ENTRY_HEADER];
    uint64_t second;
    int fd;

    (void)state;
    begin(1, 1, 3600);
    images_in_memory = 5000;
    record_large_parcel();
    assert_int_equal(read_large(1), 0);
    last_file(TRACK_PARCEL);
    fd = open(path, O_RDONLY);
    OK(read_at(fd, header, sizeof header, 0));
    close(fd);
    second = load_u32(header + 4);
    for (uint64_t byte = second + ENTRY_HEADER; byte < second + 128; byte += 4) {
        flip(8 * byte);
        assert_int_not_equal(read_large(1000), 0);
        flip(8 * byte);
    }
    flip(8 * (second + 5000));
    assert_in_range(read_large(1000), 1, 3);
    end();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(it_opens_at_each_moment_and_before_an_old_group),
        cmocka_unit_test(it_follows_a_growing_track_and_releases_trimmed_files),
        cmocka_unit_test(a_torn_frame_is_waited_for),
        cmocka_unit_test(a_new_run_is_entered_only_at_the_same_position),
        cmocka_unit_test(a_parcel_is_waited_for_until_the_recorder_gives_up),
        cmocka_unit_test(a_life_ends_at_its_drop),
        cmocka_unit_test(damage_never_gives_a_wrong_page),
        cmocka_unit_test(a_copy_without_hashes_is_verified_whole),
        cmocka_unit_test(a_digest_stands_for_its_segment_unless_it_is_damaged),
        cmocka_unit_test(a_large_parcel_is_read_only_where_needed_and_verified_there),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
