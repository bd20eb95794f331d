/* Raft's journal against a model in memory: whatever was written is there after a restart,
 * a torn end is cut, a broken frame that was whole is named, and what is not needed goes.
 * tests/crash/test_journal_crash.c ends it at every system call. */
#include <dirent.h>
#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#include "lib/base/error.h"
#include "daemon/raft/begin.h"
#include "tests/unit/journal_model.h"
#include "tests/unit/seed.h"

#define FILE_BYTES (1u << 20) /* smaller than usual: the tests open them often */
#define SECTOR 512
#define FRAMES_MAX 600

static char dir[64];

static int set_up(void **state)
{
    (void)state;
    snprintf(dir, sizeof dir, "/tmp/flo-journal-XXXXXX");
    return mkdtemp(dir) == NULL;
}

static int tear_down(void **state)
{
    char command[100];

    (void)state;
    snprintf(command, sizeof command, "rm -r %s*", dir); /* what was set aside, too */
    return system(command);
}

static unsigned n_files(char newest[300])
{
    struct dirent **list;
    int n = scandir(dir, &list, NULL, alphasort);
    unsigned count = 0;

    for (int i = 0; i < n; i++) {
        if (strncmp(list[i]->d_name, "journal-", 8) == 0) {
            count++;
            snprintf(newest, 300, "%s/%.200s", dir, list[i]->d_name);
        }
        free(list[i]);
    }
    free(list);
    return count;
}

static void begin(struct journal *j, struct model *m, uint64_t file_bytes)
{
    struct journal_content none;

    model_begin(m);
    assert_int_equal(journal_open(j, dir, &none), FLO_NOTFOUND);
    journal_close(j);
    none.term = 1;
    assert_int_equal(journal_create(j, dir, &none), FLO_OK);
    assert_int_equal(ftruncate(j->end.fd, (off_t)file_bytes), 0);
    j->file_bytes = file_bytes;
}

static void change(struct journal *j, struct model *m, void (*how)(struct model *, struct change *))
{
    struct change c;

    how(m, &c);
    assert_int_equal(change_do(j, &c), FLO_OK);
    change_free(&c);
}

static void open_again(struct journal *j, const struct model *m)
{
    uint64_t file_bytes = j->file_bytes;
    struct journal_content c;
    int rc;

    journal_close(j);
    rc = journal_open(j, dir, &c);
    if (rc != FLO_OK) {
        fail_msg("%d: %s", rc, j->errmsg);
    }
    assert_true(model_is(m, &c));
    journal_content_free(&c);
    j->file_bytes = file_bytes;
}

static void test_what_was_written_is_there(void **state)
{
    static struct model m;
    struct journal j;
    char newest[300];

    (void)state;
    begin(&j, &m, FILE_BYTES);
    for (unsigned i = 0; i < 3000; i++) {
        change(&j, &m, model_change);
        if (model_random(60) == 0) {
            open_again(&j, &m);
        }
        if (model_random(100) == 0) {
            assert_int_equal(journal_prepare(j.dir, FILE_BYTES), FLO_OK);
        }
    }
    change(&j, &m, model_install);
    open_again(&j, &m);
    assert_true(n_files(newest) <= 2);
    journal_close(&j);
}

/* Each file begins with the snapshot, and that of many databases is longer than a file. */
static void test_a_large_snapshot_is_not_written_with_every_entry(void **state)
{
    static char manifest[4 * FILE_BYTES], entry[32768];
    static struct model m;
    const struct raft_entry e = {.term = 1, .type = RAFT_COMMAND, .buf = {entry, sizeof entry}};
    struct raft_buffer data = {manifest, sizeof manifest};
    struct raft_snapshot s = {.index = 1, .term = 1, .configuration_index = 1, .bufs = &data,
                              .n_bufs = 1};
    struct journal j;
    char newest[300];

    (void)state;
    begin(&j, &m, FILE_BYTES);
    raft_configuration_init(&s.configuration);
    assert_int_equal(raft_configuration_add(&s.configuration, 1, "a", RAFT_VOTER), 0);
    assert_int_equal(journal_snapshot(&j, &s, 2), FLO_OK);
    for (size_t bytes = 0; bytes < 4 * sizeof manifest; bytes += sizeof entry) {
        assert_int_equal(journal_append(&j, j.next, &(struct journal_run){&e, 1}, 1), FLO_OK);
        assert_true(j.end.file <= 6);
    }
    assert_in_range(n_files(newest), 2, 6);
    raft_configuration_close(&s.configuration);
    journal_close(&j);
}

/* The last write may end anywhere; all before it is there. */
static void test_a_torn_end_is_cut(void **state)
{
    static struct model before, m;
    struct journal j;
    char newest[300];

    (void)state;
    begin(&j, &m, FILE_BYTES);
    for (unsigned i = 0; i < 300; i++) {
        uint64_t at = j.end.at, file = j.end.file;
        uint32_t n;
        int fd;

        before = m;
        change(&j, &m, model_change);
        if (j.end.file != file) {
            continue;
        }
        n = (uint32_t)(j.end.at - at);
        n_files(newest);
        fd = open(newest, O_RDWR);
        if (model_random(2) == 0) {
            assert_int_equal(ftruncate(fd, (off_t)(at + model_random(n))), 0);
        } else { /* a part of it is missing, and what is behind is there */
            static const uint8_t junk[8] = "missing";
            uint64_t from = at + model_random(n - 8) / 8 * 8;
            assert_int_equal(pwrite(fd, junk, 8, (off_t)from), 8);
        }
        close(fd);
        m = before;
        open_again(&j, &m);
    }
    journal_close(&j);
}

/* What put_zeros has replaced. */
static struct
{
    off_t at;
    size_t n;
    uint8_t *bytes;
} replaced;

/* Returns how many of them were zeros already. */
static size_t put_zeros(const char *path, uint64_t at, size_t n)
{
    uint8_t *zeros = calloc(1, n);
    int fd = open(path, O_RDWR);
    size_t same = 0;

    replaced.at = (off_t)at;
    replaced.n = n;
    replaced.bytes = malloc(n);
    assert_int_equal(pread(fd, replaced.bytes, n, replaced.at), n);
    assert_int_equal(pwrite(fd, zeros, n, replaced.at), n);
    while (same < n && replaced.bytes[same] == 0) {
        same++;
    }
    free(zeros);
    close(fd);
    return same;
}

static void put_back(const char *path)
{
    int fd = open(path, O_RDWR);

    assert_int_equal(pwrite(fd, replaced.bytes, replaced.n, replaced.at), replaced.n);
    free(replaced.bytes);
    close(fd);
}

/* And what was whole before it is given all the same. */
static void expect_damage(const char *what, const struct model *whole)
{
    struct journal_content c;
    struct journal j;

    assert_int_equal(journal_open(&j, dir, &c), FLO_CORRUPT);
    if (strstr(j.errmsg, what) == NULL) {
        fail_msg("%s", j.errmsg);
    }
    assert_true(whole == NULL || model_is(whole, &c));
    journal_content_free(&c);
    journal_close(&j);
}

static void test_damage_is_named(void **state)
{
    static struct model m, was[60];
    struct journal j;
    char newest[300];
    uint64_t at[60];

    (void)state;
    begin(&j, &m, JOURNAL_FILE_BYTES);
    for (unsigned i = 0; i < 60; i++) {
        at[i] = j.end.at;
        was[i] = m;
        change(&j, &m, model_append);
        assert_int_equal(j.end.file, 1);
    }
    assert_int_equal(ftruncate(j.end.fd, (off_t)j.end.at), 0);
    journal_close(&j);
    n_files(newest);
    for (unsigned i = 0; i < 200; i++) {
        uint32_t frame = model_random(58);
        off_t where = (off_t)(at[frame] +
                              model_random((uint32_t)(at[frame + 1] - at[frame] - 8)));
        int fd = open(newest, O_RDWR);
        uint8_t byte, changed;

        assert_int_equal(pread(fd, &byte, 1, where), 1);
        changed = byte ^ (uint8_t)(1u << model_random(8));
        assert_int_equal(pwrite(fd, &changed, 1, where), 1);
        expect_damage("journal-0000000000000001: damaged at byte", &was[frame]);
        assert_int_equal(pwrite(fd, &byte, 1, where), 1);
        close(fd);
    }
    open_again(&j, &m);
    journal_close(&j);
}

/* A sector, a page, a megabyte, or anything else that reads as zeros is no end of the journal when
 * a whole frame is behind it. */
static void test_zeros_are_damage(void **state)
{
    static const uint32_t lengths[] = {8, SECTOR, 3 * SECTOR, 4096, 1u << 20};
    static struct model m, was[FRAMES_MAX];
    struct journal j;
    char newest[300];
    uint64_t at[FRAMES_MAX];
    unsigned n = 0;

    (void)state;
    begin(&j, &m, JOURNAL_FILE_BYTES);
    while (n < FRAMES_MAX && m.n < MODEL_ENTRIES - 50 && j.end.at < 3u << 20) {
        at[n] = j.end.at;
        was[n++] = m;
        change(&j, &m, model_append);
    }
    journal_close(&j);
    n_files(newest);
    for (unsigned i = 0; i < 150; i++) {
        unsigned frame = model_random(n - 1);
        uint64_t len = lengths[i % 5], from = at[frame];

        if (i % 3 != 0) { /* not where a frame begins */
            from += model_random((uint32_t)(at[frame + 1] - from));
            from = i % 3 == 1 ? from / SECTOR * SECTOR : from;
        }
        if (from < at[0] || from + len > at[n - 1]) {
            continue;
        }
        from += put_zeros(newest, from, len);
        for (frame = 0; at[frame + 1] <= from; frame++) {
        }
        expect_damage("journal-0000000000000001: damaged at byte", &was[frame]);
        put_back(newest);
    }
    open_again(&j, &m);
    journal_close(&j);
}

/* The newest entries, too, once the journal is sealed: whichever page they end in. */
static void test_zeros_at_the_end_are_damage(void **state)
{
    static struct model m;
    struct journal j;
    char newest[300];

    (void)state;
    begin(&j, &m, JOURNAL_FILE_BYTES);
    for (unsigned i = 0; i < 50; i++) {
        uint64_t page;

        change(&j, &m, model_append);
        page = (j.end.at - 1) / JOURNAL_BLOCK * JOURNAL_BLOCK;
        assert_int_equal(journal_seal(&j), FLO_OK);
        n_files(newest);
        put_zeros(newest, page, JOURNAL_BLOCK);
        expect_damage("journal-0000000000000001: ", NULL);
        put_back(newest);
        open_again(&j, &m);
    }
    journal_close(&j);
}

static void path_of(char out[300], uint64_t file)
{
    snprintf(out, 300, "%s/journal-%016llx", dir, (unsigned long long)file);
}

/* One that is missing, empty or begins or ends with zeros, though later ones are whole. */
static void test_damaged_files_are_named(void **state)
{
    static struct model m, before, first_in_2, last_in_2;
    struct journal j;
    char path[300], aside[310];
    uint64_t last = 0;

    (void)state;
    begin(&j, &m, 8192);
    change(&j, &m, model_append);
    while (j.end.file < 4) {
        uint64_t file = j.end.file, at = j.end.at;

        before = m;
        assert_int_equal(journal_vote(&j, m.term, ++m.vote), FLO_OK);
        if (file == 1 && j.end.file == 2) {
            first_in_2 = before;
        } else if (j.end.file == 2) {
            last_in_2 = before;
            last = at;
        }
    }
    journal_close(&j);
    path_of(path, 2);
    put_zeros(path, 0, SECTOR);
    expect_damage("journal-0000000000000002: no journal at byte 0", &first_in_2);
    put_back(path);
    put_zeros(path, JOURNAL_HEAD, SECTOR);
    expect_damage("journal-0000000000000002: damaged at byte 16", &first_in_2);
    put_back(path);
    put_zeros(path, last, FRAME_HEAD);
    expect_damage("journal-0000000000000002: frames are missing after", &last_in_2);
    put_back(path);
    snprintf(aside, sizeof aside, "%s.aside", path);
    assert_int_equal(rename(path, aside), 0);
    expect_damage("the files before it are missing", NULL);
    close(open(path, O_WRONLY | O_CREAT, 0600));
    expect_damage("journal-0000000000000002: no journal at byte 0", &first_in_2);
    assert_int_equal(rename(aside, path), 0);
    open_again(&j, &m);
    journal_close(&j);
}

/* Of a log that is not the cluster's only term and vote stay: they were promised. */
static void test_a_disowned_log_is_set_aside(void **state)
{
    static struct model m;
    struct journal_content c;
    struct journal j;
    char command[200];

    (void)state;
    begin(&j, &m, FILE_BYTES);
    change(&j, &m, model_append);
    assert_int_equal(journal_vote(&j, 7, 3), FLO_OK);
    journal_close(&j);
    assert_int_equal(journal_disown(dir), FLO_OK);
    snprintf(command, sizeof command, "cp -r %s %s.new", dir, dir); /* a crash left it */
    assert_int_equal(system(command), 0);
    for (unsigned start = 0; start < 2; start++) {
        assert_int_equal(journal_begin(&j, dir, NULL, NULL, &c), FLO_OK);
        assert_int_equal(c.term, 8 + start);
        assert_int_equal(c.vote, 0);
        assert_int_equal(c.n, 0);
        journal_content_free(&c);
        model_begin(&m);
        m.term = 8 + start;
        change(&j, &m, model_append);
        open_again(&j, &m);
        journal_close(&j);
        assert_int_equal(journal_disown(dir), FLO_OK);
    }
}

static void test_a_disowned_log_is_taken_back(void **state)
{
    static struct model m;
    struct journal_content c;
    struct journal j;

    (void)state;
    begin(&j, &m, FILE_BYTES);
    change(&j, &m, model_append);
    journal_close(&j);
    assert_int_equal(journal_disown(dir), FLO_OK);
    assert_int_equal(journal_own(dir), FLO_OK);
    assert_int_equal(journal_begin(&j, dir, NULL, NULL, &c), FLO_OK);
    assert_true(model_is(&m, &c));
    journal_content_free(&c);
    journal_close(&j);
}

/* Who knows what it voted for? It says where it is damaged, and stays as it is. */
static void test_a_disowned_log_that_is_damaged_says_so(void **state)
{
    static struct model m;
    struct journal_content c;
    struct journal j;
    char newest[300];

    (void)state;
    begin(&j, &m, JOURNAL_FILE_BYTES);
    change(&j, &m, model_append);
    change(&j, &m, model_append);
    assert_int_equal(pwrite(j.end.fd, "damage", 6, JOURNAL_HEAD + 20), 6);
    journal_close(&j);
    assert_int_equal(journal_disown(dir), FLO_OK);
    for (unsigned start = 0; start < 2; start++) {
        assert_int_equal(journal_begin(&j, dir, NULL, NULL, &c), FLO_CORRUPT);
        assert_non_null(strstr(j.errmsg, "journal-0000000000000001: damaged at byte"));
        journal_close(&j);
    }
    assert_int_equal(n_files(newest), 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_what_was_written_is_there, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_a_large_snapshot_is_not_written_with_every_entry,
                                        set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_a_torn_end_is_cut, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_damage_is_named, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_zeros_are_damage, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_zeros_at_the_end_are_damage, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_damaged_files_are_named, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_a_disowned_log_is_set_aside, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_a_disowned_log_is_taken_back, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_a_disowned_log_that_is_damaged_says_so, set_up,
                                        tear_down),
    };

    model_seed = test_seed();
    return cmocka_run_group_tests(tests, NULL, NULL);
}
