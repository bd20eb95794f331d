/* Holding the write lock from a statement's first read, before SQLite asks for it.
 *
 * A statement that is going to share the lock does so in order to read only once. With flotilla_reserve =
 * always, so does the first statement after BEGIN, because a VFS is not told of BEGIN itself. To act as
 * BEGIN IMMEDIATE, that needs two more things:
 *
 *  - Without the lock, the statement must fail. SQLite would retry a refused read lock by itself, so it gets
 *    that lock, but not page 1.
 *  - Its COMMIT must give the lock back although a cursor stays open, and must fail if it has read pending
 *    transactions that are then lost. SQLite tells us only of a write transaction's end, so it is made one.
 *
 * The page cache is emptied for both, so that SQLite comes to us for its pages. */
#include "ext/lock/lock_impl.h"

#include <assert.h>

#include "lib/base/sql_token.h"
#include "ext/host/vdbe.h"
#include "ext/lock/wait_limit.h"

static int wait_for_lock(struct replicated *r)
{
    int64_t started = uptime_ms();
    int rc = lock_attempt_begin(r);

    wait_limit_apply(r);
    if (rc == SQLITE_OK) {
        rc = lock_refuse_at_once(r, false);
    }
    if (rc == SQLITE_OK) {
        rc = failover_refuse_copy(r, lock_wait_unread(r));
    }
    lock_count_wait(r, started);
    return rc;
}

/* Our own tables must be able to say why the last statement has failed. */
static bool acts_as_immediate(struct replicated *r)
{
    return r->reservation.kind == 0 && statement_after_begin(r, RESERVE_ALWAYS) != NULL &&
           !(r->has_failed_ahead && statement_reads_ours_only(*r->pdb));
}

/* Under `flotilla run` the lock's holder may copy the file, for which it needs an exact read mark. There are only
 * four marks, so the writers that wait must not take them. A write may be meant for a temporary table. */
static bool must_wait_unread(struct replicated *r)
{
    bool may_write = run_is_on() && !r->shared && !r->readonly && !r->is_query_only && r->create == NULL;
    sqlite3 *db = may_write && r->pdb != NULL ? *r->pdb : NULL;
    sqlite3_stmt *s = db != NULL && group_has_one_database(db) ? group_running(db) : NULL;
    const char *sql = sqlite3_sql(s);

    if (sql == NULL || sqlite3_stmt_readonly(s) || r->checkpoint.is_running || r->reservation.kind != 0) {
        return false;
    }
    return (sql_is(sql_first_word(sql), "BEGIN") || (sql_changes_rows(sql) && sqlite3_db_readonly(db, "temp") < 0)) &&
           connection_busy_timeout(db) > 0;
}

/* The lock is fresh only as far as clocks are right, so a linearizable read does not rely on it. A statement that
 * commits by itself and returns no rows is no read. */
static int confirm_ahead(struct replicated *r)
{
    bool is_linearizable = r->level == READ_LINEARIZABLE;
    sqlite3_stmt *s = is_linearizable && sqlite3_get_autocommit(*r->pdb) ? group_running(*r->pdb) : NULL;
    bool only_writes = sqlite3_sql(s) != NULL && sql_changes_rows(sqlite3_sql(s)) && sqlite3_column_count(s) == 0;

    return is_linearizable && !only_writes ? lock_confirm_read(r) : SQLITE_OK;
}

bool lock_ahead(struct replicated *r)
{
    if (r->ahead_rc != SQLITE_OK) {
        return false;
    }
    if (acts_as_immediate(r)) {
        r->reservation.state = RESERVATION_IMMEDIATE;
    } else if (!group_expected(r) && !must_wait_unread(r)) {
        return false;
    }
    r->ahead_rc = confirm_ahead(r);
    r->ahead_rc = r->ahead_rc == SQLITE_OK ? wait_for_lock(r) : r->ahead_rc;
    if (r->ahead_rc == SQLITE_OK) {
        r->write = WRITE_PARKED;
    }
    if (r->reservation.state == RESERVATION_IMMEDIATE) {
        r->has_failed_ahead = r->ahead_rc != SQLITE_OK;
        (void)sqlite3_db_release_memory(*r->pdb);
    }
    return r->ahead_rc == SQLITE_OK;
}

/* Inside a transaction BEGIN IMMEDIATE fails, but only after it has made that a write transaction. It needs
 * no page but the first. If SQLite knew that it writes, an interrupt would roll the transaction back. */
static int run_begin(sqlite3 *db)
{
    sqlite3_stmt *s = NULL;
    int rc = sqlite3_prepare_v2(db, "BEGIN IMMEDIATE", -1, &s, NULL);

    if (rc == SQLITE_OK && vdbe_mark_readonly(s)) {
        rc = sqlite3_step(s);
    }
    sqlite3_finalize(s);
    (void)sqlite3_exec(db, "", NULL, NULL, NULL); /* clears the connection's error */
    return rc;
}

/* BEGIN IMMEDIATE would lock attached databases too, in the wrong order. */
static int become_writer(struct replicated *r)
{
    assert(!sqlite3_get_autocommit(*r->pdb));
    if (!r->reservation.has_run_begin && group_has_one_database(*r->pdb)) {
        int rc;

        r->reservation.has_run_begin = true;
        rc = run_begin(*r->pdb);
        if (rc == SQLITE_INTERRUPT || sqlite3_get_autocommit(*r->pdb)) { /* an I/O error ends the transaction */
            r->reservation.has_run_begin = false;
            return rc;
        }
    }
    if (r->write == WRITE_CLUSTER || r->txn.behind == 0) {
        return SQLITE_OK;
    }
    if (lock_busy_timeout(r) < 0) {
        return SQLITE_INTERRUPT;
    }
    replicated_error(r, SQLITE_BUSY_SNAPSHOT, "a pipelined transaction could not run BEGIN IMMEDIATE: on a "
                     "connection that may not write, set flotilla_reserve=off");
    return SQLITE_BUSY_SNAPSHOT;
}

int lock_ahead_read(struct replicated *r)
{
    if (r->reservation.state != RESERVATION_IMMEDIATE || r->read_locks == 0) {
        return SQLITE_OK;
    }
    if (r->ahead_rc != SQLITE_OK) {
        lock_attempt_failed(r, r->ahead_rc);
        return r->ahead_rc;
    }
    if (r->write != WRITE_RESUMING || lock_retried_by_sqlite(r)) { /* page 1 comes before the transaction is open */
        return SQLITE_OK;
    }
    if (!sqlite3_get_autocommit(*r->pdb)) {
        return become_writer(r);
    }
    lock_write_release(r); /* a cursor has outlived a transaction that never became a writer */
    return r->snapshot_is_lost ? SQLITE_ABORT : SQLITE_OK;
}
