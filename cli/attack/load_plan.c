/* Which operations a client does: a pure function of the seed, the client's
 * number and the plan, so that --seed asks for the same ones again. What the
 * cluster and the scheduler make of them differs, and so does the moment at
 * which a fault asks for a large transaction.
 *
 * Keys and values, C being the client's number from 1:
 *
 *   key    C·10^6 + k   the k-th row that the client made
 *          k            a key that all clients use, 1 … 4 · clients
 *   value  C·10^6 + n   written by the client's n-th operation */
#include <string.h>

#include "cli/attack/load.h"

#define PER_CLIENT 1000000
#define SHARED_KEYS 4u /* per client */
/* One in so many keeps to its node; one per node at least. */
#define STAYS 5u

static_assert(LOAD_OPS_MAX < PER_CLIENT, "numbers of a client must fit");

const char *const load_verbs[LOAD_VERBS] = {"create", "read", "update",
                                            "delete", "count"};

/* xorshift64*. The state is never 0. */
uint64_t load_random(uint64_t *state)
{
    *state ^= *state >> 12;
    *state ^= *state << 25;
    *state ^= *state >> 27;
    return *state * 2685821657736338717u;
}

/* splitmix64: neighbouring numbers give unrelated ones. */
uint64_t load_seed(uint64_t seed, uint64_t of)
{
    uint64_t z = seed + (of + 1) * 0x9e3779b97f4a7c15u;

    z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9u;
    z = (z ^ (z >> 27)) * 0x94d049bb133111ebu;
    return (z ^ (z >> 31)) | 1;
}

void load_ops_init(struct load_ops *ops, const struct load *d, unsigned client)
{
    const struct load_plan *p = d->plan;
    unsigned stays = p->clients / STAYS;

    stays = stays > d->l.nodes ? stays : d->l.nodes;
    *ops = (struct load_ops){.plan = p,
                             .client = client,
                             .nodes = d->l.nodes,
                             .random = load_seed(p->seed, client)};
    ops->home = p->where == WHERE_LEADER ? d->leader
                                         : (client - 1) % d->l.nodes + 1;
    ops->roams = p->where == WHERE_ANY && client > stays;
}

static enum load_verb next_verb(struct load_ops *ops)
{
    unsigned dice = (unsigned)(load_random(&ops->random) % 100);
    int verb = 0;

    while (verb < LOAD_VERBS - 1 && dice >= ops->plan->percent[verb]) {
        dice -= ops->plan->percent[verb++];
    }
    return (enum load_verb)verb;
}

static int64_t next_key(struct load_ops *ops, enum load_verb verb)
{
    uint64_t random = load_random(&ops->random);
    int64_t own = (int64_t)ops->client * PER_CLIENT;

    if (verb == LOAD_COUNT) {
        return 0;
    }
    if (verb == LOAD_CREATE) {
        return own + ++ops->n_created;
    }
    if (ops->plan->shared) {
        return (int64_t)(random % (SHARED_KEYS * ops->plan->clients)) + 1;
    }
    return own + (int64_t)(random % ops->n_created) + 1;
}

struct load_op load_next(struct load_ops *ops, unsigned ballast)
{
    uint64_t random = load_random(&ops->random);
    struct load_op op = {.verb = next_verb(ops), .node = ops->home, .ballast = ballast};

    if (ballast != 0) {
        op.verb = LOAD_CREATE; /* nobody overwrites that row, so its loss shows */
    }
    if (ops->n_created == 0 && !ops->plan->shared) {
        op.verb = LOAD_CREATE; /* the others need a row */
    }
    op.key = next_key(ops, op.verb);
    ops->n++;
    if (op.verb == LOAD_CREATE || op.verb == LOAD_UPDATE) {
        op.value = load_value(ops->client, ops->n);
    }
    if (ops->roams) {
        op.node = (unsigned)(random % ops->nodes) + 1;
    }
    return op;
}

int64_t load_value(unsigned client, uint64_t n)
{
    return (int64_t)(client * (uint64_t)PER_CLIENT + n);
}

void load_body(int64_t value, unsigned char *body)
{
    uint64_t state = load_seed((uint64_t)value, 0);

    for (unsigned i = 0; i < LOAD_BODY; i += 4) {
        uint32_t v = (uint32_t)load_random(&state);

        memcpy(body + i, &v, sizeof v);
    }
}
