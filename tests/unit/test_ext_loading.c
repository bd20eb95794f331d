/* What loading the extension changes, and what it does not: other files, other copies of it,
 * connections from before, other programs. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>
#include <dlfcn.h>
#include <sqlite3.h>

#define SQLITE_CORE 1 /* calls go to SQLite, not through the extension's table of routines */
#include "lib/wire/wire.h"
#include "ext/host/host_sqlite.h"
#include "tests/unit/ext_fixture.h"
#include "tests/unit/kind.h"

/* ---- other files ------------------------------------------------------------------ */

/* A database elsewhere has the real VFS's methods themselves. */
static void test_pass_through(void **state)
{
    char path[128];
    sqlite3 *a, *b;
    sqlite3_file *fa, *fb;

    (void)state;
    snprintf(path, sizeof path, "%s/plain.sqlite", top);
    assert_int_equal(sqlite3_open(path, &a), SQLITE_OK);
    assert_int_equal(sqlite3_open_v2(path, &b, SQLITE_OPEN_READWRITE, "unix"),
                     SQLITE_OK);
    sqlite3_file_control(a, "main", SQLITE_FCNTL_FILE_POINTER, &fa);
    sqlite3_file_control(b, "main", SQLITE_FCNTL_FILE_POINTER, &fb);
    assert_ptr_equal(fa->pMethods, fb->pMethods);
    ok(a, "CREATE TABLE t(a); INSERT INTO t VALUES(1)");
    assert_string_equal(text_of(a, "PRAGMA journal_mode"), "delete");
    assert_int_equal(number(a, "PRAGMA busy_timeout"), 0);
    ok(a, "PRAGMA journal_mode=WAL; INSERT INTO t VALUES(2); PRAGMA "
          "wal_checkpoint; PRAGMA journal_mode=MEMORY");
    assert_string_equal(text_of(a, "SELECT flotilla_position()"), "NULL");
    assert_string_equal(text_of(a, "SELECT flotilla_leader()"), "NULL");
    sqlite3_close(a);
    sqlite3_close(b);
    assert_int_equal(fake->connections, 0);
}

/* A file that cannot be replicated is refused in a node's directory. */
static void test_names(void **state)
{
    char path[512];
    sqlite3 *db;

    (void)state;
    snprintf(path, sizeof path, "%s/app.db-new", node);
    assert_int_equal(sqlite3_open(path, &db), SQLITE_CANTOPEN);
    sqlite3_close(db);
    snprintf(path, sizeof path, "%s/a\tb.db", node);
    assert_int_equal(sqlite3_open(path, &db), SQLITE_CANTOPEN);
    sqlite3_close(db);
}

/* Loading again, from another connection too, changes nothing. */
static void test_load_twice(void **state)
{
    sqlite3 *db = app_with_rows(1);

    (void)state;
    sqlite3_enable_load_extension(db, 1);
    assert_int_equal(sqlite3_load_extension(db, so, "sqlite3_flotilla_init",
                                            NULL), SQLITE_OK);
    assert_int_equal(sqlite3_load_extension(db, so, "sqlite3_flotilla_init",
                                            NULL), SQLITE_OK);
    assert_usable(db, 1);
    sqlite3_close(db);
}

/* The default VFS as it was before the extension was loaded, until load(): from then on
 * it is what it is now. */
static sqlite3_vfs early;
static bool loaded;

static int open_as_before(sqlite3_vfs *v, const char *path, sqlite3_file *f,
                          int flags, int *out)
{
    (void)v;
    v = sqlite3_vfs_find(loaded ? "unix" : "flotilla-files");
    return v->xOpen(v, path, f, flags, out);
}

static int load(sqlite3 *db, const char *path, char **error)
{
    loaded = true;
    sqlite3_enable_load_extension(db, 1);
    return sqlite3_load_extension(db, path, "sqlite3_flotilla_init", error);
}

/* A connection that was open before the loading. */
static sqlite3 *open_early(const char *name)
{
    char path[512];
    sqlite3 *db = NULL;

    if (early.zName == NULL) {
        early = *sqlite3_vfs_find("unix");
        early.zName = "early";
        early.xOpen = open_as_before;
        sqlite3_vfs_register(&early, 0);
    }
    loaded = false;
    snprintf(path, sizeof path, "%s/%s", node, name);
    assert_int_equal(sqlite3_open_v2(path, &db, SQLITE_OPEN_READWRITE |
                                     SQLITE_OPEN_CREATE, "early"), SQLITE_OK);
    sqlite3_busy_timeout(db, 0);
    return db;
}

/* Two files with the same content are two libraries to the linker: the second one has the
 * first one do the work. */
static void test_load_another_copy(void **state)
{
    char command[8300], copy[128];
    sqlite3 *db = app_with_rows(1), *late = open_early("app.db");

    (void)state;
    snprintf(copy, sizeof copy, "%s/flotilla.so", top);
    snprintf(command, sizeof command, "cp '%s' '%s'", so, copy);
    assert_int_equal(system(command), 0);
    assert_int_equal(load(late, copy, NULL), SQLITE_OK);
    ok(late, "INSERT INTO t(b) VALUES(2)");
    assert_int_equal(number(late, "SELECT count(*) FROM flotilla_client"), 2);
    assert_usable(db, 2);
    sqlite3_close(late);
    sqlite3_close(db);
}

/* SQLite forgets then what it runs for each new connection. */
static void test_load_after_shutdown(void **state)
{
    sqlite3 *db = app_with_rows(1);

    (void)state;
    sqlite3_close(db);
    assert_int_equal(sqlite3_shutdown(), SQLITE_OK);
    assert_int_equal(sqlite3_initialize(), SQLITE_OK);
    db = open_app();
    ok(db, "PRAGMA busy_timeout=5000; INSERT INTO t(b) VALUES(2)");
    assert_int_equal(load(db, so, NULL), SQLITE_OK);
    assert_string_equal(text_of(db, "SELECT typeof(flotilla_version())"), "text");
    assert_usable(db, 2);
    sqlite3_close(db);
}

/* ---- other builds of SQLite --------------------------------------------------------- */

static const sqlite3_api_routines *routines;

static int learn_routines(sqlite3 *db, char **error, const sqlite3_api_routines *api)
{
    (void)db;
    (void)error;
    routines = api;
    return SQLITE_OK;
}

/* SQLite's own table, which it gives to extensions only. */
static sqlite3_api_routines copy_routines(void)
{
    void (*learn)(void) = (void (*)(void))learn_routines;
    sqlite3 *db;

    assert_int_equal(sqlite3_auto_extension(learn), SQLITE_OK);
    assert_int_equal(sqlite3_open(":memory:", &db), SQLITE_OK);
    sqlite3_cancel_auto_extension(learn);
    sqlite3_close(db);
    return *routines;
}

/* What the extension says when it is loaded into an SQLite with these routines. */
static void refuses(const sqlite3_api_routines *api, const char *text)
{
    int (*init)(sqlite3 *, char **, const sqlite3_api_routines *);
    void *library = dlopen(so, RTLD_NOW), *symbol = dlsym(library, "sqlite3_flotilla_init");
    sqlite3 *db;
    char *error = NULL;

    memcpy(&init, &symbol, sizeof init);
    assert_int_equal(sqlite3_open(":memory:", &db), SQLITE_OK);
    assert_int_equal(init(db, &error, api), SQLITE_ERROR);
    if (strstr(error, text) == NULL) {
        fail_msg("\"%s\" does not say %s", error, text);
    }
    sqlite3_free(error);
    sqlite3_close(db);
    dlclose(library);
}

/* Each routine that the extension can call, since it compiles with no others. Only those two are
 * not looked for that say so. */
static void test_missing_routine(void **state)
{
    sqlite3_api_routines api = copy_routines();

    (void)state;
#define REFUSES_WITHOUT(name)                                    \
    api.name = NULL;                                             \
    if (api.libversion_number != NULL && api.mprintf != NULL) {  \
        refuses(&api, "sqlite3_" #name "()");                    \
    }                                                            \
    api.name = routines->name;
    HOST_ROUTINES(REFUSES_WITHOUT)
    refuses(&api, "another copy of SQLite");
}

/* ---- connections from before the loading ------------------------------------------------ */

/* Whatever it did before, its next transaction is replicated. */
static void joins(const char *before, int rows)
{
    sqlite3 *db = app_with_rows(1), *late = open_early("app.db");
    int commits = fake->count[MSG_COMMIT];

    ok(late, before);
    assert_int_equal(load(late, so, NULL), SQLITE_OK);
    assert_int_equal(number(late, "PRAGMA busy_timeout"), 5000);
    ok(late, "INSERT INTO t(b) VALUES(2); BEGIN; INSERT INTO t(b) VALUES(3); COMMIT");
    assert_int_equal(fake->count[MSG_COMMIT], commits + 2);
    assert_wal_never_early();
    assert_usable(late, rows + 2);
    sqlite3_close(late);
    assert_usable(db, rows + 3);
    sqlite3_close(db);
}

static void test_join_unused(void **state)
{
    (void)state;
    joins("", 1);
}

static void test_join_after_reading(void **state)
{
    (void)state;
    joins("SELECT * FROM t; BEGIN; SELECT count(*) FROM t; COMMIT", 1);
}

static void test_join_new(void **state)
{
    sqlite3 *late = open_early("app.db");

    (void)state;
    ok(late, "SELECT count(*) FROM sqlite_schema");
    assert_int_equal(load(late, so, NULL), SQLITE_OK);
    ok(late, "CREATE TABLE t(a INTEGER PRIMARY KEY, b)");
    assert_int_equal(fake->count[MSG_INIT], 1);
    assert_usable(late, 0);
    sqlite3_close(late);
}

/* Its busy handler is called, and obeyed, as that of any other. */
static void test_join_keeps_its_busy_handler_in_time(void **state)
{
    sqlite3 *db = app_with_rows(1), *late = open_early("app.db");
    int limit = 5;

    (void)state;
    sqlite3_busy_handler(late, custom_handler, &limit);
    assert_int_equal(load(late, so, NULL), SQLITE_OK);
    fake->hold_lock = 1;
    handler_calls = 0;
    assert_int_equal(run(late, "INSERT INTO t(b) VALUES(9)"), SQLITE_BUSY);
    assert_int_equal(handler_calls, 6);
    sqlite3_busy_timeout(late, 500);
    waits_once(late, "INSERT INTO t(b) VALUES(9)", 500);
    fake->hold_lock = 0;
    assert_usable(late, 1);
    sqlite3_close(late);
    sqlite3_close(db);
}

static void cannot_join(sqlite3 *late, const char *why)
{
    char *error = NULL;

    assert_int_equal(load(late, so, &error), SQLITE_ERROR);
    assert_non_null(strstr(error, why));
    sqlite3_free(error);
}

/* Loading fails where it would replicate nothing, and says what to do. */
static void test_cannot_join(void **state)
{
    sqlite3 *db = app_with_rows(1), *late = open_early("app.db");
    char path[512];

    (void)state;
    ok(late, "BEGIN; SELECT * FROM t");
    cannot_join(late, "a transaction is open");
    ok(late, "COMMIT");
    assert_int_equal(load(late, so, NULL), SQLITE_OK);
    assert_usable(late, 1);
    sqlite3_close(late);
    snprintf(path, sizeof path, "%s/app.db", node);
    sqlite3_open_v2(path, &late, SQLITE_OPEN_READWRITE, "unix-excl");
    cannot_join(late, "another VFS");
    sqlite3_close(late);
    late = open_early("app.db-new");
    cannot_join(late, "beside a database");
    sqlite3_close(late);
    sqlite3_close(db);
}

/* ---- what the application sees of us ------------------------------------------------------- */

static int seen;

static int see_trace(unsigned type, void *arg, void *p, void *x)
{
    (void)type;
    (void)arg;
    (void)p;
    (void)x;
    seen++;
    return 0;
}

static int deny_pragmas(void *arg, int action, const char *a, const char *b,
                        const char *c, const char *d)
{
    (void)arg;
    (void)a;
    (void)b;
    (void)c;
    (void)d;
    seen += action == SQLITE_PRAGMA;
    return action == SQLITE_PRAGMA ? SQLITE_DENY : SQLITE_OK;
}

/* Its trace sees its own statements, its authorizer is asked of them alone, and may
 * deny all PRAGMAs. */
static void test_unseen(void **state)
{
    sqlite3 *db = open_app();

    (void)state;
    ok(db, "SELECT 1");
    sqlite3_set_authorizer(db, deny_pragmas, NULL);
    sqlite3_trace_v2(db, SQLITE_TRACE_STMT, see_trace, NULL);
    seen = 0;
    ok(db, "CREATE TABLE t(a INTEGER PRIMARY KEY, b)");
    ok(db, "INSERT INTO t(b) VALUES(1)");
    fake->move_on_grant = 1;
    ok(db, "INSERT INTO t(b) VALUES(1)");
    assert_int_equal(seen, 3);
    sqlite3_set_authorizer(db, NULL, NULL);
    sqlite3_trace_v2(db, 0, NULL, NULL);
    assert_usable(db, 2);
    sqlite3_close(db);
}

/* ---- other programs ---------------------------------------------------------------------- */

/* TEST_PRELOAD: the sanitizer's library, when the extension needs one. */
static void shell(const char *command, const char *expected)
{
    const char *preload = getenv("TEST_PRELOAD");
    char out[512] = "";
    FILE *p;
    size_t n;

    if (preload != NULL && preload[0] != '\0') {
        setenv("LD_PRELOAD", preload, 1);
        setenv("ASAN_OPTIONS", "detect_leaks=0", 1); /* of python */
    }
    p = popen(command, "r");
    unsetenv("LD_PRELOAD");
    assert_non_null(p);
    n = fread(out, 1, sizeof out - 1, p);
    out[n] = '\0';
    pclose(p);
    assert_string_equal(out, expected);
}

static void test_sqlite_shell(void **state)
{
    char command[8192];

    (void)state;
    if (system("command -v sqlite3 >/dev/null") != 0) {
        skip();
    }
    snprintf(command, sizeof command,
             "printf '.load %s\\n.open %s/app.db\\nCREATE TABLE t(a);\\n"
             "INSERT INTO t VALUES(42);\\nSELECT * FROM t;\\n"
             "SELECT flotilla_leader();\\n' | sqlite3 2>&1", so, node);
    shell(command, "42\n127.0.0.1:9001\n");
    snprintf(command, sizeof command,
             "sqlite3 %s/app.db 'SELECT a FROM t'", node);
    shell(command, "42\n");
}

static void test_python(void **state)
{
    char command[9000];

    (void)state;
    if (access("/usr/bin/python3", X_OK) != 0) {
        skip();
    }
    snprintf(command, sizeof command,
             "/usr/bin/python3 -c '\n"
             "import sqlite3\n"
             "m = sqlite3.connect(\":memory:\")\n"
             "m.enable_load_extension(True)\n"
             "m.load_extension(\"%s\")\n"
             "m.close()\n"
             "d = sqlite3.connect(\"%s/app.db\")\n"
             "with d:\n"
             "    d.execute(\"CREATE TABLE t(a)\")\n"
             "    d.executemany(\"INSERT INTO t VALUES(?)\", [(1,),(2,)])\n"
             "print(d.execute(\"SELECT sum(a) FROM t\").fetchone()[0])\n"
             "' 2>&1", so, node);
    shell(command, "3\n");
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        EXT_TEST(test_pass_through), EXT_TEST(test_names), EXT_TEST(test_load_twice),
        EXT_TEST(test_load_another_copy), EXT_TEST(test_load_after_shutdown),
        EXT_TEST(test_missing_routine),
        EXT_TEST(test_join_unused), EXT_TEST(test_join_after_reading), EXT_TEST(test_join_new),
        EXT_TEST(test_join_keeps_its_busy_handler_in_time), EXT_TEST(test_cannot_join),
        EXT_TEST(test_unseen), EXT_TEST(test_sqlite_shell), EXT_TEST(test_python),
    };

    ext_main(argc, argv);
    choose_by_kind();
    return cmocka_run_group_tests(tests, group_setup, group_teardown);
}
