/* Whether a client's process works (daemon/writers/activity.h), with processes that do, and some
 * that do not. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "lib/base/clock.h"
#include "daemon/writers/activity.h"

#define WATCHED_MS 200
#define LOOK_MS 8
#define ROUNDS 5
#define STARVED_MS 120000 /* a busy machine may keep the processor from a process for long */

/* ======== fixture =========================================================== */

static char wal[] = "/tmp/flotilla-activity-XXXXXX";

static int setup(void **state)
{
    int fd = mkstemp(wal);

    (void)state;
    close(fd);
    return fd < 0;
}

static int teardown(void **state)
{
    (void)state;
    return unlink(wal);
}

static void write_frame(void)
{
    int fd = open(wal, O_WRONLY | O_APPEND);

    assert_int_equal(write(fd, "frame", 5), 5);
    close(fd);
}

/* ======== helpers ============================================================ */

/* What is told of the process after it was watched once. */
static bool works(pid_t pid, void (*meanwhile)(void))
{
    struct activity a;
    uint64_t begun = now_ms();
    bool does = false;

    activity_begin(&a, (uint32_t)pid, wal, begun);
    if (meanwhile != NULL) {
        usleep(10000); /* files have coarse clocks */
        meanwhile();
    }
    while (now_ms() < begun + WATCHED_MS) {
        usleep(LOOK_MS * 1000);
        does = activity_look(&a, wal, now_ms());
    }
    return does;
}

static pid_t start(void (*what)(void))
{
    pid_t pid = fork();

    if (pid == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        what();
        _exit(1);
    }
    usleep(50000); /* it starts */
    return pid;
}

static uint64_t cpu_ms(pid_t pid)
{
    struct timespec t;
    clockid_t clock;

    assert_int_equal(clock_getcpuclockid(pid, &clock), 0);
    assert_int_equal(clock_gettime(clock, &t), 0);
    return (uint64_t)t.tv_sec * 1000 + (uint64_t)t.tv_nsec / 1000000;
}

static unsigned rounds_of_work(void (*what)(void), int sig)
{
    pid_t pid = start(what);
    unsigned n = 0;

    kill(pid, sig);
    for (unsigned i = 0; i < ROUNDS; i++) {
        n += works(pid, NULL);
    }
    kill(pid, SIGKILL);
    waitpid(pid, NULL, 0);
    return n;
}

/* ======== processes =========================================================== */

static void spin(void)
{
    for (;;) {
        (void)getppid();
    }
}

static void turn_an_event_loop(void)
{
    for (;;) {
        poll(NULL, 0, 10);
    }
}

/* The kernel holds the parent of a vfork in the state of one that waits for a disk. */
static void wait_for_disk(int ms)
{
    pid_t pid = vfork(); /* NOLINT(bugprone-unsafe-functions): its parent waits as if for a disk */

    if (pid == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        poll(NULL, 0, ms);
        _exit(0);
    }
}

static void *use_disk(void *ms)
{
    for (;;) {
        wait_for_disk(*(int *)ms);
    }
    return NULL;
}

static void use_a_slow_disk_in_a_thread(void)
{
    pthread_t thread;
    int ms = 2 * LOOK_MS;

    signal(SIGCHLD, SIG_IGN);
    pthread_create(&thread, NULL, use_disk, &ms);
    pthread_join(thread, NULL);
}

static void *spin_in_a_thread(void *arg)
{
    spin();
    return arg;
}

static void hang_beside_a_busy_thread(void)
{
    pthread_t thread;

    pthread_create(&thread, NULL, spin_in_a_thread, NULL);
    wait_for_disk(-1);
}

/* ======== tests ================================================================ */

/* Only those rounds count in which the machine let it compute for a tenth of the time. */
static void one_that_computes_works(void **state)
{
    uint64_t deadline = now_ms() + STARVED_MS;
    pid_t pid = start(spin);
    bool was_seen = false;

    (void)state;
    for (unsigned counted = 0; counted < ROUNDS && !was_seen && now_ms() < deadline;) {
        uint64_t begun = now_ms(), had = cpu_ms(pid);

        was_seen = works(pid, NULL);
        counted += (cpu_ms(pid) - had) * 10 >= now_ms() - begun;
    }
    kill(pid, SIGKILL);
    waitpid(pid, NULL, 0);
    assert_true(was_seen);
}

static void one_that_waits_for_a_slow_disk_works(void **state)
{
    uint64_t deadline = now_ms() + STARVED_MS;

    (void)state;
    while (rounds_of_work(use_a_slow_disk_in_a_thread, 0) <= ROUNDS / 2) {
        assert_true(now_ms() < deadline);
    }
}

static void one_whose_disk_hangs_does_nothing(void **state)
{
    uint64_t deadline = now_ms() + STARVED_MS;
    pid_t pid = start(hang_beside_a_busy_thread);
    struct activity a;

    (void)state;
    activity_begin(&a, (uint32_t)pid, wal, now_ms());
    for (int idle_rounds = 0; idle_rounds < ROUNDS;) {
        uint64_t had = cpu_ms(pid);

        assert_true(now_ms() < deadline);
        activity_next(&a);
        usleep(WATCHED_MS * 1000);
        idle_rounds = activity_look(&a, wal, now_ms()) ? 0 : idle_rounds + (cpu_ms(pid) > had);
    }
    kill(pid, SIGKILL);
    waitpid(pid, NULL, 0);
}

static void one_that_is_stopped_does_nothing(void **state)
{
    (void)state;
    assert_int_equal(rounds_of_work(spin, SIGSTOP), 0);
}

static void one_that_idles_in_its_event_loop_does_nothing(void **state)
{
    (void)state;
    assert_int_equal(rounds_of_work(turn_an_event_loop, 0), 0);
}

/* In another pid namespace, or gone. */
static void of_one_that_cannot_be_seen_only_its_frames_count(void **state)
{
    (void)state;
    assert_false(works(0, NULL));
    assert_true(works(0, write_frame));
    assert_false(works(0, NULL));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(one_that_computes_works),
        cmocka_unit_test(one_that_waits_for_a_slow_disk_works),
        cmocka_unit_test(one_whose_disk_hangs_does_nothing),
        cmocka_unit_test(one_that_is_stopped_does_nothing),
        cmocka_unit_test(one_that_idles_in_its_event_loop_does_nothing),
        cmocka_unit_test(of_one_that_cannot_be_seen_only_its_frames_count),
    };

    return cmocka_run_group_tests(tests, setup, teardown);
}
