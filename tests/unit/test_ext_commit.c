/* Transactions of the extension: whole or not there, whatever the disk and the daemon say. */
#include <errno.h>
#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>
#include <sqlite3.h>

#include "lib/base/buf.h"
#include "lib/base/error.h"
#include "lib/format/wal.h"
#include "lib/wire/wire.h"
#include "tests/unit/ext_fixture.h"
#include "tests/unit/kind.h"

/* ---- transactions ------------------------------------------------------------------- */

/* Savepoints, rollback, pages spilled and written twice, VACUUM: what was
 * committed is there for a program without the extension too, and after a
 * recovery from the files alone. */
static void test_transactions(void **state)
{
    char path[512], command[2048];
    sqlite3 *db = app_with_rows(2), *plain;

    (void)state;
    ok(db, "BEGIN; INSERT INTO t(b) VALUES(3); ROLLBACK");
    ok(db, "BEGIN; SAVEPOINT s; INSERT INTO t(b) VALUES(4); ROLLBACK TO s; "
           "INSERT INTO t(b) VALUES(5); COMMIT");
    ok(db, "PRAGMA cache_size=5; PRAGMA synchronous=FULL; BEGIN");
    ok(db, "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n "
           "WHERE i<200) INSERT INTO t(b) SELECT randomblob(3000) FROM n");
    ok(db, "UPDATE t SET b=randomblob(3100); SAVEPOINT x; UPDATE t SET b=7; "
           "ROLLBACK TO x; UPDATE t SET b=zeroblob(2900) WHERE a%3=0; COMMIT");
    ok(db, "DELETE FROM t WHERE a%2=0; VACUUM");
    assert_string_equal(text_of(db, "PRAGMA integrity_check"), "ok");
    assert_wal_never_early();

    snprintf(command, sizeof command, "mkdir %s/copy && cp %s/app.db "
             "%s/app.db-wal %s/copy", top, node, node, top);
    assert_int_equal(system(command), 0);
    snprintf(path, sizeof path, "%s/copy/app.db", top);
    assert_int_equal(sqlite3_open(path, &plain), SQLITE_OK);
    assert_string_equal(text_of(plain, "PRAGMA integrity_check"), "ok");
    assert_int_equal(number(plain, "SELECT sum(a) FROM t"),
                     number(db, "SELECT sum(a) FROM t"));
    sqlite3_close(plain);
    sqlite3_close(db);
}

/* Every answer to COMMIT becomes the right code, and SQLite rolls back. */
static void test_commit_codes(void **state)
{
    static const int codes[][2] = {
        {FLO_BUSY, SQLITE_BUSY}, {FLO_NOLEADER, SQLITE_BUSY},
        {FLO_NOTLEADER, SQLITE_BUSY}, {FLO_LOST, SQLITE_BUSY_SNAPSHOT},
        {FLO_FULL, SQLITE_FULL}, {FLO_TOOBIG, SQLITE_TOOBIG},
        {FLO_UNKNOWN, FLOTILLA_SQLITE_UNKNOWN}, {FLO_CORRUPT, SQLITE_IOERR},
        {FLO_IO, SQLITE_IOERR}, {FLO_SHUTDOWN, SQLITE_BUSY},
        {FLO_TIMEOUT, FLOTILLA_SQLITE_UNKNOWN}, {99, FLOTILLA_SQLITE_UNKNOWN}};
    sqlite3 *db = app_with_rows(1);
    int rows = 1;
    unsigned i;

    (void)state;
    for (i = 0; i < sizeof codes / sizeof *codes; i++) {
        fake->code[MSG_COMMIT] = codes[i][0];
        assert_int_equal(run(db, "INSERT INTO t(b) VALUES(9)"), codes[i][1]);
        assert_usable(db, rows++);

        fake->code[MSG_COMMIT] = codes[i][0];
        ok(db, "BEGIN; INSERT INTO t(b) VALUES(9); INSERT INTO t(b) VALUES(8)");
        assert_int_equal(run(db, "COMMIT"), codes[i][1]);
        if (codes[i][1] == SQLITE_BUSY) {
            /* SQLite keeps the transaction, as it does when a COMMIT meets a
             * busy lock; here it can only roll back. */
            assert_int_equal(run(db, "COMMIT"), SQLITE_BUSY_SNAPSHOT);
        }
        assert_usable(db, rows++);
    }
    assert_wal_never_early();
    sqlite3_close(db);
}

/* How much it is as it is sent, the daemon finds out. */
static void test_pages_are_not_the_measure(void **state)
{
    sqlite3 *db;

    (void)state;
    fake->max_transaction_bytes = 10000;
    db = app_with_rows(1);
    ok(db, "PRAGMA cache_size=5");
    ok(db, "UPDATE t SET b = zeroblob(400000)");
    assert_usable(db, 1);
    sqlite3_close(db);
}

/* Even if each page compressed as well as LZ4 can. */
static void test_too_big(void **state)
{
    sqlite3 *db;
    int i;

    (void)state;
    fake->max_transaction_bytes = 10000;
    db = app_with_rows(1);
    ok(db, "PRAGMA cache_size=5");
    for (i = 0; i < 2; i++) {
        ok(db, "BEGIN");
        assert_int_equal(run(db, "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL "
                                 "SELECT i+1 FROM n WHERE i<500) INSERT INTO "
                                 "t(b) SELECT randomblob(3000) FROM n"),
                         SQLITE_TOOBIG);
        run(db, "ROLLBACK");
        assert_usable(db, 1 + i);
    }
    sqlite3_close(db);
}

/* A transaction that only reads, or changes nothing, sends no COMMIT. */
static void test_empty_write(void **state)
{
    sqlite3 *db = app_with_rows(1);
    int commits = fake->count[MSG_COMMIT];

    (void)state;
    ok(db, "BEGIN IMMEDIATE; SELECT * FROM t; COMMIT; DELETE FROM t WHERE a<0");
    assert_int_equal(fake->count[MSG_COMMIT], commits);
    assert_usable(db, 1);
    sqlite3_close(db);
}

/* ---- a disk that fails ----------------------------------------------------------------- */

/* What SQLite writes in this process goes through here: errno, or 0 to let it. */
static int (*write_fault)(const uint8_t *p, size_t n);
static int faults;

static bool write_fails(const void *p, size_t n)
{
    int err = write_fault != NULL ? write_fault(p, n) : 0;

    faults += err != 0;
    errno = err;
    return err != 0;
}

static ssize_t faulty_write(int fd, const void *p, size_t n)
{
    return write_fails(p, n) ? -1 : write(fd, p, n);
}

static ssize_t faulty_pwrite(int fd, const void *p, size_t n, off_t at)
{
    return write_fails(p, n) ? -1 : pwrite(fd, p, n, at);
}

/* NULL: it works again. */
static void fail_writes(int (*fault)(const uint8_t *p, size_t n))
{
    sqlite3_vfs *v = sqlite3_vfs_find("unix");

    write_fault = fault;
    faults = 0;
    v->xSetSystemCall(v, "write", fault != NULL
                      ? (sqlite3_syscall_ptr)faulty_write : NULL);
    v->xSetSystemCall(v, "pwrite", fault != NULL
                      ? (sqlite3_syscall_ptr)faulty_pwrite : NULL);
    v->xSetSystemCall(v, "pwrite64", fault != NULL
                      ? (sqlite3_syscall_ptr)faulty_pwrite : NULL);
}

/* SQLite makes the wal-index longer by single bytes. */
static int no_longer_index(const uint8_t *p, size_t n)
{
    (void)p;
    return n == 1 ? ENOSPC : 0;
}

/* The wal-index has to grow for the commit's last frames, and cannot: that is
 * found out before anybody has the transaction. */
static void test_no_room_in_index(void **state)
{
    sqlite3 *db = open_app();
    int commits, rc;

    (void)state;
    ok(db, "PRAGMA page_size=512; CREATE TABLE t(a INTEGER PRIMARY KEY, b); "
           "INSERT INTO t(b) VALUES(1); PRAGMA cache_size=20000");
    commits = fake->count[MSG_COMMIT];
    fail_writes(no_longer_index);
    rc = run(db, "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n "
                 "WHERE i<4200) INSERT INTO t(b) SELECT zeroblob(400) FROM n");
    assert_true(faults > 0);
    fail_writes(NULL);
    assert_int_equal(rc, SQLITE_FULL);
    assert_int_equal(fake->count[MSG_COMMIT], commits);
    assert_usable(db, 1);
    sqlite3_close(db);
}

/* ---- A reader among writers ------------------------------------------------------ */

#define READ_MARK_AT 123 /* in the -shm file: SQLite's lock on the first read mark */

static struct
{
    wal_region *index;
    int commits; /* so many more, each just before a read mark is locked */
    int (*sleep)(sqlite3_vfs *v, int microseconds);
} others;

/* Seen from outside, others have committed. */
static void others_commit(void)
{
    struct wal_index_hdr h;

    assert_true(wal_index_read(others.index, &h));
    h.change++;
    wal_index_seal(&h);
    wal_index_store(others.index, 1, &h);
    __sync_synchronize();
    wal_index_store(others.index, 0, &h);
}

static int fcntl_among_commits(int fd, int cmd, void *arg)
{
    const struct flock *lock = arg;

    if (cmd == F_SETLK && lock->l_type == F_RDLCK && lock->l_start >= READ_MARK_AT &&
        others.commits > 0) {
        others.commits--;
        others_commit();
    }
    return fcntl(fd, cmd, arg);
}

/* Whoever sleeps misses a commit. */
static int sleep_among_commits(sqlite3_vfs *v, int microseconds)
{
    struct timespec a, b;
    int slept;

    clock_gettime(CLOCK_MONOTONIC, &a);
    slept = others.sleep(v, microseconds);
    clock_gettime(CLOCK_MONOTONIC, &b);
    if ((b.tv_sec - a.tv_sec) * 1000000000 + b.tv_nsec - a.tv_nsec > microseconds * 1000) {
        others_commit();
    }
    return slept;
}

/* SQLite begins again when somebody has committed since it looked, and pauses when that happens
 * often. A pause must not be why it happens again. */
static void test_read_among_commits_in_time(void **state)
{
    sqlite3_vfs *v = sqlite3_vfs_find("unix");
    sqlite3 *db = open_app();
    char path[512];
    int64_t began;
    int fd;

    (void)state;
    ok(db, "CREATE TABLE t(a); INSERT INTO t VALUES (1)");
    snprintf(path, sizeof path, "%s/app.db-shm", node);
    fd = open(path, O_RDWR | O_CLOEXEC);
    others.index = mmap(NULL, 32768, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    assert_true(others.index != MAP_FAILED);
    others.commits = 8;
    others.sleep = v->xSleep;
    v->xSleep = sleep_among_commits;
    v->xSetSystemCall(v, "fcntl", (sqlite3_syscall_ptr)fcntl_among_commits);
    began = uptime_ms();
    assert_int_equal(run(db, "SELECT a FROM t"), SQLITE_OK);
    assert_true(uptime_ms() - began < 5000); /* it was 10 s, and an error */
    assert_int_equal(others.commits, 0);
    v->xSetSystemCall(v, "fcntl", NULL);
    v->xSleep = others.sleep;
    sqlite3_close(db);
    munmap((void *)others.index, 32768);
    close(fd); /* not before: SQLite's locks would end */
}

/* Frame headers that are written anew behind the commit frame's. */
static int no_header_after_commit(const uint8_t *p, size_t n)
{
    static bool committed;
    bool mark = n == 24 && memcmp(p + 4, "\0\0\0\0", 4) != 0;

    if (n == 24 && committed) {
        return EIO;
    }
    committed = committed || mark;
    return 0;
}

/* Everybody has it, so it is committed, whatever the disk still refuses. */
static void test_headers_fail_after_commit(void **state)
{
    sqlite3 *db = app_with_rows(1);

    (void)state;
    ok(db, "PRAGMA cache_size=5; BEGIN");
    ok(db, "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n "
           "WHERE i<200) INSERT INTO t(b) SELECT randomblob(3000) FROM n");
    ok(db, "UPDATE t SET b=randomblob(3100)");
    fail_writes(no_header_after_commit);
    run(db, "COMMIT");
    assert_int_equal(faults, 1);
    fail_writes(NULL);
    assert_int_equal(sqlite3_extended_errcode(db), SQLITE_OK);
    assert_usable(db, 201);
    sqlite3_close(db);
}

/* All that is committed is what a recovery finds, and the next frame continues it: so the daemon
 * has nothing to mend, which would make the snapshot of a transaction that reads old. */
static void assert_wal_is_whole(int shm)
{
    static uint8_t raw[WAL_HEADER_BYTES], frame[WAL_FRAME_HEADER + 4096], header[WAL_FRAME_HEADER];
    struct wal_index_hdr index;
    struct wal_header h;
    char path[512];
    FILE *file;

    assert_int_equal(pread(shm, &index, sizeof index, 0), sizeof index);
    snprintf(path, sizeof path, "%s/app.db-wal", node);
    file = fopen(path, "rb");
    assert_true(file != NULL && fread(raw, sizeof raw, 1, file) == 1);
    assert_int_equal(wal_decode_header(raw, &h), FLO_OK);
    assert_int_equal(h.page_size, 4096);
    for (uint32_t i = 0; i < index.mx_frame; i++) {
        assert_int_equal(fread(frame, sizeof frame, 1, file), 1);
        wal_encode_frame(h.big_endian, h.salt, load_u32_be(frame), load_u32_be(frame + 4),
                         frame + sizeof header, h.page_size, h.cksum, header);
        assert_memory_equal(frame, header, sizeof header);
    }
    assert_memory_equal(index.frame_cksum, h.cksum, sizeof h.cksum);
    fclose(file);
}

/* It is as if the daemon had started the WAL over. */
static void empty_wal(void)
{
    char path[512];
    sqlite3 *plain;

    snprintf(path, sizeof path, "%s/app.db", node);
    assert_int_equal(sqlite3_open_v2(path, &plain, SQLITE_OPEN_READWRITE, "unix"), SQLITE_OK);
    ok(plain, "PRAGMA wal_checkpoint(TRUNCATE)");
    sqlite3_close(plain);
}

/* SQLite forgets the checksums of frames that follow a ROLLBACK TO, when it had written some
 * twice before. */
static void test_checksums_after_rollback_to(void **state)
{
    static const char *const steps[] = {
        "SAVEPOINT s", "ROLLBACK TO s", "ROLLBACK TO s", "UPDATE t SET b=randomblob(2500)",
        "UPDATE t SET b=randomblob(2900) WHERE a%7=0", "UPDATE t SET b=randomblob(1500) WHERE a>50",
        "INSERT INTO t(b) VALUES(randomblob(9000))", "DELETE FROM t WHERE a%11=0"};
    sqlite3 *db = app_with_rows(90);
    unsigned random = 1;
    char path[512];
    int shm;

    (void)state;
    snprintf(path, sizeof path, "%s/app.db-shm", node);
    shm = open(path, O_RDONLY | O_CLOEXEC);
    ok(db, "PRAGMA cache_size=5");
    for (int i = 0; i < 60; i++) {
        if (i % 10 == 0) {
            empty_wal();
        }
        ok(db, "BEGIN; SAVEPOINT s");
        for (int k = 0; k < 12; k++) {
            random = random * 1103515245 + 12345;
            ok(db, steps[(random >> 16) % 8]);
        }
        ok(db, "INSERT INTO t(b) VALUES(1); COMMIT");
        assert_wal_is_whole(shm);
    }
    assert_string_equal(text_of(db, "PRAGMA integrity_check"), "ok");
    sqlite3_close(db);
    close(shm); /* not before: SQLite's locks would end */
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        EXT_TEST(test_no_room_in_index), EXT_TEST(test_read_among_commits_in_time),
        EXT_TEST(test_headers_fail_after_commit), EXT_TEST(test_transactions),
        EXT_TEST(test_commit_codes), EXT_TEST(test_pages_are_not_the_measure),
        EXT_TEST(test_too_big), EXT_TEST(test_empty_write),
        EXT_TEST(test_checksums_after_rollback_to),
    };

    ext_main(argc, argv);
    choose_by_kind();
    return cmocka_run_group_tests(tests, group_setup, group_teardown);
}
