/* See invitation.h. */
#include "lib/trust/invitation.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include <gnutls/gnutls.h>
#include <gnutls/crypto.h>
#include <sodium.h>

#include "lib/base/buf.h"
#include "lib/base/error.h"
#include "lib/trust/bundle.h"
#include "lib/trust/pem.h"

#define VARIANT sodium_base64_VARIANT_URLSAFE_NO_PADDING
#define PREFIX_BYTES (sizeof INVITATION_PREFIX - 1)

/* Offsets from the end of the addresses. */
enum { AT_ID = 1, AT_END = 5, AT_PIN = 13, AT_PROOF = 45, TAIL_BYTES = 77 };

#define RAW_BYTES (INVITATION_ADDRESSES_MAX + TAIL_BYTES)

static_assert(PREFIX_BYTES + RAW_BYTES * 4 / 3 + 2 < INVITATION_BYTES, "the longest invitation fits");

static bool prove(const uint8_t secret[SECRET_BYTES], const uint8_t *raw, size_t n,
                  uint8_t proof[INVITATION_HASH_BYTES])
{
    uint8_t key[SECRET_BYTES];
    int rv;

    secret_for_invitations(secret, key);
    rv = gnutls_hmac_fast(GNUTLS_MAC_SHA256, key, sizeof key, raw, n, proof);
    sodium_memzero(key, sizeof key);
    return rv == 0;
}

static bool decode(struct invitation *i, const char *text, uint8_t raw[RAW_BYTES])
{
    size_t n = 0;

    if (strncmp(text, INVITATION_PREFIX, PREFIX_BYTES) != 0 ||
        sodium_base642bin(raw, RAW_BYTES, text + PREFIX_BYTES, strlen(text + PREFIX_BYTES), NULL, &n, NULL,
                          VARIANT) != 0 ||
        n <= TAIL_BYTES) {
        return false;
    }
    n -= TAIL_BYTES;
    if (raw[n] != '\0' || strspn((const char *)raw, ADDRESS_CHARACTERS ",") != n) {
        return false;
    }
    memcpy(i->addresses, raw, n + 1);
    snprintf(i->name, sizeof i->name, INVITATION_NAME_PREFIX "%08" PRIx32, load_u32(raw + n + AT_ID));
    i->end = (int64_t)load_u64(raw + n + AT_END);
    memcpy(i->pin, raw + n + AT_PIN, sizeof i->pin);
    return true;
}

bool invitation_parse(struct invitation *i, const char *text)
{
    uint8_t raw[RAW_BYTES];

    return decode(i, text, raw);
}

int invitation_make(struct invitation *i, const char *authority, char text[INVITATION_BYTES])
{
    size_t n = strlen(i->addresses);
    uint8_t raw[RAW_BYTES];
    struct secrets s;
    bool ok;

    memcpy(raw, i->addresses, n + 1);
    store_u32(raw + n + AT_ID, randombytes_random());
    store_u64(raw + n + AT_END, (uint64_t)i->end);
    ok = pem_secrets(authority, &s) == FLO_OK &&
         certificate_fingerprint(authority, raw + n + AT_PIN) &&
         prove(s.bytes[0], raw, n + AT_PROOF, raw + n + AT_PROOF);
    sodium_memzero(&s, sizeof s);
    if (!ok) {
        return FLO_CORRUPT;
    }
    memcpy(text, INVITATION_PREFIX, sizeof INVITATION_PREFIX);
    sodium_bin2base64(text + PREFIX_BYTES, INVITATION_BYTES - PREFIX_BYTES, raw, n + TAIL_BYTES, VARIANT);
    return invitation_parse(i, text) ? FLO_OK : FLO_INVALID;
}

int invitation_check(struct invitation *i, const char *text, const uint8_t secret[SECRET_BYTES], int64_t now)
{
    uint8_t raw[RAW_BYTES], proof[INVITATION_HASH_BYTES];
    struct invitation claimed;
    size_t n;

    if (!decode(&claimed, text, raw)) {
        return FLO_IDENTITY;
    }
    n = strlen(claimed.addresses) + AT_PROOF;
    if (!prove(secret, raw, n, proof) || gnutls_memcmp(proof, raw + n, sizeof proof) != 0) {
        return FLO_IDENTITY;
    }
    *i = claimed;
    return now > i->end ? FLO_TIMEOUT : FLO_OK;
}

/* The certificate is printed again from the bytes that were hashed. Another PEM reader might find a
 * second certificate in the stranger's text. */
char *invitation_pinned(const struct invitation *i, const char *pem)
{
    gnutls_datum_t block, der = {NULL, 0}, printed = {NULL, 0};
    uint8_t pin[INVITATION_HASH_BYTES];
    char *text = NULL;

    do {
        block = pem_next(&pem, PEM_CERTIFICATE);
    } while (block.size > 0 &&
             !(certificate_fingerprint((const char *)block.data, pin) && memcmp(pin, i->pin, sizeof pin) == 0));
    if (block.size > 0 && gnutls_pem_base64_decode2(PEM_CERTIFICATE, &block, &der) == 0 &&
        gnutls_pem_base64_encode2(PEM_CERTIFICATE, &der, &printed) == 0) {
        text = strndup((const char *)printed.data, printed.size);
    }
    gnutls_free(der.data);
    gnutls_free(printed.data);
    return text;
}
