/* The copy of the cluster's authority in a node's directory, which `flotilla init` and `flotilla join`
 * put there. With it the node renews its own certificate (lib/trust/renew.h) and accepts invitations. */
#ifndef FLOTILLA_RENEWAL_H
#define FLOTILLA_RENEWAL_H

#include "lib/trust/bundle.h"

/* The result of one check. */
struct renewal
{
    char *authority; /* owned; NULL: there is none that fits the certificate */
    bool has_file;   /* even one that does not fit, as after a crash within a step of a rotation */
    uint64_t rotating_to; /* a fingerprint; 0: neither the file nor the certificate is within a rotation */
    bool has_renewed;
    char why[BUNDLE_WHY_BYTES]; /* why a renewal that was due has failed; else "" */
};

/* Read the authority, and replace the certificate's file if that is due. It uses the disk, so it must
 * not run on the loop once the node has started. r starts as all zeros. */
void renewal_check(struct renewal *r, const char *dir, const struct bundle *b, const char *names);

/* On the loop: log what is new in the result, and move it to *last. */
void renewal_take(struct renewal *last, struct renewal *result);

void renewal_close(struct renewal *r);

/* One of the three steps to another authority (lib/trust/issue.h). */
struct rotation_order
{
    unsigned step; /* 0: there is no order */
    uint64_t to;   /* the new authority's fingerprint */
    char *added;   /* owned; the authority, for step 1 */
};

/* Not on the loop: rewrite the authority and then the certificate. Repeating the order completes it. why is ""
 * unless it has failed. */
void renewal_rotate(const struct rotation_order *o, const char *dir, const struct bundle *b, char *why);

#endif
