/* Who may ask what; see access.h. */
#include "daemon/http/access.h"

#include <arpa/inet.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>
#include <unistd.h>

#include <gnutls/x509.h>
#include <jansson.h>
#include <sodium.h>

#include "lib/base/error.h"
#include "lib/directory/nodefile.h"
#include "daemon/base/credentials.h"
#include "daemon/base/node.h"
#include "daemon/base/owner_of.h"
#include "daemon/http/http.h"
#include "daemon/http/status_json.h"
#include "daemon/members/removal.h"
#include "daemon/members/tokens.h"

/* ---- Tokens ---------------------------------------------------------------------------------- */

bool access_token(const char *authorization, char token[TOKEN_BYTES], char user[SIGNATURE_BYTES])
{
    char decoded[2 * TOKEN_BYTES];
    const char *password;
    size_t n = 0;

    user[0] = '\0';
    if (authorization == NULL) {
        return false;
    }
    if (strncasecmp(authorization, "Bearer ", 7) == 0) {
        (void)token_trim(authorization + 7, token);
        return token[0] != '\0';
    }
    if (strncasecmp(authorization, "Basic ", 6) != 0) {
        return false;
    }
    token[0] = '\0'; /* what cannot be read is no good token */
    if (sodium_base642bin((unsigned char *)decoded, sizeof decoded - 1, authorization + 6,
                          strlen(authorization + 6), NULL, &n, NULL,
                          sodium_base64_VARIANT_ORIGINAL) == 0) {
        decoded[n] = '\0';
        password = strchr(decoded, ':');
        snprintf(user, SIGNATURE_BYTES, "%.*s", (int)strcspn(decoded, ":"), decoded);
        (void)token_trim(password != NULL ? password + 1 : "", token);
    }
    sodium_memzero(decoded, sizeof decoded);
    return true;
}

/* ---- Names ------------------------------------------------------------------------------------- */

void access_host(const char *address, char *out, size_t size)
{
    const char *end = address[0] == '[' ? strchr(address, ']') : strchr(address, ':');
    const char *begin = address + (address[0] == '[');
    size_t n = end != NULL ? (size_t)(end - begin) : strlen(begin);

    snprintf(out, size, "%.*s", n < size ? (int)n : 0, begin);
    n = strlen(out);
    if (n > 0 && out[n - 1] == '.') {
        out[n - 1] = '\0';
    }
}

/* A browser that calls an address has connected to it, so no DNS was in play. From another machine
 * it may be that of a router which forwards the port. */
static bool is_our_address(const char *name, const struct caller *caller)
{
    struct sockaddr_storage called = {0};
    char own[INET6_ADDRSTRLEN] = "";

    if (uv_ip4_addr(name, 0, (struct sockaddr_in *)&called) != 0 &&
        uv_ip6_addr(name, 0, (struct sockaddr_in6 *)&called) != 0) {
        return false;
    }
    if (caller == NULL || !caller->local || connection_end_is_loopback(&called)) {
        return true;
    }
    (void)uv_ip_name((const struct sockaddr *)&caller->from, own, sizeof own);
    return strcmp(name, own + (strncmp(own, "::ffff:", 7) == 0 ? 7 : 0)) == 0;
}

static bool same_host(const char *name, const char *address)
{
    char host[256];

    access_host(address, host, sizeof host);
    return host[0] != '\0' && strcasecmp(name, host) == 0;
}

/* One of a list with commas. */
static bool is_listed(const char *name, const char *list)
{
    while (*list != '\0') {
        size_t n = strcspn(list, ", ");

        if (n == strlen(name) && strncasecmp(name, list, n) == 0) {
            return true;
        }
        list += n + (list[n] != '\0');
    }
    return false;
}

static bool in_certificate(const struct credentials *c, const char *name)
{
    gnutls_datum_t pem;
    gnutls_x509_crt_t cert;
    bool fits = false;

    if (c == NULL || c->pass == NULL || gnutls_x509_crt_init(&cert) != 0) {
        return false;
    }
    pem = (gnutls_datum_t){(unsigned char *)c->pass->bundle.certificate,
                           (unsigned)strlen(c->pass->bundle.certificate)};
    if (gnutls_x509_crt_import(cert, &pem, GNUTLS_X509_FMT_PEM) == 0) {
        fits = gnutls_x509_crt_check_hostname(cert, name) != 0;
    }
    gnutls_x509_crt_deinit(cert);
    return fits;
}

/* Does this node go by that name? A page of another site that was made to lead here has its own
 * site's. */
static bool is_our_host(const struct http_request *req, const struct caller *caller,
                        const char *host)
{
    const struct node *n = req->node;
    const struct member *self = settings_self(&n->settings);
    char name[256], own[HOST_NAME_MAX + 1] = "";

    access_host(host, name, sizeof name);
    gethostname(own, sizeof own - 1);
    return name[0] != '\0' &&
           (is_our_address(name, caller) || strcasecmp(name, "localhost") == 0 ||
            strcasecmp(name, own) == 0 || strcasecmp(name, http_machine_name(req->http)) == 0 ||
            (self != NULL && same_host(name, self->address)) || same_host(name, n->found_address) ||
            same_host(name, n->settings.http) || same_host(name, n->settings.listen) ||
            is_listed(name, n->settings.http_names) || in_certificate(n->credentials, name));
}

/* ---- The judgement -------------------------------------------------------------------------------- */

static const char *header(struct MHD_Connection *c, const char *name)
{
    return MHD_lookup_connection_value(c, MHD_HEADER_KIND, name);
}

/* A browser says where the page is from that asks. Following a link to something that only
 * shows is no harm. */
static bool of_other_site(struct MHD_Connection *c, enum role needed)
{
    const char *origin = header(c, "Origin"), *host = header(c, "Host");
    const char *site = header(c, "Sec-Fetch-Site"), *mode = header(c, "Sec-Fetch-Mode");
    const char *p = origin != NULL ? strstr(origin, "://") : NULL;

    if (origin != NULL) {
        return p == NULL || host == NULL || strcasecmp(p + 3, host) != 0;
    }
    return site != NULL && strcmp(site, "same-origin") != 0 && strcmp(site, "none") != 0 &&
           !(needed <= ROLE_MONITOR && mode != NULL && strcmp(mode, "navigate") == 0);
}

/* Browsers send these with every request. A page can change some of them, but not leave out
 * Accept-Language. Node's fetch() sends that, too. libSQL's clients use it for POST only, and a
 * browser's POST always has an Origin. */
static bool is_browser(const struct http_request *req)
{
    struct MHD_Connection *c = req->c;
    const char *agent = header(c, "User-Agent");

    return (header(c, "Accept-Language") != NULL && !req->is_libsql) || header(c, "Origin") != NULL ||
           header(c, "Sec-Fetch-Site") != NULL ||
           (agent != NULL && strncmp(agent, "Mozilla/", 8) == 0);
}

/* A role, and why it is no higher one. */
struct rights
{
    enum role role;
    enum access limit;
};

/* The command signs for the host that it calls, so a removed machine that it calls gets nothing to show to others. */
void access_signer(const struct http_request *req, const char *text, const char *signature, char signer[NODE_KEY_BYTES])
{
    const struct credentials *c = req->node->credentials;
    const char *called = header(req->c, "Host");
    char host[256], message[SIGNED_BYTES];

    signer[0] = '\0';
    access_host(called != NULL ? called : "", host, sizeof host);
    if (host[0] != '\0' && (address_is_loopback(called) || in_certificate(c, host))) {
        (void)signature_check(signature, signature_message(text, host, message), c->pass->bundle.authorities, signer);
    }
}

static enum access judge_token(struct http_request *req, const char *text, const char *signature)
{
    const struct secrets *s = &req->node->credentials->pass->bundle.secrets;
    char signer[NODE_KEY_BYTES] = "";

    if (signature[0] != '\0' && (removal_exposes(req->node, s->bytes[0]) || removal_exposes(req->node, s->bytes[s->n - 1]))) {
        access_signer(req, text, signature, signer);
    }
    switch (tokens_judge(req->node, text, signer, &req->token, &req->history_from)) {
        case FLO_OK:
            return ACCESS_OK;
        case FLO_NOTFOUND:
            return ACCESS_TOKEN_EXPOSED;
        case FLO_TIMEOUT:
            return ACCESS_TOKEN_OLD;
        case FLO_LOST:
            return ACCESS_TOKEN_REVOKED;
        default:
            return ACCESS_TOKEN_BAD;
    }
}

void access_identify(struct http_request *req)
{
    const struct credentials *c = req->node->credentials;
    char text[TOKEN_BYTES], signature[SIGNATURE_BYTES];

    req->shown = ACCESS_TOKEN_MISSING;
    if (c != NULL && c->pass != NULL && access_token(header(req->c, "Authorization"), text, signature)) {
        req->shown = judge_token(req, text, signature);
        sodium_memzero(text, sizeof text);
    }
}

struct source access_caller(const struct http_request *req, const struct caller *caller)
{
    char text[sizeof req->token.name + sizeof req->token.scope.text];

    if (req->shown != ACCESS_OK) {
        return caller->source;
    }
    snprintf(text, sizeof text, "%s\n%s", req->token.name, req->token.scope.text);
    return source_of_name(text);
}

void access_name_caller(const struct http_request *req, const struct caller *caller, wire_str out)
{
    if (req->shown == ACCESS_OK) {
        snprintf(out, sizeof(wire_str), "token %s", req->token.name);
    } else if (caller != NULL && caller->known) {
        snprintf(out, sizeof(wire_str), "HTTP, uid %u", (unsigned)caller->user.id);
    } else {
        snprintf(out, sizeof(wire_str), "HTTP");
    }
}

static struct rights rights_by_token(const struct http_request *req, const char *database)
{
    if (req->shown != ACCESS_OK) {
        return (struct rights){ROLE_NONE, req->shown};
    }
    if (database != NULL && !scope_has(&req->token.scope, database)) {
        return (struct rights){ROLE_NONE, ACCESS_LIMITED};
    }
    return (struct rights){req->token.role, ACCESS_ROLE};
}

static struct rights rights_without_token(const struct http_request *req,
                                          const struct caller *caller, const char *database)
{
    const struct credentials *c = req->node->credentials;
    bool has_tokens = c != NULL && c->pass != NULL, required = has_tokens && c->tls_only;
    const char *host = header(req->c, "Host");
    enum role role = ROLE_NONE;

    if (host != NULL && is_browser(req) && !is_our_host(req, caller, host)) {
        return (struct rights){ROLE_NONE, ACCESS_HOST};
    }
    if (!required && http_is_on_network(req->http)) {
        return (struct rights){ROLE_ADMIN, ACCESS_OK};
    }
    /* Whoever has connected to the port may be a proxy or a tunnel that serves others. */
    if (caller != NULL && caller->known && (!required || caller->from.ss_family == AF_UNIX)) {
        role = user_role(&caller->user, req->node->settings.dir, database != NULL ? database : "");
    }
    return (struct rights){role, role != ROLE_NONE ? ACCESS_GROUP
                                 : has_tokens      ? ACCESS_TOKEN_MISSING
                                                   : ACCESS_USER};
}

static struct rights rights_of(const struct http_request *req, const struct caller *caller,
                               const char *database)
{
    const struct credentials *c = req->node->credentials;
    struct rights shown, own;

    if (c == NULL || c->pass == NULL) {
        return rights_without_token(req, caller, database);
    }
    if (c->tls_only && (caller == NULL || (!caller->tls && !caller->local))) {
        return (struct rights){ROLE_NONE, ACCESS_PLAIN};
    }
    if (req->shown == ACCESS_TOKEN_MISSING) {
        return rights_without_token(req, caller, database);
    }
    shown = rights_by_token(req, database); /* no page can have a good one, so the Host does not matter */
    if (c->tls_only || scope_is_limited(&req->token.scope)) {
        return shown;
    }
    /* Until tokens are required, it may be a password that is meant for a proxy. */
    own = rights_without_token(req, caller, database);
    return own.role > shown.role ? own : shown;
}

enum access http_access(struct http_request *req, const struct caller *caller, enum role needed,
                        const char *database)
{
    struct rights r = of_other_site(req->c, needed) ? (struct rights){ROLE_NONE, ACCESS_OTHER_SITE}
                                                    : rights_of(req, caller, database);

    req->role = r.role;
    return r.role >= needed ? ACCESS_OK : r.limit;
}

/* Only a holder of the cluster's secret has a token of the command's own name. */
enum access http_owner_access(struct http_request *req, const struct caller *caller)
{
    enum access verdict = http_access(req, caller, ROLE_ADMIN, "");
    bool is_lent = req->shown == ACCESS_OK && strcmp(req->token.name, TOKEN_OWN_NAME) != 0;

    return (verdict == ACCESS_OK && is_lent) || verdict == ACCESS_GROUP || verdict == ACCESS_ROLE ? ACCESS_OWNER : verdict;
}

bool access_needs_socket(const struct node *n, const struct caller *caller, struct MHD_Connection *c)
{
    return n->credentials != NULL && n->credentials->tls_only && caller->known && caller->from.ss_family != AF_UNIX &&
           header(c, "Authorization") == NULL && user_role(&caller->user, n->settings.dir, "") != ROLE_NONE;
}

bool access_was_revoked(const struct http_request *req)
{
    return req->shown == ACCESS_OK && tokens_are_revoked(req->node, req->token.name);
}

/* ---- Saying why not -------------------------------------------------------------------------------- */

static const struct refusal
{
    unsigned http;
    const char *code, *message;
} refusals[] = {
    [ACCESS_OTHER_SITE] = {MHD_HTTP_FORBIDDEN, "cross_origin",
                           "requests from another site's pages are not allowed"},
    [ACCESS_HOST] = {MHD_HTTP_FORBIDDEN, "unknown_host",
                     "this node does not know the name in the Host header: use an address, or add "
                     "the name with --http-names"},
    [ACCESS_PLAIN] = {MHD_HTTP_FORBIDDEN, "not_encrypted",
                      "this cluster requires encryption: use https and a token"},
    [ACCESS_TOKEN_MISSING] = {MHD_HTTP_UNAUTHORIZED, "token_needed",
                              "a token is required: send it as \"Authorization: Bearer TOKEN\" or "
                              "as a password; 'flotilla token' makes one. Users of the node's directory "
                              "need none on its socket " HTTP_SOCKET_FILE},
    [ACCESS_TOKEN_BAD] = {MHD_HTTP_UNAUTHORIZED, "token_unknown",
                          "that token was not made for this cluster, or the "
                          "cluster's secret was replaced"},
    [ACCESS_TOKEN_OLD] = {MHD_HTTP_UNAUTHORIZED, "token_expired",
                          "that token has expired: make one with 'flotilla token'. If it is new, or the command made it "
                          "itself, compare the clocks of that machine and this node"},
    [ACCESS_TOKEN_REVOKED] = {MHD_HTTP_UNAUTHORIZED, "token_revoked",
                              "that token was revoked, like all tokens of that name: make "
                              "one with another name"},
    [ACCESS_TOKEN_EXPOSED] = {MHD_HTTP_UNAUTHORIZED, "token_not_recorded",
                              "a member was removed or replaced, so the cluster accepts only the tokens that it has "
                              "recorded, and commands on its members: run this on a member, or make a token there. "
                              "A removed machine can join again only with an empty directory"},
    [ACCESS_ROLE] = {MHD_HTTP_FORBIDDEN, "role_too_low",
                     "that token's role does not allow this request; "
                     "doc/reference/security.md lists the roles"},
    [ACCESS_LIMITED] = {MHD_HTTP_FORBIDDEN, "token_limited",
                        "that token is limited to some databases, which GET /_db lists, and this request is "
                        "about another one or about the whole node"},
    [ACCESS_OWNER] = {MHD_HTTP_FORBIDDEN, "not_permitted",
                      "no token allows this: run 'flotilla' on a node, as root or the owner of its directory, "
                      "and without FLOTILLA_TOKEN"},
    [ACCESS_GROUP] = {MHD_HTTP_FORBIDDEN, "not_permitted",
                      "this needs root, the owner of the node's directory, or an "
                      "admin token; the directory's group may only read and write "
                      "databases, as their file modes allow"},
    [ACCESS_USER] = {MHD_HTTP_FORBIDDEN, "not_permitted",
                     "without a certificate this node answers only root, and the owner and the "
                     "group of its directory: ask as one of them, or give the node a certificate "
                     "and send a token"},
};

enum MHD_Result http_refuse(struct http_request *req)
{
    static const struct http_header challenge[] = {
        {MHD_HTTP_HEADER_WWW_AUTHENTICATE, "Basic realm=\"flotilla\", charset=\"UTF-8\""},
        {NULL, NULL}};
    const struct refusal *r = &refusals[req->refused];
    json_t *v = status_error_json(r->code, r->message, NULL);

    if (req->refused == ACCESS_LIMITED) { /* --node looks for this in the answer to /status */
        json_object_set_new(v, "node_id", json_integer(req->node->settings.id));
    }
    return http_reply_problem(req, r->http, v, r->http == MHD_HTTP_UNAUTHORIZED ? challenge : NULL);
}
