/* /api/kv and /api/kv/ID: from HTTP to a sql_job, and back. doc/reference/key-value.md
 * says what each request answers.
 *
 *   - the head makes a job, pieces of the body fill it (http.c)
 *   - the complete request is looked at here: method, query, headers; then it
 *     is submitted, and the connection suspended until it is answered
 *   - called again, the answer becomes the reply. An entry comes as finished
 *     JSON from the worker, which also parses the bodies: a megabyte of JSON is
 *     not for the loop. Errors are made here, where the leader is known
 *
 * The id of a new entry is chosen here, before anything is sent, so that every
 * answer can name it: the Idempotency-Key, or else a UUID of version 7, whose
 * first 48 bits are the time. */
#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "daemon/base/node.h"
#include "daemon/clients/node_status.h"
#include "daemon/http/http.h"
#include "daemon/http/http_routes.h"
#include "daemon/http/relay.h"
#include "daemon/http/status_json.h"
#include "daemon/sql/service.h"

#define UUID_LEN 36

static const char prefix[] = "/api/kv";
#define PREFIX_LEN (sizeof prefix - 1)

bool http_kv_path(const char *path)
{
    return strncmp(path, prefix, PREFIX_LEN) == 0 &&
           (path[PREFIX_LEN] == '\0' || path[PREFIX_LEN] == '/');
}

/* ---- Replies ------------------------------------------------------------- */

/* The id is of no use where the request itself was wrong. */
static bool names_id(const struct sql_answer *a)
{
    return a->id[0] != '\0' && (a->status >= 500 || a->status == 404 ||
                                a->status == 409);
}

static json_t *error_json(const struct sql_answer *a,
                          const struct node_status *s, const char *id)
{
    bool no_leader = strcmp(a->code, "busy") == 0 && s != NULL &&
                     s->leader_id == 0;
    bool field = a->field[0] != '\0';
    char message[2 * sizeof a->message + 4];
    json_t *v, *error;

    snprintf(message, sizeof message, "%s%s%s", a->field, field ? ": " : "",
             a->message);
    v = status_error_json(no_leader ? "no_leader" : a->code, message, s);
    error = json_object_get(v, "error");
    if (field) {
        json_object_set_new(error, "field", json_string(a->field));
    }
    if (names_id(a)) {
        json_object_set_new(error, id, json_string(a->id));
    }
    if (a->body.len > 0) { /* a few bytes: how a stream goes on */
        json_object_update_new(error, json_loadb((const char *)a->body.data, a->body.len, 0, NULL));
    }
    return v;
}

static enum MHD_Result reply_error(struct http_request *req,
                                   const struct sql_answer *a)
{
    struct node_status s;
    bool known = node_status_get(req->node, &s) == FLO_OK;
    bool sql = req->kv != NULL && req->kv->request.op >= SQL_QUERY;
    enum MHD_Result rc =
        http_reply_problem(req, a->status, error_json(a, known ? &s : NULL, sql ? "commit" : "id"), NULL);

    if (known) {
        node_status_close(&s);
    }
    return rc;
}

enum MHD_Result http_kv_refuse(struct http_request *req, unsigned status,
                              const char *code, const char *field,
                              const char *message)
{
    struct sql_answer a = {.status = (uint16_t)status};

    snprintf(a.code, sizeof a.code, "%s", code);
    snprintf(a.field, sizeof a.field, "%s", field);
    snprintf(a.message, sizeof a.message, "%s", message);
    return reply_error(req, &a);
}

static void add_headers(struct MHD_Response *r, const struct sql_answer *a)
{
    char location[PREFIX_LEN + 1 + sizeof a->id];

    MHD_add_response_header(r, MHD_HTTP_HEADER_CACHE_CONTROL, "no-store");
    MHD_add_response_header(r, "X-Content-Type-Options", "nosniff");
    if (a->status != MHD_HTTP_NO_CONTENT) {
        MHD_add_response_header(r, MHD_HTTP_HEADER_CONTENT_TYPE,
                                "application/json");
    }
    if (a->status == MHD_HTTP_CREATED) {
        snprintf(location, sizeof location, "%s/%s", prefix, a->id);
        MHD_add_response_header(r, MHD_HTTP_HEADER_LOCATION, location);
    }
}

/* The body stays the job's, which lives until the reply has been sent. */
enum MHD_Result http_kv_reply(struct http_request *req)
{
    const struct sql_answer *a = &req->kv->answer;
    struct MHD_Response *r;

    if (a->code[0] != '\0') {
        http_sql_explain_drop(req->node, req->kv);
        return reply_error(req, a);
    }
    r = MHD_create_response_from_buffer(a->body.len,
                                        (void *)(uintptr_t)a->body.data,
                                        MHD_RESPMEM_PERSISTENT);
    if (r == NULL) {
        return MHD_NO;
    }
    add_headers(r, a);
    return http_send(req->c, a->status, r);
}

/* ---- Ids ----------------------------------------------------------------- */

/* 8-4-4-4-12 hexadecimal digits, to lower case; out is UUID_LEN + 1 bytes. */
static bool parse_uuid(const char *text, size_t n, char *out)
{
    static const char digits[] = "0123456789abcdefABCDEF";

    if (n != UUID_LEN) {
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        bool dash = i == 8 || i == 13 || i == 18 || i == 23;

        if (dash ? text[i] != '-'
                 : text[i] == '\0' || strchr(digits, text[i]) == NULL) {
            return false;
        }
        out[i] = text[i] >= 'A' && text[i] <= 'F' ? (char)(text[i] | 0x20)
                                                  : text[i];
    }
    out[n] = '\0';
    return true;
}

static bool make_uuid(char *out)
{
    uint64_t ms = (uint64_t)wall_ms();
    uint8_t r[10];

    if (getrandom(r, sizeof r, 0) != sizeof r) {
        return false;
    }
    snprintf(out, UUID_LEN + 1,
             "%08" PRIx32 "-%04" PRIx32 "-7%03x-%02x%02x-%02x%02x%02x%02x%02x"
             "%02x", (uint32_t)(ms >> 16), (uint32_t)(ms & 0xffff),
             (unsigned)(r[0] << 8 | r[1]) & 0xfff, (r[2] & 0x3fu) | 0x80u,
             r[3], r[4], r[5], r[6], r[7], r[8], r[9]);
    return true;
}

/* ---- The query ----------------------------------------------------------- */

struct query
{
    struct sql_job *job;
    unsigned allowed, seen; /* bits of names[] */
    const char *field;      /* what is wrong with one of them; NULL: nothing */
    const char *message;
};

enum { Q_KEY, Q_LIMIT, Q_AFTER, Q_LEVEL, Q_NAMES };
static const char *const names[Q_NAMES] = {"key", "limit", "after", "level"};
#define BIT(i) (1u << (i))

/* A decimal number of at most max, nothing else. */
static bool parse_number(const char *text, size_t n, uint64_t max,
                         uint64_t *out)
{
    uint64_t v = 0;

    if (n == 0 || n > 19) {
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        if (text[i] < '0' || text[i] > '9') {
            return false;
        }
        v = v * 10 + (uint64_t)(text[i] - '0');
    }
    *out = v;
    return v <= max;
}

/* NULL, or what is wrong. */
static const char *take_argument(struct sql_job *job, unsigned i,
                                 const char *v, size_t n)
{
    uint64_t limit;

    switch (i) {
        case Q_KEY:
            job->request.has_key = true;
            return n > 0 && buf_append(&job->key, v, n) == FLO_OK
                       ? NULL : "a key must have 1 to 1024 bytes";
        case Q_LIMIT:
            if (!parse_number(v, n, KV_LIMIT_MAX, &limit) || limit == 0) {
                return "it must be a number from 1 to 1000";
            }
            job->request.limit = (uint32_t)limit;
            return NULL;
        case Q_AFTER:
            return parse_number(v, n, INT64_MAX, &job->request.after)
                       ? NULL : "it must be the value of 'next' from the previous page";
        default:
            return strlen(v) == n && read_level_parse(v, &job->request.level) ? NULL : HTTP_TEXT_LEVELS;
    }
}

static enum MHD_Result on_argument(void *cls, enum MHD_ValueKind kind,
                                   const char *name, size_t name_n,
                                   const char *v, size_t n)
{
    struct query *q = cls;
    unsigned i = 0;

    (void)kind;
    while (i < Q_NAMES && (strlen(names[i]) != name_n ||
                           memcmp(names[i], name, name_n) != 0)) {
        i++;
    }
    if (i == Q_NAMES || (q->allowed & BIT(i)) == 0) {
        q->field = name;
        q->message = "this request has no such argument";
    } else if ((q->seen & BIT(i)) != 0) {
        q->field = names[i];
        q->message = "it is given twice";
    } else {
        q->seen |= BIT(i);
        q->message = take_argument(q->job, i, v != NULL ? v : "",
                                   v != NULL ? n : 0);
        q->field = q->message != NULL ? names[i] : NULL;
    }
    return q->field == NULL ? MHD_YES : MHD_NO;
}

/* ---- Requests ------------------------------------------------------------ */

struct method
{
    const char *name;
    bool item; /* for /api/kv/ID, else for /api/kv */
    enum sql_op op;
    enum sql_class class;
    unsigned arguments;
};

static const struct method methods[] = {
    {"GET", false, KV_LIST, SQL_LOCAL,
     BIT(Q_KEY) | BIT(Q_LIMIT) | BIT(Q_AFTER) | BIT(Q_LEVEL)},
    {"HEAD", false, KV_LIST, SQL_LOCAL,
     BIT(Q_KEY) | BIT(Q_LIMIT) | BIT(Q_AFTER) | BIT(Q_LEVEL)},
    {"POST", false, KV_POST, SQL_WRITE, 0},
    {"GET", true, KV_GET, SQL_LOCAL, BIT(Q_LEVEL)},
    {"HEAD", true, KV_GET, SQL_LOCAL, BIT(Q_LEVEL)},
    {"PUT", true, KV_PUT, SQL_WRITE, 0},
    {"DELETE", true, KV_DELETE, SQL_WRITE, 0},
};
#define N_METHODS (sizeof methods / sizeof methods[0])

static const struct method *method_of(const char *name, bool item)
{
    for (size_t i = 0; i < N_METHODS; i++) {
        if (methods[i].item == item && strcmp(methods[i].name, name) == 0) {
            return &methods[i];
        }
    }
    return NULL;
}

/* The id that a POST makes. False: *bad tells whether the header is to blame.
 * */
static bool new_id(struct http_request *req, char *id, bool *bad)
{
    const char *v = MHD_lookup_connection_value(req->c, MHD_HEADER_KIND,
                                                "Idempotency-Key");
    size_t n = v != NULL ? strlen(v) : 0;

    *bad = v != NULL;
    if (v == NULL) {
        return make_uuid(id);
    }
    if (n == UUID_LEN + 2 && v[0] == '"' && v[n - 1] == '"') {
        v++; /* the draft standard has it quoted */
        n -= 2;
    }
    return parse_uuid(v, n, id);
}

/* What was asked, into the job. False: it waits or was refused, and *result says how
 * that went. */
static bool fill_job(struct http_request *req, const struct method *m,
                     const char *id, enum MHD_Result *result)
{
    struct sql_job *job = req->kv;
    struct query q = {.job = job, .allowed = m->arguments};
    bool bad = false;

    job->key.len = 0; /* a read that has waited comes here again */
    job->request.level = req->node->settings.read;
    job->request.op = m->op;
    job->request.limit = KV_LIMIT_DEFAULT;
    MHD_get_connection_values_n(req->c, MHD_GET_ARGUMENT_KIND, on_argument, &q);
    if (q.field != NULL) {
        *result = http_kv_refuse(req, MHD_HTTP_BAD_REQUEST, "bad_request", q.field,
                         q.message);
        return false;
    }
    job->class = job->request.level == READ_LINEARIZABLE ? SQL_LINEARIZABLE : m->class;
    if (m->class == SQL_LOCAL && job->request.level == READ_FRESH &&
        !http_may_read(req, req->node->settings.kv, READ_FRESH, req->node->settings.kv_timeout_ms, result)) {
        return false;
    }
    if (m->op == KV_POST && !new_id(req, job->request.id, &bad)) {
        *result = bad ? http_kv_refuse(req, MHD_HTTP_BAD_REQUEST, "bad_request",
                               "Idempotency-Key", "it must be a UUID")
                      : MHD_NO;
        return false;
    }
    if (m->item && !parse_uuid(id, strlen(id), job->request.id)) {
        snprintf(job->request.id, sizeof job->request.id, "%s", id);
    }
    return true;
}

enum MHD_Result http_kv_submit(struct http_request *req, uint32_t other_node)
{
    req->kv->done = http_wake;
    req->kv->data = req;
    if (other_node != 0 ? !relay_submit(req, other_node) : !sql_submit(req->kv)) {
        return http_kv_reply(req);
    }
    http_suspend(req);
    return MHD_YES;
}

/* The body did not fit into what all requests may have together. */
static enum MHD_Result no_room(struct http_request *req)
{
    return http_kv_refuse(req, MHD_HTTP_SERVICE_UNAVAILABLE, "overloaded", "",
                  "too many request bodies are queued; nothing was written");
}

static enum MHD_Result first_time(struct http_request *req, const char *id,
                                  const char *method)
{
    const struct method *m = method_of(method, id != NULL);
    enum MHD_Result result = MHD_NO;

    if (req->kv_rc != FLO_OK) {
        return no_room(req);
    }
    if (req->node->is_sick) {
        return http_kv_refuse(req, MHD_HTTP_SERVICE_UNAVAILABLE, "disk_hangs", "", HTTP_TEXT_DISK_HANGS);
    }
    return fill_job(req, m, id, &result) ? http_kv_submit(req, 0) : result;
}

enum MHD_Result http_kv(struct http_request *req, const char *path,
                        const char *method)
{
    const char *id = path[PREFIX_LEN] == '/' ? path + PREFIX_LEN + 1 : NULL;

    if (req->kv == NULL) {
        return http_kv_refuse(req, MHD_HTTP_NOT_FOUND, "not_found", "",
                      "this node serves no key-value API: start it with --kv");
    }
    if (id != NULL && (id[0] == '\0' || strlen(id) > WIRE_STR_MAX)) {
        return http_kv_refuse(req, MHD_HTTP_NOT_FOUND, "not_found", "",
                      "there is no entry with this id");
    }
    return first_time(req, id, method);
}
