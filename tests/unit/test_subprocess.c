/* The daemon's children (daemon/base/subprocess.h): however an owner lets go, it hears nothing more, and
 * the loop can be closed. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <sys/wait.h>

#include "lib/base/error.h"
#include "daemon/base/subprocess.h"

#define BYTES (4u << 20) /* more than a socket holds */

static uv_loop_t loop;
static struct subprocess *child;
static int broken, ended_by;

static void on_broken(void *data, int status)
{
    (void)data;
    assert_non_null(child);
    broken = status;
}

static void on_end(void *data, int code, int signal)
{
    (void)data;
    assert_non_null(child);
    ended_by = signal != 0 ? signal : code;
}

static int start(const char *program, const char *script)
{
    static const struct subprocess_kind kind = {3, BYTES, NULL, on_broken, on_end};
    const char *args[] = {"sh", "-c", script, NULL};

    broken = ended_by = 0;
    assert_int_equal(uv_loop_init(&loop), 0);
    return subprocess_start(&child, &loop, &kind, program, args, NULL);
}

static void send_much(void)
{
    struct buf b;

    buf_init(&b, BYTES);
    assert_int_equal(buf_reserve(&b, BYTES), FLO_OK);
    for (; b.len < BYTES; b.len++) {
        b.data[b.len] = (uint8_t)(b.len % 251);
    }
    subprocess_send(child, &b);
    assert_null(b.data);
}

static void finish(void)
{
    child = NULL;
    uv_run(&loop, UV_RUN_DEFAULT);
    assert_int_equal(uv_loop_close(&loop), 0);
}

static void test_all_arrives_in_order_and_too_much_breaks_the_stream(void **state)
{
    (void)state;
    assert_int_equal(start("/bin/sh", "head -c 4194304 <&3 >&3; echo >&3; exit 7"), 0);
    send_much();
    while (ended_by == 0 || broken == 0) {
        uv_run(&loop, UV_RUN_ONCE);
    }
    assert_int_equal(ended_by, 7);
    assert_int_equal(broken, UV_ENOBUFS);
    assert_int_equal(child->in.len, BYTES);
    for (size_t i = 0; i < BYTES; i++) {
        assert_int_equal(child->in.data[i], i % 251);
    }
    subprocess_release(child);
    finish();
}

static void test_a_released_one_is_killed_and_reaped(void **state)
{
    pid_t pid;

    (void)state;
    assert_int_equal(start("/bin/sh", "exec sleep 600"), 0);
    pid = child->process.pid;
    send_much();
    subprocess_release(child);
    finish();
    assert_int_equal(waitpid(pid, NULL, WNOHANG), -1);
}

static void test_a_daemon_that_exits_waits_for_no_released_one(void **state)
{
    int status = 0;
    pid_t pid;

    (void)state;
    assert_int_equal(start("/bin/sh", "exec sleep 600"), 0);
    pid = child->process.pid;
    subprocess_release(child);
    subprocess_close_released(&loop);
    finish();
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_int_equal(WTERMSIG(status), SIGKILL);
}

static void test_a_failed_start_leaves_nothing(void **state)
{
    (void)state;
    assert_int_equal(start("/no/such/program", ""), UV_ENOENT);
    assert_null(child);
    finish();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_all_arrives_in_order_and_too_much_breaks_the_stream),
        cmocka_unit_test(test_a_released_one_is_killed_and_reaped),
        cmocka_unit_test(test_a_daemon_that_exits_waits_for_no_released_one),
        cmocka_unit_test(test_a_failed_start_leaves_nothing),
    };

    signal(SIGPIPE, SIG_IGN);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
