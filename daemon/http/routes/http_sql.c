/* SQL for one database: POST /_db/NAME/sql, and libSQL's routes beside it. From HTTP to a sql_job, and
 * back, as http_kv.c does it for the key-value API; doc/reference/http-sql.md shows bodies and answers.
 *
 * Each role has a service of its own, and the limits below. */
#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/base/node.h"
#include "daemon/db/db.h"
#include "daemon/db/upkeep.h"
#include "daemon/history/history.h"
#include "daemon/http/forward.h"
#include "daemon/http/http_routes.h"
#include "daemon/sql/service.h"
#include "daemon/writers/lease.h"
#include "lib/history/reach.h"

#define TIMEOUT_DEFAULT_S 30
#define TIMEOUT_MAX_S 3600
#define TEMP_SHARES (SQL_LOCAL_SLOTS + SQL_LINEARIZABLE_SLOTS + SQL_STREAM_SLOTS / 4) /* of the role `read` */
#define ASKS_FOR_LOCK_MS 1000 /* by then the jobs before a queued one have asked for the lock, if they need it */

/* ---- Arguments ------------------------------------------------------------------------------- */

struct arguments
{
    struct sql_job *job;
    const char *at; /* NULL: the present */
    const char *field, *message; /* what is wrong with one of them; NULL: nothing */
};

static const char *take_timeout(struct sql_job *job, const char *v)
{
    char *end;
    unsigned long s = strtoul(v, &end, 10);

    if (v[0] < '0' || v[0] > '9' || *end != '\0' || s == 0 || s > TIMEOUT_MAX_S) {
        return "it must be a number of seconds from 1 to 3600";
    }
    job->timeout_ms = (uint32_t)s * 1000;
    return NULL;
}

/* http_arguments.c has checked the names. "stream" does nothing, but the last release's manual has it. */
static enum MHD_Result on_argument(void *cls, enum MHD_ValueKind kind, const char *name,
                                   const char *v)
{
    struct arguments *a = cls;

    (void)kind;
    v = v != NULL ? v : "";
    if (strcmp(name, "at") == 0) {
        a->at = v;
    } else if (strcmp(name, "timeout") == 0) {
        a->message = take_timeout(a->job, v);
    }
    a->field = a->message != NULL ? name : NULL;
    return a->field == NULL ? MHD_YES : MHD_NO;
}

/* ---- Limits ---------------------------------------------------------------------------------- */

static const struct sql_limits limits[] = {
    [ROLE_READ] = {.memory_mib = 128, .length_mib = 64, .temp_mib = 256, .nice = 10},
    [ROLE_WRITE] = {.memory_mib = 256, .length_mib = 128, .temp_mib = 1024, .lock_ms = 10000},
    [ROLE_ADMIN] = {.memory_mib = 256},
};

static const char text_wal[] =
    "this database's WAL has grown too long on this node, and cannot be reset while it is being "
    "read: try again with a shorter query, or ask another node";

/* Temporary files may be on the node's disk. Readers together get at most what it can spare. */
static struct sql_limits limits_of(const struct node *n, enum role role)
{
    uint64_t share_mib = (upkeep_spare_bytes(n->upkeep) >> 20) / TEMP_SHARES;
    struct sql_limits l = limits[role];

    assert(role >= ROLE_READ);
    if (l.temp_mib > share_mib) {
        l.temp_mib = share_mib > 0 ? (uint32_t)share_mib : 1;
    }
    return l;
}

/* A snapshot keeps the WAL from being started over. Roles that write are not stopped for that,
 * since they can fill the disk anyway. */
static bool must_yield(const struct node *n, enum role role, const struct db *db,
                       const struct sql_job *job)
{
    return role == ROLE_READ && !job->request.has_key &&
           (upkeep_wal_crowds_disk(n->upkeep, db) || db_view_too_slow(db, sql_job_age(job), 0));
}

bool http_sql_admit(struct node *n, enum role role, struct sql_job *job)
{
    const struct db *db = db_find(n, job->request.id);

    job->request.limits = limits_of(n, role);
    job->had_database = db != NULL;
    job->txid = db != NULL ? db->fsm.txid : 0;
    job->request.after = db != NULL && db->created_exact ? db->created : 0;
    if (n->is_sick && job->request.baton[0] == '\0') { /* a stream cannot move to another node */
        sql_job_refuse(job, MHD_HTTP_SERVICE_UNAVAILABLE, "disk_hangs", HTTP_TEXT_DISK_HANGS);
    } else if (db == NULL && !n->replayed) {
        sql_job_refuse(job, MHD_HTTP_SERVICE_UNAVAILABLE, "starting", HTTP_TEXT_STARTING);
    } else if (db == NULL) {
        sql_job_refuse(job, MHD_HTTP_NOT_FOUND, "not_found",
                       "this node knows no such database; /_db lists the databases, and 'flotilla "
                       "create' makes one");
    } else if (must_yield(n, role, db, job)) {
        sql_job_refuse(job, MHD_HTTP_SERVICE_UNAVAILABLE, "wal_too_long", text_wal);
    }
    return !job->answered;
}

void http_sql_look(struct node *n, enum role role, struct sql_job *job)
{
    const struct db *db = job->pending ? db_find(n, job->request.id) : NULL;

    if (db != NULL && job->queued) {
        job->txid = db->fsm.txid;
        job->lock_is_idle = sql_job_age(job) >= ASKS_FOR_LOCK_MS && !lease_has_clients(db);
    }
    if (db != NULL && must_yield(n, role, db, job)) {
        sql_job_end(job, "wal_too_long", text_wal);
    }
}

/* The worker only sees that its files are gone, which has other causes too. */
void http_sql_explain_drop(struct node *n, struct sql_job *job)
{
    const struct sql_request *r = &job->request;
    struct sql_answer *a = &job->answer;
    const struct db *db;

    if (a->status != MHD_HTTP_INTERNAL_SERVER_ERROR || !job->had_database || r->has_key || n->closing) {
        return;
    }
    db = db_find(n, r->id);
    if (db == NULL || (r->after != 0 && db->created_exact && db->created != r->after)) {
        a->status = MHD_HTTP_NOT_FOUND;
        snprintf(a->code, sizeof a->code, "not_found");
        snprintf(a->message, sizeof a->message, "the database was dropped during this request; nothing was written");
    }
}

/* ---- Requests -------------------------------------------------------------------------------- */

/* For the worker: see workers/sql/query.h. */
static int name_moment(struct sql_job *job, const struct moment_request *m)
{
    struct position p = m->moment.position;
    char key[KV_KEY_MAX], spot[MOMENT_NAME_BYTES], time[MOMENT_TIME_BYTES];

    snprintf(spot, sizeof spot, SQL_PAST_MARK "%" PRIu32 ".%" PRIu64 ".%" PRIu64, m->serial, p.txid,
             p.checksum);
    snprintf(key, sizeof key, "%s \"at\":{\"txid\":\"%" PRIu64 "\",\"time\":\"%s\"}",
             m->file[0] != '\0' ? m->file : spot, p.txid, moment_exact_time(m->moment.time_us, time));
    strcpy(job->request.id, m->db); /* the name may have meant a dropped database */
    job->key.len = 0;
    return buf_append(&job->key, key, strlen(key));
}

bool http_sql_begin_again(struct http_request *req)
{
    struct sql_job *job = req->kv;
    bool is_damaged = strcmp(job->answer.code, SQL_PAST_DAMAGED) == 0;

    if (is_damaged && job->request.continues) { /* a stream cannot begin again */
        moments_log_damage(job->request.id, job->answer.message);
        history_distrust(req->node->history, job->request.id, 0);
    }
    if ((!is_damaged && strcmp(job->answer.code, SQL_PAST_LOST) != 0) || req->moment == NULL ||
        req->moment->file[0] != '\0') {
        return false;
    }
    log_debug("moment_needs_file", "db=%s reason=%s", log_db(job->request.id),
              log_quote(job->answer.message));
    moment_end(req->moment);
    req->moment = NULL;
    job->answered = false;
    return true;
}

/* "No such database" is a read, too. Other fresh reads are checked by their worker, but wait here for a majority,
 * where they keep no slot from local reads. */
static bool awaits_majority(const struct http_request *req, const struct sql_job *job)
{
    if (req->node->is_sick || sql_baton_is_kept(job->request.baton)) {
        return false;
    }
    if (catalog_find(req->node->catalog, job->request.id) == NULL) {
        return !job->request.has_key || req->role != ROLE_ADMIN;
    }
    return job->request.level == READ_FRESH && job->class == SQL_LOCAL;
}

static enum MHD_Result submit(struct http_request *req, const char *name)
{
    struct sql_job *job = req->kv;
    struct sql_request *r = &job->request;
    struct arguments a = {.job = job};
    enum MHD_Result result;
    uint32_t node;

    job->timeout_ms = TIMEOUT_DEFAULT_S * 1000;
    job->history_from = req->history_from;
    r->op = req->op;
    strcpy(r->id, name); /* valid: it fits */
    r->migrates = req->path.migrates;
    MHD_get_connection_values(req->c, MHD_GET_ARGUMENT_KIND, on_argument, &a);
    if (a.field != NULL) {
        return http_kv_refuse(req, MHD_HTTP_BAD_REQUEST, "bad_request", a.field, a.message);
    }
    r->has_key = a.at != NULL;
    r->level = r->has_key ? READ_LOCAL : http_level(req);
    job->class = r->level == READ_LINEARIZABLE ? SQL_LINEARIZABLE : SQL_LOCAL;
    sql_job_glance(job);
    if (req->is_over_share && !sql_baton_is_kept(r->baton)) { /* the others may be waiting for this stream's COMMIT */
        return http_reply_over_share(req);
    }
    if (r->has_key && r->baton[0] != '\0') {
        return http_kv_refuse(req, MHD_HTTP_BAD_REQUEST, "bad_request", "baton",
                              "a request for a past moment cannot use a baton");
    }
    if (req->history_from == UINT64_MAX && job->body.len > 0 &&
        memmem(job->body.data, job->body.len, "flotilla_changes", strlen("flotilla_changes")) != nullptr) {
        return http_kv_refuse(req, MHD_HTTP_SERVICE_UNAVAILABLE, "busy", "", REACH_UNKNOWN); /* the worker would say 500 */
    }
    node = sql_baton_node(r->baton);
    if (node != 0 && node != req->node->settings.id) {
        return http_kv_submit(req, node);
    }
    if (awaits_majority(req, job) && !http_may_read(req, name, http_level(req), job->timeout_ms, &result)) {
        return result;
    }
    if (r->has_key && req->role == ROLE_ADMIN) { /* who may read the past of one that was dropped */
        r->limits = limits_of(req->node, req->role);
    } else if (!http_sql_admit(req->node, req->role, job)) {
        return http_kv_reply(req);
    }
    if (!r->has_key) {
        return http_kv_submit(req, forward_target(req->node, job));
    }
    if (!http_moment(req, name, a.at, 0, &result)) {
        return result;
    }
    return name_moment(job, req->moment) == FLO_OK ? http_kv_submit(req, 0) : MHD_NO;
}

enum MHD_Result http_sql(struct http_request *req, const char *path, const char *name,
                         const char *method)
{
    (void)path;
    (void)method;
    if (req->path.is_ambiguous) {
        return http_kv_refuse(req, MHD_HTTP_BAD_REQUEST, "bad_request", "",
                              "this URL could mean the database NAME or NAME/linearizable: "
                              "use " HTTP_LIBSQL_URL);
    }
    if (req->kv == NULL) {
        return http_kv_refuse(req, MHD_HTTP_SERVICE_UNAVAILABLE, "shutting_down", "",
                              "this node is not accepting SQL now: ask another node");
    }
    if (req->kv_rc != FLO_OK) {
        return http_kv_refuse(req, MHD_HTTP_SERVICE_UNAVAILABLE, "overloaded", "",
                              "too many request bodies are queued; nothing was written");
    }
    return submit(req, name);
}
