/* Group commit: transactions that are committed together with others' (daemon/writers/lease.h).
 *
 * While a transaction waits for a majority, the next one can be written behind it:
 *
 *   - it gets the fence with a wal-index header that shows the pending transactions of others,
 *     which nobody else sees yet
 *   - SQLite commits it; its last frame has the commit id in place of the salt
 *     (lib/replica/replica_pending.c), and the next writer may begin
 *   - when SQLite says SQLITE_FCNTL_COMMIT_PHASETWO, which is its last question, we wait
 *     until a majority has all of it, and it is published
 *
 * A statement that commits by itself and returns no rows tells the application nothing before
 * that, and runs again if it is lost. That does not hold if it calls the application's code, so then
 * it has the lock alone. An explicit transaction may tell at any time what it has read, and RETURNING
 * delivers its rows before it commits. So these never run again, and read pending rows only with
 * flotilla_pipeline; else they are careful (careful.c). A transaction that fails, or is rolled back, waits
 * for those before it. Unless it is careful, it shares their fate. */
#include "ext/internal.h"

#include <assert.h>
#include <sched.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/replica/replica.h"
#include "lib/base/sql_token.h"
#include "lib/base/this_process.h"
#include "lib/format/wal.h"
#include "ext/lock/lock_impl.h"
#include "ext/host/vdbe.h"

#define LOOK_AGAIN_MS 10 /* a client that is killed wakes nobody */
#define SPINS 200 /* looks by one that was invited: a row takes fewer */
#define FRESH_MAX_MS 1000 /* no mandate is longer */
#define RUNS_MAX 40 /* of one statement: SQLite itself gives up after 50, and names another cause */

/* ---- Who may share --------------------------------------------------------------- */

/* Another database of the connection could be committed before this one fails. */
bool group_has_one_database(sqlite3 *db)
{
#if SQLITE_VERSION_NUMBER >= 3039000
    return sqlite3_libversion_number() >= 3039000 && sqlite3_db_name(db, 2) == NULL;
#else
    (void)db;
    return false;
#endif
}

sqlite3_stmt *group_running(sqlite3 *db)
{
    sqlite3_stmt *running = NULL;

    for (sqlite3_stmt *s = sqlite3_next_stmt(db, NULL); s != NULL;
         s = sqlite3_next_stmt(db, s)) {
        if (sqlite3_stmt_busy(s)) {
            if (running != NULL) {
                return NULL;
            }
            running = s;
        }
    }
    return running;
}

/* A VFS above ours may hide this property. SQLite then repeats the commit frame up to the end of the
 * sector, and each copy would look like another pending transaction. */
static bool may_repeat_commit_frame(sqlite3 *db)
{
    sqlite3_file *f = NULL;

    return sqlite3_file_control(db, "main", SQLITE_FCNTL_FILE_POINTER, &f) != SQLITE_OK ||
           (f->pMethods->xDeviceCharacteristics(f) & SQLITE_IOCAP_POWERSAFE_OVERWRITE) == 0;
}

/* How a transaction takes part that tells the application something before it commits. The last release's daemon
 * would not know that a careful one is waiting for it. */
static enum writer telling_writer(struct replicated *r)
{
    if (options_pipelines(r)) {
        return WRITER_PIPELINED;
    }
    return r->pipeline == PIPELINE_AS_NODE && r->client.has_readers && !r->counts_pages &&
                   pager_getter_of(r->exclusive) != NULL
               ? WRITER_CAREFUL : WRITER_ALONE;
}

/* What asks for the lock, or is about to? An explicit transaction that has read is alone: with
 * pending transactions before it, its snapshot would be too old. */
static enum writer writer_of(struct replicated *r)
{
    sqlite3 *db = !r->shared && r->pdb != NULL ? *r->pdb : NULL;
    bool is_explicit = db != NULL && !sqlite3_get_autocommit(db);
    enum writer telling = telling_writer(r);
    sqlite3_stmt *s = db != NULL && (telling != WRITER_ALONE || !is_explicit) && group_has_one_database(db)
                          ? group_running(db) : NULL;
    const char *sql = sqlite3_sql(s);
    bool is_immediate = is_explicit && r->reservation.state == RESERVATION_IMMEDIATE;

    if (sql == NULL || r->checkpoint.is_running || r->has_padded || r->is_guessing ||
        (sqlite3_stmt_readonly(s) && !is_immediate) || may_repeat_commit_frame(db) || connection_has_hooks(db) ||
        vdbe_calls_application(s)) {
        return WRITER_ALONE;
    }
    if (is_explicit && sql_is(sql_first_word(sql), "PRAGMA")) { /* it may need only page 1: see lock_ahead.c */
        return WRITER_ALONE;
    }
    if (is_explicit) {
        return (is_immediate || sql_changes_rows(sql)) && lock_retried_by_sqlite(r) ? telling : WRITER_ALONE;
    }
    if (sql_changes_rows(sql) && sqlite3_column_count(s) == 0) {
        return r->may_defer_keys ? WRITER_ALONE : WRITER_STATEMENT;
    }
    return sql_changes_rows(sql) || sql_is(sql_first_word(sql), "BEGIN") ? telling : WRITER_ALONE;
}

static bool can_share(const struct replicated *r)
{
    return r->fence.baton != NULL && index_is_own(&r->index) && r->timeout_ms > 0 && r->create == NULL;
}

enum writer group_writer(struct replicated *r)
{
    return can_share(r) ? writer_of(r) : WRITER_ALONE;
}

/* What the statement writes to is not known yet: it may be a temporary table. */
bool group_expected(struct replicated *r)
{
    return r->shared_once && writer_of(r) != WRITER_ALONE &&
           sqlite3_db_readonly(*r->pdb, "temp") < 0 && connection_busy_timeout(*r->pdb) > 0;
}

/* ---- Taking turns ----------------------------------------------------------------
 * Clients hand the fence on without a word to the daemon. The one that has it wakes the next, as
 * waking a process takes as long as writing a row. `waiting` is counted before the fence is tried,
 * and looked at after it was unlocked: so a client either finds it free, or is invited. */

/* The next one is to be awake when the fence is free. */
static void invite(struct baton *b)
{
    if (b->waiting > 0 && b->invited == BATON_NOBODY) {
        b->invited = BATON_AWAKE;
        baton_wake(b, 1);
    }
}

static bool is_shared(const struct replicated *r, uint64_t grant)
{
    uint64_t found = 0;

    return r->fence.baton->open && fence_get(&r->fence, &found) == FLO_OK && found == grant;
}

/* Only with the lock it is certain. */
static int try_to_take(struct replicated *r, uint64_t grant)
{
    int rc = is_shared(r, grant) ? fence_try_lock(&r->fence) : FLO_LOST;

    if (rc == FLO_OK && !is_shared(r, grant)) {
        fence_unlock(&r->fence);
        rc = FLO_LOST;
    }
    return rc;
}

static void leave_queue(struct baton *b)
{
    uint32_t n = b->waiting;

    while (n > 0 && !atomic_compare_exchange_weak(&b->waiting, &n, n - 1)) {
    }
}

/* The one that was invited waits awake: the fence is about to be free. */
static void wait_awake(struct baton *b)
{
    for (int i = 0; i < SPINS && b->writing; i++) {
        sched_yield();
    }
}

/* Behind a slow transaction, the invited client sleeps apart from the others. At the end of their line it could be
 * invited at the wrong moment each time, while other nodes wait for it to have its turn. It says that it sleeps, tries
 * the fence once more, and then sleeps. False: another client has taken the fence. */
static bool keep_place(struct baton *b)
{
    uint32_t was = BATON_AWAKE;

    if (!atomic_compare_exchange_strong(&b->invited, &was, BATON_ASLEEP) && was == BATON_ASLEEP) {
        (void)baton_wait(&b->invited, BATON_ASLEEP, LOOK_AGAIN_MS);
    }
    return b->invited != BATON_NOBODY;
}

static int wait_and_take(struct replicated *r, uint64_t grant, int64_t deadline)
{
    struct baton *b = r->fence.baton;
    bool invited = false;
    int rc;

    b->waiting++;
    for (;;) {
        uint32_t turn = b->turn;

        rc = try_to_take(r, grant);
        if (rc != FLO_BUSY || uptime_ms() >= deadline || lock_busy_timeout(r) < 0) {
            break;
        }
        if (invited) {
            invited = keep_place(b);
            continue;
        }
        invited = baton_wait(&b->turn, turn, LOOK_AGAIN_MS);
        if (invited) {
            wait_awake(b);
        }
    }
    leave_queue(b);
    if (invited && rc == FLO_BUSY) {
        b->invited = BATON_NOBODY;
        invite(b);
    }
    return rc;
}

bool group_granted(struct replicated *r, const struct wire_msg *m)
{
    if (lock_fence_ready(r) != FLO_OK || r->fence.baton == NULL || !r->fence.baton->shared) {
        return false;
    }
    r->shared_grant = m->grant.grant;
    r->shared_held = m->grant.held;
    r->is_awaited = true;
    if (group_writer(r) == WRITER_ALONE) { /* the node has just turned pipelining off: LOCK follows */
        group_came(r);
    }
    return true;
}

void group_came(struct replicated *r)
{
    if (r->is_awaited && r->fence.baton != NULL) {
        r->fence.baton->come++;
    }
    r->is_awaited = false;
}

/* The daemon has judged a transaction that it has just granted the lock for. For another one it may be
 * dead or stopped, with the baton left open. A time far ahead is that of another time namespace. */
static bool is_fresh(const struct replicated *r)
{
    uint64_t suspended_ms = r->fence.baton->suspended_ms; /* first: see lease_show_fresh */
    int64_t left_ms = (int64_t)(r->fence.baton->fresh_until + suspended_ms) - boot_ms();

    return r->is_awaited || (left_ms > 0 && left_ms < FRESH_MAX_MS);
}

int group_take(struct replicated *r, int64_t deadline, struct wire_msg *m)
{
    bool has_grant = r->shared_grant != 0 && lock_fence_ready(r) == FLO_OK && can_share(r) && is_fresh(r);
    enum writer writer = has_grant ? writer_of(r) : WRITER_ALONE;
    int rc = writer != WRITER_ALONE ? FLO_BUSY : FLO_LOST;
    struct baton *b = r->fence.baton;

    rc = rc == FLO_BUSY && b->waiting == 0 ? try_to_take(r, r->shared_grant) : rc;
    rc = rc == FLO_BUSY ? wait_and_take(r, r->shared_grant, deadline) : rc;
    if (rc == FLO_OK) {
        m->grant.grant = r->shared_grant;
        m->grant.held = r->shared_held;
        r->txn.writer = writer;
        r->txn.after_death = b->writing;
        b->writing = 1;
        b->is_blocked = 0;
        b->invited = BATON_NOBODY;
        invite(b);
    } else if (rc == FLO_LOST) {
        r->shared_grant = 0;
        r->is_awaited = false;
    }
    return rc;
}

/* ---- Writing --------------------------------------------------------------------- */

void group_begin(struct replicated *r)
{
    struct baton *b = r->fence.baton;
    struct transaction *t = &r->txn;

    r->shared_once = true;
    t->txid = b->txid;
    if (b->has_index) {
        t->behind = index_is_published(&r->index, b->index) ? 0 : b->commit_id;
        index_show(&r->index, b->index);
    }
    if (t->after_death) {
        index_expect_rest(&r->index);
    }
    b->pid = (uint32_t)this_process();
}

/* With other databases in the same commit, SQLite may ignore what we say at its end. */
int group_seal(struct replicated *r, uint8_t header[FRAME_HEADER])
{
    struct transaction *t = &r->txn;

    if (t->writer == WRITER_PIPELINED && !group_has_one_database(*r->pdb)) {
        replicated_error(r, SQLITE_BUSY_SNAPSHOT, "with flotilla_pipeline, ATTACH has to come "
                         "before the transaction begins; nothing was committed");
        return SQLITE_BUSY_SNAPSHOT;
    }
    if (t->commit.state == COMMIT_IDLE) { /* SQLite may write the header again */
        if (commit_check_lease(r) != SQLITE_OK) {
            return SQLITE_READONLY;
        }
        commit_name(r);
    }
    if (t->state != TXN_SEALED) {
        transaction_enter(t, TXN_SEALED);
    }
    memcpy(header + 8, &r->commit_id, sizeof r->commit_id);
    return SQLITE_OK;
}

void group_pass_on(struct replicated *r)
{
    r->fence.baton->writing = 0;
    group_came(r);
    lock_drop_fence(r);
    baton_wake_invited(r->fence.baton);
    invite(r->fence.baton);
}

/* Nobody writes behind a transaction that is longer than a record, as it may be refused for its
 * length. Nor behind a new schema: SQLite knows a schema by its number, and would go on using one
 * that was lost when another gets that number. */
static bool has_to_be_last(struct replicated *r, uint32_t last_frame)
{
    const struct transaction *t = &r->txn;

    return (uint64_t)(last_frame - t->first) * t->page_size > RECORD_BYTES_TARGET ||
           (t->writer != WRITER_STATEMENT &&
            replica_changes_schema(r->file, r->wal->file, t->page_size, t->first, last_frame));
}

/* SQLite has failed after the commit frame, and says that nothing was committed. */
static void unseal(struct replicated *r)
{
    static const uint8_t none[FRAME_HEADER];
    const struct wal_file *w = r->wal;

    transaction_enter(&r->txn, TXN_WRITING);
    if (w->under->xWrite(w->file, none, sizeof none, (sqlite3_int64)r->txn.held_at) != SQLITE_OK) {
        replicated_error(r, SQLITE_IOERR_WRITE, "a failed commit could not be removed from the "
                         "WAL; ask flotilla_committed()");
    }
}

/* The snapshot has frames that others are about to write over. Statements that still read it, after
 * a pipelined transaction has ended, are made to fail. */
static int await_outcome(struct replicated *r)
{
    int rc = commit_code_interrupted(r, commit_await(r));

    if (rc != SQLITE_OK && r->txn.writer >= WRITER_PIPELINED && !r->snapshot_is_lost) {
        r->snapshot_is_lost = true;
        if (group_running(*r->pdb) == NULL) {
            sqlite3_interrupt(*r->pdb);
        }
    }
    return r->txn.writer == WRITER_CAREFUL && r->txn.last_frame == 0 ? SQLITE_OK : rc;
}

/* A single statement that is lost has told the application nothing, and can run again within the
 * time that it has: SQLite does so by itself when it hears that the schema has changed. After a
 * plain SQLITE_BUSY it would leave an explicit transaction open, which its pager has ended. */
static int code_for_sqlite(struct replicated *r, int rc)
{
    bool is_lost = (rc & 0xff) == SQLITE_BUSY, is_pipelined = r->txn.writer >= WRITER_PIPELINED;

    r->runs = is_lost && !is_pipelined && r->runs < RUNS_MAX ? r->runs + 1 : 0;
    if (r->runs > 0 && uptime_ms() < r->deadline && rerun_begin(r)) {
        r->retry_since = uptime_ms();
        return SQLITE_SCHEMA;
    }
    lock_explain(r, rc);
    return is_lost && is_pipelined ? SQLITE_BUSY_SNAPSHOT : rc;
}

/* The statement that ends the transaction with ROLLBACK, or with an error that rows can cause; or NULL. */
static sqlite3_stmt *ending_on_rows(struct replicated *r)
{
    for (sqlite3_stmt *s = sqlite3_next_stmt(*r->pdb, NULL); s != NULL; s = sqlite3_next_stmt(*r->pdb, s)) {
        int code = sqlite3_stmt_busy(s) && sqlite3_sql(s) != NULL ? vdbe_result(s) & 0xff : SQLITE_BUSY;

        if (code == SQLITE_OK ? sql_is(sql_first_word(sqlite3_sql(s)), "ROLLBACK")
                              : code != SQLITE_BUSY && code != SQLITE_SCHEMA && code != SQLITE_INTERRUPT &&
                                    code != SQLITE_IOERR && code != SQLITE_NOMEM) {
            return s;
        }
    }
    return NULL;
}

/* The fence is unlocked before the daemon is told, as others may write from then on; or when the
 * transaction is decided. */
void group_end(struct replicated *r)
{
    struct transaction *t = &r->txn;
    struct baton *b = r->fence.baton;
    uint32_t last_frame = index_frames(&r->index) > t->first ? index_frames(&r->index) : 0;
    bool waits = last_frame != 0 || t->behind != 0, is_last;

    assert(transaction_shares(t) && (t->state == TXN_SEALED || last_frame == 0));
    careful_end(r);
    index_publish_frames(&r->index);
    r->write = WRITE_NONE;
    is_last = last_frame != 0 && has_to_be_last(r, last_frame);
    if (last_frame != 0) {
        index_copy(&r->index, r->read_index); /* it may go on reading */
        index_copy(&r->index, b->index);
        b->txid = r->commit_txid;
        b->commit_id = r->commit_id;
        b->has_index = 1;
    } else if (t->state == TXN_SEALED) {
        unseal(r);
    }
    if (waits) {
        (void)fence_await_outcome(&r->fence);
    }
    b->writing = 0; /* the daemon need not wait for more */
    if (!is_last) {
        group_pass_on(r);
    }
    if (waits) {
        commit_pending(r, last_frame);
    }
    if (is_last) {
        (void)commit_await(r);
        group_pass_on(r);
    } else if (last_frame == 0) { /* SQLite does not ask after an error or a rollback */
        int rc = await_outcome(r);
        sqlite3_stmt *s = rc != SQLITE_OK ? ending_on_rows(r) : NULL;

        if (s != NULL) {
            vdbe_set_result(s, code_for_sqlite(r, rc));
        }
    }
}

int group_outcome(struct replicated *r)
{
    int code = code_for_sqlite(r, await_outcome(r));
    sqlite3_stmt *s = code != SQLITE_OK ? ending_on_rows(r) : NULL;

    if (s != NULL) { /* INSERT OR FAIL commits with an error, whose message would stay */
        vdbe_set_result(s, code);
    }
    return code;
}
