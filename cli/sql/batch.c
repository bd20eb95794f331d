/* Statements on their way to the node, and their results on the way back. A batch takes as many
 * requests as its statements and their rows need. */
#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "cli/sql/sql.h"

#define REQUEST_BYTES ((4u << 20) - 1024) /* for its steps */
#define REQUEST_STEPS 50000               /* whose results fit into one answer */
#define QUERIES_BYTES (32u << 10)         /* those that a node leaves for later are sent again */
#define PIECE_BYTES (512u << 10)          /* JSON makes at most six bytes of each */
#define STEP_BYTES 24                     /* of JSON around a piece */

struct step
{
    json_t *json;
    size_t bytes; /* in a request, at most */
    unsigned long long line;
};

struct sending
{
    struct sql_batch *b;
    const struct step *steps;
    size_t n;
    size_t done;   /* steps whose results are complete */
    bool has_more; /* the next one has begun to send rows */
    bool is_singly; /* a request of several queries has failed as a whole; this tells which one did */
    json_t *row;   /* a long one, as far as it has come; or NULL */
    struct buf digits; /* of its next value */
    struct sql_printing printing;
};

/* ---- Filling --------------------------------------------------------------------------------- */

void sql_batch_add_step(struct sql_batch *b, json_t *json, size_t bytes, unsigned long long line)
{
    struct step step = {.json = must(json), .bytes = bytes, .line = line};

    if (b->steps.data == NULL) {
        buf_init(&b->steps, SIZE_MAX);
    }
    sql_append(&b->steps, (const char *)&step, sizeof step);
    b->bytes += bytes;
}

static json_t *text_of(const char *text, size_t n, size_t *bytes)
{
    json_t *v = json_stringn(text, n);

    if (v == NULL) {
        char *hex = sql_hex(text, n);

        v = json_pack("{s:s}", "text", hex);
        free(hex);
        *bytes = 2 * n + STEP_BYTES;
        return v;
    }
    *bytes = n + strlen("\"\",");
    for (size_t i = 0; (i += json_text_plain(text + i, n - i)) < n; i++) {
        *bytes += text[i] == '"' || text[i] == '\\' || text[i] == '\n' ? 1 : (uint8_t)text[i] < ' ' ? 5 : 0;
    }
    return v;
}

void sql_batch_add(struct sql_batch *b, const char *statement, unsigned long long line)
{
    size_t n = strlen(statement), bytes = n;
    json_t *v = n <= REQUEST_BYTES ? text_of(statement, n, &bytes) : NULL;

    if (bytes > REQUEST_BYTES) {
        json_decref(v);
        for (; n > PIECE_BYTES; n -= PIECE_BYTES, statement += PIECE_BYTES) {
            v = text_of(statement, PIECE_BYTES, &bytes);
            sql_batch_add_step(b, json_pack("{s:o}", "piece", v), bytes + STEP_BYTES, line);
        }
        v = text_of(statement, n, &bytes);
    }
    sql_batch_add_step(b, v, bytes, line);
}

bool sql_batch_is_full(const struct sql_batch *b)
{
    return b->bytes >= (b->has_queries ? QUERIES_BYTES : REQUEST_BYTES) || b->steps.len / sizeof(struct step) >= REQUEST_STEPS;
}

void sql_batch_clear(struct sql_batch *b)
{
    const struct step *steps = (const void *)b->steps.data;

    for (size_t i = 0; i < b->steps.len / sizeof *steps; i++) {
        json_decref(steps[i].json);
    }
    buf_close(&b->steps);
    b->bytes = 0;
    b->may_commit = b->has_dump = b->has_queries = false;
}

/* ---- Results --------------------------------------------------------------------------------- */

static void take_part(struct sending *g, json_t *part)
{
    json_t *v = json_object_get(part, "value");
    const char *type = json_object_get(v, "text") != NULL ? "text" : "blob";
    const char *digits = json_text(v, type, "");

    if (g->row == NULL) {
        g->row = must(json_array());
    }
    if (g->digits.len == 0 && !json_flag(part, "more")) {
        json_array_append(g->row, v);
        return;
    }
    sql_append(&g->digits, digits, strlen(digits));
    if (!json_flag(part, "more")) {
        json_array_append_new(g->row, must(json_pack("{s:s}", type, (char *)g->digits.data)));
        buf_close(&g->digits);
    }
}

/* Long rows come in parts. Readers get whole ones. */
static void join_parts(struct sending *g, json_t *page)
{
    size_t columns = json_array_size(json_object_get(page, "columns")), i;
    json_t *rows = must(json_array()), *v;

    json_array_foreach(json_object_get(page, "rows"), i, v) {
        if (json_is_array(v)) {
            json_array_append(rows, v);
            continue;
        }
        take_part(g, v);
        if (json_array_size(g->row) == columns) {
            json_array_append_new(rows, g->row);
            g->row = NULL;
        }
    }
    json_object_set_new(page, "rows", rows);
}

static int take_results(struct sql *s, struct sending *g, json_t *results)
{
    json_t *page;
    size_t i;
    int rc;

    s->connection.is_printing = true;
    json_array_foreach(results, i, page) {
        if (json_array_size(json_object_get(page, "columns")) > 0) {
            join_parts(g, page);
            if (g->b->read != NULL) {
                g->b->read(s, page, g->b->data);
            } else {
                sql_print_page(s, page, &g->printing);
            }
        }
        g->b->changes = json_number(page, "changes", -1);
        g->has_more = json_flag(page, "more");
        g->done += !g->has_more;
    }
    rc = sql_flush(s);
    s->connection.is_printing = false;
    return rc;
}

/* ---- Sending --------------------------------------------------------------------------------- */

/* The failure is that of one of the steps from..to, both included. */
static void complain_at(const struct sending *g, const struct sql_request *r, size_t from, size_t to)
{
    unsigned long long first = g->steps[from].line, last = g->steps[to].line;
    const char *file = g->b->file;
    char *place;

    assert(from < g->n && to < g->n);
    if (first == 0) {
        place = format("%s", "");
    } else if (last > first) {
        place = format("%s%slines %llu to %llu: ", file != NULL ? file : "", file != NULL ? ", " : "",
                       first, last);
    } else {
        place = file != NULL ? format("%s:%llu: ", file, first) : format("line %llu: ", first);
    }
    sql_complain(r, place);
    free(place);
    if (g->b->has_dump && r->why != NULL && sql_failed_with(r, "sql_error") &&
        strstr(r->why, "already exists") == NULL && strstr(r->why, "invalid Unicode needs") == NULL) {
        complain("a dump may need a newer SQLite than the node has: compare SELECT sqlite_version()");
    }
}

static int send_next(struct sql *s, struct sending *g)
{
    enum sql_state before = s->connection.state;
    json_t *steps = must(json_array()), *results;
    size_t last = g->done, bytes = g->steps[last].bytes;
    struct sql_request r = {0};
    int rc, printed;

    while (!g->has_more && !g->is_singly && last + 1 < g->n && (bytes += g->steps[last + 1].bytes) <= REQUEST_BYTES) {
        last++;
    }
    for (size_t i = g->done + g->has_more; i <= last; i++) {
        json_array_append(steps, g->steps[i].json);
    }
    r.harmless = g->has_more || last + 1 < g->n || !g->b->may_commit;
    rc = sql_exchange(s, steps, g->done > 0 || g->has_more ? "resume" : NULL, &r);
    results = json_object_get(r.answer, "results");
    printed = take_results(s, g, results);
    if (rc != CLI_OK && results == NULL && g->b->has_queries && last > g->done && s->connection.state == SQL_IDLE &&
        !sql_is_interrupted(s)) {
        g->is_singly = true;
        rc = CLI_OK;
    } else if (rc != CLI_OK) {
        size_t first = g->done < last ? g->done : last;

        complain_at(g, &r, first, results != NULL ? first : last);
        sql_tell_loss(s, before);
    } else if (json_array_size(results) == 0) {
        complain("%s has answered without a result; is it a node's HTTP port?", s->t.http[s->at]);
        rc = CLI_UNREACHABLE;
    }
    sql_request_close(&r);
    return rc != CLI_OK ? rc : printed;
}

int sql_batch_send(struct sql *s, struct sql_batch *b)
{
    struct sending g = {.b = b, .steps = (const void *)b->steps.data, .n = b->steps.len / sizeof *g.steps};
    int rc = CLI_OK;

    buf_init(&g.digits, SIZE_MAX);
    if (g.n > 0 && s->connection.state == SQL_ROLLED_BACK) {
        complain("not run: the transaction %s; type ROLLBACK; to go on",
                 s->connection.is_in_doubt ? "has ended with an unknown outcome" : "was rolled back");
        rc = CLI_REFUSED;
    }
    while (rc == CLI_OK && g.done < g.n) {
        rc = send_next(s, &g);
    }
    if (g.has_more) {
        complain("the output is incomplete");
    }
    json_decref(g.row);
    buf_close(&g.digits);
    sql_printing_close(&g.printing);
    sql_batch_clear(b);
    return rc;
}

int sql_do(struct sql *s, const char *text)
{
    struct sql_batch b = {.may_commit = sql_verb(text) == VERB_COMMIT};

    sql_batch_add(&b, text, 0);
    return sql_batch_send(s, &b);
}

static void collect(struct sql *s, json_t *page, void *data)
{
    json_t **result = data;

    (void)s;
    if (*result == NULL) {
        *result = must(json_pack("{s:O, s:[]}", "columns", json_object_get(page, "columns"), "rows"));
    }
    json_array_extend(json_object_get(*result, "rows"), json_object_get(page, "rows"));
}

int sql_query(struct sql *s, char *text, json_t **result)
{
    struct sql_batch b = {.read = collect, .data = (void *)result};
    int rc;

    *result = NULL;
    sql_batch_add(&b, text, 0);
    free(text);
    rc = sql_batch_send(s, &b);
    if (rc != CLI_OK) {
        json_decref(*result);
        *result = NULL;
    }
    return rc;
}
