/* Whether a request is encrypted, whom the command trusts, and which token it shows.
 *
 * The token is the one in FLOTILLA_TOKEN, or is made on the spot from a file with the cluster's
 * secret. The same file, or FLOTILLA_CACERT, says who signs for the cluster. A token is never sent
 * in plain text.
 *
 * All is decided before a node is asked, so nobody on the network has a say. A node's address, its
 * `base`, is HOST:PORT or a URL. The first line that applies counts:
 *
 *   the user gave a URL                                       as the URL says
 *   loopback, and the cluster's directory shows it is open    plain text
 *   an authority is known                                     TLS, or failure
 *   a token is given, but no authority                        failure
 *   there is a certificate that the user may not read         plain text, to this machine only;
 *                                                             but see login_only_monitors
 *   nothing is known                                          plain text
 *
 * A request without a token goes through the node's socket, once that is known (local_socket.h). */
#ifndef FLOTILLA_CLI_LOGIN_H
#define FLOTILLA_CLI_LOGIN_H

#include <curl/curl.h>
#include <jansson.h>

/* Before login_find: look at this authority first. The caller trusts it; path is borrowed. */
void login_prefer(const char *path);

/* Before login_find: the command needs only the role monitor. The group of a node's directory then
 * asks other machines with TLS and the token that the node keeps for it. */
void login_only_monitors(void);
bool login_is_for_monitor(void);

/* Before the first request; later calls change nothing. home: the directory of the cluster or of
 * one of its nodes, NULL if none is known; option: see trusted.h. CLI_OK, or CLI_USAGE after a
 * complaint. */
int login_find(const char *home, const char *option);

/* Instead of login_find, for a machine that sets itself up: trust the certificates in that PEM text, and
 * show that token. With a NULL token, one is made from the text's secret. It is signed with the node key in dir. */
void login_use(const char *pem, const char *token, const char *dir);

/* After login_find: the certificates of the authorities, as PEM; NULL: none is known. */
const char *login_authorities(void);

/* After it: is the token limited to some databases? Nodes then refuse to tell their status. */
bool login_is_limited(void);

/* Before each request. Returns what to put before base: "https://", "http://", or "" if it is a URL. */
const char *login_prepare(CURL *c, const char *base);

/* The base for an address that the node at `from` has named: no less protected than that one.
 * Malloc'd; NULL if the address is NULL, or is not HOST:PORT. */
char *login_follow(const char *from, const char *address);

/* If a request failed for one of the reasons above: the cause, and what to do; malloc'd.
 * Else NULL. error: curl's words. */
char *login_explain(CURLcode rc, const char *error);

/* Does this answer say that a removal has ended this machine's rights? */
bool login_is_shut_out(json_t *answer);

/* What to do if a node has refused with this error code; NULL: the node's message is enough. */
const char *login_advice(const char *code);

#endif
