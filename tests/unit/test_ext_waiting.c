/* Waiting for the cluster's write lock: as long as SQLite would, and no longer. */
#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>
#include <sqlite3.h>

#include "lib/wire/client.h"
#include "lib/base/error.h"
#include "lib/wire/wire.h"
#include "tests/unit/ext_fixture.h"
#include "tests/unit/kind.h"

/* What may pass is waited for; anything else is told when it is first heard. */
static void test_lock_codes(void **state)
{
    static const int codes[][2] = {
        {FLO_BUSY, SQLITE_BUSY}, {FLO_NOLEADER, SQLITE_BUSY},
        {FLO_TIMEOUT, SQLITE_BUSY}, {FLO_DESYNCED, SQLITE_BUSY},
        {FLO_SHUTDOWN, SQLITE_BUSY}, {FLO_FULL, SQLITE_FULL},
        {FLO_BUFFER_FULL, FLOTILLA_SQLITE_BUFFER_FULL},
        {FLO_IDENTITY, SQLITE_IOERR_LOCK}};
    sqlite3 *db = app_with_rows(1);
    int rows = 1;
    unsigned i;

    (void)state;
    for (i = 0; i < sizeof codes / sizeof *codes; i++) {
        ok(db, codes[i][1] == SQLITE_BUSY ? "PRAGMA busy_timeout=60"
                                          : "PRAGMA busy_timeout=10000");
        int locks = fake->count[MSG_LOCK];
        int64_t t = uptime_ms();
        fake->code[MSG_LOCK] = codes[i][0];
        assert_int_equal(run(db, "INSERT INTO t(b) VALUES(9)"), codes[i][1]);
        if (codes[i][1] == SQLITE_BUSY) {
            assert_true(uptime_ms() - t >= 59);
        } else {
            assert_int_equal(fake->count[MSG_LOCK], locks + 1);
        }
        assert_usable(db, rows++);
    }
    sqlite3_close(db);
}

static void *wait_for_lock(void *arg)
{
    sqlite3 *db = arg;

    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(9)"), SQLITE_OK);
    return NULL;
}

/* So many connections of the process may wait as flotilla_buffer_size says, and
 * one more is refused at once, with a code of its own: nobody is asked. */
static void test_buffer_size_in_time(void **state)
{
    sqlite3 *db = app_with_rows(1), *waiter[2];
    int i, status, locks = fake->count[MSG_LOCK];
    pthread_t thread[2];
    int64_t t, waited;
    pid_t pid;

    (void)state;
    assert_int_equal(number(db, "PRAGMA flotilla_buffer_size"), 1000);
    assert_int_equal(number(db, "PRAGMA flotilla_buffer_size=2"), 2);
    assert_int_equal(run(db, "PRAGMA flotilla_buffer_size=0"), SQLITE_ERROR);
    fake->hold_lock = 1;
    for (i = 0; i < 2; i++) {
        waiter[i] = open_app();
        ok(waiter[i], "PRAGMA busy_timeout=20000");
        pthread_create(&thread[i], NULL, wait_for_lock, waiter[i]);
    }
    t = uptime_ms();
    while (number(db, "SELECT waiting FROM flotilla_client") != 2 ||
           fake->count[MSG_LOCK] != locks + 2) {
        assert_in_range(uptime_ms() - t, 0, 19999); /* then they give up */
        usleep(1000);
    }
    t = uptime_ms();
    pid = fork(); /* nobody waits in the child */
    if (pid == 0) {
        _exit(number(db, "SELECT max(waiting) FROM flotilla_client") == 0
                  ? 0 : 1);
    }
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_int_equal(status, 0);
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(9)"),
                     FLOTILLA_SQLITE_BUFFER_FULL);
    assert_int_equal(fake->count[MSG_LOCK], locks + 2);
    assert_int_equal(number(db, "SELECT buffer_refused FROM flotilla_client"),
                     1);
    assert_non_null(strstr(text_of(db, "SELECT group_concat(last_error) FROM "
                                       "flotilla_client"),
                           "write buffer full"));
    usleep(500000);
    waited = uptime_ms() - t;
    fake->hold_lock = 0;
    for (i = 0; i < 2; i++) {
        pthread_join(thread[i], NULL);
        sqlite3_close(waiter[i]);
    }
    assert_int_equal(number(db, "SELECT waiting FROM flotilla_client"), 0);
    assert_true(number(db, "SELECT waited_longest_ms FROM flotilla_client") >=
                waited);
    number(db, "PRAGMA flotilla_buffer_size=1000"); /* the process's */
    assert_usable(db, 3);
    sqlite3_close(db);
}

/* Nobody waits longer than flotilla_buffer_timeout: it ends the wait, and not
 * the busy timeout of 5 s. */
static void test_buffer_timeout_in_time(void **state)
{
    sqlite3 *db = app_with_rows(1);
    int64_t t;

    (void)state;
    assert_int_equal(number(db, "PRAGMA flotilla_buffer_timeout"), 30000);
    assert_int_equal(number(db, "PRAGMA flotilla_buffer_timeout=200"), 200);
    assert_int_equal(run(db, "PRAGMA flotilla_buffer_timeout=0"),
                     SQLITE_ERROR);
    fake->hold_lock = 1;
    t = uptime_ms();
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(9)"), SQLITE_BUSY);
    assert_in_range(uptime_ms() - t, 200, 4999);
    assert_usable(db, 1);
    sqlite3_close(db);
}

static void waits(const char *begin, int timeout_ms)
{
    sqlite3 *db = app_with_rows(1);

    sqlite3_busy_timeout(db, timeout_ms);
    fake->hold_lock = 1;
    waits_once(db, begin, timeout_ms);
    waits_once(db, begin, timeout_ms); /* the next attempt waits anew */
    run(db, "ROLLBACK");
    sqlite3_busy_timeout(db, 5000);
    assert_usable(db, 1);
    sqlite3_close(db);
}

static void test_busy_timeout_in_time(void **state)
{
    (void)state;
    waits("INSERT INTO t(b) VALUES(9)", 1000);
}

static void test_busy_timeout_immediate_in_time(void **state)
{
    (void)state;
    waits("BEGIN IMMEDIATE", 1000);
}

static void test_busy_timeout_zero(void **state)
{
    (void)state;
    waits("INSERT INTO t(b) VALUES(9)", 0);
}

/* Set hold_lock; the thread then acts when somebody waits for the lock. */
static void start_when_waiting(pthread_t *thread, void *(*act)(void *),
                               void *arg)
{
    fake->count[MSG_LOCK] = 0;
    fake->hold_lock = 1;
    pthread_create(thread, NULL, act, arg);
}

static void await_waiter(void)
{
    int i;

    for (i = 0; i < 10000 && fake->count[MSG_LOCK] == 0; i++) {
        usleep(1000);
    }
}

/* A transaction that has read does not wait for another's end, as its snapshot would be old by
 * then: it is refused at once, and nobody is asked. SQLite does the same. */
static void test_upgrade_does_not_wait_for_a_writer(void **state)
{
    sqlite3 *db = app_with_rows(1), *writer = open_app();
    int locks;

    (void)state;
    ok(db, "PRAGMA busy_timeout=20000; BEGIN; SELECT * FROM t");
    ok(writer, "BEGIN IMMEDIATE");
    locks = fake->count[MSG_LOCK];
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(1)"), SQLITE_BUSY);
    ok(writer, "INSERT INTO t(b) VALUES(1)");
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(1)"), SQLITE_BUSY);
    ok(writer, "COMMIT");
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(1)"), SQLITE_BUSY_SNAPSHOT);
    text_of(db, "SELECT flotilla_leader()"); /* is answered after any LOCK */
    assert_int_equal(fake->count[MSG_LOCK], locks);
    ok(db, "ROLLBACK");
    assert_usable(db, 2);
    sqlite3_close(writer);
    sqlite3_close(db);
}

/* One that has read and written goes on reading, and is no reader of an old snapshot when it
 * writes again. */
static void test_upgrade_after_its_own_commit(void **state)
{
    sqlite3 *db = app_with_rows(2);
    sqlite3_stmt *open;

    (void)state;
    assert_int_equal(sqlite3_prepare_v2(db, "SELECT * FROM t", -1, &open, NULL), SQLITE_OK);
    assert_int_equal(sqlite3_step(open), SQLITE_ROW);
    ok(db, "INSERT INTO t(b) VALUES(1)");
    ok(db, "INSERT INTO t(b) VALUES(1)");
    sqlite3_finalize(open);
    assert_usable(db, 4);
    sqlite3_close(db);
}

/* Nor is anybody asked by one that does not want to wait. But a writer that has died is none. */
static void test_no_timeout_beside_a_writer(void **state)
{
    sqlite3 *db = app_with_rows(1);
    int status, locks;
    int ready[2];
    pid_t pid;
    char c;

    (void)state;
    sqlite3_busy_timeout(db, 0);
    assert_int_equal(pipe(ready), 0);
    pid = fork();
    if (pid == 0) {
        sqlite3 *writer;
        prctl(PR_SET_PDEATHSIG, SIGKILL); /* if the test fails */
        writer = open_app();
        ok(writer, "BEGIN IMMEDIATE");
        (void)!write(ready[1], "", 1);
        pause();
    }
    assert_int_equal(read(ready[0], &c, 1), 1);
    locks = fake->count[MSG_LOCK];
    for (int i = 0; i < 10; i++) {
        assert_int_equal(run(db, "BEGIN IMMEDIATE"), SQLITE_BUSY);
    }
    text_of(db, "SELECT flotilla_leader()"); /* is answered after any LOCK */
    assert_int_equal(fake->count[MSG_LOCK], locks);
    kill(pid, SIGKILL);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    close(ready[0]);
    close(ready[1]);
    sqlite3_busy_timeout(db, 20000);
    assert_usable(db, 1);
    sqlite3_close(db);
}

static void *let_go_at_once(void *arg)
{
    await_waiter();
    fake->hold_lock = 0;
    return arg;
}

/* But a lock that nobody in sight writes with is waited for: it may only be lent. */
static void test_upgrade_waits_for_a_lock_that_is_lent_in_time(void **state)
{
    sqlite3 *db = app_with_rows(1);
    pthread_t thread;
    int64_t t = uptime_ms();

    (void)state;
    ok(db, "PRAGMA busy_timeout=300; BEGIN; SELECT * FROM t");
    fake->hold_lock = 1;
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(1)"), SQLITE_BUSY);
    assert_in_range(uptime_ms() - t, 300, 29000);
    ok(db, "PRAGMA busy_timeout=20000");
    start_when_waiting(&thread, let_go_at_once, NULL);
    ok(db, "INSERT INTO t(b) VALUES(1)");
    pthread_join(thread, NULL);
    ok(db, "COMMIT");
    assert_usable(db, 2);
    sqlite3_close(db);
}

/* An application's sleep after a refusal is its own, and not skipped. */
static void test_sleep_after_a_refusal(void **state)
{
    sqlite3 *db = app_with_rows(1);
    int64_t t;

    (void)state;
    ok(db, "PRAGMA busy_timeout=100");
    fake->hold_lock = 1;
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(1)"), SQLITE_BUSY);
    t = uptime_ms();
    sqlite3_sleep(50);
    assert_true(uptime_ms() - t >= 50);
    assert_usable(db, 1);
    sqlite3_close(db);
}

/* An application's own busy handler sees its count grow, is obeyed, sleeps for
 * real, and stays the connection's. */
static void test_custom_busy_handler(void **state)
{
    sqlite3 *db = app_with_rows(1);
    int limit = 5;
    int64_t t;

    (void)state;
    sqlite3_busy_handler(db, custom_handler, &limit);
    fake->hold_lock = 1;
    t = uptime_ms();
    handler_calls = 0;
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(9)"), SQLITE_BUSY);
    assert_int_equal(handler_calls, 6);
    assert_int_equal(handler_last, 5);
    assert_true(uptime_ms() - t >= 120);
    ok(db, "BEGIN; SELECT * FROM t"); /* SQLite would not ask it now */
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(9)"), SQLITE_BUSY);
    assert_int_equal(handler_calls, 6);
    ok(db, "ROLLBACK");
    assert_usable(db, 1);
    fake->move_on_grant = 1;
    ok(db, "INSERT INTO t(b) VALUES(9)"); /* a stale snapshot is not its business */
    assert_int_equal(handler_calls, 6);
    fake->hold_lock = 1;
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(9)"), SQLITE_BUSY);
    assert_int_equal(handler_calls, 12);
    assert_int_equal(handler_last, 5);
    sqlite3_close(db);
}

/* Writers elsewhere, or a WAL that is started over, make every snapshot stale before the
 * lock is had. That keeps nobody out, also with a timeout of 0: the lock is kept while
 * the snapshot is renewed. */
static void always_stale(int timeout_ms)
{
    sqlite3 *db = app_with_rows(1);
    int i, locks;

    sqlite3_busy_timeout(db, timeout_ms);
    fake->move_on_grant = 1; /* changes the schema: the statement starts over */
    ok(db, "INSERT INTO t(b) VALUES(9)");
    locks = fake->count[MSG_LOCK];
    fake->always_stale = 1;
    fake->move_on_grant = 100000;
    for (i = 0; i < 10; i++) {
        ok(db, "INSERT INTO t(b) VALUES(9)");
    }
    fake->always_stale = 0;
    fake->move_on_grant = 0;
    assert_int_equal(fake->count[MSG_LOCK], locks + 10);
    assert_usable(db, 12);
    sqlite3_close(db);
}

static void test_always_stale(void **state)
{
    (void)state;
    always_stale(5000);
}

static void test_always_stale_without_a_timeout(void **state)
{
    (void)state;
    always_stale(0);
}

/* Nor when it was sent away first, so that the WAL could be started over. */
static void test_always_stale_after_a_bounce(void **state)
{
    sqlite3 *db = app_with_rows(1);
    int i, locks;

    (void)state;
    fake->move_on_grant = 1; /* changes the schema: the statement starts over */
    ok(db, "INSERT INTO t(b) VALUES(9)");
    locks = fake->count[MSG_LOCK];
    fake->always_stale = fake->bounce = 1;
    fake->move_on_grant = 100000;
    for (i = 0; i < 10; i++) {
        ok(db, "INSERT INTO t(b) VALUES(9)");
    }
    fake->always_stale = fake->bounce = fake->move_on_grant = 0;
    assert_in_range(fake->count[MSG_LOCK] - locks, 19, 20);
    assert_usable(db, 12);
    sqlite3_close(db);
}

/* A lock that was kept for a retry which ends otherwise is given back. */
static void test_parked_lock_is_released(void **state)
{
    sqlite3 *db = app_with_rows(1);
    sqlite3 *other = open_app();

    (void)state;
    fake->move_on_grant = 1; /* changes the schema: the statement starts over */
    ok(db, "INSERT INTO t(b) VALUES(9)");
    ok(other, "INSERT INTO t(b) VALUES(9)");
    ok(db, "SELECT count(*) FROM t");
    ok(other, "INSERT INTO t(b) VALUES(9)");
    assert_usable(db, 4);
    sqlite3_close(other);
    sqlite3_close(db);
}

/* Opened through another VFS and attached by URI: SQLite's sleeps are not ours
 * to skip, and the caller waits at most twice its timeout. */
static void test_foreign_vfs_in_time(void **state)
{
    char sql[512];
    sqlite3 *db = app_with_rows(1);
    int64_t t;

    (void)state;
    sqlite3_close(db);
    assert_int_equal(sqlite3_open_v2(":memory:", &db, SQLITE_OPEN_READWRITE |
                                     SQLITE_OPEN_URI, "unix"), SQLITE_OK);
    snprintf(sql, sizeof sql, "PRAGMA busy_timeout=10000; ATTACH "
             "'file:%s/app.db?vfs=flotilla' AS a", node);
    ok(db, sql);
    ok(db, "INSERT INTO a.t(b) VALUES(1); PRAGMA busy_timeout=1000");
    fake->hold_lock = 1;
    t = uptime_ms();
    assert_int_equal(run(db, "INSERT INTO a.t(b) VALUES(9)"), SQLITE_BUSY);
    assert_in_range(uptime_ms() - t, 1000, 2999);
    fake->hold_lock = 0;
    ok(db, "PRAGMA busy_timeout=10000; INSERT INTO a.t(b) VALUES(1)");
    assert_int_equal(number(db, "SELECT count(*) FROM a.t"), 3);
    sqlite3_close(db);
}

static void *let_go(void *arg)
{
    await_waiter();
    usleep(300000);
    fake->hold_lock = 0;
    return arg;
}

/* A lock that comes free is had by who waits for it, with the first request:
 * there is no busy handler's sleep in between, and no asking again. */
static void test_grant_is_prompt(void **state)
{
    sqlite3 *db = app_with_rows(1);
    pthread_t thread;

    (void)state;
    start_when_waiting(&thread, let_go, NULL);
    ok(db, "INSERT INTO t(b) VALUES(9)");
    pthread_join(thread, NULL);
    assert_int_equal(fake->count[MSG_LOCK], 1);
    assert_int_equal(fake->count[MSG_CANCEL], 0);
    assert_usable(db, 2);
    sqlite3_close(db);
}

/* The grant crossed our CANCEL: it is used. */
static void test_late_grant(void **state)
{
    sqlite3 *db = app_with_rows(1);
    int tries;

    (void)state;
    ok(db, "PRAGMA busy_timeout=100");
    fake->hold_lock = 1;
    fake->grant_on_cancel = 1;
    tries = ok_in_grace(db, "INSERT INTO t(b) VALUES(9)", 100 + CLIENT_GRACE_MS);
    assert_int_equal(fake->count[MSG_CANCEL], tries);
    fake->grant_on_cancel = 0;
    assert_usable(db, 2);
    sqlite3_close(db);
}

static void *interrupt(void *db)
{
    await_waiter();
    sqlite3_interrupt(db);
    return NULL;
}

static void test_interrupt(void **state)
{
    sqlite3 *db = app_with_rows(1);
    pthread_t thread;

    (void)state;
    start_when_waiting(&thread, interrupt, db);
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(9)"), SQLITE_INTERRUPT);
    pthread_join(thread, NULL);
    assert_usable(db, 1);
    sqlite3_close(db);
}

/* The grant moved the replica on: an autocommit statement retries by itself,
 * and has the lock already. */
static void test_stale_snapshot(void **state)
{
    sqlite3 *db = app_with_rows(1);
    int locks;

    (void)state;
    fake->move_on_grant = 1; /* this one changes the schema as well */
    ok(db, "INSERT INTO t(b) VALUES(9)");
    assert_int_equal(number(db, "SELECT count(*) FROM foreign_writes"), 1);
    locks = fake->count[MSG_LOCK];
    fake->move_on_grant = 1;
    ok(db, "INSERT INTO t(b) VALUES(9)");
    assert_int_equal(fake->count[MSG_LOCK], locks + 1);
    fake->move_on_grant = 1;
    ok(db, "BEGIN IMMEDIATE; INSERT INTO t(b) VALUES(9); COMMIT");
    assert_int_equal(fake->count[MSG_LOCK], locks + 2);
    assert_int_equal(number(db, "SELECT count(*) FROM foreign_writes"), 3);

    /* With a transaction open SQLite does not retry: nothing lingers. */
    ok(db, "BEGIN; SELECT * FROM t");
    fake->move_on_grant = 1;
    fake->last_linger_ms = -1;
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(9)"),
                     SQLITE_BUSY_SNAPSHOT);
    ok(db, "ROLLBACK");
    text_of(db, "SELECT role FROM flotilla_status"); /* answered behind it */
    assert_int_equal(fake->last_linger_ms, 0);
    assert_usable(db, 4);
    sqlite3_close(db);
}

static void test_wrong_fence(void **state)
{
    sqlite3 *db = app_with_rows(1);

    (void)state;
    ok(db, "PRAGMA busy_timeout=100");
    fake->wrong_fence = 1;
    assert_int_equal(run(db, "INSERT INTO t(b) VALUES(9)"), SQLITE_BUSY);
    fake->wrong_fence = 0;
    ok(db, "PRAGMA busy_timeout=3000");
    sqlite3_close(db);
    stop_daemon();
    daemon_pid = fake_start(fake, node);
    db = open_app();
    assert_int_equal(number(db, "SELECT count(*) FROM t"), 1);
    sqlite3_close(db);
}

static void *insert_many(void *arg)
{
    sqlite3 *db = open_app();
    int i;

    (void)arg;
    ok(db, "PRAGMA busy_timeout=20000");
    for (i = 0; i < 50; i++) {
        ok(db, "INSERT INTO t(b) VALUES(1)");
        ok(db, "BEGIN IMMEDIATE; UPDATE t SET b=b+1 WHERE a=1; COMMIT");
    }
    sqlite3_close(db);
    return NULL;
}

/* Many writers in one process: each gets its turn, no update is lost. */
static void test_contention(void **state)
{
    sqlite3 *db = app_with_rows(1);
    pthread_t threads[6];
    int i;

    (void)state;
    for (i = 0; i < 6; i++) {
        pthread_create(&threads[i], NULL, insert_many, NULL);
    }
    for (i = 0; i < 6; i++) {
        pthread_join(threads[i], NULL);
    }
    assert_int_equal(number(db, "SELECT b FROM t WHERE a=1"), 301);
    assert_wal_never_early();
    assert_usable(db, 301);
    sqlite3_close(db);
}

/* The second LOCK is granted. */
static void *come_free(void *arg)
{
    for (int i = 0; i < 10000 && fake->count[MSG_LOCK] < 2; i++) {
        usleep(1000);
    }
    fake->code[MSG_LOCK] = FLO_OK;
    return arg;
}

/* The daemon still takes over what was written last, or starts the WAL over: nobody has the lock,
 * and the snapshot is new, so it is worth while to wait. */
static void test_upgrade_waits_for_a_busy_daemon(void **state)
{
    sqlite3 *db = app_with_rows(1);
    pthread_t thread;

    (void)state;
    ok(db, "PRAGMA busy_timeout=20000; BEGIN; SELECT * FROM t");
    fake->delay_ms[MSG_LOCK] = 700;
    fake->code[MSG_LOCK] = FLO_BUSY;
    fake->count[MSG_LOCK] = 0;
    pthread_create(&thread, NULL, come_free, NULL);
    ok(db, "INSERT INTO t(b) VALUES(1); COMMIT");
    pthread_join(thread, NULL);
    sqlite3_close(db);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        EXT_TEST(test_lock_codes), EXT_TEST(test_buffer_size_in_time), EXT_TEST(test_buffer_timeout_in_time),
        EXT_TEST(test_busy_timeout_in_time), EXT_TEST(test_busy_timeout_immediate_in_time),
        EXT_TEST(test_busy_timeout_zero),
        EXT_TEST(test_upgrade_does_not_wait_for_a_writer),
        EXT_TEST(test_upgrade_after_its_own_commit),
        EXT_TEST(test_no_timeout_beside_a_writer),
        EXT_TEST(test_upgrade_waits_for_a_lock_that_is_lent_in_time),
        EXT_TEST(test_upgrade_waits_for_a_busy_daemon), EXT_TEST(test_sleep_after_a_refusal),
        EXT_TEST(test_custom_busy_handler), EXT_TEST(test_always_stale),
        EXT_TEST(test_always_stale_without_a_timeout), EXT_TEST(test_always_stale_after_a_bounce),
        EXT_TEST(test_parked_lock_is_released), EXT_TEST(test_foreign_vfs_in_time),
        EXT_TEST(test_grant_is_prompt), EXT_TEST(test_late_grant), EXT_TEST(test_interrupt),
        EXT_TEST(test_stale_snapshot), EXT_TEST(test_wrong_fence), EXT_TEST(test_contention),
    };

    ext_main(argc, argv);
    choose_by_kind();
    return cmocka_run_group_tests(tests, group_setup, group_teardown);
}
