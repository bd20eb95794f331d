/* See renew.h. */
#include "lib/trust/renew.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include <gnutls/x509.h>
#include <sodium.h>

#include "lib/base/error.h"
#include "lib/trust/issue.h"
#include "lib/trust/pem.h"
#include "lib/trust/token.h"

#define DAY_S 86400
#define NAMES_MAX 32
#define NAME_BYTES 256

struct names
{
    size_t n;
    char list[NAMES_MAX][NAME_BYTES];
};

static bool has_name(const struct names *names, const char *name)
{
    for (size_t i = 0; i < names->n; i++) {
        if (strcasecmp(names->list[i], name) == 0) {
            return true;
        }
    }
    return false;
}

static void add_name(struct names *names, char name[NAME_BYTES])
{
    struct in6_addr ip;

    if (inet_pton(AF_INET6, name, &ip) == 1) { /* an address has many spellings */
        inet_ntop(AF_INET6, &ip, name, NAME_BYTES);
    }
    if (names->n < NAMES_MAX && issue_name_valid(name) && !has_name(names, name)) {
        memcpy(names->list[names->n++], name, NAME_BYTES);
    }
}

static void add_wanted(struct names *names, const char *list)
{
    while (*list != '\0') {
        size_t n = strcspn(list, ", ");
        char name[NAME_BYTES] = "";

        snprintf(name, sizeof name, "%.*s", (int)n, list);
        add_name(names, name);
        list += n + (list[n] != '\0');
    }
}

static void add_certified(struct names *names, gnutls_x509_crt_t certificate)
{
    for (unsigned i = 0; i < NAMES_MAX; i++) {
        char value[NAME_BYTES] = "", address[NAME_BYTES] = "";
        size_t n = sizeof value - 1;
        int type = gnutls_x509_crt_get_subject_alt_name(certificate, i, value, &n, NULL);

        if (type == GNUTLS_SAN_IPADDRESS) {
            inet_ntop(n == 4 ? AF_INET : AF_INET6, value, address, sizeof address);
            add_name(names, address);
        } else if (type == GNUTLS_SAN_DNSNAME) {
            add_name(names, value);
        } else if (type < 0) {
            return;
        }
    }
}

/* The first certificate in a bundle's text; NULL: out of memory. */
static gnutls_x509_crt_t import(const char *pem)
{
    gnutls_datum_t block = pem_next(&pem, PEM_CERTIFICATE);
    gnutls_x509_crt_t certificate = NULL;

    if (gnutls_x509_crt_init(&certificate) != 0) {
        return NULL;
    }
    if (gnutls_x509_crt_import(certificate, &block, GNUTLS_X509_FMT_PEM) != 0) {
        gnutls_x509_crt_deinit(certificate);
        return NULL;
    }
    return certificate;
}

bool renew_authority_fits(const struct bundle *b, const char *authority)
{
    struct secrets s;
    bool fits = pem_secrets(authority, &s) == FLO_OK && s.n == b->secrets.n &&
                sodium_memcmp(s.bytes, b->secrets.bytes, (size_t)s.n * SECRET_BYTES) == 0;

    for (unsigned i = 0; fits && i < b->secrets.n_revoked; i++) {
        fits = token_is_revoked(&s, b->secrets.revoked[i]);
    }
    sodium_memzero(&s, sizeof s);
    return fits;
}

/* A certificate that is not valid yet was signed while the clock was ahead. Outside the authority's
 * own lifetime, the clock is wrong now or a new certificate would not help. */
bool renew_is_due(const struct bundle *b, const char *wanted, int64_t now)
{
    gnutls_x509_crt_t own = import(b->certificate), signer = import(b->authorities);
    struct names has = {0}, needs = {0};
    bool is_due = false;

    if (own != NULL && signer != NULL && now >= gnutls_x509_crt_get_activation_time(signer) &&
        now < gnutls_x509_crt_get_expiration_time(signer)) {
        is_due = now < gnutls_x509_crt_get_activation_time(own) ||
                 now + (int64_t)RENEW_DAYS * DAY_S > gnutls_x509_crt_get_expiration_time(own);
        add_certified(&has, own);
        add_wanted(&needs, wanted);
    }
    for (size_t i = 0; i < needs.n; i++) {
        is_due = is_due || !has_name(&has, needs.list[i]);
    }
    gnutls_x509_crt_deinit(own);
    gnutls_x509_crt_deinit(signer);
    return is_due;
}

int renew_bundle(const struct bundle *b, const char *authority, const char *wanted, char **text, char *why)
{
    gnutls_x509_crt_t own = import(b->certificate);
    struct names names = {0};
    const char *list[NAMES_MAX];

    if (own == NULL) {
        snprintf(why, BUNDLE_WHY_BYTES, "%s", flo_strerror(FLO_NOMEM));
        return FLO_NOMEM;
    }
    add_wanted(&names, wanted);
    add_certified(&names, own);
    gnutls_x509_crt_deinit(own);
    for (size_t i = 0; i < names.n; i++) {
        list[i] = names.list[i];
    }
    return issue_bundle(authority, &(struct issue_node){.node = b->node, .names = list, .n_names = names.n},
                        text, why);
}
