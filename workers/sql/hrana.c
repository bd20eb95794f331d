/* Pipelines and cursors; see hrana.h. */
#include "workers/sql/hrana.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/base/sql_token.h"
#include "workers/sql/engine.h"

#define FIRST_LINE 96 /* of a cursor: it has the baton, which is known last */

static bool is(const json_t *object, const char *type)
{
    const char *text = json_string_value(json_object_get(object, "type"));

    return text != NULL && strcmp(text, type) == 0;
}

/* NULL also if it is null. */
static json_t *member(const json_t *object, const char *name)
{
    json_t *v = json_object_get(object, name);

    return json_is_null(v) ? NULL : v;
}

/* What was printed since mark is taken back, and the error rc is appended to out. */
static void put_error(struct sql_slot *k, size_t mark, const char *before, struct buf *out, int rc)
{
    k->body.len = mark;
    k->run.printed = FLO_OK;
    sql_explain(k, rc);
    sql_printed(k, buf_append(out, before, strlen(before)));
    sql_printed(k, hrana_put_error(out, &k->error, rc, k->run.commit));
    sql_forget_error(k);
    k->run.unused = 0; /* this error is the one to report */
}

/* Even the errors may not fit into the answer. */
static bool must_end(const struct sql_slot *k)
{
    return k->run.printed != FLO_OK;
}

/* ---- Statements ------------------------------------------------------------------------------ */

/* Of a stream's stored texts. False: it has no id. */
static bool id_of(const json_t *object, char id[32])
{
    const json_t *v = member(object, "sql_id");
    double n = json_number_value(v);

    if (!json_is_number(v) || n < INT32_MIN || n > INT32_MAX) {
        return false;
    }
    snprintf(id, 32, "%d", (int)n);
    return true;
}

static int text_of(struct sql_slot *k, const json_t *object, const char **sql)
{
    const json_t *text = member(object, "sql");
    char id[32];

    if (text == NULL && id_of(object, id)) {
        text = json_object_get(k->stream.stored, id);
        if (text == NULL) {
            return sql_refuse(k, 400, "sql_not_stored", "", "this stream has no text with sql_id %s",
                              id);
        }
    }
    *sql = json_string_value(text);
    if (*sql == NULL || strlen(*sql) != json_string_length(text)) {
        return sql_refuse(k, 400, "sql_input_error", "",
                          "give sql, a string without U+0000, or sql_id");
    }
    return SQLITE_OK;
}

/* Exactly one statement. s->st is to be released in any case. */
static int compile_one(struct sql_slot *k, const json_t *object, struct sql_statement *s)
{
    const char *sql = "";
    int rc = text_of(k, object, &sql);

    s->st = NULL;
    rc = rc == SQLITE_OK ? sql_compile(k, &sql, s) : rc;
    if (rc == SQLITE_OK && s->st == NULL) {
        return sql_refuse(k, 400, "sql_no_statement", "", "the text has no statement");
    }
    if (rc == SQLITE_OK && *sql_first_word(sql) != '\0') { /* compiling a PRAGMA would run it */
        return sql_refuse(k, 400, "sql_many_statements", "",
                          "the text has more than one statement; send them as a batch");
    }
    return rc;
}

/* How a statement's result is printed. */
struct result
{
    bool wants_rows;
    bool as_lines; /* a cursor's */
    size_t step;
};

static void print(struct sql_slot *k, sqlite3_stmt *st, enum sql_part part, void *data)
{
    const struct result *r = data;
    char begin[80] = "{\"cols\":";

    if (part == SQL_NAMES) {
        if (r->as_lines) {
            snprintf(begin, sizeof begin, "{\"type\":\"step_begin\",\"step\":%zu,\"cols\":", r->step);
        }
        sql_put(k, begin);
        hrana_put_columns(k, st);
        sql_put(k, r->as_lines ? "}\n" : ",\"rows\":[");
    } else if (r->wants_rows) {
        sql_put(k, r->as_lines ? "{\"type\":\"row\",\"row\":" : part == SQL_NEXT_ROW ? "," : "");
        hrana_put_row(k, st);
        sql_put(k, r->as_lines ? "}\n" : "");
    }
}

static void print_nothing(struct sql_slot *k, sqlite3_stmt *st, enum sql_part part, void *data)
{
    (void)k;
    (void)st;
    (void)part;
    (void)data;
}

static int run_statement(struct sql_slot *k, const json_t *stmt, struct result *r)
{
    struct sql_statement s;
    char rowid[32] = "null", end[160];
    int rc = compile_one(k, stmt, &s);

    r->wants_rows = !json_is_false(json_object_get(stmt, "want_rows"));
    rc = rc == SQLITE_OK ? hrana_bind(k, s.st, stmt) : rc;
    rc = rc == SQLITE_OK ? sql_execute(k, &s, print, r) : rc;
    if (rc == SQLITE_OK) {
        if (s.writes && s.kind != SQL_BEGIN) {
            snprintf(rowid, sizeof rowid, "\"%lld\"", sqlite3_last_insert_rowid(k->db));
        }
        snprintf(end, sizeof end, "%s,\"affected_row_count\":%" PRId64 ",\"last_insert_rowid\":%s}%s",
                 r->as_lines ? "{\"type\":\"step_end\"" : "]", k->run.changes, rowid,
                 r->as_lines ? "\n" : "");
        sql_put(k, end);
    }
    sql_release(k, s.st);
    return rc;
}

/* ---- Batches --------------------------------------------------------------------------------- */

enum step_end { STEP_SKIPPED, STEP_OK, STEP_ERROR };

/* 1 or 0; -1 if it is no condition on the n steps before. Without their ends, it only checks the form. */
static int evaluate(const struct sql_slot *k, const json_t *c, size_t n, const enum step_end *ends)
{
    const json_t *list = json_object_get(c, "conds"), *step = json_object_get(c, "step");
    int v;

    if (is(c, "ok") || is(c, "error")) {
        double i = json_is_number(step) ? json_number_value(step) : -1;

        return i < 0 || i >= (double)n ? -1
                                       : ends != NULL && ends[(size_t)i] == (is(c, "ok") ? STEP_OK : STEP_ERROR);
    }
    if (is(c, "not")) {
        v = evaluate(k, json_object_get(c, "cond"), n, ends);
        return v < 0 ? v : !v;
    }
    if (!json_is_array(list) || !(is(c, "and") || is(c, "or"))) {
        return is(c, "is_autocommit") ? !k->stream.in_transaction : -1;
    }
    v = is(c, "and");
    for (size_t i = 0; v >= 0 && i < json_array_size(list); i++) {
        int one = evaluate(k, json_array_get(list, i), n, ends);

        v = one < 0 ? one : is(c, "and") ? v && one : v || one;
    }
    return v;
}

static int check_batch(struct sql_slot *k, const json_t *batch)
{
    const json_t *steps = json_object_get(batch, "steps");

    if (!json_is_array(steps)) {
        return sql_refuse(k, 400, "bad_request", "batch", "it must have an array of steps");
    }
    for (size_t i = 0; i < json_array_size(steps); i++) {
        const json_t *condition = member(json_array_get(steps, i), "condition");

        if (condition != NULL && evaluate(k, condition, i, NULL) < 0) {
            return sql_refuse(k, 400, "bad_request", "condition",
                              "the condition of step %zu is invalid, or does not "
                              "refer to an earlier step", i);
        }
    }
    return SQLITE_OK;
}

/* A pipeline's batch has a list of results and one of errors, each with a member for every step. A
 * cursor, which has no errors buffer, has lines for the steps that were run. */
static int run_step(struct sql_slot *k, const json_t *step, size_t i, enum step_end *ends,
                    struct buf *errors)
{
    const json_t *condition = member(step, "condition");
    struct result r = {.as_lines = errors == NULL, .step = i};
    bool runs = condition == NULL || evaluate(k, condition, i, ends) == 1;
    char before[80] = "";
    size_t mark;
    int rc;

    sql_put(k, errors != NULL && i > 0 ? "," : "");
    mark = k->body.len;
    if (must_end(k)) {
        return sql_refuse_result(k);
    }
    rc = runs ? run_statement(k, json_object_get(step, "stmt"), &r) : SQLITE_OK;
    if (rc != SQLITE_OK && sql_ends_attempt(k, rc)) {
        return rc;
    }
    ends[i] = !runs ? STEP_SKIPPED : rc == SQLITE_OK ? STEP_OK : STEP_ERROR;
    if (errors == NULL && rc != SQLITE_OK) {
        snprintf(before, sizeof before, "{\"type\":\"step_error\",\"step\":%zu,\"error\":", i);
        put_error(k, mark, before, &k->body, rc);
        sql_put(k, "}\n");
    } else if (rc != SQLITE_OK) {
        put_error(k, mark, i > 0 ? "," : "", errors, rc);
    } else if (errors != NULL) {
        sql_printed(k, buf_append(errors, &",null"[i == 0], i == 0 ? 4 : 5));
    }
    sql_put(k, errors != NULL && ends[i] != STEP_OK ? "null" : "");
    return SQLITE_OK;
}

static int run_steps(struct sql_slot *k, const json_t *batch, struct buf *errors)
{
    const json_t *steps = json_object_get(batch, "steps");
    enum step_end *ends = calloc(json_array_size(steps) + 1, sizeof *ends);
    int rc = ends != NULL ? SQLITE_OK : SQLITE_NOMEM;

    for (size_t i = 0; rc == SQLITE_OK && i < json_array_size(steps); i++) {
        rc = run_step(k, json_array_get(steps, i), i, ends, errors);
    }
    free(ends);
    return rc;
}

/* ---- The requests of a pipeline -------------------------------------------------------------- */

static int do_execute(struct sql_slot *k, const json_t *request)
{
    struct result r = {0};

    sql_put(k, ",\"result\":");
    return run_statement(k, json_object_get(request, "stmt"), &r);
}

static int do_batch(struct sql_slot *k, const json_t *request)
{
    struct buf errors;
    int rc;

    buf_init(&errors, k->body.max);
    sql_put(k, ",\"result\":{\"step_results\":[");
    rc = run_steps(k, json_object_get(request, "batch"), &errors);
    sql_put(k, "],\"step_errors\":[");
    sql_printed(k, buf_append(&k->body, errors.data, errors.len));
    sql_put(k, "]}");
    buf_close(&errors);
    return rc;
}

static int do_sequence(struct sql_slot *k, const json_t *request)
{
    const char *sql = "";
    unsigned n_written = k->run.n_written;
    int rc = text_of(k, request, &sql);

    while (rc == SQLITE_OK && *sql != '\0') {
        struct sql_statement s;

        rc = sql_compile(k, &sql, &s);
        if (rc == SQLITE_OK && s.st != NULL) {
            rc = sql_execute(k, &s, print_nothing, NULL);
        }
        sql_release(k, s.st);
    }
    if (rc != SQLITE_OK && k->run.n_written > n_written) {
        sql_explain(k, rc);
        /* SQLite's own errors keep their codes, as on libSQL's server. They invite no retry. */
        if (k->error.status != 500 && k->error.status != 504) {
            sql_explain_partly(&k->error);
        }
    }
    return rc;
}

static int do_describe(struct sql_slot *k, const json_t *request)
{
    struct sql_statement s;
    int rc;

    sql_forget_compiled(k); /* one that is kept may have the columns of an older schema */
    rc = compile_one(k, request, &s);
    if (rc == SQLITE_OK) {
        sql_put(k, ",\"result\":{\"params\":[");
        for (int i = 1; i <= sqlite3_bind_parameter_count(s.st); i++) {
            const char *name = sqlite3_bind_parameter_name(s.st, i);

            sql_put(k, i > 1 ? ",{\"name\":" : "{\"name\":");
            sql_printed(k, name != NULL ? hrana_put_text(&k->body, name, strlen(name)) : FLO_OK);
            sql_put(k, name != NULL ? "}" : "null}");
        }
        sql_put(k, "],\"cols\":");
        hrana_put_columns(k, s.st);
        sql_put(k, sqlite3_stmt_isexplain(s.st) ? ",\"is_explain\":true" : ",\"is_explain\":false");
        sql_put(k, sqlite3_stmt_readonly(s.st) ? ",\"is_readonly\":true}" : ",\"is_readonly\":false}");
    }
    sql_release(k, s.st);
    return rc;
}

static int do_store_sql(struct sql_slot *k, const json_t *request)
{
    json_t **stored = &k->stream.stored, *sql = member(request, "sql");
    char id[32];

    if (!id_of(request, id) || !json_is_string(sql) || json_object_get(*stored, id) != NULL) {
        return sql_refuse(k, 400, "sql_input_error", "", "give sql, and a sql_id that is not in use");
    }
    if (json_object_size(*stored) >= HRANA_STORED_MAX) {
        return sql_refuse(k, 400, "sql_store_too_many", "",
                          "a stream may store %d texts; close some with close_sql", HRANA_STORED_MAX);
    }
    *stored = *stored != NULL ? *stored : json_object();
    return json_object_set_new(*stored, id, json_copy(sql)) == 0 ? SQLITE_OK : SQLITE_NOMEM;
}

static int do_close_sql(struct sql_slot *k, const json_t *request)
{
    char id[32];

    if (id_of(request, id)) {
        json_object_del(k->stream.stored, id); /* one that is not there is no error */
    }
    return SQLITE_OK;
}

static int do_get_autocommit(struct sql_slot *k, const json_t *request)
{
    (void)request;
    sql_put(k, k->stream.in_transaction ? ",\"is_autocommit\":false" : ",\"is_autocommit\":true");
    return SQLITE_OK;
}

/* Each prints the members of its response that follow the type. */
static const struct handler
{
    const char *type;
    int (*run)(struct sql_slot *k, const json_t *request); /* NULL: the engine does it */
} handlers[] = {
    {"execute", do_execute},     {"close", NULL},
    {"batch", do_batch},         {"store_sql", do_store_sql},
    {"close_sql", do_close_sql}, {"sequence", do_sequence},
    {"describe", do_describe},   {"get_autocommit", do_get_autocommit},
};

static const struct handler *handler_of(const json_t *request)
{
    for (size_t i = 0; i < sizeof handlers / sizeof handlers[0]; i++) {
        if (is(request, handlers[i].type)) {
            return &handlers[i];
        }
    }
    return NULL;
}

/* ---- Pipelines and cursors ------------------------------------------------------------------- */

static int check_pipeline(struct sql_slot *k, const json_t *requests)
{
    size_t n = json_array_size(requests);

    if (!json_is_array(requests)) {
        return sql_refuse(k, 400, "bad_request", "requests", "it must be an array");
    }
    for (size_t i = 0; i < n; i++) {
        const json_t *request = json_array_get(requests, i);

        if (handler_of(request) == NULL) {
            return sql_refuse(k, 400, "bad_request", "requests",
                              "request %zu has an unknown type", i + 1);
        }
        if (is(request, "close") && i + 1 < n) {
            return sql_refuse(k, 400, "bad_request", "requests", "close must be the last request");
        }
        if (is(request, "batch") && check_batch(k, json_object_get(request, "batch")) != SQLITE_OK) {
            return SQLITE_ERROR;
        }
    }
    return SQLITE_OK;
}

/* The end of either: there is room for the baton. */
static int finish(struct sql_slot *k)
{
    sql_printed(k, buf_reserve(&k->body, FIRST_LINE));
    return must_end(k) ? sql_refuse_result(k) : SQLITE_OK;
}

static int attempt_pipeline(struct sql_slot *k, void *requests)
{
    sql_put(k, "{\"results\":[");
    for (size_t i = 0; i < json_array_size(requests) && !must_end(k); i++) {
        const json_t *request = json_array_get(requests, i);
        const struct handler *h = handler_of(request);
        size_t mark;
        int rc;

        sql_put(k, i > 0 ? "," : "");
        mark = k->body.len;
        sql_put(k, "{\"type\":\"ok\",\"response\":{\"type\":\"");
        sql_put(k, h->type);
        sql_put(k, "\"");
        rc = h->run != NULL && !must_end(k) ? h->run(k, request) : SQLITE_OK;
        sql_put(k, "}");
        if (rc != SQLITE_OK && (h->run == do_batch || sql_ends_attempt(k, rc))) {
            return rc;
        }
        if (rc != SQLITE_OK) {
            put_error(k, mark, "{\"type\":\"error\",\"error\":", &k->body, rc);
        }
        sql_put(k, "}");
    }
    sql_put(k, "],");
    return k->run.closes && k->run.unused != 0 ? sql_refuse_unused(k) : finish(k);
}

static int attempt_cursor(struct sql_slot *k, void *batch)
{
    char blanks[FIRST_LINE + 1];
    int rc;

    snprintf(blanks, sizeof blanks, "%-*s\n", FIRST_LINE - 1, "{");
    sql_put(k, blanks);
    rc = run_steps(k, batch, NULL);
    sql_put(k, "{\"type\":\"replication_index\",\"replication_index\":null}\n");
    return rc == SQLITE_OK ? finish(k) : rc;
}

static void put_baton(struct sql_slot *k, const struct sql_answer *a)
{
    char baton[64] = "null", members[FIRST_LINE];
    wire_str room;
    int n;

    if (!k->run.closes) {
        snprintf(baton, sizeof baton, "\"%.60s\"", sql_stream_baton(k, a, room));
    }
    n = snprintf(members, sizeof members, "\"baton\":%s,\"base_url\":null}", baton);
    if (k->run.r->op == SQL_CURSOR) {
        memcpy(k->body.data + 1, members, (size_t)n);
    } else {
        sql_put(k, members);
    }
}

void hrana_run(struct sql_slot *k, struct sql_answer *a)
{
    /* JavaScript writes large numbers without a point, too. Integers come as strings. */
    json_t *body = sql_parse(k, JSON_DECODE_INT_AS_REAL);
    bool is_cursor = k->run.r->op == SQL_CURSOR;
    json_t *work = json_object_get(body, is_cursor ? "batch" : "requests");

    k->run.closes = !is_cursor && is(json_array_get(work, json_array_size(work) - 1), "close");
    if (body == NULL || (is_cursor ? check_batch : check_pipeline)(k, work) != SQLITE_OK) {
        sql_answer_failure(k, SQLITE_ERROR, a);
    } else if (sql_attempts(k, is_cursor ? attempt_cursor : attempt_pipeline, work, a) == SQLITE_OK) {
        a->status = 200;
        put_baton(k, a);
    } else {
        a->keep_ms = 0; /* the clients forget a stream whose pipeline has failed as a whole */
    }
    json_decref(body);
}
