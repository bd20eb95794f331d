/* Tokens; see token.h. */
#include "lib/trust/token.h"

#include <ctype.h>
#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"

#define DAY_S 86400
#define PROOF_CHARS 43
#define VARIANT sodium_base64_VARIANT_URLSAFE_NO_PADDING

const char *const role_names[5] = {"none", "monitor", "read", "write", "admin"};

int role_of_name(const char *name)
{
    for (int i = 0; i < 5; i++) {
        if (strcmp(name, role_names[i]) == 0) {
            return i;
        }
    }
    return -1;
}

void token_add_nonce(struct token *t, bool has_history)
{
    uint8_t random[16];

    randombytes_buf(random, sizeof random);
    sodium_bin2base64(t->nonce, sizeof t->nonce, random, sizeof random, VARIANT);
    t->nonce[0] = has_history ? 'h' : 'n';
}

void token_hash(const char *text, char out[TOKEN_HASH_BYTES])
{
    uint8_t hash[TOKEN_HASH_BYTES / 2];

    crypto_generichash(hash, sizeof hash, (const uint8_t *)text, strlen(text), nullptr, 0);
    sodium_bin2hex(out, TOKEN_HASH_BYTES, hash, sizeof hash);
}

bool token_name_valid(const char *s)
{
    size_t n = strspn(s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_");

    return n > 0 && n <= TOKEN_NAME_MAX && s[n] == '\0';
}

bool token_trim(const char *text, char out[TOKEN_BYTES])
{
    size_t n;

    while (isspace((unsigned char)*text)) {
        text++;
    }
    n = strlen(text);
    while (n > 0 && isspace((unsigned char)text[n - 1])) {
        n--;
    }
    snprintf(out, TOKEN_BYTES, "%.*s", (int)n, text);
    return n < TOKEN_BYTES;
}

static bool is_valid(const struct token *t)
{
    if (scope_is_limited(&t->scope) && t->role != ROLE_READ && t->role != ROLE_WRITE) {
        return false;
    }
    return t->role > ROLE_NONE && t->role <= ROLE_ADMIN && token_name_valid(t->name);
}

/* All that stands before the proof, into out; its length. */
static size_t print_claim(const struct token *t, char out[TOKEN_BYTES])
{
    size_t n = (size_t)snprintf(out, TOKEN_BYTES, "%s.%s.%" PRIu32 "%s%s", role_names[t->role], t->name,
                                t->last_day, t->nonce[0] != '\0' ? "-" : "", t->nonce);

    static_assert(SCOPE_BYTES_MAX * 4 / 3 + 160 < TOKEN_BYTES, "the longest token fits");
    if (scope_is_limited(&t->scope)) {
        out[n++] = '.';
        sodium_bin2base64(out + n, TOKEN_BYTES - n, (const uint8_t *)t->scope.text,
                          strlen(t->scope.text), VARIANT);
    }
    return strlen(out);
}

static void prove(const uint8_t *secret, const char *claim, size_t n, char proof[PROOF_CHARS + 1])
{
    uint8_t key[SECRET_BYTES], mac[crypto_auth_BYTES];

    secret_for_tokens(secret, key);
    crypto_auth(mac, (const uint8_t *)claim, n, key);
    sodium_bin2base64(proof, PROOF_CHARS + 1, mac, sizeof mac, VARIANT);
    sodium_memzero(key, sizeof key);
}

int token_make(const struct secrets *s, const struct token *t, char out[TOKEN_BYTES])
{
    size_t n;

    if (s->n == 0 || !is_valid(t)) {
        return FLO_INVALID;
    }
    n = print_claim(t, out);
    out[n] = '.';
    prove(s->bytes[0], out, n, out + n + 1);
    return FLO_OK;
}

/* Whether it is genuine is not known yet. */
static bool parse(const char *text, struct token *t)
{
    const char *last_dot = strrchr(text, '.');
    char name[8];
    int role, end = 0;

    *t = (struct token){0};
    if (sscanf(text, "%7[a-z].%32[^.].%9" SCNu32 "%n", name, t->name, &t->last_day, &end) != 3) {
        return false;
    }
    if (text[end] == '-' && strcspn(text + end + 1, ".") == TOKEN_NONCE_CHARS) {
        memcpy(t->nonce, text + end + 1, TOKEN_NONCE_CHARS);
        end += 1 + TOKEN_NONCE_CHARS;
    }
    if (text[end++] != '.') {
        return false;
    }
    if (last_dot >= text + end &&
        sodium_base642bin((uint8_t *)t->scope.text, SCOPE_BYTES_MAX, text + end,
                          (size_t)(last_dot - text - end), NULL, NULL, NULL, VARIANT) != 0) {
        return false;
    }
    role = role_of_name(name);
    t->role = role < 0 ? ROLE_NONE : (enum role)role;
    return is_valid(t);
}

bool token_looks_limited(const char *text)
{
    struct token t;

    return parse(text, &t) && scope_is_limited(&t.scope);
}

bool token_is_revoked(const struct secrets *s, const char *name)
{
    for (unsigned i = 0; i < s->n_revoked; i++) {
        if (strcmp(s->revoked[i], name) == 0) {
            return true;
        }
    }
    return false;
}

int token_check(const struct secrets *s, const char *text, int64_t now, struct token *t)
{
    struct token claimed;
    char wanted[TOKEN_BYTES], proof[PROOF_CHARS + 1];
    size_t n;
    int rc = FLO_IDENTITY;

    if (strlen(text) >= TOKEN_BYTES || !parse(text, &claimed)) {
        return FLO_IDENTITY;
    }
    n = print_claim(&claimed, wanted);
    if (strncmp(text, wanted, n) != 0 || text[n] != '.' || strlen(text) != n + 1 + PROOF_CHARS) {
        return FLO_IDENTITY; /* "007", and the like */
    }
    for (unsigned i = 0; i < s->n; i++) {
        prove(s->bytes[i], wanted, n, proof);
        if (sodium_memcmp(proof, text + n + 1, PROOF_CHARS) == 0) {
            claimed.secret = i;
            rc = FLO_OK;
        }
    }
    if (rc == FLO_OK) {
        *t = claimed;
        rc = token_is_revoked(s, t->name)                     ? FLO_LOST
             : t->last_day != 0 && now / DAY_S > t->last_day ? FLO_TIMEOUT
                                                              : FLO_OK;
    }
    return rc;
}
