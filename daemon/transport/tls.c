/* TLS between two nodes, by GnuTLS; see tls.h.
 *
 * GnuTLS asks for bytes (pull) and gives bytes (push) within our calls: they come from and go
 * to the buffers that the channel has lent for the call. */
#include "daemon/transport/tls.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <gnutls/x509.h>

#include "lib/base/error.h"

#define RECORD_BYTES 16384
#define EARLY_MAX 4096 /* a hello, or an answer */
#define ALERT_FIRST_BYTE 0x15
#define EXTENSION 0xff46 /* from the range for private use */
#define PRIORITY "NORMAL:-VERS-ALL:+VERS-TLS1.3:-CIPHER-ALL:+AES-128-GCM:+CHACHA20-POLY1305"

/* The bytes of the extension. They are about the sender's certificate, so they are of no use without its key. */
struct evidence
{
    char signature[SIGNATURE_BYTES]; /* padded with zeros */
    uint8_t proofs[PEPPER_WORDS][PEPPER_PROOF_BYTES];
};

struct tls
{
    gnutls_session_t session;
    struct pass *pass;
    char cluster[64];
    uint32_t wanted; /* 0: any */
    uint32_t peer;
    struct evidence own, theirs;
    char signed_text[CERTIFICATE_TEXT_BYTES]; /* of their certificate */
    char signer[NODE_KEY_BYTES];
    const char *why;
    char clock_hint[BUNDLE_WHY_BYTES]; /* "" unless a clock is to blame */
    gnutls_alert_description_t alert; /* that the other side sent */
    bool alerted;
    bool heard;    /* anything */
    bool answered; /* and it was TLS */
    bool shaken;
    struct buf early; /* sent before we have shaken hands */
    struct cursor *in; /* lent for a call */
    struct buf *out;
};

uint32_t tls_peer(const struct tls *t)
{
    return t->peer;
}

const char *tls_why(const struct tls *t)
{
    return t->why;
}

const char *tls_hint(const struct tls *t)
{
    if (t->clock_hint[0] != '\0') {
        return t->clock_hint;
    }
    return t->alerted ? "check this node's certificate; to replace it, run 'flotilla cert node' and "
                        "'flotilla cert install'"
                      : "if that node should be a member, give it a new certificate with 'flotilla "
                        "cert node' and 'flotilla cert install'";
}

int tls_status(const struct tls *t)
{
    return t->alerted && t->alert == GNUTLS_A_INTERNAL_ERROR ? FLO_BUSY : FLO_IDENTITY;
}

const uint8_t tls_busy[TLS_BUSY_BYTES] = {ALERT_FIRST_BYTE, 3, 3, 0, 2, GNUTLS_AL_FATAL,
                                          GNUTLS_A_INTERNAL_ERROR};

bool tls_answered(const struct tls *t)
{
    return t->answered;
}

const char *tls_signer(const struct tls *t)
{
    return t->signer;
}

bool tls_knows_pepper(const struct tls *t, const char *word)
{
    uint8_t proof[PEPPER_PROOF_BYTES];
    bool knows = false;

    pepper_prove(word, t->signed_text, proof);
    for (unsigned i = 0; i < PEPPER_WORDS; i++) {
        knows |= sodium_memcmp(proof, t->theirs.proofs[i], sizeof proof) == 0;
    }
    return knows && t->shaken;
}

/* ---- Who is it? ----------------------------------------------------------------------------- */

static int refuse(struct tls *t, gnutls_alert_description_t alert, const char *why)
{
    t->why = why;
    gnutls_alert_send(t->session, GNUTLS_AL_FATAL, alert);
    return -1;
}

static gnutls_x509_crt_t their_certificate(gnutls_session_t session)
{
    unsigned n = 0;
    const gnutls_datum_t *list = gnutls_certificate_get_peers(session, &n);
    gnutls_x509_crt_t cert = NULL;

    if (n == 0 || gnutls_x509_crt_init(&cert) != 0) {
        return NULL;
    }
    if (gnutls_x509_crt_import(cert, &list[0], GNUTLS_X509_FMT_DER) != 0) {
        gnutls_x509_crt_deinit(cert);
        return NULL;
    }
    return cert;
}

/* 0: of none of this cluster. */
static uint32_t node_named(const struct tls *t)
{
    gnutls_x509_crt_t cert = their_certificate(t->session);
    char cluster[64];
    uint32_t node = 0;

    if (cert == NULL) {
        return 0;
    }
    if (certificate_names(cert, cluster, &node) != FLO_OK || strcmp(cluster, t->cluster) != 0) {
        node = 0;
    }
    gnutls_x509_crt_deinit(cert);
    return node;
}

static int send_evidence(gnutls_session_t session, gnutls_buffer_t out)
{
    const struct tls *t = gnutls_session_get_ptr(session);
    int rv = gnutls_buffer_append_data(out, &t->own, sizeof t->own);

    return rv < 0 ? rv : (int)sizeof t->own;
}

static int take_evidence(gnutls_session_t session, const unsigned char *bytes, size_t n)
{
    struct tls *t = gnutls_session_get_ptr(session);

    memcpy(&t->theirs, bytes, n < sizeof t->theirs ? n : sizeof t->theirs);
    t->theirs.signature[SIGNATURE_BYTES - 1] = '\0';
    return 0;
}

static void weigh_evidence(struct tls *t)
{
    uint8_t fingerprint[32];
    size_t size = sizeof fingerprint;
    unsigned n = 0;
    const gnutls_datum_t *list = gnutls_certificate_get_peers(t->session, &n);

    if (n > 0 && gnutls_fingerprint(GNUTLS_DIG_SHA256, &list[0], fingerprint, &size) == 0) {
        certificate_text(fingerprint, t->signed_text);
        (void)signature_check(t->theirs.signature, t->signed_text, "", t->signer);
    }
}

/* Called by GnuTLS when the other side has shown its certificate; other than 0: not with that
 * one. */
static int verify(gnutls_session_t session)
{
    struct tls *t = gnutls_session_get_ptr(session);
    unsigned status = 0;

    if (gnutls_certificate_verify_peers2(session, &status) != 0) {
        return refuse(t, GNUTLS_A_BAD_CERTIFICATE, "its certificate cannot be read");
    }
    /* Authorities of two clusters may have one name. */
    if (status & (GNUTLS_CERT_SIGNER_NOT_FOUND | GNUTLS_CERT_SIGNATURE_FAILURE)) {
        return refuse(t, GNUTLS_A_UNKNOWN_CA, "its certificate was signed for another cluster");
    }
    t->peer = node_named(t);
    if (status & GNUTLS_CERT_EXPIRED) {
        return refuse(t, GNUTLS_A_CERTIFICATE_EXPIRED, "its certificate has expired");
    }
    if (status & GNUTLS_CERT_NOT_ACTIVATED) {
        gnutls_x509_crt_t cert = their_certificate(session);
        int64_t begins = gnutls_x509_crt_get_activation_time(cert);

        gnutls_x509_crt_deinit(cert);
        certificate_blame_clock(begins > time(nullptr) ? begins : certificates_begin(t->pass->bundle.authorities), t->clock_hint);
        return refuse(t, GNUTLS_A_CERTIFICATE_EXPIRED,
                      "its certificate is not valid yet: compare the clocks");
    }
    if (status != 0) {
        return refuse(t, GNUTLS_A_BAD_CERTIFICATE, "its certificate is not valid");
    }
    if (t->peer == 0) {
        return refuse(t, GNUTLS_A_BAD_CERTIFICATE, "its certificate names no node of this cluster");
    }
    if (t->wanted != 0 && t->peer != t->wanted) {
        return refuse(t, GNUTLS_A_ACCESS_DENIED, "its certificate belongs to another node");
    }
    return 0;
}

/* What the other side holds against us. */
static const char *alert_text(gnutls_alert_description_t alert)
{
    switch (alert) {
        case GNUTLS_A_CERTIFICATE_EXPIRED:
            return "it says that this node's certificate has expired, or that its clock is wrong";
        case GNUTLS_A_UNKNOWN_CA:
            return "it says that this node's certificate was signed for another cluster";
        case GNUTLS_A_ACCESS_DENIED:
            return "it says that this node's certificate belongs to another node";
        case GNUTLS_A_INTERNAL_ERROR:
            return "it is overloaded";
        case GNUTLS_A_BAD_CERTIFICATE:
            return "it does not accept this node's certificate";
        default:
            return "it refuses TLS with this node";
    }
}

static int failed(struct tls *t, int error)
{
    if (t->why == NULL) {
        t->alerted = error == GNUTLS_E_FATAL_ALERT_RECEIVED;
        t->alert = t->alerted ? gnutls_alert_get(t->session) : 0;
        t->why = t->alerted ? alert_text(t->alert)
                 : error == GNUTLS_E_NO_CERTIFICATE_FOUND || error == GNUTLS_E_CERTIFICATE_REQUIRED
                     ? "it has no certificate"
                     : gnutls_strerror(error);
        /* TLS has one alert for too late and too early. */
        if (t->alert == GNUTLS_A_CERTIFICATE_EXPIRED && time(nullptr) < t->pass->bundle.expires) {
            certificate_blame_clock(t->pass->bundle.begins, t->clock_hint);
        }
        gnutls_alert_send_appropriate(t->session, error);
    }
    return FLO_IDENTITY;
}

/* ---- Bytes ------------------------------------------------------------------------------------ */

static ssize_t pull(gnutls_transport_ptr_t ptr, void *to, size_t n)
{
    struct tls *t = ptr;

    if (t->in == NULL || t->in->n == 0) {
        gnutls_transport_set_errno(t->session, EAGAIN);
        return -1;
    }
    n = n < t->in->n ? n : t->in->n;
    t->answered = t->answered || (!t->heard && (t->in->p[0] == TLS_FIRST_BYTE ||
                                                t->in->p[0] == ALERT_FIRST_BYTE));
    t->heard = true;
    memcpy(to, cursor_bytes(t->in, n), n);
    return (ssize_t)n;
}

static int pull_timeout(gnutls_transport_ptr_t ptr, unsigned ms)
{
    const struct tls *t = ptr;

    (void)ms;
    return t->in != NULL && t->in->n > 0;
}

static ssize_t push(gnutls_transport_ptr_t ptr, const void *bytes, size_t n)
{
    struct tls *t = ptr;

    if (buf_append(t->out, bytes, n) != FLO_OK) {
        gnutls_transport_set_errno(t->session, ENOMEM);
        return -1;
    }
    return (ssize_t)n;
}

static int send_piece(struct tls *t, const char *bytes, size_t n)
{
    while (n > 0) {
        ssize_t sent = gnutls_record_send(t->session, bytes, n);

        if (sent < 0) {
            return failed(t, (int)sent);
        }
        bytes += sent;
        n -= (size_t)sent;
    }
    return FLO_OK;
}

/* Small buffers travel together: each record costs 22 bytes and a call of the cipher. */
static int send_all(struct tls *t, const uv_buf_t *bufs, unsigned n)
{
    char record[RECORD_BYTES];
    size_t used = 0;
    int rc;

    for (unsigned i = 0; i < n; i++) {
        const char *bytes = bufs[i].base;
        size_t left = bufs[i].len;

        if (used + left > sizeof record) {
            size_t fits = sizeof record - used;
            memcpy(record + used, bytes, fits);
            rc = send_piece(t, record, sizeof record);
            if (rc != FLO_OK) {
                return rc;
            }
            bytes += fits;
            left -= fits;
            used = 0;
        }
        if (left > sizeof record) {
            size_t whole = left - left % sizeof record;
            rc = send_piece(t, bytes, whole);
            if (rc != FLO_OK) {
                return rc;
            }
            bytes += whole;
            left -= whole;
        }
        memcpy(record + used, bytes, left);
        used += left;
    }
    return send_piece(t, record, used);
}

/* ---- The handshake -------------------------------------------------------------------------------- */

/* FLO_BUSY: more has to come. */
static int shake(struct tls *t)
{
    uv_buf_t early;
    int rv;

    do {
        rv = gnutls_handshake(t->session);
    } while (rv == GNUTLS_E_INTERRUPTED || (rv < 0 && rv != GNUTLS_E_AGAIN &&
                                            gnutls_error_is_fatal(rv) == 0));
    if (rv == GNUTLS_E_AGAIN) {
        return FLO_BUSY;
    }
    if (rv < 0) {
        return failed(t, rv);
    }
    t->shaken = true;
    weigh_evidence(t);
    early = uv_buf_init((char *)t->early.data, (unsigned)t->early.len);
    rv = t->early.len > 0 ? send_all(t, &early, 1) : FLO_OK;
    buf_close(&t->early);
    return rv;
}

static int keep(struct tls *t, const uv_buf_t *bufs, unsigned n)
{
    int rc = FLO_OK;

    for (unsigned i = 0; i < n && rc == FLO_OK; i++) {
        rc = buf_append(&t->early, bufs[i].base, bufs[i].len);
    }
    return rc;
}

static int tls_wrap(void *state, const uv_buf_t *bufs, unsigned n, struct buf *out)
{
    struct tls *t = state;
    int rc;

    t->in = NULL;
    t->out = out;
    if (t->shaken) {
        return send_all(t, bufs, n);
    }
    rc = keep(t, bufs, n);
    rc = rc == FLO_OK && t->why == NULL ? shake(t) : rc;
    return rc == FLO_BUSY ? FLO_OK : rc;
}

static ssize_t tls_unwrap(void *state, struct cursor *in, void *plain, size_t n, struct buf *out)
{
    struct tls *t = state;
    ssize_t got;
    int rc;

    t->in = in;
    t->out = out;
    if (!t->shaken) {
        rc = shake(t);
        if (rc != FLO_OK) {
            return rc == FLO_BUSY ? 0 : -rc;
        }
    }
    if (in->n == 0 && gnutls_record_check_pending(t->session) == 0) {
        return 0; /* as after each message: GnuTLS would look for long */
    }
    do {
        got = gnutls_record_recv(t->session, plain, n);
    } while (got == GNUTLS_E_INTERRUPTED || (got == GNUTLS_E_AGAIN && in->n > 0));
    if (got == 0) {
        return -FLO_IO; /* it said goodbye */
    }
    return got == GNUTLS_E_AGAIN ? 0 : got > 0 ? got : -failed(t, (int)got);
}

/* ---- Beginning and end ----------------------------------------------------------------------------- */

static void tls_free(void *state)
{
    struct tls *t = state;

    if (t->session != NULL) {
        gnutls_deinit(t->session);
    }
    buf_close(&t->early);
    pass_drop(t->pass);
    free(t);
}

const struct seal tls_seal = {.wrap = tls_wrap, .unwrap = tls_unwrap, .free = tls_free};

static bool begin(struct tls *t, bool outgoing)
{
    char name[32];
    unsigned flags = GNUTLS_NONBLOCK | GNUTLS_NO_SIGNAL | GNUTLS_NO_TICKETS;

    if (gnutls_init(&t->session, flags | (outgoing ? GNUTLS_CLIENT : GNUTLS_SERVER)) != 0 ||
        gnutls_priority_set_direct(t->session, PRIORITY, NULL) != 0 ||
        gnutls_credentials_set(t->session, GNUTLS_CRD_CERTIFICATE, t->pass->tls) != 0 ||
        gnutls_session_ext_register(t->session, "flotilla", EXTENSION, GNUTLS_EXT_TLS, take_evidence, send_evidence, NULL, NULL,
                                    NULL, GNUTLS_EXT_FLAG_TLS | GNUTLS_EXT_FLAG_CLIENT_HELLO | GNUTLS_EXT_FLAG_EE) != 0) {
        return false;
    }
    gnutls_session_set_ptr(t->session, t);
    gnutls_session_set_verify_function(t->session, verify);
    gnutls_transport_set_ptr(t->session, t);
    gnutls_transport_set_push_function(t->session, push);
    gnutls_transport_set_pull_function(t->session, pull);
    gnutls_transport_set_pull_timeout_function(t->session, pull_timeout);
    if (outgoing) {
        snprintf(name, sizeof name, "node%u.flotilla", t->pass->bundle.node);
        gnutls_server_name_set(t->session, GNUTLS_NAME_DNS, name, strlen(name));
    } else {
        gnutls_certificate_server_set_request(t->session, GNUTLS_CERT_REQUIRE);
        /* Else a node of another cluster would show none, and the log name a wrong reason. */
        gnutls_certificate_send_x509_rdn_sequence(t->session, 1);
    }
    return true;
}

struct tls *tls_new(const struct credentials *c, bool outgoing, uint32_t peer)
{
    struct tls *t = calloc(1, sizeof *t);

    if (t == NULL) {
        return NULL;
    }
    t->pass = pass_take(c->pass);
    t->wanted = peer;
    memcpy(t->own.signature, c->pass->signature, SIGNATURE_BYTES);
    for (unsigned i = 0; i < c->pepper.n; i++) {
        pepper_prove(c->pepper.words[i], c->pass->signed_text, t->own.proofs[i]);
    }
    snprintf(t->cluster, sizeof t->cluster, "%s", c->cluster);
    buf_init(&t->early, EARLY_MAX);
    if (!begin(t, outgoing)) {
        tls_free(t);
        return NULL;
    }
    return t;
}
