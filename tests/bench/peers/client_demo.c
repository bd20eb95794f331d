/* Debian's go-dqlite demo: PUT and GET of one key, over HTTP. It has no
 * transactions of more rows. The target is http://HOST:PORT; every node takes
 * writes, and its Go client passes them to the leader. It answers 200 and a
 * text, whatever has happened. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "tests/bench/peers/client_http.h"

static void *demo_open(const char *target)
{
    return http_open(target, "Content-Type: text/plain");
}

static void path_print(char *path, size_t n, uint64_t id)
{
    if (id == 0) {
        snprintf(path, n, "/load-%016" PRIx64, client_unique());
    } else {
        snprintf(path, n, "/point-%" PRIu64, id);
    }
}

static enum outcome verdict(const struct http *h)
{
    const char *text = h->answer.base;

    if (strncmp(text, "Error", 5) != 0) {
        return DONE;
    }
    return client_failure(strstr(text, "locked") != NULL    ? REFUSED
                          : strstr(text, "no rows") != NULL ? FAILED
                                                            : UNKNOWN,
                          "%s", text);
}

static enum outcome demo_write(void *connection, const struct row *rows,
                               unsigned n)
{
    struct http *h = connection;
    char path[64];
    enum outcome outcome;

    if (n != 1) {
        return client_failure(FAILED, "the demo writes single rows only");
    }
    path_print(path, sizeof path, rows[0].id);
    text_clear(&h->request);
    text_add(&h->request, rows[0].body, strlen(rows[0].body));
    outcome = http_ask(h, "PUT", path);
    return outcome == DONE ? verdict(h) : outcome;
}

static enum outcome demo_read(void *connection, uint64_t id)
{
    struct http *h = connection;
    char path[64];
    enum outcome outcome;

    path_print(path, sizeof path, id);
    outcome = http_ask(h, NULL, path);
    return outcome == DONE ? verdict(h) : outcome;
}

const struct driver driver_demo = {"demo", demo_open, demo_write, demo_read,
                                   http_fd, http_close};
