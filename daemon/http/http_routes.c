/* What each path answers: from a struct node_status to a queued reply. */
#include "daemon/http/http_routes.h"

#include <dirent.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/resource.h>
#include <uv.h>

#include "lib/base/error.h"
#include "lib/wire/follow.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/clients/node_status.h"
#include "daemon/db/catalog.h"
#include "daemon/http/access.h"
#include "daemon/http/http.h"
#include "daemon/http/status_json.h"
#include "daemon/http/visible.h"
#include "lib/worker/hrana_code.h"
#include "daemon/members/encryption.h"

/* ---- Replies ------------------------------------------------------------- */

static const char type_json[] = "application/json";
static const char type_text[] = "text/plain; charset=utf-8";
static const char type_metrics[] = "text/plain; version=0.0.4; charset=utf-8";

/* Queue body, which is malloc'd and ours to free; NULL: out of memory. */
static enum MHD_Result reply(struct MHD_Connection *c, unsigned code,
                             const char *type, char *body,
                             const struct http_header *more)
{
    static char nomem[] = "{\"error\": {\"code\": \"out_of_memory\", "
                          "\"message\": \"out of memory\", "
                          "\"leader\": null}}\n";
    struct MHD_Response *r;

    if (body == NULL) {
        code = MHD_HTTP_INTERNAL_SERVER_ERROR;
        type = type_json;
        r = MHD_create_response_from_buffer(sizeof nomem - 1, nomem,
                                            MHD_RESPMEM_PERSISTENT);
    } else {
        r = MHD_create_response_from_buffer(strlen(body), body,
                                            MHD_RESPMEM_MUST_FREE);
    }
    if (r == NULL) {
        free(body);
        return MHD_NO;
    }
    MHD_add_response_header(r, MHD_HTTP_HEADER_CONTENT_TYPE, type);
    MHD_add_response_header(r, MHD_HTTP_HEADER_CACHE_CONTROL, "no-store");
    MHD_add_response_header(r, "X-Content-Type-Options", "nosniff");
    for (; more != NULL && more->name != NULL; more++) {
        MHD_add_response_header(r, more->name, more->value);
    }
    return http_send(c, code, r);
}

enum MHD_Result http_reply_text(struct MHD_Connection *c, unsigned code, const char *text)
{
    return reply(c, code, type_text, strdup(text), NULL);
}

enum MHD_Result http_reply_json(struct MHD_Connection *c, unsigned code,
                                json_t *v, const struct http_header *more)
{
    size_t flags = JSON_INDENT(2) | JSON_REAL_PRECISION(9);
    char *dump = v != NULL ? json_dumps(v, flags) : NULL;
    char *body = NULL;

    if (dump != NULL && asprintf(&body, "%s\n", dump) < 0) {
        body = NULL;
    }
    free(dump);
    json_decref(v);
    return reply(c, code, type_json, body, more);
}

enum MHD_Result http_reply_error(struct MHD_Connection *c, unsigned http,
                                   const char *code, const char *message,
                                   const struct node_status *s)
{
    return http_reply_json(c, http, status_error_json(code, message, s), NULL);
}

enum MHD_Result http_reply_problem(const struct http_request *req, unsigned http, json_t *v,
                                   const struct http_header *more)
{
    json_t *error = json_object_get(v, "error"), *message = json_object_get(error, "message");
    const char *code = json_string_value(json_object_get(error, "code"));
    wire_str theirs;

    if (req->is_libsql && code != NULL) {
        /* Some of these clients read "message", others "error". */
        json_t *flat = json_pack("{s:O, s:s, s:O, s:O*}", "message", message, "code",
                                 http == MHD_HTTP_FORBIDDEN ? "SQLITE_AUTH" : hrana_code(code, theirs),
                                 "error", message, "commit", json_object_get(error, "commit"));

        json_decref(v);
        v = flat;
    }
    return http_reply_json(req->c, http, v, more);
}

enum MHD_Result http_reply_over_share(const struct http_request *req)
{
    return http_reply_problem(req, MHD_HTTP_SERVICE_UNAVAILABLE,
                              status_error_json("overloaded", HTTP_TEXT_OVER_SHARE, NULL), NULL);
}

enum MHD_Result http_reply_refusal(struct MHD_Connection *c,
                                   const struct http_refusal *table, int rc,
                                   const char *text,
                                   const struct node_status *s)
{
    while (table->rc != rc && table->rc != -1) {
        table++;
    }
    return http_reply_error(c, table->http, table->code,
                            text[0] != '\0' ? text : flo_strerror(rc), s);
}

enum MHD_Result http_reply_started(struct MHD_Connection *c, const char *text,
                                   const char *see)
{
    return http_reply_json(c, MHD_HTTP_ACCEPTED,
                      json_pack("{s:s, s:s, s:s}", "status", "started",
                                "message", text, "see", see),
                      NULL);
}

/* ---- Routes -------------------------------------------------------------- */

/* What a route that answers from the node's status has to do with. */
struct exchange
{
    struct node *node;
    struct MHD_Connection *c;
    const struct node_status *s;
    const struct site *site;
    const char *rest; /* of the path, where a route takes one */
    enum role role;
};

static const char no_leader_text[] =
    "no leader is known: the cluster has no majority, or an election is under way; try again, and "
    "look at /readyz of each node";

static bool asked(const struct exchange *x, const char *name)
{
    const char *value;

    return MHD_lookup_connection_value_n(x->c, MHD_GET_ARGUMENT_KIND, name,
                                         strlen(name), &value,
                                         NULL) == MHD_YES;
}

static unsigned good_code(bool good)
{
    return good ? MHD_HTTP_OK : MHD_HTTP_SERVICE_UNAVAILABLE;
}

static enum MHD_Result get_health(const struct exchange *x)
{
    return http_reply_json(x->c, good_code(x->s->leader_id != 0),
                      status_health_json(x->s), NULL);
}

/* Without a leader it is an error that still tells what this node knows. */
static enum MHD_Result get_sync_status(const struct exchange *x)
{
    json_t *v = status_sync_json(x->s);
    json_t *error = NULL;

    if (x->s->leader_id == 0 && v != NULL) {
        error = status_error_json("no_leader", no_leader_text, x->s);
        if (error == NULL || json_object_update(v, error) != 0) {
            json_decref(v);
            v = NULL;
        }
        json_decref(error);
    }
    return http_reply_json(x->c, good_code(x->s->leader_id != 0), v, NULL);
}

static enum MHD_Result get_resync_stats(const struct exchange *x)
{
    return http_reply_json(x->c, MHD_HTTP_OK, status_resync_json(x->s), NULL);
}

static enum MHD_Result get_status(const struct exchange *x)
{
    return http_reply_json(x->c, MHD_HTTP_OK, status_node_json(x->s, x->site), NULL);
}

static enum MHD_Result get_events(const struct exchange *x)
{
    return http_reply_json(x->c, MHD_HTTP_OK, status_events_json(&x->node->events), NULL);
}

/* All that is there, or with ?after=SECOND what came since. */
static enum MHD_Result get_history(const struct exchange *x)
{
    const char *after = MHD_lookup_connection_value(x->c, MHD_GET_ARGUMENT_KIND, "after");

    return http_reply_json(x->c, MHD_HTTP_OK,
                           status_history_json(&x->node->samples,
                                               after != NULL ? strtoull(after, NULL, 10) : 0),
                           NULL);
}

static enum detail detail_of(const struct exchange *x)
{
    return http_is_on(x->c, "verbose") ? ALL_CHECKS : x->role < ROLE_MONITOR ? YES_OR_NO : WHAT_FAILS;
}

static enum MHD_Result get_live(const struct exchange *x)
{
    return reply(x->c, good_code(x->s->live), type_text,
                 status_live_text(x->s, detail_of(x)), NULL);
}

static enum MHD_Result get_ready(const struct exchange *x)
{
    return reply(x->c, good_code(x->s->verdict.is_ready), type_text,
                 status_ready_text(x->s, detail_of(x)), NULL);
}

static uint64_t count_open_fds(void)
{
    DIR *d = opendir("/proc/self/fd");
    uint64_t n = 0;

    if (d == NULL) {
        return 0;
    }
    while (readdir(d) != NULL) {
        n++;
    }
    closedir(d);
    return n > 3 ? n - 3 : 0; /* ".", ".." and the directory itself */
}

static void usage_of_self(struct process_usage *u)
{
    struct rusage r;
    size_t rss = 0;

    uv_resident_set_memory(&rss);
    getrusage(RUSAGE_SELF, &r);
    u->resident_bytes = rss;
    u->open_fds = count_open_fds();
    u->cpu_seconds = (double)(r.ru_utime.tv_sec + r.ru_stime.tv_sec) +
                     (double)(r.ru_utime.tv_usec + r.ru_stime.tv_usec) / 1e6;
}

static enum MHD_Result get_metrics(const struct exchange *x)
{
    struct process_usage u;

    usage_of_self(&u);
    return reply(x->c, MHD_HTTP_OK, type_metrics,
                 status_metrics_text(x->s, &u), NULL);
}

/* The target argument, or NULL when it is missing or cannot be an address. */
static const char *target_argument(struct MHD_Connection *c)
{
    const char *v = NULL;
    size_t n = 0;

    if (MHD_lookup_connection_value_n(c, MHD_GET_ARGUMENT_KIND, "target", 6,
                                      &v, &n) != MHD_YES ||
        v == NULL || n == 0 || n > HTTP_TARGET_MAX || strlen(v) != n) {
        return NULL;
    }
    for (size_t i = 0; i < n; i++) {
        if (v[i] <= ' ' || v[i] > '~') {
            return NULL;
        }
    }
    return v;
}

/* {"id", "address"} of the member that target names; null if none. */
static json_t *target_json(const struct node_status *s, const char *target)
{
    char id[16];

    for (unsigned i = 0; i < s->n_members; i++) {
        const struct member_status *m = &s->members[i];

        snprintf(id, sizeof id, "%u", m->id);
        if (strcmp(m->address, target) == 0 || strcmp(id, target) == 0) {
            return json_pack("{s:I, s:s}", "id", (json_int_t)m->id, "address",
                             m->address);
        }
    }
    return json_null();
}

static const struct http_refusal refusals[] = {
    {FLO_NOTLEADER, MHD_HTTP_CONFLICT, "not_leader"},
    {FLO_INVALID, MHD_HTTP_CONFLICT, "is_leader"},
    {FLO_BUSY, MHD_HTTP_CONFLICT, "resync_running"},
    {FLO_NOTFOUND, MHD_HTTP_NOT_FOUND, "not_found"},
    {FLO_NOLEADER, MHD_HTTP_SERVICE_UNAVAILABLE, "not_connected"},
    {FLO_SHUTDOWN, MHD_HTTP_SERVICE_UNAVAILABLE, "shutting_down"},
    {-1, MHD_HTTP_INTERNAL_SERVER_ERROR, "internal"},
};

static enum MHD_Result resync_refused(const struct exchange *x, int rc,
                                      const char *why)
{
    if (rc == FLO_NOTLEADER && x->s->leader_id == 0) {
        return http_reply_error(x->c, MHD_HTTP_SERVICE_UNAVAILABLE,
                                "no_leader", no_leader_text, x->s);
    }
    return http_reply_refusal(x->c, refusals, rc, why, x->s);
}

static enum MHD_Result post_force_resync(const struct exchange *x)
{
    char why[256] = "";
    const char *target;
    int rc;

    if (asked(x, "from")) {
        return http_resync_from(x->node, x->c, x->s);
    }
    target = target_argument(x->c);
    if (target == NULL) {
        return http_reply_error(x->c, MHD_HTTP_BAD_REQUEST, "bad_target",
                           "name the follower: ?target=HOST:PORT, or ?target=NUMBER",
                           x->s);
    }
    rc = node_force_resync(x->node, target, why, sizeof why);
    if (rc != FLO_OK) {
        return resync_refused(x, rc, why);
    }
    log_info("resync_ordered", "target=%s by=http", log_quote(target));
    return http_reply_json(x->c, MHD_HTTP_ACCEPTED,
                      json_pack("{s:s, s:o, s:s, s:s}", "status", "started",
                                "target", target_json(x->s, target), "message",
                                why, "see", "/_raft/resync_stats"),
                      NULL);
}

static enum MHD_Result get_members(const struct exchange *x)
{
    return http_reply_json(x->c, MHD_HTTP_OK, status_members_json(x->s), NULL);
}

static enum MHD_Result post_members(const struct exchange *x)
{
    return http_members_order(x->node, x->c, x->s, x->rest);
}

static enum MHD_Result post_join(const struct exchange *x)
{
    return http_join(x->node, x->c, x->s);
}

static enum MHD_Result post_transfer(const struct exchange *x)
{
    return http_transfer(x->node, x->c, x->s);
}

static enum MHD_Result post_lame_duck(const struct exchange *x)
{
    return http_lame_duck(x->node, x->c, x->s);
}

static enum MHD_Result post_move(const struct exchange *x)
{
    return http_program_move(x->node, x->c, x->s);
}

static enum MHD_Result post_stop(const struct exchange *x)
{
    return http_program_set_stopped(x->node, x->c, x->s, true);
}

static enum MHD_Result post_start(const struct exchange *x)
{
    return http_program_set_stopped(x->node, x->c, x->s, false);
}

static enum MHD_Result post_forget(const struct exchange *x)
{
    return http_program_forget(x->node, x->c, x->s);
}

static enum MHD_Result get_backup(struct http_request *req, const char *path, const char *name,
                                  const char *method)
{
    const char *at = MHD_lookup_connection_value(req->c, MHD_GET_ARGUMENT_KIND, "at");

    (void)path;
    (void)method;
    return at != NULL ? http_backup_at(req, name, at) : http_backup(req, name, false);
}

static enum MHD_Result get_pages(struct http_request *req, const char *path, const char *name,
                                 const char *method)
{
    (void)path;
    (void)method;
    return http_backup(req, name, true);
}

/* A client of libSQL asks which versions of its protocol there are. */
static enum MHD_Result get_version(struct http_request *req, const char *path, const char *name,
                                   const char *method)
{
    (void)path;
    (void)name;
    (void)method;
    return http_reply_json(req->c, MHD_HTTP_OK, json_object(), NULL);
}

static enum MHD_Result key_value(struct http_request *req, const char *path, const char *name,
                                 const char *method)
{
    (void)name;
    return http_kv(req, path, method);
}

static const struct http_refusal not_yet[] = {
    {FLO_NOTFOUND, MHD_HTTP_CONFLICT, "no_certificate"},
    {FLO_NOLEADER, MHD_HTTP_CONFLICT, "not_all_encrypt"},
    {-1, MHD_HTTP_INTERNAL_SERVER_ERROR, "internal"},
};

static enum MHD_Result post_encrypt(const struct exchange *x)
{
    char text[200] = "";
    int rc = encryption_require(x->node, text, sizeof text);

    return rc == FLO_OK ? http_reply_started(x->c, text, "/status")
                        : http_reply_refusal(x->c, not_yet, rc, text, x->s);
}

#define SHOW "GET, HEAD"

/* All that is served, and to whom. http_path.h explains the patterns; http_arguments.c has each
 * route's arguments. */
struct route
{
    const char *path, *methods;
    enum role role;
    enum MHD_Result (*answer)(const struct exchange *x); /* or: */
    enum MHD_Result (*serve)(struct http_request *req, const char *path, const char *name,
                             const char *method);
};

static const struct route routes[] = {
    {"/livez", SHOW, ROLE_NONE, get_live, NULL},
    {"/readyz", SHOW, ROLE_NONE, get_ready, NULL},
    {"/", SHOW, ROLE_NONE, NULL, http_page},
    {"/page/", SHOW, ROLE_NONE, NULL, http_page},
    {"/status", SHOW, ROLE_MONITOR, get_status, NULL},
    {"/history", SHOW, ROLE_MONITOR, get_history, NULL},
    {"/events", SHOW, ROLE_MONITOR, get_events, NULL},
    {"/databases", SHOW, ROLE_MONITOR, NULL, http_browse},
    {"/top", SHOW, ROLE_READ, NULL, http_top},
    {"/metrics", SHOW, ROLE_MONITOR, get_metrics, NULL},
    {"/_raft/health", SHOW, ROLE_MONITOR, get_health, NULL},
    {"/_raft/sync-status", SHOW, ROLE_MONITOR, get_sync_status, NULL},
    {"/_raft/resync_stats", SHOW, ROLE_MONITOR, get_resync_stats, NULL},
    {"/_raft/members", SHOW, ROLE_MONITOR, get_members, NULL},
    {"/_raft/force-resync", "POST", ROLE_ADMIN, post_force_resync, NULL},
    {"/_raft/members/", "POST", ROLE_ADMIN, post_members, NULL},
    {"/_raft/authority", SHOW, ROLE_NONE, NULL, http_authority},
    {"/_raft/invitation", "POST", ROLE_NONE, NULL, http_invitation}, /* it checks the invitation */
    {"/_raft/join", "POST", ROLE_ADMIN, post_join, NULL},
    {"/_raft/transfer", "POST", ROLE_ADMIN, post_transfer, NULL},
    {"/_raft/lame-duck", "POST", ROLE_ADMIN, post_lame_duck, NULL},
    {"/_raft/programs/move", "POST", ROLE_ADMIN, post_move, NULL},
    {"/_raft/programs/stop", "POST", ROLE_ADMIN, post_stop, NULL},
    {"/_raft/programs/start", "POST", ROLE_ADMIN, post_start, NULL},
    {"/_raft/programs/forget", "POST", ROLE_ADMIN, post_forget, NULL},
    {"/_raft/require-encryption", "POST", ROLE_ADMIN, post_encrypt, NULL},
    {"/_raft/config", SHOW, ROLE_MONITOR, NULL, http_config},
    {"/_raft/config", "POST", ROLE_ADMIN, NULL, http_config}, /* http_judge limits these three to the owner */
    {"/_raft/rotation", "GET, POST", ROLE_ADMIN, NULL, http_rotation},
    {"/_raft/token", "POST", ROLE_ADMIN, NULL, http_token},
    {"/_raft/revoke", "POST", ROLE_ADMIN, NULL, http_revoke},
    {"/_raft/purge", "GET, POST", ROLE_ADMIN, NULL, http_purge},
    {"/_db/*/backup", SHOW, ROLE_READ, NULL, get_backup},
    {"/_db/*/pages", SHOW, ROLE_READ, NULL, get_pages},
    {"/_db/*/history", SHOW, ROLE_READ, NULL, http_history},
    {"/_db/*/top", SHOW, ROLE_READ, NULL, http_top},
    {"/_db/*/changes", "GET", ROLE_READ, NULL, http_changes},
    {"/_db/*/follow", "POST", ROLE_READ, NULL, http_changes},
    {"/_db/*/sql", "POST", ROLE_READ, NULL, http_sql}, /* and write, for those who may */
    {"/_db/*/v2/pipeline", "POST", ROLE_READ, NULL, http_sql}, /* these three, too */
    {"/_db/*/v3/pipeline", "POST", ROLE_READ, NULL, http_sql},
    {"/_db/*/v3/cursor", "POST", ROLE_READ, NULL, http_sql},
    {"/_db/*", "PUT", ROLE_WRITE, NULL, http_create},
    {"/_db/*", "DELETE", ROLE_ADMIN, NULL, http_drop},
    {"/_db/*/v2", SHOW, ROLE_NONE, NULL, get_version},
    {"/_db/*/v3", SHOW, ROLE_NONE, NULL, get_version},
    {"/_db", SHOW, ROLE_MONITOR, NULL, http_list},
    {"/_db", "DELETE", ROLE_ADMIN, NULL, http_drop},
    {"/_backup", "GET", ROLE_ADMIN, NULL, http_archive},
    {"/_dropped", SHOW, ROLE_ADMIN, NULL, http_dropped},
    {"/api/kv", SHOW, ROLE_READ, NULL, key_value},
    {"/api/kv", "POST", ROLE_WRITE, NULL, key_value},
    {"/api/kv/", SHOW, ROLE_READ, NULL, key_value},
    {"/api/kv/", "PUT, DELETE", ROLE_WRITE, NULL, key_value},
};
#define N_ROUTES (sizeof routes / sizeof routes[0])

/* An invalid name fits only the route that creates, which says why it is invalid, and those for
 * strangers, whose answers must not depend on which databases there are. */
static bool match(const struct http_request *req, const struct route *r, const char *path, struct http_path *p)
{
    return http_path_match(req, r->path, path, p) &&
           (p->name[0] != '\0' || strchr(r->path, '*') == NULL || r->serve == http_create || r->role == ROLE_NONE);
}

static bool has_method(const char *list, const char *method)
{
    size_t n = strlen(method);

    while (*list != '\0') {
        if (strncmp(list, method, n) == 0 && (list[n] == ',' || list[n] == '\0')) {
            return true;
        }
        list += strcspn(list, " ");
        list += *list == ' ';
    }
    return false;
}

/* NULL: with allow "", there is no such path; else it takes only those methods. */
static const struct route *route_of(const struct http_request *req, const char *path, const char *method,
                                    struct http_path *p, char allow[HTTP_ALLOW_BYTES])
{
    const char *name = p->name;
    const char *other = NULL; /* a route that has this path, and takes other methods */

    allow[0] = '\0';
    for (size_t i = 0; i < N_ROUTES; i++) {
        const struct route *r = &routes[i];
        bool has_it = has_method(r->methods, method), takes_all = strcmp(r->path, "/_db/*") == 0;

        if (!match(req, r, path, p) || (takes_all && name[0] == '\0' && !has_it)) {
            continue;
        }
        /* "app/backup" is app's backup, unless there is a database of that very name, or the name
         * is exact. */
        if (takes_all && other != NULL && strcmp(other, r->path) != 0 && strncmp(p->rest, "./", 2) != 0 &&
            visible_find(req, name) == NULL) {
            continue;
        }
        if (has_it) {
            return r;
        }
        if (!takes_all || strchr(name, '/') == NULL || visible_find(req, name) != NULL) {
            /* Released nodes create "app/changes", "app/follow" and "app/top". */
            other = r->serve != http_changes && r->serve != http_top ? r->path : other;
            snprintf(allow + strlen(allow), HTTP_ALLOW_BYTES - strlen(allow), "%s%s",
                     allow[0] != '\0' ? ", " : "", r->methods);
        }
    }
    return NULL;
}

void http_resolve(struct http_request *req, const char *path, const char *method)
{
    if (!req->path_has_nul && !http_wants_websocket(req->c)) {
        req->route = route_of(req, path, method, &req->path, req->allow);
    }
    if (req->route != NULL ? req->route->serve == http_sql : strcmp(method, "POST") == 0) {
        req->op = http_path_op(path);
    }
    req->is_libsql = req->op > SQL_QUERY;
    req->body.max = req->route != NULL && strcmp(req->route->path, "/_db/*/follow") == 0 ? FOLLOW_REQUEST_MAX : 0;
}

/* The database for http_access. A route without one in its path is closed to limited tokens, unless
 * it is named here. */
static const char *subject_of(const struct http_request *req)
{
    if (req->route->serve == key_value) {
        return req->node->settings.kv;
    }
    return req->route->serve == http_list || (req->route->serve == http_top && req->path.name[0] == '\0') ? NULL
                                                                                                          : req->path.name;
}

const char *http_database_of(const struct http_request *req)
{
    const struct route *r = req->route;

    return r != NULL && r->role >= ROLE_READ && strncmp(r->path, "/_raft/", 7) != 0 ? subject_of(req) : NULL;
}

enum access http_judge(struct http_request *req, const struct caller *caller, const char *path)
{
    const struct route *r = req->route;
    enum access verdict;

    if (r == NULL) {
        /* The choice between 404 and 405 shows whether a database exists. */
        bool names_one = strncmp(path, "/_db/", 5) == 0;

        return names_one && !http_wants_websocket(req->c) ? http_access(req, caller, ROLE_MONITOR, NULL) : ACCESS_OK;
    }
    if (r->role == ROLE_NONE && http_is_on(req->c, "verbose")) {
        return http_access(req, caller, ROLE_MONITOR, "");
    }
    if (r->role == ROLE_ADMIN && (r->serve == http_config || r->serve == http_rotation || r->serve == http_token)) {
        return http_owner_access(req, caller);
    }
    verdict = http_access(req, caller, r->role, subject_of(req));
    /* The group's rights depend on the database, and /top leaves out those that it may not read. */
    return verdict == ACCESS_GROUP && r->serve == http_top && subject_of(req) == NULL ? ACCESS_OK : verdict;
}

static enum MHD_Result answer_from_status(const struct route *r, const char *rest,
                                          const struct http_request *req)
{
    struct node *n = req->node;
    struct MHD_Connection *c = req->c;
    struct exchange x = {
        .node = n, .c = c, .site = http_site(req->http), .rest = rest, .role = req->role};
    struct node_status s;
    enum MHD_Result result;
    int rc = node_status_get(n, &s);

    if (rc != FLO_OK) {
        return http_reply_error(c, MHD_HTTP_INTERNAL_SERVER_ERROR, "internal",
                           flo_strerror(rc), NULL);
    }
    x.s = &s;
    result = r->answer(&x);
    node_status_close(&s);
    return result;
}

/* A create or drop that has begun is not refused: "nothing was done" might be false. */
static bool needs_disk(const struct route *r, const struct http_request *req)
{
    if (r->serve == http_create || r->serve == http_drop) {
        return req->task == NULL;
    }
    return r->serve == get_backup || r->serve == get_pages || r->serve == http_history ||
           r->serve == http_dropped || r->serve == http_archive;
}

enum MHD_Result http_route(struct http_request *req, const char *path,
                           const char *method)
{
    const struct route *r = req->route;
    const char *problem, *argument;

    if (req->refused == ACCESS_OK && r != NULL && r->role != ROLE_NONE && req->task == NULL &&
        access_was_revoked(req)) {
        req->refused = ACCESS_TOKEN_REVOKED;
    }
    if (req->refused != ACCESS_OK) {
        return http_refuse(req);
    }
    if (r == NULL) {
        return http_no_route(req);
    }
    problem = http_arguments_problem(req->c, r->path, method, &argument);
    if (problem != NULL) {
        return http_kv_refuse(req, MHD_HTTP_BAD_REQUEST, "bad_request", argument, problem);
    }
    if (req->is_over_share && r->serve != http_changes && r->serve != http_sql) { /* those two look for themselves */
        return http_reply_over_share(req);
    }
    if (req->node->is_sick && needs_disk(r, req)) {
        return http_reply_error(req->c, MHD_HTTP_SERVICE_UNAVAILABLE, "disk_hangs", HTTP_TEXT_DISK_HANGS,
                                NULL);
    }
    if (r->answer == get_ready && asked(&(struct exchange){.c = req->c}, "program")) {
        return http_program_ready(req);
    }
    return r->serve != NULL ? r->serve(req, path, req->path.name, method)
                            : answer_from_status(r, req->path.rest, req);
}
