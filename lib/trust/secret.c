/* Keys from a cluster's secret; see secret.h. */
#include "lib/trust/secret.h"

#include <sodium.h>
#include <string.h>

#include "lib/base/buf.h"

static_assert(SECRET_BYTES == crypto_kdf_KEYBYTES && SECRET_BYTES == crypto_auth_KEYBYTES,
               "libsodium's keys are as long");

enum purpose { FOR_TOKENS = 1, FOR_GUESTS = 2, FOR_INVITATIONS = 3, FOR_FINGERPRINT = 4 };

static void derive(const uint8_t *secret, enum purpose purpose, uint8_t *key)
{
    crypto_kdf_derive_from_key(key, SECRET_BYTES, purpose, "flotilla", secret);
}

void secret_for_tokens(const uint8_t secret[SECRET_BYTES], uint8_t key[SECRET_BYTES])
{
    derive(secret, FOR_TOKENS, key);
}

void secret_for_invitations(const uint8_t secret[SECRET_BYTES], uint8_t key[SECRET_BYTES])
{
    derive(secret, FOR_INVITATIONS, key);
}

uint64_t secret_fingerprint(const uint8_t secret[SECRET_BYTES])
{
    uint8_t bytes[SECRET_BYTES];

    derive(secret, FOR_FINGERPRINT, bytes);
    return load_u64(bytes) | 1;
}

void secret_for_guests(const uint8_t secret[SECRET_BYTES], uint32_t node, uint64_t identity,
                       uint8_t key[SECRET_BYTES])
{
    uint8_t all[SECRET_BYTES], name[12];

    derive(secret, FOR_GUESTS, all);
    store_u32(name, node);
    store_u64(name + 4, identity);
    crypto_generichash(key, SECRET_BYTES, name, sizeof name, all, sizeof all);
    sodium_memzero(all, sizeof all);
}

void secret_for_database(const uint8_t all[SECRET_BYTES], const char *database,
                         uint8_t key[SECRET_BYTES])
{
    crypto_generichash_state state;

    /* The prefix keeps it apart from the proofs that are made with the same key. */
    crypto_generichash_init(&state, all, SECRET_BYTES, SECRET_BYTES);
    crypto_generichash_update(&state, (const uint8_t *)"database ", 9);
    crypto_generichash_update(&state, (const uint8_t *)database, strlen(database));
    crypto_generichash_final(&state, key, SECRET_BYTES);
    sodium_memzero(&state, sizeof state);
}
