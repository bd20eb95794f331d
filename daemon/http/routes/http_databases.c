/* GET /_db: the databases, a page at a time. PUT /_db/NAME: make one.
 *
 * A PUT is suspended until CREATE is committed and this node has made the file, and is then called
 * again. */
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "daemon/base/node.h"
#include "daemon/clients/db_status.h"
#include "daemon/db/db.h"
#include "daemon/db/files/new_files.h"
#include "daemon/http/http_routes.h"
#include "daemon/http/status_json.h"
#include "daemon/http/visible.h"
#include "daemon/members/proposal.h"

#define PAGE_ROWS 250   /* some milliseconds of the loop */
#define PAGE_LOOKS 20000
#define POLL_MS 1

static const char *argument(const struct http_request *req, const char *name)
{
    return MHD_lookup_connection_value(req->c, MHD_GET_ARGUMENT_KIND, name);
}

/* ---- Listing ------------------------------------------------------------------------------- */

bool http_match(struct http_request *req, struct catalog_walk *w)
{
    *w = (struct catalog_walk){.pattern = argument(req, "match")};
    return w->pattern == NULL || (w->pattern[0] != '\0' && strlen(w->pattern) <= DB_NAME_MAX);
}

enum MHD_Result http_reply_bad_match(struct http_request *req)
{
    return http_reply_error(req->c, MHD_HTTP_BAD_REQUEST, "bad_request",
                            "give a pattern of at most 200 bytes, as in ?match=tenants/*", NULL);
}

static void list_row(const struct http_request *req, const struct db_row *row, json_t **list)
{
    struct db_status d;
    json_t *item;

    db_status_of(req->node, row, &d);
    snprintf(d.name, sizeof d.name, "%s", visible_label(req, row->name));
    item = status_database_json(&d);
    json_object_set_new(item, "created", json_integer((json_int_t)row->created)); /* changes if the name is reused */
    if (json_array_append_new(*list, item) != 0) {
        json_decref(*list);
        *list = NULL;
    }
}

/* ?name= asks for one. If its files were not looked at yet, they are now. A node that has not replayed its log
 * knows only some databases, so it lists them only for ?level=local. */
enum MHD_Result http_list(struct http_request *req, const char *path, const char *name,
                          const char *method)
{
    struct node *n = req->node;
    const char *after = argument(req, "after"), *only = argument(req, "name"), *level = argument(req, "level");
    const struct db_row *row = only != NULL ? visible_resolve(req, only) : NULL;
    struct catalog_walk w;
    enum MHD_Result result;
    json_t *list;

    (void)path;
    (void)name;
    (void)method;
    if (!http_match(req, &w)) {
        return http_reply_bad_match(req);
    }
    if (!http_may_read(req, "", http_level(req), n->settings.commit_timeout_ms, &result)) {
        return result;
    }
    if (level == NULL && row == NULL && !n->replayed) {
        return http_reply_error(req->c, MHD_HTTP_SERVICE_UNAVAILABLE, "starting", HTTP_TEXT_STARTING, NULL);
    }
    list = json_array();
    snprintf(w.after, sizeof w.after, "%s", after != NULL ? after : "");
    w.looks = scope_is_limited(&req->token.scope) ? PAGE_ROWS : PAGE_LOOKS; /* its looks cost more */
    w.is_over = only != NULL;
    if (row != NULL && row->files != ROW_GOOD && !n->refuses) {
        (void)db_find(n, row->name);
    }
    if (row != NULL) {
        list_row(req, row, &list);
    }
    while (!w.is_over && json_array_size(list) < PAGE_ROWS &&
           (row = visible_next(req, &w)) != NULL) {
        list_row(req, row, &list);
    }
    return http_reply_json(req->c, MHD_HTTP_OK,
                           json_pack("{s:o, s:s?, s:b}", "databases", list, "next",
                                     w.is_over ? NULL : w.after, "current", req->is_current),
                           NULL);
}

/* ---- Making one ---------------------------------------------------------------------------- */

struct creation
{
    struct http_request *req;
    char name[DB_NAME_MAX + 1];
    struct buf record;
    struct proposal proposal;
    uv_timer_t timer; /* while the file is waited for */
    uint64_t deadline;
    bool is_new, is_over;
    int rc;
};

static const struct http_refusal refusals[] = {
    {FLO_INVALID, MHD_HTTP_CONFLICT, "name_taken"},
    {FLO_BUSY, MHD_HTTP_CONFLICT, "name_taken"},
    {FLO_TOOBIG, MHD_HTTP_CONFLICT, "too_many_databases"},
    {FLO_VERSION, MHD_HTTP_CONFLICT, "older_member"},
    {FLO_NOLEADER, MHD_HTTP_SERVICE_UNAVAILABLE, "no_leader"},
    {FLO_SHUTDOWN, MHD_HTTP_SERVICE_UNAVAILABLE, "shutting_down"},
    {FLO_FULL, MHD_HTTP_INSUFFICIENT_STORAGE, "full"},
    {FLO_FILES, MHD_HTTP_INSUFFICIENT_STORAGE, "no_file"},
    {FLO_UNKNOWN, MHD_HTTP_GATEWAY_TIMEOUT, "unknown"},
    {-1, MHD_HTTP_INTERNAL_SERVER_ERROR, "internal"},
};

static void finish(struct creation *c, int rc)
{
    uv_timer_stop(&c->timer);
    c->is_over = true;
    c->rc = rc;
    if (c->req->suspended) {
        http_resume(c->req);
    }
}

static bool has_file(const struct node *n, const char *name)
{
    char path[DB_PATH_BYTES];

    db_path(path, n->settings.dir, name, "");
    return access(path, F_OK) == 0;
}

/* It is the cluster's from here on, whatever becomes of this node's file. */
static void look_for_file(uv_timer_t *timer)
{
    struct creation *c = timer->data;
    struct node *n = c->req->node;
    const struct db *db = db_find(n, c->name);
    bool has_failed = db != NULL && (db->lack.is_unopenable || db->opening.error[0] != '\0' || db->files.restore_failing);

    if (db != NULL && db->state != DB_IS_OPENING && has_file(n, c->name)) {
        finish(c, FLO_OK);
    } else if (has_failed || uv_now(n->loop) >= c->deadline) {
        finish(c, has_file(n, c->name) && !has_failed ? FLO_OK : FLO_FILES);
    }
}

static void proposed(struct proposal *p, int rc, uint64_t txid)
{
    struct creation *c = p->data;

    (void)txid;
    if (rc != FLO_OK) {
        finish(c, rc);
    } else {
        (void)db_find(c->req->node, c->name); /* so it is opened first */
        uv_timer_start(&c->timer, look_for_file, POLL_MS, POLL_MS);
    }
}

static void free_creation(uv_handle_t *timer)
{
    free(timer->data);
}

static void end_creation(void *task)
{
    struct creation *c = task;

    proposal_cancel(&c->proposal);
    buf_close(&c->record);
    uv_close((uv_handle_t *)&c->timer, free_creation);
}

static enum MHD_Result begin(struct http_request *req, const char *name)
{
    struct node *n = req->node;
    struct creation *c = calloc(1, sizeof *c);

    if (c == NULL) {
        return http_reply_refusal(req->c, refusals, FLO_NOMEM, "", NULL);
    }
    c->req = req;
    c->deadline = uv_now(n->loop) + n->settings.commit_timeout_ms;
    snprintf(c->name, sizeof c->name, "%s", name);
    buf_init(&c->record, 4096);
    uv_timer_init(n->loop, &c->timer);
    c->timer.data = req->task = c;
    req->end_task = end_creation;
    if (record_encode_simple(&c->record, RECORD_CREATE, name) != FLO_OK) {
        return http_reply_refusal(req->c, refusals, FLO_NOMEM, "", NULL);
    }
    c->proposal = (struct proposal){
        .node = n, .records = &c->record, .n_records = 1, .data = c, .done = proposed};
    http_suspend(req);
    c->is_new = catalog_find(n->catalog, name) == NULL;
    if (c->is_new) {
        proposal_start(&c->proposal, n->settings.commit_timeout_ms);
    } else {
        proposed(&c->proposal, FLO_OK, 0);
    }
    return MHD_YES;
}

/* The members that are known not to make files now. */
static json_t *absentees(const struct peers *peers)
{
    json_t *list = json_array();

    for (const struct peer *p = peers->list; p < peers->list + peers->n; p++) {
        enum shortage shortage = p->troubles.shortage;

        if (!p->gone && (!peer_takes_part(p) || p->no_room || (shortage != SHORTAGE_NONE && !shortage_is_of_processes(shortage)))) {
            json_array_append_new(list, json_integer(p->id));
        }
    }
    return list;
}

static enum MHD_Result reply_made(struct http_request *req, const char *name, bool is_new)
{
    char file[DB_NAME_MAX + 4];

    snprintf(file, sizeof file, "%s%s", db_label(name), db_ending(name));
    return http_reply_json(req->c, is_new ? MHD_HTTP_CREATED : MHD_HTTP_OK,
                           json_pack("{s:s, s:s, s:s, s:o}", "status", is_new ? "created" : "exists",
                                     "database", visible_label(req, name), "file",
                                     file, "unconfirmed_nodes", absentees(req->node->peers)),
                           NULL);
}

static const char *explain(int rc)
{
    return rc == FLO_NOLEADER   ? "no leader: is there a majority of nodes?"
           : rc == FLO_UNKNOWN  ? "it may or may not have been created: check that a majority of "
                                  "nodes is up. It is safe to retry"
           : rc == FLO_FILES    ? "the cluster has the database, but this node cannot make its file: "
                                  "see 'flotilla status'"
           : rc == FLO_SHUTDOWN ? "this node is draining or stopping: ask another one"
                                : db_why_not_created(rc);
}

enum MHD_Result http_create(struct http_request *req, const char *path, const char *name,
                            const char *method)
{
    struct node *n = req->node;
    const struct creation *c = req->task;
    char text[400], unused[DB_NAME_MAX + 1];
    const char *why = text;
    int rc;

    (void)method;
    if (c != NULL) {
        rc = c->is_over ? c->rc : FLO_UNKNOWN;
        return rc == FLO_OK ? reply_made(req, name, c->is_new)
                            : http_reply_refusal(req->c, refusals, rc, explain(rc), NULL);
    }
    if (name[0] == '\0') {
        snprintf(text, sizeof text, "invalid database name: %s",
                 db_name_of_text(path + strlen("/_db/"), unused));
        return http_reply_error(req->c, MHD_HTTP_BAD_REQUEST, "bad_name", text, NULL);
    }
    if (n->replayed && catalog_find(n->catalog, name) != NULL) {
        if (!req->is_current) {
            return http_catch_up(req);
        }
        return has_file(n, name) ? reply_made(req, name, false) : begin(req, name);
    }
    rc = new_files_explain(n->new_files, name, text, sizeof text);
    rc = rc == FLO_NOTFOUND ? db_may_create(n, name, &why) : rc;
    rc = n->refuses ? FLO_SHUTDOWN : !n->replayed ? FLO_NOLEADER : rc;
    if (rc == FLO_NOLEADER || rc == FLO_SHUTDOWN) {
        why = explain(rc);
    }
    return rc == FLO_OK ? begin(req, name) : http_reply_refusal(req->c, refusals, rc, why, NULL);
}
