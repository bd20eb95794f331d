/* Destroys a minority for good. A node that comes back would hide that it had the only copy of a write.
 *
 *  1. At a time that the seed draws, a daemon is killed, so that it misses some parcels. Wait for an
 *     acknowledgement while some node resyncs or receives a parcel.
 *  2. Mostly, kill other followers, so that the only majority includes that node. Wait until
 *     another parcel is acknowledged, or only for a moment.
 *  3. Destroy nodes that can rebuild the write, with their raft messages in flight.
 *     Often some survivors crash, too.
 *
 * If the moment does not come, any other will do. The random faults go on, and the checks after
 * healing apply to the survivors alone. */
#include "daemon/db/db.h"
#include "tests/sim/sim.h"

#define PATIENCE_US 9000000 /* for the moment to come */
#define NOTICE_US 1000000   /* for a demotion that was ordered to reach the log */

static struct proc *fate;
static uint64_t due_at; /* 0: never */
static bool is_done;

bool doom_is_near(void)
{
    return due_at != 0 && sim.now + NOTICE_US >= due_at;
}

static bool resyncs(int i)
{
    const struct db *db = nodes[i].daemon != NULL && nodes[i].node->raft_started ? db_seen(nodes[i].node) : NULL;

    return db != NULL && (db->state == DB_IS_DESYNCED || db->state == DB_IS_RESYNCING);
}

/* -1: none. */
static int survivor_without_pages(void)
{
    for (int i = 0; i < (int)sim.n; i++) {
        if (nodes[i].daemon != NULL && (resyncs(i) || disk_has_unsynced_parcel(nodes[i].dir))) {
            return i;
        }
    }
    return -1;
}

/* As many as the cluster must be able to lose. */
static node_set choose_victims(unsigned first)
{
    node_set victims = 0;

    for (unsigned k = 0; k < 2 * sim.n; k++) {
        int i = (int)((first + k) % sim.n);
        node_set more = victims | 1u << i;
        bool is_preferred = rebuild_is_possible(i) && !resyncs(i);

        if ((is_preferred || k >= sim.n) && (unsigned)__builtin_popcount(more) <= sim.n / 2 &&
            check_is_quorum(~more)) {
            victims = more;
        }
    }
    return victims;
}

static void strike(void *arg, uint64_t first)
{
    node_set victims = is_done || sim.healing ? 0 : choose_victims((unsigned)first);
    unsigned crashes = chance(500) ? 700 : 0;

    (void)arg;
    if (victims == 0) {
        return;
    }
    is_done = true;
    for (int i = 0; i < (int)sim.n; i++) {
        if ((victims >> i & 1) != 0) {
            note("node %d is destroyed", i + 1);
            nodes[i].destroyed = true;
            node_power_loss(i);
        }
    }
    count(minority_destroyed);
    sim.counters[COUNT_survivor_lacked_pages] += survivor_without_pages() >= 0;
    for (int i = 0; i < (int)sim.n; i++) {
        if (nodes[i].daemon != NULL && chance(crashes)) {
            count(survivor_crashed);
            plan_down(i, chance(600), rnd_between(10000, 1000000));
        }
    }
}

static void squeeze(void *arg, uint64_t needed)
{
    int leader = leader_now();
    unsigned left = sim.n / 2;

    (void)arg;
    if (sim.healing) {
        return;
    }
    for (int i = 0; i < (int)sim.n && left > 0; i++) {
        if (i != leader && i != (int)needed) {
            left--;
            plan_down(i, false, rnd_between(1000000, 3000000));
        }
    }
    if (chance(500)) { /* writers should wait now, so the next acknowledgement comes after the resync */
        at(fate, rnd_below(500000), strike, NULL, rnd_below(sim.n));
    }
}

void doom_acknowledged(void)
{
    static uint64_t squeezed_txid;
    int lacking;

    if (due_at == 0 || is_done || sim.now < due_at) {
        return;
    }
    lacking = survivor_without_pages();
    if (squeezed_txid != 0) {
        if (rebuild_has_parcel_after(squeezed_txid)) {
            at(fate, 0, strike, NULL, rnd_below(sim.n));
        }
    } else if (lacking >= 0 && chance(resyncs(lacking) ? 200 : 50)) {
        at(fate, 0, strike, NULL, rnd_below(sim.n));
    } else if (lacking >= 0 && resyncs(lacking)) {
        squeezed_txid = check_newest_txid();
        at(fate, 0, squeeze, NULL, (uint64_t)lacking);
    }
}

static void leave_behind(void *arg, uint64_t node)
{
    (void)arg;
    if (!sim.healing) {
        plan_down((int)node, false, rnd_between(1000000, 3000000));
    }
}

void doom_start(uint64_t chaos_us)
{
    uint64_t delay_us = rnd_between(chaos_us / 5, chaos_us * 3 / 5);

    fate = proc_new(-1, false);
    due_at = sim.now + delay_us;
    sim.cut_early = 700;
    at(fate, delay_us, leave_behind, NULL, rnd_below(sim.n));
    at(fate, delay_us + PATIENCE_US, strike, NULL, rnd_below(sim.n));
}
