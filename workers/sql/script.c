/* The connection of `flotilla sql`; see script.h. */
#include "workers/sql/script.h"

#include <string.h>

#include "lib/base/error.h"
#include "lib/base/sql_token.h"
#include "workers/sql/adopt.h"
#include "workers/sql/engine.h"
#include "workers/sql/hrana.h"
#include "workers/sql/result.h"
#include "workers/sql/value.h"

#define FULL_BYTES (3u << 20) /* one more row or part still fits into SQL_RESULT_MAX */
#define END_BYTES 2048        /* for the members after the results */
#define YIELD_MS 20
#define YIELD_BYTES (64u << 10)

struct script
{
    const json_t *steps;
    bool resumes;
};

static int execute(struct sql_slot *k, const struct sql_statement *s)
{
    int rc = sql_result(k, s, true);

    if (s->st != k->stream.cursor.st) {
        sql_release(k, s->st);
    }
    return rc;
}

static int run_text(struct sql_slot *k, const char *text, bool adopts)
{
    struct sql_statement s;
    int rc = sql_compile(k, &text, &s);

    if (rc == SQLITE_OK && (s.st == NULL || *sql_first_word(text) != '\0')) {
        rc = sql_refuse(k, 400, "bad_request", "script", "a step must be exactly one statement");
    } else if (rc == SQLITE_OK && sqlite3_bind_parameter_count(s.st) > 0) {
        rc = sql_refuse(k, 400, "bad_request", "script",
                        "this statement has parameters, such as ? or :name; write their values");
    } else if (rc == SQLITE_OK && sql_is(sql_first_word(sqlite3_sql(s.st)), "VACUUM")) {
        rc = sql_refuse(k, 400, "not_allowed", "",
                        "VACUUM is not allowed here: run it on a node, in the sqlite3 shell with the extension");
    }
    if (rc != SQLITE_OK) {
        sql_release(k, s.st);
        return rc;
    }
    s.instead = adopts ? sql_adopt : NULL;
    return execute(k, &s);
}

/* Appends to stream.text, with a NUL behind it that does not count. */
static int add_text(struct sql_slot *k, const json_t *v)
{
    struct buf *text = &k->stream.text;
    size_t before = text->len;
    int rc;

    if (text->data == NULL) {
        buf_init(text, k->run.r->may_write ? SQL_STATEMENT_MAX : SQL_FRAME_MAX);
    }
    rc = sql_text_get(text, v);
    if (rc == FLO_OK) {
        rc = buf_put_u8(text, 0);
    }
    if (rc == FLO_TOOBIG) {
        return sql_refuse(k, 413, "too_large", "script",
                          "this role's statements are limited to %zu MiB",
                          text->max >> 20);
    }
    if (rc == FLO_NOMEM) {
        return SQLITE_NOMEM;
    }
    if (rc != FLO_OK || before + strlen((char *)text->data + before) + 1 != text->len) {
        return sql_refuse(k, 400, "bad_request", "script", "a step must be a text without U+0000");
    }
    text->len--;
    return SQLITE_OK;
}

static int run_step(struct sql_slot *k, const json_t *step)
{
    const json_t *piece = json_object_get(step, "piece"), *adopt = json_object_get(step, "adopt");
    int rc = add_text(k, piece != NULL ? piece : adopt != NULL ? adopt : step);

    if (rc == SQLITE_OK && piece != NULL) {
        sql_put(k, "{}");
        return SQLITE_OK;
    }
    if (rc == SQLITE_OK) {
        rc = run_text(k, (char *)k->stream.text.data, adopt != NULL);
    }
    buf_close(&k->stream.text);
    return rc;
}

/* True if the client could send the same request to another node. */
static bool may_go_elsewhere(const struct sql_slot *k)
{
    return !k->run.r->continues && !k->run.has_committed;
}

static int put_error(struct sql_slot *k, int rc)
{
    if (sql_ends_attempt(k, rc)) {
        return rc;
    }
    sql_explain(k, rc);
    if (k->error.status == 503 && may_go_elsewhere(k)) {
        return rc;
    }
    k->run.printed = FLO_OK;
    sql_put(k, "],\"error\":{\"code\":\"");
    sql_put(k, k->error.code);
    sql_put(k, "\",\"message\":");
    sql_printed(k, hrana_put_text(&k->body, k->error.text, strlen(k->error.text)));
    sql_put(k, "}");
    return SQLITE_OK;
}

/* Statements outside a transaction must fare as if each had its own request: with its whole time, and its rows shown soon. */
static bool yields(const struct sql_slot *k)
{
    return !k->stream.in_transaction &&
           (k->body.len >= YIELD_BYTES || k->run.deadline - uptime_ms() <= k->run.r->timeout_ms - YIELD_MS);
}

static int attempt(struct sql_slot *k, void *data)
{
    const struct script *script = data;
    size_t first, mark;
    int rc = SQLITE_OK;

    sql_put(k, "{\"results\":[");
    first = mark = k->body.len;
    if (script->resumes && k->stream.cursor.st != NULL) {
        rc = execute(k, &(struct sql_statement){.st = k->stream.cursor.st});
    }
    for (size_t i = 0; i < json_array_size(script->steps); i++) {
        if (rc != SQLITE_OK || k->stream.cursor.st != NULL || k->body.len >= FULL_BYTES || (i > 0 && yields(k))) {
            break;
        }
        mark = k->body.len;
        sql_put(k, mark > first ? "," : "");
        rc = run_step(k, json_array_get(script->steps, i));
    }
    if (rc == SQLITE_OK) {
        sql_put(k, "]");
    } else {
        sql_drop_pending(k);
        k->body.len = mark;
        rc = put_error(k, rc);
    }
    sql_printed(k, buf_reserve(&k->body, END_BYTES));
    return rc == SQLITE_OK && k->run.printed != FLO_OK ? sql_refuse_result(k) : rc;
}

int sql_script(struct sql_slot *k, const json_t *body, struct sql_answer *a)
{
    const char *pending = json_string_value(json_object_get(body, "pending"));
    struct script script = {.steps = json_object_get(body, "script"),
                            .resumes = pending != NULL && strcmp(pending, "resume") == 0};
    wire_str baton;
    int rc;

    k->run.closes = false;
    k->run.is_script = true;
    if (pending == NULL) {
        sql_drop_pending(k);
    }
    rc = sql_attempts(k, attempt, &script, a);
    if (rc == SQLITE_OK && a->keep_ms == 0 && sql_stream_has_state(k) && may_go_elsewhere(k)) {
        rc = SQLITE_INTERRUPT; /* the node began to stop before it could keep the stream */
        sql_answer_failure(k, rc, a);
    }
    if (rc != SQLITE_OK || json_is_true(json_object_get(body, "close"))) {
        a->keep_ms = 0;
    }
    if (rc == SQLITE_OK) {
        sql_put(k, ",\"yields\":true,\"baton\":\"");
        sql_put(k, sql_stream_baton(k, a, baton));
        sql_put(k, k->stream.in_transaction ? "\",\"transaction\":true" : "\"");
        sql_put(k, sql_stream_has_settings(k) ? ",\"settings\":true" : "");
    }
    return rc;
}
