/* Raft's journal when its process ends, at any system call that changes a file: killed, by a
 * power loss, by a disk that fails or is full.
 *
 * One journal goes through hundreds of changes (tests/unit/journal_model.h) and crashes. Each
 * time it must hold all that was done, and what was being done whole or not at all.
 *
 * The linker sends the calls here (--wrap). The process "ends" by a longjmp() out of the call.
 *
 * Beside the files, as the system shows them, there is what the disk has (dir.disk). A power loss
 * leaves only that.
 *
 * KILL. What the system was told to do is done; a write may have got half way, and be on the disk
 * in part.
 *
 * POWER LOSS. A write that had returned is on the disk, since the journal's files are opened
 * with O_DSYNC. Of the one under way each sector of 512 bytes is, or is not. Names are as they
 * were at the last sync of the directory, or at any moment since; a file that was deleted
 * since may be back in any case.
 *
 * A DISK THAT FAILS ONCE, and then works. A write returns EIO: all of it can be read afterwards,
 * but only some sectors are on the disk. A sync of the directory does: names that were changed
 * since the last one can be read, but the disk may never get them, whatever later syncs say.
 * Such an error is said once. The process has to end: later, perhaps much later, the power is
 * lost.
 *
 * A FULL DISK, or no descriptors. Calls fail for a while, and are repeated. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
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

#include "lib/base/error.h"
#include "daemon/raft/begin.h"
#include "tests/unit/journal_model.h"

#define SECTOR 512
#define FILE_BYTES (64u << 10)
#define NAMES_MAX 64

ssize_t __real_pwrite(int fd, const void *data, size_t n, off_t at);
ssize_t __wrap_pwrite(int fd, const void *data, size_t n, off_t at);
int __real_openat(int dir, const char *path, int flags, ...);
int __wrap_openat(int dir, const char *path, int flags, ...);
int __real_renameat(int from_dir, const char *from, int to_dir, const char *to);
int __wrap_renameat(int from_dir, const char *from, int to_dir, const char *to);
int __real_unlinkat(int dir, const char *path, int flags);
int __wrap_unlinkat(int dir, const char *path, int flags);
int __real_fsync(int fd);
int __wrap_fsync(int fd);

#define NEVER UINT32_MAX

static struct
{
    bool armed;
    unsigned steps; /* until the process ends */
    jmp_buf end;
    bool power;     /* the end is a power loss */
    unsigned fails; /* so many more calls do, since the disk is full */
    unsigned eio;   /* so many writes and syncs until one fails */
    bool failed;    /* one did */
    unsigned n_kill, n_power, n_write, n_sync, n_full;
} crash = {.eio = NEVER};

static char dir[64];
static bool parent_synced; /* the directory that dir is in */

/* ---- What the disk has -------------------------------------------------------------------- */

static struct
{
    char name[64];
    ino_t file; /* 0: there is none */
} names[NAMES_MAX];

/* Since the last sync, in order. */
static struct name_change
{
    char from[64], to[64]; /* "": made, deleted */
    ino_t file;
} renamed[NAMES_MAX];
static unsigned n_renamed;

static ino_t file_of(int fd)
{
    struct stat st;

    assert_int_equal(fstat(fd, &st), 0);
    return st.st_ino;
}

static int open_on_disk(ino_t file)
{
    char path[100];
    int fd;

    snprintf(path, sizeof path, "%s.disk/%llu", dir, (unsigned long long)file);
    fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    assert_true(fd >= 0);
    return fd;
}

static void name_on_disk(const char *name, ino_t file)
{
    unsigned i = 0;

    while (i < NAMES_MAX && strcmp(names[i].name, name) != 0) {
        i++;
    }
    for (unsigned k = 0; i == NAMES_MAX; k++) {
        assert_true(k < NAMES_MAX);
        i = names[k].file == 0 ? k : i;
    }
    snprintf(names[i].name, sizeof names->name, "%s", name);
    names[i].file = file;
}

static void note_name(const char *from, const char *to, ino_t file)
{
    assert_true(n_renamed < NAMES_MAX);
    snprintf(renamed[n_renamed].from, sizeof renamed->from, "%s", from);
    snprintf(renamed[n_renamed].to, sizeof renamed->to, "%s", to);
    renamed[n_renamed++].file = file;
}

/* The first n changes of names are on the disk; it never gets the others. */
static void sync_names(unsigned n)
{
    for (unsigned i = 0; i < n; i++) {
        if (renamed[i].from[0] != '\0') {
            name_on_disk(renamed[i].from, 0);
        }
        if (renamed[i].to[0] != '\0') {
            name_on_disk(renamed[i].to, renamed[i].file);
        }
    }
    n_renamed = 0;
}

/* All of it, or some sectors. */
static void write_on_disk(int fd, const uint8_t *data, size_t n, off_t at, bool whole)
{
    int disk = open_on_disk(file_of(fd));

    for (size_t done = 0; done < n;) {
        size_t part = whole ? n : SECTOR - (size_t)(at + (off_t)done) % SECTOR;
        part = part < n - done ? part : n - done;
        if (whole || model_random(2) == 0) {
            assert_int_equal(__real_pwrite(disk, data + done, part, at + (off_t)done), part);
        }
        done += part;
    }
    close(disk);
}

static void copy(int from, int to)
{
    static uint8_t bytes[1u << 16];
    ssize_t n;
    off_t at = 0;

    assert_int_equal(ftruncate(to, 0), 0);
    while ((n = pread(from, bytes, sizeof bytes, at)) > 0) {
        assert_int_equal(__real_pwrite(to, bytes, (size_t)n, at), n);
        at += n;
    }
}

/* All files are on the disk as they are. */
static void disk_begin(void)
{
    DIR *d = opendir(dir);
    const struct dirent *e;

    memset(names, 0, sizeof names);
    n_renamed = 0;
    while ((e = readdir(d)) != NULL) {
        if (e->d_name[0] != '.') {
            int fd = __real_openat(dirfd(d), e->d_name, O_RDONLY | O_CLOEXEC);
            int disk = open_on_disk(file_of(fd));
            copy(fd, disk);
            name_on_disk(e->d_name, file_of(fd));
            close(disk);
            close(fd);
        }
    }
    closedir(d);
}

static void remove_files(void)
{
    DIR *d = opendir(dir);
    const struct dirent *e;

    while ((e = readdir(d)) != NULL) {
        if (e->d_name[0] != '.') {
            assert_int_equal(__real_unlinkat(dirfd(d), e->d_name, 0), 0);
        }
    }
    closedir(d);
}

static void lose_power(void)
{
    unsigned stay = model_random(n_renamed + 1);
    char path[200];

    for (unsigned i = 0; i < n_renamed; i++) {
        if (renamed[i].to[0] == '\0' && i < stay && model_random(4) == 0) {
            renamed[i].from[0] = '\0'; /* it is back */
        }
    }
    sync_names(stay);
    remove_files();
    for (unsigned i = 0; i < NAMES_MAX; i++) {
        if (names[i].file != 0) {
            int disk = open_on_disk(names[i].file), fd;
            snprintf(path, sizeof path, "%.99s/%.63s", dir, names[i].name);
            fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
            copy(disk, fd);
            close(disk);
            close(fd);
        }
    }
    disk_begin();
}

/* ---- System calls ----------------------------------------------------------------------------- */

/* The longjmp() below skips the code that frees a snapshot, so the leak checker must ignore that buffer. */
const char *__lsan_default_suppressions(void);
const char *__lsan_default_suppressions(void)
{
    return "leak:encode_snapshot";
}

static void end(void)
{
    crash.armed = false;
    longjmp(crash.end, 1);
}

static bool is_last_step(void)
{
    return crash.armed && crash.steps-- == 0;
}

static bool is_full(int error)
{
    if (!crash.armed || crash.fails == 0) {
        return false;
    }
    crash.fails--;
    errno = error;
    return true;
}

/* The disk's one failure, of a write or a sync. */
static bool is_bad(void)
{
    if (!crash.armed || crash.eio == NEVER || crash.eio-- > 0) {
        return false;
    }
    crash.eio = NEVER;
    crash.failed = true;
    return true;
}

ssize_t __wrap_pwrite(int fd, const void *data, size_t n, off_t at)
{
    ssize_t done;

    if (is_full(ENOSPC)) {
        if (model_random(2) == 0) {
            return -1;
        }
        n = model_random((uint32_t)n);
    } else if (is_bad()) {
        crash.n_write++;
        write_on_disk(fd, data, n, at, false);
        __real_pwrite(fd, data, n, at);
        errno = EIO;
        return -1;
    } else if (is_last_step()) {
        size_t part = model_random((uint32_t)n + 1);
        write_on_disk(fd, data, crash.power ? n : part, at, false);
        __real_pwrite(fd, data, part, at);
        end();
    }
    done = __real_pwrite(fd, data, n, at);
    write_on_disk(fd, data, n, at, true);
    return done;
}

/* Files in memory do not know O_DIRECT. */
int __wrap_openat(int at, const char *path, int flags, ...)
{
    struct stat st;
    mode_t mode = 0;
    va_list ap;
    int fd;

    if ((flags & O_CREAT) == 0) {
        return __real_openat(at, path, flags & ~O_DIRECT);
    }
    va_start(ap, flags);
    mode = va_arg(ap, mode_t);
    va_end(ap);
    if (is_full(EMFILE)) {
        return -1;
    }
    if (is_last_step()) {
        end();
    }
    if (fstatat(at, path, &st, 0) == 0) {
        return __real_openat(at, path, flags, mode);
    }
    fd = __real_openat(at, path, flags, mode);
    note_name("", path, file_of(fd));
    return fd;
}

int __wrap_renameat(int from_dir, const char *from, int to_dir, const char *to)
{
    struct stat st;

    if (fstatat(from_dir, from, &st, 0) != 0) {
        return -1;
    }
    if (is_full(ENOSPC)) {
        return -1;
    }
    if (is_last_step()) {
        end();
    }
    note_name(from, to, st.st_ino);
    return __real_renameat(from_dir, from, to_dir, to);
}

int __wrap_unlinkat(int at, const char *path, int flags)
{
    if (is_last_step()) {
        end();
    }
    if (faccessat(at, path, F_OK, 0) == 0) {
        note_name(path, "", 0);
    }
    return __real_unlinkat(at, path, flags);
}

/* Files are written with O_DSYNC, but for the next one's room, which counts for nothing. */
int __wrap_fsync(int fd)
{
    struct stat st;
    bool is_dir = fstat(fd, &st) == 0 && S_ISDIR(st.st_mode);

    if (is_bad()) {
        crash.n_sync++;
        if (is_dir) {
            sync_names(model_random(n_renamed + 1));
        }
        errno = EIO;
        return -1;
    }
    if (is_last_step()) {
        end();
    }
    if (is_dir) {
        struct stat parent;
        parent_synced = parent_synced || (stat("/dev/shm", &parent) == 0 &&
                                          parent.st_ino == st.st_ino);
        sync_names(n_renamed);
    }
    return 0;
}

/* ---- The test ------------------------------------------------------------------------------------- */

/* Its memory is gone with the process; its descriptors, too. */
static void abandon(struct journal *j)
{
    journal_close(j);
}

/* Now and then the disk fails while the journal is read, and the node is started once more. */
static void open_after(struct journal *j, const struct model *before, struct model *after)
{
    struct journal_content c;
    int rc;

    crash.steps = NEVER;
    crash.fails = 0;
    crash.eio = model_random(5) == 0 ? model_random(3) : NEVER;
    crash.failed = false;
    crash.armed = true;
    rc = journal_open(j, dir, &c);
    crash.armed = false;
    if (rc == FLO_IO && crash.failed) {
        journal_content_free(&c);
        abandon(j);
        if (model_random(2) == 0) {
            lose_power();
        }
        rc = journal_open(j, dir, &c);
    }
    if (rc != FLO_OK) {
        fail_msg("%d: %s", rc, j->errmsg);
    }
    if (!model_is(after, &c)) {
        assert_true(model_is(before, &c));
        *after = *before;
    }
    journal_content_free(&c);
    j->file_bytes = FILE_BYTES;
}

/* Does the change, however often the disk is full. */
static int persist(struct journal *j, const struct change *c)
{
    int rc;

    do {
        rc = change_do(j, c);
    } while (rc == FLO_FULL);
    return rc;
}

/* True: the process ended. Its end is planned only now and then. */
static bool ends_within(struct journal *j, const struct change *c)
{
    volatile int rc = FLO_OK;

    crash.steps = model_random(60);
    crash.power = model_random(2) == 0;
    crash.fails = model_random(10) == 0 ? model_random(6) : 0;
    if (crash.eio == NEVER && model_random(20) == 0) {
        crash.eio = model_random(12);
    }
    crash.failed = false;
    crash.n_full += crash.fails > 0;
    crash.armed = true;
    if (setjmp(crash.end) != 0) {
        crash.n_power += crash.power;
        crash.n_kill += !crash.power;
        return true;
    }
    rc = persist(j, c);
    crash.armed = false;
    assert_int_equal(rc, crash.failed ? FLO_IO : FLO_OK);
    return crash.failed;
}

/* It is there only if all of it was written and synced. */
static void make_room(const struct journal *j)
{
    bool was_there = faccessat(j->dir, "journal.room", F_OK, 0) == 0;
    int rc;

    crash.steps = NEVER;
    crash.fails = 0;
    crash.eio = model_random(3);
    crash.failed = false;
    crash.armed = true;
    rc = journal_prepare(j->dir, FILE_BYTES);
    crash.armed = false;
    assert_int_equal(rc, crash.failed ? FLO_IO : FLO_OK);
    assert_int_equal(faccessat(j->dir, "journal.room", F_OK, 0) == 0,
                     was_there || !crash.failed);
}

static void run(unsigned changes)
{
    static struct model before, m;
    struct journal_content none = {.term = 1, .first = 1};
    struct journal j;

    model_begin(&m);
    assert_int_equal(journal_create(&j, dir, &none), FLO_OK);
    assert_int_equal(ftruncate(j.end.fd, FILE_BYTES), 0);
    disk_begin();
    j.file_bytes = FILE_BYTES;
    for (unsigned i = 0; i < changes; i++) {
        struct change c;

        before = m;
        model_change(&m, &c);
        if (ends_within(&j, &c)) {
            abandon(&j);
            if (crash.power) {
                lose_power();
            }
            open_after(&j, &before, &m);
        }
        change_free(&c);
        if (model_random(50) == 0) {
            make_room(&j);
        }
    }
    journal_close(&j);
}

static void make_dir(void)
{
    char disk[80];

    snprintf(dir, sizeof dir, "/dev/shm/flo-journal-XXXXXX");
    assert_non_null(mkdtemp(dir));
    snprintf(disk, sizeof disk, "%s.disk", dir);
    assert_int_equal(mkdir(disk, 0700), 0);
}

static void remove_dir(void)
{
    char command[200];

    snprintf(command, sizeof command, "rm -r %s*", dir); /* what was set aside, too */
    assert_int_equal(system(command), 0);
}

static void test_whatever_ends_it(void **state)
{
    const char *effort = getenv("CRASH_EVERY");
    unsigned rounds = 2000 / (effort != NULL ? (unsigned)atoi(effort) : 1) + 1;
    uint64_t seed = model_seed;

    (void)state;
    for (unsigned i = 0; i < rounds; i++) {
        model_seed = seed + i;
        make_dir();
        printf("seed %llu\n", (unsigned long long)model_seed);
        run(400);
        remove_dir();
    }
    printf("%u rounds: killed %u times, power lost %u, a write failed %u, a sync %u, "
           "disk full %u\n",
           rounds, crash.n_kill, crash.n_power, crash.n_write, crash.n_sync, crash.n_full);
    assert_true(crash.n_kill > 0 && crash.n_power > 0 && crash.n_write > 0 && crash.n_sync > 0 &&
                crash.n_full > 0);
}

/* A log that is not the cluster's: until it is certain that the disk has the new one in its place,
 * the next start must replace it again. */
static void test_a_log_is_replaced_for_good(void **state)
{
    const struct journal_content none = {.term = 1, .first = 1};
    struct journal_content c;
    struct journal j;
    char marker[100];
    int rc;

    (void)state;
    crash.steps = NEVER;
    crash.fails = 0;
    crash.failed = true;
    for (unsigned nth = 0; crash.failed; nth++) {
        make_dir();
        snprintf(marker, sizeof marker, "%s/disowned", dir);
        assert_int_equal(journal_create(&j, dir, &none), FLO_OK);
        assert_int_equal(journal_vote(&j, 7, 3), FLO_OK);
        journal_close(&j);
        assert_int_equal(journal_disown(dir), FLO_OK);
        crash.eio = nth;
        crash.failed = parent_synced = false;
        crash.armed = true;
        memset(&c, 0xa5, sizeof c); /* a start that fails must still leave the content safe to free */
        rc = journal_begin(&j, dir, NULL, NULL, &c);
        crash.armed = false;
        assert_int_equal(rc, crash.failed ? FLO_IO : FLO_OK);
        assert_true(parent_synced || access(marker, F_OK) == 0);
        if (crash.failed) {
            assert_true(j.errmsg[0] != '\0');
            journal_content_free(&c);
            journal_close(&j);
            assert_int_equal(journal_begin(&j, dir, NULL, NULL, &c), FLO_OK);
        }
        assert_true(c.term == 8 && c.vote == 0 && c.n == 0);
        journal_content_free(&c);
        journal_close(&j);
        remove_dir();
    }
    crash.eio = NEVER;
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_whatever_ends_it),
                                       cmocka_unit_test(test_a_log_is_replaced_for_good)};
    const char *given = getenv("CRASH_SEED");

    model_seed = given != NULL ? strtoull(given, NULL, 10) : 1;
    printf("again: CRASH_SEED=%llu\n", (unsigned long long)model_seed);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
