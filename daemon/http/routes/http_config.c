/* The settings (daemon/config/config.h).
 *
 *   GET /_raft/config                      this node's
 *   POST /_raft/config?name=N&value=V      to the leader: set the cluster's; or with &unset, remove it. 200 once it
 *                                          is in the log; 202: repeat the request. With &check, any node says
 *                                          whether it could run with the change, and what that deletes. It tries a
 *                                          bucket for the archive first: repeat the request while the answer has "trying" */
#include <jansson.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/base/plain_text.h"
#include "daemon/config/config.h"
#include "daemon/history/history.h"
#include "daemon/http/http_routes.h"

static const struct http_refusal refusals[] = {
    {FLO_NOTLEADER, MHD_HTTP_CONFLICT, "not_leader"},
    {FLO_INVALID, MHD_HTTP_BAD_REQUEST, "bad_setting"},
    {-1, MHD_HTTP_INTERNAL_SERVER_ERROR, "internal"},
};

static json_t *plain(const char *text)
{
    char copy[VALUE_BYTES];

    if (text == NULL) {
        return json_null();
    }
    snprintf(copy, sizeof copy, "%s", text);
    return json_stringn(copy, plain_text(copy, '?'));
}

static json_t *setting_json(const struct node *n, size_t i)
{
    const struct settings *s = &n->config->wanted;
    struct setting_view running, wanted;
    char shared[SETTING_CHANGE_BYTES];

    settings_view(&n->settings, i, &running);
    settings_view(s, i, &wanted);
    return json_pack("{s:s, s:o, s:o, s:o, s:b, s:o, s:b}", "name", wanted.key, "value", plain(running.value),
                     "after_restart", plain(strcmp(running.value, wanted.value) != 0 ? wanted.value : NULL), "source",
                     plain(s->source[i]), "own", s->given[i], "cluster",
                     plain(setting_lines_find(s->shared, wanted.key, shared)), "local", wanted.is_local);
}

static enum MHD_Result show(const struct http_request *req)
{
    const struct node *n = req->node;
    const struct config *c = n->config;
    bool is_saved = n->replayed && strcmp(c->lines, c->saved) == 0 && strcmp(c->lines, c->wanted.shared) == 0;
    json_t *list = json_array();

    for (size_t i = 0; i < N_SETTINGS; i++) {
        if (json_array_append_new(list, setting_json(n, i)) != 0) {
            json_decref(list);
            list = NULL;
        }
    }
    return http_reply_json(req->c, MHD_HTTP_OK,
                           json_pack("{s:i, s:I, s:o, s:o}", "node_id", (int)n->settings.id, "saved_index",
                                     (json_int_t)(is_saved ? n->raft.last_applied : 0), "reload_error",
                                     plain(c->reload_error[0] != '\0' ? c->reload_error : NULL), "settings", list),
                           NULL);
}

static enum MHD_Result change(const struct http_request *req)
{
    const char *key = MHD_lookup_connection_value(req->c, MHD_GET_ARGUMENT_KIND, "name");
    const char *value = MHD_lookup_connection_value(req->c, MHD_GET_ARGUMENT_KIND, "value");
    struct node *n = req->node;
    char why[SETTINGS_WHY_BYTES] = "";
    bool is_trying = false, has_versions = false;
    int rc;

    if (key == NULL || (value == NULL) != http_is_on(req->c, "unset")) {
        return http_reply_refusal(req->c, refusals, FLO_INVALID, "give ?name=NAME, and value=VALUE or unset", NULL);
    }
    if (http_is_on(req->c, "check")) {
        rc = n->view.ready ? config_check(n, key, value, why) : FLO_NOTLEADER;
        if (rc == FLO_OK && strcmp(key, "archive") == 0 && value != NULL && strncmp(value, "s3://", 5) == 0) {
            struct archiver *a = &n->history->archiver;

            rc = archive_probe_try(&a->trial, n, a->program, value, &has_versions, why);
            is_trying = rc == FLO_BUSY;
        }
    } else {
        rc = config_order(n, key, value, why);
    }
    if (rc != FLO_OK && rc != FLO_BUSY) {
        return http_reply_refusal(req->c, refusals, rc, why, NULL);
    }
    return http_reply_json(req->c, rc == FLO_OK || is_trying ? MHD_HTTP_OK : MHD_HTTP_ACCEPTED,
                           json_pack("{s:I, s:b, s:b, s:s*}", "index", (json_int_t)n->raft.last_applied, "trying", is_trying,
                                     "versioned", has_versions, "deletes", rc == FLO_OK && why[0] != '\0' ? why : NULL),
                           NULL);
}

enum MHD_Result http_config(struct http_request *req, const char *path, const char *name, const char *method)
{
    (void)path, (void)name;
    return strcmp(method, "POST") == 0 ? change(req) : show(req);
}
