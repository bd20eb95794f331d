/* Who this node is to others, and who they have to be: flotilla.pem in its directory
 * (lib/trust/bundle.h), which is read again when it changes.
 *
 *   no such file     nothing is encrypted, and nobody is asked for a token
 *   the file         both is done with whoever can; a cluster moves that way node by node
 *   "tls-only", too  nothing else any more. A node that has the file before it is in a cluster
 *                    has this from the beginning
 *
 * The keys that clients of this directory show to other nodes while its daemon is away are derived
 * from it, and kept up to date here (lib/trust/guest_keys.h). */
#ifndef FLOTILLA_CREDENTIALS_H
#define FLOTILLA_CREDENTIALS_H

#include <stdatomic.h>
#include <sys/stat.h>
#include <uv.h>

#include <gnutls/gnutls.h>
#include <sodium.h>

#include "daemon/base/renewal.h"
#include "daemon/status/status.h"
#include "lib/trust/bundle.h"
#include "lib/trust/denylist.h"
#include "lib/trust/pepper.h"
#include "lib/trust/signature.h"
#include "lib/trust/token.h"

#define CERTIFICATE_TEXT_BYTES 65

static inline void certificate_text(const uint8_t fingerprint[32], char out[CERTIFICATE_TEXT_BYTES])
{
    sodium_bin2hex(out, CERTIFICATE_TEXT_BYTES, fingerprint, 32);
}

/* One reading of the file. Connections that began with it keep it. */
struct pass
{
    unsigned refs;
    struct bundle bundle;
    uint64_t fingerprints[SECRETS_MAX]; /* of its authorities; 0: there is no second */
    char signed_text[CERTIFICATE_TEXT_BYTES]; /* what stands for the certificate: certificate_text */
    char signature[SIGNATURE_BYTES];          /* of that, with the node's key; "": it has none */
    gnutls_certificate_credentials_t tls; /* between nodes: both sides show a certificate */
};

/* Kept by daemon/members/revocation.h. */
struct revoked
{
    struct denylist list;
    uint64_t sent, stored;      /* digests of the list, as the members and the disk last got it */
    uint64_t send_at, retry_at; /* uv_now() */
    bool is_saving;
};

struct credentials
{
    char dir[512];
    uint32_t node;
    uint64_t identity;
    char cluster[64];
    char names[520];   /* that a renewed certificate must have: lib/trust/renew.h */
    struct pass *pass; /* NULL: there is no file */
    bool tls_only;
    struct revoked revoked;
    struct renewal renewal;
    struct rotation_order rotation; /* carried out by the next check of the files */
    char rotation_error[BUNDLE_WHY_BYTES]; /* why the last step failed */
    struct pepper pepper; /* the registry's: daemon/members/removal.h */
    uint64_t sweep_at;    /* uv_now(); daemon/members/tokens.c */
    uint64_t renewal_at; /* uv_now() of the next check */
    /* Called when a node that runs gets its first certificate, and when it is to speak to nobody
     * without any more: connections that are open have to end. May be NULL. */
    void (*encrypts)(void *data);
    void *data;
    struct stat seen;           /* the file, when it was read whole */
    char why[BUNDLE_WHY_BYTES]; /* why it could not be read since; said once */
    int keys_error;             /* errno of writing the guests' keys; said once */
    bool keys_are_due;          /* databases may have come, gone or changed their mode */
    uint64_t keys_after;        /* uv_hrtime() */
    char too_early[BUNDLE_WHY_BYTES]; /* the certificate is not valid yet; else "" */
    int64_t warned_at; /* that it expires; seconds */
    uv_timer_t timer;
    struct look *look; /* on a thread; NULL: none */
    atomic_bool closing;
};

/* Read the file, if there is one. dir, node, identity, cluster, names and pepper are set. fresh: the directory
 * was just made. FLO_OK, or an error with why (BUNDLE_WHY_BYTES): the node must not start, as it would
 * speak openly. */
int credentials_open(struct credentials *c, bool fresh, char *why);

/* From now on take up changes of the file. */
void credentials_watch(struct credentials *c, uv_loop_t *loop);

/* Nothing without encryption, as soon as that is written to the directory. FLO_NOMEM. */
int credentials_require_soon(struct credentials *c, uv_loop_t *loop);

/* Carry out the order on a thread, and take up the new certificate. Takes ownership of o.added. */
void credentials_rotate(struct credentials *c, struct rotation_order o);

/* The fingerprint of the authority that an unfinished rotation leads to; 0: there is none. */
uint64_t credentials_rotating_to(const struct credentials *c);

/* It counts at once; the guests' keys and the group's token follow on a thread. */
void credentials_take_pepper(struct credentials *c, struct pepper pepper);

void credentials_close(struct credentials *c);

struct pass *pass_take(struct pass *p);
void pass_drop(struct pass *p); /* NULL: nothing */

#endif
