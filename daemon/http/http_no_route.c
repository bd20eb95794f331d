/* Answers to requests that no route takes. Everybody gets them, so they tell nothing about the node. */
#include <stdio.h>
#include <string.h>

#include "daemon/http/http_routes.h"
#include "daemon/http/status_json.h"

bool http_wants_websocket(struct MHD_Connection *c)
{
    return MHD_lookup_connection_value(c, MHD_HEADER_KIND, "Sec-WebSocket-Key") != NULL;
}

enum MHD_Result http_reply_no_path(struct MHD_Connection *c)
{
    return http_reply_error(c, MHD_HTTP_NOT_FOUND, "not_found",
                            "no such path; the paths are / (for browsers), /status, /history, "
                            "/events, /databases, /top, /livez, /readyz, /metrics, /_raft/…, "
                            "/_backup, /_db, /_db/NAME, /_db/NAME/sql, /_db/NAME/v2/pipeline, "
                            "/_dropped, /_db/NAME/backup, "
                            "/_db/NAME/pages, /_db/NAME/history, /_db/NAME/changes, /_db/NAME/follow and, "
                            "with --kv, /api/kv",
                            NULL);
}

static enum MHD_Result wrong_method(struct MHD_Connection *c, const char *allow)
{
    const struct http_header more[] = {{MHD_HTTP_HEADER_ALLOW, allow}, {NULL, NULL}};
    char text[80];

    snprintf(text, sizeof text, "use %s", allow);
    return http_reply_json(c, MHD_HTTP_METHOD_NOT_ALLOWED,
                           status_error_json("method_not_allowed", text, NULL), more);
}

static enum MHD_Result refuse(const struct http_request *req, unsigned http, const char *code,
                              const char *message)
{
    return http_reply_problem(req, http, status_error_json(code, message, NULL), NULL);
}

enum MHD_Result http_no_route(const struct http_request *req)
{
    if (req->path_has_nul) {
        return refuse(req, MHD_HTTP_BAD_REQUEST, "bad_request",
                      "the path must not contain %00. Nothing was done");
    }
    if (http_wants_websocket(req->c)) {
        return refuse(req, MHD_HTTP_BAD_REQUEST, "no_websocket",
                      "Flotilla does not speak WebSocket: begin the URL with http:// or https:// "
                      "instead of ws:// or wss://");
    }
    if (req->op == SQL_QUERY) {
        return refuse(req, MHD_HTTP_NOT_FOUND, "not_found",
                      "the URL names no database: use http://NODE/_db/NAME/sql");
    }
    if (req->op != 0) {
        return refuse(req, MHD_HTTP_NOT_FOUND, "not_found",
                      "the URL names no database, or no consistency level: use " HTTP_LIBSQL_URL " "
                      "(or /local/db), or http://NODE/_db/NAME/ with the slash at its end");
    }
    return req->allow[0] != '\0' ? wrong_method(req->c, req->allow) : http_reply_no_path(req->c);
}
