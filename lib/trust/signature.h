/* Signatures, by which a machine shows that it is more than a holder of the cluster's secret. A removed machine has
 * that secret too, but no member's key.
 *
 *   KEY.SIGNATURE          by a node's own Ed25519 key, which never leaves NODE_KEY_FILE
 *   authority.SIGNATURE    by the authority's key
 *
 * All parts are base64url. What is signed is a certificate's fingerprint, or a token or an invitation with a host. */
#ifndef FLOTILLA_SIGNATURE_H
#define FLOTILLA_SIGNATURE_H

#define NODE_KEY_FILE "flotilla.pem.key"
#define NODE_KEY_BYTES 45 /* a public key, or that file's line, with its NUL */
#define SIGNATURE_BYTES 160
#define SIGNER_AUTHORITY "authority"
#define SIGNED_BYTES 1280

/* What is signed when that text is shown to that host. Brackets and a final dot do not count. Returns out. */
const char *signature_message(const char *text, const char *host, char out[SIGNED_BYTES]);

/* The text of a new NODE_KEY_FILE. */
void node_key_make(char text[NODE_KEY_BYTES]);

/* key: the text of NODE_KEY_FILE, or of a file of authorities. False: it is neither. */
bool signature_make(const char *key, const char *message, char out[SIGNATURE_BYTES]);

/* authorities: their certificates as PEM. signer gets the public key, or SIGNER_AUTHORITY; "" if the signature is false. */
bool signature_check(const char *signature, const char *message, const char *authorities, char signer[NODE_KEY_BYTES]);

#endif
