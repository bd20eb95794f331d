/* The fence: one holder, across descriptors and processes, also after a kill. */
#define _GNU_SOURCE
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#include "lib/base/error.h"
#include "lib/replica/fence.h"

/* ---- Fixture ------------------------------------------------------------------ */

static char dir[256];
static char path[300];

static int set_up(void **state)
{
    const char *tmp = getenv("TMPDIR");

    (void)state;
    snprintf(dir, sizeof dir, "%s/flotilla-fence-XXXXXX",
             tmp != NULL ? tmp : "/tmp");
    assert_non_null(mkdtemp(dir));
    snprintf(path, sizeof path, "%s/app.db-fence", dir);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    unlink(path);
    return rmdir(dir);
}

/* ---- Helpers ------------------------------------------------------------------ */

/* A process that takes the fence, says so, and waits to be killed. */
static pid_t start_holder(void)
{
    int ready[2];
    char c;
    pid_t pid;

    assert_int_equal(pipe(ready), 0);
    pid = fork();
    if (pid == 0) {
        struct fence f;
        if (fence_open(&f, path, 0) != FLO_OK || fence_try_lock(&f) != FLO_OK ||
            write(ready[1], "r", 1) != 1) {
            _exit(1);
        }
        for (;;) {
            pause();
        }
    }
    assert_int_equal(read(ready[0], &c, 1), 1);
    close(ready[0]);
    close(ready[1]);
    return pid;
}

/* ---- Tests -------------------------------------------------------------------- */

/* A fence that is not there is not made unless asked for. */
static void test_absent(void **state)
{
    struct fence f;

    (void)state;
    assert_int_equal(fence_open(&f, path, 0), FLO_NOTFOUND);
    assert_int_equal(access(path, F_OK), -1);
}

/* Two descriptors of one process exclude each other, and closing a third one
 * does not free the lock. */
static void test_one_process(void **state)
{
    struct fence a;
    struct fence b;
    struct fence c;

    (void)state;
    assert_int_equal(fence_open(&a, path, 1), FLO_OK);
    assert_int_equal(fence_open(&b, path, 0), FLO_OK);
    assert_int_equal(fence_try_lock(&a), FLO_OK);
    assert_int_equal(fence_try_lock(&a), FLO_OK);
    assert_int_equal(fence_try_lock(&b), FLO_BUSY);
    assert_int_equal(fence_open(&c, path, 0), FLO_OK);
    fence_close(&c);
    assert_int_equal(fence_try_lock(&b), FLO_BUSY);
    fence_unlock(&a);
    assert_int_equal(fence_try_lock(&b), FLO_OK);
    fence_close(&b);
    assert_int_equal(fence_try_lock(&a), FLO_OK);
    fence_close(&a);
}

static void test_the_earliest_guest_is_next(void **state)
{
    struct fence early;
    struct fence late;

    (void)state;
    assert_int_equal(fence_open(&early, path, 1), FLO_OK);
    assert_int_equal(fence_open(&late, path, 0), FLO_OK);
    assert_int_equal(fence_try_next(&late, 200), FLO_OK);
    assert_int_equal(fence_try_next(&early, 100), FLO_BUSY);
    assert_int_equal(fence_try_next(&late, 200), FLO_BUSY);
    assert_int_equal(fence_try_next(&early, 100), FLO_OK);
    fence_leave_line(&early, 100);
    assert_int_equal(fence_try_next(&late, 200), FLO_OK);
    fence_close(&early);
    fence_close(&late);
    assert_int_equal(fence_try_next(&late, 200), FLO_IO);
}

/* The lock ends with the process that has it, not before. */
static void test_kill(void **state)
{
    struct fence f;
    pid_t pid;

    (void)state;
    assert_int_equal(fence_open(&f, path, 1), FLO_OK);
    pid = start_holder();
    assert_int_equal(fence_try_lock(&f), FLO_BUSY);
    kill(pid, SIGKILL);
    waitpid(pid, NULL, 0);
    assert_int_equal(fence_try_lock(&f), FLO_OK);
    fence_close(&f);
}

/* The number is the last one set, for whoever reads it; 0 at first. */
static void test_number(void **state)
{
    struct fence a;
    struct fence b;
    uint64_t grant = 1;

    (void)state;
    assert_int_equal(fence_open(&a, path, 1), FLO_OK);
    assert_int_equal(fence_open(&b, path, 1), FLO_OK);
    assert_int_equal(fence_get(&b, &grant), FLO_OK);
    assert_int_equal(grant, 0);
    assert_int_equal(fence_set(&a, 0x0123456789abcdef), FLO_OK);
    assert_int_equal(fence_get(&b, &grant), FLO_OK);
    assert_true(grant == 0x0123456789abcdef);
    fence_close(&a);
    fence_close(&b);
}

/* A damaged fence is refused by clients, and made anew by the daemon unless
 * somebody still holds its lock. */
static void test_damaged_fence(void **state)
{
    struct fence holder, f;
    uint64_t grant = 1;
    FILE *fp;

    (void)state;
    assert_int_equal(fence_open(&holder, path, 1), FLO_OK);
    assert_int_equal(fence_try_lock(&holder), FLO_OK);
    fp = fopen(path, "w");
    fputs("somebody's sixteen+ bytes", fp);
    fclose(fp);
    assert_int_equal(fence_open(&f, path, 0), FLO_CORRUPT);
    assert_int_equal(fence_open(&f, path, 1), FLO_CORRUPT);
    fence_close(&holder);
    assert_int_equal(fence_open(&f, path, 0), FLO_CORRUPT);
    assert_int_equal(fence_open(&f, path, 1), FLO_OK);
    assert_int_equal(fence_get(&f, &grant), FLO_OK);
    assert_true(grant == 0);
    fence_close(&f);
}

/* What one hands on the other finds, and a grant that is set while it looks. */
static void test_baton(void **state)
{
    struct fence daemon, client;
    uint64_t grant = 0;

    (void)state;
    assert_int_equal(fence_open(&daemon, path, 1), FLO_OK);
    assert_int_equal(fence_open(&client, path, 0), FLO_OK);
    assert_non_null(daemon.baton);
    assert_non_null(client.baton);
    daemon.baton->txid = 7;
    assert_int_equal(client.baton->txid, 7);
    assert_int_equal(fence_set(&daemon, 42), FLO_OK);
    assert_int_equal(fence_get(&client, &grant), FLO_OK);
    assert_int_equal(grant, 42);
    assert_false(baton_wait(&client.baton->turn, client.baton->turn + 1, 10000));
    fence_close(&client);
    fence_close(&daemon);
}

/* A client writes from when it says so until it says otherwise, or dies; not when the daemon has the
 * lock, whatever the client has left behind. */
static void test_client_writes(void **state)
{
    struct fence daemon, client, other;

    (void)state;
    assert_int_equal(fence_open(&daemon, path, 1), FLO_OK);
    assert_int_equal(fence_open(&client, path, 0), FLO_OK);
    assert_int_equal(fence_open(&other, path, 0), FLO_OK);
    assert_false(fence_client_writes(&other));
    assert_int_equal(fence_set(&daemon, 7), FLO_OK);
    assert_int_equal(fence_try_lock(&client), FLO_OK);
    assert_false(fence_client_writes(&other)); /* it is lent, and only that */
    client.baton->writing = 1;
    assert_true(fence_client_writes(&other));
    fence_close(&client); /* as when it is killed */
    assert_false(fence_client_writes(&other));
    assert_int_equal(fence_try_lock(&daemon), FLO_OK);
    assert_int_equal(fence_set(&daemon, 0), FLO_OK);
    assert_false(fence_client_writes(&other));
    fence_close(&other);
    fence_close(&daemon);
}

/* Daemons without a baton have made it: it is as good as before, and gets one from the next
 * daemon. */
static void test_short_file(void **state)
{
    struct fence f;
    uint64_t grant = 0;

    (void)state;
    assert_int_equal(fence_open(&f, path, 1), FLO_OK);
    assert_int_equal(fence_set(&f, 42), FLO_OK);
    fence_close(&f);
    assert_int_equal(truncate(path, 16), 0);
    for (int create = 0; create < 2; create++) {
        assert_int_equal(fence_open(&f, path, create), FLO_OK);
        assert_int_equal(f.baton != NULL, create);
        assert_int_equal(fence_get(&f, &grant), FLO_OK);
        assert_int_equal(grant, 42);
        fence_close(&f);
    }
}

/* What waits for its outcome keeps others from opening the files. */
static void test_awaited_outcome(void **state)
{
    struct fence a, b, daemon;

    (void)state;
    assert_int_equal(fence_open(&daemon, path, 1), FLO_OK);
    assert_int_equal(fence_open(&a, path, 0), FLO_OK);
    assert_int_equal(fence_open(&b, path, 0), FLO_OK);
    assert_int_equal(fence_await_outcome(&a), FLO_OK);
    assert_int_equal(fence_await_outcome(&b), FLO_OK);
    fence_know_outcome(&a);
    assert_int_equal(fence_is_settled(&daemon), FLO_BUSY);
    fence_close(&b); /* as when it is killed */
    assert_int_equal(fence_is_settled(&daemon), FLO_OK);
    assert_int_equal(fence_await_outcome(&a), FLO_OK);
    fence_close(&a);
    fence_close(&daemon);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_absent, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_one_process, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_the_earliest_guest_is_next, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_kill, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_number, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_damaged_fence, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_baton, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_client_writes, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_short_file, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_awaited_outcome, set_up, tear_down),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
