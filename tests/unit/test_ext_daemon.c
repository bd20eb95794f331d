/* The extension when its daemon fails: applications are told the truth, and go on afterwards. */
#include <errno.h>
#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include <cmocka.h>
#include <sqlite3.h>

#include "lib/wire/client.h"
#include "lib/base/error.h"
#include "lib/wire/wire.h"
#include "tests/unit/ext_fixture.h"
#include "tests/unit/kind.h"

static void test_daemon_down_in_time(void **state)
{
    sqlite3 *db = app_with_rows(3), *fresh;
    int64_t t;

    (void)state;
    stop_daemon();
    fresh = open_app();
    assert_int_equal(number(fresh, "SELECT count(*) FROM t"), 3);
    assert_int_equal(number(db, "SELECT count(*) FROM t"), 3);
    ok(db, "PRAGMA busy_timeout=1000");
    t = uptime_ms();
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(1)"), SQLITE_BUSY);
    assert_in_range(uptime_ms() - t, 1000, 1999);
    assert_non_null(strstr(text_of(db, "SELECT * FROM flotilla_status"),
                           "flotillad is not running in"));
    assert_non_null(strstr(text_of(db, "SELECT flotilla_position()"),
                           "flotillad is not running in"));
    sqlite3_close(fresh);
    daemon_pid = fake_start(fake, node);
    ok(db, "PRAGMA busy_timeout=3000; SELECT 1");
    sqlite3_close(db);
}

/* It is not said to be down, and the time of flotilla_wait is up all the same. */
static void test_daemon_silent(void **state)
{
    sqlite3 *db = app_with_rows(1);

    (void)state;
    fake->action[MSG_WAIT] = FAKE_SILENT;
    fake->action[MSG_TABLE] = FAKE_SILENT;
    assert_int_equal(number(db, "SELECT flotilla_wait(1, 100)"), 0);
    assert_non_null(strstr(text_of(db, "SELECT flotilla_position()"),
                           "does not answer"));
    sqlite3_close(db);
}

static void test_a_daemon_that_is_too_old_is_refused(void **state)
{
    sqlite3 *db = app_with_rows(1);
    int commits = fake->count[MSG_COMMIT];

    (void)state;
    assert_int_equal(fake->version, WIRE_CLIENT_VERSION);
    for (int age = FAKE_WITHOUT_HOLDERS; age <= FAKE_WITHOUT_FEATURES; age++) {
        sqlite3 *fresh;

        fake->age = age;
        fresh = open_app();
        ok(fresh, "PRAGMA busy_timeout=5000");
        assert_int_equal(run(fresh, "INSERT INTO t(b) VALUES(1)"), SQLITE_IOERR_LOCK);
        assert_non_null(strstr(text_of(fresh, "SELECT last_error FROM flotilla_client"), "stop all nodes, and upgrade"));
        assert_non_null(strstr(text_of(fresh, "SELECT flotilla_position()"), "stop all nodes, and upgrade"));
        assert_int_equal(number(fresh, "SELECT count(*) FROM t"), 1);
        sqlite3_close(fresh);
    }
    assert_int_equal(fake->count[MSG_COMMIT], commits);
    sqlite3_close(db);
}

/* A daemon that restarted while the connection was idle is no reason to fail,
 * not even for those who do not wait. */
static void test_restarted_while_idle(void **state)
{
    sqlite3 *db = app_with_rows(1), *keep = open_app();

    (void)state;
    number(keep, "SELECT count(*) FROM t");
    ok(db, "PRAGMA busy_timeout=0");
    stop_daemon();
    daemon_pid = fake_start(fake, node);
    /* the fake takes the fence when it is first used */
    ok_in_grace(db, "INSERT INTO t(b) VALUES(1)", CLIENT_GRACE_MS);
    assert_int_equal(number(db, "SELECT count(*) FROM t"), 2);
    sqlite3_close(keep);
    sqlite3_close(db);
}

static void test_read_only(void **state)
{
    sqlite3 *db = app_with_rows(3);

    (void)state;
    sqlite3_close(db);
    stop_daemon();
    db = open_flags("app.db", SQLITE_OPEN_READONLY);
    assert_int_equal(number(db, "SELECT count(*) FROM t"), 3);
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(1)"), SQLITE_READONLY);
    sqlite3_close(db);
}

static void test_dies_at_lock(void **state)
{
    sqlite3 *db = app_with_rows(1);

    (void)state;
    ok(db, "PRAGMA busy_timeout=200");
    fake->action[MSG_LOCK] = FAKE_DIE;
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(1)"), SQLITE_BUSY);
    fake->action[MSG_LOCK] = FAKE_CLOSE;
    stop_daemon();
    daemon_pid = fake_start(fake, node);
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(1)"), SQLITE_BUSY);
    fake->action[MSG_LOCK] = FAKE_SILENT;
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(1)"), SQLITE_BUSY);
    sqlite3_close(db);
}

/* It dies while the transaction is open: certainly not committed. */
static void test_dies_before_commit(void **state)
{
    sqlite3 *db = app_with_rows(1);

    (void)state;
    ok(db, "BEGIN; INSERT INTO t(b) VALUES(1)");
    stop_daemon();
    assert_int_equal(run(db, "COMMIT"), SQLITE_BUSY);
    assert_int_equal(run(db, "COMMIT"), SQLITE_BUSY_SNAPSHOT);
    assert_int_equal(sqlite3_get_autocommit(db), 1);
    assert_int_equal(number(db, "SELECT count(*) FROM t"), 1);
    assert_string_equal(text_of(db, "PRAGMA integrity_check"), "ok");
    sqlite3_close(db);
}

static void test_dies_at_commit(void **state)
{
    sqlite3 *db = app_with_rows(1);

    (void)state;
    fake->action[MSG_COMMIT] = FAKE_DIE;
    ok(db, "PRAGMA busy_timeout=1000");
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(1)"),
                     FLOTILLA_SQLITE_UNKNOWN);
    assert_int_equal(number(db, "SELECT count(*) FROM t"), 1);
    assert_int_equal(number(db, "SELECT unknown FROM flotilla_client"), 1);
    sqlite3_close(db);
}

static void test_commit_outcomes(void **state)
{
    sqlite3 *db = app_with_rows(1);

    (void)state;
    fake->action[MSG_COMMIT] = FAKE_COMMIT_AND_CLOSE; /* found: committed */
    ok(db, "INSERT INTO t(b) VALUES(1)");
    assert_usable(db, 2);
    assert_string_equal(text_of(db, "SELECT flotilla_committed("
                                    "flotilla_last_commit())"), "1");
    fake->action[MSG_COMMIT] = FAKE_CLOSE; /* found: not committed */
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(1)"), SQLITE_BUSY);
    assert_usable(db, 3);
    fake->action[MSG_COMMIT] = FAKE_CLOSE; /* nobody knows */
    fake->code[MSG_OUTCOME] = FLO_UNKNOWN;
    ok(db, "PRAGMA busy_timeout=1000");
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(1)"),
                     FLOTILLA_SQLITE_UNKNOWN);
    assert_string_equal(text_of(db, "SELECT flotilla_committed("
                                    "flotilla_last_commit())"), "NULL");
    ok(db, "PRAGMA busy_timeout=3000");
    assert_usable(db, 4);
    ok(db, "PRAGMA flotilla_commit_timeout=200");
    fake->action[MSG_COMMIT] = FAKE_SILENT;
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(1)"),
                     FLOTILLA_SQLITE_UNKNOWN);
    ok(db, "PRAGMA flotilla_commit_timeout=15000");
    assert_usable(db, 5);
    sqlite3_close(db);
}

/* 8 MB take a slow disk two seconds more than a row. */
static void test_a_large_commit_is_given_more_time(void **state)
{
    sqlite3 *db = app_with_rows(1);

    (void)state;
    ok(db, "PRAGMA flotilla_commit_timeout=200");
    fake->delay_ms[MSG_COMMIT] = 500;
    ok(db, "INSERT INTO t(b) VALUES(randomblob(8000000))");
    fake->delay_ms[MSG_COMMIT] = 10000;
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(1)"),
                     FLOTILLA_SQLITE_UNKNOWN);
    fake->delay_ms[MSG_COMMIT] = 0;
    sqlite3_close(db);
}

static void write_file(const char *name, const char *text)
{
    char path[512];
    FILE *f;

    snprintf(path, sizeof path, "%s/%s", node, name);
    f = fopen(path, "w");
    assert_non_null(f);
    fputs(text, f);
    fclose(f);
}

/* There are other members, as the directory's files say, to which a client could go
 * without the daemon. None answers. */
static void have_members(void)
{
    write_file("flotilla.id", "flotilla 1\ncluster test\nnode 1\n"
                              "identity 00000000000000aa\njoined 1\n");
    write_file("peers", "1 00000000000000aa 0 0 127.0.0.1:1\n"
                        "2 00000000000000bb 0 0 127.0.0.1:2\n");
}

/* One more in the daemon's backlog, or -1: it is full. */
static int queue_up(void)
{
    struct sockaddr_un a = {.sun_family = AF_UNIX};
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0);

    snprintf(a.sun_path, sizeof a.sun_path, "%.80s/flotilla.sock", node);
    if (connect(fd, (struct sockaddr *)&a, sizeof a) != 0) {
        assert_int_equal(errno, EAGAIN);
        close(fd);
        return -1;
    }
    return fd;
}

static void *wake_daemon(void *arg)
{
    (void)arg;
    usleep(300000);
    kill(daemon_pid, SIGCONT);
    return NULL;
}

/* A daemon that has no time to accept is not away: its turn is waited for. */
static void test_full_backlog(void **state)
{
    sqlite3 *db = app_with_rows(1);
    int fds[1000], n = 0;
    pthread_t thread;
    int64_t t;

    (void)state;
    sqlite3_close(db);
    have_members();
    kill(daemon_pid, SIGSTOP);
    while (n < 1000 && (fds[n] = queue_up()) >= 0) {
        n++;
    }
    assert_in_range(n, 1, 999);
    db = open_app();
    ok(db, "PRAGMA busy_timeout=10000; PRAGMA flotilla_read=linearizable");
    while (n > 0) {
        close(fds[--n]); /* they count until they are accepted */
    }
    t = uptime_ms();
    pthread_create(&thread, NULL, wake_daemon, NULL);
    assert_string_equal(text_of(db, "SELECT count(*) FROM t"), "1");
    assert_true(uptime_ms() - t >= 290);
    pthread_join(thread, NULL);
    assert_usable(db, 1);
    sqlite3_close(db);
}

/* The replica is made anew, as after its files were deleted. */
static void replace_files(void)
{
    char command[2048];

    snprintf(command, sizeof command, "cd %s && cp app.db x && cp app.db-wal x-wal"
             " && rm app.db app.db-wal app.db-shm && mv x app.db && "
             "mv x-wal app.db-wal", node);
    assert_int_equal(system(command), 0);
}

/* Who has the old files open is told so, rather than shown the past for ever. */
static void test_replaced_files(void **state)
{
    sqlite3 *db = app_with_rows(2), *reader = open_app(), *writer = open_app();
    sqlite3 *memory;

    (void)state;
    ok(reader, "PRAGMA flotilla_read=linearizable; SELECT * FROM t");
    ok(writer, "SELECT * FROM t");
    stop_daemon();
    replace_files();
    daemon_pid = fake_start(fake, node);
    assert_int_equal(run(writer, "INSERT INTO t(b) VALUES(1)"),
                     SQLITE_CANTOPEN);
    assert_int_equal(run(reader, "SELECT * FROM t"), SQLITE_CANTOPEN);
    sqlite3_open(":memory:", &memory); /* theirs read nothing at all any more */
    assert_non_null(strstr(text_of(memory, "SELECT last_error FROM "
                                           "flotilla_client WHERE read_level="
                                           "'linearizable'"),
                           "open the database again"));
    sqlite3_close(memory);
    usleep(110000);
    assert_int_equal(run(db, "SELECT * FROM t"), SQLITE_CANTOPEN);
    assert_int_equal(run(db, "SELECT * FROM t"), SQLITE_CANTOPEN);
    sqlite3_close(writer);
    sqlite3_close(reader);
    sqlite3_close(db);
    db = open_app();
    assert_int_equal(number(db, "SELECT count(*) FROM t"), 2);
    sqlite3_close(db);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        EXT_TEST(test_daemon_down_in_time), EXT_TEST(test_daemon_silent), EXT_TEST(test_read_only),
        EXT_TEST(test_a_daemon_that_is_too_old_is_refused),
        EXT_TEST(test_dies_at_lock), EXT_TEST(test_dies_before_commit),
        EXT_TEST(test_dies_at_commit), EXT_TEST(test_commit_outcomes),
        EXT_TEST(test_full_backlog), EXT_TEST(test_a_large_commit_is_given_more_time),
        EXT_TEST(test_replaced_files), EXT_TEST(test_restarted_while_idle),
    };

    ext_main(argc, argv);
    choose_by_kind();
    return cmocka_run_group_tests(tests, group_setup, group_teardown);
}
