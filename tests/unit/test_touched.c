/* Another program writes to a replica's file just when we do something with it. Where all pages
 * are in the WAL, only the file's size and its own checksum can tell. */
#include <fcntl.h>
#include <glob.h>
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

#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"

#define PAGE 4096
#define COPY_BYTES 40960

static struct replica rep;
static char dir[32], path[64];

static void apply(struct txn_builder *b)
{
    struct record rec;

    assert_int_equal(record_decode(b->records[0].data, b->records[0].len, &rec), FLO_OK);
    assert_int_equal(replica_apply(&rep, &rec), FLO_OK);
    txn_builder_close(b);
}

static int set_up(void **state)
{
    struct txn_builder b;

    (void)state;
    snprintf(dir, sizeof dir, "/tmp/flotilla-touched-XXXXXX");
    assert_non_null(mkdtemp(dir));
    snprintf(path, sizeof path, "%s/app.db", dir);
    assert_int_equal(replica_open(&rep, dir, "app", 1000), FLO_OK);
    assert_int_equal(replica_make_first(&rep, PAGE, 0, 1, 1, &b), FLO_OK);
    apply(&b);
    return 0;
}

static int tear_down(void **state)
{
    char command[64];

    (void)state;
    replica_close(&rep);
    snprintf(command, sizeof command, "rm -r %s", dir);
    return system(command);
}

static void assert_noticed_after_a_checkpoint(void)
{
    bool done = true;

    assert_int_equal(replica_checkpoint(&rep, &done), FLO_OK);
    assert_false(done);
    assert_true(replica_is_touched(&rep));
    assert_int_equal(replica_check_touched(&rep, 60000), FLO_CORRUPT);
}

/* Our own checkpoint must not seem to explain the size that cp has left. */
static void before_a_checkpoint(void **state)
{
    (void)state;
    assert_int_equal(truncate(path, COPY_BYTES), 0);
    assert_noticed_after_a_checkpoint();
}

static ssize_t write_and_be_overwritten(int fd, const void *data, size_t n, off_t at)
{
    sqlite3_vfs *v = sqlite3_vfs_find("unix");
    ssize_t written = pwrite(fd, data, n, at);

    assert_int_equal(truncate(path, COPY_BYTES), 0);
    assert_int_equal(v->xSetSystemCall(v, NULL, NULL), SQLITE_OK);
    return written;
}

static void replace_pwrite(ssize_t (*with)(int, const void *, size_t, off_t))
{
    sqlite3_vfs *v = sqlite3_vfs_find("unix");
    const char *call = v->xGetSystemCall(v, "pwrite64") != NULL ? "pwrite64" : "pwrite";

    assert_int_equal(v->xSetSystemCall(v, call, (sqlite3_syscall_ptr)with), SQLITE_OK);
}

static void within_a_write_of_a_checkpoint(void **state)
{
    (void)state;
    replace_pwrite(write_and_be_overwritten);
    assert_noticed_after_a_checkpoint();
}

static void add_page(void)
{
    struct record head = {.kind = RECORD_TRANSACTION,
                          .db = "app",
                          .txid = rep.position.txid + 1,
                          .before = rep.position.checksum,
                          .commit_id = rep.position.txid + 1,
                          .origin = 1,
                          .page_size = PAGE,
                          .n_pages = rep.n_pages + 1};
    struct txn_builder b;
    uint8_t image[PAGE];

    memset(image, 'x', sizeof image);
    assert_int_equal(txn_builder_init(&b, &head, 4 * PAGE), FLO_OK);
    assert_int_equal(txn_builder_page(&b, head.n_pages, image, NULL), FLO_OK);
    assert_int_equal(txn_builder_finish(&b, head.before ^ page_hash(head.n_pages, image, PAGE)),
                     FLO_OK);
    apply(&b);
}

/* One more page, and a checkpoint. False: that did not come to its end. */
static bool grow(ssize_t (*checkpoint_writes)(int, const void *, size_t, off_t))
{
    bool done = false;

    add_page();
    replace_pwrite(checkpoint_writes);
    assert_int_equal(replica_checkpoint(&rep, &done), FLO_OK);
    return done;
}

/* A whole cp of an earlier state, which has page 1 only. */
static ssize_t be_overwritten_and_write(int fd, const void *data, size_t n, off_t at)
{
    sqlite3_vfs *v = sqlite3_vfs_find("unix");
    uint8_t backup[PAGE];

    assert_int_equal(pread(fd, backup, PAGE, 0), PAGE);
    assert_int_equal(truncate(path, 0), 0);
    assert_int_equal(pwrite(fd, backup, PAGE, 0), PAGE);
    assert_int_equal(v->xSetSystemCall(v, NULL, NULL), SQLITE_OK);
    return pwrite(fd, data, n, at);
}

/* Size and time are then just what our write would have left. */
static void within_a_write_that_makes_the_file_longer(void **state)
{
    (void)state;
    assert_true(grow(pwrite));
    assert_true(grow(pwrite));
    assert_false(replica_is_touched(&rep));
    assert_false(grow(be_overwritten_and_write));
    assert_true(replica_is_touched(&rep));
    assert_int_equal(replica_check_touched(&rep, 60000), FLO_CORRUPT);
}

static void checkpoint_as_another_program(ssize_t (*writes)(int, const void *, size_t, off_t))
{
    sqlite3 *db;

    for (int i = 0; i < 3; i++) {
        add_page();
    }
    replace_pwrite(writes);
    assert_int_equal(sqlite3_open(path, &db), SQLITE_OK);
    assert_int_equal(sqlite3_exec(db, "PRAGMA wal_checkpoint", NULL, NULL, NULL), SQLITE_OK);
    assert_int_equal(sqlite3_close(db), SQLITE_OK);
    assert_true(replica_is_touched(&rep));
}

static ssize_t write_and_be_checked(int fd, const void *data, size_t n, off_t at)
{
    ssize_t written = pwrite(fd, data, n, at);

    replace_pwrite(pwrite);
    assert_int_equal(replica_check_touched(&rep, 60000), FLO_OK);
    return written;
}

static void another_programs_checkpoint_goes_on_after_a_check(void **state)
{
    (void)state;
    checkpoint_as_another_program(write_and_be_checked);
    assert_int_equal(replica_check_touched(&rep, 60000), FLO_OK);
    add_page();
    assert_int_equal(truncate(path, COPY_BYTES), 0); /* nothing explains that any more */
    assert_int_equal(replica_check_touched(&rep, 60000), FLO_CORRUPT);
}

static void the_wal_starts_over_after_another_programs_checkpoint(void **state)
{
    bool done;

    (void)state;
    checkpoint_as_another_program(pwrite);
    assert_int_equal(replica_checkpoint(&rep, &done), FLO_OK);
    assert_int_equal(replica_restart_wal(&rep), FLO_OK);
    assert_int_equal(replica_check_touched(&rep, 60000), FLO_OK);
}

/* The WAL's file is as long as that index says. */
static void the_index_of_an_earlier_wal_is_no_commit(void **state)
{
    struct wal_index_hdr old;
    wal_region *index;
    bool done;

    (void)state;
    for (int i = 0; i < 4; i++) {
        add_page();
    }
    old = rep.impl->hdr;
    rep.reuses_wal = true;
    assert_int_equal(replica_checkpoint(&rep, &done), FLO_OK);
    assert_int_equal(replica_restart_wal(&rep), FLO_OK);
    add_page();
    assert_false(replica_is_overwritten(&rep));
    assert_int_equal(shm_region(rep.impl->dbf, 0, false, &index), FLO_OK);
    wal_index_store(index, 1, &old);
    wal_index_store(index, 0, &old);
    assert_true(replica_is_overwritten(&rep));
}

/* SQLite removes the WAL of an empty database file, and a backup may begin just when cp has
 * emptied it. */
static void a_view_of_an_emptied_file_leaves_the_wal(void **state)
{
    struct replica_view view;

    (void)state;
    assert_int_equal(truncate(path, 0), 0);
    assert_int_equal(replica_view_open_part(&rep, 1, UINT32_MAX, &view), FLO_IO);
    assert_true(replica_in_place(&rep));
}

/* ---- Below a WAL that has every page ------------------------------------------------ */

/* Each time to another second, so that no test depends on the clock's resolution. */
static void touch(void)
{
    static time_t when = 1000000000;
    const struct timespec times[2] = {{.tv_sec = when}, {.tv_sec = when}};

    when++;
    assert_int_equal(utimensat(AT_FDCWD, path, times, 0), 0);
}

/* By another process, because closing the file here would drop the replica's locks. */
static void write_in_place(void)
{
    char command[160];

    snprintf(command, sizeof command, "echo theirs | dd of=%s bs=1 seek=2000 conv=notrunc status=none", path);
    assert_int_equal(system(command), 0);
    touch();
}

static size_t count_kept(void)
{
    char pattern[80];
    glob_t found = {0};
    size_t n;

    snprintf(pattern, sizeof pattern, "%s.kept-*", path);
    (void)glob(pattern, 0, NULL, &found);
    n = found.gl_pathc;
    globfree(&found);
    return n;
}

static void open_again(void)
{
    replica_close(&rep);
    assert_int_equal(replica_open(&rep, dir, "app", 1000), FLO_OK);
    assert_int_equal(rep.state, REPLICA_GOOD);
}

static void a_write_that_keeps_the_size_is_noticed_and_kept_once(void **state)
{
    bool copied;

    (void)state;
    write_in_place();
    assert_int_equal(replica_check_touched(&rep, 60000), FLO_CORRUPT);
    assert_int_equal(replica_let_go(&rep, &copied), FLO_OK);
    open_again();
    assert_int_equal(count_kept(), 1);
}

/* Without its index, SQLite reads all pages from the WAL again. */
static void a_write_to_closed_files_is_kept_once(void **state)
{
    (void)state;
    assert_true(grow(pwrite));
    add_page();
    replica_close(&rep);
    write_in_place();
    open_again();
    assert_int_equal(count_kept(), 1);
    touch();
    open_again();
    assert_int_equal(count_kept(), 1);
}

static void a_touch_is_no_write_after_any_checkpoint(void **state)
{
    (void)state;
    for (int i = 0; i < 6; i++) {
        if (i % 3 == 2) {
            checkpoint_as_another_program(pwrite);
        } else {
            assert_true(grow(pwrite));
        }
        if (i == 3) {
            assert_int_equal(replica_restart_wal(&rep), FLO_OK);
        }
        add_page();
        touch();
        assert_int_equal(replica_check_touched(&rep, 60000), FLO_OK);
        touch();
        open_again();
    }
    assert_int_equal(count_kept(), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(before_a_checkpoint, set_up, tear_down),
        cmocka_unit_test_setup_teardown(within_a_write_of_a_checkpoint, set_up, tear_down),
        cmocka_unit_test_setup_teardown(within_a_write_that_makes_the_file_longer, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(another_programs_checkpoint_goes_on_after_a_check, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(the_wal_starts_over_after_another_programs_checkpoint,
                                        set_up, tear_down),
        cmocka_unit_test_setup_teardown(the_index_of_an_earlier_wal_is_no_commit, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_view_of_an_emptied_file_leaves_the_wal, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(a_write_that_keeps_the_size_is_noticed_and_kept_once, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(a_write_to_closed_files_is_kept_once, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_touch_is_no_write_after_any_checkpoint, set_up, tear_down),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
