/* An invitation: what a new machine needs to find a cluster, to trust it, and to be trusted by it.
 * Its text is "flo1_" and these bytes in base64url:
 *
 *   +-----------+---+---------+---------+----------+------------+
 *   | addresses | 0 | id (4)  | end (8) | pin (32) | proof (32) |
 *   +-----------+---+---------+---------+----------+------------+
 *
 * addresses   of the members' HTTP ports, separated by commas
 * id          random; it gives the name under which the invitation is revoked (denylist.h)
 * end         seconds since 1970
 * pin         SHA-256 of the authority's certificate
 * proof       HMAC-SHA-256 of all bytes before it, with a key derived from the cluster's secret
 *
 * It is well-formed if and only if it has exactly these parts, and the addresses consist of
 * ADDRESS_CHARACTERS and commas. Every node can check any invitation. How many machines it admits is in the
 * registry (daemon/members/tokens.h). */
#ifndef FLOTILLA_INVITATION_H
#define FLOTILLA_INVITATION_H

#include <stdint.h>

#include "lib/trust/secret.h"

#define INVITATION_PREFIX "flo1_"
#define INVITATION_NAME_PREFIX "invite-"
#define INVITATION_BYTES 1024 /* more than the longest text, with its NUL */
#define INVITATION_ADDRESSES_MAX 600
#define INVITATION_HASH_BYTES 32
#define ADDRESS_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.:[]"

struct invitation
{
    char addresses[INVITATION_ADDRESSES_MAX + 1];
    char name[REVOKED_BYTES];
    int64_t end;
    uint8_t pin[INVITATION_HASH_BYTES];
};

/* The caller sets i->addresses and i->end; this sets the rest. authority: the text of issue.h.
 * FLO_CORRUPT: it is no such text; FLO_INVALID: the addresses are not well-formed. */
int invitation_make(struct invitation *i, const char *authority, char text[INVITATION_BYTES]);

/* For the invited machine, which cannot check the proof. False: the text is not well-formed. */
bool invitation_parse(struct invitation *i, const char *text);

/* FLO_IDENTITY: it was not made with this secret. Otherwise *i is set, and the result is FLO_OK or,
 * after its end, FLO_TIMEOUT. */
int invitation_check(struct invitation *i, const char *text, const uint8_t secret[SECRET_BYTES], int64_t now);

/* The pinned certificate among those in the PEM text, and nothing else of it; malloc'd. NULL: none. */
char *invitation_pinned(const struct invitation *i, const char *pem);

#endif
