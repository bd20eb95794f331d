/* See s3_signature.h. */
#include "lib/archive/s3_signature.h"

#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define ALGORITHM "AWS4-HMAC-SHA256"
#define HASH_BYTES crypto_hash_sha256_BYTES
#define HEX_BYTES (2 * HASH_BYTES + 1)
#define NAMES_BYTES 256

/* The hash of the "canonical request", and the names of its headers with ";" between them. */
static bool hash_request(const struct s3_signed *r, char hex[HEX_BYTES], char names[NAMES_BYTES])
{
    int path = (int)strcspn(r->target, "?");
    uint8_t hash[HASH_BYTES];
    char *text = NULL;
    size_t n;
    FILE *f = open_memstream(&text, &n);

    if (f == NULL) {
        return false;
    }
    fprintf(f, "%s\n%.*s\n%s\n", r->method, path, r->target,
            r->target[path] == '?' ? r->target + path + 1 : "");
    names[0] = '\0';
    for (size_t i = 0; i < sizeof r->headers / sizeof *r->headers; i++) {
        const char *header = r->headers[i];

        if (header != NULL) {
            int name = (int)strcspn(header, ":");
            size_t used = strlen(names);

            fprintf(f, "%.*s:%s\n", name, header, header + name + 2);
            snprintf(names + used, NAMES_BYTES - used, "%s%.*s", used > 0 ? ";" : "", name, header);
        }
    }
    fprintf(f, "\n%s\n%s", names, r->body_hash);
    if (fclose(f) != 0 || text == NULL) {
        free(text);
        return false;
    }
    crypto_hash_sha256(hash, (const uint8_t *)text, n);
    sodium_bin2hex(hex, HEX_BYTES, hash, sizeof hash);
    free(text);
    return true;
}

/* out may be the key. */
static void hmac(const void *key, size_t key_bytes, const char *text, uint8_t out[HASH_BYTES])
{
    crypto_auth_hmacsha256_state state;

    crypto_auth_hmacsha256_init(&state, key, key_bytes);
    crypto_auth_hmacsha256_update(&state, (const uint8_t *)text, strlen(text));
    crypto_auth_hmacsha256_final(&state, out);
}

char *s3_authorization(const struct s3_signed *r, const struct archive_keys *keys)
{
    char secret[sizeof keys->secret + 4], day[9], region[65], scope[128], text[256];
    char hex[HEX_BYTES], names[NAMES_BYTES], *header;
    uint8_t key[HASH_BYTES];

    if (!hash_request(r, hex, names)) {
        return NULL;
    }
    snprintf(day, sizeof day, "%.8s", r->time);
    snprintf(region, sizeof region, "%.64s", r->region);
    snprintf(scope, sizeof scope, "%s/%s/s3/aws4_request", day, region);
    snprintf(text, sizeof text, ALGORITHM "\n%.16s\n%s\n%s", r->time, scope, hex);

    snprintf(secret, sizeof secret, "AWS4%s", keys->secret);
    hmac(secret, strlen(secret), day, key);
    sodium_memzero(secret, sizeof secret);
    hmac(key, sizeof key, region, key);
    hmac(key, sizeof key, "s3", key);
    hmac(key, sizeof key, "aws4_request", key);
    hmac(key, sizeof key, text, key);
    sodium_bin2hex(hex, sizeof hex, key, sizeof key);

    if (asprintf(&header,
                 "Authorization: " ALGORITHM " Credential=%s/%s, SignedHeaders=%s, Signature=%s",
                 keys->id, scope, names, hex) < 0) {
        return NULL;
    }
    return header;
}
