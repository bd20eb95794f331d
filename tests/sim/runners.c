/* Every node has a runner for each of three programs, with a grace of its own. Beside the faults of plan.c:
 *
 *  - a holder gets SIGTERM, SIGSTOP or SIGKILL, or is cut off, often together with the leader's death
 *  - its program crashes, once or at every start
 *  - an administrator moves a program, or stops it and soon starts it again
 *  - a program that should be gone writes on, as a zombie
 *
 * The applications in odd slots are the programs' processes: they write under their node's leases, and
 * never look at a clock. The others share commits with them. */
#include "lib/base/error.h"
#include "tests/sim/programs.h"

#define TICK_US 20000

enum { SINGLETONS = 2, PROGRAMS };
static const char *const names[PROGRAMS] = {"wiki", "shop", ("cron" PROGRAM_OF_LEADER)};

static struct runner *runners[SIM_NODES_MAX][PROGRAMS];
static uint64_t ran_at[PROGRAMS];
static struct proc *fate;

static void order_stop(void *arg, uint64_t program)
{
    wire_str why;

    sim.counters[COUNT_stop_ordered] += programs_set_stopped(arg, names[program], true, why) == FLO_OK;
}

static void order_start(void *arg, uint64_t program)
{
    wire_str why;

    (void)programs_set_stopped(arg, names[program], false, why);
}

static void start_stopped(void)
{
    int leader = leader_now();

    for (unsigned p = 0; p < SINGLETONS && leader >= 0; p++) {
        if (ledger_is_stopped(&nodes[leader].node->programs->ledger, names[p]) && (sim.healing || chance(100))) {
            at(nodes[leader].daemon, 0, order_start, nodes[leader].node, p);
        }
    }
}

/* Also restarts runners, as a service manager would. */
static void tick(void *arg, uint64_t number)
{
    for (int i = 0; i < (int)sim.n; i++) {
        for (int p = 0; p < PROGRAMS; p++) {
            struct runner *r = runners[i][p];

            if (r != NULL && runner_supervise(r)) {
                ran_at[p] = r->proc->alive && !r->page.is_stopped ? sim.now : ran_at[p];
            } else if ((r == NULL || (!r->proc->alive && sim.now >= r->zombie_until)) && !nodes[i].unpowered) {
                runners[i][p] = runner_new(i, names[p], (unsigned)rnd_between(1, chance(500) ? 300 : SIM_GRACE_MS));
            }
        }
    }
    start_stopped();
    at(fate, TICK_US, tick, arg, number);
}

const char *runners_missing(uint64_t since)
{
    for (int p = 0; sim.programs && p < PROGRAMS; p++) {
        if (ran_at[p] + TICK_US < since) {
            return names[p];
        }
    }
    return NULL;
}

/* ---- Writing under a lease --------------------------------------------------------------- */

WRAP(bool, run_is_on, void)
{
    return sim.programs && sim.cur != NULL && sim.cur->slot % 2 == 1;
}

WRAP(uint64_t, run_commit_id, const char *dir)
{
    static uint32_t serial;

    (void)dir;
    return sim.cur->lease != 0 ? commit_id_under_lease(sim.cur->lease, serial++) : 0;
}

uint32_t runners_choose_lease(void)
{
    uint32_t lease = 0;

    if (sim.steady && sim.cur->slot == SIM_ZOMBIE) {
        return leases_ended();
    }
    for (int p = 0; p < PROGRAMS && __wrap_run_is_on(); p++) {
        struct runner *r = runners[sim.cur->node][p];

        if (r != NULL && runner_supervise(r)) {
            lease = lease == 0 || chance(500) ? r->page.permit.lease : lease;
        } else if (r != NULL && sim.now < r->zombie_until && chance(700)) {
            return r->page.permit.lease;
        }
    }
    return lease;
}

/* ---- Faults ------------------------------------------------------------------------------ */

static void rush(void *arg, uint64_t node)
{
    (void)arg;
    clients_rush((int)node);
}

void runners_program_ended(struct runner *r)
{
    if (!sim.healing && chance(700)) {
        r->zombie_until = sim.now + rnd_below(4000000);
        if (r->proc->node == leader_now() && sim.distance_us > 0) { /* so that the zombie's batches overlap */
            clients_solo(r->proc->node, 1000000);
            for (uint64_t us = 0; us < 800000; us += 200000) {
                at(fate, us, rush, NULL, (uint64_t)r->proc->node);
            }
        } else if (chance(500)) {
            ambush_group(r->proc->node);
        } else {
            clients_rush(r->proc->node);
        }
    }
}

void runners_aim(uint32_t lease)
{
    for (struct runner *r = newest_runner; r != NULL && !sim.healing; r = r->older) {
        if (r->runs && r->page.permit.lease == lease && chance(500)) {
            runner_terminate(r);
        }
    }
}

void runners_lose_power(int node)
{
    for (int p = 0; p < PROGRAMS; p++) {
        if (runners[node][p] != NULL && runners[node][p]->proc->alive) {
            proc_end(runners[node][p]->proc, true);
        }
    }
}

static void order_move(void *arg, uint64_t program)
{
    uint32_t to = (uint32_t)rnd_below(sim.n + 1);
    wire_str why;

    sim.counters[COUNT_move_ordered] += programs_move(arg, names[program], &to, why) == FLO_OK;
}

/* The next leader has only the voters' word for the age of the lease. */
static void kill_leader(void *arg, uint64_t number)
{
    (void)arg;
    (void)number;
    if (!sim.healing && leader_now() >= 0) {
        plan_down(leader_now(), false, rnd_between(10000, 1000000));
    }
}

static void hit_holder(struct runner *r)
{
    unsigned what = (unsigned)rnd_below(10);

    note("fault %u of runner %d %s", what, r->proc->node + 1, r->run.name);
    if (what < 3) {
        runner_terminate(r);
    } else if (what < 6) {
        count(program_crashed);
        r->exits_at = run_now();
        r->is_broken = chance(600);
    } else if (what < 8) {
        count(runner_stopped);
        r->proc->stopped_until = sim.now + rnd_between(500000, 6000000);
    } else if (what < 9) {
        proc_end(r->proc, false);
    } else {
        plan_partition(r->proc->node, r->proc->node, rnd_between(1000000, 5000000));
    }
    if (what >= 6 && chance(300)) {
        at(fate, rnd_below(2000000), kill_leader, NULL, 0);
    }
}

static void strike(void *arg, uint64_t number)
{
    unsigned p = (unsigned)rnd_below(PROGRAMS);
    int leader = leader_now();

    if (sim.healing) {
        return;
    }
    at(fate, rnd_between(100000, 2000000), strike, arg, number);
    if (p < SINGLETONS && leader >= 0 && chance(400)) {
        at(nodes[leader].daemon, 0, chance(300) ? order_stop : order_move, nodes[leader].node, p);
        return;
    }
    for (unsigned i = 0; i < sim.n; i++) {
        if (runners[i][p] != NULL && runners[i][p]->runs && runners[i][p]->proc->alive) {
            hit_holder(runners[i][p]);
        }
    }
}

void runners_start(void)
{
    fate = proc_new(-1, false);
    tick(NULL, 0);
    at(fate, 500000, strike, NULL, 0);
}

/* Under faults few leaders last until a lease expires, so some holders die now. */
void runners_heal(void)
{
    for (struct runner *r = newest_runner; r != NULL; r = r->older) {
        r->proc->stopped_until = r->zombie_until = 0;
        r->is_broken = false;
        if (r->runs && r->proc->alive && chance(250)) {
            proc_end(r->proc, false);
        }
    }
}
