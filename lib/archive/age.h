/* Files in age's format (https://age-encryption.org/v1), for X25519 keys:
 *
 *   age-encryption.org/v1
 *   -> flotilla RECIPIENT…      our note. age ignores it, but the MAC covers it
 *   BODY                        Base64, in lines of 64 characters and a shorter last one
 *   -> X25519 SHARE             for each recipient
 *   BODY                        the file's key, encrypted
 *   --- MAC
 *   16 bytes of nonce, then chunks of 64 KiB and a tag; the last one is marked, and may be shorter
 *
 * The note tells those without a private key what a file is. It also tells damage from a wrong key. */
#ifndef FLOTILLA_ARCHIVE_AGE_H
#define FLOTILLA_ARCHIVE_AGE_H

#include "lib/archive/age_keys.h"

#define AGE_NOTE_BYTES 108
#define AGE_PEEK_BYTES 768 /* of a file's beginning, enough for any note */

struct age_note
{
    struct age_recipients to;
    uint8_t bytes[AGE_NOTE_BYTES];
};

/* From the first n bytes of a file. FLO_PROTOCOL: it is not age's. FLO_NOTFOUND: it has no note. */
int age_peek(const void *bytes, size_t n, struct age_note *out);

/* All of one file into another, empty one. FLO_FULL and FLO_IO, with errno. */
int age_encrypt(int from, int to, const struct age_note *note);

/* The same, or FLO_CORRUPT, or FLO_IDENTITY: no key fits. ids may be nullptr. */
int age_decrypt(int from, int to, const struct age_identities *ids);

#endif
