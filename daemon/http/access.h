/* The role of the caller of a request; doc/reference/security.md has the table.
 *
 * - A page of another site, which a browser shows, has none: its Origin or Sec-Fetch-Site says so,
 *   or the Host, if its name was made to lead here (DNS rebinding). Programs may call the node by
 *   any name.
 * - A token gives its role. A limited one gives it only for its databases (visible.h).
 * - A user of this machine has what the node's files allow (daemon/base/user.h). Once tokens are
 *   required, that holds only on the socket in the node's directory.
 * - A port that is on the network and does not require encryption is open to everybody.
 *
 * Nothing here looks at a body. */
#ifndef FLOTILLA_ACCESS_H
#define FLOTILLA_ACCESS_H

#include "daemon/http/http_routes.h"
#include "lib/trust/signature.h"

/* What a client shows, from its Authorization header: Bearer, or Basic with any user name. The command puts
 * its signature there (lib/trust/signature.h).
 * false: nothing of the kind, or the empty Bearer that some clients send when they have no token. */
bool access_token(const char *authorization, char token[TOKEN_BYTES], char user[SIGNATURE_BYTES]);

/* The host in "host:port", without brackets and a port; "" if it does not fit. */
void access_host(const char *address, char *out, size_t size);

/* Who has signed this token or invitation for this node, as from signature_check. The node has a certificate. */
void access_signer(const struct http_request *req, const char *text, const char *signature, char signer[NODE_KEY_BYTES]);

/* The first step: sets req->shown, req->token and req->history_from. */
void access_identify(struct http_request *req);

/* Sets req->role, and says why it is less than needed, if it is. caller: NULL, a stranger.
 * database: the one that the request is for. "": it is about the whole node, so a limited token has
 * no role. NULL: it is about those databases that the caller may see. */
enum access http_access(struct http_request *req, const struct caller *caller, enum role needed,
                        const char *database);

/* Whose share an allowed request counts against. Tokens of one name for the same databases are one caller. */
struct source access_caller(const struct http_request *req, const struct caller *caller);

/* The caller in the history and in `flotilla top`. */
void access_name_caller(const struct http_request *req, const struct caller *caller, wire_str out);

/* A token may be revoked while the body of its request arrives. */
bool access_was_revoked(const struct http_request *req);

/* Has this caller come to the port without a token, and would have rights on the socket? */
bool access_needs_socket(const struct node *n, const struct caller *caller, struct MHD_Connection *c);

/* The reply that says why not. */
enum MHD_Result http_refuse(struct http_request *req);

/* As http_access, but the caller must be able to invite: an admin token is not enough. */
enum access http_owner_access(struct http_request *req, const struct caller *caller);

#endif
