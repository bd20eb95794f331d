/* What went wrong in a request, in words for its client; see engine.h. */
#include "workers/sql/engine.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"
#include "workers/sql/limits.h"
#include "workers/sql/pragmas.h"
#include "lib/dialect/dialect.h"

static const char text_stops[] = "this node is stopping; nothing was written: ask another node";

bool sql_passes(int rc)
{
    return (rc & 0xff) == SQLITE_BUSY || (rc & 0xff) == SQLITE_LOCKED;
}

int sql_extended(struct sql_slot *k, int rc)
{
    return rc == SQLITE_OK || rc == SQLITE_ROW || rc == SQLITE_DONE
               ? rc
               : sqlite3_extended_errcode(k->db);
}

int sql_note_error(struct sql_slot *k, int rc)
{
    char why[DIALECT_WHY_BYTES];

    if (rc != SQLITE_OK && k->error.status == 0) {
        if (k->db != NULL && dialect_cannot_parse(k->db, why)) {
            snprintf(k->error.text, sizeof k->error.text, "this node's %s: " DIALECT_ADVICE, why);
        } else {
            snprintf(k->error.text, sizeof k->error.text, "%s",
                     k->db != NULL ? sqlite3_errmsg(k->db) : sqlite3_errstr(rc));
        }
        if (!sql_passes(rc) && (rc & 0xff) != SQLITE_CONSTRAINT) {
            k->connection.is_spoiled = true;
        }
    }
    return rc;
}

void sql_forget_error(struct sql_slot *k)
{
    k->error.status = 0;
    k->error.text[0] = k->connection.guard.why[0] = '\0';
    k->run.commits = false;
    if (k->run.r->op >= SQL_QUERY) {
        sql_limits_forget();
    }
}

int sql_refuse(struct sql_slot *k, unsigned status, const char *code, const char *field,
               const char *format, ...)
{
    va_list ap;

    k->error.status = status;
    k->error.code = code;
    k->error.field = field;
    va_start(ap, format);
    vsnprintf(k->error.text, sizeof k->error.text, format, ap);
    va_end(ap);
    return SQLITE_ERROR;
}

/* Of a request that commits more than once, an error concerns the last transaction only. */
static const char *written(const struct sql_slot *k)
{
    return k->run.n_written > 0 ? "only what it had committed before was written"
                                : "nothing was written";
}

int sql_refuse_result(struct sql_slot *k)
{
    return sql_refuse(k, 413, "result_too_large", "",
                      "the result is over 7 MiB, so it is not sent, and %s: ask for less, with "
                      "LIMIT for example",
                      written(k));
}

int sql_refuse_unused(struct sql_slot *k)
{
    return sql_refuse(k, 400, "not_allowed", "", "%s would be lost, because this connection ends with the request: %s",
                      sql_preparations[ffs((int)k->run.unused) - 1],
                      (k->run.unused & PREPARES_KEYS_OFF) != 0 ? SQL_TEXT_KEYS_OFF
                                                               : "send what needs it in the same request or stream");
}

static void over_limit(struct sql_slot *k, uint32_t mib, const char *what, const char *hint)
{
    sql_refuse(k, 500, "sql_error", "",
               "this request needs more than its limit of %u MiB %s; %s: %s", mib,
               what, written(k), hint);
}

static void explain_interrupt(const struct sql_slot *k, struct sql_error *e)
{
    *e = (struct sql_error){.status = 400, .code = "timeout", .field = ""};
    if (uptime_ms() < k->run.end || k->run.r->op < SQL_QUERY) {
        *e = (struct sql_error){.status = 503, .code = "shutting_down", .field = ""};
        snprintf(e->text, sizeof e->text,
                 "this node is stopping; %s: ask another node", written(k));
    } else if (k->run.end < k->run.deadline) {
        snprintf(e->text, sizeof e->text,
                 "this role may hold a database's write lock for %g s, so the transaction was "
                 "rolled back; %s: split it into smaller ones, or use an admin token",
                 k->run.r->limits.lock_ms / 1000.0, written(k));
    } else {
        snprintf(e->text, sizeof e->text,
                 "the request timed out and was ended; %s: ask for less, or give it more time",
                 written(k));
    }
}

static void explain_busy(struct sql_slot *k, int rc)
{
    if (atomic_load(k->stopping) && !k->run.has_committed) {
        sql_refuse(k, 503, "shutting_down", "", "%s", text_stops);
    } else if (rc == SQLITE_LOCKED && k->run.r->level > READ_LOCAL) {
        sql_refuse(k, 503, "busy", "", "a %s read could not be confirmed: this node's replica is behind, or cut off "
                   "from a majority. Ask another node; " SQL_TEXT_LOCAL, read_level_name(k->run.r->level));
    } else if (uptime_ms() >= k->run.end) {
        sql_refuse(k, 503, "busy", "",
                   "timed out waiting for a majority or for other writers; %s",
                   written(k));
    } else {
        sql_refuse(k, 503, "busy", "",
                   "another transaction has the write lock, or has written since this one began to "
                   "read; %s: roll back, and begin again with BEGIN IMMEDIATE",
                   written(k));
    }
}

/* True: a limit of SQL from outside is the cause. */
static bool explain_limit(struct sql_slot *k, int rc)
{
    const struct sql_limits *l = &k->run.r->limits;

    if (k->connection.guard.why[0] != '\0') {
        sql_refuse(k, 400, "not_allowed", "", "%s", k->connection.guard.why);
    } else if (sql_limits_temp_refused()) {
        over_limit(k, l->temp_mib, "of temporary files",
                   "sort or group fewer rows, or add an index. The limit is lower while the "
                   "node's disk is nearly full");
    } else if (rc == SQLITE_TOOBIG && !k->run.commits && l->length_mib != 0) {
        over_limit(k, l->length_mib, "for one text, blob or row",
                   k->run.r->may_write
                       ? "use shorter values. The node's max-transaction may be the cause, too"
                       : "use shorter values");
    } else if ((rc & 0xff) == SQLITE_NOMEM) {
        over_limit(k, l->memory_mib, "of memory", "send or ask for less at a time");
    }
    return k->error.status != 0;
}

void sql_explain(struct sql_slot *k, int rc)
{
    if (rc == FLOTILLA_SQLITE_UNKNOWN) {
        sql_refuse(k, 504, "unknown_outcome", "", "no confirmation arrived in time, so %s " SQL_TEXT_UNKNOWN "%s",
                   k->run.n_written > 1 ? "the last transaction" : "this",
                   k->run.n_written > 1 ? ". The request's earlier transactions are not undone" : "");
    } else if (k->error.status != 0 || (k->run.r->op >= SQL_QUERY && explain_limit(k, rc))) {
        return;
    } else if ((rc & 0xff) == SQLITE_INTERRUPT) {
        explain_interrupt(k, &k->error);
    } else if (sql_passes(rc)) {
        explain_busy(k, rc);
    } else if ((rc & 0xff) == SQLITE_FULL) {
        sql_refuse(k, 503, "disk_full", "", "a disk is full; %s", written(k));
    } else {
        k->error.status = rc == SQLITE_AUTH ? 403 : 500; /* flotilla_changes(); the guard's refusals have a text */
        k->error.code = rc == SQLITE_AUTH ? "before_token" : "sql_error";
        k->error.field = "";
    }
}

void sql_explain_partly(struct sql_error *e)
{
    static const char preface[] = "a part was committed, so do not repeat the whole. The rest failed: ";
    size_t n = strlen(preface);

    e->status = 409;
    e->code = "partly_written";
    e->text[sizeof e->text - n - 1] = '\0';
    memmove(e->text + n, e->text, strlen(e->text) + 1);
    memcpy(e->text, preface, n);
}

/* Every status but 409 and 504 promises that the request has written nothing. */
static void answer(const struct sql_slot *k, struct sql_error *e, struct sql_answer *a)
{
    bool has_written = k->run.n_written > 0;

    /* To `flotilla sql`, every status but 504 means that its transaction is rolled back. */
    if (has_written && (k->run.is_in_doubt || k->run.is_script)) {
        e->status = 504;
        e->code = "unknown_outcome";
    } else if (has_written) {
        sql_explain_partly(e);
    }
    sql_answer_error(a, e->status, e->code, e->field, e->text);
    memcpy(a->id, k->run.commit, sizeof a->id);
}

void sql_answer_failure(struct sql_slot *k, int rc, struct sql_answer *a)
{
    sql_explain(k, rc);
    answer(k, &k->error, a);
    k->body.len = 0;
}

bool sql_slot_abandon(struct sql_slot *k, int64_t given_up_at, struct sql_answer *a)
{
    long long end = atomic_load(&k->statements_until);
    int64_t due = given_up_at != 0 && given_up_at < end ? given_up_at : end;
    struct sql_error e;

    if (end <= 0 || uptime_ms() < due + SQL_STUCK_MS ||
        !atomic_compare_exchange_strong(&k->statements_until, &end, SQL_ABANDONED)) {
        return false;
    }
    *a = (struct sql_answer){.slot = k->slot, .stuck = true};
    explain_interrupt(k, &e);
    answer(k, &e, a);
    return true;
}

json_t *sql_parse(struct sql_slot *k, size_t flags)
{
    const struct sql_request *r = k->run.r;
    json_error_t error;
    json_t *v, *baton;

    sql_forget_error(k);
    v = sql_limits_parse(r->body, JSON_REJECT_DUPLICATES | JSON_ALLOW_NUL | JSON_DECODE_ANY | flags,
                         &error);
    baton = json_object_get(v, "baton");
    if (v == NULL && sql_limits_json_refused()) {
        sql_explain(k, SQLITE_NOMEM);
    } else if (v == NULL) {
        sql_refuse(k, 400, "bad_request", "body", "invalid JSON: line %d, column %d: %s", error.line,
                   error.column, error.text);
    } else if (!json_is_object(v)) {
        sql_refuse(k, 400, "bad_request", "body", "it must be a JSON object: %s",
                   r->op == SQL_QUERY ? "{\"sql\": \"SELECT …\"}" : "see doc/reference/http-sql.md");
    } else if (baton == NULL || json_is_null(baton)
                   ? r->baton[0] != '\0'
                   : !json_is_string(baton) || strcmp(json_string_value(baton), r->baton) != 0) {
        sql_refuse(k, 400, "bad_request", "baton",
                   "it must be null, or the baton from the last answer");
    } else {
        return v;
    }
    json_decref(v);
    return NULL;
}
