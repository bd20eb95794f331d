/* A node that has a copy of the authority (issue.h) signs its own next certificate. It needs no other
 * node for that, so it also recovers from a certificate that expired while it was down.
 *
 * `wanted` lists the host names and addresses that the certificate should have, separated by commas
 * or blanks. Invalid ones are ignored. Thread-safe. */
#ifndef FLOTILLA_RENEW_H
#define FLOTILLA_RENEW_H

#include "lib/trust/bundle.h"

#define RENEW_DAYS 90 /* before the certificate expires */

/* False if a certificate from this authority would undo a rotation or a revocation that b has. */
bool renew_authority_fits(const struct bundle *b, const char *authority);

/* now: seconds since 1970. */
bool renew_is_due(const struct bundle *b, const char *wanted, int64_t now);

/* A bundle with a new key for the same node, for the wanted names and those that b has. As
 * issue_bundle. */
int renew_bundle(const struct bundle *b, const char *authority, const char *wanted, char **text, char *why);

#endif
