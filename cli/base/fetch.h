/* HTTP requests to nodes, all of a list at once.
 *
 * Every request has a limit: 2 s to connect, 5 s in all, 16 MiB of answer.
 * Proxies from the environment are not used, and redirects not followed. login.h says which
 * requests are encrypted; none is ever repeated without. One that a node of this machine refuses
 * for lack of a token is repeated on its socket (local_socket.h). */
#ifndef FLOTILLA_CLI_FETCH_H
#define FLOTILLA_CLI_FETCH_H

#include <curl/curl.h>
#include <jansson.h>
#include <stddef.h>
#include <stdint.h>

#define FETCH_CONNECT_MS 2000L
#define FETCH_TOTAL_MS 5000L
#define FETCH_BYTES_MAX (16u << 20)
#define FETCH_ERROR_BYTES 512

/* How -o json prints. */
#define JSON_DUMP_FLAGS (JSON_INDENT(2) | JSON_REAL_PRECISION(9) | json_ascii())

/* On a terminal what is not ASCII is escaped: some of it a terminal would obey. */
size_t json_ascii(void);

/* A result, on stdout. v is given away. */
void print_json(json_t *v);

struct fetch
{
    char *base, *path; /* owned */
    bool post;
    const char *data; /* a POST's body, borrowed; NULL: none */
    const char *method; /* NULL: GET, or POST */
    struct curl_slist *headers; /* owned; see fetch_add_header */
    bool verbatim;   /* the answer is data, to be had as it is: see json */
    bool unverified; /* TLS with any server, and no token: the caller checks the answer itself */
    unsigned keep_ms; /* for a request that runs alone, on the main thread: it takes over the connection of
                         the last such one, if that has been idle for at most so long. Nothing is sent twice */
    uint64_t slow_ms; /* at this now_ms(), say that there is no answer yet; 0: never, or done */
    long code;       /* HTTP status; 0: no answer, see error */
    bool timed_out;
    bool lacks_rights; /* the user does, so the failure says nothing about the node */
    bool needs_socket; /* refused on the port of a node that has named its socket */
    bool unsent; /* there was no answer, and nothing of the request had left */
    char error[FETCH_ERROR_BYTES]; /* why there was no answer */
    char *body;      /* owned, NUL-terminated; "" when there was none */
    size_t n;
    json_t *json; /* owned; NULL when the body is not JSON. Unless verbatim, its strings are plain
                     text: nothing in them is obeyed by a terminal (lib/base/plain_text.h) */
};

/* base: "host:port" or a URL; path starts with '/'. */
void fetch_init(struct fetch *f, const char *base, const char *path);

/* The value is percent-encoded. */
void fetch_add_header(struct fetch *f, const char *name, const char *value);

/* Run them at the same time; returns when the last one is done. */
void fetch_all(struct fetch *f, unsigned n);

/* Of fetch_all, from now on, instead of FETCH_TOTAL_MS in all. */
void fetch_give_up_after(unsigned seconds);
void fetch_close(struct fetch *f);

/* The same with another limit in all; and it returns early, with false, when
 * there is something to read from fd (-1: none). */
bool fetch_all_unless(struct fetch *f, unsigned n, long limit_ms, int fd);

/* For callers that run a request themselves: what all requests have in common. error holds
 * FETCH_ERROR_BYTES; if the request fails, fetch_explain leaves the reason there. */
void fetch_prepare(CURL *c, const char *base, const char *path, char *error);
void fetch_explain(CURL *c, CURLcode rc, char *error);

/* Percent-encode what is not plain in a query; malloc'd. */
char *url_encode(const char *s);

/* The value at "a.b" in v; NULL when absent. v may be NULL. */
json_t *json_at(json_t *v, const char *path);

/* The same with a default for what is absent, null or of another type. */
const char *json_text(json_t *v, const char *path, const char *otherwise);
long long json_number(json_t *v, const char *path, long long otherwise);
bool json_flag(json_t *v, const char *path);

#endif
