/* What the extension refuses and tells, and how it bears forks and shared caches. */
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>
#include <sqlite3.h>

#include "lib/base/error.h"
#include "lib/wire/wire.h"
#include "tests/unit/ext_fixture.h"

static void test_refusals(void **state)
{
    char path[512];
    sqlite3 *db = app_with_rows(1);
    sqlite3_vfs *vfs = sqlite3_vfs_find("flotilla");
    struct stat st;

    (void)state;
    assert_string_equal(text_of(db, "PRAGMA journal_mode"), "wal");
    assert_string_equal(text_of(db, "PRAGMA journal_mode=WAL"), "wal");
    assert_string_equal(text_of(db, "PRAGMA journal_mode=DELETE"), "wal");
    assert_string_equal(text_of(db, "PRAGMA locking_mode=EXCLUSIVE"), "normal");
    assert_string_equal(text_of(db, "PRAGMA locking_mode"), "normal");
    fake->code[MSG_CHECKPOINT] = FLO_BUSY;
    assert_string_equal(text_of(db, "PRAGMA wal_checkpoint"), "0"); /* a passive one is never busy */
    assert_string_equal(text_of(db, "PRAGMA wal_checkpoint(TRUNCATE)"), "1");
    ok(db, "PRAGMA wal_autocheckpoint=1; INSERT INTO t(b) VALUES(1); "
           "PRAGMA journal_size_limit=1; INSERT INTO t(b) VALUES(1)");
    snprintf(path, sizeof path, "%s/app.db", node);
    assert_int_equal(vfs->xDelete(vfs, path, 0), SQLITE_IOERR_DELETE);
    assert_int_equal(run(db, "PRAGMA flotilla_read=never"), SQLITE_ERROR);
    assert_usable(db, 3);
    sqlite3_close(db); /* neither checkpoints nor deletes the WAL */
    snprintf(path, sizeof path, "%s/app.db-wal", node);
    assert_int_equal(stat(path, &st), 0);
    assert_true(st.st_size > 0);
}

static void test_linearizable(void **state)
{
    sqlite3 *db = app_with_rows(1);
    int reads;

    (void)state;
    assert_int_equal(fake->count[MSG_READ], 0);
    assert_string_equal(text_of(db, "PRAGMA flotilla_read"), "local");
    ok(db, "PRAGMA flotilla_read=linearizable; PRAGMA busy_timeout=10000");
    assert_int_equal(number(db, "SELECT count(*) FROM t"), 1);
    reads = fake->count[MSG_READ];
    assert_true(reads >= 1);
    ok(db, "BEGIN; SELECT * FROM t; SELECT * FROM t; COMMIT");
    assert_int_equal(fake->count[MSG_READ], reads + 1);
    fake->code[MSG_READ] = FLO_NOLEADER;
    assert_int_equal(run(db, "SELECT * FROM t"), SQLITE_LOCKED);
    fake->code[MSG_READ] = 0;
    assert_usable(db, 1);
    sqlite3_close(db);

    char uri[512];
    snprintf(uri, sizeof uri, "file:%s/app.db?flotilla_read=linearizable",
             node);
    assert_int_equal(sqlite3_open_v2(uri, &db, SQLITE_OPEN_URI |
                                     SQLITE_OPEN_READWRITE, NULL), SQLITE_OK);
    assert_string_equal(text_of(db, "PRAGMA flotilla_read"), "linearizable");
    sqlite3_close(db);
}

/* What cannot be confirmed is not read; but why, and what the node says, is no content of the
 * database. */
static void assert_tells_why(sqlite3 *db)
{
    assert_int_equal(run(db, "SELECT * FROM t"), SQLITE_LOCKED);
    assert_non_null(strstr(text_of(db, "SELECT last_error FROM flotilla_client"),
                           "could not be confirmed"));
    assert_string_equal(text_of(db, "SELECT role FROM flotilla_status"), "leader");
    assert_int_equal(run(db, "SELECT last_error FROM flotilla_client, t"), SQLITE_LOCKED);
    assert_int_equal(run(db, "SELECT (SELECT max(a) FROM t), last_error FROM flotilla_client"),
                     SQLITE_LOCKED);
    assert_int_equal(run(db, "SELECT * FROM f WHERE f MATCH 'flotilla_client'"), SQLITE_LOCKED);
    sqlite3_close(db);
}

static void test_linearizable_without_a_leader(void **state)
{
    sqlite3 *db = app_with_rows(1);
    char uri[512];

    (void)state;
    ok(db, "CREATE VIRTUAL TABLE f USING fts5(text)");
    sqlite3_close(db);
    fake->code[MSG_READ] = FLO_NOLEADER;
    db = open_app();
    ok(db, "SELECT * FROM f; PRAGMA flotilla_read=linearizable");
    assert_tells_why(db);
    snprintf(uri, sizeof uri, "file:%s/app.db?flotilla_read=linearizable", node);
    assert_int_equal(sqlite3_open_v2(uri, &db, SQLITE_OPEN_URI | SQLITE_OPEN_READWRITE, NULL),
                     SQLITE_OK);
    assert_tells_why(db);
}

/* Open app.db with a URI's parameters. */
static int open_with(const char *options, sqlite3 **db)
{
    char uri[512];

    snprintf(uri, sizeof uri, "file:%s/app.db?%s", node, options);
    return sqlite3_open_v2(uri, db, SQLITE_OPEN_URI | SQLITE_OPEN_READWRITE,
                           NULL);
}

/* What a PRAGMA refuses is refused in a URI, too, and not taken for something
 * else. */
static void test_uri_options(void **state)
{
    static const char *const wrong[] = {
        "flotilla_read=linearisable", "flotilla_read=",
        "flotilla_raed=linearizable", "flotilla_commit_timeout=0",
        "flotilla_commit_timeout=5s", "flotilla_commit_timeout=3600001",
        "flotilla_buffer_timeout=0", "flotilla_buffer_timeout=-1",
        "flotilla_buffer_size=0"};
    sqlite3 *db = app_with_rows(1);
    unsigned i;

    (void)state;
    sqlite3_close(db);
    for (i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        int rc = open_with(wrong[i], &db);
        sqlite3_close(db);
        if (rc != SQLITE_CANTOPEN) {
            fail_msg("%s: %d", wrong[i], rc);
        }
    }
    assert_int_equal(open_with("flotilla_read=Linearizable&mode=rw&"
                               "flotilla_commit_timeout=700&"
                               "flotilla_buffer_timeout=800", &db), SQLITE_OK);
    assert_string_equal(text_of(db, "PRAGMA flotilla_read"), "linearizable");
    assert_int_equal(number(db, "PRAGMA flotilla_commit_timeout"), 700);
    assert_int_equal(number(db, "PRAGMA flotilla_buffer_timeout"), 800);
    assert_int_equal(run(db, "PRAGMA flotilla_commit_timeout='5s'"),
                     SQLITE_ERROR);
    assert_non_null(strstr(sqlite3_errmsg(db), "1 to 3600000"));
    assert_usable(db, 1);
    sqlite3_close(db);
}

static void test_functions(void **state)
{
    sqlite3 *db = open_app();

    (void)state;
    assert_int_equal(number(db, "PRAGMA busy_timeout"), 5000);
    assert_string_equal(text_of(db, "SELECT flotilla_last_commit()"), "NULL");
    ok(db, "CREATE TABLE t(a INTEGER PRIMARY KEY, b)");
    assert_string_equal(text_of(db, "SELECT flotilla_position()"), "5:00000000000000ff");
    fake->many_databases = 1;
    assert_string_equal(text_of(db, "SELECT flotilla_position()"), "5:00000000000000ff");
    assert_string_equal(text_of(db, "SELECT flotilla_leader()"),
                        "127.0.0.1:9001");
    assert_string_equal(text_of(db, "SELECT flotilla_wait(3)"), "1");
    fake->code[MSG_WAIT] = FLO_TIMEOUT;
    assert_string_equal(text_of(db, "SELECT flotilla_wait(3, 10000)"), "0");
    fake->code[MSG_WAIT] = FLO_NOTFOUND;
    assert_non_null(strstr(text_of(db, "SELECT flotilla_wait(3)"), "error"));
    assert_non_null(strstr(text_of(db, "SELECT flotilla_wait(-1)"), "error"));
    assert_non_null(strstr(text_of(db, "SELECT flotilla_wait(NULL)"), "error"));
    assert_non_null(strstr(text_of(db, "SELECT flotilla_committed('x')"),
                           "error"));
    assert_non_null(strstr(text_of(db, "SELECT flotilla_committed(NULL)"),
                           "error"));
    assert_string_equal(text_of(db, "SELECT flotilla_committed('1:2')"), "NULL");
    assert_string_equal(text_of(db, "SELECT flotilla_committed("
                                    "flotilla_last_commit())"), "1");
    assert_string_equal(text_of(db, "SELECT flotilla_resync('2')"), "scripted");
    assert_non_null(strstr(text_of(db, "SELECT flotilla_resync("
                                       "zeroblob(300))"), "error"));
    sqlite3_close(db);
}

static void test_tables(void **state)
{
    sqlite3 *db = app_with_rows(2);

    (void)state;
    assert_string_equal(text_of(db, "SELECT typeof(commit_index)||commit_index"
                                    " FROM flotilla_status"),
                        "integer9007199254740993");
    assert_string_equal(text_of(db, "SELECT role||ready||typeof(ready_reason) "
                                    "FROM flotilla_status"), "leader1text");
    assert_string_equal(text_of(db, "SELECT health||typeof(last_contact_ms) "
                                    "FROM flotilla_nodes"), "healthynull");
    assert_string_equal(text_of(db, "SELECT n.lame_duck||s.lame_duck FROM "
                                    "flotilla_nodes n, flotilla_status s"),
                        "1grace");
    assert_string_equal(text_of(db, "SELECT name||n_pages||typeof(wal_frames) "
                                    "FROM flotilla_databases"), "app2integer");
    assert_string_equal(text_of(db, "SELECT db||commits||connected||grants FROM"
                                    " flotilla_client"), "app314");
    assert_int_equal(number(db, "SELECT last_txid FROM flotilla_client"), 4);
    assert_int_equal(run(db, "DELETE FROM flotilla_client"), SQLITE_ERROR);
    fake->action[MSG_TABLE] = FAKE_CLOSE;
    assert_non_null(strstr(text_of(db, "SELECT * FROM flotilla_nodes"),
                           "not running"));
    assert_usable(db, 2);
    sqlite3_close(db);
}

/* The node says unasked that it is a lame duck, and that it is none any more:
 * the client knows without having asked for anything, and its requests are
 * answered as ever. */
static void test_lame_duck(void **state)
{
    sqlite3 *db = app_with_rows(1);
    int i;

    (void)state;
    assert_int_equal(number(db, "SELECT lame_duck FROM flotilla_client"), 0);
    for (i = 1; i >= 0; i--) {
        int64_t until = uptime_ms() + 2000;
        fake->lame_duck = i;
        while (number(db, "SELECT lame_duck FROM flotilla_client") != i &&
               uptime_ms() < until) {
            usleep(1000);
        }
        assert_int_equal(number(db, "SELECT lame_duck FROM flotilla_client"),
                         i);
        ok(db, "INSERT INTO t(b) VALUES(9)");
    }
    fake->lame_duck = 1; /* in front of an answer */
    usleep(50000);
    ok(db, "INSERT INTO t(b) VALUES(9)");
    assert_int_equal(number(db, "SELECT lame_duck FROM flotilla_client"), 1);
    assert_usable(db, 4);
    sqlite3_close(db);
}

/* A child neither speaks on its parent's socket nor drops its fence. */
static void test_fork(void **state)
{
    sqlite3 *db = app_with_rows(1);
    int status;
    pid_t pid;

    (void)state;
    ok(db, "BEGIN IMMEDIATE; INSERT INTO t(b) VALUES(5)");
    pid = fork();
    if (pid == 0) {
        sqlite3 *own = open_app();
        run(own, "PRAGMA busy_timeout=100");
        int rc = run(own, "INSERT INTO t(b) VALUES(6)");
        _exit(rc == SQLITE_BUSY ? 0 : 1);
    }
    waitpid(pid, &status, 0);
    assert_int_equal(status, 0);
    ok(db, "COMMIT");
    pid = fork();
    if (pid == 0) {
        sqlite3 *own = open_app();
        _exit(run(own, "INSERT INTO t(b) VALUES(6)") == SQLITE_OK ? 0 : 1);
    }
    waitpid(pid, &status, 0);
    assert_int_equal(status, 0);
    assert_usable(db, 3);
    sqlite3_close(db);
}

/* A child that goes on with its parent's connection, in the middle of a transaction,
 * changes nothing, and neither does its end. */
static void test_fork_and_go_on(void **state)
{
    sqlite3 *db = app_with_rows(1);
    int status;
    pid_t pid;

    (void)state;
    ok(db, "BEGIN IMMEDIATE; INSERT INTO t(b) VALUES(5)");
    pid = fork();
    if (pid == 0) {
        int rc = run(db, "INSERT INTO t(b) VALUES(6); COMMIT");
        run(db, "ROLLBACK");
        sqlite3_close(db);
        _exit(rc == SQLITE_BUSY ? 0 : 1);
    }
    waitpid(pid, &status, 0);
    assert_int_equal(status, 0);
    ok(db, "COMMIT");
    assert_usable(db, 2);
    sqlite3_close(db);
}

/* Killed in a transaction; what it had forked lives on. */
static void die_with_a_child(int tell)
{
    sqlite3 *own = open_app();
    pid_t child;

    ok(own, "BEGIN IMMEDIATE; INSERT INTO t(b) VALUES(5)");
    child = fork();
    if (child == 0) {
        sleep(20);
        _exit(0);
    }
    (void)!write(tell, &child, sizeof child);
    kill(getpid(), SIGKILL);
}

/* A child does not keep what its parent had locked. */
static void test_killed_with_a_child(void **state)
{
    sqlite3 *db = app_with_rows(1);
    pid_t victim, child = 0;
    int ends[2];
    int64_t t;

    (void)state;
    assert_int_equal(pipe(ends), 0);
    victim = fork();
    if (victim == 0) {
        die_with_a_child(ends[1]);
    }
    waitpid(victim, NULL, 0);
    assert_int_equal(read(ends[0], &child, sizeof child), sizeof child);
    t = uptime_ms();
    run(db, "INSERT INTO t(b) VALUES(2)");
    t = uptime_ms() - t;
    kill(child, SIGKILL);
    close(ends[0]);
    close(ends[1]);
    assert_int_equal(sqlite3_extended_errcode(db), SQLITE_OK);
    assert_in_range(t, 0, 4999); /* the child lives longer */
    assert_usable(db, 2);
    sqlite3_close(db);
}

/* A socket path that does not fit into sun_path. */
static void test_long_path(void **state)
{
    sqlite3 *db;

    (void)state;
    stop_daemon();
    memset(node, 0, sizeof node);
    snprintf(node, sizeof node, "%s/%0150d", top, 1);
    assert_int_equal(mkdir(node, 0700), 0);
    daemon_pid = fake_start(fake, node);
    db = app_with_rows(1);
    assert_usable(db, 1);
    sqlite3_close(db);
}

static void test_shared_cache(void **state)
{
    int flags = SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE |
                SQLITE_OPEN_SHAREDCACHE;
    sqlite3 *a = open_flags("app.db", flags), *b = open_flags("app.db", flags);

    (void)state;
    ok(a, "CREATE TABLE t(a INTEGER PRIMARY KEY, b)");
    ok(b, "INSERT INTO t(b) VALUES(1)");
    sqlite3_close(a);
    assert_usable(b, 1);
    sqlite3_close(b);
}

/* Another connection of the cache reads: SQLite does not come back for a lock that
 * was kept for it, and so none is. */
static void test_shared_cache_keeps_no_lock(void **state)
{
    int flags = SQLITE_OPEN_READWRITE | SQLITE_OPEN_SHAREDCACHE;
    sqlite3 *other = app_with_rows(1);
    sqlite3 *a = open_flags("app.db", flags), *b = open_flags("app.db", flags);

    (void)state;
    ok(a, "BEGIN; SELECT * FROM t");
    fake->move_on_grant = 1;
    assert_int_equal(run(b, "BEGIN IMMEDIATE") & 0xff, SQLITE_BUSY);
    ok(other, "INSERT INTO t(b) VALUES(2)");
    ok(a, "COMMIT");
    sqlite3_close(a);
    assert_usable(b, 2);
    sqlite3_close(b);
    sqlite3_close(other);
}

/* The extension asks by this name how old SQLite is: 0: as old as it is. */
static int pretended_version;

int sqlite3_libversion_number(void)
{
    return pretended_version != 0 ? pretended_version : SQLITE_VERSION_NUMBER;
}

/* An older SQLite does not tell under which name a database is attached, and so not
 * whether a transaction is open. */
static void test_attached_to_old_sqlite(void **state)
{
    char sql[512];
    sqlite3 *other = app_with_rows(1), *db;

    (void)state;
    pretended_version = 3038005;
    assert_int_equal(sqlite3_open(":memory:", &db), SQLITE_OK);
    snprintf(sql, sizeof sql, "PRAGMA busy_timeout=10000; ATTACH '%s/app.db' AS "
             "n", node);
    ok(db, sql);
    fake->move_on_grant = 1; /* without a transaction it comes back, if slower */
    ok(db, "INSERT INTO n.t(b) VALUES(2)");
    ok(db, "BEGIN; SELECT * FROM n.t");
    fake->move_on_grant = 1;
    assert_int_equal(run(db, "INSERT INTO n.t(b) VALUES(3)"),
                     SQLITE_BUSY_SNAPSHOT);
    ok(other, "INSERT INTO t(b) VALUES(2)");
    ok(db, "ROLLBACK; INSERT INTO n.t(b) VALUES(3)");
    pretended_version = 0;
    sqlite3_close(db);
    assert_usable(other, 4);
    sqlite3_close(other);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        EXT_TEST(test_lame_duck), EXT_TEST(test_refusals), EXT_TEST(test_linearizable),
        EXT_TEST(test_linearizable_without_a_leader),
        EXT_TEST(test_uri_options), EXT_TEST(test_functions), EXT_TEST(test_tables),
        EXT_TEST(test_fork), EXT_TEST(test_fork_and_go_on), EXT_TEST(test_killed_with_a_child),
        EXT_TEST(test_long_path), EXT_TEST(test_shared_cache),
        EXT_TEST(test_shared_cache_keeps_no_lock), EXT_TEST(test_attached_to_old_sqlite),
    };

    ext_main(argc, argv);
    return cmocka_run_group_tests(tests, group_setup, group_teardown);
}
