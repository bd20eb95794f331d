/* rqlite by its HTTP API, with parametrized statements. A transaction is one
 * INSERT of many rows: one statement is atomic by itself, and takes less of
 * rqlite's time than one statement a row with ?transaction, which -x asks for.
 * The target is http://HOST:PORT; every node takes writes and passes them to the
 * leader. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "tests/bench/peers/client_http.h"

static void *rqlite_open(const char *target)
{
    return http_open(target, "Content-Type: application/json");
}

static enum outcome ask(struct http *h, const char *path)
{
    enum outcome outcome = http_ask(h, "POST", path);

    if (outcome != DONE) {
        return outcome;
    }
    if (h->status == 200 && !http_says(h, "\"error\"")) {
        return DONE;
    }
    if (http_says(h, "database is locked")) {
        outcome = REFUSED;
    } else if (http_says(h, "leader not found") || http_says(h, "not leader") ||
               http_says(h, "connection refused")) {
        outcome = MOVED;
    } else if (http_says(h, "on remote node") || http_says(h, "leadership lost") ||
               h->status >= 500) {
        outcome = UNKNOWN; /* it died while it had the request */
    } else {
        outcome = FAILED;
    }
    return client_failure(outcome, "HTTP %ld: %s", h->status, h->answer.base);
}

static void add_statement(struct text *t, const struct row *rows, unsigned n)
{
    text_print(t, "[\"");
    text_insert(t, rows, n);
    text_print(t, "\"");
    for (unsigned i = 0; i < n; i++) {
        if (rows[i].id != 0) {
            text_print(t, ",%" PRIu64, rows[i].id);
        }
        text_print(t, ",\"");
        text_add(t, rows[i].body, strlen(rows[i].body));
        text_print(t, "\"");
    }
    text_print(t, "]");
}

static enum outcome rqlite_write(void *connection, const struct row *rows,
                                 unsigned n)
{
    struct http *h = connection;
    unsigned per_statement = settings.explicit ? 1 : n;

    text_clear(&h->request);
    for (unsigned i = 0; i < n; i += per_statement) {
        text_print(&h->request, i == 0 ? "[" : ",");
        add_statement(&h->request, &rows[i], per_statement);
    }
    text_print(&h->request, "]");
    return ask(h, settings.explicit ? "/db/execute?transaction" : "/db/execute");
}

static enum outcome rqlite_read(void *connection, uint64_t id)
{
    struct http *h = connection;
    enum outcome outcome;

    text_clear(&h->request);
    text_print(&h->request,
               "[[\"SELECT body FROM point WHERE id = ?\",%" PRIu64 "]]", id);
    outcome = ask(h, settings.linearizable ? "/db/query?level=linearizable"
                                           : "/db/query?level=none");
    if (outcome == DONE && strstr(h->answer.base, "\"values\"") == NULL) {
        return client_failure(FAILED, "row %" PRIu64 " is not there", id);
    }
    return outcome;
}

const struct driver driver_rqlite = {"rqlite", rqlite_open, rqlite_write,
                                     rqlite_read, http_fd, http_close};
