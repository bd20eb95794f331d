/* Who may use a replica, and when (daemon/db/db_owner.h). Each property is checked in every
 * situation that the rules can tell apart. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <signal.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include "daemon/db/db.h"

/* ======== fixture ============================================================== */

#define STATES (DB_IS_DROPPED + 1)

static struct db db;

static unsigned next_digit(unsigned *number, unsigned base)
{
    unsigned digit = *number % base;

    *number /= base;
    return digit;
}

/* Put db into this one of the situations; false when there are no more. */
static bool situation(unsigned number)
{
    static struct db_record record;

    db.state = next_digit(&number, STATES);
    db.use.owner = next_digit(&number, DB_OWNERS);
    db.use.n_readers = next_digit(&number, 3);
    db.use.checkpointing = db.use.n_readers == 2;
    db.pending.head = next_digit(&number, 2) != 0 ? &record : NULL;
    db.files.displaced = next_digit(&number, 2) != 0;
    db.rest.is_due = next_digit(&number, 2) != 0;
    return number == 0;
}

/* ======== helpers ============================================================== */

static void unused(enum db_state state)
{
    (void)situation(0);
    db.state = state;
}

static bool replaces_files(enum db_owner reason)
{
    return reason == DB_FOR_LOG_RESET || reason == DB_FOR_RESYNC || reason == DB_FOR_REOPEN ||
           reason == DB_FOR_RESTORE || reason == DB_FOR_LET_GO || reason == DB_FOR_REST ||
           reason == DB_FOR_SLEEP || reason == DB_FOR_END;
}

static bool aborts(void (*misuse)(void))
{
    pid_t pid = fork();
    int status;

    if (pid == 0) {
        setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0});
        (void)signal(SIGABRT, SIG_DFL);
        close(STDERR_FILENO);
        misuse();
        _exit(0);
    }
    assert_int_equal(waitpid(pid, &status, 0), pid);
    return WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT;
}

/* ======== tests ================================================================ */

/* A claim succeeds only where there is no owner, as db_may_claim said; a refusal changes nothing.
 * Every reason succeeds somewhere. */
static void test_one_owner(void **state)
{
    (void)state;
    for (enum db_owner reason = DB_FOR_WRITER; reason < DB_OWNERS; reason++) {
        unsigned granted = 0;

        for (unsigned i = 0; situation(i); i++) {
            enum db_owner before = db.use.owner;
            bool may = db_may_claim(&db, reason);

            assert_int_equal(db_claim(&db, reason), may);
            assert_int_equal(db.use.owner, may ? reason : before);
            if (may) {
                assert_int_equal(before, DB_NOBODY);
                db_done(&db, reason);
                assert_int_equal(db.use.owner, DB_NOBODY);
                granted++;
            }
        }
        assert_true(granted > 0);
    }
}

/* A writer needs a good replica that has applied everything, and waits for nothing else. */
static void test_writer(void **state)
{
    (void)state;
    for (unsigned i = 0; situation(i); i++) {
        bool idle = db.state == DB_IS_GOOD && db.use.owner == DB_NOBODY;

        assert_int_equal(db_is_idle(&db), idle);
        assert_int_equal(db_may_claim(&db, DB_FOR_WRITER), idle && db.pending.head == NULL);
    }
}

/* Neither readers nor a drain hold up applying; removed files do, and are not closed either. */
static void test_apply_and_removed_files(void **state)
{
    (void)state;
    for (unsigned i = 0; situation(i); i++) {
        if (db_is_idle(&db)) {
            assert_int_equal(db_may_claim(&db, DB_FOR_APPLY), !db.files.displaced);
            assert_int_equal(db_may_claim(&db, DB_FOR_REST), !db.files.displaced && db.use.n_readers == 0);
            assert_int_equal(db_may_claim(&db, DB_FOR_RESTORE), db.use.n_readers == 0);
        }
    }
}

/* Files are never closed or replaced under a reader, whichever of the two comes first. A view
 * may come second, since the worker opens it after the owner's job. */
static void test_files_stay_under_readers(void **state)
{
    (void)state;
    for (unsigned i = 0; situation(i); i++) {
        for (enum db_owner reason = DB_FOR_WRITER; reason < DB_OWNERS; reason++) {
            assert_false(replaces_files(reason) && db.use.n_readers > 0 && db_may_claim(&db, reason));
        }
        assert_true(db_may_read(&db, DB_READER_VIEW));
        for (enum db_reader kind = DB_READER_SYNC; kind < DB_READERS; kind++) {
            assert_false(db_may_read(&db, kind) &&
                         (replaces_files(db.use.owner) || db.state != DB_IS_GOOD));
        }
    }
}

/* Content goes into raft's log only when nothing that the log has is still pending. */
static void test_log_gets_the_newest(void **state)
{
    (void)state;
    for (unsigned i = 0; situation(i); i++) {
        if (db.pending.head != NULL) {
            assert_false(db_may_claim(&db, DB_FOR_SEED));
            assert_false(db_may_claim(&db, DB_FOR_LOG_RESET));
        }
    }
}

/* A desynced replica can only be resynced, a dropped one only ended; and no other can be. */
static void test_states(void **state)
{
    (void)state;
    for (unsigned i = 0; situation(i); i++) {
        for (enum db_owner reason = DB_FOR_WRITER; reason < DB_OWNERS; reason++) {
            if (db_may_claim(&db, reason)) {
                assert_int_equal(db.state == DB_IS_DESYNCED, reason == DB_FOR_RESYNC);
                assert_int_equal(db.state == DB_IS_DROPPED, reason == DB_FOR_END);
                assert_int_equal(db.state == DB_IS_OPENING,
                                 reason == DB_FOR_OPEN || reason == DB_FOR_LET_GO);
                assert_true(db.state != DB_IS_CLOSED && db.state != DB_IS_RESYNCING);
            }
        }
    }
}

/* While the WAL is copied or restarted, neither begins again, nor does a sync or a page check.
 * A replica that is to be closed begins neither, but is still synced. */
static void test_one_checkpoint(void **state)
{
    (void)state;
    for (unsigned i = 0; situation(i); i++) {
        bool busy = db.use.checkpointing || db.use.owner == DB_FOR_WAL_RESTART;
        bool may = db.state == DB_IS_GOOD && !replaces_files(db.use.owner) && !busy;

        assert_int_equal(db_may_read(&db, DB_READER_SYNC), may);
        assert_int_equal(db_may_read(&db, DB_READER_PAGE_CHECK), may);
        assert_int_equal(db_may_read(&db, DB_READER_CHECKPOINT), may && !db.rest.is_due);
        assert_int_equal(db_may_claim(&db, DB_FOR_WAL_RESTART),
                         db_is_idle(&db) && !busy && !db.rest.is_due);
    }
}

/* Each reader counts until its own end. */
static void test_readers_are_counted(void **state)
{
    (void)state;
    unused(DB_IS_GOOD);
    db_read_begin(&db, DB_READER_SYNC);
    db_read_begin(&db, DB_READER_CHECKPOINT);
    db_read_begin(&db, DB_READER_VIEW);
    db_read_end(&db, DB_READER_SYNC);
    assert_false(db_may_claim(&db, DB_FOR_WAL_RESTART));
    db_read_end(&db, DB_READER_CHECKPOINT);
    assert_true(db_may_claim(&db, DB_FOR_WAL_RESTART));
    assert_false(db_may_claim(&db, DB_FOR_REST));
    db_read_end(&db, DB_READER_VIEW);
    assert_true(db_may_claim(&db, DB_FOR_REST));
}

static void done_by_another(void)
{
    (void)db_claim(&db, DB_FOR_WRITER);
    db_done(&db, DB_FOR_APPLY);
}

static void end_without_begin(void)
{
    db_read_end(&db, DB_READER_VIEW);
}

static void begin_unasked(void)
{
    (void)db_claim(&db, DB_FOR_RESTORE);
    db_read_begin(&db, DB_READER_SYNC);
}

/* A caller that breaks the rules stops the node. */
static void test_misuse(void **state)
{
    (void)state;
    unused(DB_IS_GOOD);
    assert_true(aborts(done_by_another));
    assert_true(aborts(end_without_begin));
    assert_true(aborts(begin_unasked));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_one_owner),
        cmocka_unit_test(test_writer),
        cmocka_unit_test(test_apply_and_removed_files),
        cmocka_unit_test(test_files_stay_under_readers),
        cmocka_unit_test(test_log_gets_the_newest),
        cmocka_unit_test(test_states),
        cmocka_unit_test(test_one_checkpoint),
        cmocka_unit_test(test_readers_are_counted),
        cmocka_unit_test(test_misuse),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
