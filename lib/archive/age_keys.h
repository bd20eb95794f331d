/* The keys of age (https://age-encryption.org/v1): X25519, written in Bech32. A *recipient* is a public key,
 * "age1…"; an *identity* is a private one, "AGE-SECRET-KEY-1…". No error quotes either. */
#ifndef FLOTILLA_ARCHIVE_AGE_KEYS_H
#define FLOTILLA_ARCHIVE_AGE_KEYS_H

#include <stdint.h>
#include <string.h>

#define AGE_KEY_BYTES 32
#define AGE_RECIPIENTS_MAX 8
#define AGE_RECIPIENTS_BYTES 512 /* so many as text */
#define AGE_IDENTITIES_MAX 64
#define AGE_NONE "none"
#define AGE_CHOOSE "run 'flotilla config set archive_recipients age1…' with a public key of age-keygen, or with " AGE_NONE \
                   " for files in clear"
#define AGE_IS_PRIVATE "that is a private key, which must stay off the nodes: give its public key, which " \
                       "'age-keygen -y FILE' prints"

struct age_recipients
{
    uint8_t of[AGE_RECIPIENTS_MAX][AGE_KEY_BYTES];
    unsigned n;
    char text[AGE_RECIPIENTS_BYTES]; /* each after a blank */
};

struct age_identities
{
    uint8_t of[AGE_IDENTITIES_MAX][AGE_KEY_BYTES], recipients[AGE_IDENTITIES_MAX][AGE_KEY_BYTES];
    unsigned n;
};

static inline bool age_has_private_key(const char *text)
{
    return strcasestr(text, "AGE-SECRET-KEY-") != nullptr;
}

/* Separated by commas or blanks; "" and AGE_NONE give none. Returns nullptr, or what is wrong. */
const char *age_recipients_parse(const char *text, struct age_recipients *out);

/* Adds the keys of a file that people have saved. FLO_INVALID, with why. */
int age_identities_read(struct age_identities *ids, const char *file, char *why);

#endif
