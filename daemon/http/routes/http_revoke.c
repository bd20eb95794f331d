/* POST /_raft/revoke?name=NAME: revoke the tokens of that name (daemon/members/revocation.h).
 *
 * The answer comes at once, and says which members have stored the name: 200 if all have, else 202.
 * A client repeats the request to wait for the rest. `known` is false if no such token was ever recorded. The name is
 * revoked even then, because a token that was made away from the cluster is recorded only at its first use. */
#include <jansson.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/base/node.h"
#include "daemon/http/http_routes.h"
#include "daemon/members/members.h"
#include "daemon/members/revocation.h"
#include "daemon/members/tokens.h"

static const struct http_refusal refusals[] = {
    {FLO_INVALID, MHD_HTTP_BAD_REQUEST, "bad_name"},
    {FLO_NOTFOUND, MHD_HTTP_CONFLICT, "no_certificate"},
    {FLO_TOOBIG, MHD_HTTP_CONFLICT, "too_many_revoked"},
    {-1, MHD_HTTP_INTERNAL_SERVER_ERROR, "internal"},
};

static const char *explain(int rc)
{
    switch (rc) {
        case FLO_INVALID:
            return "name the tokens with ?name=NAME: 1 to 32 letters, digits, - and _, but "
                   "not " TOKEN_OWN_NAME;
        case FLO_NOTFOUND:
            return "this node has no certificate, so it checks no tokens: see 'flotilla cert --help'";
        case FLO_TOOBIG:
            return "10,000 names are revoked already: replace all tokens with 'flotilla cert rotate'";
        default:
            return "";
    }
}

static enum MHD_Result reply_states(struct http_request *req, const char *name)
{
    struct node *n = req->node;
    json_t *nodes = json_array();
    bool everywhere = n->replayed; /* until then, this node may not know all members */

    for (unsigned i = 0; i < n->members->n; i++) {
        const struct member_record *rec = &n->members->list[i].rec;
        const char *state = revocation_state(n, rec->id);

        if (rec->removed) {
            continue;
        }
        everywhere = everywhere && strcmp(state, "revoked") == 0;
        if (json_array_append_new(nodes, json_pack("{s:I, s:s}", "node_id", (json_int_t)rec->id, "state", state)) != 0) {
            json_decref(nodes);
            nodes = NULL;
        }
    }
    return http_reply_json(req->c, everywhere ? MHD_HTTP_OK : MHD_HTTP_ACCEPTED,
                           json_pack("{s:s, s:b, s:b, s:o}", "name", name, "known", tokens_may_have(n, name), "confirmed",
                                     everywhere, "nodes", nodes),
                           NULL);
}

enum MHD_Result http_revoke(struct http_request *req, const char *path, const char *database,
                            const char *method)
{
    const char *name = NULL;
    size_t length = 0;
    int rc = FLO_INVALID;

    (void)path;
    (void)database;
    (void)method;
    MHD_lookup_connection_value_n(req->c, MHD_GET_ARGUMENT_KIND, "name", 4, &name, &length);
    if (name != NULL && strlen(name) == length && token_name_valid(name) && strcmp(name, TOKEN_OWN_NAME) != 0) {
        rc = revocation_add(req->node, name);
    }
    return rc == FLO_OK ? reply_states(req, name) : http_reply_refusal(req->c, refusals, rc, explain(rc), NULL);
}
