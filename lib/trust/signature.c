/* See signature.h. */
#include "lib/trust/signature.h"

#include <gnutls/abstract.h>
#include <sodium.h>
#include <stdio.h>
#include <string.h>

#include "lib/trust/issue.h"
#include "lib/trust/pem.h"

#define VARIANT sodium_base64_VARIANT_URLSAFE_NO_PADDING
#define RAW_MAX 80 /* ECDSA's, with P-256 */

static bool decode_key(const char *text, size_t n, uint8_t key[crypto_sign_SEEDBYTES])
{
    size_t got = 0;

    static_assert(crypto_sign_SEEDBYTES == crypto_sign_PUBLICKEYBYTES);
    return sodium_base642bin(key, crypto_sign_SEEDBYTES, text, n, "\r\n", &got, nullptr, VARIANT) == 0 &&
           got == crypto_sign_SEEDBYTES;
}

static void print(const char *signer, const uint8_t *raw, size_t n, char out[SIGNATURE_BYTES])
{
    size_t at = (size_t)snprintf(out, SIGNATURE_BYTES, "%s.", signer);

    sodium_bin2base64(out + at, SIGNATURE_BYTES - at, raw, n, VARIANT);
}

const char *signature_message(const char *text, const char *host, char out[SIGNED_BYTES])
{
    size_t n = strlen(host += host[0] == '[');

    snprintf(out, SIGNED_BYTES, "%s %.*s", text, (int)(n - (n > 0 && strchr(".]", host[n - 1]) != nullptr)), host);
    return out;
}

void node_key_make(char text[NODE_KEY_BYTES])
{
    uint8_t seed[crypto_sign_SEEDBYTES];

    randombytes_buf(seed, sizeof seed);
    sodium_bin2base64(text, NODE_KEY_BYTES, seed, sizeof seed, VARIANT);
    memcpy(text + strlen(text), "\n", 2);
    sodium_memzero(seed, sizeof seed);
}

static bool sign_as_authority(const char *authorities, const char *message, char out[SIGNATURE_BYTES])
{
    gnutls_datum_t pem = pem_next(&authorities, PEM_KEY), data = datum(message), raw = {};
    gnutls_privkey_t key = nullptr;
    bool ok = gnutls_privkey_init(&key) == 0 && gnutls_privkey_import_x509_raw(key, &pem, GNUTLS_X509_FMT_PEM, nullptr, 0) == 0 &&
              gnutls_privkey_sign_data2(key, GNUTLS_SIGN_ECDSA_SHA256, 0, &data, &raw) == 0 && raw.size <= RAW_MAX;

    if (ok) {
        print(SIGNER_AUTHORITY, raw.data, raw.size, out);
    }
    gnutls_free(raw.data);
    gnutls_privkey_deinit(key);
    return ok;
}

bool signature_make(const char *key, const char *message, char out[SIGNATURE_BYTES])
{
    uint8_t seed[crypto_sign_SEEDBYTES], public[crypto_sign_PUBLICKEYBYTES], secret[crypto_sign_SECRETKEYBYTES];
    uint8_t raw[crypto_sign_BYTES];
    char signer[NODE_KEY_BYTES];

    out[0] = '\0';
    if (!decode_key(key, strlen(key), seed)) {
        return issue_is_authority(key) && sign_as_authority(key, message, out);
    }
    crypto_sign_seed_keypair(public, secret, seed);
    crypto_sign_detached(raw, nullptr, (const uint8_t *)message, strlen(message), secret);
    print(sodium_bin2base64(signer, sizeof signer, public, sizeof public, VARIANT), raw, sizeof raw, out);
    sodium_memzero(seed, sizeof seed);
    sodium_memzero(secret, sizeof secret);
    return true;
}

static bool is_of_authority(const gnutls_datum_t *raw, const char *message, const char *authorities)
{
    gnutls_datum_t pem, data = datum(message);
    bool ok = false;

    while (!ok && (pem = pem_next(&authorities, PEM_CERTIFICATE)).size > 0) {
        gnutls_pubkey_t key = nullptr;

        ok = gnutls_pubkey_init(&key) == 0 && gnutls_pubkey_import_x509_raw(key, &pem, GNUTLS_X509_FMT_PEM, 0) == 0 &&
             gnutls_pubkey_verify_data2(key, GNUTLS_SIGN_ECDSA_SHA256, 0, &data, raw) >= 0;
        gnutls_pubkey_deinit(key);
    }
    return ok;
}

bool signature_check(const char *signature, const char *message, const char *authorities, char signer[NODE_KEY_BYTES])
{
    const char *dot = strchr(signature, '.');
    uint8_t raw[RAW_MAX], public[crypto_sign_PUBLICKEYBYTES];
    size_t n = 0;

    signer[0] = '\0';
    if (dot == nullptr || sodium_base642bin(raw, sizeof raw, dot + 1, strlen(dot + 1), nullptr, &n, nullptr, VARIANT) != 0) {
        return false;
    }
    if (strncmp(signature, SIGNER_AUTHORITY ".", sizeof SIGNER_AUTHORITY) == 0) {
        if (is_of_authority(&(gnutls_datum_t){raw, (unsigned)n}, message, authorities)) {
            memcpy(signer, SIGNER_AUTHORITY, sizeof SIGNER_AUTHORITY);
        }
    } else if (decode_key(signature, (size_t)(dot - signature), public) && n == crypto_sign_BYTES &&
               crypto_sign_verify_detached(raw, (const uint8_t *)message, strlen(message), public) == 0) {
        sodium_bin2base64(signer, NODE_KEY_BYTES, public, sizeof public, VARIANT);
    }
    return signer[0] != '\0';
}
