/* Blocks of a PEM file (RFC 7468), one after the other. */
#ifndef FLOTILLA_PEM_H
#define FLOTILLA_PEM_H

#include <gnutls/gnutls.h>
#include <string.h>

#include "lib/trust/secret.h"

#define PEM_CERTIFICATE "CERTIFICATE"
#define PEM_KEY "PRIVATE KEY"
#define PEM_SECRET "FLOTILLA SECRET"

/* The next block with that label from *at on, which moves behind it; size 0: none. Points
 * into the text. */
gnutls_datum_t pem_next(const char **at, const char *label);

/* Stands between the blocks, in a line of its own, before the name of a token. */
#define PEM_REVOKED "revoked-token "

/* All the secrets in it, and the names of revoked tokens. FLO_CORRUPT: none, more than there may
 * be, or a damaged one. */
int pem_secrets(const char *text, struct secrets *s);

/* Malloc'd; NULL: out of memory. */
char *pem_print_secret(const uint8_t secret[SECRET_BYTES]);

static inline gnutls_datum_t datum(const char *text)
{
    return (gnutls_datum_t){(unsigned char *)text, (unsigned)strlen(text)};
}

#endif
