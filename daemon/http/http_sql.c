/* POST /_db/NAME/sql: statements for one database, as one transaction. From HTTP to a kv_job, and
 * back, as http_kv.c does it for the key-value API; doc/http-sql.md shows bodies and answers.
 *
 * The route needs the role read, and so every request begins as one that reads. One that turns out
 * to write goes on as a writer, if its client may write (kv.h). */
#include <stdlib.h>
#include <string.h>

#include "core/error.h"
#include "daemon/base/node.h"
#include "daemon/db/db.h"
#include "daemon/http/http_routes.h"
#include "daemon/kv/kv.h"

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
    a->message = strcmp(name, "level") == 0     ? take_level(a->job, v)
                 : strcmp(name, "timeout") == 0 ? take_timeout(a->job, v)
                                                : "this request has no such argument";
    a->field = a->message != NULL ? name : NULL;
    return a->field == NULL ? MHD_YES : MHD_NO;
}

/* ---- Requests -------------------------------------------------------------------------------- */

static enum MHD_Result submit(struct http_request *req, const char *name)
{
    struct kv_job *job = req->kv;
    struct arguments a = {.job = job};

    job->class = KV_LOCAL;
    job->timeout_ms = TIMEOUT_DEFAULT_S * 1000;
    job->request.op = KV_SQL;
    strcpy(job->request.id, name); /* valid: it fits */
    MHD_get_connection_values(req->c, MHD_GET_ARGUMENT_KIND, on_argument, &a);
    if (a.field != NULL) {
        return http_kv_refuse(req, MHD_HTTP_BAD_REQUEST, "bad_request", a.field, a.message);
    }
    return http_kv_submit(req);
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
    if (db_find(req->node, name) == NULL) {
        return http_kv_refuse(req, MHD_HTTP_NOT_FOUND, "not_found", "",
                              "this node knows no such database; /status names those it knows");
    }
    return submit(req, name);
}
