/* A request that answers from the catalog first waits until the node has applied all that the cluster had
 * committed when the request came. Otherwise it could miss a drop or a new database. */
#include <stdlib.h>

#include "daemon/base/node.h"
#include "daemon/http/http_routes.h"
#include "daemon/members/read_index.h"

#define POLL_MS 1

struct http_catch_up
{
    uv_timer_t timer; /* first */
    uint64_t since;   /* uv_now() */
    uint64_t index;   /* see read_index_is_applied */
};

static void look(uv_timer_t *timer)
{
    struct http_request *req = timer->data;
    struct http_catch_up *c = req->catch_up;
    struct node *n = req->node;

    req->is_current = read_index_is_applied(n->read_index, c->since, &c->index);
    if (req->is_current || uv_now(n->loop) - c->since >= n->settings.commit_timeout_ms) {
        uv_timer_stop(timer);
        if (req->suspended) {
            http_resume(req);
        }
    }
}

enum MHD_Result http_catch_up(struct http_request *req)
{
    struct http_catch_up *c;

    if (req->catch_up != NULL) {
        return http_reply_error(req->c, MHD_HTTP_SERVICE_UNAVAILABLE, "no_leader",
                                "this node is behind, stopping or cut off from a majority: ask another node", NULL);
    }
    c = req->catch_up = calloc(1, sizeof *c);
    if (c == NULL) {
        return MHD_NO;
    }
    c->since = uv_now(req->node->loop);
    uv_timer_init(req->node->loop, &c->timer);
    c->timer.data = req;
    uv_timer_start(&c->timer, look, POLL_MS, POLL_MS);
    http_suspend(req);
    return MHD_YES;
}

static void free_timer(uv_handle_t *timer)
{
    free(timer);
}

void http_catch_up_end(struct http_catch_up *c)
{
    uv_close((uv_handle_t *)&c->timer, free_timer);
}
