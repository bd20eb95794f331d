/* A node's history, and an archive in a directory, when the process ends at any call that changes a
 * file.
 *
 * A child records the life of a database (tests/unit/past_model.h), with copies and trimming, and
 * sends it to the archive. The linker sends its calls here (--wrap), and one of them is its last.
 * Then a new process replays the end of raft's log, and goes on.
 *
 * KILL. All calls so far are done; a write gets half way.
 *
 * POWER LOSS. Of what was written to a file since its last sync, a beginning is there, maybe with a
 * hole. Of the names that were made or removed since the last sync of their folder, each is as
 * before or as after.
 *
 * A FULL DISK. The process goes on, and the next calls that need space fail.
 *
 * Promise: no moment is ever wrong. What the archive had, it keeps, and none of its files is
 * damaged. The history has what it had when its last copy was complete, and after a kill all else.
 * Both go on by themselves, up to the last transaction. */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#include "lib/base/error.h"
#include "tests/unit/past_model.h"

#define STEPS 70
#define STEPS_AFTER 30 /* of a database that nothing happens to any more */
#define WINDOW_US (40 * SECOND_US)
#define COPY_US (15 * SECOND_US)
#define NOTES_MAX 1024

ssize_t __real_pwrite(int fd, const void *data, size_t n, off_t at);
ssize_t __wrap_pwrite(int fd, const void *data, size_t n, off_t at);
int __real_fsync(int fd);
int __wrap_fsync(int fd);
int __real_rename(const char *from, const char *to);
int __wrap_rename(const char *from, const char *to);
int __real_link(const char *from, const char *to);
int __wrap_link(const char *from, const char *to);
int __real_unlink(const char *path);
int __wrap_unlink(const char *path);

enum fault { KILL, POWER, FULL };

/* Shared with the child. */
static struct
{
    bool has_fired;
    unsigned step, copied_step; /* where it was, and where when its last copy was complete */
    uint64_t archived_txid;
} * seen;

static struct
{
    bool is_armed;
    enum fault fault;
    unsigned calls, fails;

    struct
    {
        char path[PATH_MAX / 8];
        enum { DONE, WRITTEN, NAMED, REMOVED } kind;
        off_t synced; /* WRITTEN: up to here */
    } notes[NOTES_MAX];
    unsigned n_notes;
} disk;

static struct past *past;
static struct past_node node;
static struct store store;

/* ---- What is not on the disk yet ----------------------------------------------------------- */

static bool path_of(int fd, char out[PATH_MAX / 8])
{
    char link[32];
    ssize_t n;

    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    n = readlink(link, out, PATH_MAX / 8 - 1);
    out[n > 0 ? n : 0] = '\0';
    return n > 0 && strstr(out, " (deleted)") == NULL;
}

static const char *grave_of(unsigned note, char out[128])
{
    snprintf(out, 128, "%s/grave-%u", node.dir, note);
    return out;
}

static unsigned note(const char *path, int kind, off_t synced)
{
    for (unsigned i = 0; kind == WRITTEN && i < disk.n_notes; i++) {
        if (disk.notes[i].kind == WRITTEN && strcmp(disk.notes[i].path, path) == 0) {
            return i;
        }
    }
    assert_true(disk.n_notes < NOTES_MAX);
    snprintf(disk.notes[disk.n_notes].path, sizeof disk.notes->path, "%s", path);
    disk.notes[disk.n_notes].kind = kind;
    disk.notes[disk.n_notes].synced = synced;
    return disk.n_notes++;
}

static void lose_bytes(const char *path, off_t synced)
{
    static const uint8_t zeros[64];
    int fd = open(path, O_WRONLY);
    off_t size = fd >= 0 ? lseek(fd, 0, SEEK_END) : 0;

    if (size > synced + 64 && past_random() % 2 == 0) {
        __real_pwrite(fd, zeros, sizeof zeros,
                      synced + (off_t)(past_random() % (uint64_t)(size - synced - 64)));
    } else if (size > synced &&
               ftruncate(fd, synced + (off_t)(past_random() % (uint64_t)(size - synced))) != 0) {
        abort();
    }
    close(fd);
}

static void lose_power(void)
{
    char grave[128];

    for (unsigned i = 0; i < disk.n_notes; i++) {
        if (disk.notes[i].kind == WRITTEN) {
            lose_bytes(disk.notes[i].path, disk.notes[i].synced);
        } else if (disk.notes[i].kind == NAMED && past_random() % 2 == 0) {
            __real_unlink(disk.notes[i].path);
        } else if (disk.notes[i].kind == REMOVED && past_random() % 2 == 0) {
            __real_rename(grave_of(i, grave), disk.notes[i].path);
        }
    }
}

/* True: the call fails for lack of space. */
static bool call(bool needs_space)
{
    if (disk.is_armed && disk.calls-- == 0) {
        seen->has_fired = true;
        disk.fails = 1 + (unsigned)(past_random() % 12);
        if (disk.fault == POWER) {
            lose_power();
        }
        if (disk.fault != FULL) {
            _exit(0);
        }
    }
    errno = ENOSPC;
    return disk.is_armed && needs_space && disk.fails > 0 && disk.fails-- > 0;
}

ssize_t __wrap_pwrite(int fd, const void *data, size_t n, off_t at)
{
    char path[PATH_MAX / 8];

    if (!disk.is_armed || !path_of(fd, path)) {
        return __real_pwrite(fd, data, n, at);
    }
    if (at == 0) {
        note(path, NAMED, 0);
    }
    note(path, WRITTEN, at);
    __real_pwrite(fd, data, n / 2, at);
    return call(true) ? -1 : __real_pwrite(fd, data, n, at);
}

int __wrap_fsync(int fd)
{
    char path[PATH_MAX / 8];

    if (!disk.is_armed || !path_of(fd, path)) {
        return 0;
    }
    if (call(true)) {
        return -1;
    }
    for (unsigned i = 0; i < disk.n_notes; i++) {
        const char *p = disk.notes[i].path;
        bool is_in_folder = strncmp(p, path, strlen(path)) == 0 &&
                            strrchr(p, '/') == p + strlen(path);

        if (disk.notes[i].kind == WRITTEN ? strcmp(p, path) == 0 : is_in_folder) {
            disk.notes[i].kind = DONE;
        }
    }
    return 0;
}

int __wrap_rename(const char *from, const char *to)
{
    bool replaces = access(to, F_OK) == 0;

    if (call(true)) {
        return -1;
    }
    for (unsigned i = 0; i < disk.n_notes; i++) {
        if (strcmp(disk.notes[i].path, from) == 0) {
            snprintf(disk.notes[i].path, sizeof disk.notes->path, "%s", to);
            disk.notes[i].kind = disk.notes[i].kind == WRITTEN ? WRITTEN : DONE;
        }
    }
    if (disk.is_armed && !replaces) {
        note(to, NAMED, 0);
    }
    return __real_rename(from, to);
}

int __wrap_link(const char *from, const char *to)
{
    if (call(true) || __real_link(from, to) != 0) {
        return -1;
    }
    if (disk.is_armed) {
        note(to, NAMED, 0);
    }
    return 0;
}

int __wrap_unlink(const char *path)
{
    char grave[128];

    if (!disk.is_armed || access(path, F_OK) != 0) {
        return __real_unlink(path);
    }
    call(false);
    return __real_rename(path, grave_of(note(path, REMOVED, 0), grave));
}

/* ---- The node's life ----------------------------------------------------------------------- */

static void live(unsigned from, unsigned to)
{
    struct feed feed = node_feed(&node, &store);
    int64_t next_us;
    struct line l;

    line_init(&l, &store, PAST_DB, (struct line_id){1, false});
    for (unsigned i = from; i < to; i++) {
        unsigned n_copies = node.n_copies;
        int64_t now_us = past->steps[i].at.time_us + (i + 1 < past->n ? 1 : 2 * SLICE_US);

        seen->step = i;
        node_play(&node, i, i + 1, false);
        seen->copied_step = node.n_copies > n_copies ? i : seen->copied_step;
        if (node_send(&node, &feed, &store, now_us, COPY_US) == FLO_OK) {
            seen->archived_txid = feed.sent.position.txid;
        }
        if (i % 16 == 0) {
            (void)line_prune(&l, now_us - WINDOW_US, &next_us); /* a failure leaves more */
        }
    }
    assert_int_equal(feed.label.id.number, 1);
    feed_rest(&feed);
}

static void assert_history_has(unsigned from, unsigned to)
{
    char why[MOMENT_WHY_BYTES];

    for (unsigned i = from; i < to; i++) {
        const struct past_step *s = &past->steps[i];
        struct moment m;

        if (s->is_moment &&
            node_rewind(&node, by_txid(s->at.position.txid), 0, &m, why) != FLO_OK) {
            fail_msg("step %u, after a fault at step %u: %s", i, seen->step, why);
        }
    }
}

static void assert_times_are_never_wrong(void)
{
    char why[MOMENT_WHY_BYTES];

    for (unsigned i = 0; i < past->n; i += 3) {
        struct moment m;

        if (node_rewind(&node, by_time(past->steps[i].at.time_us + 1), UINT64_MAX, &m, why) ==
            FLO_OK) {
            assert_true(position_equal(m.position, past->steps[i].at.position));
        }
    }
}

/* A reader works beside the recorder, so it may find the files as a kill leaves them. */
static void assert_nothing_looks_damaged(void)
{
    char why[MOMENT_WHY_BYTES];
    struct moment m;

    if (node_rewind(&node, by_time(INT64_MAX), 0, &m, why) == FLO_CORRUPT) {
        fail_msg("after a kill at step %u: %s", seen->step, why);
    }
}

static uint64_t archived_txid(void)
{
    struct moment m = {0};

    if (archive_rewind(&store, past, 1, by_time(INT64_MAX), &m) != FLO_OK &&
        seen->archived_txid > 0) {
        fail_msg("after a fault at step %u: %s", seen->step, store.why);
    }
    archive_faults(&store, 1);
    assert_null(strstr(store.why, "damaged"));
    return m.position.txid;
}

static unsigned window_before(unsigned step)
{
    unsigned i = step;

    while (i > 0 && past->steps[i - 1].at.time_us > past->steps[step].at.time_us - WINDOW_US) {
        i--;
    }
    return i;
}

/* False: the life was over before that call. */
static bool crash_at(enum fault fault, unsigned calls)
{
    int status;
    pid_t child;

    memset(seen, 0, sizeof *seen);
    node_make(&node, past);
    node.recorder.policy.window_us = WINDOW_US;
    node.recorder.policy.copy_every_us = COPY_US;
    archive_in(&store, node.dir);
    past_random();
    child = fork();
    if (child == 0) {
        setenv("CMOCKA_TEST_ABORT", "1", 1);
        disk.fault = fault;
        disk.calls = calls;
        disk.is_armed = true;
        live(0, STEPS);
        _exit(0);
    }
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(status, 0);

    assert_times_are_never_wrong();
    assert_true(archived_txid() >= seen->archived_txid);
    if (fault == KILL) {
        assert_nothing_looks_damaged();
    }
    if (fault != FULL) {
        assert_history_has(window_before(seen->step),
                           fault == KILL ? seen->step : seen->copied_step);
    }
    node_restart(&node);
    node_play(&node, seen->step > 8 ? seen->step - 8 : 0, seen->step + 1, true);
    node_show(&node, seen->step);
    if (fault == KILL) {
        node_round(&node, seen->step);
        assert_history_has(window_before(seen->step) + 1, seen->step + 1);
    }
    live(seen->step + 1, past->n);
    assert_history_has(past->n - 5, past->n);
    assert_times_are_never_wrong();
    assert_int_equal(archived_txid(), past->steps[past->n - 1].at.position.txid);
    assert_true(fault != KILL || archive_faults(&store, 1) == 0);
    node_remove(&node);
    return seen->has_fired;
}

static unsigned setting(const char *name)
{
    return getenv(name) != NULL ? (unsigned)strtoul(getenv(name), NULL, 10) : 1;
}

static void crash_everywhere(enum fault fault)
{
    unsigned every = setting("CRASH_EVERY"), n = 0;

    past = past_new(setting("CRASH_SEED"));
    past_live(past, STEPS + STEPS_AFTER, 2 * SECOND_US);
    for (unsigned calls = setting("CRASH_SEED") % every; crash_at(fault, calls); calls += every) {
        n++;
    }
    print_message("CRASH_SEED=%u: at %u points\n", setting("CRASH_SEED"), n);
    assert_true(n * every > 200);
    past_free(past);
}

static void killed(void **state)
{
    (void)state;
    crash_everywhere(KILL);
}

static void power_loss(void **state)
{
    (void)state;
    crash_everywhere(POWER);
}

static void full_disk(void **state)
{
    (void)state;
    crash_everywhere(FULL);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(killed), cmocka_unit_test(power_loss),
                                       cmocka_unit_test(full_disk)};

    seen = mmap(NULL, sizeof *seen, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    return seen != MAP_FAILED ? cmocka_run_group_tests(tests, NULL, NULL) : 1;
}
