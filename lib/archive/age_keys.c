/* See age_keys.h. */
#include "lib/archive/age_keys.h"

#include <ctype.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>

#include "lib/base/error.h"
#include "lib/base/textfile.h"
#include "lib/history/io.h"

#define PUBLIC "age"
#define PRIVATE "age-secret-key-"
#define KEY_DIGITS 52 /* of five bits each */
#define CHECK_DIGITS 6
#define BETWEEN ", \t\r\n"

/* Bech32's checksum, from BIP 173. */
static uint32_t check_add(uint32_t check, unsigned digit)
{
    static const uint32_t generator[] = {0x3b6a57b2, 0x26508e6d, 0x1ea119fa, 0x3d4233dd, 0x2a1462b3};
    uint32_t next = (check & 0x1ffffff) << 5 ^ digit;

    for (unsigned i = 0; i < 5; i++) {
        next ^= (check >> (25 + i) & 1) != 0 ? generator[i] : 0;
    }
    return next;
}

/* n bytes of text are a key if and only if they are the prefix, "1", and digits whose checksum is right. */
static bool decode(const char *text, size_t n, const char *prefix, uint8_t key[AGE_KEY_BYTES])
{
    static const char digits[] = "qpzry9x8gf2tvdw0s3jn54khce6mua7l";
    size_t skip = strlen(prefix);
    uint32_t check = 1, bits = 0;

    if (n != skip + 1 + KEY_DIGITS + CHECK_DIGITS || strncasecmp(text, prefix, skip) != 0 || text[skip] != '1') {
        return false;
    }
    for (size_t i = 0; i <= 2 * skip; i++) {
        check = check_add(check, i <= skip ? (unsigned)prefix[i] >> 5 : (unsigned)prefix[i - skip - 1] & 31);
    }
    for (unsigned i = 1; i <= KEY_DIGITS + CHECK_DIGITS; i++) {
        const char *digit = memchr(digits, tolower((unsigned char)text[skip + i]), sizeof digits - 1);

        if (digit == nullptr) {
            return false;
        }
        check = check_add(check, (unsigned)(digit - digits));
        bits = (bits & 0xff) << 5 | (unsigned)(digit - digits);
        if (i <= KEY_DIGITS && 5 * i % 8 < 5) {
            key[5 * i / 8 - 1] = (uint8_t)(bits >> 5 * i % 8);
        }
    }
    return check == 1;
}

const char *age_recipients_parse(const char *text, struct age_recipients *out)
{
    *out = (struct age_recipients){};
    if (age_has_private_key(text)) {
        return AGE_IS_PRIVATE;
    }
    if (text[0] == '\0' || strcmp(text, AGE_NONE) == 0) {
        return nullptr;
    }
    text += strspn(text, BETWEEN);
    do {
        size_t n = strcspn(text, BETWEEN), used = strlen(out->text);

        if (out->n == AGE_RECIPIENTS_MAX || !decode(text, n, PUBLIC, out->of[out->n++])) {
            return "give up to 8 public keys of age-keygen (age1…, each whole and without a typo), or " AGE_NONE;
        }
        snprintf(out->text + used, sizeof out->text - used, " %.*s", (int)n, text);
        text += n + strspn(text + n, BETWEEN);
    } while (*text != '\0');
    return nullptr;
}

int age_identities_read(struct age_identities *ids, const char *file, char *why)
{
    char error[TEXTFILE_ERROR_BYTES], *text;
    unsigned before = ids->n;
    int rc = FLO_OK;

    if (age_has_private_key(file) && strlen(strcasestr(file, PRIVATE)) > KEY_DIGITS) {
        return fail_with(why, FLO_INVALID, "--identity takes the name of a file, not the key itself");
    }
    text = textfile_read(file, false, error);
    if (text == nullptr) {
        return fail_with(why, FLO_INVALID, "%s%s", error,
                         strstr(error, "NUL") != nullptr ? "; if age has encrypted it, use --identity <(age -d FILE)" : "");
    }
    for (const char *key = text; rc == FLO_OK && (key = strcasestr(key, PRIVATE "1")) != nullptr; key++) {
        if (ids->n == AGE_IDENTITIES_MAX) {
            rc = fail_with(why, FLO_INVALID, "%s: give at most %d private keys", file, AGE_IDENTITIES_MAX);
        } else if (!decode(key, strcspn(key, BETWEEN "\"'"), PRIVATE, ids->of[ids->n]) ||
                   crypto_scalarmult_base(ids->recipients[ids->n], ids->of[ids->n]) != 0) {
            rc = fail_with(why, FLO_INVALID, "a private key in %s is cut short or has a typo", file);
        } else {
            ids->n++;
        }
    }
    sodium_memzero(text, strlen(text));
    free(text);
    if (rc == FLO_OK && ids->n == before) {
        return fail_with(why, FLO_INVALID, "%s has no private key of age-keygen (AGE-SECRET-KEY-1…); if it has a "
                         "passphrase, use --identity <(age -d FILE)", file);
    }
    return rc;
}
