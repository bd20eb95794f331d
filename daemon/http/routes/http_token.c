/* POST /_raft/token?name=NAME&hash=HEX&secret=HEX&last_day=N&machines=N: record a token or an invitation that the
 * command has made (daemon/members/tokens.h).
 *
 * 200: it is recorded. 202: not yet, so repeat the request. */
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/base/credentials.h"
#include "daemon/base/node.h"
#include "daemon/http/http_routes.h"
#include "daemon/members/tokens.h"

static const char *argument(const struct http_request *req, const char *name)
{
    const char *value = MHD_lookup_connection_value(req->c, MHD_GET_ARGUMENT_KIND, name);

    return value != nullptr ? value : "";
}

static enum MHD_Result refuse(const struct http_request *req, const char *code, const char *message)
{
    return http_reply_error(req->c, MHD_HTTP_CONFLICT, code, message, nullptr);
}

enum MHD_Result http_token(struct http_request *req, const char *, const char *, const char *)
{
    const struct credentials *c = req->node->credentials;
    const char *name = argument(req, "name"), *hash = argument(req, "hash");
    struct token_record r = {.fingerprint = strtoull(argument(req, "secret"), nullptr, 16),
                             .last_day = (uint32_t)strtoul(argument(req, "last_day"), nullptr, 10),
                             .machines = http_node_number(argument(req, "machines"))};
    int rc;

    if (!token_name_valid(name) || strlen(hash) != TOKEN_HASH_BYTES - 1 || hash[strspn(hash, "0123456789abcdef")] != '\0' ||
        r.machines > MEMBERS_MAX || r.fingerprint == 0) {
        return http_reply_error(req->c, MHD_HTTP_BAD_REQUEST, "bad_request", "use 'flotilla token' or 'flotilla invite'", nullptr);
    }
    if (c == nullptr || c->pass == nullptr || (r.fingerprint != c->pass->fingerprints[0] && r.fingerprint != c->pass->fingerprints[1])) {
        return refuse(req, "other_secret", "this node has no certificate of that authority");
    }
    snprintf(r.name, sizeof r.name, "%s", name);
    snprintf(r.hash, sizeof r.hash, "%s", hash);
    rc = tokens_record(req->node, &r);
    if (rc == FLO_LOST) {
        return refuse(req, "name_revoked", "that name is revoked: choose another");
    }
    if (rc == FLO_VERSION) {
        return refuse(req, "old_members", "a member still runs 0.5.0, or has not been seen since this node's upgrade");
    }
    if (rc == FLO_TOOBIG) {
        return refuse(req, "too_many_tokens", "the cluster records no more tokens: replace all with 'flotilla cert rotate'");
    }
    return http_reply_json(req->c, rc == FLO_OK ? MHD_HTTP_OK : MHD_HTTP_ACCEPTED,
                           json_pack("{s:b, s:b}", "recorded", rc == FLO_OK, "required",
                                     r.fingerprint == c->pepper.exposed[0] || r.fingerprint == c->pepper.exposed[1]),
                           nullptr);
}
