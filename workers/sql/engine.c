/* Requests, their transactions and their statements; engine.h says what is promised. */
#include "workers/sql/engine.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "lib/wire/client.h"
#include "lib/base/error.h"
#include "lib/base/sql_token.h"
#include "workers/sql/pragmas.h"

#define LOOK_EVERY 1000      /* instructions of SQLite's machine */
#define COMMIT_LEAST_MS 1000 /* that a COMMIT gets, however late it begins */
#define COMMIT_MORE_MS 5000  /* that it may take beyond the deadline */
#define RESOLVE_MS 2000      /* for learning an outcome that COMMIT does not know */

/* ---- Time ------------------------------------------------------------------------------------ */

int sql_left_ms(int64_t deadline)
{
    int64_t left = deadline - uptime_ms();

    return left < 1 ? 1 : left > INT32_MAX ? INT32_MAX : (int)left;
}

static bool is_over(const struct sql_slot *k)
{
    return uptime_ms() >= k->run.end || atomic_load(&k->cancelled) || atomic_load(k->stopping);
}

static int on_progress(void *data)
{
    const struct sql_slot *k = data;

    return atomic_load(&k->statements_until) != 0 && is_over(k);
}

/* Only watched statements are ended at their time, so a COMMIT is never watched. Nor are the
 * key-value API's statements, whose process has other requests, too. */
static void watch(struct sql_slot *k, bool on)
{
    int64_t until = on && k->run.r->op >= SQL_QUERY ? k->run.end : 0;

    if (atomic_exchange(&k->statements_until, until) == SQL_ABANDONED) {
        for (;;) {
            pause(); /* the client was told that nothing more is written */
        }
    }
}

void sql_set_wait(struct sql_slot *k, bool only_reads)
{
    bool is_short = k->run.r->level == READ_FRESH && (only_reads || sql_class_of_slot(k->slot) < SQL_WRITE);
    int ms = sql_left_ms(k->run.end);

    sqlite3_busy_timeout(k->db, is_short && ms > SQL_FRESH_MS ? SQL_FRESH_MS : ms);
}

/* The time with the write lock counts from now, unless it does already; or it is over. */
static void time_lock(struct sql_slot *k, bool holds)
{
    struct sql_stream *s = &k->stream;
    uint32_t lock_ms = k->run.r->limits.lock_ms;

    if (!holds) {
        s->lock_end = 0;
    } else if (s->lock_end == 0 && lock_ms != 0) {
        s->lock_end = uptime_ms() + lock_ms;
    }
    k->run.end = s->lock_end != 0 && s->lock_end < k->run.deadline ? s->lock_end : k->run.deadline;
    if (k->db != NULL) {
        sql_set_wait(k, false);
    }
    watch(k, true);
}

/* ---- Transactions ---------------------------------------------------------------------------- */

static bool is_open(const struct sql_slot *k)
{
    return k->db != NULL && !sqlite3_get_autocommit(k->db);
}

static bool holds_lock(const struct sql_slot *k)
{
    return k->db != NULL && sqlite3_txn_state(k->db, NULL) == SQLITE_TXN_WRITE;
}

/* Before a transaction begins. is_whole: it will end within this request. */
static void choose_sharing(struct sql_slot *k, bool is_whole)
{
    k->run.shares = is_whole && k->run.may_share && sql_class_of_slot(k->slot) >= SQL_WRITE;
    if (k->connection.pipelines != k->run.shares) {
        sql_set_pipeline(k, k->run.shares);
    }
}

int sql_begin(struct sql_slot *k)
{
    int rc;

    choose_sharing(k, true);
    if (sql_class_of_slot(k->slot) >= SQL_WRITE) {
        rc = sql_exec(k, "BEGIN IMMEDIATE");
    } else {
        rc = sql_exec(k, "BEGIN");
        rc = rc == SQLITE_OK ? sql_exec(k, "SELECT 1 FROM sqlite_schema LIMIT 0") : rc;
    }
    time_lock(k, holds_lock(k));
    return sql_note_error(k, rc);
}

/* After an unknown outcome: SQLITE_OK if that transaction is committed, if_lost if it certainly is not. */
static int resolve(struct sql_slot *k, const char *token, int if_lost)
{
    int64_t until = uptime_ms() + RESOLVE_MS, committed = 0;
    bool known = false;

    while (uptime_ms() < until) {
        if (sql_ask_int(k, "SELECT flotilla_committed(?1)", token, &committed, &known) == SQLITE_OK && known) {
            return committed ? SQLITE_OK : if_lost;
        }
        sleep_ms(SQL_RETRY_MS);
    }
    return FLOTILLA_SQLITE_UNKNOWN;
}

/* The token of the connection's last attempt to commit, or "". False if it cannot be read. */
static bool read_token(struct sql_slot *k, wire_str token)
{
    struct sql_guard *guard = &k->connection.guard;
    bool was_visible = guard->has_committed, is_read;
    sqlite3_stmt *st = NULL;
    const char *text;

    guard->has_committed = true;
    is_read = sql_prepare(k, "SELECT coalesce(flotilla_last_commit(), '')", &st) == SQLITE_OK &&
              sqlite3_step(st) == SQLITE_ROW;
    guard->has_committed = was_visible;
    text = is_read ? (const char *)sqlite3_column_text(st, 0) : NULL;
    is_read = text != NULL;
    snprintf(token, sizeof(wire_str), "%s", is_read ? text : "");
    sql_release(k, st);
    return is_read;
}

/* The outcome of a write transaction that COMMIT has ended with rc. before is the connection's token
 * from before that, or NULL: a transaction that proposes nothing leaves it as it was. */
static int settle(struct sql_slot *k, int rc, const char *before)
{
    wire_str token = "";
    bool has_token = before != NULL && read_token(k, token);

    if (has_token && strcmp(token, before) == 0) {
        if (rc != FLOTILLA_SQLITE_UNKNOWN) {
            return rc;
        }
        token[0] = '\0';
    }
    if (rc == FLOTILLA_SQLITE_UNKNOWN || rc == SQLITE_NOMEM) { /* memory can run out after the commit */
        int if_lost = rc == SQLITE_NOMEM ? rc : SQLITE_BUSY;

        rc = token[0] != '\0' ? resolve(k, token, if_lost) : FLOTILLA_SQLITE_UNKNOWN;
    }
    if (rc == SQLITE_OK || rc == FLOTILLA_SQLITE_UNKNOWN) {
        k->run.n_written++;
        k->run.is_in_doubt = k->run.is_in_doubt || rc != SQLITE_OK;
        memcpy(k->run.commit, token, sizeof token);
    }
    k->connection.guard.has_committed = true;
    return rc;
}

/* st is COMMIT, or about a savepoint: releasing the outermost one commits, too. */
static int commit(struct sql_slot *k, sqlite3_stmt *st)
{
    int ms = sql_left_ms(k->run.deadline), rc;
    bool wrote = holds_lock(k), has_token = false;
    char timeout[16];
    wire_str token;

    watch(k, false);
    if (wrote) {
        snprintf(timeout, sizeof timeout, "%d", ms > COMMIT_LEAST_MS ? ms : COMMIT_LEAST_MS);
        sql_option(k, "flotilla_commit_timeout", timeout);
        has_token = read_token(k, token);
    }
    rc = sql_extended(k, sqlite3_step(st));
    rc = sql_note_error(k, rc == SQLITE_DONE ? SQLITE_OK : rc);
    sqlite3_reset(st);
    if (wrote && !is_open(k)) {
        k->stream.wrote_on = k->node;
        rc = settle(k, rc, has_token ? token : NULL);
    }
    if (!is_open(k) && (rc == SQLITE_OK || rc == FLOTILLA_SQLITE_UNKNOWN)) {
        k->run.shares = false;
        k->run.has_committed = k->run.has_committed || wrote;
        k->run.may_share = k->run.may_share && !wrote;
    }
    k->run.commits = rc != SQLITE_OK;
    return rc;
}

int sql_commit(struct sql_slot *k)
{
    sqlite3_stmt *st = NULL;
    int rc = sql_note_error(k, sql_prepare(k, "COMMIT", &st));

    rc = rc == SQLITE_OK ? commit(k, st) : rc;
    sql_release(k, st);
    return rc;
}

/* An interrupt can make ROLLBACK fail. Then nothing else may follow on this connection. */
void sql_roll_back(struct sql_slot *k)
{
    watch(k, false);
    if (is_open(k) && sql_exec(k, "ROLLBACK") != SQLITE_OK && is_open(k)) {
        k->connection.is_spoiled = true;
        atomic_store(&k->cancelled, true);
    }
}

/* ---- Statements ------------------------------------------------------------------------------ */

void sql_printed(struct sql_slot *k, int flo_rc)
{
    if (k->run.printed == FLO_OK) {
        k->run.printed = flo_rc;
    }
}

void sql_put(struct sql_slot *k, const char *text)
{
    sql_printed(k, buf_append(&k->body, text, strlen(text)));
}

int sql_move_to(struct sql_slot *k, enum sql_class class)
{
    assert(!k->run.has_committed && !k->run.r->continues);
    k->run.move = class;
    return sql_refuse(k, 503, "shutting_down", "", /* if the daemon does not move it */
                      "this node is stopping; nothing was written: ask another node");
}

static int may_write(struct sql_slot *k)
{
    enum sql_class class = sql_class_of_slot(k->slot);

    if (k->stream.is_past) {
        return sql_refuse(k, 400, "not_allowed", "",
                          "a past moment is read-only; to write to it, restore it "
                          "under another name");
    }
    if (!k->run.r->may_write) {
        return sql_refuse(k, 403, "role_too_low", "",
                          "this statement writes, but that token or user may only "
                          "read this database; nothing was written");
    }
    if (k->stream.read_only && is_open(k)) {
        return sql_refuse(k, 400, "read_only", "",
                          "attempt to write a readonly database: the transaction began as READONLY");
    }
    if (class == SQL_STREAM || (class == SQL_WRITE && k->run.closes)) {
        return SQLITE_OK;
    }
    return sql_move_to(k, k->run.closes ? SQL_WRITE : SQL_STREAM);
}

/* A transaction's first read may wait for the write lock, in case it goes on to write. It must have time left to
 * read without. */
static int step_first_read(struct sql_slot *k, sqlite3_stmt *st)
{
    char ms[16];
    int rc;

    snprintf(ms, sizeof ms, "%d", sql_left_ms(k->run.end) / 2 + 1);
    sql_option(k, "flotilla_buffer_timeout", ms);
    rc = sql_extended(k, sqlite3_step(st));
    snprintf(ms, sizeof ms, "%d", BUFFER_TIMEOUT_MS);
    sql_option(k, "flotilla_buffer_timeout", ms);
    return rc;
}

static int first_step(struct sql_slot *k, const struct sql_statement *s)
{
    if (s->st == k->stream.cursor.st) {
        k->stream.cursor.st = NULL;
        return SQLITE_ROW;
    }
    if (s->instead == NULL && is_open(k) && sqlite3_stmt_readonly(s->st) &&
        sqlite3_txn_state(k->db, "main") == SQLITE_TXN_NONE) {
        return step_first_read(k, s->st);
    }
    return s->instead != NULL ? s->instead(k, s->st) : sql_extended(k, sqlite3_step(s->st));
}

/* Columns are asked for after the first step, which may compile the statement again. */
static int print_rows(struct sql_slot *k, const struct sql_statement *s, sql_printer *print, void *data)
{
    sqlite3_stmt *st = s->st;
    int64_t before = sqlite3_total_changes64(k->db);
    int rc = first_step(k, s);

    if (rc == SQLITE_ROW || rc == SQLITE_DONE) {
        print(k, st, SQL_NAMES, data);
    }
    for (enum sql_part part = SQL_FIRST_ROW; rc == SQLITE_ROW; part = SQL_NEXT_ROW) {
        print(k, st, part, data);
        if (st == k->stream.cursor.st) {
            return SQLITE_OK;
        }
        rc = k->run.printed != FLO_OK || k->body.len > SQL_RESULT_MAX
                 ? sql_refuse_result(k)
                 : sql_extended(k, sqlite3_step(st));
    }
    rc = sql_note_error(k, rc == SQLITE_DONE ? SQLITE_OK : rc);
    sqlite3_reset(st);
    /* A statement that is no INSERT, UPDATE or DELETE leaves the number of the last one. */
    k->run.changes = sqlite3_total_changes64(k->db) != before ? sqlite3_changes64(k->db) : 0;
    return rc;
}

/* SQLite does not tell how a broken constraint was resolved. Only FAIL keeps rows, and it has to be named. */
static bool may_keep_rows(struct sql_slot *k, const struct sql_statement *s)
{
    static const char sql[] =
        "SELECT count(*) FROM (SELECT ?1 AS sql UNION ALL SELECT sql FROM sqlite_schema UNION ALL "
        "SELECT sql FROM sqlite_temp_schema) WHERE upper(sql) GLOB '*[^A-Z_]FAIL[^A-Z_]*'";
    int64_t n = 0;
    bool is_known = false;

    return sql_ask_int(k, sql, sqlite3_sql(s->st), &n, &is_known) != SQLITE_OK || n > 0;
}

/* A write outside a transaction gets one of ours. So its time with the lock is known, its COMMIT
 * is a step of its own, and it can share the lock even if it returns rows. */
static int run_alone(struct sql_slot *k, const struct sql_statement *s, sql_printer *print, void *data)
{
    int64_t before = sqlite3_total_changes64(k->db);
    int rc = sql_begin(k);

    rc = rc == SQLITE_OK ? print_rows(k, s, print, data) : rc;
    /* INSERT OR FAIL keeps the rows before the one that fails. */
    if (rc == SQLITE_OK || ((rc & 0xff) == SQLITE_CONSTRAINT && is_open(k) && !k->run.shares &&
                            sqlite3_total_changes64(k->db) != before && may_keep_rows(k, s))) {
        int outcome = sql_commit(k);

        rc = outcome != SQLITE_OK ? outcome : rc;
    }
    sql_roll_back(k);
    return rc;
}

static int refuse_aborted(struct sql_slot *k, const struct sql_statement *s)
{
    k->stream.in_transaction = s->kind != SQL_COMMIT && s->kind != SQL_ROLLBACK;
    return s->kind == SQL_ROLLBACK
               ? SQLITE_OK
               : sql_refuse(k, 400, "transaction_aborted", "",
                            "an earlier error has rolled this transaction back, and nothing of it "
                            "was written: %sbegin again",
                            k->stream.in_transaction ? "end it with ROLLBACK, and " : "");
}

static int run(struct sql_slot *k, const struct sql_statement *s, sql_printer *print, void *data)
{
    bool writes = s->writes, was_open = is_open(k);
    int rc = s->kind != SQL_ROLLBACK && is_over(k) ? SQLITE_INTERRUPT
             : writes                             ? may_write(k)
                                                  : SQLITE_OK;

    if (rc != SQLITE_OK) {
        return rc;
    }
    if (!was_open && s->kind >= SQL_BEGIN) {
        choose_sharing(k, s->kind == SQL_BEGIN && k->run.closes);
        /* To SQLite, libSQL's READONLY is the name of the transaction. */
        k->stream.read_only = s->kind == SQL_BEGIN && strcasestr(sql_first_word(sqlite3_sql(s->st)), "N READONLY");
    }
    if (s->kind == SQL_COMMIT || s->kind == SQL_SAVEPOINT) {
        print(k, s->st, SQL_NAMES, data);
        return commit(k, s->st);
    }
    if (writes && !was_open && s->kind != SQL_BEGIN) {
        return run_alone(k, s, print, data);
    }
    if (writes && was_open) {
        time_lock(k, true); /* it takes the lock somewhere within its first step */
    }
    sql_set_wait(k, !writes && !was_open);
    rc = print_rows(k, s, print, data);
    return rc == SQLITE_OK && s->kind == SQL_ROLLBACK && k->run.shares ? SQLITE_BUSY_SNAPSHOT : rc;
}

/* Any other write, such as CREATE TABLE, leaves changes() as it was. */
static bool sets_changes(const struct sql_statement *s)
{
    return sql_changes_rows(sqlite3_sql(s->st));
}

/* SQLite ignores PRAGMA foreign_keys in a transaction. A script for a plain file, where they are off anyway, does
 * not notice that; here its DROP TABLE would cascade. */
static int note_preparations(struct sql_slot *k, const struct sql_statement *s)
{
    unsigned sets = k->stream.foreign_keys ? s->sets : s->sets & ~(unsigned)PREPARES_KEYS_OFF;
    bool uses = s->kind < SQL_BEGIN && !sql_is(sql_first_word(sqlite3_sql(s->st)), "PRAGMA");
    int are_on = 0;

    if ((sets & PREPARES_KEYS_OFF) != 0 && is_open(k) &&
        sqlite3_db_config(k->db, SQLITE_DBCONFIG_ENABLE_FKEY, -1, &are_on) == SQLITE_OK && are_on) {
        return sql_refuse(k, 400, "not_allowed", "",
                          "PRAGMA foreign_keys=OFF has no effect inside a transaction: " SQL_TEXT_KEYS_OFF);
    }
    k->run.unused = sets | (uses ? 0 : k->run.unused & ~s->resets);
    return SQLITE_OK;
}

int sql_execute(struct sql_slot *k, const struct sql_statement *s, sql_printer *print, void *data)
{
    bool was_open = is_open(k), writes = s->writes;
    int rc;

    k->run.changes = 0;
    if (k->stream.in_transaction && !was_open) {
        print(k, s->st, SQL_NAMES, data);
        return refuse_aborted(k, s);
    }
    rc = note_preparations(k, s);
    rc = rc == SQLITE_OK ? run(k, s, print, data) : rc;
    /* A write whose rows were too many has been done, and must not be committed with the rest. */
    if (rc == SQLITE_INTERRUPT || (writes && k->error.status == 413)) {
        sql_roll_back(k);
    }
    k->stream.in_transaction =
        is_open(k) || (was_open && rc != SQLITE_OK && rc != FLOTILLA_SQLITE_UNKNOWN &&
                       s->kind != SQL_COMMIT && s->kind != SQL_ROLLBACK);
    if (writes && sets_changes(s)) {
        k->stream.changes = k->run.changes;
    }
    if (rc != SQLITE_OK) {
        sql_explain(k, rc); /* while run.end still tells which time was over */
    }
    time_lock(k, holds_lock(k));
    return rc;
}

/* ---- Requests -------------------------------------------------------------------------------- */

static bool may_repeat(const struct sql_slot *k)
{
    return !k->run.r->continues && !k->run.has_committed && !is_over(k);
}

bool sql_ends_attempt(const struct sql_slot *k, int rc)
{
    return k->run.move != SQL_LOCAL || k->run.shares || (sql_passes(rc) && may_repeat(k));
}

static int attempt_once(struct sql_slot *k, int (*attempt)(struct sql_slot *k, void *data), void *data)
{
    int rc = k->run.r->op >= SQL_QUERY ? sql_connect(k) : SQLITE_OK;

    k->body.len = 0;
    k->run.printed = FLO_OK;
    k->run.unused = 0;
    k->run.shares = k->run.commits = false;
    time_lock(k, holds_lock(k));
    if (rc == SQLITE_OK && k->db != NULL) {
        sqlite3_progress_handler(k->db, LOOK_EVERY, on_progress, k);
    }
    rc = rc == SQLITE_OK ? attempt(k, data) : rc;
    watch(k, false);
    if (rc == SQLITE_OK && k->run.shares) {
        return SQLITE_BUSY_SNAPSHOT; /* it was left open, to be rolled back */
    }
    if (!k->run.closes && k->run.move == SQL_LOCAL && sql_class_of_slot(k->slot) != SQL_STREAM &&
        sql_stream_has_state(k)) {
        return sql_move_to(k, SQL_STREAM);
    }
    return rc;
}

static bool is_worth_repeating(const struct sql_slot *k, int rc)
{
    bool has_waited = rc == SQLITE_LOCKED && k->run.r->level == READ_FRESH &&
                      uptime_ms() >= k->run.deadline - k->run.r->timeout_ms + SQL_FRESH_MS;

    return rc != SQLITE_OK && k->run.move == SQL_LOCAL && may_repeat(k) && !has_waited &&
           (sql_passes(rc) || (k->run.shares && rc != SQLITE_INTERRUPT));
}

static uint32_t time_to_keep(const struct sql_slot *k)
{
    int left;

    if (k->run.closes || k->run.move != SQL_LOCAL || atomic_load(&k->cancelled) ||
        atomic_load(k->stopping) || !sql_stream_has_state(k)) {
        return 0;
    }
    if (!holds_lock(k)) {
        return SQL_STREAM_IDLE_MS;
    }
    left = k->stream.lock_end != 0 ? sql_left_ms(k->stream.lock_end) : SQL_LOCK_IDLE_MS;
    return (uint32_t)(left < SQL_LOCK_IDLE_MS ? left : SQL_LOCK_IDLE_MS);
}

int sql_attempts(struct sql_slot *k, int (*attempt)(struct sql_slot *k, void *data), void *data,
                 struct sql_answer *a)
{
    int rc;

    atomic_store(&k->until, k->run.deadline + COMMIT_MORE_MS);
    for (;;) {
        sql_forget_error(k);
        rc = attempt_once(k, attempt, data);
        if (!is_worth_repeating(k, rc)) {
            break;
        }
        sql_end_stream(k);
        if (!k->run.shares) {
            sleep_ms(SQL_RETRY_MS);
        }
        k->run.may_share = false;
    }
    atomic_store(&k->until, 0);
    if (k->run.shares && rc != SQLITE_INTERRUPT) {
        sql_forget_error(k); /* it may be about rows that will never be committed */
        rc = SQLITE_BUSY;
    }
    if (rc != SQLITE_OK) {
        sql_answer_failure(k, rc, a);
    }
    a->move = (uint8_t)k->run.move;
    a->keep_ms = time_to_keep(k);
    return rc;
}
