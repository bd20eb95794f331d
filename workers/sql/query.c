/* POST /_db/NAME/sql; see query.h. */
#include "workers/sql/query.h"

#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"
#include "workers/sql/engine.h"
#include "workers/sql/result.h"
#include "workers/sql/script.h"
#include "workers/sql/value.h"

/* What was asked; borrowed from the parsed body. */
struct query
{
    const char *sql;
    const json_t *params; /* an array, or NULL */
    int n_used;           /* of these */
    unsigned n_completed; /* statements */
};

static int bad(struct sql_slot *k, const char *field, const char *message)
{
    return sql_refuse(k, 400, "bad_request", field, "%s", message);
}

static int get_members(struct sql_slot *k, const json_t *body, struct query *q)
{
    const json_t *sql = json_object_get(body, "sql");

    *q = (struct query){.sql = json_string_value(sql), .params = json_object_get(body, "params")};
    k->run.closes = json_object_get(body, "baton") == NULL;
    if (q->sql == NULL) {
        return bad(k, "sql", "it must be a string");
    }
    if (strlen(q->sql) != json_string_length(sql)) {
        return bad(k, "sql", "it must not contain U+0000");
    }
    if (!k->run.closes && k->run.r->has_key) { /* null; the daemon has refused any other */
        return bad(k, "baton", "a request for a past moment cannot use a baton");
    }
    return q->params == NULL || json_is_array(q->params) ? SQLITE_OK
                                                         : bad(k, "params", "it must be an array");
}

static int bind(struct sql_slot *k, struct query *q, sqlite3_stmt *st)
{
    int n = sqlite3_bind_parameter_count(st);
    int given = (int)json_array_size(q->params);

    if (n > given) {
        return sql_refuse(k, 400, "bad_request", "params",
                          "a statement has %d parameters, and %d were given", n, given);
    }
    q->n_used = n > q->n_used ? n : q->n_used;
    for (int i = 1; i <= n; i++) {
        if (!sql_value_bind(st, i, json_array_get(q->params, (size_t)i - 1))) {
            return sql_refuse(k, 400, "bad_request", "params",
                              "parameter %d is not a valid SQLite value", i);
        }
    }
    return SQLITE_OK;
}

static int run_statement(struct sql_slot *k, struct query *q, const struct sql_statement *s)
{
    static const char *const words[] = {
        [SQL_BEGIN] = "BEGIN", [SQL_COMMIT] = "COMMIT", [SQL_ROLLBACK] = "ROLLBACK"};
    int rc;

    if (k->run.closes && s->kind >= SQL_BEGIN && s->kind <= SQL_ROLLBACK) {
        return sql_refuse(k, 400, "not_allowed", "",
                          "%s is not needed: one request is one transaction, so put all its "
                          "statements into one request, without BEGIN and COMMIT",
                          words[s->kind]);
    }
    rc = bind(k, q, s->st);
    return rc == SQLITE_OK ? sql_result(k, s, false) : rc;
}

static int attempt(struct sql_slot *k, void *data)
{
    struct query *q = data;
    const char *sql = q->sql, *comma = "";
    int rc = k->run.closes ? sql_begin(k) : SQLITE_OK;

    q->n_used = 0;
    q->n_completed = 0;
    sql_put(k, "{\"results\":[");
    while (rc == SQLITE_OK && *sql != '\0') {
        struct sql_statement s;

        rc = sql_compile(k, &sql, &s);
        if (rc == SQLITE_OK && s.st != NULL) {
            sql_put(k, comma);
            comma = ",";
            rc = run_statement(k, q, &s);
            q->n_completed += rc == SQLITE_OK;
        }
        sql_release(k, s.st);
    }
    if (rc != SQLITE_OK || !k->run.closes) {
        return rc;
    }
    if (q->n_used != (int)json_array_size(q->params)) {
        return bad(k, "params", "more values were given than the statements use");
    }
    if (k->run.unused != 0) {
        return sql_refuse_unused(k);
    }
    return buf_reserve(&k->body, KV_KEY_MAX) == FLO_OK ? sql_commit(k) : SQLITE_NOMEM;
}

/* The members that say how the stream goes on. */
static void print_stream(struct sql_slot *k, const struct sql_answer *a)
{
    if (a->keep_ms == 0) {
        sql_put(k, "\"baton\":null");
        return;
    }
    sql_put(k, "\"baton\":\"");
    sql_put(k, k->run.r->next_baton);
    sql_put(k, k->stream.in_transaction ? "\",\"transaction\":true" : "\",\"transaction\":false");
}

static void print_end(struct sql_slot *k, const struct sql_answer *a)
{
    struct wire_blob key = k->run.r->key;
    const uint8_t *moment = k->run.r->has_key ? memchr(key.data, ' ', key.len) : NULL;

    if (k->run.commit[0] != '\0') {
        sql_put(k, ",\"commit\":\"");
        sql_put(k, k->run.commit);
        sql_put(k, "\"");
    }
    if (moment != NULL) {
        sql_put(k, ",");
        sql_printed(k, buf_append(&k->body, moment + 1, (size_t)(key.data + key.len - moment - 1)));
    }
    if (!k->run.closes && !k->run.is_script) {
        sql_put(k, ",");
        print_stream(k, a);
    }
    sql_put(k, "}\n");
}

/* More members for a stream's error: how far the request came, and how the stream goes on. */
static void print_failure(struct sql_slot *k, const struct query *q, const struct sql_answer *a)
{
    char completed[32];

    snprintf(completed, sizeof completed, "{\"completed\":%u%s", q->n_completed, a->keep_ms != 0 ? "," : "");
    sql_put(k, k->run.n_written > 0 ? completed : "{");
    if (a->keep_ms != 0) {
        print_stream(k, a);
    }
    sql_put(k, "}");
}

static int run_text(struct sql_slot *k, const json_t *body, struct sql_answer *a)
{
    struct query q = {0};
    int rc = body != NULL ? get_members(k, body, &q) : SQLITE_ERROR;

    if (rc == SQLITE_OK) {
        rc = sql_attempts(k, attempt, &q, a);
    } else {
        sql_answer_failure(k, rc, a);
    }
    if (json_is_true(json_object_get(body, "close"))) {
        a->keep_ms = 0;
    } else if (rc == SQLITE_OK && !k->run.closes && a->keep_ms == 0 && sql_stream_has_state(k)) {
        rc = SQLITE_INTERRUPT; /* the node began to stop; a null baton would say that there was nothing to keep */
        sql_answer_failure(k, rc, a);
    }
    if (rc == SQLITE_OK) {
        sql_put(k, "]");
    } else if (!k->run.closes) {
        print_failure(k, &q, a);
    }
    return rc;
}

void sql_query(struct sql_slot *k, struct sql_answer *a)
{
    json_t *body = sql_parse(k, 0);
    bool is_script = json_object_get(body, "sql") == NULL && json_is_array(json_object_get(body, "script"));

    if ((is_script ? sql_script(k, body, a) : run_text(k, body, a)) == SQLITE_OK) {
        a->status = 200;
        print_end(k, a);
    }
    json_decref(body);
}
