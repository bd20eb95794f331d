/* Operations by SQL, through the extension, as an application does them: one
 * statement is one transaction, and SQLite's busy handler waits.
 *
 * What an error means to the operation:
 *
 *   51210         the outcome is not known: ask flotilla_committed() until it
 *                 is, for RESOLVE_MS. 1: done. 0: like the next
 *   any other     certainly not done. Tried again while the busy timeout,
 *                 counted from the operation's beginning, is not over
 *   CONSTRAINT,   a mistake of this program's, or of somebody else in its
 *   ERROR         tables: failed at once
 *
 * After an outcome that was asked for, this node may not have the transaction
 * yet: it is waited for, so that the client sees its own writes afterwards. */
#include <errno.h>
#include <fcntl.h>
#include <sqlite3.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli/attack/load.h"
#include "cli/base/process.h"
#include "lib/base/error.h"

#define RESOLVE_MS 20000
#define AGAIN_MS 30 /* between two tries, and two questions */
#define SETUP_BUSY_MS 10000
#define OPEN_MS 15000
#define BALLAST_BYTES (5u << 20) /* more than 4 MiB bypass Raft's log */

struct load_sql
{
    sqlite3 *db;
    const struct load *d;
    sqlite3_stmt *verbs[LOAD_VERBS];
    sqlite3_stmt *token, *committed, *wait;
};

static const char tables[] =
    "CREATE TABLE IF NOT EXISTS load_run(run INTEGER PRIMARY KEY,"
    " command TEXT, seed TEXT, adds INTEGER NOT NULL DEFAULT 0);"
    "CREATE TABLE IF NOT EXISTS load_item(run INTEGER, key INTEGER,"
    " value INTEGER, body BLOB, PRIMARY KEY (run, key)) WITHOUT ROWID;";

/* ?1 run, ?2 key, ?3 value, ?4 body */
static const char *const statements[LOAD_VERBS] = {
    "INSERT INTO load_item(run, key, value, body) VALUES (?1, ?2, ?3, ?4)",
    "SELECT value, body FROM load_item WHERE run = ?1 AND key = ?2",
    ("INSERT INTO load_item(run, key, value, body) VALUES (?1, ?2, ?3, ?4)"
     " ON CONFLICT(run, key) DO UPDATE SET value = ?3, body = ?4"),
    "DELETE FROM load_item WHERE run = ?1 AND key = ?2",
    "UPDATE load_run SET adds = adds + 1 WHERE run = ?1",
};

/* ---- Opening ------------------------------------------------------------- */

/* A number; -1: none, or an error. */
static int64_t query(sqlite3 *db, const char *sql)
{
    sqlite3_stmt *stmt = NULL;
    int64_t v = -1;

    if (sqlite3_prepare_v2(db, sql, -1, &stmt, NULL) == SQLITE_OK &&
        sqlite3_step(stmt) == SQLITE_ROW) {
        v = sqlite3_column_int64(stmt, 0);
    }
    sqlite3_finalize(stmt);
    return v;
}

static bool prepare(struct load_sql *s, const char *sql, sqlite3_stmt **stmt)
{
    return sqlite3_prepare_v3(s->db, sql, -1, SQLITE_PREPARE_PERSISTENT, stmt,
                              NULL) == SQLITE_OK;
}

static bool prepare_all(struct load_sql *s)
{
    bool good = true;

    for (int i = 0; i < LOAD_VERBS && good; i++) {
        good = prepare(s, statements[i], &s->verbs[i]);
    }
    return good && prepare(s, "SELECT flotilla_last_commit()", &s->token) &&
           prepare(s, "SELECT flotilla_committed(?1)", &s->committed) &&
           prepare(s, "SELECT flotilla_wait(?1, ?2)", &s->wait);
}

/* Is the transaction that began this run on this node? */
static bool has_run(struct load_sql *s)
{
    char sql[64];

    snprintf(sql, sizeof sql, "SELECT flotilla_wait(%lld, 1000)",
             (long long)s->d->shared->txid);
    return query(s->db, sql) == 1;
}

static char *path_of(const struct load *d, unsigned node)
{
    return format("%s/node%u/%s.db", d->l.dir, node, d->db);
}

static struct load_sql *try_open(const struct load *d, const char *path,
                                 char *error, size_t n)
{
    struct load_sql *s = must(calloc(1, sizeof *s));

    s->d = d;
    if (sqlite3_open_v2(path, &s->db, SQLITE_OPEN_READWRITE |
                        SQLITE_OPEN_NOMUTEX, NULL) != SQLITE_OK ||
        sqlite3_busy_timeout(s->db, (int)d->plan->busy_ms) != SQLITE_OK ||
        sqlite3_exec(s->db, "PRAGMA flotilla_pipeline = off", NULL, NULL, NULL) != SQLITE_OK ||
        !has_run(s) || !prepare_all(s)) {
        snprintf(error, n, "%s: %s", path,
                 s->db != NULL ? sqlite3_errmsg(s->db) : "out of memory");
        load_sql_close(s);
        return NULL;
    }
    return s;
}

/* A node that has not heard of the database yet, hears of it soon. */
struct load_sql *load_sql_open(const struct load *d, unsigned node, char *error,
                               size_t n)
{
    uint64_t deadline = now_ms() + OPEN_MS;
    char *path = path_of(d, node);
    struct load_sql *s;

    while ((s = try_open(d, path, error, n)) == NULL && now_ms() < deadline) {
        sleep_ms(AGAIN_MS);
    }
    if (s != NULL) {
        error[0] = '\0';
    }
    free(path);
    return s;
}

void load_sql_close(struct load_sql *s)
{
    for (int i = 0; i < LOAD_VERBS; i++) {
        sqlite3_finalize(s->verbs[i]);
    }
    sqlite3_finalize(s->token);
    sqlite3_finalize(s->committed);
    sqlite3_finalize(s->wait);
    (void)sqlite3_close(s->db);
    free(s);
}

/* ---- Unknown outcomes ---------------------------------------------------- */

/* The first column of the first row as a number; -1: none, or an error. */
static int64_t ask(sqlite3_stmt *stmt)
{
    int64_t v = -1;

    if (sqlite3_step(stmt) == SQLITE_ROW &&
        sqlite3_column_type(stmt, 0) == SQLITE_INTEGER) {
        v = sqlite3_column_int64(stmt, 0);
    }
    (void)sqlite3_reset(stmt);
    return v;
}

/* Until the replica of this node has it. */
static bool catch_up(struct load_sql *s, const char *token, int64_t until_ns)
{
    sqlite3_bind_int64(s->wait, 1, strtoll(token, NULL, 10));
    sqlite3_bind_int(s->wait, 2, 1000);
    while (ask(s->wait) != 1) {
        if (load_now_ns() > until_ns) {
            return false;
        }
        sleep_ms(AGAIN_MS);
    }
    return true;
}

/* 1 committed, 0 certainly not, -1 nobody knows. */
static int resolve(struct load_sql *s)
{
    int64_t until_ns = load_now_ns() + RESOLVE_MS * 1000000ll;
    char token[64] = "";
    int answer = -1;

    if (sqlite3_step(s->token) == SQLITE_ROW &&
        sqlite3_column_text(s->token, 0) != NULL) {
        snprintf(token, sizeof token, "%s",
                 (const char *)sqlite3_column_text(s->token, 0));
    }
    (void)sqlite3_reset(s->token);
    sqlite3_bind_text(s->committed, 1, token, -1, SQLITE_STATIC);
    while (token[0] != '\0' && answer == -1 && load_now_ns() < until_ns) {
        answer = (int)ask(s->committed);
        if (answer == -1) {
            sleep_ms(AGAIN_MS);
        }
    }
    if (answer == 1 && !catch_up(s, token, until_ns)) {
        answer = -1; /* said to be committed, and never seen: judge that */
    }
    sqlite3_clear_bindings(s->committed);
    return answer;
}

/* ---- One operation ------------------------------------------------------- */

static void bind_op(struct load_sql *s, const struct load_op *op,
                    sqlite3_stmt *stmt, const unsigned char *body)
{
    sqlite3_bind_int64(stmt, 1, s->d->shared->run);
    if (op->verb != LOAD_COUNT) {
        sqlite3_bind_int64(stmt, 2, op->key);
    }
    if (op->value != 0) {
        sqlite3_bind_int64(stmt, 3, op->value);
        sqlite3_bind_blob(stmt, 4, body, LOAD_BODY, SQLITE_STATIC);
    }
}

/* The row's value, if its body belongs to it. */
static int64_t row_value(sqlite3_stmt *stmt)
{
    int64_t value = sqlite3_column_int64(stmt, 0);
    const void *body = sqlite3_column_blob(stmt, 1);
    unsigned char wanted[LOAD_BODY];

    load_body(value, wanted);
    return body != NULL && sqlite3_column_bytes(stmt, 1) == LOAD_BODY &&
                   memcmp(body, wanted, LOAD_BODY) == 0
               ? value
               : -1;
}

/* Once. SQLite's extended code. */
static int attempt(struct load_sql *s, const struct load_op *op,
                   sqlite3_stmt *stmt, struct load_record *r)
{
    r->value = op->value;
    if (sqlite3_step(stmt) == SQLITE_ROW) {
        r->value = row_value(stmt);
    }
    if (sqlite3_reset(stmt) != SQLITE_OK) {
        return sqlite3_extended_errcode(s->db);
    }
    r->missed = op->verb == LOAD_DELETE && sqlite3_changes(s->db) == 0;
    return SQLITE_OK;
}

/* The same in a large transaction, which the caller rolls back if it is left open. */
static int attempt_large(struct load_sql *s, const struct load_op *op,
                         sqlite3_stmt *stmt, struct load_record *r)
{
    char *begin = format("BEGIN IMMEDIATE;"
                         "CREATE TABLE IF NOT EXISTS load_ballast(id INTEGER PRIMARY KEY, body BLOB);"
                         "REPLACE INTO load_ballast(id, body) VALUES (%u, randomblob(%u))",
                         op->ballast, BALLAST_BYTES);
    bool good = sqlite3_exec(s->db, begin, NULL, NULL, NULL) == SQLITE_OK &&
                attempt(s, op, stmt, r) == SQLITE_OK &&
                sqlite3_exec(s->db, "COMMIT", NULL, NULL, NULL) == SQLITE_OK;

    free(begin);
    return good ? SQLITE_OK : sqlite3_extended_errcode(s->db);
}

/* What became of it, before it may be tried again. */
static enum outcome outcome_of(struct load_sql *s, int rc,
                               struct load_record *r)
{
    int answer;

    if (rc == SQLITE_OK) {
        return OUTCOME_OK;
    }
    r->error = rc;
    if (rc != FLOTILLA_SQLITE_UNKNOWN) {
        return OUTCOME_FAILED;
    }
    answer = resolve(s);
    r->resolved = answer != -1;
    r->missed = false;
    return answer == 1   ? OUTCOME_OK
           : answer == 0 ? OUTCOME_FAILED
                         : OUTCOME_UNKNOWN;
}

static bool is_hopeless(int rc)
{
    return (rc & 0xff) == SQLITE_CONSTRAINT || (rc & 0xff) == SQLITE_ERROR;
}

static int ms_left(const struct load_sql *s, const struct load_record *r)
{
    int64_t spent_ms = (load_now_ns() - r->start_ns) / 1000000;

    return (int)((int64_t)s->d->plan->busy_ms - spent_ms);
}

void load_sql_do(struct load_sql *s, const struct load_op *op,
                 struct load_record *r, char *error, size_t n)
{
    sqlite3_stmt *stmt = s->verbs[op->verb];
    unsigned char body[LOAD_BODY];
    int left;

    load_body(op->value, body);
    bind_op(s, op, stmt, body);
    for (;;) {
        int rc = op->ballast != 0 ? attempt_large(s, op, stmt, r) : attempt(s, op, stmt, r);

        if (rc != SQLITE_OK && error[0] == '\0') {
            snprintf(error, n, "%d: %s", rc, sqlite3_errmsg(s->db));
        }
        if (!sqlite3_get_autocommit(s->db)) {
            (void)sqlite3_exec(s->db, "ROLLBACK", NULL, NULL, NULL);
        }
        r->outcome = (uint8_t)outcome_of(s, rc, r);
        left = ms_left(s, r);
        if (r->outcome != OUTCOME_FAILED || left <= 0 || is_hopeless(rc)) {
            break;
        }
        r->retries += r->retries < UINT16_MAX;
        sleep_ms(left < AGAIN_MS ? (unsigned)left : AGAIN_MS);
        left = ms_left(s, r);
        sqlite3_busy_timeout(s->db, left > 1 ? left : 1);
    }
    if (r->retries > 0) {
        sqlite3_busy_timeout(s->db, (int)s->d->plan->busy_ms);
    }
    sqlite3_clear_bindings(stmt);
}

/* ---- Before the run ------------------------------------------------------ */

/* The run's number; 0 and the error. */
static int64_t begin_run(sqlite3 *db, const struct load_plan *p)
{
    char *sql = sqlite3_mprintf(
        "INSERT INTO load_run(command, seed) VALUES (%Q, '%llu')", p->command,
        (unsigned long long)p->seed);
    int64_t run = 0;

    sqlite3_busy_timeout(db, SETUP_BUSY_MS);
    if (sqlite3_exec(db, tables, NULL, NULL, NULL) == SQLITE_OK &&
        sqlite3_exec(db, must(sql), NULL, NULL, NULL) == SQLITE_OK) {
        run = sqlite3_last_insert_rowid(db);
    }
    sqlite3_free(sql);
    return run;
}

static void prepare_here(const struct load *d, char *error, size_t n)
{
    char *path = path_of(d, d->leader);
    sqlite3 *db = NULL;

    if (!load_extension(error, n)) {
        return;
    }
    if (sqlite3_open(path, &db) == SQLITE_OK) {
        d->shared->run = begin_run(db, d->plan);
    }
    if (d->shared->run == 0) {
        snprintf(error, n, "%s: %s", path, sqlite3_errmsg(db));
    } else {
        /* 'txid:id': SQLite takes the number before the colon. */
        d->shared->txid = query(
            db, "SELECT CAST(flotilla_last_commit() AS INT)");
    }
    sqlite3_close(db);
    free(path);
}

int64_t load_sql_prepare(const struct load *d)
{
    char *error = d->shared->result[0].error;
    pid_t pid = fork();
    int status = 0;

    if (pid == 0) {
        prepare_here(d, error, sizeof d->shared->result[0].error);
        _exit(0);
    }
    if (pid < 0 || waitpid(pid, &status, 0) != pid || status != 0) {
        complain("cannot prepare the load: %s",
                 pid < 0 ? strerror(errno) : "its process died");
        return 0;
    }
    if (d->shared->run == 0) {
        complain("%s", error);
    }
    error[0] = '\0';
    return d->shared->run;
}
