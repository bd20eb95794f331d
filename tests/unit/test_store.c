/* Raft's disk (daemon/raft/store.h) when the disk fails once and then works: whichever way an
 * entry is written, the process ends and does not say that the entry is stored. Room for the next
 * file is the exception: that is made anew.
 *
 * The linker sends the writes here (--wrap): a child's io_submit(2) has succeeded until
 * io_getevents says otherwise. */
#include <errno.h>
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#include "lib/base/error.h"
#include "daemon/raft/store.h"

#define STORED 7 /* the child's exit code */
#define SHORT 64 /* the kernel writes it, while the loop goes on */
#define LONG (1u << 20) /* a thread does */

long __real_syscall(long number, ...);
long __wrap_syscall(long number, ...);
ssize_t __real_pwrite(int fd, const void *data, size_t n, off_t at);
ssize_t __wrap_pwrite(int fd, const void *data, size_t n, off_t at);

static char dir[64];
static int kernel_error, thread_error; /* of the next write */

static int take(int *error)
{
    int e = *error;

    *error = 0;
    return e;
}

long __wrap_syscall(long number, ...)
{
    long a[5], rc; /* as many as are passed in registers: no call here has more */
    va_list ap;

    va_start(ap, number);
    for (unsigned i = 0; i < 5; i++) {
        a[i] = va_arg(ap, long);
    }
    va_end(ap);
    rc = __real_syscall(number, a[0], a[1], a[2], a[3], a[4]);
    if (number == SYS_io_getevents && rc == 1 && kernel_error != 0) {
        ((struct io_event *)a[3])->res = -take(&kernel_error);
    }
    return rc;
}

ssize_t __wrap_pwrite(int fd, const void *data, size_t n, off_t at)
{
    int e = take(&thread_error);

    if (e != 0) {
        errno = e;
        return -1;
    }
    return __real_pwrite(fd, data, n, at);
}

/* ---- The child: a node's store, and one entry after the other ----------------------------- */

static struct store store;
static bool stored;

static void voted(void *data)
{
    (void)data;
}

static void appended(struct raft_io_append *req, int status)
{
    (void)req;
    stored = status == 0;
}

static void append(uv_loop_t *loop, size_t len)
{
    static struct raft_io_append req;
    struct raft_entry e = {.term = 1, .type = RAFT_COMMAND, .buf = {.len = len}};

    e.buf.base = calloc(1, len);
    stored = false;
    store_append(&store, &req, &e, 1, appended);
    store_write(&store);
    while (!stored) {
        uv_run(loop, UV_RUN_ONCE);
    }
    free(e.buf.base);
}

static void child(size_t len, int fails_with)
{
    const struct store_hooks hooks = {.voted = voted};
    const struct journal_content none = {.term = 1, .first = 1};
    uv_loop_t loop;

    if (journal_create(&store.journal, dir, &none) != FLO_OK || uv_loop_init(&loop) != 0 ||
        store_start(&store, &loop, &none, &hooks) != FLO_OK) {
        _exit(1);
    }
    append(&loop, len);
    store.aio.rests_until = 0; /* the kernel's turn, however slow this machine is */
    *(len == SHORT ? &kernel_error : &thread_error) = fails_with;
    append(&loop, len);
    _exit(kernel_error == 0 && thread_error == 0 ? STORED : 1);
}

static int run_child(size_t len, int fails_with)
{
    int status;
    pid_t pid = fork();

    if (pid == 0) {
        child(len, fails_with);
    }
    assert_int_equal(waitpid(pid, &status, 0), pid);
    return status;
}

/* ---- Tests -------------------------------------------------------------------------------- */

static int set_up(void **state)
{
    (void)state;
    snprintf(dir, sizeof dir, "/tmp/flo-store-XXXXXX");
    return mkdtemp(dir) == NULL;
}

static int tear_down(void **state)
{
    char command[100];

    (void)state;
    snprintf(command, sizeof command, "rm -r %s", dir);
    return system(command);
}

/* Files in memory have no such writes on older kernels. */
static void need_direct_writes(void)
{
    int fd = open(dir, O_TMPFILE | O_RDWR | O_DIRECT, 0600);

    if (fd < 0) {
        skip();
    }
    close(fd);
}

static void expect_entries(size_t least)
{
    struct journal_content c;
    struct journal j;

    assert_int_equal(journal_open(&j, dir, &c), FLO_OK);
    assert_true(c.n >= least);
    journal_content_free(&c);
    journal_close(&j);
}

static void check_failure(size_t len, int fails_with)
{
    int status = run_child(len, fails_with);

    assert_true(WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT);
    expect_entries(1);
}

static void test_a_short_write_that_fails_ends_the_process(void **state)
{
    (void)state;
    need_direct_writes();
    check_failure(SHORT, EIO);
}

/* As the driver of some disks says it. */
static void test_a_medium_error_ends_the_process(void **state)
{
    (void)state;
    need_direct_writes();
    check_failure(SHORT, ENODATA);
}

static void test_a_long_write_that_fails_ends_the_process(void **state)
{
    (void)state;
    check_failure(LONG, EIO);
}

/* The kernel would have had to wait: a thread writes the same. */
static void test_a_write_that_was_not_done_is_repeated(void **state)
{
    int status;

    (void)state;
    need_direct_writes();
    status = run_child(SHORT, EAGAIN);
    assert_true(WIFEXITED(status) && WEXITSTATUS(status) == STORED);
    expect_entries(2);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_a_short_write_that_fails_ends_the_process, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_a_medium_error_ends_the_process, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_a_long_write_that_fails_ends_the_process, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_a_write_that_was_not_done_is_repeated, set_up,
                                        tear_down),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
