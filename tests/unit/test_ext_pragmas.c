/* PRAGMAs that change how SQLite writes a file, on a connection with a replicated database.
 *
 * Each one, with each kind of main database, before the replicated one is attached, after
 * it, and in its transactions: what the application was told is what everybody finds
 * there. No PRAGMA here is an excuse for an error: plain SQLite does the same without one. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>
#include <sqlite3.h>

#include "tests/unit/ext_fixture.h"

/* Some have a schema's name: %s. The others are about all, or about main. */
static const char *const pragmas[] = {
    "PRAGMA journal_mode=delete",
    "PRAGMA journal_mode=truncate",
    "PRAGMA journal_mode=persist",
    "PRAGMA journal_mode=memory",
    "PRAGMA journal_mode=off",
    "PRAGMA journal_mode=wal",
    "PRAGMA %s.journal_mode=persist",
    "PRAGMA locking_mode=exclusive",
    "PRAGMA %s.locking_mode=exclusive",
    "PRAGMA locking_mode=exclusive; PRAGMA locking_mode=normal",
    "PRAGMA locking_mode=exclusive; PRAGMA journal_mode=persist",
    "PRAGMA journal_mode=persist; PRAGMA %s.journal_size_limit=0",
    "PRAGMA journal_mode=persist; PRAGMA %s.journal_size_limit=100",
    "PRAGMA synchronous=extra; PRAGMA fullfsync=1",
    "PRAGMA synchronous=off",
    "PRAGMA wal_autocheckpoint=1",
    "PRAGMA wal_checkpoint=truncate",
    "PRAGMA mmap_size=1000000",
    "PRAGMA cache_spill=1; PRAGMA cache_size=1",
    "PRAGMA auto_vacuum=full",
    "PRAGMA %s.page_size=8192",
    "PRAGMA secure_delete=on",
};
#define N_PRAGMAS (sizeof pragmas / sizeof *pragmas)

/* When the PRAGMA comes. */
enum moment { BEFORE_ATTACH, AFTER_ATTACH, AFTER_READ, AFTER_WRITE, N_MOMENTS };

struct life
{
    sqlite3 *db;
    const char *schema; /* of the database that is looked at */
    const char *pragma;
    enum moment moment;
    char about[256]; /* for a failure */
};

/* ---- One connection ------------------------------------------------------------------- */

/* %s in the text is the schema. */
static void does(struct life *l, const char *text)
{
    char *sql = sqlite3_mprintf(text, l->schema), *error = NULL;

    if (sqlite3_exec(l->db, sql, NULL, NULL, &error) != SQLITE_OK) {
        fail_msg("%s: %s: %s (%d)", l->about, sql, error, sqlite3_extended_errcode(l->db));
    }
    sqlite3_free(sql);
}

/* Whether SQLite obeys is not asked here. */
static void sets(struct life *l, enum moment moment)
{
    char *sql = sqlite3_mprintf(l->pragma, l->schema);

    if (l->moment == moment) {
        sqlite3_exec(l->db, sql, NULL, NULL, NULL);
    }
    sqlite3_free(sql);
}

static void writes(struct life *l)
{
    sets(l, AFTER_ATTACH);
    does(l, l->moment == AFTER_WRITE ? "BEGIN EXCLUSIVE" : "BEGIN");
    does(l, "SELECT count(*) FROM %s.sqlite_schema");
    sets(l, AFTER_READ);
    does(l, "CREATE TABLE IF NOT EXISTS %s.t(a)");
    sets(l, AFTER_WRITE);
    does(l, "INSERT INTO %s.t VALUES(1); COMMIT");
    does(l, "INSERT INTO %s.t VALUES(2)");
    does(l, "BEGIN IMMEDIATE; INSERT INTO %s.t VALUES(4); COMMIT");
}

/* ---- The replicated database ---------------------------------------------------------- */

static void found(struct life *l, sqlite3 *other, int sum)
{
    int n = number(other, "SELECT sum(a) FROM t");

    if (n != sum) {
        fail_msg("%s: the rows' sum is %d, not %d", l->about, n, sum);
    }
}

/* It shares the database with others, whatever it was asked for. */
static void shares(struct life *l, const char *name)
{
    sqlite3 *other = open_flags(name, SQLITE_OPEN_READWRITE);

    found(l, other, 7);
    ok(other, "INSERT INTO t VALUES(8)");
    does(l, "INSERT INTO %s.t VALUES(16)");
    does(l, "BEGIN; INSERT INTO %s.t VALUES(1000); ROLLBACK");
    found(l, other, 31);
    assert_string_equal(text_of(other, "PRAGMA integrity_check"), "ok");
    sqlite3_close(other);
}

static void modes_stay(struct life *l)
{
    char sql[64];

    snprintf(sql, sizeof sql, "PRAGMA %s.journal_mode", l->schema);
    assert_string_equal(text_of(l->db, sql), "wal");
    snprintf(sql, sizeof sql, "PRAGMA %s.locking_mode", l->schema);
    assert_string_equal(text_of(l->db, sql), "normal");
}

/* ---- All of them ------------------------------------------------------------------------ */

/* The main database is this one, or a local one: a file or memory. */
static void begins(struct life *l, const char *path, bool in_memory)
{
    bool attached = strcmp(l->schema, "main") != 0;
    char local[128], sql[512];

    snprintf(local, sizeof local, "%s/local", top);
    assert_int_equal(sqlite3_open(!attached ? path : in_memory ? ":memory:" : local, &l->db),
                     SQLITE_OK);
    sqlite3_busy_timeout(l->db, 10000);
    sets(l, BEFORE_ATTACH);
    if (attached) {
        snprintf(sql, sizeof sql, "ATTACH '%s' AS x", path);
        does(l, sql);
    }
}

/* What SQLite says of its own file is what the application may expect. */
static void lives_plainly(struct life l, int number)
{
    char path[512];

    snprintf(l.about, sizeof l.about, "%s, at moment %d, plain", l.pragma, l.moment);
    snprintf(path, sizeof path, "%s/plain%d", top, number);
    begins(&l, path, true);
    does(&l, "PRAGMA %s.synchronous=off"); /* to save time */
    writes(&l);
    sqlite3_close(l.db);
}

static void lives_replicated(struct life l, const char *name, bool in_memory)
{
    char path[512];

    snprintf(l.about, sizeof l.about, "%s, at moment %d, in %s, main is %s", l.pragma, l.moment,
             name, in_memory ? "memory" : "a file");
    snprintf(path, sizeof path, "%s/%s", node, name);
    begins(&l, path, in_memory);
    writes(&l);
    shares(&l, name);
    modes_stay(&l);
    sqlite3_close(l.db);
}

/* One that is new, and one that has a table. */
static void lives(struct life l, int number)
{
    char name[32];
    sqlite3 *db;

    snprintf(name, sizeof name, "new%d.db", number);
    lives_replicated(l, name, number / N_MOMENTS % 2 == 0);
    snprintf(name, sizeof name, "existing%d.db", number);
    db = open_flags(name, SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE);
    ok(db, "CREATE TABLE t(a)");
    sqlite3_close(db);
    lives_replicated(l, name, number / N_MOMENTS % 2 != 0);
}

static void all_live(const char *schema, void (*live)(struct life, int))
{
    int number = 0;

    for (size_t i = 0; i < N_PRAGMAS; i++) {
        for (int moment = 0; moment < N_MOMENTS; moment++) {
            live((struct life){.schema = schema, .pragma = pragmas[i], .moment = moment},
                 number++);
        }
    }
}

static void test_plain(void **state)
{
    (void)state;
    all_live("x", lives_plainly);
}

/* With journal_mode=persist SQLite ends a journal with zeros, which are not a new one's header. */
static void test_attached(void **state)
{
    (void)state;
    all_live("x", lives);
}

static void test_main(void **state)
{
    (void)state;
    all_live("main", lives);
}

/* ---- Where SQLite does not run a statement again ------------------------------------------- */

static sqlite3 *memory_with_x(const char *name)
{
    struct life l = {.schema = "x", .pragma = "", .moment = N_MOMENTS};
    char path[512];

    snprintf(path, sizeof path, "%s/%s", node, name);
    begins(&l, path, true);
    return l.db;
}

static void test_backup_into_it(void **state)
{
    sqlite3 *other = app_with_rows(1), *db = memory_with_x("app.db"), *from;
    sqlite3_backup *b;

    (void)state;
    assert_int_equal(sqlite3_open(":memory:", &from), SQLITE_OK);
    ok(from, "CREATE TABLE t(a INTEGER PRIMARY KEY, b); INSERT INTO t VALUES(1, 1), (2, 2)");
    ok(db, "PRAGMA locking_mode=exclusive");
    b = sqlite3_backup_init(db, "x", from, "main");
    assert_int_equal(sqlite3_backup_step(b, -1), SQLITE_DONE);
    assert_int_equal(sqlite3_backup_finish(b), SQLITE_OK);
    assert_usable(other, 2);
    sqlite3_close(from);
    sqlite3_close(db);
    sqlite3_close(other);
}

/* It locked the file, wrote nothing, and never unlocks it by itself. */
static void test_rolled_back(void **state)
{
    sqlite3 *db = memory_with_x("app.db"), *other;

    (void)state;
    ok(db, "BEGIN EXCLUSIVE; PRAGMA locking_mode=exclusive; ROLLBACK");
    other = app_with_rows(1);
    assert_int_equal(number(db, "SELECT count(*) FROM x.t"), 1);
    ok(db, "INSERT INTO x.t(b) VALUES(2)");
    assert_usable(other, 2);
    sqlite3_close(db);
    sqlite3_close(other);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        EXT_TEST(test_plain), EXT_TEST(test_attached), EXT_TEST(test_main),
        EXT_TEST(test_backup_into_it), EXT_TEST(test_rolled_back),
    };

    ext_main(argc, argv);
    return cmocka_run_group_tests(tests, group_setup, group_teardown);
}
