/* A node's side of `flotilla cert rotate` (cli/trust/cert_rotate.c).
 *
 *   GET /_raft/rotation                  the fingerprints of its authorities, and the names of recorded tokens
 *   POST /_raft/rotation?step=N&to=HEX   begin a step; the first has the new authority in X-Flotilla-Authority
 *
 * No answer has a key in it, because a machine that is to be shut out can still ask. */
#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>

#include "daemon/base/credentials.h"
#include "daemon/base/node.h"
#include "daemon/http/http_routes.h"
#include "daemon/leader/membership.h"
#include "daemon/members/members.h"
#include "daemon/members/registry.h"
#include "daemon/members/tokens.h"
#include "lib/trust/issue.h"

#define NAMES_MAX 1000

static json_t *hex(uint64_t n)
{
    return json_sprintf("%" PRIx64, n);
}

static enum MHD_Result show(const struct http_request *req)
{
    const struct node *n = req->node;
    const struct credentials *c = n->credentials;
    const uint64_t *has = c->pass->fingerprints;
    const struct registry_entry *e;
    json_t *tokens = json_object();
    uint64_t members_index = 0;
    bool is_settled = n->view.ready && !n->membership->active;
    int n_members = 0;

    for (const struct known_member *k = n->members->list; k < n->members->list + n->members->n; k++) {
        members_index = k->index > members_index ? k->index : members_index;
        n_members += !k->rec.removed;
    }
    for (size_t at = 0; json_object_size(tokens) < NAMES_MAX && (e = registry_table_next(registry_current(n), TOKENS_PREFIX, &at)) != NULL;) {
        struct token_record r = token_record_of(e);
        bool is_new = r.fingerprint == credentials_rotating_to(c);

        /* A name that has a token of the new authority is listed with that one. */
        if (r.machines == 0 && (r.fingerprint == has[0] || r.fingerprint == has[1]) && !tokens_are_revoked(n, r.name) &&
            (is_new || json_object_get(tokens, r.name) == NULL)) {
            json_object_set_new(tokens, r.name, hex(r.fingerprint));
        }
    }
    return http_reply_json(req->c, MHD_HTTP_OK,
                           json_pack("{s:i, s:b, s:i, s:I, s:o, s:o, s:b, s:s, s:o, s:o}", "node_id", (int)n->settings.id,
                                     "is_settled", is_settled, "members", n_members, "members_index",
                                     (json_int_t)members_index, "signer", hex(has[0]), "other", hex(has[1]), "has_key",
                                     c->renewal.has_file, "error", c->rotation_error, "tokens", tokens, "rotating_to",
                                     hex(credentials_rotating_to(c))),
                           NULL);
}

static enum MHD_Result begin_step(const struct http_request *req)
{
    const char *to = MHD_lookup_connection_value(req->c, MHD_GET_ARGUMENT_KIND, "to");
    const char *added = MHD_lookup_connection_value(req->c, MHD_HEADER_KIND, "X-Flotilla-Authority");
    struct rotation_order o = {.step = http_node_number(MHD_lookup_connection_value(req->c, MHD_GET_ARGUMENT_KIND, "step")),
                               .to = to != NULL ? strtoull(to, NULL, 16) : 0,
                               .added = strdup(added != NULL ? added : "")};

    if (o.added == NULL) {
        return MHD_NO;
    }
    if (!req->node->view.ready) { /* it may have missed the caller's removal */
        issue_forget(o.added);
        return http_reply_error(req->c, MHD_HTTP_SERVICE_UNAVAILABLE, "no_leader", "this node has no leader: try again", NULL);
    }
    MHD_http_unescape(o.added);
    if (o.step < 1 || o.step > 3 || o.to == 0 || (o.step == 1 && issue_newest(o.added) != o.to)) {
        issue_forget(o.added);
        return http_reply_error(req->c, MHD_HTTP_BAD_REQUEST, "bad_request", "use 'flotilla cert rotate'", NULL);
    }
    credentials_rotate(req->node->credentials, o);
    return http_reply_started(req->c, "the step has begun", "/_raft/rotation");
}

enum MHD_Result http_rotation(struct http_request *req, const char *path, const char *name, const char *method)
{
    (void)path, (void)name;
    if (req->shown != ACCESS_OK || MHD_get_connection_info(req->c, MHD_CONNECTION_INFO_GNUTLS_SESSION) == NULL) {
        return http_reply_error(req->c, MHD_HTTP_FORBIDDEN, "not_encrypted",
                                "this takes https and the cluster's secret: use 'flotilla cert rotate'", NULL);
    }
    return strcmp(method, "POST") == 0 ? begin_step(req) : show(req);
}
