/* The two requests by which an invited machine and a cluster come to trust each other
 * (lib/trust/invitation.h).
 *
 *   GET /_raft/authority     the authority's certificate, for anybody. The machine compares it with
 *                            the invitation's pin, and from then on verifies each server
 *   POST /_raft/invitation   with the invitation as its token: the whole authority, key included. The
 *                            machine signs the invitation with its node key, by which it is counted */
#include <jansson.h>
#include <time.h>

#include "lib/base/error.h"
#include "daemon/base/credentials.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/http/access.h"
#include "daemon/members/tokens.h"
#include "lib/trust/invitation.h"

#define INVITE_AGAIN "run 'flotilla invite' on a member for a new one"

static_assert(INVITATION_BYTES <= TOKEN_BYTES, "an invitation travels as a token");

static enum MHD_Result refuse(struct http_request *req, unsigned http, const char *code, const char *message)
{
    return http_reply_error(req->c, http, code, message, NULL);
}

enum MHD_Result http_authority(struct http_request *req, const char *path, const char *name, const char *method)
{
    const struct credentials *c = req->node->credentials;
    const struct pass *p = c != NULL ? c->pass : NULL;

    (void)path, (void)name, (void)method;
    if (p == NULL) {
        return refuse(req, MHD_HTTP_CONFLICT, "no_certificate", "this node has no certificate");
    }
    return http_reply_json(req->c, MHD_HTTP_OK, json_pack("{s:s}", "certificates", p->bundle.authorities), NULL);
}

static enum MHD_Result hand_over(struct http_request *req, const struct invitation *i, const char *text, const char *machine)
{
    const union MHD_ConnectionInfo *from = MHD_get_connection_info(req->c, MHD_CONNECTION_INFO_CLIENT_ADDRESS);
    const char *authority = req->node->credentials->renewal.authority;
    char address[INET6_ADDRSTRLEN] = "";
    int rc;

    if (authority == NULL) {
        return refuse(req, MHD_HTTP_CONFLICT, "no_authority", "this node has no current copy of the authority: "
                      "install one there with 'flotilla cert install authority.pem'");
    }
    /* A node that is cut off may have missed a revocation. */
    if (!req->node->view.ready) {
        return refuse(req, MHD_HTTP_SERVICE_UNAVAILABLE, "no_leader", "this node has no leader, and joining "
                      "needs a majority of the members: start them or, if they are lost, see \"No majority\" in "
                      "troubleshooting.md");
    }
    rc = tokens_admit(req->node, i, text, machine);
    if (rc == FLO_FULL) {
        return refuse(req, MHD_HTTP_FORBIDDEN, "invitation_used", "the invitation has admitted as many machines as it was "
                      "made for: " INVITE_AGAIN ". If one of them is not yours, see \"Invitations\" in security.md");
    }
    if (rc == FLO_NOTFOUND) {
        return refuse(req, MHD_HTTP_FORBIDDEN, "invitation_ended", "the invitation has ended with a member's removal: " INVITE_AGAIN);
    }
    if (rc == FLO_IDENTITY) {
        return refuse(req, MHD_HTTP_FORBIDDEN, "invitation_unsigned", "use 'flotilla join' of this node's release");
    }
    if (rc != FLO_OK && rc != FLO_VERSION) { /* beside 0.5.0, nothing can be counted */
        return refuse(req, MHD_HTTP_SERVICE_UNAVAILABLE, "not_recorded", "the cluster has not yet recorded this use of the "
                      "invitation: try again, and see 'flotilla status' on a member");
    }
    (void)uv_ip_name(from->client_addr, address, sizeof address);
    log_info("invitation_used", "name=%s from=%s", i->name, log_quote(address));
    return http_reply_json(req->c, MHD_HTTP_OK,
                           json_pack("{s:s, s:I}", "authority", authority, "time_ms", (json_int_t)wall_ms()),
                           NULL);
}

enum MHD_Result http_invitation(struct http_request *req, const char *path, const char *name, const char *method)
{
    const struct credentials *c = req->node->credentials;
    const struct secrets *s;
    char text[TOKEN_BYTES] = "", signature[SIGNATURE_BYTES], machine[NODE_KEY_BYTES];
    struct invitation i;
    int rc;

    (void)path, (void)name, (void)method;
    if (MHD_get_connection_info(req->c, MHD_CONNECTION_INFO_GNUTLS_SESSION) == NULL || c->pass == NULL) {
        return refuse(req, MHD_HTTP_FORBIDDEN, "not_encrypted", "an invitation is accepted only over https");
    }
    s = &c->pass->bundle.secrets;
    /* A thief of the old secret could otherwise invite themselves, and get the new one. */
    if (s->n > 1) {
        return refuse(req, MHD_HTTP_CONFLICT, "rotating", "the cluster's authority is being replaced: finish "
                      "'flotilla cert rotate', then make a new invitation");
    }
    (void)access_token(MHD_lookup_connection_value(req->c, MHD_HEADER_KIND, "Authorization"), text, signature);
    rc = invitation_check(&i, text, s->bytes[0], time(NULL));
    if (rc == FLO_IDENTITY) {
        return refuse(req, MHD_HTTP_FORBIDDEN, "invitation_unknown",
                      "the invitation was changed, or is for another cluster: " INVITE_AGAIN);
    }
    if (rc == FLO_TIMEOUT) {
        return refuse(req, MHD_HTTP_FORBIDDEN, "invitation_expired", "the invitation has expired by this node's "
                      "clock: if that and the inviting machine's clock are right, " INVITE_AGAIN);
    }
    if (tokens_are_revoked(req->node, i.name)) {
        return refuse(req, MHD_HTTP_FORBIDDEN, "invitation_revoked", "the invitation was revoked: " INVITE_AGAIN);
    }
    access_signer(req, text, signature, machine);
    return hand_over(req, &i, text, machine);
}
