/* GET /readyz?program=NAME for load balancers, and the orders POST /_raft/programs/move, stop, start
 * and forget. An order only begins the change; /status shows how it goes on. */
#include <jansson.h>
#include <stdio.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/http/http_routes.h"
#include "daemon/http/status_programs.h"
#include "daemon/programs/programs.h"

static const struct http_refusal refusals[] = {
    {FLO_NOTLEADER, MHD_HTTP_CONFLICT, "not_leader"},
    {FLO_BUSY, MHD_HTTP_CONFLICT, "change_running"},
    {FLO_INVALID, MHD_HTTP_CONFLICT, "refused"},
    {FLO_NOTFOUND, MHD_HTTP_NOT_FOUND, "not_found"},
    {-1, MHD_HTTP_INTERNAL_SERVER_ERROR, "internal"},
};

/* NULL if the argument is missing, or cannot be a program's name. */
static const char *name_in(struct MHD_Connection *c, const char *argument)
{
    const char *name = MHD_lookup_connection_value(c, MHD_GET_ARGUMENT_KIND, argument);

    return name != NULL && program_name_valid(name) ? name : NULL;
}

static enum MHD_Result reply_bad_name(struct MHD_Connection *c, const char *argument)
{
    wire_str text;

    snprintf(text, sizeof text, "?%s= takes a program's name: " PROGRAM_NAME_RULE, argument);
    return http_reply_error(c, MHD_HTTP_BAD_REQUEST, "bad_request", text, NULL);
}

/* ---- Readiness ------------------------------------------------------------------------------- */

/* Balancers ask several times a second, so this gathers only the programs' part of the status. */
static void say_where(const struct node *n, const char *name, wire_str out)
{
    struct node_status s = {0};
    char place[PROGRAM_PLACE_BYTES];

    if (programs_status(n, &s) == FLO_OK) {
        const struct program_status *p = status_find_program(&s, name);

        if (p == NULL) {
            snprintf(out, sizeof(wire_str), ", which knows no program of that name");
        } else {
            snprintf(out, sizeof(wire_str), "; by the last report, it %s", status_program_place(p, place));
        }
    }
    node_status_close(&s);
}

enum MHD_Result http_program_ready(struct http_request *req)
{
    const char *argument, *problem = http_arguments_problem(req->c, "/readyz?program", "GET", &argument);
    const char *name = name_in(req->c, "program");
    wire_str where = "";
    char text[sizeof where + PROGRAM_NAME_MAX + 64];

    if (problem != NULL) {
        return http_kv_refuse(req, MHD_HTTP_BAD_REQUEST, "bad_request", argument, problem);
    }
    if (name == NULL) {
        return reply_bad_name(req->c, "program");
    }
    if (programs_runs_here(req->node, name)) {
        return http_reply_text(req->c, MHD_HTTP_OK, "ok\n");
    }
    /* Strangers and limited tokens learn neither whether the program exists nor where it is. */
    if (req->role >= ROLE_MONITOR) {
        say_where(req->node, name, where);
    }
    snprintf(text, sizeof text, "[-]program %s does not run on this node%s\nreadyz failed\n", name, where);
    return http_reply_text(req->c, MHD_HTTP_SERVICE_UNAVAILABLE, text);
}

/* ---- Orders ---------------------------------------------------------------------------------- */

static enum MHD_Result reply_refusal(struct MHD_Connection *c, const struct node_status *s, int rc,
                                     const char *why)
{
    if (rc == FLO_NOTFOUND) {
        why = "there is no such program; 'flotilla program list' shows the names";
    }
    return http_reply_refusal(c, refusals, rc, why, s);
}

enum MHD_Result http_program_move(struct node *n, struct MHD_Connection *c, const struct node_status *s)
{
    const char *name = name_in(c, "name");
    const char *target = MHD_lookup_connection_value(c, MHD_GET_ARGUMENT_KIND, "to");
    uint32_t to = http_node_number(target);
    wire_str text = "";
    int rc;

    if (name == NULL) {
        return reply_bad_name(c, "name");
    }
    if (target != NULL && to == 0) {
        return http_reply_error(c, MHD_HTTP_BAD_REQUEST, "bad_request", "?to= takes a node's number", s);
    }
    rc = programs_move(n, name, &to, text);
    if (rc != FLO_OK) {
        return reply_refusal(c, s, rc, text);
    }
    log_info("program_move_ordered", "program=%s to=%u by=http", name, to);
    snprintf(text, sizeof text, "moving %s to node %u", name, to);
    return http_reply_json(c, MHD_HTTP_ACCEPTED,
                           json_pack("{s:s, s:s, s:s, s:I}", "status", "started", "message", text, "see",
                                     "/status", "to", (json_int_t)to),
                           NULL);
}

enum MHD_Result http_program_set_stopped(struct node *n, struct MHD_Connection *c, const struct node_status *s,
                                         bool is_stopped)
{
    const char *name = name_in(c, "name");
    wire_str text = "";
    int rc;

    if (name == NULL) {
        return reply_bad_name(c, "name");
    }
    rc = programs_set_stopped(n, name, is_stopped, text);
    if (rc != FLO_OK) {
        return reply_refusal(c, s, rc, text);
    }
    snprintf(text, sizeof text, "%s %s", is_stopped ? "stopping" : "starting", name);
    return http_reply_started(c, text, "/status");
}

enum MHD_Result http_program_forget(struct node *n, struct MHD_Connection *c, const struct node_status *s)
{
    const char *name = name_in(c, "name");
    wire_str text = "";
    int rc;

    if (name == NULL) {
        return reply_bad_name(c, "name");
    }
    rc = programs_forget(n, name, text);
    if (rc != FLO_OK) {
        return reply_refusal(c, s, rc, text);
    }
    snprintf(text, sizeof text, "removing %s from the list", name);
    return http_reply_started(c, text, "/status");
}
