#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>
#include <sqlite3.h>

#include "lib/wire/wire.h"
#include "tests/unit/ext_fixture.h"

struct fake *fake;
pid_t daemon_pid;
char top[64];
char node[256];
char so[4096];
int handler_calls, handler_last;

/* ---- nodes ------------------------------------------------------------------------------ */

void ext_main(int argc, char **argv)
{
    fake_main(argc, argv);
    if (argc > 1) {
        cmocka_set_test_filter(argv[1]);
    }
}

int group_setup(void **state)
{
    const char *build = getenv("TEST_BUILDDIR");
    sqlite3 *db;
    char *error = NULL;
    char name[4096];

    (void)state;
    snprintf(name, sizeof name, "%s/ext/flotilla.so",
             build != NULL ? build : ".");
    assert_non_null(realpath(name, so));
    assert_int_equal(sqlite3_open(":memory:", &db), SQLITE_OK);
    sqlite3_enable_load_extension(db, 1);
    if (sqlite3_load_extension(db, so, "sqlite3_flotilla_init", &error)) {
        fail_msg("%s", error);
    }
    sqlite3_close(db);
    fake = fake_new();
    return 0;
}

int group_teardown(void **state)
{
    (void)state;
    fake_free(fake);
    return 0;
}

int setup(void **state)
{
    (void)state;
    memset(fake, 0, sizeof *fake);
    snprintf(top, sizeof top, "/tmp/test_ext.XXXXXX");
    assert_non_null(mkdtemp(top));
    snprintf(node, sizeof node, "%s/n1", top);
    assert_int_equal(mkdir(node, 0700), 0);
    daemon_pid = fake_start(fake, node);
    return 0;
}

void stop_daemon(void)
{
    fake_stop(daemon_pid, SIGKILL);
    daemon_pid = 0;
}

int teardown(void **state)
{
    char command[128];

    (void)state;
    stop_daemon();
    snprintf(command, sizeof command, "rm -rf %s", top);
    return system(command);
}

/* ---- SQL ------------------------------------------------------------------------------- */

sqlite3 *open_flags(const char *name, int flags)
{
    char path[512];
    sqlite3 *db = NULL;

    snprintf(path, sizeof path, "%s/%s", node, name);
    if (sqlite3_open_v2(path, &db, flags, NULL) != SQLITE_OK) {
        fail_msg("%s: %s", path, sqlite3_errmsg(db));
    }
    return db;
}

sqlite3 *open_app(void)
{
    return open_flags("app.db", SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE);
}

sqlite3 *app_with_rows(int n)
{
    sqlite3 *db = open_app();
    int i;

    ok(db, "CREATE TABLE t(a INTEGER PRIMARY KEY, b)");
    for (i = 0; i < n; i++) {
        ok(db, "INSERT INTO t(b) VALUES(1)");
    }
    return db;
}

int run(sqlite3 *db, const char *text)
{
    sqlite3_exec(db, text, NULL, NULL, NULL);
    return sqlite3_extended_errcode(db);
}

void ok(sqlite3 *db, const char *text)
{
    char *error = NULL;

    if (sqlite3_exec(db, text, NULL, NULL, &error) != SQLITE_OK) {
        fail_msg("%s: %s (%d)", text, error, sqlite3_extended_errcode(db));
    }
}

const char *text_of(sqlite3 *db, const char *sql)
{
    static char out[1024];
    sqlite3_stmt *s = NULL;

    if (sqlite3_prepare_v2(db, sql, -1, &s, NULL) != SQLITE_OK) {
        fail_msg("%s: %s", sql, sqlite3_errmsg(db));
    }
    switch (sqlite3_step(s)) {
    case SQLITE_ROW:
        snprintf(out, sizeof out, "%s", sqlite3_column_text(s, 0)
                 ? (const char *)sqlite3_column_text(s, 0) : "NULL");
        break;
    case SQLITE_DONE:
        snprintf(out, sizeof out, "none");
        break;
    default:
        snprintf(out, sizeof out, "error: %s", sqlite3_errmsg(db));
    }
    sqlite3_finalize(s);
    return out;
}

int number(sqlite3 *db, const char *sql)
{
    return atoi(text_of(db, sql));
}

bool is_there(const char *name)
{
    char path[512];

    snprintf(path, sizeof path, "%s/%s", node, name);
    return access(path, F_OK) == 0;
}

void no_journal(void)
{
    assert_false(is_there("app.db-journal"));
}

void assert_wal_never_early(void)
{
    assert_true(fake->count[MSG_COMMIT] > 0);
    assert_int_equal(fake->header_too_early, 0);
    assert_int_equal(fake->frames_missing, 0);
}

/* Write a row, whatever the test's own busy timeout is: the fake daemon may be
 * slow to get its turn. (0 may stand for a busy handler, which stays.) */
static void write_patiently(sqlite3 *db)
{
    int timeout_ms = number(db, "PRAGMA busy_timeout");

    if (timeout_ms > 0) {
        sqlite3_busy_timeout(db, 10000);
    }
    ok(db, "INSERT INTO t(b) VALUES(2)");
    if (timeout_ms > 0) {
        sqlite3_busy_timeout(db, timeout_ms);
    }
}

void assert_usable(sqlite3 *db, int rows)
{
    memset(fake->action, 0, sizeof fake->action);
    memset(fake->code, 0, sizeof fake->code);
    fake->hold_lock = 0;
    assert_int_equal(sqlite3_get_autocommit(db), 1);
    assert_string_equal(text_of(db, "PRAGMA integrity_check"), "ok");
    assert_int_equal(number(db, "SELECT count(*) FROM t"), rows);
    write_patiently(db);
    assert_int_equal(number(db, "SELECT count(*) FROM t"), rows + 1);
    assert_string_equal(text_of(db, "PRAGMA integrity_check"), "ok");
}

int ok_in_grace(sqlite3 *db, const char *sql, int grace_ms)
{
    for (int tries = 1;; tries++) {
        int64_t t = uptime_ms();
        int rc = run(db, sql);

        if (rc != SQLITE_BUSY || uptime_ms() - t < grace_ms) {
            assert_int_equal(rc, SQLITE_OK);
            return tries;
        }
        text_of(db, "SELECT flotilla_leader()"); /* is answered after it */
    }
}

void waits_once(sqlite3 *db, const char *begin, int timeout_ms)
{
    int locks = fake->count[MSG_LOCK];
    int64_t t = uptime_ms();

    fake->lock_timeout_ms = -1;
    assert_int_equal(run(db, begin), SQLITE_BUSY);
    t = uptime_ms() - t;
    print_message("timeout %d ms: waited %d ms\n", timeout_ms, (int)t);
    if (timeout_ms > 0) {
        assert_in_range(t, timeout_ms, 2 * timeout_ms - 1);
    } else {
        text_of(db, "SELECT flotilla_leader()"); /* is answered after the LOCK */
        assert_int_equal(fake->count[MSG_LOCK], locks + 1);
        assert_int_equal(fake->lock_timeout_ms, 0);
    }
}

int custom_handler(void *limit, int count)
{
    handler_calls++;
    handler_last = count;
    sqlite3_sleep(20);
    return count < *(int *)limit;
}
