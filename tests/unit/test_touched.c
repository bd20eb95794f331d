/* Another program writes to a replica's file just when we do something with it. All pages are in
 * the WAL, so only the file's size can tell. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>
#include <sqlite3.h>

#include "core/error.h"
#include "core/replica.h"

#define PAGE 4096
#define COPY_BYTES 40960

static struct replica rep;
static char dir[32], path[64];

static int set_up(void **state)
{
    struct txn_builder b;
    struct record rec;

    (void)state;
    snprintf(dir, sizeof dir, "/tmp/flotilla-touched-XXXXXX");
    assert_non_null(mkdtemp(dir));
    snprintf(path, sizeof path, "%s/app.db", dir);
    assert_int_equal(replica_open(&rep, dir, "app", 1000), FLO_OK);
    assert_int_equal(replica_make_first(&rep, PAGE, 0, 1, 1, &b), FLO_OK);
    assert_int_equal(record_decode(b.records[0].data, b.records[0].len, &rec), FLO_OK);
    assert_int_equal(replica_apply(&rep, &rec), FLO_OK);
    txn_builder_close(&b);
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

static void within_a_write_of_a_checkpoint(void **state)
{
    sqlite3_vfs *v = sqlite3_vfs_find("unix");
    const char *call = v->xGetSystemCall(v, "pwrite64") != NULL ? "pwrite64" : "pwrite";

    (void)state;
    assert_int_equal(v->xSetSystemCall(v, call, (sqlite3_syscall_ptr)write_and_be_overwritten),
                     SQLITE_OK);
    assert_noticed_after_a_checkpoint();
}

static void a_view_of_an_emptied_file_leaves_the_wal(void **state)
{
    struct replica_view view;

    (void)state;
    assert_int_equal(truncate(path, 0), 0);
    assert_int_equal(replica_view_open(&rep, &view), FLO_IO);
    assert_true(replica_in_place(&rep));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(before_a_checkpoint, set_up, tear_down),
        cmocka_unit_test_setup_teardown(within_a_write_of_a_checkpoint, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_view_of_an_emptied_file_leaves_the_wal, set_up,
                                        tear_down),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
