/* What all nodes of a cluster know and nobody else: random bytes, of which the keys for
 * tokens (lib/trust/token.h) and for guests (lib/wire/secure.h) are derived. */
#ifndef FLOTILLA_SECRET_H
#define FLOTILLA_SECRET_H

#include <stdint.h>

#define SECRET_BYTES 32
#define SECRETS_MAX 2
#define REVOKED_MAX 64
#define REVOKED_BYTES 33 /* a token's name, with its NUL */

/* The first is used, the others are accepted too. */
struct secrets
{
    unsigned n;
    uint8_t bytes[SECRETS_MAX][SECRET_BYTES];
    unsigned n_revoked; /* names of tokens that are good no more */
    char revoked[REVOKED_MAX][REVOKED_BYTES];
};

void secret_for_tokens(const uint8_t secret[SECRET_BYTES], uint8_t key[SECRET_BYTES]);
void secret_for_invitations(const uint8_t secret[SECRET_BYTES], uint8_t key[SECRET_BYTES]);

/* Tells secrets apart, and so the authorities that they come with. It need not be kept secret. Never 0. */
uint64_t secret_fingerprint(const uint8_t secret[SECRET_BYTES]);

/* The key of whoever may use the directory of that node with that identity. */
void secret_for_guests(const uint8_t secret[SECRET_BYTES], uint32_t node, uint64_t identity,
                       uint8_t key[SECRET_BYTES]);

/* The key of whoever may write one database there; all: secret_for_guests(). */
void secret_for_database(const uint8_t all[SECRET_BYTES], const char *database,
                         uint8_t key[SECRET_BYTES]);

#endif
