/* Operations over HTTP, through the nodes' key-value API (doc/reference/key-value.md):
 *
 *   create   POST /api/kv, with an Idempotency-Key that names the row
 *   read     GET /api/kv/ID
 *   update   PUT /api/kv/ID
 *   delete   DELETE /api/kv/ID
 *
 * All entries of a run have the key "load-RUN"; the ID is made of the run's
 * number and the row's, so that a client knows it before it asks:
 *
 *   RRRRRRRR-RRRR-4000-8000-KKKKKKKKKKKK   run and row, hexadecimal
 *
 * What an answer means to the operation:
 *
 *   2xx              done. So is the 404 of a read (no row), of a delete, and
 *                    of an update, which has seen that there is no row
 *   503, no          certainly not done: tried again until the busy timeout,
 *   connection       counted from the operation's beginning, is over
 *   504, no answer   not known. Each row is written by one client only, so the
 *                    same request is sent again: done twice it is the same as
 *                    once. What an earlier try may have done is in the history
 *                    as an operation of its own that has no end
 *   any other        failed at once */
#include <curl/curl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "cli/attack/load.h"
#include "cli/base/fetch.h"
#include "lib/base/clock.h"

#define AGAIN_MS 50
#define ANSWER_MS 15000L /* longer than a node's own limit */
#define BODY_MAX (1u << 20)
#define VALUE_MAX (LOAD_BODY + 32)
#define PAGE "1000" /* entries that one answer may have */

struct load_http
{
    CURL *curl;
    const struct load *d;
    char *body; /* of the answer; owned, NUL-terminated */
    size_t n;
};

/* ---- Names and values ---------------------------------------------------- */

static char *id_of(const struct load *d, int64_t key)
{
    uint64_t run = (uint64_t)d->shared->run;

    return format("%08" PRIx64 "-%04" PRIx64 "-4000-8000-%012" PRIx64,
                  run >> 16 & 0xffffffff, run & 0xffff, (uint64_t)key);
}

/* "17000003 xkq…": the value, and LOAD_BODY letters made from it. */
static void value_text(int64_t value, char text[VALUE_MAX])
{
    unsigned char body[LOAD_BODY];
    size_t n = (size_t)snprintf(text, 32, "%" PRId64 " ", value);

    load_body(value, body);
    for (unsigned i = 0; i < LOAD_BODY; i++) {
        text[n++] = (char)('a' + body[i] % 26);
    }
    text[n] = '\0';
}

/* The value of such a text, or -1. */
static int64_t value_of(const char *text)
{
    int64_t value = text != NULL ? strtoll(text, NULL, 10) : 0;
    char wanted[VALUE_MAX];

    value_text(value, wanted);
    return text != NULL && value > 0 && strcmp(text, wanted) == 0 ? value : -1;
}

/* ---- One request --------------------------------------------------------- */

static size_t on_data(char *data, size_t size, size_t n, void *arg)
{
    struct load_http *h = arg;

    n *= size;
    if (n > BODY_MAX - h->n) {
        return 0;
    }
    h->body = must(realloc(h->body, h->n + n + 1));
    memcpy(h->body + h->n, data, n);
    h->n += n;
    h->body[h->n] = '\0';
    return n;
}

struct load_http *load_http_open(const struct load *d)
{
    struct load_http *h = must(calloc(1, sizeof *h));

    h->d = d;
    h->curl = must(curl_easy_init());
    h->body = must(strdup(""));
    curl_easy_setopt(h->curl, CURLOPT_TIMEOUT_MS, ANSWER_MS);
    curl_easy_setopt(h->curl, CURLOPT_WRITEFUNCTION, on_data);
    curl_easy_setopt(h->curl, CURLOPT_WRITEDATA, h);
    return h;
}

void load_http_close(struct load_http *h)
{
    curl_easy_cleanup(h->curl);
    free(h->body);
    free(h);
}

/* The document that it sends; malloc'd. NULL: none. */
static char *document(const struct load_http *h, const struct load_op *op)
{
    char text[VALUE_MAX];

    if (op->verb != LOAD_CREATE && op->verb != LOAD_UPDATE) {
        return NULL;
    }
    value_text(op->value, text);
    return op->verb == LOAD_CREATE
               ? format("{\"key\": \"load-%" PRId64 "\", \"value\": \"%s\"}",
                        h->d->shared->run, text)
               : format("{\"value\": \"%s\"}", text);
}

static struct curl_slist *headers_of(const struct load_op *op, const char *id)
{
    char *name = format("Idempotency-Key: %s", id);
    struct curl_slist *list =
        curl_slist_append(NULL, "Content-Type: application/json");

    if (op->verb == LOAD_CREATE) {
        list = curl_slist_append(must(list), name);
    }
    free(name);
    return must(list);
}

/* The status; 0: the request did not get there; LOAD_NO_ANSWER. why: then. */
static long request(struct load_http *h, const struct load_op *op,
                    char why[FETCH_ERROR_BYTES])
{
    static const char *const methods[] = {"POST", "GET", "PUT", "DELETE"};
    char *id = id_of(h->d, op->key);
    const char *http = h->d->t.http[op->node - 1];
    char *path = op->verb == LOAD_CREATE ? format("/api/kv") : format("/api/kv/%s", id);
    char *sent = document(h, op);
    struct curl_slist *headers = headers_of(op, id);
    long code = LOAD_NO_ANSWER;
    CURLcode rc;

    h->n = 0;
    h->body[0] = why[0] = '\0';
    fetch_prepare(h->curl, http, path, why);
    if (sent != NULL) {
        curl_easy_setopt(h->curl, CURLOPT_POSTFIELDS, sent);
    } else {
        curl_easy_setopt(h->curl, CURLOPT_HTTPGET, 1L);
    }
    curl_easy_setopt(h->curl, CURLOPT_CUSTOMREQUEST, methods[op->verb]);
    curl_easy_setopt(h->curl, CURLOPT_HTTPHEADER, headers);
    rc = curl_easy_perform(h->curl);
    if (rc == CURLE_OK) {
        curl_easy_getinfo(h->curl, CURLINFO_RESPONSE_CODE, &code);
    } else {
        fetch_explain(h->curl, rc, why);
        code = rc == CURLE_COULDNT_CONNECT || rc == CURLE_SSL_CONNECT_ERROR ? 0 : code;
    }
    curl_easy_setopt(h->curl, CURLOPT_HTTPHEADER, NULL);
    curl_slist_free_all(headers);
    free(sent);
    free(path);
    free(id);
    return code;
}

/* ---- One operation ------------------------------------------------------- */

static int64_t value_read(const struct load_http *h)
{
    json_t *v = json_loads(h->body, 0, NULL);
    int64_t value = value_of(json_text(v, "value", NULL));

    json_decref(v);
    return value;
}

/* A 404. That of a delete may be the answer to its second copy: libcurl sends a
 * request again by itself when a connection that was kept open had been closed.
 * So it counts as done, which is the same: the row is not there. */
static enum outcome note_missing(const struct load_op *op,
                                 struct load_record *r)
{
    if (op->verb == LOAD_CREATE) {
        return OUTCOME_FAILED; /* of a node that does not serve it */
    }
    r->value = 0;
    r->missed = op->verb == LOAD_UPDATE;
    return OUTCOME_OK;
}

static enum outcome outcome_of(const struct load_http *h,
                               const struct load_op *op, long code,
                               struct load_record *r)
{
    if (code >= 200 && code < 300) {
        r->value = op->verb == LOAD_READ ? value_read(h) : op->value;
        return OUTCOME_OK;
    }
    if (code == 404) {
        return note_missing(op, r);
    }
    r->error = code == 0 ? LOAD_NO_ANSWER : (int32_t)code;
    return (code == LOAD_NO_ANSWER || code == 504) && op->verb != LOAD_READ
               ? OUTCOME_UNKNOWN
               : OUTCOME_FAILED;
}

static void note_error(const struct load_http *h, long code, const char *why,
                       char *error, size_t n)
{
    if (code <= 0) {
        snprintf(error, n, "no answer: %.150s", why);
    } else {
        json_t *v = json_loads(h->body, 0, NULL);

        snprintf(error, n, "%ld: %.150s", code,
                 json_text(v, "error.message", "no reason given"));
        json_decref(v);
    }
}

static bool is_hopeless(long code)
{
    return code > 0 && code != 503 && code != 504;
}

void load_http_do(struct load_http *h, const struct load_op *op,
                  struct load_record *r, char *error, size_t n)
{
    int64_t until_ns = r->start_ns + h->d->plan->busy_ms * 1000000ll;
    char why[FETCH_ERROR_BYTES];

    for (;;) {
        int64_t begin_ns = load_now_ns();
        long code = request(h, op, why);

        r->outcome = (uint8_t)outcome_of(h, op, code, r);
        if (r->outcome == OUTCOME_OK) {
            break;
        }
        if (error[0] == '\0') {
            note_error(h, code, why, error, n);
        }
        if (r->outcome == OUTCOME_UNKNOWN && r->doubt_ns == 0) {
            r->doubt_ns = begin_ns;
        }
        if (load_now_ns() >= until_ns || is_hopeless(code)) {
            break;
        }
        r->retries += r->retries < UINT16_MAX;
        sleep_ms(AGAIN_MS);
    }
    r->resolved = r->doubt_ns != 0 && r->outcome == OUTCOME_OK;
    if (r->doubt_ns != 0 && r->outcome == OUTCOME_FAILED) {
        r->outcome = OUTCOME_UNKNOWN; /* an earlier try may have done it */
    }
}

/* ---- Before and after the run -------------------------------------------- */

/* Every node must serve it. The database's name comes from its /status. */
static bool check_node(const struct load *d, unsigned i, char *db)
{
    struct fetch f;
    bool good;

    fetch_init(&f, d->t.http[i], "/status");
    fetch_all(&f, 1);
    snprintf(db, LOAD_NAME_MAX, "%s", json_text(f.json, "kv.database", ""));
    good = db[0] != '\0';
    if (!good) {
        complain("%s serves no /api/kv%s%s: start every node with --kv DB",
                 d->t.http[i], f.code == 0 ? ": " : "", f.error);
    }
    fetch_close(&f);
    return good;
}

int64_t load_http_prepare(struct load *d)
{
    for (unsigned i = 0; i < d->t.n; i++) {
        if (!check_node(d, i, d->db)) {
            return 0;
        }
    }
    d->shared->run = wall_ms() & 0xffffffffffff;
    return d->shared->run;
}

static bool add_entry(struct load_rows *rows, json_t *entry)
{
    const char *id = json_text(entry, "id", "");
    const char *row = strrchr(id, '-');

    if (row == NULL) {
        return false;
    }
    load_rows_add(rows, (int64_t)strtoull(row + 1, NULL, 16),
                  value_of(json_text(entry, "value", NULL)));
    return true;
}

/* One page; *after: where the next begins, -1: nowhere. */
static bool read_page(const struct load *d, unsigned node, long long *after,
                      struct load_rows *rows)
{
    char *path = format("/api/kv?key=load-%" PRId64 "&limit=" PAGE
                        "&after=%lld", d->shared->run, *after);
    json_t *list;
    struct fetch f;
    bool good;

    fetch_init(&f, d->t.http[node - 1], path);
    fetch_all(&f, 1);
    list = json_at(f.json, "entries");
    good = f.code == 200 && json_is_array(list);
    for (size_t i = 0; good && i < json_array_size(list); i++) {
        good = add_entry(rows, json_array_get(list, i));
    }
    *after = json_number(f.json, "next", -1);
    fetch_close(&f);
    free(path);
    return good;
}

bool load_http_read(const struct load *d, unsigned node, struct load_rows *rows)
{
    long long after = 0;

    while (after >= 0) {
        if (!read_page(d, node, &after, rows)) {
            return false;
        }
    }
    load_rows_sort(rows);
    return true;
}
