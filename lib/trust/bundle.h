/* flotilla.pem, in a node's directory: what makes this machine a part of its cluster.
 * With it a node speaks TLS and asks for tokens, without it it does not. PEM:
 *
 *   CERTIFICATE        the node's: CN "node 2", O the cluster; and the names of its machine
 *   PRIVATE KEY        to it
 *   CERTIFICATE        who signs for the cluster: one, or two while that changes
 *   FLOTILLA SECRET    32 bytes, as many: tokens and guests' keys come of them (secret.h)
 *
 * lib/trust/issue.h makes it. The order is as above; other blocks are ignored. */
#ifndef FLOTILLA_BUNDLE_H
#define FLOTILLA_BUNDLE_H

#include <stddef.h>
#include <stdint.h>

#include "lib/trust/secret.h"

#define BUNDLE_FILE "flotilla.pem"
#define BUNDLE_BYTES_MAX 65536

struct bundle
{
    char *certificate; /* all three owned, PEM */
    char *key;
    char *authorities;
    struct secrets secrets;
    char cluster[64];
    uint32_t node;
    int64_t expires; /* seconds since 1970: the node's certificate, or its signer's */
    int64_t authority_expires;
    int64_t begins; /* the later of the same two */
};

/* why: at least BUNDLE_WHY_BYTES; what is wrong, and what to do. */
#define BUNDLE_WHY_BYTES 320
#define CLOCK_ADVICE "set the clocks of this machine and of the nodes, for example with NTP"

/* FLO_CORRUPT: something is missing, damaged, or does not belong together. */
int bundle_parse(struct bundle *b, const char *text, char *why);

/* FLO_NOTFOUND: there is none; FLO_IO: it cannot be read; FLO_IDENTITY: others than its
 * owner may read it; FLO_CORRUPT, as above. */
int bundle_read(struct bundle *b, const char *path, char *why);

/* Nothing of it stays in memory. b may be all zeros. */
void bundle_close(struct bundle *b);

/* Is a certificate in both PEM texts? Nodes without a common authority refuse each other. */
bool certificates_overlap(const char *a, const char *b);

/* True if all certificates in this PEM text have expired. */
bool certificates_have_expired(const char *pem);

/* When the newest certificate in this PEM text becomes valid; 0: there is none. */
int64_t certificates_begin(const char *pem);

/* Advice about a certificate that is not valid yet by some clock, with `begins` and this machine's time. Returns why. */
const char *certificate_blame_clock(int64_t begins, char why[BUNDLE_WHY_BYTES]);

/* The SHA-256 of the text's first certificate, as browsers show it. False: there is none. */
bool certificate_fingerprint(const char *pem, uint8_t out[32]);

struct gnutls_x509_crt_int; /* a gnutls_x509_crt_t points to it */

/* The cluster that the certificate of a node, or of an authority, names; false: none. */
bool certificate_cluster(struct gnutls_x509_crt_int *cert, char cluster[64]);

/* And the node: FLO_OK, or FLO_IDENTITY. */
int certificate_names(struct gnutls_x509_crt_int *cert, char cluster[64], uint32_t *node);

#endif
