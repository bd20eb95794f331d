/* HTTP (daemon/http/http.c, daemon/http/http_routes.c): the input is what a client sends
 * on one connection, through libmicrohttpd as the daemon sets it up but for the
 * listening socket. The node is a double.
 *
 *  - every answer of ours is a whole one: a status line of 1xx to 5xx, a
 *    length, a body of that length; a JSON body is JSON. What libmicrohttpd
 *    refuses by itself is not looked at: 0.9.75 sends the head of such an
 *    answer twice
 *  - nothing but health is answered to a name or an Origin that is not this node's
 *  - a resync is ordered only by a POST, and for a target that is 1 to
 *    HTTP_TARGET_MAX printable characters
 *  - what reaches the key-value service is in range: page, key, id and body;
 *    it writes only by POST, PUT and DELETE, and makes entries under UUIDs
 *  - SQL comes by POST, for a database with a valid name, and begins as a reader
 *  - the connection ends, at the latest when it is shut down as the sweep in
 *    http.c does at the deadline */
#include <jansson.h>
#include <netinet/in.h>
#include <strings.h>
#include <sys/socket.h>

#include "daemon/clients/drain.h"
#include "daemon/clients/node_status.h"
#include "daemon/db/backup.h"
#include "daemon/db/db.h"
#include "daemon/db/files/drop.h"
#include "daemon/db/upkeep.h"
#include "daemon/http/forward.h"
#include "daemon/http/places.h"
#include "workers/kv/kv_entry.h"
#include "daemon/sql/service.h"
#include "workers/sql/slot.h"
#include "daemon/leader/membership.h"
#include "daemon/http/http.c" /* answer() and completed() are its own */
#include "tests/fuzz/fuzz.h"
#include "tests/unit/http_doubles.h"

#define ROUNDS_MAX 400
#define INPUT_MAX (100u << 10)

static const uint8_t *input;
static size_t input_n;

/* ---- Doubles ---------------------------------------------------------------------------- */

int node_status_get(struct node *n, struct node_status *s)
{
    (void)n;
    *s = (struct node_status){.version = "1",
                              .cluster = "flotilla",
                              .id = 1,
                              .raft_state = "leader",
                              .is_leader = true,
                              .leader_id = 1,
                              .leader_address = "127.0.0.1:7400",
                              .leader_http = "127.0.0.1:7401",
                              .live = true,
                              .has_replayed = true,
                              .leader_ready = true,
                              .n_members = 1};
    s->members[0] = (struct member_status){.id = 1,
                                           .self = true,
                                           .leader = true,
                                           .role = "voter",
                                           .address = "127.0.0.1:7400"};
    judge_node(s, &s->verdict);
    return FLO_OK;
}

int db_order_adoption(struct node *n, const char *name, char *text, size_t text_n)
{
    (void)n;
    (void)name;
    text[0] = '\0';
    return text_n > 0 ? FLO_INVALID : FLO_OK;
}

const char *member_verb_name(enum member_verb verb)
{
    static const char *const names[] = {"add",    "promote", "demote",
                                        "remove", "replace", "address"};
    return names[verb];
}

int membership_order(struct membership *m, const struct member_order *order,
                     char *text, size_t text_n)
{
    (void)m;
    REQUIRE(memmem(input, input_n, "POST", 4) != NULL);
    REQUIRE(order->id >= 1 && order->id <= 65535);
    REQUIRE(memchr(order->address, 0, sizeof order->address) != NULL);
    snprintf(text, text_n, "%s", order->address);
    return order->force ? FLO_OK : FLO_NOTLEADER;
}

int membership_join(struct membership *m, struct applicant *a, char *text, size_t text_n)
{
    struct member_order order = {.verb = MEMBER_ADD, .id = 4};

    a->id = order.id;
    snprintf(order.address, sizeof order.address, "%s", a->address);
    return membership_order(m, &order, text, text_n);
}

int membership_transfer(struct node *n, uint32_t to, char *text, size_t text_n)
{
    (void)n;
    REQUIRE(memmem(input, input_n, "POST", 4) != NULL && to <= 65535);
    snprintf(text, text_n, "begun");
    return FLO_OK;
}

int drain_order(struct node *n, bool on, uint32_t grace_ms,
                uint32_t duration_ms, char *text, size_t text_n)
{
    (void)n;
    (void)on;
    REQUIRE(memmem(input, input_n, "POST", 4) != NULL);
    REQUIRE(grace_ms <= 3600000 || grace_ms == DRAIN_AS_SET);
    REQUIRE(duration_ms <= 3600000 || duration_ms == DRAIN_AS_SET);
    snprintf(text, text_n, "begun");
    return FLO_OK;
}

/* No database can be backed up: names are what is looked at. */
int backup_begin(struct node *n, const char *name, struct backup_want want,
                 void (*wake)(void *data), void *data, struct backup **out)
{
    (void)n;
    REQUIRE(want.hashes || !want.exact);
    (void)wake;
    (void)data;
    (void)out;
    REQUIRE(db_name_valid(name));
    return FLO_NOTFOUND;
}

int backup_info(const struct backup *b, struct backup_info *info)
{
    (void)b;
    (void)info;
    REQUIRE(false);
    return FLO_INVALID;
}

ssize_t backup_read(struct backup *b, void *buf, size_t n)
{
    (void)b;
    (void)buf;
    (void)n;
    REQUIRE(false);
    return -1;
}

void backup_end(struct backup *b)
{
    (void)b;
    REQUIRE(false);
}

struct drop *drop_begin(struct node *n, const char *name, void *data,
                        void (*done)(void *data, int rc, const char *text))
{
    (void)n;
    (void)data;
    (void)done;
    REQUIRE(db_name_valid(name));
    REQUIRE(memmem(input, input_n, "DELETE", 6) != NULL);
    return NULL;
}

void drop_forget(struct drop *d)
{
    (void)d;
    REQUIRE(false);
}

int node_force_resync(struct node *n, const char *target, char *text,
                      size_t text_n)
{
    size_t len = strlen(target);

    (void)n;
    REQUIRE(memmem(input, input_n, "POST", 4) != NULL);
    REQUIRE(len >= 1 && len <= HTTP_TARGET_MAX);
    for (size_t i = 0; i < len; i++) {
        REQUIRE(target[i] > ' ' && target[i] <= '~');
    }
    snprintf(text, text_n, "%s", "it was told to");
    return len % 5 == 0 ? FLO_BUSY : FLO_OK;
}

/* For http_catch_up.c: this server cannot suspend a request, so its node is always current. */
bool http_may_read(struct http_request *req, const char *, enum read_level, uint64_t, enum MHD_Result *)
{
    req->is_current = true;
    return true;
}

enum read_level http_level(const struct http_request *)
{
    return READ_FRESH;
}

enum MHD_Result http_catch_up(struct http_request *)
{
    return MHD_NO;
}

void http_catch_up_end(struct http_catch_up *)
{
}

/* ---- A key-value service that answers at once ------------------------------------------- */

#define KV_BODY_MAX 4096

static struct sql_service
{
    unsigned n_jobs;
} service;

const char *sql_caller(const struct sql_service *, uint32_t)
{
    return NULL;
}

uint64_t sql_body_max(const struct sql_service *kv)
{
    REQUIRE(kv == &service);
    return KV_BODY_MAX;
}

struct sql_job *sql_job_new(struct sql_service *kv)
{
    struct sql_job *job = calloc(1, sizeof *job);

    REQUIRE(job != NULL);
    job->service = kv;
    buf_init(&job->key, KV_KEY_MAX);
    buf_init(&job->body, KV_BODY_MAX);
    kv->n_jobs++;
    return job;
}

void sql_job_free(struct sql_job *job)
{
    job->service->n_jobs--;
    buf_close(&job->key);
    buf_close(&job->body);
    free(job);
}

int sql_job_body(struct sql_job *job, const void *data, size_t n)
{
    return buf_append(&job->body, data, n);
}

void sql_job_end(struct sql_job *job, const char *code, const char *message)
{
    (void)job;
    (void)code;
    (void)message;
    REQUIRE(false);
}

void sql_job_refuse(struct sql_job *job, unsigned status, const char *code, const char *message)
{
    job->answered = true;
    job->answer.status = (uint16_t)status;
    snprintf(job->answer.code, sizeof job->answer.code, "%s", code);
    snprintf(job->answer.message, sizeof job->answer.message, "%s", message);
}

uint64_t sql_job_age(const struct sql_job *job)
{
    (void)job;
    return 0;
}

uint32_t forward_target(struct node *n, const struct sql_job *job)
{
    (void)n;
    (void)job;
    return 0;
}

uint64_t upkeep_spare_bytes(const struct upkeep *u)
{
    (void)u;
    return UINT64_MAX;
}

bool upkeep_wal_crowds_disk(const struct upkeep *u, const struct db *db)
{
    (void)u;
    (void)db;
    return false;
}

static bool is_uuid(const char *id)
{
    return strlen(id) == 36 && strspn(id, "0123456789abcdef-") == 36;
}

struct db *db_find(struct node *n, const char *name)
{
    static struct db db;

    (void)n;
    REQUIRE(db_name_valid(name));
    return name[0] != 'x' ? &db : NULL;
}

static void check_sql(const struct sql_job *job)
{
    REQUIRE(memmem(input, input_n, "POST", 4) != NULL && db_name_valid(job->request.id));
    REQUIRE(job->class <= SQL_LINEARIZABLE || job->may_write);
    REQUIRE(job->timeout_ms >= 1000 && job->timeout_ms <= 3600000 && job->done != NULL);
}

bool sql_submit(struct sql_job *job)
{
    static const char *const words[] = {"", "GET", "GET", "POST", "PUT",
                                        "DELETE"};
    const struct sql_request *r = &job->request;
    bool head = memmem(input, input_n, "HEAD", 4) != NULL;

    job->answered = true;
    if (r->op >= SQL_QUERY) {
        check_sql(job);
        job->answer.status = 200;
        job->answer.body = (struct wire_blob){(const uint8_t *)"{}", 2};
        return false;
    }
    REQUIRE(r->op >= KV_LIST && r->op <= KV_DELETE && job->done != NULL);
    REQUIRE(memmem(input, input_n, words[r->op], strlen(words[r->op])) != NULL ||
            (head && r->op <= KV_GET));
    REQUIRE((job->class == SQL_WRITE) == (r->op > KV_GET));
    REQUIRE(r->limit >= 1 && r->limit <= KV_LIMIT_MAX);
    REQUIRE(r->after <= INT64_MAX && r->has_key == (job->key.len > 0));
    REQUIRE(strlen(r->id) <= WIRE_STR_MAX);
    REQUIRE((r->op == KV_LIST) == (r->id[0] == '\0'));
    REQUIRE(r->op != KV_POST || is_uuid(r->id));
    job->answer.status = r->op == KV_DELETE ? 204 : r->op == KV_POST ? 201 : 200;
    if (r->op == KV_PUT) {
        job->answer.status = 503;
        snprintf(job->answer.code, sizeof job->answer.code, "busy");
    }
    memcpy(job->answer.id, r->id, sizeof r->id);
    if (job->answer.status <= 201) {
        job->answer.body = (struct wire_blob){(const uint8_t *)"{}", 2};
    }
    return false;
}

void log_event(enum log_level level, const char *event, const char *fmt, ...)
{
    (void)level;
    (void)event;
    (void)fmt;
}

const char *log_quote(const char *s)
{
    return s;
}

/* ---- Answers ------------------------------------------------------------------------------ */

/* A header's value within the head, or NULL. */
static const char *header(const char *head, const char *name)
{
    const char *p = strcasestr(head, name);

    return p != NULL ? p + strlen(name) : NULL;
}

static void check_body(const char *type, const char *body, size_t n)
{
    if (type != NULL && strncmp(type, "application/json", 16) == 0) {
        json_t *v = json_loadb(body, n, 0, NULL);
        const char *code = json_string_value(json_object_get(json_object_get(v, "error"), "code"));

        REQUIRE(v != NULL);
        REQUIRE(code == NULL || strcmp(code, "not_permitted") != 0); /* else no route is reached */
        json_decref(v);
    }
}

/* One answer at p; its length. Whether it has a body depends on the request:
 * that to HEAD, and none other, is followed by the next answer or the end. */
static size_t check_answer(const char *p, size_t n)
{
    const char *end = memmem(p, n, "\r\n\r\n", 4);
    const char *length;
    char head[4096];
    size_t body, at;

    REQUIRE(end != NULL);
    at = (size_t)(end + 4 - p);
    REQUIRE(at < sizeof head);
    memcpy(head, p, at);
    head[at] = '\0';
    REQUIRE(strncmp(head, "HTTP/1.", 7) == 0);
    REQUIRE(head[9] >= '1' && head[9] <= '5');
    if (head[9] == '1') {
        return at;
    }
    if (header(head, "\r\nX-Content-Type-Options: ") == NULL) {
        return n; /* libmicrohttpd's own refusal, which ends the connection */
    }
    length = header(head, "\r\nContent-Length: ");
    if (strncmp(head + 9, "204", 3) == 0) {
        REQUIRE(length == NULL);
        return at;
    }
    REQUIRE(length != NULL);
    body = strtoull(length, NULL, 10);
    if (n - at < body || strncmp(p + at, "HTTP/1.", 7) == 0) {
        REQUIRE(memmem(input, input_n, "HEAD", 4) != NULL);
        return at;
    }
    check_body(header(head, "\r\nContent-Type: "), p + at, body);
    return at + body;
}

static void check_answers(const char *p, size_t n)
{
    size_t at = 0;

    while (at < n) {
        at += check_answer(p + at, n - at);
    }
}

/* ---- One connection ------------------------------------------------------------------------ */

struct wire
{
    int fd;
    size_t sent;
    bool shut;
    bool ended;
    char *in;
    size_t n;
    size_t cap;
};

static void client_turn(struct wire *w)
{
    ssize_t n;

    if (w->sent < input_n) {
        n = send(w->fd, input + w->sent, input_n - w->sent, MSG_NOSIGNAL);
        w->sent = n > 0 ? w->sent + (size_t)n
                        : errno == EAGAIN ? w->sent : input_n;
    }
    if (w->sent == input_n && !w->shut) {
        shutdown(w->fd, SHUT_WR);
        w->shut = true;
    }
    while (!w->ended) {
        if (w->cap - w->n < 4096) {
            w->cap = w->cap * 2 + 8192;
            w->in = realloc(w->in, w->cap);
            REQUIRE(w->in != NULL);
        }
        n = recv(w->fd, w->in + w->n, w->cap - w->n, 0);
        if (n < 0 && errno == EAGAIN) {
            return;
        }
        w->ended = n <= 0;
        w->n += n > 0 ? (size_t)n : 0;
    }
}

static struct MHD_Daemon *server(struct http *h)
{
    return MHD_start_daemon(
        MHD_USE_EPOLL | MHD_USE_NO_LISTEN_SOCKET, 0, NULL, NULL, answer, h,
        MHD_OPTION_URI_LOG_CALLBACK, on_url, h,
        MHD_OPTION_CONNECTION_LIMIT, PLACES_FOR_STRANGERS,
        MHD_OPTION_CONNECTION_MEMORY_LIMIT, (size_t)HTTP_CONNECTION_MEMORY,
        MHD_OPTION_CONNECTION_TIMEOUT, 30u, MHD_OPTION_NOTIFY_COMPLETED,
        completed, h, MHD_OPTION_STRICT_FOR_CLIENT, 1, MHD_OPTION_END);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    static struct MHD_Daemon *mhd;
    static struct node node; /* without a certificate, members or names */
    static struct credentials no_credentials;
    static struct http h;
    struct sockaddr_in a = {.sin_family = AF_INET};
    struct wire w = {0};
    int fds[2];

    if (n > INPUT_MAX) {
        return 0;
    }
    if (mhd == NULL) {
        mhd = server(&h);
        h.kv = &service;
        h.node = &node;
        h.on_network = true; /* so every caller is an admin */
        node.credentials = &no_credentials;
        node.loop = uv_default_loop();
        node.catalog = &no_databases;
        node.config = &no_settings;
        node.top = &no_writers;
        node.sql[ROLE_READ] = node.sql[ROLE_WRITE] = node.sql[ROLE_ADMIN] = &service;
        REQUIRE(mhd != NULL);
    }
    input = data;
    input_n = n;
    REQUIRE(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0,
                       fds) == 0);
    w.fd = fds[1];
    REQUIRE(MHD_add_connection(mhd, fds[0], (struct sockaddr *)&a,
                               sizeof a) == MHD_YES);
    for (int i = 0; i < 2 * ROUNDS_MAX && !w.ended; i++) {
        if (i == ROUNDS_MAX) {
            shutdown(fds[0], SHUT_RDWR);
        }
        client_turn(&w);
        MHD_run(mhd);
    }
    REQUIRE(w.ended && service.n_jobs == 0);
    check_answers(w.in, w.n);
    free(w.in);
    close(w.fd);
    return 0;
}
