/* The HTTP server on the loop; http.h says what it serves, http_routes.c makes
 * the replies.
 *
 * arrivals.c lets connections in, server.c has libmicrohttpd speak on them,
 * which calls us back:
 *
 *   - connected: the connection gets a deadline (struct conn)
 *   - answer, first: the headers are complete; whether the client may ask that is
 *     judged (access.h), and whether it has room (places.h); a body that is announced
 *     as too long is refused right here, before it is sent
 *   - answer, again: pieces of the body; kept for /api/kv, SQL and followers, else counted and
 *     thrown away, since no other request has one
 *   - answer, last: the request is complete; the route makes the reply from a
 *     struct node_status
 *   - completed: the reply was sent (or not); the deadline starts anew
 *
 * Nothing here blocks: a reply is made from memory and sent by MHD as the
 * socket takes it; a backup's is read in the background, and MHD leaves the
 * connection alone (suspended) until the next batch is there. MHD's own timeout
 * counts from the last byte, so a client that sends one byte every now and then
 * would stay for ever; the sweep closes those. */
#include "daemon/http/http.h"

#include <assert.h>
#include <errno.h>
#include <netdb.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/directory/nodefile.h"
#include "daemon/base/credentials.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/db/backup.h"
#include "daemon/history/moments.h"
#include "daemon/http/access.h"
#include "daemon/http/arrivals.h"
#include "daemon/http/http_routes.h"
#include "daemon/http/listen.h"
#include "daemon/http/places.h"
#include "daemon/http/reset.h"
#include "daemon/http/server.h"
#include "daemon/http/status_json.h"
#include "daemon/sql/service.h"
#include "daemon/transport/transport.h"

/* MHD cannot answer in the middle of a body. So much beyond the limit is read and thrown away, so
 * that the client gets its 413; then the connection is cut. Callers who may send a body get more. */
#define EXCESS_MAX (1u << 20)
#define EXCESS_WITH_JOB_MAX (256u << 20)
#define SWEEP_MS 1000
#define RETRY_AFTER_S "1"
#define NO_DEADLINE UINT64_MAX

unsigned http_deadline_ms = 30000;

struct conn
{
    struct conn *prev, *next;
    const struct http *http;
    struct caller caller;
    struct place place; /* its rank is the deadline, so the longest idle gives way first */
    bool outdated; /* it began with an older certificate */
};

/* MHD has one certificate for each server. */
struct tls_server
{
    struct tls_server *older;
    struct server *server;
    struct pass *pass;
};

struct http
{
    struct http_request *suspended;
    uv_loop_t *loop;
    struct node *node;
    struct sql_service *kv; /* NULL: not served */
    struct arrivals *arrivals;
    struct arrivals *at_socket; /* NULL: it could not be made */
    char address[LISTEN_ADDRESS_BYTES];
    struct server *plain;
    struct tls_server *tls; /* the newest; NULL until somebody asks for TLS. Older ones
                             * end with their last connection */
    const struct caller *arriving; /* which MHD is told of just now */
    uv_getaddrinfo_t lookup;
    char machine[256];
    struct site site;
    bool on_network;
    uv_timer_t sweep; /* runs while there are connections or older servers */
    struct conn *conns;
    struct places places; /* of those that we have not hung up on */
    unsigned n_closing;
    bool stopping;
    void (*stop_cb)(void *data);
    void *stop_data;
};

/* ---- One request --------------------------------------------------------- */

static uint64_t body_max(const struct http_request *req)
{
    return req->kv != NULL ? sql_body_max(req->kv->service) : req->body.max > 0 ? req->body.max : HTTP_BODY_MAX;
}

static uint64_t read_max(const struct http_request *req)
{
    return body_max(req) + (req->kv != NULL ? EXCESS_WITH_JOB_MAX : EXCESS_MAX);
}

static enum MHD_Result refuse_body(struct http_request *req)
{
    char text[120];

    if (req->refused != ACCESS_OK) {
        return http_refuse(req);
    }
    if (req->route == NULL && req->op != 0) {
        return http_no_route(req);
    }
    snprintf(text, sizeof text, "the body is over %llu bytes%s",
             (unsigned long long)body_max(req),
             req->body.max > 0                 ? ""
             : req->kv == NULL                 ? "; no request needs one"
             : req->kv->service == req->http->kv ? "; see kv-max-body"
                                              : "; nothing was written: split it into several requests");
    return http_reply_problem(req, MHD_HTTP_CONTENT_TOO_LARGE,
                              status_error_json("too_large", text, NULL), NULL);
}

/* Most clients send all of a body before they look for an answer, and would not
 * see one that is followed by a close: unless they ask first (Expect), a value
 * that is too long is read, thrown away, and refused at its end. */
static uint64_t announced_max(const struct http_request *req)
{
    bool asks = MHD_lookup_connection_value(req->c, MHD_HEADER_KIND,
                                            "Expect") != NULL;

    return req->kv != NULL && !asks ? read_max(req) : body_max(req);
}

/* A length that is not a number is MHD's to refuse. */
static bool announces_too_much(const struct http_request *req)
{
    const char *v = MHD_lookup_connection_value(req->c, MHD_HEADER_KIND,
                                                "Content-Length");
    char *end;
    unsigned long long n;

    if (v == NULL) {
        return false;
    }
    errno = 0;
    n = strtoull(v, &end, 10);
    return errno != 0 || n > announced_max(req);
}

static struct conn *conn_of(struct MHD_Connection *c)
{
    const union MHD_ConnectionInfo *info =
        MHD_get_connection_info(c, MHD_CONNECTION_INFO_SOCKET_CONTEXT);

    return info != NULL ? info->socket_context : NULL;
}

/* The service that a request with a body is for; NULL: none. */
static struct sql_service *service_of(const struct http_request *req, const char *path)
{
    if (req->op != 0) {
        return req->node->sql[req->role];
    }
    return http_kv_path(path) ? req->http->kv : NULL;
}

/* MHD passes the decoded path as a C string, so only the raw URL shows a %00. The address of this
 * variable stands in for such a request until begin() makes the real one. */
static char nul_in_path;

static void *on_url(void *cls, const char *url, struct MHD_Connection *c)
{
    (void)cls;
    (void)c;
    return url != NULL && http_path_has_nul(url) ? &nul_in_path : NULL;
}

static struct http_request *request_of(void *data)
{
    return data != &nul_in_path ? data : NULL;
}

/* The limit on handshakes is for strangers. A proxy's address would otherwise pay for all its callers. */
static void take_place(struct http_request *req, struct conn *conn)
{
    struct http *h = req->http;
    const char *database = req->refused == ACCESS_OK ? http_database_of(req) : NULL;

    req->claim = (struct claim){access_caller(req, &conn->caller), source_of_name(database != NULL ? database : "")};
    if (place_identify(&h->places, &conn->place, req->claim) && conn->caller.tls && conn->caller.from.ss_family != AF_UNIX) {
        arrivals_refund_handshake(h->arrivals, conn->caller.source);
    }
    req->is_over_share = database != NULL && !place_begin(&h->places, &conn->place, req->role == ROLE_ADMIN);
}

static enum MHD_Result begin(struct http *h, struct MHD_Connection *c,
                             const char *path, const char *method, void **data)
{
    struct conn *conn = conn_of(c);
    const struct caller *caller = conn != NULL ? &conn->caller : NULL;
    struct http_request *req = calloc(1, sizeof *req);
    struct sql_service *kv;

    if (req == NULL) {
        return MHD_NO;
    }
    *req = (struct http_request){.http = h, .node = h->node, .c = c};
    req->path_has_nul = *data == &nul_in_path;
    *data = req; /* completed() frees it */
    access_identify(req);
    http_resolve(req, path, method);
    req->refused = http_judge(req, caller, path);
    if (conn != NULL && (req->shown == ACCESS_OK || req->role != ROLE_NONE)) {
        take_place(req, conn);
    }
    kv = service_of(req, path);
    if (kv != NULL && req->refused == ACCESS_OK && req->role >= ROLE_READ) {
        req->kv = sql_job_new(kv);
        if (req->kv == NULL) {
            return MHD_NO;
        }
        req->kv->claim = req->claim;
        access_name_caller(req, caller, req->kv->request.caller);
        req->kv->may_write = req->role >= ROLE_WRITE;
        req->kv->request.is_confined = scope_is_limited(&req->token.scope);
    }
    return announces_too_much(req) ? refuse_body(req) : MHD_YES;
}

bool http_is_still_allowed(struct http_request *req)
{
    const struct conn *conn = conn_of(req->c);

    access_identify(req);
    return http_judge(req, conn != NULL ? &conn->caller : NULL, "") == ACCESS_OK;
}

bool http_has_role(struct http_request *req, enum role role, const char *database)
{
    const struct conn *conn = conn_of(req->c);
    enum role own = req->role;
    bool has = http_access(req, conn != NULL ? &conn->caller : NULL, role, database) == ACCESS_OK;

    req->role = own;
    return has;
}

/* What does not fit is thrown away; the end of the request tells. */
static enum MHD_Result take_body(struct http_request *req, const char *data,
                                 size_t n)
{
    req->body_bytes += n;
    if (req->refused == ACCESS_OK && buf_append(&req->body, data, n) == FLO_NOMEM) {
        return MHD_NO;
    }
    if (req->kv != NULL && req->kv_rc == FLO_OK) {
        req->kv_rc = sql_job_body(req->kv, data, n);
    }
    return req->body_bytes <= read_max(req) ? MHD_YES : MHD_NO;
}

static enum MHD_Result answer(void *cls, struct MHD_Connection *c,
                              const char *path, const char *method,
                              const char *version, const char *upload,
                              size_t *upload_n, void **data)
{
    struct http_request *req = request_of(*data);
    size_t n = *upload_n;

    path = http_path_of_target(path);
    if (req == NULL) {
        return begin(cls, c, path, method, data);
    }
    if (req->left) {
        return MHD_NO;
    }
    if (req->kv != NULL && req->kv->answered && !http_sql_begin_again(req)) {
        return http_kv_reply(req);
    }
    if (n > 0) {
        *upload_n = 0;
        return take_body(req, upload, n);
    }
    if (req->body_bytes > body_max(req)) {
        return refuse_body(req);
    }
    req->close_ends_body = strcmp(version, MHD_HTTP_VERSION_1_0) == 0 && strcmp(method, MHD_HTTP_METHOD_HEAD) != 0;
    return http_route(req, path, method);
}

static void push_deadline(struct http *h, struct conn *conn)
{
    if (conn != NULL) {
        conn->place.seat.rank = uv_now(h->loop) + http_deadline_ms;
    }
}

static void completed(void *cls, struct MHD_Connection *c, void **data,
                      enum MHD_RequestTerminationCode how)
{
    struct http_request *req = request_of(*data);
    struct conn *conn = conn_of(c);
    struct http *h = cls;

    (void)how;
    if (req != NULL) {
        assert(!req->suspended);
        if (req->backup != NULL) {
            backup_end(req->backup);
        }
        if (req->moment != NULL) {
            moment_end(req->moment);
        }
        if (req->catch_up != NULL) {
            http_catch_up_end(req->catch_up);
        }
        if (req->task != NULL) {
            req->end_task(req->task);
        }
        if (req->kv != NULL) {
            sql_job_free(req->kv);
        }
        buf_close(&req->body);
        free(req);
    }
    *data = NULL;
    if (conn != NULL) {
        place_end(&h->places, &conn->place);
    }
    push_deadline(h, conn);
}

enum MHD_Result http_send(struct MHD_Connection *c, unsigned code, struct MHD_Response *r)
{
    const struct conn *conn = conn_of(c);
    enum MHD_Result rc;

    if (conn != NULL && conn->outdated) {
        MHD_add_response_header(r, MHD_HTTP_HEADER_CONNECTION, "close");
    }
    if (conn != NULL && access_needs_socket(conn->http->node, &conn->caller, c)) {
        MHD_add_response_header(r, HTTP_SOCKET_HEADER, conn->http->site.dir);
    }
    if (code == MHD_HTTP_SERVICE_UNAVAILABLE) {
        MHD_add_response_header(r, MHD_HTTP_HEADER_RETRY_AFTER, RETRY_AFTER_S);
    }
    rc = MHD_queue_response(c, code, r);
    MHD_destroy_response(r);
    return rc;
}

/* ---- Requests that wait for a worker ------------------------------------- */

static void for_each_server(const struct http *h, void (*what)(struct server *s))
{
    what(h->plain);
    for (const struct tls_server *t = h->tls; t != NULL; t = t->older) {
        what(t->server);
    }
}

/* Whose turn it is to move is ours, not the client's. */
void http_suspend(struct http_request *req)
{
    struct http *h = req->http;
    struct conn *conn = conn_of(req->c);

    assert(!req->suspended);
    if (conn != NULL) {
        conn->place.seat.rank = NO_DEADLINE;
    }
    req->suspended = true;
    req->prev = NULL;
    req->next = h->suspended;
    if (req->next != NULL) {
        req->next->prev = req;
    }
    h->suspended = req;
    MHD_suspend_connection(req->c);
}

/* MHD takes it up in its next run, which must not be inside of this one. */
void http_resume(struct http_request *req)
{
    struct http *h = req->http;

    assert(req->suspended);
    req->suspended = false;
    if (req->prev != NULL) {
        req->prev->next = req->next;
    } else {
        h->suspended = req->next;
    }
    if (req->next != NULL) {
        req->next->prev = req->prev;
    }
    push_deadline(h, conn_of(req->c));
    MHD_resume_connection(req->c);
    for_each_server(h, server_wake);
}

void http_wake(void *data)
{
    struct http_request *req = data;

    if (req->suspended) {
        http_resume(req);
    }
}

void http_progress(struct http_request *req)
{
    push_deadline(req->http, conn_of(req->c));
}

/* ---- Connections and their deadlines ------------------------------------- */

static void on_closed(void *data);

/* Once a backup is being sent, a client that has gone shows in the next write. */
static bool backup_waits(const struct http_request *req)
{
    struct backup_info info;

    return req->backup != NULL && backup_info(req->backup, &info) == FLO_STALE;
}

/* While a connection is suspended, MHD does not see that its client has gone. Statements,
 * moments, changes and backups that wait end then; what else was begun for a client is done all the same. */
static void look_at_suspended(struct http *h)
{
    struct http_request *next;

    for (struct http_request *req = h->suspended; req != NULL; req = next) {
        const struct conn *conn = conn_of(req->c);
        struct pollfd p = {.fd = conn != NULL ? conn->caller.fd : -1, .events = POLLRDHUP};
        bool sql = req->kv != NULL && req->kv->request.op >= SQL_QUERY;

        next = req->next;
        if ((sql || req->moment != NULL || req->ends_with_client || backup_waits(req)) && poll(&p, 1, 0) > 0) {
            req->left = true;
            http_resume(req);
        } else if (sql && req->moment == NULL) {
            http_sql_look(req->node, req->role, req->kv);
        }
    }
}

/* Takes it out of the list. */
static void stop_tls_server(struct http *h, struct tls_server **at)
{
    struct tls_server *t = *at;

    *at = t->older;
    h->n_closing++;
    server_stop(t->server, on_closed, h);
    pass_drop(t->pass);
    free(t);
}

static void stop_unused_tls_servers(struct http *h)
{
    for (struct tls_server *t = h->tls; t != NULL && t->older != NULL;) {
        if (server_connections(t->older->server) == 0) {
            stop_tls_server(h, &t->older);
        } else {
            t = t->older;
        }
    }
}

static void stop_sweep_if_idle(struct http *h)
{
    if (h->conns == NULL && (h->tls == NULL || h->tls->older == NULL)) {
        uv_timer_stop(&h->sweep);
    }
}

/* Shutting the socket down makes MHD see its end in the next run, and close it. */
static void hang_up(struct http *h, struct conn *conn)
{
    struct http_request *req = h->suspended;

    while (req != NULL && conn_of(req->c) != conn) {
        req = req->next;
    }
    if (req != NULL) {
        req->left = true;
        http_resume(req);
    }
    reset_if_armed(conn->caller.fd);
    shutdown(conn->caller.fd, SHUT_RDWR);
    place_leave(&conn->place);
}

static void on_sweep(uv_timer_t *timer)
{
    struct http *h = timer->data;
    uint64_t now = uv_now(h->loop);

    for (struct conn *conn = h->conns; conn != NULL; conn = conn->next) {
        if (now >= conn->place.seat.rank) {
            hang_up(h, conn);
        }
    }
    look_at_suspended(h);
    for_each_server(h, server_run);
    stop_unused_tls_servers(h);
    stop_sweep_if_idle(h);
}

static void make_room(struct http *h)
{
    struct conn *conn;

    while ((conn = places_surplus(&h->places)) != NULL) {
        hang_up(h, conn);
        for_each_server(h, server_run);
    }
}

static void conn_open(struct http *h, struct MHD_Connection *c, void **context)
{
    const union MHD_ConnectionInfo *info =
        MHD_get_connection_info(c, MHD_CONNECTION_INFO_CONNECTION_FD);
    struct conn *conn = calloc(1, sizeof *conn);
    unsigned every = http_deadline_ms < SWEEP_MS ? http_deadline_ms : SWEEP_MS;

    *context = conn;
    if (conn == NULL || info == NULL) {
        free(conn); /* it is served all the same, as a stranger, under MHD's timeout only */
        *context = NULL;
        return;
    }
    conn->http = h;
    conn->caller.fd = info->connect_fd;
    if (h->arriving != NULL && h->arriving->fd == info->connect_fd) {
        conn->caller = *h->arriving;
    }
    conn->place.seat.data = conn;
    place_take(&h->places, &conn->place, conn->caller.source);
    push_deadline(h, conn);
    conn->next = h->conns;
    if (h->conns != NULL) {
        h->conns->prev = conn;
    }
    h->conns = conn;
    /* Starting it again would let frequent connections put it off for ever. */
    if (!uv_is_active((uv_handle_t *)&h->sweep)) {
        uv_timer_start(&h->sweep, on_sweep, every, every);
    }
}

static void conn_close(struct http *h, struct conn *conn)
{
    if (conn->prev != NULL) {
        conn->prev->next = conn->next;
    } else {
        h->conns = conn->next;
    }
    if (conn->next != NULL) {
        conn->next->prev = conn->prev;
    }
    place_leave(&conn->place);
    if (!h->stopping) {
        stop_sweep_if_idle(h);
    }
    free(conn);
}

static void on_connection(void *cls, struct MHD_Connection *c, void **context,
                          enum MHD_ConnectionNotificationCode what)
{
    if (what == MHD_CONNECTION_NOTIFY_STARTED) {
        conn_open(cls, c, context);
        return;
    }
    if (*context != NULL) {
        conn_close(cls, *context);
        *context = NULL;
    }
}

/* ---- Connections that come in -------------------------------------------- */

static const struct server_calls *calls_of(struct http *h, struct server_calls *calls)
{
    *calls = (struct server_calls){.data = h,
                                   .url = on_url,
                                   .answer = answer,
                                   .completed = completed,
                                   .connection = on_connection};
    return calls;
}

/* The server with the current certificate. NULL: out of memory or descriptors. */
static struct server *tls_server(struct http *h)
{
    struct pass *pass = h->node->credentials->pass;
    struct server_calls calls;
    struct tls_server *t;

    if (h->tls != NULL && h->tls->pass == pass) {
        return h->tls->server;
    }
    t = calloc(1, sizeof *t);
    if (t == NULL ||
        (t->server = server_start(h->loop, calls_of(h, &calls), &pass->bundle)) == NULL) {
        free(t);
        return NULL;
    }
    t->pass = pass_take(pass);
    t->older = h->tls;
    h->tls = t;
    for (struct conn *conn = h->conns; conn != NULL; conn = conn->next) {
        conn->outdated = conn->caller.tls;
    }
    return t->server;
}

/* MHD takes it up in its next run. */
static void arrived(void *data, const struct caller *c)
{
    struct http *h = data;
    struct server *s = c->tls ? tls_server(h) : h->plain;

    if (s == NULL) {
        close(c->fd);
        return;
    }
    h->arriving = c;
    if (server_take(s, c)) {
        server_run(s);
    }
    h->arriving = NULL;
    make_room(h);
}

/* ---- Start and stop ------------------------------------------------------ */

const struct site *http_site(const struct http *h)
{
    return &h->site;
}

bool http_is_on_network(const struct http *h)
{
    return h->on_network;
}

const char *http_machine_name(const struct http *h)
{
    return h->machine;
}

static void on_closed(void *data);

static void machine_found(uv_getaddrinfo_t *req, int status, struct addrinfo *list)
{
    struct http *h = req->data;

    if (status == 0 && list != NULL && list->ai_canonname != NULL) {
        snprintf(h->machine, sizeof h->machine, "%s", list->ai_canonname);
    }
    uv_freeaddrinfo(list);
    on_closed(h);
}

/* It may take its time: a request that comes earlier is judged without. */
static void find_machine_name(struct http *h)
{
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_CANONNAME};
    char name[256] = "";

    gethostname(name, sizeof name - 1);
    h->lookup.data = h;
    h->n_closing += uv_getaddrinfo(h->loop, &h->lookup, machine_found, name, NULL, &hints) == 0;
}

static void close_socket(struct http *h)
{
    if (h->at_socket != NULL) {
        h->n_closing++;
        arrivals_close(h->at_socket, on_closed, h);
        h->at_socket = NULL;
    }
}

void http_listen_in_directory(struct http *h)
{
    const struct arrivals_calls door = {.data = h, .take = arrived};
    int fd = listen_in_directory(h->node->settings.dir, h->address);

    if (fd >= 0) {
        close_socket(h);
        h->at_socket = arrivals_start(h->loop, fd, h->node->credentials, &door);
    }
    if (fd >= 0 && h->at_socket == NULL) {
        close(fd);
    }
}

int http_start(struct http **h, uv_loop_t *loop, struct node *n,
               const char *address, char *errmsg, size_t errmsg_n)
{
    struct http *new = calloc(1, sizeof *new);
    const struct arrivals_calls door = {.data = new, .take = arrived};
    struct server_calls calls;
    int fd, rc;

    if (new == NULL) {
        snprintf(errmsg, errmsg_n, "out of memory");
        return FLO_NOMEM;
    }
    new->loop = loop;
    new->node = n;
    rc = listen_on(address, &fd, n->hidden_http, errmsg, errmsg_n);
    if (rc != FLO_OK) {
        goto failed;
    }
    site_find(&new->site, n->settings.dir, n->settings.id);
    new->on_network = listen_is_on_network(fd);
    new->plain = server_start(loop, calls_of(new, &calls), NULL);
    new->arrivals = new->plain != NULL
                        ? arrivals_start(loop, fd, n->credentials, &door)
                        : NULL;
    if (new->arrivals == NULL) {
        close(fd);
        snprintf(errmsg, errmsg_n, "%s: cannot start the HTTP server",
                 address);
        if (new->plain != NULL) {
            server_stop(new->plain, free, new);
            return FLO_NOMEM;
        }
        rc = FLO_NOMEM;
        goto failed;
    }
    uv_timer_init(loop, &new->sweep);
    new->sweep.data = new;
    listen_address(fd, new->address);
    http_listen_in_directory(new);
    if (new->at_socket == NULL) {
        log_warn("no_http_socket", "file=" HTTP_SOCKET_FILE " reason=%s hint=%s", log_quote(strerror(errno)),
                 log_quote("retrying; until then, the directory's group may need a token"));
    }
    find_machine_name(new);
    *h = new;
    return FLO_OK;

failed:
    free(new);
    return rc;
}

void http_serve_kv(struct http *h, struct sql_service *kv)
{
    h->kv = kv;
}

/* One of those that http_stop waits for. */
static void on_closed(void *data)
{
    struct http *h = data;

    assert(h->n_closing > 0);
    if (--h->n_closing > 0 || !h->stopping) {
        return;
    }
    if (h->stop_cb != NULL) {
        h->stop_cb(h->stop_data);
    }
    free(h);
}

static void sweep_closed(uv_handle_t *handle)
{
    on_closed(handle->data);
}

void http_stop(struct http *h, void (*cb)(void *data), void *data)
{
    char path[DIRFILE_PATH_BYTES];

    assert(!h->stopping);
    while (h->suspended != NULL) {
        http_resume(h->suspended); /* MHD must not be stopped before */
    }
    for (const struct conn *conn = h->conns; conn != NULL; conn = conn->next) {
        reset_if_armed(conn->caller.fd);
    }
    h->stopping = true;
    uv_cancel((uv_req_t *)&h->lookup);
    h->stop_cb = cb;
    h->stop_data = data;
    h->n_closing += 3;
    arrivals_close(h->arrivals, on_closed, h);
    if (h->at_socket != NULL) {
        dirfile_path(h->node->settings.dir, HTTP_SOCKET_FILE, path);
        unlink(path);
    }
    close_socket(h);
    uv_close((uv_handle_t *)&h->sweep, sweep_closed);
    server_stop(h->plain, on_closed, h);
    while (h->tls != NULL) {
        stop_tls_server(h, &h->tls);
    }
}

static int start(struct node *n)
{
    int rc = http_start(&n->http, n->loop, n, n->settings.http, n->errmsg, sizeof n->errmsg);

    if (n->transport->hidden[0] == '\0') {
        strcpy(n->transport->hidden, n->hidden_http);
    }
    return rc;
}

static int start_kv(struct node *n)
{
    http_serve_kv(n->http, n->kv);
    return FLO_OK;
}

static void stop(struct node *n)
{
    http_stop(n->http, NULL, NULL);
}

const struct module http_module = {
    .start[START_HTTP] = start, .start[START_WATCHING] = start_kv, .stop[STOP_SERVICES] = stop};
