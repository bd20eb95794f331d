/* See pepper.h. */
#include "lib/trust/pepper.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define WORD_CHARS (PEPPER_WORD_BYTES - 1)

struct pepper pepper_in(const struct registry_table *t)
{
    const struct registry_entry *e = registry_table_find(t, PEPPER_KEY);
    struct pepper p = {};
    char *at;

    if (e == nullptr) {
        return p;
    }
    p.index = e->index;
    p.exposed[0] = strtoull(e->value, &at, 16);
    p.exposed[1] = strtoull(at, &at, 16);
    p.holder = (uint32_t)strtoul(at, &at, 10);
    for (; p.n < PEPPER_WORDS && strlen(at) > WORD_CHARS; at += 1 + WORD_CHARS) {
        memcpy(p.words[p.n++], at + 1, WORD_CHARS);
    }
    return p;
}

/* Only commands call this. A daemon does not start on a file that cannot be read. */
struct pepper pepper_read(const char *dir)
{
    struct registry_table t = {};
    struct pepper p;

    (void)registry_table_read(&t, dir);
    p = pepper_in(&t);
    registry_table_close(&t);
    return p;
}

void pepper_next(const struct pepper *p, const struct secrets *s, uint32_t holder, char out[PEPPER_TEXT_BYTES])
{
    uint8_t random[WORD_CHARS / 2];
    char word[PEPPER_WORD_BYTES];
    int at;

    if (holder == 0 && pepper_exposes_any(p, s)) {
        holder = p->holder;
    }
    randombytes_buf(random, sizeof random);
    at = sprintf(out, "%" PRIx64 " %" PRIx64 " %" PRIu32 " %s", secret_fingerprint(s->bytes[0]),
                 s->n > 1 ? secret_fingerprint(s->bytes[1]) : 0, holder, sodium_bin2hex(word, sizeof word, random, sizeof random));
    for (unsigned i = 0; i < p->n && i + 1 < PEPPER_WORDS; i++) {
        at += sprintf(out + at, " %s", p->words[i]);
    }
}

bool pepper_exposes(const struct pepper *p, const uint8_t secret[SECRET_BYTES])
{
    uint64_t fingerprint = p->index != 0 ? secret_fingerprint(secret) : 0;

    return fingerprint != 0 && (fingerprint == p->exposed[0] || fingerprint == p->exposed[1]);
}

bool pepper_exposes_any(const struct pepper *p, const struct secrets *s)
{
    return pepper_exposes(p, s->bytes[0]) || (s->n > 1 && pepper_exposes(p, s->bytes[1]));
}

struct secrets pepper_season(const struct pepper *p, const struct secrets *s)
{
    struct secrets out = *s;

    for (unsigned i = 0; i < s->n; i++) {
        if (pepper_exposes(p, s->bytes[i])) {
            crypto_generichash(out.bytes[i], SECRET_BYTES, s->bytes[i], SECRET_BYTES, (const uint8_t *)p->words[0], WORD_CHARS);
        }
    }
    return out;
}

void pepper_prove(const char *word, const char *message, uint8_t proof[PEPPER_PROOF_BYTES])
{
    crypto_generichash(proof, PEPPER_PROOF_BYTES, (const uint8_t *)message, strlen(message), (const uint8_t *)word, WORD_CHARS);
}
