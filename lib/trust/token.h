/* Tokens: what lets somebody use a node's HTTP port, and for what.
 *
 *   monitor.prometheus.0-n7Qx….Kx3…        ROLE.NAME.DAY-NONCE.PROOF
 *   write.acme.0-hTd2….KmFjbWUvCg.9fQ…     ROLE.NAME.DAY-NONCE.SCOPE.PROOF
 *
 * DAY: the last on which it is good, counted from 1970; 0: it does not end. PROOF: 43
 * characters, made with the cluster's secret, so every node can check a token that it never saw.
 *
 * NONCE: h if the token has access to the history, else n, and then random characters, so that a removed machine
 * cannot make the same token again. Tokens of 0.5.0 and those that nodes make for themselves lack "-NONCE", and have
 * that access.
 *
 * SCOPE: the text of scope.h in base64url. The proof covers it. */
#ifndef FLOTILLA_TOKEN_H
#define FLOTILLA_TOKEN_H

#include <stdint.h>

#include "lib/trust/scope.h"
#include "lib/trust/secret.h"

#define TOKEN_NAME_MAX (REVOKED_BYTES - 1)
#define TOKEN_BYTES 1024 /* more than the longest, with its NUL */
#define TOKEN_NONCE_CHARS 22
#define TOKEN_HASH_BYTES 33
#define TOKEN_OWN_NAME "flotilla" /* of the tokens that the command makes for itself */
#define TOKEN_GROUP_NAME "flotilla-group" /* names the token that a node keeps for its directory's group */

/* Each may do what those before it may. */
enum role { ROLE_NONE, ROLE_MONITOR, ROLE_READ, ROLE_WRITE, ROLE_ADMIN };

extern const char *const role_names[5];

/* -1: none of that name. */
int role_of_name(const char *name);

struct token
{
    enum role role;
    char name[TOKEN_NAME_MAX + 1];
    uint32_t last_day;
    unsigned secret; /* from token_check: which of the secrets it was made with */
    struct scope scope; /* limited only for the roles read and write */
    char nonce[TOKEN_NONCE_CHARS + 1]; /* "": it has none */
};

void token_add_nonce(struct token *t, bool has_history);

/* May it read what was erased before it was made? */
static inline bool token_has_history(const struct token *t)
{
    return t->nonce[0] != 'n' || t->role == ROLE_ADMIN;
}

/* What the cluster records of a token or an invitation, in hex. */
void token_hash(const char *text, char out[TOKEN_HASH_BYTES]);

/* Letters, digits, '-' and '_'. */
bool token_name_valid(const char *name);

/* Copy a token without the white space around it. False: it is too long, and was cut. */
bool token_trim(const char *text, char out[TOKEN_BYTES]);

/* Does it claim to be limited? For clients, which cannot check it. */
bool token_looks_limited(const char *text);

/* Does the certificate, or the authority, list that name as revoked? See also denylist.h. */
bool token_is_revoked(const struct secrets *s, const char *name);

/* FLO_INVALID: not such a name, a role that needs no token, or one that cannot be limited. */
int token_make(const struct secrets *s, const struct token *t, char out[TOKEN_BYTES]);

/* FLO_OK; FLO_TIMEOUT: it was good until t->last_day; FLO_LOST: it was revoked; FLO_IDENTITY: no
 * token of this cluster. now: seconds since 1970. */
int token_check(const struct secrets *s, const char *text, int64_t now, struct token *t);

#endif
