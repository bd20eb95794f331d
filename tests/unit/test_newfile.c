/* When a file that others are making or copying is finished. */
#define _GNU_SOURCE
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>
#include <sqlite3.h>

#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "lib/directory/newfile.h"
#include "lib/replica/replica.h"

#define LIMIT_MS 5000

/* ---- Fixture --------------------------------------------------------------------- */

static int set_up(void **state)
{
    const char *tmp = getenv("TMPDIR");
    char *dir = malloc(300);

    assert_non_null(dir);
    snprintf(dir, 300, "%s/flotilla-newfile-XXXXXX", tmp != NULL ? tmp : "/tmp");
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

static void path_of(const char *dir, const char *name, char path[400])
{
    snprintf(path, 400, "%s/%s.db", dir, name);
}

static void make(const char *dir, const char *name)
{
    char path[400];
    sqlite3 *db;

    path_of(dir, name, path);
    assert_int_equal(sqlite3_open(path, &db), SQLITE_OK);
    assert_int_equal(sqlite3_exec(db, "CREATE TABLE t(b);"
                                      "INSERT INTO t VALUES (randomblob(100000))",
                                  NULL, NULL, NULL),
                     SQLITE_OK);
    sqlite3_close(db);
}

/* Ask until it is no more "being written", or the limit. */
static int settled(const char *dir, const char *name, const char **why)
{
    int64_t start = uptime_ms();
    int rc = newfile_look(dir, name, false, why);

    while (rc == FLO_BUSY && strcmp(*why, "being written") == 0 &&
           uptime_ms() - start < LIMIT_MS) {
        usleep(10000);
        rc = newfile_look(dir, name, false, why);
    }
    return rc;
}

/* ---- Tests ----------------------------------------------------------------------- */

static void test_when_it_was_left_alone_for_a_while(void **state)
{
    const char *why = "";
    int64_t start;

    make(*state, "app");
    start = uptime_ms();
    assert_int_equal(newfile_look(*state, "app", false, &why), FLO_BUSY);
    assert_int_equal(settled(*state, "app", &why), FLO_OK);
    assert_true(uptime_ms() - start >= NEWFILE_QUIET_MS / 2);
}

/* Nodes that adopt the same template must agree, and older releases let SQLite change its mode. */
static void test_wal_mode_is_entered_as_sqlite_does_it(void **state)
{
    struct replica by_us, by_sqlite;
    char ours[400], theirs[400], command[900];
    sqlite3 *db;

    make(*state, "ours");
    path_of(*state, "ours", ours);
    path_of(*state, "theirs", theirs);
    snprintf(command, sizeof command, "cp '%s' '%s'", ours, theirs);
    assert_int_equal(system(command), 0);
    assert_int_equal(sqlite3_open(theirs, &db), SQLITE_OK);
    assert_int_equal(sqlite3_exec(db, "PRAGMA journal_mode=WAL", NULL, NULL, NULL), SQLITE_OK);
    sqlite3_close(db);
    assert_int_equal(replica_open(&by_us, *state, "ours", 1000), FLO_OK);
    assert_int_equal(replica_open(&by_sqlite, *state, "theirs", 1000), FLO_OK);
    assert_int_equal(by_us.position.checksum, by_sqlite.position.checksum);
    replica_close(&by_us);
    replica_close(&by_sqlite);
}

/* However long nothing changes: a copy may stand still. */
static void test_not_when_a_part_is_missing(void **state)
{
    const char *why = "";
    char path[400];

    make(*state, "half");
    path_of(*state, "half", path);
    assert_int_equal(truncate(path, 50000), 0);
    assert_int_equal(settled(*state, "half", &why), FLO_BUSY);
    assert_non_null(strstr(why, "incomplete"));
    make(*state, "hollow");
    path_of(*state, "hollow", path);
    assert_int_equal(truncate(path, 8192), 0);
    assert_int_equal(truncate(path, 200000), 0);
    assert_int_equal(settled(*state, "hollow", &why), FLO_BUSY);
    assert_non_null(strstr(why, "incomplete"));
}

static void test_something_else(void **state)
{
    const char *why = "";
    char path[400];
    FILE *f;

    path_of(*state, "notes", path);
    f = fopen(path, "w");
    assert_non_null(f);
    fputs("a list of things", f);
    fclose(f);
    assert_int_equal(settled(*state, "notes", &why), FLO_CORRUPT);
    assert_int_equal(newfile_look(*state, "absent", false, &why), FLO_OK);
}

/* A replica is opened at once, whoever changed it last. */
static void test_the_cluster_s_own(void **state)
{
    struct replica r;
    const char *why = "";

    make(*state, "app");
    assert_int_equal(replica_open(&r, *state, "app", 1000), FLO_OK);
    assert_int_equal(replica_identify(&r, (struct position){1, r.position.checksum}),
                     FLO_OK);
    replica_close(&r);
    assert_int_equal(newfile_look(*state, "app", false, &why), FLO_OK);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_when_it_was_left_alone_for_a_while, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_not_when_a_part_is_missing, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_wal_mode_is_entered_as_sqlite_does_it, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_something_else, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_the_cluster_s_own, set_up, tear_down)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
