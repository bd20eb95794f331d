/* The watchdog, with processes that hang in several ways in the place of a daemon.
 * tests/cluster/test_watchdog.py has it end real ones. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <sched.h>
#include <signal.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>
#include <uv.h>

#include "daemon/base/watchdog.h"
#include "workers/watchdog.h"

/* What a busy machine may take from a process at once is much less. */
#define LIMIT_MS 1500

static void end_loop(uv_timer_t *timer)
{
    uv_stop(timer->loop);
}

static void turn(uv_loop_t *loop, unsigned ms)
{
    uv_timer_t timer;

    uv_timer_init(loop, &timer);
    uv_timer_start(&timer, end_loop, ms, 0);
    uv_run(loop, UV_RUN_DEFAULT);
    uv_close((uv_handle_t *)&timer, NULL);
    uv_run(loop, UV_RUN_NOWAIT);
}

/* A daemon that turns its loop, does this, and ends well. */
static void be_a_daemon(void (*hang)(void), unsigned limit_ms)
{
    struct watchdog w;
    uv_loop_t loop;

    signal(SIGPIPE, SIG_IGN);
    uv_loop_init(&loop);
    if (watchdog_start(&w, "/proc/self/exe", 1, limit_ms) != 0) {
        _exit(1);
    }
    usleep(2 * LIMIT_MS * 1000); /* starting takes as long as it takes */
    watchdog_begin(&w, &loop);
    turn(&loop, 2 * LIMIT_MS);
    hang();
    turn(&loop, LIMIT_MS);
    watchdog_close(&w);
    usleep(2 * LIMIT_MS * 1000); /* and so does ending */
    _exit(0);
}

static void not_at_all(void)
{
}

static void sleeping(void)
{
    usleep(4 * LIMIT_MS * 1000);
}

static void spinning(void)
{
    uint64_t end = uv_hrtime() + 4ull * LIMIT_MS * 1000000;

    while (uv_hrtime() < end) {
    }
}

/* The kernel holds the parent of a vfork in the state of one that waits for a disk,
 * until the child has ended. */
static void waiting_for_a_disk(void)
{
    pid_t pid = vfork();

    if (pid == 0) {
        struct timespec t = {.tv_sec = 4 * LIMIT_MS / 1000,
                             .tv_nsec = 4 * LIMIT_MS % 1000 * 1000000};
        nanosleep(&t, NULL);
        _exit(0);
    }
}

static void use_processor(uint64_t ns)
{
    struct timespec t;

    do {
        clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
    } while ((uint64_t)t.tv_sec * 1000000000u + (uint64_t)t.tv_nsec < ns);
}

/* For as long as it takes to be killed, however little of the processor it gets. */
static void running(void)
{
    use_processor(4ull * LIMIT_MS * 1000000);
}

/* It has little to do, but others want the same processor, and are preferred. */
static void starving(void)
{
    const struct sched_param none = {0};
    cpu_set_t first;
    pid_t busy[4];

    CPU_ZERO(&first);
    CPU_SET(0, &first);
    sched_setaffinity(0, sizeof first, &first);
    for (int i = 0; i < 4; i++) {
        busy[i] = fork();
        if (busy[i] == 0) {
            spinning();
            _exit(0);
        }
    }
    sched_setscheduler(0, SCHED_IDLE, &none);
    use_processor(300000000);
    for (int i = 0; i < 4; i++) {
        waitpid(busy[i], NULL, 0);
    }
}

static void who_hangs_is_killed_and_nobody_else(void **state)
{
    static const struct
    {
        void (*hang)(void);
        unsigned limit_ms;
        bool killed;
    } cases[] = {{sleeping, LIMIT_MS, true},
                 {running, LIMIT_MS, true},
                 {waiting_for_a_disk, LIMIT_MS, false},
                 {starving, LIMIT_MS, false},
                 {not_at_all, LIMIT_MS, false},
                 {sleeping, 0, false}};
    pid_t pids[sizeof cases / sizeof *cases];
    int status;

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        pids[i] = fork();
        if (pids[i] == 0) {
            be_a_daemon(cases[i].hang, cases[i].limit_ms);
        }
    }
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        assert_int_equal(waitpid(pids[i], &status, 0), pids[i]);
        assert_int_equal(status, cases[i].killed ? SIGKILL : 0);
    }
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(who_hangs_is_killed_and_nobody_else),
    };

    if (argc > 1 && strcmp(argv[1], WATCHDOG_FLAG) == 0) {
        return watchdog_main(argc, argv);
    }
    return cmocka_run_group_tests(tests, NULL, NULL);
}
