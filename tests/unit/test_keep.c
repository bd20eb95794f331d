/* A copy that is set aside: whole, durable, under a name of its own, or not there. */
#define _GNU_SOURCE
#include <dirent.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>
#include <sqlite3.h>
#include <xxhash.h>

#include "lib/base/error.h"
#include "lib/replica/replica.h"

/* ---- Fixture --------------------------------------------------------------------- */

static int set_up(void **state)
{
    const char *tmp = getenv("TMPDIR");
    char *dir = malloc(300);

    assert_non_null(dir);
    snprintf(dir, 300, "%s/flotilla-keep-XXXXXX", tmp != NULL ? tmp : "/tmp");
    assert_non_null(mkdtemp(dir));
    *state = dir;
    return 0;
}

static int tear_down(void **state)
{
    char command[400];

    snprintf(command, sizeof command, "rm -rf '%s'", (char *)*state);
    assert_int_equal(system(command), 0);
    free(*state);
    return 0;
}

/* ---- Helpers --------------------------------------------------------------------- */

static sqlite3 *open_file(const char *dir, const char *file)
{
    char path[600];
    sqlite3 *db;

    snprintf(path, sizeof path, "%s/%s", dir, file);
    assert_int_equal(sqlite3_open_v2(path, &db, SQLITE_OPEN_READWRITE |
                                                    SQLITE_OPEN_CREATE,
                                     "unix"),
                     SQLITE_OK);
    return db;
}

static void exec_ok(sqlite3 *db, const char *sql)
{
    if (sqlite3_exec(db, sql, NULL, NULL, NULL) != SQLITE_OK) {
        fail_msg("%s: %s", sql, sqlite3_errmsg(db));
    }
}

static int rows_in(const char *dir, const char *file)
{
    sqlite3 *db = open_file(dir, file);
    sqlite3_stmt *q;
    int n;

    assert_int_equal(sqlite3_prepare_v2(db, "SELECT count(*) FROM t", -1, &q, NULL),
                     SQLITE_OK);
    assert_int_equal(sqlite3_step(q), SQLITE_ROW);
    n = sqlite3_column_int(q, 0);
    sqlite3_finalize(q);
    sqlite3_close(db);
    return n;
}

static unsigned count_kept(const char *dir)
{
    DIR *d = opendir(dir);
    struct dirent *e;
    unsigned n = 0;

    assert_non_null(d);
    while ((e = readdir(d)) != NULL) {
        n += strstr(e->d_name, ".kept-") != NULL;
    }
    closedir(d);
    return n;
}

static void write_file(const char *dir, const char *file, const char *text)
{
    char path[600];
    FILE *f;

    snprintf(path, sizeof path, "%s/%s", dir, file);
    f = fopen(path, "w");
    assert_non_null(f);
    assert_true(fputs(text, f) >= 0);
    assert_int_equal(fclose(f), 0);
}

static void assert_text(const char *dir, const char *file, const char *text)
{
    char path[600], found[100] = "";
    FILE *f;

    snprintf(path, sizeof path, "%s/%s", dir, file);
    f = fopen(path, "r");
    assert_non_null(f);
    assert_non_null(fgets(found, sizeof found, f));
    fclose(f);
    assert_string_equal(found, text);
}

/* ---- Tests ----------------------------------------------------------------------- */

/* What was committed is in it, also from the WAL, and what was not is not; two copies
 * within a second are two files. */
static void test_has_what_was_committed(void **state)
{
    const char *dir = *state;
    char first[100], second[100];
    sqlite3 *db = open_file(dir, "app.db");

    exec_ok(db, "PRAGMA journal_mode=WAL; PRAGMA wal_autocheckpoint=0;"
                "CREATE TABLE t(a); INSERT INTO t VALUES (1), (2)");
    exec_ok(db, "BEGIN; INSERT INTO t VALUES (3)");
    assert_int_equal(replica_keep(dir, "app", first, sizeof first), FLO_OK);
    exec_ok(db, "COMMIT");
    assert_int_equal(replica_keep(dir, "app", second, sizeof second), FLO_OK);
    assert_string_not_equal(first, second);
    assert_int_equal(strncmp(first, "app.db.kept-2", 13), 0);
    assert_int_equal(count_kept(dir), 2);
    assert_int_equal(rows_in(dir, first), 2);
    assert_int_equal(rows_in(dir, second), 3);
    sqlite3_close(db);
}

/* The daemon has the replica open, and keeps its locks. */
static void test_beside_an_open_replica(void **state)
{
    const char *dir = *state;
    struct replica r;
    char kept[100];
    sqlite3 *db = open_file(dir, "app.db");

    exec_ok(db, "CREATE TABLE t(a); INSERT INTO t VALUES (1)");
    assert_int_equal(replica_open(&r, dir, "app", 1000), FLO_OK);
    assert_int_equal(replica_keep(dir, "app", kept, sizeof kept), FLO_OK);
    assert_int_equal(rows_in(dir, kept), 1);
    assert_int_equal(sqlite3_exec(db, "INSERT INTO t VALUES (2)", NULL, NULL, NULL),
                     SQLITE_BUSY);
    replica_close(&r);
    sqlite3_close(db);
}

/* It may still be worth something to somebody who knows what it is. */
static void test_what_sqlite_cannot_read_is_copied_as_it_is(void **state)
{
    const char *dir = *state;
    char kept[100], wal[110];

    write_file(dir, "app.db", "encrypted, or torn");
    write_file(dir, "app.db-wal", "its WAL");
    assert_int_equal(replica_keep(dir, "app", kept, sizeof kept), FLO_OK);
    assert_text(dir, kept, "encrypted, or torn");
    snprintf(wal, sizeof wal, "%s-wal", kept);
    assert_text(dir, wal, "its WAL");
}

static void test_nothing_is_left_when_it_does_not_fit(void **state)
{
    const char *dir = *state;
    struct rlimit was, small;
    char kept[100] = "";
    sqlite3 *db = open_file(dir, "app.db");

    exec_ok(db, "CREATE TABLE t(a); INSERT INTO t VALUES (zeroblob(3000000))");
    assert_int_equal(getrlimit(RLIMIT_FSIZE, &was), 0);
    small = (struct rlimit){1 << 20, was.rlim_max};
    signal(SIGXFSZ, SIG_IGN);
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &small), 0);
    assert_int_equal(replica_keep(dir, "app", kept, sizeof kept), FLO_FULL);
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &was), 0);
    assert_string_equal(kept, "");
    assert_int_equal(count_kept(dir), 0);
    assert_int_equal(replica_keep(dir, "app", kept, sizeof kept), FLO_OK);
    assert_int_equal(rows_in(dir, kept), 1);
    sqlite3_close(db);
}

/* What the position file is like when the machine goes down with the replica open, and
 * starts again; or, closed, is only started again. */
static void reboot(const char *dir, struct replica *r, bool closed)
{
    char path[600];
    uint8_t head[4096];
    uint64_t check;
    FILE *f;

    snprintf(path, sizeof path, "%s/app.db-pos", dir);
    if (closed) {
        replica_close(r);
    }
    f = fopen(path, "r+");
    assert_non_null(f);
    assert_int_equal(fread(head, 1, sizeof head, f), sizeof head);
    replica_close(r);
    head[8] ^= 1; /* the boot id, and the check of the 24 bytes up to its end */
    check = XXH3_64bits_withSeed(head, 24, 1);
    memcpy(head + 24, &check, 8);
    assert_int_equal(fseek(f, 0, SEEK_SET), 0);
    assert_int_equal(fwrite(head, 1, sizeof head, f), sizeof head);
    assert_int_equal(fclose(f), 0);
}

/* Content that nobody knows is somebody's, unless it was the cluster's until the machine
 * went down. */
static void test_what_a_crash_explains_is_not_foreign(void **state)
{
    static const struct
    {
        bool clusters, closed, foreign;
    } cases[] = {{true, false, false}, {true, true, true}, {false, false, true}};
    const char *dir = *state;

    for (unsigned i = 0; i < 3; i++) {
        char path[600];
        struct replica r;
        sqlite3 *db = open_file(dir, "app.db");

        exec_ok(db, "DROP TABLE IF EXISTS t; CREATE TABLE t(a);"
                    "INSERT INTO t VALUES (randomblob(100))");
        assert_int_equal(replica_open(&r, dir, "app", 1000), FLO_OK);
        if (cases[i].clusters) {
            assert_int_equal(
                replica_identify(&r, (struct position){1, r.position.checksum}),
                FLO_OK);
        }
        reboot(dir, &r, cases[i].closed);
        exec_ok(db, "INSERT INTO t VALUES (randomblob(100))");
        sqlite3_close(db);
        assert_int_equal(replica_open(&r, dir, "app", 1000), FLO_OK);
        assert_int_equal(r.state, REPLICA_SUSPECT);
        assert_int_equal(r.foreign, cases[i].foreign);
        replica_close(&r);
        snprintf(path, sizeof path, "%s/app.db-pos", dir);
        assert_int_equal(unlink(path), 0);
    }
}

static void test_nothing_to_keep(void **state)
{
    const char *dir = *state;
    char kept[100];

    assert_int_equal(replica_keep(dir, "app", kept, sizeof kept), FLO_NOTFOUND);
    write_file(dir, "app.db", "");
    assert_int_equal(replica_keep(dir, "app", kept, sizeof kept), FLO_NOTFOUND);
    assert_int_equal(replica_keep(dir, "../app", kept, sizeof kept), FLO_INVALID);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_has_what_was_committed, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_beside_an_open_replica, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(
            test_what_sqlite_cannot_read_is_copied_as_it_is, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_nothing_is_left_when_it_does_not_fit,
                                        set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_what_a_crash_explains_is_not_foreign,
                                        set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_nothing_to_keep, set_up, tear_down)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
