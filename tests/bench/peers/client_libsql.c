/* libSQL's protocol over HTTP, which sqld and Flotilla serve. The requests are, byte for
 * byte, those of @libsql/client 0.18: a read or one INSERT is its execute(); with -x a
 * transaction is its batch(list, "write") of one INSERT a row. Like that client, it sends
 * every number as a float. The target is a URL that ends with a slash.
 *
 * Answers are searched, not parsed, so that the client leaves the cores to the servers.
 * That is exact because no row has a quote in it. */
#include <inttypes.h>
#include <string.h>

#include "tests/bench/peers/client_http.h"

#define WITH_ROWS "],\"named_args\":[],\"want_rows\":true}"
#define WITHOUT_ARGS "\"args\":[],\"named_args\":[],\"want_rows\":false}"
#define EXECUTE "{\"requests\":[{\"type\":\"execute\",\"stmt\":{\"sql\":\""
#define CLOSE "},{\"type\":\"close\"}]}"
#define STEP_OK "{\"type\":\"ok\",\"step\":%u}"
#define NUMBER "{\"type\":\"float\",\"value\":%" PRIu64 "}"

static void *libsql_open(const char *target)
{
    return http_open(target, "content-type: application/json");
}

static unsigned occurrences(const struct http *h, const char *text)
{
    unsigned n = 0;

    for (const char *p = h->answer.base; (p = strstr(p, text)) != NULL; p++) {
        n++;
    }
    return n;
}

/* Sends the request. It is done if and only if the answer has no error and a result for
 * each of so many statements. The status is 200 also when a statement has failed. */
static enum outcome ask(struct http *h, unsigned statements)
{
    enum outcome outcome = http_ask(h, "POST", "v2/pipeline");
    const char *error;

    if (outcome != DONE) {
        return outcome;
    }
    error = strstr(h->answer.base, "\"message\"");
    if (h->status == 200 && error == NULL &&
        occurrences(h, "\"affected_row_count\"") == statements) {
        return DONE;
    }
    if (http_says(h, "SQLITE_BUSY") || http_says(h, "TRANSACTION_TIMEOUT") ||
        h->status == 429 || h->status == 503) {
        outcome = REFUSED;
    } else if (http_says(h, "COMMIT_UNKNOWN") || h->status >= 500) {
        outcome = UNKNOWN;
    } else {
        outcome = FAILED;
    }
    return client_failure(outcome, "HTTP %ld: %s", h->status,
                          error != NULL ? error : h->answer.base);
}

static void add_args(struct text *t, const struct row *rows, unsigned n)
{
    text_print(t, "\"args\":[");
    for (unsigned i = 0; i < n; i++) {
        if (i > 0) {
            text_print(t, ",");
        }
        if (rows[i].id != 0) {
            text_print(t, NUMBER ",", rows[i].id);
        }
        text_print(t, "{\"type\":\"text\",\"value\":\"");
        text_add(t, rows[i].body, strlen(rows[i].body));
        text_print(t, "\"}");
    }
    text_print(t, WITH_ROWS);
}

/* Step 0 is BEGIN, steps 1 to n are the rows, each if the one before it was done. */
static void add_batch(struct text *t, const struct row *rows, unsigned n)
{
    text_print(t, "{\"requests\":[{\"type\":\"store_sql\",\"sql_id\":0,\"sql\":\"");
    text_insert(t, rows, 1);
    text_print(t, "\"},{\"type\":\"batch\",\"batch\":{\"steps\":["
                  "{\"stmt\":{\"sql\":\"BEGIN IMMEDIATE\"," WITHOUT_ARGS "}");
    for (unsigned i = 0; i < n; i++) {
        text_print(t, ",{\"condition\":" STEP_OK ",\"stmt\":{\"sql_id\":0,", i);
        add_args(t, &rows[i], 1);
        text_print(t, "}");
    }
    text_print(t, ",{\"condition\":" STEP_OK ",\"stmt\":{\"sql\":\"COMMIT\"," WITHOUT_ARGS "}", n);
    text_print(t, ",{\"condition\":{\"type\":\"not\",\"cond\":" STEP_OK "},"
                  "\"stmt\":{\"sql\":\"ROLLBACK\"," WITHOUT_ARGS "}]}" CLOSE, n + 1);
}

static enum outcome libsql_write(void *connection, const struct row *rows, unsigned n)
{
    struct http *h = connection;

    text_clear(&h->request);
    if (settings.explicit) {
        add_batch(&h->request, rows, n);
        return ask(h, n + 2);
    }
    text_print(&h->request, EXECUTE);
    text_insert(&h->request, rows, n);
    text_print(&h->request, "\",");
    add_args(&h->request, rows, n);
    text_print(&h->request, CLOSE);
    return ask(h, 1);
}

static enum outcome libsql_read(void *connection, uint64_t id)
{
    struct http *h = connection;
    enum outcome outcome;

    text_clear(&h->request);
    text_print(&h->request,
               EXECUTE "SELECT body FROM point WHERE id = ?\",\"args\":[" NUMBER WITH_ROWS CLOSE,
               id);
    outcome = ask(h, 1);
    if (outcome == DONE && !http_says(h, "\"value\"")) {
        return client_failure(FAILED, "row %" PRIu64 " is not there", id);
    }
    return outcome;
}

const struct driver driver_libsql = {"libsql", libsql_open, libsql_write,
                                     libsql_read, http_fd, http_close};
