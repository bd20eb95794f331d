/* Making authorities and nodes' certificates; see issue.h. */
#include "lib/trust/issue.h"

#include <arpa/inet.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <gnutls/crypto.h>
#include <gnutls/x509.h>
#include <sodium.h>

#include "lib/base/error.h"
#include "lib/trust/bundle.h"
#include "lib/trust/pem.h"

#define DAY_S 86400
#define SINCE_S 3600 /* clocks differ */

static int fail(char *why, int rc, const char *what)
{
    snprintf(why, BUNDLE_WHY_BYTES, "%s", what);
    return rc;
}

static int fail_gnutls(char *why, int error)
{
    return fail(why, FLO_IO, gnutls_strerror(error));
}

void issue_forget(char *text)
{
    if (text != NULL) {
        sodium_memzero(text, strlen(text));
        free(text);
    }
}

/* ---- Certificates --------------------------------------------------------------------- */

struct pair
{
    gnutls_x509_crt_t certificate;
    gnutls_x509_privkey_t key;
};

static void pair_close(struct pair *p)
{
    if (p->certificate != NULL) {
        gnutls_x509_crt_deinit(p->certificate);
    }
    if (p->key != NULL) {
        gnutls_x509_privkey_deinit(p->key);
    }
}

/* The first of several failures counts. */
static void step(int *error, int result)
{
    *error = *error < 0 ? *error : result;
}

static int set_name(gnutls_x509_crt_t c, const char *oid, const char *value)
{
    return gnutls_x509_crt_set_dn_by_oid(c, oid, 0, value, (unsigned)strlen(value));
}

/* All but its uses and its signature. */
static int begin(struct pair *p, const char *cluster, const char *name, unsigned days)
{
    time_t now = time(NULL);
    unsigned char serial[16], id[20];
    size_t n = sizeof id;
    int error = 0;

    step(&error, gnutls_x509_crt_init(&p->certificate));
    step(&error, gnutls_x509_privkey_init(&p->key));
    if (error < 0) {
        return error;
    }
    step(&error, gnutls_x509_privkey_generate(p->key, GNUTLS_PK_ECDSA,
                                              GNUTLS_CURVE_TO_BITS(GNUTLS_ECC_CURVE_SECP256R1), 0));
    step(&error, gnutls_rnd(GNUTLS_RND_NONCE, serial, sizeof serial));
    serial[0] &= 0x7f; /* a positive number */
    step(&error, gnutls_x509_crt_set_version(p->certificate, 3));
    step(&error, gnutls_x509_crt_set_serial(p->certificate, serial, sizeof serial));
    step(&error, gnutls_x509_crt_set_key(p->certificate, p->key));
    step(&error, set_name(p->certificate, GNUTLS_OID_X520_ORGANIZATION_NAME, cluster));
    step(&error, set_name(p->certificate, GNUTLS_OID_X520_COMMON_NAME, name));
    step(&error, gnutls_x509_crt_set_activation_time(p->certificate, now - SINCE_S));
    step(&error, gnutls_x509_crt_set_expiration_time(p->certificate, now + (time_t)days * DAY_S));
    step(&error, gnutls_x509_crt_get_key_id(p->certificate, 0, id, &n));
    step(&error, gnutls_x509_crt_set_subject_key_id(p->certificate, id, n));
    return error;
}

/* The signer is named by its key: while it changes, two have the same name. */
static int sign(struct pair *p, const struct pair *by)
{
    unsigned char id[20];
    size_t n = sizeof id;
    int error = gnutls_x509_crt_get_subject_key_id(by->certificate, id, &n, NULL);

    step(&error, gnutls_x509_crt_set_authority_key_id(p->certificate, id, n));
    return error < 0 ? error : gnutls_x509_crt_sign2(p->certificate, by->certificate, by->key, GNUTLS_DIG_SHA256, 0);
}

/* Both as PEM, one behind the other. */
static char *print_pair(const struct pair *p, const char *between)
{
    gnutls_datum_t certificate = {NULL, 0}, key = {NULL, 0};
    char *text = NULL;

    if (gnutls_x509_crt_export2(p->certificate, GNUTLS_X509_FMT_PEM, &certificate) == 0 &&
        gnutls_x509_privkey_export2_pkcs8(p->key, GNUTLS_X509_FMT_PEM, NULL, GNUTLS_PKCS_PLAIN,
                                          &key) == 0 &&
        asprintf(&text, "%.*s%.*s%s", (int)certificate.size, certificate.data, (int)key.size,
                 key.data, between) < 0) {
        text = NULL;
    }
    if (key.data != NULL) {
        sodium_memzero(key.data, key.size);
    }
    gnutls_free(key.data);
    gnutls_free(certificate.data);
    return text;
}

/* ---- An authority ------------------------------------------------------------------------ */

static char *with_new_secret(const struct pair *p)
{
    uint8_t secret[SECRET_BYTES];
    char *printed, *text = NULL;

    randombytes_buf(secret, sizeof secret);
    printed = pem_print_secret(secret);
    sodium_memzero(secret, sizeof secret);
    if (printed != NULL) {
        text = print_pair(p, printed);
    }
    issue_forget(printed);
    return text;
}

int issue_authority(const char *cluster, char **text, char *why)
{
    struct pair p = {0};
    int error;

    if (cluster[0] == '\0' || strlen(cluster) > 63) {
        return fail(why, FLO_INVALID, "a cluster's name must have 1 to 63 bytes");
    }
    error = begin(&p, cluster, "authority", AUTHORITY_DAYS);
    step(&error, gnutls_x509_crt_set_basic_constraints(p.certificate, 1, 0));
    step(&error, gnutls_x509_crt_set_key_usage(p.certificate,
                                               GNUTLS_KEY_KEY_CERT_SIGN | GNUTLS_KEY_CRL_SIGN));
    step(&error, error < 0 ? error : sign(&p, &p));
    *text = error < 0 ? NULL : with_new_secret(&p);
    pair_close(&p);
    if (error < 0) {
        return fail_gnutls(why, error);
    }
    return *text != NULL ? FLO_OK : fail(why, FLO_NOMEM, "out of memory");
}

/* ---- A node --------------------------------------------------------------------------------- */

static bool read_signer(const char *authorities, struct pair *signer)
{
    const char *at = authorities, *for_key = authorities;
    gnutls_datum_t certificate = pem_next(&at, PEM_CERTIFICATE);
    gnutls_datum_t key = pem_next(&for_key, PEM_KEY);

    return certificate.size > 0 && key.size > 0 &&
           gnutls_x509_crt_init(&signer->certificate) == 0 &&
           gnutls_x509_privkey_init(&signer->key) == 0 &&
           gnutls_x509_crt_import(signer->certificate, &certificate, GNUTLS_X509_FMT_PEM) == 0 &&
           gnutls_x509_privkey_import2(signer->key, &key, GNUTLS_X509_FMT_PEM, NULL, 0) == 0;
}

static int add_name(gnutls_x509_crt_t c, const char *name)
{
    unsigned char ip[16];
    unsigned n = inet_pton(AF_INET, name, ip) == 1 ? 4 : inet_pton(AF_INET6, name, ip) == 1 ? 16 : 0;

    return n > 0 ? gnutls_x509_crt_set_subject_alt_name(c, GNUTLS_SAN_IPADDRESS, ip, n,
                                                        GNUTLS_FSAN_APPEND)
                 : gnutls_x509_crt_set_subject_alt_name(c, GNUTLS_SAN_DNSNAME, name,
                                                        (unsigned)strlen(name),
                                                        GNUTLS_FSAN_APPEND);
}

bool issue_name_valid(const char *s)
{
    size_t n = strspn(s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.:*");

    return n > 0 && n <= 253 && s[n] == '\0';
}

/* The node's certificate and key. 0, or GnuTLS's error. */
static int make_node(const struct pair *signer, const char *cluster, const struct issue_node *what,
                     struct pair *p)
{
    char name[32];
    int error;

    snprintf(name, sizeof name, "node %" PRIu32, what->node);
    error = begin(p, cluster, name, what->days != 0 ? what->days : CERTIFICATE_DAYS);
    for (size_t i = 0; i < what->n_names && error >= 0; i++) {
        step(&error, add_name(p->certificate, what->names[i]));
    }
    step(&error, gnutls_x509_crt_set_key_usage(p->certificate, GNUTLS_KEY_DIGITAL_SIGNATURE));
    step(&error, gnutls_x509_crt_set_key_purpose_oid(p->certificate, GNUTLS_KP_TLS_WWW_SERVER, 0));
    step(&error, gnutls_x509_crt_set_key_purpose_oid(p->certificate, GNUTLS_KP_TLS_WWW_CLIENT, 0));
    step(&error, error < 0 ? error : sign(p, signer));
    return error;
}

/* Append to text, which is owned, what is revoked according to from. */
static char *with_revoked(char *text, const char *from)
{
    while (text != NULL && (from = strstr(from, "\n" PEM_REVOKED)) != NULL) {
        char *more = NULL;

        from++;
        if (asprintf(&more, "%s%.*s\n", text, (int)strcspn(from, "\r\n"), from) < 0) {
            more = NULL;
        }
        issue_forget(text);
        text = more;
    }
    return text;
}

/* The authorities' certificates and secrets, without their keys, and what is revoked. */
static char *shared_parts(const char *authorities)
{
    static const char *const labels[] = {PEM_CERTIFICATE, PEM_SECRET};
    char *all = strdup("");

    for (unsigned i = 0; i < 2; i++) {
        const char *at = authorities;
        gnutls_datum_t block;

        while (all != NULL && (block = pem_next(&at, labels[i])).size > 0) {
            char *more = NULL;

            if (asprintf(&more, "%s%.*s", all, (int)block.size, block.data) < 0) {
                more = NULL;
            }
            issue_forget(all);
            all = more;
        }
    }
    return with_revoked(all, authorities);
}

static int check(const char *authorities, const struct issue_node *what, char *why)
{
    struct secrets s;

    if (pem_secrets(authorities, &s) != FLO_OK) {
        return fail(why, FLO_CORRUPT, "this is not a cluster's authority file");
    }
    sodium_memzero(&s, sizeof s);
    if (what->node < 1 || what->node > 65535) {
        return fail(why, FLO_INVALID, "a node number must be from 1 to 65535");
    }
    for (size_t i = 0; i < what->n_names; i++) {
        if (!issue_name_valid(what->names[i])) {
            snprintf(why, BUNDLE_WHY_BYTES, "\"%.100s\" is not a host name or an address",
                     what->names[i]);
            return FLO_INVALID;
        }
    }
    return FLO_OK;
}

int issue_cluster(const char *authorities, char cluster[64])
{
    struct pair signer = {0};
    bool found = read_signer(authorities, &signer) && certificate_cluster(signer.certificate, cluster);

    pair_close(&signer);
    return found ? FLO_OK : FLO_CORRUPT;
}

bool issue_is_authority(const char *text)
{
    struct pair signer = {0};
    bool yes = read_signer(text, &signer) && gnutls_x509_crt_get_ca_status(signer.certificate, NULL) == 1;

    pair_close(&signer);
    return yes;
}

int issue_bundle(const char *authorities, const struct issue_node *what, char **text, char *why)
{
    struct pair signer = {0}, p = {0};
    char cluster[64], *shared = NULL;
    int error = 0, rc = check(authorities, what, why);

    *text = NULL;
    if (rc == FLO_OK && (!read_signer(authorities, &signer) ||
                         !certificate_cluster(signer.certificate, cluster))) {
        rc = fail(why, FLO_CORRUPT, "the first authority in it is damaged");
    }
    if (rc == FLO_OK) {
        error = make_node(&signer, cluster, what, &p);
        rc = error < 0 ? fail_gnutls(why, error) : FLO_OK;
    }
    if (rc == FLO_OK) {
        shared = shared_parts(authorities);
        *text = shared != NULL ? print_pair(&p, shared) : NULL;
        rc = *text != NULL ? FLO_OK : fail(why, FLO_NOMEM, "out of memory");
    }
    issue_forget(shared);
    pair_close(&signer);
    pair_close(&p);
    return rc;
}

/* ---- Another authority -------------------------------------------------------------------------- */

/* Stands in the file before one that does not sign yet. */
#define NEXT "The next authority:\n"

/* Behind it are the names that were revoked since it signs. */
#define SINCE "\nRevoked since:\n"

/* Where the second begins; NULL: there is none. */
static const char *second_of(const char *authorities)
{
    const char *at = authorities;

    return pem_next(&at, PEM_SECRET).size > 0 ? strstr(at, "-----BEGIN " PEM_CERTIFICATE) : NULL;
}

int issue_add(const char *authorities, const char *added, char **text, char *why)
{
    char ours[64], theirs[64];

    if (second_of(authorities) != NULL) {
        return fail(why, FLO_INVALID, "another rotation is under way");
    }
    if (!issue_is_authority(added) || second_of(added) != NULL || issue_cluster(authorities, ours) != FLO_OK ||
        issue_cluster(added, theirs) != FLO_OK || strcmp(ours, theirs) != 0) {
        return fail(why, FLO_INVALID, "the new authority is damaged, or is for another cluster");
    }
    return asprintf(text, "%s" NEXT "%s", authorities, added) >= 0 ? FLO_OK : fail(why, FLO_NOMEM, "out of memory");
}

static int add_authority(const char *authorities, char **text, char *why)
{
    struct pair signer = {0};
    char cluster[64], *added = NULL;
    int rc = FLO_CORRUPT;

    if (read_signer(authorities, &signer) &&
        certificate_cluster(signer.certificate, cluster)) {
        rc = issue_authority(cluster, &added, why);
    } else {
        fail(why, rc, "this is not a cluster's authority file");
    }
    if (rc == FLO_OK) {
        rc = issue_add(authorities, added, text, why);
    }
    issue_forget(added);
    pair_close(&signer);
    return rc;
}

unsigned issue_rotation_step(const char *authorities)
{
    if (second_of(authorities) == NULL) {
        return 0;
    }
    return strstr(authorities, NEXT) != NULL ? 1 : 2;
}

uint64_t issue_newest(const char *authorities)
{
    unsigned i = issue_rotation_step(authorities) == 1;
    struct secrets s;
    uint64_t fingerprint = pem_secrets(authorities, &s) == FLO_OK && i < s.n ? secret_fingerprint(s.bytes[i]) : 0;

    sodium_memzero(&s, sizeof s);
    return fingerprint;
}

char *issue_copy_newest(const char *authorities)
{
    const char *begin = issue_rotation_step(authorities) == 1 ? second_of(authorities) : authorities, *end = begin;

    (void)pem_next(&end, PEM_SECRET);
    return strndup(begin, (size_t)(end - begin));
}

unsigned issue_steps_to(const char *authorities, uint64_t fingerprint)
{
    unsigned steps = issue_rotation_step(authorities);

    if (issue_newest(authorities) != fingerprint) {
        return 0;
    }
    return steps != 0 ? steps : 3;
}

int issue_rotate(const char *authorities, char **text, unsigned *step, char *why)
{
    const char *second = second_of(authorities), *next = strstr(authorities, NEXT);
    const char *since = strstr(authorities, SINCE);
    int rv;

    *step = issue_rotation_step(authorities);
    if (second == NULL) {
        return add_authority(authorities, text, why);
    }
    rv = next != NULL ? asprintf(text, "%s%.*s" SINCE, second, (int)(next - authorities), authorities)
                      : asprintf(text, "%.*s", (int)(second - authorities), authorities);
    if (rv >= 0 && next == NULL) {
        *text = with_revoked(*text, since != NULL ? since : second);
    }
    return rv >= 0 && *text != NULL ? FLO_OK : fail(why, FLO_NOMEM, "out of memory");
}
