/* See tokens.h. */
#include "daemon/members/tokens.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "lib/base/error.h"
#include "daemon/base/credentials.h"
#include "daemon/base/module.h"
#include "daemon/members/registry.h"
#include "daemon/members/removal.h"
#include "daemon/members/voters.h"

#define DAY_S 86400
#define KEY_BYTES (sizeof TOKENS_PREFIX + TOKEN_NAME_MAX + 1 + TOKEN_HASH_BYTES)
#define KEPT_DAYS 7 /* after the end, so that a leader's wrong clock ends no token */
#define SWEEP_MS 10000
#define SWEEP_MAX 16

static const char *key_of(const struct token_record *r, char out[KEY_BYTES])
{
    snprintf(out, KEY_BYTES, TOKENS_PREFIX "%s/%s", r->name, r->hash);
    return out;
}

struct token_record token_record_of(const struct registry_entry *e)
{
    const char *name = e->key + strlen(TOKENS_PREFIX);
    struct token_record r = {};
    char *at;

    snprintf(r.name, sizeof r.name, "%.*s", (int)strcspn(name, "/"), name);
    r.fingerprint = strtoull(e->value, &at, 16);
    r.last_day = (uint32_t)strtoul(at, &at, 10);
    r.machines = (uint32_t)strtoul(at, &at, 10);
    r.pepper = strtoull(at, &at, 10);
    return r;
}

bool tokens_are_revoked(const struct node *n, const char *name)
{
    const struct credentials *c = n->credentials;

    return token_is_revoked(&c->pass->bundle.secrets, name) || denylist_has(&c->revoked.list, &c->pass->bundle.secrets, name);
}

bool tokens_may_have(const struct node *n, const char *name)
{
    char prefix[KEY_BYTES];
    size_t at = 0;

    snprintf(prefix, sizeof prefix, TOKENS_PREFIX "%s/", name);
    return registry_table_next(registry_current(n), prefix, &at) != nullptr || strcmp(name, TOKEN_GROUP_NAME) == 0 ||
           voters_format(n) < ENTRY_FORMAT_REGISTRY;
}

int tokens_record(struct node *n, const struct token_record *r)
{
    char key[KEY_BYTES], value[80];

    if (tokens_are_revoked(n, r->name)) {
        return FLO_LOST;
    }
    snprintf(value, sizeof value, "%" PRIx64 " %" PRIu32 " %" PRIu32 " %" PRIu64, r->fingerprint, r->last_day, r->machines,
             n->credentials->pepper.index);
    return registry_find(n, key_of(r, key)) != nullptr ? FLO_OK : registry_propose(n, key, value);
}

/* ---- Tokens -------------------------------------------------------------------------------- */

/* By an invitation that was made since the last removal. */
static bool has_admitted(const struct node *n, const char *machine)
{
    const struct registry_entry *e;

    if (machine[0] == '\0' || !pepper_exposes_any(&n->credentials->pepper, &n->credentials->pass->bundle.secrets)) {
        return false;
    }
    for (size_t at = 0; (e = registry_table_next(registry_current(n), TOKENS_PREFIX INVITATION_NAME_PREFIX, &at)) != nullptr;) {
        if (token_record_of(e).pepper == n->credentials->pepper.index && strstr(e->value, machine) != nullptr) {
            return true;
        }
    }
    return false;
}

int tokens_judge(struct node *n, const char *text, const char *signer, struct token *t, uint64_t *history_from)
{
    const struct credentials *c = n->credentials;
    const struct secrets *s = &c->pass->bundle.secrets;
    const struct registry_entry *e;
    struct token_record r = {};
    char key[KEY_BYTES];
    int rc = token_check(s, text, time(nullptr), t);
    bool is_exposed = rc == FLO_OK && removal_exposes(n, s->bytes[t->secret]);

    *history_from = 0;
    if (rc == FLO_IDENTITY && c->pepper.index != 0) { /* the group's token, after a removal */
        struct secrets seasoned = pepper_season(&c->pepper, s);

        rc = token_check(&seasoned, text, time(nullptr), t);
        sodium_memzero(&seasoned, sizeof seasoned);
    }
    if (rc != FLO_OK || tokens_are_revoked(n, t->name)) {
        return rc != FLO_OK ? rc : FLO_LOST;
    }
    /* Every node makes the same text for these two, so a record would let a removed one in. */
    if (strcmp(t->name, TOKEN_OWN_NAME) == 0 || strcmp(t->name, TOKEN_GROUP_NAME) == 0) {
        return !is_exposed || removal_trusts_signer(n, signer) || has_admitted(n, signer) ? FLO_OK : FLO_NOTFOUND;
    }
    memcpy(r.name, t->name, sizeof r.name);
    token_hash(text, r.hash);
    e = registry_find(n, key_of(&r, key));
    if (e == nullptr && is_exposed) {
        return FLO_NOTFOUND;
    }
    if (e == nullptr) {
        r.fingerprint = c->pass->fingerprints[t->secret];
        r.last_day = t->last_day;
        (void)tokens_record(n, &r); /* else at its next use */
    }
    if (!token_has_history(t)) {
        *history_from = e != nullptr ? e->index : UINT64_MAX;
    }
    return FLO_OK;
}

/* ---- Invitations --------------------------------------------------------------------------- */

int tokens_admit(struct node *n, const struct invitation *i, const char *text, const char *machine)
{
    const struct credentials *c = n->credentials;
    struct token_record r = {.fingerprint = c->pass->fingerprints[0], .last_day = (uint32_t)(i->end / DAY_S), .machines = 1};
    char key[KEY_BYTES], value[REGISTRY_VALUE_MAX + 1];
    const struct registry_entry *e;
    unsigned n_blanks = 0;

    memcpy(r.name, i->name, sizeof r.name);
    token_hash(text, r.hash);
    e = registry_find(n, key_of(&r, key));
    if (strlen(machine) != NODE_KEY_BYTES - 2) { /* no node's key */
        return voters_format(n) < ENTRY_FORMAT_REGISTRY ? FLO_VERSION : FLO_IDENTITY;
    }
    if (e != nullptr ? token_record_of(e).pepper != c->pepper.index : removal_exposes(n, c->pass->bundle.secrets.bytes[0])) {
        return FLO_NOTFOUND;
    }
    if (e == nullptr) {
        return tokens_record(n, &r); /* never FLO_OK: the next call counts the machine */
    }
    if (strstr(e->value, machine) != nullptr) {
        return FLO_OK;
    }
    for (const char *p = e->value; *p != '\0'; p++) {
        n_blanks += *p == ' ';
    }
    if (n_blanks - 3 >= token_record_of(e).machines) {
        return FLO_FULL;
    }
    snprintf(value, sizeof value, "%s %s", e->value, machine);
    return registry_propose(n, key, value);
}

/* ---- The end ------------------------------------------------------------------------------- */

/* The leader removes the records of what has ended. */
static void tokens_tick(struct node *n)
{
    struct credentials *c = n->credentials;
    const struct registry_entry *e;
    unsigned n_ended = 0;
    size_t at = 0;

    if (c->pass == nullptr || n->view.id != n->settings.id || uv_now(n->loop) < c->sweep_at) {
        return;
    }
    while (n_ended < SWEEP_MAX && (e = registry_table_next(registry_current(n), TOKENS_PREFIX, &at)) != nullptr) {
        struct token_record r = token_record_of(e);

        if ((r.fingerprint != c->pass->fingerprints[0] && r.fingerprint != c->pass->fingerprints[1]) ||
            (r.last_day != 0 && time(nullptr) / DAY_S > r.last_day + KEPT_DAYS)) {
            n_ended += registry_propose(n, e->key, nullptr) == FLO_BUSY;
        }
    }
    c->sweep_at = uv_now(n->loop) + (n_ended < SWEEP_MAX ? SWEEP_MS : SWEEP_MS / 100);
}

const struct module tokens_module = {.tick = tokens_tick};
