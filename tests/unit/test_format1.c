/* The files of data format 1, as libraft's own raft_uv writes them, and what is read of them.
 *
 * A child process uses raft_uv as raft would: it appends, truncates, votes, takes and installs
 * snapshots. It ends at any of its file operations, or by itself. What it had been told to be
 * done must be read afterwards, and what was under way in one of the states that it has.
 *
 * An entry holds its own index, and how often the log was truncated before it. */
#include <fcntl.h>
#include <raft/uv.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#include "lib/base/buf.h"
#include "lib/base/error.h"
#include "daemon/raft/begin.h"
#include "daemon/migrate/format1_impl.h"
#include "tests/unit/seed.h"

#define LOG_MAX 2000
#define CHANGES 60
#define ENDED 77
#define SECTOR 512

/* Shared with the child. */
static struct truth
{
    uint64_t term, vote;
    uint64_t last, snapshot;    /* indexes */
    uint32_t cut[LOG_MAX];      /* entry i was written after so many truncations */
    uint64_t terms[LOG_MAX];
    bool voting;                /* term and vote may be the ones before, or these */
    uint64_t term_before, vote_before;
    uint64_t under_way;         /* entries from here on may be there, or not */
    uint64_t snapshot_under_way;
    uint32_t n_cuts;
    unsigned steps; /* file operations until the child ends */
} *truth;

static char dir[64];
static uint64_t seed;

static uint32_t rnd(uint32_t below)
{
    seed = seed * 6364136223846793005u + 1442695040888963407u;
    return (uint32_t)(seed >> 33) % below;
}

/* ---- Where the child ends: these take the place of libc's for libuv ---------------------- */

static bool in_child;

static void step(void)
{
    if (in_child && truth->steps-- == 0) {
        _exit(ENDED);
    }
}

int unlink(const char *path)
{
    step();
    return unlinkat(AT_FDCWD, path, 0);
}

int rename(const char *from, const char *to)
{
    step();
    return renameat(AT_FDCWD, from, AT_FDCWD, to);
}

/* ---- The child -------------------------------------------------------------------------------- */

static uv_loop_t loop;
static struct raft_io io;
static bool done;

static int no_init(struct raft_uv_transport *t, raft_id id, const char *address)
{
    (void)t;
    (void)id;
    (void)address;
    return 0;
}

static int no_listen(struct raft_uv_transport *t, raft_uv_accept_cb cb)
{
    (void)t;
    (void)cb;
    return 0;
}

static void close_at_once(struct raft_uv_transport *t, raft_uv_transport_close_cb cb)
{
    cb(t);
}

static void no_tick(struct raft_io *i)
{
    (void)i;
}

static void no_message(struct raft_io *i, struct raft_message *m)
{
    (void)i;
    (void)m;
}

static void must(int rv)
{
    if (rv != 0) {
        fprintf(stderr, "raft_uv: %s\n", io.errmsg);
        _exit(1);
    }
}

static void wait_for_it(void)
{
    while (!done) {
        uv_run(&loop, UV_RUN_ONCE);
    }
    done = false;
}

static struct raft_configuration *members(void)
{
    static struct raft_configuration conf;

    if (conf.n == 0) {
        raft_configuration_init(&conf);
        raft_configuration_add(&conf, 1, "1", RAFT_VOTER);
    }
    return &conf;
}

static void open_raft_uv(void)
{
    static struct raft_uv_transport none = {
        .version = 1, .init = no_init, .listen = no_listen, .close = close_at_once};
    struct raft_snapshot *snapshot;
    struct raft_entry *entries;
    raft_term term;
    raft_id vote;
    raft_index first;
    size_t n;

    uv_loop_init(&loop);
    must(raft_uv_init(&io, &loop, dir, &none));
    raft_uv_set_auto_recovery(&io, false);
    raft_uv_set_segment_size(&io, 32768);
    must(io.init(&io, 1, "1"));
    if (truth->term == 0) {
        must(io.bootstrap(&io, members()));
        truth->term = truth->last = truth->terms[1] = 1;
        truth->under_way = 2;
    }
    must(io.load(&io, &term, &vote, &snapshot, &first, &entries, &n));
    must(io.start(&io, 1000, no_tick, no_message));
}

static void begin_to_vote(void)
{
    truth->term_before = truth->term;
    truth->vote_before = truth->vote;
    truth->voting = true;
}

static void set_term(uint64_t term)
{
    begin_to_vote();
    truth->term = term;
    truth->vote = 0;
    must(io.set_term(&io, term));
    truth->voting = false;
}

static void set_vote(uint64_t id)
{
    begin_to_vote();
    truth->vote = id;
    must(io.set_vote(&io, id));
    truth->voting = false;
}

static void appended(struct raft_io_append *req, int status)
{
    (void)req;
    must(status);
    done = true;
}

static void append(void)
{
    static struct raft_io_append req;
    struct raft_entry e[20];
    unsigned n = 1 + rnd(20);
    uint64_t first = truth->last + 1;

    if (truth->last > truth->snapshot && rnd(4) == 0) {
        first = truth->snapshot + 1 + rnd((uint32_t)(truth->last - truth->snapshot));
        truth->n_cuts++;
        set_term(truth->term + 1); /* what is cut off is always of an older term */
    }
    truth->under_way = first;
    for (unsigned i = 0; i < n; i++) {
        size_t size = 16 + rnd(rnd(10) == 0 ? 40000 : 400) / 8 * 8;
        uint64_t *bytes = calloc(1, size);
        bytes[0] = first + i;
        bytes[1] = truth->n_cuts;
        e[i] = (struct raft_entry){.term = truth->term, .type = RAFT_COMMAND};
        e[i].buf = (struct raft_buffer){.base = bytes, .len = size};
    }
    must(io.truncate(&io, first));
    must(io.append(&io, &req, e, n, appended));
    wait_for_it();
    for (unsigned i = 0; i < n; i++) {
        truth->cut[first + i] = truth->n_cuts;
        truth->terms[first + i] = truth->term;
    }
    truth->last = first + n - 1;
    truth->under_way = truth->last + 1;
}

static void put(struct raft_io_snapshot_put *req, int status)
{
    (void)req;
    must(status);
    done = true;
}

static void take_snapshot(bool installed)
{
    static struct raft_io_snapshot_put req;
    uint64_t index = installed ? truth->last + 1 + rnd(20)
                               : truth->last - rnd((uint32_t)(truth->last - truth->snapshot));
    struct raft_buffer data = {.base = &index, .len = 8};
    struct raft_snapshot s = {.index = index,
                              .term = installed ? truth->term : truth->terms[index],
                              .configuration = *members(),
                              .configuration_index = 1,
                              .bufs = &data,
                              .n_bufs = 1};

    truth->snapshot_under_way = index;
    must(io.snapshot_put(&io, installed ? 0 : 1 + rnd(10), &req, &s, put));
    wait_for_it();
    truth->snapshot = index;
    if (installed) {
        truth->last = index;
        truth->terms[index] = truth->term;
        truth->under_way = index + 1;
    }
    truth->snapshot_under_way = 0;
}

static void closed(struct raft_io *i)
{
    (void)i;
    done = true;
}

static void child(unsigned changes)
{
    in_child = true;
    open_raft_uv();
    while (changes-- > 0 && truth->last < LOG_MAX - 100) {
        uint32_t what = rnd(20);
        if (what == 0) {
            set_term(truth->term + 1);
        } else if (what == 1) {
            set_vote(1 + rnd(3));
        } else if (what < 4 && truth->last > truth->snapshot) {
            take_snapshot(false);
        } else if (what == 4) {
            take_snapshot(true);
        } else {
            append();
        }
    }
    if (rnd(2) == 0) {
        io.close(&io, closed);
        wait_for_it();
    }
    _exit(0);
}

static int run_child(unsigned changes, unsigned steps)
{
    int status;
    pid_t pid;

    truth->steps = steps;
    pid = fork();
    if (pid == 0) {
        child(changes);
    }
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_true(WIFEXITED(status));
    assert_true(WEXITSTATUS(status) == 0 || WEXITSTATUS(status) == ENDED);
    seed += 12345; /* it used up numbers that this process did not see */
    return WEXITSTATUS(status);
}

/* ---- What is read --------------------------------------------------------------------------------- */

static bool covers(const struct raft_buffer *snapshot, const struct raft_buffer *entry)
{
    return load_u64(entry->base) <= load_u64(snapshot->base);
}

static void check_entries(const struct journal_content *c)
{
    uint64_t snapshot = c->snapshot != NULL ? c->snapshot->index : 0;

    assert_in_range(c->first, 1, snapshot + 1);
    for (size_t i = 0; i < c->n; i++) {
        uint64_t index = c->first + i;
        const struct raft_entry *e = &c->entries[i];
        if (e->type == RAFT_CHANGE) {
            assert_int_equal(index, 1);
            continue;
        }
        assert_int_equal(load_u64(e->buf.base), index);
        if (index <= truth->last && index < truth->under_way) {
            assert_int_equal(load_u64((uint8_t *)e->buf.base + 8), truth->cut[index]);
        }
    }
}

static void check(const struct journal_content *c)
{
    uint64_t snapshot = c->snapshot != NULL ? c->snapshot->index : 0;
    uint64_t last = c->first + c->n - 1;
    uint64_t must_have = truth->under_way - 1;

    if (!truth->voting || c->term != truth->term_before || c->vote != truth->vote_before) {
        assert_int_equal(c->term, truth->term);
        assert_int_equal(c->vote, truth->vote);
    }
    if (snapshot != truth->snapshot) {
        assert_int_equal(snapshot, truth->snapshot_under_way);
    }
    if (last < must_have && snapshot < must_have) {
        fail_msg("%s: entries to %llu and a snapshot at %llu instead of entries to %llu", dir,
                 (unsigned long long)last, (unsigned long long)snapshot,
                 (unsigned long long)must_have);
    }
    check_entries(c);
}

static void read_and_check(void)
{
    struct journal_content c;
    char why[300] = "";
    int rc = format1_read(dir, covers, &c, why, sizeof why);

    if (rc != FLO_OK) {
        fail_msg("%d: %s", rc, why);
    }
    check(&c);
    journal_content_free(&c);
}

/* And once more, from the journal that takes their place. */
static void begin_and_check(void)
{
    struct journal_content c;
    struct journal j;

    for (int i = 0; i < 2; i++) {
        int rc = journal_begin(&j, dir, NULL, covers, &c);
        if (rc != FLO_OK) {
            fail_msg("%d: %s", rc, j.errmsg);
        }
        check(&c);
        journal_content_free(&c);
        journal_close(&j);
    }
}

static void make_dir(void)
{
    snprintf(dir, sizeof dir, "/dev/shm/flo-format1-XXXXXX");
    assert_non_null(mkdtemp(dir));
    memset(truth, 0, sizeof *truth);
}

static void remove_dir(void)
{
    char command[100];

    snprintf(command, sizeof command, "rm -r %s", dir);
    assert_int_equal(system(command), 0);
}

static void test_whatever_ends_the_old_release(void **state)
{
    unsigned ended = 0;

    (void)state;
    for (unsigned i = 0; i < 8; i++) {
        make_dir();
        run_child(CHANGES / 2, UINT32_MAX);
        ended += run_child(CHANGES, rnd(40)) == ENDED;
        read_and_check();
        begin_and_check();
        remove_dir();
    }
    assert_true(ended > 1);
}

/* The old release was killed when a snapshot was installed, but before the segments were gone
 * that it replaces; and it went on after that. */
static void test_segments_that_came_back(void **state)
{
    char command[300];

    (void)state;
    make_dir();
    run_child(0, UINT32_MAX);
    seed = 5;
    truth->steps = UINT32_MAX;
    if (fork() == 0) {
        in_child = true;
        open_raft_uv();
        for (int i = 0; i < 5; i++) {
            append();
        }
        io.close(&io, closed);
        wait_for_it();
        _exit(0);
    }
    wait(NULL);
    snprintf(command, sizeof command, "mkdir %s/old && cp -p %s/0* %s/old/", dir, dir, dir);
    assert_int_equal(system(command), 0);
    if (fork() == 0) {
        in_child = true;
        open_raft_uv();
        take_snapshot(true);
        append();
        append();
        _exit(0);
    }
    wait(NULL);
    snprintf(command, sizeof command, "mv %s/old/0* %s/ && rmdir %s/old", dir, dir, dir);
    assert_int_equal(system(command), 0);
    read_and_check();
    begin_and_check();
    remove_dir();
}

/* One entry without zeros, behind the last one in the same segment. */
static void append_to_segment(void)
{
    static struct raft_io_append req;
    uint64_t words[128];
    struct raft_entry e = {.term = truth->term,
                           .type = RAFT_COMMAND,
                           .buf = {.base = words, .len = sizeof words}};

    memset(words, 0xff, sizeof words);
    words[0] = ++truth->last;
    words[1] = truth->cut[truth->last] = truth->n_cuts;
    must(io.append(&io, &req, &e, 1, appended));
    wait_for_it();
    truth->under_way = truth->last + 1;
}

/* Where the last batch of the segment begins. */
static size_t find_last(uint8_t *file, size_t size)
{
    struct format1_entries e = {0};
    size_t end, at;

    assert_int_equal(format1_segment(file, size, &e, &end), FLO_OK);
    raft_free(e.e);
    for (at = end - 8; !format1_batch_is_behind(file, end, at - 8); at -= 8) {
    }
    return at;
}

static void expect_damage_at(const char *path, uint8_t *file, size_t size, size_t at)
{
    static uint8_t kept[SECTOR];
    struct journal_content c;
    char why[300] = "";
    int fd = open(path, O_RDWR);

    memcpy(kept, file + at, SECTOR);
    memset(file + at, 0, SECTOR);
    assert_int_equal(pwrite(fd, file, size, 0), size);
    assert_int_equal(format1_read(dir, covers, &c, why, sizeof why), FLO_CORRUPT);
    assert_non_null(strstr(why, "open-"));
    journal_content_free(&c);
    memcpy(file + at, kept, SECTOR);
    assert_int_equal(pwrite(fd, file, size, 0), size);
    close(fd);
}

/* A sector of zeros, with a whole batch behind it in its segment or in the next one. */
static void test_zeros_are_damage(void **state)
{
    static uint8_t file[16u << 20];
    char path[100], command[300];
    size_t size, last;
    int fd;

    (void)state;
    make_dir();
    if (fork() == 0) {
        in_child = true;
        truth->steps = UINT32_MAX;
        open_raft_uv();
        for (int i = 0; i < 20; i++) {
            append_to_segment();
        }
        _exit(0);
    }
    wait(NULL);
    read_and_check();
    snprintf(path, sizeof path, "%s/open-1", dir);
    fd = open(path, O_RDONLY);
    size = (size_t)read(fd, file, sizeof file);
    close(fd);
    last = find_last(file, size);
    for (size_t at = 0; at + SECTOR <= last; at += SECTOR) {
        expect_damage_at(path, file, size, at);
    }
    snprintf(command, sizeof command, "cp %s %s/open-2", path, dir);
    assert_int_equal(system(command), 0);
    expect_damage_at(path, file, size, last);
    remove_dir();
}

/* One of the two may have been cut off when the old release was killed. Without both, nobody knows
 * what the node has promised. */
static void test_term_and_vote_are_needed(void **state)
{
    struct journal_content c;
    char command[200], why[300] = "";

    (void)state;
    make_dir();
    run_child(5, UINT32_MAX);
    snprintf(command, sizeof command, "truncate -s 0 %s/metadata?", dir);
    assert_int_equal(system(command), 0);
    assert_int_equal(format1_read(dir, covers, &c, why, sizeof why), FLO_CORRUPT);
    assert_non_null(strstr(why, "metadata1"));
    journal_content_free(&c);
    remove_dir();
}

/* An older release must not begin anew beside the journal. */
static void test_the_door_is_closed(void **state)
{
    static struct raft_uv_transport none = {
        .version = 1, .init = no_init, .listen = no_listen, .close = close_at_once};

    (void)state;
    make_dir();
    run_child(5, UINT32_MAX);
    begin_and_check();
    uv_loop_init(&loop);
    assert_int_equal(raft_uv_init(&io, &loop, dir, &none), 0);
    assert_int_not_equal(io.init(&io, 1, "1"), 0);
    assert_non_null(strstr(io.errmsg, "metadata1: bad format version 2"));
    raft_uv_close(&io);
    uv_loop_close(&loop);
    remove_dir();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_whatever_ends_the_old_release),
        cmocka_unit_test(test_segments_that_came_back),
        cmocka_unit_test(test_zeros_are_damage),
        cmocka_unit_test(test_term_and_vote_are_needed),
        cmocka_unit_test(test_the_door_is_closed),
    };

    truth = mmap(NULL, sizeof *truth, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    seed = test_seed();
    return truth == MAP_FAILED ? 1 : cmocka_run_group_tests(tests, NULL, NULL);
}
