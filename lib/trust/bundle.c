/* Reading flotilla.pem; see bundle.h. */
#include "lib/trust/bundle.h"

#include <errno.h>
#include <fcntl.h>
#include <gnutls/crypto.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <gnutls/x509.h>
#include <sodium.h>

#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "lib/base/moment.h"
#include "lib/trust/pem.h"

/* ---- What the certificate says ------------------------------------------------------- */

/* As it was written there; gnutls_x509_crt_get_dn_by_oid() would escape a comma. */
static bool name_part(gnutls_x509_crt_t cert, const char *oid, char *out, size_t size)
{
    gnutls_x509_ava_st part;
    gnutls_x509_dn_t names;

    if (gnutls_x509_crt_get_subject(cert, &names) != 0) {
        return false;
    }
    for (int i = 0; gnutls_x509_dn_get_rdn_ava(names, i, 0, &part) == 0; i++) {
        if (part.oid.size >= strlen(oid) && memcmp(part.oid.data, oid, strlen(oid)) == 0 &&
            part.value.size < size && memchr(part.value.data, '\0', part.value.size) == NULL) {
            memcpy(out, part.value.data, part.value.size);
            out[part.value.size] = '\0';
            return true;
        }
    }
    return false;
}

bool certificate_cluster(gnutls_x509_crt_t cert, char cluster[64])
{
    return name_part(cert, GNUTLS_OID_X520_ORGANIZATION_NAME, cluster, 64);
}

int certificate_names(gnutls_x509_crt_t cert, char cluster[64], uint32_t *node)
{
    char name[32];
    uint32_t number;
    int end = 0;

    if (!certificate_cluster(cert, cluster) ||
        !name_part(cert, GNUTLS_OID_X520_COMMON_NAME, name, sizeof name) ||
        sscanf(name, "node %5" SCNu32 "%n", &number, &end) != 1 || name[end] != '\0' ||
        number == 0) {
        return FLO_IDENTITY;
    }
    *node = number;
    return FLO_OK;
}

/* The latest of one kind of time among the text's certificates. A damaged one counts as `damaged`. */
static int64_t latest(const char *pem, time_t (*time_of)(gnutls_x509_crt_t), int64_t damaged)
{
    gnutls_datum_t block;
    int64_t last = 0;

    while ((block = pem_next(&pem, PEM_CERTIFICATE)).size > 0) {
        gnutls_x509_crt_t c = NULL;
        bool ok = gnutls_x509_crt_init(&c) == 0 && gnutls_x509_crt_import(c, &block, GNUTLS_X509_FMT_PEM) == 0;

        last = MAX(last, ok ? time_of(c) : damaged);
        gnutls_x509_crt_deinit(c);
    }
    return last;
}

bool certificates_have_expired(const char *pem)
{
    return latest(pem, gnutls_x509_crt_get_expiration_time, INT64_MAX) < time(NULL);
}

int64_t certificates_begin(const char *pem)
{
    return latest(pem, gnutls_x509_crt_get_activation_time, 0);
}

const char *certificate_blame_clock(int64_t begins, char why[BUNDLE_WHY_BYTES])
{
    char now[MOMENT_TIME_BYTES], from[MOMENT_TIME_BYTES];

    snprintf(why, BUNDLE_WHY_BYTES, "this machine's clock says %.19s UTC, and the certificate is valid from %.19s UTC: "
             CLOCK_ADVICE, moment_time(time(NULL) * SECOND_US, now), moment_time(begins * SECOND_US, from));
    return why;
}

bool certificate_fingerprint(const char *pem, uint8_t out[32])
{
    gnutls_datum_t block = pem_next(&pem, PEM_CERTIFICATE), der = {NULL, 0};
    bool ok = block.size > 0 && gnutls_pem_base64_decode2(PEM_CERTIFICATE, &block, &der) == 0 &&
              gnutls_hash_fast(GNUTLS_DIG_SHA256, der.data, der.size, out) == 0;

    gnutls_free(der.data);
    return ok;
}

/* ---- Its parts ------------------------------------------------------------------------- */

static char *copy(gnutls_datum_t block)
{
    return strndup((const char *)block.data, block.size);
}

/* All the certificates behind the node's own. */
static char *rest_of_certificates(const char *at)
{
    char *all = strdup("");
    gnutls_datum_t block;

    while (all != NULL && (block = pem_next(&at, PEM_CERTIFICATE)).size > 0) {
        char *more = NULL;

        if (asprintf(&more, "%s%.*s", all, (int)block.size, block.data) < 0) {
            more = NULL;
        }
        free(all);
        all = more;
    }
    return all;
}

static int take_parts(struct bundle *b, const char *text)
{
    const char *at = text, *for_key = text;
    gnutls_datum_t certificate = pem_next(&at, PEM_CERTIFICATE);
    gnutls_datum_t key = pem_next(&for_key, PEM_KEY);

    if (certificate.size == 0 || key.size == 0) {
        return FLO_CORRUPT;
    }
    b->certificate = copy(certificate);
    b->key = copy(key);
    b->authorities = rest_of_certificates(at);
    if (b->certificate == NULL || b->key == NULL || b->authorities == NULL) {
        return FLO_NOMEM;
    }
    return b->authorities[0] != '\0' ? pem_secrets(text, &b->secrets) : FLO_CORRUPT;
}

/* ---- Do they belong together? ------------------------------------------------------------ */

struct parsed
{
    gnutls_x509_crt_t own;
    gnutls_x509_privkey_t key;
    gnutls_x509_crt_t *authorities;
    unsigned n;
};

static bool parse_parts(const struct bundle *b, struct parsed *p)
{
    gnutls_datum_t own = datum(b->certificate), key = datum(b->key);
    gnutls_datum_t authorities = datum(b->authorities);

    return gnutls_x509_crt_init(&p->own) == 0 && gnutls_x509_privkey_init(&p->key) == 0 &&
           gnutls_x509_crt_import(p->own, &own, GNUTLS_X509_FMT_PEM) == 0 &&
           gnutls_x509_privkey_import2(p->key, &key, GNUTLS_X509_FMT_PEM, NULL, 0) == 0 &&
           gnutls_x509_crt_list_import2(&p->authorities, &p->n, &authorities,
                                        GNUTLS_X509_FMT_PEM, 0) == 0;
}

static void close_parts(struct parsed *p)
{
    for (unsigned i = 0; i < p->n; i++) {
        gnutls_x509_crt_deinit(p->authorities[i]);
    }
    gnutls_free(p->authorities);
    if (p->own != NULL) {
        gnutls_x509_crt_deinit(p->own);
    }
    if (p->key != NULL) {
        gnutls_x509_privkey_deinit(p->key);
    }
}

static bool key_fits(const struct parsed *p)
{
    unsigned char a[64], b[64];
    size_t n = sizeof a, m = sizeof b;

    return gnutls_x509_crt_get_key_id(p->own, GNUTLS_KEYID_USE_SHA256, a, &n) == 0 &&
           gnutls_x509_privkey_get_key_id(p->key, GNUTLS_KEYID_USE_SHA256, b, &m) == 0 &&
           n == m && memcmp(a, b, n) == 0;
}

static gnutls_x509_crt_t signer_of(const struct parsed *p)
{
    for (unsigned i = 0; i < p->n; i++) {
        unsigned status = 0;

        if (gnutls_x509_crt_verify(p->own, &p->authorities[i], 1,
                                   GNUTLS_VERIFY_DISABLE_TIME_CHECKS, &status) == 0 &&
            status == 0) {
            return p->authorities[i];
        }
    }
    return NULL;
}

/* What does not, or NULL. */
static const char *judge(struct bundle *b, const struct parsed *p)
{
    gnutls_x509_crt_t signer = signer_of(p);
    int64_t own, theirs;

    if (certificate_names(p->own, b->cluster, &b->node) != FLO_OK) {
        return "its first certificate names no node of a cluster";
    }
    if (!key_fits(p)) {
        return "its key does not belong to its certificate";
    }
    if (signer == NULL) {
        return "none of its authorities has signed its certificate";
    }
    own = gnutls_x509_crt_get_expiration_time(p->own);
    theirs = gnutls_x509_crt_get_expiration_time(signer);
    b->begins = MAX(gnutls_x509_crt_get_activation_time(p->own), gnutls_x509_crt_get_activation_time(signer));
    b->authority_expires = theirs;
    b->expires = own < theirs ? own : theirs;
    return NULL;
}

int bundle_parse(struct bundle *b, const char *text, char *why)
{
    struct bundle found = {0};
    struct parsed p = {0};
    const char *wrong = NULL;
    int rc = take_parts(&found, text);

    if (rc == FLO_CORRUPT) {
        wrong = "a certificate, a key, an authority or a secret is missing";
    } else if (rc == FLO_OK) {
        wrong = parse_parts(&found, &p) ? judge(&found, &p) : "one of its PEM blocks is damaged";
        close_parts(&p);
    }
    if (wrong != NULL) {
        snprintf(why, BUNDLE_WHY_BYTES, "%s: make a new one with 'flotilla cert node'", wrong);
        rc = FLO_CORRUPT;
    } else if (rc != FLO_OK) {
        snprintf(why, BUNDLE_WHY_BYTES, "%s", flo_strerror(rc));
    }
    if (rc == FLO_OK) {
        *b = found;
    } else {
        bundle_close(&found);
    }
    return rc;
}

/* ---- The file ---------------------------------------------------------------------------- */

/* Its text, or an error with errno: FLO_IDENTITY, EPERM: too many may read it. */
static int read_private(const char *path, char *text, size_t max)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    struct stat st;
    ssize_t n;

    if (fd < 0) {
        return errno == ENOENT ? FLO_NOTFOUND : FLO_IO;
    }
    if (fstat(fd, &st) == 0 && (st.st_mode & 077) != 0) {
        close(fd);
        return FLO_IDENTITY;
    }
    n = read_all(fd, text, max - 1);
    close(fd);
    text[n > 0 ? n : 0] = '\0';
    return n < 0 ? FLO_IO : FLO_OK;
}

int bundle_read(struct bundle *b, const char *path, char *why)
{
    char *text = malloc(BUNDLE_BYTES_MAX), inner[BUNDLE_WHY_BYTES];
    int rc = text != NULL ? read_private(path, text, BUNDLE_BYTES_MAX) : FLO_NOMEM;

    if (rc == FLO_OK) {
        rc = bundle_parse(b, text, inner);
        if (rc != FLO_OK) {
            snprintf(why, BUNDLE_WHY_BYTES, "%.120s: %.190s", path, inner);
        }
    } else if (rc == FLO_IDENTITY) {
        snprintf(why, BUNDLE_WHY_BYTES, "%.120s: it holds a private key, but other users can read "
                 "it: run chmod 600 %.120s", path, path);
    } else {
        snprintf(why, BUNDLE_WHY_BYTES, "%.200s: %s", path,
                 rc == FLO_NOMEM ? flo_strerror(rc) : strerror(errno));
    }
    if (text != NULL) {
        sodium_memzero(text, BUNDLE_BYTES_MAX);
        free(text);
    }
    return rc;
}

/* By fingerprints, because an editor or a mail may have changed the ends of lines. */
bool certificates_overlap(const char *a, const char *b)
{
    uint8_t ours[32], theirs[32];

    for (; certificate_fingerprint(a, ours); pem_next(&a, PEM_CERTIFICATE)) {
        for (const char *at = b; certificate_fingerprint(at, theirs); pem_next(&at, PEM_CERTIFICATE)) {
            if (memcmp(ours, theirs, sizeof ours) == 0) {
                return true;
            }
        }
    }
    return false;
}

void bundle_close(struct bundle *b)
{
    if (b->key != NULL) {
        sodium_memzero(b->key, strlen(b->key));
    }
    free(b->certificate);
    free(b->key);
    free(b->authorities);
    sodium_memzero(b, sizeof *b);
}
