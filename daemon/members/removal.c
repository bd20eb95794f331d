/* See removal.h. */
#include "daemon/members/removal.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/base/credentials.h"
#include "daemon/base/link.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/members/members.h"
#include "daemon/members/peers.h"
#include "daemon/members/registry.h"
#include "daemon/members/voters.h"
#include "daemon/raft/backend.h"
#include "daemon/transport/tls.h"

#define PREFIX "node-"
#define KEY_BYTES 16
#define HOLDS " authority"

static const char *key_of(uint32_t id, char out[KEY_BYTES])
{
    snprintf(out, KEY_BYTES, PREFIX "%u", id);
    return out;
}

static bool has_key(const struct registry_entry *e, const char *key)
{
    return e != nullptr && strlen(key) == strcspn(e->value, " ") && strncmp(e->value, key, strlen(key)) == 0;
}

static bool has_certificate(const struct node *n)
{
    return n->credentials != nullptr && n->credentials->pass != nullptr;
}

static bool is_exposed(const struct node *n)
{
    return has_certificate(n) && pepper_exposes_any(&n->credentials->pepper, &n->credentials->pass->bundle.secrets);
}

static bool is_settled(int proposed)
{
    return proposed == FLO_OK || proposed == FLO_VERSION;
}

static uint64_t configuration_index(const struct node *n)
{
    return n->raft.configuration_uncommitted_index != 0 ? n->raft.configuration_uncommitted_index
                                                        : n->raft.configuration_committed_index;
}

bool removal_has_left(const struct node *n, const struct known_member *k)
{
    return k->index > 0 && k->index < configuration_index(n) && !k->rec.removed && voters_role(n, k->rec.id) < 0;
}

/* A key counts from just before its node enters the configuration, until it has left that for certain. */
static bool counts(const struct node *n, const struct registry_entry *e, const char *key)
{
    return has_key(e, key) && (voters_role(n, (uint32_t)strtoul(e->key + strlen(PREFIX), nullptr, 10)) >= 0 ||
                               e->index > configuration_index(n) || n->raft.configuration_uncommitted_index != 0);
}

/* After --recover, the old machines must get no moment between the start and the pepper. */
static bool awaits_pepper(const struct node *n)
{
    char key[KEY_BYTES];
    bool has_any_left = false;

    if (!n->raft_started || n->raft.configuration.n != 1 || n->credentials->pepper.index > configuration_index(n) ||
        registry_find(n, key_of(n->settings.id, key)) == nullptr) {
        return false;
    }
    for (unsigned i = 0; i < n->members->n; i++) {
        has_any_left |= removal_has_left(n, &n->members->list[i]);
    }
    return has_any_left;
}

/* ---- The leader ---------------------------------------------------------------------------- */

/* If the leader holds the authority, the new node may have got it from an invitation. */
bool removal_set_key(struct node *n, uint32_t id, const char *key)
{
    char name[KEY_BYTES], value[NODE_KEY_BYTES + sizeof HOLDS];

    if (!has_certificate(n) || has_key(registry_find(n, key_of(id, name)), key)) {
        return true;
    }
    snprintf(value, sizeof value, "%s%s", key, n->credentials->renewal.has_file ? HOLDS : "");
    return is_settled(registry_propose(n, name, key[0] != '\0' ? value : nullptr));
}

/* Records the keys that this node has seen. A member that is down, or was upgraded last, has not recorded its own, and
 * the pepper would shut it out too. True: none of them is missing. */
static bool record_keys(struct node *n)
{
    char name[KEY_BYTES];
    bool has_all = n->credentials->pass->signature[0] == '\0' || registry_find(n, key_of(n->settings.id, name)) != nullptr ||
                   voters_format(n) < ENTRY_FORMAT_REGISTRY;

    for (struct peer *p = n->peers->list; p < n->peers->list + n->peers->n; p++) {
        if (p->link != nullptr && p->link->channel != nullptr && p->link->channel->seal == &tls_seal) {
            snprintf(p->key, sizeof p->key, "%s", tls_signer(p->link->channel->state));
        }
        if (n->view.id == n->settings.id && voters_role(n, p->id) >= 0 && registry_find(n, key_of(p->id, name)) == nullptr) {
            has_all &= removal_set_key(n, p->id, p->key);
        }
    }
    return has_all;
}

bool removal_shut_out(struct node *n, struct shut_out *s, uint32_t id, const char *successor)
{
    const struct credentials *c = n->credentials;
    char key[KEY_BYTES];

    if (!has_certificate(n)) {
        return true;
    }
    if (s->id != id) {
        const struct registry_entry *e = registry_find(n, key_of(id, key));
        /* A node that was down since its upgrade has no entry. It was set up like this one. */
        bool has_held = e != nullptr ? strstr(e->value, HOLDS) != nullptr : c->renewal.has_file;

        s->id = id;
        pepper_next(&c->pepper, &c->pass->bundle.secrets, has_held ? id : 0, s->pepper);
    }
    /* A successor's `join` must be accepted throughout. Otherwise the entry stays until the pepper names the holder. */
    return record_keys(n) && (successor[0] == '\0' || removal_set_key(n, id, successor)) &&
           is_settled(registry_propose(n, PEPPER_KEY, s->pepper)) && removal_set_key(n, id, successor);
}

/* ---- Every node ---------------------------------------------------------------------------- */

bool removal_exposes(const struct node *n, const uint8_t secret[SECRET_BYTES])
{
    return pepper_exposes(&n->credentials->pepper, secret) || awaits_pepper(n);
}

bool removal_trusts_signer(const struct node *n, const char *signer)
{
    const struct credentials *c = n->credentials;
    const struct registry_entry *e;
    char own[KEY_BYTES];

    if (strcmp(signer, SIGNER_AUTHORITY) == 0) {
        return c->pepper.holder == 0 && !(c->renewal.has_file && awaits_pepper(n));
    }
    if (awaits_pepper(n)) {
        return has_key(registry_find(n, key_of(n->settings.id, own)), signer);
    }
    for (size_t at = 0; (e = registry_table_next(registry_current(n), PREFIX, &at)) != nullptr;) {
        if (counts(n, e, signer)) {
            return true;
        }
    }
    return false;
}

bool removal_trusts(void *data, uint32_t id, const struct channel *ch)
{
    const struct node *n = data;
    char key[KEY_BYTES];

    /* Whether a node may do without TLS is for the transport to say. */
    if (!is_exposed(n) || ch->seal != &tls_seal) {
        return true;
    }
    return counts(n, registry_find(n, key_of(id, key)), tls_signer(ch->state)) ||
           tls_knows_pepper(ch->state, n->credentials->pepper.words[0]);
}

bool removal_follow(struct node *n)
{
    const struct registry_entry *e = registry_find(n, PEPPER_KEY);

    if ((e != nullptr ? e->index : 0) == n->credentials->pepper.index) {
        return false;
    }
    credentials_take_pepper(n->credentials, pepper_in(registry_current(n)));
    log_info("shut_out", "index=%llu", (unsigned long long)n->credentials->pepper.index);
    streams_renew(&n->backend->streams, removal_trusts, n);
    for (unsigned i = 0; i < n->peers->n; i++) {
        const struct peer *p = &n->peers->list[i];

        if (p->link != nullptr && p->link->channel != nullptr && !removal_trusts(n, p->id, p->link->channel)) {
            peers_cut(n->peers, p->id);
        }
    }
    return true;
}

/* Keeps the members' keys in the registry. */
static void removal_tick(struct node *n)
{
    const struct credentials *c = n->credentials;
    const struct registry_entry *e;
    char key[KEY_BYTES], value[NODE_KEY_BYTES + sizeof HOLDS];

    if (!has_certificate(n) || c->pass->signature[0] == '\0' || voters_role(n, n->settings.id) < 0) {
        return;
    }
    (void)record_keys(n);
    e = registry_find(n, key_of(n->settings.id, key));
    snprintf(value, sizeof value, "%.*s%s", (int)strcspn(c->pass->signature, "."), c->pass->signature,
             c->renewal.has_file || (e != nullptr && strstr(e->value, HOLDS) != nullptr) ? HOLDS : "");
    (void)registry_propose(n, key, value); /* else at the next tick */
}

void removal_status(const struct node *n, struct node_status *s)
{
    if (is_exposed(n) && n->credentials->pepper.holder != 0) {
        snprintf(s->notices[NOTICE_AUTHORITY_EXPOSED], STATUS_ERROR_BYTES, "the former node %u", n->credentials->pepper.holder);
    }
}

const struct module removal_module = {.tick = removal_tick};
