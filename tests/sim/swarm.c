/* A seed's traits, and the pace of its applications and disks; see swarm.h. */
#include "lib/replica/fence.h"
#include "tests/sim/sim.h"

static unsigned weights[TRAIT_N]; /* 0: the seed lacks the trait */
static uint64_t disk_factors[SIM_NODES_MAX];
static struct pace
{
    uint64_t statement_us, preempted_us; /* at most */
    unsigned preemptions;                /* per thousand steps */
} paces[SIM_NODES_MAX][SIM_CLIENTS];

void swarm_draw(void)
{
    static const struct
    {
        const char *name;
        unsigned percent, weight;
    } traits[TRAIT_N] = {
#define X(name, percent, weight) [name] = {#name, percent, weight},
        SWARM_TRAITS(X)
#undef X
    };

    for (int t = NO_TRAIT + 1; t < TRAIT_N; t++) {
        if (chance(10 * traits[t].percent)) {
            weights[t] = traits[t].weight * (unsigned)rnd_between(1, 3);
            note("this seed has %s, weight %u", traits[t].name, weights[t]);
        }
    }
    for (unsigned i = 0; i < sim.n; i++) {
        disk_factors[i] = 1u << rnd_below(4);
        for (int k = 0; k < SIM_CLIENTS; k++) {
            paces[i][k].statement_us = 16u << rnd_below(10);
            paces[i][k].preempted_us = 128u << rnd_below(12);
            paces[i][k].preemptions = 1u << rnd_below(8);
        }
    }
}

void swarm_forgo(enum trait trait)
{
    weights[trait] = 0;
}

bool swarm_has(enum trait trait)
{
    return weights[trait] > 0 && !sim.healing;
}

enum trait swarm_pick(enum trait first, enum trait last)
{
    enum trait picked = NO_TRAIT;
    unsigned sum = 0;

    for (enum trait t = first; t <= last; t++) {
        sum += weights[t];
        if (rnd_below(sum) < weights[t]) {
            picked = t;
        }
    }
    return picked;
}

/* ---- Pace -------------------------------------------------------------------------------- */

uint64_t swarm_disk_factor(int node)
{
    return swarm_has(WITH_UNEVEN_DISKS) ? disk_factors[node] : 1;
}

void swarm_compute(void)
{
    if (swarm_has(WITH_SLOW_STATEMENTS) && !sim.cur->only_reads) {
        coro_sleep(rnd_below(paces[sim.cur->node][sim.cur->slot].statement_us));
    }
}

void swarm_preempt(void)
{
    const struct proc *p = sim.cur;
    const struct pace *pace;

    if (p->slot >= SIM_CLIENTS) { /* a runner or a reader */
        return;
    }
    pace = &paces[p->node][p->slot];
    if (swarm_has(WITH_PREEMPTION) && nodes[p->node].clients[p->slot] == p && chance(pace->preemptions)) {
        count(client_preempted);
        coro_sleep(rnd_below(pace->preempted_us));
    }
}

/* trail.c does the same for messages. */
WRAP(int, fence_try_lock, struct fence *f)
{
    int rc;

    swarm_preempt();
    rc = __real_fence_try_lock(f);
    swarm_preempt();
    return rc;
}

WRAP(void, fence_unlock, struct fence *f)
{
    __real_fence_unlock(f);
    if (!sim.cur->daemon) {
        note("client %d.%d unlocks the fence", sim.cur->node + 1, sim.cur->slot);
        ambush_at(AT_FENCE_FREE);
    }
    swarm_preempt();
}
