/* A request that answers from the catalog first waits until the node has applied all that the cluster had
 * committed when the request came. Otherwise it could miss a drop or a new database. For a fresh read of a database
 * that the node knows, its lease says the same. */
#include <stdlib.h>

#include "daemon/base/node.h"
#include "daemon/db/catalog.h"
#include "daemon/db/read_lease.h"
#include "daemon/http/http_routes.h"
#include "daemon/members/read_index.h"

#define POLL_MS 1
#define CAUSE "this node is behind, stopping or cut off from a majority"

struct http_catch_up
{
    uv_timer_t timer; /* first */
    uint64_t since, until; /* uv_now() */
    bool by_lease;
    uint64_t index;   /* see read_index_is_applied */
};

static void look(uv_timer_t *timer)
{
    struct http_request *req = timer->data;
    struct http_catch_up *c = req->catch_up;
    struct node *n = req->node;

    req->is_current = (c->by_lease && read_lease_want(n->read_lease)) ||
                      read_index_is_applied(n->read_index, c->since, &c->index);
    if (req->is_current || n->closing || uv_now(n->loop) >= c->until) {
        uv_timer_stop(timer);
        if (req->suspended) {
            http_resume(req);
        }
    }
}

static enum MHD_Result await(struct http_request *req, bool by_lease, uint64_t ms, const char *refusal)
{
    struct http_catch_up *c;

    if (req->catch_up != NULL) {
        return http_kv_refuse(req, MHD_HTTP_SERVICE_UNAVAILABLE, req->node->closing ? "shutting_down" : "no_leader",
                              "", refusal);
    }
    c = req->catch_up = calloc(1, sizeof *c);
    if (c == NULL) {
        return MHD_NO;
    }
    c->since = uv_now(req->node->loop);
    c->until = c->since + ms;
    c->by_lease = by_lease;
    uv_timer_init(req->node->loop, &c->timer);
    c->timer.data = req;
    uv_timer_start(&c->timer, look, POLL_MS, POLL_MS);
    http_suspend(req);
    return MHD_YES;
}

enum MHD_Result http_catch_up(struct http_request *req)
{
    return await(req, false, req->node->settings.commit_timeout_ms, CAUSE ": ask another node");
}

enum read_level http_level(const struct http_request *req)
{
    const char *name = MHD_lookup_connection_value(req->c, MHD_GET_ARGUMENT_KIND, "level");
    enum read_level level = req->path.level != READ_AS_NODE ? req->path.level : req->node->settings.read;

    if (name != NULL && level != READ_LINEARIZABLE) {
        (void)read_level_parse(name, &level); /* http_arguments.c has checked it */
    }
    return level;
}

bool http_may_read(struct http_request *req, const char *db, enum read_level level, uint64_t ms,
                   enum MHD_Result *result)
{
    bool by_lease = level == READ_FRESH && catalog_find(req->node->catalog, db) != NULL;

    req->is_current = req->is_current || (by_lease && read_lease_want(req->node->read_lease));
    if (req->is_current || level == READ_LOCAL) {
        return true;
    }
    *result = await(req, by_lease, level == READ_FRESH && ms > SQL_FRESH_MS ? SQL_FRESH_MS : ms,
                    "the read could not be confirmed: " CAUSE ". Ask another node; " SQL_TEXT_LOCAL);
    return false;
}

static void free_timer(uv_handle_t *timer)
{
    free(timer);
}

void http_catch_up_end(struct http_catch_up *c)
{
    uv_close((uv_handle_t *)&c->timer, free_timer);
}
