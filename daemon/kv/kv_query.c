/* POST /_db/NAME/sql; see kv_query.h. */
#include "daemon/kv/kv_query.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "core/error.h"
#include "daemon/kv/kv_engine.h"
#include "daemon/kv/kv_value.h"

/* What was asked; borrowed from the parsed body. */
struct query
{
    const char *sql;
    const json_t *params; /* an array, or NULL */
    int n_used;           /* of these */
};

static int bad(struct kv_sql *k, const char *field, const char *message)
{
    return kv_refuse(k, 400, "bad_request", field, "%s", message);
}

static int get_members(struct kv_sql *k, const json_t *body, struct query *q)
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
        return bad(k, "baton", "the past is read one request at a time, without a baton");
    }
    return q->params == NULL || json_is_array(q->params) ? SQLITE_OK
                                                         : bad(k, "params", "it must be an array");
}

static int bind(struct kv_sql *k, struct query *q, sqlite3_stmt *st)
{
    int n = sqlite3_bind_parameter_count(st);
    int given = (int)json_array_size(q->params);

    if (n > given) {
        return kv_refuse(k, 400, "bad_request", "params",
                         "a statement has %d parameters, and %d were given", n, given);
    }
    q->n_used = n > q->n_used ? n : q->n_used;
    for (int i = 1; i <= n; i++) {
        if (!kv_value_bind(st, i, json_array_get(q->params, (size_t)i - 1))) {
            return kv_refuse(k, 400, "bad_request", "params", "number %d is no value of SQLite", i);
        }
    }
    return SQLITE_OK;
}

static void print(struct kv_sql *k, sqlite3_stmt *st, enum kv_part part, void *data)
{
    (void)data;
    kv_put(k, part == KV_NAMES ? "{\"columns\":[" : part == KV_FIRST_ROW ? "[" : ",[");
    for (int i = 0; i < sqlite3_column_count(st); i++) {
        const char *name = part == KV_NAMES ? sqlite3_column_name(st, i) : NULL;

        kv_put(k, i > 0 ? "," : "");
        kv_printed(k, part != KV_NAMES ? kv_value_put(&k->body, st, i)
                      : name != NULL   ? kv_text_put(&k->body, name, strlen(name))
                                       : FLO_NOMEM);
    }
    kv_put(k, part == KV_NAMES ? "],\"rows\":[" : "]");
}

static int run_statement(struct kv_sql *k, struct query *q, const struct kv_statement *s)
{
    static const char *const words[] = {
        [KV_BEGIN] = "BEGIN", [KV_COMMIT] = "COMMIT", [KV_ROLLBACK] = "ROLLBACK"};
    char end[64] = "]}";
    int rc;

    if (k->run.closes && s->kind >= KV_BEGIN && s->kind <= KV_ROLLBACK) {
        return kv_refuse(k, 400, "not_allowed", "",
                         "%s is not needed: one request is one transaction, so put all its "
                         "statements into one request, without BEGIN and COMMIT",
                         words[s->kind]);
    }
    rc = bind(k, q, s->st);
    rc = rc == SQLITE_OK ? kv_execute(k, s, print, NULL) : rc;
    if (!sqlite3_stmt_readonly(s->st) && s->kind != KV_BEGIN) {
        snprintf(end, sizeof end, "],\"changes\":%" PRId64 "}", k->run.changes);
    }
    kv_put(k, end);
    if (rc == SQLITE_OK && (k->run.printed != FLO_OK || k->body.len > KV_RESULT_MAX)) {
        rc = kv_refuse_result(k);
    }
    return rc;
}

static int attempt(struct kv_sql *k, void *data)
{
    struct query *q = data;
    const char *sql = q->sql, *comma = "";
    int rc = k->run.closes ? kv_begin(k) : SQLITE_OK;

    q->n_used = 0;
    kv_put(k, "{\"results\":[");
    while (rc == SQLITE_OK && *sql != '\0') {
        struct kv_statement s;

        rc = kv_compile(k, &sql, &s);
        if (rc == SQLITE_OK && s.st != NULL) {
            kv_put(k, comma);
            comma = ",";
            rc = run_statement(k, q, &s);
        }
        kv_release(k, s.st);
    }
    if (rc != SQLITE_OK || !k->run.closes) {
        return rc;
    }
    if (q->n_used != (int)json_array_size(q->params)) {
        return bad(k, "params", "more were given than the statements use");
    }
    return buf_reserve(&k->body, KV_KEY_MAX) == FLO_OK ? kv_commit(k) : SQLITE_NOMEM;
}

/* The members that say how the stream goes on. */
static void print_stream(struct kv_sql *k, const struct kv_answer *a)
{
    if (a->keep_ms == 0) {
        kv_put(k, "\"baton\":null");
        return;
    }
    kv_put(k, "\"baton\":\"");
    kv_put(k, k->run.r->next_baton);
    kv_put(k, k->stream.in_transaction ? "\",\"transaction\":true" : "\",\"transaction\":false");
}

static void print_end(struct kv_sql *k, const struct kv_answer *a)
{
    struct wire_blob key = k->run.r->key;
    const uint8_t *moment = k->run.r->has_key ? memchr(key.data, ' ', key.len) : NULL;

    kv_put(k, "]");
    if (k->run.commit[0] != '\0') {
        kv_put(k, ",\"commit\":\"");
        kv_put(k, k->run.commit);
        kv_put(k, "\"");
    }
    if (moment != NULL) {
        kv_put(k, ",");
        kv_printed(k, buf_append(&k->body, moment + 1, (size_t)(key.data + key.len - moment - 1)));
    }
    if (!k->run.closes) {
        kv_put(k, ",");
        print_stream(k, a);
    }
    kv_put(k, "}\n");
}

void kv_query(struct kv_sql *k, struct kv_answer *a)
{
    json_t *body = kv_parse(k, 0);
    struct query q;
    int rc = body != NULL ? get_members(k, body, &q) : SQLITE_ERROR;

    if (rc == SQLITE_OK) {
        rc = kv_attempts(k, attempt, &q, a);
    } else {
        kv_answer_failure(k, rc, a);
    }
    if (json_is_true(json_object_get(body, "close"))) {
        a->keep_ms = 0;
    }
    if (rc == SQLITE_OK) {
        a->status = 200;
        print_end(k, a);
    } else if (a->keep_ms != 0) {
        kv_put(k, "{");
        print_stream(k, a);
        kv_put(k, "}");
    }
    json_decref(body);
}
