/* SQL for any database; kv_query.h says what it promises. */
#include "daemon/kv/kv_query.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "core/dirfile.h"
#include "core/error.h"
#include "core/moment.h"
#include "daemon/kv/kv_entry.h"
#include "daemon/kv/kv_guard.h"
#include "daemon/kv/kv_limits.h"
#include "daemon/kv/kv_sql_impl.h"
#include "daemon/kv/kv_value.h"
#include "daemon/kv/kv_worker.h"

#define LOOK_EVERY 1000 /* instructions of SQLite's machine */
#define TAIL_MAX 512    /* what follows the last row */
#define COMMIT_MORE_MS 5000 /* that a COMMIT may take beyond the deadline */
#define ABANDONED (-1)      /* in statements_until */

/* One attempt. */
struct run
{
    struct kv_sql *k;
    const struct kv_query *q;
    struct kv_answer *a;
    struct kv_guard guard;
    struct kv_limits limits;
    char moment[KV_KEY_MAX]; /* the request's key; "": the present */
    int64_t deadline;
    int64_t end; /* of the statements: the deadline, or that of the write lock */
    bool writes;
    bool commits; /* the statements are done */
    bool refused; /* a is the answer, whatever SQLite says */
    int n_params; /* that the statements use */
};

/* ---- The request --------------------------------------------------------- */

static bool bad(struct kv_answer *a, const char *field, const char *message)
{
    kv_answer_error(a, 400, "bad_request", field, message);
    return false;
}

static bool get_members(struct kv_query *q, struct kv_answer *a)
{
    const json_t *sql = json_object_get(q->json, "sql");

    q->sql = json_string_value(sql);
    q->params = json_object_get(q->json, "params");
    if (!json_is_object(q->json)) {
        return bad(a, "body", "it must be a JSON object: {\"sql\": \"SELECT …\"}");
    }
    if (q->sql == NULL) {
        return bad(a, "sql", "it must be a string");
    }
    if (strlen(q->sql) != json_string_length(sql)) {
        return bad(a, "sql", "it must not contain U+0000");
    }
    return q->params == NULL || json_is_array(q->params) ||
           bad(a, "params", "it must be an array");
}

bool kv_query_parse(struct wire_blob raw, struct kv_query *q,
                    struct kv_answer *a)
{
    json_error_t error;
    char message[sizeof error.text + 64];

    memset(q, 0, sizeof *q);
    q->json = json_loadb((const char *)raw.data, raw.len,
                         JSON_REJECT_DUPLICATES | JSON_ALLOW_NUL | JSON_DECODE_ANY,
                         &error);
    if (q->json == NULL) {
        snprintf(message, sizeof message, "no valid JSON: line %d, column %d: %s",
                 error.line, error.column, error.text);
        return bad(a, "body", message);
    }
    if (!get_members(q, a)) {
        json_decref(q->json);
        return false;
    }
    return true;
}

/* ---- Refusals ------------------------------------------------------------ */

/* Ends the attempt; returns a code that is not tried again. */
static int refuse(struct run *x, unsigned status, const char *code,
                  const char *field, const char *message)
{
    kv_answer_error(x->a, status, code, field, message);
    x->refused = true;
    return SQLITE_ERROR;
}

static int too_large(struct run *x)
{
    return refuse(x, 413, "result_too_large", "",
                  "the result has over 7 MiB, so nothing of it is sent and nothing was "
                  "written: ask for less, with LIMIT for example");
}

static int printed(struct run *x, int rc)
{
    return rc == FLO_OK ? SQLITE_OK : rc == FLO_TOOBIG ? too_large(x) : SQLITE_NOMEM;
}

static int put(struct run *x, const char *text)
{
    return printed(x, buf_append(&x->k->body, text, strlen(text)));
}

/* ---- Statements ---------------------------------------------------------- */

static int bind(struct run *x, sqlite3_stmt *st)
{
    int n = sqlite3_bind_parameter_count(st);
    int given = (int)json_array_size(x->q->params);
    char message[100];

    if (n > given) {
        snprintf(message, sizeof message, "a statement has %d parameters, and %d were given",
                 n, given);
        return refuse(x, 400, "bad_request", "params", message);
    }
    x->n_params = n > x->n_params ? n : x->n_params;
    for (int i = 1; i <= n; i++) {
        if (!kv_value_bind(st, i, json_array_get(x->q->params, (size_t)i - 1))) {
            snprintf(message, sizeof message, "number %d is no value of SQLite", i);
            return refuse(x, 400, "bad_request", "params", message);
        }
    }
    return SQLITE_OK;
}

static int put_columns(struct run *x, sqlite3_stmt *st)
{
    int rc = put(x, "{\"columns\":[");

    for (int i = 0; rc == SQLITE_OK && i < sqlite3_column_count(st); i++) {
        const char *name = sqlite3_column_name(st, i);

        rc = name != NULL ? put(x, i > 0 ? "," : "") : SQLITE_NOMEM;
        if (rc == SQLITE_OK) {
            rc = printed(x, kv_text_put(&x->k->body, name, strlen(name)));
        }
    }
    return rc == SQLITE_OK ? put(x, "],\"rows\":[") : rc;
}

static int put_row(struct run *x, sqlite3_stmt *st, bool first)
{
    int rc = put(x, first ? "[" : ",[");

    for (int i = 0; rc == SQLITE_OK && i < sqlite3_column_count(st); i++) {
        rc = put(x, i > 0 ? "," : "");
        if (rc == SQLITE_OK) {
            rc = printed(x, kv_value_put(&x->k->body, st, i));
        }
    }
    return rc == SQLITE_OK ? put(x, "]") : rc;
}

static int put_rows(struct run *x, sqlite3_stmt *st)
{
    int rc = kv_extended(x->k, sqlite3_step(st));

    for (bool first = true; rc == SQLITE_ROW; first = false) {
        rc = put_row(x, st, first);
        if (rc == SQLITE_OK) {
            rc = kv_extended(x->k, sqlite3_step(st));
        }
    }
    return rc == SQLITE_DONE ? SQLITE_OK : rc;
}

static int run_statement(struct run *x, sqlite3_stmt *st, bool first)
{
    sqlite3 *db = x->k->db;
    sqlite3_int64 before = sqlite3_total_changes64(db);
    char end[64] = "]}";
    int rc;

    if (x->moment[0] != '\0' && !sqlite3_stmt_readonly(st)) {
        return refuse(x, 400, "not_allowed", "",
                      "the past can only be read; to write to it, restore it under another name");
    }
    if (!x->writes && !sqlite3_stmt_readonly(st)) {
        return refuse(x, KV_WRITES, "role_too_low", "",
                      "this writes, and that token's role may only read; nothing was written");
    }
    rc = bind(x, st);
    rc = rc == SQLITE_OK ? put(x, first ? "" : ",") : rc;
    rc = rc == SQLITE_OK ? put_columns(x, st) : rc;
    rc = rc == SQLITE_OK ? put_rows(x, st) : rc;
    if (!sqlite3_stmt_readonly(st)) {
        /* A statement that is no INSERT, UPDATE or DELETE leaves the number of the last one. */
        snprintf(end, sizeof end, "],\"changes\":%lld}",
                 sqlite3_total_changes64(db) != before ? sqlite3_changes64(db) : 0);
    }
    return rc == SQLITE_OK ? put(x, end) : rc;
}

static int run_statements(struct run *x)
{
    const char *sql = x->q->sql;
    bool first = true;
    int rc = put(x, "{\"results\":[");

    while (rc == SQLITE_OK && *sql != '\0') {
        sqlite3_stmt *st = NULL;

        rc = kv_extended(x->k, sqlite3_prepare_v2(x->k->db, sql, -1, &st, &sql));
        if (rc == SQLITE_OK && st != NULL) { /* else it was a comment */
            rc = run_statement(x, st, first);
            first = false;
        }
        kv_note_error(x->k, rc);
        sqlite3_finalize(st);
    }
    if (rc == SQLITE_OK && x->n_params != (int)json_array_size(x->q->params)) {
        rc = refuse(x, 400, "bad_request", "params", "more were given than the statements use");
    }
    return rc;
}

/* ---- The transaction ----------------------------------------------------- */

static int on_progress(void *data)
{
    const struct run *x = data;

    return kv_now() >= x->end || atomic_load(&x->k->cancelled) ||
           atomic_load(x->k->stopping);
}

static int open_database(struct run *x, const struct kv_request *r)
{
    int n = (int)(strlen(x->k->path) - strlen(KV_ANY_DATABASE));
    char path[DIRFILE_PATH_BYTES];
    sqlite3 *db = NULL;
    int rc;

    if (x->moment[0] != '\0') {
        snprintf(path, sizeof path, "%.*s" MOMENTS_DIRECTORY "/%.*s", n, x->k->path,
                 (int)strcspn(x->moment, " /"), x->moment);
    } else {
        snprintf(path, sizeof path, "%.*s%s%s", n, x->k->path, db_label(r->id), db_ending(r->id));
    }
    rc = kv_limits_open(path, &db,
                        (x->writes ? SQLITE_OPEN_READWRITE : SQLITE_OPEN_READONLY) |
                            SQLITE_OPEN_NOMUTEX);
    kv_set_db(x->k, db);
    if (rc == SQLITE_OK) {
        sqlite3_busy_timeout(db, kv_left_ms(x->deadline));
        sqlite3_progress_handler(db, LOOK_EVERY, on_progress, x);
    }
    if (rc == SQLITE_OK && !x->writes) {
        rc = kv_exec(x->k, "PRAGMA query_only = 1");
    }
    if (rc == SQLITE_OK && kv_class_of_slot(x->k->slot) == KV_LINEARIZABLE) {
        rc = kv_exec(x->k, "PRAGMA flotilla_read = linearizable");
    }
    return kv_note_error(x->k, rc);
}

/* Which transaction it was, or would be: flotilla_committed() knows its outcome. */
static void last_commit(struct kv_sql *k, wire_str token)
{
    sqlite3_stmt *st = NULL;

    token[0] = '\0';
    if (kv_prepare(k, "SELECT flotilla_last_commit()", &st) == SQLITE_OK &&
        sqlite3_step(st) == SQLITE_ROW && sqlite3_column_text(st, 0) != NULL) {
        snprintf(token, sizeof(wire_str), "%s", sqlite3_column_text(st, 0));
    }
    sqlite3_finalize(st);
}

/* From here on nothing may fail after it is committed: there is room for the end. */
static int finish(struct run *x)
{
    struct kv_sql *k = x->k;
    char end[TAIL_MAX] = "]}\n";
    int rc = printed(x, buf_reserve(&k->body, sizeof end));

    x->commits = true;
    if (rc == SQLITE_OK) {
        sqlite3_progress_handler(k->db, 0, NULL, NULL);
        rc = x->writes ? kv_commit(k, x->deadline) : kv_exec(k, "COMMIT");
        kv_note_error(k, rc);
    }
    if (x->writes && (rc == SQLITE_OK || rc == FLOTILLA_SQLITE_UNKNOWN)) {
        last_commit(k, x->a->id);
    }
    if (rc == SQLITE_OK && x->a->id[0] != '\0') {
        snprintf(end, sizeof end, "],\"commit\":\"%s\"}\n", x->a->id);
    }
    if (strchr(x->moment, ' ') != NULL) {
        snprintf(end, sizeof end, "],%.200s}\n", strchr(x->moment, ' ') + 1);
    }
    return rc == SQLITE_OK ? put(x, end) : rc;
}

/* The transaction has begun, and the time with the write lock counts from now. */
static int run_guarded(struct run *x)
{
    struct kv_sql *k = x->k;
    int64_t lock_end = kv_now() + x->limits.lock_ms;
    int rc = kv_guard_on(&x->guard, k->db);

    if (x->writes && x->limits.lock_ms != 0 && lock_end < x->deadline) {
        x->end = lock_end;
        k->lock_ms = x->limits.lock_ms;
    }
    atomic_store(&k->statements_until, x->end);
    rc = rc == SQLITE_OK ? run_statements(x) : rc;
    if (atomic_exchange(&k->statements_until, 0) == ABANDONED) {
        for (;;) {
            pause(); /* the caller was told that nothing is written */
        }
    }
    kv_guard_off(k->db);
    return rc;
}

static int attempt(struct run *x, const struct kv_request *r)
{
    struct kv_sql *k = x->k;
    int rc;

    k->body.len = 0;
    k->lock_ms = 0;
    x->end = x->deadline;
    x->refused = x->commits = false;
    x->n_params = 0;
    rc = open_database(x, r);
    if (rc == SQLITE_OK) {
        rc = kv_note_error(k, kv_exec(k, x->writes ? "BEGIN IMMEDIATE" : "BEGIN"));
    }
    if (rc == SQLITE_OK) {
        rc = run_guarded(x);
    }
    if (rc == SQLITE_OK) {
        rc = finish(x);
    }
    kv_drop(k); /* rolls back what is open */
    return rc;
}

/* ---- The answer ---------------------------------------------------------- */

static void explain_interrupt(const struct kv_sql *k, int64_t end, struct kv_answer *a)
{
    wire_str message;

    if (kv_now() < end) {
        kv_answer_error(a, 503, "shutting_down", "",
                        "this node stops; nothing was written: ask another node");
    } else if (k->lock_ms != 0) {
        snprintf(message, sizeof message,
                 "this role may hold a database's write lock for %g s, so the transaction was "
                 "rolled back; nothing was written: split it into smaller ones, or use a token of "
                 "the role admin", k->lock_ms / 1000.0);
        kv_answer_error(a, 400, "timeout", "", message);
    } else {
        kv_answer_error(a, 400, "timeout", "",
                        "it was not done in its time, and was ended; nothing was written: ask for "
                        "less, or give it more time");
    }
}

static void over_limit(struct run *x, uint32_t mib, const char *what, const char *hint)
{
    wire_str message;

    snprintf(message, sizeof message,
             "this request may use %u MiB %s, and needs more; nothing was written: %s", mib, what,
             hint);
    refuse(x, 500, "sql_error", "", message);
}

static void out_of_memory(struct run *x)
{
    over_limit(x, x->limits.memory_mib, "of memory", "send or ask for less at a time");
}

/* Nothing was written. */
static void explain(struct run *x, int rc)
{
    if (x->guard.why[0] != '\0') {
        refuse(x, 400, "not_allowed", "", x->guard.why);
        return;
    }
    if (kv_limits_temp_refused()) {
        over_limit(x, x->limits.temp_mib, "of temporary files",
                   "sort or group fewer rows, or add an index. The limit is lower while the "
                   "node's disk is nearly full");
        return;
    }
    if (rc == SQLITE_TOOBIG && !x->commits && x->limits.length_mib != 0) {
        over_limit(x, x->limits.length_mib, "for one text, blob or row",
                   x->writes ? "use shorter values. The node's max-transaction may be the cause, too"
                             : "use shorter values");
        return;
    }
    switch (rc & 0xff) {
        case SQLITE_INTERRUPT:
            explain_interrupt(x->k, x->end, x->a);
            return;
        case SQLITE_BUSY:
        case SQLITE_LOCKED:
            refuse(x, 503, "busy", "",
                   "no majority, or other writers were in the way, until the time was up; "
                   "nothing was written");
            return;
        case SQLITE_FULL:
            refuse(x, 503, "disk_full", "", "a disk is full; nothing was written");
            return;
        case SQLITE_NOMEM:
            out_of_memory(x);
            return;
        default:
            refuse(x, 500, "sql_error", "", x->k->error);
    }
}

static void answer(struct run *x, int rc)
{
    if (rc == SQLITE_OK) {
        x->a->status = 200;
        x->a->body = (struct wire_blob){x->k->body.data, (uint32_t)x->k->body.len};
    } else if (rc == FLOTILLA_SQLITE_UNKNOWN) {
        kv_answer_error(x->a, 504, "unknown_outcome", "",
                        "this may or may not have been written, and nobody could tell in time: "
                        "look before you write it again");
    } else if (!x->refused) {
        explain(x, rc);
    }
}

void kv_query(struct kv_sql *k, const struct kv_request *r,
              struct kv_answer *a)
{
    struct kv_query q;
    struct run x = {.k = k, .q = &q, .a = a, .limits = r->limits,
                    .deadline = kv_now() + r->timeout_ms,
                    .writes = kv_class_of_slot(k->slot) == KV_WRITE};
    int rc;

    memset(a, 0, sizeof *a);
    a->slot = k->slot;
    if (r->has_key && r->key.len > 0) {
        snprintf(x.moment, sizeof x.moment, "%.*s", (int)r->key.len, (const char *)r->key.data);
    }
    kv_limits_set(&r->limits);
    if (!kv_query_parse(r->body, &q, a)) {
        if (kv_limits_json_refused()) {
            out_of_memory(&x);
        }
        return;
    }
    atomic_store(&k->until, x.deadline + COMMIT_MORE_MS);
    for (;;) {
        rc = attempt(&x, r);
        if (!kv_passes(rc) || kv_now() >= x.deadline || atomic_load(&k->cancelled) ||
            atomic_load(k->stopping)) {
            break;
        }
        kv_pause_ms(KV_RETRY_MS);
    }
    atomic_store(&k->until, 0);
    answer(&x, rc);
    json_decref(q.json);
}

bool kv_query_abandon(struct kv_sql *k, int64_t given_up_at, struct kv_answer *a)
{
    long long end = atomic_load(&k->statements_until);
    int64_t due = given_up_at != 0 && given_up_at < end ? given_up_at : end;

    if (end <= 0 || kv_now() < due + KV_STUCK_MS ||
        !atomic_compare_exchange_strong(&k->statements_until, &end, ABANDONED)) {
        return false;
    }
    *a = (struct kv_answer){.slot = k->slot, .stuck = true};
    explain_interrupt(k, end, a);
    return true;
}
