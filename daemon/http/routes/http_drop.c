/* DELETE /_db/NAME, and DELETE /_db?match=PATTERN: remove databases from the whole cluster (drop.h).
 * The request is suspended until that is done, and then called again. The first one that is refused
 * ends it: those under way are finished, and no further one is begun. */
#include <jansson.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/wire/wire.h"
#include "daemon/base/node.h"
#include "daemon/db/catalog.h"
#include "daemon/db/files/drop.h"
#include "daemon/http/http_routes.h"

#define AT_ONCE 64

struct dropping
{
    struct http_drop *all;
    struct drop *order; /* NULL: this place is free */
    char name[DB_NAME_MAX + 1];
};

struct http_drop
{
    struct http_request *req;
    struct catalog_walk walk;
    struct dropping places[AT_ONCE];
    unsigned n_running, n_dropped;
    int rc;
    char text[DB_NAME_MAX + DROP_TEXT + 64];
};

static const struct http_refusal refusals[] = {
    {FLO_BUSY, MHD_HTTP_CONFLICT, "in_use"},
    {FLO_INVALID, MHD_HTTP_CONFLICT, "in_use"},
    {FLO_NOTFOUND, MHD_HTTP_NOT_FOUND, "not_found"},
    {FLO_NOLEADER, MHD_HTTP_SERVICE_UNAVAILABLE, "no_leader"},
    {FLO_SHUTDOWN, MHD_HTTP_SERVICE_UNAVAILABLE, "shutting_down"},
    {FLO_UNKNOWN, MHD_HTTP_GATEWAY_TIMEOUT, "unknown"},
    {-1, MHD_HTTP_INTERNAL_SERVER_ERROR, "internal"},
};

static void done(void *data, int rc, const char *text);

static void start(struct dropping *one, const char *name)
{
    struct http_drop *d = one->all;

    snprintf(one->name, sizeof one->name, "%s", name);
    one->order = drop_begin(d->req->node, name, one, done);
    d->n_running += one->order != NULL;
    d->rc = one->order != NULL ? d->rc : FLO_NOMEM;
}

static void start_next(struct dropping *one)
{
    struct http_drop *d = one->all;
    const struct db_row *row = NULL;

    d->walk.looks = UINT_MAX;
    if (d->walk.pattern != NULL && d->rc == FLO_OK && !d->req->left) {
        row = catalog_next(d->req->node->catalog, &d->walk);
    }
    if (row != NULL) {
        start(one, row->name);
    }
}

static void done(void *data, int rc, const char *text)
{
    struct dropping *one = data;
    struct http_drop *d = one->all;

    one->order = NULL;
    d->n_running--;
    d->n_dropped += rc == FLO_OK;
    if (d->walk.pattern == NULL) {
        d->rc = rc;
        snprintf(d->text, sizeof d->text, "%s", text);
    } else if (d->rc == FLO_OK && rc != FLO_OK && rc != FLO_NOTFOUND) {
        d->rc = rc;
        snprintf(d->text, sizeof d->text, "%s: %s; others that match may have been removed",
                 catalog_label(d->req->node->catalog, one->name),
                 text[0] != '\0' ? text : flo_strerror(rc));
    }
    start_next(one);
    if (d->n_running == 0 && d->req->suspended) {
        http_resume(d->req);
    }
}

static void end_all(void *task)
{
    struct http_drop *d = task;

    for (unsigned i = 0; i < AT_ONCE; i++) {
        if (d->places[i].order != NULL) {
            drop_forget(d->places[i].order);
        }
    }
    free(d);
}

static enum MHD_Result reply(struct http_request *req, const struct http_drop *d)
{
    if (d->n_running > 0 || d->rc != FLO_OK) {
        return http_reply_refusal(req->c, refusals, d->n_running > 0 ? FLO_UNKNOWN : d->rc, d->text,
                                  NULL);
    }
    return http_reply_json(req->c, MHD_HTTP_OK,
                           d->walk.pattern != NULL
                               ? json_pack("{s:s, s:I}", "status", "dropped", "count",
                                           (json_int_t)d->n_dropped)
                               : json_pack("{s:s, s:s, s:s}", "status", "dropped", "database",
                                           catalog_label(req->node->catalog, d->places[0].name),
                                           "message", d->text),
                           NULL);
}

/* The command names the file exactly, and passes on what its user typed in a header. */
static bool is_repeated(struct http_drop *d, const char *name)
{
    const char *header = MHD_lookup_connection_value(d->req->c, MHD_HEADER_KIND, "X-Flotilla-Typed");
    char typed[3 * DB_EXACT_MAX + 1];

    snprintf(typed, sizeof typed, "%s", header != NULL ? header : d->req->path.typed);
    if (header != NULL) {
        MHD_http_unescape(typed);
    }
    return catalog_is_shadowed(d->req->node->catalog, name, typed, d->text, sizeof d->text);
}

enum MHD_Result http_drop(struct http_request *req, const char *path, const char *name,
                          const char *method)
{
    struct http_drop *d = req->task;
    struct catalog_walk walk = {0};

    (void)path;
    (void)method;
    if (d != NULL) {
        return reply(req, d);
    }
    if (name[0] == '\0' && (!http_match(req, &walk) || walk.pattern == NULL)) {
        return http_reply_bad_match(req);
    }
    if (name[0] == '\0' && req->node->replayed && !req->is_current) {
        return http_catch_up(req);
    }
    d = calloc(1, sizeof *d);
    if (d == NULL) {
        return MHD_NO;
    }
    d->req = req;
    d->walk = walk;
    req->task = d;
    req->end_task = end_all;
    if (is_repeated(d, name)) {
        return http_reply_error(req->c, MHD_HTTP_NOT_FOUND, "dropped_already", d->text, NULL);
    }
    d->rc = name[0] == '\0' && !req->node->replayed ? FLO_NOLEADER : FLO_OK;
    for (unsigned i = 0; i < AT_ONCE; i++) {
        d->places[i].all = d;
        start_next(&d->places[i]);
    }
    if (name[0] != '\0') {
        start(&d->places[0], name);
    }
    if (d->n_running == 0) {
        return reply(req, d);
    }
    http_suspend(req);
    return MHD_YES;
}
