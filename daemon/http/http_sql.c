/* POST /_db/NAME/sql: statements for one database, as one transaction. From HTTP to a kv_job, and
 * back, as http_kv.c does it for the key-value API; doc/http-sql.md shows bodies and answers.
 *
 * Each role has a service of its own, and the limits below. There, every request begins as one that
 * reads. One that turns out to write goes on as a writer, if its client may write (kv.h). */
#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "core/error.h"
#include "daemon/base/node.h"
#include "daemon/db/db.h"
#include "daemon/db/upkeep.h"
#include "daemon/history/moments.h"
#include "daemon/http/http_routes.h"
#include "daemon/kv/kv.h"
#include "daemon/kv/kv_sql.h"

#define TIMEOUT_DEFAULT_S 30
#define TIMEOUT_MAX_S 3600

static const char prefix[] = "/_db/", suffix[] = "/sql";

bool http_sql_path(const char *path)
{
    size_t n = strlen(path);

    return strncmp(path, prefix, sizeof prefix - 1) == 0 && n >= sizeof suffix - 1 &&
           strcmp(path + n - (sizeof suffix - 1), suffix) == 0;
}

/* ---- Arguments ------------------------------------------------------------------------------- */

struct arguments
{
    struct kv_job *job;
    const char *at; /* NULL: the present */
    const char *field, *message; /* what is wrong with one of them; NULL: nothing */
};

static const char *take_level(struct kv_job *job, const char *v)
{
    if (strcmp(v, "linearizable") == 0) {
        job->class = KV_LINEARIZABLE;
        return NULL;
    }
    return strcmp(v, "local") == 0 ? NULL : "it is local or linearizable";
}

static const char *take_timeout(struct kv_job *job, const char *v)
{
    char *end;
    unsigned long s = strtoul(v, &end, 10);

    if (v[0] < '0' || v[0] > '9' || *end != '\0' || s == 0 || s > TIMEOUT_MAX_S) {
        return "it is a number of seconds, from 1 to 3600";
    }
    job->timeout_ms = (uint32_t)s * 1000;
    return NULL;
}

static enum MHD_Result on_argument(void *cls, enum MHD_ValueKind kind, const char *name,
                                   const char *v)
{
    struct arguments *a = cls;

    (void)kind;
    v = v != NULL ? v : "";
    a->at = strcmp(name, "at") == 0 ? v : a->at;
    a->message = strcmp(name, "at") == 0      ? NULL
                 : strcmp(name, "level") == 0    ? take_level(a->job, v)
                 : strcmp(name, "timeout") == 0 ? take_timeout(a->job, v)
                                                : "this request has no such argument";
    a->field = a->message != NULL ? name : NULL;
    return a->field == NULL ? MHD_YES : MHD_NO;
}

/* ---- Limits ---------------------------------------------------------------------------------- */

static const struct kv_limits limits[] = {
    [ROLE_READ] = {.memory_mib = 128, .length_mib = 64, .temp_mib = 256, .nice = 10},
    [ROLE_WRITE] = {.memory_mib = 256, .length_mib = 128, .temp_mib = 1024, .lock_ms = 10000},
    [ROLE_ADMIN] = {.memory_mib = 256},
};

static const char text_wal[] =
    "this database's WAL has grown too long on this node, and cannot start over while it is read: "
    "try again with a shorter query, or ask another node";

/* Temporary files may be on the node's disk. All slots of a role get at most what it can spare. */
static struct kv_limits limits_of(const struct http_request *req)
{
    uint64_t share_mib = (upkeep_spare_bytes(req->node->upkeep) >> 20) / KV_SLOTS;
    struct kv_limits l = limits[req->role];

    assert(req->role >= ROLE_READ);
    if (l.temp_mib > share_mib) {
        l.temp_mib = share_mib > 0 ? (uint32_t)share_mib : 1;
    }
    return l;
}

/* A snapshot keeps the WAL from being started over. Roles that write are not stopped for that:
 * their writes begin as reads, and they can fill the disk anyway. */
static bool must_yield(const struct http_request *req, const struct db *db, uint64_t age_ms)
{
    return req->role == ROLE_READ &&
           (upkeep_wal_crowds_disk(req->node->upkeep, db) || db_view_too_slow(db, age_ms, 0));
}

void http_sql_look(struct http_request *req)
{
    struct kv_job *job = req->kv;
    const struct db *db = db_find(req->node, job->request.id);
    uint64_t submitted_at = job->deadline - job->timeout_ms;

    if (db != NULL && must_yield(req, db, uv_now(req->node->loop) - submitted_at)) {
        kv_job_end(job, "wal_too_long", text_wal);
    }
}

/* ---- Requests -------------------------------------------------------------------------------- */

/* For the worker: see kv_query.h. */
static int name_moment(struct kv_job *job, const struct moment_request *m)
{
    char key[KV_KEY_MAX], time[MOMENT_TIME_BYTES];
    int n = snprintf(key, sizeof key, "%s \"at\":{\"txid\":\"%" PRIu64 "\",\"time\":\"%s\"}", m->file,
                     m->moment.position.txid, moment_exact_time(m->moment.time_us, time));

    job->class = KV_LOCAL;
    job->request.has_key = true;
    return buf_append(&job->key, key, (size_t)n);
}

static enum MHD_Result submit(struct http_request *req, const char *name)
{
    struct kv_job *job = req->kv;
    struct arguments a = {.job = job};
    const struct db *db;
    enum MHD_Result result;

    job->class = KV_LOCAL;
    job->timeout_ms = TIMEOUT_DEFAULT_S * 1000;
    job->request.op = KV_SQL;
    job->request.limits = limits_of(req);
    strcpy(job->request.id, name); /* valid: it fits */
    MHD_get_connection_values(req->c, MHD_GET_ARGUMENT_KIND, on_argument, &a);
    db = a.at == NULL || req->role != ROLE_ADMIN ? db_find(req->node, name) : NULL;
    /* An administrator may read the past of one that was dropped. */
    if (db == NULL && (a.at == NULL || req->role != ROLE_ADMIN)) {
        return http_kv_refuse(req, MHD_HTTP_NOT_FOUND, "not_found", "",
                              "this node knows no such database; /_db lists those it knows");
    }
    if (a.at == NULL && must_yield(req, db, 0)) {
        return http_kv_refuse(req, MHD_HTTP_SERVICE_UNAVAILABLE, "wal_too_long", "", text_wal);
    }
    if (a.field != NULL) {
        return http_kv_refuse(req, MHD_HTTP_BAD_REQUEST, "bad_request", a.field, a.message);
    }
    if (a.at != NULL && !http_moment(req, name, a.at, 0, &result)) {
        return result;
    }
    return a.at == NULL || name_moment(job, req->moment) == FLO_OK ? http_kv_submit(req) : MHD_NO;
}

enum MHD_Result http_sql(struct http_request *req, const char *name)
{
    if (req->kv == NULL) {
        return http_kv_refuse(req, MHD_HTTP_SERVICE_UNAVAILABLE, "shutting_down", "",
                              "this node does not take SQL now: ask another node");
    }
    if (req->kv->answered) {
        return http_kv_reply(req);
    }
    if (req->kv_rc != FLO_OK) {
        return http_kv_refuse(req, MHD_HTTP_SERVICE_UNAVAILABLE, "overloaded", "",
                              "too many bodies wait here; nothing was written");
    }
    return submit(req, name);
}
