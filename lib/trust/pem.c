/* Blocks of a PEM file; see pem.h. */
#include "lib/trust/pem.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <sodium.h>

#include "lib/base/error.h"

gnutls_datum_t pem_next(const char **at, const char *label)
{
    gnutls_datum_t none = {NULL, 0};
    char begin[64], end[64];
    const char *from, *to;

    snprintf(begin, sizeof begin, "-----BEGIN %s-----", label);
    snprintf(end, sizeof end, "-----END %s-----", label);
    from = strstr(*at, begin);
    to = from != NULL ? strstr(from, end) : NULL;
    if (to == NULL) {
        return none;
    }
    to += strlen(end);
    to += strspn(to, " \t\r");
    to += *to == '\n';
    *at = to;
    return (gnutls_datum_t){(unsigned char *)from, (unsigned)(to - from)};
}

static int read_revoked(const char *text, struct secrets *s)
{
    for (const char *p = text; (p = strstr(p, "\n" PEM_REVOKED)) != NULL;) {
        size_t n;

        p += sizeof "\n" PEM_REVOKED - 1;
        n = strcspn(p, " \t\r\n");
        if (s->n_revoked == REVOKED_MAX || n == 0 || n >= REVOKED_BYTES) {
            return FLO_CORRUPT;
        }
        memcpy(s->revoked[s->n_revoked], p, n);
        s->revoked[s->n_revoked++][n] = '\0';
    }
    return strstr(text, "\r" PEM_REVOKED) == NULL ? FLO_OK : FLO_CORRUPT; /* or that token would be valid again */
}

int pem_secrets(const char *text, struct secrets *s)
{
    const char *all = text;
    struct secrets found = {0};
    gnutls_datum_t block;
    int rc = FLO_OK;

    while (rc == FLO_OK && (block = pem_next(&text, PEM_SECRET)).size > 0) {
        gnutls_datum_t bytes = {NULL, 0};

        if (found.n == SECRETS_MAX ||
            gnutls_pem_base64_decode2(PEM_SECRET, &block, &bytes) != 0 ||
            bytes.size != SECRET_BYTES) {
            rc = FLO_CORRUPT;
        } else {
            memcpy(found.bytes[found.n++], bytes.data, SECRET_BYTES);
        }
        if (bytes.data != NULL) {
            sodium_memzero(bytes.data, bytes.size);
            gnutls_free(bytes.data);
        }
    }
    if (rc != FLO_OK || found.n == 0 || read_revoked(all, &found) != FLO_OK) {
        return FLO_CORRUPT;
    }
    *s = found;
    return FLO_OK;
}

char *pem_print_secret(const uint8_t secret[SECRET_BYTES])
{
    gnutls_datum_t in = {(unsigned char *)secret, SECRET_BYTES}, out = {NULL, 0};
    char *text = NULL;

    if (gnutls_pem_base64_encode2(PEM_SECRET, &in, &out) == 0) {
        text = strndup((const char *)out.data, out.size);
        gnutls_free(out.data);
    }
    return text;
}
