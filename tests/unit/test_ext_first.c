/* The first write to a database that is not there yet. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include <cmocka.h>
#include <sqlite3.h>

#include "lib/wire/client.h"
#include "lib/base/error.h"
#include "lib/wire/wire.h"
#include "tests/unit/ext_fixture.h"
#include "tests/unit/kind.h"

/* -1: it is not there. */
static long bytes_of(const char *name)
{
    char path[512];
    struct stat st;

    snprintf(path, sizeof path, "%s/%s", node, name);
    return stat(path, &st) == 0 ? (long)st.st_size : -1;
}

static void create_write(const char *before, const char *sql)
{
    sqlite3 *db = open_app();
    int tries = 1;

    assert_int_equal(number(db, "SELECT count(*) FROM sqlite_schema"), 0);
    assert_int_equal(fake->count[MSG_INIT], 0); /* a reader makes nothing elsewhere */
    assert_int_equal(bytes_of("app.db"), 0);
    ok(db, before);
    if (number(db, "PRAGMA busy_timeout") == 0) {
        tries = ok_in_grace(db, sql, CLIENT_GRACE_MS);
    } else {
        ok(db, sql);
    }
    assert_in_range(fake->count[MSG_INIT], 1, tries);
    assert_int_equal(number(db, "SELECT count(*) FROM t"), 0);
    assert_string_equal(text_of(db, "PRAGMA journal_mode"), "wal");
    assert_string_equal(text_of(db, "PRAGMA integrity_check"), "ok");
    assert_wal_never_early();
    no_journal();
    sqlite3_close(db);
}

static void test_first_autocommit(void **state)
{
    (void)state;
    create_write("", "CREATE TABLE t(a)");
    assert_int_equal(fake->init_page_size, 4096);
}

static void test_first_immediate(void **state)
{
    (void)state;
    create_write("", "BEGIN IMMEDIATE; CREATE TABLE t(a); COMMIT");
}

static void test_first_deferred(void **state)
{
    (void)state;
    create_write("", "BEGIN; CREATE TABLE t(a); COMMIT");
}

static void test_first_exclusive_without_timeout(void **state)
{
    (void)state;
    create_write("PRAGMA busy_timeout=0",
                 "BEGIN EXCLUSIVE; CREATE TABLE t(a); COMMIT");
}

static void test_first_without_timeout(void **state)
{
    (void)state;
    create_write("PRAGMA busy_timeout=0", "CREATE TABLE t(a)");
}

/* As the application's first write wants it, on another connection, too. */
static void test_first_properties(void **state)
{
    sqlite3 *db;

    (void)state;
    create_write("PRAGMA page_size=1024; PRAGMA encoding='UTF-16be'",
                 "PRAGMA auto_vacuum=incremental; CREATE TABLE t(a)");
    db = open_app();
    assert_int_equal(number(db, "PRAGMA page_size"), 1024);
    assert_int_equal(number(db, "PRAGMA auto_vacuum"), 2);
    assert_string_equal(text_of(db, "PRAGMA encoding"), "UTF-16be");
    sqlite3_close(db);
}

/* Setting the mode is a write in SQLite, too. */
static void test_first_journal_mode(void **state)
{
    (void)state;
    create_write("", "PRAGMA journal_mode=WAL; CREATE TABLE t(a)");
}

/* Most migration tools look first. */
static void test_first_after_read(void **state)
{
    (void)state;
    create_write("BEGIN; SELECT * FROM sqlite_schema", "CREATE TABLE t(a); COMMIT");
}

static void test_first_after_read_without_timeout(void **state)
{
    (void)state;
    create_write("PRAGMA busy_timeout=0; BEGIN; SELECT * FROM sqlite_schema",
                 "CREATE TABLE t(a); COMMIT");
}

/* The lock is had with the first change, as in SQLite: a second writer waits, and does not
 * find out at its COMMIT. */
static void test_first_has_the_lock_in_time(void **state)
{
    sqlite3 *db = open_app();
    int64_t t;

    (void)state;
    ok(db, "BEGIN; SELECT * FROM sqlite_schema");
    assert_int_equal(fake->grants, 0);
    ok(db, "CREATE TABLE t(a INTEGER PRIMARY KEY, b)");
    assert_int_equal(fake->grants, 1);
    ok(db, "ROLLBACK; PRAGMA busy_timeout=500");
    sqlite3_close(db);
    db = open_flags("other.db", SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE);
    ok(db, "PRAGMA busy_timeout=500");
    fake->hold_lock = 1;
    t = uptime_ms();
    assert_int_equal(run(db, "CREATE TABLE t(a INTEGER PRIMARY KEY, b)"), SQLITE_BUSY);
    assert_in_range(uptime_ms() - t, 500, 999);
    fake->hold_lock = 0;
    ok(db, "PRAGMA busy_timeout=5000; CREATE TABLE t(a INTEGER PRIMARY KEY, b)");
    assert_usable(db, 0);
    sqlite3_close(db);
}

/* What is rolled back leaves an empty database, and nothing in the way. */
static void test_first_rolled_back(void **state)
{
    sqlite3 *db = open_app();

    (void)state;
    ok(db, "BEGIN; CREATE TABLE u(a); INSERT INTO u VALUES(1); ROLLBACK");
    assert_int_equal(number(db, "SELECT count(*) FROM sqlite_schema"), 0);
    ok(db, "CREATE TABLE t(a INTEGER PRIMARY KEY, b)");
    assert_usable(db, 0);
    sqlite3_close(db);
}

/* A statement that still reads keeps the lock, and so the view, of before. */
static void test_first_under_a_reader(void **state)
{
    sqlite3 *db = open_app();
    sqlite3_stmt *reader;

    (void)state;
    ok(db, "CREATE TEMP TABLE two(a); INSERT INTO two VALUES(1), (2)");
    sqlite3_prepare_v2(db, "SELECT a FROM two, (SELECT count(*) FROM main.sqlite_schema)",
                       -1, &reader, NULL);
    assert_int_equal(sqlite3_step(reader), SQLITE_ROW);
    ok(db, "CREATE TABLE t(a INTEGER PRIMARY KEY, b); INSERT INTO t(b) VALUES(1)");
    ok(db, "INSERT INTO t(b) VALUES(2)");
    assert_int_equal(number(db, "SELECT count(*) FROM t"), 2);
    sqlite3_finalize(reader);
    assert_usable(db, 2);
    sqlite3_close(db);
}

/* sqlite3_backup into an empty replica, page size and all. */
static void test_first_backup(void **state)
{
    sqlite3 *db = open_app(), *from;
    sqlite3_backup *b;

    (void)state;
    sqlite3_open(":memory:", &from);
    ok(from, "PRAGMA page_size=8192; CREATE TABLE t(a); "
             "INSERT INTO t VALUES(randomblob(100000))");
    b = sqlite3_backup_init(db, "main", from, "main");
    assert_non_null(b);
    assert_int_equal(sqlite3_backup_step(b, -1), SQLITE_DONE);
    assert_int_equal(sqlite3_backup_finish(b), SQLITE_OK);
    assert_int_equal(number(db, "PRAGMA page_size"), 8192);
    assert_int_equal(number(db, "SELECT length(a) FROM t"), 100000);
    assert_string_equal(text_of(db, "PRAGMA journal_mode"), "wal");
    assert_wal_never_early();
    sqlite3_close(from);
    sqlite3_close(db);
}

static void test_first_attached(void **state)
{
    char sql[512];
    sqlite3 *db;

    (void)state;
    sqlite3_open(":memory:", &db);
    ok(db, "PRAGMA encoding='UTF-16le'; CREATE TABLE m(a)");
    snprintf(sql, sizeof sql, "PRAGMA busy_timeout=10000; ATTACH '%s/two.db' "
             "AS two; CREATE TABLE two.t(a); INSERT INTO two.t VALUES('x')",
             node);
    ok(db, sql);
    assert_string_equal(text_of(db, "SELECT a FROM two.t"), "x");
    assert_non_null(strstr(text_of(db, "SELECT flotilla_leader()"), "9001"));
    sqlite3_close(db);
}

/* The first write waits as any other does, once, and leaves nothing behind. */
static void test_first_without_daemon_in_time(void **state)
{
    sqlite3 *db = open_app();
    int64_t t;

    (void)state;
    stop_daemon();
    ok(db, "PRAGMA busy_timeout=1000");
    t = uptime_ms();
    assert_int_equal(run(db, "CREATE TABLE t(a)"), SQLITE_BUSY);
    assert_in_range(uptime_ms() - t, 1000, 1999);
    assert_int_equal(number(db, "SELECT count(*) FROM sqlite_schema"), 0);
    no_journal();
    daemon_pid = fake_start(fake, node);
    fake->code[MSG_INIT] = FLO_NOLEADER;
    ok(db, "PRAGMA flotilla_commit_timeout=1000"); /* INIT is part of COMMIT */
    t = uptime_ms();
    assert_int_equal(run(db, "CREATE TABLE t(a)"), SQLITE_BUSY);
    assert_in_range(uptime_ms() - t, 1000, 1999);
    fake->code[MSG_INIT] = 0;
    ok(db, "PRAGMA busy_timeout=10000; CREATE TABLE t(a)");
    sqlite3_close(db);
}

/* Looking needs nobody; writing does, and says so. */
static void test_create_without_daemon(void **state)
{
    sqlite3 *db = open_app();

    (void)state;
    stop_daemon();
    assert_int_equal(number(db, "SELECT count(*) FROM sqlite_schema"), 0);
    ok(db, "PRAGMA busy_timeout=100");
    assert_int_equal(run(db, "CREATE TABLE t(a)"), SQLITE_BUSY);
    assert_non_null(strstr(text_of(db, "SELECT last_error FROM flotilla_client"),
                           "could not be created"));
    assert_int_equal(bytes_of("app.db"), 0);
    sqlite3_close(db);
}

/* Of a second connection that may not make it, and of programs that look for it. */
static void test_opening_makes_the_file(void **state)
{
    sqlite3 *db = open_app(), *other;

    (void)state;
    assert_int_equal(bytes_of("app.db"), 0);
    other = open_flags("app.db", SQLITE_OPEN_READONLY);
    assert_int_equal(number(other, "SELECT count(*) FROM sqlite_schema"), 0);
    ok(db, "CREATE TABLE t(a INTEGER PRIMARY KEY, b); INSERT INTO t(b) VALUES(1)");
    assert_int_equal(number(other, "SELECT count(*) FROM t"), 1);
    sqlite3_close(other);
    sqlite3_close(db);
}

/* SQLite's VFS takes less than 128 KiB at once. */
static void test_first_of_each_page_size(void **state)
{
    (void)state;
    for (int size = 512; size <= 65536; size *= 2) {
        char name[32], sql[64];
        sqlite3 *db;

        snprintf(name, sizeof name, "pages%d.db", size);
        db = open_flags(name, SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE);
        snprintf(sql, sizeof sql, "PRAGMA page_size=%d", size);
        ok(db, sql);
        ok(db, "BEGIN; CREATE TABLE t(a INTEGER PRIMARY KEY, b);"
               "INSERT INTO t(b) VALUES(randomblob(3000000)); COMMIT");
        assert_int_equal(number(db, "PRAGMA page_size"), size);
        assert_string_equal(text_of(db, "PRAGMA integrity_check"), "ok");
        assert_int_equal(number(db, "SELECT length(b) FROM t"), 3000000);
        sqlite3_close(db);
    }
}

/* The daemon has copied the WAL into the file, and emptied it. To SQLite an empty one is none. */
static void test_first_then_an_empty_wal(void **state)
{
    sqlite3 *db = open_app(), *other;
    char command[600];

    (void)state;
    ok(db, "CREATE TABLE t(a INTEGER PRIMARY KEY, b)");
    snprintf(command, sizeof command, "sqlite3 %s/app.db 'PRAGMA wal_checkpoint(TRUNCATE)'", node);
    assert_int_equal(system(command), 0);
    assert_int_equal(bytes_of("app.db-wal"), 0);
    other = open_app();
    ok(db, "BEGIN");
    assert_int_equal(number(db, "SELECT count(*) FROM t"), 0);
    ok(other, "INSERT INTO t(b) VALUES(1)");
    assert_int_equal(number(db, "SELECT count(*) FROM t"), 0); /* a snapshot */
    ok(db, "COMMIT");
    assert_string_equal(text_of(db, "PRAGMA journal_mode"), "wal");
    assert_usable(db, 1);
    sqlite3_close(other);
    sqlite3_close(db);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        EXT_TEST(test_first_autocommit), EXT_TEST(test_first_immediate),
        EXT_TEST(test_first_deferred), EXT_TEST(test_first_exclusive_without_timeout),
        EXT_TEST(test_first_without_timeout), EXT_TEST(test_first_properties),
        EXT_TEST(test_first_journal_mode), EXT_TEST(test_first_after_read),
        EXT_TEST(test_first_after_read_without_timeout), EXT_TEST(test_first_has_the_lock_in_time),
        EXT_TEST(test_first_rolled_back), EXT_TEST(test_first_under_a_reader),
        EXT_TEST(test_first_backup), EXT_TEST(test_first_attached),
        EXT_TEST(test_first_without_daemon_in_time), EXT_TEST(test_create_without_daemon),
        EXT_TEST(test_opening_makes_the_file), EXT_TEST(test_first_of_each_page_size),
        EXT_TEST(test_first_then_an_empty_wal),
    };

    ext_main(argc, argv);
    choose_by_kind();
    return cmocka_run_group_tests(tests, group_setup, group_teardown);
}
