/* Transactions that are committed together with others' (daemon/clients/group.h).
 *
 * While a transaction waits for a majority, the next one can be written behind it. A
 * statement that commits by itself and returns no rows lets that happen:
 *
 *   - it gets the lock with a wal-index header that shows what others have left, and
 *     nobody else sees yet
 *   - SQLite commits it; its last frame has the commit id in place of the salt
 *     (core/replica_pending.c), and the next writer may begin
 *   - when SQLite says SQLITE_FCNTL_COMMIT_PHASETWO, which is its last question, we wait
 *     until a majority has all of it, and it is published. If it is lost, SQLite takes the
 *     changes back, and runs the statement again
 *
 * So nothing that was read from others' transactions leaves the statement before they are
 * committed. That is why one that fails waits for them, too, and why others do not share:
 * an explicit transaction may tell the application what it has read at any time.
 *
 * Failure modes: the daemon goes while we wait: whoever of us has the fence first commits
 * for all, in its place (failover.h). Until all know the outcome, a lock on the fence's file
 * keeps everybody else from writing over it. */
#include "ext/internal.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

#include "core/buf.h"
#include "core/entry.h"
#include "core/error.h"
#include "core/this_process.h"
#include "core/wal.h"
#include "ext/lock_impl.h"
#include "ext/turn.h"

#define FENCE_AGAIN_MS 1
#define SLICE_MS 100
#define RUNS_MAX 40 /* of one statement: SQLite itself gives up after 50, and names another cause */

/* ---- Who may share --------------------------------------------------------------- */

static bool begins_with(const char *sql, const char *word)
{
    size_t n = strlen(word);

    return strncasecmp(sql, word, n) == 0 && strchr(" \t\r\n(-/\"'`[", sql[n]) != NULL;
}

static bool is_plain_write(sqlite3_stmt *stmt)
{
    static const char *const words[] = {"INSERT", "UPDATE", "DELETE", "REPLACE", "WITH"};
    const char *sql = sqlite3_sql(stmt);
    bool found = false;

    if (sql == NULL || sqlite3_stmt_readonly(stmt) || sqlite3_column_count(stmt) > 0) {
        return false;
    }
    sql += strspn(sql, " \t\r\n;");
    for (size_t i = 0; i < sizeof words / sizeof *words; i++) {
        found = found || begins_with(sql, words[i]);
    }
    return found;
}

/* Another database of the connection could be committed before this one fails. */
static bool has_one_database(sqlite3 *db)
{
#if SQLITE_VERSION_NUMBER >= 3039000
    return sqlite3_libversion_number() >= 3039000 && sqlite3_db_name(db, 2) == NULL;
#else
    (void)db;
    return false;
#endif
}

sqlite3_stmt *share_running(sqlite3 *db)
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

/* Does the connection run one statement, which commits by itself and tells nothing but
 * whether it was done? */
static bool runs_plain_write(sqlite3 *db)
{
    sqlite3_stmt *running =
        sqlite3_get_autocommit(db) && has_one_database(db) ? share_running(db) : NULL;

    return running != NULL && is_plain_write(running);
}

bool share_possible(struct replicated *r)
{
    return r->client.shares && r->fence.baton != NULL && index_is_own(&r->index) &&
           r->timeout_ms > 0 &&
           r->create == NULL && !r->shared && r->pdb != NULL && *r->pdb != NULL &&
           runs_plain_write(*r->pdb);
}

bool share_expected(struct replicated *r)
{
    sqlite3 *db = r->shared_once && !r->shared && r->pdb != NULL ? *r->pdb : NULL;

    /* What it writes to is not known yet: it may be a temporary table. */
    return db != NULL && sqlite3_db_readonly(db, "temp") < 0 &&
           connection_busy_timeout(db) > 0 && runs_plain_write(db);
}

/* ---- Writing --------------------------------------------------------------------- */

bool share_granted(struct replicated *r, const struct wire_msg *m)
{
    if (lock_fence_ready(r) != FLO_OK || r->fence.baton == NULL || !r->fence.baton->shared) {
        return false;
    }
    r->shared_grant = m->grant.grant;
    r->shared_held = m->grant.held;
    r->is_awaited = true;
    return true;
}

void share_came(struct replicated *r)
{
    if (r->is_awaited && r->fence.baton != NULL) {
        r->fence.baton->come++;
    }
    r->is_awaited = false;
}

int share_take(struct replicated *r, int64_t deadline, struct wire_msg *m)
{
    int rc = FLO_LOST;

    if (r->shared_grant != 0 && lock_fence_ready(r) == FLO_OK && share_possible(r)) {
        rc = turn_take(r, r->shared_grant, deadline);
    }
    if (rc == FLO_OK) {
        m->grant.grant = r->shared_grant;
        m->grant.held = r->shared_held;
        r->txn.shares = true;
    } else if (rc == FLO_LOST) {
        r->shared_grant = 0;
        r->is_awaited = false;
    }
    return rc;
}

void share_begin(struct replicated *r)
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

void share_leave(struct replicated *r, uint8_t header[FRAME_HEADER])
{
    if (!r->txn.left) {
        r->txn.left = true;
        commit_begin(r);
    }
    memcpy(header + 8, &r->commit_id, sizeof r->commit_id);
}

/* What we have left, if anything, is what the next one begins behind. */
void share_pass_on(struct replicated *r)
{
    struct baton *b = r->fence.baton;

    if (r->txn.left) {
        index_copy(&r->index, b->index);
        b->txid = r->commit_txid;
        b->commit_id = r->commit_id;
        b->has_index = 1;
    }
    b->writing = 0;
    share_came(r);
    lock_drop_fence(r);
    turn_is_over(r);
}

static void send_left(struct replicated *r)
{
    struct wire_msg m = {.type = MSG_PENDING};

    snprintf(m.pending.db, sizeof m.pending.db, "%s", r->db);
    m.pending.grant = r->txn.grant;
    m.pending.commit_id = r->txn.left ? r->commit_id : r->txn.behind;
    m.pending.txid = r->txn.left ? r->commit_txid : r->txn.txid;
    m.pending.last_frame = r->txn.left ? index_frames(&r->index) : 0;
    (void)client_send(&r->client, &m); /* lost: share_outcome finds out */
    r->txn.request = m.request;
    r->txn.until = commit_deadline(r, index_frames(&r->index));
}

/* ---- The outcome ----------------------------------------------------------------- */

/* The daemon is gone. Whoever has the fence commits what all have left. A late client that
 * looks for its grant there must not find it. */
static int finish_in_its_place(struct replicated *r, int64_t deadline)
{
    int rc = fence_try_lock(&r->fence);

    if (rc == FLO_OK) {
        rc = fence_set(&r->fence, 0);
        rc = rc == FLO_OK ? failover_take_over_pending(r, deadline) : rc;
        fence_unlock(&r->fence);
    }
    return rc;
}

/* It may only have ended the connection; or there is a new one. */
static int finish_without_answer(struct replicated *r)
{
    int64_t deadline = client_now() + r->commit_timeout_ms;

    do {
        int rc = failover_possible(r) ? finish_in_its_place(r, deadline) : FLO_BUSY;

        if (rc != FLO_BUSY) {
            return rc;
        }
        rc = commit_ask_outcome(r);
        if (rc != FLO_UNKNOWN) {
            return rc == FLO_NOTFOUND ? FLO_LOST : rc;
        }
        client_sleep(FENCE_AGAIN_MS);
    } while (client_now() < deadline);
    return FLO_UNKNOWN;
}

/* In slices, so that sqlite3_interrupt() ends a long one. */
static int receive_answer(struct replicated *r, struct wire_msg *answer)
{
    for (;;) {
        int64_t soon = client_now() + SLICE_MS, until = r->txn.until;
        int rc = client_receive(&r->client, r->txn.request, answer, soon < until ? soon : until);

        if (rc != FLO_TIMEOUT || client_now() >= until) {
            return rc;
        }
        commit_cancel(r, r->txn.request);
    }
}

static int await_outcome(struct replicated *r)
{
    struct wire_msg answer;
    int rc = FLO_IO;

    if (r->client.frames.fd >= 0) {
        rc = receive_answer(r, &answer);
    }
    if (rc == FLO_OK && answer.type == MSG_RESULT) {
        rc = (int)answer.result.code;
        if (r->txn.left) {
            commit_answered(r, &answer, commit_code(rc));
        }
        return rc;
    }
    if (rc == FLO_TIMEOUT) { /* it is alive, and does not know */
        client_disconnect(&r->client);
        return FLO_UNKNOWN;
    }
    return finish_without_answer(r);
}

static int learn_outcome(struct replicated *r)
{
    int rc;

    sqlite3_mutex_enter(r->mutex);
    rc = await_outcome(r);
    fence_know_outcome(&r->fence);
    sqlite3_mutex_leave(r->mutex);
    if (!r->txn.left) { /* what it has read may never have been; an error stays */
        return rc == FLO_OK ? SQLITE_OK : SQLITE_BUSY;
    }
    rc = commit_code(rc);
    commit_count(r, rc);
    return rc;
}

static int outcome(struct replicated *r)
{
    struct transaction *t = &r->txn;

    if (t->awaited) {
        t->awaited = false;
        t->outcome = learn_outcome(r);
    }
    return t->outcome;
}

/* When nothing was committed, the application has not been told anything yet either: the
 * statement can run again, within the time that it has. SQLite does so by itself when it hears
 * that the schema has changed. */
int share_outcome(struct replicated *r)
{
    int rc = commit_code_interrupted(r, outcome(r));

    r->runs = (rc & 0xff) == SQLITE_BUSY && r->runs < RUNS_MAX ? r->runs + 1 : 0;
    if (r->runs > 0 && client_now() < r->deadline) {
        r->retry = true;
        r->retry_since = client_now();
        rc = SQLITE_SCHEMA;
    }
    lock_explain(r, rc);
    return rc;
}

/* Longer than a record is: it may be refused for its length, and then nobody is to have
 * written behind it. */
static bool is_long(const struct transaction *t, uint32_t last_frame)
{
    return (uint64_t)(last_frame - t->first) * t->page_size > RECORD_BYTES_TARGET;
}

static void tell_daemon(struct replicated *r)
{
    r->txn.awaited = true;
    (void)fence_await_outcome(&r->fence);
    sqlite3_mutex_enter(r->mutex);
    send_left(r);
    sqlite3_mutex_leave(r->mutex);
}

/* The fence is unlocked before the daemon is told, as others may write from then on; or after
 * it is committed. If it is not, the next writer finds that somebody was in the middle of it. */
void share_end(struct replicated *r)
{
    struct transaction *t = &r->txn;
    bool is_alone = t->left && is_long(t, index_frames(&r->index));

    index_publish_frames(&r->index);
    r->write = WRITE_NONE;
    if (is_alone) {
        tell_daemon(r);
    }
    if (is_alone && outcome(r) != SQLITE_OK) {
        share_came(r);
        lock_drop_fence(r);
        turn_is_over(r);
        return;
    }
    share_pass_on(r);
    if (!is_alone && (t->left || t->behind != 0)) {
        tell_daemon(r);
    }
    if (!t->left) { /* SQLite does not ask after an error */
        (void)outcome(r);
    }
}
