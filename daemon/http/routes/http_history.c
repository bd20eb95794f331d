/* The past over HTTP: GET /_db/NAME/history, GET /_dropped, and what ?at= needs. The request is
 * suspended while daemon/history/moments.h works. */
#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/base/node.h"
#include "daemon/db/catalog.h"
#include "daemon/history/dropped.h"
#include "daemon/history/moments.h"
#include "daemon/http/http_routes.h"
#include "daemon/http/visible.h"

#define CHANGES_DEFAULT 20

static const struct http_refusal refusals[] = {
    {FLO_INVALID, MHD_HTTP_BAD_REQUEST, "bad_moment"},
    {FLO_NOTFOUND, MHD_HTTP_NOT_FOUND, "no_history"},
    {FLO_BEFORE_TOKEN, MHD_HTTP_FORBIDDEN, "before_token"},
    {FLO_CORRUPT, MHD_HTTP_INTERNAL_SERVER_ERROR, "history_damaged"},
    {FLO_NOLEADER, MHD_HTTP_SERVICE_UNAVAILABLE, "no_leader"},
    {FLO_BUSY, MHD_HTTP_SERVICE_UNAVAILABLE, "overloaded"},
    {FLO_FULL, MHD_HTTP_SERVICE_UNAVAILABLE, "disk_full"},
    {FLO_SHUTDOWN, MHD_HTTP_SERVICE_UNAVAILABLE, "shutting_down"},
    {-1, MHD_HTTP_INTERNAL_SERVER_ERROR, "internal"},
};

bool http_may_read_past(struct http_request *req, const char *name, enum MHD_Result *result)
{
    if (catalog_find(req->node->catalog, name) != NULL) {
        return true;
    }
    if (req->role != ROLE_ADMIN && !http_may_read(req, name, http_level(req), SQL_FRESH_MS, result)) {
        return false;
    }
    if (!req->node->replayed) {
        *result = http_reply_error(req->c, MHD_HTTP_SERVICE_UNAVAILABLE, "starting",
                                   HTTP_TEXT_STARTING, NULL);
        return false;
    }
    if (req->role != ROLE_ADMIN) {
        *result = http_reply_error(
            req->c, MHD_HTTP_NOT_FOUND, "not_found",
            "this node knows no such database; a dropped one's history needs the admin role",
            NULL);
        return false;
    }
    return true;
}

bool http_moment(struct http_request *req, const char *name, const char *at, unsigned n_changes,
                 enum MHD_Result *result)
{
    bool can_index = req->kv != NULL && !req->kv->submitted; /* see http_sql_begin_again */
    struct moment_query q = {name, at, req->role == ROLE_ADMIN, n_changes, req->path.typed, can_index, req->claim,
                             req->history_from};
    const char *why = "";
    int rc = FLO_OK;

    if (req->moment == NULL) {
        rc = moment_begin(req->node, &q, http_wake, req, &req->moment, &why);
    }
    if (rc == FLO_OK && req->moment->state != MOMENT_DONE) {
        http_suspend(req);
        *result = MHD_YES;
        return false;
    }
    if (rc == FLO_OK) {
        rc = req->moment->rc;
        why = req->moment->why;
    }
    if (rc != FLO_OK) {
        *result = http_reply_refusal(req->c, refusals, rc, why, NULL);
    }
    return rc == FLO_OK;
}

/* ---- GET /_db/NAME/history ----------------------------------------------------------------- */

static json_t *txid_json(uint64_t txid)
{
    return json_sprintf("%" PRIu64, txid);
}

static json_t *time_json(int64_t time_us)
{
    char text[MOMENT_TIME_BYTES];

    return time_us != 0 ? json_string(moment_exact_time(time_us, text)) : json_null();
}

static json_t *moment_json(const struct moment *m)
{
    return json_pack("{s:o, s:o}", "txid", txid_json(m->position.txid), "time",
                     time_json(m->time_us));
}

static json_t *change_json(const struct change *c)
{
    char by[AUTHOR_TEXT_BYTES];

    return json_pack("{s:o, s:o, s:o, s:o, s:I, s:o, s:I, s:I, s:s*, s:s*}", "first_txid",
                     txid_json(c->before.position.txid + 1), "txid",
                     txid_json(c->after.position.txid), "time", time_json(c->after.time_us),
                     "checksum", json_sprintf("%016" PRIx64, c->after.position.checksum), "node_id",
                     (json_int_t)c->origin, "pages_written",
                     c->has_parcel ? json_null() : json_integer(c->n_images), "record_bytes",
                     (json_int_t)c->bytes, "pages", (json_int_t)c->n_pages, "by",
                     c->author.by[0] != '\0' ? author_text(&c->author, c->origin, by) : NULL, "label",
                     c->author.label[0] != '\0' ? c->author.label : NULL);
}

/* NULL: out of memory. */
static json_t *overview_json(const struct moment_request *r, const struct http_request *req)
{
    const struct node *n = req->node;
    const char *label = visible_label(req, r->db);
    const struct overview *o = r->overview;
    json_t *stretches = json_array(), *changes = json_array();
    int failed = 0;

    for (unsigned i = 0; i < o->n_stretches; i++) {
        const struct stretch *s = &o->stretches[i];
        const struct moment *from = s->from.position.txid < r->earliest.position.txid ? &r->earliest : &s->from;

        if (s->to.position.txid < from->position.txid) {
            continue;
        }
        failed |= json_array_append_new(stretches,
                                        json_pack("{s:o, s:o, s:o}", "from", moment_json(from),
                                                  "to", moment_json(&s->to), "dropped_at",
                                                  time_json(s->dropped_us)));
    }
    for (unsigned i = 0; i < o->n_changes; i++) {
        if (o->changes[i].before.position.txid >= r->earliest.position.txid) {
            failed |= json_array_append_new(changes, change_json(&o->changes[i]));
        }
    }
    return json_pack("{s:s, s:s+, s:I, s:I, s:o, s:o, s:o}", "database", failed ? NULL : label,
                     "file", db_label(r->db), db_ending(r->db),
                     "node_id", (json_int_t)n->settings.id, "size_bytes", (json_int_t)o->bytes, "at",
                     r->has_moment ? moment_json(&r->moment) : json_null(), "stretches", stretches,
                     "transactions", changes);
}

enum MHD_Result http_history(struct http_request *req, const char *path, const char *name,
                             const char *method)
{
    const char *at = MHD_lookup_connection_value(req->c, MHD_GET_ARGUMENT_KIND, "at");
    const char *count = MHD_lookup_connection_value(req->c, MHD_GET_ARGUMENT_KIND, "count");
    unsigned long n = count != NULL ? strtoul(count, NULL, 10) : CHANGES_DEFAULT;
    enum MHD_Result result;

    (void)path;
    (void)method;
    if (n == 0 || n > REWIND_CHANGES_MAX ||
        (count != NULL && count[strspn(count, "0123456789")] != '\0')) {
        return http_reply_error(req->c, MHD_HTTP_BAD_REQUEST, "bad_request",
                                "count must be a number from 1 to 1000", NULL);
    }
    if (!http_may_read_past(req, name, &result) ||
        !http_moment(req, name, at, (unsigned)n, &result)) {
        return result;
    }
    return http_reply_json(req->c, MHD_HTTP_OK, overview_json(req->moment, req), NULL);
}

/* ---- GET /_dropped ------------------------------------------------------------------------- */

/* NULL: out of memory. */
static json_t *dropped_json(const struct dropped_list *l, const struct node *n)
{
    json_t *list = json_array();

    for (unsigned i = 0; i < l->n; i++) {
        const struct dropped *d = &l->of[i];
        json_t *entry = json_pack("{s:s, s:s+, s:o, s:o}", "name", catalog_label(n->catalog, d->db),
                                  "file", db_label(d->db), db_ending(d->db), "dropped_at",
                                  time_json(d->last.dropped_us), "last", moment_json(&d->last.to));

        if (json_array_append_new(list, entry) != 0) {
            json_decref(list);
            return NULL;
        }
    }
    return json_pack("{s:I, s:o, s:b}", "node_id", (json_int_t)n->settings.id, "dropped", list,
                     "more_dropped", l->has_more);
}

static void end_search(void *task)
{
    dropped_end(task);
}

enum MHD_Result http_dropped(struct http_request *req, const char *path, const char *name,
                             const char *method)
{
    const struct dropped_list *l;
    enum MHD_Result result;

    (void)path;
    (void)name;
    (void)method;
    /* A drop that was committed before the request must be in the files first. */
    if (!http_may_read_past(req, "", &result) || !http_moment(req, "", NULL, 1, &result)) {
        return result;
    }
    if (req->task == NULL) {
        req->task = dropped_begin(req->node, http_wake, req);
        req->end_task = end_search;
    }
    if (req->task == NULL) {
        return http_reply_refusal(req->c, refusals, FLO_SHUTDOWN, "", NULL);
    }
    l = dropped_result(req->task);
    if (l == NULL) {
        http_suspend(req);
        return MHD_YES;
    }
    if (l->rc != FLO_OK) {
        return http_reply_refusal(req->c, refusals, l->rc, l->why, NULL);
    }
    return http_reply_json(req->c, MHD_HTTP_OK, dropped_json(l, req->node), NULL);
}
