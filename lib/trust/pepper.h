/* A removed machine keeps the cluster's secret, which is *exposed* from then on. So the leader puts a random word
 * into the registry, the *pepper*, which only the remaining members get. The value of PEPPER_KEY is
 *
 *   FINGERPRINT FINGERPRINT HOLDER WORD WORD …
 *
 * FINGERPRINT: of the exposed secrets, in hex; the second may be 0. HOLDER: the number of a removed node that had
 * the authority, or 0. The newest WORD is first; the others are for members that have missed removals. */
#ifndef FLOTILLA_PEPPER_H
#define FLOTILLA_PEPPER_H

#include "lib/format/registry_table.h"
#include "lib/trust/secret.h"

#define PEPPER_KEY "pepper"
#define PEPPER_WORDS 16
#define PEPPER_WORD_BYTES 33
#define PEPPER_TEXT_BYTES (48 + PEPPER_WORDS * PEPPER_WORD_BYTES)
#define PEPPER_PROOF_BYTES 16

/* All zeros: no member was ever removed. */
struct pepper
{
    uint64_t index; /* of its entry */
    uint64_t exposed[SECRETS_MAX];
    uint32_t holder;
    unsigned n;
    char words[PEPPER_WORDS][PEPPER_WORD_BYTES];
};

struct pepper pepper_in(const struct registry_table *t);

/* From the REGISTRY_FILE of a node's directory. */
struct pepper pepper_read(const char *dir);

/* The value for the next removal, in a cluster with these secrets. */
void pepper_next(const struct pepper *p, const struct secrets *s, uint32_t holder, char out[PEPPER_TEXT_BYTES]);

bool pepper_exposes(const struct pepper *p, const uint8_t secret[SECRET_BYTES]);
bool pepper_exposes_any(const struct pepper *p, const struct secrets *s);

/* The secrets for guests and for the group's token: each exposed one is mixed with the newest word. */
struct secrets pepper_season(const struct pepper *p, const struct secrets *s);

/* Shows that the sender of the message knows that word. */
void pepper_prove(const char *word, const char *message, uint8_t proof[PEPPER_PROOF_BYTES]);

#endif
