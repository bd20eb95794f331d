/* The files of a database, found changed, left over, or gone. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/replica/replica.h"
#include "lib/base/sigbus.h"
#include "daemon/recover_db.h"
#include "tests/unit/commits.h"

static void sqlite(const struct fixture *f, const char *sql)
{
    char path[64];
    sqlite3 *other;

    snprintf(path, sizeof path, "%s/app.db", f->dir);
    assert_int_equal(sqlite3_open(path, &other), SQLITE_OK);
    assert_int_equal(sqlite3_exec(other, sql, NULL, NULL, NULL), SQLITE_OK);
    assert_int_equal(sqlite3_close(other), SQLITE_OK);
}

/* However often it is opened, and changed, it is known what it had been: the log may have
 * more, which is lost if the log follows it. */
static void test_changed_while_closed(void **state)
{
    struct fixture *f = *state;
    struct position first;

    commit_first(f->db);
    run_all(f->db);
    first = f->db->fsm;
    for (int i = 1; i < 5; i++) {
        end_db(f->db);
        if (i != 2) {
            sqlite(f, i == 1 ? "PRAGMA user_version = 1" : "CREATE TABLE IF NOT EXISTS t(a)");
        }
        assert_int_equal(db_create_at(f->n, "app", (struct life){0, LIFE_AT_LATEST}, &f->db), FLO_OK);
        run_all(f->db);
        assert_int_equal(f->db->state, DB_IS_SUSPECT);
        db_restored(f->db, first, 1, 4096);
        assert_int_equal(db_lacks(f->db), 0);
        db_restored(f->db, (struct position){3, 0x1234}, 1, 4096);
        assert_int_equal(db_lacks(f->db), 2);
    }
}

/* A database that is dropped while it is closed leaves no file. */
static void test_dropped_while_closed(void **state)
{
    struct fixture *f = *state;
    char path[64];
    struct db *db;

    assert_int_equal(db_create_at(f->n, "other", (struct life){0, LIFE_AT_LATEST}, &db), FLO_OK);
    run_all(db);
    snprintf(path, sizeof path, "%s/other.db", f->dir);
    assert_int_equal(access(path, F_OK), 0);
    close_files(db);
    db_drop(db);
    end_db(db);
    assert_int_not_equal(access(path, F_OK), 0);
}

/* With one transaction, made by the CREATE of that index; and closed again. */
static void leave_files(struct fixture *f, uint64_t created)
{
    struct db *db;

    assert_int_equal(db_create_at(f->n, "other", (struct life){created, 1}, &db), FLO_OK);
    run_all(db);
    commit_first(db);
    run_all(db);
    assert_int_equal(db->applied.txid, 1);
    end_db(db);
}

/* Dropped while this node was away, and made again: nothing of the old one is taken for
 * the new one's. */
static void test_files_of_an_earlier_database(void **state)
{
    struct fixture *f = *state;
    struct db *db;

    leave_files(f, 5);
    assert_int_equal(db_create_at(f->n, "other", (struct life){9, 1}, &db), FLO_OK);
    run_all(db);
    assert_int_equal(db->state, DB_IS_GOOD);
    assert_int_equal(db->applied.txid, 0);
    end_db(db);
}

/* After a restore, another history has a CREATE at the same index. No other node may have the files. */
static void test_files_of_a_rival_database(void **state)
{
    struct fixture *f = *state;
    struct db *db;
    struct salvage plan;
    char command[128];

    leave_files(f, 5);
    salvage_plan(&plan, f->n, &(struct chain){.name = "other", .life = {5, 1}});
    assert_false(plan.replaces_files);
    salvage_plan(&plan, f->n, &(struct chain){.name = "other", .life = {5, 2}});
    assert_true(plan.replaces_files);
    assert_int_equal(db_create_at(f->n, "other", (struct life){5, 0}, &db), FLO_OK); /* no term, no proof */
    run_all(db);
    assert_int_equal(db->applied.txid, 1);
    end_db(db);
    assert_int_equal(db_create_at(f->n, "other", (struct life){5, 2}, &db), FLO_OK);
    run_all(db);
    assert_int_equal(db->state, DB_IS_GOOD);
    assert_int_equal(db->applied.txid, 0);
    snprintf(command, sizeof command, "ls %s/other.db.kept-* >/dev/null", f->dir);
    assert_int_equal(system(command), 0);
    end_db(db);
}

/* A log that is replayed comes to the CREATE and the DROP of an earlier database first. */
static void test_files_of_a_later_database(void **state)
{
    struct fixture *f = *state;
    struct db *earlier, *later;

    leave_files(f, 9);
    assert_int_equal(db_create_at(f->n, "other", (struct life){5, 1}, &earlier), FLO_OK);
    run_all(earlier);
    assert_int_equal(earlier->state, DB_IS_OPENING);
    db_drop(earlier);
    assert_int_equal(db_create_at(f->n, "other", (struct life){9, 1}, &later), FLO_OK);
    run_all(later);
    assert_int_equal(later->state, DB_IS_OPENING); /* until the first is done */
    end_db(earlier);
    db_retry(later);
    run_all(later);
    assert_int_equal(later->state, DB_IS_GOOD);
    assert_int_equal(later->applied.txid, 1);
    end_db(later);
}

/* What is deleted is put back out of what is open; and what somebody put in its place is
 * set aside. */
static void test_removed_files_are_put_back(void **state)
{
    static const char *const commands[] = {
        "rm app.db", "rm app.db*", "rm app.db-wal", "rm app.db-fence",
        "mkdir away && mv app.db* away", "cp app.db x && mv x app.db"};
    struct fixture *f = *state;
    struct db *db = f->db;
    struct position p;
    char command[128];

    commit_first(db);
    run_all(db);
    p = db->applied;
    for (size_t i = 0; i < sizeof commands / sizeof commands[0]; i++) {
        snprintf(command, sizeof command, "cd %s && %s", f->dir, commands[i]);
        assert_int_equal(system(command), 0);
        db->files.look_at = 0;
        db_retry(db);
        run_all(db);
        assert_true(db->files.displaced);
        db_retry(db);
        run_all(db);
        assert_false(db->files.displaced);
        assert_int_equal(db->state, DB_IS_GOOD);
        assert_true(position_equal(db->applied, p));
        assert_true(replica_in_place(&db->replica));
    }
    snprintf(command, sizeof command, "test $(ls %s | grep -c kept) = 1", f->dir);
    assert_int_equal(system(command), 0);
}

/* What is written over in place, and still in the WAL, comes back from there. */
static void test_overwritten_files(void **state)
{
    static const char *const commands[] = {
        "touch app.db", "head -c 9000 /dev/zero > app.db", "truncate -s 0 app.db",
        "cat app.db-wal > app.db-pos", "echo nonsense > app.db-fence"};
    struct fixture *f = *state;
    struct db *db = f->db;
    struct position p;
    char command[128];

    sigbus_survive(); /* as the daemon does */
    commit_first(db);
    run_all(db);
    p = db->applied;
    for (size_t i = 0; i < sizeof commands / sizeof commands[0]; i++) {
        bool noticed = false;

        snprintf(command, sizeof command, "cd %s && %s", f->dir, commands[i]);
        assert_int_equal(system(command), 0);
        for (int ticks = 0; ticks < 5; ticks++) {
            db->files.look_at = db->files.written_at = 0;
            db_retry(db);
            run_all(db);
            noticed |= db->files.overwritten;
        }
        assert_int_equal(noticed, i > 0);
        assert_int_equal(db->state, DB_IS_GOOD);
        assert_true(position_equal(db->applied, p));
    }
    snprintf(command, sizeof command, "test $(ls %s | grep -c kept) = 1", f->dir);
    assert_int_equal(system(command), 0);
}

int main(void)
{
#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        T(test_changed_while_closed),
        T(test_dropped_while_closed),
        T(test_files_of_an_earlier_database),
        T(test_files_of_a_rival_database),
        T(test_files_of_a_later_database),
        T(test_removed_files_are_put_back),
        T(test_overwritten_files),
    };
#undef T

    return cmocka_run_group_tests(tests, NULL, NULL);
}
